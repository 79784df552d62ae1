//! ③ Keeps the sources of a dataset from being opened once its cluster no longer registers it.
//!
//! The name of a PersistentVolumeClaim, a cluster's Secret or a Service means something else in every cluster, even in
//! a new cluster with the old one's name. A sync from there would replace the copies with unrelated files.

use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::registration::{self, ORIGIN};

use crate::endpoint::{Endpoint, is_service_name, mount_endpoints};

/// Why no cluster may open the dataset's sources. `None` if they can be opened.
pub fn refusal(dataset: &Dataset) -> Option<String> {
    // A dataset that a cluster still registers, or that was cut over to a copy, is not affected.
    if registration::cluster_of(dataset).is_some() || dataset.cutover().is_some() {
        return None;
    }
    let Some(cluster) = registration::former_cluster_of(dataset) else {
        // No cluster has ever registered the dataset, so no agent can open a `pvc://` source.
        let claim = dataset.spec.mounts.iter().find(|mount| mount.mount_point.starts_with("pvc://"))?;
        return Some(format!(
            "{} can be read only for a Dataset in the claim's own cluster: give this dataset the annotation \
             {ORIGIN}=CLUSTER/NAME, and then apply the Dataset NAME in that cluster",
            claim.mount_point
        ));
    };
    let source = mount_endpoints(dataset).into_iter().find(depends_on_cluster)?;
    Some(format!(
        "{} belongs to cluster {cluster} (see the annotation {ORIGIN}), which no longer registers this dataset: apply \
         the Dataset there again, or cut over to a copy",
        source.uri
    ))
}

/// Whether a source has a meaning only in one cluster, because it names a PersistentVolumeClaim, a Secret or a Service
/// there.
fn depends_on_cluster(source: &Endpoint) -> bool {
    source.uri.is_claim()
        || source.secrets.values().any(|secret| !secret.cluster.is_empty())
        || is_service_name(source.server())
        || (!source.uri.is_object_store() && is_service_name(&source.uri.to_string()))
}
