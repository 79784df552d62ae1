//! Cache storage: tiers, objects and their index.
//!
//! Operations block briefly under one lock, so that space accounting, index and files change together. A file is
//! renamed into place before it is indexed, and unindexed before it is deleted. A crash in between leaves an orphan,
//! which is removed at startup.

use std::collections::{HashMap, HashSet};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::{Duration, Instant, SystemTime};
use std::{fs, io};

use fluvial_base::cache::MediumUsage;
use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use fluvial_base::manifest::hash::Root;
use tokio::sync::watch;

use super::admission::Passes;
use super::checksums::Checksums;
use super::index::checks::Use;
use super::index::{DatasetTotals, Index, Object};
use super::provenance::Provenance;
use super::ranges::PathRanges;
use super::suspended_files::{Suspended, SuspendedFiles};
pub(in crate::nodecache) use crate::cached_file::object_path;
use crate::cached_file::{OBJECTS, mark_verified};
use crate::engine::{DamageCounts, EngineError};
use crate::nodecache::config::Tier;

mod eviction;
pub(in crate::nodecache) mod reservation;
mod room;
mod share;
mod suspended;

/// The subdirectory of a tier that holds partial files. It is on the tier's file system, so a finished file is moved
/// into place by a rename.
const UNFINISHED: &str = "unfinished";

/// The granularity of last-open times, in seconds.
pub(in crate::nodecache) const OPEN_TIME_GRANULARITY: i64 = 30;
/// The number of new files that triggers a sync.
const SYNC_BATCH: usize = 512;
/// Bytes deleted per attempt to make space for the index on a full disk.
const EMERGENCY_EVICTION_BYTES: u64 = 16 << 20;
/// The maximum interval between syncs while files keep arriving.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// How long a tier is skipped after a file system error.
const TIER_BACKOFF: Duration = Duration::from_secs(10);

/// The cache's storage: its tiers and its index.
pub(in crate::nodecache) struct Store {
    tiers: Vec<Tier>,
    index_directory: PathBuf,
    inner: Mutex<Inner>,
    /// The name prefix of partial files, unique to this process.
    run: String,
    names: AtomicU64,
    /// The space that partial files will take on the disk but do not take yet, by tier. It is outside the lock, because
    /// bytes that are written count twice until they are subtracted here.
    unwritten: Vec<AtomicU64>,
    /// The room of each tier whose disk was found too full for its quota, and `u64::MAX` for the others.
    full_disk_room: Vec<AtomicU64>,
    /// Whether some range has been kept without its file.
    has_ranges: AtomicBool,
    /// Shared by the syncs that are under way, so that they can be waited for.
    syncs: RwLock<()>,
    pub damage: watch::Sender<DamageCounts>,
}

pub(in crate::nodecache) struct Inner {
    pub index: Index,
    /// Each object's open count. Open objects are not evicted.
    open: HashMap<String, usize>,
    /// Bytes of complete objects by tier.
    used: Vec<u64>,
    /// Bytes that partial files have or have reserved, by tier.
    promised: Vec<u64>,
    suspended: SuspendedFiles,
    /// The passes over the versions that readers have missed lately, by dataset uid and root.
    passes: HashMap<(String, Root), Passes>,
    /// The id of the object at which the search for borrowed ones has stopped, and when a reader may continue it.
    searched: (String, Instant),
    /// Each tier's last file system error and its time.
    tier_failure: Vec<Option<(Instant, String)>>,
    /// Objects whose files may not be on the disk yet.
    unsynced: Vec<Object>,
    synced_at: Instant,
    /// The number, dataset uid and paths of each running load. Their files are not evicted.
    pub loads: Vec<(u64, String, PathRanges)>,
    pub load_number: u64,
    /// The versions whose last load did not fit, by key, each with a message for its status.
    pub partial: HashMap<String, String>,
}

/// Protects an open object from eviction.
pub(in crate::nodecache) struct Lease {
    store: Arc<Store>,
    id: String,
}

/// Returns a function that wraps an I/O error with the operation and the file that it concerns.
fn failed(op: &'static str, file: &Path) -> impl FnOnce(io::Error) -> EngineError {
    let file = file.display().to_string();
    move |source| EngineError::Io { op, file, source }
}

/// Seconds since the epoch, for last-open times.
pub(in crate::nodecache) fn now() -> i64 {
    let elapsed = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(elapsed.as_secs()).unwrap_or(i64::MAX)
}

/// The name by which the index refers to a tier: the path of its directory.
fn key(tier: &Tier) -> String {
    tier.dir.display().to_string()
}

impl Store {
    /// Opens the tiers and discards entries on which index and disk disagree. On a full disk, deletes cached files to
    /// make space for the index.
    pub(in crate::nodecache) fn open(index: &Path, tiers: Vec<Tier>) -> Result<Arc<Self>, EngineError> {
        loop {
            match Self::open_and_recover(index, tiers.clone()) {
                Err(error) if error.is_full() && free_space_for_index(&tiers) => {
                    tracing::warn!(error = &error as &dyn std::error::Error, "disk is full; evicting cached files");
                }
                opened => return opened,
            }
        }
    }

    /// Opens the index and makes it agree with the files in the tiers, since the last run may have crashed.
    fn open_and_recover(index: &Path, tiers: Vec<Tier>) -> Result<Arc<Self>, EngineError> {
        for dir in index.parent().into_iter().chain(tiers.iter().map(|tier| tier.dir.as_path())) {
            fs::create_dir_all(dir).map_err(failed("make directory", dir))?;
        }
        let index_directory = index.with_file_name(".");
        let mut index = Index::open(index)?;
        verify_unsynced(&mut index, &tiers)?;
        let mut used_bytes = vec![0; tiers.len()];
        let mut object_ids_by_tier: Vec<HashSet<String>> = vec![HashSet::new(); tiers.len()];
        let mut lost_objects = Vec::new();
        // Keep the objects whose file is still in a configured tier and has the right size, and forget the others.
        for object in index.objects()? {
            let tier = tiers.iter().position(|tier| key(tier) == object.tier);
            let intact_in = tier.filter(|tier| {
                fs::metadata(object_path(&tiers[*tier].dir, &object.id)).is_ok_and(|file| file.len() == object.bytes)
            });
            match intact_in {
                Some(tier) => {
                    used_bytes[tier] += object.bytes;
                    object_ids_by_tier[tier].insert(object.id);
                }
                None => {
                    tracing::warn!(object = object.id, "cached file is gone or damaged; it will be fetched again");
                    lost_objects.push(object);
                }
            }
        }
        index.forget(&lost_objects)?;
        // Earlier releases did not mark the files that they had verified.
        for object in index.take_unmarked()? {
            // If marking fails, the file is only verified again when it is opened.
            let _ =
                fs::File::open(object_path(Path::new(&object.tier), &object.id)).and_then(|file| mark_verified(&file));
        }
        // Interrupted downloads keep the space of what they have, and can be resumed.
        let suspended = recover_suspended(&index, &tiers, &used_bytes)?;
        let mut reserved_bytes = vec![0; used_bytes.len()];
        suspended.iter().for_each(|suspended| reserved_bytes[suspended.tier] += suspended.bytes);
        // Only now is it known which files to keep. Any other file would take space that no quota counts.
        for (number, tier) in tiers.iter().enumerate() {
            let unfinished_dir = tier.dir.join(UNFINISHED);
            fs::create_dir_all(&unfinished_dir).map_err(failed("make directory", &unfinished_dir))?;
            make_private(&unfinished_dir);
            make_private(&tier.dir.join(OBJECTS));
            let partial_files = suspended
                .iter()
                .filter(|suspended| suspended.tier == number)
                .map(|download| download.file.file.clone());
            remove_others(&unfinished_dir, &partial_files.collect())?;
            for fan_out in fan_out_directories(tier)? {
                remove_others(&fan_out, &object_ids_by_tier[number])?;
            }
        }
        let has_ranges = AtomicBool::new(index.has_ranges()?);
        let inner = Inner {
            index,
            open: HashMap::new(),
            promised: reserved_bytes,
            suspended,
            passes: HashMap::new(),
            searched: (String::new(), Instant::now()),
            tier_failure: vec![None; used_bytes.len()],
            used: used_bytes,
            unsynced: Vec::new(),
            synced_at: Instant::now(),
            loads: Vec::new(),
            load_number: 0,
            partial: HashMap::new(),
        };
        let started = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let run = format!("{:x}", started.as_nanos());
        Ok(Arc::new(Self {
            unwritten: tiers.iter().map(|_| AtomicU64::new(0)).collect(),
            full_disk_room: tiers.iter().map(|_| AtomicU64::new(u64::MAX)).collect(),
            tiers,
            index_directory,
            inner: Mutex::new(inner),
            run,
            names: AtomicU64::new(0),
            has_ranges,
            syncs: RwLock::default(),
            damage: watch::Sender::default(),
        }))
    }

    pub(in crate::nodecache) fn index_directory(&self) -> &Path {
        &self.index_directory
    }

    pub(in crate::nodecache) fn lock(&self) -> MutexGuard<'_, Inner> {
        // Poisoning is harmless: SQLite rolls back the unfinished transaction.
        self.inner.locked()
    }

    /// Skips a tier for a while after a file system error. A disk that shows that it is full only has less room.
    fn mark_tier_failed(&self, tier: usize, op: &'static str, error: &io::Error) -> EngineError {
        let dir = key(&self.tiers[tier]);
        let why = error.to_string();
        let mut inner = self.lock();
        if error.kind() == io::ErrorKind::StorageFull && self.is_disk_full(tier) {
            self.note_lack_of_room(&inner, tier);
        } else if !is_backing_off(&inner.tier_failure[tier].replace((Instant::now(), why.clone()))) {
            tracing::warn!(tier = dir, %error, "the cache cannot {op}; the tier is skipped for {TIER_BACKOFF:?}");
        }
        EngineError::TierFailed { op, tier: dir, why }
    }

    /// The error of a tier that may have more room later, if any: it is currently skipped, or its disk is full.
    pub(in crate::nodecache) fn tier_failure(&self, op: &'static str) -> Option<EngineError> {
        let inner = self.lock();
        inner.tier_failure.iter().enumerate().find_map(|(tier, failure)| {
            let why = match failure {
                Some((_, why)) if is_backing_off(failure) => why.clone(),
                _ if self.was_disk_found_full(tier) => io::Error::from_raw_os_error(nix::libc::ENOSPC).to_string(),
                _ => return None,
            };
            Some(EngineError::TierFailed { op, tier: key(&self.tiers[tier]), why })
        })
    }

    /// Opens an object, which is protected from eviction while the lease lives. If its file is missing or unreadable,
    /// removes it from the index and returns `None`.
    ///
    /// `last_opened` is the recorded last open time, which is updated only if it is older than `OPEN_TIME_GRANULARITY`.
    pub(in crate::nodecache) fn open_object(
        self: &Arc<Self>,
        object: &Object,
        last_opened: i64,
    ) -> Result<Option<(fs::File, Lease)>, EngineError> {
        let id = &object.id;
        let mut inner = self.lock();
        let tier = self.tiers.iter().position(|configured_tier| key(configured_tier) == object.tier);
        let file = match tier.map(|tier| fs::File::open(object_path(&self.tiers[tier].dir, id))) {
            Some(Ok(file)) => file,
            // Running out of file descriptors is not a disk failure.
            Some(Err(error)) if matches!(error.raw_os_error(), Some(nix::libc::EMFILE | nix::libc::ENFILE)) => {
                return Err(failed("open", Path::new(&object.tier))(error));
            }
            // The object was evicted after the caller looked it up.
            _ if inner.index.tier_of(id)?.as_ref() != Some(&object.tier) => return Ok(None),
            // The index has the object, but its file cannot be opened. Forget it, and skip the tier for a while if the
            // cause is anything but a missing file.
            failed_open => {
                inner.index.forget(std::slice::from_ref(object))?;
                self.report_damage(&inner, object, "it cannot be opened")?;
                if let Some(tier) = tier {
                    inner.used[tier] = inner.used[tier].saturating_sub(object.bytes);
                }
                drop(inner);
                if let (Some(tier), Some(Err(error))) = (tier, failed_open)
                    && error.kind() != io::ErrorKind::NotFound
                {
                    self.mark_tier_failed(tier, "open cached file", &error);
                }
                return Ok(None);
            }
        };
        let now = now();
        if now.saturating_sub(last_opened) > OPEN_TIME_GRANULARITY {
            inner.index.opened(std::slice::from_ref(id), now)?;
        }
        Ok(Some((file, self.leased(&mut inner, id))))
    }

    /// Protects an object, complete or not, from eviction.
    pub(in crate::nodecache) fn lease(self: &Arc<Self>, id: &str) -> Lease {
        self.leased(&mut self.lock(), id)
    }

    /// Like `lease`, for a caller that already holds the store's lock.
    fn leased(self: &Arc<Self>, inner: &mut Inner, id: &str) -> Lease {
        *inner.open.entry(id.to_owned()).or_default() += 1;
        Lease { store: self.clone(), id: id.to_owned() }
    }

    /// Removes an object whose open file is damaged, unless the object has been removed or fetched again meanwhile.
    pub(in crate::nodecache) fn discard(&self, object: &Object, file: &fs::File, why: &str) -> Result<(), EngineError> {
        let mut inner = self.lock();
        let is_linked = file.metadata().map_or(true, |found| found.nlink() > 0);
        if !is_linked || inner.index.tier_of(&object.id)?.as_ref() != Some(&object.tier) {
            return Ok(());
        }
        inner.index.forget(std::slice::from_ref(object))?;
        self.report_damage(&inner, object, why)?;
        self.remove(&mut inner, std::slice::from_ref(object))
    }

    /// Logs a warning for each dataset that uses a damaged object, and notifies the watchers of the damage counts.
    fn report_damage(&self, inner: &Inner, object: &Object, why: &str) -> Result<(), EngineError> {
        for Use { uid, dataset, path } in inner.index.uses(&object.id)? {
            tracing::warn!(
                dataset,
                path,
                tier = object.tier,
                "a cached file is damaged and will be fetched again: {why}"
            );
            self.damage.send_modify(|counts| *counts.entry(uid).or_default() += 1);
        }
        Ok(())
    }

    /// Deletes files that were removed from the index.
    pub(in crate::nodecache) fn remove(&self, inner: &mut Inner, objects: &[Object]) -> Result<(), EngineError> {
        for object in objects {
            let Some(tier) = self.tiers.iter().position(|tier| key(tier) == object.tier) else { continue };
            inner.used[tier] = inner.used[tier].saturating_sub(object.bytes);
            let file = object_path(&self.tiers[tier].dir, &object.id);
            match fs::remove_file(&file) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed("remove", &file)(error)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Syncs new files once there are enough of them or enough time has passed, or in any case if `force` is set.
    ///
    /// Files that fail to sync are discarded; losses from a power failure are detected at startup.
    pub(in crate::nodecache) fn sync(&self, force: bool) -> Result<(), EngineError> {
        let _under_way = self.syncs.read().ignore_poison();
        let objects = {
            let mut inner = self.lock();
            let is_due = inner.unsynced.len() >= SYNC_BATCH || inner.synced_at.elapsed() >= SYNC_INTERVAL;
            if inner.unsynced.is_empty() || !(is_due || force) {
                return Ok(());
            }
            inner.synced_at = Instant::now();
            std::mem::take(&mut inner.unsynced)
        };
        let failed_tiers = self.sync_tiers(|_| true);
        let (lost_objects, synced_objects): (Vec<_>, Vec<_>) =
            objects.into_iter().partition(|object| failed_tiers.contains(&object.tier));
        let mut inner = self.lock();
        inner.index.forget(&lost_objects)?;
        if let Err(error) = self.remove(&mut inner, &lost_objects) {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot remove files that failed to sync");
        }
        inner.index.synced(&synced_objects)
    }

    /// Returns once all objects and their rows would outlast a power failure.
    pub(in crate::nodecache) fn persist(&self) -> Result<(), EngineError> {
        self.sync(true)?;
        drop(self.syncs.write());
        self.lock().index.persist()
    }

    /// Syncs the tiers whose key `chosen` accepts, and returns the keys of those that failed. The store must not be
    /// locked.
    fn sync_tiers(&self, chosen: impl Fn(&str) -> bool) -> Vec<String> {
        let mut lost = Vec::new();
        for (number, tier) in self.tiers.iter().enumerate().filter(|(_, tier)| chosen(&key(tier))) {
            if let Err(error) = sync_tier(tier) {
                self.mark_tier_failed(number, "sync", &error);
                lost.push(key(tier));
            }
        }
        lost
    }

    /// Usage per medium across all datasets, including the partial files in `partial_files` (bytes by tier).
    pub(in crate::nodecache) fn media(&self, partial_files: &[(String, u64)]) -> Vec<MediumUsage> {
        let used = self.lock().used.clone();
        self.by_medium(|tier| {
            let partial_files =
                partial_files.iter().filter(|(name, _)| *name == key(&self.tiers[tier])).map(|(_, bytes)| bytes);
            used[tier] + partial_files.sum::<u64>()
        })
    }

    /// Converts bytes per tier, given by tier key, into usage per storage medium.
    pub(in crate::nodecache) fn media_of(&self, by_tier: &[(String, u64)]) -> Vec<MediumUsage> {
        self.by_medium(|tier| {
            by_tier.iter().filter(|(name, _)| *name == key(&self.tiers[tier])).map(|(_, bytes)| *bytes).sum()
        })
    }

    /// Sums the capacity and usage of the tiers for each medium. `used_bytes` returns the bytes in the tier with a
    /// given number.
    fn by_medium(&self, used_bytes: impl Fn(usize) -> u64) -> Vec<MediumUsage> {
        let mut media: Vec<MediumUsage> = Vec::new();
        for (number, tier) in self.tiers.iter().enumerate() {
            let index = media.iter().position(|medium| medium.medium == tier.medium).unwrap_or_else(|| {
                media.push(MediumUsage { medium: tier.medium.clone(), ..MediumUsage::default() });
                media.len() - 1
            });
            media[index].cached_bytes += used_bytes(number);
            media[index].capacity_bytes = media[index].capacity_bytes.saturating_add(self.reported_capacity(number));
        }
        media
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut inner = self.store.lock();
        if let Some(count) = inner.open.get_mut(&self.id) {
            *count -= 1;
            if *count == 0 {
                inner.open.remove(&self.id);
                inner.index.closed(&self.id);
            }
        }
    }
}

/// Whether a tier's last error, if any, is so recent that the tier is still skipped.
fn is_backing_off(error: &Option<(Instant, String)>) -> bool {
    error.as_ref().is_some_and(|(since, _)| since.elapsed() < TIER_BACKOFF)
}

/// Deletes about [`EMERGENCY_EVICTION_BYTES`] of cache files, in each tier partial ones first, to make space on a full
/// disk. Returns false if nothing could be deleted.
fn free_space_for_index(tiers: &[Tier]) -> bool {
    let mut removed = 0;
    for tier in tiers {
        let partial_files = entries(&tier.dir.join(UNFINISHED)).unwrap_or_default();
        let directories = fan_out_directories(tier).unwrap_or_default();
        let complete = directories.iter().flat_map(|directory| entries(directory).unwrap_or_default());
        for file in partial_files.into_iter().chain(complete).filter(is_cache_file) {
            let bytes = file.metadata().map_or(0, |found| found.len()).max(1);
            if removed < EMERGENCY_EVICTION_BYTES && fs::remove_file(file.path()).is_ok() {
                removed += bytes;
            }
        }
        // Freed blocks become usable only after the file system commits the deletion.
        if let Err(error) = sync_tier(tier) {
            tracing::warn!(%error, dir = %tier.dir.display(), "a tier cannot be synced");
        }
    }
    removed > 0
}

/// Verifies files that were unsynced at the last shutdown, and discards corrupt ones.
fn verify_unsynced(index: &mut Index, tiers: &[Tier]) -> Result<(), EngineError> {
    let unsynced = index.unsynced()?;
    if unsynced.is_empty() {
        return Ok(());
    }
    let mut intact_objects = Vec::new();
    let mut lost_objects = Vec::new();
    for (object, digest) in unsynced {
        let file = tiers.iter().find(|tier| key(tier) == object.tier).map(|tier| object_path(&tier.dir, &object.id));
        let actual_digest = file.and_then(|file| fs::File::open(file).ok()).and_then(|file| {
            let has_size = file.metadata().is_ok_and(|metadata| metadata.len() == object.bytes);
            has_size.then(|| Checksums::of_file(&file, object.bytes).ok()).flatten().map(|checksums| checksums.digest)
        });
        if actual_digest == Some(digest) {
            intact_objects.push(object);
        } else {
            tracing::warn!(object = object.id, "cached file did not reach the disk; it will be fetched again");
            lost_objects.push(object);
        }
    }
    for tier in tiers {
        sync_tier(tier).map_err(failed("sync", &tier.dir))?;
    }
    index.forget(&lost_objects)?;
    index.synced(&intact_objects)
}

/// Turns the previous run's checkpoints into suspended downloads.
///
/// One is kept only if its file exists, is still needed, and fits into its tier beside the `used` bytes. The other
/// checkpoints are deleted.
fn recover_suspended(index: &Index, tiers: &[Tier], used: &[u64]) -> Result<SuspendedFiles, EngineError> {
    let mut downloads = SuspendedFiles::default();
    let mut occupied_bytes = used.to_vec();
    for file in index.unfinished()? {
        let tier = tiers.iter().position(|tier| key(tier) == file.tier);
        let bytes = file.present_bytes();
        let usable_tier = tier.filter(|tier| {
            let length =
                fs::metadata(tiers[*tier].dir.join(UNFINISHED).join(&file.file)).map(|metadata| metadata.len());
            length.is_ok_and(|length| length == file.bytes)
                && occupied_bytes[*tier].saturating_add(bytes) <= tiers[*tier].quota_bytes
        });
        let is_needed = index.is_used(&file.object)? && index.tier_of(&file.object)?.is_none();
        match usable_tier {
            Some(tier) if is_needed && !downloads.is_full() => {
                occupied_bytes[tier] += bytes;
                // The time of its last open is not recorded.
                let (from, closed) = (Provenance::earlier(), now());
                downloads.push(Suspended { file, bytes, from, tier, closed, checkpointed: true });
            }
            _ => index.forget_unfinished(&file.object, &file.file)?,
        }
    }
    Ok(downloads)
}

/// Syncs a tier's file system.
fn sync_tier(tier: &Tier) -> io::Result<()> {
    nix::unistd::syncfs(fs::File::open(&tier.dir)?).map_err(io::Error::from)
}

/// Lists a directory. A missing directory counts as empty.
fn entries(dir: &Path) -> Result<Vec<fs::DirEntry>, EngineError> {
    match fs::read_dir(dir) {
        Ok(entries) => entries.collect::<Result<Vec<_>, _>>().map_err(failed("list", dir)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(failed("list", dir)(error)),
    }
}

/// Makes a directory private, because a cached file keeps neither its source's mode nor that of the directories above
/// it. Errors are not returned, since a full or read-only tier must not stop the agent.
fn make_private(directory: &Path) {
    let restrict = |()| fs::set_permissions(directory, fs::Permissions::from_mode(0o700));
    if let Err(error) = fs::create_dir_all(directory).and_then(restrict) {
        tracing::warn!(%error, directory = %directory.display(), "cannot make the cache directory private");
    }
}

/// The directories that hold a tier's objects.
fn fan_out_directories(tier: &Tier) -> Result<Vec<PathBuf>, EngineError> {
    let all = entries(&tier.dir.join(OBJECTS))?.into_iter().filter(|entry| entry.file_name().len() == 2);
    Ok(all.map(|entry| entry.path()).filter(|path| path.is_dir()).collect())
}

/// Whether a file is named like an object or a partial file. A tier's directory may also contain a user's files.
fn is_cache_file(file: &fs::DirEntry) -> bool {
    let is_hex = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    file.file_name().to_str().is_some_and(|name| match name.split_once('-') {
        Some((run, number)) => is_hex(run) && is_hex(number),
        None => is_hex(name) && name.len() == 64,
    })
}

/// Removes the cache files in a directory whose names are not in `known`.
fn remove_others(dir: &Path, known: &HashSet<String>) -> Result<(), EngineError> {
    for file in entries(dir)?.into_iter().filter(is_cache_file) {
        if !file.file_name().to_str().is_some_and(|name| known.contains(name)) {
            fs::remove_file(file.path()).map_err(failed("remove", &file.path()))?;
        }
    }
    Ok(())
}

/// How much of a partial file has been fetched, and into which tier.
pub(in crate::nodecache) struct PartialBytes {
    pub object: String,
    pub tier: String,
    pub bytes: u64,
}

/// The fetched bytes of all partial files: the active downloads in `open`, and the suspended ones.
pub(in crate::nodecache) fn partial_files(
    inner: &Inner,
    open: Vec<PartialBytes>,
) -> Result<Vec<PartialBytes>, EngineError> {
    let mut partial_files = Vec::new();
    for file in open {
        // The download may have completed in the meantime, and must not be counted twice.
        if inner.index.tier_of(&file.object)?.is_none() {
            partial_files.push(file);
        }
    }
    for Suspended { file, bytes, .. } in inner.suspended.iter() {
        partial_files.push(PartialBytes { object: file.object.clone(), tier: file.tier.clone(), bytes: *bytes });
    }
    Ok(partial_files)
}

/// A dataset's cached totals, including partial files, accurate to one part.
pub(in crate::nodecache) fn totals(
    inner: &Inner,
    uid: &str,
    open: Vec<PartialBytes>,
) -> Result<Option<DatasetTotals>, EngineError> {
    let Some(mut totals) = inner.index.totals(uid)? else { return Ok(None) };
    for PartialBytes { object, tier, bytes } in partial_files(inner, open)? {
        let uses = inner.index.uses_of(uid, &object)?;
        if uses > 0 {
            totals.cached_bytes += bytes * uses;
            totals.by_tier.push((tier, bytes));
        }
    }
    Ok(Some(totals))
}
