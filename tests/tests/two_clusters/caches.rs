//! What a relayed cache can do besides being filled from a source.

use std::fs;

use serde_json::json;

use super::fleet::{Fleet, TEAM, bind_dataset, claim_dataset, private_bucket, run_pod, until_status};

pub fn a_writable_dataset_of_a_is_read_only_in_b_and_says_why(fleet: &Fleet) {
    let mount = private_bucket(&fleet.a, "outputs", "written in a");
    bind_dataset(&fleet.a, "outputs", &json!({ "mounts": [mount], "accessModes": ["ReadWriteMany"] }));

    let place =
        ["placement", "create", "outputs", "--dataset=outputs", "--cluster=b", "--on-demand", "--wait", "--timeout=2m"];
    let placed = fleet.team.fluvial(&place).unwrap();

    assert!(placed.contains("stays in cluster a"), "{placed}");
    until_status(&fleet.b, "datasets", "outputs", |it| it["conditions"].to_string().contains("fluvial dataset create"));
    let modes = ["get", "pvc", "outputs", "--namespace", TEAM, "--output=jsonpath={.spec.accessModes[*]}"];
    assert_eq!(fleet.b.cluster.kubectl(&modes).unwrap(), "ReadOnlyMany");
    assert_eq!(run_pod(&fleet.b, "outputs", "! touch /data/new 2>/dev/null && cat /data/file"), "written in a");
}

pub fn a_tag_returns_to_a_from_the_nodes_of_b(fleet: &Fleet) {
    let folder = claim_dataset(&fleet.a, "drafts", "the first draft");
    fleet.team.fluvial(&["dataset", "tag", "drafts", "v1"]).unwrap();
    fleet.place_in_b("drafts@v1");
    fs::write(folder.join("file"), "another draft").unwrap();
    fleet.team.fluvial(&["dataset", "rescan", "drafts", "--wait"]).unwrap();

    let place = ["placement", "create", "back", "--dataset=drafts@v1", "--cluster=a", "--wait", "--timeout=2m"];
    fleet.team.fluvial(&place).unwrap();

    assert_eq!(run_pod(&fleet.a, "drafts.v1", "cat /data/file"), "the first draft");
}
