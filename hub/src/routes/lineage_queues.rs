//! Where the lineage events at this hub wait: for their user's turn to be parsed, and for their dataset's to be stored.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_model::copies::versions::reported_writes::EndedRun;
use tokio::sync::OwnedMutexGuard;

use super::turns::NamespaceTurns;

/// How many events of one user are parsed and matched at a time.
const LANES: usize = 4;
/// The most runs and inputs that a request stores besides its own. It bounds the time that one edit takes.
const MAX_BATCH_ITEMS: usize = 500;

/// A run that waits to be stored in one dataset.
pub(super) struct Entry {
    /// The dataset and the user.
    key: String,
    pub ended: EndedRun,
    /// The last attempt to store a batch has included the run.
    pub is_included: AtomicBool,
    pub is_stored: AtomicBool,
}

#[derive(Default)]
pub(crate) struct LineageQueues {
    lanes: NamespaceTurns,
    arrivals: AtomicUsize,
    datasets: NamespaceTurns,
    /// An entry belongs to its request, whose memory is reserved, and ends with it.
    queue: Mutex<Vec<Weak<Entry>>>,
}

impl LineageQueues {
    /// Lets a user's events take turns, so that a burst of them waits instead of exhausting the catalog's connections.
    pub(super) async fn enter(&self, user: &str) -> OwnedMutexGuard<()> {
        let lane = self.arrivals.fetch_add(1, Ordering::Relaxed) % LANES;
        self.lanes.take(&format!("{lane}/{user}")).await
    }

    /// Queues a run, and waits for the turn of its `dataset`.
    pub(super) async fn join(&self, dataset: &str, ended: EndedRun) -> (Arc<Entry>, OwnedMutexGuard<()>) {
        let key = format!("{dataset}/{}", ended.run.creator);
        let own =
            Arc::new(Entry { key, ended, is_included: AtomicBool::new(false), is_stored: AtomicBool::new(false) });
        self.queue.locked().push(Arc::downgrade(&own));
        (own, self.datasets.take(dataset).await)
    }

    /// The other runs that can be stored together with `own`, oldest first.
    pub(super) fn queued_with(&self, own: &Arc<Entry>) -> Vec<Arc<Entry>> {
        let mut queue = self.queue.locked();
        queue.retain(|entry| entry.upgrade().is_some_and(|entry| !entry.is_stored.load(Ordering::Relaxed)));
        let mut items = 0;
        let fits = |entry: &Arc<Entry>| {
            items += 1 + entry.ended.run.inputs.len() + entry.ended.run.other_inputs.len();
            items <= MAX_BATCH_ITEMS
        };
        let entries = queue.iter().filter_map(Weak::upgrade);
        entries.filter(|entry| entry.key == own.key && !Arc::ptr_eq(entry, own)).take_while(fits).collect()
    }
}
