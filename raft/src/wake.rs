//! ② Wakes only the watchers that a commit affects.
//!
//! A hub can have ten thousand sessions with a watch each, and most commits affect one. Watchers are indexed by key
//! prefix, so a commit's cost does not depend on their number.
//!
//! Invariant: a watcher is marked before the revision is published, and woken afterwards. A watcher that reads the
//! latest revision first, and then finds no mark beyond its cursor, has missed nothing up to that revision.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fluvial_base::store::{Event, Revision};
use tokio::sync::Notify;

/// One watcher's wake-up state.
#[derive(Debug)]
pub struct Subscription {
    prefix: String,
    /// The newest revision with an event for this watcher.
    due: AtomicU64,
    wake: Notify,
}

impl Subscription {
    /// The newest revision with an event under the prefix, as far as it was published.
    pub fn due(&self) -> Revision {
        Revision(self.due.load(Ordering::Acquire))
    }

    /// Waits until there may be new events for this watcher. Dropping the future loses no wake-up.
    pub async fn wait(&self) {
        self.wake.notified().await;
    }

    /// Returns true if the watcher was not yet marked for this revision.
    fn raise(&self, revision: Revision) -> bool {
        self.due.fetch_max(revision.0, Ordering::AcqRel) < revision.0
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
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a watcher. It starts as marked for `published`, since earlier commits could not mark it.
    pub fn enter(&self, prefix: &str, published: Revision) -> Arc<Subscription> {
        let due = AtomicU64::new(published.0);
        let subscription = Arc::new(Subscription { prefix: prefix.to_owned(), due, wake: Notify::new() });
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

    /// Marks and returns the affected watchers. Wake them once the events are readable.
    pub fn mark(&self, events: &[Arc<Event>]) -> Vec<Arc<Subscription>> {
        let table = self.table();
        let mut marked = Vec::new();
        let mut raise = |subscription: &Arc<Subscription>, revision| {
            if subscription.raise(revision) {
                marked.push(subscription.clone());
            }
        };
        for event in events {
            for (slash, _) in event.key.match_indices('/') {
                for subscription in table.folders.get(&event.key[..=slash]).into_iter().flatten() {
                    raise(subscription, event.revision);
                }
            }
            for subscription in table.others.iter().filter(|subscription| event.key.starts_with(&subscription.prefix)) {
                raise(subscription, event.revision);
            }
        }
        marked
    }

    /// Marks all watchers, for example after a snapshot is installed.
    pub fn mark_all(&self, revision: Revision) -> Vec<Arc<Subscription>> {
        let table = self.table();
        let all = table.folders.values().flatten().chain(&table.others);
        all.filter(|subscription| subscription.raise(revision)).cloned().collect()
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
        assert_eq!([&all, &folder, &name].map(|subscription| subscription.due()), [Revision(7); 3]);
        assert_eq!([&sibling, &longer].map(|subscription| subscription.due()), [Revision(0); 2]);
        watchers.mark(&[event("/a/b/c", 5)]);
        assert_eq!(folder.due(), Revision(7), "never back");
        for subscription in [all, folder, sibling, name, longer] {
            watchers.leave(&subscription);
        }
        assert_eq!(watchers.count(), 0);
    }

    #[test]
    fn watchers_of_one_prefix_unregister_independently() {
        let watchers = Watchers::default();
        let (one, other) = (watchers.enter("/a/", Revision(0)), watchers.enter("/a/", Revision(0)));
        watchers.leave(&one);
        assert_eq!(watchers.mark(&[event("/a/x", 1)]).len(), 1);
        assert_eq!((one.due(), other.due()), (Revision(0), Revision(1)));
    }
}
