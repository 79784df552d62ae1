//! ⑧ Derives a Placement's readiness from its CacheLocations.
//!
//! A Placement may have a million locations. A location is not read if the informer cache knows that it holds the whole
//! dataset. The other locations are read again only after a location has changed, and with pauses that limit the
//! reading to a small share of the planner's time.

use std::time::Instant;

use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::data::placement::{EXPIRED, Placement, PlacementStatus};
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::status::readiness::{Health, READY, Readiness};
use fluvial_model::caching::placement::Decision;
use fluvial_model::caching::placement::health::{self, Inputs};

use super::context::PlannerContext;
use super::gather;
use super::informer::{DatasetName, InformerCache, Locations, NamespacedName};

/// The number of locations that are read at a time. The reading stops at the first batch that has a problem.
const BATCH: usize = 256;
/// After reading a Placement's CacheLocations, the planner waits this many times as long before it reads them again.
const PAUSE_FACTOR: u32 = 20;

/// Pairs of a dataset and a cluster.
type Caches<'a> = Box<dyn Iterator<Item = (&'a DatasetName, &'a String)> + Send + 'a>;

/// Sets the readiness conditions in a Placement's next status. This may need its CacheLocations, which are read only if
/// they have changed and not too often; until then the old conditions stay.
pub(super) async fn update(
    context: &PlannerContext,
    informer: &mut InformerCache,
    key: &NamespacedName,
    (placement, decision): (&Placement, &Decision),
    status: &mut PlacementStatus,
) -> Result<(), ObjectError> {
    let now = context.clock.now();
    // Sort the conditions as `Readiness::record` leaves them, so that an unchanged status compares equal.
    status.conditions.sort_by_key(|condition| condition.kind != EXPIRED);
    let is_missing = |name: &&String| !informer.datasets.contains(&format!("{}/{name}", key.0));
    let missing_datasets: Vec<&String> = placement.spec.datasets.names.iter().filter(is_missing).collect();
    let inputs =
        Inputs { placement, status, decision, clusters: &informer.clusters, missing_datasets: &missing_datasets, now };
    let obstacle = health::obstacle(&inputs);
    let is_decision_unchanged = placement.status.as_ref().is_some_and(|old| {
        (old.observed_generation, &old.clusters, old.datasets)
            == (status.observed_generation, &status.clusters, status.datasets)
            && old.conditions.iter().any(|condition| condition.kind == READY)
    });
    let cache_check = informer.cache_checks.entry(key.clone()).or_default();
    let readiness = if let Some(obstacle) = obstacle {
        // The obstacle decides the readiness, so the locations need not be read now.
        cache_check.is_wanted = health::is_new(placement, now);
        cache_check.is_judged = false;
        obstacle
    } else if !is_decision_unchanged {
        // The decision has changed, and the locations do not reflect it yet.
        cache_check.is_wanted = true;
        cache_check.is_judged = false;
        Readiness::new(Health::Reconciling, "Filling", "its caches are being assigned")
    } else if cache_check.is_judged && !cache_check.is_wanted {
        // No location has changed since the last reading.
        return Ok(());
    } else if cache_check.not_before.is_some_and(|time| Instant::now() < time) {
        // The last reading was too recent, so leave this one to a later tick.
        cache_check.is_wanted = true;
        return Ok(());
    } else {
        let started = Instant::now();
        let datasets = informer.datasets.chosen(&key.0, &placement.spec.datasets).names();
        let doubtful_caches = doubtful(&informer.locations, placement, &datasets, &status.clusters);
        let problem = first_problem(context, placement, doubtful_caches).await?;
        let cache_check = informer.cache_checks.entry(key.clone()).or_default();
        cache_check.is_wanted = false;
        cache_check.is_judged = true;
        cache_check.not_before = Some(Instant::now() + started.elapsed() * PAUSE_FACTOR);
        problem.unwrap_or_else(|| Readiness::new(Health::Ready, "Cached", "all of its caches serve their datasets"))
    };
    readiness.record(&mut status.conditions, placement.metadata.generation, now);
    Ok(())
}

/// Lists the pairs of dataset and cluster whose CacheLocation must be read from the store. A pair is left out if its
/// cached phase already shows that it satisfies the Placement.
fn doubtful<'a>(
    locations: &'a Locations,
    placement: &'a Placement,
    datasets: &'a [DatasetName],
    clusters: &'a [String],
) -> Caches<'a> {
    let pairs = datasets.iter().flat_map(move |dataset| clusters.iter().map(move |cluster| (dataset, cluster)));
    Box::new(pairs.filter(move |(dataset, cluster)| {
        let phase = locations.get(dataset, cluster).and_then(|located| located.whole_phase);
        phase.is_none_or(|phase| !health::is_satisfied_by(placement, phase))
    }))
}

/// Reads the CacheLocations of `doubtful_caches` in batches, and returns a problem from the first batch that has any, a
/// stalled one if possible. `None` if all of them satisfy the Placement.
async fn first_problem(
    context: &PlannerContext,
    placement: &Placement,
    mut doubtful_caches: Caches<'_>,
) -> Result<Option<Readiness>, ObjectError> {
    let prefix = CacheLocation::INFO.prefix();
    loop {
        let batch: Vec<_> = doubtful_caches.by_ref().take(BATCH).collect();
        if batch.is_empty() {
            return Ok(None);
        }
        let keys: Vec<String> = batch.iter().map(|(dataset, cluster)| format!("{prefix}{dataset}.{cluster}")).collect();
        let mut sorted_keys = keys.clone();
        sorted_keys.sort_unstable();
        let stored_locations = gather::read(&context.objects, &prefix, &sorted_keys).await?;
        let mut problems = Vec::new();
        for ((dataset, cluster), key) in batch.into_iter().zip(&keys) {
            let location =
                stored_locations.get(key).map(|kv| context.objects.decode::<CacheLocation>(kv)).transpose()?;
            let status = location.and_then(|location| location.object.status);
            problems.extend(health::cache_problem(placement, dataset.name(), cluster.as_str(), status));
        }
        if let Some(problem) = problems.into_iter().min_by_key(|problem| problem.health != Health::Stalled) {
            return Ok(Some(problem));
        }
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::store::Revision;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_locations_that_may_fall_short_are_read() {
        let mut locations = Locations::default();
        for (dataset, status) in [
            ("ready", json!({ "phase": "Ready" })),
            ("lazy", json!({ "phase": "OnDemand" })),
            ("some", json!({ "phase": "Ready", "paths": ["train"] })),
            ("failed", json!({ "phase": "Failed" })),
        ] {
            let location =
                json!({ "metadata": { "namespace": "ns", "name": format!("{dataset}.a") }, "status": status });
            locations.put(&CacheLocation::from_value(&location).unwrap(), Revision(1));
        }
        let datasets = ["ready", "lazy", "some", "failed", "absent"].map(|name| DatasetName::new("ns", name));
        let read = |spec: Value, cluster: &str| {
            let placement = Placement::from_value(&json!({ "spec": spec })).unwrap();
            let clusters = [cluster.to_owned()];
            let names = doubtful(&locations, &placement, &datasets, &clusters).map(|(dataset, _)| dataset.name());
            names.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(read(json!({}), "a"), "lazy some failed absent");
        assert_eq!(read(json!({ "paths": ["test"] }), "a"), "lazy some failed absent");
        assert_eq!(read(json!({ "onDemand": true }), "a"), "some failed absent");
        assert_eq!(read(json!({ "version": "v1" }), "a"), "ready lazy some failed absent");
        assert_eq!(read(json!({}), "b"), "ready lazy some failed absent");
    }
}
