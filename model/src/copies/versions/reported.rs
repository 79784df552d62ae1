//! ①⑧ Runs that clients report as OpenLineage events: what their events add up to, and which locations they name.

mod facets;
mod first_items;
pub mod matching;
mod places;

use std::collections::BTreeSet;

use fluvial_base::helpers::text::cut;
use fluvial_kinds::kinds::data::dataset::history::Producer;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use self::first_items::FirstItems;
pub use self::places::Place;
use self::places::{EventDataset, MAX_NAME_BYTES};
use super::run_records::{MAX_RECORD_BYTES, json_bytes};

/// The most inputs of a run, and the most outputs.
pub const MAX_PLACES: usize = 1000;

/// The fields of an event that Fluvial uses. Events about a job or a dataset alone have no run.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    #[serde(default)]
    event_type: Option<String>,
    event_time: String,
    run: Option<EventRun>,
    job: Option<EventJob>,
    inputs: Option<FirstItems<EventDataset, MAX_PLACES>>,
    outputs: Option<FirstItems<EventDataset, MAX_PLACES>>,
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

/// What the events of one run have said so far. Each event may name only some of the inputs and outputs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Run {
    /// The time of the first event.
    pub started: Option<Timestamp>,
    /// When that event arrived, by the hub's clock.
    pub arrived: Option<Timestamp>,
    /// The job's namespace in OpenLineage. Names of tables are looked up in Fluvial's namespace of that name.
    pub job_namespace: String,
    pub inputs: BTreeSet<Place>,
    pub outputs: BTreeSet<Place>,
    /// The most inputs and outputs that the limits have cut at one event. Events repeat them, so these are not summed.
    pub omitted_inputs: usize,
    pub omitted_outputs: usize,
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

    /// Adds the event to its run. Inputs and outputs beyond the limits are only counted.
    pub fn add_to(&self, run: &mut Run, now: Timestamp) {
        if run.started.is_none() {
            (run.started, run.arrived) = (Some(self.time(now)), Some(now));
        }
        if let Some(namespace) = self.job.as_ref().and_then(|job| job.namespace.as_ref()) {
            run.job_namespace = cut(namespace, MAX_NAME_BYTES);
        }
        for (known, named, omitted) in [
            (&mut run.inputs, &self.inputs, &mut run.omitted_inputs),
            (&mut run.outputs, &self.outputs, &mut run.omitted_outputs),
        ] {
            let Some(named) = named else { continue };
            known.extend(named.items.iter().map(EventDataset::place));
            // A later event may tell the version of a dataset that an earlier one has only named.
            let versioned = known.iter().filter(|place| matches!(place, Place::Dataset { version: Some(_), .. }));
            let versioned: BTreeSet<String> = versioned.map(Place::to_string).collect();
            known.retain(|place| {
                !matches!(place, Place::Dataset { version: None, .. }) || !versioned.contains(&place.to_string())
            });
            let total = known.len() + named.surplus;
            let (mut count, mut bytes) = (0, 0);
            known.retain(|place| {
                count += 1;
                bytes += json_bytes(place);
                count <= MAX_PLACES && bytes <= MAX_RECORD_BYTES
            });
            *omitted = (total - known.len()).max(*omitted);
        }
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
            event(&outputs).add_to(&mut run, Timestamp::MAX);
        }
        let places = Vec::from_iter(run.outputs.iter().map(Place::to_string));
        assert_eq!(places, ["fluvial://team/model", "file:///data/a", "postgres://…@db:5432/shop.orders"]);
    }
}
