//! ③ `runAfter`: looks up the operation that another one depends on.

use fluvial_model::following::{self, Turn};
use fluvial_model::kinds::{Operation, OperationKind, OperationStatus};

use crate::planner::mirror::Mirror;

/// Whether its dependency lets the operation start; `None` if it has none.
pub(super) fn turn(mirror: &Mirror, kind: OperationKind, operation: &impl Operation) -> Option<Turn> {
    let after = operation.run_after()?;
    let meta = operation.meta();
    let find = |kind: OperationKind, name: &str| {
        Some(mirror.operations.find(kind.as_str(), &meta.namespace, name)?.object.as_dependency())
    };
    let fresh = OperationStatus::default();
    Some(following::turn((kind, &meta.name), after, operation.operation_status().unwrap_or(&fresh), find))
}

/// Whether the operation has no dependency, or one that is complete.
pub(super) fn is_due(mirror: &Mirror, kind: OperationKind, operation: &impl Operation) -> bool {
    turn(mirror, kind, operation).is_none_or(|turn| turn == Turn::Now)
}
