//! The sources of a dataset, and the secrets needed to read them.

use std::collections::HashMap;

use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::status::ApiError;
use fluvial_model::desired::Endpoint;
use fluvial_model::kinds::{Dataset, Storage};
use fluvial_model::manifest::Root;
use fluvial_model::reads;
use fluvial_model::route::Source;
use fluvial_raft::Consistency;

/// The sources that hold a version.
pub(super) async fn sources(objects: &Objects, dataset: &Dataset, root: Root) -> Result<Vec<Source>, ApiError> {
    let storages = objects.list::<Storage>(Consistency::Stale).await?;
    let storages = storages.into_iter().map(|stored| (stored.object.metadata.name.clone(), stored.object)).collect();
    Ok(reads::sources(dataset, &storages, root))
}

/// The values of the hub's Secrets that the endpoints refer to.
pub async fn secrets(objects: &Objects, endpoints: &[Endpoint]) -> Result<HashMap<String, String>, ApiError> {
    let mut values = HashMap::new();
    for reference in endpoints.iter().flat_map(Endpoint::hub_secrets) {
        let value = objects.secret_value(&reference.namespace, &reference.name, &reference.key).await?;
        if let Some(value) = value {
            values.insert(Endpoint::secret_id(reference), value);
        }
    }
    Ok(values)
}
