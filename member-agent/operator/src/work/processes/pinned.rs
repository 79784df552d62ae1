//! ⑤ Points a Job's volumes at the claims of the datasets and versions that its process names. A process from the hub
//! uses the hub's names, and one that was created in the cluster uses the cluster's.

use std::collections::BTreeMap;

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use kube::ResourceExt as _;
use kube::runtime::reflector::ObjectRef;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::context::Context;
use crate::controllers::placed_claims::ClaimFinder;
use crate::controllers::version_claims::{VERSION_CLAIM, claim_name};
use crate::dataset::FROM_HUB;
use crate::informer;
use crate::work::jobs::{DATASET_VOLUME, DATASETS, VERSIONS};

/// Why a Job is not created.
pub(super) enum Blocked {
    Waits(String),
    Fails((Reason, String)),
}

/// Decodes an annotation that holds a JSON object. A missing annotation yields an empty map, and invalid JSON fails the
/// process.
fn annotation<T: DeserializeOwned>(process: &DataProcess, key: &str) -> Result<BTreeMap<String, T>, Blocked> {
    let json = process.metadata.annotations.get(key).map_or("{}", String::as_str);
    serde_json::from_str(json).map_err(|error| Blocked::Fails((Reason::Invalid, format!("annotation {key}: {error}"))))
}

impl Context {
    /// Points a Job's volumes at the PVCs of this cluster that show the datasets and versions that its process names.
    /// Versions are mounted read-only, and other PVCs are left unchanged.
    pub(super) fn pin_volumes(&self, process: &DataProcess, job: &mut Value) -> Result<(), Blocked> {
        let numbers = annotation::<u64>(process, VERSIONS)?;
        let uids = annotation::<String>(process, DATASETS)?;
        for volume in job["spec"]["template"]["spec"]["volumes"].as_array_mut().into_iter().flatten() {
            let Some(written) = volume["persistentVolumeClaim"]["claimName"].as_str() else { continue };
            // The main dataset's version is in the process's spec. Any other volume names its version as `NAME@REF`.
            let is_main = volume["name"] == DATASET_VOLUME;
            let (dataset, reference) =
                if is_main { (written, process.spec.dataset.version.as_deref()) } else { split_reference(written) };
            // A version number that the hub has chosen overrides the reference. The main dataset's is under the empty
            // key.
            let number = numbers.get(if is_main { "" } else { written }).map(u64::to_string);
            let reference = number.as_deref().or(reference);
            let on_hub = if is_main { process.spec.dataset.name.as_str() } else { dataset };
            let claim = match (uids.get(on_hub), reference) {
                (Some(uid), _) => self.claim_of_hub_dataset(&process.metadata.namespace, on_hub, uid, reference)?,
                (None, Some(reference)) => self.claim_of_version(process, dataset, reference)?,
                (None, None) => continue,
            };
            if reference.is_some() {
                volume["persistentVolumeClaim"]["readOnly"] = json!(true);
            }
            volume["persistentVolumeClaim"]["claimName"] = json!(claim);
        }
        Ok(())
    }

    /// Returns the name of the PVC that shows the hub's dataset with this name and uid, at `version` if one is given.
    ///
    /// The process fails if another object has the PVC's name or the PVC is refused. After any other problem, it waits.
    fn claim_of_hub_dataset(
        &self,
        namespace: &str,
        name: &str,
        uid: &str,
        version: Option<&str>,
    ) -> Result<String, Blocked> {
        let states = self.dataset_states();
        let cache = states.get(&(namespace.to_owned(), name.to_owned())).and_then(|state| state.cache.as_ref());
        let Some(cache) = cache.filter(|cache| cache.dataset.uid == uid) else {
            return Err(Blocked::Waits(format!("waiting until dataset {name} is placed in this cluster")));
        };
        ClaimFinder::new(self).find(cache, version).map_err(|problem| {
            let message = format!("dataset {name} cannot be mounted: {}", problem.message);
            match problem.reason {
                Reason::NameTaken | Reason::ClaimRefused => Blocked::Fails((problem.reason, message)),
                _ => Blocked::Waits(message),
            }
        })
    }

    /// Returns the name of the PVC that shows one version of a Dataset in this cluster, or why the Job must wait or
    /// fail.
    fn claim_of_version(&self, process: &DataProcess, dataset: &str, reference: &str) -> Result<String, Blocked> {
        let namespace = &process.metadata.namespace;
        let waits = || Blocked::Waits(format!("waiting for the claim of {dataset}@{reference}"));
        let on_hub = (namespace.clone(), self.hub_name_of(namespace, dataset).ok_or_else(waits)?);
        // A missing version may still arrive if the dataset is not assigned yet, or if the hub started this process:
        // the hub assigns a job's versions shortly after the job itself.
        let may_arrive = process.metadata.labels.contains_key(FROM_HUB) || !self.dataset_states().contains_key(&on_hub);
        let version = self
            .placed_version(&on_hub, reference)
            .map_err(|(reason, why)| if may_arrive { waits() } else { Blocked::Fails((reason.into(), why)) })?;

        // The version has a Dataset and a PVC of the same name. Both must exist, and the Dataset must be the one that
        // was created for the version.
        let name = claim_name(dataset, &version.number.to_string());
        let owner = self.datasets.get(&informer::reference(&self.kind, namespace, &name)).ok_or_else(waits)?;
        if !owner.labels().contains_key(VERSION_CLAIM) {
            return Err(Blocked::Fails((Reason::NameTaken, format!("the cluster has another Dataset \"{name}\""))));
        }
        let claim = self.claims.get(&ObjectRef::new(&name).within(namespace));
        claim.filter(|claim| claim.metadata.deletion_timestamp.is_none()).map(|_| name).ok_or_else(waits)
    }
}
