//! `fluvial member adopt`: takes over the objects that Fluid has left in a cluster. It first prints what will happen to
//! each object.
//!
//! Invariants: nothing is changed while any object blocks the takeover; an interrupted run can be repeated.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_client::output;
use fluvial_operator::controllers::fluid::plan::{self, Action, Inventory, Obstacle, Step};
use fluvial_operator::crd;
use kube::api::{Api, ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, Preconditions};
use kube::core::{GroupVersion, GroupVersionKind};
use kube::{Client, ResourceExt as _};
use serde_json::json;

use super::cluster::{self, Change, MANAGER};

/// The finalizer with which Kubernetes blocks the deletion of a claim while any pod refers to it, even a finished pod.
const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
/// How many times a change is tried if it conflicts with other writers.
const ATTEMPTS: u32 = 5;
/// The pause after a conflict is this delay times the number of attempts so far.
const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub struct Options {
    /// Only say what would happen to each object. Fails if something is in the way.
    #[arg(long)]
    check: bool,
    /// Go ahead although some Datasets cannot be served.
    #[arg(long)]
    allow_unserved: bool,
}

/// A kind whose objects are listed to plan the takeover from Fluid.
struct ListedKind {
    kind: &'static str,
    resource: ApiResource,
    /// Whether the plan needs whole objects, and not only their metadata.
    is_whole: bool,
}

/// All kinds that the takeover must list: Fluvial's custom resources, and the built-in kinds that the plan looks at.
fn kinds() -> Result<Vec<ListedKind>> {
    let mut kinds: Vec<_> = crd::kinds()
        .map(|kind| ListedKind {
            kind: kind.info.kind,
            resource: fluvial_operator::resource(&kind.info),
            is_whole: true,
        })
        .collect();
    for (version, kind) in plan::WORKLOADS.into_iter().chain(plan::OTHERS) {
        let GroupVersion { group, version } = version.parse()?;
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(&group, &version, kind));
        kinds.push(ListedKind { kind, resource, is_whole: plan::WITH_SPEC.contains(&kind) });
    }
    Ok(kinds)
}

/// The step's object as `KIND [NAMESPACE/]NAME`.
fn title(step: &Step<'_>) -> String {
    let namespace = step.object.namespace().map(|namespace| namespace + "/").unwrap_or_default();
    format!("{} {namespace}{}", step.kind, step.object.name_any())
}

impl Options {
    /// Lists what Fluid has left in the cluster and prints the plan. Then carries it out, unless an object blocks it or
    /// `--check` was given.
    pub(super) async fn run(self, kubeconfig: Option<PathBuf>) -> Result<()> {
        let change = Change { question: "Take over from Fluid in", refusal: "nothing was changed in" };
        let client = cluster::client(kubeconfig, (!self.check).then_some(change))?;
        let mut inventory = Inventory::new();
        let mut resources = HashMap::new();
        for ListedKind { kind, resource, is_whole } in kinds()? {
            let api = Api::all_with(client.clone(), &resource);
            let objects = cluster::list(&api, is_whole, |object| plan::is_relevant(kind, object)).await;
            inventory.insert(kind, objects.with_context(|| format!("listing {}", resource.plural))?);
            resources.insert(kind, resource);
        }

        // Print the plan. An object in use always blocks it, and an unserved one does unless --allow-unserved was
        // given.
        let steps = plan::plan(&inventory);
        let is_blocking = |step: &&Step<'_>| {
            step.obstacle.is_some_and(|obstacle| obstacle == Obstacle::InUse || !self.allow_unserved)
        };
        for step in &steps {
            let verdict = if is_blocking(&step) {
                "BLOCKS"
            } else if step.actions.contains(&Action::Delete) {
                "delete"
            } else if step.actions.is_empty() {
                "keep"
            } else {
                "change"
            };
            output::print(&text::plain(&format!("{verdict:6}  {}: {}", title(step), step.notes.join("; "))))?;
        }
        let blockers: Vec<_> = steps.iter().filter(is_blocking).collect();
        if !blockers.is_empty() {
            let is_unserved = blockers.iter().any(|step| step.obstacle == Some(Obstacle::Unserved));
            let hint =
                if is_unserved { "; change the Datasets that cannot be served, or pass --allow-unserved" } else { "" };
            let count = text::count(blockers.len() as u64, "object blocks", "objects block");
            bail!("{count} the takeover, and nothing was changed{hint}");
        }

        // Carry out the steps that change something.
        let changing_steps: Vec<_> = steps.iter().filter(|step| !step.actions.is_empty()).collect();
        let count = text::count(changing_steps.len() as u64, "object", "objects");
        if changing_steps.is_empty() {
            return output::print("nothing of Fluid is left to take over");
        }
        if self.check {
            return output::print(&format!("`fluvial member adopt` would change or delete {count}"));
        }
        for step in changing_steps {
            for action in &step.actions {
                let applied = apply_action(&client, &resources[step.kind], step, action).await;
                applied.with_context(|| format!("changing {}; it is safe to run this command again", title(step)))?;
            }
        }
        output::print(&format!("changed or deleted {count}; an agent without --adopt now serves the Datasets"))
    }
}

/// Applies an action to an object, and retries on conflicts. Does nothing if the object is gone or was replaced.
async fn apply_action(client: &Client, resource: &ApiResource, step: &Step<'_>, action: &Action) -> kube::Result<()> {
    let api = match step.object.namespace() {
        Some(namespace) => Api::namespaced_with(client.clone(), &namespace, resource),
        None => Api::all_with(client.clone(), resource),
    };
    let mut attempt = 1;
    loop {
        match apply_action_once(&api, step.object, action).await {
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
            Err(kube::Error::Api(status)) if status.code == 409 && attempt < ATTEMPTS => {
                tokio::time::sleep(RETRY_DELAY * attempt).await;
                attempt += 1;
            }
            applied => return applied,
        }
    }
}

/// Makes one attempt at an action. Does nothing if the object has been replaced since the plan saw `planned_object`.
async fn apply_action_once(
    api: &Api<DynamicObject>,
    planned_object: &DynamicObject,
    action: &Action,
) -> kube::Result<()> {
    let name = planned_object.name_any();
    let params = PatchParams::default();
    let live_object = api.get(&name).await?;
    if live_object.uid() != planned_object.uid() {
        return Ok(());
    }
    match action {
        Action::Define(definition) => {
            api.patch(&name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(definition)).await.map(drop)
        }
        Action::Patch(patch) => api.patch(&name, &params, &Patch::Merge(patch)).await.map(drop),
        Action::ClearStatus => {
            api.patch_status(&name, &params, &Patch::Merge(json!({ "status": null }))).await.map(drop)
        }
        Action::Release => fluvial_operator::controllers::fluid::release(api, &live_object).await,
        Action::Delete => {
            let same_uid = Preconditions { uid: live_object.uid(), resource_version: None };
            // The API server returns the object only if finalizers delay its deletion.
            let Some(terminating) =
                api.delete(&name, &DeleteParams::background().preconditions(same_uid)).await?.left()
            else {
                return Ok(());
            };
            // The plan has checked that no running pod uses the claim. Remove its finalizer, so that finished pods, and
            // their logs, need not be deleted.
            let kept_finalizers: Vec<_> =
                terminating.finalizers().iter().filter(|name| *name != CLAIM_PROTECTION).collect();
            if kept_finalizers.len() < terminating.finalizers().len() {
                let patch = json!({
                    "metadata": { "resourceVersion": terminating.resource_version(), "finalizers": kept_finalizers },
                });
                api.patch(&name, &params, &Patch::Merge(patch)).await?;
            }
            Ok(())
        }
    }
}
