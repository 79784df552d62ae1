//! When a cutover switches the source, when it gives up, and when it does not begin.

use super::*;
use crate::kinds::dataset::EngineStatus;
use crate::kinds::dataset::history::Rollback;

fn changed_one_file() -> MigrateReport {
    passed("full", Changes { changed: 1, ..Changes::default() })
}

// Promise: sync/proof
#[test]
fn a_cutover_switches_only_after_a_later_pass_has_found_no_change() {
    use OperationPhase::{Complete, Executing, Pending};
    let mut run = Run::after(MigrateMode::Sync, MigrateMode::Cutover);
    run.step(None);
    // The first pass proves nothing, even if it finds no change.
    for report in [passed("full", Changes::default()), changed_one_file()] {
        assert_eq!(run.step(Some(report)).0, Pending);
        assert_eq!(run.known().cutover, None);
        assert_eq!([run.wait(2), run.wait(1)], [Pending, Executing]);
    }
    assert_eq!(run.step(Some(passed("full", Changes::default()))).0, Complete);
    assert!(run.known().cutover.is_some());
}

// Promise: sync/proof
#[test]
fn a_source_that_still_changes_at_the_deadline_fails_the_cutover() {
    for (deadline_seconds, seconds) in [(None, 30), (Some(100), 100)] {
        let mut run = Run::after(MigrateMode::Sync, MigrateMode::Cutover);
        run.world.operation.spec.deadline_seconds = deadline_seconds;
        run.step(None);
        for pause in [seconds - 3, 3] {
            assert_eq!(run.step(Some(changed_one_file())).0, OperationPhase::Pending);
            run.wait(pause);
        }
        let (phase, message) = run.step(Some(changed_one_file()));
        assert!(phase == OperationPhase::Failed && message.starts_with("SourceChanging"), "{message}");
        assert_eq!(run.known().cutover, None);
    }
}

// Promise: sync/unsupported
#[test]
fn a_dataset_whose_files_are_in_an_engine_is_not_cut_over() {
    let mut run = Run::new(MigrateMode::Cutover);
    run.known().engines.push(EngineStatus { source: true, ..EngineStatus::default() });
    let (phase, message) = run.step(None);
    assert!(phase == OperationPhase::Failed && message.starts_with("Unsupported"), "{message}");
}

// Promise: sync/rolled-back
#[test]
fn a_cutover_waits_for_the_end_of_a_rollback() {
    let mut run = Run::after(MigrateMode::Sync, MigrateMode::Cutover);
    run.known().rollback = Some(Rollback { version: 1, time: NOW });
    let (phase, message) = run.step(None);
    assert!(phase == OperationPhase::Pending && message.contains("rollback to version 1"), "{message}");
    assert_eq!(run.assigned, None);
}
