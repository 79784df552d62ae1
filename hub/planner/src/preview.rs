//! ③ Runs the planner's controllers on objects that are not stored, on any hub. The caller has agents do the work that
//! the controllers assign, and hands their reports back.
//!
//! Invariant: every write ends in an [`Overlay`]. Other operations are not loaded, so a preview never waits for them.

use std::sync::Arc;

use fluvial_base::incarnation::DELETED_NAMESPACES;
use fluvial_base::storage::place::Place;
use fluvial_base::store::{EPOCH_KEY, KeyValue};
use fluvial_hub_core::clock::SharedClock;
use fluvial_hub_core::objects::{ObjectError, Objects};
use fluvial_hub_core::quota;
use fluvial_kinds::grants::SEEDED_KEY;
use fluvial_kinds::kinds::core::Namespace;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::fleet::link::Link;
use fluvial_kinds::kinds::identity::accessgrant::AccessGrant;
use fluvial_kinds::kinds::identity::identitygrant::IdentityGrant;
use fluvial_kinds::kinds::identity::quota::Quota;
use fluvial_kinds::resource::Resource;
use fluvial_model::locations::probed;
use fluvial_model::protocol::desired::Work;
use fluvial_model::protocol::report::{Report, StoredReport, report_key};
use fluvial_model::routing::route;
use fluvial_model::tenancy::lending;
use fluvial_raft::store::Consistency;
use futures::future::BoxFuture;

use super::context::PlannerContext;
use super::failures::Failures;
use super::informer::{DatasetName, InformerCache};
use super::overlay::Overlay;
use super::{dataset, operations};

/// A bound on the rounds of planning between two reports. The controllers need fewer rounds than this.
const MAX_STEPS: usize = 64;

/// A private view of the fleet, to which objects can be added without storing them.
pub struct Preview {
    context: PlannerContext,
    overlay: Arc<Overlay>,
    informer: Box<InformerCache>,
}

impl Preview {
    /// Creates a preview for planning copies of a namespace's datasets to the locations `targets`. It loads the fleet's
    /// objects, and only those datasets that can affect the plan.
    pub fn load<'a>(
        objects: &'a Objects,
        clock: SharedClock,
        namespace: &'a str,
        targets: &'a [Place],
    ) -> BoxFuture<'a, Result<Self, ObjectError>> {
        Box::pin(async move {
            let has_quota = !quota::in_namespace(objects, namespace, Consistency::Linearizable).await?.is_empty();
            let kinds = [
                Namespace::INFO,
                AccessGrant::INFO,
                IdentityGrant::INFO,
                BackupRepository::INFO,
                Storage::INFO,
                Cluster::INFO,
                Link::INFO,
                Quota::INFO,
            ];
            let dataset_prefix = Dataset::INFO.prefix();
            let mut prefixes = Vec::from([EPOCH_KEY, SEEDED_KEY, DELETED_NAMESPACES].map(str::to_owned));
            prefixes.extend(kinds.map(|kind| kind.prefix()));
            prefixes.extend((!targets.is_empty()).then(|| dataset_prefix.clone()));
            // There may be a million datasets, so decode only those that count for the quota or may lie near a target.
            let namespace_prefix = Dataset::INFO.namespace_prefix(namespace);
            let should_decode = |kv: &KeyValue| {
                !kv.key.starts_with(&dataset_prefix)
                    || (has_quota && kv.key.starts_with(&namespace_prefix))
                    || targets.iter().any(|target| String::from_utf8_lossy(&kv.value).contains(&target.bucket))
            };
            let decoders = operations::decoders(operations::KINDS);
            let informer = Box::new(InformerCache::partial(objects, decoders, &prefixes, &should_decode).await?);
            let overlay = Arc::new(Overlay::new(objects.store.clone()));
            let context = PlannerContext {
                objects: Objects { store: overlay.clone(), vault: objects.vault.clone() },
                clock,
                liveness: Arc::default(),
                lineage_server: None,
                needs_resync: Arc::default(),
            };
            Ok(Self { context, overlay, informer })
        })
    }

    /// The objects as the preview has left them.
    pub const fn objects(&self) -> &Objects {
        &self.context.objects
    }

    /// Treats these clusters, which have sessions, as connected. Their stored state does not say so while the planner
    /// is switched off.
    pub fn set_connected(&mut self, clusters: &[String]) {
        for name in clusters {
            if let Some(status) = self.informer.clusters.get_mut(name).and_then(|cluster| cluster.status.as_mut()) {
                status.state = fluvial_model::fleet::liveness::connected(status.protocol);
            }
        }
    }

    /// Adds or replaces an object.
    pub fn put<R: Resource>(&self, object: &R) -> Result<(), ObjectError> {
        self.overlay.set(object.key(), Some(self.objects().encode(object)?));
        Ok(())
    }

    /// Adds or replaces a dataset in the preview. If its spec is new, also adds the IdentityGrant that the API would
    /// create automatically for its sources.
    pub async fn put_dataset(&self, dataset: &Dataset) -> Result<(), ObjectError> {
        let meta = &dataset.metadata;
        let stored = self.objects().get::<Dataset>(&meta.namespace, &meta.name, Consistency::Stale).await?;
        let sources = route::mount_endpoints(dataset);
        if stored.is_none_or(|stored| stored.object.spec != dataset.spec)
            && let Some(grant) = probed::automatic_grant(meta, &sources, self.informer.clusters.values())
        {
            self.put(&IdentityGrant::new("", &format!("preview-{}", meta.uid), grant))?;
        }
        self.put(&without_maintenance(dataset.clone()))
    }

    /// Records the final report on work that [`Self::plan_operations`] or [`Self::plan_scan`] has returned.
    pub fn report(&self, cluster: &str, work: &Work, report: Report) -> Result<(), ObjectError> {
        let key = report_key(cluster, &work.id());
        let json = StoredReport { generation: 0, sequence: 0, report }.to_json();
        let json = json.map_err(|source| ObjectError::Encode { key: key.clone(), source })?;
        self.overlay.set(key, Some(json.into_bytes()));
        Ok(())
    }

    /// Applies the writes to the informer cache, and returns whether there were any.
    fn catch_up(&mut self) -> bool {
        let events = self.overlay.take_events();
        events.iter().for_each(|event| self.informer.apply(&self.context.objects, event));
        !events.is_empty()
    }

    /// Reconciles the operations until they have ended or wait. Returns their work, by cluster.
    pub fn plan_operations(&mut self) -> BoxFuture<'_, Result<Vec<(String, Work)>, ObjectError>> {
        Box::pin(async move {
            let mut failures = Failures::default();
            for _ in 0..MAX_STEPS {
                if !self.catch_up() {
                    break;
                }
                self.informer.enqueue_unfinished();
                operations::reconcile(&self.context, &mut self.informer, &mut failures, operations::KINDS).await?;
            }
            self.catch_up();
            Ok(self.informer.assignments.iter().map(|((cluster, _), at)| (cluster.clone(), at.value.clone())).collect())
        })
    }

    /// Plans a dataset and updates its status. Returns the next scan to run, with its cluster, or `None` once every
    /// scan has a report.
    pub fn plan_scan(&mut self, dataset: &mut Dataset) -> Result<Option<(String, Work)>, ObjectError> {
        self.catch_up();
        let informer = &*self.informer;
        let name = DatasetName::new(&dataset.metadata.namespace, &dataset.metadata.name);
        let next = dataset::decide(&self.context, informer, &informer.registry, &name, dataset);
        dataset.status = Some(next.status);
        self.put(&without_maintenance(dataset.clone()))?;
        let mut scans = next.assignments.iter().filter(|(_, work)| matches!(work.0, Work::Scan(_)));
        let Some((cluster, work)) = scans.find(|(cluster, work)| !informer.has_report(cluster, &work.0.id())) else {
            // Delete the reports. A later scan has the same id, and would otherwise seem to have finished already.
            for (cluster, id, _) in informer.dataset_work.of(name.as_str()) {
                self.overlay.set(report_key(cluster, id), None);
            }
            return Ok(None);
        };
        Ok(Some((cluster.clone(), lending::for_cluster(&informer.loans, cluster, &work.0).into_owned())))
    }
}

/// Returns the dataset without its copies' pending cleanup of earlier versions. A real sync would wait for that cleanup
/// and then copy the same files, so a preview need not wait.
fn without_maintenance(mut dataset: Dataset) -> Dataset {
    dataset.status.iter_mut().flat_map(|status| &mut status.homes).for_each(|copy| copy.keeping.maintenance = None);
    dataset
}
