//! A partial file: a sparse file with the state of each part.
//!
//! A reader claims and fetches the missing parts it needs, and waits for those claimed by others, so each part is
//! fetched once. The parts of a claim become present as they arrive. A claim is released when its holder fails or is
//! dropped. The task that fetches the last part verifies the file and turns it into an object.
//!
//! Synced parts are checkpointed in the index periodically ([`crate::nodecache::maintenance`]). Closing an incomplete
//! file suspends its download, which can resume even after a restart.
//!
//! Invariant: a part or a fragment of it is marked present only after its bytes, from the requested source version,
//! have been written.

mod active;
mod ahead;
mod checked;
mod checkpoints;
mod fragments;
mod room;
mod streaming;

use std::collections::HashMap;
use std::fs::File;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};

use bytes::Bytes;
use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use fluvial_transfer::flow::store::Admitted;
use futures::FutureExt as _;
use tokio::sync::{Notify, OwnedSemaphorePermit};

use super::cluster::{self, Role};
use super::context::FetchContext;
use super::origin::Origin;
use super::peer_cache::{FromPeer, hashes_of};
use crate::byte_ranges::ByteRanges;
use crate::cached_file::mark_verified;
use crate::engine::EngineError;
use crate::nodecache::blocking::blocking;
use crate::nodecache::config::{PARALLEL_RANGES, PART_BYTES, RANGE_BYTES};
use crate::nodecache::storing::admission::Evicts;
use crate::nodecache::storing::checksums::Checksums;
use crate::nodecache::storing::index::Unfinished;
use crate::nodecache::storing::provenance::{PresentParts, Provenance};
use crate::nodecache::storing::store::Lease;
use crate::nodecache::storing::store::reservation::Reservation;

/// Why a range is fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::nodecache) enum Purpose {
    Range,
    /// A reader that checks the digest of the whole file.
    Download,
    /// Another node, which checks the range itself if it must. No owner is asked for it.
    Peer,
}

/// The maximum number of parts in one fetch.
const RANGE_PARTS: usize = (RANGE_BYTES / PART_BYTES) as usize;

/// A file being downloaded.
pub(in crate::nodecache) struct Partial {
    context: Weak<FetchContext>,
    /// The active downloads, which list this one until it completes or is suspended.
    partials: Arc<Partials>,
    pub(in crate::nodecache) origin: Arc<Origin>,
    file: Arc<File>,
    reservation: Mutex<Option<Reservation>>,
    /// The file's tier, and its name in that tier.
    place: (String, String),
    /// Set before the file's first checkpoint is written.
    checkpointed: Arc<AtomicBool>,
    /// Incremented to invalidate pending checkpoints, when the file completes or proves corrupt.
    epoch: AtomicU32,
    /// What may be evicted for the file, as the time in an `Evicts`.
    evicts: AtomicI64,
    lacks_room: AtomicBool,
    parts: Mutex<Parts>,
    changed: Notify,
    /// Protects the object from eviction as soon as it completes.
    _lease: Lease,
}

/// How often a download may fail its verification before the parts that have matched their hashes are dropped too.
pub(in crate::nodecache) const MISMATCHES_THAT_CHECKS_OUTLAST: u32 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Missing,
    Claimed,
    Present,
}

struct Parts {
    parts: Vec<Part>,
    /// The bytes that have arrived of the parts that are not present.
    fragments: ByteRanges,
    /// The number of missing parts.
    left: usize,
    /// The bytes that all claims together are fetching.
    claimed_bytes: u64,
    /// Whether parts have arrived since the last checkpoint.
    uncheckpointed: bool,
    /// Whether the file has been verified and turned into a cache object.
    complete: bool,
    /// How often verification has failed.
    mismatches: u32,
    /// How often verification has failed when no other source was left to try, so that readers received an error.
    refused: u32,
    /// Which sources or peers supplied the parts.
    from: Provenance,
    /// The tier's directory and its error, if it has failed. The file can then never complete.
    broken: Option<(String, String)>,
}

impl Parts {
    /// At least the bytes that the file has once the claims have arrived.
    fn bytes_with_claims(&self) -> u64 {
        (self.parts.len() - self.left) as u64 * PART_BYTES + self.fragments.bytes() + self.claimed_bytes
    }

    /// The wanted parts that the file has.
    fn in_file(&self, wanted: &Wanted) -> Range<usize> {
        wanted.parts.start.min(self.parts.len())..wanted.parts.end.min(self.parts.len())
    }

    /// The state of a part. One of which fragments have all that is wanted is as good as present.
    fn state(&self, wanted: &Wanted, index: usize) -> Part {
        if self.has_fragments_for(wanted, index) { Part::Present } else { self.parts[index] }
    }

    /// The first consecutive parts that are wanted and missing. In a cluster, they stop at the end of the range that
    /// one node owns, so that one peer can serve the request.
    fn next_claim(&self, wanted: &Wanted) -> Option<Range<usize>> {
        let is_missing = |index: &usize| self.state(wanted, *index) == Part::Missing;
        let first = self.in_file(wanted).find(is_missing)?;
        let longest_end =
            if wanted.is_shared { (first + 1).next_multiple_of(RANGE_PARTS) } else { first + RANGE_PARTS };
        let max_end = self.in_file(wanted).end.min(longest_end);
        Some(first..(first..max_end).find(|index| !is_missing(index)).unwrap_or(max_end))
    }
}

/// The parts claimed by one fetch; unfetched ones are released on drop. A writer holds the claim until its write ends,
/// even if cancelled, so that it cannot overwrite the next claimant's data.
struct Claim {
    partial: Arc<Partial>,
    parts: Range<usize>,
    /// What is fetched of these parts.
    ranges: Vec<Range<u64>>,
    /// The bytes that are still to arrive.
    bytes: u64,
}

/// The bytes that a caller waits for.
struct Wanted {
    bytes: Range<u64>,
    /// The parts that they lie in.
    parts: Range<usize>,
    /// Whether parts are fetched whole, even if the file has fragments of them.
    whole_parts: bool,
    /// Whether other nodes may have or want the bytes.
    is_shared: bool,
}

/// What to do next for a range.
enum Step {
    Done,
    Refused,
    Broken(EngineError),
    Fetch(Claim),
    Wait,
}

impl Partial {
    /// Creates a download into the sparse `file` of a reservation. `resumed` describes the parts that the file already
    /// has.
    pub(in crate::nodecache) fn new(
        context: &Arc<FetchContext>,
        partials: &Arc<Partials>,
        origin: Arc<Origin>,
        reservation: Reservation,
        file: File,
        resumed: Option<(Unfinished, Provenance)>,
    ) -> Self {
        let (resumed, provenance) =
            resumed.map_or((None, Provenance::default()), |(resumed, provenance)| (Some(resumed), provenance));
        let is_resumed = resumed.is_some();
        let part_count = usize::try_from(origin.file.bytes.div_ceil(PART_BYTES)).unwrap_or(usize::MAX);
        let mut parts = vec![Part::Missing; part_count];
        for (index, part) in parts.iter_mut().enumerate() {
            if resumed.as_ref().is_some_and(|resumed| resumed.has(index)) {
                *part = Part::Present;
            }
        }
        let parts_left = parts.iter().filter(|part| **part != Part::Present).count();
        let parts = Parts {
            parts,
            fragments: resumed.map(|resumed| resumed.fragments).unwrap_or_default(),
            left: parts_left,
            claimed_bytes: 0,
            uncheckpointed: is_resumed,
            complete: false,
            mismatches: 0,
            refused: 0,
            from: Provenance { is_tag_confirmed: true, ..provenance },
            broken: None,
        };
        Self {
            context: Arc::downgrade(context),
            partials: partials.clone(),
            _lease: context.store.lease(&origin.file.object),
            origin,
            file: Arc::new(file),
            place: reservation.place(),
            checkpointed: reservation.checkpointed(),
            epoch: AtomicU32::new(0),
            evicts: AtomicI64::new(Evicts::NONE.0),
            lacks_room: AtomicBool::new(false),
            reservation: Mutex::new(Some(reservation)),
            parts: Mutex::new(parts),
            changed: Notify::new(),
        }
    }

    /// The sparse file.
    pub(in crate::nodecache) fn file(&self) -> Arc<File> {
        self.file.clone()
    }

    /// The id of the object that the file becomes once it is complete.
    pub(in crate::nodecache) fn object(&self) -> &str {
        &self.origin.file.object
    }

    /// Like [`Origin::tag`], but `None` once the source was found to have another version.
    pub(in crate::nodecache) fn confirmed_tag(&self) -> Option<String> {
        self.origin.tag().filter(|_| self.parts().from.is_tag_confirmed)
    }

    pub(in crate::nodecache) fn is_complete(&self) -> bool {
        self.parts().complete
    }

    /// Whether some part has neither arrived nor been requested.
    pub(in crate::nodecache) fn has_missing_parts(&self) -> bool {
        self.parts().parts.contains(&Part::Missing)
    }

    /// How often the download has failed its verification and started again.
    pub(in crate::nodecache) fn mismatches(&self) -> u32 {
        self.parts().mismatches
    }

    /// These parts, for a peer. `None` unless all are present and were hashed when they arrived.
    pub(in crate::nodecache) fn present_parts(&self, numbers: Range<usize>) -> Option<PresentParts> {
        let parts = self.parts();
        let are_present = parts.parts.get(numbers.clone())?.iter().all(|part| *part == Part::Present);
        let hashes = parts.from.hashes_of(numbers).filter(|_| are_present)?;
        Some(PresentParts { file: self.file(), hashes, tag: self.origin.tag() })
    }

    /// Marks the parts of a corrupt byte range as missing, so that they are fetched again. Does nothing once all parts
    /// have arrived, because the whole file is then verified.
    pub(in crate::nodecache) fn mark_missing(&self, offset: u64, length: u64) {
        let to_index = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let mut parts = self.parts();
        if parts.left == 0 {
            return;
        }
        let end_part = to_index((offset + length).div_ceil(PART_BYTES)).min(parts.parts.len());
        for part in to_index(offset / PART_BYTES)..end_part {
            if parts.parts[part] == Part::Present {
                parts.parts[part] = Part::Missing;
                parts.left += 1;
            }
        }
        parts.uncheckpointed = true;
        self.epoch.fetch_add(1, Ordering::AcqRel);
        drop(parts);
        // The checkpoint lists the corrupt parts as present, so discard it.
        if let Some(Err(error)) = self.reservation().as_ref().map(Reservation::discard_checkpoint) {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot discard corrupt contents");
        }
        self.changed.notify_waiters();
    }

    /// Fills a range for a peer, as its owner.
    pub(in crate::nodecache) async fn fill_for_peer(
        self: &Arc<Self>,
        offset: u64,
        length: u64,
    ) -> Result<(), EngineError> {
        self.fill_range(offset, length, true).await
    }

    fn parts(&self) -> MutexGuard<'_, Parts> {
        self.parts.locked()
    }

    /// The key of the tier that holds the file.
    pub(in crate::nodecache) fn tier(&self) -> &str {
        &self.place.0
    }

    /// The bytes fetched so far, while the file is incomplete.
    pub(in crate::nodecache) fn present_bytes(&self) -> u64 {
        let parts = self.parts();
        if parts.complete { 0 } else { self.unfinished(&parts).present_bytes() }
    }

    /// The current state as an index row.
    fn unfinished(&self, parts: &Parts) -> Unfinished {
        let mut bits = vec![0; parts.parts.len().div_ceil(8)];
        for (at, _) in parts.parts.iter().enumerate().filter(|(_, part)| **part == Part::Present) {
            bits[at / 8] |= 1 << (at % 8);
        }
        Unfinished {
            object: self.object().to_owned(),
            tier: self.place.0.clone(),
            file: self.place.1.clone(),
            bytes: self.origin.file.bytes,
            tag: self.origin.tag(),
            parts: bits,
            fragments: parts.fragments.clone(),
        }
    }

    /// Fetches the whole file for a reader that waits.
    pub(in crate::nodecache) async fn fill_all(self: &Arc<Self>) -> Result<(), EngineError> {
        self.fill_parallel(0, self.origin.file.bytes).await
    }

    /// Waits until a range is in the file, and fetches its missing parts with up to `PARALLEL_RANGES` concurrent
    /// requests.
    pub(in crate::nodecache) async fn fill_parallel(
        self: &Arc<Self>,
        offset: u64,
        length: u64,
    ) -> Result<(), EngineError> {
        let workers = usize::try_from(length.div_ceil(RANGE_BYTES)).unwrap_or(usize::MAX).clamp(1, PARALLEL_RANGES);
        futures::future::try_join_all((0..workers).map(|_| self.fill_range(offset, length, false))).await.map(drop)
    }

    /// Fetches the missing parts of a range, one claim at a time, and waits for the parts that other tasks have
    /// claimed. With `for_peer`, no owner is asked.
    async fn fill_range(self: &Arc<Self>, offset: u64, length: u64, for_peer: bool) -> Result<(), EngineError> {
        let refusals_at_start = self.parts().refused;
        let wanted = self.wanted(offset, length, for_peer);
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            // Subscribe before checking the parts, so that no change is missed.
            changed.as_mut().enable();
            match self.step(&wanted, refusals_at_start) {
                Step::Done => return Ok(()),
                Step::Refused => return Err(self.origin.mismatch()),
                Step::Broken(error) => return Err(error),
                Step::Fetch(claim) => self.fetch(claim, &wanted.parts, for_peer, None).await?,
                Step::Wait => changed.await,
            }
        }
    }

    /// Decides what a caller that needs the bytes `wanted` does next: finish, fail, wait, or fetch the parts that
    /// this call claims for it.
    ///
    /// `refusals_at_start` is the count of final verification failures when the caller started. The caller fails if it
    /// has grown.
    fn step(self: &Arc<Self>, wanted: &Wanted, refusals_at_start: u32) -> Step {
        let wanted_parts = &wanted.parts;
        let mut parts = self.parts();
        if parts.complete {
            return Step::Done;
        }
        if let Some((tier, why)) = parts.broken.clone() {
            return Step::Broken(EngineError::TierFailed { op: "load", tier, why });
        }
        if parts.refused != refusals_at_start {
            return Step::Refused;
        }
        let needs_whole_file = wanted_parts.start == 0 && wanted_parts.end >= parts.parts.len();
        if parts.left == 0 {
            // The task that fetched the last part verifies the file. A caller that needs the whole file waits for the
            // verification, and does it itself if that task failed.
            // The verifying task takes the reservation. An empty claim fetches nothing, and only verifies.
            return match (needs_whole_file, self.reservation().is_some()) {
                (false, _) => Step::Done,
                (true, true) => Step::Fetch(Claim { partial: self.clone(), parts: 0..0, ranges: Vec::new(), bytes: 0 }),
                (true, false) => Step::Wait,
            };
        }
        let Some(next) = parts.next_claim(wanted) else {
            let all_present = parts.in_file(wanted).all(|index| parts.state(wanted, index) == Part::Present);
            return if all_present { Step::Done } else { Step::Wait };
        };
        parts.parts[next.clone()].fill(Part::Claimed);
        let ranges = parts.requests_for(wanted, next.clone());
        let bytes = ranges.iter().map(|range| range.end - range.start).sum();
        parts.claimed_bytes += bytes;
        Step::Fetch(Claim { partial: self.clone(), parts: next, ranges, bytes })
    }

    fn reservation(&self) -> MutexGuard<'_, Option<Reservation>> {
        self.reservation.locked()
    }

    /// Fetches the claimed parts from a peer or the source, and writes them to the file. If the file then has all its
    /// parts, starts its verification. A request that no reader waits for has been `admitted` by flow control.
    async fn fetch(
        self: &Arc<Self>,
        claim: Claim,
        wanted_parts: &Range<usize>,
        for_peer: bool,
        admitted: Option<Admitted>,
    ) -> Result<(), EngineError> {
        let Some(context) = self.context.upgrade() else { return Err(EngineError::Stopped { op: "load" }) };
        // A file of one part has had its room since it was opened.
        if self.origin.file.bytes > PART_BYTES {
            let partial = self.clone();
            blocking("load", move || partial.take_room()).await?;
        }
        let receive = self.receive(claim, &context, for_peer).boxed();
        let (mut claim, permit, whole_contents) = match admitted {
            Some(admitted) => admitted.run(receive).await?,
            None => receive.await?,
        };
        if !claim.mark_present() {
            return Ok(());
        }
        // Verify the file in the background, since a reader of one part need not wait for the verification.
        let partial = self.clone();
        let verification = blocking("keep file", move || {
            let _permit = permit;
            partial.finish(&context, whole_contents)
        });
        let verification = fluvial_runtime::spawn(verification);
        // Only a caller that asked for the whole file waits for the result.
        if wanted_parts.len() < self.parts().parts.len() {
            return Ok(());
        }
        match verification.await {
            Ok(result) => result,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => Err(EngineError::Stopped { op: "load" }),
        }
    }

    /// Writes the claimed parts to the file. Returns the claim of what was written last, with its memory permit, and
    /// the file's contents if one read has brought them all.
    async fn receive(
        self: &Arc<Self>,
        mut claim: Claim,
        context: &Arc<FetchContext>,
        for_peer: bool,
    ) -> Result<(Claim, Option<OwnedSemaphorePermit>, Option<Bytes>), EngineError> {
        let Range { start, end } = self.bytes_of(&claim.parts);
        // The memory permit is held until the bytes are written and, for a file that is hashed from memory, until it is
        // hashed.
        let mut whole_contents = None;
        let mut permit = None;
        // An empty file has nothing to read, but must still be finished below.
        if claim.bytes < end - start {
            claim = self.fetch_fragments(claim, context).await?;
        } else if end > start {
            let from_peer = if self.may_ask_peers(context) {
                let role = if for_peer { Role::Owner } else { Role::Reader };
                self.noting_change(cluster::read(context, &self.origin, start, end - start, role).boxed().await)?
            } else {
                None
            };
            let is_shared = for_peer || context.is_shared();
            let (data, held);
            (claim, held, data) = match from_peer {
                Some((FromPeer { node, served }, peer_permit)) => {
                    let data = served.data;
                    let (claim, held) = self.write_parts(claim, peer_permit, &data, Some(node), is_shared).await?;
                    (claim, held, data)
                }
                None => self.stream_parts(claim, context, is_shared).await?,
            };
            permit = Some(held);
            // If one read brought the whole file, it can be hashed from memory instead of from the disk.
            whole_contents = (data.len() as u64 == self.origin.file.bytes).then_some(data);
        }
        Ok((claim, permit, whole_contents))
    }

    /// Reads a range from the source. If the file has changed there, the next open looks it up again.
    async fn read_source(&self, offset: u64, length: u64) -> Result<Bytes, EngineError> {
        self.noting_change(self.origin.read(offset, length).await)
    }

    /// Passes on the result of a read from the source, and notes if it has found another version.
    fn noting_change<T>(&self, read: Result<T, EngineError>) -> Result<T, EngineError> {
        if matches!(read, Err(EngineError::SourceDiffers { .. })) {
            self.parts().from.is_tag_confirmed = false;
        }
        read
    }

    /// Whether there are peers, and their bytes have not failed this file's verification.
    fn may_ask_peers(&self, context: &FetchContext) -> bool {
        context.is_shared() && !self.parts().from.source_only
    }

    /// Records which peer (`supplier`), if any, sent the parts in `data`. If `shared`, also stores their hashes, by
    /// which they are checked before they are served to peers.
    fn record_provenance(&self, start: u64, data: &[u8], supplier: Option<String>, shared: bool) {
        let hashes: Vec<_> = if shared { hashes_of(data).map(Some).collect() } else { Vec::new() };
        let mut parts = self.parts();
        parts.from.suppliers.extend(supplier);
        if shared && parts.from.hashes.is_empty() {
            parts.from.hashes = vec![None; parts.parts.len()];
        }
        let first = usize::try_from(start / PART_BYTES).unwrap_or(usize::MAX);
        for part in first..first + data.len().div_ceil(PART_BYTES as usize) {
            parts.from.checked.remove(&part);
        }
        for (known, hash) in parts.from.hashes.iter_mut().skip(first).zip(hashes) {
            *known = hash;
        }
    }

    /// Verifies the fully fetched file and turns it into a cache object. `whole_contents` has its contents if they are
    /// in memory.
    ///
    /// If the digest is wrong, the download starts again. That is an error only if no other source is left.
    fn finish(&self, context: &FetchContext, whole_contents: Option<Bytes>) -> Result<(), EngineError> {
        let taken_reservation = {
            let parts = self.parts();
            // Another task may have verified it meanwhile and restarted the download.
            if parts.left == 0 { self.reservation().take() } else { None }
        };
        // Without the reservation, another task is already verifying the file.
        let Some(mut reservation) = taken_reservation else { return Ok(()) };
        self.epoch.fetch_add(1, Ordering::AcqRel);

        // `outcome` is `Ok(Some(()))` if the file was kept, and `Ok(None)` if its digest is wrong.
        let verified =
            self.verify(whole_contents).map_err(|error| reservation.mark_tier_failed("read cached file", &error));
        let outcome = verified.and_then(|checksums| match checksums {
            None => Ok(None),
            Some(checksums) => reservation.keep(&checksums, self.origin.proven_tag().as_deref()).map(Some),
        });
        if matches!(outcome, Ok(None))
            && let Err(error) = reservation.discard_checkpoint()
        {
            // A warning is enough, because the next digest check would detect the corruption again.
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot discard corrupt contents");
        }
        let mut parts = self.parts();
        let mut will_retry = false;
        match &outcome {
            Ok(Some(())) => {
                parts.complete = true;
                self.partials.remove_download(self);
            }
            Ok(None) => {
                will_retry = self.restart_after_mismatch(context, &mut parts);
                *self.reservation() = Some(reservation);
            }
            Err(_) => *self.reservation() = Some(reservation),
        }
        drop(parts);
        let outcome = outcome.map_err(|error| self.give_up(error));
        self.changed.notify_waiters();
        if outcome?.is_some() || will_retry { Ok(()) } else { Err(self.origin.mismatch()) }
    }

    /// Blames the suppliers of a file whose digest is wrong, and marks its parts as missing. Returns whether
    /// another supplier is left to try.
    fn restart_after_mismatch(&self, context: &FetchContext, parts: &mut Parts) -> bool {
        // If peers or an earlier run supplied parts, blame those and retry from the source. Otherwise blame the
        // source, and retry from a fallback if there is one.
        let suppliers = std::mem::take(&mut parts.from.suppliers);
        let mut will_retry = !suppliers.is_empty() || std::mem::take(&mut parts.from.earlier);
        will_retry |= self.origin.start_again(!will_retry);
        parts.mismatches += 1;
        for node in suppliers {
            tracing::warn!(node, path = self.origin.file.path, "bytes from other nodes did not match the version");
            context.peers.iter().for_each(|peers| peers.distrust(&node));
        }
        parts.from.source_only |= will_retry;
        parts.refused += u32::from(!will_retry);
        // Start the download again. Checked parts stay at first, so that their readers can go on. After that, they may
        // be what the disk has damaged.
        if parts.mismatches > MISMATCHES_THAT_CHECKS_OUTLAST {
            parts.from.checked.clear();
        }
        for (index, part) in parts.parts.iter_mut().enumerate() {
            *part = if parts.from.checked.contains(&index) { Part::Present } else { Part::Missing };
        }
        parts.left = parts.parts.len() - parts.from.checked.len();
        parts.uncheckpointed = false;
        will_retry
    }

    /// Marks the file's tier as failed after a write error, and returns the error to report.
    fn mark_tier_failed(&self, error: &std::io::Error) -> EngineError {
        match self.reservation().as_ref() {
            Some(reservation) => reservation.mark_tier_failed("write cached file", error),
            // Another task has taken the reservation to finish the file.
            None => EngineError::Stopped { op: "load" },
        }
    }

    /// Returns `error`. If it is a tier failure, first abandons this download, so that waiting readers fail and the
    /// next open starts again in another tier.
    fn give_up(&self, error: EngineError) -> EngineError {
        if let EngineError::TierFailed { tier, why, .. } = &error {
            self.parts().broken = Some((tier.clone(), why.clone()));
            self.partials.remove_download(self);
            self.changed.notify_waiters();
        }
        error
    }

    /// The checksums of the fetched data; `None` if it does not match the version's digest.
    fn verify(&self, whole: Option<Bytes>) -> std::io::Result<Option<Checksums>> {
        let checksums = match whole {
            Some(data) => Checksums::of(&data),
            None => Checksums::of_file(&self.file, self.origin.file.bytes)?,
        };
        if self.origin.file.digest.is_some_and(|expected| expected != checksums.digest) {
            return Ok(None);
        }
        // If marking fails, the file is only verified again when it is opened.
        let _ = mark_verified(&self.file);
        Ok(Some(checksums))
    }
}

impl Claim {
    /// Records the fetched ranges, and marks the parts that they complete as present. Returns true if the file now has
    /// all its parts.
    fn mark_present(&mut self) -> bool {
        let mut parts = self.partial.parts();
        parts.claimed_bytes -= std::mem::take(&mut self.bytes);
        for range in &self.ranges {
            parts.fragments.insert(range.clone());
            parts.uncheckpointed = true;
        }
        for at in self.parts.clone() {
            let bytes = self.partial.bytes_of(&(at..at + 1));
            if parts.fragments.contains(&bytes) {
                parts.fragments.remove(&bytes);
                parts.left -= usize::from(std::mem::replace(&mut parts.parts[at], Part::Present) != Part::Present);
            }
        }
        parts.left == 0
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut parts = self.partial.parts();
        parts.claimed_bytes -= self.bytes;
        for at in self.parts.clone() {
            if parts.parts[at] == Part::Claimed {
                parts.parts[at] = Part::Missing;
            }
        }
        drop(parts);
        self.partial.changed.notify_waiters();
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        let reservation = self.reservation.get_mut().ignore_poison().take();
        let mut parts = self.parts();
        let file = self.unfinished(&parts);
        // If the download is not suspended here, dropping the reservation releases its space.
        if let Some(reservation) = reservation
            && parts.broken.is_none()
            && file.present_bytes() > 0
        {
            let provenance = std::mem::take(&mut parts.from);
            drop(parts);
            reservation.suspend(file, provenance);
        }
        self.partials.remove_download(self);
    }
}

/// The active downloads.
#[derive(Default)]
pub(in crate::nodecache) struct Partials {
    /// An entry lasts until its download completes or is suspended.
    by_object: Mutex<HashMap<String, Weak<Partial>>>,
    suspend_finished: Condvar,
}
