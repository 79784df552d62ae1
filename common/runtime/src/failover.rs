//! Failover for reads: tries several places in order, and uses the first that delivers. A *place* is anything that can
//! serve the read, such as a source or a copy of the data.
//!
//! The next place is tried as soon as one fails. If a place is only slower than usual, the next one is tried in
//! parallel, so that the slow read can still finish. A place that failed to deliver what another place delivered is
//! tried last for a while.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

/// The least time that a read from a healthy place gets before the next place is tried in parallel. A place that has
/// recently been slow gets longer.
pub const PATIENCE: Duration = Duration::from_secs(3);
const MAX_PATIENCE: Duration = Duration::from_secs(30);
/// How long a read from a place that has failed before may take, before the next place is tried in parallel.
const RETRY_PATIENCE: Duration = Duration::from_secs(1);
/// How long the duration of a place's slowest read is remembered, and extends the wait for its later reads.
const SLOW_FOR: Duration = Duration::from_secs(60);
/// For how long after its failure a place is tried only after all others. The pause doubles with each retry, up to
/// `MAX_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// The health of one place that can serve reads: whether it has failed, and how slow it has recently been.
#[derive(Debug, Default)]
pub struct Health(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Set if the place has failed: when it may be tried in its normal turn again, and the length of the current pause.
    outage: Option<(Instant, Duration)>,
    /// The slowest recent answer: when it came, and how long it took.
    slowest: Option<(Instant, Duration)>,
}

impl State {
    /// How long the slowest recent answer took; zero if there is none.
    fn slowest(&self) -> Duration {
        self.slowest.filter(|(at, _)| at.elapsed() < SLOW_FOR).map(|(_, took)| took).unwrap_or_default()
    }
}

impl Health {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the place has failed and has not delivered since.
    pub fn has_failed(&self) -> bool {
        self.state().outage.is_some()
    }

    /// Returns how long to wait for a read from this place before also trying the next, or `None` if the place is
    /// paused after a failure.
    ///
    /// A healthy place gets 1.5 times its slowest recent read, within `PATIENCE` and `MAX_PATIENCE`. When a pause has
    /// ended, one read is admitted and a pause of twice the length begins.
    fn admit(&self) -> Option<Duration> {
        let mut state = self.state();
        let now = Instant::now();
        match state.outage {
            None => Some((state.slowest() * 3 / 2).clamp(PATIENCE, MAX_PATIENCE)),
            Some((until, _)) if now < until => None,
            Some((_, pause)) => {
                let pause = (pause * 2).min(MAX_PAUSE);
                state.outage = Some((now + pause, pause));
                Some(RETRY_PATIENCE)
            }
        }
    }

    /// Records a successful read, which ends any outage. `took` is remembered if it is the slowest recent read.
    fn record_success(&self, took: Duration) {
        let mut state = self.state();
        state.outage = None;
        if took > state.slowest() {
            state.slowest = Some((Instant::now(), took));
        }
    }

    /// Records a failure of the place. Returns whether the failure begins a new outage.
    fn record_failure(&self) -> bool {
        let mut state = self.state();
        let is_new = state.outage.is_none();
        state.outage.get_or_insert((Instant::now() + FIRST_PAUSE, FIRST_PAUSE));
        is_new
    }
}

struct Attempt<F> {
    place: usize,
    started: Instant,
    future: Pin<Box<F>>,
}

/// Removes the next place to try from `untried`, and returns its index and how long to wait for it.
fn take_next(places: &[&Health], untried: &mut Vec<usize>) -> Option<(usize, Duration)> {
    let admitted = untried.iter().enumerate().find_map(|(position, place)| Some((position, places[*place].admit()?)));
    // If all remaining places are paused, try the first of them anyway.
    let (position, patience) = admitted.unwrap_or((0, RETRY_PATIENCE));
    (position < untried.len()).then(|| (untried.remove(position), patience))
}

/// Calls `attempt` with the indexes of `places`, which are in order of preference, until one attempt succeeds. The
/// other attempts are then dropped. `on_outage` is called when a place is marked unhealthy, with its error, or with
/// `None` if it was only slow.
///
/// # Errors
/// If all places fail: their errors, in the order of `places`.
pub async fn first_success<T, E, F: Future<Output = Result<T, E>>>(
    places: &[&Health],
    attempt: impl Fn(usize) -> F,
    on_outage: impl Fn(usize, Option<&E>),
) -> Result<T, Vec<E>> {
    let mut untried_places: Vec<usize> = (0..places.len()).collect();
    let mut running = Vec::<Attempt<F>>::new();
    let mut failures = Vec::<(usize, E)>::new();
    // Whether to start the next place now, and when to do so if no attempt ends first.
    let mut is_next_due = true;
    let mut next_due_at = Instant::now();
    loop {
        if is_next_due && let Some((place, patience)) = take_next(places, &mut untried_places) {
            let started = Instant::now();
            next_due_at = started + patience;
            running.push(Attempt { place, started, future: Box::pin(attempt(place)) });
        }
        if running.is_empty() {
            failures.sort_by_key(|(place, _)| *place);
            return Err(failures.into_iter().map(|(_, error)| error).collect());
        }
        // Resolves with the position in `running` and the result of the first attempt that ends.
        let first_to_end = poll_fn(|context| {
            for (position, attempt) in running.iter_mut().enumerate() {
                if let Poll::Ready(result) = attempt.future.as_mut().poll(context) {
                    return Poll::Ready((position, result));
                }
            }
            Poll::Pending
        });
        let ended_attempt = if untried_places.is_empty() {
            Some(first_to_end.await)
        } else {
            timeout_at(next_due_at, first_to_end).await.ok()
        };
        match ended_attempt {
            // The newest attempt is slow. Start the next place, and let the running attempts continue.
            None => is_next_due = true,
            Some((position, Err(error))) => {
                // Only a failure of the newest attempt starts the next place early. An older one has a successor
                // already.
                is_next_due = position + 1 == running.len();
                failures.push((running.remove(position).place, error));
            }
            Some((position, Ok(value))) => {
                places[running[position].place].record_success(running[position].started.elapsed());
                // Mark the failed and the overtaken places as unhealthy only now that another has delivered. If all
                // fail, the request itself may be at fault.
                let overtaken = running[..position].iter().map(|attempt| (attempt.place, None));
                for (place, error) in failures.iter().map(|(place, error)| (*place, Some(error))).chain(overtaken) {
                    if places[place].record_failure() {
                        on_outage(place, error);
                    }
                }
                return Ok(value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use tokio::time::sleep;

    use super::*;

    /// After how many seconds a place answers, and whether it delivers.
    type Answer = (u64, bool);
    const WORKS: Answer = (0, true);
    const REFUSES: Answer = (0, false);
    const HANGS: Answer = (600, false);

    /// The place that delivered, the places that were tried, and the seconds that it took.
    async fn read(health: &[Health; 3], answers: [Answer; 3]) -> (Result<usize, Vec<usize>>, Vec<usize>, u64) {
        let tried = RefCell::new(Vec::new());
        let started = Instant::now();
        let attempt = |place: usize| {
            tried.borrow_mut().push(place);
            async move {
                let (seconds, delivers) = answers[place];
                sleep(Duration::from_secs(seconds)).await;
                if delivers { Ok(place) } else { Err(place) }
            }
        };
        let result = first_success(&health.each_ref(), attempt, |_, _| {}).await;
        (result, tried.into_inner(), started.elapsed().as_secs())
    }

    // Promise: mounts/failover
    #[tokio::test(start_paused = true)]
    async fn only_the_first_read_waits_for_a_dead_place() {
        let health = Default::default();
        assert_eq!(read(&health, [WORKS; 3]).await, (Ok(0), vec![0], 0));
        assert_eq!(read(&health, [HANGS, REFUSES, WORKS]).await, (Ok(2), vec![0, 1, 2], 3));
        assert_eq!(read(&health, [HANGS, REFUSES, WORKS]).await, (Ok(2), vec![2], 0));
        // It is still the last resort.
        assert_eq!(read(&health, [REFUSES, WORKS, REFUSES]).await, (Ok(1), vec![2, 0, 1], 0));
    }

    // The agent returns to a failed place once that answers again.
    #[tokio::test(start_paused = true)]
    async fn a_dead_place_is_tried_again_after_growing_pauses() {
        let health = Default::default();
        assert_eq!(read(&health, [HANGS, WORKS, WORKS]).await.0, Ok(1));
        sleep(FIRST_PAUSE).await;
        assert_eq!(read(&health, [HANGS, WORKS, WORKS]).await, (Ok(1), vec![0, 1], 1));
        sleep(FIRST_PAUSE).await;
        assert_eq!(read(&health, [WORKS; 3]).await, (Ok(1), vec![1], 0));
        sleep(FIRST_PAUSE).await;
        assert_eq!(read(&health, [WORKS; 3]).await, (Ok(0), vec![0], 0));
        assert!(!health[0].has_failed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_link_carries_a_read_twice_only_once() {
        let health = Default::default();
        assert_eq!(read(&health, [(5, true); 3]).await, (Ok(0), vec![0, 1], 5));
        assert_eq!(read(&health, [(6, true); 3]).await, (Ok(0), vec![0], 6));
        sleep(SLOW_FOR).await;
        assert_eq!(read(&health, [HANGS, WORKS, WORKS]).await, (Ok(1), vec![0, 1], 3));
    }

    #[tokio::test(start_paused = true)]
    async fn what_no_place_has_counts_against_none() {
        let health = Default::default();
        assert_eq!(read(&health, [(4, false), REFUSES, REFUSES]).await, (Err(vec![0, 1, 2]), vec![0, 1, 2], 4));
        assert!(!health.iter().any(Health::has_failed));
    }
}
