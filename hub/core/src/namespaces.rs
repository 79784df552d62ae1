//! ① Keeps a new namespace from inheriting anything from a deleted namespace of the same name.

use fluvial_base::incarnation::{DELETED_NAMESPACES, Incarnation};
use fluvial_base::store::{Compare, Op, Revision, Txn, TxnOutcome};
use fluvial_kinds::kinds::core::Namespace;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::identity::accessgrant::AccessGrant;
use fluvial_kinds::kinds::identity::identitygrant::IdentityGrant;
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::Consistency;

use crate::objects::{ObjectError, Objects, Stored};

/// Reads the uid and creation time of the namespace that has this name now. They tell it apart from a deleted namespace
/// of the same name.
pub async fn incarnation(objects: &Objects, name: &str) -> Result<Option<Incarnation>, ObjectError> {
    let found = objects.get::<Namespace>("", name, Consistency::Stale).await?.map(|stored| stored.object.metadata);
    Ok(found.map(|meta| Incarnation { created: meta.creation_timestamp.unwrap_or_default(), uid: meta.uid }))
}

/// The write that records a deleted namespace's uid under its name. It lets the hub tell the deleted namespace's claims
/// on locations from those of a later namespace with the same name.
pub(crate) fn tombstone(name: &str, uid: &str) -> Op {
    Op::Put { key: format!("{DELETED_NAMESPACES}{name}"), value: serde_json::json!(uid).to_string().into_bytes() }
}

/// Builds the transactions that remove a namespace from every AccessGrant and IdentityGrant that names it. Each comes
/// with a label for messages, such as `accessgrant NAME`.
async fn withdrawals(objects: &Objects, name: &str) -> Result<Vec<(String, Txn)>, ObjectError> {
    let remove_namespace = |names: &mut Vec<String>| names.extract_if(.., |listed| listed == name).count() > 0;
    let mut labelled_txns = Vec::new();
    for Stored { object: mut grant, revision } in objects.list::<AccessGrant>(Consistency::Linearizable).await? {
        if remove_namespace(&mut grant.spec.namespaces) {
            grant.metadata.generation += 1;
            // Delete a grant that no longer applies to any namespace. Otherwise `fluvial namespace allow` would reuse
            // it, and so grant its old clusters and Storages again.
            let txn = if grant.spec.namespaces.is_empty() && grant.spec.namespace_selector.is_none() {
                Txn::delete(grant.key(), revision)
            } else {
                Txn::replace(grant.key(), revision, objects.encode(&grant)?)
            };
            labelled_txns.push((format!("accessgrant {}", grant.metadata.name), txn));
        }
    }
    // An IdentityGrant without namespaces is kept: it still marks its clusters as having a cloud identity, which keeps
    // users' programs off those clusters.
    for Stored { object: mut grant, revision } in objects.list::<IdentityGrant>(Consistency::Stale).await? {
        if remove_namespace(&mut grant.spec.namespaces) {
            grant.metadata.generation += 1;
            let txn = Txn::replace(grant.key(), revision, objects.encode(&grant)?);
            labelled_txns.push((format!("identitygrant {}", grant.metadata.name), txn));
        }
    }
    Ok(labelled_txns)
}

/// Removes a terminating namespace from all grants, provided that the namespace is unchanged since `revision`. Returns
/// false after a conflict.
pub(crate) async fn withdraw_grants(objects: &Objects, name: &str, revision: Revision) -> Result<bool, ObjectError> {
    for (_, mut txn) in withdrawals(objects, name).await? {
        txn.compares.push(Compare::UnchangedSince { key: Namespace::INFO.key("", name), revision });
        if matches!(objects.txn(txn).await?, TxnOutcome::Conflict { .. }) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The warnings for deleting a namespace: the grants that it is removed from, and the repositories that keep its
/// snapshots.
pub async fn deletion_warnings(objects: &Objects, name: &str) -> Result<Vec<String>, ObjectError> {
    const MAX_NAMED: usize = 10;

    // Joins the first `MAX_NAMED` names for a message. Returns `None` if there are no names.
    let join_names = |names: Vec<String>| {
        let more = if names.len() > MAX_NAMED { " and more" } else { "" };
        (!names.is_empty()).then(|| names[..names.len().min(MAX_NAMED)].join(", ") + more)
    };
    let grants = withdrawals(objects, name).await?.into_iter().map(|(grant, _)| grant).collect();
    let prefix = format!("{name}/");
    let has_snapshots = |repository: &BackupRepository| {
        repository
            .status
            .iter()
            .flat_map(|status| &status.snapshots)
            .any(|snapshot| snapshot.dataset.starts_with(&prefix))
    };
    let repositories = objects.all::<BackupRepository>(Consistency::Stale).await?.into_iter();
    let repositories = repositories.filter(has_snapshots).map(|repository| repository.metadata.name).collect();
    let grant_warning = join_names(grants)
        .map(|listed_names| format!("namespace {name} is taken out of {listed_names}: do the same in any manifests"));
    let snapshot_warning = join_names(repositories).map(|listed_names| {
        format!(
            "snapshots of namespace {name} stay in repository {listed_names}: only an administrator can restore them"
        )
    });
    Ok(grant_warning.into_iter().chain(snapshot_warning).collect())
}
