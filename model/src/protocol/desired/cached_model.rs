//! ④ What a cluster must know to give its pods a dataset as a model.

use std::collections::BTreeMap;

use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus, models};
use serde::{Deserialize, Serialize};

/// The model that a cached dataset holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct CachedModel {
    pub name: String,
    /// The commits of the cached versions that came from Hugging Face, by their roots.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub commits: BTreeMap<String, String>,
}

impl CachedModel {
    /// The model of a cache that holds the versions with these roots. `None` if the dataset is no model.
    pub(crate) fn of<'a>(
        dataset: &Dataset,
        status: &DatasetStatus,
        roots: impl Iterator<Item = &'a String>,
    ) -> Option<Self> {
        let name = models::name_of(&dataset.metadata, &dataset.spec.mounts)?;
        let commits = roots.filter_map(|root| Some((root.clone(), status.version_of(root)?.commit.clone()?)));
        Some(Self { name, commits: commits.collect() })
    }
}
