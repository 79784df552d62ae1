//! Finds a file at its source and reads it there, checking that it is still the version in the manifest.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use fluvial_base::manifest::{Digest, Entry, RelativePath, Root};
use fluvial_transfer::backend::{Found, StorageBackend, Tag};
use fluvial_transfer::{TransferError, read_digest};
use tokio::sync::OnceCell;

use super::config::PART_BYTES;
use super::context::{FetchContext, Sources};
use super::index::{ListedFile, Missing};
use super::peer_cache::SharedRange;
use crate::engine::EngineError;

/// The dataset version that a file belongs to.
#[derive(Debug, Clone)]
pub(super) struct DatasetVersion {
    pub uid: String,
    pub root: Root,
}

/// A file, and where it can be read.
pub(super) struct Origin {
    pub dataset: String,
    of: DatasetVersion,
    pub file: Missing,
    context: Weak<FetchContext>,
    /// Replaced when it fails and the version has another, such as with rotated keys or in a copy.
    place: Mutex<Arc<Place>>,
    /// The source version to read, if there is no digest to verify against.
    tag: Option<Tag>,
    /// The source version is unknown, and is checked during the file's single read.
    unseen: bool,
}

/// A file at one backend.
struct Place {
    backend: Arc<dyn StorageBackend>,
    path: RelativePath,
    /// See [`Sources::may_change`].
    may_change: bool,
    /// Size and time prove nothing, since the file was seen to change.
    is_suspect: bool,
    /// The version of a file that may change before its digest is checked. It is looked up on the first read, so that peers
    /// can supply the file without the source.
    tag: OnceCell<Tag>,
}

impl Place {
    fn find(sources: &Sources, path: &str) -> Option<Self> {
        let (mount, path) = sources.find(&RelativePath::parse(path).ok()?)?;
        Some(Self {
            backend: mount.backend.clone(),
            path,
            may_change: sources.may_change,
            is_suspect: false,
            tag: OnceCell::new(),
        })
    }
}

impl Origin {
    /// Finds a file's source and, if it has no digest, its version there.
    pub(super) async fn find(
        context: &Arc<FetchContext>,
        dataset: &str,
        of: DatasetVersion,
        file: Missing,
        sources: &Sources,
    ) -> Result<Self, EngineError> {
        let missing = || EngineError::NoSource { dataset: dataset.to_owned(), path: file.path.clone() };
        let place = Mutex::new(Arc::new(Place::find(sources, &file.path).ok_or_else(missing)?));
        let context = Arc::downgrade(context);
        let mut origin = Self { dataset: dataset.to_owned(), of, file, context, place, tag: None, unseen: false };
        if origin.file.digest.is_some() {
            return Ok(origin);
        }
        let listed = match origin.file.listed.take() {
            Some(listed) => listed,
            None if origin.file.bytes <= PART_BYTES => {
                origin.unseen = true;
                return Ok(origin);
            }
            None => origin.stat(&origin.place()).await?,
        };
        origin.check(listed.bytes, listed.mtime_ns)?;
        origin.tag = Some(Tag(listed.tag));
        Ok(origin)
    }

    async fn stat(&self, place: &Place) -> Result<ListedFile, EngineError> {
        match place.backend.stat(&place.path).await {
            Ok(Found { entry: Entry::File(found), tag, .. }) => {
                Ok(ListedFile { path: self.file.path.clone(), bytes: found.size, mtime_ns: found.mtime_ns, tag: tag.0 })
            }
            Ok(_) | Err(TransferError::NotFound { .. }) => Err(self.differs("it is gone")),
            Err(error) => Err(self.of_source(error)),
        }
    }

    /// The version to read at a place; `None` if any will do.
    async fn tag_at<'a>(&'a self, place: &'a Place) -> Result<Option<&'a Tag>, EngineError> {
        // A file of one part is verified before anybody reads it.
        if self.file.digest.is_none() || !place.may_change || self.file.bytes <= PART_BYTES {
            return Ok(self.tag.as_ref());
        }
        place.tag.get_or_try_init(|| self.matching_tag(place)).await.map(Some)
    }

    async fn matching_tag(&self, place: &Place) -> Result<Tag, EngineError> {
        let found = self.stat(place).await?;
        let tag = Tag(found.tag);
        // An object that a mirror took over from another tool has the time of its upload, and a whole second may have been
        // advanced to tell two versions apart.
        let may_have_other_time = place.backend.keeps_attributes() || place.backend.capabilities().has_whole_seconds;
        let differs = match self.check(found.bytes, found.mtime_ns) {
            Ok(()) if !place.is_suspect => return Ok(tag),
            Ok(()) => self.differs("it was replaced or written to"),
            Err(differs) if found.bytes == self.file.bytes && may_have_other_time => differs,
            Err(differs) => return Err(differs),
        };
        let digest = read_digest(place.backend.as_ref(), &place.path, &tag, found.bytes).await;
        if Some(digest.map_err(|error| self.of_source(error))?) == self.file.digest { Ok(tag) } else { Err(differs) }
    }

    /// Checks the source file's size and time against the manifest.
    fn check(&self, bytes: u64, mtime_ns: i64) -> Result<(), EngineError> {
        if bytes != self.file.bytes {
            return Err(self.differs("its size changed"));
        }
        if mtime_ns != self.place().backend.capabilities().stored_time(self.file.mtime_ns) {
            return Err(self.differs("its modification time changed"));
        }
        Ok(())
    }

    /// Describes a range for a request to a peer.
    pub(super) fn shared(&self, offset: u64, length: u64) -> Option<SharedRange> {
        Some(SharedRange {
            uid: self.of.uid.clone(),
            root: self.of.root,
            path: RelativePath::parse(&self.file.path).ok()?,
            digest: self.file.digest,
            tag: self.tag(),
            offset,
            length,
        })
    }

    /// Its version at the source, if that is known and needed.
    pub(super) fn tag(&self) -> Option<String> {
        self.tag.as_ref().map(|tag| tag.0.clone())
    }

    fn place(&self) -> Arc<Place> {
        self.place.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Where the file would be read if it were opened now; nowhere if its version is no longer held.
    fn alternatives(&self) -> Vec<Arc<Sources>> {
        self.context.upgrade().map(|context| context.alternatives(&self.of.uid, self.of.root)).unwrap_or_default()
    }

    pub(super) async fn read(&self, offset: u64, length: u64) -> Result<Bytes, EngineError> {
        let first = self.place();
        let mut error = match self.read_from(&first, offset, length).await {
            Err(error) if matches!(error, EngineError::Source { .. }) || self.file.digest.is_some() => error,
            read => return read,
        };
        // It changed while it was open. A sync may only have set it aside.
        let is_suspect = first.tag.initialized() && matches!(error, EngineError::SourceDiffers { .. });
        for sources in self.alternatives() {
            let Some(found) = Place::find(&sources, &self.file.path) else { continue };
            let other = Place { is_suspect, ..found };
            if !is_suspect && Arc::ptr_eq(&other.backend, &first.backend) {
                continue;
            }
            match self.read_from(&other, offset, length).await {
                Ok(data) => {
                    *self.place.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(other);
                    return Ok(data);
                }
                // The reader waits for a copy that is out of reach.
                Err(outage) if outage.is_transient() => error = outage,
                Err(_) => {}
            }
        }
        Err(error)
    }

    async fn read_from(&self, place: &Place, offset: u64, length: u64) -> Result<Bytes, EngineError> {
        if !self.unseen {
            let tag = self.tag_at(place).await?;
            let data =
                place.backend.read(&place.path, tag, offset, length).await.map_err(|error| self.of_source(error))?;
            // The check of the complete file is too late to turn to another place, and an uncached file never gets it.
            let is_unchecked = place.may_change && tag.is_none() && length == self.file.bytes;
            let is_wrong = is_unchecked && self.file.digest.is_some_and(|digest| digest != Digest::of(&data));
            return if is_wrong { Err(self.mismatch()) } else { Ok(data) };
        }
        match place.backend.fetch(&place.path, self.file.bytes).await {
            Ok((Found { entry: Entry::File(found), .. }, data)) => {
                self.check(found.size, found.mtime_ns)?;
                let at = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX).min(data.len());
                Ok(data.slice(at(offset)..at(offset.saturating_add(length))))
            }
            Ok(_) | Err(TransferError::NotFound { .. }) => Err(self.differs("it is gone")),
            Err(error) => Err(self.of_source(error)),
        }
    }

    fn of_source(&self, error: TransferError) -> EngineError {
        // The requested version no longer exists, so retrying cannot help.
        if matches!(error, TransferError::Changed { .. }) {
            return self.differs("it was replaced or written to");
        }
        EngineError::Source { dataset: self.dataset.clone(), source: Box::new(error) }
    }

    pub(super) fn differs(&self, why: &'static str) -> EngineError {
        EngineError::SourceDiffers { dataset: self.dataset.clone(), path: self.file.path.clone(), why }
    }

    pub(super) fn mismatch(&self) -> EngineError {
        EngineError::DigestMismatch { dataset: self.dataset.clone(), path: self.file.path.clone() }
    }
}
