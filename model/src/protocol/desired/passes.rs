//! ④ The kinds of pass. A pass is one agent's run over a dataset's files, and an operation consists of one or more.
//!
//! A pass reports the files that it cannot copy, and keeps the files that it has copied.

use fluvial_base::copies::copy_options::CopyOptions;
use fluvial_base::copies::transfer::MirrorRules;
use fluvial_base::storage::source_filter::SourceFilter;
use fluvial_kinds::uri::Uri;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::follows::Follows;

/// What a pass does.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Pass {
    /// Makes a new copy.
    Copy(NewCopy),
    /// Updates a mirror in place.
    Mirror(Box<Mirror>),
    /// Plans a transfer, and changes nothing.
    Estimate {
        of: Transfer,
        /// Read a sample of the files to write, and report how much of it a relay would send.
        samples: bool,
    },
    /// Compares a copy with the work's root, and repairs it from the sources if there are any.
    Check {
        /// The earlier versions to check too.
        keep: Option<Keep>,
        /// Read every file at both ends, whatever the journal has recorded.
        reads_source: bool,
        /// As in [`CopySettings`].
        takes_all_keys: bool,
    },
    /// Adds earlier versions to those that a mirror keeps. Their files that differ from the work's root are written to
    /// the directory for set-aside files.
    Import(Keep),
    /// Examines the sources that a dataset had before its cutover.
    Compare(Comparison),
    /// Copies what was written to those sources since the cutover into the target, which is the source now.
    LateWrites(LateWrites),
    /// Gives each table new metadata that refers to its new location, after the target has become the source.
    Relocate {
        /// The root of the operation's file report, to which the pass adds a row for each table.
        report: Option<String>,
    },
    /// Makes a new copy from a snapshot. It either gets all files or leaves nothing behind.
    Restore,
}

/// A pass that can be estimated before it runs.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Transfer {
    Copy(NewCopy),
    Mirror(Box<Mirror>),
}

impl From<Transfer> for Pass {
    fn from(transfer: Transfer) -> Self {
        match transfer {
            Transfer::Copy(copy) => Self::Copy(copy),
            Transfer::Mirror(mirror) => Self::Mirror(mirror),
        }
    }
}

/// What the passes to new copies and to mirrors have in common.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct CopySettings {
    /// Those options of the spec that apply to this kind of pass.
    pub options: CopyOptions,
    /// Stop before copying anything if the plan would read more than this many bytes.
    pub max_bytes: Option<u64>,
    /// The version is read from the dataset's own sources, so the pass also copies objects whose keys are not valid
    /// paths in a manifest, such as `a//b`.
    pub takes_all_keys: bool,
    /// The version can be read elsewhere too, so the pass ends if its sources do not answer.
    pub has_fallback: bool,
    /// Report the settings of sources that are in buckets.
    pub describes_buckets: bool,
}

/// A pass that writes a new copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct NewCopy {
    pub settings: CopySettings,
    /// Another operation has left the copy incomplete, and this pass goes on with it.
    pub continues: bool,
}

/// A pass that updates a mirror.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Mirror {
    pub settings: CopySettings,
    /// The root with which the mirror's last pass ended.
    pub previous_root: Option<String>,
    pub rules: MirrorRules,
    pub keep: Option<Keep>,
    pub undo: Option<Undo>,
    pub follows: Option<Follows>,
    pub replace_limit: Option<ReplaceLimit>,
    /// The free bytes in the Storage for files that are set aside for earlier versions.
    pub spare_bytes: Option<u64>,
    pub table_check: Option<TableCheck>,
    /// The root of a file report. The version is copied without the files that it lists as lost.
    pub without_lost: Option<String>,
    /// Read every file at both ends, whatever the journal has recorded.
    pub reads_source: bool,
    /// The report names each file that the pass writes or removes.
    pub names_changes: bool,
    /// The pass waits until the target's cluster allows it to write the PersistentVolumeClaim, instead of failing.
    pub awaits_consent: bool,
    /// If the target has no option `headers`, the pass sets those of the mirror's last pass.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_headers: bool,
}

/// A limit on how many files a pass may replace or remove in a mirror.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ReplaceLimit {
    pub max_files: u64,
    /// The manifest that the sources are known to have.
    pub source_root: String,
    /// The root against which the changes are counted, instead of the mirror's previous root.
    pub base_root: Option<String>,
}

/// What a pass of a cutover finds out about tables with absolute paths, after it has copied.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TableCheck {
    /// Which metadata refers to the old location.
    Warn,
    /// Which tables can be relocated, unless the mirror still has the root that was `checked`.
    Relocatable { checked: Option<String> },
}

/// A pass that only examines the sources. It does not open its target, which merely identifies the mirror that was
/// copied from these sources.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Comparison {
    /// The root of the version to compare the sources with. Without a root, their files are only counted.
    pub root: Option<String>,
    /// Two manifest roots. The pass also counts the changes from the first to the second.
    pub versions: Option<[String; 2]>,
    /// Read every file, whatever the journal has recorded.
    pub reads_source: bool,
}

/// A pass that copies the files which only the old sources have changed since a cutover.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LateWrites {
    /// The manifest of the files on which the old sources and the target last agreed.
    pub root: String,
    /// Tells the cutovers to one target apart.
    pub cutover_time: Timestamp,
    /// Read every file of the old sources, whatever the journal has recorded.
    pub reads_source: bool,
    /// How the replaced files are set aside. One that cannot be is not replaced.
    pub undo: Box<Undo>,
}

/// The extra settings for a pass of a sync between locations, which names folders or URIs instead of a Dataset and a
/// Storage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct LocationPass {
    /// The filters of the dataset's sources, by their paths in the dataset. What they exclude stays at the target.
    pub filters: Vec<(String, SourceFilter)>,
    /// The pass fails once a fault has kept it from making progress for [`Self::PATIENCE`].
    pub gives_up: bool,
    /// The hub has not tested the source and target beforehand. The pass fails immediately if they fail before it has
    /// made any progress.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_untried: bool,
    /// Files that the agent may not read fail the pass, even with the option `skip_unsupported`.
    pub needs_readable: bool,
    /// The pass syncs the new source of a cutover back to the old one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub goes_back: bool,
    /// The umask for new entries whose source states no mode, in place of the agent's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub umask: Option<u32>,
}

impl LocationPass {
    pub const PATIENCE: SignedDuration = SignedDuration::from_mins(2);
}

/// The earlier versions that a copy keeps. A pass over a mirror must preserve their files, and a check reads them too.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Keep {
    /// The directory in which the files of these versions are set aside. It is opened with the target's options.
    pub area: Uri,
    pub roots: Vec<String>,
}

/// Has a pass over a mirror keep everything that it replaces or removes, so that it can be undone.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Undo {
    /// The directory in which the files are set aside, as in [`Keep`].
    pub area: Uri,
    /// The mirror's last version, and the restore points of earlier syncs. They may lose a file that cannot be saved.
    pub roots: Vec<String>,
    /// The last run whose [displaced](fluvial_base::copies::transfer::Displaced) files the hub has recorded.
    pub recorded_run: u32,
    /// The size of the files that are set aside already. If there are fewer bytes, somebody has removed some.
    #[serde(default)]
    pub kept_bytes: u64,
    /// How many bytes may be set aside, if a capacity or a quota limits them.
    pub room: Option<u64>,
    /// Whether the user allows replacing other people's files even if they cannot be saved.
    pub may_lose_foreign: bool,
}
