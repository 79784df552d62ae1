//! ③⑧ The removal of copies: agents check all that a user has asked to remove before any is marked, and again when they remove it.

use super::context::{Inputs, Plan, WorkById, condition, key, report};
use super::ownership;
use crate::claims::Hold;
use crate::desired::{RemoveWork, Work};
use crate::guard::Guard;
use crate::kinds::{DatasetStatus, Home, HomeState};
use crate::meta::ConditionStatus;
use crate::neighbours::{self, Target};
use crate::report::{Problem, Report};
use crate::uri::Uri;
use crate::{copies, kept, route};

const CONDITION: &str = "HomesRemoved";

/// The copies whose neighbours a plan needs to know, because they are to be removed.
pub fn leaving(status: &DatasetStatus) -> impl Iterator<Item = &Home> {
    let requested = status.removal.as_deref().filter(|it| it.refusal.is_none() && it.approved_time.is_none());
    let is_requested = move |home: &Home| requested.is_some_and(|removal| removal.copies.contains(&home.id()));
    status.homes.iter().filter(move |home| home.state == HomeState::Removing || is_requested(home))
}

/// Why retired copies could not be removed so far.
pub(crate) fn removal_problem(status: &DatasetStatus) -> Option<&str> {
    status.conditions.iter().find(|condition| condition.kind == CONDITION).map(|condition| condition.message.as_str())
}

/// The guard for removing a copy, or the refusal.
fn guard(inputs: &Inputs<'_>, status: &DatasetStatus, home: &Home) -> Result<Guard, String> {
    let (meta, storage) = (&inputs.dataset.metadata, inputs.storages.get(&home.storage));
    let Some((storage, uri)) = storage.zip(Uri::parse(&home.uri).ok()) else { return Ok(Guard::default()) };
    let gone: Vec<String> = leaving(status).map(Home::id).collect();
    let own = neighbours::of_dataset(inputs.dataset, inputs.storages);
    let others = inputs.registry.occupants.iter().filter(|it| !it.is_of(&meta.namespace, &meta.name));
    let target = Target {
        endpoint: &route::storage_endpoint(storage, uri),
        cluster: &home.cluster,
        dataset: (&meta.namespace, &meta.name),
        advice: "nothing there is removed while that is so: keep the files with --keep-copies",
    };
    let guard =
        neighbours::guard(target, own.iter().filter(|it| !gone.contains(&it.copy)).chain(others), inputs.clusters)?;
    Ok(ownership::guard(inputs, status, home, guard))
}

/// Takes a user's request through its checks.
pub(super) fn decide(inputs: &Inputs<'_>, next: &mut Plan) {
    let is_scanning = next.assignments.iter().any(|(_, work)| matches!(work.0, Work::Scan(_)));
    let checked = copies::check_removal(inputs.dataset, &mut next.status, inputs.clusters, is_scanning, inputs.now);
    let Some((leaving, requested)) = checked else { return };
    let (request, mut verdicts) = (format!("removal {requested}"), Vec::new());
    for home in &leaving {
        verdicts.push(match guard(inputs, &next.status, home) {
            Err(why) => Some(Err(why)),
            Ok(_) if !ownership::knows_claims(inputs, &home.cluster) => Some(Ok(())),
            // Whatever else goes wrong shows in the removal, which passes the same gate.
            Ok(guard) => ownership::ask(inputs, next, &home.cluster, home, (&request, true), guard).map(|reported| {
                reported.problem.as_ref().filter(|it| it.is_refusal()).map_or(Ok(()), |it| Err(it.message.clone()))
            }),
        });
    }
    if let Some(why) = verdicts.iter().flatten().find_map(|verdict| verdict.as_ref().err()) {
        copies::refuse_removal(&mut next.status, why);
    } else if verdicts.iter().all(Option::is_some) {
        copies::approve_removal(&mut next.status, inputs.now);
    }
}

/// Assigns the removal of retired copies, then drops them from the status. One that turns out to be somebody's stays where it is.
pub(super) fn carry_out(inputs: &Inputs<'_>, next: &mut Plan) {
    let (mut gone, mut stuck) = (Vec::new(), Vec::new());
    let retired: Vec<Home> = next.status.homes.iter().filter(|it| it.state == HomeState::Removing).cloned().collect();
    for home in retired {
        match remove(inputs, next, &home) {
            Outcome::Removed => gone.push(home.id()),
            Outcome::Refused(why) => {
                copies::note_untracked(&mut next.status, copies::IN_USE, vec![why.replace("; ", ", ")], inputs.now);
                gone.push(home.id());
            }
            Outcome::Waiting(why) => stuck.extend(why),
        }
    }
    next.status.homes.retain(|home| home.state != HomeState::Removing || !gone.contains(&home.id()));
    if stuck.is_empty() {
        next.status.conditions.retain(|condition| condition.kind != CONDITION);
    } else {
        condition(inputs, &mut next.status, CONDITION, ConditionStatus::False, "Retrying", &stuck.join("; "));
    }
}

enum Outcome {
    Removed,
    Refused(String),
    /// With what is in the way, if anything.
    Waiting(Option<String>),
}

fn remove(inputs: &Inputs<'_>, next: &mut Plan, home: &Home) -> Outcome {
    let Some((storage, uri)) = inputs.storages.get(&home.storage).zip(Uri::parse(&home.uri).ok()) else {
        return Outcome::Removed;
    };
    let guard = match (Hold::of(home), guard(inputs, &next.status, home)) {
        (Some(Hold::Unconfirmed(_)), _) => return Outcome::Waiting(None),
        (Some(Hold::Conflict(why)), _) | (None, Err(why)) => return Outcome::Refused(why),
        (None, Ok(guard)) => guard,
    };
    let work = Work::Remove(RemoveWork {
        dataset: key(inputs.dataset),
        target: route::storage_endpoint(storage, uri),
        mirror_root: home.mirror.then(|| home.root.clone()),
        area: kept::area(home, storage).filter(|_| !home.keeping.written_for.is_empty()),
        guard: Some(Box::new(guard)),
    });
    let problem: Option<&Problem> = match report(inputs, &home.cluster, &work) {
        Some(Report::Remove(reported)) if reported.removed => return Outcome::Removed,
        Some(Report::Remove(reported)) => reported.problem.as_ref(),
        _ => None,
    };
    if let Some(refusal) = problem.filter(|problem| problem.is_refusal()) {
        return Outcome::Refused(refusal.message.clone());
    }
    next.assignments.insert((home.cluster.clone(), WorkById(work)));
    Outcome::Waiting(problem.map(|problem| format!("{}: {}: {}", home.uri, problem.reason, problem.message)))
}
