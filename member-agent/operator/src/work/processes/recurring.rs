//! ⑤ Recurring DataProcesses in a cluster. Each run is a DataProcess that the recurring one owns. Runs are scheduled by
//! the same rules as on the hub.
//!
//! A run is created before it is recorded in the status. After a crash between the two, a scheduled run is found again
//! by its name, whereas a run for an event happens a second time.

use std::time::Duration;

use fluvial_kinds::kinds::operations::dataprocess::{DataProcess, DataProcessStatus};
use fluvial_kinds::kinds::parts::operation::{Operation as _, Recurring as _};
use fluvial_kinds::kinds::parts::operation_ref::OperationKind;
use fluvial_kinds::kinds::parts::trigger::Repetition;
use fluvial_kinds::meta::OwnerReference;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::operations::schedule::{self, Inputs, RUN_OF, Run};
use kube::ResourceExt as _;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use kube::runtime::controller::Action;
use serde_json::json;

use crate::context::{Context, apply_params, delete, now};
use crate::controllers::controller::with_readiness;
use crate::error::Error;
use crate::informer::{reference, resource};

/// How often schedules are checked. A check with nothing to do reads only the informer caches.
const TICK: Duration = Duration::from_secs(1);

impl Context {
    /// Reconciles a recurring DataProcess: starts the run that is due, cancels and deletes runs as the schedule
    /// decides, and writes its status.
    pub(super) async fn schedule_runs(
        &self,
        object: &DynamicObject,
        process: &DataProcess,
        repetition: &Repetition,
    ) -> Result<Action, Error> {
        let meta = &process.metadata;
        let kind = resource(&DataProcess::INFO);
        // Plan from the existing runs and the dataset's current version, whose change is the only event in a cluster.
        let runs = self.runs_of(&meta.uid)?;
        let runs: Vec<_> =
            runs.iter().map(|run| Run { name: &run.metadata.name, status: run.operation_status() }).collect();
        let dataset = self.datasets.get(&reference(&self.kind, &meta.namespace, process.dataset().1));
        let version = dataset.as_ref().and_then(|dataset| dataset.data["status"]["root"].as_str()).unwrap_or_default();
        let mut status = process.status.clone().unwrap_or_default();
        let plan = schedule::step(&Inputs {
            name: &meta.name,
            created: meta.creation_timestamp.unwrap_or_else(now),
            generation: meta.generation,
            repetition,
            cancel: process.is_cancelled(),
            status: &status.operation,
            runs: &runs,
            events: &vec![version.to_owned(); repetition.trigger.events.len()],
            now: now(),
        });

        // Start the run that is due, and cancel the runs that the plan stops.
        let api = Api::<DynamicObject>::namespaced_with(self.client.clone(), &meta.namespace, &kind);
        if let Some(name) = &plan.begin {
            // Read the object from the API server, because the informer cache may not show the record of the previous
            // run yet.
            let live_object = api.get_opt(&meta.name).await.map_err(Error::api("read a recurring DataProcess"))?;
            if live_object.and_then(|live_object| live_object.resource_version()) != object.resource_version() {
                return Ok(Action::requeue(TICK));
            }
            let run = Patch::Apply(new_run(process, name).to_value()?);
            api.patch(name, &apply_params(), &run).await.map_err(Error::api("create a run of a DataProcess"))?;
        }
        for name in &plan.cancel {
            let cancel = Patch::Merge(json!({ "spec": { "cancel": true } }));
            Error::unless_stale(
                api.patch(name, &PatchParams::default(), &cancel).await,
                "cancel a run of a DataProcess",
            )?;
        }
        // The planned status has the conditions of the latest run, so derive the schedule's own readiness again.
        status.operation = plan.status;
        let new_status = with_readiness(&kind.kind, object, serde_json::to_value(&status)?);
        if process.status != serde_json::from_value::<Option<DataProcessStatus>>(new_status.clone())? {
            self.write_status(&kind, object, &new_status).await?;
        }
        for name in &plan.forget {
            delete(&api, name, "delete an old run of a DataProcess").await?;
        }
        Ok(Action::requeue(TICK))
    }

    /// The runs that the process with this uid owns, oldest first.
    fn runs_of(&self, uid: &str) -> Result<Vec<DataProcess>, Error> {
        let mut runs =
            self.operations.of(OperationKind::DataProcess).map(|all| all.store().state()).unwrap_or_default();
        runs.retain(|run| run.owner_references().iter().any(|owner| owner.uid == uid));
        runs.sort_by_key(|run| run.name_any());
        runs.iter().map(|run| Ok(DataProcess::from_value(&serde_json::to_value(&**run)?)?)).collect()
    }
}

/// Builds one run of a recurring process: a DataProcess called `name` that the recurring one owns.
fn new_run(process: &DataProcess, name: &str) -> DataProcess {
    let mut run = process.new_run();
    name.clone_into(&mut run.metadata.name);
    run.metadata.labels = process.metadata.inheritable_labels();
    run.metadata.labels.insert(RUN_OF.to_owned(), process.metadata.name.clone());
    run.metadata.owner_references = vec![OwnerReference { controller: Some(true), ..process.as_owner() }];
    run
}
