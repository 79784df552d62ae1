//! The versions of a dataset, their sources, and the secrets needed to read them.

use std::collections::HashMap;

use fluvial_base::manifest::hash::Root;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::reference::UnknownVersion;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::protocol::desired::Endpoint;
use fluvial_model::routing::reads;
use fluvial_model::routing::route::Source;
use fluvial_raft::store::{Consistency, ListRequest};

/// Resolves a version reference to the root hash of that version's manifest. A missing or empty `reference` means the
/// current version.
pub async fn resolve(objects: &Objects, dataset: &Dataset, reference: Option<&str>) -> Result<Root, ApiError> {
    let name = &dataset.metadata.name;
    let status = dataset.status.as_ref();
    let Some(reference) = reference.filter(|text| !text.is_empty()) else {
        return status.and_then(|status| status.root.as_ref()?.parse().ok()).ok_or_else(|| ApiError::Unavailable {
            message: format!("dataset \"{name}\" has not been scanned yet: its contents are unknown"),
            retry_after_seconds: 1,
        });
    };

    // Look the reference up in the dataset's status. A known version without a manifest cannot be read.
    let not_found = || UnknownVersion::NotFound(reference.to_owned());
    let lacks_manifest = |root: &Root| {
        status.and_then(|status| status.version_of(&root.to_string())).is_some_and(|version| version.lacks_manifest)
    };
    let lookup =
        status.ok_or_else(not_found).and_then(|status| reads::manifest(status, reference, jiff::Timestamp::now()));
    let why = match lookup {
        Ok(root) if lacks_manifest(&root) => {
            let message = format!(
                "no copy of version {reference} of dataset \"{name}\" is known, nor its list of files: none of the adopted \
                 Storages keeps it"
            );
            return Err(ApiError::VersionGone { message });
        }
        Ok(root) => return Ok(root),
        Err(why) => why,
    };
    // The status does not know the reference. Still accept it if it is the root hash of an old version that a copy,
    // cache or snapshot holds.
    match reference.parse() {
        Ok(root) if has_version(objects, dataset, root).await? => Ok(root),
        _ => Err(ApiError::NoSuchVersion { dataset: name.clone(), why }),
    }
}

/// Whether `root` is a version of this dataset, which means that the dataset's status, caches or snapshots name the
/// root.
pub async fn has_version(objects: &Objects, dataset: &Dataset, root: Root) -> Result<bool, ApiError> {
    let root = root.to_string();
    if dataset.status.as_ref().is_some_and(|status| status.has_root(&root))
        || !caches_of(objects, dataset, &root).await?.is_empty()
    {
        return Ok(true);
    }
    let repositories = objects.list::<BackupRepository>(Consistency::Stale).await?;
    let mut snapshots =
        repositories.into_iter().filter_map(|stored| stored.object.status).flat_map(|status| status.snapshots);
    Ok(snapshots.any(|snapshot| snapshot.root == root && reads::is_snapshot_of(&snapshot, dataset)))
}

/// The dataset's caches that hold a version.
pub(super) async fn caches_of(
    objects: &Objects,
    dataset: &Dataset,
    root: &str,
) -> Result<Vec<CacheLocation>, ApiError> {
    let name = &dataset.metadata.name;
    let prefix = CacheLocation::INFO.key(&dataset.metadata.namespace, &format!("{name}."));
    let request = ListRequest { prefix, consistency: Consistency::Stale, ..ListRequest::default() };
    let mut caches = Vec::new();
    for item in objects.store.list(request).await?.items {
        let cache = objects.decode::<CacheLocation>(&item)?.object;
        if cache.spec.dataset == *name
            && cache.status.as_ref().and_then(|status| status.cached_bytes_of(root)).is_some()
        {
            caches.push(cache);
        }
    }
    Ok(caches)
}

/// Returns the locations from which the files of version `root` can be read.
///
/// Locations with the whole version are preferred, then its complete caches. The last resort is the dataset's sources,
/// which still have the unchanged files.
pub async fn sources(objects: &Objects, dataset: &Dataset, root: Root) -> Result<Vec<Source>, ApiError> {
    let storages = objects.list::<Storage>(Consistency::Stale).await?;
    let storages = storages.into_iter().map(|stored| (stored.object.metadata.name.clone(), stored.object)).collect();
    Ok(reads::sources_of_files(dataset, &storages, root))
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
