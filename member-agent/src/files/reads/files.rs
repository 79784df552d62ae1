//! Opens files of a version and reads them from the nearest place: this machine's cache, the cluster's nodes, the
//! source, or a fallback.

use std::collections::HashMap;
use std::convert::Infallible;
use std::fs;
use std::io::Seek as _;
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::cache::DatasetKey;
use fluvial_base::manifest::File;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::usage::{CacheCounts, Consumer};
use fluvial_engine::SharedRange;
use fluvial_engine::engine::{Contents, EngineError, OpenFile};
use fluvial_model::protocol::desired::{Endpoint, Fallback};
use fluvial_model::routing::reads::{DatasetVersion, ReadEndpoint};
use fluvial_mount::usage::Counter;
use fluvial_proto::v1::{CheckStorage, ReadFile};
use fluvial_runtime::failover::{Health, PATIENCE, first_success};
use fluvial_transfer::ranges::{Effort, FileToCheck, RangeChecker};
use fluvial_transfer::records::blocks::BlockStore;
use fluvial_transfer::records::table_formats::metadata::is_hint;
use futures::{FutureExt as _, TryFutureExt as _};
use quick_cache::sync::Cache;
use serde::de::DeserializeOwned;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::cached_files::LocationTables;
use super::error::ReadError;
use super::source::Sources;
use super::tree::Trees;
use crate::files::writes::Writes;
use crate::peers::peer_cache::Sharing;
use crate::reconciler::work::{CachedAt, Dispatcher, Inspections, Requests};
use crate::state::ledger::Secrets;
use crate::state::locate;
use crate::state::stores::Stores;
use crate::state::usage::Meter;

/// How many sources and copies stay open, with their connections.
const OPEN_PLACES: usize = 128;
/// How many sources and copies have their recent failures remembered.
const KNOWN_PLACES: usize = 4096;
/// How many files are remembered as having passed the digest check, so that they are not hashed again.
const KNOWN_FILES: usize = 65_536;
/// The size up to which a file in a copy is hashed before its descriptor is handed out. Hashing a larger file would
/// make the reader wait too long.
const MAX_CHECKED_BYTES: u64 = 256 << 20;
/// The timeout for checking a Storage. It is shorter than the hub's timeout, so that an unresponsive store is reported
/// as the cause.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// Access to the files of all datasets. Callers have checked the reader's rights.
pub struct Files {
    /// Where this agent serves reads directly, if it does.
    pub(crate) endpoint: Option<ReadEndpoint>,
    pub(crate) writes: Writes,
    pub(crate) requests: Arc<Requests>,
    pub(crate) inspections: Arc<Inspections>,
    trees: Trees,
    checker: RangeChecker,
    meter: Arc<Meter>,
    locations: LocationTables,
    /// The open sources, by the hash of dataset, endpoints and secrets.
    sources: Cache<blake3::Hash, Arc<Sources>>,
    /// The recent failures of each source or copy, by the hash of its endpoints.
    health: Cache<blake3::Hash, Arc<Health>>,
    /// The sources and copies that have delivered wrong contents. The key is the hash of their endpoints and the file's
    /// expected digest.
    wrong_files: Cache<(blake3::Hash, Option<Digest>), ()>,
    /// The files of copies that have passed the digest check. The key is the digest, the inode number and the change
    /// time, so a file that changes is checked again.
    intact_files: Cache<(Digest, u64, i64, i64), ()>,
    cache_bytes: AtomicU64,
    peer_bytes: AtomicU64,
    source_bytes: AtomicU64,
}

/// One version of a dataset.
pub(super) struct View {
    pub version: DatasetVersion,
    pub usage: Arc<Counter>,
    files: Arc<Files>,
    /// The nearest source, then its fallbacks.
    places: Vec<Place>,
    secrets: Secrets,
}

/// A source or copy that has the version.
struct Place {
    /// The hash of the endpoints.
    key: blake3::Hash,
    endpoints: Vec<Endpoint>,
    /// The version, with the rules by which files are checked at this place. A copy's modification times are not
    /// checked.
    version: DatasetVersion,
    health: Arc<Health>,
    /// Opened on first use, so that cached files can be read even if the sources cannot be opened.
    sources: OnceCell<Arc<Sources>>,
}

impl Place {
    /// Only copies have `check_mtime` turned off, except in a download through the hub.
    const fn is_copy(&self) -> bool {
        !self.version.check_mtime
    }
}

/// An open file.
pub(super) struct Reader {
    pub path: RelativePath,
    pub file: File,
    /// Whether the caller reads the whole file and checks its digest.
    pub is_download: bool,
    view: Arc<View>,
    cached: Option<OpenFile>,
    nodes: Option<Arc<Sharing>>,
    /// Whether this open has been counted in the dataset's usage. The first successful read counts it.
    is_counted: AtomicBool,
    has_bypassed_cache: AtomicBool,
    /// A bit set of the sources and copies that have delivered a range of this file. Bit `i` stands for
    /// `view.places[i]`.
    used_places: AtomicU64,
}

/// Where a reader has got bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Supplier {
    Cache,
    Nodes,
    Source,
}

fn parse<T: DeserializeOwned>(what: &str, json: &[u8]) -> Result<T, ReadError> {
    serde_json::from_slice(json).map_err(|error| ReadError::Invalid(format!("invalid {what} from the hub: {error}")))
}

impl Files {
    pub(crate) fn new(
        requests: Arc<Requests>,
        dispatcher: Arc<Dispatcher>,
        Stores { link, blocks, meter, .. }: Stores,
        checker: RangeChecker,
        endpoint: Option<ReadEndpoint>,
    ) -> Self {
        let trees = Trees::new(link, blocks);
        let sources = Cache::new(OPEN_PLACES);
        let (cache_bytes, peer_bytes, source_bytes) = Default::default();
        Self {
            endpoint,
            inspections: Arc::new(Inspections::new(dispatcher, requests.clone())),
            writes: Writes::new(requests.clone()),
            requests,
            trees,
            checker,
            meter,
            locations: LocationTables::new(),
            sources,
            health: Cache::new(KNOWN_PLACES),
            wrong_files: Cache::new(KNOWN_PLACES),
            intact_files: Cache::new(KNOWN_FILES),
            cache_bytes,
            peer_bytes,
            source_bytes,
        }
    }

    pub(crate) fn blocks(&self) -> BlockStore {
        self.trees.blocks.clone()
    }

    /// Bytes served since startup, by where they came from.
    pub(crate) fn served_bytes(&self) -> [(&'static str, u64); 3] {
        [("cache", &self.cache_bytes), ("peer", &self.peer_bytes), ("source", &self.source_bytes)]
            .map(|(from, bytes)| (from, bytes.load(Ordering::Relaxed)))
    }

    /// Builds the view of a version from the JSON that the hub has sent.
    pub(super) fn view(
        self: &Arc<Self>,
        version: &[u8],
        sources: &[u8],
        fallbacks: &[u8],
        secrets: HashMap<String, String>,
    ) -> Result<Arc<View>, ReadError> {
        let version: DatasetVersion = parse("version", version)?;
        let mut places = vec![self.place(parse("sources", sources)?, version.clone())];
        let fallbacks: Vec<Fallback> = if fallbacks.is_empty() { Vec::new() } else { parse("fallbacks", fallbacks)? };
        for Fallback { sources, is_copy, .. } in fallbacks {
            places.push(self.place(sources, DatasetVersion { check_mtime: !is_copy, ..version.clone() }));
        }
        Ok(Arc::new(View {
            usage: self.meter.counter(Consumer::new(&version.dataset, &version.reader)),
            version,
            files: self.clone(),
            places,
            secrets: Secrets(secrets.into_iter().collect()),
        }))
    }

    /// Builds a source or copy to read from. Places with the same endpoints share one record of recent failures.
    fn place(&self, endpoints: Vec<Endpoint>, version: DatasetVersion) -> Place {
        let key = blake3::hash(serde_json::json!(endpoints).to_string().as_bytes());
        let Ok(health) = self.health.get_or_insert_with(&key, || Ok::<_, Infallible>(Arc::default()));
        Place { key, endpoints, version, health, sources: OnceCell::new() }
    }

    /// Checks that the dataset may use these endpoints, and returns their open backends. Backends are reused as long as
    /// the endpoints and secrets stay the same.
    async fn open_sources(
        &self,
        dataset: &DatasetKey,
        endpoints: &[Endpoint],
        mut secrets: Secrets,
    ) -> Result<Arc<Sources>, ReadError> {
        Box::pin(self.requests.admit_sources(dataset, endpoints, &mut secrets)).await?;
        let key = blake3::hash(serde_json::json!([dataset, endpoints, secrets]).to_string().as_bytes());
        let open = async {
            let mounts = self.requests.open_admitted(dataset, endpoints, &secrets)?;
            Ok(Arc::new(Sources::new(mounts, self.checker.clone())))
        };
        self.sources.get_or_insert_async(&key, open).await
    }

    /// Answers the hub's request for a range of a file. A request without a version reads the source as it is now.
    pub(crate) async fn read_file(self: &Arc<Self>, request: ReadFile) -> Result<Bytes, Problem> {
        let ReadFile { sources, secrets, path, offset, length, version, continued, fallbacks } = request;
        let read = async {
            let path = locate::path(&path)?;
            if version.is_empty() {
                let endpoints: Vec<Endpoint> = parse("sources", &sources)?;
                let secrets = Secrets(secrets.into_iter().collect());
                let sources = self.open_sources(&DatasetKey::default(), &endpoints, secrets).await?;
                let (backend, below) = sources.locate(&path)?;
                return Ok(backend.read(&below, None, offset, length.into()).await?);
            }
            let view = self.view(&version, &sources, &fallbacks, secrets)?;
            let (path, file) = view.stat(path.as_str()).await?;
            let end = offset.saturating_add(length.into()).min(file.size);
            let reader = view.open_or_continue(path, file, continued).await;
            reader.read(offset..end).await
        };
        read.await.map_err(ReadError::into_problem)
    }

    /// Answers the hub's request to check a Storage.
    ///
    /// If the request lists `copies`, the reply is their health as JSON. With `full`, it is a JSON report on every kind
    /// of call to the store. Otherwise an empty reply means that the Storage is writable.
    pub(crate) async fn check_storage(
        &self,
        CheckStorage { endpoint, secrets, full, copies }: CheckStorage,
    ) -> Result<Bytes, Problem> {
        let endpoint: Endpoint = parse("storage", &endpoint).map_err(ReadError::into_problem)?;
        let secrets = Secrets(secrets.into_iter().collect());
        if !copies.is_empty() {
            let copies = parse("copies", &copies).map_err(ReadError::into_problem)?;
            return match Box::pin(self.requests.check_health(&endpoint, secrets, copies)).await {
                Ok(found) => Ok(serde_json::json!(found).to_string().into()),
                Err(error) => Err(ReadError::from(error).into_problem()),
            };
        }
        if full {
            let report = Box::pin(self.requests.check_calls(&endpoint, secrets)).await;
            let report = report.map_err(|error| ReadError::from(error).into_problem())?;
            return Ok(serde_json::json!(report).to_string().into());
        }
        let check = Box::pin(self.requests.check_writable(&endpoint, secrets));
        let checked = match tokio::time::timeout(CHECK_TIMEOUT, check).await {
            Ok(checked) => checked.map_err(ReadError::from),
            Err(_) => Err(ReadError::unavailable(format!("{} did not answer within {CHECK_TIMEOUT:?}", endpoint.uri))),
        };
        checked.map(|()| Bytes::new()).map_err(ReadError::into_problem)
    }
}

impl View {
    /// Finds the regular file at a path of this version, following links. See [`Trees::file`].
    pub(super) async fn stat(&self, text: &str) -> Result<(RelativePath, File), ReadError> {
        let missing = || ReadError::NotFound(format!("dataset \"{}\" has no file {text:?}", self.version.dataset.name));
        let path = RelativePath::parse(text).map_err(|_| missing())?;
        self.files.trees.file(self.version.root, path.as_str()).await?.ok_or_else(missing)
    }

    /// The first file of this version whose path is at least `from`. See [`Trees::first_from`].
    pub(super) async fn first_from(
        &self,
        from: &str,
        fold_beyond: usize,
    ) -> Result<Option<(String, Option<File>)>, ReadError> {
        self.files.trees.first_from(self.version.root, from, fold_beyond).await
    }

    /// Opens a file that [`Self::stat`] has found, through this machine's cache or the cluster's nodes if they cache
    /// the version. If the cache fails to open it, the reader uses the sources instead.
    pub(super) async fn open(self: &Arc<Self>, path: RelativePath, file: File) -> Reader {
        self.open_or_continue(path, file, false).await
    }

    /// Like [`Self::open`]. If the read `is_continued`, its first range has counted as the open.
    async fn open_or_continue(self: &Arc<Self>, path: RelativePath, file: File, is_continued: bool) -> Reader {
        let (cached, nodes) = match self.files.requests.cached_at(&self.version) {
            Some(CachedAt::Here(engine)) => {
                let (uid, root) = (&self.version.dataset.uid, self.version.root);
                let opened = if is_continued {
                    engine.reopen(uid, root, &path).await
                } else {
                    engine.open(uid, root, &path).await
                };
                match opened {
                    Ok(open) => (Some(open), None),
                    Err(error) => {
                        tracing::debug!(error = &error as &dyn std::error::Error, "a read bypasses the cache");
                        (None, None)
                    }
                }
            }
            Some(CachedAt::Nodes(nodes)) => (None, Some(nodes)),
            None => (None, None),
        };
        let is_counted = AtomicBool::new(is_continued);
        let (has_bypassed_cache, used_places) = Default::default();
        let is_download = self.version.is_download;
        Reader {
            path,
            file,
            is_download,
            view: self.clone(),
            cached,
            nodes,
            is_counted,
            has_bypassed_cache,
            used_places,
        }
    }

    /// Has this machine's cache fetch these files in the background, leaving out the paths that name no file. Returns
    /// false if the version is not cached here, or if too many named files are waiting.
    pub(super) async fn prefetch(&self, names: &[String]) -> Result<bool, ReadError> {
        let Some(CachedAt::Here(engine)) = self.files.requests.cached_at(&self.version) else { return Ok(false) };
        let mut paths = Vec::new();
        for name in names {
            match self.stat(name).await {
                Ok((path, _)) => paths.push(path),
                Err(ReadError::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(engine.prefetch_named(&self.version.dataset.uid, self.version.root, paths))
    }

    /// The [location table](fluvial_engine::engine::Engine::locations), if this machine caches the version and the
    /// local user `uid` has access to the cache's directories anyway. Asking the agent for each small file costs more
    /// than reading it.
    pub(super) async fn locations(&self, uid: u32) -> Result<Option<Arc<fs::File>>, ReadError> {
        match self.files.requests.cached_at(&self.version) {
            Some(CachedAt::Here(engine)) if uid == 0 || uid == nix::unistd::geteuid().as_raw() => {
                Ok(Some(self.files.locations.get(engine.as_ref(), &self.version).await?))
            }
            _ => Ok(None),
        }
    }

    /// Returns the backends of a source or copy, and opens them on first use.
    async fn sources<'a>(&self, place: &'a Place) -> Result<&'a Arc<Sources>, ReadError> {
        let open = || self.files.open_sources(&self.version.dataset, &place.endpoints, self.secrets.clone());
        place.sources.get_or_try_init(open).await
    }

    /// Reads a range from the first source or copy that delivers it. Returns its index in `places`, and the data.
    async fn read(&self, reader: &Reader, range: Range<u64>) -> Result<(usize, Bytes), ReadError> {
        let Reader { path, file, .. } = reader;
        // Skip the sources and copies that have delivered wrong contents for this file, unless all of them have.
        let is_trusted = |index: &usize| !self.files.wrong_files.contains_key(&(self.places[*index].key, file.digest));
        let mut place_indexes: Vec<usize> = (0..self.places.len()).filter(is_trusted).collect();
        if place_indexes.is_empty() {
            place_indexes.extend(0..self.places.len());
        }
        let health: Vec<&Health> = place_indexes.iter().map(|index| &*self.places[*index].health).collect();
        let attempt = |rank: usize| {
            let index = place_indexes[rank];
            self.read_at(&self.places[index], reader, range.clone()).map_ok(move |data| (index, data))
        };
        let on_outage = |rank: usize, error: Option<&ReadError>| {
            let place = self.places[place_indexes[rank]].endpoints.first().map(|endpoint| endpoint.uri.to_string());
            let dataset = &self.version.dataset.name;
            let error = error.map(ToString::to_string);
            tracing::warn!(dataset, place, error, "a place failed or was late: reading from another");
        };
        first_success(&health, attempt, on_outage).await.map_err(|errors| {
            // Prefer a transient error, so that the reader tries again while some copy is only unreachable. Then
            // prefer damage, which the user can repair.
            let error = errors.into_iter().min_by_key(|error| (!error.is_transient(), !error.is_damage()));
            // If one was skipped for wrong contents, report that mismatch instead of a permanent error of the others.
            let has_skipped_places = place_indexes.len() < self.places.len();
            error
                .filter(|error| error.is_transient() || !has_skipped_places)
                .unwrap_or_else(|| ReadError::mismatch(path))
        })
    }

    /// Reads a range from one source or copy. Fails if the data is too short, or is found to have the wrong digest.
    async fn read_at(&self, place: &Place, reader: &Reader, range: Range<u64>) -> Result<Bytes, ReadError> {
        let Reader { path, file, .. } = reader;
        let length = range.end - range.start;
        let at = Arc::new((self.sources(place).await?.clone(), place.version.clone(), path.clone(), *file));
        let read = move |offset: u64, length: u64| {
            let at = at.clone();
            async move {
                let (sources, version, path, file) = &*at;
                sources.read(version, path, file, offset..offset + length).await
            }
        };
        let Some(data) = reader.read_checked(&place.key.to_hex(), place.is_copy(), range, read).await? else {
            let uri = place.endpoints.first().map(|endpoint| endpoint.uri.to_string());
            tracing::warn!(path = path.as_str(), place = uri, "a place has delivered a range with the wrong hash");
            return Err(if place.is_copy() { ReadError::damaged(path) } else { ReadError::mismatch(path) });
        };
        // If there are fallbacks, check a whole file's digest here. The check at the end of a download comes too late
        // to try another source or copy.
        let digest = if length == file.size && self.places.len() > 1 { file.digest } else { None };
        if data.len() as u64 != length {
            return Err(ReadError::changed(path));
        }
        if digest.is_none_or(|digest| digest == Digest::of(&data)) { Ok(data) } else { Err(ReadError::mismatch(path)) }
    }

    /// Whether the contents of `local_file` match the digest of `file`. Only a copy's files of up to
    /// `MAX_CHECKED_BYTES` with a known digest are checked; all others pass. A file that has passed is not hashed again
    /// until it changes.
    async fn is_intact(&self, place: &Place, file: &File, local_file: &fs::File) -> bool {
        let is_checked = place.is_copy() && file.size <= MAX_CHECKED_BYTES;
        let Some(digest) = file.digest.filter(|_| is_checked) else { return true };
        let Ok((metadata, local_file)) =
            local_file.metadata().and_then(|metadata| Ok((metadata, local_file.try_clone()?)))
        else {
            return false;
        };
        let key = (digest, metadata.ino(), metadata.ctime(), metadata.ctime_nsec());
        if self.files.intact_files.get(&key).is_some() {
            return true;
        }
        // The duplicated descriptor shares its offset with the one that the reader gets, so rewind it after hashing.
        let hash = move || {
            let digest = *blake3::Hasher::new().update_reader(&local_file)?.finalize().as_bytes();
            (&local_file).rewind().map(|()| Digest::from_bytes(digest))
        };
        let is_intact = matches!(fluvial_runtime::spawn_blocking(hash).await, Ok(Ok(actual)) if actual == digest);
        if is_intact {
            self.files.intact_files.insert(key, ());
        }
        is_intact
    }

    /// Logs and remembers that the source or copy `place` has delivered wrong contents for a file, so that later reads
    /// of that file prefer the others.
    fn avoid(&self, place: &Place, path: &RelativePath, file: &File) {
        let path = path.as_str();
        let uri = place.endpoints.first().map(|endpoint| endpoint.uri.to_string());
        tracing::warn!(path, place = uri, "a place has delivered a file with the wrong digest");
        self.files.wrong_files.insert((place.key, file.digest), ());
    }

    /// Opens the file directly if the nearest source or copy is a directory of this machine; see
    /// [`Sources::open_local`].
    ///
    /// `None` means that the caller must read the file in ranges. If there are fallbacks, a failure or a slow open also
    /// yields `None`.
    async fn open_local(&self, path: &RelativePath, file: &File) -> Result<Option<fs::File>, ReadError> {
        let Some((first, fallbacks)) = self.places.split_first() else { return Ok(None) };
        let open = async {
            match self.sources(first).await?.open_local(&first.version, path, file).await? {
                Some(opened) if !self.is_intact(first, file, &opened).await => {
                    self.avoid(first, path, file);
                    Err(ReadError::mismatch(path))
                }
                opened => Ok(opened),
            }
        };
        if fallbacks.is_empty() {
            open.await
        } else if first.health.has_failed() {
            Ok(None)
        } else {
            Ok(tokio::time::timeout(PATIENCE, open).await.ok().and_then(Result::ok).flatten())
        }
    }
}

impl Reader {
    /// Adds served bytes to a metric and to the dataset's usage. The first call also counts one open of the file.
    ///
    /// If the cluster caches the version, they also count for its cache, with the time that the reader has `waited` for
    /// bytes that bypassed it.
    fn count(&self, supplier: Supplier, bytes: u64, waited: Duration) {
        let files = &self.view.files;
        let metric = match supplier {
            Supplier::Cache => &files.cache_bytes,
            Supplier::Nodes => &files.peer_bytes,
            Supplier::Source => &files.source_bytes,
        };
        metric.fetch_add(bytes, Ordering::Relaxed);
        if self.cached.is_some() || self.nodes.is_some() {
            self.view.usage.add_cache(CacheCounts {
                served_bytes: bytes,
                source_bytes: if supplier == Supplier::Source { bytes } else { 0 },
                // This machine's cache counts what it gets from other nodes itself.
                peer_bytes: if supplier == Supplier::Nodes && self.cached.is_none() { bytes } else { 0 },
                waited_micros: u64::try_from(waited.as_micros()).unwrap_or_default(),
                ..CacheCounts::default()
            });
        }
        self.view.usage.add((!self.is_counted.swap(true, Ordering::Relaxed)).into(), bytes);
    }

    fn contents(&self) -> Option<&Contents> {
        self.cached.as_ref().map(|open| &open.contents)
    }

    /// Whether the whole file is in this machine's cache.
    pub(super) fn is_complete(&self) -> bool {
        matches!(self.contents(), Some(Contents::Complete(_)))
    }

    /// Whether all bytes so far have come from a complete file of the cache, and so have been checked.
    pub(super) fn is_checked(&self) -> bool {
        self.is_complete() && !self.has_bypassed_cache.load(Ordering::Relaxed)
    }

    /// Tells the cache that a reader of the whole file has got this range, so that it fetches ahead as for a mount.
    pub(super) fn passed(&self, offset: u64, length: u64) {
        if let Some(Contents::Filling(_, filling)) = self.contents() {
            filling.passed(offset, length);
        }
    }

    /// Tells the cache which range is requested, so that it notices a client that streams the file in ranges.
    pub(super) fn opened_for(&self, range: Range<u64>) {
        if let Some(Contents::Filling(_, filling)) = self.contents() {
            filling.opened_for(range);
        }
    }

    /// Makes later reads of this file avoid the sources and copies that this reader has used. Called when the file's
    /// digest turns out to be wrong.
    pub(super) fn avoid_places(&self) {
        let used = self.used_places.load(Ordering::Relaxed);
        for (_, place) in self.view.places.iter().enumerate().filter(|(at, _)| used & 1 << at != 0) {
            self.view.avoid(place, &self.path, &self.file);
        }
    }

    /// Reads exactly this range.
    ///
    /// A table's hint file only saves its readers a listing. So if such a file has changed at the
    /// source, it is reported as missing, and the readers continue without it.
    pub(super) async fn read(&self, range: Range<u64>) -> Result<Bytes, ReadError> {
        self.read_nearest(range).await.map_err(|error| match error {
            ReadError::Failed(problem) if problem.reason == Reason::SourceChanged && is_hint(&self.path) => {
                ReadError::NotFound(problem.message)
            }
            error => error,
        })
    }

    /// Reads a range from this machine's cache, else from the cluster's nodes, else from a source or copy. Counts the
    /// bytes by where they came from.
    async fn read_nearest(&self, range: Range<u64>) -> Result<Bytes, ReadError> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let view = &self.view;
        let length = range.end - range.start;
        let (data, supplier, waited) = if let Some(data) = self.read_cache(range.start, length).await? {
            (data, Supplier::Cache, Duration::ZERO)
        } else {
            let since = Instant::now();
            self.has_bypassed_cache.store(true, Ordering::Relaxed);
            match self.read_nodes(&range).await {
                Some(data) => (data, Supplier::Nodes, since.elapsed()),
                None => {
                    let (at, data) = view.read(self, range).await?;
                    self.used_places.fetch_or(1 << at, Ordering::Relaxed);
                    (data, Supplier::Source, since.elapsed())
                }
            }
        };
        if data.len() as u64 != length {
            return Err(ReadError::changed(&self.path));
        }
        self.count(supplier, length, waited);
        Ok(data)
    }

    /// Reads a range from this machine's cache. `None` if there is no cache, the cache has no room, or its file is
    /// damaged.
    async fn read_cache(&self, offset: u64, length: u64) -> Result<Option<Bytes>, ReadError> {
        // A complete file is verified as it is read.
        if let Some(checked) = self.cached.as_ref().and_then(|open| open.checked.clone()) {
            let read = fluvial_runtime::spawn_blocking(move || checked.read(offset, length)).await;
            return Ok(read.ok().and_then(Result::ok));
        }

        // In an incomplete file, have the cache fetch the range first, and then read it.
        let Some(Contents::Filling(file, filling)) = self.contents() else { return Ok(None) };
        let fill =
            if self.is_download { filling.fill_for_download(offset, length) } else { filling.fill(offset, length) };
        let file = match fill.await {
            Ok(()) => file.clone(),
            Err(EngineError::TierFailed { .. }) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let read = move || {
            let mut data = vec![0; usize::try_from(length).ok()?];
            file.read_exact_at(&mut data, offset)
                .inspect_err(|error| tracing::warn!(%error, "cannot read a cached file"))
                .ok()?;
            Some(Bytes::from(data))
        };
        Ok(fluvial_runtime::spawn_blocking(read).await.unwrap_or_default())
    }

    /// Reads a range through `read`, and checks it if it comes from a copy or its hashes are known. `None` if it is
    /// damaged.
    async fn read_checked<E: Send + 'static, F: Future<Output = Result<Bytes, E>> + Send>(
        &self,
        place: &str,
        is_copy: bool,
        range: Range<u64>,
        read: impl Fn(u64, u64) -> F + Clone + Send + Sync + 'static,
    ) -> Result<Option<Bytes>, E> {
        let Some(digest) = self.file.digest else { return read(range.start, range.end - range.start).await.map(Some) };
        let effort = Effort::of(is_copy, self.is_download);
        let file = FileToCheck { dataset: &self.view.version.dataset, digest, size: self.file.size, place, effort };
        self.view.files.checker.read(&file, range, read).await
    }

    /// Reads a range from the cluster's nodes. `None` if no node answers, or the bytes are damaged.
    async fn read_nodes(&self, range: &Range<u64>) -> Option<Bytes> {
        let (offset, length) = (range.start, range.end - range.start);
        if let Some(Contents::Uncached(file)) = self.contents() {
            return file.read_from_cluster(offset, length).await;
        }
        let nodes = self.nodes.clone()?;
        let uid = self.view.version.dataset.uid.clone();
        let root = self.view.version.root;
        let File { size, mtime_ns, digest, .. } = self.file;
        let bytes =
            SharedRange { uid, root, path: self.path.clone(), size, mtime_ns, digest, tag: None, offset, length };
        let read = move |offset: u64, length: u64| {
            let (nodes, bytes) = (nodes.clone(), SharedRange { offset, length, ..bytes.clone() });
            async move { nodes.read_through_owners(bytes).await.ok_or(()) }.boxed()
        };
        let is_copy = self.view.places.first().is_some_and(Place::is_copy);
        self.read_checked("the nodes", is_copy, range.clone(), read).await.ok()?
    }

    /// A read-only descriptor of the whole file for the local user `uid`, if the file is on this machine. With `fetch`,
    /// a file that the cache has room for is completed first.
    pub(super) async fn descriptor(&self, uid: u32, fetch: bool) -> Result<Option<Arc<fs::File>>, ReadError> {
        let View { version, files, .. } = &*self.view;
        // With `fetch`, complete a partly cached file.
        let mut contents = self.contents().cloned();
        if fetch
            && let Some(Contents::Filling(_, filling)) = self.contents()
            && let Some(CachedAt::Here(engine)) = files.requests.cached_at(version)
        {
            match filling.fill(0, self.file.size).await {
                // Without room for all of it, the file stays incomplete.
                Ok(()) | Err(EngineError::TierFailed { .. }) => {}
                Err(error) => return Err(error.into()),
            }
            // Open the file again, because the descriptor through which it was filled is writable and must not be
            // handed out.
            contents =
                engine.open_complete(&version.dataset.uid, version.root, &self.path).await?.map(|open| open.contents);
        }

        // Take the complete cached file. If the file is not cached at all, try to open it at a local source.
        let (file, supplier) = match contents {
            Some(Contents::Complete(file)) => (Some(file), Supplier::Cache),
            Some(Contents::Filling(..)) => return Ok(None),
            Some(Contents::Uncached(_)) | None => {
                let file = self.view.open_local(&self.path, &self.file).await?;
                (file.map(Arc::new), Supplier::Source)
            }
        };
        // The receiver can reopen a descriptor through /proc with the file's own permissions, bypassing those of its
        // directories. So a file that group or others may write goes only to its owner or to root.
        let is_safe = |metadata: fs::Metadata| uid == 0 || uid == metadata.uid() || metadata.mode() & 0o022 == 0;
        let file = file.filter(|file| file.metadata().is_ok_and(is_safe));
        // A caller that sets `fetch` passes the file on by a path, and would have to copy it if that path could be
        // written. So reopen the file on a read-only mount.
        let protect = |file: Arc<fs::File>| fluvial_mount::reopen_on_read_only_mount(&file).map_or(file, Arc::new);
        let file = match file {
            Some(file) if fetch => fluvial_runtime::spawn_blocking(move || protect(file)).await.ok(),
            file => file,
        };
        Ok(file.inspect(|_| self.count(supplier, self.file.size, Duration::ZERO)))
    }
}
