//! ① Policy rules, and the actions that they match.

use std::fmt;

use fluvial_base::helpers::text::printable;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Matches every verb, group, resource or path.
pub(super) const ANY: &str = "*";

/// What a role allows: each verb on each resource of each group, or on each path.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyRule {
    pub verbs: Vec<String>,
    /// The core group is the empty string.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub api_groups: Vec<String>,
    /// `datasets`, `datasets/status`, `*/status` or `*`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    /// Restricts the rule to these objects; empty means all. If set, requests that name no object (`list`, `create`)
    /// are not allowed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resource_names: Vec<String>,
    /// Non-resource paths, exact or with a trailing `*`. They apply only through a ClusterRoleBinding.
    #[serde(rename = "nonResourceURLs", skip_serializing_if = "Vec::is_empty")]
    pub non_resource_urls: Vec<String>,
}

/// A request to authorize.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Action<'a> {
    /// The Kubernetes verb, in lower case.
    pub verb: &'a str,
    pub on: ActionTarget<'a>,
}

/// The target of an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActionTarget<'a> {
    Resource {
        group: &'a str,
        /// The plural name.
        resource: &'a str,
        /// The subresource, such as `status`; empty for the object itself.
        subresource: &'a str,
        /// The object's namespace; empty at cluster scope, and for a request across all namespaces.
        namespace: &'a str,
        /// The object's name; empty for a request on the whole collection.
        name: &'a str,
    },
    /// A non-resource path.
    Path(&'a str),
}

impl fmt::Display for Action<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = printable(self.verb);
        match self.on {
            ActionTarget::Path(path) => write!(f, "{verb} path \"{}\"", printable(path)),
            ActionTarget::Resource { group, resource, subresource, namespace, .. } => {
                let slash = if subresource.is_empty() { "" } else { "/" };
                let resource = printable(resource);
                let subresource = printable(subresource);
                write!(f, "{verb} resource \"{resource}{slash}{subresource}\" in API group \"{}\" ", printable(group))?;
                match namespace {
                    "" => f.write_str("at the cluster scope"),
                    namespace => write!(f, "in the namespace \"{}\"", printable(namespace)),
                }
            }
        }
    }
}

impl PolicyRule {
    /// Whether this rule allows the action.
    pub fn allows(&self, action: Action<'_>) -> bool {
        has(&self.verbs, action.verb)
            && match action.on {
                ActionTarget::Path(path) => self.non_resource_urls.iter().any(|pattern| path_matches(pattern, path)),
                ActionTarget::Resource { group, resource, subresource, name, .. } => {
                    has(&self.api_groups, group)
                        && self.resources.iter().any(|pattern| resource_matches(pattern, resource, subresource))
                        && (self.resource_names.is_empty() || self.resource_names.iter().any(|listed| listed == name))
                }
            }
    }
}

/// Whether the list has the word, or [`ANY`].
pub(super) fn has(list: &[String], word: &str) -> bool {
    list.iter().any(|known| known == ANY || known == word)
}

/// Matches a rule's resource pattern: `*` matches all resources and subresources, `*/status` that subresource of any
/// resource.
fn resource_matches(known: &str, resource: &str, subresource: &str) -> bool {
    match known.split_once('/') {
        None => known == ANY || (known == resource && subresource.is_empty()),
        Some((of, sub)) => (of == ANY || of == resource) && sub == subresource && !subresource.is_empty(),
    }
}

/// Matches a rule's path: exactly, or by prefix if it ends in `*`.
pub(super) fn path_matches(known: &str, path: &str) -> bool {
    known == path || known.strip_suffix(ANY).is_some_and(|start| path.starts_with(start))
}
