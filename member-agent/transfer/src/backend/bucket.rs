//! What only an object store can be asked: to restore archived objects, and what it keeps besides objects.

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
}

#[async_trait]
pub trait Bucket: Send + Sync {
    /// Has an archived object made readable, for `days` where that is temporary. Call it again to learn the state.
    async fn restore(&self, path: &RelativePath, tier: RestoreTier, days: u32) -> Result<Restore, TransferError>;

    /// `None` unless the location is a whole bucket. A question that the store refuses leaves its answer unknown.
    async fn settings(&self) -> Result<Option<BucketSettings>, TransferError>;
}
