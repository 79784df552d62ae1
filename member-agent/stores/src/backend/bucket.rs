//! The calls that only object stores support: restoring from archives, storage classes, tags and bucket settings.

use fluvial_base::copies::archive::{BucketSettings, RestoreTier};
use fluvial_base::manifest::path::RelativePath;
use fluvial_macros::dyn_async;

use super::attributes::Attributes;
use crate::error::TransferError;

/// How far the restore of an object has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restore {
    /// This call has started the restore.
    Requested,
    InProgress,
    /// The object is restored, or was not archived.
    Readable,
    /// The object was restored earlier and has been archived again. No new restore was requested.
    ArchivedAgain,
}

#[dyn_async]
pub trait Bucket: Send + Sync {
    /// Creates the bucket with the store's default settings.
    async fn create(&self) -> Result<(), TransferError>;

    /// Asks the store to make an archived object readable, for `days` if restores are temporary there. Call it again to
    /// learn the state.
    async fn restore(&self, path: &RelativePath, tier: RestoreTier, days: u32) -> Result<Restore, TransferError>;

    /// Like [`Self::restore`], for an object whose restore the same copy pass has already requested.
    async fn restore_again(&self, path: &RelativePath, tier: RestoreTier, days: u32) -> Result<Restore, TransferError>;

    /// Fails if new objects would be archived although they must be read back for verification, because archived
    /// objects cannot be read. This may write and delete a test object.
    async fn check_storage_class(&self, always_reads_back: bool) -> Result<(), TransferError>;

    /// What the location's option `headers` sets on the files that a copy writes.
    fn file_headers(&self) -> Option<&Attributes>;

    /// Whether the store has kept any of the tags with which an object was written.
    async fn has_tags(&self, path: &RelativePath) -> Result<bool, TransferError>;

    /// Whether the answer to a read tells the object's size, time and version, so that no lookup is needed.
    fn describes_reads(&self) -> bool;

    /// The size of the objects listed so far whose storage class has a fee for reading.
    fn charged_bytes(&self) -> u64;

    /// The bucket's settings, and the old versions below the prefix. A setting that the store refuses to show stays
    /// unknown.
    async fn settings(&self) -> BucketSettings;
}
