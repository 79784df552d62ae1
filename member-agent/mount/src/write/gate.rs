//! Pauses a mount's writes during a cutover. Such a pause is called a hold.
//!
//! Invariant: once a hold is confirmed, nothing changes through the mount until the agent ends the hold. A call that
//! has waited too long fails, because the dataset may have another source by then.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use nix::libc;
use tokio::sync::watch;

use crate::write::backend::errno;

/// How long a call waits for a pause of writes (a hold) to end before it fails.
const TIMEOUT: Duration = Duration::from_secs(300);
/// How long an open for writing waits, while writes are paused, so that other files can be closed. The wait is limited
/// because the caller itself may have those files open.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// What a call does to the write targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Changes,
    OpensForWriting,
}

#[derive(Default)]
struct State {
    hold: Option<String>,
    calls: usize,
    /// The number of files that are open for writing.
    files: usize,
}

/// Pauses a mount's writes for a cutover, and counts the calls and open files that may still write. While a pause (a
/// hold) is requested, new calls wait as soon as no file is open for writing.
#[derive(Default)]
pub struct Gate {
    state: Mutex<State>,
    released: Condvar,
    confirmed: watch::Sender<Option<String>>,
}

/// Counts a call as running until it is dropped.
pub(super) struct Permit(Arc<Gate>);

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.update(|state| state.calls -= 1);
    }
}

impl Gate {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    /// Applies `change` to the state. If a pause of writes (a hold) is requested and no call or open file can write any
    /// more, publishes the hold as confirmed.
    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        change(&mut state);
        let confirmed = if state.calls + state.files == 0 { state.hold.clone() } else { None };
        if *self.confirmed.borrow() != confirmed {
            self.confirmed.send_replace(confirmed);
        }
    }

    /// Begins the pause of writes with this id or, with `None`, ends the current pause.
    pub fn set_hold(&self, hold: Option<String>) {
        self.update(|state| state.hold = hold);
        self.released.notify_all();
    }

    /// Subscribes to the id of the pause of writes (the hold) that is in effect. The value is `None` while there is no
    /// hold, or while a call or open file can still write.
    pub fn confirmed(&self) -> watch::Receiver<Option<String>> {
        self.confirmed.subscribe()
    }

    /// Blocks while writes are paused, and then returns a permit for one modifying call. As long as files are open for
    /// writing, calls proceed in spite of the pause, so that the writers can finish.
    pub(super) fn enter(self: &Arc<Self>, effect: Effect) -> io::Result<Permit> {
        self.enter_within(effect, TIMEOUT)
    }

    /// Like `enter`, but fails with `ETIMEDOUT` after `timeout`. An open for writing first waits up to `DRAIN_TIMEOUT`,
    /// so that the files that are already open can be closed.
    fn enter_within(self: &Arc<Self>, effect: Effect, timeout: Duration) -> io::Result<Permit> {
        let mut state = self.state();
        if effect == Effect::OpensForWriting {
            let waited = self.released.wait_timeout_while(state, DRAIN_TIMEOUT, |state| state.hold.is_some());
            state = waited.ignore_poison().0;
        }
        let waited = self.released.wait_timeout_while(state, timeout, |state| state.hold.is_some() && state.files == 0);
        let (mut state, wait) = waited.ignore_poison();
        if wait.timed_out() {
            return Err(errno(libc::ETIMEDOUT));
        }
        state.calls += 1;
        Ok(Permit(self.clone()))
    }

    /// Records that a call with a permit has opened a file for writing.
    pub(super) fn opened(&self) {
        self.update(|state| state.files += 1);
    }

    /// Records that a file opened for writing has been closed and stored.
    pub(super) fn closed(&self) {
        self.update(|state| state.files = state.files.saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{self, RecvTimeoutError};

    use super::*;

    // A cutover waits until no mount or pod volume has a file open for writing, and then blocks all changes.
    #[test]
    fn a_hold_is_confirmed_once_no_file_is_open_and_then_blocks_changes() {
        let gate = Arc::new(Gate::default());
        let confirmed = gate.confirmed();
        gate.opened();
        gate.set_hold(Some("cutover".to_owned()));
        let last_write = gate.enter(Effect::Changes).unwrap();
        assert_eq!(confirmed.borrow().as_deref(), None, "a file is open");
        gate.closed();
        assert_eq!(confirmed.borrow().as_deref(), None, "a call is running");
        drop(last_write);
        assert_eq!(confirmed.borrow().as_deref(), Some("cutover"));

        let (sender, admitted) = mpsc::sync_channel(1);
        std::thread::scope(|scope| {
            scope.spawn(|| sender.send(gate.enter(Effect::Changes).is_ok()));
            assert_eq!(admitted.recv_timeout(Duration::from_millis(100)), Err(RecvTimeoutError::Timeout));
            gate.set_hold(None);
            assert_eq!(admitted.recv_timeout(Duration::from_secs(60)), Ok(true));
        });
    }

    // Promise: writable-mounts/hold-end
    #[test]
    fn a_call_that_never_learns_the_end_of_a_hold_fails_instead_of_writing() {
        let gate = Arc::new(Gate::default());
        gate.set_hold(Some("cutover".to_owned()));
        let refusal = gate.enter_within(Effect::Changes, Duration::from_millis(1)).err();
        assert_eq!(refusal.and_then(|error| error.raw_os_error()), Some(libc::ETIMEDOUT));
        assert_eq!(gate.state().calls, 0);
    }
}
