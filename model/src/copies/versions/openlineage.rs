//! ⑧ Jobs as run events of OpenLineage 2.0.2: one `START`, and one of `COMPLETE`, `FAIL` and `ABORT`.

use fluvial_kinds::kinds::data::dataset::history::VersionId;
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::resource::Resource as _;
use jiff::Timestamp;
use serde_json::{Value, json};

const SPECIFICATION: &str = "https://openlineage.io/spec";
const PRODUCER: &str = concat!("urn:fluvial:", env!("CARGO_PKG_VERSION"));

/// The event for a change of a job's status, if that change starts or ends the run.
pub fn event(before: &DataProcess, after: &DataProcess, now: Timestamp) -> Option<Value> {
    let meta = &after.metadata;
    let status = after.status.as_ref().filter(|status| !status.inputs.is_empty())?;
    let previous_phase = before.status.as_ref().map(|status| status.operation.phase).unwrap_or_default();
    let event_type = match (previous_phase, status.operation.phase) {
        (OperationPhase::Pending, OperationPhase::Executing) => "START",
        _ if previous_phase == OperationPhase::Pending || previous_phase.is_final() => return None,
        (_, OperationPhase::Complete) => "COMPLETE",
        (_, OperationPhase::Failed) => "FAIL",
        (_, OperationPhase::Cancelled) => "ABORT",
        _ => return None,
    };
    let namespace = format!("fluvial://{}", meta.namespace);
    let dataset_json = |id: &VersionId| {
        let version = facet("DatasetVersionDatasetFacet", json!({ "datasetVersion": id.version.to_string() }));
        let namespace = format!("fluvial://{}", if id.namespace.is_empty() { &meta.namespace } else { &id.namespace });
        json!({ "namespace": namespace, "name": id.dataset, "facets": { "version": version } })
    };
    let mut run = json!({ "runId": meta.uid });
    if event_type == "FAIL" {
        let error = json!({ "message": status.operation.message, "programmingLanguage": "unknown" });
        run["facets"] = json!({ "errorMessage": facet("ErrorMessageRunFacet", error) });
    }
    // All runs of a schedule are reported under the schedule's name, as one OpenLineage job.
    let schedule = meta.owner_references.iter().find(|owner| owner.kind == DataProcess::INFO.kind);
    Some(json!({
        "eventType": event_type,
        "eventTime": now,
        "producer": PRODUCER,
        "schemaURL": format!("{SPECIFICATION}/2-0-2/OpenLineage.json#/$defs/RunEvent"),
        "run": run,
        "job": { "namespace": namespace, "name": schedule.map_or(&meta.name, |owner| &owner.name) },
        "inputs": status.inputs.iter().map(dataset_json).collect::<Vec<_>>(),
        "outputs": status.outputs.iter().map(dataset_json).collect::<Vec<_>>(),
    }))
}

/// Makes a JSON object an OpenLineage facet, by adding its producer and the URL of the schema called `name`.
fn facet(name: &str, mut fields: Value) -> Value {
    fields["_producer"] = json!(PRODUCER);
    fields["_schemaURL"] = json!(format!("{SPECIFICATION}/facets/1-0-1/{name}.json#/$defs/{name}"));
    fields
}
