//! Decides what to start, stop, clean up and forget. Pure and idempotent: after its steps are applied, the plan is
//! empty.
//!
//! | assignment | running task | step |
//! |---|---|---|
//! | assigned, not settled | none | start |
//! | assigned, settled | none | |
//! | assigned | this generation, or a cleanup | (continue; replan when it ends) |
//! | assigned | another generation | stop, then start |
//! | unassigned, needs cleanup | none | clean, then forget |
//! | unassigned, nothing to clean up | none | forget |
//! | unassigned | work | stop |
//! | absent | any | stop |

use std::collections::{BTreeMap, BTreeSet};

/// What a task does for an assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TaskKind {
    /// Performing the assigned work.
    Working,
    /// Cleaning up after unassigned work.
    Cleaning,
}

/// An assignment in the ledger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assigned {
    pub id: String,
    pub generation: u64,
    /// Whether the hub has unassigned it.
    pub unassigned: bool,
    /// Whether unassigning it requires cleanup.
    pub needs_cleanup: bool,
    /// Whether this generation's work, or its cleanup if unassigned, is finished.
    pub settled: bool,
}

/// A task that is running for an assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Running {
    pub id: String,
    pub generation: u64,
    pub task_kind: TaskKind,
    /// Whether the task has been cancelled.
    pub stopping: bool,
}

/// One action of the plan. A restart takes two steps: a stop, and a start in the round after the task has ended.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Cancel the task; its work can be resumed.
    Stop { id: String },
    /// Start the work.
    Start { id: String, generation: u64 },
    /// Start removing what the work has left behind, and then remove its entry from the ledger.
    Clean { id: String, generation: u64 },
    /// Remove the unassigned entry from the ledger.
    Forget { id: String, generation: u64 },
}

/// Returns the steps that converge `running` on `assigned`: stops first, each kind in id order.
pub fn plan(assigned: &[Assigned], running: &[Running]) -> Vec<Step> {
    let tasks_by_id: BTreeMap<&str, &Running> = running.iter().map(|task| (task.id.as_str(), task)).collect();
    let assigned_ids: BTreeSet<&str> = assigned.iter().map(|assigned| assigned.id.as_str()).collect();
    let orphans = running.iter().filter(|task| !task.stopping && !assigned_ids.contains(task.id.as_str()));
    let mut steps: Vec<Step> = orphans.map(|task| Step::Stop { id: task.id.clone() }).collect();
    for assignment in assigned {
        let step = match tasks_by_id.get(assignment.id.as_str()) {
            Some(task) => step_with_task(assignment, task),
            None => step_without_task(assignment),
        };
        steps.extend(step);
    }
    steps.sort();
    steps
}

/// Returns a stop if the task works on an assignment that was unassigned or has a new generation. A task that is
/// cleaning up or already stopping is left alone.
fn step_with_task(assigned: &Assigned, task: &Running) -> Option<Step> {
    let stop = match (task.stopping, task.task_kind) {
        (true, _) | (false, TaskKind::Cleaning) => false,
        (false, TaskKind::Working) => assigned.unassigned || task.generation != assigned.generation,
    };
    stop.then(|| Step::Stop { id: assigned.id.clone() })
}

/// Returns the step for an assignment that has no running task, or `None` if its work is finished and still assigned.
fn step_without_task(assigned: &Assigned) -> Option<Step> {
    let id = assigned.id.clone();
    let generation = assigned.generation;
    if assigned.unassigned {
        let is_cleanup_due = assigned.needs_cleanup && !assigned.settled;
        Some(if is_cleanup_due { Step::Clean { id, generation } } else { Step::Forget { id, generation } })
    } else if assigned.settled {
        None
    } else {
        Some(Step::Start { id, generation })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn assigned(generation: u64, unassigned: bool, needs_cleanup: bool, settled: bool) -> Assigned {
        Assigned { id: "a".to_owned(), generation, unassigned, needs_cleanup, settled }
    }

    fn running(generation: u64, task_kind: TaskKind, stopping: bool) -> Running {
        Running { id: "a".to_owned(), generation, task_kind, stopping }
    }

    #[test]
    fn each_case_has_its_step() {
        use TaskKind::{Cleaning, Working};
        let id = || "a".to_owned();
        let start = Step::Start { id: id(), generation: 2 };
        let clean = Step::Clean { id: id(), generation: 2 };
        let stop = Step::Stop { id: id() };
        let forget = Step::Forget { id: id(), generation: 2 };
        let cases = [
            ("new work", Some(assigned(2, false, true, false)), None, Some(&start)),
            ("settled work", Some(assigned(2, false, true, true)), None, None),
            ("work that runs", Some(assigned(2, false, true, false)), Some(running(2, Working, false)), None),
            (
                "an older generation runs",
                Some(assigned(2, false, true, false)),
                Some(running(1, Working, false)),
                Some(&stop),
            ),
            ("and is stopping", Some(assigned(2, false, true, false)), Some(running(1, Working, true)), None),
            (
                "assigned again while cleaned up",
                Some(assigned(2, false, true, false)),
                Some(running(1, Cleaning, false)),
                None,
            ),
            ("unassigned, runs", Some(assigned(2, true, true, false)), Some(running(2, Working, false)), Some(&stop)),
            ("unassigned, needs cleanup", Some(assigned(2, true, true, false)), None, Some(&clean)),
            (
                "unassigned, being cleaned up",
                Some(assigned(2, true, true, false)),
                Some(running(2, Cleaning, false)),
                None,
            ),
            ("unassigned, cleaned up", Some(assigned(2, true, true, true)), None, Some(&forget)),
            ("unassigned, nothing to clean up", Some(assigned(2, true, false, false)), None, Some(&forget)),
            ("not assigned, runs", None, Some(running(2, Working, false)), Some(&stop)),
            ("not assigned, stopping", None, Some(running(2, Cleaning, true)), None),
        ];
        for (name, assigned, running, expected) in cases {
            let steps = plan(assigned.as_slice(), running.as_slice());
            assert_eq!(steps.first(), expected, "{name}");
            assert!(steps.len() <= 1, "{name}");
        }
    }

    /// Simulates applying the steps.
    fn done(steps: &[Step], assigned: &mut Vec<Assigned>, running: &mut Vec<Running>) {
        for step in steps {
            match step.clone() {
                Step::Stop { id } => {
                    running.iter_mut().filter(|task| task.id == id).for_each(|task| task.stopping = true)
                }
                Step::Start { id, generation } => {
                    running.push(Running { id, generation, task_kind: TaskKind::Working, stopping: false });
                }
                Step::Clean { id, generation } => {
                    running.push(Running { id, generation, task_kind: TaskKind::Cleaning, stopping: false });
                }
                Step::Forget { id, .. } => assigned.retain(|assigned| assigned.id != id),
            }
        }
    }

    fn worlds() -> impl Strategy<Value = (Vec<Assigned>, Vec<Running>)> {
        let assigned =
            (0u8..6, 1u64..4, any::<[bool; 3]>()).prop_map(|(id, generation, [unassigned, dirty, settled])| Assigned {
                id: id.to_string(),
                generation,
                unassigned,
                needs_cleanup: dirty,
                settled,
            });
        let running =
            (0u8..6, 1u64..4, any::<[bool; 2]>()).prop_map(|(id, generation, [cleaning, stopping])| Running {
                id: id.to_string(),
                generation,
                task_kind: if cleaning { TaskKind::Cleaning } else { TaskKind::Working },
                stopping,
            });
        let some = |max| 0..max;
        (proptest::collection::vec(assigned, some(8)), proptest::collection::vec(running, some(8))).prop_map(
            |(mut assigned, mut running)| {
                assigned.sort_by(|a, b| a.id.cmp(&b.id));
                assigned.dedup_by(|a, b| a.id == b.id);
                running.sort_by(|a, b| a.id.cmp(&b.id));
                running.dedup_by(|a, b| a.id == b.id);
                (assigned, running)
            },
        )
    }

    proptest! {
        #[test]
        fn planning_again_does_nothing((mut assigned, mut running) in worlds()) {
            let steps = plan(&assigned, &running);
            done(&steps, &mut assigned, &mut running);
            prop_assert_eq!(plan(&assigned, &running), vec![]);
        }

        #[test]
        fn an_assignment_never_gets_two_tasks((assigned, running) in worlds()) {
            for step in plan(&assigned, &running) {
                if let Step::Start { id, .. } | Step::Clean { id, .. } | Step::Forget { id, .. } = step {
                    prop_assert!(!running.iter().any(|task| task.id == id));
                }
            }
        }

        #[test]
        fn repeated_passes_converge_on_desired_state((mut assigned, mut running) in worlds()) {
            for _ in 0..4 {
                let steps = plan(&assigned, &running);
                done(&steps, &mut assigned, &mut running);
                // Cancelled tasks exit, and finished cleanups remove their assignment.
                for task in running.iter().filter(|task| task.task_kind == TaskKind::Cleaning && !task.stopping) {
                    assigned.retain(|assigned| !(assigned.unassigned && assigned.id == task.id));
                }
                running.retain(|task| !task.stopping && task.task_kind == TaskKind::Working);
            }
            let wanted: Vec<_> = assigned.iter().filter(|a| !a.settled).map(|a| (a.id.clone(), a.generation)).collect();
            prop_assert!(assigned.iter().all(|a| !a.unassigned));
            for (id, generation) in wanted {
                prop_assert!(running.iter().any(|task| task.id == id && task.generation == generation));
            }
            prop_assert!(running.iter().all(|task| assigned.iter().any(|a| a.id == task.id)));
        }
    }
}
