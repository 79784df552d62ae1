//! ③⑧ A follower, which is a sync that keeps running: decides when its next pass is due, and computes its lag.
//!
//! Between passes a follower is Pending, so that it holds no slot. Each pass is queued and charged like an operation.
//! Once passes find no changes, agents poll the source and the mirror instead, which writes nothing to the hub's store.
//!
//! Invariants: polls replace passes only while their fingerprint is the same as before and after a full pass that found
//! no changes; whenever a watch or a poll is missing or fails, passes continue as if it did not exist.

mod cost;
mod observations;

use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{DatasetStatus, scanned};
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, DataMigrateStatus, FollowStatus, Polls};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use jiff::Timestamp;

use self::observations::Observations;
use super::context::{Next, State};
use super::rules;
use crate::datasets::dataset_controller::changes;
use crate::protocol::desired::Follows;
use crate::protocol::watch::{self, ANYWHERE, MAX_PAUSE, Pace, prefixes};

/// How long the first pass waits for the folder watch to start. Changes made before the watch starts need another full
/// pass.
const WATCH_PATIENCE_SECONDS: u64 = 15;

/// The whole seconds from `from` to `to`; 0 if `to` is earlier.
fn seconds(from: Timestamp, to: Timestamp) -> u64 {
    to.duration_since(from).as_secs().max(0).unsigned_abs()
}

/// The time `seconds` after `time`; `None` on overflow.
fn after(time: Timestamp, seconds: u64) -> Option<Timestamp> {
    time.checked_add(Duration::from_secs(seconds)).ok()
}

/// A follower's pace: the interval that it asks for, and how long its passes take.
fn pace(operation: &DataMigrate, pass_seconds: u64) -> Pace {
    Pace { interval_seconds: operation.spec.follow.and_then(|follow| follow.interval_seconds), pass_seconds }
}

/// For how long the follower has found no changes.
fn quiet_seconds(follow: &FollowStatus, now: Timestamp) -> u64 {
    follow.quiet_time.map_or(0, |since| seconds(since, now))
}

/// The seconds between the occasional passes that still run while polls replace them: six times the longest ordinary
/// pause. These passes keep the catalog's times recent, and charge for the polls.
fn pause_beside_polls(pause: u64) -> u64 {
    6 * pause.max(MAX_PAUSE)
}

/// Adds path prefixes to a list, and shortens them if the list would become too large.
fn merge(recorded: &mut Vec<String>, more: &[String]) {
    *recorded = prefixes::bounded(recorded.iter().chain(more).map(String::as_str));
}

/// Returns a key whose change makes a follower start a full pass. It changes with each rescan, cutover and spec edit,
/// but not with the passes of other followers.
fn trigger_key_of(operation: &DataMigrate, dataset_status: &DatasetStatus) -> String {
    let DatasetStatus { observed_generation, cutover, .. } = dataset_status;
    let rescan_handled = &dataset_status.scan.rescan_handled;
    let cutover = cutover.as_ref().map_or("", |cutover| &cutover.storage);
    format!("{}/{observed_generation}/{rescan_handled}/{cutover}", operation.metadata.generation)
}

/// Applies the reports of watches and polls to the follower's status, at the start of a step.
pub(super) fn observe(state: &mut State<'_>) {
    let operation = state.inputs.operation;
    let now = state.inputs.now;
    if !operation.follows() || state.status.operation.phase.is_final() {
        return;
    }
    let observations = Observations::of(state);
    let follow = state.status.follow.get_or_insert_default();

    // Collect the paths that the folder watch has reported. Before its first report, anything may have changed.
    if let Some(report) = observations.folders {
        let is_first_report = follow.watch_cursor.is_empty() && report.problem.is_none();
        let mut changed_paths = report.read(&mut follow.watch_cursor);
        if is_first_report {
            changed_paths.push(ANYWHERE.to_owned());
        }
        merge(&mut follow.changed_prefixes, &changed_paths);
    }
    follow.watch = observations.folders.map(|report| match (&report.problem, &report.remark) {
        (Some(problem), _) => format!("only passes find changes, because {}", problem.message),
        (None, Some(remark)) => format!("the folders are watched; {remark}"),
        (None, None) => "the folders are watched".to_owned(),
    });

    // While polls replace passes, a changed listing starts a pass immediately, and any other trouble resumes the
    // passes.
    if let Some(polls) = follow.polls.as_mut().filter(|polls| polls.replace_passes) {
        if polls.fingerprint != observations.fingerprint {
            polls.replace_passes = false;
            follow.full_pass_time = Some(now);
        } else if !observations.is_in_order {
            resume_passes(operation, follow, now);
        }
        state.status.passes.next_time = state.status.passes.next_time.min(follow.full_pass_time);
    }
}

/// Stops polls from replacing passes, and schedules a full pass for the time of the next poll.
fn resume_passes(operation: &DataMigrate, follow: &mut FollowStatus, now: Timestamp) {
    let quiet = quiet_seconds(follow, now);
    let Some(polls) = follow.polls.as_mut().filter(|polls| polls.replace_passes) else { return };
    let pause = pace(operation, polls.pass_seconds).pause(quiet);
    let next = after(now, pause - quiet.saturating_sub(polls.quiet_seconds) % pause);
    polls.replace_passes = false;
    follow.full_pass_time = follow.full_pass_time.min(next);
}

/// Returns whether the next pass may begin now. For a follower, changes at the source can make it due early; the
/// changed paths are then handed to that pass. This also records in the status which changes have been seen.
pub(super) fn may_begin_pass(state: &mut State<'_>) -> bool {
    let operation = state.inputs.operation;
    let now = state.inputs.now;
    state.status.passes.next_time.take_if(|time| *time <= now);
    if !operation.follows() {
        return state.status.passes.next_time.is_none();
    }
    let observations = Observations::of(state);
    // A watch is assigned only after the first scan, so the wait for it counts from that scan.
    let first_scan_time = state
        .dataset_status
        .conditions
        .iter()
        .find(|condition| condition.kind == scanned::CONDITION)
        .map(|condition| condition.last_transition_time);
    let wait_start =
        operation.metadata.creation_timestamp.map(|created| created.max(first_scan_time.unwrap_or(created)));
    let may_await_watch = wait_start.is_some_and(|wait_start| seconds(wait_start, now) < WATCH_PATIENCE_SECONDS);
    let trigger_key = trigger_key_of(operation, &state.dataset_status);
    let listed_changes = state.dataset_status.scan.listed_changes;
    let status = &mut state.status;
    let follow = status.follow.get_or_insert_default();
    // Before the first pass, wait briefly for the first report of the folder watch.
    let is_watch_report_expected =
        observations.has_folders && observations.folders.is_none() && observations.silent_since.is_none();
    if may_await_watch && follow.passes == 0 && is_watch_report_expected {
        status.operation.wait("waiting until the dataset's folders are watched".to_owned());
        return false;
    }

    // Reported changes, rescans and spec edits end the pause. Changes that need a full listing wait until
    // `rested_time`.
    let needs_full_listing = follow.changed_prefixes == [ANYWHERE]
        || follow.copied_changes.is_none()
        || status.plan.as_ref().is_some_and(|plan| !plan.through.is_empty());
    let has_changed = !follow.changed_prefixes.is_empty() && (!needs_full_listing || follow.rested_time <= Some(now));
    if has_changed || follow.seen != trigger_key || follow.seen_changes != listed_changes {
        status.passes.next_time = None;
    }
    if follow.seen != trigger_key {
        follow.full_pass_time = None;
    }
    // The reports of an agent that needs an upgrade are not read, so the last pass's result no longer holds. One full
    // pass is due: another agent makes it, or the follower shows that it waits for the upgrade.
    let is_unchecked = |since: Timestamp| since <= now && follow.synced_time <= Some(since);
    if follow.failures == 0 && observations.outdated_since.is_some_and(is_unchecked) {
        status.passes.next_time = None;
        follow.full_pass_time = None;
    }
    follow.seen = trigger_key;
    follow.seen_changes = listed_changes;
    if status.passes.next_time.is_some() {
        return false;
    }

    // The pass is due: give it the changed paths, and remember the polls' fingerprint from before it.
    merge(&mut follow.pass_prefixes, &std::mem::take(&mut follow.changed_prefixes));
    if let Some(polls) = &mut follow.polls {
        polls.fingerprint = observations.fingerprint;
    }
    true
}

/// The path prefixes that a follower's next pass has to list; an empty list means a full listing. Returns `None` if the
/// operation is not a follower.
pub(super) fn changes(state: &State<'_>) -> Option<Follows> {
    let follow = state.status.follow.as_ref()?;
    let listed_changes = state.dataset_status.scan.listed_changes;

    // `copied` counts the source changes that earlier passes have copied. It is `None` if a full pass is due.
    let copied = if follow.full_pass_time > Some(state.inputs.now) { follow.copied_changes } else { None };
    let mut prefixes =
        copied.map(|copied| changes::prefixes(&state.dataset_status, copied, listed_changes)).unwrap_or_default();
    if !follow.pass_prefixes.is_empty() && (copied == Some(listed_changes) || !prefixes.is_empty()) {
        merge(&mut prefixes, &follow.pass_prefixes);
        prefixes.retain(|prefix| prefix != ANYWHERE);
    }
    Some(Follows { listed_changes, prefixes, is_watched: Observations::of(state).is_watched() })
}

/// Fails the operation, unless it is a follower that has already ended a pass. Such a follower records the failure and
/// tries again, because the cause may be temporary.
pub(super) fn fail_unless_begun(state: &mut State<'_>, reason: Reason, message: &str) -> Next {
    if state.status.follow.as_ref().is_some_and(|follow| follow.passes > 0) {
        end_pass(state, OperationPhase::Failed, reason, message)
    } else {
        state.fail(reason, message)
    }
}

/// Whether the pass that has just completed made no changes.
fn has_found_nothing(state: &State<'_>) -> bool {
    let status = &state.status;
    let mut changes = status.targets.iter().flat_map(|target| target.changes).chain(status.changes);
    changes.all(|changed| changed.is_empty())
        && state.inputs.operation.status.as_ref().is_some_and(|other| other.root == status.root)
}

/// Ends a pass. An ordinary operation finishes with this result, whereas a follower records it and schedules its next
/// pass.
pub(super) fn end_pass(state: &mut State<'_>, phase: OperationPhase, reason: Reason, message: &str) -> Next {
    let operation = state.inputs.operation;
    let now = state.inputs.now;
    if !operation.follows() {
        return state.finish(phase, reason, message);
    }
    let observations = Observations::of(state);
    let is_complete = phase == OperationPhase::Complete;
    let found_no_changes = is_complete && has_found_nothing(state);
    let status = &mut state.status;
    let pass = state.inputs.assigned.map(|(_, work)| work);
    // The source changes that the pass was given. They count as copied only if the pass is complete.
    let source_changes = if is_complete { pass.and_then(|pass| pass.follows()) } else { None };
    let start_time = pass.map(|pass| pass.assigned).or(status.passes.round_time.take()).unwrap_or(now);
    let pace = pace(operation, seconds(start_time, now));
    let follow = status.follow.get_or_insert_default();
    follow.passes += 1;
    follow.pass_prefixes.clear();
    if let Some(storage) = operation.target() {
        rules::record(follow, storage, &reason, status.changes, now);
    }

    // Show the result, with a remark if the folder watch has a problem.
    let has_watch_trouble = is_complete
        && observations.folders.is_some_and(|folders| folders.problem.is_some() || folders.remark.is_some());
    let remark = match &follow.watch {
        Some(watch) if has_watch_trouble => format!("; {watch}"),
        _ => String::new(),
    };
    status.operation.wait(format!("{message}{remark}"));
    let problem = if is_complete { None } else { Some((reason.clone(), message)) };
    status.operation.set_problem(problem, now);
    status.passes.unreadable.clear();
    if is_complete {
        follow.failures = 0;
        follow.synced_time = Some(start_time);
        // Until `rested_time`, reported changes start no full pass. Otherwise full passes could run back to back.
        follow.rested_time = after(now, pace.pass_seconds);
        status.operation.reason = Reason::Following;
    } else {
        follow.failures = follow.failures.saturating_add(1);
        follow.rested_time = after(now, Pace { interval_seconds: None, ..pace }.pause(0));
        status.operation.reason = reason.clone();
    }
    // Schedule the next full pass. Notifications can be lost, so a pass that lists only notified paths does not
    // postpone it.
    if source_changes.is_some_and(Follows::is_partial) && follow.full_pass_time.is_some() {
        if !found_no_changes {
            resume_passes(operation, follow, now);
            follow.polls = None;
            follow.was_notified = true;
        }
    } else if found_no_changes {
        follow.full_pass_time = after(now, rest_quietly(follow, pace, &observations, now));
    } else {
        // Do not back off after an incomplete pass: a few bad files must not delay the others.
        let earlier_failures = if reason == Reason::Incomplete { 0 } else { follow.failures.saturating_sub(1) };
        let [pause, longest_pause] = [pace.pause(0), pace.pause(0).max(MAX_PAUSE)].map(Duration::from_secs);
        follow.full_pass_time = now.checked_add(Backoff::new(pause, longest_pause).delay_after(earlier_failures)).ok();
        follow.quiet_time = Some(now);
        follow.polls = None;
        follow.was_notified = false;
    }
    follow.copied_changes = source_changes.map(|source_changes| source_changes.listed_changes);
    status.passes.next_time = follow.full_pass_time;
    status.passes.estimated = false;
    status.operation.scan = None;
    Next::Idle
}

/// Sets up polls after a full pass has found no changes. Returns the seconds until the next full pass.
fn rest_quietly(follow: &mut FollowStatus, pace: Pace, observations: &Observations<'_>, now: Timestamp) -> u64 {
    let quiet_seconds = seconds(*follow.quiet_time.get_or_insert(now), now);
    let pause = pace.pause(quiet_seconds);
    // Do not poll a source that keeps changing: that would only double its listings.
    if std::mem::take(&mut follow.was_notified) {
        return pause;
    }
    // Start new polls if listings have become much slower, because they would exceed the time limit of the old polls.
    follow.polls.take_if(|polls| observations.fingerprint.is_none() && pace.pass_seconds > 2 * polls.pass_seconds + 5);
    let new_polls =
        Polls { after_pass: follow.passes, quiet_seconds, pass_seconds: pace.pass_seconds, ..Polls::default() };
    let polls = follow.polls.get_or_insert(new_polls);
    polls.replace_passes =
        observations.is_in_order && polls.fingerprint.is_some() && polls.fingerprint == observations.fingerprint;
    if polls.replace_passes { pause_beside_polls(pause) } else { pause }
}

/// At the end of a step, updates a follower's idle cost in the plan, the charge for its polls, and its lag.
pub(super) fn conclude(state: &mut State<'_>) {
    let operation = state.inputs.operation;
    let now = state.inputs.now;

    // Estimate once what a month without changes costs.
    if operation.spec.follow.is_some() && state.status.plan.as_ref().is_some_and(|plan| plan.idle_month.is_none()) {
        let pause = pace(operation, 0).pause(u64::MAX);
        let idle_month = cost::idle_month(state, pause, pause_beside_polls(pause));
        state.status.plan.get_or_insert_default().idle_month = Some(idle_month);
    }
    if !operation.follows() || state.status.operation.phase.is_final() {
        return;
    }
    let observations = Observations::of(state);
    let follow = state.status.follow.get_or_insert_default();
    let seconds_without_change = quiet_seconds(follow, now);
    let poll_settings = follow.polls.as_ref().map(|polls| (pace(operation, polls.pass_seconds), polls.replace_passes));

    // The lag has a bound only if everything is copied, and a watch or polls would notice the next change.
    let has_copied_all = follow.failures == 0 && follow.changed_prefixes.is_empty() && follow.pass_prefixes.is_empty();
    let lag_bound = if !(has_copied_all && observations.is_in_order) {
        None
    } else if observations.is_watched() {
        Some(0)
    } else if let Some((pace, polls_replace_passes)) = poll_settings
        && polls_replace_passes
    {
        Some(pace.lag(seconds_without_change))
    } else {
        None
    };
    set_lag_bound(follow, lag_bound, observations.silent_since.unwrap_or(now));

    // When a pass or round begins, charge for the polls since the last one.
    let was_in_round = operation.status.as_ref().is_some_and(|status| status.passes.round_time.is_some());
    let begins_pass = state.charge.is_some();
    let begins_round = state.status.passes.round_time.is_some() && !was_in_round;
    if let Some(((pace, _), synced_time)) = poll_settings.zip(follow.synced_time)
        && (begins_pass || begins_round)
    {
        let pause = pace.pause(seconds_without_change);
        cost::charge_polls(state, seconds(synced_time, now).min(pause_beside_polls(pause)) / pause);
    }
    update_lag(operation, &mut state.status, now);
}

/// Sets the bound on the lag. If the lag is no longer bounded, it grows from the last bound, starting at the time when
/// the agents were last `heard` from.
fn set_lag_bound(follow: &mut FollowStatus, bound: Option<u64>, heard: Timestamp) {
    if let (Some(last), None) = (std::mem::replace(&mut follow.lag_bound_seconds, bound), bound) {
        follow.lag_time = heard.checked_sub(Duration::from_secs(last)).ok();
    }
}

/// Lets the lag of a paused follower grow, because no watches or polls run for it.
pub fn update_while_paused(operation: &DataMigrate, status: &mut DataMigrateStatus, now: Timestamp) {
    let follow = status.follow.get_or_insert_default();
    set_lag_bound(follow, None, now);
    resume_passes(operation, follow, now);
    if follow.polls.take().is_some() {
        status.passes.next_time = status.passes.next_time.min(follow.full_pass_time);
    }
    update_lag(operation, status, now);
}

/// Updates the stored lag if the status is being written anyway, or if the stored value has become too inaccurate.
fn update_lag(operation: &DataMigrate, status: &mut DataMigrateStatus, now: Timestamp) {
    let has_changed = operation.status.as_ref() != Some(status);
    let follow = status.follow.get_or_insert_default();
    let since = follow.synced_time.max(follow.lag_time).or(operation.metadata.creation_timestamp).unwrap_or(now);
    let lag = follow.lag_bound_seconds.unwrap_or_else(|| seconds(since, now));
    if has_changed || lag.abs_diff(follow.lag_seconds) >= watch::tolerance(lag) {
        follow.lag_seconds = lag;
    }
}
