//! ① Warns about the work that keeps running after its creator was revoked or deleted. The work belongs to its
//! namespace, so nothing stops it automatically.

use axum::response::Response;
use fluvial_base::store::KeyValue;
use fluvial_hub_core::access::{Verb, object_target};
use fluvial_hub_core::objects::{Objects, visit_all};
use fluvial_hub_core::stored;
use fluvial_kinds::kinds::OPERATIONS;
use fluvial_kinds::kinds::data::copyrule::CopyRule;
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::data::sourcehook::SourceHook;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::meta::CREATOR;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_raft::store::Consistency;
use http::Extensions;
use serde::Deserialize as _;
use serde_json::Value;

use super::request::checks::allowed;
use super::verbs::write::warn;

/// The maximum number of objects that get a warning each, because clients limit the number of headers.
const MAX_NAMED: usize = 20;

/// Whether an object still does work: it is neither being deleted nor cancelled, and is not a one-time operation that
/// has ended.
fn is_running(info: &KindInfo, object: &Value) -> bool {
    let spec = &object["spec"];
    let is_operation = OPERATIONS.iter().any(|operation| operation.kind == info.kind);
    // A schedule shows the phase of its last run, so a final phase does not mean that it has ended.
    let recurs = matches!(spec["policy"].as_str(), Some("Cron" | "OnEvent"));
    let has_ended = OperationPhase::deserialize(&object["status"]["phase"]).is_ok_and(OperationPhase::is_final);
    !stored::is_deleting(object) && spec["cancel"] != true && (!is_operation || recurs || !has_ended)
}

/// Adds a warning to `response` for each operation, mount, rule or hook of `user` that still runs. Objects beyond
/// `MAX_NAMED`, and those that the caller may not list, are only counted.
pub async fn warn_of_work(objects: &Objects, extensions: &Extensions, user: &str, response: &mut Response) {
    let mut warnings = Vec::new();
    let mut unnamed_count = 0;
    let other_kinds = [DatasetMount::INFO, CopyRule::INFO, SourceHook::INFO];
    for info in OPERATIONS.iter().chain(&other_kinds) {
        let warn_of_page = |page: Vec<KeyValue>| {
            let page_objects = page.iter().filter_map(|kv| serde_json::from_slice::<Value>(&kv.value).ok());
            for object in page_objects
                .filter(|object| object["metadata"]["annotations"][CREATOR] == user && is_running(info, object))
            {
                let namespace = stored::meta(&object, "namespace");
                let name = stored::meta(&object, "name");
                let action_target = object_target(info, namespace, "");
                if warnings.len() < MAX_NAMED && allowed(extensions, Verb::List, action_target, None).is_ok() {
                    let kind = info.singular;
                    warnings.push(format!(
                        "the user's {kind} {namespace}/{name} still runs; to end it: fluvial delete {kind} {name} -n {namespace}"
                    ));
                } else {
                    unnamed_count += 1;
                }
            }
        };
        // A failed listing is a warning and not an error, because the revocation itself has succeeded.
        if let Err(error) = visit_all(&*objects.store, &info.prefix(), Consistency::Stale, warn_of_page).await {
            warnings.push(format!("the user's {} could not be listed: {error}", info.plural));
        }
    }
    if unnamed_count > 0 {
        warnings.push(format!(
            "{unnamed_count} more of the user's objects still run: see `creator` in the tables operations and mounts"
        ));
    }
    warn(response, &warnings);
}
