//! A Kubernetes member cluster: Datasets sync with the hub in both directions, and pods read them.

mod identity;
mod models;
mod operations;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use fluvial_tests::engines;
use fluvial_tests::federation::{DEADLINE, Federation, stdout_of};
use fluvial_tests::kubernetes::reader::with_claim;
use fluvial_tests::kubernetes::{BUSYBOX, Cluster, Member, SCARCE};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

/// A directory with one large file, and the output of `sha256sum` for it at `/data/large`.
fn source(folder: PathBuf) -> (String, String) {
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("large"), tree::bytes(1, 16 << 20)).unwrap();
    let sum = stdout_of(Command::new("sha256sum").arg(folder.join("large")).output().unwrap()).unwrap();
    let digest = sum.split(' ').next().unwrap();
    (folder.display().to_string(), format!("{digest}  /data/large"))
}

/// A dataset of a folder, as Fluid's users write it.
fn fluids(name: &str, folder: &str) -> String {
    format!(
        "{{apiVersion: data.fluid.io/v1alpha1, kind: Dataset, metadata: {{name: {name}}}, spec: {{mounts: [{{mountPoint: 'local://{folder}', name: all, path: /}}]}}}}\n\
         ---\n\
         {{apiVersion: data.fluid.io/v1alpha1, kind: AlluxioRuntime, metadata: {{name: {name}}}, spec: {{replicas: 1}}}}"
    )
}

/// Waits until a Dataset or runtime gives this reason, checks that it has an event for it, and returns its status.
#[track_caller]
fn until_reason(cluster: &Cluster, kind: &str, name: &str, reason: &str) -> Value {
    let object = cluster.wait_until(kind, name, "/status/conditions/0/reason", |now| now == reason);
    let selector =
        format!("--field-selector=reason={reason},involvedObject.uid={}", object["metadata"]["uid"].as_str().unwrap());
    assert_ne!(cluster.kubectl(&["get", "events", &selector, "--output=name"]).unwrap(), "", "no event {reason}");
    object["status"].clone()
}

// A Dataset with the source `dataset://NAMESPACE/NAME` is an alias of the named Dataset.
//
// A runtime can be replaced while pods are running.
//
// A Dataset with a runtime gets a claim of the same name, as in Fluid. Deleting the runtime deletes the claim and its
// volume, after the pods that use them have ended.
//
// Limits of volumes:
// - A `subPath` that names a file keeps one version of it. Each `fsGroup` and each pinned version costs a node another
//   mount process.
// - Pods that write and sidecars are not pinned. If an annotation asks for the pin, a pod that needs a sidecar is
//   refused. With an engine that has its own cache, a pod that should be pinned does not start.
// - The label `fluvial.io/load-first` starts a pod even if some files do not fit or cannot be read.
//
// Limits of sidecars:
// - A sidecar is read-only. When a new version replaces a file that it has open, reads of the unread ranges fail.
// Promise: kubernetes/source-of-truth
// Promise: kubernetes/volume-id
#[test]
fn pods_keep_reading_when_serving_processes_are_killed() {
    let mut member = Member::start();
    let (folder, expected) = source(member.federation.folder().join("source"));
    member.cluster.apply(&fluids("set", &folder)).unwrap();
    let bound = member.cluster.wait_until("dataset", "set", "/status/phase", |phase| phase == "Bound");
    assert_eq!(bound["status"]["runtimes"][0]["type"], "AlluxioRuntime");
    let runtime = member.cluster.wait_until("alluxioruntime", "set", "/status/fusePhase", |phase| phase == "Ready");
    assert_eq!(runtime["status"]["workerPhase"], "Ready", "{runtime}");
    member.cluster.wait_until("dataset", "set", "/status/ufsTotal", |total| total == "16.00MiB");
    member.cluster.wait_until("persistentvolumeclaim", "set", "/status/phase", |phase| phase == "Bound");
    let on_hub = member.federation.api.get("dataset", "set").unwrap();
    assert_eq!(on_hub["metadata"]["labels"]["fluvial.io/cluster"], "k");

    for pod in ["first", "second"] {
        member.cluster.reader(pod, "set", "large");
    }
    member.until_read_again("first", &expected);
    member.until_read_again("second", &expected);
    let (processes, mounts) = member.mounts();
    assert_eq!((processes.len(), mounts), (1, 3), "two pods should share one mount");

    for _ in 0..2 {
        stdout_of(member.node.command("kill").arg("-KILL").args(member.mounts().0).output().unwrap()).unwrap();
        member.until_read_again("first", &expected);
    }
    // Mounts open files through the agent, so readers wait while it is down and continue after its restart.
    member.agent.take().unwrap().kill();
    member.run_agent();
    member.until_read_again("second", &expected);
    member.federation.api.wait_until("cluster", "k", "/status/state", |state| state == "Ready");
    stdout_of(member.node.command("kill").arg("-KILL").args(member.mounts().0).output().unwrap()).unwrap();
    member.until_read_again("first", &expected);
    member.until_read_again("second", &expected);

    // The runtime is replaced under running pods: the claim stays, and new versions reach them.
    member.cluster.kubectl(&["delete", "alluxioruntime", "set"]).unwrap();
    until_reason(&member.cluster, "dataset", "set", "NoRuntime");
    member.cluster.apply(&fluids("set", &folder)).unwrap();
    until_reason(&member.cluster, "dataset", "set", "Served");
    fs::write(Path::new(&folder).join("new"), "new").unwrap();
    member.cluster.kubectl(&["annotate", "dataset", "set", "fluvial.io/rescan-requested=1"]).unwrap();
    wait_for(DEADLINE, "the new file", || member.cluster.kubectl(&["exec", "first", "--", "cat", "/data/new"]));

    // Another namespace can reference the dataset once it is shared.
    let view = |of: &str| {
        format!(
            "{{apiVersion: data.fluid.io/v1alpha1, kind: Dataset, metadata: {{name: view, namespace: team}}, spec: {{mounts: [{{mountPoint: 'dataset://default/{of}'}}]}}}}"
        )
    };
    let seen = |member: &Member, pointer, expected: &str| {
        wait_for(DEADLINE, "the view to change", || {
            let output = member.cluster.kubectl(&["get", "dataset", "view", "--namespace=team", pointer])?;
            if output == expected { Ok(()) } else { Err(format!("{output}\n{}", member.log())) }
        });
    };
    let phase = "--output=jsonpath={.status.phase}";
    let reason = "--output=jsonpath={.status.conditions[0].reason}";
    member.cluster.kubectl(&["create", "namespace", "team"]).unwrap();
    member.cluster.apply(&view("set")).unwrap();
    seen(&member, reason, "NotShared");
    member.cluster.kubectl(&["annotate", "dataset", "set", "fluvial.io/shared-with=team"]).unwrap();
    seen(&member, phase, "Bound");
    let shows = |member: &Member, of: &str| {
        wait_for(DEADLINE, "its volume", || match member.cluster.get("persistentvolume", "team-view") {
            Some(volume)
                if volume["status"]["phase"] == "Bound" && volume["spec"]["csi"]["volumeHandle"] == json!(of) =>
            {
                Ok(())
            }
            other => Err(format!("{other:?}\n{}", member.log())),
        });
    };
    shows(&member, "default/set#team/view");
    member.cluster.wait_until("dataset", "set", "/status/datasetRef", |by| *by == json!(["team/view"]));
    // A new pod of the agent, whose ledger is empty, leaves the reference's claim alone.
    let claim = "--output=jsonpath={.metadata.uid} {.metadata.deletionTimestamp}";
    let claim = |member: &Member| member.cluster.kubectl(&["get", "pvc", "view", "--namespace=team", claim]).unwrap();
    let before = claim(&member);
    member.agent.take().unwrap().kill();
    for file in ["ledger.db", "ledger.db-wal"] {
        fs::remove_file(member.federation.member_dir("k").join(file)).unwrap();
    }
    member
        .cluster
        .kubectl(&[
            "patch",
            "dataset",
            "set",
            "--subresource=status",
            "--type=merge",
            "-p",
            r#"{"status":{"datasetRef":null}}"#,
        ])
        .unwrap();
    member.run_agent();
    member.cluster.wait_until("dataset", "set", "/status/datasetRef", |by| *by == json!(["team/view"]));
    shows(&member, "default/set#team/view");
    assert_eq!(claim(&member), before);
    // A reference can be retargeted, leaving nothing of its previous source.
    member.cluster.apply(&fluids("other", &folder)).unwrap();
    member.cluster.kubectl(&["annotate", "dataset", "other", "fluvial.io/shared-with=team"]).unwrap();
    member.cluster.apply(&view("other")).unwrap();
    shows(&member, "default/other#team/view");
    member.cluster.kubectl(&["annotate", "dataset", "other", "fluvial.io/shared-with-"]).unwrap();
    seen(&member, phase, "NotBound");
    member.until_gone("persistentvolume", "team-view");

    member.cluster.kubectl(&["delete", "pod", "first", "second", "--wait=false"]).unwrap();
    wait_for(DEADLINE, "all mounts to be removed", || match member.mounts() {
        (processes, 0) if processes.is_empty() => Ok(()),
        left => Err(format!("{left:?}\n{}", member.log())),
    });
    member.cluster.kubectl(&["delete", "dataset", "other"]).unwrap();
    member.cluster.kubectl(&["delete", "alluxioruntime", "set"]).unwrap();
    member.until_gone("persistentvolumeclaim", "set");
    member.until_gone("persistentvolume", "default-set");
    member.cluster.wait_until("dataset", "set", "/status/phase", |phase| phase == "NotBound");
    member.cluster.kubectl(&["delete", "dataset", "set"]).unwrap();
    member.cluster.kubectl(&["delete", "namespace", "team", "--wait=false"]).unwrap();
    wait_for(DEADLINE, "the hub to delete the dataset", || match member.federation.api.get("dataset", "set") {
        None => Ok(()),
        Some(there) => Err(format!("{there}\n{}", member.log())),
    });
    Federation::until_cache_is_empty(&member.federation.member_dir("k"));
}

// The volume `NAMESPACE/NAME@REF` works only if a Placement or job has brought that version to the cluster. Running
// pods keep the version when that Placement is deleted.
// If its version cannot be held, a job fails with `DatasetChanged` when a scan finds a new version while it runs.
//
// If you apply a Dataset with sources over one that the hub has placed, it becomes the cluster's own.
//
// If Kubernetes' external-provisioner runs next to an agent, a StorageClass with `provisioner: csi.fluvial.io` and the
// parameter `dataset: vision/imagenet` creates such a volume for any claim.
//
// The annotation `fluvial.io/rescan-requested` starts a scan, on a placed Dataset too.
// Promise: processes/one-version
#[test]
fn dataset_placed_by_the_hub_is_readable_by_pods() {
    let member = Member::start();
    let api = &member.federation.api;
    let (folder, expected) = source(member.federation.folder().join("source"));
    api.path_dataset("models", Path::new(&folder));
    // An existing cluster Dataset of the same name is left unchanged.
    let own = "{apiVersion: data.fluid.io/v1alpha1, kind: Dataset, metadata: {name: taken}, spec: {mounts: [{mountPoint: 'https://example.invalid/'}]}}";
    member.cluster.apply(own).unwrap();
    api.wait_until("dataset", "taken", "/metadata/labels", |labels| labels["fluvial.io/cluster"] == "k");

    // A dataset that the API server refuses does not hold up those after it.
    member
        .cluster
        .create("{apiVersion: v1, kind: Namespace, metadata: {name: closed, finalizers: [example.org/hold]}}")
        .unwrap();
    member.cluster.kubectl(&["delete", "namespace", "closed", "--wait=false"]).unwrap();
    api.fluvial(&["namespace", "create", "closed"]).unwrap();
    api.fluvial(&["dataset", "create", "refused", "-n", "closed", "--mount", &format!("local://{folder}")]).unwrap();
    api.fluvial(&["placement", "create", "near", "-n", "closed", "--dataset", "refused", "--cluster", "k"]).unwrap();
    wait_for(DEADLINE, "the refusal to be logged", || match member.log() {
        log if log.contains("because it is being terminated") => Ok(()),
        log => Err(log),
    });

    api.fluvial(&["placement", "create", "near", "--dataset", "models", "--cluster", "k"]).unwrap();
    let brought = member.cluster.wait_until("dataset", "models", "/status/phase", |phase| phase == "Bound");
    assert_eq!(brought["metadata"]["labels"]["fluvial.io/from-hub"], "true");
    member.cluster.reader("pod", "models", "large");
    member.until_read_again("pod", &expected);
    let names = |found: &Value| -> BTreeSet<String> {
        let rows = found.as_array().unwrap().iter();
        rows.map(|row| row["name"].as_str().unwrap().to_owned()).collect()
    };
    let known = names(&api.query("select name from datasets").unwrap());
    assert_eq!(
        known,
        BTreeSet::from(["models", "refused", "taken"].map(str::to_owned)),
        "datasets from the hub must not be registered back with it"
    );

    pods_keep_their_version(&member, Path::new(&folder));
    member.cluster.kubectl(&["delete", "pod", "pod"]).unwrap();
    api.kubectl(&["delete", "placement", "near"]).unwrap();
    member.until_gone("dataset", "models");
    member.until_gone("persistentvolumeclaim", "models");
    member.until_gone("persistentvolume", "default-models");
    assert!(member.cluster.get("dataset", "taken").is_some());
}

/// Checks that a pod and a job keep reading earlier versions of the dataset `models` after it has changed.
fn pods_keep_their_version(member: &Member, source: &Path) {
    let api = &member.federation.api;
    let publish = |text: &str| {
        fs::write(source.join("note"), text).unwrap();
        api.fluvial(&["dataset", "rescan", "models"]).unwrap();
    };
    publish("second\n");
    api.fluvial(&["placement", "create", "old", "--dataset", "models@2", "--wait", "--timeout", "60s"]).unwrap();
    publish("the third\n");
    api.fluvial(&["placement", "create", "newer", "--dataset", "models@3", "--wait", "--timeout", "60s"]).unwrap();
    models::pod_finds_its_models_by_name(member);
    // The job reads its file, waits until the claim `live` shows a newer version, and reads the file again. It must
    // still get the version that it started with.
    let live = "{apiVersion: data.fluid.io/v1alpha1, kind: Dataset, metadata: {name: live}, spec: {mounts: [{mountPoint: 'dataset://default/models'}]}}";
    member.cluster.apply(live).unwrap();
    let claims = [("live", "live"), ("old", "models@2")];
    let script = json!({
        "image": BUSYBOX,
        "source": "cat /data/note; until grep -qs fourth /live/note; do sleep 0.2; done; cat /data/note /old/note",
        "volumes": claims.map(|(name, claim)| json!({ "name": name, "persistentVolumeClaim": { "claimName": claim } })),
        "volumeMounts": claims.map(|(name, _)| json!({ "name": name, "mountPath": format!("/{name}") })),
    });
    let job = json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "DataProcess", "metadata": { "name": "job" },
        "spec": { "dataset": { "name": "models", "mountPath": "/data" }, "processor": { "script": script } },
    });
    api.create(&job.to_string()).unwrap();
    wait_for(2 * DEADLINE, "the job to read", || match api.fluvial(&["op", "logs", "job"]) {
        Ok(log) if log.contains("third") => Ok(()),
        log => Err((log, api.get("dataprocess", "job"))),
    });
    let script = json!({ "image": BUSYBOX, "source": "until grep -qs fourth /data/note; do sleep 0.2; done" });
    let unpinned = json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "DataProcess", "metadata": { "name": "unpinned" },
        "spec": { "dataset": { "name": "models", "mountPath": "/data" }, "processor": { "script": script } },
    });
    member.cluster.create(&unpinned.to_string()).unwrap();
    member.cluster.wait_long(DEADLINE, "dataprocess", "unpinned", "/status/reason", |now| now == "Running");
    publish("and a fourth\n");
    member.cluster.wait_long(2 * DEADLINE, "dataprocess", "unpinned", "/status/reason", |now| now == "DatasetChanged");
    // Delete the job's pod, because even a finished pod prevents the deletion of its claim.
    member.cluster.kubectl(&["delete", "pod", "-l", "job-name=unpinned-processor-job"]).unwrap();
    api.fluvial(&["op", "wait", "job", "--timeout", "60s"]).unwrap();
    assert_eq!(api.fluvial(&["op", "logs", "job"]).unwrap(), "the third\nthe third\nsecond\n");
    api.fluvial(&["op", "delete", "job"]).unwrap();
    member
        .cluster
        .create(&with_claim("old", "models.2", "while cat /data/note; do sleep 0.5; done").to_string())
        .unwrap();
    member.until_read_again("old", "second");
    member.cluster.wait_until("dataset", "models.2", "/status/cacheStates/cacheCapacity", |bytes| bytes != "0.00B");

    for (name, claim, reason) in [("own", "models@2", "Processed"), ("typo", "models@nope", "VersionNotPlaced")] {
        let script = json!({
            "image": BUSYBOX, "source": "cat /data/note /old/note > $FLUVIAL_RESULT",
            "volumes": [{ "name": "old", "persistentVolumeClaim": { "claimName": claim } }],
            "volumeMounts": [{ "name": "old", "mountPath": "/old" }],
        });
        let job = json!({
            "apiVersion": "data.fluid.io/v1alpha1", "kind": "DataProcess",
            "metadata": { "name": name, "annotations": { "fluvial.io/versions": r#"{"": 3}"# } },
            "spec": { "dataset": { "name": "models", "mountPath": "/data" }, "processor": { "script": script } },
        });
        member.cluster.create(&job.to_string()).unwrap();
        member.cluster.wait_long(2 * DEADLINE, "dataprocess", name, "/status/reason", |now| now == reason);
    }
    assert_eq!(member.cluster.get("dataprocess", "own").unwrap()["status"]["result"], "the third\nsecond");

    for name in ["old", "newer"] {
        api.run(&format!("delete placement {name} --allow-loss"));
    }
    until_reason(&member.cluster, "dataset", "models.2", "NotPlaced");
    member.until_read_again("old", "second");
    member.cluster.kubectl(&["delete", "pod", "old"]).unwrap();
}

#[test]
fn datasets_are_served_again_after_the_api_server_was_killed() {
    let mut cluster = Cluster::start();
    cluster.define_kinds();
    let federation = cluster.start_hub_and_agent("k", &[]);
    let (folder, _) = source(federation.folder().join("source"));
    let is_served = |cluster: &Cluster, name: &str| {
        cluster.apply(&fluids(name, &folder)).unwrap();
        wait_for(DEADLINE, "the dataset to be served", || match cluster.get("persistentvolumeclaim", name) {
            Some(claim) if claim["status"]["phase"] == "Bound" => Ok(()),
            other => Err(format!("{other:?}\n{}", federation.log("member-k"))),
        });
    };
    is_served(&cluster, "first");
    cluster.restart_api_server(&SCARCE);
    is_served(&cluster, "second");
}

// An agent with `--adopt` registers Fluid's Datasets without changing them, and `cache_locations` shows what Fluid
// reports. A load from the hub becomes a DataLoad that Fluid runs.
//
// An agent with `--adopt` cannot scan `pvc://` sources or pause loads, and Placements do not check its claims.
#[test]
fn fluid_datasets_are_adopted_and_loads_are_delegated() {
    let cluster = Cluster::start();
    cluster.define_kinds();
    let (folder, _) = source(cluster.kubeconfig.with_file_name("source"));
    cluster.apply(&fluids("set", &folder)).unwrap();
    let cached = json!({ "cached": "12.00MiB", "cachedPercentage": "75.0%" });
    let status = json!({ "phase": "Bound", "conditions": [], "ufsTotal": "as Fluid says", "cacheStates": cached });
    let status = json!({ "status": status });
    let patch = ["patch", "dataset", "set", "--subresource=status", "--type=merge", "--patch", &status.to_string()];
    cluster.kubectl(&patch).unwrap();
    let all =
        || cluster.kubectl(&["get", "datasets,alluxioruntimes,pv,pvc", "--all-namespaces", "--output=json"]).unwrap();
    let before = all();

    let federation = cluster.start_hub_and_agent("k", &["--adopt"]);
    let known = federation.api.wait_until("dataset", "set", "/status/ufsTotal", |total| total == "16.00MiB");
    assert_eq!(known["metadata"]["labels"]["fluvial.io/cluster"], "k");
    assert_eq!(all(), before);

    let held = "select engine, cached_bytes from cache_locations where dataset = 'set' and cached_bytes > 0";
    wait_for(DEADLINE, "Fluid's cache to be reported to the hub", || match federation.api.query(held)? {
        rows if rows == json!([{ "engine": "alluxio", "cached_bytes": 12 << 20 }]) => Ok(()),
        rows => Err(format!("{rows}\n{}", federation.log("member-k"))),
    });
    // Fluid's controllers do not run here, so the test itself reports one load as complete and one as failed.
    for (name, phase) in [("good", "Complete"), ("bad", "Failed")] {
        federation.api.fluvial(&["load", "set", "--name", name, "--path", "large"]).unwrap();
        let mut asked = Value::Null;
        wait_for(DEADLINE, "a DataLoad to be created for Fluid", || {
            let loads = cluster.kubectl(&["get", "dataloads", "--output=json"])?;
            let loads: Value = serde_json::from_str(&loads).map_err(|error| error.to_string())?;
            asked = loads["items"][0].clone();
            if asked.is_null() { Err(federation.log("member-k")) } else { Ok(()) }
        });
        assert_eq!(asked["spec"]["dataset"], json!({ "name": "set", "namespace": "default" }));
        assert_eq!(asked["spec"]["target"], json!([{ "path": "/large", "replicas": 1 }]));
        let status = json!({ "phase": phase, "duration": "1s", "conditions": [{ "message": "as Fluid says" }] });
        let load = asked["metadata"]["name"].as_str().unwrap();
        let patch = json!({ "status": status }).to_string();
        cluster.kubectl(&["patch", "dataload", load, "--subresource=status", "--type=merge", "-p", &patch]).unwrap();
        let ended = federation.api.wait_until("dataload", name, "/status/phase", |now| now == phase);
        let message = ended["status"]["message"].as_str().unwrap_or_default();
        assert_eq!(message.contains("as Fluid says"), phase == "Failed", "{ended}");
        wait_for(DEADLINE, "the DataLoad to be deleted", || match cluster.get("dataload", load) {
            None => Ok(()),
            Some(there) => Err(there.to_string()),
        });
    }
    assert_eq!(all(), before);
    federation.api.fluvial(&["cluster", "remove", "k"]).unwrap();
    wait_for(DEADLINE, "the hub to delete the dataset", || match federation.api.get("dataset", "set") {
        None => Ok(()),
        Some(there) => Err(format!("{there}\n{}", federation.log("member-k"))),
    });
    assert_eq!(all(), before);
}

// - The agent reconciles the objects of a CRD that is installed while it runs.
// - Deleting a Dataset deletes its runtime, which never passes to a later Dataset of the same name.
#[test]
fn datasets_bind_whatever_engine_their_options_were_written_for() {
    let cluster = Cluster::start();
    cluster.define_kinds();
    cluster.kubectl(&["delete", "customresourcedefinition", "thinruntimes.data.fluid.io"]).unwrap();
    let federation = cluster.start_hub_and_agent("k", &[]);
    let mut minio = Minio::start();
    minio.create_bucket("theirs");
    minio.put_object("theirs", "set/poem", b"Tyger Tyger");
    let keys = json!({ "id": minio.access_key, "secret": minio.secret_key });
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "keys" }, "stringData": keys });
    cluster.apply(&secret.to_string()).unwrap();
    let url = minio.endpoint.as_str();
    let host = minio.endpoint.trim_start_matches("http://");
    for (name, kind, point, endpoint, [id, secret]) in [
        (
            "alluxio",
            "AlluxioRuntime",
            "s3://theirs/set",
            ("alluxio.underfs.s3.endpoint", url),
            ["aws.accessKeyId", "aws.secretKey"],
        ),
        (
            "jindo",
            "JindoRuntime",
            "s3://theirs/set",
            ("fs.s3.endpoint", host),
            ["fs.s3.accessKeyId", "fs.s3.accessKeySecret"],
        ),
        ("thin", "ThinRuntime", "minio://theirs/set", ("minio-url", url), ["minio-access-key", "minio-access-secret"]),
    ] {
        if kind == "ThinRuntime" {
            cluster.define_kinds();
        }
        let option =
            |name, key| json!({ "name": name, "valueFrom": { "secretKeyRef": { "name": "keys", "key": key } } });
        let mount = json!({
            "mountPoint": point, "name": "all", "options": { endpoint.0: endpoint.1 },
            "encryptOptions": [option(id, "id"), option(secret, "secret")],
        });
        let object = |kind: &str, spec: Value| json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": kind, "metadata": { "name": name }, "spec": spec });
        cluster.apply(&object("Dataset", json!({ "mounts": [mount] })).to_string()).unwrap();
        let runtime = if kind == "ThinRuntime" { json!({ "profileName": "minio" }) } else { json!({}) };
        cluster.apply(&object(kind, runtime).to_string()).unwrap();
        wait_for(DEADLINE, "the dataset to be bound", || match cluster.get("dataset", name) {
            Some(dataset) if dataset["status"]["phase"] == "Bound" && dataset["status"]["totalBytes"] == 11 => Ok(()),
            other => Err(format!("{other:?}\n{}", federation.log("member-k"))),
        });
    }
    let foreign = "{apiVersion: data.fluid.io/v1alpha1, kind: Dataset, metadata: {name: foreign}, spec: {mounts: [{mountPoint: 'juicefs:///'}]}}\n---\n\
                   {apiVersion: data.fluid.io/v1alpha1, kind: JuiceFSRuntime, metadata: {name: foreign}}";
    cluster.apply(foreign).unwrap();
    let output = cluster.wait_until("dataset", "foreign", "/status/phase", |phase| phase == "Failed");
    assert!(output["status"]["conditions"].to_string().contains("scheme \\\"juicefs\\\" is not supported"), "{output}");

    // These are the conditions that Helm and Flux wait for.
    cluster.kubectl(&["wait", "--for=condition=Ready", "dataset/alluxio", "alluxioruntime/alluxio"]).unwrap();
    cluster.kubectl(&["wait", "--for=condition=Stalled", "dataset/foreign", "juicefsruntime/foreign"]).unwrap();
    assert_eq!(cluster.get("alluxioruntime", "alluxio").unwrap()["status"]["observedGeneration"], 1);

    let misspelt = format!("'s3://data', options: {{endpoint: '{}', regoin: x}}", minio.endpoint);
    cluster.apply(&foreign.replace("foreign", "misspelt").replace("'juicefs:///'", &misspelt)).unwrap();
    let status = until_reason(&cluster, "dataset", "misspelt", "SourceUnreadable");
    assert!(status["phase"] == "Failed" && status.to_string().contains("`regoin` is not known"), "{status}");

    // Rotate the store's key. The running cache must pick up the new key, which the load below checks.
    minio.rotate_key();
    let patch = json!({ "stringData": { "secret": minio.secret_key } }).to_string();
    cluster.kubectl(&["patch", "secret", "keys", "--patch", &patch]).unwrap();
    claims_and_runtimes_recover(&cluster, &federation);
    let mut attempt = 0;
    wait_for(DEADLINE, "a load to use the new key", || {
        attempt += 1;
        federation.api.fluvial(&["load", "alluxio", "--name", &format!("load-{attempt}"), "--wait", "--timeout", "30s"])
    });
}

/// Everyday failures: each appears in the status and as an event, and clears when its cause is fixed.
fn claims_and_runtimes_recover(cluster: &Cluster, federation: &Federation) {
    let (folder, _) = source(federation.folder().join("source"));
    let kubectl = |line: &str| cluster.kubectl(&line.split(' ').collect::<Vec<_>>()).unwrap();
    let reason = |reason: &str| until_reason(cluster, "dataset", "set", reason);
    let is_bound = || cluster.wait_until("pvc", "set", "/status/phase", |phase| phase == "Bound");
    cluster.apply("{apiVersion: data.fluid.io/v1alpha1, kind: JindoRuntime, metadata: {name: alone}}").unwrap();
    kubectl("create quota storage --hard=requests.storage=10Gi");
    cluster.wait_until("quota", "storage", "/status/used", Value::is_object);

    cluster.apply(&fluids("set", &folder).replace("{mounts:", "{accessModes: [ReadWriteMeny], mounts:")).unwrap();
    let refused = reason("ClaimRefused");
    assert!(refused["phase"] == "Failed" && refused.to_string().contains("ReadWriteMeny"), "{refused}");
    assert!(kubectl("get dataset set").contains("ClaimRefused"));
    cluster.apply(&fluids("set", &folder)).unwrap();
    reason("Served");
    assert_eq!(cluster.get("pvc", "set").unwrap()["status"]["phase"], "Bound");

    kubectl("delete pvc set");
    is_bound();

    cluster.apply(&fluids("set", &format!("{folder}/missing"))).unwrap();
    assert_eq!(reason("SourceUnreadable")["phase"], "Failed");
    cluster.apply(&fluids("set", &folder)).unwrap();
    reason("Served");

    let uid = federation.api.get("dataset", "set").unwrap()["metadata"]["uid"].clone();
    federation.api.kubectl(&["delete", "dataset", "set", "--wait=false"]).unwrap();
    federation.api.wait_until("dataset", "set", "/metadata/uid", |now| now.is_string() && *now != uid);

    kubectl("delete dataset set");
    cluster.apply(&fluids("set", &folder).replace("AlluxioRuntime", "JindoRuntime")).unwrap();
    assert_eq!(reason("Served")["runtimes"][0]["type"], "JindoRuntime");
    is_bound();
    wait_for(DEADLINE, "the old runtime to be deleted", || cluster.get("alluxioruntime", "set").map_or(Ok(()), Err));
    until_reason(cluster, "jindoruntime", "alone", "NoDataset");

    // A reference's claim outlives the runtime of its source while a pod uses it.
    let manifest = |kind: &str, name: &str, spec: &Value| engines::object(kind, name, spec).to_string();
    cluster
        .apply(&manifest("Dataset", "view", &json!({ "mounts": [{ "mountPoint": "dataset://default/set" }] })))
        .unwrap();
    until_reason(cluster, "dataset", "view", "Served");
    let claim = cluster.get("pvc", "view").unwrap()["metadata"]["uid"].clone();
    cluster.create(&with_claim("viewer", "view", "true").to_string()).unwrap();
    kubectl("delete jindoruntime set");
    until_reason(cluster, "dataset", "view", "SourceNotBound");
    cluster.apply(&manifest("AlluxioRuntime", "set", &json!({ "replicas": 2 }))).unwrap();
    until_reason(cluster, "dataset", "view", "Served");
    assert_eq!(cluster.get("pvc", "view").unwrap()["metadata"]["uid"], claim);

    cluster.apply(&manifest("Dataset", "objects", &json!({}))).unwrap();
    cluster.apply(&manifest("VineyardRuntime", "objects", &json!({}))).unwrap();
    for kind in ["dataset", "vineyardruntime"] {
        let status = until_reason(cluster, kind, "objects", "EngineNotEnabled");
        assert!(status.to_string().contains("vineyard is not enabled"), "{status}");
    }

    // A ThinRuntime would show a dataset's only source at the root, so the native cache that replaces it does too.
    let thin = cluster.get("dataset", "thin").unwrap();
    assert_eq!(thin["status"]["mounts"][0]["path"], "/", "{thin}");
    assert_eq!(federation.api.fluvial(&["dataset", "cat", "thin", "poem"]).unwrap(), "Tyger Tyger");
}

const PODS: usize = 200;

// If a pod requires a dataset that no node caches, its creator only gets a warning.
// The webhook never relaxes a pod's scheduling requirements. A pod is admitted unchanged if the agent does not answer
// within two seconds, or if it already selects a node or zone.
#[test]
fn new_pods_run_where_their_data_is() {
    let mut cluster = Cluster::start();
    cluster.fake_nodes(12, &["a", "b", "c"]);
    cluster.define_kinds();
    // The agent is named after this node and reports that it runs there.
    let node = "fake-3";
    let mut federation = cluster.start_hub_and_agent(node, &[&format!("--webhook={}:0", cluster.network.address(0))]);
    let (folder, _) = source(federation.folder().join("source"));
    federation.api.path_dataset("models", Path::new(&folder));
    federation.api.fluvial(&["placement", "create", "near", "--dataset", "models", "--cluster", node]).unwrap();
    let cached = cluster.wait_until("dataset", "models", "/status/nodes/complete", |nodes| *nodes == 1);
    let share = json!({ "node": node, "cached": "16.00MiB", "cachedPercentage": "100.0%" });
    assert_eq!(cached["status"]["nodes"]["shares"], json!([share]));
    let registered = cluster.wait_until("mutatingwebhookconfiguration", "fluvial-pods", "/webhooks/0", |webhook| {
        webhook["matchConditions"].to_string().contains("default")
    });
    assert_eq!(registered["webhooks"][0]["failurePolicy"], "Ignore");
    assert_eq!(registered["webhooks"][0]["timeoutSeconds"], 2);
    // The webhook fails open after 2 s, so a stall of this machine would admit pods unchanged.
    let patient = json!([{ "op": "replace", "path": "/webhooks/0/timeoutSeconds", "value": 30 }]).to_string();
    cluster.kubectl(&["patch", "mutatingwebhookconfiguration", "fluvial-pods", "--type=json", "-p", &patient]).unwrap();

    let land = |name: &str, labels: &Value| cluster.land(name, "models", (PODS, "0"), labels);
    let all_there = BTreeMap::from([(node.to_owned(), PODS)]);
    let off = land("without", &json!({ "fluid.io/enable-injection": "false" }));
    assert!(off.len() > 6, "{off:?}");
    assert_eq!(land("preferred", &json!({})), all_there, "{}", federation.log("member-fake-3"));

    // A Fluid-format profile applies without a restart; this one requires the zone.
    let profile =
        "pluginConfig:\n- name: NodeAffinityWithCache\n  args: |\n    required: [topology.kubernetes.io/zone]\n";
    cluster.kubectl(&["create", "namespace", "fluid-system"]).unwrap();
    let literal = format!("--from-literal=pluginsProfile={profile}");
    cluster.kubectl(&["create", "configmap", "webhook-plugins", "--namespace=fluid-system", &literal]).unwrap();
    let zone = BTreeSet::from(["fake-0", "fake-3", "fake-6", "fake-9"].map(str::to_owned));
    wait_for(DEADLINE, "the profile to take effect", || {
        let nodes = land("required", &json!({ "fluid.io/dataset.models.sched": "required" }));
        assert!(nodes.keys().all(|node| zone.contains(node)), "{nodes:?}");
        if nodes.len() > 1 { Ok(()) } else { Err("it is the node that counts") }
    });

    // Without the agent, a webhook that fails closed shows which pods the API server sends to it.
    federation.kill_member(node);
    let strict = json!([{ "op": "replace", "path": "/webhooks/0/failurePolicy", "value": "Fail" }]).to_string();
    cluster.kubectl(&["patch", "mutatingwebhookconfiguration", "fluvial-pods", "--type=json", "-p", &strict]).unwrap();
    let run_in = |namespace: &str, annotation: &str| {
        let annotation = format!("--annotations={annotation}");
        cluster.kubectl(&["run", "plain", "--image=none", "--dry-run=server", "--namespace", namespace, &annotation])
    };
    for (namespace, annotation) in [("default", "other=1"), ("fluid-system", "fluvial.io/models=org/name")] {
        wait_for(DEADLINE, "the pod to reach the webhook", || match run_in(namespace, annotation) {
            Err(refusal) if refusal.contains("pods.fluvial.io") => Ok(()),
            other => Err(other),
        });
    }
    for namespace in ["kube-system", "fluid-system"] {
        run_in(namespace, "other=1").unwrap();
    }
}

// A load or migration that is created in a cluster runs on the hub.
// A runtime's `replicas` is the number of nodes that cache the dataset. A lost worker is replaced, and the others stay.
//
// Files that are open or being loaded can take a cache over the quotas in `tieredstore`. The figures in `status.nodes`
// may be 10 s old.
#[test]
fn runtime_replicas_set_the_number_of_caching_nodes() {
    let cluster = Cluster::start();
    cluster.define_kinds();
    let mut federation = cluster.start_hub_and_agent("k", &["--listen=127.0.0.1:0"]);
    let api = federation.api.clone();
    api.wait_until("cluster", "k", "/status/address", |address| address.as_str().is_some_and(|a| !a.is_empty()));
    for node in ["n1", "n2"] {
        federation.add_node("k", node);
    }
    // Wait for all three nodes first, because a node that connects after a load may displace the worker that holds the
    // data.
    api.wait_until("cluster", "k", "/status/nodes", |nodes| nodes.as_array().is_some_and(|nodes| nodes.len() == 3));
    let (folder, _) = source(federation.folder().join("source"));
    cluster.apply(&fluids("set", &folder)).unwrap();
    let keep = |count: usize| {
        wait_for(DEADLINE, "nodes to cache the dataset", || {
            let rows = api.query("select distinct node from cache_nodes where dataset = 'set' and cached_bytes > 0")?;
            if rows.as_array().map(Vec::len) == Some(count) { Ok(()) } else { Err(format!("{count}: {rows}")) }
        });
    };
    let load = |name: &str, phase: &str| {
        let load = json!({
            "apiVersion": "data.fluid.io/v1alpha1", "kind": "DataLoad", "metadata": { "name": name },
            "spec": { "dataset": { "name": "set", "namespace": "default" } },
        });
        cluster.apply(&load.to_string()).unwrap();
        cluster.wait_until("dataload", name, "/status/phase", |now| now == phase)
    };
    let scale = |replicas: usize| {
        cluster.kubectl(&["scale", "alluxioruntime", "set", &format!("--replicas={replicas}")]).unwrap();
        let pointer = "/status/workerNumberReady";
        let there = cluster.wait_until("alluxioruntime", "set", pointer, |ready| *ready == json!(replicas));
        assert_eq!(there["status"]["workerPhase"], "Ready", "{there}");
    };
    load("one", "Complete");
    keep(1);
    scale(2);
    load("two", "Complete");
    keep(2);
    scale(1);
    keep(1);

    // Only eligible nodes cache the dataset, whatever the replica count.
    let nodes = api.get("cluster", "k").unwrap()["status"]["nodes"].clone();
    let nodes: Vec<&str> = nodes.as_array().unwrap().iter().map(|node| node["node"].as_str().unwrap()).collect();
    assert_eq!(nodes.len(), 3, "{nodes:?}");
    for node in nodes {
        let disk = if node == "n2" { "ssd" } else { "hdd" };
        let node =
            json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": node, "labels": { "disk": disk } } });
        cluster.create(&node.to_string()).unwrap();
    }
    let term = json!({ "matchExpressions": [{ "key": "disk", "operator": "In", "values": ["ssd"] }] });
    let patch = json!({ "spec": { "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } } } });
    cluster.kubectl(&["patch", "dataset", "set", "--type=merge", "--patch", &patch.to_string()]).unwrap();
    cluster.kubectl(&["scale", "alluxioruntime", "set", "--replicas=2"]).unwrap();
    let there = cluster.wait_until("alluxioruntime", "set", "/status/workerPhase", |phase| phase == "PartialReady");
    assert_eq!(there["status"]["workerNumberReady"], 1, "{there}");
    // Wait for the caches themselves. The phase PartialReady proves nothing, since scaling out may reach it before the
    // affinity is evaluated.
    wait_for(DEADLINE, "the other nodes to drop the dataset", || {
        let rows = api.query("select distinct node from cache_nodes where dataset = 'set' and cached_bytes > 0")?;
        if rows == json!([]) || rows == json!([{ "node": "n2" }]) { Ok(()) } else { Err(rows.to_string()) }
    });
    load("three", "Complete");
    wait_for(DEADLINE, "only the eligible node to cache the dataset", || {
        let rows = api.query("select distinct node from cache_nodes where dataset = 'set' and cached_bytes > 0")?;
        if rows == json!([{ "node": "n2" }]) { Ok(()) } else { Err(rows.to_string()) }
    });

    cluster.kubectl(&["label", "node/n2", "disk=hdd", "--overwrite"]).unwrap();
    cluster.wait_until("alluxioruntime", "set", "/status/conditions", |all| {
        let lacks_nodes = |condition: &Value| {
            condition["status"] == "False" && condition["message"].to_string().contains("no node matches")
        };
        all.as_array().unwrap().iter().any(|condition| condition["type"] == "WorkersReady" && lacks_nodes(condition))
    });
    cluster.kubectl(&["label", "node/n2", "disk=ssd", "--overwrite"]).unwrap();
    cluster.wait_until("alluxioruntime", "set", "/status/workerNumberReady", |ready| *ready == 1);

    scale(0);
    keep(0);
    let failed = load("none", "Failed");
    assert!(failed["status"]["message"].as_str().unwrap().contains("no replicas"), "{failed}");
}
