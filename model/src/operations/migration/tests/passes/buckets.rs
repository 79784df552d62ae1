//! Archived objects, storage classes, and the relocation of tables.

use fluvial_base::copies::archive::{BucketSettings, RestoreTier};
use fluvial_base::copies::transfer::{Payload, Traffic};
use fluvial_kinds::kinds::operations::datamigrate::RelocatedTable;
use serde_json::json;

use super::*;

fn with(result: PassResult) -> Option<MigrateReport> {
    Some(MigrateReport { result: Some(Box::new(result)), ..done("full") })
}

fn table(problem: Option<&str>) -> Option<MigrateReport> {
    let table = RelocatedTable { path: "t".into(), problem: problem.map(Into::into), ..RelocatedTable::default() };
    with(PassResult { tables: Some(vec![table]), ..PassResult::default() })
}

// Promise: migrations/dry-run
#[test]
fn restoring_counts_against_the_cost_limit_only_when_it_is_asked_for() {
    for (tier, price, cost) in [
        (Some(RestoreTier::Bulk), Some(3.0), Some(6.0)),
        (Some(RestoreTier::Bulk), None, None),
        (None, Some(3.0), Some(0.0)),
    ] {
        let mut run = Run::new(MigrateMode::Sync);
        run.world.dataset.spec.mounts[0].mount_point = "s3://old".into();
        run.world.storage("old", json!({ "uri": "s3://old", "cluster": "a", "pricePerGbRestored": price }));
        let free = LinkSpec { from: "*".into(), to: "*".into(), egress_price_per_gb: Some(0.0), ..LinkSpec::default() };
        run.world.links.insert("free".into(), Link::new("", "free", free));
        let spec = &mut run.world.operation.spec;
        spec.copy.restore_archived = tier;
        spec.max_cost = Some(5.0);
        spec.common.dry_run = true;
        run.step(None);
        let traffic = Traffic { archived: vec![Payload { bytes: 2_000_000_000, requests: 7 }], ..Traffic::default() };
        let settings = BucketSettings { old_versions: Some(2), lifecycle_rules: Some(0), ..BucketSettings::default() };
        let (_, message) = run.step(with(PassResult {
            traffic: Some(traffic),
            buckets: vec![("B".into(), settings)],
            ..PassResult::default()
        }));
        assert_eq!(message.contains("would stop"), tier.is_some(), "{message}");
        let status = run.world.operation.status.unwrap();
        assert_eq!(status.refusal.as_ref().map(|refusal| refusal.reason.as_str()), tier.and(Some("OverBudget")));
        let plan = status.plan.unwrap();
        assert_eq!((plan.cost, plan.archived.unwrap().files), (cost, 7));
        assert!(
            matches!(&plan.stays_behind[..], [old, unknown] if old.starts_with("2 old versions") && unknown.starts_with("any object locks of B"))
        );
    }
}

#[test]
fn a_storage_class_outlasts_the_refresh_of_a_running_pass_and_needs_a_bucket() {
    let mut run = Run::new(MigrateMode::Sync);
    run.world.operation.spec.storage_class = "COLD".into();
    for _ in 0..2 {
        run.step(None);
        assert_eq!(run.work().target.options["storage_class"], "COLD");
    }
    let mut run = Run::new(MigrateMode::Sync);
    run.world.operation.spec.storage_class = "COLD".into();
    run.world.storage("st", json!({ "uri": "file:///disk", "cluster": "a" }));
    assert!(run.step(None).1.contains("has no storage class"));
}

// If a table cannot be relocated, the cutover fails as `NotRelocated` before the switch. With `--allow-left-out`, it
// skips and reports such tables.
#[test]
fn a_table_that_goes_bad_in_the_last_pass_stops_the_switch() {
    let mut run = Run::new(MigrateMode::Cutover);
    run.world.operation.spec.relocate_tables = true;
    run.step(None);
    run.step(table(None));
    run.wait(3);
    let (_, message) = run.step(table(Some("why")));
    assert!(message.starts_with("NotRelocated") && run.known().cutover.is_none(), "{message}");
}

#[test]
fn tables_can_be_relocated_after_the_cutover_and_a_failure_is_no_success() {
    use OperationPhase::{Complete, Failed};
    for (report, expected) in
        [(table(None), Complete), (table(Some("why")), Failed), (Some(failed("NoSpace", false)), Failed)]
    {
        let (mut run, _) = cut_over(&PassResult::default(), false);
        run.world.operation.status = None;
        run.world.operation.spec.relocate_tables = true;
        run.step(None);
        run.step(None);
        assert!(matches!(run.work().pass, Pass::Relocate { .. }));
        run.step(report);
        run.answer_scan("True");
        assert_eq!(run.wait(0), expected);
    }
}

// A first sync or migration into an empty target begins to write after the first thousand entries of its listing, from
// folders, buckets and relays alike. It lists the source once, and ends with the same copy as one that lists first.
#[test]
fn the_first_sync_of_a_large_bucket_begins_at_once_unless_it_may_not_fit() {
    let listed = |capacity_bytes| {
        let mut run = Run::new(MigrateMode::Sync);
        run.world.dataset.spec.mounts[0].mount_point = "s3://source/d".into();
        run.world.storages.get_mut("st").unwrap().spec.capacity_bytes = capacity_bytes;
        run.answer_scan("False");
        let known = run.known();
        known.root = None;
        known.observed_generation = 0;
        known.files = fluvial_base::copies::transfer::FIRST_PAGE;
        known.conditions[0].reason = scanned::READING_METADATA.into();
        known.conditions[0].observed_generation = 1;
        run.step(None);
        run
    };
    assert!(listed(None).work().updates_mirror());
    for (bytes, expected) in [(1 << 30, OperationPhase::Executing), (2 << 30, OperationPhase::Failed)] {
        let mut run = listed(Some(1 << 30));
        assert!(run.work().is_dry_run());
        assert_eq!(run.step(Some(passed("", Changes { added: 1_000_000, bytes, ..Changes::default() }))).0, expected);
    }
}

#[test]
fn one_pass_over_a_large_bucket_proves_no_cutover() {
    let times = serde_json::json!({ "comparing_seconds": 600, "writing_seconds": 0 });
    let mut run = Run::after(MigrateMode::Sync, MigrateMode::Cutover);
    run.step(None);
    let mut report = passed("full", Changes::default());
    report.result.as_mut().unwrap().times = serde_json::from_value(times).unwrap();
    assert_eq!(run.step(Some(report)).0, OperationPhase::Pending);
    assert_eq!(run.known().cutover, None);
    assert_eq!(run.world.operation.status.unwrap().passes.deadline, Some(NOW + SignedDuration::from_mins(30)));
}
