//! ③ Scans the sources again when the readers in a cluster ask for it: because a pod has met a file that has changed
//! or waits for a missing path, or because a user has annotated the placed Dataset.

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::DatasetStatus;

use crate::datasets::dataset_controller::context::Inputs;
use crate::datasets::dataset_controller::rescan;
use crate::protocol::report::Report;

/// How many requests are remembered. More simultaneous requests would still cause only one scan.
const MAX_REQUESTS: usize = 32;

/// Collects the requests for a rescan from the caches' reports. If any of them is new, records a change of the sources,
/// which causes a scan.
pub(crate) fn record(inputs: &Inputs<'_>, status: &mut DatasetStatus) {
    let mut requests = Vec::new();
    for ((cluster, _), stored) in inputs.reports {
        let Report::Cache(report) = &stored.report else { continue };
        // Only a failed read of the version last seen at the sources reveals a change. Other versions are already known
        // to differ from the sources.
        let has_seen_change = report.failed_read.as_ref().is_some_and(|read| {
            read.problem.reason == Reason::SourceChanged
                && status.version_at_sources().is_some_and(|version| version.has_root(&read.root))
        });
        if has_seen_change {
            requests.push(format!("{cluster}:changed:{}", status.version));
        }
        if !report.rescan_requested.is_empty() {
            requests.push(format!("{cluster}:asked:{:.16}", report.rescan_requested));
        }
    }
    requests.truncate(MAX_REQUESTS);
    if requests.iter().any(|request| !status.scan.reader_requests.contains(request)) {
        rescan::record_change(status);
    }
    status.scan.reader_requests = requests;
}
