//! A real node of a cluster: containerd, the kubelet and kube-proxy on a machine of its own (`node.sh`).
//!
//! Invariant: dropping it removes everything. If its test is killed, only empty cgroups and a directory remain.
//! Host-wide settings are not changed.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::command::{last_lines, succeed};
use super::image::{BUSYBOX, Image};
use super::machine::Machine;
use crate::bed::bed_bin;

/// Where the control groups are.
const CONTROL_GROUPS: &str = "/sys/fs/cgroup";
/// How long to retry removing a control group, which stays busy for a moment after its processes have ended.
const REMOVAL_DEADLINE: Duration = Duration::from_secs(20);

/// A node. Dropping it kills all its processes.
#[derive(Debug)]
pub struct Node {
    pub name: String,
    /// The address at which the cluster and the test reach the node.
    pub address: String,
    machine: Machine,
    // Declared after `machine`, so that the control groups are removed after its processes have ended.
    _groups: Groups,
    folder: TempDir,
}

/// The name of the control group of a node's pods. The group is removed on drop.
#[derive(Debug)]
struct Groups(String);

/// A node's configuration.
pub struct Plan<'a> {
    pub name: &'a str,
    pub address: &'a str,
    /// The first three octets of the pod subnet.
    pub pods: &'a str,
    /// The cluster DNS address.
    pub names: &'a str,
    /// A cgroup name that is unique on the host.
    pub group: String,
    /// Names and contents of the files that [`Node::start`] refers to.
    pub files: Vec<(&'static str, String)>,
}

/// The folders of a control group: one with cgroup v2, or one for each hierarchy with v1.
fn folders_of(group: &str) -> Vec<PathBuf> {
    let root = Path::new(CONTROL_GROUPS);
    if root.join("cgroup.controllers").exists() {
        return vec![root.join(group)];
    }
    let hierarchies = std::fs::read_dir(root).expect("failed to list cgroup hierarchies").filter_map(Result::ok);
    hierarchies.map(|entry| entry.path()).filter(|path| path.is_dir()).map(|path| path.join(group)).collect()
}

/// Removes a control group and those below it. A group that still has processes cannot be removed.
fn remove_group(folder: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            remove_group(&path)?;
        }
    }
    std::fs::remove_dir(folder)
}

fn containerd_settings(folder: &Path) -> String {
    let folder = folder.display();
    // Some hosts forbid lowering `oom_score_adj`.
    format!(
        r#"version = 2
disabled_plugins = ["io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.zfs", "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.devmapper"]
[plugins."io.containerd.internal.v1.opt"]
path = "/var/lib/containerd/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{BUSYBOX}"
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "{folder}/cni"
"#
    )
}

fn kubelet_settings(plan: &Plan<'_>, folder: &Path) -> Value {
    json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
        "address": plan.address,
        "authentication": { "anonymous": { "enabled": false }, "webhook": { "enabled": true }, "x509": { "clientCAFile": folder.join("ca.pem") } },
        "authorization": { "mode": "Webhook" },
        "tlsCertFile": folder.join("cert.pem"), "tlsPrivateKeyFile": folder.join("key.pem"),
        "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
        "cgroupDriver": "cgroupfs", "cgroupRoot": format!("/{}", plan.group), "failCgroupV1": false,
        "enforceNodeAllocatable": [], "failSwapOn": false,
        // The disk is shared, so disable eviction and image GC on low space.
        "evictionHard": {}, "imageGCHighThresholdPercent": 100, "localStorageCapacityIsolation": false,
        "protectKernelDefaults": true, "resolvConf": "", "clusterDNS": [plan.names], "clusterDomain": "cluster.local",
    })
}

fn network_settings(pods: &str) -> Value {
    let bridge = json!({
        "type": "bridge", "bridge": "pods", "isGateway": true, "ipMasq": true, "hairpinMode": true,
        "ipam": { "type": "host-local", "ranges": [[{ "subnet": format!("{pods}.0/24") }]], "routes": [{ "dst": "0.0.0.0/0" }] },
    });
    let ports = json!({ "type": "portmap", "capabilities": { "portMappings": true } });
    json!({ "cniVersion": "1.0.0", "name": "pods", "plugins": [bridge, ports] })
}

fn proxy_settings(name: &str, folder: &Path) -> Value {
    // Zero values leave the host's conntrack settings unchanged.
    json!({
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration", "mode": "nftables",
        "hostnameOverride": name,
        "clientConnection": { "kubeconfig": folder.join("kube-proxy.kubeconfig") },
        "conntrack": { "maxPerCore": 0, "min": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s" },
    })
}

impl Node {
    /// Starts a node. The command `unshare` must run the program `unshare` in the node's network namespace.
    #[track_caller]
    pub(super) fn start(plan: Plan<'_>, unshare: Command) -> Self {
        let folder =
            tempfile::Builder::new().prefix("node-").tempdir().expect("failed to create a temporary directory");
        let path = folder.path();
        std::fs::create_dir(path.join("cni")).expect("failed to create a directory");
        let settings = [
            ("node.sh", include_str!("node.sh").to_owned()),
            ("name", plan.name.to_owned()),
            ("address", plan.address.to_owned()),
            ("containerd.toml", containerd_settings(path)),
            ("kubelet.json", kubelet_settings(&plan, path).to_string()),
            ("kube-proxy.json", proxy_settings(plan.name, path).to_string()),
            ("cni/pods.conflist", network_settings(plan.pods).to_string()),
        ];
        for (name, text) in settings.iter().chain(&plan.files) {
            std::fs::write(path.join(name), text).expect("failed to write a file");
        }
        Image::busybox().save(BUSYBOX, path);
        let programs = ["kubelet", "kube-proxy"].map(bed_bin);
        let groups = Groups::new(plan.group);

        let programs = programs[0].parent().expect("a program path has a parent directory");
        let machine = Machine::start(unshare, path, &[&path.join("node.sh"), path, programs]);
        Self { name: plan.name.to_owned(), address: plan.address.to_owned(), machine, _groups: groups, folder }
    }

    /// A command that runs `program` on the node, with its processes, mounts and network.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        self.machine.command(program)
    }

    /// Like `command`, but in the test's network, so it reaches both the hubs and the cluster. Killing it takes effect
    /// immediately.
    pub fn neighbour(&self, program: impl AsRef<OsStr>) -> Command {
        self.machine.neighbour(program)
    }

    /// Maps a node path, such as `/var/lib/kubelet`, to one that the test can access.
    pub fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        self.machine.path(path.as_ref())
    }

    /// Gives the node an image, for pods that ask for `docker.io/local/NAME:1`.
    #[track_caller]
    pub fn import(&self, name: &str, image: &Image) {
        self.load(&image.save(&format!("docker.io/local/{name}:1"), self.folder.path()));
    }

    /// Imports an image archive.
    #[track_caller]
    pub fn load(&self, archive: &Path) {
        let mut import = self.command("ctr");
        import.args(["--namespace", "k8s.io", "images", "import"]).arg(archive);
        succeed(&mut import);
    }

    /// The last lines of each log, for failure messages.
    pub fn logs(&self) -> String {
        let logs = ["machine.log", "log/import.log", "log/containerd.log", "log/kubelet.log", "log/kube-proxy.log"];
        logs.map(|name| last_lines(&self.folder.path().join(name))).join("\n")
    }
}

impl Groups {
    #[track_caller]
    fn new(name: String) -> Self {
        let groups = Self(name);
        for folder in folders_of(&groups.0) {
            std::fs::create_dir_all(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
        }
        groups
    }
}

impl Drop for Groups {
    fn drop(&mut self) {
        let since = Instant::now();
        for folder in folders_of(&self.0) {
            // Do not panic: the test may already be unwinding.
            while folder.exists() && remove_group(&folder).is_err() && since.elapsed() < REMOVAL_DEADLINE {
                std::thread::sleep(Duration::from_millis(10));
            }
        }
    }
}
