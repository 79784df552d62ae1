//! Says in words whose access a write changes, or that its operation is a dry run, for the message of its audit entry.

use std::collections::BTreeSet;

use fluvial_base::audit::{Entry, MAX_TEXT};
use fluvial_base::helpers::text::printable;
use fluvial_base::store::Op;
use fluvial_kinds::access::SHARE_PREFIX;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::identity::rbac::{ClusterRoleBinding, RoleBinding};
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::{Consistency, Store, StoreError};
use serde_json::Value;

/// The most changes of one write that are named, which bounds the size of its transaction.
const MAX_NAMED: usize = 200;

/// Returns `entry` with what `ops` change. Changes that do not fit into its message go into further entries.
///
/// A write is conditional on the object that it was computed from, which this replica has applied. So if the object
/// that is read here is another one, the transaction fails.
pub(super) async fn described(store: &dyn Store, ops: &[Op], entry: &Entry) -> Result<Vec<Entry>, StoreError> {
    let mut changes = Vec::new();
    // The hub's own deletion of a request to join is an expiry, not a denial.
    let is_by_user = !entry.user.starts_with("system:");
    for op in ops {
        let key = op.key();
        let is_cluster = is_by_user && key.starts_with(&Cluster::INFO.prefix());
        let is_binding =
            key.starts_with(&RoleBinding::INFO.prefix()) || key.starts_with(&ClusterRoleBinding::INFO.prefix());
        let is_migration = is_by_user && key == DataMigrate::INFO.key(&entry.namespace, &entry.name);
        if !is_cluster && !is_binding && !is_migration {
            continue;
        }
        let stored = store.get(key, Consistency::Stale).await?;
        let old = stored.map_or(Value::Null, |kv| parsed(&kv.value));
        let new = if let Op::Put { value, .. } = op { parsed(value) } else { Value::Null };
        if is_cluster {
            changes.extend(of_cluster(&old, &new));
        } else if is_migration {
            let migration = if new.is_null() { &old } else { &new };
            changes.extend((migration["spec"]["dryRun"] == true).then(|| Entry::DRY_RUN.to_owned()));
        } else {
            changes.extend(of_binding(&old, &new));
        }
    }
    Ok(spread(entry, changes))
}

fn parsed(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap_or_default()
}

fn text(value: &Value) -> String {
    printable(value.as_str().unwrap_or_default())
}

fn of_cluster(old: &Value, new: &Value) -> Option<String> {
    let is_waiting = |cluster: &Value| {
        cluster["spec"]["approval"] == "Pending" && cluster["metadata"]["deletionTimestamp"].is_null()
    };
    if !is_waiting(old) || is_waiting(new) {
        return None;
    }
    let name = text(&old["metadata"]["name"]);
    if new["spec"]["approval"] == "Approved" {
        return Some(format!("approved cluster {name}"));
    }
    let is_deleted = new.is_null() || !new["metadata"]["deletionTimestamp"].is_null();
    is_deleted.then(|| format!("denied cluster {name}"))
}

/// What a binding gives, such as `dataset photos`, and to whom, such as `user ann`.
fn bound(binding: &Value) -> (String, BTreeSet<String>) {
    let role = text(&binding["roleRef"]["name"]);
    let what = role.strip_prefix(SHARE_PREFIX).map_or_else(|| format!("role {role}"), |name| format!("dataset {name}"));
    let subjects = binding["subjects"].as_array().into_iter().flatten();
    let name = |subject: &Value| format!("{} {}", text(&subject["kind"]).to_lowercase(), text(&subject["name"]));
    (what, subjects.map(name).collect())
}

fn of_binding(old: &Value, new: &Value) -> Vec<String> {
    let ((old_what, before), (what, after)) = (bound(old), bound(new));
    // A share that an earlier dataset of the same name has left behind says nothing about the new one.
    let is_same = old_what == what
        && old["metadata"]["ownerReferences"][0]["uid"] == new["metadata"]["ownerReferences"][0]["uid"];
    let (verb, preposition) = if what.starts_with("dataset ") { ("shared", "with") } else { ("gave", "to") };
    let gained = after.iter().filter(|who| !is_same || !before.contains(*who));
    let given = gained.map(|who| format!("{verb} {what} {preposition} {who}"));
    before.difference(&after).map(|who| format!("revoked {old_what} from {who}")).chain(given).collect()
}

/// Adds the changes to as many copies of `entry` as it takes to cut no name off.
fn spread(entry: &Entry, mut changes: Vec<String>) -> Vec<Entry> {
    if changes.len() > MAX_NAMED {
        let rest = changes.split_off(MAX_NAMED).len();
        changes.push(format!("and {rest} more"));
    }
    let mut entries = Vec::new();
    let mut current = entry.clone();
    for change in changes {
        if current != *entry && current.message.len() + "; ".len() + change.len() > MAX_TEXT {
            entries.push(std::mem::replace(&mut current, entry.clone()));
        }
        current.add(&change);
    }
    entries.push(current);
    entries
}
