//! A real Kubernetes cluster that is a member of a federation: one hub, one real node, and the agent running on that
//! node.

use super::Node;
use super::cluster::Cluster;
use crate::bed::{fluvial_bin, repo_root};
use crate::federation::{DEADLINE, Federation, Process};
use crate::wait::wait_for;

/// A cluster with one real node, whose agent runs there, and a hub.
pub struct Member {
    // The agent comes first, so that it is dropped before the machine that it runs on.
    pub agent: Option<Process>,
    pub federation: Federation,
    pub node: Node,
    pub cluster: Cluster,
}

/// The path of a file under `deploy/`.
pub fn deployed(path: &str) -> String {
    repo_root().join("deploy").join(path).display().to_string()
}

impl Cluster {
    /// Installs the CRDs and waits until they are established.
    #[track_caller]
    pub fn define_kinds(&self) {
        let definitions = deployed("crds");
        self.kubectl(&["apply", "--server-side", "--filename", &definitions]).expect("failed to apply the CRDs");
        let established = ["wait", "--for=condition=Established", "--timeout=60s", "--filename", &definitions];
        self.kubectl(&established).expect("the CRDs should become established");
    }

    /// Starts a hub and a cluster agent with these arguments and no kubelet. The cluster joins as `name`.
    #[track_caller]
    pub fn start_hub_and_agent(&self, name: &str, arguments: &[&str]) -> Federation {
        let mut federation = Federation::start(1, &[]);
        let kubeconfig = format!("--cluster-kubeconfig={}", self.audited().display());
        let arguments = ["--platform=kubernetes", &kubeconfig].into_iter().chain(arguments.iter().copied());
        federation.member_arguments = arguments.map(str::to_owned).collect();
        federation.add_member(name);
        federation
    }
}

impl Member {
    /// Starts the cluster, its node, the hub and the agent. The cluster joins under the name `k`.
    #[track_caller]
    pub fn start() -> Self {
        let mut cluster = Cluster::start();
        let node = cluster.node("one");
        cluster.define_kinds();
        cluster
            .kubectl(&["apply", "--filename", &deployed("chart/templates/cluster.yaml")])
            .expect("failed to register the CSI driver");
        let federation = Federation::start(1, &[]);
        let token = federation.token(&["--cluster", "k"]);
        federation.join_member("k", &token).expect("the cluster failed to join");
        let mut member = Self { agent: None, federation, node, cluster };
        member.run_agent();
        member.federation.api.wait_until("cluster", "k", "/status/state", |state| state == "Ready");
        member
    }

    /// Starts or restarts the agent.
    pub fn run_agent(&mut self) {
        let mut command = self.node.neighbour(fluvial_bin());
        command.args(["member", "run", "--node-name=one", "--kubelet=/var/lib/kubelet", "--platform=kubernetes"]);
        command.arg("--cluster-kubeconfig").arg(&self.cluster.kubeconfig);
        command.arg(format!("--webhook={}:0", self.cluster.network.address(0)));
        command.arg("--data-dir").arg(self.federation.member_dir("k"));
        self.agent = Some(Process::start(&mut command, &self.federation.folder().join("member-k.log")));
    }

    /// The agent's log.
    pub fn log(&self) -> String {
        self.federation.log("member-k")
    }

    /// Waits until a reader pod has read its file again and logged `expected`. See [`Cluster::until_read_again`].
    #[track_caller]
    pub fn until_read_again(&self, pod: &str, expected: &str) {
        self.cluster.until_read_again(pod, expected, || [self.node.logs(), self.log()].join("\n"));
    }

    /// Returns the ids of the node's mount processes, and the number of dataset mounts. Only the kubelet's mounts
    /// count, since the mount table may include those of concurrent tests.
    pub fn mounts(&self) -> (Vec<String>, usize) {
        let run = |program: &str, arguments: &[&str]| {
            let output =
                self.node.command(program).args(arguments).output().expect("failed to run the program on the node");
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        let processes = run("pgrep", &["--full", "serve-mount"]).lines().map(str::to_owned).collect();
        let table = run("cat", &["/proc/1/mountinfo"]);
        let ours = |line: &&str| line.contains("/kubelet/") && line.contains(" - fuse.fluvial ");
        (processes, table.lines().filter(ours).count())
    }

    /// Waits until an object of the cluster is gone.
    #[track_caller]
    pub fn until_gone(&self, kind: &str, name: &str) {
        wait_for(DEADLINE, &format!("{kind} {name} to be deleted"), || match self.cluster.get(kind, name) {
            None => Ok(()),
            Some(there) => Err(format!("{there}\n{}", self.log())),
        });
    }
}
