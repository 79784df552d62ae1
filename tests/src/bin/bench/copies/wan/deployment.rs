//! Fluvial's side of the `wan` benchmark: a hub and agents as processes, driven by the commands that a user would run.

use std::process::Command;

use anyhow::{Result, anyhow};
use fluvial_tests::bed::fluvial_bin;
use fluvial_tests::federation::{DEADLINE, Federation, Process};
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::mount::mount_processes;
use fluvial_tests::wait::wait_for;
use jiff::Timestamp;

use super::settings::Settings;
use super::workload::Place;
use crate::common::measured::{self, Usage};

pub(super) const DATASET: &str = "data";
pub(super) const CLUSTER: &str = "a";
/// The Storage that copies go to.
pub(super) const TARGET: &str = "target";

pub(super) struct Deployment<'a> {
    agents: Vec<Process>,
    pub(super) federation: Federation,
    /// The URL at which agents join.
    hub: String,
    settings: &'a Settings,
}

impl<'a> Deployment<'a> {
    /// A hub that listens on `host`.
    pub(super) fn without_agents(settings: &'a Settings, host: &str) -> Self {
        let federation = Federation::start_at(host);
        Self { agents: Vec::new(), hub: federation.urls[0].clone(), federation, settings }
    }

    /// The hub's own `HOST:PORT`.
    pub(super) fn hub_address(&self) -> &str {
        self.federation.urls[0].trim_start_matches("https://")
    }

    /// Restarts the hub behind a simulated network link, which agents that join later must cross. Only that link limits
    /// the bandwidth of the hub's relays.
    pub(super) fn put_hub_behind(&mut self, shape: Shape) -> Line {
        let line = Line::start(self.hub_address(), shape);
        self.hub = format!("https://{}", line.address());
        let federation = &mut self.federation;
        federation.stop_hub(1);
        federation.hub_arguments =
            vec![format!("--public-address={}", line.address()), "--relay-limit=unlimited".to_owned()];
        federation.run_hub(1);
        wait_for(DEADLINE, "the hub to respond", || federation.serves(1));
        line
    }

    /// Starts a hub and the agent of [`CLUSTER`].
    pub(super) fn start(settings: &'a Settings) -> Result<Self> {
        let mut deployment = Self::without_agents(settings, "127.0.0.1");
        deployment.add_agent(Command::new(fluvial_bin()), CLUSTER, None, &[])?;
        Ok(deployment)
    }

    /// Joins the agent of a cluster, or of a further `node`, and runs it with `program`.
    pub(super) fn add_agent(
        &mut self,
        mut program: Command,
        cluster: &str,
        node: Option<&str>,
        arguments: &[&str],
    ) -> Result<()> {
        let federation = &self.federation;
        let role = if node.is_some() { "node" } else { "member" };
        let folder = federation.member_dir(node.unwrap_or(cluster));
        let data = format!("--data-dir={}", folder.display());
        let token = federation.token(&["--cluster", cluster]);
        let name = node.map(|node| format!("--node-name={node}"));
        self.fluvial(&[role, "join", "--hub", &self.hub, "--token", &token, &data], name.as_slice())?;
        self.agents
            .push(Process::start(program.args([role, "run", &data]).args(arguments), &folder.with_extension("log")));
        federation.api.wait_until("cluster", cluster, "/status", |status| {
            let mut nodes = status["nodes"].as_array().into_iter().flatten();
            status["state"] == "Ready"
                && (!arguments.contains(&"--listen") || status["address"].as_str().is_some_and(|at| !at.is_empty()))
                && node.is_none_or(|name| nodes.any(|node| node["node"] == name))
        });
        Ok(())
    }

    pub(super) fn fluvial(&self, arguments: &[&str], more: &[String]) -> Result<()> {
        let started = Timestamp::now();
        let name = arguments[..2].join(" ");
        let ended = self.federation.api.fluvial_with(arguments, more);
        if self.settings.trace {
            eprintln!("{:.3} `fluvial {name}` ended; it began at {started:.3}", Timestamp::now());
        }
        ended.map(drop).map_err(|error| anyhow!("`fluvial {name}` failed: {error}"))
    }

    /// Kills the only agent, and runs it again.
    pub(super) fn kill_and_restart_agent(&mut self) {
        self.agents.clear();
        let folder = self.federation.member_dir(CLUSTER);
        let mut program = Command::new(fluvial_bin());
        program.args(["member", "run", "--data-dir"]).arg(&folder);
        self.agents.push(Process::start(&mut program, &folder.with_extension("log")));
    }

    pub(super) fn create_storage(&self, name: &str, cluster: &str, place: &Place<'_>) -> Result<()> {
        self.fluvial(&["storage", "create", name, "--cluster", cluster, "--uri"], &place.arguments())
    }

    pub(super) fn create_dataset(&self, source: &Place<'_>, flags: &[&str]) -> Result<()> {
        let mut arguments = source.arguments();
        if !matches!(source, Place::Folder(_)) {
            arguments.extend(self.settings.source_options());
        }
        self.fluvial(&[&["dataset", "create", DATASET], flags, &["--mount"]].concat(), &arguments)
    }

    pub(super) fn sync(&self) -> Result<()> {
        self.sync_with(&[])
    }

    pub(super) fn sync_with(&self, flags: &[&str]) -> Result<()> {
        let parallelism = self.settings.parallelism.map(|streams| format!("--parallelism={streams}"));
        let sync = ["sync", DATASET, "--to", TARGET, "--path=/", "--wait", "--timeout=3h"];
        self.fluvial(&[&sync[..], flags].concat(), parallelism.as_slice())
    }

    /// Starts a sync that follows its source.
    pub(super) fn follow(&self, name: &str) -> Result<()> {
        self.fluvial(&["sync", DATASET, "--to", TARGET, "--path=/", "--follow", "--name", name], &[])
    }

    /// Measures the first copy of `source`, from `dataset create` until the copy is verified.
    pub(super) fn first_copy(&self, source: &Place<'_>) -> Result<Usage> {
        let flags: &[&str] = if self.settings.wait { &["--wait"] } else { &[] };
        self.measure(|| self.create_dataset(source, flags).and_then(|()| self.sync()))
    }

    /// Measures the resources that `act` costs in the hub, the agents, their mount processes and the commands.
    pub(super) fn measure(&self, act: impl FnOnce() -> Result<()>) -> Result<Usage> {
        let mut processes = mount_processes(self.federation.folder());
        processes.extend(self.agents.iter().map(Process::id).chain([self.federation.hub_process(1)]));
        measured::during(&processes, act)
    }
}
