//! One Placement makes a Dataset of `a` readable in `b`.

use std::fs;

use fluvial_tests::federation::DEADLINE;
use fluvial_tests::wait::wait_for;
use serde_json::json;

use super::fleet::{Fleet, TEAM, bind_dataset, claim_dataset, digest_of, private_bucket, run_pod};
use crate::copies::sync::run;

pub fn a_pod_in_b_reads_a_claim_of_a(fleet: &Fleet) {
    let uploads = fleet.a.files_of(TEAM, "uploads");
    let expected = format!("{}  /data/cat.jpg", digest_of(&uploads.join("cat.jpg")));
    assert_eq!(fleet.follow_guide("Place the dataset").lines().last(), Some(expected.as_str()));
    fleet.follow_guide("Place a version");

    fs::write(uploads.join("dog.jpg"), "a dog").unwrap();
    fleet.team.fluvial(&["dataset", "rescan", "photos", "--wait"]).unwrap();
    wait_for(DEADLINE, "the claim in b to show the new version", || {
        let read = run_pod(&fleet.b, "photos", "if [ -e /data/dog.jpg ]; then cat /data/dog.jpg; fi");
        if read == "a dog" { Ok(()) } else { Err(read) }
    });
    assert_eq!(run_pod(&fleet.b, "photos.v1", "sha256sum /data/*").trim(), expected);
}

pub fn a_pod_in_b_reads_a_private_bucket_of_a(fleet: &Fleet) {
    let mount = private_bucket(&fleet.a, "scans", "in a's bucket");
    bind_dataset(&fleet.a, "scans", &json!({ "mounts": [mount] }));

    fleet.place_in_b("scans");

    assert_eq!(run_pod(&fleet.b, "scans", "cat /data/file"), "in a's bucket");
    let values = "--output=go-template={{range .items}}{{range .data}}{{base64decode .}}{{end}}{{end}}";
    let has_key = [&*fleet.a.cluster, &*fleet.b.cluster, &fleet.admin].map(|api| {
        api.kubectl(&["get", "secrets", "--all-namespaces", values]).unwrap().contains(&fleet.a.store.secret_key)
    });
    assert_eq!(has_key, [true, false, false], "only a should have the key, and neither b nor the hub");
}

/// Checks that a tagged version stays readable in cluster `b` when its source PVC changes. `b` caches only the tagged
/// version of the dataset.
pub fn a_tag_in_b_keeps_its_files_when_the_claim_changes(fleet: &Fleet) {
    let folder = claim_dataset(&fleet.a, "labels", "the first labels");
    fleet.team.fluvial(&["dataset", "tag", "labels", "v1", "--allow-loss"]).unwrap();

    fleet.place_in_b("labels@v1");
    fs::write(folder.join("file"), "the corrected labels").unwrap();
    assert_eq!(run_pod(&fleet.b, "labels.v1", "cat /data/file"), "the first labels");

    // Delete the Placement before any scan has noticed that the source changed. The cache must still keep version 1, of
    // which it has the last copy.
    fleet.team.fluvial(&["delete", "placement", "labels-v1"]).unwrap();
    let read = wait_for(DEADLINE, "the last copy", || fleet.team.fluvial(&["dataset", "cat", "labels@v1", "file"]));
    assert_eq!(read, "the first labels");
    for command in ["dataset untag labels v1", "dataset tag labels@2 v1 --force"] {
        run(&fleet.team, command, 1, "the last copy of labels@v1");
    }
    run(&fleet.team, "dataset versions labels", 0, "cache in b");
    run(&fleet.team, "dataset untag labels v1 --allow-loss", 0, "removed");
}
