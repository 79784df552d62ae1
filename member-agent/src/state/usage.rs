//! ⑦ Sums what is read on this machine and on the cluster's nodes, and reports it.
//!
//! Readers only add to a [`Counter`]. Every second, the counters and the files that mounts have spooled go into the
//! [`outbox`], from which batches are sent as the [`throttle`] allows. A node sends them to its cluster's agent, so the
//! hub's load does not grow with the nodes.
//!
//! Invariant: no failure here affects a read, or stops the agent.

mod outbox;
mod throttle;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::cache::DatasetKey;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::reporting::causes::chain;
use fluvial_base::usage::{Batch, Consumer, Entry, MAX_ENTRIES, REPORT_INTERVAL};
use fluvial_engine::nodecache::NodeCache;
use fluvial_kinds::usage::decode;
use fluvial_mount::usage as spool;
use fluvial_mount::usage::Counter;
use fluvial_proto::v1::UsageReport;
use jiff::Timestamp;
use tokio::time::Instant;
use tonic::{Code, Status};

use self::outbox::Outbox;
use self::throttle::Throttle;
use crate::state::blocks::{Client, HubLink};

/// How often the counters are saved. If the agent is killed, it loses the direct reads since the last save.
const TICK: Duration = Duration::from_secs(1);
/// How often the agent records which datasets pods have mounted.
const MOUNTED_INTERVAL: Duration = Duration::from_secs(4);
/// The longest pause between a node's reports on one dataset. The cluster's agent uses [`REPORT_INTERVAL`] instead.
const NODE_INTERVAL: Duration = Duration::from_secs(3);
/// The pause after a report has failed.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// How long a shutdown waits for the last report.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The agent's usage accounting.
pub struct Meter {
    data_dir: PathBuf,
    link: HubLink,
    counters: Mutex<HashMap<Consumer, Arc<Counter>>>,
    /// The cache whose counts are reported too.
    cache: Option<Arc<NodeCache>>,
    /// `None` until the database has been opened successfully.
    outbox: Mutex<Option<Outbox>>,
    throttle: Mutex<Throttle>,
    /// Held from the moment a batch is taken from the outbox until the hub has confirmed it.
    sending: tokio::sync::Mutex<()>,
}

impl std::fmt::Debug for Meter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Meter").finish_non_exhaustive()
    }
}

impl Meter {
    pub(crate) fn new(
        data_dir: &Path,
        link: HubLink,
        is_cluster_agent: bool,
        cache: Option<Arc<NodeCache>>,
    ) -> Arc<Self> {
        let throttle = Mutex::new(Throttle::new(if is_cluster_agent { REPORT_INTERVAL } else { NODE_INTERVAL }));
        let (counters, outbox, sending) = Default::default();
        Arc::new(Self { data_dir: data_dir.to_owned(), link, counters, cache, outbox, throttle, sending })
    }

    /// The counter for a consumer's reads.
    pub(crate) fn counter(&self, consumer: Consumer) -> Arc<Counter> {
        self.counters.locked().entry(consumer).or_default().clone()
    }

    /// Saves the usage report of a node or a reader pod. For a pod, `only` is the uid of its dataset, and a report that
    /// names another dataset or a user is refused.
    pub(crate) async fn receive(self: &Arc<Self>, report: &UsageReport, only: Option<&str>) -> Result<(), Status> {
        let Batch { id, entries, .. } = decode(&report.batch, Timestamp::now()).map_err(Status::invalid_argument)?;
        let is_allowed =
            |consumer: &Consumer| only.is_none_or(|uid| consumer.dataset.uid == uid && consumer.reader.is_empty());
        if !entries.iter().all(|entry| is_allowed(&entry.consumer)) {
            return Err(Status::invalid_argument("a pod reports only on its own dataset, and names no users"));
        }
        self.with_outbox(move |_, outbox| outbox.add(Some(&id), &entries)).await
    }

    /// Saves the read counters and sends usage reports, both periodically, until the future is dropped.
    /// `datasets_in_pods` lists the datasets that pods on this machine have mounted.
    pub(crate) async fn run(self: Arc<Self>, datasets_in_pods: impl Fn() -> Vec<DatasetKey> + Sync) {
        let saving = async {
            let mut mounts_listed_at = Instant::now();
            let mut is_failing = false;
            loop {
                tokio::time::sleep(TICK).await;
                let mut mounted_datasets = Vec::new();
                if mounts_listed_at.elapsed() >= MOUNTED_INTERVAL {
                    mounted_datasets = datasets_in_pods();
                    mounts_listed_at = Instant::now();
                }
                let save_result = self.with_outbox(move |meter, outbox| meter.save(outbox, &mounted_datasets)).await;
                // Warn only at the first of a series of failures.
                if let Err(status) = &save_result
                    && !is_failing
                {
                    tracing::warn!("cannot save usage; it is kept in memory: {}", status.message());
                }
                is_failing = save_result.is_err();
            }
        };
        let reporting = async {
            // Offset the reports, so that each comes shortly after a save.
            tokio::time::sleep(TICK / 4).await;
            loop {
                tokio::time::sleep(TICK).await;
                if let Err(status) = self.report().await {
                    tracing::debug!("usage is not reported yet: {}", status.message());
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        };
        tokio::join!(saving, reporting);
    }

    /// Saves and reports everything before a shutdown, because a pod's data directory is lost with the pod.
    pub(crate) async fn flush(self: &Arc<Self>) {
        *self.throttle.locked() = Throttle::new(Duration::ZERO);
        let flush = async {
            self.with_outbox(|meter, outbox| meter.save(outbox, &[])).await?;
            self.report().await
        };
        if !matches!(tokio::time::timeout(FLUSH_TIMEOUT, flush).await, Ok(Ok(()))) {
            tracing::debug!("the remaining usage is left for the next start");
        }
    }

    /// Moves the counters and the mounts' spooled files into the outbox, with an entry for each `mounted` dataset. If
    /// the counters cannot be saved, their counts are put back.
    fn save(&self, outbox: &mut Outbox, mounted: &[DatasetKey]) -> Result<(), outbox::Error> {
        let now = Timestamp::now();
        let entry = |consumer, counts, cache| Entry { consumer, counts, cache, at: now };
        let mut entries: Vec<Entry> =
            mounted.iter().map(|dataset| entry(Consumer::new(dataset, ""), None, None)).collect();
        for (dataset, counts) in self.cache.iter().flat_map(|cache| cache.take_counts()) {
            self.counter(Consumer::new(&dataset, "")).add_cache(counts);
        }
        self.counters.locked().retain(|consumer, counter| {
            // Check for readers before taking the counts. In the other order, the last reader could add to a counter
            // that is then dropped.
            let has_readers = Arc::get_mut(counter).is_none();
            let (counts, cache) = (counter.take(), counter.take_cache());
            if counts.is_some() || cache.is_some() {
                entries.push(entry(consumer.clone(), counts, cache));
            }
            has_readers
        });
        if !entries.is_empty()
            && let Err(error) = outbox.add(None, &entries)
        {
            for Entry { consumer, counts, cache, .. } in entries {
                let counter = self.counter(consumer);
                counter.add_cache(cache.unwrap_or_default());
                if let Some(counts) = counts {
                    counter.add(counts.opens, counts.bytes_read);
                }
            }
            return Err(error);
        }
        spool::collect(&self.data_dir, |name, time, consumer, counts, cache| {
            outbox
                .add(Some(name), &[Entry { consumer, counts: Some(counts), cache, at: time.try_into().unwrap_or(now) }])
        })
    }

    /// Sends the usage batches that are due, until none is left. A batch that is refused as invalid is dropped; after
    /// any other error it stays for the next call.
    async fn report(self: &Arc<Self>) -> Result<(), Status> {
        let _sending = self.sending.lock().await;
        loop {
            let now = Instant::now();
            let next_batch = self.with_outbox(move |meter, outbox| {
                outbox.next_batch(|entry| meter.throttle.locked().is_due(entry, now))
            });
            let Some(mut batch) = next_batch.await? else { return Ok(()) };
            batch.sent_at = Timestamp::now();
            let report = UsageReport { batch: serde_json::json!(batch).to_string().into() };
            let send = async |mut hub: Client| hub.report_usage(report).await;
            match self.link.call("report usage", send).await.map_err(Status::from) {
                Ok(_) => {}
                Err(status) if status.code() == Code::InvalidArgument => {
                    tracing::warn!("a usage report was refused and is dropped: {}", status.message());
                }
                Err(status) => return Err(status),
            }
            self.with_outbox(|_, outbox| outbox.confirm()).await?;
            // A full batch means that there is a backlog, which is sent without throttling.
            if batch.entries.len() < MAX_ENTRIES {
                self.throttle.locked().sent(&batch.entries, now);
            }
        }
    }

    /// Runs `call` with the outbox in a blocking thread. The database is opened first if it is not open yet.
    async fn with_outbox<T: Send + 'static>(
        self: &Arc<Self>,
        call: impl FnOnce(&Self, &mut Outbox) -> Result<T, outbox::Error> + Send + 'static,
    ) -> Result<T, Status> {
        let meter = self.clone();
        let thread = fluvial_runtime::spawn_blocking(move || {
            let mut slot = meter.outbox.locked();
            let outbox = slot.take().map_or_else(|| Outbox::open(&meter.data_dir), Ok)?;
            call(&meter, slot.insert(outbox))
        });
        let result = thread.await.map_err(|_| Status::unavailable("the agent is shutting down"))?;
        result.map_err(|error| Status::unavailable(chain(&error)))
    }
}
