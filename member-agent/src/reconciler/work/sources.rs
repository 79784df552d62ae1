//! Opens the sources of a dataset for any kind of work, and checks that its folders are still the recorded ones.

use std::path::Path;
use std::sync::Arc;

use fluvial_base::cache::DatasetKey;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::storage::place::SourceFolder;
use fluvial_kinds::uri::{CACHE_PREFIX, ENGINE_URI, Uri};
use fluvial_model::protocol::desired::{Endpoint, Work};
use fluvial_model::protocol::preconditions::FolderCheck;
use fluvial_model::tenancy::folders::{self, Found};
use fluvial_stores::access::location::{Location, SourceMount};
use fluvial_stores::backend::readonly::ReadOnly;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::gate::folders::identify;
use fluvial_transfer::kept::KeptVersion;

use super::super::report::{WorkError, blocking};
use super::context::Core;
use crate::machine::engines::EngineBackend;
use crate::peers::peer_cache::NodesBackend;
use crate::peers::relay::exported::ExportedBackend;
use crate::state::ledger::Secrets;
use crate::state::{blocks, locate};

impl Core {
    /// Resolves an endpoint that is to be written.
    pub(super) fn location(&self, endpoint: &Endpoint, secrets: &Secrets) -> Result<Location, locate::Error> {
        locate::location(endpoint, secrets, &self.env.transfer)
    }

    /// Resolves and opens a dataset's sources.
    pub(super) fn open_sources(
        &self,
        dataset: &DatasetKey,
        sources: &[Endpoint],
        secrets: &Secrets,
    ) -> Result<Vec<OpenMount>, WorkError> {
        self.open(dataset, &locate::mounts(sources, secrets, &self.env.transfer)?)
    }

    /// Opens the sources of a dataset, without contacting them yet.
    pub(super) fn open(&self, dataset: &DatasetKey, mounts: &[SourceMount]) -> Result<Vec<OpenMount>, WorkError> {
        let open = |mount: &SourceMount| match self.open_kept(dataset, mount)? {
            Some(version) => Ok(OpenMount { path: mount.path.clone(), backend: Arc::new(ReadOnly(version)) }),
            None => self.open_files(dataset, mount),
        };
        mounts.iter().map(open).collect()
    }

    /// Opens an earlier version of a copy, or returns `None` if the source `home` names no version. The version is read
    /// from the copy itself and from its `area`, the directory of kept versions.
    pub(super) fn open_kept(&self, dataset: &DatasetKey, home: &SourceMount) -> Result<Option<KeptVersion>, WorkError> {
        let Some((root, uri)) = home.location.selection.version.clone() else { return Ok(None) };
        let area = SourceMount { path: home.path.clone(), location: Location { uri, ..home.location.clone() } };
        let copy = self.open_files(dataset, home)?.backend;
        let area = self.open_files(dataset, &area)?.backend;
        let fetcher = blocks::Fetcher(self.link.clone(), self.blocks.clone());
        let version = KeptVersion::new(root, copy, area, self.blocks.clone(), fetcher);
        Ok(Some(version.of_damaged_copy(home.location.selection.is_damaged)))
    }

    /// Opens this cluster's cache of a version as a source for another cluster. The version's manifest must be present
    /// locally. With `only_cached`, what no node has is refused instead of fetched.
    pub(super) fn open_cache(&self, dataset: &DatasetKey, root: Root, only_cached: bool) -> OpenMount {
        let backend = NodesBackend::new(self.env.share.clone(), self.blocks.clone(), dataset, root)
            .for_another_cluster(self.env.caches.then(|| self.env.cache.clone()), only_cached);
        OpenMount { path: RelativePath::root(), backend: Arc::new(ReadOnly(backend)) }
    }

    /// Opens one source with the backend that reaches it from this agent: the cluster's cache, an engine's mount,
    /// another node or pod that exports it, or the source's own backend.
    pub(super) fn open_files(&self, dataset: &DatasetKey, mount: &SourceMount) -> Result<OpenMount, WorkError> {
        if let Some(root) = mount.location.uri.strip_prefix(CACHE_PREFIX) {
            let only_cached = false;
            return Ok(self.open_cache(dataset, root.parse()?, only_cached));
        }
        let sharing = || self.env.share.clone();
        let is_engine = mount.location.uri == ENGINE_URI;
        if is_engine && self.env.caches {
            let engine = EngineBackend { engines: self.env.engines.clone(), uid: dataset.uid.clone() };
            return Ok(OpenMount { path: mount.path.clone(), backend: Arc::new(ReadOnly(engine)) });
        }
        if is_engine {
            let backend = ExportedBackend::engine(sharing(), &dataset.uid);
            return Ok(OpenMount { path: mount.path.clone(), backend: Arc::new(ReadOnly(backend)) });
        }
        let backend = match Uri::parse(&mount.location.uri) {
            Ok(uri) if uri.is_claim() => {
                ExportedBackend::claim(sharing(), &dataset.namespace, &uri).selecting(&mount.location)?
            }
            Ok(uri) if uri.is_folder() && !self.env.caches => {
                ExportedBackend::folder(sharing(), dataset, &uri).selecting(&mount.location)?
            }
            _ => {
                let mut mount = mount.clone();
                mount.location.selection.link_boundary.clone_from(&self.env.folder);
                return Ok(mount.open()?);
            }
        };
        Ok(OpenMount { path: mount.path.clone(), backend: Arc::new(ReadOnly(backend)) })
    }

    /// Fails if a folder among the work's sources is now on another machine or file system than the one recorded.
    pub(super) async fn check_folders(&self, work: &Work) -> Result<(), WorkError> {
        let Some(check) = work.folders().filter(|check| !check.is_empty()) else { return Ok(()) };
        let is_known = |source: &&Endpoint| check.known.iter().any(|known| known.uri == source.uri.to_string());
        let uris = work.sources().iter().filter(is_known).map(|source| source.uri.clone()).collect();
        self.identify_folders(check, uris).await.map(drop)
    }

    /// Returns the identity (machine and file system) of each folder among a dataset's sources, for the hub to record.
    ///
    /// It fails if one differs from its recorded identity. Otherwise a volume that was unmounted during the work would
    /// be recorded as a move.
    pub(super) async fn find_folders(
        &self,
        check: &FolderCheck,
        sources: &[Endpoint],
    ) -> Result<Vec<SourceFolder>, WorkError> {
        let is_folder = |source: &&Endpoint| source.uri.is_folder() && !source.is_folder_copy;
        let uris = sources.iter().filter(is_folder).map(|source| source.uri.clone()).collect();
        self.identify_folders(check, uris).await
    }

    /// Returns the identity of each of these folders, and fails if one differs from its recorded identity. An agent
    /// that does not cache has no access to host directories, and returns an empty list.
    async fn identify_folders(&self, check: &FolderCheck, uris: Vec<Uri>) -> Result<Vec<SourceFolder>, WorkError> {
        if uris.is_empty() || !self.env.caches {
            return Ok(Vec::new());
        }
        let check = check.clone();
        let identification =
            blocking(move || uris.iter().map(|uri| identify_checked(&check, uri)).collect::<Result<Vec<_>, _>>());
        identification.await?.map_err(|message| WorkError::permanent(Reason::SourceUnreadable, message))
    }
}

/// Returns the identity of the folder at `uri`: its machine, its file system and the copy that contains it, if any.
/// Fails with an explanation if it differs from the recorded folder.
fn identify_checked(check: &FolderCheck, uri: &Uri) -> Result<SourceFolder, String> {
    let (folder, real) = identify(&Path::new("/").join(uri.path()));
    let holds_folder = |copy: &&String| {
        let real_copy = Uri::parse(copy).ok().and_then(|copy| Path::new("/").join(copy.path()).canonicalize().ok());
        real_copy.is_some_and(|copy| real.starts_with(copy))
    };
    let in_copy = check.copies.iter().find(holds_folder).cloned().unwrap_or_default();
    let folder = SourceFolder { uri: uri.to_string(), machine: fluvial_mount::machine::id(), in_copy, ..folder };
    let mismatch = check.known.iter().find(|known| known.uri == folder.uri).and_then(|known| {
        let has_entries = std::fs::read_dir(&real).is_ok_and(|mut entries| entries.next().is_some());
        folders::mismatch(check, known, Found { folder: &folder, real_path: &real.to_string_lossy(), has_entries })
    });
    mismatch.map_or(Ok(folder), Err)
}
