//! ① Users' requests that change a dataset's history: tags and rollbacks.

use fluvial_base::helpers::text::printable;
use fluvial_base::manifest::hash::Root;
use fluvial_kinds::display::fluid_bytes;
use fluvial_kinds::kinds::data::dataset::history::{Rollback, Version, VersionInfo};
use fluvial_kinds::kinds::data::dataset::reference::{UnknownVersion, tag_problem};
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus};
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::status::loss::{self, Change, LastCopies};
use jiff::Timestamp;
use thiserror::Error;

use super::keeping::keeping;
use super::record::switch_to;
use super::restore_points::silently_changed_in;
use crate::copies::claims;
use crate::copies::versions::Keeping;

/// The most tags of one dataset. This keeps the Dataset well below the size limit of an object.
const MAX_TAGS: usize = 1000;

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Refusal {
    #[error(transparent)]
    Unknown(#[from] UnknownVersion),
    #[error("tag \"{}\" {why}", printable(.tag))]
    InvalidTag { tag: String, why: &'static str },
    #[error("tag \"{tag}\" names version {number}: move it with --force, or choose another name")]
    TagTaken { tag: String, number: u64 },
    #[error("it has {MAX_TAGS} tags, which is the limit: remove some with `fluvial dataset untag`")]
    TooManyTags,
    #[error("{0}")]
    Busy(String),
    #[error("{}", .0.refusal())]
    Loses(LastCopies),
    #[error("nothing would keep the bytes of version {number}; {why}; or set the tag as a mere name with --allow-loss")]
    NotKept { number: u64, why: String },
    #[error("it has no version yet: wait until its sources are listed")]
    NotScanned,
    #[error("it cannot go back to version {number}: {why}")]
    CannotRollBack { number: u64, why: String },
}

/// A version together with its state for display: whether it is current and readable, where it is kept, and any
/// warning.
pub fn describe(dataset: &Dataset, version: &Version) -> VersionInfo {
    let status = dataset.status.as_ref();
    let is_readable = |status: &DatasetStatus| {
        status.homes.iter().any(|copy| copy.holds_whole(&version.root))
            || (status.is_scanned() && status.version_at_sources() == Some(version))
    };
    let mut info = VersionInfo {
        version: version.clone(),
        current: status.is_some_and(|status| status.version == version.number),
        held: status
            .and_then(|status| status.rollback.as_ref())
            .is_some_and(|rollback| rollback.version == version.number),
        kept_until: version.restore_point.and_then(|point| point.expiry()),
        readable: version.only_cached || status.is_some_and(is_readable),
        incomplete: status.is_some_and(|status| status.lost_file_of(version).is_some()),
        ..VersionInfo::default()
    };
    let number = version.number;
    // List the Storages that keep the files. If there are none, only a tagged version gets a warning.
    match keeping(dataset, version) {
        Keeping::Kept(storages) => info.kept_in = storages,
        _ if version.tags.is_empty() => {}
        Keeping::Pending(why) => {
            info.warning = Some(format!("it is not yet known whether the bytes of version {number} are kept: {why}"));
            info.pending = true;
        }
        Keeping::NotKept(why) => {
            info.warning = Some(format!("the tag cannot keep the bytes of version {number}: {why}"))
        }
    }
    if let Some(next_version) = status.and_then(|status| silently_changed_in(status, version)) {
        info.warning.get_or_insert(format!(
            "files have other bytes in version {} than in version {number}, but the same size and time: check the source's disk",
            next_version.number
        ));
    }
    // List the Storages that have the version, but whose claim (the ownership record) does not show its tags yet.
    if !version.tags.is_empty()
        && let Some(status) = status
    {
        let holding_copies =
            status.homes.iter().filter(|copy| copy.holds_whole(&version.root) && copy.claim.conflict.is_none());
        let outdated_copies = holding_copies.filter(|copy| claims::is_behind(dataset, status, copy));
        info.unclaimed_in = outdated_copies.map(|copy| copy.storage.clone()).collect();
    }
    info
}

/// Why this name cannot be used as a tag, if it cannot.
pub(crate) fn new_tag_problem(tag: &str) -> Option<&'static str> {
    let is_number = tag.bytes().all(|byte| byte.is_ascii_digit());
    tag_problem(tag).or(is_number.then_some("would be taken for a version's number: put a letter before it, as in v1"))
}

/// Gives a tag to a version, by default the current one, and returns its number.
///
/// # Errors
/// If the tag could be mistaken for a number or a root, or names another version and `force` is not set.
pub fn tag(status: &mut DatasetStatus, tag: &str, reference: Option<&str>, force: bool) -> Result<u64, Refusal> {
    let invalid = |why| Err(Refusal::InvalidTag { tag: tag.to_owned(), why });
    if let Some(why) = new_tag_problem(tag) {
        return invalid(why);
    }
    let number = match reference {
        Some(reference) => status.resolve(reference)?.number,
        None => status.current_version().ok_or(Refusal::NotScanned)?.number,
    };
    match tagged(status, tag) {
        Some(tagged_number) if tagged_number == number => return Ok(number),
        Some(tagged_number) if !force => return Err(Refusal::TagTaken { tag: tag.to_owned(), number: tagged_number }),
        // With `force`, the tag is moved from the other version.
        Some(_) => {
            untag(status, tag)?;
        }
        None if status.resolve(tag).is_ok() || tag.parse::<Root>().is_ok() => {
            return invalid("would be taken for a version's root: choose another name");
        }
        None if status.versions.iter().map(|version| version.tags.len()).sum::<usize>() >= MAX_TAGS => {
            return Err(Refusal::TooManyTags);
        }
        None => {}
    }
    status
        .versions
        .iter_mut()
        .filter(|version| version.number == number)
        .for_each(|version| version.tags.push(tag.to_owned()));
    Ok(number)
}

/// The number of the version that has this tag.
fn tagged(status: &DatasetStatus, tag: &str) -> Option<u64> {
    Some(status.versions.iter().find(|version| version.tags.iter().any(|own| own == tag))?.number)
}

/// Checks that a tag can be removed, or moved to the version numbered `to`, without losing the version that has it.
///
/// # Errors
/// If only this tag keeps the last copy of its version.
pub fn check_loss(dataset: &Dataset, tag: &str, to: Option<u64>) -> Result<(), Refusal> {
    let Some(status) = &dataset.status else { return Ok(()) };
    let lost = loss::of(dataset, status, Change::Untag { tag, to }).lost;
    if lost.is_empty() { Ok(()) } else { Err(Refusal::Loses(lost)) }
}

/// Checks that something keeps the bytes of a tagged version, or is about to: a copy, or a cache that has it pinned.
///
/// # Errors
/// If the tag would be a mere name.
pub fn check_kept(dataset: &Dataset, number: u64) -> Result<(), Refusal> {
    let version =
        dataset.status.as_ref().and_then(|status| status.version_numbered(number)).ok_or(Refusal::NotScanned)?;
    match keeping(dataset, version) {
        Keeping::NotKept(why) if !version.in_use || version.cached_in.is_empty() => {
            Err(Refusal::NotKept { number, why })
        }
        _ => Ok(()),
    }
}

/// Removes a tag, and returns the number of the version that had it.
///
/// # Errors
/// If there is no such tag.
pub fn untag(status: &mut DatasetStatus, tag: &str) -> Result<u64, Refusal> {
    let number = tagged(status, tag).ok_or_else(|| UnknownVersion::NoTag(tag.to_owned()))?;
    status.versions.iter_mut().for_each(|version| version.tags.retain(|own| own != tag));
    Ok(number)
}

/// Makes a version the current one until [`release`] is called, and returns its number. `mounts` are the dataset's
/// mounts.
///
/// # Errors
/// If no Storage has the version, or if some readers would go on seeing the sources.
pub fn roll_back(
    dataset: &mut Dataset,
    reference: &str,
    mounts: &[DatasetMount],
    now: Timestamp,
) -> Result<u64, Refusal> {
    let status = dataset.status.as_ref().ok_or(Refusal::NotScanned)?;
    let version = status.resolve_at(reference, now)?;
    let number = version.number;
    let refuse = |why| Err(Refusal::CannotRollBack { number, why });
    if !version.only_cached
        && let Keeping::Pending(why) | Keeping::NotKept(why) = keeping(dataset, version)
    {
        return refuse(why);
    }
    if let Some(engine) = status.engines.first() {
        return refuse(format!(
            "{} in cluster {} shows the sources: delete its runtime first",
            engine.name, engine.cluster
        ));
    }
    if let Some(mount) =
        mounts.iter().find(|mount| mount.status.as_ref().is_some_and(|status| status.mode == "read-write"))
    {
        let directory = &mount.spec.directory;
        let cluster = &mount.spec.cluster;
        return refuse(format!("it is mounted writable at {directory} in cluster {cluster}: unmount that first"));
    }
    let status = dataset.status.get_or_insert_default();
    status.rollback = Some(Rollback { version: number, time: now });
    show(status, number, now);
    Ok(number)
}

/// Ends a rollback, and makes the version that was last seen at the sources current again. Returns the current
/// version's number.
pub fn release(status: &mut DatasetStatus, now: Timestamp) -> u64 {
    if status.rollback.take().is_some() {
        match status.version_at_sources() {
            Some(version) => show(status, version.number, now),
            // Clearing the scanned root makes the next scan record its result, even if the sources are unchanged.
            None => status.scanned_root = None,
        }
    }
    status.version
}

/// Makes a version the current one, also in the status fields that Fluid's clients read.
fn show(status: &mut DatasetStatus, number: u64, now: Timestamp) {
    switch_to(status, number, now);
    status.ufs_total = fluid_bytes(status.total_bytes);
    status.file_num = status.files.to_string();
}
