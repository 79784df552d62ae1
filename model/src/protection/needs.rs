//! ③ What each chosen copy needs next, and which one reads the sources.
//!
//! Invariants: no copy is brought to a version that is older than one it has, unless a user has made that the current one; earlier
//! versions are added to a copy's area, and leave its own files alone.

use jiff::{SignedDuration, Timestamp};

use super::context::{Need, State};
use super::{alarm, tasks};
use crate::features;
use crate::kinds::dataset::history::Version;
use crate::kinds::{Home, HomeState};
use crate::report::Problem;

/// Whether a chosen copy is up to date, and what it needs if it is not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncState {
    /// It has the accepted version, and all kept versions and restore points that can be read.
    Complete,
    Needs(Need),
    /// No other copy has anything better for it.
    AwaitsSources,
}

/// The versions that every copy is to keep, as far as they can be read. A drain also takes along what would leave with its copies.
pub(super) fn kept_versions(state: &State<'_>) -> Vec<Version> {
    let status = state.status();
    let is_moved = |version: &Version| state.drained().any(|home| home.supplies(version));
    let tagged = status.kept_versions().filter(|version| !version.tags.is_empty() || is_moved(version));
    let all = tagged.chain(status.restore_points());
    all.filter(|version| state.is_readable(version)).cloned().collect()
}

pub(super) fn sync_state(state: &State<'_>, storage: &str, accepted: Option<&Version>, kept: &[Version]) -> SyncState {
    let home = state.mirror(storage);
    let has_failed = state.task(storage).is_some_and(|task| task.failures > 0);
    let Some(accepted) = accepted else { return SyncState::AwaitsSources };
    // If a repair fails, a sync writes the files again.
    if home.is_some_and(|home| home.state == HomeState::Damaged && home.claim.conflict.is_none()) && !has_failed {
        return SyncState::Needs(Need::Verification);
    }
    let lacks = |version: &&Version| version.number != accepted.number && !home.is_some_and(|it| it.supplies(version));
    let mut lacking: Vec<&Version> = kept.iter().filter(lacks).collect();
    let is_ahead_of = |version: &Version| home.is_some_and(|home| is_ahead(state, home, version));
    if !can_import(state, storage) {
        // An older agent gets a tagged version only as the mirror's own files, so it takes them in order, before the accepted one.
        lacking.retain(|version| !version.tags.is_empty());
        let on_the_way = lacking.iter().find(|version| !is_ahead_of(version));
        if let Some(version) = on_the_way.filter(|_| !has_failed) {
            return SyncState::Needs(Need::Version(version.number));
        }
    }
    if home.is_some_and(|home| home.absence.is_none() && accepted.roots().any(|root| home.is_ready_with(root))) {
        lacking.first().map_or(SyncState::Complete, |version| SyncState::Needs(Need::Import(version.number)))
    } else if is_ahead_of(accepted) {
        SyncState::AwaitsSources
    } else {
        SyncState::Needs(Need::Version(accepted.number))
    }
}

fn can_import(state: &State<'_>, storage: &str) -> bool {
    let cluster = state.inputs.storages.get(storage).and_then(|it| state.inputs.clusters.get(&it.spec.cluster));
    cluster.is_none_or(|cluster| features::supports(cluster, features::KEPT_IMPORTS))
}

/// Whether a sync to `target` would take a copy back in time.
fn is_ahead(state: &State<'_>, home: &Home, target: &Version) -> bool {
    let status = state.status();
    if home.absence.as_ref().is_some_and(|absence| absence.is_missing()) {
        return false;
    }
    let own = status.version_of(&home.root);
    let has_later = own.is_some_and(|own| status.recency(own) > status.recency(target));
    // A pass has left the target behind and was interrupted. What it has written may be all that is left of those files.
    let has_moved_on = home.state == HomeState::Incomplete && home.supplies(target);
    let is_wanted_back = target.number == status.version && (status.rollback.is_some() || state.can_read_sources());
    has_later || (has_moved_on && !is_wanted_back)
}

/// The positions of the copies that may read the sources now. That is one, and only while the others need nothing of the accepted
/// version, so that they are whole whatever becomes of its pass.
pub(super) fn readers(
    state: &State<'_>,
    chosen: &[String],
    sync_states: &[SyncState],
    has_accepted: bool,
) -> Vec<usize> {
    let task = |at: usize| state.task(&chosen[at]);
    let present: Vec<usize> = (0..chosen.len()).filter(|at| !state.is_away(&chosen[*at])).collect();
    let is_failing = |at: usize| task(at).is_some_and(|task| task.failures > 0);
    let is_reading = |at: &&usize| task(**at).is_some_and(|task| task.reads_source && !tasks::is_faulty(task));
    // A new copy that has refused the sources takes the accepted version as soon as another copy can supply it.
    let has_better = |at: &usize| {
        matches!(sync_states[*at], SyncState::Needs(Need::Version(_))) && task(*at).is_some_and(alarm::has_refused)
    };
    if let Some(&reader) = present.iter().filter(|at| !has_better(at)).find(is_reading) {
        // A few bad files must not leave the others without any copy.
        let has_bad_files = !has_accepted && task(reader).is_some_and(|task| task.reason == Problem::INCOMPLETE);
        return if has_bad_files { present } else { vec![reader] };
    }
    if present.iter().any(|at| matches!(sync_states[*at], SyncState::Needs(_)) && !is_failing(*at)) {
        return Vec::new();
    }
    // An earlier version that cannot be imported must not stop new ones.
    let is_free = |at: &usize| !matches!(sync_states[*at], SyncState::Needs(Need::Version(_) | Need::Verification));
    // It is always the oldest, since one that was filled from a copy would write every file again.
    let since = |at: usize| state.mirror(&chosen[at]).and_then(|home| home.keeping.protected_time);
    let rank = |at: &usize| (is_failing(*at), since(*at).unwrap_or(Timestamp::MAX));
    Vec::from_iter(present.iter().copied().filter(is_free).min_by_key(rank))
}

/// Records that a copy lacks nothing any more, and forgets its failures.
pub(super) fn note_complete(state: &mut State<'_>, storage: &str) {
    let is_current = state.protection.version == state.status().version;
    if let Some(task) = state.protection.tasks.iter_mut().find(|task| task.storage == storage && !task.running) {
        task.runs = 0;
        if is_current && (task.reads_source || alarm::has_refused(task)) {
            tasks::forget_failures(task);
        }
    }
    let id = state.mirror(storage).map(Home::id);
    for home in state.status_mut().homes.iter_mut().filter(|home| Some(home.id()) == id) {
        home.keeping.protected_time.get_or_insert(home.verified_time);
    }
}

pub(super) fn is_verification_due(state: &mut State<'_>, storage: &str, every: SignedDuration) -> bool {
    let last = state.mirror(storage).and_then(|home| home.keeping.verified_time.max(home.keeping.protected_time));
    last.and_then(|time| time.checked_add(every).ok()).is_some_and(|time| state.has_passed(time))
}
