//! ⑧ Records manifests as versions in a dataset's history.
//!
//! A scan's manifest lacks the digests that a copy's manifest has, so the same content can have several roots. They
//! share a *listing*, which is the root computed without any digest.
//!
//! Invariants: a root names at most one version; two different roots that both have all digests never name the same
//! version.

use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::data::dataset::history::{Cause, Gap, UnscannedBackup, Version, listing_hash};
use jiff::Timestamp;

use crate::protocol::report;

/// A manifest that an agent has made.
#[derive(Debug, Clone, Copy)]
pub struct Found<'a> {
    pub manifest: &'a report::Version,
    /// The manifest's root without digests, if the agent has reported it.
    pub listed_as: Option<&'a str>,
    pub cause: Cause,
    pub time: Timestamp,
}

/// Creates the first history entry for a dataset whose current version was recorded by a release without histories.
pub fn start_history(status: &mut DatasetStatus, now: Timestamp) {
    if !status.versions.is_empty() {
        return;
    }
    let Some(root) = status.root.clone() else { return };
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

/// Finds the version in the history that has the same content as the reported manifest.
///
/// A manifest without digests is matched mainly by its *listing*, the root hash computed without any digest. One with
/// digests is matched by its root, or else to a similar version whose digests are not known yet.
fn find<'a>(status: &'a DatasetStatus, found: &Found<'_>) -> Option<&'a Version> {
    let report::Version { root, totals, digested } = found.manifest;
    if !digested && found.cause == Cause::Sync {
        // The manifest of a server-side copy has no digests. `share_root` has already matched its root to a version.
        return status.version_of(root);
    } else if !digested {
        // A scan's root normally has no digests, and so equals a version's listing. But a scan adds the digests of
        // files whose change would not show in size and time. Such a root is looked up among the versions' roots.
        return status.version_listed_as(root).or_else(|| status.version_of(root));
    }
    let similar = match found.listed_as {
        Some(listing) => status.version_listed_as(listing),
        // Without the listing, only the totals can be compared.
        None if matches!(found.cause, Cause::Migration | Cause::Restore) => {
            status.current_version().filter(|version| (version.files, version.bytes) == (totals.files, totals.bytes))
        }
        None => None,
    };
    // A similar version counts only if it has no digests, no other root and no copy that could contradict the manifest.
    status
        .version_of(root)
        .or(similar.filter(|version| !version.digested && version.aliases.is_empty() && !is_held(status, version)))
}

/// Records the manifest's root as a name of the version with the same content, and adds a new version if there is none.
/// Returns the version's number.
pub fn add_alias(status: &mut DatasetStatus, observation: &Found<'_>) -> u64 {
    start_history(status, observation.time);
    let report::Version { root, totals, digested } = observation.manifest;
    let is_root_known = status.versions.iter().any(|version| version.has_root(root));
    let number = find(status, observation).map(|version| version.number);
    if let Some(version) = status.versions.iter_mut().find(|version| Some(version.number) == number) {
        if !is_root_known {
            version.aliases.push(root.clone());
        }
        // If the hubs lack the manifest of the version's main root, this root takes its place and that one becomes an
        // alias.
        if std::mem::take(&mut version.lacks_manifest) {
            version.aliases.iter_mut().filter(|alias| *alias == root).for_each(|alias| alias.clone_from(&version.root));
            version.root = root.clone();
            version.digested = *digested;
        }
        return version.number;
    }
    // The content is new. If an earlier version has the same listing (the root without digests), a file has changed but
    // kept its size and time.
    if status.version_listed_as(observation.listed_as.unwrap_or(root)).is_some() {
        record_rewrite(status);
    }
    let number = status.versions.last().map_or(1, |last| last.number + 1).max(status.next_version);
    let listing = listing_hash(observation.listed_as.unwrap_or(root));
    // A backup may have seen these files before any scan did. Its root then names the new version too.
    let backup = status.unscanned_backup.take_if(|backup| backup.listing == listing);
    let alias = backup.map(|backup| backup.alias).filter(|alias| !digested && status.version_of(alias).is_none());
    status.versions.push(Version {
        number,
        time: observation.time,
        root: root.clone(),
        aliases: alias.into_iter().collect(),
        listing,
        digested: *digested,
        files: totals.files,
        directories: totals.directories,
        bytes: totals.bytes,
        cause: observation.cause,
        rewrites: status.rewrites,
        ..Version::default()
    });
    number
}

/// Records a backup snapshot's root as an alias of the version that the snapshot holds. It never adds a version,
/// because the hubs do not have the snapshot's manifest. If no scan has seen these files yet, the alias is added when a
/// scan does.
pub fn record_backup(status: &mut DatasetStatus, root: &str, listed_as: &str) {
    if status.version_of(root).is_some() {
        return;
    }
    let Some(number) = status.version_listed_as(listed_as).map(|version| version.number) else {
        status.unscanned_backup = Some(UnscannedBackup { listing: listing_hash(listed_as), alias: root.to_owned() });
        return;
    };
    // If the version already has a root with digests, that root differs from the snapshot's, so the contents differ
    // too.
    let lacks_digests =
        |version: &&mut Version| version.number == number && !version.digested && version.aliases.is_empty();
    if let Some(version) = status.versions.iter_mut().find(lacks_digests) {
        version.aliases.push(root.to_owned());
    }
}

/// Records that a file has changed while its size and time have not. Versions that are added from now on give their
/// files different ETags.
pub fn record_rewrite(status: &mut DatasetStatus) {
    status.rewrites = Some(status.rewrites.map_or(1, |count| count.wrapping_add(1)));
}

/// Records a manifest in the history as [`add_alias`] does, and returns its version's number. If the manifest has all
/// digests, it also becomes the version's main root, by which the version is read.
pub fn record(status: &mut DatasetStatus, found: &Found<'_>) -> u64 {
    let number = add_alias(status, found);
    // Drop the digests that a scan carried over from the previous version. They are valid only for the files that this
    // scan saw, and an equal listing does not prove that the new manifest describes the same files.
    status
        .versions
        .iter_mut()
        .filter(|version| version.number == number)
        .for_each(|version| version.known_digests = None);
    if let Some(version) =
        status.versions.iter_mut().find(|version| version.number == number && found.manifest.digested)
    {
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
        // Readers get exactly this manifest, and not the version's main root, because equal listings do not prove that
        // an earlier copy has the same bytes.
        status.root = Some(found.manifest.root.clone());
        status.digested = found.manifest.digested;
    }
}

/// Makes version `number` the current one: copies its root and totals to the status, and marks the previous version as
/// replaced at `now`.
pub(crate) fn switch_to(status: &mut DatasetStatus, number: u64, now: Timestamp) {
    for version in &mut status.versions {
        if version.number == number {
            // If the dataset returns to an earlier version, record the period in which that version was not current.
            let from = version.replaced_time.take().unwrap_or(version.time);
            if number != status.version && from < now {
                version.add_gap(Gap { from, until: now });
            }
            // Files that a sync displaced have become the dataset's own, as when they are put back into an empty
            // source.
            if version.is_displaced() {
                version.cause = Cause::Restore;
            }
            status.root = Some(version.root.clone());
            status.digested = version.digested;
            status.files = version.files;
            status.directories = version.directories;
            status.total_bytes = version.bytes;
        } else if version.number == status.version {
            version.replaced_time = Some(now);
        }
    }
    status.version = number;
}

/// Whether any copy holds or keeps a version under the version's main root.
pub(super) fn is_held(status: &DatasetStatus, version: &Version) -> bool {
    status.homes.iter().any(|copy| copy.root == version.root || copy.kept.contains(&version.root))
}
