//! Applies a namespace's AccessGrants to direct requests, such as reads. The planner applies them to assignments.

use std::collections::BTreeMap;

use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_model::protocol::desired::Endpoint;
use fluvial_model::tenancy::residency::Boundary;

use super::loans::clusters;

/// Which agents may read and write a dataset for a client.
pub struct Permit {
    grants: Grants,
    /// All clusters, by name. Left empty while the AccessGrant `open` allows everything.
    clusters: BTreeMap<String, Cluster>,
    dataset: Box<Dataset>,
}

impl Permit {
    /// Reads the grants that apply to the dataset.
    pub async fn of(objects: &Objects, dataset: &Dataset) -> Result<Self, ApiError> {
        let grants = fluvial_hub_core::grants::load(objects).await?;
        let all = if grants.is_open() { Vec::new() } else { clusters(objects, false).await? };
        let clusters = all.into_iter().map(|cluster| (cluster.metadata.name.clone(), cluster)).collect();
        Ok(Self { grants, clusters, dataset: Box::new(dataset.clone()) })
    }

    /// Returns the limits that the AccessGrants set for the dataset's namespace.
    fn boundary(&self) -> Boundary<'_> {
        Boundary::of(&self.grants, &self.clusters, &self.dataset.metadata)
    }

    /// The endpoints, restricted to what the grants allow the agent of `cluster`.
    ///
    /// # Errors
    /// 403 if the namespace is not granted the cluster, or a folder that an endpoint names there.
    pub fn confine(&self, cluster: &str, endpoints: &[Endpoint]) -> Result<Vec<Endpoint>, ApiError> {
        let confined = self.boundary().for_request(&self.dataset, cluster, endpoints);
        confined.map_err(|message| ApiError::Forbidden { subject: None, message })
    }

    /// The reason why the grants forbid writing to the dataset, if they do.
    pub fn write_refusal(&self) -> Option<String> {
        self.boundary().scope.write_refusal(&self.dataset)
    }
}
