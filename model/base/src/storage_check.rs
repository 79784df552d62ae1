//! What an agent found when it tried every call against a store.

use serde::{Deserialize, Serialize};

/// The result on one agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CheckReport {
    pub calls: Vec<CheckedCall>,
    /// What the check wrote and could not remove.
    pub left_behind: Vec<String>,
}

/// A copy in the question whether a Storage still has it, and in the answer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LookedAt {
    /// Its path in the Storage.
    pub path: String,
    /// One of its files: in the question, the one to try first.
    pub file: Option<String>,
}

/// One call, or one ability of the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedCall {
    pub name: String,
    /// Copies can fail without it. Without the others they cost more or keep less.
    pub required: bool,
    pub outcome: Outcome,
    /// If it was denied: the permission that it needs, as the cloud names it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permission: Option<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// How a call went.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Ok,
    Denied,
    Unsupported,
    Failed,
    /// It was not tried, because a call that it depends on did not work.
    Skipped,
}

impl CheckReport {
    /// Why the store is not fit for use; `None` if it is.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let bad = || self.calls.iter().filter(|call| call.required && call.outcome != Outcome::Ok);
        let mut missing: Vec<&str> = bad().filter_map(|call| call.permission.as_deref()).collect();
        missing.sort_unstable();
        missing.dedup();
        let failed = bad().find(|call| call.permission.is_none() && call.outcome != Outcome::Skipped);
        let failed = failed.or_else(|| bad().find(|_| missing.is_empty()));
        let parts = [
            (!missing.is_empty()).then(|| format!("missing permissions: {}", missing.join(", "))),
            failed.map(|call| call.message.clone()),
            (!self.left_behind.is_empty()).then(|| format!("could not remove {}", self.left_behind.join(", "))),
        ];
        parts.into_iter().flatten().reduce(|all, part| format!("{all}; {part}"))
    }
}
