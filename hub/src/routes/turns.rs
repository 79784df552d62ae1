//! Lets the commands of each namespace take turns, without holding up those of other namespaces.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};

use fluvial_base::helpers::poison::Locked as _;
use tokio::sync::OwnedMutexGuard;

#[derive(Default)]
pub(crate) struct NamespaceTurns(Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl NamespaceTurns {
    /// Waits for the namespace's turn, which ends when the guard is dropped.
    pub(crate) async fn take(&self, namespace: &str) -> OwnedMutexGuard<()> {
        self.queue_of(namespace).lock_owned().await
    }

    /// The namespace's lock, created on demand. Locks that nobody holds or awaits are forgotten.
    fn queue_of(&self, namespace: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut queues = self.0.locked();
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = queues.get(namespace).and_then(Weak::upgrade).unwrap_or_default();
        queues.insert(namespace.to_owned(), Arc::downgrade(&queue));
        queue
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_command_holds_up_only_its_own_namespace() {
        let turns = NamespaceTurns::default();
        let slow = turns.take("a").now_or_never().unwrap();
        assert!(turns.take("b").now_or_never().is_some());
        assert!(turns.take("a").now_or_never().is_none());
        drop(slow);
        assert!(turns.take("a").now_or_never().is_some());
    }
}
