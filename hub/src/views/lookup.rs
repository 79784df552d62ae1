//! ① Resolves the dataset, version and path that a request names.

use fluvial_model::kinds::Dataset;
use fluvial_model::manifest::{RelativePath, Root};
use fluvial_model::names::printable;
use fluvial_model::resource::Resource as _;
use fluvial_raft::Consistency;

use crate::objects::Objects;
use crate::status::{ApiError, Subject};

pub(super) fn subject(name: &str) -> Subject {
    Subject::new(&Dataset::INFO, name)
}

pub(super) async fn dataset(objects: &Objects, namespace: &str, name: &str) -> Result<Dataset, ApiError> {
    let found = objects.get::<Dataset>(namespace, name, Consistency::Linearizable).await?;
    found.map(|stored| stored.object).ok_or_else(|| ApiError::NotFound(subject(name)))
}

/// The version that was asked for, or the dataset's current one.
pub(super) fn version(dataset: &Dataset, asked: Option<&str>) -> Result<Root, ApiError> {
    let current = || dataset.status.as_ref().and_then(|status| status.root.as_deref());
    match asked.filter(|text| !text.is_empty()).or_else(current) {
        Some(text) => {
            text.parse().map_err(|error| ApiError::BadRequest(format!("root \"{}\": {error}", printable(text))))
        }
        None => Err(ApiError::Unavailable {
            message: format!(
                "dataset \"{}\" has not been scanned yet: its contents are unknown",
                dataset.metadata.name
            ),
            retry_after_seconds: 1,
        }),
    }
}

/// A path of a dataset; slashes at its ends do not matter, and empty is the dataset itself.
pub(super) fn path(text: Option<&str>) -> Result<RelativePath, ApiError> {
    match text.unwrap_or_default().trim_matches('/') {
        "" => Ok(RelativePath::root()),
        text => RelativePath::parse(text).map_err(|error| ApiError::BadRequest(format!("path: {error}"))),
    }
}
