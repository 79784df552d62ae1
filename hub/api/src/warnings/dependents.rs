//! ① Tells a dry run of a deletion what depends on the object: a dataset's tags, restore points, caches and mounts,
//! or the datasets, rules and followers that use a Storage.
//!
//! Invariant: an object that the caller may not list is counted, but not named.

use std::collections::BTreeSet;

use fluvial_base::helpers::quoting::sql_literal;
use fluvial_base::helpers::text::{count, printable};
use fluvial_base::store::KeyValue;
use fluvial_hub_core::access::{Verb, object_target};
use fluvial_hub_core::admission::is;
use fluvial_hub_core::objects::visit_all;
use fluvial_hub_core::status::ApiError;
use fluvial_hub_core::stored;
use fluvial_kinds::kinds::data::copyrule::{CopyRule, FOR_RULE};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_raft::store::Consistency;
use http::Extensions;
use serde::Deserialize;
use serde_json::Value;

use crate::catalog::row_filter::RowFilter;
use crate::request::checks::allowed;
use crate::state::ApiState;

/// The most items that a warning names, because clients limit the size of headers.
const MAX_NAMED: usize = 10;

/// An object that uses a Storage or a dataset.
#[derive(Deserialize)]
struct Dependent {
    namespace: String,
    name: String,
    /// How many objects of its kind use it.
    total: usize,
}

/// The warnings about what depends on `object`, which is of the kind `info`.
pub(crate) async fn of(state: &ApiState, extensions: &Extensions, info: &KindInfo, object: &Value) -> Vec<String> {
    if is::<Dataset>(info) {
        let mut warnings = of_dataset(&Vec::<Version>::deserialize(&object["status"]["versions"]).unwrap_or_default());
        let mounts = of_mounts(state, extensions, object).await;
        warnings.extend(mounts.unwrap_or_else(|error| Some(format!("its mounts could not be listed: {error}"))));
        warnings
    } else if is::<Storage>(info) {
        let warnings = of_storage(state, extensions, stored::meta(object, "name")).await;
        // A busy catalog must not block the deletion.
        warnings.unwrap_or_else(|error| vec![format!("what uses the Storage could not be listed: {error}")])
    } else {
        Vec::new()
    }
}

/// The first few of `names`, and how many of `total` that leaves out.
fn abridge<'a>(names: impl Iterator<Item = &'a String>, total: usize) -> String {
    let mut shown: Vec<String> = names.take(MAX_NAMED).cloned().collect();
    if shown.len() < total {
        shown.push(format!("{} not shown", total - shown.len()));
    }
    shown.join(", ")
}

fn of_dataset(versions: &[Version]) -> Vec<String> {
    let tags: BTreeSet<&String> = versions.iter().flat_map(|version| &version.tags).collect();
    let clusters: BTreeSet<&String> = versions.iter().flat_map(|version| &version.cached_in).collect();
    let points = versions.iter().filter_map(|version| version.restore_point);
    let points = points.filter(|point| point.superseded_time.is_some()).count() as u64;
    let list = |names: &BTreeSet<&String>| abridge(names.iter().copied(), names.len());
    let warnings = [
        (!tags.is_empty()).then(|| format!("its tags are deleted: {}", list(&tags))),
        (points > 0)
            .then(|| format!("{} can no longer be read through it", count(points, "restore point", "restore points"))),
        (!clusters.is_empty()).then(|| format!("its caches are freed in: {}", list(&clusters))),
    ];
    warnings.into_iter().flatten().collect()
}

async fn of_mounts(state: &ApiState, extensions: &Extensions, dataset: &Value) -> Result<Option<String>, ApiError> {
    let namespace = stored::meta(dataset, "namespace");
    let select = format!(
        "select namespace, cluster || ':' || directory as name from mounts where namespace = {} and dataset = {}",
        sql_literal(namespace),
        sql_literal(stored::meta(dataset, "name"))
    );
    let mounts = first_rows(state, &select).await?;
    let may_list = allowed(extensions, Verb::List, object_target(&DatasetMount::INFO, namespace, ""), None).is_ok();
    let places: Vec<String> = mounts.iter().filter(|_| may_list).map(|mount| printable(&mount.name)).collect();
    Ok(mounts.first().map(|first| format!("its mounts stop working: {}", abridge(places.iter(), first.total))))
}

async fn of_storage(state: &ApiState, extensions: &Extensions, storage: &str) -> Result<Vec<String>, ApiError> {
    let literal = sql_literal(storage);
    let datasets = format!("select distinct namespace, dataset as name from homes where storage = {literal}");
    let rules = format!(
        "select distinct r.namespace as namespace, r.name as name from copies c \
         join copy_rules r on r.namespace = c.namespace and r.name = c.rule where c.storage = {literal}"
    );
    let groups = [
        (Dataset::INFO, "these datasets no longer have a copy in it", first_rows(state, &datasets).await?),
        (CopyRule::INFO, "these rules need another Storage for their copies", first_rows(state, &rules).await?),
        (DataMigrate::INFO, "these followers can no longer write to it", followers(state, storage).await?),
    ];
    let mut warnings = Vec::new();
    for (info, effect, dependents) in &groups {
        let Some(first) = dependents.first() else { continue };
        let may_list =
            |one: &&Dependent| allowed(extensions, Verb::List, object_target(info, &one.namespace, ""), None).is_ok();
        let visible = dependents.iter().filter(may_list).take(MAX_NAMED);
        let names: Vec<String> = visible.map(|one| format!("{}/{}", one.namespace, one.name)).collect();
        warnings.push(format!("{effect}: {}", abridge(names.iter(), first.total)));
    }
    Ok(warnings)
}

/// The first rows of a query with the columns `namespace` and `name`.
async fn first_rows(state: &ApiState, select: &str) -> Result<Vec<Dependent>, ApiError> {
    let sql = format!(
        "with used as ({select}) select namespace, name, (select count(*) from used) as total from used \
         order by namespace, name limit 1000"
    );
    state.catalog.rows(&sql, &RowFilter::All).await
}

/// The followers that users have started, and that still write to `storage`.
async fn followers(state: &ApiState, storage: &str) -> Result<Vec<Dependent>, ApiError> {
    let mut found: Vec<(String, String)> = Vec::new();
    // Search the JSON text first, because most migrations are no followers.
    let may_follow = |item: &&KeyValue| std::str::from_utf8(&item.value).is_ok_and(|json| json.contains("\"follow\""));
    let visit = |page: Vec<KeyValue>| {
        let objects = page.iter().filter(may_follow).filter_map(|kv| serde_json::from_slice::<Value>(&kv.value).ok());
        for object in objects.filter(|object| follows_into(object, storage)) {
            found.push((stored::meta(&object, "namespace").to_owned(), stored::meta(&object, "name").to_owned()));
        }
    };
    visit_all(&*state.objects.store, &DataMigrate::INFO.prefix(), Consistency::Stale, visit).await?;
    let total = found.len();
    Ok(found.into_iter().map(|(namespace, name)| Dependent { namespace, name, total }).collect())
}

fn follows_into(migration: &Value, storage: &str) -> bool {
    let spec = &migration["spec"];
    let mut targets = spec["to"]["storages"].as_array().into_iter().flatten().chain([&spec["to"]["storage"]]);
    let has_ended = OperationPhase::deserialize(&migration["status"]["phase"]).is_ok_and(OperationPhase::is_final);
    spec["follow"].is_object()
        && !has_ended
        && migration["metadata"]["annotations"][FOR_RULE].is_null()
        && targets.any(|target| target["name"] == storage)
}
