//! Deployment tools against a hub: what they wait for, own and prune, and the files that `fluvial apply` reads.

mod argo;
mod fixture;
mod tools;

use std::fs;
use std::process::Command;

use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::status::readiness;
use fluvial_tests::bed::bed_bin;
use fluvial_tests::federation::{Up, stdout_of};
use serde_json::{Value, json};

use self::fixture::{broken, condition, healthy, in_folder, piped, start};

/// Installs or upgrades a release of one manifest, and waits.
fn helm(up: &Up, release: &str, manifest: &str) -> Result<String, String> {
    let chart = up.folder().join(format!("charts/{release}"));
    fs::create_dir_all(chart.join("templates")).unwrap();
    fs::write(chart.join("Chart.yaml"), "{apiVersion: v2, name: data, version: 1.0.0}").unwrap();
    fs::write(chart.join("templates/all.yaml"), manifest).unwrap();
    let mut helm = Command::new(bed_bin("helm"));
    helm.env("HOME", up.folder()).arg("--kubeconfig").arg(&up.api.kubeconfig).args(["upgrade", "--install", release]);
    stdout_of(helm.arg(chart).args(["--take-ownership", "--wait", "--timeout=100s"]).output().unwrap())
}

// Statuses have `observedGeneration` and the conditions that kstatus reads, so Helm waits for what is not ready and
// fails on what is broken.
//
// A Storage is tested after each change of its spec, until it passes or reports `CannotDelete`; `fluvial storage check`
// tests it again. While a Dataset serves a version of an earlier spec, only its conditions have an
// `observedGeneration`.
// A runtime is ready when its Dataset and engine are, and stalled with its Dataset. A DatasetMount is ready when
// `Mounted`, and stalled when `Failed`. A CacheLocation is ready when `Ready` or `OnDemand`, and stalled when `Failed`
// or `Partial`. A BackupRepository is ready once it has been opened, and stalled if it cannot be opened or is damaged.
// A Quota, SourceHook or ThinRuntimeProfile is ready once it is stored.
#[test]
fn helm_and_argo_cd_pass_what_is_ready_and_nothing_else() {
    let up = start();
    let api = &up.api;
    let cluster = "apiVersion: fluvial.io/v1alpha1\nkind: Cluster\nmetadata: {name: a}\nspec: {maxOperations: 4}\n";
    helm(&up, "good", &format!("{}---\n{cluster}", healthy(&up))).unwrap();

    // Helm has waited for the release, so the cache must be ready and the migration complete by now.
    assert_eq!(api.get("cachelocation", "set.a").unwrap()["status"]["phase"], "Ready");
    assert_eq!(condition(&api.get("datamigrate", "copy").unwrap(), "Complete")["status"], "True");
    let mut kinds = 0;
    for info in KINDS.iter().map(|kind| &kind.info).filter(|info| readiness::applies_to(info.kind)) {
        let list = api.read(&format!("/apis/{}/{}", info.api_version(), info.plural)).unwrap();
        let list: Value = serde_json::from_str(&list).unwrap();
        // Ignore the DatasetMounts that are created for jobs, because they are temporary.
        let is_lasting = |object: &&Value| info.kind != "DatasetMount" || object["metadata"]["name"] == "here";
        let objects: Vec<_> = list["items"].as_array().unwrap().iter().filter(is_lasting).collect();
        kinds += usize::from(!objects.is_empty());
        for object in objects {
            assert_eq!(condition(object, "Ready")["status"], "True", "{object}");
            assert_eq!(object["status"]["observedGeneration"], object["metadata"]["generation"], "{object}");
            assert_eq!(argo::health(object).0, "Healthy", "{object}");
        }
    }
    assert_eq!(kinds, 13);
    assert_eq!(argo::health(&api.get("link", "wan").unwrap()).0, "Healthy");

    // Helm fails with the reason, long before its timeout.
    std::thread::scope(|scope| {
        for (kind, manifest, expected) in broken(&up) {
            let up = &up;
            scope.spawn(move || {
                let error = helm(up, kind, &manifest).unwrap_err();
                let object = up.api.get(kind, "bad").unwrap();
                let (health, message) = argo::health(&object);
                assert!(health == "Degraded" && message.contains(expected), "{object}");
                assert!(error.contains("Failed") && !error.contains("deadline"), "{kind}: {error}");
            });
        }
    });

    api.kubectl(&["patch", "dataload/nightly", "--type=merge", r#"--patch={"spec":{"pause":true}}"#]).unwrap();
    let paused = api.wait_until("dataload", "nightly", "/status/observedGeneration", |seen| seen == 2);
    assert_eq!(argo::health(&paused).0, "Suspended");

    // A new Cluster must not become Ready from the heartbeats of a deleted cluster that had the same name.
    api.kubectl(&["delete", "datasetmount/here", "placement/near", "cluster/a"]).unwrap();
    api.apply(cluster).unwrap();
    let again = api.wait_until("cluster", "a", "/status/observedGeneration", |seen| seen == 1);
    assert_eq!((&again["status"]["state"], argo::health(&again).0.as_str()), (&json!("Pending"), "Progressing"));
}

// The steps of a flow do not inherit the labels of deployment tools, so these tools do not prune them.
//
// Owners of fields are tracked for the latest 32 managers, and not in the status. A list counts as one field, except
// for finalizers and owner references, to which an apply only adds.
#[test]
fn kubectl_owns_and_prunes_as_on_kubernetes() {
    let up = start();
    let api = &up.api;
    let kubectl = |line: &str, manifest: &str| {
        let mut kubectl = Command::new(bed_bin("kubectl"));
        kubectl.env("KUBECTL_APPLYSET", "true").arg("--kubeconfig").arg(&api.kubeconfig).args(line.split(' '));
        stdout_of(piped(&mut kubectl, in_folder(&up, manifest).as_bytes()))
            .unwrap_or_else(|error| panic!("{line}: {error}"))
    };
    let dataset = |more: &str| {
        format!(
            "apiVersion: data.fluid.io/v1alpha1\nkind: Dataset\nmetadata: {{name: set}}\n\
             spec: {{mounts: [{{mountPoint: 'file://FOLDER/source', name: data, readOnly: false}}], {more}}}\n"
        )
    };

    // A flow waits for its dataset, and applying it again does not prune its step.
    let flow = "apiVersion: fluvial.io/v1alpha1\nkind: DataFlow\nmetadata: {name: f, labels: {team: vision}}\n\
                spec: {steps: [{name: s, kind: DataProcess, spec: {dataset: {name: set, mountPath: 'FOLDER/job'}, \
                processor: {script: {command: [sh], source: 'true'}}}}]}\n---\n\
                apiVersion: data.fluid.io/v1alpha1\nkind: DataProcess\nmetadata: {name: other}\n\
                spec: {dataset: {name: set, mountPath: 'FOLDER/other'}, processor: {script: {command: [sh], source: 'true'}}}\n";
    let prune = "apply --server-side --prune --applyset=flows -n default -f -";
    kubectl(prune, flow);
    let step =
        api.wait_until("dataprocess", "f-s", "/status/message", |text| text.to_string().contains("waiting for it"));
    assert_eq!(step["metadata"]["labels"], json!({ "team": "vision", "fluvial.io/step-of": "f" }));
    assert!(!kubectl(prune, flow).contains("pruned"));
    kubectl("apply -f -", &dataset("accessModes: [ReadWriteMany]"));
    kubectl("wait dataflow/f dataprocess/other --for=condition=Ready --timeout=60s", "");
    assert_eq!(kubectl("get all --field-selector=status.phase=Complete -o name", "").lines().count(), 3);

    // Switch from client-side to server-side apply, with a manifest that omits `accessModes`.
    kubectl("apply --server-side -f -", &dataset("tolerations: []"));
    kubectl("wait dataset/set --for=condition=Ready --timeout=60s", "");
    let spec = &api.get("dataset", "set").unwrap()["spec"];
    assert_eq!(
        [&spec["accessModes"], &spec["tolerations"], &spec["mounts"][0]["readOnly"]],
        [&Value::Null, &json!([]), &json!(false)]
    );

    // Transfer the ownership of a label to the server-side applier. Its next apply omits the label, and so removes it.
    kubectl("label dataset/set by=hand", "");
    let owners: Value = serde_json::from_str(&kubectl("get dataset/set --show-managed-fields -o json", "")).unwrap();
    let mut owners = owners["metadata"]["managedFields"].clone();
    assert!(!owners.to_string().contains("asWritten") && owners[1]["manager"] == "kubectl-label", "{owners}");
    owners[0]["fieldsV1"]["f:metadata"] = json!({ "f:labels": { ".": {}, "f:by": {} } });
    let patch = json!([{ "op": "replace", "path": "/metadata/managedFields", "value": [owners[0]] }]);
    kubectl(&format!("patch dataset/set --type=json --patch={patch}"), "");
    kubectl("apply --server-side -f -", &dataset(""));
    assert_eq!(api.get("dataset", "set").unwrap()["metadata"]["labels"], Value::Null);

    // An object that was read from the hub can be written back unchanged, and tables show sizes in units such as MiB.
    kubectl(
        "create -f -",
        "apiVersion: fluvial.io/v1alpha1\nkind: SourceHook\nmetadata: {name: h}\nspec: {tokenSecretRef: {name: s, key: k}}",
    );
    kubectl("replace -f -", &kubectl("get sourcehook/h -o json", ""));
    assert!(kubectl("get clusters", "").contains("iB"));

    // Deleting a Dataset also deletes its runtime, and deleting both explicitly is not an error.
    let both = dataset("") + "---\napiVersion: fluvial.io/v1alpha1\nkind: NodeCacheRuntime\nmetadata: {name: set}\n";
    for deleted in [&both, &dataset("")] {
        kubectl("apply --server-side -f -", &both);
        kubectl("delete -f -", deleted);
        assert_eq!(api.get("nodecacheruntime", "set"), None);
    }

    manifests_are_read_as_kubectl_reads_them(&up);
}

fn manifests_are_read_as_kubectl_reads_them(up: &Up) {
    let fluvial = |line: &str, input: &[u8]| {
        let output = piped(up.api.command().args(line.split(' ')), input);
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let storage = "\u{feff}apiVersion: fluvial.io/v1alpha1\nkind: Storage\nmetadata: {name: s, namespace: overlay}\n\
                   spec: {cluster: a, uri: 'file://FOLDER/s', capacityBytes: 1e12}\n";
    let placement = "\u{feff}apiVersion: fluvial.io/v1alpha1\nkind: Placement\n\
                     metadata: {name: p, namespace: default, labels: {cache: on}}\n\
                     spec: {datasets: {names: [x]}, clusters: {count: 1.0}, pinned: yes}\n";
    let both = in_folder(up, &format!("{storage}---\n{placement}"));
    let wide: Vec<u8> = both.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let (worked, said) = fluvial("apply -n team -f -", &wide);
    assert!(worked && said.matches("does not match --namespace team").count() == 1, "{said}");
    let read = up.api.get("placement", "p").unwrap();
    assert_eq!((&read["spec"]["pinned"], &read["metadata"]["labels"]["cache"]), (&json!(true), &json!("on")));
    assert_eq!(up.api.get("storage", "s").unwrap()["spec"]["capacityBytes"], 1_000_000_000_000_u64);
    let (_, said) = fluvial("apply -f -", both.as_bytes());
    assert_eq!(said.matches(" unchanged").count(), 2, "{said}");

    let (worked, said) = fluvial("apply -f -", both.replace("---\n", "").as_bytes());
    assert!(!worked && said.contains("duplicate key \"apiVersion\", line 5"), "{said}");
    let (worked, said) = fluvial("apply -f -", both.replace("pinned: yes", "pinned: no, pinned: yes").as_bytes());
    assert!(worked && said.contains("duplicate key \"pinned\", line 9"), "{said}");

    assert!(!fluvial("delete -n team -f -", both.as_bytes()).0);
    let deleted = "placement.fluvial.io/p deleted\nstorage.fluvial.io/s deleted\n";
    assert_eq!(fluvial("delete -f -", both.as_bytes()), (true, deleted.to_owned()));
    assert!(!fluvial("delete -f -", both.as_bytes()).0 && fluvial("delete --ignore-not-found -f -", both.as_bytes()).0);
}
