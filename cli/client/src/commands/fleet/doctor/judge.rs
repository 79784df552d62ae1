//! Turns the answers of hubs and clusters into findings.

use fluvial_base::reporting::health::Severity::{Error, Note, Warning};
use fluvial_base::reporting::health::{Finding, Machine, Severity};
use jiff::Timestamp;
use serde::{Deserialize as _, Serialize};
use serde_json::{Map, Value};

use crate::output::cell;

/// A hub that is more than this many revisions behind gets a warning. Smaller lags are normal while writes go on.
const LAG: u64 = 1000;

#[derive(Debug, Default)]
pub(super) struct Examination {
    pub(super) findings: Vec<Finding>,
    pub(super) checked: Checked,
    /// The raw answers of the hubs and clusters, for the support archive.
    pub(super) answers: Map<String, Value>,
    /// The version of the hub that answered, with which all other machines are compared.
    version: String,
}

/// How many hubs, agents and further nodes have answered the check.
#[derive(Debug, Default, Serialize)]
pub(super) struct Checked {
    pub(super) hubs: u64,
    pub(super) agents: u64,
    pub(super) nodes: u64,
}

impl Examination {
    fn add(&mut self, severity: Severity, subject: &str, check: &'static str, problem: String, advice: &str) {
        let subject = subject.to_owned();
        let advice = advice.to_owned();
        self.findings.push(Finding { severity, subject, check, problem, advice });
    }

    /// Adds a finding that `subject` could not be checked.
    pub(super) fn unchecked(&mut self, severity: Severity, subject: &str, why: String, advice: &str) {
        self.add(severity, subject, "reachability", why, advice);
    }

    /// Adds the findings about the hubs in `list`: their clocks and versions, their majority, and each hub's machine,
    /// state and lag.
    ///
    /// `now` is this machine's time when the list arrived.
    pub(super) fn hubs(&mut self, list: Value, now: Timestamp) {
        let hubs = list["items"].as_array().cloned().unwrap_or_default();
        // Compare this command's version and clock with those of the hub that answered.
        let mut answering_hubs = hubs.iter().filter(|hub| hub["id"] == list["self"]);
        if let Some(hub_machine) = answering_hubs.find_map(|hub| Machine::deserialize(&hub["machine"]).ok()) {
            self.version.clone_from(&hub_machine.version);
            let local_machine =
                Machine { version: env!("CARGO_PKG_VERSION").to_owned(), time: now, ..Machine::default() };
            self.findings
                .extend(local_machine.received_at(hub_machine.time).findings("this command", &hub_machine.version));
        }

        // Check that there is a leader, and that the fleet would survive the loss of a hub.
        let voters = hubs.iter().filter(|hub| hub["role"] == "voter").count();
        if !hubs.iter().any(|hub| hub["leader"] == true) {
            let advice = &format!("start the missing hubs; {}", crate::commands::fleet::hubs::LOST_MAJORITY);
            self.add(Error, "hubs", "majority", "there is no leader, so nothing can be changed".to_owned(), advice);
        } else if voters < 3 {
            let problem = "with fewer than three hubs, the loss of one stops all changes".to_owned();
            self.add(if voters == 1 { Note } else { Warning }, "hubs", "majority", problem, "run three in production");
        }

        // Check each hub.
        for hub in &hubs {
            let name = cell(&hub["name"]);
            let address = cell(&hub["address"]);
            if let Ok(machine) = Machine::deserialize(&hub["machine"]) {
                self.checked.hubs += 1;
                self.findings.extend(machine.findings(&name, &self.version));
            }
            match hub["state"].as_str() {
                Some("Ready") => {}
                Some("NotReady") => {
                    let advice = format!(
                        "its /readyz and its log say why; if only this hub stays so, replace it: `fluvial hub remove {name}`"
                    );
                    self.unchecked(Error, &name, "it is not ready".to_owned(), &advice);
                }
                _ => {
                    let advice = format!("start it, or replace it: `fluvial hub remove {name}`");
                    self.unchecked(Error, &name, format!("the other hubs do not reach it at {address}"), &advice);
                }
            }
            if let Some(lag) = hub["lag"].as_u64().filter(|lag| *lag > LAG) {
                self.add(
                    Warning,
                    &name,
                    "lag",
                    format!("it is {lag} revisions behind"),
                    "if that lasts, check its disk and network",
                );
            }
        }
        self.answers.insert("hubs".to_owned(), list);
    }

    /// Adds the finding that a cluster's agent uses another protocol than the hub.
    pub(super) fn needs_upgrade(&mut self, name: &str, problem: String) {
        let advice = "until then it keeps its caches and mounts, and gets no new work";
        self.add(Error, &format!("cluster {name}"), "version", problem, advice);
    }

    /// Adds the findings about a cluster's agent and nodes from its `health`, or the reason why they could not be
    /// checked.
    pub(super) fn cluster(&mut self, name: &str, state: &str, health: Value) {
        let subject = format!("cluster {name}");
        // Check the machines that answered. Without an answer, the cluster's state decides how grave that is.
        match (Machine::deserialize(&health["machine"]), state) {
            (Ok(agent), _) => {
                self.checked.agents += 1;
                self.findings.extend(agent.findings(&subject, &self.version));
                for node in &agent.nodes {
                    self.checked.nodes += 1;
                    self.findings.extend(node.findings(&format!("node {name}/{}", node.name), &self.version));
                }
            }
            (_, "Pending") => {
                let advice = "start its agent, or approve it if `fluvial status` lists it as waiting";
                self.unchecked(Warning, &subject, "its agent has not joined yet".to_owned(), advice);
            }
            // `needs_upgrade` has the finding.
            (_, "NeedsUpgrade") => {}
            (_, "Leaving") => self.unchecked(Note, &subject, "it is being removed".to_owned(), "wait for that"),
            (_, "Ready") => {
                self.unchecked(Warning, &subject, cell(&health["problem"]), "see its agent's log and version")
            }
            _ => {
                let advice =
                    "check that its agent runs, and its log; if it is gone for good, `fluvial cluster remove` it";
                self.unchecked(Error, &subject, format!("it is {state}: {}", cell(&health["problem"])), advice);
            }
        }
        self.answers.insert(subject, health);
    }
}
