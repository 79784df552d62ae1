//! ③⑧ A sync that follows its source: when its next pass is due, and its lag.
//!
//! Between passes it is Pending, so that it holds no slot, and each pass is queued and charged like an operation.

use jiff::{SignedDuration, Timestamp};

use super::context::{Next, State};
use super::rules;
use crate::backoff::Backoff;
use crate::dataset_controller::changes;
use crate::desired::Follows;
use crate::kinds::datamigrate::FOLLOWING;
use crate::kinds::{DataMigrate, DataMigrateStatus, DatasetStatus, OperationPhase};
use crate::report::Problem;

/// The bounds of the default pause between passes; the longer one also bounds the back-off after failures.
const MIN_PAUSE: SignedDuration = SignedDuration::from_secs(10);
const MAX_PAUSE: SignedDuration = SignedDuration::from_mins(10);
/// Each update of the lag is a write to the store.
const LAG_STEP_SECONDS: u64 = 10;

/// Changes with each rescan, cutover and edit, but not with the passes of other followers.
fn triggers(operation: &DataMigrate, known: &DatasetStatus) -> String {
    let DatasetStatus { observed_generation, rescan_handled, cutover, .. } = known;
    let cutover = cutover.as_ref().map_or("", |cutover| &cutover.storage);
    format!("{}/{observed_generation}/{rescan_handled}/{cutover}", operation.metadata.generation)
}

/// Whether the next pass may begin.
pub(super) fn is_due(state: &mut State<'_>) -> bool {
    let mut is_triggered = false;
    if state.inputs.operation.spec.follow.is_some() {
        let (seen, listed) = (triggers(state.inputs.operation, &state.known), state.known.listed_changes);
        let follow = state.status.follow.get_or_insert_default();
        is_triggered = follow.seen != seen || follow.seen_changes != listed;
        follow.full_pass_time.take_if(|_| follow.seen != seen);
        (follow.seen, follow.seen_changes) = (seen, listed);
    }
    state.status.passes.next_time.take_if(|time| is_triggered || *time <= state.inputs.now);
    state.status.passes.next_time.is_none()
}

/// What a follower's next pass has to list.
pub(super) fn changes(state: &State<'_>) -> Option<Follows> {
    let (follow, listed_changes) = (state.status.follow.as_ref()?, state.known.listed_changes);
    let copied = follow.copied_changes.filter(|_| follow.full_pass_time > Some(state.inputs.now));
    let prefixes = copied.map(|copied| changes::prefixes(&state.known, copied, listed_changes)).unwrap_or_default();
    Some(Follows { listed_changes, prefixes })
}

/// Fails the operation, unless it has been following: the cause may go away again.
pub(super) fn fail_unless_begun(state: &mut State<'_>, reason: &str, message: &str) -> Next {
    if state.status.follow.as_ref().is_some_and(|follow| follow.passes > 0) {
        end_pass(state, OperationPhase::Failed, reason, message)
    } else {
        state.fail(reason, message)
    }
}

/// Ends the operation with the result of a pass, unless it follows its source.
pub(super) fn end_pass(state: &mut State<'_>, phase: OperationPhase, reason: &str, message: &str) -> Next {
    let Some(settings) = state.inputs.operation.spec.follow else { return state.finish(phase, reason, message) };
    let (now, status) = (state.inputs.now, &mut state.status);
    let pass = state.inputs.assigned.and_then(|(_, work)| work.pass.as_ref());
    let follows = pass.and_then(|pass| pass.follows.as_ref()).filter(|_| phase == OperationPhase::Complete);
    let began = pass.map(|pass| pass.assigned).or(status.passes.round_time.take()).unwrap_or(now);
    let pause = match settings.interval_seconds {
        Some(seconds) => SignedDuration::from_secs(seconds.into()),
        None => now.duration_since(began).saturating_mul(5).clamp(MIN_PAUSE, MAX_PAUSE),
    };
    let follow = status.follow.get_or_insert_default();
    follow.passes += 1;
    if let Some(storage) = state.inputs.operation.target() {
        rules::record(follow, storage, reason, status.changes, now);
    }
    status.operation.wait(message.to_owned());
    status.operation.set_problem((phase != OperationPhase::Complete).then_some((reason, message)), now);
    status.passes.unreadable.clear();
    if phase == OperationPhase::Complete {
        (follow.failures, follow.synced_time) = (0, Some(began));
        FOLLOWING.clone_into(&mut status.operation.reason);
    } else {
        follow.failures = follow.failures.saturating_add(1);
        reason.clone_into(&mut status.operation.reason);
    }
    // A few bad files must not slow down the others.
    let earlier = if reason == Problem::INCOMPLETE { 0 } else { follow.failures.saturating_sub(1) };
    let backoff = Backoff::new(pause.unsigned_abs(), MAX_PAUSE.max(pause).unsigned_abs());
    let rested = now.checked_add(backoff.delay_after(earlier)).ok();
    // Notifications can be lost, so their passes do not postpone the full one.
    follow.full_pass_time = follow.full_pass_time.filter(|_| follows.is_some_and(Follows::is_partial)).or(rested);
    follow.copied_changes = follows.map(|follows| follows.listed_changes);
    status.passes.next_time = follow.full_pass_time;
    (status.passes.estimated, status.operation.scan) = (false, None);
    Next::Idle
}

/// Updates the lag if the status is written anyway, or has fallen too far behind.
pub fn update_lag(operation: &DataMigrate, status: &mut DataMigrateStatus, now: Timestamp) {
    if status.operation.phase.is_final() {
        return;
    }
    let has_changed = operation.status.as_ref() != Some(status);
    let follow = status.follow.get_or_insert_default();
    let since = follow.synced_time.or(operation.metadata.creation_timestamp).unwrap_or(now);
    let lag = now.duration_since(since).as_secs().max(0).unsigned_abs();
    if has_changed || lag.abs_diff(follow.lag_seconds) >= LAG_STEP_SECONDS.max(lag / 10) {
        follow.lag_seconds = lag;
    }
}
