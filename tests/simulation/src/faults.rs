//! Fault injection: starting and ending faults.

use std::time::Duration;

use fluvial_base::store::{Op, Txn};
use fluvial_raft::store::Store as _;

use crate::disk;
use crate::network::{self, Calls};
use crate::plan::Fault;
use crate::world::{Change, Scheduled, World};

impl World {
    /// Injects one of the faults enabled for this run.
    pub(crate) fn fault(&mut self) {
        let kind = self.plan.faults[usize::try_from(self.random.below(self.plan.faults.len() as u64)).unwrap_or(0)];
        let Some(node) = self.any_up() else { return };
        let long = 100 + self.random.below(6000);
        self.shared.trace.record(format_args!("fault {kind:?}, node {node}, {long} ms"));
        match kind {
            Fault::PowerCut => self.cut_power(node, long),
            Fault::PowerCutOfAll => self.up(true).into_iter().for_each(|node| self.cut_power(node, long)),
            Fault::Kill => {
                self.crash_machine(node, false);
                let back = 1 + self.random.below(long);
                self.after(back, Scheduled::Start(node));
            }
            Fault::Partition => {
                let all: Vec<u64> = self.machines.keys().copied().collect();
                let side: Vec<bool> = all.iter().map(|_| self.random.below(2) == 0).collect();
                for (one, left) in all.iter().zip(&side) {
                    for (other, right) in all.iter().zip(&side) {
                        if left != right {
                            self.network.block(*one, *other);
                        }
                    }
                }
                self.after(long, Scheduled::Heal);
            }
            Fault::OneWay => {
                if let Some(other) = self.any_up().filter(|other| *other != node) {
                    self.network.block(node, other);
                    self.after(long, Scheduled::Heal);
                }
            }
            Fault::LeaderCutOff => {
                let Some(leader) = self.leader() else { return };
                let directions = self.random.below(3);
                self.cut_off(leader, directions != 0, directions != 1);
                self.after(long, Scheduled::Heal);
            }
            Fault::LeaderDeposed => self.depose(),
            Fault::Pause => {
                // Prefer the leader, whose pauses are the most dangerous.
                let node = match self.leader() {
                    Some(leader) if self.random.below(2) == 0 => leader,
                    _ => node,
                };
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.asleep_until = self.now + long;
                    self.figures.count("pauses");
                }
            }
            Fault::SlowDisk => {
                let slowest = 10 + self.random.below(400);
                self.within.disks.borrow_mut().insert(node, slowest);
                self.figures.count("slow disks");
                self.after(long, Scheduled::DiskFast(node));
            }
            Fault::FailingDisk => {
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.disk_fault_injected = true;
                    let (write, sync) = if self.random.below(2) == 0 {
                        (disk::FULL, disk::HEALTHY)
                    } else {
                        (disk::HEALTHY, disk::BROKEN)
                    };
                    self.disk.fail(&machine.dir, write, sync);
                    self.after(long, Scheduled::DiskRepaired(node));
                }
            }
            Fault::Reset => {
                if let Some(other) = self.any_up().filter(|other| *other != node) {
                    self.network.reset(node, other);
                }
            }
            Fault::UnkindCalls => {
                self.network.set_calls(Calls { late: self.random.below(400), lost: self.random.below(80) });
                self.after(long, Scheduled::StopRpcFaults);
            }
            Fault::Membership => self.change_members(),
            Fault::Snapshot => {
                if let Some(serving_node) = self.shared.serving_nodes().get(&node).cloned() {
                    serving_node.runtime.spawn(async move { serving_node.store.snapshot().await });
                }
            }
        }
    }

    fn cut_off(&self, node: u64, from: bool, to: bool) {
        for other in self.machines.keys().copied().filter(|other| *other != node) {
            if from {
                self.network.block(node, other);
            }
            if to {
                self.network.block(other, node);
            }
        }
    }

    /// Isolates the leader while it accepts writes, reconnects it after the others have moved on, and may crash it
    /// while its log is being repaired.
    fn depose(&mut self) {
        let Some(serving_node) = self.leader().and_then(|leader| self.shared.serving_nodes().get(&leader).cloned())
        else {
            return;
        };
        self.cut_off(serving_node.node, true, true);
        for _ in 0..self.random.below(200) {
            let store = serving_node.store.clone();
            let value = self.shared.value().to_string().into_bytes();
            let put = Op::Put { key: "alone".into(), value };
            serving_node.runtime.spawn(async move { store.txn(Txn { ops: vec![put], ..Txn::default() }).await });
        }
        let back = 400 + self.random.below(1500);
        self.after(back, Scheduled::Heal);
        if self.random.below(3) != 0 {
            let end = back + self.random.below(300);
            let power = self.random.below(2) == 0;
            self.after(end, if power { Scheduled::Cut(serving_node.node) } else { Scheduled::Kill(serving_node.node) });
            let start = end + 1 + self.random.below(1000);
            self.after(start, Scheduled::Start(serving_node.node));
        }
    }

    /// Cuts the power in the middle of upcoming disk operations.
    fn cut_power(&mut self, node: u64, long: u64) {
        let Some(machine) = self.machines.get_mut(&node) else { return };
        machine.disk_fault_injected = true;
        self.disk.arm(&machine.dir, self.random.below(40));
        let soon = self.random.below(30);
        self.after(soon, Scheduled::Cut(node));
        let back = soon + 1 + self.random.below(long);
        self.after(back, Scheduled::Start(node));
    }

    pub(crate) fn end(&mut self, what: Scheduled) {
        self.shared.trace.record(format_args!("then {what:?}"));
        match what {
            Scheduled::Cut(node) => self.crash_machine(node, true),
            Scheduled::Kill(node) => self.crash_machine(node, false),
            Scheduled::Start(node) => self.start(node),
            Scheduled::Heal => self.network.heal(),
            Scheduled::StopRpcFaults => self.network.set_calls(Calls::default()),
            Scheduled::DiskFast(node) => {
                self.within.disks.borrow_mut().remove(&node);
            }
            Scheduled::DiskRepaired(node) => {
                if let Some(machine) = self.machines.get(&node) {
                    let failed = self.disk.fail(&machine.dir, disk::HEALTHY, disk::HEALTHY);
                    self.figures.add("disk operations failed", failed);
                }
            }
        }
    }

    /// Adds a node to the cluster or removes one, unless another membership change is running.
    fn change_members(&mut self) {
        let Some(asked) = self.shared.serving_node() else { return };
        if self.change.is_some() {
            return;
        }
        let voters = asked.store.probe().voters;
        let joins = voters.len() <= 3 || (voters.len() < 7 && self.random.below(2) == 0);
        let known = |world: &Self, id: &u64| world.hosts.get(id).is_some_and(|host| !host.gone);
        let waiting = self.hosts.keys().copied().find(|id| !voters.contains(id) && known(self, id));
        let node = match waiting {
            _ if !joins => {
                let skip = usize::try_from(self.random.below(voters.len() as u64)).unwrap_or(0);
                voters[skip]
            }
            Some(waiting) => waiting,
            None if self.next_id < 14 => {
                let id = self.next_id;
                self.next_id += 1;
                self.add_host(id);
                id
            }
            None => return,
        };
        self.shared.trace.record(format_args!("node {node} {}", if joins { "joins" } else { "leaves" }));
        let store = asked.store.clone();
        let running = asked.runtime.spawn(async move {
            let change = async {
                if joins { store.add_member(node, &network::name(node)).await } else { store.remove_member(node).await }
            };
            matches!(tokio::time::timeout(Duration::from_secs(8), change).await, Ok(Ok(())))
        });
        self.change = Some(Change { node, joins, running });
    }

    pub(crate) fn check_membership_change(&mut self) {
        let Some(change) = self.change.take_if(|change| change.running.is_finished()) else { return };
        let Change { node, joins, running } = change;
        // The task has finished, so this does not block. If its node crashed, it was aborted.
        let done = self.clients.block_on(running).unwrap_or(false);
        self.shared.trace.record(format_args!("the change of node {node} is done: {done}"));
        match (done, joins) {
            (true, true) => self.figures.count("nodes joined"),
            (true, false) => {
                self.figures.count("nodes left");
                if let Some(host) = self.hosts.get_mut(&node) {
                    host.gone = true;
                }
                self.crash_machine(node, true);
            }
            (false, _) => self.figures.count("changes of members that failed"),
        }
    }
}
