//! ③ The versions that a job starts with, and whether it can keep them.

use std::collections::{BTreeMap, BTreeSet};

use super::inputs::{Inputs, runs_jobs_on_hosts};
use crate::dataset_controller::rescan;
use crate::dataset_controller::writes::{WriteAccess, access};
use crate::kinds::dataprocess::{ClaimedDataset, JobVolume, VolumeMode};
use crate::kinds::dataset::history::VersionId;
use crate::kinds::{Cluster, Dataset};
use crate::reads::NO_SUCH_VERSION;
use crate::{features, reads, registration, route, versions};

/// Why a job does not start.
pub(super) enum Unresolved {
    Waits(String),
    /// Reason and message.
    Fails(&'static str, String),
}

/// The job's datasets in a cluster, in the order of its mounts.
pub(super) fn resolve(inputs: &Inputs<'_>, cluster: &str) -> Result<Vec<JobVolume>, Unresolved> {
    let known =
        inputs.clusters.get(cluster).ok_or_else(|| Unresolved::Waits(format!("waiting for cluster {cluster}")))?;
    let spec = &inputs.operation.spec;
    // A pod may also have claims that are not datasets.
    let is_dataset = |claim: &ClaimedDataset| {
        runs_jobs_on_hosts(known) || claim.version.is_some() || inputs.is_cached(&claim.dataset, cluster)
    };
    [spec.own_claim()]
        .into_iter()
        .chain(spec.claims().into_iter().filter(is_dataset))
        .map(|claim| volume(inputs, known, &claim))
        .collect()
}

fn volume(inputs: &Inputs<'_>, cluster: &Cluster, claim: &ClaimedDataset) -> Result<JobVolume, Unresolved> {
    let name = &claim.dataset;
    let dataset = inputs
        .datasets
        .get(name)
        .ok_or_else(|| Unresolved::Fails("DatasetNotFound", format!("there is no dataset {name}")))?;
    let mut status = dataset.status.clone().unwrap_or_default();
    versions::start_history(&mut status, inputs.now);
    if let Some(reference) = &claim.version {
        let version = status
            .resolve_at(reference, inputs.now)
            .map_err(|why| Unresolved::Fails(NO_SUCH_VERSION, format!("dataset {name} {why}")))?;
        if let Some(why) = features::cluster_too_old(cluster, &[features::VERSIONS.to_owned()]) {
            return Err(Unresolved::Waits(why));
        }
        let (claim, start) = (format!("{name}@{reference}"), dataset.version_id(version));
        return Ok(JobVolume { claim, start, mode: VolumeMode::Pinned, write_token: None, awaited_scan: None });
    }
    // Reported changes get one scan, so that a dataset that always changes does not hold the job up for ever.
    let is_stale = rescan::pending_scan(&status, inputs.clusters).is_some()
        && status.scanned_time < inputs.operation.metadata.creation_timestamp;
    let current =
        status.current_version().filter(|_| status.observed_generation == dataset.metadata.generation && !is_stale);
    let version =
        current.ok_or_else(|| Unresolved::Waits(format!("waiting until the sources of dataset {name} are listed")))?;
    let is_native = status.engine_in(&cluster.metadata.name).is_none()
        && !registration::is_adopted(dataset, &cluster.metadata.name);
    let mode = if !claim.read_only && status.rollback.is_none() && is_writable(dataset, cluster, is_native) {
        VolumeMode::Writable
    } else if is_native && features::supports(cluster, features::VERSIONS) {
        VolumeMode::Pinned
    } else {
        VolumeMode::Following
    };
    Ok(JobVolume {
        claim: name.clone(),
        start: dataset.version_id(version),
        mode,
        write_token: None,
        awaited_scan: None,
    })
}

/// Whether a cluster reaches a copy of each version that the job names. The ranking knows only its dataset's current one.
pub(super) fn reaches_named_versions(inputs: &Inputs<'_>, cluster: &str) -> bool {
    let reaches = |(claim, reference): (ClaimedDataset, String)| {
        let dataset = inputs.datasets.get(&claim.dataset)?;
        let root = dataset.status.as_ref()?.resolve_at(&reference, inputs.now).ok()?.root.parse().ok()?;
        let holders = reads::sources(dataset, inputs.storages, root);
        Some(route::nearest(&route::lent_to(&holders, inputs.clusters.get(cluster)), cluster).is_some())
    };
    inputs.operation.spec.named_versions().all(|named| reaches(named) != Some(false))
}

fn is_writable(dataset: &Dataset, cluster: &Cluster, is_native: bool) -> bool {
    match access(&dataset.spec.access_modes) {
        WriteAccess::None => false,
        _ if runs_jobs_on_hosts(cluster) || !is_native => true,
        WriteAccess::Once => false,
        WriteAccess::Many => route::mount_endpoints(dataset).iter().all(|source| !source.uri.is_local()),
    }
}

/// What a job has read: its own dataset, and the others but those that it has mounted for its `outputs`.
pub(super) fn read(volumes: &[JobVolume], outputs: &[VersionId]) -> Vec<VersionId> {
    let is_output = |it: &JobVolume| it.mode == VolumeMode::Writable && outputs.iter().any(|id| id.uid == it.start.uid);
    let mut seen = BTreeSet::new();
    let inputs = volumes.iter().enumerate().filter(|(index, volume)| *index == 0 || !is_output(volume));
    inputs.map(|(_, volume)| &volume.start).filter(|id| seen.insert(*id)).cloned().collect()
}

/// The numbers of the pinned versions by claim. The job's own dataset has the empty name.
pub(super) fn pinned_claims(volumes: &[JobVolume]) -> BTreeMap<String, u64> {
    // One claim may be mounted read-only at one path, and writable at another.
    let is_written =
        |claim: &str| volumes.iter().skip(1).any(|it| it.claim == claim && it.mode == VolumeMode::Writable);
    let pinned = volumes.iter().enumerate().filter(|(_, it)| it.mode == VolumeMode::Pinned);
    let named = pinned.map(|(index, it)| (if index == 0 { String::new() } else { it.claim.clone() }, it.start.version));
    named.filter(|(claim, _)| !is_written(claim)).collect()
}
