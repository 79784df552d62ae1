//! Fleets whose clocks jump by days, while they run and while they are switched off.

use std::path::Path;

use fluvial_member_agent::state::identity::{DataDir, verified};
use fluvial_tests::federation::{Api, DEADLINE, Federation, Up, stdout_of};
use fluvial_tests::machines::clock::Clock;
use fluvial_tests::wait::wait_for;
use jiff::Timestamp;

const DAY: i64 = 86_400;

/// Runs `fluvial` with the same shifted clock as the fleet.
fn fluvial(api: &Api, clock: &Clock, arguments: &[&str]) -> Result<String, String> {
    stdout_of(api.command().envs(clock.environment()).args(arguments).output().unwrap())
}

/// Waits until the agent in `dir` has a certificate that is valid so many days from now.
#[track_caller]
fn renewed(dir: &Path, days: i64) {
    wait_for(DEADLINE, "a renewed certificate", || {
        let leaf = verified(&DataDir::open(dir).unwrap().bundle().unwrap(), "fluvial.local").unwrap();
        if leaf.not_after.as_second() > Timestamp::now().as_second() + days * DAY {
            Ok(())
        } else {
            Err(leaf.not_after)
        }
    });
}

/// Waits until a process logs `text` after the first `offset` bytes of its log, and returns that line.
#[track_caller]
fn logged(federation: &Federation, process: &str, offset: usize, text: &str) -> String {
    wait_for(DEADLINE, text, || {
        let log = federation.log(process).split_off(offset);
        log.lines().find(|line| line.contains(text)).map(str::to_owned).ok_or(log)
    })
}

/// Restarts the fleet so many days from now; returns the lines with `text` that the agent and the node log then.
#[track_caller]
fn restart(federation: &mut Federation, clock: &Clock, days: i64, text: &str) -> [String; 2] {
    federation.kill_node("n");
    federation.kill_member("a");
    (1..=2).for_each(|hub| federation.kill_hub(hub));
    let offsets = ["member-a", "node-n"].map(|process| (process, federation.log(process).len()));
    clock.shift(days * DAY);
    (1..=2).for_each(|hub| federation.run_hub(hub));
    wait_for(DEADLINE, "the hubs to respond", || fluvial(&federation.api, clock, &["get", "cluster", "a"]));
    federation.run_member("a");
    federation.run_node("n");
    offsets.map(|(process, offset)| logged(federation, process, offset, text))
}

#[test]
fn expired_certificates_renew_within_the_grace_period_and_log_the_rejoin_command_after_it() {
    const CONNECTED: &str = "is connected to";
    let mut federation = Federation::start(2, &[]);
    let clock = Clock::new(federation.folder(), "clock");
    federation.member_arguments = vec!["--listen".into(), "127.0.0.1:0".into()];
    federation.add_member("a");
    federation.api.wait_until("cluster", "a", "/status/state", |state| state == "Ready");
    federation.add_node("a", "n");
    federation.agent_environment = clock.environment();
    federation.hub_environment = (1..=2).map(|hub| (hub, clock.environment())).collect();

    restart(&mut federation, &clock, 29, CONNECTED);
    // Three days pass without a restart, as for machines that were suspended.
    let offsets = ["member-a", "node-n"].map(|process| (process, federation.log(process).len()));
    clock.shift(32 * DAY);
    renewed(&federation.member_dir("a"), 32);
    renewed(&federation.node_dir("n"), 32);
    for (process, offset) in offsets {
        logged(&federation, process, offset, CONNECTED);
    }

    // The commands that the log suggests for joining again must work exactly as printed.
    for line in restart(&mut federation, &clock, 64, "To join again") {
        let quoted: Vec<&str> = line.split('`').collect();
        let run = |command: &str| {
            let arguments: Vec<&str> = command.split(' ').skip(1).collect();
            fluvial(&federation.api, &clock, &arguments).unwrap()
        };
        let created = run(quoted[1]);
        let token = created.split_whitespace().find(|word| word.starts_with("fluvial.")).unwrap();
        run(&quoted[3].replace("TOKEN", token));
    }
    restart(&mut federation, &clock, 67, CONNECTED);
}

#[test]
fn up_keeps_its_members_after_3_days_and_after_29_more() {
    let mut up = Up::start(1, &["a"]);
    let clock = Clock::new(up.folder(), "clock");
    up.environment = clock.environment();
    for days in [3, 32] {
        up.kill();
        clock.shift(days * DAY);
        up.run();
        assert_eq!(up.ready["members"], serde_json::json!(["a"]));
        renewed(&up.folder().join("data/members/a"), days);
    }
}
