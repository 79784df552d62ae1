//! The runtime objects on the hub, by the dataset that they serve.

use std::collections::BTreeMap;

use fluvial_base::store::Revision;
use fluvial_kinds::meta::TRUSTED;
use fluvial_kinds::registration::CLUSTER_LABEL;
use fluvial_model::engines::{RUNTIMES, Runtime};
use serde_json::Value;

use super::names::DatasetName;

/// A runtime's dataset, and the position of its kind in [`RUNTIMES`].
pub(super) type RuntimeKey = (DatasetName, usize);

#[derive(Debug)]
pub(crate) struct CachedRuntime {
    pub runtime: Runtime,
    /// The stored object, its key and its revision, for updating its status.
    pub object: Value,
    pub key: String,
    pub revision: Revision,
}

#[derive(Debug, Default)]
pub(crate) struct Runtimes(BTreeMap<RuntimeKey, CachedRuntime>);

impl Runtimes {
    /// If a store key belongs to a runtime object, returns the object's dataset and kind.
    pub(super) fn parse_key(key: &str) -> Option<RuntimeKey> {
        if !key.contains("runtimes/") {
            return None;
        }
        RUNTIMES.iter().enumerate().find_map(|(index, kind)| Some((key.strip_prefix(&kind.prefix())?.into(), index)))
    }

    /// Caches a runtime object, together with the `Runtime` that its spec, cluster label and trust annotation describe.
    pub(super) fn put(&mut self, (dataset, index): RuntimeKey, object: Value, revision: Revision) {
        let kind = RUNTIMES[index];
        let cluster = object["metadata"]["labels"][CLUSTER_LABEL].as_str().map(str::to_owned);
        let is_trusted = object["metadata"]["annotations"][TRUSTED] == "true";
        let runtime = Runtime { cluster, is_trusted, ..Runtime::new(kind.kind, dataset.name(), &object["spec"]) };
        let key = kind.key(dataset.namespace(), dataset.name());
        self.0.insert((dataset, index), CachedRuntime { runtime, object, key, revision });
    }

    pub(super) fn remove(&mut self, key: &RuntimeKey) {
        self.0.remove(key);
    }

    /// A dataset's runtimes, in order of precedence.
    pub(crate) fn of(&self, dataset: &DatasetName) -> impl Iterator<Item = &CachedRuntime> + use<'_> {
        self.0.range((dataset.clone(), 0)..(dataset.clone(), RUNTIMES.len())).map(|(_, cached)| cached)
    }

    /// The datasets that have a runtime; may contain duplicates.
    pub(super) fn datasets(&self) -> impl Iterator<Item = DatasetName> {
        self.0.keys().map(|(dataset, _)| dataset.clone())
    }
}
