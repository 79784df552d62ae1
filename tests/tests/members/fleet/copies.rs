//! What becomes of copies in Storages when a dataset, a Storage or a cluster is deleted.

use std::path::Path;
use std::process::Command;

use fluvial_tests::bed::bed_bin;
use fluvial_tests::federation::Up;
use fluvial_tests::steps::file_uri;
use fluvial_tests::tree;

/// The standard error of a command that succeeds.
#[track_caller]
fn stderr(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{text}");
    text
}

fn folder(uri: &str) -> &Path {
    Path::new(uri.strip_prefix("file://").unwrap())
}

// The copies of a deleted dataset or namespace are recorded in the audit log, and those of a deleted Storage in each
// dataset's condition `UntrackedCopies`, which lists the latest ten. Those of a removed cluster stay in the catalog,
// and count again when the cluster rejoins or its bucket is assigned to another.
#[test]
fn deletion_reports_or_removes_copies_and_a_recreated_storage_starts_empty() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    let disk = up.folder().join("disk");
    tree::make(&source, 1, 5, 100);
    let fluvial = |line: &str| stderr(api.command().args(line.split(' ')));
    let kubectl = |line: &str| {
        stderr(Command::new(bed_bin("kubectl")).arg("--kubeconfig").arg(&api.kubeconfig).args(line.split(' ')))
    };
    let migrate = |dataset: &str| {
        fluvial(&format!("migrate {dataset} --to disk --mode copy --wait --timeout 60s"));
        let status = &api.get("dataset", dataset).unwrap()["status"];
        assert!(status["phase"] == "Bound" && status["operationRef"]["DataMigrate"].is_null(), "{status}");
        api.home(dataset, "disk")
    };
    api.path_storage("disk", "a", &disk);
    api.path_dataset("d", &source);
    let first = migrate("d");

    assert!(kubectl("delete dataset d --dry-run=server").contains(&format!("stays at {first}")));
    for line in ["delete cluster a --dry-run=server", "delete storage --all --dry-run=server"] {
        let warned = kubectl(line);
        assert!(warned.contains(&format!("1 dataset copy stays under {}", file_uri(&disk))), "{warned}");
    }

    assert!(fluvial("delete dataset d").contains(&format!("warning: a copy of dataset d stays at {first}")));
    assert!(api.query("select message from audit where verb = 'keep'").unwrap().to_string().contains(&first));

    api.path_dataset("e", &source);
    api.path_dataset("f", &source);
    for (dataset, line) in [("e", "delete dataset e"), ("f", "delete storage disk")] {
        let copy = migrate(dataset);
        let message = fluvial(&format!("{line} --remove-copies"));
        assert!(message.contains(&format!("removed {copy}")) && !message.contains("stay"), "{message}");
        assert!(!folder(&copy).exists());
    }
    api.path_storage("disk", "a", &disk);
    let second = migrate("f");
    assert!(kubectl("delete storage disk").contains("1 dataset copy stays"));
    api.path_storage("disk", "a", &disk);
    api.wait_until("dataset", "f", "/status/conditions", |conditions| conditions.to_string().contains(&second));
    let last = migrate("f");
    assert_ne!(second, last, "a recreated Storage must not reuse the old one's copies");
    fluvial("cluster remove a --no-wait --remove-copies");
    assert!(!folder(&last).exists());
    for kept in [first, second] {
        assert_eq!(tree::difference(&source, folder(&kept)), "");
    }
}
