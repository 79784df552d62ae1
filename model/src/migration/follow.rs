//! ③⑧ A sync that follows its source: when its next pass is due, and its lag.
//!
//! Between passes it is Pending, so that it holds no slot, and each pass is queued and charged like an operation. Once passes
//! find nothing, agents poll both ends instead, which writes nothing to the store.
//!
//! Invariants: polls replace passes only while they report the fingerprint that they had before and after a full pass that found
//! nothing; whenever a watch or a poll is missing or fails, passes go on as without it.

mod cost;
mod outlook;

use std::time::Duration;

use jiff::Timestamp;

use self::outlook::Outlook;
use super::context::{Next, State};
use super::rules;
use crate::backoff::Backoff;
use crate::dataset_controller::changes;
use crate::desired::Follows;
use crate::kinds::datamigrate::{FOLLOWING, FollowStatus, Polls};
use crate::kinds::dataset::scanned;
use crate::kinds::{DataMigrate, DataMigrateStatus, DatasetStatus, OperationPhase};
use crate::report::Problem;
use crate::watch::{self, ANYWHERE, MAX_PAUSE, Pace, prefixes};

/// How long the first pass waits for the watch. What changes before that begins needs another full pass.
const WATCH_PATIENCE_SECONDS: u64 = 15;

fn seconds(from: Timestamp, to: Timestamp) -> u64 {
    to.duration_since(from).as_secs().max(0).unsigned_abs()
}

fn after(time: Timestamp, seconds: u64) -> Option<Timestamp> {
    time.checked_add(Duration::from_secs(seconds)).ok()
}

fn pace(operation: &DataMigrate, pass_seconds: u64) -> Pace {
    Pace { interval_seconds: operation.spec.follow.and_then(|follow| follow.interval_seconds), pass_seconds }
}

fn quiet_seconds(follow: &FollowStatus, now: Timestamp) -> u64 {
    follow.quiet_time.map_or(0, |since| seconds(since, now))
}

/// The pause between the passes that go on beside polls, to keep the times in the catalog recent and to charge the polls.
fn pause_beside_polls(pause: u64) -> u64 {
    6 * pause.max(MAX_PAUSE)
}

fn merge(known: &mut Vec<String>, more: &[String]) {
    *known = prefixes::bounded(known.iter().chain(more).map(String::as_str));
}

/// Changes with each rescan, cutover and edit, but not with the passes of other followers.
fn triggers(operation: &DataMigrate, known: &DatasetStatus) -> String {
    let DatasetStatus { observed_generation, rescan_handled, cutover, .. } = known;
    let cutover = cutover.as_ref().map_or("", |cutover| &cutover.storage);
    format!("{}/{observed_generation}/{rescan_handled}/{cutover}", operation.metadata.generation)
}

/// Takes in the reports of watches and polls, at the start of a step.
pub(super) fn observe(state: &mut State<'_>) {
    let (operation, now) = (state.inputs.operation, state.inputs.now);
    if !operation.follows() || state.status.operation.phase.is_final() {
        return;
    }
    let outlook = Outlook::of(state);
    let follow = state.status.follow.get_or_insert_default();
    if let Some(report) = outlook.folders {
        let is_first = follow.watch_cursor.is_empty() && report.problem.is_none();
        let mut changed = report.read(&mut follow.watch_cursor);
        changed.extend(is_first.then(|| ANYWHERE.to_owned()));
        merge(&mut follow.changed_prefixes, &changed);
    }
    follow.watch = outlook.folders.map(|report| match (&report.problem, &report.remark) {
        (Some(problem), _) => format!("only passes find changes, because {}", problem.message),
        (None, Some(remark)) => format!("the folders are watched; {remark}"),
        (None, None) => "the folders are watched".to_owned(),
    });
    if let Some(polls) = follow.polls.as_mut().filter(|polls| polls.replace_passes) {
        if polls.fingerprint != outlook.fingerprint {
            (polls.replace_passes, follow.full_pass_time) = (false, Some(now));
        } else if !outlook.is_in_order {
            resume_passes(operation, follow, now);
        }
        state.status.passes.next_time = state.status.passes.next_time.min(follow.full_pass_time);
    }
}

/// Has a full pass made when the next poll would be.
fn resume_passes(operation: &DataMigrate, follow: &mut FollowStatus, now: Timestamp) {
    let quiet = quiet_seconds(follow, now);
    let Some(polls) = follow.polls.as_mut().filter(|polls| polls.replace_passes) else { return };
    let pause = pace(operation, polls.pass_seconds).pause(quiet);
    let next = after(now, pause - quiet.saturating_sub(polls.quiet_seconds) % pause);
    (polls.replace_passes, follow.full_pass_time) = (false, follow.full_pass_time.min(next));
}

/// Whether the next pass may begin.
pub(super) fn is_due(state: &mut State<'_>) -> bool {
    let (operation, now) = (state.inputs.operation, state.inputs.now);
    state.status.passes.next_time.take_if(|time| *time <= now);
    if !operation.follows() {
        return state.status.passes.next_time.is_none();
    }
    let outlook = Outlook::of(state);
    // A watch is assigned only once the first scan has ended.
    let scanned =
        state.known.conditions.iter().find(|it| it.kind == scanned::CONDITION).map(|it| it.last_transition_time);
    let since = operation.metadata.creation_timestamp.map(|created| created.max(scanned.unwrap_or(created)));
    let is_new = since.is_some_and(|it| seconds(it, now) < WATCH_PATIENCE_SECONDS);
    let (seen, listed) = (triggers(operation, &state.known), state.known.listed_changes);
    let status = &mut state.status;
    let follow = status.follow.get_or_insert_default();
    if is_new
        && follow.passes == 0
        && outlook.has_folders
        && outlook.folders.is_none()
        && outlook.silent_since.is_none()
    {
        status.operation.wait("waiting until the dataset's folders are watched".to_owned());
        return false;
    }
    let lists_all = follow.changed_prefixes == [ANYWHERE]
        || follow.copied_changes.is_none()
        || status.plan.as_ref().is_some_and(|plan| !plan.through.is_empty());
    let has_changed = !follow.changed_prefixes.is_empty() && (!lists_all || follow.rested_time <= Some(now));
    status.passes.next_time.take_if(|_| has_changed || follow.seen != seen || follow.seen_changes != listed);
    follow.full_pass_time.take_if(|_| follow.seen != seen);
    (follow.seen, follow.seen_changes) = (seen, listed);
    if status.passes.next_time.is_some() {
        return false;
    }
    merge(&mut follow.pass_prefixes, &std::mem::take(&mut follow.changed_prefixes));
    if let Some(polls) = &mut follow.polls {
        polls.fingerprint = outlook.fingerprint;
    }
    true
}

/// What a follower's next pass has to list.
pub(super) fn changes(state: &State<'_>) -> Option<Follows> {
    let (follow, listed_changes) = (state.status.follow.as_ref()?, state.known.listed_changes);
    let copied = follow.copied_changes.filter(|_| follow.full_pass_time > Some(state.inputs.now));
    let mut prefixes = copied.map(|copied| changes::prefixes(&state.known, copied, listed_changes)).unwrap_or_default();
    if !follow.pass_prefixes.is_empty() && (copied == Some(listed_changes) || !prefixes.is_empty()) {
        merge(&mut prefixes, &follow.pass_prefixes);
        prefixes.retain(|prefix| prefix != ANYWHERE);
    }
    Some(Follows { listed_changes, prefixes, is_watched: Outlook::of(state).is_watched() })
}

/// Fails the operation, unless it has been following: the cause may go away again.
pub(super) fn fail_unless_begun(state: &mut State<'_>, reason: &str, message: &str) -> Next {
    if state.status.follow.as_ref().is_some_and(|follow| follow.passes > 0) {
        end_pass(state, OperationPhase::Failed, reason, message)
    } else {
        state.fail(reason, message)
    }
}

/// Whether the pass that has just been completed has left everything as it was.
fn has_found_nothing(state: &State<'_>) -> bool {
    let status = &state.status;
    let mut changes = status.targets.iter().flat_map(|target| target.changes).chain(status.changes);
    changes.all(|it| it.is_empty()) && state.inputs.operation.status.as_ref().is_some_and(|it| it.root == status.root)
}

/// Ends the operation with the result of a pass, unless it follows its source.
pub(super) fn end_pass(state: &mut State<'_>, phase: OperationPhase, reason: &str, message: &str) -> Next {
    let (operation, now) = (state.inputs.operation, state.inputs.now);
    if !operation.follows() {
        return state.finish(phase, reason, message);
    }
    let (outlook, is_complete) = (Outlook::of(state), phase == OperationPhase::Complete);
    let is_quiet = is_complete && has_found_nothing(state);
    let status = &mut state.status;
    let pass = state.inputs.assigned.and_then(|(_, work)| work.pass.as_ref());
    let follows = pass.and_then(|pass| pass.follows.as_ref()).filter(|_| is_complete);
    let began = pass.map(|pass| pass.assigned).or(status.passes.round_time.take()).unwrap_or(now);
    let pace = pace(operation, seconds(began, now));
    let follow = status.follow.get_or_insert_default();
    follow.passes += 1;
    follow.pass_prefixes.clear();
    if let Some(storage) = operation.target() {
        rules::record(follow, storage, reason, status.changes, now);
    }
    let fell_back = is_complete && outlook.folders.is_some_and(|it| it.problem.is_some() || it.remark.is_some());
    let remark = follow.watch.as_ref().filter(|_| fell_back).map(|watch| format!("; {watch}")).unwrap_or_default();
    status.operation.wait(format!("{message}{remark}"));
    status.operation.set_problem((!is_complete).then_some((reason, message)), now);
    status.passes.unreadable.clear();
    if is_complete {
        (follow.failures, follow.synced_time) = (0, Some(began));
        follow.rested_time = after(now, pace.pass_seconds);
        FOLLOWING.clone_into(&mut status.operation.reason);
    } else {
        follow.failures = follow.failures.saturating_add(1);
        follow.rested_time = after(now, Pace { interval_seconds: None, ..pace }.pause(0));
        reason.clone_into(&mut status.operation.reason);
    }
    // Notifications can be lost, so their passes do not postpone the full one.
    if follows.is_some_and(Follows::is_partial) && follow.full_pass_time.is_some() {
        if !is_quiet {
            resume_passes(operation, follow, now);
            (follow.polls, follow.was_notified) = (None, true);
        }
    } else if is_quiet {
        follow.full_pass_time = after(now, rest_quietly(follow, pace, &outlook, now));
    } else {
        // A few bad files must not slow down the others.
        let earlier = if reason == Problem::INCOMPLETE { 0 } else { follow.failures.saturating_sub(1) };
        let [pause, longest] = [pace.pause(0), pace.pause(0).max(MAX_PAUSE)].map(Duration::from_secs);
        follow.full_pass_time = now.checked_add(Backoff::new(pause, longest).delay_after(earlier)).ok();
        (follow.quiet_time, follow.polls, follow.was_notified) = (Some(now), None, false);
    }
    follow.copied_changes = follows.map(|follows| follows.listed_changes);
    status.passes.next_time = follow.full_pass_time;
    (status.passes.estimated, status.operation.scan) = (false, None);
    Next::Idle
}

/// Turns to polls after a full pass has found nothing. Returns the seconds until the next one.
fn rest_quietly(follow: &mut FollowStatus, pace: Pace, outlook: &Outlook<'_>, now: Timestamp) -> u64 {
    let quiet_seconds = seconds(*follow.quiet_time.get_or_insert(now), now);
    let pause = pace.pause(quiet_seconds);
    // Polls of a source that keeps changing would only double its listings.
    if std::mem::take(&mut follow.was_notified) {
        return pause;
    }
    // Listings that have become slower would exceed the time limit of each poll.
    follow.polls.take_if(|polls| outlook.fingerprint.is_none() && pace.pass_seconds > 2 * polls.pass_seconds + 5);
    let new = Polls { after_pass: follow.passes, quiet_seconds, pass_seconds: pace.pass_seconds, ..Polls::default() };
    let polls = follow.polls.get_or_insert(new);
    polls.replace_passes =
        outlook.is_in_order && polls.fingerprint.is_some() && polls.fingerprint == outlook.fingerprint;
    if polls.replace_passes { pause_beside_polls(pause) } else { pause }
}

/// Completes the plan, the charge and the lag, at the end of a step.
pub(super) fn conclude(state: &mut State<'_>) {
    let (operation, now) = (state.inputs.operation, state.inputs.now);
    if operation.spec.follow.is_some() && state.status.plan.as_ref().is_some_and(|plan| plan.idle_month.is_none()) {
        let pause = pace(operation, 0).pause(u64::MAX);
        let month = cost::idle_month(state, pause, pause_beside_polls(pause));
        state.status.plan.get_or_insert_default().idle_month = Some(month);
    }
    if !operation.follows() || state.status.operation.phase.is_final() {
        return;
    }
    let outlook = Outlook::of(state);
    let follow = state.status.follow.get_or_insert_default();
    let quiet = quiet_seconds(follow, now);
    let polls = follow.polls.as_ref().map(|polls| (pace(operation, polls.pass_seconds), polls.replace_passes));
    let has_all = follow.failures == 0 && follow.changed_prefixes.is_empty() && follow.pass_prefixes.is_empty();
    let bound = match polls {
        _ if !(has_all && outlook.is_in_order) => None,
        _ if outlook.is_watched() => Some(0),
        Some((pace, true)) => Some(pace.lag(quiet)),
        _ => None,
    };
    set_lag_bound(follow, bound, outlook.silent_since.unwrap_or(now));
    let was_in_round = operation.status.as_ref().is_some_and(|status| status.passes.round_time.is_some());
    if let Some(((pace, _), since)) = polls.zip(follow.synced_time)
        && (state.charge.is_some() || (state.status.passes.round_time.is_some() && !was_in_round))
    {
        let pause = pace.pause(quiet);
        cost::charge_polls(state, seconds(since, now).min(pause_beside_polls(pause)) / pause);
    }
    update_lag(operation, &mut state.status, now);
}

/// A lag that is no longer bounded grows from what it was when the agents were last `heard`.
fn set_lag_bound(follow: &mut FollowStatus, bound: Option<u64>, heard: Timestamp) {
    if let (Some(last), None) = (std::mem::replace(&mut follow.lag_bound_seconds, bound), bound) {
        follow.lag_time = heard.checked_sub(Duration::from_secs(last)).ok();
    }
}

/// Lets the lag of a paused follower grow: nothing is watched or polled for it.
pub fn update_while_paused(operation: &DataMigrate, status: &mut DataMigrateStatus, now: Timestamp) {
    let follow = status.follow.get_or_insert_default();
    set_lag_bound(follow, None, now);
    resume_passes(operation, follow, now);
    if follow.polls.take().is_some() {
        status.passes.next_time = status.passes.next_time.min(follow.full_pass_time);
    }
    update_lag(operation, status, now);
}

/// Updates the lag if the status is written anyway, or has fallen too far behind.
fn update_lag(operation: &DataMigrate, status: &mut DataMigrateStatus, now: Timestamp) {
    let has_changed = operation.status.as_ref() != Some(status);
    let follow = status.follow.get_or_insert_default();
    let since = follow.synced_time.max(follow.lag_time).or(operation.metadata.creation_timestamp).unwrap_or(now);
    let lag = follow.lag_bound_seconds.unwrap_or_else(|| seconds(since, now));
    if has_changed || lag.abs_diff(follow.lag_seconds) >= watch::tolerance(lag) {
        follow.lag_seconds = lag;
    }
}
