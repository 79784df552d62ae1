//! The modes of the source's and the target's top directory, which no listing has.

use std::sync::{Arc, OnceLock};

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::StorageBackend;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use tokio::sync::OnceCell;

use crate::records::listing::top_mode;

/// Caches the modes of the source's and the target's top directory. Errors are not cached, and clones share the cache.
#[derive(Clone, Default)]
pub(crate) struct TopModes {
    source: Arc<OnceCell<Option<u32>>>,
    target: Arc<OnceCell<Option<u32>>>,
    /// The mode that the target's top directory gets at the end, if this run has created it with more rights.
    pub(crate) deferred: Arc<OnceLock<u32>>,
}

impl TopModes {
    /// Returns the mode of the source's top directory, or `None` if it has none. The answer is cached.
    pub(crate) async fn of_source(&self, sources: &[OpenMount]) -> Result<Option<u32>, TransferError> {
        self.source.get_or_try_init(|| top_mode(sources)).await.copied()
    }

    /// Returns the mode of the target's top directory, or `None` if it has none. The answer is cached.
    pub(crate) async fn of_target(&self, target: &dyn StorageBackend) -> Result<Option<u32>, TransferError> {
        let top = RelativePath::root();
        self.target.get_or_try_init(|| target.directory_mode(&top)).await.copied()
    }
}
