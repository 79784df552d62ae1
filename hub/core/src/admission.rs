//! ① Admission: checks an object against other objects before it is written, and adds the hub's defaults.
//!
//! Runs after the kind's own validation (`fluvial-api`), which sees one object in isolation. Each check returns
//! preconditions that join the write's transaction, so a concurrent write cannot invalidate it.
//!
//! Deliberately absent: route requirements (checked by the planner) and authorization ([`crate::access`]).

mod common;

use fluvial_api::access::{RoleRef, SHARE_PREFIX, Subject};
use fluvial_api::field::{Cause, FieldErrors, Path};
use fluvial_api::kinds::cluster::CLUSTER_FINALIZER;
use fluvial_api::kinds::datamigrate::MIGRATE_FINALIZER;
use fluvial_api::kinds::datarestore::RESTORE_FINALIZER;
use fluvial_api::kinds::{
    BackupRepository, Cluster, ClusterRoleBinding, DataBackup, DataFlow, DataLoad, DataMigrate, DataProcess,
    DataRestore, Dataset, IdentityGrant, KINDS, Namespace, Operation as _, RoleBinding, Storage, User, rbac,
};
use fluvial_api::names::printable;
use fluvial_api::resource::{KindInfo, Resource};
use fluvial_base::store::{Compare, Op};
use fluvial_raft::{Consistency, ListRequest, StoreError};
use jiff::Timestamp;
use serde_json::{Value, json};

pub use self::common::{AdmissionError, is, refused};
use crate::objects::Objects;
use crate::revocations::revoke_user;

/// Held by every namespace until its contents are gone.
pub const NAMESPACE_FINALIZER: &str = "fluvial.io/namespace-contents";
/// Maximum number of names suggested in an error.
const MAX_NAMES: usize = 10;

/// Preconditions and additional writes for the transaction that stores the object.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Admitted {
    pub compares: Vec<Compare>,
    pub ops: Vec<Op>,
    /// The references of an operation or a Storage that do not exist yet.
    pub missing: Vec<String>,
}

/// Adds the kind's finalizers and defaults. An object being deleted gets no finalizers, except that a namespace keeps
/// its own until the hub has emptied it.
pub fn apply_defaults(info: &KindInfo, object: &mut Value, old: Option<&Value>) {
    let deleting = old.is_some_and(|old| old.pointer("/metadata/deletionTimestamp").is_some_and(Value::is_string));
    if is::<Namespace>(info) {
        let held = old.is_none_or(|old| finalizers(old).any(|name| name == NAMESPACE_FINALIZER));
        if held || !deleting {
            add_finalizer(object, NAMESPACE_FINALIZER);
        }
        if object.pointer("/status/phase").is_none()
            && let Some(fields) = object.as_object_mut()
        {
            fields.insert("status".into(), json!({ "phase": "Active" }));
        }
    }
    if is::<RoleBinding>(info) || is::<ClusterRoleBinding>(info) {
        apply_binding_defaults(object);
    }
    if deleting {
        return;
    }
    if is::<DataMigrate>(info) {
        add_finalizer(object, MIGRATE_FINALIZER);
    }
    if is::<DataRestore>(info) {
        add_finalizer(object, RESTORE_FINALIZER);
    }
    if is::<Cluster>(info) {
        add_finalizer(object, CLUSTER_FINALIZER);
    }
}

/// Fills in what clients leave out of a binding.
fn apply_binding_defaults(object: &mut Value) {
    let Some(fields) = object.as_object_mut() else { return };
    let read = |fields: &serde_json::Map<String, Value>, name| fields.get(name).cloned().unwrap_or_default();
    let role = serde_json::from_value::<RoleRef>(read(fields, "roleRef"));
    let subjects = serde_json::from_value::<Vec<Subject>>(read(fields, "subjects"));
    let (Ok(mut role), mut subjects) = (role, subjects.unwrap_or_default()) else { return };
    rbac::apply_binding_defaults(&mut role, &mut subjects);
    fields.insert("roleRef".into(), json!(role));
    if !subjects.is_empty() {
        fields.insert("subjects".into(), json!(subjects));
    }
}

fn finalizers(object: &Value) -> impl Iterator<Item = &str> {
    object.pointer("/metadata/finalizers").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

fn add_finalizer(object: &mut Value, finalizer: &str) {
    if finalizers(object).any(|held| held == finalizer) {
        return;
    }
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        let list = metadata.entry("finalizers").or_insert_with(|| json!([]));
        if let Value::Array(list) = list {
            list.push(json!(finalizer));
        }
    }
}

/// The additional writes for a deletion: deleting a user revokes their certificates, and deleting a dataset ends
/// its share, grant, usage and runtimes, which would otherwise apply to a new dataset of that name until garbage collection.
///
/// # Errors
/// If the store is unavailable.
pub async fn deletion_side_effect(
    objects: &Objects,
    info: &KindInfo,
    object: &Value,
    now: Timestamp,
) -> Result<Vec<Op>, StoreError> {
    let meta = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
    if is::<User>(info) {
        return revoke_user(&*objects.store, meta("name"), now).await.map(|op| vec![op]);
    }
    if !is::<Dataset>(info) {
        return Ok(Vec::new());
    }
    let key = RoleBinding::INFO.key(meta("namespace"), &format!("{SHARE_PREFIX}{}", meta("name")));
    let stored = objects.store.get(&key, Consistency::Linearizable).await?;
    let binding = stored.and_then(|kv| RoleBinding::from_bytes(&kv.value).ok());
    let is_owned =
        |binding: RoleBinding| matches!(&binding.metadata.owner_references[..], [owner] if owner.uid == meta("uid"));
    let mut ops = crate::usage::deletions(objects, meta("namespace"), meta("name")).await?;
    ops.extend(binding.is_some_and(is_owned).then_some(Op::Delete { key }));
    let key = IdentityGrant::INFO.key("", &crate::owned_grants::name(info, meta("uid")));
    ops.extend(objects.store.get(&key, Consistency::Stale).await?.map(|_| Op::Delete { key }));
    ops.extend(runtimes_of(objects, meta("namespace"), meta("name")).await?.into_iter().map(|key| Op::Delete { key }));
    Ok(ops)
}

/// The keys of the runtimes that are deleted with a Dataset. One with an owner or a finalizer has its own life cycle.
///
/// # Errors
/// If the store is unavailable.
pub async fn runtimes_of(objects: &Objects, namespace: &str, dataset: &str) -> Result<Vec<String>, StoreError> {
    let mut keys = Vec::new();
    for kind in KINDS.iter().filter(|kind| kind.info.kind.ends_with("Runtime")) {
        let Some(kv) = objects.store.get(&kind.info.key(namespace, dataset), Consistency::Stale).await? else {
            continue;
        };
        let runtime: Value = serde_json::from_slice(&kv.value).unwrap_or_default();
        if ["ownerReferences", "finalizers"].iter().all(|field| runtime["metadata"][field][0].is_null()) {
            keys.push(kv.key);
        }
    }
    Ok(keys)
}

/// Whether nothing is wrong except that referenced objects do not exist.
fn only_missing(errors: &FieldErrors) -> bool {
    errors.0.iter().all(|error| error.cause == Cause::NotFound)
}

/// Like [`check_create`], but an object may precede those it refers to: `kubectl apply` and Helm choose their own order,
/// and Flux tries every object before it writes any.
///
/// # Errors
/// As [`check_create`].
pub async fn check_create_in_any_order(
    objects: &Objects,
    info: &KindInfo,
    object: &Value,
) -> Result<Admitted, AdmissionError> {
    if !is::<DataFlow>(info) {
        return Box::pin(check_in_any_order(objects, info, object)).await;
    }
    let (flow, mut missing) = (DataFlow::from_value(object)?, Vec::new());
    // What later steps name may be made by earlier ones. Each step is checked again when it starts.
    for step in &flow.spec.steps {
        let Some(operation) = flow.first_operation(step).filter(|_| step.depends_on.is_empty()) else { continue };
        let info = step.kind.kind().info;
        let admitted = Box::pin(check_in_any_order(objects, &info, &operation)).await.unwrap_or_default();
        missing.extend(admitted.missing.iter().map(|problem| format!("step {}: {problem}", step.name)));
    }
    missing.truncate(MAX_NAMES);
    Ok(Admitted { missing, ..Admitted::default() })
}

async fn check_in_any_order(objects: &Objects, info: &KindInfo, object: &Value) -> Result<Admitted, AdmissionError> {
    let mut errors = FieldErrors::default();
    if is::<DataProcess>(info) {
        let process = DataProcess::from_value(object)?;
        let (namespace, name) = (&process.metadata.namespace, &process.spec.dataset.name);
        let at = Path::root("spec").key("dataset").key("name");
        require::<Dataset>(objects, namespace, name, &at, &mut errors, &mut Admitted::default()).await?;
    } else {
        match check_create(objects, info, object).await {
            Err(AdmissionError::Invalid(found)) if only_missing(&found) => errors = found,
            checked => return checked,
        }
    }
    Ok(Admitted { missing: errors.0.iter().map(ToString::to_string).collect(), ..Admitted::default() })
}

/// Validates the references of a new object.
///
/// # Errors
/// [`AdmissionError::Invalid`] names the field and the existing alternatives; [`AdmissionError::Conflict`] names the
/// conflicting object.
pub async fn check_create(objects: &Objects, info: &KindInfo, object: &Value) -> Result<Admitted, AdmissionError> {
    if is::<DataMigrate>(info) {
        return check_migrate(objects, &DataMigrate::from_value(object)?).await;
    }
    if is::<DataBackup>(info) {
        let backup = DataBackup::from_value(object)?;
        let (mut admitted, mut errors, spec) = (Admitted::default(), FieldErrors::default(), Path::root("spec"));
        let namespace = &backup.metadata.namespace;
        let (dataset, repository) = (&backup.spec.dataset, &backup.spec.repository);
        require::<Dataset>(objects, namespace, dataset, &spec.key("dataset"), &mut errors, &mut admitted).await?;
        // As in Fluid, a problem with a Fluid backup path is reported in the operation's final status.
        if !repository.is_empty() {
            let at = spec.key("repository");
            require::<BackupRepository>(objects, "", repository, &at, &mut errors, &mut admitted).await?;
        }
        return if errors.is_empty() { Ok(admitted) } else { Err(AdmissionError::Invalid(errors)) };
    }
    if is::<DataRestore>(info) {
        let restore = DataRestore::from_value(object)?;
        let (mut admitted, mut errors, spec) = (Admitted::default(), FieldErrors::default(), Path::root("spec"));
        let (repository, storage) = (&restore.spec.repository, &restore.spec.storage);
        require::<BackupRepository>(objects, "", repository, &spec.key("repository"), &mut errors, &mut admitted)
            .await?;
        if !storage.is_empty() {
            require::<Storage>(objects, "", storage, &spec.key("storage"), &mut errors, &mut admitted).await?;
        }
        return if errors.is_empty() { Ok(admitted) } else { Err(AdmissionError::Invalid(errors)) };
    }
    if is::<DataLoad>(info) {
        return check_load(objects, &DataLoad::from_value(object)?).await;
    }
    if is::<Storage>(info) {
        let storage = Storage::from_value(object)?;
        let at = Path::root("spec").key("cluster");
        let mut admitted = Admitted::default();
        let mut errors = FieldErrors::default();
        require::<Cluster>(objects, "", &storage.spec.cluster, &at, &mut errors, &mut admitted).await?;
        return if errors.is_empty() { Ok(admitted) } else { Err(AdmissionError::Invalid(errors)) };
    }
    Ok(Admitted::default())
}

async fn check_load(objects: &Objects, load: &DataLoad) -> Result<Admitted, AdmissionError> {
    let mut admitted = Admitted::default();
    let mut errors = FieldErrors::default();
    let spec = Path::root("spec");
    let (namespace, name) = load.dataset();
    let at = spec.key("dataset").key("name");
    require::<Dataset>(objects, namespace, name, &at, &mut errors, &mut admitted).await?;
    if !load.spec.cluster.is_empty() {
        let at = spec.key("cluster");
        require::<Cluster>(objects, "", &load.spec.cluster, &at, &mut errors, &mut admitted).await?;
    }
    // No preconditions: the dataset may change, and the load uses its state at that time.
    admitted.compares.clear();
    if errors.is_empty() { Ok(admitted) } else { Err(AdmissionError::Invalid(errors)) }
}

async fn check_migrate(objects: &Objects, migrate: &DataMigrate) -> Result<Admitted, AdmissionError> {
    let mut admitted = Admitted::default();
    let mut errors = FieldErrors::default();
    let spec = Path::root("spec");
    let end = if migrate.spec.from.external_storage.is_some() { "to" } else { "from" };
    let dataset_at = spec.key(end).key("dataset").key("name");
    let (namespace, name) = migrate.dataset().unwrap_or_default();
    let dataset = require::<Dataset>(objects, namespace, name, &dataset_at, &mut errors, &mut admitted).await?;
    for (named, at) in migrate.storage_fields() {
        let (target, storage_at) = (&named.name, at.key("name"));
        let Some(storage) = require::<Storage>(objects, "", target, &storage_at, &mut errors, &mut admitted).await?
        else {
            continue;
        };
        let cluster = &storage.spec.cluster;
        if objects.get::<Cluster>("", cluster, Consistency::Stale).await?.is_none() {
            let problem =
                format!("no Cluster named {}; the Storage {} belongs to it", printable(cluster), printable(target));
            errors.push_as(Cause::NotFound, &storage_at, problem);
        }
    }
    if !errors.is_empty() {
        return Err(AdmissionError::Invalid(errors));
    }
    // The dataset was read before the operations. A concurrent create also writes the dataset (see below), so it
    // conflicts.
    let prefix = DataMigrate::INFO.namespace_prefix(&migrate.metadata.namespace);
    let request = ListRequest { prefix, ..ListRequest::default() };
    for kv in objects.store.list(request).await?.items {
        let other = objects.decode::<DataMigrate>(&kv)?.object;
        let same = other.dataset() == Some((namespace, name)) && other.metadata.name != migrate.metadata.name;
        // Dependent and scheduled migrations are queued instead of rejected, as is all work in place.
        let waits = !(migrate.spec.mode.makes_new_copy() && other.spec.mode.makes_new_copy())
            || migrate.spec.run_after.is_some()
            || migrate.repetition().is_some()
            || other.is_blocked_by_predecessor()
            || other.repetition().is_some();
        if same && !waits && !migrate.copies_beside(&other) && !other.phase().is_final() {
            let message = format!(
                "dataset {namespace}/{name} is being migrated by DataMigrate \"{}\" ({}): wait for it, or set its \
                 spec.cancel",
                other.metadata.name,
                other.phase().as_str()
            );
            return Err(AdmissionError::Conflict { message });
        }
    }
    // Rewriting the dataset unchanged makes concurrent creates for it conflict, so one sees the other.
    if let Some(dataset) = dataset {
        let key = dataset.key();
        let value = objects.encode(&dataset)?;
        admitted.ops.push(Op::Put { key, value });
    }
    Ok(admitted)
}

/// Reads a referenced object, which must exist, and adds a precondition that it is unchanged.
async fn require<R: Resource>(
    objects: &Objects,
    namespace: &str,
    name: &str,
    at: &Path,
    errors: &mut FieldErrors,
    admitted: &mut Admitted,
) -> Result<Option<R>, AdmissionError> {
    if R::INFO.name_rule.problem(name).is_none()
        && let Some(found) = objects.get::<R>(namespace, name, Consistency::Linearizable).await?
    {
        if found.object.meta().deletion_timestamp.is_some() {
            errors.invalid(at, name, format!("this {} is being deleted", R::INFO.kind));
            return Ok(None);
        }
        admitted.compares.push(Compare::UnchangedSince { key: found.object.key(), revision: found.revision });
        return Ok(Some(found.object));
    }
    let prefix = R::INFO.key(namespace, "");
    let request = ListRequest { prefix, limit: Some(MAX_NAMES), ..ListRequest::default() };
    let listing = objects.store.list(request).await?;
    let mut names: Vec<&str> = listing.items.iter().filter_map(|kv| kv.key.rsplit('/').next()).collect();
    if listing.more {
        names.push("…");
    }
    let existing =
        if names.is_empty() { "there are none".to_owned() } else { format!("there are: {}", names.join(", ")) };
    errors.push_as(Cause::NotFound, at, format!("no {} named {}; {existing}", R::INFO.kind, printable(name)));
    Ok(None)
}
