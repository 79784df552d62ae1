//! The registry of this hub's sessions, through which requests reach agents.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_proto::v1;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// How long an agent may take to answer.
pub const ASK_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum requests that wait to be sent to one agent. They are boxed to save memory, because every channel
/// preallocates 32 slots.
const MAX_QUEUED_REQUESTS: usize = 16;

/// Why a request to an agent failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AskError {
    #[error("cluster \"{cluster}\" has no session at this hub")]
    NotHere { cluster: String },
    #[error("the session of cluster \"{cluster}\" ended before its agent answered")]
    Gone { cluster: String },
    #[error("the agent of cluster \"{cluster}\" did not answer within {ASK_TIMEOUT:?}")]
    Timeout { cluster: String },
}

/// A request to an agent, with its reply channel.
pub(crate) struct AgentRequest {
    pub(crate) ask: v1::Ask,
    pub(crate) answer: oneshot::Sender<v1::AskReply>,
}

struct Live {
    number: u64,
    instance: String,
    questions: mpsc::Sender<Box<AgentRequest>>,
    replaced: CancellationToken,
}

#[derive(Default)]
struct Table {
    live: HashMap<String, Live>,
    last: u64,
}

/// The live sessions by cluster.
#[derive(Default)]
pub struct Registry {
    table: Mutex<Table>,
}

/// A session's registry entry, removed on drop.
pub(crate) struct SessionEntry {
    registry: Arc<Registry>,
    cluster: String,
    number: u64,
    pub(crate) questions: mpsc::Receiver<Box<AgentRequest>>,
    /// Cancelled when a newer session of the same agent replaces this one.
    pub(crate) replaced: CancellationToken,
}

impl Drop for SessionEntry {
    /// Unregisters the session, unless a newer session of the cluster has already replaced it.
    fn drop(&mut self) {
        let mut table = self.registry.table();
        if table.live.get(&self.cluster).is_some_and(|live| live.number == self.number) {
            table.live.remove(&self.cluster);
        }
    }
}

impl Registry {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.locked()
    }

    /// Registers a session, replacing any older session of the cluster: an agent may reconnect before the hub notices
    /// that its old connection is dead.
    pub(crate) fn enter(self: &Arc<Self>, cluster: &str, instance: &str) -> SessionEntry {
        let (sender, questions) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let replaced = CancellationToken::new();
        let mut table = self.table();
        table.last += 1;
        let number = table.last;
        let live = Live { number, instance: instance.to_owned(), questions: sender, replaced: replaced.clone() };
        if let Some(old) = table.live.insert(cluster.to_owned(), live) {
            old.replaced.cancel();
        }
        SessionEntry { registry: self.clone(), cluster: cluster.to_owned(), number, questions, replaced }
    }

    /// The instance id of the cluster's agent, if that agent has a session at this hub.
    pub fn instance(&self, cluster: &str) -> Option<String> {
        self.table().live.get(cluster).map(|live| live.instance.clone())
    }

    /// How many clusters have a session here.
    pub fn sessions(&self) -> usize {
        self.table().live.len()
    }

    /// The clusters with a session here.
    pub fn clusters(&self) -> Vec<String> {
        self.table().live.keys().cloned().collect()
    }

    /// Sends a request to the agent of `cluster` over its session at this hub, and waits for the reply.
    ///
    /// # Errors
    /// If the agent has no session at this hub, or does not answer in time.
    pub async fn ask(&self, cluster: &str, ask: v1::Ask) -> Result<v1::AskReply, AskError> {
        let name = || cluster.to_owned();
        let questions = self.table().live.get(cluster).map(|live| live.questions.clone());
        let questions = questions.ok_or_else(|| AskError::NotHere { cluster: name() })?;
        let (answer, answered) = oneshot::channel();
        let asking = async {
            questions
                .send(Box::new(AgentRequest { ask, answer }))
                .await
                .map_err(|_| AskError::Gone { cluster: name() })?;
            answered.await.map_err(|_| AskError::Gone { cluster: name() })
        };
        tokio::time::timeout(ASK_TIMEOUT, asking).await.unwrap_or_else(|_| Err(AskError::Timeout { cluster: name() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn newer_session_replaces_the_older_and_survives_its_drop() {
        let registry = Arc::new(Registry::default());
        let old = registry.enter("a", "one");
        let mut new = registry.enter("a", "one");
        assert!(old.replaced.is_cancelled());
        drop(old);
        assert_eq!(registry.instance("a").as_deref(), Some("one"));
        let answering = async {
            let question = new.questions.recv().await.unwrap();
            question.answer.send(v1::AskReply { id: question.ask.id, ..Default::default() }).unwrap();
        };
        let (answer, ()) = tokio::join!(registry.ask("a", v1::Ask { id: 7, question: None }), answering);
        assert_eq!(answer.unwrap().id, 7);
        drop(new);
        let gone = registry.ask("a", v1::Ask::default()).await;
        assert_eq!(gone, Err(AskError::NotHere { cluster: "a".into() }));
    }

    #[tokio::test]
    async fn request_fails_immediately_when_the_session_ends() {
        let registry = Arc::new(Registry::default());
        let entry = registry.enter("a", "one");
        let ending = async move { drop(entry) };
        let (answer, ()) = tokio::join!(registry.ask("a", v1::Ask::default()), ending);
        assert_eq!(answer, Err(AskError::Gone { cluster: "a".into() }));
    }
}
