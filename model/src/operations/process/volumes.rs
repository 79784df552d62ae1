//! ③ Resolves the dataset versions that a job starts with, and decides whether each stays fixed while the job runs.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::history::VersionId;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::dataprocess::{ClaimedDataset, JobVolume, VolumeMode};
use fluvial_kinds::registration;

use super::inputs::{Inputs, runs_jobs_on_hosts};
use crate::copies::versions::{self};
use crate::datasets::dataset_controller::caching::writes::{self, WriteAccess, access};
use crate::datasets::dataset_controller::rescan;
use crate::routing::reads;
use crate::routing::route::{self};

/// Why a job does not start.
pub(super) enum Unresolved {
    Waits(String),
    /// The job fails, with this reason and message.
    Fails(Reason, String),
}

/// Resolves each of the job's datasets to the version and volume mode that it gets in `cluster`, the main dataset
/// first.
pub(super) fn resolve(inputs: &Inputs<'_>, cluster: &str) -> Result<Vec<JobVolume>, Unresolved> {
    let cluster_object =
        inputs.clusters.get(cluster).ok_or_else(|| Unresolved::Waits(format!("waiting for cluster {cluster}")))?;
    // A pod may also have claims that are not datasets.
    let is_dataset = |claim: &ClaimedDataset| {
        runs_jobs_on_hosts(cluster_object) || claim.version.is_some() || inputs.is_cached(&claim.dataset, cluster)
    };
    [inputs.operation.main_claim()]
        .into_iter()
        .chain(inputs.operation.claims().into_iter().filter(is_dataset))
        .map(|claim| volume(inputs, cluster_object, &claim))
        .collect()
}

/// Returns the first of the job's datasets that is not cached in this Kubernetes cluster, and so has no
/// PersistentVolumeClaim there.
///
/// An existing claim with the dataset's name would hold unrelated data, unless it is the dataset's own source.
pub(super) fn first_unplaced(inputs: &Inputs<'_>, cluster: &str) -> Option<String> {
    let needs_cache = |claim: &ClaimedDataset| {
        let Some(dataset) = inputs.datasets.get(&claim.dataset) else { return false };
        let is_source = registration::cluster_of(dataset) == Some(cluster)
            && route::mount_endpoints(dataset)
                .iter()
                .any(|endpoint| endpoint.uri.is_claim() && endpoint.uri.authority() == claim.dataset);
        // A dataset that is requested as `NAME@REF` needs no Placement, because the job itself pins that version.
        claim.version.is_none() && !is_source
    };
    let claims =
        [inputs.operation.main_claim()].into_iter().chain(inputs.operation.claims().into_iter().filter(needs_cache));
    claims.map(|claim| claim.dataset).find(|dataset| !inputs.is_cached(dataset, cluster))
}

/// Resolves one of a job's datasets to the version that the job starts with, and decides whether its volume is
/// writable, pinned to that version, or follows the dataset.
fn volume(inputs: &Inputs<'_>, cluster: &Cluster, claim: &ClaimedDataset) -> Result<JobVolume, Unresolved> {
    let name = &claim.dataset;
    let dataset = inputs
        .datasets
        .get(name)
        .ok_or_else(|| Unresolved::Fails(Reason::DatasetNotFound, format!("there is no dataset {name}")))?;
    let mut status = dataset.status.clone().unwrap_or_default();
    versions::start_history(&mut status, inputs.now);
    let namespace = claim.shared().map_or("", |(namespace, _)| namespace);
    let version_id = |version| VersionId { namespace: namespace.to_owned(), ..dataset.version_id(version) };
    let pinned_volume = |claim: String, start: VersionId| JobVolume {
        claim,
        start,
        mode: VolumeMode::Pinned,
        write_token: None,
        awaited_scan: None,
    };
    if let Some(reference) = &claim.version {
        let version = status
            .resolve_at(reference, inputs.now)
            .map_err(|why| Unresolved::Fails(Reason::NoSuchVersion, format!("dataset {name} {why}")))?;
        return Ok(pinned_volume(format!("{name}@{reference}"), version_id(version)));
    }
    // Wait for at most one scan of reported changes, so that a constantly changing dataset does not delay the job for
    // ever.
    let is_stale = rescan::pending_scan(&status, inputs.clusters).is_some()
        && status.scanned_time < inputs.operation.metadata.creation_timestamp;
    let is_listed = status.observed_generation == dataset.metadata.generation && !is_stale;
    let current_version = if is_listed { status.current_version() } else { None };
    let version = current_version
        .ok_or_else(|| Unresolved::Waits(format!("waiting until the sources of dataset {name} are listed")))?;
    if claim.shared().is_some() {
        return Ok(pinned_volume(name.clone(), version_id(version)));
    }

    // Only the native cache can pin a version. Other caches follow the dataset.
    let is_native = status.engine_in(&cluster.metadata.name).is_none()
        && !registration::is_served_by_fluid(dataset, &cluster.metadata.name);
    let mode = if !claim.read_only && status.rollback.is_none() && is_writable(dataset, cluster, is_native) {
        VolumeMode::Writable
    } else if is_native {
        VolumeMode::Pinned
    } else {
        VolumeMode::Following
    };
    Ok(JobVolume { claim: name.clone(), start: version_id(version), mode, write_token: None, awaited_scan: None })
}

/// Whether a cluster can reach a copy of each version that the job names. The ranking of clusters does not cover this,
/// because it considers only the main dataset.
pub(super) fn reaches_named_versions(inputs: &Inputs<'_>, cluster: &str) -> bool {
    let reaches = |claim: &ClaimedDataset| {
        let dataset = inputs.datasets.get(&claim.dataset)?;
        let root = dataset.status.as_ref()?.resolve_at(claim.version.as_ref()?, inputs.now).ok()?.root.parse().ok()?;
        let holders = reads::sources(dataset, inputs.storages, root);
        Some(route::nearest(&route::lent_to(&holders, inputs.clusters.get(cluster)), cluster).is_some())
    };
    inputs.operation.all_claims().iter().all(|claim| reaches(claim) != Some(false))
}

/// Returns a hint for a failed job if one of its writable datasets is read-only in `cluster`, because the dataset's
/// Secret stays in another cluster.
pub(super) fn read_only_hint(inputs: &Inputs<'_>, cluster: &str) -> Option<String> {
    first_read_only(inputs, cluster, inputs.operation.claims().into_iter().chain([inputs.operation.main_claim()]))
}

/// Returns a message if one of the job's additional volumes, where jobs put their results, cannot be written in
/// `cluster`.
///
/// The main dataset is skipped because most jobs only read it, and a job has no way to declare that.
pub(super) fn read_only_results(inputs: &Inputs<'_>, cluster: &str) -> Option<String> {
    first_read_only(inputs, cluster, inputs.operation.claims().into_iter())
}

/// A message about the first of these datasets that is to be written, but whose Secret stays in another cluster.
fn first_read_only(inputs: &Inputs<'_>, cluster: &str, claims: impl Iterator<Item = ClaimedDataset>) -> Option<String> {
    claims.filter(|claim| !claim.read_only && claim.version.is_none()).find_map(|claim| {
        let dataset = inputs.datasets.get(&claim.dataset);
        let dataset = dataset.filter(|dataset| access(&dataset.spec.access_modes) == WriteAccess::Many)?;
        let why = writes::refusal_in(cluster, &route::mount_endpoints(dataset), &[])?;
        Some(format!("dataset {} is read-only in cluster {cluster}: {why}", claim.dataset))
    })
}

/// Whether a job can write to a dataset in this cluster. Pods that use the native cache can only write to ReadWriteMany
/// datasets without local sources, and need their Secrets.
fn is_writable(dataset: &Dataset, cluster: &Cluster, is_native: bool) -> bool {
    match access(&dataset.spec.access_modes) {
        WriteAccess::None => false,
        _ if runs_jobs_on_hosts(cluster) || !is_native => true,
        WriteAccess::Once => false,
        WriteAccess::Many => {
            let sources = route::mount_endpoints(dataset);
            sources.iter().all(|source| !source.uri.is_local())
                && writes::refusal_in(&cluster.metadata.name, &sources, &[]).is_none()
        }
    }
}

/// The versions that a job has read: that of its main dataset, and those of its other datasets, except the writable
/// ones that are among its `outputs`.
pub(super) fn read(volumes: &[JobVolume], outputs: &[VersionId]) -> Vec<VersionId> {
    let is_output =
        |volume: &JobVolume| volume.mode == VolumeMode::Writable && outputs.iter().any(|id| id.uid == volume.start.uid);
    let mut seen = BTreeSet::new();
    let inputs = volumes.iter().enumerate().filter(|(index, volume)| *index == 0 || !is_output(volume));
    inputs.map(|(_, volume)| &volume.start).filter(|id| seen.insert(*id)).cloned().collect()
}

/// Maps the name of each PersistentVolumeClaim that is pinned to a version to that version's number. The job's main
/// dataset has the empty name.
pub(super) fn pinned_claims(volumes: &[JobVolume]) -> BTreeMap<String, u64> {
    // A claim may be mounted read-only at one path and writable at another. Such a claim is left out.
    let is_written =
        |claim: &str| volumes.iter().skip(1).any(|volume| volume.claim == claim && volume.mode == VolumeMode::Writable);
    let pinned = volumes.iter().enumerate().filter(|(_, volume)| volume.mode == VolumeMode::Pinned);
    let named = pinned
        .map(|(index, volume)| (if index == 0 { String::new() } else { volume.claim.clone() }, volume.start.version));
    named.filter(|(claim, _)| !is_written(claim)).collect()
}
