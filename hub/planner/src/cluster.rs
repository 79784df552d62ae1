//! ⑧ Reconciles a cluster's liveness state and its removal.
//!
//! Removal has a deadline. The cluster's work is unassigned first, so that its agent can clean up while still
//! authorized. Once nothing is cached there or the deadline passes, one transaction deletes the Cluster object and
//! revokes its certificates. If assignments are left at the deadline, the certificates are also revoked before those
//! assignments are removed, because that removal may fail.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use fluvial_base::cache::DatasetKey;
use fluvial_base::store::{Op, Revision};
use fluvial_certs::identity::Identity;
use fluvial_hub_core::audit::AuditAction;
use fluvial_hub_core::objects::ObjectError;
use fluvial_hub_core::registrations::Registrar;
use fluvial_hub_core::revocations::{self, NodeRevocation, Revocation};
use fluvial_kinds::kinds::fleet::cluster::{CLUSTER_FINALIZER, Cluster, ClusterState};
use fluvial_kinds::resource::Resource;
use fluvial_model::fleet::liveness;
use fluvial_model::protocol::desired::{LeaveWork, Work};
use fluvial_model::protocol::report::Report;
use fluvial_raft::store::Consistency;
use jiff::Timestamp;
use tracing::{info, warn};

use super::apply::{Change, UNASSIGN_BATCH};
use super::context::PlannerContext;
use super::event::{self, Notice};
use super::failures::Failures;
use super::informer::{InformerCache, NamespacedName, QueueItem, Revisioned};

/// How long a cluster that is being removed may take to clean up before it is cut off.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(30);
/// The age at which a live cluster's `lastSeen` is written again, even if nothing else in its status has changed.
const LAST_SEEN_INTERVAL: Duration = Duration::from_secs(45);
/// The number of one-second ticks over which the refreshes of `lastSeen` are spread, so that it is never more than a
/// minute old.
const LAST_SEEN_SPREAD: usize = 15;
/// The platform name reported by agents that manage an API server.
const KUBERNETES: &str = "kubernetes";
/// Cluster statuses written per transaction, at about 1 KiB each.
const STATUS_BATCH: usize = 100;
/// Changes of state written per transaction. Each may come with an Event, and etcd allows 128 writes by default.
const TRANSITION_BATCH: usize = 50;
/// Attempts per batch; each retry drops the cluster that conflicted.
const STATUS_ATTEMPTS: usize = 5;
/// The number of nodes revoked in one transaction, which fits the limits of any store. The write queues the cluster
/// again, so the remaining nodes follow.
const REVOKE_BATCH: usize = 25;

/// Updates every cluster's liveness state. `time_as_leader` is how long this hub has been the leader.
pub(super) async fn update_liveness(
    context: &PlannerContext,
    informer: &InformerCache,
    failures: &mut Failures,
    time_as_leader: Duration,
) -> Result<(), ObjectError> {
    let now = context.clock.now();
    // Find the clusters whose state or generation has changed, and those that need only a fresher `lastSeen`.
    let mut transitions: Vec<LivenessUpdate<'_>> = Vec::new();
    let mut refreshes: Vec<LivenessUpdate<'_>> = Vec::new();
    for (name, cluster) in &informer.clusters {
        let Some(revision) = informer.cluster_revisions.get(name) else { continue };
        let old_state = cluster.state();
        let silence = context.liveness.time_since_heartbeat(name);
        // Heartbeats are recorded by name. Until this Cluster's agent has reported, any heartbeat belongs to an earlier
        // Cluster of the same name.
        let has_agent =
            cluster.status.as_ref().is_some_and(|status| !status.instance.is_empty() || !status.platform.is_empty());
        let silence = if has_agent || old_state != ClusterState::Pending { silence } else { None };
        let is_leaving = cluster.metadata.deletion_timestamp.is_some();
        let protocol = cluster.status.as_ref().and_then(|status| status.protocol);
        let state = if is_leaving {
            ClusterState::Leaving
        } else {
            liveness::state(old_state, protocol, silence, time_as_leader)
        };
        let update = LivenessUpdate { cluster, revision: *revision, state, silence };
        let last_seen = cluster.status.as_ref().and_then(|s| s.last_seen);
        let is_alive = silence.is_some_and(|silence| silence < liveness::SUSPECT_AFTER);
        let is_observed =
            cluster.status.as_ref().is_some_and(|status| status.observed_generation == cluster.metadata.generation);
        if state != old_state || !is_observed {
            transitions.push(update);
        } else if is_alive
            && last_seen.is_none_or(|last_seen| now.duration_since(last_seen).unsigned_abs() >= LAST_SEEN_INTERVAL)
        {
            refreshes.push(update);
        }
    }

    // Refresh only the oldest on each tick, so that the whole fleet is not written together.
    refreshes.sort_by_key(|update| update.cluster.status.as_ref().and_then(|s| s.last_seen));
    refreshes.truncate((informer.clusters.len() / LAST_SEEN_SPREAD).max(STATUS_BATCH));

    // Write in batches. A permanent failure of a single cluster is reported and does not stop the others.
    let mut batches: VecDeque<_> = transitions.chunks(TRANSITION_BATCH).chain(refreshes.chunks(STATUS_BATCH)).collect();
    while let Some(batch) = batches.pop_front() {
        match (write_batch(context, batch, now).await, batch) {
            (outcome, [single_update]) => {
                failures
                    .isolate(context, QueueItem::Cluster(single_update.cluster.metadata.name.clone()), outcome)
                    .await?;
            }
            // Halve a batch that is too large: clusters with thousands of nodes do not fit into one transaction
            // together.
            (Err(error), _) if error.is_permanent() => batches.extend(batch.chunks(batch.len().div_ceil(2))),
            (outcome, _) => outcome?,
        }
    }
    Ok(())
}

/// Writes the updates. A cluster that its agent updated concurrently is left to the next tick, so that it does not
/// delay the others.
async fn write_batch(
    context: &PlannerContext,
    batch: &[LivenessUpdate<'_>],
    now: Timestamp,
) -> Result<(), ObjectError> {
    let mut batch: Vec<&LivenessUpdate<'_>> = batch.iter().collect();
    for _ in 0..STATUS_ATTEMPTS {
        let Some(conflict) = write(context, &batch, now).await? else { break };
        batch.retain(|update| update.cluster.key() != conflict);
    }
    Ok(())
}

/// A pending liveness update for one cluster.
struct LivenessUpdate<'a> {
    cluster: &'a Cluster,
    revision: Revision,
    state: ClusterState,
    silence: Option<Duration>,
}

impl LivenessUpdate<'_> {
    /// The Event for administrators, if the update means that the cluster is lost or has come back.
    fn notice(&self) -> Option<Notice<'static>> {
        match (self.cluster.state(), self.state) {
            (ClusterState::Unreachable, ClusterState::Ready | ClusterState::NeedsUpgrade) => Some(Notice {
                reason: "Reconnected",
                message: "the cluster's agent is connected again",
                is_warning: false,
            }),
            (ClusterState::Ready | ClusterState::Suspect | ClusterState::NeedsUpgrade, ClusterState::Unreachable) => {
                Some(Notice {
                    reason: "Unreachable",
                    message: "the cluster's agent has stopped responding",
                    is_warning: true,
                })
            }
            _ => None,
        }
    }
}

/// Writes the clusters' liveness states, with Events for lost and reconnected clusters, in one transaction. Returns the
/// key of a cluster that changed concurrently; nothing is written then.
async fn write(
    context: &PlannerContext,
    updates: &[&LivenessUpdate<'_>],
    now: Timestamp,
) -> Result<Option<String>, ObjectError> {
    let mut change = Change::default();
    for update in updates {
        let LivenessUpdate { cluster, revision, state, silence } = update;
        let mut object = (*cluster).clone();
        let mut status = object.status.take().unwrap_or_default();
        liveness::enter(&mut status, *state, now);
        status.observed_generation = cluster.metadata.generation;
        if let Some(silence) = silence {
            status.last_seen = now.checked_sub(*silence).ok();
        }
        object.status = Some(status);
        change.put(context, &object, Some(*revision))?;
        if let Some(notice) = update.notice() {
            event::record(context, &mut change, "", cluster.as_owner(), notice)?;
        }
    }

    // Commit, and log the changes of state unless there was a conflict.
    let conflict = change.commit_or_conflict(context).await?;
    for update in updates.iter().filter(|update| conflict.is_none() && update.state != update.cluster.state()) {
        let cluster = &update.cluster.metadata.name;
        let from = update.cluster.state().as_str();
        let to = update.state.as_str();
        match update.notice() {
            // A reconnection is logged as a warning too, so that a log that shows the loss also shows its end.
            Some(notice) => warn!(cluster, from, to, "{}", notice.message),
            None => info!(cluster, from, to, "cluster state"),
        }
    }
    Ok(conflict)
}

/// Revokes a cluster's removed nodes, and finalizes a cluster that is being deleted.
pub(super) async fn reconcile(
    context: &PlannerContext,
    informer: &mut InformerCache,
    name: &str,
) -> Result<(), ObjectError> {
    let (Some(cluster), Some(revision)) = (informer.clusters.get(name), informer.cluster_revisions.get(name)) else {
        return Ok(());
    };
    if !cluster.spec.revoked_nodes.is_empty() {
        return revoke_nodes(context, cluster, *revision).await;
    }
    let Some(deleted_at) = cluster.metadata.deletion_timestamp else { return Ok(()) };

    // Give the agent until the deadline to clean up. Send the request first: if its caches stay in use past the
    // deadline, the agent can then still finish after it has been cut off.
    let waited = context.clock.now().duration_since(deleted_at).unsigned_abs();
    let is_cleaned_up = request_cleanup(context, informer, cluster).await?;
    if waited < LEAVE_TIMEOUT && (may_still_clean(informer, name, cluster) || !is_cleaned_up) {
        return Ok(());
    }
    // The Cluster stays until the owners of its other finalizers have removed them.
    if cluster.metadata.finalizers.iter().any(|finalizer| finalizer != CLUSTER_FINALIZER) {
        return Ok(());
    }

    // Collect the ids of the cluster's remaining assignments and reports. The cleanup request (`leave/`) does not count
    // as work.
    let revision = *revision;
    let key = cluster.key();
    let operation_ids =
        informer.assignments.keys().chain(informer.reports.keys()).filter(|(cluster, _)| cluster == name);
    let operation_ids = operation_ids.map(|(_, id)| id.clone());
    let remaining_ids: BTreeSet<String> =
        informer.dataset_work.in_cluster(name).map(str::to_owned).chain(operation_ids).collect();
    let remaining_ids = Vec::from_iter(remaining_ids);
    let has_work = !remaining_ids.iter().all(|id| id.starts_with("leave/"));
    if !is_cleaned_up || has_work {
        warn!(
            cluster = name,
            assignments = remaining_ids.len(),
            "the cluster is being removed before its agent has cleaned up"
        );
    }
    let identity = Identity::Cluster { name: name.to_owned() };
    if has_work && waited >= LEAVE_TIMEOUT {
        // The agent is out of time. Revoke its certificate before its remaining work is unassigned.
        let mut change = Change::default();
        change.require_revision(key.clone(), Some(revision));
        revoke(context, &mut change, &identity, |before| Revocation { before }.to_bytes()).await?;
        change.commit(context).await?;
    }

    // Remove the remaining assignments in batches, since they may not fit into one transaction.
    for batch in remaining_ids.chunks(UNASSIGN_BATCH) {
        let mut change = Change::default();
        for id in batch {
            change.unassign(informer, name, id);
        }
        change.commit(context).await?;
    }
    // Deregistering the cluster's objects cannot be undone, so a deposed leader must not do it.
    context.still_leading().await.map_err(|source| ObjectError::Store { key: key.clone(), source })?;
    let registrar = Registrar { objects: &context.objects, clock: &context.clock, cluster: name };
    if let Err(error) = registrar.retain(&BTreeSet::new(), &BTreeSet::new()).await {
        // The Cluster is kept, so the planner's next round tries again.
        warn!(cluster = name, %error, "cannot deregister the cluster's objects");
        return Ok(());
    }
    // The Cluster is deleted last, so that an interrupted removal is taken up again.
    let mut change = Change::default();
    change.delete(key, revision);
    change.record(context, &AuditAction::of_fleet("delete", Cluster::INFO.plural, name));
    revoke(context, &mut change, &identity, |before| Revocation { before }.to_bytes()).await?;
    if change.commit(context).await? {
        info!(cluster = name, "cluster removed, its certificates are revoked");
    }
    Ok(())
}

/// Adds the revocation of all certificates issued to `identity` so far. `encode` builds the stored value from the
/// revocation's date.
async fn revoke(
    context: &PlannerContext,
    change: &mut Change,
    identity: &Identity,
    encode: impl FnOnce(Timestamp) -> Vec<u8>,
) -> Result<(), ObjectError> {
    let key = revocations::revocation_key(identity);
    let cutoff = revocations::cutoff(&*context.objects.store, identity, context.clock.now()).await;
    let cutoff = cutoff.map_err(|source| ObjectError::Store { key: key.clone(), source })?;
    for (key, revision) in cutoff.based_on {
        change.require_revision(key, revision);
    }
    change.record(context, &AuditAction::of_fleet("revoke", "certificates", &identity.path()));
    change.txn.ops.push(Op::Put { key, value: encode(cutoff.before) });
    Ok(())
}

/// Replaces entries of `spec.revokedNodes` with revocations, in one transaction.
async fn revoke_nodes(context: &PlannerContext, cluster: &Cluster, revision: Revision) -> Result<(), ObjectError> {
    let mut change = Change::default();
    let mut updated_cluster = cluster.clone();
    let mut revoked_nodes = Vec::new();
    for (node, &requested_at) in cluster.spec.revoked_nodes.iter().take(REVOKE_BATCH) {
        updated_cluster.spec.revoked_nodes.remove(node);
        let identity = Identity::Node { cluster: cluster.metadata.name.clone(), name: node.clone() };
        let key = revocations::revocation_key(&identity);
        let stored = context.objects.store.get(&key, Consistency::Linearizable).await;
        let stored = stored.map_err(|source| ObjectError::Store { key, source })?;
        // Skip a request that an earlier revocation has already fulfilled.
        if stored.is_some_and(|kv| NodeRevocation::fulfils(&kv.value, requested_at)) {
            continue;
        }
        let encode = |before| NodeRevocation { before, requested: Some(requested_at) }.to_bytes();
        revoke(context, &mut change, &identity, encode).await?;
        revoked_nodes.push(node);
    }
    updated_cluster.metadata.generation += 1;
    change.put(context, &updated_cluster, Some(revision))?;
    if change.commit(context).await? {
        for node in revoked_nodes {
            info!(cluster = cluster.metadata.name, node, "a node's certificates are revoked");
        }
    }
    Ok(())
}

/// Asks a leaving cluster's agent to remove Fluvial's Kubernetes objects and external engines. Returns true once it
/// reports them gone, or if there is nothing to remove or it never connected.
async fn request_cleanup(
    context: &PlannerContext,
    informer: &InformerCache,
    cluster: &Cluster,
) -> Result<bool, ObjectError> {
    let status = cluster.status.clone().unwrap_or_default();
    let has_engines = status.engines.iter().any(|name| fluvial_model::engines::definition(name).is_some());
    if (status.platform != KUBERNETES && !has_engines) || status.last_seen.is_none() {
        return Ok(true);
    }
    let name = cluster.metadata.name.clone();
    let uid = cluster.metadata.uid.clone();
    let work = Work::Leave(LeaveWork { cluster: DatasetKey { namespace: String::new(), name: name.clone(), uid } });
    let key = (name, work.id());
    let mut change = Change::default();
    change.assign(&cluster.metadata.name, &work, informer.assignments.get(&key))?;
    change.commit(context).await?;
    let report = informer.reports.get(&key).map(|stored| &stored.report);
    Ok(matches!(report, Some(Report::Leave(leave)) if leave.left))
}

/// Whether a leaving cluster's agent may still have something to clean up: assigned work that does more than read, or
/// cached bytes.
///
/// This also holds until the cluster's state is `Leaving`. It never holds for an agent that has never connected.
fn may_still_clean(informer: &InformerCache, name: &str, cluster: &Cluster) -> bool {
    let status = cluster.status.clone().unwrap_or_default();
    if status.last_seen.is_none() {
        return false;
    }
    // Waiting is enough: the dataset controller unassigns caches once the cluster is Leaving, and migrations end on
    // their own.
    let is_assigned = |id: &str| informer.dataset_work.get(name, id).is_some_and(|piece| piece.assigned.is_some());
    let has_work = |((assignee, _), work): (&NamespacedName, &Revisioned<Work>)| {
        assignee == name && !matches!(work.value, Work::Leave(_))
    };
    let only_reads = |id: &str| matches!(id.split_once('/'), Some(("scan" | "contents" | "digests", _)));
    let is_busy = informer.assignments.iter().any(has_work)
        || informer.dataset_work.in_cluster(name).any(|id| !only_reads(id) && is_assigned(id));
    is_busy || status.used_bytes > 0 || status.state != ClusterState::Leaving
}
