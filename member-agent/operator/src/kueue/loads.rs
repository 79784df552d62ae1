//! ⑤ The admission check's DataLoads. Workloads that need the same files share one.
//!
//! Invariant: a load's outcome counts only for the Workloads that saw the load unfinished, because the data of an
//! earlier load may have been evicted since. This rule needs no comparison of clocks.
//!
//! No Workload owns a load: a shared Dataset's load may be in another namespace, and Kubernetes allows no owner there.

use std::collections::HashMap;
use std::time::Duration;

use fluvial_base::manifest::hash::short_hash;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::operations::dataload::{DataLoad, DataLoadSpec};
use fluvial_kinds::kinds::parts::common_spec::CommonSpec;
use fluvial_kinds::kinds::parts::operation::OperationStatus;
use fluvial_kinds::kinds::parts::operation_ref::OperationKind;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::fleet::kueue::admission::Finding;
use kube::ResourceExt as _;
use kube::api::{Api, DynamicObject, PostParams};
use serde_json::json;
use tokio::time::Instant;

use crate::context::Context;
use crate::dataset::{MANAGED_BY, MANAGER};
use crate::error::Error;
use crate::informer::resource;

/// The label with a digest of a load's spec.
const DIGEST: &str = "fluvial.io/kueue-load";
/// How long a finished load is kept.
const TTL_SECONDS: i64 = 600;
/// How long the informer cache may take to show a new load.
const INFORMER_LAG: Duration = Duration::from_secs(30);

/// The DataLoads that one Workload waits for, by the digest of their spec: each load's name and its last known state.
pub(super) type Joined = HashMap<String, (String, Finding)>;

struct Load {
    name: String,
    status: OperationStatus,
    /// When this controller created the load. `None` once the informer cache shows it.
    created: Option<Instant>,
}

/// The existing loads, by namespace and digest.
#[derive(Default)]
pub(super) struct Loads(HashMap<(String, String), Vec<Load>>);

impl Loads {
    /// Updates the loads from the informer cache. Returns false if that cache has not synced yet.
    pub(super) fn refresh(&mut self, context: &Context) -> bool {
        let Some(informer) = context.operations.of(OperationKind::DataLoad).filter(|loads| loads.is_synced()) else {
            return false;
        };
        // Keep only the loads that were just created, which the informer cache may not show yet.
        for loads in self.0.values_mut() {
            loads.retain(|load| load.created.is_some_and(|at| at.elapsed() < INFORMER_LAG));
        }
        for object in informer.state().iter().filter(|object| object.metadata.deletion_timestamp.is_none()) {
            let Some(digest) = object.labels().get(DIGEST) else { continue };
            let name = object.name_any();
            let status = serde_json::from_value(object.data["status"].clone());
            let loads = self.0.entry((object.namespace().unwrap_or_default(), digest.clone())).or_default();
            loads.retain(|load| load.name != name);
            loads.push(Load { name, status: status.unwrap_or_default(), created: None });
        }
        self.0.retain(|_, loads| !loads.is_empty());
        true
    }

    /// Returns the state of the DataLoad of `spec` that a Workload waits for, and starts one if necessary.
    ///
    /// If the load fails because a path is missing from the current version, the path may have been uploaded since the
    /// last scan. The load is then repeated once with a new scan.
    pub(super) async fn follow(
        &mut self,
        context: &Context,
        spec: DataLoadSpec,
        joined: &mut Joined,
    ) -> Result<Finding, Error> {
        let (finding, reason) = self.join(context, spec.clone(), joined).await?;
        if reason != Reason::TargetNotFound || !spec.version.is_empty() {
            return Ok(finding);
        }
        Ok(self.join(context, DataLoadSpec { load_metadata: true, ..spec }, joined).await?.0)
    }

    /// Finds the DataLoad of `spec` that a Workload waits for, and returns its state and status reason. A Workload that
    /// has none yet joins an unfinished load with the same spec, or else starts a new one.
    async fn join(
        &mut self,
        context: &Context,
        spec: DataLoadSpec,
        joined: &mut Joined,
    ) -> Result<(Finding, Reason), Error> {
        let namespace = spec.dataset.namespace.clone();
        let digest = short_hash(&serde_json::to_string(&spec)?, 32);
        let joined_load = joined.get(&digest);
        // Remember that the load is done, because its object may expire while the Workload waits for another load.
        if let Some((_, done @ Finding::Done(_))) = joined_load {
            return Ok((done.clone(), Reason::Loaded));
        }
        let loads = self.0.entry((namespace, digest.clone())).or_default();
        let joined_position = loads.iter().position(|load| joined_load.is_some_and(|(name, _)| *name == load.name));
        let position = match joined_position.or_else(|| loads.iter().position(|load| !load.status.phase.is_final())) {
            Some(position) => position,
            None => {
                let name = create(context, spec, &digest).await?;
                loads.push(Load { name, status: OperationStatus::default(), created: Some(Instant::now()) });
                loads.len() - 1
            }
        };
        let Load { name, status, .. } = &loads[position];
        let finding = Finding::of_load(name, status);
        joined.insert(digest, (name.clone(), finding.clone()));
        Ok((finding, status.reason.clone()))
    }
}

/// Creates a DataLoad in its Dataset's namespace, and returns its generated name.
async fn create(context: &Context, spec: DataLoadSpec, digest: &str) -> Result<String, Error> {
    let kind = resource(&DataLoad::INFO);
    let loads = Api::<DynamicObject>::namespaced_with(context.client.clone(), &spec.dataset.namespace, &kind);
    let spec =
        DataLoadSpec { common: CommonSpec { ttl_seconds_after_finished: Some(TTL_SECONDS), ..spec.common }, ..spec };
    let load: DynamicObject = serde_json::from_value(json!({
        "apiVersion": kind.api_version, "kind": kind.kind, "spec": spec,
        "metadata": { "generateName": "kueue-", "labels": { MANAGED_BY: MANAGER, DIGEST: digest } },
    }))?;
    Ok(loads.create(&PostParams::default(), &load).await.map_err(Error::api("create a DataLoad"))?.name_any())
}
