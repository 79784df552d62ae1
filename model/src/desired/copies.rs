//! ④ The work on a dataset's copies: passes, relays, claims, the maintenance of kept versions, and removals.

use fluvial_base::cache::DatasetKey;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::comparison::Comparison;
use super::follows::Follows;
use crate::archive::RestoreTier;
use crate::endpoint::Endpoint;
use crate::guard::{FolderCheck, Guard};
use crate::kinds::MigrateVerify;
use crate::transfer::MirrorRules;
use crate::uri::Uri;

/// Copy a dataset into a Storage.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MigrateWork {
    pub dataset: DatasetKey,
    /// The uid of the DataMigrate, which identifies the work in all journals.
    pub operation: String,
    pub sources: Vec<Endpoint>,
    /// The version to copy, if the sources are a home; else what the sources hold now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// The location of the copy.
    pub target: Endpoint,
    /// Whether others may write into the target: it is in an object store, and not in a Storage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shares_target: bool,
    /// The sources are read through another agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<Relay>,
    /// 0 leaves the number to the agent, except in a restore.
    pub streams: u32,
    #[serde(default)]
    pub verify: MigrateVerify,
    /// Stop, and remove what was written, unless that was in place.
    #[serde(default)]
    pub cancel: bool,
    /// Without it the work is a new copy that takes all files or leaves nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pass: Option<Box<Pass>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guard: Option<Box<Guard>>,
    #[serde(default, skip_serializing_if = "FolderCheck::is_default")]
    pub folders: FolderCheck,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allowance: Option<Box<Allowance>>,
}

/// How large a Quota lets a copy become. See [`crate::quota::copies`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Allowance {
    /// Nothing is written if the sources have more.
    pub bytes: u64,
    /// The part of `bytes` that the copy does not have yet.
    pub reserved: u64,
    /// Why a larger copy fails. Without it, the agent waits for another allowance.
    pub refusal: Option<String>,
}

impl MigrateWork {
    /// The number that reports on this work carry.
    #[must_use]
    pub fn pass_number(&self) -> u32 {
        self.pass.as_ref().map_or(0, |pass| pass.number)
    }

    #[must_use]
    pub fn task(&self) -> &Task {
        self.pass.as_ref().map_or(&Task::Create, |pass| &pass.task)
    }

    #[must_use]
    pub fn is_dry_run(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.dry_run)
    }

    #[must_use]
    pub fn updates_mirror(&self) -> bool {
        matches!(self.task(), Task::Mirror { .. }) && !self.is_dry_run()
    }

    #[must_use]
    pub fn imports_kept(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.imports_kept)
    }

    #[must_use]
    pub fn reads_source(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.reads_source)
    }

    #[must_use]
    pub fn comparison(&self) -> Option<&Comparison> {
        self.pass.as_ref()?.comparison.as_ref()
    }

    #[must_use]
    pub fn relocation(&self) -> Option<&Relocation> {
        self.pass.as_ref()?.relocation.as_ref()
    }

    #[must_use]
    pub fn only_warns_of_tables(&self) -> bool {
        self.relocation() == Some(&Relocation::Warn)
    }

    #[must_use]
    pub fn writes_tables(&self) -> bool {
        matches!(self.relocation(), Some(Relocation::Write { .. }))
    }

    #[must_use]
    pub fn keep(&self) -> Option<&Keep> {
        self.pass.as_ref()?.keep.as_ref()
    }
}

/// One of the passes of an operation. It reports the files that it cannot copy, and keeps the others.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pass {
    /// Counts from 1.
    pub number: u32,
    pub task: Task,
    /// Only plan.
    pub dry_run: bool,
    /// Stop before the first byte if the plan reads more.
    pub max_bytes: Option<u64>,
    /// When it was assigned, by the hub's clock. Its listing is no older.
    pub assigned: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<Keep>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<Follows>,
    /// Read every file at both ends, whatever the journal has recorded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reads_source: bool,
    /// Have the store copy the files that it can prove.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub server_side: bool,
    /// The version can be read elsewhere too, so the pass ends if its sources do not answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_fallback: bool,
    /// The root that the sources are known to have, and in how many of the mirror's files that may differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace_limit: Option<(String, u64)>,
    /// The root that is compared with them in place of the mirror's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace_base: Option<String>,
    /// With `replace_limit`: the room for the files that are set aside.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spare_bytes: Option<u64>,
    /// In place of a check: write into the area the files in which the version of `keep` differs from the work's root.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub imports_kept: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comparison: Option<Comparison>,
    /// Restore archived objects, and go on until they are copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreTier>,
    /// Report the settings of sources that are whole buckets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub describes_buckets: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relocation: Option<Relocation>,
}

/// What a pass of a cutover does about tables with absolute paths.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "lowercase")]
pub enum Relocation {
    /// After copying, find what names the old place. Older agents ignore it.
    Warn,
    /// After copying, find out which can be relocated, unless the mirror still has the root that was `checked`.
    Check { checked: Option<String> },
    /// Copy nothing: the target has become the source. Write the new metadata, and add the tables to the rows of `report`.
    Write { report: Option<String> },
}

/// The versions that a pass over a mirror must not lose, or that a check reads too.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Keep {
    /// Where their files are set aside. It is opened with the target's options.
    pub area: Uri,
    pub roots: Vec<String>,
}

/// Leave in a home's area only the files of some versions, and add those that it takes over from another home.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeepWork {
    pub dataset: DatasetKey,
    pub request: String,
    pub area: Endpoint,
    /// The manifest of the home.
    pub root: String,
    /// The versions whose files stay, the imports among them.
    pub roots: Vec<String>,
    pub imports: Vec<Endpoint>,
    /// In place of all that: find out of which of these versions the home has every file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guard: Option<Box<Guard>>,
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

/// An agent that relays sources which the executor cannot reach.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Relay {
    pub cluster: String,
    /// The relay's listen address, `HOST:PORT`. If empty, the relay dials the executor.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub address: String,
}

/// Serve a migration's sources to its executor for as long as this is assigned.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ServeWork {
    pub dataset: DatasetKey,
    /// The uid of the DataMigrate.
    pub operation: String,
    /// The only cluster whose agent may read.
    pub peer: String,
    /// The peer's listen address, `HOST:PORT`, dialled in case the peer cannot dial this agent; empty if it does not
    /// listen.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub peer_address: String,
    pub sources: Vec<Endpoint>,
    /// The reader removes what a listing lacks, so it must learn what was skipped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub for_mirror: bool,
    #[serde(default, skip_serializing_if = "FolderCheck::is_default")]
    pub folders: FolderCheck,
}

/// Remove a home that was replaced.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RemoveWork {
    pub dataset: DatasetKey,
    pub target: Endpoint,
    /// For a mirror, from which only Fluvial's files are removed: its manifest, or empty if it has none yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_root: Option<String>,
    /// Its area, if files may have been set aside.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub area: Option<Uri>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guard: Option<Box<Guard>>,
}

/// Look at a copy's claim, without a pass.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClaimWork {
    pub dataset: DatasetKey,
    pub request: String,
    pub target: Endpoint,
    pub guard: Guard,
    /// Say whether the copy could be removed. Otherwise the claim is compared, and written if the guard's is newer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub checks_removal: bool,
    /// Write the copy's description instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub describe: Option<Box<DescribeWork>>,
}

/// One entry of a copy's description.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DescribeWork {
    /// The JSON of a [`crate::description::Description`].
    pub text: String,
    pub series: u64,
    /// Its place in the series. The claim is compared before entry 0 is written.
    pub number: u32,
    /// The manifests to store, the copy's own first.
    pub roots: Vec<String>,
    /// Those of the entry before it, whose blocks the series has already.
    pub written_roots: Vec<String>,
}
