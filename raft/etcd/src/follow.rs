//! ② Keeps the catalog in sync with etcd: a full read, then a watch.
//!
//! Each hub has one watch on all keys of its fleet. A broken watch resumes after the last applied revision; if etcd has
//! compacted that, the catalog is resynced. Progress notifications confirm that nothing is missing up to a revision.
//! They are needed because etcd's revision also advances with other clients' writes.
//!
//! Invariants: nothing older than the catalog, or from a different etcd cluster, is applied; an etcd that was rolled
//! back is not followed.
//!
//! Audit entries are appended in the order of their revisions, so all hubs compute the same hash chain.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::{
    Event, EventType, GetOptions, KeyValue, WatchOptions, WatchRequestSender, WatchResponse, WatchStream,
};
use fluvial_base::store::Revision;
use fluvial_raft::replica::{AuditBatch, Change, Filling};
use fluvial_raft::store::StoreError;
use tokio::time::{Instant, timeout};

use crate::context::Inner;
use crate::link::{Current, status};
use crate::meta::Meta;
use crate::wire::{Key, KeyRange, decode_audit, header, key_value, revision, signed};

/// The timeout for starting a watch and for progress requests.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before a broken watch is restarted.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The interval at which progress requests are repeated. etcd ignores such a request while it is sending older events.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);
/// Keys per page of a resync, if they fit in one response.
const PAGE: i64 = 1000;

/// Follows etcd until the task is ended.
pub(crate) async fn run(inner: Arc<Inner>) {
    loop {
        if let Err(error) = follow(&inner).await {
            tracing::warn!(error = %fluvial_base::reporting::causes::chain(&error), "etcd watch was interrupted");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Reads the metadata and etcd's cluster id.
async fn read_meta(inner: &Inner) -> Result<(Meta, u64), StoreError> {
    let KeyRange { start: key, end: range_end } = inner.keys.all_meta();
    let answer = inner.range(&key, &GetOptions::new().with_range(range_end)).await?;
    let header = header(answer.header())?;
    let mut meta = Meta { at: revision(header.revision()), ..Meta::default() };
    for kv in answer.kvs() {
        meta.change(&inner.keys.read(kv.key())?, Some(kv));
    }
    Ok((meta, header.cluster_id()))
}

/// Reads the fleet's metadata and the name of the data's origin (see `Inner::source`). Fails if etcd holds another
/// fleet, or is at an older revision than the catalog.
async fn checked_meta(inner: &Inner) -> Result<(Meta, String), StoreError> {
    let (meta, cluster) = read_meta(inner).await?;
    if meta.fleet.as_ref() != Some(&inner.fleet) {
        let found = meta.fleet.map_or_else(|| "no fleet".to_owned(), |fleet| format!("fleet {fleet}"));
        let prefix = inner.keys.prefix();
        return Err(StoreError::unavailable(format!("etcd has {found} at {prefix}, not {}", inner.fleet)));
    }
    let local_revision = inner.replica.revision();
    if meta.at < local_revision {
        return Err(revision_decreased(local_revision, meta.at));
    }
    Ok((meta, inner.source(cluster)))
}

/// Resyncs the catalog if its data came from another etcd cluster or prefix, and then applies the changes from a watch
/// until the watch ends.
async fn follow(inner: &Inner) -> Result<(), StoreError> {
    let (mut meta, mut source) = checked_meta(inner).await?;
    while inner.replica.source() != source {
        fill(inner, &source).await?;
        // The watch starts after the resync, so read the metadata again: it may have changed during the resync.
        (meta, source) = checked_meta(inner).await?;
    }

    // Publish the metadata, and compact the catalog's history as far as the fleet has asked.
    let compacted = meta.compacted;
    let newest = meta.at;
    inner.meta.send_replace(meta);
    let local_revision = inner.replica.revision();
    inner.replica.apply(Vec::new(), Vec::new(), local_revision, Some(compacted)).await?;

    // However the watch ends, its connection is dropped, so that the next attempt uses another member.
    let current = inner.link.connection(inner.deadline()).await?;
    let followed = watch(inner, &current, &source, newest).await;
    inner.link.failed(&current);
    followed
}

/// The error for an etcd whose revision has decreased.
pub(crate) fn revision_decreased(from: Revision, to: Revision) -> StoreError {
    let what =
        format!("etcd went back from revision {from} to {to}: restore it with --bump-revision and --mark-compacted");
    StoreError::unavailable(what)
}

/// Applies etcd's changes to the catalog until the watch fails or goes silent. The hub has caught up once it reaches
/// `newest_revision`.
///
/// If etcd has compacted revisions that this hub missed, it resyncs the catalog and returns.
async fn watch(inner: &Inner, connection: &Current, source: &str, newest_revision: Revision) -> Result<(), StoreError> {
    let start_revision = inner.replica.revision();
    let (mut requests, mut answers) = Box::pin(begin(inner, connection, start_revision)).await?.split();
    let mut feed = Feed { inner, pending: Vec::new() };
    let mut progress_wanted = inner.asked.subscribe();
    progress_wanted.mark_unchanged();
    let mut unanswered_since: Option<Instant> = Some(Instant::now());
    loop {
        // Announce once that the hub has caught up.
        if inner.replica.revision() >= newest_revision {
            inner.caught_up.send_if_modified(|caught_up| !std::mem::replace(caught_up, true));
        }
        let is_behind = !*inner.caught_up.borrow();
        let give_up_time = unanswered_since.map(|since| since + IDLE_TIMEOUT);

        // Wait for a response. Meanwhile request progress for readers, and give up if a request stays unanswered.
        let answer = tokio::select! {
            answer = answers.message() => answer,
            changed = progress_wanted.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
                request_progress(&mut requests).await;
                unanswered_since.get_or_insert_with(Instant::now);
                continue;
            }
            // Request progress here too: after a start there may be no reader to request it.
            () = tokio::time::sleep(PROGRESS_INTERVAL), if is_behind => {
                request_progress(&mut requests).await;
                unanswered_since.get_or_insert_with(Instant::now);
                continue;
            }
            () = tokio::time::sleep_until(give_up_time.unwrap_or_else(Instant::now)), if give_up_time.is_some() => {
                return Err(StoreError::unavailable("etcd is not reporting watch progress"));
            }
        };

        // Apply the response, unless it says that the watch cannot continue.
        let watch_error = |error| StoreError::unavailable(format!("the watch failed: {}", status(error).message()));
        let Some(answer) = answer.map_err(watch_error)? else { return Err(StoreError::unavailable("the watch ended")) };
        unanswered_since = None;
        if answer.compact_revision() > 0 {
            let compacted_revision = revision(answer.compact_revision());
            tracing::warn!(
                at = start_revision.0,
                begins = compacted_revision.0,
                "etcd has compacted revisions that this hub missed; resyncing"
            );
            return fill(inner, source).await;
        }
        if answer.canceled() {
            return Err(StoreError::unavailable(format!("etcd ended the watch: {}", answer.cancel_reason())));
        }
        feed.take(answer).await?;
    }
}

/// Requests a progress notification. Errors are ignored here, because the response stream then fails or goes silent.
async fn request_progress(requests: &mut WatchRequestSender) {
    let _ = timeout(PROGRESS_INTERVAL, requests.request_progress()).await;
}

/// Starts a watch on all keys of the fleet, from the revision that follows `after`.
async fn begin(inner: &Inner, current: &Current, after: Revision) -> Result<WatchStream, StoreError> {
    let KeyRange { start: key, end: range_end } = inner.keys.all();
    let options = WatchOptions::new()
        .with_range(range_end)
        .with_start_revision(signed(after.next()))
        .with_progress_notify()
        .with_fragment();
    let mut client = inner.link.watch_client(current, inner.deadline()).await?;
    let stream = timeout(IDLE_TIMEOUT, client.watch(key, Some(options))).await;
    let stream = stream.map_err(|_| StoreError::unavailable("etcd did not start the watch in time"))?;
    stream.map_err(|error| StoreError::unavailable(format!("the watch was refused: {}", status(error).message())))
}

/// Applies watch responses to the catalog.
struct Feed<'a> {
    inner: &'a Inner,
    /// Events of the last revision of a fragmented response, which may be incomplete.
    pending: Vec<Event>,
}

impl Feed<'_> {
    /// Applies the complete revisions of one watch response. The last revision of a fragment waits for the next
    /// response.
    async fn take(&mut self, answer: WatchResponse) -> Result<(), StoreError> {
        if answer.events().is_empty() && self.pending.is_empty() {
            if answer.created() {
                return Ok(());
            }
            // A progress notification: all events up to this revision have been delivered.
            let delivered_revision = revision(header(answer.header())?.revision());
            return self.inner.replica.apply(Vec::new(), Vec::new(), delivered_revision, None).await;
        }
        let mut events = std::mem::take(&mut self.pending);
        events.extend(answer.0.events.into_iter().map(Event));
        if answer.0.fragment {
            let last_revision = events.last().and_then(Event::kv).map_or(0, KeyValue::mod_revision);
            let complete_count =
                events.partition_point(|event| event.kv().is_some_and(|kv| kv.mod_revision() < last_revision));
            self.pending = events.split_off(complete_count);
        }
        self.apply(&events).await
    }

    /// Applies the events of whole revisions: data and audit entries go to the catalog, and the rest updates the
    /// fleet's metadata.
    async fn apply(&self, events: &[Event]) -> Result<(), StoreError> {
        let inner = self.inner;
        let old_meta = inner.meta.borrow().clone();
        let mut meta = old_meta.clone();
        let mut changes = Vec::with_capacity(events.len());
        let mut audit_batches = Vec::new();
        let mut last_revision = Revision(0);
        for event in events {
            let Some(kv) = event.kv() else { continue };
            let event_revision = revision(kv.mod_revision());
            last_revision = last_revision.max(event_revision);
            let written_kv = (event.event_type() == EventType::Put).then_some(kv);
            match inner.keys.read(kv.key())? {
                Key::Data(key) => changes.push(Change {
                    revision: event_revision,
                    key: key.to_owned(),
                    value: written_kv.map(|kv| key_value(key, kv)),
                }),
                Key::Audit => {
                    if let Some(kv) = written_kv {
                        audit_batches.push(AuditBatch { revision: event_revision, entries: decode_audit(kv.value())? });
                    }
                }
                // Events up to `meta.at` were already included when the metadata was read.
                other if event_revision > meta.at => meta.change(&other, written_kv),
                _ => {}
            }
        }
        let newly_compacted = (meta.compacted > old_meta.compacted).then_some(meta.compacted);
        inner.replica.apply(changes, audit_batches, last_revision, newly_compacted).await?;
        inner.meta.send_if_modified(|current| {
            let changed = *current != meta;
            *current = meta;
            changed
        });
        Ok(())
    }
}

/// Resyncs the catalog: reads all data and audit entries from etcd at one revision, page by page, and replaces the
/// catalog's contents with them. `source` names the expected etcd cluster and prefix.
async fn fill(inner: &Inner, source: &str) -> Result<(), StoreError> {
    let started = Instant::now();
    let mut read_revision = 0;
    let mut key_count = 0;
    let mut filling = inner.replica.fill().await?;
    for range in [inner.keys.all_data(), inner.keys.all_audit()] {
        let KeyRange { start: mut key, end: range_end } = range;
        let mut limit = PAGE;
        loop {
            let options =
                GetOptions::new().with_range(range_end.clone()).with_limit(limit).with_revision(read_revision);
            let page = match inner.range(&key, &options).await {
                // The page did not fit into a response, so ask for fewer keys.
                Err(StoreError::TooLarge { .. }) if limit > 1 => {
                    limit = (limit / 4).max(1);
                    continue;
                }
                page => page?,
            };
            // The first page is read at the newest revision, and all later pages at that same one.
            if read_revision == 0 {
                let header = header(page.header())?;
                if inner.source(header.cluster_id()) != source {
                    return Err(StoreError::unavailable("the etcd cluster was replaced during the read"));
                }
                read_revision = header.revision();
            }
            key_count += page.kvs().len();
            filling = put(inner, filling, page.kvs()).await?;
            match page.kvs().last() {
                // Appending a zero byte gives the next possible key.
                Some(last) if page.more() => key = [last.key(), &[0]].concat(),
                _ => break,
            }
        }
    }
    let filling = filling.order_audit(decode_audit).await?;
    inner.replica.install(filling, source, revision(read_revision)).await?;
    inner.caught_up.send_replace(true);
    tracing::info!(
        count = key_count,
        revision = read_revision,
        took = ?started.elapsed(),
        "filled the catalog from etcd"
    );
    Ok(())
}

/// Adds the values and audit entries of one page of etcd's keys to the catalog that a resync is building.
async fn put(inner: &Inner, filling: Filling, page: &[KeyValue]) -> Result<Filling, StoreError> {
    let mut values = Vec::new();
    let mut audit_batches = Vec::new();
    for kv in page {
        match inner.keys.read(kv.key())? {
            Key::Data(key) => values.push(key_value(key, kv)),
            Key::Audit => audit_batches.push((revision(kv.mod_revision()), kv.value().to_vec())),
            _ => {
                return Err(StoreError::Corrupt {
                    what: format!("the key {:?} in etcd", String::from_utf8_lossy(kv.key())),
                });
            }
        }
    }
    filling.put(values).await?.put_audit(audit_batches).await
}
