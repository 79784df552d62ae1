//! ① Validation errors that name the field, the value and what was expected.

use std::fmt;

use fluvial_base::helpers::text::printable;
use serde::{Deserialize, Serialize};

use crate::decoding::names::NameRule;

/// A field path, such as `spec.mounts[0].mountPoint`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Path(String);

impl Path {
    pub fn root(name: &str) -> Self {
        Self(name.to_owned())
    }

    /// The path of a field below this one. A name that contains a separator is written in brackets.
    pub fn key(&self, name: &str) -> Self {
        if name.contains(['.', '/', '[', ']']) {
            Self(format!("{}[{name}]", self.0))
        } else {
            Self(format!("{}.{name}", self.0))
        }
    }

    pub fn index(&self, i: usize) -> Self {
        Self(format!("{}[{i}]", self.0))
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The type of a validation error, for clients to act on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    Invalid,
    Required,
    /// The field refers to something that does not exist. Holds the missing object, or `None` if only a part of an
    /// object is missing.
    NotFound(Option<MissingObject>),
}

/// An object that a field names, and that does not exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingObject {
    pub kind: String,
    pub name: String,
}

/// One validation error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldError {
    pub field: String,
    pub cause: Cause,
    pub message: String,
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.message)
    }
}

/// All validation errors of an object, in the order of the checks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldErrors(pub Vec<FieldError>);

impl FieldErrors {
    /// Records an error with the cause `Invalid`.
    pub fn push(&mut self, path: &Path, message: impl Into<String>) {
        self.push_as(Cause::Invalid, path, message);
    }

    pub fn push_as(&mut self, cause: Cause, path: &Path, message: impl Into<String>) {
        self.0.push(FieldError { field: path.to_string(), cause, message: message.into() });
    }

    /// Records that the field at `path` has an invalid value. The message quotes the value.
    pub fn invalid(&mut self, path: &Path, value: &str, problem: impl fmt::Display) {
        self.push(path, format!("invalid value \"{}\": {problem}", printable(value)));
    }

    /// Records that the field at `path` is missing. `what` describes the value that belongs there.
    pub fn required(&mut self, path: &Path, what: impl fmt::Display) {
        self.push_as(Cause::Required, path, format!("required value: {what}"));
    }

    /// Records that an update changes the field at `path`, which is immutable.
    pub fn immutable(&mut self, path: &Path) {
        self.push(path, "is immutable: delete the object and create another");
    }

    /// Reports `name` if it breaks `rule`.
    pub(crate) fn check_name(&mut self, path: &Path, name: &str, rule: NameRule) {
        if let Some(problem) = rule.problem(name) {
            self.invalid(path, name, problem);
        }
    }

    /// As [`Self::check_name`], for a field that may be empty.
    pub(crate) fn check_optional_name(&mut self, path: &Path, name: &str, rule: NameRule) {
        if !name.is_empty() {
            self.check_name(path, name, rule);
        }
    }

    /// Reports a list of `count` items if it has more than `max`.
    pub(crate) fn check_length(&mut self, path: &Path, count: usize, max: usize) {
        if count > max {
            self.push(path, format!("too many items: {count}, must have at most {max}"));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
