//! Decides which agents may use their cloud identity for a direct request, such as a read. The planner decides the same
//! for assignments.

use std::sync::Arc;

use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource;
use fluvial_kinds::sources::loans::{Access, Loans};
use fluvial_model::protocol::desired::Endpoint;
use fluvial_model::tenancy::lending;
use fluvial_raft::store::Consistency;

/// Lists all objects of kind `R`.
async fn all<R: Resource>(objects: &Objects, consistency: Consistency) -> Result<Vec<R>, ApiError> {
    Ok(objects.list(consistency).await?.into_iter().map(|stored| stored.object).collect())
}

/// Computes from the IdentityGrants and Storages which locations each cluster's cloud identity may be used for.
async fn loans(objects: &Objects, clusters: &[Cluster]) -> Result<Loans, ApiError> {
    // Read the grants linearizably, so that no withdrawn grant is used. That also brings this replica up to date for
    // the stale read that follows.
    let grants = all(objects, Consistency::Linearizable).await?;
    let storages = all(objects, Consistency::Stale).await?;
    Ok(lending::loans(grants.iter(), storages.iter(), [].into_iter(), clusters.iter()))
}

/// Whether any of the endpoints is accessed with the agent's own cloud identity.
pub fn need_identity(endpoints: &[Endpoint]) -> bool {
    endpoints.iter().any(|endpoint| endpoint.identity.is_some())
}

/// All clusters. If `with_loans` is set, each cluster also records which locations its cloud identity may be used for,
/// which routing needs to know.
pub async fn clusters(objects: &Objects, with_loans: bool) -> Result<Vec<Cluster>, ApiError> {
    let mut clusters = all(objects, Consistency::Stale).await?;
    if with_loans {
        let loans = Arc::new(loans(objects, &clusters).await?);
        clusters.iter_mut().for_each(|cluster| lending::attach(&loans, cluster));
    }
    Ok(clusters)
}

/// Prepares endpoints for the agent of `cluster`, recording in each whether that agent may use its cloud identity.
///
/// # Errors
/// 403 if an endpoint needs the agent's identity and may not even be read with it.
pub async fn lend(objects: &Objects, cluster: &str, endpoints: &[Endpoint]) -> Result<Vec<Endpoint>, ApiError> {
    let mut endpoints = endpoints.to_vec();
    if need_identity(&endpoints) {
        let loans = loans(objects, &all(objects, Consistency::Stale).await?).await?;
        endpoints.iter_mut().for_each(|endpoint| lending::lend(&loans, cluster, endpoint));
    }
    match endpoints.iter().find_map(|endpoint| endpoint.identity_refusal(Access::Read)) {
        Some(message) => Err(ApiError::Forbidden { subject: None, message }),
        None => Ok(endpoints),
    }
}
