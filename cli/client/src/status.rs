//! The body of the hub's error responses: a Kubernetes `Status`, with the fields that the hub adds to its causes.

use std::fmt;

use fluvial_kinds::decoding::field::MissingObject;
use serde::Deserialize;

/// Why the hub has refused a request.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Status {
    pub code: u16,
    /// One of Kubernetes' reasons, such as `AlreadyExists`, or the reason of an agent's problem.
    pub reason: String,
    pub message: String,
    pub details: Details,
}

/// The object that a refusal is about.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Details {
    pub name: String,
    pub group: String,
    pub kind: String,
    pub causes: Vec<Cause>,
    pub retry_after_seconds: u64,
}

/// One of the things that are wrong with a request.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Cause {
    reason: String,
    message: String,
    field: String,
    missing: Option<MissingObject>,
}

impl Cause {
    /// The kind and name of the object that the field refers to, if the fault is that no such object exists.
    pub(crate) fn missing_object(&self) -> Option<(&str, &str)> {
        self.missing.as_ref().map(|object| (object.kind.as_str(), object.name.as_str()))
    }
}

/// Shows the hub's message. Several field errors get a line each, and an invalid `metadata.name` is called "the name".
impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Details { name, group, kind, causes, .. } = &self.details;
        let fields: Vec<&Cause> = causes.iter().filter(|cause| !cause.field.is_empty()).collect();
        match fields[..] {
            [cause] if cause.field == "metadata.name" && cause.reason == "FieldValueInvalid" => {
                write!(f, "the name of the {kind}: {}", cause.message)
            }
            [] | [_] => f.write_str(&self.message),
            _ => {
                let dot = if group.is_empty() { "" } else { "." };
                write!(f, "{kind}{dot}{group} \"{name}\" is invalid:")?;
                fields.iter().try_for_each(|cause| write!(f, "\n  {}: {}", cause.field, cause.message))
            }
        }
    }
}
