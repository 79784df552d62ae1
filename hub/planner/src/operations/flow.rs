//! ③⑧ DataFlow: starts each step's operation in order and aggregates their status.
//!
//! A step's operation passes the same admission as a user's, and is created in the transaction that records its start.

use std::collections::BTreeMap;

use fluvial_hub_core::admission::{self, AdmissionError};
use fluvial_hub_core::clock;
use fluvial_hub_core::objects::ObjectError;
use fluvial_hub_core::quota;
use fluvial_hub_core::status::ApiError;
use fluvial_hub_core::stored;
use fluvial_model::field::FieldErrors;
use fluvial_model::flow::{self, Inputs, StepLaunch};
use fluvial_model::kinds::operation::AWAITS_REFERENCES;
use fluvial_model::kinds::{DataFlow, StepKind};
use fluvial_model::meta::{ObjectMeta, OwnerReference};
use fluvial_model::resource::Resource as _;
use fluvial_raft::Consistency;
use serde_json::{Value, json};

use super::handler::{Handler, Plan};
use crate::apply::Change;
use crate::context::PlannerContext;
use crate::informer::{InformerCache, Slots};

/// The label that names the flow an operation is a step of.
const STEP_OF: &str = "fluvial.io/step-of";

/// Why a step's operation cannot be created.
struct Refused {
    why: String,
    /// Whether the failure is permanent.
    permanent: bool,
}

impl Refused {
    fn permanent(why: String) -> Self {
        Self { why, permanent: true }
    }

    fn broken(rules: &FieldErrors) -> Self {
        Self::permanent(rules.0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
    }

    fn transient(why: String) -> Self {
        Self { why, permanent: false }
    }
}

impl Handler for DataFlow {
    async fn plan(&self, context: &PlannerContext, informer: &InformerCache) -> Result<Plan<Self>, ObjectError> {
        let find = |kind: StepKind, name: &str| {
            informer.operations.find(kind.kind().info.kind, &self.metadata.namespace, name)
        };
        let mut operations = BTreeMap::new();
        for (step, spec) in self.status.iter().flat_map(|status| &status.steps).zip(&self.spec.steps) {
            // An operation of the same name that the flow does not own is not one of its steps.
            if let Some(found) = find(spec.kind, &step.operation)
                && found.object.meta().owner_references.iter().any(|owner| owner.uid == self.metadata.uid)
                && let Some(status) = found.object.status_value()
            {
                operations.insert((spec.kind, step.operation.clone()), status);
            }
        }
        let now = context.clock.now();
        let mut next = flow::step(&Inputs { flow: self, operations: &operations, now });
        let mut change = Change::default();
        if let Some(begin) = &next.begin
            && let Err(refused) = make(context, &mut change, self, begin).await?
        {
            flow::refuse(&mut next.status, begin, &refused.why, refused.permanent, now);
        }
        for step in next.cancel.iter().filter_map(|(kind, name)| find(*kind, name)) {
            change.cancel(context, &*step.object, step.revision)?;
        }
        Ok(Plan { change, ..Plan::new(Self { status: Some(next.status), ..self.clone() }) })
    }

    /// Its steps take slots; the flow takes none.
    fn slots(&self) -> Slots {
        Slots::default()
    }
}

/// Adds the creation of a step's operation to `change`, or returns why it was rejected.
async fn make(
    context: &PlannerContext,
    change: &mut Change,
    flow: &DataFlow,
    begin: &StepLaunch,
) -> Result<Result<(), Refused>, ObjectError> {
    let (kind, namespace) = (begin.kind.kind(), flow.metadata.namespace.as_str());
    let key = kind.info.key(namespace, &begin.name);
    let failed = |source| ObjectError::Store { key: key.clone(), source };
    if let Some(other) = context.objects.store.get(&key, Consistency::Linearizable).await.map_err(failed)? {
        // A step of a deleted flow of the same name is about to be garbage-collected.
        let other: Value = serde_json::from_slice(&other.value).unwrap_or_default();
        let owner = &other["metadata"]["ownerReferences"][0];
        let is_leftover = owner["kind"] == DataFlow::INFO.kind
            && owner["name"] == flow.metadata.name
            && owner["uid"] != flow.metadata.uid;
        let why = format!("{} {} already exists", kind.info.kind, begin.name);
        return Ok(Err(Refused { why, permanent: !is_leftover }));
    }
    let mut metadata = ObjectMeta {
        namespace: namespace.to_owned(),
        name: begin.name.clone(),
        labels: flow.metadata.inheritable_labels(),
        owner_references: vec![OwnerReference { controller: Some(true), ..flow.as_owner() }],
        ..ObjectMeta::default()
    };
    metadata.labels.insert(STEP_OF.to_owned(), flow.metadata.name.clone());
    metadata.inherit_creator(&flow.metadata);
    clock::begin(&mut metadata, context.clock.now());
    let mut object = json!({
        "apiVersion": kind.info.api_version(), "kind": kind.info.kind, "metadata": metadata, "spec": begin.spec,
    });
    if let Some(priority) = flow.spec.priority.filter(|_| object["spec"].get("priority").is_none()) {
        object["spec"]["priority"] = priority.into();
    }
    admission::apply_defaults(&kind.info, &mut object, None);
    match (kind.validate)(&object, None) {
        Ok(errors) if errors.is_empty() => {}
        Ok(errors) => return Ok(Err(Refused::broken(&errors))),
        Err(error) => return Ok(Err(Refused::permanent(fluvial_model::causes::chain(&error)))),
    }
    let checked = if flow.metadata.annotations.get(AWAITS_REFERENCES).is_some_and(|awaits| awaits == "false") {
        admission::check_create(&context.objects, &kind.info, &object).await
    } else {
        admission::check_create_in_any_order(&context.objects, &kind.info, &object).await
    };
    let admitted = match checked {
        Ok(admitted) => admitted,
        Err(AdmissionError::Invalid(errors)) => return Ok(Err(Refused::broken(&errors))),
        Err(AdmissionError::Objects(error)) => return Err(error),
        Err(AdmissionError::Store(source)) => return Err(ObjectError::Store { key, source }),
        Err(error) => return Ok(Err(Refused::transient(error.to_string()))),
    };
    if !admitted.missing.is_empty() {
        object["metadata"]["annotations"][AWAITS_REFERENCES] = json!("true");
    }
    let counted = match quota::admit(&context.objects, &kind.info, namespace, &begin.name).await {
        Ok(counted) => counted,
        Err(ApiError::Forbidden { message, .. }) => return Ok(Err(Refused::transient(message))),
        Err(error) => return Ok(Err(Refused::transient(error.to_string()))),
    };
    let value = match stored::encode(&context.objects, &kind, &key, &object) {
        Ok(value) => value,
        Err(error) => return Ok(Err(Refused::permanent(error.to_string()))),
    };
    change.txn.compares.extend(admitted.compares);
    change.txn.ops.extend(admitted.ops);
    change.txn.compares.extend(counted.0);
    change.txn.ops.extend(counted.1);
    change.put_bytes(key, None, value);
    Ok(Ok(()))
}
