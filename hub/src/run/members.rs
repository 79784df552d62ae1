//! Membership reconciliation on the leader: adds admitted hubs and removes departing ones.
//!
//! Joining only records a hub (`/system/hubs/ID`). The leader polls it until it answers with the right identity, and
//! then adds it: first as a learner, then as a voter (over etcd a hub registers itself). A departing hub is removed,
//! and then one transaction revokes its certificates and deletes its record. The order matters because a store of two
//! hubs needs both to remove one. A departing leader first transfers leadership, and its successor removes it.
//!
//! Invariant: the removal of a hub begins before its deadline or is cancelled. It begins only while a majority of the
//! remaining voters answers.

use std::collections::HashMap;
use std::time::Duration;

use fluvial_base::store::{Op, Txn, TxnOutcome};
use fluvial_certs::identity::Identity;
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::clock::SharedClock;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::revocations::{Revocation, revocation_key};
use fluvial_hub_fleet::hub_registry::{AdmittedHub, admitted_hubs, hub_key};
use fluvial_hub_fleet::peers::{DialError, Dialler};
use fluvial_raft::consensus::membership::{MembershipError, Role};
use fluvial_raft::store::{Consistency, Store as _, StoreError};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use thiserror::Error;

use crate::run::store::HubStore;

/// Reconcile interval.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for one leadership transfer attempt.
const HAND_OVER: Duration = Duration::from_secs(3);

/// Why a membership change failed.
#[derive(Debug, Error)]
enum MemberError {
    #[error("reading the desired membership")]
    Store(#[from] StoreError),
    #[error("calling hub {id}")]
    Call {
        id: u64,
        #[source]
        source: DialError,
    },
    #[error("completing a membership change that a previous leader left incomplete")]
    Settle(#[source] MembershipError),
    #[error("changing the membership of hub {id}")]
    Change {
        id: u64,
        #[source]
        source: MembershipError,
    },
}

/// Keeps the store's membership in line with the admitted hubs, whenever this hub (`own`) is the leader. Runs until the
/// store shuts down.
pub(super) async fn keep(own: u64, store: HubStore, objects: Objects, dialler: Dialler, clock: SharedClock) {
    let mut leadership = store.leadership();
    loop {
        if leadership.wait_for(|state| state.is_self).await.is_err() {
            return;
        }
        if let Err(error) = reconcile_once(own, &store, &objects, &dialler, &clock).await {
            tracing::debug!(error = &error as &dyn std::error::Error, "membership is not yet in the desired state");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// One round of bringing the store's membership in line with the admitted hubs: adds new hubs, removes departing ones,
/// and cancels overdue removals. Returns the first error.
async fn reconcile_once(
    own_id: u64,
    store: &HubStore,
    objects: &Objects,
    dialler: &Dialler,
    clock: &SharedClock,
) -> Result<(), MemberError> {
    if store.settle_members().await.map_err(MemberError::Settle)? {
        tracing::info!("completed a membership change that a previous leader left incomplete");
    }
    let role_by_id: HashMap<_, _> = store.members().into_iter().map(|member| (member.id, member.role)).collect();
    let hubs = admitted_hubs(objects, Consistency::Stale).await?;
    let mut first_error = None;
    let mut is_leaving_itself = false;
    for hub in hubs {
        let keeps_quorum = hub.leaving && quorum_remains(own_id, hub.id, store, dialler).await;
        // Earlier versions stored no deadline; treat such a removal as expired.
        let is_overdue = hub.removal_deadline.is_none_or(|deadline| deadline <= clock.now());
        // Decide by whether the hub is leaving, and by its current role, which is `None` if it is not a member.
        let outcome = match (hub.leaving, role_by_id.get(&hub.id)) {
            (false, Some(Role::Voter)) => Ok(()),
            (false, _) if store.registers_itself() => Ok(()),
            (false, _) => add(store, dialler, &hub).await,
            (true, Some(_)) if is_overdue => cancel_removal(objects, clock, &hub).await,
            (true, Some(_)) if !keeps_quorum => Ok(()),
            // A leader does not remove itself. It hands over below, and its successor removes it.
            (true, _) if hub.id == own_id => {
                is_leaving_itself = true;
                Ok(())
            }
            (true, role) => remove(store, objects, clock, &hub, role.is_some()).await,
        };
        // One unreachable hub must not block the others.
        if let Err(error) = outcome {
            first_error.get_or_insert(error);
        }
    }
    if is_leaving_itself {
        // Hand over last, because joining hubs must become voters before this hub leaves. While there is no other
        // voter, each round tries again.
        store.hand_over(HAND_OVER).await;
    }
    first_error.map_or(Ok(()), Err)
}

/// Whether a majority of the voters other than `leaving_id` answers. Without that majority, the membership change
/// would stop halfway and block all writes until the missing hubs came back.
async fn quorum_remains(own_id: u64, leaving_id: u64, store: &HubStore, dialler: &Dialler) -> bool {
    // With etcd, the hubs form no quorum of their own.
    if store.registers_itself() {
        return true;
    }
    let voters = store.members().into_iter().filter(|member| member.role == Role::Voter && member.id != leaving_id);
    let mut probes = FuturesUnordered::new();
    for voter in voters {
        probes.push(async move { voter.id == own_id || dialler.probe(voter.id, &voter.address).await.is_ok() });
    }
    // Stop as soon as a majority has answered, without waiting for the others.
    let mut answers_needed = probes.len() / 2 + 1;
    while answers_needed > 0 {
        let Some(answered) = probes.next().await else { return false };
        answers_needed -= usize::from(answered);
    }
    true
}

/// Marks a hub as staying, because its removal has not begun by its deadline.
async fn cancel_removal(objects: &Objects, clock: &SharedClock, hub: &AdmittedHub) -> Result<(), MemberError> {
    let key = hub_key(hub.id);
    let Some(stored) = objects.store.get(&key, Consistency::Linearizable).await? else { return Ok(()) };
    let corrupt = |_| StoreError::Corrupt { what: format!("the hub at {key}") };
    if serde_json::from_slice::<AdmittedHub>(&stored.value).map_err(corrupt)? != *hub {
        // The removal was requested again, with a new deadline.
        return Ok(());
    }
    let stays = AdmittedHub { leaving: false, removal_deadline: None, ..hub.clone() };
    let value = serde_json::to_vec(&stays).map_err(corrupt)?;
    let mut txn = Txn::replace(key, stored.mod_revision, value);
    let act = AuditAction::of_fleet("cancel", "hubs", &hub.id.to_string());
    txn.audit.push(Origin::system("members").entry(&act, 200, clock.now()));
    if let TxnOutcome::Committed { .. } = objects.store.txn(txn).await? {
        tracing::warn!(id = hub.id, "the removal of a hub could not begin before its deadline and is cancelled");
    }
    Ok(())
}

/// Adds a hub as a member, once it answers with the right identity.
async fn add(store: &HubStore, dialler: &Dialler, hub: &AdmittedHub) -> Result<(), MemberError> {
    let id = hub.id;
    dialler.probe(id, &hub.address).await.map_err(|source| MemberError::Call { id, source })?;
    store.add_member(id, &hub.address).await.map_err(|source| MemberError::Change { id, source })?;
    tracing::info!(id, address = hub.address, "a hub became a member");
    Ok(())
}

/// Removes a hub from the store's membership, and then deletes its record and revokes its certificates in one
/// transaction.
async fn remove(
    store: &HubStore,
    objects: &Objects,
    clock: &SharedClock,
    hub: &AdmittedHub,
    is_member: bool,
) -> Result<(), MemberError> {
    let id = hub.id;
    // With etcd, a hub that is down is not listed as a member but must still be kept from rejoining.
    if is_member || store.registers_itself() {
        store.remove_member(id).await.map_err(|source| MemberError::Change { id, source })?;
    }
    let Some(hub_record) = objects.store.get(&hub_key(id), Consistency::Linearizable).await? else { return Ok(()) };
    let mut txn = Txn::delete(hub_key(id), hub_record.mod_revision);
    let key = revocation_key(&Identity::Hub { id });
    txn.ops.push(Op::Put { key, value: Revocation { before: clock.now() }.to_bytes() });
    for (verb, resource, name) in
        [("delete", "hubs", id.to_string()), ("revoke", "certificates", Identity::Hub { id }.path())]
    {
        let action = AuditAction::of_fleet(verb, resource, &name);
        txn.audit.push(Origin::system("members").entry(&action, 200, clock.now()));
    }
    // A conflict is retried in the next round.
    objects.store.txn(txn).await?;
    tracing::info!(id, "a hub left");
    Ok(())
}
