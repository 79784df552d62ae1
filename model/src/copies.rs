//! ③ Copies of datasets in Storages (homes): which Storage each belongs to, and when they may be removed.
//!
//! Invariants: a copy counts for the Storage object that it was made in, not for a later one of the same name; the record of a
//! copy whose files stay is never dropped without a note of where they are.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

use crate::kinds::dataset::{Removal, scanned};
use crate::kinds::{Cluster, ClusterState, Dataset, DatasetStatus, Home, HomeState, Storage};
use crate::meta::{Condition, ConditionStatus, set_condition};
use crate::uri::contains;
use crate::versions::{self, Found, Keeping, keeping_in};
use crate::{cutover, kept};

/// The condition of a Dataset that lists the copies which stayed in deleted Storages.
pub const UNTRACKED: &str = "UntrackedCopies";
/// How many of them it lists, newest first.
const MAX_LISTED: usize = 10;
/// How long a removal may rest on the verification of another copy.
const VERIFICATION_VALIDITY: SignedDuration = SignedDuration::from_mins(10);
/// How long it may wait for its scan.
const SCAN_TIMEOUT: SignedDuration = SignedDuration::from_hours(6);

/// Whether a source of the dataset lies in this copy. Such a copy is not replaced by a newer one, since sources are
/// never deleted.
#[must_use]
pub fn holds_source(home: &Home, dataset: &Dataset) -> bool {
    dataset.sources().iter().any(|mount| contains(&home.uri, &mount.mount_point))
}

/// Records its Storage's uid in every home that lacks it, and moves homes whose Storage is gone to the [`UNTRACKED`] condition.
/// A cutover follows the options and Secrets of its Storage.
pub fn reconcile(status: &mut DatasetStatus, storages: &BTreeMap<String, Storage>, now: Timestamp) {
    cutover::reconcile(status, storages);
    let mut notes = Vec::new();
    status.homes.retain_mut(|home| {
        let storage = storages.get(&home.storage).filter(|storage| home.is_in(storage));
        match storage {
            Some(storage) => home.storage_uid.clone_from(&storage.metadata.uid),
            None => {
                let area =
                    if home.kept_bytes > 0 { format!(", with files in {}", kept::DIRECTORY) } else { String::new() };
                notes.push(format!("{} (Storage {}, cluster {}{area})", home.uri, home.storage, home.cluster));
            }
        }
        storage.is_some()
    });
    if notes.is_empty() {
        return;
    }
    let earlier = status.conditions.iter().filter(|condition| condition.kind == UNTRACKED);
    notes.extend(earlier.flat_map(|condition| condition.message.split("; ")).take(MAX_LISTED - 1).map(str::to_owned));
    let condition = Condition {
        kind: UNTRACKED.to_owned(),
        status: ConditionStatus::True,
        observed_generation: status.observed_generation,
        reason: "StorageDeleted".to_owned(),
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
    #[error("the mirror {0} is its source, which is never removed: cut over to another Storage, or keep the copies")]
    IsSource(String),
    #[error(
        "dataset {0} cannot take its copies: it must be an idle dataset of the hub with the same sources and no copies"
    )]
    UnfitRecipient(String),
}

/// Asks for the removal of the chosen copies, and returns them. Without a filter the caller gives up all copies but a mirror
/// that is the source, as before deleting the dataset. With one the dataset must keep its files, so the copies wait for
/// [`decide_removal`], unless another copy has been verified since an earlier request.
///
/// # Errors
/// See [`Refusal`]; nothing is changed then.
pub fn remove(dataset: &mut Dataset, filter: Filter<'_>, now: Timestamp) -> Result<Vec<Home>, Refusal> {
    let Some(mut status) = dataset.status.clone() else { return Ok(Vec::new()) };
    let is_all = filter == Filter::default();
    let is_chosen = |home: &&Home| if is_all { !is_source(home, dataset) } else { filter.matches(home) };
    let chosen: Vec<Home> = status.homes.iter().filter(is_chosen).cloned().collect();
    let Some(first) = chosen.first() else { return Ok(chosen) };
    let earlier = status.removal.take();
    let pending = earlier.as_deref().filter(|earlier| earlier.refusal.is_none());
    let is_leaving = |home: &&Home| {
        home.state != HomeState::Removing
            && (chosen.contains(home) || pending.is_some_and(|it| it.copies.contains(&home.id())))
    };
    let leaving: Vec<Home> = status.homes.iter().filter(is_leaving).cloned().collect();
    check_removable(dataset, &status, &leaving)?;
    if !is_all {
        check_versions(dataset, &status, &leaving)?;
    }
    let is_fresh = |home: &Home| {
        earlier.as_ref().is_some_and(|earlier| home.verified_time > earlier.requested_time)
            && now.duration_since(home.verified_time) <= VERIFICATION_VALIDITY
    };
    if is_all || leaving.is_empty() || substitutes(&status, &leaving).any(is_fresh) {
        mark(&mut status, &leaving);
    } else if !keeps_source(dataset, &leaving) && substitutes(&status, &leaving).next().is_none() {
        return Err(Refusal::OnlyCopy(first.uri.clone()));
    } else {
        let copies: Vec<String> = leaving.iter().map(Home::id).collect();
        // A request that is repeated must not restart a long scan.
        let removal = pending.filter(|pending| pending.copies == copies).cloned().unwrap_or_else(|| {
            status.scans_requested += 1;
            Removal { copies, scan: status.scans_requested, requested_time: now, refusal: None }
        });
        status.removal = Some(Box::new(removal));
    }
    dataset.status = Some(status);
    Ok(chosen)
}

/// Once the scan for a removal has ended, marks its copies, or records why they stay.
pub(crate) fn decide_removal(
    dataset: &Dataset,
    status: &mut DatasetStatus,
    clusters: &BTreeMap<String, Cluster>,
    is_scanning: bool,
    now: Timestamp,
) {
    let is_late = |removal: &Removal| now.duration_since(removal.requested_time) > SCAN_TIMEOUT;
    let answered = status.scans_answered;
    let is_due = |it: &mut Box<Removal>| it.refusal.is_none() && (answered >= it.scan || !is_scanning || is_late(it));
    let Some(mut removal) = status.removal.take_if(is_due) else { return };
    let leaving: Vec<Home> = status.homes.iter().filter(|home| removal.copies.contains(&home.id())).cloned().collect();
    let is_away = |home: &&Home| {
        !matches!(clusters.get(&home.cluster).map(Cluster::state), Some(ClusterState::Ready | ClusterState::Suspect))
    };
    let checked = check_removable(dataset, status, &leaving).and_then(|()| check_versions(dataset, status, &leaving));
    removal.refusal = if let Err(refusal) = checked {
        Some(refusal.to_string())
    } else if let Some(home) = leaving.iter().find(is_away) {
        Some(format!("cluster {} is not connected", home.cluster))
    } else {
        let problem = source_problem(dataset, status, &leaving, answered >= removal.scan && !is_late(&removal));
        problem.map(|problem| match substitutes(status, &leaving).next() {
            Some(other) => format!(
                "{problem}; check the copy that stays with `fluvial verify {} --storage {} -n {}`, then try again",
                dataset.metadata.name, other.storage, dataset.metadata.namespace
            ),
            None => format!(
                "{problem}, and no intact copy would stay: migrate it to another Storage, or delete the dataset"
            ),
        })
    };
    match removal.refusal {
        Some(_) => status.removal = Some(removal),
        None => mark(status, &leaving),
    }
}

/// Why the sources cannot stand in for these copies.
fn source_problem(dataset: &Dataset, status: &DatasetStatus, leaving: &[Home], is_answered: bool) -> Option<String> {
    Some(if !keeps_source(dataset, leaving) {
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

/// Whether a home is a mirror that the dataset reads as its source.
fn is_source(home: &Home, dataset: &Dataset) -> bool {
    home.mirror && holds_source(home, dataset)
}

/// Refuses to give up the last copy that keeps a tagged, pinned or rolled-back version. A pinned one may still be at the sources.
fn check_versions(dataset: &Dataset, status: &DatasetStatus, leaving: &[Home]) -> Result<(), Refusal> {
    for version in status.kept_versions() {
        let keeps = |home: &Home| matches!(keeping_in(dataset, home, version), Some(Keeping::Kept(_)));
        let stays = status.homes.iter().any(|home| !leaving.contains(home) && keeps(home))
            || (version.tags.is_empty() && status.version_at_sources() == Some(version));
        if let Some(last) = leaving.iter().find(|home| !stays && keeping_in(dataset, home, version).is_some()) {
            return Err(Refusal::KeepsVersion(last.uri.clone(), kept::label(version)));
        }
    }
    Ok(())
}

fn check_removable(dataset: &Dataset, status: &DatasetStatus, leaving: &[Home]) -> Result<(), Refusal> {
    if dataset.metadata.deletion_timestamp.is_some() {
        return Err(Refusal::Deleting);
    }
    if let Some((kind, names)) = status.operation_ref.iter().next() {
        return Err(Refusal::InUse(format!("{kind} {names}")));
    }
    leaving.iter().find(|home| is_source(home, dataset)).map_or(Ok(()), |home| Err(Refusal::IsSource(home.uri.clone())))
}

fn keeps_source(dataset: &Dataset, leaving: &[Home]) -> bool {
    !dataset.sources().is_empty() && !leaving.iter().any(|home| holds_source(home, dataset))
}

/// The Ready copies that stay, and have the current version or the same as those that leave.
fn substitutes<'a>(status: &'a DatasetStatus, leaving: &'a [Home]) -> impl Iterator<Item = &'a Home> {
    let staying = status.homes.iter().filter(|home| home.state == HomeState::Ready && !leaving.contains(home));
    staying.filter(|home| status.is_current(home) || leaving.iter().all(|other| other.root == home.root))
}

fn mark(status: &mut DatasetStatus, leaving: &[Home]) {
    status.homes.iter_mut().filter(|home| leaving.contains(home)).for_each(|home| home.state = HomeState::Removing);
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
    let mut moved = DatasetStatus { observed_generation, engines, removal: None, ..status.clone() };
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
        let remove = |dataset: &mut Dataset, filter| remove(dataset, filter, Timestamp::UNIX_EPOCH);
        let of = |storage| Filter { storage: Some(storage), cluster: None };
        assert_eq!(remove(&mut dataset, of("other")), Ok(Vec::new()));
        assert_eq!(remove(&mut dataset, of("one")).unwrap().len(), 1);
        assert_eq!(remove(&mut dataset, of("two")), Err(Refusal::OnlyCopy("file:///two/default/d/1".into())));
        assert_eq!(remove(&mut dataset.clone(), Filter::default()).unwrap().len(), 2);
        dataset.status.as_mut().unwrap().operation_ref.insert("DataMigrate".into(), "m".into());
        assert_eq!(remove(&mut dataset, Filter::default()), Err(Refusal::InUse("DataMigrate m".into())));
    }
}
