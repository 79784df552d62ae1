//! Migrations between two machines that share nothing: one agent reads through the other.

mod caches;
mod hub;
mod private_stores;
mod proxy;
mod traffic;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use fluvial_certs::listen::splice;
use fluvial_certs::tls::ALPN_SPLICE;
use fluvial_tests::federation::{DEADLINE, Federation, Up};
use fluvial_tests::members::CertificateIssuer;
use fluvial_tests::mount::Mounted;
use fluvial_tests::tree;
use fluvial_tests::wait::{wait_for, wait_for_async};

/// Returns the directory that the `file://` URI of a copy names.
fn folder(uri: &str) -> PathBuf {
    uri.strip_prefix("file://").unwrap_or_else(|| panic!("{uri} is not a local directory")).into()
}

/// Starts the members `a` and `b` with a disk each. Creates the dataset `tree` on the disk of `a`, and the Storage
/// `there` on the disk of `b`.
fn two_disks(federation: &mut Federation, arguments: &[&str]) -> PathBuf {
    two_disks_of(federation, [arguments, arguments])
}

/// Like `two_disks`, with separate arguments for each member.
fn two_disks_of(federation: &mut Federation, arguments: [&[&str]; 2]) -> PathBuf {
    for (name, arguments) in ["a", "b"].into_iter().zip(arguments) {
        federation.member_arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
        federation.add_member(name);
        federation.api.wait_until("cluster", name, "/status/state", |state| state == "Ready");
    }
    let source = federation.folder().join("source");
    tree::make(&source, 23, 1500, 20_000);
    fs::write(source.join("large.bin"), tree::bytes(7, 80 << 20)).unwrap();
    let api = &federation.api;
    api.path_storage("here", "a", &source);
    api.path_storage("there", "b", &federation.folder().join("there"));
    api.path_dataset("tree", &source);
    source
}

/// Limits the link from `a` to `b` to 8 MiB/s, so that even on a fast machine a copy lasts long enough for three kills.
fn slow(federation: &Federation) {
    let link = "apiVersion: fluvial.io/v1alpha1\nkind: Link\nmetadata: { name: slow }\n\
                spec: { from: a, to: b, bandwidthBytesPerSecond: 8388608 }\n";
    federation.api.apply(link).unwrap();
}

fn same(federation: &Federation, source: &Path) {
    assert_eq!(tree::difference(source, &folder(&federation.api.home("tree", "there"))), "");
}

// Promise: migrations/relay
#[test]
fn relayed_copy_resumes_after_either_agent_is_killed() {
    let mut federation = Federation::start(1, &[]);
    let source = two_disks(&mut federation, &["--listen", "127.0.0.1:0"]);
    let api = federation.api.clone();
    let plan = api.fluvial(&["migrate", "tree", "--to", "there", "--dry-run"]).unwrap();
    assert!(plan.contains("relay by b through a"), "{plan}");

    slow(&federation);
    api.begin_migration("over", "tree", "there");
    for killed in ["a", "b", "a"] {
        assert_eq!(api.in_mid_copy("over"), "b", "the target's agent should do the copy");
        federation.kill_member(killed);
        // The killed agent restarts on another port.
        federation.run_member(killed);
    }
    api.complete("over");
    same(&federation, &source);

    // The relay stops serving once the operation ends.
    let left = api.query("select count(*) as n from operations where phase <> 'Complete'").unwrap();
    assert_eq!(left, serde_json::json!([{ "n": 0 }]));
    let log = federation.log("member-a");
    assert!(!log.contains("panicked"), "{log}");
}

#[test]
fn non_listening_source_agent_dials_the_reader() {
    let listen = ["--listen", "127.0.0.1:0"];
    let mut federation = Federation::start(1, &[]);
    let source = two_disks_of(&mut federation, [&[], &listen]);
    let api = federation.api.clone();
    api.wait_until("cluster", "b", "/status/address", |address| address.as_str().is_some_and(|a| !a.is_empty()));
    let plan = api.fluvial(&["migrate", "tree", "--to", "there", "--dry-run"]).unwrap();
    assert!(plan.contains("relay by b through a") && plan.contains("through a, which dials it"), "{plan}");

    slow(&federation);
    api.begin_migration("over", "tree", "there");
    for killed in ["b", "a", "b"] {
        assert_eq!(api.in_mid_copy("over"), "b", "the target's agent should do the copy");
        federation.kill_member(killed);
        let arguments: &[&str] = if killed == "b" { &listen } else { &[] };
        federation.member_arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
        federation.run_member(killed);
    }
    api.complete("over");
    same(&federation, &source);
}

#[test]
fn unreachable_source_agent_dials_out_and_cancel_cleans_up() {
    let mut federation = Federation::start(1, &[]);
    // Simulate a NAT: agent `a` listens for its own nodes, at an address that other clusters cannot reach.
    let inside: &[&str] = &["--listen", "127.0.0.1:0", "--advertise", "127.0.0.1:9"];
    let source = two_disks_of(&mut federation, [inside, &["--listen", "127.0.0.1:0"]]);
    let api = federation.api.clone();
    api.wait_until("cluster", "b", "/status/address", |address| address.as_str().is_some_and(|a| !a.is_empty()));
    slow(&federation);
    api.begin_migration("first", "tree", "there");
    assert_eq!(api.in_mid_copy("first"), "b");
    api.fluvial(&["op", "cancel", "first"]).unwrap();
    assert_eq!(api.ended("first").0, "Cancelled");
    wait_for(DEADLINE, "an empty target", || {
        let found = Command::new("find").arg(federation.folder().join("there")).args(["-type", "f"]).output().unwrap();
        if found.stdout.is_empty() { Ok(()) } else { Err(String::from_utf8_lossy(&found.stdout).into_owned()) }
    });

    api.fluvial(&["delete", "link", "slow"]).unwrap();
    api.begin_migration("second", "tree", "there");
    api.complete("second");
    same(&federation, &source);
}

// With `--relay-limit off`, a hub relays nothing.
#[tokio::test(flavor = "multi_thread")]
async fn a_hub_whose_relay_is_off_refuses_an_agent_that_asks_for_one() {
    let federation = Federation::start_with(1, &["a"], &["--relay-limit=off"]);
    let mut tls = Arc::unwrap_or_clone(CertificateIssuer::of_hub(&federation.hub_dir(1)).unwrap().tls("a").unwrap());
    tls.alpn_protocols = vec![ALPN_SPLICE.to_vec()];
    let address = federation.urls[0].trim_start_matches("https://");
    let tls = Arc::new(tls);
    // Retry until the hub refuses because relaying is off. While it is still starting, it refuses for another reason.
    wait_for_async(DEADLINE, "the hub's refusal", async || {
        let hub = Box::pin(fluvial_hub_fleet::peers::dial(address, tls.clone())).await.unwrap();
        let refusal = Box::pin(splice::request(hub, &[])).await.err().map(|error| error.to_string());
        if refusal.as_ref().is_some_and(|why| why.contains("--relay-limit is off")) { Ok(()) } else { Err(refusal) }
    })
    .await;
}

// With `--relay-limit off`, a hub relays nothing. Work that has no other route is refused, with the advice to expose an
// agent.
#[test]
fn relay_without_a_listener_or_a_relaying_hub_has_no_route_and_suggests_listen() {
    let mut federation = Federation::start_with(1, &[], &["--relay-limit=off"]);
    two_disks(&mut federation, &[]);
    let api = federation.api.clone();
    let refused = api.fluvial(&["migrate", "tree", "--to", "there", "--dry-run"]).unwrap_err();
    assert!(refused.contains("--relay-limit is off") && refused.contains("--listen"), "{refused}");

    // Once agent `a` listens for connections, the same migration finds a route.
    federation.kill_member("a");
    federation.member_arguments = vec!["--listen".to_owned(), "127.0.0.1:0".to_owned()];
    federation.run_member("a");
    api.wait_until("cluster", "a", "/status/address", |address| address.as_str().is_some_and(|a| !a.is_empty()));
    api.begin_migration("over", "tree", "there");
    api.complete("over");
}

#[test]
fn members_of_one_process_move_data_between_their_disks() {
    let up = Up::start(1, &["a", "b"]);
    let source = up.folder().join("source");
    tree::make(&source, 29, 200, 20_000);
    fs::set_permissions(&source, fs::Permissions::from_mode(0o700)).unwrap();
    up.api.path_storage("here", "a", &source);
    up.api.path_storage("there", "b", &up.folder().join("there"));
    up.api.path_dataset("tree", &source);
    up.api.fluvial(&["migrate", "tree", "--to", "there", "--mode", "move", "--wait", "--timeout", "60s"]).unwrap();
    let home = folder(&up.api.home("tree", "there"));
    assert_eq!(tree::difference(&source, &home), "");

    // A private top directory stays private, except to the dataset's own jobs.
    let mount = Mounted { directory: up.folder().join("mount") };
    up.api.fluvial(&["mount", "tree", mount.directory.to_str().unwrap(), "--cluster", "b", "--detach"]).unwrap();
    for top in [&home, &mount.directory] {
        assert!(!Command::new("ls").arg(top).uid(65534).gid(65534).output().unwrap().status.success());
        assert_eq!(top.metadata().unwrap().permissions().mode() & 0o7777, 0o700, "{}", top.display());
    }
    mount.end(&up.api);
    up.api.fluvial(&["process", "tree", "--mount-path", "/mnt", "--wait", "--", "ls", "/mnt"]).unwrap();
}
