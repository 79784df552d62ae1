//! Tests of what a user changes while a pass runs.

use fluvial_base::copies::transfer::Bottleneck;

use super::*;

#[test]
fn a_changed_or_lifted_bandwidth_limit_reaches_the_running_pass() {
    let mut run = Run::new(MigrateMode::Sync);
    run.world.operation.spec.bytes_per_second = Some(1000);
    run.step(None);
    let pass = run.work().pass_number;
    for limit in [Some(1000), Some(5000), None] {
        run.world.operation.spec.bytes_per_second = limit;
        run.step(Some(report(MigratePhase::Copying)));
        assert_eq!((run.work().bytes_per_second, run.work().pass_number, run.work().cancel), (limit, pass, false));
    }
}

#[test]
fn a_cancelled_first_sync_leaves_a_copy_with_the_bytes_that_it_wrote() {
    let mut run = Run::new(MigrateMode::Sync);
    run.step(None);
    let progress = Progress { bytes_done: 40, bytes_total: 100, ..Progress::default() };
    run.step(Some(MigrateReport { progress, ..report(MigratePhase::Copying) }));
    run.world.operation.spec.common.cancel = true;
    run.step(None);
    let stopped = MigrateReport { kept: true, progress: Progress::default(), ..report(MigratePhase::Discarded) };
    assert_eq!(run.step(Some(stopped)).0, OperationPhase::Cancelled);
    assert_eq!(run.known().homes[0].bytes, 40);
}

#[test]
fn the_line_is_not_blamed_for_a_copy_that_runs_at_its_limit() {
    let mut run = Run::new(MigrateMode::Sync);
    run.world.operation.spec.bytes_per_second = Some(1000);
    run.step(None);
    for (bytes_per_second, expected) in [(950.0, Bottleneck::Limit), (300.0, Bottleneck::Line)] {
        let progress = Progress { bytes_per_second, bottleneck: Some(Bottleneck::Line), ..Progress::default() };
        run.step(Some(MigrateReport { progress, ..report(MigratePhase::Copying) }));
        assert_eq!(run.world.operation.status.as_ref().unwrap().operation.progress.bottleneck, Some(expected));
    }
}
