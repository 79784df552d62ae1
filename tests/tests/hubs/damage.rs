//! Hubs whose data was corrupted while they were down refuse to start, explain the remedy, and can be replaced.

mod every_file;
mod keys;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use fluvial_simulation::random::{Random, seed};
use fluvial_tests::faults::{answers, follows, more, under_fault, under_fault_at};
use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::wait::wait_for;

/// Text that occurs in every stored record of the registers, which are the objects that the test's clients write.
const NEEDLE: &[u8] = b"register-";

/// One way to damage a hub's replica: a description, and a function that applies it to the hub's `store` directory.
type Damage = (&'static str, fn(&Path));

/// The kinds of damage to try. Each corrupts data that the hub needs, so the hub must detect it.
const DAMAGE: [Damage; 7] = [
    ("a bit is flipped in every record", |store| {
        for file in ["log.db", "log.db-wal"] {
            let path = store.join(file);
            let Ok(mut bytes) = std::fs::read(&path) else { continue };
            let places: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(NEEDLE)).collect();
            places.into_iter().for_each(|at| bytes[at] ^= 1);
            std::fs::write(path, bytes).unwrap();
        }
    }),
    ("the log is empty", |store| {
        std::fs::write(store.join("log.db"), b"").unwrap();
        let _ = std::fs::remove_file(store.join("log.db-wal"));
    }),
    ("the log is truncated to half", |store| {
        let log = std::fs::File::options().write(true).open(store.join("log.db")).unwrap();
        log.set_len(log.metadata().unwrap().len() / 2).unwrap();
        let _ = std::fs::remove_file(store.join("log.db-wal"));
    }),
    ("the log is missing", |store| std::fs::remove_file(store.join("log.db")).unwrap()),
    ("the commit counter has a flipped bit", |store| {
        let mut mark = std::fs::read(store.join("log.mark")).unwrap();
        mark[5] ^= 1;
        std::fs::write(store.join("log.mark"), mark).unwrap();
    }),
    ("the marker is not valid JSON", |store| std::fs::write(store.join("node.json"), b"{\"node\":").unwrap()),
    ("the replica is missing", |store| std::fs::remove_dir_all(store).unwrap()),
];

fn copy(from: &Path, to: &Path) {
    let _ = std::fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Starts a hub and asserts that it exits with recovery instructions.
#[track_caller]
fn is_refused(federation: &mut Federation, hub: usize, how: &str) {
    let before = federation.log(&format!("hub-{hub}")).len();
    federation.run_hub(hub);
    let status = federation.hub_ends(hub);
    let output = federation.log(&format!("hub-{hub}"))[before..].to_owned();
    assert_eq!(status.code(), Some(1), "{how}: {output}");
    assert!(output.contains("new one join") || output.contains("new id"), "{how}: {output}");
    assert!(!output.contains("panicked"), "{how}: {output}");
}

// Promise: hubs/corrupt-log
#[test]
fn a_damaged_hub_is_refused_and_replaced_by_a_new_one() {
    let seed = seed();
    println!("seed {seed}: FLUVIAL_SEED={seed} cargo nextest run -p fluvial-tests replaced");
    let mut random = Random::new(seed);
    let mut federation = Federation::start_in_namespaces_with(3, 4, &[]);
    let hub = usize::try_from(2 + random.below(2)).unwrap();
    under_fault_at(&mut federation, &[1, 5 - hub], Some(seed), |federation, clients| {
        federation.kill_hub(hub);
        let store = federation.hub_dir(hub).join("store");
        let saved = federation.folder().join("saved");
        copy(&store, &saved);
        for (how, damage) in DAMAGE {
            copy(&saved, &store);
            damage(&store);
            is_refused(federation, hub, how);
        }
        more(federation, clients, "writes while one hub is damaged");
        federation.remove_hub(1, hub).unwrap();
        let new = federation.add_hub();
        federation.until_voters(1, 3);
        follows(federation, new);
        // Restoring its intact data does not help: the hub is no longer a member.
        copy(&saved, &store);
        federation.run_hub(hub);
        let ids = (federation.hub_id(hub), federation.hub_id(new));
        wait_for(DEADLINE, "the removed hub to stop responding", || {
            if answers(federation, hub) { Err(()) } else { Ok(()) }
        });
        federation.kill_hub(hub);
        assert!(ids.1 > ids.0, "a hub id must never be reused");
        format!("{} kinds of damage were detected; hub {} replaced hub {}", DAMAGE.len(), ids.1, ids.0)
    });
}

#[test]
fn a_majority_that_is_damaged_stops_the_federation_and_serves_nothing() {
    let mut federation = Federation::start_in_namespaces(3);
    under_fault(&mut federation, None, |federation, clients| {
        for hub in [2, 3] {
            federation.kill_hub(hub);
            let store = federation.hub_dir(hub).join("store");
            copy(&store, &federation.folder().join(format!("saved-{hub}")));
            DAMAGE[0].1(&store);
        }
        for hub in [2, 3] {
            is_refused(federation, hub, DAMAGE[0].0);
        }
        wait_for(DEADLINE, "the last hub to stop serving", || if answers(federation, 1) { Err(()) } else { Ok(()) });
        // Clients keep sending requests throughout.
        let since = Instant::now();
        let before = clients.acknowledged();
        while since.elapsed() < Duration::from_secs(3) {
            assert!(!answers(federation, 1), "one hub of three has no quorum and must not serve reads");
        }
        assert_eq!(clients.acknowledged(), before);
        for hub in [2, 3] {
            copy(&federation.folder().join(format!("saved-{hub}")), &federation.hub_dir(hub).join("store"));
            federation.run_hub(hub);
        }
        "two of three hubs refused to start, and the third served nothing".to_owned()
    });
}
