//! Trace spans: one for each attempt at an operation's work, and one for each stage of a copy.

use std::sync::Mutex;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_diagnostics::traces::{Span, Trace};
use fluvial_model::protocol::report::{MigratePhase, Report};
use jiff::Timestamp;
use serde_json::json;

/// The kinds of assignments whose ids end with the uid of an operation.
const OF_OPERATIONS: [&str; 6] = ["migrate", "serve", "backup", "restore", "load", "process"];

tokio::task_local! {
    static ATTEMPT: Mutex<Attempt>;
}

/// The spans of a running attempt. They end when this is dropped, so the spans of cancelled work end too.
struct Attempt {
    span: Span,
    stage: Option<Span>,
    error: Option<String>,
}

impl Drop for Attempt {
    fn drop(&mut self) {
        for span in self.stage.take().into_iter().chain([self.span.clone()]) {
            span.end(Timestamp::now(), self.error.as_deref());
        }
    }
}

/// Runs `work` within a span, as an attempt at the assignment `id`. `error` extracts the error message from the result,
/// if there is one.
pub(super) async fn attempt<T>(id: &str, work: impl Future<Output = T>, error: fn(&T) -> Option<String>) -> T {
    // Only the work of operations is traced. Its id begins with the kind of work and ends with the operation's uid.
    let kind = id.split('/').next().filter(|kind| OF_OPERATIONS.contains(kind));
    let Some((kind, trace)) = kind.zip(id.rsplit('/').next().and_then(Trace::of)) else { return work.await };
    let span = Span { attributes: vec![("fluvial.assignment", json!(id))], ..trace.span(kind) };
    let traced = async {
        let outcome = work.await;
        ATTEMPT.with(|attempt| attempt.locked().error = error(&outcome));
        outcome
    };
    ATTEMPT.scope(Mutex::new(Attempt { span, stage: None, error: None }), traced).await
}

/// Records the stage and the progress from a report in the running attempt's spans, if the attempt is traced.
pub(super) fn reported(report: &Report) {
    let copy = match report {
        Report::Migrate(copy) => copy,
        Report::Restore(restore) => &restore.copy,
        _ => return,
    };
    let stage_name = match copy.phase {
        MigratePhase::Planning => Some("list and compare"),
        MigratePhase::Copying => Some("transfer"),
        MigratePhase::Verifying => Some("verify"),
        MigratePhase::Done | MigratePhase::Failed | MigratePhase::Discarded => None,
    };
    let _ = ATTEMPT.try_with(|attempt| {
        let attempt = &mut *attempt.locked();
        if let Some(ended_stage) = attempt.stage.take_if(|stage| Some(stage.name.as_str()) != stage_name) {
            ended_stage.end(Timestamp::now(), None);
        }
        if let Some(stage_name) = stage_name
            && attempt.stage.is_none()
        {
            attempt.stage = Some(Span { parent: Some(attempt.span.id), ..attempt.span.trace.span(stage_name) });
        }
        // Keep the assignment's id, which is the first attribute, and replace the progress.
        attempt.span.attributes.truncate(1);
        let files = copy.progress.files_done;
        let bytes = copy.progress.bytes_done;
        attempt.span.attributes.extend([("fluvial.files", json!(files)), ("fluvial.bytes", json!(bytes))]);
    });
}
