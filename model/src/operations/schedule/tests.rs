//! Tests a simulated year of schedules, and overlapping, missed and cancelled runs.

use std::collections::BTreeMap;

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::parts::trigger::Trigger;

use super::*;

const NAME: &str = "nightly";

/// A recurring operation and its simulated runs.
struct Fixture {
    repetition: Repetition,
    created: Timestamp,
    status: OperationStatus,
    /// The status of each run, by name. The names contain the time and have equal lengths, so the map is in time order.
    runs: BTreeMap<String, OperationStatus>,
    cancel: bool,
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

impl Fixture {
    fn new(policy: &str, schedule: &str, trigger: &Trigger) -> Self {
        Self {
            repetition: Repetition::of(policy, schedule, Some(trigger)).unwrap(),
            created: at(1_000_000_000),
            status: OperationStatus::default(),
            runs: BTreeMap::new(),
            cancel: false,
        }
    }

    fn decide(&self, now: Timestamp, events: &[String]) -> Plan {
        let runs: Vec<Run<'_>> = self.runs.iter().map(|(name, status)| Run { name, status: Some(status) }).collect();
        step(&Inputs {
            name: NAME,
            created: self.created,
            generation: 1,
            repetition: &self.repetition,
            cancel: self.cancel,
            status: &self.status,
            runs: &runs,
            events,
            now,
        })
    }

    /// Reconciles once. Returns the time of the run that starts, if any.
    fn reconcile(&mut self, now: Timestamp, events: &[&str]) -> Option<Timestamp> {
        let events: Vec<String> = events.iter().map(|&event| event.to_owned()).collect();
        let next = self.decide(now, &events);
        self.status = next.status;
        for name in next.forget {
            self.runs.remove(&name);
        }
        for name in next.cancel {
            self.end(&name, OperationPhase::Cancelled, now);
        }
        let name = next.begin?;
        let second = name.strip_prefix("nightly-").unwrap().parse().unwrap();
        assert!(self.runs.insert(name, OperationStatus::default()).is_none(), "begun twice");
        Some(at(second))
    }

    fn end(&mut self, name: &str, phase: OperationPhase, now: Timestamp) {
        self.runs.get_mut(name).unwrap().finish(phase, Reason::Unset, "", now);
    }

    fn end_all(&mut self, now: Timestamp) {
        for run in self.runs.values_mut().filter(|run| !run.phase.is_final()) {
            run.finish(OperationPhase::Complete, Reason::Unset, "", now);
        }
    }
}

/// A small deterministic random number generator.
struct TestRng(u64);

impl TestRng {
    fn roll(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % sides
    }
}

// A dataset's followers are deleted with it. Its other syncs, and all its waiting or recurring operations, fail with
// `DatasetDeleted`. Work that an agent has already been given continues, except for syncs, verifications and cutovers.
// `fluvial dataset rename` is refused while a recurring operation uses the dataset.
// Promise: scheduling/cron-syntax
// Promise: scheduling/exactly-once
#[test]
fn no_run_is_missed_or_duplicated_in_a_year_of_leader_changes() {
    let mut dice = TestRng(17);
    let zones = ["", "Europe/Berlin", "America/New_York", "Asia/Kolkata", "Australia/Lord_Howe", "Pacific/Apia"];
    let mut all = 0;
    let schedules = if std::env::var_os("FLUVIAL_FEW_CASES").is_some() { 100 } else { 1000 };
    for number in 0..schedules {
        let minute = dice.roll(60);
        let hour = dice.roll(24);
        let schedule = match dice.roll(1000) {
            0 => "*/30 * * * *".to_owned(),
            1..=3 => format!("{minute} */6 * * *"),
            4..=20 => format!("{minute} {hour} * * *"),
            21..=30 => format!("{minute} {hour} * * MON-FRI"),
            31..=600 => format!("{minute} {hour} 1,15 * *"),
            _ => format!("{minute} {hour} * * SUN"),
        };
        let time_zone = zones[usize::try_from(dice.roll(6)).unwrap()].to_owned();
        let clockwork = CronSchedule::read(&schedule, &time_zone).unwrap();
        let mut played = Fixture::new("Cron", &schedule, &Trigger { time_zone, ..Trigger::default() });
        let mut now = played.created;
        let end = played.created + SignedDuration::from_hours(365 * 24);
        let mut due = clockwork.next(now);
        assert_eq!(played.reconcile(now, &[]), None, "{number}: {schedule}");
        while let Some(time) = due.filter(|due| *due < end) {
            assert_eq!(played.status.runs.as_ref().unwrap().next_schedule_time, Some(time), "{number}: {schedule}");
            assert_eq!(played.reconcile(time - SignedDuration::from_secs(1), &[]), None, "{number}: {schedule}");
            // Leader change: the new leader reconciles minutes later, and the old leader's decision may not have been
            // committed.
            now = time + SignedDuration::from_millis(i64::try_from(dice.roll(600_000)).unwrap());
            if dice.roll(10) == 0 {
                assert!(played.decide(now, &[]).begin.is_some());
            }
            assert_eq!(played.reconcile(now, &[]), due, "{number}: {schedule}");
            assert_eq!(played.reconcile(now, &[]), None, "{number}: {schedule}");
            played.end_all(now);
            due = clockwork.next(time);
            all += 1;
        }
        assert_eq!(played.reconcile(now, &[]), None, "{number}: {schedule}");
        assert_eq!(played.runs.len(), 10, "the most recent runs are kept");
    }
    assert!(all > 30 * schedules, "{all} runs");
}

// If the previous run is still active, a new run waits (`Forbid`), runs beside it (`Allow`) or replaces it (`Replace`).
// Several times or events that are waiting cause only one run.
#[test]
fn concurrency_policy_forbids_allows_or_replaces_overlapping_runs() {
    let minute = |number: i64| at(1_000_000_000 + number * 60);
    let started = |policy| {
        let trigger = Trigger { concurrency_policy: Some(policy), ..Trigger::default() };
        let mut played = Fixture::new("Cron", "* * * * *", &trigger);
        assert!(played.reconcile(minute(0), &[]).is_none());
        let times = [1, 2, 3].map(|number| played.reconcile(minute(number), &[]).is_some());
        (played, times)
    };
    let (mut played, times) = started(ConcurrencyPolicy::Forbid);
    assert_eq!(times, [true, false, false]);
    assert!(played.status.message.contains("is waiting for nightly-"), "{}", played.status.message);
    played.end_all(minute(4));
    assert!(
        played.reconcile(minute(4), &[]).is_some() && played.reconcile(minute(4), &[]).is_none(),
        "missed runs are coalesced into one"
    );
    let (played, times) = started(ConcurrencyPolicy::Allow);
    assert_eq!((times, played.status.runs.unwrap().active.len()), ([true; 3], 2), "the third is new");
    let (played, times) = started(ConcurrencyPolicy::Replace);
    let phases: Vec<OperationPhase> = played.runs.values().map(|run| run.phase).collect();
    assert_eq!(times, [true; 3]);
    assert_eq!(phases, [OperationPhase::Cancelled, OperationPhase::Cancelled, OperationPhase::Pending]);
}

// Promise: scheduling/missed-runs
#[test]
fn missed_runs_are_caught_up_at_most_once() {
    let hour = |number: i64| at(999_997_200 + number * 3600 + 30);
    let mut played = Fixture::new("Cron", "0 * * * *", &Trigger::default());
    assert!(played.reconcile(played.created, &[]).is_none());
    let made_up = played.reconcile(hour(9), &[]);
    assert_eq!(made_up.map(|time| hour(9).duration_since(time).as_secs()), Some(30));
    assert!(played.reconcile(hour(9), &[]).is_none());
    let strict = Trigger { starting_deadline_seconds: Some(10), ..Trigger::default() };
    let mut played = Fixture::new("Cron", "0 * * * *", &strict);
    assert!(played.reconcile(played.created, &[]).is_none() && played.reconcile(hour(9), &[]).is_none());
    assert!(played.reconcile(hour(10) - SignedDuration::from_secs(25), &[]).is_some());
    played.end_all(hour(10));
    played.repetition.trigger.suspend = true;
    assert!(played.reconcile(hour(10), &[]).is_none() && played.reconcile(hour(12), &[]).is_none());
    played.repetition.trigger = Trigger::default();
    assert!(played.reconcile(hour(13), &[]).is_none(), "runs that were due during the suspension are skipped");
    assert!(played.reconcile(hour(14), &[]).is_some());
}

// Several times or events that are waiting cause only one run.
#[test]
fn each_change_triggers_one_run_and_initial_state_none() {
    let rule = fluvial_kinds::kinds::parts::trigger::EventRule::default();
    let trigger = Trigger { events: vec![rule.clone(), rule], ..Trigger::default() };
    let mut played = Fixture::new("OnEvent", "", &trigger);
    assert!(played.reconcile(at(1_000_000_000), &["first", ""]).is_none());
    assert!(played.reconcile(at(1_000_000_001), &["first", ""]).is_none());
    assert!(played.reconcile(at(1_000_000_002), &["second", ""]).is_some());
    assert!(played.reconcile(at(1_000_000_003), &["third", "ended"]).is_none(), "the first run is still active");
    played.end_all(at(1_000_000_004));
    assert!(played.reconcile(at(1_000_000_004), &["third", "ended"]).is_some());
    played.end_all(at(1_000_000_005));
    assert!(
        played.reconcile(at(1_000_000_005), &["third", ""]).is_none(),
        "an event source that disappears triggers no run"
    );
    assert!(played.reconcile(at(1_000_000_006), &["third", "ended"]).is_none());
}

#[test]
fn threshold_event_fires_again_only_after_recovery() {
    let rule = fluvial_kinds::kinds::parts::trigger::EventRule {
        event: EventKind::CacheBelow,
        percent: Some(80),
        ..Default::default()
    };
    let mut played = Fixture::new("OnEvent", "", &Trigger { events: vec![rule], ..Trigger::default() });
    let mut second = 1_000_000_000;
    let mut runs = |current: &str| {
        second += 1;
        let begins = played.reconcile(at(second), &[current]).is_some();
        played.end_all(at(second));
        begins
    };
    let current = ["", "below", "below", "", "", "below", "below"];
    assert_eq!(current.map(&mut runs), [false, true, false, false, false, true, false]);
}

// Each run is a separate operation with the label `fluvial.io/run-of`. The last ten runs are kept, or as many as
// `historyLimit` says. The recurring operation shows its latest run, `lastScheduleTime` and `lastSuccessfulTime`.
// `spec.cancel` stops an operation together with its steps and runs.
#[test]
fn status_mirrors_the_latest_run_and_cancel_stops_scheduling() {
    let mut played = Fixture::new("Cron", "* * * * *", &Trigger::default());
    played.reconcile(at(1_000_000_000), &[]);
    assert_eq!(played.status.phase, OperationPhase::Pending);
    assert!(played.status.message.starts_with("the first run is at 2001-09-09T01:47:00Z"));
    let started = played.reconcile(at(1_000_000_060), &[]).unwrap();
    assert_eq!(played.status.last_schedule_time, Some(started));
    played.end_all(at(1_000_000_070));
    played.reconcile(at(1_000_000_071), &[]);
    assert_eq!(played.status.phase, OperationPhase::Complete);
    assert_eq!(played.status.last_successful_time, Some(at(1_000_000_070)));
    played.reconcile(at(1_000_000_120), &[]).unwrap();
    played.cancel = true;
    assert!(played.reconcile(at(1_000_000_200), &[]).is_none());
    assert!(played.reconcile(at(1_000_000_201), &[]).is_none());
    assert_eq!(played.status.phase, OperationPhase::Cancelled);
    let phases: Vec<OperationPhase> = played.runs.values().map(|run| run.phase).collect();
    assert_eq!(phases, [OperationPhase::Complete, OperationPhase::Cancelled]);
    let before = played.status.clone();
    played.reconcile(at(1_000_000_300), &[]);
    assert_eq!(played.status, before);
}

#[test]
fn schedule_resumes_after_a_clock_that_was_far_ahead_is_corrected() {
    let hour = |number: i64| at(999_997_200 + number * 3600 + 30);
    let mut played = Fixture::new("Cron", "0 * * * *", &Trigger::default());
    played.reconcile(played.created, &[]);
    assert!(played.reconcile(hour(720), &[]).is_some());
    played.end_all(hour(720));
    assert!(played.reconcile(hour(1), &[]).is_none() && played.reconcile(hour(2), &[]).is_some());
}

#[test]
fn event_is_not_lost_when_the_key_of_an_earlier_release_is_replaced() {
    let rule = fluvial_kinds::kinds::parts::trigger::EventRule::default();
    let mut played = Fixture::new("OnEvent", "", &Trigger { events: vec![rule.clone()], ..Trigger::default() });
    played.reconcile(at(1_000_000_000), &["one"]);
    played.status.runs.as_mut().unwrap().trigger_key = format!("{rule:?}");
    assert!(played.reconcile(at(1_000_000_001), &["two"]).is_some());
    assert_eq!(played.status.runs.unwrap().trigger_key, r#"[{"event":"SourceChanged"}]"#);
}

#[test]
fn a_failed_run_is_a_problem_until_one_completes() {
    for history_limit in [None, Some(0)] {
        let minute = |number: i64| at(1_000_000_000 + number * 60);
        let mut played = Fixture::new("Cron", "* * * * *", &Trigger { history_limit, ..Trigger::default() });
        played.reconcile(minute(0), &[]);
        let first = played.reconcile(minute(1), &[]).unwrap();
        played.end(&format!("{NAME}-{}", first.as_second()), OperationPhase::Failed, minute(1));
        for _ in 0..3 {
            played.reconcile(minute(2), &[]);
            let problem = played.status.problem.as_ref().unwrap();
            assert_eq!((problem.reason.as_str(), problem.since), ("LastRunFailed", minute(1)));
        }
        assert_eq!(played.status.phase, OperationPhase::Pending, "the next run has begun");
        played.end_all(minute(2));
        played.reconcile(minute(2), &[]);
        assert_eq!(played.status.problem, None);
    }
}

// An operation with `spec.pause` stops until you resume it, and frees its slot.
#[test]
fn a_paused_schedule_starts_no_run_and_only_the_latest_runs_are_kept() {
    let minute = |number: i64| at(1_000_000_000 + number * 60);
    let trigger = Trigger { history_limit: Some(2), ..Trigger::default() };
    let mut played = Fixture::new("Cron", "* * * * *", &trigger);
    played.reconcile(minute(0), &[]);
    let mut started = Vec::new();
    for number in 1..=4 {
        started.push(format!("{NAME}-{}", played.reconcile(minute(number), &[]).unwrap().as_second()));
        played.end_all(minute(number));
    }
    let paused = fluvial_kinds::kinds::parts::common_spec::CommonSpec {
        pause: true,
        policy: "Cron".to_owned(),
        schedule: "* * * * *".to_owned(),
        trigger: Some(trigger),
        ..Default::default()
    };
    played.repetition = paused.repetition().unwrap();
    assert_eq!(played.reconcile(minute(5), &[]), None);
    assert_eq!(played.runs.into_keys().collect::<Vec<_>>(), started[2..]);
}
