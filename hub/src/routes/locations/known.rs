//! Reads what the hub has stored about a command's locations.

use std::collections::BTreeSet;

use fluvial_base::helpers::quoting::sql_literal;
use fluvial_hub_api::catalog::row_filter::RowFilter;
use fluvial_hub_core::access::Verb;
use fluvial_hub_core::objects::{Objects, select};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::core::Secret;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::copyrule::CopyRule;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::kinds::parts::source::{EncryptOption, EncryptOptionSource};
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::Uri;
use fluvial_model::locations::{
    Known, LocationRequest, PASSWORD, SecretValues, first_name, is_registered, is_system_secret,
};
use fluvial_raft::store::Consistency;
use serde::Deserialize;

use super::api::Api;
use crate::defaults::DEFAULT_NAMESPACE;
use crate::routes::lookup::by_name;
use crate::routes::state::RoutesState;

#[derive(Deserialize)]
struct Row {
    #[serde(default)]
    namespace: String,
    name: String,
    #[serde(default)]
    copies: u64,
    target: Option<String>,
}

/// Builds an SQL query for the datasets that may be related to `uri`: those with a source or copy above or below it,
/// and those whose name begins with the name that it would get.
///
/// Schemes and servers have several spellings, so the query only finds candidates.
fn datasets_near(namespace: &str, uri: &Uri) -> String {
    // Compare both URIs without their scheme, and with one trailing slash. They are near if one is a prefix of the
    // other.
    let given_sql = sql_literal(&format!("{}{}/", uri.authority(), uri.path().trim_end_matches('/')));
    let row_sql = "rtrim(substr(uri, instr(uri, '://') + 3), '/') || '/'";
    let namespace = sql_literal(namespace);
    let near_sql =
        format!("namespace = {namespace} and (instr({given_sql}, {row_sql}) = 1 or instr({row_sql}, {given_sql}) = 1)");
    format!(
        "select name from datasets where namespace = {namespace} and instr(name, {}) = 1 \
         union select dataset from sources where {near_sql} union select dataset from homes where {near_sql}",
        sql_literal(&first_name(uri))
    )
}

/// The migrations that are running or will run again. All those of `namespace` are returned. Migrations of other
/// namespaces only serve to show that a Storage is in use, so one for each set of targets is enough. They are found
/// with a catalog query, to avoid reading every finished operation.
async fn active_operations(state: &RoutesState, namespace: &str) -> Result<Vec<DataMigrate>, ApiError> {
    let is_active = |operation: &DataMigrate| {
        let repeats = operation.repetition().is_some() && !operation.is_cancelled();
        (repeats || !operation.phase().is_final()) && !operation.spec.common.dry_run
    };
    // After a linearizable read, the catalog has every acknowledged write.
    state.objects.store.get("/registry", Consistency::Linearizable).await?;
    let sql = "select namespace, name, target from operations where kind = 'DataMigrate' \
               and (recurring = 1 or phase not in ('Complete', 'Failed', 'Cancelled')) order by namespace, name";
    let mut operations = Vec::new();
    let mut seen_targets = BTreeSet::new();
    for row in state.catalog.rows::<Row>(sql, &RowFilter::All).await? {
        let is_in_namespace = row.namespace == namespace;
        if !is_in_namespace && seen_targets.contains(&row.target) {
            continue;
        }
        let stored = state.objects.find::<DataMigrate>(&row.namespace, &row.name, Consistency::Stale).await?;
        let Some(operation) = stored.filter(is_active) else { continue };
        seen_targets.insert(row.target);
        operations.push(operation);
    }
    Ok(operations)
}

/// Reads what planning a command needs: the clusters and Storages that the caller sees or is granted, the rules and
/// active operations, and the datasets that are named or lie near `uris`.
pub(super) async fn load(
    state: &RoutesState,
    api: &Api,
    namespace: &str,
    request: &LocationRequest,
    uris: &[Uri],
) -> Result<Known, ApiError> {
    let objects = &state.objects;
    // Operations come first: one that ends meanwhile has then recorded its copy in the dataset that is read later.
    let operations = active_operations(state, namespace).await?;

    // Load the clusters and Storages that the caller may list, or that the namespace is granted.
    let grants = fluvial_hub_core::grants::load_all(objects, Consistency::Stale).await?;
    let may_list = |info| api.authorize(Verb::List, info, "", "").is_ok();
    let sees_clusters = may_list(&Cluster::INFO);
    let sees_storages = may_list(&Storage::INFO);
    let shows_cluster = |cluster: &Cluster| sees_clusters || grants.allows_cluster(namespace, &cluster.metadata.name);
    // The keys of a registered Storage open locations only for those who could have registered it, or by a grant of it.
    let may_register = api.authorize(Verb::Create, &Storage::INFO, "", "").is_ok();
    let shows_storage = |Storage { metadata, .. }: &Storage| {
        if is_registered(metadata) {
            may_register || grants.names_storage(namespace, &metadata.name)
        } else {
            sees_storages || grants.allows_storage(namespace, &metadata.name)
        }
    };
    let mut known = Known {
        clusters: by_name(select(objects, &Cluster::INFO.prefix(), shows_cluster).await?),
        storages: by_name(select(objects, &Storage::INFO.prefix(), shows_storage).await?),
        rules: select(objects, &CopyRule::INFO.prefix(), |_| true).await?,
        operations,
        ..Known::default()
    };

    // Collect the datasets that the request names, and those being copied to a Storage above or below a URI.
    let is_near = |storage: &&Storage| {
        Uri::parse(&storage.spec.uri).is_ok_and(|root| uris.iter().any(|uri| root.contains(uri) || uri.contains(&root)))
    };
    let named_sources = request.sources.iter().filter(|source| !source.contains("://"));
    let mut dataset_names: BTreeSet<String> =
        named_sources.map(|source| split_reference(source).0.to_owned()).collect();
    let mut nearby_storages = Vec::new();
    for storage in known.storages.values().filter(is_near) {
        let meta = &storage.metadata;
        let writers = known.operations.iter().filter(|operation| operation.targets().any(|name| name == meta.name));
        let written_datasets =
            writers.filter_map(DataMigrate::dataset).filter(|(dataset_namespace, _)| *dataset_namespace == namespace);
        dataset_names.extend(written_datasets.map(|(_, name)| name.to_owned()));
        nearby_storages.push(storage);
    }

    // Read the secret options of those Storages, and count their copies.
    for storage in &nearby_storages {
        let values = secrets(objects, api, &storage.metadata, &storage.spec.encrypt_options).await?;
        known.secrets.insert(storage.metadata.uid.clone(), values);
    }
    if !nearby_storages.is_empty() {
        let storage_names =
            nearby_storages.iter().map(|storage| sql_literal(&storage.metadata.name)).collect::<Vec<_>>().join(", ");
        let sql = format!(
            "select storage as name, count(*) as copies from homes where storage in ({storage_names}) group by 1"
        );
        let rows: Vec<Row> = state.catalog.rows(&sql, &RowFilter::All).await?;
        known.copies = rows.into_iter().map(|row| (row.name, row.copies)).collect();
    }

    // Add the datasets near the URIs, and read all collected datasets with their secret options.
    for uri in uris {
        let rows: Vec<Row> = state.catalog.rows(&datasets_near(namespace, uri), &RowFilter::All).await?;
        dataset_names.extend(rows.into_iter().map(|row| row.name));
    }
    for name in &dataset_names {
        let Some(stored) = objects.get::<Dataset>(namespace, name, Consistency::Stale).await? else { continue };
        let dataset = stored.object;
        if let [mount] = &dataset.spec.mounts[..] {
            let values = secrets(objects, api, &dataset.metadata, &mount.encrypt_options).await?;
            known.secrets.insert(dataset.metadata.uid.clone(), values);
        }
        known.datasets.insert(name.clone(), dataset);
    }

    mark_in_use(objects, namespace, &dataset_names, &mut known).await?;
    Box::pin(add_backups(state, namespace, request, &mut known)).await?;
    if request.repository.is_some() {
        Box::pin(add_repositories(objects, api, &grants, namespace, &mut known)).await?;
    }
    Ok(known)
}

/// Adds the backups that are running or will run again. Their datasets count as in use, so that no other command
/// changes what they save. Those of other namespaces only show that a repository is in use, so one for each is enough.
async fn add_backups(
    state: &RoutesState,
    namespace: &str,
    request: &LocationRequest,
    known: &mut Known,
) -> Result<(), ApiError> {
    let sql = "select namespace, name, target from operations where kind = 'DataBackup' \
               and (recurring = 1 or phase not in ('Complete', 'Failed', 'Cancelled'))";
    let mut seen_targets = BTreeSet::new();
    for row in state.catalog.rows::<Row>(sql, &RowFilter::All).await? {
        if row.namespace != namespace && (request.repository.is_none() || seen_targets.contains(&row.target)) {
            continue;
        }
        let stored = state.objects.find::<DataBackup>(&row.namespace, &row.name, Consistency::Stale).await?;
        let Some(backup) = stored.filter(|backup| !backup.is_cancelled()) else { continue };
        if row.namespace == namespace {
            known.in_use.insert(backup.spec.dataset.clone());
        }
        seen_targets.insert(row.target);
        known.backups.push(backup);
    }
    Ok(())
}

/// Adds the repositories that the caller may list or the namespace is granted, with their keys and passwords.
async fn add_repositories(
    objects: &Objects,
    api: &Api,
    grants: &Grants,
    namespace: &str,
    known: &mut Known,
) -> Result<(), ApiError> {
    let sees_all = api.authorize(Verb::List, &BackupRepository::INFO, "", "").is_ok();
    // An agent opens a repository as it would a Storage, so that right is needed too.
    let may_create = |info| api.authorize(Verb::Create, info, "", "").is_ok();
    let may_register = sees_all && may_create(&BackupRepository::INFO) && may_create(&Storage::INFO);
    known.may_register_repositories = may_register;
    let is_shown = |BackupRepository { metadata, .. }: &BackupRepository| {
        if is_registered(metadata) {
            may_register || grants.names_repository(namespace, &metadata.name)
        } else {
            sees_all || grants.allows_repository(namespace, &metadata.name)
        }
    };
    let own_prefix = format!("{namespace}/");
    let repositories: Vec<BackupRepository> = select(objects, &BackupRepository::INFO.prefix(), is_shown).await?;
    for mut repository in repositories {
        if let Some(status) = &mut repository.status {
            status.snapshots.retain(|snapshot| sees_all || snapshot.dataset.starts_with(&own_prefix));
        }
        let value_from = EncryptOptionSource { secret_key_ref: repository.spec.password_secret_ref.clone() };
        let mut options = repository.spec.encrypt_options.clone();
        options.push(EncryptOption { name: PASSWORD.to_owned(), value_from });
        let values = secrets(objects, api, &repository.metadata, &options).await?;
        known.secrets.insert(repository.metadata.uid.clone(), values);
        known.repositories.insert(repository.metadata.name.clone(), repository);
    }
    Ok(())
}

/// Adds to `known.in_use` those of `known.datasets` that a Placement selects, and those of `dataset_names` that a mount
/// uses.
async fn mark_in_use(
    objects: &Objects,
    namespace: &str,
    dataset_names: &BTreeSet<String>,
    known: &mut Known,
) -> Result<(), ApiError> {
    let selects_known_dataset = |placement: &Placement| {
        known.datasets.values().any(|dataset| placement.spec.datasets.includes(&dataset.metadata))
    };
    let mounts_named_dataset = |mount: &DatasetMount| dataset_names.contains(&mount.spec.dataset);
    let placements = select(objects, &Placement::INFO.namespace_prefix(namespace), selects_known_dataset).await?;
    let mounts = select(objects, &DatasetMount::INFO.namespace_prefix(namespace), mounts_named_dataset).await?;
    let placed_datasets = known
        .datasets
        .values()
        .filter(|dataset| placements.iter().any(|placement| placement.spec.datasets.includes(&dataset.metadata)));
    known.in_use.extend(placed_datasets.map(|dataset| dataset.metadata.name.clone()));
    known.in_use.extend(mounts.into_iter().map(|mount| mount.spec.dataset));
    Ok(())
}

/// The values of an object's secret options. Secrets that the caller may not read are left out, because the caller
/// could otherwise test guesses of their values by seeing whether a location matches the object.
async fn secrets(
    objects: &Objects,
    api: &Api,
    owner: &ObjectMeta,
    options: &[EncryptOption],
) -> Result<SecretValues, ApiError> {
    let mut values = SecretValues::default();
    for option in options {
        let secret = &option.value_from.secret_key_ref;
        // A Storage has no namespace, so its reference names one.
        let referenced_namespace =
            if secret.namespace.is_empty() { DEFAULT_NAMESPACE } else { secret.namespace.as_str() };
        let is_as_named = owner.namespace.is_empty() || is_system_secret(owner, secret);
        let namespace = if is_as_named { referenced_namespace } else { owner.namespace.as_str() };
        if secret.cluster.is_empty()
            && api.authorize(Verb::Get, &Secret::INFO, namespace, &secret.name).is_ok()
            && let Some(value) = objects.secret_value(namespace, &secret.name, &secret.key).await?
        {
            values.0.insert(option.name.clone(), value);
        }
    }
    Ok(values)
}
