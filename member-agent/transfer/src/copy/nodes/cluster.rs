//! What a pass needs from its agent to use the other nodes.

use fluvial_macros::dyn_async;
use futures::stream::BoxStream;
use tokio::sync::mpsc;

use super::messages::{Order, Reply, Settings};

/// The stream of a node's replies. An error says why the connection ended.
pub type Replies = BoxStream<'static, Result<Reply, String>>;

/// The nodes that may take part in one copy.
#[dyn_async]
pub trait Cluster: Send + Sync + 'static {
    /// The names of the cluster's other nodes that are connected now.
    fn nodes(&self) -> Vec<String>;

    /// Asks a node to open the copy's sources and target, and to [`work`](crate::copy::work) on `orders`. The error
    /// says why the node cannot.
    async fn connect(&self, node: &str, settings: Settings, orders: mpsc::Receiver<Order>) -> Result<Replies, String>;

    /// Waits until the copy's bandwidth limit allows a node to read `bytes` more.
    async fn charge(&self, bytes: u64);
}
