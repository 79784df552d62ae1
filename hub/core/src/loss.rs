//! ① Finds the datasets that a deletion takes bytes from, and asks [`loss::of`] what each would lose.

use std::collections::BTreeSet;

use fluvial_base::store::KeyValue;
use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::core::Namespace;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::identity::accessgrant::AccessGrant;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::resource::{Kind, KindInfo, Resource as _};
use fluvial_kinds::status::loss::{self, Change, Loss};
use fluvial_raft::store::Consistency;
use serde::Deserialize as _;

use crate::admission::is;
use crate::objects::{Objects, select, visit_all};
use crate::status::ApiError;
use crate::stored;

/// A dataset, and what a deletion does to it.
pub struct Affected {
    pub dataset: ObjectMeta,
    pub loss: Loss,
}

/// Whether deleting an object of this kind can lose anything.
pub fn concerns(info: &KindInfo) -> bool {
    let holds_bytes = is::<Dataset>(info) || is::<Namespace>(info) || is::<Storage>(info) || is::<Cluster>(info);
    holds_bytes || is::<Placement>(info) || is::<AccessGrant>(info)
}

/// Reads the metadata of an object of any kind, which holds its consent to a loss. `None` if there is no such object.
///
/// # Errors
/// If the store cannot be read.
pub async fn metadata(
    objects: &Objects,
    kind: &Kind,
    namespace: &str,
    name: &str,
) -> Result<Option<ObjectMeta>, ApiError> {
    let current = stored::get(objects, kind, &kind.info.key(namespace, name), Consistency::Linearizable).await?;
    Ok(current.and_then(|current| ObjectMeta::deserialize(&current.object["metadata"]).ok()))
}

/// What deleting these objects of one kind together does to the datasets that have no other copy of something.
///
/// # Errors
/// If the store cannot be read.
pub async fn of_deletion(
    objects: &Objects,
    info: &KindInfo,
    leaving: &[ObjectMeta],
) -> Result<Vec<Affected>, ApiError> {
    let names: BTreeSet<String> = leaving.iter().map(|object| object.name.clone()).collect();
    let mut affected = Vec::new();
    if is::<Cluster>(info) {
        affected = below(objects, &Dataset::INFO.prefix(), Change::RemoveClusters(&names)).await?;
    } else if is::<Storage>(info) {
        affected = below(objects, &Dataset::INFO.prefix(), Change::DeleteStorages(&names)).await?;
    } else if is::<AccessGrant>(info) {
        let delete = |grants: &mut Grants| grants.specs.retain(|name, _| !names.contains(name));
        affected = of_revocation(objects, &delete).await?;
    } else if is::<Namespace>(info) {
        for name in &names {
            affected.extend(below(objects, &Dataset::INFO.namespace_prefix(name), Change::DeleteDataset).await?);
        }
    } else if is::<Dataset>(info) {
        for ObjectMeta { namespace, name, .. } in leaving {
            affected.extend(named(objects, namespace, name, Change::DeleteDataset).await?);
        }
    } else if is::<Placement>(info) {
        for namespace in BTreeSet::from_iter(leaving.iter().map(|object| object.namespace.clone())) {
            let mut placements = Vec::new();
            for object in leaving {
                if object.namespace == namespace {
                    let stored = objects.find::<Placement>(&namespace, &object.name, Consistency::Stale).await?;
                    placements.extend(stored);
                }
            }
            let change = Change::EndPlacements(&placements);
            if let [placement] = &placements[..]
                && let Some(name) = placement.spec.datasets.only()
            {
                affected.extend(named(objects, &namespace, name, change).await?);
            } else {
                affected.extend(below(objects, &Dataset::INFO.namespace_prefix(&namespace), change).await?);
            }
        }
    }
    Ok(affected)
}

/// What a change of the grants, or of the labels that they select, does to the datasets of the namespaces that lose a
/// cluster. Their caches there are emptied.
///
/// # Errors
/// If the store cannot be read.
pub async fn of_revocation(
    objects: &Objects,
    change: &(dyn Fn(&mut Grants) + Sync),
) -> Result<Vec<Affected>, ApiError> {
    let before = crate::grants::load_all(objects, Consistency::Linearizable).await?;
    let mut after = before.clone();
    change(&mut after);
    let mut affected = Vec::new();
    if after.is_open() {
        return Ok(affected);
    }
    // Unless a grant or a namespace's labels have changed, only a cluster with other labels can be lost.
    let has_same_rules = (&before.specs, &before.namespaces) == (&after.specs, &after.namespaces);
    let clusters =
        before.clusters.iter().filter(|(name, labels)| !has_same_rules || after.clusters.get(*name) != Some(labels));
    let clusters: Vec<&String> = clusters.map(|(name, _)| name).collect();
    for namespace in before.namespaces.keys() {
        let is_lost =
            |name: &&&String| before.allows_cluster(namespace, name) && !after.allows_cluster(namespace, name);
        let lost: BTreeSet<String> = clusters.iter().filter(is_lost).map(|name| (*name).clone()).collect();
        if !lost.is_empty() {
            let prefix = Dataset::INFO.namespace_prefix(namespace);
            affected.extend(below(objects, &prefix, Change::RemoveClusters(&lost)).await?);
        }
    }
    affected.retain(|one| !after.leaves_unbound(&one.dataset));
    Ok(affected)
}

/// What a dataset loses if its new labels take it out of Placements that name a version.
///
/// # Errors
/// If the store cannot be read.
pub async fn of_relabelling(objects: &Objects, old: &ObjectMeta, new: &ObjectMeta) -> Result<Vec<Affected>, ApiError> {
    let is_left = |Placement { spec, .. }: &Placement| {
        !spec.version.is_empty() && spec.datasets.includes(old) && !spec.datasets.includes(new)
    };
    let left = select(objects, &Placement::INFO.namespace_prefix(&old.namespace), is_left).await?;
    if left.is_empty() {
        return Ok(Vec::new());
    }
    Ok(Vec::from_iter(named(objects, &old.namespace, &old.name, Change::EndPlacements(&left)).await?))
}

/// What a change does to one dataset. An unreadable dataset loses nothing, so that it can be deleted.
async fn named(
    objects: &Objects,
    namespace: &str,
    name: &str,
    change: Change<'_>,
) -> Result<Option<Affected>, ApiError> {
    let item = objects.store.get(&Dataset::INFO.key(namespace, name), Consistency::Linearizable).await?;
    Ok(item.and_then(|item| judge(objects, &item, change)))
}

/// What a change does to the datasets under a key prefix.
async fn below(objects: &Objects, prefix: &str, change: Change<'_>) -> Result<Vec<Affected>, ApiError> {
    let mut affected = Vec::new();
    let visit = |page: Vec<KeyValue>| affected.extend(page.iter().filter_map(|item| judge(objects, item, change)));
    visit_all(&*objects.store, prefix, Consistency::Linearizable, visit).await?;
    Ok(affected)
}

fn judge(objects: &Objects, item: &KeyValue, change: Change<'_>) -> Option<Affected> {
    // Search the JSON text first, because decoding every dataset of a large fleet would take seconds.
    let json = std::str::from_utf8(&item.value).ok()?;
    let may_lose = match change {
        Change::DeleteStorages(names) => names.iter().any(|name| json.contains(&format!("\"storage\":\"{name}\""))),
        _ => json.contains("cachedIn"),
    };
    let dataset = may_lose.then(|| objects.decode::<Dataset>(item).ok())??.object;
    let loss = loss::of(&dataset, dataset.status.as_ref()?, change);
    (loss != Loss::default()).then_some(Affected { dataset: dataset.metadata, loss })
}
