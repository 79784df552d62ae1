//! ⑤ Keeps the PersistentVolume and the claim of a Dataset bound to each other, and removes them.
//!
//! Invariants: a volume whose claim is gone is replaced, since it never binds again; a volume or claim is deleted by
//! its uid, so that a stale cache never deletes its successor; what the API server refuses ends up in the Dataset's
//! status.

use std::fmt::Debug;
use std::sync::Arc;

use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{Api, DeleteParams, Patch, PatchParams, Preconditions};
use kube::runtime::reflector::ObjectRef;
use kube::{Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::agent::NamespacedName;
use crate::context::{Context, apply_params, claimed_by};
use crate::controllers::fluid;
use crate::dataset::{self, Binding, MANAGED_BY, MANAGER, has_pin_option};
use crate::error::Error;
use crate::pods::named_claims::{self, Pods};

/// The dataset that a volume handle names. The handle of a reference Dataset continues with `#` and the reference's own
/// name.
pub(crate) fn dataset_of(handle: &str) -> &str {
    handle.split_once('#').map_or(handle, |(dataset, _)| dataset)
}

impl Context {
    /// Takes the next step towards a bound claim for the volume handle `handle`. If the API server refuses the step,
    /// returns `Binding::Refused` with a message for the user instead of an error.
    pub(crate) async fn serve(&self, dataset: &Dataset, handle: &str) -> Result<Binding, Error> {
        let refusal = match self.bind(dataset, handle).await {
            Ok(binding) => return Ok(binding),
            Err(error) => error.refusal().ok_or(error)?,
        };
        Ok(Binding::Refused(self.foreign_claim(dataset).await.unwrap_or(refusal)))
    }

    /// If a claim that Fluvial does not manage has the Dataset's name, returns a message that tells the user what to
    /// do.
    async fn foreign_claim(&self, dataset: &Dataset) -> Option<String> {
        let name = &dataset.metadata.name;
        let claim = self.claims_api(dataset).get_opt(name).await.ok()??;
        if claim.labels().get(MANAGED_BY).is_some_and(|manager| manager == MANAGER) {
            return None;
        }
        Some(if fluid::is_made_by_fluid(&claim.metadata) {
            format!(
                "the claim \"{name}\" was made by Fluid: stop the pods that use it, and delete Fluid's claim; `fluvial \
                 member adopt` does that for the whole cluster"
            )
        } else {
            format!(
                "another claim is called \"{name}\": give the Dataset another name, or delete that claim if its data is not needed"
            )
        })
    }

    /// Whether a Dataset has a claim that new pods can use.
    pub(crate) fn has_live_claim(&self, dataset: &Dataset) -> bool {
        self.claim_for(dataset).is_some_and(|claim| claim.metadata.deletion_timestamp.is_none())
    }

    /// Whether a Dataset allows writing although its existing claim is read-only.
    pub(crate) fn has_read_only_claim(&self, dataset: &Dataset) -> bool {
        let writes = |modes: &[String]| modes.iter().any(|mode| mode == "ReadWriteMany");
        let of_claim = self.claim_for(dataset).and_then(|claim| claim.spec.as_ref()?.access_modes.clone());
        writes(&dataset.spec.access_modes) && of_claim.is_some_and(|modes| !writes(&modes))
    }

    /// The dataset that a Dataset's volume shows, by its namespace and its name on the hub.
    pub(crate) fn shown_by_volume(&self, dataset: &Dataset) -> Option<NamespacedName> {
        let volume = self.volume_for(dataset)?;
        let (namespace, name) = dataset_of(&volume.spec.as_ref()?.csi.as_ref()?.volume_handle).split_once('/')?;
        Some((namespace.to_owned(), split_reference(name).0.to_owned()))
    }

    /// Takes one step towards a bound claim, and returns the state of the binding.
    ///
    /// It first creates the volume and then the claim. It deletes a claim or volume that is left over, or that shows
    /// another dataset than `handle`.
    async fn bind(&self, dataset: &Dataset, handle: &str) -> Result<Binding, Error> {
        let meta = &dataset.metadata;
        let claim = self.claim_for(dataset);
        if let Some(claim) = &claim
            && (claim.metadata.deletion_timestamp.is_some() || dataset::is_left_over(&claim.metadata, &meta.uid))
        {
            // Delete the claim of an earlier Dataset now, without waiting for Kubernetes' garbage collector.
            delete_by_uid(&self.claims_api(dataset), claim, "delete the claim of an earlier Dataset").await?;
            return Ok(Binding::Terminating);
        }
        let Some(volume) = self.volume_for(dataset) else {
            return self.make_volume(dataset, handle).await.map(|()| Binding::Pending);
        };
        let spec = volume.spec.clone().unwrap_or_default();
        let claim_phase = claim.as_ref().and_then(|claim| claim.status.as_ref()?.phase.as_deref());
        // A volume's handle cannot be changed. So replace the volume and the claim if the handle names another dataset,
        // or if the claim has lost its volume.
        if claim_phase == Some("Lost") {
            return self.unbind(dataset, "it has lost its volume").await.map(|()| Binding::Pending);
        }
        let shown_dataset = spec.csi.as_ref().map_or("", |csi| dataset_of(&csi.volume_handle));
        let wanted_dataset = dataset_of(handle);
        if shown_dataset != wanted_dataset {
            // If only the version differs, keep the claim while pods use it. Deleting it would leave it terminating
            // until they exit, and no new pod could start meanwhile.
            if split_reference(shown_dataset).0 == split_reference(wanted_dataset).0
                && self.is_claim_in_use(dataset).await?
            {
                return Ok(Binding::InUse { shown: shown_dataset.to_owned(), wanted: wanted_dataset.to_owned() });
            }
            let why = format!("it shows {shown_dataset}, and is created again for {wanted_dataset}");
            return self.unbind(dataset, &why).await.map(|()| Binding::Pending);
        }
        if has_pin_option(&volume) != dataset::pins_version(dataset) {
            let volumes = Api::<PersistentVolume>::all(self.client.clone());
            let patch = Patch::Merge(json!({ "spec": { "mountOptions": dataset::mount_options(dataset) } }));
            let patched = volumes.patch(&volume.name_any(), &PatchParams::default(), &patch).await;
            Error::unless_stale(patched, "set the volume's mount options")?;
        }
        if claim_phase == Some("Bound") {
            return Ok(Binding::Bound);
        }
        if volume.metadata.deletion_timestamp.is_some() {
            return Ok(Binding::Pending);
        }
        // The volume is the right one, but not bound. Delete it if it can never bind or has outdated access modes.
        match (volume.status.as_ref().and_then(|status| status.phase.as_deref()), &claim) {
            (Some("Released" | "Failed"), _) => self.delete_volume(&volume).await?,
            (Some("Available"), None) if spec.access_modes != Some(dataset::access_modes(dataset)) => {
                self.delete_volume(&volume).await?;
            }
            // Create the claim only once the volume is available. A claim whose volume Kubernetes' volume controller
            // has not seen yet would wait for that controller's next resync.
            (Some("Available"), None) => {
                let claim_patch = Patch::Apply(dataset::claim(dataset));
                self.claims_api(dataset)
                    .patch(&meta.name, &apply_params(), &claim_patch)
                    .await
                    .map_err(Error::api("create the claim"))?;
            }
            _ => {}
        }
        Ok(Binding::Pending)
    }

    /// Deletes a Dataset's claim and volume, with an event that says `why`. Both remain until the pods that use them
    /// exit.
    pub(crate) async fn unbind(&self, dataset: &Dataset, why: &str) -> Result<(), Error> {
        if let Some(claim) = self.claim_for(dataset) {
            self.record_deletion(&dataset.metadata.namespace, &dataset.metadata.name, why).await;
            delete_by_uid(&self.claims_api(dataset), &claim, "delete the claim").await?;
        }
        match self.volume_for(dataset) {
            Some(volume) => self.delete_volume(&volume).await,
            None => Ok(()),
        }
    }

    /// Whether a non-terminating pod uses a Dataset's claim.
    pub(crate) async fn is_claim_in_use(&self, dataset: &Dataset) -> Result<bool, Error> {
        if !self.has_live_claim(dataset) {
            return Ok(false);
        }
        let named = named_claims::list(&self.client, &dataset.metadata.namespace, Pods::Staying).await?;
        Ok(named.contains(&dataset.metadata.name))
    }

    /// Whether the volume of a Dataset's claim asks that new pods keep the version with which they start.
    pub(crate) fn pins_pods(&self, namespace: &str, claim: &str) -> bool {
        let claim = self.claims.get(&ObjectRef::new(claim).within(namespace));
        let volume =
            claim.and_then(|claim| self.volumes.get(&ObjectRef::new(claim.spec.as_ref()?.volume_name.as_deref()?)));
        volume.is_some_and(|volume| has_pin_option(&volume))
    }

    fn claims_api(&self, dataset: &Dataset) -> Api<PersistentVolumeClaim> {
        Api::namespaced(self.client.clone(), &dataset.metadata.namespace)
    }

    fn claim_for(&self, dataset: &Dataset) -> Option<Arc<PersistentVolumeClaim>> {
        self.claims.get(&ObjectRef::new(&dataset.metadata.name).within(&dataset.metadata.namespace))
    }

    /// The volume that is reserved for a Dataset's claim, from the informer cache.
    fn volume_for(&self, dataset: &Dataset) -> Option<Arc<PersistentVolume>> {
        let meta = &dataset.metadata;
        let is_for_claim = |volume: &PersistentVolume| claimed_by(volume) == Some((&meta.namespace, &meta.name));
        let named = |name: &String| self.volumes.get(&ObjectRef::new(name)).filter(|volume| is_for_claim(volume));
        // The volume of an earlier Dataset may have a different name.
        dataset::volume_names(dataset).iter().find_map(named).or_else(|| self.volumes.find(is_for_claim))
    }

    pub(crate) async fn delete_volume(&self, volume: &PersistentVolume) -> Result<(), Error> {
        delete_by_uid(&Api::all(self.client.clone()), volume, "delete the volume").await
    }

    /// Creates a Dataset's volume under its preferred name, or under the fallback name if the API server refuses that
    /// with a conflict (409) or as invalid (422).
    async fn make_volume(&self, dataset: &Dataset, handle: &str) -> Result<(), Error> {
        let volumes = Api::<PersistentVolume>::all(self.client.clone());
        let [first, second] = dataset::volume_names(dataset);
        // Without force, the apply cannot take over another manager's or another dataset's volume.
        let unforced = PatchParams::apply(MANAGER);
        let make = async |name: &str| {
            let desired = dataset::volume(dataset, name, handle, &self.driver);
            volumes.patch(name, &unforced, &Patch::Apply(desired)).await.map(drop)
        };
        let made = match make(&first).await {
            Err(kube::Error::Api(status)) if [409, 422].contains(&status.code) => make(&second).await,
            made => made,
        };
        made.map_err(Error::api("create the volume"))
    }
}

/// Deletes exactly this object, and never a later one of the same name. Does nothing if it is already terminating.
async fn delete_by_uid<K: Resource + Clone + DeserializeOwned + Debug>(
    api: &Api<K>,
    object: &K,
    op: &'static str,
) -> Result<(), Error> {
    if object.meta().deletion_timestamp.is_some() {
        return Ok(());
    }
    let params = DeleteParams::default().preconditions(Preconditions { uid: object.uid(), resource_version: None });
    Error::unless_stale(api.delete(&object.name_any(), &params).await, op)
}
