//! A sync ends only when its copy is described.

use super::*;

/// A sync to a folder whose pass has just ended.
fn after_pass() -> Run {
    let mut run = Run::new(MigrateMode::Sync);
    let storage = &mut run.world.storages.get_mut("st").unwrap().spec;
    (storage.uri, storage.cluster) = ("file:///disk".into(), "a".into());
    run.single_step(None);
    assert_eq!(run.single_step(Some(passed("full", Changes::default()))).0, OperationPhase::Executing);
    assert_eq!(run.assigned, None);
    run
}

// A sync to a folder, or to a copy with restore points, ends only when the copy's description is written. The disk can
// then be unplugged, or the fleet discarded.
#[test]
fn a_sync_to_a_folder_ends_after_its_description() {
    let mut run = after_pass();
    assert_eq!(run.single_step(None).0, OperationPhase::Executing);
    run.describe_copies();
    let (phase, message) = run.single_step(None);
    assert!(phase == OperationPhase::Complete && message.ends_with("is up to date"), "{message}");
}

#[test]
fn a_sync_whose_description_never_comes_ends_and_says_so() {
    let mut run = after_pass();
    run.now += SignedDuration::from_mins(11);
    let (phase, message) = run.single_step(None);
    assert!(phase == OperationPhase::Complete && message.contains("description is not written yet"), "{message}");
}
