//! ① Warns of names in a share or an AccessGrant that are probably mistakes.
//!
//! They are not refused: a grant may name a future object, and the users of an identity provider have no User object.
//! Only what a write adds is checked, and a caller learns only of objects that they may read.

use fluvial_base::helpers::text::printable;
use fluvial_base::store::KeyValue;
use fluvial_hub_core::access::{Verb, object_target};
use fluvial_hub_core::admission::is;
use fluvial_hub_core::objects::{Objects, visit_all};
use fluvial_hub_core::stored;
use fluvial_kinds::access::{SHARE_PREFIX, Subject};
use fluvial_kinds::grants::labels_of;
use fluvial_kinds::kinds::core::Namespace;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::identity::accessgrant::AccessGrant;
use fluvial_kinds::kinds::identity::rbac::RoleBinding;
use fluvial_kinds::kinds::identity::user::User;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_kinds::selector::LabelSelector;
use fluvial_raft::store::Consistency;
use http::Extensions;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::request::checks::allowed;

/// The maximum number of warnings, because clients limit the number of headers.
const MAX_WARNINGS: usize = 20;

/// The kinds that an AccessGrant names, each with its fields for names and for a selector.
const GRANTED: [(KindInfo, &str, &str); 4] = [
    (Namespace::INFO, "namespaces", "namespaceSelector"),
    (Cluster::INFO, "clusters", "clusterSelector"),
    (Storage::INFO, "storages", "storageSelector"),
    (BackupRepository::INFO, "repositories", "repositorySelector"),
];

/// Returns the warnings for a write of `object`, which replaces `old` if there is one.
pub(crate) async fn warnings(
    objects: &Objects,
    extensions: &Extensions,
    info: &KindInfo,
    object: &Value,
    old: Option<&Value>,
) -> Vec<String> {
    let old = old.unwrap_or(&Value::Null);
    let mut lines = if is::<AccessGrant>(info) {
        of_grant(objects, extensions, &object["spec"], &old["spec"]).await
    } else if is::<RoleBinding>(info) && stored::meta(object, "name").starts_with(SHARE_PREFIX) {
        of_share(objects, extensions, added(&object["subjects"], &old["subjects"])).await
    } else {
        Vec::new()
    };
    if lines.len() > MAX_WARNINGS {
        let rest = lines.split_off(MAX_WARNINGS).len();
        lines.push(format!("{rest} more names may be mistakes"));
    }
    lines
}

/// The items of the list `new` that the list `old` lacks.
fn added<T: DeserializeOwned>(new: &Value, old: &Value) -> Vec<T> {
    let is_new = |item: &&Value| old.as_array().is_none_or(|old| !old.contains(item));
    new.as_array().into_iter().flatten().filter(is_new).filter_map(|item| T::deserialize(item).ok()).collect()
}

async fn of_share(objects: &Objects, extensions: &Extensions, subjects: Vec<Subject>) -> Vec<String> {
    let mut lines = Vec::new();
    for Subject { kind, name, .. } in subjects {
        let (noun, shown) = (kind.to_lowercase(), printable(&name));
        // A directory's names, such as `cn=lab,ou=groups`, have commas too, and those of its groups may have spaces.
        let is_list = !name.contains('=') && (name.contains([',', ';']) || (kind == "User" && name.contains(' ')));
        if is_list {
            lines.push(format!("\"{shown}\" is taken as the name of one {noun}: give each name separately"));
        } else if kind == "User" && is_missing(objects, extensions, &User::INFO, &name).await {
            lines.push(format!("there is no user \"{shown}\", unless an identity provider has that name"));
        }
    }
    lines
}

async fn of_grant(objects: &Objects, extensions: &Extensions, spec: &Value, old: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    for (info, names, selector) in GRANTED {
        for name in added::<String>(&spec[names], &old[names]) {
            // The wildcard `*` is not a valid name.
            if info.name_rule.problem(&name).is_none() && is_missing(objects, extensions, &info, &name).await {
                lines.push(format!("there is no {} {name} yet", info.singular));
            }
        }
        if spec[selector] != old[selector]
            && let Ok(Some(labels)) = serde_json::from_value::<Option<LabelSelector>>(spec[selector].clone())
            && matches_nothing(objects, extensions, &info, &labels).await
        {
            lines.push(format!("no {} has the labels {labels} yet", info.singular));
        }
    }
    lines
}

/// Whether an object of a cluster-scoped kind is known not to exist, and the caller may know that.
async fn is_missing(objects: &Objects, extensions: &Extensions, info: &KindInfo, name: &str) -> bool {
    if allowed(extensions, Verb::Get, object_target(info, "", name), None).is_err() {
        return false;
    }
    let key = info.key("", name);
    info.name_rule.problem(name).is_some()
        || matches!(objects.store.get(&key, Consistency::Linearizable).await, Ok(None))
}

/// Whether a selector is known to match no object of a cluster-scoped kind, and the caller may know that.
async fn matches_nothing(objects: &Objects, extensions: &Extensions, info: &KindInfo, labels: &LabelSelector) -> bool {
    if allowed(extensions, Verb::List, object_target(info, "", ""), None).is_err() {
        return false;
    }
    let mut has_match = false;
    let search = |page: Vec<KeyValue>| has_match |= page.iter().any(|kv| labels.matches(&labels_of(&kv.value)));
    let prefix = info.prefix();
    let listing = visit_all(&*objects.store, &prefix, Consistency::Linearizable, search).await;
    listing.is_ok() && !has_match
}
