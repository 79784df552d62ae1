//! ⑤ The controller for DataLoads, DataMigrates and DataBackups: registers each with the hub, which runs it, and copies
//! its status back.
//!
//! Invariants: a finished one-off operation is not registered again; deleting an operation stops it, because
//! [`crate::inventory`] deregisters it.

use std::sync::Arc;
use std::time::Duration;

use fluvial_model::field::FieldErrors;
use fluvial_model::kinds::{EventKind, EventRule, OperationPhase};
use fluvial_model::registration::operation::{self, HubOperation, OperationRegistration};
use fluvial_model::{dependency, tolerant};
use futures::StreamExt as _;
use jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use kube::runtime::controller::{Action, Config, Controller};
use serde_json::Value;

use crate::agent::{NamespacedName, Refusal};
use crate::context::{CONCURRENCY, Context, RETRY, now, waits};
use crate::controller::with_readiness;
use crate::error::Error;
use crate::informer::{ChangeStream, Informer, resource};

/// Status poll interval.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// An operation's hub name.
pub(crate) fn called(object: &DynamicObject) -> NamespacedName {
    let uid = object.uid().unwrap_or_default();
    (object.namespace().unwrap_or_default(), operation::called(&object.name_any(), &uid))
}

/// Sets the status of an operation that is not running, with the reason.
fn idle<O: HubOperation>(operation: &mut O, phase: OperationPhase, reason: &str, message: &str, now: Timestamp) {
    let status = operation.operation_status_mut();
    if (status.phase, status.reason.as_str(), status.message.as_str()) == (phase, reason, message) {
        // Repeating operations are reconciled again; keep their existing finish time.
        return;
    }
    if phase.is_final() {
        status.finish(phase, reason, message, now);
    } else {
        status.phase = phase;
        reason.clone_into(&mut status.reason);
        message.clone_into(&mut status.message);
    }
}

/// The operation with the hub's `status`. The cluster's CRD would refuse a state of a newer release, so the message has it.
fn with_status<O: HubOperation>(operation: &O, status: Value) -> Result<O, Error> {
    let mut object = operation.to_value()?;
    object["status"] = status;
    let (mut next, unknown) = tolerant::object::<O>(&object)?;
    if let Some(unknown) = unknown.first() {
        let message = &mut next.operation_status_mut().message;
        *message = format!("on the hub, {unknown} (upgrade the agent): {message}");
    }
    Ok(next)
}

impl Context {
    async fn operate<O: HubOperation>(&self, object: &DynamicObject) -> Result<Action, Error> {
        let (own, _) = tolerant::object::<O>(&serde_json::to_value(object)?)?;
        let meta = own.meta();
        if meta.deletion_timestamp.is_some() {
            return Ok(Action::await_change());
        }
        let repetition = own.repetition();
        if own.phase().is_final() && repetition.is_none() {
            self.add_readiness(&resource(&O::INFO), object).await?;
            return self.expire_after_ttl(&own).await;
        }
        let mut next = own.clone();
        let of_operations = |rule: &EventRule| rule.event == EventKind::OperationEnded;
        if repetition.is_some_and(|it| it.trigger.events.iter().any(of_operations)) {
            let message = "OperationEnded is not supported in a member cluster: use SourceChanged, or runAfter";
            if own.phase() != OperationPhase::Failed {
                idle(&mut next, OperationPhase::Failed, "NotRun", message, now());
                self.update_status(object, &own, next).await?;
            }
            return Ok(Action::await_change());
        }
        let dependency_state = self.dependency_state(O::KIND, &own).await;
        if !dependency::check(next.operation_status_mut(), dependency_state.as_ref(), now()) {
            self.update_status(object, &own, next).await?;
            return Ok(Action::requeue(POLL_INTERVAL));
        }
        let mut errors = FieldErrors::default();
        own.validate(None, &mut errors);
        if let Some(error) = errors.0.first() {
            idle(&mut next, OperationPhase::Failed, "Invalid", &error.to_string(), now());
            self.update_status(object, &own, next).await?;
            return Ok(Action::await_change());
        }
        // The hub does not know the `runAfter` dependency, so preserve that field.
        let waiting_for = next.operation_status_mut().waiting_for.take();
        let (namespace, dataset) = own.dataset_of();
        let known_as = if namespace == meta.namespace { self.hub_name_of(namespace, dataset) } else { None };
        if known_as.is_some() {
            self.adopt(&resource(&O::INFO), object, dataset).await;
        }
        let again = match known_as {
            None => {
                let message = format!("waiting for Dataset \"{dataset}\" in this namespace");
                idle(&mut next, OperationPhase::Pending, "NoDataset", &message, now());
                RETRY
            }
            Some(known_as) => match self.agent.operate(&OperationRegistration::new(&own, &known_as)?).await {
                Ok(status) => {
                    next = with_status(&own, status)?;
                    POLL_INTERVAL
                }
                Err(Refusal::Final(message)) => {
                    idle(&mut next, OperationPhase::Failed, "Refused", &message, now());
                    POLL_INTERVAL
                }
                Err(Refusal::Busy(message)) => {
                    idle(&mut next, own.phase(), "Waiting", &message, now());
                    RETRY
                }
                Err(refusal @ Refusal::HubUnreachable(_)) => {
                    idle(&mut next, own.phase(), "HubAway", &refusal.to_string(), now());
                    RETRY
                }
            },
        };
        next.operation_status_mut().waiting_for = waiting_for;
        self.update_status(object, &own, next).await?;
        Ok(Action::requeue(again))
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
    use fluvial_model::dependency::{DependencyState, Predecessor};
    use fluvial_model::kinds::{DataLoad, DataLoadSpec, Operation as _, OperationKind};
    use serde_json::json;

    use super::*;
    use crate::operations::dependency_state;
    use crate::operations::expires;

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
        idle(&mut first, OperationPhase::Complete, "Loaded", "", Timestamp::UNIX_EPOCH);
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
        idle(&mut load, OperationPhase::Failed, "Refused", "no", at(100));
        assert_eq!(expires(&load), None);
        load.spec.ttl_seconds_after_finished = Some(60);
        assert_eq!(expires(&load), Some(at(160)));
        load.status = None;
        idle(&mut load, OperationPhase::Pending, "NoDataset", "", at(100));
        assert_eq!(expires(&load), None);
    }

    #[test]
    fn operation_without_hub_status_is_pending() {
        let load = DataLoad::new("n", "load", DataLoadSpec::default());
        assert_eq!(with_status(&load, Value::Null).unwrap().phase(), OperationPhase::Pending);
        assert_eq!(with_status(&load, json!({ "phase": "Executing" })).unwrap().phase(), OperationPhase::Executing);
    }
}
