//! A node's side of a shared copy: opens the sources and the target, and copies for as long as the call from the
//! cluster's agent lasts.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::reporting::causes::chain;
use fluvial_proto::services::ResponseStream;
use fluvial_proto::v1;
use fluvial_proto::v1::copy_service_server::CopyService;
use fluvial_stores::access::context::TransferContext;
use fluvial_stores::access::location::SourceMount;
use fluvial_transfer::copy::{MESSAGE_QUEUE, NodeJob, Reply, work};
use futures::StreamExt as _;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::reach;
use super::wire::{self, Start};
use crate::state::ledger::Secrets;
use crate::state::locate;
use crate::state::memory::{COPIES, MemoryLimit};

/// How long a call waits for its first message, and how long it waits for another copy to end and free its memory.
const START_LIMIT: Duration = Duration::from_secs(10);

pub(crate) struct CopyServer {
    /// One permit for each copy that this machine has memory for.
    copies: Arc<Semaphore>,
    memory: MemoryLimit,
    context: TransferContext,
}

impl CopyServer {
    pub(crate) fn new(memory: MemoryLimit, context: TransferContext) -> Self {
        Self { copies: Arc::new(Semaphore::new(COPIES)), memory, context }
    }

    /// Opens the sources and the target of a copy on this node. Refuses a copy that may not be spread over nodes.
    fn open(&self, Start { sources, target, settings }: Start, secrets: &Secrets) -> Result<NodeJob, String> {
        if !reach::can_be_shared(&sources, &target) {
            return Err("a node copies only from servers to object stores".to_owned());
        }
        let sources = locate::mounts(&sources, secrets, &self.context).map_err(|error| chain(&error))?;
        let sources = sources.iter().map(SourceMount::open).collect::<Result<_, _>>().map_err(|error| chain(&error))?;
        let target = locate::location(&target, secrets, &self.context).map_err(|error| chain(&error))?;
        let target = target.open().map_err(|error| chain(&error))?;
        Ok(NodeJob { sources, target, settings, memory: self.memory.bytes_per_copy() })
    }
}

#[tonic::async_trait]
impl CopyService for CopyServer {
    type TakePartStream = ResponseStream<v1::CopyMessage>;

    /// Works on a copy for the cluster's agent. The first message describes the copy, and the later ones are orders.
    async fn take_part(
        &self,
        request: Request<Streaming<v1::CopyMessage>>,
    ) -> Result<Response<Self::TakePartStream>, Status> {
        let mut messages = request.into_inner();
        let Ok(Ok(Some(first_message))) = timeout(START_LIMIT, messages.message()).await else {
            return Err(Status::invalid_argument("the first message must describe the copy"));
        };
        let start = wire::decode(&first_message)?;
        let Ok(Ok(permit)) = timeout(START_LIMIT, self.copies.clone().acquire_owned()).await else {
            return Err(Status::resource_exhausted(format!("the node works on {COPIES} other copies")));
        };
        let (reply_sender, reply_receiver) = mpsc::channel(MESSAGE_QUEUE);
        match self.open(start, &Secrets(first_message.secrets.into_iter().collect())) {
            Ok(job) => {
                let orders = tokio_stream::StreamExt::map_while(messages, |order| wire::decode(&order.ok()?).ok());
                let work = work(job, orders.boxed(), reply_sender);
                // The work runs in a task of its own, so that it can finish its writes after the call has ended.
                fluvial_runtime::spawn(async move {
                    work.await;
                    drop(permit);
                });
            }
            Err(why) => _ = reply_sender.try_send(Reply::Unable(why)),
        }
        Ok(Response::new(ReceiverStream::new(reply_receiver).map(|reply| wire::encode(&reply)).boxed()))
    }
}
