//! ③ Copies of datasets in Storages: which Storage each belongs to, and when they may be removed.
//!
//! Invariants: a copy belongs to the Storage object in which it was made, and not to a later Storage of the same name;
//! if a copy's record is dropped while its files stay, the status notes where the files are.

use std::collections::BTreeMap;

use fluvial_base::copies::claim::DIRECTORY;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::{
    CopyState, Dataset, DatasetCopy, DatasetStatus, Removal, UntrackedCopy, scanned,
};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::status::loss::{self, Change, LastCopies};
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

use crate::copies::claims::Hold;
use crate::copies::versions::{self, Found, Keeping, keeping_in};
use crate::copies::{copy_state, cutover, kept};

/// How recently another copy must have been verified for a removal to rely on it.
const VERIFICATION_VALIDITY: SignedDuration = SignedDuration::from_mins(10);
/// How long a removal request may wait for the scan of the sources.
const SCAN_TIMEOUT: SignedDuration = SignedDuration::from_hours(6);

/// Updates every copy with its Storage's uid, server and cluster, and lists the copies whose Storage is gone as
/// untracked. Also updates a cutover with the options and Secrets of its Storage.
pub fn reconcile(status: &mut DatasetStatus, storages: &BTreeMap<String, Storage>, now: Timestamp) {
    cutover::reconcile(status, storages);
    let mut untracked = Vec::new();
    status.homes.retain_mut(|copy| {
        let storage = storages.get(&copy.storage).filter(|storage| copy.is_in(storage));
        match storage {
            Some(storage) => {
                copy.storage_uid = storage.metadata.uid.clone();
                copy.server = storage.server();
                copy.cluster.clone_from(&storage.spec.cluster);
            }
            None => {
                let area = if copy.kept_bytes > 0 { format!(", with files in {}", DIRECTORY) } else { String::new() };
                let message = format!("{} (Storage {}, cluster {}{area})", copy.uri, copy.storage, copy.cluster);
                untracked.push(UntrackedCopy { uri: copy.uri.clone(), reason: Reason::StorageDeleted, message });
            }
        }
        storage.is_some()
    });
    status.add_untracked(untracked, now);
}

/// Makes a version that was copied or restored the dataset's current one.
pub fn make_current(status: &mut DatasetStatus, found: &Found<'_>) {
    versions::start_history(status, found.time);
    let previous = status.version;
    versions::make_current(status, found);
    if status.version != previous
        && let Some(scanned) = &mut status.scanned_root
    {
        // A scan records a version only if its result differs from `scanned_root`. Changing that root lets the next
        // scan make the sources' version current again, even if the sources are unchanged.
        scanned.clone_from(&found.manifest.root);
    }
}

/// Selects copies of a dataset; all of them by default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Filter<'a> {
    pub storage: Option<&'a str>,
    pub cluster: Option<&'a str>,
}

/// The options of a request to remove copies. They are stored in the fields of [`Removal`] with the same names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RemovalOptions {
    pub check_only: bool,
    pub allow_loss: bool,
}

impl Filter<'_> {
    fn matches(self, copy: &DatasetCopy) -> bool {
        self.storage.is_none_or(|name| name == copy.storage) && self.cluster.is_none_or(|name| name == copy.cluster)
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
    #[error("{}", .0.refusal())]
    Loses(LastCopies),
    #[error("{0}; or keep the copies")]
    NotOwner(String),
    #[error("the copy {0} is its source, which is never removed: cut over to another Storage, or keep the copies")]
    IsSource(String),
    #[error(
        "dataset {0} cannot take its copies: it must be an idle dataset of the hub with the same sources and no copies"
    )]
    UnfitRecipient(String),
}

/// Requests the removal of the copies that `filter` selects, and returns them. The default filter selects all copies
/// except one that is the source, and is used before a dataset is deleted. With any other filter, the dataset's files
/// and kept versions must remain available elsewhere. Whatever else would be lost needs `allow_loss`.
///
/// The request must then pass [`check_removal`] and the agents' checks. With `check_only`, nothing is removed after
/// these checks, and the next request for the same copies relies on their result.
///
/// # Errors
/// See [`Refusal`]; nothing is changed then.
pub fn remove(
    dataset: &mut Dataset,
    filter: Filter<'_>,
    RemovalOptions { check_only, allow_loss }: RemovalOptions,
    now: Timestamp,
) -> Result<Vec<DatasetCopy>, Refusal> {
    let Some(mut status) = dataset.status.clone() else { return Ok(Vec::new()) };
    // Select the copies. A default filter means all copies but the source.
    let removes_all = filter == Filter::default();
    let is_chosen = |copy: &&DatasetCopy| if removes_all { !dataset.has_source_in(copy) } else { filter.matches(copy) };
    let chosen_copies: Vec<DatasetCopy> = status.homes.iter().filter(is_chosen).cloned().collect();
    let Some(first_copy) = chosen_copies.first() else { return Ok(chosen_copies) };
    let earlier_request = status.removal.take();
    let pending_request =
        earlier_request.as_deref().filter(|request| request.refusal.is_none() && request.approved_time.is_none());
    // If this request and a pending one both remove copies (neither is `check_only`), they are merged, so that the
    // checks see all copies that will be removed.
    let is_leaving = |copy: &&DatasetCopy| {
        let is_pending = pending_request
            .is_some_and(|request| !request.check_only && !check_only && request.copies.contains(&copy.id()));
        copy.state != CopyState::Removing && (chosen_copies.contains(copy) || is_pending)
    };
    let leaving_copies: Vec<DatasetCopy> = status.homes.iter().filter(is_leaving).cloned().collect();
    check_removable(dataset, &status, &leaving_copies)?;
    if !removes_all {
        check_versions(dataset, &status, &leaving_copies)?;
    } else if !allow_loss {
        // What is known to be lost is refused at once, so that a dry run shows it. A scan may show more.
        let lost = loss::of(dataset, &status, Change::RemoveCopies(&leaving_copies)).lost;
        if !lost.is_empty() {
            return Err(Refusal::Loses(lost));
        }
    }

    // Find out how much of the earlier request's checks still counts: its approval, or verifications since it.
    let leaving_ids: Vec<String> = leaving_copies.iter().map(DatasetCopy::id).collect();
    let is_same_request = |request: &&Removal| {
        (&request.copies, request.is_all, request.allow_loss) == (&leaving_ids, removes_all, allow_loss)
    };
    let is_recent = |time: Timestamp| now.duration_since(time) <= VERIFICATION_VALIDITY;
    let is_recent_and_after_request = |time: Timestamp| {
        earlier_request.as_ref().is_some_and(|request| time > request.requested_time) && is_recent(time)
    };
    let is_approved = earlier_request.as_deref().filter(is_same_request).is_some_and(|request| {
        request.approved_time.is_some_and(is_recent) && unverified(dataset, &status, &leaving_copies, request).is_none()
    });
    if leaving_copies.is_empty() || (is_approved && !check_only) {
        // Nothing is left to check: the copies are already being removed, or this same request was just approved.
        mark_for_removal(&mut status, &leaving_copies);
    } else if !removes_all && dataset.sources().is_empty() && substitutes(&status, &leaving_copies).next().is_none() {
        return Err(Refusal::OnlyCopy(first_copy.uri.clone()));
    } else if let Some(pending_request) = pending_request.filter(is_same_request) {
        // A request that is repeated must not restart a long scan.
        status.removal =
            Some(Box::new(Removal { check_only: check_only && pending_request.check_only, ..pending_request.clone() }));
    } else {
        // Start a new request, which lists the copies that already count as verified.
        let freshly_verified_copies =
            status.homes.iter().filter(|copy| copy.keeping.verified_time.is_some_and(is_recent_and_after_request));
        let mut verified_ids: Vec<String> = freshly_verified_copies.map(DatasetCopy::id).collect();
        // A user may verify several copies one after another, and repeat the request in between. So the verifications
        // for the previous request still count.
        let continued_request = earlier_request
            .as_deref()
            .filter(|removal| is_same_request(removal) && !removal.verify.is_empty() && !verified_ids.is_empty());
        verified_ids.extend(continued_request.iter().flat_map(|request| request.verified.clone()));
        // The sources need no scan if a copy that stays has just been verified, because that copy can replace them.
        let is_verified =
            |copy: &DatasetCopy| is_recent_and_after_request(copy.verified_time) || verified_ids.contains(&copy.id());
        let needs_scan = if removes_all {
            !allow_loss && !loss::of(dataset, &status, Change::RemoveCopies(&leaving_copies)).at_sources.is_empty()
        } else {
            !substitutes(&status, &leaving_copies).any(is_verified)
        };
        let scan = if needs_scan { status.scan.request() } else { 0 };
        let removal = Removal {
            copies: leaving_ids,
            scan,
            requested_time: now,
            is_all: removes_all,
            verified: verified_ids,
            check_only,
            allow_loss,
            ..Removal::default()
        };
        status.removal = Some(Box::new(removal));
    }
    dataset.status = Some(status);
    Ok(chosen_copies)
}

/// A removal request that has passed the hub's checks, and whose copies the agents have yet to check.
pub(crate) struct PendingRemoval {
    pub(crate) leaving: Vec<DatasetCopy>,
    pub(crate) requested_time: Timestamp,
}

/// Runs the hub's checks on the pending removal request, once its scan has ended. Returns the request if it passes, so
/// that the agents can check its copies. Otherwise records the refusal in the status.
pub(crate) fn check_removal(
    dataset: &Dataset,
    status: &mut DatasetStatus,
    clusters: &BTreeMap<String, Cluster>,
    is_scanning: bool,
    now: Timestamp,
) -> Option<PendingRemoval> {
    let mut removal =
        status.removal.clone().filter(|removal| removal.refusal.is_none() && removal.approved_time.is_none())?;
    let has_scan_timed_out = now.duration_since(removal.requested_time) > SCAN_TIMEOUT;
    let has_scan_answered = status.scan.has_answered(removal.scan);
    if !has_scan_answered && is_scanning && !has_scan_timed_out {
        return None;
    }
    let is_listed = has_scan_answered && !has_scan_timed_out;

    // Find the first problem, or return the request if there is none. `replacements` is set only if verifying a copy
    // that stays would solve the problem, and then lists the copies that qualify.
    let leaving_copies: Vec<DatasetCopy> =
        status.homes.iter().filter(|copy| removal.copies.contains(&copy.id())).cloned().collect();
    let is_disconnected = |copy: &&DatasetCopy| {
        !matches!(clusters.get(&copy.cluster).map(Cluster::state), Some(ClusterState::Ready | ClusterState::Suspect))
    };
    let precheck = check_removable(dataset, status, &leaving_copies)
        .and_then(|()| if removal.is_all { Ok(()) } else { check_versions(dataset, status, &leaving_copies) });
    let (problem, replacements) = if let Err(refusal) = precheck {
        (refusal.to_string(), None)
    } else if let Some(copy) = leaving_copies.iter().find(is_disconnected) {
        let advice = clusters.get(&copy.cluster).and_then(Cluster::upgrade_advice);
        (advice.unwrap_or_else(|| format!("cluster {} is not connected", copy.cluster)), None)
    } else if removal.scan > 0
        && !removal.is_all
        && let Some(problem) = source_problem(dataset, status, &leaving_copies, is_listed)
    {
        (problem, Some(substitutes(status, &leaving_copies).collect()))
    } else if let Some(AtStake { version, keepers, .. }) = unverified(dataset, status, &leaving_copies, &removal) {
        (format!("no copy that stays is known to still have {}", kept::label(version)), Some(keepers))
    } else {
        let mut loss = loss::of(dataset, status, Change::RemoveCopies(&leaving_copies));
        if removal.scan > 0 && !is_listed {
            loss.lost.append(loss.at_sources);
        }
        if loss.lost.is_empty() || removal.allow_loss {
            let lost = (!loss.lost.is_empty()).then(|| loss.lost.to_string());
            status.removal.iter_mut().for_each(|stored| stored.loss.clone_from(&lost));
            return Some(PendingRemoval { leaving: leaving_copies, requested_time: removal.requested_time });
        }
        (loss.lost.refusal(), None)
    };

    // Record the refusal, with advice on which copy to verify.
    removal.verify =
        replacements.iter().flat_map(|copies: &Vec<&DatasetCopy>| copies).map(|copy| copy.storage.clone()).collect();
    removal.refusal = Some(match (removal.verify.first(), replacements) {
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

/// Records why the pending removal request is refused.
pub(crate) fn refuse_removal(status: &mut DatasetStatus, why: &str) {
    status.removal.iter_mut().for_each(|removal| removal.refusal = Some(why.to_owned()));
}

/// Approves a removal request that has passed all checks, and marks its copies for removal unless the request was only
/// a check.
pub(crate) fn approve_removal(status: &mut DatasetStatus, now: Timestamp) {
    status.removal.iter_mut().for_each(|removal| removal.approved_time = Some(now));
    if let Some(removal) = status.removal.take_if(|removal| !removal.check_only) {
        status.homes.iter_mut().filter(|copy| removal.copies.contains(&copy.id())).for_each(copy_state::retired);
    }
}

/// Why the sources cannot be relied on to have the files of the copies that are to be removed; `None` if they can.
/// `is_answered` says whether the scan for this removal has ended in time.
fn source_problem(
    dataset: &Dataset,
    status: &DatasetStatus,
    leaving: &[DatasetCopy],
    is_answered: bool,
) -> Option<String> {
    Some(if dataset.sources().is_empty() {
        "it has no other source".to_owned()
    } else if !is_answered {
        "no cluster has listed its sources".to_owned()
    } else if !status.is_scanned() {
        let condition = status.conditions.iter().find(|condition| condition.kind == scanned::CONDITION);
        format!("its sources could not be listed ({})", condition.map_or("", |condition| &condition.message))
    } else if status.files == 0 && leaving.iter().any(|copy| copy.files > 0) {
        "its sources are empty".to_owned()
    } else if status.has_unreadable_files() && leaving.iter().any(|copy| copy.state != CopyState::Incomplete) {
        "some files of its sources cannot be read".to_owned()
    } else {
        return None;
    })
}

/// A version that must be kept, and of which a copy that is to be removed has files.
struct AtStake<'a> {
    version: &'a Version,
    /// One of the leaving copies that have the version.
    holder: &'a DatasetCopy,
    /// The copies that stay and keep the version.
    keepers: Vec<&'a DatasetCopy>,
}

/// The tagged, pinned and rolled-back versions of which the `leaving` copies have files. An untagged version that is
/// still at the sources is left out, because it needs no copy.
fn at_stake<'a>(
    dataset: &'a Dataset,
    status: &'a DatasetStatus,
    leaving: &'a [DatasetCopy],
) -> impl Iterator<Item = AtStake<'a>> {
    let needed = status
        .kept_versions()
        .filter(|version| !version.tags.is_empty() || status.version_at_sources() != Some(version));
    needed.filter_map(move |version| {
        let keeps = |copy: &&DatasetCopy| matches!(keeping_in(dataset, copy, version), Some(Keeping::Kept(_)));
        let holder = leaving.iter().find(|copy| keeping_in(dataset, copy, version).is_some())?;
        let keepers = status.homes.iter().filter(|copy| !leaving.contains(copy)).filter(keeps).collect();
        Some(AtStake { version, holder, keepers })
    })
}

/// Refuses to remove the last copy that keeps a version.
fn check_versions(dataset: &Dataset, status: &DatasetStatus, leaving: &[DatasetCopy]) -> Result<(), Refusal> {
    match at_stake(dataset, status, leaving).find(|version| version.keepers.is_empty()) {
        Some(lost) => Err(Refusal::KeepsVersion(lost.holder.uri.clone(), kept::label(lost.version))),
        None => Ok(()),
    }
}

/// Finds a version that must be kept, is in a `leaving` copy, and has no remaining copy that was verified for this
/// request. `None` if there is none, or if the request gives up all copies.
fn unverified<'a>(
    dataset: &'a Dataset,
    status: &'a DatasetStatus,
    leaving: &'a [DatasetCopy],
    removal: &Removal,
) -> Option<AtStake<'a>> {
    if removal.is_all {
        return None;
    }
    at_stake(dataset, status, leaving)
        .find(|version| !version.keepers.iter().any(|copy| removal.verified.contains(&copy.id())))
}

/// Refuses the removal if the dataset is being deleted or is in use, or if a leaving copy is required by a rule, is the
/// source, or has a claim that is in doubt.
fn check_removable(dataset: &Dataset, status: &DatasetStatus, leaving_copies: &[DatasetCopy]) -> Result<(), Refusal> {
    if dataset.metadata.deletion_timestamp.is_some() {
        return Err(Refusal::Deleting);
    }
    for rule in status.protection.iter().flat_map(|protection| &protection.rules).filter(|state| !state.rule.is_empty())
    {
        if let Some(copy) = leaving_copies.iter().find(|copy| copy.mirror && rule.storages.contains(&copy.storage)) {
            return Err(Refusal::Protected(copy.storage.clone(), rule.rule.clone()));
        }
    }
    if let Some((kind, names)) = status.operation_ref.iter().next() {
        return Err(Refusal::InUse(format!("{kind} {names}")));
    }
    if let Some(copy) = leaving_copies.iter().find(|copy| dataset.has_source_in(copy)) {
        return Err(Refusal::IsSource(copy.uri.clone()));
    }
    leaving_copies.iter().find_map(Hold::of).map_or(Ok(()), |hold| Err(Refusal::NotOwner(hold.into_message())))
}

/// The Ready copies that stay and can replace the leaving ones, because they have the current version or the same
/// version as all leaving copies.
fn substitutes<'a>(status: &'a DatasetStatus, leaving: &'a [DatasetCopy]) -> impl Iterator<Item = &'a DatasetCopy> {
    let staying = status.homes.iter().filter(|copy| copy.state == CopyState::Ready && !leaving.contains(copy));
    staying.filter(|copy| status.is_current(copy) || leaving.iter().all(|other| other.root == copy.root))
}

/// Puts the `leaving` copies into the state Removing, so that agents delete their files.
fn mark_for_removal(status: &mut DatasetStatus, leaving: &[DatasetCopy]) {
    status.homes.iter_mut().filter(|copy| leaving.contains(copy)).for_each(copy_state::retired);
}

/// Transfers the copies and the version history of `donor` to `recipient`, which replaces it under another name. No
/// file is moved, and the sources need not exist any more.
///
/// # Errors
/// See [`Refusal`]; nothing is changed then.
pub fn transfer(donor: &mut Dataset, recipient: &mut Dataset) -> Result<(), Refusal> {
    // The recipient must be another dataset with the same sources. It must be idle, have no copies, and not be
    // registered by a member cluster.
    let can_receive = donor.spec.locations() == recipient.spec.locations()
        && recipient.metadata.name != donor.metadata.name
        && recipient.metadata.deletion_timestamp.is_none()
        && fluvial_kinds::registration::cluster_of(recipient).is_none()
        && recipient.status.as_ref().is_none_or(|status| status.homes.is_empty() && status.operation_ref.is_empty());
    if !can_receive {
        return Err(Refusal::UnfitRecipient(recipient.metadata.name.clone()));
    }
    if donor.metadata.deletion_timestamp.is_some() {
        return Err(Refusal::Deleting);
    }
    let Some(status) = donor.status.as_mut().filter(|status| !status.homes.is_empty() || !status.versions.is_empty())
    else {
        return Ok(());
    };
    if let Some((kind, names)) = status.operation_ref.iter().next() {
        return Err(Refusal::InUse(format!("{kind} {names}")));
    }

    // Give the whole status to the recipient, which keeps only its own engines. A pending removal and the state of the
    // rules are dropped.
    let is_current = status.observed_generation == donor.metadata.generation;
    let observed_generation = if is_current { recipient.metadata.generation } else { 0 };
    let engines = recipient.status.take().unwrap_or_default().engines;
    let mut recipient_status =
        DatasetStatus { observed_generation, engines, removal: None, protection: None, ..status.clone() };
    for condition in &mut recipient_status.conditions {
        condition.observed_generation = observed_generation;
    }
    recipient_status.earlier_uids.push(donor.metadata.uid.clone());
    recipient.status = Some(recipient_status);
    status.homes.clear();
    // The old dataset's cutover ends with the transfer. Otherwise the dataset would keep the Storage's credentials for
    // a mirror that it no longer owns.
    if status.cutover.is_some() {
        status.scan.request();
    }
    cutover::end(status);
    Ok(())
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::dataset::DatasetSpec;
    use fluvial_kinds::kinds::data::storage::StorageSpec;
    use serde_json::json;

    use super::*;

    /// A status as earlier versions wrote it.
    fn status(storages: &[&str]) -> DatasetStatus {
        let copy = |storage: &&str| {
            let copy = json!({
                "storage": storage, "cluster": "a", "uri": format!("file:///{storage}/default/d/1"), "root": "r",
                "bytes": 1, "files": 1, "state": "Ready", "verifiedTime": "2026-01-01T00:00:00Z",
            });
            serde_json::from_value(copy).unwrap()
        };
        DatasetStatus { root: Some("r".into()), homes: storages.iter().map(copy).collect(), ..Default::default() }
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
        old.metadata.generation = 3;
        new.metadata.generation = 1;
        old.status = Some(DatasetStatus { observed_generation: 3, ..status(&["one"]) });
        let with_copy = Dataset { status: Some(status(&["two"])), ..new.clone() };
        let mut other_source = new.clone();
        other_source.spec.mounts.push(fluvial_kinds::kinds::parts::source::Mount::default());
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
        let remove =
            |dataset: &mut Dataset, filter| remove(dataset, filter, RemovalOptions::default(), Timestamp::UNIX_EPOCH);
        let of = |storage| Filter { storage: Some(storage), cluster: None };
        assert_eq!(remove(&mut dataset, of("other")), Ok(Vec::new()));
        assert_eq!(remove(&mut dataset, of("one")).unwrap().len(), 1);
        assert_eq!(remove(&mut dataset, of("two")), Err(Refusal::OnlyCopy("file:///two/default/d/1".into())));
        assert_eq!(remove(&mut dataset.clone(), Filter::default()).unwrap().len(), 2);
        dataset.status.as_mut().unwrap().operation_ref.insert("DataMigrate".into(), "m".into());
        assert_eq!(remove(&mut dataset, Filter::default()), Err(Refusal::InUse("DataMigrate m".into())));
    }
}
