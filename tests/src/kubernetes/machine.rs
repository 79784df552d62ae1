//! A simulated machine: its own PID, mount and network namespaces.
//!
//! Invariant: its processes and mounts are removed when it is dropped or the test exits, even by SIGKILL
//! (`machine.sh`).

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::federation::DEADLINE;
use crate::wait::wait_for;

/// A running machine.
#[derive(Debug)]
pub struct Machine {
    /// The machine's init process.
    first: Pid,
    /// The parent process of init; it exits after init does. Its stdin is a pipe from the test, which init reads.
    starter: Child,
}

impl Machine {
    /// Starts a machine, and keeps its script and log in `folder`. `unshare` must run `unshare` in the machine's
    /// network namespace. `setup` is a startup script and its arguments.
    #[track_caller]
    pub fn start(mut unshare: Command, folder: &Path, setup: &[&Path]) -> Self {
        let script = folder.join("machine.sh");
        std::fs::write(&script, include_str!("machine.sh")).expect("failed to write a file");
        let log = File::create(folder.join("machine.log")).expect("failed to write a file");
        // Slave propagation lets host unmounts, such as other tests' disks, take effect here.
        unshare
            .args(["--pid", "--mount", "--propagation=slave", "--mount-proc", "--fork", "sh"])
            .arg(script)
            .args(setup);
        unshare.stdin(Stdio::piped()).stdout(log.try_clone().expect("failed to clone the file handle")).stderr(log);
        let starter = unshare.spawn().expect("failed to start nsenter");
        let children = format!("/proc/{0}/task/{0}/children", starter.id());
        let first = wait_for(DEADLINE, "the machine's init process", || {
            let listed = std::fs::read_to_string(&children).map_err(|error| error.to_string())?;
            listed.trim().parse().map_err(|_| listed)
        });
        Self { first: Pid::from_raw(first), starter }
    }

    /// A command that runs `program` on this machine.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--target={}", self.first)).args(["--pid", "--mount", "--net"]).arg(program);
        command
    }

    /// A command that runs `program` in the machine's PID and mount namespaces but the test's network. It dies with the
    /// test.
    pub fn neighbour(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--target={}", self.first)).args(["--pid", "--mount", "setpriv", "--pdeathsig=KILL"]);
        command.arg(program);
        command
    }

    /// Maps a path in the machine's mount namespace to one that the test can access.
    pub fn path(&self, path: &Path) -> PathBuf {
        Path::new("/proc").join(self.first.to_string()).join("root").join(path.strip_prefix("/").unwrap_or(path))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // Init exits once all other processes have, and then its parent exits.
        let _ = kill(self.first, Signal::SIGKILL);
        let _ = self.starter.wait();
    }
}
