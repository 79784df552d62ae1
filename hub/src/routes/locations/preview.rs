//! Dry runs that store nothing. The planner's own controllers decide in a [`Preview`], and agents are asked for the
//! scans and estimates that would otherwise be assigned to them.

use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::storage::place::Place;
use fluvial_hub_core::clock;
use fluvial_hub_core::status::ApiError;
use fluvial_hub_planner::Preview;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation::{Operation as _, Progress};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::resource::Resource;
use fluvial_model::locations::{LocationAnswer, PlannedSecret, Resolved};
use fluvial_model::protocol::desired::{Endpoint, Work};
use fluvial_model::protocol::inspection::Inspection;
use fluvial_model::protocol::preconditions::Preconditions;
use fluvial_model::protocol::report::{MigratePhase, MigrateReport, Report, ScanReport};
use fluvial_raft::store::Consistency;
use serde_json::Value;

use super::inspect::{InspectError, inspect};
use crate::reads;
use crate::routes::datasets::report;
use crate::routes::state::RoutesState;

/// The maximum number of rounds of planning and asking agents, for each target. A target's estimate is repeated only if
/// the planner tries another route.
const ROUNDS_PER_TARGET: usize = 16;

struct DryRun<'a> {
    state: &'a RoutesState,
    namespace: &'a str,
    /// The Secrets that the command would write. They take precedence over the stored ones.
    secrets: &'a [PlannedSecret],
    preview: Preview,
}

/// Runs a sync as a dry run in memory, and puts its final status into `answer`. `resolved` has the datasets, Storages
/// and Secrets as the request would leave them.
pub(super) async fn sync(
    state: &RoutesState,
    mut operation: DataMigrate,
    resolved: &Resolved,
    answer: &mut LocationAnswer,
) -> Result<(), ApiError> {
    let namespace = operation.metadata.namespace.clone();
    let target_places: Vec<_> =
        resolved.storages.iter().filter_map(|(storage, _)| Place::new(&storage.spec.uri, "")).collect();
    let mut dry_run = DryRun::new(state, &namespace, &resolved.secrets, &target_places).await?;
    for dataset in &resolved.datasets {
        dry_run.preview.put_dataset(dataset).await?;
    }
    resolved.storages.iter().try_for_each(|(storage, _)| dry_run.preview.put(storage))?;
    clock::begin(&mut operation.metadata, state.issuer.clock.now());
    "dry-run".clone_into(&mut operation.metadata.name);
    // A recurring sync is previewed as a single run, so remove its schedule and trigger.
    let common = &mut operation.spec.common;
    common.dry_run = true;
    common.policy.clear();
    common.schedule.clear();
    common.trigger = None;
    operation.status = None;
    dry_run.preview.put(&operation)?;

    // A sync to several targets has one child operation for each, whose status is reported too.
    let ended_operation = Box::pin(dry_run.drive(&operation)).await?;
    let targets = ended_operation.status.as_ref().map_or(&[][..], |status| &status.targets);
    for target in targets {
        if let Some(name) = &target.operation {
            let part = dry_run.get(name).await?;
            let shown_part = dry_run.show(&part, answer)?;
            answer.parts.push(shown_part);
        }
    }
    answer.sync = Some(dry_run.show(&ended_operation, answer)?);
    Ok(())
}

/// Returns the dataset as it would be after a scan, without storing anything. It is scanned only if a scan is due. If
/// the scan fails, its condition `Scanned` says why.
pub(super) async fn scanned(
    state: &RoutesState,
    dataset: &Dataset,
    secrets: &[PlannedSecret],
) -> Result<Dataset, ApiError> {
    let mut run = DryRun::new(state, &dataset.metadata.namespace, secrets, &[]).await?;
    run.preview.put_dataset(dataset).await?;
    Box::pin(run.scan(&dataset.metadata.name)).await?;
    run.get(&dataset.metadata.name).await
}

impl<'a> DryRun<'a> {
    async fn new(
        state: &'a RoutesState,
        namespace: &'a str,
        secrets: &'a [PlannedSecret],
        targets: &[Place],
    ) -> Result<Self, ApiError> {
        let mut preview = Preview::load(&state.objects, state.issuer.clock.clone(), namespace, targets).await?;
        preview.set_connected(&state.registry.clusters());
        Ok(Self { state, namespace, secrets, preview })
    }

    async fn get<R: Resource>(&self, name: &str) -> Result<R, ApiError> {
        Ok(self.preview.objects().require::<R>(self.namespace, name, Consistency::Stale).await?.object)
    }

    /// Runs an operation to its end. If the operation waits for anything but a scan or an estimate, it is marked as
    /// failed, with a message that says what it waits for.
    async fn drive(&mut self, operation: &DataMigrate) -> Result<Box<DataMigrate>, ApiError> {
        let name = &operation.metadata.name;
        let mut may_scan = true;
        // In each round, have agents estimate the assigned passes. If nothing is assigned, the operation may be waiting
        // for a scan of its dataset.
        for _ in 0..ROUNDS_PER_TARGET * (1 + operation.spec.to.storages.len()) {
            let assignments = self.preview.plan_operations().await?;
            if !assignments.is_empty() {
                let passes = assignments.iter().filter(|(_, work)| !matches!(work, Work::Serve(_)));
                let estimates: Vec<_> =
                    passes.map(|(cluster, work)| self.estimate(cluster, work, &assignments)).collect();
                futures::future::try_join_all(estimates).await?;
            } else if may_scan && !self.get::<DataMigrate>(name).await?.phase().is_final() {
                may_scan = Box::pin(self.scan(operation.dataset().unwrap_or_default().1)).await?;
            } else {
                break;
            }
        }
        let mut ended_operation = Box::new(self.get::<DataMigrate>(name).await?);
        let status = &mut ended_operation.status.get_or_insert_default().operation;
        if !status.phase.is_final() {
            let message = format!("it could not begin now: {}", status.message);
            status.finish(OperationPhase::Failed, Reason::Refused, &message, self.state.issuer.clock.now());
        }
        Ok(ended_operation)
    }

    /// Has an agent run each scan that the dataset needs. Returns true if at least one scan ran and the last one
    /// succeeded.
    async fn scan(&mut self, name: &str) -> Result<bool, ApiError> {
        let mut dataset = Box::new(self.get::<Dataset>(name).await?);
        let mut has_succeeded = false;
        while let Some((cluster, work)) = self.preview.plan_scan(&mut dataset)? {
            let report = Box::pin(self.ask(&cluster, &work)).await?;
            has_succeeded = report.is_ok();
            self.preview.report(&cluster, &work, report.unwrap_or_else(|problem| failure(&work, problem)))?;
        }
        Ok(has_succeeded)
    }

    /// Has an agent estimate a pass, and reports the result to the preview. If the pass reads through a relay, the
    /// other agent serves the sources meanwhile.
    async fn estimate(&self, cluster: &str, work: &Work, assigned: &[(String, Work)]) -> Result<(), ApiError> {
        let relay =
            assigned.iter().find(|(_, other)| matches!(other, Work::Serve(_)) && other.operation() == work.operation());
        // The relay serves until it is dropped, so it finishes first only if it fails.
        let served = async {
            match relay {
                Some((cluster, relay)) => Box::pin(self.ask(cluster, relay)).await,
                None => std::future::pending().await,
            }
        };
        let report = tokio::select! {
            biased;
            failed = served => failed?,
            report = Box::pin(self.ask(cluster, work)) => report?,
        };
        Ok(self.preview.report(cluster, work, report.unwrap_or_else(|problem| failure(work, problem)))?)
    }

    /// Has an agent run `work` as an inspection. Returns its final report, or the problem with which the work failed.
    async fn ask(&self, cluster: &str, work: &Work) -> Result<Result<Report, Problem>, ApiError> {
        // Collect the secrets of every endpoint that the agent will open. Planned Secrets override stored ones.
        let nearby_places = work.preconditions().into_iter().flat_map(Preconditions::endpoints);
        let endpoints: Vec<Endpoint> = work.endpoints().chain(nearby_places).cloned().collect();
        let mut secrets = reads::secrets(&self.state.objects, &endpoints).await?;
        for reference in endpoints.iter().flat_map(Endpoint::hub_secrets) {
            let planned_secret = self
                .secrets
                .iter()
                .find(|secret| secret.namespace == reference.namespace && secret.name == reference.name);
            if let Some(value) = planned_secret.and_then(|secret| secret.values.0.get(&reference.key)) {
                secrets.insert(Endpoint::secret_id(reference), value.clone());
            }
        }
        let mut work = Box::new(work.clone());
        if let Work::Migrate(pass) = &mut *work {
            // Remove a quota allowance that has no refusal message. An agent that exceeds such an allowance waits for
            // the hub to raise it, which never happens in a preview.
            pass.allowance.take_if(|allowance| allowance.refusal.is_none());
        }
        match inspect(self.state, cluster, Inspection::Work(work), secrets).await {
            Err(InspectError::Failed(problem)) => Ok(Err(problem)),
            report => Ok(Ok(report?)),
        }
    }

    /// Returns an operation as JSON. If it has a file report, the API path of that report is added to `answer`.
    fn show(&self, operation: &DataMigrate, answer: &mut LocationAnswer) -> Result<Value, ApiError> {
        if let Some(summary) = operation.status.as_ref().and_then(|status| status.operation.report.as_ref())
            && let Some(path) = report::path_of(self.state, self.namespace, summary)?
        {
            answer.reports.insert(operation.metadata.name.clone(), path);
        }
        operation.to_value().map_err(ApiError::internal)
    }
}

/// The report of a scan or an estimate that has failed.
fn failure(work: &Work, problem: Problem) -> Report {
    let problem = Some(problem);
    if let Work::Scan(scan) = work {
        let request = scan.request.clone();
        return Report::Scan(ScanReport { generation: scan.generation, request, problem, ..ScanReport::default() });
    }
    let pass = if let Work::Migrate(pass) = work { pass.pass_number } else { 0 };
    Report::Migrate(MigrateReport {
        pass,
        ..MigrateReport::unfinished(MigratePhase::Failed, Progress::default(), problem)
    })
}
