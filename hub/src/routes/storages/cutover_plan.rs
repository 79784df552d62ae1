//! Plans cutovers from lost or damaged sources: which datasets need one, and what going back to a version loses.

use std::ops::ControlFlow;

use axum::Json;
use axum::extract::{Path, Query, State};
use fluvial_base::manifest::{Change, Difference, Entry, diff};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::answers::cutover_plan::{Loss, LostSources};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::datasets::lost_sources::{Place, Search};
use fluvial_raft::store::{Consistency, ListRequest};
use serde::Deserialize;

use crate::reads::{clusters, resolve};
use crate::routes::datasets::tree::reading;
use crate::routes::datasets::versions::VersionQuery;
use crate::routes::lookup::{by_name, dataset};
use crate::routes::state::RoutesState;

/// How many datasets one request examines.
const PAGE: usize = 2000;
/// How many lost files are listed by name.
const NAMED: usize = 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PlaceQuery {
    cluster: Option<String>,
    cloud: Option<String>,
    /// The only Storage whose copies may become sources.
    to: Option<String>,
    after: Option<String>,
}

/// `GET lostsources`, in one namespace or in all: plans a cutover for each dataset with a source in the lost cluster or
/// cloud, one page of datasets at a time.
pub(crate) async fn lost_sources(
    State(state): State<RoutesState>,
    namespace: Option<Path<String>>,
    Query(query): Query<PlaceQuery>,
) -> Result<Json<LostSources>, ApiError> {
    let lost_place = match (&query.cluster, &query.cloud) {
        (Some(cluster), None) => Place::Cluster(cluster),
        (None, Some(cloud)) => Place::Cloud(cloud),
        _ => return Err(ApiError::BadRequest("either `cluster` or `cloud` must say what was lost".to_owned())),
    };
    let objects = &state.objects;
    let prefix = namespace.map_or_else(|| Dataset::INFO.prefix(), |Path(name)| Dataset::INFO.namespace_prefix(&name));
    let request = ListRequest {
        prefix: prefix.clone(),
        after: query.after.as_ref().map(|after| format!("{prefix}{after}")),
        consistency: Consistency::Linearizable,
        ..ListRequest::page(PAGE)
    };
    let page = objects.store.list(request).await?;
    let storages = objects.all::<Storage>(Consistency::Stale).await?;
    let clusters = by_name(clusters(objects, true).await?);
    let search = Search::new(lost_place, &clusters, &storages);
    let mut items = Vec::new();
    for kv in &page.items {
        items.extend(search.plan(&objects.decode::<Dataset>(kv)?.object, query.to.as_deref()));
    }
    let next_after = if page.more { page.items.last().and_then(|kv| kv.key.strip_prefix(&prefix)) } else { None };
    Ok(Json(LostSources { items, next: next_after.map(str::to_owned) }))
}

/// `GET loss`: reports what going back to an earlier version would lose, which is the files that were added or changed
/// since then.
pub(crate) async fn loss(
    State(state): State<RoutesState>,
    Path((namespace, name)): Path<(String, String)>,
    Query(query): Query<VersionQuery>,
) -> Result<Json<Loss>, ApiError> {
    let dataset = dataset(&state.objects, &namespace, &name).await?;
    let no_version_error = || ApiError::BadRequest("`version` must name the version to go back to".to_owned());
    let version = query.resolve(&dataset)?.ok_or_else(no_version_error)?;
    let number = version.number;
    let mut loss = Loss { version: number, ..Loss::default() };
    if dataset.status.as_ref().is_some_and(|status| status.version == number) {
        loss.lines.push(format!("version {number} of {:.0} is the current one, so no file goes back", version.time));
        return Ok(Json(loss));
    }

    // Compare that version with the current one, and count the files.
    let earlier_root = resolve(&state.objects, &dataset, Some(&number.to_string())).await?;
    let current_root = resolve(&state.objects, &dataset, None).await?;
    let get_block = state.block_getter();
    let comparison = reading(&state, move || {
        let mut visit = |difference: Difference| {
            difference.ignoring_unknown_digests().into_iter().for_each(|difference| count(&mut loss, &difference));
            ControlFlow::Continue(())
        };
        let _ = diff(earlier_root, current_root, &get_block, &mut visit)?;
        Ok(loss)
    });
    let mut loss = comparison.await?;

    // Put a summary before the list, and a hint after it if the list is incomplete.
    let files_text = if loss.files == 1 { "1 file".to_owned() } else { format!("{} files", loss.files) };
    let time = version.time;
    loss.lines.insert(
        0,
        format!("going back to version {number} of {time:.0} loses {files_text} that the source has had since"),
    );
    if loss.files > NAMED as u64 {
        loss.lines.push(format!("  … `fluvial dataset diff {name}@{number} -n {namespace}` lists all"));
    }
    Ok(Json(loss))
}

/// Counts an added or changed file as lost, and lists the first `NAMED` by name. Removals and directories are ignored.
fn count(loss: &mut Loss, difference: &Difference) {
    let (entry, what) = match &difference.change {
        Change::Added(after) => (after, "added"),
        Change::Changed { after, .. } => (after, "changed"),
        Change::Removed(_) => return,
    };
    if matches!(entry, Entry::Directory { .. }) {
        return;
    }
    loss.files += 1;
    if loss.lines.len() < NAMED {
        loss.lines.push(format!("  {} ({what} since)", difference.path.as_str()));
    }
}
