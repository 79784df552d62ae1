//! The Kubernetes test clusters: real pods on real nodes, many pods on fake nodes, and complete cleanup.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use fluvial_tests::federation::{DEADLINE, stdout_of};
use fluvial_tests::kubernetes::{BUSYBOX, Cluster, Image, Node};
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

fn pod(name: &str, container: &Value, volumes: &Value) -> String {
    let mut container = container.clone();
    container["name"] = json!("main");
    let spec = json!({ "containers": [container], "volumes": volumes, "restartPolicy": "Never" });
    json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name }, "spec": spec }).to_string()
}

/// Waits until a pod is in `phase`. Panics with the node's logs on timeout.
#[track_caller]
fn wait_for_phase(cluster: &Cluster, node: &Node, name: &str, phase: &str) {
    wait_for(DEADLINE, &format!("pod {name} to be {phase}"), || {
        let found = cluster.get("pod", name).unwrap_or(Value::Null);
        if found["status"]["phase"] == phase { Ok(()) } else { Err(format!("{}\n{}", found["status"], node.logs())) }
    });
}

/// Waits until a pod's log is `expected`. A pod is `Running` before it has printed anything.
#[track_caller]
fn wait_for_log(cluster: &Cluster, name: &str, expected: &str) {
    wait_for(DEADLINE, &format!("pod {name} to log {expected:?}"), || match cluster.kubectl(&["logs", name]) {
        Ok(log) if log == expected => Ok(()),
        other => Err(other),
    });
}

/// The kernel's id of a namespace, such as `net:[4026532177]`, as seen by `command`.
fn namespace(mut command: Command, kind: &str) -> String {
    stdout_of(command.arg(format!("/proc/self/ns/{kind}")).output().unwrap()).unwrap().trim().to_owned()
}

/// Processes and mounts of this machine that have to do with any of `places`: namespaces, control groups and folders.
fn traces(places: &[String]) -> Vec<String> {
    let ours = |text: &str| places.iter().any(|place| text.contains(place.as_str()));
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    let mut found: Vec<String> = mounts.lines().filter(|line| ours(line)).map(str::to_owned).collect();
    for process in std::fs::read_dir("/proc").unwrap().map(|entry| entry.unwrap().path()) {
        let link = |name: &str| std::fs::read_link(process.join(name)).unwrap_or_default().display().to_string();
        let text = |name: &str| std::fs::read_to_string(process.join(name)).unwrap_or_default().replace('\0', " ");
        let about = [link("ns/net"), link("ns/pid"), text("cgroup"), text("cmdline")].join(" ");
        if ours(&about) {
            found.push(about);
        }
    }
    found
}

#[test]
fn pod_runs_on_a_real_node_and_is_cleaned_up() {
    let mut cluster = Cluster::start();
    let node = cluster.node("one");

    // Check that `kubectl logs` and `kubectl exec` work, and that a pod reaches the API server by its DNS name.
    let command = json!(["sh", "-c", "echo from the pod; sleep 1000000"]);
    cluster.create(&pod("real", &json!({ "image": BUSYBOX, "command": command }), &json!([]))).unwrap();
    wait_for_phase(&cluster, &node, "real", "Running");
    wait_for_log(&cluster, "real", "from the pod\n");
    assert_eq!(cluster.kubectl(&["exec", "real", "--", "hostname"]).unwrap(), "real\n");
    let connect = "nc -w 5 kubernetes.default.svc $KUBERNETES_SERVICE_PORT </dev/null";
    // A ready node does not imply that kube-proxy and CoreDNS have synced.
    wait_for(DEADLINE, "the pod to reach the API server", || {
        cluster.kubectl(&["exec", "real", "--", "sh", "-c", connect])
    });

    // Build an image from a host binary.
    node.import("uname", &Image::of(Path::new("/bin/uname")));
    let container = json!({ "image": "docker.io/local/uname:1", "args": ["--nodename"] });
    cluster.create(&pod("own", &container, &json!([]))).unwrap();

    // A privileged pod's mount under the kubelet directory propagates to the node and the test.
    let folder = "/var/lib/kubelet/plugins/test";
    let container = json!({
        "image": BUSYBOX, "securityContext": { "privileged": true },
        "command": ["sh", "-c", format!("mkdir {folder}/disk && mount -t tmpfs disk {folder}/disk && echo seen >{folder}/disk/file && sleep 1000000")],
        "volumeMounts": [{ "name": "plugin", "mountPath": folder, "mountPropagation": "Bidirectional" }],
    });
    let volumes = json!([{ "name": "plugin", "hostPath": { "path": folder, "type": "DirectoryOrCreate" } }]);
    cluster.create(&pod("plugin", &container, &volumes)).unwrap();
    wait_for_phase(&cluster, &node, "plugin", "Running");
    let seen = node.path(folder).join("disk/file");
    wait_for(DEADLINE, "the plugin's mount", || match std::fs::read_to_string(&seen) {
        Ok(text) if text == "seen\n" => Ok(()),
        other => Err(other),
    });
    wait_for_phase(&cluster, &node, "own", "Succeeded");
    assert_eq!(cluster.kubectl(&["logs", "own"]).unwrap(), "own\n");

    let servers = namespace(cluster.network.command(1, "readlink"), "net");
    let places = ["net", "pid"].map(|kind| namespace(node.command("readlink"), kind));
    let group = format!("fluvial-{}", node.address);
    let mut places: Vec<String> = places.into_iter().chain([servers, group]).collect();
    places.push(cluster.kubeconfig.parent().unwrap().display().to_string());
    assert!(traces(&places).len() > 10, "the servers and the node should be found: {:?}", traces(&places));
    drop(node);
    drop(cluster);
    assert_eq!(traces(&places), Vec::<String>::new());
}

#[test]
fn pods_spread_over_the_zones_of_fake_nodes() {
    let mut cluster = Cluster::start();
    cluster.fake_nodes(48, &["a", "b", "c", "d"]);
    let labels = json!({ "app": "many" });
    let spread = json!([{
        "maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": { "matchLabels": labels },
    }]);
    let spec = json!({
        "containers": [{ "name": "main", "image": "none" }], "tolerations": [{ "operator": "Exists" }],
        "topologySpreadConstraints": spread,
    });
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "many" },
        "spec": { "replicas": 200, "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": spec } },
    });
    cluster.create(&deployment.to_string()).unwrap();
    cluster.wait_until("deployment", "many", "/status/readyReplicas", |ready| ready == 200);

    let zone = r"{range .items[*]}{.metadata.name}={.metadata.labels.topology\.kubernetes\.io/zone} {end}";
    let nodes = cluster.kubectl(&["get", "nodes", &format!("--output=jsonpath={zone}")]).unwrap();
    let zone_of: BTreeMap<_, _> = nodes.split_whitespace().filter_map(|node| node.split_once('=')).collect();
    let pods = cluster.kubectl(&["get", "pods", "--output=jsonpath={.items[*].spec.nodeName}"]).unwrap();
    let mut pods_in: BTreeMap<&str, usize> = BTreeMap::new();
    for node in pods.split_whitespace() {
        *pods_in.entry(zone_of[node]).or_default() += 1;
    }
    assert_eq!(pods_in, BTreeMap::from([("a", 50), ("b", 50), ("c", 50), ("d", 50)]));
}

#[test]
fn two_clusters_do_not_disturb_each_other() {
    let start = |word: &'static str| {
        move || {
            let mut cluster = Cluster::start();
            let node = cluster.node("same");
            let command = json!(["sh", "-c", format!("echo {word}; sleep 1000000")]);
            cluster.create(&pod("same", &json!({ "image": BUSYBOX, "command": command }), &json!([]))).unwrap();
            wait_for_phase(&cluster, &node, "same", "Running");
            (cluster, node)
        }
    };
    let (one, other) = std::thread::scope(|scope| {
        let one = scope.spawn(start("one"));
        let other = scope.spawn(start("other"));
        (one.join().unwrap(), other.join().unwrap())
    });
    wait_for_log(&one.0, "same", "one\n");
    wait_for_log(&other.0, "same", "other\n");
    drop(one);
    assert_eq!(other.0.kubectl(&["exec", "same", "--", "hostname"]).unwrap(), "same\n");
}
