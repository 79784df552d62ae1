//! ③ Syncs the chosen copies to the accepted version: starts the operation that each copy needs, and reports each
//! copy's state.

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use jiff::SignedDuration;

use super::choice::Choice;
use super::context::{Inputs, Need, Request, State, Unmet};
use super::needs::{self, SyncState};
use super::{accepted, alarm, tasks};
use crate::copies::versions::restore_points::{self, Policy};
use crate::routing::availability;

/// The shortest time that a due verification is given to finish before it counts as overdue.
const MIN_VERIFICATION_TIME: SignedDuration = SignedDuration::from_mins(5);

/// The state of the copy in a chosen Storage.
pub(super) struct CopyProgress {
    pub(super) storage: String,
    /// Whether the copy is reachable, and has the accepted version and all kept versions.
    pub(super) is_complete: bool,
    /// Why the copy is not up to date. `None` also if its Storage is unreachable, which is reported separately.
    pub(super) unmet: Option<Unmet>,
}

/// Updates the accepted version and the restore points, starts the operation that each chosen copy needs next, and
/// returns the state of each of these copies.
pub(super) fn plan(state: &mut State<'_>, requests: &[Request], choices: &[Choice]) -> Vec<CopyProgress> {
    // Determine the version that all copies must have, and what each chosen copy lacks.
    let mut chosen_storages: Vec<String> = choices.iter().flat_map(|choice| choice.storages.clone()).collect();
    chosen_storages.sort();
    chosen_storages.dedup();
    tasks::prune(state, &chosen_storages);
    let accepted_version = accepted::update(state, &chosen_storages);
    update_restore_points(state, requests);
    let kept_versions = needs::kept_versions(state);
    let protected_since = requests.iter().filter_map(|request| request.created).min();
    let sync_state = |storage: &String| {
        needs::sync_state(state, storage, accepted_version.as_ref(), &kept_versions, protected_since)
    };
    let sync_states: Vec<SyncState> = chosen_storages.iter().map(sync_state).collect();

    // If the sources are ahead of the copies, choose the copies that are synced from the sources.
    let status = state.status();
    let wants_changes = requests.iter().any(Request::follows) || sync_states.contains(&SyncState::AwaitsSources);
    let is_behind = accepted_version.as_ref().is_none_or(|version| version.number != status.version && wants_changes);
    let reader_indexes = if is_behind && status.root.is_some() && state.can_read_sources() {
        needs::readers(state, &chosen_storages, &sync_states, accepted_version.is_some())
    } else {
        Vec::new()
    };
    let version_bytes = accepted_version.map_or(status.total_bytes, |version| version.bytes);

    // Start each copy's next operation and report its state. `describe` raises the alarm again if it still applies.
    state.protection.alarm = None;
    let mut copies = Vec::new();
    for (index, (storage, sync_state)) in chosen_storages.iter().zip(sync_states).enumerate() {
        let choices_with_storage = requests.iter().zip(choices).filter(|(_, choice)| choice.storages.contains(storage));
        let rules: Vec<&Request> = choices_with_storage.map(|(request, _)| request).collect();
        if sync_state == SyncState::Complete {
            needs::note_complete(state, storage);
        } else {
            let present_bytes = state.mirror(storage).map_or(0, |copy| copy.bytes);
            state.actions.promised.push((storage.clone(), version_bytes.saturating_sub(present_bytes)));
        }
        let need = if reader_indexes.contains(&index) {
            Some(Need::Source)
        } else {
            own_need(state, storage, sync_state, &rules)
        };
        if let Some(need) = need {
            tasks::start(state, storage, rules.first().map_or("", |rule| &rule.name), need);
        }
        let is_complete = sync_state == SyncState::Complete;
        let is_away = state.is_away(storage);
        let is_routine = is_complete && need != Some(Need::Source);
        let problem = if is_away {
            None
        } else if !is_routine {
            Some(describe(state, storage, need))
        } else if need == Some(Need::Verification) {
            overdue_verification(state, storage, &rules)
        } else {
            None
        };
        copies.push(CopyProgress { storage: storage.clone(), is_complete: is_complete && !is_away, unmet: problem });
    }
    copies
}

/// Records, expires and thins the restore points. They do not expire during an alarm or while the sources are
/// unreadable, because they take no additional space then and a user may need them.
fn update_restore_points(state: &mut State<'_>, requests: &[Request]) {
    let keep = requests.iter().filter(|request| request.follows()).map(|request| request.spec.keep_seconds()).max();
    let is_in_trouble = state.protection.alarm.is_some() || state.status().source_problem().is_some();
    let inputs = state.inputs;
    let accepted = state.protection.version;
    let status = state.status_mut();
    match keep {
        Some(keep_seconds) => {
            restore_points::record(status, Some(Policy { accepted, keep_seconds }), inputs.now);
            if !is_in_trouble || keep_seconds == 0 {
                restore_points::expire(status, inputs.deletion_time);
            }
        }
        None => update_without_rule(&inputs, status),
    }
    restore_points::thin(status, inputs.now);
    if let Some(expiry) = restore_points::next_expiry(status) {
        // Called only to schedule a reconcile for that time.
        state.has_passed(expiry);
    }
}

/// Expires the restore points of a dataset that has no rule, because the rule was deleted or the dataset was adopted.
pub(super) fn update_without_rule(inputs: &Inputs<'_>, status: &mut DatasetStatus) {
    restore_points::record(status, None, inputs.now);
    if restore_points::expire_after_scan(status, inputs.deletion_time) {
        availability::request_scan(status);
    }
}

/// The operation that a copy needs if it is not the one that is synced from the sources.
fn own_need(state: &mut State<'_>, storage: &str, sync_state: SyncState, rules: &[&Request]) -> Option<Need> {
    match sync_state {
        SyncState::Needs(need) => Some(need),
        SyncState::AwaitsSources => None,
        SyncState::Complete => {
            needs::is_verification_due(state, storage, verify_every(rules)?).then_some(Need::Verification)
        }
    }
}

/// The shortest verification interval among the rules. Drains have none.
fn verify_every(rules: &[&Request]) -> Option<SignedDuration> {
    rules.iter().filter(|rule| rule.follows()).map(|rule| rule.spec.verify_every()).min()
}

/// Reports a copy's due verification as a problem if it cannot read the copy, or has not ended within a second
/// verification interval. `None` otherwise.
fn overdue_verification(state: &mut State<'_>, storage: &str, rules: &[&Request]) -> Option<Unmet> {
    if let Some(task) = state.task(storage).filter(|task| task.failures > 0 && task.reason == Reason::NotChecked) {
        let failure = tasks::describe_failure(state, task);
        return Some(Unmet { message: format!("a verification is overdue in {}", failure.message), ..failure });
    }
    let every = verify_every(rules)?;
    needs::is_verification_due(state, storage, every.saturating_add(every.max(MIN_VERIFICATION_TIME)))
        .then(|| Unmet::for_now(format!("the verification of the copy in {storage} is overdue")))
}

/// Describes what a copy waits for. Raises the damage alarm if its last sync refused a change that looked like damage.
fn describe(state: &mut State<'_>, storage: &str, need: Option<Need>) -> Unmet {
    let failed = state.task(storage).filter(|task| task.failures > 0);
    match (failed, need) {
        (Some(task), Some(_)) if alarm::has_refused(task) => {
            let message = alarm::describe(state, task);
            state.protection.alarm = Some(message.clone());
            Unmet::stalled(message)
        }
        (Some(task), Some(_)) => tasks::describe_failure(state, task),
        (_, None) if !state.can_read_sources() => match state.mirror(storage).filter(|copy| copy.outage.is_none()) {
            Some(copy) => Unmet::stalled(format!(
                "the copy in {storage} is {}, and stays as it is while the sources cannot be read",
                copy.state_name().to_lowercase()
            )),
            None => Unmet::stalled("neither its sources nor a copy can be read"),
        },
        (_, Some(Need::Verification)) => Unmet::for_now(format!("repairing the copy in {storage}")),
        (_, Some(Need::Import(number))) => Unmet::for_now(format!("copying the kept version {number} to {storage}")),
        _ => Unmet::for_now(format!("copying to {storage}")),
    }
}
