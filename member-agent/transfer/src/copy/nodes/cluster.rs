//! What a pass needs from its agent to use the other nodes.

use async_trait::async_trait;
use futures::stream::BoxStream;
use tokio::sync::mpsc;

use super::messages::{Order, Reply, Settings};

/// What a node says, or why it can no longer be heard.
pub type Replies = BoxStream<'static, Result<Reply, String>>;

/// The nodes that may take part in one copy.
#[async_trait]
pub trait Cluster: Send + Sync + 'static {
    /// The names of the other nodes that are there now.
    fn nodes(&self) -> Vec<String>;

    /// Has a node open the copy's ends and [`work`](crate::copy::work) on `orders`. The error says why it cannot.
    async fn connect(&self, node: &str, settings: Settings, orders: mpsc::Receiver<Order>) -> Result<Replies, String>;

    /// Waits until the copy's bandwidth lease allows a node to read `bytes`.
    async fn charge(&self, bytes: u64);
}
