//! ② The tables of Placements, mounts and caches.

use fluvial_base::cache::{MediumUsage, NodeUsage};
use fluvial_base::table::{Row, Rows};

use super::declare::{json, non_empty, table};
use crate::decoding::names::FLUVIAL_GROUP;
use crate::kinds::data::datasetmount::{DatasetMount, DatasetMountStatus};
use crate::kinds::data::placement::{Placement, PlacementStatus};
use crate::kinds::fleet::cachelocation::{CacheLocation, CacheLocationStatus};

table! {
    PLACEMENTS = "placements", "Requests to cache datasets in clusters.",
    rows: [Rows::namespaced(FLUVIAL_GROUP, "placements").named("name")],
    indexes: [[namespace, name]],
    fn placement_row(placement: &Placement, status: &PlacementStatus) {
        namespace: Text "The Placement's namespace." = &placement.metadata.namespace;
        name: Text "Its name." = &placement.metadata.name;
        datasets: Integer "How many datasets it selects." = status.datasets;
        clusters: Text "The chosen clusters, as JSON." = json(&status.clusters);
        count: Integer "How many clusters it asks for." = placement.spec.clusters.count;
        spread_by: Text "The label that the chosen clusters are spread over." = &placement.spec.clusters.spread_by;
        pinned: Integer "1 if its files are never evicted." = placement.spec.pinned;
        reasons: Text "Why each cluster was chosen or not, as JSON." = json(&status.reasons);
        reference: Text "The number, tag or root of the version that the Placement asks for."
            = non_empty(&placement.spec.version);
        creator: Text "The user who created it." = placement.metadata.creator();
        expire_after_idle: Text "How long the Placement may be unused before it expires, such as 30d."
            = placement.spec.expire_after_idle.as_ref();
        idle_since: Time "Since when the Placement has been unused, if it has `expire_after_idle`." = status.idle_since;
        expires_at: Time "When the Placement expires, unless further use postpones that." = status.expires_at;
        expired_at: Time "When the Placement expired." = status.expired_at;
        dataset_names: Text "The datasets that it names, as JSON." = json(&placement.spec.datasets.names);
        dataset_selector: Text "Its selector of datasets, as JSON." = placement.spec.datasets.selector.as_ref().and_then(json);
        cluster_names: Text "The clusters that it names, as JSON." = json(&placement.spec.clusters.names);
    }
}

table! {
    MOUNTS = "mounts", "Datasets that are mounted on hosts.",
    rows: [Rows::namespaced(FLUVIAL_GROUP, "datasetmounts").named("name")],
    indexes: [[namespace, name]],
    fn mount_row(mount: &DatasetMount, status: &DatasetMountStatus) {
        namespace: Text "The DatasetMount's namespace." = &mount.metadata.namespace;
        name: Text "Its name." = &mount.metadata.name;
        dataset: Text "The mounted dataset." = &mount.spec.dataset;
        cluster: Text "The cluster that mounts it." = &mount.spec.cluster;
        directory: Text "The mount point." = &mount.spec.directory;
        phase: Text "The mount's phase. `Unreachable` replaces `Mounted` while its cluster is." = status.phase.as_str();
        mode: Text "`passthrough`, `daemon` or `read-write`." = &status.mode;
        root: Text "The root of the version that it shows." = status.root.as_ref();
        message: Text "Why the mount is in this phase." = &status.message;
        version: Integer "The version that the mount is pinned to; null if the mount follows the dataset."
            = status.version;
        creator: Text "The user who created it." = mount.metadata.creator();
        node: Text "The node that mounts it; null for the machine of the cluster's agent." = non_empty(&mount.spec.node);
        reported_at: Time "While the mount is `Unreachable`, the last contact with its cluster." = status.reported_time;
    }
}

table! {
    CACHE_LOCATIONS = "cache_locations", "How much of a dataset each cluster has cached.",
    rows: [Rows::namespaced(FLUVIAL_GROUP, "cachelocations")],
    indexes: [[namespace, dataset, cluster], [cluster, phase, cached_bytes], [reported_phase]],
    fn location_row(location: &CacheLocation, status: &CacheLocationStatus) {
        namespace: Text "The dataset's namespace." = &location.metadata.namespace;
        dataset: Text "The dataset's name." = &location.spec.dataset;
        cluster: Text "The cluster that caches it." = &location.spec.cluster;
        engine: Text "The cache engine." = &status.engine;
        phase: Text "The cache's phase; `Unreachable` while its cluster is." = &status.phase;
        cached_bytes: Integer "The bytes that are cached." = status.cached_bytes;
        total_bytes: Integer "The bytes that there are to cache." = status.total_bytes;
        cached_fraction: Real "`cached_bytes` divided by `total_bytes`, from 0 to 1." = status.cached_fraction;
        root: Text "The root of the cached version." = status.root.as_ref();
        reported_at: Time "When the agent reported this; while it is `Unreachable`, the last contact." = status.reported_time;
        reported_phase: Text "The phase, or the last known one while it is `Unreachable`." = &status.phase;
    }
}

table! {
    CACHE_NODES = "cache_nodes", "How much of a dataset each node has cached, by medium.",
    rows: [Rows::namespaced(FLUVIAL_GROUP, "cachelocations")],
    indexes: [[namespace, dataset, cluster, node], [cluster, node]],
    fn node_row(location: &CacheLocation, node: &NodeUsage, medium: &MediumUsage) {
        namespace: Text "The dataset's namespace." = &location.metadata.namespace;
        dataset: Text "The dataset's name." = &location.spec.dataset;
        cluster: Text "The node's cluster." = &location.spec.cluster;
        node: Text "The node's name." = &node.node;
        medium: Text "The medium of the cache tier." = &medium.medium;
        zone: Text "The node's zone." = &node.zone;
        region: Text "The node's region." = &node.region;
        cached_bytes: Integer "The bytes that the node has cached on this medium." = medium.cached_bytes;
        capacity_bytes: Integer "The tier's capacity." = medium.capacity_bytes;
    }
}

pub(super) fn of_placement(placement: &Placement) -> Vec<Row> {
    vec![placement_row(placement, placement.status.as_ref().unwrap_or(&PlacementStatus::default()))]
}

pub(super) fn of_mount(mount: &DatasetMount) -> Vec<Row> {
    vec![mount_row(mount, mount.status.as_ref().unwrap_or(&DatasetMountStatus::default()))]
}

/// A CacheLocation's row in `cache_locations`, and a row in `cache_nodes` for each node and medium. None without a
/// status.
pub(super) fn of_location(location: &CacheLocation) -> Vec<Row> {
    let Some(status) = &location.status else { return Vec::new() };
    let mut rows = vec![location_row(location, status)];
    for node in &status.nodes {
        rows.extend(node.media.iter().map(|medium| node_row(location, node, medium)));
    }
    rows
}
