//! Caches that are filled through another cluster's agent.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use fluvial_tests::bed::fluvial_bin;
use fluvial_tests::federation::{Api, DEADLINE, Federation, Process};
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

const LARGE: usize = 5 << 20;

#[track_caller]
fn run(api: &Api, command: &str) -> String {
    api.fluvial(&command.split(' ').collect::<Vec<_>>()).unwrap()
}

/// Creates the dataset `set` in a Storage of `a`, so that no other cluster opens its folder.
fn dataset_of_a(fleet: &Federation) -> PathBuf {
    let source = fleet.folder().join("source");
    tree::make(&source, 23, 60, 20_000);
    fs::write(source.join("large"), tree::bytes(1, LARGE)).unwrap();
    fs::write(source.join("note"), "first").unwrap();
    fleet.api.path_storage("here", "a", &source);
    fleet.api.path_dataset("set", &source);
    source
}

fn add_listening_member(fleet: &mut Federation, name: &str) -> u16 {
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    fleet.member_arguments = vec![format!("--listen=127.0.0.1:{port}")];
    fleet.add_member(name);
    fleet.member_arguments.clear();
    fleet.api.wait_until("cluster", name, "/status/state", |state| state == "Ready");
    port
}

/// Starts a member with `command`, which runs the program on a machine of its own.
fn add_member_by(fleet: &Federation, name: &str, mut command: Command) -> Process {
    fleet.join_member(name, &fleet.token(&["--cluster", name])).unwrap();
    command.args(["member", "run", "--node-name", name, "--data-dir"]).arg(fleet.member_dir(name));
    let agent = Process::start(&mut command, &fleet.folder().join(format!("member-{name}.log")));
    fleet.api.wait_until("cluster", name, "/status/state", |state| state == "Ready");
    agent
}

#[track_caller]
fn until_status(api: &Api, cache: &str, field: &str, part: &str) {
    api.wait_until("cachelocation", cache, &format!("/status/{field}"), |status| status.to_string().contains(part));
}

#[track_caller]
fn until_contents(file: &Path, expected: &str) {
    wait_for(DEADLINE, expected, || match fs::read_to_string(file) {
        Ok(text) if text == expected => Ok(()),
        other => Err(other),
    });
}

// Promise: clusters/relayed-caches
#[test]
fn a_folder_is_mounted_loaded_and_placed_in_a_cluster_that_only_dials_out() {
    let mut fleet = Federation::start(1, &["a", "b"]);
    let source = dataset_of_a(&fleet);
    let api = &fleet.api.clone();
    run(api, "process set --cluster b --wait --timeout 2m -- grep -q first /data/note");
    let mount = Mounted::by(api, "set", "b", fleet.folder().join("mount"));
    assert_eq!(fs::read_to_string(mount.directory.join("note")).unwrap(), "first");
    for object in ["cachelocation set.b", "dataset set"] {
        let described = run(api, &format!("describe {object}"));
        assert!(described.contains("in cluster a, through a hub"), "{described}");
    }

    fleet.kill_member("a");
    fleet.run_member("a");
    assert!(fs::read(mount.directory.join("large")).unwrap() == tree::bytes(1, LARGE));
    run(api, "load set --cluster b --wait --timeout 2m");

    fs::write(source.join("note"), "second").unwrap();
    fs::write(source.join("new"), tree::bytes(2, LARGE)).unwrap();
    run(api, "dataset rescan set --wait");
    until_contents(&mount.directory.join("note"), "second");
    let placed = run(api, "placement create near --dataset set --cluster b --wait --timeout 2m");
    assert!(placed.contains("relay from"), "{placed}");
    fleet.kill_member("a");
    assert_eq!(tree::difference(&source, &mount.directory), "");
}

// All caches that one cluster fills from another by the same route share at most twelve connections.
#[test]
fn nodes_read_through_their_own_agent_and_all_datasets_share_its_connections() {
    let mut fleet = Federation::start(1, &[]);
    let port = add_listening_member(&mut fleet, "a");
    add_listening_member(&mut fleet, "b");
    fleet.add_node("b", "two");
    let source = dataset_of_a(&fleet);
    let api = &fleet.api.clone();
    let on_node = ["--cluster", "b", "--node", "two"];
    let mount = Mounted::with(api, "set", fleet.folder().join("mount"), &on_node);
    assert_eq!(tree::difference(&source, &mount.directory), "");
    until_status(api, "set.b", "route", "in cluster a, directly");

    for name in ["second", "third"] {
        api.path_dataset(name, &source);
    }
    run(api, "placement create all --dataset second --dataset third --cluster b --wait --timeout 2m");
    let sockets = fs::read_to_string("/proc/net/tcp").unwrap();
    let established = sockets.matches(&format!("0100007F:{port:04X} 01 ")).count();
    assert!((1..=12).contains(&established), "{established} connections");
}

// If no source or copy can supply a version, caches, syncs, migrations, backups, `dataset cat` and rollbacks read it
// from a cluster whose Placement has cached all of it.
#[test]
fn a_tag_whose_source_has_moved_on_comes_from_another_cache() {
    let mut fleet = Federation::start(1, &["a", "b"]);
    add_listening_member(&mut fleet, "c");
    let source = dataset_of_a(&fleet);
    let api = &fleet.api.clone();
    run(api, "dataset tag set v1 --allow-loss");
    run(api, "placement create first --dataset set@v1 --cluster b --wait --timeout 2m");
    fs::write(source.join("note"), "second").unwrap();
    fs::remove_file(source.join("large")).unwrap();
    run(api, "dataset rescan set --wait");
    fleet.kill_member("a");

    run(api, "process set@v1 --cluster c --wait --timeout 2m -- grep -q first /data/note");
    let mount = Mounted::by(api, "set@v1", "c", fleet.folder().join("mount"));
    until_status(api, "set.c", "route", "relay from the cache in cluster b");
    run(api, "placement create second --dataset set@v1 --cluster c --wait --timeout 2m");
    fleet.kill_member("b");
    assert!(fs::read(mount.directory.join("large")).unwrap() == tree::bytes(1, LARGE));
}

// The same path on another machine is never taken for the dataset's folder.
#[test]
fn the_same_path_on_another_machine_is_not_taken_for_the_dataset() {
    let fleet = Federation::start(1, &["a"]);
    let source = fleet.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("note"), "of-a\n").unwrap();
    fleet.api.path_dataset("set", &source);
    let mut machine = Command::new("unshare");
    let script = r#"mount -t tmpfs own "$0" && echo of-b > "$0/note" && exec "$@""#;
    machine.args(["--mount", "sh", "-c", script]).arg(&source).arg(fluvial_bin());
    let _agent = add_member_by(&fleet, "b", machine);

    run(&fleet.api, "placement create near --dataset set --cluster b --wait --timeout 2m");
    run(&fleet.api, "process set --cluster b --wait --timeout 2m -- grep -q of-a /data/note");
}

// A bucket is relayed only for as long as the cluster fails to read it.
#[test]
fn a_bucket_is_relayed_for_as_long_as_the_cluster_does_not_reach_it() {
    const STORE: usize = 2;
    const READER: usize = 3;
    let mut fleet = Federation::start_in_namespaces_with(1, READER, &[]);
    fleet.add_member("a");
    let network = fleet.network.as_ref().unwrap();
    let api = &fleet.api;
    let minio = Minio::start_on(network, STORE);
    minio.create_bucket("private");
    minio.put_object("private", "set/note", b"first");
    minio.put_object("private", "set/large", &tree::bytes(1, LARGE));
    api.s3_dataset("set", "private/set", &minio);
    network.drop_packets(STORE, READER);
    let _agent = add_member_by(&fleet, "b", network.command(READER, fluvial_bin()));

    run(api, "placement create lazy --dataset set --cluster b --on-demand --wait --timeout 2m");
    let route = api.get("cachelocation", "set.b").unwrap()["status"]["route"].to_string();
    assert!(route.contains("relay from") && route.contains("cannot read"), "{route}");
    assert!(
        run(api, "describe placement lazy")
            .lines()
            .any(|line| line.contains("set in b is") && line.contains("relay from"))
    );
    run(api, "process set --cluster b --wait --timeout 2m -- grep -q first /data/note");
    run(api, "placement create near --dataset set --cluster b --wait --timeout 2m");
    assert!(network.dropped() > 0);

    network.heal();
    until_status(api, "set.b", "route", "read from the dataset's mounts");
}

// A cluster without a route to the current version keeps serving the last version that it has, and its CacheLocation
// says so.
#[test]
fn a_placement_waits_for_a_route_and_keeps_its_last_version_when_the_route_is_lost() {
    let mut fleet = Federation::start_with(1, &["a", "b"], &["--relay-limit=off"]);
    let source = dataset_of_a(&fleet);
    let api = &fleet.api.clone();
    run(api, "placement create near --dataset set --cluster b");
    until_status(api, "set.b", "message", "--listen");

    fleet.kill_member("b");
    fleet.member_arguments = vec!["--listen=127.0.0.1:0".to_owned()];
    fleet.run_member("b");
    until_status(api, "set.b", "phase", "Ready");

    fleet.kill_member("b");
    fleet.member_arguments.clear();
    fleet.run_member("b");
    api.wait_until("cachelocation", "set.b", "/status", |status| status["relay"].is_null());
    fs::write(source.join("note"), "second").unwrap();
    run(api, "dataset rescan set --wait");
    until_status(api, "set.b", "message", "version 1 is served instead of version 2");
    let mount = Mounted::by(api, "set", "b", fleet.folder().join("mount"));
    assert_eq!(fs::read_to_string(mount.directory.join("note")).unwrap(), "first");
    run(api, "process set@1 --cluster b --wait --timeout 2m -- grep -q first /data/note");
}
