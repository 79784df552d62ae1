//! ② Why the file index could not be updated.

use thiserror::Error;

use super::index::FORMAT;

#[derive(Debug, Error)]
pub(super) enum IndexError {
    #[error(transparent)]
    Database(#[from] rusqlite::Error),
    #[error("using the file of the index")]
    File(#[from] std::io::Error),
    #[error("it has format {0}, and this release writes format {FORMAT}")]
    Format(i64),
    #[error("the disk has no room to remove deleted datasets from it")]
    NoRoomToShrink,
    #[error("long queries keep its write-ahead log from being emptied")]
    HeldByReaders,
    #[error("the hub is stopping")]
    Stopped,
}
