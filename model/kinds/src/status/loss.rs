//! ③ What a change would lose: the versions and files of a dataset whose last bytes would go with it.
//!
//! Every guard asks [`of`], and every interface shows its answer.
//!
//! Invariants: a source or a copy that cannot be read holds nothing; a cache does not stand in for a copy, because it
//! moves on with its dataset.

use std::collections::BTreeSet;
use std::fmt;

use fluvial_base::helpers::text::count;

use crate::display::human_bytes;
use crate::kinds::data::dataset::history::Version;
use crate::kinds::data::dataset::{CopyState, Dataset, DatasetCopy, DatasetStatus};
use crate::kinds::data::placement::{Placement, PlacementSpec};
use crate::meta::ObjectMeta;
use crate::uri::Uri;

/// With the value `true`, this annotation consents to what the deletion of its object would lose.
pub const ALLOW_LOSS: &str = "fluvial.io/allow-loss";
/// The reason of an API error that refuses a loss. Its message is the loss, then `; ` and advice.
pub const REASON: &str = "LastCopy";
/// The most items that a message names, because clients limit the size of headers.
const MAX_NAMED: usize = 10;

/// A change that takes bytes of a dataset away, or Fluvial's record of them.
#[derive(Debug, Clone, Copy)]
pub enum Change<'a> {
    /// The dataset is deleted. Its caches are emptied, and the files of its copies stay.
    DeleteDataset,
    /// The files of these copies are removed.
    RemoveCopies(&'a [DatasetCopy]),
    /// The Storages with these names are deleted. Their files stay, but can no longer be read through the dataset.
    DeleteStorages(&'a BTreeSet<String>),
    /// The clusters with these names are removed, which empties their caches.
    RemoveClusters(&'a BTreeSet<String>),
    /// These Placements are deleted, or stop caching what they have.
    EndPlacements(&'a [Placement]),
    /// A tag is removed, or moved to the version numbered `to`.
    Untag { tag: &'a str, to: Option<u64> },
}

/// The last copies of some versions or files. It is displayed as `the last copy of NAME (SIZE, in PLACE), …`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LastCopies(Vec<String>);

impl LastCopies {
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the last copies of another dataset, or of other versions.
    pub fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Puts the dataset's namespace before each name.
    #[must_use]
    pub fn in_namespace(self, namespace: &str) -> Self {
        Self(self.0.into_iter().map(|item| format!("{namespace}/{item}")).collect())
    }

    /// The message that refuses to lose these copies without consent.
    pub fn refusal(&self) -> String {
        format!("this would lose {self}; sync what you need to another Storage, or give it up with --allow-loss")
    }
}

impl fmt::Display for LastCopies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (named, rest) = self.0.split_at(self.0.len().min(MAX_NAMED));
        write!(f, "the last copy of {}", named.join(", "))?;
        if rest.is_empty() { Ok(()) } else { write!(f, " and {} more", rest.len()) }
    }
}

/// What a change does to the versions that it takes from a copy or a cache, and that no other copy has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Loss {
    /// What would be gone. The change needs consent unless this is empty.
    pub lost: LastCopies,
    /// What the hub would go on keeping in a cache, although its Placement ends.
    pub kept: LastCopies,
    /// What only the sources would have, if they are still as they were last listed.
    pub at_sources: LastCopies,
}

/// Whether an object carries the annotation [`ALLOW_LOSS`].
pub fn is_allowed_by(object: &ObjectMeta) -> bool {
    object.annotations.get(ALLOW_LOSS).is_some_and(|value| value == "true")
}

/// What `change` would lose of a dataset that has this status, newest version first.
pub fn of(dataset: &Dataset, status: &DatasetStatus, change: Change<'_>) -> Loss {
    let mut loss = Loss::default();
    for version in status.versions.iter().rev().filter(|version| version.files > 0) {
        let is_leaving = |copy: &&DatasetCopy| takes_copy(dataset, status, change, copy, version);
        let (leaving, staying): (Vec<_>, Vec<_>) = status.homes.iter().partition(is_leaving);
        let storages = leaving.into_iter().filter(|copy| copy.has_files_of(version) && !is_missing(copy));
        let storages: BTreeSet<&str> = storages.map(|copy| copy.storage.as_str()).collect();
        let caches = if takes_caches(dataset, status, change, version) { &version.cached_in[..] } else { &[] };
        if (storages.is_empty() && caches.is_empty()) || staying.iter().any(|copy| copy.supplies(version)) {
            continue;
        }
        let is_kept = matches!(change, Change::EndPlacements(_)) && outlives_placements(status, version);
        let list = if sources_have(dataset, status, version) || is_away_with_sources(dataset, status, change, version) {
            &mut loss.at_sources
        } else if is_kept {
            &mut loss.kept
        } else {
            &mut loss.lost
        };
        let places = storages.into_iter().map(str::to_owned);
        let places: Vec<String> = places.chain(caches.iter().map(|name| format!("the cache of {name}"))).collect();
        list.0.push(describe(dataset, version, &places.join(" and ")));
    }
    // The files that an archive has retained belong to no version that it keeps.
    if let Change::RemoveCopies(copies) = change {
        for copy in copies.iter().filter(|copy| copy.state != CopyState::Removing && !is_missing(copy)) {
            if let retained @ 1.. = copy.archived_files() {
                let files = count(retained, "file", "files");
                let name = &dataset.metadata.name;
                loss.lost.0.push(format!("{name}'s archive ({files} that the source has lost, in {})", copy.storage));
            }
        }
    }
    loss
}

/// Whether the hub must keep a version in one of its caches, because nothing else has it. `is_placed` says whether a
/// Placement names the version, even one that has expired or has no cluster.
pub fn must_stay_cached(dataset: &Dataset, status: &DatasetStatus, version: &Version, is_placed: bool) -> bool {
    let is_elsewhere =
        || status.homes.iter().any(|copy| copy.supplies(version)) || sources_have(dataset, status, version);
    !version.cached_in.is_empty() && (is_placed || outlives_placements(status, version)) && !is_elsewhere()
}

/// Whether a version's last cache stays without a Placement: the version is current, or both tagged and in use.
fn outlives_placements(status: &DatasetStatus, version: &Version) -> bool {
    version.number == status.version || (version.in_use && !version.tags.is_empty())
}

fn is_missing(copy: &DatasetCopy) -> bool {
    copy.outage.as_ref().is_some_and(|outage| outage.is_missing())
}

/// Whether the sources can be read, and had all files of a version when they were last listed.
fn sources_have(dataset: &Dataset, status: &DatasetStatus, version: &Version) -> bool {
    status.source_problem().is_none() && sources_had(dataset, status, version)
}

fn sources_had(dataset: &Dataset, status: &DatasetStatus, version: &Version) -> bool {
    let is_current = version.number == status.version && status.rollback.is_none();
    let is_listed = status.version_at_sources().map_or(is_current, |listed| listed.number == version.number);
    !dataset.sources().is_empty() && (is_listed || status.has_all_files_at_sources(version))
}

/// Whether a version's source folder and its only cache are in one cluster, which is away. The cache is then no more
/// readable than the folder, and both come back together.
fn is_away_with_sources(dataset: &Dataset, status: &DatasetStatus, change: Change<'_>, version: &Version) -> bool {
    let is_in_folders =
        dataset.sources().iter().all(|mount| Uri::parse(&mount.mount_point).is_ok_and(|uri| uri.is_local()));
    matches!(change, Change::DeleteDataset | Change::RemoveClusters(_) | Change::EndPlacements(_))
        && is_in_folders
        && status.source_outage.is_some()
        && status.is_scanned()
        && version.cached_in == status.source_cluster.as_slice()
        && sources_had(dataset, status, version)
}

/// Whether a change takes a version out of a copy, if the copy has it.
fn takes_copy(
    dataset: &Dataset,
    status: &DatasetStatus,
    change: Change<'_>,
    copy: &DatasetCopy,
    version: &Version,
) -> bool {
    let is_own = version.has_root(&copy.root);
    let is_kept = || status.kept_versions().any(|kept| kept.number == version.number);
    match change {
        Change::RemoveCopies(copies) => {
            copies.iter().any(|leaving| leaving.id() == copy.id())
                && (is_own || version.restore_point.is_some() || is_kept())
        }
        // The files stay, so an outdated copy counts only if the sources cannot replace it. A source stays readable.
        Change::DeleteStorages(names) => {
            let lacks_sources = dataset.sources().is_empty() || status.source_problem().is_some() || status.files == 0;
            names.contains(&copy.storage)
                && !dataset.has_source_in(copy)
                && (is_kept() || version.number == status.version || (is_own && lacks_sources))
        }
        Change::Untag { .. } => {
            !is_own && !version.in_use && version.restore_point.is_none() && ends_last_tag(status, change, version)
        }
        Change::DeleteDataset | Change::RemoveClusters(_) | Change::EndPlacements(_) => false,
    }
}

/// Whether a change takes a version out of all caches that have it.
fn takes_caches(dataset: &Dataset, status: &DatasetStatus, change: Change<'_>, version: &Version) -> bool {
    // The keys of `placed_versions` have the form `PLACEMENT_UID@REFERENCE`.
    let pins = status.placed_versions.iter().filter(|(_, number)| **number == version.number);
    let pinned_by: Vec<&str> = pins.map(|(id, _)| id.split('@').next().unwrap_or(id)).collect();
    match change {
        Change::DeleteDataset => true,
        Change::RemoveClusters(names) => version.cached_in.iter().all(|cluster| names.contains(cluster)),
        Change::EndPlacements(placements) => {
            let follows = |placement: &Placement| {
                placement.spec.version.is_empty() && placement.spec.datasets.includes(&dataset.metadata)
            };
            let is_ending = |uid: &&str| placements.iter().any(|placement| placement.metadata.uid == *uid);
            let is_followed = version.number == status.version && placements.iter().any(follows);
            (is_followed || !pinned_by.is_empty()) && pinned_by.iter().all(is_ending)
        }
        Change::Untag { .. } => pinned_by.is_empty() && ends_last_tag(status, change, version),
        Change::RemoveCopies(_) | Change::DeleteStorages(_) => false,
    }
}

/// Whether a change takes the only tag from a version that is not the current one.
fn ends_last_tag(status: &DatasetStatus, change: Change<'_>, version: &Version) -> bool {
    matches!(change, Change::Untag { tag, to } if version.tags == [tag] && to != Some(version.number))
        && version.number != status.version
}

/// A version by the name that commands take, with its size and its place.
fn describe(dataset: &Dataset, version: &Version, place: &str) -> String {
    let reference = version.tags.first().cloned().unwrap_or_else(|| version.number.to_string());
    let is_earlier = version.restore_point.is_some_and(|point| point.superseded_time.is_some());
    let kind = if is_earlier && version.tags.is_empty() { "a restore point, " } else { "" };
    let (files, size) = (count(version.files, "file", "files"), human_bytes(version.bytes));
    format!("{}@{reference} ({kind}{files}, {size}, in {place})", dataset.metadata.name)
}

/// Whether an edit of a Placement could let one of its clusters drop files of a version that it caches in full.
pub fn may_release(old: &PlacementSpec, new: &PlacementSpec) -> bool {
    let loses_name = |old: &[String], new: &[String]| old.iter().any(|name| !new.contains(name));
    let may_lose_dataset = loses_name(&old.datasets.names, &new.datasets.names)
        || (old.datasets.selector.is_some() && old.datasets.selector != new.datasets.selector);
    let may_lose_cluster = loses_name(&old.clusters.names, &new.clusters.names)
        || (old.clusters.selector.is_some() && old.clusters.selector != new.clusters.selector);
    let caches_fewer_files =
        (new.is_on_demand() && !old.is_on_demand()) || (old.paths.is_empty() && !new.paths.is_empty());
    old.version != new.version || may_lose_dataset || may_lose_cluster || caches_fewer_files
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::resource::Resource as _;

    fn merged(mut base: Value, more: &Value) -> Value {
        more.as_object().unwrap().iter().for_each(|(key, value)| base[key] = value.clone());
        base
    }

    fn copy(storage: &str, more: &Value) -> Value {
        let copy = json!({
            "storage": storage, "cluster": "a", "uri": format!("s3://{storage}/d"), "root": "two", "bytes": 9, "files": 3,
            "state": "Ready", "verifiedTime": "2026-01-01T00:00:00Z",
        });
        merged(copy, more)
    }

    /// A dataset whose source folder in cluster `a` has version 2. `versions` has more fields of versions 1 and 2.
    fn dataset([first, second]: [&Value; 2], more: &Value) -> Dataset {
        let status = json!({
            "version": 2, "scannedRoot": "two", "files": 3, "sourceCluster": "a",
            "conditions": [{ "type": "Scanned", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z" }],
            "versions": [
                merged(json!({ "number": 1, "root": "one", "files": 1, "bytes": 5 }), first),
                merged(json!({ "number": 2, "root": "two", "files": 3, "bytes": 9 }), second),
            ],
        });
        let spec = json!({ "mounts": [{ "mountPoint": "file:///d" }] });
        Dataset::from_value(&json!({ "metadata": { "name": "d" }, "spec": spec, "status": merged(status, more) }))
            .unwrap()
    }

    fn lost(dataset: &Dataset, change: Change<'_>) -> String {
        of(dataset, dataset.status.as_ref().unwrap(), change).lost.0.join(", ")
    }

    fn outage(reason: &str) -> Value {
        json!({ "reason": reason, "message": "", "since": "2026-01-02T00:00:00Z" })
    }

    #[test]
    fn copies_lose_what_no_readable_source_and_no_other_copy_has() {
        let none = &json!({});
        let away = &json!({ "sourceAbsence": outage("Unreachable") });
        let (tagged, point) =
            (&json!({ "tags": ["v1"] }), &json!({ "restorePoint": { "supersededTime": "2026-01-01T00:00:00Z" } }));
        let (keeps, outdated) = (&json!({ "kept": ["one"] }), &json!({ "root": "one" }));
        let archive = &json!({ "account": { "counts": { "retained": 2 } } });
        let (current, first, tag) = ("d@2 (3 files, 9 B, in s)", "d@1 (1 file, 5 B, in s)", "d@v1 (1 file, 5 B, in s)");
        // The last column has the losses of a removal, of the Storage's deletion, and of removing the tag.
        for (version, own, other, source, expected) in [
            (none, none, None, none, ["", "", ""]),
            (none, none, None, away, [current, current, ""]),
            (none, none, Some(none), away, ["", "", ""]),
            (none, none, Some(&json!({ "absence": outage("Unreachable") })), away, [current, current, ""]),
            (none, &json!({ "absence": outage("Missing") }), None, away, ["", "", ""]),
            (none, outdated, None, none, [first, "", ""]),
            (none, outdated, None, away, [first, first, ""]),
            (tagged, keeps, None, none, [tag, tag, tag]),
            (tagged, keeps, Some(keeps), none, ["", "", "d@v1 (1 file, 5 B, in other and s)"]),
            (tagged, outdated, None, none, [tag, tag, ""]),
            (point, keeps, None, none, ["d@1 (a restore point, 1 file, 5 B, in s)", "", ""]),
            (none, archive, None, none, ["d's archive (2 files that the source has lost, in s)", "", ""]),
        ] {
            let homes = Vec::from_iter([copy("s", own)].into_iter().chain(other.map(|other| copy("other", other))));
            let dataset = dataset([version, none], &merged(json!({ "homes": homes }), source));
            let changes = [
                Change::RemoveCopies(&dataset.status.as_ref().unwrap().homes[..1]),
                Change::DeleteStorages(&["s".to_owned()].into()),
                Change::Untag { tag: "v1", to: None },
            ];
            assert_eq!(changes.map(|change| lost(&dataset, change)), expected, "{version} {own} {other:?} {source}");
            assert_eq!(lost(&dataset, Change::DeleteDataset), "");
        }
    }

    #[test]
    fn a_version_with_two_caches_is_lost_only_if_both_leave() {
        let cached = json!({ "cachedIn": ["a", "b"] });
        let dataset = dataset([&cached, &cached], &json!({ "placedVersions": { "a@1": 1, "b@v1": 1 } }));
        for (other, expected) in [("b", "d@1 (1 file, 5 B, in the cache of a and the cache of b)"), ("c", "")] {
            let placements =
                ["a", other].map(|uid| Placement::from_value(&json!({ "metadata": { "uid": uid } })).unwrap());
            assert_eq!(lost(&dataset, Change::EndPlacements(&placements)), expected);
            assert_eq!(lost(&dataset, Change::RemoveClusters(&["a", other].map(str::to_owned).into())), expected);
        }
    }

    #[test]
    fn a_cache_is_the_last_copy_while_the_source_is_away_unless_it_is_away_too() {
        for (cluster, expected) in [("a", ""), ("b", "d@2 (3 files, 9 B, in the cache of b)")] {
            let versions = [&json!({}), &json!({ "cachedIn": [cluster] })];
            let dataset = dataset(versions, &json!({ "sourceAbsence": outage("Unreachable") }));
            assert_eq!(lost(&dataset, Change::DeleteDataset), expected);
        }
    }
}
