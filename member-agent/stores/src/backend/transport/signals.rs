//! Passes observations that a backend makes during a call, such as throttling, up to the flow control of the caller.
//!
//! The listener is task-local, so signals pass through every wrapper of a backend. Without one they are dropped.

use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Clone, Copy)]
pub enum Signal {
    /// The store has asked for fewer requests. The call waits and tries again.
    Throttled,
    /// A request has failed for a reason that may be overload, and is tried again.
    Failed,
    /// One request to a store succeeded in this time.
    Answered(Duration),
    /// The call has waited this long for a bandwidth limit.
    Limited(Duration),
    /// A read is still waiting for a bandwidth limit, and not only for a moment.
    Held,
}

tokio::task_local! {
    static LISTENER: Arc<dyn Fn(Signal) + Send + Sync>;
}

/// Passes a signal to the listener of the current task. Without a listener, it is dropped.
pub fn send(signal: Signal) {
    let _ = LISTENER.try_with(|listener| listener(signal));
}

/// Wraps `call`, so that `listener` receives the signals that are sent while it runs.
pub fn listen<F: Future>(
    listener: impl Fn(Signal) + Send + Sync + 'static,
    call: F,
) -> impl Future<Output = F::Output> {
    LISTENER.scope(Arc::new(listener), call)
}
