//! Tests caches of another cluster's datasets: writable datasets, tags that are copied back, the last copy of a
//! version, and changing sources.

use std::fs;

use fluvial_tests::federation::DEADLINE;
use fluvial_tests::kubernetes::Site;
use fluvial_tests::wait::wait_for;
use serde_json::json;

use super::fleet::{
    Fleet, TEAM, bind_dataset, claim_dataset, kubectl, private_bucket, run_pod, start_pod, until_status,
};
use crate::copies::sync::run;

pub fn a_writable_dataset_of_a_is_read_only_in_b_and_says_why(fleet: &Fleet) {
    let mount = private_bucket(&fleet.a, "outputs", "written in a");
    bind_dataset(&fleet.a, "outputs", &json!({ "mounts": [mount], "accessModes": ["ReadWriteMany"] }));

    let place =
        ["placement", "create", "outputs", "--dataset=outputs", "--cluster=b", "--on-demand", "--wait", "--timeout=2m"];
    let placed = fleet.team.fluvial(&place).unwrap();

    assert!(placed.contains("stays in cluster a"), "{placed}");
    until_status(&fleet.b, "datasets", "outputs", |status| {
        status["conditions"].to_string().contains("fluvial dataset create")
    });
    let modes = ["get", "pvc", "outputs", "--namespace", TEAM, "--output=jsonpath={.spec.accessModes[*]}"];
    assert_eq!(fleet.b.cluster.kubectl(&modes).unwrap(), "ReadOnlyMany");
    assert_eq!(run_pod(&fleet.b, "outputs", "! touch /data/new 2>/dev/null && cat /data/file"), "written in a");
}

pub fn a_tag_returns_to_a_from_the_nodes_of_b(fleet: &Fleet) {
    let folder = claim_dataset(&fleet.a, "drafts", "the first draft");
    fleet.team.fluvial(&["dataset", "tag", "drafts", "v1", "--allow-loss"]).unwrap();
    fleet.place_in_b("drafts@v1");
    fs::write(folder.join("file"), "another draft").unwrap();
    fleet.team.fluvial(&["dataset", "rescan", "drafts", "--wait"]).unwrap();

    let place = ["placement", "create", "back", "--dataset=drafts@v1", "--cluster=a", "--wait", "--timeout=2m"];
    fleet.team.fluvial(&place).unwrap();

    assert_eq!(run_pod(&fleet.a, "drafts.v1", "cat /data/file"), "the first draft");
}

pub fn the_last_cache_of_a_version_is_read_and_dropped_only_with_consent(fleet: &Fleet) {
    let team = |command: &str, code: i32, expected: &str| run(&fleet.team, command, code, expected);
    let folder = claim_dataset(&fleet.a, "maps", "the first map");
    team("placement create first-map --dataset maps@1 --cluster b --wait", 0, "");
    fs::write(folder.join("file"), "a better map than that").unwrap();
    team("dataset rescan maps --wait", 0, "");

    team("dataset cat maps@1 file", 0, "the first map");
    team("delete placement first-map", 1, "lose the last copy of maps@1");
    let edit =
        fleet.team.kubectl(&["patch", "placement", "first-map", "--type=merge", r#"--patch={"spec":{"version":"2"}}"#]);
    assert!(edit.as_ref().is_err_and(|refusal| refusal.contains("last copy of maps@1")), "{edit:?}");
    team("delete dataset maps", 1, "lose the last copy of maps@1");
    run(&fleet.admin, "cluster remove b", 1, "vision/maps@1");

    let rescued = fleet.a.claim(TEAM, "rescued");
    kubectl(&fleet.a, "annotate pvc rescued fluvial.io/receives=maps");
    team("sync maps@1 --to pvc://rescued --cluster a --timeout 90s", 0, "");
    assert_eq!(fs::read_to_string(rescued.join("file")).unwrap(), "the first map");

    team("dataset rollback maps@1", 0, "");
    until_pods_read(&fleet.a, "maps", "the first map");
    team("dataset rollback maps --release", 0, "");
    team("delete placement first-map --allow-loss", 0, "is given up");
}

#[track_caller]
fn until_pods_read(site: &Site, claim: &str, expected: &str) {
    wait_for(DEADLINE, expected, || {
        let read = run_pod(site, claim, "cat /data/file || true");
        if read == expected { Ok(()) } else { Err(read) }
    });
}

pub fn a_source_that_changes_under_a_reader_is_scanned_again(fleet: &Fleet) {
    let folder = claim_dataset(&fleet.a, "prices", "old prices");
    run(&fleet.team, "placement create prices --dataset prices --cluster b --on-demand --wait", 0, "");
    start_pod(&fleet.b, "prices", "prices");
    fs::write(folder.join("file"), "the new prices").unwrap();

    until_pods_read(&fleet.b, "prices", "the new prices");
    let events = kubectl(&fleet.b, "get events --field-selector=reason=ReadsFailing,involvedObject.name=prices");
    assert!(events.contains("has changed at the source"), "{events}");

    fs::write(folder.join("file"), "prices after the sale").unwrap();
    kubectl(&fleet.b, "annotate dataset prices fluvial.io/rescan-requested=1");
    until_status(&fleet.b, "datasets", "prices", |status| status["totalBytes"] == "prices after the sale".len());
    kubectl(&fleet.b, "delete pod prices --grace-period=1");
}
