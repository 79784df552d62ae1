//! Hands the pages of a source's listing to the write stage as they arrive.
//!
//! The listing never waits for the writes. A page that finds the queue full is not handed over, and its files are
//! written after the plan. The streams are busy in that case anyway.

use fluvial_base::manifest::Totals;
use tokio::sync::{mpsc, oneshot, watch};

use crate::records::listing::{Listed, Listing};

/// The capacity of the queue. A page has about a thousand entries, so with paths of 100 bytes the queue holds about 4
/// MiB.
const QUEUED_PAGES: usize = 16;

/// Entries that have just been added to a listing.
pub(crate) struct Page {
    pub(crate) listing: Listing,
    pub(crate) rows: Vec<Listed>,
}

/// The list stage's end of the queue.
pub(crate) struct Feed {
    pub(crate) source: SourceFeed,
    pub(crate) target: oneshot::Sender<Listing>,
}

/// Sends the pages of the source's listing to the write stage. Dropping it signals that the listing is complete.
pub(crate) struct SourceFeed {
    pages: mpsc::Sender<Page>,
    totals: watch::Sender<Totals>,
}

/// The write stage's end of the queue.
pub(crate) struct Arrivals {
    pub(crate) pages: mpsc::Receiver<Page>,
    /// The totals of all pages so far, including those that were not handed over.
    pub(crate) totals: watch::Receiver<Totals>,
    /// The complete listing of the target.
    pub(crate) target: oneshot::Receiver<Listing>,
}

/// Creates the queue that carries listed entries from the list stage (`Feed`) to the write stage (`Arrivals`).
pub(crate) fn channel() -> (Feed, Arrivals) {
    let (page_sender, pages) = mpsc::channel(QUEUED_PAGES);
    let (totals_sender, totals) = watch::channel(Totals::default());
    let (target_sender, target) = oneshot::channel();
    let source = SourceFeed { pages: page_sender, totals: totals_sender };
    (Feed { source, target: target_sender }, Arrivals { pages, totals, target })
}

impl SourceFeed {
    /// Adds newly listed rows to the totals, and passes them to the write stage if its queue has room.
    pub(crate) fn offer(&self, listing: &Listing, rows: Vec<Listed>) {
        self.totals.send_modify(|totals| *totals = rows.iter().fold(*totals, |sum, row| sum.plus(row.entry.totals())));
        // An error is ignored. It means that the queue is full, or that the pass writes nothing before its plan.
        let _ = self.pages.try_send(Page { listing: listing.clone(), rows });
    }
}
