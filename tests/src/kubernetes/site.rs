//! Two clusters as real fleets have them: they use the same pod and Service addresses, and reach nothing of each other
//! but a public address with load balancers. Each has one node and an S3 server of its own. The test reaches everything.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use serde_json::json;

use super::balancer::Balancer;
use super::cluster::Cluster;
use super::node::Node;
use crate::servers::minio::Minio;

/// The machine number of a cluster's first node.
const NODE: usize = 2;

/// One of a test's two Kubernetes clusters, with its node and S3 server. Fluvial is not installed in it.
pub struct Site {
    _balancer: Balancer,
    /// The S3 server that only this cluster reaches.
    pub store: Minio,
    pub node: Node,
    pub cluster: Cluster,
}

/// A guard that cuts the network between the two clusters until it is dropped.
pub struct Cut<'a>(&'a Site);

impl Drop for Cut<'_> {
    fn drop(&mut self) {
        self.0.cluster.network.pass_public_packets(NODE);
    }
}

impl Site {
    /// Starts both clusters.
    #[track_caller]
    pub fn pair() -> [Self; 2] {
        let first = Self::start();
        let second = Self::start();
        first.cluster.network.connect_public_addresses(&second.cluster.network, NODE);
        [first, second]
    }

    #[track_caller]
    fn start() -> Self {
        let mut cluster = Cluster::start();
        let node = cluster.node("one");
        let machine = cluster.network.add();
        let store = Minio::start_on(&cluster.network, machine);
        let balancer = Balancer::start(cluster.api.clone(), cluster.network.public_address());
        Self { _balancer: balancer, store, node, cluster }
    }

    /// Drops all packets between the two clusters, until the result is dropped.
    #[track_caller]
    pub fn cut_off(&self) -> Cut<'_> {
        self.cluster.network.drop_public_packets(NODE);
        Cut(self)
    }

    /// The folder in which the test finds the files of a claim's [volume](Self::volume).
    pub fn files_of(&self, namespace: &str, claim: &str) -> PathBuf {
        self.node.path(host_path(namespace, claim))
    }

    /// Creates an empty volume that is reserved for a claim, which need not exist yet.
    #[track_caller]
    pub fn volume(&self, namespace: &str, claim: &str) {
        let folder = self.files_of(namespace, claim);
        fs::create_dir_all(&folder).expect("failed to create a directory");
        fs::set_permissions(&folder, Permissions::from_mode(0o777)).expect("failed to set a directory's mode");
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": format!("disk-{namespace}-{claim}") },
            "spec": {
                "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "10Gi" },
                "hostPath": { "path": host_path(namespace, claim) }, "claimRef": { "namespace": namespace, "name": claim },
            },
        });
        self.cluster.create(&volume.to_string()).expect("failed to create the volume");
    }

    /// Creates a `ReadWriteOnce` claim with an empty volume, and returns [its folder](Self::files_of).
    #[track_caller]
    pub fn claim(&self, namespace: &str, name: &str) -> PathBuf {
        self.volume(namespace, name);
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "namespace": namespace, "name": name },
            "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
        });
        self.cluster.create(&claim.to_string()).expect("failed to create the claim");
        self.files_of(namespace, name)
    }

    /// Whether this cluster's node can connect to `HOST:PORT`.
    pub fn reaches(&self, address: &str) -> bool {
        let connect = format!("exec 3<>/dev/tcp/{}", address.replace(':', "/"));
        let output = self.node.command("timeout").args(["10", "bash", "-c", &connect]).output();
        output.expect("failed to start nsenter").status.success()
    }
}

fn host_path(namespace: &str, claim: &str) -> String {
    format!("/var/lib/kubelet/disks/{namespace}/{claim}")
}
