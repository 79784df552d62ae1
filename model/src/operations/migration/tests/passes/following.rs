//! Tests a sync that follows its source through watches and polls, over simulated time.

use fluvial_kinds::kinds::operations::datamigrate::FollowStatus;

use super::*;
use crate::datasets::watchers::Watchers;
use crate::protocol::desired::WatchTask;
use crate::protocol::watch::WatchReport;

/// The store writes that a pass causes besides those of its controller: two reports and two updates of its dataset.
const WRITES_PER_PASS: u64 = 4;
/// The number of list requests for one listing of the source or the mirror, each of which has 1,200 objects.
const PAGES: u64 = 2;

/// Simulates the planner and the agents of a sync that follows its source. Passes and listings take no simulated time.
struct Fleet {
    run: Run,
    /// The versions at the source and in the mirror.
    source: u64,
    mirror: u64,
    folders: Option<WatchReport>,
    /// The running polls by cluster and assignment id: each one's start time, the time of its next listing, and its
    /// report.
    polls: BTreeMap<(String, String), (u64, u64, WatchReport)>,
    /// The prefixes of each pass.
    passes: Vec<String>,
    listings: u64,
    writes: u64,
}

impl Fleet {
    fn new(source: &str, interval_seconds: Option<u32>) -> Self {
        let mut run = Run::new(MigrateMode::Sync);
        run.world.operation.spec.follow = Some(Follow { interval_seconds });
        run.world.operation.metadata.creation_timestamp = Some(NOW);
        run.world.dataset.spec.mounts[0].mount_point = source.into();
        run.known().files = 1200;
        let (polls, passes) = Default::default();
        Self { run, source: 1, mirror: 0, folders: None, polls, passes, listings: 0, writes: 0 }
    }

    fn follow(&self) -> &FollowStatus {
        self.run.world.operation.status.as_ref().unwrap().follow.as_ref().unwrap()
    }

    fn poll(&mut self) {
        let World { operation, dataset, storages, clusters, .. } = &self.run.world;
        let watchers = Watchers { dataset, dataset_status: dataset.status.as_ref().unwrap(), storages, clusters };
        let now = self.run.now.as_second().unsigned_abs();
        let mut before = std::mem::take(&mut self.polls);
        for (cluster, work) in
            operation.status.as_ref().and_then(|status| watchers.polls(operation, status)).unwrap_or_default()
        {
            let WatchTask::Poll { pace, quiet_seconds } = work.task else { panic!("{work:?}") };
            let key = (cluster, work.request);
            let (began, mut next, mut report) = before.remove(&key).unwrap_or((now, now, WatchReport::default()));
            if next <= now {
                let sources = work.sources.iter().map(|_| self.source);
                let ends: Vec<_> = sources.chain(work.mirrors.iter().map(|_| self.mirror)).collect();
                self.listings += PAGES * ends.len() as u64;
                self.writes += u64::from(report.fingerprint.replace(format!("{ends:?}")) != report.fingerprint);
                next = now + pace.pause(quiet_seconds + now - began);
            }
            self.polls.insert(key, (began, next, report));
        }
    }

    fn step(&mut self, report: Option<&MigrateReport>) {
        let polls = self.polls.iter().map(|((cluster, id), (.., report))| (cluster.as_str(), id.as_str(), report));
        let reports = polls.chain(self.folders.iter().map(|report| ("a", "folders-dataset-uid", report)));
        let watches: Vec<_> = reports.map(|(cluster, id, report)| ReportedWatch { cluster, id, report }).collect();
        let Run { world, assigned, now } = &mut self.run;
        let work = assigned.as_ref().map(|(cluster, work)| (cluster.as_str(), work));
        let next = step(&Inputs { now: *now, watches: &watches, ..world.inputs(work, report) });
        self.writes += u64::from(world.operation.status.as_ref() != Some(&next.status) || next.dataset.is_some());
        *assigned = next.assignment;
        world.operation.status = Some(next.status);
        world.dataset.status = next.dataset.or(world.dataset.status.take());
    }

    /// Lets time pass, in steps of 10 s.
    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds / 10 {
            self.poll();
            self.step(None);
            if let Some(pass) = self.run.assigned.as_ref().map(|(_, work)| work.clone()) {
                let changes = Changes { changed: (self.source != self.mirror).into(), ..Changes::default() };
                self.passes.push(pass.follows().unwrap().prefixes.join(" "));
                self.mirror = self.source;
                self.listings += 2 * PAGES;
                self.writes += WRITES_PER_PASS;
                self.step(Some(&MigrateReport { pass: pass.pass_number, ..passed(&self.source.to_string(), changes) }));
                self.poll();
            }
            self.run.now += SignedDuration::from_secs(10);
        }
    }

    /// Waits until the mirror equals the source, and returns the seconds waited. Asserts that the reported lag is never
    /// less than the time waited so far.
    fn catch_up(&mut self) -> u64 {
        for waited in (0..=600).step_by(10) {
            self.wait(10);
            if self.mirror == self.source {
                return waited;
            }
            assert!(self.follow().lag_seconds >= waited, "{:?}", self.follow());
        }
        panic!("the change was not found");
    }
}

// A follower lists both ends in full once every `--interval`. By default the interval grows to 10 minutes while nothing
// changes, and a change makes it short again.
// The SQL table `syncs` shows each follower's lag: the copy has every change that is older than that.
#[test]
fn an_idle_day_is_cheap_and_a_change_brings_the_short_interval_back() {
    let mut fleet = Fleet::new("s3://source/set", None);
    fleet.wait(24 * 3600);
    println!("{} listings and {} writes", fleet.listings, fleet.writes);
    assert!(fleet.listings < 1000 && fleet.writes < 500);
    assert_eq!(fleet.follow().lag_seconds, 600);
    fleet.source += 1;
    fleet.catch_up();
    fleet.source += 1;
    assert_eq!(fleet.catch_up(), 0);
}

// A follower lists both ends in full once every `--interval`.
#[test]
fn polls_keep_a_chosen_interval_at_both_ends_and_write_nothing() {
    let mut fleet = Fleet::new("s3://source/set", Some(30));
    fleet.wait(100);
    fleet.listings = 0;
    fleet.writes = 0;
    fleet.wait(3000);
    assert_eq!((fleet.listings, fleet.writes, fleet.follow().lag_seconds), (100 * 2 * PAGES, 0, 30));
    fleet.mirror = 0;
    assert!(fleet.catch_up() < 30);
}

// The SQL table `syncs` shows each follower's lag: the copy has every change that is older than that. The lag grows
// while passes fail, an agent is disconnected or the follower is paused.
#[test]
fn the_lag_of_a_quiet_follower_grows_once_its_agents_are_silent_or_it_is_paused() {
    for is_paused in [false, true] {
        let mut fleet = Fleet::new("s3://source/set", Some(30));
        fleet.wait(1000);
        let Run { world, now, .. } = &mut fleet.run;
        if is_paused {
            let operation = world.operation.clone();
            for time in [*now, *now + SignedDuration::from_secs(50)] {
                follow::update_while_paused(&operation, world.operation.status.as_mut().unwrap(), time);
            }
        } else {
            for status in world.clusters.values_mut().flat_map(|cluster| &mut cluster.status) {
                status.state = ClusterState::Unreachable;
                status.last_seen = Some(*now);
            }
            fleet.wait(60);
        }
        assert_eq!(fleet.follow().lag_seconds, 30 + 50);
    }
}

/// Gives the agent of the cluster `a` a lower protocol number than the hub's.
fn fall_behind(run: &mut Run) {
    let agent = run.world.clusters.get_mut("a").unwrap().status.as_mut().unwrap();
    agent.state = ClusterState::NeedsUpgrade;
    agent.state_since = Some(run.now);
    agent.protocol = Some(1);
}

#[test]
fn a_quiet_follower_is_held_up_as_soon_as_the_agent_of_its_folder_needs_an_upgrade() {
    let mut fleet = Fleet::new("file:///src", Some(3600));
    fleet.folders = Some(WatchReport { session: "one".into(), ..WatchReport::default() });
    fleet.wait(100);
    let problem = |fleet: &Fleet| fleet.run.world.operation.status.as_ref().unwrap().operation.problem.clone();
    fall_behind(&mut fleet.run);
    fleet.source += 1;
    fleet.wait(10);
    let message = problem(&fleet).unwrap().message;
    assert!(message.contains("upgrade the agent of cluster \"a\""), "{message}");

    fleet.run.world.clusters.get_mut("a").unwrap().status.as_mut().unwrap().state = ClusterState::Ready;
    fleet.wait(10);
    assert!(problem(&fleet).is_none() && fleet.mirror == fleet.source);
}

#[test]
fn a_follower_that_does_without_an_outdated_agent_keeps_its_interval() {
    let mut fleet = Fleet::new("s3://source/set", Some(3600));
    fleet.wait(100);
    fleet.passes.clear();
    fall_behind(&mut fleet.run);
    fleet.run.now += SignedDuration::from_secs(1);
    fleet.wait(100);
    assert!(fleet.passes.len() <= 1, "{:?}", fleet.passes);
}

#[test]
fn the_wait_for_a_watch_begins_after_a_long_first_scan() {
    let mut fleet = Fleet::new("file:///src", None);
    let now = NOW + SignedDuration::from_secs(60);
    fleet.run.now = now;
    fleet.run.answer_scan("True");
    fleet.run.known().conditions[0].last_transition_time = now;
    fleet.wait(20);
    assert!(fleet.passes.is_empty());
    fleet.wait(10);
    assert_eq!(fleet.passes.len(), 1);
}

#[test]
fn a_watch_causes_passes_over_its_paths_and_its_loss_a_full_one() {
    let mut fleet = Fleet::new("file:///src", Some(3600));
    fleet.wait(10);
    assert!(fleet.passes.is_empty(), "the first pass waits for the watch");
    fleet.folders = Some(WatchReport { session: "one".into(), ..WatchReport::default() });
    fleet.wait(100);
    fleet.source += 1;
    ["a", "b"].into_iter().for_each(|path| fleet.folders.as_mut().unwrap().push(vec![path.into()]));
    fleet.wait(100);
    assert_eq!((fleet.follow().lag_seconds, fleet.run.known().root.as_deref()), (0, Some("2")));

    let problem = Problem { reason: "NotWatched".into(), message: "of a limit".into(), retrying: true };
    fleet.folders = Some(WatchReport { problem: Some(problem), ..WatchReport::default() });
    fleet.wait(60);
    assert_eq!(fleet.passes, ["", "a b", ""]);
    assert_eq!(fleet.follow().lag_seconds, 50);
    assert!(fleet.run.step(None).1.ends_with("only passes find changes, because of a limit"));
}

#[test]
fn polls_are_planned_for_a_month_and_charged_with_the_next_pass() {
    let mut run = Fleet::new("s3://source/set", None).run;
    run.world.operation.spec.common.dry_run = true;
    run.step(None);
    assert_eq!(run.step(Some(passed("", Changes::default()))).0, OperationPhase::Complete);
    let month = run.world.operation.status.unwrap().plan.unwrap().idle_month.unwrap();
    assert_eq!(month.requests.iter().map(|requests| requests.writes).collect::<Vec<_>>(), [30 * 24 * 7 * PAGES; 2]);

    let charge_after = |seconds| {
        let mut fleet = Fleet::new("s3://bucket/set", Some(10));
        fleet.wait(seconds);
        let run = &mut fleet.run;
        run.world.storages.get_mut("st").unwrap().spec.price_per_thousand_writes = Some(1000.0);
        let free = LinkSpec { from: "*".into(), to: "*".into(), egress_price_per_gb: Some(0.0), ..LinkSpec::default() };
        run.world.links.insert("free".to_owned(), Link::new("", "free", free));
        run.step(None);
        let estimate = MigrateReport { pass: run.work().pass_number, ..passed("", Changes::default()) };
        let assigned = run.assigned.as_ref().map(|(cluster, work)| (cluster.as_str(), work));
        step(&Inputs { now: run.now, ..run.world.inputs(assigned, Some(&estimate)) }).charge.unwrap().unwrap()
    };
    assert_eq!(charge_after(200) - charge_after(100), 20.0, "ten polls of one page at each end");
}
