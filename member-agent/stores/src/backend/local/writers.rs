//! The threads that write whole files into one directory tree.
//!
//! Hundreds of files may arrive at once. With a thread for each file, most time would go into wake-ups and the
//! directory's lock. So a few threads take the files in turn and keep the directory open. A slow file system, such as
//! NFS, gets more threads.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use fluvial_base::helpers::poison::Locked as _;
use tokio::sync::oneshot;

use super::directory::OpenDirectory;

const FEWEST_THREADS: usize = 2;
const MOST_THREADS: usize = 64;
/// The target time per file for all threads together. The number of threads is the mean time of one write divided by
/// this.
const PACE: Duration = Duration::from_micros(250);

type Write = Box<dyn FnOnce(&mut OpenDirectory) + Send>;

#[derive(Default)]
struct State {
    /// The waiting writes. The queue is bounded, because each caller waits for its file.
    queue: VecDeque<Write>,
    threads: usize,
    /// A moving average of the time for one file.
    mean: Duration,
}

impl State {
    /// Returns how many threads are needed to finish one file per `PACE` at the measured speed, within the limits.
    fn wanted_threads(&self) -> usize {
        (self.mean.div_duration_f64(PACE) as usize).clamp(FEWEST_THREADS, MOST_THREADS)
    }
}

#[derive(Clone, Default)]
pub(super) struct Writers(Arc<Mutex<State>>);

impl Writers {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.locked()
    }

    /// Runs `write` on one of the threads, unless this future is dropped first. Returns `None` if the runtime shuts
    /// down.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        write: impl FnOnce(&mut OpenDirectory) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        let write: Write = Box::new(move |directory| {
            if !sender.is_closed() {
                let _ = sender.send(write(directory));
            }
        });
        let needs_thread = {
            let mut state = self.state();
            state.queue.push_back(write);
            let needs_thread = state.threads < state.wanted_threads();
            state.threads += usize::from(needs_thread);
            needs_thread
        };
        if needs_thread {
            let writers = self.clone();
            drop(fluvial_runtime::spawn_blocking(move || writers.drain()));
        }
        receiver.await.ok()
    }

    /// The work of one thread: runs writes until the queue is empty, and tracks how long one takes.
    fn drain(&self) {
        let mut directory = OpenDirectory::default();
        let mut state = self.state();
        while let Some(write) = state.queue.pop_front() {
            drop(state);
            let began = Instant::now();
            write(&mut directory);
            state = self.state();
            // Update the moving average, in which the latest write has a weight of one eighth.
            state.mean = (state.mean * 7 + began.elapsed()) / 8;
        }
        state.threads -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_file_system_gets_more_threads() {
        let threads = |micros| State { mean: Duration::from_micros(micros), ..State::default() }.wanted_threads();
        assert_eq!([0, 150, 5_000, 1_000_000].map(threads), [2, 2, 20, 64]);
    }

    #[tokio::test]
    async fn every_write_runs_once_and_the_threads_end() {
        let writers = Writers::default();
        let results = futures::future::join_all((0..500).map(|number| writers.run(move |_| number))).await;
        assert!(results.into_iter().eq((0..500).map(Some)));
        while writers.state().threads > 0 {
            tokio::task::yield_now().await;
        }
    }
}
