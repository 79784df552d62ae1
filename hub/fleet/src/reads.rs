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
use fluvial_model::kinds::{BackupRepository, CacheLocation, Cluster, Dataset};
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
    let mut caches = BTreeMap::new();
    for CacheLocation { spec, status, .. } in caches_of(objects, dataset, &root.to_string()).await? {
        let status = status.unwrap_or_default();
        if CachePhase::parse(&status.phase) != Some(CachePhase::Failed) {
            caches.insert(spec.cluster, status.cached_bytes);
        }
    }
    let clusters = objects.list::<Cluster>(Consistency::Stale).await?;
    let clusters: Vec<_> = clusters.into_iter().map(|stored| stored.object).collect();
    Ok(reads::candidates(&sources(objects, dataset, root).await?, &clusters, &caches, client))
}

/// Whether a version is the dataset's own: its status, one of its caches or one of its snapshots names the root.
pub async fn has_version(objects: &Objects, dataset: &Dataset, root: Root) -> Result<bool, ApiError> {
    let root = root.to_string();
    if dataset.status.as_ref().is_some_and(|status| status.has_root(&root))
        || !caches_of(objects, dataset, &root).await?.is_empty()
    {
        return Ok(true);
    }
    let repositories = objects.list::<BackupRepository>(Consistency::Stale).await?;
    let mut snapshots =
        repositories.into_iter().filter_map(|stored| stored.object.status).flat_map(|status| status.snapshots);
    Ok(snapshots.any(|snapshot| snapshot.root == root && reads::is_snapshot_of(&snapshot, dataset)))
}

/// The dataset's caches that hold a version.
async fn caches_of(objects: &Objects, dataset: &Dataset, root: &str) -> Result<Vec<CacheLocation>, ApiError> {
    let name = &dataset.metadata.name;
    let prefix = CacheLocation::INFO.key(&dataset.metadata.namespace, &format!("{name}."));
    let request = ListRequest { prefix, consistency: Consistency::Stale, ..ListRequest::default() };
    let mut caches = Vec::new();
    for item in objects.store.list(request).await?.items {
        let cache = objects.decode::<CacheLocation>(&item)?.object;
        if cache.spec.dataset == *name && cache.status.as_ref().and_then(|status| status.root.as_deref()) == Some(root)
        {
            caches.push(cache);
        }
    }
    Ok(caches)
}
