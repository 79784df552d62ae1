//! Wall clocks that jump an hour forwards and backwards: on one hub, on the leader, and on all hubs.

mod certificate_expiry;
mod deletions;

use std::time::{Duration, Instant, SystemTime};

use fluvial_tests::faults::{follows, more, under_fault};
use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::machines::clock::Clock;
use fluvial_tests::wait::wait_for;

const HOUR: i64 = 3600;

/// The hub's clock offset in seconds, measured from a new object's creation time.
#[track_caller]
fn wrong_by(federation: &Federation, hub: usize, name: &str) -> i64 {
    wait_for(DEADLINE, "a namespace to be created", || {
        match federation.on(hub, &["create", "namespace", name]) {
            // An earlier attempt created the namespace, but its reply was lost.
            Err(output) if output.contains("already exists") => Ok(output),
            answer => answer,
        }
    });
    let pointer = "jsonpath={.metadata.creationTimestamp}";
    let made = wait_for(DEADLINE, "the namespace to be readable", || {
        federation.on(hub, &["get", "namespace", name, "-o", pointer])
    });
    let made: jiff::Timestamp = made.parse().unwrap();
    made.as_second() - jiff::Timestamp::try_from(SystemTime::now()).unwrap().as_second()
}

// A jump of the clock loses no write.
//
// Limit: a hub whose clock is earlier than the start of its peers' certificates is left out.
#[test]
fn clock_jumps_lose_no_writes_and_mark_no_cluster_unreachable() {
    let mut federation = Federation::start_in_namespaces(3);
    federation.add_member("m");
    let clocks: Vec<Clock> = (1..=3).map(|hub| Clock::new(federation.folder(), &format!("clock-{hub}"))).collect();
    for hub in 1..=3 {
        federation.hub_environment.insert(hub, clocks[hub - 1].environment());
        federation.kill_hub(hub);
        federation.run_hub(hub);
        follows(&federation, hub);
    }
    federation.api.wait_until("cluster", "m", "/status/state", |state| state == "Ready");
    let state = |federation: &Federation| {
        let found = federation.on(1, &["get", "cluster", "m", "-o", "jsonpath={.status.state}"]);
        found.unwrap_or_else(|error| format!("not known: {error}"))
    };
    under_fault(&mut federation, None, |federation, clients| {
        let token = federation.token(&["--cluster", "late", "--ttl", "10m"]);
        let mut seen = Vec::new();
        let leader = federation.leader();
        let jumps = [(vec![leader], HOUR), (vec![1, 2, 3], HOUR), (vec![1, 2, 3], 0)];
        for (number, (hubs, seconds)) in jumps.into_iter().enumerate() {
            hubs.iter().for_each(|hub| clocks[hub - 1].shift(seconds));
            let since = Instant::now();
            let mut unreachable = Vec::new();
            more(federation, clients, "writes after the clock jump");
            // Ten seconds of silence make a cluster Suspect; the clock jump must not count as silence.
            while since.elapsed() < Duration::from_secs(4) {
                unreachable.push(state(federation));
            }
            assert!(!unreachable.iter().any(|state| state == "Unreachable" || state == "Suspect"), "{unreachable:?}");
            let wrong = wrong_by(federation, hubs[0], &format!("time-{number}"));
            assert!((wrong - seconds).abs() < 60, "the clock of hub {} is off by {wrong} s", hubs[0]);
            seen.push(wrong);
            if (hubs.len(), seconds) == (3, HOUR) {
                let refused = federation.join_member("late", &token).unwrap_err();
                assert!(refused.contains("expired"), "a ten-minute token should be expired after an hour: {refused}");
            }
        }
        // With its clock before the certificates' validity, the hub rejects all peers, and the others continue without
        // it.
        let behind = federation.leader();
        clocks[behind - 1].shift(-HOUR);
        more(federation, clients, "writes while one hub's clock is behind");
        clocks[behind - 1].shift(0);
        follows(federation, behind);
        let token = federation.token(&["--cluster", "later"]);
        federation.join_member("later", &token).unwrap();
        federation.api.wait_until("cluster", "m", "/status/state", |state| state == "Ready");
        format!("creation timestamps were off by {seen:?} s; a token expired an hour later")
    });
}
