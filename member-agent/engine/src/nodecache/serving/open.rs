//! Opens a file of a prepared dataset: complete, partial or, if it does not fit, uncached.

use std::sync::Arc;

use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;

use super::filler::Filler;
use super::uncached::Direct;
use crate::engine::{Contents, EngineError, OpenFile};
use crate::nodecache::blocking::blocking;
use crate::nodecache::fetching::origin::{DatasetVersion, Origin};
use crate::nodecache::integrity::open_cached;
use crate::nodecache::prefetching::fill::{Download, Need, begin};
use crate::nodecache::prefetching::trees;
use crate::nodecache::state::Shared;
use crate::nodecache::storing::index::{Missing, Object};

/// An open file, with what identifies its contents.
pub(in crate::nodecache) struct OpenedObject {
    /// The id of the file's object in the cache.
    pub object: String,
    /// Where the file is read, unless it is complete.
    pub origin: Option<Arc<Origin>>,
    pub file: OpenFile,
}

impl OpenedObject {
    /// The file's version token at the source, such as an `ETag`. Set only while a large file without a digest is read
    /// from there.
    pub(in crate::nodecache) async fn tag(&self) -> Result<Option<String>, EngineError> {
        match &self.origin {
            Some(origin) => origin.find_tag().await,
            None => Ok(None),
        }
    }
}

/// Who opens a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::nodecache) enum Opener {
    Reader,
    /// A reader whose earlier open of this file has counted as its hit or miss.
    ReturningReader,
    /// Neither triggers prefetching nor counts as a hit or miss.
    Peer,
}

/// Opens a file, and starts its download if it is not cached.
pub(in crate::nodecache) async fn open_as(
    shared: &Arc<Shared>,
    uid: &str,
    root: Root,
    path: &RelativePath,
    opener: Opener,
) -> Result<OpenedObject, EngineError> {
    let is_reader = opener != Opener::Peer;
    let root = shared.fetch.resolve(uid, root);
    let version = DatasetVersion { uid: uid.to_owned(), root };
    // Most opens are of complete files, which need only one blocking call.
    let (dataset, file) = match lookup(shared, uid, root, path).await? {
        Lookup::Open(object, open_file) => {
            if opener == Opener::Reader {
                shared.fetch.tally.opened(uid, path.as_str(), true);
            }
            if is_reader {
                trees::observe(shared, &version, |tree| {
                    tree.opened(path.as_str());
                });
            }
            return Ok(OpenedObject { object, origin: None, file: open_file });
        }
        Lookup::Missing(dataset, file) => (dataset, file),
    };

    // The file is not cached, so start or join its download.
    let size = file.bytes;
    let mounts = shared.fetch.mounts_of(uid, root)?;
    let object = file.object.clone();
    if opener == Opener::Reader {
        let is_hit = shared.partials.has(&object);
        shared.fetch.tally.opened(uid, path.as_str(), is_hit);
    }
    let _wait = is_reader.then(|| shared.fetch.tally.wait(uid));
    let mut read_from = None;
    let need = if is_reader { Need::Reader } else { Need::Peer };
    let open_file = match begin(shared, &dataset, version.clone(), *file, &mounts, need).await? {
        Download::Complete(tier) => {
            let shared = shared.clone();
            let object = Object { id: object.clone(), tier, bytes: size };
            let evicted_error = || EngineError::Stopped { op: "open" };
            // If the file was evicted just now, fail with a transient error, so that a retry fetches it again.
            blocking("open", move || open_cached(&shared, &object, 0)?.ok_or_else(evicted_error)).await?
        }
        Download::Partial(partial) => {
            if size == 0 {
                // No read will ever trigger the download of an empty file, so complete it now.
                partial.fill_all().await?;
            }
            read_from = Some(partial.origin.clone());
            let filler = Filler::new(shared, partial.clone(), version);
            OpenFile { size, contents: Contents::Filling(partial.file(), Arc::new(filler)), checked: None, lease: None }
        }
        Download::NoSpace(origin) => {
            read_from = Some(origin.clone());
            let reader = Direct::new(shared.clone(), origin, is_reader.then(|| uid.to_owned()));
            OpenFile { size, contents: Contents::Uncached(Arc::new(reader)), checked: None, lease: None }
        }
    };
    Ok(OpenedObject { object, origin: read_from, file: open_file })
}

/// Opens a file if it is complete.
pub(in crate::nodecache) async fn open_complete(
    shared: &Arc<Shared>,
    uid: &str,
    root: Root,
    path: &RelativePath,
) -> Result<Option<OpenFile>, EngineError> {
    let root = shared.fetch.resolve(uid, root);
    Ok(match lookup(shared, uid, root, path).await? {
        Lookup::Open(_, open) => Some(open),
        Lookup::Missing(..) => None,
    })
}

/// The result of an index lookup.
enum Lookup {
    /// The file is cached: its object id, and the open file.
    Open(String, OpenFile),
    /// The file must be fetched: the dataset's name, and the file's description.
    Missing(String, Box<Missing>),
}

async fn lookup(shared: &Arc<Shared>, uid: &str, root: Root, path: &RelativePath) -> Result<Lookup, EngineError> {
    let shared = shared.clone();
    let uid = uid.to_owned();
    let path = path.to_string();
    blocking("open", move || lookup_blocking(&shared, &uid, root, &path)).await
}

/// Looks up a path in the index, and opens its file if it is complete and intact. Otherwise returns what is needed to
/// fetch it.
fn lookup_blocking(shared: &Arc<Shared>, uid: &str, root: Root, path: &str) -> Result<Lookup, EngineError> {
    let openable = shared.store.lock().index.openable(uid, root, path)?;
    match openable.file {
        None => Err(EngineError::NotFound { root, path: path.to_owned() }),
        Some((file, None)) => Ok(Lookup::Missing(openable.dataset, Box::new(file))),
        Some((file, Some((tier, opened)))) => {
            let object = Object { id: file.object.clone(), tier, bytes: file.bytes };
            Ok(match open_cached(shared, &object, opened)? {
                Some(open) => Lookup::Open(object.id, open),
                None => Lookup::Missing(openable.dataset, Box::new(file)),
            })
        }
    }
}
