//! ③ `runAfter`: looks up the operation that another operation depends on.

use fluvial_kinds::kinds::parts::operation::{Operation, OperationStatus};
use fluvial_kinds::kinds::parts::operation_ref::{OperationKind, OperationPhase};
use fluvial_model::operations::dependency::{self, DependencyState, Predecessor};

use crate::informer::InformerCache;

/// Whether the operation's dependency lets it start. `None` if the operation has no dependency.
pub(super) fn dependency_state(
    informer: &InformerCache,
    kind: OperationKind,
    operation: &impl Operation,
) -> Option<DependencyState> {
    let after = operation.run_after()?;
    let meta = operation.meta();
    let find = |kind: OperationKind, name: &str| {
        // A predecessor that cannot be decoded still exists, so treat it as pending.
        if informer.operations.is_unreadable(kind.as_str(), &meta.namespace, name) {
            return Some(Predecessor { phase: OperationPhase::Pending, message: String::new(), run_after: None });
        }
        Some(informer.operations.find(kind.as_str(), &meta.namespace, name)?.object.as_dependency())
    };
    let fresh = OperationStatus::default();
    Some(dependency::dependency_state((kind, &meta.name), after, operation.operation_status().unwrap_or(&fresh), find))
}

/// Whether the operation has no dependency, or its dependency is complete.
pub(super) fn is_due(informer: &InformerCache, kind: OperationKind, operation: &impl Operation) -> bool {
    dependency_state(informer, kind, operation)
        .is_none_or(|dependency_state| dependency_state == DependencyState::Satisfied)
}
