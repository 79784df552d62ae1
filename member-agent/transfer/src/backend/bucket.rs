//! What only an object store can be asked: about archives and storage classes, and what it keeps besides objects.

use async_trait::async_trait;
use fluvial_base::archive::{BucketSettings, RestoreTier};
use fluvial_base::manifest::RelativePath;

use crate::TransferError;

/// How far the restore of an object has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restore {
    /// This call has started it.
    Requested,
    InProgress,
    /// The object is restored, or was not archived.
    Readable,
    /// It was restored and has been archived again, and nothing was requested.
    ArchivedAgain,
}

#[async_trait]
pub trait Bucket: Send + Sync {
    /// Has an archived object made readable, for `days` where that is temporary. Call it again to learn the state.
    async fn restore(&self, path: &RelativePath, tier: RestoreTier, days: u32) -> Result<Restore, TransferError>;

    /// [`Self::restore`] for an object that the same pass has asked for before.
    async fn restore_again(&self, path: &RelativePath, tier: RestoreTier, days: u32) -> Result<Restore, TransferError>;

    /// Fails if new objects would go into an archive from which they have to be read back. This may write and delete a probe.
    async fn check_storage_class(&self, always_reads_back: bool) -> Result<(), TransferError>;

    /// Whether the store has kept any of the tags with which an object was written.
    async fn has_tags(&self, path: &RelativePath) -> Result<bool, TransferError>;

    /// The size of the objects listed so far whose storage class has a fee for reading.
    fn charged_bytes(&self) -> u64;

    /// `None` unless the location is a whole bucket. A question that the store refuses leaves its answer unknown.
    async fn settings(&self) -> Result<Option<BucketSettings>, TransferError>;
}
