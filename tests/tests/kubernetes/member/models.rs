//! A pod that names its models in an annotation.

use std::fs;

use fluvial_tests::federation::DEADLINE;
use fluvial_tests::kubernetes::{BUSYBOX, Member};
use fluvial_tests::wait::wait_for;
use serde_json::json;

/// Finds a file of each model as Hugging Face's libraries do.
const SCRIPT: &str = "cd $HF_HUB_CACHE; for model in models--acme--placed models--acme--local; do \
                      cat $model/snapshots/`cat $model/refs/main`/note; done; echo offline=$HF_HUB_OFFLINE";

/// Checks that a pod without volumes gets two models: version 2 of the hub's dataset `models`, which must be placed in
/// the cluster with the file `note`, and a Dataset of the cluster.
pub(super) fn pod_finds_its_models_by_name(member: &Member) {
    let cluster = &member.cluster;
    member.federation.api.run("dataset annotate models --model acme/placed");
    let folder = member.federation.folder().join("local-model");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("note"), "local\n").unwrap();
    let dataset = json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset",
        "metadata": { "name": "local", "annotations": { "fluvial.io/model": "acme/local" } },
        "spec": { "mounts": [{ "mountPoint": format!("local://{}", folder.display()), "name": "all", "path": "/" }] },
    });
    cluster.apply(&dataset.to_string()).unwrap();
    cluster.apply("{apiVersion: data.fluid.io/v1alpha1, kind: AlluxioRuntime, metadata: {name: local}}").unwrap();

    // Returns the new pod's name. The webhook fails open, so a pod may come through unchanged on a busy machine.
    let create = |namespace: &str| {
        let annotations = json!({ "fluvial.io/models": "acme/placed@2,acme/local" });
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "generateName": "server-", "namespace": namespace, "annotations": annotations },
            "spec": {
                "restartPolicy": "Never", "securityContext": { "runAsUser": 1000 },
                "containers": [{
                    "name": "main", "image": BUSYBOX, "command": ["sh", "-c", SCRIPT],
                    "securityContext": { "readOnlyRootFilesystem": true },
                }],
            },
        });
        let created = cluster.create(&pod.to_string())?;
        Ok::<_, String>(created.trim().trim_start_matches("pod/").trim_end_matches(" created").to_owned())
    };
    let name = wait_for(DEADLINE, "the pod to be admitted with its models", || {
        let name = create("default")?;
        let pod = cluster.get("pod", &name).unwrap();
        if pod["spec"]["containers"][0]["env"].is_array() { Ok(name) } else { Err(pod.to_string()) }
    });
    wait_for(2 * DEADLINE, "the pod to read its models", || match cluster.kubectl(&["logs", &name]) {
        Ok(log) if log == "second\nlocal\noffline=1\n" => Ok(()),
        other => Err((other, cluster.kubectl(&["describe", "pod", &name]))),
    });
    wait_for(DEADLINE, "a pod of another namespace to be refused", || match create("kube-public") {
        Err(refusal) if refusal.contains("no Bound Dataset of this namespace") => Ok(()),
        other => Err(other),
    });
    cluster.kubectl(&["delete", "pod", &name]).unwrap();
    cluster.kubectl(&["delete", "dataset", "local"]).unwrap();
}
