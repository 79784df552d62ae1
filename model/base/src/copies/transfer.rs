//! Defaults and counts that the planner and the transfer layer share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::helpers::defaults::is_default;
use crate::manifest::Totals;
use crate::manifest::hash::Root;

/// The default number of parallel streams. A restore keeps this number, and a migration starts with it.
pub const DEFAULT_STREAMS: u32 = 16;
/// The default size of a part of a file.
pub const DEFAULT_PART_SIZE: u64 = 8 << 20;
/// The number of files from which a listing counts as large: it takes so long that it should not be awaited or repeated
/// needlessly.
pub const LARGE_LISTING: u64 = 50_000;
/// The first scan of a dataset stops after this many files if a sync is about to list them. This is the size of one
/// page of an S3 listing.
pub const FIRST_PAGE: u64 = 1000;
/// Stands for "no limit" on a number of files. It is the largest integer that all JSON readers represent exactly.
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
    Limit,
}

impl Bottleneck {
    /// The bottleneck's name, as a status shows it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Line => "line",
            Self::Target => "target",
            Self::Disk => "disk",
            Self::Processor => "processor",
            Self::Limit => "limit",
        }
    }
}

/// How a copy differs from its source, counted in files and links. In a plan, this is what a pass would do. In a
/// result, it is what the pass did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Changes {
    pub added: u64,
    pub changed: u64,
    /// The files that were moved inside the target, without a transfer.
    pub renamed: u64,
    pub removed: u64,
    /// In a plan: the files that the target has with the right size, and that must still be compared. In a result: the
    /// files that were found equal, and so were not written.
    pub compared: u64,
    pub unchanged: u64,
    /// The size of the added and changed files.
    pub bytes: u64,
    /// The part of `bytes` that the store copies by itself, with `serverSide`.
    #[serde(skip_serializing_if = "is_default")]
    pub server_side: u64,
    /// The objects that got a retention date or a legal hold, with `keepLocks`.
    #[serde(skip_serializing_if = "is_default")]
    pub locked: u64,
    /// In the result of a relay: the bytes that passed between the two agents, including listings.
    #[serde(skip_serializing_if = "is_default")]
    pub wire_bytes: u64,
    /// In the result of a relay: the size of the files that were written, minus the bytes that passed between the
    /// agents.
    #[serde(skip_serializing_if = "is_default")]
    pub saved_bytes: u64,
    /// In a plan: the most bytes that comparing files reads from the source.
    pub compared_bytes: u64,
    /// The number of the dataset's files that the target had before the pass.
    pub previous_files: u64,
    /// The files that were removed at the source but stay at the target, because other files could not be copied.
    pub held_back: u64,
    /// The changed files that replace a file which Fluvial did not write.
    pub replaced_foreign: u64,
    /// The compared files that Fluvial did not write. In a plan, they may still turn out to differ from the source.
    pub taken_over: u64,
    /// The removed files that belonged to a table, such as a Delta Lake table, whose commits no longer need them. They
    /// are counted only if the pass would otherwise exceed its limit on deletions.
    #[serde(skip_serializing_if = "is_default")]
    pub vacuumed: u64,
    /// The files whose removal is postponed: a table at the source has lost too many of them, and they may still be
    /// needed.
    #[serde(skip_serializing_if = "is_default")]
    pub doubtful: u64,
    /// The files that only the target has, that Fluvial did not write, and that lie in a table or in a directory with a
    /// marker such as `_SUCCESS`.
    #[serde(skip_serializing_if = "is_default")]
    pub foreign_in_tables: u64,
    /// The files that Fluvial did not write, and that the pass removes.
    #[serde(skip_serializing_if = "is_default")]
    pub removed_foreign: u64,
    /// The tables to which nothing is written, because they have a commit that Fluvial did not write.
    #[serde(skip_serializing_if = "is_default")]
    pub stopped_tables: u64,
    /// The files that changed at the source after the pass had listed them.
    #[serde(skip_serializing_if = "is_default")]
    pub changed_meanwhile: u64,
    /// In a plan: the compared files that Fluvial did not write, and that have the source's size, time and mode.
    #[serde(skip_serializing_if = "is_default")]
    pub alike: u64,
    /// In a result: the changed files that got only new metadata, such as a mode, and were not transferred.
    #[serde(skip_serializing_if = "is_default")]
    pub metadata_only: u64,
}

/// The message of a report's row for a file that is counted in [`Changes::alike`].
pub const ALIKE: &str = "Fluvial did not write it, but it has the source's checksum, or its size, time and mode";

impl Changes {
    /// Whether more files are removed than `max_delete` allows, by default half of [`Self::files_before`]. Vacuumed
    /// files, which a table no longer needs, count on neither side.
    pub fn removes_too_many(&self, max_delete: Option<u64>) -> bool {
        self.lost() > max_delete.unwrap_or(self.files_before().saturating_sub(self.vacuumed) / 2)
    }

    /// The number of removals that count against the limit on deletions: all but the vacuumed files, which a table no
    /// longer needs.
    pub const fn lost(&self) -> u64 {
        self.all_removed().saturating_sub(self.vacuumed)
    }

    /// The number of removed files, whoever wrote them.
    pub const fn all_removed(&self) -> u64 {
        self.removed.saturating_add(self.removed_foreign)
    }

    /// The number of files before the pass, from which the default limit on deletions is computed.
    ///
    /// Normally only the dataset's files count. If the pass also removes other people's files, all files at the target
    /// count.
    pub const fn files_before(&self) -> u64 {
        if self.removed_foreign == 0 {
            return self.previous_files;
        }
        self.all_removed() + self.changed + self.renamed + self.compared + self.unchanged
    }

    /// The number of files that the source has.
    pub const fn at_source(&self) -> u64 {
        self.added + self.changed + self.renamed + self.compared + self.unchanged
    }

    /// Whether no file is written or removed.
    pub const fn is_empty(&self) -> bool {
        self.added + self.changed + self.renamed + self.removed + self.removed_foreign == 0
    }
}

/// What a pass may do to a mirror.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorRules {
    /// How many files may be removed. The default is half of the mirror's files.
    pub max_delete: Option<u64>,
    /// The net number of files that the recent passes of a continuous sync have removed (removed minus added). They
    /// count against `max_delete` too.
    pub recently_removed: u64,
    /// A source without files may empty the mirror.
    pub allow_empty: bool,
    /// Files that Fluvial did not write are neither replaced nor taken over.
    pub keep_foreign: bool,
    /// An exception to `keep_foreign`: another writer's file is taken over if it proves equal to the source's file
    /// before anything is written.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub takes_equal: bool,
    /// The user has not asked for `keep_foreign`. It is set because the mirror has no place to keep what a pass
    /// replaces.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cannot_keep: bool,
    /// Remove files before writing new ones, to make room.
    pub delete_before: bool,
    /// Files that Fluvial did not write are removed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub delete_foreign: bool,
    /// If a table in the mirror has commits that Fluvial did not write, stop only if the source has something to add to
    /// that table.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accepts_later_commits: bool,
    /// If too many files were removed from tables, postpone those removals instead of stopping the pass.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub defers_doubtful: bool,
    /// Nothing is removed. Files that are gone from the source stay at the target, and still count as Fluvial's.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_delete: bool,
    /// A file that changes during every attempt to read it does not fail the pass, unless it is in a table.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skips_busy: bool,
    /// If a file's contents in the chosen version can no longer be read, the pass reports the file and continues with
    /// the others.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reports_lost: bool,
    /// The mirror is to become a source, so the pass must name all that the dataset has to exclude there.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub becomes_source: bool,
}

/// The rule that a planned pass would break.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    EmptySource,
    TooManyDeletions,
    /// The deletions exceed the limit only when [`MirrorRules::recently_removed`] is added.
    TooManyRecentDeletions,
    ForeignFiles,
}

impl MirrorRules {
    /// Rules that allow any number of removals.
    pub fn unlimited() -> Self {
        Self { max_delete: Some(u64::MAX), allow_empty: true, ..Self::default() }
    }

    /// Whether the whole pass must be planned before anything is written, because other people's files can stop it, or
    /// because removals come first.
    pub const fn needs_plan(&self) -> bool {
        // There is no `..` here, so a new rule does not compile until this is decided for it.
        let Self {
            keep_foreign,
            takes_equal,
            delete_before,
            cannot_keep: _,
            max_delete: _,
            recently_removed: _,
            allow_empty: _,
            delete_foreign: _,
            accepts_later_commits: _,
            defers_doubtful: _,
            no_delete: _,
            skips_busy: _,
            reports_lost: _,
            becomes_source: _,
        } = *self;
        keep_foreign || takes_equal || delete_before
    }

    /// Returns the rule that a pass with this plan would break, or `None` if the pass may run.
    pub fn refusal(&self, plan: &Changes) -> Option<Refusal> {
        // The source has no files, so the pass would empty the mirror.
        if plan.all_removed() > 0 && plan.all_removed() >= plan.files_before() && plan.at_source() == 0 {
            if !self.allow_empty {
                return Some(Refusal::EmptySource);
            } else if self.max_delete.is_none() {
                // `allow_empty` overrides the default limit on deletions, but not an explicit one.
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

    /// Combines a pass with the recent passes: `removed` is the net number of files that they remove, and
    /// `previous_files` is the number that the mirror had before them.
    pub fn with_recent(&self, plan: &Changes) -> Changes {
        Changes {
            removed: self.recently_removed.saturating_add(plan.lost()).saturating_sub(plan.added),
            previous_files: self.recently_removed.saturating_add(plan.files_before()),
            ..Changes::default()
        }
    }
}

/// An amount of file data: its bytes, and the requests that transfer them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Payload {
    pub bytes: u64,
    pub requests: u64,
}

impl Payload {
    /// The payload of one file. A file with several parts needs two extra requests: to stat it, or to begin and
    /// complete its upload.
    pub const fn of_file(bytes: u64, part_size: u64) -> Self {
        Self { bytes, requests: if bytes > part_size { bytes.div_ceil(part_size) + 2 } else { 1 } }
    }

    /// The payload of files of which only the totals are known. All files are assumed to have the same size.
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

/// The data that a pass would move. Listings, and reading back the written files, are not included.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Traffic {
    /// The data that the agent reads from each source.
    pub read: Vec<Payload>,
    /// The data that the agent writes to the target.
    pub written: Payload,
    /// The data that the agent reads from the target, to compare files that are already there.
    pub compared: Payload,
    /// The data that the store copies from the source to the target by itself.
    pub copied: Payload,
    /// The data that stays inside the target's Storage, because files are renamed or taken from the previous copy.
    pub reused: Payload,
    /// For each source: the archived objects that the target lacks, with one request per object. Empty if there are
    /// none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub archived: Vec<Payload>,
    /// For each source: how many of the bytes read may have a retrieval fee. Empty if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retrieved: Vec<u64>,
    /// Whether an S3 source has objects in another storage class than the standard one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_classes: bool,
    /// What a relay would send of a sample of the files to write, in per cent of their size, if a sample was taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relayed_percent: Option<u64>,
}

/// What a pass has kept, or could not keep, so that it can be undone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SetAside {
    /// The files that were replaced or removed although no kept version had them, oldest first.
    pub displaced: Vec<Displaced>,
    /// The number of files that were replaced or removed without being kept.
    pub unkept: u64,
    /// Why the first of those files was not kept.
    pub why_unkept: String,
}

/// The files that one run of a pass has replaced or removed although no kept version had them, such as other people's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Displaced {
    /// The number of the run, among those that have displaced files in this copy.
    pub run: u32,
    /// The manifest of these files.
    pub root: Root,
    pub totals: Totals,
}

/// How long a pass over a [`LARGE_LISTING`] took.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PassTimes {
    /// The time that it took to list both ends and to plan the pass.
    pub comparing_seconds: u64,
}

/// A limit that stops a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Limit {
    /// The pass would read more bytes than allowed. Nothing was written.
    Bytes,
    /// The pass would remove or replace files that its [`MirrorRules`] protect. Nothing was written.
    Deletions,
    /// Some files that seemed to be renamed were not, which left too many files to remove. The other files were copied.
    DeletionsAfterCopying,
}

#[cfg(test)]
mod tests {
    use super::*;

    // Promise: sync/empty-source
    // Promise: sync/max-delete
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
            (none, Changes { removed_foreign: 10, ..plan(0, 0) }, None),
            (none, Changes { removed_foreign: 9, ..plan(2, 0) }, Some(TooManyDeletions)),
            (none, Changes { removed_foreign: 3, compared: 3, ..Changes::default() }, None),
            (none, Changes { removed_foreign: 3, added: 9, ..Changes::default() }, Some(TooManyDeletions)),
            (none, Changes { removed_foreign: 3, ..Changes::default() }, Some(EmptySource)),
            (
                MirrorRules { max_delete: Some(2), ..none },
                Changes { removed_foreign: 2, ..plan(1, 0) },
                Some(TooManyDeletions),
            ),
            (none, foreign, None),
            (MirrorRules { keep_foreign: true, ..none }, foreign, Some(ForeignFiles)),
        ] {
            assert_eq!(rules.refusal(&plan), expected, "{rules:?} {plan:?}");
        }
    }
}
