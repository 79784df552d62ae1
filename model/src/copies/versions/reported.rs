//! ①⑧ Runs that clients report as OpenLineage events: what their events add up to, which locations they name, and which
//! version each output becomes.
//!
//! Invariant: a run is recorded at most once in each dataset, however often its last event arrives.

mod facets;
pub mod matching;
mod places;

use std::collections::BTreeSet;

use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::data::dataset::history::{Producer, ReportedRun, Version};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use self::places::EventDataset;
pub use self::places::Place;
use super::lineage::add_producer;

/// The most inputs of a run, and the most outputs.
pub const MAX_PLACES: usize = 1000;
/// The most inputs that the record of a run names. The limit applies separately to datasets and to other locations.
pub const MAX_INPUTS: usize = 64;
/// The most runs that wait for the scan of one dataset.
const MAX_WAITING: usize = 32;
const MAX_NAME_BYTES: usize = 256;

/// The fields of an event that Fluvial uses. Events about a job or a dataset alone have no run.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    #[serde(default)]
    event_type: Option<String>,
    event_time: String,
    run: Option<EventRun>,
    job: Option<EventJob>,
    inputs: Option<Vec<EventDataset>>,
    outputs: Option<Vec<EventDataset>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct EventRun {
    run_id: String,
}

#[derive(Debug, Deserialize)]
struct EventJob {
    namespace: Option<String>,
    name: String,
}

/// Shortens text to at most `limit` bytes, at a character boundary.
fn cut(text: &str, limit: usize) -> String {
    text[..text.floor_char_boundary(limit)].to_owned()
}

/// What the events of one run have said so far. Each event may name only some of the inputs and outputs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Run {
    /// The time of the first event.
    pub started: Option<Timestamp>,
    /// The job's namespace in OpenLineage. Names of tables are looked up in Fluvial's namespace of that name.
    pub job_namespace: String,
    pub inputs: BTreeSet<Place>,
    pub outputs: BTreeSet<Place>,
}

impl Event {
    pub fn run_id(&self) -> Option<&str> {
        self.run.as_ref().map(|run| run.run_id.as_str())
    }

    /// Whether this event ends the run with a failure (`Some(true)`) or a success (`Some(false)`). `None` if it does
    /// not end the run.
    pub fn has_failed(&self) -> Option<bool> {
        match self.event_type.as_deref()?.to_ascii_uppercase().as_str() {
            "COMPLETE" => Some(false),
            "FAIL" | "ABORT" => Some(true),
            _ => None,
        }
    }

    /// The event's time. One without a zone or in the future cannot be trusted, and counts as `now`.
    fn time(&self, now: Timestamp) -> Timestamp {
        self.event_time.parse().map_or(now, |time: Timestamp| time.min(now))
    }

    /// Adds the event to its run. Returns a message if the run then names too many places.
    pub fn add_to(&self, run: &mut Run, now: Timestamp) -> Result<(), String> {
        run.started.get_or_insert(self.time(now));
        if let Some(namespace) = self.job.as_ref().and_then(|job| job.namespace.as_ref()) {
            run.job_namespace = cut(namespace, MAX_NAME_BYTES);
        }
        for (known, named, what) in
            [(&mut run.inputs, &self.inputs, "inputs"), (&mut run.outputs, &self.outputs, "outputs")]
        {
            known.extend(named.iter().flatten().map(EventDataset::place));
            // A later event may tell the version of a dataset that an earlier one has only named.
            let versioned = known.iter().filter(|place| matches!(place, Place::Dataset { version: Some(_), .. }));
            let versioned: BTreeSet<String> = versioned.map(Place::to_string).collect();
            known.retain(|place| {
                !matches!(place, Place::Dataset { version: None, .. }) || !versioned.contains(&place.to_string())
            });
            if known.len() > MAX_PLACES {
                return Err(format!("the run has {} {what}; at most {MAX_PLACES} are allowed", known.len()));
            }
        }
        Ok(())
    }

    /// The record of the run that this event ends, without its inputs.
    pub fn producer(&self, user: &str, now: Timestamp) -> Producer {
        Producer {
            name: cut(self.job.as_ref().map_or("", |job| &job.name), MAX_NAME_BYTES),
            uid: cut(self.run_id().unwrap_or_default(), MAX_NAME_BYTES),
            creator: user.to_owned(),
            time: self.time(now),
            failed: self.has_failed() == Some(true),
            reported: true,
            ..Producer::default()
        }
    }
}

/// The version that a run read if it began at `time`. `None` if the history does not have that version.
pub fn version_at(status: &DatasetStatus, time: Timestamp) -> Option<&Version> {
    status.resolve_listing(&time.to_string(), time).ok()
}

/// Records that a run has written version `number` of a dataset. Without a number, calls `request_scan`, and the run
/// waits for the version that this scan finds. Returns a message if too many runs are waiting for a scan.
pub fn record(
    status: &mut DatasetStatus,
    run: &Producer,
    number: Option<u64>,
    request_scan: fn(&mut DatasetStatus) -> u64,
) -> Result<(), String> {
    // The last event of a run may arrive twice, so do nothing if the run is already recorded or waiting.
    let is_same_run = |other: &Producer| other.reported && other.uid == run.uid && other.creator == run.creator;
    let versions = status.versions.iter().filter(|version| number.is_none_or(|number| number == version.number));
    let recorded_runs = versions.flat_map(|version| &version.made_by);
    let waiting_runs = status.reported_runs.iter().map(|reported| &reported.run);
    if recorded_runs.chain(waiting_runs).any(is_same_run) {
        return Ok(());
    }
    match number {
        Some(number) => add_producer(status, number, run),
        None if status.reported_runs.len() >= MAX_WAITING => {
            return Err(format!("{MAX_WAITING} reported runs are waiting until its sources are listed"));
        }
        None => {
            let awaited_scan = request_scan(status);
            status.reported_runs.push(ReportedRun { run: run.clone(), awaited_scan });
        }
    }
    Ok(())
}

/// Records each run whose awaited scan has finished as a producer of the version now at the sources. A run that started
/// from that same version changed nothing, and is dropped.
pub fn record_scanned(status: &mut DatasetStatus) {
    let Some(number) = status.version_at_sources().map(|version| version.number) else { return };
    let listed = status.scan.listed_changes;
    let scanned: Vec<_> = status.reported_runs.extract_if(.., |reported| reported.awaited_scan <= listed).collect();
    for ReportedRun { run, .. } in scanned {
        if run.start_version != Some(number) {
            add_producer(status, number, &run);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn event(outputs: &Value) -> Event {
        serde_json::from_value(json!({ "eventTime": "2026-01-01T00:00:00Z", "outputs": outputs })).unwrap()
    }

    #[test]
    fn the_events_of_a_run_add_up_to_places_without_secrets() {
        let mut run = Run::default();
        for outputs in [
            json!([{ "namespace": "fluvial://team", "name": "model" }, { "namespace": "file", "name": "/data/a/" }]),
            json!([{ "namespace": "fluvial://team", "name": "model", "facets": { "version": { "datasetVersion": "3" } } }]),
            json!([{ "namespace": "postgres://ann:hunter2@db:5432", "name": "shop.orders" }]),
        ] {
            event(&outputs).add_to(&mut run, Timestamp::MAX).unwrap();
        }
        let places = Vec::from_iter(run.outputs.iter().map(Place::to_string));
        assert_eq!(places, ["fluvial://team/model", "file:///data/a", "postgres://…@db:5432/shop.orders"]);
    }
}
