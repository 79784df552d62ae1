//! ③⑧ Lets a sync create the first version of a dataset, so that its sources are listed once, and each object costs
//! only one request.
//!
//! If a store's listing lacks modes and times, a scan needs one request for each object, and the sync then needs
//! another to read it. So while a sync, and nothing else, waits for the first version, the scan only lists the bucket.
//! The sync starts from that listing, and its pass counts as the scan. If the pass fails, or something else needs a
//! version meanwhile, the scan continues with the objects that were not copied yet.
//!
//! Such a scan stops after its [`FIRST_PAGE`], also in a folder, because the sync lists the rest while it copies. Until
//! that sync has ended, the dataset's totals are only a lower bound.

use fluvial_base::copies::transfer::FIRST_PAGE;
use fluvial_kinds::answers::locations::is_registered;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus, scanned};
use fluvial_kinds::meta::{Condition, ConditionStatus, set_condition};
use fluvial_kinds::registration;
use jiff::Timestamp;

use crate::datasets::dataset_controller::context::{Inputs, condition};
use crate::datasets::dataset_controller::rescan;
use crate::protocol::report::{ScanReport, Totals};
use crate::tenancy::folders;

/// Whether the first scan has left the rest of its listing to a sync, so that the dataset's size is not known.
pub(crate) fn has_stopped_early(dataset: &Dataset) -> bool {
    rescan::reading_metadata_since(dataset).is_some()
        && dataset.status.as_ref().is_some_and(|status| status.files >= FIRST_PAGE)
}

/// Whether the sync with this uid is still expected to create the dataset's first version in place of the scan. An
/// active sync is.
///
/// A paused sync is only if the scan has stopped before the end of its listing.
pub(crate) fn is_under_way(inputs: &Inputs<'_>, sync: &str) -> bool {
    inputs.active.contains(&sync) || (inputs.paused.contains(&sync) && has_stopped_early(inputs.dataset))
}

/// Whether the scan should only list the objects, and leave reading their metadata to a sync.
pub(crate) fn leaves_objects(inputs: &Inputs<'_>, status: &DatasetStatus) -> bool {
    let has_readers = !inputs.mounts.is_empty() || !inputs.placements.is_empty() || !inputs.jobs.is_empty();
    let is_version_needed_now = has_readers
        || !inputs.runtimes.is_empty()
        || !inputs.migrations.is_empty()
        || registration::cluster_of(inputs.dataset).is_some()
        || rescan::is_requested_by_user(inputs.dataset);
    // A command that creates (registers) a dataset for a sync stores the dataset first. So a sync is expected for such
    // a dataset until it has been listed, even if the sync does not exist yet.
    let is_unlisted = status.root.is_none() && rescan::reading_metadata_since(inputs.dataset).is_none();
    let expects_sync = is_registered(&inputs.dataset.metadata) && is_unlisted;
    (status.first_sync.is_some() || expects_sync) && !is_version_needed_now
}

/// Records the preliminary result of a dataset's first scan: its totals, and the cluster that listed the sources. The
/// first sync needs both in order to start.
pub(crate) fn record_listing(
    inputs: &Inputs<'_>,
    status: &mut DatasetStatus,
    cluster: String,
    totals: Totals,
    report: &ScanReport,
) {
    if rescan::reading_metadata_since(inputs.dataset).is_none() {
        // The condition is removed first, so that its transition time becomes the time of this listing.
        status.conditions.retain(|condition| condition.kind != scanned::CONDITION);
    }
    let message = if totals.files >= FIRST_PAGE {
        format!("only {} files are listed so far, and the first sync lists the rest", totals.files)
    } else {
        format!("{cluster} has listed {} objects, whose modes and times are being read", totals.files)
    };
    condition(inputs, status, scanned::CONDITION, ConditionStatus::False, scanned::READING_METADATA, &message);
    status.files = totals.files;
    status.total_bytes = totals.bytes;
    status.top_mode = report.top_mode;
    folders::record(inputs.dataset, status, &cluster, &report.folders);
    status.source_cluster = Some(cluster);
}

/// Ends the first scan, because a pass of `operation` has made the first version.
pub(crate) fn end_scan(dataset: &Dataset, status: &mut DatasetStatus, operation: &str, now: Timestamp) {
    status.observed_generation = dataset.metadata.generation;
    status.scan.finish(rescan::requested(dataset));
    let left_out = status.report.as_ref().map(|report| format!("; {}", report.line())).unwrap_or_default();
    let scanned = Condition {
        kind: scanned::CONDITION.to_owned(),
        status: ConditionStatus::True,
        observed_generation: dataset.metadata.generation,
        reason: "Listed".to_owned(),
        message: format!("listed by sync {operation}{left_out}"),
        last_transition_time: now,
    };
    set_condition(&mut status.conditions, scanned);
}
