//! A lock file's contents, and whether its holder has left it behind.
//!
//! Only Fluvial's own locks are ever abandoned. Another program's lock does not say where its process id is valid, and
//! its holder may not notice that the lock is gone.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// The age at which restic calls a lock stale.
const STALE_AGE: SignedDuration = SignedDuration::from_mins(30);
/// How long a lock must be seen to stay. Its age proves nothing if two clocks differ, but a running holder replaces it
/// twice in this time.
const WATCH: Duration = Duration::from_mins(10);

/// A lock file's contents, in restic's format.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Holder {
    time: Timestamp,
    pub(super) exclusive: bool,
    hostname: String,
    #[serde(default)]
    username: String,
    pid: u32,
    #[serde(default)]
    uid: u32,
    #[serde(default)]
    gid: u32,
    /// Where `pid` is valid; empty if that is unknown. Only Fluvial writes this field, and restic ignores it.
    fluvial_pid_space: Option<String>,
}

impl Holder {
    /// The contents of a new lock that this process takes now.
    pub(super) fn own(exclusive: bool) -> Self {
        Self {
            time: Timestamp::now(),
            exclusive,
            hostname: kernel_value("hostname").unwrap_or_default(),
            username: "fluvial".to_owned(),
            pid: std::process::id(),
            uid: nix::unistd::getuid().as_raw(),
            gid: nix::unistd::getgid().as_raw(),
            fluvial_pid_space: Some(pid_space().unwrap_or_default()),
        }
    }

    /// Whether the lock may be removed. `is_held` says that this process holds it, and `seen_for` is the time since
    /// this process first saw it.
    pub(super) fn has_abandoned(&self, is_held: bool, now: Timestamp, seen_for: Duration) -> bool {
        if self.fluvial_pid_space.is_none() || is_held {
            return false;
        }
        if self.fluvial_pid_space != pid_space() {
            return now.duration_since(self.time) > STALE_AGE && seen_for > WATCH;
        }
        // Sending no signal only tests whether the process exists.
        let has_ended =
            |pid| nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), None) == Err(nix::errno::Errno::ESRCH);
        self.pid == std::process::id() || i32::try_from(self.pid).is_ok_and(has_ended)
    }

    /// Describes the holder for an error message.
    pub(super) fn describe(&self) -> String {
        let kind = if self.exclusive { "an exclusive" } else { "a shared" };
        format!("process {} of {}, which has held {kind} lock since {}", self.pid, self.hostname, self.time)
    }
}

fn kernel_value(name: &str) -> Option<String> {
    Some(std::fs::read_to_string(format!("/proc/sys/kernel/{name}")).ok()?.trim().to_owned())
}

/// Names this boot of the kernel and this PID namespace. A host name is not enough, because containers can share it.
fn pid_space() -> Option<String> {
    let namespace = std::fs::read_link("/proc/self/ns/pid").ok()?;
    Some(format!("{} {} {}", kernel_value("hostname")?, kernel_value("random/boot_id")?, namespace.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    // Fluvial removes a lock only if Fluvial wrote it: at once if its process is seen to have ended, and from another
    // machine or container once it is in the way, 30 minutes old, and has been seen unchanged for 10. Other locks stay
    // until you run `restic unlock`.
    #[test]
    fn only_a_lock_that_fluvial_has_left_behind_is_abandoned() {
        let own = Holder::own(true);
        let ended = Holder { pid: i32::MAX.cast_unsigned(), ..own.clone() };
        let running = Holder { pid: std::os::unix::process::parent_id(), ..own.clone() };
        let elsewhere = |holder: &Holder| Holder { fluvial_pid_space: Some("other".to_owned()), ..holder.clone() };
        for (what, holder, age, seen_for, expected) in [
            ("an ended process", ended.clone(), 0, 0, true),
            ("an earlier process with our id", own.clone(), 0, 0, true),
            ("a paused process", running, 600, 600, false),
            ("restic", Holder { fluvial_pid_space: None, ..ended.clone() }, 600, 600, false),
            ("another container", elsewhere(&ended), 29, 29, false),
            ("another container with our id", elsewhere(&own), 0, 0, false),
            ("a machine whose clock is late", elsewhere(&own), 600, 9, false),
            ("a machine that renews nothing", elsewhere(&own), 31, 11, true),
        ] {
            let now = holder.time + SignedDuration::from_mins(age);
            assert_eq!(holder.has_abandoned(false, now, Duration::from_mins(seen_for)), expected, "{what}");
        }
        assert!(!own.has_abandoned(true, own.time + STALE_AGE * 2, WATCH * 2));
    }
}
