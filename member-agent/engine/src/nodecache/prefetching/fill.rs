//! Fetches missing files: they are read in parallel, verified and stored.

use std::sync::Arc;

use fluvial_stores::access::location::Access;
use tokio::task::JoinSet;

use crate::engine::{CacheRequest, EngineError, Loaded};
use crate::nodecache::blocking::blocking;
use crate::nodecache::config::{LOAD_WEIGHT, PART_BYTES, load_weight};
use crate::nodecache::fetching::context::Sources;
use crate::nodecache::fetching::origin::{DatasetVersion, KnownTag, Origin};
use crate::nodecache::fetching::partial::Partial;
use crate::nodecache::state::{Shared, with_index};
use crate::nodecache::storing::admission::Evicts;
use crate::nodecache::storing::index::Missing;
use crate::nodecache::storing::store::reservation::Reservation;

/// How many missing files are read from the index at a time: enough to keep all fetches busy, at about 100 KiB of
/// names.
const BATCH: u32 = 256;

/// The result of fetching one file.
enum Fetched {
    Kept,
    NoSpace,
}

/// Fetches the requested files that are not cached, several at a time.
pub(in crate::nodecache) async fn load(shared: &Arc<Shared>, request: &CacheRequest) -> Result<Loaded, EngineError> {
    let uid = request.dataset.uid.clone();
    let dataset = request.dataset.name.clone();
    let sources = Sources::of(request);
    // Forget an earlier load's message about missing space.
    let key = with_index(shared, "load", {
        let uid = uid.clone();
        let root = request.root;
        move |inner| {
            let key = inner.index.prepared(&uid, root, "")?.key;
            inner.partial.remove(&key);
            Ok(key)
        }
    })
    .await?;

    // Page through the missing files, and keep as many fetches running as `LOAD_WEIGHT` allows.
    let mut progress = Progress::default();
    let mut fetches = JoinSet::new();
    let mut last_path = String::new();
    loop {
        let batch = with_index(shared, "load", {
            let key = key.clone();
            let last_path = last_path.clone();
            move |inner| inner.index.missing(&key, &last_path, BATCH)
        })
        .await?;
        let Some(last) = batch.last() else { break };
        last_path.clone_from(&last.path);
        for file in batch {
            while progress.running_weight + load_weight(file.bytes) > LOAD_WEIGHT {
                progress.record(fetches.join_next().await)?;
            }
            progress.running_weight += load_weight(file.bytes);
            let version = DatasetVersion { uid: uid.clone(), root: request.root };
            let fetch = Fetch { shared: shared.clone(), dataset: dataset.clone(), of: version, file };
            fetches.spawn(fetch.run(sources.clone()));
        }
    }
    while !fetches.is_empty() {
        progress.record(fetches.join_next().await)?;
    }
    let partial = progress.without_space.first().map(|(path, _)| {
        let bytes: u64 = progress.without_space.iter().map(|(_, bytes)| bytes).sum();
        no_space_message(progress.without_space.len(), bytes, path)
    });
    conclude(shared, key, &sources, progress.first_fault, partial).await
}

/// Returns the result of a whole load, given its first permanent error and the message about files that did not fit.
/// Also saves that message for the dataset's status.
pub(super) async fn conclude(
    shared: &Arc<Shared>,
    key: String,
    sources: &Sources,
    first_fault: Option<EngineError>,
    partial: Option<String>,
) -> Result<Loaded, EngineError> {
    // A source that is away, such as an unmounted disk, seems to have lost its files. It may come back.
    if matches!(first_fault, Some(EngineError::SourceDiffers { .. })) {
        for mount in &sources.mounts {
            let probed = mount.backend.probe(Access::Read).await;
            probed.map_err(|error| EngineError::Source {
                dataset: sources.dataset.name.clone(),
                source: Box::new(error),
            })?;
        }
    }
    if let Some(message) = partial.clone() {
        with_index(shared, "load", move |inner| {
            inner.partial.insert(key, message);
            Ok(())
        })
        .await?;
    }
    // If files did not fit while a tier has failed, report that failure, so that the load is retried once the tier
    // recovers.
    let failure = if partial.is_some() { shared.store.tier_failure("load") } else { None };
    match (first_fault.or(failure), partial) {
        (Some(error), _) => Err(error),
        (None, Some(message)) => Ok(Loaded::Partial(message)),
        (None, None) => Ok(Loaded::Complete),
    }
}

/// The problems of a load so far: its first permanent error, and the path and size of each file that did not fit.
#[derive(Default)]
struct Progress {
    /// The weight of the files that are being fetched.
    running_weight: u64,
    first_fault: Option<EngineError>,
    without_space: Vec<(String, u64)>,
}

type Ended = Result<(String, u64, Result<Fetched, EngineError>), tokio::task::JoinError>;

impl Progress {
    /// Records how one file's fetch ended. A transient error is returned immediately, whereas the first permanent error
    /// is saved for the end of the load.
    fn record(&mut self, ended: Option<Ended>) -> Result<(), EngineError> {
        if let Some(Ok((_, bytes, _))) = &ended {
            self.running_weight -= load_weight(*bytes);
        }
        match ended {
            None => Ok(()),
            Some(Ok((_, _, Ok(Fetched::Kept)))) => Ok(()),
            Some(Ok((path, bytes, Ok(Fetched::NoSpace)))) => {
                self.without_space.push((path, bytes));
                Ok(())
            }
            // The other files would fail the same way; the caller retries.
            Some(Ok((_, _, Err(error)))) if error.is_transient() => Err(error),
            Some(Ok((_, _, Err(error)))) => {
                self.first_fault.get_or_insert(error);
                Ok(())
            }
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Some(Err(_)) => Err(EngineError::Stopped { op: "load" }),
        }
    }
}

pub(in crate::nodecache) fn no_space_message(files: usize, bytes: u64, first: &str) -> String {
    match files {
        1 => format!("no room in the cache for {first:?}, which has {bytes} bytes"),
        _ => format!("no room in the cache for {files} files with {bytes} bytes in all, starting with {first:?}"),
    }
}

/// The fetch of one file.
struct Fetch {
    shared: Arc<Shared>,
    dataset: String,
    of: DatasetVersion,
    file: Missing,
}

impl Fetch {
    /// Fetches the file, and returns its path and size together with the result.
    async fn run(self, sources: Arc<Sources>) -> (String, u64, Result<Fetched, EngineError>) {
        let result = self.fetch(&sources).await;
        (self.file.path, self.file.bytes, result)
    }

    /// Downloads the whole file into the cache, unless it is already there or does not fit.
    async fn fetch(&self, sources: &Sources) -> Result<Fetched, EngineError> {
        match begin(&self.shared, &self.dataset, self.of.clone(), self.file.clone(), sources, Need::Load).await? {
            Download::Complete(_) => Ok(Fetched::Kept),
            Download::Partial(partial) => partial.load().await.map(|()| Fetched::Kept),
            Download::NoSpace(_) => Ok(Fetched::NoSpace),
        }
    }
}

/// What a download is started for, which decides when it takes its room and what may be evicted for it.
#[derive(Clone, Copy)]
pub(in crate::nodecache) enum Need {
    /// A load or a Placement asks for all of the file, so it takes all its room at once.
    Load,
    /// All of the file is fetched ahead of its readers.
    Prefetch(Evicts),
    /// A reader has missed the file, and may read any of it.
    Reader,
    /// Another node asks this one as the owner of some of the file.
    Peer,
}

/// How to read a file after a cache miss.
pub(in crate::nodecache) enum Download {
    /// The file has been completed in the meantime, in the named tier.
    Complete(String),
    /// The file is being downloaded.
    Partial(Arc<Partial>),
    /// The file does not fit in the cache, so it is read from its origin.
    NoSpace(Arc<Origin>),
}

/// Starts a file's download, resumes a suspended one, or joins one in progress. The result also says if the file is
/// already complete, or does not fit.
pub(in crate::nodecache) async fn begin(
    shared: &Arc<Shared>,
    dataset: &str,
    of: DatasetVersion,
    file: Missing,
    sources: &Sources,
    need: Need,
) -> Result<Download, EngineError> {
    let object = file.object.clone();
    let known_tag = if file.digest.is_none() && file.bytes > PART_BYTES {
        known_tag(shared, &object).await?
    } else {
        KnownTag::Unknown
    };
    let origin = Arc::new(Origin::find(&shared.fetch, dataset, of, file, sources, known_tag).await?);
    let shared = shared.clone();
    blocking("load", move || {
        let bytes = origin.file.bytes;
        let Some(Room { at_once, evicts }) = room_for(&shared, &origin, need)? else {
            return Ok(Download::NoSpace(origin));
        };
        let first_bytes = if at_once { bytes } else { bytes.min(PART_BYTES) };
        // The closure runs only if no download is in progress. If it starts none, it leaves the reason in these
        // variables: `tier` is set if the file is complete, and otherwise `origin` remains because there is no space.
        let mut origin = Some(origin);
        let mut tier = None;
        let partial = shared.partials.get_or(&object, || {
            tier = shared.store.lock().index.tier_of(&object)?;
            if tier.is_some() {
                return Ok(None);
            }
            let Some(file_origin) = origin.take() else { return Ok(None) };
            // If the source has told no version, the bytes that are here keep theirs.
            if file_origin.lacks_tag() {
                let tag = shared.store.lock().suspended_tag(&object);
                file_origin.adopt(tag.as_deref());
            }
            // Resume a suspended download if there is one, and otherwise reserve space for a new file.
            let target = match shared.store.resume(&object, file_origin.tag().as_deref()) {
                Some((reservation, file, resumed)) => Some((reservation, file, Some(resumed))),
                None => make_file(|| shared.store.reserve(&object, bytes, first_bytes, evicts))?
                    .map(|(reservation, file)| (reservation, file, None)),
            };
            Ok(match target {
                Some((reservation, file, resumed)) => {
                    Some(Partial::new(&shared.fetch, &shared.partials, file_origin, reservation, file, resumed))
                }
                None => {
                    origin = Some(file_origin);
                    None
                }
            })
        })?;
        let has_room = match &partial {
            None => false,
            Some(partial) if at_once => partial.take_all_room(evicts)?,
            Some(partial) => {
                partial.allow(evicts);
                !partial.lacks_room()
            }
        };
        Ok(match (partial, tier, origin) {
            (Some(partial), ..) if has_room => Download::Partial(partial),
            (Some(partial), _, None) => Download::NoSpace(partial.origin.clone()),
            (_, Some(tier), _) => Download::Complete(tier),
            (_, None, Some(origin)) => Download::NoSpace(origin),
            (None, None, None) => return Err(EngineError::Stopped { op: "load" }),
        })
    })
    .await
}

/// How a download takes its room.
struct Room {
    /// Whether it takes all at once, and not as its bytes arrive.
    at_once: bool,
    evicts: Evicts,
}

/// Decides how a file's download takes its room, or `None` if it gets no download. Blocking.
///
/// If the version is spread, this node's share is kept range by range. A download is then only a local copy.
fn room_for(shared: &Shared, origin: &Origin, need: Need) -> Result<Option<Room>, EngineError> {
    let file = origin.file_of();
    let at_once = |evicts: Evicts| Some(Room { at_once: true, evicts });
    let missed = || shared.store.missed(file.uid, file.root, file.bytes);
    let spread = if matches!(need, Need::Load) { None } else { shared.fetch.spread(file.uid, file.root) };
    Ok(match (need, spread) {
        (Need::Load, _) => at_once(Evicts::ANY),
        (Need::Prefetch(evicts), None) => at_once(evicts),
        (Need::Reader | Need::Peer, None) => Some(Room { at_once: false, evicts: missed()? }),
        (Need::Peer, Some(_)) => None,
        (Need::Reader | Need::Prefetch(_), Some(pool)) => {
            if matches!(need, Need::Reader) {
                missed()?;
            }
            at_once(Evicts::NONE).filter(|_| shared.store.may_borrow(file, &pool))
        }
    })
}

/// What is known about the source version of an object's download, active or suspended.
async fn known_tag(shared: &Arc<Shared>, object: &str) -> Result<KnownTag, EngineError> {
    let (shared, object) = (shared.clone(), object.to_owned());
    blocking("load", move || {
        let confirmed =
            shared.partials.inspect(&object, Partial::confirmed_tag, || shared.store.lock().confirmed_tag(&object));
        Ok(match confirmed {
            Some(tag) => KnownTag::Confirmed(tag),
            None if shared.store.lock().is_suspended(&object) => KnownTag::Unconfirmed,
            None => KnownTag::Unknown,
        })
    })
    .await
}

/// Reserves space in a working tier with `reserve`, and creates a sparse file there. Returns `None` if no
/// tier has space.
fn make_file(
    reserve: impl Fn() -> Result<Option<Reservation>, EngineError>,
) -> Result<Option<(Reservation, std::fs::File)>, EngineError> {
    loop {
        let Some(reservation) = reserve()? else { return Ok(None) };
        match reservation.create() {
            Ok(file) => return Ok(Some((reservation, file))),
            // The failed tier is skipped from now on, so try the next tier.
            Err(EngineError::TierFailed { .. }) => {}
            Err(error) => return Err(error),
        }
    }
}
