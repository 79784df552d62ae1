//! ⑤ Notices when a dataset changes under a process that was created in the cluster. The hub does not know such a
//! process, and so keeps no version for it.

use fluvial_kinds::kinds::data::dataset::history::VersionId;
use fluvial_model::operations::process::version_change;
use serde_json::Value;

use crate::context::Context;

impl Context {
    /// The current versions of the read-only datasets that a Job mounts without naming a version.
    pub(super) fn followed_versions(&self, namespace: &str, job: &Value) -> Vec<VersionId> {
        let volumes = job["spec"]["template"]["spec"]["volumes"].as_array().into_iter().flatten();
        let claims = volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
        claims.filter_map(|claim| self.followed_version(namespace, claim)).collect()
    }

    /// Returns a message about the first of `inputs` whose dataset has moved to another version. `inputs` are the
    /// versions that a process started with. `None` if no change is known.
    pub(super) fn first_version_change(&self, namespace: &str, inputs: &[VersionId]) -> Option<String> {
        inputs.iter().find_map(|start| version_change(start, self.followed_version(namespace, &start.dataset)?.version))
    }

    /// The current version of a dataset, if the cluster caches it read-only and Fluid does not serve it.
    fn followed_version(&self, namespace: &str, dataset: &str) -> Option<VersionId> {
        let on_hub = (namespace.to_owned(), self.hub_name_of(namespace, dataset)?);
        let states = self.dataset_states();
        let cache = states
            .get(&on_hub)?
            .cache
            .as_ref()
            .filter(|cache| cache.write_targets.is_empty() && !cache.served_by_fluid)?;
        let uid = cache.dataset.uid.clone();
        let root = cache.root.clone();
        Some(VersionId {
            dataset: dataset.to_owned(),
            uid,
            version: cache.current_version?,
            root,
            ..VersionId::default()
        })
    }
}
