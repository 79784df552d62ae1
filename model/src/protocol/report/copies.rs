//! ⑦ The reports on a dataset's copies: passes, relays, claims, kept versions and removals.

use std::collections::BTreeSet;

use fluvial_base::copies::account::Account;
use fluvial_base::copies::archive::{BucketSettings, Restores};
use fluvial_base::copies::claim::Predecessor;
use fluvial_base::copies::file_report::Summary;
use fluvial_base::copies::transfer::{Changes, Limit, PassTimes, SetAside, Traffic};
use fluvial_base::reporting::problem::Problem;
use fluvial_base::storage::place::SourceFolder;
use fluvial_kinds::kinds::operations::datamigrate::RelocatedTable;
use fluvial_kinds::kinds::parts::operation::Progress;
use serde::{Deserialize, Serialize};

use super::version::Version;
use crate::endpoint::Endpoint;

/// The phase of a migration on the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigratePhase {
    Planning,
    Copying,
    Verifying,
    /// The target holds the whole verified version: the hub may cut over.
    Done,
    Failed,
    /// Cancelled, and nothing is left at the target.
    Discarded,
}

/// The progress of a migration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MigrateReport {
    pub phase: MigratePhase,
    pub progress: Progress,
    /// Set in phase `Done`: the bytes that were taken from the previous copy at the target instead of the sources.
    #[serde(default)]
    pub unchanged_bytes: u64,
    /// Set in phase `Done`: the value of the target's option `endpoint` that the copy used. It is reported because
    /// users may edit the option while the copy runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// With `Done`: the version at the target.
    pub version: Option<Version>,
    pub problem: Option<Problem>,
    /// The number of the pass that this report describes.
    #[serde(default)]
    pub pass: u32,
    /// With `Failed` and `Discarded`: the pass has changed the target, and the changes were not undone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub kept: bool,
    /// The result of a pass that ran to its end or hit a limit. The phase is `Failed` unless the pass has done all its
    /// work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<PassResult>>,
}

/// What a pass did or, in a dry run, would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PassResult {
    pub changes: Changes,
    /// The tally of the files at both ends, set by a pass that has copied. Read it with [`Self::account`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<Account>,
    /// For an estimate: what the pass would move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic: Option<Traffic>,
    /// For an estimate whose files would not fit the target's disk: a sentence on the room that they need.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub needed_room: Option<String>,
    pub files: Summary,
    pub stopped_by: Option<Limit>,
    pub set_aside: SetAside,
    /// Set if the pass has stopped before it replaced anything, so that the hub can inherit from this copy first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<Predecessor>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub times: Option<PassTimes>,
    /// The root that a scan of the same files would find. The blocks of that manifest are not stored.
    pub listed_as: Option<String>,
    /// The counts and the names of the files in which the two versions of a comparison differ.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_changes: Option<Box<(Changes, Summary)>>,
    /// On the way back from a cutover: how many files of the new source its filter leaves out, and the first paths.
    /// `None` if they were not listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_behind: Option<Box<(u64, Vec<String>)>>,
    /// The sources are really empty: the pass found no file, and would find none without the sources' filters either.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_empty_sources: bool,
    /// The pass has changed the contents of a mirror's file, while the file's size and time stayed the same.
    pub has_rewrites: bool,
    /// The number of symbolic links that lead out of the copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outer_links: Option<std::num::NonZeroU64>,
    /// The first few paths of other people's files at the target.
    pub foreign: Vec<String>,
    /// The first few paths at which a check has found other contents.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub different: Vec<String>,
    /// The first few directories of Iceberg tables, whose metadata name files by absolute paths.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub iceberg_tables: Vec<String>,
    /// Whether the files include table metadata. It is not sent, because only the agent needs it, to decide whether to
    /// read those files.
    #[serde(skip)]
    pub has_metadata: bool,
    /// Those paths in `foreign` (other people's files) that are inside a table or a directory with a completion marker.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub foreign_in_tables: Vec<String>,
    /// Warnings from the metadata files about what programs would notice after a cutover. `None` if those files were
    /// not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warnings: Option<Vec<String>>,
    /// A sentence for each directory whose metadata files name the old source, and are not rewritten.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names_old_place: Vec<String>,
    /// The first few tables that the pass has checked or relocated, starting with those that have a problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tables: Option<Vec<RelocatedTable>>,
    /// The URI and settings of each source that is in a bucket, if they were asked for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub buckets: Vec<(String, BucketSettings)>,
    /// The restores of archived objects. They are not sent, because only the agent needs them, to decide whether the
    /// pass continues.
    #[serde(skip)]
    pub restores: Restores,
    /// The source's top-level names that collide with names which Fluvial reserves at the top of a Storage.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reserved: Vec<String>,
    /// Which of its earlier versions the copy still has. `None` if the pass had no versions to keep, or changed
    /// nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inventory: Option<Inventory>,
    /// Like [`super::ScanReport::folders`], if the pass has listed the folders itself.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub folders: Vec<SourceFolder>,
    /// A pod that was using the target's PersistentVolumeClaim when the pass ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_user: Option<String>,
    /// Like [`ServeReport::source_users`], if the pass has read the PersistentVolumeClaims itself and not via a relay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_users: Option<BTreeSet<String>>,
}

impl PassResult {
    /// Whether the pass met files that had changed or vanished since it listed them. It may have missed other changes.
    pub fn saw_source_change(&self) -> bool {
        self.changes.changed_meanwhile + self.files.count(fluvial_base::copies::file_report::FileReason::Vanished) > 0
    }

    /// The pass's tally of the files at both ends. For a pass that has not copied, it is built from the counts of
    /// changes and the file report.
    pub fn account(&self) -> Account {
        self.account.unwrap_or_else(|| {
            let mut account = Account::of_report(self.changes.at_source(), &self.files);
            account.record(&self.changes);
            account
        })
    }
}

/// The result of checking or writing a copy's ownership record (claim). A refusal is a problem with the reason
/// `Overlap` or `NotOwner`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClaimReport {
    /// Neither the claim nor any file of the copy is there.
    pub is_missing: bool,
    /// The claim was refused, but the copy's files are still those that the hub has recorded.
    pub has_known_files: bool,
    /// The stored claim is older than the last pass that the hub knows of, as when a volume is restored from a
    /// snapshot.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_behind: bool,
    pub problem: Option<Problem>,
}

/// Which of a copy's earlier versions are complete, and how much space their set-aside files take.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The size of the files that are set aside.
    pub bytes: u64,
    /// The root of each version that was checked, with the path of its first missing file, if any.
    pub versions: Vec<(String, Option<String>)>,
}

/// The result of maintaining the directory in which a copy keeps the files of earlier versions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepReport {
    /// Set when the work is done. The inventory's versions are the imported ones.
    pub inventory: Option<Inventory>,
    /// The candidate versions whose files are all in the copy. Each entry has the candidate's root and an equivalent
    /// manifest with digests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub covered: Vec<(String, Version)>,
    pub problem: Option<Problem>,
}

impl MigrateReport {
    /// The report of a copy that is not done.
    pub const fn unfinished(phase: MigratePhase, progress: Progress, problem: Option<Problem>) -> Self {
        Self {
            phase,
            progress,
            unchanged_bytes: 0,
            endpoint: None,
            version: None,
            problem,
            pass: 0,
            kept: false,
            result: None,
        }
    }

    /// Whether the copy was made on another server than the one that `target` names.
    pub fn is_elsewhere(&self, target: &Endpoint) -> bool {
        self.endpoint.as_ref().is_some_and(|written| written != target.server())
    }
}

/// The result of removing a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveReport {
    pub removed: bool,
    pub problem: Option<Problem>,
}

/// The state of relaying sources to another agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServeReport {
    pub problem: Option<Problem>,
    /// The first few pods that have used the PersistentVolumeClaims among the sources while they were served. `None` if
    /// there are no claims, or if this is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_users: Option<BTreeSet<String>>,
}
