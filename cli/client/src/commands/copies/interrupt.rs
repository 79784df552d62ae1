//! Listens for Ctrl-C and other shutdown signals while a command starts an operation that belongs to it, and waits.

use std::time::Duration;

use anyhow::Result;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};

use crate::signals;

/// How long a command still waits for the hub's answer after Ctrl-C. The answer has the name of the new operation,
/// which is needed to cancel it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the command waits for a cancelled operation to stop.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Interrupt {
    signal: Shared<BoxFuture<'static, ()>>,
    /// The report on an operation listens for Ctrl-C too, and may return because of it before `signal` is woken. So
    /// this second listener is polled once after the report, to find out whether a signal has arrived.
    probe: BoxFuture<'static, ()>,
}

impl Interrupt {
    pub(super) fn listen() -> Result<Self> {
        Ok(Self { signal: signals::shutdown_signal()?.boxed().shared(), probe: signals::shutdown_signal()?.boxed() })
    }

    /// Resolves [`ANSWER_TIMEOUT`] after an interrupt.
    pub(super) fn answer_is_overdue(&self) -> BoxFuture<'static, ()> {
        self.signal.clone().then(|()| tokio::time::sleep(ANSWER_TIMEOUT)).boxed()
    }

    /// Runs the `report` on an operation, and returns its outcome. `None` if the command was interrupted.
    pub(super) async fn outcome_of(self, report: impl Future<Output = Result<()>>) -> Option<Result<()>> {
        let Self { signal, probe } = self;
        tokio::select! {
            // Check the signal first: the report also returns on Ctrl-C, but would leave the operation running.
            biased;
            () = signal => None,
            outcome = report => probe.now_or_never().is_none().then_some(outcome),
        }
    }
}
