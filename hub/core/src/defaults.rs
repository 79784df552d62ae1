//! ① The default objects of every fleet.

use fluvial_base::store::Txn;
use fluvial_kinds::kinds::core::{Namespace, NamespaceSpec, NamespaceStatus, SYSTEM_NAMESPACE};
use fluvial_kinds::kinds::identity::rbac::ClusterRole;
use fluvial_kinds::resource::Resource;
use fluvial_kinds::tenancy::default_roles;
use fluvial_raft::store::Consistency;

use crate::admission::NAMESPACE_FINALIZER;
use crate::clock::{Clock, begin, fresh_uid};
use crate::objects::Objects;
use crate::status::ApiError;

/// The namespace that always exists.
pub const DEFAULT_NAMESPACE: &str = "default";

/// Builds a hub-created namespace without storing it.
pub fn namespace(name: &str, clock: &dyn Clock) -> Namespace {
    let mut namespace = Namespace::new("", name, NamespaceSpec::default());
    begin(&mut namespace.metadata, clock.now());
    namespace.metadata.finalizers = vec![NAMESPACE_FINALIZER.to_owned()];
    namespace.status = Some(NamespaceStatus { phase: "Active".to_owned() });
    namespace
}

/// Creates the `default` namespace if absent. Idempotent, and safe on several hubs concurrently.
pub async fn ensure_defaults(objects: &Objects, clock: &dyn Clock) -> Result<(), ApiError> {
    let namespace = namespace(DEFAULT_NAMESPACE, clock);
    let value = objects.encode(&namespace)?;
    // A conflict means that the namespace already exists.
    objects.store.txn(Txn::create(namespace.key(), value)).await?;
    Ok(())
}

/// Creates the missing default roles and bindings and the system namespace, and adds the rules that a newer hub version
/// defines. Idempotent, and safe on several hubs concurrently: a conflict means that another hub made the same change.
pub async fn ensure_roles(objects: &Objects, clock: &dyn Clock) -> Result<(), ApiError> {
    for role in default_roles::roles() {
        match objects.get::<ClusterRole>("", &role.metadata.name, Consistency::Linearizable).await? {
            None => create(objects, clock, role).await?,
            Some(existing) => {
                if let Some(completed) = default_roles::completed(&existing.object, &role) {
                    let txn = Txn::replace(completed.key(), existing.revision, objects.encode(&completed)?);
                    objects.store.txn(txn).await?;
                }
            }
        }
    }
    create(objects, clock, namespace(SYSTEM_NAMESPACE, clock)).await?;
    for binding in default_roles::bindings() {
        create(objects, clock, binding).await?;
    }
    Ok(())
}

/// Stores a new object with a fresh uid and creation time. Does nothing if it already exists.
async fn create<R: Resource>(objects: &Objects, clock: &dyn Clock, mut object: R) -> Result<(), ApiError> {
    let meta = object.meta_mut();
    meta.uid = fresh_uid();
    meta.creation_timestamp = jiff::Timestamp::from_second(clock.now().as_second()).ok();
    objects.store.txn(Txn::create(object.key(), objects.encode(&object)?)).await?;
    Ok(())
}
