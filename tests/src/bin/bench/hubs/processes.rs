//! Hub processes, set up as users do it: `hub init`, `hub join`, `hub run`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use fluvial_tests::bed::free_port;
use fluvial_tests::connection::{Call, Connection, Protocol, kubeconfig_tls};
use fluvial_tests::federation::{DEADLINE, Process, stdout_of};
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::wait::wait_for_async;
use http::Method;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use rustls::ClientConfig;
use serde_json::Value;
use tempfile::TempDir;

use crate::hubs::side::{Api, Side};

/// Running hubs. Killed, and their data removed, on drop.
pub(crate) struct Hubs {
    program: PathBuf,
    hubs: BTreeMap<usize, Process>,
    addresses: Vec<String>,
    /// The simulated network lines through which the hubs reach each other, if any.
    lines: Vec<Line>,
    shape: Option<Shape>,
    tls: Arc<ClientConfig>,
    folder: TempDir,
}

impl Hubs {
    /// Creates and starts `count` hubs, and waits until all are voters.
    pub(crate) async fn start(program: PathBuf, count: usize) -> Result<Self> {
        Self::start_apart(program, count, None).await
    }

    /// Like `start`, with a simulated network line of this `shape` between the hubs.
    pub(crate) async fn start_apart(program: PathBuf, count: usize, shape: Option<Shape>) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("bench-hubs-").tempdir()?;
        let kubeconfig = folder.path().join("kubeconfig");
        let addresses = vec![format!("127.0.0.1:{}", free_port())];
        let mut init = Command::new(&program);
        init.args(["hub", "init", "--listen", &addresses[0], "--data-dir"]).arg(folder.path().join("hub-0"));
        // The benchmarks write objects straight into the store. Those have no author, so they need the grant `open`.
        init.arg("--separate-teams=false");
        let lines = Vec::from_iter(shape.map(|shape| Line::start(&addresses[0], shape)));
        init.args(lines.last().map(advertise));
        let made = stdout_of(init.arg("--kubeconfig").arg(&kubeconfig).output().context("starting fluvial")?);
        made.map_err(|error| anyhow::anyhow!("`fluvial hub init` failed: {error}"))?;
        let tls = Arc::new(kubeconfig_tls(&kubeconfig)?);
        let mut hubs = Self { program, hubs: BTreeMap::new(), addresses, lines, shape, tls, folder };
        hubs.run(0);
        hubs.leader().await;
        for _ in 1..count {
            hubs.join().await?;
        }
        Ok(hubs)
    }

    /// Adds a hub, and waits until it is a voter.
    pub(crate) async fn join(&mut self) -> Result<()> {
        let run = |command: &mut Command| {
            stdout_of(command.output().context("starting fluvial")?)
                .map_err(|error| anyhow::anyhow!("adding a hub: {error}"))
        };
        let line = run(self.command().args(["token", "create", "--hub"]))?;
        let token = line.split_whitespace().skip_while(|word| *word != "--token").nth(1);
        let token = token.with_context(|| format!("no token in {line:?}"))?;
        let hub = self.count();
        let url = format!("https://{}", self.addresses[0]);
        let address = format!("127.0.0.1:{}", free_port());
        let arguments = ["hub", "join", "--hub", &url, "--token", token, "--listen", &address, "--data-dir"];
        self.lines.extend(self.shape.map(|shape| Line::start(&address, shape)));
        run(self.command().args(arguments).arg(self.data_dir(hub)).args(self.lines.last().map(advertise)))?;
        self.addresses.push(address);
        self.run(hub);
        self.leader().await;
        Ok(())
    }

    /// A directory that is removed with the hubs.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// A `fluvial` command with the administrator's kubeconfig, to which the caller adds arguments.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.arg("--kubeconfig").arg(self.folder().join("kubeconfig"));
        command
    }

    /// Restarts a hub.
    pub(crate) fn run(&mut self, hub: usize) {
        self.hubs.insert(hub, start_hub(&self.program, self.folder.path(), hub));
    }

    /// Kills a hub with SIGKILL.
    pub(crate) fn kill(&mut self, hub: usize) {
        if let Some(process) = self.hubs.remove(&hub) {
            process.kill();
        }
    }

    /// Sends SIGTERM to a hub, and waits until it has closed its catalog and exited.
    pub(crate) fn stop(&mut self, hub: usize) -> Result<()> {
        let Some(process) = self.hubs.remove(&hub) else { return Ok(()) };
        let id = Pid::from_raw(process.id().cast_signed());
        kill(id, Signal::SIGTERM)?;
        // Wait without reaping the process; dropping it does that.
        Ok(waitid(Id::Pid(id), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT).map(drop)?)
    }

    /// Whether a hub answers a linearizable read.
    pub(crate) async fn is_ready(&self, hub: usize) -> bool {
        let Ok(mut connection) = Connection::open(&self.address(hub), &self.tls, Protocol::Http1).await else {
            return false;
        };
        let path = "/api/v1/namespaces/default".to_owned();
        connection.succeed(Call { method: Method::GET, path, content_type: "", body: Bytes::new() }).await.is_ok()
    }

    /// Returns the leader, once every running hub responds.
    pub(crate) async fn leader(&self) -> usize {
        let mut leader = String::new();
        for hub in self.hubs.keys() {
            leader = hubs(&self.addresses[*hub], &self.tls, self.addresses.len()).await;
        }
        (0..self.count())
            .find(|hub| self.lines.get(*hub).map_or(self.address(*hub), Line::address) == leader)
            .unwrap_or_default()
    }

    /// The number of hubs.
    pub(crate) fn count(&self) -> usize {
        self.addresses.len()
    }

    /// A hub's pid, if it is running.
    pub(crate) fn process(&self, hub: usize) -> Option<u32> {
        self.hubs.get(&hub).map(Process::id)
    }

    /// A hub's data directory.
    pub(crate) fn data_dir(&self, hub: usize) -> PathBuf {
        self.folder.path().join(format!("hub-{hub}"))
    }

    /// What a hub has logged.
    pub(crate) fn log(&self, hub: usize) -> String {
        std::fs::read_to_string(self.folder.path().join(format!("hub-{hub}.log"))).unwrap_or_default()
    }

    /// HOST:PORT of a hub.
    pub(crate) fn address(&self, hub: usize) -> String {
        self.addresses[hub].clone()
    }

    /// Returns the addresses, leader first, and the TLS settings that benchmark clients need to call these hubs.
    pub(crate) async fn side(&self) -> Side {
        let leader = self.leader().await;
        let addresses = (0..self.count()).map(|n| self.address((leader + n) % self.count())).collect();
        Side { api: Api::Fluvial, addresses, tls: self.tls.clone() }
    }
}

fn advertise(line: &Line) -> String {
    format!("--advertise={}", line.address())
}

fn start_hub(program: &Path, folder: &Path, hub: usize) -> Process {
    let mut command = Command::new(program);
    command.args(["hub", "run", "--data-dir"]).arg(folder.join(format!("hub-{hub}")));
    // Leader changes are counted from the planner's log.
    command.env("RUST_LOG", "warn,fluvial_hub_planner=info");
    Process::start(&mut command, &folder.join(format!("hub-{hub}.log")))
}

/// Returns the leader's address, once this hub serves linearizable reads and sees `voters` voters.
async fn hubs(address: &str, tls: &ClientConfig, voters: usize) -> String {
    let ask = async || {
        let mut connection = Connection::open(address, tls, Protocol::Http1).await?;
        let mut get = async |path: &str| {
            let call = Call { method: Method::GET, path: path.into(), content_type: "", body: Bytes::new() };
            connection.succeed(call).await
        };
        get("/api/v1/namespaces/default").await?;
        let list: Value = serde_json::from_slice(&get("/apis/fluvial.io/v1alpha1/hubs").await?)?;
        let hubs = list["items"].as_array().map(Vec::as_slice).unwrap_or_default();
        let voting = hubs.iter().filter(|hub| hub["role"] == "voter").count();
        anyhow::ensure!(voting == voters, "{voting} of {voters} vote");
        let leader = hubs.iter().find(|hub| hub["leader"] == true).context("nobody leads")?;
        Ok(leader["address"].as_str().unwrap_or_default().to_owned())
    };
    // A new hub may have to copy a catalog of gigabytes.
    wait_for_async(10 * DEADLINE, &format!("{voters} hubs to vote"), async || {
        ask().await.map_err(|error: anyhow::Error| format!("{error:#}"))
    })
    .await
}
