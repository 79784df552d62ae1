//! The result of a Storage check, in which an agent tries each kind of request against the store.

use serde::{Deserialize, Serialize};

use crate::manifest::Totals;

/// The result of the check on one agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CheckReport {
    pub calls: Vec<CheckedCall>,
    /// The files that the check wrote and could not remove.
    pub left_behind: Vec<String>,
}

/// A copy whose presence in a Storage is checked. Used in both the request and the answer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckedCopy {
    /// The copy's path in the Storage.
    pub path: String,
    /// One of the copy's files. In a request, this is the file to try first.
    pub file: Option<String>,
    /// In a request, any value asks for the copy's files to be counted. The answer has their totals, with links counted
    /// as files, unless the listing took too long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub totals: Option<Totals>,
}

/// The result for one kind of request, or one capability of the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedCall {
    pub name: String,
    /// Whether copies can fail if this call does not work. If an optional call does not work, copies only cost more or
    /// preserve less.
    pub required: bool,
    pub outcome: Outcome,
    /// If the call was denied: the permission that it needs, under the cloud's own name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permission: Option<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The outcome of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Ok,
    Denied,
    Unsupported,
    Failed,
    /// The call was not tried, because a call that it depends on did not work.
    Skipped,
}

impl CheckReport {
    /// Explains why the store is not usable: the missing permissions, one other failure of a required call, and any
    /// files left behind. `None` if there is no problem.
    pub fn problem(&self) -> Option<String> {
        let unmet_calls = || self.calls.iter().filter(|call| call.required && call.outcome != Outcome::Ok);
        let mut missing_permissions: Vec<&str> = unmet_calls().filter_map(|call| call.permission.as_deref()).collect();
        missing_permissions.sort_unstable();
        missing_permissions.dedup();
        // Prefer a call whose failure neither a missing permission nor an earlier call explains.
        let mut failed_call = unmet_calls().find(|call| call.permission.is_none() && call.outcome != Outcome::Skipped);
        if failed_call.is_none() && missing_permissions.is_empty() {
            failed_call = unmet_calls().next();
        }
        let parts = [
            (!missing_permissions.is_empty())
                .then(|| format!("missing permissions: {}", missing_permissions.join(", "))),
            failed_call.map(|call| call.message.clone()),
            (!self.left_behind.is_empty()).then(|| format!("could not remove {}", self.left_behind.join(", "))),
        ];
        parts.into_iter().flatten().reduce(|text, part| format!("{text}; {part}"))
    }
}
