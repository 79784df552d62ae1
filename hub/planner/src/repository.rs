//! ③⑧ Reconciles a BackupRepository: has an agent list, check or prune it, and follows the report.

use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_model::operations::backup::repository;
use fluvial_model::protocol::desired::Work;

use super::apply::Change;
use super::context::PlannerContext;
use super::informer::{InformerCache, assignments, repository_owner};
use super::registry;

/// Takes the repository's next step, and writes its status and its work. A deleted repository only has its work
/// unassigned.
pub(super) async fn reconcile(
    context: &PlannerContext,
    informer: &InformerCache,
    name: &str,
) -> Result<(), ObjectError> {
    let owner = repository_owner(name);
    let mut change = Change::default();
    let mut desired_work = None;
    if let Some(current) = informer.repositories.get(name) {
        let assignment = assignments!(informer, &owner, Repository).next();
        let backups = informer.operations.of_kind::<DataBackup>().filter(|backup| backup.spec.repository == name);
        let inputs = repository::Inputs {
            repository: &current.value,
            clusters: &informer.clusters,
            last_backup: backups.filter_map(|backup| backup.status.as_ref()?.operation.finished_time).max(),
            assigned: assignment.as_ref().map(|assignment| (assignment.cluster, assignment.work)),
            report: assignment.as_ref().and_then(|assignment| assignment.report),
            registry: &informer.registry,
            now: context.clock.now(),
        };
        let mut next = repository::step(&inputs);
        // If the work has preconditions, load the sources and copies near the repository and decide again, so that the
        // model can check for overlaps.
        let work_with_preconditions = next.assignment.as_ref().filter(|(_, work)| work.preconditions.is_some());
        if let Some(place) = work_with_preconditions.and_then(|(cluster, work)| work.endpoint.place(cluster)) {
            let registry = registry::around(context, informer, vec![place]).await?;
            next = repository::step(&repository::Inputs { registry: &registry, ..inputs });
        }
        if next.status != current.value.status.clone().unwrap_or_default() {
            let updated = BackupRepository { status: Some(next.status), ..current.value.clone() };
            change.put(context, &updated, Some(current.revision))?;
        }
        desired_work = next.assignment.map(|(cluster, work)| (cluster, Work::Repository(work)));
    }
    change.set_work(informer, &owner, &Default::default(), desired_work.as_slice())?;
    change.commit(context).await?;
    Ok(())
}
