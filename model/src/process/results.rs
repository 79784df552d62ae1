//! ⑧ After a job has exited: whether it saw one version of each input, and which versions have what it wrote.

use std::collections::{BTreeMap, BTreeSet};

use jiff::SignedDuration;

use super::inputs::Inputs;
use super::volumes;
use crate::dataset_controller::{rescan, writes};
use crate::kinds::dataprocess::VolumeMode;
use crate::kinds::dataset::history::{Cause, VersionId};
use crate::kinds::{DataProcess, DataProcessStatus, Dataset};
use crate::versions::lineage;

/// A mount reports writes two seconds after the last. One that is silent for this long was only read.
const WRITE_REPORT_TIMEOUT: SignedDuration = SignedDuration::from_secs(8);
/// How long the results may be impossible to list.
const SCAN_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);
/// Jobs that one version records.
const MAX_PRODUCERS: usize = 16;
/// The reason of a job that has not seen one version.
pub const DATASET_CHANGED: &str = "DatasetChanged";

#[derive(Default)]
pub(super) struct Results {
    /// The job's datasets, with requests for scans or with its record.
    pub datasets: Vec<Dataset>,
    pub waits_for: Option<String>,
    /// Reason and message.
    pub failure: Option<(&'static str, String)>,
    /// To be appended to the job's message.
    pub warnings: String,
}

/// Has the writable datasets scanned and, when they are, records the job's inputs and outputs.
pub(super) fn collect(inputs: &Inputs<'_>, status: &mut DataProcessStatus, is_on_host: bool) -> Results {
    let exited = *status.exited_time.get_or_insert(inputs.now);
    let waited = inputs.now.duration_since(exited);
    let (mut datasets, mut outputs) = (inputs.datasets.clone(), BTreeSet::new());
    let mut results = Results { failure: unreadable_input(inputs), ..Results::default() };
    if status.volumes.is_empty() {
        // An older hub has started it.
        datasets.values_mut().for_each(|dataset| _ = writes::record_process_end(dataset));
    }
    for (index, volume) in status.volumes.iter_mut().enumerate().filter(|(_, volume)| volume.mode != VolumeMode::Pinned)
    {
        let VersionId { dataset: name, uid, version: start, .. } = &volume.start;
        let Some(dataset) = datasets.get_mut(name).filter(|dataset| dataset.metadata.uid == *uid) else { continue };
        let known = dataset.status.get_or_insert_default();
        let change = version_change(&volume.start, known.version);
        if volume.mode == VolumeMode::Following {
            results.failure = results.failure.or(change.map(|message| (DATASET_CHANGED, message)));
            continue;
        }
        // Only Fluvial's own mounts on hosts tell whether this job wrote.
        let has_written = inputs.write_tokens.get(name) != volume.write_token.as_ref()
            || !is_on_host
            || known.engine_in(&status.operation.executor).is_some();
        // A restored dataset is not scanned without cause.
        if volume.awaited_scan.is_none() && (has_written || known.scanned_root.is_some()) {
            volume.awaited_scan = Some(rescan::request_soon(known));
        }
        let is_listed = volume.awaited_scan.is_some_and(|scan| known.listed_changes >= scan);
        match rescan::problem(known, inputs.clusters) {
            _ if is_listed && change.is_none() => {}
            _ if is_listed && has_written => {
                let current = known.current_version().cloned();
                outputs.extend(current.map(|version| dataset.version_id(&version)));
            }
            _ if !has_written && waited > WRITE_REPORT_TIMEOUT => {
                // What only the last scan has found may be older than the job, and another volume may be an unused output.
                let replaced = known.versions.iter().find(|it| it.number == *start).and_then(|it| it.replaced_time);
                if index == 0 && replaced.is_none_or(|time| time < exited) {
                    results.failure = results.failure.or(change.map(|message| (DATASET_CHANGED, message)));
                } else {
                    results.warnings.extend(change.map(|it| format!("; warning: {it}")));
                }
            }
            Some(why) if waited > SCAN_TIMEOUT => {
                let message = format!("its files are at the sources of dataset {name}, which cannot be listed: {why}");
                results.failure = Some(("ResultsNotListed", message));
            }
            why => {
                let why = why.map(|why| format!(": {why}")).unwrap_or_default();
                results.waits_for = Some(format!("it has exited; waiting until dataset {name} is listed{why}"));
            }
        }
    }
    if results.waits_for.is_none() {
        status.outputs = outputs.into_iter().collect();
        status.inputs = volumes::read(&status.volumes, &status.outputs);
        record(inputs.operation, status, &mut datasets);
    }
    Results { datasets: datasets.into_values().collect(), ..results }
}

/// What to tell a job whose volume follows its dataset, if that is now at another version.
#[must_use]
pub fn version_change(VersionId { dataset, version: start, .. }: &VersionId, current: u64) -> Option<String> {
    (current != *start).then(|| {
        format!(
            "dataset {dataset} went from version {start} to {current} while the job ran, so it may have read parts of \
             both; name a version, as in {dataset}@{current}"
        )
    })
}

/// A job that has ignored a read error has not seen its version.
fn unreadable_input(inputs: &Inputs<'_>) -> Option<(&'static str, String)> {
    inputs.mounts.iter().find_map(|mount| {
        let why = &mount.status.as_ref().filter(|status| !status.unreadable.is_empty())?.unreadable;
        let (name, version) = (&mount.spec.dataset, &mount.spec.version);
        Some((DATASET_CHANGED, format!("it could not read version {version} of dataset {name}: {why}")))
    })
}

/// Names the job in the versions that it wrote.
fn record(process: &DataProcess, status: &DataProcessStatus, datasets: &mut BTreeMap<String, Dataset>) {
    let producer = lineage::producer(&DataProcess { status: Some(status.clone()), ..process.clone() });
    for output in &status.outputs {
        let known = datasets.get_mut(&output.dataset).and_then(|dataset| dataset.status.as_mut());
        if let Some(version) = known.and_then(|it| it.versions.iter_mut().find(|it| it.number == output.version)) {
            version.cause = Cause::Job;
            version.made_by.extend(producer.clone());
            version.made_by.truncate(MAX_PRODUCERS);
        }
    }
}
