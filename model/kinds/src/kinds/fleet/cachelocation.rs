//! ⑧ CacheLocation: where a dataset is cached, as its cluster reports it. Named `DATASET.CLUSTER`.

use std::collections::BTreeSet;

use fluvial_base::cache::NodeUsage;
use fluvial_base::reporting::reason::Reason;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, Writers, common_methods, object};

object!(
    /// One dataset in one cluster's cache.
    CacheLocation,
    CacheLocationSpec,
    CacheLocationStatus
);

/// Which dataset, in which cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CacheLocationSpec {
    pub dataset: String,
    pub cluster: String,
}

/// The observed state of the cache.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CacheLocationStatus {
    pub engine: String,
    /// `Pending`, `Filling`, `OnDemand`, `Ready`, `Partial` (out of space) or `Failed`. While the cluster cannot be
    /// reached, it is `Unreachable`, and the other fields show the last report.
    pub phase: String,
    /// When the cache entered this phase.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub phase_since: Option<Timestamp>,
    /// The paths that the phase describes, from all Placements in this cluster; the whole dataset if empty. Not set
    /// while the cache is `Filling`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    pub cached_bytes: u64,
    pub total_bytes: u64,
    pub cached_files: u64,
    pub total_files: u64,
    pub cached_fraction: f64,
    pub nodes: Vec<NodeUsage>,
    /// The opens behind the Dataset's `cacheHitRatio`. They are updated only when the ratio moves or they double; the
    /// table `cache_usage` has exact counts.
    #[serde(skip_serializing_if = "fluvial_base::cache::CacheOpens::is_empty")]
    pub opens: fluvial_base::cache::CacheOpens,
    /// The manifest root of the cached version.
    pub root: Option<String>,
    /// Where files that are not cached are read from, and how to get a faster route.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub route: String,
    /// The cluster whose agent relays those files, if any.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub relay: String,
    /// The versions that are pinned in this cluster. They share equal files with each other and with `root`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<VersionCacheStatus>,
    /// The PersistentVolumeClaims of the dataset and its placed versions that pods cannot mount.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub claim_problems: Vec<ClaimProblem>,
    /// The result of the last `fluvial verify`, once it is known.
    pub verification: Option<Box<fluvial_base::cache::CacheVerification>>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// When the agent reported this. While the cache is `Unreachable`, the last contact with its cluster.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub reported_time: Option<Timestamp>,
}

/// Why pods cannot mount the PersistentVolumeClaim of a placed dataset, regardless of what is cached.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimProblem {
    /// The version as the Placement names it. Empty for the PersistentVolumeClaim that follows the current version.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// The Placements that have this problem. Empty if it affects all Placements that name `version`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub placements: Vec<String>,
    /// The kind of problem, such as `NameTaken`, `NamespaceMissing` or `ClaimPending`.
    pub reason: Reason,
    pub message: String,
    /// Whether the problem lasts until a user changes something.
    pub stalled: bool,
}

impl ClaimProblem {
    /// The problem as a sentence about a dataset in a cluster.
    pub fn describe(&self, dataset: &str, cluster: &str) -> String {
        format!("pods in {cluster} cannot mount {dataset}: {}", self.message)
    }
}

/// What the cache holds of a pinned version.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct VersionCacheStatus {
    /// The version's number. Absent if the Placement was refused.
    pub version: Option<u64>,
    pub root: Option<String>,
    /// The Placements that request this version.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub placements: Vec<String>,
    pub phase: String,
    pub cached_bytes: u64,
    pub total_bytes: u64,
    pub cached_files: u64,
    pub total_files: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Where files that are not cached are read from, and how to get a faster route.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub route: String,
    /// The cluster whose agent relays those files, if any.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub relay: String,
    /// `NoSuchVersion` or `VersionGone`, if that is why the Placement was refused.
    #[serde(skip_serializing_if = "Reason::is_unset")]
    pub reason: Reason,
}

impl CacheLocationStatus {
    /// Sets `phase_since` in a status that replaces `earlier` at `now`.
    pub fn date_phase(&mut self, earlier: Option<&Self>, now: Timestamp) {
        let unchanged = earlier.filter(|earlier| earlier.phase == self.phase);
        self.phase_since = unchanged.map_or(Some(now), |earlier| earlier.phase_since);
    }

    /// How many bytes are cached of the version with this root. `None` if the cache does not hold that version.
    pub fn cached_bytes_of(&self, root: &str) -> Option<u64> {
        let pinned = self.versions.iter().map(|version| (&version.root, version.cached_bytes));
        let mut all = std::iter::once((&self.root, self.cached_bytes)).chain(pinned);
        all.find(|(cached_root, _)| cached_root.as_deref() == Some(root)).map(|(_, bytes)| bytes)
    }

    /// Whether this status describes all of a Placement's `paths`. On either side, an empty list means the whole
    /// dataset.
    pub fn covers(&self, paths: &[String]) -> bool {
        let covered: BTreeSet<&str> = self.paths.iter().map(String::as_str).collect();
        covered.is_empty() || (!paths.is_empty() && paths.iter().all(|path| covered.contains(path.trim_matches('/'))))
    }
}

impl Resource for CacheLocation {
    const INFO: KindInfo = KindInfo {
        kind: "CacheLocation",
        plural: "cachelocations",
        singular: "cachelocation",
        short_names: &["cache"],
        writers: Writers::Hub,
        status: false,
        columns: &[
            PrinterColumn { name: "Dataset", kind: "string", pointer: "/spec/dataset", priority: 0 },
            PrinterColumn { name: "Cluster", kind: "string", pointer: "/spec/cluster", priority: 0 },
            PrinterColumn { name: "Phase", kind: "string", pointer: "/status/phase", priority: 0 },
            PrinterColumn { name: "Cached", kind: "integer", pointer: "/status/cachedBytes", priority: 0 },
            PrinterColumn { name: "Total", kind: "integer", pointer: "/status/totalBytes", priority: 0 },
            PrinterColumn { name: "Reported", kind: "date", pointer: "/status/reportedTime", priority: 0 },
            AGE,
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_phase_keeps_its_time_until_it_changes() {
        let mut earlier = None;
        for (second, phase, since) in [(1, "Filling", 1), (2, "Filling", 1), (3, "Ready", 3), (4, "Ready", 3)] {
            let mut status = CacheLocationStatus { phase: phase.to_owned(), ..CacheLocationStatus::default() };
            status.date_phase(earlier.as_ref(), Timestamp::from_second(second).unwrap());
            assert_eq!(status.phase_since, Timestamp::from_second(since).ok());
            earlier = Some(status);
        }
    }
}
