//! Ends the requests of callers that were killed or interrupted by a signal.
//!
//! The kernel keeps a killed process asleep until its request is answered. `fuser` refuses `FUSE_INTERRUPT` before a
//! file system sees it, and the kernel sends none for the flush of a process that is already exiting. So the callers of
//! slow requests are looked up in `/proc`, and those that were killed get `EINTR`.
//!
//! A caller that handles the signal sees the error, and FUSE cannot ask the kernel to restart a call. For such a
//! caller, only requests that can be repeated are interrupted. A page fault is never interrupted, because its failure
//! raises SIGBUS. Interrupting a buffered read takes two replies: when its readahead fails, the kernel asks for the
//! page again.
//!
//! Invariants: a request is answered once; the work behind an interrupted request runs to its end; while an interrupted
//! change runs, later requests for its inodes wait, as they would for the kernel's locks that the answer released.
//! Deliberately absent: callers in a PID namespace that this process cannot see.

use std::collections::HashMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use fluvial_base::helpers::poison::Locked as _;
use fuser::{
    Errno, INodeNo, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs,
    ReplyWrite, Request,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::runtime::Handle;

/// How often callers are checked, and the age at which a request counts as slow. A killed caller waits at most twice
/// this long.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Signals from the terminal, which interrupt any slow request.
const KEYBOARD_SIGNALS: u64 = bit(Signal::SIGINT) | bit(Signal::SIGQUIT);
/// The signals that interrupt a request while the agent is down. Each is fatal unless it is handled. The set excludes
/// signals that runtimes and profilers send all the time, such as SIGCHLD, SIGURG and SIGPROF.
const TERMINATING_SIGNALS: u64 = KEYBOARD_SIGNALS
    | bit(Signal::SIGTERM)
    | bit(Signal::SIGHUP)
    | bit(Signal::SIGABRT)
    | bit(Signal::SIGALRM)
    | bit(Signal::SIGUSR1)
    | bit(Signal::SIGUSR2);

/// A signal's bit in the masks of `/proc`.
const fn bit(signal: Signal) -> u64 {
    1 << (signal as i32 - 1)
}

/// A FUSE reply of any type, which can be answered with an error.
pub(crate) trait Reply: Send + 'static {
    /// Whether the caller can repeat the request after `EINTR`. This is false for replies that acknowledge writes; in
    /// particular, `close` cannot be called again.
    const REPEATABLE: bool;

    fn fail(self, errno: Errno);
}

macro_rules! replies {
    ($repeatable:literal: $($kind:ty),*) => {
        $(impl Reply for $kind {
            const REPEATABLE: bool = $repeatable;

            fn fail(self, errno: Errno) {
                self.error(errno);
            }
        })*
    };
}
replies!(true: ReplyAttr, ReplyData, ReplyDirectory, ReplyEntry, ReplyOpen, ReplyStatfs);
replies!(false: ReplyCreate, ReplyEmpty, ReplyWrite);

struct InFlight {
    /// The calling thread; 0 for the kernel itself and for callers that cannot be seen.
    thread: u32,
    since: Instant,
    /// The inodes that the request changes.
    changes: Vec<INodeNo>,
    /// Whether the caller can retry the request after `EINTR`.
    repeatable: bool,
    /// Replies to the request with `EINTR`. `None` once the request has been interrupted.
    interrupt: Option<Box<dyn FnOnce() + Send>>,
}

/// A mount's requests that are answered asynchronously, keyed by the kernel's increasing request id.
#[derive(Default)]
pub(crate) struct Requests {
    in_flight: Mutex<HashMap<u64, InFlight>>,
    finished: Condvar,
}

impl Requests {
    /// Starts checking the callers of slow requests, until the returned value is dropped.
    pub(crate) fn start(runtime: &Handle, agent_is_down: impl Fn() -> bool + Send + 'static) -> Arc<Self> {
        let requests = Arc::new(Self::default());
        runtime.spawn(check_callers(Arc::downgrade(&requests), agent_is_down));
        requests
    }

    fn in_flight(&self) -> MutexGuard<'_, HashMap<u64, InFlight>> {
        self.in_flight.locked()
    }

    /// Registers a request so that it fails with `EINTR` if its caller is killed or signalled.
    ///
    /// `changes` lists the inodes that the request modifies, and is empty for a read. The returned value holds the
    /// reply.
    pub(crate) fn track<R: Reply>(self: &Arc<Self>, request: &Request, changes: &[INodeNo], reply: R) -> Pending<R> {
        let number = crate::table::original_id(request.unique().0);
        let pending = Pending { requests: self.clone(), number, reply: Arc::new(Mutex::new(Some(reply))) };
        let reply = pending.reply.clone();
        let interrupt = Box::new(move || {
            if let Some(reply) = take(&reply) {
                reply.fail(Errno::EINTR);
            }
        });
        let repeatable = R::REPEATABLE && changes.is_empty();
        let thread = request.pid();
        let changes = changes.to_vec();
        self.in_flight().insert(
            number,
            InFlight { thread, since: Instant::now(), changes, repeatable, interrupt: Some(interrupt) },
        );
        pending
    }

    /// Answers with `EINTR` each slow request whose calling thread has been killed or has a signal that should end the
    /// call.
    fn interrupt_signalled(&self, agent_is_down: bool) {
        let if_slow = |(number, request): (&u64, &InFlight)| {
            let is_slow =
                request.thread != 0 && request.interrupt.is_some() && request.since.elapsed() >= CHECK_INTERVAL;
            is_slow.then_some((*number, request.thread, request.repeatable))
        };
        let slow_requests: Vec<(u64, u32, bool)> = self.in_flight().iter().filter_map(if_slow).collect();
        // A thread may have several requests, so remember each decision instead of reading `/proc` again.
        let mut decisions = HashMap::new();
        for (number, thread, repeatable) in slow_requests {
            let decide = || should_interrupt(thread, repeatable, agent_is_down);
            let must_interrupt = *decisions.entry((thread, repeatable)).or_insert_with(decide);
            if !must_interrupt {
                continue;
            }
            let interrupt = self.in_flight().get_mut(&number).and_then(|request| request.interrupt.take());
            if let Some(interrupt) = interrupt {
                interrupt();
            }
        }
    }
}

/// Periodically interrupts the requests of signalled callers, until the `Requests` are dropped.
async fn check_callers(requests: Weak<Requests>, agent_is_down: impl Fn() -> bool) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(requests) = requests.upgrade() else { return };
        requests.interrupt_signalled(agent_is_down());
    }
}

/// A request whose work is running.
pub(crate) struct Pending<R> {
    requests: Arc<Requests>,
    number: u64,
    reply: Arc<Mutex<Option<R>>>,
}

impl<R: Reply> Pending<R> {
    /// Takes the reply so that the caller can answer. Returns `None` if the request was already answered or
    /// interrupted.
    pub(crate) fn take(&self) -> Option<R> {
        take(&self.reply)
    }

    /// Answers with an error, unless the request was interrupted.
    pub(crate) fn fail(&self, errno: Errno) {
        if let Some(reply) = self.take() {
            reply.fail(errno);
        }
    }

    /// Blocks while an earlier, interrupted request is still changing one of these inodes. The timeouts of those
    /// requests bound this wait.
    pub(crate) fn wait_for_interrupted(&self, inodes: &[INodeNo]) {
        let must_wait_for = |(number, other): (&u64, &InFlight)| {
            *number < self.number && other.interrupt.is_none() && other.changes.iter().any(|ino| inodes.contains(ino))
        };
        drop(self.requests.finished.wait_while(self.requests.in_flight(), |all| all.iter().any(must_wait_for)));
    }
}

impl<R> Drop for Pending<R> {
    fn drop(&mut self) {
        let ended = self.requests.in_flight().remove(&self.number);
        // If the request was interrupted, later requests may be waiting for its work to end.
        if ended.is_some_and(|request| request.interrupt.is_none()) {
            self.requests.finished.notify_all();
        }
    }
}

fn take<R>(reply: &Mutex<Option<R>>) -> Option<R> {
    reply.locked().take()
}

/// Decides from the thread's files in `/proc` whether its request should fail with `EINTR`. A killed thread's request
/// always does; other signals end only `repeatable` requests.
fn should_interrupt(thread: u32, repeatable: bool, agent_is_down: bool) -> bool {
    let read_proc_file = |file: &str| {
        let bytes = std::fs::read(format!("/proc/{thread}/task/{thread}/{file}")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    };
    let status = read_proc_file("status");
    if status.is_empty() {
        // The thread may have exited, leaving a readahead request that keeps pages locked. While the agent is down,
        // fail that request; the next reader of those pages then sends its own.
        let has_exited = |thread| kill(Pid::from_raw(thread), None::<Signal>) == Err(nix::errno::Errno::ESRCH);
        return agent_is_down && i32::try_from(thread).is_ok_and(has_exited);
    }
    shows_kill(&status, || read_proc_file("stat"))
        || (repeatable && shows_interrupt(&status, agent_is_down, || read_proc_file("syscall")))
}

/// Parses the named signal mask from a thread's `status` file in `/proc`.
fn mask(status: &str, name: &str) -> u64 {
    let text = status.lines().find_map(|line| line.strip_prefix(name));
    text.and_then(|text| u64::from_str_radix(text.trim(), 16).ok()).unwrap_or(0)
}

/// The signals that a thread receives as soon as it leaves the kernel.
fn deliverable(status: &str) -> u64 {
    (mask(status, "SigPnd:") | mask(status, "ShdPnd:")) & !(mask(status, "SigBlk:") | mask(status, "SigIgn:"))
}

/// Whether a thread is in a system call and has a pending signal that should end the call. A page fault does not count:
/// for it, the `syscall` file in `/proc` starts with -1 instead of a call number.
fn shows_interrupt(status: &str, agent_is_down: bool, syscall: impl FnOnce() -> String) -> bool {
    let signals = if agent_is_down { TERMINATING_SIGNALS } else { KEYBOARD_SIGNALS };
    deliverable(status) & signals != 0 && syscall().starts_with(|first: char| first.is_ascii_digit())
}

/// Whether a thread's `status` and `stat` files show a fatal signal. For such a signal, the kernel makes SIGKILL
/// pending in every thread. A thread that is already closing its files has no memory left, and has the signal in its
/// exit code. `stat` is read only in that case, because reading it blocks while the thread is in `execve`.
fn shows_kill(status: &str, stat: impl FnOnce() -> String) -> bool {
    /// The index of `exit_code` (field 52 of proc_pid_stat(5)) among the fields that follow the command name.
    const EXIT_CODE: usize = 49;
    // The kernel adds no SIGKILL for a signal that dumps core, or that arrives while another one is pending. So a
    // terminating signal without a handler counts as fatal too.
    let fatal = bit(Signal::SIGKILL) | (TERMINATING_SIGNALS & !mask(status, "SigCgt:"));
    if deliverable(status) & fatal != 0 {
        return true;
    }
    let exit_code = || stat().rsplit_once(')')?.1.split_whitespace().nth(EXIT_CODE)?.parse::<i32>().ok();
    !status.lines().any(|line| line.starts_with("VmSize:"))
        && exit_code().is_some_and(|code| nix::libc::WIFSIGNALED(code))
}

#[cfg(test)]
mod tests {
    use super::*;

    // Promise: mounts/killed-reader
    #[test]
    fn only_a_fatal_signal_counts_as_a_kill() {
        for (case, status, exit_code, killed) in [
            ("running", "VmSize:\t1 kB\nSigPnd:\t0000\nShdPnd:\t0000", 0, false),
            ("handles SIGINT", "VmSize:\t1 kB\nSigPnd:\t0000\nShdPnd:\t0002\nSigCgt:\t0002", 0, false),
            ("fatal SIGQUIT", "VmSize:\t1 kB\nShdPnd:\t0004\nSigCgt:\t0002", 0, true),
            ("blocks SIGTERM", "VmSize:\t1 kB\nShdPnd:\t4000\nSigBlk:\t4000", 0, false),
            ("fatal SIGTERM", "VmSize:\t1 kB\nSigPnd:\t0100\nShdPnd:\t4000", 0, true),
            ("exits after SIGTERM", "SigPnd:\t0000\nShdPnd:\t4000", 15, true),
            ("exits with status 1", "SigPnd:\t0000\nShdPnd:\t0000", 256, false),
        ] {
            assert_eq!(shows_kill(status, || format!("7 (a) b) D {}{exit_code}\n", "0 ".repeat(48))), killed, "{case}");
        }
        assert!(!should_interrupt(std::process::id(), true, true));
    }

    // A handled SIGINT or SIGQUIT interrupts a waiting read with EINTR.
    #[test]
    fn handled_signals_interrupt_system_calls_but_not_page_faults() {
        for (signal, with_agent, without_agent) in [
            (Signal::SIGINT, true, true),
            (Signal::SIGQUIT, true, true),
            (Signal::SIGTERM, false, true),
            (Signal::SIGHUP, false, true),
            (Signal::SIGABRT, false, true),
            (Signal::SIGUSR1, false, true),
            (Signal::SIGUSR2, false, true),
            (Signal::SIGALRM, false, true),
            (Signal::SIGCHLD, false, false),
            (Signal::SIGURG, false, false),
            (Signal::SIGPROF, false, false),
            (Signal::SIGWINCH, false, false),
        ] {
            let status = format!("ShdPnd:\t{:016x}", bit(signal));
            let reading = || "0 0x3 0x7f00".to_owned();
            assert_eq!(shows_interrupt(&status, false, reading), with_agent, "{signal}");
            assert_eq!(shows_interrupt(&status, true, reading), without_agent, "{signal}");
            assert!(!shows_interrupt(&status, true, || "-1 0x7ffd 0x7f00".to_owned()), "{signal} in a page fault");
            assert!(!shows_interrupt(&format!("{status}\nSigBlk:\tffff"), true, reading), "{signal} is blocked");
        }
    }
}
