//! Runs a federation (hubs and member clusters) for one test, as processes of the real `fluvial` binary. They are
//! killed with SIGKILL on request, and when the test ends.
//!
//! [`Federation`] runs hubs and members as separate processes, each of which can be killed and started again. [`Up`]
//! runs all of them in one process. Both use a temporary directory with one log per process, whose last lines are shown
//! when a wait fails.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::bed::{bed_bin, fluvial_bin, free_port};
use crate::connection::CALL_LIMIT;
use crate::machines::disk::Disk;
use crate::machines::network::Network;
use crate::polling;
use crate::wait::wait_for;

pub use crate::output::stdout_of;
pub use crate::process::Process;

/// How long an election, a start, a join or a small operation may take on a busy machine.
pub const DEADLINE: Duration = Duration::from_secs(120);
/// The API path that lists the hubs.
pub const HUBS: &str = "/apis/fluvial.io/v1alpha1/hubs";
/// The timeout of one poll of a hub, which may be paused or partitioned.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// A client that reaches an API server through a kubeconfig.
#[derive(Debug, Clone)]
pub struct Api {
    /// The administrator's kubeconfig.
    pub kubeconfig: PathBuf,
}

/// A running `fluvial up`, which has all hubs and members in one process.
#[derive(Debug)]
pub struct Up {
    folder: TempDir,
    arguments: Vec<String>,
    process: Option<Process>,
    /// Variables that are added to the process's environment from the next [`Up::run`] on.
    pub environment: Vec<(String, String)>,
    /// The JSON line that `fluvial up` prints when it is ready.
    pub ready: Value,
    pub api: Api,
}

/// A test fleet in which each hub and each member agent is a separate process.
#[derive(Debug)]
pub struct Federation {
    /// Running hubs by number, from 1.
    hubs: BTreeMap<usize, Process>,
    members: BTreeMap<String, Process>,
    /// Node agents, by name.
    nodes: BTreeMap<String, Process>,
    /// Extra arguments for `hub run`.
    pub hub_arguments: Vec<String>,
    /// Extra environment variables, by hub.
    pub hub_environment: BTreeMap<usize, Vec<(String, String)>>,
    /// Added to the environment of every member and node.
    pub agent_environment: Vec<(String, String)>,
    /// Extra arguments for `hub init` and `hub join`.
    init_arguments: Vec<String>,
    /// Extra arguments for `member run`.
    pub member_arguments: Vec<String>,
    /// Extra arguments for `node run`.
    pub node_arguments: Vec<String>,
    /// `https://HOST:PORT` of each hub.
    pub urls: Vec<String>,
    pub api: Api,
    /// The hubs' disks, if each has its own.
    pub disks: Vec<Disk>,
    /// The test network, if each hub has its own network namespace.
    pub network: Option<Network>,
    /// The hubs' listen address when there is no test network.
    host: String,
    /// Dropped last, because it contains the disks.
    folder: TempDir,
}

impl Api {
    /// A `fluvial` command with this kubeconfig, to which the caller adds arguments.
    pub fn command(&self) -> Command {
        let mut command = Command::new(fluvial_bin());
        command.arg("--kubeconfig").arg(&self.kubeconfig);
        // The client caches the addresses of the other hubs. Keep that cache inside the test's folder.
        command.env("XDG_CACHE_HOME", self.kubeconfig.with_file_name("client-cache"));
        command
    }

    /// Runs `fluvial`.
    ///
    /// # Errors
    /// With its standard error, if it exits with another code than 0.
    pub fn fluvial(&self, arguments: &[&str]) -> Result<String, String> {
        stdout_of(self.command().args(arguments).output().expect("failed to start fluvial"))
    }

    /// Runs a stock `kubectl`.
    ///
    /// # Errors
    /// With its standard error, if it exits with another code than 0.
    pub fn kubectl(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new(bed_bin("kubectl"));
        // Save CPU time: the short-lived kubectl needs neither garbage collection nor a second thread.
        command.envs([("GOGC", "off"), ("GOMEMLIMIT", "1GiB"), ("GOMAXPROCS", "1")]);
        command.arg("--kubeconfig").arg(&self.kubeconfig).arg("--request-timeout=20s").args(arguments);
        stdout_of(command.output().expect("failed to start kubectl"))
    }

    /// Applies YAML with `kubectl`.
    ///
    /// # Errors
    /// The command's stderr.
    pub fn apply(&self, yaml: &str) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
        std::fs::write(file.path(), yaml).expect("failed to write a temporary file");
        self.kubectl(&["apply", "-f", &file.path().display().to_string()])
    }

    /// Creates objects with `kubectl create`, which stores no last-applied annotation and so allows large ones.
    ///
    /// # Errors
    /// The command's stderr.
    pub fn create(&self, yaml: &str) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
        std::fs::write(file.path(), yaml).expect("failed to write a temporary file");
        self.kubectl(&["create", "-f", &file.path().display().to_string()])
    }

    /// Gets an object, if it exists.
    pub fn get(&self, kind: &str, name: &str) -> Option<Value> {
        polling::get(&self.kubeconfig, kind, name).unwrap_or_else(|_| {
            let found = self.kubectl(&["get", kind, name, "-o", "json"]).ok()?;
            Some(serde_json::from_str(&found).expect("kubectl should print JSON"))
        })
    }

    /// Reads a path of the API. Use it for polling: it needs much less CPU than `kubectl`.
    ///
    /// # Errors
    /// The response's status and body, or why there was no response.
    pub fn read(&self, path: &str) -> Result<String, String> {
        polling::read(&self.kubeconfig, None, path, CALL_LIMIT)
    }

    /// Waits until a part of an object (a JSON pointer) satisfies `good`, and returns the object.
    #[track_caller]
    pub fn wait_until(&self, kind: &str, name: &str, pointer: &str, good: impl Fn(&Value) -> bool) -> Value {
        self.wait_long(DEADLINE, kind, name, pointer, good)
    }

    /// Like `wait_until`, with a custom deadline.
    #[track_caller]
    pub fn wait_long(
        &self,
        deadline: Duration,
        kind: &str,
        name: &str,
        pointer: &str,
        good: impl Fn(&Value) -> bool,
    ) -> Value {
        wait_for(deadline, &format!("{pointer} of {kind} {name}"), || {
            let object = self.get(kind, name).unwrap_or(Value::Null);
            if object.pointer(pointer).is_some_and(&good) { Ok(object) } else { Err(object["status"].to_string()) }
        })
    }

    /// Returns the rows of a query.
    pub fn query(&self, sql: &str) -> Result<Value, String> {
        let text = self.fluvial(&["query", "-o", "json", sql])?;
        Ok(serde_json::from_str(&text).expect("the query result should be JSON"))
    }
}

impl Up {
    /// Starts `fluvial up` with `hubs` hubs and these members, and waits until it is ready.
    #[track_caller]
    pub fn start(hubs: usize, members: &[&str]) -> Self {
        Self::start_with(hubs, members, None)
    }

    /// Like `start`, with the grant `open`, so that users need no grants.
    #[track_caller]
    pub fn start_open(hubs: usize, members: &[&str]) -> Self {
        Self::start_with(hubs, members, Some("--separate-teams=false"))
    }

    #[track_caller]
    fn start_with(hubs: usize, members: &[&str], flag: Option<&str>) -> Self {
        let folder = tempfile::tempdir().expect("failed to create a temporary directory");
        let mut arguments = vec![
            "up".to_owned(),
            "--data-dir".to_owned(),
            folder.path().join("data").display().to_string(),
            "--hubs".to_owned(),
            hubs.to_string(),
            "--members".to_owned(),
            members.join(","),
            "--listen".to_owned(),
            format!("127.0.0.1:{}", free_port()),
        ];
        arguments.extend(flag.map(str::to_owned));
        let api = Api { kubeconfig: folder.path().join("data/kubeconfig") };
        let mut up = Self { folder, arguments, process: None, environment: Vec::new(), ready: Value::Null, api };
        up.run();
        up
    }

    /// Starts the process, or restarts it after [`Up::kill`] or [`Up::stop`].
    #[track_caller]
    pub fn run(&mut self) {
        let log = self.folder.path().join("up.log");
        let stderr = File::options().create(true).append(true).open(&log).expect("failed to open the log file");
        let mut child = Command::new(fluvial_bin())
            .args(&self.arguments)
            .envs(self.environment.clone())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(stderr)
            .spawn()
            .expect("failed to start fluvial");
        let stdout = child.stdout.take().expect("the child's stdout is not piped");
        let process = Process { child };
        let (line, output) = std::sync::mpsc::channel();
        // This thread reads the first line of the process's output, and ends at the latest when the process does.
        std::thread::spawn(move || {
            let mut first = String::new();
            let _ = BufReader::new(stdout).read_line(&mut first);
            let _ = line.send(first);
        });
        let first = output.recv_timeout(DEADLINE).unwrap_or_default();
        let ready = serde_json::from_str(&first);
        let log = || std::fs::read_to_string(&log).unwrap_or_default();
        self.ready = ready.unwrap_or_else(|error| panic!("`fluvial up` printed {first:?} ({error}); {}", log()));
        self.process = Some(process);
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        self.process.take().expect("the process should be running").kill();
    }

    /// Sends SIGTERM, and waits until the process has exited.
    pub fn stop(&mut self) {
        let mut process = self.process.take().expect("the process should be running");
        assert!(Command::new("kill").arg(process.id().to_string()).status().expect("failed to start kill").success());
        let exited = || process.child.try_wait().expect("failed to check the process").ok_or("it is running");
        assert!(wait_for(DEADLINE, "`fluvial up` to exit", exited).success());
    }

    /// The test's temporary folder.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }
}

impl Federation {
    /// Starts `hubs` hubs, joins the members, and waits until all clusters are Ready.
    #[track_caller]
    pub fn start(hubs: usize, members: &[&str]) -> Self {
        Self::start_with(hubs, members, &[])
    }

    /// Like `start`, with extra arguments for `hub run`.
    #[track_caller]
    pub fn start_with(hubs: usize, members: &[&str], hub_arguments: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("failed to create a temporary directory");
        Self::start_on((folder, Vec::new(), None), hubs, members, hub_arguments, &[])
    }

    /// Starts one hub that listens on `host`.
    #[track_caller]
    pub fn start_at(host: &str) -> Self {
        let folder = tempfile::tempdir().expect("failed to create a temporary directory");
        let mut federation = Self::new((folder, Vec::new(), None), &[], &[]);
        host.clone_into(&mut federation.host);
        federation.make_hub(1);
        federation
    }

    /// Like `start`, with extra arguments for `hub init` and `hub join`.
    #[track_caller]
    pub fn start_with_init_arguments(hubs: usize, members: &[&str], init_arguments: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("failed to create a temporary directory");
        Self::start_on((folder, Vec::new(), None), hubs, members, &[], init_arguments)
    }

    /// Starts hubs, each with its own network namespace and disk.
    #[track_caller]
    pub fn start_on_disks(hubs: usize) -> Self {
        let folder = tempfile::tempdir().expect("failed to create a temporary directory");
        let path = |number: usize, what: &str| folder.path().join(format!("{what}-{number}"));
        let disks = (1..=hubs).map(|hub| Disk::new(path(hub, "image"), path(hub, "disk"), 128)).collect();
        Self::start_on((folder, disks, Some(Network::new(hubs))), hubs, &[], &[], &[])
    }

    /// Starts hubs, each in its own network namespace.
    #[track_caller]
    pub fn start_in_namespaces(hubs: usize) -> Self {
        let folder = tempfile::tempdir().expect("failed to create a temporary directory");
        Self::start_on((folder, Vec::new(), Some(Network::new(hubs))), hubs, &[], &[], &[])
    }

    /// Like `start_in_namespaces`, with `machines` namespaces in total and extra arguments for `hub run`.
    #[track_caller]
    pub fn start_in_namespaces_with(hubs: usize, machines: usize, hub_arguments: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("failed to create a temporary directory");
        Self::start_on((folder, Vec::new(), Some(Network::new(machines))), hubs, &[], hub_arguments, &[])
    }

    #[track_caller]
    fn start_on(
        (folder, disks, network): (TempDir, Vec<Disk>, Option<Network>),
        hubs: usize,
        members: &[&str],
        hub_arguments: &[&str],
        init_arguments: &[&str],
    ) -> Self {
        let mut federation = Self::new((folder, disks, network), hub_arguments, init_arguments);
        for number in 1..=hubs {
            federation.make_hub(number);
        }
        federation.until_voters(1, hubs);
        for name in members {
            federation.add_member(name);
        }
        for name in members {
            federation.api.wait_until("cluster", name, "/status/state", |state| state == "Ready");
        }
        federation
    }

    /// Creates a federation in which no hub has been started yet.
    fn new(
        (folder, disks, network): (TempDir, Vec<Disk>, Option<Network>),
        hub_arguments: &[&str],
        init_arguments: &[&str],
    ) -> Self {
        let owned = |all: &[&str]| all.iter().map(|&argument| argument.to_owned()).collect();
        Self {
            disks,
            network,
            api: Api { kubeconfig: folder.path().join("kubeconfig") },
            folder,
            hubs: BTreeMap::new(),
            members: BTreeMap::new(),
            nodes: BTreeMap::new(),
            hub_arguments: owned(hub_arguments),
            init_arguments: owned(init_arguments),
            member_arguments: Vec::new(),
            node_arguments: Vec::new(),
            hub_environment: BTreeMap::new(),
            agent_environment: Vec::new(),
            urls: Vec::new(),
            host: "127.0.0.1".to_owned(),
        }
    }

    /// Joins a member and starts it.
    #[track_caller]
    pub fn add_member(&mut self, name: &str) {
        let token = self.token(&["--cluster", name]);
        self.join_member(name, &token).expect("the member failed to join");
        self.run_member(name);
    }

    /// Initializes or joins a hub, runs it, and waits until it responds.
    #[track_caller]
    pub fn make_hub(&mut self, number: usize) {
        self.set_up_hub(number);
        self.run_hub(number);
        wait_for(DEADLINE, "the hub to respond", || self.serves(number));
    }

    /// Joins another hub without starting it, and returns its number.
    #[track_caller]
    pub fn join_hub(&mut self) -> usize {
        let number = self.urls.len() + 1;
        self.set_up_hub(number);
        number
    }

    #[track_caller]
    fn set_up_hub(&mut self, number: usize) {
        let listen = match &self.network {
            Some(network) => format!("{}:7461", network.address(number)),
            None => format!("{}:{}", self.host, free_port()),
        };
        let data_dir = self.hub_dir(number);
        let data_dir = data_dir.to_str().expect("a UTF-8 path");
        if number == 1 {
            let mut init = Command::new(fluvial_bin());
            init.args(["hub", "init", "--listen", &listen, "--data-dir", data_dir, "--kubeconfig"]);
            init.arg(&self.api.kubeconfig).args(&self.init_arguments);
            // The users and Kubernetes members of most tests are granted nothing.
            if !self.init_arguments.iter().any(|argument| argument.starts_with("--separate-teams")) {
                init.arg("--separate-teams=false");
            }
            stdout_of(init.output().expect("failed to start fluvial")).expect("failed to initialize the hub");
        } else {
            let token = self.token(&["--hub"]);
            let url = &self.urls[0];
            let mut join = self.api.command();
            join.args(["hub", "join", "--hub", url, "--token", &token, "--listen", &listen, "--data-dir", data_dir]);
            stdout_of(join.args(&self.init_arguments).output().expect("failed to start fluvial"))
                .expect("the hub failed to join");
        }
        self.urls.push(format!("https://{listen}"));
    }

    /// Waits until the hub with the number `observer` reports exactly `voters` hubs, all of them voters, and the last
    /// promotion is committed.
    #[track_caller]
    pub fn until_voters(&self, observer: usize, voters: usize) {
        wait_for(DEADLINE, "the hubs to become voters", || {
            let members = self.read_on(observer, HUBS)?;
            let all = members.matches("\"role\"").count();
            let of_them = members.matches("\"voter\"").count();
            let is_changing = members.contains("\"changing\":true");
            if (all, of_them) == (voters, voters) && !is_changing { Ok(()) } else { Err(members) }
        });
    }

    /// Joins another hub, starts it, and returns its number.
    #[track_caller]
    pub fn add_hub(&mut self) -> usize {
        let number = self.urls.len() + 1;
        self.make_hub(number);
        number
    }

    /// The id that a hub has in the federation.
    #[track_caller]
    pub fn hub_id(&self, number: usize) -> u64 {
        let record = std::fs::read(self.hub_dir(number).join("hub.json")).expect("failed to read hub.json");
        let record: Value = serde_json::from_slice(&record).expect("hub.json should be JSON");
        record["nodeId"].as_u64().expect("hub.json should have a nodeId")
    }

    /// Removes the hub `number` from the federation, by sending the request to the hub `at`.
    ///
    /// # Errors
    /// The command's stderr.
    pub fn remove_hub(&self, at: usize, number: usize) -> Result<String, String> {
        let kubeconfig = std::fs::read_to_string(&self.api.kubeconfig).expect("failed to read the kubeconfig");
        let other = self.folder.path().join(format!("kubeconfig-{at}"));
        std::fs::write(&other, kubeconfig.replace(&self.urls[0], &self.urls[at - 1])).expect("failed to write a file");
        let api = Api { kubeconfig: other };
        api.fluvial(&["hub", "remove", &self.hub_id(number).to_string(), "--timeout", "30s"])
    }

    /// Runs `fluvial token create` with `arguments` and returns the token.
    #[track_caller]
    pub fn token(&self, arguments: &[&str]) -> String {
        let line = self.api.fluvial(&[&["token", "create"], arguments].concat()).expect("failed to create a token");
        line.split_whitespace()
            .skip_while(|word| *word != "--token")
            .nth(1)
            .expect("the printed command should contain a token")
            .to_owned()
    }

    /// Runs `member join` with the data directory of the member `name`. It does not start the agent.
    ///
    /// # Errors
    /// The command's stderr.
    pub fn join_member(&self, name: &str, token: &str) -> Result<String, String> {
        let data_dir = self.member_dir(name);
        let data_dir = data_dir.to_str().expect("a UTF-8 path");
        self.api.fluvial(&["member", "join", "--hub", &self.urls[0], "--token", token, "--data-dir", data_dir])
    }

    /// Runs `kubectl` against one hub.
    ///
    /// # Errors
    /// The command's stderr.
    pub fn on(&self, hub: usize, arguments: &[&str]) -> Result<String, String> {
        self.api.kubectl(&[&["--server", &self.urls[hub - 1]], arguments].concat())
    }

    /// Like [`Api::read`], but sends the request to the hub with this number.
    ///
    /// # Errors
    /// The response's status and body, or why there was no response within two seconds.
    pub fn read_on(&self, hub: usize, path: &str) -> Result<String, String> {
        polling::read(&self.api.kubeconfig, Some(&self.urls[hub - 1]), path, POLL_TIMEOUT)
    }

    /// Makes one linearizable read from a hub.
    pub fn serves(&self, hub: usize) -> Result<(), String> {
        self.read_on(hub, "/api/v1/namespaces/default").map(drop)
    }

    /// The number of the hub that leads.
    #[track_caller]
    pub fn leader(&self) -> usize {
        wait_for(DEADLINE, "a leader", || {
            let running = *self.hubs.keys().next().ok_or("no hub is running")?;
            self.leader_seen_by(running)
        })
    }

    /// The leader's number according to hub `observer`.
    ///
    /// # Errors
    /// If it knows no leader, or does not respond within two seconds.
    pub fn leader_seen_by(&self, observer: usize) -> Result<usize, String> {
        let hubs = self.read_on(observer, HUBS)?;
        let hubs: Value = serde_json::from_str(&hubs).map_err(|error| error.to_string())?;
        let leader = hubs["items"].as_array().into_iter().flatten().find(|hub| hub["leader"] == true);
        let address = leader.and_then(|hub| hub["address"].as_str()).ok_or("nobody leads")?;
        let at = self.urls.iter().position(|url| url.ends_with(address)).ok_or("the leader is an unknown hub")?;
        Ok(at + 1)
    }

    pub fn run_hub(&mut self, number: usize) {
        let mut command = match &self.network {
            Some(network) => network.command(number, fluvial_bin()),
            None => Command::new(fluvial_bin()),
        };
        command.args(["hub", "run", "--data-dir"]).arg(self.hub_dir(number)).args(&self.hub_arguments);
        command.envs(self.hub_environment.get(&number).into_iter().flatten().cloned());
        let process = Process::start(&mut command, &self.folder.path().join(format!("hub-{number}.log")));
        self.hubs.insert(number, process);
    }

    /// Kills a hub with SIGKILL.
    pub fn kill_hub(&mut self, number: usize) {
        self.hubs.remove(&number).expect("the process should be running").kill();
    }

    /// The numbers of the hubs that were started and not killed.
    pub fn running(&self) -> Vec<usize> {
        self.hubs.keys().copied().collect()
    }

    /// A hub's exit status, if it has exited.
    pub fn hub_ended(&mut self, number: usize) -> Option<ExitStatus> {
        self.hubs.get_mut(&number)?.child.try_wait().expect("failed to wait for the child process")
    }

    /// Waits for a hub to exit, after which it can be restarted.
    #[track_caller]
    pub fn hub_ends(&mut self, number: usize) -> ExitStatus {
        let status = wait_for(DEADLINE, "the hub to exit on its own", || {
            let output = self.last_log_lines(&format!("hub-{number}"));
            self.hub_ended(number).ok_or(output)
        });
        self.hubs.remove(&number);
        status
    }

    /// Sends SIGTERM and waits for the hub to exit.
    #[track_caller]
    pub fn stop_hub(&mut self, number: usize) -> ExitStatus {
        let pid =
            nix::unistd::Pid::from_raw(i32::try_from(self.hub_process(number)).expect("the process id fits in i32"));
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).expect("failed to signal the hub");
        self.hub_ends(number)
    }

    /// Sends a signal to the process of a hub.
    #[track_caller]
    pub fn signal_hub(&self, number: usize, signal: &str) {
        let process = self.hub_process(number).to_string();
        assert!(Command::new("kill").args([signal, &process]).status().expect("failed to run kill").success());
    }

    /// A hub's pid.
    pub fn hub_process(&self, number: usize) -> u32 {
        self.hubs[&number].id()
    }

    pub fn run_member(&mut self, name: &str) {
        let mut command = Command::new(fluvial_bin());
        command
            .args(["member", "run", "--node-name", name, "--data-dir"])
            .arg(self.member_dir(name))
            .args(&self.member_arguments)
            .envs(self.agent_environment.clone());
        let process = Process::start(&mut command, &self.folder.path().join(format!("member-{name}.log")));
        self.members.insert(name.to_owned(), process);
    }

    /// The pid of a member or a node.
    pub fn member_process(&self, name: &str) -> u32 {
        self.members.get(name).unwrap_or_else(|| &self.nodes[name]).id()
    }

    /// A member's exit status, if it has exited.
    pub fn ended(&mut self, name: &str) -> Option<ExitStatus> {
        self.members.get_mut(name)?.child.try_wait().expect("failed to wait for the child process")
    }

    /// Sends SIGTERM to a member, unless it has exited, and waits for it to exit.
    #[track_caller]
    pub fn stop_member(&mut self, name: &str) {
        if self.ended(name).is_none() {
            assert!(
                Command::new("kill")
                    .arg(self.member_process(name).to_string())
                    .status()
                    .expect("failed to run kill")
                    .success()
            );
        }
        wait_for(DEADLINE, "the member to exit", || self.ended(name).ok_or("it is running"));
        self.members.remove(name);
    }

    /// Kills a member with SIGKILL.
    pub fn kill_member(&mut self, name: &str) {
        self.members.remove(name).expect("the process should be running").kill();
    }

    /// Joins another node to a cluster and starts it.
    #[track_caller]
    pub fn add_node(&mut self, cluster: &str, name: &str) {
        let token = self.token(&["--cluster", cluster]);
        let data_dir = self.node_dir(name);
        let data_dir = data_dir.to_str().expect("a UTF-8 path");
        let join = ["node", "join", "--hub", &self.urls[0], "--token", &token, "--data-dir", data_dir];
        self.api.fluvial(&[&join[..], &["--node-name", name]].concat()).expect("the node failed to join");
        self.run_node(name);
    }

    pub fn run_node(&mut self, name: &str) {
        let mut command = Command::new(fluvial_bin());
        command.args(["node", "run", "--listen", "127.0.0.1:0", "--data-dir"]).arg(self.node_dir(name));
        command.args(&self.node_arguments).envs(self.agent_environment.clone());
        let process = Process::start(&mut command, &self.folder.path().join(format!("node-{name}.log")));
        self.nodes.insert(name.to_owned(), process);
    }

    /// Kills a node with SIGKILL.
    pub fn kill_node(&mut self, name: &str) {
        self.nodes.remove(name).expect("the process should be running").kill();
    }

    pub fn node_dir(&self, name: &str) -> PathBuf {
        self.folder.path().join(format!("node-{name}"))
    }

    /// What a process has logged.
    pub fn log(&self, process: &str) -> String {
        std::fs::read_to_string(self.folder.path().join(format!("{process}.log"))).unwrap_or_default()
    }

    /// A process's last log lines, newest first.
    pub fn last_log_lines(&self, process: &str) -> Vec<String> {
        self.log(process).lines().rev().take(5).map(str::to_owned).collect()
    }

    /// The test's temporary folder.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn hub_dir(&self, number: usize) -> PathBuf {
        let disk = self.disks.get(number - 1).map(|disk| disk.directory.as_path());
        disk.unwrap_or(self.folder.path()).join(format!("hub-{number}"))
    }

    /// Waits until the cache in an agent's data directory holds no files.
    #[track_caller]
    pub fn until_cache_is_empty(data_dir: &Path) {
        let objects = data_dir.join("cache/objects");
        wait_for(DEADLINE, "an agent to clean its cache", || {
            let shelves = std::fs::read_dir(&objects).into_iter().flatten().flatten();
            let left: usize =
                shelves.filter_map(|shelf| std::fs::read_dir(shelf.path()).ok()).map(Iterator::count).sum();
            if left == 0 { Ok(()) } else { Err(format!("{left} files")) }
        });
    }

    pub fn member_dir(&self, name: &str) -> PathBuf {
        self.folder.path().join(format!("member-{name}"))
    }
}
