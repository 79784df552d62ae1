//! ② The tables of clusters, Storages and Links.

use fluvial_base::table::{Row, Rows};

use super::declare::{json, non_empty, table};
use crate::decoding::names::FLUVIAL_GROUP;
use crate::kinds::data::storage::{Storage, StorageStatus};
use crate::kinds::fleet::cluster::{
    Approval, CLOUD_LABEL, Cluster, ClusterState, ClusterStatus, REGION_LABEL, REQUESTED_BY, ZONE_LABEL,
};
use crate::kinds::fleet::link::Link;
use crate::meta::ObjectMeta;
use crate::uri::redacted;

table! {
    CLUSTERS = "clusters", "The member clusters.",
    rows: [Rows::fleet(FLUVIAL_GROUP, "clusters").named("name")],
    indexes: [[name], [state]],
    fn cluster_row(cluster: &Cluster, meta: &ObjectMeta, status: &ClusterStatus) {
        name: Text "The cluster's name." = &meta.name;
        cloud: Text "Its cloud label." = meta.labels.get(CLOUD_LABEL);
        region: Text "Its region label." = meta.labels.get(REGION_LABEL);
        zone: Text "Its zone label." = meta.labels.get(ZONE_LABEL);
        platform: Text "`host` or `kubernetes`." = &status.platform;
        state: Text "`Ready` while its agent responds." = status.state.as_str();
        last_seen: Time "The last recorded contact with its agent." = status.last_seen;
        labels: Text "Its labels, as a JSON object." = json(&meta.labels);
        capacity_bytes: Integer "The capacity of its caches." = status.capacity_bytes;
        used_bytes: Integer "The bytes that its caches hold." = status.used_bytes;
        agent_version: Text "The release that its agent runs." = &status.agent_version;
        needed_upgrade: Text "Which side to upgrade, while the state is `NeedsUpgrade`." = cluster.upgrade_advice();
        join_request: Text "Who has asked to join under its name, until that is approved." = join_request(cluster, status);
    }
}

table! {
    STORAGES = "storages", "The places that hold copies.",
    rows: [Rows::fleet(FLUVIAL_GROUP, "storages").named("name")],
    indexes: [[name], [state]],
    fn storage_row(storage: &Storage, status: &StorageStatus) {
        name: Text "The Storage's name." = &storage.metadata.name;
        cluster: Text "The cluster that reaches it." = &storage.spec.cluster;
        uri: Text "Its location." = redacted(&storage.spec.uri);
        homes: Integer "The number of copies in it, without orphans." = status.homes;
        used_bytes: Integer "The total size of its copies, with orphans." = status.used_bytes;
        price_per_gb_month: Real "The price of keeping 10^9 bytes for a month." = storage.spec.price_per_gb_month;
        labels: Text "Its labels, as a JSON object." = json(&storage.metadata.labels);
        created_at: Time "When it was created." = storage.metadata.creation_timestamp;
        cloud: Text "The cloud that it is in." = status.site.as_ref().and_then(|site| non_empty(&site.cloud)),
            or "SELECT c.cloud FROM clusters c WHERE c.name = t.cluster";
        region: Text "Its region." = status.site.as_ref().and_then(|site| non_empty(&site.region)),
            or "SELECT c.region FROM clusters c WHERE c.name = t.cluster AND (t.cloud IS NULL OR t.cloud = c.cloud)";
        price_per_thousand_reads: Real "The price of 1,000 reads." = storage.spec.price_per_thousand_reads;
        price_per_thousand_writes: Real "The price of 1,000 writes." = storage.spec.price_per_thousand_writes;
        state: Text "`Unreachable` while no agent can read it, `NotReady` while it refuses writes, otherwise `Ready`."
            = if status.outage.is_some() { "Unreachable" } else { storage.refusal().map_or("Ready", |_| "NotReady") };
        problem: Text "Why the Storage is not `Ready`."
            = status.outage.as_ref().map(|outage| &outage.message).or(storage.refusal().map(|refusal| &refusal.message));
        unreachable_since: Time "Since when the Storage has been unreachable."
            = status.outage.as_ref().map(|outage| outage.since);
        draining: Integer "1 if it is being drained." = storage.spec.draining;
        orphaned_bytes: Integer "The part of `used_bytes` in the copies of deleted datasets." = status.orphaned_bytes;
    }
}

table! {
    LINKS = "links", "Bandwidth limits and prices between places.",
    rows: [Rows::fleet(FLUVIAL_GROUP, "links").named("name")],
    indexes: [[name]],
    fn link_row(link: &Link) {
        name: Text "The Link's name." = &link.metadata.name;
        from_place: Text "Where the bytes come from." = &link.spec.from;
        to_place: Text "Where the bytes go." = &link.spec.to;
        bandwidth_bytes_per_second: Integer "The limit for all transfers." = link.spec.bandwidth_bytes_per_second;
        egress_price_per_gb: Real "The price of sending 10^9 bytes." = link.spec.egress_price_per_gb;
    }
}

/// A pending cluster without an applicant has no agent yet, so there is nothing to approve.
fn join_request<'a>(cluster: &'a Cluster, status: &ClusterStatus) -> Option<&'a str> {
    let is_waiting = status.state == ClusterState::Pending
        && status.applicant.is_some()
        && !matches!(cluster.spec.approval, Some(Approval::Approved));
    is_waiting.then(|| cluster.metadata.annotations.get(REQUESTED_BY).map_or("an unknown credential", String::as_str))
}

pub(super) fn of_cluster(cluster: &Cluster) -> Vec<Row> {
    vec![cluster_row(cluster, &cluster.metadata, cluster.status.as_ref().unwrap_or(&ClusterStatus::default()))]
}

pub(super) fn of_storage(storage: &Storage) -> Vec<Row> {
    vec![storage_row(storage, storage.status.as_ref().unwrap_or(&StorageStatus::default()))]
}

pub(super) fn of_link(link: &Link) -> Vec<Row> {
    vec![link_row(link)]
}
