//! ① Resolves the dataset, version and path that a request names.
//!
//! Invariant: knowing a root grants nothing. All datasets share one block store, so a root is resolved only through a
//! dataset that has that version.

use std::collections::BTreeMap;

use axum::http::Extensions;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_hub_api::allowed;
use fluvial_hub_core::access::{Verb, dataset_target};
use fluvial_hub_core::objects::{Objects, visit_all};
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_kinds::kinds::data::dataset::{Dataset, reference};
use fluvial_kinds::resource::Resource;
use fluvial_raft::store::Consistency;

use crate::reads::resolve;

/// Indexes objects by name. Of two with the same name, the later one stays.
pub(crate) fn by_name<R: Resource>(objects: impl IntoIterator<Item = R>) -> BTreeMap<String, R> {
    objects.into_iter().map(|object| (object.meta().name.clone(), object)).collect()
}

pub(crate) fn subject(name: &str) -> Subject {
    Subject::new(&Dataset::INFO, name)
}

pub(crate) async fn dataset(objects: &Objects, namespace: &str, name: &str) -> Result<Dataset, ApiError> {
    Ok(objects.require::<Dataset>(namespace, name, Consistency::Linearizable).await?.object)
}

/// If a reference is a time, replaces it by the number of the version that was current then. A read could choose only
/// among the versions whose files are still stored, but a listing needs only the manifest.
pub(crate) fn for_listing(dataset: &Dataset, reference: Option<&str>) -> Result<Option<String>, ApiError> {
    let now = jiff::Timestamp::now();
    match dataset.status.as_ref().zip(reference) {
        Some((status, reference)) if reference::time(reference, now).is_some() => {
            let version = status.resolve_listing(reference, now);
            let version =
                version.map_err(|why| ApiError::NoSuchVersion { dataset: dataset.metadata.name.clone(), why })?;
            Ok(Some(version.number.to_string()))
        }
        _ => Ok(reference.map(str::to_owned)),
    }
}

/// Resolves one side of a diff. `reference` may name a version of the dataset, or the root of a version of another
/// dataset in the same namespace that the caller may also compare.
pub(crate) async fn comparable_version(
    objects: &Objects,
    dataset: &Dataset,
    reference: Option<&str>,
    caller: &Extensions,
) -> Result<Root, ApiError> {
    let own_version = resolve(objects, dataset, for_listing(dataset, reference)?.as_deref()).await;
    let root_text = reference.unwrap_or_default();
    // Search the other datasets only if this one lacks the version, and `reference` is a root hash.
    let (Err(ApiError::NoSuchVersion { .. }), Ok(foreign_root)) = (&own_version, root_text.parse()) else {
        return own_version;
    };
    let namespace = dataset.metadata.namespace.as_str();
    let may_compare = |name: &str| {
        let target = |subresource| dataset_target(namespace, name, subresource);
        ["diff", "tree"].into_iter().any(|subresource| allowed(caller, Verb::Get, target(subresource), None).is_ok())
    };
    let prefix = Dataset::INFO.key(namespace, "");
    let mut is_in_other_dataset = false;
    visit_all(&*objects.store, &prefix, Consistency::Stale, |page| {
        let permitted_datasets = page.iter().filter(|kv| kv.key.strip_prefix(&prefix).is_some_and(may_compare));
        let mut statuses = permitted_datasets.filter_map(|kv| objects.decode::<Dataset>(kv).ok()?.object.status);
        is_in_other_dataset = is_in_other_dataset || statuses.any(|status| status.has_root(root_text));
    })
    .await?;
    if is_in_other_dataset { Ok(foreign_root) } else { own_version }
}

/// Parses a path in a dataset. Leading and trailing slashes are ignored, and an empty path is the dataset's top
/// directory.
pub(crate) fn path(text: Option<&str>) -> Result<RelativePath, ApiError> {
    match text.unwrap_or_default().trim_matches('/') {
        "" => Ok(RelativePath::root()),
        text => RelativePath::parse(text).map_err(|error| ApiError::BadRequest(format!("path: {error}"))),
    }
}
