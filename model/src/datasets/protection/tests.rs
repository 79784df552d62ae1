//! Tests CopyRules over simulated time: outages, flapping, a disconnected hub, and failing operations.

use std::collections::BTreeMap;

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::copyrule::{CopyRule, KEEP_ONLY};
use fluvial_kinds::kinds::data::dataset::{CopyState, DatasetCopy};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, MigrateMode};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::kinds::parts::outage::Outage;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::Uri;
use serde_json::{Value, json};

use super::*;
use crate::routing::availability;

/// The simulated state: a dataset under one CopyRule, and four Storages in four clouds. The first Storage is the
/// cheapest.
struct World {
    dataset: Dataset,
    rule: CopyRule,
    is_rule_deleted: bool,
    grants: fluvial_kinds::grants::Grants,
    storages: BTreeMap<String, Storage>,
    clusters: BTreeMap<String, Cluster>,
    operations: Vec<DataMigrate>,
    steady_since: Option<Timestamp>,
    now: Timestamp,
}

impl World {
    fn new(spec: &Value) -> Self {
        let storage = |(price, name): (usize, &str)| {
            let spec =
                json!({ "uri": format!("s3://{name}"), "cluster": "a", "cloud": name, "pricePerGbMonth": price });
            (
                name.to_owned(),
                Storage::from_value(&json!({ "metadata": { "name": name }, "spec": spec, "status": {} })).unwrap(),
            )
        };
        let status = json!({
            "root": "r1", "scannedRoot": "r1", "version": 1, "files": 10, "totalBytes": 10,
            "versions": [{ "number": 1, "root": "r1", "files": 10, "bytes": 10 }],
        });
        let spec_of_dataset = json!({ "mounts": [{ "mountPoint": "s3://raw", "path": "/" }] });
        let dataset =
            json!({ "metadata": { "namespace": "default", "name": "d" }, "spec": spec_of_dataset, "status": status });
        Self {
            dataset: Dataset::from_value(&dataset).unwrap(),
            rule: CopyRule::from_value(&json!({ "metadata": { "name": "gold" }, "spec": spec })).unwrap(),
            storages: ["one", "two", "three", "four"].into_iter().enumerate().map(storage).collect(),
            clusters: BTreeMap::from([(
                "a".into(),
                Cluster::from_value(&json!({ "status": { "state": "Ready" } })).unwrap(),
            )]),
            is_rule_deleted: false,
            operations: Vec::new(),
            grants: Default::default(),
            steady_since: Some(Timestamp::UNIX_EPOCH),
            now: Timestamp::UNIX_EPOCH,
        }
    }

    fn protected() -> Self {
        let mut world = Self::new(&json!({ "copies": 2, "spreadBy": "cloud" }));
        assert_eq!(world.settle(), ["sync one", "sync@1 two"]);
        world
    }

    fn status(&mut self) -> &mut DatasetStatus {
        self.dataset.status.as_mut().unwrap()
    }

    fn problem(&mut self) -> String {
        self.status().protection.as_ref().unwrap().rules[0].problem.clone().unwrap_or_default()
    }

    fn inputs<'a>(&'a self, rules: &'a [&'a CopyRule], operations: &'a [&'a DataMigrate]) -> Inputs<'a> {
        Inputs {
            grants: &self.grants,
            dataset: &self.dataset,
            rules,
            storages: &self.storages,
            clusters: &self.clusters,
            operations,
            used_bytes: &|_| 0,
            protected: 1,
            steady_since: self.steady_since,
            now: self.now,
            deletion_time: self.now,
        }
    }

    /// Reconciles once, and returns the operations that begin.
    fn step(&mut self) -> Vec<String> {
        let mut status = self.status().clone();
        availability::reconcile(&self.dataset, &mut status, &self.storages, &self.clusters, self.now);
        let rules = if self.is_rule_deleted { Vec::new() } else { vec![&self.rule] };
        let actions = plan(&self.inputs(&rules, &self.operations.iter().collect::<Vec<_>>()), &mut status);
        let begin = |start: Start| {
            started(&mut status, &start);
            let spec = &start.operation.spec;
            let version = if spec.version.is_empty() { String::new() } else { format!("@{}", spec.version) };
            let is_import = start.operation.metadata.annotations.contains_key(KEEP_ONLY);
            let what = if is_import { json!("import") } else { json!(spec.mode) };
            let shown = format!("{}{version} {}", what.as_str().unwrap(), start.storage);
            self.operations.push(start.operation);
            shown
        };
        let begun = actions.start.into_iter().map(begin).collect();
        *self.status() = status;
        begun
    }

    /// Ends all running operations: they fail with the reason `failure`, or succeed if it is `None`.
    fn finish(&mut self, failure: Option<&str>) {
        self.now += SignedDuration::from_millis(1);
        let now = self.now;
        let status = self.dataset.status.as_mut().unwrap();
        for operation in self.operations.iter_mut().filter(|operation| operation.status.is_none()) {
            let phase = if failure.is_some() { OperationPhase::Failed } else { OperationPhase::Complete };
            let reason = failure.map_or(Reason::Synced, Reason::from);
            operation.status.get_or_insert_default().operation.finish(phase, reason, "why", now);
            if failure.is_some() {
                continue;
            }
            let storage = &self.storages[operation.target().unwrap()];
            if status.homes.iter().all(|copy| !copy.is_in(storage)) {
                let uri = Uri::parse(&format!("{}/d", storage.spec.uri)).unwrap();
                status
                    .homes
                    .push(DatasetCopy { rule: "gold".into(), ..DatasetCopy::new(storage, &uri, "op", true, now) });
            }
            let version =
                status.version_numbered(operation.spec.version.parse().unwrap_or(status.version)).unwrap().clone();
            let before = status.clone();
            let copy = status.homes.iter_mut().find(|copy| copy.is_in(storage)).unwrap();
            if operation.spec.mode == MigrateMode::Verify {
                copy.keeping.verified_time = Some(now);
            } else if operation.metadata.annotations.contains_key(KEEP_ONLY) {
                copy.kept.push(version.root);
            } else {
                let mut kept = [&copy.kept[..], std::slice::from_ref(&copy.root)].concat();
                kept.retain(|root| crate::copies::kept::is_requested(&before, copy, root));
                copy.kept = kept;
                copy.root = version.root;
                copy.files = version.files;
                copy.state = CopyState::Ready;
                copy.verified_time = now;
            }
        }
    }

    /// Lets operations succeed until no new one begins, and asserts that the status then stays unchanged.
    fn settle(&mut self) -> Vec<String> {
        let mut all = Vec::new();
        while let begun = self.step()
            && !begun.is_empty()
        {
            all.extend(begun);
            assert!(all.len() < 20, "{all:?}");
            self.finish(None);
        }
        self.step();
        let before = self.status().clone();
        self.now += SignedDuration::from_millis(1);
        assert_eq!((self.step(), &*self.status()), (Vec::new(), &before));
        all
    }

    fn after(&mut self, minutes: i64) -> Vec<String> {
        self.now += SignedDuration::from_mins(minutes);
        self.settle()
    }

    fn set_outage(&mut self, storage: &str, reason: Option<&str>) {
        let status = self.storages.get_mut(storage).unwrap().status.as_mut().unwrap();
        status.outage = reason.map(|reason| Outage { reason: reason.into(), message: "gone".into(), since: self.now });
        status.recovered_time = reason.is_none().then_some(self.now);
        let is_steady = !availability::is_cut_off(&self.storages);
        self.steady_since = is_steady.then(|| self.steady_since.unwrap_or(self.now));
    }

    fn change_source(&mut self, files: u64) {
        let time = self.now;
        let number = self.status().version + 1;
        let version = json!({ "number": number, "root": format!("r{number}"), "files": files, "time": time });
        let status = self.status();
        status.versions.push(serde_json::from_value(version).unwrap());
        crate::copies::versions::switch_to(status, number, time);
        status.scanned_root.clone_from(&status.root);
    }

    fn lose_source(&mut self) {
        let failed = json!({
            "type": "Scanned", "status": "False", "reason": "SourceUnreadable", "message": "gone",
            "lastTransitionTime": self.now,
        });
        self.status().conditions = vec![serde_json::from_value(failed).unwrap()];
        assert!(self.status().source_problem().is_some());
    }

    fn restore_points(&mut self) -> Vec<u64> {
        self.status().restore_points().map(|version| version.number).collect()
    }

    fn homes(&mut self) -> Vec<String> {
        self.status().homes.iter().map(|copy| format!("{} {}", copy.storage, copy.state_name())).collect()
    }
}

// A rule replaces a copy whose Storage keeps refusing its passes, or has been unreachable for `replaceAfter`. If most
// Storages have no connected agent, the hub assumes that it is cut off itself, and outages start no replacement.
// A rule removes a copy that it made and no longer needs only after it has verified a remaining copy, and not while a
// follower writes to it. Deleting a rule removes no copy, and `--remove-copies` is refused for the copies that a rule
// maintains.
#[test]
fn a_copy_that_stays_away_is_replaced_and_removed_only_after_a_verification() {
    let mut world = World::protected();
    world.set_outage("two", Some("Unreachable"));
    assert_eq!(world.after(59), [""; 0]);
    assert!(world.problem().ends_with("it is replaced at 1970-01-01T01:00:00Z"), "{}", world.problem());
    assert_eq!((world.after(2), world.problem()), (vec!["sync@1 three".to_owned()], String::new()));
    assert_eq!(world.homes(), ["one Ready", "two Unreachable", "three Ready"]);
    world.set_outage("two", None);
    assert_eq!(world.step(), ["verify three"]);
    world.finish(Some("Damaged"));
    world.step();
    assert_eq!(world.homes()[1], "two Ready");
    assert_eq!(
        (world.after(1), world.homes()[1].clone()),
        (vec!["verify three".to_owned()], "two Removing".to_owned())
    );
}

#[test]
fn a_removal_does_not_rest_on_a_verification_from_before_it_was_asked_for() {
    let mut world = World::protected();
    assert_eq!(world.after(7 * 24 * 60 + 1), ["verify one", "verify two"]);
    world.rule.spec.copies = 1;
    world.storages.get_mut("two").unwrap().spec.draining = true;
    assert_eq!(world.step(), ["verify one"]);
    assert_eq!(world.homes(), ["one Ready", "two Ready"]);
    world.finish(None);
    world.step();
    assert_eq!(world.homes(), ["one Ready", "two Removing"]);
}

#[test]
fn a_surplus_copy_stays_while_a_follower_writes_to_it() {
    let mut world = World::protected();
    let spec = json!({ "to": { "storage": { "name": "two" } }, "mode": "sync", "follow": {} });
    world.operations.push(DataMigrate::from_value(&json!({ "spec": spec, "status": {} })).unwrap());
    world.rule.spec.copies = 1;
    world.rule.spec.storages = serde_json::from_value(json!({ "names": ["one"] })).unwrap();
    assert_eq!((world.settle(), world.homes()), (vec![], vec!["one Ready".to_owned(), "two Ready".to_owned()]));
    world.operations.pop();
    assert_eq!((world.after(1), world.homes()[1].clone()), (vec!["verify one".to_owned()], "two Removing".to_owned()));
}

#[test]
fn a_flapping_storage_starts_no_copy() {
    let mut world = World::protected();
    for reason in [Some("Unreachable"), None].repeat(20) {
        world.set_outage("one", reason);
        assert_eq!(world.after(50), [""; 0]);
    }
}

// If most Storages have no connected agent, the hub assumes that it is cut off itself, and outages start no
// replacement.
#[test]
fn a_hub_that_was_cut_off_starts_no_copy() {
    let mut world = World::protected();
    ["one", "two", "three"].into_iter().for_each(|name| world.set_outage(name, Some("NoAgent")));
    assert_eq!(world.after(600), [""; 0]);
    assert!(world.problem().contains("most Storages are out of the hub's reach"), "{}", world.problem());
    for name in ["three", "two", "one"] {
        world.set_outage(name, None);
        assert_eq!(world.after(5), [""; 0]);
    }
    assert_eq!(world.problem(), "");
}

// Repeating `fluvial protect` changes only the settings that you give, and retries a rule that is `Stalled`. In a
// manifest, retry by giving the annotation `fluvial.io/retry-requested` a new value.
// Promise: protection/follows
// Promise: protection/damage
#[test]
fn one_copy_reads_the_source_and_the_others_wait_while_it_fails() {
    let mut world = World::protected();
    world.change_source(10);
    for _ in 0..3 {
        world.now += SignedDuration::from_mins(10);
        assert_eq!(world.step(), ["sync one"]);
        world.finish(Some("SourceUnreadable"));
        assert_eq!(world.step(), [""; 0], "it backs off");
    }
    assert_eq!(world.after(10), ["sync one", "sync@2 two"]);
    assert_eq!(world.operations.last().unwrap().spec.max_replace, Some(5));
}

// Promise: protection/damage
#[test]
fn a_replacement_gets_the_accepted_version_and_not_a_damaged_source() {
    let mut world = World::protected();
    world.change_source(1);
    assert_eq!(world.step(), ["sync one"]);
    world.finish(Some("TooManyDeletions"));
    world.step();
    for way in ["run `fluvial sync d --to one --max-delete 10`", "`fluvial cutover d@1 --to one --source-lost`"] {
        assert!(world.problem().contains(way), "{}", world.problem());
    }
    world.rule.spec.copies = 3;
    assert_eq!(world.step(), ["sync@1 three"]);
}

// Promise: protection/damage
#[test]
fn slow_removals_count_together() {
    let mut world = World::protected();
    for (files, counted) in [(8, None), (6, Some("2")), (4, Some("4"))] {
        world.change_source(files);
        world.after(1);
        let reader = &world.operations[world.operations.len() - 2];
        assert_eq!(reader.metadata.annotations.get("fluvial.io/recently-removed").map(String::as_str), counted);
    }
}

#[test]
fn a_storage_that_refuses_a_first_copy_is_passed_over() {
    let mut world = World::new(&json!({ "copies": 1 }));
    assert_eq!(world.step(), ["sync one"]);
    world.finish(Some("ForeignFiles"));
    assert_eq!((world.settle(), world.problem()), (vec!["sync two".to_owned()], String::new()));
    assert_eq!(world.after(7 * 24 * 60 + 1), ["verify two"]);
}

// Promise: grants/narrowed
#[test]
fn a_copy_outside_the_grant_is_replaced_and_stays() {
    let mut world = World::protected();
    world.grants = crate::tenancy::residency::tests::grants();
    assert_eq!(world.settle(), ["sync@1 three"]);
    assert!(world.status().homes.iter().all(|copy| copy.state == CopyState::Ready));
    world.rule.spec.copies = 3;
    world.step();
    let problem = world.problem();
    assert!(problem.contains("Storage one (its AccessGrants: europe)") && !problem.contains("four"), "{problem}");
}

// A new copy gets the current version first. Tagged versions and restore points are then stored beside the copy, so a
// program that reads the copy never sees an older file.
// Promise: protection/restore-points
#[test]
fn a_new_copy_gets_the_accepted_version_first_and_earlier_ones_beside_it() {
    let mut world = World::protected();
    world.status().versions[0].tags.push("v1".into());
    for _ in 0..2 {
        world.change_source(10);
        world.after(1);
    }
    world.rule.spec.copies = 3;
    assert_eq!(world.settle(), ["sync@3 three", "import@1 three", "import@2 three"]);
    assert_eq!((world.restore_points(), world.problem()), (vec![1, 2, 3], String::new()));
    world.after(7 * 24 * 60 - 2);
    assert_eq!(world.restore_points(), [1, 2, 3]);
    world.after(3);
    assert_eq!(world.restore_points(), [3]);
}

// Promise: protection/at-risk
#[test]
fn a_rule_is_not_met_while_only_a_cache_has_a_tagged_version() {
    let mut world = World::new(&json!({ "copies": 1 }));
    world.status().versions[0].tags.push("v1".into());
    world.status().versions[0].cached_in.push("a".into());
    world.change_source(10);
    assert_eq!(world.settle(), ["sync one"]);
    let advice = "only a cache has version 1: run `fluvial sync d@1 --to STORAGE`";
    assert_eq!(world.problem(), advice);
    assert_eq!(world.dataset.redundancy().risk.unwrap().matches(advice).count(), 1);

    world.status().homes[0].kept.push("r1".into());
    world.settle();
    assert_eq!((world.problem(), world.dataset.redundancy().risk), (String::new(), None));
}

#[test]
fn a_rule_from_before_restore_points_gets_one_and_copies_nothing() {
    let mut world = World::protected();
    world.status().versions.iter_mut().for_each(|version| version.restore_point = None);
    assert_eq!((world.after(1), world.restore_points(), world.problem()), (vec![], vec![1], String::new()));
}

// A cluster whose agent uses another protocol than the hub is not lost.
#[test]
fn copies_in_a_cluster_that_needs_an_upgrade_are_not_replaced() {
    let mut world = World::protected();
    let mut other = world.clusters["a"].clone();
    other.metadata.name = "b".into();
    world.clusters.insert("b".into(), other);
    world.storages.get_mut("four").unwrap().spec.cluster = "b".into();
    world.clusters.get_mut("a").unwrap().status.as_mut().unwrap().state =
        fluvial_kinds::kinds::fleet::cluster::ClusterState::NeedsUpgrade;
    assert!(world.settle().is_empty());
}

// If the source is lost during a pass, the rule leaves the half-updated copy as it is, and keeps the last complete
// version as a restore point.
#[test]
fn a_copy_whose_pass_lost_the_source_is_left_alone() {
    // In the second case the copy has not kept the last complete version, `r2`, as with a hub from a release without
    // restore points.
    for kept in [&["r1", "r2"][..], &["r1"]] {
        let mut world = World::new(&json!({ "copies": 1 }));
        world.settle();
        world.status().versions[0].tags.push("old".into());
        world.change_source(20);
        world.after(1);
        world.change_source(5000);
        assert_eq!(world.step(), ["sync one"]);
        world.finish(Some("SourceUnreadable"));
        let copy = &mut world.status().homes[0];
        copy.state = CopyState::Incomplete;
        copy.kept = kept.iter().map(ToString::to_string).collect();
        world.lose_source();
        assert_eq!(world.after(30 * 24 * 60), [""; 0]);
        assert!(world.problem().contains("stays as it is"), "{}", world.problem());
        assert!(world.restore_points().contains(&2));
    }
}

// A rule or a drain removes a copy only if another copy holds all of its restore points and kept versions intact.
#[test]
fn copies_that_were_away_during_damage_stay_until_their_version_is_elsewhere() {
    let mut world = World::protected();
    ["one", "two"].into_iter().for_each(|name| world.set_outage(name, Some("Unreachable")));
    world.step();
    world.change_source(10);
    assert_eq!(world.after(61), ["sync four", "sync@2 three"]);
    assert_eq!(world.operations[2].spec.max_replace, Some(5), "a new copy has the limit too");
    ["one", "two"].into_iter().for_each(|name| world.set_outage(name, None));
    assert_eq!(world.step(), ["import@1 four", "import@1 three"]);
    world.finish(Some("Damaged"));
    world.step();
    assert_eq!(world.homes()[..2], ["one Ready", "two Ready"]);
    world.after(1);
    assert_eq!(world.homes()[..2], ["one Removing", "two Removing"]);
    assert!(world.status().homes[2..].iter().all(|copy| copy.holds_whole("r1")));
}

// No restore point expires while the rule's alarm is raised or the source cannot be read. When you delete a rule, its
// restore points stay until their time is over and a later scan of the source has succeeded.
#[test]
fn restore_points_outlast_their_time_while_the_alarm_stands() {
    let mut world = World::protected();
    world.change_source(10);
    world.after(1);
    world.change_source(1);
    for _ in 0..3 {
        assert_eq!(world.step(), ["sync one"]);
        world.finish(Some("TooManyDeletions"));
        world.step();
        world.now += SignedDuration::from_hours(5 * 24);
        world.status().homes.iter_mut().for_each(|copy| copy.keeping.verified_time = Some(Timestamp::MAX));
    }
    assert_eq!(world.restore_points(), [1, 2]);
}

#[test]
fn a_take_over_ends_the_pause_after_a_foreign_claim() {
    let mut world = World::protected();
    world.change_source(10);
    assert_eq!(world.step(), ["sync one"]);
    world.finish(Some("NotOwner"));
    world.rule.spec.storages.names = vec!["one".into(), "two".into()];
    world.status().homes[0].claim.conflict = Some("it is another fleet's".into());
    world.settle();
    world.status().homes[0].claim.conflict = None;
    assert_eq!((world.settle(), world.problem()), (vec!["sync@2 one".to_owned()], String::new()));
}

// Deleting a rule removes no copy, and `--remove-copies` is refused for the copies that a rule maintains.
#[test]
fn the_plan_names_the_copies_and_restore_points_that_a_change_gives_up() {
    let mut world = World::protected();
    world.change_source(10);
    world.after(1);
    world.rule.spec.copies = 1;
    world.rule.spec.keep = Some("0".into());
    let plan = preview(&world.inputs(&[], &[]), &world.rule, &BTreeMap::new());
    assert_eq!((plan.removes, plan.restore_points, plan.expiring_restore_points), (vec!["two".to_owned()], 1, 1));
}

#[test]
fn a_registered_storage_is_used_only_if_the_rule_asks_for_it_or_uses_it_already() {
    let register = |world: &mut World| {
        let labels = &mut world.storages.get_mut("one").unwrap().metadata.labels;
        labels.extend([crate::locations::REGISTERED, "offered"].map(|key| (key.to_owned(), "true".to_owned())));
    };
    for (storages, expected) in [
        (json!({}), "sync two"),
        (json!({ "selector": { "matchExpressions": [{ "key": "slow", "operator": "DoesNotExist" }] } }), "sync two"),
        (json!({ "selector": { "matchLabels": { "offered": "true" } } }), "sync one"),
        (json!({ "names": ["one", "two"] }), "sync one"),
    ] {
        let mut world = World::new(&json!({ "copies": 1, "storages": storages }));
        register(&mut world);
        assert_eq!(world.settle(), [expected], "{storages}");
    }
    let mut world = World::protected();
    register(&mut world);
    assert_eq!((world.settle(), world.problem()), (vec![], String::new()));
}

// A rule that cannot go on without a user gets the condition `Stalled`, and a wait for it fails. Repeating the command
// makes the hub try again.
#[test]
fn a_rule_is_stalled_only_after_its_obstacle_has_lasted_at_its_present_generation() {
    let mut world = World::new(&json!({ "copies": 5 }));
    let is_stalled = |world: &mut World| world.status().protection.as_ref().unwrap().rules[0].stalled;
    for _ in 0..2 {
        world.rule.metadata.generation += 1;
        world.settle();
        assert!(!is_stalled(&mut world) && world.problem().contains("only 4 of 5"));
        world.now = due(world.status()).unwrap();
        assert!(world.now.as_second() <= 10);
        world.step();
        assert!(is_stalled(&mut world));
    }
}

/// Reconciles once, and returns the Storages that the rule has chosen.
fn chosen(world: &mut World) -> Vec<String> {
    world.step();
    world.status().protection.as_ref().unwrap().rules[0].storages.clone()
}

// A rule puts each copy in a different Storage. With `spreadBy`, the Storages must have different values for that key,
// and a Storage without a value is not chosen.
#[test]
fn copies_are_spread_over_values_and_a_storage_without_one_is_not_chosen() {
    let mut world = World::new(&json!({ "copies": 2, "spreadBy": "rack" }));
    for (name, rack) in [("one", "left"), ("two", "left"), ("four", "right")] {
        world.storages.get_mut(name).unwrap().metadata.labels.insert("rack".into(), rack.into());
    }
    assert_eq!(chosen(&mut world), ["four", "one"]);
}

// A rule puts each copy in a different Storage. With `spreadBy`, the Storages must have different values for that key,
// and a Storage without a value is not chosen. A change of prices moves no copy. The rule prefers, in this order: a
// Storage whose value for `spreadBy` differs from the source's value; a Storage that already has a copy of the dataset;
// the Storage with the lowest `pricePerGbMonth`; the Storage with the most room.
#[test]
fn a_rule_prefers_an_existing_copy_then_the_lowest_price_then_the_most_room() {
    let mut world = World::new(&json!({ "copies": 1, "storages": { "names": ["four"] } }));
    assert_eq!(world.settle(), ["sync four"]);
    world.rule.metadata.name = "silver".into();
    world.rule.spec.storages.names.clear();
    assert_eq!(chosen(&mut world), ["four"]);

    let mut world = World::new(&json!({ "copies": 1 }));
    for (name, price, room) in [("one", 1.0, 100), ("two", 1.0, 200), ("three", 1.0, 150), ("four", 2.0, 900)] {
        let spec = &mut world.storages.get_mut(name).unwrap().spec;
        spec.price_per_gb_month = Some(price);
        spec.capacity_bytes = Some(room);
    }
    assert_eq!(world.settle(), ["sync two"]);
    world.storages.get_mut("two").unwrap().spec.price_per_gb_month = Some(9.0);
    assert_eq!(chosen(&mut world), ["two"], "a change of prices moves no copy");
}

#[test]
fn a_storage_that_keeps_refusing_passes_is_replaced() {
    let mut world = World::new(&json!({ "copies": 1 }));
    world.settle();
    world.change_source(10);
    for _ in 0..5 {
        assert_eq!(chosen(&mut world), ["one"]);
        world.now += SignedDuration::from_mins(20);
        world.step();
        world.finish(Some("AccessDenied"));
    }
    assert_eq!(chosen(&mut world), ["two"]);
}

// A rule is not met while every copy is known to lack a file of a restore point, or while a verification has not ended
// within a second `verifyEvery`.
#[test]
fn a_rule_is_not_met_while_a_verification_does_not_end() {
    let mut world = World::protected();
    world.now += SignedDuration::from_hours(8 * 24);
    assert_eq!(world.step(), ["verify one", "verify two"]);
    assert!(!world.problem().contains("overdue"), "{}", world.problem());
    world.now += SignedDuration::from_hours(7 * 24);
    world.step();
    assert!(world.problem().contains("the verification of the copy in one is overdue"), "{}", world.problem());
}

#[test]
fn restore_points_outlast_their_time_while_the_source_cannot_be_read() {
    let mut world = World::protected();
    world.change_source(10);
    world.after(1);
    world.lose_source();
    world.now += SignedDuration::from_hours(30 * 24);
    world.step();
    assert_eq!(world.restore_points(), [1, 2]);
}

#[test]
fn distance_from_the_source_counts_more_than_an_existing_copy() {
    let mut world = World::new(&json!({ "copies": 1 }));
    assert_eq!(world.settle(), ["sync one"]);
    world.dataset.spec.mounts[0].cloud = "one".into();
    world.rule.metadata.name = "silver".into();
    world.rule.spec.spread_by = "cloud".into();
    assert_eq!(chosen(&mut world), ["two"]);
}

// Promise: protection/at-risk
#[test]
fn a_dataset_with_two_copies_is_at_risk_if_its_rule_is_not_met_or_its_source_is_lost() {
    let risk = |world: &World| world.dataset.redundancy().risk.unwrap_or_default();
    let mut world = World::protected();
    assert_eq!(risk(&world), "");
    world.rule.spec.copies = 5;
    world.step();
    assert!(risk(&world).contains("rule gold is not met"), "{}", risk(&world));

    let mut world = World::protected();
    world.lose_source();
    world.step();
    assert!(risk(&world).contains("its source cannot be read"), "{}", risk(&world));
}

#[test]
fn a_copy_at_a_named_path_stays_when_the_rule_names_another_place() {
    let mut world = World::new(&json!({ "copies": 1, "storages": { "names": ["one"], "paths": { "one": "d" } } }));
    assert_eq!(world.settle(), ["sync one"]);
    world.rule.spec.storages = serde_json::from_value(json!({ "names": ["two"] })).unwrap();
    assert_eq!(world.settle(), ["sync@1 two"]);
    assert_eq!(world.homes(), ["one Ready", "two Ready"]);
}

// Rules on one dataset share their copies. If they name different paths in one Storage, only the older rule can use it.
#[test]
fn rules_share_the_copy_in_a_storage_and_the_older_one_decides_its_path() {
    let spec = json!({ "copies": 1, "storages": { "names": ["one"], "paths": { "one": "first" } } });
    for (path, expected) in [("first", vec!["one"]), ("second", vec![])] {
        let mut world = World::new(&spec);
        world.rule.metadata.creation_timestamp = Some(world.now);
        let mut newer = world.rule.clone();
        newer.metadata.name = "bronze".into();
        newer.metadata.creation_timestamp = Some(world.now + SignedDuration::from_hours(1));
        newer.spec.storages.paths.insert("one".into(), path.into());

        let mut status = world.status().clone();
        let actions = plan(&world.inputs(&[&newer, &world.rule], &[]), &mut status);
        assert_eq!(actions.start.len(), 1);
        assert_eq!(actions.start[0].operation.spec.to.storage.as_ref().unwrap().path, "first");
        let rules = status.protection.unwrap().rules;
        assert_eq!(rules[0].storages, expected, "{path}");
        assert_eq!(rules[1].storages, ["one"]);
    }
}

/// Returns a test world whose dataset has no CopyRule, but has copies in the Storages `one` and `two`. `one` is being
/// drained.
fn draining() -> World {
    let mut world = World::protected();
    world.is_rule_deleted = true;
    world.storages.get_mut("one").unwrap().spec.draining = true;
    world
}

// A shorter `keep` also applies to the existing restore points, and the hub warns of that. If the rule only omits
// `keep`, so that the default would shorten their time, the hub refuses it.
#[test]
fn a_shorter_keep_applies_to_the_existing_restore_points() {
    let mut world = World::protected();
    world.change_source(10);
    world.after(1);
    world.rule.spec.keep = Some("1h".into());
    world.after(58);
    assert_eq!(world.restore_points(), [1, 2]);
    world.after(3);
    assert_eq!(world.restore_points(), [2]);
}

// Without a rule, a drain prefers a Storage that has no copy of the dataset; otherwise two copies become one. A copy
// that is a dataset's source stays until you cut the dataset over again.
#[test]
fn a_drain_merges_two_copies_only_if_no_other_storage_is_left() {
    let drain = |mut world: World| {
        let mut begun: Vec<String> = Vec::new();
        for _ in 0..3 {
            begun.extend(world.step());
            world.finish(None);
        }
        assert_eq!(world.homes()[..2], ["one Removing", "two Ready"]);
        begun
    };
    assert_eq!(drain(draining()), ["sync@1 three", "verify three"]);

    let mut world = draining();
    world.storages.retain(|name, _| name == "one" || name == "two");
    assert_eq!(drain(world), ["verify two"]);
}

#[test]
fn a_drain_leaves_a_copy_that_is_the_source_and_asks_for_a_cutover() {
    let mut world = draining();
    world.dataset.spec.mounts[0].mount_point = "s3://one/d".into();
    assert_eq!(world.step(), [""; 0]);
    assert_eq!(world.homes(), ["one Ready", "two Ready"]);
    let problem = world.status().protection.as_ref().unwrap().drain_problem.clone().unwrap();
    assert!(problem.contains("`fluvial cutover d --to STORAGE`"), "{problem}");
}
