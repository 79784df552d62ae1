//! Compares a cluster of four machines, each with its own network lines, with a cluster of one machine, on a copy
//! between two stores. Needs root.

use anyhow::Result;
use fluvial_tests::bed::fluvial_bin;
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::machines::network::Network;

use super::deployment::{CLUSTER, Deployment, TARGET};
use super::results::{OURS, Results};
use super::settings::Run;
use super::workload::{Place, Workload};

const MACHINES: usize = 4;
const EACH: Shape = Shape::new(20, 100);

pub(super) fn copy(run: &mut Run<'_>, workload: Workload) -> Result<()> {
    let network = Network::new(MACHINES);
    let store = run.settings.store();
    let shape = run.settings.shape(EACH);
    let host = network.address(0);
    // Two lines give the store two endpoints, so that the agent treats it as two stores.
    let lines = [(); 2].map(|()| Line::start_at(&host, &store.endpoint(), shape));
    let source = Place::Prefix(&store, &lines[0], "source");
    let target = Place::Prefix(&store, &lines[1], "target");
    workload.write(&source)?;
    let mut results = Results::new(run.name, workload, Some(shape));
    let clusters = [Some((OURS, MACHINES)), (!run.settings.no_peers).then_some(("one node", 1))];
    for (name, machines) in (0..run.settings.rounds).flat_map(|_| clusters).flatten() {
        target.clear()?;
        let mut ours = Deployment::without_agents(run.settings, &host);
        for machine in 1..=machines {
            let node = (machine > 1).then(|| format!("n{machine}"));
            let address = format!("{}:0", network.address(machine));
            ours.add_agent(network.command(machine, fluvial_bin()), CLUSTER, node.as_deref(), &["--listen", &address])?;
        }
        ours.create_storage(TARGET, CLUSTER, &target)?;
        store.take_requests();
        results.add(name, ours.first_copy(&source)?, store.take_requests());
        workload.compare(&source, &target)?;
    }
    results.print(run, Some(3.5))?;
    results.print_share(run, workload, shape, None)
}
