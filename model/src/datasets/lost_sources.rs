//! ③ Which datasets lose their sources with a cluster or a cloud, and which copy can replace each source.

use std::collections::BTreeMap;

use fluvial_kinds::answers::cutover_plan::{LostSource, Successor};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::fleet::site::Site;

use crate::endpoint::mount_endpoints;
use crate::protocol::desired::Endpoint;
use crate::routing::sites;

/// The cluster or the cloud that was lost, by name.
#[derive(Debug, Clone, Copy)]
pub enum Place<'a> {
    Cluster(&'a str),
    Cloud(&'a str),
}

/// Finds the datasets that have a source in one lost cluster or cloud.
pub struct Search<'a> {
    place: Place<'a>,
    clusters: &'a BTreeMap<String, Cluster>,
    /// The servers that Storages name, each with its site (cluster, cloud and region). A provider's default endpoint is
    /// left out, because it has no particular site.
    servers: Vec<(Endpoint, Site)>,
}

impl<'a> Search<'a> {
    /// Prepares a search for `place`, by noting the site of each server that a Storage names.
    pub fn new(place: Place<'a>, clusters: &'a BTreeMap<String, Cluster>, storages: &[Storage]) -> Self {
        let server = |storage: &Storage| {
            let endpoint = sites::endpoint_of(storage).filter(|endpoint| !endpoint.server().is_empty())?;
            Some((
                endpoint,
                sites::of_storage(storage).unwrap_or_default().or(&Site::of_cluster(&storage.spec.cluster)),
            ))
        };
        Self { place, clusters, servers: storages.iter().filter_map(server).collect() }
    }

    /// If a dataset has a source in the lost cluster or cloud, returns the dataset with the best copy to replace that
    /// source, if any. `only_storage` restricts the replacement to one Storage.
    ///
    /// A folder, or an unreadable source whose cluster is unknown, counts as being in the cluster that last listed it.
    pub fn plan(&self, dataset: &Dataset, only_storage: Option<&str>) -> Option<LostSource> {
        let status = dataset.status.as_ref()?;
        let sources = mount_endpoints(dataset);
        let mut source_sites: Vec<Site> = status.source_sites.values().cloned().collect();
        let source_servers = self
            .servers
            .iter()
            .filter(|(server, _)| sources.iter().any(|source| sites::is_same_server(source, server)));
        source_sites.extend(source_servers.map(|(_, site)| site.clone()));
        let is_folder = sources.iter().any(|source| source.uri.is_local());
        if is_folder || (status.source_problem().is_some() && source_sites.iter().all(|site| site.cluster.is_empty())) {
            source_sites.extend(status.source_cluster.as_deref().map(Site::of_cluster));
        }
        let is_in_lost_place = |site: &Site| match self.place {
            Place::Cluster(cluster) => site.cluster == cluster,
            Place::Cloud(cloud) => site.labelled(self.clusters).is_in(cloud),
        };
        if !source_sites.iter().any(is_in_lost_place) {
            return None;
        }
        let best_successor =
            dataset.successors().into_iter().find(|(copy, _)| only_storage.is_none_or(|name| name == copy.storage));
        Some(LostSource {
            namespace: dataset.metadata.namespace.clone(),
            dataset: dataset.metadata.name.clone(),
            last_known: status.version,
            successor: best_successor.map(|(copy, version)| Successor {
                storage: copy.storage.clone(),
                version: version.number,
                time: version.time,
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::resource::Resource as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_source_is_lost_with_its_folders_cluster_or_with_the_storages_on_its_server() {
        let storages = [json!({ "endpoint": "http://east:9000" }), json!({})].map(|options| {
            let spec = json!({ "uri": "s3://copies", "cluster": "east", "options": options });
            Storage::from_value(&json!({ "spec": spec })).unwrap()
        });
        let clusters = BTreeMap::new();
        let search = Search::new(Place::Cluster("east"), &clusters, &storages);
        for (uri, options, lister, is_lost) in [
            ("s3://raw", json!({ "endpoint": "http://east:9000/" }), "west", true),
            ("s3://raw", json!({ "endpoint": "http://west:9000" }), "east", false),
            ("s3://raw", json!({}), "east", false),
            ("file:///data", json!({}), "east", true),
            ("file:///data", json!({}), "west", false),
        ] {
            let spec = json!({ "mounts": [{ "mountPoint": uri, "path": "/", "options": options }] });
            let dataset = Dataset::from_value(&json!({ "spec": spec, "status": { "sourceCluster": lister } })).unwrap();
            assert_eq!(search.plan(&dataset, None).is_some(), is_lost, "{uri} {options} {lister}");
        }
    }
}
