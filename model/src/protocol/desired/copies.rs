//! ④ The work on a dataset's copies: passes, relays, claims, the maintenance of kept versions, and removals.

use fluvial_base::cache::DatasetKey;
use fluvial_kinds::kinds::operations::datamigrate::{Ends, MigrateVerify};
use fluvial_kinds::uri::Uri;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::follows::Follows;
use super::passes::{CopySettings, Keep, LocationPass, Mirror, NewCopy, Pass, Transfer, Undo};
use crate::endpoint::Endpoint;
use crate::protocol::preconditions::{FolderCheck, Preconditions};

/// One pass over a copy of a dataset.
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
    pub pass: Pass,
    /// The number of the pass within its operation, which the reports on it carry.
    pub pass_number: u32,
    /// When the pass was assigned, by the hub's clock. The pass's listing is at least this recent.
    pub assigned: Timestamp,
    /// The ends (source, target or both) that may be unreachable for this agent. The agent tests them first, and ends
    /// the pass if it cannot connect.
    #[serde(default, skip_serializing_if = "Ends::is_empty")]
    pub probes: Ends,
    /// The operation's own limit on the rate of reading the sources. The caps of Links apply in addition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
    /// Set for a sync between locations, which are folders or URIs named in a command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<Box<LocationPass>>,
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
    /// The pass to a new copy that the work runs or estimates.
    pub const fn new_copy(&self) -> Option<&NewCopy> {
        match &self.pass {
            Pass::Copy(copy) | Pass::Estimate { of: Transfer::Copy(copy), .. } => Some(copy),
            _ => None,
        }
    }

    /// The pass to a mirror that the work runs or estimates.
    pub fn mirror(&self) -> Option<&Mirror> {
        match &self.pass {
            Pass::Mirror(mirror) | Pass::Estimate { of: Transfer::Mirror(mirror), .. } => Some(mirror),
            _ => None,
        }
    }

    /// The settings of the transfer that the work runs or estimates.
    pub fn settings(&self) -> Option<&CopySettings> {
        self.mirror().map(|mirror| &mirror.settings).or(self.new_copy().map(|copy| &copy.settings))
    }

    /// On the way back from a cutover: the new source, if the pass is to name the files that its filter leaves out. It
    /// is the source of a sync back, and the target of an undo's comparison.
    pub fn filtered_new_source(&self) -> Option<&Endpoint> {
        let new_source = if matches!(self.pass, Pass::Compare(_)) {
            Some(&self.target)
        } else {
            self.sources.first().filter(|_| self.location.as_ref().is_some_and(|location| location.goes_back))
        };
        new_source.filter(|source| !source.filter.is_empty())
    }

    /// Whether the pass changes nothing, and does not even read a copy.
    pub const fn is_dry_run(&self) -> bool {
        matches!(self.pass, Pass::Estimate { .. } | Pass::Compare(_))
    }

    /// Whether the work really changes a mirror, which a dry run does not.
    pub const fn updates_mirror(&self) -> bool {
        matches!(self.pass, Pass::Mirror(_))
    }

    /// Whether the pass works on a copy that exists, and records no new version of it.
    pub const fn is_maintenance(&self) -> bool {
        matches!(self.pass, Pass::Check { .. } | Pass::Import(_) | Pass::Relocate { .. } | Pass::LateWrites(_))
    }

    /// If the pass leaves out lost files, returns the root hash of the file report that lists them.
    pub fn without_lost(&self) -> Option<&str> {
        self.mirror()?.without_lost.as_deref()
    }

    /// Whether the option `keepOwners` is set, by which copied files keep their owners.
    pub fn keeps_owners(&self) -> bool {
        self.settings().is_some_and(|settings| settings.options.keep_owners)
    }

    /// Whether the work fails after a lasting fault instead of retrying; see [`LocationPass::gives_up`]. Cancelled work
    /// never does.
    pub fn gives_up(&self) -> bool {
        !self.cancel && self.location.as_ref().is_some_and(|location| location.gives_up)
    }

    /// What a follower has told the pass about the changes at the sources.
    pub fn follows(&self) -> Option<&Follows> {
        self.mirror()?.follows.as_ref()
    }

    /// The earlier versions whose files this pass must preserve, check or import, if there are any.
    pub fn keep(&self) -> Option<&Keep> {
        match &self.pass {
            Pass::Check { keep, .. } => keep.as_ref(),
            Pass::Import(keep) => Some(keep),
            _ => self.mirror()?.keep.as_ref(),
        }
    }

    pub fn undo(&self) -> Option<&Undo> {
        match &self.pass {
            Pass::LateWrites(late_writes) => Some(&*late_writes.undo),
            _ => self.mirror()?.undo.as_ref(),
        }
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
    /// The peer can read the sources itself, so what this cluster has not cached is refused instead of fetched.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_cached: bool,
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
