//! Fills the informer cache from the store.
//!
//! Assignments and reports make up half of a large store and have their own index, so a second task reads them in
//! parallel.
//!
//! Each page is read at the newest revision, because historical reads get costlier as writes accumulate. Replaying all
//! events since the start makes the cache consistent.

use fluvial_base::store::{ASSIGNMENTS, KeyValue, Revision};
use fluvial_hub_core::objects::{ObjectError, Objects};
use fluvial_model::protocol::desired::{Work, split_assignment_key};
use fluvial_model::protocol::report::{REPORTS, StoredReport, split_report_key};
use fluvial_raft::store::{Consistency, ListRequest, StoreError, Watch};
use tokio_util::task::AbortOnDropHandle;

use super::{DatasetWorkIndex, Decoder, InformerCache, Operations, json, work};

const PAGE: usize = 2_000;
const WORK_PREFIXES: [&str; 2] = [ASSIGNMENTS, REPORTS];

/// All assignments and reports.
#[derive(Default)]
struct ListedWork {
    of_datasets: DatasetWorkIndex,
    of_operations: Vec<KeyValue>,
    /// The revision of the last page.
    revision: Revision,
}

impl InformerCache {
    /// Builds the cache by listing the whole store, including every acknowledged write. Returns it with the watch that
    /// keeps it current.
    pub(crate) async fn follow(objects: &Objects, decoders: Vec<Decoder>) -> Result<(Self, Watch), ObjectError> {
        let store_error = |source| ObjectError::Store { key: "/".to_owned(), source };
        let linearizable_request = ListRequest { prefix: "/".to_owned(), limit: Some(1), ..ListRequest::default() };
        let revision = objects.store.list(linearizable_request).await.map_err(store_error)?.revision;
        let mut informer = Self { revision, operations: Operations::new(decoders), ..Self::default() };

        // List the assignments and reports in a second task, while this task lists everything else.
        let work_task = AbortOnDropHandle::new(tokio::spawn(list_work(objects.clone())));
        let listed_revision =
            list(objects, "/", &WORK_PREFIXES, |page| informer.ingest(objects, &page)).await.map_err(store_error)?;
        let work = work_task.await.unwrap_or_else(|error| Err(StoreError::storage(error))).map_err(store_error)?;
        informer.dataset_work = work.of_datasets;
        informer.ingest(objects, &work.of_operations);

        // The pages were read at different revisions. Replay the events up to the newest of them.
        let mut watch = objects.store.watch("/", revision).await.map_err(store_error)?;
        while watch.revision() < listed_revision.max(work.revision) {
            for event in watch.next().await.map_err(store_error)? {
                informer.apply(objects, &event);
            }
        }
        Ok((informer, watch))
    }

    /// A cache with only those keys under `prefixes` that `keeps` accepts. It follows no watch.
    pub(crate) async fn partial(
        objects: &Objects,
        decoders: Vec<Decoder>,
        prefixes: &[String],
        keeps: &(dyn Fn(&KeyValue) -> bool + Sync),
    ) -> Result<Self, ObjectError> {
        let mut informer = Self { operations: Operations::new(decoders), ..Self::default() };
        for prefix in prefixes {
            let visit = |mut page: Vec<KeyValue>| {
                page.retain(keeps);
                informer.ingest(objects, &page);
            };
            let listing = list(objects, prefix, &[], visit).await;
            listing.map_err(|source| ObjectError::Store { key: prefix.clone(), source })?;
        }
        Ok(informer)
    }

    /// Caches a page of listed values, without queueing anything.
    fn ingest(&mut self, objects: &Objects, page: &[KeyValue]) {
        page.iter().for_each(|kv| self.put(objects, kv));
        // Discard what was enqueued: a new leader enqueues everything anyway.
        (self.work_queue, self.changed_clusters) = Default::default();
    }
}

impl ListedWork {
    /// Indexes an assignment or report of the dataset controller, and sets any other aside for the informer cache.
    fn add(&mut self, kv: KeyValue) {
        let is_of_dataset = |(_, id): &(&str, &str)| work::owner(id).is_some();
        if let Some((cluster, id)) = split_assignment_key(&kv.key).filter(is_of_dataset) {
            if let Some(work) = json(&kv, Work::from_json) {
                self.of_datasets.assign(cluster, id, &work, kv.mod_revision);
            }
        } else if let Some((cluster, id)) = split_report_key(&kv.key).filter(is_of_dataset) {
            if let Some(report) = json(&kv, StoredReport::from_json) {
                self.of_datasets.report(cluster, id, report);
            }
        } else {
            self.of_operations.push(kv);
        }
    }
}

async fn list_work(objects: Objects) -> Result<ListedWork, StoreError> {
    let mut work = ListedWork::default();
    for prefix in WORK_PREFIXES {
        work.revision = list(&objects, prefix, &[], |page| page.into_iter().for_each(|kv| work.add(kv))).await?;
    }
    Ok(work)
}

/// Visits the keys under `prefix`, except those under a prefix in `skipped`. Returns the revision of the last page.
async fn list(
    objects: &Objects,
    prefix: &str,
    skipped: &[&str],
    mut visit: impl FnMut(Vec<KeyValue>),
) -> Result<Revision, StoreError> {
    let read_page = |after| {
        let prefix = prefix.to_owned();
        objects.store.list(ListRequest { prefix, after, consistency: Consistency::Stale, ..ListRequest::page(PAGE) })
    };
    let mut page = read_page(None).await?;
    loop {
        let after = page.items.last().map(|kv| resume_after(&kv.key, skipped));
        let mut items = page.items;
        items.retain(|kv| !skipped.iter().any(|prefix| kv.key.starts_with(prefix)));
        if !page.more {
            visit(items);
            return Ok(page.revision);
        }
        // Read the next page while this one is being visited.
        page = tokio::join!(read_page(after), async { visit(items) }).0?;
    }
}

/// The key after which the next page begins. If `last` is under a skipped prefix, the result jumps past that prefix.
/// `char::MAX` sorts after every such key, because the cluster names that follow the prefix are ASCII.
fn resume_after(last: &str, skipped: &[&str]) -> String {
    let prefix = skipped.iter().find(|prefix| last.starts_with(**prefix));
    prefix.map_or_else(|| last.to_owned(), |prefix| format!("{prefix}{}", char::MAX))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fluvial_base::cache::{CacheReport, DatasetKey};
    use fluvial_base::store::{EPOCH_KEY, Op, Txn};
    use fluvial_hub_core::vault::{KEY_BYTES, Vault};
    use fluvial_kinds::catalog::PROJECTION;
    use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetSpec};
    use fluvial_kinds::resource::Resource as _;
    use fluvial_model::protocol::desired::{CacheWork, assignment_key};
    use fluvial_model::protocol::report::{Report, report_key};
    use fluvial_raft::store::MAX_TXN_OPS;
    use fluvial_raft::testing::single_node;

    use super::*;

    #[tokio::test]
    async fn several_pages_of_work_and_the_keys_between_and_after_them_are_all_read() {
        let directory = tempfile::tempdir().unwrap();
        let store = Arc::new(single_node::start(directory.path(), PROJECTION).await);
        let objects = Objects { store, vault: Arc::new(Vault::new(&[9; KEY_BYTES].into())) };
        let dataset = Dataset::new("ns", "d", DatasetSpec::default());
        let key = DatasetKey { namespace: "ns".into(), name: "d".into(), uid: "uid".into() };
        let work = Work::Cache(CacheWork { dataset: key, ..CacheWork::default() });
        let report = StoredReport { generation: 1, sequence: 0, report: Report::Cache(CacheReport::default()) };
        let mut values = vec![(dataset.key(), dataset.to_bytes().unwrap()), (EPOCH_KEY.to_owned(), b"7".to_vec())];
        for cluster in (0..=PAGE).map(|number| format!("c{number}")) {
            values.push((assignment_key(&cluster, &work.id()), work.to_json().unwrap().into_bytes()));
            values.push((report_key(&cluster, &work.id()), report.to_json().unwrap().into_bytes()));
        }
        for part in values.chunks(MAX_TXN_OPS) {
            let ops = part.iter().cloned().map(|(key, value)| Op::Put { key, value }).collect();
            objects.txn(Txn { ops, ..Txn::default() }).await.unwrap();
        }

        let (informer, _) = InformerCache::follow(&objects, Vec::new()).await.unwrap();
        let whole =
            informer.dataset_work.of("ns/d").filter(|(.., work)| work.assigned.is_some() && work.report.is_some());
        assert_eq!(whole.count(), PAGE + 1);
        assert!(informer.datasets.contains("ns/d"));
        assert_eq!(informer.registry.fleet.epoch, 7);
    }
}
