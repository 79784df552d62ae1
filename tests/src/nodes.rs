//! Clusters of several machines, with caches of chosen sizes. The machine of a cluster's agent has the cluster's name.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;

use crate::federation::Federation;
use crate::mount::Mounted;

impl Federation {
    /// Starts the agent of a cluster with a cache of this size, and waits until nodes can reach it.
    #[track_caller]
    pub fn add_member_with_cache(&mut self, cluster: &str, cache_bytes: usize) {
        self.member_arguments = vec!["--listen=127.0.0.1:0".to_owned(), self.tier(cluster, cache_bytes)];
        self.add_member(cluster);
        let listens = |address: &Value| address.as_str().is_some_and(|address| !address.is_empty());
        self.api.wait_until("cluster", cluster, "/status/address", listens);
    }

    /// Joins and starts a node with a cache of this size.
    #[track_caller]
    pub fn add_node_with_cache(&mut self, cluster: &str, node: &str, cache_bytes: usize) {
        self.node_arguments = vec![self.tier(node, cache_bytes)];
        self.add_node(cluster, node);
    }

    fn cache_dir(&self, machine: &str) -> PathBuf {
        self.folder().join(format!("cache-{machine}"))
    }

    fn tier(&self, machine: &str, cache_bytes: usize) -> String {
        format!("--tier=SSD={}:{cache_bytes}", self.cache_dir(machine).display())
    }

    /// Waits until a cluster has `count` machines, with that of its agent.
    #[track_caller]
    pub fn until_machines(&self, cluster: &str, count: usize) {
        self.api.wait_until("cluster", cluster, "/status/nodes", |nodes| nodes.as_array().map(Vec::len) == Some(count));
    }

    /// The bytes of the complete files and ranges on the disk of a machine that was started with a cache's size.
    #[track_caller]
    pub fn cached_on(&self, machine: &str) -> u64 {
        let entries = |folder: PathBuf| fs::read_dir(folder).expect("failed to list a cache").flatten();
        let files = entries(self.cache_dir(machine).join("objects")).flat_map(|shelf| entries(shelf.path()));
        files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
    }

    /// Mounts a dataset on one machine of a cluster.
    #[track_caller]
    pub fn mount_on(&self, dataset: &str, cluster: &str, machine: &str) -> Mounted {
        let arguments = ["--cluster", cluster, "--node", machine];
        let arguments = if machine == cluster { &arguments[..2] } else { &arguments[..] };
        Mounted::with(&self.api, dataset, self.folder().join(format!("mount-{machine}-{dataset}")), arguments)
    }
}
