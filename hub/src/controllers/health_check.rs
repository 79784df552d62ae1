//! ⑧ Detects the outages of Storages and copies that have gone missing. Every few seconds, the leader asks an agent to
//! check each Storage that something depends on, and the next batch of its copies.
//!
//! Invariants: a health check that finds nothing new writes nothing to the store; a single failed check does not start
//! an outage; a failure to reach the agent does not count as a failure of the Storage.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use fluvial_base::copies::storage_check::CheckedCopy;
use fluvial_base::helpers::quoting::sql_literal;
use fluvial_base::reporting::reason::Reason;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::parts::outage::Outage;
use fluvial_kinds::meta::ConditionStatus;
use fluvial_kinds::status::readiness::{Health, READY, Readiness};
use fluvial_model::routing::availability::{self, HealthChecker};
use futures::future::BoxFuture;
use jiff::Timestamp;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::catch_up;
use super::storage_loop::StorageController;
use super::store::query;
use crate::routes::RoutesState;
use crate::routes::agents::AgentRequestError;
use crate::routes::health::{look_for, path_in, relevant_clusters};
use crate::routes::storages::storage::CANNOT_DELETE;

/// The default pace for a Storage that is a local folder: the pause between two checks, and the copies per check.
const FOLDER_PACE: Pace = Pace { pause: Duration::from_secs(5), copies: 64 };
/// The default pace for a Storage on a server. It is slower than for a folder, because requests cost money.
const SERVER_PACE: Pace = Pace { pause: Duration::from_secs(10), copies: 4 };
/// The pause between checks during an outage, or after an agent has not answered.
const OUTAGE_PAUSE: Duration = Duration::from_secs(3);
/// How long the answer that nothing depends on a Storage is reused, as a multiple of the time that its query took. That
/// query is costly, because it reads the rows of all the Storage's copies.
const IDLE_PAUSE_FACTOR: u32 = 100;
/// After an operation has failed, the Storages of its dataset are checked for this long, since one may be the cause.
const AFTER_FAILURE: Duration = Duration::from_mins(2);
/// The number of entries in [`HealthCheck::files`] above which the map is cleared.
pub(super) const MAX_FILES: usize = 4096;
/// How many unchanged copies get a new `seenTime` in one check. Each costs a write to the store.
const MAX_DATES: usize = 8;

/// How often a Storage is checked, and how many of its copies each check covers.
pub(super) struct Pace {
    pub(super) pause: Duration,
    pub(super) copies: usize,
}

/// What the leader remembers between the health checks of one Storage.
#[derive(Default)]
pub(super) struct HealthCheck {
    /// The time of the next check. `None` means at the next tick.
    next: Option<Instant>,
    /// For a folder, when to look next whether its agent is gone. That costs no request, so `checkEvery` does not put
    /// it off.
    next_agent_check: Option<Instant>,
    /// The Storage's `checkEvery` at the last tick.
    check_every: Option<Duration>,
    /// The namespace, dataset and URI of the last copy that was checked.
    cursor: [String; 3],
    /// When the checks began to fail.
    failing_since: Option<Timestamp>,
    /// Whether the last check found that a copy has disappeared or returned. Other copies may then have done the same.
    found_change: bool,
    /// A file that an earlier check found in each copy, by the copy's path. The agent tries that file first.
    files: HashMap<String, String>,
    /// The URIs of the conflicting copies whose descriptions [`catch_up`] has already read.
    inventoried: BTreeSet<String>,
    /// Set when nothing depends on the Storage: the time until which that answer is reused.
    idle_until: Option<Instant>,
}

/// A row of the catalog's table `homes`, which lists the copies of datasets in Storages.
#[derive(Deserialize)]
struct Row {
    namespace: String,
    dataset: String,
    uri: String,
    state: String,
    seen_at: Timestamp,
}

impl StorageController for HealthCheck {
    /// The Storage's uid.
    type Key = String;

    const CONCURRENCY: usize = 32;

    /// Selects the Storages that are ready, have copies or have an outage. Any other Storage has yet to pass its write
    /// check, and its condition `Ready` says why.
    fn selects(storage: &Storage) -> bool {
        storage.status.as_ref().is_some_and(|status| {
            let is_ready = status
                .conditions
                .iter()
                .any(|condition| condition.kind == READY && condition.status == ConditionStatus::True);
            is_ready || status.homes > 0 || status.outage.is_some()
        })
    }

    fn key(storage: &Storage) -> Self::Key {
        storage.metadata.uid.clone()
    }

    /// Schedules the first check after one pause, because a newly selected Storage has usually just been written to.
    fn new(storage: &Storage, now: Instant) -> Self {
        Self { next: Some(now + pace(storage).pause), check_every: storage.spec.check_every(), ..Self::default() }
    }

    fn due_time(&mut self, storage: &Storage, now: Instant) -> Instant {
        // A longer `checkEvery` also puts off the check that is scheduled already.
        let check_every = storage.spec.check_every();
        if check_every > self.check_every {
            self.next = self.next.map(|_| now + pace(storage).pause);
        }
        self.check_every = check_every;
        // The Storage's pause may have become shorter since the check was scheduled.
        self.next = self.next.map(|next| next.min(now + pace(storage).pause));
        if storage.is_local() {
            let agent_check = *self.next_agent_check.get_or_insert(now + FOLDER_PACE.pause);
            return self.next.unwrap_or(now).min(agent_check);
        }
        self.next.unwrap_or(now)
    }

    fn check<'a>(&'a mut self, state: &'a RoutesState, storage: &'a Storage) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let now = Instant::now();
            let is_due = self.next.is_none_or(|next| next <= now);
            if is_due {
                self.next = Some(now + pace(storage).pause);
            }
            self.next_agent_check = Some(now + FOLDER_PACE.pause);
            if let Err(error) = Box::pin(check_once(state, storage, self, is_due)).await {
                debug!(storage = storage.metadata.name, %error, "the health check of a Storage failed");
            }
        })
    }
}

/// The pause and batch size for a Storage's checks. An outage or the spec's `checkEvery` overrides the default pause.
pub(super) fn pace(storage: &Storage) -> Pace {
    let usual = if storage.is_local() { FOLDER_PACE } else { SERVER_PACE };
    let pause =
        if storage.outage().is_some() { OUTAGE_PAUSE } else { storage.spec.check_every().unwrap_or(usual.pause) };
    Pace { pause, ..usual }
}

/// Asks an agent to check the Storage and the next batch of its copies, and stores what has changed. Unless the check
/// `is_due`, only records that no agent is left to run it.
async fn check_once(
    state: &RoutesState,
    storage: &Storage,
    check: &mut HealthCheck,
    is_due: bool,
) -> Result<(), ApiError> {
    // Choose the cluster whose agent runs the check.
    let started_at = state.issuer.clock.now();
    let clusters = relevant_clusters(state, storage).await?;
    let is_empty = storage.status.as_ref().is_none_or(|status| status.homes == 0 && status.outage.is_none());
    let cluster = match availability::choose_checker(storage, &clusters) {
        HealthChecker::Agent(_) if !is_due => return Ok(()),
        // The Storage has no copies and no outage, and its own agent is available, so there is nothing to find out.
        HealthChecker::Agent(cluster) if is_empty && cluster == storage.spec.cluster => return Ok(()),
        HealthChecker::Agent(cluster) => cluster,
        HealthChecker::Unable => return record_outage(state, storage, None).await,
        HealthChecker::Nobody(reason, message) => {
            return record_outage(
                state,
                storage,
                Some(Outage { reason: reason.to_owned(), message, since: started_at }),
            )
            .await;
        }
    };

    // If nothing depends on the Storage, skip the check and only look for copies that are newer than the hub.
    if is_idle(state, storage, check).await? {
        return Box::pin(catch_up::run(state, storage, &clusters, &mut check.inventoried)).await;
    }
    // After a change or during an outage, take the larger batch, so that all copies are checked sooner.
    let batch_size =
        if check.found_change || storage.outage().is_some() { FOLDER_PACE.copies } else { pace(storage).copies };
    let rows = next_copies(state, storage, check, batch_size).await?;
    let (rows, copies): (Vec<Row>, Vec<CheckedCopy>) = rows
        .into_iter()
        .filter_map(|row| {
            path_in(storage, &row.uri)
                .map(|path| (row, CheckedCopy { file: check.files.get(&path).cloned(), path, totals: None }))
        })
        .unzip();

    // Ask the agent for one file in each copy. A problem that it reports concerns the Storage. Any other error concerns
    // the agent, and starts no outage.
    let checked_copies: Vec<CheckedCopy> = match look_for(state, cluster, storage, &copies).await? {
        Ok(results) => results,
        Err(AgentRequestError::Problem { problem, .. }) => {
            // A single failure is not yet an outage. Check again at the next tick.
            let Some(since) = check.failing_since else {
                check.failing_since = Some(started_at);
                check.next = None;
                return Ok(());
            };
            return record_outage(
                state,
                storage,
                Some(Outage { reason: problem.reason, message: problem.message, since }),
            )
            .await;
        }
        Err(error) => {
            check.next = Some(Instant::now() + OUTAGE_PAUSE);
            return Err(ApiError::NotNow { message: error.to_string() });
        }
    };
    check.failing_since = None;
    record_copies(state, storage, check, &rows, checked_copies, started_at).await?;
    // Do not end an outage while checks still find changed copies: a Storage may have come back empty, and its copies
    // must not count as available again.
    if check.found_change {
        check.next = None;
        return Ok(());
    }
    record_outage(state, storage, None).await?;
    Box::pin(catch_up::run(state, storage, &clusters, &mut check.inventoried)).await
}

/// Records in the datasets which of their copies a health check has found. `rows` and `checked_copies` describe the
/// same copies in the same order. Sets `check.found_change` if a copy has vanished or come back.
async fn record_copies(
    state: &RoutesState,
    storage: &Storage,
    check: &mut HealthCheck,
    rows: &[Row],
    checked_copies: Vec<CheckedCopy>,
    started_at: Timestamp,
) -> Result<(), ApiError> {
    check.found_change = false;
    if check.files.len() > MAX_FILES {
        check.files.clear();
    }
    // A changed copy is always recorded. Of the unchanged ones, only a few get a new time, since each costs a write.
    let mut refreshes_left = 0..MAX_DATES;
    for (row, CheckedCopy { path, file, .. }) in rows.iter().zip(checked_copies) {
        let is_present = file.is_some();
        let was_missing = row.state == Reason::Missing.as_str();
        let has_changed = is_present == was_missing;
        let needs_refresh = !has_changed && is_present && availability::is_stale(row.seen_at, started_at);
        if has_changed || (needs_refresh && refreshes_left.next().is_some()) {
            let record = |dataset: &mut Dataset| {
                availability::record_health_check(dataset, &storage.metadata.name, &row.uri, is_present, started_at)
            };
            check.found_change |= state.update((&row.namespace, &row.dataset), record).await? && has_changed;
        }
        check.files.extend(file.map(|file| (path, file)));
    }
    Ok(())
}

/// Whether checking the Storage would only cost requests, because nothing would react to an outage or a lost copy. A
/// Storage with a suspected fault is never idle.
async fn is_idle(state: &RoutesState, storage: &Storage, check: &mut HealthCheck) -> Result<bool, ApiError> {
    // Keys that are refused for writing may be refused for reading too.
    let refuses_writes = storage.refusal().is_some_and(|refusal| refusal.reason != CANNOT_DELETE);
    let may_have_fault =
        check.found_change || check.failing_since.is_some() || storage.outage().is_some() || refuses_writes;
    if may_have_fault || storage.spec.check_every.is_some() {
        return Ok(false);
    }
    let started_at = Instant::now();
    if check.idle_until.is_some_and(|until| started_at < until) {
        return Ok(true);
    }
    let sql = format!(
        // Look for a copy that is missing or keeps old versions, or whose dataset is protected, at risk, cached,
        // mounted, or used by a running or recently failed operation.
        "select 1 as found from homes where storage = {} and (state = 'Missing' or kept_bytes > 0 \
         or exists (select 1 from datasets where namespace = homes.namespace and name = homes.dataset \
                    and (wanted_copies is not null or at_risk = 1)) \
         or exists (select 1 from cache_locations where namespace = homes.namespace and dataset = homes.dataset) \
         or (namespace, dataset) in (select namespace, dataset from mounts union select namespace, dataset \
                                     from operations where (finished_at is null and recurring = 0) \
                                     or (phase = 'Failed' and finished_at > '{}'))) limit 1",
        sql_literal(&storage.metadata.name),
        state.issuer.clock.now() - AFTER_FAILURE
    );
    let is_idle = query::<IgnoredAny>(state, &sql).await?.is_empty();
    check.idle_until = is_idle.then(|| started_at + started_at.elapsed() * IDLE_PAUSE_FACTOR);
    Ok(is_idle)
}

/// Returns the next `limit` copies of the Storage to check, and advances the cursor in `check`. After the last copy,
/// the cursor starts again from the first.
async fn next_copies(
    state: &RoutesState,
    storage: &Storage,
    check: &mut HealthCheck,
    limit: usize,
) -> Result<Vec<Row>, ApiError> {
    loop {
        let sql = format!(
            "select namespace, dataset, uri, state, seen_at from homes where storage = {} and (namespace, dataset, uri) > ({}) \
             and bytes > 0 and state in ('Ready', 'Missing', 'Unreachable') order by namespace, dataset, uri limit {limit}",
            sql_literal(&storage.metadata.name),
            check.cursor.each_ref().map(|text| sql_literal(text)).join(", "),
        );
        let rows: Vec<Row> = query(state, &sql).await?;
        let next_cursor = match rows.last() {
            Some(row) if rows.len() == limit => [&row.namespace, &row.dataset, &row.uri].map(String::clone),
            _ => Default::default(),
        };
        let [previous_namespace, ..] = std::mem::replace(&mut check.cursor, next_cursor);
        // If nothing follows the cursor, query once more from the start.
        if previous_namespace.is_empty() || !rows.is_empty() {
            return Ok(rows);
        }
    }
}

/// Stores the beginning of a Storage's outage, or its end if `outage` is `None`. Nothing is written while the reason
/// stays the same, although the message may differ with every failure.
async fn record_outage(state: &RoutesState, checked_storage: &Storage, outage: Option<Outage>) -> Result<(), ApiError> {
    let reason_of = |outage: Option<&Outage>| outage.map(|outage| outage.reason.clone());
    if reason_of(checked_storage.outage()) == reason_of(outage.as_ref()) {
        return Ok(());
    }
    let checked_meta = &checked_storage.metadata;
    let now = state.issuer.clock.now();
    let record = |storage: &mut Storage| {
        // Discard the result if the Storage was replaced or edited during the check.
        if (&storage.metadata.uid, storage.metadata.generation) != (&checked_meta.uid, checked_meta.generation) {
            return false;
        }
        let status = storage.status.get_or_insert_default();
        // An outage keeps its start time when its reason changes.
        let earlier_start = status.outage.as_ref().map(|earlier| earlier.since);
        status.outage = outage.clone().map(|outage| Outage { since: earlier_start.unwrap_or(outage.since), ..outage });
        let readiness = match &outage {
            Some(outage) => Readiness::new(Health::Reconciling, Reason::Unreachable.as_str(), &outage.message),
            None => Readiness::new(Health::Reconciling, "NotChecked", "it answers again, and is yet to be written to"),
        };
        readiness.record(&mut status.conditions, checked_meta.generation, now);
        if outage.is_none() {
            status.recovered_time = status.recovered_time.max(Some(now));
        }
        true
    };
    if state.update(("", &checked_meta.name), record).await? {
        match outage {
            Some(outage) => {
                warn!(
                    storage = checked_meta.name,
                    why = outage.message,
                    "a Storage is unreachable, so its copies do not count"
                )
            }
            // Also a warning, so that a log that shows the start of an outage shows its end.
            None => warn!(storage = checked_meta.name, "a Storage is reachable again"),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::storage::StorageSpec;

    use super::*;

    #[test]
    fn the_scheduled_check_follows_a_change_of_the_interval() {
        let mut storage = Storage::new("", "far", StorageSpec { uri: "s3://bucket".into(), ..StorageSpec::default() });
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        let mut check = HealthCheck::new(&storage, now);
        assert_eq!(check.due_time(&storage, now), now + SERVER_PACE.pause);
        storage.spec.check_every = Some("1h".into());
        assert_eq!(check.due_time(&storage, now), now + Duration::from_hours(1));
        assert_eq!(check.due_time(&storage, later), now + Duration::from_hours(1));
        storage.spec.check_every = Some("2s".into());
        assert_eq!(check.due_time(&storage, later), later + Duration::from_secs(2));
    }

    #[test]
    fn a_long_interval_does_not_hide_that_the_agent_of_a_folder_is_gone() {
        let spec = StorageSpec { uri: "file:///disk".into(), check_every: Some("1h".into()), ..StorageSpec::default() };
        let storage = Storage::new("", "disk", spec);
        let now = Instant::now();
        assert_eq!(HealthCheck::new(&storage, now).due_time(&storage, now), now + FOLDER_PACE.pause);
    }
}
