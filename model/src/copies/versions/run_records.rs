//! ⑧ Keeps the records of jobs in a dataset's status, within the store's limit on the size of an object.
//!
//! Invariant: whatever is cut from a record is counted in that record.

use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::data::dataset::history::{Producer, Version};
use serde::Serialize;

/// The most records of one version, and the most that wait for the scan of one dataset.
pub(super) const MAX_RECORDS: usize = 256;
/// The size limit of one record as JSON.
pub const MAX_RECORD_BYTES: usize = 256 << 10;
/// The size limit of all records of a dataset as JSON. It is a third of what etcd accepts for an object.
const MAX_DATASET_BYTES: usize = 512 << 10;

pub fn json_bytes(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

/// Whether two records are about reported runs of one job with the same outcome, and can therefore be merged.
pub(super) fn is_same_job(one: &Producer, other: &Producer) -> bool {
    one.reported
        && other.reported
        && (&one.name, &one.creator, one.failed) == (&other.name, &other.creator, other.failed)
}

/// Adds the runs of `other` to `record`, which keeps its uid and gets the inputs of both.
pub(super) fn merge(record: &mut Producer, other: &Producer) {
    record.runs = Some(record.run_count() + other.run_count());
    record.time = record.time.max(other.time);
    record.start_version = record.start_version.into_iter().chain(other.start_version).min();
    record.omitted_inputs += other.omitted_inputs;
    add_new(&mut record.inputs, &other.inputs);
    add_new(&mut record.other_inputs, &other.other_inputs);
}

fn add_new<T: Clone + Ord>(items: &mut Vec<T>, more: &[T]) {
    items.extend_from_slice(more);
    items.sort();
    items.dedup();
}

/// Records that a job has written version `number`. Later versions may inherit files from that job, so their lineage is
/// cleared to be computed again. Call [`trim`] before the status is stored.
///
/// Returns whether the job has got a record of its own, which has its uid.
pub fn add(status: &mut DatasetStatus, number: u64, job: &Producer) -> bool {
    status.versions.iter_mut().filter(|later| later.number > number).for_each(|later| later.inherits = None);
    let Some(version) = status.versions.iter_mut().find(|version| version.number == number) else { return false };
    if let Some(record) = version.made_by.iter_mut().find(|record| is_same_job(record, job)) {
        merge(record, job);
        return false;
    }
    let has_room = version.made_by.len() < MAX_RECORDS;
    if has_room {
        version.made_by.push(job.clone());
    } else {
        version.made_by[0].omitted_runs += job.run_count();
    }
    has_room
}

/// Removes inputs from a record until it has about `limit` bytes or no inputs. Those that are no dataset go first.
pub fn cut_inputs(record: &mut Producer, limit: usize) {
    let mut excess = json_bytes(&*record).saturating_sub(limit);
    while excess > 0 {
        let freed = if let Some(place) = record.other_inputs.pop() {
            json_bytes(&place)
        } else if let Some(input) = record.inputs.pop() {
            json_bytes(&input)
        } else {
            return;
        };
        record.omitted_inputs += 1;
        excess = excess.saturating_sub(freed);
    }
}

/// Cuts up to `excess` bytes of inputs from a record, and returns the excess that is left.
fn shrink(record: &mut Producer, excess: usize) -> usize {
    if excess == 0 {
        return 0;
    }
    let before = json_bytes(&*record);
    cut_inputs(record, before.saturating_sub(excess));
    excess.saturating_sub(before.saturating_sub(json_bytes(&*record)))
}

/// All records of a dataset: those of its versions, and those that wait for a scan.
pub(super) fn all_mut(status: &mut DatasetStatus) -> impl Iterator<Item = &mut Producer> {
    let waiting = status.reported_runs.iter_mut().map(|waiting| &mut waiting.run);
    status.versions.iter_mut().flat_map(|version| &mut version.made_by).chain(waiting)
}

/// Brings a dataset's records within their size limits. The oldest untagged version gives way first, then the tagged
/// ones, and last the runs that wait for a scan. A version loses its inputs, and then all records but the first.
pub fn trim(status: &mut DatasetStatus) {
    let mut total_bytes = 0_usize;
    for record in all_mut(status) {
        cut_inputs(record, MAX_RECORD_BYTES);
        total_bytes += json_bytes(&*record);
    }
    let mut excess = total_bytes.saturating_sub(MAX_DATASET_BYTES);
    let mut versions: Vec<&mut Version> = status.versions.iter_mut().collect();
    versions.sort_by_key(|version| !version.tags.is_empty());
    for version in versions {
        for record in &mut version.made_by {
            excess = shrink(record, excess);
        }
        while excess > 0
            && version.made_by.len() > 1
            && let Some(record) = version.made_by.pop()
        {
            version.made_by[0].omitted_runs += record.run_count();
            excess = excess.saturating_sub(json_bytes(&record));
        }
    }
    for waiting in &mut status.reported_runs {
        excess = shrink(&mut waiting.run, excess);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(length: u64) -> DatasetStatus {
        let versions = (1..=length).map(|number| Version { number, ..Version::default() }).collect();
        DatasetStatus { versions, ..DatasetStatus::default() }
    }

    #[test]
    fn jobs_beyond_the_limit_are_counted() {
        let mut status = history(1);
        for number in 0..MAX_RECORDS + 3 {
            add(&mut status, 1, &Producer { name: number.to_string(), reported: true, ..Producer::default() });
        }
        let records = &status.versions[0].made_by;
        assert_eq!((records.len(), records[0].omitted_runs), (MAX_RECORDS, 3));
    }

    #[test]
    fn the_oldest_untagged_version_loses_its_inputs_first_and_counts_them() {
        let mut status = history(4);
        status.versions[0].tags.push("prod".to_owned());
        let other_inputs = (0..1000).map(|number| format!("{number:0200}")).collect();
        let job = Producer { other_inputs, ..Producer::default() };
        for number in 1..=4 {
            add(&mut status, number, &job);
            trim(&mut status);
        }
        let records: Vec<&Producer> = status.versions.iter().flat_map(|version| &version.made_by).collect();
        assert!(records.iter().all(|record| record.other_inputs.len() as u64 + record.omitted_inputs == 1000));
        assert_eq!([0, 1, 3].map(|index| records[index].omitted_inputs), [0, 1000, 0]);
        assert!(json_bytes(&records) < MAX_DATASET_BYTES + 100);
    }
}
