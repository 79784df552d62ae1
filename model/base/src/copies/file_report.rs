//! ⑦ File reports: the files that a scan or an operation left out, could not copy, found damaged or would change.
//!
//! A report may name millions of files, so a status holds only its [`Summary`]. The rows are JSON lines, which are
//! stored as [text in blocks](crate::manifest::text).

mod grouping;
mod row;

use std::collections::BTreeMap;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::grouping::Causes;
pub use self::grouping::ReportedCause;
pub use self::row::{FileReason, ReportedFile, without_data};
use crate::helpers::defaults::is_default;
use crate::helpers::text::number;
use crate::manifest::build::BuildError;
use crate::manifest::hash::{BlockHash, Root, short_hash};
use crate::manifest::read::ReadError;
use crate::manifest::text::{TextWriter, pieces};

/// The number of example files in a summary. Together with [`MAX_EXAMPLE_BYTES`], this keeps them below 2 KiB.
const EXAMPLES: usize = 5;
const MAX_EXAMPLE_BYTES: usize = 360;

/// The summary of a file report: its counts, a few examples, and where the full list is stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Summary {
    /// The number of files that could not be read or written, or are damaged.
    pub failed: u64,
    /// The number of entries that a dataset cannot hold, or that vanished from the source.
    pub left_out: u64,
    /// Those of `leftOut` that hold no data, such as fifos and sockets.
    #[serde(skip_serializing_if = "is_default")]
    pub without_data: u64,
    /// The number of rows for each reason.
    pub reasons: BTreeMap<String, u64>,
    /// The first few files that failed or, if none failed, the first few that were left out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub examples: Vec<String>,
    /// The differences in the report, grouped by their cause. Only the few most serious causes are listed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<ReportedCause>,
    /// The root hash of the blocks that hold the full report.
    pub rows_root: String,
    /// A hash of the entries that a dataset cannot hold, which tells whether two reports have the same ones.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unsupported_hash: String,
}

impl Summary {
    /// The number of entries that were left out although the source has data in them.
    pub fn data_left_out(&self) -> u64 {
        self.left_out.saturating_sub(self.without_data + self.count(FileReason::Vanished))
    }

    /// The number of rows with this reason.
    pub fn count(&self, reason: FileReason) -> u64 {
        self.reasons.get(&format!("{reason:?}")).copied().unwrap_or(0)
    }

    /// Returns the summary, or `None` if the report has no rows.
    pub fn non_empty(self) -> Option<Self> {
        (!self.reasons.is_empty()).then_some(self)
    }

    /// Narrows the summary to the `Unsupported` rows, which describe the source and not a copy. Returns `None` if there
    /// are none. `rows_root` still names the whole report.
    pub fn unsupported(&self) -> Option<Self> {
        let count = self.count(FileReason::Unsupported);
        let reasons = [(format!("{:?}", FileReason::Unsupported), count)].into();
        let examples = if self.failed == 0 { self.examples.clone() } else { Vec::new() };
        let causes = self.causes.iter().filter(|cause| cause.has_reason(FileReason::Unsupported)).cloned().collect();
        (count > 0).then(|| Self { failed: 0, left_out: count, reasons, examples, causes, ..self.clone() })
    }

    /// Counts the rows that name a difference and are not covered by the first `shown` causes.
    pub fn others(&self, shown: usize) -> u64 {
        let rows_beyond = |(name, rows): (&String, &u64)| {
            if !FileReason::named(name).is_some_and(FileReason::is_difference) {
                return None;
            }
            let causes = self.causes.iter().take(shown).filter(|cause| cause.reason == *name);
            Some(rows.saturating_sub(causes.map(|cause| cause.count).sum()))
        };
        self.reasons.iter().filter_map(rows_beyond).sum()
    }

    /// A remark for an operation's message, starting with a separator. It names a file only if one has failed, and is
    /// empty if there is nothing to say.
    pub fn remark(&self) -> String {
        if self.failed > 0 {
            return format!("; {}", self.line());
        }
        let counts = [
            (self.left_out, "left out"),
            (self.count(FileReason::MetadataDropped), "without some of their metadata"),
            (self.count(FileReason::Foreign), "only at the target"),
        ];
        counts
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, what)| format!("; {} {what}", number(*count)))
            .collect()
    }

    /// One line for a status, with the counts and one example; empty if nothing failed or was left out.
    pub fn line(&self) -> String {
        let named = |count: u64, what: &str| match self.examples.first() {
            Some(example) if count == 1 => format!("1 {what}: {example}"),
            Some(example) => format!("{} {what}, such as {example}", number(count)),
            None => format!("{} {what}", number(count)),
        };
        match (self.failed, self.left_out) {
            (0, 0) => String::new(),
            (0, left_out) => named(left_out, "left out"),
            (failed, 0) => named(failed, "failed"),
            (failed, left_out) => format!("{} left out, {}", number(left_out), named(failed, "failed")),
        }
    }

    /// Counts one row, and keeps it as an example if there is room.
    fn add(&mut self, file: &ReportedFile) {
        *self.reasons.entry(format!("{:?}", file.reason)).or_default() += 1;
        if file.reason == FileReason::Unsupported {
            self.unsupported_hash = short_hash(&format!("{} {}", self.unsupported_hash, file.path), 16);
        }
        // The first failure replaces the examples of files that were only left out.
        if file.reason.is_failure() && self.failed == 0 {
            self.examples.clear();
        }
        self.failed += u64::from(file.reason.is_failure());
        self.left_out += u64::from(file.reason.is_left_out());
        self.without_data += u64::from(file.is_without_data());
        let is_example = if self.failed > 0 { file.reason.is_failure() } else { file.reason.is_left_out() };
        if is_example && self.examples.len() < EXAMPLES {
            let mut example = format!("{:?} ({})", file.path, file.message);
            example.truncate(example.floor_char_boundary(MAX_EXAMPLE_BYTES));
            self.examples.push(example);
        }
    }
}

/// Stores a report's rows in blocks, which go to `sink`, and returns its summary. Returns `None` if there are no rows.
///
/// # Errors
/// The first error of `files` or `sink`.
pub fn write<E: std::error::Error + 'static>(
    files: impl Iterator<Item = Result<ReportedFile, E>>,
    sink: impl FnMut(BlockHash, Vec<u8>) -> Result<(), E>,
) -> Result<Option<Summary>, BuildError<E>> {
    let mut summary = Summary::default();
    let mut causes = Causes::default();
    let mut rows = TextWriter::new(sink);
    for file in files {
        let file = file.map_err(BuildError::Sink)?;
        summary.add(&file);
        causes.add(&file);
        rows.push(&format!("{}\n", serde_json::json!(file)))?;
    }
    if summary.reasons.is_empty() {
        return Ok(None);
    }
    Ok(Some(Summary { rows_root: rows.finish()?.to_string(), causes: causes.gravest(), ..summary }))
}

/// The rows of a report, in the order in which they were written. Each is a line of JSON.
pub fn read<G: Fn(&BlockHash) -> Option<Bytes>>(root: Root, get: G) -> impl Iterator<Item = Result<String, ReadError>> {
    let mut pieces = pieces(root, get);
    let mut text = String::new();
    std::iter::from_fn(move || {
        loop {
            if let Some(end) = text.find('\n') {
                return Some(Ok(text.drain(..=end).collect()));
            }
            match pieces.next()? {
                Ok(piece) => text += &piece,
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

    // Promise: accounts/left-out
    #[test]
    fn only_entries_with_data_count_as_data_left_out() {
        for (reason, message, count) in [
            (FileReason::Unsupported, without_data::FIFO, 0),
            (FileReason::Unsupported, without_data::SOCKET, 0),
            (FileReason::Unsupported, "its name is not UTF-8", 1),
            (FileReason::Vanished, "", 0),
            (FileReason::Busy, "", 1),
            (FileReason::MetadataDropped, "", 0),
        ] {
            let row = Ok::<_, Infallible>(ReportedFile::new("a", reason, message));
            let summary = write([row].into_iter(), |_, _| Ok(())).unwrap().unwrap();
            assert_eq!(summary.data_left_out(), count, "{reason:?} {message}");
        }
    }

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
        assert_eq!(summary.line(), "1 left out, 5,000 failed, such as \"0\" (cold)");
        assert_eq!([0, 1, 2].map(|shown| summary.others(shown)), [5001, 1, 0]);
        assert_eq!(summary.count(FileReason::Archived), 5000);
        let rows = read(summary.rows_root.parse().unwrap(), |hash| blocks.get(hash).cloned());
        assert_eq!(rows.map(|row| serde_json::from_str(&row.unwrap()).unwrap()).collect::<Vec<ReportedFile>>(), files);
    }
}
