//! A child process that is killed when it is dropped.

use std::fs::OpenOptions;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// A process that does not outlive its test.
#[derive(Debug)]
pub struct Process {
    pub(crate) child: Child,
}

impl Process {
    /// Starts `command` with its output appended to `log`.
    pub fn start(command: &mut Command, log: &Path) -> Self {
        let file = || OpenOptions::new().create(true).append(true).open(log).expect("failed to open the log file");
        let child =
            command.stdin(Stdio::null()).stdout(file()).stderr(file()).spawn().expect("failed to start fluvial");
        Self { child }
    }

    /// The pid.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Kills the process with SIGKILL, and waits until it is gone.
    pub fn kill(mut self) {
        self.end();
    }

    fn end(&mut self) {
        // The process may have exited already, as some tests expect.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}
