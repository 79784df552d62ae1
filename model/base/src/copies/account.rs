//! ⑧ The account of a copy: how many of the entries at its two ends fall into each class.
//!
//! Every verdict about two places is computed from an account. The counts are here, and the entries that are not simply
//! equal are the rows of a [file report](crate::copies::file_report).
//!
//! Invariant: each entry is in one class, and the classes add up to the listings of both ends. If an account does not
//! add up, its verdict always says so.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::copies::file_report::{FileReason, Summary};
use crate::copies::transfer::Changes;
use crate::helpers::defaults::is_default;
use crate::helpers::text::{count, number};

/// The outcome of a copy or a comparison for one entry, such as a file or a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// Both the source and the target have the entry, and this pass did not write it.
    Equal,
    /// Both the source and the target have the entry, because this pass wrote it.
    Copied,
    /// The source has the entry, but the copy cannot hold it.
    LeftOut,
    /// The source has the entry, but it could not be copied or compared.
    Failed,
    /// The entry is no longer at the source, and was removed from the target.
    Removed,
    /// Only the target's listing has the entry, because a filter excludes it.
    Excluded,
    /// Only the target has the entry, and Fluvial did not write it.
    Foreign,
    /// The entry is no longer at the source, but stays at the target.
    Retained,
}

impl Class {
    /// The class of an entry that a report names with this reason.
    pub const fn of(reason: FileReason) -> Self {
        if reason.is_failure() {
            return Self::Failed;
        }
        if reason.is_left_out() {
            return Self::LeftOut;
        }
        match reason {
            FileReason::Removed => Self::Removed,
            FileReason::Excluded => Self::Excluded,
            FileReason::Foreign => Self::Foreign,
            FileReason::Retained => Self::Retained,
            FileReason::Compared | FileReason::MetadataDropped => Self::Equal,
            _ => Self::Copied,
        }
    }

    /// Whether entries of this class are at the source but not known to be at the target.
    pub const fn is_lacking(self) -> bool {
        matches!(self, Self::LeftOut | Self::Failed)
    }

    /// The name of the class in SQL.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Equal => "equal",
            Self::Copied => "copied",
            Self::LeftOut => "left_out",
            Self::Failed => "failed",
            Self::Removed => "removed",
            Self::Excluded => "excluded",
            Self::Foreign => "foreign",
            Self::Retained => "retained",
        }
    }
}

/// The entries of a source and of its copy after a pass. An entry is anything but a directory: a file, a link, a
/// special file or a key. A directory that could not be read or made counts as one entry too.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Account {
    /// The entries that the source lists: the sum of `equal`, `copied`, `leftOut` and `failed`.
    #[serde(skip_serializing_if = "is_default")]
    pub source: u64,
    /// The entries that the target lists: the sum of `equal`, `copied`, `outdated`, `excluded`, `foreign` and
    /// `retained`.
    #[serde(skip_serializing_if = "is_default")]
    pub target: u64,
    /// The entries that the target had already.
    #[serde(skip_serializing_if = "is_default")]
    pub equal: u64,
    /// The entries that were written or renamed.
    #[serde(skip_serializing_if = "is_default")]
    pub copied: u64,
    /// The entries of the source that the copy cannot hold, or that vanished or kept changing.
    #[serde(skip_serializing_if = "is_default")]
    pub left_out: u64,
    /// The entries of the source that could not be copied.
    #[serde(skip_serializing_if = "is_default")]
    pub failed: u64,
    /// The entries that were removed from the target.
    #[serde(skip_serializing_if = "is_default")]
    pub removed: u64,
    /// The entries at the target that a filter excludes.
    #[serde(skip_serializing_if = "is_default")]
    pub excluded: u64,
    /// The entries that only the target has, and that Fluvial did not write.
    #[serde(skip_serializing_if = "is_default")]
    pub foreign: u64,
    /// The entries that have left the source, and stay at the target.
    #[serde(skip_serializing_if = "is_default")]
    pub retained: u64,
    /// The entries counted in `leftOut` or `failed` for which the target has an entry at the same path, which may
    /// differ.
    #[serde(skip_serializing_if = "is_default")]
    pub outdated: u64,
    /// The empty directories that only the target has.
    #[serde(skip_serializing_if = "is_default")]
    pub extra_directories: u64,
    /// The entries whose copies lack some of their attributes, such as tags.
    #[serde(skip_serializing_if = "is_default")]
    pub lost_attributes: u64,
}

impl Account {
    /// Counts entries of a class.
    pub const fn add(&mut self, class: Class, count: u64) {
        let counter = match class {
            Class::Equal => &mut self.equal,
            Class::Copied => &mut self.copied,
            Class::LeftOut => &mut self.left_out,
            Class::Failed => &mut self.failed,
            Class::Removed => &mut self.removed,
            Class::Excluded => &mut self.excluded,
            Class::Foreign => &mut self.foreign,
            Class::Retained => &mut self.retained,
        };
        *counter += count;
    }

    /// Updates the counts with a pass's `changes`. Of the entries that both ends have, those that the pass wrote or
    /// renamed count as `copied`, and the rest as `equal`.
    pub fn record(&mut self, changes: &Changes) {
        let at_both_ends = self.equal + self.copied;
        self.copied = (changes.added + changes.changed + changes.renamed).min(at_both_ends);
        self.equal = at_both_ends - self.copied;
        self.removed = changes.all_removed();
    }

    /// Counts `count` more source entries as left out. The pass could not see them, because it read from a copy that
    /// lacks them instead of from the source.
    pub const fn leave_out(&mut self, count: u64) {
        self.source += count;
        self.left_out += count;
    }

    /// Builds an account from the number of `equal` entries and a report with one row for every other entry. A
    /// comparison yields only these two things, and the reports that earlier releases stored have nothing more.
    pub fn of_report(equal: u64, report: &Summary) -> Self {
        let mut account = Self {
            equal,
            left_out: report.left_out,
            failed: report.failed,
            excluded: report.count(FileReason::Excluded),
            foreign: report.count(FileReason::Foreign),
            retained: report.count(FileReason::Retained),
            outdated: report.count(FileReason::Different),
            lost_attributes: report.count(FileReason::MetadataDropped),
            ..Self::default()
        };
        account.source = account.sum_at_source();
        account.target = account.sum_at_target();
        account
    }

    const fn sum_at_source(&self) -> u64 {
        self.equal + self.copied + self.lacking()
    }

    const fn sum_at_target(&self) -> u64 {
        self.equal + self.copied + self.outdated + self.excluded + self.foreign + self.retained
    }

    /// Whether the counts of the classes sum to the numbers of entries listed at the source and at the target.
    pub const fn adds_up(&self) -> bool {
        self.source == self.sum_at_source() && self.target == self.sum_at_target()
    }

    /// The entries of the source that are not known to be at the target.
    pub const fn lacking(&self) -> u64 {
        self.left_out + self.failed
    }

    /// The entries in which the two ends differ. There are none if the ends are equal.
    pub const fn differences(&self) -> u64 {
        let only_at_target = self.retained + self.foreign + self.excluded + self.extra_directories;
        self.lacking() + self.lost_attributes + only_at_target
    }

    /// Whether the account shows that the two ends are equal.
    pub const fn is_equal(&self) -> bool {
        self.differences() == 0 && self.adds_up()
    }

    /// Appends an "except for …" clause to a verdict such as "is up to date", if source and target differ or the counts
    /// do not add up.
    pub fn qualify(&self, verdict: &str) -> String {
        let unexplained = self.source.abs_diff(self.sum_at_source()) + self.target.abs_diff(self.sum_at_target());
        let entries = |number| count(number, "entry", "entries");
        match (self.differences(), unexplained) {
            (0, 0) => verdict.to_owned(),
            (known, 0) => format!("{verdict}, except for {}", entries(known)),
            (0, _) => format!("{verdict}, except for {} that could not be accounted for", entries(unexplained)),
            (known, _) => format!("{verdict}, except for {} and {unexplained} not accounted for", entries(known)),
        }
    }
}

impl Changes {
    /// Formats the number of files for each kind of change, such as `2 added, 1 removed, 40 unchanged`. A locked file
    /// also appears in one of the other counts; no other file is counted twice.
    pub fn counts(&self) -> String {
        let counts = [
            (self.added, "added"),
            (self.changed, "changed"),
            (self.renamed, "renamed"),
            (self.all_removed(), "removed"),
            (self.compared, "found equal"),
            (self.unchanged, "unchanged"),
            (self.locked, "locked"),
        ];
        let named =
            counts.iter().filter(|(files, _)| *files > 0).map(|(files, what)| format!("{} {what}", number(*files)));
        named.collect::<Vec<_>>().join(", ")
    }

    /// Adds the counts of the files that `work` has written, renamed, removed or compared, and its bytes. Other counts,
    /// such as `unchanged`, stay as they are.
    pub const fn add_work(&mut self, work: &Self) {
        self.added += work.added;
        self.changed += work.changed;
        self.renamed += work.renamed;
        self.removed += work.removed;
        self.compared += work.compared;
        self.bytes += work.bytes;
        self.server_side += work.server_side;
    }

    /// Adds the work of a pass's interrupted runs to the result of its last run.
    ///
    /// The last run has counted their files as unchanged, so they are moved out of `unchanged`. That count is the
    /// limit, so a file that has changed again is counted only once.
    pub fn add_earlier_runs(&mut self, earlier: &Self) {
        let mut take = |count: u64| {
            let taken = count.min(self.unchanged);
            self.unchanged -= taken;
            taken
        };
        let added = take(earlier.added);
        let changed = take(earlier.changed);
        let renamed = take(earlier.renamed);
        let compared = take(earlier.compared);
        self.add_work(&Self { added, changed, renamed, compared, ..*earlier });
        // Restore the number of files that the target had before the first run.
        self.previous_files = (self.previous_files + earlier.removed).saturating_sub(added);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EQUAL: Account = Account {
        source: 5,
        target: 5,
        equal: 5,
        copied: 0,
        left_out: 0,
        failed: 0,
        removed: 0,
        excluded: 0,
        foreign: 0,
        retained: 0,
        outdated: 0,
        extra_directories: 0,
        lost_attributes: 0,
    };

    // Promise: accounts/verdict
    #[test]
    fn only_an_account_without_differences_gives_a_bare_verdict() {
        for (account, expected) in [
            (EQUAL, "equal"),
            (Account { equal: 2, copied: 3, removed: 7, ..EQUAL }, "equal"),
            (Account { source: 6, left_out: 1, ..EQUAL }, "equal, except for 1 entry"),
            (Account { equal: 4, failed: 1, outdated: 1, ..EQUAL }, "equal, except for 1 entry"),
            (Account { extra_directories: 1, ..EQUAL }, "equal, except for 1 entry"),
            (Account { target: 7, excluded: 2, ..EQUAL }, "equal, except for 2 entries"),
            (
                Account { target: 8, foreign: 1, retained: 2, lost_attributes: 4, ..EQUAL },
                "equal, except for 7 entries",
            ),
            (Account { source: 7, ..EQUAL }, "equal, except for 2 entries that could not be accounted for"),
            (Account { target: 4, lost_attributes: 3, ..EQUAL }, "equal, except for 3 entries and 1 not accounted for"),
        ] {
            assert_eq!(account.qualify("equal"), expected);
            assert_eq!(account.adds_up(), !expected.contains("accounted"), "{account:?}");
        }
    }

    #[test]
    fn the_work_of_a_pass_never_unbalances_its_account() {
        for (written, copied) in [(0, 0), (3, 3), (9, 5)] {
            let mut account = EQUAL;
            account.record(&Changes { added: written, removed: 1, removed_foreign: 2, ..Changes::default() });
            assert_eq!(account, Account { equal: 5 - copied, copied, removed: 3, ..EQUAL });
        }
    }

    #[test]
    fn a_file_of_an_earlier_run_counts_once() {
        let earlier = Changes { added: 6, bytes: 60, ..Changes::default() };
        // One of the six files has changed again before the last run.
        let mut last =
            Changes { added: 4, changed: 1, unchanged: 5, previous_files: 6, bytes: 50, ..Changes::default() };
        last.add_earlier_runs(&earlier);
        assert_eq!(last, Changes { added: 9, changed: 1, previous_files: 1, bytes: 110, ..Changes::default() });
    }
}
