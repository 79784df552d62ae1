//! ⑤ PVC exporters: pods that serve a Dataset's `pvc://CLAIM/DIR` sources to the cluster's nodes.
//!
//! Only pods in a claim's namespace can mount it, so an unprivileged Deployment there runs `fluvial node claims`. The
//! Dataset owns the Deployment.

use std::collections::BTreeSet;
use std::sync::PoisonError;

use fluvial_model::kinds::{Dataset, Mount};
use fluvial_model::resource::Resource as _;
use fluvial_model::uri::Uri;
use jiff::SignedDuration;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, DynamicObject, ListParams, Patch};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::chart_settings::ChartSettings;
use crate::context::{Context, REREGISTER_INTERVAL, apply_params, delete, now, read};
use crate::dataset::{EXPORTER_NOT_READY, MANAGED_BY, MANAGER, Obstacle, SOURCE_CLAIM_MISSING, is_from_hub};
use crate::error::Error;
use crate::obstacles::is_active;
use crate::webhook::affinity::{REQUIRED, require};
use crate::webhook::sidecar::{INJECTED_VOLUMES, Sidecar};

/// The label of exporter pods. Its value is the name of their Dataset.
const CLAIMS_OF: &str = "fluvial.io/claims-of";
/// How long a running exporter may take to connect to the agent.
const CONNECT_TIME: SignedDuration = SignedDuration::from_secs(20);
const PORT: u16 = 7462;

/// The name of a Dataset's exporter Deployment.
pub(crate) fn exporter_name(dataset: &str) -> String {
    format!("fluvial-claims-{dataset}")
}

/// The `pvc://` URIs among these mounts. Each names a claim and a folder in it.
fn named(mounts: &[Mount]) -> BTreeSet<Uri> {
    mounts.iter().filter_map(|mount| Uri::parse(&mount.mount_point).ok()).filter(Uri::is_claim).collect()
}

/// Whether a Dataset has or had PVC sources.
pub(crate) fn has_pvc_sources(object: &DynamicObject) -> bool {
    read(object).is_ok_and(|dataset| !named(&dataset.spec.mounts).is_empty() || had_pvc_sources(&dataset))
}

/// Whether a Dataset needs an exporter.
pub(crate) fn needs_exporter(dataset: &Dataset) -> bool {
    !is_from_hub(dataset) && !named(&dataset.spec.mounts).is_empty()
}

fn had_pvc_sources(dataset: &Dataset) -> bool {
    dataset.status.as_ref().is_some_and(|status| !named(&status.mounts).is_empty())
}

/// The Deployment that exports these PVC directories for a Dataset. It runs as the Dataset's `owner`, or else as
/// `default_user`.
fn deployment(dataset: &Dataset, folders: &BTreeSet<Uri>, pod: &Sidecar, default_user: Option<i64>) -> Value {
    let claims: BTreeSet<&str> = folders.iter().map(Uri::authority).collect();
    let meta = &dataset.metadata;
    let owner = dataset.spec.owner.as_ref();
    let user = owner.and_then(|owner| owner.uid).or(default_user);
    let group = owner.and_then(|owner| owner.gid).or(default_user);
    let labels = json!({ CLAIMS_OF: meta.name });
    let volume = |index: usize| format!("claim-{index}");
    let empty = |name: &str| json!({ "name": name, "emptyDir": {} });
    let claimed = claims.iter().enumerate().map(|(index, claim)| {
        json!({ "name": volume(index), "persistentVolumeClaim": { "claimName": claim, "readOnly": true } })
    });
    let volumes: Vec<Value> = claimed.chain([pod.volume(), empty("work"), empty("temporary")]).collect();
    let given = [(INJECTED_VOLUMES, "/given", true), ("work", "/work", false), ("temporary", "/tmp", false)];
    let given = given.map(|(name, path, only)| json!({ "name": name, "mountPath": path, "readOnly": only }));
    let read = claims.iter().enumerate().map(
        |(index, claim)| json!({ "name": volume(index), "mountPath": format!("/claims/{claim}"), "readOnly": true }),
    );
    let mounts: Vec<Value> = read.chain(given).collect();
    let annotations: Value = pod.annotations().map(|(name, value)| (name, Value::from(value))).collect();
    let command =
        ["node", "claims", "--folder=/claims", "--pod-identity=/given", "--data-dir=/work"].map(str::to_owned);
    let reached = [format!("--listen=[::]:{PORT}"), format!("--advertise=$(ADDRESS):{PORT}")];
    let give = folders.iter().map(|uri| format!("--give={}{}", uri.authority(), uri.path()));
    let arguments: Vec<String> = command.into_iter().chain(reached).chain(give).collect();
    let mut security = json!({ "runAsNonRoot": user != Some(0), "seccompProfile": { "type": "RuntimeDefault" } });
    for (field, id) in [("runAsUser", user), ("runAsGroup", group)].into_iter().filter(|(_, id)| id.is_some()) {
        security[field] = id.into();
    }
    let mut deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {
            "namespace": meta.namespace, "name": exporter_name(&meta.name), "labels": { MANAGED_BY: MANAGER, CLAIMS_OF: meta.name },
            "ownerReferences": [{
                "apiVersion": Dataset::INFO.api_version(), "kind": Dataset::INFO.kind, "name": meta.name, "uid": meta.uid,
            }],
        },
        "spec": {
            "replicas": 1,
            // Stop the old pod before starting a new one, because a claim may be attachable to only one node at a time.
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
                            "capabilities": { "drop": ["ALL"] },
                        },
                        "volumeMounts": mounts,
                    }],
                    "volumes": volumes,
                },
            },
        },
    });
    configure(&mut deployment["spec"]["template"]["spec"], &pod.settings);
    deployment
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

impl Context {
    /// Applies the exporter for a locally created Dataset's PVCs, or deletes it if there are none left. Datasets from
    /// the hub get no exporter, since their authors may have no permissions in this cluster.
    pub(crate) async fn reconcile_pvc_exporter(&self, dataset: &Dataset) -> Result<(), Error> {
        if is_from_hub(dataset) {
            return Ok(());
        }
        let meta = &dataset.metadata;
        let deployments = Api::<Deployment>::namespaced(self.client.clone(), &meta.namespace);
        let (folders, key) = (named(&dataset.spec.mounts), (meta.namespace.clone(), meta.name.clone()));
        let exporters = || self.exporters.lock().unwrap_or_else(PoisonError::into_inner);
        if folders.is_empty() {
            if had_pvc_sources(dataset) {
                exporters().remove(&key);
                delete(&deployments, &exporter_name(&meta.name), "delete the Deployment for unused claims").await?;
            }
            return Ok(());
        }
        let Some(pod) = self.agent.sidecar() else { return Ok(()) };
        let desired = deployment(dataset, &folders, &pod, self.security_of(&meta.namespace).await?.default_user);
        let is_there = |(known, at): &(Value, Instant)| *known == desired && at.elapsed() < REREGISTER_INTERVAL;
        if exporters().get(&key).is_some_and(is_there) {
            return Ok(());
        }
        let applied = deployments.patch(&exporter_name(&meta.name), &apply_params(), &Patch::Apply(&desired)).await;
        applied.map_err(Error::api("apply the Deployment for the claims of a Dataset"))?;
        exporters().insert(key, (desired, Instant::now()));
        Ok(())
    }

    /// Why a Dataset's PVCs are not exported, if it has any and the cause is known.
    pub(crate) async fn exporter_obstacle(
        &self,
        dataset: &Dataset,
        is_unreachable: bool,
    ) -> Result<Option<Obstacle>, Error> {
        let meta = &dataset.metadata;
        let claims = Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), &meta.namespace);
        for name in named(&dataset.spec.mounts).iter().map(Uri::authority).collect::<BTreeSet<_>>() {
            if claims.get_opt(name).await.map_err(Error::api("look up the claim of a source"))?.is_none() {
                let message =
                    format!("there is no claim \"{name}\" in namespace {}, which a pvc:// mount names", meta.namespace);
                return Ok(Some(Obstacle::new(SOURCE_CLAIM_MISSING, message)));
            }
        }
        let own = ListParams::default().labels(&format!("{CLAIMS_OF}={}", meta.name));
        let pods = Api::<Pod>::namespaced(self.client.clone(), &meta.namespace).list(&own).await;
        let cause = match pods.map_err(Error::api("look up the exporter's pod"))?.items.into_iter().find(is_active) {
            None => self.pod_refusal(dataset).await?,
            Some(pod) if is_unreachable && has_run_for(&pod, CONNECT_TIME) => Some(format!(
                "pod {} runs, but the agents cannot reach it: a NetworkPolicy must allow DNS, and port {PORT} from and to their pods",
                pod.name_any()
            )),
            Some(pod) => self.pod_obstacle(&pod).await?.map(|obstacle| obstacle.message),
        };
        let exporter = exporter_name(&meta.name);
        Ok(cause.map(|cause| {
            Obstacle::new(
                EXPORTER_NOT_READY,
                format!("its pvc:// sources are read by the Deployment {exporter}: {cause}"),
            )
        }))
    }

    /// Why the exporter's Deployment cannot create its pod.
    async fn pod_refusal(&self, dataset: &Dataset) -> Result<Option<String>, Error> {
        let meta = &dataset.metadata;
        let key = (meta.namespace.clone(), meta.name.clone());
        let known = self.exporters.lock().unwrap_or_else(PoisonError::into_inner).get(&key).cloned();
        let Some((desired, _)) = known else { return Ok(None) };
        // The agent has no permission to read Deployments, so apply this one again: the response includes its status.
        let deployments = Api::<Deployment>::namespaced(self.client.clone(), &meta.namespace);
        let applied = deployments.patch(&exporter_name(&meta.name), &apply_params(), &Patch::Apply(desired)).await;
        let status = applied.map_err(Error::api("apply the Deployment for the claims of a Dataset"))?.status;
        let mut conditions = status.and_then(|status| status.conditions).into_iter().flatten();
        Ok(conditions
            .find(|it| it.type_.as_deref() == Some("ReplicaFailure") && it.status.as_deref() == Some("True"))
            .and_then(|it| it.message))
    }
}

fn has_run_for(pod: &Pod, time: SignedDuration) -> bool {
    let container = pod.status.as_ref().and_then(|status| status.container_statuses.as_ref()?.first());
    let since = container.and_then(|container| container.state.as_ref()?.running.as_ref()?.started_at.as_ref());
    since.is_some_and(|since| now().as_second() - since.0.as_second() >= time.as_secs())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use fluvial_model::kinds::DatasetSpec;
    use fluvial_model::kinds::runtime::RunAs;

    use super::*;

    #[test]
    fn exporter_pod_mounts_the_datasets_claims_unprivileged() {
        let mount = |point: &str| Mount { mount_point: point.to_owned(), ..Mount::default() };
        let mounts = ["pvc://models/a", "pvc://models/b", "s3://bucket/x", "pvc://images"].map(mount).to_vec();
        let owner = Some(RunAs { uid: Some(1000), gid: Some(100), ..RunAs::default() });
        let dataset = Dataset::new("team", "set", DatasetSpec { mounts, owner, ..DatasetSpec::default() });
        let folders = named(&dataset.spec.mounts);
        let helper = json!({ "nodeSelector": { "pool": "a" }, "imagePullSecrets": [{ "name": "r" }], "env": [{ "name": "A", "value": "b" }] });
        let settings = Arc::new(json!({ "helperPods": helper }).to_string().parse().unwrap());
        let pod =
            Sidecar { image: "fluvial:1".into(), given: BTreeMap::from([("member", "m:1".to_owned())]), settings };
        let plain = deployment(&Dataset::new("team", "set", DatasetSpec::default()), &folders, &pod, None);
        assert_eq!(plain.pointer("/spec/template/spec/securityContext/runAsUser"), None, "OpenShift assigns one");
        let made = deployment(&dataset, &folders, &pod, Some(65532));
        let spec = &made["spec"]["template"]["spec"];
        assert_eq!(
            (&spec["nodeSelector"], &spec["imagePullSecrets"]),
            (&helper["nodeSelector"], &helper["imagePullSecrets"])
        );
        assert_eq!(spec["containers"][0]["env"][1], helper["env"][0]);
        let template = &made["spec"]["template"];
        assert_eq!(template["metadata"]["annotations"]["agent.fluvial.io/member"], "m:1");
        assert_eq!(template["spec"]["securityContext"]["runAsUser"], 1000);
        let arguments = template["spec"]["containers"][0]["args"].as_array().unwrap();
        assert!(arguments.ends_with(&["--give=images", "--give=models/a", "--give=models/b"].map(Value::from)));
        let paths = template["spec"]["containers"][0]["volumeMounts"].as_array().unwrap().iter();
        let paths: Vec<_> = paths.map(|mount| mount["mountPath"].as_str().unwrap()).collect();
        assert_eq!(paths, ["/claims/images", "/claims/models", "/given", "/work", "/tmp"]);
        let _: Deployment = serde_json::from_value(made).unwrap();
    }
}
