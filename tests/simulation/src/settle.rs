//! The end of a run: faults stop, and the system must recover within a deadline.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use fluvial_base::store::{Op, Txn};
use fluvial_raft::node::RaftStore;
use fluvial_raft::store::Store as _;
use tokio::task::JoinHandle;

use crate::agreement::agree;
use crate::clients::{Client, ask};
use crate::network::Calls;
use crate::shared::ServingNode;
use crate::world::World;

/// How long the store may take to recover after the last fault, in virtual milliseconds.
const RECOVERY_DEADLINE: u64 = 40_000;
/// How much longer agents may take to converge, in virtual milliseconds. An agent can be in a 30 s back-off.
const AGREED: u64 = 60_000;

impl World {
    /// Stops all faults and waits for recovery: one leader, and all members serving the same state.
    pub(crate) fn settle(&mut self) -> Result<(), String> {
        self.shared.trace.record(format_args!("the faults end"));
        self.later.clear();
        self.network.heal();
        self.network.set_calls(Calls::default());
        self.within.disks.borrow_mut().clear();
        let disk_fault_injected: Vec<u64> =
            self.machines.values().filter(|one| one.disk_fault_injected).map(|one| one.id).collect();
        for id in disk_fault_injected {
            self.crash_machine(id, true);
        }
        for id in self.machines.keys().copied().collect::<Vec<_>>() {
            self.start(id);
            if let Some(machine) = self.machines.get_mut(&id) {
                machine.asleep_until = 0;
            }
        }
        let deadline = self.now + RECOVERY_DEADLINE;
        let started = self.now;
        for _ in 0..2000 {
            self.tick()?;
        }
        self.shared.stopping.store(true, Ordering::Relaxed);
        let members = loop {
            for _ in 0..200 {
                self.tick()?;
            }
            if self.now > deadline {
                return Err(format!("no leader and no service {RECOVERY_DEADLINE} ms after the last fault"));
            }
            if let Some(members) = self.serves()? {
                break members;
            }
        };
        loop {
            let states: Result<Vec<_>, _> = members.iter().map(|(_, store)| store.state_digest()).collect();
            let states = states.map_err(|error| format!("the state cannot be read: {error}"))?;
            if states.windows(2).all(|pair| pair[0].entries == pair[1].entries) {
                if states.windows(2).any(|pair| pair[0].digest != pair[1].digest) {
                    return Err(format!("replicas differ at the same index: {states:?}"));
                }
                break;
            }
            if self.now > deadline {
                return Err(format!("replicas do not catch up: {states:?}"));
            }
            for _ in 0..50 {
                self.tick()?;
            }
        }
        self.figures.add("milliseconds until well", self.now - started);
        self.shared.trace.record(format_args!("the store is well"));
        self.agree(started)
    }

    /// Waits until agents have their assignments and the store has their reports.
    fn agree(&mut self, started: u64) -> Result<(), String> {
        let deadline = self.now + AGREED;
        for id in self.agents.keys().copied().collect::<Vec<_>>() {
            loop {
                for _ in 0..100 {
                    self.tick()?;
                }
                let agent = &self.agents[&id];
                let serving_node = self.leader().and_then(|leader| self.shared.serving_nodes().get(&leader).cloned());
                let (Some(Ok(ledger)), Some(serving_node)) = (agent.ledger(), serving_node) else { continue };
                let comparing = agree(serving_node.objects.clone(), agent.promises().cluster.clone(), ledger);
                let comparing = self.clients.spawn(async move { ask(&serving_node, comparing).await });
                match self.wait(comparing)?.flatten() {
                    Some(Ok(())) => break,
                    Some(Err(difference)) if self.now > deadline => {
                        return Err(format!("state has not converged after {AGREED} ms: {difference}"));
                    }
                    _ => {}
                }
            }
        }
        self.figures.add("milliseconds until agreed", self.now - started);
        self.shared.trace.record(format_args!("all is well"));
        Ok(())
    }

    /// Returns the cluster's members once each of them accepts a write and every register can be read.
    fn serves(&mut self) -> Result<Option<Vec<(u64, RaftStore)>>, String> {
        let Some(leader) = self.leader().and_then(|leader| self.shared.serving_nodes().get(&leader).cloned()) else {
            return Ok(None);
        };
        let members: Vec<u64> = leader.store.members().iter().map(|member| member.id).collect();
        let serving_nodes: Vec<ServingNode> =
            members.iter().filter_map(|id| self.shared.serving_nodes().get(id).cloned()).collect();
        if serving_nodes.len() < members.len() {
            return Ok(None);
        }
        let mut running: Vec<JoinHandle<bool>> = Vec::new();
        for serving_node in &serving_nodes {
            let store = serving_node.store.clone();
            let node = serving_node.node;
            running.push(serving_node.runtime.spawn(async move {
                let put = Op::Put { key: format!("end/{node}"), value: b"here".to_vec() };
                store.txn(Txn { compares: vec![], ops: vec![put], audit: vec![] }).await.is_ok()
            }));
            let mut last = Client::new(Arc::clone(&self.shared), 1000 + usize::try_from(node).unwrap_or(0));
            let serving_node = serving_node.clone();
            running.push(self.clients.spawn(async move { last.read_all(&serving_node).await }));
        }
        while running.iter().any(|one| !one.is_finished()) {
            self.tick()?;
        }
        let all = running.into_iter().all(|one| self.clients.block_on(one).unwrap_or(false));
        Ok(all.then(|| serving_nodes.into_iter().map(|serving_node| (serving_node.node, serving_node.store)).collect()))
    }
}
