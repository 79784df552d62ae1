//! Tests the claim that records who owns a mirror: its counter, a takeover, and the comparison after a restore.

use super::*;

fn token(run: &Run) -> &fluvial_base::copies::claim::Token {
    &run.work().preconditions.as_ref().unwrap().claim.as_ref().unwrap().1
}

/// Starts another operation with the same spec.
fn again(run: &mut Run) -> (OperationPhase, String) {
    run.world.operation.status = None;
    run.world.operation.metadata.uid.push('x');
    run.step(None)
}

// `sync --take-over` overwrites a copy whose claim would stop the sync, and `verify --take-over` reclaims a copy after
// a hub was restored.
#[test]
fn a_hub_that_was_refused_does_not_catch_up_by_counting_and_takes_over_only_when_told() {
    let mut run = Run::after(MigrateMode::Sync, MigrateMode::Sync);
    run.step(None);
    assert_eq!((token(&run).known, token(&run).claim.counter, token(&run).take_over), (1, 2, false));
    assert_eq!(run.step(Some(failed("NotOwner", false))).0, OperationPhase::Failed);
    for _ in 0..3 {
        let (phase, message) = again(&mut run);
        assert!(phase == OperationPhase::Failed && message.starts_with("NotOwner"), "{message}");
        assert_eq!((run.assigned.is_none(), run.known().homes[0].claim.counter), (true, 2));
    }
    run.world.operation.spec.take_over = true;
    run.now = NOW + SignedDuration::from_secs(60);
    again(&mut run);
    assert!(token(&run).take_over && token(&run).claim.counter > 60_000, "{:?}", token(&run));
    assert_eq!(run.known().homes[0].claim.conflict, None);
}

#[test]
fn a_dry_run_neither_counts_in_the_claim_nor_loses_it() {
    let mut run = Run::after(MigrateMode::Sync, MigrateMode::Sync);
    let before = run.known().homes[0].claim.clone();
    run.world.operation.spec.common.dry_run = true;
    run.step(None);
    assert!(run.work().is_dry_run());
    assert_eq!(run.step(Some(failed("NotOwner", false))).0, OperationPhase::Failed);
    assert_eq!(run.known().homes[0].claim, before);
}

#[test]
fn a_sync_waits_until_a_restored_hub_has_compared_the_claim() {
    let mut run = Run::after(MigrateMode::Sync, MigrateMode::Sync);
    run.known().homes[0].claim.unconfirmed = true;
    let (phase, message) = run.step(None);
    assert!(phase == OperationPhase::Pending && message.contains("has not compared the claim"), "{message}");
    assert_eq!((run.assigned.is_none(), run.known().homes[0].claim.counter), (true, 1));
    run.known().homes[0].claim.unconfirmed = false;
    assert_eq!(run.step(None).0, OperationPhase::Executing);
}
