//! ⑧ Decides when a rule or a drain is stalled, so that clients and deployment tools can stop waiting immediately.
//!
//! Some obstacles pass by themselves, such as an agent that is just connecting. An obstacle therefore counts only when
//! it has lasted for [`GRACE`] at the present generation of the CopyRule or of the drained Storage.

use fluvial_kinds::kinds::data::dataset::Blocked;
use jiff::SignedDuration;

use super::context::State;

/// How long an obstacle must last before a rule or a drain counts as stalled.
const GRACE: SignedDuration = SignedDuration::from_secs(5);

/// Withdraws the `stalled` flag of each rule and drain whose obstacle has not yet lasted for [`GRACE`], because such an
/// obstacle may pass by itself.
pub(super) fn confirm(state: &mut State<'_>) {
    let earlier = std::mem::take(&mut state.protection.blocked);
    let mut rules = std::mem::take(&mut state.protection.rules);
    for rule in rules.iter_mut().filter(|rule| rule.stalled && !rule.rule.is_empty()) {
        rule.stalled = has_lasted(state, &earlier, rule.observed.clone(), "");
    }
    state.protection.rules = rules;
    if !state.protection.drain_stalled {
        return;
    }
    let storages = state.inputs.storages;
    for (name, storage) in storages.iter().filter(|(_, storage)| storage.spec.draining) {
        let has_copy = state.status().homes.iter().any(|copy| copy.storage == *name);
        if has_copy && !has_lasted(state, &earlier, storage.observed(), name) {
            state.protection.drain_stalled = false;
        }
    }
}

/// Records that a rule or a drain is blocked, and returns whether it has been for `GRACE`.
///
/// `observed` identifies the rule or the drained Storage at its present generation. `earlier` has the records of the
/// previous reconcile, and `storage` is empty for a rule.
fn has_lasted(state: &mut State<'_>, earlier: &[Blocked], observed: String, storage: &str) -> bool {
    let now = state.inputs.now;
    let time = earlier.iter().find(|seen| seen.observed == observed).map_or(now, |seen| seen.time.min(now));
    state.protection.blocked.push(Blocked { observed, storage: storage.to_owned(), time });
    time.checked_add(GRACE).is_ok_and(|deadline| state.has_passed(deadline))
}
