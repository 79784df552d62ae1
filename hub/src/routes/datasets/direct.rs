//! Lists the agents that serve a dataset directly to a reader, with an access key for each.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::Extensions;
use fluvial_base::store::Txn;
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::status::ApiError;
use fluvial_model::routing::reads::{Candidate, Client, ReadEndpoint};
use fluvial_proto::v1::DescribeEndpoint;
use fluvial_proto::v1::ask::Question;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use crate::reads::{AccessKey, KeyDatasets, Permit, candidates, resolve};
use crate::routes::agents::ask;
use crate::routes::lookup::dataset;
use crate::routes::state::RoutesState;

/// Default and maximum lifetime of a key, in seconds.
const TTL: u64 = 3600;
const MAX_TTL: u64 = 7 * 24 * 3600;
/// The maximum length of a key's further dataset names, because the key's ID holds them and travels in URLs.
const MAX_NAMES_BYTES: usize = 2048;
/// The maximum number of agents that are asked for their endpoint, best candidates first.
const MAX_AGENTS: usize = 16;
/// An agent is left out if it does not answer within this time, or within [`STRAGGLER_TIMEOUT`] after another agent has
/// offered an endpoint.
const ASK_TIMEOUT: Duration = Duration::from_secs(10);
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct AccessQuery {
    machine: String,
    cluster: String,
    ttl_seconds: Option<u64>,
    #[serde(alias = "version")]
    root: Option<String>,
    /// Further datasets of the namespace that the keys may read, separated by commas.
    also: String,
}

/// `POST access`: the endpoints of the agents that can serve a version of the dataset, best first, each with a new
/// access key with which the caller reads this dataset.
pub(crate) async fn create(
    State(state): State<RoutesState>,
    Path((namespace, name)): Path<(String, String)>,
    Query(AccessQuery { machine, cluster, ttl_seconds, root: reference, also }): Query<AccessQuery>,
    extensions: Extensions,
) -> Result<Json<Value>, ApiError> {
    let ttl = ttl_seconds.unwrap_or(TTL);
    if !(1..=MAX_TTL).contains(&ttl) {
        return Err(ApiError::BadRequest(format!("ttlSeconds is {ttl}; it must be from 1 to {MAX_TTL}")));
    }
    if also.len() > MAX_NAMES_BYTES {
        return Err(ApiError::BadRequest(format!(
            "the names of the datasets have {} bytes, and one key holds {MAX_NAMES_BYTES}: ask for several keys",
            also.len()
        )));
    }
    let names = also.split(',').filter(|other| !other.is_empty()).chain([name.as_str()]).map(str::to_owned).collect();
    let datasets = KeyDatasets { namespace: namespace.clone(), names };
    // Find the best agents for this version, at most one per cluster, and ask each for its endpoint.
    let dataset = dataset(&state.objects, &namespace, &name).await?;
    let root = resolve(&state.objects, &dataset, reference.as_deref()).await?;
    let permit = Permit::of(&state.objects, &dataset).await?;
    let mut agents =
        candidates(&state.objects, &dataset, &permit, root, Client { cluster: &cluster, machine: &machine }).await?;
    let mut seen_clusters = BTreeSet::new();
    agents.retain(|agent| {
        (cluster.is_empty() || agent.cluster == cluster) && seen_clusters.insert(agent.cluster.clone())
    });
    agents.truncate(MAX_AGENTS);
    let endpoints = endpoints(&state, &agents, &cluster).await;

    // Create a key for each agent that answered, and record all keys in one audit entry.
    let now = state.issuer.clock.now();
    let mut expires_at = now + Duration::from_secs(ttl);
    let action = AuditAction::of_fleet("create", "accesskeys", &format!("{namespace}/{name}"));
    let mut audit_entry = Origin::of(&extensions).entry(&action, 200, now);
    let mut items = Vec::new();
    for (agent, endpoint) in agents.iter().zip(endpoints) {
        let Some(endpoint) = endpoint else { continue };
        // Each agent learns the secret of its key, so no two agents may share a key.
        let key = AccessKey::new(&extensions, datasets.clone(), now, expires_at)?;
        expires_at = key.expires;
        audit_entry.add(&format!("cluster/{}", agent.cluster));
        items.push(json!({
            "cluster": agent.cluster,
            "url": endpoint.url,
            "socket": agent.local.then_some(endpoint.socket),
            "cached": agent.cached,
            "accessKeyId": key.seal(&state.objects.vault, &agent.cluster)?,
            "secretAccessKey": key.secret,
        }));
    }
    if !items.is_empty() {
        state.objects.store.txn(Txn { audit: vec![audit_entry], ..Txn::default() }).await?;
    }
    Ok(Json(json!({
        "root": root,
        "bucket": namespace,
        "prefix": reference.map_or_else(|| format!("{name}/"), |reference| format!("{name}@{reference}/")),
        "region": "us-east-1",
        "expiresAt": expires_at,
        "items": items,
    })))
}

/// Asks the agents for their endpoints, and returns one item for each agent, in order. An item is `None` if the agent
/// did not answer in time, or the reader could not connect to its endpoint.
async fn endpoints(state: &RoutesState, agents: &[Candidate], requested_cluster: &str) -> Vec<Option<ReadEndpoint>> {
    let questions = agents.iter().map(|agent| async move {
        // A loopback endpoint is usable from the agent's own machine, or by a user who names the cluster and may have a
        // tunnel to it.
        endpoint(state, &agent.cluster)
            .await
            .filter(|endpoint| agent.local || agent.cluster == requested_cluster || !endpoint.is_loopback())
    });
    without_stragglers(questions.collect()).await
}

/// Awaits the questions concurrently and returns the answers in the same order, with `None` for a late one. After the
/// first `Some` answer, the others get only [`STRAGGLER_TIMEOUT`] to arrive.
async fn without_stragglers<T>(questions: Vec<impl Future<Output = Option<T>>>) -> Vec<Option<T>> {
    let mut pending = FuturesUnordered::new();
    let mut answers = Vec::new();
    for (at, question) in questions.into_iter().enumerate() {
        pending.push(async move { (at, question.await) });
        answers.push(None);
    }
    let mut deadline = Instant::now() + ASK_TIMEOUT;
    while let Ok(Some((at, answer))) = timeout_at(deadline, pending.next()).await {
        if answer.is_some() {
            deadline = deadline.min(Instant::now() + STRAGGLER_TIMEOUT);
        }
        answers[at] = answer;
    }
    answers
}

/// Asks a cluster's agent where it serves direct reads. Returns `None` if the agent serves none or does not answer.
async fn endpoint(state: &RoutesState, cluster: &str) -> Option<ReadEndpoint> {
    serde_json::from_slice(&ask(state, cluster, Question::DescribeEndpoint(DescribeEndpoint {})).await.ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates two agents, each given as its delay in seconds and its answer. Returns the answers that were
    /// collected, and how many seconds that took.
    async fn answers(agents: [(u64, Option<char>); 2]) -> (Vec<Option<char>>, u64) {
        let started = Instant::now();
        let questions = agents.map(|(seconds, answer)| async move {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            answer
        });
        (without_stragglers(questions.into()).await, started.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_agent_is_awaited_long_only_if_no_other_answers() {
        assert_eq!(answers([(1, Some('a')), (0, Some('b'))]).await, (vec![Some('a'), Some('b')], 1));
        assert_eq!(answers([(60, Some('a')), (1, Some('b'))]).await, (vec![None, Some('b')], 3));
        assert_eq!(answers([(60, Some('a')), (1, None)]).await, (vec![None, None], 10));
    }
}
