//! Fencing, crashes, full synchronisations and reports.

use std::os::unix::fs::PermissionsExt;

use fluvial_base::cache::DatasetKey;
use fluvial_model::protocol::desired::{ScanWork, Work};
use fluvial_model::protocol::report::{RemoveReport, ScanReport};
use proptest::prelude::*;
use tempfile::TempDir;

use super::*;

fn open() -> (TempDir, Ledger) {
    let dir = tempfile::tempdir().unwrap();
    let ledger = Ledger::open(dir.path()).unwrap();
    (dir, ledger)
}

fn scan(name: &str, assignment_generation: u64, content: i64) -> Assignment {
    let dataset = DatasetKey { namespace: "default".into(), name: name.into(), uid: "1".into() };
    let work = Work::Scan(ScanWork {
        allow_empty: false,
        dataset,
        generation: content,
        request: String::new(),
        sources: Vec::new(),
        current_root: None,
        changes: None,
        stops_after: None,
        is_first: false,
        known_digests: None,
        folders: Default::default(),
    });
    Assignment {
        id: work.id(),
        generation: assignment_generation,
        work,
        secrets: Secrets::default(),
        unassigned: false,
    }
}

fn unassigned(assignment: &Assignment) -> Assignment {
    Assignment { unassigned: true, ..assignment.clone() }
}

fn last_report(text: &str) -> Report {
    let problem =
        fluvial_base::reporting::problem::Problem { reason: text.into(), message: String::new(), retrying: true };
    Report::Scan(ScanReport {
        generation: 1,
        request: String::new(),
        found: None,
        problem: Some(problem),
        ..ScanReport::default()
    })
}

fn all(ledger: &Ledger) -> Vec<Assignment> {
    let held = ledger.changed_since(0).entries.into_iter().map(|entry| Assignment::clone(&entry.assignment));
    let mut held: Vec<_> = held.collect();
    held.sort_by(|a, b| a.id.cmp(&b.id));
    held
}

fn nobody() -> HashSet<String> {
    HashSet::new()
}

#[test]
fn accepted_assignments_survive_a_crash() {
    let (dir, ledger) = open();
    let a = scan("a", 3, 1);
    let b = scan("b", 4, 1);
    assert_eq!(ledger.assign(&a, true).unwrap(), Acceptance::Accept);
    assert_eq!(ledger.assign(&b, true).unwrap(), Acceptance::Accept);
    ledger.report(&a.id, 3, &last_report("x")).unwrap();
    ledger.synced(Position { epoch: 7, cursor: 9 }, None).unwrap();
    drop(ledger);
    let ledger = Ledger::open(dir.path()).unwrap();
    assert_eq!(all(&ledger), [a.clone(), b]);
    assert_eq!(ledger.position(), Position { epoch: 7, cursor: 9 });
    let last = ledger.last_report(&a.id).unwrap();
    assert_eq!((last.generation, last.report), (3, last_report("x")));
}

#[test]
fn stale_and_conflicting_generations_are_rejected() {
    let (_dir, ledger) = open();
    let cases = [
        (scan("a", 3, 1), Acceptance::Accept),
        (scan("a", 3, 1), Acceptance::Duplicate),
        (scan("a", 3, 2), Acceptance::Contradiction),
        (scan("a", 2, 2), Acceptance::Stale),
        (scan("a", 4, 2), Acceptance::Accept),
    ];
    for (incoming, expected) in cases {
        assert_eq!(ledger.assign(&incoming, true).unwrap(), expected, "{incoming:?}");
    }
    assert_eq!(all(&ledger), [scan("a", 4, 2)]);
}

#[test]
fn late_message_does_not_revive_unassigned_work() {
    let (_dir, ledger) = open();
    let a = scan("a", 3, 1);
    ledger.assign(&a, true).unwrap();
    ledger.unassign(&a.id, 2).unwrap();
    assert_eq!(all(&ledger), std::slice::from_ref(&a), "an unassignment with an older generation is ignored too");
    ledger.unassign(&a.id, 5).unwrap();
    assert_eq!(ledger.assign(&scan("a", 4, 1), true).unwrap(), Acceptance::Stale);
    assert_eq!(ledger.assign(&scan("a", 5, 1), true).unwrap(), Acceptance::Contradiction);
    assert_eq!(all(&ledger), [Assignment { generation: 5, ..unassigned(&a) }]);
    assert_eq!(ledger.assign(&scan("a", 6, 1), true).unwrap(), Acceptance::Accept);
}

#[test]
fn different_epoch_overrides_higher_generations() {
    let (_dir, ledger) = open();
    ledger.assign(&scan("a", 9, 2), true).unwrap();
    assert_eq!(ledger.assign(&scan("a", 3, 1), false).unwrap(), Acceptance::Accept);
    assert_eq!(ledger.assign(&scan("a", 3, 1), false).unwrap(), Acceptance::Duplicate);
    assert_eq!(all(&ledger), [scan("a", 3, 1)]);
}

#[test]
fn completed_full_sync_unassigns_missing_entries() {
    let (dir, ledger) = open();
    let a = scan("a", 1, 1);
    let b = scan("b", 1, 1);
    ledger.assign(&a, true).unwrap();
    ledger.assign(&b, true).unwrap();
    // An interrupted sync unassigns nothing.
    drop(ledger);
    let ledger = Ledger::open(dir.path()).unwrap();
    assert_eq!(all(&ledger), [a.clone(), b.clone()]);
    ledger.synced(Position { epoch: 2, cursor: 5 }, Some(&HashSet::from([b.id.clone()]))).unwrap();
    assert_eq!(all(&ledger), [unassigned(&a), b.clone()]);
    ledger.forget(&b.id, 1).unwrap();
    ledger.forget(&a.id, 1).unwrap();
    assert_eq!(all(&ledger), [b], "only unassigned entries are removed");
}

#[test]
fn changed_since_reports_updates_and_removals() {
    let (dir, ledger) = open();
    let a = scan("a", 1, 1);
    let b = scan("b", 1, 1);
    let ids = |changed: &Changed| {
        changed.entries.iter().map(|entry| entry.assignment.work.dataset().name.clone()).collect::<Vec<_>>()
    };
    ledger.assign(&a, true).unwrap();
    ledger.assign(&b, true).unwrap();
    let first = ledger.changed_since(0);
    assert_eq!((ids(&first), first.forgotten), (vec!["a".to_owned(), "b".to_owned()], false));
    ledger.report(&a.id, 1, &last_report("x")).unwrap();
    ledger.assign(&b, true).unwrap();
    let second = ledger.changed_since(first.sequence);
    assert_eq!((ids(&second), second.forgotten), (vec!["a".to_owned()], false), "b is unchanged");
    assert_eq!(second.entries[0].last_report.as_ref().unwrap().report, last_report("x"));
    ledger.unassign(&a.id, 1).unwrap();
    ledger.forget(&a.id, 1).unwrap();
    let third = ledger.changed_since(second.sequence);
    assert_eq!((ids(&third), third.forgotten), (vec![], true));
    assert_eq!(ids(&ledger.changed_since(third.sequence)), Vec::<String>::new());
    drop(ledger);
    assert_eq!(ids(&Ledger::open(dir.path()).unwrap().changed_since(0)), ["b"]);
}

#[test]
fn unchanged_position_is_not_rewritten() {
    let (dir, ledger) = open();
    let position = Position { epoch: 2, cursor: 5 };
    ledger.synced(position, None).unwrap();
    let log = || std::fs::metadata(dir.path().join("ledger.db-wal")).unwrap().len();
    let before = log();
    ledger.synced(position, None).unwrap();
    assert_eq!((log(), ledger.position()), (before, position));
}

#[test]
fn changed_secret_is_stored_without_a_new_generation() {
    let (_dir, ledger) = open();
    let old = scan("a", 1, 1);
    let new = Assignment { secrets: Secrets([("s".to_owned(), "v".to_owned())].into()), ..old.clone() };
    ledger.assign(&old, true).unwrap();
    assert_eq!(ledger.assign(&new, true).unwrap(), Acceptance::Duplicate);
    assert_eq!(all(&ledger), [new]);
}

#[test]
fn directory_lock_excludes_a_second_agent() {
    let (dir, ledger) = open();
    let clone = ledger.clone();
    drop(ledger);
    assert!(matches!(Ledger::open(dir.path()), Err(Error::Locked { .. })));
    drop(clone);
    Ledger::open(dir.path()).unwrap();
}

#[test]
fn ledger_files_are_owner_only() {
    let (dir, ledger) = open();
    ledger.assign(&scan("a", 1, 1), true).unwrap();
    for entry in std::fs::read_dir(dir.path()).unwrap().map(Result::unwrap) {
        let mode = entry.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode, 0o600, "{}", entry.path().display());
    }
}

#[test]
fn namespaces_take_turns_at_sending_reports() {
    let (_dir, ledger) = open();
    for (namespace, name) in [("a", "1"), ("a", "2"), ("a", "3"), ("a-b", "1"), ("z", "1")] {
        let mut assignment = scan(name, 1, 1);
        let Work::Scan(work) = &mut assignment.work else { unreachable!() };
        work.dataset.namespace = namespace.into();
        assignment.id = assignment.work.id();
        ledger.assign(&assignment, true).unwrap();
        ledger.report(&assignment.id, 1, &last_report("failed")).unwrap();
    }
    let in_flight = HashSet::from(["scan/a/1/1".to_owned()]);
    let next: Vec<String> = ledger.unsent(3, &in_flight).into_iter().map(|unsent| unsent.id).collect();
    assert_eq!(next, ["scan/a-b/1/1", "scan/z/1/1", "scan/a/2/1"]);
}

#[test]
fn report_stays_unsent_until_its_sequence_is_stored() {
    let (_dir, ledger) = open();
    let a = scan("a", 1, 1);
    ledger.assign(&a, true).unwrap();
    ledger.report(&a.id, 1, &last_report("first")).unwrap();
    let first = ledger.unsent(10, &nobody());
    assert_eq!(first.len(), 1);
    assert_eq!(ledger.unsent(10, &HashSet::from([a.id.clone()])), []);
    // A second report is written while the first is in flight.
    ledger.report(&a.id, 1, &last_report("second")).unwrap();
    ledger.stored(&a.id, 1, first[0].sequence).unwrap();
    let second = ledger.unsent(10, &nobody());
    assert_eq!(second[0].report, serde_json::to_vec(&last_report("second")).unwrap());
    ledger.stored(&a.id, 1, second[0].sequence).unwrap();
    ledger.report(&a.id, 1, &last_report("second")).unwrap();
    assert_eq!(ledger.unsent(10, &nobody()), [], "a report that the hub has stored is not resent");
    ledger.resend_reports().unwrap();
    assert_eq!(ledger.unsent(10, &nobody()), second);
}

#[test]
fn reports_from_older_generations_are_ignored() {
    let (_dir, ledger) = open();
    let a = scan("a", 2, 1);
    ledger.assign(&a, true).unwrap();
    ledger.report(&a.id, 1, &last_report("late")).unwrap();
    ledger.report("remove/x/y/z", 1, &Report::Remove(RemoveReport { removed: true, problem: None })).unwrap();
    ledger.unassign(&a.id, 2).unwrap();
    ledger.report(&a.id, 2, &last_report("late as well")).unwrap();
    assert_eq!(ledger.unsent(10, &nobody()), []);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn generations_only_grow(offers in proptest::collection::vec((0u64..5, 0i64..2, any::<bool>()), 1..20)) {
        let (_dir, ledger) = open();
        let mut highest = 0;
        for (generation, content, take_back) in offers {
            let incoming = scan("a", generation, content);
            if take_back {
                ledger.unassign(&incoming.id, generation).unwrap();
            } else {
                ledger.assign(&incoming, true).unwrap();
            }
            let now = ledger.assignment(&incoming.id).map_or(0, |known| known.generation);
            prop_assert!(now >= highest);
            highest = now;
        }
    }
}

#[test]
fn newest_epoch_is_persisted_and_never_decreases() {
    let dir = tempfile::tempdir().unwrap();
    {
        let ledger = Ledger::open(dir.path()).unwrap();
        assert_eq!(ledger.newest_epoch(), 0);
        assert_eq!(ledger.record_epoch(3).unwrap(), 3);
        assert_eq!(ledger.record_epoch(2).unwrap(), 3);
    }
    let ledger = Ledger::open(dir.path()).unwrap();
    assert_eq!(ledger.newest_epoch(), 3);
    assert_eq!(ledger.position(), Position::default(), "seeing a hub's epoch does not advance the sync position");
}

// When no work needs a Secret any more, the agent erases it from `ledger.db`, its write-ahead log and the engines'
// directories.
#[test]
fn a_secret_leaves_the_disk_with_the_last_assignment_that_has_it() {
    let (dir, ledger) = open();
    let is_on_disk = |value: &str| {
        let mut files = std::fs::read_dir(dir.path()).unwrap().map(|file| std::fs::read(file.unwrap().path()).unwrap());
        files.any(|bytes| String::from_utf8_lossy(&bytes).contains(value))
    };
    let assign = |name: &str, value: &str| {
        let assignment =
            Assignment { secrets: Secrets([("s".to_owned(), value.to_owned())].into()), ..scan(name, 1, 1) };
        ledger.assign(&assignment, true).unwrap();
        assignment.id
    };
    assign("a", "first-marker");
    let ids = [assign("a", "second-marker"), assign("b", "second-marker")];
    assert!(!is_on_disk("first-marker"));
    for id in ids {
        assert!(is_on_disk("second-marker"));
        ledger.unassign(&id, 1).unwrap();
        ledger.forget(&id, 1).unwrap();
    }
    assert!(!is_on_disk("second-marker"));
}

// Promise: kubernetes/secrets
#[test]
fn an_agent_in_a_pod_keeps_secret_values_off_its_disk() {
    const VALUE: &str = "the-secret-key";
    let (dir, ledger) = open();
    let assignment =
        Assignment { secrets: Secrets([("n/s/k".to_owned(), VALUE.to_owned())].into()), ..scan("a", 1, 1) };
    let is_on_disk = || {
        let mut files = std::fs::read_dir(dir.path()).unwrap().map(|file| std::fs::read(file.unwrap().path()).unwrap());
        files.any(|bytes| String::from_utf8_lossy(&bytes).contains(VALUE))
    };
    // Store the secret's value on disk, as an earlier release did.
    ledger.assign(&assignment, true).unwrap();
    ledger.synced(Position { epoch: 7, cursor: 9 }, None).unwrap();
    drop(ledger);
    assert!(is_on_disk());

    // Secrets are kept in the pod's memory-backed directory, which survives a restart of the container.
    let memory = tempfile::tempdir().unwrap();
    let of_pod = SecretStorage::Memory(Some(memory.path().join("secrets.db")));
    for _ in 0..2 {
        let ledger = Ledger::open_with(dir.path(), &of_pod).unwrap();
        assert_eq!((all(&ledger), ledger.position().cursor), (vec![assignment.clone()], 9));
        assert!(!is_on_disk());
    }

    // A new pod has lost the secrets' values, so its cursor is reset and the hub sends all assignments again.
    let ledger = Ledger::open_with(dir.path(), &SecretStorage::Memory(None)).unwrap();
    assert!(all(&ledger)[0].secrets.are_lost());
    assert_eq!(ledger.position().cursor, 0);
    ledger.assign(&assignment, true).unwrap();
    assert_eq!(all(&ledger), [assignment]);
    assert!(!is_on_disk());
}

fn edit_ledger(dir: &TempDir, statements: &str) {
    rusqlite::Connection::open(dir.path().join("ledger.db")).unwrap().execute_batch(statements).unwrap();
}

#[test]
fn the_migration_keeps_gated_work_with_its_report_unless_it_is_stale() {
    for (gated_cursor, is_kept) in [(7, true), (6, false)] {
        let (dir, ledger) = open();
        let [plain, gated] = ["plain", "gated"].map(|name| scan(name, 2, 1));
        for assignment in [&plain, &gated] {
            ledger.assign(assignment, true).unwrap();
            ledger.report(&assignment.id, 2, &Report::Scan(ScanReport::default())).unwrap();
        }
        ledger.synced(Position { epoch: 1, cursor: 7 }, None).unwrap();
        drop(ledger);
        let id = &gated.id;
        edit_ledger(
            &dir,
            &format!(
                "CREATE TABLE gated_assignments AS SELECT *, '[\"sync\"]' AS features FROM assignments WHERE id = '{id}';
                 CREATE TABLE gated_reports AS SELECT * FROM reports WHERE id = '{id}';
                 DELETE FROM assignments WHERE id = '{id}';
                 DELETE FROM reports WHERE id = '{id}';
                 INSERT INTO state VALUES('gated-cursor', {gated_cursor});
                 PRAGMA user_version = 0"
            ),
        );
        // The second start finds the migration done.
        for _ in 0..2 {
            let ledger = Ledger::open(dir.path()).unwrap();
            assert!(ledger.assignment(&plain.id).is_some() && ledger.last_report(&plain.id).is_some());
            assert_eq!(ledger.assignment(id).map(|kept| kept.work.clone()), is_kept.then(|| gated.work.clone()));
            assert_eq!(ledger.last_report(id).is_some(), is_kept);
        }
    }
}

#[test]
fn a_data_directory_of_a_newer_format_is_refused() {
    let (dir, ledger) = open();
    drop(ledger);
    edit_ledger(&dir, "DROP TABLE reports; PRAGMA user_version = 99");
    let before = std::fs::read(dir.path().join("ledger.db")).unwrap();
    let Err(error) = Ledger::open(dir.path()) else { panic!("format 99 was opened") };
    assert!(error.to_string().starts_with("the data directory has format 99"), "{error}");
    assert!(std::fs::read(dir.path().join("ledger.db")).unwrap() == before);
}
