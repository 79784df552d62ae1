//! Runs the flow of `deploy/examples/training.yaml` in a real Kubernetes cluster, whose pods read the training texts
//! and write a model.

use fluvial_tests::federation::DEADLINE;
use fluvial_tests::kubernetes::{Image, Installation};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

const TRAINING: &str = include_str!("../../../deploy/examples/training.yaml");
const PYTHON: &str = "docker.io/local/python:1";

// A DataProcess that is created in the cluster can recur only on a schedule or on `SourceChanged`, and a crash of the
// agent can start two runs for one event.
#[test]
fn training_example_runs_in_pods_and_writes_back_its_output() {
    let mut bed = Installation::prepare();
    bed.node.import("python", &Image::python());
    bed.federation.add_member("onprem");
    bed.join("lab").unwrap();
    bed.grant(&["default", "--jobs"]);

    let store = Minio::start_at(&bed.cluster.network.address(0));
    store.create_bucket("corpus");
    store.create_bucket("lab");
    store.put_object("corpus", "books/one", b"the cat sat on the mat and the cat slept");
    store.put_object("corpus", "letters/two", b"on the mat the cat dreamed");
    // Replace the example's HDFS source by a bucket, because pods cannot reach the test's HDFS on the host's loopback
    // address.
    let letters = "      options: { user_name: hdfs }\n";
    let books = TRAINING.split_once("      path: /books\n").and_then(|(_, rest)| rest.split_once("    - mountPoint"));
    let (keys, _) = books.expect("the books mount should have credentials");
    let example = TRAINING
        .replace("webhdfs://namenode.example.org:9870/letters", "s3://corpus/letters")
        .replace(letters, keys)
        .replace("image: python:3", &format!("image: {PYTHON}"));
    let api = &bed.federation.api;
    api.apply(&store.fill_in(&example)).unwrap();
    let ended = api.fluvial(&["op", "wait", "training", "--timeout", "150s"]);
    let steps = api.fluvial(&["flow", "get", "training"]).unwrap();
    let log = api.fluvial(&["op", "logs", "training-train"]);
    ended.unwrap_or_else(|error| panic!("{error}\n{steps}\n{log:?}"));
    assert!(steps.contains("all 5 steps have succeeded"), "{steps}");

    let log = log.unwrap();
    assert!(log.contains("books/one 10 words") && log.contains("letters/two 6 words"), "{log}");
    assert_eq!(api.get("dataprocess", "training-train").unwrap()["status"]["result"], "2");
    let learned = json!({ "on": { "the": 2 }, "the": { "cat": 3, "mat": 2 } });
    let kept = store
        .keys("corpus")
        .into_iter()
        .find(|key| key.ends_with("pairs.json"))
        .expect("the model should be copied back");
    for (bucket, key) in [("lab", "models/pairs.json"), ("corpus", &kept)] {
        let model: Value = serde_json::from_slice(&store.get_object(bucket, key)).unwrap();
        assert_eq!(model, learned, "{bucket}/{key}");
    }
    wait_for(DEADLINE, "the hub to see the files that pods wrote", || {
        let files = api.get("dataset", "models").unwrap()["status"]["files"].clone();
        if files == 1 { Ok(()) } else { Err(files) }
    });
    uses_the_sdk_in_a_pod(&bed);
}

/// Checks that the Python SDK works in a pod: it signs in with a mounted Secret, reads its volume, and runs a function
/// in another pod.
fn uses_the_sdk_in_a_pod(bed: &Installation) {
    let kubeconfig = format!("--from-file=kubeconfig={}", bed.federation.api.kubeconfig.display());
    bed.cluster.kubectl(&["create", "secret", "generic", "hub", &kubeconfig]).unwrap();
    let container = json!({
        "name": "main", "image": PYTHON, "env": [{ "name": "PYTHONPATH", "value": "/sdk" }],
        "args": ["-c", include_str!("../../../sdk/python/tests/in_pod.py"), PYTHON],
        "volumeMounts": [{ "name": "data", "mountPath": "/data" }, { "name": "hub", "mountPath": "/var/run/secrets/fluvial.io" }],
    });
    let volumes = json!([
        { "name": "data", "persistentVolumeClaim": { "claimName": "corpus" } },
        { "name": "hub", "secret": { "secretName": "hub" } },
    ]);
    let spec = json!({ "restartPolicy": "Never", "containers": [container], "volumes": volumes });
    let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "sdk" }, "spec": spec });
    bed.cluster.create(&pod.to_string()).unwrap();
    bed.cluster
        .wait_long(3 * DEADLINE, "pod", "sdk", "/status/phase", |phase| phase == "Succeeded" || phase == "Failed");
    assert_eq!(bed.cluster.kubectl(&["logs", "sdk"]).unwrap(), "/data/books/one\nCounter({'the': 2, 'cat': 1})\n");
}
