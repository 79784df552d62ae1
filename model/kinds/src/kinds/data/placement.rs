//! ① Placement: which datasets are cached in which clusters.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::kinds::data::dataset::reference::validate_reference;
use crate::kinds::fleet::cachelocation::{CacheLocationStatus, ClaimProblem};
use crate::kinds::parts::duration::duration;
use crate::meta::{Condition, ObjectMeta};
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, common_methods, object};
use crate::selector::LabelSelector;

/// The type of the condition that says why a Placement has expired, or why it stays although no reads were reported.
pub const EXPIRED: &str = "Expired";

object!(
    /// A request to cache datasets in clusters.
    Placement,
    PlacementSpec,
    PlacementStatus
);

/// Which datasets to cache, and in which clusters.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PlacementSpec {
    pub datasets: DatasetChoice,
    /// The number, tag or root of the version to cache. Without it the caches follow the datasets.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    pub clusters: ClusterChoice,
    /// Paths of the dataset to cache; all if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// Do not prefetch: files are cached when they are read or loaded, and may be evicted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub on_demand: bool,
    /// How long a cluster must be Unreachable before another replaces it, such as `5m`. No failover if unset. A
    /// replaced cluster that recovers loses its assignment only after it has been back for the same time.
    pub failover_after: Option<String>,
    /// When the Placement expires. An expired Placement is not deleted, but chooses no cluster until its spec changes.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub expires_at: Option<Timestamp>,
    /// The Placement expires once none of its datasets has been used in its clusters for this long, such as `30d` or
    /// `12h`.
    pub expire_after_idle: Option<String>,
    /// Never evict the cached files.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pinned: bool,
}

impl PlacementSpec {
    /// Whether the Placement is on demand. Earlier Python SDKs request that with a special path instead of
    /// [`Self::on_demand`].
    pub fn is_on_demand(&self) -> bool {
        self.on_demand || self.paths == ["/.fluvial-on-demand"]
    }
}

/// Selects datasets in the Placement's namespace by name or label. Selects none if empty.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DatasetChoice {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<LabelSelector>,
}

impl DatasetChoice {
    /// The dataset's name, if the choice consists of exactly one name and no selector.
    pub fn only(&self) -> Option<&str> {
        match (&self.names[..], &self.selector) {
            ([only], None) => Some(only),
            _ => None,
        }
    }

    /// Whether this dataset is selected.
    pub fn includes(&self, dataset: &ObjectMeta) -> bool {
        self.names.contains(&dataset.name) || self.selector.as_ref().is_some_and(|s| s.matches(&dataset.labels))
    }
}

/// Selects clusters by name or label, and says how many of them to use and how to spread the choice.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterChoice {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    pub selector: Option<LabelSelector>,
    /// How many of the eligible clusters to use. Defaults to all.
    pub count: Option<u32>,
    /// The label whose values to spread over, or `cloud`, `region` or `zone`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub spread_by: String,
    /// The keys of tolerated taints.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<String>,
}

/// The clusters that the Placement has chosen, and why.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PlacementStatus {
    pub observed_generation: i64,
    /// The clusters chosen.
    pub clusters: Vec<String>,
    /// How many datasets the Placement chooses.
    pub datasets: u64,
    /// Why each cluster was or was not chosen. For a large fleet the list is truncated, and `*` gives the number
    /// omitted.
    pub reasons: BTreeMap<String, String>,
    pub conditions: Vec<Condition>,
    /// With `expireAfterIdle`: the time of the last use, or of the last change to the spec or the clusters. It is
    /// refreshed every few minutes.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub idle_since: Option<Timestamp>,
    /// When the Placement expires, unless further use postpones that.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub expires_at: Option<Timestamp>,
    /// When the Placement expired.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub expired_at: Option<Timestamp>,
}

impl Resource for Placement {
    const INFO: KindInfo = KindInfo {
        kind: "Placement",
        plural: "placements",
        singular: "placement",
        short_names: &["pl"],
        columns: &[
            PrinterColumn { name: "Datasets", kind: "integer", pointer: "/status/datasets", priority: 0 },
            PrinterColumn { name: "Clusters", kind: "string", pointer: "/status/clusters", priority: 0 },
            PrinterColumn { name: "State", kind: "string", pointer: "/status/conditions/Ready/reason", priority: 0 },
            PrinterColumn { name: "Expires", kind: "string", pointer: "/status/expiresAt", priority: 0 },
            AGE,
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();

    /// Checks the Placement's choice of datasets and clusters, its durations and its paths.
    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        let spec_path = Path::root("spec");
        let datasets_path = spec_path.key("datasets");
        if self.spec.datasets.names.is_empty() && self.spec.datasets.selector.is_none() {
            errors.required(&datasets_path, "names or a selector");
        }
        for (i, name) in self.spec.datasets.names.iter().enumerate().filter(|(_, name)| name.contains('@')) {
            errors.invalid(
                &datasets_path.key("names").index(i),
                name,
                "must be a name alone: the version goes into spec.version",
            );
        }
        let selectors =
            [(&self.spec.datasets.selector, datasets_path), (&self.spec.clusters.selector, spec_path.key("clusters"))];
        for (selector, parent_path) in selectors {
            if let Some(selector) = selector {
                selector.validate(&parent_path.key("selector"), errors);
            }
        }
        validate_reference(&self.spec.version, &spec_path.key("version"), errors);

        // Check the settings for prefetching, failover and expiry.
        if self.spec.on_demand && (self.spec.pinned || !self.spec.paths.is_empty()) {
            errors.push(&spec_path.key("onDemand"), "cannot be combined with paths or pinned, which fetch files ahead");
        }
        if self.spec.clusters.count == Some(0) {
            errors
                .push(&spec_path.key("clusters").key("count"), "must be at least 1; omit it for all matching clusters");
        }
        if let Some(text) = &self.spec.failover_after
            && self.failover_after().is_none()
        {
            errors.invalid(
                &spec_path.key("failoverAfter"),
                text,
                "must be a duration from 1s to 366 days, such as 5m or 1h",
            );
        }
        if let Some(text) = &self.spec.expire_after_idle
            && self.expire_after_idle().is_none()
        {
            errors.invalid(
                &spec_path.key("expireAfterIdle"),
                text,
                "must be a duration from 1s to 3660d, such as 30d or 12h",
            );
        }

        // Each path must stay inside the dataset.
        for (i, path) in self.spec.paths.iter().enumerate() {
            let trimmed = path.trim_matches('/');
            let is_invalid_component =
                |part: &str| part.is_empty() || part == "." || part == ".." || part.contains('\0');
            if !trimmed.is_empty() && trimmed.split('/').any(is_invalid_component) {
                errors.invalid(&spec_path.key("paths").index(i), path, "must be a path without '..' or empty parts");
            }
        }
    }
}

impl Placement {
    /// Whether the Placement has expired, and its spec has not changed since.
    pub fn is_expired(&self) -> bool {
        self.status
            .as_ref()
            .is_some_and(|status| status.expired_at.is_some() && status.observed_generation == self.metadata.generation)
    }

    /// The parsed `expireAfterIdle`; `None` unless it is a duration from one second to ten years.
    pub fn expire_after_idle(&self) -> Option<SignedDuration> {
        duration(self.spec.expire_after_idle.as_ref())
    }

    /// The parsed `failoverAfter`; `None` unless it is a duration from one second to one year.
    pub fn failover_after(&self) -> Option<SignedDuration> {
        let after = crate::display::parse_duration(self.spec.failover_after.as_ref()?)?;
        (SignedDuration::from_secs(1)..=SignedDuration::from_hours(366 * 24)).contains(&after).then_some(after)
    }
}

impl CacheLocationStatus {
    /// Why pods cannot mount the PersistentVolumeClaim that a Placement asks for; `None` if no problem is reported.
    pub fn claim_problem(&self, placement: &Placement) -> Option<&ClaimProblem> {
        self.claim_problems.iter().find(|problem| {
            problem.version == placement.spec.version
                && (problem.placements.is_empty() || problem.placements.contains(&placement.metadata.name))
        })
    }

    /// The cache's status for the version that a Placement requests; `None` if the status does not reflect the
    /// Placement yet.
    pub fn for_placement(self, placement: &Placement) -> Option<Self> {
        // A Placement without a version follows the dataset, which the top-level fields describe.
        if placement.spec.version.is_empty() {
            return (placement.spec.is_on_demand() || self.covers(&placement.spec.paths)).then_some(self);
        }
        // A pinned version has an entry of its own, whose fields replace the top-level ones.
        let pinned =
            self.versions.iter().find(|version| version.placements.contains(&placement.metadata.name))?.clone();
        Some(Self {
            phase: pinned.phase,
            message: pinned.message,
            route: pinned.route,
            relay: pinned.relay,
            cached_bytes: pinned.cached_bytes,
            cached_files: pinned.cached_files,
            ..self
        })
    }
}
