//! ⑤ The mutating webhook that steers new pods with dataset PVCs towards their data.
//!
//! [`affinity`] adds node affinity from the per-node usage in [`crate::agent::DatasetState`] and the [`profile`], which
//! is watched in a ConfigMap. `delivery` gives the pod its files through the node agent, a [`sidecar`] or a
//! `download`. `matching` says which pods the webhook sees, and `certificate` provides the serving certificate.
//! `models` adds the claims of a pod's models.
//!
//! Invariants: a pod is rejected only if it cannot get a model that it names, or cannot keep a version that it must keep;
//! the webhook fails open; no API server calls are made while handling a review; reviewing a pod again changes only
//! what other webhooks have added since.
//!
//! It listens with `axum-server`, because the hub's listener asks for client certificates, which API servers lack.

pub mod affinity;
mod certificate;
mod delivery;
mod download;
mod matching;
pub(crate) mod models;
pub mod profile;
pub mod sidecar;

use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, State};
use axum::routing::post;
use axum::{Json, Router};
use axum_server::tls_rustls::RustlsConfig;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use fluvial_base::helpers::poison::IgnorePoison as _;
use futures::StreamExt as _;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::api::{Api, Patch};
use kube::runtime::WatchStreamExt as _;
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher::watch_object;
use kube::{Client, ResourceExt as _};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use self::affinity::Data;
use self::certificate::Certificate;
use self::profile::Profile;
use crate::agent::NamespacedName;
use crate::context::{Context, apply_params, delete};
use crate::crd::PART_OF;
use crate::dataset::PIN_VERSION;
use crate::error::Error;
use crate::informer::{Informer, debounce, reference};
use crate::node_selector::Labels;
use crate::node_shares;
use crate::pods::readers::readers;

/// The name of the MutatingWebhookConfiguration.
pub const CONFIGURATION: &str = "fluvial-pods";
const PATH: &str = "/pods";
/// The key under which the ConfigMap holds the locality profile.
const PROFILE: &str = "pluginsProfile";
/// The prefix, suffix and value of Fluid's pod label `fluid.io/dataset.NAME.sched: required`, which makes a pod run
/// only near its cached data.
const REQUIRED: (&str, &str, &str) = ("fluid.io/dataset.", ".sched", "required");
/// Fluid's annotation of a pod with the datasets that it reads.
const IN_USE: &str = "fluid.io/datasets-in-use";
/// Body limit: the API server's largest object plus the review envelope.
const MAX_BYTES: usize = 4 << 20;
/// The webhook timeout, after which the pod is admitted unchanged.
const TIMEOUT_SECONDS: u32 = 2;
/// Interval for reapplying the configuration, in case it was edited.
const RESYNC_INTERVAL: Duration = Duration::from_secs(600);
/// The shortest interval between checks of whether the match condition must change.
const CONDITION_INTERVAL: Duration = Duration::from_millis(500);
/// Time for API servers to pick up a new CA bundle.
const CA_PROPAGATION_DELAY: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(5);

/// How the webhook is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The address on which the webhook listens.
    pub listen: SocketAddr,
    /// How API servers reach the webhook. `None` means at the listen address.
    pub way: Option<WebhookEndpoint>,
    /// Namespace and name of the ConfigMap with the profile, in Fluid's format. Fluid's defaults apply if it is absent.
    pub profile: NamespacedName,
}

/// How API servers reach the webhook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WebhookEndpoint {
    /// `HOST:PORT`.
    Address(String),
    /// Port 443 of a Service.
    Service { namespace: String, name: String },
}

impl WebhookEndpoint {
    /// The host name that API servers connect to.
    fn host(&self) -> String {
        match self {
            Self::Address(address) => {
                let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
                host.trim_matches(['[', ']']).to_owned()
            }
            Self::Service { namespace, name } => format!("{name}.{namespace}.svc"),
        }
    }

    /// The namespace in which the agent runs, if that is known.
    fn namespace(&self) -> Option<&str> {
        match self {
            Self::Address(_) => None,
            Self::Service { namespace, .. } => Some(namespace),
        }
    }

    /// The webhook's `clientConfig`, with these PEM certificates as the CA bundle.
    fn client_config(&self, ca_bundle: &str) -> Value {
        let ca_bundle = BASE64_STANDARD.encode(ca_bundle);
        match self {
            Self::Address(address) => json!({ "url": format!("https://{address}{PATH}"), "caBundle": ca_bundle }),
            Self::Service { namespace, name } => {
                json!({ "service": { "namespace": namespace, "name": name, "path": PATH }, "caBundle": ca_bundle })
            }
        }
    }
}

/// The relevant fields of an AdmissionReview.
#[derive(Deserialize)]
struct Review {
    request: AdmissionRequest,
}

#[derive(Deserialize)]
struct AdmissionRequest {
    uid: String,
    #[serde(default)]
    namespace: String,
    object: Value,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    uid: String,
    allowed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    patch_type: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    patch: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// Why the pod is not allowed.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<Value>,
}

impl Answer {
    fn refusal(uid: String, why: &str) -> Self {
        Self { uid, status: Some(json!({ "message": why })), ..Self::default() }
    }
}

struct Webhook {
    context: Arc<Context>,
    nodes: Informer<Node>,
    profile: RwLock<Profile>,
}

/// The names of the PersistentVolumeClaims that a pod uses as volumes, or that it downloads.
fn claims(pod: &Value) -> BTreeSet<&str> {
    let volumes = pod.pointer("/spec/volumes").and_then(Value::as_array).into_iter().flatten();
    let claims = volumes.filter_map(|volume| volume.pointer("/persistentVolumeClaim/claimName")?.as_str());
    claims.chain(readers(&pod["spec"]).map(|reader| reader.claim)).collect()
}

impl Webhook {
    fn labels(&self, node: &str) -> Option<Labels> {
        self.nodes.get(&ObjectRef::new(node)).map(|node| node.labels().clone())
    }

    /// For each of a pod's datasets that is cached in this cluster, the bytes that each node has of the version that
    /// the pod reads.
    fn cached_data(&self, namespace: &str, pod: &Value, datasets: &BTreeSet<&str>) -> Vec<Data> {
        let dataset_states = self.context.dataset_states();
        let data_of = |name: &str| {
            let (on_hub, reference) = self.context.shown_by_claim(namespace, name)?;
            let state = dataset_states.get(&on_hub)?;
            let pinned = match reference {
                Some(reference) => Some(state.cache.as_ref()?.version(&reference)?),
                None => None,
            };
            let (bytes, held) = node_shares::cached_bytes(state, pinned)?;
            let dataset = self.context.source_of(namespace, name).map_or_else(|| name.to_owned(), |(_, source)| source);
            let (label_prefix, label_suffix, label_value) = REQUIRED;
            // Check the label under both names, because a job's claim may have been replaced by the claim of a version.
            let required = [name, dataset.as_str()]
                .iter()
                .any(|name| pod["metadata"]["labels"][format!("{label_prefix}{name}{label_suffix}")] == label_value);
            Some(Data { name: name.to_owned(), bytes, held, required })
        };
        datasets.iter().copied().filter_map(data_of).collect()
    }

    /// Reviews a new pod. If it uses datasets, patches it with node affinity and with the way in which it gets their
    /// files.
    fn answer(&self, AdmissionRequest { uid, namespace, object }: AdmissionRequest) -> Answer {
        let pod = match models::add(&self.context, &namespace, &object) {
            Ok(pod) => pod,
            Err(why) => return Answer::refusal(uid, &why),
        };
        let datasets: BTreeSet<&str> =
            claims(&pod).into_iter().filter(|claim| self.context.has_claim(&namespace, claim)).collect();
        if datasets.is_empty() {
            return Answer { uid, allowed: true, ..Answer::default() };
        }
        let cached_datasets = self.cached_data(&namespace, &pod, &datasets);
        // Prefer or require the nodes near the cached data.
        let profile = self.profile.read().ignore_poison().clone();
        let affinity::Placed { pod: mut patched_pod, mut warnings } =
            affinity::place(&pod, &cached_datasets, &profile, |node| self.labels(node));
        if let Some(sidecar) = self.context.agent.sidecar() {
            let machines = self.nodes.state();
            let machines =
                machines.iter().map(|node| (node.metadata.name.as_deref().unwrap_or_default(), node.labels()));
            delivery::deliver(&mut patched_pod, &datasets, machines, &sidecar);
        }
        for claim in self.unpinned_sidecars(&namespace, &patched_pod) {
            let why = format!(
                "the pods of Dataset {claim} keep the version that they start with, which this pod's sidecar cannot do: \
                 use a placed version, annotate the pod {}=true, or annotate the Dataset {PIN_VERSION}=false",
                download::ANNOTATION
            );
            let dataset = self.context.datasets.get(&reference(&self.context.kind, &namespace, claim));
            // A model's default is no reason to stop a pod for which nobody has asked for a pin.
            if dataset.is_some_and(|dataset| dataset.annotations().contains_key(PIN_VERSION))
                || object["metadata"]["annotations"][models::ANNOTATION].is_string()
            {
                return Answer::refusal(uid, &why);
            }
            warnings.push(why);
        }
        patched_pod["metadata"]["annotations"][IN_USE] = datasets.iter().copied().collect::<Vec<_>>().join(",").into();
        let patch =
            serde_json::to_vec(&json_patch::diff(&object, &patched_pod)).map(|patch| BASE64_STANDARD.encode(patch));
        let patch_type = patch.is_ok().then_some("JSONPatch");
        Answer { uid, allowed: true, patch_type, patch: patch.ok(), warnings, status: None }
    }

    /// The claims whose version a pod should keep, but which it reads through a sidecar. Nodes serve only the versions
    /// that are assigned to the cluster, and a sidecar cannot ask for one to stay assigned.
    fn unpinned_sidecars<'a>(&self, namespace: &str, pod: &'a Value) -> Vec<&'a str> {
        let needs_pin = |claim: &&str| {
            let is_fixed = self.context.shown_by_claim(namespace, claim).is_some_and(|(_, version)| version.is_some());
            !is_fixed && self.context.pins_pods(namespace, claim)
        };
        readers(&pod["spec"]).filter(|reader| reader.is_sidecar).map(|reader| reader.claim).filter(needs_pin).collect()
    }

    /// The condition under which the API server must call the webhook, given the namespaces that have Datasets now.
    fn match_condition(&self, endpoint: &WebhookEndpoint) -> String {
        let datasets = self.context.datasets.state();
        let namespaces = datasets.iter().filter_map(|dataset| dataset.metadata.namespace.as_deref());
        matching::condition(namespaces.collect(), endpoint.namespace())
    }

    /// Replaces the locality profile, or restores the default if there is no text. An invalid profile is logged and
    /// ignored.
    fn set_profile(&self, text: Option<&str>) {
        match text.map_or_else(|| Ok(Profile::default()), Profile::parse) {
            Ok(profile) => *self.profile.write().ignore_poison() = profile,
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::error!(error, "cannot update the webhook profile; keeping the previous one");
            }
        }
    }
}

async fn answer(State(webhook): State<Arc<Webhook>>, Json(review): Json<Review>) -> Json<Value> {
    let response = webhook.answer(review.request);
    Json(json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response }))
}

/// Serves the webhook over TLS, keeps it registered with the API server, and follows changes of its profile.
pub(crate) async fn run(context: Arc<Context>, nodes: Informer<Node>, config: &Config) -> io::Result<()> {
    let listener = TcpListener::bind(config.listen)?;
    listener.set_nonblocking(true)?;
    let way = match &config.way {
        Some(way) => way.clone(),
        None => WebhookEndpoint::Address(listener.local_addr()?.to_string()),
    };
    let first = Certificate::new(way.host()).map_err(io::Error::other)?;
    let tls = RustlsConfig::from_config(first.server().map_err(io::Error::other)?);
    let client = context.client.clone();
    let webhook = Arc::new(Webhook { context, nodes, profile: RwLock::default() });
    let routes = Router::new().route(PATH, post(answer)).layer(DefaultBodyLimit::max(MAX_BYTES));
    let server = axum_server::from_tcp_rustls(listener, tls.clone())?;
    let profiles = follow_profile(&client, &config.profile, |text| webhook.set_profile(text));
    tokio::select! {
        ended = server.serve(routes.with_state(webhook.clone()).into_make_service()) => ended,
        () = profiles => Ok(()),
        () = keep_registered(&webhook, &way, first, &tls) => Ok(()),
    }
}

/// Watches a ConfigMap, and calls `changed` with the locality profile's text after each change, or with `None` if the
/// ConfigMap or its key is missing.
async fn follow_profile(client: &Client, (namespace, name): &NamespacedName, changed: impl Fn(Option<&str>)) {
    let versions = watch_object(Api::<ConfigMap>::namespaced(client.clone(), namespace), name);
    let mut versions = versions.default_backoff().boxed();
    while let Some(found) = versions.next().await {
        match found {
            Ok(found) => changed(found.and_then(|found| found.data?.remove(PROFILE)).as_deref()),
            Err(error) => tracing::warn!(%error, "failed to watch the webhook profile; retrying"),
        }
    }
}

/// Registers the webhook again periodically and whenever its match condition changes, and renews its certificate when
/// that is due.
///
/// A new certificate is first added to the CA bundle, and is served only after API servers have had time to trust it.
async fn keep_registered(
    webhook: &Webhook,
    endpoint: &WebhookEndpoint,
    mut served_certificate: Certificate,
    tls: &RustlsConfig,
) {
    let mut next_certificate = None;
    loop {
        let ca_bundle: String =
            std::iter::once(&served_certificate).chain(&next_certificate).map(Certificate::pem).collect();
        let condition = webhook.match_condition(endpoint);
        if let Err(error) = register(&webhook.context.client, endpoint, &ca_bundle, &condition).await {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "the webhook is not registered with the API server yet"
            );
            tokio::time::sleep(RETRY).await;
            continue;
        }
        if let Some(certificate) = next_certificate.take() {
            tokio::time::sleep(CA_PROPAGATION_DELAY).await;
            match certificate.server() {
                Ok(server) => {
                    tls.reload_from_config(server);
                    served_certificate = certificate;
                }
                Err(error) => tracing::error!(%error, "cannot renew the webhook's certificate"),
            }
        }
        let registered = Instant::now();
        loop {
            let started = Instant::now();
            let has_changed = webhook.match_condition(endpoint) != condition;
            if has_changed || registered.elapsed() >= RESYNC_INTERVAL {
                break;
            }
            tokio::time::sleep(debounce(started, CONDITION_INTERVAL)).await;
        }
        if served_certificate.is_due() {
            match Certificate::new(endpoint.host()) {
                Ok(certificate) => next_certificate = Some(certificate),
                Err(error) => tracing::error!(%error, "cannot renew the webhook's certificate"),
            }
        }
    }
}

/// Applies the MutatingWebhookConfiguration. It sends the new pods that meet `condition` to the webhook, and admits
/// them unchanged if that fails.
async fn register(client: &Client, way: &WebhookEndpoint, ca_bundle: &str, condition: &str) -> Result<(), Error> {
    let desired = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
        "metadata": { "name": CONFIGURATION, "labels": { PART_OF.0: PART_OF.1 } },
        "webhooks": [{
            "name": "pods.fluvial.io",
            "admissionReviewVersions": ["v1"],
            "clientConfig": way.client_config(ca_bundle),
            "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"], "scope": "Namespaced" }],
            "matchConditions": [{ "name": "may-read-datasets", "expression": condition }],
            "reinvocationPolicy": "IfNeeded",
            "objectSelector": { "matchExpressions": [{ "key": "fluid.io/enable-injection", "operator": "NotIn", "values": ["false"] }] },
            "failurePolicy": "Ignore", "timeoutSeconds": TIMEOUT_SECONDS, "sideEffects": "None",
        }],
    });
    let configurations = Api::<MutatingWebhookConfiguration>::all(client.clone());
    let applied = configurations.patch(CONFIGURATION, &apply_params(), &Patch::Apply(desired)).await;
    applied.map(drop).map_err(Error::api("register the webhook"))
}

/// Deletes the webhook configuration.
pub(crate) async fn forget(client: &Client) -> Result<(), Error> {
    let configurations = Api::<MutatingWebhookConfiguration>::all(client.clone());
    delete(&configurations, CONFIGURATION, "unregister the webhook").await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::informer::tests::assert_backs_off;

    #[tokio::test(start_paused = true)]
    async fn refused_profile_watch_backs_off() {
        let profile = ("default".to_owned(), "plugins".to_owned());
        assert_backs_off(async |client| follow_profile(&client, &profile, |_| ()).await).await;
    }
}
