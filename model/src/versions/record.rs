//! ⑧ Enters manifests into the history.
//!
//! A scan's manifest lacks the digests that a copy's has, so one content has several roots. They share a *listing*: the root
//! without any digest. Invariants: a root names at most one version; two different roots with all digests never name the same.

use jiff::Timestamp;

use crate::kinds::DatasetStatus;
use crate::kinds::dataset::history::{Cause, UnscannedBackup, Version, listing_hash};
use crate::report;

/// A manifest that an agent has made.
#[derive(Debug, Clone, Copy)]
pub struct Found<'a> {
    pub manifest: &'a report::Version,
    /// Its root without digests, if the agent has said so.
    pub listed_as: Option<&'a str>,
    pub cause: Cause,
    pub time: Timestamp,
}

/// Gives a dataset that has a version from before histories were kept its first entry.
pub fn start_history(status: &mut DatasetStatus, now: Timestamp) {
    let Some(root) = status.root.clone().filter(|_| status.versions.is_empty()) else { return };
    let scanned = status.scanned_root.clone().filter(|scanned| *scanned != root);
    status.version = 1;
    status.versions.push(Version {
        number: 1,
        time: status.scanned_time.unwrap_or(now),
        listing: listing_hash(scanned.as_ref().unwrap_or(&root)),
        root,
        aliases: scanned.into_iter().collect(),
        digested: status.digested,
        files: status.files,
        directories: status.directories,
        bytes: status.total_bytes,
        ..Version::default()
    });
}

/// The version that has the manifest's content.
fn find<'a>(status: &'a DatasetStatus, found: &Found<'_>) -> Option<&'a Version> {
    let report::Version { root, totals, digested } = found.manifest;
    if !digested && found.cause == Cause::Sync {
        // The root of a copy that its store has made has been shared already.
        return status.version_of(root);
    } else if !digested {
        // A scan adds digests only where a listing would hide a change, and then its root is no version's listing.
        return status.version_listed_as(root).or_else(|| status.version_of(root));
    }
    let similar = match found.listed_as {
        Some(listing) => status.version_listed_as(listing),
        // An older agent does not say, so only the totals can be compared.
        None if matches!(found.cause, Cause::Migration | Cause::Restore) => {
            status.current_version().filter(|it| (it.files, it.bytes) == (totals.files, totals.bytes))
        }
        None => None,
    };
    status.version_of(root).or(similar.filter(|it| !it.digested && it.aliases.is_empty() && !is_held(status, it)))
}

/// Makes the manifest's root a name of the version with its content, which is added if there is none. Returns its number.
pub fn add_alias(status: &mut DatasetStatus, found: &Found<'_>) -> u64 {
    start_history(status, found.time);
    let report::Version { root, totals, digested } = found.manifest;
    let is_named = status.versions.iter().any(|version| version.has_root(root));
    let number = find(status, found).map(|version| version.number);
    if let Some(version) = status.versions.iter_mut().find(|version| Some(version.number) == number) {
        version.aliases.extend((!is_named).then(|| root.clone()));
        if std::mem::take(&mut version.lacks_manifest) {
            version.aliases.iter_mut().filter(|alias| *alias == root).for_each(|alias| alias.clone_from(&version.root));
            (version.root, version.digested) = (root.clone(), *digested);
        }
        return version.number;
    }
    if status.version_listed_as(found.listed_as.unwrap_or(root)).is_some() {
        record_rewrite(status);
    }
    let number = status.versions.last().map_or(1, |last| last.number + 1).max(status.next_version);
    let listing = listing_hash(found.listed_as.unwrap_or(root));
    let backup = status.unscanned_backup.take_if(|backup| backup.listing == listing);
    let alias = backup.map(|backup| backup.alias).filter(|alias| !digested && status.version_of(alias).is_none());
    status.versions.push(Version {
        number,
        time: found.time,
        root: root.clone(),
        aliases: alias.into_iter().collect(),
        listing,
        digested: *digested,
        files: totals.files,
        directories: totals.directories,
        bytes: totals.bytes,
        cause: found.cause,
        rewrites: status.rewrites,
        ..Version::default()
    });
    number
}

/// Makes a snapshot's root an alias of the version that it holds. The hubs do not have its manifest, so it adds no version:
/// files that no scan has seen get the alias when one does.
pub fn record_backup(status: &mut DatasetStatus, root: &str, listed_as: &str) {
    if status.version_of(root).is_some() {
        return;
    }
    let Some(number) = status.version_listed_as(listed_as).map(|version| version.number) else {
        status.unscanned_backup = Some(UnscannedBackup { listing: listing_hash(listed_as), alias: root.to_owned() });
        return;
    };
    // A version that has other digests has other bytes.
    let lacks_digests = |it: &&mut Version| it.number == number && !it.digested && it.aliases.is_empty();
    if let Some(version) = status.versions.iter_mut().find(lacks_digests) {
        version.aliases.push(root.to_owned());
    }
}

/// Gives the versions from the next one on other ETags, because a file has changed while its size and time have not.
pub fn record_rewrite(status: &mut DatasetStatus) {
    status.rewrites = Some(status.rewrites.map_or(1, |count| count.wrapping_add(1)));
}

/// [`add_alias`], after which a manifest with all digests is the one that the version is read by.
pub fn record(status: &mut DatasetStatus, found: &Found<'_>) -> u64 {
    let number = add_alias(status, found);
    if let Some(version) = status.versions.iter_mut().find(|it| it.number == number && found.manifest.digested) {
        if let Some(alias) = version.aliases.iter_mut().find(|alias| **alias == found.manifest.root) {
            std::mem::swap(alias, &mut version.root);
        }
        version.digested = true;
    }
    number
}

/// [`record`]s the manifest, and makes it the current one unless the dataset is rolled back to another version.
pub fn make_current(status: &mut DatasetStatus, found: &Found<'_>) {
    let number = record(status, found);
    if status.rollback.is_some() {
        switch_to(status, status.version, found.time);
    } else {
        switch_to(status, number, found.time);
        // Equal listings do not prove that an earlier copy has these bytes: the dataset's readers take the manifest as it is.
        (status.root, status.digested) = (Some(found.manifest.root.clone()), found.manifest.digested);
    }
}

/// Makes a version of the history the current one.
pub(crate) fn switch_to(status: &mut DatasetStatus, number: u64, now: Timestamp) {
    for version in &mut status.versions {
        if version.number == number {
            version.replaced_time = None;
            (status.root, status.digested) = (Some(version.root.clone()), version.digested);
            (status.files, status.directories, status.total_bytes) =
                (version.files, version.directories, version.bytes);
        } else if version.number == status.version {
            version.replaced_time = Some(now);
        }
    }
    status.version = number;
}

/// Whether any copy goes by the root of a version.
pub(super) fn is_held(status: &DatasetStatus, version: &Version) -> bool {
    status.homes.iter().any(|home| home.root == version.root || home.kept.contains(&version.root))
}
