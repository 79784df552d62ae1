//! ③ Ends a sync only once its copy's description is written. The user may unplug the disk or discard the fleet as soon
//! as the sync has ended, and only the description tells another fleet which versions the copy has.

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::copyrule::FOR_RULE;
use fluvial_kinds::kinds::data::dataset::DatasetCopy;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use jiff::SignedDuration;

use super::context::{Next, State};
use super::follow;
use crate::datasets::dataset_controller::copies::descriptions;

/// How long a sync waits for the description, and for the removal of expired files that precedes it.
const PATIENCE: SignedDuration = SignedDuration::from_mins(10);

/// Ends a sync's complete pass with `message`, or begins to wait for the description.
pub(super) fn end_pass(state: &mut State<'_>, reason: Reason, message: &str) -> Next {
    let operation = state.inputs.operation;
    if operation.follows() || operation.metadata.annotations.contains_key(FOR_RULE) || reason != Reason::Synced {
        return follow::end_pass(state, OperationPhase::Complete, reason, message);
    }
    state.status.passes.result = Some(message.to_owned());
    state.status.passes.deadline = state.inputs.now.checked_add(PATIENCE).ok();
    wait(state)
}

/// Completes a sync whose pass has ended, unless the description is still to come.
pub(super) fn wait(state: &mut State<'_>) -> Next {
    if is_pending(state) && !state.is_stopping() {
        if state.status.passes.deadline > Some(state.inputs.now) {
            state.status.operation.reason = Reason::CuttingOver;
            state.status.operation.message.clear();
            return Next::Idle;
        }
        state.note("the copy's description is not written yet, so another fleet would not find this version");
    }
    state.status.passes.deadline = None;
    let message = state.status.passes.result.take().unwrap_or_default();
    state.finish(OperationPhase::Complete, Reason::Synced, &message)
}

/// Whether the sync's copy needs a description that an agent is about to write. A bucket stays within reach, so its
/// description is needed only for restore points.
fn is_pending(state: &State<'_>) -> bool {
    let inputs = &state.inputs;
    let Some(((dataset, storage), plan)) = inputs.dataset.zip(state.storage()).zip(state.status.plan.as_ref()) else {
        return false;
    };
    let is_awaited = |copy: &&DatasetCopy| {
        let keeps_versions = copy.kept.iter().any(|root| *root != copy.root);
        copy.is_in(storage)
            && copy.uri == plan.to_uri
            && (storage.is_local() || keeps_versions)
            && copy.keeping.pass.as_ref().is_none_or(|name| *name == inputs.operation.metadata.name)
    };
    let status = &state.dataset_status;
    let mut copies = status.homes.iter().filter(is_awaited);
    copies.any(|copy| descriptions::is_pending(dataset, status, copy, storage, inputs.clusters))
}
