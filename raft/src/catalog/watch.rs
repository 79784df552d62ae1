//! ② Watches: each watcher pulls applied events at its own pace.
//!
//! Recent events are in a shared ring buffer. A watcher that falls behind it reads the catalog's history, and one that
//! falls behind that gets [`StoreError::Compacted`]. Watchers have no buffers, so a slow one costs only its cursor.
//!
//! A watcher sleeps until a key under its prefix changes ([`crate::catalog::wake`]).
//!
//! Invariants: the ring holds whole revisions without gaps above its floor; a revision is published after its events
//! are in the ring and its rows in the catalog.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use fluvial_base::store::{Event, Revision};
use fluvial_macros::dyn_async;
use rusqlite::Connection;
use tokio::sync::{Semaphore, watch};

use crate::blocking::{blocking, injected_bug};
use crate::catalog::query::{self, event_bytes};
use crate::catalog::schema;
use crate::catalog::wake::{Subscription, Watchers};
use crate::health::{Failure, Health};
use crate::store::{PAGE_BYTES, StoreError, WatchSource};

/// The limits of the ring buffer. 8,192 events cover a few seconds at the peak write rate, and 8 MiB keeps an idle hub
/// small even if every event is a large object.
const RING_EVENTS: usize = 8192;
const RING_BYTES: usize = 8 << 20;
/// The maximum number of events that a watcher receives at once, so that a lagging watcher does not load its whole
/// backlog into memory.
const BATCH: usize = 1024;
/// The size of the read connection pool. More readers would only compete for CPUs, and opening a connection costs more
/// than most reads.
const READERS: usize = 16;
/// The maximum number of results that are being read or are waiting for their callers. It bounds memory on a busy hub,
/// where reading is faster than the callers, and each result can be a whole page.
const PENDING_READS: usize = 2 * READERS;

/// How many events the ring holds. Simulations have fewer events, so they use a smaller ring to make watchers fall
/// behind.
fn ring_events() -> usize {
    #[cfg(debug_assertions)]
    if fluvial_runtime::simulation::running() {
        return 8;
    }
    RING_EVENTS
}

#[derive(Default)]
struct Ring {
    /// The ring holds every event after this revision.
    floor: Revision,
    events: VecDeque<Arc<Event>>,
    bytes: usize,
}

impl Ring {
    /// Appends events, and then drops the oldest whole revisions until the ring is within its limits.
    fn push(&mut self, events: Vec<Arc<Event>>) {
        for event in events {
            self.bytes += event_bytes(&event);
            self.events.push_back(event);
        }
        while self.events.len() > ring_events() || self.bytes > RING_BYTES {
            let Some(first) = self.events.front().map(|event| event.revision) else { break };
            while let Some(event) = self.events.pop_front_if(|event| event.revision == first) {
                self.bytes -= event_bytes(&event);
            }
            self.floor = first;
        }
    }
}

struct Readers {
    path: PathBuf,
    generation: u64,
    idle: Vec<Connection>,
}

/// The state that the state machine publishes to readers and watchers.
pub struct Shared {
    revision: watch::Sender<Revision>,
    /// How many log entries are applied: one more than the index of the last one.
    applied: watch::Sender<u64>,
    ring: RwLock<Ring>,
    watchers: Watchers,
    /// Held from marking the watchers until the revision is published. Otherwise a watcher that registered in between
    /// could miss that revision's events.
    publishing: Mutex<()>,
    readers: Mutex<Readers>,
    permits: Arc<Semaphore>,
    pending: Semaphore,
    generation: AtomicU64,
    pub health: Arc<Health>,
}

impl Shared {
    /// Creates the state for the catalog at `path`, which is at `revision` and has applied `applied` log entries.
    pub fn new(path: &Path, generation: u64, revision: Revision, applied: u64, health: Arc<Health>) -> Self {
        Self {
            revision: watch::Sender::new(revision),
            applied: watch::Sender::new(applied),
            ring: RwLock::new(Ring { floor: revision, ..Ring::default() }),
            watchers: Watchers::default(),
            publishing: Mutex::default(),
            readers: Mutex::new(Readers { path: path.to_owned(), generation, idle: Vec::new() }),
            permits: Arc::new(Semaphore::new(READERS)),
            pending: Semaphore::new(PENDING_READS),
            generation: AtomicU64::new(generation),
            health,
        }
    }

    fn readers(&self) -> MutexGuard<'_, Readers> {
        self.readers.locked()
    }

    fn publishing(&self) -> MutexGuard<'_, ()> {
        self.publishing.locked()
    }

    pub fn path(&self) -> PathBuf {
        self.readers().path.clone()
    }

    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub fn revision(&self) -> Revision {
        *self.revision.borrow()
    }

    /// Subscribes to the number of applied log entries.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    pub fn revisions(&self) -> watch::Receiver<Revision> {
        self.revision.subscribe()
    }

    /// Publishes the changes of a catalog commit.
    pub fn publish(&self, events: Vec<Arc<Event>>, revision: Revision, applied: u64) {
        let publishing = self.publishing();
        let concerned = self.watchers.mark(&events);
        if !events.is_empty() {
            self.ring.write().ignore_poison().push(events);
        }
        self.revision.send_if_modified(|current| std::mem::replace(current, revision) != revision);
        drop(publishing);
        self.applied.send_replace(applied);
        Watchers::wake(&concerned);
    }

    /// Moves readers and watchers to another catalog file, after a snapshot was installed.
    pub fn replace(&self, path: &Path, generation: u64, revision: Revision, applied: u64) {
        {
            let mut readers = self.readers();
            *readers = Readers { path: path.to_owned(), generation, idle: Vec::new() };
            self.generation.store(generation, Ordering::Release);
        }
        *self.ring.write().ignore_poison() = Ring { floor: revision, ..Ring::default() };
        let publishing = self.publishing();
        let concerned = self.watchers.mark_all(revision);
        self.revision.send_replace(revision);
        drop(publishing);
        self.applied.send_replace(applied);
        Watchers::wake(&concerned);
    }

    /// Registers a watcher of `prefix`. The lock keeps a commit from being published halfway through.
    fn subscribe(&self, prefix: &str) -> Arc<Subscription> {
        let _publishing = self.publishing();
        self.watchers.enter(prefix, self.revision())
    }

    /// Takes an idle reading connection or opens one, and returns it with its catalog's generation.
    fn connection(&self) -> Result<(Connection, u64), StoreError> {
        loop {
            let (idle, path, generation) = {
                let mut readers = self.readers();
                (readers.idle.pop(), readers.path.clone(), readers.generation)
            };
            match idle.map_or_else(|| schema::open_reader(&path), Ok) {
                Ok(db) => return Ok((db, generation)),
                // A snapshot was installed meanwhile and the old file was deleted, so retry with the new one.
                Err(_) if self.generation() != generation => {}
                Err(error) => return Err(StoreError::storage(error)),
            }
        }
    }

    /// Runs `read` on a reading connection. Blocks the thread for as long as it reads.
    pub fn read<T>(&self, read: impl FnOnce(&mut Connection) -> Result<T, StoreError>) -> Result<T, StoreError> {
        let (mut db, generation) = self.connection()?;
        let result = read(&mut db);
        let mut readers = self.readers();
        if readers.generation == generation && readers.idle.len() < READERS {
            readers.idle.push(db);
        }
        result
    }

    /// Runs `read` with a pooled connection on the blocking pool. Semaphores limit the reads that run, and the results
    /// that wait for their callers.
    pub async fn read_blocking<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&mut Connection) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let _pending = self.pending.acquire().await.map_err(StoreError::storage)?;
        let permit = Arc::clone(&self.permits).acquire_owned().await.map_err(StoreError::storage)?;
        let shared = Arc::clone(self);
        let work = move || {
            let result = shared.read(read);
            // Release the permit now; on a busy hub the caller resumes much later.
            drop(permit);
            result
        };
        blocking(work).await.map_err(StoreError::storage)?
    }

    /// Reads a batch of the events after `after` and up to `last` from the ring, with the revision up to which the
    /// batch is complete. Returns `None` if the ring no longer holds those events.
    fn recent(&self, after: Revision, last: Revision, prefix: &str) -> Option<(Vec<Arc<Event>>, Revision)> {
        let ring = self.ring.read().ignore_poison();
        if after < ring.floor {
            return None;
        }
        let start = ring.events.partition_point(|event| event.revision <= after);
        let mut batch: Vec<Arc<Event>> = Vec::new();
        let mut bytes = 0;
        for event in ring.events.range(start..).take_while(|event| event.revision <= last) {
            // End a full batch, but never in the middle of a revision.
            if let Some(previous) = batch.last()
                && (batch.len() >= BATCH || bytes >= PAGE_BYTES)
                && previous.revision != event.revision
            {
                let complete_revision = previous.revision;
                return Some((batch, complete_revision));
            }
            if event.key.starts_with(prefix) {
                bytes += event_bytes(event);
                batch.push(Arc::clone(event));
            }
        }
        Some((batch, last))
    }
}

/// A watch on this replica's catalog.
pub struct LocalWatch {
    shared: Arc<Shared>,
    at: Revision,
    prefix: String,
    mark: Arc<Subscription>,
    failures: watch::Receiver<Option<Failure>>,
}

impl LocalWatch {
    /// Watches `prefix` for events after the revision `after`, which this replica must already have applied.
    pub async fn start(shared: &Arc<Shared>, prefix: &str, after: Revision) -> Result<Self, StoreError> {
        let oldest = shared.read_blocking(|db| query::oldest(db)).await?;
        if after < oldest {
            return Err(StoreError::Compacted { oldest });
        }
        let mark = shared.subscribe(prefix);
        let failures = shared.health.failures();
        Ok(Self { shared: Arc::clone(shared), at: after, prefix: prefix.to_owned(), mark, failures })
    }
}

impl Drop for LocalWatch {
    fn drop(&mut self) {
        self.shared.watchers.leave(&self.mark);
    }
}

#[dyn_async]
impl WatchSource for LocalWatch {
    async fn next(&mut self) -> Result<Vec<Arc<Event>>, StoreError> {
        // The `injected_bug!` branches are faults that only a simulation injects.
        loop {
            // Read the newest revision before this watcher's mark, or an event could be missed (see `wake`).
            let newest_revision = self.shared.revision();
            let marks = self.mark.marks();
            self.at = marks.skip(self.at, newest_revision);
            // Read pending events from the ring buffer, or from the history if the ring no longer has them.
            if newest_revision > self.at {
                let (mut events, complete_revision) =
                    match self.shared.recent(self.at, marks.due.min(newest_revision), &self.prefix) {
                        Some(recent) => recent,
                        None if injected_bug!(WatchDropsOnLag) => (Vec::new(), newest_revision),
                        None => {
                            let read_revision = self.at;
                            let prefix = self.prefix.clone();
                            self.shared.read_blocking(move |db| query::events(db, &prefix, read_revision)).await?
                        }
                    };
                if injected_bug!(WatchCutsBatch) && events.len() > 1 {
                    events.truncate(1);
                }
                self.at = self.at.max(complete_revision);
                if !events.is_empty() {
                    return Ok(events);
                }
                if self.at < newest_revision {
                    continue;
                }
            }

            // No event is pending, so sleep until a commit affects this watcher.
            let closed = || StoreError::unavailable("the store is closed");
            tokio::select! {
                () = self.mark.wait() => {}
                // This node has stopped, so the watcher must move to another.
                failure = self.failures.wait_for(Option::is_some) => {
                    let failure = failure.map_err(|_| closed())?;
                    return Err(failure.as_ref().map_or_else(closed, StoreError::stopped));
                }
            }
        }
    }

    fn revision(&self) -> Revision {
        let newest = self.shared.revision();
        self.mark.marks().skip(self.at, newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_sleeping_watcher_does_not_read_the_history_of_others() {
        // There is no catalog, so a watcher fails if it falls behind the ring.
        let shared = Arc::new(Shared::new(Path::new("missing"), 0, Revision(0), 0, Arc::default()));
        let mut watch = LocalWatch {
            shared: shared.clone(),
            at: Revision(0),
            prefix: "/a/".to_owned(),
            mark: shared.subscribe("/a/"),
            failures: shared.health.failures(),
        };
        let mut revisions = (1..).map(Revision);
        for others in [2 * RING_EVENTS, 4 * RING_EVENTS] {
            for key in std::iter::repeat_n("/b/x", others).chain(["/a/x", "/b/x"]) {
                let revision = revisions.next().unwrap();
                let event = Arc::new(Event { revision, key: key.to_owned(), value: None, previous: None });
                shared.publish(vec![event], revision, revision.0);
            }
            let events = watch.next().await.unwrap();
            assert_eq!(Vec::from_iter(events.iter().map(|event| &event.key)), ["/a/x"]);
            assert_eq!(watch.revision(), shared.revision());
        }
    }

    #[test]
    fn a_watcher_that_registers_during_a_commit_is_marked_for_it() {
        let shared = Shared::new(Path::new("unused"), 0, Revision(0), 0, Arc::default());
        for revision in (1..=50).map(Revision) {
            // Use a large commit, so that watchers have time to register while it is being published.
            let event = Arc::new(Event { revision, key: "/a/b".to_owned(), value: None, previous: None });
            let events = vec![event; RING_EVENTS];
            std::thread::scope(|scope| {
                let commit = scope.spawn(|| shared.publish(events, revision, revision.0));
                while !commit.is_finished() {
                    let subscription = shared.subscribe("/a/");
                    std::thread::yield_now();
                    // Read the revision before the marks, as `LocalWatch::next` does.
                    let newest = shared.revision();
                    let due = subscription.marks().due;
                    assert!(due >= newest, "marked up to {due}, but {newest} is published");
                    shared.watchers.leave(&subscription);
                }
            });
        }
    }
}
