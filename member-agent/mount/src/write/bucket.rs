//! The state that a bucket's write target shares with its open files: the connection to the store, and the attributes
//! that were seen there.

use std::io;
use std::sync::{Arc, Mutex, RwLock};
use std::time::{Duration, Instant, SystemTime};

use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use fluvial_base::manifest::File as FileEntry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::owner::Owner;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::objects::live::MAX_SERVER_SIDE_COPY_BYTES;
use fluvial_stores::backend::uploads::UNRECORDED_COPY;
use fluvial_stores::backend::{Found, Tag};
use fluvial_stores::error::TransferError;
use nix::libc;
use quick_cache::unsync::Cache;
use tokio::runtime::Handle;

use crate::files::{ObjectCache, SOURCE_TIMEOUT};
use crate::write::backend::errno;
use crate::write::staging::Staging;
use crate::write::upload_records::{Unfinished, UploadRecord, UploadRecords};

/// How long the attributes of an object are used without asking the store again.
const ATTR_CACHE_TTL: Duration = Duration::from_secs(1);
/// Attribute cache capacity, at about 300 bytes per file.
const ATTR_CACHE_CAPACITY: usize = 20_000;
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The settings with which a mount uses a bucket as a write target.
pub struct Settings {
    /// The write target's index within the mount.
    pub index: usize,
    /// The write target's path in the dataset.
    pub path: RelativePath,
    /// The owner that all entries show, since buckets store none.
    pub owner: Owner,
    /// The mode that the top directory shows, unless it is the default.
    pub top_mode: Option<u32>,
    /// Where the mount stages files.
    pub staging: Staging,
    /// Where the mount records its unfinished uploads.
    pub uploads: Arc<UploadRecords>,
    /// The agent's cache, from which unchanged objects are read instead of from the bucket.
    pub cache: Arc<dyn ObjectCache>,
}

pub(super) struct Bucket {
    pub settings: Settings,
    pub runtime: Handle,
    /// Replaced when the credentials change.
    store: RwLock<Arc<Objects>>,
    /// The attribute cache. For each path, it holds the time of the request and the store's answer. After this mount
    /// has changed the path, it holds the time of the change and `None`.
    seen: Mutex<Cache<RelativePath, (Instant, Option<Found>)>>,
}

impl Bucket {
    pub fn new(store: Objects, settings: Settings, runtime: Handle) -> Self {
        let seen = Mutex::new(Cache::new(ATTR_CACHE_CAPACITY));
        Self { settings, runtime, store: RwLock::new(Arc::new(store)), seen }
    }

    pub fn set_store(&self, store: Objects) {
        *self.store.write().ignore_poison() = Arc::new(store);
    }

    pub fn store(&self) -> Arc<Objects> {
        self.store.read().ignore_poison().clone()
    }

    /// Blocks until a call to the store completes. During an outage, the call is repeated for [`SOURCE_TIMEOUT`].
    pub fn call<T>(&self, call: impl AsyncFnMut(&Arc<Objects>) -> Result<T, TransferError>) -> io::Result<T> {
        self.runtime.block_on(self.with_retries(call))
    }

    /// Runs a call to the store. During an outage, it is retried with backoff for up to `SOURCE_TIMEOUT` after the
    /// first failure.
    pub async fn with_retries<T>(
        &self,
        mut call: impl AsyncFnMut(&Arc<Objects>) -> Result<T, TransferError>,
    ) -> io::Result<T> {
        let mut backoff = Backoff::new(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY);
        let mut failing_since: Option<Instant> = None;
        loop {
            match call(&self.store()).await {
                Err(error) if is_outage(&error) && failing_since.is_none() => {
                    let error = &error as &dyn std::error::Error;
                    tracing::warn!(error, "a call waits for the source, for up to {SOURCE_TIMEOUT:?}");
                    failing_since = Some(Instant::now());
                }
                Err(error) if failing_since.is_some_and(|since| should_retry(&error, since.elapsed())) => {}
                outcome => return outcome.map_err(|error| to_io_error(&error)),
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Records a multipart upload on disk, so that the next mount process can abort it after a crash.
    pub fn record_upload(&self, path: &RelativePath, id: &str) -> io::Result<UploadRecord> {
        let upload = Unfinished { target: self.settings.index, path: path.to_string(), upload: id.to_owned() };
        self.settings.uploads.record(&upload)
    }

    /// Has the store copy the object with this tag and size, and returns the copy's tag. If given, `entry` replaces its
    /// mode and time. Fails with `ESTALE` if `from` has another object by now.
    pub async fn copy(
        &self,
        from: &RelativePath,
        (tag, size): (&Tag, u64),
        to: &RelativePath,
        entry: Option<&FileEntry>,
    ) -> io::Result<Tag> {
        let is_multipart = size > MAX_SERVER_SIDE_COPY_BYTES;
        let _record = is_multipart.then(|| self.record_upload(to, UNRECORDED_COPY)).transpose()?;
        Box::pin(self.with_retries(async |store| store.copy(from, tag, to, entry).await)).await
    }

    /// The store's answer about a path, if it was requested less than `ATTR_CACHE_TTL` ago.
    pub fn seen(&self, path: &RelativePath) -> Option<Found> {
        let seen = self.seen.locked();
        seen.get(path).filter(|(asked, _)| asked.elapsed() < ATTR_CACHE_TTL)?.1.clone()
    }

    /// Remembers the answer to a request that was sent at `asked`, unless something newer is known.
    pub fn remember(&self, path: &RelativePath, asked: Instant, found: Option<Found>) {
        let mut seen = self.seen.locked();
        if seen.peek(path).is_none_or(|(known, _)| *known <= asked) {
            seen.insert(path.clone(), (asked, found));
        }
    }

    /// Invalidates the cached attributes of a path that has been changed. Answers to earlier requests that arrive later
    /// are discarded too.
    pub fn forget(&self, path: &RelativePath) {
        self.remember(path, Instant::now(), None);
    }
}

/// Whether an error means that the store is unavailable for now. A changed object or a local I/O error does not.
fn is_outage(error: &TransferError) -> bool {
    use TransferError::{Changed, Io, SourceChanged};
    error.is_transient() && !matches!(error, Changed { .. } | SourceChanged { .. } | Io { .. })
}

/// Whether a call that has been failing for this long is sent again after `error`.
fn should_retry(error: &TransferError, failing_for: Duration) -> bool {
    is_outage(error) && failing_for < SOURCE_TIMEOUT
}

/// Maps a store error to an errno.
fn to_io_error(error: &TransferError) -> io::Error {
    let number = match error {
        TransferError::NotFound { .. } => return errno(libc::ENOENT),
        TransferError::CredentialsRefused { .. } | TransferError::Denied { .. } | TransferError::Refused { .. } => {
            libc::EACCES
        }
        TransferError::ReadOnly { .. } => libc::EROFS,
        TransferError::NoSpace { .. } => libc::ENOSPC,
        TransferError::Changed { .. } => libc::ESTALE,
        TransferError::Io { source, .. } => source.raw_os_error().unwrap_or(libc::EIO),
        _ => libc::EIO,
    };
    tracing::warn!(error = error as &dyn std::error::Error, "the source rejected a request");
    errno(number)
}

/// Converts a time to Unix nanoseconds, as manifests store it.
pub(super) fn nanoseconds(time: SystemTime) -> i64 {
    let nanoseconds = |since: Duration| i64::try_from(since.as_nanos()).unwrap_or(i64::MAX);
    match time.duration_since(SystemTime::UNIX_EPOCH) {
        Ok(since) => nanoseconds(since),
        Err(before) => -nanoseconds(before.duration()),
    }
}

/// Converts Unix nanoseconds to a time.
pub(super) fn system_time(nanoseconds: i64) -> SystemTime {
    let distance = Duration::from_nanos(nanoseconds.unsigned_abs());
    if nanoseconds < 0 { SystemTime::UNIX_EPOCH - distance } else { SystemTime::UNIX_EPOCH + distance }
}

#[cfg(test)]
mod tests {
    use super::*;

    // While a bucket answers with server errors, calls wait. After five minutes, they fail with EIO.
    #[test]
    fn a_call_is_repeated_for_five_minutes_of_an_outage_and_then_fails_with_eio() {
        let outage = TransferError::Unreachable { op: "write", backend: "a store".to_owned(), why: String::new() };
        assert!(should_retry(&outage, Duration::from_secs(299)));
        assert!(!should_retry(&outage, Duration::from_secs(300)));
        assert_eq!(to_io_error(&outage).raw_os_error(), Some(libc::EIO));

        let full = TransferError::NoSpace { op: "write", backend: "a store".to_owned(), path: String::new() };
        assert!(!should_retry(&full, Duration::ZERO));
    }
}
