//! Starts and stops the control plane and the nodes of a test cluster.

use std::ops::Deref;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::audit;
use super::certificates::{Authority, Identity};
use super::command::{last_lines, succeed};
use super::machine::Machine;
use super::node::{Node, Plan};
use crate::bed::bed_bin;
use crate::federation::{Api, DEADLINE, Process};
use crate::machines::network::Network;
use crate::wait::wait_for;

/// The number of the test network's machine that runs the control plane.
const SERVERS: usize = 1;
const API_PORT: u16 = 6443;
const SERVICES: &str = "10.0.0.0/24";
/// The first address of [`SERVICES`] is the API server's.
const API_SERVICE: &str = "10.0.0.1";
/// Client QPS limit for control plane components. The defaults suit large, long-lived clusters.
const REQUESTS_PER_SECOND: u32 = 2000;
/// The node monitor grace period. Fake nodes send heartbeats only every ten minutes, and a timed-out node's pods never
/// become ready again.
const NODE_IDLE_TIMEOUT: &str = "1h";
/// How many fake nodes or pods the node simulator kwok handles in parallel.
const AT_A_TIME: u32 = 16;
/// How much longer to wait for the fake nodes to be ready, for each node that is added.
const TIMEOUT_PER_NODE: Duration = Duration::from_millis(20);

/// A cluster, removed on drop. Drop its nodes first.
pub struct Cluster {
    pub(super) api: Api,
    authority: Authority,
    /// How many fake nodes there are.
    fake: usize,
    pub(super) machine: Machine,
    /// The control plane processes.
    servers: Vec<Process>,
    /// The cluster's network, for injecting partitions. The test's own address is `.1`.
    pub network: Network,
    pub(super) folder: TempDir,
}

impl Deref for Cluster {
    type Target = Api;

    fn deref(&self) -> &Api {
        &self.api
    }
}

/// The first three octets of a machine's pod subnet.
fn pods_of(machine: usize) -> String {
    format!("172.20.{machine}")
}

impl Cluster {
    /// Starts a cluster without nodes.
    #[track_caller]
    pub fn start() -> Self {
        let folder =
            tempfile::Builder::new().prefix("kubernetes-").tempdir().expect("failed to create a temporary directory");
        let network = Network::new(1);
        let api = Api { kubeconfig: folder.path().join("kubeconfig") };
        let authority = Authority::new();
        let machine = Machine::start(network.command(SERVERS, "unshare"), folder.path(), &[]);
        let mut cluster = Self { api, authority, fake: 0, machine, servers: Vec::new(), network, folder };
        cluster.write_files();
        let client = "http://127.0.0.1:2379";
        let etcd = ["--listen-client-urls", client, "--advertise-client-urls", client, "--unsafe-no-fsync"];
        cluster.run("etcd", &[&etcd[..], &["--log-level=warn", "--data-dir", &cluster.file("etcd")]].concat());
        cluster.run_api_server(&[]);
        cluster.until_it_answers();
        cluster.run_controllers();
        wait_for(DEADLINE, "the controllers to be running", || {
            let output = cluster.read("/api/v1/namespaces/default/serviceaccounts/default");
            output.map_err(|error| [error, cluster.log("kube-controller-manager")].join("\n"))
        });
        cluster
    }

    /// Writes the control plane's certificates, keys and configuration.
    fn write_files(&self) {
        let write = |name: &str, text: String| {
            std::fs::write(self.folder.path().join(name), text).expect("failed to write a file");
        };
        let host = self.network.address(SERVERS);
        let names = ["kubernetes", "kubernetes.default", "kubernetes.default.svc"];
        let Identity { certificate, key } =
            self.authority.issue("kube-apiserver", "system:masters", &[&[&*host, API_SERVICE], &names[..]].concat());
        write("ca.pem", self.authority.pem());
        write("cert.pem", certificate);
        write("key.pem", key);
        for (name, user, group) in [
            ("kubeconfig", "admin", "system:masters"),
            ("controllers", "system:kube-controller-manager", "system:authenticated"),
            ("scheduler", "system:kube-scheduler", "system:authenticated"),
            (audit::AUDITED, audit::AUDITED, "system:masters"),
        ] {
            write(name, self.credentials(user, group));
        }
        let names = format!(
            ".:53 {{\n errors\n kubernetes cluster.local {{\n kubeconfig {} test\n }}\n}}\n",
            self.file("kubeconfig")
        );
        write("names", names);
        let scheduler = json!({
            "apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
            "leaderElection": { "leaderElect": false },
            "clientConnection": { "kubeconfig": self.file("scheduler"), "qps": REQUESTS_PER_SECOND, "burst": REQUESTS_PER_SECOND },
        });
        write("scheduler.json", scheduler.to_string());
        write("audit.json", audit::policy().to_string());
    }

    /// A kubeconfig for a user, subject to RBAC.
    fn credentials(&self, user: &str, group: &str) -> String {
        let server = format!("https://{}:{API_PORT}", self.network.address(SERVERS));
        self.authority.kubeconfig(&server, user, group).to_string()
    }

    pub(super) fn file(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    pub(super) fn log(&self, program: &str) -> String {
        last_lines(&self.log_file(program))
    }

    fn log_file(&self, program: &str) -> PathBuf {
        self.folder.path().join(format!("{program}.log"))
    }

    /// Runs a test bed program on the control plane machine.
    fn run(&mut self, program: &str, arguments: &[&str]) {
        let mut command = self.machine.command(bed_bin(program));
        // Some programs read or write files in the home directory.
        command.env("HOME", self.folder.path()).args(arguments);
        // Use more memory to spend less time on garbage collection.
        command.env("GOGC", "300");
        let process = Process::start(&mut command, &self.log_file(program));
        self.servers.push(process);
    }

    #[track_caller]
    fn until_it_answers(&self) {
        wait_for(DEADLINE, "the API server to be ready", || {
            let output = self.read("/readyz");
            output.map_err(|error| [error, self.log("kube-apiserver"), self.log("etcd")].join("\n"))
        });
    }

    /// Restarts the API server with extra flags, and waits until it is ready.
    #[track_caller]
    pub fn restart_api_server(&mut self, flags: &[(&str, &str)]) {
        wait_for(DEADLINE, "the API server to exit", || {
            let mut kill = self.machine.command("pkill");
            let killed =
                kill.args(["--signal=KILL", "--exact", "kube-apiserver"]).status().expect("failed to run pkill");
            if killed.success() { Err("it runs".to_owned()) } else { Ok(()) }
        });
        self.run_api_server(flags);
        self.until_it_answers();
    }

    fn run_api_server(&mut self, more: &[(&str, &str)]) {
        let host = self.network.address(SERVERS);
        let port = API_PORT.to_string();
        let ca = self.file("ca.pem");
        let certificate = self.file("cert.pem");
        let key = self.file("key.pem");
        let policy = self.file("audit.json");
        let audited = self.file("audit.log");
        let flags: &[(&str, &str)] = &[
            ("etcd-servers", "http://127.0.0.1:2379"),
            ("bind-address", &host),
            ("advertise-address", &host),
            ("secure-port", &port),
            ("client-ca-file", &ca),
            ("tls-cert-file", &certificate),
            ("tls-private-key-file", &key),
            ("kubelet-certificate-authority", &ca),
            ("kubelet-client-certificate", &certificate),
            ("kubelet-client-key", &key),
            ("kubelet-preferred-address-types", "InternalIP"),
            ("service-account-issuer", "https://kubernetes.default.svc"),
            ("service-account-key-file", &certificate),
            ("service-account-signing-key-file", &key),
            ("service-cluster-ip-range", SERVICES),
            ("authorization-mode", "Node,RBAC"),
            // OpenShift enables OwnerReferencesPermissionEnforcement, so the tests do too.
            ("enable-admission-plugins", "NodeRestriction,OwnerReferencesPermissionEnforcement"),
            ("allow-privileged", "true"),
            ("audit-policy-file", &policy),
            ("audit-log-path", &audited),
            // Avoid rotation: the audit log is read as a single file.
            ("audit-log-maxsize", "10000"),
            // Call webhooks at their pod IPs, since the control plane has no kube-proxy.
            ("enable-aggregator-routing", "true"),
        ];
        self.run_with("kube-apiserver", &[flags, more].concat());
    }

    fn run_controllers(&mut self) {
        let requests = REQUESTS_PER_SECOND.to_string();
        let kubeconfig = self.file("controllers");
        let ca = self.file("ca.pem");
        let key = self.file("key.pem");
        let flags: &[(&str, &str)] = &[
            ("kubeconfig", &kubeconfig),
            ("root-ca-file", &ca),
            ("service-account-private-key-file", &key),
            ("use-service-account-credentials", "true"),
            ("leader-elect", "false"),
            ("node-monitor-grace-period", NODE_IDLE_TIMEOUT),
            ("kube-api-qps", &requests),
            ("kube-api-burst", &requests),
        ];
        self.run_with("kube-controller-manager", flags);
        self.run_with("kube-scheduler", &[("config", &self.file("scheduler.json"))]);
        self.run_with("coredns", &[("conf", &self.file("names"))]);
    }

    fn run_with(&mut self, program: &str, flags: &[(&str, &str)]) {
        let flags: Vec<_> = flags.iter().map(|(flag, value)| format!("--{flag}={value}")).collect();
        self.run(program, &flags.iter().map(String::as_str).collect::<Vec<_>>());
    }

    /// Adds a real node and waits until it is ready. Pods can use [`BUSYBOX`](crate::kubernetes::image::BUSYBOX) and images from [`Node::import`].
    #[track_caller]
    pub fn node(&mut self, name: &str) -> Node {
        let number = self.network.add();
        let address = self.network.address(number);
        let pods = pods_of(number);
        for other in SERVERS..number {
            self.route(other, &format!("{pods}.0/24"), number);
            self.route(number, &format!("{}.0/24", pods_of(other)), other);
        }
        // kube-proxy redirects service traffic, but the kernel needs a route for it first.
        self.route(number, SERVICES, SERVERS);
        let user = format!("system:node:{name}");
        let Identity { certificate, key } = self.authority.issue(&user, "system:nodes", &[&address]);
        let plan = Plan {
            name,
            address: &address,
            pods: &pods,
            names: &self.network.address(SERVERS),
            group: format!("fluvial-{address}"),
            files: vec![
                ("ca.pem", self.authority.pem()),
                ("cert.pem", certificate),
                ("key.pem", key),
                ("kubelet.kubeconfig", self.credentials(&user, "system:nodes")),
                ("kube-proxy.kubeconfig", self.credentials("system:kube-proxy", "system:authenticated")),
            ],
        };
        let node = Node::start(plan, self.network.command(number, "unshare"));
        wait_for(DEADLINE, "the node to be ready", || {
            let found = self.get("node", name).unwrap_or(Value::Null);
            if is_ready(&found) { Ok(()) } else { Err(format!("{}\n{}", found["status"]["conditions"], node.logs())) }
        });
        node
    }

    /// Adds a route on `machine` that sends packets for `addresses` through the machine `via`.
    #[track_caller]
    fn route(&self, machine: usize, addresses: &str, via: usize) {
        let mut command = self.network.command(machine, "ip");
        succeed(command.args(["route", "add", addresses, "via", &self.network.address(via)]));
    }

    /// Adds kwok nodes, round-robin across `zones`. Pods must tolerate the taint `kwok.x-k8s.io/node` to be scheduled
    /// there.
    #[track_caller]
    pub fn fake_nodes(&mut self, count: usize, zones: &[&str]) {
        if self.fake == 0 {
            let kubeconfig = self.file("kubeconfig");
            let config = self.file("kwok.json");
            let options = json!({ "nodePlayStageParallelism": AT_A_TIME, "podPlayStageParallelism": AT_A_TIME });
            let version = "config.kwok.x-k8s.io/v1alpha1";
            let kind = "KwokConfiguration";
            let options = json!({ "apiVersion": version, "kind": kind, "options": options });
            std::fs::write(&config, options.to_string()).expect("failed to write a file");
            self.run_with(
                "kwok",
                &[
                    ("config", &config),
                    ("kubeconfig", &kubeconfig),
                    ("manage-nodes-with-label-selector", "type=kwok"),
                    ("cidr", "172.21.0.1/16"),
                ],
            );
        }
        let resources = json!({ "cpu": "64", "memory": "256Gi", "pods": "1000" });
        let nodes = (self.fake..self.fake + count).map(|number| {
            let name = format!("fake-{number}");
            let zone = zones[number % zones.len()];
            json!({
                "apiVersion": "v1", "kind": "Node",
                "metadata": { "name": name, "labels": { "type": "kwok", "kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone } },
                "spec": { "taints": [{ "key": "kwok.x-k8s.io/node", "value": "fake", "effect": "NoSchedule" }] },
                "status": { "capacity": resources, "allocatable": resources },
            })
        });
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": nodes.collect::<Vec<_>>() });
        self.create(&list.to_string()).expect("failed to create nodes");
        self.fake += count;
        wait_for(DEADLINE + TIMEOUT_PER_NODE * count as u32, "the fake nodes to be ready", || {
            // Use server-side table output: 10,000 full node objects take 30 MB.
            let found = self.kubectl(&["get", "nodes", "--selector=type=kwok", "--no-headers"])?;
            let ready = found.lines().filter(|line| line.split_whitespace().nth(1) == Some("Ready")).count();
            if ready == self.fake { Ok(()) } else { Err(format!("{ready} are\n{}", self.log("kwok"))) }
        });
    }
}

fn is_ready(node: &Value) -> bool {
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}
