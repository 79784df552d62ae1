//! Erases a path from a dataset's history. The route writes the new manifests; the planner then has agents delete the
//! files.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, RawQuery, State};
use axum::http::Extensions;
use fluvial_base::copies::file_report::{self, ReportedFile};
use fluvial_base::manifest::build::Built;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{PatchError, patch, removal};
use fluvial_base::reporting::causes::chain;
use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_hub_api::request::options::Options;
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::objects::Stored;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::decoding::names::DATA_GROUP;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::history::Erasure;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::copies::versions::erasure::{self, MAX_ENTRIES, Refusal};
use fluvial_raft::store::Consistency;

use super::tree::reading;
use crate::routes::lookup::path;
use crate::routes::state::RoutesState;

/// `DELETE versions?path=&dryRun=`: rewrites the manifests of the dataset's versions without `path`, and records the
/// new roots in its status.
pub(crate) async fn erase(
    State(state): State<RoutesState>,
    Path((namespace, name)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    caller: Extensions,
) -> Result<Json<Erasure>, ApiError> {
    let options = Options::parse(query.as_deref())?;
    let path = path(options.text("path"))?;
    let is_dry_run = options.dry_run()?;
    if path.is_root() {
        return Err(ApiError::BadRequest("`path` must name the file or directory to erase".to_owned()));
    }
    let read_dataset = || state.objects.require::<Dataset>(&namespace, &name, Consistency::Linearizable);

    // Rewrite each manifest that contains the path, and store its new blocks.
    let roots = erasure::roots(&read_dataset().await?.object.status.unwrap_or_default());
    let mut rewritten_manifests = BTreeMap::new();
    for root in &roots {
        let Some((new_manifest, blocks)) = rewrite(&state, *root, &path).await? else { continue };
        if !is_dry_run {
            let put_result = state.blocks.put(blocks, namespace.clone()).await;
            put_result.map_err(|error| ApiError::NotNow { message: chain(&error) })?;
        }
        rewritten_manifests.insert(root.to_string(), new_manifest);
    }

    // Read the dataset again, because its caches and scans may have changed it meanwhile. A manifest that was added
    // since has not been rewritten, so the caller must then retry.
    let Stored { object: mut dataset, revision } = read_dataset().await?;
    let concurrent_change_error =
        || ApiError::try_again(format!("dataset {name} was modified concurrently: try again"));
    let status = dataset.status.get_or_insert_default();
    if erasure::roots(status).iter().any(|root| !roots.contains(root)) {
        return Err(concurrent_change_error());
    }
    let refusal_error = |refusal: Refusal| {
        let message = format!("{:?} is not erased from dataset \"{name}\": {refusal}", path.as_str());
        if matches!(refusal, Refusal::Busy(_)) { ApiError::try_again(message) } else { ApiError::NotNow { message } }
    };
    let outcome = erasure::erase(status, &path, &rewritten_manifests).map_err(refusal_error)?;
    for (uri, report) in erasure::reports_of_extra_files(&dataset) {
        if let Some(entry) = find_left_in_copy(&state, report, &path).await? {
            return Err(refusal_error(Refusal::LeftInCopy { uri, entry }));
        }
    }
    if !is_dry_run {
        let action = AuditAction::of_fleet("delete", "datasets/versions", &name);
        let action = AuditAction { api_group: DATA_GROUP.to_owned(), namespace: namespace.clone(), ..action };
        let objects = state.objects.recorded(&Origin::of(&caller), action, 200, &state.issuer.clock);
        let txn = Txn::replace(dataset.key(), revision, objects.encode(&dataset)?);
        if let TxnOutcome::Conflict { .. } = objects.store.txn(txn).await? {
            return Err(concurrent_change_error());
        }
    }
    Ok(Json(outcome))
}

/// The first entry in the report of a copy's last pass which shows that the copy may still have `path`.
async fn find_left_in_copy(state: &RoutesState, report: Root, path: &RelativePath) -> Result<Option<String>, ApiError> {
    let get = state.block_getter();
    let path = path.clone();
    let found = reading(state, move || {
        for line in file_report::read(report, &get) {
            if let Ok(row) = serde_json::from_str::<ReportedFile>(&line?)
                && erasure::is_left_in_copy(&row, &path)
            {
                return Ok(Some(row.path));
            }
        }
        Ok(None)
    });
    found.await
}

/// Builds a copy of the manifest `root` without `path`, and returns it with its new blocks. Returns `None` if the
/// manifest does not contain the path.
async fn rewrite(
    state: &RoutesState,
    root: Root,
    path: &RelativePath,
) -> Result<Option<(Built, Vec<Bytes>)>, ApiError> {
    let get = state.block_getter();
    let path = path.clone();
    // The closure's outer error is a failure to read the manifest. Its inner error goes to the caller unchanged.
    let rewritten = reading(state, move || {
        let edits = removal(root, &path, MAX_ENTRIES, &get)?;
        let blocks = RefCell::new(Vec::new());
        if edits.len() > MAX_ENTRIES {
            let message = format!("{:?} has more than {MAX_ENTRIES} entries: erase it in parts", path.as_str());
            return Ok(Err(ApiError::BadRequest(message)));
        } else if edits.is_empty() {
            return Ok(Ok(None));
        }
        let sink = |_, block: Vec<u8>| {
            blocks.borrow_mut().push(Bytes::from(block));
            Ok::<_, Infallible>(())
        };
        match patch(root, &edits, &get, &sink) {
            Ok(built) => Ok(Ok(Some((built, blocks.take())))),
            Err(PatchError::Read(error)) => Err(error),
            Err(error) => Ok(Err(ApiError::Internal { message: chain(&error) })),
        }
    });
    rewritten.await?
}
