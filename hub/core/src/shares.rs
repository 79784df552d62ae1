//! ①③ Decides whether a job may still read a dataset of another namespace. Also deletes a guest's mounts of a shared
//! dataset once the share has ended.
//!
//! A job's mount of such a dataset is in the dataset's namespace, and counts as a mount of the job's creator.
//!
//! Invariant: the roles are read after the mounts, so a mount is never checked against roles that predate it.

use fluvial_base::store::KeyValue;
use fluvial_kinds::access::{Action, ActionTarget, Policy, SHARE_PREFIX, UserInfo};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::identity::rbac::{self, ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use fluvial_kinds::kinds::identity::user::User;
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_kinds::meta::{ObjectMeta, SHARED_INPUTS};
use fluvial_kinds::resource::{Kind, KindInfo, Resource as _};
use fluvial_kinds::tenancy::shared_inputs::{self, SharedInputs};
use fluvial_raft::store::Consistency;
use jiff::Timestamp;
use serde_json::json;

use crate::delete::{Deletion, Preconditions, delete_object};
use crate::objects::{ObjectError, Objects, Stored, visit_all};
use crate::status::ApiError;

/// The annotation in which the hub records the guest who mounted a shared dataset.
pub const MOUNTED_BY: &str = "fluvial.io/mounted-by";
/// The annotation with the groups that the guest had when mounting, as a JSON array.
pub const MOUNTED_BY_GROUPS: &str = "fluvial.io/mounted-by-groups";
/// The annotation on a mount that names the job that it serves, as `NAMESPACE/NAME/UID`. The job is in another
/// namespace.
const MOUNTED_FOR: &str = "fluvial.io/mounted-for";

/// Reads a dataset of another namespace for an operation. Returns it only if the operation was admitted for this very
/// dataset, and the operation's creator may still read its files.
pub async fn shared_dataset(
    objects: &Objects,
    operation: &ObjectMeta,
    namespace: &str,
    name: &str,
) -> Result<Option<Stored<Dataset>>, ObjectError> {
    let record = SharedInputs::of(operation);
    let is_listed = record.datasets.contains_key(&format!("{namespace}/{name}"));
    let Some(user) = operation.creator().filter(|_| is_listed) else { return Ok(None) };

    // Load the roles and bindings that apply in the dataset's namespace.
    let mut policy = Policy::default();
    for prefix in [
        ClusterRole::INFO.prefix(),
        ClusterRoleBinding::INFO.prefix(),
        Role::INFO.namespace_prefix(namespace),
        RoleBinding::INFO.namespace_prefix(namespace),
    ] {
        let load_page =
            |page: Vec<KeyValue>| page.iter().for_each(|kv| rbac::follow(&mut policy, &kv.key, Some(&kv.value)));
        let listing = visit_all(&*objects.store, &prefix, Consistency::Stale, load_page).await;
        listing.map_err(|source| ObjectError::Store { key: prefix, source })?;
    }

    // Use the creator's current groups if the hub stores the user, and otherwise those recorded at admission.
    let stored_user = objects.get::<User>("", user, Consistency::Stale).await?;
    let groups = stored_user.as_ref().map_or(&record.groups, |user| &user.object.spec.groups);
    let action = Action { verb: "get", on: shared_inputs::files(namespace, name) };
    if policy.decide(UserInfo { user, groups }, action).is_err() {
        return Ok(None);
    }
    let dataset = objects.get::<Dataset>(namespace, name, Consistency::Stale).await?;
    Ok(dataset.filter(|dataset| record.lists(&dataset.object)))
}

/// Marks a job's mount in another namespace, so that [`end_mounts`] deletes it when the share or the job is gone.
pub fn mark_for_job(mount: &mut ObjectMeta, job: &ObjectMeta) {
    // The dataset's namespace need not learn what else the job reads.
    mount.annotations.remove(SHARED_INPUTS);
    let marks = [
        (MOUNTED_BY, job.creator().unwrap_or_default().to_owned()),
        (MOUNTED_BY_GROUPS, json!(SharedInputs::of(job).groups).to_string()),
        (MOUNTED_FOR, format!("{}/{}/{}", job.namespace, job.name, job.uid)),
    ];
    mount.annotations.extend(marks.map(|(key, value)| (key.to_owned(), value)));
}

/// Whether the job `NAMESPACE/NAME/UID`, as the annotation [`MOUNTED_FOR`] names it, still exists.
async fn job_exists(objects: &Objects, job: &str) -> Result<bool, ApiError> {
    let [namespace, name, uid] = job.split('/').collect::<Vec<_>>()[..] else { return Ok(false) };
    // Only the uid is decoded, so that a job which this release cannot read does not stop the pass.
    let stored = objects.store.get(&DataProcess::INFO.key(namespace, name), Consistency::Linearizable).await?;
    let object = stored.and_then(|kv| serde_json::from_slice::<serde_json::Value>(&kv.value).ok());
    Ok(object.is_some_and(|object| object["metadata"]["uid"] == uid))
}

/// Deletes the mounts of shared datasets whose guest has lost the right to them. Also deletes those that were made for
/// a job of another namespace that no longer exists.
pub async fn end_mounts(objects: &Objects, now: Timestamp) -> Result<(), ApiError> {
    // Collect the guests' mounts, each with its guest's name.
    let mut mounts = Vec::new();
    let guest_and_mount = |kv: &KeyValue| {
        let mount = DatasetMount::from_bytes(&kv.value).ok()?;
        Some((mount.metadata.annotations.get(MOUNTED_BY)?.clone(), mount))
    };
    let collect_mounts = |page: Vec<KeyValue>| mounts.extend(page.iter().filter_map(guest_and_mount));
    visit_all(&*objects.store, &DatasetMount::INFO.prefix(), Consistency::Stale, collect_mounts).await?;
    if mounts.is_empty() {
        return Ok(());
    }

    // Read the roles after the mounts, so that they are at least as new as every mount.
    let mut policy = Policy::default();
    let load_roles =
        |page: Vec<KeyValue>| page.iter().for_each(|kv| rbac::follow(&mut policy, &kv.key, Some(&kv.value)));
    visit_all(&*objects.store, &rbac::prefix(), Consistency::Linearizable, load_roles).await?;
    let KindInfo { group, plural: resource, .. } = DatasetMount::INFO;
    for (user, mount) in &mounts {
        let namespace = &mount.metadata.namespace;
        let name = &format!("dataset:{}", mount.spec.dataset);
        let mount_target = ActionTarget::Resource { group, resource, subresource: "", namespace, name };
        let groups = &groups_of(objects, user, mount).await?;
        let allows = |verb, on| policy.decide(UserInfo { user, groups }, Action { verb, on }).is_ok();

        // A job's mount needs the job and the right to read the files. Any other needs the right to create it.
        let may_stay = match mount.metadata.annotations.get(MOUNTED_FOR) {
            Some(job) => {
                allows("get", shared_inputs::files(namespace, &mount.spec.dataset)) && job_exists(objects, job).await?
            }
            None => allows("create", mount_target),
        };
        if may_stay {
            continue;
        }
        let preconditions = Preconditions { uid: Some(mount.metadata.uid.clone()), resource_version: None };
        let deletion = Deletion { preconditions, ..Deletion::default() };
        match delete_object(objects, now, &Kind::of::<DatasetMount>(), namespace, &mount.metadata.name, &deletion).await
        {
            Ok(_) | Err(ApiError::NotFound(_) | ApiError::Conflict { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// A guest's groups: those of the stored User if there is one, and otherwise those that were recorded on the mount.
async fn groups_of(objects: &Objects, user: &str, mount: &DatasetMount) -> Result<Vec<String>, ApiError> {
    if let Some(user) = objects.get::<User>("", user, Consistency::Stale).await? {
        return Ok(user.object.spec.groups);
    }
    if let Some(recorded) = mount.metadata.annotations.get(MOUNTED_BY_GROUPS) {
        return Ok(serde_json::from_str(recorded).unwrap_or_default());
    }
    // Earlier releases did not record the groups, so assume that the guest is in every group that the dataset is shared
    // with.
    let name = format!("{SHARE_PREFIX}{}", mount.spec.dataset);
    let binding = objects.get::<RoleBinding>(&mount.metadata.namespace, &name, Consistency::Stale).await?;
    let subjects = binding.into_iter().flat_map(|binding| binding.object.subjects);
    Ok(subjects.filter(|subject| subject.kind == "Group").map(|subject| subject.name).collect())
}
