//! ⑧ The plan of a pass: its route, the bytes that cross each Link, and the cost. Also the status of each target of a
//! migration with several targets.

use fluvial_base::copies::transfer::{Changes, LARGE_LISTING};
use fluvial_base::reporting::reason::Reason;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::kinds::fleet::site::Site;
use crate::kinds::parts::operation::Progress;
use crate::kinds::parts::operation_ref::OperationPhase;

/// The chosen route and the reasons for it.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MigratePlan {
    /// `pull` (the target's agent reads the source), `server-side` (source and target are in one store with the same
    /// keys, and the store copies by itself), `push` (the source's agent writes the target), `local`, or `relay` (the
    /// target's agent reads through the source's agent). With several targets, the route is `fan-out` and this plan is
    /// the sum of their plans.
    pub route: String,
    /// The cluster whose agent moves the bytes.
    pub executor: String,
    /// With `relay`: the cluster through whose agent the bytes are read.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub through: String,
    /// With `relay`: whether the two agents are connected directly or through a hub, and how to get a faster route.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub connection: String,
    pub from_uri: String,
    pub from_cluster: String,
    pub to_uri: String,
    pub to_cluster: String,
    pub bytes: u64,
    pub files: u64,
    /// The minimum duration given the caps of the Links on the path; absent if none has a cap.
    pub seconds: Option<f64>,
    /// In the dry run of a cutover: about how long writers must stop once the copy is up to date.
    pub stop_seconds: Option<u64>,
    /// The estimated cost of the legs and the requests; absent if it is unknown.
    pub cost: Option<f64>,
    /// If the cost is unknown: the information that is missing, such as a price.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unpriced: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub legs: Vec<Leg>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<Requests>,
    pub idle_month: Option<IdleMonth>,
    pub archived: Option<ArchivedObjects>,
    /// For a large source: the disk space that Fluvial's own records of the files will take.
    pub room: Option<Room>,
    /// In a dry run from a bucket: what the bucket has that is not copied, such as old object versions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stays_behind: Vec<String>,
    /// For a sync: a note on how many bytes the store copies by itself and how many go through the agent, or on what
    /// `serverSide` would save.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub server_side: String,
    /// In a dry run: how much `through` would save, if a sample of the files shows that it is worthwhile.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub suggestion: String,
    /// Why this route was chosen, and why the others were not.
    pub reasons: Vec<String>,
}

impl MigratePlan {
    /// The cluster whose agent opens the sources.
    pub fn reader(&self) -> &str {
        if self.through.is_empty() { &self.executor } else { &self.through }
    }

    /// The origin and destination of each network leg of the route. A plan from an earlier release has no legs, so its
    /// source and target clusters count as one leg.
    pub fn hops(&self) -> Vec<(Site, Site)> {
        if self.legs.is_empty() {
            return vec![(Site::of_cluster(&self.from_cluster), Site::of_cluster(&self.to_cluster))];
        }
        self.legs.iter().map(|leg| (leg.from.clone(), leg.to.clone())).collect()
    }
}

/// About how much disk space listings, journal and manifests take, for paths of 40 bytes in directories of many files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Room {
    /// The most that the executor's data directory needs during a pass.
    pub agent_bytes: u64,
    /// What each hub needs for one version.
    pub hub_bytes: u64,
}

impl Room {
    /// The disk space per file. It was measured with 60,000 objects in the case `huge` of the benchmark `wan`, and
    /// rounded up.
    const PER_FILE: Self = Self { agent_bytes: 1000, hub_bytes: 450 };

    /// Estimates the disk space for the records of this many files. Returns `None` for a source that is too small for
    /// the space to matter.
    pub fn for_files(files: u64) -> Option<Self> {
        (files >= LARGE_LISTING).then(|| Self {
            agent_bytes: files.saturating_mul(Self::PER_FILE.agent_bytes),
            hub_bytes: files.saturating_mul(Self::PER_FILE.hub_bytes),
        })
    }
}

/// Which part of the route a leg is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LegKind {
    /// From a source to an agent.
    #[default]
    Read,
    /// From the reading agent to the writing agent.
    Relay,
    /// From the agent to the target.
    Write,
    /// From the target to the agent.
    ReadBack,
    /// From the source to the target, copied by the store itself.
    ServerSide,
}

impl LegKind {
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
    /// The price per GB. It is absent if unknown, and then so is `cost`.
    #[serde(rename = "pricePerGB")]
    pub price_per_gb: Option<f64>,
    pub cost: Option<f64>,
}

/// The requests that a continuous sync sends to the stores in 30 days if nothing changes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct IdleMonth {
    /// How often each source and each target is listed.
    pub listings: u64,
    pub requests: Vec<Requests>,
    /// The number of requests to the sources' SQS queues.
    pub queue_requests: u64,
}

/// The requests to one object store.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Requests {
    pub uri: String,
    pub reads: u64,
    /// The number of write requests, including copies and listings.
    pub writes: u64,
    /// The cost of the requests. Absent if no Storage has prices for them.
    pub cost: Option<f64>,
}

/// The objects that the source must restore before they can be copied.
#[skip_serializing_none]
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ArchivedObjects {
    pub files: u64,
    pub bytes: u64,
    /// The cost of restoring the objects; absent if unknown. With `restoreArchived`, it is included in the plan's cost.
    pub cost: Option<f64>,
}

impl std::ops::Add for ArchivedObjects {
    type Output = Self;

    /// Adds up the objects of two sources. The total cost is unknown if either cost is.
    fn add(self, other: Self) -> Self {
        Self {
            files: self.files.saturating_add(other.files),
            bytes: self.bytes.saturating_add(other.bytes),
            cost: self.cost.zip(other.cost).map(|(one, other)| one + other),
        }
    }
}

/// The status of one target of a migration with several targets.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TargetStatus {
    pub storage: String,
    /// The name of the DataMigrate that copies to this target, once it has been created.
    pub operation: Option<String>,
    /// Another target whose copy this target waits for and then reads, because that costs less.
    pub after: Option<String>,
    pub phase: OperationPhase,
    pub reason: Reason,
    pub message: String,
    /// This target's share of `spec.maxCost`.
    pub max_cost: Option<f64>,
    pub plan: Option<MigratePlan>,
    pub changes: Option<Changes>,
    pub progress: Progress,
    /// How many entries with data this target lacks, because they were left out.
    pub data_left_out: Option<std::num::NonZeroU64>,
    /// The manifest root of this target's copy.
    pub root: Option<String>,
}
