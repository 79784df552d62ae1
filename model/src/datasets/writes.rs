//! Writing without a mount: where a path of a dataset is written, and the calls that an agent carries out there.
//!
//! The rules are those of [writable mounts](crate::datasets::dataset_controller::caching::writes).

use std::collections::BTreeSet;

use fluvial_base::cache::DatasetKey;
use fluvial_base::manifest::path::RelativePath;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::datasetmount::{DatasetMount, DatasetMountPhase};
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::sources::loans::Access;
use serde::{Deserialize, Serialize};

use crate::datasets::dataset_controller::caching::writes::{self, WriteAccess, WriteTargets};
use crate::protocol::desired::Endpoint;
use crate::routing::route;
use crate::tenancy::lending;

/// The most bytes of data in one call.
pub const CHUNK_BYTES: usize = 1 << 20;
/// How many calls of one upload may be under way at the same time.
pub const CHUNKS_IN_FLIGHT: usize = 4;

/// A file operation that the hub asks an agent to carry out on a path of a source or a Storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The dataset that has the endpoint as a source. `None` if the endpoint is in a Storage.
    pub dataset: Option<DatasetKey>,
    pub endpoint: Endpoint,
    /// The path relative to the endpoint; empty for the endpoint's top directory.
    pub path: String,
    pub call: Call,
}

/// A file operation. `Read` is answered with bytes, and every other call with a [`Listing`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    Stat,
    List {
        after: String,
    },
    Read {
        tag: String,
        offset: u64,
        length: u32,
    },
    /// Adds the call's data to an upload. The first call has `begin`. A call with `commit` ends the file and makes it
    /// visible under its name.
    Write {
        upload: String,
        offset: u64,
        begin: Option<NewFile>,
        commit: bool,
    },
    Abort {
        upload: String,
    },
    /// Creates a directory and its parents. It is no error if the directory exists.
    MakeDirectory,
    /// Removes a file, a link or an empty directory.
    Remove,
    Rename {
        to: String,
    },
}

/// The properties of a file that a writer states before it sends any data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewFile {
    pub size: Option<u64>,
    pub mode: Option<u32>,
    /// Fail if the path exists.
    pub exclusive: bool,
}

/// Entries of a source, in the form in which the hub lists those of a version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    pub items: Vec<Listed>,
    /// The name after which the next page begins.
    pub next: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    pub name: String,
    #[serde(flatten)]
    pub kind: Kind,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum Kind {
    /// A regular file. Its `tag` is an opaque value that changes with its contents.
    File {
        size: u64,
        mtime: Option<jiff::Timestamp>,
        tag: String,
    },
    Directory,
    Symlink {
        target: String,
    },
}

/// The sources of a dataset that can be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sources {
    targets: WriteTargets,
    hidden: Vec<RelativePath>,
}

impl Sources {
    /// The sources that writes to a dataset go to.
    ///
    /// # Errors
    /// Why nothing of the dataset can be written.
    pub fn of(dataset: &Dataset) -> Result<Self, String> {
        if writes::access(&dataset.spec.access_modes) == WriteAccess::None {
            return Err("it needs the access mode ReadWriteMany or ReadWriteOnce (--access-mode, or writable=True in \
                        Python)"
                .to_owned());
        }
        let status = dataset.status.as_ref().ok_or("its sources have not been listed yet")?;
        if status.rollback.is_some() {
            return Err("it is rolled back to an earlier version; release the rollback first".to_owned());
        }
        if let Some(engine) = status.engines.iter().find(|engine| engine.source) {
            return Err(format!("{} holds its files; write through a mount", engine.name));
        }
        let targets = writes::sources(dataset, status)?;
        Ok(Self { hidden: targets.endpoints.iter().flat_map(Endpoint::hidden_paths).collect(), targets })
    }

    /// Whether writers must not see this path. After a cutover the source is a mirror, in which other people's files
    /// and directories are hidden.
    pub fn hides(&self, path: &RelativePath) -> bool {
        self.hidden.iter().any(|hidden| path.strip_prefix(hidden).is_some())
    }

    /// Each source's endpoint, with the path at which it appears in the dataset.
    fn placed(&self) -> impl Iterator<Item = (&Endpoint, RelativePath)> {
        let place = |path: &str| if path.is_empty() { Ok(RelativePath::root()) } else { RelativePath::parse(path) };
        self.targets.endpoints.iter().filter_map(move |endpoint| Some((endpoint, place(&endpoint.path).ok()?)))
    }

    /// The source that contains a path of the dataset, and the path relative to that source.
    pub fn locate(&self, path: &RelativePath) -> Option<(&Endpoint, RelativePath)> {
        if self.hides(path) {
            return None;
        }
        self.placed().find_map(|(endpoint, at)| Some((endpoint, path.strip_prefix(&at)?)))
    }

    /// The names in the directory `path` that lead to the mount point of a source. For example, a source at `a/b` gives
    /// the root the entry `a`.
    pub fn names_below(&self, path: &RelativePath) -> BTreeSet<String> {
        self.placed().filter_map(|(_, at)| Some(at.strip_prefix(path)?.components().next()?.to_owned())).collect()
    }

    /// The source that contains a path of the dataset, and the path relative to that source, provided that the path may
    /// be written.
    ///
    /// # Errors
    /// Why the path is read-only.
    pub fn writable(&self, path: &RelativePath) -> Result<(&Endpoint, RelativePath), String> {
        match self.locate(path) {
            Some((endpoint, _)) if self.targets.read_only_paths.contains(&endpoint.path) => {
                Err(format!("the source of \"{path}\" sets readOnly"))
            }
            Some(found) => Ok(found),
            None if self.hides(path) => Err(format!("\"{path}\" is somebody else's in the dataset's copy")),
            None => {
                let places: Vec<_> = self.targets.endpoints.iter().map(|source| source.path.as_str()).collect();
                Err(format!("\"{path}\" is in none of its sources, which are at {}", places.join(", ")))
            }
        }
    }

    /// The source and the relative path of an entry that is to be replaced, removed or moved. The entry must be
    /// writable, and must neither be a source's top directory nor contain hidden files.
    ///
    /// # Errors
    /// Why the entry must not be changed.
    pub fn replaceable(&self, path: &RelativePath) -> Result<(&Endpoint, RelativePath), String> {
        let (endpoint, inside) = self.writable(path)?;
        if inside.is_root() {
            Err(format!("\"/{}\" is the top directory of a source; name something in it", path.as_str()))
        } else if self.hidden.iter().any(|hidden| hidden.strip_prefix(path).is_some()) {
            Err(format!("\"{path}\" also holds other people's files in the dataset's copy"))
        } else {
            Ok((endpoint, inside))
        }
    }
}

/// Whether a mount of this dataset is mounted read-write and has not failed, and so counts as the one writer that
/// `ReadWriteOnce` allows.
pub fn is_writer(mount: &DatasetMount, dataset: &Dataset) -> bool {
    mount.spec.dataset == dataset.metadata.name
        && mount
            .status
            .as_ref()
            .is_some_and(|status| status.mode == "read-write" && status.phase != DatasetMountPhase::Failed)
}

/// Whether a cluster can be asked to write files without a mount.
pub fn can_write(cluster: &Cluster) -> bool {
    cluster.state() == ClusterState::Ready
}

impl Call {
    /// Whether the call reads or writes the source.
    pub fn access(&self) -> Access {
        if matches!(self, Self::Stat | Self::List { .. } | Self::Read { .. }) { Access::Read } else { Access::Write }
    }
}

/// The cluster that writes to the sources if the cluster that scans them cannot. The choice is deterministic, because
/// all calls of an upload must reach the same agent, whichever hub passes them on.
pub fn stand_in<'a>(dataset: &Dataset, clusters: &'a [Cluster]) -> Option<&'a Cluster> {
    let own = route::own_sources(dataset, &Default::default()).pop()?;
    let able = clusters.iter().filter(|cluster| can_write(cluster) && own.reached_by(&cluster.metadata.name));
    // Prefer a cluster that lends the cloud identity for writing, and then one that lends it for reading.
    able.min_by_key(|cluster| {
        [Access::Write, Access::Read].map(|access| lending::refusal_in(cluster, &own.endpoints, access).is_some())
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn sources(mounts: Value, status: Value) -> Result<Sources, String> {
        let spec = serde_json::from_value(json!({ "accessModes": ["ReadWriteMany"], "mounts": mounts })).unwrap();
        let status = serde_json::from_value(status).unwrap();
        Sources::of(&Dataset { status, ..Dataset::new("default", "d", spec) })
    }

    #[test]
    fn each_path_goes_to_its_source_or_is_refused_with_the_reason() {
        let mounts = json!([
            { "mountPoint": "file:///in", "path": "/a/in", "readOnly": true },
            { "mountPoint": "s3://bucket/out", "path": "/a/out" },
        ]);
        let sources = sources(mounts, json!({})).unwrap();
        let path = |text| RelativePath::parse(text).unwrap();
        let (endpoint, inside) = sources.replaceable(&path("a/out/x/y")).unwrap();
        assert_eq!((endpoint.uri.scheme(), inside.as_str()), ("s3", "x/y"));
        for (text, why) in [("a/in/x", "readOnly"), ("a/output", "none of its sources"), ("a/out", "top directory")] {
            assert!(sources.replaceable(&path(text)).unwrap_err().contains(why), "{text}");
        }
        assert_eq!(Vec::from_iter(sources.names_below(&path("a"))), ["in", "out"]);
    }

    #[test]
    fn a_filtered_source_is_not_written() {
        let mounts = json!([{ "mountPoint": "file:///d", "path": "/", "exclude": ["*.tmp"] }]);
        assert!(sources(mounts, json!({})).unwrap_err().contains("exclude"));
    }
}
