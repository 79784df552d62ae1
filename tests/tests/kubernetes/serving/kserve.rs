//! KServe's real controller and pod webhook. It is the suite `kserve`, because of its Go build.

use std::fs;
use std::process::Command;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use fluvial_tests::bed::{bed_bin, free_port};
use fluvial_tests::federation::{DEADLINE, Process};
use fluvial_tests::kubernetes::{BUSYBOX, Cluster, Installation};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::wait::wait_for;
use serde_json::json;
use tempfile::TempDir;

use super::{extend_webhook_timeout, until_reason};
use crate::kubernetes::install::dataset;
use crate::kubernetes::kueue::common::{define, object};

/// The label of an InferenceService's pods.
const LABEL: &str = "serving.kserve.io/inferenceservice";

/// A controller that runs beside its cluster.
struct Controller {
    _process: Process,
    folder: TempDir,
}

impl Controller {
    /// Installs KServe with its default configuration, and its two mutating webhooks as its manifests declare them.
    fn start(cluster: &Cluster) -> Self {
        cluster.kubectl(&["create", "namespace", "kserve"]).unwrap();
        define(cluster, "kserve-crds");
        let folder = tempfile::tempdir().unwrap();
        let host = cluster.network.address(0);
        let port = free_port();
        let identity = rcgen::generate_simple_self_signed([host.clone()]).unwrap();
        // KServe reads its certificate from this path in `$TMPDIR`.
        let certificates = folder.path().join("k8s-webhook-server/serving-certs");
        fs::create_dir_all(&certificates).unwrap();
        fs::write(certificates.join("tls.crt"), identity.cert.pem()).unwrap();
        fs::write(certificates.join("tls.key"), identity.signing_key.serialize_pem()).unwrap();
        let mut command = Command::new(bed_bin("kserve"));
        command.env("TMPDIR", folder.path()).arg(format!("--webhook-port={port}"));
        command.args(["--metrics-addr=0", "--health-probe-addr=0", "--kubeconfig"]).arg(&cluster.kubeconfig);
        let controller = Self { _process: Process::start(&mut command, &folder.path().join("log")), folder };

        let webhook = |path: &str, group: &str, version: &str, resource: &str| {
            let url = format!("https://{host}:{port}/mutate-{path}");
            json!({
                "name": format!("{resource}.serving.kserve.io"), "admissionReviewVersions": ["v1beta1"], "sideEffects": "None",
                "clientConfig": { "url": url, "caBundle": BASE64_STANDARD.encode(identity.cert.pem()) },
                "rules": [{ "apiGroups": [group], "apiVersions": [version], "resources": [resource], "operations": ["CREATE"] }],
            })
        };
        let mut of_services =
            webhook("serving-kserve-io-v1beta1-inferenceservice", "serving.kserve.io", "v1beta1", "inferenceservices");
        of_services["rules"][0]["operations"] = json!(["CREATE", "UPDATE"]);
        let mut of_pods = webhook("pods", "", "v1", "pods");
        of_pods["reinvocationPolicy"] = json!("IfNeeded");
        of_pods["objectSelector"] = json!({ "matchExpressions": [{ "key": LABEL, "operator": "Exists" }] });
        let configuration = json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
            "metadata": { "name": "inferenceservice.serving.kserve.io" }, "webhooks": [of_services, of_pods],
        });
        cluster.create(&configuration.to_string()).unwrap();
        controller
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
            log.lines().rev().take(20).for_each(|line| eprintln!("kserve: {line:.600}"));
        }
    }
}

#[test]
fn an_inference_service_is_steered_to_its_cached_model_and_reads_it() {
    let bed = Installation::prepare();
    let cluster = &bed.cluster;
    bed.join("k").unwrap();
    let store = Minio::start_at(&cluster.network.address(0));
    store.create_bucket("data");
    store.put_object("data", "chat/weights", b"of chat");
    store.put_object("data", "other/weights", b"of another model");
    cluster.apply(&dataset("models", &store)).unwrap();
    bed.grant(&["default"]);
    let _controller = Controller::start(cluster);
    until_reason(cluster, "models", "Served");
    let load = json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "DataLoad", "metadata": { "name": "warm" },
        "spec": { "dataset": { "name": "models", "namespace": "default" } },
    });
    cluster.apply(&load.to_string()).unwrap();
    cluster.wait_until("dataset", "models", "/status/nodes/complete", |nodes| nodes == 1);
    extend_webhook_timeout(cluster);

    // The server is busybox's, which answers KServe's probe of port 8080.
    let resources = json!({ "cpu": "100m", "memory": "64Mi" });
    let server = json!({
        "name": "kserve-container", "image": BUSYBOX, "command": ["sh", "-c", "exec httpd -f -p 8080 -h /mnt/models"],
    });
    let runtime = json!({
        "apiVersion": "serving.kserve.io/v1alpha1", "kind": "ServingRuntime", "metadata": { "name": "files" },
        "spec": { "supportedModelFormats": [{ "name": "files", "autoSelect": true }], "containers": [server] },
    });
    cluster.create(&runtime.to_string()).unwrap();
    let service = json!({
        "apiVersion": "serving.kserve.io/v1beta1", "kind": "InferenceService",
        "metadata": { "name": "chat", "annotations": { "serving.kserve.io/deploymentMode": "Standard" } },
        "spec": { "predictor": { "model": {
            "modelFormat": { "name": "files" }, "storageUri": "pvc://models/chat",
            "resources": { "requests": resources, "limits": resources },
        } } },
    });
    wait_for(DEADLINE, "KServe's webhook to answer", || cluster.create(&service.to_string()));

    let pod = wait_for(2 * DEADLINE, "the server to be ready", || {
        let pod =
            object(cluster, &format!("/api/v1/namespaces/default/pods?labelSelector={LABEL}"))["items"][0].clone();
        if pod["status"]["containerStatuses"][0]["ready"] == true { Ok(pod) } else { Err(pod["status"].to_string()) }
    });
    assert_eq!(pod["metadata"]["annotations"]["fluvial.io/served-by"], "the agent of its machine", "{pod}");
    let preferred = &pod["spec"]["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"];
    assert_eq!(preferred[0]["preference"]["matchExpressions"][0]["values"], json!(["one"]), "{pod}");
    let name = pod["metadata"]["name"].as_str().unwrap();
    assert_eq!(cluster.kubectl(&["exec", name, "--", "cat", "/mnt/models/weights"]).unwrap(), "of chat");
}
