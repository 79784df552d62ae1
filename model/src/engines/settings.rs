//! A runtime's spec as a flat map, such as `tieredstore.levels[0].quota` → `2Gi`.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_kinds::kinds::parts::embedded::Quantity;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The cache size of a worker whose runtime sets no quota.
const DEFAULT_QUOTA: u64 = 1 << 30;
/// The most ignored fields that a status names.
const MAX_IGNORED: usize = 32;

/// The values of a spec, by their path.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Settings(pub BTreeMap<String, String>);

impl Settings {
    /// Flattens a spec into a map from each field's path to its value as text. Null values are left out.
    pub fn flatten(spec: &Value) -> Self {
        let mut flat = BTreeMap::new();
        let mut pending = vec![(String::new(), spec)];
        while let Some((path, value)) = pending.pop() {
            let dot = if path.is_empty() { "" } else { "." };
            match value {
                Value::Null => {}
                Value::Object(map) => pending.extend(map.iter().map(|(key, item)| (format!("{path}{dot}{key}"), item))),
                Value::Array(list) => pending.extend((0..).zip(list).map(|(at, item)| (format!("{path}[{at}]"), item))),
                Value::String(text) => flat.extend([(path, text.clone())]),
                other => flat.extend([(path, other.to_string())]),
            }
        }
        Self(flat)
    }

    /// Whether a field matches one of the patterns. A pattern may contain one `*`, which matches any text.
    pub fn matches(patterns: &[&str], field: &str) -> bool {
        patterns.iter().any(|pattern| match pattern.split_once('*') {
            Some((prefix, suffix)) => field.starts_with(prefix) && field.ends_with(suffix),
            None => *pattern == field,
        })
    }

    pub fn get(&self, field: &str) -> Option<&str> {
        self.0.get(field).map(String::as_str)
    }

    /// The entries of the map at the path `map`, with that path removed from their keys.
    pub(super) fn below<'a>(&'a self, map: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0.iter().filter_map(move |(key, value)| Some((key.strip_prefix(map)?.strip_prefix('.')?, value.as_str())))
    }

    /// The settings that have an effect.
    pub fn honoured(&self, honours: impl Fn(&str) -> bool) -> Self {
        let mut effective = self.0.clone();
        effective.retain(|field, _| honours(&without_indexes(field)));
        Self(effective)
    }

    /// The names of the fields that have no effect.
    pub fn ignored(&self, honours: impl Fn(&str) -> bool) -> Vec<String> {
        let fields: BTreeSet<String> = self.0.keys().map(|field| without_indexes(field)).collect();
        fields.into_iter().filter(|field| !honours(field)).take(MAX_IGNORED).collect()
    }

    /// The sum of the quotas below a path, in bytes. Without any valid quota, it is `DEFAULT_QUOTA`.
    pub(super) fn quota_bytes(&self, path: &str) -> u64 {
        let quotas =
            self.below(path).filter(|(field, _)| field.contains("quota")).flat_map(|(_, list)| list.split(','));
        quotas.filter_map(bytes).reduce(u64::saturating_add).unwrap_or(DEFAULT_QUOTA)
    }
}

/// Parses a size such as `2Gi`, `1.50GiB` or `1024`.
pub(super) fn bytes(text: &str) -> Option<u64> {
    Quantity::Text(text.trim().trim_end_matches('B').to_owned()).bytes()
}

/// A field's path with its list indexes removed: `levels[0].quota` becomes `levels[].quota`.
fn without_indexes(field: &str) -> String {
    let mut parts = field.split('[');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |all, part| all + "[" + part.trim_start_matches(|c: char| c.is_ascii_digit()))
}
