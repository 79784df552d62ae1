//! ① Sets of an object's fields, in the `FieldsV1` format of `metadata.managedFields`. A list is one field.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Values nested deeper than this count as a single field, so that an object with its field sets stays within the JSON
/// parser's depth limit.
const MAX_DEPTH: usize = 32;

/// A tree of keys of the form `f:NAME`. A leaf stands for the field with all that is below it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FieldSet(BTreeMap<String, FieldSet>);

/// The field name in a key of the form `f:NAME`.
fn name(key: &str) -> &str {
    key.strip_prefix("f:").unwrap_or(key)
}

impl FieldSet {
    /// The set of all fields in `object` that are not null.
    pub(crate) fn of(object: &Value) -> Self {
        Self::changed(&Value::Null, object)
    }

    /// The fields that were added, changed or removed.
    pub(crate) fn changed(old: &Value, new: &Value) -> Self {
        Self::diff(old, new, MAX_DEPTH).unwrap_or_default()
    }

    /// The fields that differ, down to `depth` levels, or `None` if none does. An empty set means that the value
    /// differs as a whole.
    fn diff(old: &Value, new: &Value, depth: usize) -> Option<Self> {
        let is_leaf = [old, new].iter().any(|value| !value.is_object() && !value.is_null());
        if depth == 0 || is_leaf {
            return (old != new).then(Self::default);
        }
        let old_keys = old.as_object().into_iter().flat_map(|fields| fields.keys());
        let added = new.as_object().into_iter().flat_map(|fields| fields.keys()).filter(|key| old.get(key).is_none());
        let below = |key: &String| Some((format!("f:{key}"), Self::diff(&old[key], &new[key], depth - 1)?));
        let differing = Self(old_keys.chain(added).filter_map(below).collect());
        (!differing.is_empty()).then_some(differing)
    }

    /// Keeps only the keys that name fields. Kubernetes' libraries also write `.` for an object itself, and keys for
    /// the items of lists.
    pub(crate) fn normalize(&mut self) {
        self.0.retain(|key, _| key.starts_with("f:"));
        self.0.values_mut().for_each(Self::normalize);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn extend(&mut self, other: Self) {
        for (key, below) in other.0 {
            self.0.entry(key).or_default().extend(below);
        }
    }

    /// Removes the fields that `other` has. A field that both sets have stays only if both list fields below it, and
    /// some of those remain after the same subtraction.
    pub(crate) fn subtract(&mut self, other: &Self) {
        self.0.retain(|key, below| {
            other.0.get(key).is_none_or(|other| {
                below.subtract(other);
                !other.is_empty() && !below.is_empty()
            })
        });
    }

    /// The fields that both sets have, computed as `self - (self - other)`.
    pub(crate) fn intersection(&self, other: &Self) -> Self {
        let mut both = self.clone();
        let mut only_here = self.clone();
        only_here.subtract(other);
        both.subtract(&only_here);
        both
    }

    /// The path of the first field, such as `.spec.replicas`.
    pub(crate) fn first(&self) -> Option<String> {
        let (key, below) = self.0.first_key_value()?;
        Some(format!(".{}{}", name(key), below.first().unwrap_or_default()))
    }

    /// Removes these fields from `object`, along with any nested object that becomes empty.
    pub(crate) fn remove_from(&self, object: &mut Value) {
        let Some(fields) = object.as_object_mut() else { return };
        for (key, below) in &self.0 {
            let Some(field) = fields.get_mut(name(key)) else { continue };
            below.remove_from(field);
            if below.is_empty() || field.as_object().is_some_and(serde_json::Map::is_empty) {
                fields.remove(name(key));
            }
        }
    }
}
