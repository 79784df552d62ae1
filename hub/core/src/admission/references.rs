//! ① Checks that the objects that a new object refers to exist, and that a new migration does not conflict with another
//! migration of its dataset.

use fluvial_base::helpers::text::printable;
use fluvial_base::store::{Compare, KeyValue, Op};
use fluvial_kinds::decoding::field::{Cause, FieldErrors, MissingObject, Path};
use fluvial_kinds::grants::{Grants, is_exempt};
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::kinds::operations::dataflow::DataFlow;
use fluvial_kinds::kinds::operations::dataload::DataLoad;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_kinds::kinds::operations::datarestore::DataRestore;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::resource::{KindInfo, Resource, Scope};
use fluvial_raft::store::{Consistency, ListRequest};
use serde_json::Value;

use super::common::{AdmissionError, Admitted, is};
use crate::objects::{Objects, visit_all};

/// Maximum number of names suggested in an error.
const MAX_NAMES: usize = 10;

/// Whether all errors are about referenced objects that do not exist.
fn only_missing(errors: &FieldErrors) -> bool {
    errors.0.iter().all(|error| matches!(error.cause, Cause::NotFound(_)))
}

/// Like [`require_all`], but returns missing references in [`Admitted::missing`] instead of failing. An object may
/// arrive before the objects that it refers to: `kubectl apply` and Helm choose their own order, and Flux makes a dry
/// run of every object before it writes any.
pub(super) async fn find_missing(
    objects: &Objects,
    info: &KindInfo,
    object: &Value,
) -> Result<Admitted, AdmissionError> {
    if !is::<DataFlow>(info) {
        return Box::pin(check_in_any_order(objects, info, object)).await;
    }
    let flow = DataFlow::from_value(object)?;
    let mut missing = Vec::new();
    // Check only the steps without dependencies, because earlier steps may create what later steps name. Each step is
    // checked again when it starts.
    for step in &flow.spec.steps {
        if !step.depends_on.is_empty() {
            continue;
        }
        let Some(operation) = flow.first_operation(step) else { continue };
        let info = step.kind.kind().info;
        let admitted = Box::pin(check_in_any_order(objects, &info, &operation)).await.unwrap_or_default();
        missing.extend(admitted.missing.iter().map(|problem| format!("step {}: {problem}", step.name)));
    }
    missing.truncate(MAX_NAMES);
    Ok(Admitted { missing, ..Admitted::default() })
}

/// Checks the references of one object. If the only problem is that some do not exist yet, they are reported in
/// `Admitted::missing` instead of as an error.
async fn check_in_any_order(objects: &Objects, info: &KindInfo, object: &Value) -> Result<Admitted, AdmissionError> {
    let mut errors = FieldErrors::default();
    if is::<DataProcess>(info) {
        let process = DataProcess::from_value(object)?;
        let (namespace, name) = process.dataset();
        // Skip a dataset of another namespace, because the error would list that namespace's datasets. The API checks
        // such a dataset itself, after it has checked the caller's right to read it.
        if namespace == process.metadata.namespace {
            let field_path = Path::root("spec").key("dataset").key("name");
            let mut lookups = Lookups::new(objects);
            lookups.require::<Dataset>(namespace, name, &field_path).await?;
            errors = lookups.errors;
        }
    } else {
        match Box::pin(require_all(objects, info, object)).await {
            Err(AdmissionError::Invalid(field_errors)) if only_missing(&field_errors) => errors = field_errors,
            outcome => return outcome,
        }
    }
    Ok(Admitted { missing: errors.0.iter().map(ToString::to_string).collect(), ..Admitted::default() })
}

/// Validates the references of a new object.
///
/// # Errors
/// [`AdmissionError::Invalid`] names the field and the existing alternatives; [`AdmissionError::Conflict`] names the
/// conflicting object.
pub(super) async fn require_all(
    objects: &Objects,
    info: &KindInfo,
    object: &Value,
) -> Result<Admitted, AdmissionError> {
    if is::<DataMigrate>(info) {
        return check_migrate(objects, &DataMigrate::from_value(object)?).await;
    }
    if is::<DataBackup>(info) {
        return check_backup(objects, &DataBackup::from_value(object)?).await;
    }
    if is::<DataRestore>(info) {
        return check_restore(objects, &DataRestore::from_value(object)?).await;
    }
    if is::<DataLoad>(info) {
        return check_load(objects, &DataLoad::from_value(object)?).await;
    }
    if is::<Storage>(info) {
        let storage = Storage::from_value(object)?;
        let cluster_field = Path::root("spec").key("cluster");
        let mut lookups = Lookups::new(objects);
        lookups.require::<Cluster>("", &storage.spec.cluster, &cluster_field).await?;
        return lookups.finish();
    }
    Ok(Admitted::default())
}

/// Checks that a backup's dataset and repository exist.
async fn check_backup(objects: &Objects, backup: &DataBackup) -> Result<Admitted, AdmissionError> {
    let mut lookups = Lookups::new(objects);
    let spec = Path::root("spec");
    let namespace = &backup.metadata.namespace;
    let field_path = spec.key("dataset");
    lookups.require::<Dataset>(namespace, &backup.spec.dataset, &field_path).await?;
    // A backup may have one of Fluid's backup paths instead of a repository. As in Fluid, a problem with that path is
    // reported in the operation's final status.
    let repository = &backup.spec.repository;
    if !repository.is_empty() {
        let field_path = spec.key("repository");
        let namespace = grantee(&backup.metadata);
        lookups.require::<BackupRepository>(namespace, repository, &field_path).await?;
    }
    lookups.finish()
}

/// Checks that a restore's repository and target Storage exist.
async fn check_restore(objects: &Objects, restore: &DataRestore) -> Result<Admitted, AdmissionError> {
    let mut lookups = Lookups::new(objects);
    let spec = Path::root("spec");
    let namespace = grantee(&restore.metadata);
    let field_path = spec.key("repository");
    lookups.require::<BackupRepository>(namespace, &restore.spec.repository, &field_path).await?;
    let storage = &restore.spec.storage;
    if !storage.is_empty() {
        lookups.require::<Storage>(namespace, storage, &spec.key("storage")).await?;
    }
    lookups.finish()
}

/// Checks that a load's dataset and cluster exist.
async fn check_load(objects: &Objects, load: &DataLoad) -> Result<Admitted, AdmissionError> {
    let mut lookups = Lookups::new(objects);
    let spec = Path::root("spec");
    let (namespace, name) = load.dataset();
    let field_path = spec.key("dataset").key("name");
    lookups.require::<Dataset>(namespace, name, &field_path).await?;
    if !load.spec.cluster.is_empty() {
        let field_path = spec.key("cluster");
        lookups.require::<Cluster>(grantee(&load.metadata), &load.spec.cluster, &field_path).await?;
    }
    // Drop the preconditions on the referenced objects. A load uses the dataset's latest state, so a concurrent change
    // must not fail its creation.
    lookups.compares.clear();
    lookups.finish()
}

/// Checks that a migration's dataset, its Storages and their clusters exist, and that no unfinished migration of the
/// same dataset conflicts with it.
async fn check_migrate(objects: &Objects, migrate: &DataMigrate) -> Result<Admitted, AdmissionError> {
    let mut lookups = Lookups::new(objects);
    let spec = Path::root("spec");
    // An import names its dataset in `to`, and every other migration in `from`.
    let dataset_end = if migrate.spec.from.external_storage.is_some() { "to" } else { "from" };
    let dataset_field = spec.key(dataset_end).key("dataset").key("name");
    let (namespace, name) = migrate.dataset().unwrap_or_default();
    let dataset = lookups.require::<Dataset>(namespace, name, &dataset_field).await?;

    // Each Storage must exist, and so must its cluster.
    for (storage_reference, field_path) in migrate.storage_fields() {
        let storage_name = &storage_reference.name;
        let storage_field = field_path.key("name");
        let storage = lookups.require::<Storage>(grantee(&migrate.metadata), storage_name, &storage_field).await?;
        let Some(storage) = storage else { continue };
        let cluster = &storage.spec.cluster;
        if objects.get::<Cluster>("", cluster, Consistency::Stale).await?.is_none() {
            let problem = format!(
                "no Cluster named {}; the Storage {} belongs to it",
                printable(cluster),
                printable(storage_name)
            );
            lookups.errors.push_as(Cause::NotFound(None), &storage_field, problem);
        }
    }
    let mut admitted = lookups.finish()?;
    // Look for a conflicting migration. One that is created concurrently also writes the dataset, which was read above,
    // so it is either listed here or makes this transaction conflict.
    refuse_conflicting_migration(objects, migrate).await?;
    // Rewrite the dataset unchanged. Two migrations that are created for it at the same time then conflict, and the
    // retry of the second sees the first.
    if let Some(dataset) = dataset {
        let key = dataset.key();
        let value = objects.encode(&dataset)?;
        admitted.ops.push(Op::Put { key, value });
    }
    Ok(admitted)
}

/// Fails if an unfinished migration of the same dataset conflicts with `migrate`.
async fn refuse_conflicting_migration(objects: &Objects, migrate: &DataMigrate) -> Result<(), AdmissionError> {
    let (namespace, name) = migrate.dataset().unwrap_or_default();
    let prefix = DataMigrate::INFO.namespace_prefix(&migrate.metadata.namespace);
    let refuse_conflict = |kv: &KeyValue| {
        let other = objects.decode::<DataMigrate>(kv)?.object;
        let is_same_dataset =
            other.dataset() == Some((namespace, name)) && other.metadata.name != migrate.metadata.name;
        // Only two migrations that both make a new copy can conflict. Even then, a migration that is scheduled or
        // depends on another operation is queued instead of rejected.
        let can_queue = !(migrate.spec.mode.makes_new_copy() && other.spec.mode.makes_new_copy())
            || migrate.spec.run_after.is_some()
            || migrate.repetition().is_some()
            || other.is_blocked_by_predecessor()
            || other.repetition().is_some();
        if is_same_dataset && !can_queue && !migrate.copies_beside(&other) && !other.phase().is_final() {
            let message = format!(
                "dataset {namespace}/{name} is being migrated by DataMigrate \"{}\" ({}): wait for it, or set its \
                 spec.cancel",
                other.metadata.name,
                other.phase().as_str()
            );
            return Err(AdmissionError::Conflict { message });
        }
        Ok(())
    };
    let mut outcome = Ok(());
    visit_all(&*objects.store, &prefix, Consistency::Linearizable, |page| {
        if outcome.is_ok() {
            outcome = page.iter().try_for_each(refuse_conflict);
        }
    })
    .await?;
    outcome
}

/// The namespace whose grants limit an object. Empty for an administrator's object, which is exempt from grants.
fn grantee(metadata: &ObjectMeta) -> &str {
    if is_exempt(metadata) { "" } else { &metadata.namespace }
}

/// Looks up the objects that one object refers to, and collects the outcome.
struct Lookups<'a> {
    objects: &'a Objects,
    errors: FieldErrors,
    /// The preconditions that the objects found are still unchanged.
    compares: Vec<Compare>,
}

impl<'a> Lookups<'a> {
    fn new(objects: &'a Objects) -> Self {
        Self { objects, errors: FieldErrors::default(), compares: Vec::new() }
    }

    fn finish(self) -> Result<Admitted, AdmissionError> {
        if !self.errors.is_empty() {
            return Err(AdmissionError::Invalid(self.errors));
        }
        Ok(Admitted { compares: self.compares, ..Admitted::default() })
    }

    /// Reads a referenced object, and records a precondition that it is unchanged. If it is missing or being deleted,
    /// records an error for `field_path` and returns `None`.
    ///
    /// The error for a missing object lists the existing names. For a cluster-scoped kind, `namespace` is the
    /// [`grantee`], and only the names that it is granted are listed.
    async fn require<R: Resource>(
        &mut self,
        namespace: &str,
        name: &str,
        field_path: &Path,
    ) -> Result<Option<R>, AdmissionError> {
        let objects = self.objects;
        if R::INFO.name_rule.problem(name).is_none()
            && let Some(stored_object) = objects.get::<R>(namespace, name, Consistency::Linearizable).await?
        {
            if stored_object.object.meta().deletion_timestamp.is_some() {
                self.errors.invalid(field_path, name, format!("this {} is being deleted", R::INFO.kind));
                return Ok(None);
            }
            self.compares
                .push(Compare::UnchangedSince { key: stored_object.object.key(), revision: stored_object.revision });
            return Ok(Some(stored_object.object));
        }
        // The object is missing. The rest only builds the error's list of existing names.
        let prefix = R::INFO.key(namespace, "");
        let is_limited_by_grants = R::INFO.scope == Scope::Cluster && !namespace.is_empty();
        let grants = if is_limited_by_grants { crate::grants::load(objects).await? } else { Grants::default() };
        // If grants will filter the names, the store cannot know how many are needed, so all are listed.
        let request = ListRequest { prefix, limit: grants.is_open().then_some(MAX_NAMES), ..ListRequest::default() };
        let listing = objects.store.list(request).await?;
        let mut names: Vec<&str> = listing.items.iter().filter_map(|kv| kv.key.rsplit('/').next()).collect();
        names.retain(|name| match R::INFO.kind {
            "Storage" => grants.allows_storage(namespace, name),
            "BackupRepository" => grants.allows_repository(namespace, name),
            _ => grants.allows_cluster(namespace, name),
        });
        if listing.more || names.len() > MAX_NAMES {
            names.truncate(MAX_NAMES);
            names.push("…");
        }
        let existing_names =
            if names.is_empty() { "there are none".to_owned() } else { format!("there are: {}", names.join(", ")) };
        let missing = MissingObject { kind: R::INFO.kind.to_owned(), name: name.to_owned() };
        self.errors.push_as(
            Cause::NotFound(Some(missing)),
            field_path,
            format!("no {} named {}; {existing_names}", R::INFO.kind, printable(name)),
        );
        Ok(None)
    }
}
