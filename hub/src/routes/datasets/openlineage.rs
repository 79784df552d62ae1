//! Accepts OpenLineage run events, and records each finished run in the datasets that it has written.
//!
//! [`intake`] receives an event, [`open_runs`] stores the data from the earlier events of a run, [`matching`] finds its
//! datasets, and [`batches`] stores the finished run.
//!
//! Invariants: a location is matched only to datasets that the caller sees; a run is recorded only if the caller may
//! change each of its outputs.

// An input or output, or one of its first four `symlinks`, belongs to a dataset in these ways:
// - `fluvial://NAMESPACE` and `NAME`, with an optional facet `version`: that dataset
// - a location, such as `s3a://lake` and `trips/day=1`: the innermost source around it or, for an input, copy
// - a warehouse's table: the dataset that has its name, or its warehouse's, in any letter case
// - a table in `duckdb://` and an absolute path: otherwise, the dataset that holds the file
//
// Any other input is recorded by its URI. Anyone can claim a table's name, so it counts only in the job's namespace
// (`spark.openlineage.namespace` in Spark). An input may also be in another namespace, if no third one has the name.
//
// An event gets a 4xx status only if repeating it cannot help, and otherwise 503, which OpenLineage's clients retry.
//
// - An event. Limit: 8 MiB unpacked. Beyond it: 413.
// - Its time. Limit: 30 s. Beyond it: 503.
// - A run. Limit: 1,000 inputs and 1,000 outputs, in 256 KiB each. Beyond it: cut, with a warning.
// - A user's open runs. Limit: 2,000, in 8 MiB. Beyond it: The oldest lose their earlier events.
// - Jobs that await one dataset's scan. Limit: 256. Beyond it: 503.
// - Records of jobs. Limit: 256 per version, 256 KiB each, 512 KiB per dataset. Beyond it: cut, in old untagged
//   versions first.

mod batches;
mod intake;
mod matching;
mod open_runs;

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::Extensions;
use fluvial_hub_api::catalog::row_filter::RowFilter;
use fluvial_hub_api::{allowed, caller};
use fluvial_hub_core::access::{Verb, dataset_target};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::history::{Producer, VersionId};
use fluvial_model::copies::versions::reported::{MAX_PLACES, Run};
use fluvial_model::copies::versions::reported_writes::{EndedRun, input_at, read_time};
use fluvial_model::copies::versions::run_records::{MAX_RECORD_BYTES, cut_inputs, json_bytes};
use fluvial_raft::store::Consistency;
use jiff::Timestamp;
use serde::Serialize;

pub(crate) use self::intake::busy_as_unavailable;
use self::intake::with_status_for_clients;
use crate::routes::lookup::dataset;
use crate::routes::state::RoutesState;

/// How long the hub works on one event, including the time to receive it and to wait for its turn.
const EVENT_TIMEOUT: Duration = Duration::from_secs(30);
/// What the memory budget calls the reservations of events.
const PURPOSE: &str = "lineage events";
/// The memory that an event needs during its turn, for the stored run and for one dataset at a time.
const WORKING_BYTES: usize = 2 << 20;
/// The most inputs that get a warning each.
const MAX_WARNINGS: usize = 64;

/// The response to an event: what was recorded about the run. It is empty unless the event ends the run.
#[derive(Default, Serialize)]
pub(crate) struct Recorded {
    inputs: Vec<String>,
    outputs: Vec<String>,
    /// The run's inputs and outputs that match no dataset visible to the caller.
    unmatched: Vec<String>,
    warnings: Vec<String>,
}

/// A dataset that a run's input or output refers to, with the version if it names one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Match {
    namespace: String,
    name: String,
    version: Option<String>,
}

/// `POST /api/v1/lineage`. An event that ends a run records that run in its output datasets. Any other event is stored
/// until the run ends.
pub(crate) async fn accept(
    State(state): State<RoutesState>,
    extensions: Extensions,
    body: Body,
) -> Result<Json<Recorded>, ApiError> {
    let outcome = tokio::time::timeout(EVENT_TIMEOUT, Box::pin(handle(&state, &extensions, body))).await;
    let too_slow =
        || ApiError::try_again(format!("the event was not recorded within {EVENT_TIMEOUT:?}: send it again"));
    outcome.unwrap_or_else(|_| Err(too_slow())).map(Json).map_err(with_status_for_clients)
}

/// Receives an event and stores it. It may be cancelled at any point, because a repeated event completes the work.
async fn handle(state: &RoutesState, extensions: &Extensions, body: Body) -> Result<Recorded, ApiError> {
    let (who, rights) = caller(extensions);
    let user = who.user_info().ok_or(ApiError::Unauthorized)?.user;
    let account = state.metrics.memory.account(user);
    let mut memory = account.empty(PURPOSE);
    let body = intake::receive(body, &mut memory).await?;
    let now = state.issuer.clock.now();
    let turn = (state.lineage_queues.enter(user).await, account.reserve(WORKING_BYTES, PURPOSE)?);
    let (event, mut memory) = intake::parse(body, memory).await?;
    let Some(id) = event.run_id() else { return Ok(Recorded::default()) };
    let open_run = open_runs::Key::new(user, id);
    // The event has no outcome, so the run has not ended.
    if event.has_failed().is_none() {
        open_run.add(&state.objects, &event, now).await?;
        return Ok(Recorded::default());
    }

    // The run has ended: merge this event with the earlier ones, and match the run to datasets.
    let (mut run, revision) = open_run.get(&state.objects).await?;
    let started = run.started;
    event.add_to(&mut run, now);
    let filter = RowFilter::of(&rights, &who);
    let mut report = Report { state, extensions, filter, now, recorded: Recorded::default() };
    let mut producer = event.producer(user, now);
    let outputs = Box::pin(report.resolve(&run, &mut producer)).await?;
    if started.is_none() && open_run.may_be_evicted(&state.objects, now).await? {
        producer.omitted_inputs += 1;
        let warning = "the run may lack inputs: you had too many open runs, and the oldest lost their earlier events";
        report.recorded.warnings.push(warning.to_owned());
    }
    // From here on, the record is held with a copy for one output, and the response is about as large.
    drop((event, run, turn));
    memory.resize(4 * (json_bytes(&producer) + json_bytes(&report.recorded)))?;

    // Store the run in each output dataset, and delete the stored events.
    for Match { namespace, name, version } in outputs {
        let mut run = producer.clone();
        // Inputs in the output's own namespace are stored without a namespace.
        run.inputs.iter_mut().filter(|id| id.namespace == namespace).for_each(|id| id.namespace.clear());
        let ended = EndedRun { run, started, version };
        batches::store(state, extensions, (&namespace, &name), ended).await?;
        report.recorded.outputs.push(format!("{namespace}/{name}"));
    }
    open_run.remove(&state.objects, revision).await?;
    Ok(report.recorded)
}

/// The state needed to record one finished run: the caller's rights, and the response that is being built.
struct Report<'a> {
    state: &'a RoutesState,
    extensions: &'a Extensions,
    filter: RowFilter,
    now: Timestamp,
    recorded: Recorded,
}

impl Report<'_> {
    /// Gives `producer` the inputs of a finished run, and returns the datasets that the run has written.
    async fn resolve(&mut self, run: &Run, producer: &mut Producer) -> Result<BTreeSet<Match>, ApiError> {
        // Match the run's outputs and inputs to datasets.
        let mut outputs = BTreeSet::new();
        let is_input = false;
        for (place, matches) in self.find(run, is_input).await? {
            if matches.is_empty() {
                self.recorded.unmatched.push(place.to_string());
            }
            outputs.extend(self.changeable(matches)?);
        }
        if outputs.is_empty() {
            self.recorded.warnings.push("the run is not recorded, because none of its outputs is a dataset".to_owned());
        } else if let Some(first) = self.recorded.unmatched.first() {
            let count = self.recorded.unmatched.len();
            self.recorded.warnings.push(format!("no dataset has {count} of the run's outputs, such as {first}"));
        }
        producer.inputs = self.inputs(run, &mut producer.other_inputs).await?;
        // Check every version first, so that a refused event records nothing.
        for Match { namespace, name, version } in &outputs {
            let status = dataset(&self.state.objects, namespace, name).await?.status.unwrap_or_default();
            let named_version = version.as_deref().map(|reference| status.resolve(reference)).transpose();
            named_version.map_err(|why| ApiError::NoSuchVersion { dataset: name.clone(), why })?;
        }

        producer.omitted_inputs = run.omitted_inputs as u64;
        cut_inputs(producer, MAX_RECORD_BYTES);
        for (count, what) in [(producer.omitted_inputs, "inputs"), (run.omitted_outputs as u64, "outputs")] {
            if count > 0 {
                let limits = format!("a run keeps {MAX_PLACES} in {} KiB", MAX_RECORD_BYTES >> 10);
                self.recorded.warnings.push(format!("about {count} of the run's {what} are not recorded: {limits}"));
            }
        }
        Ok(outputs)
    }

    /// Keeps those datasets of one output that the caller may update. Several teams may have registered the same
    /// location, so it is an error only if the caller may update none of them.
    fn changeable(&self, matches: Vec<Match>) -> Result<Vec<Match>, ApiError> {
        let check = |Match { namespace, name, .. }: &Match| {
            allowed(self.extensions, Verb::Update, dataset_target(namespace, name, ""), None)
        };
        let (permitted, refused): (Vec<_>, Vec<_>) = matches.into_iter().partition(|matched| check(matched).is_ok());
        if permitted.is_empty() {
            // Return the first refusal, if there was any match.
            refused.iter().try_for_each(check)?;
        }
        Ok(permitted)
    }

    /// Returns the dataset versions that the run has read. The inputs that match no dataset are added to `unmatched`.
    async fn inputs(&mut self, run: &Run, unmatched: &mut Vec<String>) -> Result<Vec<VersionId>, ApiError> {
        // Match each input to the datasets that the caller can see.
        let mut visible_matches = BTreeSet::new();
        let is_input = true;
        for (place, mut matches) in self.find(run, is_input).await? {
            matches.retain(|matched| self.filter.shows_dataset(&matched.namespace, &matched.name));
            if matches.is_empty() {
                unmatched.push(place.to_string());
            }
            visible_matches.extend(matches);
        }

        // Find the version that was read: the one that the input names, or else the one at the run's start.
        let started = run.started.unwrap_or(self.now);
        let arrived = run.arrived.unwrap_or(started);
        let mut inputs = BTreeSet::new();
        for Match { namespace, name, version } in visible_matches {
            let stored_dataset =
                self.state.objects.get::<Dataset>(&namespace, &name, Consistency::Linearizable).await?;
            let id = stored_dataset.and_then(|stored| {
                let input = &stored.object;
                let status = input.status.as_ref()?;
                let id = match &version {
                    Some(reference) => input.version_id(status.resolve(reference).ok()?),
                    None => input_at(input, read_time(status, started, arrived))?,
                };
                Some(VersionId { namespace: namespace.clone(), ..id })
            });
            match id {
                Some(id) => _ = inputs.insert(id),
                None => unmatched.push(format!(
                    "fluvial://{namespace}/{name}{}",
                    version.map(|number| format!("@{number}")).unwrap_or_default()
                )),
            }
        }

        self.recorded.inputs.extend(inputs.iter().map(ToString::to_string));
        self.recorded.unmatched.extend(unmatched.iter().cloned());
        let unknown_datasets = unmatched.iter().filter(|place| place.starts_with("fluvial://")).take(MAX_WARNINGS);
        self.recorded
            .warnings
            .extend(unknown_datasets.map(|place| format!("the input {place} is nothing that you may see")));
        Ok(inputs.into_iter().collect())
    }
}
