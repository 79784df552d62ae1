//! ① Operations registered from member clusters' API servers: the hub runs them and returns their status.
//!
//! Invariant: a cluster can neither change nor see an operation that it did not register, whatever its name. Admission
//! decides which operations a cluster may register.

use fluvial_base::store::{Compare, Op, Txn};
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::kinds::operations::dataload::DataLoad;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation_ref::{OperationKind, OperationPhase};
use fluvial_kinds::meta::{ObjectMeta, TRUSTED};
use fluvial_kinds::registration::RegistrationRecord;
use fluvial_kinds::registration::operation::{HubOperation, OperationRegistration, RegisteredOperation, key};
use fluvial_kinds::resource::Kind;
use fluvial_raft::store::Consistency;
use futures::future::BoxFuture;
use serde_json::Value;

use super::{Registrar, no_json};
use crate::admission::{self, AdmissionError, Admitted, Origin, refused};
use crate::clock::begin;
use crate::delete::{Deletion, Preconditions, delete_object};
use crate::objects::Stored;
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

    /// Creates the registered operation or updates its spec, and returns its status.
    ///
    /// After each write the loop reads again, and it ends once the record has the digest of this registration.
    async fn create_or_update<O: HubOperation>(&self, registration: &OperationRegistration) -> Result<Value, ApiError> {
        let desired_operation = || -> Result<O, ApiError> {
            registration.object(self.cluster).map_err(|error| ApiError::BadRequest(error.to_string()))
        };
        let key = key(self.cluster, &registration.namespace, &registration.name);
        let digest = registration.digest();
        for _ in 0..MAX_ATTEMPTS {
            // Create the operation if the cluster has not registered it yet.
            let record = self.objects.store.get(&key, Consistency::Linearizable).await?;
            let parsed_record = record.and_then(|record| {
                let registered: RegisteredOperation = serde_json::from_slice(&record.value).ok()?;
                Some((registered, record.mod_revision))
            });
            let Some((registered, record_revision)) = parsed_record else {
                self.create_operation(&key, desired_operation()?, &digest).await?;
                continue;
            };
            let Some(Stored { object: stored_operation, revision }) =
                self.read_registered::<O>(&registration.namespace, &registered.record).await?
            else {
                return Ok(deleted());
            };
            if registered.offered == digest {
                return status_of(&stored_operation);
            }

            // The registration has changed: store the new spec and the new digest together.
            let (updated_operation, admitted) =
                self.admit(&with_spec_of(&stored_operation, &desired_operation()?)?, Some(&stored_operation)).await?;
            let mut txn = Txn::replace(updated_operation.key(), revision, self.objects.encode(&updated_operation)?);
            txn.compares.push(Compare::UnchangedSince { key: key.clone(), revision: record_revision });
            txn.compares.extend(admitted.compares);
            txn.ops.extend(admitted.ops);
            let registered = RegisteredOperation { offered: digest.clone(), ..registered };
            txn.ops.push(Op::Put { key: key.clone(), value: serde_json::to_vec(&registered).map_err(no_json)? });
            self.objects.store.txn(txn).await?;
        }
        let message = format!("the object changed {MAX_ATTEMPTS} times during this update; try again");
        Err(ApiError::Conflict { subject: Subject::new(&O::INFO, &registration.name), message })
    }

    /// Passes the operation through admission. Returns it with the fields that admission has filled in.
    async fn admit<O: HubOperation>(&self, operation: &O, old: Option<&O>) -> Result<(O, Admitted), ApiError> {
        let kind = Kind::of::<O>();
        let origin = Origin::Cluster(self.cluster);
        let mut object = operation.to_value().map_err(no_json)?;
        let old = old.map(O::to_value).transpose().map_err(no_json)?;
        let admitted = admission::admit(self.objects, &kind, &mut object, old.as_ref(), origin).await;
        let admitted = admitted.map_err(|error| match error {
            // The member cluster has already accepted the operation, and a final refusal would end it for good. Grants
            // and quotas can change, so these refusals only make it wait.
            AdmissionError::NotGranted { message } | AdmissionError::OverQuota { message } => {
                ApiError::NotNow { message }
            }
            error => refused(Subject::new(&O::INFO, &operation.meta().name), error),
        })?;
        Ok((O::from_value(&object).map_err(|error| ApiError::BadRequest(error.to_string()))?, admitted))
    }

    /// Creates a registered operation, and its record at `key` with the registration's digest `offered`. A conflict is
    /// not reported, because the caller reads again and retries.
    async fn create_operation<O: HubOperation>(
        &self,
        key: &str,
        mut operation: O,
        offered: &str,
    ) -> Result<(), ApiError> {
        begin(operation.meta_mut(), self.clock.now());
        operation.meta_mut().annotations.insert(TRUSTED.to_owned(), "false".to_owned());
        let (operation, admitted) = self.admit(&operation, None).await?;
        let ObjectMeta { namespace, name, uid, .. } = operation.meta();
        if self.objects.get::<O>(namespace, name, Consistency::Linearizable).await?.is_some() {
            return Err(ApiError::AlreadyExists(Subject::new(&O::INFO, name)));
        }
        let record = RegistrationRecord { name: name.clone(), uid: uid.clone() };
        let registered = RegisteredOperation { record, kind: O::KIND, offered: offered.to_owned() };
        let mut txn = Txn::create(operation.key(), self.objects.encode(&operation)?);
        let record_is_absent = Compare::Absent { key: key.to_owned() };
        txn.compares.extend([record_is_absent].into_iter().chain(admitted.compares));
        txn.ops.push(Op::Put { key: key.to_owned(), value: serde_json::to_vec(&registered).map_err(no_json)? });
        txn.ops.extend(admitted.ops);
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

    /// Deletes the registered operation, unless it is gone or another object has taken its name.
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

/// Returns a copy of `existing` with the spec of `desired` and the next generation.
fn with_spec_of<O: HubOperation>(existing: &O, desired: &O) -> Result<O, ApiError> {
    let mut next = existing.to_value().map_err(no_json)?;
    next["spec"] = desired.to_value().map_err(no_json)?["spec"].take();
    let mut next = O::from_value(&next).map_err(|error| ApiError::BadRequest(error.to_string()))?;
    next.meta_mut().generation += 1;
    Ok(next)
}

/// The status reported for an operation that was deleted on the hub.
fn deleted() -> Value {
    let phase = OperationPhase::Cancelled;
    let message = "it was deleted on the hub";
    serde_json::json!({ "phase": phase, "reason": "Deleted", "message": message })
}
