//! ③ Charges the cost of a migration to the quotas of its namespace.

use fluvial_base::store::{Compare, Op};
use fluvial_hub_core::objects::{ObjectError, Objects, Stored};
use fluvial_hub_core::quota::in_namespace;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::tenancy::budget;
use fluvial_raft::store::Consistency;
use jiff::Timestamp;

/// Builds the preconditions and writes that add a migration's cost to each Quota of the namespace. The inner error says
/// why a budget is insufficient; the outer one is a failure of the store.
pub(super) async fn charge(
    objects: &Objects,
    namespace: &str,
    cost: &budget::Cost,
    now: Timestamp,
) -> Result<Result<(Vec<Compare>, Vec<Op>), String>, ObjectError> {
    let mut compares = Vec::new();
    let mut ops = Vec::new();
    for Stored { object: mut quota, revision } in in_namespace(objects, namespace, Consistency::Stale).await? {
        match budget::charge(&quota, cost, now) {
            Ok(Some(status)) => quota.status = Some(status),
            Ok(None) => continue,
            Err(why) => return Ok(Err(why)),
        }
        let key = quota.key();
        compares.push(Compare::UnchangedSince { key: key.clone(), revision });
        ops.push(Op::Put { key, value: objects.encode(&quota)? });
    }
    Ok(Ok((compares, ops)))
}
