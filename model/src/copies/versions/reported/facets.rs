//! The two facets of an OpenLineage dataset that Fluvial reads. The others, such as a schema, are skipped unparsed.
//!
//! Invariant: a facet with an unexpected shape counts as absent, and does not make its event invalid.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::first_items::FirstItems;

/// How many symlinks of an input or output are tried. Spark and dbt send one or two.
const MAX_SYMLINKS: usize = 4;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Facets {
    #[serde(deserialize_with = "or_default")]
    version: Option<VersionFacet>,
    #[serde(deserialize_with = "or_default")]
    symlinks: Option<SymlinksFacet>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct VersionFacet {
    dataset_version: Box<RawValue>,
}

#[derive(Debug, Deserialize)]
struct SymlinksFacet {
    identifiers: FirstItems<Symlink, MAX_SYMLINKS>,
}

/// Another name of the same data: the table that is stored in a directory, or the directory of a table.
#[derive(Debug, Deserialize)]
pub(super) struct Symlink {
    pub namespace: String,
    pub name: String,
    /// `TABLE` or `LOCATION`.
    #[serde(rename = "type")]
    pub kind: Option<String>,
}

impl Facets {
    /// The dataset's version. The specification asks for a string, but a number is accepted too.
    pub fn version(&self) -> Option<String> {
        let json = self.version.as_ref()?.dataset_version.get();
        serde_json::from_str::<String>(json).ok().or_else(|| Some(json.parse::<u64>().ok()?.to_string()))
    }

    pub fn symlinks(&self) -> &[Symlink] {
        self.symlinks.as_ref().map_or(&[], |facet| &facet.identifiers.items)
    }
}

/// Deserializes a `T`, or returns its default if the JSON has another shape. It builds no tree of that JSON, which
/// would take many times the memory of its text.
pub(super) fn or_default<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(json: D) -> Result<T, D::Error> {
    Ok(serde_json::from_str(Box::<RawValue>::deserialize(json)?.get()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_facet_with_an_unexpected_shape_is_absent() {
        let symlinks = json!({ "identifiers": [{ "namespace": "hive://h", "name": "db.t", "type": "TABLE" }] });
        for (json, version, symlink_count) in [
            (json!({ "version": { "datasetVersion": "v3" }, "symlinks": symlinks, "schema": [1] }), Some("v3"), 1),
            (json!({ "version": { "datasetVersion": 3 }, "symlinks": { "identifiers": 7 } }), Some("3"), 0),
            (json!({ "version": { "datasetVersion": [3] }, "symlinks": null }), None, 0),
            (json!({ "version": "3", "symlinks": symlinks }), None, 1),
            (json!(null), None, 0),
            (json!("text"), None, 0),
        ] {
            let facets: Facets = or_default(json).unwrap();
            assert_eq!((facets.version().as_deref(), facets.symlinks().len()), (version, symlink_count));
        }
    }
}
