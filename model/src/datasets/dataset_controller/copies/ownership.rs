//! ③⑧ Maintains the claims of a dataset's copies. It has them compared with the hub's records after a hub restore or an
//! outage, and has each copy's role and tags written to its claim.

use fluvial_base::copies::claim::Claim;
use fluvial_base::manifest::hash::short_hash;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{ClaimWrite, CopyState, DatasetCopy, DatasetStatus};

use crate::copies::{claims, copy_state};
use crate::datasets::dataset_controller::context::{Inputs, Plan, WorkById, report, show_problems};
use crate::protocol::desired::{ClaimWork, Work};
use crate::protocol::preconditions::Preconditions;
use crate::protocol::report::{ClaimReport, Report};
use crate::routing::route::{self};

/// The name of this module's condition, which appears in the dataset's status only while it is false.
const CONDITION: &str = "CopiesOwned";

/// Maintains each copy's claim, the ownership record in its Storage: has an agent compare it with the hub's record or
/// rewrite it, as needed. Reports unconfirmed and lost claims in a condition.
pub(crate) fn plan(inputs: &Inputs<'_>, next: &mut Plan) {
    let mut problems = Vec::new();
    for index in 0..next.status.homes.len() {
        let mut copy = next.status.homes[index].clone();
        let wait_reason = if copy.claim.unconfirmed {
            compare_after_restore(inputs, next, &mut copy)
        } else if copy.claim.has_returned {
            compare_after_return(inputs, next, &mut copy);
            None
        } else {
            write_claim(inputs, next, &mut copy);
            None
        };
        problems.extend(wait_reason.map(|why| ("Unconfirmed", why)));
        problems.extend(copy.claim.conflict.clone().map(|why| (Reason::NotOwner.as_str(), why)));
        next.status.homes[index] = copy;
    }
    problems.sort();
    let reason = problems.first().map_or("", |(reason, _)| *reason);
    let messages: Vec<String> = problems.into_iter().map(|(_, why)| why).collect();
    show_problems(inputs, &mut next.status, CONDITION, reason, &messages);
}

/// The claim that the copy should have in its Storage.
fn wanted(inputs: &Inputs<'_>, status: &DatasetStatus, copy: &DatasetCopy) -> Claim {
    claims::wanted(inputs.dataset, status, copy, inputs.registry)
}

/// Adds a copy's claim token to `preconditions`, for work that checks the claim but does not write it.
pub(crate) fn preconditions(
    inputs: &Inputs<'_>,
    status: &DatasetStatus,
    copy: &DatasetCopy,
    preconditions: Preconditions,
) -> Preconditions {
    let storage = inputs.storages.get(&copy.storage);
    Preconditions {
        claim: storage.and_then(|storage| claims::token(copy, storage, wanted(inputs, status, copy), None)),
        ..preconditions
    }
}

/// The cluster whose agent works on a copy's claim. It must be available and be granted the copy.
///
/// The copy's own cluster is preferred, and is also returned if no cluster qualifies.
pub(crate) fn executor(inputs: &Inputs<'_>, copy: &DatasetCopy) -> String {
    let source = route::copy_source(copy, inputs.storages);
    let is_able = |name: &&String| {
        inputs.clusters.get(*name).is_some_and(route::is_available)
            && source.as_ref().is_some_and(|source| source.is_granted_to(name, inputs.clusters, inputs.scope()))
    };
    std::iter::once(&copy.cluster).chain(inputs.clusters.keys()).find(is_able).unwrap_or(&copy.cluster).clone()
}

/// A request to an agent about a copy's claim.
#[derive(Clone, Copy)]
pub(crate) struct ClaimRequest<'a> {
    /// Distinguishes the request from others for the same copy, so that an old report does not answer it.
    pub(crate) id: &'a str,
    /// Whether the agent is to check that the copy could be removed, instead of comparing or writing the claim.
    pub(crate) checks_removal: bool,
}

/// Assigns a request about a copy's claim, and returns the agent's report if there is one. The work stays assigned
/// until the report is final.
pub(crate) fn ask<'a>(
    inputs: &Inputs<'a>,
    next: &mut Plan,
    cluster: &str,
    copy: &DatasetCopy,
    ClaimRequest { id, checks_removal }: ClaimRequest<'_>,
    preconditions: Preconditions,
) -> Option<&'a ClaimReport> {
    let target = route::storage_endpoint(inputs.storages.get(&copy.storage)?, copy.uri.clone().try_into().ok()?);
    let request = short_hash(&format!("{} {} {id}", inputs.dataset.metadata.uid, copy.id()), 16);
    let work = Work::Claim(ClaimWork {
        dataset: inputs.dataset.work_key(),
        request,
        target,
        preconditions,
        checks_removal,
        describe: None,
    });
    let claim_report =
        if let Some(Report::Claim(report)) = report(inputs, cluster, &work) { Some(report) } else { None };
    // A removal check stays assigned after its report, because the decision needs the reports on all copies at once.
    let is_final = claim_report
        .is_some_and(|report| !checks_removal && !report.problem.as_ref().is_some_and(|problem| problem.retrying));
    if !is_final && inputs.clusters.contains_key(cluster) {
        next.assignments.insert((cluster.to_owned(), WorkById(work)));
    }
    claim_report
}

/// After a hub restore, has an agent compare a copy's claim with the hub's record. Returns a message while the
/// comparison is outstanding.
fn compare_after_restore(inputs: &Inputs<'_>, next: &mut Plan, copy: &mut DatasetCopy) -> Option<String> {
    let cluster = executor(inputs, copy);
    let preconditions = preconditions(inputs, &next.status, copy, Preconditions::default());
    let id = format!("compare {}", inputs.registry.fleet.epoch);
    let request = ClaimRequest { id: &id, checks_removal: false };
    let waiting = format!("nothing is written to {} until cluster {cluster} has compared its claim", copy.uri);
    let Some(reported) = ask(inputs, next, &cluster, copy, request, preconditions) else {
        return Some(waiting);
    };
    match &reported.problem {
        Some(problem) if problem.reason == Reason::NotOwner => {
            claims::lose(copy, &problem.message, reported.has_known_files);
        }
        Some(problem) => return Some(format!("{waiting}: {}: {}", problem.reason, problem.message)),
        None => {
            copy.claim.unconfirmed = false;
            // The copy is Damaged if its claim is older than the hub's record, or if a copy that should have files is
            // gone.
            if reported.is_behind || (reported.is_missing && copy.files > 0 && copy.state != CopyState::Incomplete) {
                copy_state::distrusted(copy);
            }
        }
    }
    None
}

/// Has an agent compare a copy's claim after an outage of its Storage. If the Storage has come back with older
/// contents, the copy counts as damaged until it is repaired.
fn compare_after_return(inputs: &Inputs<'_>, next: &mut Plan, copy: &mut DatasetCopy) {
    let cluster = executor(inputs, copy);
    // A running pass makes the comparison needless, because the pass lists the copy and writes the claim itself.
    let is_needless = copy.keeping.pass.is_some() || copy.claim.conflict.is_some() || copy.state != CopyState::Ready;
    if is_needless || copy.outage.is_some() || !inputs.clusters.contains_key(&cluster) {
        copy.claim.has_returned = false;
        return;
    }
    let recovered_time = inputs.storages.get(&copy.storage).and_then(|storage| storage.status.as_ref()?.recovered_time);
    let request_id = format!("return {recovered_time:?}");
    let request = ClaimRequest { id: &request_id, checks_removal: false };
    let preconditions = preconditions(inputs, &next.status, copy, Preconditions::default());
    let Some(claim_report) = ask(inputs, next, &cluster, copy, request, preconditions) else { return };
    match &claim_report.problem {
        Some(problem) if problem.reason == Reason::NotOwner => {
            claims::lose(copy, &problem.message, claim_report.has_known_files);
        }
        Some(_) => return,
        None if claim_report.is_behind => {
            copy_state::distrusted(copy);
            claims::outdate(copy);
            copy.keeping.needs_cleanup = true;
            copy.claim.description.iter_mut().for_each(|description| description.written = None);
        }
        None => {}
    }
    copy.claim.has_returned = false;
}

/// Has an agent write a copy's changed role or tags to its claim. A pass that begins meanwhile replaces this work.
fn write_claim(inputs: &Inputs<'_>, next: &mut Plan, copy: &mut DatasetCopy) {
    let wanted_claim = wanted(inputs, &next.status, copy);
    let hash = claims::hash(&wanted_claim);
    let is_busy = copy.keeping.pass.is_some() || copy.state == CopyState::Removing;
    let is_up_to_date = hash == copy.claim.recorded && copy.claim.writing.is_none();
    if is_busy || copy.claim.conflict.is_some() || is_up_to_date {
        return;
    }
    let cluster = executor(inputs, copy);
    if copy.claim.writing.as_ref().is_none_or(|write| write.hash != hash) {
        // A new write raises the claim's counter, so it waits while maintenance runs or a pass may continue a new copy.
        // Both rely on the counter that they were given.
        let may_be_continued = !copy.mirror && copy.state == CopyState::Incomplete;
        if copy.keeping.maintenance.is_some() || may_be_continued || !inputs.clusters.contains_key(&cluster) {
            return;
        }
        copy.claim.counter += 1;
        copy.claim.writing = Some(ClaimWrite { hash, id: format!("{} {}", copy.claim.counter, inputs.now) });
    }

    // Keep the write assigned, and record its result once the agent has reported.
    let Some((write, storage)) = copy.claim.writing.clone().zip(inputs.storages.get(&copy.storage)) else { return };
    let preconditions = Preconditions {
        claim: claims::token(copy, storage, wanted_claim, Some(&write.id)),
        ..Preconditions::default()
    };
    let request = ClaimRequest { id: &write.id, checks_removal: false };
    let Some(claim_report) = ask(inputs, next, &cluster, copy, request, preconditions) else { return };
    match &claim_report.problem {
        Some(problem) if problem.reason == Reason::NotOwner => {
            claims::lose(copy, &problem.message, claim_report.has_known_files);
        }
        Some(_) => {}
        None => {
            copy.claim.recorded = write.hash;
            copy.claim.writing = None;
            copy.claim.taken_over = false;
        }
    }
}
