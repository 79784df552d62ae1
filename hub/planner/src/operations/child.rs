//! ③ Creates the operations that other operations start: runs, flow steps and the parts of a migration.

use fluvial_hub_core::admission::{self, AdmissionError, Origin};
use fluvial_hub_core::objects::ObjectError;
use fluvial_hub_core::stored;
use fluvial_kinds::resource::{Kind, Resource};
use serde_json::Value;

use crate::apply::Change;
use crate::context::PlannerContext;

/// Why an operation cannot be created.
pub(crate) struct Refused {
    pub why: String,
    /// Whether a later attempt would be refused too.
    pub is_final: bool,
}

/// Adds the creation of an operation to `change`, if admission accepts the operation. The inner error is admission's
/// refusal; the outer one is a failure of the store.
pub(crate) async fn create(
    context: &PlannerContext,
    change: &mut Change,
    kind: &Kind,
    mut object: Value,
    origin: Origin<'_>,
) -> Result<Result<(), Refused>, ObjectError> {
    let key = kind.info.key(stored::meta(&object, "namespace"), stored::meta(&object, "name"));
    let admitted = match admission::admit(&context.objects, kind, &mut object, None, origin).await {
        Ok(admitted) => admitted,
        Err(AdmissionError::Objects(error)) => return Err(error),
        Err(AdmissionError::Store(source)) => return Err(ObjectError::Store { key, source }),
        Err(error) => {
            return Ok(Err(Refused {
                why: fluvial_base::reporting::causes::chain(&error),
                is_final: error.is_final(),
            }));
        }
    };
    let value = serde_json::to_vec(&object).map_err(|source| ObjectError::Encode { key: key.clone(), source })?;
    for compare in admitted.compares {
        // Skip duplicates: the parts of a migration are created together, and have the same preconditions.
        if !change.txn.compares.contains(&compare) {
            change.txn.compares.push(compare);
        }
    }
    change.txn.ops.extend(admitted.ops);
    change.put_bytes(key, None, value);
    Ok(Ok(()))
}

/// Converts an operation to the JSON that admission takes.
pub(crate) fn to_value(operation: &impl Resource) -> Result<Value, ObjectError> {
    operation.to_value().map_err(|source| ObjectError::Encode { key: operation.key(), source })
}
