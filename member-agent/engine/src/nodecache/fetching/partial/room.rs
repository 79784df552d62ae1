//! Takes room in the cache for the bytes of a partial file, just before they are fetched.

use std::sync::atomic::Ordering;

use super::Partial;
use crate::engine::EngineError;
use crate::nodecache::storing::admission::Evicts;

impl Partial {
    /// Lets the file make room as a new reader may, unless an earlier reader may do more.
    pub(in crate::nodecache) fn allow(&self, evicts: Evicts) {
        self.evicts.fetch_max(evicts.0, Ordering::Relaxed);
    }

    /// Whether a fetch has found no room. Until the download is suspended, new readers then go to the source.
    pub(in crate::nodecache) fn lacks_room(&self) -> bool {
        self.lacks_room.load(Ordering::Relaxed)
    }

    /// Takes room for the whole file. Returns false if there is none. Blocking.
    pub(in crate::nodecache) fn take_all_room(&self, evicts: Evicts) -> Result<bool, EngineError> {
        self.reservation().as_mut().map_or(Ok(true), |reservation| reservation.grow_to(u64::MAX, evicts))
    }

    /// Takes room for what the file has and what is being fetched. Blocking.
    ///
    /// Without room, this fails like a full disk, so that the reader opens the file again. The download stays intact.
    pub(super) fn take_room(&self) -> Result<(), EngineError> {
        let bytes = self.parts().bytes_with_claims();
        let evicts = Evicts(self.evicts.load(Ordering::Relaxed));
        let fits = self.reservation().as_mut().map_or(Ok(true), |reservation| reservation.grow_to(bytes, evicts));
        let fits = fits.unwrap_or_else(|error| {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot make room in the cache");
            false
        });
        self.lacks_room.fetch_or(!fits, Ordering::Relaxed);
        if fits {
            return Ok(());
        }
        Err(EngineError::TierFailed { op: "load", tier: self.tier().to_owned(), why: "it has no room".to_owned() })
    }
}
