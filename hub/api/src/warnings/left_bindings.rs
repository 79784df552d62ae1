//! ① Warns about the role bindings that name a user who has just been deleted or created. Bindings go by name, and may
//! be kept in Git or made in advance, so nothing removes them automatically.

use fluvial_base::helpers::quoting::shell_quoted;
use fluvial_base::store::KeyValue;
use fluvial_hub_core::access::{Verb, object_target};
use fluvial_hub_core::objects::{Objects, visit_all};
use fluvial_hub_core::stored;
use fluvial_kinds::kinds::identity::rbac::{ClusterRoleBinding, RoleBinding};
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_raft::store::Consistency;
use http::Extensions;
use serde_json::Value;

use crate::request::checks::allowed;

/// The maximum number of bindings that get a warning each, because clients limit the number of headers.
const MAX_NAMED: usize = 20;

/// If a role binding names `user`, returns a warning with the command that takes the role away.
fn warning(info: &KindInfo, binding: &Value, user: &str) -> Option<String> {
    let subjects = binding["subjects"].as_array()?;
    subjects.iter().find(|subject| subject["kind"] == "User" && subject["name"] == user)?;
    let role = binding["roleRef"]["name"].as_str()?;
    let command = if subjects.len() == 1 { "delete" } else { "kubectl edit" };
    let namespace = stored::meta(binding, "namespace");
    let namespace_flag = if namespace.is_empty() { String::new() } else { format!(" -n {namespace}") };
    Some(format!(
        "any user named {user} has the role {role}; to end that: fluvial {command} {} {}{namespace_flag}",
        info.singular,
        shell_quoted(stored::meta(binding, "name"))
    ))
}

/// Returns a warning for each role binding that names `user`. Bindings beyond `MAX_NAMED`, and those that the caller
/// may not list, are only counted.
pub(crate) async fn warnings(objects: &Objects, extensions: &Extensions, user: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut unnamed_count = 0;
    for info in [ClusterRoleBinding::INFO, RoleBinding::INFO] {
        let warn_of_page = |page: Vec<KeyValue>| {
            for binding in page.iter().filter_map(|kv| serde_json::from_slice::<Value>(&kv.value).ok()) {
                let Some(line) = warning(&info, &binding, user) else { continue };
                let namespace = stored::meta(&binding, "namespace");
                let action_target = object_target(&info, namespace, "");
                if lines.len() < MAX_NAMED && allowed(extensions, Verb::List, action_target, None).is_ok() {
                    lines.push(line);
                } else {
                    unnamed_count += 1;
                }
            }
        };
        if let Err(error) = visit_all(&*objects.store, &info.prefix(), Consistency::Stale, warn_of_page).await {
            lines.push(format!("the user's {} could not be listed: {error}", info.plural));
        }
    }
    if unnamed_count > 0 {
        lines.push(format!("{unnamed_count} more bindings name this user: see fluvial get rolebindings -A -o wide"));
    }
    lines
}
