//! Asks every connected node about its machine, and remembers the nodes that have left.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fluvial_base::reporting::health::Machine;
use jiff::{SignedDuration, Timestamp};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::{Nodes, Table};

const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a disconnected node is reported as missing. It may have been removed on purpose, which this agent cannot
/// know.
const MISSED_FOR: SignedDuration = SignedDuration::from_hours(24);

impl Table {
    pub(super) fn record_disconnection(&mut self, node: &str) {
        self.forget_old_disconnections();
        self.disconnected.insert(node.to_owned(), Timestamp::now());
    }

    fn forget_old_disconnections(&mut self) {
        let now = Timestamp::now();
        self.disconnected.retain(|_, since| now.duration_since(*since) < MISSED_FOR);
    }
}

impl Nodes {
    /// The nodes that left in the last day and have not returned, and when they left.
    pub fn disconnected(&self) -> BTreeMap<String, Timestamp> {
        let mut table = self.table();
        table.forget_old_disconnections();
        table.disconnected.clone()
    }

    /// Where the connected nodes listen.
    pub fn addresses(&self) -> Vec<String> {
        self.table()
            .nodes
            .values()
            .map(|node| node.report.address.clone())
            .filter(|address| !address.is_empty())
            .collect()
    }

    /// Asks the nodes that are not frozen about their machines. Returns the answers, and the names of the nodes that
    /// did not answer in time.
    pub async fn describe_machines(&self) -> (Vec<Machine>, Vec<String>) {
        let mut silent: BTreeSet<String> =
            self.table().nodes.iter().filter(|(_, node)| !node.is_frozen()).map(|(name, _)| name.clone()).collect();
        let (answers, mut received) = mpsc::channel(silent.len().max(1));
        let _ = self.shared.machine_questions.send(answers);
        let deadline = Instant::now() + TIMEOUT;
        let mut machines = Vec::new();
        while !silent.is_empty()
            && let Ok(Some(machine)) = timeout_at(deadline, received.recv()).await
        {
            silent.remove(&machine.name);
            machines.push(machine);
        }
        (machines, silent.into_iter().collect())
    }
}
