//! The Deployment of an exporter, and why its pod does not work.

use std::collections::BTreeMap;

use jiff::SignedDuration;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams, Patch};
use kube::{Client, ResourceExt as _};
use serde_json::{Value, json};

use crate::agent::Sidecar;
use crate::chart_settings::ChartSettings;
use crate::claim_sharing::{CLAIMS_OF, FOLLOWS_NODE, RECEIVER};
use crate::context::{apply_params, now};
use crate::dataset::{MANAGED_BY, MANAGER};
use crate::error::Error;
use crate::pods::obstacles::{is_active, pod_obstacle};
use crate::webhook::affinity::{REQUIRED, require};
use crate::webhook::sidecar::INJECTED_VOLUMES;

/// How long a running exporter may take to connect to the agent.
const CONNECT_TIME: SignedDuration = SignedDuration::from_secs(20);
const PORT: u16 = 7462;

/// The name of the Deployment with this [`Exporter::id`].
pub(crate) fn exporter_name(id: &str) -> String {
    format!("fluvial-claims-{id}")
}

/// What an exporter does to its claims.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rights {
    Read,
    Write,
    SetOwners,
}

impl Rights {
    /// The Linux capabilities that an exporter running as root needs to access all users' files with these rights.
    ///
    /// The Pod Security level `baseline` admits them; it would refuse the narrower `DAC_READ_SEARCH`.
    const fn capabilities(self) -> &'static [&'static str] {
        match self {
            Self::Read => &["DAC_OVERRIDE"],
            Self::Write => &["DAC_OVERRIDE", "FOWNER", "FSETID"],
            Self::SetOwners => &["DAC_OVERRIDE", "FOWNER", "FSETID", "CHOWN"],
        }
    }
}

pub(super) struct Exporter<'a> {
    pub namespace: &'a str,
    /// The name of the exporter's Dataset, or an id derived from its sync.
    pub id: &'a str,
    /// The reference to the object that owns the Deployment.
    pub owner: Value,
    /// Maps each folder name below `/claims` in the pod to the name of the claim that is mounted there.
    pub claims: BTreeMap<&'a str, &'a str>,
    /// The exported directories, as `NAME/DIR`.
    pub exports: Vec<String>,
    pub user: Option<i64>,
    pub group: Option<i64>,
    pub rights: Rights,
    /// The node that the pod must run on.
    pub node: Option<String>,
}

impl Exporter<'_> {
    /// Builds the Deployment whose one pod mounts the claims and serves their files to the cluster's agents.
    pub(super) fn deployment(&self, pod: &Sidecar) -> Value {
        let is_read_only = self.rights == Rights::Read;
        let mut labels = json!({ CLAIMS_OF: self.id });
        let (volumes, mounts) = self.volumes_and_mounts(pod);
        let annotations: Value = pod.annotations().map(|(name, value)| (name, Value::from(value))).collect();
        // Build the command line. Each `--give` names one exported directory.
        let command =
            ["node", "claims", "--folder=/claims", "--pod-identity=/given", "--data-dir=/work"].map(str::to_owned);
        let addresses = [format!("--listen=[::]:{PORT}"), format!("--advertise=$(ADDRESS):{PORT}")];
        let export_flags = self.exports.iter().map(|export| format!("--give={export}"));
        let mut arguments: Vec<String> = command.into_iter().chain(addresses).chain(export_flags).collect();
        // Drop all capabilities. Only root gets back those that it needs for other users' files.
        let mut security =
            json!({ "runAsNonRoot": self.user != Some(0), "seccompProfile": { "type": "RuntimeDefault" } });
        let mut capabilities = json!({ "drop": ["ALL"] });
        if self.user == Some(0) {
            capabilities["add"] = self.rights.capabilities().into();
        }
        if !is_read_only {
            labels[RECEIVER] = self.id.into();
            arguments.push("--writable".to_owned());
        }
        // A pod that does not run as root can write to a new volume only if the volume is given to the pod's group.
        let volume_group = if !is_read_only && self.user != Some(0) { self.group } else { None };
        if volume_group.is_some() {
            security["fsGroupChangePolicy"] = "OnRootMismatch".into();
        }
        let ids = [("runAsUser", self.user), ("runAsGroup", self.group), ("fsGroup", volume_group)];
        for (field, id) in ids.into_iter().filter(|(_, id)| id.is_some()) {
            security[field] = id.into();
        }
        let mut deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {
                "namespace": self.namespace, "name": exporter_name(self.id),
                "labels": { MANAGED_BY: MANAGER, CLAIMS_OF: self.id }, "ownerReferences": [self.owner],
            },
            "spec": {
                "replicas": 1,
                // Stop the old pod before starting a new one, because a claim may be attachable to only one node at a
                // time.
                "strategy": { "type": "Recreate" },
                "selector": { "matchLabels": labels },
                "template": {
                    "metadata": { "labels": labels, "annotations": annotations },
                    "spec": {
                        "automountServiceAccountToken": false, "enableServiceLinks": false,
                        "securityContext": security,
                        "containers": [{
                            "name": "claims", "image": pod.image,
                            "args": arguments,
                            "env": [{ "name": "ADDRESS", "valueFrom": { "fieldRef": { "fieldPath": "status.podIP" } } }],
                            "ports": [{ "name": "nodes", "containerPort": PORT }],
                            "securityContext": {
                                "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
                                "capabilities": capabilities,
                            },
                            "volumeMounts": mounts,
                        }],
                        "volumes": volumes,
                    },
                },
            },
        });
        configure(&mut deployment["spec"]["template"]["spec"], &pod.settings);
        if let Some(node) = &self.node {
            pin(&mut deployment["spec"]["template"], node);
        }
        deployment
    }

    /// The pod's volumes, and where its container mounts them.
    fn volumes_and_mounts(&self, pod: &Sidecar) -> (Vec<Value>, Vec<Value>) {
        let only_reads = self.rights == Rights::Read;
        let mut volumes = Vec::new();
        let mut mounts = Vec::new();
        for (index, (folder, claim)) in self.claims.iter().enumerate() {
            let name = format!("claim-{index}");
            let source = json!({ "claimName": claim, "readOnly": only_reads });
            volumes.push(json!({ "name": name, "persistentVolumeClaim": source }));
            mounts.push(json!({ "name": name, "mountPath": format!("/claims/{folder}"), "readOnly": only_reads }));
        }
        volumes.push(pod.volume());
        mounts.push(json!({ "name": INJECTED_VOLUMES, "mountPath": "/given", "readOnly": true }));
        // The root file system is read-only, so the exporter needs volumes for its own files.
        for (name, path) in [("work", "/work"), ("temporary", "/tmp")] {
            volumes.push(json!({ "name": name, "emptyDir": {} }));
            mounts.push(json!({ "name": name, "mountPath": path, "readOnly": false }));
        }
        (volumes, mounts)
    }
}

/// Applies the chart's value `helperPods` to a pod's spec.
fn configure(spec: &mut Value, settings: &ChartSettings) {
    for field in ["nodeSelector", "tolerations", "affinity", "priorityClassName"] {
        if let Some(value) = settings.helper(field) {
            spec[field] = value.clone();
        }
    }
    require(&mut spec["affinity"]["nodeAffinity"][REQUIRED], &settings.platform_rules());
    settings.add_pull_secrets(spec);
    settings.configure_container(&mut spec["containers"][0]);
}

/// Pins a pod template to `node`, by adding the node's name to each term of its required node affinity, which must
/// already exist. Also records the node in an annotation.
fn pin(template: &mut Value, node: &str) {
    template["metadata"]["annotations"][FOLLOWS_NODE] = node.into();
    let terms = &mut template["spec"]["affinity"]["nodeAffinity"][REQUIRED]["nodeSelectorTerms"];
    let rule = json!({ "key": "metadata.name", "operator": "In", "values": [node] });
    for term in terms.as_array_mut().into_iter().flatten() {
        term["matchFields"] = term["matchFields"].as_array().into_iter().flatten().chain([&rule]).cloned().collect();
    }
}

/// Applies an exporter's Deployment.
///
/// Returns the message of its `ReplicaFailure` condition, if it cannot create its pod. Applying is the only way to
/// learn that, since the agent is not permitted to read Deployments.
pub(super) async fn apply(
    client: &Client,
    namespace: &str,
    id: &str,
    desired: &Value,
) -> Result<Option<String>, Error> {
    let deployments = Api::<Deployment>::namespaced(client.clone(), namespace);
    let applied = deployments.patch(&exporter_name(id), &apply_params(), &Patch::Apply(desired)).await;
    let status = applied.map_err(Error::api("apply the Deployment that mounts claims"))?.status;
    let mut conditions = status.and_then(|status| status.conditions).into_iter().flatten();
    Ok(conditions
        .find(|condition| {
            condition.type_.as_deref() == Some("ReplicaFailure") && condition.status.as_deref() == Some("True")
        })
        .and_then(|condition| condition.message))
}

/// An exporter's current pod.
pub(super) async fn pod(client: &Client, namespace: &str, id: &str) -> Result<Option<Pod>, Error> {
    let own = ListParams::default().labels(&format!("{CLAIMS_OF}={id}"));
    let pods = Api::<Pod>::namespaced(client.clone(), namespace).list(&own).await;
    Ok(pods.map_err(Error::api("look up the exporter's pod"))?.items.into_iter().find(is_active))
}

/// Returns why an exporter's pod does not work, if the cause is known.
///
/// `is_unreachable` says that the agents cannot connect to it; once the pod has run for `CONNECT_TIME`, that is blamed
/// on a NetworkPolicy.
pub(super) async fn why_unusable(client: &Client, pod: &Pod, is_unreachable: bool) -> Result<Option<String>, Error> {
    if is_unreachable && has_run_for(pod, CONNECT_TIME) {
        return Ok(Some(format!(
            "pod {} runs, but the agents cannot reach it: a NetworkPolicy must allow DNS, and port {PORT} from and to their pods",
            pod.name_any()
        )));
    }
    Ok(pod_obstacle(client, pod).await?.map(|obstacle| obstacle.message))
}

/// Whether the pod's first container has been running for at least `time`.
fn has_run_for(pod: &Pod, time: SignedDuration) -> bool {
    let container = pod.status.as_ref().and_then(|status| status.container_statuses.as_ref()?.first());
    let since = container.and_then(|container| container.state.as_ref()?.running.as_ref()?.started_at.as_ref());
    since.is_some_and(|since| now().as_second() - since.0.as_second() >= time.as_secs())
}
