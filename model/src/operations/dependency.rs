//! ③ Dependencies between operations (`runAfter`).
//!
//! Invariants: an operation starts only after its predecessor is complete. It fails as soon as that becomes impossible,
//! because the predecessor failed, was cancelled or deleted, or the dependencies form a cycle. So no chain waits for a
//! predecessor that cannot complete.
//!
//! Deliberately absent: affinity to the predecessor's nodes (`affinityStrategy`). A dataset's caches determine where
//! its operations run.

use std::collections::BTreeSet;

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::parts::operation::{AWAITS_REFERENCES, Operation, OperationStatus, RunAfter, WaitingFor};
use fluvial_kinds::kinds::parts::operation_ref::{OperationKind, OperationPhase};
use jiff::{SignedDuration, Timestamp};

/// How long after its creation an operation waits for missing objects that it refers to.
pub const REFERENCE_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

/// Turns a failure into a wait if the operation only lacks a dataset, Storage, repository or cluster that may still be
/// created. Returns `None` if the failure in `planned` stands.
///
/// `current` is the operation before this step. It must be Pending, have the annotation that asks for waiting, and be
/// younger than `REFERENCE_TIMEOUT`.
pub fn await_references<O: Operation>(current: &O, planned: &O, now: Timestamp) -> Option<O> {
    const REASONS: [Reason; 4] =
        [Reason::DatasetNotFound, Reason::StorageNotFound, Reason::RepositoryNotFound, Reason::ClusterNotFound];
    let meta = current.meta();
    let failure = planned.operation_status().filter(|status| REASONS.contains(&status.reason))?;
    let deadline = meta.creation_timestamp?.checked_add(REFERENCE_TIMEOUT).ok()?;
    let may_wait = current.phase() == OperationPhase::Pending && meta.annotations.contains_key(AWAITS_REFERENCES);
    (may_wait && now < deadline).then(|| {
        let mut waiting = current.clone();
        let status = waiting.operation_status_mut();
        status.observed_generation = meta.generation;
        status.wait(format!("{}; waiting for it until {deadline}", failure.message));
        waiting
    })
}

/// The state of an operation that another one runs after.
#[derive(Debug, Clone)]
pub struct Predecessor {
    pub phase: OperationPhase,
    pub message: String,
    pub run_after: Option<RunAfter>,
}

impl Predecessor {
    pub fn of(operation: &impl Operation) -> Self {
        let message = operation.operation_status().map(|status| status.message.clone()).unwrap_or_default();
        Self { phase: operation.phase(), message, run_after: operation.run_after().cloned() }
    }
}

/// Whether an operation may begin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DependencyState {
    Satisfied,
    /// The operation must wait for its predecessor. `known` is whether the predecessor exists.
    Waiting {
        message: String,
        known: bool,
    },
    Unsatisfiable {
        reason: Reason,
        message: String,
    },
}

/// Decides whether `operation` (its kind and name) may start, given the predecessor that `run_after` names.
/// `find_operation` looks up operations in its namespace.
pub fn dependency_state(
    operation: (OperationKind, &str),
    run_after: &RunAfter,
    status: &OperationStatus,
    find_operation: impl Fn(OperationKind, &str) -> Option<Predecessor>,
) -> DependencyState {
    let kind = run_after.kind.as_str();
    let name = &run_after.name;
    let unsatisfiable = |reason, message| DependencyState::Unsatisfiable { reason, message };

    // What an earlier step saw: `Some(true)` an unfinished predecessor, `Some(false)` a complete one, `None` none yet.
    let was_seen_unfinished = status.waits_for_predecessor();
    if was_seen_unfinished == Some(false) {
        // The predecessor was seen complete, and may have been deleted since.
        return DependencyState::Satisfied;
    }
    let Some(predecessor) = find_operation(run_after.kind, name) else {
        if was_seen_unfinished == Some(true) {
            return unsatisfiable(
                Reason::PredecessorDeleted,
                format!("{kind} {name} was deleted before it was seen to be complete"),
            );
        }
        return DependencyState::Waiting {
            message: format!("waits for {kind} {name}, which does not exist"),
            known: false,
        };
    };
    match predecessor.phase {
        OperationPhase::Complete => DependencyState::Satisfied,
        OperationPhase::Failed => unsatisfiable(
            Reason::PredecessorFailed,
            format!("{kind} {name}, which it runs after, failed: {}", predecessor.message),
        ),
        OperationPhase::Cancelled => {
            unsatisfiable(Reason::PredecessorCancelled, format!("{kind} {name}, which it runs after, was cancelled"))
        }
        OperationPhase::Pending | OperationPhase::Executing | OperationPhase::Paused
            if has_cycle(operation, run_after, &find_operation) =>
        {
            unsatisfiable(Reason::RunsAfterItself, format!("{kind} {name} runs after this operation"))
        }
        OperationPhase::Pending | OperationPhase::Executing | OperationPhase::Paused => {
            DependencyState::Waiting { message: format!("waits until {kind} {name} is complete"), known: true }
        }
    }
}

/// Whether the chain of predecessors leads back to `operation`.
fn has_cycle(
    operation: (OperationKind, &str),
    run_after: &RunAfter,
    find_operation: &impl Fn(OperationKind, &str) -> Option<Predecessor>,
) -> bool {
    let mut seen_operations = BTreeSet::new();
    let mut next_link = Some(run_after.clone());
    while let Some(RunAfter { kind, name, .. }) = next_link {
        if (kind, name.as_str()) == operation {
            return true;
        }
        next_link = find_operation(kind, &name).and_then(|predecessor| predecessor.run_after);
        if !seen_operations.insert((kind, name)) {
            return false;
        }
    }
    false
}

/// Records the state of the dependency, if any, in `status`. Returns whether the operation may start now.
pub fn check(status: &mut OperationStatus, dependency_state: Option<&DependencyState>, now: Timestamp) -> bool {
    let Some(dependency_state) = dependency_state else { return true };
    let waits = matches!(dependency_state, DependencyState::Waiting { .. });

    // Remember that the predecessor has been seen. Despite its name, `operation_complete` is true while waiting for it.
    if !matches!(dependency_state, DependencyState::Waiting { known: false, .. }) {
        status.waiting_for = Some(WaitingFor { operation_complete: Some(waits) });
    }
    match dependency_state {
        DependencyState::Satisfied => return true,
        DependencyState::Waiting { message, .. } => status.wait(message.clone()),
        DependencyState::Unsatisfiable { reason, message } => {
            status.finish(OperationPhase::Failed, reason.clone(), message, now)
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const LOAD: OperationKind = OperationKind::DataLoad;

    fn after(name: &str) -> RunAfter {
        RunAfter { api_version: None, kind: LOAD, name: name.to_owned(), namespace: None, affinity_strategy: None }
    }

    /// Runs `(name, predecessor)` operations until nothing changes, failing the one named `fails`. Returns their phases
    /// and reasons.
    fn run(chain: &[(&str, Option<&str>)], fails: &str) -> BTreeMap<String, (OperationPhase, Reason)> {
        let mut all: BTreeMap<String, (Option<RunAfter>, OperationStatus)> =
            chain.iter().map(|(name, of)| ((*name).to_owned(), (of.map(after), OperationStatus::default()))).collect();
        for _ in 0..=chain.len() {
            for name in all.keys().cloned().collect::<Vec<_>>() {
                let find = |_, name: &str| {
                    let (run_after, status) = all.get(name)?;
                    Some(Predecessor {
                        phase: status.phase,
                        message: status.message.clone(),
                        run_after: run_after.clone(),
                    })
                };
                let (run_after, mut status) = all[&name].clone();
                let dependency_state =
                    run_after.as_ref().map(|after| dependency_state((LOAD, &name), after, &status, find));
                if !status.phase.is_final() && check(&mut status, dependency_state.as_ref(), Timestamp::UNIX_EPOCH) {
                    let end = if name == fails { OperationPhase::Failed } else { OperationPhase::Complete };
                    status.finish(end, Reason::Unset, "the disk is full", Timestamp::UNIX_EPOCH);
                }
                all.insert(name, (run_after, status));
            }
        }
        all.into_iter().map(|(name, (_, status))| (name, (status.phase, status.reason))).collect()
    }

    #[test]
    fn only_an_operation_admitted_early_waits_for_its_references_and_not_for_ever() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut load = fluvial_kinds::kinds::operations::dataload::DataLoad::new("n", "l", Default::default());
        load.metadata.creation_timestamp = Some(at(0));
        let waits = |load: &fluvial_kinds::kinds::operations::dataload::DataLoad, reason, second| {
            let mut failed = load.clone();
            failed.operation_status_mut().finish(OperationPhase::Failed, reason, "", at(second));
            await_references(load, &failed, at(second)).is_some()
        };
        assert!(!waits(&load, Reason::DatasetNotFound, 1));
        load.metadata.annotations.insert(AWAITS_REFERENCES.to_owned(), "true".to_owned());
        assert!(waits(&load, Reason::DatasetNotFound, 599));
        assert!(!waits(&load, Reason::DatasetNotFound, 600) && !waits(&load, Reason::NoRoute, 1));
    }

    #[test]
    fn a_chain_runs_in_order_and_ends_where_one_fails() {
        let chain = [("c", Some("b")), ("b", Some("a")), ("a", None)];
        assert!(run(&chain, "").values().all(|(phase, _)| *phase == OperationPhase::Complete));
        let ends = run(&chain, "b");
        assert_eq!(ends["a"].0, OperationPhase::Complete);
        assert_eq!(ends["c"], (OperationPhase::Failed, Reason::PredecessorFailed));
    }

    // An operation with `runAfter` fails if its predecessor fails.
    #[test]
    fn operations_in_or_behind_a_cycle_fail() {
        let ends = run(&[("a", Some("b")), ("b", Some("c")), ("c", Some("a")), ("d", Some("a"))], "");
        assert!(ends.values().all(|(phase, _)| *phase == OperationPhase::Failed), "{ends:?}");
        assert_eq!(ends["a"].1, "RunsAfterItself");
    }

    // An operation with `runAfter` starts when the named operation is `Complete`, and waits if that one does not exist
    // yet. It fails if its predecessor fails, is cancelled or is deleted first.
    #[test]
    fn missing_predecessor_is_awaited_but_deleted_one_fails() {
        let mut status = OperationStatus::default();
        let gone = |_, _: &str| None::<Predecessor>;
        let first = dependency_state((LOAD, "b"), &after("a"), &status, gone);
        assert!(!check(&mut status, Some(&first), Timestamp::UNIX_EPOCH) && !status.phase.is_final(), "{first:?}");
        let there = Predecessor { phase: OperationPhase::Executing, message: String::new(), run_after: None };
        let second = dependency_state((LOAD, "b"), &after("a"), &status, |_, _| Some(there.clone()));
        assert!(!check(&mut status, Some(&second), Timestamp::UNIX_EPOCH) && !status.phase.is_final(), "{second:?}");
        let third = dependency_state((LOAD, "b"), &after("a"), &status, gone);
        assert!(
            matches!(third, DependencyState::Unsatisfiable { reason: Reason::PredecessorDeleted, .. }),
            "{third:?}"
        );
        let done = Predecessor { phase: OperationPhase::Complete, ..there.clone() };
        let fourth = dependency_state((LOAD, "b"), &after("a"), &status, |_, _| Some(done.clone()));
        assert!(check(&mut status, Some(&fourth), Timestamp::UNIX_EPOCH));
        assert_eq!(
            dependency_state((LOAD, "b"), &after("a"), &status, gone),
            DependencyState::Satisfied,
            "it was seen to be complete"
        );
    }
}
