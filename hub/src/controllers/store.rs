//! ⑧ How the controllers query the catalog and update objects.

use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_hub_api::catalog::Format;
use fluvial_hub_api::catalog::row_filter::RowFilter;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::resource::Resource;
use fluvial_raft::store::Consistency;
use serde::de::DeserializeOwned;

use crate::routes::RoutesState;

/// Runs a query on the connection that serves metrics, so that controllers and users' queries do not wait for each
/// other.
pub(super) async fn query<R: DeserializeOwned>(state: &RoutesState, sql: &str) -> Result<Vec<R>, ApiError> {
    let answer = state.metrics.catalog.query(sql, Format::Json, &RowFilter::All).await.map_err(ApiError::internal)?;
serde_json::from_slice(&answer.bytes).map_err(ApiError::internal)
}

/// Applies `change` to a stored object, and retries a few times on a conflict. `change` returns whether it modified the
/// object. Returns whether a modification was stored.
pub(super) async fn update<R: Resource>(
    state: &RoutesState,
    (namespace, name): (&str, &str),
    change: impl Fn(&mut R) -> bool,
) -> Result<bool, ApiError> {
    const ATTEMPTS: usize = 4;
    for _ in 0..ATTEMPTS {
        let Some(stored) = state.objects.get::<R>(namespace, name, Consistency::Linearizable).await? else { break };
        let mut object = Box::new(stored.object);
        if !change(&mut object) {
            break;
        }
        let txn = Txn::replace(object.key(), stored.revision, state.objects.encode(&*object)?);
        if let TxnOutcome::Committed { .. } = state.objects.txn(txn).await? {
            return Ok(true);
        }
    }
    Ok(false)
}
