//! Asks agents whether copies are still in their Storages.

use std::collections::BTreeMap;
use std::time::Duration;

use fluvial_base::copies::storage_check::CheckedCopy;
use fluvial_base::manifest::Totals;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::grants::Need;
use fluvial_kinds::kinds::data::dataset::DatasetCopy;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::sources::lending::OPTION;
use fluvial_kinds::uri::Uri;
use fluvial_model::copies::versions::listing::{Listing, Listings};
use fluvial_model::routing::availability::{self, HealthChecker};
use fluvial_model::routing::route;
use fluvial_model::tenancy::residency::maintenance_clusters;
use fluvial_proto::v1::CheckStorage;
use fluvial_proto::v1::ask::Question;
use fluvial_raft::store::Consistency;
use serde_json::json;

use super::agents::{AgentRequestError, ask};
use super::lookup::by_name;
use super::state::RoutesState;
use crate::reads::{clusters, lend, secrets};

/// The timeout of one health check, so that an agent that hangs does not keep another agent from taking over.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the clusters that could run a Storage's health check, by name: the Storage's own cluster and, if that may
/// not suffice, the other clusters that the grants allow to access the Storage.
pub(crate) async fn relevant_clusters(
    state: &RoutesState,
    storage: &Storage,
) -> Result<BTreeMap<String, Cluster>, ApiError> {
    let own_cluster = state.objects.find::<Cluster>("", &storage.spec.cluster, Consistency::Stale).await?;
    let needs_identity = storage.spec.options.contains_key(OPTION);
    // Another cluster is needed only to lend its cloud identity, or to reach a remote Storage whose own cluster is not
    // ready.
    let own_is_enough = !needs_identity
        && (storage.is_local() || own_cluster.as_ref().is_none_or(|cluster| cluster.state() == ClusterState::Ready));
    let candidates =
        if own_is_enough { Vec::from_iter(own_cluster) } else { clusters(&state.objects, needs_identity).await? };
    let mut clusters_by_name = by_name(candidates);
    if !own_is_enough {
        let grants = fluvial_hub_core::grants::load(&state.objects).await?;
        let allowed_names =
            maintenance_clusters(&grants, &Need::Storage(storage.metadata.name.clone()), &clusters_by_name);
        clusters_by_name.retain(|name, _| *name == storage.spec.cluster || allowed_names.contains(name));
    }
    Ok(clusters_by_name)
}

/// The path of the copy at `uri`, relative to its Storage's root. `None` if a URI is invalid or the copy is outside
/// that root.
pub(crate) fn path_in(storage: &Storage, uri: &str) -> Option<String> {
    let base = Uri::parse(&storage.spec.uri).ok()?;
    Some(Uri::parse(uri).ok()?.path().strip_prefix(base.path())?.trim_matches('/').to_owned())
}

/// Asks a cluster's agent to find one file in each copy, as evidence that the copy still exists. A returned copy has no
/// `file` if none was found.
///
/// The outer error is the hub's own. The inner error means that the agent did not answer, or reported a problem.
pub(crate) async fn look_for(
    state: &RoutesState,
    cluster: &str,
    storage: &Storage,
    copies: &[CheckedCopy],
) -> Result<Result<Vec<CheckedCopy>, AgentRequestError>, ApiError> {
    let base = Uri::parse(&storage.spec.uri).map_err(ApiError::internal)?;
    let endpoints = lend(&state.objects, cluster, &[route::storage_endpoint(storage, base)]).await?;
    let question = CheckStorage {
        endpoint: json!(endpoints[0]).to_string().into(),
        secrets: secrets(&state.objects, &endpoints).await?,
        copies: json!(copies).to_string().into(),
        ..CheckStorage::default()
    };
    let answer = tokio::time::timeout(TIMEOUT, ask(state, cluster, Question::CheckStorage(question))).await;
    match answer.unwrap_or(Err(AgentRequestError::NoAgent)) {
        Ok(data) => serde_json::from_slice(&data).map(Ok).map_err(ApiError::internal),
        Err(error) => Ok(Err(error)),
    }
}

/// Has agents list these copies, all at the same time.
pub(crate) async fn list_copies(state: &RoutesState, copies: Vec<&DatasetCopy>) -> Result<Listings, ApiError> {
    let listings: Vec<_> = copies.into_iter().map(|copy| list_copy(state, copy)).collect();
    let listings = futures::future::try_join_all(listings).await?;
    Ok(listings.into_iter().map(|listing| (listing.copy.id(), listing)).collect())
}

async fn list_copy(state: &RoutesState, copy: &DatasetCopy) -> Result<Listing, ApiError> {
    let listing = |found| Ok(Listing { copy: copy.clone(), found });
    let storage = state.objects.get::<Storage>("", &copy.storage, Consistency::Stale).await?;
    let Some((path, storage)) = storage.and_then(|stored| Some((path_in(&stored.object, &copy.uri)?, stored.object)))
    else {
        return listing(Err("its Storage is gone".to_owned()));
    };
    let clusters = relevant_clusters(state, &storage).await?;
    let cluster = match availability::choose_checker(&storage, &clusters) {
        HealthChecker::Agent(cluster) => cluster,
        HealthChecker::Unable => return listing(Err(format!("the agent of {} cannot list it", copy.cluster))),
        HealthChecker::Nobody(_, why) => return listing(Err(why)),
    };
    let request = [CheckedCopy { path, file: None, totals: Some(Totals::default()) }];
    let answer = look_for(state, cluster, &storage, &request).await?;
    listing(answer.map(|mut found| found.pop().unwrap_or_default()).map_err(|error| error.to_string()))
}
