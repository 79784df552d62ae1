//! ③ Chooses the *accepted version*, which is the version that all copies of a rule are synced to.

use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::{CopyState, DatasetCopy};

use super::alarm;
use super::context::State;

/// Chooses and records the *accepted version*, which all copies of a rule are synced to. Returns `None` if no copy can
/// supply a version.
///
/// It is the latest version in a `chosen` Storage's mirror, in a copy that a rule made, or in a copy that is being
/// drained. A version that is only at the sources or in other copies does not count, because no sync of a rule has
/// checked it for signs of damage (see `alarm`).
pub(super) fn update(state: &mut State<'_>, chosen: &[String]) -> Option<Version> {
    let accepted = choose(state, chosen)?;
    if accepted.number != state.protection.version {
        // `busy_files` describes the last sync from the sources. It is outdated if the new version did not come from
        // such a sync.
        state.protection.busy_files.take_if(|_| !state.has_read_source);
        alarm::note_new_version(state, chosen, &accepted);
        state.protection.version = accepted.number;
        state.protection.files = accepted.files;
    }
    Some(accepted)
}

/// Picks the version that all copies are to have: the most recent readable candidate.
///
/// Candidates are the versions of the chosen, rule-made and draining copies that are Ready, the version accepted so
/// far, and the target of a rollback.
fn choose(state: &State<'_>, chosen_storages: &[String]) -> Option<Version> {
    let status = state.status();
    let is_of_rule_or_drain = |copy: &&DatasetCopy| !copy.rule.is_empty() || state.is_draining(copy);
    let copies = chosen_storages
        .iter()
        .filter_map(|name| state.mirror(name))
        .chain(status.homes.iter().filter(is_of_rule_or_drain));
    let ready_copies = copies.filter(|copy| copy.state == CopyState::Ready);
    let mut candidates: Vec<&Version> = ready_copies.filter_map(|copy| status.version_of(&copy.root)).collect();
    candidates.extend(status.version_numbered(state.protection.version));
    if status.rollback.is_some() {
        candidates.extend(status.current_version());
    }
    candidates.retain(|version| state.is_readable(version));
    if candidates.is_empty() && !state.can_read_sources() {
        // The sources cannot be read, so fall back to any readable version: a new copy is better off with an earlier
        // version than with none. A copy that already has a later version is not synced back to the earlier one.
        candidates
            .extend(status.versions.iter().filter(|version| !version.is_displaced() && state.is_readable(version)));
    }
    candidates.into_iter().max_by_key(|version| status.recency(version)).cloned()
}
