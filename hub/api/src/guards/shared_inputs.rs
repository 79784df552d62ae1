//! ① Admits a job or a flow that reads datasets of other namespaces, and records those datasets in it.
//!
//! Only a new object is checked, because what a job or a flow runs and reads cannot be changed.
//!
//! Invariant: the right is checked before the dataset is looked up, so a refusal does not reveal whether it exists.

use fluvial_hub_core::access::{Verb, authorize};
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_hub_core::stored;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::meta::SHARED_INPUTS;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_kinds::tenancy::shared_inputs::{self, SharedInputs};
use fluvial_raft::store::Consistency;
use http::Extensions;
use serde_json::{Value, json};

use super::creator::annotate;
use crate::request::checks::caller;

/// Records in an annotation which datasets of other namespaces a new object reads. If the client has sent that
/// annotation, it is replaced or removed.
///
/// # Errors
/// 403 if the caller may not read the files of one of the datasets. 404 if they may, but it does not exist.
pub(crate) async fn record(
    objects: &Objects,
    extensions: &Extensions,
    info: &KindInfo,
    object: &mut Value,
) -> Result<(), ApiError> {
    let input_datasets = shared_inputs::named(info.kind, object);
    if input_datasets.is_empty() {
        annotate(object, SHARED_INPUTS, None);
        return Ok(());
    }
    let (caller, rights) = caller(extensions);
    let user_info = caller.user_info().ok_or(ApiError::Unauthorized)?;
    let mut record = SharedInputs { groups: user_info.groups.to_vec(), ..SharedInputs::default() };
    for (namespace, name) in &input_datasets {
        let key = format!("{namespace}/{name}");
        if let Err(denied) = authorize(&rights, &caller, Verb::Get, shared_inputs::files(namespace, name)) {
            let message = format!(
                "the job may not read dataset {key}: {denied}; if the dataset exists, an admin of its namespace can run \
                 `fluvial dataset share {name} -n {namespace} --with {}`",
                user_info.user
            );
            let subject = Some(Subject::new(info, stored::meta(object, "name")));
            return Err(ApiError::Forbidden { subject, message });
        }
        let dataset = objects.get::<Dataset>(namespace, name, Consistency::Linearizable).await?;
        let dataset = dataset.ok_or_else(|| ApiError::NotFound(Subject::new(&Dataset::INFO, &key)))?;
        record.datasets.insert(key, dataset.object.metadata.uid);
    }
    annotate(object, SHARED_INPUTS, Some(&json!(record).to_string()));
    Ok(())
}
