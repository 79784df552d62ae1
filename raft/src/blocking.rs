//! Blocking work and simulation hooks: see `fluvial_runtime`.

use std::io;

pub(crate) use fluvial_runtime::injected_bug;

/// Runs `work` on the blocking pool. Once started, it completes even if the caller stops waiting.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    fluvial_runtime::blocking(work).await.map_err(io::Error::other)
}

/// Whether this thread runs a simulation.
#[cfg(debug_assertions)]
pub(crate) fn is_simulated() -> bool {
    crate::simulation::current().is_some()
}
#[cfg(not(debug_assertions))]
pub(crate) fn is_simulated() -> bool {
    false
}

/// Reports an event to the simulation's observer.
#[cfg(debug_assertions)]
macro_rules! seen {
    ($($what:tt)*) => {
        crate::simulation::seen(|| crate::simulation::Seen::$($what)*)
    };
}
#[cfg(not(debug_assertions))]
macro_rules! seen {
    ($($what:tt)*) => {};
}

pub(crate) use seen;
