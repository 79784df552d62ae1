//! Lists a bucket prefix in parallel, knowing nothing about its keys.
//!
//! If all keys of a page begin with `ab`, the rest of the listing is split into three ranges: the remaining keys that
//! begin with `ab`, the later keys that begin with `a`, and all keys after those. Each range is a prefix and a starting
//! key, so the store sends no key twice. Ranges are split again while fewer than [`CONCURRENCY`] pages are being
//! requested.
//!
//! Invariant: if a store refuses such a request or answers it out of order, the listing falls back to the store's
//! continuation tokens. Some keys then arrive twice, but none is lost.

use std::collections::VecDeque;

use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;

use super::types::Found;
use crate::error::TransferError;

/// How many pages are requested at once.
pub(super) const CONCURRENCY: usize = 32;
/// How many received pages may wait for [`forward`] to process them.
pub(super) const QUEUED_PAGES: usize = 2;
/// How many objects of a page are looked up at once, if their entries need a request each.
const CONCURRENT_LOOKUPS: usize = 32;
/// A listing of up to this many pages is not split, because the additional requests would gain nothing.
const SERIAL_PAGES: usize = 4;

/// An object of a listing.
pub(super) trait Keyed {
    fn key(&self) -> &str;
}

/// The keys that begin with `prefix` and come after `after`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct KeyRange {
    pub(super) prefix: String,
    /// The key after which the range starts; empty to start at the first key.
    pub(super) after: String,
    /// The store's continuation token; empty for the first page.
    pub(super) token: String,
}

impl KeyRange {
    pub(super) fn all(prefix: &str) -> Self {
        Self { prefix: prefix.to_owned(), ..Self::default() }
    }
}

/// A page of a listing. It may be empty although more follow.
pub(super) struct Page<T> {
    pub(super) objects: Vec<T>,
    /// The continuation token; empty on the last page.
    pub(super) next: String,
}

/// Decides which ranges of keys a parallel listing requests next. It does no I/O.
#[derive(Default)]
struct Plan {
    waiting: VecDeque<KeyRange>,
    /// The lengths of the prefixes of the waiting and running ranges.
    depths: Vec<usize>,
    full_pages: usize,
    splits: usize,
    /// The position at which the sequential listing was split, from which it can be resumed.
    serial: Option<KeyRange>,
    is_unordered: bool,
}

impl Plan {
    fn of(range: KeyRange) -> Self {
        let mut plan = Self::default();
        plan.add(range);
        plan
    }

    /// Queues a range to be requested.
    fn add(&mut self, range: KeyRange) {
        self.depths.push(range.prefix.len());
        self.waiting.push_back(range);
    }

    /// Returns how many new ranges may be split off a range whose prefix is `depth` bytes long. The number is limited
    /// because each new range may be empty, and so waste a request.
    fn room(&self, depth: usize) -> usize {
        // Short prefixes are likely to have the most keys, so the last free slots are reserved for them.
        let shorter = self.depths.iter().filter(|other| **other < depth).count();
        let is_narrow = self.depths.len() >= CONCURRENCY / 2 && shorter > self.depths.len() / 4;
        if is_narrow || self.is_unordered || self.full_pages < SERIAL_PAGES {
            return 0;
        }
        let free_slots = CONCURRENCY - 1 - self.depths.len();
        // A listing starts with a budget of `CONCURRENCY` splits, and earns one more for every two full pages.
        let splits_left = (CONCURRENCY + self.full_pages / 2).saturating_sub(self.splits);
        free_slots.min(splits_left)
    }

    /// Records a page that the store has sent for a range, and queues the rest of that range, split into several ranges
    /// if there is room.
    fn advance(&mut self, range: KeyRange, keys: &[&str], next_token: String) {
        let depth = range.prefix.len();
        if let Some(index) = self.depths.iter().position(|other| *other == depth) {
            self.depths.swap_remove(index);
        }
        self.is_unordered |=
            !keys.is_sorted() || keys.first().is_some_and(|first_key| *first_key < range.after.as_str());
        if next_token.is_empty() {
            return;
        }
        self.full_pages += 1;
        let first_key = keys.first().copied().unwrap_or_default();
        let last_key = keys.last().copied().unwrap_or_default();
        // The range can be split at each character of the prefix that the page's first and last keys share.
        let shared_characters =
            last_key.char_indices().zip(first_key.chars()).take_while(|((_, one), other)| one == other);
        let split_points: Vec<_> = shared_characters
            .map(|(index, _)| index)
            .filter(|(index, _)| *index >= depth)
            .take(self.room(depth))
            .collect();
        let remaining_range = KeyRange { token: next_token, ..range };
        let Some(shared_length) = split_points.last().map(|(index, letter)| index + letter.len_utf8()) else {
            return self.add(remaining_range);
        };

        // Remember where the first split happened, in case the store turns out not to support ranges.
        self.serial.get_or_insert(remaining_range);
        self.splits += split_points.len();
        // For each point, queue the keys that share the text before that character, and have a later character there.
        for (index, letter) in split_points {
            let prefix = &last_key[..index];
            self.add(KeyRange { after: format!("{prefix}{letter}{}", char::MAX), ..KeyRange::all(prefix) });
        }
        // Queue the remaining keys that share the whole prefix, up to the last split point.
        self.add(KeyRange { after: last_key.to_owned(), ..KeyRange::all(&last_key[..shared_length]) });
    }
}

/// Lists all objects below `prefix` in parallel, and sends them to `pages` in any order. `page` requests one page of a
/// range. Returns early if the receiver is dropped.
pub(super) async fn list<T: Keyed, F: Future<Output = Result<Page<T>, TransferError>>>(
    prefix: &str,
    page: impl Fn(KeyRange) -> F,
    pages: &mpsc::Sender<Vec<T>>,
) -> Result<(), TransferError> {
    let mut plan = Plan::of(KeyRange::all(prefix));
    let mut requests = FuturesUnordered::new();
    loop {
        // A request keeps its slot until its page can be forwarded, and all other requests are still polled meanwhile.
        requests.extend(plan.waiting.drain(..).map(|range| {
            let request = page(range.clone());
            async move { (range, request.await, pages.reserve().await) }
        }));
        let Some((range, result, Ok(permit))) = requests.next().await else { return Ok(()) };
        match result {
            Ok(Page { mut objects, next }) => {
                // GCS includes the starting key in the listing, although it was already sent.
                objects.retain(|object| object.key() != range.after);
                plan.advance(range, &objects.iter().map(Keyed::key).collect::<Vec<_>>(), next);
                permit.send(objects);
            }
            Err(error) if error.is_transient() || plan.serial.is_none() => return Err(error),
            // A permanent error after a split is taken to mean that the store does not support ranges.
            Err(_) => plan.is_unordered = true,
        }
        // Abandon the ranges, and continue page by page from where the listing was first split.
        if plan.is_unordered
            && let Some(remaining_range) = plan.serial.take()
        {
            tracing::info!(prefix, "the store does not list ranges of keys: listing page by page");
            plan = Plan { is_unordered: true, ..Plan::of(remaining_range) };
            requests = FuturesUnordered::new();
        }
    }
}

/// Converts each object from `pages` to at most two entries with `entry_of`, and sends them to `found`. Ends when
/// either channel is closed.
pub(super) async fn forward<T, F: Future<Output = Result<[Option<Found>; 2], TransferError>>>(
    mut pages: mpsc::Receiver<Vec<T>>,
    entry_of: impl Fn(T) -> F,
    found: &mpsc::Sender<Found>,
) -> Result<(), TransferError> {
    while let Some(page) = pages.recv().await {
        let mut entries = stream::iter(page).map(&entry_of).buffer_unordered(CONCURRENT_LOOKUPS);
        while let Some(of_object) = entries.try_next().await? {
            for entry in of_object.into_iter().flatten() {
                if found.send(entry).await.is_err() {
                    return Ok(());
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
