//! ② Decides which new data still fits on the hubs' disks.
//!
//! Every hub stores everything, so the hub with the least [`Room`] decides. The last part of that room, the margin, is
//! kept for small writes. The more a namespace has added since space became low, the less of the margin it may use. A
//! runaway script is therefore refused while other teams still write.
//!
//! Invariant: decisions are made before a write is proposed, never when it is applied, so replicas stay identical.

mod volume;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock, RwLockWriteGuard, TryLockError};
use std::time::{Duration, Instant};

use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use fluvial_base::reporting::health::Room;

pub(crate) use self::volume::Volume;
pub use self::volume::free_bytes;
use crate::blocking::is_simulated;
use crate::database::signed;

/// The largest write that may use the margin, which is the last part of a disk's room for new data.
const SMALL_BYTES: u64 = 16 << 10;
/// How many copies of each stored byte a disk must hold: in the catalog, its snapshot and the next snapshot.
const COPIES: i64 = 3;
/// The factor by which bytes that are being written count against a disk's room. They pass through the Raft log and the
/// write-ahead log, and other hubs accept writes at the same time.
const IN_FLIGHT_WEIGHT: i64 = 8;
/// For each byte that a namespace has added since space became low, it must leave this many bytes of the margin free.
///
/// The factor is high because the namespace's objects also cause SQL rows, statuses and audit records.
const ADDED_WEIGHT: i64 = 32;
/// How many bytes administrators may write through one hub after its disk has run out of room for new data.
const REPAIR_BYTES: u64 = 2 << 20;
/// A hub with less free space than this counts as full: it is about to stop even if all new data is refused.
const FULL_BYTES: u64 = 2 << 20;
/// How long a measurement of the disk is reused before the disk is measured again.
const FRESH: Duration = Duration::from_millis(20);

/// New data was refused because a hub's disk is nearly full.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the disk of {} is nearly full: its free space of {} MiB is kept for snapshots, deletions and running work. \
     Delete objects that you no longer need, or ask an administrator to enlarge the disk; writes then resume by \
     themselves",
    .hub.map_or_else(|| "the hub".to_owned(), |id| format!("hub {id}")),
    .free_bytes >> 20
)]
pub struct NoSpace {
    /// The id of the hub that lacks space; `None` if it is the hub that handles the request.
    pub hub: Option<u64>,
    pub free_bytes: u64,
}

#[derive(Debug, Default)]
struct State {
    measured: Option<(Instant, Option<Volume>)>,
    peers: BTreeMap<u64, Option<Room>>,
    /// The size of the local catalog when the peers last reported. Their catalogs are assumed to have grown since then
    /// by as much as this one.
    catalog_at_report: u64,
    /// The bytes that each namespace has added through this hub since space became low.
    added: BTreeMap<String, u64>,
    /// The bytes that administrators have written through this hub since the room ran out.
    repairs: u64,
}

#[derive(Debug, Default)]
struct Shared {
    dir: Option<PathBuf>,
    catalog: AtomicU64,
    in_flight: AtomicU64,
    is_held_by_readers: AtomicBool,
    /// A measurement holds the read lock. The write lock is held while the files on disk would give a misleading
    /// result.
    measuring: RwLock<()>,
    state: Mutex<State>,
}

/// The space on the hubs' disks, as one hub sees it. Clones share it, and the default admits everything.
#[derive(Debug, Clone, Default)]
pub struct Space(Arc<Shared>);

/// Counts a write as in flight until it is dropped.
pub(crate) struct Writing<'a> {
    total: &'a AtomicU64,
    bytes: u64,
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// A hub's id and the room for new data on its disk. The id is `None` for this hub.
type HubRoom = (Option<u64>, Room);

/// Fails with the first hub whose room for new data is less than the bytes that `needed` computes for it.
fn require(rooms: &[HubRoom], needed: impl Fn(&Room) -> i64) -> Result<(), NoSpace> {
    match rooms.iter().find(|(_, room)| room.bytes < needed(room)) {
        Some((hub, room)) => Err(NoSpace { hub: *hub, free_bytes: room.free_bytes }),
        None => Ok(()),
    }
}

impl Space {
    /// The space of the store in `dir`. A simulation must not depend on the real disk, so it has no limits.
    pub(crate) fn of(dir: &Path) -> Self {
        Self(Arc::new(Shared { dir: (!is_simulated()).then(|| dir.to_owned()), ..Shared::default() }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.locked()
    }

    /// The sizes of this hub's volume. A recent measurement is reused, as is the last one while measuring is paused.
    /// `None` if the sizes are unknown.
    pub(crate) fn volume(&self) -> Option<Volume> {
        let dir = self.0.dir.as_ref()?;
        let last_measured = self.state().measured;
        let measuring = self.0.measuring.try_read();
        let is_paused = matches!(measuring, Err(TryLockError::WouldBlock));
        if let Some((_, volume)) = last_measured.filter(|(measured_at, _)| is_paused || measured_at.elapsed() < FRESH) {
            return volume;
        }
        let volume = Volume::measure(dir, self.0.catalog.load(Ordering::Relaxed));
        self.state().measured = Some((Instant::now(), volume));
        volume
    }

    /// Keeps the present measurement until the guard is dropped.
    ///
    /// While one snapshot replaces another, the space of the old one is neither free nor counted as reserved, and a
    /// measurement would refuse every team's writes.
    pub(crate) fn pause_measuring(&self) -> RwLockWriteGuard<'_, ()> {
        // Refresh the measurement that is used during the pause.
        self.volume();
        self.0.measuring.write().ignore_poison()
    }

    /// The room on this hub's disk, if its file system reports it.
    pub fn room(&self) -> Option<Room> {
        self.volume().map(|volume| volume.room())
    }

    /// The room for new data on each running hub. Hubs with full disks are left out if a majority can continue without
    /// them.
    ///
    /// Also resets the counts of the namespaces' and administrators' writes once space has recovered.
    pub(crate) fn rooms(&self) -> Vec<HubRoom> {
        let mut rooms: Vec<HubRoom> = self.room().map(|room| (None, room)).into_iter().collect();
        let mut state = self.state();
        // A peer's report is out of date by the catalog's growth since then.
        let grown_bytes = self.0.catalog.load(Ordering::Relaxed).saturating_sub(state.catalog_at_report);
        for (id, peer) in &state.peers {
            if let Some(room) = peer {
                rooms.push((
                    Some(*id),
                    Room { bytes: room.bytes.saturating_sub(COPIES * signed(grown_bytes)), ..*room },
                ));
            }
        }
        let can_write = |(_, room): &HubRoom| room.free_bytes >= FULL_BYTES;
        let has_writable_majority = 2 * rooms.iter().filter(|hub| can_write(hub)).count() > state.peers.len() + 1;
        if has_writable_majority {
            rooms.retain(can_write);
        }
        if !rooms.iter().any(|(_, room)| room.is_low()) {
            state.added.clear();
        }
        if rooms.iter().all(|(_, room)| !room.refuses_writes()) {
            state.repairs = 0;
        }
        rooms
    }

    /// Whether space is low at any running hub, so that unused data should be removed soon.
    pub fn is_low(&self) -> bool {
        self.rooms().iter().any(|(_, room)| room.is_low())
    }

    /// Checks that every hub has room for an object of `bytes` in a namespace, and counts its `growth` against that
    /// namespace. `growth` is how much larger it is than the object that it replaces.
    ///
    /// # Errors
    /// If a hub lacks the room.
    pub fn admit_object(&self, namespace: &str, bytes: u64, growth: u64) -> Result<(), NoSpace> {
        let rooms = self.rooms();
        let mut state = self.state();
        let added = state.added.get(namespace).copied().unwrap_or(0) + growth;
        // A large write must leave the whole margin free. A small one may use the margin, but the more its namespace
        // has added, the less of it.
        if bytes > SMALL_BYTES {
            let in_flight = IN_FLIGHT_WEIGHT * signed(self.0.in_flight.load(Ordering::Relaxed));
            require(&rooms, |room| room.margin_bytes + COPIES * signed(bytes) + in_flight)?;
        } else {
            require(&rooms, |room| room.margin_bytes.min(ADDED_WEIGHT * signed(added)))?;
        }
        state.added.insert(namespace.to_owned(), added);
        Ok(())
    }

    /// Whether an administrator may make a write that [`Self::admit_object`] has refused. Its `growth` must be small.
    ///
    /// Small writes are always allowed while most hubs have half of their margin left. All others count against
    /// `REPAIR_BYTES`, because administrators can have runaway scripts too.
    pub fn admits_repair(&self, bytes: u64, growth: u64) -> bool {
        if growth > SMALL_BYTES {
            return false;
        }
        let rooms = self.rooms();
        let with_room = rooms.iter().filter(|(_, room)| room.bytes > room.margin_bytes / 2).count();
        if bytes <= SMALL_BYTES && 2 * with_room > rooms.len() {
            return true;
        }
        let mut state = self.state();
        // Even the smallest write takes about a page, with its rows and its audit record.
        let repairs = state.repairs + bytes.max(4096);
        if repairs <= REPAIR_BYTES {
            state.repairs = repairs;
        }
        repairs <= REPAIR_BYTES
    }

    /// Checks that every hub has room for `bytes` that it will keep outside the store, such as new manifest blocks.
    ///
    /// # Errors
    /// If a hub lacks the room.
    pub fn admit_files(&self, bytes: u64) -> Result<(), NoSpace> {
        // A large write must leave the whole margin free, and a small one a quarter of it.
        self.take(&self.rooms(), bytes, if bytes > SMALL_BYTES { 1 } else { 4 })
    }

    /// Checks that this hub's own disk has room for `bytes`. They are derived from data that was already accepted, so
    /// they may use more of the margin that is kept for small writes.
    ///
    /// # Errors
    /// If this hub lacks the room.
    pub fn admit_local_files(&self, bytes: u64) -> Result<(), NoSpace> {
        let own = self.room().map(|room| (None, room));
        // A large write must leave half of the margin free, and a small one an eighth.
        self.take(own.as_slice(), bytes, if bytes > SMALL_BYTES { 2 } else { 8 })
    }

    /// Fails unless each hub in `rooms` can store `bytes` and still keep `1 / divisor` of its safety margin. On
    /// success, the bytes count as used on this hub until its next measurement.
    fn take(&self, rooms: &[HubRoom], bytes: u64, divisor: i64) -> Result<(), NoSpace> {
        require(rooms, |room| signed(bytes).saturating_add(room.margin_bytes / divisor))?;
        if let Some((_, Some(volume))) = &mut self.state().measured {
            volume.free = volume.free.saturating_sub(bytes);
        }
        Ok(())
    }

    /// Records what all other hubs have just said about their disks.
    /// `None` stands for a hub that is stopped or unreachable.
    pub fn set_peers(&self, peers: BTreeMap<u64, Option<Room>>) {
        let mut state = self.state();
        state.peers = peers;
        state.catalog_at_report = self.0.catalog.load(Ordering::Relaxed);
    }

    /// Whether long reads of the catalog must end, because they keep its write-ahead log from being emptied and that
    /// log is filling the disk.
    pub fn is_held_by_readers(&self) -> bool {
        self.0.is_held_by_readers.load(Ordering::Relaxed)
    }

    pub(crate) fn set_held_by_readers(&self, is_held: bool) {
        self.0.is_held_by_readers.store(is_held, Ordering::Relaxed);
    }

    pub(crate) fn set_catalog_bytes(&self, bytes: u64) {
        self.0.catalog.store(bytes, Ordering::Relaxed);
    }

    /// Counts `bytes` as being written until the returned guard is dropped.
    pub(crate) fn writing(&self, bytes: u64) -> Writing<'_> {
        self.0.in_flight.fetch_add(bytes, Ordering::Relaxed);
        Writing { total: &self.0.in_flight, bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reports hubs with these rooms in MiB. Each has a margin of 16 MiB and a reserve of 32 MiB.
    fn report(space: &Space, rooms: &[i64]) {
        let hub = |room: &i64| {
            Some(Room {
                bytes: room << 20,
                warning_bytes: 64 << 20,
                margin_bytes: 16 << 20,
                free_bytes: (room + 32).unsigned_abs() << 20,
                ..Room::default()
            })
        };
        space.set_peers((1..).zip(rooms.iter().map(hub)).collect());
    }

    // Promise: hubs/low-space
    #[test]
    fn large_writes_and_busy_namespaces_are_refused_first() {
        let space = Space::default();
        report(&space, &[100, 10]);
        assert_eq!(space.admit_object("a", 200_000, 0).unwrap_err().hub, Some(2));
        assert!(space.admit_files(200_000).is_err());
        let admitted = (0..1000).take_while(|_| space.admit_object("a", 1024, 1024).is_ok()).count();
        assert_eq!(admitted, 320);
        assert_eq!(space.admit_object("b", 1024, 1024), Ok(()));
        report(&space, &[100, 20]);
        assert_eq!(space.admit_object("a", 200_000, 200_000), Ok(()));
    }

    #[test]
    fn administrators_get_a_limited_part_of_the_reserve() {
        let space = Space::default();
        report(&space, &[-1]);
        assert!(space.admit_object("a", 100, 100).is_err());
        assert!(!space.admits_repair(200_000, 200_000));
        assert_eq!((0..1000).take_while(|_| space.admits_repair(100, 100)).count(), 512);
    }

    #[test]
    fn files_are_not_measured_while_a_snapshot_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let space = Space::of(dir.path());
        let snapshot_bytes_later = || {
            space.state().measured.as_mut().unwrap().0 -= FRESH;
            space.volume().unwrap().snapshot
        };
        let paused = space.pause_measuring();
        std::fs::write(dir.path().join("snapshot-1-0.db"), "new").unwrap();
        assert_eq!(snapshot_bytes_later(), 0);
        drop(paused);
        assert_eq!(snapshot_bytes_later(), 3);
    }

    // Promise: hubs/low-space
    #[test]
    fn a_full_minority_does_not_block_the_others() {
        let space = Space::default();
        report(&space, &[100, 100, 100, -32]);
        assert_eq!(space.admit_object("a", 100, 100), Ok(()));
        report(&space, &[100, 100, -32, -32]);
        assert!(space.admit_object("a", 100, 100).is_err());
    }
}
