//! Connects the pass of one copy to the cluster's nodes.

use std::sync::Arc;

use fluvial_base::reporting::causes::chain;
use fluvial_certs::identity::Identity;
use fluvial_macros::dyn_async;
use fluvial_model::protocol::desired::{Endpoint, MigrateWork};
use fluvial_proto::clients::{CopyServiceClient, RequestStream};
use fluvial_proto::v1;
use fluvial_stores::backend::limited::Limit;
use fluvial_transfer::copy::{Cluster, Order, Replies, Settings};
use futures::{StreamExt as _, stream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::reach;
use super::wire::{self, Start};
use crate::network::dial::Dialler;
use crate::peers::nodes::Nodes;
use crate::state::ledger::Secrets;

const NO_SESSION: &str = "it has no session with the cluster's agent";

pub(crate) struct CopyClient {
    nodes: Nodes,
    dialler: Dialler,
    sources: Vec<Endpoint>,
    target: Endpoint,
    secrets: Secrets,
    limit: Arc<Limit>,
}

impl CopyClient {
    /// Builds the client that spreads a copy over the cluster's nodes. Returns `None` if only this machine can do the
    /// copy.
    ///
    /// `limit` is the rate limit of this machine's reads; the nodes' reads are charged to it too.
    pub(crate) fn of(
        work: &MigrateWork,
        secrets: &Secrets,
        limit: Arc<Limit>,
        nodes: &Nodes,
        dialler: &Dialler,
    ) -> Option<Arc<dyn Cluster>> {
        if work.relay.is_some() || !reach::can_be_shared(&work.sources, &work.target) {
            return None;
        }
        let sources = work.sources.clone();
        let target = work.target.clone();
        let secrets = secrets.clone();
        Some(Arc::new(Self { nodes: nodes.clone(), dialler: dialler.clone(), sources, target, secrets, limit }))
    }
}

#[dyn_async]
impl Cluster for CopyClient {
    fn nodes(&self) -> Vec<String> {
        self.nodes.names()
    }

    /// Starts a node's part of the copy, and returns its replies to `orders`. The error says why the node cannot take
    /// part.
    async fn connect(&self, node: &str, settings: Settings, orders: mpsc::Receiver<Order>) -> Result<Replies, String> {
        let report = self.nodes.agent_report(node).ok_or(NO_SESSION)?;
        if let Some(why) = reach::obstacle(&report, self.sources.iter().chain([&self.target])) {
            return Err(why);
        }
        let identity = Identity::Node { cluster: self.nodes.cluster().to_owned(), name: node.to_owned() };
        let channel = self.dialler.channel(&report.address, &identity).map_err(|error| chain(&error))?;
        let address = report.address;
        let describe_failure = move |status: Status| format!("the call to {address} failed: {}", status.message());

        // Send the copy's description with its secrets first, and then the orders.
        let start = Start { sources: self.sources.clone(), target: self.target.clone(), settings };
        let secrets = self.secrets.0.clone().into_iter().collect();
        let start_message = v1::CopyMessage { secrets, ..wire::encode(&start).map_err(&describe_failure)? };
        let orders = tokio_stream::StreamExt::map_while(ReceiverStream::new(orders), |order| wire::encode(&order).ok());
        let request = RequestStream::new(stream::iter([start_message]).chain(orders));
        let replies = CopyServiceClient::new(channel).take_part(request).await.map_err(&describe_failure)?.into_inner();
        let nodes = self.nodes.clone();
        let node = node.to_owned();
        let decode = move |reply: Result<v1::CopyMessage, Status>| {
            // Check the session for each reply, because revoking a node ends its session but not the calls that this
            // agent has made to it.
            if !nodes.is_connected(&node) {
                return Err(NO_SESSION.to_owned());
            }
            reply.and_then(|reply| wire::decode(&reply)).map_err(&describe_failure)
        };
        Ok(replies.map(decode).boxed())
    }

    async fn charge(&self, bytes: u64) {
        self.limit.take(bytes).await;
    }
}
