//! ③ Copies of datasets in Storages (homes): which Storage each belongs to, and when they may be removed.
//!
//! Invariants: a copy counts for the Storage object that it was made in, not for a later one of the same name; the record of a
//! copy whose files stay is never dropped without a note of where they are.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

use crate::claims::Hold;
use crate::kinds::dataset::history::Version;
pub use crate::kinds::dataset::{IN_USE, UNTRACKED};
use crate::kinds::dataset::{Removal, scanned};
use crate::kinds::{Cluster, ClusterState, Dataset, DatasetStatus, Home, HomeState, Storage};
use crate::meta::{Condition, ConditionStatus, set_condition};
use crate::versions::{self, Found, Keeping, keeping_in};
use crate::{cutover, home_state, kept};

/// How many copies the condition [`UNTRACKED`] lists, newest first.
const MAX_LISTED: usize = 10;
/// How long a removal may rest on the verification of another copy.
const VERIFICATION_VALIDITY: SignedDuration = SignedDuration::from_mins(10);
/// How long it may wait for its scan.
const SCAN_TIMEOUT: SignedDuration = SignedDuration::from_hours(6);

/// Records its Storage's uid, server and cluster in every home, and moves homes whose Storage is gone to the [`UNTRACKED`] condition.
/// A cutover follows the options and Secrets of its Storage.
pub fn reconcile(status: &mut DatasetStatus, storages: &BTreeMap<String, Storage>, now: Timestamp) {
    cutover::reconcile(status, storages);
    let mut notes = Vec::new();
    status.homes.retain_mut(|home| {
        let storage = storages.get(&home.storage).filter(|storage| home.is_in(storage));
        match storage {
            Some(storage) => {
                (home.storage_uid, home.server) = (storage.metadata.uid.clone(), storage.server());
                home.cluster.clone_from(&storage.spec.cluster);
            }
            None => {
                let area =
                    if home.kept_bytes > 0 { format!(", with files in {}", kept::DIRECTORY) } else { String::new() };
                notes.push(format!("{} (Storage {}, cluster {}{area})", home.uri, home.storage, home.cluster));
            }
        }
        storage.is_some()
    });
    if !notes.is_empty() {
        note_untracked(status, "StorageDeleted", notes, now);
    }
}

/// Adds to the condition [`UNTRACKED`].
pub(crate) fn note_untracked(status: &mut DatasetStatus, reason: &str, mut notes: Vec<String>, now: Timestamp) {
    let earlier = status.conditions.iter().filter(|condition| condition.kind == UNTRACKED);
    notes.extend(earlier.flat_map(|condition| condition.message.split("; ")).take(MAX_LISTED - 1).map(str::to_owned));
    let condition = Condition {
        kind: UNTRACKED.to_owned(),
        status: ConditionStatus::True,
        observed_generation: status.observed_generation,
        reason: reason.to_owned(),
        message: notes.join("; "),
        last_transition_time: now,
    };
    set_condition(&mut status.conditions, condition);
}

/// Makes a version that was copied or restored the dataset's current one.
pub fn make_current(status: &mut DatasetStatus, found: &Found<'_>) {
    versions::start_history(status, found.time);
    let previous = status.version;
    versions::make_current(status, found);
    if let Some(scanned) = status.scanned_root.as_mut().filter(|_| status.version != previous) {
        // Otherwise a scan of unchanged sources would keep this version.
        scanned.clone_from(&found.manifest.root);
    }
}

/// Selects copies of a dataset; all of them by default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Filter<'a> {
    pub storage: Option<&'a str>,
    pub cluster: Option<&'a str>,
}

impl Filter<'_> {
    fn matches(self, home: &Home) -> bool {
        self.storage.is_none_or(|name| name == home.storage) && self.cluster.is_none_or(|name| name == home.cluster)
    }
}

/// Why copies are not removed or transferred.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Refusal {
    #[error("it is already being deleted: remove the files of its copies by hand")]
    Deleting,
    #[error("it is in use by {0}: wait for that operation, or cancel it")]
    InUse(String),
    #[error("{0} is its only copy and it has no other source: migrate it to another Storage, or delete the dataset")]
    OnlyCopy(String),
    #[error(
        "{0} is the last copy that keeps {1}: migrate that version to another Storage, or untag it and stop using it"
    )]
    KeepsVersion(String, String),
    #[error(
        "rule {1} keeps its copy in {0}: drain that Storage, or change the rule or delete it (`fluvial delete copyrule {1}`)"
    )]
    Protected(String, String),
    #[error("{0}; or keep the copies")]
    NotOwner(String),
    #[error("the copy {0} is its source, which is never removed: cut over to another Storage, or keep the copies")]
    IsSource(String),
    #[error(
        "dataset {0} cannot take its copies: it must be an idle dataset of the hub with the same sources and no copies"
    )]
    UnfitRecipient(String),
}

/// Asks for the removal of the chosen copies, and returns them. Without a filter the caller gives up all copies but one that is
/// the source, as before deleting the dataset. With one the dataset must keep its files and its kept versions.
///
/// The request goes through [`check_removal`] and the agents' gates. With `check_only` it stops there, and the next request for the
/// same copies rests on that.
///
/// # Errors
/// See [`Refusal`]; nothing is changed then.
pub fn remove(
    dataset: &mut Dataset,
    filter: Filter<'_>,
    check_only: bool,
    now: Timestamp,
) -> Result<Vec<Home>, Refusal> {
    let Some(mut status) = dataset.status.clone() else { return Ok(Vec::new()) };
    let is_all = filter == Filter::default();
    let is_chosen = |home: &&Home| if is_all { !dataset.has_source_in(home) } else { filter.matches(home) };
    let chosen: Vec<Home> = status.homes.iter().filter(is_chosen).cloned().collect();
    let Some(first) = chosen.first() else { return Ok(chosen) };
    let earlier = status.removal.take();
    let pending = earlier.as_deref().filter(|earlier| earlier.refusal.is_none() && earlier.approved_time.is_none());
    let is_leaving = |home: &&Home| {
        let is_pending = pending.is_some_and(|it| !it.check_only && !check_only && it.copies.contains(&home.id()));
        home.state != HomeState::Removing && (chosen.contains(home) || is_pending)
    };
    let leaving: Vec<Home> = status.homes.iter().filter(is_leaving).cloned().collect();
    check_removable(dataset, &status, &leaving)?;
    if !is_all {
        check_versions(dataset, &status, &leaving)?;
    }
    let copies: Vec<String> = leaving.iter().map(Home::id).collect();
    let is_same = |earlier: &&Removal| earlier.copies == copies && earlier.is_all == is_all;
    let is_recent = |time: Timestamp| now.duration_since(time) <= VERIFICATION_VALIDITY;
    let is_fresh = |time: Timestamp| earlier.as_ref().is_some_and(|it| time > it.requested_time) && is_recent(time);
    let is_approved = earlier.as_deref().filter(is_same).is_some_and(|earlier| {
        earlier.approved_time.is_some_and(is_recent) && unverified(dataset, &status, &leaving, earlier).is_none()
    });
    if leaving.is_empty() || (is_approved && !check_only) {
        mark(&mut status, &leaving);
    } else if !is_all && dataset.sources().is_empty() && substitutes(&status, &leaving).next().is_none() {
        return Err(Refusal::OnlyCopy(first.uri.clone()));
    } else if let Some(pending) = pending.filter(is_same) {
        // A request that is repeated must not restart a long scan.
        status.removal = Some(Box::new(Removal { check_only: check_only && pending.check_only, ..pending.clone() }));
    } else {
        let fresh = status.homes.iter().filter(|home| home.keeping.verified_time.is_some_and(is_fresh));
        let mut verified: Vec<String> = fresh.map(Home::id).collect();
        // Several copies are verified one after another, with a request between them.
        let before = earlier.as_deref().filter(|it| is_same(it) && !it.verify.is_empty() && !verified.is_empty());
        verified.extend(before.iter().flat_map(|earlier| earlier.verified.clone()));
        let stands_in = |home: &Home| is_fresh(home.verified_time) || verified.contains(&home.id());
        let needs_scan = !is_all && !substitutes(&status, &leaving).any(stands_in);
        status.scans_requested += u64::from(needs_scan);
        let scan = if needs_scan { status.scans_requested } else { 0 };
        let removal = Removal { copies, scan, requested_time: now, is_all, verified, check_only, ..Removal::default() };
        status.removal = Some(Box::new(removal));
    }
    dataset.status = Some(status);
    Ok(chosen)
}

/// Once the scan for a removal has ended, records why its copies stay, or returns them for their agents to check, with the time of
/// the request.
pub(crate) fn check_removal(
    dataset: &Dataset,
    status: &mut DatasetStatus,
    clusters: &BTreeMap<String, Cluster>,
    is_scanning: bool,
    now: Timestamp,
) -> Option<(Vec<Home>, Timestamp)> {
    let mut removal = status.removal.clone().filter(|it| it.refusal.is_none() && it.approved_time.is_none())?;
    let is_late = now.duration_since(removal.requested_time) > SCAN_TIMEOUT;
    let is_answered = status.scans_answered >= removal.scan;
    if !is_answered && is_scanning && !is_late {
        return None;
    }
    let leaving: Vec<Home> = status.homes.iter().filter(|home| removal.copies.contains(&home.id())).cloned().collect();
    let is_away = |home: &&Home| {
        !matches!(clusters.get(&home.cluster).map(Cluster::state), Some(ClusterState::Ready | ClusterState::Suspect))
    };
    let checked = check_removable(dataset, status, &leaving)
        .and_then(|()| if removal.is_all { Ok(()) } else { check_versions(dataset, status, &leaving) });
    let source_problem =
        || source_problem(dataset, status, &leaving, is_answered && !is_late).filter(|_| removal.scan > 0);
    let (problem, stand_ins) = if let Err(refusal) = checked {
        (refusal.to_string(), None)
    } else if let Some(home) = leaving.iter().find(is_away) {
        (format!("cluster {} is not connected", home.cluster), None)
    } else if let Some(problem) = source_problem() {
        (problem, Some(substitutes(status, &leaving).collect()))
    } else if let Some((version, keepers)) = unverified(dataset, status, &leaving, &removal) {
        (format!("no copy that stays is known to still have {version}"), Some(keepers))
    } else {
        return Some((leaving, removal.requested_time));
    };
    removal.verify = stand_ins.iter().flat_map(|homes: &Vec<&Home>| homes).map(|home| home.storage.clone()).collect();
    removal.refusal = Some(match (removal.verify.first(), stand_ins) {
        (Some(storage), _) => format!(
            "{problem}; check the copy that stays with `fluvial verify {} --storage {storage} -n {}`, then try again",
            dataset.metadata.name, dataset.metadata.namespace
        ),
        (None, Some(_)) => {
            format!("{problem}, and no intact copy would stay: migrate it to another Storage, or delete the dataset")
        }
        (None, None) => problem,
    });
    status.removal = Some(removal);
    None
}

/// Records why the copies of the pending removal stay.
pub(crate) fn refuse_removal(status: &mut DatasetStatus, why: &str) {
    status.removal.iter_mut().for_each(|removal| removal.refusal = Some(why.to_owned()));
}

/// Marks the copies of a removal that has passed all checks, unless only those were asked for.
pub(crate) fn approve_removal(status: &mut DatasetStatus, now: Timestamp) {
    status.removal.iter_mut().for_each(|removal| removal.approved_time = Some(now));
    if let Some(removal) = status.removal.take_if(|removal| !removal.check_only) {
        status.homes.iter_mut().filter(|home| removal.copies.contains(&home.id())).for_each(home_state::retired);
    }
}

/// Why the sources cannot stand in for these copies.
fn source_problem(dataset: &Dataset, status: &DatasetStatus, leaving: &[Home], is_answered: bool) -> Option<String> {
    Some(if dataset.sources().is_empty() {
        "it has no other source".to_owned()
    } else if !is_answered {
        "no cluster has listed its sources".to_owned()
    } else if !status.is_scanned() {
        let condition = status.conditions.iter().find(|it| it.kind == scanned::CONDITION);
        format!("its sources could not be listed ({})", condition.map_or("", |it| &it.message))
    } else if status.files == 0 && leaving.iter().any(|home| home.files > 0) {
        "its sources are empty".to_owned()
    } else if status.has_unreadable_files() && leaving.iter().any(|home| home.state != HomeState::Incomplete) {
        "some files of its sources cannot be read".to_owned()
    } else {
        return None;
    })
}

/// The tagged, pinned and rolled-back versions that leaving copies have, each with one of those and the copies that stay and
/// keep it. A pinned one that is still at the sources needs no copy.
fn at_stake<'a>(
    dataset: &'a Dataset,
    status: &'a DatasetStatus,
    leaving: &'a [Home],
) -> impl Iterator<Item = (&'a Version, &'a Home, Vec<&'a Home>)> {
    let needed = status.kept_versions().filter(|it| !it.tags.is_empty() || status.version_at_sources() != Some(it));
    needed.filter_map(move |version| {
        let keeps = |home: &&Home| matches!(keeping_in(dataset, home, version), Some(Keeping::Kept(_)));
        let leaves = leaving.iter().find(|home| keeping_in(dataset, home, version).is_some())?;
        Some((version, leaves, status.homes.iter().filter(|home| !leaving.contains(home)).filter(keeps).collect()))
    })
}

/// Refuses to give up the last copy that keeps a version.
fn check_versions(dataset: &Dataset, status: &DatasetStatus, leaving: &[Home]) -> Result<(), Refusal> {
    let lost = at_stake(dataset, status, leaving).find(|(.., keepers)| keepers.is_empty());
    lost.map_or(Ok(()), |(version, last, _)| Err(Refusal::KeepsVersion(last.uri.clone(), kept::label(version))))
}

/// A version that would stay only on the word of the catalog, and the copies that are said to keep it.
fn unverified<'a>(
    dataset: &'a Dataset,
    status: &'a DatasetStatus,
    leaving: &'a [Home],
    removal: &Removal,
) -> Option<(String, Vec<&'a Home>)> {
    let mut versions = at_stake(dataset, status, leaving).filter(|_| !removal.is_all);
    let found = versions.find(|(.., keepers)| !keepers.iter().any(|home| removal.verified.contains(&home.id())));
    found.map(|(version, _, keepers)| (kept::label(version), keepers))
}

fn check_removable(dataset: &Dataset, status: &DatasetStatus, leaving: &[Home]) -> Result<(), Refusal> {
    if dataset.metadata.deletion_timestamp.is_some() {
        return Err(Refusal::Deleting);
    }
    for rule in status.protection.iter().flat_map(|it| &it.rules).filter(|state| !state.rule.is_empty()) {
        if let Some(home) = leaving.iter().find(|home| home.mirror && rule.storages.contains(&home.storage)) {
            return Err(Refusal::Protected(home.storage.clone(), rule.rule.clone()));
        }
    }
    if let Some((kind, names)) = status.operation_ref.iter().next() {
        return Err(Refusal::InUse(format!("{kind} {names}")));
    }
    if let Some(home) = leaving.iter().find(|home| dataset.has_source_in(home)) {
        return Err(Refusal::IsSource(home.uri.clone()));
    }
    leaving.iter().find_map(Hold::of).map_or(Ok(()), |hold| Err(Refusal::NotOwner(hold.into_message())))
}

/// The Ready copies that stay, and have the current version or the same as those that leave.
fn substitutes<'a>(status: &'a DatasetStatus, leaving: &'a [Home]) -> impl Iterator<Item = &'a Home> {
    let staying = status.homes.iter().filter(|home| home.state == HomeState::Ready && !leaving.contains(home));
    staying.filter(|home| status.is_current(home) || leaving.iter().all(|other| other.root == home.root))
}

fn mark(status: &mut DatasetStatus, leaving: &[Home]) {
    status.homes.iter_mut().filter(|home| leaving.contains(home)).for_each(home_state::retired);
}

/// Gives the copies of `from`, and the version that they hold, to the dataset that replaces it under another name. No file moves,
/// and the sources need not exist any more.
///
/// # Errors
/// See [`Refusal`]; nothing is changed then.
pub fn transfer(from: &mut Dataset, to: &mut Dataset) -> Result<(), Refusal> {
    let is_fit = from.spec.locations() == to.spec.locations()
        && to.metadata.name != from.metadata.name
        && to.metadata.deletion_timestamp.is_none()
        && crate::registration::cluster_of(to).is_none()
        && to.status.as_ref().is_none_or(|status| status.homes.is_empty() && status.operation_ref.is_empty());
    if !is_fit {
        return Err(Refusal::UnfitRecipient(to.metadata.name.clone()));
    }
    if from.metadata.deletion_timestamp.is_some() {
        return Err(Refusal::Deleting);
    }
    let Some(status) = from.status.as_mut().filter(|status| !status.homes.is_empty() || !status.versions.is_empty())
    else {
        return Ok(());
    };
    if let Some((kind, names)) = status.operation_ref.iter().next() {
        return Err(Refusal::InUse(format!("{kind} {names}")));
    }
    let is_current = status.observed_generation == from.metadata.generation;
    let observed_generation = if is_current { to.metadata.generation } else { 0 };
    let engines = to.status.take().unwrap_or_default().engines;
    let mut moved = DatasetStatus { observed_generation, engines, removal: None, protection: None, ..status.clone() };
    for condition in &mut moved.conditions {
        condition.observed_generation = observed_generation;
    }
    moved.earlier_uids.push(from.metadata.uid.clone());
    to.status = Some(moved);
    status.homes.clear();
    // The cutover goes with its mirror, or it would keep the Storage's keys for a place that is no longer this dataset's.
    status.scans_requested += u64::from(status.cutover.is_some());
    cutover::end(status);
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::{DatasetSpec, StorageSpec};

    /// A status as earlier versions wrote it.
    fn status(storages: &[&str]) -> DatasetStatus {
        let home = |storage: &&str| {
            let home = json!({
                "storage": storage, "cluster": "a", "uri": format!("file:///{storage}/default/d/1"), "root": "r",
                "bytes": 1, "files": 1, "state": "Ready", "verifiedTime": "2026-01-01T00:00:00Z",
            });
            serde_json::from_value(home).unwrap()
        };
        DatasetStatus { root: Some("r".into()), homes: storages.iter().map(home).collect(), ..Default::default() }
    }

    fn storages(uid: &str, cluster: &str, uri: &str) -> BTreeMap<String, Storage> {
        let spec = StorageSpec { uri: uri.into(), cluster: cluster.into(), ..StorageSpec::default() };
        let mut storage = Storage::new("", "st", spec);
        storage.metadata.uid = uid.into();
        BTreeMap::from([("st".to_owned(), storage)])
    }

    #[test]

    fn a_copy_counts_for_its_own_storage_and_old_records_stay_valid() {
        let mut bound = status(&["st"]);
        reconcile(&mut bound, &storages("one", "a", "file:///st/"), Timestamp::UNIX_EPOCH);
        assert_eq!((bound.homes[0].storage_uid.as_str(), bound.conditions.len()), ("one", 0));
        for (mut status, storages) in [
            (bound.clone(), storages("two", "a", "file:///st")),
            (bound, BTreeMap::new()),
            (status(&["st"]), storages("two", "a", "file:///elsewhere")),
            (status(&["st"]), storages("two", "b", "file:///st")),
        ] {
            for _ in 0..2 {
                reconcile(&mut status, &storages, Timestamp::UNIX_EPOCH);
                assert!(status.homes.is_empty(), "{storages:?}");
                assert_eq!(status.conditions[0].message, "file:///st/default/d/1 (Storage st, cluster a)");
            }
        }
    }

    #[test]
    fn transferred_copies_have_one_owner_and_keep_their_version() {
        let [mut old, mut new] = ["old", "new"].map(|name| Dataset::new("default", name, DatasetSpec::default()));
        (old.metadata.generation, new.metadata.generation) = (3, 1);
        old.status = Some(DatasetStatus { observed_generation: 3, ..status(&["one"]) });
        let with_copy = Dataset { status: Some(status(&["two"])), ..new.clone() };
        let mut other_source = new.clone();
        other_source.spec.mounts.push(crate::kinds::Mount::default());
        for mut unfit in [old.clone(), with_copy, other_source] {
            assert!(matches!(transfer(&mut old, &mut unfit), Err(Refusal::UnfitRecipient(_))));
        }
        transfer(&mut old, &mut new).unwrap();
        let earlier_uids = vec![old.metadata.uid.clone()];
        assert_eq!(new.status, Some(DatasetStatus { observed_generation: 1, earlier_uids, ..status(&["one"]) }));
        assert!(old.status.unwrap().homes.is_empty());
    }

    #[test]
    fn the_only_copy_and_copies_in_use_are_not_removed() {
        let mut dataset = Dataset::new("default", "d", DatasetSpec::default());
        dataset.status = Some(status(&["one", "two"]));
        let remove = |dataset: &mut Dataset, filter| remove(dataset, filter, false, Timestamp::UNIX_EPOCH);
        let of = |storage| Filter { storage: Some(storage), cluster: None };
        assert_eq!(remove(&mut dataset, of("other")), Ok(Vec::new()));
        assert_eq!(remove(&mut dataset, of("one")).unwrap().len(), 1);
        assert_eq!(remove(&mut dataset, of("two")), Err(Refusal::OnlyCopy("file:///two/default/d/1".into())));
        assert_eq!(remove(&mut dataset.clone(), Filter::default()).unwrap().len(), 2);
        dataset.status.as_mut().unwrap().operation_ref.insert("DataMigrate".into(), "m".into());
        assert_eq!(remove(&mut dataset, Filter::default()), Err(Refusal::InUse("DataMigrate m".into())));
    }
}
