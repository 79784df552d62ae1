//! Decides what happens to each object of a cluster that Fluid has served. Pure.
//!
//! Invariants: no object or status that Fluvial wrote is changed, so the plan can be made again after any step, and in
//! a cluster that has already joined; no Dataset is deleted, nor any runtime or operation that a user wrote; a claim is
//! deleted only if a Dataset will get a new claim of the same name.

// These fields of Fluid have no effect, for these reasons:
// - a runtime's images, commands, variables, volumes, node selectors and `fuse.args`: An administrator chooses the
//   images, and the Dataset's `nodeAffinity` the nodes.
// - `tieredstore` paths and `mediumtype`: Caches use the agent's disks, and only Vineyard has `MEM`. Quotas apply, and
//   watermarks only in Alluxio.
// - most of Alluxio's `properties`, its job service and API gateway, and several masters: Only tuning settings apply,
//   and an engine has one master.
// - a profile's `worker`, a class's `dataOperationSpecs`: A load reads through the engine's client.
// - a pod's annotations `file-prefetcher.fluid.io/*`: The label `load-first` loads a pod's `subPath`s.
// - `dataRestoreLocation`: Fluvial scans the sources.
// - an operation's affinity, tolerations and resources: Agents run loads, migrations and backups without pods.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::registration::{SHARED_WITH, is_shared_with};
use fluvial_model::engines::{self, RUNTIMES, Runtime};
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use serde_json::{Value, json};

use super::{DRIVER, is_finalizer, is_made_by_fluid, verdict};
use crate::agent::NamespacedName;
use crate::context::read;
use crate::controllers::shared;
use crate::crd::{self, PART_OF};
use crate::dataset::{FROM_HUB, MANAGED_BY, MANAGER};
use crate::namespace_roles;

/// The kinds that Fluid creates for its runtimes and operations, with their API versions.
pub const WORKLOADS: [(&str, &str); 7] = [
    ("apps/v1", "StatefulSet"),
    ("apps/v1", "DaemonSet"),
    ("workload.fluid.io/v1alpha1", "AdvancedStatefulSet"),
    ("batch/v1", "CronJob"),
    ("batch/v1", "Job"),
    ("v1", "Service"),
    ("v1", "ConfigMap"),
];
/// The further kinds that the takeover plan reads, as API version and kind, apart from `WORKLOADS` and Fluid's own
/// kinds.
pub const OTHERS: [(&str, &str); 7] = [
    ("apps/v1", DEPLOYMENT),
    ("admissionregistration.k8s.io/v1", WEBHOOK),
    ("apiextensions.k8s.io/v1", DEFINITION),
    ("v1", POD),
    ("v1", CLAIM),
    ("v1", VOLUME),
    ("v1", NODE),
];
/// The kinds whose full objects a plan needs, in addition to Fluid's own kinds. For the others, the metadata is enough.
pub const WITH_SPEC: [&str; 3] = [POD, CLAIM, VOLUME];
/// The name of the Deployment that every installation of Fluid has.
pub const CONTROLLER: &str = "dataset-controller";

const DEPLOYMENT: &str = "Deployment";
const WEBHOOK: &str = "MutatingWebhookConfiguration";
const DEFINITION: &str = "CustomResourceDefinition";
const POD: &str = "Pod";
const CLAIM: &str = "PersistentVolumeClaim";
const VOLUME: &str = "PersistentVolume";
const NODE: &str = "Node";
const DATASET: &str = "Dataset";
const OPERATIONS: [&str; 4] = ["DataLoad", "DataMigrate", "DataBackup", "DataProcess"];
/// The labels by which Fluid places its workers and clients.
const NODE_LABELS: [&str; 4] = ["fluid.io/s-", "fluid.io/f-", "fluid.io/dataset-num", "fluid_exclusive"];
/// The label of a pod into which Fluid has put a client.
const SIDECAR: &str = "done.sidecar.fluid.io/inject";

/// A cluster's objects, by kind.
pub type Inventory = BTreeMap<&'static str, Vec<DynamicObject>>;

/// A change to one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Replace a CustomResourceDefinition with this one.
    Define(Value),
    /// Apply a merge patch.
    Patch(Value),
    ClearStatus,
    /// Remove Fluid's finalizers.
    Release,
    Delete,
}

/// Why a cluster cannot be taken over yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// A pod, a job or Fluid's controller still depends on Fluid.
    InUse,
    /// A Dataset would be left without a claim.
    Unserved,
}

/// What happens to one object.
#[derive(Debug)]
pub struct Step<'a> {
    pub kind: &'static str,
    pub object: &'a DynamicObject,
    /// Sentences for the user that describe what happens to the object.
    pub notes: Vec<String>,
    pub actions: Vec<Action>,
    pub obstacle: Option<Obstacle>,
}

impl<'a> Step<'a> {
    fn new(kind: &'static str, object: &'a DynamicObject) -> Self {
        Self { kind, object, notes: Vec::new(), actions: Vec::new(), obstacle: None }
    }

    fn note(mut self, note: impl Into<String>) -> Self {
        self.notes.push(note.into());
        self
    }

    /// Adds an action to the step, with a note that describes it.
    fn act(mut self, action: Action, note: impl Into<String>) -> Self {
        self.actions.push(action);
        self.note(note)
    }

    /// Marks the object as an obstacle to the takeover, with a note that says why.
    fn block(self, obstacle: Obstacle, note: impl Into<String>) -> Self {
        Self { obstacle: Some(obstacle), ..self.note(note) }
    }

    /// Clears the object's status if only Fluid has written it.
    fn clear_status(self) -> Self {
        if has_fluids_status(self.object) { self.act(Action::ClearStatus, "Fluid's status is cleared") } else { self }
    }

    /// Releases Fluid's finalizers, if the object has any.
    fn release(self) -> Self {
        let is_held = self.object.finalizers().iter().any(|name| is_finalizer(name));
        if is_held { self.act(Action::Release, "Fluid's finalizer is released") } else { self }
    }
}

/// Whether an object has a status that Fluvial has never written, judging by its field managers.
fn has_fluids_status(object: &DynamicObject) -> bool {
    let mut managers = object.managed_fields().iter().filter(|entry| entry.subresource.as_deref() == Some("status"));
    object.data["status"].is_object() && managers.all(|entry| entry.manager.as_deref() != Some(MANAGER))
}

fn has_label(object: &DynamicObject, (key, value): (&str, &str)) -> bool {
    object.labels().get(key).is_some_and(|label| label == value)
}

/// The names of the claims that a pod mounts.
fn claims_of(pod: &DynamicObject) -> impl Iterator<Item = &str> {
    let volumes = pod.data["spec"]["volumes"].as_array().into_iter().flatten();
    volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
}

/// Whether an object can affect the plan. Callers drop the others, so that a large cluster need not be kept in memory.
pub fn is_relevant(kind: &str, object: &DynamicObject) -> bool {
    match kind {
        POD => claims_of(object).next().is_some() || has_label(object, (SIDECAR, "true")),
        _ if WORKLOADS.iter().any(|(_, workload)| *workload == kind) => !object.owner_references().is_empty(),
        _ => true,
    }
}

/// Plans the takeover of a cluster from Fluid. Returns one step for each affected object, in the order of execution.
pub fn plan(inventory: &Inventory) -> Vec<Step<'_>> {
    let planner = Planner::new(inventory);
    let mut steps = planner.installation();
    steps.extend(planner.pods());
    steps.extend(planner.claims());
    // Delete workloads before their owners are changed. An operation's status decides whether its Job stays, and an
    // interrupted run must still find that status.
    let owners: Vec<_> = planner.operations().into_iter().chain(planner.runtimes()).chain(planner.datasets()).collect();
    steps.extend(planner.workloads(&owners));
    steps.extend(owners);
    steps.extend(planner.nodes());
    steps
}

struct Planner<'a> {
    inventory: &'a Inventory,
    /// The inventory's objects, indexed by kind, namespace and name.
    named: BTreeMap<(&'static str, String, String), &'a DynamicObject>,
}

impl<'a> Planner<'a> {
    fn new(inventory: &'a Inventory) -> Self {
        let all = inventory.iter().flat_map(|(kind, objects)| objects.iter().map(move |object| (*kind, object)));
        let named = all
            .map(|(kind, object)| ((kind, object.namespace().unwrap_or_default(), object.name_any()), object))
            .collect();
        Self { inventory, named }
    }

    /// An empty step for each object of a kind.
    fn steps_for(&self, kind: &'static str) -> impl Iterator<Item = Step<'a>> + use<'a> {
        self.inventory.get(kind).into_iter().flatten().map(move |object| Step::new(kind, object))
    }

    fn get(&self, kind: &'static str, namespace: &str, name: &str) -> Option<&'a DynamicObject> {
        self.named.get(&(kind, namespace.to_owned(), name.to_owned())).copied()
    }

    /// The object of this kind that has the same namespace and name as `of`.
    fn namesake(&self, kind: &'static str, of: &DynamicObject) -> Option<&'a DynamicObject> {
        self.get(kind, &of.namespace().unwrap_or_default(), &of.name_any())
    }

    /// The steps for Fluid's installation: a running controller blocks the takeover, the webhook is deleted, and
    /// Fluid's CRDs are replaced.
    fn installation(&self) -> Vec<Step<'a>> {
        let controllers = self.steps_for(DEPLOYMENT).filter(|step| step.object.name_any() == CONTROLLER);
        let controllers = controllers.map(|step| step.block(Obstacle::InUse, "Fluid still runs: uninstall it last"));
        let webhooks = self.steps_for(WEBHOOK).filter(|step| step.object.name_any() == "fluid-pod-admission-webhook");
        let webhooks = webhooks.map(|step| step.act(Action::Delete, "deleted: without Fluid it would refuse pods"));
        let definitions = crd::kinds().filter_map(|kind| {
            let installed_crd = self.get(DEFINITION, "", &format!("{}.{}", kind.info.plural, kind.info.group))?;
            let replace = || Action::Define(crd::definition(kind));
            (!has_label(installed_crd, PART_OF)).then(|| {
                Step::new(DEFINITION, installed_crd).act(replace(), "replaced by Fluvial's, which keeps its objects")
            })
        });
        controllers.chain(webhooks).chain(definitions).collect()
    }

    fn is_fluids_volume(volume: &DynamicObject) -> bool {
        volume.data["spec"]["csi"]["driver"] == DRIVER
    }

    /// Whether a claim is bound to a volume of Fluid's driver or, if it has no volume, was created by Fluid.
    fn is_fluids_claim(&self, claim: &DynamicObject) -> bool {
        match claim.data["spec"]["volumeName"].as_str().and_then(|name| self.get(VOLUME, "", name)) {
            Some(volume) => Self::is_fluids_volume(volume),
            None => is_made_by_fluid(&claim.metadata),
        }
    }

    /// A blocking step for each scheduled, unfinished pod that uses one of Fluid's claims or its sidecar.
    fn pods(&self) -> Vec<Step<'a>> {
        let check = |step: Step<'a>| {
            let pod = step.object;
            let namespace = step.object.namespace()?;
            let phase = pod.data["status"]["phase"].as_str().unwrap_or_default();
            if ["Succeeded", "Failed"].contains(&phase) || pod.data["spec"]["nodeName"].is_null() {
                return None;
            }
            let is_fluids =
                |name: &&str| self.get(CLAIM, &namespace, name).is_some_and(|claim| self.is_fluids_claim(claim));
            let uses = match claims_of(pod).find(is_fluids) {
                Some(claim) => format!("Fluid's claim {claim}"),
                None => has_label(pod, (SIDECAR, "true")).then(|| "Fluid's sidecar".to_owned())?,
            };
            Some(step.block(Obstacle::InUse, format!("it uses {uses}: stop it while Fluid can still unmount")))
        };
        self.steps_for(POD).filter_map(check).collect()
    }

    /// Plans the deletion of Fluid's claims and volumes. Those without a Dataset of the claim's name stay, because
    /// nothing would replace them.
    fn claims(&self) -> Vec<Step<'a>> {
        const STAYS: &str = "it stays, but no pod can mount it: no Dataset has the claim's name";
        let claims = self.steps_for(CLAIM).filter(|step| self.is_fluids_claim(step.object)).map(|step| {
            if self.namesake(DATASET, step.object).is_none() {
                return step.note(STAYS);
            }
            step.act(Action::Delete, "deleted; its Dataset gets a new claim of this name")
        });
        let volumes = self.steps_for(VOLUME).filter(|step| Self::is_fluids_volume(step.object)).map(|step| {
            let [namespace, name] = ["namespace", "name"]
                .map(|field| step.object.data["spec"]["claimRef"][field].as_str().unwrap_or_default());
            if self.get(DATASET, namespace, name).is_none() {
                return step.note(STAYS);
            }
            step.act(Action::Delete, "deleted; it holds no data")
        });
        claims.chain(volumes).collect()
    }

    /// Plans the deletion of the workloads that Fluid created for Datasets, for runtimes, and for the operations that
    /// Fluvial will run again. `owners` are the steps for those objects.
    fn workloads(&self, owners: &[Step<'a>]) -> Vec<Step<'a>> {
        let is_reset =
            |step: &&Step<'_>| !OPERATIONS.contains(&step.kind) || step.actions.contains(&Action::ClearStatus);
        let owners: BTreeMap<String, &Step<'_>> =
            owners.iter().filter(is_reset).filter_map(|step| Some((step.object.uid()?, step))).collect();
        let delete = |step: Step<'a>| {
            let owner = step.object.owner_references().iter().find_map(|owner| owners.get(&owner.uid))?;
            let note = format!("deleted: it belongs to {} {}", owner.kind, owner.object.name_any());
            (!has_label(step.object, (MANAGED_BY, MANAGER))).then(|| step.act(Action::Delete, note))
        };
        WORKLOADS.into_iter().flat_map(|(_, kind)| self.steps_for(kind)).filter_map(delete).collect()
    }

    /// Decides for each operation whether Fluvial runs it again, and releases Fluid's finalizer. A DataProcess that is
    /// executing once blocks the takeover.
    fn operations(&self) -> Vec<Step<'a>> {
        let decide = |step: Step<'a>| {
            let data = &step.object.data;
            let is_recurring = data["spec"]["policy"] == "Cron";
            let phase = data["status"]["phase"].as_str().unwrap_or_default();
            let is_taken_over = data["status"].is_object() && !has_fluids_status(step.object);
            let step = if is_taken_over {
                step.note("Fluvial has it already")
            } else if matches!(phase, "Complete" | "Failed") && !is_recurring {
                step.note("it has ended, and does not run again")
            } else if phase == "Executing" && step.kind == "DataProcess" && !is_recurring {
                step.block(Obstacle::InUse, "its job would run a second time: let it end, or delete it")
            } else if data["spec"]["backupPath"].is_string() {
                step.note("it will fail: backupPath is not supported").clear_status()
            } else if is_recurring {
                step.note("Fluvial runs it on its schedule").clear_status()
            } else {
                step.note("Fluvial runs it from the start").clear_status()
            };
            step.release()
        };
        OPERATIONS.into_iter().flat_map(|kind| self.steps_for(kind)).map(decide).collect()
    }

    /// Keeps each runtime, but clears Fluid's status and finalizer. A ThinRuntime that Fluid created for a reference
    /// Dataset is deleted.
    fn runtimes(&self) -> Vec<Step<'a>> {
        let decide = |step: Step<'a>| {
            let runtime = Runtime::new(step.kind, &step.object.name_any(), &step.object.data["spec"]);
            let dataset = self.namesake(DATASET, step.object).and_then(|dataset| read(dataset).ok());
            let serves_reference = dataset.is_some_and(|dataset| shared::refers_to(&dataset).is_some());
            if serves_reference && step.kind == "ThinRuntime" && runtime.engine.is_none() {
                return step.release().act(Action::Delete, "deleted: Fluid made it for a reference, which needs none");
            }
            let loses_objects =
                runtime.engine.as_deref().is_some_and(engines::holds_objects) && has_fluids_status(step.object);
            let verdict_note = if loses_objects { "kept, but its objects are lost" } else { "kept" };
            step.note(verdict_note.to_owned() + &engines::ignored(&verdict::ignored_fields(&runtime)))
                .clear_status()
                .release()
        };
        RUNTIMES.into_iter().flat_map(|info| self.steps_for(info.kind)).map(decide).collect()
    }

    /// Maps each Dataset to the other namespaces that read it through a reference Dataset. Only references that Fluid
    /// has bound count.
    fn readers(&self) -> BTreeMap<NamespacedName, BTreeSet<String>> {
        let mut readers: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
        for Step { object, .. } in self.steps_for(DATASET) {
            let Some(Ok(source)) = read(object).ok().and_then(|dataset| shared::refers_to(&dataset)) else { continue };
            let is_served = has_fluids_status(object) && object.data["status"]["phase"] == "Bound";
            if let Some(namespace) = object.namespace().filter(|namespace| is_served && *namespace != source.0) {
                readers.entry(source).or_default().insert(namespace);
            }
        }
        readers
    }

    /// The steps for the Datasets that the hub did not place. Each loses Fluid's status and finalizer.
    fn datasets(&self) -> Vec<Step<'a>> {
        let readers = self.readers();
        let own = self.steps_for(DATASET).filter(|step| !step.object.labels().contains_key(FROM_HUB));
        let mut steps: Vec<_> = own.map(|step| self.dataset(step, &readers).clear_status().release()).collect();
        // Put first the steps that share a Dataset with other namespaces. The need to share is derived from the
        // references' statuses, which their own steps clear, so an interrupted run could otherwise not find it again.
        steps.sort_by_key(|step| !step.actions.iter().any(|action| matches!(action, Action::Patch(_))));
        steps
    }

    /// Completes the takeover step for one Dataset: notes how Fluvial will serve it and what it still needs, or marks
    /// it as an obstacle if nothing can serve it.
    ///
    /// Also shares it with the namespaces that read it (`readers`).
    fn dataset(&self, step: Step<'a>, readers: &BTreeMap<NamespacedName, BTreeSet<String>>) -> Step<'a> {
        let object = step.object;
        if object.metadata.deletion_timestamp.is_some() {
            return step.note("its deletion completes");
        }
        // Parse only the spec, because Fluid's status is going to be cleared.
        let mut without_status = object.clone();
        without_status.data = json!({ "spec": object.data["spec"] });
        let dataset = match read(&without_status) {
            Ok(dataset) => dataset,
            Err(error) => return step.block(Obstacle::Unserved, fluvial_base::reporting::causes::chain(&error)),
        };
        let service = match shared::refers_to(&dataset) {
            Some(Ok((namespace, name))) => Ok(format!("it shows {namespace}/{name}")),
            Some(Err((_, why))) => Err(why),
            None => {
                let runtime_of_kind =
                    |kind| Some(Runtime::new(kind, &dataset.metadata.name, &self.namesake(kind, object)?.data["spec"]));
                verdict::service(&dataset, RUNTIMES.into_iter().find_map(|info| runtime_of_kind(info.kind)).as_ref())
            }
        };
        let mut step = match service {
            Ok(service) => step.note(service),
            Err(why) => step.block(Obstacle::Unserved, why),
        };
        // Note the permissions that an administrator must still give to the agent.
        let secrets: Vec<String> = namespace_roles::secrets_of(&object.data["spec"]).into_iter().collect();
        if !secrets.is_empty() {
            step = step.note(format!("the agent needs a grant for Secret {}", secrets.join(", ")));
        }
        if dataset.spec.mounts.iter().any(|mount| mount.mount_point.starts_with("local://")) {
            step = step.note("its local:// paths must be below --local");
        }
        let meta = &dataset.metadata;
        share(step, &dataset, readers.get(&(meta.namespace.clone(), meta.name.clone())))
    }

    /// Removes Fluid's placement labels from the nodes that have any.
    fn nodes(&self) -> Vec<Step<'a>> {
        let unlabel = |step: Step<'a>| {
            let fluids =
                step.object.labels().keys().filter(|key| NODE_LABELS.iter().any(|start| key.starts_with(start)));
            let labels: serde_json::Map<_, _> = fluids.map(|key| (key.clone(), Value::Null)).collect();
            let patch = (!labels.is_empty()).then(|| json!({ "metadata": { "labels": labels } }))?;
            Some(step.act(Action::Patch(patch), "Fluid's labels are removed"))
        };
        self.steps_for(NODE).filter_map(unlabel).collect()
    }
}

/// Shares a Dataset with the namespaces that read it today. Fluid needed no such consent, but Fluvial does.
fn share<'a>(step: Step<'a>, dataset: &Dataset, readers: Option<&BTreeSet<String>>) -> Step<'a> {
    let new_readers = readers.into_iter().flatten().filter(|namespace| !is_shared_with(&dataset.metadata, namespace));
    let new_readers = new_readers.map(String::as_str).collect::<Vec<_>>().join(",");
    if new_readers.is_empty() {
        return step;
    }
    let shared_with = dataset.metadata.annotations.get(SHARED_WITH).filter(|shared_with| !shared_with.is_empty());
    let all_readers =
        shared_with.map_or_else(|| new_readers.clone(), |shared_with| format!("{shared_with},{new_readers}"));
    let patch = json!({ "metadata": { "annotations": { SHARED_WITH: all_readers } } });
    step.act(Action::Patch(patch), format!("it is shared with {new_readers}, where Datasets refer to it"))
}
