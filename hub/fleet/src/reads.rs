//! The hub's part in reading files: finding agents and sources, issuing access keys ([`key`]) and checking them for
//! agents ([`service`]).
//!
//! Deliberately absent: file contents, and any record of the keys.

mod fallbacks;
mod key;
mod loans;
mod lookup;
mod permit;
mod service;

use std::collections::BTreeMap;

use fluvial_base::cache::CachePhase;
use fluvial_base::manifest::hash::Root;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_model::routing::reads::{self, Candidate, Client};

pub use self::fallbacks::fallbacks;
pub use self::key::{AccessKey, KeyDatasets};
pub use self::loans::{clusters, lend, need_identity};
use self::lookup::caches_of;
pub use self::lookup::{has_version, resolve, secrets, sources};
pub use self::permit::Permit;
pub use self::service::ReadCalls;

/// Lists the agents that can serve version `root` of the dataset to `client`, best first.
///
/// # Errors
/// 403 if the dataset's namespace is not granted any of the agents' clusters.
pub async fn candidates(
    objects: &Objects,
    dataset: &Dataset,
    permit: &Permit,
    root: Root,
    client: Client<'_>,
) -> Result<Vec<Candidate>, ApiError> {
    // Collect how many bytes of the version each cluster has cached, ignoring failed caches.
    let mut caches = BTreeMap::new();
    for CacheLocation { spec, status, .. } in caches_of(objects, dataset, &root.to_string()).await? {
        let status = status.unwrap_or_default();
        if CachePhase::parse(&status.phase) != Some(CachePhase::Failed) {
            caches.insert(spec.cluster, status.cached_bytes_of(&root.to_string()).unwrap_or_default());
        }
    }

    // Rank the agents, given the version's sources and these caches.
    let sources = sources(objects, dataset, root).await?;
    let needs_identity = sources.iter().any(|source| need_identity(&source.endpoints));
    let clusters = clusters(objects, needs_identity).await?;
    let mut readers = reads::candidates(&sources, &clusters, &caches, client);
    // Keep the agents that the grants allow. A refusal is an error only if no agent remains.
    let mut refusal = None;
    readers.retain(|candidate| {
        permit.confine(&candidate.cluster, &candidate.source.endpoints).map_err(|error| refusal = Some(error)).is_ok()
    });
    match refusal {
        Some(refusal) if readers.is_empty() => Err(refusal),
        _ => Ok(readers),
    }
}
