//! ② Wakes only the watchers that a commit affects.
//!
//! A hub can have ten thousand sessions with a watch each, and most commits affect one. Watchers are indexed by key
//! prefix, so a commit's cost does not depend on their number. A commit *marks* each watcher that it affects with its
//! revision. A watcher keeps its last two marks, so it can skip the revisions between them.
//!
//! Invariant: a watcher is marked before the revision is published, and woken afterwards. A watcher that reads the
//! latest revision first, and then finds no mark beyond its cursor, has missed nothing up to that revision.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::store::{Event, Revision};
use tokio::sync::Notify;

/// The last two revisions that have an event for a watcher. No revision between them has one.
#[derive(Debug, Clone, Copy)]
pub struct Marks {
    earlier: Revision,
    pub due: Revision,
}

impl Marks {
    /// Marks which say that any revision up to `revision` may have an event.
    const fn up_to(revision: Revision) -> Self {
        Self { earlier: revision, due: revision }
    }

    /// Advances a watcher's cursor past the revisions that have no event for it, at most to the newest revision,
    /// `published`. The caller must have read `published` before these marks.
    pub fn skip(self, cursor: Revision, published: Revision) -> Revision {
        if self.due <= cursor {
            // The watcher has seen its last event.
            cursor.max(published)
        } else if self.earlier <= cursor {
            // Only the revision `due` has an unseen event, so stop just before it.
            cursor.max(published.min(Revision(self.due.0 - 1)))
        } else {
            // Several revisions may have unseen events.
            cursor
        }
    }
}

/// One watcher's wake-up state.
#[derive(Debug)]
pub struct Subscription {
    prefix: String,
    marks: Mutex<Marks>,
    wake: Notify,
}

impl Subscription {
    fn lock(&self) -> MutexGuard<'_, Marks> {
        self.marks.locked()
    }

    pub fn marks(&self) -> Marks {
        *self.lock()
    }

    /// Waits until there may be new events for this watcher. Dropping the future loses no wake-up.
    pub async fn wait(&self) {
        self.wake.notified().await;
    }

    /// Records that `revision` has an event for this watcher. Returns false if that or a later revision was already
    /// recorded.
    fn raise(&self, revision: Revision) -> bool {
        let mut marks = self.lock();
        let is_new = marks.due < revision;
        if is_new {
            *marks = Marks { earlier: marks.due, due: revision };
        }
        is_new
    }
}

#[derive(Debug, Default)]
struct Table {
    /// The watchers whose prefix ends with a slash, by prefix. Almost all watchers are of this kind.
    folders: HashMap<String, Vec<Arc<Subscription>>>,
    others: Vec<Arc<Subscription>>,
}

/// The watchers of one replica.
#[derive(Debug, Default)]
pub struct Watchers {
    table: Mutex<Table>,
}

impl Watchers {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.locked()
    }

    /// Registers a watcher of `prefix`. Any revision up to `published` is assumed to have events for it, since earlier
    /// commits could not record that.
    pub fn enter(&self, prefix: &str, published: Revision) -> Arc<Subscription> {
        let marks = Mutex::new(Marks::up_to(published));
        let subscription = Arc::new(Subscription { prefix: prefix.to_owned(), marks, wake: Notify::new() });
        let mut table = self.table();
        if prefix.ends_with('/') {
            table.folders.entry(prefix.to_owned()).or_default().push(subscription.clone());
        } else {
            table.others.push(subscription.clone());
        }
        subscription
    }

    /// Unregisters a watcher.
    pub fn leave(&self, subscription: &Arc<Subscription>) {
        let mut table = self.table();
        let remove = |subscriptions: &mut Vec<Arc<Subscription>>| {
            if let Some(at) = subscriptions.iter().position(|other| Arc::ptr_eq(other, subscription)) {
                subscriptions.swap_remove(at);
            }
        };
        match table.folders.get_mut(&subscription.prefix) {
            Some(subscriptions) => {
                remove(subscriptions);
                if subscriptions.is_empty() {
                    table.folders.remove(&subscription.prefix);
                }
            }
            None => remove(&mut table.others),
        }
    }

    /// Records each event's revision with the watchers whose prefix matches its key, and returns those watchers. The
    /// caller wakes them once the events are readable.
    pub fn mark(&self, events: &[Arc<Event>]) -> Vec<Arc<Subscription>> {
        let table = self.table();
        let mut marked_watchers = Vec::new();
        let mut raise = |subscription: &Arc<Subscription>, revision| {
            if subscription.raise(revision) {
                marked_watchers.push(subscription.clone());
            }
        };
        for event in events {
            // Look up each prefix of the key that ends with a slash, and compare the other watchers one by one.
            for (slash, _) in event.key.match_indices('/') {
                for subscription in table.folders.get(&event.key[..=slash]).into_iter().flatten() {
                    raise(subscription, event.revision);
                }
            }
            for subscription in table.others.iter().filter(|subscription| event.key.starts_with(&subscription.prefix)) {
                raise(subscription, event.revision);
            }
        }
        marked_watchers
    }

    /// Records that every watcher may have events at any revision up to `revision`, as after a snapshot is installed.
    /// Returns all watchers, for the caller to wake.
    pub fn mark_all(&self, revision: Revision) -> Vec<Arc<Subscription>> {
        let table = self.table();
        let all: Vec<_> = table.folders.values().flatten().chain(&table.others).cloned().collect();
        for subscription in &all {
            let mut marks = subscription.lock();
            *marks = Marks::up_to(revision.max(marks.due));
        }
        all
    }

    /// Wakes the marked watchers.
    pub fn wake(marked: &[Arc<Subscription>]) {
        for subscription in marked {
            subscription.wake.notify_one();
        }
    }

    #[cfg(test)]
    fn count(&self) -> usize {
        let table = self.table();
        table.folders.values().map(Vec::len).sum::<usize>() + table.others.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(key: &str, revision: u64) -> Arc<Event> {
        Arc::new(Event { revision: Revision(revision), key: key.to_owned(), value: None, previous: None })
    }

    #[test]
    fn a_change_marks_only_watchers_with_a_matching_prefix() {
        let watchers = Watchers::default();
        let [all, folder, sibling, name, longer] =
            ["/", "/a/b/", "/a/bc/", "/a/b", "/a/b/c/d/"].map(|prefix| watchers.enter(prefix, Revision(0)));
        let marked = watchers.mark(&[event("/a/b/c", 7), event("/a/b/d", 7)]);
        assert_eq!(marked.len(), 3, "each is woken once per revision");
        assert_eq!([&all, &folder, &name].map(|subscription| subscription.marks().due), [Revision(7); 3]);
        assert_eq!([&sibling, &longer].map(|subscription| subscription.marks().due), [Revision(0); 2]);
        watchers.mark(&[event("/a/b/c", 5)]);
        assert_eq!(folder.marks().due, Revision(7), "never back");
        for subscription in [all, folder, sibling, name, longer] {
            watchers.leave(&subscription);
        }
        assert_eq!(watchers.count(), 0);
    }

    #[test]
    fn a_cursor_skips_only_revisions_that_are_published_and_known_to_have_no_event() {
        let watchers = Watchers::default();
        let subscription = watchers.enter("/a/", Revision(10));
        let skipped = |cursor, published| subscription.marks().skip(Revision(cursor), Revision(published)).0;
        assert_eq!([skipped(4, 10), skipped(10, 15)], [4, 15]);
        watchers.mark(&[event("/b/x", 19), event("/a/x", 20)]);
        assert_eq!([skipped(4, 20), skipped(10, 15), skipped(10, 20), skipped(20, 25)], [4, 15, 19, 25]);
        watchers.mark(&[event("/a/x", 30)]);
        assert_eq!([skipped(19, 30), skipped(20, 30)], [19, 29]);
        watchers.mark_all(Revision(40));
        assert_eq!(skipped(30, 40), 30, "a snapshot may hide any event");
    }

    #[test]
    fn watchers_of_one_prefix_unregister_independently() {
        let watchers = Watchers::default();
        let one = watchers.enter("/a/", Revision(0));
        let other = watchers.enter("/a/", Revision(0));
        watchers.leave(&one);
        assert_eq!(watchers.mark(&[event("/a/x", 1)]).len(), 1);
        assert_eq!((one.marks().due, other.marks().due), (Revision(0), Revision(1)));
    }
}
