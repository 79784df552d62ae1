//! ⑦ File reports: the files that a scan or an operation left out, could not copy, found damaged or would change.
//!
//! A report may name millions of files, so a status holds only its [`Summary`]. The rows are JSON lines, which are cut
//! into pieces and stored as the link targets of a manifest. Hubs can therefore replicate and garbage-collect a report
//! in the same way as a version.

use std::collections::BTreeMap;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::manifest::block::MAX_TARGET_BYTES;
use crate::manifest::{BlockHash, BuildError, Entry, ReadError, RelativePath, Root, TreeBuilder, short_hash, walk};

/// The number of example files in a summary. Together with [`MAX_EXAMPLE_BYTES`], this keeps a summary below 2 KiB.
const EXAMPLES: usize = 5;
const MAX_EXAMPLE_BYTES: usize = 360;

/// Why a file is in a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FileReason {
    /// The file could not be read, for example for lack of permission. For a directory, its contents are unknown.
    Unreadable,
    /// The object is archived, and the store must restore it before it can be read.
    Archived,
    /// The target does not accept the file's name, or refused to write or remove the file.
    Refused,
    /// The file changed during every attempt to read it.
    Changing,
    /// The file is missing from a copy.
    Missing,
    /// The file has different contents in a copy.
    Different,
    /// The copy that was read no longer has the file's contents in the version that is copied.
    Lost,
    /// A dataset cannot hold this kind of entry, or the source's options leave it out as unsupported.
    Unsupported,
    /// The file was removed from the source after it was listed and before it was read.
    Vanished,
    /// The file changed during every attempt to read it, and a rule's copy keeps what it last had at that path.
    Busy,
    /// The file was copied without some of its metadata.
    MetadataDropped,
    /// The file is at the target, but Fluvial did not write it. It stays there.
    Foreign,
    /// The file is at the target, and a filter excludes it. It stays there.
    Excluded,
    /// The file has left the source, and was not removed from the target.
    Retained,
    Added,
    Changed,
    Renamed,
    Removed,
    /// The target may already have the file. Only comparing the contents can tell.
    Compared,
    Repaired,
}

impl FileReason {
    /// The reason with this name. `None` for a reason of a later release.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        serde_json::from_value(name.into()).ok()
    }

    /// Whether a file with this reason prevents an operation from ending as Complete.
    #[must_use]
    pub const fn is_failure(self) -> bool {
        matches!(
            self,
            Self::Unreadable
                | Self::Archived
                | Self::Refused
                | Self::Changing
                | Self::Missing
                | Self::Different
                | Self::Lost
        )
    }

    /// Whether a file with this reason is, or was, at the source and is deliberately missing from the result.
    #[must_use]
    pub const fn is_left_out(self) -> bool {
        matches!(self, Self::Unsupported | Self::Vanished | Self::Busy)
    }
}

/// One row of a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedFile {
    /// The file's path, which need not be valid in a dataset. Bytes that are not UTF-8 are escaped.
    pub path: String,
    pub reason: FileReason,
    pub message: String,
}

impl ReportedFile {
    #[must_use]
    pub fn new(path: impl ToString, reason: FileReason, message: impl ToString) -> Self {
        Self { path: path.to_string(), reason, message: message.to_string() }
    }
}

/// The summary of a file report: its counts, a few examples, and where the full list is stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Summary {
    /// The number of files that could not be read or written, or are damaged.
    pub failed: u64,
    /// The number of entries that a dataset cannot hold, or that vanished from the source.
    pub left_out: u64,
    /// The number of rows for each reason.
    pub reasons: BTreeMap<String, u64>,
    /// The first few files that failed or, if none failed, the first few that were left out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub examples: Vec<String>,
    /// The root hash of the blocks that hold the full report.
    pub rows_root: String,
    /// A hash of the entries that a dataset cannot hold, which tells whether two reports have the same ones.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unsupported_hash: String,
}

impl Summary {
    #[must_use]
    pub fn count(&self, reason: FileReason) -> u64 {
        self.reasons.get(&format!("{reason:?}")).copied().unwrap_or(0)
    }

    /// Returns the summary, or `None` if the report has no rows.
    #[must_use]
    pub fn non_empty(self) -> Option<Self> {
        (!self.reasons.is_empty()).then_some(self)
    }

    /// The summary of the `Unsupported` rows alone, which are about the source and not about any copy. Its blocks are
    /// those of the whole report. `None` if there are no such rows.
    #[must_use]
    pub fn unsupported(&self) -> Option<Self> {
        let count = self.count(FileReason::Unsupported);
        let reasons = [(format!("{:?}", FileReason::Unsupported), count)].into();
        let examples = if self.failed == 0 { self.examples.clone() } else { Vec::new() };
        (count > 0).then(|| Self { failed: 0, left_out: count, reasons, examples, ..self.clone() })
    }

    /// A remark about the report for an operation's result message, starting with a separator. Empty if there is
    /// nothing to say.
    #[must_use]
    pub fn remark(&self, operation: &str) -> String {
        let count =
            |reason, what| Some(self.count(reason)).filter(|count| *count > 0).map(|count| format!("; {count} {what}"));
        let mut text = self.clause();
        text.extend(count(FileReason::MetadataDropped, "without some of their metadata"));
        text.extend(count(FileReason::Foreign, "kept at the target that this sync did not write"));
        if text.is_empty() { text } else { format!("{text}; see `fluvial op report {operation}`") }
    }

    /// Like [`Self::remark`], for a message that has the counts already.
    #[must_use]
    pub fn examples(&self, operation: &str) -> String {
        format!("{}; see `fluvial op report {operation}`", self.clause())
    }

    fn clause(&self) -> String {
        Some(self.line()).filter(|line| !line.is_empty()).map(|line| format!("; {line}")).unwrap_or_default()
    }

    /// One line for a status; empty if nothing failed or was left out.
    #[must_use]
    pub fn line(&self) -> String {
        let named = |count: u64| {
            format!("{}{}", self.examples.join(", "), if count > self.examples.len() as u64 { ", …" } else { "" })
        };
        match (self.failed, self.left_out) {
            (0, 0) => String::new(),
            (0, left_out) => format!("{left_out} left out: {}", named(left_out)),
            (failed, 0) => format!("{failed} failed: {}", named(failed)),
            (failed, left_out) => format!("{left_out} left out, {failed} failed: {}", named(failed)),
        }
    }

    fn add(&mut self, file: &ReportedFile) {
        *self.reasons.entry(format!("{:?}", file.reason)).or_default() += 1;
        if file.reason == FileReason::Unsupported {
            self.unsupported_hash = short_hash(&format!("{} {}", self.unsupported_hash, file.path), 16);
        }
        if file.reason.is_failure() && self.failed == 0 {
            self.examples.clear();
        }
        self.failed += u64::from(file.reason.is_failure());
        self.left_out += u64::from(file.reason.is_left_out());
        let is_example = if self.failed > 0 { file.reason.is_failure() } else { file.reason.is_left_out() };
        if is_example && self.examples.len() < EXAMPLES {
            let mut example = format!("{:?} ({})", file.path, file.message);
            example.truncate(example.floor_char_boundary(MAX_EXAMPLE_BYTES));
            self.examples.push(example);
        }
    }
}

/// Stores a report in blocks, which go to `sink`. `None` if it has no rows.
///
/// # Errors
/// The first error of `files` or `sink`.
pub fn write<E: std::error::Error + 'static>(
    files: impl Iterator<Item = Result<ReportedFile, E>>,
    sink: impl FnMut(BlockHash, Vec<u8>) -> Result<(), E>,
) -> Result<Option<Summary>, BuildError<E>> {
    let (mut summary, mut tree) = (Summary::default(), TreeBuilder::new(sink));
    let (mut files, mut text, mut pieces) = (files.peekable(), String::new(), 0_u64);
    while let Some(file) = files.next() {
        let file = file.map_err(BuildError::Sink)?;
        summary.add(&file);
        text += &format!("{}\n", serde_json::json!(file));
        while text.len() >= MAX_TARGET_BYTES || (files.peek().is_none() && !text.is_empty()) {
            let target = text.drain(..text.floor_char_boundary(MAX_TARGET_BYTES)).collect();
            let name = RelativePath::parse(&format!("{pieces:012}")).expect("digits are a valid name");
            tree.push(&name, Entry::Symlink { target })?;
            pieces += 1;
        }
    }
    if pieces == 0 {
        return Ok(None);
    }
    Ok(Some(Summary { rows_root: tree.finish()?.root.to_string(), ..summary }))
}

/// The rows of a report, in the order in which they were written. They are returned as JSON text, so that reasons from
/// later releases are passed on unchanged.
pub fn read<G: Fn(&BlockHash) -> Option<Bytes>>(root: Root, get: G) -> impl Iterator<Item = Result<String, ReadError>> {
    let (mut pieces, mut text) = (walk(root, get), String::new());
    std::iter::from_fn(move || {
        loop {
            if let Some(end) = text.find('\n') {
                return Some(Ok(text.drain(..=end).collect()));
            }
            match pieces.next()? {
                Ok((_, Entry::Symlink { target })) => text += &target,
                Ok(_) => {}
                Err(error) => return Some(Err(error)),
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::convert::Infallible;

    use super::*;

    #[test]
    fn rows_of_any_length_and_text_read_back_and_failures_are_named_first() {
        let mut files = vec![ReportedFile::new("a//b\n\0", FileReason::Unsupported, "é".repeat(9000))];
        files.extend((0..5000).map(|number| ReportedFile::new(number, FileReason::Archived, "cold")));
        let mut blocks = HashMap::new();
        let sink = |hash, bytes| {
            blocks.insert(hash, Bytes::from(bytes));
            Ok::<_, Infallible>(())
        };
        let summary = write(files.iter().cloned().map(Ok), sink).unwrap().unwrap();
        assert!(summary.line().starts_with("1 left out, 5000 failed: \"0\" (cold), "), "{}", summary.line());
        assert_eq!(summary.count(FileReason::Archived), 5000);
        let rows = read(summary.rows_root.parse().unwrap(), |hash| blocks.get(hash).cloned());
        assert_eq!(rows.map(|row| serde_json::from_str(&row.unwrap()).unwrap()).collect::<Vec<ReportedFile>>(), files);
    }
}
