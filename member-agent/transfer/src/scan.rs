//! Builds a manifest of a dataset's sources.
//!
//! A scan keeps its listing for the next one, which then asks only about objects that are new or changed. Contents are read
//! only of a file whose tag has changed while its size and time have not: its digest makes that a new version.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use fluvial_base::causes::chain;
use fluvial_base::file_report::{Reason, ReportedFile, Summary};
use fluvial_base::manifest::{DIRECTORY_MODE, Entry, Root, Totals, diff};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::backend::local::blocking;
use crate::backend::{Detail, Tag};
use crate::digest::read_digest;
use crate::flow::{End, Flow, Limits, Step};
use crate::listing::{Listed, Listing, OpenMount, PAGE, Rows, tag_in};
use crate::{BlockStore, TransferError};

/// From 32 up to 256 objects are asked about together.
const LOOKUPS: Limits = Limits { streams: 8, most_streams: Some(64), memory: 32 << 20, part_size: 1 << 20 };
/// Files that are read together, for their digests.
const CONCURRENT_READS: usize = 32;

/// What limits the calls to the sources.
struct Admission {
    lookups: Arc<Flow>,
    reads: Semaphore,
}

/// What is known from before a scan.
#[derive(Debug, Clone, Default)]
pub struct ScanHistory {
    /// Where the listing is kept between scans, on the disk of the block store.
    pub listing: Option<PathBuf>,
    /// A version with digests, whose blocks are in the store. It is the result if the sources still have it.
    pub current: Option<Root>,
}

/// What a scan found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scan {
    /// The manifest, whose blocks are in the store.
    pub root: Root,
    /// The manifest's totals.
    pub totals: Totals,
    /// Whether all files have digests: only if the root is [`ScanHistory::current`].
    pub digested: bool,
    /// The root without digests, if the scan has computed any.
    pub listed_root: Option<Root>,
    /// Whether one of them is new since the last scan.
    pub has_rewrites: bool,
    /// What the sources have and the manifest does not, and what cannot be read.
    pub skipped: Summary,
}

/// Lists the mounts and stores their manifest.
///
/// # Errors
/// Backend errors, entries that a dataset cannot hold, or [`TransferError::Cancelled`].
pub fn scan<'a>(
    mounts: &'a [OpenMount],
    blocks: &'a BlockStore,
    history: ScanHistory,
    cancel: CancellationToken,
) -> BoxFuture<'a, Result<Scan, TransferError>> {
    async move {
        let scanned = cancel.run_until_cancelled(Box::pin(run(mounts, blocks.clone(), history))).await;
        scanned.unwrap_or(Err(TransferError::Cancelled { op: "scan" }))
    }
    .boxed()
}

async fn run(mounts: &[OpenMount], blocks: BlockStore, history: ScanHistory) -> Result<Scan, TransferError> {
    let scratch = blocks.scratch()?;
    let flow = Flow::new(LOOKUPS, End::Store, End::Local);
    let listed = flow.observe(Step::Source, Listing::of_sources(&scratch.path().join("listed"), mounts)).await?;
    flow.prepare(0);
    let admission = Admission { lookups: flow, reads: Semaphore::new(CONCURRENT_READS) };
    let described = Listing::create(&scratch.path().join("described"))?;
    let previous = history.listing.as_ref().filter(|file| file.exists()).and_then(|file| Listing::open(file).ok());
    let mut after = None;
    loop {
        let (listing, previous) = (listed.clone(), previous.clone());
        let page = blocking(move || {
            let mut known = previous.as_ref().map(|previous| Rows::after(previous, after.clone()));
            // A previous listing that cannot be read only costs requests.
            let pair = |row: Listed| (known.as_mut().and_then(|known| known.seek(&row.path).ok()?), row);
            Ok(listing.page(after.as_ref())?.into_iter().map(pair).collect::<Vec<_>>())
        })
        .await?;
        let Some((_, last)) = page.last() else { break };
        after = Some(last.path.clone());
        let lookups: Vec<_> = page
            .into_iter()
            .map(|(known, row)| describe(&mounts[row.mount], &admission, &listed, row, known))
            .collect();
        let rows: Vec<_> = stream::iter(lookups).buffer_unordered(PAGE).try_collect().await?;
        let described = described.clone();
        blocking(move || described.put(&rows.into_iter().flatten().collect::<Vec<_>>())).await?;
    }
    blocking(move || {
        let mut known = previous.as_ref().map(Rows::of);
        let (mut has_digests, mut has_rewrites) = (false, false);
        let built = described.build(&blocks, |row| {
            if row.entry.digest().is_some() {
                has_digests = true;
                let before = known.as_mut().and_then(|known| known.seek(&row.path).ok()?);
                has_rewrites |= before.is_none_or(|before| before.entry.digest() != row.entry.digest());
            }
            Ok(row.entry)
        })?;
        let listed_root = has_digests.then(|| described.build(&blocks, |row| Ok(row.entry.without_digest())));
        let listed_root = listed_root.transpose()?.map(|built| built.root);
        let current = history.current.filter(|current| has_same_files(*current, built.root, &blocks));
        let skipped = listed.store_report(&blocks)?;
        if let Some(kept) = &history.listing {
            let synced = std::fs::File::open(described.file()).and_then(|file| file.sync_data());
            let failed =
                |source| TransferError::Blocks { op: "keep listing", file: kept.display().to_string(), source };
            synced.and_then(|()| std::fs::rename(described.file(), kept)).map_err(failed)?;
        }
        drop(scratch);
        Ok(Scan {
            root: current.unwrap_or(built.root),
            totals: built.totals,
            digested: current.is_some(),
            listed_root,
            has_rewrites,
            skipped,
        })
    })
    .await
}

/// A listed entry with all its metadata, and its revision for a tag; `None` if it has vanished.
async fn describe(
    mount: &OpenMount,
    admission: &Admission,
    listed: &Listing,
    mut row: Listed,
    known: Option<Listed>,
) -> Result<Option<Listed>, TransferError> {
    let detail = mount.backend.source_detail();
    let revision = row.revision(detail);
    let is_same = |known: &&Listed| {
        known.tag == revision && (detail == Detail::Tags || known.entry.without_digest() == row.entry)
    };
    if let Some(known) = known.as_ref().filter(is_same).filter(|_| !revision.0.is_empty()) {
        return Ok(Some(known.clone()));
    }
    match Box::pin(look_up(mount, admission, &mut row, known)).await {
        Ok(()) => return Ok(Some(Listed { tag: revision, ..row })),
        Err(TransferError::NotFound { .. }) => return Ok(None),
        Err(TransferError::Changed { .. }) => {}
        Err(error) => match error.unreadable_file() {
            Some(_) if listed.reported(&row.path)?.is_some_and(Reason::is_failure) => {}
            Some(reason) => listed.report(&ReportedFile::new(&row.path, reason, chain(&error)))?,
            None => return Err(error),
        },
    }
    // Without a revision, the next scan asks again.
    Ok(Some(Listed { tag: Tag(String::new()), ..row }))
}

async fn look_up(
    mount: &OpenMount,
    admission: &Admission,
    row: &mut Listed,
    known: Option<Listed>,
) -> Result<(), TransferError> {
    let (backend, path) = (&*mount.backend, mount.below(&row.path));
    if backend.source_detail() == Detail::Tags {
        if !row.entry.is_directory() {
            let found = admission.lookups.request(Step::Source, backend.stat(&path)).await?;
            (row.entry, row.tag) = (found.entry, found.tag);
        } else if !row.tag.0.is_empty() {
            let mode = admission.lookups.request(Step::Source, backend.directory_mode(&path)).await?;
            row.entry = Entry::Directory { mode: mode.unwrap_or(DIRECTORY_MODE) };
        }
    }
    if let (Entry::File(file), Some(Listed { entry: Entry::File(before), tag, .. })) = (&mut row.entry, known)
        && (file.size, file.mtime_ns) == (before.size, before.mtime_ns)
    {
        if tag_in(&tag) == row.tag.0 {
            file.digest = before.digest;
        } else if file.mode == before.mode || before.digest.is_some() {
            // A new mode would explain a new change time, so `chmod -R` does not read the dataset.
            let _reading = admission.reads.acquire().await;
            file.digest = Some(read_digest(backend, &path, &row.tag, file.size).await?);
        }
    }
    Ok(())
}

/// Whether two versions differ only in which digests they know.
fn has_same_files(one: Root, other: Root, blocks: &BlockStore) -> bool {
    let compared = diff(one, other, &blocks.getter(), &mut |difference| match difference.ignoring_unknown_digests() {
        Some(_) => ControlFlow::Break(()),
        None => ControlFlow::Continue(()),
    });
    compared == Ok(ControlFlow::Continue(()))
}
