//! Has an agent try a command's source or target before anything is stored. The caller must first check with the API
//! that it would admit a Dataset or Storage for that location.

use std::collections::HashMap;

use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::identity::identitygrant::IdentityGrant;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::sources::loans::{Access, Loans};
use fluvial_model::locations::access::{End, Side};
use fluvial_model::locations::probed::{self, Checks, Probed};
use fluvial_model::protocol::desired::{CacheWork, Endpoint, Work};
use fluvial_model::protocol::inspection::Inspection;
use fluvial_model::tenancy::lending;
use fluvial_model::tenancy::residency::Boundary;
use fluvial_raft::store::Consistency;

use super::inspect::inspect;
use crate::reads::clusters;
use crate::routes::lookup::by_name;
use crate::routes::state::RoutesState;

/// A source or target in the form that is sent to an agent: its endpoint and the values of its secrets.
pub(super) struct Prepared {
    pub endpoint: Box<Endpoint>,
    pub secrets: HashMap<String, String>,
}

/// Builds the endpoint for a source or target, and collects its secret values under their ids.
fn prepare(asker: &ObjectMeta, end: &End) -> Prepared {
    let endpoint = Box::new(probed::endpoint(asker, &end.uri, &end.options, end.secrets.0.keys()));
    let mut secrets = HashMap::new();
    for reference in endpoint.secrets.values() {
        secrets.extend(end.secrets.0.get(&reference.key).map(|value| (Endpoint::secret_id(reference), value.clone())));
    }
    Prepared { endpoint, secrets }
}

/// Prepares a location as if it were a source of the dataset `asker`: it is confined to the folders that the dataset is
/// granted, and gets a cloud identity only if the dataset would.
pub(super) async fn as_source(
    state: &RoutesState,
    cluster: &str,
    asker: &ObjectMeta,
    end: &End,
) -> Result<Prepared, ApiError> {
    let mut prepared = prepare(asker, end);
    let grants = fluvial_hub_core::grants::load(&state.objects).await?;
    let clusters = by_name(clusters(&state.objects, false).await?);
    let boundary = Boundary::of(&grants, &clusters, asker);
    boundary.confine(cluster, &mut prepared.endpoint);
    let sources = vec![(*prepared.endpoint).clone()];
    // Lend the agent's cloud identity if an IdentityGrant allows it.
    if prepared.endpoint.identity.is_some() {
        let stored_grants = state.objects.list::<IdentityGrant>(Consistency::Linearizable).await?;
        let identity_grants = stored_grants.iter().map(|stored| &stored.object);
        let mut loans = lending::loans(identity_grants, [].into_iter(), [].into_iter(), clusters.values());
        loans.grants.extend(probed::automatic_grant(asker, &sources, clusters.values()));
        lending::lend(&loans, cluster, &mut prepared.endpoint);
    }
    // Check the grants as if the cluster were to cache this source.
    match boundary.refusal(cluster, &Work::Cache(CacheWork { sources, ..CacheWork::default() })) {
        Some(message) => Err(ApiError::Forbidden { subject: None, message }),
        None => Ok(prepared),
    }
}

/// Prepares a location as if it were a Storage of `cluster`: it is not confined to granted folders, and may use the
/// cloud identity of that cluster's agent.
pub(super) async fn as_storage(
    state: &RoutesState,
    cluster: &str,
    asker: &ObjectMeta,
    end: &End,
) -> Result<Prepared, ApiError> {
    let mut prepared = prepare(asker, end);
    let grant =
        probed::grant(asker, std::slice::from_ref(&*prepared.endpoint), Access::Write, vec![cluster.to_owned()]);
    let clusters = clusters(&state.objects, false).await?;
    let local = clusters.into_iter().filter(Cluster::has_local_identity).map(|local| local.metadata.name).collect();
    lending::lend(&Loans { grants: vec![grant], local, ..Loans::default() }, cluster, &mut prepared.endpoint);
    Ok(prepared)
}

async fn prepare_for(state: &RoutesState, cluster: &str, asker: &ObjectMeta, end: &End) -> Result<Prepared, ApiError> {
    match end.side {
        Side::Source => Box::pin(as_source(state, cluster, asker, end)).await,
        Side::Target => as_storage(state, cluster, asker, end).await,
    }
}

/// Has an agent try a source or target.
pub(super) async fn probe(
    state: &RoutesState,
    cluster: &str,
    asker: &ObjectMeta,
    end: &End,
    Checks { writes, deletes, creates }: Checks,
) -> Result<Probed, ApiError> {
    let Prepared { endpoint, secrets } = prepare_for(state, cluster, asker, end).await?;
    let inspection = match end.side {
        Side::Source => Inspection::ProbeSource(endpoint),
        Side::Target => Inspection::ProbeTarget { target: endpoint, writes, deletes, creates },
    };
    Ok(inspect(state, cluster, inspection, secrets).await?)
}

/// Asks an agent only which server its configuration selects for a location, without probing that server.
pub(super) async fn settings(
    state: &RoutesState,
    cluster: &str,
    asker: &ObjectMeta,
    end: &End,
) -> Result<Probed, ApiError> {
    let Prepared { endpoint, secrets } = prepare_for(state, cluster, asker, end).await?;
    let inspection = Inspection::Settings { end: endpoint, is_target: end.side == Side::Target };
    Ok(inspect(state, cluster, inspection, secrets).await?)
}
