//! ① The Secrets that hold the keys of Storages and repositories: who may access them, and the check that a Secret is
//! unused before it is deleted.

use fluvial_base::store::{ASSIGNMENTS, KeyValue};
use fluvial_hub_core::access::{Verb, object_target};
use fluvial_hub_core::admission::is;
use fluvial_hub_core::defaults::DEFAULT_NAMESPACE;
use fluvial_hub_core::objects::{Objects, visit_all};
use fluvial_hub_core::path::Target;
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::kinds::core::{SYSTEM_NAMESPACE, Secret};
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::resource::{KindInfo, Resource as _, Scope};
use fluvial_raft::store::Consistency;
use http::Extensions;
use serde_json::Value;

use crate::request::checks::allowed;

/// Whether to allow a request for a single Secret in the system namespace, although the roles deny it.
///
/// A caller who may write Storages or backup repositories gets the rights there that they have on Secrets in the
/// namespace `default`. This adds no power, because a Storage can name any Secret.
pub(crate) fn allows(extensions: &Extensions, target: &Target, verb: Verb) -> bool {
    let may = |verb, info: KindInfo, namespace: &str, name: &str| {
        allowed(extensions, verb, object_target(&info, namespace, name), None).is_ok()
    };
    let may_write_storage = |verb| may(verb, Storage::INFO, "", "") || may(verb, BackupRepository::INFO, "", "");
    is::<Secret>(&target.kind.info)
        && target.namespace_text() == SYSTEM_NAMESPACE
        && (verb == Verb::Create || target.name.is_some())
        && (may_write_storage(Verb::Create) || may_write_storage(Verb::Patch))
        && may(verb, Secret::INFO, DEFAULT_NAMESPACE, target.name.as_deref().unwrap_or_default())
}

/// Whether `value` refers to `secret`, given as (namespace, name), anywhere below a field with "secret" in its name.
///
/// `is_reference` says that `value` is itself below such a field. Matching by field name also finds the references in
/// embedded Kubernetes types. A reference without a namespace matches every namespace.
fn names(value: &Value, secret: (&str, &str), is_reference: bool) -> bool {
    let (secret_namespace, secret_name) = secret;
    match value {
        Value::String(text) => is_reference && text == secret_name,
        Value::Array(items) => items.iter().any(|item| names(item, secret, is_reference)),
        Value::Object(_)
            if is_reference && value["namespace"].as_str().is_some_and(|namespace| namespace != secret_namespace) =>
        {
            false
        }
        Value::Object(fields) => fields
            .iter()
            .any(|(key, field)| names(field, secret, is_reference || key.to_lowercase().contains("secret"))),
        _ => false,
    }
}

/// Whether any stored value under the key `prefix` refers to `secret`, given as (namespace, name). Only the part of
/// each value at the JSON `pointer` is searched.
async fn is_named(objects: &Objects, prefix: &str, pointer: &str, secret: (&str, &str)) -> Result<bool, ApiError> {
    let (_, secret_name) = secret;
    let names_secret = |kv: &KeyValue| {
        // Search the text first, so that most values need not be parsed.
        let text = str::from_utf8(&kv.value).ok().filter(|text| text.contains(secret_name));
        let value = text.and_then(|text| serde_json::from_str::<Value>(text).ok());
        value.is_some_and(|value| value.pointer(pointer).is_some_and(|part| names(part, secret, false)))
    };
    let mut is_found = false;
    visit_all(&*objects.store, prefix, Consistency::Linearizable, |page| is_found |= page.iter().any(names_secret))
        .await?;
    Ok(is_found)
}

/// Checks that nothing refers to a Secret, before a deletion with the option `requireUnused`.
///
/// # Errors
/// 422 if a spec names the Secret. 409 if only an assignment or a cutover still names it, which is temporary because
/// those follow the specs with a delay.
pub(crate) async fn require_unused(objects: &Objects, namespace: &str, name: &str) -> Result<(), ApiError> {
    let subject = Subject::new(&Secret::INFO, name);
    let secret = (namespace, name);
    for info in KINDS.iter().map(|kind| &kind.info).filter(|info| !info.group.is_empty()) {
        let prefix = if info.scope == Scope::Cluster { info.prefix() } else { info.namespace_prefix(namespace) };
        if is_named(objects, &prefix, "/spec", secret).await? {
            return Err(ApiError::invalid(subject, "metadata.name", format!("a {} uses it", info.kind)));
        }
    }
    if is_named(objects, &Dataset::INFO.prefix(), "/status/cutover/source", secret).await?
        || is_named(objects, ASSIGNMENTS, "", secret).await?
    {
        return Err(ApiError::Conflict { subject, message: "work that is under way uses it".to_owned() });
    }
    Ok(())
}
