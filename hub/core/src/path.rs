//! ① Reads a request's path: which kind, namespace, name and subresource it names. Driven by the table of kinds.

use fluvial_base::helpers::text::printable;
use fluvial_kinds::access::ActionTarget;
use fluvial_kinds::kinds;
use fluvial_kinds::resource::{Kind, Scale, Scope};

use crate::status::ApiError;

/// Whether the value of a boolean query parameter means true.
pub fn is_true(value: &str) -> bool {
    matches!(value, "" | "true" | "1" | "True" | "TRUE" | "t")
}

/// The part of an object that a path names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Whole,
    Status,
    Scale,
}

/// What a path under `/api/v1` or `/apis/GROUP/VERSION` names.
#[derive(Clone)]
pub struct Target {
    pub kind: &'static Kind,
    /// `None` for a cluster-scoped kind, and for a list over all namespaces.
    pub namespace: Option<String>,
    /// None for a collection.
    pub name: Option<String>,
    pub part: Part,
}

impl Target {
    /// The namespace, empty if there is none.
    pub fn namespace_text(&self) -> &str {
        self.namespace.as_deref().unwrap_or_default()
    }

    /// The paths of the replica counts in the object, if the target is the `/scale` subresource.
    pub fn scale(&self) -> Option<Scale> {
        if self.part == Part::Scale { self.kind.scale } else { None }
    }

    /// The resource that a request for this target must be authorized for.
    pub fn on(&self) -> ActionTarget<'_> {
        let info = &self.kind.info;
        // As in Kubernetes, a Namespace is authorized within itself, so a binding in the namespace can grant access to
        // it.
        let of_itself = info.group.is_empty() && info.plural == "namespaces";
        let namespace = if of_itself { self.name.as_deref() } else { self.namespace.as_deref() };
        ActionTarget::Resource {
            group: info.group,
            resource: info.plural,
            subresource: match self.part {
                Part::Whole => "",
                Part::Status => "status",
                Part::Scale => "scale",
            },
            namespace: namespace.unwrap_or_default(),
            name: self.name.as_deref().unwrap_or_default(),
        }
    }

    /// The collection's key prefix.
    pub fn prefix(&self) -> String {
        match &self.namespace {
            Some(namespace) => self.kind.info.namespace_prefix(namespace),
            None => self.kind.info.prefix(),
        }
    }
}

/// Splits a URL's path at `/`, and percent-decodes each segment.
///
/// # Errors
/// If a segment is empty, `.` or `..`, is not UTF-8, or contains a slash or a control character.
pub fn segments(path: &str) -> Result<Vec<String>, ApiError> {
    let trimmed = path.strip_prefix('/').unwrap_or(path);
    let trimmed = trimmed.strip_suffix('/').unwrap_or(trimmed);
    if trimmed.is_empty() {
        return Ok(Vec::new());
    }
    trimmed.split('/').map(decode).collect()
}

/// Percent-decodes one path segment, and refuses a result that is not safe as a name.
fn decode(part: &str) -> Result<String, ApiError> {
    let bad_segment = |why: &str| ApiError::BadRequest(format!("path segment \"{}\" {why}", printable(part)));
    let mut bytes = Vec::with_capacity(part.len());
    let mut input = part.bytes();
    while let Some(byte) = input.next() {
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let hex_digit = |byte: Option<u8>| byte.and_then(|b| char::from(b).to_digit(16));
        let (Some(high), Some(low)) = (hex_digit(input.next()), hex_digit(input.next())) else {
            return Err(bad_segment("has a '%' that is not followed by two hexadecimal digits"));
        };
        bytes.push(u8::try_from(high * 16 + low).unwrap_or_default());
    }
    let text = String::from_utf8(bytes).map_err(|_| bad_segment("is not UTF-8"))?;
    if text.is_empty() || text == "." || text == ".." || text.contains('/') || text.chars().any(char::is_control) {
        return Err(bad_segment("must not be empty, '.' or '..', or contain '/' or control characters"));
    }
    Ok(text)
}

/// Finds the kind, namespace, name and subresource that a URL names. `rest` holds the segments after the group and
/// version, and the whole `path` is used only in errors.
///
/// # Errors
/// 404 if the kind or subresource does not exist, 400 if a name is invalid for its kind.
pub fn target(group: &str, version: &str, rest: &[String], path: &str) -> Result<Target, ApiError> {
    let no_such_path = || ApiError::NoSuchPath { path: printable(path) };
    let find_kind =
        |plural: &str| kinds::find(group, plural).filter(|kind| kind.info.version == version).ok_or_else(no_such_path);
    let segments: Vec<&str> = rest.iter().map(String::as_str).collect();
    let (namespace, segments) = match segments.as_slice() {
        // `namespaces/NAME` and `namespaces/NAME/status` are the Namespace itself; longer paths lie inside it.
        ["namespaces", _] | ["namespaces", _, "status"] if group.is_empty() => (None, segments.as_slice()),
        ["namespaces", namespace, inner_segments @ ..] if !inner_segments.is_empty() => {
            (Some((*namespace).to_owned()), inner_segments)
        }
        other => (None, other),
    };
    let (plural, name, part) = match segments {
        [plural] => (*plural, None, Part::Whole),
        [plural, name] => (*plural, Some(*name), Part::Whole),
        [plural, name, "status"] => (*plural, Some(*name), Part::Status),
        [plural, name, "scale"] => (*plural, Some(*name), Part::Scale),
        _ => return Err(no_such_path()),
    };

    // The path must fit the kind's scope and subresources, and its names must be valid.
    let kind = find_kind(plural)?;
    match kind.info.scope {
        Scope::Cluster if namespace.is_some() => return Err(no_such_path()),
        Scope::Namespaced if namespace.is_none() && name.is_some() => return Err(no_such_path()),
        _ => {}
    }
    let lacks_subresource =
        (part == Part::Status && !kind.info.status) || (part == Part::Scale && kind.scale.is_none());
    if lacks_subresource {
        return Err(no_such_path());
    }
    if let Some(namespace) = &namespace
        && let Some(problem) = kinds_namespace_problem(namespace)
    {
        return Err(ApiError::BadRequest(format!("namespace \"{}\" {problem}", printable(namespace))));
    }
    if let Some(name) = name
        && let Some(problem) = kind.info.name_rule.problem(name)
    {
        return Err(ApiError::BadRequest(format!("name \"{}\" {problem}", printable(name))));
    }
    Ok(Target { kind, namespace, name: name.map(ToOwned::to_owned), part })
}

/// Returns the reason why `name` is not a valid name for a namespace, or `None` if it is valid.
fn kinds_namespace_problem(name: &str) -> Option<String> {
    let rule = kinds::find("", "namespaces").map(|kind| kind.info.name_rule)?;
    rule.problem(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plural, namespace, name, part.
    type Named = (&'static str, Option<String>, Option<String>, Part);

    fn read(group: &str, version: &str, path: &str) -> Result<Named, u16> {
        let rest = segments(path).map_err(|e| e.code().as_u16())?;
        let target = target(group, version, &rest, path).map_err(|e| e.code().as_u16())?;
        Ok((target.kind.info.plural, target.namespace, target.name, target.part))
    }

    #[test]
    fn paths_name_kinds_namespaces_and_names() {
        let s = |text: &str| Some(text.to_owned());
        assert_eq!(read("", "v1", "namespaces"), Ok(("namespaces", None, None, Part::Whole)));
        assert_eq!(read("", "v1", "namespaces/a"), Ok(("namespaces", None, s("a"), Part::Whole)));
        assert_eq!(read("", "v1", "namespaces/a/status"), Ok(("namespaces", None, s("a"), Part::Status)));
        assert_eq!(read("", "v1", "namespaces/a/secrets"), Ok(("secrets", s("a"), None, Part::Whole)));
        assert_eq!(read("", "v1", "secrets"), Ok(("secrets", None, None, Part::Whole)));
        assert_eq!(read("fluvial.io", "v1alpha1", "clusters/x"), Ok(("clusters", None, s("x"), Part::Whole)));
        assert_eq!(
            read("data.fluid.io", "v1alpha1", "namespaces/a/datasets/d/status"),
            Ok(("datasets", s("a"), s("d"), Part::Status))
        );
    }

    #[test]
    fn unknown_or_malformed_paths_are_rejected() {
        for (path, code) in [
            ("namespaces/a/clusters", 404),
            ("datasets", 404),
            ("clusters/x/scale", 404),
            ("placements/p", 404),
            ("clusters/a%00b", 400),
            ("clusters/%ff", 400),
            ("clusters/%zz", 400),
            ("clusters/..", 400),
            ("clusters/a%2fb", 400),
            ("clusters//x", 400),
            ("clusters/UPPER", 400),
            ("namespaces/Bad_/placements", 400),
            ("namespaces/a/cachelocations/c/status", 404),
        ] {
            assert_eq!(read("fluvial.io", "v1alpha1", path).unwrap_err(), code, "{path}");
        }
        assert_eq!(read("fluvial.io", "v2", "clusters").unwrap_err(), 404);
    }
}
