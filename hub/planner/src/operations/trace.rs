//! ⑧ Emits the trace spans of an operation that has ended: one for the whole operation, and one for its wait to start.

use fluvial_diagnostics::traces::{Span, TRACED_SINCE, Trace};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use jiff::Timestamp;
use serde_json::json;

use super::handler::Handler;

/// Emits the spans of an operation that has just ended. Does nothing if tracing is off.
pub(super) fn ended<O: Handler>(operation: &O, now: Timestamp) {
    let meta = operation.meta();
    let (Some(trace), Some(status)) = (Trace::of(&meta.uid), operation.operation_status()) else { return };
    let traced_since = meta.annotations.get(TRACED_SINCE).and_then(|time| time.parse::<Timestamp>().ok());
    // A run or step inherits its owner's annotations, so the annotation counts only on an operation without an owner.
    let traced_since = if meta.owner_references.is_empty() { traced_since } else { None };
    let start = traced_since.or(meta.creation_timestamp).unwrap_or(now);
    if let Some(started) = status.started_time {
        Span { start, ..trace.span("pending") }.end(started, None);
    }
    let attributes = vec![
        ("fluvial.namespace", json!(meta.namespace)),
        ("fluvial.operation", json!(meta.name)),
        ("fluvial.cluster", json!(status.executor)),
        ("fluvial.phase", json!(status.phase.as_str())),
        ("fluvial.files", json!(status.progress.files_done)),
        ("fluvial.bytes", json!(status.progress.bytes_done)),
    ];
    let id = trace.operation_span();
    let parent = traced_since.map(|_| trace.command_span());
    let error = (status.phase == OperationPhase::Failed).then_some(status.message.as_str());
    Span { id, parent, start, attributes, ..trace.span(O::INFO.kind) }.end(now, error);
}
