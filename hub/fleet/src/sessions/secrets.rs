//! Broadcasts Secret changes to all sessions from a single watch.

use std::sync::Arc;
use std::time::Duration;

use fluvial_model::kinds::Secret;
use fluvial_model::resource::Resource as _;
use fluvial_raft::{Store, StoreError};
use futures::future::BoxFuture;
use tokio::sync::broadcast;

/// Broadcast capacity. A session that lags further rereads all its Secrets.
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

    async fn follow(&self, store: &dyn Store) -> Result<(), StoreError> {
        let mut watch = store.watch(&Secret::INFO.prefix(), store.revision()).await?;
        // Changes before the watch started were missed. Having no receivers is not an error.
        let _ = self.sender.send(None);
        loop {
            for event in watch.next().await? {
                let _ = self.sender.send(Some(event.key.as_str().into()));
            }
        }
    }
}
