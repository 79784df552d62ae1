//! ① Deletes the IdentityGrants that the hub created for single objects, once those objects are gone.
//!
//! These grants have no `ownerReferences`, because anyone who may delete the owner could then orphan the grant and so
//! keep it.

use fluvial_base::store::Txn;
use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::kinds::identity::identitygrant::IdentityGrant;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_raft::store::Consistency;

use crate::objects::Objects;
use crate::status::ApiError;
use crate::stored;

/// The name of the IdentityGrant that the hub creates for the object with this uid.
pub fn name(info: &KindInfo, uid: &str) -> String {
    format!("{}-{uid}", info.singular)
}

/// Deletes the grants whose owners are gone.
pub(crate) async fn collect_garbage(objects: &Objects) -> Result<(), ApiError> {
    for grant in objects.list::<IdentityGrant>(Consistency::Stale).await? {
        let Some(owner) = &grant.object.spec.owner else { continue };
        let Some(kind) = KINDS.iter().find(|kind| kind.info.kind == owner.kind) else { continue };
        let key = kind.info.key(&owner.namespace, &owner.name);
        // A stale read is enough: a grant is never written before its owner, so a replica that has the grant has seen
        // the owner.
        let stored_owner = stored::get(objects, kind, &key, Consistency::Stale).await?;
        if stored_owner.is_none_or(|stored_owner| stored::meta(&stored_owner.object, "uid") != owner.uid) {
            objects.store.txn(Txn::delete(grant.object.key(), grant.revision)).await?;
        }
    }
    Ok(())
}
