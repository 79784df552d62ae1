//! ③⑧ Removes copies. Agents check every copy of a user's request before any copy is marked for removal, and check each
//! copy again when they remove it.

use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{CopyState, DatasetCopy, DatasetStatus, UntrackedCopy};
use fluvial_kinds::meta::ConditionStatus;
use fluvial_kinds::uri::Uri;

use super::ownership::{self, ClaimRequest};
use crate::copies::claims::Hold;
use crate::copies::kept;
use crate::copies::overlaps::{self, Target};
use crate::copies::records::{self, PendingRemoval};
use crate::datasets::dataset_controller::context::{Inputs, Plan, WorkById, condition, report};
use crate::protocol::desired::{RemoveWork, Work};
use crate::protocol::preconditions::Preconditions;
use crate::protocol::report::Report;
use crate::routing::route;

const CONDITION: &str = "HomesRemoved";

/// The copies that are being removed or whose removal is requested. The planner must load the sources and copies that
/// might overlap them.
pub fn leaving(status: &DatasetStatus) -> impl Iterator<Item = &DatasetCopy> {
    let requested =
        status.removal.as_deref().filter(|removal| removal.refusal.is_none() && removal.approved_time.is_none());
    let is_requested = move |copy: &DatasetCopy| requested.is_some_and(|removal| removal.copies.contains(&copy.id()));
    status.homes.iter().filter(move |copy| copy.state == CopyState::Removing || is_requested(copy))
}

/// Why the copies that are marked for removal could not be removed so far.
pub(crate) fn removal_problem(status: &DatasetStatus) -> Option<&str> {
    status.conditions.iter().find(|condition| condition.kind == CONDITION).map(|condition| condition.message.as_str())
}

/// The preconditions that an agent must check before it removes a copy. Fails if the copy is known to overlap a source,
/// a repository or a copy that stays.
fn preconditions(inputs: &Inputs<'_>, status: &DatasetStatus, copy: &DatasetCopy) -> Result<Preconditions, String> {
    let meta = &inputs.dataset.metadata;
    let storage = inputs.storages.get(&copy.storage);
    let Some((storage, uri)) = storage.zip(Uri::parse(&copy.uri).ok()) else { return Ok(Preconditions::default()) };
    let leaving_ids: Vec<String> = leaving(status).map(DatasetCopy::id).collect();
    let own_occupants = overlaps::of_dataset(inputs.dataset, inputs.storages);
    let other_occupants =
        inputs.registry.occupants.iter().filter(|occupant| !occupant.is_of(&meta.namespace, &meta.name));
    let target = Target {
        endpoint: &route::storage_endpoint(storage, uri),
        cluster: &copy.cluster,
        dataset: (&meta.namespace, &meta.name),
        advice: "nothing there is removed while that is so: keep the files with --keep-copies",
    };
    let preconditions = overlaps::preconditions(
        target,
        own_occupants.iter().filter(|occupant| !leaving_ids.contains(&occupant.copy)).chain(other_occupants),
        inputs.clusters,
    )?;
    Ok(ownership::preconditions(inputs, status, copy, preconditions))
}

/// Checks a user's removal request, first on the hub and then with the agents. Approves the request only if every copy
/// may be removed.
pub(crate) fn decide(inputs: &Inputs<'_>, next: &mut Plan) {
    let is_scanning = next.assignments.iter().any(|(_, work)| matches!(work.0, Work::Scan(_)));
    let pending_removal =
        records::check_removal(inputs.dataset, &mut next.status, inputs.clusters, is_scanning, inputs.now);
    let Some(PendingRemoval { leaving: leaving_copies, requested_time }) = pending_removal else { return };
    let request_id = format!("removal {requested_time}");
    let mut first_refusal: Option<String> = None;
    let mut have_all_answered = true;
    for copy in &leaving_copies {
        match check(inputs, next, copy, &request_id) {
            Verdict::Allowed => {}
            Verdict::Refused(why) => first_refusal = first_refusal.or(Some(why)),
            Verdict::Unanswered => have_all_answered = false,
        }
    }
    if let Some(why) = first_refusal {
        records::refuse_removal(&mut next.status, &why);
    } else if have_all_answered {
        records::approve_removal(&mut next.status, inputs.now);
    }
}

/// Whether one copy of a removal request may be removed.
enum Verdict {
    Allowed,
    Refused(String),
    /// The copy's agent has not reported yet.
    Unanswered,
}

/// Checks a copy for overlaps that the hub can see, and then asks the copy's agent.
fn check(inputs: &Inputs<'_>, next: &mut Plan, copy: &DatasetCopy, request_id: &str) -> Verdict {
    let preconditions = match preconditions(inputs, &next.status, copy) {
        Ok(preconditions) => preconditions,
        Err(why) => return Verdict::Refused(why),
    };
    let request = ClaimRequest { id: request_id, checks_removal: true };
    let Some(reported) = ownership::ask(inputs, next, &copy.cluster, copy, request, preconditions) else {
        return Verdict::Unanswered;
    };
    match &reported.problem {
        Some(problem) if problem.is_refusal() => Verdict::Refused(problem.message.clone()),
        // Any other problem shows up during the removal itself, which checks the same preconditions again.
        _ => Verdict::Allowed,
    }
}

/// Assigns the removal of the copies in state `Removing`, and drops each from the status once it is removed.
///
/// If a copy's location turns out to belong to someone else, its files stay and it is listed as untracked.
pub(crate) fn carry_out(inputs: &Inputs<'_>, next: &mut Plan) {
    let mut removed_ids = Vec::new();
    let mut problems = Vec::new();
    let retired_copies: Vec<DatasetCopy> =
        next.status.homes.iter().filter(|dataset_copy| dataset_copy.state == CopyState::Removing).cloned().collect();
    for dataset_copy in retired_copies {
        match remove(inputs, next, &dataset_copy) {
            Outcome::Removed => removed_ids.push(dataset_copy.id()),
            Outcome::Refused(why) => {
                // Semicolons are replaced, because the condition that lists untracked copies uses them as separators.
                let untracked_copy = UntrackedCopy {
                    uri: dataset_copy.uri.clone(),
                    reason: Reason::InUse,
                    message: why.replace("; ", ", "),
                };
                next.status.add_untracked(vec![untracked_copy], inputs.now);
                removed_ids.push(dataset_copy.id());
            }
            Outcome::Waiting(why) => problems.extend(why),
        }
    }
    next.status
        .homes
        .retain(|dataset_copy| dataset_copy.state != CopyState::Removing || !removed_ids.contains(&dataset_copy.id()));
    if problems.is_empty() {
        next.status.conditions.retain(|condition| condition.kind != CONDITION);
    } else {
        condition(inputs, &mut next.status, CONDITION, ConditionStatus::False, "Retrying", &problems.join("; "));
    }
}

enum Outcome {
    Removed,
    Refused(String),
    /// The removal has not finished. The value is the problem that the agent has reported, if any.
    Waiting(Option<String>),
}

/// Assigns the removal of one copy's files, and returns how far it has come. A copy whose Storage is gone counts as
/// removed.
fn remove(inputs: &Inputs<'_>, next: &mut Plan, copy: &DatasetCopy) -> Outcome {
    let Some((storage, uri)) = inputs.storages.get(&copy.storage).zip(Uri::parse(&copy.uri).ok()) else {
        return Outcome::Removed;
    };
    let preconditions = match (Hold::of(copy), preconditions(inputs, &next.status, copy)) {
        (Some(Hold::Unconfirmed(_)), _) => return Outcome::Waiting(None),
        (Some(Hold::Conflict(why)), _) | (None, Err(why)) => return Outcome::Refused(why),
        (None, Ok(preconditions)) => preconditions,
    };
    let work = Work::Remove(RemoveWork {
        dataset: inputs.dataset.work_key(),
        target: route::storage_endpoint(storage, uri),
        mirror_root: copy.mirror.then(|| copy.root.clone()),
        area: if copy.keeping.written_for.is_empty() { None } else { kept::area(copy, storage) },
        preconditions: Some(Box::new(preconditions)),
    });
    let problem: Option<&Problem> = match report(inputs, &copy.cluster, &work) {
        Some(Report::Remove(reported)) if reported.removed => return Outcome::Removed,
        Some(Report::Remove(reported)) => reported.problem.as_ref(),
        _ => None,
    };
    if let Some(refusal) = problem.filter(|problem| problem.is_refusal()) {
        return Outcome::Refused(refusal.message.clone());
    }
    next.assignments.insert((copy.cluster.clone(), WorkById(work)));
    Outcome::Waiting(problem.map(|problem| format!("{}: {}: {}", copy.uri, problem.reason, problem.message)))
}
