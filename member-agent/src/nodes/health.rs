//! Asks every connected node about its machine.

use std::collections::BTreeSet;
use std::time::Duration;

use fluvial_model::health::Machine;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::Nodes;

const TIMEOUT: Duration = Duration::from_secs(5);

impl Nodes {
    /// Where the connected nodes listen.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.table().nodes.values().map(|node| node.report.address.clone()).filter(|it| !it.is_empty()).collect()
    }

    /// The machines of the nodes that answer, and the names of the others.
    pub async fn describe_machines(&self) -> (Vec<Machine>, Vec<String>) {
        let mut silent: BTreeSet<String> = self.table().nodes.keys().cloned().collect();
        let (answers, mut received) = mpsc::channel(silent.len().max(1));
        let _ = self.shared.machine_questions.send(answers);
        let (deadline, mut machines) = (Instant::now() + TIMEOUT, Vec::new());
        while !silent.is_empty()
            && let Ok(Some(machine)) = timeout_at(deadline, received.recv()).await
        {
            silent.remove(&machine.name);
            machines.push(machine);
        }
        (machines, silent.into_iter().collect())
    }
}
