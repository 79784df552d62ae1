//! ① Registers the Datasets of member clusters with the hub, each under a name that is still free, and deregisters
//! them.
//!
//! Invariants: the registration record is written atomically with the dataset; a cluster never modifies a dataset that
//! it did not register, whatever its name; a dataset that has copies, tags or a cache in another cluster survives
//! deregistration, and returns only to the Dataset that its annotation `fluvial.io/origin` names.
//!
//! Deliberately absent: caching decisions (`model::dataset_controller`).

mod operation;

use std::collections::BTreeSet;

use fluvial_base::store::{Compare, KeyValue, Op, Txn, TxnOutcome};
use fluvial_kinds::decoding::field::Path;
use fluvial_kinds::decoding::names::NameRule;
use fluvial_kinds::kinds::core::Namespace;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::meta::TRUSTED;
use fluvial_kinds::registration::operation::prefix as operations_prefix;
use fluvial_kinds::registration::{
    CLUSTER_LABEL, DatasetRegistration, ORIGIN, RegistrationRecord, origin, outlives_registration, registration_key,
    registrations_prefix,
};
use fluvial_kinds::resource::{Kind, Resource};
use fluvial_raft::store::Consistency;
use futures::future::BoxFuture;

use crate::admission::{Origin, places, refused, space};
use crate::clock::{SharedClock, begin};
use crate::delete::{Deletion, Preconditions, delete_object};
use crate::objects::{Objects, Stored, visit_all};
use crate::status::{ApiError, Subject};
use crate::stored::MAX_ATTEMPTS;
use crate::{defaults, quota};

const DATASET: Kind = Kind::of::<Dataset>();

/// Namespaces and names of objects.
pub(crate) type Names = BTreeSet<(String, String)>;

/// Creates, updates and removes the hub's objects for the Datasets and operations of one member cluster.
pub struct Registrar<'a> {
    pub objects: &'a Objects,
    pub clock: &'a SharedClock,
    pub cluster: &'a str,
}

/// Decodes a registration record.
fn read(record: &KeyValue) -> Option<RegistrationRecord> {
    serde_json::from_slice(&record.value).ok()
}

/// The precondition that the record at `key` is still as it was read.
fn unchanged(key: &str, record: Option<&KeyValue>) -> Compare {
    match record {
        Some(record) => Compare::UnchangedSince { key: key.to_owned(), revision: record.mod_revision },
        None => Compare::Absent { key: key.to_owned() },
    }
}

impl Registrar<'_> {
    /// Creates or updates the hub's Dataset for a registration.
    ///
    /// # Errors
    /// If the Dataset is rejected, or both candidate names are taken.
    pub fn take<'a>(
        &'a self,
        registration: &'a DatasetRegistration,
    ) -> BoxFuture<'a, Result<RegistrationRecord, ApiError>> {
        Box::pin(async move {
            let mut dataset =
                Dataset::new(&registration.namespace, &registration.name, registration.spec(self.cluster));
            dataset.metadata.labels = registration.labels(self.cluster);
            registration.annotate(&mut dataset.metadata.annotations);
            dataset.metadata.annotations.insert(ORIGIN.to_owned(), registration.origin(self.cluster));
            valid(&dataset, None)?;
            for _ in 0..MAX_ATTEMPTS {
                let registered = match self.find_record(registration).await? {
                    (record, Some(existing)) => self.update_dataset(record, existing, registration, &dataset).await?,
                    (record, None) => self.create_dataset(record, registration, dataset.clone()).await?,
                };
                if let Some(registered) = registered {
                    return Ok(registered);
                }
            }
            let message = format!("the object changed {MAX_ATTEMPTS} times during this update; try again");
            Err(ApiError::Conflict { subject: Subject::new(&Dataset::INFO, &registration.name), message })
        })
    }

    /// Looks up a registration. Returns its stored record, if any, and the hub's Dataset for it, if any, paired with
    /// the record that points to that Dataset.
    ///
    /// The Dataset may be one that an earlier deregistration detached from the cluster.
    async fn find_record(
        &self,
        registration: &DatasetRegistration,
    ) -> Result<(Option<KeyValue>, Option<(RegistrationRecord, Stored<Dataset>)>), ApiError> {
        let key = registration_key(self.cluster, &registration.namespace, &registration.name);
        let record = self.objects.store.get(&key, Consistency::Linearizable).await?;
        if let Some(parsed_record) = record.as_ref().and_then(read)
            && let Some(stored_dataset) = self.read_registered(&registration.namespace, &parsed_record).await?
        {
            return Ok((record, Some((parsed_record, stored_dataset))));
        }

        // No record points to a live Dataset. Look for a detached one that this registration can take back.
        for name in registration.names(self.cluster) {
            let candidate =
                self.objects.get::<Dataset>(&registration.namespace, &name, Consistency::Linearizable).await?;
            if let Some(detached) = candidate.filter(|candidate| registration.resumes(self.cluster, &candidate.object))
            {
                let uid = detached.object.metadata.uid.clone();
                return Ok((record, Some((RegistrationRecord { name, uid }, detached))));
            }
        }
        Ok((record, None))
    }

    /// Reads the registered object, ignoring one with the same name but another uid.
    async fn read_registered<R: Resource>(
        &self,
        namespace: &str,
        registered: &RegistrationRecord,
    ) -> Result<Option<Stored<R>>, ApiError> {
        let found = self.objects.get::<R>(namespace, &registered.name, Consistency::Linearizable).await?;
        Ok(found.filter(|found| found.object.meta().uid == registered.uid))
    }

    /// Updates the hub's Dataset to match a registration, and attaches it to the cluster again if it was detached.
    /// Returns `None` after a conflict, so that the caller retries.
    async fn update_dataset(
        &self,
        stored_record: Option<KeyValue>,
        (new_record, Stored { object: mut dataset, revision }): (RegistrationRecord, Stored<Dataset>),
        registration: &DatasetRegistration,
        desired: &Dataset,
    ) -> Result<Option<RegistrationRecord>, ApiError> {
        let old_dataset = dataset.clone();
        // Each new generation triggers a rescan, so a change of runtimes must not increase the generation.
        dataset.spec.runtimes.clone_from(&desired.spec.runtimes);
        if dataset.spec != desired.spec {
            dataset.spec = desired.spec.clone();
            dataset.metadata.generation += 1;
        }
        // Keep labels added on the hub.
        dataset.metadata.labels.extend(desired.metadata.labels.clone());
        registration.annotate(&mut dataset.metadata.annotations);
        dataset.metadata.annotations.insert(ORIGIN.to_owned(), registration.origin(self.cluster));

        // If the stored record does not point to this Dataset, the Dataset was detached and is now being taken back.
        let is_resumed = stored_record.as_ref().and_then(read).as_ref() != Some(&new_record);
        if is_resumed && let Some(status) = &mut dataset.status {
            // The sources may have changed while nobody scanned them.
            status.scan.request();
        }
        if dataset == old_dataset {
            return Ok(Some(new_record));
        }

        // The sources now come from the cluster and not from an administrator, so the Dataset is no longer trusted.
        if is_resumed || dataset.spec.mounts != old_dataset.spec.mounts {
            dataset.metadata.annotations.insert(TRUSTED.to_owned(), "false".to_owned());
        }
        self.admit_dataset(&dataset, Some(&old_dataset)).await?;
        let mut txn = Txn::replace(dataset.key(), revision, self.objects.encode(&dataset)?);
        let key = registration_key(self.cluster, &registration.namespace, &registration.name);
        txn.compares.push(unchanged(&key, stored_record.as_ref()));
        if is_resumed {
            txn.ops.push(Op::Put { key, value: serde_json::to_vec(&new_record).map_err(no_json)? });
        }
        let outcome = self.objects.store.txn(txn).await?;
        Ok(matches!(outcome, TxnOutcome::Committed { .. }).then_some(new_record))
    }

    /// Creates the hub's Dataset for a registration under the first free name, together with its record. Returns `None`
    /// after a conflict, so that the caller retries.
    async fn create_dataset(
        &self,
        stored_record: Option<KeyValue>,
        registration: &DatasetRegistration,
        mut dataset: Dataset,
    ) -> Result<Option<RegistrationRecord>, ApiError> {
        dataset.metadata.annotations.insert(TRUSTED.to_owned(), "false".to_owned());
        // Check the grants first, so that a refused dataset leaves no new namespace behind.
        self.admit_dataset(&dataset, None).await?;
        let namespace_precondition = self.namespace(&registration.namespace).await?;
        let names = registration.names(self.cluster);
        let mut free_name = None;
        for name in &names {
            if self.objects.get::<Dataset>(&registration.namespace, name, Consistency::Linearizable).await?.is_none() {
                free_name = Some(name.clone());
                break;
            }
        }
        let Some(name) = free_name else {
            return Err(ApiError::AlreadyExists(Subject::new(&Dataset::INFO, &names.join("\" and \""))));
        };

        // Write the Dataset, its record and the quotas' counts in one transaction.
        dataset.metadata.name.clone_from(&name);
        begin(&mut dataset.metadata, self.clock.now());
        let new_record = RegistrationRecord { name, uid: dataset.metadata.uid.clone() };
        let key = registration_key(self.cluster, &registration.namespace, &registration.name);
        let mut txn = Txn::create(dataset.key(), self.objects.encode(&dataset)?);
        let quota_outcome =
            quota::admit(self.objects, &Dataset::INFO, &registration.namespace, &new_record.name).await?;
        let subject = Some(Subject::new(&Dataset::INFO, &new_record.name));
        let (quota_compares, quota_ops) = quota_outcome.map_err(|message| ApiError::Forbidden { subject, message })?;
        txn.compares.extend(
            [unchanged(&key, stored_record.as_ref()), namespace_precondition].into_iter().chain(quota_compares),
        );
        txn.ops.push(Op::Put { key, value: serde_json::to_vec(&new_record).map_err(no_json)? });
        txn.ops.extend(quota_ops);
        let outcome = self.objects.store.txn(txn).await?;
        Ok(matches!(outcome, TxnOutcome::Committed { .. }).then_some(new_record))
    }

    /// Checks that the dataset's namespace is granted this cluster and the folders that the dataset names, and that
    /// the hubs have room for it.
    async fn admit_dataset(&self, dataset: &Dataset, old: Option<&Dataset>) -> Result<(), ApiError> {
        let object = dataset.to_value().map_err(no_json)?;
        let old = old.map(Dataset::to_value).transpose().map_err(no_json)?;
        let checked = places::check(self.objects, &Dataset::INFO, &object, old.as_ref(), Origin::Cluster(self.cluster));
        checked.await.map_err(|error| refused(Subject::new(&Dataset::INFO, &dataset.metadata.name), error))?;
        Ok(space::check(&self.objects.store.space(), &object, old.as_ref(), Origin::Cluster(self.cluster))?)
    }

    /// Creates the namespace if needed and returns a precondition that it is unchanged.
    async fn namespace(&self, name: &str) -> Result<Compare, ApiError> {
        let found = self.objects.get::<Namespace>("", name, Consistency::Linearizable).await?;
        if let Some(Stored { object, revision }) = found {
            if object.metadata.deletion_timestamp.is_some() {
                let message =
                    format!("namespace {name} is being terminated on the hub: nothing new can be created there");
                return Err(ApiError::Forbidden { subject: Some(Subject::new(&Namespace::INFO, name)), message });
            }
            return Ok(Compare::UnchangedSince { key: object.key(), revision });
        }
        let namespace = defaults::namespace(name, self.clock.as_ref());
        let key = namespace.key();
        match self.objects.store.txn(Txn::create(key.clone(), self.objects.encode(&namespace)?)).await? {
            TxnOutcome::Committed { revision } => Ok(Compare::UnchangedSince { key, revision }),
            // Another request has just created the namespace. Return a precondition that will fail, so that the caller
            // retries.
            TxnOutcome::Conflict { .. } => Ok(Compare::Absent { key }),
        }
    }

    /// Deregisters all of the cluster's datasets and operations except those named in `datasets` and `operations`.
    /// Returns how many it has deregistered.
    pub fn retain<'a>(&'a self, datasets: &'a Names, operations: &'a Names) -> BoxFuture<'a, Result<u64, ApiError>> {
        Box::pin(async move {
            let mut deregistered = 0;
            for (record, namespace) in self.gone(&operations_prefix(self.cluster), operations).await? {
                if let Ok(registered) = serde_json::from_slice(&record.value) {
                    self.end_operation(&namespace, &registered).await?;
                }
                self.objects.store.txn(Txn::delete(record.key, record.mod_revision)).await?;
                deregistered += 1;
            }
            for (record, namespace) in self.gone(&registrations_prefix(self.cluster), datasets).await? {
                if let Some(registered) = read(&record) {
                    let local_name = record.key.rsplit('/').next().unwrap_or_default();
                    self.deregister(&namespace, local_name, &registered).await?;
                }
                self.objects.store.txn(Txn::delete(record.key, record.mod_revision)).await?;
                deregistered += 1;
            }
            Ok(deregistered)
        })
    }

    /// The datasets that would be deleted with the cluster, each as its namespace and its name on the hub.
    pub async fn deleted_with_cluster(&self) -> Result<Vec<(String, String)>, ApiError> {
        let mut datasets = Vec::new();
        for (record, namespace) in self.gone(&registrations_prefix(self.cluster), &Names::new()).await? {
            let Some(RegistrationRecord { name, uid }) = read(&record) else { continue };
            let stored_dataset = self.objects.get::<Dataset>(&namespace, &name, Consistency::Stale).await?;
            if let Some(stored_dataset) =
                stored_dataset.filter(|stored_dataset| stored_dataset.object.metadata.uid == uid)
                && !self.stays_on_hub(&stored_dataset.object).await?
            {
                datasets.push((namespace, name));
            }
        }
        Ok(datasets)
    }

    /// Whether a dataset outlives its registration: it has copies or tags, or another cluster caches it.
    async fn stays_on_hub(&self, dataset: &Dataset) -> Result<bool, ApiError> {
        if outlives_registration(dataset) {
            return Ok(true);
        }
        let meta = &dataset.metadata;
        let prefix = CacheLocation::INFO.key(&meta.namespace, &format!("{}.", meta.name));
        let mut is_cached_elsewhere = false;
        visit_all(self.objects.store.as_ref(), &prefix, Consistency::Linearizable, |page| {
            let mut caches = page.iter().filter_map(|item| self.objects.decode::<CacheLocation>(item).ok());
            is_cached_elsewhere |=
                caches.any(|cache| cache.object.spec.dataset == meta.name && cache.object.spec.cluster != self.cluster);
        })
        .await?;
        Ok(is_cached_elsewhere)
    }

    /// Lists the registration records under `prefix` whose namespace and name are not in `names`. Each comes with its
    /// namespace.
    async fn gone(&self, prefix: &str, names: &Names) -> Result<Vec<(KeyValue, String)>, ApiError> {
        let mut gone = Vec::new();
        visit_all(self.objects.store.as_ref(), prefix, Consistency::Linearizable, |page| {
            let if_unlisted = |kv: KeyValue| {
                let (namespace, name) = kv.key.strip_prefix(prefix)?.split_once('/')?;
                let namespace = namespace.to_owned();
                let name = name.to_owned();
                (!names.contains(&(namespace.clone(), name))).then_some((kv, namespace))
            };
            gone.extend(page.into_iter().filter_map(if_unlisted));
        })
        .await?;
        Ok(gone)
    }

    /// Deletes a registered Dataset from the hub. One that has copies, tags or caches elsewhere is only detached from
    /// its cluster, where it was called `local_name`.
    async fn deregister(&self, namespace: &str, local_name: &str, record: &RegistrationRecord) -> Result<(), ApiError> {
        let RegistrationRecord { name, uid } = record;
        for _ in 0..MAX_ATTEMPTS {
            let Some(Stored { object: mut dataset, revision }) =
                self.read_registered::<Dataset>(namespace, record).await?
            else {
                return Ok(());
            };
            if !self.stays_on_hub(&dataset).await? {
                let preconditions =
                    Preconditions { uid: Some(uid.clone()), resource_version: Some(revision.to_string()) };
                let deletion = Deletion { preconditions, ..Deletion::default() };
                match delete_object(self.objects, self.clock.now(), &DATASET, namespace, name, &deletion).await {
                    Err(ApiError::Conflict { .. }) => continue,
                    Err(ApiError::NotFound(_)) | Ok(_) => return Ok(()),
                    Err(error) => return Err(error),
                }
            }
            dataset.metadata.labels.remove(CLUSTER_LABEL);
            dataset.spec.runtimes.clear();
            // Earlier releases did not record the origin when they registered a dataset.
            dataset
                .metadata
                .annotations
                .entry(ORIGIN.to_owned())
                .or_insert_with(|| origin(self.cluster, local_name, ""));
            let txn = Txn::replace(dataset.key(), revision, self.objects.encode(&dataset)?);
            if let TxnOutcome::Committed { .. } = self.objects.store.txn(txn).await? {
                tracing::info!(
                    self.cluster,
                    namespace,
                    name,
                    "the dataset has copies, tags or caches elsewhere, so it stays registered without its cluster"
                );
                return Ok(());
            }
        }
        let message = format!("the object changed {MAX_ATTEMPTS} times while being unregistered; try again");
        Err(ApiError::Conflict { subject: Subject::new(&Dataset::INFO, name), message })
    }
}

/// Converts a serialization error into a 400 error.
fn no_json(error: serde_json::Error) -> ApiError {
    ApiError::BadRequest(error.to_string())
}

/// Validates an object. `old` is the stored object that it would replace.
fn valid<R: Resource>(object: &R, old: Option<&R>) -> Result<(), ApiError> {
    let json = object.to_value().map_err(no_json)?;
    let old = old.map(R::to_value).transpose().map_err(no_json)?;
    let errors = (Kind::of::<R>().validate)(&json, old.as_ref());
    let mut errors = errors.map_err(|error| ApiError::BadRequest(error.to_string()))?;
    let namespace = &object.meta().namespace;
    if let Some(problem) = NameRule::Dns1123Label.problem(namespace) {
        errors.invalid(&Path::root("metadata").key("namespace"), namespace, problem);
    }
    if errors.is_empty() {
        return Ok(());
    }
    Err(ApiError::Invalid { subject: Subject::new(&R::INFO, &object.meta().name), errors })
}
