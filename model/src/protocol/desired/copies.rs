//! ④ The work on a dataset's copies: passes, relays, claims, the maintenance of kept versions, and removals.

use fluvial_base::cache::DatasetKey;
use fluvial_base::source_filter::SourceFilter;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::comparison::Comparison;
use super::follows::Follows;
use crate::copy_options::{CopyOptions, InPass};
use crate::endpoint::Endpoint;
use crate::kinds::MigrateVerify;
use crate::kinds::datamigrate::Ends;
use crate::protocol::preconditions::{FolderCheck, Preconditions};
use crate::transfer::MirrorRules;
use crate::uri::Uri;

/// Copy a dataset into a Storage.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MigrateWork {
    pub dataset: DatasetKey,
    /// The uid of the DataMigrate, which identifies the work in all journals.
    pub operation: String,
    pub sources: Vec<Endpoint>,
    /// The root of the version to copy, if the sources are a copy. Otherwise the work copies what the sources hold now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// The location of the copy.
    pub target: Endpoint,
    /// Whether others may write into the target: it is in an object store, and not in a Storage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shares_target: bool,
    /// The agent through which the sources are read, if this agent cannot open them itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<Relay>,
    /// The number of parallel streams. 0 lets the agent choose, except in a restore.
    pub streams: u32,
    #[serde(default)]
    pub verify: MigrateVerify,
    /// Stop, and remove what was written, unless the work updates a mirror in place.
    #[serde(default)]
    pub cancel: bool,
    /// The pass to run. Without a pass, the work makes a new copy that either gets all files or leaves nothing behind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pass: Option<Box<Pass>>,
    #[serde(rename = "guard", default, skip_serializing_if = "Option::is_none")]
    pub preconditions: Option<Box<Preconditions>>,
    #[serde(default, skip_serializing_if = "FolderCheck::is_default")]
    pub folders: FolderCheck,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allowance: Option<Box<Allowance>>,
}

/// How large a Quota lets a copy become. See [`crate::datasets::quota::copies`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Allowance {
    /// The largest allowed size of the copy. Nothing is written if the sources are larger.
    pub bytes: u64,
    /// The bytes that the Quota reserves for the copy's growth: the part of `bytes` that the copy does not have yet.
    pub reserved: u64,
    /// The message with which a larger copy fails. Without a message, the agent waits for a new allowance.
    pub refusal: Option<String>,
}

impl MigrateWork {
    /// The pass number that reports on this work carry; 0 for work without a pass.
    pub fn pass_number(&self) -> u32 {
        self.pass.as_ref().map_or(0, |pass| pass.number)
    }

    /// What the work does to its target. Work without a pass creates a new copy.
    pub fn task(&self) -> &Task {
        self.pass.as_ref().map_or(&Task::Create, |pass| &pass.task)
    }

    pub fn is_dry_run(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.dry_run)
    }

    /// Whether the work really changes a mirror, which a dry run does not.
    pub fn updates_mirror(&self) -> bool {
        matches!(self.task(), Task::Mirror { .. }) && !self.is_dry_run()
    }

    /// Whether the pass imports the files of an earlier version instead of checking the copy.
    pub fn imports_kept(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.imports_kept)
    }

    /// If the pass leaves out lost files, returns the root hash of the file report that lists them.
    pub fn without_lost(&self) -> Option<&str> {
        self.pass.as_ref()?.without_lost.as_deref()
    }

    /// Whether the option `keepOwners` is set, by which copied files keep their owners.
    pub fn keeps_owners(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.options.keep_owners)
    }

    /// The pass's extra settings if this is a sync between locations (folders or URIs named in a command).
    pub fn location(&self) -> Option<&LocationPass> {
        self.pass.as_ref()?.location.as_ref()
    }

    /// Whether the work fails after a lasting fault instead of retrying; see [`LocationPass::gives_up`]. Cancelled work
    /// never does.
    pub fn gives_up(&self) -> bool {
        !self.cancel && self.location().is_some_and(|location| location.gives_up)
    }

    /// The operation's own limit on the rate of reading the sources, if it has one.
    pub fn bytes_per_second(&self) -> Option<u64> {
        self.pass.as_ref()?.bytes_per_second
    }

    /// Whether the pass must read every file at both ends, even those that the journal records as unchanged.
    pub fn reads_source(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.reads_source)
    }

    /// Set if the pass only compares the sources with a version, and copies nothing.
    pub fn comparison(&self) -> Option<&Comparison> {
        self.pass.as_ref()?.comparison.as_ref()
    }

    /// What the pass does about tables whose metadata has absolute paths, if anything.
    pub fn relocation(&self) -> Option<&Relocation> {
        self.pass.as_ref()?.relocation.as_ref()
    }

    /// Whether the pass only warns of tables that refer to the old location, and does not relocate them.
    pub fn only_warns_of_tables(&self) -> bool {
        self.relocation() == Some(&Relocation::Warn)
    }

    /// Whether the pass relocates tables, by writing new metadata that refers to their new location.
    pub fn writes_tables(&self) -> bool {
        matches!(self.relocation(), Some(Relocation::Write { .. }))
    }

    /// The earlier versions whose files this pass must preserve or check, if there are any.
    pub fn keep(&self) -> Option<&Keep> {
        self.pass.as_ref()?.keep.as_ref()
    }

    pub fn undo(&self) -> Option<&Undo> {
        self.pass.as_ref()?.undo.as_deref()
    }

    /// The directory in which the pass sets files aside, if it does.
    pub fn area(&self) -> Option<&Uri> {
        self.keep().map(|keep| &keep.area).or(self.undo().map(|undo| &undo.area))
    }

    /// The roots of all versions that the pass keeps, each once.
    pub fn kept_roots(&self) -> impl Iterator<Item = &String> {
        let required = self.keep().map_or(&[][..], |keep| &keep.roots);
        self.undo().into_iter().flat_map(|undo| &undo.roots).filter(|root| !required.contains(root)).chain(required)
    }
}

/// One pass of an operation. A pass reports the files that it cannot copy, and keeps the files that it has copied.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pass {
    /// The number of the pass within its operation, starting at 1.
    pub number: u32,
    pub task: Task,
    /// Only plan the pass, and change nothing.
    pub dry_run: bool,
    /// Stop before copying anything if the plan would read more than this many bytes.
    pub max_bytes: Option<u64>,
    /// When the pass was assigned, by the hub's clock. The pass's listing is at least this recent.
    pub assigned: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<Keep>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<Box<Undo>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<Follows>,
    /// Read every file at both ends, whatever the journal has recorded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reads_source: bool,
    /// The version is read from the dataset's own sources, so the pass also copies objects whose keys are not valid
    /// paths in a manifest, such as `a//b`. Older agents leave them out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_all_keys: bool,
    /// The options of the spec that apply to `task`.
    #[serde(flatten, with = "InPass")]
    pub options: CopyOptions,
    /// The sources are large. Agents of some earlier releases copy while they list only if this is set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copies_while_listing: bool,
    /// The version can be read elsewhere too, so the pass ends if its sources do not answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_fallback: bool,
    /// The ends (source, target or both) that may be unreachable for this agent. The agent tests them first, and ends
    /// the pass if it cannot connect.
    #[serde(default, skip_serializing_if = "Ends::is_empty")]
    pub probes: Ends,
    /// A limit on overwriting, as `(root, count)`. The sources are known to have the manifest `root`, and a sync to
    /// that root may replace or remove at most `count` files of the mirror.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace_limit: Option<(String, u64)>,
    /// The root against which `replace_limit` is counted, instead of the mirror's previous root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace_base: Option<String>,
    /// The free bytes in the Storage for files that are set aside for earlier versions. Used with `replace_limit`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spare_bytes: Option<u64>,
    /// Instead of checking the copy, import the version in `keep`. Those of its files that differ from the work's
    /// version are written to the directory for set-aside files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub imports_kept: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comparison: Option<Comparison>,
    /// Two manifest roots. A pass with a `comparison` also counts the changes from the first to the second. Older
    /// agents ignore this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compared_versions: Option<[String; 2]>,
    /// Report the settings of sources that are in buckets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub describes_buckets: bool,
    /// In an estimate: read a sample of the files to write, and report how much of it a relay would send.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub samples: bool,
    /// The report names each file that the pass writes or removes. Older agents name none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub names_changes: bool,
    /// The pass waits until the target's cluster allows it to write the PersistentVolumeClaim. Older agents fail
    /// instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_consent: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relocation: Option<Relocation>,
    /// The operation's own limit on the rate of reading the sources. The caps of Links apply in addition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<LocationPass>,
    /// The root of a file report. The version is copied without the files that it lists as lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub without_lost: Option<String>,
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
    /// The umask for new entries whose source states no mode, in place of the agent's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub umask: Option<u32>,
}

impl LocationPass {
    pub const PATIENCE: SignedDuration = SignedDuration::from_mins(2);
}

/// What a pass of a cutover does about tables with absolute paths.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "lowercase")]
pub enum Relocation {
    /// After copying, find metadata that refers to the old location. Older agents ignore this step.
    Warn,
    /// After copying, find out which tables can be relocated, unless the mirror still has the root that was `checked`.
    Check { checked: Option<String> },
    /// The target has become the source, so the pass copies nothing. It gives each table new metadata that refers to
    /// the new location. `report` is the root of the operation's file report, to which the pass adds a row for each
    /// table.
    Write { report: Option<String> },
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
    /// The last run whose [displaced](crate::transfer::Displaced) files the hub has recorded.
    pub recorded_run: u32,
    /// The size of the files that are set aside already. If there are fewer bytes, somebody has removed some.
    #[serde(default)]
    pub kept_bytes: u64,
    /// How many bytes may be set aside, if a capacity or a quota limits them.
    pub room: Option<u64>,
    /// Whether the user allows replacing other people's files even if they cannot be saved.
    pub may_lose_foreign: bool,
}

/// Maintain the directory (`area`) in which a copy sets files aside for its kept versions: remove the files that the
/// versions in `roots` do not need, and import versions from another copy.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeepWork {
    pub dataset: DatasetKey,
    pub request: String,
    pub area: Endpoint,
    /// The root of the copy's own manifest.
    pub root: String,
    /// The roots of the versions whose files stay, including the imported versions.
    pub roots: Vec<String>,
    pub imports: Vec<Endpoint>,
    /// As in [`Undo`]. The files that later runs have displaced stay too.
    #[serde(default)]
    pub recorded_run: u32,
    /// If this is not empty, no set-aside file is changed. The agent only finds out for which of these roots the copy
    /// has every file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<String>,
    #[serde(rename = "guard", default, skip_serializing_if = "Option::is_none")]
    pub preconditions: Option<Box<Preconditions>>,
}

/// What a pass does to its target.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "task", rename_all = "lowercase")]
pub enum Task {
    /// Make a new copy.
    Create,
    /// Continue a new copy that another operation left incomplete.
    Continue,
    /// Update a mirror, whose last pass ended with `previous_root`.
    Mirror {
        previous_root: Option<String>,
        #[serde(flatten)]
        rules: MirrorRules,
    },
    /// Compare a copy with the work's root, and repair it from the sources if there are any.
    Check,
}

/// An agent that relays sources to the executor (the agent that runs the copy), which cannot reach them itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Relay {
    pub cluster: String,
    /// The relay's listen address, `HOST:PORT`. If empty, the relay dials the executor.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// A hub may connect the two agents if they cannot connect directly.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub through_hub: bool,
    /// The relay has no address of the executor, so the executor need not wait to be dialled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_dials: bool,
}

/// Serve sources to a migration's executor, or to another cluster's cache, for as long as this is assigned.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ServeWork {
    pub dataset: DatasetKey,
    /// The uid of the DataMigrate, or the name of a cache's relay.
    pub operation: String,
    /// The only cluster whose agent may read.
    pub peer: String,
    /// The peer's listen address, as `HOST:PORT`. This agent connects to it in case the peer cannot connect to this
    /// agent. Empty if the peer does not listen.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub peer_address: String,
    /// The peer may connect through a hub.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub through_hub: bool,
    pub sources: Vec<Endpoint>,
    /// The peer updates a mirror and removes the files that a listing lacks, so the listing must name the entries that
    /// it skipped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub for_mirror: bool,
    #[serde(default, skip_serializing_if = "FolderCheck::is_default")]
    pub folders: FolderCheck,
    /// Set if the peer reads for its cache, and not for a migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<ServedCache>,
}

/// What is served to another cluster's cache.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ServedCache {
    /// The name of the set of connections over which the peer reads. The peer's assignment gives the same name in
    /// `RelayedSources::connections`.
    pub connections: String,
    /// The version to serve from this cluster's cache. Without it, the assignment's sources are served.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
}

/// Remove a copy from its Storage.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RemoveWork {
    pub dataset: DatasetKey,
    pub target: Endpoint,
    /// Set for a mirror, from which only the files that Fluvial wrote are removed. The value is the root of the
    /// mirror's manifest, or empty if it has none yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_root: Option<String>,
    /// The directory with the files of the copy's earlier versions, if any may have been set aside there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub area: Option<Uri>,
    #[serde(rename = "guard", default, skip_serializing_if = "Option::is_none")]
    pub preconditions: Option<Box<Preconditions>>,
}

/// Check or write a copy's claim (the record in its Storage that names its owner), without running a pass.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClaimWork {
    pub dataset: DatasetKey,
    pub request: String,
    pub target: Endpoint,
    #[serde(rename = "guard")]
    pub preconditions: Preconditions,
    /// Only report whether the copy could be removed. Otherwise the stored claim is compared with the one in
    /// `preconditions`, and replaced if that one is newer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub checks_removal: bool,
    /// If set, the agent writes this entry of the copy's description instead of working on the claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub describe: Option<Box<DescribeWork>>,
}

/// One entry of the description that is stored with a copy in its Storage, so that the copy can be adopted from there.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DescribeWork {
    /// The JSON of a [`crate::copies::description::Description`].
    pub text: String,
    pub series: u64,
    /// The entry's position in its series. Before it writes entry 0, the agent checks that the copy's claim is still
    /// valid.
    pub number: u32,
    /// The roots of the manifests to store, starting with the copy's own.
    pub roots: Vec<String>,
    /// The roots of the previous entry, whose manifest blocks the series has already stored.
    pub written_roots: Vec<String>,
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::archive::RestoreTier;

    fn plain_pass() -> Value {
        json!({
            "number": 1, "task": { "task": "create" }, "dry_run": false, "max_bytes": null,
            "assigned": "2027-01-01T00:00:00Z",
        })
    }

    #[test]
    fn the_options_of_a_pass_have_the_names_that_earlier_releases_use() {
        let none = CopyOptions::default();
        for (name, value, options) in [
            ("server_side", json!(true), CopyOptions { server_side: true, ..none }),
            ("keeps_owners", json!(true), CopyOptions { keep_owners: true, ..none }),
            ("keeps_locks", json!(true), CopyOptions { keep_locks: true, ..none }),
            ("restore", json!("bulk"), CopyOptions { restore_archived: Some(RestoreTier::Bulk), ..none }),
        ] {
            let mut written = plain_pass();
            written[name] = value;
            let pass: Pass = serde_json::from_str(&written.to_string()).unwrap();
            assert_eq!(pass.options, options, "{name}");
            assert_eq!(json!(pass), written);
        }
    }

    #[test]
    fn a_pass_omits_unset_options_and_ignores_unknown_ones() {
        let mut written = plain_pass();
        written["option_of_a_later_release"] = json!(true);
        let pass: Pass = serde_json::from_value(written).unwrap();
        assert_eq!(pass.options, CopyOptions::default());
        assert_eq!(json!(pass), plain_pass());
    }
}
