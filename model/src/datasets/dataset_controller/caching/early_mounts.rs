//! ③ Which mounts may answer from a dataset's sources while its first scan runs.

use fluvial_base::storage::place::is_within;
use fluvial_kinds::kinds::data::datasetmount::{DatasetMount, DatasetMountPhase};

use crate::datasets::dataset_controller::context::{Inputs, Plan, report};
use crate::protocol::desired::{Endpoint, JOB_MOUNTS, Work};
use crate::protocol::report::Report;

/// The sources in which a mount looks up paths until the first version exists, or `None` if it must wait for that.
///
/// Only the cluster that scans is known to reach the sources itself. Folders are listed fast, and a job records the
/// version that it reads, so both wait. A mount that is in use outlasts a failure after which the scan is repeated.
pub(super) fn sources(inputs: &Inputs<'_>, next: &Plan, mount: &DatasetMount) -> Option<Vec<Endpoint>> {
    let cluster = &mount.spec.cluster;
    let (work, scan) = next.assignments.iter().find_map(|(scanner, work)| match &work.0 {
        Work::Scan(scan) if scanner == cluster => Some((&work.0, scan)),
        _ => None,
    })?;
    let Report::Scan(scan_report) = report(inputs, cluster, work)? else { return None };
    let is_mounted = mount.status.as_ref().is_some_and(|status| status.phase == DatasetMountPhase::Mounted);
    let is_running = match &scan_report.problem {
        Some(problem) => problem.retrying && is_mounted,
        None => scan_report.is_slow,
    };
    let may_begin = is_running
        && scan.is_first
        && scan_report.generation == scan.generation
        && scan.sources.iter().all(|source| source.uri.is_object_store())
        && !is_within(&mount.spec.directory, JOB_MOUNTS);
    may_begin.then(|| scan.sources.clone())
}
