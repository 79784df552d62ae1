//! The time by which things are aged, which follows a jump of the wall clock only after the jump has lasted.
//!
//! The *trusted time* advances with the monotonic clock. While the wall clock is close to it, the two are the same.
//! Otherwise either may be right, so [`for_deletions`] returns the earlier one and [`for_records`] the later one. An
//! age that is computed from these is not too great, whichever way the clock has jumped.
//!
//! The trusted time is saved in a file. A process cannot tell whether it was stopped for a month or its clock is a
//! month ahead, so it treats both as a jump. Only the time for which it runs counts towards trusting one.
//!
//! There is one trusted time for each process, as there is one wall clock. Until [`track`] is called, it is the wall
//! clock's time.

use std::io::{self, Write as _};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The wall clock may differ from the trusted time by this much before that counts as a jump.
const TOLERANCE: Duration = Duration::from_secs(300);
/// How long the wall clock must keep its new time after a jump before it is trusted. [`SETTLE_VARIABLE`] overrides
/// this.
const SETTLE: Duration = Duration::from_secs(3600);
const SETTLE_VARIABLE: &str = "FLUVIAL_CLOCK_SETTLE_SECONDS";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
const FILE: &str = "clock";

static TRACKER: Mutex<Option<Tracker>> = Mutex::new(None);

struct Tracker {
    state: State,
    updated: Instant,
    settle: Duration,
}

/// The trusted time, and any jump of the wall clock away from it. All values are in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct State {
    /// The trusted time, since the Unix epoch.
    trusted: i64,
    /// The smallest difference between the wall clock and the trusted time since the jump. It is positive if the wall
    /// clock is ahead, and 0 if there is no jump.
    jump: i64,
    /// How long the jump has lasted while a process was running.
    lasted: i64,
}

impl State {
    fn at(trusted: i64) -> Self {
        Self { trusted, jump: 0, lasted: 0 }
    }

    /// Returns the next state, given that the process has run for another `elapsed` and the wall clock now shows
    /// `wall`.
    ///
    /// The trusted time advances by `elapsed`. It follows a jump of the wall clock only once the jump has lasted for
    /// `settle`.
    fn advance(self, elapsed: Duration, wall: i64, settle: Duration) -> Self {
        let trusted = self.trusted.saturating_add(micros(elapsed));
        let offset = wall.saturating_sub(trusted);
        if offset.saturating_abs() <= micros(TOLERANCE) || settle.is_zero() {
            return Self::at(wall);
        }
        if offset.signum() != self.jump.signum() {
            // A new jump begins, or the clock has jumped in the other direction.
            return Self { trusted, jump: offset, lasted: 0 };
        }
        let jump = std::cmp::min_by_key(self.jump, offset, |shift| shift.unsigned_abs());
        let lasted = self.lasted.saturating_add(micros(elapsed));
        if lasted < micros(settle) {
            return Self { trusted, jump, lasted };
        }
        // Trust the part of the jump that has lasted throughout. What remains may begin a new jump.
        Self::at(trusted.saturating_add(jump)).advance(Duration::ZERO, wall, settle)
    }

    /// The text of the state's file. It has the same line twice, so that a reader can detect damage.
    fn encode(self) -> String {
        format!("{} {} {}\n", self.trusted, self.jump, self.lasted).repeat(2)
    }

    /// Parses the text that `encode` has written. Returns `None` if it is damaged.
    fn decode(text: &str) -> Option<Self> {
        let mut numbers = text.split_whitespace().map(|word| word.parse().ok());
        let state = Self { trusted: numbers.next()??, jump: numbers.next()??, lasted: numbers.next()?? };
        (state.encode() == text).then_some(state)
    }
}

fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

fn since_epoch(time: SystemTime) -> i64 {
    micros(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Returns the wall clock's time, and the updated state if the clock is tracked.
fn update() -> (SystemTime, Option<State>) {
    let mut tracker = TRACKER.lock().unwrap_or_else(PoisonError::into_inner);
    let wall = SystemTime::now();
    let state = tracker.as_mut().map(|tracker| {
        let now = Instant::now();
        tracker.state = tracker.state.advance(now.duration_since(tracker.updated), since_epoch(wall), tracker.settle);
        tracker.updated = now;
        tracker.state
    });
    (wall, state)
}

/// The wall clock's time and the trusted time. They are equal unless a jump has yet to settle.
fn wall_and_trusted() -> (SystemTime, SystemTime) {
    match update() {
        (wall, Some(state)) if state.jump != 0 => {
            (wall, UNIX_EPOCH + Duration::from_micros(state.trusted.try_into().unwrap_or_default()))
        }
        (wall, _) => (wall, wall),
    }
}

/// The current time, for deciding whether something is old enough to delete. After a jump of the clock it is the
/// earlier of the wall clock's time and the trusted time, so nothing is deleted early.
pub fn for_deletions() -> SystemTime {
    let (wall, trusted) = wall_and_trusted();
    wall.min(trusted)
}

/// The time to store with something that will be deleted by its age. After a jump of the clock it is the later of the
/// wall clock's time and the trusted time, so nothing is deleted early.
pub fn for_records() -> SystemTime {
    let (wall, trusted) = wall_and_trusted();
    wall.max(trusted)
}

/// Whether the wall clock is trusted, because it has not jumped, has returned, or has kept its new time long enough.
pub fn is_settled() -> bool {
    update().1.is_none_or(|state| state.jump == 0)
}

/// Starts to track the clock immediately, from the state that is saved in `directory`. The returned future keeps that
/// state up to date and never ends.
///
/// If a process has several data directories, it reads the first and writes all.
pub fn track(directory: &Path) -> impl Future<Output = ()> + Send + use<> {
    let path = directory.join(FILE);
    // `None` in a simulation, which does not track the clock.
    let settle_time = (!is_simulated()).then(|| {
        let mut tracker = TRACKER.lock().unwrap_or_else(PoisonError::into_inner);
        tracker.get_or_insert_with(|| load(&path)).settle
    });
    async move {
        let Some(settle_time) = settle_time else { return std::future::pending().await };
        let mut last_save: Option<(Instant, State)> = None;
        while let (_, Some(state)) = update() {
            // Whether a jump has begun, ended or changed its direction since the last save.
            let has_jump_changed = last_save.map_or(0, |(_, earlier)| earlier.jump.signum()) != state.jump.signum();
            if has_jump_changed {
                log_jump_change(state, settle_time);
            }
            if has_jump_changed || last_save.is_none_or(|(saved_at, _)| saved_at.elapsed() >= SAVE_INTERVAL) {
                let target = path.clone();
                if let Ok(Err(error)) = tokio::task::spawn_blocking(move || save(&target, state)).await {
                    // The failure is harmless: if the next start reads an older state, it only deletes things later.
                    tracing::debug!(path = %path.display(), %error, "cannot save the time");
                }
                last_save = Some((Instant::now(), state));
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Whether this thread runs a simulation. Its machines share a process but not a clock, so the clock is not tracked.
fn is_simulated() -> bool {
    cfg_select! {
        debug_assertions => crate::simulation::with(|_| ()).is_some(),
        _ => false,
    }
}

fn log_jump_change(state: State, settle: Duration) {
    if state.jump == 0 {
        tracing::info!("the clock is trusted again");
    } else {
        tracing::info!(
            jump_seconds = state.jump / 1_000_000,
            settle_seconds = settle.as_secs(),
            "the clock has jumped, or this process was not running; nothing is deleted by the new time until it has lasted"
        );
    }
}

/// Creates the tracker from the state saved at `path`, or from the wall clock's time if there is no readable state.
fn load(path: &Path) -> Tracker {
    let saved = std::fs::read_to_string(path).ok().and_then(|text| State::decode(&text));
    if saved.is_none() && path.exists() {
        tracing::warn!(path = %path.display(), "the saved time is unreadable, and is replaced by the clock's time");
    }
    let seconds = std::env::var(SETTLE_VARIABLE).ok().and_then(|value| {
        let warn = |_: &_| tracing::warn!("{SETTLE_VARIABLE} is {value:?}, expected whole seconds; using the default");
        value.parse::<u64>().inspect_err(warn).ok()
    });
    Tracker {
        state: saved.unwrap_or_else(|| State::at(since_epoch(SystemTime::now()))),
        updated: Instant::now(),
        settle: seconds.map_or(SETTLE, Duration::from_secs),
    }
}

/// Replaces the file at `path` atomically with `state`.
fn save(path: &Path, state: State) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut options = std::fs::File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.write(true).create(true).truncate(true).open(&temporary)?;
    file.write_all(state.encode().as_bytes())?;
    file.sync_data()?;
    std::fs::rename(temporary, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000_000;
    const DAY: i64 = 24 * 60;

    /// Simulates `periods`, each a length and an offset of the wall clock, with a restart every minute. Returns the
    /// final offset of the trusted time. All values are in minutes.
    fn trusted_after(periods: &[(i64, i64)]) -> i64 {
        let mut real = 20_000 * DAY;
        let mut state = State::at(real * MINUTE);
        for &(minutes, offset) in periods {
            for _ in 0..minutes {
                real += 1;
                state = state.advance(Duration::from_secs(60), (real + offset) * MINUTE, SETTLE);
                state = State::decode(&state.encode()).unwrap();
            }
        }
        state.trusted / MINUTE - real
    }

    // After a jump of the clock of more than five minutes, or a stop of that length, deletions wait for an hour
    // (`FLUVIAL_CLOCK_SETTLE_SECONDS`).
    #[test]
    fn a_jump_is_trusted_only_as_far_as_it_has_lasted() {
        assert_eq!(trusted_after(&[(1, 4)]), 4);
        assert_eq!(trusted_after(&[(1, 6)]), 0);
        for jump in [2 * DAY, -2 * DAY, 365 * DAY, -365 * DAY] {
            assert_eq!(trusted_after(&[(59, jump)]), 0);
            assert_eq!(trusted_after(&[(61, jump)]), jump);
            assert_eq!(trusted_after(&[(59, jump), (1, 0), (59, jump)]), 0);
            assert_eq!(trusted_after(&[(59, jump), (59, -jump)]), 0);
            assert_eq!(trusted_after(&[(59, jump), (10, 3 * jump)]), jump);
        }
    }

    #[test]
    fn a_machine_that_runs_for_minutes_each_day_keeps_up() {
        let days: Vec<_> = (1..=30).map(|day| (20, day * DAY)).collect();
        assert!(trusted_after(&days) >= 24 * DAY);
    }

    #[test]
    fn a_damaged_file_is_not_believed() {
        let text = State { trusted: 1234, jump: -56, lasted: 7 }.encode();
        for index in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[index] ^= 1;
            assert_eq!(State::decode(&String::from_utf8_lossy(&bytes)), None);
            assert_eq!(State::decode(&text[..index]), None);
        }
    }
}
