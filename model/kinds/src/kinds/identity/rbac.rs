//! ① Role, ClusterRole and their bindings, in Kubernetes' format.
//!
//! Invariant: [`follow`] builds the [`Policy`] from the stored objects, with the same result in any order.
//!
//! Deliberately absent: authorization decisions ([`crate::access`]), and aggregated roles: `aggregationRule` is an
//! unknown field.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::{Policy, PolicyRule, RBAC_GROUP, RoleRef, Subject};
use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::meta::ObjectMeta;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, Scope, common_methods};

/// The version of the RBAC API group.
const V1: &str = "v1";

const RBAC: KindInfo = KindInfo {
    group: RBAC_GROUP,
    version: V1,
    categories: &[],
    status: false,
    name_rule: NameRule::PathSegment,
    columns: &[AGE],
    ..KindInfo::FLUVIAL
};

const BINDING: KindInfo = KindInfo {
    columns: &[
        PrinterColumn { name: "Role", kind: "string", pointer: "/roleRef/name", priority: 0 },
        AGE,
        PrinterColumn { name: "Subjects", kind: "string", pointer: "/subjects", priority: 1 },
    ],
    ..RBAC
};

/// Declares a role kind.
macro_rules! role {
    ($(#[$doc:meta])* $name:ident, $plural:literal, $singular:literal, $scope:expr) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
        #[serde(rename_all = "camelCase", default)]
        pub struct $name {
            pub api_version: String,
            pub kind: String,
            pub metadata: ObjectMeta,
            pub rules: Vec<PolicyRule>,
        }

        impl $name {
            /// A new object with these rules, not yet stored. `namespace` is empty at the cluster's scope.
            pub fn new(namespace: &str, name: &str, rules: Vec<PolicyRule>) -> Self {
                let metadata =
                    ObjectMeta { namespace: namespace.to_owned(), name: name.to_owned(), ..ObjectMeta::default() };
                Self { api_version: Self::INFO.api_version(), kind: Self::INFO.kind.to_owned(), metadata, rules }
            }
        }

        impl Resource for $name {
            const INFO: KindInfo = KindInfo {
                kind: stringify!($name),
                plural: $plural,
                singular: $singular,
                scope: $scope,
                ..RBAC
            };

            common_methods!();

            fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
                for (i, rule) in self.rules.iter().enumerate() {
                    validate_rule(rule, &Path::root("rules").index(i), $scope, errors);
                }
            }
        }
    };
}

/// Declares a binding kind.
macro_rules! binding {
    ($(#[$doc:meta])* $name:ident, $plural:literal, $singular:literal, $scope:expr) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
        #[serde(rename_all = "camelCase", default)]
        pub struct $name {
            pub api_version: String,
            pub kind: String,
            pub metadata: ObjectMeta,
            #[serde(skip_serializing_if = "Vec::is_empty")]
            pub subjects: Vec<Subject>,
            pub role_ref: RoleRef,
        }

        impl $name {
            /// A new binding, not yet stored. `namespace` is empty at the cluster's scope.
            pub fn new(namespace: &str, name: &str, role_ref: RoleRef, subjects: Vec<Subject>) -> Self {
                let metadata =
                    ObjectMeta { namespace: namespace.to_owned(), name: name.to_owned(), ..ObjectMeta::default() };
                let (api_version, kind) = (Self::INFO.api_version(), Self::INFO.kind.to_owned());
                Self { api_version, kind, metadata, subjects, role_ref }
            }
        }

        impl Resource for $name {
            const INFO: KindInfo = KindInfo {
                kind: stringify!($name),
                plural: $plural,
                singular: $singular,
                scope: $scope,
                ..BINDING
            };

            common_methods!();

            fn validate(&self, old: Option<&Self>, errors: &mut FieldErrors) {
                validate_role_ref(&self.role_ref, $scope, errors);
                if old.is_some_and(|old| old.role_ref != self.role_ref) {
                    errors.immutable(&Path::root("roleRef"));
                }
                for (i, subject) in self.subjects.iter().enumerate() {
                    validate_subject(subject, &Path::root("subjects").index(i), errors);
                }
            }
        }
    };
}

role!(
    /// Rules that apply in the role's namespace.
    Role,
    "roles",
    "role",
    Scope::Namespaced
);
role!(
    /// Rules that apply wherever a binding grants them.
    ClusterRole,
    "clusterroles",
    "clusterrole",
    Scope::Cluster
);
binding!(
    /// Grants a Role or ClusterRole in the binding's namespace.
    RoleBinding,
    "rolebindings",
    "rolebinding",
    Scope::Namespaced
);
binding!(
    /// Grants a ClusterRole in all namespaces and at cluster scope.
    ClusterRoleBinding,
    "clusterrolebindings",
    "clusterrolebinding",
    Scope::Cluster
);

/// Checks one rule of a role. A rule names either resources or non-resource paths, and paths need a ClusterRole.
fn validate_rule(rule: &PolicyRule, rule_field: &Path, scope: Scope, errors: &mut FieldErrors) {
    if rule.verbs.is_empty() {
        errors.required(&rule_field.key("verbs"), "at least one verb, such as get, or *");
    }
    if rule.non_resource_urls.is_empty() {
        if rule.api_groups.is_empty() {
            errors.required(
                &rule_field.key("apiGroups"),
                "at least one group, such as data.fluid.io; the core group is \"\"",
            );
        }
        if rule.resources.is_empty() {
            errors.required(
                &rule_field.key("resources"),
                "at least one resource by its plural name, such as datasets, or *",
            );
        }
        return;
    }
    let urls_field = rule_field.key("nonResourceURLs");
    if scope == Scope::Namespaced {
        errors.push(&urls_field, "paths are not namespaced: put them in a ClusterRole");
    }
    if !(rule.api_groups.is_empty() && rule.resources.is_empty() && rule.resource_names.is_empty()) {
        errors.push(&urls_field, "a rule applies to resources or to paths, not both");
    }
    for (i, url) in rule.non_resource_urls.iter().enumerate() {
        let has_star_before_end = url.find('*').is_some_and(|star| star + 1 != url.len());
        let has_valid_start = url == "*" || url.starts_with('/');
        if !has_valid_start || has_star_before_end {
            errors.invalid(&urls_field.index(i), url, "must begin with '/', and may contain '*' only at the end");
        }
    }
}

/// Checks the role that a binding refers to. `scope` is the binding's: only a RoleBinding may refer to a Role.
fn validate_role_ref(role: &RoleRef, scope: Scope, errors: &mut FieldErrors) {
    let at = Path::root("roleRef");
    if role.api_group != RBAC_GROUP {
        errors.invalid(&at.key("apiGroup"), &role.api_group, format!("must be {RBAC_GROUP}"));
    }
    match (role.kind.as_str(), scope) {
        ("ClusterRole", _) | ("Role", Scope::Namespaced) => {}
        (kind, Scope::Namespaced) => errors.invalid(&at.key("kind"), kind, "must be Role or ClusterRole"),
        (kind, Scope::Cluster) => errors.invalid(&at.key("kind"), kind, "must be ClusterRole"),
    }
    errors.check_name(&at.key("name"), &role.name, NameRule::PathSegment);
}

fn validate_subject(subject: &Subject, at: &Path, errors: &mut FieldErrors) {
    if subject.name.is_empty() {
        errors.required(&at.key("name"), "the subject's name");
    }
    let group = match subject.kind.as_str() {
        "User" | "Group" => RBAC_GROUP,
        // Fluvial has no service accounts, but Kubernetes manifests mention them.
        "ServiceAccount" => "",
        other => return errors.invalid(&at.key("kind"), other, "must be User, Group or ServiceAccount"),
    };
    if subject.api_group != group {
        errors.invalid(&at.key("apiGroup"), &subject.api_group, format!("must be \"{group}\""));
    }
    // As in Kubernetes, the namespace of a user or a group is ignored. Terraform's provider always fills it in.
    if subject.kind == "ServiceAccount" && subject.namespace.is_empty() {
        errors.invalid(&at.key("namespace"), &subject.namespace, "is required for a ServiceAccount");
    }
}

/// Fills in the `apiGroup` fields of a binding that clients leave out, as Kubernetes does.
pub fn apply_binding_defaults(role_ref: &mut RoleRef, subjects: &mut [Subject]) {
    if role_ref.api_group.is_empty() {
        RBAC_GROUP.clone_into(&mut role_ref.api_group);
    }
    for subject in subjects.iter_mut().filter(|subject| matches!(subject.kind.as_str(), "User" | "Group")) {
        if subject.api_group.is_empty() {
            RBAC_GROUP.clone_into(&mut subject.api_group);
        }
    }
}

/// The key prefix of all four RBAC kinds.
pub fn prefix() -> String {
    format!("/registry/{RBAC_GROUP}/")
}

/// Applies a store change to the policy; `None` is a deletion. Keys of other kinds are ignored, and an undecodable
/// value grants nothing.
pub fn follow(policy: &mut Policy, key: &str, value: Option<&[u8]>) {
    let Some((plural, namespaced_name)) = key.strip_prefix(&prefix()).and_then(|rest| rest.split_once('/')) else {
        return;
    };
    let (namespace, name) = namespaced_name.split_once('/').unwrap_or(("", namespaced_name));
    // The kinds at the cluster's scope have the same fields as their namespaced twins.
    match plural {
        "roles" | "clusterroles" => match value.and_then(|bytes| Role::from_bytes(bytes).ok()) {
            Some(role) => policy.put_role(namespace, name, role.rules),
            None => policy.remove_role(namespace, name),
        },
        "rolebindings" | "clusterrolebindings" => match value.and_then(|bytes| RoleBinding::from_bytes(bytes).ok()) {
            Some(binding) => policy.put_binding(namespace, name, binding.subjects, binding.role_ref),
            None => policy.remove_binding(namespace, name),
        },
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::access::{Action, ActionTarget, UserInfo};

    fn problems<R: Resource>(object: serde_json::Value) -> Vec<String> {
        let mut errors = FieldErrors::default();
        R::from_value(&object).unwrap().validate(None, &mut errors);
        errors.0.iter().map(|error| error.field.clone()).collect()
    }

    #[test]
    fn invalid_roles_and_bindings_are_rejected_with_the_field_path() {
        let rule = |rule: serde_json::Value| json!({ "rules": [rule] });
        assert_eq!(problems::<Role>(rule(json!({}))), ["rules[0].verbs", "rules[0].apiGroups", "rules[0].resources"]);
        let paths = rule(json!({ "verbs": ["get"], "nonResourceURLs": ["/a*b", "c", "/d*", "*"] }));
        assert_eq!(
            problems::<ClusterRole>(paths.clone()),
            ["rules[0].nonResourceURLs[0]", "rules[0].nonResourceURLs[1]"]
        );
        assert!(problems::<Role>(paths).contains(&"rules[0].nonResourceURLs".to_owned()));
        let binding = |kind: &str, subject: serde_json::Value| json!({ "roleRef": { "apiGroup": RBAC_GROUP, "kind": kind, "name": "r" }, "subjects": [subject] });
        let ann = json!({ "kind": "User", "apiGroup": RBAC_GROUP, "name": "ann" });
        assert_eq!(problems::<ClusterRoleBinding>(binding("Role", ann.clone())), ["roleRef.kind"]);
        assert_eq!(problems::<RoleBinding>(binding("Role", ann)), <[&str; 0]>::default());
        let robot = json!({ "kind": "Robot", "name": "" });
        assert_eq!(problems::<RoleBinding>(binding("Role", robot)), ["subjects[0].name", "subjects[0].kind"]);
        let account = json!({ "kind": "ServiceAccount", "name": "a" });
        assert_eq!(problems::<RoleBinding>(binding("Role", account)), ["subjects[0].namespace"]);
    }

    #[test]
    fn policy_tracks_store_changes() {
        let role = json!({ "rules": [{ "verbs": ["get"], "apiGroups": ["g"], "resources": ["r"] }] }).to_string();
        let binding = json!({
            "roleRef": { "apiGroup": RBAC_GROUP, "kind": "Role", "name": "x:y" },
            "subjects": [{ "kind": "User", "name": "ann" }],
        })
        .to_string();
        let role_at = Role::INFO.key("n", "x:y");
        let binding_at = RoleBinding::INFO.key("n", "b");
        let on = ActionTarget::Resource { group: "g", resource: "r", subresource: "", namespace: "n", name: "o" };
        let mut policy = Policy::default();
        let may =
            |policy: &Policy| policy.decide(UserInfo { user: "ann", groups: &[] }, Action { verb: "get", on }).is_ok();
        for (key, value, expected) in [
            (&binding_at, Some(&binding), false),
            (&role_at, Some(&role), true),
            (&binding_at, None, false),
            (&binding_at, Some(&binding), true),
            (&role_at, None, false),
        ] {
            follow(&mut policy, key, value.map(String::as_bytes));
            assert_eq!(may(&policy), expected, "{key} {value:?}");
        }
        follow(&mut policy, &binding_at, None);
        assert_eq!(policy, Policy::default(), "nothing is left");
    }
}
