//! ③⑧ DataFlow: starts each step's operation in order and aggregates their status.
//!
//! A step's operation passes admission like any other, and is created in the transaction that records the step's start.
//! A final refusal fails the step without retries. After any other refusal, the step waits.

use std::collections::BTreeMap;

use fluvial_base::reporting::reason::Reason;
use fluvial_hub_core::admission::{Origin, References};
use fluvial_hub_core::clock;
use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::operations::dataflow::{DataFlow, StepKind};
use fluvial_kinds::kinds::parts::operation::AWAITS_REFERENCES;
use fluvial_kinds::meta::{ObjectMeta, OwnerReference};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::tenancy::binding::DatasetUids;
use fluvial_model::operations::flow::{self, Inputs, StepLaunch};
use fluvial_raft::store::Consistency;
use serde_json::{Value, json};

use super::child::{self, Refused};
use super::handler::{Handler, Plan};
use crate::apply::Change;
use crate::context::PlannerContext;
use crate::informer::{InformerCache, Slots};

/// The label that names the flow an operation is a step of.
const STEP_OF: &str = "fluvial.io/step-of";
/// The maximum size of a flow and a new step's operation together. They share one transaction, in which 32 KiB are kept
/// for the flow's growing status, an Event and a Quota.
const MAX_BYTES_WITH_STEP: usize = fluvial_raft::store::MAX_TXN_BYTES - 32 * 1024;

impl Handler for DataFlow {
    /// Has the model advance the flow from the status of its steps' operations, and adds the writes that start the next
    /// step or cancel running ones.
    async fn plan(&self, context: &PlannerContext, informer: &InformerCache) -> Result<Plan<Self>, ObjectError> {
        let find_operation = |kind: StepKind, name: &str| {
            informer.operations.find(kind.kind().info.kind, &self.metadata.namespace, name)
        };
        let mut step_statuses = BTreeMap::new();
        for (step, spec) in self.status.iter().flat_map(|status| &status.steps).zip(&self.spec.steps) {
            // A step that cannot be decoded must not be taken for deleted, so leave the flow unchanged.
            if informer.operations.is_unreadable(spec.kind.kind().info.kind, &self.metadata.namespace, &step.operation)
            {
                return Ok(Plan::new(self.clone()));
            }
            // An operation of the same name that the flow does not own is not one of its steps.
            if let Some(cached) = find_operation(spec.kind, &step.operation)
                && cached.object.meta().owner_references.iter().any(|owner| owner.uid == self.metadata.uid)
                && let Some(status) = cached.object.status_value()
            {
                step_statuses.insert((spec.kind, step.operation.clone()), status);
            }
        }
        let now = context.clock.now();
        let mut next = flow::step(&Inputs { flow: self, operations: &step_statuses, now });
        let mut change = Change::default();
        if let Some(launch) = &next.begin
            && let Err(refused) =
                create_step(context, &mut change, self, launch, &next.status.operation.dataset_uids).await?
        {
            flow::refuse(&mut next.status, launch, &refused.why, refused.is_final, now);
        }
        for step in next.cancel.iter().filter_map(|(kind, name)| find_operation(*kind, name)) {
            change.cancel(context, &*step.object, step.revision)?;
        }
        Ok(Plan { change, ..Plan::new(Self { status: Some(next.status), ..self.clone() }) })
    }

    /// A flow survives the deletion of a dataset. Only the steps on that dataset fail, so that cleanup steps still run.
    fn ends_with_dataset(&self, _has_work: bool) -> bool {
        false
    }

    /// A flow takes no slots; its steps take their own.
    fn slots(&self) -> Slots {
        Slots::default()
    }
}

/// Adds the creation of a step's operation to `change`, or returns why it was rejected.
async fn create_step(
    context: &PlannerContext,
    change: &mut Change,
    flow: &DataFlow,
    launch: &StepLaunch,
    parent_dataset_uids: &DatasetUids,
) -> Result<Result<(), Refused>, ObjectError> {
    let kind = launch.kind.kind();
    let namespace = flow.metadata.namespace.as_str();
    let key = kind.info.key(namespace, &launch.name);
    let store_error = |source| ObjectError::Store { key: key.clone(), source };
    if let Some(entry) = context.objects.store.get(&key, Consistency::Linearizable).await.map_err(store_error)? {
        // If the existing operation is a step of a deleted flow of the same name, garbage collection will remove it, so
        // the refusal is not final.
        let existing_operation: Value = serde_json::from_slice(&entry.value).unwrap_or_default();
        let owner = &existing_operation["metadata"]["ownerReferences"][0];
        let is_leftover = owner["kind"] == DataFlow::INFO.kind
            && owner["name"] == flow.metadata.name
            && owner["uid"] != flow.metadata.uid;
        let why = format!("{} {} already exists", kind.info.kind, launch.name);
        return Ok(Err(Refused { why, is_final: !is_leftover }));
    }
    let mut metadata = ObjectMeta {
        namespace: namespace.to_owned(),
        name: launch.name.clone(),
        labels: flow.metadata.inheritable_labels(),
        owner_references: vec![OwnerReference { controller: Some(true), ..flow.as_owner() }],
        ..ObjectMeta::default()
    };
    metadata.labels.insert(STEP_OF.to_owned(), flow.metadata.name.clone());
    metadata.inherit_creator(&flow.metadata);
    clock::begin(&mut metadata, context.clock.now());
    let mut object = json!({
        "apiVersion": kind.info.api_version(), "kind": kind.info.kind, "metadata": metadata, "spec": launch.spec,
    });
    // A step without a priority of its own inherits the flow's.
    if let Some(priority) = flow.spec.common.priority
        && object["spec"].get("priority").is_none()
    {
        object["spec"]["priority"] = priority.into();
    }
    // The operation is stored in one transaction with the flow, so both must fit into it together.
    let bytes = object.to_string().len() + context.objects.encode(flow)?.len();
    if bytes > MAX_BYTES_WITH_STEP {
        let why = format!(
            "{}: the flow and this step's operation have {bytes} bytes together, and may have {MAX_BYTES_WITH_STEP}",
            Reason::TooLarge
        );
        return Ok(Err(Refused { why, is_final: true }));
    }
    // The step waits for missing objects that it names, unless the flow's annotation requires them to exist.
    let references = match flow.metadata.annotations.get(AWAITS_REFERENCES) {
        Some(awaits) if awaits == "false" => References::Required,
        _ => References::Awaited,
    };
    child::create(context, change, &kind, object, Origin::Step { references, parent: parent_dataset_uids }).await
}
