//! The inputs and outputs of an OpenLineage event, in the form in which a run keeps them.

use fluvial_base::helpers::text::cut;
use fluvial_base::storage::address::Address;
use fluvial_kinds::uri::redacted;
use serde::{Deserialize, Serialize};

use super::facets::{self, Facets, Symlink};

pub(super) const MAX_NAME_BYTES: usize = 256;
const MAX_LOCATION_BYTES: usize = 1024;

#[derive(Debug, Deserialize)]
pub(super) struct EventDataset {
    namespace: String,
    name: String,
    #[serde(default, deserialize_with = "facets::or_default")]
    facets: Facets,
}

/// An input or output of a run: a Fluvial dataset, or any other location.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Place {
    /// A dataset that is named as `fluvial://NAMESPACE`, perhaps with a version.
    Dataset { namespace: String, name: String, version: Option<String> },
    /// A URI, without a login or a query.
    Location(String),
    /// A URI whose event gives other URIs of the same data, in the facet `symlinks`.
    Linked { uri: String, symlinks: Vec<String> },
}

impl EventDataset {
    /// Interprets OpenLineage's namespace and name as one of our datasets, or else as a URI.
    pub fn place(&self) -> Place {
        let name = self.name.trim_matches('/');
        if let Some(namespace) = self.namespace.strip_prefix("fluvial://") {
            return Place::Dataset {
                namespace: cut(namespace.trim_end_matches('/'), MAX_NAME_BYTES),
                name: cut(name.split('/').next().unwrap_or(name), MAX_NAME_BYTES),
                version: self.facets.version().map(|text| cut(&text, MAX_NAME_BYTES)),
            };
        }
        let symlink_uri = |symlink: &Symlink| {
            let uri = join(&symlink.namespace, &symlink.name);
            // Without a metastore, Spark puts a table's name below the warehouse's directory, wherever its files are.
            let is_false_path = symlink.kind.as_deref() == Some("TABLE") && Address::new(&uri, "").is_storage;
            (!is_false_path).then_some(uri)
        };
        let symlinks = Vec::from_iter(self.facets.symlinks().iter().filter_map(symlink_uri));
        let uri = join(&self.namespace, name);
        if symlinks.is_empty() { Place::Location(uri) } else { Place::Linked { uri, symlinks } }
    }
}

/// Joins OpenLineage's namespace and name to a URI without a login or a query.
fn join(namespace: &str, name: &str) -> String {
    // The namespace of a file is `file`, or `file://HOST`.
    let is_file = namespace == "file" || namespace.starts_with("file:");
    let base = if is_file { "file://" } else { namespace.trim_end_matches('/') };
    cut(&redacted(&format!("{base}/{}", name.trim_matches('/'))), MAX_LOCATION_BYTES)
}

impl Place {
    /// The URI, followed by its symlinks. A dataset that is named directly has none.
    pub(super) fn uris(&self) -> Vec<&str> {
        match self {
            Self::Dataset { .. } => Vec::new(),
            Self::Location(uri) => vec![uri.as_str()],
            Self::Linked { uri, symlinks } => std::iter::once(uri).chain(symlinks).map(String::as_str).collect(),
        }
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Dataset { namespace, name, .. } => write!(f, "fluvial://{namespace}/{name}"),
            Self::Location(uri) | Self::Linked { uri, .. } => f.write_str(uri),
        }
    }
}
