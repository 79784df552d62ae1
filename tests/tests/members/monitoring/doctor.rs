//! `fluvial doctor` on real machines' answers, and its support archive.

use std::process::Command;

use fluvial_tests::bed::free_port;
use fluvial_tests::federation::{DEADLINE, Federation, stdout_of};
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

// `fluvial doctor` misses nodes that left before their agent restarted, which the alert `FluvialAgentDown` reports.
#[test]
fn doctor_asks_every_machine_and_its_archive_has_no_secret() {
    let mut fleet = Federation::start(1, &[]);
    let api = fleet.api.clone();
    fleet.member_arguments = vec![format!("--listen=127.0.0.1:{}", free_port())];
    fleet.add_member("a");
    fleet.add_node("a", "sound");
    // The node advertises a port on which nothing listens, as if a firewall blocked it.
    fleet.node_arguments = vec![format!("--advertise=127.0.0.1:{}", free_port())];
    fleet.add_node("a", "walled");
    let report = wait_for(DEADLINE, "the nodes to be checked", || {
        let report: Value = serde_json::from_str(&api.fluvial(&["doctor", "-o", "json"])?).unwrap();
        if report["checked"] == json!({ "hubs": 1, "agents": 1, "nodes": 2 }) {
            Ok(report)
        } else {
            Err(report.to_string())
        }
    });
    let is_of_the_fleet = |finding: &&Value| finding["severity"] != "note" && finding["check"] != "disk";
    let found: Vec<_> = report["findings"].as_array().unwrap().iter().filter(is_of_the_fleet).collect();
    assert!(
        found.len() == 1 && found[0]["problem"].as_str().unwrap().contains("cannot connect to the node at"),
        "{found:?}"
    );

    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "key" }, "stringData": { "k": "hunter2" } });
    api.apply(&secret.to_string()).unwrap();
    let metadata = json!({ "name": "photos", "annotations": { "note": "hunter2" } });
    let spec =
        json!({ "mounts": [{ "name": "m", "mountPoint": format!("file://{}/none", fleet.folder().display()) }] });
    api.apply(
        &json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset", "metadata": metadata, "spec": spec })
            .to_string(),
    )
    .unwrap();
    let archive = fleet.folder().join("support.tar").display().to_string();
    let packed =
        |only: &[&str]| stdout_of(Command::new("tar").args(["-xOf", &archive]).args(only).output().unwrap()).unwrap();
    api.fluvial(&["doctor", "--bundle", &archive]).unwrap();
    assert_eq!(packed(&["fluvial-doctor/left-out.txt"]), "");
    let all = packed(&[]);
    assert!(all.contains("photos") && all.contains("fluvial_hub_term") && all.contains("walled"), "{all}");
    assert!(!all.contains("hunter2") && !all.contains("PRIVATE KEY"), "{all}");

    let misses_node = |expected: bool| {
        let report = api.fluvial(&["doctor"])?;
        if report.contains("node sound has been disconnected since") == expected { Ok(()) } else { Err(report) }
    };
    fleet.kill_node("sound");
    wait_for(DEADLINE, "the node to be missed", || misses_node(true));
    fleet.run_node("sound");
    wait_for(DEADLINE, "the node to be back", || misses_node(false));

    fleet.kill_hub(1);
    assert!(api.fluvial(&["doctor", "--bundle", &archive]).unwrap_err().contains("found 1 error"));
    assert!(packed(&[]).contains("cannot be reached"));
}
