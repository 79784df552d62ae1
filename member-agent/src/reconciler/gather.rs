//! Reduces ledger entries to the plan's inputs.

use std::collections::{BTreeSet, HashMap};

use fluvial_base::reporting::problem::Problem;
use fluvial_model::protocol::desired::Work;
use fluvial_model::protocol::report::{LoadPhase, MigratePhase, ProcessPhase, Report, RestoreReport};

use super::plan::{Assigned, TaskKind};
use crate::state::ledger::{Entry, Ledger};

/// The generation and kind of each task that completed in this process, by assignment id.
pub type Ended = HashMap<String, (u64, TaskKind)>;

/// The assignments that one round of the reconciler covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Due {
    /// All assignments.
    All,
    /// Only these ids, so that the cost of a round does not grow with the number of idle assignments.
    Only(BTreeSet<String>),
}

impl Due {
    /// Adds assignment ids to the round. `All` already includes them.
    #[must_use]
    pub fn and(self, more: impl IntoIterator<Item = String>) -> Self {
        match self {
            Self::All => Self::All,
            Self::Only(ids) => Self::Only(ids.into_iter().chain(more).collect()),
        }
    }
}

/// Reads the assignments in `due` from the ledger.
pub fn gather(ledger: &Ledger, due: &Due, ended: &Ended) -> Vec<Assigned> {
    let entries = match due {
        Due::All => ledger.changed_since(0).entries,
        Due::Only(ids) => ids.iter().filter_map(|id| ledger.entry(id)).collect(),
    };
    entries.iter().map(|entry| assigned(entry, ended)).collect()
}

/// Summarizes a ledger entry for the plan. It is settled if its task has completed in this process, or if its last
/// report is final for this generation.
fn assigned(entry: &Entry, ended: &Ended) -> Assigned {
    let assignment = &entry.assignment;
    let report = entry.last_report.as_deref();
    let task_kind = if assignment.unassigned { TaskKind::Cleaning } else { TaskKind::Working };
    let ended_here = ended.get(&assignment.id) == Some(&(assignment.generation, task_kind));
    let finished_before = !assignment.unassigned
        && report.is_some_and(|stored| stored.generation == assignment.generation && finished(&stored.report));
    Assigned {
        id: assignment.id.clone(),
        generation: assignment.generation,
        unassigned: assignment.unassigned,
        needs_cleanup: match assignment.work.underlying() {
            Work::Cache(_)
            | Work::Engine(_)
            | Work::Migrate(_)
            | Work::Mount(_)
            | Work::Restore(_)
            | Work::Process(_) => true,
            Work::Load(load) => load.served_by_fluid,
            Work::Scan(_)
            | Work::Contents(_)
            | Work::Remove(_)
            | Work::Keep(_)
            | Work::Claim(_)
            | Work::Watch(_)
            | Work::Serve(_)
            | Work::Backup(_)
            | Work::Repository(_)
            | Work::Paused(_)
            | Work::Leave(_) => false,
        },
        settled: ended_here || finished_before,
    }
}

/// Whether a report is final for its generation, even across restarts. Cache reports never are: caches are rechecked at
/// every start.
fn finished(report: &Report) -> bool {
    let has_given_up = |problem: &Option<Problem>| problem.as_ref().is_some_and(|problem| !problem.retrying);
    match report {
        Report::Scan(scan) => scan.found.is_some(),
        Report::Contents(contents) => contents.result_root.is_some(),
        Report::Cache(_) | Report::Engine(_) | Report::Mount(_) | Report::Serve(_) | Report::Watch(_) => false,
        Report::Backup(backup) => backup.written.is_some() || has_given_up(&backup.problem),
        Report::Repository(repository) => repository.found.is_some() || has_given_up(&repository.problem),
        Report::Migrate(migrate) | Report::Restore(RestoreReport { copy: migrate, .. }) => match migrate.phase {
            MigratePhase::Done | MigratePhase::Failed | MigratePhase::Discarded => true,
            MigratePhase::Planning | MigratePhase::Copying | MigratePhase::Verifying => false,
        },
        // A node's share of a load grows if another node leaves.
        Report::Load(load) => matches!(load.phase, LoadPhase::Done | LoadPhase::Failed) && !load.is_share(),
        Report::Process(process) => !matches!(process.phase, ProcessPhase::Waiting | ProcessPhase::Running),
        Report::Remove(remove) => remove.removed || has_given_up(&remove.problem),
        Report::Keep(keep) => keep.inventory.is_some() || has_given_up(&keep.problem),
        Report::Claim(claim) => claim.problem.as_ref().is_none_or(Problem::is_refusal),
        Report::Leave(leave) => leave.left,
    }
}
