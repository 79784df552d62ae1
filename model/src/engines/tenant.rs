//! ③ An engine that does not authenticate its clients serves one namespace in each cluster, because whoever runs one
//! can reach the others.

use fluvial_kinds::kinds::fleet::cluster::Cluster;

use super::runtime::PROPRIETARY;
use super::{alluxio, vineyard};

/// The label of a cluster that names that namespace. Without it, the namespace is `default`.
pub const LABEL: &str = "fluvial.io/engine-namespace";

fn lacks_authentication(engine: &str) -> bool {
    [alluxio::ENGINE.name, vineyard::ENGINE.name].contains(&engine)
        || PROPRIETARY.iter().any(|(_, name)| *name == engine)
}

fn namespace_of(cluster: &Cluster) -> &str {
    cluster.metadata.labels.get(LABEL).map_or("default", String::as_str)
}

/// Why `engine` may not start for a dataset of `namespace` in a cluster; `None` if it may.
pub fn refusal(cluster: &Cluster, engine: &str, namespace: &str) -> Option<String> {
    let (name, served) = (&cluster.metadata.name, namespace_of(cluster));
    (lacks_authentication(engine) && served != namespace).then(|| {
        format!(
            "{engine} asks its clients for no key, so in cluster {name} it serves only the namespace {served}; an \
             administrator can change that with `fluvial cluster label {name} {LABEL}={namespace}`"
        )
    })
}

/// Whether a cluster has enabled an engine without authentication for another namespace than this one.
pub fn has_open_engines_of_others(cluster: &Cluster, namespace: &str) -> bool {
    let mut engines = cluster.status.iter().flat_map(|status| &status.engines);
    namespace_of(cluster) != namespace && engines.any(|engine| lacks_authentication(engine))
}
