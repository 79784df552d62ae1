//! ① The rules that can forbid an operation. They apply whenever an operation is created or updated, whatever its
//! origin.
//!
//! Invariant: a rule checks only what a write adds, so an operation that would no longer be admitted can still be
//! paused and cancelled.

use fluvial_kinds::grants::{self, Need};
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::identity::accessgrant::OPEN;
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::kinds::operations::dataload::DataLoad;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::registration::operation::{HubOperation, Target};
use fluvial_kinds::registration::{SHARED_WITH, cluster_of, is_shared_with};
use fluvial_kinds::resource::{KindInfo, Resource};
use fluvial_raft::store::Consistency;
use serde_json::Value;

use super::common::{AdmissionError, Origin, is};
use crate::grants::load_all;
use crate::objects::Objects;

/// Checks that a Quota allows an operation's priority, and that a member cluster registers only the loads, migrations
/// and backups that it may. Fails with [`AdmissionError::Forbidden`] or [`AdmissionError::NotGranted`].
pub(super) async fn check(
    objects: &Objects,
    info: &KindInfo,
    operation: &Value,
    old: Option<&Value>,
    origin: Origin<'_>,
) -> Result<(), AdmissionError> {
    // Runs and parts inherit the priority of an operation that was already admitted.
    if !matches!(origin, Origin::Run { .. } | Origin::Part { .. })
        && let Some(message) = crate::quota::priority_refusal(objects, operation, old).await?
    {
        return Err(forbidden(message));
    }
    match origin {
        Origin::Cluster(cluster) if is::<DataLoad>(info) => permit::<DataLoad>(objects, cluster, operation, old).await,
        Origin::Cluster(cluster) if is::<DataMigrate>(info) => {
            permit::<DataMigrate>(objects, cluster, operation, old).await
        }
        Origin::Cluster(cluster) if is::<DataBackup>(info) => {
            permit::<DataBackup>(objects, cluster, operation, old).await
        }
        Origin::Cluster(_) => Err(forbidden(format!("a cluster cannot register a {}", info.kind))),
        Origin::Request { .. } | Origin::Step { .. } | Origin::Run { .. } | Origin::Part { .. } => Ok(()),
    }
}

const fn forbidden(message: String) -> AdmissionError {
    AdmissionError::Forbidden { message }
}

/// Checks an operation that a cluster registers. It may copy only the cluster's own datasets.
///
/// Each target must be owned by the cluster, shared with it, or granted to the namespace together with the cluster.
async fn permit<O: HubOperation>(
    objects: &Objects,
    cluster: &str,
    operation: &Value,
    old: Option<&Value>,
) -> Result<(), AdmissionError> {
    let operation = O::from_value(operation)?;
    let old = old.map(O::from_value).transpose()?;
    let mut targets = operation.writes_to().map_err(|why| forbidden(why.to_owned()))?;
    // Only new targets are checked, so that an operation can still be changed after it has lost access to its target.
    let old_targets = old.as_ref().and_then(|old| old.writes_to().ok()).unwrap_or_default();
    targets.retain(|target| !old_targets.contains(target));
    if targets.is_empty() {
        return Ok(());
    }
    let (namespace, name) = operation.dataset_of();
    let dataset = objects.get::<Dataset>(namespace, name, Consistency::Linearizable).await?;
    if dataset.is_none_or(|dataset| cluster_of(&dataset.object) != Some(cluster)) {
        return Err(forbidden(format!(
            "dataset {namespace}/{name} does not belong to this cluster: create the operation on the hub"
        )));
    }
    for target in targets {
        let (kind, name, need, owner_and_metadata) = match target {
            Target::Storage(name) => {
                let stored_target = objects.get::<Storage>("", name, Consistency::Linearizable).await?;
                (
                    Storage::INFO.kind,
                    name,
                    Need::Storage(name.to_owned()),
                    stored_target.map(|stored| (stored.object.spec.cluster, stored.object.metadata)),
                )
            }
            Target::Repository(name) => {
                let stored_target = objects.get::<BackupRepository>("", name, Consistency::Linearizable).await?;
                (
                    BackupRepository::INFO.kind,
                    name,
                    Need::Repository(name.to_owned()),
                    stored_target.map(|stored| (stored.object.spec.cluster, stored.object.metadata)),
                )
            }
            Target::Outside => continue,
        };
        let needs = [Need::Cluster(cluster.to_owned()), need];
        let is_permitted = match owner_and_metadata {
            None => false,
            Some((owner, metadata)) if owner == cluster || is_shared_with(&metadata, cluster) => true,
            // Ignore the catch-all AccessGrant `open`. A cluster can register operations in any namespace, so that
            // grant would let every cluster write to every target.
            Some(_) => load_all(objects, Consistency::Stale).await?.without(OPEN).missing(namespace, &needs).is_empty(),
        };
        if !is_permitted {
            // Do not reveal whether the target exists.
            let message = format!(
                "the hub has no {kind} \"{name}\" that this cluster may use: if it exists, an administrator can run \
                 `{}`, or name the cluster in its annotation {SHARED_WITH}",
                grants::command(namespace, &needs)
            );
            return Err(AdmissionError::NotGranted { message });
        }
    }
    Ok(())
}
