//! ③ Which DataMigrates of one dataset may run together, and which goes first.

use crate::kinds::{DataMigrate, MigrateMode};

/// Whether two operations must not run together. Mirrors in different Storages are independent, and so are a mirror and a
/// new copy, and new copies in different places. One with several targets leaves the waiting to its parts.
fn conflict(one: &DataMigrate, other: &DataMigrate) -> bool {
    use MigrateMode::{Copy, Cutover, Move, Sync, Verify};
    let same_storage = one.target().zip(other.target()).is_none_or(|(one, other)| one == other);
    match (one.spec.mode, other.spec.mode) {
        _ if one.fans_out() || other.fans_out() || one.copies_beside(other) => false,
        // The pass of a sync stops for it, and it waits for the one over the copy that it chooses.
        (Cutover, Sync) if one.spec.source_lost => false,
        (Sync, Copy | Move) | (Copy | Move, Sync) => false,
        (Sync, Sync | Verify | Cutover) | (Verify | Cutover, Sync) | (Verify, Verify) => same_storage,
        _ => true,
    }
}

/// The operation that `own` waits for. `due` has the dataset's operations whose dependencies are met, oldest first, each
/// with whether it has a pass under way. Followers never end, so they yield between their passes.
#[must_use]
pub fn earlier<'a>(own: &DataMigrate, due: &[(&'a DataMigrate, bool)]) -> Option<&'a str> {
    let position =
        due.iter().position(|(other, _)| other.metadata.uid == own.metadata.uid).filter(|_| !own.spec.dry_run)?;
    let is_between_passes =
        |it: &DataMigrate| it.spec.follow.is_none() && it.status.as_ref().is_some_and(|status| status.passes.ended > 0);
    let rank = |at: usize| (!due[at].1, !is_between_passes(due[at].0), due[at].0.spec.follow.is_some(), at);
    let goes_first = |&(at, &(other, is_running)): &(usize, &(&DataMigrate, bool))| {
        let is_idle_follower = other.spec.follow.is_some() && !is_running;
        !other.spec.dry_run && !is_idle_follower && rank(at) < rank(position) && conflict(own, other)
    };
    due.iter().enumerate().find(goes_first).map(|(_, (other, _))| other.metadata.name.as_str())
}
