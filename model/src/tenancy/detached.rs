//! ③ Keeps the sources of a dataset from being opened once its cluster no longer registers it.
//!
//! The name of a claim, of a cluster's Secret or of a Service means something else in every cluster, also in a new
//! cluster that has the old one's name. A sync from there would replace the dataset's copies with unrelated files.

use crate::endpoint::{Endpoint, is_service_name, mount_endpoints};
use crate::kinds::Dataset;
use crate::registration::{self, ORIGIN};

/// Why no cluster may open the dataset's sources. `None` if they can be opened.
pub fn refusal(dataset: &Dataset) -> Option<String> {
    if registration::cluster_of(dataset).is_some() || dataset.cutover().is_some() {
        return None;
    }
    let Some(cluster) = registration::former_cluster_of(dataset) else {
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

/// Whether a source has a meaning only in one cluster, because it names a claim, a Secret or a Service there.
fn depends_on_cluster(source: &Endpoint) -> bool {
    source.uri.is_claim()
        || source.secrets.values().any(|secret| !secret.cluster.is_empty())
        || is_service_name(source.server())
        || (!source.uri.is_object_store() && is_service_name(&source.uri.to_string()))
}
