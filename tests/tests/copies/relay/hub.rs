//! Relays between agents that can only dial out, whose connections a hub splices.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use fluvial_tests::bed::{closed_address, free_port};
use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use tokio::net::{TcpListener, TcpStream};

use super::{same, two_disks, two_disks_of};

// Two agents that only dial out can copy through a hub, and the plan says so.
// A copy continues after a restart of the hub or of either agent.
// If the real run would read through another cluster's agent, so does the dry run.
#[test]
fn a_copy_through_the_hub_keeps_its_work_when_the_hub_or_an_agent_is_killed() {
    let mut federation = Federation::start_with(1, &[], &["--relay-limit=6MiB/s"]);
    let source = two_disks(&mut federation, &[]);
    let api = federation.api.clone();
    let plan = api.fluvial(&["migrate", "tree", "--to", "there", "--dry-run"]).unwrap();
    assert!(plan.contains("through a hub, at up to 6") && plan.contains("publicAddress"), "{plan}");

    let copy = federation.folder().join("there/mirror");
    let plan = api.fluvial(&["sync", "tree", "--to", copy.to_str().unwrap(), "--dry-run"]).unwrap();
    assert!(
        plan.contains("relay by b through a") && plan.contains("Would add 1,501 files") && !copy.exists(),
        "{plan}"
    );

    let start = Instant::now();
    api.begin_migration("over", "tree", "there");
    let progress = "/status/progress/bytesDone";
    let status = api.wait_until("datamigrate", "over", progress, |bytes| bytes.as_u64() > Some(20 << 20));
    let done = status.pointer(progress).unwrap_or(&status).as_u64().unwrap();
    // The bound grows with the elapsed time, so a slow machine cannot fail this check.
    assert!(done <= (start.elapsed().as_secs() + 1) * (6 << 20), "{done} bytes in {:?}", start.elapsed());

    federation.kill_hub(1);
    federation.run_hub(1);
    for killed in ["a", "b"] {
        assert_eq!(api.in_mid_copy("over"), "b");
        federation.kill_member(killed);
        federation.run_member(killed);
    }
    api.complete("over");
    same(&federation, &source);
}

// Agents use a hub only if no direct connection succeeds. `fluvial describe` names the connection, and `fluvial doctor`
// shows why the direct one failed. Once the direct way works, later copies take it.
#[test]
fn an_address_that_leads_nowhere_is_named_and_the_hub_takes_over() {
    let (closed, _socket) = closed_address();
    let mut federation = Federation::start(1, &[]);
    let source = two_disks_of(&mut federation, [&["--listen=127.0.0.1:0", "--public-address", &closed], &[]]);
    let api = federation.api.clone();
    api.begin_migration("over", "tree", "there");
    api.complete("over");
    same(&federation, &source);
    let expected = format!("through a hub, since no direct connection succeeded (dial {closed}");
    let doctor = api.fluvial(&["doctor"]).unwrap_or_else(|failed| failed);
    assert!(doctor.contains(&format!("cluster b: it last read from a {expected}")), "{doctor}");
    let described = api.fluvial(&["describe", "datamigrate", "over"]).unwrap();
    assert!(described.contains("through a hub") && described.contains(&closed), "{described}");

    // Once `a` has a reachable public address, the bytes go there directly, and `b` stops listing `a` as unreachable.
    let address = format!("127.0.0.1:{}", free_port());
    let line = Line::start(&address, Shape::new(1, 10_000));
    federation.kill_member("a");
    federation.member_arguments = vec![format!("--listen={address}"), format!("--public-address={}", line.address())];
    federation.run_member("a");
    api.wait_until("cluster", "a", "/status/publicAddress", |public| *public == line.address());
    fs::write(source.join("new.bin"), tree::bytes(9, 8 << 20)).unwrap();
    api.fluvial(&["sync", "tree", "--to", "there", "--wait"]).unwrap();
    assert!(line.take_traffic().bytes_to_client > 8 << 20);
    wait_for(DEADLINE, "the finding to end", || {
        api.get("cluster", "b").unwrap()["status"]
            .get("unreachablePeers")
            .map_or(Ok(()), |peers| Err(peers.to_string()))
    });
}

// If the direct way goes silent during a copy or a read, all its connections move to a hub within 30 s.
#[test]
fn a_copy_moves_to_the_hub_when_the_direct_line_goes_silent() {
    let mut federation = Federation::start(1, &[]);
    let address = format!("127.0.0.1:{}", free_port());
    let line = Line::start(&address, Shape::new(1, 40));
    let exposed = [format!("--listen={address}"), format!("--public-address={}", line.address())];
    let source = two_disks_of(&mut federation, [&[&exposed[0], &exposed[1]], &[]]);
    let api = federation.api.clone();
    api.begin_migration("over", "tree", "there");
    api.wait_until("datamigrate", "over", "/status/progress/bytesDone", |bytes| bytes.as_u64() > Some(5 << 20));

    line.cut();

    // This reason shows that the copy has not waited for a new direct connection to time out.
    api.wait_until("cluster", "b", "/status/unreachablePeers/a", |why| why.to_string().contains("went silent"));
    api.complete("over");
    same(&federation, &source);
}

// A relay stays up as long as bytes arrive, however slowly. It counts as cut after 15 s without any.
#[test]
fn a_copy_at_the_lowest_limit_of_a_hub_never_breaks() {
    let mut federation = Federation::start_with(1, &[], &["--relay-limit=1Mi"]);
    two_disks(&mut federation, &[]);
    let api = federation.api.clone();
    api.begin_migration("over", "tree", "there");

    // Relaying 60 MiB takes a minute at this limit. A keep-alive ping that queued behind the data would time out
    // meanwhile, and break the copy.
    wait_for(DEADLINE * 3, "60 MiB", || {
        let status = api.get("datamigrate", "over").unwrap()["status"].take();
        assert!(status["problem"].is_null(), "{status}");
        if status["progress"]["bytesDone"].as_u64() > Some(60 << 20) { Ok(()) } else { Err(status) }
    });
    let log = federation.log("member-b");
    assert!(!log.contains("WARN"), "{log}");
}

/// Sends each new connection to the next hub, and counts the bytes that agents send.
async fn balance(listener: TcpListener, hubs: Vec<String>, sent: Arc<AtomicU64>) {
    for hub in hubs.iter().cycle() {
        let (mut agent, _) = listener.accept().await.unwrap();
        let mut hub = TcpStream::connect(hub).await.unwrap();
        let sent = sent.clone();
        tokio::spawn(async move {
            let (from_agent, mut to_agent) = agent.split();
            let (mut from_hub, mut to_hub) = hub.split();
            let count = |bytes: &[u8]| _ = sent.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            let mut from_agent = tokio_util::io::InspectReader::new(from_agent, count);
            tokio::select! {
                _ = tokio::io::copy(&mut from_agent, &mut to_hub) => {}
                _ = tokio::io::copy(&mut from_hub, &mut to_agent) => {}
            }
        });
    }
}

#[test]
fn agents_meet_behind_a_load_balancer_that_sends_them_to_different_hubs() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let public = format!("--public-address={}", listener.local_addr().unwrap());
    let mut federation = Federation::start_with(3, &[], &[&public]);
    let hubs = federation.urls.iter().map(|url| url.trim_start_matches("https://").to_owned()).collect();
    let sent = Arc::new(AtomicU64::new(0));
    runtime.spawn(balance(listener, hubs, sent.clone()));
    let source = two_disks(&mut federation, &[]);

    federation.api.begin_migration("over", "tree", "there");
    federation.api.complete("over");
    same(&federation, &source);
    assert!(sent.load(Ordering::Relaxed) > 80 << 20, "the files did not pass the load balancer");
    let log = federation.log("member-a");
    assert!(!log.contains("cannot serve a relay through a hub"), "{log}");
}

// If a namespace is granted the two clusters by `*` or by `open`, all hubs relay. If by their names, hubs without
// labels relay, and hubs with labels if a cluster that is granted by name has those labels or a selector of the
// namespace matches them. If by a selector, only hubs whose labels a selector of the namespace matches relay.
// Promise: grants/choices
// Promise: routes/residency
#[test]
fn a_team_that_is_bound_to_a_region_is_not_relayed_by_hubs_elsewhere() {
    let mut federation = Federation::start_with(1, &[], &["--relay-label=region=us"]);
    two_disks(&mut federation, &[]);
    let api = &federation.api;
    let grant = |regions: &str| {
        let selector = format!("{{ matchExpressions: [{{ key: region, operator: In, values: [{regions}] }}] }}");
        let spec = format!("{{ namespaces: [default], storages: ['*'], clusterSelector: {selector} }}");
        api.apply(&format!(
            "apiVersion: fluvial.io/v1alpha1\nkind: AccessGrant\nmetadata: {{ name: team }}\nspec: {spec}"
        ))
    };
    for cluster in ["a", "b"] {
        api.fluvial(&["label", "cluster", cluster, "region=eu"]).unwrap();
    }
    grant("eu").unwrap();
    api.kubectl(&["delete", "accessgrant", "open"]).unwrap();
    let plan = || api.fluvial(&["migrate", "tree", "--to", "there", "--dry-run"]);
    let refused = plan().unwrap_err();
    assert!(refused.contains("the hubs are not known to be in a place that namespace default is granted"), "{refused}");
    grant("eu, us").unwrap();
    assert!(plan().unwrap().contains("through a hub"));
}
