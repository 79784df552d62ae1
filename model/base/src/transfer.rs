//! Defaults and counts that the planner and the transfer layer share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The parallel streams that a restore has and a migration starts with, by default.
pub const DEFAULT_STREAMS: u32 = 16;
/// The default size of a part of a file.
pub const DEFAULT_PART_SIZE: u64 = 8 << 20;
/// No limit on a number of files, in a value that JSON's readers keep exact.
pub const UNLIMITED: u64 = (1 << 53) - 1;

/// What limits the rate of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Bottleneck {
    Source,
    Line,
    Target,
    Disk,
    Processor,
}

impl Bottleneck {
    /// Its name in a status.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Line => "line",
            Self::Target => "target",
            Self::Disk => "disk",
            Self::Processor => "processor",
        }
    }
}

/// How a copy differs from its source, in files and links: what a pass would do, or has done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Changes {
    pub added: u64,
    pub changed: u64,
    /// Moved inside the target, without a transfer.
    pub renamed: u64,
    pub removed: u64,
    /// In a plan: at the target with the right size, and yet to be compared. In a result: found equal, and not written.
    pub compared: u64,
    pub unchanged: u64,
    /// The size of the added and changed files.
    pub bytes: u64,
    /// How many of those bytes the store copies by itself, with `serverSide`.
    #[serde(skip_serializing_if = "is_zero")]
    pub server_side: u64,
    /// In a plan: the bytes that comparing reads from the source at most.
    pub compared_bytes: u64,
    /// The files of the dataset that the target had before.
    pub previous_files: u64,
    /// Files that have left the source and stay at the target, because others could not be copied.
    pub held_back: u64,
    /// Of the changed files, those that replace one that Fluvial did not write.
    pub replaced_foreign: u64,
    /// Of the compared files, those that Fluvial did not write. In a plan they may yet turn out to differ.
    pub taken_over: u64,
    /// Of the removed files, those that the commits of their tables no longer need. Counted only if there are too many removals.
    #[serde(skip_serializing_if = "is_zero")]
    pub vacuumed: u64,
    /// Files that have left a table at the source and stay at the target, because they are too many and may still be needed.
    #[serde(skip_serializing_if = "is_zero")]
    pub doubtful: u64,
    /// Files inside tables and marked directories that the source lacks and Fluvial did not write.
    #[serde(skip_serializing_if = "is_zero")]
    pub foreign_in_tables: u64,
    /// Such files that are removed.
    #[serde(skip_serializing_if = "is_zero")]
    pub removed_foreign: u64,
    /// The tables to which nothing is written, because they have a commit that Fluvial did not write.
    #[serde(skip_serializing_if = "is_zero")]
    pub stopped_tables: u64,
}

const fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Changes {
    /// Whether more files are removed than `max_delete` allows; without it, more than half.
    #[must_use]
    pub fn removes_too_many(&self, max_delete: Option<u64>) -> bool {
        self.lost() > max_delete.unwrap_or(self.previous_files.saturating_sub(self.vacuumed) / 2)
    }

    /// The removals that the limit on deletions counts.
    #[must_use]
    pub const fn lost(&self) -> u64 {
        self.removed.saturating_sub(self.vacuumed)
    }

    /// Whether no file is written or removed.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.added + self.changed + self.renamed + self.removed + self.removed_foreign == 0
    }
}

/// What a pass may do to a mirror.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorRules {
    /// How many files may be removed; by default half.
    pub max_delete: Option<u64>,
    /// The files that a follower's recent passes have removed, less those they added. They count against the same limit.
    pub recently_removed: u64,
    /// A source without files may empty the mirror.
    pub allow_empty: bool,
    /// Files that Fluvial did not write are neither replaced nor taken over.
    pub keep_foreign: bool,
    /// Removals come before the writes.
    pub delete_before: bool,
    /// Files that Fluvial did not write are removed from tables and marked directories.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub delete_foreign: bool,
    /// Commits that Fluvial did not write stop only a table to which the source has something to add.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accepts_later_commits: bool,
    /// Too many removals from tables wait, and do not stop the pass.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub defers_doubtful: bool,
}

/// The rule that a planned pass would break.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    EmptySource,
    TooManyDeletions,
    /// Too many only together with [`MirrorRules::recently_removed`].
    TooManyRecentDeletions,
    ForeignFiles,
}

impl MirrorRules {
    /// No limit on removals.
    #[must_use]
    pub fn unlimited() -> Self {
        Self { max_delete: Some(u64::MAX), allow_empty: true, ..Self::default() }
    }

    /// Whether an option is set that the first agents with mirrors would ignore.
    #[must_use]
    pub const fn has_options(&self) -> bool {
        self.allow_empty || self.keep_foreign || self.delete_before
    }

    /// Why a pass with this plan must not run.
    #[must_use]
    pub fn refusal(&self, plan: &Changes) -> Option<Refusal> {
        let staying = plan.added + plan.changed + plan.renamed + plan.compared + plan.unchanged;
        if plan.removed > 0 && plan.removed >= plan.previous_files && staying == 0 {
            if !self.allow_empty {
                return Some(Refusal::EmptySource);
            } else if self.max_delete.is_none() {
                return None;
            }
        }
        if plan.removes_too_many(self.max_delete) {
            Some(Refusal::TooManyDeletions)
        } else if plan.lost() > plan.added && self.with_recent(plan).removes_too_many(self.max_delete) {
            Some(Refusal::TooManyRecentDeletions)
        } else {
            (self.keep_foreign && plan.replaced_foreign + plan.taken_over > 0).then_some(Refusal::ForeignFiles)
        }
    }

    /// By how many files the mirror shrinks in a pass and the recent ones together, and how many it had before them.
    #[must_use]
    pub fn with_recent(&self, plan: &Changes) -> Changes {
        Changes {
            removed: self.recently_removed.saturating_add(plan.lost()).saturating_sub(plan.added),
            previous_files: self.recently_removed.saturating_add(plan.previous_files),
            ..Changes::default()
        }
    }
}

/// Contents of files, and the requests that carry them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Payload {
    pub bytes: u64,
    pub requests: u64,
}

impl Payload {
    /// One file. With several parts it takes two more requests: to describe it, or to begin and complete its upload.
    #[must_use]
    pub const fn of_file(bytes: u64, part_size: u64) -> Self {
        Self { bytes, requests: if bytes > part_size { bytes.div_ceil(part_size) + 2 } else { 1 } }
    }

    /// Files of which only the totals are known, taken to be of one size.
    #[must_use]
    pub fn of_totals(bytes: u64, files: u64) -> Self {
        Self { bytes, requests: files.saturating_mul(Self::of_file(bytes / files.max(1), DEFAULT_PART_SIZE).requests) }
    }
}

impl std::ops::Add for Payload {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_add(other.bytes), requests: self.requests.saturating_add(other.requests) }
    }
}

impl std::ops::AddAssign for Payload {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

/// What a pass would move, without its listings and without reading back what it writes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Traffic {
    /// From each source to the agent.
    pub read: Vec<Payload>,
    /// From the agent to the target.
    pub written: Payload,
    /// From the target to the agent, to compare files that are there already.
    pub compared: Payload,
    /// From the source to the target, by their store.
    pub copied: Payload,
    /// Inside the target's Storage: renamed, or taken from the previous copy.
    pub reused: Payload,
    /// At each source: the archived objects that the target lacks, with one request for each. Empty if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub archived: Vec<Payload>,
    /// At each source: how many of the bytes that are read may have a retrieval fee. Empty if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retrieved: Vec<u64>,
}

/// A limit that stops a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Limit {
    /// It would read too much. Nothing was written.
    Bytes,
    /// It would remove or replace files against its [`MirrorRules`], which say why. Nothing was written.
    Deletions,
    /// Files that seemed renamed were not, which left too many to remove. The others were copied.
    DeletionsAfterCopying,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_refuse_empty_sources_large_removals_and_foreign_files() {
        use Refusal::{EmptySource, ForeignFiles, TooManyDeletions, TooManyRecentDeletions};
        let none = MirrorRules::default();
        let plan = |removed, added| Changes {
            removed,
            added,
            unchanged: 10 - removed,
            previous_files: 10,
            ..Changes::default()
        };
        let foreign = Changes { taken_over: 1, ..plan(0, 0) };
        for (rules, plan, expected) in [
            (none, plan(5, 0), None),
            (none, plan(6, 6), Some(TooManyDeletions)),
            (none, plan(10, 0), Some(EmptySource)),
            (none, Changes::default(), None),
            (MirrorRules { max_delete: Some(1000), ..none }, plan(10, 0), Some(EmptySource)),
            (MirrorRules { max_delete: Some(1000), ..none }, plan(10, 1), None),
            (MirrorRules { allow_empty: true, ..none }, plan(10, 0), None),
            (MirrorRules { allow_empty: true, ..none }, plan(9, 0), Some(TooManyDeletions)),
            (MirrorRules { allow_empty: true, max_delete: Some(9), ..none }, plan(10, 0), Some(TooManyDeletions)),
            (MirrorRules { recently_removed: 6, ..none }, plan(2, 0), None),
            (MirrorRules { recently_removed: 6, ..none }, plan(3, 0), Some(TooManyRecentDeletions)),
            (MirrorRules { recently_removed: 60, ..none }, plan(3, 3), None),
            (
                MirrorRules { recently_removed: 2, max_delete: Some(2), ..none },
                plan(1, 0),
                Some(TooManyRecentDeletions),
            ),
            (none, Changes { vacuumed: 8, ..plan(9, 0) }, None),
            (none, Changes { vacuumed: 4, ..plan(9, 0) }, Some(TooManyDeletions)),
            (none, foreign, None),
            (MirrorRules { keep_foreign: true, ..none }, foreign, Some(ForeignFiles)),
        ] {
            assert_eq!(rules.refusal(&plan), expected, "{rules:?} {plan:?}");
        }
    }
}
