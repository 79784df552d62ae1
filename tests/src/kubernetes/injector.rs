//! A stand-in for KServe's pod webhook, which mounts the claim of a model. Like that one, it sorts after Fluvial's
//! webhook, is called again after other webhooks, and recognises its own mount by name.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rcgen::{CertificateParams, KeyPair};
use rustls::ServerConfig;
use rustls_pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tokio_rustls::TlsAcceptor;

use super::cluster::Cluster;
use crate::server_thread::ServerThread;

/// The name of the volume that is added.
const VOLUME: &str = "kserve-pvc-source";

/// The webhook's server. Dropping it stops it.
#[derive(Debug)]
pub struct Injector {
    _server: ServerThread,
}

impl Injector {
    /// The pod label that asks for a mount at `/mnt/models`. Its value is `CLAIM.SUBPATH`.
    pub const LABEL: &'static str = "serving.example.test/model";

    /// Starts the webhook, and registers it for the pods with [`Self::LABEL`].
    #[track_caller]
    pub fn start(cluster: &Cluster) -> Self {
        let host = cluster.network.address(0);
        let key = KeyPair::generate().expect("failed to generate a key");
        let params = CertificateParams::new(vec![host.clone()]).expect("the address is valid");
        let certificate = params.self_signed(&key).expect("failed to create a certificate");
        let tls = ServerConfig::builder_with_provider(fluvial_certs::tls::provider())
            .with_safe_default_protocol_versions()
            .expect("the provider has the default versions")
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()))
            .expect("the key is the certificate's");
        let acceptor = TlsAcceptor::from(Arc::new(tls));
        let server = ServerThread::start(&host, move |stream, _| {
            let handshake = acceptor.accept(stream);
            async move {
                let Ok(stream) = handshake.await else { return };
                let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(answer)).await;
            }
        });
        let configuration = json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
            "metadata": { "name": "inferenceservice.serving.kserve.io" },
            "webhooks": [{
                "name": "pods.serving.example.test", "admissionReviewVersions": ["v1"], "sideEffects": "None",
                "reinvocationPolicy": "IfNeeded",
                "clientConfig": { "url": format!("https://{}/", server.address), "caBundle": STANDARD.encode(certificate.pem()) },
                "objectSelector": { "matchExpressions": [{ "key": Self::LABEL, "operator": "Exists" }] },
                "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"] }],
            }],
        });
        cluster.create(&configuration.to_string()).expect("failed to register the webhook");
        Self { _server: server }
    }
}

/// Answers an AdmissionReview.
async fn answer(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, hyper::Error> {
    let body = request.into_body().collect().await?.to_bytes();
    let review: Value = serde_json::from_slice(&body).expect("the API server sends JSON");
    let patch = STANDARD.encode(patch_for(&review["request"]["object"]).to_string());
    let response =
        json!({ "uid": review["request"]["uid"], "allowed": true, "patchType": "JSONPatch", "patch": patch });
    let review = json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response });
    let response = Response::builder().header("content-type", "application/json");
    Ok(response.body(Full::from(review.to_string())).expect("the header is valid"))
}

/// The patch that mounts a pod's model, unless it is mounted. It appends to the lists that the service account's token
/// has created.
fn patch_for(pod: &Value) -> Value {
    let mut mounts = pod["spec"]["containers"][0]["volumeMounts"].as_array().into_iter().flatten();
    if mounts.any(|mount| mount["name"] == VOLUME) {
        return json!([]);
    }
    let label = pod["metadata"]["labels"][Injector::LABEL].as_str();
    let (claim, path) = label.and_then(|label| label.split_once('.')).expect("the label is CLAIM.SUBPATH");
    let volume = json!({ "name": VOLUME, "persistentVolumeClaim": { "claimName": claim } });
    let mount = json!({ "name": VOLUME, "mountPath": "/mnt/models", "subPath": path, "readOnly": true });
    json!([
        { "op": "add", "path": "/spec/volumes/-", "value": volume },
        { "op": "add", "path": "/spec/containers/0/volumeMounts/-", "value": mount },
    ])
}
