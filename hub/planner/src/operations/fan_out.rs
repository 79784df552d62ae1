//! ③ A DataMigrate with several targets runs as one migration per target, called its parts. This file reads, creates,
//! cancels and deletes the parts.

use std::collections::BTreeMap;

use fluvial_hub_core::admission::Origin;
use fluvial_hub_core::objects::{ObjectError, Stored};
use fluvial_hub_core::{clock, quota};
use fluvial_kinds::kinds::core::Secret;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::resource::{Kind, Resource as _};
use fluvial_model::operations::migration::{self, Inputs, fan_out};
use fluvial_raft::store::Consistency;

use super::child;
use crate::apply::Change;
use crate::context::PlannerContext;

/// Decides the next step of a migration with several targets, which runs one child migration (a part) for each. Returns
/// the plan and the writes that create, cancel or delete parts.
pub(super) async fn step(
    context: &PlannerContext,
    inputs: &Inputs<'_>,
) -> Result<(migration::Plan, Change), ObjectError> {
    let meta = &inputs.operation.metadata;
    let mut stored_parts = Vec::new();
    let targets = inputs.operation.status.as_ref().map_or(&[][..], |status| &status.targets);
    for target in targets {
        let Some(name) = &target.operation else { continue };
        // Read from the store: the informer cache may not have a new part yet, which would look like the part's
        // deletion.
        stored_parts.extend(context.objects.get::<DataMigrate>(&meta.namespace, name, Consistency::Stale).await?);
    }
    stored_parts.retain(|part| part.object.metadata.owner_references.iter().any(|owner| owner.uid == meta.uid));

    // Gather the other inputs, and let the model decide.
    let quotas = quota::in_namespace(&context.objects, &meta.namespace, Consistency::Stale).await?;
    let quotas: Vec<_> = quotas.into_iter().map(|quota| quota.object).collect();
    let storages = unify_secrets(context, inputs).await?;
    let inputs = &Inputs { storages: storages.as_ref().unwrap_or(inputs.storages), ..*inputs };
    let (mut plan, part_actions) =
        fan_out::step(inputs, &stored_parts.iter().map(|part| &part.object).collect::<Vec<_>>(), &quotas);

    // Turn the decision into writes. A part that admission refuses is recorded in the migration's status.
    let mut change = Change::default();
    for Stored { object: part, revision } in &stored_parts {
        if part_actions.delete.contains(&part.metadata.name) {
            change.delete(part.key(), *revision);
        } else if part_actions.cancel.contains(&part.metadata.name) {
            change.cancel(context, part, *revision)?;
        }
    }
    for mut part in part_actions.create {
        clock::begin(&mut part.metadata, inputs.now);
        let kind = Kind::of::<DataMigrate>();
        let origin = Origin::Part { parent: &plan.status.operation.dataset_uids };
        if let Err(refusal) = child::create(context, &mut change, &kind, child::to_value(&part)?, origin).await? {
            fan_out::refuse(&mut plan.status, &part.metadata.name, &refusal.why);
        }
    }
    Ok((plan, change))
}

/// Returns a copy of the Storages in which the targets' references to equal Secret values are identical. Returns `None`
/// unless the migration is pending and makes new copies.
///
/// A server can copy directly from one target to the next only if their credentials match. The model sees only
/// references, so this lets it recognize equal credentials.
async fn unify_secrets(
    context: &PlannerContext,
    inputs: &Inputs<'_>,
) -> Result<Option<BTreeMap<String, Storage>>, ObjectError> {
    if inputs.operation.phase() != OperationPhase::Pending || !inputs.operation.spec.mode.makes_new_copy() {
        return Ok(None);
    }
    let mut storages = inputs.storages.clone();
    let mut first_reference_by_value = BTreeMap::new();
    for target in &inputs.operation.spec.to.storages {
        let Some(storage) = storages.get_mut(&target.name) else { continue };
        for option in &mut storage.spec.encrypt_options {
            let reference = &mut option.value_from.secret_key_ref;
            let namespace = if reference.namespace.is_empty() { "default" } else { &reference.namespace };
            if reference.cluster.is_empty()
                && let Some(mut secret) =
                    context.objects.get::<Secret>(namespace, &reference.name, Consistency::Stale).await?
                && let Some(value) = secret.object.data.remove(&reference.key)
            {
                *reference = first_reference_by_value.entry(value).or_insert_with(|| reference.clone()).clone();
            }
        }
    }
    Ok(Some(storages))
}
