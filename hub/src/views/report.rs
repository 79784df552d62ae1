//! The files that a dataset's scan or an operation names.

use axum::extract::{Path, State};
use axum::response::Response;
use fluvial_model::file_report::{self, Summary};
use fluvial_model::kinds::{DataMigrate, Dataset, Operation};
use fluvial_model::resource::Resource;
use fluvial_raft::Consistency;
use serde_json::{Map, Value, json};

use super::state::ViewsState;
use super::tree::stream_lines;
use crate::status::{ApiError, Subject};

type Name = Path<(String, String)>;

pub(super) async fn of_dataset(State(state): State<ViewsState>, name: Name) -> Result<Response, ApiError> {
    let status = read::<Dataset>(&state, name).await?.status.unwrap_or_default();
    respond(&state, vec![(None, status.report)]).await
}

pub(super) async fn of_operation<O: Operation>(
    State(state): State<ViewsState>,
    name: Name,
) -> Result<Response, ApiError> {
    let report = read::<O>(&state, name).await?.operation_status().and_then(|status| status.report.clone());
    respond(&state, vec![(None, report)]).await
}

pub(super) async fn of_migration(State(state): State<ViewsState>, name: Name) -> Result<Response, ApiError> {
    let status = read::<DataMigrate>(&state, name).await?.status.unwrap_or_default();
    let checked = status.copies.into_iter().map(|copy| (Some(copy.uri), copy.report));
    respond(&state, checked.chain([(None, status.operation.report)]).collect()).await
}

async fn read<R: Resource>(state: &ViewsState, Path((namespace, name)): Name) -> Result<R, ApiError> {
    let found = state.objects.get::<R>(&namespace, &name, Consistency::Linearizable).await?;
    found.map(|stored| stored.object).ok_or_else(|| ApiError::NotFound(Subject::new(&R::INFO, &name)))
}

/// One JSON object a line, with the `copy` that was checked if there is one. The last line is `{"error": …}` if the report
/// cannot be read whole.
async fn respond(state: &ViewsState, reports: Vec<(Option<String>, Option<Summary>)>) -> Result<Response, ApiError> {
    let get = state.blocks.getter();
    stream_lines(state, move |send| {
        for (copy, summary) in reports {
            let Some(root) = summary.and_then(|summary| summary.rows_root.parse().ok()) else { continue };
            for row in file_report::read(root, &get) {
                let row = row.map_err(|error| error.to_string());
                let is_open = match row
                    .and_then(|row| serde_json::from_str::<Map<_, _>>(&row).map_err(|error| error.to_string()))
                {
                    Ok(mut row) => {
                        row.extend(copy.as_ref().map(|uri| ("copy".to_owned(), json!(uri))));
                        send(Value::Object(row))
                    }
                    Err(error) => {
                        send(json!({ "error": error }));
                        false
                    }
                };
                if !is_open {
                    return;
                }
            }
        }
    })
    .await
}
