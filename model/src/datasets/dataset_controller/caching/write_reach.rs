//! ③ Whether a cluster reaches the buckets that its pods would write to. Reading does not show that, because the
//! cluster may read a copy.

use fluvial_base::cache::Reach;
use fluvial_kinds::kinds::data::dataset::DatasetStatus;

use crate::datasets::dataset_controller::context::Inputs;
use crate::endpoint::is_service_name;
use crate::protocol::desired::{CacheWork, Endpoint, place_id, write_probe_id};

#[derive(Debug, Default)]
pub(crate) struct WriteReach {
    /// The id under which the cluster's agent is to test whether it reaches the buckets.
    pub probe: Option<String>,
    /// Another cluster reaches the buckets, and this one does not.
    pub is_cut_off: bool,
}

/// Determines whether `cluster` reaches the buckets among the write `targets`, and whether its agent must test that.
///
/// `cache` is the cluster's cache assignment, which has its sources, relay and fallbacks already.
pub(crate) fn find(
    inputs: &Inputs<'_>,
    status: &DatasetStatus,
    cluster: &str,
    targets: &[Endpoint],
    cache: &CacheWork,
) -> WriteReach {
    let is_source_cluster = status.source_cluster.as_deref().is_none_or(|owner| owner == cluster);
    if is_source_cluster || !targets.iter().any(|target| target.uri.is_object_store()) {
        return WriteReach::default();
    }
    let is_target = |place: &[Endpoint]| place_id(place) == place_id(targets);
    let is_relayed = cache.relayed.is_some() && is_target(&cache.sources);
    // The cluster is known to be cut off if it already reads the targets through a relay, or if their server is named
    // by a Kubernetes Service, which each cluster resolves to a different server.
    if is_relayed || targets.iter().any(|target| is_service_name(target.server())) {
        return WriteReach { probe: None, is_cut_off: true };
    }
    // A cache without fallbacks needs no separate test, because its test for reading tries the same buckets.
    if cache.fallbacks.is_empty() || !cache.places().any(is_target) {
        return WriteReach::default();
    }
    let probe_id = write_probe_id(targets);
    let reach = inputs.cache_report(cluster).and_then(|report| report.reach.get(&probe_id));
    let has_failed = matches!(reach, Some(Reach::Failed(_)));
    // During an outage of the source, a failed test says nothing about this cluster.
    WriteReach { probe: Some(probe_id), is_cut_off: has_failed && status.source_outage.is_none() }
}
