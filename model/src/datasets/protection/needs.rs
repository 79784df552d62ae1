//! ③ Decides which operation each chosen copy needs next, and which copy is synced from the sources.
//!
//! Invariants: no copy is synced to an older version than it has, unless a user has made the older version current;
//! earlier versions are added to a copy's area, which leaves the copy's own files unchanged.

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::{CopyState, DatasetCopy};
use fluvial_kinds::uri::Uri;
use jiff::{SignedDuration, Timestamp};

use super::context::{Need, State};
use super::{alarm, tasks};

/// Whether a chosen copy is up to date, and what it needs if it is not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncState {
    /// The copy has the accepted version, and all kept versions and restore points that can be read.
    Complete,
    Needs(Need),
    /// No other copy has a newer version to offer, so only a sync from the sources can update this copy.
    AwaitsSources,
}

/// The versions that every copy must keep, if they can still be read: tagged versions and the restore points of rules.
/// During a drain, this includes the other restore points and the versions in use that the drained copies hold.
pub(super) fn kept_versions(state: &State<'_>) -> Vec<Version> {
    let status = state.status();
    let is_moved = |version: &Version| state.drained().any(|copy| copy.supplies(version));
    let tagged = status.kept_versions().filter(|version| !version.tags.is_empty() || is_moved(version));
    let all = tagged.chain(status.restore_points().filter(|version| version.is_protected() || is_moved(version)));
    all.filter(|version| state.is_readable(version)).cloned().collect()
}

/// Compares the copy in `storage` with the accepted and the kept versions, and returns what the copy needs next.
/// `protected_since` is when the oldest of the dataset's rules was created.
pub(super) fn sync_state(
    state: &State<'_>,
    storage: &str,
    accepted_version: Option<&Version>,
    kept_versions: &[Version],
    protected_since: Option<Timestamp>,
) -> SyncState {
    let copy = state.mirror(storage);
    let has_failed = state.task(storage).is_some_and(|task| task.failures > 0);
    let Some(accepted_version) = accepted_version else { return SyncState::AwaitsSources };
    // A damaged copy is repaired by a verification. If that fails, a sync writes the files again.
    if copy.is_some_and(|copy| copy.state == CopyState::Damaged && copy.claim.conflict.is_none()) && !has_failed {
        return SyncState::Needs(Need::Verification);
    }

    // Find the first kept version that the copy lacks.
    let is_missing = |version: &&Version| {
        version.number != accepted_version.number && !copy.is_some_and(|copy| copy.supplies(version))
    };
    let missing_version = kept_versions.iter().find(is_missing);
    // A copy that is older than the rule may have lost files unnoticed. If the sources can refill it, it counts as up
    // to date only after a pass has checked it.
    let is_unwatched = |copy: &DatasetCopy| {
        copy.rule.is_empty() && copy.keeping.protected_time.is_none() && Some(copy.verified_time) < protected_since
    };
    let can_refill = accepted_version.number == state.status().version && state.can_read_sources();
    let is_trusted = |copy: &DatasetCopy| copy.outage.is_none() && !(can_refill && is_unwatched(copy));
    if copy.is_some_and(|copy| is_trusted(copy) && accepted_version.roots().any(|root| copy.is_ready_with(root))) {
        missing_version.map_or(SyncState::Complete, |version| SyncState::Needs(Need::Import(version.number)))
    } else if copy.is_some_and(|copy| is_ahead(state, copy, accepted_version)) {
        SyncState::AwaitsSources
    } else {
        SyncState::Needs(Need::Version(accepted_version.number))
    }
}

/// Whether a copy is newer than the version `target`, so that a sync to `target` would discard later data.
fn is_ahead(state: &State<'_>, copy: &DatasetCopy, target: &Version) -> bool {
    let status = state.status();
    if copy.outage.as_ref().is_some_and(|outage| outage.is_missing()) {
        return false;
    }
    let copy_version = status.version_of(&copy.root);
    let has_later = copy_version.is_some_and(|version| status.recency(version) > status.recency(target));
    // An interrupted pass has begun to replace the target version. The files that it wrote may exist nowhere else.
    let has_moved_on = copy.state == CopyState::Incomplete && copy.supplies(target);
    let is_wanted_back = target.number == status.version && (status.rollback.is_some() || state.can_read_sources());
    has_later || (has_moved_on && !is_wanted_back)
}

/// The indexes in `chosen_storages` of the copies that may be synced from the sources now.
///
/// Normally this is one copy, and only while no other copy is still catching up with the accepted version. The other
/// copies then stay complete even if the sync fails.
pub(super) fn readers(
    state: &State<'_>,
    chosen_storages: &[String],
    sync_states: &[SyncState],
    has_accepted: bool,
) -> Vec<usize> {
    let task = |index: usize| state.task(&chosen_storages[index]);
    let reachable_indexes: Vec<usize> =
        (0..chosen_storages.len()).filter(|index| !state.is_away(&chosen_storages[*index])).collect();
    let is_failing = |index: usize| task(index).is_some_and(|task| task.failures > 0);
    let is_reading = |index: &&usize| task(**index).is_some_and(|task| task.reads_source && !tasks::is_faulty(task));
    // If a copy's sync from the sources refused a change as likely damage, the copy stops reading the sources as soon
    // as another copy can supply the accepted version.
    let should_stop_reading = |index: &usize| {
        matches!(sync_states[*index], SyncState::Needs(Need::Version(_)))
            && task(*index).is_some_and(alarm::has_refused)
    };
    // A copy that already reads the sources goes on doing so.
    if let Some(&reader) = reachable_indexes.iter().filter(|index| !should_stop_reading(index)).find(is_reading) {
        // If a few unreadable files keep the first version from completing, all copies read the sources. Otherwise the
        // other Storages would get nothing.
        let has_bad_files = !has_accepted && task(reader).is_some_and(|task| task.reason == Reason::Incomplete);
        return if has_bad_files { reachable_indexes } else { vec![reader] };
    }
    // Wait until the other copies have caught up, unless their operations are failing.
    if reachable_indexes.iter().any(|index| matches!(sync_states[*index], SyncState::Needs(_)) && !is_failing(*index)) {
        return Vec::new();
    }
    // A copy whose import of an earlier version keeps failing may still read the sources, so that new versions are not
    // blocked.
    let may_read_sources =
        |index: &usize| !matches!(sync_states[*index], SyncState::Needs(Need::Version(_) | Need::Verification));
    // Among otherwise equal copies, the one that has been protected longest reads the sources. The others were filled
    // from another copy, and a sync from the sources would write all their files again.
    let protected_since =
        |index: usize| state.mirror(&chosen_storages[index]).and_then(|copy| copy.keeping.protected_time);
    let rank = |index: &usize| {
        (
            is_failing(*index),
            loses_attributes(state, &chosen_storages[*index]),
            protected_since(*index).unwrap_or(Timestamp::MAX),
        )
    };
    Vec::from_iter(reachable_indexes.iter().copied().filter(may_read_sources).min_by_key(rank))
}

/// Whether a copy in this Storage would lose the content types, metadata and tags of the dataset's objects, because the
/// Storage is not an object store.
fn loses_attributes(state: &State<'_>, storage: &str) -> bool {
    let uri = state.inputs.storages.get(storage).and_then(|storage| Uri::parse(&storage.spec.uri).ok());
    state.dataset.has_object_attributes() && !uri.is_some_and(|uri| uri.is_object_store())
}

/// Records that a copy is complete, and clears the failures of its task that no longer matter.
pub(super) fn note_complete(state: &mut State<'_>, storage: &str) {
    let is_current = state.protection.version == state.status().version;
    if let Some(task) = state.protection.tasks.iter_mut().find(|task| task.storage == storage && !task.running) {
        task.runs = 0;
        if is_current && (task.reads_source || alarm::has_refused(task)) {
            tasks::forget_failures(task);
        }
    }
    let id = state.mirror(storage).map(DatasetCopy::id);
    for copy in state.status_mut().homes.iter_mut().filter(|copy| Some(copy.id()) == id) {
        copy.keeping.protected_time.get_or_insert(copy.verified_time);
    }
}

/// Whether `every` has passed since a copy was last verified, or since its protection began. If not, a reconcile is
/// scheduled for that time.
pub(super) fn is_verification_due(state: &mut State<'_>, storage: &str, every: SignedDuration) -> bool {
    let last = state.mirror(storage).and_then(|copy| copy.keeping.verified_time.max(copy.keeping.protected_time));
    last.and_then(|time| time.checked_add(every).ok()).is_some_and(|time| state.has_passed(time))
}
