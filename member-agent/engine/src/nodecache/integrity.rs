//! Finds damage in complete files. A damaged file is removed, so that it is fetched again.
//!
//! Damage is found in three ways. A read through the agent is checked against the checksums of its blocks. A file whose
//! modification time has changed is verified when it is opened. And all files are verified periodically or on request,
//! since the kernel and local programs read them without the agent.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::cache::CacheVerification;

use super::blocking::blocking;
use super::state::{Shared, with_index};
use super::storing::checksums::{BLOCK_BYTES, Checksums, Hasher};
use super::storing::index::Object;
use super::storing::index::checks::Due;
use super::storing::store::now;
use crate::cached_file::{is_untouched, mark_verified};
use crate::engine::{CheckedFile, Contents, EngineError, OpenFile};

/// The background check reads at most this many bytes, and this many files, in a second.
const BACKGROUND_BYTES_PER_SECOND: u32 = 16 << 20;
const BACKGROUND_FILES_PER_SECOND: u32 = 200;
/// The longest pause between two searches for files that are due.
const MAX_PAUSE: Duration = Duration::from_mins(10);
/// How much of a file is read between two chances to pause or to stop.
const STEP_BYTES: u64 = 8 << 20;
/// How many objects are looked at while the index is locked.
const PAGE: u32 = 256;
const OP: &str = "check cached files";

/// An open, complete file.
pub(super) struct OpenObject {
    pub shared: Arc<Shared>,
    pub object: Object,
    pub file: Arc<File>,
}

/// Opens a cached object for a reader, and protects it from eviction. `opened` is its last open time. Returns `None` if
/// its file is gone or damaged.
pub(super) fn open_cached(shared: &Arc<Shared>, object: &Object, opened: i64) -> Result<Option<OpenFile>, EngineError> {
    let Some((file, lease)) = shared.store.open_object(object, opened)? else { return Ok(None) };
    let open = OpenObject { shared: shared.clone(), object: object.clone(), file: Arc::new(file) };
    Ok(open.is_usable()?.then(|| OpenFile {
        size: object.bytes,
        contents: Contents::Complete(open.file.clone()),
        checked: Some(Arc::new(open)),
        lease: Some(Arc::new(lease)),
    }))
}

impl OpenObject {
    /// Whether the file may be handed to a reader. One that something has written to is verified first. Blocking.
    pub fn is_usable(&self) -> Result<bool, EngineError> {
        Ok(is_untouched(&self.file)
            || self.record_verification(Checksums::of_file(&self.file, self.object.bytes))?.is_some())
    }

    /// Compares the checksums from reading the whole file (`read_result`) with those in the index.
    ///
    /// If the file is intact, records the check and returns them. Returns `None` if it was evicted, or is damaged and
    /// now discarded.
    fn record_verification(&self, read_result: io::Result<Checksums>) -> Result<Option<Arc<Checksums>>, EngineError> {
        let Self { shared, object, file } = self;
        let Some(recorded_checksums) = shared.store.lock().index.checksums(&object.id)? else { return Ok(None) };
        let has_expected_size = file.metadata().is_ok_and(|metadata| metadata.len() == object.bytes);
        let actual_checksums = match read_result {
            Ok(checksums) if has_expected_size && checksums.digest == recorded_checksums.digest => checksums,
            mismatch_or_error => return self.discard(mismatch_or_error.err()).map(|()| None),
        };
        if !is_untouched(file) {
            // If this fails, the next open verifies the file again.
            let _ = mark_verified(file);
        }
        let inner = shared.store.lock();
        // The digests are equal, so only the block checksums are missing or wrong. Store the new ones.
        if actual_checksums != recorded_checksums {
            inner.index.set_blocks(&object.id, &actual_checksums.blocks)?;
        }
        inner.index.set_checked(&object.id, now())?;
        Ok(Some(Arc::new(actual_checksums)))
    }

    /// Removes the damaged file. `error` is set if it could not be read at all.
    fn discard(&self, error: Option<io::Error>) -> Result<(), EngineError> {
        let Self { shared, object, file } = self;
        shared.checksums.remove(&object.id);
        let why = error.map_or_else(|| "its contents have changed".to_owned(), |error| error.to_string());
        shared.store.discard(object, file, &why)
    }

    /// The checksums that reads are compared with. `None` if the file is damaged or has been evicted.
    fn checksums(&self) -> Result<Option<Arc<Checksums>>, EngineError> {
        let Self { shared, object, file } = self;
        if let Some(known) = shared.checksums.get(&object.id) {
            return Ok(Some(known));
        }
        let recorded = shared.store.lock().index.checksums(&object.id)?;
        let checksums = match recorded {
            // An earlier release recorded no block checksums, so compute them now.
            Some(recorded) if recorded.blocks.is_empty() && object.bytes > BLOCK_BYTES => {
                self.record_verification(Checksums::of_file(file, object.bytes))?
            }
            recorded => recorded.map(Arc::new),
        };
        Ok(checksums.inspect(|checksums| shared.checksums.insert(object.id.clone(), checksums.clone())))
    }
}

impl CheckedFile for OpenObject {
    fn read(&self, offset: u64, length: u64) -> Result<Bytes, EngineError> {
        let damaged = || EngineError::Io {
            op: "read",
            file: format!("a cached file in {}", self.object.tier),
            source: io::Error::new(io::ErrorKind::InvalidData, "it is damaged"),
        };
        let end = offset.saturating_add(length).min(self.object.bytes);
        if end <= offset {
            return Ok(Bytes::new());
        }
        let checksums = self.checksums()?.ok_or_else(damaged)?;
        // Checksums cover whole blocks, so read the blocks around the range and return only the range.
        let start = offset / BLOCK_BYTES * BLOCK_BYTES;
        let mut data = vec![0; (end.next_multiple_of(BLOCK_BYTES).min(self.object.bytes) - start) as usize];
        match self.file.read_exact_at(&mut data, start) {
            Ok(()) if checksums.matches(start, &data) => {
                Ok(Bytes::from(data).slice((offset - start) as usize..(end - start) as usize))
            }
            read => self.discard(read.err()).and(Err(damaged())),
        }
    }
}

/// Verifies an object in steps. After each step it sleeps for `pause(bytes read)`, which limits its rate. Returns
/// whether the object is intact, or `None` if it has been evicted.
async fn check(shared: &Arc<Shared>, object: Object, pause: fn(u64) -> Duration) -> Result<Option<bool>, EngineError> {
    let shared = shared.clone();
    let open = move || {
        let was_cached = shared.store.lock().index.tier_of(&object.id)?.is_some();
        // Claim that the file was last opened in the far future, so that its open time is not updated. A check must not
        // change the eviction order.
        let object_and_lease = shared.store.open_object(&object, i64::MAX)?;
        Ok((
            object_and_lease.map(|(file, lease)| (Arc::new(OpenObject { shared, object, file: file.into() }), lease)),
            was_cached,
        ))
    };
    let (object_and_lease, was_cached) = blocking(OP, open).await?;
    // An object that the index had but that cannot be opened counts as damaged.
    let Some((open_object, _lease)) = object_and_lease else { return Ok(was_cached.then_some(false)) };
    // Hash the file one step at a time. The hasher moves to the blocking thread and back.
    let mut hasher = Box::<Hasher>::default();
    let checksums = loop {
        let file = open_object.file.clone();
        let start = hasher.bytes_read();
        let end = (start + STEP_BYTES).min(open_object.object.bytes);
        let read_result;
        (read_result, hasher) = blocking(OP, move || Ok((hasher.read_up_to(&file, end), hasher))).await?;
        if !pause(end - start).is_zero() {
            tokio::time::sleep(pause(end - start)).await;
        }
        if read_result.is_err() || end == open_object.object.bytes {
            break read_result.map(|()| hasher.finish());
        }
    };
    blocking(OP, move || Ok(Some(open_object.record_verification(checksums)?.is_some()))).await
}

/// Examines the next page of objects after the id `after`. Returns the page's last id and the objects that are due, or
/// `None` at the end.
async fn page(shared: &Arc<Shared>, due: &Due, after: String) -> Result<Option<(String, Vec<Object>)>, EngineError> {
    let due = due.clone();
    with_index(shared, OP, move |inner| inner.index.due_for_check(&due, &after, PAGE)).await
}

/// Verifies all cached files of a dataset and stores the result, unless that was already done for `request`. Implements
/// [`crate::engine::Engine::verify`].
pub(super) async fn verify(shared: &Arc<Shared>, uid: &str, request: &str) -> Result<(), EngineError> {
    let due = Due::OfDataset(uid.to_owned());
    let owned_uid = uid.to_owned();
    let last_verification = with_index(shared, OP, move |inner| inner.index.verification(&owned_uid)).await?;
    if last_verification.is_some_and(|verification| verification.request == request) {
        return Ok(());
    }
    let mut summary = CacheVerification { request: request.to_owned(), ..CacheVerification::default() };
    let mut cursor = String::new();
    while let Some((last_id, objects)) = page(shared, &due, cursor).await? {
        cursor = last_id;
        for object in objects {
            let id = object.id.clone();
            let bytes = object.bytes;
            let Some(is_intact) = check(shared, object, |_| Duration::ZERO).await? else { continue };
            summary.files += 1;
            summary.bytes += bytes;
            if !is_intact {
                let uses = with_index(shared, OP, move |inner| inner.index.uses(&id)).await?;
                summary.add_damaged(1, uses.into_iter().find(|used| used.uid == uid).map(|used| used.path));
            }
        }
    }
    let uid = uid.to_owned();
    with_index(shared, OP, move |inner| inner.index.set_verification(&uid, Some(&summary))).await
}

/// Runs for as long as the cache exists, and verifies at a limited rate each file that has not been verified for
/// `interval`.
pub(super) async fn keep_checking(cache: Weak<Shared>, interval: Duration) {
    loop {
        tokio::time::sleep((interval / 10).clamp(Duration::from_secs(1), MAX_PAUSE)).await;
        let Some(shared) = cache.upgrade() else { return };
        if let Err(error) = check_due(&shared, interval).await {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot check the cached files");
        }
    }
}

/// Verifies, at the background rate, all objects that have not been verified for `interval`.
async fn check_due(shared: &Arc<Shared>, interval: Duration) -> Result<(), EngineError> {
    // The pause after each step keeps both the bytes and the files per second within their limits.
    let pause = |bytes: u64| {
        let pause_for_bytes = Duration::from_secs(bytes) / BACKGROUND_BYTES_PER_SECOND;
        pause_for_bytes.max(Duration::from_secs(1) / BACKGROUND_FILES_PER_SECOND)
    };
    let mut cursor = String::new();
    loop {
        let due = Due::CheckedBefore { time: now().saturating_sub_unsigned(interval.as_secs()), now: now() };
        let Some((last_id, objects)) = page(shared, &due, cursor).await? else { return Ok(()) };
        cursor = last_id;
        for object in objects {
            check(shared, object, pause).await?;
        }
    }
}
