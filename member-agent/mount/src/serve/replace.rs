//! Ends a mount process that has another protocol number, so that the agent starts a successor as after a crash.
//!
//! The successor of a read-only mount inherits the open files, so that process is ended at once. That of a writable
//! mount inherits neither open files nor directories. Such a process needs no agent to read and write, so it goes on
//! until no program uses the mount. It still gets new credentials, and still pauses its writes for a cutover.
//!
//! Invariant: a writable mount's process is ended only after it has confirmed that nothing is being written.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::time::{MissedTickBehavior, timeout};
use tokio_seqpacket::UnixSeqpacket;

use super::messages::{Hello, request_unmount, update_write_targets};
use super::slot::{Slot, change_token};
use crate::wire::{self, FromMount};
use crate::write::spec::{self, WriteTargetSpec};
use crate::{device, raw};

/// How often to check whether a writable mount is idle.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long each step of an attempt to end the process may keep programs waiting.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// Takes what a successor needs from the process, and ends the process as soon as that loses nothing.
pub(super) async fn run(slot: &Slot, socket: &UnixSeqpacket, hello: &Hello) -> io::Result<()> {
    // The process counts as serving only once it has sent its FUSE device.
    let is_serving = false;
    slot.attach(hello, is_serving);
    slot.takeover().last_shown = hello.versions.last().map(|version| version.number);
    let process = Process { slot, socket, pid: Pid::from_raw(hello.pid.cast_signed()) };
    tokio::select! {
        biased;
        disconnected = process.listen() => disconnected,
        failed = process.forward_unmount() => failed,
        ended = process.end() => ended,
    }
}

/// The mount process that is to be replaced.
struct Process<'a> {
    slot: &'a Slot,
    socket: &'a UnixSeqpacket,
    pid: Pid,
}

/// Lets a stopped process continue when it is dropped.
struct Stopped(Pid);

impl Drop for Stopped {
    fn drop(&mut self) {
        // The process may have been ended.
        let _ = kill(self.0, Signal::SIGCONT);
    }
}

impl Process<'_> {
    /// Records what the process says until it disconnects. Its requests stay unanswered: the kernel sends the calls
    /// behind them to the successor.
    async fn listen(&self) -> io::Result<()> {
        while let Some(received) = wire::receive_known::<FromMount>(self.socket).await? {
            self.slot.record(received);
        }
        Ok(())
    }

    /// Passes on a request to unmount. Returns only on failure.
    async fn forward_unmount(&self) -> io::Result<()> {
        let mut unwanted = self.slot.unwanted.subscribe();
        drop(unwanted.wait_for(|is_set| *is_set).await);
        request_unmount(self.socket).await?;
        std::future::pending().await
    }

    /// Waits for the FUSE device, and ends the process when a successor can take over.
    async fn end(&self) -> io::Result<()> {
        let mut state = self.slot.state();
        drop(state.wait_for(|state| state.serving).await);
        tracing::info!(mount = self.slot.source, "replacing a mount process that has another protocol number");
        if self.slot.is_writable() {
            return self.end_when_idle().await;
        }
        if self.is_unwanted() {
            return std::future::pending().await;
        }
        Ok(kill(self.pid, Signal::SIGKILL)?)
    }

    /// Whether the mount is being removed. Then no successor would start, and the process ends by itself.
    fn is_unwanted(&self) -> bool {
        *self.slot.unwanted.borrow()
    }

    /// Keeps the process's write targets current until it has been ended.
    async fn end_when_idle(&self) -> io::Result<()> {
        let mut targets = self.slot.targets.subscribe();
        targets.mark_changed();
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let has_changed = tokio::select! {
                biased;
                Ok(()) = targets.changed() => true,
                _ = checks.tick() => false,
            };
            let specs = targets.borrow().clone();
            if has_changed {
                update_write_targets(self.socket, &specs).await?;
            } else if spec::hold(&specs).is_none() && !self.is_unwanted() {
                let Some(obstacle) = self.try_to_end(&specs).await? else { return Ok(()) };
                let message = format!(
                    "its process is of another release than the agent, and is replaced once the mount is idle: {obstacle}"
                );
                self.slot.state.send_modify(|state| state.awaits_replacement = message);
            }
        }
    }

    /// Ends a writable mount's process if the mount is idle. Otherwise returns why it is not.
    async fn try_to_end(&self, specs: &[WriteTargetSpec]) -> io::Result<Option<String>> {
        // Look first, so that a mount in use is not disturbed.
        if let Some(obstacle) = self.find_use().await {
            return Ok(Some(obstacle));
        }
        // Only the process knows whether a closed file is still being stored, so pause its writes as for a cutover.
        let hold = Some(format!("replace-{}", change_token()));
        let held: Vec<_> = specs.iter().map(|spec| WriteTargetSpec { hold: hold.clone(), ..spec.clone() }).collect();
        update_write_targets(self.socket, &held).await?;
        let mut state = self.slot.state();
        let is_held = timeout(STEP_TIMEOUT, state.wait_for(|state| state.held == hold)).await.is_ok();
        let obstacle = if is_held { self.end_if_unused().await? } else { Some("a file is being written".to_owned()) };
        if obstacle.is_some() {
            update_write_targets(self.socket, specs).await?;
        }
        Ok(obstacle)
    }

    /// Ends the process unless a program uses the mount. It is stopped meanwhile, so that nothing can be opened.
    async fn end_if_unused(&self) -> io::Result<Option<String>> {
        kill(self.pid, Signal::SIGSTOP)?;
        let _stopped = Stopped(self.pid);
        let obstacle = timeout(STEP_TIMEOUT, self.find_use()).await;
        let obstacle = obstacle.unwrap_or_else(|_| Some("the search for its users took too long".to_owned()));
        if obstacle.is_none() {
            kill(self.pid, Signal::SIGKILL)?;
        }
        Ok(obstacle)
    }

    /// Says who uses the mount, or why that is unknown. `None` if nobody does.
    async fn find_use(&self) -> Option<String> {
        let directory = self.slot.directory.clone();
        let found = fluvial_runtime::spawn_blocking(move || find_user(&directory)).await;
        match found.unwrap_or_else(|_| Err(io::Error::other("the program is shutting down"))) {
            Ok(user) => user.map(|pid| format!("process {pid} uses it")),
            Err(error) => Some(format!("cannot find out who uses it: {error}")),
        }
    }
}

/// Finds a process that uses the mount at `directory`, also through a bind mount. Sends no request to the mount.
fn find_user(directory: &Path) -> io::Result<Option<u32>> {
    let mount = device::mounted_at(directory)?.filter(|line| line.fs_type == device::FS_TYPE);
    let mount = mount.ok_or_else(|| io::Error::other(format!("it is not mounted at {}", directory.display())))?;
    let mut pids = fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    Ok(pids.find(|pid| uses(Path::new(&format!("/proc/{pid}")), &mount.device)))
}

/// Whether a process has an open file or directory, its working directory or a mapped file on `device`.
fn uses(process: &Path, device: &str) -> bool {
    let descriptors = fs::read_dir(process.join("fd")).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut links = descriptors.chain([process.join("cwd")]);
    if links.any(|link| raw::device_of(&link).is_ok_and(|found| found == device)) {
        return true;
    }
    let maps = fs::read(process.join("maps")).unwrap_or_default();
    String::from_utf8_lossy(&maps).lines().filter_map(mapped_device).any(|found| found == device)
}

/// The device in a line of `/proc/PID/maps`, as the mount table writes it.
fn mapped_device(line: &str) -> Option<String> {
    let (major, minor) = line.split(' ').nth(3)?.split_once(':')?;
    Some(format!("{}:{}", u32::from_str_radix(major, 16).ok()?, u32::from_str_radix(minor, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_device_of_a_mapped_file_is_hexadecimal() {
        let line = "7f2c4000-7f2c5000 r--s 00000000 00:12f 2    /mnt/a file";
        assert_eq!(mapped_device(line).as_deref(), Some("0:303"));
    }
}
