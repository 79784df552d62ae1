//! A simulated machine: one process on its own runtime, a disk and a clock. It can crash at any time.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};

/// A machine that is more than this many ticks behind must have been paused. A fast clock alone causes a smaller
/// backlog.
const PAUSE_THRESHOLD: u64 = 10;

/// A machine, running or stopped.
pub struct Machine {
    pub id: u64,
    /// The directory with its disk contents.
    pub dir: PathBuf,
    boots: u64,
    runtime: Option<Runtime>,
    /// The tick until which the machine is paused.
    pub asleep_until: u64,
    /// The elapsed time that the machine has not simulated yet, in thousandths of a tick.
    pending_milliticks: u64,
    /// The speed of the machine's clock, in thousandths of the normal speed.
    clock: u64,
    /// Whether a disk fault was injected since the machine started. If so, failures are expected.
    pub disk_fault_injected: bool,
}

impl Machine {
    pub fn new(id: u64, root: &Path, clock: u64) -> Self {
        let dir = root.join(format!("{id}-0"));
        std::fs::create_dir_all(&dir).expect("failed to create a machine's directory");
        Self {
            id,
            dir,
            boots: 0,
            runtime: None,
            asleep_until: 0,
            pending_milliticks: 0,
            clock,
            disk_fault_injected: false,
        }
    }

    /// The directory for the disk contents that survive the next crash.
    pub fn next_dir(&mut self, root: &Path) -> PathBuf {
        self.boots += 1;
        root.join(format!("{}-{}", self.id, self.boots))
    }

    /// Identifies the current boot.
    pub fn boot(&self) -> String {
        format!("{}-{}", self.id, self.boots)
    }

    pub fn is_on(&self) -> bool {
        self.runtime.is_some()
    }

    /// Boots the machine and returns its runtime.
    pub fn start(&mut self) -> Handle {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
        let handle = runtime.handle().clone();
        self.runtime = Some(runtime);
        self.disk_fault_injected = false;
        handle
    }

    /// Stops the machine and aborts all its tasks. `left` is the directory with the disk contents that survive.
    pub fn stop(&mut self, left: PathBuf) {
        self.runtime = None;
        let _ = std::fs::remove_dir_all(&self.dir);
        self.dir = left;
        self.asleep_until = 0;
    }

    pub fn handle(&self) -> Option<Handle> {
        self.runtime.as_ref().map(|runtime| runtime.handle().clone())
    }

    /// Runs one tick, plus any that it missed while paused.
    pub fn live(&mut self, now: u64) {
        self.pending_milliticks += self.clock;
        let Some(runtime) = &self.runtime else {
            self.pending_milliticks = 0;
            return;
        };
        if now < self.asleep_until {
            return;
        }
        let whole = self.pending_milliticks / 1000;
        self.pending_milliticks %= 1000;
        runtime.block_on(async {
            // After a pause, its clock jumps forward.
            if whole > PAUSE_THRESHOLD {
                tokio::time::advance(Duration::from_millis(whole - 1)).await;
                tokio::time::sleep(Duration::from_millis(1)).await;
            } else if whole > 0 {
                tokio::time::sleep(Duration::from_millis(whole)).await;
            }
        });
    }
}
