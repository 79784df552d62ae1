//! Stores the runs that end together in one transaction for each dataset, so that they do not conflict with each other.
//!
//! A request queues its run and waits for the dataset's turn. It then stores the queued runs along with its own, unless
//! an earlier request has done so. A batch has the runs of only one user, whom the audit log names.
//!
//! Invariant: a run that is refused, or whose request is cancelled, does not fail another.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use axum::extract::Path;
use axum::http::Extensions;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_model::copies::versions::reported_writes::{self, EndedRun};
use fluvial_model::copies::versions::requests::Refusal;
use fluvial_model::copies::versions::run_records;
use fluvial_model::datasets::dataset_controller::rescan;

use crate::routes::datasets::versions;
use crate::routes::state::RoutesState;
use crate::routes::turns::NamespaceTurns;

/// The most runs and inputs that a request stores besides its own. It bounds the time that one edit takes.
const MAX_BATCH_ITEMS: usize = 500;

struct Entry {
    /// The dataset and the user.
    key: String,
    ended: EndedRun,
    /// The last attempt to store a batch has included the run.
    is_included: AtomicBool,
    is_stored: AtomicBool,
}

#[derive(Default)]
pub(crate) struct Batches {
    turns: NamespaceTurns,
    /// An entry belongs to its request, whose memory is reserved, and ends with it.
    queue: Mutex<Vec<Weak<Entry>>>,
}

impl Batches {
    /// Stores a run in one of its output datasets, which the caller must be allowed to update.
    pub(super) async fn store(
        &self,
        state: &RoutesState,
        caller: &Extensions,
        (namespace, name): (&str, &str),
        ended: EndedRun,
    ) -> Result<(), ApiError> {
        let key = format!("{namespace}/{name}/{}", ended.run.creator);
        let own =
            Arc::new(Entry { key, ended, is_included: AtomicBool::new(false), is_stored: AtomicBool::new(false) });
        self.queue.locked().push(Arc::downgrade(&own));
        let _turn = self.turns.take(&format!("{namespace}/{name}")).await;
        if own.is_stored.load(Ordering::Relaxed) {
            return Ok(());
        }
        let others = self.queued_with(&own);
        let edit = |dataset: &mut Dataset| -> Result<u64, Refusal> {
            let status = dataset.status.get_or_insert_default();
            reported_writes::record(status, &own.ended, rescan::request_soon)?;
            // A run that is refused here learns the reason in its own turn.
            for entry in &others {
                let outcome = reported_writes::record(status, &entry.ended, rescan::request_soon);
                entry.is_included.store(outcome.is_ok(), Ordering::Relaxed);
            }
            run_records::trim(status);
            Ok(status.version)
        };
        let path = Path((namespace.to_owned(), name.to_owned()));
        Box::pin(versions::store_edit(state, &path, caller, ("update", "datasets/lineage"), &edit)).await?;
        for entry in &others {
            entry.is_stored.store(entry.is_included.load(Ordering::Relaxed), Ordering::Relaxed);
        }
        Ok(())
    }

    /// The other runs that can be stored together with `own`, oldest first.
    fn queued_with(&self, own: &Arc<Entry>) -> Vec<Arc<Entry>> {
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
