//! ⑧ The plan of a pass: its route, what crosses which Link, and the cost. And the same for each of several targets.

use fluvial_base::transfer::Changes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::kinds::operation::{OperationPhase, Progress};
use crate::kinds::site::Site;

/// The chosen route and the reasons for it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MigratePlan {
    /// `pull` (the target's agent reads the source), `server-side` (source and target are one
    /// store with the same keys, which copies by itself), `push` (the source's agent writes the target), `local`, or `relay`
    /// (the target's agent reads through the source's). With several targets it is `fan-out`, and this is the sum of their plans.
    pub route: String,
    /// The cluster whose agent moves the bytes.
    pub executor: String,
    /// With `relay`: the cluster through whose agent they are read.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub through: String,
    pub from_uri: String,
    pub from_cluster: String,
    pub to_uri: String,
    pub to_cluster: String,
    pub bytes: u64,
    pub files: u64,
    /// The minimum duration given the caps of the Links on the path; absent if none has a cap.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds: Option<f64>,
    /// The estimated cost of the legs and the requests; absent if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cost: Option<f64>,
    /// What has to be declared for the cost to be known.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unpriced: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub legs: Vec<Leg>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<Requests>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_month: Option<IdleMonth>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archived: Option<ArchivedObjects>,
    /// In a dry run from a whole bucket: what it has that is not copied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stays_behind: Vec<String>,
    /// For a sync: how many bytes the store copies by itself and how many go through the agent, or that `serverSide` would apply.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub server_side: String,
    /// Why this route, and why not the others.
    pub reasons: Vec<String>,
}

impl MigratePlan {
    /// The ends of each leg. A plan from an earlier release has only its two clusters.
    #[must_use]
    pub fn hops(&self) -> Vec<(Site, Site)> {
        if self.legs.is_empty() {
            return vec![(Site::of_cluster(&self.from_cluster), Site::of_cluster(&self.to_cluster))];
        }
        self.legs.iter().map(|leg| (leg.from.clone(), leg.to.clone())).collect()
    }
}

/// Which part of the way a leg is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LegKind {
    /// From a source to an agent.
    #[default]
    Read,
    /// From that agent to the one that writes.
    Relay,
    /// From the agent to the target.
    Write,
    /// From the target to the agent.
    ReadBack,
    /// From the source to the target, by their store.
    ServerSide,
}

impl LegKind {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Relay => "relay",
            Self::Write => "write",
            Self::ReadBack => "read-back",
            Self::ServerSide => "server-side",
        }
    }
}

/// Bytes that go from one site to another.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Leg {
    pub kind: LegKind,
    pub from: Site,
    pub to: Site,
    pub bytes: u64,
    /// The Link whose price applies.
    pub link: Option<String>,
    /// Absent if it is unknown, as is the cost.
    #[serde(rename = "pricePerGB")]
    pub price_per_gb: Option<f64>,
    pub cost: Option<f64>,
}

/// What a follower asks of the stores in 30 days without a change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct IdleMonth {
    /// How often each end is listed.
    pub listings: u64,
    pub requests: Vec<Requests>,
    /// To the SQS queues of the sources.
    pub queue_requests: u64,
}

/// The requests to one object store.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Requests {
    pub uri: String,
    pub reads: u64,
    /// Copies and listings included.
    pub writes: u64,
    /// Absent if no Storage has prices for them.
    pub cost: Option<f64>,
}

/// The objects that the source must restore before they can be copied.
#[skip_serializing_none]
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ArchivedObjects {
    pub files: u64,
    pub bytes: u64,
    /// Of restoring them; absent if it is unknown. With `restoreArchived` it is part of the plan's cost.
    pub cost: Option<f64>,
}

impl std::ops::Add for ArchivedObjects {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            files: self.files.saturating_add(other.files),
            bytes: self.bytes.saturating_add(other.bytes),
            cost: self.cost.zip(other.cost).map(|(one, other)| one + other),
        }
    }
}

/// One of several targets.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TargetStatus {
    pub storage: String,
    /// The DataMigrate that copies to it, once that has been created.
    pub operation: Option<String>,
    /// The target whose copy it waits for and reads, because that costs less.
    pub after: Option<String>,
    pub phase: OperationPhase,
    pub reason: String,
    pub message: String,
    /// Its share of `spec.maxCost`.
    pub max_cost: Option<f64>,
    pub plan: Option<MigratePlan>,
    pub changes: Option<Changes>,
    pub progress: Progress,
    /// The manifest root of its copy.
    pub root: Option<String>,
}
