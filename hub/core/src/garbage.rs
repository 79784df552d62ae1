//! ① Garbage collection of dependents whose owners are gone, of the contents of terminating namespaces, and of expired
//! user tokens and Events.
//!
//! The leader collects garbage periodically. Concurrent runs are safe because every deletion is conditional on what was
//! read.
//!
//! Invariant: a dependent is deleted only after a linearizable read shows each of its owners to be gone. Owners of
//! unknown kinds count as alive. An object that cannot be deleted does not hold up the others.

use std::collections::BTreeSet;

use fluvial_base::store::{KeyValue, Txn, TxnOutcome};
use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::kinds::core::{Event, Namespace};
use fluvial_kinds::kinds::identity::user::{User, UserToken};
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::operations::datarestore::DataRestore;
use fluvial_kinds::meta::OwnerReference;
use fluvial_kinds::resource::{Kind, Resource, Scope};
use fluvial_raft::store::Consistency;
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde_json::Value;

use crate::admission::{self, NAMESPACE_FINALIZER};
use crate::clock::Clock;
use crate::delete::{Deletion, ORPHAN_FINALIZER, Preconditions, delete_object};
use crate::objects::{Objects, visit_all};
use crate::revocations::revoke_user;
use crate::status::ApiError;
use crate::stored;

/// How long old Events and expired tokens are kept. During this time, a request with an expired token gets the error
/// "expired" instead of "unknown".
const RETENTION: SignedDuration = SignedDuration::from_hours(30 * 24);

/// Counts from one garbage collection pass.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Collected {
    /// The number of dependents that were deleted, or marked for deletion, because their owners are gone.
    pub dependents: usize,
    /// The number of namespaces whose deletion was completed.
    pub namespaces: usize,
}

/// The metadata needed for garbage collection, decoded without the rest of the object.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Meta {
    name: String,
    namespace: String,
    uid: String,
    finalizers: Vec<String>,
    owner_references: Vec<OwnerReference>,
    deletion_timestamp: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct OnlyMeta {
    metadata: Meta,
}

struct Found {
    kind: &'static Kind,
    meta: Meta,
}

/// Decodes only the metadata of a stored object, decrypting it first if it is a Secret. `None` if that fails.
fn read(objects: &Objects, kind: &'static Kind, kv: &KeyValue) -> Option<Found> {
    let read: OnlyMeta = if kind.info.secret {
        let plain = objects.vault.open(&kv.key, &kv.value).ok()?;
        serde_json::from_slice(&plain).ok()?
    } else {
        serde_json::from_slice(&kv.value).ok()?
    };
    Some(Found { kind, meta: read.metadata })
}

/// Deletes dependents whose owners are all gone, orphans the dependents of an owner that was deleted with `Orphan`, and
/// continues namespace deletions.
///
/// # Errors
/// If the store is unavailable. Progress is kept and the next call resumes.
pub async fn collect_garbage(objects: &Objects, clock: &dyn Clock) -> Result<Collected, ApiError> {
    let now = clock.now();
    let mut collected = Collected::default();
    let mut dependents = Vec::new();
    let mut orphaning_owners = Vec::new();
    let mut terminating_namespaces = Vec::new();
    // One pass over the store finds the candidates. Nothing is changed until the pass is complete.
    for kind in KINDS {
        visit(objects, kind, may_be_garbage, |object| {
            let is_deleting = object.meta.deletion_timestamp.is_some();
            if is_deleting && kind.info.plural == Namespace::INFO.plural {
                terminating_namespaces.push(object.meta.name.clone());
            }
            if is_deleting && object.meta.finalizers.iter().any(|finalizer| finalizer == ORPHAN_FINALIZER) {
                orphaning_owners.push(object);
            } else if !object.meta.owner_references.is_empty() && !is_deleting {
                dependents.push(object);
            }
        })
        .await?;
    }
    let live_owner_uids = find_live_owners(objects, &dependents).await?;

    // Detach the dependents of orphaning owners, delete the dependents without owners, and empty terminating
    // namespaces.
    for owner in &orphaning_owners {
        let outcome = orphan(objects, now, owner, &dependents).await;
        skip_failure(outcome, &owner.kind.info.key(&owner.meta.namespace, &owner.meta.name))?;
    }
    for dependent in &dependents {
        let meta = &dependent.meta;
        if meta.owner_references.iter().any(|owner| live_owner_uids.contains(&owner.uid)) {
            continue;
        }
        // The pass may have missed an owner that was just created, so each owner is looked up again first.
        let outcome = delete_if_ownerless(objects, now, dependent).await;
        collected.dependents +=
            usize::from(skip_failure(outcome, &dependent.kind.info.key(&meta.namespace, &meta.name))?);
    }
    for namespace in terminating_namespaces {
        let outcome = empty_namespace(objects, now, &namespace, usize::MAX).await;
        collected.namespaces += usize::from(skip_failure(outcome, &Namespace::INFO.key("", &namespace))?);
    }
    // These objects expire by age, so they use the time that is protected against jumps of the clock.
    delete_old(objects, clock.for_deletions(), |token: UserToken| token.spec.expires_at).await?;
    delete_old(objects, clock.for_deletions(), last_occurred).await?;
    crate::usage::collect_garbage(objects).await?;
    crate::owned_grants::collect_garbage(objects).await?;
    Box::pin(crate::shares::end_mounts(objects, now)).await?;
    Ok(collected)
}

/// The uids of those owners of `dependents` that still exist.
async fn find_live_owners(objects: &Objects, dependents: &[Found]) -> Result<BTreeSet<String>, ApiError> {
    // Keep only the uids that are referenced as owners, because the store may hold millions of other objects.
    let referenced_uids: BTreeSet<String> = dependents.iter().flat_map(|object| owner_uids(&object.meta)).collect();
    let mut live_owner_uids = BTreeSet::new();
    if !referenced_uids.is_empty() {
        for kind in KINDS {
            let keep_if_owner = |object: Found| {
                if referenced_uids.contains(&object.meta.uid) {
                    live_owner_uids.insert(object.meta.uid);
                }
            };
            visit(objects, kind, |_| true, keep_if_owner).await?;
        }
    }
    Ok(live_owner_uids)
}

/// Deletes the objects of a kind for which `ended` returns a time more than [`RETENTION`] before `now`.
async fn delete_old<R: Resource>(
    objects: &Objects,
    now: Timestamp,
    ended: fn(R) -> Option<Timestamp>,
) -> Result<(), ApiError> {
    let is_old = |kv: &KeyValue| {
        R::from_bytes(&kv.value).ok().and_then(ended).is_some_and(|time| now.duration_since(time) > RETENTION)
    };
    let mut deletions = Vec::new();
    let collect_old = |page: Vec<KeyValue>| {
        deletions.extend(page.into_iter().filter(is_old).map(|kv| Txn::delete(kv.key, kv.mod_revision)))
    };
    visit_all(&*objects.store, &R::INFO.prefix(), Consistency::Stale, collect_old).await?;
    for deletion in deletions {
        objects.store.txn(deletion).await?;
    }
    Ok(())
}

/// When an Event last occurred. `None` if it has an owner or a finalizer, since it is then not deleted by its age.
fn last_occurred(event: Event) -> Option<Timestamp> {
    let is_unowned = event.metadata.owner_references.is_empty() && event.metadata.finalizers.is_empty();
    if is_unowned { event.last_timestamp.max(event.metadata.creation_timestamp) } else { None }
}

/// Logs and ignores an error that concerns only the object at `key`; the next pass tries that object again. An
/// unavailable store is still returned as an error.
fn skip_failure<T: Default>(outcome: Result<T, ApiError>, key: &str) -> Result<T, ApiError> {
    match outcome {
        Ok(_) | Err(ApiError::Unavailable { .. } | ApiError::Timeout { .. }) => outcome,
        Err(error) => {
            tracing::warn!(key, %error, "cannot garbage-collect an object");
            Ok(T::default())
        }
    }
}

/// Removes the references to `owner` from its dependents, and then removes the owner's orphan finalizer.
async fn orphan(objects: &Objects, now: Timestamp, owner: &Found, dependents: &[Found]) -> Result<(), ApiError> {
    let is_owner = |reference: &OwnerReference| reference.uid == owner.meta.uid;
    for dependent in dependents.iter().filter(|found| found.meta.owner_references.iter().any(is_owner)) {
        let release = |object: &mut Value| drop_owner(object, &owner.meta.uid);
        if !edit(objects, now, dependent.kind, &dependent.meta, release).await? {
            // The dependent still names the owner and would be deleted with it, so the owner stays until the next pass.
            return Ok(());
        }
    }
    edit(objects, now, owner.kind, &owner.meta, |object| drop_finalizer(object, ORPHAN_FINALIZER)).await.map(drop)
}

/// Deletes a dependent if all its owners are gone, unless a last copy would go with it. Returns whether it was deleted.
async fn delete_if_ownerless(
    objects: &Objects,
    now: Timestamp,
    Found { kind, meta }: &Found,
) -> Result<bool, ApiError> {
    for owner in &meta.owner_references {
        if is_alive(objects, &meta.namespace, owner).await? {
            return Ok(false);
        }
    }
    if crate::loss::concerns(&kind.info) && Box::pin(loses_unasked(objects, kind, meta)).await? {
        return Ok(false);
    }
    let preconditions = Preconditions { uid: Some(meta.uid.clone()), resource_version: None };
    let how = Deletion { preconditions, ..Deletion::default() };
    match delete_object(objects, now, kind, &meta.namespace, &meta.name, &how).await {
        Ok(_) => Ok(true),
        Err(ApiError::NotFound(_) | ApiError::Conflict { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether deleting an object would lose the last copy of something, and the object lacks the annotation that allows
/// it.
async fn loses_unasked(objects: &Objects, kind: &Kind, meta: &Meta) -> Result<bool, ApiError> {
    let Some(object) = crate::loss::metadata(objects, kind, &meta.namespace, &meta.name).await? else {
        return Ok(false);
    };
    if fluvial_kinds::status::loss::is_allowed_by(&object) {
        return Ok(false);
    }
    let affected = crate::loss::of_deletion(objects, &kind.info, &[object]).await?;
    Ok(affected.iter().any(|affected| !affected.loss.lost.is_empty()))
}

/// Whether an object's JSON mentions owners or a deletion timestamp. Searching the text is much faster than decoding
/// it.
fn may_be_garbage(json: &str) -> bool {
    json.contains("ownerReferences") || json.contains("deletionTimestamp")
}

/// Visits the metadata of a kind's objects, one page at a time. Objects whose JSON fails `filter` are skipped, except
/// for Secrets, whose JSON is encrypted.
async fn visit(
    objects: &Objects,
    kind: &'static Kind,
    filter: fn(&str) -> bool,
    mut visitor: impl FnMut(Found) + Send,
) -> Result<(), ApiError> {
    let prefix = kind.info.prefix();
    let is_wanted = |kv: &&KeyValue| kind.info.secret || std::str::from_utf8(&kv.value).is_ok_and(filter);
    let visit_page = |page: Vec<KeyValue>| {
        page.iter().filter(is_wanted).filter_map(|kv| read(objects, kind, kv)).for_each(&mut visitor)
    };
    Ok(visit_all(&*objects.store, &prefix, Consistency::Linearizable, visit_page).await.map(drop)?)
}

fn owner_uids(meta: &Meta) -> impl Iterator<Item = String> + '_ {
    meta.owner_references.iter().map(|owner| owner.uid.clone())
}

/// Whether the owner still exists with the same uid. An owner of an unknown kind counts as alive.
async fn is_alive(objects: &Objects, namespace: &str, owner: &OwnerReference) -> Result<bool, ApiError> {
    let is_owner_kind = |kind: &&Kind| kind.info.kind == owner.kind && kind.info.api_version() == owner.api_version;
    let Some(kind) = KINDS.iter().find(is_owner_kind) else { return Ok(true) };
    // The owner's name is user input: it must not escape its kind's key prefix.
    if kind.info.name_rule.problem(&owner.name).is_some() {
        return Ok(false);
    }
    let key = kind.info.key(namespace, &owner.name);
    let current = stored::get(objects, kind, &key, Consistency::Linearizable).await?;
    // The uid of an unreadable Secret is unknown, so it may be the owner.
    let may_be_owner =
        |object: &Value| stored::meta(object, "uid") == owner.uid || crate::unreadable::problem(object).is_some();
    Ok(current.is_some_and(|current| may_be_owner(&current.object)))
}

/// Applies `change` to an object if it still exists with the same uid. If that leaves an object that is being deleted
/// without finalizers, deletes it. Returns false if the object was written meanwhile, and so was not changed.
async fn edit(
    objects: &Objects,
    now: Timestamp,
    kind: &Kind,
    meta: &Meta,
    change: impl Fn(&mut Value),
) -> Result<bool, ApiError> {
    let key = kind.info.key(&meta.namespace, &meta.name);
    let Some(current) = stored::get(objects, kind, &key, Consistency::Linearizable).await? else { return Ok(true) };
    if stored::meta(&current.object, "uid") != meta.uid {
        return Ok(true);
    }
    let mut object = current.object;
    change(&mut object);
    let txn = if stored::is_deleting(&object) && stored::finalizers(&object).is_empty() {
        let mut txn = Txn::delete(key, current.revision);
        txn.ops.extend(crate::copies::orphan_records(&kind.info, &object));
        // A deleted user's certificates must be revoked, even if the deletion has kept the user's dependents.
        if admission::is::<User>(&kind.info) {
            txn.ops.push(revoke_user(&*objects.store, &meta.name, now).await?);
        }
        txn
    } else {
        let value = stored::encode(objects, kind, &key, &object)?;
        Txn::replace(key, current.revision, value)
    };
    Ok(matches!(objects.store.txn(txn).await?, TxnOutcome::Committed { .. }))
}

/// Filters a list in the metadata, and removes the list if it becomes empty.
fn retain(object: &mut Value, list: &str, keep: impl Fn(&Value) -> bool) {
    let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) else { return };
    let Some(Value::Array(items)) = metadata.get_mut(list) else { return };
    items.retain(keep);
    if items.is_empty() {
        metadata.remove(list);
    }
}

fn drop_owner(object: &mut Value, uid: &str) {
    retain(object, "ownerReferences", |owner| owner.get("uid").and_then(Value::as_str) != Some(uid));
}

fn drop_finalizer(object: &mut Value, finalizer: &str) {
    retain(object, "finalizers", |held| held.as_str() != Some(finalizer));
}

/// Deletes up to `max` objects of a terminating namespace, and the namespace itself once it is empty. Returns whether
/// the namespace is gone.
pub async fn empty_namespace(objects: &Objects, now: Timestamp, name: &str, max: usize) -> Result<bool, ApiError> {
    let key = Namespace::INFO.key("", name);
    let namespaces = fluvial_kinds::kinds::find("", Namespace::INFO.plural);
    let Some(kind) = namespaces else { return Ok(false) };
    // Read the namespace before its contents. Once it is terminating, nothing new can appear in it: a create is
    // conditional on the namespace's earlier revision, and fails.
    let Some(namespace) = stored::get(objects, kind, &key, Consistency::Linearizable).await? else { return Ok(true) };
    if !stored::is_deleting(&namespace.object) {
        return Ok(false);
    }
    let mut remaining_objects = 0;
    let mut deletions_left = max;
    // Delete Secrets last. While a migration or restore remains, keep them, because it needs them to remove its partial
    // copy.
    let mut kinds: Vec<&Kind> = KINDS.iter().filter(|kind| kind.info.scope == Scope::Namespaced).collect();
    kinds.sort_by_key(|kind| kind.info.secret);
    let mut is_cleaning_up = false;
    for kind in kinds {
        if kind.info.secret && is_cleaning_up {
            break;
        }
        let remaining_before = remaining_objects;
        let prefix = kind.info.namespace_prefix(name);
        let mut keys = Vec::new();
        let keep_keys = |page: Vec<KeyValue>| keys.extend(page.into_iter().map(|kv| kv.key));
        visit_all(&*objects.store, &prefix, Consistency::Linearizable, keep_keys).await?;
        for key in keys {
            let Some(object_name) = key.strip_prefix(&prefix) else { continue };
            remaining_objects += 1;
            if deletions_left == 0 {
                continue;
            }
            deletions_left -= 1;
            match delete_object(objects, now, kind, name, object_name, &Deletion::default()).await {
                Ok(crate::delete::DeleteOutcome::Gone(_)) | Err(ApiError::NotFound(_)) => remaining_objects -= 1,
                Ok(crate::delete::DeleteOutcome::Marked(_)) => {}
                Err(error) => skip_failure(Err(error), &key)?,
            }
        }
        // A migration or restore that is left may still have a partial copy to remove.
        is_cleaning_up |= remaining_objects > remaining_before
            && [DataMigrate::INFO.kind, DataRestore::INFO.kind].contains(&kind.info.kind);
    }
    // Once the namespace is empty, hide its orphaned copies and withdraw its grants. The grants go last, because
    // operations need them to clean up. If a step is incomplete, a later pass continues.
    if remaining_objects > 0
        || !crate::copies::mark_namespace_deleted(objects, name).await?
        || !crate::namespaces::withdraw_grants(objects, name, namespace.revision).await?
    {
        return Ok(false);
    }
    let mut object = namespace.object;
    drop_finalizer(&mut object, NAMESPACE_FINALIZER);
    // The namespace stays until the owners of other finalizers have removed theirs.
    if !stored::finalizers(&object).is_empty() {
        return Ok(false);
    }
    let mut txn = Txn::delete(key, namespace.revision);
    txn.ops.push(crate::namespaces::tombstone(name, stored::meta(&object, "uid")));
    Ok(matches!(objects.store.txn(txn).await?, TxnOutcome::Committed { .. }))
}
