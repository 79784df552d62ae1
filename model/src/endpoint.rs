//! ④ The parts that all kinds of assignments share: a dataset's storage endpoints, and the nodes that may cache it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::dialect;
use crate::kinds::embedded::{NodeSelector, Toleration};
use crate::kinds::source::EncryptOption;
use crate::kinds::{Dataset, Mount, SecretKeySelector};
use crate::manifest::{RelativePath, Root, short_hash};
use crate::source_filter::SourceFilter;
use crate::uri::Uri;

/// A storage location to read or write, with references to its credentials.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Endpoint {
    /// Where it appears in the dataset's tree; empty for the root.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
    pub uri: Uri,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
    /// Option name → the Secret's key that gives its value. The namespace is always filled in.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, SecretKeySelector>,
    /// For a dataset's source: which of its files belong to the dataset.
    #[serde(default, skip_serializing_if = "SourceFilter::is_empty")]
    pub filter: SourceFilter,
    /// It is a home in a directory, and not a user's source.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_home: bool,
    /// For a home: the version to show in place of its own files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<Box<KeptVersion>>,
}

/// A version that is read from a home and the files that were set aside for it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeptVersion {
    pub root: Root,
    /// Where those files are. It is opened with the home's options.
    pub area: Uri,
    /// The home's own files were this version last, so an agent that ignores all this reads them as it always has.
    pub is_present: bool,
}

impl Endpoint {
    /// A whole location at the root of the tree, without options.
    #[must_use]
    pub fn new(uri: Uri) -> Self {
        let (path, options, secrets, filter) = Default::default();
        Self { path, uri, options, secrets, filter, is_home: false, version: None }
    }

    /// Whether one of a dataset's sources is at its root and has others beside it.
    pub fn are_nested<'a>(mut sources: impl ExactSizeIterator<Item = &'a Self>) -> bool {
        sources.len() > 1 && sources.any(|source| source.path.is_empty())
    }

    /// The option `endpoint`: the address of the store's server. Empty for the store's default.
    #[must_use]
    pub fn server(&self) -> &str {
        self.options.get("endpoint").map_or("", String::as_str)
    }

    /// The other people's files in a mirror that is written: each of a cutover's patterns matches one path.
    pub fn hidden_paths(&self) -> impl Iterator<Item = RelativePath> {
        self.filter.exclude.iter().filter_map(|pattern| {
            let mut rest = pattern.chars();
            let unescaped =
                std::iter::from_fn(|| rest.next().and_then(|c| if c == '\\' { rest.next() } else { Some(c) }));
            RelativePath::parse(unescaped.collect::<String>().trim_matches('/')).ok()
        })
    }

    /// The mount of the dataset's external engine.
    #[must_use]
    pub fn engine() -> Self {
        Self::new(Uri::engine())
    }

    /// The Secrets that the hub resolves. It must skip a member cluster's: a hub Secret with that name is unrelated.
    pub fn hub_secrets(&self) -> impl Iterator<Item = &SecretKeySelector> {
        self.secrets.values().filter(|reference| reference.cluster.is_empty())
    }

    /// The key under which a secret's value is sent with the assignment.
    #[must_use]
    pub fn secret_id(reference: &SecretKeySelector) -> String {
        format!("{}/{}/{}", reference.namespace, reference.name, reference.key)
    }
}

/// The nodes of a Kubernetes cluster that may cache a dataset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkerNodes {
    /// Selects nodes by label and name; any node if unset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub required: Option<NodeSelector>,
    /// The tolerated taints.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<Toleration>,
    /// The nodes cache no other dataset.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub exclusive: bool,
}

impl WorkerNodes {
    /// A short hash of the selector and tolerations, equal for datasets with the same constraints.
    #[must_use]
    pub fn rule(&self) -> String {
        let constraints = serde_json::json!([self.required, self.tolerations]);
        short_hash(&constraints.to_string(), 16)
    }
}

/// The secret options of a location, with the namespace filled in.
pub(crate) fn secrets(
    scheme: &str,
    options: &[EncryptOption],
    namespace: &str,
    own_namespace_only: bool,
) -> BTreeMap<String, SecretKeySelector> {
    let named = options.iter().map(|option| {
        let mut reference = option.value_from.secret_key_ref.clone();
        if own_namespace_only || reference.namespace.is_empty() {
            namespace.clone_into(&mut reference.namespace);
        }
        (option.name.clone(), reference)
    });
    dialect::translate(scheme, named)
}

/// The mounts of a dataset, as an agent opens them. Secrets come from the dataset's own namespace, or after a
/// cutover from the Storage.
#[must_use]
pub fn mount_endpoints(dataset: &Dataset) -> Vec<Endpoint> {
    let endpoint = |(mount, uri): (Mount, Uri)| Endpoint {
        path: mount.tree_path().to_owned(),
        secrets: match dataset.cutover() {
            Some(_) => secrets(uri.scheme(), &mount.encrypt_options, "default", false),
            None => secrets(uri.scheme(), &mount.encrypt_options, &dataset.metadata.namespace, true),
        },
        options: dialect::options(uri.scheme(), &mount.options),
        filter: mount.filter(),
        is_home: false,
        version: None,
        uri,
    };
    dataset.readable_sources().into_iter().map(endpoint).collect()
}
