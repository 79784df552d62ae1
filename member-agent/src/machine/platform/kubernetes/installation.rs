//! ① An in-cluster agent, installed from `fluvial member manifest`.
//!
//! The pod has no persistent disk, so its identity lives in a Secret, which initially holds the join token. A ConfigMap
//! holds the nodes' join settings. [`super::uninstall`] removes the installation.
//!
//! Invariants: the key is saved to the Secret before a hub is contacted, so a pod that dies while joining can retry; a
//! CRD is deleted only if Fluvial installed it and it has no objects.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fluvial_certs::files;
use fluvial_kinds::resource::{Kind, Scope};
use fluvial_operator::agent::Sidecar;
use fluvial_operator::chart_settings::ChartSettings;
use fluvial_operator::crd::{self, PART_OF};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Secret};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt as _};
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::{Value, json};

use super::uninstall;
pub use super::uninstall::{MEMBER, NODE};
use crate::network::join;
use crate::network::join::{JoinConfig, Registration};
use crate::state::identity::{self, DataDir};

/// The port of the Service for nodes.
pub const NODES_PORT: u16 = 7462;

/// The label on the namespace `kube-system` that holds the name under which the cluster asks to join.
const NAME_LABEL: &str = "fluvial.io/cluster-name";
/// The path of the projected service account token with which the agent can authenticate to the hub.
const TOKEN_FILE: &str = "/var/run/secrets/fluvial-hub/token";

const KEY: &str = "key.pem";
/// The identity files. `agent.json` comes last, because its presence implies the others.
const FILES: [&str; 4] = [KEY, "ca.pem", "cert.pem", "agent.json"];
/// How often the agent checks for a renewed certificate to save. The old one stays valid for hours after a renewal.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Why an installation cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{op}")]
    Api {
        op: &'static str,
        #[source]
        source: Box<kube::Error>,
    },
    #[error("Secret {MEMBER} has no \"{key}\": apply what `fluvial member manifest` prints")]
    Incomplete { key: &'static str },
    #[error("the value hubPin must be what `fluvial hub pin` prints")]
    Pin(#[source] fluvial_certs::pin::Error),
    #[error("use the identity stored in the Secret")]
    File(#[source] files::Error),
    #[error("use the identity stored in the Secret")]
    Identity(#[source] identity::Error),
    #[error(transparent)]
    Join(#[from] join::Error),
}

fn api(op: &'static str) -> impl Fn(kube::Error) -> Error {
    move |source| Error::Api { op, source: Box::new(source) }
}

/// The installation that a pod belongs to.
#[derive(Clone)]
pub struct Installation {
    client: Client,
    namespace: String,
}

impl Installation {
    /// The installation in the client's default namespace.
    pub fn new(client: Client) -> Self {
        let namespace = client.default_namespace().to_owned();
        Self { client, namespace }
    }

    fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Gives an empty data directory the agent's identity: restores it from the agent's Secret or, if that has none
    /// yet, joins the fleet and stores the new identity there.
    pub async fn identify(&self, data_dir: &Path) -> Result<(), Error> {
        let dir = DataDir::open(data_dir).map_err(Error::Identity)?;
        if dir.agent().map_err(Error::Identity)?.is_some() {
            // The container restarted: the local identity is at least as recent as the Secret.
            return Ok(());
        }

        // Restore the identity files that the Secret has. `agent.json` is among them only after a completed join.
        let secret = self.secrets().get(MEMBER).await.map_err(api("read the agent's Secret"))?;
        let secret_data: BTreeMap<String, String> =
            secret.data.unwrap_or_default().into_iter().filter_map(text).collect();
        for name in FILES {
            if let Some(text) = secret_data.get(name) {
                write(&data_dir.join(name), name, text).map_err(Error::File)?;
            }
        }
        if secret_data.contains_key("agent.json") {
            return Ok(());
        }

        // Otherwise the agent must join, with the settings in the Secret.
        let setting =
            |key| secret_data.get(key).filter(|text| !text.is_empty()).cloned().ok_or(Error::Incomplete { key });
        let hub = setting("hub")?;
        let token = setting("token");
        // Without a join token, the cluster joins with its service account's token, to a hub that is pinned.
        let (token, service_account) = match (token, setting("hub-pin")) {
            (Err(_), Ok(pin)) => (String::new(), Some((TOKEN_FILE.into(), pin.trim().parse().map_err(Error::Pin)?))),
            (token, _) => (token?, None),
        };
        // Identify the cluster by its namespace `kube-system`, as is usual: that namespace lasts as long as the
        // cluster.
        let kube_system = Api::<Namespace>::all(self.client.clone()).get("kube-system").await;
        let kube_system = kube_system.map_err(api("look up the namespace kube-system"))?;
        let cluster = setting("cluster").ok().or_else(|| kube_system.labels().get(NAME_LABEL).cloned());

        // Save the private key before contacting the hub, so that a pod that dies while joining can retry with it.
        let key = dir.key().map_err(Error::Identity)?.to_pem();
        self.patch_secret(&json!({ KEY: key.expose_secret() })).await?;
        let token = SecretString::from(token);
        let config = JoinConfig { hub, token, data_dir: data_dir.to_owned(), cluster, node: None };
        let registration =
            Registration { cluster_uid: kube_system.uid().unwrap_or_default(), service_account, timeout: None };
        join::register(config, registration, |reason| tracing::warn!("waiting to join: {reason}")).await?;
        self.store(&dir).await
    }

    async fn patch_secret(&self, values: &Value) -> Result<(), Error> {
        let patch = Patch::Merge(json!({ "stringData": values }));
        let patched = self.secrets().patch(MEMBER, &PatchParams::default(), &patch).await;
        patched.map(drop).map_err(api("store the identity in the agent's Secret"))
    }

    /// Join settings for pods, by file name. `None` until the agent has joined.
    fn join_settings(&self, dir: &DataDir) -> Result<Option<BTreeMap<&'static str, String>>, Error> {
        let Some(agent) = dir.agent().map_err(Error::Identity)? else { return Ok(None) };
        let authorities = files::read_public(&dir.path().join("ca.pem")).map_err(Error::File)?;
        let member = format!("{MEMBER}.{}.svc:{NODES_PORT}", self.namespace);
        let given = [("member", member), ("cluster", agent.cluster), ("trust-domain", agent.trust_domain)];
        Ok(Some(given.into_iter().chain([("ca.pem", authorities)]).collect()))
    }

    /// The current configuration of the sidecars through which pods read datasets. `None` until the agent has joined.
    pub fn sidecar(
        &self,
        data_dir: &Path,
        image: &str,
        settings: &Arc<ChartSettings>,
    ) -> Result<Option<Sidecar>, Error> {
        let given = self.join_settings(&DataDir::open(data_dir).map_err(Error::Identity)?)?;
        Ok(given.map(|given| Sidecar { image: image.to_owned(), given, settings: settings.clone() }))
    }

    /// Saves the identity to the Secret and the nodes' join settings to the ConfigMap.
    async fn store(&self, dir: &DataDir) -> Result<(), Error> {
        let read = |name: &str| {
            let file = dir.path().join(name);
            let text = if name == KEY {
                files::read_secret(&file).map(|text| text.expose_secret().to_owned())
            } else {
                files::read_public(&file)
            };
            Ok((name.to_owned(), Value::from(text.map_err(Error::File)?)))
        };
        let identity: serde_json::Map<String, Value> = FILES.into_iter().map(read).collect::<Result<_, Error>>()?;
        let Some(given) = self.join_settings(dir)? else { return Ok(()) };
        let settings = json!({ "data": given });
        self.patch_secret(&identity.into()).await?;
        let maps = Api::<ConfigMap>::namespaced(self.client.clone(), &self.namespace);
        let result = maps.patch(MEMBER, &PatchParams::default(), &Patch::Merge(settings)).await;
        result.map(drop).map_err(api("publish the nodes' join settings"))
    }

    /// Saves the identity to the Secret after each certificate renewal. Also makes the agent's namespace own the
    /// cluster-scoped objects, retrying until that succeeds. Never returns.
    pub async fn keep(&self, data_dir: &Path) {
        let mut saved_certificate = None;
        let mut has_set_owners = false;
        loop {
            let certificate = std::fs::read(data_dir.join("cert.pem")).ok();
            if saved_certificate != certificate {
                let store_result = match DataDir::open(data_dir) {
                    Ok(dir) => self.store(&dir).await,
                    Err(error) => Err(Error::Identity(error)),
                };
                match store_result {
                    Ok(()) => saved_certificate = certificate,
                    Err(error) => {
                        tracing::error!(error = &error as &dyn std::error::Error, "cannot save the identity");
                    }
                }
            }
            if !has_set_owners {
                match self.set_namespace_as_owner().await {
                    Ok(()) => has_set_owners = true,
                    Err(error) => {
                        let error = &error as &dyn std::error::Error;
                        tracing::warn!(error, "the installed objects are not yet owned by their namespace");
                    }
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Makes the agent's namespace the owner of the chart's cluster-scoped objects, so that they are deleted with it.
    async fn set_namespace_as_owner(&self) -> Result<(), Error> {
        let namespaces = Api::<Namespace>::all(self.client.clone());
        let namespace = namespaces.get(&self.namespace).await.map_err(api("look up the agent's namespace"))?;
        let owner = json!({
            "apiVersion": "v1", "kind": "Namespace", "name": self.namespace, "uid": namespace.uid().unwrap_or_default(),
        });
        let owned = uninstall::tie_to_namespace(&self.client, &owner).await;
        owned.map_err(api("set the agent's namespace as the owner of an object"))
    }

    /// Deletes the CRDs of these kinds, if they were installed with the agent and have no objects.
    pub(super) async fn remove_definitions(&self, kinds: Vec<&'static Kind>) -> Result<(), Error> {
        let resource = ApiResource::erase::<CustomResourceDefinition>(&());
        let definitions = Api::<DynamicObject>::all_with(self.client.clone(), &resource);
        for kind in kinds {
            let info = &kind.info;
            let name = format!("{}.{}", info.plural, info.group);
            let installed_crd =
                definitions.get_opt(&name).await.map_err(api("look up a custom resource definition"))?;
            let is_fluvials = |crd: &DynamicObject| crd.labels().get(PART_OF.0).is_some_and(|value| value == PART_OF.1);
            if !installed_crd.as_ref().is_some_and(is_fluvials) {
                continue;
            }
            let objects = Api::<DynamicObject>::all_with(self.client.clone(), &fluvial_operator::resource(info));
            let first_page =
                objects.list(&ListParams::default().limit(1)).await.map_err(api("look for objects of a kind"))?;
            if first_page.items.is_empty() {
                let deleted = definitions.delete(&name, &DeleteParams::default()).await;
                uninstall::unless_absent(deleted).map_err(api("delete a definition"))?;
            } else {
                let scope = if info.scope == Scope::Namespaced { "in some namespace" } else { "in the cluster" };
                tracing::warn!(
                    kind = info.kind,
                    scope,
                    "the custom resource definition stays installed: there are still objects of its kind"
                );
            }
        }
        Ok(())
    }

    /// Uninstalls everything, including this agent.
    pub async fn remove(&self) -> Result<(), Error> {
        self.remove_definitions(crd::kinds().chain(crd::hub_kinds()).collect()).await?;
        match uninstall::remove(&self.client).await {
            Err(error) if uninstall::is_forbidden(&error) => {
                tracing::error!(%error, "the cluster has left, but this agent may not remove its chart: run `helm uninstall`");
                Ok(())
            }
            removed => removed.map_err(api("remove the chart's objects")),
        }
    }
}

fn text((key, value): (String, k8s_openapi::ByteString)) -> Option<(String, String)> {
    Some((key, String::from_utf8(value.0).ok()?))
}

/// Writes the identity file `name`. The private key is readable only by its owner.
fn write(file: &Path, name: &str, text: &str) -> Result<(), files::Error> {
    if name == KEY { files::write_secret(file, &text.into()) } else { files::write_public(file, text) }
}
