//! Every real engine runs as pods of a two-node cluster: apply, load, read, kill, scale, edit, upgrade the agents, remove.
//!
//! Each has a test and a cluster of its own. A CacheRuntime, the gateway, runs beside each of them.

use std::time::Duration;

use fluvial_tests::engines::{self, object};
use fluvial_tests::federation::stdout_of;
use fluvial_tests::kubernetes::reader::with_claim;
use fluvial_tests::kubernetes::{Image, Installation, Node, deployed};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The deadline of one step.
const LONG: Duration = Duration::from_secs(240);
const IMAGE: &str = "docker.io/local/engines:1";
const SYSTEM: &str = "--namespace=fluvial-system";
const ENGINE_OBJECTS: &str = "app.kubernetes.io/name=fluvial-engine";
/// The number of lines in the test file, which is the output of `seq` up to this number.
const LINES: u32 = 800_000;

struct Bed {
    store: Minio,
    two: Node,
    installation: Installation,
    /// The output of `sha256sum` for the data.
    digest: String,
}

/// A Dataset with its runtime.
#[derive(Clone, Copy)]
struct Case<'a> {
    bed: &'a Bed,
    name: &'static str,
    kind: &'static str,
}

// Without `resources`, an engine's pods request 25m CPU and 128Mi. They get the chart's `priorityClassName`, but no
// `system-` class above 2 CPUs or 4Gi, which would evict other pods. An agent that is replaced after a runtime was
// deleted removes the engine even if pods use it.
#[test]
fn juicefs_serves_pods_recovers_and_outlives_its_runtime() {
    let bed = &Bed::start(&["juicefs", "redis-server"]);
    bed.installation.cluster.create(include_str!("engines/redis.yaml")).unwrap();
    bed.wait_for_condition("pod", "redis", "Ready");
    let juicefs = bed.case("juicefs", "JuiceFSRuntime");
    let thin = bed.case("thin-juicefs", "ThinRuntime");
    juicefs.format_and_write();
    std::thread::scope(|scope| {
        scope.spawn(|| juicefs.accept("client"));
        let mount = json!({ "mountPoint": "juicefs:///", "options": { "metaurl": "redis://redis:6379/1" } });
        thin.apply(Some(mount), &json!({ "profileName": "juicefs" }));
        thin.accept("client");
    });
    restart_agents(bed, &[juicefs, thin]);
    reports_a_restart(juicefs);

    // An engine outlives its runtime while pods use it.
    bed.kubectl(&[
        "delete",
        "juicefsruntime/juicefs",
        "dataset/thin-juicefs",
        "pod/thin-juicefs-one",
        "pod/thin-juicefs-two",
    ]);
    bed.until_none("fluvial.io/dataset=thin-juicefs");
    bed.kubectl(&["exec", "juicefs-one", "--", "sh", "-c", "echo late > /data/late"]);
    remove(bed);
}

#[test]
fn thin_runtimes_serve_pods_recover_and_explain_failures() {
    let bed = &Bed::start(&["s3fs"]);
    let cases = ["s3fs", "rclone"].map(|name| bed.case(name, "ThinRuntime"));
    std::thread::scope(|scope| {
        for thin in cases {
            scope.spawn(move || {
                thin.apply(Some(bed.bucket()), &json!({ "profileName": thin.name }));
                thin.accept("client");
            });
        }
        explains_what_does_not_serve(bed);
    });
    restart_agents(bed, &cases);
    remove(bed);
}

#[test]
fn alluxio_serves_pods_and_recovers() {
    let bed = &Bed::start(&["alluxio"]);
    let alluxio = bed.case("alluxio", "AlluxioRuntime");
    let options = ["-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];
    alluxio.apply(Some(bed.bucket()), &json!({ "jvmOptions": options }));
    alluxio.accept("worker");
    restart_agents(bed, &[alluxio]);
    remove(bed);
}

#[test]
fn vineyard_shares_objects_between_nodes_and_recovers() {
    let bed = &Bed::start(&["vineyardd", "etcd"]);
    bed.case("vineyard", "VineyardRuntime").shares_objects();
    restart_agents(bed, &[]);
    remove(bed);
}

/// Restarts the agents as an upgrade does. Checks that no engine restarts, and that the files of `cases` can still be
/// read.
fn restart_agents(bed: &Bed, cases: &[Case<'_>]) {
    let gateway = bed.gateway();
    gateway.until_serving();
    gateway.start_pod("one");
    gateway.read("one");
    let objects = bed.kubectl(&["get", "pods,configmaps,datasets,events", "--all-namespaces", "--output=json"]);
    assert!(!objects.contains(&bed.store.secret_key), "a secret was leaked");

    let containers = "--output=jsonpath={.items[*].status.containerStatuses[*].containerID}";
    let before = bed.kubectl(&["get", "pods", SYSTEM, "--selector", ENGINE_OBJECTS, containers]);
    bed.kubectl(&["delete", "pods", SYSTEM, "--selector=app.kubernetes.io/part-of=fluvial"]);
    for agents in ["deployment/fluvial-member", "daemonset/fluvial-node"] {
        bed.kubectl(&["rollout", "status", SYSTEM, agents, "--timeout=4m"]);
    }
    // Start a pod on another node. It needs a new engine client, which shows that the restarted agents work.
    gateway.start_pod("two");
    for case in cases.iter().chain([&gateway]) {
        case.until_serving();
        case.read("two");
    }
    let after = bed.kubectl(&["get", "pods", SYSTEM, "--selector", ENGINE_OBJECTS, containers]);
    assert!(before.split(' ').all(|container| after.contains(container)), "{before}\n{after}");
}

fn reports_a_restart(juicefs: Case<'_>) {
    let bed = juicefs.bed;
    juicefs.kill("client");
    juicefs.read("one");
    assert_eq!(juicefs.component("client", "/spec/priorityClassName"), "system-node-critical");
    assert_eq!(juicefs.component("client", "/spec/containers/0/resources/requests/cpu"), "25m");
    bed.installation.cluster.wait_long(LONG, "dataset", "juicefs", "/status/engines/0/restarts", Value::is_u64);
    let events = bed.kubectl(&["get", "events", "--field-selector=reason=EngineRestarted,involvedObject.name=juicefs"]);
    assert!(events.contains("the client of juicefs on node one exited; it had code 137"), "{events}");
    wait_for(LONG, "the restart to be logged", || {
        let log = bed.kubectl(&["logs", SYSTEM, "deployment/fluvial-member"]);
        if log.contains("the client of juicefs on node one exited") { Ok(()) } else { Err(log) }
    });
}

/// Deletes the datasets, and checks that no engine object, directory or mount is left.
fn remove(bed: &Bed) {
    bed.kubectl(&["delete", "pods,datasets", "--selector=app!=redis", "--wait=false"]);
    bed.until_none(ENGINE_OBJECTS);
    for node in [&bed.installation.node, &bed.two] {
        wait_for(LONG, "all directories and mounts to be removed", || {
            let script = "ls /var/lib/fluvial/engines; grep -e /fluvial/engines/ -e '/kubelet/.*csi' /proc/mounts; :";
            let left = stdout_of(node.command("sh").args(["-c", script]).output().unwrap())?;
            if left.is_empty() { Ok(()) } else { Err(left) }
        });
    }
    assert_eq!(bed.installation.cluster.requests_of("fluvial-system").refused, Default::default());
}

fn explains_what_does_not_serve(bed: &Bed) {
    let jindo = bed.case("jindo", "JindoRuntime");
    jindo.apply(Some(bed.bucket()), &json!({ "fuse": { "image": "mine" } }));
    bed.wait_for_condition("dataset", "jindo", "Ready");
    let status = bed.kubectl(&["get", "dataset/jindo", "--output=jsonpath={.status.conditions}"]);
    assert!(status.contains("not publicly available") && status.contains("without effect: fuse.image"), "{status}");

    let broken = bed.case("broken", "ThinRuntime");
    broken.apply(Some(bed.bucket()), &json!({ "profileName": "broken" }));
    let has_cause = |message: &Value| message.to_string().contains("its last log line: refused [secret]");
    let dataset = bed.installation.cluster.wait_long(LONG, "dataset", "broken", "/status/conditions/0", has_cause);
    assert_eq!(dataset["status"]["phase"], "NotBound");

    let stuck = bed.case("stuck", "ThinRuntime");
    stuck.apply(Some(bed.bucket()), &json!({ "profileName": "stuck" }));
    let has_cause = |message: &Value| message.to_string().contains(": retrying with [secret]");
    bed.installation.cluster.wait_long(LONG, "dataset", "stuck", "/status/conditions", has_cause);
    bed.kubectl(&["delete", "dataset", "jindo", "broken", "stuck"]);
    bed.until_none("fluvial.io/dataset=broken");
}

/// Builds two options with these names, which take the access key and the secret key from the Secret `store`.
fn keys([access, secret]: [&str; 2]) -> Value {
    let option = |name, key| json!({ "name": name, "valueFrom": { "secretKeyRef": { "name": "store", "key": key } } });
    json!([option(access, "access_key_id"), option(secret, "secret_access_key")])
}

impl Bed {
    /// Starts a cluster whose engine image has these programs, and creates the CacheRuntime that serves as a gateway.
    fn start(programs: &[&'static str]) -> Self {
        let programs = [programs, &["rclone"]].concat();
        let image = std::thread::spawn(move || {
            let folder = tempfile::tempdir().unwrap();
            (Image::engines(&programs).save(IMAGE, folder.path()), folder)
        });
        let mut installation = Installation::prepare();
        let two = installation.add_node("two");
        let (archive, _folder) = image.join().unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| installation.node.load(&archive));
            two.load(&archive);
        });
        let images = ["juicefs", "alluxio", "vineyard"].map(|engine| format!("--engine-image={engine}={IMAGE}"));
        let options: Vec<&str> = images.iter().map(String::as_str).chain(["--engine-profiles"]).collect();
        installation.join_with("k", &options).unwrap();
        installation.cluster.create(include_str!("engines/cluster.yaml")).unwrap();

        let store = Minio::start_at(&installation.cluster.network.address(0));
        let data: String = (1..=LINES).map(|number| number.to_string() + "\n").collect();
        store.create_bucket("data");
        store.put_object("data", "numbers", data.as_bytes());
        let bed = Self { store, two, installation, digest: format!("{}  -\n", hex::encode(Sha256::digest(data))) };
        bed.create(&json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "store" },
            "stringData": { "access_key_id": bed.store.access_key, "secret_access_key": bed.store.secret_key },
        }));
        bed.installation.grant(&["default", "--secret=store"]);
        for name in ["s3fs", "rclone", "juicefs"] {
            let text = std::fs::read_to_string(deployed(&format!("engines/{name}.yaml"))).unwrap();
            let mut profile: Value = serde_yaml_ng::from_str(&text).unwrap();
            let fuse = &mut profile["spec"]["fuse"];
            fuse["image"] = IMAGE.into();
            fuse["imageTag"] = "".into();
            bed.create(&profile);
        }
        bed.gateway().apply(Some(bed.bucket()), &json!({ "runtimeClassName": "gateway" }));
        bed
    }

    fn case(&self, name: &'static str, kind: &'static str) -> Case<'_> {
        Case { bed: self, name, kind }
    }

    fn gateway(&self) -> Case<'_> {
        self.case("gateway", "CacheRuntime")
    }

    fn bucket(&self) -> Value {
        json!({
            "mountPoint": "s3://data/", "options": { "endpoint": self.store.endpoint, "region": Minio::REGION },
            "encryptOptions": keys(["access_key_id", "secret_access_key"]),
        })
    }

    #[track_caller]
    fn create(&self, object: &Value) {
        self.installation.cluster.create(&object.to_string()).unwrap();
    }

    fn kubectl(&self, arguments: &[&str]) -> String {
        let cluster = &self.installation.cluster;
        cluster.kubectl(&[&["--request-timeout=5m"], arguments].concat()).unwrap_or_else(|error| {
            let columns = "--output=custom-columns=:metadata.name,:status.cacheStates,:status.conditions[*].message";
            let statuses = cluster.kubectl(&["get", "datasets,dataloads", columns]).unwrap_or_default();
            panic!("{arguments:?}: {error}\n{statuses}")
        })
    }

    /// Waits until a field of an object's status, given as a JSON pointer, has this value.
    #[track_caller]
    fn wait_for_status(&self, kind: &str, name: &str, field: &str, value: impl Into<Value>) {
        let value = value.into();
        self.installation.cluster.wait_long(LONG, kind, name, &format!("/status/{field}"), |now| *now == value);
    }

    #[track_caller]
    fn wait_for_condition(&self, kind: &str, name: &str, condition: &str) {
        let holds = |found: &Value| found["type"] == condition && found["status"] == "True";
        let is_met = |conditions: &Value| conditions.as_array().is_some_and(|all| all.iter().any(holds));
        self.installation.cluster.wait_long(LONG, kind, name, "/status/conditions", is_met);
    }

    /// The engine objects of one resource that match a label selector.
    fn list(&self, resource: &str, selector: &str) -> Vec<Value> {
        let path = format!("/api/v1/namespaces/fluvial-system/{resource}?labelSelector={selector}");
        let list: Value =
            serde_json::from_str(&wait_for(LONG, &path, || self.installation.cluster.read(&path))).unwrap();
        list["items"].as_array().unwrap().clone()
    }

    fn until_none(&self, selector: &str) {
        wait_for(LONG, "the engine objects to be deleted", || {
            let left =
                ["pods", "services", "configmaps"].into_iter().flat_map(|resource| self.list(resource, selector));
            let left: Vec<Value> = left.map(|object| object["metadata"]["name"].clone()).collect();
            if left.is_empty() { Ok(()) } else { Err(left) }
        });
    }
}

impl Case<'_> {
    /// Creates the Dataset and its runtime. Only node `one` may be a worker at first.
    fn apply(self, mut mount: Option<Value>, runtime: &Value) {
        let Self { bed, name, kind } = self;
        if let Some(mount) = &mut mount {
            mount["name"] = "data".into();
            mount["path"] = "/".into();
        }
        bed.kubectl(&["label", "node/one", &format!("{name}=worker")]);
        let terms = json!([{ "matchExpressions": [{ "key": name, "operator": "Exists" }] }]);
        let spec = json!({
            "mounts": mount.map(|mount| [mount]), "nodeAffinity": { "required": { "nodeSelectorTerms": terms } },
            "accessModes": [if kind == "JuiceFSRuntime" { "ReadWriteMany" } else { "ReadOnlyMany" }],
        });
        bed.create(&object(kind, name, runtime));
        bed.create(&object("Dataset", name, &spec));
    }

    fn until_status(self, field: &str, value: &str) {
        self.bed.wait_for_status("dataset", self.name, field, value);
    }

    fn until_serving(self) {
        self.bed.wait_for_condition("dataset", self.name, "Engine");
        self.until_status("phase", "Bound");
    }

    fn start_pod(self, node: &str) {
        let name = format!("{}-{node}", self.name);
        let mut pod = with_claim(&name, self.name, "trap exit TERM; sleep 10000 & wait");
        pod["spec"]["nodeName"] = node.into();
        self.bed.installation.cluster.apply(&pod.to_string()).unwrap();
        self.bed.wait_for_condition("pod", &name, "Ready");
    }

    fn exec(self, node: &str, script: &str) -> Result<String, String> {
        self.bed.installation.cluster.kubectl(&["exec", &format!("{}-{node}", self.name), "--", "sh", "-c", script])
    }

    /// Reads the test file in the pod on `node`, and checks its digest. A failed read is retried, since an engine may
    /// be restarting, but wrong data fails the test.
    fn read(self, node: &str) {
        let digest = wait_for(LONG, self.name, || self.exec(node, "sha256sum < /data/numbers"));
        assert_eq!(digest, self.bed.digest, "{} on {node}", self.name);
    }

    /// A field of the engine's pod with this role on node `one`.
    fn component(self, role: &str, field: &str) -> String {
        let pods = self.bed.list("pods", &format!("fluvial.io/dataset={},fluvial.io/role={role}", self.name));
        let pod = pods.iter().find(|pod| pod["spec"]["nodeName"] == "one");
        pod.and_then(|pod| pod.pointer(field)?.as_str()).unwrap_or_default().to_owned()
    }

    fn kill(self, role: &str) {
        let container = || self.component(role, "/status/containerStatuses/0/containerID");
        let before = container();
        let mut kill = self.bed.installation.node.command("ctr");
        kill.args(["--namespace=k8s.io", "tasks", "kill", "--all", "--signal=KILL"]);
        stdout_of(kill.arg(before.trim_start_matches("containerd://")).output().unwrap()).unwrap();
        wait_for(LONG, "a new container", || if container() == before { Err(self.name) } else { Ok(()) });
        self.until_serving();
    }

    fn patch(self, spec: &Value) {
        self.bed.kubectl(&["patch", self.kind, self.name, "--type=merge", "-p", &json!({ "spec": spec }).to_string()]);
    }

    fn scale(self) {
        self.bed.kubectl(&["label", "node/two", &format!("{}=worker", self.name)]);
        if self.kind == "ThinRuntime" {
            self.patch(&json!({ "worker": { "enabled": true } }));
        }
        self.patch(&json!({ "replicas": 2 }));
        self.bed.wait_for_status(&self.kind.to_lowercase(), self.name, "workerNumberReady", 2);
    }

    /// Changes the quota and a component's memory limit.
    fn edit(self, role: &str) {
        let part = if role == "client" { "fuse" } else { role };
        let tiers = json!({ "levels": [{ "mediumtype": "MEM", "quota": "256Mi" }] });
        self.patch(&json!({ "tieredstore": tiers, part: { "resources": {
            "requests": { "memory": "16Mi" }, "limits": { "memory": "2Gi" },
        } } }));
        self.until_status(&format!("engines/0/settings/{part}.resources.limits.memory"), "2Gi");
        self.until_status("cacheStates/cacheCapacity", "512.00MiB");
        self.until_serving();
        assert_eq!(self.component(role, "/spec/containers/0/resources/limits/memory"), "2Gi", "{}", self.name);
    }

    /// Runs the acceptance steps for an engine that serves files: load, read, kill, scale and edit. `role` names the
    /// component to kill and edit.
    fn accept(self, role: &str) {
        self.until_serving();
        self.until_status("fileNum", "1");
        let load = json!({ "dataset": { "name": self.name, "namespace": "default" } });
        self.bed.create(&object("DataLoad", self.name, &load));
        self.bed.wait_for_status("dataload", self.name, "phase", "Complete");
        self.until_status("cacheStates/cachedPercentage", "100.0%");
        for node in ["one", "two"] {
            self.start_pod(node);
            self.read(node);
        }
        if self.kind != "JuiceFSRuntime" {
            assert!(self.exec("one", "touch /data/new").unwrap_err().contains("Read-only"));
        }
        self.kill(role);
        self.read("one");
        self.scale();
        self.edit(role);
        self.read("one");
        self.read("two");
    }

    fn format_and_write(self) {
        self.bed.store.create_bucket("volume");
        let bucket = format!("{}/volume", self.bed.store.endpoint);
        let mount = json!({
            "mountPoint": "juicefs:///", "encryptOptions": keys(["access-key", "secret-key"]),
            "options": { "metaurl": "redis://redis:6379/1", "storage": "minio", "bucket": bucket },
        });
        // By default JuiceFS caches nothing on a disk that is nine tenths full.
        self.apply(Some(mount), &json!({ "fuse": { "options": { "free-space-ratio": "0.001" } } }));
        self.until_serving();
        self.start_pod("one");
        self.exec("one", &format!("seq {LINES} > /numbers && cp /numbers /data/")).unwrap();
    }

    /// Runs Python with a `client` of the socket in a pod's volume. It runs on the node, to keep the image small.
    fn python(self, node: &Node, code: &str) {
        self.exec(&node.name, "test -S /data/vineyard.sock").unwrap();
        let python = engines::home("vineyardd").join("python");
        let script =
            r#"cd /var/lib/kubelet/pods/*/volumes/*csi/default-vineyard/mount && exec timeout 120 "$0" -c "$1""#;
        let code = format!("import numpy, vineyard\nclient = vineyard.connect('vineyard.sock')\n{code}");
        wait_for(LONG, "Python to succeed", || {
            stdout_of(node.command("sh").args(["-c", script]).arg(&python).arg(&code).output().unwrap())
        });
    }

    fn shares_objects(self) {
        let one = &self.bed.installation.node;
        let two = &self.bed.two;
        let share = |name: &str| {
            self.python(one, &format!("client.put(numpy.arange(1 << 20), name='{name}', persist=True)"));
            self.python(two, &format!("assert (client.get(name='{name}') == numpy.arange(1 << 20)).all()"));
        };
        self.apply(None, &json!({}));
        self.until_serving();
        self.start_pod("one");
        self.start_pod("two");
        share("first");
        self.until_status("fileNum", "1");
        self.until_status("ufsTotal", "8.00MiB");
        self.kill("worker");
        self.scale();
        self.edit("worker");
        share("second");
    }
}
