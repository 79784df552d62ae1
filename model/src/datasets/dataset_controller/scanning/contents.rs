//! ③⑧ Has the cluster that scans a dataset describe the version at the sources and, on request, compute its digests.
//!
//! Invariants: no other work waits for this work; a description that has begun is finished before that of a later
//! version begins, so a dataset that keeps changing is described too. The renewal of a description of an earlier
//! edition gives way to a later version.

use fluvial_base::contents::Edition;
use fluvial_base::helpers::text::count;
use fluvial_kinds::answers::locations::reads_contents;
use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::data::dataset::annotations::DIGESTS_REQUESTED;
use fluvial_kinds::kinds::data::dataset::history::{KnownDigests, Version};

use crate::datasets::dataset_controller::context::{Inputs, Plan, WorkById, report};
use crate::datasets::dataset_controller::rescan;
use crate::protocol::desired::{ContentsTask, ContentsWork, Work};
use crate::protocol::report::{ContentsReport, Report};
use crate::routing::route;
use crate::tenancy::detached;

/// Assigns the reading of the tables and README at the sources, if that is enabled for the dataset, and the computation
/// of any requested digests.
pub(crate) fn plan(inputs: &Inputs<'_>, next: &mut Plan) {
    if reads_contents(&inputs.dataset.metadata) {
        // `describe` returns true when it has just finished one version. It then runs again, because a newer version
        // may already be waiting.
        if describe(inputs, next) {
            describe(inputs, next);
        }
    } else {
        for version in &mut next.status.versions {
            version.contents_root = None;
            version.contents_gaps = None;
        }
        next.status.contents.describing = None;
        next.status.contents.problem.clear();
    }
    add_digests(inputs, next);
}

/// The field of the status that says why a task cannot be done.
pub(crate) const fn problem(status: &mut DatasetStatus, task: ContentsTask) -> &mut String {
    match task {
        ContentsTask::Describe => &mut status.contents.problem,
        ContentsTask::Digests => &mut status.contents.digests_problem,
    }
}

/// The version that the sources of the current spec have, if its files are known.
fn at_sources<'a>(inputs: &Inputs<'_>, status: &'a DatasetStatus) -> Option<&'a Version> {
    let is_current_spec = status.observed_generation == inputs.dataset.metadata.generation;
    status.version_at_sources().filter(|version| is_current_spec && !version.lacks_manifest)
}

/// Assigns the reading of a version's tables and README if that is due. Returns whether such work has just ended.
fn describe(inputs: &Inputs<'_>, next: &mut Plan) -> bool {
    let status = &next.status;
    // A user's rescan also repeats the description, which tries the skipped files again and restores lost blocks.
    let is_by_user = rescan::is_by_user(&status.scan.rescan_handled);
    let rescan_request = if is_by_user { &status.scan.rescan_handled } else { &status.contents.rescan_handled }.clone();
    let is_due =
        |version: &&Version| version.contents_root.is_none() || rescan_request != status.contents.rescan_handled;
    let needs_work = |version: &&Version| is_due(version) || version.contents_edition < Some(Edition::CURRENT.0);
    let latest_version = at_sources(inputs, status);
    // Work that has begun continues with its version. After a failure it switches to the latest version, whose files
    // the sources are more likely to have.
    let may_continue = latest_version.is_some() && status.contents.problem.is_empty();
    let begun_number = if may_continue { status.contents.describing } else { None };
    let Some(version) =
        begun_number.and_then(|number| status.version_numbered(number)).or(latest_version.filter(needs_work))
    else {
        next.status.contents.describing = None;
        next.status.contents.problem.clear();
        return false;
    };
    let number = version.number;
    let is_renewal = !is_due(&version);

    // Keep the work assigned until it has succeeded, and then record its result in the version.
    let work =
        ContentsWork { is_renewal, ..work(inputs, ContentsTask::Describe, version, &version.root, &rescan_request) };
    let Some(report) = run(inputs, next, work) else {
        next.status.contents.describing = (!is_renewal).then_some(number);
        return false;
    };
    for version in next.status.versions.iter_mut().filter(|version| version.number == number) {
        version.contents_root.clone_from(&report.result_root);
        version.contents_gaps = Some(report.gaps);
        version.contents_edition = Some(Edition::CURRENT.0);
    }
    next.status.contents.describing = None;
    next.status.contents.rescan_handled = rescan_request;
    true
}

/// Handles the annotation that requests file digests: has an agent compute the digests that the version at the sources
/// lacks, and records the result.
fn add_digests(inputs: &Inputs<'_>, next: &mut Plan) {
    let status = &next.status;
    let Some(request) = inputs.dataset.metadata.annotations.get(DIGESTS_REQUESTED) else { return };
    // A request for digests comes together with a request for a scan. Wait for that scan, because the user means the
    // files that it finds.
    if *request == status.contents.digests_handled || rescan::is_requested_by_user_of(inputs.dataset, status) {
        return;
    }
    let Some(version) = at_sources(inputs, status) else { return };
    let number = version.number;
    let digests = status.digests().filter(|_| number == status.version).unwrap_or_else(|| version.digests());
    if digests.missing == 0 {
        next.status.contents.digests_problem.clear();
    } else {
        let work = work(inputs, ContentsTask::Digests, version, &digests.root, request);
        let Some(ContentsReport { result_root, missing, example, .. }) = run(inputs, next, work) else { return };
        for version in next.status.versions.iter_mut().filter(|version| version.number == number) {
            version.known_digests = result_root.clone().map(|root| KnownDigests { root, missing: *missing });
        }
        let describe_missing =
            |example| format!("{} no digest, such as {example}", count(*missing, "file has", "files have"));
        next.status.contents.digests_problem = example.as_ref().map(describe_missing).unwrap_or_default();
    }
    next.status.contents.digests_handled.clone_from(request);
}

/// The assignment that reads the contents of a version from the dataset's sources, to describe them or to compute
/// digests.
fn work(inputs: &Inputs<'_>, task: ContentsTask, version: &Version, root: &str, request: &str) -> ContentsWork {
    let sources = route::mount_endpoints(inputs.dataset);
    let places: Vec<String> = sources.iter().map(|source| format!("{} {}", source.path, source.uri)).collect();
    ContentsWork {
        dataset: inputs.dataset.work_key(),
        task,
        root: root.to_owned(),
        sources,
        request: request.to_owned(),
        basis: fluvial_base::manifest::hash::short_hash(&format!("{places:?} {:?}", version.rewrites), 16),
        is_renewal: false,
    }
}

/// Assigns the work until it has succeeded, and then returns its report. Before that, returns `None` and writes any
/// problem to the dataset's status.
fn run<'a>(inputs: &Inputs<'a>, next: &mut Plan, work: ContentsWork) -> Option<&'a ContentsReport> {
    let task = work.task;
    let cluster = match executor(inputs, &next.status, &work) {
        Ok(cluster) => cluster,
        Err(why) => {
            *problem(&mut next.status, task) = why;
            return None;
        }
    };
    let assignment = Work::Contents(work.clone());
    let report = match report(inputs, &cluster, &assignment) {
        Some(Report::Contents(report)) if report.root == work.root && report.request == work.request => Some(report),
        _ => None,
    };
    let failure = report.and_then(|report| report.problem.as_ref());
    *problem(&mut next.status, task) =
        failure.map(|problem| format!("{cluster}: {}", problem.message)).unwrap_or_default();
    let final_report = report.filter(|report| report.result_root.is_some());
    if final_report.is_none() {
        next.assignments.insert((cluster, WorkById(assignment)));
    }
    final_report
}

/// The cluster that reads the files, or why none can.
fn executor(inputs: &Inputs<'_>, status: &DatasetStatus, work: &ContentsWork) -> Result<String, String> {
    if let Some(why) = detached::refusal(inputs.dataset) {
        return Err(why);
    }
    if work.sources.is_empty() || status.engines.iter().any(|engine| engine.source) {
        return Err("its files are read through an external engine".to_owned());
    }
    let name = status.source_cluster.clone().ok_or("no cluster has listed its sources")?;
    match inputs.clusters.get(&name) {
        Some(cluster) if route::is_available(cluster) => Ok(name),
        Some(cluster) if let Some(advice) = cluster.upgrade_advice() => Err(advice),
        _ => Err(format!("cluster {name}, which reads its sources, is not connected")),
    }
}
