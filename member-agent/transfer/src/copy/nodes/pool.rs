//! The machines that take part in a pass, and the queue of transfers that wait for one.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};

use fluvial_base::copies::transfer::Payload;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::path::RelativePath;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::cluster::Cluster;
use super::connection::Connection;
use super::leases::{HERE, Leases};
use crate::flow::{Flow, Limits, Load};

#[derive(Default)]
struct State {
    leases: Leases,
    nodes: HashMap<u64, Arc<Connection>>,
    /// The number of the machine that joined last.
    joined: u64,
    /// The files whose task failed or lost its connection. A node may still write them.
    in_doubt: HashSet<RelativePath>,
}

/// Assigns the transfers of a pass to this machine and to the nodes that help it.
pub struct Pool {
    pub cluster: Arc<dyn Cluster>,
    state: Mutex<State>,
    /// One queue for each [`Load`]. The transfer at the head of a queue holds its lock.
    gates: [tokio::sync::Mutex<()>; 2],
    changed: Notify,
}

/// Reserves capacity on one machine for one transfer.
pub struct Lease {
    /// The node that performs the transfer, or `None` for the local machine.
    pub node: Option<Arc<Connection>>,
    pool: Arc<Pool>,
    machine: u64,
    load: Load,
    bytes: u64,
    began: Instant,
}

impl Pool {
    /// Creates a pool that has only this machine, with these `limits`.
    pub(crate) fn new(cluster: Arc<dyn Cluster>, work: Payload, limits: Limits) -> Arc<Self> {
        let state =
            State { leases: Leases::new(work, limits.streams, limits.memory), joined: HERE, ..State::default() };
        Arc::new(Self { cluster, state: Mutex::new(state), gates: Default::default(), changed: Notify::new() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    /// Changes the state, and wakes the transfers that wait for a machine.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state());
        self.changed.notify_waiters();
        result
    }

    /// Adds a node to the pool. Returns the number to pass to `leave`.
    pub(super) fn join(&self, node: Arc<Connection>, memory: u64) -> u64 {
        self.change(|state| {
            state.joined += 1;
            state.leases.add(state.joined, memory);
            state.nodes.insert(state.joined, node);
            state.joined
        })
    }

    /// Removes a node from the pool, so that it gets no more transfers.
    pub(super) fn leave(&self, machine: u64) {
        self.change(|state| {
            state.leases.remove(machine);
            state.nodes.remove(&machine);
        });
    }

    /// Sets how many machines are expected, so that work is reserved for those that have not joined yet.
    pub fn expect(&self, machines: usize) {
        self.change(|state| state.leases.expected = machines);
    }

    /// How many machines take part, including this one.
    pub fn machines(&self) -> usize {
        self.state().nodes.len() + 1
    }

    /// How many machines take part or are expected to.
    pub fn shares(&self) -> usize {
        self.state().leases.shares()
    }

    /// Waits until some machine has room for a transfer of `bytes`, and reserves that room. Transfers of one kind are
    /// served in order.
    ///
    /// `flow` is the local machine's flow control, which sets the limit while that machine works alone.
    pub(crate) async fn lease(self: &Arc<Self>, flow: &Flow, load: Load, bytes: u64) -> Lease {
        let _first = self.gates[load as usize].lock().await;
        loop {
            let changed = self.changed.notified();
            let most_alone = if load == Load::File { flow.open_files() } else { flow.most_parts };
            if let Some(lease) = self.try_lease(load, bytes, most_alone) {
                return lease;
            }
            changed.await;
        }
    }

    /// Reserves room for a transfer on some machine, or returns `None` if all are busy. `most_alone` is the number of
    /// transfers that a machine may hold while it works alone.
    fn try_lease(self: &Arc<Self>, load: Load, bytes: u64, most_alone: usize) -> Option<Lease> {
        let mut state = self.state();
        let machine = state.leases.begin(load, bytes, most_alone)?;
        let node = state.nodes.get(&machine).cloned();
        Some(Lease { node, pool: self.clone(), machine, load, bytes, began: Instant::now() })
    }

    /// Records that a node may still write this file, because its task failed or its connection ended without an
    /// answer.
    pub fn doubt(&self, path: &RelativePath) {
        self.state().in_doubt.insert(path.clone());
    }

    /// Whether a node may still write this file, after a task that failed or got no answer.
    pub fn is_in_doubt(&self, path: &RelativePath) -> bool {
        self.state().in_doubt.contains(path)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.pool.change(|state| state.leases.end(self.machine, self.load, self.bytes, self.began.elapsed()));
    }
}
