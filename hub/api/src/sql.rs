//! ① Non-object endpoints: SQL queries against the catalog.

use axum::body::Body;
use axum::response::Response;
use fluvial_base::reporting::causes::chain;
use fluvial_hub_core::status::{ApiError, json_response};
use fluvial_hub_sql::dialect::Rules;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::request::body::{self, BodyFormat};
use super::request::negotiate::content_type;
use super::state::ApiState;
use crate::catalog::row_filter::RowFilter;
use crate::catalog::{Format, QueryEngine, QueryError};
use crate::verbs::write::warn;

/// The query endpoint.
pub const QUERY_PATH: &str = "/apis/fluvial.io/v1alpha1/query";
/// Where the catalog's tables and columns are listed.
pub const SCHEMA_PATH: &str = "/apis/fluvial.io/v1alpha1/query/schema";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct QueryRequest {
    sql: String,
    #[serde(default)]
    consistency: Freshness,
    #[serde(default)]
    format: Format,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Freshness {
    #[default]
    Linearizable,
    Stale,
}

/// Runs a posted SQL query on the rows that `row_filter` shows to the caller.
///
/// The body is `{"sql", "consistency": "linearizable|stale", "format": "json|csv|arrow|table"}`. `Warning`
/// headers say why the answer may be incomplete.
///
/// # Errors
/// 400 for a forbidden or invalid statement, 422 if it exceeds a limit, 429 if too many queries are running.
pub async fn query(
    state: &ApiState,
    request: &Parts,
    bytes: body::Received,
    row_filter: &RowFilter,
) -> Result<Response, ApiError> {
    let is_secret = false;
    let value = body::parse(&bytes, BodyFormat::of(&content_type(&request.headers))?, is_secret)?;
    // Release a large body's permit before the statement waits for a connection.
    let _memory = bytes.into_reservation();
    let query_request: QueryRequest = serde_json::from_value(value)
        .map_err(|error| ApiError::BadRequest(format!("the body is not a valid query: {error}")))?;
    if query_request.consistency == Freshness::Linearizable {
        // A linearizable read makes sure that this replica has applied every acknowledged write.
        state.objects.store.get("/registry", fluvial_raft::store::Consistency::Linearizable).await?;
    }
    let catalog = state.catalog.for_user(state.memory.clone());
    let answer = catalog.query_with(Rules::Postgres, &query_request.sql, query_request.format, row_filter).await?;
    let mut response = Response::new(Body::from(answer.bytes));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(answer.media_type));
    warn(&mut response, &answer.warnings);
    Ok(response)
}

/// Responds with the SQL tables and their columns. A caller who sees all rows also learns whether the file index is up
/// to date.
pub async fn schema(state: &ApiState, row_filter: &RowFilter) -> Response {
    let mut schema = state.catalog.schema();
    if *row_filter == RowFilter::All {
        schema["fileIndex"] = if state.catalog.is_file_index_ready().await { "ready" } else { "behind" }.into();
    }
    json_response(http::StatusCode::OK, &schema)
}

impl From<QueryError> for ApiError {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Busy { .. } => Self::TooManyRequests { message: error.to_string() },
            QueryError::Memory(refusal) => refusal.into(),
            QueryError::Limit { .. } => Self::QueryLimit { message: error.to_string() },
            QueryError::Refused { .. } | QueryError::Sql { .. } => Self::BadRequest(error.to_string()),
            QueryError::Open { .. } | QueryError::Manifest { .. } => {
                Self::Unavailable { message: chain(&error), retry_after_seconds: 1 }
            }
            QueryError::Encode { .. } | QueryError::Ended => Self::Internal { message: chain(&error) },
        }
    }
}

impl QueryEngine {
    /// Runs one of the hub's own statements, and decodes each row that `filter` shows.
    pub async fn rows<R: DeserializeOwned>(&self, sql: &str, filter: &RowFilter) -> Result<Vec<R>, ApiError> {
        let answer = self.query(sql, Format::Json, filter).await?;
        serde_json::from_slice(&answer.bytes).map_err(ApiError::internal)
    }
}
