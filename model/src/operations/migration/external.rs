//! ③ Exports to and imports from external locations (`externalStorage`). An export is complete and verified like any
//! copy, but does not become a copy. An import is written into the dataset's own source, which is then rescanned. The
//! agent never overwrites existing data.

use std::collections::BTreeMap;

use fluvial_kinds::kinds::data::dataset::{Cutover, Dataset, DatasetStatus};
use fluvial_kinds::kinds::data::storage::{Storage, StorageSpec};
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::fleet::site::Site;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, ExternalStorage};
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::kinds::parts::source::EncryptOption;
use fluvial_kinds::registration;
use fluvial_kinds::uri::Uri;

use crate::datasets::dataset_controller::rescan;
use crate::endpoint::{borrower, on_behalf_of, source_borrower};
use crate::protocol::desired::Endpoint;
use crate::routing::route::{self, NoRoute, Route, Source};
use crate::tenancy::residency::Scope;

/// The external endpoints of a migration.
pub fn ends(operation: &DataMigrate) -> impl Iterator<Item = Endpoint> {
    declared(operation).map(|(endpoint, _)| endpoint)
}

/// The external endpoints of a migration, each with the cloud and region that its spec declares.
pub(super) fn declared(operation: &DataMigrate) -> impl Iterator<Item = (Endpoint, Site)> {
    let ends = [&operation.spec.from.external_storage, &operation.spec.to.external_storage].into_iter().flatten();
    ends.filter_map(|outside| Some((endpoint(operation, outside)?, Site::in_cloud(&outside.cloud, &outside.region))))
}

/// The endpoint of an external location; `None` if its URI is invalid.
fn endpoint(operation: &DataMigrate, outside: &ExternalStorage) -> Option<Endpoint> {
    let storage = storage(operation, outside);
    Some(route::storage_endpoint(&storage, Uri::parse(&storage.spec.uri).ok()?))
}

/// Represents an external location as a synthetic Storage, for routing. It has a cluster only if the location is a
/// PersistentVolumeClaim.
fn storage(operation: &DataMigrate, outside: &ExternalStorage) -> Storage {
    let ExternalStorage { uri, cluster, options, .. } = outside.normalized();
    let encrypt_options = with_secrets_of(&operation.metadata.namespace, &outside.encrypt_options);
    let storage =
        Storage::new("", "", StorageSpec { uri, cluster, options, encrypt_options, ..StorageSpec::default() });
    on_behalf_of(&borrower(&operation.metadata, operation.dataset().unwrap_or_default().1), storage)
}

/// Forces all secret references into `namespace`, so that another namespace's Secrets cannot be used.
fn with_secrets_of(namespace: &str, options: &[EncryptOption]) -> Vec<EncryptOption> {
    let mut options = options.to_vec();
    for option in &mut options {
        namespace.clone_into(&mut option.value_from.secret_key_ref.namespace);
    }
    options
}

/// The external source of an import.
pub(super) fn source(operation: &DataMigrate) -> Option<Source> {
    let endpoints = vec![endpoint(operation, operation.spec.from.external_storage.as_ref()?)?];
    Some(Source { endpoints, what: "the location".to_owned(), ..Source::default() })
}

/// Builds a synthetic Storage for a target that is an external location or a path in the dataset's own sources. Returns
/// `None` if the target is a real Storage.
///
/// # Errors
/// The reason why the target is not writable.
pub(super) fn place(operation: &DataMigrate, dataset: &Dataset) -> Result<Option<Storage>, String> {
    if let Some(external_storage) = &operation.spec.to.external_storage {
        let mut target = storage(operation, external_storage);
        if external_storage.is_claim() && external_storage.cluster.is_empty() {
            registration::cluster_of(dataset).unwrap_or_default().clone_into(&mut target.spec.cluster);
        }
        return Ok(Some(target));
    }

    // The target is a path in the dataset. Refuse the datasets and paths that cannot be written.
    let Some(dataset_target) = &operation.spec.to.dataset else { return Ok(None) };
    if let Some(engine) = dataset.status.iter().flat_map(|status| &status.engines).find(|engine| engine.source) {
        return Err(format!(
            "a migration cannot write into {}: copy with a DataProcess or through a mount",
            engine.name
        ));
    }
    let path = dataset_target.path.trim_matches('/');
    let mut excluded_paths = dataset.cutover().into_iter().flat_map(Cutover::excluded_paths);
    if let Some(excluded_path) = excluded_paths.find(|excluded_path| below(path, excluded_path).is_some()) {
        return Err(format!(
            "/{excluded_path} is in the dataset's copy, but not part of the dataset; choose another path"
        ));
    }
    // The deepest mount that contains the path owns it.
    let mounts = dataset.readable_sources().into_iter();
    let containing_mounts =
        mounts.filter_map(|(mount, uri)| Some((below(path, mount.tree_path())?.to_owned(), mount, uri)));
    let Some((path_in_mount, mount, uri)) = containing_mounts.max_by_key(|(_, mount, _)| mount.tree_path().len())
    else {
        return Err(format!("no mount of the dataset contains the path /{path}"));
    };
    if mount.read_only || uri.is_read_only() {
        return Err(format!("{uri}, which contains the path /{path} of the dataset, is read-only"));
    }
    if let Some(why) = crate::tenancy::detached::refusal(dataset) {
        return Err(why);
    }

    // Describe the directory below that mount as a Storage, with the mount's options and keys.
    let parts = path_in_mount.split('/').filter(|part| !part.is_empty());
    let uri = parts.into_iter().try_fold(uri, |uri, part| uri.join(part)).map_err(|error| error.to_string())?;
    let source_cluster = dataset.status.as_ref().and_then(|status| status.source_cluster.clone());
    let spec = StorageSpec {
        cluster: if uri.is_local() { source_cluster.unwrap_or_default() } else { String::new() },
        uri: uri.to_string(),
        encrypt_options: match dataset.cutover() {
            Some(_) => mount.encrypt_options,
            None => with_secrets_of(&dataset.metadata.namespace, &mount.encrypt_options),
        },
        options: mount.options,
        ..StorageSpec::default()
    };
    Ok(Some(on_behalf_of(&source_borrower(&operation.metadata, dataset), Storage::new("", "", spec))))
}

/// Returns the rest of `path` after the directory `above`, or `None` if `path` is not in that directory.
fn below<'a>(path: &'a str, above: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(above)?;
    (above.is_empty() || rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

/// If an import into a dataset has just completed, returns the dataset's status with a change of its sources recorded,
/// so that they are scanned again. `before` is the operation's previous phase.
pub fn arrived(operation: &DataMigrate, before: OperationPhase, dataset: &Dataset) -> Option<DatasetStatus> {
    let is_complete = operation.phase() == OperationPhase::Complete && before != OperationPhase::Complete;
    let has_arrived = is_complete && !operation.spec.common.dry_run && operation.spec.to.dataset.is_some();
    if !has_arrived {
        return None;
    }
    let mut status = dataset.status.clone()?;
    rescan::record_change(&mut status);
    Some(status)
}

/// Routes to an external target: through the cluster that holds its credentials or directory, otherwise through the
/// agent nearest to the data.
pub(super) fn route(
    sources: &[Source],
    target: &Storage,
    clusters: &BTreeMap<String, Cluster>,
    scope: Scope<'_>,
) -> Result<Route, NoRoute> {
    let target_in_cluster = |cluster: &str| {
        let mut target = target.clone();
        cluster.clone_into(&mut target.spec.cluster);
        target
    };
    if !target.spec.cluster.is_empty() {
        return route::direct(sources, target, clusters, scope);
    }
    let mut secret_clusters =
        target.spec.encrypt_options.iter().map(|option| &option.value_from.secret_key_ref.cluster);
    let chosen_route = match secret_clusters.find(|secret_cluster| !secret_cluster.is_empty()) {
        Some(secret_cluster) => route_by_owner(sources, &target_in_cluster(secret_cluster), clusters, scope),
        None => route::via_nearest_agent(sources, target_in_cluster, clusters, scope),
    };
    chosen_route.map(|route| Route { name: "push", ..route })
}

/// Routes to a target whose Secret stays in one cluster, so that only that cluster's agent can do the copy.
fn route_by_owner(
    sources: &[Source],
    target: &Storage,
    clusters: &BTreeMap<String, Cluster>,
    scope: Scope<'_>,
) -> Result<Route, NoRoute> {
    let owner = &target.spec.cluster;
    if !scope.may_choose(owner) {
        return Err(NoRoute::not_granted(scope.refusal(Some(owner))));
    }
    let only_owner = clusters.get_key_value(owner).map(|(name, cluster)| (name.clone(), cluster.clone()));
    route::direct(sources, target, &only_owner.into_iter().collect(), scope).map_err(|no_route| {
        let why = format!("only cluster {owner} has the keys, and its agent does not reach the dataset");
        NoRoute { reasons: vec![why], missing_grant: None, ..no_route }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    // An external location can be written as `minio://HOST[:PORT]/BUCKET/PREFIX`, where a port other than 443 means
    // plain HTTP. If you give the endpoint as an option, write `minio://BUCKET/PREFIX`.
    #[test]
    fn a_minio_uri_may_name_its_host() {
        let operation = DataMigrate::new("default", "m", Default::default());
        for (uri, option, expected, url) in [
            ("minio://store:9000/test/", None, "s3://test", "http://store:9000"),
            ("minio://store.example/test/a", None, "s3://test/a", "store.example"),
            ("minio://test/a", Some("http://store"), "s3://test/a", "http://store"),
        ] {
            let options = option.map(|url| ("endpoint".to_owned(), url.to_owned())).into_iter().collect();
            let end =
                endpoint(&operation, &ExternalStorage { uri: uri.into(), options, ..Default::default() }).unwrap();
            assert_eq!((end.uri.to_string().as_str(), end.options["endpoint"].as_str()), (expected, url));
        }
    }
}
