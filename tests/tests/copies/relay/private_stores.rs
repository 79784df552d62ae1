//! Copies between stores that only the agents of their own clusters reach.

use fluvial_tests::bed::fluvial_bin;
use fluvial_tests::federation::{Federation, Process};
use fluvial_tests::servers::minio::Minio;

/// Runs a member and its store on one machine of the test network.
fn site(federation: &Federation, name: &str, machine: usize) -> (Process, Minio) {
    let network = federation.network.as_ref().unwrap();
    federation.join_member(name, &federation.token(&["--cluster", name])).unwrap();
    let mut command = network.command(machine, fluvial_bin());
    command.args(["member", "run", "--node-name", name, "--data-dir"]).arg(federation.member_dir(name));
    let member = Process::start(&mut command, &federation.folder().join(format!("member-{name}.log")));
    federation.api.wait_until("cluster", name, "/status/state", |state| state == "Ready");
    (member, Minio::start_on(network, machine))
}

// If an agent gets no answer from a store of another cluster, the store is left to the agent of its own cluster. A pull
// thus becomes a push, and a push becomes a relay.
//
// A pass that has begun to copy keeps its route, and waits for the store.
#[test]
fn a_pull_and_a_push_that_cannot_connect_become_a_relay() {
    let federation = Federation::start_in_namespaces_with(1, 3, &[]);
    let api = &federation.api;
    let network = federation.network.as_ref().unwrap();
    network.drop_packets(2, 3);
    network.drop_packets(3, 2);
    let (_a, first) = site(&federation, "a", 2);
    first.create_bucket("raw");
    first.put_object("raw", "photos/one", b"first photo");
    api.s3_dataset("photos", "raw/photos", &first);
    let (_b, second) = site(&federation, "b", 3);
    second.create_bucket("archive");
    api.s3_storage("archive", "b", "archive", &second);

    let plan = api.fluvial(&["sync", "photos", "--to", "archive", "--dry-run"]).unwrap();
    for expected in ["relay by b through a", "through a hub", "tried by b: ", "tried by a: "] {
        assert!(plan.contains(expected), "{expected}: {plan}");
    }
    api.fluvial(&["sync", "photos", "--to", "archive", "--path", "mirror", "--wait"]).unwrap();
    assert_eq!(second.get_object("archive", "mirror/one"), b"first photo");

    second.put_object("archive", "mirror/one", b"rotten bits");
    api.fluvial(&["verify", "photos", "--repair"]).unwrap();
    assert_eq!(second.get_object("archive", "mirror/one"), b"first photo");
    assert!(network.dropped() > 0, "no agent has tried the other's store");

    network.heal();
    let plan = api.fluvial(&["sync", "photos", "--to", "archive", "--dry-run"]).unwrap();
    assert!(plan.contains("pull by b"), "{plan}");
}
