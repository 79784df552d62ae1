//! ① RBAC: roles, bindings and authorization decisions. Each field means what it means in Kubernetes.
//!
//! Invariants: access is denied by default; a binding to a missing role grants nothing; a RoleBinding grants nothing
//! outside its namespace or at cluster scope; nobody can grant permissions that they do not hold.
//!
//! Deliberately absent: authentication (done by the TLS layer), storage of roles, aggregated roles, and service
//! accounts, which Fluvial does not have: such a subject matches nobody.

mod grant;
mod rule;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use fluvial_base::helpers::text::printable;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use self::grant::{Ungranted, ungranted};
pub use self::rule::{Action, ActionTarget, PolicyRule};

/// The API group of roles and bindings.
pub const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
/// The name prefix of the Role and the RoleBinding that share a dataset. The dataset's name follows it.
pub const SHARE_PREFIX: &str = "fluvial:share:";
/// Members of this group bypass all roles, so that a broken role can always be repaired.
pub const MASTERS: &str = "system:masters";
/// The group of all authenticated callers.
pub const AUTHENTICATED: &str = "system:authenticated";

/// The user or group that a binding applies to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Subject {
    /// `User` or `Group`.
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_group: String,
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
}

/// The role that a binding grants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RoleRef {
    pub api_group: String,
    /// `Role` or `ClusterRole`.
    pub kind: String,
    pub name: String,
}

/// The identity of a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UserInfo<'a> {
    pub user: &'a str,
    pub groups: &'a [String],
}

impl UserInfo<'_> {
    /// Whether the caller bypasses all roles.
    pub fn is_master(&self) -> bool {
        self.groups.iter().any(|group| group == MASTERS)
    }

    /// Whether a binding's subject is this caller, or one of the caller's groups.
    fn is(&self, subject: &Subject) -> bool {
        match subject.kind.as_str() {
            "User" => subject.name == self.user,
            "Group" => subject.name == AUTHENTICATED || self.groups.contains(&subject.name),
            _ => false,
        }
    }
}

/// No rule allows the action. Worded like a Kubernetes Forbidden error.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("User \"{user}\" cannot {action}")]
pub struct Refusal {
    pub user: String,
    pub action: String,
}

/// A set of objects of one resource, by namespace and name. An empty namespace or name matches all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reach(BTreeMap<String, BTreeSet<String>>);

impl Reach {
    /// Whether the set has this object, by its own entry or by one for all namespaces or all names (an empty string).
    pub fn contains(&self, namespace: &str, name: &str) -> bool {
        ["", namespace]
            .iter()
            .filter_map(|scope| self.0.get(*scope))
            .any(|names| names.contains("") || names.contains(name))
    }

    /// All pairs of namespace and name in the set.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().flat_map(|(namespace, names)| names.iter().map(|name| (namespace.as_str(), name.as_str())))
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for Reach {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(entries: I) -> Self {
        let mut reach = Self::default();
        for (namespace, name) in entries {
            reach.0.entry(namespace.to_owned()).or_default().insert(name.to_owned());
        }
        reach
    }
}

/// Why something is allowed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Allowed {
    /// The caller is in the group [`MASTERS`].
    Master,
    /// This binding allows the action. The namespace is empty for a ClusterRoleBinding.
    Binding { namespace: String, name: String },
}

/// A RoleBinding or a ClusterRoleBinding.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Binding {
    name: String,
    subjects: Vec<Subject>,
    role: RoleRef,
}

/// All roles and bindings by namespace. Cluster-scoped ones are under the empty namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    roles: HashMap<String, HashMap<String, Vec<PolicyRule>>>,
    bindings: HashMap<String, Vec<Binding>>,
}

impl Policy {
    /// Adds a Role, or a ClusterRole if the namespace is empty. It replaces any role of the same name.
    pub fn put_role(&mut self, namespace: &str, name: &str, rules: Vec<PolicyRule>) {
        self.roles.entry(namespace.to_owned()).or_default().insert(name.to_owned(), rules);
    }

    /// Adds a RoleBinding, or a ClusterRoleBinding if the namespace is empty. It replaces any binding of the same name.
    pub fn put_binding(&mut self, namespace: &str, name: &str, subjects: Vec<Subject>, role: RoleRef) {
        let bindings = self.bindings.entry(namespace.to_owned()).or_default();
        bindings.retain(|binding| binding.name != name);
        bindings.push(Binding { name: name.to_owned(), subjects, role });
    }

    /// Removes a Role, or a ClusterRole if the namespace is empty.
    pub fn remove_role(&mut self, namespace: &str, name: &str) {
        if let Some(roles) = self.roles.get_mut(namespace) {
            roles.remove(name);
            if roles.is_empty() {
                self.roles.remove(namespace);
            }
        }
    }

    /// Removes a RoleBinding, or a ClusterRoleBinding if the namespace is empty.
    pub fn remove_binding(&mut self, namespace: &str, name: &str) {
        if let Some(bindings) = self.bindings.get_mut(namespace) {
            bindings.retain(|binding| binding.name != name);
            if bindings.is_empty() {
                self.bindings.remove(namespace);
            }
        }
    }

    /// The rules that a binding in `namespace` would grant, if the role exists. `namespace` is empty for a
    /// ClusterRoleBinding.
    ///
    /// A RoleBinding may refer to a ClusterRole; a ClusterRoleBinding cannot refer to a Role.
    pub fn rules_of(&self, namespace: &str, role: &RoleRef) -> Option<&[PolicyRule]> {
        let role_namespace = match role.kind.as_str() {
            "ClusterRole" => "",
            "Role" if !namespace.is_empty() => namespace,
            _ => return None,
        };
        self.roles.get(role_namespace)?.get(&role.name).map(Vec::as_slice)
    }

    /// Returns the objects of a resource on which `who` may perform `verb`, as pairs of namespace and name. Only
    /// bindings count, not membership in the group `MASTERS`.
    pub fn reach(&self, who: UserInfo<'_>, verb: &str, group: &str, resource: &str, subresource: &str) -> Reach {
        let mut entries = Vec::new();
        for (namespace, bindings) in &self.bindings {
            let callers_bindings =
                bindings.iter().filter(|binding| binding.subjects.iter().any(|subject| who.is(subject)));
            for rule in callers_bindings.filter_map(|binding| self.rules_of(namespace, &binding.role)).flatten() {
                // Try each name that the rule lists, and the empty name, which stands for all objects.
                for name in rule.resource_names.iter().map(String::as_str).chain([""]) {
                    let on = ActionTarget::Resource { group, resource, subresource, namespace, name };
                    // A rule that lists the empty name applies to requests for the whole collection, but not to any
                    // single object.
                    let applies_to_name = !name.is_empty() || rule.resource_names.is_empty() || verb == "list";
                    if applies_to_name && rule.allows(Action { verb, on }) {
                        entries.push((namespace.as_str(), name));
                    }
                }
            }
        }
        entries.into_iter().collect()
    }

    /// Authorizes an action and returns why it is allowed.
    ///
    /// # Errors
    /// If no rule allows it.
    pub fn decide(&self, who: UserInfo<'_>, action: Action<'_>) -> Result<Allowed, Refusal> {
        if who.is_master() {
            return Ok(Allowed::Master);
        }
        let request_namespace = match action.on {
            ActionTarget::Resource { namespace, .. } => namespace,
            ActionTarget::Path(_) => "",
        };
        let allowing = self
            .applicable_bindings(who, request_namespace)
            .find(|(_, _, rules)| rules.iter().any(|rule| rule.allows(action)));
        match allowing {
            Some((namespace, binding, _)) => {
                Ok(Allowed::Binding { namespace: namespace.to_owned(), name: binding.name.clone() })
            }
            None => Err(Refusal { user: printable(who.user), action: action.to_string() }),
        }
    }

    /// The users and groups whose bindings allow an action in a namespace. A subject may be returned several times.
    pub fn subjects<'a>(&'a self, namespace: &'a str, action: Action<'a>) -> impl Iterator<Item = &'a Subject> {
        ["", namespace].into_iter().flat_map(move |scope| {
            let allows = move |binding: &&Binding| {
                self.rules_of(scope, &binding.role).into_iter().flatten().any(|rule| rule.allows(action))
            };
            self.bindings.get(scope).into_iter().flatten().filter(allows).flat_map(|binding| &binding.subjects)
        })
    }

    /// All rules that apply to `who` in a namespace, or at cluster scope if the namespace is empty.
    pub fn rules<'a>(&'a self, who: UserInfo<'a>, namespace: &'a str) -> impl Iterator<Item = &'a PolicyRule> {
        self.applicable_bindings(who, namespace).flat_map(|(_, _, rules)| rules)
    }

    /// The bindings that apply to `who` in a namespace, each with its own namespace and its role's rules.
    /// ClusterRoleBindings come first, and have an empty namespace.
    fn applicable_bindings<'a>(
        &'a self,
        who: UserInfo<'a>,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Binding, &'a [PolicyRule])> {
        let own = (!namespace.is_empty()).then_some(namespace);
        std::iter::once("").chain(own).flat_map(move |scope| {
            let bindings = self.bindings.get(scope).into_iter().flatten();
            bindings
                .filter(move |binding| binding.subjects.iter().any(|subject| who.is(subject)))
                .filter_map(move |binding| Some((scope, binding, self.rules_of(scope, &binding.role)?)))
        })
    }
}
