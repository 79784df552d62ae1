//! Tracks in-flight writes to a target that outlive their caller.
//!
//! A file system call or a fully sent upload takes effect even if its copy was dropped. Such calls therefore run to
//! completion, and the target's next user waits for them, so nothing appears in a tree after it was removed or found
//! empty. Requests from a crashed process are not tracked.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use tokio::task::JoinError;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::access::context::TransferContext;
use crate::error::TransferError;

/// How long to wait for in-flight calls before failing with a retryable error: enough for one part on a slow disk or
/// link.
const LIMIT: Duration = Duration::from_secs(60);

/// Per-target trackers by name, alive while the target is open or has calls in flight.
#[derive(Default)]
struct Targets(Mutex<HashMap<String, Weak<TaskTracker>>>);

/// The in-flight calls on one target.
#[derive(Clone, Default)]
pub struct Calls(Arc<TaskTracker>);

/// Counts a call as in flight until dropped.
pub struct Call {
    _counted: TaskTrackerToken,
    _known: Calls,
}

impl Calls {
    /// Returns the tracker shared by all backends with this name and this context.
    pub fn of(target: &str, context: &TransferContext) -> Self {
        let state = context.state::<Targets>();
        let mut targets = state.0.locked();
        targets.retain(|_, calls| calls.strong_count() > 0);
        let calls = Self(targets.get(target).and_then(Weak::upgrade).unwrap_or_default());
        targets.insert(target.to_owned(), Arc::downgrade(&calls.0));
        calls
    }

    /// Counts a new call as in flight until the returned guard is dropped.
    pub fn begin(&self) -> Call {
        Call { _counted: self.0.token(), _known: self.clone() }
    }

    /// Runs a call to completion even if the caller is dropped. Returns `None` on runtime shutdown.
    pub(super) async fn finish<T: Send + 'static>(&self, call: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let under_way = self.begin();
        joined(fluvial_runtime::spawn(async move {
            let done = call.await;
            drop(under_way);
            done
        }))
        .await
    }

    /// Waits until no calls to this target are in flight. `backend` names the target in the error.
    ///
    /// # Errors
    /// A retryable error on timeout.
    pub(super) async fn ended(&self, backend: &str) -> Result<(), TransferError> {
        // Closing lets `wait` return once the tracker is empty. New calls can still start.
        self.0.close();
        tokio::time::timeout(LIMIT, self.0.wait()).await.map_err(|_| TransferError::Unreachable {
            op: "stat",
            backend: backend.to_owned(),
            why: "it is still busy with requests from an earlier copy".to_owned(),
        })
    }
}

/// Joins a task, propagating panics. Returns `None` on runtime shutdown.
pub(super) async fn joined<T>(task: impl Future<Output = Result<T, JoinError>>) -> Option<T> {
    match task.await {
        Ok(done) => Some(done),
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn abandoned_call_completes_before_the_next_user_proceeds() {
        let context = TransferContext::default();
        let (end, ended) = oneshot::channel::<()>();
        let mut call = Box::pin(async { Calls::of("a", &context).finish(ended).await });
        assert!(futures::poll!(&mut call).is_pending());
        drop(call);
        Calls::of("b", &context).ended("b").await.unwrap();
        let busy = Calls::of("a", &context).ended("a").await.unwrap_err();
        assert!(busy.is_transient() && busy.to_string().contains("still busy"), "{busy}");
        let calls = Calls::of("a", &context);
        let next = tokio::spawn(async move { calls.ended("a").await });
        tokio::task::yield_now().await;
        assert!(!next.is_finished());
        end.send(()).unwrap();
        next.await.unwrap().unwrap();
    }
}
