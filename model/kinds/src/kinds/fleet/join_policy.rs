//! ① The limits under which clusters register themselves, shared by reusable JoinTokens and ClusterIssuers.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::{NameRule, label_key_problem, label_value_problem};

/// How many clusters may register if the policy does not say.
pub const DEFAULT_MAX_CLUSTERS: u32 = 100;
/// The upper limit for `maxClusters`. The hub keeps one entry per cluster in a single stored value.
const MAX_CLUSTERS: u32 = 2000;

/// Which clusters may register, and which of them are approved automatically.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JoinPolicy {
    /// Patterns for the names that clusters may take, each with at most one `*`. A cluster that asks for no name gets
    /// the first one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    /// The labels that these clusters get. A cluster cannot choose its own.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// How many names may be registered, including names that were later denied or removed. Default: 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_clusters: Option<u32>,
    /// Patterns for the names that are approved automatically, each with at most one `*`. Other clusters wait for an
    /// administrator.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub approve: Vec<String>,
}

/// Whether `name` matches a pattern, in which one `*` stands for any text.
pub fn matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        Some((head, tail)) => name.strip_prefix(head).is_some_and(|rest| rest.ends_with(tail)),
        None => pattern == name,
    }
}

impl JoinPolicy {
    /// Checks the policy's name patterns, labels and limit. Errors are reported below `policy_path`.
    pub fn validate(&self, policy_path: &Path, errors: &mut FieldErrors) {
        for (field, patterns) in [("names", &self.names), ("approve", &self.approve)] {
            for pattern in patterns {
                // A pattern is valid if it is a valid name with a letter in place of its one `*`.
                if let Some(problem) = NameRule::Dns1035Label.problem(&pattern.replacen('*', "x", 1)) {
                    errors.invalid(
                        &policy_path.key(field),
                        pattern,
                        format!("{problem}; one * may stand for any text"),
                    );
                }
            }
        }
        for (key, value) in &self.labels {
            if let Some(problem) = label_key_problem(key).or_else(|| label_value_problem(value)) {
                errors.invalid(&policy_path.key("labels"), &format!("{key}={value}"), problem);
            }
        }
        if let Some(count) = self.max_clusters.filter(|count| !(1..=MAX_CLUSTERS).contains(count)) {
            errors.invalid(
                &policy_path.key("maxClusters"),
                &count.to_string(),
                format!("must be from 1 to {MAX_CLUSTERS}"),
            );
        }
    }
}
