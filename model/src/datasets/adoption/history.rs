//! ③ Merges the version history in a copy's description into the history of a dataset.
//!
//! Invariants: a version that the dataset already has keeps its number; each root and each tag names one version; no
//! tag is removed.

use fluvial_base::copies::claim::Claim;
use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::data::dataset::history::Version;
use jiff::Timestamp;

use crate::copies::description::Description;
use crate::copies::versions::requests::new_tag_problem;

/// How many version numbers are skipped after an adoption. The hub that wrote the description may have assigned further
/// numbers afterwards, and those must not be reused.
const NUMBER_JUMP: u64 = 1000;

/// Adds the tags that are in a newer claim but not in the description. Tags of versions that the description lacks are
/// reported in `notes` as lost.
pub(super) fn add_claimed_tags(description: &mut Description, claim: &Claim, notes: &mut Vec<String>) {
    const MAX_TAGS: usize = 1000;
    let mut lost = Vec::new();
    for claimed in claim.tags.iter().take(MAX_TAGS) {
        let is_valid = new_tag_problem(&claimed.tag).is_none();
        if !is_valid || description.versions.iter().any(|version| version.tags.contains(&claimed.tag)) {
            continue;
        }
        match description.versions.iter_mut().find(|version| version.root == claimed.root) {
            Some(version) => version.tags.push(claimed.tag.clone()),
            None => lost.push(claimed.tag.as_str()),
        }
    }
    if !lost.is_empty() {
        notes.push(format!(
            "its claim has tags of versions that were not described, which are lost: {}",
            lost.join(", ")
        ));
    }
}

/// Adds the described versions and their tags to the dataset's history.
///
/// `is_from_lost_hub` means that another hub assigned the description's version numbers. `is_newer` means that the
/// description is more recent than the dataset's history.
pub(super) fn merge(
    status: &mut DatasetStatus,
    description: &Description,
    is_from_lost_hub: bool,
    is_newer: bool,
    notes: &mut Vec<String>,
) {
    let roots_in_copy = description.roots();
    // A newer description, or the first one, contributes all its versions. Any other adds only those in its copy.
    let takes_all = is_newer || status.versions.is_empty();
    if is_from_lost_hub {
        let highest_number =
            description.versions.last().map_or(0, |version| version.number).max(description.next_version);
        status.next_version = status.next_version.max(highest_number + NUMBER_JUMP);
    }
    for described_version in
        description.versions.iter().filter(|version| takes_all || roots_in_copy.contains(&version.root))
    {
        let number =
            add_or_update_version(status, described_version, roots_in_copy.contains(&described_version.root), is_newer);
        if number != described_version.number {
            notes.push(format!("its version {} is version {number} here", described_version.number));
        }
        // A tag that is already in use moves to this version only if the description is newer.
        for tag in &described_version.tags {
            if is_newer || !status.versions.iter().any(|version| version.tags.contains(tag)) {
                for version in &mut status.versions {
                    version.tags.retain(|other_tag| other_tag != tag);
                    if version.number == number {
                        version.tags.push(tag.clone());
                    }
                }
            }
        }
    }
}

/// Adds a described version to the history without its tags, or updates the entry that already exists. Returns the
/// version's number in the history.
///
/// `has_manifest` says whether the copy stores the version's manifest. `is_newer` says whether the description is more
/// recent than the history.
fn add_or_update_version(
    status: &mut DatasetStatus,
    described_version: &Version,
    has_manifest: bool,
    is_newer: bool,
) -> u64 {
    let is_same = |version: &Version| {
        version.number == described_version.number && described_version.roots().any(|root| version.has_root(root))
    };
    let index_by_root = status.versions.iter().position(|version| version.has_root(&described_version.root));
    if let Some(index) = index_by_root.or_else(|| status.versions.iter().position(is_same)) {
        let existing_version = &mut status.versions[index];
        if has_manifest
            && (existing_version.root == described_version.root
                || existing_version.lacks_manifest
                || !existing_version.digested)
        {
            // The version takes the root that the copy holds, because reads find a copy by that root.
            let old_root = std::mem::replace(&mut existing_version.root, described_version.root.clone());
            existing_version.aliases.push(old_root);
            existing_version.aliases.retain(|alias| *alias != described_version.root);
            existing_version.digested = described_version.digested;
            existing_version.lacks_manifest = false;
        }
        if is_newer {
            // Displaced files may have become the dataset's own since.
            if existing_version.is_displaced() {
                existing_version.cause = described_version.cause;
            }
            existing_version.replaced_time = described_version.replaced_time;
            existing_version.gaps = described_version.gaps.clone();
            existing_version.restore_point = described_version.restore_point.or(existing_version.restore_point);
        }
        return existing_version.number;
    }

    // The version is new. It keeps its described number, unless another version has that number.
    let next_number = status.versions.last().map_or(1, |last| last.number + 1).max(status.next_version);
    let number = if status.version_numbered(described_version.number).is_some() {
        next_number
    } else {
        described_version.number
    };
    let aliases =
        described_version.aliases.iter().filter(|alias| status.version_of(alias).is_none()).cloned().collect();
    let version = Version {
        number,
        aliases,
        tags: Vec::new(),
        in_use: false,
        known_digests: None,
        contents_root: None,
        contents_gaps: None,
        inherits: None,
        compared_with: None,
        lacks_manifest: !has_manifest,
        ..described_version.clone()
    };
    status.versions.insert(status.versions.partition_point(|version| version.number < number), version);
    number
}

/// Adds the description's restore points to the dataset, as far as the copy has their versions. Their retention time
/// starts again, because no user could go back to them while the copy belonged to no fleet.
pub(super) fn renew_restore_points(status: &mut DatasetStatus, description: &Description, now: Timestamp) {
    let roots_in_copy = description.roots();
    for described in description.versions.iter().filter(|version| roots_in_copy.contains(&version.root)) {
        let known = status.versions.iter_mut().find(|version| version.has_root(&described.root));
        if let Some((known, point)) = known.zip(described.restore_point) {
            known.restore_point.get_or_insert(point).extend(now);
        }
    }
}

/// Chooses the current version. Versions that a copy holds come first, and among them the one that the dataset is
/// rolled back to, or else the latest. Displaced files were never the dataset's, and are not chosen.
pub(super) fn choose_current(status: &mut DatasetStatus) {
    let rollback_number = status.rollback.as_ref().map(|rollback| rollback.version);
    let rank = |version: &&Version| {
        let is_readable = status.homes.iter().any(|copy| copy.holds(&version.root));
        (
            is_readable,
            Some(version.number) == rollback_number,
            version.replaced_time.unwrap_or(Timestamp::MAX),
            // Inherited versions are not numbered in the order of their times.
            version.changed_time(),
            version.number,
        )
    };
    let candidates = status.versions.iter().filter(|version| !version.lacks_manifest && !version.is_displaced());
    let Some(best_version) = candidates.max_by_key(rank).cloned() else {
        status.rollback = None;
        return;
    };
    status.rollback.take_if(|rollback| rollback.version != best_version.number);
    status.version = best_version.number;
    status.root = Some(best_version.root);
    status.digested = best_version.digested;
    status.files = best_version.files;
    status.directories = best_version.directories;
    status.total_bytes = best_version.bytes;
}
