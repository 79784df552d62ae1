//! ③ Adopts a copy that an agent has found in a Storage: recreates the copy's dataset, or adds the copy to the existing
//! dataset.
//!
//! Invariants: data from a Storage never replaces what the hub knows, except the untagged history of a dataset that was
//! just created again; one version number never names two different contents; an adopted copy is Ready only if its
//! claim and the listing of its files agree with its description.

mod history;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use fluvial_base::copies::claim::Claim;
use fluvial_base::storage::place::SourceFolder;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::{
    ClaimStatus, CopyState, Cutover, Dataset, DatasetCopy, DatasetSpec, DatasetStatus, DescriptionStatus,
};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::parts::source::Mount;
use fluvial_kinds::uri::Uri;
use jiff::Timestamp;
use serde::Serialize;

use crate::copies::claims::{self, Hold};
use crate::copies::description::{Contents, Description, FoundCopy};
use crate::copies::overlaps::{self, Occupant, Role, Target};
use crate::copies::{copy_state, cutover, kept};
use crate::datasets::dataset_controller;
use crate::routing::route;

/// The inputs of an adoption, besides the copy that was found.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub storage: &'a Storage,
    /// The dataset that already has the name given in the copy's description, if there is one.
    pub existing: Option<&'a Dataset>,
    /// The sources, copies and repositories near the copy.
    pub occupants: &'a [Occupant],
    pub clusters: &'a BTreeMap<String, Cluster>,
    pub now: Timestamp,
}

/// Whether a copy was adopted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub enum Outcome {
    Adopted,
    /// The fleet already has a record of the copy.
    Known,
    #[default]
    Skipped,
}

/// The result of the adoption for one copy, as shown to the user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Adoption {
    pub path: String,
    pub namespace: String,
    pub dataset: String,
    pub outcome: Outcome,
    /// The copy's state. This field, `version`, `tags` and `sources` are empty unless the copy was adopted.
    pub state: String,
    /// The number of the version that the copy's own files make up.
    pub version: Option<u64>,
    /// The tags whose versions can be read from the copy.
    pub tags: Vec<String>,
    pub sources: Vec<String>,
    /// Why the copy was skipped, or warnings and advice for the user.
    pub notes: Vec<String>,
}

impl Adoption {
    /// The result for a copy that is not adopted.
    pub fn skipped(found: &FoundCopy, why: String) -> Self {
        let (namespace, dataset) = name_of(found).unwrap_or_default();
        let namespace = namespace.to_owned();
        let dataset = dataset.to_owned();
        Self { path: found.path.clone(), namespace, dataset, notes: vec![why], ..Self::default() }
    }
}

/// The namespace and name of a copy's dataset, as recorded in the Storage. The names have not been validated.
pub fn name_of(found: &FoundCopy) -> Option<(&str, &str)> {
    match (&found.contents, &found.claim) {
        (Ok(contents), _) => Some((&contents.description.namespace, &contents.description.name)),
        (Err(_), Some(claim)) => Some((&claim.namespace, &claim.dataset)),
        (Err(_), None) => None,
    }
}

/// The location of a copy.
pub fn uri_of(storage: &Storage, found: &FoundCopy) -> Option<Uri> {
    Uri::parse(&storage.spec.uri).ok()?.join(&found.path).ok()
}

/// How a copy's description relates to the dataset that adopts the copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Relation {
    /// The dataset is new, or has no copies and no kept versions, so the description replaces its history.
    Replaces,
    /// The description is newer than every description that the dataset has adopted so far. The value is the time of
    /// the newest adopted one.
    Newer(Timestamp),
    /// The dataset was already adopted from a description that is at least as new.
    Older,
    /// The description was written for this very dataset, so the hub's own record takes precedence.
    Original,
}

/// Decides whether to adopt one copy. Also returns the dataset to store, if it has changed. The caller must give a new
/// dataset its uid and creation time.
pub fn adopt(inputs: &Inputs<'_>, found_copy: &FoundCopy) -> (Adoption, Option<Dataset>) {
    let uri = uri_of(inputs.storage, found_copy).map(|uri| uri.to_string());
    let mut recorded_copies =
        inputs.existing.iter().flat_map(|dataset| &dataset.status).flat_map(|status| &status.homes);
    // A copy that the hub already records is left alone, unless the Storage knows more: the record has no version yet
    // while the description is readable, or the copy has changed since the hub's snapshot.
    if let Some(copy) = recorded_copies.find(|copy| copy.is_in(inputs.storage) && Some(&copy.uri) == uri.as_ref())
        && (!copy.root.is_empty() || found_copy.contents.is_err())
        && !is_ahead(inputs, copy, found_copy)
    {
        let notes = Vec::from_iter(copy.claim.conflict.clone());
        return (Adoption { outcome: Outcome::Known, notes, ..Adoption::skipped(found_copy, String::new()) }, None);
    }
    match adopt_unknown(inputs, found_copy) {
        Ok((adoption, dataset)) => (adoption, Some(dataset)),
        Err(why) => (Adoption::skipped(found_copy, why), None),
    }
}

/// Whether a known copy was written after the snapshot from which this hub was restored, so that its claim is ahead of
/// the hub's record.
fn is_ahead(inputs: &Inputs<'_>, dataset_copy: &DatasetCopy, found: &FoundCopy) -> bool {
    let (Ok(contents), Some(claim)) = (&found.contents, &found.claim) else { return false };
    let Description { uids, copy, .. } = &contents.description;
    Hold::of(dataset_copy).is_some()
        && claim.counter > dataset_copy.claim.counter
        && copy.operation == dataset_copy.operation
        && inputs.existing.is_some_and(|dataset| uids.first() == Some(&dataset.metadata.uid))
}

/// Imports the versions and tags of a copy that was written after the snapshot from which this hub was restored, so
/// that they can be read. Returns the updated dataset.
///
/// The conflict over the copy's claim stays, so nothing is written to the copy until a user adopts it. Returns `None`
/// if there is nothing to import, the import fails, or the copy shows a cutover that the hub does not know.
pub fn catch_up(inputs: &Inputs<'_>, found_copy: &FoundCopy) -> Option<Dataset> {
    let uri = uri_of(inputs.storage, found_copy)?.to_string();
    let existing_dataset = inputs.existing?;
    let recorded_copy =
        existing_dataset.status.as_ref()?.homes.iter().find(|copy| copy.is_in(inputs.storage) && copy.uri == uri)?;
    let cutover_time = found_copy.contents.as_ref().ok()?.description.cutover.as_ref().map(|cutover| cutover.time);
    let has_other_source =
        found_copy.claim.as_ref()?.is_source || cutover_time != existing_dataset.cutover().map(|cutover| cutover.time);
    if recorded_copy.claim.conflict.is_none()
        || recorded_copy.claim.caught_up
        || has_other_source
        || !is_ahead(inputs, recorded_copy, found_copy)
    {
        return None;
    }
    let (_, mut dataset) = adopt_unknown(inputs, found_copy).ok()?;
    let conflict = format!(
        "{uri} has been written since this hub's snapshot; its versions and tags can be read, and it is written again after \
         `fluvial storage adopt {}`",
        recorded_copy.storage
    );
    let copy = dataset.status.as_mut()?.homes.last_mut()?;
    copy.claim = ClaimStatus { conflict: Some(conflict), caught_up: true, ..recorded_copy.claim.clone() };
    Some(dataset)
}

/// Adopts a copy that the hub does not know, or knows only in an earlier state. An error says why it is skipped.
fn adopt_unknown(inputs: &Inputs<'_>, found_copy: &FoundCopy) -> Result<(Adoption, Dataset), String> {
    // Validate the description, and update it from the claim if that is newer.
    let contents = found_copy.contents.as_ref().map_err(Clone::clone)?;
    let mut description =
        contents.description.clone().checked().map_err(|why| format!("its description is not valid: {why}"))?;
    let uri = match uri_of(inputs.storage, found_copy) {
        Some(uri) if description.copy.path == found_copy.path => uri,
        _ => return Err("its description is that of another path".to_owned()),
    };
    let mut notes = Vec::from_iter(contents.warning.clone());
    if let Some(claim) = found_copy
        .claim
        .as_ref()
        .filter(|claim| claim.counter > description.copy.counter || is_of_successor(claim, &description))
    {
        follow_claim(&mut description, claim, &uri, &mut notes);
    }

    // Find or recreate the dataset, and determine how the description relates to it.
    let mut dataset = inputs.existing.cloned().unwrap_or_else(|| new_dataset(&description));
    let mut status = dataset.status.take().unwrap_or_default();
    // A copy whose Storage was deleted stays in the status until the dataset is reconciled.
    status.homes.retain(|copy| copy.storage != inputs.storage.metadata.name || copy.is_in(inputs.storage));
    // If the hub has an outdated record of this same copy, that record is replaced. Only a copy that is new to the hub
    // is checked for overlaps.
    let known_index =
        status.homes.iter().position(|copy| copy.uri == uri.to_string() && is_ahead(inputs, copy, found_copy));
    let relation = match known_index.map(|index| status.homes.remove(index)) {
        Some(_) => Relation::Newer(description.time),
        None => relation(&dataset, &status, &description)?,
    };
    if known_index.is_none() {
        check_place(inputs, &status, &description, &uri)?;
    }

    // Add the copy, its versions and its cutover to the status.
    let mut copy = new_copy_record(inputs, &description, contents, found_copy.claim.as_ref(), &uri, &mut notes);
    if relation == Relation::Replaces {
        reset(&dataset, &mut status, &description);
    }
    let is_from_lost_hub = relation != Relation::Original;
    let is_newer = matches!(relation, Relation::Newer(_));
    history::merge(&mut status, &description, is_from_lost_hub, is_newer, &mut notes);
    history::renew_restore_points(&mut status, &description, inputs.now);
    take_cutover(inputs, &dataset, &mut status, &description, relation, &mut copy, &mut notes);
    status.homes.push(copy.clone());
    // If the copy knows more than the hub's last scan, the current version is taken from the merged history, and a new
    // scan is requested to confirm it.
    let is_later_than_scan = known_index.is_some() && status.scanned_time < Some(description.time);
    if is_later_than_scan {
        status.scanned_root = None;
    }
    if relation == Relation::Replaces || is_later_than_scan || (is_from_lost_hub && !status.is_scanned()) {
        history::choose_current(&mut status);
        status.observed_generation = dataset.metadata.generation;
        status.scan.request();
        notes.extend(source_advice(inputs, &status, &description));
    }
    // With these uids, `relation` recognizes the other copies of the same dataset when they are adopted later.
    let new_uids =
        description.uids.iter().filter(|uid| **uid != dataset.metadata.uid && !status.earlier_uids.contains(uid));
    status.earlier_uids.extend(new_uids.cloned().collect::<Vec<_>>());
    status.forget_untracked(&copy.uri);
    dataset_controller::derive_phase_and_sizes(&mut status, dataset.metadata.generation);

    // Summarize the result for the user.
    let tags = status
        .versions
        .iter()
        .filter(|version| copy.holds_whole(&version.root))
        .flat_map(|version| version.tags.clone())
        .collect();
    let version = status.version_of(&copy.root).map(|version| version.number);
    dataset.status = Some(status);
    let adoption = Adoption {
        outcome: Outcome::Adopted,
        state: copy.state.as_str().to_owned(),
        version,
        tags,
        sources: dataset.sources().iter().map(|mount| mount.mount_point.clone()).collect(),
        notes,
        ..Adoption::skipped(found_copy, String::new())
    };
    Ok((adoption, dataset))
}

/// Whether the claim is that of a sync which has continued the described mirror for another dataset or fleet, and has
/// not described it yet. Its counter began anew, and cannot be compared with the description's.
fn is_of_successor(claim: &Claim, description: &Description) -> bool {
    description.copy.mirror
        && claim.changed_at > 0
        && claim.copy != description.copy.operation
        && claim.changed_time.is_none_or(|time| time >= description.time.as_millisecond())
}

/// Updates a description from a claim that is newer: adds the claim's tags, and records whether the copy is the
/// dataset's source.
fn follow_claim(description: &mut Description, claim: &Claim, uri: &Uri, notes: &mut Vec<String>) {
    history::add_claimed_tags(description, claim, notes);
    // `claim.is_source` does not prove a cutover: it is also set if one of the sources in the spec lies inside the
    // copy.
    let contains_spec_source = description
        .sources
        .iter()
        .any(|source| Uri::parse(&source.mount_point).is_ok_and(|source_uri| uri.contains(&source_uri)));
    if description.copy.is_source && !claim.is_source {
        description.cutover = None;
        description.copy.is_source = false;
        description.copy.state = CopyState::Incomplete;
        notes.push(
            "it has stopped being the source since it was described, so the next sync compares its files".to_owned(),
        );
    } else if claim.is_source && description.copy.mirror && !description.copy.is_source && !contains_spec_source {
        // If the copy were treated as an ordinary mirror, the next sync would overwrite what users have written to it.
        let source = Mount { mount_point: uri.to_string(), path: "/".to_owned(), ..Mount::default() };
        description.cutover = Some(Cutover {
            storage: String::new(),
            source,
            replaces: Vec::new(),
            previous_cluster: None,
            time: description.time,
            old_sources: None,
        });
        description.copy.is_source = true;
        notes.push(
            "its claim shows a cutover that was not described, so it is the source with all files at its path; `fluvial \
             cutover --undo` goes back"
                .to_owned(),
        );
    }
}

/// Recreates the described dataset, without a uid or a status.
fn new_dataset(description: &Description) -> Dataset {
    let mounts = description.sources.clone();
    let access_modes = description.access_modes.clone();
    let spec = DatasetSpec { mounts, access_modes, ..DatasetSpec::default() };
    let mut dataset = Dataset::new(&description.namespace, &description.name, spec);
    dataset.metadata.labels.clone_from(&description.labels);
    dataset.metadata.annotations.clone_from(&description.annotations);
    dataset.metadata.generation = 1;
    dataset
}

/// How a description relates to the dataset of the same name. Fails if that dataset is being deleted, or is an
/// unrelated one whose history cannot be replaced.
fn relation(dataset: &Dataset, status: &DatasetStatus, description: &Description) -> Result<Relation, String> {
    let meta = &dataset.metadata;
    if meta.deletion_timestamp.is_some() {
        return Err("the dataset of that name is being deleted; adopt the Storage again afterwards".to_owned());
    }
    if description.uids.contains(&meta.uid) {
        return Ok(Relation::Original);
    }
    if status.earlier_uids.iter().any(|uid| description.uids.contains(uid)) {
        let newest = status.homes.iter().filter_map(|copy| copy.claim.description.as_ref()?.adopted_from).max();
        return Ok(newest.filter(|time| *time < description.time).map_or(Relation::Older, Relation::Newer));
    }
    let obstacle = if !description.has_sources_of(&dataset.spec) {
        "other sources"
    } else if !status.homes.is_empty() || status.cutover.is_some() {
        "copies of its own"
    } else if status.kept_versions().next().is_some() {
        "tagged or pinned versions of its own"
    } else {
        return Ok(Relation::Replaces);
    };
    Err(format!("another dataset of that name has {obstacle}; rename or delete it, and adopt the Storage again"))
}

/// Refuses a copy that the dataset already has, or that overlaps another source, copy or repository. The dataset's own
/// sources may lie inside the copy.
fn check_place(
    inputs: &Inputs<'_>,
    status: &DatasetStatus,
    description: &Description,
    uri: &Uri,
) -> Result<(), String> {
    if let Some(same_copy) = status.homes.iter().find(|copy| kept::area_name(copy) == description.copy.area) {
        return Err(format!(
            "the dataset has this copy already, as {} in Storage {}",
            same_copy.uri, same_copy.storage
        ));
    }
    let dataset = (description.namespace.as_str(), description.name.as_str());
    let target = Target {
        endpoint: &route::storage_endpoint(inputs.storage, uri.clone()),
        cluster: &inputs.storage.spec.cluster,
        dataset,
        advice: "it is not adopted while that is so",
    };
    let other_occupants = inputs
        .occupants
        .iter()
        .filter(|occupant| occupant.role != Role::Source || !occupant.is_of(dataset.0, dataset.1));
    overlaps::preconditions(target, other_occupants, inputs.clusters).map(drop)
}

/// The hub's record of an adopted copy. It is based on the description, but trusts the copy less if the claim or the
/// listing shows changes since the description was written.
fn new_copy_record(
    inputs: &Inputs<'_>,
    description: &Description,
    contents: &Contents,
    claim: Option<&Claim>,
    uri: &Uri,
    notes: &mut Vec<String>,
) -> DatasetCopy {
    let described_copy = &description.copy;
    let now = inputs.now;
    let mut record = DatasetCopy {
        root: described_copy.root.clone(),
        bytes: described_copy.bytes,
        files: described_copy.files,
        state: described_copy.state,
        verified_time: described_copy.verified_time.min(now),
        seen_time: Some(now),
        rule: described_copy.rule.clone(),
        kept: described_copy.kept.clone(),
        kept_bytes: contents.inventory.bytes,
        ..DatasetCopy::new(inputs.storage, uri, &described_copy.operation, described_copy.mirror, now)
    };
    record.keeping.area.clone_from(&described_copy.area);
    record.keeping.excluded_as_source.clone_from(&described_copy.excluded_as_source);

    // A kept version is damaged if the description says so, or if the agent has found one of its files missing.
    let missing_files =
        contents.inventory.versions.iter().filter_map(|(root, path)| Some((root.clone(), path.clone()?)));
    record.keeping.damaged = described_copy
        .damaged
        .clone()
        .into_iter()
        .chain(missing_files)
        .filter(|(root, _)| described_copy.kept.contains(root))
        .collect();
    for version in description.versions.iter().filter(|version| described_copy.kept.contains(&version.root)) {
        let path = record.keeping.damaged.get(&version.root);
        notes.extend(path.map(|path| format!("it lacks files of {}, such as {path:?}", kept::label(version))));
    }
    if claim.is_some_and(|claim| claim.changed_at > described_copy.counter || is_of_successor(claim, description)) {
        // A pass has changed the copy since the description was written. If the described version is tagged or a
        // restore point, that pass has set aside the files that it replaced, so the copy still keeps the version.
        let is_kept = |version: &Version| {
            version.root == described_copy.root && (!version.tags.is_empty() || version.restore_point.is_some())
        };
        if contents.description.versions.iter().any(is_kept) && record.state == CopyState::Ready {
            kept::add(&mut record.kept, &described_copy.root);
        }
        copy_state::may_have_changed(&mut record);
        notes.push("a pass has changed it since it was described; the next sync completes it".to_owned());
    } else if let Some(path) = &contents.differing {
        // Programs write to a copy that is the source, so a difference there is not damage.
        if described_copy.is_source {
            copy_state::may_have_changed(&mut record);
        } else if record.state == CopyState::Ready {
            copy_state::distrusted(&mut record);
            notes.push(format!("{path:?} is missing or has another size; `fluvial verify --repair` repairs the copy"));
        }
    }
    record.keeping.written_for.clone_from(&record.kept);
    if record.kept_bytes > 0 && record.kept.is_empty() {
        // The copy has set-aside files that no version needs any more. Adding a root to `written_for` makes the next
        // maintenance task remove them.
        record.keeping.written_for.push(record.root.clone());
    }

    // Remember which description was adopted, and make this fleet the copy's owner.
    let description_status = DescriptionStatus { adopted_from: Some(description.time), ..DescriptionStatus::default() };
    record.claim.description = Some(Box::new(description_status));
    claims::take_over(&mut record, now);
    record
}

/// Clears the scanned history of a dataset that was created again, so that the description's history can take its
/// place.
fn reset(dataset: &Dataset, status: &mut DatasetStatus, description: &Description) {
    status.root = None;
    status.scanned_root = None;
    status.version = 0;
    status.rewrites = description.rewrites;
    status.rollback = description.rollback.clone();
    status.versions.clear();
    status.placed_versions.clear();
    // Unless the dataset already knows which cluster has its source folders, take that from the description.
    if status.source_cluster.is_some() {
        return;
    }
    let Some(cluster) = &description.source_cluster else { return };
    let folders = dataset.spec.readable_mounts().into_iter().filter(|(_, uri)| uri.is_folder());
    let folder = |(_, uri): (Mount, Uri)| SourceFolder {
        uri: uri.to_string(),
        cluster: cluster.clone(),
        ..SourceFolder::default()
    };
    status.source_folders = folders.map(folder).collect();
    status.source_cluster = Some(cluster.clone());
}

/// Applies the cutover in a description, so that the dataset reads the mirror that it was cut over to. If that mirror's
/// Storage is not adopted yet, the cutover has no credentials, but it still keeps the dataset from reading its former
/// sources.
fn take_cutover(
    inputs: &Inputs<'_>,
    dataset: &Dataset,
    status: &mut DatasetStatus,
    description: &Description,
    relation: Relation,
    copy: &mut DatasetCopy,
    notes: &mut Vec<String>,
) {
    let is_described_cutover =
        |hub_cutover: &Cutover| description.cutover.as_ref().is_some_and(|cutover| cutover.time == hub_cutover.time);
    // The description replaces the hub's cutover only if it is the newer knowledge. A cutover that was made after the
    // last adopted description stays.
    let replaces_hub_cutover = match relation {
        Relation::Replaces => true,
        Relation::Newer(_) if !description.has_sources_of(&dataset.spec) => {
            notes
                .push("it was described with other sources than the dataset has; those of the dataset stay".to_owned());
            false
        }
        Relation::Newer(adopted_time) => status
            .cutover
            .as_deref()
            .is_none_or(|hub_cutover| hub_cutover.time <= adopted_time && !is_described_cutover(hub_cutover)),
        Relation::Older | Relation::Original => false,
    };
    if replaces_hub_cutover {
        if let Some(ended_cutover) = status.cutover.clone() {
            status
                .homes
                .iter_mut()
                .filter(|other| cutover::is_mirror(&ended_cutover, other))
                .for_each(copy_state::may_have_changed);
            cutover::end(status);
            status.scan.request();
        }
        if let Some(described_cutover) = description.cutover.clone() {
            let previous_cluster = std::mem::replace(&mut status.source_cluster, description.cutover_cluster.clone());
            status.cutover =
                Some(Box::new(Cutover { replaces: dataset.spec.locations(), previous_cluster, ..described_cutover }));
            status.scan.request();
        }
    }
    // The rest concerns a copy that was itself the source. If the dataset's cutover still points to it, the cutover
    // gets this Storage's address and credentials. Otherwise it becomes an ordinary mirror.
    if !description.copy.is_source {
        return;
    }
    let Some(described_cutover) = &description.cutover else { return };
    let copies = &status.homes;
    let points_to_this_copy = |hub_cutover: &&mut Box<Cutover>| {
        (is_described_cutover(hub_cutover) || hub_cutover.source.mount_point == copy.uri)
            && !copies.iter().any(|other| cutover::is_mirror(hub_cutover, other))
    };
    if let Some(hub_cutover) = status.cutover.as_mut().filter(points_to_this_copy) {
        let storage = inputs.storage;
        hub_cutover.storage.clone_from(&storage.metadata.name);
        hub_cutover.source.mount_point.clone_from(&copy.uri);
        hub_cutover.source.options.clone_from(&storage.spec.options);
        hub_cutover.source.encrypt_options.clone_from(&storage.spec.encrypt_options);
        status.source_cluster = Some(storage.spec.cluster.clone());
        status.scan.request();
    } else {
        copy_state::may_have_changed(copy);
        copy.keeping.excluded_as_source = Some(described_cutover.excluded_paths().collect());
        notes.push("it was the dataset's source, and is a copy now, which the next sync overwrites".to_owned());
    }
}

/// Advice for the user if the hub can tell that the adopted dataset will be unable to read its sources.
fn source_advice(inputs: &Inputs<'_>, status: &DatasetStatus, description: &Description) -> Option<String> {
    let if_lost = format!("if it is lost, run `fluvial cutover --source-lost --to {}`", inputs.storage.metadata.name);
    match (&status.cutover, &status.source_cluster) {
        (Some(cutover), _) if cutover.storage.is_empty() => Some(format!(
            "its source is the copy {} since a cutover: adopt that Storage too, or {if_lost}",
            cutover.source.mount_point
        )),
        (Some(_), _) => None,
        (None, _) if description.withholds_sources() && inputs.existing.is_none() => Some(format!(
            "the path of its source is not in the Storage: give it with `fluvial dataset set-source`, or {if_lost}"
        )),
        (None, Some(cluster)) if !inputs.clusters.contains_key(cluster) => Some(format!(
            "its source is in cluster {cluster}, which this fleet lacks: name another with `fluvial dataset set-source \
             --cluster`, or {if_lost}"
        )),
        (None, _) if description.lacks_options && inputs.existing.is_none() => Some(format!(
            "the keys and most options of its source are not in the Storage: give them with `fluvial dataset \
             set-source`, or {if_lost}"
        )),
        (None, _) => None,
    }
}
