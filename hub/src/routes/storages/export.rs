//! Exports the catalog as Parquet to `_catalog/NAME` in a Storage, whose agent writes the files.
//!
//! Invariants: an export holds only rows that its caller may query; no file is ever replaced; `_STARTED` claims the
//! directory before any table is written, and `_SUCCESS` follows the last table; an export stops when its caller
//! disconnects or loses a right.

// An export has these files in `_catalog/NAME/`:
// - `_STARTED`: Written first. It reserves the name.
// - `TABLE/part-00000.parquet`, …: Files of up to about 32 MiB, with Snappy and UTC timestamps.
// - `_SUCCESS`: Written last, so an export without it is incomplete. JSON with each table's rows, bytes and parts.
//
// Exports run in the hub. A hub runs one at a time, which stops for good if it is interrupted or your rights change.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::http::Extensions;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use fluvial_base::copies::own_names::CATALOG_DIRECTORY;
use fluvial_base::helpers::quoting::sql_literal;
use fluvial_base::helpers::text::printable;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::memory::Reservation;
use fluvial_base::table::Table;
use fluvial_hub_api::catalog::row_filter::RowFilter;
use fluvial_hub_api::catalog::{Limits, QueryEngine};
use fluvial_hub_api::{QUERY_RESOURCE, allowed};
use fluvial_hub_core::access::{Bearer, Caller, Verb};
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_hub_sql::parquet::{Part, TableWriter};
use fluvial_kinds::catalog::TABLES;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::Uri;
use fluvial_model::copies::overlaps::{self, Target};
use fluvial_model::operations::backup;
use fluvial_model::protocol::desired::Endpoint;
use fluvial_model::routing::route;
use fluvial_raft::store::Consistency;
use futures::{FutureExt as _, StreamExt as _};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::mpsc;

use crate::routes::document::Document;
use crate::routes::lookup::by_name;
use crate::routes::state::RoutesState;
use crate::routes::{rights, upload};

/// The size of a Parquet file. A small memory budget lowers it.
const PART_BYTES: usize = 16 * 1024 * 1024;
/// One file is encoded, one waits, and one is uploaded.
const PARTS_IN_MEMORY: usize = 3;
/// The time limit for exporting one table: enough for a few billion files.
const TABLE_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// How often a space is written to the response, to show the client that the hub is still working.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
const MAX_NAME_BYTES: usize = 128;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Request {
    name: Option<String>,
    all_versions: bool,
}

/// The response, and the content of `_SUCCESS`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    uri: String,
    started_at: Timestamp,
    all_versions: bool,
    tables: BTreeMap<&'static str, Totals>,
}

#[derive(Default, Serialize)]
struct Totals {
    rows: u64,
    bytes: usize,
    parts: usize,
}

struct Export {
    state: RoutesState,
    /// The extensions of the request, which identify the caller.
    extensions: Extensions,
    engine: QueryEngine,
    part_memory: Reservation,
    filter: RowFilter,
    storage: Storage,
    endpoint: Endpoint,
    directory: String,
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let is_plain = name.chars().all(|character| character.is_ascii_alphanumeric() || "-_.".contains(character));
    if is_plain && name.starts_with(char::is_alphanumeric) && name.len() <= MAX_NAME_BYTES {
        return Ok(());
    }
    Err(ApiError::BadRequest(format!(
        "name \"{}\": use up to {MAX_NAME_BYTES} letters, digits, '-', '_' and '.', beginning with a letter or digit",
        printable(name)
    )))
}

/// `POST export` with `{"name", "allVersions"}`: exports the catalog as Parquet files to a Storage.
///
/// The response's body is the summary, or a Kubernetes Status if the export fails after it has started.
pub(crate) async fn create(
    State(state): State<RoutesState>,
    Path(storage_name): Path<String>,
    extensions: Extensions,
    body: Document,
) -> Result<Response, ApiError> {
    let filter = authorize(&state, &extensions, &storage_name)?;
    let storage = state.objects.require::<Storage>("", &storage_name, Consistency::Linearizable).await?.object;
    let Request { name, all_versions } = serde_json::from_slice(&body)
        .map_err(|error| ApiError::BadRequest(format!("the body is not a valid export: {error}")))?;
    let started_at = state.issuer.clock.now();
    let name = name.unwrap_or_else(|| started_at.strftime("%Y%m%dT%H%M%S%.3fZ").to_string());
    check_name(&name)?;
    let permit = state.exports.clone().try_acquire_owned();
    let permit =
        permit.map_err(|_| ApiError::TooManyRequests { message: "this hub is running another export".into() })?;
    let part_memory = state.allowance.memory.reserve_estimate(PARTS_IN_MEMORY * PART_BYTES, "exports")?;

    // Check the directory, and claim it by creating the file `_STARTED`.
    let directory = format!("{CATALOG_DIRECTORY}/{name}");
    let uri = format!("{}/{directory}", storage.spec.uri.trim_end_matches('/'));
    let endpoint = route::storage_endpoint(&storage, Uri::parse(&storage.spec.uri).map_err(ApiError::internal)?);
    check_directory(&state, &storage, Uri::parse(&uri).map_err(ApiError::internal)?).await?;
    let engine = state.catalog.with_limits(Limits { time: TABLE_TIMEOUT, connections: 1, ..Limits::default() });
    let engine = engine.for_user(state.allowance.memory.clone());
    let export = Box::new(Export { state, extensions, engine, part_memory, filter, storage, endpoint, directory });
    export.put("_STARTED", format!("{started_at}\n").into()).await.map_err(|error| match error {
        ApiError::Refused { code, reason, .. } if reason == "AlreadyExists" => {
            ApiError::Refused { code, reason, message: format!("{uri} already exists: choose another name") }
        }
        other => other,
    })?;

    // The response drives the work, so dropping it ends the export.
    let work = async move {
        let _permit = permit;
        let summary = Summary { uri: uri.clone(), started_at, all_versions, tables: BTreeMap::new() };
        export.run(summary).await.unwrap_or_else(|error| {
            let mut status = error.status();
            status["message"] = json!(format!("{uri} is incomplete: {error}"));
            status.to_string().into()
        })
    };
    // Send a space every few seconds until the work ends with its JSON.
    let chunks = futures::stream::unfold(Some(work.boxed()), |work| async move {
        let mut work = work?;
        Some(match tokio::time::timeout(KEEP_ALIVE, &mut work).await {
            Ok(answer) => (answer, None),
            Err(_) => (Bytes::from_static(b" "), Some(work)),
        })
    });
    Ok(([(CONTENT_TYPE, "application/json")], Body::from_stream(chunks.map(Ok::<_, Infallible>))).into_response())
}

/// Refuses an export directory inside a source, a copy or a repository, because their readers could then read the
/// catalog.
async fn check_directory(state: &RoutesState, storage: &Storage, uri: Uri) -> Result<(), ApiError> {
    #[derive(Deserialize)]
    struct Row {
        namespace: String,
        dataset: String,
    }

    // Query the datasets with a source or copy above the directory. Schemes and servers have several spellings, so the
    // query only finds candidates.
    let directory_sql = sql_literal(&format!("{}{}/", uri.authority(), uri.path()));
    let is_above_sql = format!("instr({directory_sql}, rtrim(substr(uri, instr(uri, '://') + 3), '/') || '/') = 1");
    let sql = format!(
        "select namespace, dataset from sources where {is_above_sql} \
         union select namespace, dataset from homes where {is_above_sql}"
    );
    let rows: Vec<Row> = state.catalog.rows(&sql, &RowFilter::All).await?;

    // Collect where those datasets and all backup repositories keep their data.
    let objects = &state.objects;
    let storages = by_name(objects.all::<Storage>(Consistency::Linearizable).await?);
    let clusters = by_name(objects.all::<Cluster>(Consistency::Stale).await?);
    let repositories = objects.list::<BackupRepository>(Consistency::Stale).await?;
    let mut occupants: Vec<_> = repositories.iter().filter_map(|stored| backup::occupant(&stored.object)).collect();
    for Row { namespace, dataset } in rows {
        let stored_dataset = objects.get::<Dataset>(&namespace, &dataset, Consistency::Stale).await?;
        occupants.extend(
            stored_dataset.iter().flat_map(|stored_dataset| overlaps::of_dataset(&stored_dataset.object, &storages)),
        );
    }

    // Apply the overlap check for the target of a copy. The placeholder `("-", "")` names no real dataset.
    let endpoint = &route::storage_endpoint(storage, uri);
    let target =
        Target { endpoint, cluster: &storage.spec.cluster, dataset: ("-", ""), advice: "choose another Storage" };
    let conflict =
        |message| ApiError::Conflict { subject: Subject::new(&Storage::INFO, &storage.metadata.name), message };
    overlaps::preconditions(target, &occupants, &clusters).map(drop).map_err(conflict)
}

/// Checks that the caller may export to `storage` now, and returns the filter for the rows that they may see.
fn authorize(state: &RoutesState, extensions: &Extensions, storage: &str) -> Result<RowFilter, ApiError> {
    let cache: AuthorizationCache = extensions.get().cloned().unwrap_or_default();
    if let Some(bearer) = extensions.get::<Bearer>() {
        bearer.check(&cache, state.issuer.clock.now())?;
    }
    allowed(extensions, Verb::Query, QUERY_RESOURCE, None)?;
    allowed(extensions, Verb::Create, rights::export_to(storage), None)?;
    Ok(RowFilter::of(&cache, extensions.get().unwrap_or(&Caller::default())))
}

impl Export {
    /// Writes every table and then the summary. Returns the summary as JSON.
    async fn run(&self, mut summary: Summary) -> Result<Bytes, ApiError> {
        for table in TABLES {
            let condition = match table.name {
                // A condition on `version` makes these tables list every version, and not only the current one.
                "files" | "directories" if summary.all_versions => " WHERE version > 0",
                // Skip this table, which has rows only in a query that names two versions.
                "file_changes" => continue,
                _ => "",
            };
            summary.tables.insert(table.name, self.write_table(table, condition).await?);
        }
        let summary = Bytes::from(serde_json::to_vec_pretty(&summary).map_err(ApiError::internal)?);
        self.put("_SUCCESS", summary.clone()).await?;
        Ok(summary)
    }

    /// Exports one table. The next Parquet file is encoded while the previous file is uploaded.
    async fn write_table(&self, table: &'static Table, condition: &str) -> Result<Totals, ApiError> {
        let columns: Vec<&str> = table.columns.iter().map(|column| column.name).collect();
        let sql = format!("SELECT {} FROM {}{condition}", columns.join(", "), table.name);
        let mut writer =
            TableWriter::new(table, self.part_memory.bytes() / PARTS_IN_MEMORY).map_err(ApiError::internal)?;
        let (sender, mut parts) = mpsc::channel(1);
        let encode = self.engine.read(&sql, &self.filter, Arc::default(), move |statement| {
            let mut rows = statement.raw_query();
            while let Some(row) = rows.next()? {
                // Send each completed file, or an encoding error, to the upload. Stop if the upload has ended.
                if let Some(part) = writer.push(row).transpose()
                    && sender.blocking_send(part).is_err()
                {
                    return Ok(());
                }
            }
            // Ignore a closed channel: it means that the upload has failed, and the upload reports that error.
            let _ = sender.blocking_send(writer.finish());
            Ok(())
        });
        let upload = async move {
            let mut totals = Totals::default();
            while let Some(part) = parts.recv().await {
                let Part { bytes, rows } = part.map_err(ApiError::internal)?;
                let path = format!("{}/part-{:05}.parquet", table.name, totals.parts);
                totals =
                    Totals { rows: totals.rows + rows, bytes: totals.bytes + bytes.len(), parts: totals.parts + 1 };
                self.put(&path, bytes.into()).await?;
            }
            Ok(totals)
        };
        let ((), totals) = tokio::try_join!(encode.map(|result| result.map_err(ApiError::from)), upload)?;
        Ok(totals)
    }

    /// Uploads a new file into the export's directory, after checking that the caller's rights have not changed. Fails
    /// if the file already exists.
    async fn put(&self, name: &str, data: Bytes) -> Result<(), ApiError> {
        if authorize(&self.state, &self.extensions, &self.storage.metadata.name)? != self.filter {
            return Err(ApiError::NotNow { message: "your rights changed during the export: run it again".into() });
        }
        let path = RelativePath::parse(&format!("{}/{name}", self.directory)).map_err(ApiError::internal)?;
        upload::put(&self.state, &self.storage.spec.cluster, &self.endpoint, &path, data).boxed().await
    }
}
