//! ④ The parts that all kinds of assignments share: a dataset's storage endpoints, and the nodes that may cache it.

use std::collections::BTreeMap;

use fluvial_base::folder_access::FolderAccess;
use fluvial_kinds::lending;
use fluvial_kinds::loans::{Access, Borrower, Request};
use serde::{Deserialize, Serialize};

use crate::dialect;
use crate::kinds::embedded::{NodeSelector, Toleration};
use crate::kinds::source::EncryptOption;
use crate::kinds::{Dataset, Mount, SecretKeySelector, Storage};
use crate::manifest::{RelativePath, Root, short_hash};
use crate::meta::ObjectMeta;
use crate::place::{self, Place};
use crate::registration::CLUSTER_LABEL;
use crate::source_filter::{SourceFilter, literal_path};
use crate::uri::Uri;

/// The patterns by which a cutover to a whole Storage leaves out Fluvial's directories there, in case they appear. One that exists
/// at the cutover is left out like any other path, without the final slash.
pub(crate) const RESERVED_PATTERNS: [&str; 2] = ["/.fluvial-versions/", "/_catalog/"];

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
    /// Set if the options ask for the agent's identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Box<Identity>>,
    /// Limits its folder, and the paths in its options and Secrets.
    #[serde(default, skip_serializing_if = "FolderAccess::is_unrestricted")]
    pub folder_access: FolderAccess,
}

/// Who asks for an agent's identity, and the answer of [`crate::lending::lend`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Identity {
    pub(crate) borrower: Borrower,
    pub(crate) cluster: Option<String>,
    pub(crate) lent: Option<Access>,
}

/// On a Storage without a name, which stands for a user's location: its [`Borrower`] as JSON.
const BORROWER: &str = "borrower";

impl Identity {
    fn asked(uri: &Uri, options: &BTreeMap<String, String>, by: impl FnOnce() -> Borrower) -> Option<Box<Self>> {
        lending::asks(uri, options).then(|| Box::new(Self { borrower: by(), ..Self::default() }))
    }

    /// For a location in a Storage, or in what [`on_behalf_of`] returns.
    pub(crate) fn of_storage(storage: &Storage, uri: &Uri) -> Option<Box<Self>> {
        let meta = &storage.metadata;
        Self::asked(uri, &storage.spec.options, || match meta.annotations.get(BORROWER) {
            Some(json) if meta.name.is_empty() => serde_json::from_str(json).unwrap_or_default(),
            _ => Borrower { storage: meta.name.clone(), ..Borrower::default() },
        })
    }
}

/// Records whose location a Storage without a name stands for.
pub(crate) fn on_behalf_of(borrower: &Borrower, mut storage: Storage) -> Storage {
    storage.metadata.annotations.insert(BORROWER.to_owned(), serde_json::json!(borrower).to_string());
    storage
}

/// The borrower for a location that a user's object names.
pub(crate) fn borrower(object: &ObjectMeta, dataset: &str) -> Borrower {
    let origin = object.labels.get(CLUSTER_LABEL).cloned().unwrap_or_default();
    Borrower { storage: String::new(), namespace: object.namespace.clone(), dataset: dataset.to_owned(), origin }
}

/// The borrower for a dataset's sources, when `object` uses them.
pub(crate) fn source_borrower(object: &ObjectMeta, dataset: &Dataset) -> Borrower {
    let storage = dataset.cutover().map(|cutover| cutover.storage.clone()).unwrap_or_default();
    Borrower { storage, ..borrower(object, &dataset.metadata.name) }
}

/// A version that is read from a home and the files that were set aside for it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeptVersion {
    pub root: Root,
    /// Where those files are. It is opened with the home's options.
    pub area: Uri,
    /// The home's own files were this version last, so an agent that ignores all this reads them as it always has.
    pub is_present: bool,
    /// Some of the home's files are known to be bad, so a file's size and time prove nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_damaged: bool,
}

impl Endpoint {
    /// Whether it names a queue with its notifications.
    pub(crate) fn has_queue(&self) -> bool {
        let option = crate::backends::QUEUE_OPTION;
        self.uri.scheme() == "s3" && (self.options.contains_key(option) || self.secrets.contains_key(option))
    }

    /// The only option of a backend that names a file.
    pub const PATH_OPTION: &str = "ca_file";

    /// A whole location at the root of the tree, without options.
    #[must_use]
    pub fn new(uri: Uri) -> Self {
        let (path, options, secrets, filter, folder_access) = Default::default();
        Self { path, uri, options, secrets, filter, is_home: false, version: None, identity: None, folder_access }
    }

    /// Records the rights of whoever named it, if it can name a path of the agent's machine.
    pub fn confine(&mut self, access: &FolderAccess) {
        let has_file = self.options.contains_key(Self::PATH_OPTION) || self.secrets.contains_key(Self::PATH_OPTION);
        if self.uri.is_folder() || self.uri.is_engine() || has_file {
            self.folder_access.clone_from(access);
        }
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

    /// What it is, as far as its names say. `machine` is where a folder is, or empty if that is not known.
    #[must_use]
    pub fn place(&self, machine: &str) -> Option<Place> {
        let uri = self.uri.to_string();
        let server = || place::server(&uri, &self.options, |key| self.secrets.contains_key(key));
        Place::new(&uri, &if self.uri.is_folder() { machine.to_owned() } else { server() })
    }

    /// Whether a reader that knows no filters would show other files than the dataset's. Nothing new is put into a Storage that a
    /// source takes up, so [`RESERVED_PATTERNS`] alone do not count.
    pub(crate) fn needs_filter(&self) -> bool {
        let SourceFilter { include, exclude, follow_links } = &self.filter;
        *follow_links || !include.is_empty() || exclude.iter().any(|it| !RESERVED_PATTERNS.contains(&it.as_str()))
    }

    /// The other people's files in a mirror that is written: each of a cutover's patterns matches one path.
    pub fn hidden_paths(&self) -> impl Iterator<Item = RelativePath> {
        self.filter.exclude.iter().filter_map(|pattern| RelativePath::parse(&literal_path(pattern)).ok())
    }

    /// Why an agent must not open it: it asks for the agent's identity, which the hub has not lent for this access.
    #[must_use]
    pub fn identity_refusal(&self, access: Access) -> Option<String> {
        let (lent, cluster) = self.identity.as_ref().map_or((None, None), |it| (it.lent, it.cluster.as_deref()));
        let is_refused = lending::asks(&self.uri, &self.options) && lent < Some(access);
        let why = || match self.request(access) {
            Some(request) => request.refusal(cluster),
            None => format!("the hub has not lent the agent's identity for {}: upgrade the hubs", self.uri),
        };
        self.misuse().or_else(|| is_refused.then(why))
    }

    pub(crate) fn misuse(&self) -> Option<String> {
        lending::misuse(&self.uri, &self.options, self.secrets.keys())
    }

    pub(crate) fn request(&self, access: Access) -> Option<Request<'_>> {
        Some(Request { borrower: &self.identity.as_ref()?.borrower, uri: &self.uri, options: &self.options, access })
    }

    /// What a writable mount does with this target.
    #[must_use]
    pub fn mount_access(&self, read_only_paths: &[String]) -> Access {
        if read_only_paths.contains(&self.path) { Access::Read } else { Access::Write }
    }

    /// Whether the two are equal, apart from what the hub has recorded about an identity and folders.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.uri == other.uri
            && *self
                == Self { identity: self.identity.clone(), folder_access: self.folder_access.clone(), ..other.clone() }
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
        identity: Identity::asked(&uri, &mount.options, || source_borrower(&dataset.metadata, dataset)),
        is_home: false,
        folder_access: Default::default(),
        version: None,
        uri,
    };
    dataset.readable_sources().into_iter().map(endpoint).collect()
}
