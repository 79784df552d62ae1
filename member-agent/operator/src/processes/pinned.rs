//! ⑤ Points a Job's volumes at the claims of the versions that its process has pinned.

use std::collections::BTreeMap;

use fluvial_model::kinds::DataProcess;
use fluvial_model::kinds::dataset::reference::split_reference;
use fluvial_model::reason::Reason;
use kube::ResourceExt as _;
use kube::runtime::reflector::ObjectRef;
use serde_json::{Value, json};

use crate::context::Context;
use crate::dataset::FROM_HUB;
use crate::informer;
use crate::jobs::{DATASET_VOLUME, VERSIONS};
use crate::version_claims::{VERSION_CLAIM, claim_name};

/// Why a Job is not created.
pub(super) enum Blocked {
    Waits(String),
    Fails((Reason, String)),
}

impl Context {
    pub(super) fn pin_volumes(&self, process: &DataProcess, job: &mut Value) -> Result<(), Blocked> {
        let numbers = process.metadata.annotations.get(VERSIONS).map_or("{}", String::as_str);
        let numbers: BTreeMap<String, u64> = serde_json::from_str(numbers)
            .map_err(|error| Blocked::Fails((Reason::Invalid, format!("annotation {VERSIONS}: {error}"))))?;
        for volume in job["spec"]["template"]["spec"]["volumes"].as_array_mut().into_iter().flatten() {
            let Some(written) = volume["persistentVolumeClaim"]["claimName"].as_str() else { continue };
            let (key, (dataset, reference)) = if volume["name"] == DATASET_VOLUME {
                ("", (written, process.spec.dataset.version.as_deref()))
            } else {
                (written, split_reference(written))
            };
            if let Some(reference) = numbers.get(key).map(u64::to_string).as_deref().or(reference) {
                let claim = self.claim_of_version(process, dataset, reference)?;
                volume["persistentVolumeClaim"] = json!({ "claimName": claim, "readOnly": true });
            }
        }
        Ok(())
    }

    fn claim_of_version(&self, process: &DataProcess, dataset: &str, reference: &str) -> Result<String, Blocked> {
        let namespace = &process.metadata.namespace;
        let waits = || Blocked::Waits(format!("waiting for the claim of {dataset}@{reference}"));
        let on_hub = (namespace.clone(), self.hub_name_of(namespace, dataset).ok_or_else(waits)?);
        // The version may still arrive: the hub assigns the versions for its own jobs shortly after the jobs
        // themselves.
        let may_arrive = process.metadata.labels.contains_key(FROM_HUB) || !self.dataset_states().contains_key(&on_hub);
        let version = self
            .placed_version(&on_hub, reference)
            .map_err(|(reason, why)| if may_arrive { waits() } else { Blocked::Fails((reason.into(), why)) })?;
        let name = claim_name(dataset, &version.number.to_string());
        let owner = self.datasets.get(&informer::reference(&self.kind, namespace, &name)).ok_or_else(waits)?;
        if !owner.labels().contains_key(VERSION_CLAIM) {
            return Err(Blocked::Fails((Reason::NameTaken, format!("the cluster has another Dataset \"{name}\""))));
        }
        let claim = self.claims.get(&ObjectRef::new(&name).within(namespace));
        claim.filter(|claim| claim.metadata.deletion_timestamp.is_none()).map(|_| name).ok_or_else(waits)
    }
}
