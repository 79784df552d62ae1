//! Snapshot transfers and membership changes under write load.

use std::path::{Path, PathBuf};
use std::time::Duration;

use fluvial_simulation::random::{Random, number, seed};
use fluvial_tests::clients::Clients;
use fluvial_tests::faults::{follows, more, other_than, under_fault, under_fault_at, wait_for_new_leader};
use fluvial_tests::federation::{DEADLINE, Federation, HUBS};
use fluvial_tests::wait::{wait_for, wait_for_transient};
use serde_json::Value;

/// How long a membership change may stay incomplete after its leader is gone.
const SETTLED: Duration = Duration::from_secs(30);

/// The files in a hub's store whose names start with `prefix`.
fn files(federation: &Federation, hub: usize, prefix: &str) -> Vec<PathBuf> {
    let listed = std::fs::read_dir(federation.hub_dir(hub).join("store")).into_iter().flatten().flatten();
    listed.map(|file| file.path()).filter(|path| name(path).starts_with(prefix)).collect()
}

fn name(path: &Path) -> String {
    path.file_name().unwrap().to_string_lossy().into_owned()
}

/// How many log entries the snapshot of a hub holds.
fn snapshot(federation: &Federation, hub: usize) -> u64 {
    let of = |path: &PathBuf| name(path).split('-').nth(1)?.parse().ok();
    files(federation, hub, "snapshot-").iter().filter_map(of).max().unwrap_or(0)
}

/// The index of the oldest entry in a hub's log. Reads a copy, since the hub holds a lock; a torn copy may fail.
fn first_log_index(federation: &Federation, hub: usize) -> rusqlite::Result<i64> {
    let copy = tempfile::tempdir().unwrap();
    for file in files(federation, hub, "log.db") {
        std::fs::copy(&file, copy.path().join(name(&file))).unwrap();
    }
    let log = rusqlite::Connection::open(copy.path().join("log.db"))?;
    log.query_row("SELECT min(idx) FROM entries", [], |row| row.get(0))
}

/// Starts a hub and waits until it has received part of a snapshot. The incoming file disappears on completion, so
/// seeing a new one means that a transfer is incomplete.
#[track_caller]
fn start_receiving(federation: &mut Federation, hub: usize) -> u64 {
    let leftovers = files(federation, hub, "incoming-");
    federation.run_hub(hub);
    wait_for_transient(DEADLINE, "part of a snapshot to arrive", || {
        let parts = files(federation, hub, "incoming-").into_iter().filter(|path| !leftovers.contains(path));
        parts.filter_map(|path| Some(path.metadata().ok()?.len())).find(|bytes| *bytes > 0).ok_or(())
    })
}

#[test]
fn snapshot_transfer_survives_kills_of_either_end_under_load() {
    let arguments = ["--snapshot-after", "200", "--keep-log", "50"];
    let mut federation = Federation::start_in_namespaces_with(3, 3, &arguments);
    under_fault(&mut federation, None, |federation, clients| {
        let leader = federation.leader();
        let away = other_than(leader);
        federation.kill_hub(away);
        let other = 6 - leader - away;
        // Write until the live hubs can purge log entries that the dead hub lacks. Their next snapshot covers the dead
        // hub's whole log. A snapshot 310 entries later suffices, because hubs keep 50 entries and purge 256 at a time.
        let since = snapshot(federation, leader).max(snapshot(federation, other));
        let made = |federation: &Federation, min: u64, clients: &Clients| {
            while snapshot(federation, leader).min(snapshot(federation, other)) < min {
                more(federation, clients, "writes that the stopped hub misses");
            }
            snapshot(federation, leader).max(snapshot(federation, other))
        };
        let beyond_its_log = made(federation, since + 1, clients);
        let sent = beyond_its_log + 310;
        made(federation, sent, clients);
        // The leader purges only after its next attempt to reach the hub has failed. Until then it would send the log.
        for hub in [leader, other] {
            wait_for(DEADLINE, "the log to be purged", || match first_log_index(federation, hub) {
                Ok(first) if first.unsigned_abs() > beyond_its_log => Ok(()),
                first => Err(first),
            });
        }
        // The hub may take a snapshot of its own, older log meanwhile, so check only that it lacks the one being sent.
        let has_none = |federation: &Federation| {
            let has = snapshot(federation, away);
            assert!(
                has < sent,
                "a partial snapshot must not be installed, but there is one of {has} entries; the one sent has {sent}"
            );
        };
        // At this rate, the transfer takes seconds.
        let network = federation.network.as_ref().unwrap();
        [leader, other].into_iter().for_each(|hub| network.slow(hub, 2048));
        let bytes = start_receiving(federation, away);
        federation.kill_hub(away);
        has_none(federation);
        assert!(
            !files(federation, away, "incoming-").is_empty(),
            "the hub was killed too late, after the transfer had finished"
        );
        // Find the leader before the transfer begins, because the transfer saturates the leader's link.
        let sender = federation.leader_seen_by(other).unwrap_or(leader);
        start_receiving(federation, away);
        federation.kill_hub(sender);
        has_none(federation);
        federation.network.as_ref().unwrap().heal();
        wait_for_new_leader(federation, 6 - sender - away, sender);
        more(federation, clients, "writes without the sender");
        federation.run_hub(sender);
        follows(federation, away);
        let has = wait_for(DEADLINE, "the snapshot to be installed", || {
            let has = snapshot(federation, away);
            if has >= sent { Ok(has) } else { Err(has) }
        });
        format!(
            "the receiver was killed after {bytes} bytes and the sender in mid-transfer; then a \
             snapshot of {has} entries was installed"
        )
    });
}

/// Whether `observer` reports a change of voters in progress.
fn changing(federation: &Federation, observer: usize) -> Result<bool, String> {
    let hubs = federation.read_on(observer, HUBS)?;
    let hubs: Value = serde_json::from_str(&hubs).map_err(|error| error.to_string())?;
    hubs["changing"].as_bool().ok_or_else(|| hubs.to_string())
}

/// Moves leadership away from hubs 1 and 2 by briefly pausing them.
#[track_caller]
fn a_later_one_leads(federation: &Federation) -> usize {
    wait_for(DEADLINE, "hub 3 or a later one to lead", || {
        let leader = federation.leader_seen_by(1)?;
        if leader > 2 {
            return Ok(leader);
        }
        federation.signal_hub(leader, "-STOP");
        wait_for_new_leader(federation, 3 - leader, leader);
        federation.signal_hub(leader, "-CONT");
        Err(format!("{leader} leads"))
    })
}

#[test]
fn membership_changes_survive_kills_under_load() {
    let seed = seed();
    println!("seed {seed}: FLUVIAL_SEED={seed} cargo nextest run -p fluvial-tests change");
    let mut random = Random::new(seed);
    let kills = number("FLUVIAL_KILLS").unwrap_or(2);
    let mut federation = Federation::start_in_namespaces_with(3, usize::try_from(5 + kills).unwrap(), &[]);
    under_fault_at(&mut federation, &[1, 2], Some(seed), |federation, clients| {
        // A hub joins as a learner and becomes a voter.
        let fourth = federation.add_hub();
        federation.until_voters(1, 4);
        more(federation, clients, "writes with four hubs");
        // Remove the leader from the federation, and wait for a new one.
        let leader = a_later_one_leads(federation);
        federation.remove_hub(1, leader).unwrap();
        wait_for_new_leader(federation, 1, leader);
        federation.until_voters(1, 3);
        federation.kill_hub(leader);
        more(federation, clients, "writes without the removed leader");
        // Repeatedly kill and replace the last hub other than 1 and 2, with another kill during the replacement.
        let mut third = if leader == fourth { 3 } else { fourth };
        let mut settled = Vec::new();
        for _ in 0..kills {
            federation.kill_hub(third);
            federation.remove_hub(1, third).unwrap();
            federation.until_voters(1, 2);
            third = federation.join_hub();
            federation.run_hub(third);
            std::thread::sleep(Duration::from_millis(random.below(1500)));
            let leader = federation.leader();
            federation.kill_hub(leader);
            std::thread::sleep(Duration::from_millis(random.below(500)));
            federation.run_hub(leader);
            let since = std::time::Instant::now();
            federation.until_voters(1, 3);
            wait_for(SETTLED, "membership changes to finish", || match changing(federation, 1) {
                Ok(false) => Ok(()),
                other => Err(other),
            });
            settled.push(since.elapsed());
            follows(federation, third);
            more(federation, clients, "writes with the new hub");
        }
        format!("hub {leader} was removed while leader; {kills} dead hubs were replaced, converging after {settled:?}")
    });
}
