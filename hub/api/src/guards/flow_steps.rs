//! ① The author of a flow needs the rights to create its steps, because the hub creates them on the author's behalf.

use fluvial_hub_core::access::{Verb, object_target};
use fluvial_hub_core::admission::is;
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_kinds::kinds::operations::dataflow::{DataFlow, DataFlowSpec};
use fluvial_kinds::resource::{KindInfo, Resource as _};
use http::Extensions;
use serde_json::Value;

use crate::request::checks::allowed;

/// Checks that a caller who creates or changes a flow may create the operation of each step. An update that only stops
/// the flow needs no such right.
///
/// # Errors
/// 403 naming the first kind that the caller may not create.
pub(crate) fn check(
    extensions: &Extensions,
    info: &KindInfo,
    new: &Value,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    if !is::<DataFlow>(info) {
        return Ok(());
    }
    let parse_flow =
        |object: &Value| DataFlow::from_value(object).map_err(|error| ApiError::BadRequest(error.to_string()));
    let DataFlow { metadata, spec, .. } = parse_flow(new)?;
    if old.map(parse_flow).transpose()?.is_some_and(|old| only_stops(old.spec, spec.clone())) {
        return Ok(());
    }
    spec.steps.iter().try_for_each(|step| {
        let action_target = object_target(&step.kind.kind().info, &metadata.namespace, "");
        allowed(extensions, Verb::Create, action_target, Some(Subject::new(info, &metadata.name)))
    })
}

/// Whether an update does no more than pause, suspend or cancel.
fn only_stops(mut old: DataFlowSpec, mut new: DataFlowSpec) -> bool {
    // Copy the stop flags that `new` sets into `old`. Any difference that remains is another change.
    old.common.pause |= new.common.pause;
    old.common.cancel |= new.common.cancel;
    old.common.trigger.get_or_insert_default().suspend |= new.common.trigger.get_or_insert_default().suspend;
    old == new
}
