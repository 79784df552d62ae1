//! Tests the verdicts that follow from a pass's account (its counts of what happened to each entry), and where the
//! account is stored.

use fluvial_base::copies::account::Account;
use fluvial_base::copies::file_report::Summary;

use super::*;

const LOSSY: &str = "except for 2 entries";

fn with_lost_tags() -> PassResult {
    let reasons = [("MetadataDropped".to_owned(), 2)].into();
    PassResult {
        account: Some(Account { source: 3, target: 3, equal: 3, lost_attributes: 2, ..Account::default() }),
        files: Summary { reasons, rows_root: "rows".into(), ..Summary::default() },
        ..PassResult::default()
    }
}

/// Returns a pass result with `count` unsupported files left out, as sent by an agent that reports no full account of
/// entries.
fn leaving_out(count: u64, hash: &str) -> PassResult {
    let reasons = (count > 0).then(|| ("Unsupported".to_owned(), count)).into_iter().collect();
    let files = Summary { left_out: count, reasons, unsupported_hash: hash.into(), ..Summary::default() };
    PassResult { files, ..PassResult::default() }
}

fn ending_with(result: PassResult) -> Option<MigrateReport> {
    Some(MigrateReport { result: Some(Box::new(result)), ..done("full") })
}

// Promise: accounts/verdict
#[test]
fn syncs_migrations_and_cutovers_state_their_reservations_and_keep_the_account_with_the_copy() {
    for (mode, verdict) in [(MigrateMode::Sync, "is up to date"), (MigrateMode::Copy, "is complete and verified")] {
        for (result, reservation) in [(with_lost_tags(), LOSSY), (leaving_out(1, ""), "except for 1 entry")] {
            let mut run = Run::new(mode);
            run.step(None);
            let (phase, message) = run.step(ending_with(result.clone()));
            assert_eq!(phase, OperationPhase::Complete);
            assert!(message.ends_with(&format!("{verdict}, {reservation}")), "{message}");
            let kept = run.known().homes[0].account.clone().unwrap();
            assert_eq!((kept.counts, kept.rows_root), (result.account(), result.files.rows_root));
        }
    }
    let (_, message) = cut_over(&with_lost_tags(), false);
    assert!(message.contains(&format!("source and copy are equal, {LOSSY}")), "{message}");
    assert!(cut_over(&PassResult::default(), false).1.contains("source and copy are equal;"));
}

#[test]
fn a_filter_that_selects_only_keys_outside_the_version_has_selected_something() {
    let mut run = Run::new(MigrateMode::Sync);
    run.world.dataset.spec.mounts[0].exclude = vec!["*.log".into()];
    run.world.operation.spec.no_delete = true;
    run.step(None);
    let account = Some(Account { source: 2, target: 2, copied: 2, ..Account::default() });
    let mut report = ending_with(PassResult { account, ..PassResult::default() }).unwrap();
    report.version.as_mut().unwrap().totals.files = 0;
    let (phase, message) = run.step(Some(report));
    assert_eq!(phase, OperationPhase::Complete, "{message}");
}

#[test]
fn a_follower_keeps_its_account_through_a_pass_that_fails_before_it_lists() {
    let mut run = Run::new(MigrateMode::Sync);
    run.world.operation.spec.follow = Some(Follow::default());
    run.wait(60);
    run.step(ending_with(with_lost_tags()));
    run.wait(600);
    let (_, message) = run.step(Some(failed("Unreachable", false)));
    let status = run.world.operation.status.as_ref().unwrap();
    assert_eq!(status.follow.as_ref().unwrap().failures, 1, "{message}");
    assert_eq!(status.account, with_lost_tags().account);
    assert_eq!(status.operation.report, Some(with_lost_tags().files));
}

// `verify --old-source` fails if the entries that no copy has are not those that the cutover left out, unless
// `--allow-left-out` is given.
// `verify --old-source` fails if the old source has changed since the cutover, and lists the changes.
#[test]
fn the_old_source_may_have_only_the_left_out_entries_that_the_cutover_allowed() {
    for (at_cutover, now, allows_any, reason) in [
        ((0, ""), (0, ""), false, "Verified"),
        ((0, ""), (1, "new"), false, "LeftOut"),
        ((0, ""), (1, "new"), true, "Verified"),
        ((2, "old"), (2, "old"), false, "Verified"),
        ((2, "old"), (2, "other"), false, "LeftOut"),
        ((2, "old"), (3, ""), false, "LeftOut"),
        ((2, "old"), (0, ""), false, "Verified"),
    ] {
        let (mut run, _) = cut_over(&leaving_out(at_cutover.0, at_cutover.1), true);
        let operation = &mut run.world.operation;
        operation.status = None;
        operation.spec.mode = MigrateMode::Verify;
        operation.spec.old_source = true;
        operation.spec.allow_left_out = allows_any;
        operation.spec.to.storage = None;
        run.step(None);
        let (_, message) = run.step(ending_with(leaving_out(now.0, now.1)));
        assert!(message.starts_with(reason), "{at_cutover:?}, then {now:?}: {message}");
        assert_eq!(message.contains("except for"), reason == "Verified" && now.0 > 0, "{message}");
    }
}
