//! ⑧ Decides which version a reported run has written, and which one it has read.
//!
//! A run's output has no version until a scan has found it, and the next task of a pipeline starts before that. Such a
//! task's input names the write that it awaits instead of a version, and gets the version when the scan has ended.
//!
//! Invariant: a run counts once in each dataset, even if its last event is repeated.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::manifest::hash::short_hash;
use fluvial_kinds::kinds::data::dataset::history::{Gap, Producer, ReportedRun, Version, VersionId};
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus};
use fluvial_kinds::meta::ObjectMeta;
use jiff::{SignedDuration, Timestamp};

use super::requests::Refusal;
use super::run_records::{self, MAX_RECORDS};

/// How many runs without a record of their own a dataset remembers. Clients repeat an event within seconds.
const MAX_COUNTED_RUNS: usize = 2048;
/// How far a reporter's clock may be behind the hub's. An event that is older on arrival counts as sent late.
const MAX_CLOCK_LAG: SignedDuration = SignedDuration::from_secs(30);

/// A reported run that has ended, as one of its output datasets records it.
#[derive(Debug, Clone)]
pub struct EndedRun {
    pub run: Producer,
    /// When the run began, if an earlier event has said so.
    pub started: Option<Timestamp>,
    /// The version that the run has written, if it names one.
    pub version: Option<String>,
}

/// The version that the catalog had at `time`. `None` if the history does not have that version.
fn version_at(status: &DatasetStatus, time: Timestamp) -> Option<&Version> {
    status.resolve_listing(&time.to_string(), time).ok()
}

/// The time at which a run has read a dataset: its start, or the end of the last write that was reported by the time
/// that start `arrived`. The writer and the reader have different clocks, so their times alone do not tell the order.
pub fn read_time(status: &DatasetStatus, started: Timestamp, arrived: Timestamp) -> Timestamp {
    if arrived.duration_since(started) > MAX_CLOCK_LAG {
        return started;
    }
    let waiting = status.reported_runs.iter().map(ReportedRun::first_end);
    let scanned = status.versions.iter().filter_map(|version| version.unscanned).map(|gap| gap.from);
    let records = status.versions.iter().flat_map(|version| &version.made_by);
    let recorded = records.filter(|record| record.reported).map(|record| record.time);
    waiting.chain(scanned).chain(recorded).filter(|end| *end <= arrived).fold(started, Timestamp::max)
}

/// The version that a run has read if it began at `time`, or the write whose scan will tell. `None` if the history does
/// not have that version.
pub fn input_at(dataset: &Dataset, time: Timestamp) -> Option<VersionId> {
    let status = dataset.status.as_ref()?;
    let awaited_write = status.reported_runs.iter().map(ReportedRun::first_end).filter(|end| *end <= time).max();
    if awaited_write.is_some() {
        return Some(VersionId { awaited_write, ..dataset.version_id(&Version::default()) });
    }
    let was_unscanned = |version: &&Version| version.unscanned.is_some_and(|gap| gap.from <= time && time < gap.until);
    let written = status.versions.iter().filter(was_unscanned).max_by_key(|version| version.changed_time());
    // If the dataset was registered only after the run had started, assume its first version.
    let first = || status.version_numbered(1).filter(|first| time < first.time);
    written.or_else(|| version_at(status, time)).or_else(first).map(|version| dataset.version_id(version))
}

/// The entry of `countedRuns` for a run, and for the version that the run has named.
fn run_hash(run: &Producer, number: Option<u64>) -> String {
    short_hash(&format!("{}\n{}\n{}", run.creator, run.uid, number.unwrap_or(0)), 12)
}

/// Remembers a run whose uid is in no record.
fn remember(status: &mut DatasetStatus, hash: String) {
    if status.counted_runs.len() >= MAX_COUNTED_RUNS {
        status.counted_runs.remove(0);
    }
    status.counted_runs.push(hash);
}

/// Records a run in the version that it names. If it names none, calls `request_scan`, and the run waits for the
/// version that this scan finds. Call [`run_records::trim`] before the status is stored.
///
/// # Errors
/// If the version does not exist, or too many jobs are waiting for a scan.
pub fn record(
    status: &mut DatasetStatus,
    ended: &EndedRun,
    request_scan: fn(&mut DatasetStatus) -> u64,
) -> Result<(), Refusal> {
    let named_version = ended.version.as_deref().map(|reference| status.resolve(reference)).transpose()?;
    let number = named_version.map(|version| version.number);
    let start_version = ended.started.and_then(|time| version_at(status, time)).map(|version| version.number);
    let run = Producer { start_version, ..ended.run.clone() };

    // The last event of a run may arrive twice, so do nothing if the run is already recorded or waiting.
    let hash = run_hash(&run, number);
    let is_same_run = |other: &Producer| other.reported && other.uid == run.uid && other.creator == run.creator;
    let versions = status.versions.iter().filter(|version| number.is_none_or(|number| number == version.number));
    let recorded_runs = versions.flat_map(|version| &version.made_by);
    let waiting_runs = status.reported_runs.iter().map(|waiting| &waiting.run);
    if recorded_runs.chain(waiting_runs).any(is_same_run) || status.counted_runs.contains(&hash) {
        return Ok(());
    }
    let has_own_record = match number {
        Some(number) => run_records::add(status, number, &run),
        None => {
            let awaited_scan = request_scan(status);
            add_waiting(&mut status.reported_runs, run, awaited_scan)?
        }
    };
    if !has_own_record {
        remember(status, hash);
    }
    Ok(())
}

/// Adds a run to those that wait for a scan, and returns whether it has got a record of its own. Runs that started from
/// different versions stay apart, because the scan may show that only some of them have changed anything.
fn add_waiting(all_waiting: &mut Vec<ReportedRun>, run: Producer, awaited_scan: u64) -> Result<bool, Refusal> {
    let same_job = all_waiting.iter_mut().find(|waiting| {
        (waiting.awaited_scan, waiting.run.start_version) == (awaited_scan, run.start_version)
            && run_records::is_same_job(&waiting.run, &run)
    });
    if let Some(waiting) = same_job {
        waiting.first_end_time = Some(waiting.first_end().min(run.time));
        run_records::merge(&mut waiting.run, &run);
        return Ok(false);
    }
    if all_waiting.len() >= MAX_RECORDS {
        return Err(Refusal::Busy(format!("{MAX_RECORDS} reported jobs are waiting until its sources are listed")));
    }
    all_waiting.push(ReportedRun { run, awaited_scan, first_end_time: None });
    Ok(true)
}

/// Records each run whose awaited scan has succeeded as a producer of the version now at the sources. A run that
/// started from that same version changed nothing, and is dropped.
pub fn record_scanned(status: &mut DatasetStatus) {
    // A scan that finds the sources unexpectedly empty ends too, but says nothing about what the runs have written.
    if status.reported_runs.is_empty() || !status.is_scanned() {
        return;
    }
    let Some(number) = status.version_at_sources().map(|version| version.number) else { return };
    let listed = status.scan.listed_changes;
    let scanned: Vec<_> = status.reported_runs.extract_if(.., |waiting| waiting.awaited_scan <= listed).collect();
    let Some(first_end) = scanned.iter().map(ReportedRun::first_end).min() else { return };
    if let Some(version) = status.versions.iter_mut().find(|version| version.number == number) {
        let until = version.changed_time();
        if first_end < until {
            let known = version.unscanned.filter(|gap| gap.until == until);
            version.unscanned = Some(Gap { from: known.map_or(first_end, |gap| gap.from.min(first_end)), until });
        }
    }
    for ReportedRun { run, .. } in scanned {
        if run.start_version == Some(number) || !run_records::add(status, number, &run) {
            remember(status, run_hash(&run, None));
        }
    }
    run_records::trim(status);
}

/// Corrects each reported run that seems to have read the version that it wrote, because one scan has found both its
/// write and the one that it has read. Its input becomes the version before, or an unknown one if there is none.
pub fn correct_own_inputs(status: &mut DatasetStatus, meta: &ObjectMeta) {
    for position in 0..status.versions.len() {
        let (number, time) = (status.versions[position].number, status.versions[position].changed_time());
        let is_own = |input: &VersionId| {
            input.version == number && (input.uid == meta.uid || status.earlier_uids.contains(&input.uid))
        };
        // A run that began when the version was already current has really read it.
        let is_wrong =
            |run: &Producer| run.reported && run.start_version != Some(number) && run.inputs.iter().any(is_own);
        if !status.versions[position].made_by.iter().any(is_wrong) {
            continue;
        }
        let earlier = status.versions.iter().filter(|version| version.changed_time() < time);
        let before = earlier.max_by_key(|version| version.changed_time());
        let mut records = status.versions[position].made_by.clone();
        for run in records.iter_mut().filter(|run| is_wrong(run)) {
            let (own, mut inputs): (BTreeSet<VersionId>, BTreeSet<VersionId>) = run.inputs.drain(..).partition(is_own);
            match before {
                Some(Version { number, root, .. }) => {
                    inputs.extend(own.into_iter().map(|id| VersionId { version: *number, root: root.clone(), ..id }));
                }
                None => run.other_inputs.push(format!("fluvial://{}/{}", meta.namespace, meta.name)),
            }
            run.inputs = inputs.into_iter().collect();
        }
        status.versions[position].made_by = records;
    }
}

/// The inputs in a dataset's records whose versions are not known yet.
pub fn awaited_inputs(status: &DatasetStatus) -> BTreeSet<VersionId> {
    let waiting = status.reported_runs.iter().map(|waiting| &waiting.run);
    let records = status.versions.iter().flat_map(|version| &version.made_by).chain(waiting);
    records.flat_map(|record| &record.inputs).filter(|input| input.awaited_write.is_some()).cloned().collect()
}

/// The `awaited` input with its version, if `dataset`, which it has read, has been scanned by now.
pub fn scanned_input(awaited: &VersionId, dataset: &Dataset) -> Option<VersionId> {
    let found = input_at(dataset, awaited.awaited_write?).filter(|found| found.awaited_write.is_none())?;
    Some(VersionId { namespace: awaited.namespace.clone(), ..found })
}

/// Replaces the inputs that are keys of `scanned` with their values. Returns whether there were any.
pub fn fill_in(status: &mut DatasetStatus, scanned: &BTreeMap<VersionId, VersionId>) -> bool {
    let mut has_changed = false;
    for record in run_records::all_mut(status) {
        if record.inputs.iter().any(|input| scanned.contains_key(input)) {
            let inputs: BTreeSet<VersionId> =
                record.inputs.iter().map(|input| scanned.get(input).unwrap_or(input).clone()).collect();
            record.inputs = inputs.into_iter().collect();
            has_changed = true;
        }
    }
    has_changed
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::dataset::history::Cause;
    use fluvial_kinds::kinds::data::dataset::{DatasetSpec, scanned};
    use serde_json::json;

    use super::*;
    use crate::copies::versions::{Found, make_current};
    use crate::datasets::dataset_controller::rescan::request_soon;
    use crate::protocol::report;

    fn at(second: i64) -> Timestamp {
        Timestamp::new(second, 1).unwrap()
    }

    /// Ends the running scan at `second`. It has found `root`, or no files at all.
    fn end_scan(dataset: &mut Dataset, root: Option<&str>, second: i64) {
        let status = dataset.status.get_or_insert_default();
        status.scan.begin();
        if let Some(root) = root {
            let manifest =
                report::Version { root: root.to_owned(), totals: report::Totals::default(), digested: false };
            make_current(status, &Found { manifest: &manifest, listed_as: None, cause: Cause::Scan, time: at(second) });
            status.scanned_root = Some(root.to_owned());
        }
        let outcome = if root.is_some() { "True" } else { "False" };
        let condition = json!({ "type": scanned::CONDITION, "status": outcome });
        status.conditions = vec![serde_json::from_value(condition).unwrap()];
        status.scan.finish(String::new());
        record_scanned(status);
    }

    /// Reports a run that began at second 1 and ended at `second`.
    fn write(dataset: &mut Dataset, uid: &str, second: i64) {
        let run = Producer { uid: uid.to_owned(), time: at(second), reported: true, ..Producer::default() };
        let ended = EndedRun { run, started: Some(at(1)), version: None };
        record(dataset.status.as_mut().unwrap(), &ended, request_soon).unwrap();
    }

    fn first_version() -> Dataset {
        let mut dataset = Dataset::new("team", "", DatasetSpec::default());
        end_scan(&mut dataset, Some("a"), 0);
        dataset
    }

    fn read_at(dataset: &Dataset, second: i64) -> String {
        input_at(dataset, at(second)).unwrap().to_string()
    }

    #[test]
    fn a_reader_gets_the_version_of_the_last_write_before_its_start() {
        let mut dataset = first_version();
        write(&mut dataset, "first", 10);
        dataset.status.as_mut().unwrap().scan.begin();
        write(&mut dataset, "second", 20);
        let awaited = input_at(&dataset, at(25)).unwrap();
        assert_eq!([5, 10, 25].map(|second| read_at(&dataset, second)), ["@1", "@?", "@?"]);
        end_scan(&mut dataset, Some("b"), 30);
        assert_eq!([5, 10, 25].map(|second| read_at(&dataset, second)), ["@1", "@2", "@?"]);
        assert_eq!(scanned_input(&awaited, &dataset), None);
        end_scan(&mut dataset, Some("c"), 40);
        end_scan(&mut dataset, Some("d"), 50);
        assert_eq!([5, 10, 25, 35, 55].map(|second| read_at(&dataset, second)), ["@1", "@2", "@3", "@3", "@4"]);
        assert_eq!(scanned_input(&awaited, &dataset).unwrap().version, 3);
    }

    #[test]
    fn a_reader_with_a_slow_clock_gets_the_write_that_was_reported_before_its_start() {
        // Each is the reader's start by its own clock, and the arrival of that event.
        let read = |dataset: &Dataset| {
            [(6, 11), (4, 9), (6, 100)].map(|(started, arrived)| {
                let time = read_time(dataset.status.as_ref().unwrap(), at(started), at(arrived));
                input_at(dataset, time).unwrap().to_string()
            })
        };
        // A scan finds the write either before the writer's end, or after it.
        for is_found_early in [true, false] {
            let mut dataset = first_version();
            if is_found_early {
                end_scan(&mut dataset, Some("b"), 8);
            }
            write(&mut dataset, "writer", 10);
            assert_eq!(read(&dataset), ["@?", "@1", "@1"]);
            end_scan(&mut dataset, Some("b"), 20);
            assert_eq!(read(&dataset), ["@2", "@1", "@1"]);
        }
    }

    #[test]
    fn a_failed_scan_tells_nothing_and_one_without_a_change_tells_the_old_version() {
        let mut dataset = first_version();
        write(&mut dataset, "idle", 10);
        end_scan(&mut dataset, None, 20);
        assert_eq!(read_at(&dataset, 15), "@?");
        end_scan(&mut dataset, Some("a"), 30);
        assert_eq!(read_at(&dataset, 15), "@1");
        write(&mut dataset, "idle", 10);
        let status = dataset.status.unwrap();
        assert!(status.reported_runs.is_empty() && status.versions[0].made_by.is_empty());
    }

    #[test]
    fn runs_in_place_that_one_scan_merges_have_read_the_version_before() {
        let mut dataset = first_version();
        // A copy has the same number and root as the version that is written.
        let copy = VersionId { uid: "copy".to_owned(), version: 2, root: "b".to_owned(), ..VersionId::default() };
        for (name, second) in [("first", 10), ("second", 20)] {
            let inputs = vec![input_at(&dataset, at(second - 5)).unwrap(), copy.clone()];
            let (name, uid) = (name.to_owned(), name.to_owned());
            let run = Producer { name, uid, time: at(second), inputs, reported: true, ..Producer::default() };
            let ended = EndedRun { run, started: Some(at(second - 5)), version: None };
            record(dataset.status.as_mut().unwrap(), &ended, request_soon).unwrap();
        }
        end_scan(&mut dataset, Some("b"), 30);
        let awaited = awaited_inputs(dataset.status.as_ref().unwrap()).pop_first().unwrap();
        let found = scanned_input(&awaited, &dataset).unwrap();
        let expected = [input_at(&dataset, at(5)).unwrap(), copy];

        let status = dataset.status.as_mut().unwrap();
        assert!(fill_in(status, &BTreeMap::from([(awaited, found)])));
        correct_own_inputs(status, &dataset.metadata);
        assert_eq!(status.versions[1].made_by.len(), 2);
        for run in &status.versions[1].made_by {
            assert_eq!(BTreeSet::from_iter(&run.inputs), BTreeSet::from_iter(&expected), "{}", run.name);
        }
    }

    #[test]
    fn runs_of_one_job_share_a_record_and_count_once() {
        let mut dataset = first_version();
        for (uids, second) in [(["1", "2", "2"], 10), (["1", "2", "3"], 30), (["1", "2", "3"], 50)] {
            uids.into_iter().for_each(|uid| write(&mut dataset, uid, second));
            end_scan(&mut dataset, Some("b"), second + 10);
        }
        let records = &dataset.status.as_ref().unwrap().versions[1].made_by;
        assert_eq!(Vec::from_iter(records.iter().map(Producer::run_count)), [3]);
    }
}
