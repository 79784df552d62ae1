//! Refuses a pass whose files cannot fit the target folder's disk.
//!
//! Invariant: a doubt counts in favour of the copy, which then fails only when the disk is really full. So restore
//! points take no room here, since they give way to a copy ([`super::room`]), and neither do files that may be equal,
//! renamed or shared with the previous copy.

use std::sync::Arc;

use fluvial_base::copies::transfer::Changes;
use fluvial_base::manifest::Entry;
use fluvial_stores::backend::local::{LocalBackend, Room};
use fluvial_stores::error::{Shortfall, TransferError};
use futures::future::join_all;

use super::job::Mode;
use super::remove;
use super::state::pass::Pass;
use crate::records::listing::Listed;

/// Zeros are not written, so a source is sampled for them at this many places before it is refused.
const SAMPLES: u64 = 64;
const SAMPLE_BYTES: u64 = 4096;

/// What the remaining writes of a pass take from the disk, and what the pass gives back before they end.
#[derive(Default)]
struct Need {
    written: u64,
    freed: u64,
    /// The largest written file, which needs room beside the one that it replaces.
    largest: u64,
    /// How much is freed before that file is complete, at most.
    freed_before_largest: u64,
    new_inodes: u64,
    freed_inodes: u64,
}

impl Need {
    /// The bytes that the pass needs if `dense` of the [`SAMPLES`] hold data. `has_zeros` says that any file may be
    /// sparse.
    fn bytes(&self, dense: u64, has_zeros: bool) -> u64 {
        let written = (self.written / SAMPLES * dense).saturating_sub(self.freed);
        let largest = (self.largest / SAMPLES * dense).saturating_sub(self.freed_before_largest);
        if has_zeros { written } else { written.max(largest) }
    }
}

/// The room at the target, if it is a folder whose file system tells what fits.
pub(super) async fn room(pass: &Pass) -> Option<Room> {
    let folder = pass.target.as_any()?.downcast_ref::<LocalBackend>()?;
    folder.room().await
}

/// The room that the planned writes need and have, if they cannot fit.
pub(super) async fn shortfall(
    pass: &Arc<Pass>,
    changes: &Changes,
    has_written_ahead: bool,
) -> Result<Option<Shortfall>, TransferError> {
    let files = changes.added + changes.changed;
    if files == 0 || pass.job.mode == Mode::Check {
        return Ok(None);
    }
    let Some(room) = room(pass).await else { return Ok(None) };
    let most_bytes = room.most_taken_by(files, changes.bytes);
    // An unfinished upload holds an unknown part of the room already.
    if (most_bytes <= room.bytes && files <= room.inodes / 2) || pass.journal.has_uploads(&pass.job.id)? {
        return Ok(None);
    }
    // The temporary files of a killed pass may be what fills the disk.
    if !pass.job.dry_run {
        Box::pin(remove::remove_leftovers(pass)).await?;
    }
    let room = self::room(pass).await.unwrap_or(room);
    let need = pass.blocking(move |pass| need(pass, room, has_written_ahead)).await?;
    let removes_later = changes.all_removed() > 0 && !removes_first(pass);
    let inodes = need.new_inodes.saturating_sub(need.freed_inodes);
    if inodes > room.inodes {
        return Ok(Some(Shortfall { needed: inodes, free: room.inodes, counts_inodes: true, removes_later }));
    }
    if need.bytes(SAMPLES, false) <= room.bytes {
        return Ok(None);
    }
    let zeros = count_zeros(pass, room, need.written).await?;
    // Allow for zeros that lie between the samples.
    if need.bytes(SAMPLES.saturating_sub(2 * zeros + 2), zeros > 0) <= room.bytes {
        return Ok(None);
    }
    let needed = need.bytes(SAMPLES - zeros, zeros > 0);
    Ok(Some(Shortfall { needed, free: room.bytes, counts_inodes: false, removes_later }))
}

fn removes_first(pass: &Pass) -> bool {
    pass.job.mode.rules().is_none_or(|rules| rules.delete_before)
}

/// Calls `each` with every entry that is certain to be written still, and the entry that it replaces.
fn for_writes(pass: &Pass, mut each: impl FnMut(&Listed, Option<&Listed>)) -> Result<(), TransferError> {
    let mut page = pass.steps.writes.page(None)?;
    while let Some(last) = page.last() {
        let written_ahead = pass.steps.written_ahead_among(&page)?;
        for row in page.iter().filter(|row| !written_ahead.contains(&row.path) && row.mount != Listed::NOWHERE) {
            let old = pass.at_target.get(&row.path)?;
            let may_be_reused = old.as_ref().is_some_and(|old| old.size() == row.size())
                || pass.steps.old_name(&row.path)?.is_some()
                || (!pass.job.mode.is_in_place() && pass.in_previous(&row.path)?.is_some());
            if !may_be_reused {
                each(row, old.as_ref());
            }
        }
        page = pass.steps.writes.page(Some(&last.path))?;
    }
    Ok(())
}

/// The bytes that an entry takes. Links and directories may fit into their inodes.
fn taken(room: Room, row: &Listed) -> u64 {
    if matches!(row.entry, Entry::File(_)) { room.taken_by(row.size()) } else { 0 }
}

fn need(pass: &Pass, room: Room, has_written_ahead: bool) -> Result<Need, TransferError> {
    let mut need = Need::default();
    let mut replaced_by_largest = 0;
    for_writes(pass, |row, old| {
        let (new_bytes, old_bytes) = (taken(room, row), old.map_or(0, |old| taken(room, old)));
        need.written = need.written.saturating_add(new_bytes);
        need.freed = need.freed.saturating_add(old_bytes);
        if new_bytes > need.largest {
            (need.largest, replaced_by_largest) = (new_bytes, old_bytes);
        }
        // The steps do not record which directories were created during the listing.
        let may_exist = old.is_some() || (has_written_ahead && row.entry.is_directory());
        need.new_inodes += u64::from(!may_exist);
    })?;
    for early in [true, false].into_iter().filter(|early| *early || removes_first(pass)) {
        remove::for_files(pass, early, |old| {
            need.freed = need.freed.saturating_add(taken(room, &old));
            need.freed_inodes += 1;
            Ok(())
        })?;
    }
    need.freed_before_largest = need.freed - replaced_by_largest;
    Ok(need)
}

/// Reads the [`SAMPLES`] from the files that take `total` bytes, and counts those that show no data.
async fn count_zeros(pass: &Arc<Pass>, room: Room, total: u64) -> Result<u64, TransferError> {
    let choose = move |pass: &Pass| {
        let step = total / SAMPLES;
        // The place within a step varies, or files of one size would all be sampled at the same offset.
        let mut positions =
            (0..SAMPLES).map(|number| number * step + step / SAMPLES * (number * 37 % SAMPLES)).peekable();
        let mut places: Vec<(Listed, u64)> = Vec::new();
        let mut start = 0_u64;
        for_writes(pass, |row, _| {
            let end = start.saturating_add(taken(room, row));
            while let Some(position) = positions.next_if(|position| *position < end) {
                let offset = (position - start).min(row.size().saturating_sub(1));
                places.push((row.clone(), offset - offset % SAMPLE_BYTES));
            }
            start = end;
        })?;
        Ok(places)
    };
    let places = pass.blocking(choose).await?;
    let reads: Vec<_> = places.iter().map(|(row, offset)| has_data(pass, row, *offset)).collect();
    Ok(SAMPLES - join_all(reads).await.into_iter().map(u64::from).sum::<u64>())
}

/// Whether a file has other bytes than zeros at `offset`. A file that cannot be read will take no room either.
async fn has_data(pass: &Pass, row: &Listed, offset: u64) -> bool {
    let (backend, path) = pass.source(row);
    let sample = backend.read(&path, None, offset, SAMPLE_BYTES.min(row.size() - offset)).await;
    sample.is_ok_and(|data| data.iter().any(|byte| *byte != 0))
}
