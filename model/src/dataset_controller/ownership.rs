//! ③⑧ Keeps the claims of a dataset's copies: compares them after a restore of the hub, and records roles and tags in them.

use super::context::{Inputs, Plan, WorkById, condition, key, report};
use crate::claim::Claim;
use crate::desired::{ClaimWork, Work};
use crate::guard::Guard;
use crate::kinds::dataset::ClaimWrite;
use crate::kinds::{DatasetStatus, Home, HomeState};
use crate::manifest::short_hash;
use crate::meta::ConditionStatus;
use crate::report::{ClaimReport, Problem, Report};
use crate::{claims, features, home_state, route};

/// The dataset has this condition only while it is false.
const CONDITION: &str = "CopiesOwned";

pub(super) fn plan(inputs: &Inputs<'_>, next: &mut Plan) {
    let mut problems = Vec::new();
    for at in 0..next.status.homes.len() {
        let mut home = next.status.homes[at].clone();
        let waits_for = if home.claim.unconfirmed {
            compare(inputs, next, &mut home)
        } else if home.claim.has_returned {
            compare_after_return(inputs, next, &mut home);
            None
        } else {
            record(inputs, next, &mut home);
            None
        };
        problems.extend(waits_for.map(|why| ("Unconfirmed", why)));
        problems.extend(home.claim.conflict.clone().map(|why| (Problem::NOT_OWNER, why)));
        next.status.homes[at] = home;
    }
    problems.sort();
    match problems.first() {
        Some((reason, _)) => {
            let messages: Vec<&str> = problems.iter().take(5).map(|(_, why)| why.as_str()).collect();
            condition(inputs, &mut next.status, CONDITION, ConditionStatus::False, reason, &messages.join("; "));
        }
        None => next.status.conditions.retain(|condition| condition.kind != CONDITION),
    }
}

fn wanted(inputs: &Inputs<'_>, status: &DatasetStatus, home: &Home) -> Claim {
    claims::wanted(inputs.dataset, status, home, inputs.registry)
}

/// A guard with the claim of a copy, for work that writes no record.
pub(super) fn guard(inputs: &Inputs<'_>, status: &DatasetStatus, home: &Home, guard: Guard) -> Guard {
    let storage = inputs.storages.get(&home.storage);
    Guard { claim: storage.and_then(|it| claims::token(home, it, wanted(inputs, status, home), None)), ..guard }
}

pub(super) fn knows_claims(inputs: &Inputs<'_>, cluster: &str) -> bool {
    inputs.clusters.get(cluster).is_some_and(|cluster| features::supports(cluster, features::CLAIMS))
}

/// The cluster of a copy, or for a bucket any other while that one is away or not granted.
pub(super) fn executor(inputs: &Inputs<'_>, home: &Home, feature: &str) -> String {
    let source = route::home_source(home, inputs.storages);
    let is_able = |name: &&String| {
        inputs.clusters.get(*name).is_some_and(|it| route::is_available(it) && features::supports(it, feature))
            && source.as_ref().is_some_and(|source| source.is_granted_to(name, inputs.clusters, inputs.scope()))
    };
    std::iter::once(&home.cluster).chain(inputs.clusters.keys()).find(is_able).unwrap_or(&home.cluster).clone()
}

/// What an agent has said of a claim. The work is assigned until that is final.
pub(super) fn ask<'a>(
    inputs: &Inputs<'a>,
    next: &mut Plan,
    cluster: &str,
    home: &Home,
    (request, checks_removal): (&str, bool),
    guard: Guard,
) -> Option<&'a ClaimReport> {
    let target = route::storage_endpoint(inputs.storages.get(&home.storage)?, home.uri.clone().try_into().ok()?);
    let request = short_hash(&format!("{} {} {request}", inputs.dataset.metadata.uid, home.id()), 16);
    let work =
        Work::Claim(ClaimWork { dataset: key(inputs.dataset), request, target, guard, checks_removal, describe: None });
    let reported = if let Some(Report::Claim(it)) = report(inputs, cluster, &work) { Some(it) } else { None };
    // The answers for a removal are needed together.
    let is_final = reported.is_some_and(|it| !checks_removal && !it.problem.as_ref().is_some_and(|it| it.retrying));
    if !is_final && inputs.clusters.contains_key(cluster) {
        next.assignments.insert((cluster.to_owned(), WorkById(work)));
    }
    reported
}

/// Has a restored hub's knowledge of a copy compared with its claim. Returns why that has not happened yet.
fn compare(inputs: &Inputs<'_>, next: &mut Plan, home: &mut Home) -> Option<String> {
    let (cluster, guard) =
        (executor(inputs, home, features::CLAIMS), guard(inputs, &next.status, home, Guard::default()));
    let request = format!("compare {}", inputs.registry.fleet.epoch);
    let waiting = format!("nothing is written to {} until cluster {cluster} has compared its claim", home.uri);
    let Some(reported) = ask(inputs, next, &cluster, home, (&request, false), guard) else { return Some(waiting) };
    match &reported.problem {
        Some(problem) if problem.reason == Problem::NOT_OWNER => {
            claims::lose(home, &problem.message, reported.has_known_files);
        }
        Some(problem) => return Some(format!("{waiting}: {}: {}", problem.reason, problem.message)),
        None => {
            home.claim.unconfirmed = false;
            if reported.is_behind || (reported.is_missing && home.files > 0 && home.state != HomeState::Incomplete) {
                home_state::distrusted(home);
            }
        }
    }
    None
}

/// Has the claim of a copy compared whose Storage is back. One that has come back older is damaged, until it is repaired.
fn compare_after_return(inputs: &Inputs<'_>, next: &mut Plan, home: &mut Home) {
    let cluster = executor(inputs, home, features::CLAIMS);
    // A pass lists the copy itself, and writes the claim.
    let is_needless = home.keeping.pass.is_some() || home.claim.conflict.is_some() || home.state != HomeState::Ready;
    if is_needless || home.absence.is_some() || !knows_claims(inputs, &cluster) {
        home.claim.has_returned = false;
        return;
    }
    let returned = inputs.storages.get(&home.storage).and_then(|storage| storage.status.as_ref()?.recovered_time);
    let (request, guard) = (format!("return {returned:?}"), guard(inputs, &next.status, home, Guard::default()));
    let Some(reported) = ask(inputs, next, &cluster, home, (&request, false), guard) else { return };
    match &reported.problem {
        Some(problem) if problem.reason == Problem::NOT_OWNER => {
            claims::lose(home, &problem.message, reported.has_known_files);
        }
        Some(_) => return,
        None if reported.is_behind => {
            home_state::distrusted(home);
            claims::outdate(home);
        }
        None => {}
    }
    home.claim.has_returned = false;
}

/// Has a new role or new tags written into the claim. A pass that begins meanwhile takes the place of that work.
fn record(inputs: &Inputs<'_>, next: &mut Plan, home: &mut Home) {
    let claim = wanted(inputs, &next.status, home);
    let hash = claims::hash(&claim);
    let is_busy = home.keeping.pass.is_some() || home.state == HomeState::Removing;
    if is_busy || home.claim.conflict.is_some() || (hash == home.claim.recorded && home.claim.writing.is_none()) {
        return;
    }
    let cluster = executor(inputs, home, features::CLAIMS);
    if home.claim.writing.as_ref().is_none_or(|write| write.hash != hash) {
        // Maintenance, and a pass that continues a new copy, rely on the counter that they were given.
        let is_continued = !home.mirror && home.state == HomeState::Incomplete;
        if home.keeping.maintenance.is_some() || is_continued || !knows_claims(inputs, &cluster) {
            return;
        }
        home.claim.counter += 1;
        home.claim.writing = Some(ClaimWrite { hash, id: format!("{} {}", home.claim.counter, inputs.now) });
    }
    let Some((write, storage)) = home.claim.writing.clone().zip(inputs.storages.get(&home.storage)) else { return };
    let guard = Guard { claim: claims::token(home, storage, claim, Some(&write.id)), ..Guard::default() };
    let Some(reported) = ask(inputs, next, &cluster, home, (&write.id, false), guard) else { return };
    match &reported.problem {
        Some(problem) if problem.reason == Problem::NOT_OWNER => {
            claims::lose(home, &problem.message, reported.has_known_files);
        }
        Some(_) => {}
        None => (home.claim.recorded, home.claim.writing, home.claim.taken_over) = (write.hash, None, false),
    }
}
