//! ① What goes with a deleted dataset, so that it does not apply to a later dataset of the same name: its followers,
//! and the Placements and CopyRules that name no other. Those that name others too lose its name.
//!
//! An object with an owner is left to that owner.

use std::collections::BTreeSet;

use fluvial_base::store::{KeyValue, Txn, TxnOutcome};
use fluvial_kinds::kinds::data::copyrule::CopyRule;
use fluvial_kinds::kinds::data::placement::{DatasetChoice, Placement};
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation::Recurring as _;
use fluvial_kinds::resource::{Kind, Resource};
use fluvial_raft::store::Consistency;
use jiff::Timestamp;

use crate::delete::{Deletion, Preconditions, delete_object};
use crate::objects::{Objects, Stored, visit_all};
use crate::status::{ApiError, Subject};
use crate::stored::{MAX_ATTEMPTS, too_busy};

/// Clears up after the deletion of some datasets of one namespace.
pub struct Belongings<'a> {
    pub objects: &'a Objects,
    pub namespace: &'a str,
    pub datasets: &'a BTreeSet<String>,
    pub dry_run: bool,
    pub now: Timestamp,
}

/// An object that belonged to a deleted dataset.
pub struct Belonging {
    /// Its key in the store.
    pub key: String,
    /// Its kind and name, for people.
    pub label: String,
    /// Whether it was deleted. Otherwise it has only lost the dataset's name.
    pub is_deleted: bool,
}

impl Belongings<'_> {
    /// Deletes what belongs to the datasets, and returns it with the objects that only lose their names.
    ///
    /// # Errors
    /// If the store is unavailable. What was deleted until then stays deleted.
    pub async fn delete(&self) -> Result<Vec<Belonging>, ApiError> {
        let mut deleted = Vec::new();
        for follower in self.list::<DataMigrate>("\"follow\"").await? {
            let (namespace, dataset) = follower.dataset_of();
            if follower.spec.follow.is_some() && namespace == self.namespace && self.datasets.contains(dataset) {
                deleted.extend(self.delete_one(&follower, "follower").await?);
            }
        }
        deleted.extend(self.withdraw(|rule: &mut CopyRule| &mut rule.spec.datasets, "rule").await?);
        deleted.extend(self.withdraw(|placement: &mut Placement| &mut placement.spec.datasets, "placement").await?);
        Ok(deleted)
    }

    /// The namespace's objects of a kind that have no owner, and whose JSON contains `text`.
    async fn list<R: Resource>(&self, text: &str) -> Result<Vec<R>, ApiError> {
        let mut found = Vec::new();
        let has_text = |item: &&KeyValue| std::str::from_utf8(&item.value).is_ok_and(|json| json.contains(text));
        let visit = |page: Vec<KeyValue>| {
            let decoded = page.iter().filter(has_text).filter_map(|item| self.objects.decode::<R>(item).ok());
            found
                .extend(decoded.map(|stored| stored.object).filter(|object| object.meta().owner_references.is_empty()));
        };
        visit_all(&*self.objects.store, &R::INFO.namespace_prefix(self.namespace), Consistency::Linearizable, visit)
            .await?;
        Ok(found)
    }

    /// Takes the datasets out of the objects of a kind that name them, and deletes those that then choose nothing.
    async fn withdraw<R: Resource>(
        &self,
        choice: fn(&mut R) -> &mut DatasetChoice,
        noun: &str,
    ) -> Result<Vec<Belonging>, ApiError> {
        let mut changed = Vec::new();
        for mut object in self.list::<R>("\"names\"").await? {
            if !self.drop_names(choice(&mut object)) {
                continue;
            }
            if *choice(&mut object) == DatasetChoice::default() {
                changed.extend(self.delete_one(&object, noun).await?);
                continue;
            }
            if !self.dry_run {
                self.shorten(&object.meta().name, choice).await?;
            }
            changed.push(Belonging {
                key: object.key(),
                label: format!("{noun} {}", object.meta().name),
                is_deleted: false,
            });
        }
        Ok(changed)
    }

    /// Takes the datasets out of a choice. Returns whether it named any of them.
    fn drop_names(&self, choice: &mut DatasetChoice) -> bool {
        choice.names.extract_if(.., |name| self.datasets.contains(name)).count() > 0
    }

    /// Stores the object `name` without the names of the datasets.
    async fn shorten<R: Resource>(&self, name: &str, choice: fn(&mut R) -> &mut DatasetChoice) -> Result<(), ApiError> {
        for _ in 0..MAX_ATTEMPTS {
            let stored = self.objects.get::<R>(self.namespace, name, Consistency::Linearizable).await?;
            let Some(Stored { mut object, revision }) = stored else { return Ok(()) };
            self.drop_names(choice(&mut object));
            object.meta_mut().generation += 1;
            let txn = Txn::replace(object.key(), revision, self.objects.encode(&object)?);
            if let TxnOutcome::Committed { .. } = self.objects.txn(txn).await? {
                return Ok(());
            }
        }
        Err(too_busy(Subject::new(&R::INFO, name)))
    }

    async fn delete_one<R: Resource>(&self, object: &R, noun: &str) -> Result<Option<Belonging>, ApiError> {
        let meta = object.meta();
        let preconditions = Preconditions { uid: Some(meta.uid.clone()), resource_version: None };
        let how = Deletion { preconditions, dry_run: self.dry_run, orphan: false };
        match delete_object(self.objects, self.now, &Kind::of::<R>(), self.namespace, &meta.name, &how).await {
            Ok(_) => {
                Ok(Some(Belonging { key: object.key(), label: format!("{noun} {}", meta.name), is_deleted: true }))
            }
            Err(ApiError::NotFound(_) | ApiError::Conflict { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
