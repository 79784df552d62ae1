//! ⑤ PVC exporters: pods that serve a Dataset's `pvc://CLAIM/DIR` sources to the cluster's nodes, or that are the
//! [`receiver`] of a sync.
//!
//! Only pods in a claim's namespace can mount it, so a [`deployment`] there runs `fluvial node claims`.
//!
//! Invariant: an exporter keeps no claim from another pod, or from being deleted, for more than a few seconds
//! ([`claim_sharing`]).

mod deployment;
pub mod receiver;

use std::collections::BTreeSet;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::parts::source::Mount;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::Uri;
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{Api, DynamicObject};
use serde_json::{Value, json};
use tokio::time::Instant;

pub(crate) use self::deployment::exporter_name;
use self::deployment::{Exporter, Rights};
use crate::claim_sharing::{self, ClaimUsers};
use crate::context::{Context, REREGISTER_INTERVAL, RETRY, delete, read};
use crate::dataset::{EXPORTER_NOT_READY, Obstacle, SOURCE_CLAIM_IN_USE, SOURCE_CLAIM_MISSING, is_from_hub};
use crate::error::Error;
use crate::pods::namespaces::security;

/// The `pvc://` URIs among these mounts. Each names a claim and a folder in it.
fn pvc_uris(mounts: &[Mount]) -> BTreeSet<Uri> {
    mounts.iter().filter_map(|mount| Uri::parse(&mount.mount_point).ok()).filter(Uri::is_claim).collect()
}

/// Whether a Dataset has or had PVC sources.
pub(crate) fn has_pvc_sources(object: &DynamicObject) -> bool {
    read(object).is_ok_and(|dataset| !pvc_uris(&dataset.spec.mounts).is_empty() || had_pvc_sources(&dataset))
}

/// Whether a Dataset needs an exporter pod to serve its `pvc://` sources. A Dataset that the hub placed never gets one.
pub(crate) fn needs_exporter(dataset: &Dataset) -> bool {
    !is_from_hub(dataset) && !pvc_uris(&dataset.spec.mounts).is_empty()
}

fn had_pvc_sources(dataset: &Dataset) -> bool {
    dataset.status.as_ref().is_some_and(|status| !pvc_uris(&status.mounts).is_empty())
}

/// The exporter of these PVC directories for a Dataset. It runs as the Dataset's `owner`, or else as `default_user`.
fn exporter<'a>(dataset: &'a Dataset, folders: &'a BTreeSet<Uri>, default_user: Option<i64>) -> Exporter<'a> {
    let meta = &dataset.metadata;
    let owner = dataset.spec.owner.as_ref();
    Exporter {
        namespace: &meta.namespace,
        id: &meta.name,
        owner: json!({ "apiVersion": Dataset::INFO.api_version(), "kind": Dataset::INFO.kind, "name": meta.name, "uid": meta.uid }),
        claims: folders.iter().map(|uri| (uri.authority(), uri.authority())).collect(),
        exports: folders.iter().map(|uri| format!("{}{}", uri.authority(), uri.path())).collect(),
        user: owner.and_then(|owner| owner.uid).or(default_user),
        group: owner.and_then(|owner| owner.gid).or(default_user),
        rights: Rights::Read,
        node: None,
    }
}

impl Context {
    /// Applies the exporter Deployment that serves a Dataset's `pvc://` sources, or deletes it if there are none left
    /// or it must not run. Returns `Some` with the reason if it must not run at present.
    ///
    /// Datasets from the hub get no exporter, since their authors may have no permissions in this cluster.
    pub(crate) async fn reconcile_pvc_exporter(&self, dataset: &Dataset) -> Result<Option<Obstacle>, Error> {
        if is_from_hub(dataset) {
            return Ok(None);
        }
        let folders = pvc_uris(&dataset.spec.mounts);
        if folders.is_empty() {
            if had_pvc_sources(dataset) {
                self.set_exporter(dataset, Value::Null).await?;
            }
            return Ok(None);
        }
        let placement = self.place_exporter(dataset, &folders).await?;
        let Some(pod) = self.agent.sidecar() else { return Ok(placement.err()) };
        let desired = match placement.clone() {
            Ok(node) => {
                let default_user = security(&self.client, &dataset.metadata.namespace).await?.default_user;
                Exporter { node, ..exporter(dataset, &folders, default_user) }.deployment(&pod)
            }
            // Null makes `set_exporter` delete the Deployment.
            Err(_) => Value::Null,
        };
        self.set_exporter(dataset, desired).await?;
        Ok(placement.err())
    }

    /// Decides where a Dataset's exporter pod may run. The inner result is the node that it must run on (`None` for any
    /// node), or the obstacle that forbids running it. The outer error is a failed request.
    async fn place_exporter(
        &self,
        dataset: &Dataset,
        folders: &BTreeSet<Uri>,
    ) -> Result<Result<Option<String>, Obstacle>, Error> {
        let meta = &dataset.metadata;
        let mut claims = Vec::new();
        for name in folders.iter().map(Uri::authority).collect::<BTreeSet<_>>() {
            match claim_sharing::claim(&self.client, &meta.namespace, name).await? {
                Ok(claim) => claims.push(claim),
                Err(why) => {
                    return Ok(Err(Obstacle::new(SOURCE_CLAIM_MISSING, format!("{why}, which a pvc:// mount names"))));
                }
            }
        }
        let needs_them_alone = false;
        let node =
            claim_sharing::node_for(&meta.name, &claims, &self.claim_users(&meta.namespace).await?, needs_them_alone);
        Ok(node
            .map_err(|why| Obstacle::new(SOURCE_CLAIM_IN_USE, format!("its pvc:// sources are not read while {why}"))))
    }

    /// Lists the pods of a namespace that use claims. The list is cached for half of `RETRY`, so that all Datasets of
    /// the namespace share one request.
    async fn claim_users(&self, namespace: &str) -> Result<ClaimUsers, Error> {
        let cached = || self.claim_users.locked();
        cached().retain(|_, (_, at)| at.elapsed() < RETRY / 2);
        if let Some((users, _)) = cached().get(namespace) {
            return Ok(users.clone());
        }
        let users = claim_sharing::users(&self.client, namespace).await?;
        cached().insert(namespace.to_owned(), (users.clone(), Instant::now()));
        Ok(users)
    }

    /// Applies a Dataset's exporter Deployment, or deletes it if `desired` is null. Does nothing if the same was done
    /// within `REREGISTER_INTERVAL`.
    async fn set_exporter(&self, dataset: &Dataset, desired: Value) -> Result<(), Error> {
        let meta = &dataset.metadata;
        let key = (meta.namespace.clone(), meta.name.clone());
        let exporters = || self.exporters.locked();
        if exporters().get(&key).is_some_and(|(applied, at)| *applied == desired && at.elapsed() < REREGISTER_INTERVAL)
        {
            return Ok(());
        }
        // Forget the old Deployment first, because a request that fails may still have changed it.
        exporters().remove(&key);
        if desired.is_null() {
            let deployments = Api::<Deployment>::namespaced(self.client.clone(), &meta.namespace);
            delete(&deployments, &exporter_name(&meta.name), "delete the Deployment for unused claims").await?;
        } else {
            deployment::apply(&self.client, &meta.namespace, &meta.name, &desired).await?;
        }
        exporters().insert(key, (desired, Instant::now()));
        Ok(())
    }

    /// Finds out why a Dataset's exporter pod does not work, or returns `None` if no cause is known. `is_unreachable`
    /// says that the agents cannot connect to it.
    pub(crate) async fn exporter_obstacle(
        &self,
        dataset: &Dataset,
        is_unreachable: bool,
    ) -> Result<Option<Obstacle>, Error> {
        let meta = &dataset.metadata;
        let key = (meta.namespace.clone(), meta.name.clone());
        let applied = self.exporters.locked().get(&key).cloned();
        let cause = match (deployment::pod(&self.client, &meta.namespace, &meta.name).await?, applied) {
            (Some(pod), _) => deployment::why_unusable(&self.client, &pod, is_unreachable).await?,
            // There is no pod. Apply the Deployment again, because the response says why it cannot create one.
            (None, Some((desired, _))) if !desired.is_null() => {
                deployment::apply(&self.client, &meta.namespace, &meta.name, &desired).await?
            }
            (None, _) => None,
        };
        let exporter = exporter_name(&meta.name);
        Ok(cause.map(|cause| {
            Obstacle::new(
                EXPORTER_NOT_READY,
                format!("its pvc:// sources are read by the Deployment {exporter}: {cause}"),
            )
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use fluvial_kinds::kinds::data::dataset::DatasetSpec;
    use fluvial_kinds::kinds::engines::runtime::RunAs;

    use super::*;
    use crate::agent::Sidecar;

    // For a source `pvc://CLAIM/DIR`, the agent runs an exporter pod, which serves only that directory.
    #[test]
    fn exporter_pod_mounts_the_datasets_claims_unprivileged() {
        let mount = |point: &str| Mount { mount_point: point.to_owned(), ..Mount::default() };
        let mounts = ["pvc://models/a", "pvc://models/b", "s3://bucket/x", "pvc://images"].map(mount).to_vec();
        let owner = Some(RunAs { uid: Some(1000), gid: Some(100), ..RunAs::default() });
        let dataset = Dataset::new("team", "set", DatasetSpec { mounts, owner, ..DatasetSpec::default() });
        let folders = pvc_uris(&dataset.spec.mounts);
        let helper = json!({ "nodeSelector": { "pool": "a" }, "imagePullSecrets": [{ "name": "r" }], "env": [{ "name": "A", "value": "b" }] });
        let settings = Arc::new(json!({ "helperPods": helper }).to_string().parse().unwrap());
        let pod =
            Sidecar { image: "fluvial:1".into(), given: BTreeMap::from([("member", "m:1".to_owned())]), settings };
        let plain = exporter(&Dataset::new("team", "set", DatasetSpec::default()), &folders, None).deployment(&pod);
        assert_eq!(plain.pointer("/spec/template/spec/securityContext/runAsUser"), None, "OpenShift assigns one");
        let made = exporter(&dataset, &folders, Some(65532)).deployment(&pod);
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

    // If the Dataset's `owner` has `uid: 0`, its exporter reads the files of all users.
    #[test]
    fn an_exporter_of_root_may_read_all_files_but_change_none() {
        let mounts = vec![Mount { mount_point: "pvc://disk".to_owned(), ..Mount::default() }];
        let owner = Some(RunAs { uid: Some(0), ..RunAs::default() });
        let dataset = Dataset::new("team", "set", DatasetSpec { mounts, owner, ..DatasetSpec::default() });
        let folders = pvc_uris(&dataset.spec.mounts);
        let made = exporter(&dataset, &folders, Some(65532)).deployment(&Sidecar::default());
        let pod = &made["spec"]["template"]["spec"];
        assert_eq!(pod["securityContext"]["runAsUser"], 0);
        assert_eq!(pod["securityContext"]["runAsNonRoot"], false);
        let container = &pod["containers"][0];
        // The level `baseline` admits this capability, but not DAC_READ_SEARCH.
        assert_eq!(container["securityContext"]["capabilities"], json!({ "drop": ["ALL"], "add": ["DAC_OVERRIDE"] }));
        assert_eq!(container["volumeMounts"][0]["readOnly"], true);
        assert_eq!(pod["volumes"][0]["persistentVolumeClaim"], json!({ "claimName": "disk", "readOnly": true }));
    }
}
