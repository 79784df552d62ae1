//! Flow control of copies and scans: admits transfers within a [`window`] and the memory limit, and times their steps.
//!
//! Whole files and parts each have their own window, because their times cannot be compared. The pure submodules make
//! the decisions; this module has the clock and does the waiting.
//!
//! Invariant: a task that holds a [`Slot`] or memory does not ask for either again, because that could deadlock.

mod bottleneck;
mod ranges;
pub mod store;
mod window;

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fluvial_base::copies::transfer::Bottleneck;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_stores::backend::Reader;
use fluvial_stores::backend::transport::signals::{self, Signal};
use fluvial_stores::error::TransferError;
use futures::TryStreamExt as _;
use futures::stream::FuturesOrdered;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use tokio::sync::{Notify, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::Instant;

use self::bottleneck::Accounts;
pub(crate) use self::bottleneck::Step;
use self::ranges::Ranges;
use self::window::{Ticket, Window};

/// Memory permits are counted in units of this size.
const MEMORY_UNIT: u64 = 64 << 10;
/// The memory for the connection buffers of one file. It matters once hundreds of files are in flight.
const CONNECTION_MEMORY: u64 = 128 << 10;
/// How many whole files are in flight for each stream. Small files wait for round trips and syncs, not for bandwidth.
const FILES_PER_STREAM: usize = 4;
/// Transfers of at least this many bytes get staggered starts. If they started together, they would share the
/// connection equally, end together, and leave it idle until the next requests arrive.
const SPACED_FROM: u64 = 256 << 10;
/// The longest interval between the starts of two spaced transfers. The interval is derived from the previous round's
/// transfer times, so without this cap one stalled round would slow down the next.
const MAX_SPACING: Duration = Duration::from_millis(50);
/// Under throttling, parts grow to at most this multiple of the job's part size, which bounds what a failed request
/// wastes.
const MAX_PART_GROWTH: u64 = 8;
/// How often the bottleneck is determined.
const PERIOD: Duration = Duration::from_secs(1);
/// If a round trip takes at least this long, a copy of small files starts with a larger window.
const FAR: Duration = Duration::from_millis(40);

#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) streams: usize,
    /// The limit to which `streams` may grow; `None` if the number is fixed.
    pub(crate) most_streams: Option<usize>,
    pub(crate) memory: u64,
    pub(crate) part_size: u64,
}

/// The kind of backend at one end of a copy. With several sources, flow control uses the kind that comes last here.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum End {
    Local,
    Store,
    /// A relay has flow control of its own, and needs a full queue to form its batches.
    Relay,
    /// A file server may have a small limit on open files, and does not report overload.
    FileServer,
}

impl End {
    /// Classifies a backend for flow control.
    pub(crate) fn of(backend: &dyn Reader) -> Self {
        match backend.capabilities() {
            _ if backend.as_relay().is_some() => Self::Relay,
            capabilities if capabilities.is_local => Self::Local,
            capabilities if capabilities.has_directories() => Self::FileServer,
            _ => Self::Store,
        }
    }
}

/// A lock that a large file holds while it starts its parts, so that large files are sent one after another.
pub(crate) type Turn = OwnedMutexGuard<()>;

/// What a transfer carries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    File,
    Part,
}

struct State {
    /// The windows, indexed by [`Load`].
    windows: [Window; 2],
    ranges: Ranges,
    accounts: Accounts,
}

/// The queue of transfers that wait for room in a window.
struct Gate {
    /// When the next spaced transfer may start. The transfer at the head of the queue holds this lock.
    next_start: tokio::sync::Mutex<Instant>,
    ended: Notify,
}

/// Limits the concurrency and memory of one copy, and measures where its time goes.
pub(crate) struct Flow {
    state: Mutex<State>,
    /// The queues, indexed by [`Load`].
    gates: [Gate; 2],
    large_files: Semaphore,
    turn: Arc<tokio::sync::Mutex<()>>,
    memory: Arc<Semaphore>,
    memory_units: u32,
    part_size: u64,
    pub(crate) adapts: bool,
    /// The source and the target.
    ends: [End; 2],
    /// The most parts that may be in progress at once. For a local target, this includes written parts that wait for a
    /// shared sync.
    pub(crate) most_parts: usize,
}

impl Flow {
    /// Creates the flow control of one copy. Its concurrency adapts only if `limits` allow that, one end is a store or
    /// a relay, and neither is a file server.
    pub(crate) fn new(limits: Limits, source: End, target: End) -> Arc<Self> {
        let Limits { streams, part_size, .. } = limits;
        let most_streams =
            if matches!(source.max(target), End::Store | End::Relay) { limits.most_streams } else { None };
        // The memory holds at least one part, and at most one part for each stream.
        let memory = limits.memory.clamp(part_size, most_streams.unwrap_or(streams) as u64 * part_size);
        let memory_units = memory.div_ceil(MEMORY_UNIT) as u32;
        let parts_in_memory = (memory / part_size) as u32;
        // One concurrency window is for whole files, and one for parts.
        let mut windows = [FILES_PER_STREAM, 1]
            .map(|per_stream| Window::new(streams * per_stream, most_streams.map(|most| most * per_stream)));
        if source == End::Relay {
            windows.iter_mut().for_each(Window::open_fully);
        }
        let mut accounts = Accounts::default();
        accounts.of(Step::Source).is_local = source == End::Local;
        accounts.of(Step::Target).is_local = target == End::Local;
        Arc::new(Self {
            state: Mutex::new(State { windows, ranges: Ranges::new(parts_in_memory), accounts }),
            gates: [(); 2].map(|()| Gate { next_start: Instant::now().into(), ended: Notify::new() }),
            large_files: Semaphore::new(streams * FILES_PER_STREAM),
            turn: Arc::default(),
            memory: Arc::new(Semaphore::new(memory_units as usize)),
            memory_units,
            part_size,
            adapts: most_streams.is_some(),
            ends: [source, target],
            // An adaptive copy to a local target allows twice as many, because written parts wait for a shared sync.
            most_parts: streams.max(parts_in_memory as usize)
                * if most_streams.is_some() && target == End::Local { 2 } else { 1 },
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    /// Raises the initial concurrency if the files are small and the listings have shown a long round trip. Such a copy
    /// might otherwise end before its concurrency has grown.
    pub(crate) fn prepare(&self, mean_bytes: u64) {
        let mut state = self.state();
        let round_trip = state.accounts.round_trip();
        if round_trip >= FAR && mean_bytes < SPACED_FROM {
            state.windows[Load::File as usize].head_start(round_trip);
        }
    }

    /// The part size for an upload that begins now. If a store throttles, parts grow, so that the same memory takes
    /// fewer requests.
    pub(crate) fn part_size(&self) -> u64 {
        let Some(parts) = self.state().windows[Load::Part as usize].throttled_limit() else { return self.part_size };
        let fitting = u64::from(self.memory_units) * MEMORY_UNIT / parts as u64;
        // Round down to a power of two, which the hashes of parts require.
        1 << fitting.clamp(self.part_size, self.part_size * MAX_PART_GROWTH).ilog2()
    }

    /// Waits for permission to begin a multipart file. This bounds the number of unfinished uploads, however large the
    /// window for small files has grown.
    pub(crate) async fn open_large(&self) -> Option<SemaphorePermit<'_>> {
        self.large_files.acquire().await.ok()
    }

    /// Waits for a large file's turn to start its parts, or returns `None` immediately if the concurrency is fixed.
    ///
    /// Large files are sent one after another, so that each is completed and read back while the next keeps the
    /// connection busy.
    pub(crate) async fn turn(&self) -> Option<Turn> {
        if self.adapts { Some(self.turn.clone().lock_owned().await) } else { None }
    }

    /// Returns how many files may be in progress. An adaptive copy allows twice its concurrency limit, because some
    /// files only wait for a slot or for the journal.
    pub(crate) fn open_files(&self) -> usize {
        self.state().windows[Load::File as usize].limit() * if self.adapts { 2 } else { 1 }
    }

    /// Returns how many finished files may wait to share one journal commit: half of those in flight, so the others
    /// keep running. It is 0 for a remote copy with fixed concurrency.
    pub(crate) fn files_per_commit(&self) -> usize {
        if self.adapts || self.is_local() { self.state().windows[Load::File as usize].in_flight() / 2 } else { 0 }
    }

    /// Whether all ends are directories of this machine.
    pub(crate) fn is_local(&self) -> bool {
        self.ends == [End::Local; 2]
    }

    /// Reserves memory without a slot. A request for more than the whole budget reserves all of it.
    pub(crate) async fn memory(&self, bytes: u64) -> Result<OwnedSemaphorePermit, TransferError> {
        let units = u32::try_from(bytes.div_ceil(MEMORY_UNIT)).unwrap_or(u32::MAX).clamp(1, self.memory_units);
        let permit = self.memory.clone().acquire_many_owned(units).await;
        permit.map_err(|_| TransferError::Cancelled { op: "copy" })
    }

    /// Waits until a transfer may start: its window has room, its memory is reserved, and enough time has passed since
    /// the last large transfer began.
    pub(crate) async fn admit(self: &Arc<Self>, load: Load, bytes: u64) -> Result<Slot, TransferError> {
        let gate = &self.gates[load as usize];
        let mut next_start = gate.next_start.lock().await;
        while !self.state().windows[load as usize].has_room() {
            gate.ended.notified().await;
        }
        let connection_bytes =
            if self.adapts && load == Load::File && self.ends.contains(&End::Store) { CONNECTION_MEMORY } else { 0 };
        let memory = self.memory(bytes + connection_bytes).await?;
        if self.adapts && bytes >= SPACED_FROM {
            // A timer takes at least a millisecond, so shorter waits are accumulated until they are worth a sleep.
            if *next_start > Instant::now() + Duration::from_millis(2) {
                tokio::time::sleep_until(*next_start).await;
            }
            *next_start = Instant::now().max(*next_start) + self.spacing(load, bytes);
        }
        let ticket = self.state().windows[load as usize].begin();
        let began = Instant::now();
        let is_disturbed = Arc::default();
        Ok(Slot { flow: self.clone(), load, bytes, ticket, began, is_disturbed, _memory: memory })
    }

    /// Runs a call that moves no data through this machine, such as a lookup, within the concurrency limit for files.
    /// Its time counts towards `end`.
    pub(crate) async fn request<T>(
        self: &Arc<Self>,
        end: Step,
        call: impl Future<Output = Result<T, TransferError>>,
    ) -> Result<T, TransferError> {
        self.admit(Load::File, 0).await?.run(end, call).await
    }

    /// How long after the start of this transfer the next large one may start.
    fn spacing(&self, load: Load, bytes: u64) -> Duration {
        let state = self.state();
        // Until the window has timed a round of transfers, space them so that eight parts start in each round trip.
        let first = state.accounts.round_trip().mul_f64(bytes as f64 / self.part_size as f64) / 8;
        state.windows[load as usize].spacing().unwrap_or(first).min(MAX_SPACING)
    }

    /// Runs a call that is not a transfer, and uses its response times to estimate the round trip to `end`, the source
    /// or the target.
    pub(crate) fn observe<F: Future>(self: &Arc<Self>, end: Step, call: F) -> impl Future<Output = F::Output> + use<F> {
        let flow = self.clone();
        signals::listen(move |signal| flow.note(end, signal), call)
    }

    /// Updates the statistics with a signal from a backend: a response time, a throttled or failed request, or a wait
    /// for a bandwidth limit.
    fn note(&self, step: Step, signal: Signal) {
        let State { accounts, ranges, .. } = &mut *self.state();
        match signal {
            Signal::Answered(time) => {
                let quickest = accounts.of(step).quickest_answer.get_or_insert(time);
                *quickest = time.min(*quickest);
            }
            Signal::Throttled | Signal::Failed => {
                accounts.of(step).throttled += 1.0;
                ranges.back_off();
            }
            Signal::Held => accounts.is_held = true,
            Signal::Limited(time) => {
                accounts.limited += time;
                if time > PERIOD {
                    ranges.back_off();
                }
            }
        }
    }

    /// Runs `call`, and adds its duration to the total for `step`, from which the bottleneck is determined.
    pub(crate) async fn time<T>(&self, step: Step, call: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let result = call.await;
        self.state().accounts.of(step).time += began.elapsed();
        result
    }

    /// Reports the current bottleneck to `show` periodically.
    pub(crate) async fn watch(&self, show: impl Fn(Option<Bottleneck>)) -> Infallible {
        let processors = std::thread::available_parallelism().map_or(1, usize::from) as f64;
        loop {
            let began = Instant::now();
            let used = processor_seconds();
            tokio::time::sleep(PERIOD).await;
            let load = (processor_seconds() - used) / began.elapsed().as_secs_f64() / processors;
            let State { accounts, windows, ranges } = &mut *self.state();
            let [files, parts] = windows.each_ref().map(Window::limit);
            let bottleneck = accounts.bottleneck(load);
            tracing::debug!(files, parts, ranges = ranges.count(), load, ?bottleneck, "flow of a copy");
            show(bottleneck);
            accounts.is_held = false;
            // The statistics age only after a transfer has ended, because on a slow connection many periods pass
            // between two parts.
            if accounts.transfers >= 1.0 {
                accounts.age();
            }
        }
    }
}

/// The processor time that this process has used so far, in user and kernel mode.
fn processor_seconds() -> f64 {
    let usage = getrusage(UsageWho::RUSAGE_SELF);
    let microseconds = usage.map_or(0, |usage| (usage.user_time() + usage.system_time()).num_microseconds());
    microseconds as f64 / 1e6
}

/// Permission for one transfer to run, with its reserved memory. Dropping it ends the transfer and records its
/// duration.
pub(crate) struct Slot {
    flow: Arc<Flow>,
    load: Load,
    bytes: u64,
    ticket: Ticket,
    began: Instant,
    /// Set if the transfer failed or was throttled, so that its duration says nothing about the network.
    is_disturbed: Arc<AtomicBool>,
    _memory: OwnedSemaphorePermit,
}

impl Slot {
    /// Runs one step of the transfer, such as its read or write. Records its duration, and any throttling or failure.
    pub(crate) async fn run<T, E>(&self, step: Step, call: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        self.flow.time(step, self.listen(step, Box::pin(call))).await
    }

    /// Runs a call, and reports its failed and throttled requests to the concurrency window, which may then shrink.
    async fn listen<T, E>(&self, step: Step, call: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let flow = self.flow.clone();
        let load = self.load;
        let ticket = self.ticket;
        let is_disturbed = self.is_disturbed.clone();
        let listener = move |signal| {
            flow.note(step, signal);
            if matches!(signal, Signal::Throttled | Signal::Failed) {
                is_disturbed.store(true, Ordering::Relaxed);
                flow.state().windows[load as usize].refused(ticket, matches!(signal, Signal::Throttled));
            }
        };
        let result = signals::listen(listener, call).await;
        self.is_disturbed.fetch_or(result.is_err(), Ordering::Relaxed);
        result
    }

    /// Reads a part from the source, possibly as several concurrent [`ranges`], and joins them. `read` takes an offset
    /// in the part and a length.
    pub(crate) async fn read_part<E, F>(&self, read: impl Fn(u64, u64) -> F) -> Result<Bytes, E>
    where
        F: Future<Output = Result<Bytes, E>>,
    {
        let ranges = self.flow.time(Step::Source, self.in_ranges(1, read)).await?;
        if let [whole] = &ranges[..] {
            return Ok(whole.clone());
        }
        // The ranges are joined without an await in between, so at most one part per thread is in memory twice.
        let mut part = BytesMut::with_capacity(self.bytes as usize);
        part.extend(ranges);
        Ok(part.freeze())
    }

    /// Calls `read` for all [`ranges`] of a part concurrently, and returns the results in order. Each range begins at a
    /// multiple of `alignment`, and may therefore be empty. The caller times its own steps.
    pub(crate) async fn in_ranges<T, E, F>(&self, alignment: u64, read: impl Fn(u64, u64) -> F) -> Result<Vec<T>, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let flow = &self.flow;
        let began = Instant::now();
        let [source, _] = flow.ends;
        let may_split = flow.adapts && self.bytes >= flow.part_size && source == End::Store;
        let count = if may_split { flow.state().ranges.count() } else { 1 };
        let start = |number: u64| (self.bytes * number / count).next_multiple_of(alignment).min(self.bytes);
        let reads: FuturesOrdered<_> = (0..count).map(|at| read(start(at), start(at + 1) - start(at))).collect();
        let results = self.listen(Step::Source, reads.try_collect()).await?;
        if may_split {
            flow.state().ranges.read(count, began.elapsed());
        }
        Ok(results)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let time = (!self.is_disturbed.load(Ordering::Relaxed)).then(|| self.began.elapsed());
        let mut state = self.flow.state();
        state.windows[self.load as usize].end(self.ticket, time);
        state.accounts.transfers += 1.0;
        state.accounts.bytes += self.bytes as f64;
        self.flow.gates[self.load as usize].ended.notify_one();
    }
}

#[cfg(test)]
mod tests;
