//! Kueue's real controller in a manager and two workers. It is the suite `kueue`, because of its Go build.

use std::fs;
use std::process::Command;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use fluvial_tests::bed::{bed_bin, free_port};
use fluvial_tests::federation::{Api, DEADLINE, Process};
use fluvial_tests::kubernetes::reader::with_claim;
use fluvial_tests::kubernetes::{Cluster, Installation};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::common::{
    KUEUE, create, define, install_chart, kueue, loads, multicluster, object, until, until_check, until_event, upload,
    workload_path,
};
use super::profiles::{is, published};

/// A controller that runs beside its cluster.
struct Controller {
    _process: Process,
    folder: TempDir,
}

impl Controller {
    /// Installs Kueue with its webhooks for Jobs and Workloads, and the queue `queue` with this admission check.
    fn start(cluster: &Cluster, check: &Value) -> Self {
        define(cluster, "kueue-crds");
        cluster.kubectl(&["create", "namespace", "kueue-system"]).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let host = cluster.network.address(0);
        let port = free_port();
        let identity = rcgen::generate_simple_self_signed([host.clone()]).unwrap();
        let certificates = folder.path().join("etc/kueue/metrics/certs");
        fs::create_dir_all(&certificates).unwrap();
        fs::write(certificates.join("tls.crt"), identity.cert.pem()).unwrap();
        fs::write(certificates.join("tls.key"), identity.signing_key.serialize_pem()).unwrap();
        let config = json!({
            "apiVersion": "config.kueue.x-k8s.io/v1beta2", "kind": "Configuration", "namespace": "kueue-system",
            "webhook": { "host": host, "port": port, "certDir": certificates },
            "metrics": { "bindAddress": "0" }, "health": { "healthProbeBindAddress": "0" },
            "leaderElection": { "leaderElect": false }, "internalCertManagement": { "enable": false },
            "integrations": { "frameworks": ["batch/job"] }, "featureGates": { "VisibilityOnDemand": false },
            "multiKueue": { "dispatcherName": "fluvial.io/dispatcher" },
        });
        fs::write(folder.path().join("config"), config.to_string()).unwrap();
        // Kueue reads its metrics certificate from a fixed path in `/etc`, so give this process a private overlay of
        // `/etc`.
        let script = r#"mount -t overlay -o "lowerdir=$PWD/etc:/etc" etc /etc && exec "$@""#;
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", script, "sh"]).arg(bed_bin("kueue")).current_dir(folder.path());
        command.args(["--config=config", "--kubeconfig"]).arg(&cluster.kubeconfig);
        let controller = Self { _process: Process::start(&mut command, &folder.path().join("log")), folder };

        let configuration = |kind: &str, verb: &str, operations: &[&str]| {
            let webhook = |path: &str, group: &str, resources: &[&str]| {
                let url = format!("https://{host}:{port}/{verb}-{path}");
                let (group, version) = group.split_once('/').unwrap();
                json!({
                    "name": format!("{}.kueue.x-k8s.io", resources[0]), "admissionReviewVersions": ["v1"], "sideEffects": "None",
                    "clientConfig": { "url": url, "caBundle": BASE64_STANDARD.encode(identity.cert.pem()) },
                    "rules": [{ "apiGroups": [group], "apiVersions": [version], "resources": resources, "operations": operations }],
                })
            };
            let webhooks = [
                webhook("batch-v1-job", "batch/v1", &["jobs"]),
                webhook("kueue-x-k8s-io-v1beta2-workload", KUEUE, &["workloads", "workloads/status"]),
            ];
            json!({ "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": { "name": "kueue" }, "webhooks": webhooks })
        };
        let flavor = json!({ "name": "any", "resources": [{ "name": "cpu", "nominalQuota": 8 }] });
        let queue = json!({
            "namespaceSelector": {}, "resourceGroups": [{ "coveredResources": ["cpu"], "flavors": [flavor] }],
            "admissionChecksStrategy": { "admissionChecks": [{ "name": "check" }] },
        });
        let objects = [
            configuration("MutatingWebhookConfiguration", "mutate", &["CREATE"]),
            configuration("ValidatingWebhookConfiguration", "validate", &["CREATE", "UPDATE"]),
            kueue("AdmissionCheck", "check", check),
            kueue("ResourceFlavor", "any", &json!({})),
            kueue("ClusterQueue", "queue", &queue),
            kueue("LocalQueue", "queue", &json!({ "clusterQueue": "queue" })),
        ];
        create(cluster, &objects);
        controller
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
            log.lines().rev().take(8).for_each(|line| eprintln!("kueue: {line:.600}"));
        }
    }
}

/// Submits a Job that lists a claim's files, and returns the name of its Workload.
fn submit(cluster: &Api, name: &str, claim: &str, sub_path: &str) -> String {
    let mut pod = with_claim(name, claim, "sha256sum /data/*/a")["spec"].clone();
    pod["containers"][0]["resources"] = json!({ "requests": { "cpu": "10m" } });
    pod["containers"][0]["volumeMounts"][0]["subPath"] = json!(sub_path);
    let metadata = json!({ "name": name, "labels": { "kueue.x-k8s.io/queue-name": "queue" } });
    create(
        cluster,
        &[
            json!({ "apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": { "template": { "spec": pod } } }),
        ],
    );
    wait_for(DEADLINE, "its Workload", || {
        let all = object(cluster, &workload_path(""))["items"].as_array().cloned().unwrap_or_default();
        let own = all.iter().find(|workload| workload["metadata"]["ownerReferences"][0]["name"] == name);
        own.map(|workload| workload["metadata"]["name"].as_str().unwrap().to_owned()).ok_or("there is none")
    })
}

fn until_complete(cluster: &Api, job: &str) {
    until(cluster, &format!("/apis/batch/v1/namespaces/default/jobs/{job}"), |job| job["status"]["succeeded"] == 1);
}

#[test]
fn jobs_wait_for_their_data_and_run_where_it_is() {
    // `warm` has a real node and an installed agent. `cold` has no node, and its agent runs beside it.
    let mut warm = Installation::prepare();
    warm.join_with("warm", &["--kueue"]).unwrap();
    let cold = Cluster::start();
    let manager = Cluster::start();
    cold.define_kinds();
    warm.federation.member_arguments =
        vec!["--platform=kubernetes".into(), format!("--cluster-kubeconfig={}", cold.kubeconfig.display())];
    warm.federation.add_member("cold");
    let hub = warm.federation.api.clone();
    let minio = Minio::start_at(&warm.cluster.network.address(0));
    for dataset in ["images", "texts", "sound-files"] {
        upload(&minio, &hub, dataset);
    }
    let ours = json!({ "controllerName": "fluvial.io/datasets" });
    let parameters = json!({ "apiGroup": "kueue.x-k8s.io", "kind": "MultiKueueConfig", "name": "workers" });
    let multikueue = json!({ "controllerName": "kueue.x-k8s.io/multikueue", "parameters": parameters });
    let _controllers = [(&warm.cluster, &ours), (&cold, &ours), (&manager, &multikueue)]
        .map(|(cluster, check)| Controller::start(cluster, check));
    for (name, worker) in [("warm", &warm.cluster), ("cold", &cold)] {
        let file = format!("--from-file=kubeconfig={}", worker.kubeconfig.display());
        manager.kubectl(&["create", "secret", "generic", name, "--namespace=kueue-system", &file]).unwrap();
        let source = json!({ "clusterSource": { "kubeConfig": { "location": name, "locationType": "Secret" } } });
        create(&manager, &[kueue("MultiKueueCluster", name, &source)]);
    }
    create(&manager, &[kueue("MultiKueueConfig", "workers", &json!({ "clusters": ["cold", "warm"] }))]);
    let _dispatcher = multicluster(&manager, &warm.federation, "dispatcher.enabled=true,dispatcher.place=true");
    for cluster in [&warm.cluster, &cold, &manager] {
        until(cluster, &format!("/apis/{KUEUE}/clusterqueues/queue"), |queue| is(queue, "Active") == "True");
    }

    // A Job whose dataset is missing gives its quota back, and runs once the dataset is placed and loaded.
    let early = submit(&warm.cluster, "early", "texts", "");
    until_event(&warm.cluster, &early, "DatasetsNotCached", "there is no Dataset or claim");
    // Kueue reserves the quota again at once, so the only lasting sign of the eviction is in its statistics.
    let is_evicted =
        |workload: &Value| workload["status"]["schedulingStats"]["evictions"][0]["reason"] == "AdmissionCheck";
    until(&warm.cluster, &workload_path(&early), is_evicted);
    assert_eq!(object(&warm.cluster, "/api/v1/namespaces/default/pods")["items"], json!([]));
    hub.fluvial(&["placement", "create", "texts", "--dataset=texts", "--cluster=warm", "--on-demand"]).unwrap();
    until_check(&warm.cluster, &early, "Ready", "texts: ");
    until_complete(&warm.cluster, "early");
    assert_eq!(warm.cluster.kubectl(&["logs", "job/early"]).unwrap().lines().count(), 2);
    assert_eq!(loads(&warm.cluster).iter().map(|load| &load["status"]["phase"]).collect::<Vec<_>>(), ["Complete"]);

    // A rejected Job is deactivated.
    hub.fluvial(&["placement", "create", "half", "--dataset=images", "--cluster=warm", "--path=train", "--wait"])
        .unwrap();
    let typo = submit(&warm.cluster, "typo", "images", "tarin");
    until(&warm.cluster, &workload_path(&typo), |workload| workload["spec"]["active"] == false);
    for object in [typo.as_str(), "typo"] {
        until_event(&warm.cluster, object, "DatasetsNotCached", "TargetNotFound");
    }

    // A Job submitted to the manager cluster goes to the worker that has cached half of its dataset. That worker loads
    // the rest first.
    let train = submit(&manager, "train", "images", "");
    until_complete(&manager, "train");
    assert_eq!(object(&manager, &workload_path(&train))["status"]["clusterName"], "warm");
    assert_eq!(loads(&cold), Vec::<Value>::new());

    // A worker without the dataset gets a Placement, loads it and admits the Job.
    hub.kubectl(&["patch", "cluster", "warm", "--type=merge", r#"--patch={"spec":{"taints":[{"key":"busy"}]}}"#])
        .unwrap();
    let moved = submit(&manager, "moved", "sound-files", "");
    until(&manager, &workload_path(&moved), |workload| workload["status"]["clusterName"] == "cold");
    assert_eq!(loads(&cold).iter().map(|load| &load["status"]["phase"]).collect::<Vec<_>>(), ["Complete"]);

    // The multicluster program also works in the pod that its chart deploys.
    define(&warm.cluster, "cluster-inventory-crds");
    warm.cluster.kubectl(&["create", "namespace", "fleet"]).unwrap();
    let (_, kubeconfig) =
        install_chart(&warm.cluster, &warm.federation, "profiles.publish=fleet,image=docker.io/local/fluvial:1");
    let file = format!("--from-file=kubeconfig={kubeconfig}");
    warm.cluster.kubectl(&["create", "secret", "generic", "fluvial-hub", "--namespace=management", &file]).unwrap();
    until(&warm.cluster, &published("warm"), |profile| is(profile, "ControlPlaneHealthy") == "True");
}
