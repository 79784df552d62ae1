//! Every metric that hubs and agents export. `docs/reference/metrics.md` is generated from this file.

use super::family::{Family, Kind};

/// Declares a constant for each family, and one that lists them.
macro_rules! families {
    ($list:ident = $($id:ident: $kind:ident $name:literal [$($label:literal),*] $help:literal)*) => {
        $(
            #[doc = $help]
            pub const $id: Family = Family { name: $name, kind: Kind::$kind, labels: &[$($label),*], help: $help };
        )*
        pub const $list: &[Family] = &[$($id),*];
    };
}

families! {
    COMMON =
    BUILD_INFO: Gauge "fluvial_build_info" ["version"]
        "Always 1; the label is the version of the program."
    CERTIFICATE_EXPIRY: Gauge "fluvial_certificate_expiration_timestamp_seconds" []
        "When this process's certificate expires, in Unix time."
    START_TIME: Gauge "process_start_time_seconds" []
        "When the hub or agent started, in Unix time."
    RESIDENT_MEMORY: Gauge "process_resident_memory_bytes" []
        "Resident memory of the process."
    DISK_AVAILABLE: Gauge "fluvial_disk_available_bytes" []
        "Free space on the disk of the data directory."
    DISK_SIZE: Gauge "fluvial_disk_size_bytes" []
        "The size of that disk."
    DISK_AVAILABLE_INODES: Gauge "fluvial_disk_available_inodes" []
        "Free inodes on that disk."
    DISK_INODES: Gauge "fluvial_disk_inodes" []
        "All inodes of that disk; 0 if it has no limit."
}

families! {
    HUB =
    HAS_LEADER: Gauge "fluvial_hub_has_leader" []
        "1 if this hub reaches a leader that has a majority."
    IS_LEADER: Gauge "fluvial_hub_is_leader" []
        "1 if this hub is the leader."
    DISK_ROOM: Gauge "fluvial_hub_disk_room_bytes" []
        "The free space on the hub's disk, less its reserve. At 0, all teams' writes are refused."
    DISK_PRESSURE: Gauge "fluvial_hub_disk_pressure" []
        "0 if the hub's disk has ample room, 1 if the room is low, and 2 if some writes are refused."
    MEMORY_BUDGET: Gauge "fluvial_hub_memory_budget_bytes" []
        "The memory that users' requests may hold together."
    MEMORY_RESERVED: Gauge "fluvial_hub_memory_reserved_bytes" []
        "The memory that users' requests hold."
    MEMORY_REFUSALS: Counter "fluvial_hub_memory_refusals_total" []
        "The reservations that were refused because their user's share of the memory budget was full."
    TERM: Gauge "fluvial_hub_term" []
        "The leadership term; it grows with every election."
    REVISION: Gauge "fluvial_hub_revision" []
        "The store revision that this hub has applied."
    HUBS: Gauge "fluvial_hub_members" ["role"]
        "Hubs in the fleet: voter or learner."
    SESSIONS: Gauge "fluvial_hub_agent_sessions" []
        "Agents connected to this hub."
    REQUESTS: Counter "fluvial_hub_requests_total" ["protocol", "code"]
        "Requests answered, refusals included: rest by HTTP status, grpc by the status in the response headers."
    REQUEST_DURATION: Histogram "fluvial_hub_request_duration_seconds" ["protocol"]
        "Time until the response headers were ready."
    CATALOG_UP: Gauge "fluvial_hub_catalog_up" []
        "1 if all fleet metrics could be read for this scrape."
}

families! {
    FLEET =
    CLUSTERS: Gauge "fluvial_clusters" ["state"]
        "Member clusters."
    DATASETS: Gauge "fluvial_datasets" ["phase"]
        "Datasets."
    DATASET_BYTES: Gauge "fluvial_datasets_size_bytes" []
        "Total size of all datasets."
    OPERATIONS: Gauge "fluvial_operations" ["kind", "phase"]
        "Operations that have not been deleted."
    STUCK_OPERATIONS: Gauge "fluvial_stuck_operations" ["kind"]
        "Operations that something holds up, such as a store or an agent that does not answer."
    UNRESOLVED_FAILURES: Gauge "fluvial_unresolved_failures" ["kind"]
        "Failed operations whose work has not succeeded since."
    FAILING_SCHEDULES: Gauge "fluvial_failing_schedules" ["kind"]
        "Schedules whose last run has failed, or whose next run is held up."
    SYNC_LAG: Gauge "fluvial_sync_lag_seconds" ["storage"]
        "The largest lag of the syncs that follow their source into a Storage. The SQL table `syncs` has each."
    CACHES: Gauge "fluvial_caches" ["phase"]
        "Caches; one is one dataset in one cluster."
    MOUNTS: Gauge "fluvial_mounts" ["phase"]
        "DatasetMounts."
    CLUSTER_USED: Gauge "fluvial_cluster_cache_used_bytes" ["member"]
        "Cached bytes in a member cluster."
    CLUSTER_CAPACITY: Gauge "fluvial_cluster_cache_capacity_bytes" ["member"]
        "Cache capacity of a member cluster."
    STORAGE_USED: Gauge "fluvial_storage_used_bytes" ["storage"]
        "Size of the dataset copies in a Storage."
    STORAGES: Gauge "fluvial_storages" ["state"]
        "Storages: Ready, NotReady or Unreachable."
    COPIES: Gauge "fluvial_copies" ["state"]
        "Rows of the SQL table `copies`: sources, copies, kept versions and snapshots. Only Ready ones count."
    DATASETS_AT_RISK: Gauge "fluvial_datasets_at_risk" []
        "Datasets whose CopyRule is not met, or that a loss has left with one place or none, also for a tagged version."
    TAGS_AT_RISK: Gauge "fluvial_tags_at_risk" []
        "Tags whose version has too few copies."
    LAST_BACKUP: Gauge "fluvial_last_backup_timestamp_seconds" []
        "When a backup of any dataset last succeeded, in Unix time; 0 if none has."
    LAST_CHECK: Gauge "fluvial_last_check_timestamp_seconds" []
        "When any copy was last read in full and found intact, in Unix time; 0 if none was."
    LAST_HUB_SNAPSHOT: Gauge "fluvial_last_hub_snapshot_timestamp_seconds" []
        "When the last saved hub snapshot was taken, in Unix time; 0 if there is none."
}

families! {
    AGENT =
    CONNECTION: Gauge "fluvial_agent_connection_state" ["state"]
        "1 for the current state, 0 for the others: connecting, connected, conflict, refused."
    CACHE_USED: Gauge "fluvial_agent_cache_used_bytes" ["medium"]
        "Cached bytes on this machine."
    CACHE_CAPACITY: Gauge "fluvial_agent_cache_capacity_bytes" ["medium"]
        "Cache capacity of this machine."
    CACHE_OPENS: Counter "fluvial_agent_cache_opens_total" ["result"]
        "Files opened in this machine's cache: hit, or miss if their fetch had not started."
    CACHE_FETCHED: Counter "fluvial_agent_cache_fetched_bytes_total" ["from"]
        "Bytes that this machine's cache has fetched: source or peer."
    CACHE_UNUSED: Counter "fluvial_agent_cache_unused_bytes_total" []
        "Bytes of the files that this machine's cache has prefetched in vain."
    CACHE_WAITED: Counter "fluvial_agent_cache_waited_seconds_total" []
        "The time that readers have waited for this machine's cache."
    SERVED: Counter "fluvial_agent_served_bytes_total" ["from"]
        "Bytes served over S3, the local socket and the hub: cache, peer or source."
    ASSIGNMENTS: Gauge "fluvial_agent_assignments" ["kind"]
        "Assigned work, such as cache, mount or migrate."
    FAILING: Gauge "fluvial_agent_failing_assignments" ["kind"]
        "Assignments that have not ended, and whose last report names a problem."
    ENGINE_RESTARTS: Counter "fluvial_agent_engine_restarts_total" ["engine"]
        "Exits of an external engine's components: of this machine's processes, or of the cluster's pods."
}

families! {
    DATASET =
    DATASET_OPENS: Counter "fluvial_agent_dataset_opens_total" ["dataset_uid", "result"]
        "Files of a dataset opened in this machine's cache: hit or miss."
    DATASET_SOURCE_BYTES: Counter "fluvial_agent_dataset_source_bytes_total" ["dataset_uid"]
        "Bytes of a dataset that this machine's cache has fetched from the store."
    DATASET_UNUSED: Counter "fluvial_agent_dataset_unused_bytes_total" ["dataset_uid"]
        "Bytes of a dataset's files that this machine's cache has prefetched in vain."
    DATASET_WAITED: Counter "fluvial_agent_dataset_waited_seconds_total" ["dataset_uid"]
        "The time that a dataset's readers have waited for this machine's cache."
}
