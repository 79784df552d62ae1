//! Tests what a copy's description records about its dataset, and how adopting the copy rebuilds the dataset from it.

use fluvial_base::copies::claim::TaggedVersion;
use fluvial_kinds::kinds::data::dataset::history::{Cause, RestorePoint, Version};
use fluvial_kinds::kinds::data::storage::StorageSpec;
use jiff::SignedDuration;
use serde_json::json;

use super::*;
use crate::protocol::report::Inventory;

const NOW: Timestamp = Timestamp::constant(1_000_000, 0);

fn root(number: u64) -> String {
    format!("{number:064x}")
}

fn storage(name: &str) -> Storage {
    let spec = StorageSpec { uri: format!("s3://{name}"), cluster: "a".into(), ..StorageSpec::default() };
    Storage::new("", name, spec)
}

/// Returns a dataset with versions 1 to `last`, and its mirror in a Storage. Version 1 is tagged `v1`, and the mirror
/// keeps the first and the last version.
fn lost(name: &str, last: u64) -> (Dataset, DatasetCopy) {
    let secret = json!([{ "name": "secret_access_key", "valueFrom": { "secretKeyRef": { "name": "hunter2" } } }]);
    let options = json!({ "region": "north", "credentials": "agent", "endpoint": "https://ann:hunter2@host" });
    let mounts = json!([
        { "mountPoint": "s3://lake/d", "path": "/", "options": options, "encryptOptions": secret },
        { "mountPoint": "redis://ann:hunter2@host/1", "name": "other" },
    ]);
    let mut dataset = Dataset::new("ns", "d", serde_json::from_value(json!({ "mounts": mounts })).unwrap());
    dataset.metadata.uid = "old".into();
    dataset.metadata.labels = [("team", "x"), ("fluvial.io/cluster", "a")].map(|(k, v)| (k.into(), v.into())).into();
    let version = |number| Version {
        number,
        root: root(number),
        digested: true,
        tags: Vec::from_iter((number == 1).then(|| "v1".to_owned())),
        replaced_time: (number < last).then(|| Timestamp::UNIX_EPOCH + SignedDuration::from_secs(number.cast_signed())),
        ..Version::default()
    };
    dataset.status = Some(DatasetStatus { versions: (1..=last).map(version).collect(), ..DatasetStatus::default() });
    let new = DatasetCopy::new(&storage(name), &Uri::parse(&format!("s3://{name}/d")).unwrap(), name, true, NOW);
    (dataset, DatasetCopy { root: root(last), state: CopyState::Ready, kept: vec![root(1)], ..new })
}

fn described((dataset, copy): &(Dataset, DatasetCopy)) -> FoundCopy {
    let status = dataset.status.as_ref().unwrap();
    let time = Timestamp::UNIX_EPOCH + SignedDuration::from_secs(status.versions.len().try_into().unwrap());
    let description =
        Description { versions: status.versions.clone(), ..Description::of(dataset, status, copy, "d", time) };
    let contents = Contents { description, warning: None, differing: None, inventory: Inventory::default() };
    FoundCopy { path: "d".into(), claim: None, contents: Ok(Box::new(contents)) }
}

fn contents(found: &mut FoundCopy) -> &mut Contents {
    found.contents.as_mut().unwrap()
}

fn run(name: &str, existing: Option<&Dataset>, found: &FoundCopy) -> (Adoption, Option<Dataset>) {
    adopt(&Inputs { storage: &storage(name), existing, occupants: &[], clusters: &BTreeMap::new(), now: NOW }, found)
}

fn adopted(name: &str, existing: Option<&Dataset>, found: &FoundCopy) -> Dataset {
    let (adoption, dataset) = run(name, existing, found);
    let mut dataset = dataset.unwrap_or_else(|| panic!("{adoption:?}"));
    dataset.metadata.uid = existing.map_or("new", |dataset| &dataset.metadata.uid).to_owned();
    dataset
}

// Promise: ownership/no-secrets
#[test]
fn nothing_that_signs_in_is_written_or_read() {
    let world = lost("one", 2);
    let mut found = described(&world);
    let text = json!(found).to_string();
    assert!(!["hunter2", "agent", "fluvial.io/cluster"].iter().any(|secret| text.contains(secret)), "{text}");
    let description = &mut contents(&mut found).description;
    description.sources = world.0.spec.mounts;
    description.labels = world.0.metadata.labels;
    let text = json!(adopted("one", None, &found)).to_string();
    assert!(!["hunter2", "agent", "fluvial.io/cluster"].iter().any(|secret| text.contains(secret)), "{text}");
    assert!(text.contains("north") && text.contains("team"), "{text}");
}

// A copy is skipped, and the command exits with 1, if its description is invalid or it overlaps another dataset's
// source. A copy is adopted as `Damaged` if a file is missing or has another size.
#[test]
fn invalid_descriptions_are_skipped_with_the_value() {
    type Row = (fn(&mut Description), &'static str);
    let table: [Row; 8] = [
        (|description| description.namespace = "../x".into(), "the namespace \"../x\""),
        (|description| description.copy.path = "../d".into(), "not a path that a copy may have"),
        (|description| description.copy.path = "other".into(), "another path"),
        (|description| description.copy.area = "../../d".into(), "directory of kept files"),
        (|description| description.copy.kept.push("r".into()), "not the root of a manifest"),
        (|description| description.versions[1].number = u64::MAX, "out of order"),
        (|description| description.versions[1].tags.push("v1".into()), "names two versions"),
        (|description| description.copy.is_source = true, "without a cutover"),
    ];
    for (change, expected) in table {
        let mut found = described(&lost("one", 2));
        change(&mut contents(&mut found).description);
        let (adoption, dataset) = run("one", None, &found);
        assert!(dataset.is_none() && adoption.notes[0].contains(expected), "{adoption:?}");
    }
}

// When adoptions are merged, the newer description wins. New versions skip 1,000 numbers, which the lost hub may have
// used, and an adopted version gets a new number if its own is taken.
// You can adopt several Storages in any order, and repeating an adoption changes nothing.
#[test]
fn storages_merge_in_either_order_and_only_once() {
    let older = ("one", described(&lost("one", 2)));
    let newer = ("two", described(&lost("two", 4)));
    for [first, second] in [[&older, &newer], [&newer, &older]] {
        let dataset = adopted(second.0, Some(&adopted(first.0, None, &first.1)), &second.1);
        let status = dataset.status.as_ref().unwrap();
        let history: Vec<_> = status.versions.iter().map(|version| (version.number, version.lacks_manifest)).collect();
        assert_eq!(history, [(1, false), (2, false), (3, true), (4, false)]);
        assert_eq!((status.version, status.next_version, status.resolve("v1").unwrap().number), (4, 1004, 1));
        assert!(status.homes.iter().all(|copy| copy.holds(&root(1)) && copy.claim.taken_over));
        let (again, changed) = run(first.0, Some(&dataset), &first.1);
        assert_eq!((again.outcome, changed), (Outcome::Known, None));
    }

    let mut dataset = adopted("one", None, &older.1);
    dataset.status.as_mut().unwrap().versions.push(Version { number: 4, root: root(99), ..Version::default() });
    let status = adopted("two", Some(&dataset), &newer.1).status.unwrap();
    assert_eq!([99, 4].map(|seed| status.version_of(&root(seed)).unwrap().number), [4, 1004]);
}

// A dataset that you have already created again takes over the adopted history only if it has the same sources and no
// tagged versions of its own.
#[test]
fn dataset_of_the_same_name_takes_the_history_only_if_it_has_nothing_to_lose() {
    let found = described(&lost("one", 3));
    let mut again = lost("one", 1).0;
    again.metadata.uid = "new".into();
    assert!(run("one", Some(&again), &found).0.notes[0].contains("tagged or pinned versions of its own"));
    again.status.as_mut().unwrap().versions[0] = Version { number: 1, root: root(99), ..Version::default() };
    let taken = adopted("one", Some(&again), &found);
    assert_eq!((&taken.spec, taken.status.as_ref().unwrap().versions.len()), (&again.spec, 3));
    again.spec.mounts.pop();
    assert!(run("one", Some(&again), &found).0.notes[0].contains("other sources"));
}

// If a pass or a cutover followed its description, a copy is adopted as `Incomplete` or as the dataset's source.
#[test]
fn claim_and_listing_decide_the_state() {
    let found = described(&lost("one", 1));
    let copy = |found: &FoundCopy| adopted("one", None, found).status.unwrap().homes.remove(0);
    let mut shorter = found.clone();
    contents(&mut shorter).differing = Some("file".into());
    assert_eq!((copy(&found).state, copy(&shorter).state), (CopyState::Ready, CopyState::Damaged));

    let tags =
        [("late", 1), ("unknown", 7)].map(|(tag, seed)| TaggedVersion { tag: tag.into(), root: root(seed) }).into();
    shorter.claim = Some(Claim { counter: 1, changed_at: 1, tags, ..Claim::default() });
    let adoption = run("one", None, &shorter).0;
    assert_eq!((&*adoption.state, adoption.tags.join(" ")), ("Incomplete", "v1 late".to_owned()));
    assert!(adoption.notes[0].ends_with("lost: unknown"), "{adoption:?}");

    shorter.claim = Some(Claim { counter: 1, is_source: true, ..Claim::default() });
    assert_eq!(run("one", None, &shorter).0.sources, ["s3://one/d"]);
}

#[test]
fn dataset_that_was_cut_over_never_reads_its_old_sources() {
    let cut_over = |name| {
        let (mut dataset, copy) = lost(name, 2);
        let source = json!({ "mountPoint": "s3://two/d", "path": "/", "exclude": ["/theirs"] });
        let cutover = json!({ "storage": "two", "source": source, "replaces": dataset.spec.locations(), "time": NOW });
        dataset.status.as_mut().unwrap().cutover = serde_json::from_value(cutover).unwrap();
        described(&(dataset, copy))
    };
    let first = adopted("one", None, &cut_over("one"));
    assert_eq!((&*first.sources()[0].mount_point, &*first.cutover().unwrap().storage), ("s3://two/d", ""));
    let both = adopted("two", Some(&first), &cut_over("two"));
    assert!(both.has_source_in(&both.status.as_ref().unwrap().homes[1]));
    assert_eq!(both.sources()[0].exclude, ["/theirs"]);
}

#[test]
fn copy_at_the_place_of_another_dataset_is_skipped() {
    let mounts = vec![Mount { mount_point: "s3://one/d/inner".into(), ..Mount::default() }];
    let occupants = overlaps::sources(&Dataset::new("ns", "heir", DatasetSpec { mounts, ..DatasetSpec::default() }));
    let inputs = Inputs {
        storage: &storage("one"),
        existing: None,
        occupants: &occupants,
        clusters: &BTreeMap::new(),
        now: NOW,
    };
    let (adoption, dataset) = adopt(&inputs, &described(&lost("one", 2)));
    assert!(dataset.is_none() && adoption.notes[0].contains("overlaps the source of dataset heir"), "{adoption:?}");
}

// The restore points come back too, even if their time has passed since the hubs were lost.
#[test]
fn a_restore_point_whose_time_has_passed_comes_back_with_its_full_time() {
    let mut world = lost("one", 2);
    let point =
        RestorePoint { superseded_time: Some(Timestamp::UNIX_EPOCH), keep_seconds: 60, ..RestorePoint::default() };
    world.0.status.as_mut().unwrap().versions[0].restore_point = Some(point);
    let status = adopted("one", None, &described(&world)).status.unwrap();
    assert_eq!(status.versions[0].restore_point.unwrap().expiry(), Some(NOW + SignedDuration::from_secs(60)));
}

// When a sync replaces or removes files that no version had, such as other people's or those that `--no-delete` had
// left, they become a version of their own with the cause `displaced`. It never becomes current, and the dataset's
// readers can read it.
#[test]
fn displaced_and_inherited_versions_do_not_become_current() {
    for cause in [Cause::Displaced, Cause::Restore] {
        let (mut dataset, mut copy) = lost("one", 2);
        let versions = &mut dataset.status.as_mut().unwrap().versions;
        versions[1].time = NOW;
        let time = if cause == Cause::Displaced { NOW } else { Timestamp::UNIX_EPOCH };
        versions.push(Version { number: 3, root: root(3), cause, time, ..Version::default() });
        copy.kept.push(root(3));
        let status = adopted("one", None, &described(&(dataset, copy))).status.unwrap();
        assert_eq!((status.version, status.root), (2, Some(root(2))), "{cause:?}");
    }
}

#[test]
fn copy_that_another_fleet_began_to_change_is_incomplete() {
    let mut found = described(&lost("one", 2));
    contents(&mut found).description.copy.counter = 5;
    for (copy, changed_time, state) in
        [("one", NOW, "Ready"), ("other", NOW, "Incomplete"), ("other", Timestamp::UNIX_EPOCH, "Ready")]
    {
        let changed_time = Some(changed_time.as_millisecond());
        found.claim = Some(Claim { copy: copy.into(), counter: 1, changed_at: 1, changed_time, ..Claim::default() });
        assert_eq!(run("one", None, &found).0.state, state, "{copy} {changed_time:?}");
    }
}
