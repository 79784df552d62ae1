//! When a cutover switches the source, when it gives up, and when it does not begin.

use fluvial_base::copies::file_report::Summary;
use fluvial_kinds::kinds::data::dataset::EngineStatus;
use fluvial_kinds::kinds::data::dataset::history::{Cause, Rollback};

use super::*;
use crate::copies::versions::{self, Found};

fn changed_one_file() -> MigrateReport {
    passed("full", Changes { changed: 1, ..Changes::default() })
}

// A cutover holds until the spec names other sources. The dataset's patterns apply to the new source, and other
// people's files in the copy stay out of the dataset.
// Promise: sync/proof
#[test]
fn a_cutover_switches_only_after_a_later_pass_has_found_no_change() {
    use OperationPhase::{Complete, Executing, Pending};
    let mut run = Run::after(MigrateMode::Sync, MigrateMode::Cutover);
    run.step(None);
    // The cutover does not switch after its first pass, even one without changes, nor after a pass that finds a change.
    for report in [passed("full", Changes::default()), changed_one_file()] {
        assert_eq!(run.step(Some(report)).0, Pending);
        assert_eq!(run.known().cutover, None);
        assert_eq!([run.wait(2), run.wait(1)], [Pending, Executing]);
    }
    assert_eq!(run.step(Some(passed("full", Changes::default()))).0, Complete);
    assert!(run.known().cutover.is_some());
}

// The default deadline is 30 s after the first pass, and longer for a large source.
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

#[test]
fn a_dataset_whose_files_are_in_an_engine_is_not_cut_over() {
    let mut run = Run::new(MigrateMode::Cutover);
    run.known().engines.push(EngineStatus { source: true, ..EngineStatus::default() });
    let (phase, message) = run.step(None);
    assert!(phase == OperationPhase::Failed && message.starts_with("Unsupported"), "{message}");
}

#[test]
fn a_cutover_waits_for_the_end_of_a_rollback() {
    let mut run = Run::after(MigrateMode::Sync, MigrateMode::Cutover);
    run.known().rollback = Some(Rollback { version: 1, time: NOW });
    let (phase, message) = run.step(None);
    assert!(phase == OperationPhase::Pending && message.contains("rollback to version 1"), "{message}");
    assert_eq!(run.assigned, None);
}

// An undo first lists the new source. If files were added, changed or removed there since the cutover, it counts and
// lists them, and fails with `SourceChanged` unless you pass `--abandon-changes` or have synced them back.
#[test]
fn an_undo_needs_consent_to_abandon_changes() {
    let two = Changes { added: 1, removed: 1, ..Changes::default() };
    for (counted, has_consent, is_undone, text) in [
        (Some(two), false, false, "1 added, 0 changed, 1 removed"),
        (Some(two), true, true, "1 added, 0 changed, 1 removed"),
        // Only modes or directories differ.
        (Some(Changes::default()), false, true, ""),
        // Without a manifest the changes cannot be counted, so the undo needs the user's consent.
        (None, false, false, "--abandon-changes"),
    ] {
        let (mut run, _) = cut_over(&PassResult::default(), false);
        let operation = &mut run.world.operation;
        operation.status = None;
        operation.spec.to.storage = None;
        operation.spec.undo = true;
        operation.spec.abandon_changes = has_consent;
        assert!(run.step(None).1.contains("has listed the dataset's sources"));
        let manifest = &done("written since").version.unwrap();
        let found = Found { manifest, listed_as: None, cause: Cause::Scan, time: NOW };
        versions::make_current(run.known(), &found);
        run.answer_scan("True");
        run.step(None);
        let mut report = passed("", Changes { added: 2, ..Changes::default() });
        report.result.as_mut().unwrap().version_changes =
            counted.map(|changes| Box::new((changes, Summary::default())));
        let mut message = run.step(Some(report)).1;
        assert_eq!(run.known().cutover.is_none(), is_undone, "{message}");
        if is_undone {
            run.answer_scan("True");
            message = run.step(None).1;
        }
        assert!(message.contains(text), "{message}");
    }
}

// If the source has files and the filter selects none, a sync, a cutover or a rule fails with `SourceEmpty`, unless you
// pass `--allow-empty`. Through a relay, a filtered source without any files fails too.
#[test]
fn a_filter_that_selects_nothing_fails_unless_the_source_is_empty_or_that_is_allowed() {
    for (has_empty_sources, allow_empty, fails) in [(false, false, true), (true, false, false), (false, true, false)] {
        let mut run = Run::new(MigrateMode::Sync);
        run.world.dataset.spec.mounts[0].include = vec!["*.none".into()];
        run.world.operation.spec.allow_empty = allow_empty;
        run.known().files = 0;
        run.step(None);
        let mut report = passed("empty", Changes::default());
        report.version.as_mut().unwrap().totals.files = 0;
        report.result.as_mut().unwrap().has_empty_sources = has_empty_sources;
        let (phase, message) = run.step(Some(report));
        assert_eq!(phase == OperationPhase::Failed, fails, "{message}");
    }
}

// Promise: sync/empty-source
#[test]
fn a_source_that_has_only_odd_keys_is_not_empty() {
    for keys in [0, 2] {
        let mut run = Run::after(MigrateMode::Sync, MigrateMode::Sync);
        run.step(None);
        let mut report = passed("empty", Changes::default());
        report.version.as_mut().unwrap().totals.files = 0;
        let account =
            fluvial_base::copies::account::Account { source: keys, target: keys, equal: keys, ..Default::default() };
        report.result.as_mut().unwrap().account = Some(account);
        let (phase, message) = run.step(Some(report));
        assert_eq!(phase == OperationPhase::Failed, keys == 0, "{message}");
    }
}
