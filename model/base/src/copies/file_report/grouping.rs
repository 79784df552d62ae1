//! Groups the rows of a report by their cause, so that a person reads each cause once.
//!
//! The groups are only shown. No decision depends on them, so they may go by the wording of the rows' messages.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::row::{FileReason, ReportedFile, without_data};
use crate::helpers::text::{number, plain};

/// The most causes that a summary lists.
const KEPT: usize = 6;
/// The most distinct causes that are counted. Causes that first occur after that are ignored.
const COUNTED: usize = 200;
const MAX_PATH_BYTES: usize = 160;
const MAX_MESSAGE_BYTES: usize = 280;

/// The entries of a report that have one cause.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReportedCause {
    /// The reason of the rows, such as `Unsupported`.
    pub reason: String,
    pub count: u64,
    /// What happened to the entries, such as `left out`.
    pub outcome: String,
    /// The path of the first entry, and the message about it.
    pub example: String,
    pub message: String,
    /// What the user can do about it. Empty if the message or an earlier cause already says that.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub remedy: String,
}

impl ReportedCause {
    pub fn has_reason(&self, reason: FileReason) -> bool {
        FileReason::named(&self.reason) == Some(reason)
    }

    /// Returns "it" or "them", for referring to the entries in the advice to the user.
    pub const fn pronoun(&self) -> &'static str {
        if self.count == 1 { "it" } else { "them" }
    }

    /// Whether the cause is a file name that is not UTF-8. The report shows such a name with escapes, which an exclude
    /// pattern cannot use.
    fn has_escaped_name(&self) -> bool {
        self.message.starts_with("its name is not UTF-8")
    }

    /// The standard advice for entries with this reason; empty if there is none.
    fn usual_remedy(&self, reason: FileReason) -> String {
        let them = self.pronoun();
        match reason {
            // A message with a second clause already has its own advice.
            _ if self.message.contains("; ") => String::new(),
            FileReason::Unreadable => format!("make {them} readable, or exclude {them}"),
            FileReason::Refused => format!("clear the cause, or exclude {them}"),
            FileReason::Changing => format!("try again when nothing writes to {them}"),
            FileReason::Unsupported if self.has_escaped_name() => {
                format!(r"rename {them}, or exclude {them} with * in place of each \xNN")
            }
            FileReason::Unsupported => format!("exclude {them} to end this report"),
            FileReason::MetadataDropped if self.message.starts_with("an equal object was taken over") => {
                format!("--verify read-back writes {them} again")
            }
            _ => String::new(),
        }
    }
}

/// Formats the cause as in `38 left out, such as "run/app.sock" (it is a socket)`, followed by the remedy.
impl fmt::Display for ReportedCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let joint = if self.count == 1 { ":" } else { ", such as" };
        write!(f, "{} {}{joint} \"{}\"", number(self.count), plain(&self.outcome), plain(&self.example))?;
        if !self.message.is_empty() {
            write!(f, " ({})", plain(&self.message))?;
        }
        if !self.remedy.is_empty() {
            write!(f, "; {}", plain(&self.remedy))?;
        }
        Ok(())
    }
}

/// Counts the rows of a report by their cause.
#[derive(Default)]
pub(super) struct Causes(BTreeMap<(FileReason, String), ReportedCause>);

impl Causes {
    /// Counts a row under its cause. Rows that name no difference are ignored, as are new causes beyond `COUNTED`.
    pub(super) fn add(&mut self, file: &ReportedFile) {
        let Some(outcome) = file.reason.outcome() else { return };
        let key = (file.reason, without_particulars(&file.message));
        if let Some(cause) = self.0.get_mut(&key) {
            cause.count += 1;
        } else if self.0.len() < COUNTED {
            let cause = ReportedCause {
                reason: format!("{:?}", file.reason),
                count: 1,
                outcome: outcome.to_owned(),
                example: shortened(&file.path, MAX_PATH_BYTES),
                message: shortened(&file.message, MAX_MESSAGE_BYTES),
                remedy: String::new(),
            };
            self.0.insert(key, cause);
        }
    }

    /// Returns the `KEPT` most serious causes, each with its advice. Failures come first, then data that was left
    /// out, then other entries that were, then the rest; within each group, the most frequent come first.
    pub(super) fn gravest(self) -> Vec<ReportedCause> {
        let mut causes: Vec<_> = self.0.into_iter().map(|((reason, _), cause)| (reason, cause)).collect();
        causes.sort_by_key(|(reason, cause)| {
            let lacks_nothing = *reason == FileReason::Vanished || without_data::ALL.contains(&cause.message.as_str());
            (!reason.is_failure(), !reason.is_left_out(), lacks_nothing, Reverse(cause.count))
        });
        causes.truncate(KEPT);
        // Each remedy is shown only once, with the first cause that it applies to.
        let mut advised_kinds = Vec::new();
        for (reason, cause) in &mut causes {
            let kind = (*reason, cause.has_escaped_name());
            if !advised_kinds.contains(&kind) {
                cause.remedy = cause.usual_remedy(*reason);
                advised_kinds.extend((!cause.remedy.is_empty()).then_some(kind));
            }
        }
        causes.into_iter().map(|(_, cause)| cause).collect()
    }
}

/// A message without its quoted names and its numbers, so that all rows with the same cause get the same text.
fn without_particulars(message: &str) -> String {
    let mut rest = message.chars();
    let mut general_text = String::new();
    let mut is_quoted = false;
    while let Some(character) = rest.next() {
        match character {
            '\\' if is_quoted => _ = rest.next(),
            '"' => is_quoted = !is_quoted,
            _ if is_quoted || character.is_ascii_digit() => {}
            _ => general_text.push(character),
        }
    }
    shortened(&general_text, MAX_MESSAGE_BYTES)
}

fn shortened(text: &str, limit: usize) -> String {
    if text.len() <= limit { text.to_owned() } else { format!("{}…", &text[..text.floor_char_boundary(limit)]) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(files: impl IntoIterator<Item = ReportedFile>) -> Vec<String> {
        let mut causes = Causes::default();
        files.into_iter().for_each(|file| causes.add(&file));
        causes.gravest().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn each_cause_is_given_once_and_each_remedy_too() {
        let link = |n| ReportedFile::new(n, FileReason::Unsupported, format!("it points to {:?}", format!("a\"{n}")));
        let others = [
            ReportedFile::new("new", FileReason::Added, ""),
            ReportedFile::new("pipe\n", FileReason::Unsupported, "it is a fifo"),
            ReportedFile::new("theirs", FileReason::Foreign, ""),
            ReportedFile::new("secret", FileReason::Unreadable, "it is closed"),
        ];
        assert_eq!(
            lines((0..1200).map(link).chain(others)),
            [
                r#"1 failed: "secret" (it is closed); make it readable, or exclude it"#,
                r#"1,200 left out, such as "0" (it points to "a\"0"); exclude them to end this report"#,
                r#"1 left out: "pipe\n" (it is a fifo)"#,
                r#"1 only at the target: "theirs""#,
            ]
        );
    }

    #[test]
    fn data_that_was_left_out_comes_before_any_number_of_fifos() {
        let fifos = (0..50).map(|n| ReportedFile::new(n, FileReason::Unsupported, without_data::FIFO));
        let all = lines(fifos.chain([ReportedFile::new("a", FileReason::Unsupported, "its name is not UTF-8")]));
        assert!(all[0].starts_with("1 left out: \"a\"") && all[1].starts_with("50 left out"), "{all:?}");
    }

    #[test]
    fn the_causes_are_bounded_whatever_the_rows_say() {
        let file = |n: usize| ReportedFile::new("é".repeat(500), FileReason::Refused, "x".repeat(n));
        let all = lines((1..2000).map(file));
        assert_eq!(all.len(), KEPT);
        assert!(all.iter().all(|line| line.len() < MAX_PATH_BYTES + MAX_MESSAGE_BYTES + 100), "{all:?}");
    }
}
