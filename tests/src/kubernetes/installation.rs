//! A real cluster that joins the way users do: with one command that installs the agent image.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::Node;
use super::cluster::Cluster;
use super::command::succeed;
use crate::bed::fluvial_bin;
use crate::federation::Federation;
use crate::output::stdout_of;

/// The agent image name.
pub const IMAGE: &str = "docker.io/local/fluvial:1";

/// Builds [`IMAGE`] as `image.tar` in `folder`, gives it to the node, and returns its path.
#[track_caller]
pub fn load_fluvial(node: &Node, folder: &Path) -> PathBuf {
    let archive = image_of(&fluvial_bin(), IMAGE, folder);
    node.load(&archive);
    archive
}

/// Builds the image `name` of a binary as `image.tar` in `folder`, and returns its path.
#[track_caller]
pub fn image_of(binary: &Path, name: &str, folder: &Path) -> PathBuf {
    // Strip debug symbols, which are most of the binary.
    let program = folder.join("fluvial");
    let archive = folder.join("image.tar");
    succeed(Command::new("strip").arg("-o").arg(&program).arg(binary));
    succeed(Command::new(&program).args(["member", "image", "--image", name]).arg(&archive));
    archive
}

/// A cluster with one real node, which has the image, and a hub that the cluster's pods reach.
pub struct Installation {
    pub federation: Federation,
    pub node: Node,
    pub cluster: Cluster,
    /// The namespace in which the agents run. Failure messages show their logs from there.
    pub namespace: &'static str,
}

impl Installation {
    /// Starts the cluster, its node and the hub, but does not join the cluster to the hub.
    #[track_caller]
    pub fn prepare() -> Self {
        let mut cluster = Cluster::start();
        let node = cluster.node("one");
        let federation = Federation::start_at(&cluster.network.address(0));
        load_fluvial(&node, federation.folder());
        Self { federation, node, cluster, namespace: "fluvial-system" }
    }

    /// Adds another real node that has the image.
    #[track_caller]
    pub fn add_node(&mut self, name: &str) -> Node {
        let node = self.cluster.node(name);
        node.load(&self.federation.folder().join("image.tar"));
        node
    }

    /// Joins the cluster under this name.
    ///
    /// # Errors
    /// The command's stderr.
    pub fn join(&self, name: &str) -> Result<String, String> {
        self.join_with(name, &[])
    }

    /// Joins the cluster with more options of `member join`.
    ///
    /// # Errors
    /// The command's stderr.
    pub fn join_with(&self, name: &str, options: &[&str]) -> Result<String, String> {
        let token = self.federation.token(&["--cluster", name]);
        let mut join = Command::new(fluvial_bin());
        join.args(["member", "join", "--platform=kubernetes", "--image", IMAGE, "--timeout=1m"]).args(options);
        join.args(["--hub", &self.federation.urls[0], "--token", &token, "--kubeconfig"]);
        stdout_of(join.arg(&self.cluster.kubeconfig).output().expect("failed to run fluvial"))
    }

    /// Applies what `member grants` prints for these arguments.
    #[track_caller]
    pub fn grant(&self, arguments: &[&str]) {
        let grants = self.cluster.fluvial(&[&["member", "grants"], arguments].concat());
        self.cluster.apply(&grants.expect("failed to print the grants")).expect("failed to apply the grants");
    }

    /// Waits until a reader pod has read its file again and logged `expected`. See [`Cluster::until_read_again`].
    #[track_caller]
    pub fn until_read_again(&self, pod: &str, expected: &str) {
        self.cluster.until_read_again(pod, expected, String::new);
    }

    /// Logs and object listings for failure messages.
    fn logs(&self) -> String {
        let of = |what: &str| {
            let selector = format!("--selector=app.kubernetes.io/name={what}");
            let logs = self.cluster.kubectl(&["logs", "--namespace", self.namespace, &selector, "--tail=30"]);
            logs.unwrap_or_else(|error| error)
        };
        let pods = self.cluster.kubectl(&["get", "pods,pv,pvc", "--all-namespaces"]).unwrap_or_else(|error| error);
        [of("fluvial-member"), of("fluvial-node"), pods, self.node.logs()].join("\n")
    }
}

impl Drop for Installation {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.logs());
        }
    }
}
