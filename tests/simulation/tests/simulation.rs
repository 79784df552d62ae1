//! Short simulation runs: exact replay, a few seeds, and each known bug with a seed that finds it. Seeds are fixed to
//! keep the tests deterministic; `just simulate --minutes N` runs fresh ones.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "clippy.toml allows it inside test functions, not in their helpers"
)]

use std::collections::BTreeMap;
use std::path::Path;

use fluvial_runtime::simulation::Bug;
use fluvial_simulation::runner::{Report, Runner};
use fluvial_simulation::world::Options;

const SECONDS: u64 = 10;

fn runner() -> Runner {
    Runner::new(Path::new(env!("CARGO_BIN_EXE_simulate")))
}

fn options(seed: u64) -> Options {
    Options { seed, seconds: SECONDS, bug: None }
}

#[test]
fn a_seed_replays_exactly() {
    let runner = runner();
    let seed = 3;
    let run = || runner.run(options(seed), true);
    let (first, second) = std::thread::scope(|scope| {
        let second = scope.spawn(run);
        (run(), second.join().unwrap())
    });
    assert_eq!(first.failure(), None, "seed {seed}");
    assert!(first.trace.lines().count() > 1000, "seed {seed} should produce a substantial trace");
    if let Some((at, (one, other))) =
        first.trace.lines().zip(second.trace.lines()).enumerate().find(|(_, (one, other))| one != other)
    {
        panic!("seed {seed} differs from line {at} on:\n{one}\n{other}");
    }
    assert_eq!(first.trace.len(), second.trace.len(), "seed {seed}");
    assert_eq!(first.figures, second.figures, "seed {seed}");
}

/// Fault effects that the seeds must cover. Failed disk operations are too rare to require.
const EFFECTS: [&str; 17] = [
    "power cuts",
    "writes lost by power cuts",
    "kills",
    "messages stopped",
    "pauses",
    "slow disks",
    "streams broken",
    "calls late",
    "calls lost",
    "snapshots made",
    "snapshots installed",
    "nodes joined",
    "sessions lost",
    "assignments acknowledged",
    "assignments taken back",
    "secrets changed",
    "writes unknown",
];

/// Combined results of several seeds.
#[derive(Default)]
struct Tally {
    done: u64,
    failed: Vec<String>,
    totals: BTreeMap<String, u64>,
}

impl Tally {
    fn add(&mut self, options: Options, report: Report) {
        self.done += 1;
        self.failed.extend(report.failure().map(|fault| format!("seed {}: {fault}", options.seed)));
        for (name, number) in report.figures {
            *self.totals.entry(name).or_default() += number;
        }
    }

    /// Returns the fault effects in `EFFECTS` that none of the seeds has produced.
    fn missing(&self) -> Vec<&'static str> {
        let happened = |effect: &str| self.totals.get(effect).is_some_and(|number| *number > 0);
        EFFECTS.into_iter().filter(|effect| !happened(effect)).collect()
    }
}

// A run checks Raft's invariants after every step, and at the end that the clients' history is linearizable. Once the
// faults stop, the hubs must serve again within 40 virtual seconds, and agree with their agents within 60. A run also
// fails if no fault had an effect.
#[test]
fn fixed_seeds_violate_no_invariant() {
    let runner = runner();
    let mut tally = Tally::default();
    // Run only as many seeds as CI has time for. `just simulate` runs more.
    let mut seeds = 3..=6;
    runner.run_all(
        || seeds.next().map(options),
        |options, report| {
            tally.add(options, report);
            true
        },
    );
    // Code changes alter what a seed does, so try further seeds for any missing effect.
    let mut next = if tally.missing().is_empty() { 0..0 } else { 7..20 };
    runner.run_all(
        || next.next().map(options),
        |options, report| {
            tally.add(options, report);
            !tally.missing().is_empty()
        },
    );
    println!("{} seeds: {:#?}", tally.done, tally.totals);
    assert_eq!(tally.failed, Vec::<String>::new(), "to reproduce: just simulate SEED --seconds {SECONDS}");
    assert_eq!(tally.missing(), Vec::<&str>::new(), "events that never occurred in {} seeds", tally.done);
}

/// A seed that finds each known bug.
const FOUND_BY: [(Bug, u64); Bug::ALL.len()] = [
    (Bug::ReplyBeforeSync, 2),
    (Bug::VoteNotSynced, 1),
    (Bug::AppliedApart, 4),
    (Bug::ReadWithoutQuorum, 16),
    (Bug::ReadWithoutWaiting, 2),
    (Bug::WatchDropsOnLag, 2),
    (Bug::WatchCutsBatch, 2),
    (Bug::RetryUnknown, 2),
    (Bug::SnapshotNotSynced, 1),
    (Bug::TruncateInMemory, 8),
    (Bug::CompareSkipped, 2),
    (Bug::InstallUnannounced, 2),
    (Bug::AcknowledgeBeforeLedger, 9),
    (Bug::ReportTakenForStored, 12),
    (Bug::FeedSkipsOfflineChanges, 1),
];

// The seed determines the power failures, kills, partitions and disk faults. Deliberate bugs, which release builds
// lack, prove the checks: `FOUND_BY` has a seed that finds each. If a change alters what the seeds do, this test
// searches for new ones, and prints them to be copied there.
#[test]
fn known_bugs_are_found() {
    let runner = runner();
    let with = |bug, seed| Options { seed, seconds: SECONDS, bug: Some(bug) };
    let mut known = FOUND_BY.into_iter();
    let mut missed = Vec::new();
    runner.run_all(
        || known.next().map(|(bug, seed)| with(bug, seed)),
        |options, report| {
            println!("{:?}, seed {}: {:?}", options.bug, options.seed, report.fault);
            if report.fault.is_none() {
                missed.extend(options.bug);
            }
            true
        },
    );
    // Code changes alter what a seed does, so fall back to a search. The rarest bug shows in one seed of about twenty.
    missed.retain(|bug| {
        let mut seeds = 1..=50;
        let mut found = None;
        runner.run_all(
            || seeds.next().map(|seed| with(*bug, seed)),
            |options, report| {
                found = found.or(report.fault.map(|_| options.seed));
                found.is_none()
            },
        );
        println!("{bug:?} is now found by {found:?}");
        found.is_none()
    });
    assert_eq!(missed, [], "bugs that no seed finds");
}
