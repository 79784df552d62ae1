//! Broadcasts Secret changes to all sessions from a single watch.

use std::sync::Arc;
use std::time::Duration;

use fluvial_kinds::kinds::core::Secret;
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::{Store, StoreError};
use futures::future::BoxFuture;
use tokio::sync::broadcast;

/// How many Secret changes are buffered for each session. A session that falls further behind resends every assignment
/// that uses a Secret.
const LAG: usize = 256;
/// Delay before retrying after a store error.
const RETRY: Duration = Duration::from_millis(500);

/// The key of a changed Secret, or `None` if changes may have been missed.
pub(super) type Change = Option<Arc<str>>;

/// A stream of changed Secrets; clones share it.
#[derive(Debug, Clone)]
pub struct SecretChanges {
    sender: broadcast::Sender<Change>,
}

impl Default for SecretChanges {
    fn default() -> Self {
        Self { sender: broadcast::channel(LAG).0 }
    }
}

impl SecretChanges {
    pub(super) fn subscribe(&self) -> broadcast::Receiver<Change> {
        self.sender.subscribe()
    }

    /// Watches the store forever.
    pub fn run(self, store: Arc<dyn Store>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                if let Err(error) = self.follow(&*store).await {
                    tracing::debug!(%error, "failed to watch the secrets");
                }
                tokio::time::sleep(RETRY).await;
            }
        })
    }

    /// Broadcasts the store key of every changed Secret, until the watch fails.
    async fn follow(&self, store: &dyn Store) -> Result<(), StoreError> {
        let mut watch = store.watch(&Secret::INFO.prefix(), store.revision()).await?;
        // `None` signals that changes before the watch began may have been missed. Sending fails only if there is no
        // session, which is harmless.
        let _ = self.sender.send(None);
        loop {
            for event in watch.next().await? {
                let _ = self.sender.send(Some(event.key.as_str().into()));
            }
        }
    }
}
