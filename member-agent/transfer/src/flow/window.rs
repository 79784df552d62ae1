//! Adaptive concurrency limit, computed from the start and end times of transfers. Pure.
//!
//! While the network has spare capacity, more transfers do not make each one slower. Once it is saturated they only
//! queue, and by Little's law it carries `in flight × unloaded time ÷ time now` of them. The window aims at twice that
//! number, as BBR's does. It is adjusted once per *round*, using the transfers that began under its current value.
//!
//! Invariant: only throttling takes the window below its initial value, so misleading times cannot make a copy slower
//! than one with a fixed window. A window that starts wide also gives way to failures.

use std::time::Duration;

/// The window's size as a multiple of the transfers that the network can carry.
const HEADROOM: f64 = 2.0;
/// The factor by which the window grows in each round, until transfers start to queue.
const RAMP: f64 = 4.0;
/// Replaces both `HEADROOM` and `RAMP` once `head_start` has enlarged the window. Growth is slower then, because each
/// further transfer needs a new connection, and a copy of small files would end before an oversized window could shrink
/// again.
const CAREFUL_GAIN: f64 = 1.5;
/// A transfer that takes this many times as long as on an idle network is assumed to have queued.
const QUEUED: f64 = 1.25;
/// A mean transfer time of this length ends the window's fast growth. No round trip takes this long, so such transfers
/// are queueing even if no faster round has been seen.
const SLOW: Duration = Duration::from_secs(2);
/// The share of refused requests that is ignored, because stores refuse a few at any load.
const TOLERATED: f64 = 0.05;
/// After throttling, the ceiling on the window grows by this fraction in the first round, by twice as much in the
/// second, and so on.
const RECOVERY: f64 = 1.0 / 128.0;
const SMALLEST: f64 = 2.0;
/// Failures shrink a window that starts wide to no less than this share of its initial value.
const WIDE_FLOOR: f64 = 1.0 / 8.0;
/// The fewest transfers from which a round is evaluated.
const SAMPLES: usize = 8;

/// Identifies a running transfer when its refusal or end is reported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    /// The round in which the transfer began.
    round: u64,
    /// Whether more transfers were in flight than ever before, so that this one had to open a connection.
    connects: bool,
}

#[derive(Debug, Default)]
struct Round {
    number: u64,
    most_in_flight: usize,
    succeeded: usize,
    refused: usize,
    is_throttled: bool,
    time: Duration,
}

#[derive(Debug)]
pub(super) struct Window {
    limit: f64,
    initial: f64,
    /// Failures other than throttling do not take `limit` below this.
    floor: f64,
    /// The upper bound of `limit`, or `None` if the window is fixed.
    largest: Option<f64>,
    /// An upper bound on `limit` that is set when the store refuses requests, and then slowly rises again.
    ceiling: f64,
    recovery: f64,
    is_ramping: bool,
    ramp: f64,
    headroom: f64,
    /// The shortest mean time of a round since the window was last at its initial value.
    unloaded: Duration,
    spacing: Option<Duration>,
    in_flight: usize,
    /// The most transfers that were ever in flight, and so the number of connections that were opened.
    connections: usize,
    /// The time to open a connection. It is subtracted from transfer times, because it does not indicate a queue.
    handshake: Duration,
    round: Round,
}

impl Window {
    /// Creates a window that allows `initial` concurrent transfers. It adapts up to `largest`, or stays fixed if that
    /// is `None`.
    pub(super) fn new(initial: usize, largest: Option<usize>) -> Self {
        Self {
            limit: initial as f64,
            initial: initial as f64,
            floor: initial as f64,
            largest: largest.map(|largest| largest.max(initial) as f64),
            ceiling: f64::INFINITY,
            recovery: 0.0,
            is_ramping: true,
            ramp: RAMP,
            headroom: HEADROOM,
            unloaded: Duration::MAX,
            spacing: None,
            in_flight: 0,
            connections: 0,
            handshake: Duration::ZERO,
            round: Round::default(),
        }
    }

    /// Like [`Self::new`], for an `initial` value that suits a fast line. The window grows slowly, and shrinks below
    /// that value if requests time out on a slow line.
    pub(super) fn wide(initial: usize, largest: Option<usize>) -> Self {
        let floor = (initial as f64 * WIDE_FLOOR).max(SMALLEST);
        Self { floor, ramp: CAREFUL_GAIN, headroom: CAREFUL_GAIN, ..Self::new(initial, largest) }
    }

    /// Skips the first round of growth, because `round_trip` is already known, and makes further growth slower. Does
    /// nothing for a fixed window.
    pub(super) fn head_start(&mut self, round_trip: Duration) {
        if let Some(largest) = self.largest {
            self.limit = largest.min(self.initial * RAMP);
            self.unloaded = round_trip;
            self.handshake = round_trip;
            self.ramp = CAREFUL_GAIN;
            self.headroom = CAREFUL_GAIN;
        }
    }

    /// Raises the limit to its upper bound. Does nothing for a fixed window.
    pub(super) fn open_fully(&mut self) {
        self.limit = self.largest.unwrap_or(self.limit);
    }

    pub(super) fn limit(&self) -> usize {
        self.limit as usize
    }

    /// The limit, if throttling has taken it below its initial value.
    pub(super) fn throttled_limit(&self) -> Option<usize> {
        (self.limit < self.initial).then(|| self.limit())
    }

    pub(super) const fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub(super) fn has_room(&self) -> bool {
        self.in_flight < self.limit()
    }

    /// Returns the interval between the starts of two transfers that is just short enough for the window's fastest
    /// growth. It is `None` until a round has been timed.
    pub(super) fn spacing(&self) -> Option<Duration> {
        self.spacing
    }

    /// Counts a transfer as in flight, and returns the ticket with which its end is reported.
    pub(super) fn begin(&mut self) -> Ticket {
        self.in_flight += 1;
        self.round.most_in_flight = self.round.most_in_flight.max(self.in_flight);
        let connects = self.in_flight > self.connections;
        self.connections += usize::from(connects);
        Ticket { round: self.round.number, connects }
    }

    /// Records that a store has throttled or failed a transfer, which stays in flight and is tried again.
    pub(super) fn refused(&mut self, ticket: Ticket, is_throttled: bool) {
        if ticket.round == self.round.number {
            self.round.refused += 1;
            self.round.is_throttled |= is_throttled;
            self.adjust();
        }
    }

    /// Records the end of a transfer. `time` is its duration, or `None` if it failed or was throttled.
    pub(super) fn end(&mut self, ticket: Ticket, time: Option<Duration>) {
        self.in_flight -= 1;
        if let Some(time) = time
            && ticket.round == self.round.number
        {
            self.round.succeeded += 1;
            // A transfer that was too quick for a handshake has reused a connection, which an earlier copy or scan left
            // open.
            let has_connected = ticket.connects && time >= 2 * self.handshake;
            self.round.time += if has_connected { time - self.handshake } else { time };
            self.adjust();
        }
    }

    /// Ends the round once it has enough samples, and sets the next limit: lower if the store refused too many
    /// requests, and otherwise according to how much the transfers have slowed down.
    fn adjust(&mut self) {
        let Round { number, most_in_flight, succeeded, refused, is_throttled, time } = self.round;
        let samples = succeeded + refused;
        let Some(max_limit) = self.largest else { return };
        if samples < SAMPLES.max(most_in_flight / 2) {
            return;
        }
        self.round = Round { number: number + 1, ..Round::default() };
        let peak_in_flight = most_in_flight as f64;
        let refused_share = refused as f64 / samples as f64;
        if refused_share > TOLERATED {
            let min_limit = if is_throttled { SMALLEST } else { self.floor.min(self.limit) };
            // Shrink by the refused share, but by at least a fifth and at most a half.
            self.ceiling = (peak_in_flight * (1.0 - refused_share).clamp(0.5, 0.8)).max(min_limit);
            self.limit = self.ceiling;
            self.recovery = 0.0;
            self.is_ramping = false;
            return;
        }
        self.recovery += RECOVERY;
        self.ceiling *= 1.0 + self.recovery;

        let mean_time = time.div_f64(succeeded as f64).max(Duration::from_micros(1));
        // Larger files or a longer route look like a queue that never drains, and shrink the window to its initial
        // value. The unloaded time is therefore measured anew there.
        self.unloaded = if self.limit <= self.initial { mean_time } else { self.unloaded.min(mean_time) };
        let slowdown = mean_time.div_duration_f64(self.unloaded);
        self.is_ramping &= slowdown < QUEUED && mean_time < SLOW;
        // Grow quickly until transfers queue. After that, aim at `headroom` times what the network carries.
        let wanted_limit = peak_in_flight * if self.is_ramping { self.ramp } else { self.headroom / slowdown };
        // Do not shrink the window merely because it was not used up.
        let wanted_limit = if slowdown < self.headroom { wanted_limit.max(self.limit) } else { wanted_limit };
        self.limit = wanted_limit.clamp(self.initial, max_limit).min(self.ceiling);
        self.spacing = Some(mean_time.div_f64(peak_in_flight.max(self.initial) * RAMP));
    }
}

#[cfg(test)]
mod tests;
