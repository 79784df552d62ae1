//! ⑧ Keeps the outages of Storages and the absences of their copies true: the leader has an agent look at each Storage every few
//! seconds, and at its copies in turn.
//!
//! Invariants: a look that finds nothing new writes nothing to the store; one failed look is no outage; an agent that this hub cannot
//! ask says nothing about a Storage.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use fluvial_model::availability::{self, Witness};
use fluvial_model::grants::Need;
use fluvial_model::kinds::{Absence, Cluster, ClusterState, Dataset, Storage};
use fluvial_model::meta::ConditionStatus;
use fluvial_model::readiness::{Health, READY, Readiness};
use fluvial_model::residency::caretakers;
use fluvial_model::storage_check::LookedAt;
use fluvial_model::uri::Uri;
use fluvial_model::{lending, route};
use fluvial_proto::v1::CheckStorage;
use fluvial_proto::v1::ask::Question;
use fluvial_raft::Consistency;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::agents::{AgentRequestError, ask};
use super::catch_up;
use super::lookup::update;
use super::state::ViewsState;
use super::storage_cache::StorageCache;
use crate::catalog::{Format, RowFilter};
use crate::reads::{clusters, lend, secrets};
use crate::status::ApiError;

const TICK: Duration = Duration::from_secs(1);
/// The pause between two looks, and the copies of one. Requests to a server cost money.
const OF_FOLDER: (Duration, usize) = (Duration::from_secs(5), 64);
const OF_SERVER: (Duration, usize) = (Duration::from_secs(10), 4);
/// The pause during an outage, or after an agent has not answered.
const OUTAGE_PAUSE: Duration = Duration::from_secs(3);
/// How long an agent may take for a look. One that hangs must not keep another from standing in.
const PATIENCE: Duration = Duration::from_secs(15);
/// Storages that are looked at together.
const CONCURRENCY: usize = 32;
/// The copies of a Storage of which a file is remembered.
const MAX_FILES: usize = 4096;
/// The copies that get a new date in one look.
const MAX_DATES: usize = 8;

/// What this hub remembers of one Storage.
#[derive(Default)]
struct Watch {
    next: Option<Instant>,
    /// The namespace, dataset and URI of the last copy that was looked at.
    cursor: [String; 3],
    /// When the looks began to fail.
    failing_since: Option<Timestamp>,
    /// The last look has found a copy gone or back, which others may be too.
    has_news: bool,
    /// A file of each copy, by its path.
    files: HashMap<String, String>,
    /// The copies with a conflict whose descriptions have been read.
    surveyed: BTreeSet<String>,
}

/// A row of the table `homes`.
#[derive(Deserialize)]
struct Row {
    namespace: String,
    dataset: String,
    uri: String,
    state: String,
    seen_at: Timestamp,
}

/// Looks at Storages whenever this hub leads.
pub fn monitor_storages(state: ViewsState) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // `None` while a look is under way.
        let mut watches: HashMap<String, Option<Watch>> = HashMap::new();
        let mut running = FuturesUnordered::<BoxFuture<'_, (String, Watch)>>::new();
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut cache = StorageCache::new(has_worked);
        loop {
            tokio::select! {
                Some((uid, watch)) = running.next() => {
                    watches.insert(uid, Some(watch));
                    continue;
                }
                _ = tick.tick() => {}
            }
            let Some(storages) = cache.if_leader(&state).await else { continue };
            let (mut before, now) = (std::mem::take(&mut watches), Instant::now());
            for storage in storages {
                let uid = storage.metadata.uid.clone();
                // Whoever has just written to it has seen it.
                let new = || Some(Watch { next: Some(now + pace(storage).0), ..Watch::default() });
                let mut watch = before.remove(&uid).unwrap_or_else(new);
                // Its pause may have been shortened.
                watch.iter_mut().for_each(|it| it.next = it.next.map(|next| next.min(now + pace(storage).0)));
                if let Some(mut due) =
                    watch.take_if(|it| running.len() < CONCURRENCY && it.next.is_none_or(|next| next <= now))
                {
                    let (state, storage, uid) = (&state, storage.clone(), uid.clone());
                    running.push(Box::pin(async move {
                        due.next = Some(Instant::now() + pace(&storage).0);
                        if let Err(error) = Box::pin(visit(state, &storage, &mut due)).await {
                            debug!(storage = storage.metadata.name, %error, "a Storage could not be looked at");
                        }
                        (uid, due)
                    }));
                }
                watches.insert(uid, watch);
            }
        }
    })
}

/// Until a Storage has been written to, its condition `Ready` says why not.
fn has_worked(storage: &Storage) -> bool {
    storage.status.as_ref().is_some_and(|status| {
        let is_ready = status.conditions.iter().any(|it| it.kind == READY && it.status == ConditionStatus::True);
        is_ready || status.homes > 0 || status.outage.is_some()
    })
}

fn pace(storage: &Storage) -> (Duration, usize) {
    let (pause, copies) = if storage.is_local() { OF_FOLDER } else { OF_SERVER };
    (if storage.outage().is_some() { OUTAGE_PAUSE } else { storage.spec.check_every().unwrap_or(pause) }, copies)
}

/// The Storage's cluster, and all others if one of them may have to stand in.
async fn relevant_clusters(state: &ViewsState, storage: &Storage) -> Result<BTreeMap<String, Cluster>, ApiError> {
    let own = state.objects.get::<Cluster>("", &storage.spec.cluster, Consistency::Stale).await?.map(|it| it.object);
    let needs_identity = storage.spec.options.contains_key(lending::OPTION);
    let is_enough =
        !needs_identity && (storage.is_local() || own.as_ref().is_none_or(|it| it.state() == ClusterState::Ready));
    let found = if is_enough { Vec::from_iter(own) } else { clusters(&state.objects, needs_identity).await? };
    let mut found: BTreeMap<_, _> = found.into_iter().map(|cluster| (cluster.metadata.name.clone(), cluster)).collect();
    if !is_enough {
        let grants = fluvial_hub_core::grants::load(&state.objects).await?;
        let able = caretakers(&grants, &Need::Storage(storage.metadata.name.clone()), &found);
        found.retain(|name, _| *name == storage.spec.cluster || able.contains(name));
    }
    Ok(found)
}

async fn visit(state: &ViewsState, storage: &Storage, watch: &mut Watch) -> Result<(), ApiError> {
    let (began, clusters) = (state.issuer.clock.now(), relevant_clusters(state, storage).await?);
    let is_empty = storage.status.as_ref().is_none_or(|status| status.homes == 0 && status.outage.is_none());
    let cluster = match availability::judge(storage, &clusters) {
        Witness::Agent(cluster) if is_empty && cluster == storage.spec.cluster => return Ok(()),
        Witness::Agent(cluster) => cluster,
        Witness::Unable => return record_outage(state, storage, None).await,
        Witness::Nobody(reason, message) => {
            return record_outage(state, storage, Some(Absence { reason: reason.to_owned(), message, since: began }))
                .await;
        }
    };
    let batch = if watch.has_news || storage.outage().is_some() { OF_FOLDER.1 } else { pace(storage).1 };
    let rows = next_copies(state, storage, watch, batch).await?;
    let base = Uri::parse(&storage.spec.uri).map_err(|error| ApiError::Internal { message: error.to_string() })?;
    let path =
        |row: &Row| Some(Uri::parse(&row.uri).ok()?.path().strip_prefix(base.path())?.trim_matches('/').to_owned());
    let (rows, copies): (Vec<Row>, Vec<LookedAt>) = rows
        .into_iter()
        .filter_map(|row| path(&row).map(|path| (row, LookedAt { file: watch.files.get(&path).cloned(), path })))
        .unzip();
    let endpoints = lend(&state.objects, cluster, &[route::storage_endpoint(storage, base)]).await?;
    let question = CheckStorage {
        endpoint: json!(endpoints[0]).to_string().into(),
        secrets: secrets(&state.objects, &endpoints).await?,
        copies: json!(copies).to_string().into(),
        ..CheckStorage::default()
    };
    let answer = tokio::time::timeout(PATIENCE, ask(state, cluster, Question::CheckStorage(question))).await;
    let found: Vec<LookedAt> = match answer.unwrap_or(Err(AgentRequestError::NoAgent)) {
        Ok(data) => serde_json::from_slice(&data).map_err(|error| ApiError::Internal { message: error.to_string() })?,
        Err(AgentRequestError::Problem { problem, .. }) => {
            let Some(since) = watch.failing_since else {
                (watch.failing_since, watch.next) = (Some(began), None);
                return Ok(());
            };
            return record_outage(
                state,
                storage,
                Some(Absence { reason: problem.reason, message: problem.message, since }),
            )
            .await;
        }
        Err(error) => {
            watch.next = Some(Instant::now() + OUTAGE_PAUSE);
            return Err(ApiError::NotNow { message: error.to_string() });
        }
    };
    (watch.failing_since, watch.has_news) = (None, false);
    if watch.files.len() > MAX_FILES {
        watch.files.clear();
    }
    let mut dates = 0..MAX_DATES;
    for (row, LookedAt { path, file }) in rows.iter().zip(found) {
        let is_there = file.is_some();
        let has_changed = is_there == (row.state == Absence::MISSING);
        if has_changed || (is_there && availability::is_stale(row.seen_at, began) && dates.next().is_some()) {
            let record = |dataset: &mut Dataset| {
                availability::record_look(dataset, (&storage.metadata.name, &row.uri), is_there, began)
            };
            watch.has_news |= update(state, (&row.namespace, &row.dataset), record).await? && has_changed;
        }
        watch.files.extend(file.map(|file| (path, file)));
    }
    // A Storage that is back empty must not make its copies count.
    if watch.has_news {
        watch.next = None;
        return Ok(());
    }
    record_outage(state, storage, None).await?;
    Box::pin(catch_up::run(state, storage, &clusters, &mut watch.surveyed)).await
}

/// The copies that are next in turn.
async fn next_copies(
    state: &ViewsState,
    storage: &Storage,
    watch: &mut Watch,
    limit: usize,
) -> Result<Vec<Row>, ApiError> {
    let quoted = |text: &String| format!("'{}'", text.replace('\'', "''"));
    let failed = |error: &dyn std::error::Error| ApiError::Internal { message: error.to_string() };
    loop {
        let sql = format!(
            "select namespace, dataset, uri, state, seen_at from homes where storage = {} and (namespace, dataset, uri) > ({}) \
             and bytes > 0 and state in ('Ready', 'Missing', 'Unreachable') order by namespace, dataset, uri limit {limit}",
            quoted(&storage.metadata.name),
            watch.cursor.each_ref().map(quoted).join(", "),
        );
        let answer =
            state.metrics.catalog.query(&sql, Format::Json, &RowFilter::All).await.map_err(|it| failed(&it))?;
        let rows: Vec<Row> = serde_json::from_slice(&answer.bytes).map_err(|it| failed(&it))?;
        let last = rows.last().filter(|_| rows.len() == limit);
        let next = last.map(|row| [&row.namespace, &row.dataset, &row.uri].map(String::clone)).unwrap_or_default();
        if std::mem::replace(&mut watch.cursor, next)[0].is_empty() || !rows.is_empty() {
            return Ok(rows);
        }
    }
}

/// Stores the beginning or the end of an outage. Its message stays while its reason does, since each failure is worded anew.
async fn record_outage(state: &ViewsState, looked_at: &Storage, outage: Option<Absence>) -> Result<(), ApiError> {
    let reason = |outage: Option<&Absence>| outage.map(|it| it.reason.clone());
    if reason(looked_at.outage()) == reason(outage.as_ref()) {
        return Ok(());
    }
    let (meta, now) = (&looked_at.metadata, state.issuer.clock.now());
    let record = |storage: &mut Storage| {
        if (&storage.metadata.uid, storage.metadata.generation) != (&meta.uid, meta.generation) {
            return false;
        }
        let status = storage.status.get_or_insert_default();
        let since = status.outage.as_ref().map(|earlier| earlier.since);
        status.outage = outage.clone().map(|outage| Absence { since: since.unwrap_or(outage.since), ..outage });
        let readiness = match &outage {
            Some(outage) => Readiness::new(Health::Reconciling, Absence::UNREACHABLE, &outage.message),
            None => Readiness::new(Health::Reconciling, "NotChecked", "it answers again, and is yet to be written to"),
        };
        readiness.record(&mut status.conditions, meta.generation, now);
        status.recovered_time = status.recovered_time.max(outage.is_none().then_some(now));
        true
    };
    if update(state, ("", &meta.name), record).await? {
        match outage {
            Some(outage) => {
                warn!(storage = meta.name, why = outage.message, "a Storage is unreachable, so its copies do not count")
            }
            // A log that shows the loss must show its end.
            None => warn!(storage = meta.name, "a Storage is reachable again"),
        }
    }
    Ok(())
}
