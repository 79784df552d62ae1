//! Has an agent try one end of a command before anything is stored. The caller has had the API admit the Dataset or the
//! Storage that would name it.

use std::collections::{BTreeMap, HashMap};

use fluvial_model::kinds::{Cluster, IdentityGrant};
use fluvial_model::locations::access::{End, Side};
use fluvial_model::locations::probed::{self, Checks, Probed};
use fluvial_model::meta::ObjectMeta;
use fluvial_model::protocol::desired::{CacheWork, Endpoint, Work};
use fluvial_model::protocol::inspection::Inspection;
use fluvial_model::tenancy::lending::{self, Access, Loans};
use fluvial_model::tenancy::residency::Boundary;
use fluvial_raft::Consistency;

use super::inspect::{InspectError, inspect};
use crate::reads::clusters;
use crate::status::ApiError;
use crate::views::state::ViewsState;

/// An end as an agent is given it.
pub(super) struct Prepared {
    pub endpoint: Box<Endpoint>,
    pub secrets: HashMap<String, String>,
}

fn prepare(asker: &ObjectMeta, end: &End) -> Prepared {
    let endpoint = Box::new(probed::endpoint(asker, &end.uri, &end.options, end.secrets.0.keys()));
    let mut secrets = HashMap::new();
    for reference in endpoint.secrets.values() {
        secrets.extend(end.secrets.0.get(&reference.key).map(|value| (Endpoint::secret_id(reference), value.clone())));
    }
    Prepared { endpoint, secrets }
}

/// An end with the folders and the identity that it would have as the source of the dataset `asker`.
pub(super) async fn as_source(
    state: &ViewsState,
    cluster: &str,
    asker: &ObjectMeta,
    end: &End,
) -> Result<Prepared, ApiError> {
    let mut prepared = prepare(asker, end);
    let grants = fluvial_hub_core::grants::load(&state.objects).await?;
    let clusters = clusters(&state.objects, false).await?;
    let clusters: BTreeMap<_, _> =
        clusters.into_iter().map(|cluster| (cluster.metadata.name.clone(), cluster)).collect();
    let boundary = Boundary::of(&grants, &clusters, asker);
    boundary.confine(cluster, &mut prepared.endpoint);
    let sources = vec![(*prepared.endpoint).clone()];
    if prepared.endpoint.identity.is_some() {
        let stored = state.objects.list::<IdentityGrant>(Consistency::Linearizable).await?;
        let stored = stored.iter().map(|stored| &stored.object);
        let mut loans = lending::loans(stored, [].into_iter(), [].into_iter(), clusters.values());
        loans.grants.extend(probed::automatic_grant(asker, &sources, clusters.values()));
        lending::lend(&loans, cluster, &mut prepared.endpoint);
    }
    match boundary.refusal(cluster, &Work::Cache(CacheWork { sources, ..CacheWork::default() })) {
        Some(message) => Err(ApiError::Forbidden { subject: None, message }),
        None => Ok(prepared),
    }
}

/// An end as a Storage of `cluster`, which is not confined and lends the identity of its own agent.
async fn as_storage(state: &ViewsState, cluster: &str, asker: &ObjectMeta, end: &End) -> Result<Prepared, ApiError> {
    let mut prepared = prepare(asker, end);
    let grant =
        probed::grant(asker, std::slice::from_ref(&*prepared.endpoint), Access::Write, vec![cluster.to_owned()]);
    let clusters = clusters(&state.objects, false).await?;
    let local = clusters.into_iter().filter(Cluster::has_local_identity).map(|local| local.metadata.name).collect();
    lending::lend(&Loans { grants: vec![grant], local, ..Loans::default() }, cluster, &mut prepared.endpoint);
    Ok(prepared)
}

async fn prepare_for(state: &ViewsState, cluster: &str, asker: &ObjectMeta, end: &End) -> Result<Prepared, ApiError> {
    match end.side {
        Side::Source => Box::pin(as_source(state, cluster, asker, end)).await,
        Side::Target => as_storage(state, cluster, asker, end).await,
    }
}

pub(super) async fn probe(
    state: &ViewsState,
    cluster: &str,
    asker: &ObjectMeta,
    end: &End,
    Checks { writes, deletes }: Checks,
) -> Result<Probed, ApiError> {
    let Prepared { endpoint, secrets } = prepare_for(state, cluster, asker, end).await?;
    let inspection = match end.side {
        Side::Source => Inspection::ProbeSource(endpoint),
        Side::Target => Inspection::ProbeTarget { target: endpoint, writes, deletes },
    };
    match inspect(state, cluster, inspection, secrets).await {
        Err(InspectError::TooOld { .. }) => Ok(Probed { may_use_parent: true, ..Probed::default() }),
        probed => Ok(probed?),
    }
}

/// Asks only which server the agent's configuration selects for an end. An agent that cannot tell gives a problem.
pub(super) async fn settings(
    state: &ViewsState,
    cluster: &str,
    asker: &ObjectMeta,
    end: &End,
) -> Result<Probed, ApiError> {
    let Prepared { endpoint, secrets } = prepare_for(state, cluster, asker, end).await?;
    let inspection = Inspection::Settings { end: endpoint, is_target: end.side == Side::Target };
    match inspect(state, cluster, inspection, secrets).await {
        Err(error @ InspectError::TooOld { .. }) => {
            Ok(Probed { problem: Some(error.to_string()), ..Probed::default() })
        }
        probed => Ok(probed?),
    }
}
