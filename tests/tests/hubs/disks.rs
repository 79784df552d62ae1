//! Hubs whose disks fill up, hang or fail. As in `faults`, the clients' history is checked.

use std::time::{Duration, Instant};

use fluvial_tests::clients::Clients;
use fluvial_tests::faults::{answers, follows, more, next_write, other_than, ready, under_fault, wait_for_new_leader};
use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::wait::wait_for;

/// How long a leader with a hung disk may remain the leader.
const HUNG_LEADER: Duration = Duration::from_secs(10);

/// Waits until a hub reports not ready with `words`, asserting that its process stays alive.
#[track_caller]
fn stops_by_itself(federation: &mut Federation, hub: usize, words: &str) -> String {
    let output = wait_for(DEADLINE, "the hub to report why it is not ready", || {
        if let Some(status) = federation.hub_ended(hub) {
            panic!("hub {hub} ended: {status}; {:?}", federation.last_log_lines(&format!("hub-{hub}")));
        }
        match ready(federation, hub) {
            Err(output) if output.contains(words) => Ok(output),
            other => Err(other),
        }
    });
    // `/readyz` shows the failure immediately, but another task logs it, so wait for the log line.
    wait_for(DEADLINE, "the reason in the hub's log", || {
        let process = format!("hub-{hub}");
        if federation.log(&process).contains(words) { Ok(()) } else { Err(federation.last_log_lines(&process)) }
    });
    output
}

/// Fills a hub's disk, with another file or the hub's own writes, then frees the space.
fn fill(federation: &mut Federation, clients: &Clients, hub: usize, by_itself: bool) {
    clients.expect_short_history();
    if by_itself {
        federation.disks[hub - 1].leave(4);
    } else {
        federation.disks[hub - 1].fill();
    }
    stops_by_itself(federation, hub, "no room");
    more(federation, clients, "writes while one disk is full");
    federation.disks[hub - 1].make_room();
    follows(federation, hub);
}

// A hub whose disk is full or hangs hands its leadership over, and resumes by itself once the disk works.
#[test]
fn leader_with_full_disk_steps_down_and_recovers() {
    let mut federation = Federation::start_on_disks(3);
    under_fault(&mut federation, None, |federation, clients| {
        let leader = federation.leader();
        let process = federation.hub_process(leader);
        clients.expect_short_history();
        federation.disks[leader - 1].fill();
        stops_by_itself(federation, leader, "no room");
        wait_for_new_leader(federation, other_than(leader), leader);
        more(federation, clients, "writes without the hub whose disk is full");
        let rejected_calls = || federation.log(&format!("hub-{leader}")).matches("AppendEntries").count();
        let before = rejected_calls();
        more(federation, clients, "more writes without the hub whose disk is full");
        assert_eq!(rejected_calls(), before, "the stopped hub must not log each call from the new leader");
        federation.disks[leader - 1].make_room();
        follows(federation, leader);
        assert_eq!(federation.hub_process(leader), process, "the hub should recover without a restart");
        "the leader reported a full disk, and another hub took over".into()
    });
}

#[test]
fn follower_with_full_disk_stops_and_later_catches_up() {
    let mut federation = Federation::start_on_disks(3);
    under_fault(&mut federation, None, |federation, clients| {
        let follower = other_than(federation.leader());
        fill(federation, clients, follower, false);
        // The hub's own writes fill the disk, so it can fail at any point in a write.
        fill(federation, clients, follower, true);
        "a follower reported a full disk, twice".into()
    });
}

// A hub whose disk is full or hangs hands its leadership over, and resumes by itself once the disk works.
#[test]
fn leader_with_hung_disk_steps_down_and_recovers() {
    let mut federation = Federation::start_on_disks(3);
    under_fault(&mut federation, None, |federation, clients| {
        let leader = federation.leader();
        let process = federation.hub_process(leader);
        federation.disks[leader - 1].freeze();
        let since = Instant::now();
        wait_for_new_leader(federation, other_than(leader), leader);
        let within = since.elapsed();
        more(federation, clients, "writes without the hub whose disk hangs");
        stops_by_itself(federation, leader, "the disk has stalled");
        assert!(!answers(federation, leader));
        federation.disks[leader - 1].thaw();
        follows(federation, leader);
        assert_eq!(federation.hub_process(leader), process, "the hub should recover without a restart");
        // Allow twice the time that an idle machine needs, because tests run in parallel.
        assert!(within < HUNG_LEADER * 2, "the hub remained leader for {within:?}");
        format!("another hub took over {within:?} after the leader's disk hung")
    });
}

#[test]
fn follower_with_hung_disk_does_not_block_writes() {
    let mut federation = Federation::start_on_disks(3);
    under_fault(&mut federation, None, |federation, clients| {
        let follower = other_than(federation.leader());
        federation.disks[follower - 1].freeze();
        let since = Instant::now();
        let before = clients.acknowledged();
        stops_by_itself(federation, follower, "the disk has stalled");
        more(federation, clients, "writes while a follower's disk hangs");
        let rate = (clients.acknowledged() - before) as f64 / since.elapsed().as_secs_f64();
        federation.disks[follower - 1].thaw();
        follows(federation, follower);
        format!("the follower reported a hung disk; {rate:.0} writes/s meanwhile")
    });
}

#[test]
fn one_slow_disk_does_not_stall_writes() {
    let mut federation = Federation::start_on_disks(3);
    under_fault(&mut federation, None, |federation, clients| {
        // Slow down a follower's disk, and then the leader's. The other two hubs form a quorum in both cases.
        let mut slow = Vec::new();
        for hub in [other_than(federation.leader()), federation.leader()] {
            let since = Instant::now();
            let before = clients.acknowledged();
            for _ in 0..12 {
                federation.disks[hub - 1].freeze();
                std::thread::sleep(Duration::from_millis(200));
                federation.disks[hub - 1].thaw();
                std::thread::sleep(Duration::from_millis(50));
            }
            slow.push(((clients.acknowledged() - before) as f64 / since.elapsed().as_secs_f64()).round());
            more(federation, clients, "writes while one disk is slow");
            assert!(answers(federation, hub), "a disk latency of 200 ms must not stop the hub");
        }
        format!("writes waited up to 200 ms for a disk; {slow:?} writes/s with a slow follower and a slow leader")
    });
}

// A hub exits after any write error other than a full or hanging disk.
#[test]
fn hub_with_failed_disk_exits_without_acknowledging() {
    let mut federation = Federation::start_on_disks(3);
    under_fault(&mut federation, None, |federation, clients| {
        let mut ended = Vec::new();
        for leads in [true, false] {
            let leader = federation.leader();
            let hub = if leads { leader } else { other_than(leader) };
            // Every sync fails from now on, and so does every write and read that is not in memory.
            federation.disks[hub - 1].cut_power();
            let status = federation.hub_ends(hub);
            assert!(
                !status.success() && status.code().is_some(),
                "the hub should exit on its own with an error: {status}"
            );
            next_write(clients);
            let output = federation.last_log_lines(&format!("hub-{hub}")).join(" ");
            assert!(output.contains("the hub had to stop") && output.contains("cannot be written"), "{output}");
            federation.disks[hub - 1].start_again();
            federation.run_hub(hub);
            follows(federation, hub);
            ended.push(status);
        }
        format!("a leader and a follower exited: {ended:?}")
    });
}
