//! ③ Has a mirror inherit the kept files and the restore points of the copy that a deleted dataset or another fleet has
//! left at its path. Otherwise nothing could restore those files, and nothing would remove them.
//!
//! The agent finds that copy when it checks the claim, stops, and reports the copy's description. The pass then starts
//! again with the inherited versions.
//!
//! Invariant: two copies of one fleet never share a directory of kept files.

use fluvial_base::copies::claim::Predecessor;
use fluvial_kinds::kinds::data::dataset::history::{Cause, KeptFor, RestorePoint, Version};
use fluvial_kinds::kinds::data::dataset::{CopyState, DatasetCopy};

use super::context::{Next, State};
use super::protection;
use crate::copies::description::Description;
use crate::copies::kept;
use crate::copies::overlaps::Role;
use crate::copies::versions::restore_points;
use crate::protocol::desired::MigrateWork;

/// Inherits what a pass has found at its target, and starts the pass again.
pub(super) fn resume(state: &mut State<'_>, cluster: &str, mut work: MigrateWork, predecessor: &Predecessor) -> Next {
    let description = predecessor.description.as_deref().and_then(|text| serde_json::from_str(text).ok());
    if let Some(description) = description.and_then(|found| Description::checked_except_path(found).ok())
        && may_inherit(state, &work, &description)
    {
        inherit(state, &work, &description);
        protection::begin(state, &mut work);
    }
    if let Some(copy) = state.home_of(&work) {
        copy.claim.predecessor.clone_from(&predecessor.id);
    }
    for (_, token) in work.preconditions.iter_mut().flat_map(|preconditions| &mut preconditions.claim) {
        token.known_predecessor = Some(predecessor.id.clone());
    }
    // A higher pass number makes the agent start the pass anew.
    work.pass_number += 1;
    Next::Assign(cluster.to_owned(), Box::new(work))
}

/// Whether a mirror cannot have set any file aside yet.
fn has_empty_area(copy: &DatasetCopy) -> bool {
    (copy.root.is_empty() || copy.state == CopyState::Ready)
        && copy.kept_bytes == 0
        && copy.kept.iter().all(|root| *root == copy.root)
}

/// Whether the pass's mirror may use the described copy's directory of kept files. It must not give up one of its own,
/// and the described copy must not belong to a dataset that this fleet still has.
fn may_inherit(state: &mut State<'_>, work: &MigrateWork, description: &Description) -> bool {
    let dataset = &work.dataset;
    let is_in_use = state.inputs.registry.occupants.iter().any(|other| {
        other.role == Role::Copy
            && other.endpoint.uri == work.target.uri
            && other.name == description.name
            && !other.is_of(&dataset.namespace, &dataset.name)
    });
    let can_switch = |copy: &DatasetCopy| has_empty_area(copy) || kept::area_name(copy) == description.copy.area;
    description.namespace == dataset.namespace
        && !is_in_use
        && !is_of_neighbour(state, description)
        && state.home_of(work).is_some_and(|copy| can_switch(copy))
}

fn has_same_sources(state: &State<'_>, description: &Description) -> bool {
    state.inputs.dataset.is_some_and(|dataset| description.has_sources_of(&dataset.spec))
}

/// Whether the described copy is that of another source in the same directory, and must be left to that source.
///
/// A whole Storage has room for only one description. A sync inherits that one, unless it would remove the kept files.
fn is_of_neighbour(state: &State<'_>, description: &Description) -> bool {
    let spec = &state.inputs.operation.spec;
    let is_carried_on = description.copy.path.is_empty() && state.action.mirror().keep_seconds > 0;
    spec.no_delete && !spec.take_over && !has_same_sources(state, description) && !is_carried_on
}

/// Makes restore points of all versions that the described copy has, and records them in the pass's mirror.
///
/// A restore point keeps its time. Any other version, such as the last one or a tagged one, is kept as if this sync had
/// replaced it.
fn inherit(state: &mut State<'_>, work: &MigrateWork, description: &Description) {
    let now = state.inputs.now;
    let keep_seconds = state.action.mirror().keep_seconds;
    let has_same_sources = has_same_sources(state, description);
    let roots = description.roots();
    let mut versions = Vec::from_iter(description.versions.iter().filter(|version| roots.contains(&version.root)));
    versions.sort_by_key(|version| version.changed_time());
    for version in versions {
        let is_running = |point: &RestorePoint| {
            version.tags.is_empty()
                && version.root != description.copy.root
                && point.superseded_time.is_some_and(|time| time <= now)
        };
        let mut point = version.restore_point.filter(is_running).unwrap_or(RestorePoint {
            protected_time: version.changed_time(),
            superseded_time: Some(now),
            keep_seconds,
            ..RestorePoint::default()
        });
        if point.kept_for.is_rule() {
            point.kept_for = KeptFor::Sync;
        }
        let Some(copy) = state.home_of(work) else { return };
        copy.keeping.area.clone_from(&description.copy.area);
        // An expired version is only listed here, so that the next maintenance removes its files.
        kept::add(&mut copy.keeping.written_for, &version.root);
        if point.expiry() <= Some(now) {
            continue;
        }
        kept::add(&mut copy.kept, &version.root);
        let cause = if has_same_sources { version.cause } else { Cause::Displaced };
        let replaced_time = version.replaced_time.or(Some(now));
        let inherited = Version { cause, replaced_time, restore_point: Some(point), ..version.clone() };
        restore_points::inherit(&mut state.dataset_status, &inherited);
    }
    restore_points::thin(&mut state.dataset_status, now);
}
