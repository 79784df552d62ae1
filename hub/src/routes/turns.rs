//! Lets the commands of each namespace take turns, without holding up those of other namespaces.

use fluvial_runtime::InUse;
use tokio::sync::{Mutex, OwnedMutexGuard};

#[derive(Default)]
pub(crate) struct NamespaceTurns(InUse<Mutex<()>>);

impl NamespaceTurns {
    /// Waits for the namespace's turn, which ends when the guard is dropped.
    pub(crate) async fn take(&self, namespace: &str) -> OwnedMutexGuard<()> {
        self.0.get(namespace, Mutex::default).lock_owned().await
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
