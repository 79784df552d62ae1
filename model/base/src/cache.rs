//! ⑤ The types that cache engines receive and report: a dataset's identity, the file ranges that nodes share, and
//! usage.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::reporting::problem::Problem;

/// The size of the file ranges that are each owned by one node. It is worth a request to a store, and small enough that
/// a few large files are spread evenly over a cluster.
pub const RANGE_BYTES: u64 = 8 << 20;

/// Returns the end offset of the `RANGE_BYTES` range that contains `offset`.
///
/// A request to the node that owns the range must not go past this end. Otherwise two nodes that each fetch part of the
/// other's range would wait for each other.
pub const fn range_end(offset: u64) -> u64 {
    (offset / RANGE_BYTES + 1).saturating_mul(RANGE_BYTES)
}

/// Splits `bytes` where the owner may change.
pub fn split_by_owner(bytes: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let end = bytes.end;
    let piece_at = move |start: u64| (start < end).then(|| start..range_end(start).min(end));
    std::iter::successors(piece_at(bytes.start), move |piece| piece_at(piece.end))
}

/// Returns the prefix that the ids of all cache assignments for this dataset name share. The dataset's uid completes
/// the id.
pub fn caches_of(namespace: &str, dataset: &str) -> String {
    format!("cache/{namespace}/{dataset}/")
}

/// The identity of a dataset in assignments.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DatasetKey {
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

impl DatasetKey {
    /// The id of the dataset's cache assignment.
    pub fn cache_id(&self) -> String {
        caches_of(&self.namespace, &self.name) + &self.uid
    }
}

/// The cached bytes and the capacity of one storage medium (`MEM`, `SSD` or `HDD`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MediumUsage {
    pub medium: String,
    pub cached_bytes: u64,
    pub capacity_bytes: u64,
}

/// The cache usage of one node, by storage medium.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeUsage {
    pub node: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub region: String,
    #[serde(default)]
    pub media: Vec<MediumUsage>,
}

/// The state of a cache, ordered from worst to best.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CachePhase {
    Failed,
    /// Filling ended with files missing, for example because they do not fit.
    Partial,
    #[default]
    #[serde(alias = "")]
    Filling,
    /// Files are fetched when they are read.
    OnDemand,
    Ready,
}

impl CachePhase {
    /// Parses the phase of a CacheLocation. `None` for `Pending`, which means that no agent has reported yet.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Failed, Self::Partial, Self::Filling, Self::OnDemand, Self::Ready]
            .into_iter()
            .find(|phase| phase.as_str() == text)
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Failed => "Failed",
            Self::Partial => "Partial",
            Self::Filling => "Filling",
            Self::OnDemand => "OnDemand",
            Self::Ready => "Ready",
        }
    }
}

/// Whether an agent can read a source or a copy, according to its last connectivity check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reach {
    Probing,
    Reached,
    /// The last probe failed with this message.
    Failed(String),
}

/// How often readers have found a dataset's files in the cache, since the agents started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CacheOpens {
    /// Opens of files that were cached, or being fetched.
    pub hits: u64,
    /// All other opens.
    pub misses: u64,
}

impl std::ops::AddAssign for CacheOpens {
    fn add_assign(&mut self, other: Self) {
        self.hits = self.hits.saturating_add(other.hits);
        self.misses = self.misses.saturating_add(other.misses);
    }
}

impl CacheOpens {
    /// Whether nothing was opened, or opens are not measured.
    pub fn is_empty(&self) -> bool {
        self.total() == 0
    }

    fn total(self) -> u128 {
        u128::from(self.hits) + u128::from(self.misses)
    }

    /// The share of hits in whole percent, rounded down. `None` without opens.
    pub fn hit_percent(self) -> Option<u128> {
        (u128::from(self.hits) * 100).checked_div(self.total())
    }

    /// Whether these counts are worth a report after the `reported` ones: the share of hits has moved by a percentage
    /// point, or the opens have doubled, which gives this node more weight in a sum. So steady reading causes ever
    /// fewer reports.
    pub fn outdates(self, reported: Self) -> bool {
        let share = |opens: Self| (u128::from(opens.hits) * 10_000).checked_div(opens.total()).unwrap_or_default();
        self.total() >= 2 * reported.total() || share(self).abs_diff(share(reported)) >= 100
    }
}

/// What the cache holds of a dataset.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct CacheReport {
    /// The cache engine, such as `alluxio`; empty for the native engine.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub engine: String,
    pub phase: CachePhase,
    pub root: String,
    /// A hash of the set of assigned paths that the phase and the totals describe.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub paths_digest: String,
    pub cached_bytes: u64,
    pub total_bytes: u64,
    pub cached_files: u64,
    pub total_files: u64,
    /// Set by a node that has only some of the version, and shares it with others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<CacheShare>,
    pub nodes: Vec<NodeUsage>,
    #[serde(default, skip_serializing_if = "CacheOpens::is_empty")]
    pub opens: CacheOpens,
    /// The reports for the pinned versions that the cache holds in addition to `root`. Their space is included in
    /// `nodes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<CacheReport>,
    /// The results of the cluster's connectivity checks. A key is either the id of a location that the agent was asked
    /// to check, or the `operation` of a relay that it reads through.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reach: BTreeMap<String, Reach>,
    /// A token that changes on every write through a volume.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub written: String,
    /// Set if pods may write to the dataset through volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writers: Option<Box<VolumeWriters>>,
    /// Set if pods read the dataset through claims that the agent creates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims: Option<ClaimStates>,
    /// The versions that pods use or may begin to use. The hub keeps them assigned, even if nothing else asks for them
    /// any more.
    #[serde(default, skip_serializing_if = "ClaimedVersions::is_empty")]
    pub claimed: ClaimedVersions,
    /// A pod's read that has failed in the last minute or is still waiting, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_read: Option<Box<FailedRead>>,
    /// A new value requests a scan: for a `subPath` that a pod waits for, or for the annotation
    /// `fluvial.io/rescan-requested` on a Dataset that the hub has placed in the cluster.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub rescan_requested: String,
    /// The result of the last verification that was requested, once it has ended on all nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<Box<CacheVerification>>,
    pub problem: Option<Problem>,
}

/// What a node has of its share of a version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CacheShare {
    /// The id of the pool as the node sees it. Only the shares of one pool do not overlap.
    pub pool: i64,
    pub cached_bytes: u64,
    /// The bytes that the shares must have together, if a Placement is spread. Otherwise zero.
    pub placed_bytes: u64,
}

/// The result of verifying a cache, which reads all of a dataset's cached files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CacheVerification {
    /// The value of the dataset's annotation `fluvial.io/verify-caches-requested` that requested this verification.
    pub request: String,
    /// The files and bytes that were read, summed over the nodes.
    pub files: u64,
    pub bytes: u64,
    /// How many of the files were damaged. They have been removed, and are fetched again.
    pub damaged: u64,
    /// The paths of the first ten damaged files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub damaged_paths: Vec<String>,
    /// Why the cache was not verified, if it was not.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub skipped: String,
}

impl CacheVerification {
    const MAX_PATHS: usize = 10;

    /// Counts `count` more damaged files, and keeps their paths while there is room for examples.
    pub fn add_damaged(&mut self, count: u64, paths: impl IntoIterator<Item = String>) {
        self.damaged += count;
        self.damaged_paths.extend(paths);
        self.damaged_paths.truncate(Self::MAX_PATHS);
    }

    /// The sum of two nodes' results. `None` if they answer different requests.
    pub fn plus(mut self, other: &Self) -> Option<Self> {
        self.files += other.files;
        self.bytes += other.bytes;
        self.add_damaged(other.damaged, other.damaged_paths.iter().cloned());
        (self.request == other.request).then_some(self)
    }
}

/// For each PersistentVolumeClaim of a dataset: why pods cannot mount it, or `None` if they can. An absent claim has
/// not been checked yet.
///
/// The key is the reference of a pinned version, or is empty for the claim that follows the dataset. Each reference
/// appears a second time, under the key that [`numbered_claim`] builds.
pub type ClaimStates = BTreeMap<String, Option<Problem>>;

/// Builds the key `REFERENCE@NUMBER` of [`ClaimStates`]. `number` is the version that the reference stood for when its
/// PersistentVolumeClaim was checked.
pub fn numbered_claim(reference: &str, number: u64) -> String {
    format!("{reference}@{number}")
}

/// A read through a mount that has failed, or has been waiting for long.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedRead {
    /// The root of the version that the mount shows.
    pub root: String,
    /// Why the read has failed. The problem is marked as `retrying` for as long as the reader still waits.
    pub problem: Problem,
}

/// A set of the versions that a cluster's pods read through PersistentVolumeClaims.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClaimedVersions {
    /// Whether the set includes the version of the claim that follows the dataset.
    pub current: bool,
    /// The numbers of pinned versions.
    pub pinned: BTreeSet<u64>,
}

impl ClaimedVersions {
    pub fn is_empty(&self) -> bool {
        !self.current && self.pinned.is_empty()
    }
}

/// The nodes whose pods may write to a dataset, and whether they have paused writing for a cutover.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeWriters {
    /// The nodes that have received the location to write to, whether or not they are connected now.
    pub nodes: BTreeSet<String>,
    /// The id of a cutover's request to pause writes, once this machine and all of `nodes` have confirmed it.
    pub held: Option<String>,
    /// The first node that has not yet confirmed that it has paused its writes.
    pub waiting_for: Option<String>,
}

impl CacheReport {
    /// The part of the report that describes the version with this root.
    pub fn of_root(&self, root: &str) -> Option<&Self> {
        std::iter::once(self).chain(&self.versions).find(|report| report.root == root)
    }

    /// Whether the report is about a different set of paths than the set with this digest. False if either digest is
    /// unknown (empty).
    pub fn describes_other_paths(&self, digest: &str) -> bool {
        !self.paths_digest.is_empty() && !digest.is_empty() && self.paths_digest != digest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_million_opens_cause_about_a_hundred_reports() {
        let (mut opens, mut reported, mut reports) = (CacheOpens::default(), CacheOpens::default(), 0);
        // The first of a thousand epochs misses, and the others hit.
        for number in 0..1_000_000 {
            opens += CacheOpens { hits: u64::from(number >= 1000), misses: u64::from(number < 1000) };
            if opens.outdates(reported) {
                reported = opens;
                reports += 1;
            }
        }
        assert!(reports <= 120, "{reports} reports");
        assert_eq!(reported.hit_percent(), Some(99));
    }
}
