//! Copies are removed only if a source or another copy has just been checked.

use std::fs;

use fluvial_tests::federation::Up;
use fluvial_tests::tree;

use super::{run, small_dataset, states};

// A removal is refused if the copy's cluster is not connected, or its disk is not mounted; if the dataset is being
// migrated, or would remain with neither a source nor an intact copy; if a tagged version would be left without a copy,
// or something else would lose its last copy without consent; and if the copy overlaps a source or a repository, or no
// longer belongs to the dataset.
// If `--timeout` expires, the command can be run again.
// The route is `DELETE /apis/data.fluid.io/v1alpha1/namespaces/NS/datasets/NAME/copies`. It removes all copies, unless
// it has `storage=` or `cluster=`, and also takes `allowLoss=true`, `check=true` and `dryRun=All`. The hub answers 202
// before the scan and the agents' checks, which a dry run skips. In the dataset's `status.removal`, `refusal` says why
// the copies were kept. If `verify` names Storages, the client verifies those and repeats the request within 10
// minutes. `check=true` only runs the checks. For 10 minutes after they pass, the same request without it removes the
// copies at once.
#[test]
fn copies_stay_until_the_source_or_another_copy_is_checked() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    run(api, "migrate d --to one --wait", 0, "");
    run(api, "sync d --to two --wait", 0, "");
    let retired = up.folder().join("retired");
    let mirror = up.folder().join("two/d");
    fs::rename(&source, &retired).unwrap();
    fs::remove_file(mirror.join("3")).unwrap();

    run(api, "delete storage one --remove-copies", 1, "it is missing");
    run(api, "delete storage one --remove-copies", 1, "no intact copy would stay");
    run(api, "verify d --storage two --repair", 0, "1 repaired");
    run(api, "delete storage one --remove-copies", 0, "removed file://");

    fs::create_dir(&source).unwrap();
    run(api, "cluster remove a --remove-copies", 1, "no intact copy would stay");
    assert_eq!((tree::difference(&retired, &mirror), states(api)), (String::new(), vec!["two mirror Ready".into()]));
    fs::rename(&retired, &source).unwrap();
    run(api, "delete storage two --remove-copies", 0, "removed file://");
    assert!(!mirror.join("3").exists());
}

// A cutover is recorded in `status.cutover`, and holds until the spec names other sources. Fluvial does not sync to the
// copy that has become the source, and does not remove it.
//
// If a deleted Storage holds a dataset's source, the dataset keeps the Storage's last options, and still needs its
// Secret.
#[test]
fn a_mirror_that_is_the_source_is_never_removed() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    api.path_dataset("e", &source);
    for line in ["sync d --to two --wait", "cutover d --to one", "cutover e --to one"] {
        run(api, line, 0, "");
    }
    run(api, "delete storage one --remove-copies", 1, "is its source");
    run(api, "delete dataset d --remove-copies", 0, "a copy of dataset d stays");
    assert!(!up.folder().join("two/d/3").exists());
    run(api, "delete storage one", 0, "holds the source of a dataset");
    assert_eq!(["one/d", "one/e"].map(|mirror| tree::difference(&source, &up.folder().join(mirror))), ["", ""]);
}

// Before it removes the copies of a Storage or a cluster, Fluvial scans the affected sources. Where a source is
// unreadable or empty, or a tag must be kept, it verifies a copy that will remain.
#[test]
fn removal_verifies_the_copy_that_stays_when_the_source_is_retired() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    run(api, "migrate d --to one --wait", 0, "");
    run(api, "migrate d --to two --wait", 0, "");
    fs::remove_dir_all(source).unwrap();
    run(api, "delete storage one --remove-copies", 0, "in two is intact");
    assert_eq!(states(api), ["two copy Ready"]);
}
