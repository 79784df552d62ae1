//! Ends the requests of callers that were killed.
//!
//! The kernel keeps a killed process asleep until its request is answered. `fuser` refuses `FUSE_INTERRUPT` before a file system
//! sees it, and the kernel sends none for the flush of a process that is already exiting. So the callers of slow requests are looked
//! up in `/proc`, and those that were killed get `EINTR`.
//!
//! Invariants: a request is answered once; the work behind an interrupted request runs to its end; while an interrupted change runs,
//! later requests for its inodes wait, as they would for the kernel's locks that the answer released.
//! Deliberately absent: signals that the caller handles, and callers in a PID namespace that this process cannot see.

use std::collections::HashMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use fuser::{
    Errno, INodeNo, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs,
    ReplyWrite, Request,
};
use tokio::runtime::Handle;

/// How often callers are checked, and the age from which a request counts as slow. A killed caller waits twice this at most.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// A reply of any kind.
pub(crate) trait Reply: Send + 'static {
    fn fail(self, errno: Errno);
}

macro_rules! replies {
    ($($kind:ty),*) => {
        $(impl Reply for $kind {
            fn fail(self, errno: Errno) {
                self.error(errno);
            }
        })*
    };
}
replies!(ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite);

struct InFlight {
    /// The calling thread; 0 for the kernel itself and for callers that cannot be seen.
    thread: u32,
    since: Instant,
    /// The inodes that it changes.
    changes: Vec<INodeNo>,
    /// Answers `EINTR`; `None` once that was done.
    interrupt: Option<Box<dyn FnOnce() + Send>>,
}

/// The requests of a mount that are answered later, by the kernel's number, which only grows.
#[derive(Default)]
pub(crate) struct Requests {
    in_flight: Mutex<HashMap<u64, InFlight>>,
    finished: Condvar,
}

impl Requests {
    /// Checks callers for as long as the result lives.
    pub(crate) fn start(runtime: &Handle) -> Arc<Self> {
        let requests = Arc::new(Self::default());
        runtime.spawn(check_callers(Arc::downgrade(&requests)));
        requests
    }

    fn in_flight(&self) -> MutexGuard<'_, HashMap<u64, InFlight>> {
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tracks a request that changes these inodes, if any.
    pub(crate) fn track<R: Reply>(self: &Arc<Self>, request: &Request, changes: &[INodeNo], reply: R) -> Pending<R> {
        let (number, _) = crate::table::request(request.unique().0);
        let pending = Pending { requests: self.clone(), number, reply: Arc::new(Mutex::new(Some(reply))) };
        let reply = pending.reply.clone();
        let interrupt = Box::new(move || {
            if let Some(reply) = take(&reply) {
                reply.fail(Errno::EINTR);
            }
        });
        let (thread, changes) = (request.pid(), changes.to_vec());
        self.in_flight()
            .insert(number, InFlight { thread, since: Instant::now(), changes, interrupt: Some(interrupt) });
        pending
    }

    fn interrupt_killed(&self) {
        let slow = |(number, request): (&u64, &InFlight)| {
            let is_slow = request.thread != 0 && request.interrupt.is_some() && request.since.elapsed() >= CHECK_EVERY;
            is_slow.then_some((*number, request.thread))
        };
        let slow: Vec<(u64, u32)> = self.in_flight().iter().filter_map(slow).collect();
        let mut killed = HashMap::new();
        for (number, thread) in slow {
            if !*killed.entry(thread).or_insert_with(|| is_killed(thread)) {
                continue;
            }
            let interrupt = self.in_flight().get_mut(&number).and_then(|request| request.interrupt.take());
            if let Some(interrupt) = interrupt {
                interrupt();
            }
        }
    }
}

async fn check_callers(requests: Weak<Requests>) {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let Some(requests) = requests.upgrade() else { return };
        requests.interrupt_killed();
    }
}

/// A request whose work is running.
pub(crate) struct Pending<R> {
    requests: Arc<Requests>,
    number: u64,
    reply: Arc<Mutex<Option<R>>>,
}

impl<R: Reply> Pending<R> {
    /// The reply, unless the request was interrupted.
    pub(crate) fn take(&self) -> Option<R> {
        take(&self.reply)
    }

    /// Answers with an error, unless the request was interrupted.
    pub(crate) fn fail(&self, errno: Errno) {
        if let Some(reply) = self.take() {
            reply.fail(errno);
        }
    }

    /// Blocks until earlier changes of these inodes that were interrupted have ended. Their deadlines are this wait's.
    pub(crate) fn wait_for_interrupted(&self, inodes: &[INodeNo]) {
        let is_before = |(number, other): (&u64, &InFlight)| {
            *number < self.number && other.interrupt.is_none() && other.changes.iter().any(|ino| inodes.contains(ino))
        };
        drop(self.requests.finished.wait_while(self.requests.in_flight(), |all| all.iter().any(is_before)));
    }
}

impl<R> Drop for Pending<R> {
    fn drop(&mut self) {
        let ended = self.requests.in_flight().remove(&self.number);
        if ended.is_some_and(|request| request.interrupt.is_none()) {
            self.requests.finished.notify_all();
        }
    }
}

fn take<R>(reply: &Mutex<Option<R>>) -> Option<R> {
    reply.lock().unwrap_or_else(PoisonError::into_inner).take()
}

fn is_killed(thread: u32) -> bool {
    let read = |file: &str| {
        let bytes = std::fs::read(format!("/proc/{thread}/task/{thread}/{file}")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    };
    shows_kill(&read("status"), || read("stat"))
}

/// Whether a thread's `status` and `stat` show a fatal signal. The kernel makes SIGKILL pending in every thread for such a signal; a
/// thread that is closing its files has no memory left, and the signal in its exit code. `stat` is read only then, because it blocks
/// while the thread is in `execve`.
fn shows_kill(status: &str, stat: impl FnOnce() -> String) -> bool {
    const SIGKILL_BIT: u64 = 1 << (nix::libc::SIGKILL - 1);
    /// Field 52 of proc_pid_stat(5), counted from field 3.
    const EXIT_CODE: usize = 49;
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
    let pending = |name: &str| field(name).and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    if (pending("SigPnd:") | pending("ShdPnd:")) & SIGKILL_BIT != 0 {
        return true;
    }
    let exit_code = || stat().rsplit_once(')')?.1.split_whitespace().nth(EXIT_CODE)?.parse::<i32>().ok();
    field("VmSize:").is_none() && exit_code().is_some_and(|code| nix::libc::WIFSIGNALED(code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fatal_signal_counts_as_a_kill() {
        for (case, status, exit_code, killed) in [
            ("running", "VmSize:\t1 kB\nSigPnd:\t0000\nShdPnd:\t0000", 0, false),
            ("handles SIGINT", "VmSize:\t1 kB\nSigPnd:\t0000\nShdPnd:\t0002", 0, false),
            ("fatal SIGTERM", "VmSize:\t1 kB\nSigPnd:\t0100\nShdPnd:\t4000", 0, true),
            ("exits after SIGTERM", "SigPnd:\t0000\nShdPnd:\t4000", 15, true),
            ("exits with status 1", "SigPnd:\t0000\nShdPnd:\t0000", 256, false),
        ] {
            assert_eq!(shows_kill(status, || format!("7 (a) b) D {}{exit_code}\n", "0 ".repeat(48))), killed, "{case}");
        }
        assert!(!is_killed(std::process::id()));
    }
}
