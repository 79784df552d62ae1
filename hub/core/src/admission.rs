//! ① Admission: [`admit`] decides whether an object may be written, and fills in the fields that the hub sets.
//!
//! Every operation passes through [`admit`], whatever its [`Origin`]. The checks return preconditions that join the
//! write's transaction, so a concurrent write cannot invalidate them. Add a new rule to `policy`, where it applies to
//! all origins.
//!
//! Deliberately absent: route requirements (checked by the planner) and a caller's rights ([`crate::access`]).

// Every written object and every operation passes `admit`. It requires an active namespace and the grants, and binds an
// operation to the uids of its datasets, so that it never works on a later dataset of the same name. If an object
// cannot start, a REST request is refused, whereas the work of member clusters, flows and schedules waits.

mod common;
pub mod places;
mod policy;
mod references;
mod registered;
pub mod rules;
pub(crate) mod space;

use fluvial_base::store::{Compare, Op};
use fluvial_kinds::access::{RoleRef, SHARE_PREFIX, Subject};
use fluvial_kinds::kinds::core::Namespace;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::fleet::cluster::{CLUSTER_FINALIZER, Cluster};
use fluvial_kinds::kinds::identity::identitygrant::IdentityGrant;
use fluvial_kinds::kinds::identity::rbac::{self, ClusterRoleBinding, RoleBinding};
use fluvial_kinds::kinds::identity::user::User;
use fluvial_kinds::kinds::operations::dataflow::DataFlow;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, MIGRATE_FINALIZER};
use fluvial_kinds::kinds::operations::datarestore::{DataRestore, RESTORE_FINALIZER};
use fluvial_kinds::kinds::parts::operation::AWAITS_REFERENCES;
use fluvial_kinds::kinds::{KINDS, OPERATIONS};
use fluvial_kinds::resource::{Kind, KindInfo, Resource as _, Scope};
use fluvial_kinds::tenancy::binding::{self, Binding, DatasetUids};
use fluvial_raft::store::{Consistency, StoreError};
use futures::future::BoxFuture;
use jiff::Timestamp;
use serde_json::{Value, json};

pub use self::common::{AdmissionError, Admitted, CachedNamespace, Origin, References, is, refused};
use crate::objects::{ObjectError, Objects};
use crate::revocations::revoke_user;
use crate::{quota, stored};

/// The finalizer that keeps a deleted namespace until its contents are gone.
pub const NAMESPACE_FINALIZER: &str = "fluvial.io/namespace-contents";

/// Admits `object`, which is new or replaces `old`, and fills in the fields that the hub sets. Returns the
/// preconditions and writes that the caller must add to the object's transaction.
///
/// # Errors
/// The reason for refusing the object, or a store error. See [`AdmissionError::is_final`].
pub fn admit<'a>(
    objects: &'a Objects,
    kind: &'a Kind,
    object: &'a mut Value,
    old: Option<&'a Value>,
    origin: Origin<'a>,
) -> BoxFuture<'a, Result<Admitted, AdmissionError>> {
    Box::pin(async move {
        match origin {
            // The REST API has already applied the defaults and validated the object.
            Origin::Request { .. } => {}
            Origin::Cluster(_) | Origin::Step { .. } => {
                apply_defaults(&kind.info, object, old);
                validate(kind, object, old)?;
            }
            // The runs of a schedule and the parts of a migration need no validation, because the hub derives their
            // specs from a spec that was validated.
            Origin::Run { .. } | Origin::Part { .. } => apply_defaults(&kind.info, object, old),
        }

        // Check the namespace's grants, the rules for operations and for new objects, and the free disk space.
        places::check(objects, &kind.info, object, old, origin).await?;
        if is_operation(&kind.info) {
            policy::check(objects, &kind.info, object, old, origin).await?;
        }
        let admitted = if old.is_some() {
            Admitted::default()
        } else {
            Box::pin(admit_new(objects, &kind.info, object, origin)).await?
        };
        space::check(&objects.store.space(), object, old, origin)?;
        Ok(admitted)
    })
}

/// Runs the checks that apply only to a new object: its namespace must be active, an operation is bound to its
/// datasets, references are looked up, and quotas count the object.
async fn admit_new(
    objects: &Objects,
    info: &KindInfo,
    object: &mut Value,
    origin: Origin<'_>,
) -> Result<Admitted, AdmissionError> {
    let namespace = stored::meta(object, "namespace").to_owned();
    let cached_namespace =
        if let Origin::Request { namespace, .. } = origin { namespace } else { CachedNamespace::default() };
    let namespace_precondition = match info.scope {
        Scope::Namespaced => Some(require_active(objects, &namespace, cached_namespace).await?),
        Scope::Cluster => None,
    };

    // Record the uids of an operation's datasets, so that it never works on a later dataset of the same name.
    if is_operation(info) {
        let inherited_uids = origin.inherited().cloned().unwrap_or_default();
        let Binding { uids, lost } = bind(objects, info, object, &inherited_uids, Consistency::Linearizable).await?;
        if let Some(message) = lost {
            return Err(AdmissionError::Forbidden { message });
        }
        if !uids.is_empty() {
            object["status"]["datasetUids"] = json!(uids);
        }
    }

    // Look up the referenced objects, and annotate whether the new object may wait for missing ones.
    let mut admitted = match origin.references() {
        Some(References::Required) => Box::pin(references::require_all(objects, info, object)).await?,
        Some(References::Awaited) => references::find_missing(objects, info, object).await?,
        None => Admitted::default(),
    };
    if is::<DataFlow>(info) && origin.references() == Some(References::Required) {
        object["metadata"]["annotations"][AWAITS_REFERENCES] = json!("false");
    } else if is_operation(info) && !admitted.missing.is_empty() {
        object["metadata"]["annotations"][AWAITS_REFERENCES] = json!("true");
    }
    admitted.compares.extend(namespace_precondition);
    // A migration with several targets counts once against a quota, so its parts are not counted.
    if !cached_namespace.has_no_quota && !matches!(origin, Origin::Part { .. }) {
        let quota_outcome = quota::admit(objects, info, &namespace, stored::meta(object, "name")).await?;
        let (compares, ops) = quota_outcome.map_err(|message| AdmissionError::OverQuota { message })?;
        admitted.compares.extend(compares);
        admitted.ops.extend(ops);
    }
    Ok(admitted)
}

fn is_operation(info: &KindInfo) -> bool {
    OPERATIONS.iter().any(|operation| (operation.group, operation.plural) == (info.group, info.plural))
}

/// Runs the kind's own validation, which looks at no other objects.
///
/// # Errors
/// Every rule that the object breaks.
pub fn validate(kind: &Kind, object: &Value, old: Option<&Value>) -> Result<(), AdmissionError> {
    let errors = (kind.validate)(object, old)?;
    if errors.is_empty() { Ok(()) } else { Err(AdmissionError::Invalid(errors)) }
}

/// Checks that the namespace exists and is not terminating, and returns a precondition on its revision.
async fn require_active(objects: &Objects, name: &str, cached: CachedNamespace) -> Result<Compare, AdmissionError> {
    let key = Namespace::INFO.key("", name);
    if let Some(revision) = cached.active_at {
        return Ok(Compare::UnchangedSince { key, revision });
    }
    let stored_namespace = objects.get::<Namespace>("", name, Consistency::Linearizable).await?;
    let stored_namespace = stored_namespace.ok_or_else(|| AdmissionError::NoNamespace(name.to_owned()))?;
    if stored_namespace.object.metadata.deletion_timestamp.is_some() {
        let message = format!("namespace {name} is being terminated: nothing new can be created in it");
        return Err(AdmissionError::Forbidden { message });
    }
    Ok(Compare::UnchangedSince { key, revision: stored_namespace.revision })
}

/// Looks up the uids of the datasets that an operation names. `known` holds the uids that the operation is already
/// bound to, and the result reports a dataset that no longer has its known uid.
pub async fn bind(
    objects: &Objects,
    info: &KindInfo,
    operation: &Value,
    known: &DatasetUids,
    consistency: Consistency,
) -> Result<Binding, ObjectError> {
    let mut bound = Binding::default();
    for name in binding::names(info.kind, operation) {
        let found = objects.get::<Dataset>(stored::meta(operation, "namespace"), &name, consistency).await?;
        bound.add(&name, known.get(&name).map(String::as_str), found.as_ref().map(|stored| &stored.object));
    }
    Ok(bound)
}

/// Adds the kind's finalizers and defaults. An object that is being deleted gets no finalizers, except that a namespace
/// keeps its finalizer until the hub has emptied the namespace.
pub fn apply_defaults(info: &KindInfo, object: &mut Value, old: Option<&Value>) {
    let is_deleting = old.is_some_and(|old| old.pointer("/metadata/deletionTimestamp").is_some_and(Value::is_string));
    if is::<Namespace>(info) {
        let has_finalizer = old.is_none_or(|old| stored::finalizers(old).contains(&NAMESPACE_FINALIZER));
        if has_finalizer || !is_deleting {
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
    if is_deleting {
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

/// Fills in the defaults of a role binding's `roleRef` and `subjects`.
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

pub(crate) fn add_finalizer(object: &mut Value, finalizer: &str) {
    if stored::finalizers(object).contains(&finalizer) {
        return;
    }
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        let list = metadata.entry("finalizers").or_insert_with(|| json!([]));
        if let Value::Array(list) = list {
            list.push(json!(finalizer));
        }
    }
}

/// Returns the writes that must accompany the deletion of an object.
///
/// Deleting a user revokes the user's certificates. Deleting a dataset records its copies as orphans. It also deletes
/// the dataset's share, IdentityGrant, usage records and runtimes, which would otherwise apply to a new dataset of the
/// same name until garbage collection.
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

    // A share is a RoleBinding that is named after the dataset. It is deleted only if the dataset is its sole owner.
    let share_key = RoleBinding::INFO.key(meta("namespace"), &format!("{SHARE_PREFIX}{}", meta("name")));
    let stored_share = objects.store.get(&share_key, Consistency::Linearizable).await?;
    let binding = stored_share.and_then(|kv| RoleBinding::from_bytes(&kv.value).ok());
    let is_owned =
        |binding: RoleBinding| matches!(&binding.metadata.owner_references[..], [owner] if owner.uid == meta("uid"));
    let mut ops = crate::usage::deletions(objects, meta("namespace"), meta("name"), meta("uid")).await?;
    ops.extend(crate::copies::orphan_records(info, object));
    if binding.is_some_and(is_owned) {
        ops.push(Op::Delete { key: share_key });
    }
    let grant_key = IdentityGrant::INFO.key("", &crate::owned_grants::name(info, meta("uid")));
    if objects.store.get(&grant_key, Consistency::Stale).await?.is_some() {
        ops.push(Op::Delete { key: grant_key });
    }
    ops.extend(runtimes_of(objects, meta("namespace"), meta("name")).await?.into_iter().map(|key| Op::Delete { key }));
    Ok(ops)
}

/// The keys of the runtimes that are deleted with a Dataset. A runtime with an owner or a finalizer has its own life
/// cycle and is left out.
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
