//! ③ Removes the copies that a rule has replaced or no longer needs, and those in a Storage that is being drained.

use fluvial_kinds::kinds::data::dataset::{CopyState, DatasetCopy};
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use jiff::SignedDuration;

use super::context::{Need, State, Unmet};
use super::tasks;
use crate::copies::claims::Hold;
use crate::copies::{copy_state, kept, last_copy};
use crate::datasets::dataset_controller::removal_problem;

/// How recently the replacement must have been verified for a surplus copy to be removed.
const VERIFICATION_VALIDITY: SignedDuration = SignedDuration::from_mins(10);

/// Marks each surplus copy for removal once it is safely replaced. `is_complete` means that all rules have enough
/// Storages, and that the copies there have all versions that can be read.
pub(super) fn plan(state: &mut State<'_>, is_complete: bool) {
    // A copy is surplus if its Storage is being drained, or if the rule that made it no longer needs it.
    let rules = &state.protection.rules;
    let chosen_storages: Vec<String> = rules.iter().flat_map(|rule| rule.storages.clone()).collect();
    let is_surplus = |copy: &&DatasetCopy| {
        let is_given_up = rules.iter().any(|rule| is_given_up_by(state, copy, &rule.rule, &chosen_storages));
        copy.state != CopyState::Removing && (state.is_draining(copy) || is_given_up)
    };
    let surplus_ids: Vec<String> = state.status().homes.iter().filter(is_surplus).map(DatasetCopy::id).collect();

    // Retire each surplus copy that nothing blocks. While the rules are unmet, their most serious problem blocks all.
    let rule_problems =
        rules.iter().filter_map(|rule| Some(Unmet { message: rule.problem.clone()?, needs_user: rule.stalled }));
    let worst_problem =
        rule_problems.max_by_key(|problem| problem.needs_user).unwrap_or_else(|| Unmet::for_now("copying"));
    for copy in mark(state, &surplus_ids) {
        let blocker = match obstacle(state, &copy) {
            Some(why) => Some(Unmet::stalled(why)),
            None if !is_complete => Some(worst_problem.clone()),
            None => not_replaced(state, &copy, &chosen_storages),
        };
        match blocker {
            None => state
                .status_mut()
                .homes
                .iter_mut()
                .filter(|stored_copy| stored_copy.id() == copy.id())
                .for_each(copy_state::retired),
            Some(problem) if state.is_draining(&copy) => hold_up_drain(state, problem),
            Some(_) => {}
        }
    }

    // A drain is also stalled if a copy that was already retired cannot be removed.
    let is_leaving = |copy: &DatasetCopy| copy.state == CopyState::Removing && state.is_draining(copy);
    let status = state.status();
    if status.homes.iter().any(is_leaving)
        && let Some(why) = removal_problem(status)
    {
        let problem = Unmet::stalled(format!("its copy has been replaced, and cannot be removed: {why}"));
        hold_up_drain(state, problem);
    }
}

/// Marks each copy at a path that a rule specifies as the user's own, by clearing its `rule`. Such a copy is then not
/// removed when the rule later chooses other Storages or paths.
pub(super) fn spare_named_copies(state: &mut State<'_>) {
    let is_named = |copy: &&DatasetCopy| state.named_path(&copy.storage).is_some_and(|named| named.uri == copy.uri);
    let ids: Vec<String> = state.status().homes.iter().filter(is_named).map(DatasetCopy::id).collect();
    state.status_mut().homes.iter_mut().filter(|copy| ids.contains(&copy.id())).for_each(|copy| copy.rule.clear());
}

/// Whether `rule` made this copy, and neither a rule nor a user's follower needs the copy any more. A copy outside the
/// namespace's grants is never given up, so that narrowing a grant by mistake removes no copy.
pub(super) fn is_given_up_by(state: &State<'_>, copy: &DatasetCopy, rule: &str, chosen: &[String]) -> bool {
    let has_moved = state.named_path(&copy.storage).is_some_and(|named| named.uri != copy.uri);
    let is_needed = (chosen.contains(&copy.storage) && !has_moved) || state.has_follower(&copy.storage);
    !rule.is_empty() && copy.rule == rule && !is_needed && !state.is_outside(copy)
}

/// Records why a drain cannot finish. Only the first reason is kept.
fn hold_up_drain(state: &mut State<'_>, unmet: Unmet) {
    if state.protection.drain_problem.is_none() {
        state.protection.drain_problem = Some(unmet.message);
        state.protection.drain_stalled = unmet.needs_user;
    }
}

/// Sets `surplus_time` on the copies with these ids, and clears it on all others. Returns the marked copies.
fn mark(state: &mut State<'_>, ids: &[String]) -> Vec<DatasetCopy> {
    let now = state.inputs.now;
    let homes = &mut state.status_mut().homes;
    for copy in homes.iter_mut() {
        let since = copy.keeping.surplus_time.map_or(now, |time| time.min(now));
        copy.keeping.surplus_time = if ids.contains(&copy.id()) { Some(since) } else { None };
    }
    homes.iter().filter(|copy| copy.keeping.surplus_time.is_some()).cloned().collect()
}

/// Why a copy cannot be removed until a user acts.
fn obstacle(state: &State<'_>, copy: &DatasetCopy) -> Option<String> {
    if state.dataset.has_source_in(copy) {
        let name = &state.dataset.metadata.name;
        return Some(format!("its copy is the dataset's source: run `fluvial cutover {name} --to STORAGE` first"));
    }
    Hold::of(copy).map(Hold::into_message)
}

/// Why the copies in the chosen Storages cannot replace a surplus copy yet; `None` if it may be removed. Starts a
/// verification of the newest of them if it was not verified recently.
fn not_replaced(state: &mut State<'_>, copy: &DatasetCopy, chosen_storages: &[String]) -> Option<Unmet> {
    let status = state.status();
    let now = state.inputs.now;
    let staying_copies = || chosen_storages.iter().filter_map(|name| state.mirror(name));
    let Some(newest_copy) = staying_copies().max_by_key(|copy| copy.keeping.protected_time) else {
        return Some(Unmet::for_now("copying"));
    };
    if let Err(loss) = last_copy::check_removal(status, copy, newest_copy) {
        return Some(Unmet::stalled(format!(
            "no other copy has {}, and not all of it can be read here: repair it, or {}",
            kept::label(loss.version),
            loss.way_out()
        )));
    }
    if let Some(outage) = state.inputs.storages.get(&copy.storage).and_then(|storage| storage.outage()) {
        let why = format!(
            "it has been replaced, and cannot be removed while the Storage is unreachable ({}); `fluvial storage delete {}` gives it up",
            outage.message, copy.storage
        );
        return Some(Unmet::stalled(why));
    }
    // The replacement must have been verified recently, and after this copy became surplus.
    let verified_time = newest_copy.keeping.verified_time.filter(|time| Some(*time) >= copy.keeping.surplus_time);
    if verified_time.is_none_or(|time| now.duration_since(time).abs() > VERIFICATION_VALIDITY) {
        let storage = newest_copy.storage.clone();
        let rule =
            state.protection.rules.iter().find(|rule| rule.storages.contains(&storage)).map(|state| state.rule.clone());
        tasks::start(state, &storage, &rule.unwrap_or_default(), Need::Verification);
        let failure = state.task(&storage).filter(|task| task.failures > 0).map(|task| format!(": {}", task.message));
        return Some(Unmet::for_now(format!("verifying the copy in {storage}{}", failure.unwrap_or_default())));
    }
    // A running pass may be reading the surplus copy, so the removal waits for it.
    let may_read_copy = |operation: &&&DataMigrate| {
        let is_running = operation.phase() == OperationPhase::Executing;
        is_running && (operation.spec.follow.is_none() || operation.targets().any(|target| target == copy.storage))
    };
    if let Some(operation) = state.inputs.operations.iter().find(may_read_copy) {
        return Some(Unmet::for_now(format!("waiting for {}", operation.metadata.name)));
    }
    if copy.keeping.maintenance.is_some() {
        return Some(Unmet::for_now("waiting for the maintenance of its kept files"));
    }
    None
}
