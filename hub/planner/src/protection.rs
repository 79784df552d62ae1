//! ③⑧ Copy rules and drains: starts and cancels the operations that protect a dataset, and writes each rule's status.

use fluvial_base::helpers::poison::Locked as _;
use fluvial_hub_core::admission::Origin;
use fluvial_hub_core::clock::begin;
use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::data::copyrule::{CopyRule, CopyRuleStatus};
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus};
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::resource::{Kind, Resource as _};
use fluvial_kinds::status::readiness::{Health, Readiness};
use fluvial_kinds::tenancy::binding::DatasetUids;
use fluvial_model::datasets::protection::{self, Actions, Inputs};

use super::apply::Change;
use super::context::PlannerContext;
use super::informer::{DatasetName, InformerCache, NamespacedName, Unmet};
use super::operations::child;

/// How many datasets the message of a rule names.
const NAMED: usize = 3;

/// Plans the copies that CopyRules and drains require of a dataset. Updates `status.protection`, and adds to `change`
/// the syncs to start and to cancel.
pub(super) async fn apply(
    context: &PlannerContext,
    informer: &InformerCache,
    (name, dataset): (&DatasetName, &Dataset),
    status: &mut DatasetStatus,
    change: &mut Change,
) -> Result<(), ObjectError> {
    let rules = informer.rules.of(name, &dataset.metadata);
    let Actions { start: starts, cancel: names_to_cancel, .. } =
        decide(context, informer, (name, dataset), &rules, status);
    let find_migration =
        |operation: &str| informer.operations.get::<DataMigrate>(&(name.namespace().to_owned(), operation.to_owned()));
    for migration in names_to_cancel.iter().filter_map(|operation| find_migration(operation)) {
        change.cancel(context, migration.value, migration.revision)?;
    }
    for start in starts {
        let mut operation = start.operation.clone();
        begin(&mut operation.metadata, context.clock.now());
        // A drain has no rule, and acts with the rights of the dataset's creator.
        operation.metadata.inherit_creator(rules.first().map_or(&dataset.metadata, |rule| &rule.metadata));
        let parent_dataset_uids = &DatasetUids::from([(dataset.metadata.name.clone(), dataset.metadata.uid.clone())]);
        let kind = Kind::of::<DataMigrate>();
        let value = child::to_value(&operation)?;
        match Box::pin(child::create(context, change, &kind, value, Origin::Run { parent: parent_dataset_uids }))
            .await?
        {
            Ok(()) => {
                // Record the start in the status, and delete the finished operation that this one replaces.
                let replaced_migration =
                    find_migration(&protection::started(status, &start)).filter(|old| old.value.phase().is_final());
                replaced_migration.into_iter().for_each(|old| change.delete(old.value.key(), old.revision));
            }
            Err(refused) => protection::not_admitted(status, &start, &refused.why, context.clock.now()),
        }
    }
    Ok(())
}

/// Has the model decide which operations to start and cancel for a dataset's CopyRules and drains. An operation is
/// dropped from the result if its Storage has no free slot; it waits in the queue.
fn decide(
    context: &PlannerContext,
    informer: &InformerCache,
    (name, dataset): (&DatasetName, &Dataset),
    rules: &[&CopyRule],
    status: &mut DatasetStatus,
) -> Actions {
    let mut queue = informer.rule_queue.locked();
    let previous_holdings = queue.release(name);
    let tasks = status.protection.iter().flat_map(|protection| &protection.tasks).filter(|task| task.running);
    let task_operations = tasks.filter_map(|task| {
        informer.operations.get::<DataMigrate>(&(name.namespace().to_owned(), task.operation.clone()))
    });
    // Add the operations of running tasks that have just finished, since `migrations_of` omits them.
    let mut operations = informer.migrations_of(name);
    operations.extend(task_operations.map(|cached| cached.value).filter(|operation| operation.phase().is_final()));
    let inputs = Inputs {
        dataset,
        rules,
        storages: &informer.storages,
        clusters: &informer.clusters,
        grants: &informer.registry.grants,
        operations: &operations,
        used_bytes: &|storage| informer.datasets.usage(storage).bytes.saturating_add(queue.promised(storage)),
        protected: informer.rules.protected(),
        steady_since: informer.steady_since,
        now: context.clock.now(),
        deletion_time: context.clock.for_deletions(),
    };
    let mut actions = protection::plan(&inputs, status);

    // Put the dataset back into the Storages' queues, and keep only the starts that get a slot.
    let running_tasks = status.protection.iter().flat_map(|protection| &protection.tasks).filter(|task| task.running);
    let holdings = (running_tasks.map(|task| task.storage.clone()).collect(), std::mem::take(&mut actions.promised));
    let slot_requests = actions.start.iter().map(|start| (start.storage.as_str(), start.urgency));
    let mut slot_grants = queue.enter(name, &previous_holdings, holdings, slot_requests).into_iter();
    actions.start.retain(|_| slot_grants.next() == Some(true));
    actions
}

/// Takes a deleted dataset out of the queues.
pub(super) fn forget(informer: &InformerCache, name: &DatasetName) {
    informer.rule_queue.locked().release(name);
}

/// Updates a CopyRule's status: how many of its datasets are protected, and its readiness, with the problems of the
/// first few that are not.
pub(super) async fn reconcile(
    context: &PlannerContext,
    informer: &InformerCache,
    key: &NamespacedName,
) -> Result<(), ObjectError> {
    let Some(stored) = informer.rules.get(key) else { return Ok(()) };
    let rule = &stored.value;
    let tally = informer.rules.tally(&stored.value);
    let dataset_count = u64::try_from(informer.datasets.chosen(&key.0, &rule.spec.datasets).len()).unwrap_or(u64::MAX);
    let protected_count = tally.map_or(0, |tally| tally.met).min(dataset_count);
    let first_problems: Vec<_> = tally.iter().flat_map(|tally| &tally.unmet).take(NAMED).collect();
    let missing_dataset =
        rule.spec.datasets.names.iter().find(|name| !informer.datasets.contains(&format!("{}/{name}", key.0)));
    let details: String = first_problems.iter().map(|((_, name), why)| format!("; {}: {why}", name.name())).collect();
    let message = format!("{protected_count} of {dataset_count} datasets are protected{details}");
    let readiness = match (missing_dataset, first_problems.first()) {
        (_, Some(((Unmet::NeedsUser, _), _))) => Readiness::new(Health::Stalled, "NotMet", message),
        (Some(name), _) => Readiness::new(Health::Reconciling, "NotFound", format!("no dataset {name}")),
        _ if dataset_count == 0 => Readiness::new(Health::Reconciling, "NoDatasets", "no dataset matches the selector"),
        (None, None) if protected_count == dataset_count => Readiness::new(Health::Ready, "Protected", message),
        _ => Readiness::new(Health::Reconciling, "Copying", message),
    };
    let observed_generation = rule.metadata.generation;
    let previous_status = rule.status.clone().unwrap_or_default();
    let mut status = CopyRuleStatus {
        observed_generation,
        datasets: dataset_count,
        protected: protected_count,
        conditions: previous_status.conditions.clone(),
    };
    readiness.record(&mut status.conditions, observed_generation, context.clock.now());
    if status != previous_status {
        let mut change = Change::default();
        change.put(context, &CopyRule { status: Some(status), ..rule.clone() }, Some(stored.revision))?;
        change.commit(context).await?;
    }
    Ok(())
}
