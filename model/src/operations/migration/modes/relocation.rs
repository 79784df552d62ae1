//! ③ The last pass of a cutover with `relocateTables`, which writes the tables' new metadata.
//!
//! The passes before the switch only check the tables. The metadata is written after the switch, so a cutover that
//! fails leaves no extra files in the mirror, and the same pass works for a dataset that was cut over earlier.

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::operations::datamigrate::MigrateVerify;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::uri::Uri;

use crate::copies::cutover::is_mirror;
use crate::operations::hold_up;
use crate::operations::migration::context::{Next, State, failure};
use crate::operations::migration::preconditions;
use crate::operations::migration::rules::table_problems;
use crate::operations::migration::running::STOPPED_RELOCATION;
use crate::operations::migration::start::{self, Request};
use crate::protocol::desired::Pass;
use crate::protocol::report::MigrateReport;
use crate::routing::route;

/// Assigns the last pass of a cutover with `relocateTables`, which writes table metadata that points at the new
/// location.
pub(crate) fn begin(state: &mut State<'_>) -> Next {
    let inputs = state.inputs;
    if state.is_stopping() {
        return state.cancel(STOPPED_RELOCATION);
    }
    // Wait one step until the switch is stored, because the hub restricts assignments according to the stored dataset.
    let is_switch_stored = inputs.operation.status.as_ref().is_some_and(|status| status.passes.result.is_some());
    if !is_switch_stored {
        return state.wait("waiting to relocate the tables".to_owned());
    }
    let cutover_target = inputs.dataset.and_then(|dataset| {
        let cutover = dataset.cutover()?;
        Some((dataset, cutover, inputs.storages.get(&cutover.storage)?, Uri::parse(&cutover.source.mount_point).ok()?))
    });
    let Some((dataset, cutover, target, uri)) = cutover_target else {
        return fail(state, "the dataset no longer reads from its Storage");
    };
    if let Some(copy) = state.dataset_status.homes.iter().find(|copy| is_mirror(cutover, copy)).cloned()
        && let Err(next) = preconditions::check_claim(state, &copy)
    {
        return next;
    }
    let route =
        match route::choose(&route::own_sources(dataset, inputs.storages), target, inputs.clusters, inputs.scope()) {
            Ok(route) => route,
            Err(no_route) if no_route.may_change => {
                hold_up::wait_for_agent(&mut state.status.operation, &no_route, inputs.now);
                return Next::Idle;
            }
            Err(no_route) => return fail(state, &no_route.reasons.join("; ")),
        };
    let request = Request { dataset, target, uri, verify: MigrateVerify::Checksum };
    let report = state.status.operation.report.as_ref().map(|report| report.rows_root.clone());
    let work = start::work(state, &request, &route, Pass::Relocate { report });
    state.status.plan.get_or_insert_with(|| start::plan(&request, &route));
    start::assign(state, &route, work)
}

/// Fails the operation after the switch, with a message that says that the tables still need to be relocated.
fn fail(state: &mut State<'_>, why: &str) -> Next {
    state.status.passes.result = None;
    state.fail(Reason::NotRelocated, &format!("{why}; {STOPPED_RELOCATION}"))
}

/// Records the result of the pass that relocated the tables. If the pass has failed, so does the operation, and `Err`
/// carries the next action.
pub(crate) fn ended(state: &mut State<'_>, report: &MigrateReport) -> Result<(), Next> {
    let Some(result) = &report.result else { return Err(fail(state, failure(report).1)) };
    state.status.operation.report = result.files.clone().non_empty();
    state.status.passes.relocated = true;
    state.status.operation.scan = None;
    Ok(())
}

/// Ends the cutover. `message` is the result of the switch, to which the result of the relocation is added.
pub(crate) fn finish(state: &mut State<'_>, mut message: String) -> Next {
    let operation = state.inputs.operation;
    if state.status.tables.iter().any(|table| table.metadata.is_some()) {
        let name = &operation.metadata.name;
        message +=
            &format!("; register the Iceberg tables' new metadata files, which `fluvial op report {name}` lists");
    } else if state.status.tables.is_empty() {
        message += "; no table was recognised that needs to be relocated";
    }
    if let Some(problems) = table_problems(state) {
        message += &format!("; warning: these tables were not relocated, and still need the old place: {problems}");
        if !state.action.cutover().allow_left_out {
            return state.fail(Reason::NotRelocated, &message);
        }
    }
    state.finish(OperationPhase::Complete, Reason::CutOver, &message)
}
