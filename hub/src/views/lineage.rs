//! Reports the lineage of a version: the jobs that made it, and what was made from it. The lineage uses only the
//! datasets and jobs that the caller may get.

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::Extensions;
use fluvial_model::access::ActionTarget;
use fluvial_model::copies::versions::lineage::Graph;
use fluvial_model::kinds::dataset::history::Lineage;
use fluvial_model::resource::Resource;
use fluvial_raft::Consistency;

use super::lookup::dataset;
use super::state::ViewsState;
use super::versions::VersionQuery;
use crate::access::Verb;
use crate::api::allowed;
use crate::objects::{Objects, visit_all};
use crate::status::ApiError;

/// `GET lineage`.
pub(super) async fn show(
    State(ViewsState { objects, .. }): State<ViewsState>,
    Path((namespace, name)): Path<(String, String)>,
    Query(query): Query<VersionQuery>,
    caller: Extensions,
) -> Result<Json<Lineage>, ApiError> {
    let dataset = dataset(&objects, &namespace, &name).await?;
    let (version, mut graph) = (query.for_listing().resolve(&dataset)?, Graph::default());
    visit(&objects, &caller, &namespace, &["madeBy", "earlierUids"], |dataset| graph.add_dataset(dataset)).await?;
    visit(&objects, &caller, &namespace, &["inputs"], |process| graph.add_process(process)).await?;
    Ok(Json(graph.lineage(&dataset.metadata.uid, version.map(|version| version.number))))
}

/// Visits the objects of a namespace that the caller may get. To save time, an object whose JSON contains none of the
/// `fields` is skipped without being decoded.
async fn visit<R: Resource>(
    objects: &Objects,
    caller: &Extensions,
    namespace: &str,
    fields: &[&str],
    mut visit: impl FnMut(&R) + Send,
) -> Result<(), ApiError> {
    let (prefix, group, resource) = (R::INFO.key(namespace, ""), R::INFO.group, R::INFO.plural);
    let may_get = |name: &str| {
        allowed(caller, Verb::Get, ActionTarget::Resource { group, resource, subresource: "", namespace, name }, None)
            .is_ok()
    };
    let has_field = |value: &[u8]| str::from_utf8(value).is_ok_and(|text| fields.iter().any(|it| text.contains(it)));
    visit_all(&*objects.store, &prefix, Consistency::Stale, |page| {
        let chosen = page.iter().filter(|kv| has_field(&kv.value) && kv.key.strip_prefix(&prefix).is_some_and(may_get));
        chosen.filter_map(|kv| objects.decode::<R>(kv).ok()).for_each(|stored| visit(&stored.object));
    })
    .await?;
    Ok(())
}
