//! ① Deletes the mounts of shared datasets that their guests are no longer allowed to have.
//!
//! Invariant: the roles are read after the mounts, so a mount is never checked against roles that predate it.

use fluvial_base::store::KeyValue;
use fluvial_kinds::access::{Action, ActionTarget, Policy, SHARE_PREFIX, UserInfo};
use fluvial_kinds::kinds::{DatasetMount, RoleBinding, User, rbac};
use fluvial_kinds::resource::{Kind, KindInfo, Resource as _};
use fluvial_raft::Consistency;
use jiff::Timestamp;

use crate::delete::{Deletion, Preconditions, delete_object};
use crate::objects::{Objects, visit_all};
use crate::status::ApiError;

/// The annotation in which the hub records the guest who mounted a shared dataset.
pub const MOUNTED_BY: &str = "fluvial.io/mounted-by";
/// The annotation with the groups that the guest had when mounting, as a JSON array.
pub const MOUNTED_BY_GROUPS: &str = "fluvial.io/mounted-by-groups";

/// Deletes each guest's mount that the guest could not create now.
///
/// # Errors
/// If the store is unavailable.
pub async fn end_mounts(objects: &Objects, now: Timestamp) -> Result<(), ApiError> {
    let mut mounts = Vec::new();
    let of_guest = |kv: &KeyValue| {
        let mount = DatasetMount::from_bytes(&kv.value).ok()?;
        Some((mount.metadata.annotations.get(MOUNTED_BY)?.clone(), mount))
    };
    let pages = |page: Vec<KeyValue>| mounts.extend(page.iter().filter_map(of_guest));
    visit_all(&*objects.store, &DatasetMount::INFO.prefix(), Consistency::Stale, pages).await?;
    if mounts.is_empty() {
        return Ok(());
    }
    let mut policy = Policy::default();
    let pages = |page: Vec<KeyValue>| page.iter().for_each(|kv| rbac::follow(&mut policy, &kv.key, Some(&kv.value)));
    visit_all(&*objects.store, &rbac::prefix(), Consistency::Linearizable, pages).await?;
    let KindInfo { group, plural: resource, .. } = DatasetMount::INFO;
    for (user, mount) in &mounts {
        let (namespace, name) = (&mount.metadata.namespace, &format!("dataset:{}", mount.spec.dataset));
        let on = ActionTarget::Resource { group, resource, subresource: "", namespace, name };
        let groups = &groups_of(objects, user, mount).await?;
        if policy.decide(UserInfo { user, groups }, Action { verb: "create", on }).is_ok() {
            continue;
        }
        let preconditions = Preconditions { uid: Some(mount.metadata.uid.clone()), resource_version: None };
        let how = Deletion { preconditions, ..Deletion::default() };
        match delete_object(objects, now, &Kind::of::<DatasetMount>(), namespace, &mount.metadata.name, &how).await {
            Ok(_) | Err(ApiError::NotFound(_) | ApiError::Conflict { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// A guest's groups, as far as the hub can know them.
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
