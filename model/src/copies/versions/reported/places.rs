//! The inputs and outputs of an OpenLineage event, in the form in which a run keeps them.

use fluvial_kinds::uri::redacted;
use serde::{Deserialize, Serialize};

use super::facets::{self, Facets};
use super::{MAX_NAME_BYTES, cut};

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
        // The namespace of a file is `file`, or `file://HOST`.
        let is_file = self.namespace == "file" || self.namespace.starts_with("file:");
        let base = if is_file { "file://" } else { self.namespace.trim_end_matches('/') };
        Place::Location(cut(&redacted(&format!("{base}/{name}")), MAX_LOCATION_BYTES))
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Dataset { namespace, name, .. } => write!(f, "fluvial://{namespace}/{name}"),
            Self::Location(uri) => f.write_str(uri),
        }
    }
}
