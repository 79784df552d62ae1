//! Serves file reports: the files that a dataset's scan or an operation has listed, each with a reason.

use axum::extract::{Path, State};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fluvial_base::copies::file_report::{self, FileReason, ReportedFile, Summary};
use fluvial_base::manifest::path::RelativePath;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation::Operation;
use fluvial_kinds::resource::Resource;
use fluvial_model::copies::cutover::RESERVED;
use fluvial_raft::store::Consistency;
use serde_json::{Map, Value, json};

use super::tree::stream_lines;
use crate::routes::state::RoutesState;

type Name = Path<(String, String)>;

/// Serves the file report in a dataset's status, with the paths that a cutover has excluded.
pub(crate) async fn of_dataset(State(state): State<RoutesState>, name: Name) -> Result<Response, ApiError> {
    let dataset = read::<Dataset>(&state, name).await?;
    let excluded = dataset.cutover().map(|cutover| cutover.excluded_paths().collect());
    let cutover = excluded.map(|excluded| AfterCutover { excluded, took_back: false });
    respond(&state, vec![(None, dataset.status.unwrap_or_default().report)], cutover).await
}

/// Serves the file report in the status of an operation, such as a backup or a restore.
pub(crate) async fn of_operation<O: Operation>(
    State(state): State<RoutesState>,
    name: Name,
) -> Result<Response, ApiError> {
    let report = read::<O>(&state, name).await?.operation_status().and_then(|status| status.report.clone());
    respond(&state, vec![(None, report)], None).await
}

/// Serves a migration's file reports: one for each copy that it has verified, and those of its copying pass and its
/// source.
pub(crate) async fn of_migration(State(state): State<RoutesState>, name: Name) -> Result<Response, ApiError> {
    let status = read::<DataMigrate>(&state, name).await?.status.unwrap_or_default();
    let checked = status.copies.into_iter().map(|copy| (Some(copy.uri), copy.report));
    let of_pass = [(None, status.operation.report), (None, status.source_report.map(|report| *report))];
    let cutover = status.excluded.map(|excluded| AfterCutover { excluded, took_back: status.passes.took_back });
    respond(&state, checked.chain(of_pass).collect(), cutover).await
}

/// Returns an API path for a report that no stored object refers to. `PATH/report` serves the report until its blocks
/// are garbage-collected. The path contains the report's root, encrypted for this namespace, so that a caller cannot
/// make up the path of another report.
pub(crate) fn path_of(state: &RoutesState, namespace: &str, report: &Summary) -> Result<Option<String>, ApiError> {
    if report.rows_root.is_empty() {
        return Ok(None);
    }
    let route = locations_route(namespace);
    let sealed = state.objects.vault.seal(&route, report.rows_root.as_bytes());
    let sealed = sealed.map_err(ApiError::internal)?;
    Ok(Some(format!("{route}/{}", URL_SAFE_NO_PAD.encode(sealed))))
}

fn locations_route(namespace: &str) -> String {
    format!("/apis/fluvial.io/v1alpha1/namespaces/{namespace}/locations")
}

/// Serves the report at a path from [`path_of`].
pub(crate) async fn of_locations(
    State(state): State<RoutesState>,
    Path((namespace, token)): Name,
) -> Result<Response, ApiError> {
    let route = locations_route(&namespace);
    let root = URL_SAFE_NO_PAD.decode(&token).ok().and_then(|sealed| state.objects.vault.open(&route, &sealed).ok());
    let root = root.ok_or_else(|| ApiError::NoSuchPath { path: format!("{route}/{token}/report") })?;
    let report = Summary { rows_root: String::from_utf8_lossy(&root).into_owned(), ..Summary::default() };
    respond(&state, vec![(None, Some(report))], None).await
}

async fn read<R: Resource>(state: &RoutesState, Path((namespace, name)): Name) -> Result<R, ApiError> {
    Ok(state.objects.require::<R>(&namespace, &name, Consistency::Linearizable).await?.object)
}

/// The report row for a path that is in the copy, but that a cutover has left out of the dataset.
fn excluded_row(path: &str) -> Value {
    let whose =
        if RESERVED.contains(&path) { "the name is reserved for Fluvial" } else { "somebody else put it there" };
    json!(ReportedFile::new(path, FileReason::Foreign, format!("in the copy, and left out of the dataset: {whose}")))
}

/// What a cutover has done about the files in the copy that Fluvial did not write.
struct AfterCutover {
    excluded: Vec<String>,
    /// Whether the cutover has added the files that it did not exclude back to the dataset. These files were written at
    /// an earlier time when the copy was the dataset's source.
    took_back: bool,
}

/// Corrects a row in the report of a cutover's last copying pass. Returns `None` if the row should be dropped.
///
/// That pass reports every file that Fluvial did not write as `Foreign`. If the cutover excluded the file, the row is
/// dropped in favour of [`excluded_row`]. If it added the file back to the dataset, the row becomes `Added`.
fn after_cutover(mut row: Map<String, Value>, cutover: Option<&AfterCutover>) -> Option<Map<String, Value>> {
    let Some(AfterCutover { excluded, took_back }) = cutover else { return Some(row) };
    if row.get("reason") != Some(&json!(FileReason::Foreign)) {
        return Some(row);
    }
    let name = row.get("path")?.as_str()?;
    if RelativePath::parse(name).is_err() {
        // This object key is not a valid path, so it can never be in the dataset. Its row stays `Foreign`.
        return Some(row);
    }
    let path = std::path::Path::new(name);
    if excluded.iter().any(|excluded| path.starts_with(excluded)) {
        return None;
    }
    if !took_back {
        // The file was not excluded because it has the same name as a directory, which no dataset allows. It stays
        // foreign.
        return Some(row);
    }
    row.insert("reason".to_owned(), json!(FileReason::Added));
    row.insert("message".to_owned(), json!("written to the copy as the source, so it is in the dataset again"));
    Some(row)
}

/// Whether a report should show this row: its summary must count the row's reason, or have no counts at all.
///
/// A dataset reuses the report of a copying pass, but counts only the reasons about its sources.
fn is_counted(summary: &Summary, row: &Map<String, Value>) -> bool {
    let reason = row.get("reason").and_then(Value::as_str).unwrap_or_default();
    summary.reasons.is_empty() || summary.reasons.contains_key(reason)
}

/// Streams the reports as one JSON object per line. A row from the check of a copy has the copy's URI in `copy`. If a
/// report cannot be read to its end, the last line is `{"error": …}`.
async fn respond(
    state: &RoutesState,
    reports: Vec<(Option<String>, Option<Summary>)>,
    cutover: Option<AfterCutover>,
) -> Result<Response, ApiError> {
    let get_block = state.blocks.getter();
    stream_lines(state, move |send| {
        // Begin with the paths that the cutover excluded. `send` returns false once the client has disconnected.
        if !cutover.iter().flat_map(|cutover| &cutover.excluded).all(|path| send(excluded_row(path))) {
            return;
        }
        for (copy_uri, summary) in reports {
            let Some(summary) = summary else { continue };
            let Ok(root) = summary.rows_root.parse() else { continue };
            for line in file_report::read(root, &get_block) {
                let line = line.map_err(|error| error.to_string());
                let row =
                    line.and_then(|text| serde_json::from_str::<Map<_, _>>(&text).map_err(|error| error.to_string()));
                let keep_going = match row {
                    Ok(row) if !is_counted(&summary, &row) => continue,
                    Ok(row) => {
                        let Some(mut row) = after_cutover(row, cutover.as_ref()) else { continue };
                        row.extend(copy_uri.as_ref().map(|uri| ("copy".to_owned(), json!(uri))));
                        send(Value::Object(row))
                    }
                    Err(error) => {
                        send(json!({ "error": error }));
                        false
                    }
                };
                if !keep_going {
                    return;
                }
            }
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_row_becomes_added_only_if_the_cutover_took_files_back() {
        let reason = |path: &str, took_back| {
            let row = serde_json::from_value(json!(ReportedFile::new(path, FileReason::Foreign, ""))).unwrap();
            let cutover = AfterCutover { excluded: vec!["theirs".to_owned()], took_back };
            after_cutover(row, Some(&cutover)).map(|row| row["reason"].clone())
        };
        assert_eq!(reason("theirs/file", false), None);
        assert_eq!(reason("docs", false), Some(json!("Foreign")));
        assert_eq!(reason("a//b", true), Some(json!("Foreign")));
        assert_eq!(reason("docs", true), Some(json!("Added")));
    }
}
