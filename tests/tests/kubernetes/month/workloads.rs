//! The pods that read and write datasets throughout the simulated month of operations. Each logs a line for every
//! attempt that fails.

use fluvial_tests::kubernetes::Installation;
use fluvial_tests::kubernetes::reader::with_claim;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use super::{LONG, dataset, until_bound};

/// Matches the command lines of the mount processes that serve CSI volumes.
pub const NODE_MOUNT_PROCESSES: &str = "serve-mount --data-dir /var/lib/";

/// The readers' script. It reads the round number through the whole volume and through the subPath, and then that
/// round's own file, which nobody has cached.
const READ: &str = r#"trap exit TERM; while sleep 1; do
    if a=$(cat /data/train/round) && b=$(cat /train/round) && c=$(cat /train/of-round/$b); then echo "$a $b $c"; else echo FAILED; fi
done 2>&1"#;
/// Writes a counter, and reads it back.
const WRITE: &str = r#"trap exit TERM; n=0; while sleep 1; do
    n=$((n + 1)); if echo $n | dd of=/data/count status=none && [ "$(cat /data/count)" = $n ]; then echo $n; else echo FAILED; fi
done 2>&1"#;

pub fn resources() -> Value {
    json!({ "requests": { "cpu": "10m", "memory": "16Mi" }, "limits": { "cpu": "1", "memory": "128Mi" } })
}

/// A reader or writer pod, and the number of its logged failures that the test has accepted as expected.
struct Workload {
    pod: String,
    /// The bucket key of the pod's counter, if the pod is a writer.
    key: Option<String>,
    excused: usize,
}

pub struct Workloads<'a> {
    bed: &'a Installation,
    store: &'a Minio,
    all: Vec<Workload>,
    has_deployment: bool,
    /// How often the source has changed.
    round: usize,
}

fn pod(name: &str, claim: &str, script: &str) -> Value {
    let mut pod = with_claim(name, claim, script);
    pod["spec"]["containers"][0]["resources"] = resources();
    pod
}

fn reader(name: &str) -> Value {
    let mut pod = pod(name, "images", READ);
    let mounts = pod["spec"]["containers"][0]["volumeMounts"].as_array_mut().unwrap();
    mounts.push(json!({ "name": "data", "mountPath": "/train", "subPath": "train" }));
    pod
}

fn as_user(mut pod: Value) -> Value {
    pod["spec"]["securityContext"] = json!({ "runAsUser": 1000, "fsGroup": 2000 });
    pod
}

impl<'a> Workloads<'a> {
    /// Creates the Datasets, and a reader and a writer of whole volumes, which any release serves.
    pub fn start_plain(bed: &'a Installation, store: &'a Minio) -> Self {
        let mut workloads = Self { bed, store, all: Vec::new(), has_deployment: false, round: 0 };
        for bucket in ["images", "results"] {
            store.create_bucket(bucket);
        }
        store.put_object("results", "seed", b"");
        workloads.write_next_round();
        workloads.create_datasets();
        let mut whole = pod("root", "images", &READ.replace(" /train/", " /data/train/"));
        whole["spec"]["nodeName"] = "one".into();
        workloads.add(&whole, None);
        workloads.add(&pod("root-writer", "results", WRITE), Some("count"));
        workloads.until_all_work("the installation");
        workloads
    }

    /// Creates the Datasets. They reach their object store by the name of a Service, as they would reach a store in the
    /// cluster.
    fn create_datasets(&self) {
        let cluster = &self.bed.cluster;
        let store = self.store;
        let (host, port) = store.endpoint.trim_start_matches("http://").split_once(':').unwrap();
        let port = json!([{ "port": port.parse::<u16>().unwrap() }]);
        let metadata = json!({ "name": "store", "labels": { "kubernetes.io/service-name": "store" } });
        let objects = [
            json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": { "ports": port } }),
            json!({
                "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata,
                "addressType": "IPv4", "ports": port, "endpoints": [{ "addresses": [host] }],
            }),
            json!({
                "apiVersion": "v1", "kind": "Secret", "metadata": metadata,
                "stringData": { "access_key_id": store.access_key, "secret_access_key": store.secret_key },
            }),
        ];
        cluster.apply(&objects.map(|object| object.to_string()).join("\n---\n")).unwrap();
        let key =
            |name: &str| json!({ "name": name, "valueFrom": { "secretKeyRef": { "name": "store", "key": name } } });
        let endpoint = store.endpoint.replace(host, "store.default.svc");
        for (name, mode) in [("images", "ReadOnlyMany"), ("results", "ReadWriteMany")] {
            let mount = json!({
                "mountPoint": format!("s3://{name}/"), "options": { "endpoint": endpoint, "region": Minio::REGION },
                "encryptOptions": [key("access_key_id"), key("secret_access_key")],
            });
            cluster.apply(&dataset(name, mount, json!({ "accessModes": [mode] }))).unwrap();
        }
        self.bed.grant(&["default", "--agent-namespace", self.bed.namespace]);
        for name in ["images", "results"] {
            until_bound(cluster, name);
        }
    }

    /// Adds pods that run as a non-root user, use subPaths, or have a sidecar. Their `fsGroup` gives them mounts of
    /// their own.
    pub fn add_the_demanding_ones(&mut self) {
        self.add(&as_user(reader("user")), None);
        let mut sidecar = as_user(reader("sidecar"));
        sidecar["metadata"]["labels"] = json!({ "serverless.fluid.io/inject": "true" });
        sidecar["spec"]["terminationGracePeriodSeconds"] = 30.into();
        // Retry, because the webhook answers only a moment after the agent's pod is ready.
        let file = self.bed.federation.folder().join("sidecar.json");
        std::fs::write(&file, sidecar.to_string()).unwrap();
        wait_for(LONG, "the webhook to add sidecars", || {
            let made = ["create", "--dry-run=server", "--output=json", "--filename", file.to_str().unwrap()];
            self.bed.cluster.kubectl(&made).and_then(|pod| if pod.contains("--fs-group") { Ok(()) } else { Err(pod) })
        });
        self.add(&sidecar, None);
        let mut writer = as_user(pod("user-writer", "results", WRITE));
        let container = &mut writer["spec"]["containers"][0];
        container["env"] = json!([{ "name": "POD", "valueFrom": { "fieldRef": { "fieldPath": "metadata.name" } } }]);
        container["volumeMounts"][0]["subPathExpr"] = "runs/$(POD)".into();
        self.add(&writer, Some("runs/user-writer/count"));
        self.until_all_work("the start of all pods");
    }

    /// Adds a reader that is replaced when its node is drained.
    pub fn add_a_deployment(&mut self) {
        let mut spec = reader("moving")["spec"].take();
        let labels = json!({ "app": "moving" });
        spec["restartPolicy"] = "Always".into();
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "moving" },
            "spec": { "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": spec } },
        });
        self.bed.cluster.create(&deployment.to_string()).unwrap();
        self.has_deployment = true;
        self.until_all_work("the start of a Deployment");
    }

    fn add(&mut self, pod: &Value, key: Option<&str>) {
        self.bed.cluster.create(&pod.to_string()).unwrap();
        let pod = pod["metadata"]["name"].as_str().unwrap().to_owned();
        self.all.push(Workload { pod, key: key.map(str::to_owned), excused: 0 });
    }

    fn write_next_round(&mut self) {
        self.round += 1;
        let round = self.round.to_string();
        self.store.put_object("images", &format!("train/of-round/{round}"), round.as_bytes());
        self.store.put_object("images", "train/round", round.as_bytes());
    }

    /// Changes the source, waits until every pod has followed, and checks that none has failed.
    pub fn go_on(&mut self, after: &str) {
        self.follow_a_change(after);
        for Workload { pod, excused, .. } in &self.all {
            let log = self.log(pod).unwrap();
            assert_eq!(log.matches("FAILED").count(), *excused, "after {after}, {pod} has logged:\n{log}");
        }
    }

    /// Like [`Self::go_on`], after an event during which calls may fail.
    pub fn recover(&mut self, after: &str) {
        self.until_all_work(after);
        for index in 0..self.all.len() {
            self.all[index].excused = self.log(&self.all[index].pod).unwrap().matches("FAILED").count();
        }
        self.go_on(after);
    }

    fn follow_a_change(&mut self, after: &str) {
        self.write_next_round();
        let rescan = format!("fluvial.io/rescan-requested={}", self.round);
        self.bed.cluster.kubectl(&["annotate", "--overwrite", "dataset", "images", &rescan]).unwrap();
        self.until_all_work(after);
    }

    /// Waits until every reader has read the current round again, and every writer's next counter is in the bucket.
    fn until_all_work(&self, after: &str) {
        let round = format!("{0} {0} {0}", self.round);
        for Workload { pod, key, .. } in &self.all {
            let before = self.log(pod).unwrap_or_default().lines().count();
            // Skip the pod's next log line, which may come from an attempt that began before this call.
            let line = wait_for(LONG, &format!("{pod} to work after {after}"), || {
                let log = self.log(pod)?;
                let last = log.lines().skip(before + 1).last().unwrap_or_default();
                let works = if key.is_some() { last.parse::<u64>().is_ok() } else { last == round };
                if works { Ok(last.to_owned()) } else { Err(log.lines().rev().take(4).collect::<Vec<_>>().join(" | ")) }
            });
            if let Some(key) = key {
                let stored = String::from_utf8(self.store.get_object("results", key)).unwrap();
                assert!(stored.trim().parse::<u64>().unwrap() >= line.parse().unwrap(), "{pod}: {stored} < {line}");
            }
        }
        if self.has_deployment {
            wait_for(LONG, &format!("the Deployment to read after {after}"), || {
                let last = self.bed.cluster.kubectl(&["logs", "deployment/moving", "--tail=1"])?;
                if last.trim() == round { Ok(()) } else { Err(last) }
            });
        }
    }

    fn log(&self, pod: &str) -> Result<String, String> {
        self.bed.cluster.read(&format!("/api/v1/namespaces/default/pods/{pod}/log?container=main"))
    }

    pub fn stop(self) {
        self.bed.cluster.kubectl(&["delete", "deployments,pods", "--all", "--timeout=2m"]).unwrap();
    }
}
