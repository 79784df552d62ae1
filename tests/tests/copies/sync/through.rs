//! Copies between buckets through a relay that the user has chosen.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::servers::memory_s3::{MemoryS3, Verdict};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::json;

use super::run;

const LARGE: usize = 6 << 20;

/// The datasets `text` and `noise` in the cloud of the cluster `near`, and the Storage `new` of the cluster `far`.
fn two_clouds(old: &MemoryS3, new: &str) -> Up {
    let up = Up::start(1, &["near", "far"]);
    let api = &up.api;
    for cloud in ["near", "far"] {
        api.kubectl(&["label", "cluster", cloud, &format!("fluvial.io/cloud={cloud}")]).unwrap();
        let spec = json!({ "from": format!("cloud:{cloud}"), "to": "*", "egressPricePerGB": 1000 });
        let link =
            json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "Link", "metadata": { "name": cloud }, "spec": spec });
        api.apply(&link.to_string()).unwrap();
    }
    for number in 0..10 {
        let rows: String = (0..5000).map(|row| format!("{number},{row},station-{},dry\n", row % 7)).collect();
        old.put_object("old", &format!("text/{number}.csv"), rows.as_bytes());
    }
    old.put_object("old", "noise/large", &tree::bytes(1, LARGE));
    let [at_old, at_new] = [&old.endpoint(), new].map(|endpoint| MemoryS3::options(endpoint).join(" "));
    for name in ["text", "noise"] {
        run(api, &format!("dataset create {name} --source s3://old/{name} {at_old}"), 0, "");
        run(api, &format!("dataset set-source {name} --cloud near --wait"), 0, "");
    }
    run(api, &format!("storage create new --cluster far --uri s3://new {at_new} --no-check"), 0, "");
    up
}

fn wire_and_saved(api: &Api, operation: &str) -> [u64; 2] {
    let query = format!("select wire_bytes, saved_bytes from operations where name = '{operation}'");
    let rows = api.query(&query).unwrap();
    ["wire_bytes", "saved_bytes"].map(|column| rows[0][column].as_u64().unwrap())
}

// The sample is at most a hundredth of the bytes and at most 4 MiB. The suggested saving leaves out unchanged chunks,
// and the price of the agents' machines and gateways.
// Promise: routes/through
#[test]
fn a_relay_is_suggested_where_it_pays_and_sends_fewer_bytes() {
    let old = MemoryS3::start();
    let new = MemoryS3::start();
    let up = two_clouds(&old, &new.endpoint());
    let api = &up.api;
    run(api, "sync text --to new --dry-run", 0, "--through near would send about");
    assert!(!run(api, "sync noise --to new --dry-run", 0, "pull by far").contains("--through"));
    run(api, "sync text --to new --through nowhere --wait", 1, "there is no cluster nowhere");

    run(api, "sync text --to new --through near --name text --wait", 0, "on the wire");
    let [wire, saved] = wire_and_saved(api, "text");
    assert!(wire * 3 < saved, "{wire} on the wire, {saved} saved");
    assert_eq!(new.get_object("new", "text/7.csv"), old.get_object("old", "text/7.csv"));

    run(api, "sync noise --to new --through near --name whole --wait", 0, "verified 1 file");
    assert!(matches!(wire_and_saved(api, "whole"), [wire, 0] if wire >= LARGE as u64));
    let mut changed = tree::bytes(1, LARGE);
    changed[LARGE / 2..][..LARGE / 100].fill(7);
    old.put_object("old", "noise/large", &changed);
    run(api, "sync noise --to new --through near --name chunks --wait", 0, "1 changed");
    let [wire, saved] = wire_and_saved(api, "chunks");
    assert!(wire < LARGE as u64 / 10 && wire + saved == LARGE as u64, "{wire} on the wire, {saved} saved");
    assert!(new.get_object("new", "noise/large").unwrap() == changed);
    run(api, "cutover noise --to new --through near", 0, "source and copy are equal");
}

// The table `operations` shows in `wire_bytes` what a relayed pass sent, and in `saved_bytes` how much less that is
// than the files it wrote. What was sent before an interruption does not count as saved.
#[test]
fn parts_that_were_sent_before_a_pause_are_not_counted_as_saved() {
    const SIZE: u64 = 20 << 20;
    let has_all_parts = Arc::new(AtomicBool::new(false));
    let is_open = Arc::new(AtomicBool::new(false));
    let gate = (has_all_parts.clone(), is_open.clone());
    let new = MemoryS3::start_with_gate(move |request| {
        let (has_all_parts, is_open) = &gate;
        let completes = request.method == "POST" && request.uri.query().is_some_and(|query| query.contains("uploadId"));
        has_all_parts.fetch_or(completes, Ordering::Relaxed);
        if completes && !is_open.load(Ordering::Relaxed) { Verdict::Hold } else { Verdict::Pass }
    });
    let old = MemoryS3::start();
    let up = two_clouds(&old, &new.endpoint());
    let api = &up.api;
    old.put_object("old", "noise/large", &tree::bytes(2, SIZE as usize));

    run(api, "sync noise --to new --through near --name paused", 0, "");
    wait_for(DEADLINE, "all parts", || has_all_parts.load(Ordering::Relaxed).then_some(()).ok_or("some are missing"));
    run(api, "op pause paused", 0, "");
    api.wait_until("datamigrate", "paused", "/status/phase", |phase| phase == "Paused");
    is_open.store(true, Ordering::Relaxed);
    run(api, "op resume paused", 0, "");
    run(api, "op wait paused", 0, "(20.0 MiB, ");
    let [wire, saved] = wire_and_saved(api, "paused");
    assert!(wire < SIZE && saved == 0, "{wire} on the wire, {saved} saved");
}

// For a rule or a sync with several targets, `--through` applies only to the Storages of other clusters. A pass that
// reads a copy in place of the source takes the usual route.
#[test]
fn a_rule_relays_only_to_the_storages_of_other_clusters() {
    let old = MemoryS3::start();
    let new = MemoryS3::start();
    let up = two_clouds(&old, &new.endpoint());
    let api = &up.api;
    let at_new = MemoryS3::options(&new.endpoint()).join(" ");
    run(api, &format!("storage create beside --cluster near --uri s3://beside {at_new} --no-check"), 0, "");
    run(api, "protect text --to new --to beside --through near --wait", 0, "");
    let list = api.kubectl(&["get", "datamigrates", "-o", "json"]).unwrap();
    let list: serde_json::Value = serde_json::from_str(&list).unwrap();
    let syncs =
        list["items"].as_array().unwrap().iter().map(|item| &item["spec"]).filter(|spec| spec["mode"] == "sync");
    let relays: std::collections::BTreeSet<_> =
        syncs.map(|spec| (spec["to"]["storage"]["name"].as_str().unwrap(), spec["through"].as_str())).collect();
    assert_eq!(Vec::from_iter(relays), [("beside", None), ("new", Some("near"))]);
    for bucket in ["new", "beside"] {
        assert_eq!(new.get_object(bucket, "text/7.csv"), old.get_object("old", "text/7.csv"));
    }
    run(api, "protect text --through nearr", 0, "there is no cluster \"nearr\"; there are: far, near");
}
