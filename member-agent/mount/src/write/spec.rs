//! Opens the write targets that the agent specifies.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use fluvial_base::manifest::path::RelativePath;
use fluvial_base::owner::Owner;
use fluvial_base::reporting::causes::chain;
use fluvial_stores::access::context::TransferContext;
use fluvial_stores::access::location::Location;
use fluvial_stores::access::mount_table::{self, MountLine};
use fluvial_stores::access::protected::Protected;
use fluvial_stores::error::TransferError;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use crate::device;
use crate::files::ObjectCache;
use crate::write::backend::WritableBackend;
use crate::write::backing;
use crate::write::bucket::Settings;
use crate::write::directory::Directory;
use crate::write::s3::S3Target;
use crate::write::staging::Staging;
use crate::write::targets::{MountedSource, WriteTargets};
use crate::write::upload_records::{Unfinished, UploadRecords};

/// The option that marks a directory as an engine's mount. Its value is the directory's [`device::devices_below`].
pub const MOUNTED_DEVICES: &str = "mounted_devices";
/// An option of an engine's mount: the name of files that cannot be opened through the writable mount.
pub const HIDDEN_NAME: &str = "hidden_name";

/// A write target and its credentials.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteTargetSpec {
    /// The write target's path in the dataset's tree, or empty if it is the whole tree.
    pub path: String,
    /// The URI of the directory or bucket prefix.
    pub uri: String,
    /// Non-secret options.
    pub options: BTreeMap<String, String>,
    /// Secret options.
    pub secrets: BTreeMap<String, String>,
    /// Whether writes are rejected.
    pub read_only: bool,
    /// In a mirror, the paths of files that do not belong to the dataset. The mount hides them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hidden: Vec<RelativePath>,
    /// For a directory: the [protected](fluvial_stores::access::protected) paths, relative to the directory. The
    /// agent sends them, because only the agent knows them all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub protected: Vec<String>,
    /// Whether a user chose the directory. If so, any data directory of a hub or agent inside it is protected too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub confined: bool,
    /// For a bucket: the owner that its entries show. By default it is the user of the mount process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
    /// For a bucket: the mode that its top directory shows, unless it is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top_mode: Option<u32>,
    /// The id of a requested [pause of writes](crate::write::gate), if any. It is sent with the targets so that both
    /// change together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<String>,
}

impl WriteTargetSpec {
    /// Whether both specs put the same location at the same path of the dataset. Their credentials may differ.
    fn is_same_place(&self, other: &Self) -> bool {
        let is_same_store =
            self.options == other.options && self.secrets.get("endpoint") == other.secrets.get("endpoint");
        is_same_store && self.uri == other.uri && self.path == other.path
    }
}

impl fmt::Debug for WriteTargetSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, uri, read_only, .. } = self;
        f.debug_struct("WriteTargetSpec")
            .field("path", path)
            .field("uri", uri)
            .field("read_only", read_only)
            .finish_non_exhaustive()
    }
}

/// Where written files are kept on local disk until they are uploaded, and how much space they may take.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagingSpec {
    /// A directory used only by this mount.
    pub directory: PathBuf,
    /// The staging limit in bytes.
    pub most_bytes: u64,
}

/// Why a write target cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A directory cannot be opened.
    #[error("open {uri} for writing")]
    Directory {
        /// The write target's URI.
        uri: String,
        /// The cause.
        source: io::Error,
    },
    /// A store cannot be opened.
    #[error("open {uri} for writing")]
    Store {
        /// The write target's URI.
        uri: String,
        /// The cause.
        source: TransferError,
    },
    /// The URI scheme does not support writable mounts.
    #[error("open {uri} for writing: only file:// and s3:// can be written through a mount; mount it with --read-only")]
    Scheme {
        /// The write target's URI.
        uri: String,
    },
    /// The path is invalid.
    #[error("open {uri} for writing: invalid path in the dataset: {why}")]
    Path {
        /// The write target's URI.
        uri: String,
        /// Why the path is invalid.
        why: String,
    },
    /// Files cannot be staged.
    #[error("open staging directory {directory}")]
    Staging {
        /// The staging directory.
        directory: String,
        /// The cause.
        source: io::Error,
    },
}

/// Opens the write targets and their staging area, and cleans up after a previous process.
///
/// # Errors
/// For the first write target that cannot be opened.
pub async fn open(
    specs: &[WriteTargetSpec],
    staging: &StagingSpec,
    cache: Arc<dyn ObjectCache>,
) -> Result<(WriteTargets, Opener), OpenError> {
    let failed = |source| OpenError::Staging { directory: staging.directory.display().to_string(), source };
    let (uploads, unfinished) = UploadRecords::open(&staging.directory).map_err(failed)?;
    let mut opener = Opener {
        staging: Staging::new(&staging.directory, staging.most_bytes),
        uploads: Arc::new(uploads),
        cache,
        buckets: BTreeMap::new(),
        specs: Vec::new(),
        context: TransferContext::default(),
    };
    Ok((opener.open(specs, &unfinished).await?, opener))
}

/// Opens a directory as a write target. If it is an engine's mount, checks that the same mount is still there, and
/// decides whether its files may use passthrough.
fn open_directory(path: &Path, spec: &WriteTargetSpec) -> io::Result<Directory> {
    let WriteTargetSpec { options, read_only, protected, .. } = spec;
    let protected: Protected = protected.iter().map(PathBuf::from).collect();
    let directory = Directory::open(path)?.protecting(protected.with_state(spec.confined.then_some(path)));
    match options.get(MOUNTED_DEVICES) {
        // The engine's mount is gone or was replaced, so writes could go to the bare mount point.
        Some(devices) if *devices != device::devices_below(path)? => Err(io::Error::other("its engine has stopped")),
        Some(_) => {
            let is_safe = |mount: &MountLine| backing::tolerates_idle_writers(&mount.fs_type);
            let passthrough = *read_only || mount_table::mounted_below(path)?.iter().all(is_safe);
            Ok(directory.of_engine(options.get(HIDDEN_NAME).cloned(), passthrough))
        }
        None => Ok(directory),
    }
}

/// Opens a mount's write targets each time that the agent sends them.
#[derive(Clone)]
pub struct Opener {
    staging: Staging,
    uploads: Arc<UploadRecords>,
    cache: Arc<dyn ObjectCache>,
    /// The open buckets, by the index of their write target. A bucket tracks its open files, so it is reused as long as
    /// its location and path stay the same.
    buckets: BTreeMap<usize, (WriteTargetSpec, Arc<S3Target>)>,
    /// The specs of the write targets that were opened last.
    specs: Vec<WriteTargetSpec>,
    /// Keeps connections and tokens when a bucket is opened again.
    context: TransferContext,
}

/// Returns the id of the pause of writes (the hold) that the agent requests with these specs, if any.
pub(crate) fn hold(specs: &[WriteTargetSpec]) -> Option<String> {
    specs.iter().find_map(|spec| spec.hold.clone())
}

impl Opener {
    /// Returns the id of the pause of writes that came with the write targets that were opened last, if any.
    pub(crate) fn hold(&self) -> Option<String> {
        hold(&self.specs)
    }

    /// Whether the open write target is an engine's mount.
    pub(crate) fn is_engine(&self) -> bool {
        self.specs.iter().any(|spec| spec.options.contains_key(MOUNTED_DEVICES))
    }

    /// Whether `specs` replace an engine's client, or change how the engine's mount may be accessed.
    pub(crate) fn changes_engine(&self, specs: &[WriteTargetSpec]) -> bool {
        self.is_engine() && self.specs != specs
    }

    /// Whether `specs` name other locations than the write targets that are open now.
    pub(crate) fn is_elsewhere(&self, specs: &[WriteTargetSpec]) -> bool {
        self.specs.iter().map(|spec| (&spec.uri, &spec.options)).ne(specs.iter().map(|spec| (&spec.uri, &spec.options)))
    }

    /// Opens the directory or bucket of each spec, and combines them into one tree. Also aborts the `unfinished`
    /// multipart uploads that a previous process left.
    ///
    /// # Errors
    /// For the first write target that cannot be opened.
    pub async fn open(
        &mut self,
        specs: &[WriteTargetSpec],
        unfinished: &[Unfinished],
    ) -> Result<WriteTargets, OpenError> {
        let mut sources = Vec::new();
        let mut hidden_paths = Vec::new();
        for (index, spec) in specs.iter().enumerate() {
            // Leave out the pause of writes, so that a bucket's spec compares equal when only the pause has changed.
            let spec = &WriteTargetSpec { hold: None, ..spec.clone() };
            let uri = spec.uri.clone();
            let path_text = spec.path.trim_matches('/');
            let path = if path_text.is_empty() { Ok(RelativePath::root()) } else { RelativePath::parse(path_text) };
            let path = path.map_err(|error| OpenError::Path { uri: uri.clone(), why: error.to_string() })?;
            let backend: Arc<dyn WritableBackend> = match uri.split_once("://") {
                Some(("file", directory)) => {
                    let directory = open_directory(Path::new(directory), spec);
                    Arc::new(directory.map_err(|source| OpenError::Directory { uri, source })?)
                }
                Some(("s3", _)) => {
                    let bucket = self.open_bucket(index, spec, path.clone());
                    let bucket = bucket.map_err(|source| OpenError::Store { uri, source })?;
                    for upload in unfinished.iter().filter(|upload| upload.target == index) {
                        // Best effort: the store's lifecycle rules are the fallback for orphaned uploads.
                        if let Err(error) = bucket.abort(upload).await {
                            tracing::warn!(error = %chain(&error), path = upload.path, "failed to abort an unfinished upload");
                        }
                    }
                    bucket
                }
                _ => return Err(OpenError::Scheme { uri }),
            };
            hidden_paths.extend(spec.hidden.iter().cloned());
            sources.push(MountedSource { path, backend, read_only: spec.read_only });
        }
        self.specs = specs.to_vec();
        Ok(WriteTargets::new(sources).hiding(hidden_paths))
    }

    /// Returns the bucket for a write target. The bucket that is already open at this index is reused if only its
    /// credentials or other details have changed.
    fn open_bucket(
        &mut self,
        index: usize,
        spec: &WriteTargetSpec,
        path: RelativePath,
    ) -> Result<Arc<S3Target>, TransferError> {
        let location = Location {
            uri: spec.uri.clone(),
            options: spec.options.clone(),
            secrets: spec.secrets.iter().map(|(key, value)| (key.clone(), value.as_str().into())).collect(),
            context: self.context.clone(),
            ..Location::default()
        };
        let bucket = match self.buckets.get(&index) {
            Some((previous_spec, bucket)) if previous_spec == spec => bucket.clone(),
            Some((previous_spec, bucket)) if previous_spec.is_same_place(spec) => {
                bucket.set_credentials(&location)?;
                bucket.clone()
            }
            _ => {
                let owner = spec.owner.unwrap_or_else(device::own_user);
                let staging = self.staging.clone();
                let uploads = self.uploads.clone();
                let cache = self.cache.clone();
                let settings = Settings { index, path, owner, top_mode: spec.top_mode, staging, uploads, cache };
                Arc::new(S3Target::open(&location, settings, Handle::current())?)
            }
        };
        self.buckets.insert(index, (spec.clone(), bucket.clone()));
        Ok(bucket)
    }
}
