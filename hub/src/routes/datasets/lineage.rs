//! Reports the lineage of a version: the jobs that made it, and what was made from it. The lineage uses only the
//! datasets and jobs that the caller may get.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::Extensions;
use fluvial_base::memory::OverBudget;
use fluvial_hub_api::allowed;
use fluvial_hub_api::catalog::row_filter::RowFilter;
use fluvial_hub_core::access::{Verb, object_target};
use fluvial_hub_core::objects::{Objects, visit_all};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::history::Lineage;
use fluvial_kinds::resource::Resource;
use fluvial_model::copies::versions::lineage::{Graph, versions_in};
use fluvial_model::copies::versions::unchanged_files;
use fluvial_raft::store::Consistency;
use serde::Deserialize;

use super::tree;
use super::versions::VersionQuery;
use crate::routes::lookup::dataset;
use crate::routes::state::RoutesState;

/// `GET lineage`: builds the graph of the datasets and jobs in all connected namespaces, and returns the part around
/// the requested version.
pub(crate) async fn show(
    State(state): State<RoutesState>,
    Path((namespace, name)): Path<(String, String)>,
    Query(query): Query<VersionQuery>,
    caller: Extensions,
) -> Result<Json<Lineage>, ApiError> {
    let objects = &state.objects;
    let mut requested_dataset = Box::new(dataset(objects, &namespace, &name).await?);
    let version = query.for_listing().resolve(&requested_dataset)?;
    let namespaces = connected_namespaces(&state, &namespace).await?;
    let mut graph = Graph::default();
    // Add the datasets to the graph. Set aside each one whose newest version the leader has yet to compare with the
    // earlier ones, because its lineage depends on that comparison.
    let mut uncompared_datasets = Vec::new();
    for namespace in &namespaces {
        let add_or_set_aside = |dataset: &Dataset| {
            if dataset.status.as_ref().is_some_and(unchanged_files::is_due) {
                uncompared_datasets.push(dataset.clone());
            } else {
                graph.add_dataset(dataset);
            }
        };
        visit(&state, &caller, namespace, &["madeBy", "reportedRuns", "earlierUids"], add_or_set_aside).await?;
    }

    // Run the missing comparisons in memory, and add those datasets too.
    let get_block = state.block_getter();
    let compare = move || {
        let datasets = uncompared_datasets.iter_mut().chain([&mut *requested_dataset]);
        datasets
            .filter_map(|dataset| dataset.status.as_mut())
            .for_each(|status| unchanged_files::compare(status, &get_block));
        Ok((uncompared_datasets, requested_dataset))
    };
    let (compared_datasets, requested_dataset) = tree::reading(&state, compare).await?;
    compared_datasets.iter().for_each(|dataset| graph.add_dataset(dataset));

    // Add the jobs that have inputs, and extract the part of the graph around the requested version.
    for namespace in &namespaces {
        visit(&state, &caller, namespace, &["inputs"], |process| graph.add_process(process)).await?;
    }
    let mut lineage = graph.lineage(&requested_dataset, version.map(|version| version.number));
    mark_deleted(objects, &caller, &namespace, &mut lineage).await?;
    Ok(Json(lineage))
}

/// Returns a namespace and all namespaces connected to it, directly or not. Two namespaces are connected if a job in
/// one has read a dataset of the other.
async fn connected_namespaces(state: &RoutesState, namespace: &str) -> Result<BTreeSet<String>, ApiError> {
    #[derive(Deserialize)]
    struct Edge {
        namespace: String,
        input_namespace: String,
    }
    const EDGES: &str = "select distinct input_namespace, namespace from lineage where input_namespace != namespace";
    let edges: Vec<Edge> = state.catalog.rows(EDGES, &RowFilter::All).await?;
    let mut connected = BTreeSet::from([namespace.to_owned()]);
    // Follow any edge that has exactly one end in the set, until there is none.
    while let Some(edge) =
        edges.iter().find(|edge| connected.contains(&edge.namespace) != connected.contains(&edge.input_namespace))
    {
        connected.extend([edge.namespace.clone(), edge.input_namespace.clone()]);
    }
    Ok(connected)
}

/// Marks the versions in `lineage` whose datasets have been deleted. A dataset that the caller may not get is left
/// unmarked. A version without a namespace belongs to `own_namespace`.
async fn mark_deleted(
    objects: &Objects,
    caller: &Extensions,
    own_namespace: &str,
    lineage: &mut Lineage,
) -> Result<(), ApiError> {
    // Caches the answer by dataset uid. A dataset of the same name with another uid means that this one was deleted.
    let mut deleted_by_uid = BTreeMap::new();
    for id in versions_in(lineage).collect::<Vec<_>>() {
        let namespace = if id.namespace.is_empty() { own_namespace } else { &id.namespace };
        if !deleted_by_uid.contains_key(&id.uid) && may_get::<Dataset>(caller, namespace, &id.dataset) {
            let current_dataset = objects.get::<Dataset>(namespace, &id.dataset, Consistency::Stale).await?;
            deleted_by_uid
                .insert(id.uid.clone(), current_dataset.is_none_or(|stored| stored.object.metadata.uid != id.uid));
        }
        id.deleted = deleted_by_uid.get(&id.uid) == Some(&true);
    }
    Ok(())
}

fn may_get<R: Resource>(caller: &Extensions, namespace: &str, name: &str) -> bool {
    allowed(caller, Verb::Get, object_target(&R::INFO, namespace, name), None).is_ok()
}

/// Visits the objects of a namespace that the caller may get. To save time, an object whose JSON contains none of the
/// `fields` is skipped without being decoded. Each visited object counts with its stored size against the request's
/// memory.
async fn visit<R: Resource>(
    state: &RoutesState,
    caller: &Extensions,
    namespace: &str,
    fields: &[&str],
    mut visit: impl FnMut(&R) + Send,
) -> Result<(), ApiError> {
    state.allowance.check_time()?;
    let objects = &state.objects;
    let mut reserved: Result<(), OverBudget> = Ok(());
    let prefix = R::INFO.key(namespace, "");
    let may_get = |name: &str| may_get::<R>(caller, namespace, name);
    let has_field =
        |value: &[u8]| str::from_utf8(value).is_ok_and(|text| fields.iter().any(|field| text.contains(field)));
    visit_all(&*objects.store, &prefix, Consistency::Stale, |page| {
        let candidates =
            page.iter().filter(|kv| has_field(&kv.value) && kv.key.strip_prefix(&prefix).is_some_and(may_get));
        for kv in candidates {
            reserved = reserved.clone().and_then(|()| state.allowance.keep(kv.value.len()));
            if reserved.is_ok()
                && let Ok(stored) = objects.decode::<R>(kv)
            {
                visit(&stored.object);
            }
        }
    })
    .await?;
    reserved.map_err(ApiError::from)
}
