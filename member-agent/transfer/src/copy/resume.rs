//! Decides how a job that makes a new copy continues, from its journal and the state of its target. Pure.

use fluvial_base::manifest::hash::Root;
use fluvial_stores::backend::TargetState;
use fluvial_stores::error::TransferError;

use super::job::{CopyJob, CopyReport};
use crate::records::journal::Stage;

/// What a run does before its pass, or in place of it.
#[derive(Debug)]
pub(super) enum Resume {
    /// The copy is complete: return its report again.
    Done(Box<CopyReport>),
    /// The last run was killed after its commit, so only the journal must be updated. Holds the report, parsed and as
    /// JSON.
    Committed(Box<CopyReport>, String),
    /// The job is new.
    Start,
    /// The files that the job wrote are gone, so it starts again.
    Restart,
    /// The job was complete, but its target is now on another server, so it runs another pass.
    Reopen,
    /// The copy is unfinished, and continues where it stopped.
    Continue,
}

/// Chooses how the job continues. `journal_entry` is the job's target, source root and stage in the journal.
pub(super) fn decide(
    job: &CopyJob,
    journal_entry: Option<(String, Option<Root>, Stage)>,
    target: TargetState,
) -> Result<Resume, TransferError> {
    let target_exists = || TransferError::TargetExists { backend: job.target.redacted() };
    let job_differs = |what| Err(TransferError::JobDiffers { job: job.id.clone(), what });
    let stage = match journal_entry {
        None if target == TargetState::Absent => return Ok(Resume::Start),
        None => return Err(target_exists()),
        Some((recorded_target, _, _)) if recorded_target != job.target.redacted() => return job_differs("target"),
        Some((_, root, _)) if root != job.source_root => return job_differs("source root"),
        Some((_, _, stage)) => stage,
    };
    let parse_report = |json: &str| serde_json::from_str::<Box<CopyReport>>(json).ok();
    match (stage, target) {
        (_, TargetState::Absent) => Ok(Resume::Restart),
        (Stage::Done(json), _) => {
            // The stored report is valid only if the target is still on the same server.
            match parse_report(&json)
                .filter(|report| report.server.as_ref().is_none_or(|server| *server == job.server()))
            {
                Some(report) => Ok(Resume::Done(report)),
                None if target == TargetState::Partial => Ok(Resume::Reopen),
                None => Err(target_exists()),
            }
        }
        (Stage::Committing(json), TargetState::Visible) => {
            parse_report(&json).map(|report| Resume::Committed(report, json)).ok_or_else(target_exists)
        }
        (_, TargetState::Visible) => Err(target_exists()),
        (_, TargetState::Partial) => Ok(Resume::Continue),
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::Totals;
    use fluvial_stores::access::location::Location;

    use super::*;

    #[test]
    fn each_stage_and_target_state_has_its_decision() {
        let job = CopyJob::new("1", Vec::new(), Location::new("s3://b/x"));
        let root = "0".repeat(64);
        let report = |server: Option<&str>| {
            let totals = Totals::default();
            let none = 0;
            serde_json::json!({
                "root": root, "totals": totals, "bytes_copied": none, "bytes_reused": none, "parts_reused": none, "server": server
            })
            .to_string()
        };
        let at = |stage| Some((job.target.redacted(), None, stage));
        for (recorded, expected) in [
            (None, ["Start", "TargetExists", "TargetExists"]),
            (at(Stage::Copying), ["Restart", "Continue", "TargetExists"]),
            (at(Stage::Kept), ["Restart", "Continue", "TargetExists"]),
            (at(Stage::Committing(report(None))), ["Restart", "Continue", "Committed"]),
            (at(Stage::Committing("{".into())), ["Restart", "Continue", "TargetExists"]),
            (at(Stage::Done(report(None))), ["Restart", "Done", "Done"]),
            (at(Stage::Done(report(Some("")))), ["Restart", "Done", "Done"]),
            (at(Stage::Done(report(Some("other")))), ["Restart", "Reopen", "TargetExists"]),
            (at(Stage::Done("{".into())), ["Restart", "Reopen", "TargetExists"]),
            (Some(("s3://b/y".into(), None, Stage::Copying)), ["JobDiffers"; 3]),
            (Some((job.target.redacted(), Some(root.parse().unwrap()), Stage::Copying)), ["JobDiffers"; 3]),
        ] {
            let states = [TargetState::Absent, TargetState::Partial, TargetState::Visible];
            for (state, expected) in states.into_iter().zip(expected) {
                let decided = decide(&job, recorded.clone(), state)
                    .map_or_else(|error| format!("{error:?}"), |decided| format!("{decided:?}"));
                assert!(decided.starts_with(expected), "{recorded:?}, {state:?}: {decided}");
            }
        }
    }
}
