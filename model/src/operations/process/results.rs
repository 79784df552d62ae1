//! ⑧ After a job has exited, finds out whether each input stayed at one version, and which versions contain the job's
//! output.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::history::{Cause, Producer, VersionId};
use fluvial_kinds::kinds::operations::dataprocess::{DataProcess, DataProcessStatus, JobVolume, VolumeMode};
use jiff::SignedDuration;

use super::inputs::Inputs;
use super::volumes;
use crate::copies::versions::{lineage, run_records};
use crate::datasets::dataset_controller::caching::writes;
use crate::datasets::dataset_controller::rescan;
use crate::protocol::report::ProcessPhase;

/// How long after a job's exit the hub waits for a mount to report writes, before it concludes that the job only read.
/// A mount reports two seconds after the last write.
const WRITE_REPORT_TIMEOUT: SignedDuration = SignedDuration::from_secs(8);
/// How long the scan of a job's output may keep failing before the job fails.
const SCAN_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);

/// What the hub has found out about the datasets of a job that has exited.
#[derive(Default)]
pub(super) struct Results {
    /// The job's datasets, updated with scan requests or with the job's lineage.
    pub datasets: Vec<Dataset>,
    /// The status message, if the job must still wait for a scan.
    pub waits_for: Option<String>,
    /// The reason and message with which the job fails, if it does.
    pub failure: Option<(Reason, String)>,
    /// Warnings to append to the job's message.
    pub warnings: String,
}

/// Works out what an exited job has read and written. Requests a scan of each writable dataset and, once the scans are
/// done, records the job's input and output versions.
pub(super) fn collect(inputs: &Inputs<'_>, status: &mut DataProcessStatus, is_on_host: bool) -> Results {
    let exit_time = *status.exited_time.get_or_insert(inputs.now);
    let time_since_exit = inputs.now.duration_since(exit_time);
    let mut datasets = inputs.datasets.clone();
    let mut outputs = BTreeSet::new();
    let mut results = Results { failure: unreadable_input(inputs), ..Results::default() };
    if status.volumes.is_empty() {
        // The stored status of a job may lack its volumes. Assume that such a job may have written to any dataset.
        datasets.values_mut().for_each(|dataset| _ = writes::record_process_end(dataset));
    }
    for (index, volume) in status.volumes.iter_mut().enumerate().filter(|(_, volume)| volume.mode != VolumeMode::Pinned)
    {
        let VersionId { dataset: name, uid, version: start_version, .. } = &volume.start;
        let Some(dataset) = datasets.get_mut(name).filter(|dataset| dataset.metadata.uid == *uid) else { continue };
        let dataset_status = dataset.status.get_or_insert_default();
        let change_message = version_change(&volume.start, dataset_status.version);
        if volume.mode == VolumeMode::Following {
            results.failure = results.failure.or(change_message.map(|message| (Reason::DatasetChanged, message)));
            continue;
        }
        // Only Fluvial's own mounts on hosts report whether this job wrote. In all other cases, assume that it did.
        let has_written = inputs.write_tokens.get(name) != volume.write_token.as_ref()
            || !is_on_host
            || dataset_status.engine_in(&status.operation.executor).is_some();
        // A dataset that was restored and never scanned is scanned only if the job wrote to it.
        if volume.awaited_scan.is_none() && (has_written || dataset_status.scanned_root.is_some()) {
            volume.awaited_scan = Some(rescan::request_soon(dataset_status));
        }
        let is_listed = volume.awaited_scan.is_some_and(|scan| dataset_status.scan.listed_changes >= scan);
        if is_listed && change_message.is_none() {
            continue;
        }
        let scan_problem = rescan::problem(dataset_status, inputs.clusters);
        if is_listed && has_written {
            // The job wrote and the scan found a new version, so that version is the job's output.
            let current_version = dataset_status.current_version().cloned();
            outputs.extend(current_version.map(|version| dataset.version_id(&version)));
        } else if !has_written && time_since_exit > WRITE_REPORT_TIMEOUT {
            // Fail the job only if its main dataset changed before it exited. A change that only the final scan
            // found may be older than the job, and another volume may be an output that the job did not use.
            let replaced_time = dataset_status
                .versions
                .iter()
                .find(|version| version.number == *start_version)
                .and_then(|version| version.replaced_time);
            if index == 0 && replaced_time.is_none_or(|time| time < exit_time) {
                results.failure = results.failure.or(change_message.map(|message| (Reason::DatasetChanged, message)));
            } else {
                results.warnings.extend(change_message.map(|change_message| format!("; warning: {change_message}")));
            }
        } else if let Some(why) = &scan_problem
            && time_since_exit > SCAN_TIMEOUT
        {
            let message = format!("its files are at the sources of dataset {name}, which cannot be listed: {why}");
            results.failure = Some((Reason::ResultsNotListed, message));
        } else {
            let why = scan_problem.map(|why| format!(": {why}")).unwrap_or_default();
            results.waits_for = Some(format!("it has exited; waiting until dataset {name} is listed{why}"));
        }
    }
    // Lineage is recorded only when no scan is outstanding, because the list of outputs is incomplete until then.
    if results.waits_for.is_none() {
        status.outputs = outputs.into_iter().collect();
        status.inputs = volumes::read(&status.volumes, &status.outputs);
        let has_failed =
            results.failure.is_some() || inputs.report.is_some_and(|report| report.phase != ProcessPhase::Done);
        record(inputs.operation, status, has_failed, &mut datasets);
    }
    Results { datasets: datasets.into_values().collect(), ..results }
}

/// Returns a failure message for a job if a dataset's `current` version differs from the one with which the job
/// started.
pub fn version_change(VersionId { dataset, version: start, .. }: &VersionId, current: u64) -> Option<String> {
    (current != *start).then(|| {
        format!(
            "dataset {dataset} went from version {start} to {current} while the job ran, so it may have read parts of \
             both; name a version, as in {dataset}@{current}"
        )
    })
}

/// Returns a failure if one of the job's mounts could not read a file of its pinned version. Even if the job ignored
/// the error, it has not seen that whole version.
fn unreadable_input(inputs: &Inputs<'_>) -> Option<(Reason, String)> {
    inputs.mounts.iter().find_map(|mount| {
        let status = mount.status.as_ref().filter(|status| status.version.is_some())?;
        let at_exit = inputs.report.and_then(|report| report.unreadable.get(&mount.spec.directory));
        let why = Some(&status.unreadable).filter(|why| !why.is_empty()).or(at_exit)?;
        let name = &mount.spec.dataset;
        let version = &mount.spec.version;
        Some((Reason::DatasetChanged, format!("it could not read version {version} of dataset {name}: {why}")))
    })
}

/// Records the job as a producer of the versions that it wrote.
fn record(process: &DataProcess, status: &DataProcessStatus, failed: bool, datasets: &mut BTreeMap<String, Dataset>) {
    let Some(producer) = lineage::producer(&DataProcess { status: Some(status.clone()), ..process.clone() }) else {
        return;
    };
    for output in &status.outputs {
        let Some(dataset_status) = datasets.get_mut(&output.dataset).and_then(|dataset| dataset.status.as_mut()) else {
            continue;
        };
        let is_written = |volume: &&JobVolume| volume.mode == VolumeMode::Writable && volume.start.uid == output.uid;
        let start_version = status.volumes.iter().find(is_written).map(|volume| volume.start.version);
        run_records::add(dataset_status, output.version, &Producer { start_version, failed, ..producer.clone() });
        run_records::trim(dataset_status);
        for version in dataset_status.versions.iter_mut().filter(|version| version.number == output.version) {
            version.cause = Cause::Job;
        }
    }
}
