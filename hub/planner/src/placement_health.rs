//! ⑧ Judges a Placement by its CacheLocations.
//!
//! A Placement may have a million of them. They are read again only after one has changed, and with pauses that keep
//! the reading to a small share of the planner's time.

use std::time::Instant;

use fluvial_hub_core::objects::ObjectError;
use fluvial_model::kinds::placement::EXPIRED;
use fluvial_model::kinds::{CacheLocation, Placement, PlacementStatus};
use fluvial_model::placement::Decision;
use fluvial_model::placement::health::{self, Inputs};
use fluvial_model::readiness::{Health, READY, Readiness};
use fluvial_model::resource::Resource as _;

use super::context::PlannerContext;
use super::gather;
use super::informer::{DatasetName, InformerCache, NamespacedName};

/// Locations read at a time. The reading ends with the first batch that has a problem.
const BATCH: usize = 256;
/// The pause after a reading, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 20;

/// Sets the conditions in a Placement's next status.
pub(super) async fn update(
    context: &PlannerContext,
    informer: &mut InformerCache,
    key: &NamespacedName,
    (placement, decision): (&Placement, &Decision),
    status: &mut PlacementStatus,
) -> Result<(), ObjectError> {
    let now = context.clock.now();
    // The order in which `Readiness::record` leaves them.
    status.conditions.sort_by_key(|condition| condition.kind != EXPIRED);
    let is_missing = |name: &&String| !informer.datasets.contains(&format!("{}/{name}", key.0));
    let missing: Vec<&String> = placement.spec.datasets.names.iter().filter(is_missing).collect();
    let inputs = Inputs { placement, status, decision, clusters: &informer.clusters, missing_datasets: &missing, now };
    let obstacle = health::obstacle(&inputs);
    let is_unchanged = placement.status.as_ref().is_some_and(|old| {
        (old.observed_generation, &old.clusters, old.datasets)
            == (status.observed_generation, &status.clusters, status.datasets)
            && old.conditions.iter().any(|condition| condition.kind == READY)
    });
    let check = informer.cache_checks.entry(key.clone()).or_default();
    let readiness = if let Some(obstacle) = obstacle {
        check.is_wanted = health::is_new(placement, now);
        check.is_judged = false;
        obstacle
    } else if !is_unchanged {
        // The locations do not follow this decision yet.
        (check.is_wanted, check.is_judged) = (true, false);
        Readiness::new(Health::Reconciling, "Filling", "its caches are being assigned")
    } else if check.is_judged && !check.is_wanted {
        return Ok(());
    } else if check.not_before.is_some_and(|time| Instant::now() < time) {
        check.is_wanted = true;
        return Ok(());
    } else {
        let started = Instant::now();
        let datasets = informer.datasets.chosen(&key.0, &placement.spec.datasets).names();
        let problem = first_problem(context, placement, &datasets, &status.clusters).await?;
        let check = informer.cache_checks.entry(key.clone()).or_default();
        (check.is_wanted, check.is_judged) = (false, true);
        check.not_before = Some(Instant::now() + started.elapsed() * PAUSE_FACTOR);
        problem.unwrap_or_else(|| Readiness::new(Health::Ready, "Cached", "all of its caches serve their datasets"))
    };
    readiness.record(&mut status.conditions, placement.metadata.generation, now);
    Ok(())
}

async fn first_problem(
    context: &PlannerContext,
    placement: &Placement,
    datasets: &[DatasetName],
    clusters: &[String],
) -> Result<Option<Readiness>, ObjectError> {
    let prefix = CacheLocation::INFO.prefix();
    for start in (0..datasets.len() * clusters.len()).step_by(BATCH) {
        let end = (start + BATCH).min(datasets.len() * clusters.len());
        let pairs: Vec<_> =
            (start..end).map(|at| (&datasets[at / clusters.len()], &clusters[at % clusters.len()])).collect();
        let keys: Vec<String> = pairs.iter().map(|(dataset, cluster)| format!("{prefix}{dataset}.{cluster}")).collect();
        let mut sorted = keys.clone();
        sorted.sort_unstable();
        let stored = gather::read(&context.objects, &prefix, &sorted).await?;
        let mut problems = Vec::new();
        for ((dataset, cluster), key) in pairs.into_iter().zip(&keys) {
            let location = stored.get(key).map(|kv| context.objects.decode::<CacheLocation>(kv)).transpose()?;
            let status = location.and_then(|location| location.object.status);
            problems.extend(health::cache_problem(placement, (dataset.name(), cluster.as_str()), status));
        }
        if let Some(problem) = problems.into_iter().min_by_key(|problem| problem.health != Health::Stalled) {
            return Ok(Some(problem));
        }
    }
    Ok(None)
}
