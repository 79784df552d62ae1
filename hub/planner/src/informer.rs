//! The planner's informer cache: a view of the store kept current by watch events, which also feed the work queue.
//!
//! Reading order: [`names`], [`datasets`], [`work`] and [`cache_locations`] are compact indexes of up to a million
//! entries each; this file applies events and caches all other objects whole; [`initial_list`] fills the cache;
//! [`enqueue`] decides what to enqueue; [`work_queue`] is the work queue.
//!
//! Deliberately absent: decisions. An undecodable object is logged and skipped so that it does not block the others.

mod cache_locations;
mod datasets;
mod drains;
mod enqueue;
mod entry;
mod grants;
mod initial_list;
mod loans;
mod names;
mod operations;
mod orphans;
mod places;
mod protection;
mod quotas;
mod rule_queue;
mod rules;
mod runtimes;
mod work;
mod work_queue;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use fluvial_base::incarnation::DELETED_NAMESPACES;
use fluvial_base::store::{EPOCH_KEY, Event, KeyValue, Revision};
use fluvial_hub_core::defaults::DEFAULT_NAMESPACE;
use fluvial_hub_core::objects::{ObjectError, Objects, Stored};
use fluvial_kinds::kinds::core::Namespace;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::copyrule::CopyRule;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::fleet::link::Link;
use fluvial_kinds::kinds::identity::identitygrant::IdentityGrant;
use fluvial_kinds::kinds::identity::quota::Quota;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::resource::Resource;
use fluvial_kinds::sources::lending::OPTION;
use fluvial_kinds::sources::loans::Loans;
use fluvial_model::caching::placement::Decision;
use fluvial_model::copies::overlaps::Registry;
use fluvial_model::protocol::desired::{Work, split_assignment_key};
use fluvial_model::protocol::report::{Report, StoredReport, split_report_key};
use fluvial_model::tenancy::lending;
use tracing::warn;

pub(super) use self::cache_locations::Locations;
pub(super) use self::datasets::{Datasets, StorageUsage};
use self::drains::Drains;
pub(super) use self::entry::{NamespacedName, Revisioned};
pub(super) use self::names::DatasetName;
pub(super) use self::operations::{AnyOperation, CachedOperation, Decoder, Dependent, OperationKey, Operations, Slots};
use self::orphans::Orphans;
pub(super) use self::quotas::CacheShares;
use self::quotas::Quotas;
use self::rule_queue::RuleQueue;
use self::rules::Rules;
pub(super) use self::rules::Unmet;
use self::runtimes::Runtimes;
pub(super) use self::work::DatasetWorkIndex;
pub(super) use self::work_queue::{QueueItem, WorkQueue};

/// Work that is assigned to a cluster, and its latest report.
#[derive(Debug, Clone, Copy)]
pub(super) struct Assignment<'a, W = Work, R = Report> {
    pub(super) cluster: &'a str,
    pub(super) work: &'a W,
    pub(super) report: Option<&'a R>,
}

/// The assignments of an owner that are of one variant of `Work`, with reports of the same variant.
macro_rules! assignments {
    ($informer:expr, $owner:expr, $variant:ident) => {
        $informer.work_of($owner).filter_map(|assignment| {
            let fluvial_model::protocol::desired::Work::$variant(work) = assignment.work else { return None };
            let report = match assignment.report {
                Some(fluvial_model::protocol::report::Report::$variant(report)) => Some(report),
                _ => None,
            };
            Some($crate::informer::Assignment { cluster: assignment.cluster, work, report })
        })
    };
}
pub(super) use assignments;

/// The owner key of a repository's work. It uses the name rather than the uid, because the work must still be found
/// after the repository was deleted.
pub(super) fn repository_owner(name: &str) -> String {
    format!("repository/{name}")
}

/// The owner under which `work` is indexed: its repository, or the uid of its operation. `None` for any other work.
fn owner_of(work: &Work) -> Option<String> {
    match work {
        Work::Repository(work) => Some(repository_owner(&work.repository.name)),
        work => work.operation().map(str::to_owned),
    }
}

/// Schedules the reading of a Placement's CacheLocations, from which its readiness is derived.
#[derive(Debug, Default)]
pub(super) struct CacheCheck {
    /// Whether the Placement's current conditions were computed from its CacheLocations.
    pub(super) is_judged: bool,
    /// Whether the CacheLocations must be read again.
    pub(super) is_wanted: bool,
    pub(super) not_before: Option<std::time::Instant>,
}

/// The planner's view of the store at `revision`.
#[derive(Debug, Default)]
pub(super) struct InformerCache {
    pub(super) revision: Revision,
    /// When this hub began to plan.
    pub(super) leading_since: Option<std::time::Instant>,
    /// The fleet's identity and its AccessGrants. The sources and copies near a target are not kept here;
    /// `registry::around` adds them when a decision needs them.
    pub(super) registry: Registry,
    have_grants_changed: bool,
    pub(super) datasets: Datasets,
    pub(super) operations: Operations,
    pub(super) repositories: BTreeMap<String, Revisioned<BackupRepository>>,
    pub(super) placements: BTreeMap<NamespacedName, Revisioned<Placement>>,
    pub(super) quotas: Quotas,
    pub(super) rules: Rules,
    pub(super) drains: Drains,
    /// The queue for the operations of rules and drains. It is behind a mutex because datasets are reconciled
    /// concurrently, and each takes its slots in one step.
    pub(super) rule_queue: Mutex<RuleQueue>,
    /// The time since which this hub has been the leader and most Storages have been reachable. The delay before a
    /// CopyRule replaces a copy starts no earlier than this.
    pub(super) steady_since: Option<jiff::Timestamp>,
    /// The clusters whose state or labels have changed since the last tick.
    pub(super) changed_clusters: BTreeSet<String>,
    pub(super) locations: Locations,
    pub(super) mounts: BTreeMap<NamespacedName, Revisioned<DatasetMount>>,
    pub(super) runtimes: Runtimes,
    pub(super) storages: BTreeMap<String, Storage>,
    pub(super) orphaned_copies: Orphans,
    pub(super) storage_revisions: BTreeMap<String, Revision>,
    pub(super) clusters: BTreeMap<String, Cluster>,
    grants: BTreeMap<String, IdentityGrant>,
    /// The locations for which each cluster's cloud identity may be used. Also attached to every cluster in `clusters`.
    pub(super) loans: Arc<Loans>,
    pub(super) links: BTreeMap<String, Link>,
    pub(super) cluster_revisions: BTreeMap<String, Revision>,
    /// The dataset controller's work: scans, caches, removals and mounts.
    pub(super) dataset_work: DatasetWorkIndex,
    /// The work of operations and repositories, by cluster and id.
    pub(super) assignments: BTreeMap<NamespacedName, Revisioned<Work>>,
    /// The keys of `assignments`, by the work's [`owner_of`].
    work_by_owner: BTreeSet<(String, NamespacedName)>,
    /// The reports on `assignments`, by cluster and id.
    pub(super) reports: BTreeMap<NamespacedName, StoredReport>,
    /// The latest decision for each Placement.
    pub(super) decisions: BTreeMap<NamespacedName, Decision>,
    pub(super) cache_checks: BTreeMap<NamespacedName, CacheCheck>,
    /// The datasets that were deleted, or whose CacheLocations changed, since the last tick. Only the leader fills this
    /// set.
    changed_caches: BTreeSet<DatasetName>,
    pub(super) work_queue: WorkQueue,
}

impl InformerCache {
    /// Applies one watch event.
    pub(super) fn apply(&mut self, objects: &Objects, event: &Event) {
        self.revision = event.revision;
        match &event.value {
            Some(kv) => self.put(objects, kv),
            None => self.remove(&event.key),
        }
    }

    /// Returns the store revision of an assignment, whether it belongs to a dataset, an operation or a repository.
    /// `None` if it does not exist.
    pub(super) fn assigned_at(&self, cluster: &str, id: &str) -> Option<Revision> {
        let dataset_work = self.dataset_work.get(cluster, id).and_then(|piece| Some(piece.assigned.as_ref()?.revision));
        dataset_work.or_else(|| Some(self.assignments.get(&(cluster.to_owned(), id.to_owned()))?.revision))
    }

    /// Whether an assignment has a report.
    pub(super) fn has_report(&self, cluster: &str, id: &str) -> bool {
        self.dataset_work.get(cluster, id).is_some_and(|piece| piece.report.is_some())
            || self.reports.contains_key(&(cluster.to_owned(), id.to_owned()))
    }

    /// The cluster and id of each assignment that belongs to `owner`. The owner is an operation's uid, or the
    /// [`repository_owner`] of a repository.
    pub(super) fn work_keys<'a>(&'a self, owner: &'a str) -> impl Iterator<Item = &'a NamespacedName> {
        let entries = self.work_by_owner.range((owner.to_owned(), NamespacedName::default())..);
        entries.take_while(move |(entry_owner, _)| entry_owner == owner).map(|(_, key)| key)
    }

    /// The assignments of [`Self::work_keys`], with their reports.
    pub(super) fn work_of<'a>(&'a self, owner: &'a str) -> impl Iterator<Item = Assignment<'a>> {
        self.work_keys(owner).filter_map(|key| {
            let report = self.reports.get(key).map(|stored| &stored.report);
            Some(Assignment { cluster: &key.0, work: &self.assignments.get(key)?.value, report })
        })
    }

    /// The DatasetMounts that refer to the dataset `name`.
    pub(super) fn mounts_of<'a>(&'a self, name: &'a DatasetName) -> impl Iterator<Item = &'a Revisioned<DatasetMount>> {
        let entries = self.mounts.range((name.namespace().to_owned(), String::new())..);
        let in_namespace = entries.take_while(|((namespace, _), _)| namespace == name.namespace());
        in_namespace.map(|(_, mount)| mount).filter(|mount| mount.value.spec.dataset == name.name())
    }

    /// Returns a dataset's unfinished migrations, the oldest first. A recurring migration is left out, since only its
    /// runs copy anything.
    pub(super) fn migrations_of(&self, dataset: &DatasetName) -> Vec<&DataMigrate> {
        let unfinished = self.operations.unfinished_on::<DataMigrate>(dataset);
        let mut migrations: Vec<&DataMigrate> =
            unfinished.filter(|m| m.metadata.namespace == dataset.namespace() && m.repetition().is_none()).collect();
        migrations.sort_by_key(|m| (m.metadata.creation_timestamp, m.metadata.uid.clone()));
        migrations
    }

    /// Caches a key that was written, and queues the objects whose plans depend on it.
    fn put(&mut self, objects: &Objects, kv: &KeyValue) {
        let key = kv.key.as_str();
        self.update_grants(key, Some(&kv.value));
        if let Some((cluster, id)) = split_assignment_key(key) {
            if let Some(value) = json(kv, Work::from_json) {
                self.put_assignment(cluster, id, Revisioned { value, revision: kv.mod_revision });
            }
        } else if let Some((cluster, id)) = split_report_key(key) {
            if let Some(value) = json(kv, StoredReport::from_json) {
                self.enqueue_work_owner(id);
                // The dataset controller's reports have a compact index of their own, because there may be millions.
                if work::owner(id).is_some() {
                    self.dataset_work.report(cluster, id, value);
                } else {
                    self.reports.insert((cluster.to_owned(), id.to_owned()), value);
                }
            }
        } else {
            self.put_object(objects, kv);
        }
    }

    /// Decodes and caches a written object according to the kind in its key, and queues the objects that depend on it.
    /// Kinds that are not matched here go to `put_fleet_object`.
    fn put_object(&mut self, objects: &Objects, kv: &KeyValue) {
        let key = kv.key.as_str();
        if let Some(name) = DatasetName::of_key(key) {
            if let Some(stored) = read::<Dataset>(objects, kv) {
                self.put_dataset(name, &stored.value);
            }
        } else if key.starts_with(&CacheLocation::INFO.prefix()) {
            if let Some(stored) = read::<CacheLocation>(objects, kv) {
                self.locations.put(&stored.value, stored.revision);
                self.note_cache_change(DatasetName::new(&stored.value.metadata.namespace, &stored.value.spec.dataset));
            }
        } else if let Some((operation, decoder)) = self.operations.parse_key(key) {
            if let Some(cached) = logged(kv, (decoder.decode)(objects, kv)) {
                self.enqueue_operation(&operation, &cached);
                self.operations.insert(operation, cached);
            } else {
                self.operations.note_unreadable(operation, kv);
            }
        } else if let Some(runtime) = Runtimes::parse_key(key) {
            if let Some(object) = json(kv, |json| serde_json::from_slice(json)) {
                self.work_queue.dataset(runtime.0.clone());
                self.runtimes.put(runtime, object, kv.mod_revision);
            }
        } else if key.starts_with(&BackupRepository::INFO.prefix()) {
            if let Some(stored) = read::<BackupRepository>(objects, kv) {
                let name = stored.value.metadata.name.clone();
                self.work_queue.repositories.insert(name.clone());
                self.repositories.insert(name, stored);
                self.refresh_loans();
            }
        } else if key.starts_with(&DatasetMount::INFO.prefix()) {
            if let Some(stored) = read::<DatasetMount>(objects, kv) {
                let object_key = namespaced_name(&stored.value);
                self.work_queue.dataset(DatasetName::new(&object_key.0, &stored.value.spec.dataset));
                self.enqueue_owners(&stored.value.metadata);
                self.mounts.insert(object_key, stored);
            }
        } else if key.starts_with(&Placement::INFO.prefix()) {
            if let Some(stored) = read::<Placement>(objects, kv) {
                let object_key = namespaced_name(&stored.value);
                let old = self.placements.insert(object_key.clone(), stored);
                self.enqueue_placement(&object_key, old.map(|old| old.value.spec));
            }
        } else if key.starts_with(&CopyRule::INFO.prefix()) {
            if let Some(stored) = read::<CopyRule>(objects, kv) {
                self.put_rule(namespaced_name(&stored.value), stored);
            }
        } else {
            self.put_fleet_object(objects, kv);
        }
    }

    /// Decodes and caches a written value that concerns the whole fleet, such as a Cluster, Storage, Link or Quota,
    /// according to its key. Ignores keys that planning does not need.
    fn put_fleet_object(&mut self, objects: &Objects, kv: &KeyValue) {
        let key = kv.key.as_str();
        if key.starts_with(&Cluster::INFO.prefix()) {
            if let Some(stored) = read::<Cluster>(objects, kv) {
                self.put_cluster(stored);
            }
        } else if key.starts_with(&Storage::INFO.prefix()) {
            if let Some(stored) = read::<Storage>(objects, kv) {
                self.put_storage(stored);
            }
        } else if let Some(name) = key.strip_prefix(&IdentityGrant::INFO.prefix()) {
            // Remove the old grant first, so that it does not stay in force if the new one cannot be decoded.
            self.grants.remove(name);
            self.grants.extend(read(objects, kv).map(|stored| (name.to_owned(), stored.value)));
            self.refresh_loans();
        } else if let Some(key) = key.strip_prefix(&Quota::INFO.prefix()) {
            self.set_quota(key, read(objects, kv));
        } else if let Some(name) = key.strip_prefix(DELETED_NAMESPACES) {
            let uid = json(kv, |json| serde_json::from_slice(json)).unwrap_or_default();
            Arc::make_mut(&mut self.registry.deleted_namespaces).insert(name.to_owned(), uid);
        } else if let Some(storage) = self.orphaned_copies.apply(key, Some(kv)) {
            self.work_queue.storage(storage);
        } else if key == EPOCH_KEY {
            self.registry.fleet.epoch = json(kv, |json| serde_json::from_slice(json)).unwrap_or_default();
        } else if key == Namespace::INFO.key("", DEFAULT_NAMESPACE) {
            // The default namespace's uid identifies the fleet: that namespace is created with the fleet, is never
            // deleted, and survives a restore.
            self.registry.fleet.id =
                read::<Namespace>(objects, kv).map(|stored| stored.value.metadata.uid).unwrap_or_default();
        } else if key.starts_with(&Link::INFO.prefix())
            && let Some(stored) = read::<Link>(objects, kv)
        {
            let name = stored.value.metadata.name.clone();
            self.set_link(&name, Some(stored.value));
        }
    }

    /// Caches or forgets a Link. If that changes a price, queues the datasets, whose caches' routes depend on it.
    fn set_link(&mut self, name: &str, link: Option<Link>) {
        let priced_ends = |link: &Link| {
            link.spec.egress_price_per_gb.map(|price| (price.to_bits(), link.spec.from.clone(), link.spec.to.clone()))
        };
        if self.links.remove(name).as_ref().and_then(priced_ends) != link.as_ref().and_then(priced_ends) {
            self.work_queue.datasets(self.datasets.names().cloned().collect());
        }
        self.links.extend(link.map(|link| (name.to_owned(), link)));
    }

    /// Caches an assignment, and queues its owner and its cluster. The dataset controller's work has its own index.
    fn put_assignment(&mut self, cluster: &str, id: &str, work: Revisioned<Work>) {
        self.enqueue_work_owner(id);
        self.work_queue.cluster(cluster);
        if work::owner(id).is_some() {
            self.dataset_work.assign(cluster, id, &work.value, work.revision);
        } else {
            let key = (cluster.to_owned(), id.to_owned());
            self.work_by_owner.extend(owner_of(&work.value).map(|owner| (owner, key.clone())));
            self.assignments.insert(key, work);
        }
    }

    /// Caches a Storage and queues the objects that its change affects. If the old or new Storage lets a cluster use
    /// its own cloud identity, those permissions (`loans`) are recomputed.
    fn put_storage(&mut self, stored: Revisioned<Storage>) {
        let name = stored.value.metadata.name.clone();
        let differs = |old: &Storage| old.spec != stored.value.spec || old.observed() != stored.value.observed();
        if self.storages.get(&name).is_none_or(differs) {
            self.enqueue_for_storage();
        } else {
            self.enqueue_for_storage_status(&stored.value);
        }
        self.work_queue.storage(&name);
        self.storage_revisions.insert(name.clone(), stored.revision);
        let may_lend = |storage: &Storage| storage.spec.options.contains_key(OPTION);
        let affects_loans = may_lend(&stored.value) || self.storages.get(&name).is_some_and(may_lend);
        self.storages.insert(name, stored.value);
        if affects_loans {
            self.refresh_loans();
        }
    }

    /// Caches a dataset's summary and queues the dataset, its migrations and the affected Storages. If its labels have
    /// changed, the Placements of its namespace are queued too.
    fn put_dataset(&mut self, name: DatasetName, dataset: &Dataset) {
        let waiting: Vec<_> =
            self.migrations_of(&name).into_iter().map(|m| (DataMigrate::INFO.kind, namespaced_name(m))).collect();
        self.work_queue.operations.extend(waiting);
        self.work_queue.written_dataset(name.clone());
        let changes = self.datasets.put(name.clone(), dataset);
        self.count_for_rules(&name, Some(dataset), changes.labels);
        for storage in changes.storages {
            self.work_queue.storage(&storage);
        }
        for storage in self.orphaned_copies.take_over(dataset) {
            self.work_queue.storage(&storage);
        }
        if changes.labels {
            let keys = self.placements.range((name.namespace().to_owned(), String::new())..).map(|(key, _)| key);
            let in_namespace = keys.take_while(|(namespace, _)| namespace == name.namespace());
            self.work_queue.placements.extend(in_namespace.cloned());
        }
    }

    /// Caches the Quota with the key `NAMESPACE/NAME`, or forgets it if `quota` is `None`. If that changes the
    /// namespace's limit on cache bytes, queues its datasets that have caches.
    fn set_quota(&mut self, key: &str, quota: Option<Revisioned<Quota>>) {
        if let Some((namespace, name)) = key.split_once('/')
            && self.quotas.set(namespace, name, quota)
        {
            let cached: BTreeSet<&str> = self.dataset_work.caches_in(namespace).map(|(dataset, ..)| dataset).collect();
            self.work_queue.datasets(cached.into_iter().map(DatasetName::from).collect());
        }
    }

    /// Caches and queues a cluster. The objects that depend on it are queued only if a field that planning reads has
    /// changed.
    fn put_cluster(&mut self, mut stored: Revisioned<Cluster>) {
        let name = stored.value.metadata.name.clone();
        let planning_inputs = |c: &Cluster| {
            let agent = c.status.as_ref().map(|status| {
                let routes =
                    (status.public_address.clone(), status.hub_relay.clone(), status.unreachable_peers.clone());
                (status.address.clone(), routes, status.engines.clone(), status.protocol)
            });
            (c.state(), agent, c.metadata.labels.clone(), c.spec.clone(), c.metadata.deletion_timestamp.is_some())
        };
        if self.clusters.get(&name).is_none_or(|old| planning_inputs(old) != planning_inputs(&stored.value)) {
            self.enqueue_for_cluster(&name);
        }
        self.work_queue.cluster(&name);
        self.cluster_revisions.insert(name.clone(), stored.revision);
        lending::attach(&self.loans, &mut stored.value);
        let changes_loans = stored.value.has_local_identity() != self.loans.local.contains(&name);
        self.clusters.insert(name, stored.value);
        if changes_loans {
            self.refresh_loans();
        }
    }

    /// Forgets a key that was deleted, and queues the objects whose plans depended on it.
    fn remove(&mut self, key: &str) {
        self.update_grants(key, None);
        if let Some((cluster, id)) = split_assignment_key(key) {
            self.dataset_work.unassign(cluster, id);
            let key = (cluster.to_owned(), id.to_owned());
            if let Some(owner) = self.assignments.remove(&key).and_then(|assignment| owner_of(&assignment.value)) {
                self.work_by_owner.remove(&(owner, key));
            }
            self.work_queue.cluster(cluster);
            self.enqueue_work_owner(id);
            return;
        }
        if let Some((cluster, id)) = split_report_key(key) {
            self.dataset_work.forget_report(cluster, id);
            self.reports.remove(&(cluster.to_owned(), id.to_owned()));
            return;
        }

        // Any other key belongs to an object, whose kind the key's prefix shows.
        let namespaced_name_under = |prefix: String| {
            key.strip_prefix(&prefix)?.split_once('/').map(|(ns, name)| (ns.to_owned(), name.to_owned()))
        };
        if let Some(name) = DatasetName::of_key(key) {
            for storage in self.datasets.remove(&name) {
                self.work_queue.storage(&storage);
            }
            self.note_cache_change(name.clone());
            // A deletion changes which CopyRules select the dataset, as new labels do.
            let has_new_labels = true;
            self.count_for_rules(&name, None, has_new_labels);
            self.work_queue.dataset(name);
        } else if let Some((operation, _)) = self.operations.parse_key(key) {
            if let Some(removed_operation) = self.operations.remove(&operation) {
                self.enqueue_operation(&operation, &removed_operation);
                // The operation's assignments may outlive it, and can then be found only by its uid.
                self.work_queue.orphans.insert(removed_operation.object.meta().uid.clone());
            }
        } else if let Some(runtime) = Runtimes::parse_key(key) {
            self.runtimes.remove(&runtime);
            self.work_queue.dataset(runtime.0);
        } else if let Some(name) = key.strip_prefix(&BackupRepository::INFO.prefix()) {
            self.repositories.remove(name);
            self.refresh_loans();
            self.work_queue.repositories.insert(name.to_owned());
        } else if let Some(object_key) = namespaced_name_under(DatasetMount::INFO.prefix()) {
            if let Some(removed_object) = self.mounts.remove(&object_key) {
                self.work_queue.dataset(DatasetName::new(&object_key.0, &removed_object.value.spec.dataset));
            }
        } else if let Some(object_key) = namespaced_name_under(Placement::INFO.prefix()) {
            self.decisions.remove(&object_key);
            self.cache_checks.remove(&object_key);
            if let Some(removed_object) = self.placements.remove(&object_key) {
                self.enqueue_selected(&object_key.0, [&removed_object.value.spec]);
            }
        } else if let Some(object_key) = namespaced_name_under(CopyRule::INFO.prefix()) {
            self.remove_rule(&object_key);
        } else if let Some(key) = key.strip_prefix(&CacheLocation::INFO.prefix()) {
            if let Some(dataset) = self.locations.remove(key) {
                self.work_queue.dataset(dataset);
            }
        } else {
            self.remove_fleet_object(key);
        }
    }

    /// Forgets a value that [`Self::put_fleet_object`] has cached.
    fn remove_fleet_object(&mut self, key: &str) {
        if let Some(name) = key.strip_prefix(&Cluster::INFO.prefix()) {
            self.clusters.remove(name);
            self.cluster_revisions.remove(name);
            self.enqueue_for_cluster(name);
        } else if let Some(key) = key.strip_prefix(&Quota::INFO.prefix()) {
            self.set_quota(key, None);
        } else if let Some(name) = key.strip_prefix(&Link::INFO.prefix()) {
            self.set_link(name, None);
        } else if let Some(name) = key.strip_prefix(&IdentityGrant::INFO.prefix()) {
            self.grants.remove(name);
            self.refresh_loans();
        } else if let Some(name) = key.strip_prefix(&Storage::INFO.prefix()) {
            self.storages.remove(name);
            self.refresh_loans();
            self.storage_revisions.remove(name);
            self.enqueue_for_storage();
            self.work_queue.storage(name);
        } else if let Some(storage) = self.orphaned_copies.apply(key, None) {
            self.work_queue.storage(storage);
        }
    }
}

fn namespaced_name<R: Resource>(object: &R) -> NamespacedName {
    (object.meta().namespace.clone(), object.meta().name.clone())
}

/// Decodes a stored object with its revision. Logs a warning and returns `None` if it cannot be decoded.
fn read<R: Resource>(objects: &Objects, kv: &KeyValue) -> Option<Revisioned<R>> {
    logged(kv, objects.decode::<R>(kv)).map(|Stored { object, revision }| Revisioned { value: object, revision })
}

/// Returns the decoded value, or logs why `kv` could not be decoded.
fn logged<T>(kv: &KeyValue, decoded: Result<T, ObjectError>) -> Option<T> {
    decoded
        .inspect_err(
            |error| warn!(key = kv.key, error = %fluvial_base::reporting::causes::chain(error), "object excluded from planning"),
        )
        .ok()
}

/// Parses a stored value with `from_json`. Logs a warning and returns `None` if that fails.
fn json<T>(kv: &KeyValue, from_json: fn(&[u8]) -> serde_json::Result<T>) -> Option<T> {
    match from_json(&kv.value) {
        Ok(value) => Some(value),
        Err(error) => {
            warn!(key = kv.key, %error, "object excluded from planning");
            None
        }
    }
}
