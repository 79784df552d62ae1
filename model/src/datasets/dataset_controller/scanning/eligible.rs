//! ③ Narrows the clusters that could scan a dataset to those that may receive its credentials and see its file names.

use fluvial_kinds::grants::Need;
use fluvial_kinds::kinds::data::dataset::annotations;

use crate::datasets::dataset_controller::context::Inputs;
use crate::protocol::desired::Endpoint;

/// Keeps in `clusters` only those that the namespace is granted, and in which it is granted the dataset's folders.
///
/// # Errors
/// The missing grant, if no cluster is left.
pub(crate) fn keep_granted(
    inputs: &Inputs<'_>,
    sources: &[Endpoint],
    clusters: &mut Vec<String>,
) -> Result<(), String> {
    let scope = inputs.scope();
    if scope.grants.is_open() || clusters.is_empty() {
        return Ok(());
    }
    let is_local = !sources.is_empty() && sources.iter().all(|source| source.uri.is_local());
    // If only one cluster is a real candidate, a refusal can name it.
    let sole_candidate = clusters
        .first()
        .filter(|first| clusters.iter().all(|name| name == *first) || (is_local && is_last_scanner(inputs, first)))
        .cloned();
    // Drop the clusters that the namespace may not use. Those that the hub may not choose by itself go last, unless
    // they scanned last.
    clusters.retain(|name| scope.may_use(name, is_local));
    clusters.sort_by_cached_key(|name| !scope.may_choose(name) && !is_last_scanner(inputs, name));

    // Drop the clusters in which the namespace is not granted the source folders.
    let folder_refusal = |cluster: &String| {
        let folders = sources
            .iter()
            .filter(|source| source.uri.is_folder() && !scope.is_exempt() && inputs.dataset.cutover().is_none());
        let need =
            |source: &Endpoint| Need::Folder { cluster: Some(cluster.clone()), path: source.uri.path().to_owned() };
        scope.lacks(&folders.map(need).collect::<Vec<_>>())
    };
    let first_refusal = clusters.first().and_then(folder_refusal);
    clusters.retain(|name| folder_refusal(name).is_none());
    if clusters.is_empty() {
        Err(first_refusal.unwrap_or_else(|| scope.refusal(sole_candidate.as_deref())))
    } else {
        Ok(())
    }
}

/// Removes tainted and drained clusters from `order`, unless there are no others.
///
/// The cluster that scanned last is moved to the end instead, because it has had the credentials already and may be the
/// only one that reaches the store. For a local source no cluster is removed, since any of them may have the folder,
/// and the last scanner keeps its position.
pub(crate) fn avoid_tainted(inputs: &Inputs<'_>, sources: &[Endpoint], order: &mut Vec<String>) {
    let avoided = order.iter().filter(|name| is_avoided(inputs, name)).count();
    if avoided == 0 || avoided == order.len() {
        return;
    }
    let is_local = sources.iter().any(|source| source.uri.is_local());
    order.retain(|name| is_local || !is_avoided(inputs, name) || is_last_scanner(inputs, name));
    order.sort_by_cached_key(|name| is_avoided(inputs, name) && !(is_local && is_last_scanner(inputs, name)));
}

/// Whether a cluster is drained or tainted, and no Placement, mount or annotation of the dataset names it.
pub(crate) fn is_avoided(inputs: &Inputs<'_>, name: &String) -> bool {
    inputs.clusters.get(name).is_some_and(|cluster| cluster.spec.drain || !cluster.spec.taints.is_empty())
        && !inputs.placements.iter().any(|(_, decision)| decision.clusters.contains(name))
        && !inputs.mounts.iter().any(|mount| mount.spec.cluster == *name)
        && !annotations::source_clusters(&inputs.dataset.metadata).any(|named| named == name)
}

fn is_last_scanner(inputs: &Inputs<'_>, name: &String) -> bool {
    inputs.dataset.status.as_ref().is_some_and(|status| status.source_cluster.as_ref() == Some(name))
}
