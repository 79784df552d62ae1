//! Accepts OpenLineage run events, and records each finished run in the datasets that it has written.
//!
//! [`open_runs`] stores the data from the earlier events of a run, and [`matching`] finds its datasets.
//!
//! Invariants: a location is matched only to datasets that the caller sees; a run is recorded only if the caller may
//! change each of its outputs.

mod matching;
mod open_runs;

use std::collections::BTreeSet;
use std::io::Read as _;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::Extensions;
use fluvial_hub_api::catalog::row_filter::RowFilter;
use fluvial_hub_api::{allowed, caller};
use fluvial_hub_core::access::{Verb, dataset_target};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::history::{Producer, VersionId};
use fluvial_model::copies::versions::reported::{self, Event, MAX_INPUTS, Run, version_at};
use fluvial_model::copies::versions::requests::Refusal;
use fluvial_model::datasets::dataset_controller::rescan;
use fluvial_raft::store::Consistency;
use jiff::Timestamp;
use serde::Serialize;

use super::versions;
use crate::routes::lookup::dataset;
use crate::routes::state::RoutesState;

/// The size limit of an event after decompression. It is large because Spark includes its whole query plan.
const MAX_EVENT_BYTES: usize = 8 << 20;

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
    body: Bytes,
) -> Result<Json<Recorded>, ApiError> {
    let event = parse(&body)?;
    let Some(id) = event.run_id() else { return Ok(Json(Recorded::default())) };
    let (who, rights) = caller(&extensions);
    let user = who.user_info().ok_or(ApiError::Unauthorized)?.user;
    let now = state.issuer.clock.now();
    let open_run = open_runs::Key::new(user, id);
    // The event has no outcome, so the run has not ended.
    if event.has_failed().is_none() {
        open_run.add(&state.objects, &event, now).await?;
        return Ok(Json(Recorded::default()));
    }

    // The run has ended: merge this event with the earlier ones, record the run, and delete the stored events.
    let (mut run, revision) = open_run.get(&state.objects).await?;
    let has_start = run.started.is_some();
    event.add_to(&mut run, now).map_err(ApiError::BadRequest)?;
    let filter = RowFilter::of(&rights, &who);
    let mut report = Report { state: &state, extensions: &extensions, filter, now, recorded: Recorded::default() };
    Box::pin(report.record(&run, has_start, event.producer(user, now))).await?;
    open_run.remove(&state.objects, revision).await?;
    Ok(Json(report.recorded))
}

/// Parses an event, and decompresses it first if it begins with the magic bytes of gzip.
fn parse(body: &[u8]) -> Result<Event, ApiError> {
    let invalid =
        |why: &dyn std::error::Error| ApiError::BadRequest(format!("the body is no OpenLineage event: {why}"));
    let mut decompressed = Vec::new();
    if body.starts_with(&[0x1f, 0x8b]) {
        let mut decoder = flate2::read::GzDecoder::new(body).take(MAX_EVENT_BYTES as u64 + 1);
        if decoder.read_to_end(&mut decompressed).map_err(|error| invalid(&error))? > MAX_EVENT_BYTES {
            return Err(ApiError::TooLarge { limit: MAX_EVENT_BYTES });
        }
    }
    serde_json::from_slice(if decompressed.is_empty() { body } else { &decompressed }).map_err(|error| invalid(&error))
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
    /// Records a finished run, with its inputs, as the producer of each dataset that it wrote to. `has_start` says
    /// whether an earlier event reported when the run began.
    async fn record(&mut self, run: &Run, has_start: bool, mut producer: Producer) -> Result<(), ApiError> {
        let started_at = run.started.unwrap_or(self.now);
        // Match the run's outputs and inputs to datasets.
        let mut outputs = BTreeSet::new();
        let is_input = false;
        for (place, matches) in self.find(run, is_input).await? {
            if matches.is_empty() {
                self.recorded.unmatched.push(place.to_string());
            }
            outputs.extend(self.changeable(matches)?);
        }
        producer.inputs = self.inputs(run, started_at, &mut producer.other_inputs).await?;
        if outputs.is_empty() {
            self.recorded.warnings.push("the run is not recorded, because none of its outputs is a dataset".to_owned());
        }
        // Check every version first, so that a refused event records nothing.
        for Match { namespace, name, version } in &outputs {
            let status = dataset(&self.state.objects, namespace, name).await?.status.unwrap_or_default();
            let named_version = version.as_deref().map(|reference| status.resolve(reference)).transpose();
            named_version.map_err(|why| ApiError::NoSuchVersion { dataset: name.clone(), why })?;
        }

        // Store the run in each output dataset, with the version that the dataset had when the run began.
        for Match { namespace, name, version } in outputs {
            let mut output_producer = producer.clone();
            // Inputs in the output's own namespace are stored without a namespace.
            output_producer
                .inputs
                .iter_mut()
                .filter(|id| id.namespace == namespace)
                .for_each(|id| id.namespace.clear());
            let edit = |dataset: &mut Dataset| {
                let status = dataset.status.get_or_insert_default();
                let number = version
                    .as_deref()
                    .map(|reference| status.resolve(reference).map(|version| version.number))
                    .transpose()?;
                let start_version =
                    if has_start { version_at(status, started_at).map(|version| version.number) } else { None };
                let run = Producer { start_version, ..output_producer.clone() };
                reported::record(status, &run, number, rescan::request_soon).map_err(Refusal::Busy)?;
                Ok(status.version)
            };
            let names = Path((namespace.clone(), name.clone()));
            let _ =
                Box::pin(versions::update(self.state, names, self.extensions, ("update", "datasets/lineage"), &edit))
                    .await?;
            self.recorded.outputs.push(format!("{namespace}/{name}"));
        }
        Ok(())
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
    async fn inputs(
        &mut self,
        run: &Run,
        started_at: Timestamp,
        unmatched: &mut Vec<String>,
    ) -> Result<Vec<VersionId>, ApiError> {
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

        // Find the version that was read: the one that the input names, or else the current one at the run's start.
        let mut inputs = BTreeSet::new();
        for Match { namespace, name, version } in visible_matches {
            let stored_dataset =
                self.state.objects.get::<Dataset>(&namespace, &name, Consistency::Linearizable).await?;
            let id = stored_dataset.and_then(|stored| {
                let status = stored.object.status.as_ref()?;
                let read_version = match &version {
                    Some(reference) => status.resolve(reference).ok()?,
                    // If the dataset was registered only after the run had started, assume its first version.
                    None => version_at(status, started_at).or_else(|| status.version_numbered(1))?,
                };
                Some(VersionId { namespace: namespace.clone(), ..stored.object.version_id(read_version) })
            });
            match id {
                Some(id) => _ = inputs.insert(id),
                None => unmatched.push(format!(
                    "fluvial://{namespace}/{name}{}",
                    version.map(|number| format!("@{number}")).unwrap_or_default()
                )),
            }
        }

        // Report all inputs in the response, but keep only `MAX_INPUTS` matched and `MAX_INPUTS` unmatched ones.
        self.recorded.inputs.extend(inputs.iter().map(ToString::to_string));
        self.recorded.unmatched.extend(unmatched.iter().cloned());
        let unknown_datasets = unmatched.iter().filter(|place| place.starts_with("fluvial://")).take(MAX_INPUTS);
        self.recorded
            .warnings
            .extend(unknown_datasets.map(|place| format!("the input {place} is nothing that you may see")));
        let omitted_count = inputs.len().saturating_sub(MAX_INPUTS) + unmatched.len().saturating_sub(MAX_INPUTS);
        unmatched.truncate(MAX_INPUTS);
        if omitted_count > 0 {
            self.recorded
                .warnings
                .push(format!("{omitted_count} inputs are not recorded: a run keeps {MAX_INPUTS} of each sort"));
            unmatched.push(format!("and {omitted_count} more"));
        }
        Ok(inputs.into_iter().take(MAX_INPUTS).collect())
    }
}
