//! Tests deletion by age: objects survive a clock that jumps forward and back, but are deleted once the time has really
//! passed.

use std::fs;
use std::io::Read as _;
use std::process::Stdio;

use fluvial_tests::federation::{Api, DEADLINE, Federation, stdout_of};
use fluvial_tests::machines::clock::Clock;
use fluvial_tests::wait::wait_for;
use serde_json::json;

const DAY: i64 = 86_400;

/// Runs `fluvial` with the same shifted clock as the fleet, and retries until it succeeds.
#[track_caller]
fn run(api: &Api, clock: &Clock, line: &str) -> String {
    wait_for(DEADLINE, line, || {
        stdout_of(api.command().envs(clock.environment()).args(line.split(' ')).output().unwrap())
    })
}

/// Starts one hub and one agent that share a shiftable clock, and creates a dataset and a Storage. `environment`
/// returns the variables that make a process use that clock.
fn fleet(environment: fn(&Clock) -> Vec<(String, String)>) -> (Federation, Clock) {
    let mut federation = Federation::start(1, &[]);
    let clock = Clock::new(federation.folder(), "clock");
    federation.agent_environment = environment(&clock);
    federation.hub_environment.insert(1, environment(&clock));
    federation.stop_hub(1);
    federation.run_hub(1);
    wait_for(DEADLINE, "the hub to serve", || federation.serves(1));
    federation.add_member("a");
    let source = federation.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("file"), "1").unwrap();
    federation.api.path_dataset("d", &source);
    federation.api.path_storage("disk", "a", &federation.folder().join("disk"));
    (federation, clock)
}

/// Waits for two garbage collections, so that a whole one has run.
fn until_collected(federation: &Federation, clock: &Clock) {
    let api = &federation.api;
    let file = federation.folder().join("orphan.json");
    let owner = json!({ "apiVersion": "v1", "kind": "Secret", "name": "gone", "uid": "gone" });
    let orphan =
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "orphan", "ownerReferences": [owner] } });
    fs::write(&file, orphan.to_string()).unwrap();
    for _ in 0..2 {
        run(api, clock, &format!("apply -f {}", file.display()));
        wait_for(DEADLINE, "a garbage collection", || {
            Some(run(api, clock, "get secrets")).filter(|secrets| secrets.contains("orphan")).map_or(Ok(()), Err)
        });
    }
}

// A clock that jumps by more than five minutes is trusted for deletions only after an hour of running. If it returns
// before then, no token or restore point has been deleted, and hubs and agents replace the certificates that are not
// valid yet.
// A jump of the clock loses no write. After a jump of more than five minutes, or a stop of that length, deletions wait
// for an hour (`FLUVIAL_CLOCK_SETTLE_SECONDS`). Tokens, certificates and timestamps do follow the clock.
#[test]
fn a_clock_that_jumps_and_returns_deletes_nothing_and_locks_nobody_out() {
    let (mut federation, clock) = fleet(Clock::environment);
    let api = federation.api.clone();
    let ann = Api { kubeconfig: federation.folder().join("ann") };
    api.run(&format!("user create ann --token --ttl 1h -f {}", ann.kubeconfig.display()));
    api.run("protect d --to disk --keep 1d --wait");
    fs::write(federation.folder().join("source/file"), "22").unwrap();
    api.run("dataset rescan d");
    let restore_points = || api.query("select count(*) as n from versions where restore_point = 1");
    wait_for(DEADLINE, "two restore points", || {
        restore_points().and_then(|rows| if rows[0]["n"] == 2 { Ok(()) } else { Err(rows.to_string()) })
    });
    let certificate = || fs::read(federation.member_dir("a").join("cert.pem")).unwrap();
    let before = certificate();

    // With the clocks 20 days ahead, the agent renews its certificate, which is then dated in the future.
    clock.shift(20 * DAY);
    wait_for(DEADLINE, "the agent to renew", || if certificate() == before { Err(()) } else { Ok(()) });
    federation.kill_member("a");
    clock.shift(200 * DAY);
    until_collected(&federation, &clock);

    clock.shift(0);
    federation.run_member("a");
    run(&ann, &clock, "query values(1)");
    assert_eq!(restore_points().unwrap()[0]["n"], 2);
    fs::write(federation.folder().join("source/file"), "333").unwrap();
    api.run("dataset rescan d --timeout 60s");
    assert_eq!(api.run("dataset cat d@1 file"), "1");

    // Deleting the cluster must revoke its certificate, although that is dated in the future. The certificate from the
    // next join must still be accepted.
    federation.kill_member("a");
    api.kubectl(&["delete", "cluster", "a"]).unwrap();
    fs::remove_dir_all(federation.member_dir("a")).unwrap();
    federation.add_member("a");
    api.wait_until("cluster", "a", "/status/state", |state| state == "Ready");
}

// An Event that belongs to no object is deleted after 30 days too.
// Promise: scheduling/default-retention
#[test]
fn operations_of_commands_and_unowned_events_end_after_thirty_days() {
    let (federation, clock) = fleet(Clock::trusted_environment);
    let api = &federation.api;
    for line in ["sync d --to disk --wait", "sync d --to disk --wait --name kept", "sync d --to disk --wait"] {
        api.run(line);
    }
    // Completion times are whole seconds, so move the clock to make the next sync clearly the latest.
    clock.shift(5);
    api.run("sync d --to disk --wait");
    let event = json!({ "apiVersion": "v1", "kind": "Event", "metadata": { "name": "noted" }, "involvedObject": { "kind": "Dataset", "name": "d", "namespace": "default" } });
    api.apply(&event.to_string()).unwrap();

    clock.shift(31 * DAY);
    wait_for(DEADLINE, "the named sync and the latest to be left", || {
        let left = run(api, &clock, "get datamigrates -o name");
        if left.lines().count() == 2 && left.contains("kept") { Ok(()) } else { Err(left) }
    });
    wait_for(DEADLINE, "the Event to go", || {
        Some(run(api, &clock, "get events -o name")).filter(|left| left.contains("noted")).map_or(Ok(()), Err)
    });
}

// A loss of rights also applies to open watches.
#[test]
fn a_watch_delivers_no_event_after_its_token_has_expired() {
    let (federation, clock) = fleet(Clock::environment);
    let api = &federation.api;
    let ann = Api { kubeconfig: federation.folder().join("ann") };
    api.run(&format!("user create ann --token --ttl 1h -f {}", ann.kubeconfig.display()));
    api.kubectl(&["create", "rolebinding", "ann", "--clusterrole=admin", "--user=ann"]).unwrap();
    api.kubectl(&["create", "secret", "generic", "earlier"]).unwrap();
    let mut kubectl = std::process::Command::new(fluvial_tests::bed::bed_bin("kubectl"));
    kubectl.arg("--kubeconfig").arg(&ann.kubeconfig).args([
        "get",
        "--raw",
        "/api/v1/namespaces/default/secrets?watch=true&timeoutSeconds=60",
    ]);
    let mut watch = kubectl.stdout(Stdio::piped()).spawn().unwrap();
    let mut output = watch.stdout.take().unwrap();
    output.read_exact(&mut [0]).unwrap();

    clock.shift(7200);
    api.kubectl(&["create", "secret", "generic", "later"]).unwrap();
    let mut events = String::new();
    output.read_to_string(&mut events).unwrap();
    watch.wait().unwrap();
    assert!(events.contains("earlier") && events.contains("expired") && !events.contains("later"), "{events}");
}
