//! ③ Which clusters may scan a dataset's sources, and in which order they are tried.

use std::collections::BTreeSet;

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::registration;
use fluvial_kinds::sources::loans::Access;

use super::eligible;
use crate::datasets::dataset_controller::context::Inputs;
use crate::protocol::desired::Endpoint;
use crate::routing::route::{self};
use crate::tenancy::{detached, folders, lending};

/// The clusters that may be able to scan the sources, most likely first.
///
/// # Errors
/// If no cluster is granted, if the sources need an identity that no cluster lends, or if the cluster with their folder
/// or claim was removed.
pub(crate) fn in_order(inputs: &Inputs<'_>, sources: &[Endpoint]) -> Result<Vec<String>, String> {
    let mut clusters = candidates(inputs, sources)?;
    eligible::keep_granted(inputs, sources, &mut clusters)?;
    // Drop the clusters that do not lend the namespace the cloud identity that the sources need.
    let refusal = |name: &String| lending::refusal(inputs.clusters, name, sources, Access::Read);
    let first_refusal = clusters.first().and_then(refusal);
    clusters.retain(|name| refusal(name).is_none());
    if clusters.is_empty()
        && let Some(why) = first_refusal
    {
        return Err(format!("{}: {why}", Reason::IdentityNotLent));
    }
    eligible::avoid_tainted(inputs, sources, &mut clusters);

    // Keep only connected clusters, each once.
    let mut seen_names = BTreeSet::new();
    clusters.retain(|name| {
        let state = inputs.clusters.get(name).map(Cluster::state);
        matches!(state, Some(ClusterState::Ready | ClusterState::Suspect)) && seen_names.insert(name.clone())
    });
    Ok(clusters)
}

/// The clusters that can have the files, whatever their state and grants.
///
/// Only a Storage's own cluster scans files in it, since the same path on another machine is different data. A folder
/// that has been listed stays with its cluster, and a registered dataset is scanned by the cluster that registered it.
fn candidates(inputs: &Inputs<'_>, sources: &[Endpoint]) -> Result<Vec<String>, String> {
    let dataset = inputs.dataset;
    let is_cut_over = dataset.cutover().is_some();
    if !is_cut_over && let Some(registered_by) = registration::cluster_of(dataset) {
        return Ok(vec![registered_by.to_owned()]);
    }
    if let Some(why) = detached::refusal(dataset) {
        return Err(why);
    }
    let last_scanner = dataset.status.as_ref().and_then(|status| status.source_cluster.clone());
    // `storage_clusters` have the Storages that contain the sources. `folder_clusters` is set if a source folder ties
    // the scan to certain clusters.
    let storage_clusters = route::owners(sources, inputs.storages);
    let mut folder_clusters = folders::clusters(dataset, inputs.clusters, &storage_clusters);
    if folder_clusters.is_none() && is_cut_over && sources.iter().any(|source| source.uri.is_local()) {
        folder_clusters = last_scanner.clone().map(|cluster| vec![cluster]);
    }
    match folder_clusters {
        Some(names) if names.iter().any(|name| inputs.clusters.contains_key(name)) => Ok(names),
        Some(missing_names) => Err(format!(
            "the folder is in cluster {}, which does not exist; if another has the same files, name it with `fluvial dataset \
             set-source --cluster`",
            missing_names.join(", ")
        )),
        None if storage_clusters.is_empty() => {
            Ok(last_scanner.into_iter().chain(inputs.clusters.keys().cloned()).collect())
        }
        None => Ok(last_scanner
            .filter(|name| storage_clusters.contains(name))
            .into_iter()
            .chain(storage_clusters.iter().cloned())
            .collect()),
    }
}

/// Says which side to upgrade, if a cluster that could have the sources needs an upgrade.
pub(crate) fn upgrade_advice(inputs: &Inputs<'_>, sources: &[Endpoint]) -> Option<String> {
    let mut clusters = candidates(inputs, sources).ok()?;
    eligible::keep_granted(inputs, sources, &mut clusters).ok()?;
    clusters.iter().find_map(|name| inputs.clusters.get(name)?.upgrade_advice())
}
