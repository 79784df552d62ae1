//! ③ Copy rules and drains. One reconcile of a dataset goes through these steps:
//!
//! 1. [`tasks`] records the results of the operations that have ended.
//! 2. [`choice`] chooses the Storages.
//! 3. [`accepted`] finds the version that all copies must have. That version becomes a
//!    [restore point](crate::copies::versions::restore_points).
//! 4. [`needs`] says what each copy lacks, and [`copies`] starts the operations, within the limits of the [`alarm`].
//! 5. [`surplus`] removes the copies that are no longer needed, if [`crate::copies::last_copy`] allows it.
//! 6. [`stalls`] decides whether a user must act.
//!
//! A rule copies nothing itself. It has the sources scanned periodically, and starts ordinary syncs and verifications.
//! Only one copy at a time is synced from the sources, and the other copies then get the same version from it. A drain
//! is treated as a rule that excludes one Storage.
//!
//! Invariants: a plan depends on the time only through deadlines, so an unchanged dataset causes no write to the store;
//! a rule removes only the copies that it made, and a drain only the copies in its Storage.

mod accepted;
mod alarm;
mod choice;
mod context;
mod copies;
mod needs;
mod preview;
mod stalls;
mod surplus;
mod tasks;

use fluvial_base::manifest::hash::Digest;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus, RuleState};
use jiff::{SignedDuration, Timestamp};

use self::choice::Choice;
pub use self::context::{Actions, Inputs, Start, Urgency};
use self::context::{Request, State, Unmet};
use self::copies::CopyProgress;
pub use self::preview::preview;
pub use self::tasks::{not_admitted, started};
use crate::copies::versions::restore_points;

/// The bounds of the default pause between two listings of a source.
const MIN_PAUSE: SignedDuration = SignedDuration::from_secs(10);
const MAX_PAUSE: SignedDuration = SignedDuration::from_mins(10);
/// About how many scans all rules together start per second. Rules with their own interval are not limited by this.
const SCANS_A_SECOND: usize = 5;
/// While rules select at most this many datasets, a new or changed rule has their sources scanned immediately.
const FEW_DATASETS: usize = 1000;

/// Applies copy rules and drains to a dataset: updates its status, and returns the operations to start and to cancel.
pub fn plan(inputs: &Inputs<'_>, status: &mut DatasetStatus) -> Actions {
    let is_draining = |name: &String| inputs.storages.get(name).is_some_and(|storage| storage.spec.draining);
    if inputs.rules.is_empty()
        && status.protection.is_none()
        && !status.homes.iter().any(|dataset_copy| is_draining(&dataset_copy.storage))
    {
        copies::update_without_rule(inputs, status);
        return Actions::default();
    }

    // Record the results of ended operations, and choose the Storages for each rule and drain.
    let mut state = State::new(inputs, Dataset { status: Some(std::mem::take(status)), ..inputs.dataset.clone() });
    let requests = Request::all(&state);
    tasks::collect(&mut state);
    surplus::spare_named_copies(&mut state);
    let is_new =
        |request: &Request| !state.protection.rules.iter().any(|recorded| recorded.observed == request.observed);
    let has_new_rule = requests.iter().any(|request| request.follows() && is_new(request));
    if has_new_rule {
        tasks::retry(&mut state);
    }
    let choices: Vec<Choice> = requests.iter().map(|request| choice::choose(&mut state, request)).collect();

    // Start the operations that the copies need, judge each rule, and remove the copies that are no longer needed.
    let copies = copies::plan(&mut state, &requests, &choices);
    schedule_scan(&mut state, &requests, has_new_rule);
    let is_complete = requests.iter().zip(&choices).all(|(request, choice)| choice.is_enough(request))
        && copies.iter().all(|copy| copy.is_complete);
    let rule_states =
        requests.iter().zip(choices).map(|(request, choice)| rule_state(&state, request, choice, &copies));
    state.protection.rules = rule_states.collect();
    surplus::plan(&mut state, is_complete);
    stalls::confirm(&mut state);

    // Write the status back. The protection status is dropped once nothing is requested, blocked or running.
    let is_active = !requests.is_empty()
        || state.protection.drain_problem.is_some()
        || state.protection.tasks.iter().any(|task| task.running);
    let State { dataset, protection, actions, .. } = state;
    *status =
        DatasetStatus { protection: is_active.then(|| Box::new(protection)), ..dataset.status.unwrap_or_default() };
    actions
}

/// Computes the status of one rule: its Storages, and why the rule is not met, if it is not.
fn rule_state(state: &State<'_>, request: &Request, choice: Choice, copies: &[CopyProgress]) -> RuleState {
    let status = state.status();
    // Collect the problems with the rule's Storages and copies.
    let mut problems = Vec::from_iter(choice.shortage(request).map(Unmet::stalled));
    if status.root.is_none() {
        problems.push(match status.source_problem() {
            Some(why) => Unmet::stalled(format!("its sources cannot be listed: {why}")),
            None => Unmet::for_now("waiting until its sources are listed"),
        });
    } else {
        problems.extend(choice.outages.iter().cloned());
        let copies_of_rule = copies.iter().filter(|copy| choice.storages.contains(&copy.storage));
        problems.extend(copies_of_rule.filter_map(|copy| copy.unmet.clone()));
    }
    // If the copies are in order, a rule that follows the sources is still unmet while they may be ahead of the copies.
    if problems.is_empty() && request.follows() {
        let accepted_number = state.protection.version;
        let current_number = status.version;
        // If the spec has changed since the last scan, the new sources or filter may have files that no copy has yet.
        let has_other_sources = status.observed_generation != state.dataset.metadata.generation;
        problems.extend(match status.source_problem() {
            Some(_) if accepted_number != current_number => Some(Unmet::stalled(format!(
                "version {current_number} was only at the source; the copies have {accepted_number}"
            ))),
            None if accepted_number != current_number => {
                Some(Unmet::for_now(format!("copying version {current_number}")))
            }
            None if !status.scan.has_answered(state.protection.awaited_scan) || has_other_sources => {
                Some(Unmet::for_now("listing its sources"))
            }
            _ => None,
        });
    }
    if request.follows() {
        // The rule stalls for this only when it has done all that it can, so that a wait lasts until the copies exist.
        let needs_user = problems.is_empty();
        problems.extend(state.dataset.tag_only_in_cache().map(|message| Unmet { message, needs_user }));
        problems.extend(status.broken_restore_points().map(Unmet::stalled));
        problems.extend(state.protection.busy_files.as_ref().map(|files| {
            Unmet::stalled(format!(
                "files change too fast to be copied ({files}); the copies keep their last whole contents, and all other files \
                 are protected: let them rest, or leave them out with `fluvial dataset set-source --exclude`"
            ))
        }));
    }
    let stalled = problems.iter().any(|problem| problem.needs_user);
    let mut messages: Vec<String> = problems.into_iter().map(|problem| problem.message).collect();
    messages.dedup();
    RuleState {
        rule: request.name.clone(),
        observed: request.observed.clone(),
        wanted: request.spec.copies,
        storages: choice.storages,
        problem: (!messages.is_empty()).then(|| messages.join("; ")),
        stalled,
    }
}

/// Sets the time of the next scan of the sources, once the previous scan has ended.
fn schedule_scan(state: &mut State<'_>, requests: &[Request], has_new_rule: bool) {
    let inputs = state.inputs;
    let status = state.status();
    let last_scan_time = status.scan.full_scan_time.or(status.scanned_time);
    let following_rules = || requests.iter().filter(|request| request.follows());
    // Scans are scheduled only if a rule follows the sources, the sources are available, and they were scanned before.
    let is_polled =
        following_rules().next().is_some() && !state.dataset.sources().is_empty() && status.source_outage.is_none();
    let last_scan_time = match last_scan_time {
        Some(last_scan_time) if is_polled => last_scan_time,
        _ => {
            state.protection.scan_time = None;
            return;
        }
    };
    let due_time = state.protection.scan_time;
    // A sync that reads the sources lists them itself, so no scan is scheduled while it runs.
    let is_listing = state.protection.tasks.iter().any(|task| task.running && task.reads_source);
    if has_new_rule || due_time.is_none_or(|due_time| due_time <= last_scan_time) {
        let unchanged_for = status
            .current_version()
            .map_or(SignedDuration::ZERO, |version| last_scan_time.duration_since(version.time));
        let scan_duration = due_time.map_or(SignedDuration::ZERO, |time| last_scan_time.duration_since(time));
        // The default pause is a twentieth of the time for which the sources have been unchanged, or five times the
        // duration of the last scan if that is more.
        let default_pause = (unchanged_for / 20)
            .max(scan_duration.saturating_mul(5))
            .clamp(MIN_PAUSE, MAX_PAUSE)
            .max(scan_pause(&inputs));
        let pause = following_rules()
            .map(|request| request.spec.interval().unwrap_or(default_pause))
            .min()
            .unwrap_or(default_pause);
        // With many datasets, the first pause is counted from now. Otherwise all sources that were last scanned long
        // ago would be scanned at the same time.
        let pause_start = if inputs.protected > FEW_DATASETS && (has_new_rule || due_time.is_none()) {
            inputs.now
        } else {
            last_scan_time
        };
        state.protection.scan_time = pause_start.checked_add(pause).ok();
    }
    if is_listing {
        state.protection.scan_time = None;
    } else if has_new_rule && inputs.protected <= FEW_DATASETS && state.protection.version > 0 {
        // In a small fleet, a new rule has the sources scanned immediately, and is not met until that scan ends.
        let status = state.status_mut();
        crate::routing::availability::request_scan(status);
        state.protection.awaited_scan = state.status().scan.scans_requested;
    }
}

/// The shortest default pause between two scans of this dataset, chosen so that all rules together stay within
/// [`SCANS_A_SECOND`].
///
/// It is 0.5 to 1.5 times the time needed to scan every protected dataset once. The factor depends on the dataset's
/// uid, so that datasets are not all scanned at the same time.
fn scan_pause(inputs: &Inputs<'_>) -> SignedDuration {
    let hash = Digest::of(inputs.dataset.metadata.uid.as_bytes());
    let spread = i64::from(u16::from_le_bytes([hash.as_bytes()[0], hash.as_bytes()[1]]));
    let round_seconds = i64::try_from(inputs.protected / SCANS_A_SECOND).unwrap_or_default();
    SignedDuration::from_secs(round_seconds / 2 + round_seconds * spread / i64::from(u16::MAX))
}

/// When a dataset has to be reconciled for its protection, if nothing happens until then.
pub fn due(status: &DatasetStatus) -> Option<Timestamp> {
    // Without a rule, restore points expire only after a successful scan. No timer is needed while they wait for one,
    // because the end of the scan changes the dataset and so causes a reconcile.
    let may_expire = status.is_scanned() && status.source_problem().is_none() && !status.scan.has_open_request();
    match &status.protection {
        Some(protection) => protection.next_time,
        None if may_expire => restore_points::next_expiry(status),
        None => None,
    }
}

#[cfg(test)]
mod tests;
