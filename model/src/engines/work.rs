//! ④ The assignment that runs an engine for one dataset in one cluster.

use fluvial_base::cache::DatasetKey;
use fluvial_base::manifest::hash::short_hash;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::parts::source::{Mount, SecretKeySelector};
use fluvial_kinds::uri::Uri;
use serde::{Deserialize, Serialize};

use super::settings::Settings;
use super::topology::Topology;
use crate::endpoint::{Endpoint, WorkerNodes};

/// The assignment that runs an external engine for one dataset in one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct EngineWork {
    pub dataset: DatasetKey,
    /// The engine's name, such as `juicefs` or `thin/s3fs`.
    pub engine: String,
    /// The runtime's name, which is also the Dataset's name in the cluster that registered it.
    pub runtime: String,
    /// The runtime's fields that have an effect.
    pub settings: Settings,
    pub mounts: Vec<EngineMount>,
    pub writable: bool,
    /// The nodes that may be workers; any if unset.
    pub worker_nodes: Option<WorkerNodes>,
    /// The value of the annotation that asks to free the cache. Each new value empties the cache.
    pub free_request: String,
    /// The topology that the cluster's agent has last chosen. It passes through the hub so that it is durable and
    /// reaches every node.
    pub topology: Option<Topology>,
}

impl EngineWork {
    /// The number of workers. It is at least one, so that the dataset can be scanned.
    pub fn replicas(&self) -> u32 {
        let fields = ["replicas", "worker.replicas"].into_iter();
        fields.filter_map(|field| self.settings.get(field)?.parse().ok()).fold(1, u32::max)
    }

    /// The Kubernetes name of one of the engine's parts. It includes a hash because all engines of a cluster share a
    /// namespace, and is short because a Service's name is a DNS label.
    pub fn component_name(&self, part: &str) -> String {
        let runtime: String = self.runtime.replace('.', "-").chars().take(32).collect();
        format!("{runtime}-{}-{part}", short_hash(&self.dataset.uid, 8))
    }

    /// Identifies this configuration, so that a report on an earlier configuration is not mistaken for readiness.
    pub fn revision(&self) -> String {
        short_hash(&serde_json::json!(self.unconfined()).to_string(), 16)
    }

    /// A copy of this work without the restrictions on which folders it may access. The hub fills those in after
    /// planning.
    pub fn unconfined(&self) -> Self {
        let mut work = self.clone();
        work.mounts.iter_mut().for_each(|mount| mount.endpoint.folder_access = Default::default());
        work
    }
}

/// A source as an engine mounts it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EngineMount {
    pub mount_point: String,
    pub name: String,
    pub read_only: bool,
    /// The path, options and secrets. Its URI is [`Uri::engine`] unless Fluvial reads the location too.
    pub endpoint: Endpoint,
}

impl EngineMount {
    /// A dataset's mounts as written, with the shared options filled in.
    pub fn of(dataset: &Dataset) -> Vec<Self> {
        let convert = |mount: Mount| {
            let secrets = mount.encrypt_options.iter().map(|option| {
                let namespace = dataset.metadata.namespace.clone();
                (option.name.clone(), SecretKeySelector { namespace, ..option.value_from.secret_key_ref.clone() })
            });
            let path = mount.tree_path().to_owned();
            let secrets = secrets.collect();
            let endpoint = Endpoint {
                path,
                filter: mount.filter(),
                options: mount.options,
                secrets,
                ..Endpoint::new(Uri::engine())
            };
            Self { mount_point: mount.mount_point, name: mount.name, read_only: mount.read_only, endpoint }
        };
        dataset.spec.mounts.iter().map(|mount| convert(dataset.spec.with_shared_options(mount))).collect()
    }

    /// An engine's mount of a location that Fluvial can also read by itself.
    pub fn native(endpoint: &Endpoint, read_only: bool) -> Self {
        Self { mount_point: endpoint.uri.to_string(), name: String::new(), read_only, endpoint: endpoint.clone() }
    }

    /// The scheme of the mount point; empty if it has none.
    pub(super) fn scheme(&self) -> &str {
        self.mount_point.split_once("://").map_or("", |(scheme, _)| scheme)
    }
}
