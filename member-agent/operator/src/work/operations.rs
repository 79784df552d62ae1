//! ⑤ Shared by all operation kinds in a cluster: informer caches, `runAfter` dependencies and TTL expiry.

use std::time::Duration;

use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::kinds::operations::dataload::DataLoad;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_kinds::kinds::parts::operation::{Operation, OperationStatus};
use fluvial_kinds::kinds::parts::operation_ref::OperationKind;
use fluvial_model::operations::dependency::{self, DependencyState, Predecessor};
use jiff::Timestamp;
use kube::api::{Api, DynamicObject};
use kube::runtime::controller::Action;

use crate::context::{Context, delete, now};
use crate::error::Error;
use crate::informer::{Informer, reference, resource};

/// When an operation that has ended is to be deleted.
pub(crate) fn expires(operation: &impl Operation) -> Option<Timestamp> {
    let status = operation.operation_status()?;
    let ttl = Duration::from_secs(u64::try_from(operation.ttl_seconds_after_finished()?).ok()?);
    if !status.phase.is_final() {
        return None;
    }
    status.finished_time?.checked_add(ttl).ok()
}

/// The state of an operation's `runAfter` dependency, if any. `find` looks up operations in its namespace.
pub(crate) fn dependency_state(
    kind: OperationKind,
    operation: &impl Operation,
    find: impl Fn(OperationKind, &str) -> Option<Predecessor>,
) -> Option<DependencyState> {
    let after = operation.run_after()?;
    let fresh = OperationStatus::default();
    let status = operation.operation_status().unwrap_or(&fresh);
    Some(dependency::dependency_state((kind, &operation.meta().name), after, status, find))
}

impl Context {
    /// Deletes a finished operation whose TTL has expired, or requeues it until then.
    pub(crate) async fn expire_after_ttl<O: Operation>(&self, operation: &O) -> Result<Action, Error> {
        let Some(expires) = expires(operation) else { return Ok(Action::await_change()) };
        let time_left = Duration::try_from(expires.duration_since(now())).unwrap_or_default();
        if !time_left.is_zero() {
            return Ok(Action::requeue(time_left));
        }
        let kind = resource(&O::INFO);
        let meta = operation.meta();
        let api = Api::<DynamicObject>::namespaced_with(self.client.clone(), &meta.namespace, &kind);
        delete(&api, &meta.name, "delete an operation whose TTL has expired").await?;
        Ok(Action::await_change())
    }

    /// The state of an operation's `runAfter` dependency, if any.
    pub(crate) async fn dependency_state(
        &self,
        kind: OperationKind,
        operation: &impl Operation,
    ) -> Option<DependencyState> {
        // Wait for the informer cache. A predecessor that is not listed yet would count as deleted, which fails the
        // operation permanently.
        if let Some(predecessors) = self.operations.of(operation.run_after()?.kind) {
            predecessors.wait_for_sync().await;
        }
        dependency_state(kind, operation, |kind, name| self.known_operation(kind, &operation.meta().namespace, name))
    }

    /// Looks up an operation as a dependency of another.
    fn known_operation(&self, kind: OperationKind, namespace: &str, name: &str) -> Option<Predecessor> {
        let store = self.operations.of(kind)?;
        match kind {
            OperationKind::DataLoad => predecessor::<DataLoad>(store, namespace, name),
            OperationKind::DataMigrate => predecessor::<DataMigrate>(store, namespace, name),
            OperationKind::DataBackup => predecessor::<DataBackup>(store, namespace, name),
            OperationKind::DataProcess => predecessor::<DataProcess>(store, namespace, name),
        }
    }
}

/// Looks up an operation of kind `O` in its informer cache, as the predecessor of another. `None` if it is missing or
/// cannot be decoded.
fn predecessor<O: Operation>(informer: &Informer<DynamicObject>, namespace: &str, name: &str) -> Option<Predecessor> {
    let object = informer.get(&reference(&resource(&O::INFO), namespace, name))?;
    let operation = O::from_value(&serde_json::to_value(&*object).ok()?).ok()?;
    Some(Predecessor::of(&operation))
}
