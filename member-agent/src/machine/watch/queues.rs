//! Turns the messages of SQS queues into paths.
//!
//! A queue delivers each message to only one reader. So the source that receives a message passes it to all sources in
//! this process that read the same queue with the same identity. A message that concerns none of them is left in the
//! queue for other agents. In a FIFO queue it is deleted anyway, because it would hold up the later messages.

use std::sync::{Arc, Mutex, MutexGuard, Weak};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_model::datasets::notification::{changed_objects, paths_in};
use fluvial_model::protocol::desired::Endpoint;
use fluvial_stores::access::sqs::{Message, Queue, QueueError};

use super::inbox::Inbox;

/// A message that has been delivered this often is assumed to concern no agent, and is deleted.
const MAX_DELIVERIES: u32 = 10;

/// A dataset's source that receives the change notifications of its queue until it is dropped.
pub(crate) struct Subscriber {
    queue: Queue,
    source: Endpoint,
    inbox: Arc<Inbox>,
}

fn subscribers() -> MutexGuard<'static, Vec<Weak<Subscriber>>> {
    static ALL: Mutex<Vec<Weak<Subscriber>>> = Mutex::new(Vec::new());
    ALL.locked()
}

impl Subscriber {
    pub(crate) fn new(queue: Queue, source: Endpoint, inbox: Arc<Inbox>) -> Arc<Self> {
        let subscriber = Arc::new(Self { queue, source, inbox });
        let mut all_subscribers = subscribers();
        all_subscribers.retain(|other| other.strong_count() > 0);
        all_subscribers.push(Arc::downgrade(&subscriber));
        subscriber
    }

    /// Receives one batch of messages, passes their paths to the sources that they concern, and deletes the messages
    /// that are done with. Returns whether there were any messages.
    pub(crate) async fn pull(&self, wait_seconds: u64) -> Result<bool, QueueError> {
        let mut messages = self.queue.receive(wait_seconds).await?;
        let has_any = !messages.is_empty();
        // Hand out each message, and select those to delete: the ones that were fully handed out, the ones that no
        // agent seems to want, and all of a FIFO queue, where a message that stays would hold up the later ones.
        messages
            .retain(|message| self.hand_out(message) || message.deliveries >= MAX_DELIVERIES || self.queue.is_fifo());
        self.queue.delete(&messages).await.map(|()| has_any)
    }

    /// Passes a message's paths to the sources that they belong to. Returns whether every object in the message belongs
    /// to a source in this process.
    fn hand_out(&self, message: &Message) -> bool {
        let objects = serde_json::from_str(&message.body).ok().and_then(|body| changed_objects(&body).ok());
        let Some(objects) = objects else {
            if message.deliveries == 1 {
                tracing::warn!(source = %self.source.uri, "its queue has a message that is no S3 notification");
            }
            return false;
        };
        let queue_subscribers: Vec<_> = subscribers()
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|subscriber| subscriber.queue.is_same(&self.queue))
            .collect();
        let mut all_have_sources = true;
        for object in objects.chunks(1) {
            let mut has_source = false;
            for subscriber in &queue_subscribers {
                for path in paths_in(&subscriber.source.uri, &subscriber.source.path, object) {
                    let is_unfinished = false;
                    subscriber.inbox.add(path, is_unfinished);
                    has_source = true;
                }
            }
            all_have_sources &= has_source;
        }
        all_have_sources
    }
}
