//! ① Operations registered from member clusters' API servers: the hub runs them and returns their status.
//!
//! Invariants: a cluster can neither change nor see an operation it did not register, whatever its name; it can copy
//! only its own datasets, and only to targets it owns or that are shared with it.

use fluvial_api::kinds::{
    BackupRepository, DataBackup, DataLoad, DataMigrate, Dataset, OperationKind, OperationPhase, Storage,
};
use fluvial_api::meta::ObjectMeta;
use fluvial_api::registration::operation::{HubOperation, OperationRegistration, RegisteredOperation, Target, key};
use fluvial_api::registration::{RegistrationRecord, SHARED_WITH, cluster_of, is_shared_with};
use fluvial_api::resource::{Kind, Resource};
use fluvial_base::store::{Compare, Op, Txn};
use fluvial_raft::Consistency;
use futures::future::BoxFuture;
use serde_json::Value;

use super::{Registrar, no_json, valid};
use crate::admission::{self, refused};
use crate::clock::begin;
use crate::delete::{Deletion, Preconditions, delete_object};
use crate::objects::Stored;
use crate::quota;
use crate::status::{ApiError, Subject};
use crate::stored::MAX_ATTEMPTS;

impl Registrar<'_> {
    /// Creates or updates the hub's operation for a registration and returns its status.
    ///
    /// # Errors
    /// If the object is rejected, its name is taken, or the cluster is not authorized.
    pub fn register_operation<'a>(
        &'a self,
        registration: &'a OperationRegistration,
    ) -> BoxFuture<'a, Result<Value, ApiError>> {
        match registration.kind {
            OperationKind::DataLoad => Box::pin(self.create_or_update::<DataLoad>(registration)),
            OperationKind::DataMigrate => Box::pin(self.create_or_update::<DataMigrate>(registration)),
            OperationKind::DataBackup => Box::pin(self.create_or_update::<DataBackup>(registration)),
            OperationKind::DataProcess => {
                Box::pin(async { Err(ApiError::BadRequest("a cluster runs its DataProcesses itself".to_owned())) })
            }
        }
    }

    async fn create_or_update<O: HubOperation>(&self, registration: &OperationRegistration) -> Result<Value, ApiError> {
        let desired = || -> Result<O, ApiError> {
            registration.object(self.cluster).map_err(|error| ApiError::BadRequest(error.to_string()))
        };
        let (key, offered) = (key(self.cluster, &registration.namespace, &registration.name), registration.digest());
        for _ in 0..MAX_ATTEMPTS {
            let record = self.objects.store.get(&key, Consistency::Linearizable).await?;
            let known = record.and_then(|record| {
                let registered: RegisteredOperation = serde_json::from_slice(&record.value).ok()?;
                Some((registered, record.mod_revision))
            });
            let Some((registered, known_at)) = known else {
                let desired = desired()?;
                valid(&desired, None)?;
                self.permit(&desired).await?;
                self.create_operation(&key, desired, &offered).await?;
                continue;
            };
            let Some(Stored { object: existing, revision }) =
                self.read_registered::<O>(&registration.namespace, &registered.record).await?
            else {
                return Ok(deleted());
            };
            if registered.offered == offered {
                return status_of(&existing);
            }
            let next = with_spec_of(&existing, &desired()?)?;
            valid(&next, Some(&existing))?;
            let mut txn = Txn::replace(next.key(), revision, self.objects.encode(&next)?);
            txn.compares.push(Compare::UnchangedSince { key: key.clone(), revision: known_at });
            let registered = RegisteredOperation { offered: offered.clone(), ..registered };
            txn.ops.push(Op::Put { key: key.clone(), value: serde_json::to_vec(&registered).map_err(no_json)? });
            self.objects.store.txn(txn).await?;
        }
        let message = format!("the object changed {MAX_ATTEMPTS} times during this update; try again");
        Err(ApiError::Conflict { subject: Subject::new(&O::INFO, &registration.name), message })
    }

    /// Denies writing operations on datasets that are not the cluster's own, or to targets not shared with it.
    async fn permit<O: HubOperation>(&self, desired: &O) -> Result<(), ApiError> {
        let refused = |message: String| {
            let subject = Some(Subject::new(&O::INFO, &desired.meta().name));
            ApiError::Forbidden { subject, message }
        };
        let targets = desired.writes_to().map_err(|why| refused(why.to_owned()))?;
        if targets.is_empty() {
            return Ok(());
        }
        let (namespace, name) = desired.dataset_of();
        let dataset = self.objects.get::<Dataset>(namespace, name, Consistency::Linearizable).await?;
        if dataset.is_none_or(|dataset| cluster_of(&dataset.object) != Some(self.cluster)) {
            let message =
                format!("dataset {namespace}/{name} does not belong to this cluster: create the operation on the hub");
            return Err(refused(message));
        }
        for target in targets {
            let (kind, name, open) = match target {
                Target::Storage(name) => {
                    let found = self.objects.get::<Storage>("", name, Consistency::Linearizable).await?;
                    let open = found.map(|it| self.is_open(&it.object, &it.object.spec.cluster));
                    (Storage::INFO.kind, name, open)
                }
                Target::Repository(name) => {
                    let found = self.objects.get::<BackupRepository>("", name, Consistency::Linearizable).await?;
                    let open = found.map(|it| self.is_open(&it.object, &it.object.spec.cluster));
                    (BackupRepository::INFO.kind, name, open)
                }
                Target::Outside => continue,
            };
            if open != Some(true) {
                // Do not reveal whether the target exists.
                return Err(refused(format!(
                    "the hub has no {kind} \"{name}\" that this cluster may use: the annotation {SHARED_WITH} names the \
                     clusters it is shared with"
                )));
            }
        }
        Ok(())
    }

    fn is_open(&self, place: &impl Resource, of: &str) -> bool {
        of == self.cluster || is_shared_with(place.meta(), self.cluster)
    }

    /// Creates the operation. A conflict is left to the caller's retry.
    async fn create_operation<O: HubOperation>(
        &self,
        key: &str,
        mut operation: O,
        offered: &str,
    ) -> Result<(), ApiError> {
        begin(operation.meta_mut(), self.clock.now());
        let ObjectMeta { namespace, name, uid, .. } = &operation.meta().clone();
        if self.objects.get::<O>(namespace, name, Consistency::Linearizable).await?.is_some() {
            return Err(ApiError::AlreadyExists(Subject::new(&O::INFO, name)));
        }
        let existing = self.namespace(namespace).await?;
        let mut object = operation.to_value().map_err(no_json)?;
        admission::apply_defaults(&O::INFO, &mut object, None);
        let admitted = admission::check_create(self.objects, &O::INFO, &object).await;
        let admitted = admitted.map_err(|error| refused(Subject::new(&O::INFO, name), error))?;
        let operation = O::from_value(&object).map_err(|error| ApiError::BadRequest(error.to_string()))?;
        let counted = quota::admit(self.objects, &O::INFO, namespace, name).await?;
        let record = RegistrationRecord { name: name.clone(), uid: uid.clone() };
        let registered = RegisteredOperation { record, kind: O::KIND, offered: offered.to_owned() };
        let mut txn = Txn::create(operation.key(), self.objects.encode(&operation)?);
        let first = Compare::Absent { key: key.to_owned() };
        txn.compares.extend([first, existing].into_iter().chain(admitted.compares).chain(counted.0));
        txn.ops.push(Op::Put { key: key.to_owned(), value: serde_json::to_vec(&registered).map_err(no_json)? });
        txn.ops.extend(admitted.ops.into_iter().chain(counted.1));
        self.objects.store.txn(txn).await?;
        Ok(())
    }

    /// Deletes a registered operation, which stops it.
    pub(super) async fn end_operation(
        &self,
        namespace: &str,
        registered: &RegisteredOperation,
    ) -> Result<(), ApiError> {
        match registered.kind {
            OperationKind::DataLoad => self.end::<DataLoad>(namespace, &registered.record).await,
            OperationKind::DataMigrate => self.end::<DataMigrate>(namespace, &registered.record).await,
            OperationKind::DataBackup => self.end::<DataBackup>(namespace, &registered.record).await,
            OperationKind::DataProcess => Ok(()),
        }
    }

    async fn end<O: HubOperation>(&self, namespace: &str, registered: &RegistrationRecord) -> Result<(), ApiError> {
        if self.read_registered::<O>(namespace, registered).await?.is_none() {
            return Ok(());
        }
        let this = Preconditions { uid: Some(registered.uid.clone()), resource_version: None };
        let how = Deletion { preconditions: this, ..Deletion::default() };
        match delete_object(self.objects, self.clock.now(), &Kind::of::<O>(), namespace, &registered.name, &how).await {
            Ok(_) | Err(ApiError::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

fn status_of<O: HubOperation>(operation: &O) -> Result<Value, ApiError> {
    Ok(operation.to_value().map_err(no_json)?["status"].take())
}

/// The stored operation with the desired spec.
fn with_spec_of<O: HubOperation>(existing: &O, desired: &O) -> Result<O, ApiError> {
    let mut next = existing.to_value().map_err(no_json)?;
    next["spec"] = desired.to_value().map_err(no_json)?["spec"].take();
    let mut next = O::from_value(&next).map_err(|error| ApiError::BadRequest(error.to_string()))?;
    next.meta_mut().generation += 1;
    Ok(next)
}

/// The status reported for an operation that was deleted on the hub.
fn deleted() -> Value {
    let (phase, message) = (OperationPhase::Cancelled, "it was deleted on the hub");
    serde_json::json!({ "phase": phase, "reason": "Deleted", "message": message })
}
