//! ⑧ How the controllers query the catalog.

use fluvial_hub_api::catalog::Format;
use fluvial_hub_api::catalog::row_filter::RowFilter;
use fluvial_hub_core::status::ApiError;
use serde::de::DeserializeOwned;

use crate::routes::RoutesState;

/// Runs a query on the connection that serves metrics, so that controllers and users' queries do not wait for each
/// other.
pub(super) async fn query<R: DeserializeOwned>(state: &RoutesState, sql: &str) -> Result<Vec<R>, ApiError> {
    let answer = state.metrics.catalog.query(sql, Format::Json, &RowFilter::All).await.map_err(ApiError::internal)?;
    serde_json::from_slice(&answer.bytes).map_err(ApiError::internal)
}
