//! The main loop of one seed: its machines and virtual time.
//!
//! Everything runs on one thread. In each tick (a virtual millisecond) the network delivers due data, each machine runs
//! in turn, hubs first, and then the clients run. Finally the Raft state is checked.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::store::{Op, Txn};
use fluvial_hub_fleet::sessions::EPOCH_KEY;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterSpec};
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::simulation as raft;
use fluvial_raft::simulation::{Observer, Probe, Seen};
use fluvial_raft::store::Store as _;
use fluvial_runtime::simulation::{self, Bug, Connecting, RpcFaults, Simulation};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use crate::agent::Agent;
use crate::assignments::Assigner;
use crate::clients::{self, Client, ask};
use crate::disk::{self, Disk};
use crate::figures::Figures;
use crate::fleet::Fleet;
use crate::host::Host;
use crate::invariants::Invariants;
use crate::machine::Machine;
use crate::network::{self, Network};
use crate::plan::Plan;
use crate::random::Random;
use crate::shared::{ServingNode, SharedState, Trace};
use crate::{consistency, stored};

/// The first agent's machine id; hubs have lower ids.
const AGENTS: u64 = 101;
/// How long the hubs may take to form a cluster without faults, in virtual milliseconds.
const FORMATION_DEADLINE: u64 = 20_000;
/// Ticks between checks of the Raft state.
const CHECK_INTERVAL: u64 = 5;

/// What a seed is run with.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    pub seed: u64,
    pub seconds: u64,
    pub bug: Option<Bug>,
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The violation, if any.
    pub fault: Option<String>,
    /// Why the run tested nothing, if it served no request or no fault took effect.
    pub idle: Option<String>,
    pub figures: BTreeMap<String, u64>,
    pub trace: String,
}

/// The part of the simulation that the code under test calls into.
pub(crate) struct Within {
    shared: Arc<SharedState>,
    network: Network,
    pub(crate) invariants: RefCell<Invariants>,
    /// The machine that runs now.
    pub(crate) node: Cell<u64>,
    random: RefCell<Random>,
    /// How long work on a machine's disk takes at most, in milliseconds.
    pub(crate) disks: RefCell<BTreeMap<u64, u64>>,
    /// Acknowledgements that hubs received since the last tick: cluster, id, generation.
    acknowledged: RefCell<Vec<(String, String, u64)>>,
    bug: Option<Bug>,
}

impl Observer for Within {
    fn seen(&self, seen: Seen) {
        let node = self.node.get();
        match &seen {
            Seen::Opened { vote, purged, entries } => {
                let last = entries.last();
                self.shared.trace.record(format_args!("node {node} opens: {vote:?}, {purged:?} to {last:?}"));
            }
            other => self.shared.trace.record(format_args!("node {node} {other:?}")),
        }
        match &seen {
            Seen::Built { .. } => self.shared.figures.count("snapshots made"),
            Seen::Installed { .. } => self.shared.figures.count("snapshots installed"),
            Seen::Applied { .. } => self.shared.figures.count("entries applied"),
            _ => {}
        }
        if let Err(fault) = self.invariants.borrow_mut().seen(node, &seen) {
            self.shared.violated(fault);
        }
    }
}

impl Simulation for Within {
    fn disk_time(&self) -> Duration {
        let slowest = self.disks.borrow().get(&self.node.get()).copied().unwrap_or(2);
        Duration::from_millis(self.random.borrow_mut().below(slowest + 1))
    }

    fn connect(&self, address: &str) -> Connecting {
        self.network.dial(self.node.get(), address)
    }

    fn next_rpc_faults(&self) -> RpcFaults {
        self.network.next_rpc_faults()
    }

    fn bug(&self) -> Option<Bug> {
        self.bug
    }

    fn acknowledged(&self, cluster: &str, id: &str, generation: u64) {
        self.acknowledged.borrow_mut().push((cluster.to_owned(), id.to_owned(), generation));
    }
}

/// A scheduled action that ends a fault.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Scheduled {
    Cut(u64),
    Kill(u64),
    Start(u64),
    Heal,
    DiskFast(u64),
    DiskRepaired(u64),
    StopRpcFaults,
}

/// A membership change running on a hub.
pub(crate) struct Change {
    pub(crate) node: u64,
    pub(crate) joins: bool,
    pub(crate) running: JoinHandle<bool>,
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) disk: Disk,
    pub(crate) network: Network,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) within: Rc<Within>,
    fleet: Fleet,
    /// The machines of hubs and agents, by id.
    pub(crate) machines: BTreeMap<u64, Machine>,
    pub(crate) hosts: BTreeMap<u64, Host>,
    pub(crate) agents: BTreeMap<u64, Agent>,
    pub(crate) clients: Runtime,
    pub(crate) random: Random,
    pub(crate) now: u64,
    pub(crate) later: BTreeMap<(u64, u64), Scheduled>,
    scheduled: u64,
    pub(crate) change: Option<Change>,
    pub(crate) next_id: u64,
    pub(crate) figures: Figures,
}

/// Runs one seed in this process. The process must have the simulated disk's library preloaded, and must run nothing
/// else.
pub fn run(options: Options, disk: Disk) -> Outcome {
    let mut random = Random::of_run(options.seed);
    let plan = Plan::new(&mut random, options.seconds);
    let mut fork = |salt: u64| Random::new(random.below(1 << 31) << 31 | random.below(1 << 31) ^ salt);
    let figures = Figures::default();
    let trace = Trace::default();
    let shared = Arc::new(SharedState::new(fork(1), trace.clone(), figures.clone()));
    let network = Network::new(fork(3), plan.slowest, figures.clone());
    let within = Rc::new(Within {
        shared: Arc::clone(&shared),
        network: network.clone(),
        invariants: RefCell::default(),
        node: Cell::new(0),
        random: RefCell::new(fork(2)),
        disks: RefCell::default(),
        acknowledged: RefCell::default(),
        bug: options.bug,
    });
    simulation::begin(Rc::clone(&within) as Rc<dyn Simulation>);
    raft::begin(Rc::clone(&within) as Rc<dyn Observer>);
    let clients = Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    trace.record(format_args!("seed {}: {plan:?}", options.seed));
    let next_id = plan.nodes + 1;
    let mut world = World {
        plan,
        fleet: Fleet::new(disk.root()),
        disk,
        network,
        shared,
        within,
        machines: BTreeMap::new(),
        hosts: BTreeMap::new(),
        agents: BTreeMap::new(),
        clients,
        random: fork(4),
        now: 0,
        later: BTreeMap::new(),
        scheduled: 0,
        change: None,
        next_id,
        figures: figures.clone(),
    };
    let ended = world.live();
    let fault = ended.and_then(|()| consistency::judge(&world.shared.records())).err();
    figures.add("virtual milliseconds", world.now);
    figures.add("elections", world.within.invariants.borrow().elections);
    let idle = fault.is_none().then(|| idle(&figures)).flatten();
    Outcome { fault, idle, figures: figures.all(), trace: trace.take() }
}

/// Why a run tested nothing, if so: no request was served, or no fault took effect.
fn idle(figures: &Figures) -> Option<String> {
    let none = |names: &[&str]| names.iter().any(|name| figures.number(name) == 0);
    let what = if none(&["operations", "events watched"]) {
        "no client was served"
    } else if none(&["assignments", "sessions", "reports"]) {
        "no agent was served"
    } else if !disturbed(figures) {
        "no fault took effect"
    } else {
        return None;
    };
    Some(what.into())
}

fn disturbed(figures: &Figures) -> bool {
    let effects =
        ["power cuts", "kills", "messages stopped", "pauses", "disk operations failed", "streams broken", "calls lost"];
    effects.iter().any(|effect| figures.number(effect) > 0)
}

impl World {
    fn live(&mut self) -> Result<(), String> {
        self.form()?;
        self.join()?;
        for me in 0..self.plan.clients {
            self.clients.spawn(Client::new(Arc::clone(&self.shared), me).run());
        }
        for _ in 0..self.plan.watchers {
            self.clients.spawn(clients::watch(Arc::clone(&self.shared)));
        }
        let end = self.now + self.plan.ticks;
        let mut next_fault = self.now + 500;
        // Extend the run in the rare case that no fault has had an effect yet.
        while self.now < end || (self.now < end * 2 && !disturbed(&self.figures)) {
            if self.now >= next_fault {
                self.fault();
                next_fault = self.now + 1 + self.random.below(self.plan.pause * 2);
            }
            self.tick()?;
        }
        self.settle()
    }

    /// Starts all hubs and bootstraps the cluster on one of them.
    fn form(&mut self) -> Result<(), String> {
        for id in 1..=self.plan.nodes {
            self.add_host(id);
        }
        let first = loop {
            self.tick()?;
            if self.hosts.values().all(|host| host.is_serving) {
                break self.shared.serving_nodes().get(&1).cloned();
            }
        };
        let members = (1..=self.plan.nodes).map(|id| (id, network::name(id))).collect();
        let first = first.ok_or("the first node is gone")?;
        first.runtime.spawn(async move { first.store.initialize(members).await });
        while self.leader().is_none() {
            if self.now > FORMATION_DEADLINE {
                return Err("the Raft cluster did not form".into());
            }
            self.tick()?;
        }
        Ok(())
    }

    /// Creates the member clusters, each with an agent and a client that assigns it work.
    fn join(&mut self) -> Result<(), String> {
        let hubs: Vec<String> = (1..=self.plan.nodes).map(network::name).collect();
        let clusters: Vec<String> = (1..=self.plan.clusters).map(|cluster| format!("c{cluster}")).collect();
        let mut first = Txn::create(EPOCH_KEY, b"1".to_vec());
        for name in &clusters {
            let cluster = Cluster::new("", name, ClusterSpec::default());
            first.ops.push(Op::Put {
                key: cluster.key(),
                value: serde_json::to_vec(&cluster).expect("an object serializes to JSON"),
            });
        }
        let serving_node = self.shared.serving_node().ok_or("the hubs are gone")?;
        let store = serving_node.store.clone();
        let writing =
            self.clients.spawn(async move { ask(&serving_node, async move { store.txn(first).await }).await });
        if !matches!(self.wait(writing)?, Some(Some(Ok(_)))) {
            return Err("failed to create the Cluster objects".into());
        }
        for (id, cluster) in (AGENTS..).zip(clusters) {
            let agent = Agent::new(&cluster);
            let promises = Arc::clone(&agent.promises);
            self.agents.insert(id, agent);
            self.add_machine(id);
            self.fleet.join(&self.machines[&id].dir, &cluster, hubs.clone());
            self.start(id);
            self.clients.spawn(stored::watch(Arc::clone(&self.shared), Arc::clone(&promises)));
            let shared = Arc::clone(&self.shared);
            let vault = Arc::clone(&self.fleet.vault);
            // One cluster changes often; the others may be idle for long before the run ends.
            let slowest = if id == AGENTS { 700 } else { 300 + self.random.below(8000) };
            self.clients.spawn(Assigner { slowest, shared, vault, cluster, promises, known: None }.run());
        }
        // Wait until the agents are working, or faults would have nothing to disturb.
        let deadline = self.now + FORMATION_DEADLINE;
        while self.agents.values().any(|agent| agent.promises().stored.is_empty()) {
            if self.now > deadline {
                return Err("an agent was not served although no fault was injected".into());
            }
            self.tick()?;
        }
        Ok(())
    }

    /// Advances time until a client task finishes; `None` if it died.
    pub(crate) fn wait<T>(&mut self, running: JoinHandle<T>) -> Result<Option<T>, String> {
        while !running.is_finished() {
            self.tick()?;
        }
        // The task has finished, so this does not block.
        Ok(self.clients.block_on(running).ok())
    }

    fn add_machine(&mut self, id: u64) {
        let clock = self.plan.clocks[usize::try_from(id).unwrap_or(0) % self.plan.clocks.len()];
        self.machines.insert(id, Machine::new(id, self.disk.root(), clock));
    }

    pub(crate) fn add_host(&mut self, id: u64) {
        self.add_machine(id);
        self.hosts.insert(id, Host::default());
        self.start(id);
    }

    pub(crate) fn start(&mut self, id: u64) {
        let Some(machine) = self.machines.get_mut(&id).filter(|machine| !machine.is_on()) else { return };
        if self.hosts.get(&id).is_some_and(|host| host.gone) {
            return;
        }
        self.shared.trace.record(format_args!("node {id} starts"));
        let runtime = machine.start();
        if let Some(host) = self.hosts.get_mut(&id) {
            let home = self.fleet.hub(id, &machine.dir);
            host.start(id, self.plan.config(home), &runtime, &self.network);
        }
        if let Some(agent) = self.agents.get_mut(&id) {
            self.network.power_on(id);
            agent.start(&machine.dir, &machine.boot(), &runtime, &self.shared);
        }
    }

    /// Advances the simulation by one virtual millisecond.
    pub(crate) fn tick(&mut self) -> Result<(), String> {
        self.now += 1;
        self.shared.set_tick(self.now);
        while let Some(entry) = self.later.first_entry().filter(|entry| entry.key().0 <= self.now) {
            let what = entry.remove();
            self.end(what);
        }
        self.network.deliver(self.now);
        for machine in self.machines.values_mut() {
            self.within.node.set(machine.id);
            machine.live(self.now);
        }
        self.within.node.set(0);
        self.clients.block_on(async { tokio::time::sleep(Duration::from_millis(1)).await });
        self.check_invariants()?;
        match &self.shared.records().violation {
            Some(violation) => Err(violation.clone()),
            None => Ok(()),
        }
    }

    /// Checks every hub and agent: availability, acknowledgements and Raft state.
    fn check_invariants(&mut self) -> Result<(), String> {
        self.check_membership_change();
        for (cluster, id, generation) in self.within.acknowledged.take() {
            self.figures.count("assignments acknowledged");
            let agent = self.agents.values().find(|agent| agent.promises().cluster == cluster);
            let agent = agent.ok_or_else(|| format!("a request was made for unknown cluster {cluster}"))?;
            agent.promises().acknowledged.entry(id).or_default().insert(generation);
        }
        let mut fallen = Vec::new();
        for (id, agent) in &self.agents {
            match agent.ledger() {
                Some(Err(_)) if self.machines[id].disk_fault_injected => fallen.push(*id),
                Some(Err(error)) => return Err(format!("agent {id} does not start: {error}")),
                _ => {}
            }
        }
        for (id, host) in &mut self.hosts {
            let machine = &self.machines[id];
            let id = *id;
            let (Some(runtime), Some(started)) = (machine.handle(), host.hub()) else { continue };
            let (store, objects) = match started {
                Ok(hub) => hub,
                Err(_) if machine.disk_fault_injected => {
                    fallen.push(id);
                    continue;
                }
                Err(error) => return Err(format!("node {id} does not start: {error}")),
            };
            if !host.is_serving {
                host.is_serving = true;
                self.shared
                    .serving_nodes()
                    .insert(id, ServingNode { node: id, runtime, store: store.clone(), objects });
            }
            if self.now.is_multiple_of(CHECK_INTERVAL) {
                let probe = store.probe();
                self.within.invariants.borrow_mut().probed(id, &probe)?;
                match &probe.failed {
                    Some(_) if machine.disk_fault_injected => fallen.push(id),
                    Some(reason) if !host.gone => return Err(format!("node {id} stopped by itself: {reason}")),
                    _ => {}
                }
            }
        }
        for id in fallen {
            self.figures.count("nodes that stopped with their disk");
            self.crash_machine(id, true);
            let back = 1 + self.random.below(2000);
            self.after(back, Scheduled::Start(id));
        }
        Ok(())
    }

    pub(crate) fn after(&mut self, ticks: u64, what: Scheduled) {
        self.scheduled += 1;
        self.later.insert((self.now + ticks, self.scheduled), what);
    }

    /// Crashes a machine. If `power` is true, it also loses unsynced data.
    pub(crate) fn crash_machine(&mut self, id: u64, power: bool) {
        let Some(machine) = self.machines.get_mut(&id).filter(|machine| machine.is_on()) else { return };
        self.shared.serving_nodes().remove(&id);
        let left = machine.next_dir(self.disk.root());
        if power {
            self.network.power_off(id);
            let lost = self.disk.power_cut(&machine.dir, &left, self.random.below(1 << 31));
            self.figures.count("power cuts");
            self.figures.add("writes lost by power cuts", lost.writes);
            self.figures.add("names lost by power cuts", lost.names);
            self.shared.trace.record(format_args!("node {id} loses power: {lost:?}"));
        } else {
            self.network.killed(id);
            self.disk.kill(&machine.dir, &left);
            self.figures.count("kills");
            self.shared.trace.record(format_args!("node {id} is killed"));
        }
        // Destructors may still write, but only to the old directory, which is never read again.
        self.disk.fail(&machine.dir, disk::BROKEN, disk::BROKEN);
        self.within.node.set(id);
        machine.stop(left);
        if let Some(host) = self.hosts.get_mut(&id) {
            host.stop();
            self.within.invariants.borrow_mut().stopped(id);
        }
        if let Some(agent) = self.agents.get_mut(&id) {
            agent.stop();
        }
        self.within.node.set(0);
    }

    pub(crate) fn leader(&self) -> Option<u64> {
        let serving_nodes = self.shared.serving_nodes();
        let leads: Vec<(Probe, u64)> =
            serving_nodes.values().map(|serving_node| (serving_node.store.probe(), serving_node.node)).collect();
        leads.into_iter().filter(|(probe, _)| probe.is_leader).max_by_key(|(probe, _)| probe.vote).map(|(_, node)| node)
    }

    /// The running hubs in order, and the running agents if `agents` is true.
    pub(crate) fn up(&self, agents: bool) -> Vec<u64> {
        let there = |machine: &&Machine| match self.hosts.get(&machine.id) {
            Some(host) => !host.gone,
            None => agents,
        };
        self.machines.values().filter(|machine| machine.is_on()).filter(there).map(|machine| machine.id).collect()
    }

    pub(crate) fn any_up(&mut self) -> Option<u64> {
        // Include agents among the candidates only half of the time, because agents depend more on hubs than hubs on
        // agents.
        let agents = self.random.below(2) == 0;
        let up = self.up(agents);
        let skip = usize::try_from(self.random.below((up.len() as u64).max(1))).unwrap_or(0);
        up.get(skip).copied()
    }
}
