//! `fluvial member join --platform kubernetes`: applies the manifest to a cluster, and waits until its agent has
//! joined.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use fluvial_client::wait::{self, Check};
use fluvial_operator::controllers::fluid::plan::CONTROLLER;
use fluvial_operator::crd::PART_OF;
use fluvial_operator::namespace_roles::CLUSTER_ROLE;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Namespace, Pod, Secret};
use kube::api::{Api, ApiResource, DynamicObject, ListParams, LogParams, Patch, PatchParams, TypeMeta};
use kube::core::GroupVersionKind;
use kube::discovery::{Scope, pinned_kind};
use kube::{Client, Resource as _, ResourceExt as _};
use serde::Deserialize as _;
use serde_json::Value;

use super::cluster::{self, Change, MANAGER};
use super::manifest::{Options, POD_SECURITY_LABEL};

/// The name of the agent's Secret, which is also the value of the name label of its pods.
const MEMBER: &str = "fluvial-member";
const DEFINITION: &str = "CustomResourceDefinition";

/// Installs the agent into a Kubernetes cluster, and waits until it has joined. Refuses a cluster that is a member
/// already, or that runs Fluid without `--adopt`.
pub(super) async fn join(kubeconfig: Option<PathBuf>, options: Options, timeout: Duration) -> Result<()> {
    let change = Change { question: "Install Fluvial into", refusal: "nothing was installed into" };
    let client = cluster::client(kubeconfig, Some(change))?;
    let secrets = Api::<Secret>::namespaced(client.clone(), &options.namespace);
    if let Some(member_name) = joined_cluster_name(&secrets).await? {
        bail!(
            "this cluster is already a member, as \"{member_name}\": run `fluvial cluster remove {member_name}` first"
        );
    }
    if !options.adopt
        && let Some(namespace) = fluid_namespace(&client).await?
    {
        bail!(
            "Fluid runs in this cluster (namespace {namespace}), and only one system can serve the same Datasets: \
             pass --adopt (Fluid keeps running and its Datasets are registered with the hub), or remove Fluid first \
             (`fluvial member adopt --check` says how)"
        );
    }
    let manifest = options.render()?;
    warn_of_pod_security(&client, &options.namespace).await?;
    apply(&client, &manifest).await?;
    fluvial_client::eprintln_or_drop!("everything is applied; waiting until the agent has joined");
    let name = wait::until(timeout, async |_| {
        Ok(match joined_cluster_name(&secrets).await? {
            Some(name) => Check::Done(name),
            None => Check::Waiting(reason_not_joined(&client, &options.namespace).await?),
        })
    })
    .await?
    .map_err(|why| anyhow!("the agent did not join within {timeout:?}{why}; the installed agent keeps retrying"))?;
    fluvial_client::output::print(&format!("cluster \"{name}\" has joined"))
}

/// Warns if the agent's namespace exists and is not labelled `privileged` yet. The installation sets that label, which
/// turns Pod Security off for other applications there too.
async fn warn_of_pod_security(client: &Client, name: &str) -> Result<()> {
    let found =
        Api::<Namespace>::all(client.clone()).get_opt(name).await.context("looking for the agent's namespace")?;
    if found
        .is_some_and(|namespace| namespace.labels().get(POD_SECURITY_LABEL).is_none_or(|level| level != "privileged"))
    {
        fluvial_client::eprintln_or_drop!(
            "warning: the existing namespace {name} gets the label {POD_SECURITY_LABEL}=privileged, which the node \
             agents need: Pod Security will restrict none of its pods, so keep other applications in other namespaces"
        );
    }
    Ok(())
}

/// The namespace of Fluid's controller, if there is one.
async fn fluid_namespace(client: &Client) -> Result<Option<String>> {
    let controller = ListParams::default().fields(&format!("metadata.name={CONTROLLER}"));
    let found = Api::<Deployment>::all(client.clone()).list(&controller).await.context("looking for Fluid")?;
    Ok(found.items.first().and_then(kube::ResourceExt::namespace))
}

/// The cluster's name on the hub, if it has joined.
async fn joined_cluster_name(secrets: &Api<Secret>) -> Result<Option<String>> {
    let secret = secrets.get_opt(MEMBER).await.context("looking for the agent's identity")?;
    let Some(agent) = secret.and_then(|secret| secret.data?.remove("agent.json")) else { return Ok(None) };
    let agent: Value = serde_json::from_slice(&agent.0).context("reading the agent's identity")?;
    Ok(agent["cluster"].as_str().map(str::to_owned))
}

/// Why the agent has not joined yet, from its pod's status.
async fn reason_not_joined(client: &Client, namespace: &str) -> Result<String> {
    let pods_api = Api::<Pod>::namespaced(client.clone(), namespace);
    let agent_selector = ListParams::default().labels(&format!("app.kubernetes.io/name={MEMBER}"));
    let pods = pods_api.list(&agent_selector).await.context("inspecting the agent's pod")?;
    let Some(pod) = pods.items.into_iter().next() else { return Ok("the agent has no pod yet".to_owned()) };
    // The last line of the agent's log says why it waits, or why the hub has refused it.
    let last_log_line =
        pods_api.logs(&pod.name_any(), &LogParams { tail_lines: Some(1), ..LogParams::default() }).await;
    let last_log_line = last_log_line.unwrap_or_default();
    if let Some((_, why)) =
        last_log_line.split_once("waiting to join: ").or_else(|| last_log_line.split_once("error: "))
    {
        return Ok(fluvial_base::helpers::text::plain(why.trim()));
    }

    // Otherwise say why its container is waiting, or else give the phase of the pod and an unmet condition.
    let status = pod.status.unwrap_or_default();
    let container = status.container_statuses.unwrap_or_default().into_iter().next();
    let last_termination = container.as_ref().and_then(|container| container.last_state.clone()?.terminated);
    if let Some(waiting) = container.and_then(|container| container.state?.waiting) {
        let reason = waiting.reason.unwrap_or_default();
        let message = waiting.message.unwrap_or_default();
        let exit_note =
            last_termination.map(|state| format!("; it ended with {}", state.exit_code)).unwrap_or_default();
        return Ok(format!("the agent is waiting: {reason} {message}{exit_note}").trim_end().to_owned());
    }
    let unmet_condition =
        status.conditions.unwrap_or_default().into_iter().find(|condition| condition.status == "False");
    let why = unmet_condition.and_then(|condition| condition.message).map(|why| format!(": {why}")).unwrap_or_default();
    Ok(format!("the agent is {}{why}", status.phase.unwrap_or_default()))
}

/// Applies every object in the manifest. CRDs installed by others are left unchanged.
async fn apply(client: &Client, manifest: &str) -> Result<()> {
    let mut resources: HashMap<TypeMeta, (ApiResource, Scope)> = HashMap::new();
    let mut namespace_owner = None;
    let mut role_owner = None;
    for document in serde_yaml_ng::Deserializer::from_str(manifest) {
        let value = Value::deserialize(document).context("reading the manifest")?;
        if value.is_null() {
            continue;
        }
        let mut object: DynamicObject = serde_json::from_value(value).context("reading the manifest")?;
        let types = object.types.clone().context("an object of the manifest has no kind")?;
        let object_label = format!("{} {}", types.kind, object.name_any());
        // Ask the cluster only once for the resource and scope of each kind.
        let (resource, scope) = match resources.get(&types) {
            Some(cached_kind) => cached_kind.clone(),
            None => {
                let group_version_kind =
                    GroupVersionKind::try_from(&types).with_context(|| format!("reading {object_label}"))?;
                let (resource, capabilities) = pinned_kind(client, &group_version_kind)
                    .await
                    .with_context(|| format!("asking the cluster for {object_label}"))?;
                resources.entry(types.clone()).or_insert((resource, capabilities.scope)).clone()
            }
        };
        let api: Api<DynamicObject> = match (&scope, object.namespace()) {
            (Scope::Namespaced, Some(namespace)) => Api::namespaced_with(client.clone(), &namespace, &resource),
            _ => Api::all_with(client.clone(), &resource),
        };
        // Leave a CRD alone if its labels show that somebody else installed it.
        if types.kind == DEFINITION {
            let existing =
                api.get_opt(&object.name_any()).await.with_context(|| format!("looking for {object_label}"))?;
            if existing
                .is_some_and(|existing| existing.labels().get(PART_OF.0).is_none_or(|part_of| part_of != PART_OF.1))
            {
                fluvial_client::eprintln_or_drop!("{object_label} already exists and is left unchanged");
                continue;
            }
        }
        // Give cluster-scoped objects an owner, so that they are deleted with the agent's namespace. The admission
        // policies, which the agent may not touch, are owned by its ClusterRole instead, so that they also go when it
        // uninstalls itself. The manifest has both owners before these objects.
        if scope == Scope::Cluster && types.kind != DEFINITION {
            let owner =
                if types.kind.starts_with("ValidatingAdmissionPolicy") { &role_owner } else { &namespace_owner };
            object.metadata.owner_references = owner.clone().map(|owner| vec![owner]);
        }
        let apply_params = PatchParams::apply(MANAGER).force();
        let applied_object = api.patch(&object.name_any(), &apply_params, &Patch::Apply(&object)).await;
        let applied_object = applied_object.with_context(|| format!("applying {object_label}"))?;
        if types.kind == "Namespace" {
            namespace_owner = applied_object.owner_ref(&resource);
        } else if types.kind == "ClusterRole" && applied_object.name_any() == CLUSTER_ROLE {
            role_owner = applied_object.owner_ref(&resource);
        }
    }
    Ok(())
}
