//! The hub's part in reading files: finding agents and sources, issuing access keys ([`key`]) and checking them for
//! agents ([`service`]).
//!
//! Deliberately absent: file contents, and any record of the keys.

mod key;
mod lookup;
mod service;

use std::collections::BTreeMap;

use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::status::ApiError;
use fluvial_model::kinds::{CacheLocation, Cluster, Dataset};
use fluvial_model::manifest::Root;
use fluvial_model::reads::{self, Candidate, Client};
use fluvial_model::report::CachePhase;
use fluvial_model::resource::Resource as _;
use fluvial_raft::{Consistency, ListRequest};

pub use self::key::AccessKey;
pub use self::lookup::secrets;
use self::lookup::sources;
pub use self::service::ReadCalls;

/// The agents that can serve a version, best first.
pub async fn candidates(
    objects: &Objects,
    dataset: &Dataset,
    root: Root,
    client: Client<'_>,
) -> Result<Vec<Candidate>, ApiError> {
    let name = &dataset.metadata.name;
    let prefix = CacheLocation::INFO.key(&dataset.metadata.namespace, &format!("{name}."));
    let request = ListRequest { prefix, consistency: Consistency::Stale, ..ListRequest::default() };
    let mut caches = BTreeMap::new();
    for item in objects.store.list(request).await?.items {
        let CacheLocation { spec, status, .. } = objects.decode::<CacheLocation>(&item)?.object;
        let status = status.unwrap_or_default();
        if spec.dataset == *name
            && status.root == Some(root.to_string())
            && CachePhase::parse(&status.phase) != Some(CachePhase::Failed)
        {
            caches.insert(spec.cluster, status.cached_bytes);
        }
    }
    let clusters = objects.list::<Cluster>(Consistency::Stale).await?;
    let clusters: Vec<_> = clusters.into_iter().map(|stored| stored.object).collect();
    Ok(reads::candidates(&sources(objects, dataset, root).await?, &clusters, &caches, client))
}
