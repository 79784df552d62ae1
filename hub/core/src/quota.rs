//! ① Quotas: limits on the number of a namespace's objects and on their priorities. The limits on costs and bytes are
//! enforced by the planner.
//!
//! Creating a counted object updates the quota's status in the same transaction, conditional on the quota's revision.
//! If two creates are concurrent, the second retries, so together they never exceed the limit.
//!
//! Deliberately absent: deletions (the leader recounts periodically).

use std::collections::BTreeMap;

use fluvial_base::store::{Compare, Op, Txn};
use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::kinds::identity::quota::{Quota, QuotaStatus, counted};
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_raft::store::{Consistency, ListRequest, REMAINING_CAP};
use serde_json::Value;

use crate::objects::{ObjectError, Objects, Stored};
use crate::status::Subject;
use crate::stored;

/// Maximum quotas evaluated per namespace.
const MAX_QUOTAS: usize = 100;
/// The page size for counting objects.
const PAGE: usize = 5_000;

/// The preconditions and writes that count a new object, or a message that names the exhausted quota.
pub type Counted = Result<(Vec<Compare>, Vec<Op>), String>;

/// Checks a new object against its namespace's quotas. The outer error is a failed read, and the inner one an exhausted
/// quota.
///
/// Admitting on a stale read is safe, because a concurrent create on any hub changes the quota's revision.
pub async fn admit(objects: &Objects, info: &KindInfo, namespace: &str, name: &str) -> Result<Counted, ObjectError> {
    if counted(KINDS, info.plural).is_none_or(|known| known.group != info.group) {
        // Quotas do not count this kind, so no preconditions or writes are needed.
        return Ok(Ok(Default::default()));
    }
    match admit_by(objects, info, namespace, name, Consistency::Stale).await {
        // Never refuse on stale data alone: check again with a linearizable read.
        Err(_) | Ok(Err(_)) => admit_by(objects, info, namespace, name, Consistency::Linearizable).await,
        admitted => admitted,
    }
}

/// Counts the namespace's objects of this kind against each quota that limits them. If there is room, returns the
/// writes that add the new object to the quotas' statuses.
async fn admit_by(
    objects: &Objects,
    info: &KindInfo,
    namespace: &str,
    name: &str,
    consistency: Consistency,
) -> Result<Counted, ObjectError> {
    let mut compares = Vec::new();
    let mut ops = Vec::new();
    for Stored { object: mut quota, revision } in in_namespace(objects, namespace, consistency).await? {
        let Some(max) = quota.spec.objects.get(info.plural).copied() else { continue };
        let object_count = count(objects, info, namespace, consistency).await?;
        if object_count >= max {
            let subject = Subject::new(info, name);
            let message = format!(
                "{}forbidden: quota \"{}\" of namespace \"{namespace}\" allows {max} {}, and {object_count} exist",
                subject.described(),
                quota.metadata.name,
                info.plural
            );
            return Ok(Err(message));
        }
        let status = quota.status.get_or_insert_default();
        status.objects.insert(info.plural.to_owned(), object_count + 1);
        let key = quota.key();
        compares.push(Compare::UnchangedSince { key: key.clone(), revision });
        ops.push(Op::Put { key, value: objects.encode(&quota)? });
    }
    Ok(Ok((compares, ops)))
}

/// Returns why a quota forbids the operation's priority, if it does. A write that does not raise the priority is always
/// allowed.
pub(crate) async fn priority_refusal(
    objects: &Objects,
    operation: &Value,
    old: Option<&Value>,
) -> Result<Option<String>, ObjectError> {
    let priority_of = |operation: &Value| operation["spec"]["priority"].as_i64().unwrap_or(0).max(0);
    let priority = priority_of(operation);
    let namespace = stored::meta(operation, "namespace");
    if priority <= old.map_or(0, priority_of) {
        return Ok(None);
    }
    let quotas = in_namespace(objects, namespace, Consistency::Linearizable).await?;
    let lowest =
        quotas.iter().filter_map(|quota| Some((quota.object.spec.max_priority?, &quota.object.metadata.name))).min();
    Ok(lowest.filter(|(max, _)| priority > i64::from(*max)).map(|(max, name)| {
        format!("priority {priority} is forbidden: quota \"{name}\" of namespace \"{namespace}\" allows at most {max}")
    }))
}

/// Recounts the usage of every quota and updates its status.
pub async fn refresh(objects: &Objects) -> Result<(), ObjectError> {
    for Stored { object: mut quota, revision } in objects.list::<Quota>(Consistency::Linearizable).await? {
        let mut existing = BTreeMap::new();
        for plural in quota.spec.objects.keys() {
            if let Some(info) = counted(KINDS, plural) {
                existing.insert(
                    plural.clone(),
                    count(objects, info, &quota.metadata.namespace, Consistency::Linearizable).await?,
                );
            }
        }
        let status = Some(QuotaStatus { objects: existing, ..quota.status.clone().unwrap_or_default() });
        if quota.status != status {
            quota.status = status;
            // A conflict is left to the next round.
            objects.txn(Txn::replace(quota.key(), revision, objects.encode(&quota)?)).await?;
        }
    }
    Ok(())
}

/// The quotas of a namespace.
pub async fn in_namespace(
    objects: &Objects,
    namespace: &str,
    consistency: Consistency,
) -> Result<Vec<Stored<Quota>>, ObjectError> {
    let prefix = Quota::INFO.namespace_prefix(namespace);
    let request =
        ListRequest { prefix: prefix.clone(), limit: Some(MAX_QUOTAS), consistency, ..ListRequest::default() };
    let listing = objects.store.list(request).await.map_err(|source| ObjectError::Store { key: prefix, source })?;
    listing.items.iter().map(|kv| objects.decode(kv)).collect()
}

/// Counts the objects of a kind in a namespace. The store counts at most [`REMAINING_CAP`] keys beyond a page, so this
/// reads pages until fewer remain.
pub async fn count(
    objects: &Objects,
    info: &KindInfo,
    namespace: &str,
    consistency: Consistency,
) -> Result<u64, ObjectError> {
    let prefix = info.namespace_prefix(namespace);
    let mut request =
        ListRequest { prefix: prefix.clone(), consistency, counts_remaining: true, ..ListRequest::page(1) };
    let mut listed_count = 0;
    loop {
        let page = objects.store.list(request.clone()).await;
        let mut page = page.map_err(|source| ObjectError::Store { key: prefix.clone(), source })?;
        listed_count += page.items.len() as u64;
        let remaining_count = page.remaining.unwrap_or_default();
        if remaining_count < REMAINING_CAP {
            return Ok(listed_count + remaining_count);
        }
        request.after = page.items.pop().map(|last| last.key);
        request.limit = Some(PAGE);
    }
}
