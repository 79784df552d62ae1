//! ③ Finds the site (cluster, cloud and region) of a store: from what its owner declares, from a Storage that contains
//! it, or from its address.

use std::collections::BTreeMap;

use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::fleet::site::Site;
use fluvial_kinds::uri::Uri;

use crate::protocol::desired::Endpoint;
use crate::routing::route::{self, Source};

/// The cloud and region that follow from an endpoint's URI and options.
fn of_address(endpoint: &Endpoint) -> Site {
    Site::of_address(&endpoint.uri, &endpoint.options, endpoint.secrets.contains_key("endpoint"))
}

/// The endpoint of a Storage's top directory. `None` if its URI is invalid.
pub(crate) fn endpoint_of(storage: &Storage) -> Option<Endpoint> {
    Some(route::storage_endpoint(storage, Uri::parse(&storage.spec.uri).ok()?))
}

/// The cloud and region that a Storage declares, or that follow from its address.
pub fn of_storage(storage: &Storage) -> Option<Site> {
    let site = Site::in_cloud(&storage.spec.cloud, &storage.spec.region).or(&of_address(&endpoint_of(storage)?));
    (site != Site::default()).then_some(site)
}

/// Computes `status.sourceSites`, which maps the path of each remote source in the dataset to its site. Sources with an
/// unknown site are left out.
pub(crate) fn of_sources(
    dataset: &Dataset,
    storages: &BTreeMap<String, Storage>,
    clusters: &BTreeMap<String, Cluster>,
) -> BTreeMap<String, Site> {
    let sites = Sites::new(dataset, storages, clusters);
    let remote = sites.declared.iter().map(|(source, _)| source).filter(|source| !source.uri.is_local());
    remote
        .map(|source| (format!("/{}", source.path), sites.of(source, "")))
        .filter(|(_, site)| site.is_known())
        .collect()
}

/// Computes `status.sourceStorage`: the name of the innermost Storage around each source, if that is the same for all.
/// A folder lies only in a Storage of `cluster`, which scans it.
pub(crate) fn storage_of_sources(
    dataset: &Dataset,
    cluster: &str,
    storages: &BTreeMap<String, Storage>,
    clusters: &BTreeMap<String, Cluster>,
) -> Option<String> {
    let sites = Sites::new(dataset, storages, clusters);
    let mut names = sites.declared.iter().map(|(source, _)| {
        let storage = sites.storage_around(source, cluster)?;
        (!source.uri.is_local() || storage.spec.cluster == cluster).then_some(&storage.metadata.name)
    });
    let first = names.next()??;
    names.all(|name| name == Some(first)).then(|| first.clone())
}

/// Whether two endpoints are on the same server. The account is compared too, because Azure names containers within an
/// account.
pub(crate) fn is_same_server(one: &Endpoint, other: &Endpoint) -> bool {
    one.uri.scheme() == other.uri.scheme()
        && one.server().trim_end_matches('/') == other.server().trim_end_matches('/')
        && one.options.get("account_name") == other.options.get("account_name")
        && ["endpoint", "connection_string"].iter().all(|key| one.secrets.get(*key) == other.secrets.get(*key))
}

/// Whether `inner` lies within `outer` on the same server.
fn contains(outer: &Endpoint, inner: &Endpoint) -> bool {
    outer.uri.contains(&inner.uri) && is_same_server(outer, inner)
}

/// Locates the sources and copies of one dataset.
pub(crate) struct Sites<'a> {
    pub(crate) storages: &'a BTreeMap<String, Storage>,
    pub(crate) clusters: &'a BTreeMap<String, Cluster>,
    /// The locations that are not Storages, each with the site that its spec declares.
    pub(crate) declared: Vec<(Endpoint, Site)>,
}

impl<'a> Sites<'a> {
    /// Prepares to look up sites, by collecting the cloud and region that each of the dataset's sources declares.
    pub(crate) fn new(
        dataset: &Dataset,
        storages: &'a BTreeMap<String, Storage>,
        clusters: &'a BTreeMap<String, Cluster>,
    ) -> Self {
        let sites =
            dataset.readable_sources().into_iter().map(|(mount, _)| Site::in_cloud(&mount.cloud, &mount.region));
        Self { storages, clusters, declared: route::mount_endpoints(dataset).into_iter().zip(sites).collect() }
    }

    /// The site of a cluster's agent, with the cloud and region from the cluster's labels.
    pub(crate) fn of_agent(&self, cluster: &str) -> Site {
        Site::of_cluster(cluster).labelled(self.clusters)
    }

    /// The innermost Storage that contains an endpoint. Among equal Storages, one in `cluster` is preferred.
    pub(crate) fn storage_around(&self, endpoint: &Endpoint, cluster: &str) -> Option<&'a Storage> {
        let in_bucket = self.storages.values().filter(|storage| storage.spec.uri.contains(endpoint.uri.authority()));
        let around = in_bucket.filter(|storage| endpoint_of(storage).is_some_and(|outer| contains(&outer, endpoint)));
        around.max_by_key(|storage| (storage.spec.uri.len(), storage.spec.cluster == cluster))
    }

    /// The site of an endpoint. `cluster` is the cluster that has the endpoint on its disks or, for a remote store, the
    /// cluster that scans it.
    pub(crate) fn of(&self, endpoint: &Endpoint, cluster: &str) -> Site {
        if endpoint.uri.is_local() {
            return self.of_agent(cluster);
        }
        let storage = self.storage_around(endpoint, cluster);
        let declared = self.declared.iter().filter(|(outer, _)| contains(outer, endpoint));
        let declared = declared.max_by_key(|(outer, _)| outer.uri.path().len()).map(|(_, site)| site.clone());
        // The Storage's site comes first, because an administrator's declaration takes precedence over a user's.
        let statements = [
            storage.and_then(of_storage),
            declared,
            Some(of_address(endpoint)),
            storage.map(|storage| self.of_agent(&storage.spec.cluster)),
        ];
        // Each field comes from the first statement that has it. An unknown site is assumed to be that of `cluster`.
        let site = statements.iter().flatten().fold(Site::default(), Site::or);
        if site.is_known() { site } else { Site { assumed: true, ..self.of_agent(cluster) } }
    }

    /// The site of each endpoint of a source.
    pub(crate) fn of_source(&self, source: &Source) -> Vec<Site> {
        source
            .endpoints
            .iter()
            .map(|endpoint| self.of(endpoint, source.cluster.as_deref().unwrap_or_default()))
            .collect()
    }

    /// The site of a target. A target that is not a Storage in the catalog has an empty name, and `executor` counts as
    /// the cluster that scans it.
    pub(crate) fn of_target(&self, target: &Storage, executor: &str) -> Site {
        match endpoint_of(target) {
            Some(endpoint) if target.metadata.name.is_empty() => self.of(&endpoint, executor),
            Some(endpoint) if endpoint.uri.is_local() => self.of_agent(&target.spec.cluster),
            _ => of_storage(target).unwrap_or_default().or(&self.of_agent(&target.spec.cluster)),
        }
    }
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::resource::Resource as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn sources_lie_in_a_storage_only_on_its_server_or_cluster() {
        let storages =
            [("lake", "s3://lake"), ("cold", "s3://lake/cold"), ("disk", "file:///srv")].map(|(name, uri)| {
                let storage = json!({ "metadata": { "name": name }, "spec": { "uri": uri, "cluster": "a" } });
                (name.to_owned(), Storage::from_value(&storage).unwrap())
            });
        let storages = BTreeMap::from(storages);
        let at = |uri: &str| json!({ "mountPoint": uri });
        let elsewhere = json!({ "mountPoint": "s3://lake/x", "options": { "endpoint": "https://example.org" } });
        for (sources, cluster, expected) in [
            (json!([at("s3://lake/x"), at("s3://lake/colder")]), "b", Some("lake")),
            (json!([at("s3://lake/cold/x")]), "b", Some("cold")),
            (json!([at("s3://lake/x"), at("s3://other/x")]), "a", None),
            (json!([elsewhere]), "a", None),
            (json!([at("file:///srv/x")]), "a", Some("disk")),
            (json!([at("file:///srv/x")]), "b", None),
        ] {
            let dataset = Dataset::from_value(&json!({ "spec": { "mounts": sources } })).unwrap();
            let found = storage_of_sources(&dataset, cluster, &storages, &BTreeMap::new());
            assert_eq!(found.as_deref(), expected, "{sources} in {cluster}");
        }
    }
}
