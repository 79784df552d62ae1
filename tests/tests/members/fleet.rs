//! Large-fleet behaviour, tested with a few members: placement failover without immediate failback, and members that do
//! not read their stream.

mod copies;
mod large_objects;
mod metrics;

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use fluvial_proto::v1;
use fluvial_proto::v1::agent_message::Message as FromAgent;
use fluvial_proto::v1::hub_message::Message as FromHub;
use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::members::{CertificateIssuer, Member, MemberStats, Opened};
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

/// Number and size of the unread assignment changes: 2.4 MB, many times what can be in flight.
const CHANGES: usize = 40;
const CHANGE_BYTES: usize = 60_000;

fn placement(spec: &Value) -> String {
    let metadata = json!({ "name": "here", "namespace": "default" });
    json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "Placement", "metadata": metadata, "spec": spec }).to_string()
}

fn state_since(api: &Api, cluster: &str) -> Value {
    api.get("cluster", cluster).unwrap()["status"]["stateSince"].clone()
}

// A Placement's status says why each cluster was or was not chosen.
#[test]
fn placement_status_explains_chosen_and_rejected_clusters() {
    let federation = Federation::start(1, &["a", "b"]);
    let api = &federation.api;
    let source = federation.folder().join("source");
    fs::create_dir_all(&source).unwrap();
    fs::write(source.join("file"), "content").unwrap();
    api.path_dataset("set", &source);
    api.apply(&placement(&json!({ "datasets": { "names": ["set"] }, "clusters": { "names": ["a"] } }))).unwrap();
    api.wait_until("placement", "here", "/status/reasons", |reasons| {
        reasons["a"].as_str().is_some_and(|reason| reason.starts_with("chosen"))
            && reasons["b"] == "not chosen: it is not among the named clusters"
    });
}

// Promise: clusters/placed-paths
#[test]
fn wider_placement_waits_for_its_own_paths() {
    let mut federation = Federation::start(1, &["a"]);
    let api = federation.api.clone();
    let source = federation.folder().join("source");
    for folder in ["train", "test"] {
        fs::create_dir_all(source.join(folder)).unwrap();
        fs::write(source.join(folder).join("data"), folder).unwrap();
    }
    api.path_dataset("set", &source);
    let place = |name: &str, more: &[&str]| {
        api.fluvial(&[&["placement", "create", name, "--dataset", "set", "--cluster", "a", "--wait"], more].concat())
    };
    let part = place("part", &["--path", "/train/", "--timeout", "60s"]).unwrap();
    assert!(part.contains("set in a: Ready, 5 B, 1 file"), "{part}");

    federation.kill_member("a");
    let unfinished = place("whole", &["--timeout", "2s"]).unwrap_err();
    assert!(unfinished.contains("is not complete"), "{unfinished}");
    federation.run_member("a");
    let whole = api.wait_until("cachelocation", "set.a", "/status/phase", |phase| phase == "Ready");
    assert_eq!(whole["status"]["cachedFiles"], 2, "{whole}");
}

// A Placement's status lists up to 256 clusters. It omits those that the namespace has no grant for, unless the
// Placement names them.
// Promise: clusters/failover
// Promise: clusters/liveness
#[test]
fn placement_fails_over_permanently_and_leaves_the_silent_cluster_alone() {
    let mut federation = Federation::start(3, &["a", "b"]);
    let source = federation.folder().join("source");
    fs::create_dir_all(&source).unwrap();
    fs::write(source.join("file"), "content").unwrap();
    let api = federation.api.clone();
    api.path_dataset("set", &source);
    let spec = json!({ "datasets": { "names": ["set"] }, "clusters": { "count": 1 }, "failoverAfter": "3s" });
    api.apply(&placement(&spec)).unwrap();
    let chosen = |expected: Value| {
        api.wait_until("placement", "here", "/status/clusters", |clusters| *clusters == expected);
    };
    let cached = |name: &str| {
        api.wait_until("cachelocation", name, "/status/phase", |phase| phase == "Ready");
    };
    chosen(json!(["a"]));
    cached("set.a");
    let since = state_since(&api, "b");

    federation.kill_member("a");
    api.wait_until("cluster", "a", "/status/state", |state| state == "Suspect");
    assert_eq!(
        api.get("placement", "here").unwrap()["status"]["clusters"],
        json!(["a"]),
        "a Suspect cluster keeps its placements"
    );
    chosen(json!(["a", "b"]));
    cached("set.b");
    let left = api.get("cachelocation", "set.a").expect("the unreachable cluster may still have the cache");
    assert_eq!(left["status"]["phase"], "Unreachable");
    let described = api.fluvial(&["describe", "dataset", "set"]).unwrap();
    assert!(described.contains("set in a is Unreachable, and had 7 B at its last report"), "{described}");

    // A new leader may not have seen `b` yet if it is connected to a third hub, and must not mark it Suspect for that.
    let leader = federation.leader();
    let log = federation.log(&format!("hub-{leader}"));
    assert!(log.contains("the cluster's agent has stopped responding"), "{log}");
    federation.kill_hub(leader);
    let observer = leader % 3 + 1;
    wait_for(DEADLINE, "another leader", || match federation.leader_seen_by(observer)? {
        new if new == leader => Err(format!("{new} leads")),
        new => Ok(new),
    });
    federation.run_hub(leader);
    wait_for(DEADLINE, "the killed hub to respond", || federation.serves(leader));

    federation.run_member("a");
    api.wait_until("cluster", "a", "/status/state", |state| state == "Ready");
    let story = api.fluvial(&["describe", "cluster", "a"]).unwrap();
    assert!(story.contains("has stopped responding") && story.contains("Reconnected"), "{story}");
    // The returning cluster drops its cache, and `b` keeps the placement.
    chosen(json!(["b"]));
    wait_for(DEADLINE, "the cache on `a` to be removed", || match api.get("cachelocation", "set.a") {
        None => Ok(()),
        Some(location) => Err(location),
    });
    cached("set.b");
    assert_eq!(state_since(&api, "b"), since, "`b` should never have been Suspect");
}

/// Returns about `CHANGE_BYTES` bytes of paths, which make an assignment large. Each begins with `name`, so that the
/// test can recognize the assignment.
fn paths(name: &str) -> Value {
    let filling = (0..CHANGE_BYTES / 200).map(|n| format!("{name}/{n:0190}"));
    filling.collect::<Vec<_>>().into()
}

/// Sends heartbeats forever.
async fn send_heartbeats(out: tokio::sync::mpsc::Sender<v1::AgentMessage>) {
    let mut every = tokio::time::interval(Duration::from_secs(1));
    for sequence in 1.. {
        every.tick().await;
        let message = v1::AgentMessage { message: Some(FromAgent::Heartbeat(v1::Heartbeat { sequence })) };
        if out.send(message).await.is_err() {
            return;
        }
    }
}

/// Reads until an assignment contains `last` and `Synced` follows. Returns the number of assignments.
async fn read_until(opened: &mut Opened, last: &str) -> usize {
    let mut assignments = 0;
    let mut found = false;
    let reading = async {
        loop {
            match opened.inbound.message().await.unwrap().unwrap().message.unwrap() {
                FromHub::Assign(assign) => {
                    assignments += 1;
                    found |= String::from_utf8_lossy(&assign.work).contains(last);
                }
                FromHub::Synced(_) if found => return,
                _ => {}
            }
        }
    };
    tokio::time::timeout(DEADLINE, reading).await.expect("the last change did not arrive");
    assignments
}

fn resident_kib(process: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

// A slow agent delays no other, and gets the latest state of its assignments.
#[tokio::test(flavor = "multi_thread")]
async fn stalled_member_uses_bounded_memory_and_gets_the_latest_state() {
    let federation = tokio::task::spawn_blocking(|| Federation::start(1, &["steady"])).await.unwrap();
    let source = federation.folder().join("source");
    fs::create_dir_all(&source).unwrap();
    fs::write(source.join("file"), "content").unwrap();
    let api = federation.api.clone();
    // Create a dataset, which the only real member scans. The other members are simulated.
    tokio::task::block_in_place(|| api.path_dataset("set", &source));
    let hubs = vec![federation.urls[0].trim_start_matches("https://").to_owned()];
    let issuing = CertificateIssuer::of_hub(&federation.hub_dir(1)).unwrap();
    let crowd = Arc::new(MemberStats::default());
    let mut opened = Vec::new();
    for cluster in ["slow", "brisk"] {
        let object = json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "Cluster", "metadata": { "name": cluster } });
        tokio::task::block_in_place(|| api.apply(&object.to_string())).unwrap();
        let member = Member::of(cluster, &issuing, &hubs, &crowd).unwrap();
        let session = member.open(&hubs[0], 0, 0).await.unwrap();
        tokio::spawn(send_heartbeats(session.out.clone()));
        opened.push((member, session));
    }
    let [(slow_member, mut slow), (_, mut brisk)] = <[_; 2]>::try_from(opened).ok().unwrap();
    let ready = |cluster: &str| {
        tokio::task::block_in_place(|| api.wait_until("cluster", cluster, "/status/state", |state| state == "Ready"));
    };
    ["slow", "brisk"].into_iter().for_each(ready);
    let spec = json!({ "datasets": { "names": ["set"] }, "clusters": { "names": ["slow", "brisk"] } });
    tokio::task::block_in_place(|| api.apply(&placement(&spec))).unwrap();

    let before = resident_kib(federation.hub_process(1));
    for change in 1..=CHANGES {
        let name = format!("change-{change}-");
        let patch = json!({ "spec": { "paths": paths(&name) } }).to_string();
        tokio::task::block_in_place(|| api.kubectl(&["patch", "placement", "here", "--type", "merge", "-p", &patch]))
            .unwrap();
        // The reading member gets every change despite the stalled one.
        assert!(read_until(&mut brisk, &name).await > 0);
    }
    let grown = resident_kib(federation.hub_process(1)).saturating_sub(before);
    assert!(grown < 48 * 1024, "the hub's memory grew by {grown} KiB");

    let last = format!("change-{CHANGES}-");
    let read = read_until(&mut slow, &last).await;
    assert!(read < CHANGES, "{read} assignments: superseded ones should not be sent");

    // The stalled member acknowledged nothing, so it receives its assignments again when it reconnects with its old
    // cursor.
    let epoch = slow.welcome.epoch;
    let cursor = 1;
    drop(slow);
    let mut again = slow_member.open(&hubs[0], epoch, cursor).await.unwrap();
    read_until(&mut again, &last).await;
}
