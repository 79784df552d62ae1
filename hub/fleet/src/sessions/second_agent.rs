//! Reports, in the log and in an Event, an agent that was refused because its cluster already has an agent.

use fluvial_base::helpers::text::printable;
use fluvial_base::store::{Op, Txn};
use fluvial_hub_core::clock::begin;
use fluvial_hub_core::defaults::DEFAULT_NAMESPACE;
use fluvial_hub_core::objects::{ObjectError, Objects};
use fluvial_kinds::kinds::core::{Event, EventSource, ObjectReference};
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::protocol::report::AgentReport;
use fluvial_raft::store::Consistency;
use jiff::{SignedDuration, Timestamp};

use super::context::SessionContext;

/// The minimum time between two reports, since a refused agent keeps trying.
const INTERVAL: SignedDuration = SignedDuration::from_mins(1);
/// How long after its last refusal a second agent is assumed to be still trying to connect.
const RECENT: SignedDuration = SignedDuration::from_mins(3);

fn event_name(cluster: &str) -> String {
    format!("{cluster}.agentrefused")
}

async fn last_event(objects: &Objects, cluster: &str) -> Result<Option<Event>, ObjectError> {
    let found = objects.get::<Event>(DEFAULT_NAMESPACE, &event_name(cluster), Consistency::Stale).await?;
    Ok(found.map(|stored| stored.object))
}

/// Returns when a second agent of `cluster` was last refused. `None` if there was no refusal within `RECENT`, or if the
/// store cannot be read.
pub async fn second_agent_refused_at(objects: &Objects, cluster: &str, now: Timestamp) -> Option<Timestamp> {
    let event = last_event(objects, cluster).await.ok().flatten()?;
    event.last_timestamp.filter(|at| now.duration_since(*at) < RECENT)
}

/// Reports that the agent which sent `agent` was refused with `reason`.
pub(super) async fn report(context: &SessionContext, cluster: &str, agent: &AgentReport, reason: &str) {
    if let Err(error) = record(context, cluster, agent, reason).await {
        tracing::debug!(error = &error as &dyn std::error::Error, "the event of a refused agent was not stored");
    }
}

/// Logs the refusal of a second agent and writes the cluster's `AgentRefused` Event, at most once per `INTERVAL`.
async fn record(context: &SessionContext, name: &str, agent: &AgentReport, reason: &str) -> Result<(), ObjectError> {
    let objects = &context.objects;
    let now = context.issuer.clock.now();
    let previous_event = last_event(objects, name).await?.unwrap_or_default();
    if previous_event.last_timestamp.is_some_and(|at| now.duration_since(at).abs() < INTERVAL) {
        return Ok(());
    }
    let node = printable(agent.nodes.first().map_or("", |node| node.node.as_str()));
    let message = format!("refused an agent on node \"{node}\": {reason}");
    tracing::warn!(cluster = name, "{message}");
    let Some(cluster) = objects.get::<Cluster>("", name, Consistency::Stale).await? else { return Ok(()) };
    let owner = cluster.object.as_owner();
    let mut event = Event {
        api_version: Event::INFO.api_version(),
        kind: Event::INFO.kind.to_owned(),
        involved_object: ObjectReference {
            api_version: owner.api_version.clone(),
            kind: owner.kind.clone(),
            name: owner.name.clone(),
            uid: owner.uid.clone(),
            ..ObjectReference::default()
        },
        reason: "AgentRefused".to_owned(),
        message,
        event_type: "Warning".to_owned(),
        count: previous_event.count.saturating_add(1),
        first_timestamp: previous_event.first_timestamp.or(Some(now)),
        last_timestamp: Some(now),
        source: EventSource { component: "fluvial-hub".to_owned(), host: String::new() },
        ..Event::default()
    };
    event.metadata.name = event_name(name);
    DEFAULT_NAMESPACE.clone_into(&mut event.metadata.namespace);
    begin(&mut event.metadata, now);
    event.metadata.owner_references = vec![owner];
    let ops = vec![Op::Put { key: event.key(), value: objects.encode(&event)? }];
    objects.txn(Txn { ops, ..Txn::default() }).await.map(drop)
}
