//! Limits work that reads a dataset's sources, so that one stalled store cannot take all turns.
//!
//! Work first takes a turn at its store, and then one of twice as many that all stores share. However many datasets a
//! store has, it thus holds at most half of the shared turns, and so does a namespace.

use std::collections::BTreeSet;
use std::sync::Arc;

use fluvial_model::protocol::desired::Endpoint;
use fluvial_runtime::{InUse, Turn, Turns};

pub(crate) struct StoreTurns {
    per_store: usize,
    /// The turns of the stores that some work holds or waits for.
    stores: InUse<Turns>,
    /// Work that is not tied to the sources of a dataset takes only one of these.
    pub(super) shared: Turns,
}

/// Permission to read from a store, until it is dropped.
#[must_use]
pub(super) struct StoreTurn {
    _turns: [Turn; 2],
    _store: Arc<Turns>,
}

/// Names the servers of `sources`. A bucket stands for its server if only a Secret names that. All folders count as one
/// store.
fn store_of(sources: &[Endpoint]) -> String {
    let server_of = |source: &Endpoint| {
        let server = source.place("").map(|place| place.server).filter(|server| !server.is_empty());
        server.unwrap_or_else(|| format!("{} {} {}", source.uri.scheme(), source.uri.authority(), source.server()))
    };
    format!("{:?}", sources.iter().map(server_of).collect::<BTreeSet<_>>())
}

impl StoreTurns {
    /// With fewer turns for each store, a namespace could hold only one shared turn, and a stalled store would keep it.
    pub(super) const FEWEST: usize = 2;

    /// Each store has `per_store` turns, of which one namespace may hold half.
    pub(super) fn new(per_store: usize) -> Self {
        Self { per_store, stores: InUse::default(), shared: Turns::with_headroom(2 * per_store) }
    }

    /// Waits for a turn to read `sources` for a dataset of `namespace`.
    pub(super) async fn take(&self, namespace: &str, sources: &[Endpoint]) -> StoreTurn {
        self.take_at(namespace, &store_of(sources)).await
    }

    async fn take_at(&self, namespace: &str, store: &str) -> StoreTurn {
        let store = self.stores.get(store, || Turns::with_headroom(self.per_store));
        let turns = [store.take(namespace).await, self.shared.take(namespace).await];
        StoreTurn { _turns: turns, _store: store }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    // A server that stalls delays the scans and descriptions of only its own datasets. All folders count as one server.
    #[test]
    fn a_store_whose_work_never_ends_leaves_turns_to_every_namespace() {
        let turns = StoreTurns::new(4);
        let fill = |namespace: &str, store: &str| {
            Vec::from_iter(std::iter::from_fn(|| turns.take_at(namespace, store).now_or_never()))
        };
        let stalled = ["a", "b", "c", "d"].map(|namespace| fill(namespace, "stalled"));
        assert_eq!(stalled.each_ref().map(Vec::len), [2, 1, 1, 0]);
        assert_eq!(["a", "b", "c", "d"].map(|namespace| fill(namespace, "sound").len()), [1, 2, 2, 2]);
    }

    #[test]
    fn the_fewest_turns_still_leave_one_beside_a_stalled_store() {
        let turns = StoreTurns::new(StoreTurns::FEWEST);
        let take = |namespace: &str, store: &str| turns.take_at(namespace, store).now_or_never();
        let stalled = ["a", "a", "b", "c"].map(|namespace| take(namespace, "stalled"));
        assert_eq!(stalled.each_ref().map(Option::is_some), [true, false, true, false]);
        assert!(["a", "b", "c"].iter().all(|namespace| take(namespace, "sound").is_some()));
    }
}
