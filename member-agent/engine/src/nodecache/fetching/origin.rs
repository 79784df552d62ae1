//! Reads a file at its source, or at a fallback if that fails, checking that it is still the version in the manifest.

use std::collections::HashMap;
use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};

use bytes::{Bytes, BytesMut};
use fluvial_base::cache::DatasetKey;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_runtime::failover::{Health, PATIENCE, first_success};
use fluvial_stores::backend::objects::lookup::was_uploaded_at;
use fluvial_stores::backend::{Download, Found, Reader, Tag};
use fluvial_stores::error::TransferError;
use fluvial_transfer::hashing::digest::read_digest;
use fluvial_transfer::ranges::served::ServedFile;
use fluvial_transfer::ranges::{Effort, FileToCheck, RangeChecker};
use futures::FutureExt as _;
use tokio::sync::OnceCell;

use super::context::{FetchContext, Sources};
use super::peer_cache::SharedRange;
use crate::engine::EngineError;
use crate::nodecache::config::{PART_BYTES, STREAM_BYTES};
use crate::nodecache::storing::index::Missing;
use crate::nodecache::storing::index::held::FileOf;

/// The dataset version that a file belongs to.
#[derive(Debug, Clone)]
pub(in crate::nodecache) struct DatasetVersion {
    pub uid: String,
    pub root: Root,
}

/// A file, and where it can be read.
pub(in crate::nodecache) struct Origin {
    pub dataset: String,
    key: DatasetKey,
    of: DatasetVersion,
    pub file: Missing,
    /// Whether reading the file costs money.
    pub is_priced: bool,
    context: Weak<FetchContext>,
    /// The locations (backend and path) at which the file can be read. The one that last delivered data comes first.
    places: Mutex<Vec<Arc<Place>>>,
    /// Set once the file was seen to change. Matching size and time then no longer prove that it is the right version.
    is_suspect: AtomicBool,
    /// The source version to read, if there is no digest to verify against. The first answer of the source sets it.
    tag: OnceLock<Tag>,
    /// Whether the file's version at the source is still unknown. Such a file is fetched in a single request, and is
    /// checked using that response.
    is_version_unknown: bool,
    deliveries: Mutex<Deliveries>,
    pub checker: RangeChecker,
    /// Whether the file is read from a copy, or some of it has been.
    reads_copy: AtomicBool,
}

/// A file as its source has it now.
struct SourceFile {
    bytes: u64,
    mtime_ns: i64,
    tag: String,
}

/// What the cache knows about the source version of a large file without a digest.
pub(in crate::nodecache) enum KnownTag {
    /// An earlier answer of the source had this version, and matched the manifest.
    Confirmed(String),
    /// Bytes of an earlier download are kept, and the source must confirm their version before they are served.
    Unconfirmed,
    Unknown,
}

/// When the bytes of a read are compared with their hashes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Check {
    Now,
    Later,
}

/// Keeps the response to a range open between the calls of [`Origin::read_next`]. Dropping it ends the request.
pub(in crate::nodecache) struct Stream {
    response: Mutex<Option<Response>>,
    held_bytes: u64,
}

impl Stream {
    /// A stream of which no call returns more than `held_bytes`, which is whole parts or the whole range.
    pub(in crate::nodecache) fn holding(held_bytes: u64) -> Self {
        Self { response: Mutex::default(), held_bytes }
    }
}

/// A response of which some parts have been read.
struct Response {
    place: Arc<Place>,
    /// Where in the file its next part begins.
    offset: u64,
    download: Download,
}

/// What one location has delivered of a range.
enum Delivered {
    FirstParts(Bytes),
    /// All that the file has of the range.
    All(Bytes),
}

/// Where the bytes of a download have come from.
#[derive(Default)]
struct Deliveries {
    backends: Vec<Arc<dyn Reader>>,
    bytes_by_tag: HashMap<String, u64>,
    /// The backends of earlier downloads that had the wrong digest.
    avoided: Vec<Arc<dyn Reader>>,
}

/// Whether the backend of `place` is one of `backends`, compared by identity.
fn contains(backends: &[Arc<dyn Reader>], place: &Place) -> bool {
    backends.iter().any(|backend| Arc::ptr_eq(backend, &place.backend))
}

/// One place where the file can be read: a backend and the path there.
struct Place {
    backend: Arc<dyn Reader>,
    path: RelativePath,
    /// Whether the file may change here even though the version has a digest for it.
    may_change: bool,
    is_copy: bool,
    health: Arc<Health>,
    /// The source version to read, if the file may change here before its digest is checked. It is learned only with
    /// the first read from this place, so the source is not contacted if peers supply the whole file.
    tag: OnceCell<Tag>,
}

impl Place {
    /// Finds the backend among `sources` that has the dataset's file `path`. Returns `None` if no source covers it.
    fn find(sources: &Sources, path: &str) -> Option<Self> {
        let (mount, path) = sources.find(&RelativePath::parse(path).ok()?)?;
        Some(Self {
            backend: mount.backend.clone(),
            path,
            may_change: sources.may_change,
            is_copy: sources.is_copy,
            health: sources.health.clone(),
            tag: OnceCell::new(),
        })
    }

    fn has_backend_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.backend, &other.backend)
    }

    /// Whether the answer to a range also tells the file's version.
    fn describes_reads(&self) -> bool {
        self.backend.as_bucket().is_some_and(|bucket| bucket.describes_reads())
    }
}

impl Origin {
    /// Finds a file's source and, if it has no digest, its version there, unless that is known or the first answer of
    /// the source or of a peer will tell it.
    pub(in crate::nodecache) async fn find(
        context: &Arc<FetchContext>,
        dataset: &str,
        version: DatasetVersion,
        file: Missing,
        sources: &Sources,
        known_tag: KnownTag,
    ) -> Result<Self, EngineError> {
        let no_source_error = || EngineError::NoSource { dataset: dataset.to_owned(), path: file.path.clone() };
        let place = Arc::new(Place::find(sources, &file.path).ok_or_else(no_source_error)?);
        let mut origin = Self {
            dataset: dataset.to_owned(),
            key: sources.dataset.clone(),
            of: version,
            file,
            is_priced: sources.is_priced,
            context: Arc::downgrade(context),
            places: Mutex::new(vec![place.clone()]),
            is_suspect: AtomicBool::new(false),
            tag: OnceLock::new(),
            is_version_unknown: false,
            deliveries: Mutex::default(),
            checker: context.checker.clone(),
            reads_copy: AtomicBool::new(sources.is_copy),
        };
        if origin.file.digest.is_some() {
            return Ok(origin);
        }
        // A small file is fetched in one request, whose response also tells its version, so no lookup is needed.
        if origin.file.bytes <= PART_BYTES {
            origin.is_version_unknown = true;
            return Ok(origin);
        }
        match known_tag {
            KnownTag::Confirmed(tag) => {
                let tag = Tag(tag);
                origin.admit(&place, &tag)?;
                origin.keep_tag(tag)?;
            }
            KnownTag::Unknown if place.describes_reads() => {}
            KnownTag::Unknown if context.is_shared() && place.backend.as_bucket().is_some() => {}
            // The tags of a directory may differ between machines, so a peer's tag is only the second choice. If the
            // source has failed, a read that needs it will say so.
            KnownTag::Unknown | KnownTag::Unconfirmed if context.is_shared() => {
                let _ = tokio::time::timeout(PATIENCE, origin.look_up_tag(&place)).await;
            }
            KnownTag::Unknown | KnownTag::Unconfirmed => origin.look_up_tag(&place).await?,
        }
        Ok(origin)
    }

    /// Whether the file is read in several requests that nothing but the source version ties together.
    pub(in crate::nodecache) fn needs_tag(&self) -> bool {
        self.file.digest.is_none() && self.file.bytes > PART_BYTES
    }

    /// Whether the file needs a tag, and no answer has told it yet.
    pub(in crate::nodecache) fn lacks_tag(&self) -> bool {
        self.needs_tag() && self.tag.get().is_none()
    }

    /// Whether the file has a digest, but its reads from `place` must also name one version. A file of one part needs
    /// none, because its digest is checked before any reader sees it.
    fn needs_tag_at(&self, place: &Place) -> bool {
        self.file.digest.is_some() && place.may_change && self.file.bytes > PART_BYTES
    }

    /// Whether the next read from `place` is to tell the version that [`Self::needs_tag_at`] asks for.
    fn awaits_tag_at(&self, place: &Place) -> bool {
        self.needs_tag_at(place) && !place.tag.initialized() && place.describes_reads()
    }

    /// Makes `tag` the version that all reads must match. Fails if a concurrent request has found another.
    fn keep_tag(&self, tag: Tag) -> Result<(), EngineError> {
        if *self.tag.get_or_init(|| tag.clone()) == tag {
            Ok(())
        } else {
            Err(self.differs("it was replaced or written to"))
        }
    }

    /// Whether cached bytes of the source version `tag` may be served as this file. If so, and if the file has no
    /// digest, all later reads must match that version. An empty tag says nothing.
    pub(in crate::nodecache) fn adopt(&self, tag: Option<&str>) -> bool {
        let Some(tag) = tag.filter(|tag| !tag.is_empty()).map(|tag| Tag(tag.to_owned())) else { return true };
        if self.file.digest.is_some() || self.tag.get().is_some_and(|own| own.0.is_empty()) {
            return true;
        }
        let place = self.known_places().first().cloned();
        place.is_none_or(|place| self.admit(&place, &tag).is_ok()) && self.keep_tag(tag).is_ok()
    }

    async fn look_up_tag(&self, place: &Place) -> Result<(), EngineError> {
        let found = self.stat(place).await?;
        let tag = Tag(found.tag);
        self.confirm(place, found.bytes, found.mtime_ns, &tag).await?;
        self.keep_tag(tag)
    }

    /// Like [`Self::tag`], but looks the version up if no read has told it yet.
    pub(in crate::nodecache) async fn find_tag(&self) -> Result<Option<String>, EngineError> {
        if self.lacks_tag() {
            let place = self.places().into_iter().next().ok_or(EngineError::Stopped { op: "open" })?.0;
            self.look_up_tag(&place).await?;
        }
        Ok(self.tag())
    }

    fn count_request(&self) {
        if let Some(context) = self.context.upgrade() {
            context.source_requests.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Looks up the file's current size, time and tag in one backend (`place`). A missing file counts as a changed
    /// source.
    async fn stat(&self, place: &Place) -> Result<SourceFile, EngineError> {
        self.count_request();
        match place.backend.stat(&place.path).await {
            Ok(Found { entry: Entry::File(found), tag, .. }) => {
                Ok(SourceFile { bytes: found.size, mtime_ns: found.mtime_ns, tag: tag.0 })
            }
            Ok(_) | Err(TransferError::NotFound { .. }) => Err(self.differs("it is gone")),
            Err(error) => Err(self.source_error(error)),
        }
    }

    /// The version token that reads from the backend `place` must match, or `None` if any version is acceptable. It is
    /// looked up on first use if the file may change there.
    async fn tag_at<'a>(&'a self, place: &'a Place) -> Result<Option<&'a Tag>, EngineError> {
        if !self.needs_tag_at(place) {
            return Ok(self.tag.get());
        }
        let look_up = || async move { self.matching_tag(place, self.stat(place).await?).await };
        place.tag.get_or_try_init(look_up).await.map(Some)
    }

    /// Whether the next response of `place` is to tell the version that all later requests name.
    fn awaits_version(&self, place: &Place) -> bool {
        self.lacks_tag() || self.awaits_tag_at(place)
    }

    /// Requests a range of the current version at `place`. If that matches the manifest, all later reads must name it.
    async fn request_and_pin(&self, place: &Place, offset: u64, length: u64) -> Result<Download, EngineError> {
        let (file, tag, download) = match place.backend.fetch_range(&place.path, offset, length).await {
            Ok((Found { entry: Entry::File(file), tag, .. }, download)) => (file, tag, download),
            Ok(_) | Err(TransferError::NotFound { .. }) => return Err(self.differs("it is gone")),
            Err(error) => return Err(self.source_error(error)),
        };
        if self.needs_tag() {
            self.confirm(place, file.size, file.mtime_ns, &tag).await?;
            return self.keep_tag(tag).map(|()| download);
        }
        let found = SourceFile { bytes: file.size, mtime_ns: file.mtime_ns, tag: tag.0.clone() };
        // A concurrent request may have found another version first.
        if *place.tag.get_or_try_init(|| self.matching_tag(place, found)).await? != tag {
            return Err(self.differs("it was replaced or written to"));
        }
        Ok(download)
    }

    /// Requests a range of the file's version, and returns before its bytes have arrived.
    async fn request(&self, place: &Place, offset: u64, length: u64) -> Result<Download, EngineError> {
        if self.lacks_tag() && !place.describes_reads() {
            self.look_up_tag(place).boxed().await?;
        }
        self.count_request();
        if self.awaits_version(place) {
            return self.request_and_pin(place, offset, length).boxed().await;
        }
        let tag = self.tag_at(place).await?;
        place.backend.download(&place.path, tag, offset, length).await.map_err(|error| self.source_error(error))
    }

    /// Returns the token of the version that was `found` in the backend `place`, or fails if that version differs from
    /// the manifest. Reads the whole file to compare digests if size and time cannot decide.
    async fn matching_tag(&self, place: &Place, found: SourceFile) -> Result<Tag, EngineError> {
        let tag = Tag(found.tag);
        // The modification time may differ from the manifest's: an object that a mirror took over from another tool has
        // its upload time, and a time in whole seconds may have been advanced to tell two versions apart.
        let may_have_other_time = place.backend.keeps_attributes() || place.backend.capabilities().has_whole_seconds;
        // Return if size and time decide. Otherwise prepare the error in case the digest differs too.
        let differs = match self.check(place, found.bytes, found.mtime_ns) {
            Ok(()) if !self.is_suspect.load(Ordering::Relaxed) => return Ok(tag),
            Ok(()) => self.differs("it was replaced or written to"),
            Err(differs) if found.bytes == self.file.bytes && may_have_other_time => differs,
            Err(differs) => return Err(differs),
        };
        let digest = read_digest(place.backend.as_ref(), &place.path, &tag, found.bytes).await;
        if Some(digest.map_err(|error| self.source_error(error))?) == self.file.digest { Ok(tag) } else { Err(differs) }
    }

    /// Checks the source file's size and time against the manifest.
    fn check(&self, place: &Place, bytes: u64, mtime_ns: i64) -> Result<(), EngineError> {
        if bytes != self.file.bytes {
            return Err(self.differs("its size changed"));
        }
        if mtime_ns != place.backend.capabilities().stored_time(self.file.mtime_ns) {
            return Err(self.differs("its modification time changed"));
        }
        Ok(())
    }

    /// Like [`Self::check`], but also accepts the version `tag` of an object if the manifest has its upload time,
    /// and refuses it if another has been read before. It is for a file without a digest.
    async fn confirm(&self, place: &Place, bytes: u64, mtime_ns: i64, tag: &Tag) -> Result<(), EngineError> {
        let checked = self.check(place, bytes, mtime_ns);
        if checked.is_ok() || bytes != self.file.bytes {
            return checked.and_then(|()| self.admit(place, tag));
        }
        let is_same = Box::pin(was_uploaded_at(place.backend.as_ref(), &place.path, tag, self.file.mtime_ns)).await;
        if is_same.map_err(|error| self.source_error(error))? { self.admit(place, tag) } else { checked }
    }

    /// Fails if this agent has read another object than `tag` for this file without a digest, whether for an earlier
    /// open or past the cache.
    fn admit(&self, place: &Place, tag: &Tag) -> Result<(), EngineError> {
        let file = ServedFile { uid: &self.of.uid, root: self.of.root, path: &self.file.path, size: self.file.bytes };
        if place.is_copy || self.checker.served_tags().admits(file, place.backend.as_ref(), tag) {
            Ok(())
        } else {
            Err(self.differs("it was replaced or written to"))
        }
    }

    pub(in crate::nodecache) fn file_of(&self) -> FileOf<'_> {
        let Missing { bytes, mtime_ns, digest, .. } = self.file;
        FileOf { uid: &self.of.uid, root: self.of.root, path: &self.file.path, bytes, mtime_ns, digest }
    }

    /// Builds the request with which a peer is asked for a range of this file. Returns `None` if its path is invalid.
    pub(in crate::nodecache) fn shared(&self, offset: u64, length: u64) -> Option<SharedRange> {
        Some(SharedRange {
            uid: self.of.uid.clone(),
            root: self.of.root,
            path: RelativePath::parse(&self.file.path).ok()?,
            size: self.file.bytes,
            mtime_ns: self.file.mtime_ns,
            digest: self.file.digest,
            tag: self.tag(),
            offset,
            length,
        })
    }

    /// The version token, such as an `ETag`, that all reads must match. Set only for a file without a digest.
    pub(in crate::nodecache) fn tag(&self) -> Option<String> {
        self.tag.get().map(|tag| tag.0.clone())
    }

    /// The tag of the source version that the whole download came from, if that is known.
    pub(in crate::nodecache) fn proven_tag(&self) -> Option<String> {
        let deliveries = self.deliveries();
        let whole = deliveries.bytes_by_tag.iter().find(|(_, bytes)| **bytes >= self.file.bytes);
        self.tag().or_else(|| whole.map(|(tag, _)| tag.clone()))
    }

    /// Resets the record of deliveries after a download had the wrong digest.
    ///
    /// If `blames_places` is set, the next download avoids the backends that delivered the data, unless that would
    /// leave none. Returns true if backends were blamed and another one is left to try.
    pub(in crate::nodecache) fn start_again(&self, blames_places: bool) -> bool {
        let places = self.places();
        let mut deliveries = self.deliveries();
        let Deliveries { backends, mut avoided, .. } = std::mem::take(&mut *deliveries);
        let is_blamed = blames_places && !backends.is_empty();
        let blamed_backends = if is_blamed { backends } else { Vec::new() };
        for backend in blamed_backends {
            let dataset = &self.dataset;
            let path = &self.file.path;
            let place = backend.name();
            tracing::warn!(dataset, path, place, "a place has delivered a file with the wrong digest");
            avoided.push(backend);
        }
        let has_others = places.iter().any(|(place, _)| !contains(&avoided, place));
        if has_others {
            deliveries.avoided = avoided;
        }
        is_blamed && has_others
    }

    fn deliveries(&self) -> MutexGuard<'_, Deliveries> {
        self.deliveries.locked()
    }

    /// Counts the bytes that were read from the source version `tag`, for `proven_tag`.
    fn record_delivery(&self, tag: Option<&Tag>, data: &Bytes) {
        if let Some(tag) = tag {
            *self.deliveries().bytes_by_tag.entry(tag.0.clone()).or_default() += data.len() as u64;
        }
    }

    fn known_places(&self) -> MutexGuard<'_, Vec<Arc<Place>>> {
        self.places.locked()
    }

    /// The locations (backend and path) to read the file from, each with its health, in order of preference.
    ///
    /// The location that last delivered data is put first if it is no longer among the prepared sources, so that an
    /// open file stays readable. That happens after a rotation of keys, or when the version is no longer prepared.
    fn places(&self) -> Vec<(Arc<Place>, Arc<Health>)> {
        let alternatives =
            self.context.upgrade().map(|context| context.alternatives(&self.of.uid, self.of.root)).unwrap_or_default();
        // A file without a digest is identified by its tag, which is valid only at its own source, so it has no
        // fallbacks.
        let max_fallbacks = if self.file.digest.is_some() { usize::MAX } else { 0 };
        let all_sources = alternatives.iter().flat_map(|alternative| {
            std::iter::once(alternative).chain(alternative.fallbacks.iter().take(max_fallbacks))
        });
        let mut known_places = self.known_places();
        let mut places = Vec::<(Arc<Place>, Arc<Health>)>::new();
        for candidate in all_sources.filter_map(|sources| Place::find(sources, &self.file.path)) {
            if !places.iter().any(|(place, _)| place.has_backend_of(&candidate)) {
                let health = candidate.health.clone();
                // Reuse a known place, because it remembers the source version that is being read.
                let known_place = known_places.iter().find(|place| place.has_backend_of(&candidate)).cloned();
                places.push((known_place.unwrap_or_else(|| Arc::new(candidate)), health));
            }
        }
        // Remember the place that last delivered data, followed by the current places.
        known_places.truncate(1);
        if let Some(last_supplier) = known_places.first().cloned() {
            known_places.extend(
                places.iter().map(|(place, _)| place).filter(|place| !place.has_backend_of(&last_supplier)).cloned(),
            );
            if !places.iter().any(|(place, _)| place.has_backend_of(&last_supplier)) {
                places.insert(0, (last_supplier.clone(), last_supplier.health.clone()));
            }
        }
        places
    }

    /// Describes the file for the check of a range that is read at `place`. `None` if it has no digest.
    pub(in crate::nodecache) fn to_check<'a>(&'a self, place: &'a str, is_download: bool) -> Option<FileToCheck<'a>> {
        let effort = Effort::of(self.reads_copy.load(Ordering::Relaxed), is_download);
        Some(FileToCheck { dataset: &self.key, digest: self.file.digest?, size: self.file.bytes, place, effort })
    }

    /// Reads exactly `length` bytes at `offset` for a download, which checks them before it serves them.
    pub(in crate::nodecache) async fn read(&self, offset: u64, length: u64) -> Result<Bytes, EngineError> {
        let stream = Stream::holding(length);
        let mut data = BytesMut::new();
        loop {
            let arrived = data.len() as u64;
            let next = self.read_next(offset + arrived, length - arrived, &stream).await?;
            if next.len() as u64 == length {
                return Ok(next);
            }
            data.reserve((length - arrived) as usize);
            data.extend_from_slice(&next);
            if data.len() as u64 == length {
                return Ok(data.freeze());
            }
        }
    }

    /// Like [`Self::read`], but may return only the first parts, as soon as they have arrived. The caller then asks for
    /// the rest with the same `stream`, which takes no further request unless the response breaks off or is late.
    pub(in crate::nodecache) async fn read_next(
        &self,
        offset: u64,
        length: u64,
        stream: &Stream,
    ) -> Result<Bytes, EngineError> {
        self.read_anywhere(offset, length, Check::Later, Some(stream)).await
    }

    /// Like [`Self::read`], but passes over each location whose bytes do not match the hashes of the range.
    pub(in crate::nodecache) async fn read_checked(&self, offset: u64, length: u64) -> Result<Bytes, EngineError> {
        self.read_anywhere(offset, length, Check::Now, None).await
    }

    /// Tries the file's locations (sources and fallbacks) until one delivers a range, and remembers which one did.
    async fn read_anywhere(
        &self,
        offset: u64,
        length: u64,
        check: Check,
        stream: Option<&Stream>,
    ) -> Result<Bytes, EngineError> {
        let mut places = self.places();
        let avoided_backends = self.deliveries().avoided.clone();
        // Skip the places that delivered wrong data, unless no other is left.
        if places.iter().any(|(place, _)| !contains(&avoided_backends, place)) {
            places.retain(|(place, _)| !contains(&avoided_backends, place));
        }
        // The place that is already sending the range goes on with it.
        if let Some(sender) = stream.and_then(|stream| stream.response.locked().as_ref().map(|open| open.place.clone()))
        {
            places.sort_by_key(|(place, _)| !Arc::ptr_eq(place, &sender));
        }
        let health: Vec<&Health> = places.iter().map(|(_, health)| &**health).collect();
        let attempt = |index: usize| {
            self.attempt(places[index].0.clone(), offset, length, check, stream, places.len() > 1).boxed()
        };
        let on_outage = |index: usize, error: Option<&EngineError>| {
            let place = places[index].0.backend.name();
            let error = error.map(|error| error as &dyn Error);
            tracing::warn!(dataset = self.dataset, place, error, "a place failed or was late: reading from another");
        };
        let outcome = first_success(&health, attempt, on_outage).await;
        let (place, data) = outcome.map_err(|errors| {
            // Prefer a transient error, so that the reader retries until an unreachable copy is back.
            let error = errors.into_iter().min_by_key(|error| !error.is_transient());
            error.unwrap_or(EngineError::Stopped { op: "read" })
        })?;
        if let Some(context) = self.context.upgrade() {
            context.tally.fetched(&self.of.uid, data.len() as u64);
        }
        // Record who delivered, so that it can be blamed for a wrong digest, and move it to the front of the known
        // places.
        self.reads_copy.fetch_or(place.is_copy, Ordering::Relaxed);
        if check == Check::Later && !contains(&self.deliveries().backends, &place) {
            self.deliveries().backends.push(place.backend.clone());
        }
        let mut known_places = self.known_places();
        known_places.retain(|other| !other.has_backend_of(&place));
        known_places.insert(0, place);
        Ok(data)
    }

    /// Reads a range from one location, and retries once if the file has changed there.
    ///
    /// Also returns the location to use for later reads. `has_other_places` says whether there are other locations to
    /// fall back to.
    async fn attempt(
        &self,
        mut place: Arc<Place>,
        offset: u64,
        length: u64,
        check: Check,
        stream: Option<&Stream>,
        has_other_places: bool,
    ) -> Result<(Arc<Place>, Bytes), EngineError> {
        let mut read_result = self.deliver(&place, offset, length, check, stream).await;
        // The source file changed while it was open. A sync may only have set the old version aside, so it may still be
        // readable.
        if place.tag.initialized() && matches!(read_result, Err(EngineError::SourceDiffers { .. })) {
            self.is_suspect.store(true, Ordering::Relaxed);
            let backend = place.backend.clone();
            let path = place.path.clone();
            let health = place.health.clone();
            place = Arc::new(Place { backend, path, health, tag: OnceCell::new(), ..*place });
            read_result = self.deliver(&place, offset, length, check, stream).await;
        }
        let data = match read_result? {
            Delivered::FirstParts(data) => return Ok((place, data)),
            Delivered::All(data) => data,
        };
        if data.len() as u64 != length {
            return Err(self.differs("it is shorter than expected"));
        }
        // If this read returned the whole file, check its digest now. The check at the end of the download comes too
        // late to switch to another place, and an uncached file never gets that check.
        let is_whole_file = length == self.file.bytes;
        let is_pinned_by_tag = place.tag.initialized();
        let needs_digest_check = is_whole_file && !is_pinned_by_tag && (place.may_change || has_other_places);
        if needs_digest_check && self.file.digest.is_some_and(|digest| digest != Digest::of(&data)) {
            return Err(self.mismatch());
        }
        Ok((place, data))
    }

    /// Gets the first part of a range from `place` if it can be streamed, or else as much as there is memory for.
    async fn deliver(
        &self,
        place: &Arc<Place>,
        offset: u64,
        length: u64,
        check: Check,
        stream: Option<&Stream>,
    ) -> Result<Delivered, EngineError> {
        if let Some(stream) = stream
            && let Some(part) = self.stream_part(place, offset, length, stream).await?
        {
            return Ok(Delivered::FirstParts(part));
        }
        if let Some(held_bytes) = stream.map(|stream| stream.held_bytes).filter(|held_bytes| *held_bytes < length) {
            let data = self.read_from(place, offset, held_bytes, check).boxed().await?;
            if data.len() as u64 != held_bytes {
                return Err(self.differs("it is shorter than expected"));
            }
            return Ok(Delivered::FirstParts(data));
        }
        self.read_from(place, offset, length, check).await.map(Delivered::All)
    }

    /// Takes the first part of a range from the open response of `place`, or from a new one. A response that breaks
    /// off is continued at its last byte. Returns `None` if the range is not streamed, or if a request brings nothing.
    async fn stream_part(
        &self,
        place: &Arc<Place>,
        offset: u64,
        length: u64,
        stream: &Stream,
    ) -> Result<Option<Bytes>, EngineError> {
        let part_bytes = length.min(PART_BYTES) as usize;
        let open = stream.response.locked().take_if(|open| Arc::ptr_eq(&open.place, place) && open.offset == offset);
        // `requested_at` is where in the part the last request of this call has begun.
        let (mut download, mut requested_at) = match open {
            Some(open) => (open.download, None),
            None if self.is_streamed(place, length) => (self.request(place, offset, length).boxed().await?, Some(0)),
            None => return Ok(None),
        };
        let part = loop {
            if let Some(part) = download.next(part_bytes).await {
                break part;
            }
            let arrived = download.left_over_bytes();
            if requested_at.replace(arrived) == Some(arrived) {
                return Ok(None);
            }
            download = self.request(place, offset + arrived, length - arrived).boxed().await?.after(download);
        };
        self.record_delivery(self.tag_at(place).await?, &part);
        let offset = offset + part.len() as u64;
        *stream.response.locked() = Some(Response { place: place.clone(), offset, download });
        Ok(Some(part))
    }

    /// Whether `place` hands out a range of this length part by part, which only object stores do. A file of one part
    /// is read at once, and so is a whole file that is checked against its digest before it is used.
    fn is_streamed(&self, place: &Place, length: u64) -> bool {
        let is_checked_whole = length == self.file.bytes && self.file.digest.is_some();
        self.file.bytes > PART_BYTES && !is_checked_whole && place.backend.as_bucket().is_some()
    }

    /// The memory that a request for whole parts with `length` bytes holds.
    pub(in crate::nodecache) fn held_bytes(&self, length: u64) -> u64 {
        let place = self.known_places().first().cloned();
        if place.is_some_and(|place| self.is_streamed(&place, length)) { length.min(STREAM_BYTES) } else { length }
    }

    /// The backend that has delivered last, or else the preferred one.
    pub(in crate::nodecache) fn store(&self) -> Option<Arc<dyn Reader>> {
        self.known_places().first().map(|place| place.backend.clone())
    }

    /// Reads a range from one backend (`place`). If the file's version at the source is still unknown, checks the
    /// size and time in the response against the manifest.
    async fn read_from(&self, place: &Place, offset: u64, length: u64, check: Check) -> Result<Bytes, EngineError> {
        self.count_request();
        if check == Check::Now
            && let Some(mut file) = self.to_check(place.backend.name(), false)
        {
            file.effort = file.effort.max(Effort::of(place.is_copy, false));
            let at = Arc::new((place.backend.clone(), place.path.clone(), self.tag_at(place).await?.cloned()));
            let resumes = self.file.bytes > PART_BYTES;
            let read = move |offset: u64, length: u64| {
                let at = at.clone();
                async move {
                    if resumes {
                        at.0.read_resuming(&at.1, at.2.as_ref(), offset, length).await
                    } else {
                        at.0.read(&at.1, at.2.as_ref(), offset, length).await
                    }
                }
            };
            let data = self.checker.read(&file, offset..offset + length, read).await;
            return data.map_err(|error| self.source_error(error))?.ok_or_else(|| self.mismatch());
        }
        if self.awaits_version(place) {
            let mut download = self.request_and_pin(place, offset, length).boxed().await?;
            if let Some(data) = download.next(length as usize).await {
                self.record_delivery(self.tag_at(place).await?, &data);
                return Ok(data);
            }
            self.count_request();
        }
        if !self.is_version_unknown {
            let tag = self.tag_at(place).await?;
            // A streamed range comes here only after a request has brought nothing.
            let was_streamed = check == Check::Later && self.is_streamed(place, length);
            let read = if self.file.bytes > PART_BYTES && !was_streamed {
                place.backend.read_resuming(&place.path, tag, offset, length).await
            } else {
                place.backend.read(&place.path, tag, offset, length).await
            };
            return read.inspect(|data| self.record_delivery(tag, data)).map_err(|error| self.source_error(error));
        }
        match place.backend.fetch(&place.path, self.file.bytes).await {
            Ok((Found { entry: Entry::File(source_file), tag, .. }, data)) => {
                self.confirm(place, source_file.size, source_file.mtime_ns, &tag).await?;
                self.record_delivery(Some(&tag), &data);
                let clamp_to_data = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX).min(data.len());
                Ok(data.slice(clamp_to_data(offset)..clamp_to_data(offset.saturating_add(length))))
            }
            Ok(_) | Err(TransferError::NotFound { .. }) => Err(self.differs("it is gone")),
            Err(error) => Err(self.source_error(error)),
        }
    }

    /// Converts an error of the source's backend to an engine error.
    fn source_error(&self, error: TransferError) -> EngineError {
        // The requested version no longer exists, so retrying cannot help.
        if matches!(error, TransferError::Changed { .. }) {
            return self.differs("it was replaced or written to");
        }
        EngineError::Source { dataset: self.dataset.clone(), source: Box::new(error) }
    }

    pub(in crate::nodecache) fn differs(&self, why: &'static str) -> EngineError {
        EngineError::SourceDiffers { dataset: self.dataset.clone(), path: self.file.path.clone(), why }
    }

    pub(in crate::nodecache) fn mismatch(&self) -> EngineError {
        EngineError::DigestMismatch { dataset: self.dataset.clone(), path: self.file.path.clone() }
    }
}
