//! ① Discovery: the served groups, versions and kinds, derived from the table of kinds.

use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::resource::{Kind, KindInfo, Scope, Writers};
use serde_json::{Value, json};

use super::definitions;

/// Each API group except the core group, with its version, in the order of the table of kinds.
pub fn groups() -> Vec<(&'static str, &'static str)> {
    let mut groups: Vec<(&str, &str)> = Vec::new();
    for kind in KINDS.iter().filter(|kind| !kind.info.group.is_empty()) {
        let pair = (kind.info.group, kind.info.version);
        if !groups.contains(&pair) {
            groups.push(pair);
        }
    }
    groups.push((definitions::GROUP, definitions::VERSION));
    groups
}

/// The kinds of one group and version.
pub fn kinds_of<'a>(group: &'a str, version: &'a str) -> impl Iterator<Item = &'static Kind> + 'a {
    KINDS.iter().filter(move |kind| kind.info.group == group && kind.info.version == version)
}

/// The verbs that a kind supports.
pub fn verbs(info: &KindInfo) -> &'static [&'static str] {
    match info.writers {
        Writers::Users => &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"],
        Writers::HubUntilDeleted => &["delete", "deletecollection", "get", "list", "watch"],
        Writers::Hub => &["get", "list", "watch"],
    }
}

/// The response to `/version`.
pub fn version() -> Value {
    // The Kubernetes version tells clients what API behaviour to expect. The build metadata has Fluvial's version.
    json!({
        "major": "1", "minor": "34",
        "gitVersion": format!("v1.34.0+fluvial.{}", env!("CARGO_PKG_VERSION")),
        "gitCommit": "", "gitTreeState": "", "buildDate": "", "goVersion": "", "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH),
    })
}

/// The response to `/api`: the versions of the core API group.
pub fn core_versions() -> Value {
    json!({ "kind": "APIVersions", "apiVersion": "v1", "versions": ["v1"], "serverAddressByClientCIDRs": [] })
}

/// Describes an API group with its only version, in the JSON form of Kubernetes' `APIGroup`.
fn group_value(group: &str, version: &str) -> Value {
    let entry = json!({ "groupVersion": format!("{group}/{version}"), "version": version });
    json!({ "name": group, "versions": [entry], "preferredVersion": entry })
}

/// The response to `/apis`: all API groups except the core group.
pub fn group_list() -> Value {
    let groups: Vec<Value> = groups().iter().map(|(group, version)| group_value(group, version)).collect();
    json!({ "kind": "APIGroupList", "apiVersion": "v1", "groups": groups })
}

/// The response to `/apis/GROUP`, if there is such a group.
pub fn group(name: &str) -> Option<Value> {
    let (group, version) = groups().into_iter().find(|(group, _)| *group == name)?;
    let mut value = group_value(group, version);
    value["kind"] = json!("APIGroup");
    value["apiVersion"] = json!("v1");
    Some(value)
}

/// The response to `/api/v1` or `/apis/GROUP/VERSION`: the resources and subresources of that version. `None` if there
/// is no such version.
pub fn resource_list(group: &str, version: &str) -> Option<Value> {
    let mut resources = Vec::new();
    let mut group_version = None;
    if (group, version) == (definitions::GROUP, definitions::VERSION) {
        group_version = Some(format!("{group}/{version}"));
        resources.push(definitions::resource());
    }
    for Kind { info, scale, .. } in kinds_of(group, version) {
        group_version = Some(info.api_version());
        let namespaced = info.scope == Scope::Namespaced;
        // The category `all` has the workloads, which `kubectl get all` shows. Quotas and hooks are left out so that
        // `kubectl delete all` spares them.
        let is_workload =
            namespaced && info.writers == Writers::Users && info.status && !matches!(info.kind, "Quota" | "SourceHook");
        let mut categories: Vec<&str> = info.categories.to_vec();
        if is_workload {
            categories.push("all");
        }
        resources.push(json!({
            "name": info.plural, "singularName": info.singular, "namespaced": namespaced, "kind": info.kind,
            "verbs": verbs(info), "shortNames": info.short_names, "categories": categories,
        }));
        if scale.is_some() {
            resources.push(json!({
                "name": format!("{}/scale", info.plural), "singularName": "", "namespaced": namespaced,
                "group": "autoscaling", "version": "v1", "kind": "Scale", "verbs": ["get", "patch", "update"],
            }));
        }
        if info.status {
            resources.push(json!({
                "name": format!("{}/status", info.plural), "singularName": "", "namespaced": namespaced,
                "kind": info.kind, "verbs": ["get", "patch", "update"],
            }));
        }
    }
    let group_version = group_version?;
    Some(json!({
        "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version, "resources": resources,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_discovered() {
        let mut found = Vec::new();
        for (group, version) in std::iter::once(("", "v1")).chain(groups()) {
            let list = resource_list(group, version).unwrap();
            found.extend(list["resources"].as_array().unwrap().iter().map(|r| r["name"].as_str().unwrap().to_owned()));
        }
        for kind in KINDS {
            assert!(found.iter().any(|name| name == kind.info.plural), "{}", kind.info.plural);
        }
        assert!(found.contains(&"datasets/status".to_owned()));
        assert!(!found.contains(&"secrets/status".to_owned()));
        assert_eq!(resource_list("fluvial.io", "v2"), None);
        assert_eq!(group("nobody.io"), None);
    }
}
