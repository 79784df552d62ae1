//! ① Label and field selectors of a list, a watch or a collection's deletion.

use fluvial_base::helpers::text::printable;
use fluvial_hub_core::path::Target;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::core::Event;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_kinds::selector::{LabelSelector, Labels};
use fluvial_kinds::status::unreachable::SilentClusters;
use serde_json::Value;

use super::options::Options;

/// The fields that every kind can be selected by. A field that an object lacks counts as empty.
const FIELDS: &[&str] = &["metadata.name", "metadata.namespace", "status.phase", "status.state"];
/// Additional selectable fields of Events.
const EVENT_FIELDS: &[&str] = &[
    "involvedObject.kind",
    "involvedObject.namespace",
    "involvedObject.name",
    "involvedObject.uid",
    "involvedObject.apiVersion",
    "involvedObject.resourceVersion",
    "involvedObject.fieldPath",
    "reason",
    "type",
];

/// The one selectable field that [`SilentClusters::mark`] changes.
const PHASE: &str = "/status/phase";

/// One condition on a field.
#[derive(Debug, Clone, PartialEq, Eq)]
struct FieldTerm {
    pointer: String,
    equal: bool,
    value: String,
}

/// A request's label and field selectors.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    kind: &'static str,
    labels: Option<LabelSelector>,
    fields: Vec<FieldTerm>,
}

impl Selection {
    /// Reads `labelSelector` and `fieldSelector`.
    ///
    /// # Errors
    /// Names the part that is malformed or the field that cannot be selected by.
    pub fn read(options: &Options, info: &KindInfo) -> Result<Self, ApiError> {
        let labels = options
            .text("labelSelector")
            .map(LabelSelector::parse)
            .transpose()
            .map_err(|problem| ApiError::BadRequest(format!("unable to parse: {problem}")))?
            .filter(|selector| *selector != LabelSelector::default());
        let fields = match options.text("fieldSelector") {
            Some(text) => parse_fields(text, info)?,
            None => Vec::new(),
        };
        Ok(Self { kind: info.kind, labels, fields })
    }

    /// Whether every object is selected.
    pub fn is_everything(&self) -> bool {
        self.labels.is_none() && self.fields.is_empty()
    }

    /// Whether it matters to the selection which clusters are unreachable.
    pub fn reads_phase(&self) -> bool {
        self.fields.iter().any(|term| term.pointer == PHASE)
    }

    /// The same selection for objects in any phase.
    pub fn in_any_phase(&self) -> Self {
        let mut selection = self.clone();
        selection.fields.retain(|term| term.pointer != PHASE);
        selection
    }

    /// Whether a stored object is selected, as it is shown while the clusters in `silent` are unreachable.
    pub fn matches(&self, object: &Value, silent: &SilentClusters) -> bool {
        let marked = (self.reads_phase() && !silent.0.is_empty()).then(|| {
            let mut marked = object.clone();
            silent.mark(self.kind, &mut marked);
            marked
        });
        let object = marked.as_ref().unwrap_or(object);
        let field = |term: &FieldTerm| {
            let value = object.pointer(&term.pointer).and_then(Value::as_str).unwrap_or_default();
            (value == term.value) == term.equal
        };
        self.fields.iter().all(field) && self.labels.as_ref().is_none_or(|selector| selector.matches(&labels(object)))
    }

    /// Returns the narrowest store key prefix that covers all selected objects, so that selecting by name does not scan
    /// the whole collection.
    pub fn prefix(&self, target: &Target) -> String {
        let equal = |pointer: &str| {
            self.fields.iter().find(|term| term.equal && term.pointer == pointer).map(|term| term.value.as_str())
        };
        let namespaced = target.kind.info.scope == fluvial_kinds::resource::Scope::Namespaced;
        let namespace = match target.namespace.as_deref() {
            None if namespaced => equal("/metadata/namespace"),
            in_path => in_path,
        };
        match (namespace, equal("/metadata/name")) {
            (None, Some(name)) if !namespaced => target.kind.info.key("", name),
            (Some(namespace), Some(name)) => target.kind.info.key(namespace, name),
            (Some(namespace), None) if !namespace.is_empty() => target.kind.info.namespace_prefix(namespace),
            _ => target.prefix(),
        }
    }
}

fn labels(object: &Value) -> Labels {
    let entries = object.pointer("/metadata/labels").and_then(Value::as_object);
    let pair = |(key, value): (&String, &Value)| Some((key.clone(), value.as_str()?.to_owned()));
    entries.map(|map| map.iter().filter_map(pair).collect()).unwrap_or_default()
}

/// Parses a field selector such as `metadata.name=a,status.phase!=Failed`. Fails for a field that the kind cannot be
/// selected by.
fn parse_fields(text: &str, info: &KindInfo) -> Result<Vec<FieldTerm>, ApiError> {
    let is_event = info.plural == Event::INFO.plural && info.group == Event::INFO.group;
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    parts
        .map(|part| {
            let (field, value, equal) = if let Some((field, value)) = part.split_once("!=") {
                (field, value, false)
            } else if let Some((field, value)) = part.split_once("==").or_else(|| part.split_once('=')) {
                (field, value, true)
            } else {
                let message = format!("field selector \"{}\": write FIELD=VALUE or FIELD!=VALUE", printable(part));
                return Err(ApiError::BadRequest(message));
            };
            let field = field.trim();
            let is_selectable = FIELDS.contains(&field) || (is_event && EVENT_FIELDS.contains(&field));
            if !is_selectable {
                let selectable_fields = if is_event { [FIELDS, EVENT_FIELDS].concat() } else { FIELDS.to_vec() };
                return Err(ApiError::BadRequest(format!(
                    "field label not supported: \"{}\"; {} can be selected by {}",
                    printable(field),
                    info.plural,
                    selectable_fields.join(", ")
                )));
            }
            let pointer = format!("/{}", field.replace('.', "/"));
            Ok(FieldTerm { pointer, equal, value: unescaped(value.trim()) })
        })
        .collect()
}

/// Removes backslash escapes.
fn unescaped(value: &str) -> String {
    let mut out = String::new();
    let mut rest = value.chars();
    while let Some(c) = rest.next() {
        out.push(if c == '\\' { rest.next().unwrap_or(c) } else { c });
    }
    out
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::dataset::Dataset;
    use fluvial_kinds::kinds::fleet::cluster::Cluster;
    use serde_json::json;

    use super::*;

    fn selection(query: &str, info: &KindInfo) -> Result<Selection, ApiError> {
        Selection::read(&Options::parse(Some(query)).unwrap(), info)
    }

    #[test]
    fn labels_and_fields_must_both_match() {
        let object = json!({ "metadata": { "name": "a", "namespace": "n", "labels": { "tier": "hot" } } });
        for (query, expected) in [
            ("", true),
            ("labelSelector=tier%3Dhot", true),
            ("labelSelector=tier!%3Dhot", false),
            ("fieldSelector=metadata.name%3Da", true),
            ("fieldSelector=metadata.name!%3Da", false),
            ("labelSelector=tier&fieldSelector=metadata.name%3Db", false),
            ("fieldSelector=metadata.name%3Da,metadata.namespace%3D%3Dn", true),
        ] {
            assert_eq!(
                selection(query, &Dataset::INFO).unwrap().matches(&object, &SilentClusters::default()),
                expected,
                "{query}"
            );
        }
    }

    #[test]
    fn only_events_are_selectable_by_involved_object() {
        let event = json!({ "metadata": {}, "involvedObject": { "name": "d", "uid": "u" } });
        let query = "fieldSelector=involvedObject.name%3Dd,involvedObject.uid%3Du";
        assert!(selection(query, &Event::INFO).unwrap().matches(&event, &SilentClusters::default()));
        assert_eq!(selection(query, &Dataset::INFO).unwrap_err().code().as_u16(), 400);
        assert_eq!(selection("fieldSelector=metadata.name", &Dataset::INFO).unwrap_err().code().as_u16(), 400);
        assert_eq!(selection("labelSelector=a+in+b", &Dataset::INFO).unwrap_err().code().as_u16(), 400);
    }

    #[test]
    fn name_selector_narrows_the_key_prefix() {
        let kind = fluvial_kinds::kinds::find("fluvial.io", "clusters").unwrap();
        let target = Target { kind, namespace: None, name: None, part: fluvial_hub_core::path::Part::Whole };
        let by_name = selection("fieldSelector=metadata.name%3Da", &Cluster::INFO).unwrap();
        assert_eq!(by_name.prefix(&target), "/registry/fluvial.io/clusters/a");
        assert_eq!(Selection::default().prefix(&target), "/registry/fluvial.io/clusters/");
    }
}
