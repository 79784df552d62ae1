//! ① Mounts of one shared dataset, for users who may not mount the other datasets of its namespace.
//!
//! RBAC cannot limit `create` by a field of the object. A share therefore uses a rule on `datasetmounts` with the
//! resource name `dataset:NAME`, which no real mount can have. That rule stands for the caller's own read-only mounts
//! of the dataset, which must be named `NAME-SUFFIX`.

use axum::body::Body;
use fluvial_hub_core::access::{Verb, authorize, object_target};
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::path::{Part, Target};
use fluvial_hub_core::shares::{MOUNTED_BY, MOUNTED_BY_GROUPS};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::access::UserInfo;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::Consistency;
use http::request::Parts;
use serde_json::{Value, json};

use crate::request::checks::caller;
use crate::request::{body, negotiate};

/// Checks whether a dataset share lets the caller create, get or delete a mount although the ordinary rules deny it.
///
/// Returns the body with which to process the request, or `None` if the request stays denied.
pub(crate) async fn admit(
    objects: &Objects,
    parts: &Parts,
    target: &Target,
    verb: Verb,
    request_body: Body,
) -> Result<Option<Body>, ApiError> {
    let info = &DatasetMount::INFO;
    let namespace = target.namespace_text();
    let (caller, rights) = caller(&parts.extensions);
    let is_mount = target.kind.info.kind == info.kind && target.part == Part::Whole;
    if !is_mount {
        return Ok(None);
    }
    let Some(UserInfo { user, groups }) = caller.user_info() else { return Ok(None) };
    // Returns the dataset of a mount named `DATASET-SUFFIX`, if that dataset is shared with the caller.
    let shared_dataset = |mount: &str| {
        let (dataset, _) = mount.rsplit_once('-')?;
        let name = &format!("dataset:{dataset}");
        authorize(&rights, &caller, verb, object_target(info, namespace, name)).is_ok().then(|| dataset.to_owned())
    };
    match (verb, target.name.as_deref()) {
        (Verb::Create, None) if negotiate::content_type(&parts.headers) == "application/json" => {
            let Ok(bytes) = body::read(request_body).await else { return Ok(None) };
            let object: Value = serde_json::from_slice(&bytes).unwrap_or_default();
            let Ok(DatasetMount { metadata, spec, .. }) = DatasetMount::from_value(&object) else { return Ok(None) };
            if !spec.read_only || shared_dataset(&metadata.name).as_ref() != Some(&spec.dataset) {
                return Ok(None);
            }
            let dataset = objects.get::<Dataset>(namespace, &spec.dataset, Consistency::Linearizable).await?;
            let Some(dataset) = dataset else { return Ok(None) };
            // Build a new mount from the checked fields only, so that the guest cannot set finalizers or other owners.
            let mut mount = DatasetMount::new(namespace, &metadata.name, spec);
            // The mount is deleted with the dataset, because a later dataset of the same name is not shared.
            mount.metadata.owner_references = vec![dataset.object.as_owner()];
            mount.metadata.annotations.insert(MOUNTED_BY.to_owned(), user.to_owned());
            mount.metadata.annotations.insert(MOUNTED_BY_GROUPS.to_owned(), json!(groups).to_string());
            Ok(Some(Body::from(json!(mount).to_string())))
        }
        (Verb::Get | Verb::Delete, Some(name)) if shared_dataset(name).is_some() => {
            // A guest may get or delete only their own mount. A missing mount passes, so that they receive a 404.
            let stored_mount = objects.get::<DatasetMount>(namespace, name, Consistency::Linearizable).await?;
            let is_own = |mount: DatasetMount| {
                mount.metadata.annotations.get(MOUNTED_BY).is_some_and(|mounted_by| mounted_by == user)
            };
            Ok(stored_mount.is_none_or(|stored| is_own(stored.object)).then_some(request_body))
        }
        _ => Ok(None),
    }
}
