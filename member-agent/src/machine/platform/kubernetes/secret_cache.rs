//! What the agent briefly remembers about the cluster's Secrets, and about who may use them.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use fluvial_model::engines::EngineWork;
use fluvial_model::protocol::desired::Endpoint;
use fluvial_operator::agent::NamespacedName;
use k8s_openapi::ByteString;
use tokio::time::Instant;

/// How long the agent remembers that an object of the cluster may use its secrets for a location.
pub(super) const ALLOWED: Duration = Duration::from_secs(20);

/// What a secret is used for. Permission to read does not imply permission to write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum User {
    Reader,
    /// Writing the target of one of the cluster's DataMigrates.
    Writer,
}

/// Cached API server responses, with their fetch times.
#[derive(Default)]
pub(super) struct SecretCache {
    /// The granted authorizations, by namespace, kind of use and location. A location includes the names of its
    /// secrets.
    pub(super) allowed: HashMap<(String, User, Endpoint), Instant>,
    /// The target that each assigned migration was allowed to write, by the id of its operation.
    pub(super) targets: HashMap<String, Endpoint>,
    /// The hub's names for the cluster's Datasets, by which a DataMigrate's permission to write a claim is checked.
    pub(super) hub_names: HashMap<NamespacedName, String>,
    /// The authorized engines that mount their own sources. The key is the work without its topology.
    pub(super) engines: HashMap<EngineWork, Instant>,
    /// Whole Secrets are cached, so that all keys of a Secret change together.
    pub(super) secrets: HashMap<NamespacedName, (Instant, BTreeMap<String, ByteString>)>,
}
