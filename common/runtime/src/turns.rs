//! A semaphore at which tenants, such as users or namespaces, take turns.
//!
//! A free permit goes to the waiting tenant that holds the fewest, and among equals to the one that has waited longest
//! since its last turn. The waiters of one tenant are served in order.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

/// A semaphore with a fixed number of permits, which tenants take in turn. Clones share the permits.
#[derive(Debug, Clone)]
pub struct Turns(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    free: usize,
    keeps_headroom: bool,
    /// A counter that increases with each arrival and each turn, and so puts them in order.
    sequence: u64,
    /// The tenants that hold a permit or wait for one.
    tenants: BTreeMap<String, Tenant>,
}

#[derive(Debug, Default)]
struct Tenant {
    held: usize,
    /// The sequence number of the tenant's last turn, or of its arrival.
    waiting_since: u64,
    waiters: BTreeMap<u64, oneshot::Sender<()>>,
}

/// A permit of a `Turns` semaphore, which is released on drop.
#[derive(Debug)]
#[must_use]
pub struct Turn {
    turns: Turns,
    tenant: String,
    ticket: u64,
}

impl Turns {
    /// Creates a semaphore in which one tenant may take all permits, as long as no other tenant waits.
    pub fn new(permits: usize) -> Self {
        Self(Arc::new(Mutex::new(State {
            free: permits,
            keeps_headroom: false,
            sequence: 0,
            tenants: BTreeMap::new(),
        })))
    }

    /// Creates a semaphore that keeps permits free for newcomers, so that they seldom wait for slow work to end.
    ///
    /// A tenant gets another permit only while it holds fewer than are free. The first tenant thus gets half of the
    /// permits, and the next gets half of the rest.
    pub fn with_headroom(permits: usize) -> Self {
        let turns = Self::new(permits);
        turns.state().keeps_headroom = true;
        turns
    }

    pub fn free(&self) -> usize {
        self.state().free
    }

    /// Waits for a permit. Dropping the future leaves the queue. The caller must bound the number of waiters.
    pub async fn take(&self, tenant: &str) -> Turn {
        let (sender, granted) = oneshot::channel();
        let ticket = self.state().enqueue(tenant, sender);
        // Create the guard before waiting, so that dropping this future leaves the queue.
        let turn = Turn { turns: self.clone(), tenant: tenant.to_owned(), ticket };
        // The result can be ignored: the sender is dropped without a grant only when `turn` is dropped, which happens
        // later.
        let _ = granted.await;
        turn
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Queues a waiter of `tenant`, grants any free permits, and returns the ticket that identifies the waiter.
    fn enqueue(&mut self, tenant: &str, sender: oneshot::Sender<()>) -> u64 {
        self.sequence += 1;
        let ticket = self.sequence;
        let newcomer = || Tenant { waiting_since: ticket, ..Tenant::default() };
        self.tenants.entry(tenant.to_owned()).or_insert_with(newcomer).waiters.insert(ticket, sender);
        self.grant();
        ticket
    }

    /// Hands out free permits, each to the waiting tenant that holds the fewest and, among equals, has waited longest.
    fn grant(&mut self) {
        while self.free > 0 {
            let waiting = self.tenants.values_mut().filter(|tenant| !tenant.waiters.is_empty());
            let Some(next) = waiting.min_by_key(|tenant| (tenant.held, tenant.waiting_since)) else { return };
            if self.keeps_headroom && next.held >= self.free {
                return;
            }
            self.free -= 1;
            self.sequence += 1;
            next.held += 1;
            next.waiting_since = self.sequence;
            if let Some((_, waiter)) = next.waiters.pop_first() {
                // If the waiter has just given up, sending fails, and the waiter releases the permit itself.
                let _ = waiter.send(());
            }
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let state = &mut *self.turns.state();
        let Some(tenant) = state.tenants.get_mut(&self.tenant) else { return };
        // A ticket that is no longer queued was granted a permit, which is now released.
        if tenant.waiters.remove(&self.ticket).is_none() {
            tenant.held -= 1;
            state.free += 1;
        }
        if tenant.held == 0 && tenant.waiters.is_empty() {
            state.tenants.remove(&self.tenant);
        }
        state.grant();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn poll(waiter: &mut Pin<Box<impl Future<Output = Turn>>>) -> Option<Turn> {
        match waiter.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(turn) => Some(turn),
            Poll::Pending => None,
        }
    }

    #[test]
    fn tenants_alternate_however_long_their_queues_are() {
        let turns = Turns::new(1);
        let first = poll(&mut Box::pin(turns.take("first"))).unwrap();
        let mut waiters = ["a", "a", "a", "b", "b", "c"].map(|tenant| Box::pin(turns.take(tenant)));
        assert!(waiters.iter_mut().all(|waiter| poll(waiter).is_none()));
        drop(first);
        for next in [0, 3, 5, 1, 4, 2] {
            assert!(poll(&mut waiters[next]).is_some(), "{next}");
        }
        assert!(turns.state().tenants.is_empty());
    }

    #[test]
    fn busy_tenants_leave_headroom() {
        let turns = Turns::with_headroom(8);
        let fill = |tenant| std::iter::from_fn(|| poll(&mut Box::pin(turns.take(tenant)))).collect::<Vec<_>>();
        let held = ["a", "b", "c", "d", "e"].map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [4, 2, 1, 1, 0]);
    }

    #[test]
    fn a_waiter_that_leaves_before_or_after_its_grant_loses_no_place() {
        let turns = Turns::new(1);
        let first = poll(&mut Box::pin(turns.take("a"))).unwrap();
        let mut early = Box::pin(turns.take("b"));
        let mut late = Box::pin(turns.take("c"));
        assert!(poll(&mut early).is_none() && poll(&mut late).is_none());
        drop(early);
        drop(first);
        assert_eq!(turns.free(), 0);
        drop(late);
        assert_eq!(turns.free(), 1);
    }
}
