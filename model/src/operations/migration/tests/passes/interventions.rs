//! Tests of what a user changes while a pass runs.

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
