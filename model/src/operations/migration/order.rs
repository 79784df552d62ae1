//! ③ Which DataMigrates of one dataset may run together, and which goes first.

use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, MigrateMode};

/// An unfinished DataMigrate of a dataset, as the dataset's other DataMigrates see it.
#[derive(Debug, Clone, Copy)]
pub struct Peer<'a> {
    pub migration: &'a DataMigrate,
    /// Whether one of its passes is under way.
    pub is_running: bool,
}

/// Whether two DataMigrates of one dataset must not run at the same time.
///
/// Syncs to different Storages may run together, and so may a sync and a new copy, or new copies at different targets.
/// An operation with several targets never conflicts, because its child operations wait instead.
fn conflict(one: &DataMigrate, other: &DataMigrate) -> bool {
    use MigrateMode::{Copy, Cutover, Move, Sync, Verify};
    if one.fans_out() || other.fans_out() || one.copies_beside(other) {
        return false;
    }
    let same_storage = one.target().zip(other.target()).is_none_or(|(one, other)| one == other);
    match (one.spec.mode, other.spec.mode) {
        // A cutover from a lost source is not queued behind syncs. Their passes stop for it, and it waits separately
        // for a pass over the copy that it chooses.
        (Cutover, Sync) if one.spec.action().replaces_lost_source() => false,
        (Sync, Copy | Move) | (Copy | Move, Sync) => false,
        (Sync, Sync | Verify | Cutover) | (Verify | Cutover, Sync) | (Verify, Verify) => same_storage,
        _ => true,
    }
}

/// The name of the operation that `waiting_operation` must wait for, if any.
///
/// `due_peers` has the dataset's operations whose dependencies are met, oldest first. Followers never end, so they let
/// other operations run between their passes.
pub fn earlier<'a>(waiting_operation: &DataMigrate, due_peers: &[Peer<'a>]) -> Option<&'a str> {
    if waiting_operation.spec.common.dry_run {
        return None;
    }
    let own_index = due_peers.iter().position(|peer| peer.migration.metadata.uid == waiting_operation.metadata.uid)?;
    let is_between_passes = |operation: &DataMigrate| {
        operation.spec.follow.is_none() && operation.status.as_ref().is_some_and(|status| status.passes.ended > 0)
    };
    // Running operations come first, then those between two passes, then one-time operations, and then the oldest.
    let rank = |index: usize| {
        let Peer { migration, is_running } = due_peers[index];
        (!is_running, !is_between_passes(migration), migration.spec.follow.is_some(), index)
    };
    let goes_first = |&index: &usize| {
        let Peer { migration: other, is_running } = due_peers[index];
        let is_idle_follower = other.spec.follow.is_some() && !is_running;
        !other.spec.common.dry_run
            && !is_idle_follower
            && rank(index) < rank(own_index)
            && conflict(waiting_operation, other)
    };
    let blocking_operation = due_peers[(0..due_peers.len()).find(goes_first)?].migration;
    Some(&blocking_operation.metadata.name)
}
