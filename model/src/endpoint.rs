//! ④ The parts that all kinds of assignments share: a dataset's storage endpoints, and the nodes that may cache it.

use std::collections::BTreeMap;

use fluvial_base::manifest::hash::{Root, short_hash};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::folder_access::FolderAccess;
use fluvial_base::storage::place::{self, Place};
use fluvial_base::storage::source_filter::{SourceFilter, literal_path};
use fluvial_kinds::answers::locations::{is_registered, is_system_secret};
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::parts::embedded::{NodeSelector, Toleration};
use fluvial_kinds::kinds::parts::source::{EncryptOption, Mount, SecretKeySelector};
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::registration::CLUSTER_LABEL;
use fluvial_kinds::sources::loans::{Access, Borrower, Request};
use fluvial_kinds::sources::{dialect, lending};
use fluvial_kinds::uri::Uri;
use serde::{Deserialize, Serialize};

/// The patterns that exclude Fluvial's own directories when a dataset is cut over to a whole Storage, in case those
/// directories appear later.
///
/// A directory that exists at the cutover is excluded like any other path, by a pattern without the final slash.
pub(crate) const RESERVED_PATTERNS: [&str; 2] = ["/.fluvial-versions/", "/_catalog/"];

/// A storage location to read or write, with references to its credentials.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Endpoint {
    /// The path at which the location appears in the dataset's tree; empty for the root.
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
    /// Whether the location is a dataset's copy in a file system. It is false for a user's source, and for a copy in an
    /// object store.
    #[serde(rename = "is_home", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_folder_copy: bool,
    /// Whether listings include the symbolic links that are absolute or lead out of the tree. Without this flag, the
    /// option `skip_unsupported` leaves such links out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_links: bool,
    /// For a copy: the kept version to show instead of the copy's own files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<Box<KeptVersion>>,
    /// The request to use the agent's cloud identity, with the hub's answer. Set only if the options ask for that
    /// identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Box<Identity>>,
    /// The folders in which the endpoint's own folder, and any path in its options and Secrets, must lie.
    #[serde(default, skip_serializing_if = "FolderAccess::is_unrestricted")]
    pub folder_access: FolderAccess,
}

/// A request to use an agent's cloud identity, and the answer that [`crate::tenancy::lending::lend`] has given.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Identity {
    pub(crate) borrower: Borrower,
    pub(crate) cluster: Option<String>,
    pub(crate) lent: Option<Access>,
}

/// The annotation that records, as JSON, who asks to use an agent's cloud identity (a [`Borrower`]). It is set on the
/// nameless Storage that stands for a folder or URI from a user.
const BORROWER: &str = "borrower";

impl Identity {
    /// An unanswered request for the agent's identity, if the options ask for one. `make_borrower` is called only then.
    fn asked(
        uri: &Uri,
        options: &BTreeMap<String, String>,
        make_borrower: impl FnOnce() -> Borrower,
    ) -> Option<Box<Self>> {
        lending::asks(uri, options).then(|| Box::new(Self { borrower: make_borrower(), ..Self::default() }))
    }

    /// The identity request for a location in a Storage, or in the unnamed Storage that [`on_behalf_of`] returns.
    pub(crate) fn of_storage(storage: &Storage, uri: &Uri) -> Option<Box<Self>> {
        let meta = &storage.metadata;
        Self::asked(uri, &storage.spec.options, || match meta.annotations.get(BORROWER) {
            Some(json) if meta.name.is_empty() => serde_json::from_str(json).unwrap_or_default(),
            _ => Borrower { storage: meta.name.clone(), ..Borrower::default() },
        })
    }
}

/// Records on a Storage who asks to use the agent's cloud identity for it. The Storage has no name, and stands for a
/// folder or URI from a user.
pub(crate) fn on_behalf_of(borrower: &Borrower, mut storage: Storage) -> Storage {
    storage.metadata.annotations.insert(BORROWER.to_owned(), serde_json::json!(borrower).to_string());
    storage
}

/// Identifies who would borrow an agent's cloud identity for a location in a user's object: the object's namespace, the
/// dataset, and the member cluster that the object came from, if any.
pub(crate) fn borrower(object: &ObjectMeta, dataset: &str) -> Borrower {
    let origin = object.labels.get(CLUSTER_LABEL).cloned().unwrap_or_default();
    Borrower { storage: String::new(), namespace: object.namespace.clone(), dataset: dataset.to_owned(), origin }
}

/// Identifies who would borrow an agent's cloud identity when `object` uses a dataset's sources. After a cutover, this
/// includes the Storage that has become the source.
pub(crate) fn source_borrower(object: &ObjectMeta, dataset: &Dataset) -> Borrower {
    let storage = dataset.cutover().map(|cutover| cutover.storage.clone()).unwrap_or_default();
    Borrower { storage, ..borrower(object, &dataset.metadata.name) }
}

/// Whether the host of a URL or of `HOST:PORT` is the name of a Kubernetes Service. Each cluster resolves such a name
/// to a Service of its own.
pub(crate) fn is_service_name(address: &str) -> bool {
    let authority = address.split_once("://").map_or(address, |(_, rest)| rest);
    let host = authority.split(['/', ':']).next().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
    host.strip_suffix(".cluster.local").unwrap_or(&host).ends_with(".svc")
}

/// A version that is read from a copy together with the files that were set aside for the version.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeptVersion {
    pub root: Root,
    /// The directory with the files that were set aside. It is opened with the copy's options.
    pub area: Uri,
    /// Whether the copy's own files were this version when the work was planned.
    pub is_present: bool,
    /// Some of the copy's files are known to be damaged, so a matching size and time do not prove that a file is
    /// intact.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_damaged: bool,
}

impl Endpoint {
    /// Whether the endpoint's options name a queue with change notifications.
    pub(crate) fn has_queue(&self) -> bool {
        let option = fluvial_base::storage::backends::QUEUE_OPTION;
        self.uri.scheme() == "s3" && (self.options.contains_key(option) || self.secrets.contains_key(option))
    }

    /// The only backend option whose value is the path of a file on the agent's machine.
    pub const PATH_OPTION: &str = "ca_file";

    /// A whole location at the root of the tree, without options.
    pub fn new(uri: Uri) -> Self {
        let (path, options, secrets, filter, folder_access) = Default::default();
        Self {
            path,
            uri,
            options,
            secrets,
            filter,
            is_folder_copy: false,
            keeps_links: false,
            version: None,
            identity: None,
            folder_access,
        }
    }

    /// Records which folders the endpoint may access. This has no effect on an endpoint that cannot name a path on the
    /// agent's machine.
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
    pub fn server(&self) -> &str {
        self.options.get("endpoint").map_or("", String::as_str)
    }

    /// The physical location (server, bucket and path) that the endpoint's address and options name. For a folder,
    /// `machine` is the machine that has it, or empty if that is unknown.
    pub fn place(&self, machine: &str) -> Option<Place> {
        let uri = self.uri.to_string();
        let server = || place::server(&uri, &self.options, |key| self.secrets.contains_key(key));
        Place::new(&uri, &if self.uri.is_folder() { machine.to_owned() } else { server() })
    }

    /// Whether the endpoint has a filter that changes which files belong to the dataset.
    ///
    /// [`RESERVED_PATTERNS`] alone do not count, because Fluvial never creates those directories in a Storage that a
    /// source takes up entirely.
    pub(crate) fn needs_filter(&self) -> bool {
        let SourceFilter { include, exclude, follow_links } = &self.filter;
        *follow_links
            || !include.is_empty()
            || exclude.iter().any(|pattern| !RESERVED_PATTERNS.contains(&pattern.as_str()))
    }

    /// The paths that a writable mount hides because they are other people's files in the mirror. Each exclude pattern
    /// of a cutover matches exactly one path.
    pub fn hidden_paths(&self) -> impl Iterator<Item = RelativePath> {
        self.filter.exclude.iter().filter_map(|pattern| RelativePath::parse(&literal_path(pattern)).ok())
    }

    /// Why an agent must not open the endpoint for this access; `None` if it may.
    ///
    /// Either the options for the agent's cloud identity are invalid, or they ask for that identity and the hub has not
    /// lent it.
    pub fn identity_refusal(&self, access: Access) -> Option<String> {
        let (lent, cluster) =
            self.identity.as_ref().map_or((None, None), |identity| (identity.lent, identity.cluster.as_deref()));
        // `None` sorts below every access, so this also holds if nothing was lent.
        let is_refused = lending::asks(&self.uri, &self.options) && lent < Some(access);
        let why = || match self.request(access) {
            Some(request) => request.refusal(cluster),
            None => format!("the hub has not lent the agent's identity for {}", self.uri),
        };
        self.misuse().or_else(|| is_refused.then(why))
    }

    /// Why the endpoint's options for the agent's identity are invalid, whichever grants exist.
    pub(crate) fn misuse(&self) -> Option<String> {
        lending::misuse(&self.uri, &self.options, self.secrets.keys())
    }

    /// The request to open the endpoint with an agent's identity; `None` if the endpoint does not ask for one.
    pub(crate) fn request(&self, access: Access) -> Option<Request<'_>> {
        Some(Request { borrower: &self.identity.as_ref()?.borrower, uri: &self.uri, options: &self.options, access })
    }

    /// The access that a writable mount needs to this endpoint: `Read` if its path is among `read_only_paths`, and
    /// otherwise `Write`.
    pub fn mount_access(&self, read_only_paths: &[String]) -> Access {
        if read_only_paths.contains(&self.path) { Access::Read } else { Access::Write }
    }

    /// Whether two endpoints are equal, apart from the identity and the folder access that the hub has filled in.
    pub fn is_same(&self, other: &Self) -> bool {
        self.uri == other.uri
            && *self
                == Self { identity: self.identity.clone(), folder_access: self.folder_access.clone(), ..other.clone() }
    }

    /// The mount of the dataset's external engine.
    pub fn engine() -> Self {
        Self::new(Uri::engine())
    }

    /// The Secrets that the hub resolves. Secrets in a member cluster are left out, because a Secret of the same name
    /// on the hub is unrelated.
    pub fn hub_secrets(&self) -> impl Iterator<Item = &SecretKeySelector> {
        self.secrets.values().filter(|reference| reference.cluster.is_empty())
    }

    /// The key under which a secret's value is sent with the assignment.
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
    /// Whether the nodes must cache no other dataset.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub exclusive: bool,
}

impl WorkerNodes {
    /// A short hash of the selector and tolerations, equal for datasets with the same constraints.
    pub fn rule(&self) -> String {
        let constraints = serde_json::json!([self.required, self.tolerations]);
        short_hash(&constraints.to_string(), 16)
    }
}

/// Maps each secret option of a location to the Secret key that holds its value. A reference gets `namespace` if it
/// names none, or if `may_name` refuses it.
pub(crate) fn secrets(
    scheme: &str,
    options: &[EncryptOption],
    namespace: &str,
    may_name: impl Fn(&SecretKeySelector) -> bool,
) -> BTreeMap<String, SecretKeySelector> {
    let references = options.iter().map(|option| {
        let mut reference = option.value_from.secret_key_ref.clone();
        if reference.namespace.is_empty() || !may_name(&reference) {
            namespace.clone_into(&mut reference.namespace);
        }
        (option.name.clone(), reference)
    });
    dialect::translate(scheme, references)
}

/// The endpoint for a URI inside a Storage.
pub fn storage_endpoint(storage: &Storage, uri: Uri) -> Endpoint {
    Endpoint {
        path: String::new(),
        options: dialect::options(uri.scheme(), &storage.spec.options),
        secrets: secrets(uri.scheme(), &storage.spec.encrypt_options, "default", |_| true),
        filter: Default::default(),
        is_folder_copy: false,
        keeps_links: false,
        folder_access: Default::default(),
        version: None,
        identity: Identity::of_storage(storage, &uri),
        uri,
    }
}

/// The endpoint of a copy, if the copy lies in this Storage.
pub(crate) fn copy_endpoint(copy: &DatasetCopy, storage: &Storage) -> Option<Endpoint> {
    if !copy.is_in(storage) {
        return None;
    }
    let uri = Uri::parse(&copy.uri).ok()?;
    Some(Endpoint { is_folder_copy: !uri.is_object_store(), ..storage_endpoint(storage, uri) })
}

/// The mounts of a dataset, as an agent opens them. Secrets come from the dataset's own namespace, from the system
/// namespace if a command has put them there, or after a cutover from the Storage.
pub fn mount_endpoints(dataset: &Dataset) -> Vec<Endpoint> {
    let is_cut_over = dataset.cutover().is_some();
    let secret_namespace = if is_cut_over { "default" } else { dataset.metadata.namespace.as_str() };
    let may_name = |reference: &SecretKeySelector| is_cut_over || is_system_secret(&dataset.metadata, reference);
    let endpoint = |(mount, uri): (Mount, Uri)| Endpoint {
        path: mount.tree_path().to_owned(),
        secrets: secrets(uri.scheme(), &mount.encrypt_options, secret_namespace, may_name),
        options: dialect::options(uri.scheme(), &mount.options),
        filter: mount.filter(),
        identity: Identity::asked(&uri, &mount.options, || source_borrower(&dataset.metadata, dataset)),
        is_folder_copy: false,
        keeps_links: !uri.is_object_store() && is_registered(&dataset.metadata),
        folder_access: Default::default(),
        version: None,
        uri,
    };
    dataset.readable_sources().into_iter().map(endpoint).collect()
}
