//! ② A hub's lease: liveness and leader election.
//!
//! A hub keeps one lease alive and attaches its member entry to it, plus the leader key if there is no leader. Both
//! disappear when a dead hub's lease expires, or when a stopping hub revokes it. The term is the leader key's create
//! revision, so it increases with every election.
//!
//! Invariant: a hub considers itself leader only while, by its own clock, the lease cannot have expired. A process can
//! still be paused between checking and acting, so a leader's writes are conditional, as with any store.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::compatibility::PROTOCOL;
use fluvial_base::store::Revision;
use fluvial_raft::store::{Leadership, StoreError};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::context::Inner;
use crate::link::{Current, RequestKind};
use crate::meta::{HubEntry, Leader};
use crate::wire::{Write, absent, delete, put, unchanged};

/// The lease's TTL, comfortably longer than an etcd election (1 to 2 s).
const LEASE: Duration = Duration::from_secs(5);
/// The keep-alive interval.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The keep-alive timeout.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_millis(1500);
/// A leader steps down this long before its lease can expire.
const MARGIN: Duration = Duration::from_secs(1);
/// The delay before requesting a lease again.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The timeout for revoking the lease at shutdown.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps this hub's lease alive until shutdown.
pub(crate) async fn run(inner: Arc<Inner>, cancel: CancellationToken) {
    while !cancel.is_cancelled() {
        if let Err(error) = hold(&inner, &cancel).await {
            tracing::warn!(error = %fluvial_base::reporting::causes::chain(&error), "this hub lost its etcd lease");
        }
        publish(&inner, None);
        let _ = cancel.run_until_cancelled(tokio::time::sleep(RETRY_DELAY)).await;
    }
}

/// Acquires a lease, renews it until `cancel` fires, and then revokes it. Returns an error if the lease is lost.
async fn hold(inner: &Inner, cancel: &CancellationToken) -> Result<(), StoreError> {
    let asked_at = Instant::now();
    let lease = grant(inner).await?;
    let mut good_until = asked_at + LEASE - MARGIN;
    let outcome = keep_lease_alive(inner, lease, &mut good_until, cancel).await;
    publish(inner, None);
    if outcome.is_ok() {
        let call = |current: Arc<Current>| async move { current.leases.clone().revoke(lease).await };
        // If revoking fails, the lease expires anyway.
        let _ = inner.link.call(Instant::now() + REVOKE_TIMEOUT, RequestKind::Read, call).await;
    }
    outcome
}

/// Registers this hub, and then renews the lease and campaigns for leadership until cancelled. Each renewal advances
/// `good_until`. Fails once the lease may have expired.
async fn keep_lease_alive(
    inner: &Inner,
    lease: i64,
    good_until: &mut Instant,
    cancel: &CancellationToken,
) -> Result<(), StoreError> {
    register(inner, lease, *good_until).await?;
    let mut tick = tokio::time::interval(KEEP_ALIVE_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut meta = inner.meta.subscribe();
    loop {
        // This hub may act as the leader only while its lease is certainly valid.
        publish(inner, (Instant::now() < *good_until).then_some(lease));
        let leader = meta.borrow_and_update().leader;
        // If the outcome of the campaign is unknown, the watch will show who became leader.
        match campaign(inner, leader, lease, *good_until).await {
            Ok(()) | Err(StoreError::UnknownOutcome { .. }) => {}
            Err(error) => tracing::debug!(%error, "cannot acquire leadership"),
        }
        // Wait for shutdown, a change of the metadata, or the time for the next renewal.
        tokio::select! {
            () = cancel.cancelled() => return Ok(()),
            changed = meta.changed() => if changed.is_err() { return Ok(()) },
            _ = tick.tick() => {
                let renewal_start = Instant::now();
                // Do not wait past the lease's expiry, or this hub would stay leader without one.
                match keep_alive(inner, lease, (renewal_start + KEEP_ALIVE_TIMEOUT).min(*good_until)).await {
                    Ok(true) => *good_until = renewal_start + LEASE - MARGIN,
                    Ok(false) => return Err(StoreError::unavailable("the etcd lease has expired")),
                    Err(error) if Instant::now() >= *good_until => return Err(error),
                    Err(error) => tracing::debug!(%error, "lease keep-alive was not confirmed"),
                }
            }
        }
    }
}

/// Obtains a new lease from etcd, and returns its id.
async fn grant(inner: &Inner) -> Result<i64, StoreError> {
    let ttl = i64::try_from(LEASE.as_secs()).unwrap_or(5);
    let call = |current: Arc<Current>| async move { current.leases.clone().grant(ttl, None).await };
    // Safe to retry: a lease whose grant response was lost simply expires.
    Ok(inner.link.call(inner.deadline(), RequestKind::Read, call).await?.id())
}

/// Renews the lease, and returns whether it is still valid.
async fn keep_alive(inner: &Inner, lease: i64, deadline: Instant) -> Result<bool, StoreError> {
    let call = |current: Arc<Current>| async move {
        // Opening the stream renews the lease once.
        match current.leases.clone().keep_alive(lease).await {
            Ok(_) => Ok(true),
            Err(etcd_client::Error::LeaseKeepAliveError(_)) => Ok(false),
            Err(error) => Err(error),
        }
    };
    inner.link.call(deadline, RequestKind::Read, call).await
}

/// Writes this hub's member entry under `lease`. Fails if the hub was removed from the fleet.
async fn register(inner: &Inner, lease: i64, deadline: Instant) -> Result<(), StoreError> {
    let entry = HubEntry { id: inner.id, address: inner.address.clone(), protocol: PROTOCOL };
    let value = serde_json::to_vec(&entry).map_err(StoreError::storage)?;
    let success = vec![put(inner.keys.hub(inner.id), value, lease)];
    let compare = vec![absent(inner.keys.removed(inner.id))];
    let request = Write::new(compare, success);
    if inner.write(request, deadline).await?.succeeded() {
        return Ok(());
    }
    Err(StoreError::unavailable("this hub was removed from the fleet"))
}

/// Tries to become the leader if there is none. If a previous process of this hub still holds the leader key, the key
/// is deleted instead, so that a new election follows.
async fn campaign(inner: &Inner, leader: Option<Leader>, lease: i64, deadline: Instant) -> Result<(), StoreError> {
    let key = inner.keys.meta("leader");
    let (compare, success) = match leader {
        // We hold the data directory's lock, so this hub's previous process is dead.
        Some(old) if old.id == inner.id && old.lease != lease => (unchanged(key.clone(), old.created), delete(key)),
        Some(_) => return Ok(()),
        // The watch has not caught up, so there may be a leader we do not know of.
        None if !*inner.caught_up.borrow() => return Ok(()),
        None if inner.yields_until.borrow().is_some_and(|until| Instant::now() < until) => return Ok(()),
        None => (absent(key.clone()), put(key, inner.id.to_string(), lease)),
    };
    let request = Write::new(vec![compare, absent(inner.keys.removed(inner.id))], vec![success]);
    inner.write(request, deadline).await.map(|_| ())
}

/// Tells this process's subscribers who the leader is. This hub counts as the leader only if the leader key is attached
/// to `lease`.
///
/// Without a lease, no leader is published, because the hub may be cut off and would miss a change.
fn publish(inner: &Inner, lease: Option<i64>) {
    let leader = if lease.is_some() { inner.meta.borrow().leader } else { None };
    let latest = Leadership {
        leader: leader.map(|leader| leader.id),
        is_self: leader.is_some_and(|leader| leader.id == inner.id && Some(leader.lease) == lease),
        term: leader.map_or(Revision(0), |leader| leader.created).0,
    };
    inner.leadership.send_if_modified(|current| {
        // Without a leader the term is unchanged.
        let latest = Leadership { term: latest.term.max(current.term), ..latest };
        std::mem::replace(current, latest) != latest
    });
}
