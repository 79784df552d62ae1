//! Hubs under faults: kills, pauses, partitions and power loss.
//!
//! Clients continuously write, compare-and-swap and read a few registers through every hub.
//! `fluvial_simulation::history` checks for lost acknowledged writes, stale reads and missed watch events. Each test
//! also proves that its fault took effect.
//!
//! Hubs get separate network addresses: a client retrying a closed loopback port eventually connects to itself, which
//! blocks the port for the hub.

use std::time::{Duration, Instant};

use fluvial_simulation::random::{Random, number, seed};
use fluvial_tests::faults::{answers, follows, more, next_write, other_than, ready, under_fault, wait_for_new_leader};
use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::wait::wait_for;

#[test]
fn leaders_that_are_killed_lose_nothing() {
    let kills = number("FLUVIAL_KILLS").unwrap_or(4);
    let mut federation = Federation::start_in_namespaces(3);
    under_fault(&mut federation, None, |federation, clients| {
        for _ in 0..kills {
            let leader = federation.leader();
            federation.kill_hub(leader);
            wait_for_new_leader(federation, other_than(leader), leader);
            next_write(clients);
            federation.run_hub(leader);
            follows(federation, leader);
        }
        format!("{kills} leaders were killed, and another hub took over each time")
    });
}

#[test]
fn a_new_leader_plans_without_listing_the_store_again() {
    let mut federation = Federation::start_in_namespaces(3);
    for hub in 1..=3 {
        federation.kill_hub(hub);
        federation.hub_environment.insert(hub, vec![("RUST_LOG".into(), "fluvial_hub_planner=info".into())]);
    }
    (1..=3).for_each(|hub| federation.run_hub(hub));
    let lists =
        |federation: &Federation, hub| federation.log(&format!("hub-{hub}")).matches("informer cache synced").count();
    wait_for(DEADLINE, "every hub to fill its cache", || {
        (1..=3).find(|hub| lists(&federation, *hub) == 0).map_or(Ok(()), Err)
    });
    let leader = federation.leader();
    federation.api.fluvial(&["dataset", "create", "early", "--mount", "file:///early"]).unwrap();
    federation.kill_hub(leader);
    wait_for_new_leader(&federation, other_than(leader), leader);
    let file = federation.folder().join("placement.yaml");
    let placement =
        "kind: Placement\napiVersion: fluvial.io/v1alpha1\nmetadata: {name: late}\nspec: {datasets: {names: [early]}}";
    std::fs::write(&file, placement).unwrap();
    federation.on(other_than(leader), &["create", "--validate=false", "-f", file.to_str().unwrap()]).unwrap();
    wait_for(DEADLINE, "the placement to select the dataset", || {
        match federation.read_on(other_than(leader), "/apis/fluvial.io/v1alpha1/namespaces/default/placements/late") {
            Ok(placement) if placement.contains("\"datasets\":1") => Ok(()),
            other => Err(other),
        }
    });
    for hub in federation.running() {
        let log = federation.log(&format!("hub-{hub}"));
        // A hub fills its informer cache once at its start, and again only after it has stopped planning.
        let ends = log.matches("lost leadership").count() + log.matches("was interrupted").count();
        assert!(lists(&federation, hub) <= 1 + ends, "{log}");
    }
}

#[test]
fn all_hubs_killed_at_once_lose_nothing() {
    let mut federation = Federation::start_in_namespaces(3);
    under_fault(&mut federation, None, |federation, clients| {
        for _ in 0..3 {
            (1..=3).for_each(|hub| federation.kill_hub(hub));
            assert!(!answers(federation, 1), "all hubs are down");
            (1..=3).for_each(|hub| federation.run_hub(hub));
            more(federation, clients, "writes after all hubs were killed");
        }
        "all hubs were down three times".into()
    });
}

// Promise: hubs/linearizable-read
#[test]
fn partitioned_leader_serves_neither_writes_nor_reads() {
    let mut federation = Federation::start_in_namespaces(3);
    under_fault(&mut federation, None, |federation, clients| {
        let old = federation.leader();
        federation.network.as_ref().unwrap().isolate(old);
        let new = wait_for_new_leader(federation, other_than(old), old);
        assert!(!answers(federation, old), "isolated hub {old} has no quorum and must not serve reads");
        more(federation, clients, "writes through the majority");
        assert!(answers(federation, new));
        federation.network.as_ref().unwrap().heal();
        follows(federation, old);
        "another hub took over, and the old leader served nothing".into()
    });
}

#[test]
fn hub_without_a_majority_is_not_ready_and_has_no_leader() {
    let mut federation = Federation::start_in_namespaces(3);
    for leader_survives in [false, true] {
        let leader = federation.leader();
        let survivor = if leader_survives { leader } else { other_than(leader) };
        let others = || (1..=3).filter(|hub| *hub != survivor);
        others().for_each(|hub| federation.kill_hub(hub));

        let get = |path| federation.on(survivor, &["get", "--raw", path]);
        let reason = get("/readyz").unwrap_err();
        assert!(reason.contains("no leader"), "{reason}");
        let metrics = get("/metrics").unwrap();
        for sample in ["fluvial_hub_has_leader 0", "fluvial_hub_is_leader 0"] {
            assert!(metrics.lines().any(|line| line == sample), "{sample}: {metrics}");
        }
        let hubs = get("/apis/fluvial.io/v1alpha1/hubs").unwrap();
        assert_eq!(hubs.matches(r#""leader":false"#).count(), 3, "{hubs}");

        others().for_each(|hub| federation.run_hub(hub));
        for hub in 1..=3 {
            wait_for(DEADLINE, "the hub to be ready", || ready(&federation, hub));
            follows(&federation, hub);
        }
    }
}

#[test]
fn asymmetric_partition_loses_nothing() {
    let mut federation = Federation::start_in_namespaces(3);
    under_fault(&mut federation, None, |federation, clients| {
        // The leader can receive but not send.
        let old = federation.leader();
        let network = federation.network.as_ref().unwrap();
        (1..=3).filter(|hub| *hub != old).for_each(|hub| network.drop_packets(hub, old));
        wait_for_new_leader(federation, other_than(old), old);
        more(federation, clients, "writes without the hub whose outgoing packets are dropped");
        federation.network.as_ref().unwrap().heal();
        follows(federation, old);

        // The leader can send but not receive.
        let old = federation.leader();
        let network = federation.network.as_ref().unwrap();
        (1..=3).filter(|hub| *hub != old).for_each(|hub| network.drop_packets(old, hub));
        wait_for_new_leader(federation, other_than(old), old);
        assert!(!answers(federation, old), "the old leader has no quorum");
        more(federation, clients, "writes without the hub whose incoming packets are dropped");
        federation.network.as_ref().unwrap().heal();
        follows(federation, old);
        "another hub took over after each partition".into()
    });
}

#[test]
fn a_network_that_flaps_and_loses_packets_loses_nothing() {
    let seed = seed();
    println!("seed {seed}: FLUVIAL_SEED={seed} cargo nextest run -p fluvial-tests flaps");
    let mut random = Random::new(seed);
    let mut federation = Federation::start_in_namespaces(3);
    under_fault(&mut federation, Some(seed), |federation, clients| {
        let network = federation.network.as_ref().unwrap();
        let mut quiet = 0;
        for _ in 0..12 {
            network.heal();
            network.lose(u32::try_from(random.below(40)).unwrap());
            let hub = random.below(3) + 1;
            let from = random.below(3) + 1;
            let hub = usize::try_from(hub).unwrap();
            let from = usize::try_from(from).unwrap();
            if hub == from {
                network.isolate(hub)
            } else {
                network.drop_packets(hub, from)
            }
            let before = clients.acknowledged();
            std::thread::sleep(Duration::from_millis(200 + random.below(1800)));
            quiet += u32::from(clients.acknowledged() == before);
        }
        network.heal();
        let cut = network.dropped();
        assert!(cut > 0, "no packet was dropped");
        format!("{cut} packets were dropped; nothing was acknowledged in {quiet} of 12 phases")
    });
}

#[test]
fn paused_leader_resumes_as_follower_without_stale_reads() {
    let mut federation = Federation::start_in_namespaces(3);
    under_fault(&mut federation, None, |federation, clients| {
        for _ in 0..2 {
            let old = federation.leader();
            federation.signal_hub(old, "-STOP");
            wait_for_new_leader(federation, other_than(old), old);
            more(federation, clients, "writes while the old leader is paused");
            // The resumed hub now answers the requests queued during the pause; no answer may be stale.
            federation.signal_hub(old, "-CONT");
            follows(federation, old);
        }
        "another hub took over while the leader was paused, twice".into()
    });
}

#[test]
fn follower_on_a_slow_link_does_not_block_writes() {
    let mut federation = Federation::start_in_namespaces(3);
    under_fault(&mut federation, None, |federation, clients| {
        let leader = federation.leader();
        let slow = other_than(leader);
        federation.network.as_ref().unwrap().slow(slow, 64);
        let since = Instant::now();
        let before = clients.acknowledged();
        more(federation, clients, "writes while one hub's link is slow");
        more(federation, clients, "more writes while one hub's link is slow");
        let rate = (clients.acknowledged() - before) as f64 / since.elapsed().as_secs_f64();
        let late = federation.network.as_ref().unwrap().overlimits(slow);
        assert!(late > 0, "no packet was throttled");
        federation.network.as_ref().unwrap().heal();
        format!("{late} packets were throttled; {rate:.0} writes/s meanwhile")
    });
}

// Promise: hubs/durable-write
#[test]
fn power_cut_everywhere_loses_nothing_that_was_acknowledged() {
    let seed = seed();
    println!("seed {seed}: FLUVIAL_SEED={seed} cargo nextest run -p fluvial-tests power_cut");
    let mut random = Random::new(seed);
    let mut federation = Federation::start_on_disks(3);
    let cuts = number("FLUVIAL_KILLS").unwrap_or(4);
    under_fault(&mut federation, Some(seed), |federation, clients| {
        for _ in 0..cuts {
            std::thread::sleep(Duration::from_millis(random.below(600)));
            let hubs: Vec<usize> = match random.below(3) {
                0 => vec![usize::try_from(random.below(3)).unwrap() + 1],
                1 => vec![1, 3],
                _ => vec![1, 2, 3],
            };
            hubs.iter().for_each(|hub| federation.disks[hub - 1].cut_power());
            hubs.iter().for_each(|hub| federation.kill_hub(*hub));
            hubs.iter().for_each(|hub| federation.disks[hub - 1].start_again());
            hubs.iter().for_each(|hub| federation.run_hub(*hub));
            more(federation, clients, "writes after the power came back");
        }
        format!("{cuts} power cuts, after which the file system recovered from its journal")
    });
}
