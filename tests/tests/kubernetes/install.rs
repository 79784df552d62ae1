//! A Kubernetes cluster joins with one command, and leaving restores its previous state.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use fluvial_tests::federation::DEADLINE;
use fluvial_tests::kubernetes::privileges::granted;
use fluvial_tests::kubernetes::reader::with_claim;
use fluvial_tests::kubernetes::{BUSYBOX, Cluster, Installation};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::s3_options;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// Timeout for pods to start or stop.
const LONG: Duration = Duration::from_secs(90);
const NAMESPACE: &str = "--namespace=fluvial-system";
const AS_AGENT: &str = "--as=system:serviceaccount:fluvial-system:fluvial-member";
/// The resources that change on their own, and are therefore left out when the cluster's states are compared.
const TRANSIENT: [&str; 4] = ["events", "events.events.k8s.io", "leases.coordination.k8s.io", "componentstatuses"];

/// Returns the labels, annotations and owners of each object in a cluster, and the CSI drivers of each node.
fn objects(cluster: &Cluster) -> BTreeMap<String, Value> {
    let kinds = cluster.kubectl(&["api-resources", "--verbs=list", "--output=name"]).unwrap();
    let kinds: Vec<&str> = kinds.lines().filter(|kind| !TRANSIENT.contains(kind)).collect();
    let listed = cluster.kubectl(&["get", &kinds.join(","), "--all-namespaces", "--output=json"]).unwrap();
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let seen = |object: &Value| {
        let meta = &object["metadata"];
        let name = format!("{} {}/{}", object["kind"], meta["namespace"], meta["name"]);
        let drivers = if object["kind"] == "CSINode" { object["spec"]["drivers"].clone() } else { Value::Null };
        (name, json!([meta["labels"], meta["annotations"], meta["ownerReferences"], drivers]))
    };
    listed["items"].as_array().unwrap().iter().map(seen).collect()
}

/// The agent's permissions that this test does not exercise.
const UNUSED: [&str; 41] = [
    // The agent needs this permission only in a cluster that also runs Fluid.
    "create dataloads.data.fluid.io",
    // The agent needs these permissions for a server-side apply that creates the object.
    "create dataprocesses.data.fluid.io",
    "create datasets.data.fluid.io",
    "create deployments.apps",
    "create jobs.batch",
    "create persistentvolumeclaims",
    "create persistentvolumes",
    // Clusters such as OpenShift require the permission to delete an object from whoever sets its owner.
    "delete alluxioruntimes.data.fluid.io",
    "delete cacheruntimes.data.fluid.io",
    "delete efcruntimes.data.fluid.io",
    "delete goosefsruntimes.data.fluid.io",
    "delete jindoruntimes.data.fluid.io",
    "delete juicefsruntimes.data.fluid.io",
    "delete nodecacheruntimes.fluvial.io",
    "delete rolebindings.rbac.authorization.k8s.io",
    "delete roles.rbac.authorization.k8s.io",
    "delete thinruntimes.data.fluid.io",
    "delete vineyardruntimes.data.fluid.io",
    // The agent needs this permission only in a namespace with a ResourceQuota.
    "list limitranges",
    // The agent uses these permissions in the same code as those for DataLoads, which the test does exercise.
    "delete databackups.data.fluid.io",
    "delete datamigrates.data.fluid.io",
    // The test uses one runtime kind; the others get their status the same way.
    "patch cacheruntimes.data.fluid.io",
    "patch cacheruntimes.data.fluid.io/status",
    "patch databackups.data.fluid.io",
    "patch databackups.data.fluid.io/status",
    "patch datamigrates.data.fluid.io",
    "patch datamigrates.data.fluid.io/status",
    "patch efcruntimes.data.fluid.io",
    "patch efcruntimes.data.fluid.io/status",
    "patch goosefsruntimes.data.fluid.io",
    "patch goosefsruntimes.data.fluid.io/status",
    "patch jindoruntimes.data.fluid.io",
    "patch jindoruntimes.data.fluid.io/status",
    "patch juicefsruntimes.data.fluid.io",
    "patch juicefsruntimes.data.fluid.io/status",
    "patch nodecacheruntimes.fluvial.io",
    "patch nodecacheruntimes.fluvial.io/status",
    "patch thinruntimes.data.fluid.io",
    "patch thinruntimes.data.fluid.io/status",
    "patch vineyardruntimes.data.fluid.io",
    "patch vineyardruntimes.data.fluid.io/status",
];

// - The agent cannot delete foreign CRDs.
// - If a sidecar is killed, the pod's other containers can read again once they are restarted.
// A sidecar's certificate gives access to only one dataset.
// On Kubernetes, the pods of a job with `spec.pause` end.
//
// When you remove a cluster, its agent deletes what it created, but neither its namespace nor what users wrote.
//
// After `helm uninstall` alone, the cluster stays registered, and reads of uncached files wait for up to five minutes.
// Installing with a new token reconnects it.
// Promise: kubernetes/grants
#[test]
fn a_cluster_joins_by_one_command_and_leaves_no_trace() {
    let bed = Installation::prepare();
    let before = objects(&bed.cluster);

    // Create the Quota CRD as an earlier release installed it.
    let quotas = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": "quotas.fluvial.io", "labels": { "app.kubernetes.io/part-of": "fluvial" } },
        "spec": {
            "group": "fluvial.io", "scope": "Namespaced", "names": { "kind": "Quota", "plural": "quotas" },
            "versions": [{ "name": "v1alpha1", "served": true, "storage": true, "schema": { "openAPIV3Schema": { "type": "object" } } }],
        },
    });
    bed.cluster.create(&quotas.to_string()).unwrap();
    let joined = bed.join("k").unwrap();
    assert_eq!(joined.trim(), "cluster \"k\" has joined");
    let may = privileges(&bed.cluster);
    let again = bed.join("k").unwrap_err();
    assert!(again.contains("already a member, as \"k\""), "{again}");
    let api = &bed.federation.api;
    wait_for(LONG, "the machine to be a node of the cluster", || {
        let nodes = api.get("cluster", "k").map(|cluster| cluster["status"]["nodes"].clone()).unwrap_or_default();
        let names: Vec<_> = nodes.as_array().into_iter().flatten().map(|node| node["node"].clone()).collect();
        if names == ["one"] { Ok(()) } else { Err(format!("{names:?}")) }
    });

    wait_for(DEADLINE, "the obsolete CRD to be deleted", || {
        bed.cluster.get("crd", "quotas.fluvial.io").map_or(Ok(()), Err)
    });
    let classes =
        bed.cluster.kubectl(&["get", "pods", NAMESPACE, "--output=jsonpath={.items[*].spec.priorityClassName}"]);
    assert_eq!(classes.unwrap(), "system-node-critical system-node-critical");

    // The dataset's Secret stays in the cluster, where the node gets it.
    let mut store = Minio::start_at(&bed.cluster.network.address(0));
    store.create_bucket("data");
    let content = tree::bytes(1, 12 << 20);
    store.put_object("data", "large", &content);
    store.put_object("data", "later", &tree::bytes(2, 9 << 20));
    bed.cluster.apply(&dataset("set", &store)).unwrap();
    let advice = "has not granted the agent its Secret store: in that cluster, run `fluvial member grants default |";
    bed.cluster.wait_long(LONG, "dataset", "set", "/status/conditions", |all| all.to_string().contains(advice));
    bed.grant(&["default"]);
    for (what, namespace) in
        [("secret/other", "default"), ("secret/store", "kube-system"), ("secret/other", "fluvial-system")]
    {
        assert!(!may_do(&bed.cluster, &["get", what, "--namespace", namespace]), "{namespace} {what}");
    }
    assert!(!may_do(&bed.cluster, &["delete", "customresourcedefinitions/others.example.com"]));
    wait_for(LONG, "the dataset to be bound", || match bed.cluster.get("dataset", "set") {
        Some(set) if set["status"]["phase"] == "Bound" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let expected = format!("{}  /data/large", hex::encode(Sha256::digest(&content)));
    bed.cluster.reader("reader", "set", "large");
    bed.until_read_again("reader", &expected);
    bed.cluster.wait_until("alluxioruntime", "set", "/status/fuseNumberReady", |ready| *ready == 1);

    // Rotate the store's key. The node's running cache must pick up the new key while the next steps run.
    store.rotate_key();
    bed.cluster.apply(&dataset("set", &store)).unwrap();
    reads_by_itself(&bed, &expected);

    // A dataset in a host directory is scanned by the node that has the directory.
    let folder = "/var/lib/fluvial/local/own";
    fs::create_dir_all(bed.node.path(folder)).unwrap();
    fs::write(bed.node.path(folder).join("file"), "of this machine").unwrap();
    bed.cluster.apply(&mounting("own", &format!("local://{folder}"))).unwrap();
    wait_for(LONG, "the local directory's dataset to be bound", || match bed.cluster.get("dataset", "own") {
        Some(own) if own["status"]["phase"] == "Bound" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    bed.cluster.reader("own", "own", "file");
    bed.until_read_again("own", &format!("{}  /data/file", hex::encode(Sha256::digest("of this machine"))));
    // The agent has no host access, so it copies through a node.
    store.create_bucket("homes");
    api.fluvial_with(&["storage", "create", "away", "--cluster", "k", "--uri", "s3://homes/k"], &s3_options(&store))
        .unwrap();
    let copy = ["migrate", "own", "--to", "away", "--mode", "copy", "--wait", "--timeout", "60s"];
    api.fluvial(&copy).unwrap();
    let copied =
        store.keys("homes").into_iter().find(|key| key.ends_with("/file")).expect("the file should be in the store");
    assert_eq!(store.get_object("homes", &copied), b"of this machine");
    bed.cluster.kubectl(&["delete", "pod", "own"]).unwrap();
    bed.cluster.kubectl(&["delete", "alluxioruntime,dataset", "own"]).unwrap();

    reads_a_claim(&bed);
    wait_for(LONG, "the node to use the new key", || {
        bed.cluster.kubectl(&["exec", "reader", "--", "sha256sum", "/data/later"])
    });

    // The hub runs the load on the cluster's nodes, and it is deleted after its TTL.
    let load = json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "DataLoad", "metadata": { "name": "load" },
        "spec": { "dataset": { "name": "set", "namespace": "default" }, "ttlSecondsAfterFinished": 5 },
    });
    bed.cluster.create(&load.to_string()).unwrap();
    wait_for(LONG, "the load to be complete", || match bed.cluster.get("dataload", "load") {
        Some(load) if load["status"]["phase"] == "Complete" => Ok(()),
        other => Err(format!("{other:?}")),
    });

    // Restart the node agents and the cluster's agent, as an upgrade does.
    for what in ["daemonset/fluvial-node", "deployment/fluvial-member"] {
        bed.cluster.kubectl(&["rollout", "restart", what, NAMESPACE]).unwrap();
        bed.cluster.kubectl(&["rollout", "status", what, NAMESPACE, "--timeout=60s"]).unwrap();
        bed.until_read_again("reader", &expected);
    }
    api.wait_until("cluster", "k", "/status/state", |state| state == "Ready");

    wait_for(LONG, "the load to be deleted", || match bed.cluster.get("dataload", "load") {
        None => Ok(()),
        Some(there) => Err(there),
    });
    // A dataset placed by the hub is created and removed.
    api.apply(&dataset("brought", &store)).unwrap();
    api.fluvial(&["placement", "create", "near", "--dataset", "brought", "--cluster", "k"]).unwrap();
    bed.cluster.wait_until("dataset", "brought", "/status/phase", |phase| phase == "Bound");
    runs_processes(&bed, &expected);
    let mut pod = with_claim("keeps", "brought", "trap exit TERM; while sleep 0.2; do :; done");
    pod["metadata"]["labels"] = json!({ "serverless.fluid.io/inject": "true" });
    pod["spec"]["terminationGracePeriodSeconds"] = json!(30);
    bed.cluster.create(&pod.to_string()).unwrap();
    bed.cluster.kubectl(&["wait", "--for=condition=Ready", "pod/keeps", "--timeout=60s"]).unwrap();
    api.kubectl(&["delete", "placement", "near"]).unwrap();
    bed.cluster.wait_until("dataset", "brought", "/status/conditions/0/reason", |reason| reason == "NotPlaced");
    let read = bed.cluster.kubectl(&["exec", "keeps", "--container=main", "--", "sha256sum", "/data/large"]);
    assert_eq!(read.unwrap().trim(), expected);
    bed.cluster.kubectl(&["delete", "pod", "keeps"]).unwrap();
    wait_for(LONG, "the hub's dataset to be deleted", || match bed.cluster.get("dataset", "brought") {
        None => Ok(()),
        Some(there) => Err(there),
    });

    bed.cluster.kubectl(&["delete", "pod", "reader"]).unwrap();
    bed.cluster.kubectl(&["delete", "secret", "store"]).unwrap();
    api.fluvial(&["cluster", "remove", "k"]).unwrap();
    wait_for(LONG, "the installation to be removed", || {
        let kinds = "pods,deployments,daemonsets,secrets,services,roles,rolebindings,resourcequotas";
        let left = bed.cluster.kubectl(&["get", kinds, NAMESPACE, "--output=name"])?;
        if left.is_empty() { Ok(()) } else { Err(left) }
    });
    bed.cluster.kubectl(&["delete", "namespace", "fluvial-system", "--timeout=60s"]).unwrap();
    // User-created objects are left as their users wrote them.
    let left = bed.cluster.get("dataset", "set").unwrap();
    assert!(left["status"]["phase"].is_null() && left["metadata"]["labels"].is_null(), "{left}");
    bed.cluster.kubectl(&["delete", "dataset,alluxioruntime", "set", "claimed"]).unwrap();
    bed.cluster.kubectl(&["delete", "pvc/disk", "pv/disk"]).unwrap();
    bed.cluster.kubectl(&["delete", "role,rolebinding", "fluvial-secrets", "fluvial-jobs"]).unwrap();
    assert_eq!(bed.cluster.get("dataprocess", "own").unwrap()["status"]["phase"], "Complete", "it must not run again");
    bed.cluster.kubectl(&["delete", "dataprocess", "own"]).unwrap();
    for kind in ["datasets", "alluxioruntimes", "dataprocesses"] {
        bed.cluster.kubectl(&["delete", "crd", &format!("{kind}.data.fluid.io")]).unwrap();
    }
    wait_for(DEADLINE, "the cluster to return to its original state", || {
        let now = objects(&bed.cluster);
        let names: BTreeSet<&String> = before.keys().chain(now.keys()).collect();
        let differ: Vec<_> = names.into_iter().filter(|name| before.get(*name) != now.get(*name)).collect();
        let shown = |name: &&String| format!("{name}: {:?} → {:?}", before.get(*name), now.get(*name));
        if differ.is_empty() { Ok(()) } else { Err(differ.iter().map(shown).collect::<Vec<_>>().join("\n")) }
    });

    let asked = bed.cluster.requests_of("fluvial-system");
    assert_eq!(Vec::from_iter(&asked.refused), ["get pods/log", "get secrets"], "only what was not granted yet");
    let unused: BTreeSet<&str> = may.iter().map(String::as_str).filter(|privilege| !asked.needed(privilege)).collect();
    assert_eq!(unused, BTreeSet::from(UNUSED), "all requests made: {:#?}", asked.allowed);
}

/// Checks that a pod can read through a sidecar instead of the node agent, and completes when its own containers do.
fn reads_by_itself(bed: &Installation, expected: &str) {
    let served_by =
        |pod: &Value| pod["metadata"]["annotations"]["fluvial.io/served-by"].as_str().unwrap_or("nobody").to_owned();
    let mut pod = with_claim("alone", "set", "sha256sum /data/large");
    pod["metadata"]["labels"] = json!({ "serverless.fluid.io/inject": "true" });
    pod["spec"]["terminationGracePeriodSeconds"] = json!(30);
    bed.cluster.create(&pod.to_string()).unwrap();
    let output =
        || bed.cluster.kubectl(&["logs", "alone", "--all-containers", "--prefix"]).unwrap_or_else(|error| error);
    wait_for(LONG, "a pod with a sidecar to finish", || match bed.cluster.get("pod", "alone") {
        Some(pod) if pod["status"]["phase"] == "Succeeded" => Ok(()),
        other => Err((other, std::fmt::from_fn(|out| out.write_str(&output())))),
    });
    assert_eq!(bed.cluster.kubectl(&["logs", "alone", "--container=main"]).unwrap().trim(), expected);
    let done = bed.cluster.get("pod", "alone").unwrap();
    assert_eq!(served_by(&done), "a container of its own: requested by its label");
    bed.cluster.kubectl(&["delete", "pod", "alone"]).unwrap();

    // If the sidecar is killed, the other containers can read again after restarting.
    pod["metadata"]["name"] = "killed".into();
    pod["spec"]["restartPolicy"] = "OnFailure".into();
    let container = &mut pod["spec"]["containers"][0];
    container["command"] = json!(["sh", "-c", "while sha256sum /data/large; do sleep 0.1; done; exit 1"]);
    bed.cluster.create(&pod.to_string()).unwrap();
    let reads = |starts: u64| {
        wait_for(LONG, "a pod to read through its sidecar", || {
            let pod = bed.cluster.get("pod", "killed").unwrap_or_default();
            let restarts = pod["status"]["containerStatuses"][0]["restartCount"].as_u64();
            let output = bed.cluster.kubectl(&["logs", "killed", "--container=main"])?;
            match restarts {
                Some(now) if now >= starts && output.starts_with(expected) => Ok(()),
                _ => Err(format!("{output}\n{}", pod["status"])),
            }
        });
    };
    reads(0);
    let killed = bed.node.command("pkill").args(["-KILL", "-f", "node sidecar --claim set"]).status().unwrap();
    assert!(killed.success());
    reads(1);
    // The killed sidecar must leave nothing behind that blocks the pod's deletion.
    bed.cluster.kubectl(&["delete", "pod", "killed", "--timeout=60s"]).unwrap();

    let machine = json!({
        "apiVersion": "v1", "kind": "Node", "metadata": { "name": "virtual", "labels": { "type": "virtual-kubelet" } },
    });
    bed.cluster.create(&machine.to_string()).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let ask = |selector: Value| {
        let mut pod = with_claim("asked", "set", "true");
        pod["spec"]["nodeSelector"] = selector;
        let file = folder.path().join("pod.json");
        fs::write(&file, pod.to_string()).unwrap();
        let file = file.to_str().unwrap();
        let made = bed.cluster.kubectl(&["create", "--dry-run=server", "--output=json", "--filename", file])?;
        Ok::<_, String>(served_by(&serde_json::from_str(&made).unwrap()))
    };
    wait_for(DEADLINE, "the webhook to know about the node", || match ask(json!({ "type": "virtual-kubelet" }))? {
        by if by == "a container of its own: no machine that fits the pod has an agent" => Ok(()),
        by => Err(by),
    });
    assert_eq!(ask(json!({})).unwrap(), "the agent of its machine");
    bed.cluster.kubectl(&["delete", "node", "virtual"]).unwrap();
}

/// Checks that DataProcesses run as Jobs, whether they are created in the cluster or on the hub.
fn runs_processes(bed: &Installation, expected: &str) {
    let api = &bed.federation.api;
    let process = ["process", "brought", "--cluster", "k", "--image", BUSYBOX, "--wait", "--timeout", "90s", "--name"];
    let sum = ["--", "sh", "-c", "sha256sum /data/large"];
    let ran = api.fluvial(&[&process[..], &["sums"], &sum].concat());
    ran.unwrap();
    let refused = api.fluvial(&["op", "logs", "sums"]).unwrap_err();
    assert!(refused.contains("fluvial member grants default --jobs"), "{refused}");
    jobs_reach_secrets_only_with_a_grant(bed);
    assert_eq!(api.fluvial(&["op", "logs", "sums"]).unwrap().trim(), expected);
    let failed = api
        .fluvial(&[&process[..], &["fails"], &["--", "sh", "-c", r"printf 'a\377b\n'; exit 7"]].concat())
        .unwrap_err();
    let log = api.fluvial(&["op", "logs", "fails"]).unwrap();
    assert!(log.contains("a\u{fffd}b"), "a log that is not UTF-8: {log}");
    assert!(failed.contains("ExitCode") && failed.contains("exit code 7"), "{failed}");
    let gone = |name: &str| {
        wait_for(LONG, "a hub-created process to be deleted", || match bed.cluster.get("dataprocess", name) {
            None => Ok(()),
            Some(there) => Err(there.to_string()),
        });
    };
    api.kubectl(&["delete", "dataprocess", "sums", "fails"]).unwrap();
    gone("sums");
    gone("fails");

    // Pods cannot be paused: they are terminated, and new ones start on resume.
    let forever = ["--image", BUSYBOX, "--", "sh", "-c", "trap exit TERM; while sleep 0.2; do :; done"];
    api.fluvial(&[&["process", "brought", "--cluster", "k", "--name", "rests"], &forever[..]].concat()).unwrap();
    let run = |count: usize| {
        wait_for(LONG, "the expected number of process pods to run", || {
            let of_it = "--selector=batch.kubernetes.io/job-name=rests-processor-job";
            let runs = ["get", "pods", of_it, "--field-selector=status.phase=Running", "--output=name"];
            let pods = bed.cluster.kubectl(&runs)?;
            if pods.lines().count() == count { Ok(()) } else { Err(pods) }
        });
    };
    run(1);
    api.fluvial(&["op", "pause", "rests"]).unwrap();
    run(0);
    api.fluvial(&["op", "resume", "rests"]).unwrap();
    run(1);
    api.kubectl(&["delete", "dataprocess", "rests"]).unwrap();
    gone("rests");

    let script = json!({
        "source": "sha256sum /data/large", "image": "docker.io/local/busybox", "imageTag": "1", "command": ["sh"],
    });
    let own = |script: &Value| {
        json!({
            "apiVersion": "data.fluid.io/v1alpha1", "kind": "DataProcess", "metadata": { "name": "own" },
            "spec": { "dataset": { "name": "set", "namespace": "default", "mountPath": "/data" }, "processor": { "script": script } },
        })
    };
    // A user cannot gain privileges through the agent.
    let mut prying = script.clone();
    prying["volumes"] = json!([{ "name": "machine", "hostPath": { "path": "/" } }]);
    bed.cluster.create(&own(&prying).to_string()).unwrap();
    let refused = bed.cluster.wait_until("dataprocess", "own", "/status/phase", |phase| phase == "Failed");
    assert!(refused["status"]["message"].to_string().contains("may not access their host"), "{refused}");
    bed.cluster.kubectl(&["delete", "dataprocess", "own"]).unwrap();
    bed.cluster.create(&own(&script).to_string()).unwrap();
    wait_for(LONG, "a cluster-created process to complete", || match bed.cluster.get("dataprocess", "own") {
        Some(own) if own["status"]["phase"] == "Complete" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(bed.cluster.kubectl(&["logs", "job/own-processor-job"]).unwrap().trim(), expected);

    let mut recurring = own(&script);
    recurring["metadata"]["name"] = json!("recurring");
    recurring["spec"]["policy"] = json!("Cron");
    recurring["spec"]["schedule"] = json!("@every 2s");
    bed.cluster.create(&recurring.to_string()).unwrap();
    let runs =
        || bed.cluster.kubectl(&["get", "dataprocess", "--selector=fluvial.io/run-of=recurring", "--output=name"]);
    wait_for(LONG, "a second run after a successful one", || match bed.cluster.get("dataprocess", "recurring") {
        Some(it) if it["status"]["lastSuccessfulTime"].is_string() && runs()?.lines().count() > 1 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    bed.cluster.kubectl(&["delete", "dataprocess", "recurring"]).unwrap();
    wait_for(LONG, "its runs to be deleted", || {
        runs().and_then(|runs| if runs.is_empty() { Ok(()) } else { Err(runs) })
    });
}

fn jobs_reach_secrets_only_with_a_grant(bed: &Installation) {
    let file = bed.federation.folder().join("job.json");
    let create = |more: &Value| {
        let mut pod = json!({ "restartPolicy": "Never", "containers": [{ "name": "main", "image": BUSYBOX }] });
        pod.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let spec = json!({ "template": { "spec": pod } });
        let job = json!({ "apiVersion": "batch/v1", "kind": "Job", "metadata": { "name": "job" }, "spec": spec });
        fs::write(&file, job.to_string()).unwrap();
        bed.cluster.kubectl(&["create", "--dry-run=server", "--filename", file.to_str().unwrap(), AS_AGENT])
    };
    let with_secrets = [
        json!({ "serviceAccountName": "other" }),
        json!({ "serviceAccount": "other" }),
        json!({ "volumes": [{ "name": "keys", "secret": { "secretName": "other" } }] }),
        json!({ "volumes": [{ "name": "keys", "projected": { "sources": [{ "secret": { "name": "other" } }] } }] }),
        json!({ "initContainers": [{ "name": "first", "image": BUSYBOX, "envFrom": [{ "secretRef": { "name": "other" } }] }] }),
    ];
    for pod in &with_secrets {
        assert!(create(pod).unwrap_err().contains("fluvial member grants --jobs"), "{pod}");
    }
    bed.grant(&["default", "--jobs"]);
    for pod in &with_secrets {
        wait_for(DEADLINE, "the grant to take effect", || create(pod));
    }
}

/// Checks that a dataset can have a PVC of its namespace as its source. An unprivileged pod exports the PVC to the
/// nodes.
fn reads_a_claim(bed: &Installation) {
    let folder = "/srv/disk";
    fs::create_dir_all(bed.node.path(folder).join("models")).unwrap();
    fs::write(bed.node.path(folder).join("models/file"), "of a disk").unwrap();
    let mode = json!(["ReadWriteOnce"]);
    let size = json!({ "storage": "1Gi" });
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": "disk" },
        "spec": { "accessModes": mode, "capacity": size, "storageClassName": "", "hostPath": { "path": folder } },
    });
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": "disk" },
        "spec": { "accessModes": mode, "resources": { "requests": size }, "storageClassName": "", "volumeName": "disk" },
    });
    let objects = [volume.to_string(), claim.to_string(), mounting("claimed", "pvc://disk/models")];
    bed.cluster.apply(&objects.join("\n---\n")).unwrap();
    wait_for(LONG, "the claim to be bound as a dataset", || match bed.cluster.get("dataset", "claimed") {
        Some(set) if set["status"]["phase"] == "Bound" => Ok(()),
        other => {
            let pods = bed.cluster.kubectl(&["describe", "pods", "--selector=fluvial.io/claims-of"]);
            Err(format!("{other:?}\n{pods:?}"))
        }
    });
    bed.cluster.reader("claimed", "claimed", "file");
    bed.until_read_again("claimed", &format!("{}  /data/file", hex::encode(Sha256::digest("of a disk"))));
    bed.cluster.kubectl(&["delete", "pod", "claimed"]).unwrap();
    assert_eq!(
        wait_for(LONG, "a read through the hub", || bed.federation.api.fluvial(&["dataset", "cat", "claimed", "file"])),
        "of a disk"
    );

    // The agent's service account cannot run anything else.
    let agent = AS_AGENT;
    let other = bed.cluster.kubectl(&["create", "deployment", "other", "--image=other", agent]).unwrap_err();
    assert!(other.contains("the agent may run only its own image"), "{other}");
    bed.cluster.kubectl(&["create", "deployment", "other", "--image=other", "--replicas=0"]).unwrap();
    let other = bed.cluster.kubectl(&["delete", "deployment", "other", agent]).unwrap_err();
    assert!(other.contains("the agent changes no Deployment but its own"), "{other}");
    bed.cluster.kubectl(&["delete", "deployment", "other"]).unwrap();
    let other = bed.cluster.kubectl(&["delete", "pvc", "disk", "--dry-run=server", agent]).unwrap_err();
    assert!(other.contains("the agent changes only objects with the label"), "{other}");
    let file = bed.federation.folder().join("volume.json");
    fs::write(&file, volume.to_string().replace("\"disk\"", "\"other\"")).unwrap();
    let other =
        bed.cluster.kubectl(&["create", "--dry-run=server", "--filename", file.to_str().unwrap(), agent]).unwrap_err();
    assert!(other.contains("only volumes of the driver"), "{other}");
}

fn may_do(cluster: &Cluster, request: &[&str]) -> bool {
    cluster.kubectl(&[&["auth", "can-i", AS_AGENT], request].concat()).is_ok()
}

/// All permissions of the installation's pods.
fn privileges(cluster: &Cluster) -> BTreeSet<String> {
    let roles = ["clusterrole/fluvial-operator", "role/fluvial-member"].map(|role| {
        let role = cluster.kubectl(&["get", role, NAMESPACE, "--output=json"]).unwrap();
        granted(&serde_json::from_str(&role).unwrap())
    });
    roles.into_iter().flatten().collect()
}

/// A dataset with one mount.
fn mounting(name: &str, point: &str) -> String {
    let object = |kind: &str, spec: Value| json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": kind, "metadata": { "name": name }, "spec": spec });
    let mounts = json!([{ "mountPoint": point, "name": "all", "path": "/" }]);
    [object("Dataset", json!({ "mounts": mounts })), object("AlluxioRuntime", json!({ "replicas": 1 }))]
        .map(|object| object.to_string())
        .join("\n---\n")
}

/// A Fluid-style Dataset that uses a cluster Secret.
pub(super) fn dataset(name: &str, store: &Minio) -> String {
    let key = |name: &str| json!({ "name": name, "valueFrom": { "secretKeyRef": { "name": "store", "key": name } } });
    let dataset = json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset", "metadata": { "name": name },
        "spec": { "mounts": [{
            "mountPoint": "s3://data/", "name": "data", "path": "/",
            "options": { "endpoint": store.endpoint, "region": Minio::REGION },
            "encryptOptions": [key("access_key_id"), key("secret_access_key")],
        }] },
    });
    let runtime = json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "AlluxioRuntime", "metadata": { "name": name },
        "spec": { "replicas": 1 },
    });
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "store" },
        "stringData": { "access_key_id": store.access_key, "secret_access_key": store.secret_key },
    });
    [secret, dataset, runtime].map(|object| object.to_string()).join("\n---\n")
}
