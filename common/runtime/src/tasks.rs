//! Spawns type-erased tokio tasks.
//!
//! The compiler generates more than a hundred functions for each type of task. Boxing a task costs an allocation, and
//! lets all tasks share those functions.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::task::{JoinError, JoinHandle};

type Output = Box<dyn Any + Send>;

/// Like [`tokio::spawn`].
#[track_caller]
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(Box::pin(future) as Pin<Box<dyn Future<Output = T> + Send>>)
}

/// Like [`tokio::task::spawn_blocking`]. Unlike [`crate::blocking()`], it starts immediately, and on a thread even in a
/// simulation.
#[track_caller]
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> BlockingTask<T> {
    let pending = crate::pending::guard();
    let work: Box<dyn FnOnce() -> Output + Send> = Box::new(move || {
        let _pending = pending;
        Box::new(work())
    });
    BlockingTask { handle: tokio::task::spawn_blocking(work), output: PhantomData }
}

/// Runs `work` in a task of the simulation, after the time that a disk would take.
#[cfg(debug_assertions)]
pub(crate) fn spawn_simulated<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> BlockingTask<T> {
    let pending = crate::pending::guard();
    let handle = spawn(async move {
        let _pending = pending;
        crate::simulation::disk_time().await;
        Box::new(work()) as Output
    });
    BlockingTask { handle, output: PhantomData }
}

/// The result of blocking work. Dropping it lets the work continue.
#[derive(Debug)]
pub struct BlockingTask<T> {
    handle: JoinHandle<Output>,
    output: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for BlockingTask<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.handle).poll(context).map_ok(|output| match output.downcast() {
            Ok(output) => *output,
            Err(_) => unreachable!("the constructors box a value of this type"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocking_work_returns_its_value_or_its_panic() {
        assert_eq!(spawn_blocking(|| "done".to_owned()).await.unwrap(), "done");
        assert!(spawn_blocking(|| panic!("failed")).await.is_err_and(|error| error.is_panic()));
    }

    #[tokio::test]
    async fn blocking_work_runs_without_being_awaited() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        drop(spawn_blocking(move || sender.send(7)));
        assert_eq!(receiver.await, Ok(7));
    }
}
