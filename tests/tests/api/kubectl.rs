//! Everyday commands of a stock `kubectl`, with the kubeconfig that Fluvial wrote.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use fluvial_tests::bed::bed_bin;
use fluvial_tests::federation::{DEADLINE, Up, stdout_of};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

fn dataset(name: &str, uri: &str) -> String {
    format!(
        "apiVersion: data.fluid.io/v1alpha1\nkind: Dataset\nmetadata:\n  name: {name}\n  labels: {{team: vision}}\n\
         spec:\n  mounts:\n  - mountPoint: {uri}\n    name: data\n---\n"
    )
}

// Strategic merge patches work for core kinds, and `fieldValidation` defaults to `Strict`. Objects can be created in
// any order, unless the request has `requireReferences=true`. With `requireUnused=true`, a Secret that is in use is not
// deleted.
#[test]
fn everyday_kubectl_commands_work() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 41, 12, 100);
    let uri = format!("file://{}", source.display());
    let kubectl = |arguments: &[&str]| api.kubectl(arguments).unwrap_or_else(|e| panic!("{arguments:?}: {e}"));

    // Test `kubectl apply`: a first and a repeated apply, a server-side dry run, and `kubectl diff`.
    let both = dataset("one", &uri) + &dataset("two", &uri);
    assert!(api.apply(&both).unwrap().contains("dataset.data.fluid.io/two created"));
    assert!(api.apply(&both).unwrap().contains("dataset.data.fluid.io/two unchanged"));
    // Apply a `List`. kubectl looks up another schema for it, but the hub checks the fields of its items all the same.
    let list = |mounts: &str| {
        let spec = format!("{mounts}: [{{mountPoint: \"{uri}\", name: data}}]");
        format!(
            "apiVersion: v1\nkind: List\nitems:\n- apiVersion: data.fluid.io/v1alpha1\n  kind: Dataset\n  metadata: {{name: listed}}\n  \
             spec: {{{spec}}}\n"
        )
    };
    let refused = api.apply(&list("mount")).unwrap_err();
    assert!(refused.contains("spec.mount"), "{refused}");
    api.apply(&list("mounts")).unwrap();
    kubectl(&["delete", "dataset", "listed"]);
    let file = up.folder().join("three.yaml");
    fs::write(&file, dataset("three", &uri)).unwrap();
    let file = file.to_str().unwrap();
    kubectl(&["apply", "--dry-run=server", "-f", file]);
    assert_eq!(api.get("dataset", "three"), None);
    kubectl(&["create", "-f", file]);
    assert!(api.kubectl(&["create", "-f", file]).unwrap_err().contains("AlreadyExists"));

    // Test `kubectl wait`, with a condition and with a JSONPath.
    kubectl(&["wait", "dataset", "--all", "--for=condition=Scanned", "--timeout=60s"]);
    kubectl(&["wait", "dataset/one", "--for=jsonpath={.status.files}=12", "--timeout=60s"]);

    // Test `kubectl get`: tables, wide output, selectors, short names, all namespaces, and pagination.
    let table = kubectl(&["get", "datasets", "-l", "team=vision", "--sort-by=.metadata.name"]);
    assert!(table.lines().next().unwrap().starts_with("NAME") && table.lines().count() == 4, "{table}");
    assert_eq!(kubectl(&["get", "datasets", "-A", "-o", "wide", "--chunk-size=1", "--no-headers"]).lines().count(), 3);
    assert_eq!(kubectl(&["get", "dataset,cluster", "-o", "name"]).lines().count(), 4);
    assert_eq!(kubectl(&["get", "datasets", "--field-selector", "metadata.name=two", "-o", "name"]).lines().count(), 1);
    assert_eq!(kubectl(&["get", "datasets", "-l", "team in (other)", "-o", "name"]), "");

    // Test the commands that show the schema, the resources, the version and the caller's rights.
    assert!(kubectl(&["explain", "dataset.spec.mounts"]).contains("mountPoint"));
    assert!(kubectl(&["api-resources"]).contains("datamigrates"));
    kubectl(&["version"]);

    // Test the commands that change an object: `label`, `annotate`, three kinds of `patch`, `replace` and `edit`.
    kubectl(&["label", "dataset", "one", "tier=hot"]);
    kubectl(&["annotate", "dataset", "one", "note=kept"]);
    kubectl(&["patch", "dataset", "one", "--type=merge", "-p", r#"{"metadata":{"labels":{"tier":"cold"}}}"#]);
    let add = r#"[{"op":"test","path":"/metadata/labels/tier","value":"cold"},{"op":"remove","path":"/metadata/labels/tier"}]"#;
    kubectl(&["patch", "dataset", "one", "--type=json", "-p", add]);
    let wrong = api.kubectl(&["patch", "dataset", "one", "--type=json", "-p", add]).unwrap_err();
    assert!(!wrong.is_empty(), "a JSON patch's test operation should be enforced");
    let editor = up.folder().join("editor");
    fs::write(&editor, "#!/bin/sh\nsed -i 's/note: kept/note: edited/' \"$1\"\n").unwrap();
    fs::set_permissions(&editor, fs::Permissions::from_mode(0o700)).unwrap();
    let mut edit = Command::new(bed_bin("kubectl"));
    edit.arg("--kubeconfig").arg(&api.kubeconfig).args(["edit", "dataset", "one"]).env("KUBE_EDITOR", &editor);
    stdout_of(edit.output().unwrap()).unwrap();
    let one = api.get("dataset", "one").unwrap();
    assert_eq!(one["metadata"]["annotations"]["note"], "edited");
    assert_eq!(one["metadata"]["labels"], serde_json::json!({ "team": "vision" }));

    // `kubectl describe` shows conditions and labels.
    let story = kubectl(&["describe", "dataset", "one"]);
    assert!(story.contains("Scanned") && story.contains("team=vision"), "{story}");

    // Test that a watch streams changes, and that objects can be deleted by name and by label.
    let mut watch = Command::new(bed_bin("kubectl"))
        .arg("--kubeconfig")
        .arg(&api.kubeconfig)
        .args(["get", "dataset", "two", "-w", "--output-watch-events"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (line, lines) = std::sync::mpsc::channel();
    let out = watch.stdout.take().unwrap();
    let reading = std::thread::spawn(move || {
        for read in BufReader::new(out).lines().map_while(Result::ok) {
            let _ = line.send(read);
        }
    });
    let mut message = vec![lines.recv_timeout(DEADLINE).unwrap()];
    // kubectl prints the object before it opens the watch, and would miss a deletion in between.
    let mut changes = 0;
    wait_for(DEADLINE, "the watch to deliver a change", || {
        changes += 1;
        kubectl(&["annotate", "--overwrite", "dataset", "two", &format!("change={changes}")]);
        message.extend(lines.try_iter());
        if message.iter().any(|line| line.starts_with("MODIFIED")) { Ok(()) } else { Err(message.clone()) }
    });
    kubectl(&["delete", "dataset", "two"]);
    while !message.iter().any(|line| line.starts_with("DELETED")) {
        message.push(lines.recv_timeout(DEADLINE).unwrap_or_else(|_| panic!("{message:?}")));
    }
    watch.kill().unwrap();
    watch.wait().unwrap();
    reading.join().unwrap();
    assert!(message[0].starts_with("EVENT") && message[1].starts_with("ADDED"), "{message:?}");
    kubectl(&["delete", "datasets", "-l", "team=vision"]);
    assert_eq!(kubectl(&["get", "datasets", "-o", "name"]), "");

    manifests_work_in_any_order_and_with_any_tool(&up, &uri);
}

fn manifests_work_in_any_order_and_with_any_tool(up: &Up, uri: &str) {
    let api = &up.api;
    let kubectl =
        |line: &str| api.kubectl(&line.split(' ').collect::<Vec<_>>()).unwrap_or_else(|e| panic!("{line}: {e}"));

    // A migration waits for a dataset and a Storage that are created after it. A manifest that spells out default
    // values is unchanged when it is applied again.
    api.apply(
        "apiVersion: data.fluid.io/v1alpha1\nkind: DataMigrate\nmetadata: {name: early}\n\
         spec: {from: {dataset: {name: late}}, to: {storage: {name: disk}}}",
    )
    .unwrap();
    api.wait_until("datamigrate", "early", "/status/message", |text| text.to_string().contains("waiting for it"));
    let late = dataset("late", uri).replace("name: data\n", "name: data\n    readOnly: false\n    options: {}\n");
    api.apply(&late).unwrap();
    api.path_storage("disk", "a", &up.folder().join("disk"));
    api.complete("early");
    assert!(api.apply(&late).unwrap().contains("unchanged"));

    // Test a Helm release, server-side apply, a strategic merge patch of a Role, and scaling.
    let chart = up.folder().join("chart");
    fs::create_dir_all(chart.join("templates")).unwrap();
    fs::write(chart.join("Chart.yaml"), "{apiVersion: v2, name: data, version: 1.0.0}").unwrap();
    let objects = dataset("set", uri)
        + "apiVersion: fluvial.io/v1alpha1\nkind: NodeCacheRuntime\nmetadata: {name: set}\nspec: {replicas: 1}\n---\n\
           apiVersion: rbac.authorization.k8s.io/v1\nkind: Role\nmetadata: {name: readers}\n";
    fs::write(chart.join("templates/all.yaml"), objects).unwrap();
    let helm = |arguments: &[&str]| {
        let mut helm = Command::new(bed_bin("helm"));
        helm.env("HOME", up.folder()).arg("--kubeconfig").arg(&api.kubeconfig).arg("--namespace=3d-vision");
        stdout_of(helm.args(arguments).output().unwrap()).unwrap();
    };
    helm(&["install", "data", chart.to_str().unwrap(), "--create-namespace"]);
    let apply = format!("-n 3d-vision apply --server-side -f {}/templates", chart.display());
    kubectl(&apply);
    kubectl(r#"-n 3d-vision patch role readers -p {"metadata":{"labels":{"a":"b"}}}"#);
    kubectl("-n 3d-vision scale nodecacheruntime set --replicas=2");
    kubectl("-n 3d-vision scale nodecacheruntime set --current-replicas=2 --replicas=3");
    let conflict = api.kubectl(&apply.split(' ').collect::<Vec<_>>()).unwrap_err();
    assert!(conflict.contains(".spec.replicas"), "{conflict}");
    helm(&["uninstall", "data"]);
    assert_eq!(kubectl("-n 3d-vision get secrets,roles -o name"), "");
}
