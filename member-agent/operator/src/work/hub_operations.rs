//! ⑤ The controller for DataLoads, DataMigrates and DataBackups: registers each with the hub, which runs it, and copies
//! its status back.
//!
//! Invariants: a finished one-off operation is not registered again; deleting an operation stops it, because
//! [`crate::controllers::inventory`] deregisters it.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::decoding::field::FieldErrors;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::parts::operation_ref::{OperationKind, OperationPhase};
use fluvial_kinds::kinds::parts::trigger::{EventKind, EventRule};
use fluvial_kinds::registration::operation::{self, HubOperation, OperationRegistration};
use fluvial_model::operations::dependency;
use futures::StreamExt as _;
use jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use kube::runtime::controller::{Action, Config, Controller};
use serde_json::Value;

use crate::agent::{NamespacedName, Refusal};
use crate::context::{CONCURRENCY, Context, RETRY, now, read, waits};
use crate::controllers::controller::with_readiness;
use crate::controllers::shared;
use crate::error::Error;
use crate::informer::{ChangeStream, Informer, reference, resource};

/// Status poll interval.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Sets the status of an operation that is not running, with the reason.
fn set_idle_status<O: HubOperation>(
    operation: &mut O,
    phase: OperationPhase,
    reason: Reason,
    message: &str,
    now: Timestamp,
) {
    let status = operation.operation_status_mut();
    if status.phase == phase && status.reason == reason && status.message == message {
        // A repeating operation is reconciled again after it has finished, which must not reset its finish time.
        return;
    }
    if phase.is_final() {
        status.finish(phase, reason, message, now);
    } else {
        status.phase = phase;
        status.reason = reason;
        message.clone_into(&mut status.message);
    }
}

/// Builds the registration that asks the hub to run an operation on a dataset, given by its namespace and name there.
fn registration<O: HubOperation>(
    own: &O,
    (namespace, dataset): NamespacedName,
) -> Result<OperationRegistration, Error> {
    let mut on_hub = own.clone();
    on_hub.meta_mut().namespace = namespace;
    Ok(OperationRegistration::new(&on_hub, &dataset)?)
}

/// The operation with the hub's `status`.
fn with_status<O: HubOperation>(operation: &O, status: Value) -> Result<O, Error> {
    let mut object = operation.to_value()?;
    object["status"] = status;
    Ok(O::from_value(&object)?)
}

impl Context {
    /// Returns the namespace and name under which an operation is registered on the hub.
    ///
    /// If its Dataset is a reference to another Dataset, the operation is registered in the namespace of that other
    /// Dataset.
    pub(crate) fn on_hub(&self, object: &DynamicObject) -> NamespacedName {
        let own_namespace = object.namespace().unwrap_or_default();
        let dataset_name = object.data["spec"]["dataset"]["name"].as_str();
        let original =
            dataset_name.and_then(|name| shared::refers_to(&self.local_dataset(&own_namespace, name)?)?.ok());
        (
            original.map_or(own_namespace, |(namespace, _)| namespace),
            operation::called(&object.name_any(), &object.uid().unwrap_or_default()),
        )
    }

    /// Looks up a Dataset of this cluster in the informer cache. `None` if it is missing or cannot be decoded.
    fn local_dataset(&self, namespace: &str, name: &str) -> Option<Dataset> {
        read(&*self.datasets.get(&reference(&self.kind, namespace, name))?).ok()
    }

    /// The dataset that an operation works on, by its namespace and its name on the hub, or why the operation must
    /// wait.
    fn hub_dataset<O: HubOperation>(&self, operation: &O) -> Result<NamespacedName, String> {
        let (namespace, name) = operation.dataset_of();
        let dataset = if namespace == operation.meta().namespace { self.local_dataset(namespace, name) } else { None };
        let Some(dataset) = dataset else { return Err(format!("waiting for Dataset \"{name}\" in this namespace")) };
        // Follow a reference Dataset to its original. Only a DataLoad may use a reference.
        let original_name = match shared::refers_to(&dataset) {
            None => Some((namespace.to_owned(), name.to_owned())),
            Some(_) if O::KIND != OperationKind::DataLoad => {
                return Err(format!("Dataset \"{name}\" is a reference: create the {} for the original", O::INFO.kind));
            }
            Some(_) if shared::version_of(&dataset).is_some() => {
                return Err(format!("Dataset \"{name}\" refers to a version, which is loaded by its Placement"));
            }
            Some(_) => self.source_of(namespace, name),
        };
        let hub_key = original_name.and_then(|(namespace, name)| {
            let hub_name = self.hub_name_of(&namespace, &name)?;
            Some((namespace, hub_name))
        });
        hub_key.ok_or_else(|| {
            let condition = dataset.status.as_ref().and_then(|status| status.conditions.first());
            let why = condition.map_or_else(
                || "it is not registered yet".to_owned(),
                |condition| format!("{}: {}", condition.reason, condition.message),
            );
            format!("waiting for Dataset \"{name}\" ({why})")
        })
    }

    /// Passes an operation that was created in the cluster on to the hub, and copies the hub's status back to it.
    async fn operate<O: HubOperation>(&self, object: &DynamicObject) -> Result<Action, Error> {
        let operation = O::from_value(&serde_json::to_value(object)?)?;
        let meta = operation.meta();
        if meta.deletion_timestamp.is_some() {
            return Ok(Action::await_change());
        }

        // A finished one-off operation only waits for its TTL to expire.
        let repetition = operation.repetition();
        if operation.phase().is_final() && repetition.is_none() {
            self.add_readiness(&resource(&O::INFO), object).await?;
            return self.expire_after_ttl(&operation).await;
        }

        // Fail an operation that is triggered by `OperationEnded`, which a member cluster does not support.
        let mut updated_operation = operation.clone();
        let is_operation_ended = |rule: &EventRule| rule.event == EventKind::OperationEnded;
        if repetition.is_some_and(|repetition| repetition.trigger.events.iter().any(is_operation_ended)) {
            let message = "OperationEnded is not supported in a member cluster: use SourceChanged, or runAfter";
            if operation.phase() != OperationPhase::Failed {
                set_idle_status(&mut updated_operation, OperationPhase::Failed, Reason::NotRun, message, now());
                self.update_status(object, &operation, updated_operation).await?;
            }
            return Ok(Action::await_change());
        }
        // `runAfter` names an operation in this cluster, so the hub gets this one only when that has completed.
        let dependency_state = self.dependency_state(O::KIND, &operation).await;
        if !dependency::check(updated_operation.operation_status_mut(), dependency_state.as_ref(), now()) {
            self.update_status(object, &operation, updated_operation).await?;
            return Ok(Action::requeue(POLL_INTERVAL));
        }

        // Fail an operation whose spec is invalid.
        let mut errors = FieldErrors::default();
        operation.validate(None, &mut errors);
        if let Some(error) = errors.0.first() {
            set_idle_status(&mut updated_operation, OperationPhase::Failed, Reason::Invalid, &error.to_string(), now());
            self.update_status(object, &operation, updated_operation).await?;
            return Ok(Action::await_change());
        }
        // Save `waiting_for`, which describes the `runAfter` dependency and so is missing from the hub's status.
        let waiting_for = updated_operation.operation_status_mut().waiting_for.take();

        // Register the operation with the hub, and take over the hub's status or record why there is none.
        let hub_dataset = self.hub_dataset(&operation);
        if hub_dataset.is_ok() {
            self.set_owner(&resource(&O::INFO), object, operation.dataset_of().1).await;
        }
        let requeue_delay = match hub_dataset {
            Err(message) => {
                set_idle_status(&mut updated_operation, OperationPhase::Pending, Reason::NoDataset, &message, now());
                RETRY
            }
            Ok(dataset) => match self.agent.operate(&registration(&operation, dataset)?).await {
                Ok(status) => {
                    updated_operation = with_status(&operation, status)?;
                    POLL_INTERVAL
                }
                Err(Refusal::Final(message)) => {
                    set_idle_status(&mut updated_operation, OperationPhase::Failed, Reason::Refused, &message, now());
                    POLL_INTERVAL
                }
                // These two refusals are temporary, so the operation keeps its phase.
                Err(Refusal::Busy(message)) => {
                    set_idle_status(&mut updated_operation, operation.phase(), Reason::Waiting, &message, now());
                    RETRY
                }
                Err(refusal @ Refusal::HubUnreachable(_)) => {
                    set_idle_status(
                        &mut updated_operation,
                        operation.phase(),
                        Reason::HubAway,
                        &refusal.to_string(),
                        now(),
                    );
                    RETRY
                }
            },
        };
        updated_operation.operation_status_mut().waiting_for = waiting_for;
        self.update_status(object, &operation, updated_operation).await?;
        Ok(Action::requeue(requeue_delay))
    }

    /// Writes an operation's status if it changed.
    async fn update_status<O: HubOperation>(
        &self,
        object: &DynamicObject,
        before: &O,
        mut next: O,
    ) -> Result<(), Error> {
        next.operation_status_mut().observed_generation = before.meta().generation;
        let status = with_readiness(O::INFO.kind, object, next.to_value()?["status"].take());
        if with_status(before, status.clone())? != *before {
            self.write_status(&resource(&O::INFO), object, &status).await?;
        }
        Ok(())
    }
}

/// Runs the controller for one operation kind.
pub(crate) async fn run<O: HubOperation>(context: Arc<Context>, touched: Option<ChangeStream<DynamicObject>>) {
    let (Some(operations), Some(touched)) = (context.operations.of(O::KIND).map(Informer::store), touched) else {
        return;
    };
    let controller = Controller::for_stream_with(touched, operations, resource(&O::INFO));
    let controller = controller.with_config(Config::default().concurrency(CONCURRENCY));
    let reconcile = |object: Arc<DynamicObject>, context: Arc<Context>| async move {
        let result = context.operate::<O>(&object).await;
        context.record_result(&resource(&O::INFO), &object, result).await
    };
    // The error policy logs failures.
    controller.run(reconcile, waits(O::INFO.kind), context).for_each(|_| std::future::ready(())).await;
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::operations::dataload::{DataLoad, DataLoadSpec};
    use fluvial_kinds::kinds::parts::operation::Operation as _;
    use fluvial_model::operations::dependency::{DependencyState, Predecessor};
    use serde_json::json;

    use super::*;
    use crate::work::operations::{dependency_state, expires};

    #[test]
    fn an_operation_runs_after_another_one_of_its_cluster() {
        let after = |kind: &str| serde_json::from_value(json!({ "kind": kind, "name": "first" })).unwrap();
        let load = |name, run_after| DataLoad::new("n", name, DataLoadSpec { run_after, ..DataLoadSpec::default() });
        let mut first = load("first", None);
        let second = load("second", Some(after("DataLoad")));
        let dependency_state = |load: &DataLoad, first: Option<&DataLoad>| {
            dependency_state(OperationKind::DataLoad, load, |_, _| first.map(Predecessor::of))
        };
        assert_eq!(dependency_state(&first, None), None);
        assert!(matches!(dependency_state(&second, Some(&first)), Some(DependencyState::Waiting { known: true, .. })));
        set_idle_status(&mut first, OperationPhase::Complete, Reason::Loaded, "", Timestamp::UNIX_EPOCH);
        assert_eq!(dependency_state(&second, Some(&first)), Some(DependencyState::Satisfied));
        assert!(matches!(
            dependency_state(&load("other", Some(after("DataMigrate"))), None),
            Some(DependencyState::Waiting { .. })
        ));
    }

    #[test]
    fn finished_operation_expires_after_its_ttl() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut load = DataLoad::new("n", "load", DataLoadSpec::default());
        set_idle_status(&mut load, OperationPhase::Failed, Reason::Refused, "no", at(100));
        assert_eq!(expires(&load), None);
        load.spec.common.ttl_seconds_after_finished = Some(60);
        assert_eq!(expires(&load), Some(at(160)));
        load.status = None;
        set_idle_status(&mut load, OperationPhase::Pending, Reason::NoDataset, "", at(100));
        assert_eq!(expires(&load), None);
    }

    #[test]
    fn operation_without_hub_status_is_pending() {
        let load = DataLoad::new("n", "load", DataLoadSpec::default());
        assert_eq!(with_status(&load, Value::Null).unwrap().phase(), OperationPhase::Pending);
        assert_eq!(with_status(&load, json!({ "phase": "Executing" })).unwrap().phase(), OperationPhase::Executing);
    }
}
