//! Builds a manifest of a dataset's sources.
//!
//! A scan keeps its listing for the next scan, which then requests metadata only for new or changed objects, and after
//! notifications lists only the notified keys. A file is read only if its tag has changed while its size and time have
//! not, because only a digest can then show a new version. No request is made for metadata that the store lists, or
//! that a sync has [`copied`]. The digests of unchanged files are [`carried`] over. A dataset's first scan
//! looks up only a [`sample`] of a large bucket, unless that shows metadata.

mod carried;
mod copied;
mod sample;
mod tables;

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fluvial_base::copies::file_report::{FileReason, ReportedFile, Summary};
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::read::lookup;
use fluvial_base::manifest::{DIRECTORY_MODE, Edit, Entry, Totals, diff};
use fluvial_base::reporting::causes::chain;
use fluvial_stores::backend::local::{EXACT, blocking};
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::{Detail, Tag};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::carried::Carrier;
pub use self::carried::Digests;
pub use self::copied::Copied;
use self::sample::{MIN_FILES, Sample};
use crate::copy::state::tables::Tables;
use crate::flow::{End, Flow, Limits, Step};
use crate::hashing::digest::read_digest;
use crate::records::blocks::BlockStore;
use crate::records::listing::kept::Manifests;
use crate::records::listing::partial::disjoint;
use crate::records::listing::scope::MAX_CHANGES;
use crate::records::listing::{Listed, Listing, PAGE, Rows, tag_in};

/// The flow control for metadata requests: 32 run concurrently at the start, and up to 256 later.
const LOOKUPS: Limits = Limits { streams: 8, most_streams: Some(64), memory: 32 << 20, part_size: 1 << 20 };
/// How many files are read concurrently to compute their digests.
const CONCURRENT_READS: usize = 32;

/// A listed entry, and what the previous scan found at its path.
type Pair = (Listed, Option<Listed>);

struct Scanner<'a> {
    mounts: &'a [OpenMount],
    previous: Option<Listing>,
    lookups: Arc<Flow>,
    reads: Semaphore,
    copied: Option<Copied>,
}

/// What earlier scans and syncs have found out about the sources, which saves a scan requests and reads.
#[derive(Debug, Clone, Default)]
pub struct ScanHistory {
    /// Where the listing is kept between scans, on the disk of the block store.
    pub listing: Option<PathBuf>,
    /// The dataset's current version with digests, whose blocks are in the store. If the sources still have the same
    /// files, the scan returns this root.
    pub current: Option<Root>,
    /// The root of an earlier scan, and the prefixes of all paths that have changed since. No prefix begins with
    /// another or ends with a slash. If the kept listing belongs to that scan, only these prefixes are listed.
    pub changes: Option<(Root, Vec<String>)>,
    pub copied: Option<Copied>,
    /// The dataset's generation. Another generation may have other sources.
    pub generation: i64,
    /// The manifest with the last known digests of the sources' files, and the dataset generation that it belongs to.
    /// Its blocks are in the store.
    pub digests: Option<(Digests, i64)>,
    /// Whether the dataset has no version yet. Only then may the scan rely on a sample, because metadata that it misses
    /// would otherwise look like a change.
    pub is_first: bool,
}

impl ScanHistory {
    /// Returns the known digests if they belong to the scanned sources: they are of this generation, or `previous`, the
    /// kept listing of these sources, is of theirs.
    fn digests_of_sources(&self, previous: Option<&Listing>) -> Option<Digests> {
        let (digests, generation) = self.digests?;
        let was_listed = || previous.is_some_and(|kept| kept.kept_as(&generation_name(generation)).is_some());
        (generation == self.generation || was_listed()).then_some(digests)
    }
}

/// The name that marks a kept listing as one of this generation's sources.
fn generation_name(generation: i64) -> String {
    format!("generation {generation}")
}

/// The result of [`scan_or_list`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "a scan returns one, and nobody collects them")]
pub enum Scanned {
    Complete(Scan),
    /// No manifest was built, and only the totals are known. Either the listing lacks its objects' metadata, or it was
    /// stopped at its limit.
    Listed(Totals),
}

/// What a scan found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scan {
    /// The manifest, whose blocks are in the store.
    pub root: Root,
    /// The manifest's totals.
    pub totals: Totals,
    /// Whether all files have digests. That is known only if the root is [`ScanHistory::current`].
    pub digested: bool,
    /// The root of the same manifest without digests. `None` if the scanned manifest has no digests anyway.
    pub listed_root: Option<Root>,
    /// The same files with the digests that were carried over from [`ScanHistory::digests`], if there are any.
    pub carried: Option<Digests>,
    /// Whether the scan has computed a digest that is new since the last scan.
    pub has_rewrites: bool,
    /// A summary of the files that the manifest leaves out or that cannot be read.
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
        match scan_or_list(mounts, blocks, history, None, cancel).await? {
            Scanned::Complete(scan) => Ok(scan),
            Scanned::Listed(_) => unreachable!("only a scan that leaves the objects to a sync ends early"),
        }
    }
    .boxed()
}

/// Like [`scan()`]. If `stops_after` is given, a sync will list and read the files anyway. The scan then stops after
/// that many files, and returns only the totals instead of requesting each object's metadata.
pub fn scan_or_list<'a>(
    mounts: &'a [OpenMount],
    blocks: &'a BlockStore,
    history: ScanHistory,
    stops_after: Option<u64>,
    cancel: CancellationToken,
) -> BoxFuture<'a, Result<Scanned, TransferError>> {
    async move {
        let scanned = cancel.run_until_cancelled(Box::pin(run(mounts, blocks.clone(), history, stops_after))).await;
        scanned.unwrap_or(Err(TransferError::Cancelled { op: "scan" }))
    }
    .boxed()
}

/// Does the work of [`scan_or_list`]: lists the sources, completes the entries' metadata, and builds the manifest.
async fn run(
    mounts: &[OpenMount],
    blocks: BlockStore,
    history: ScanHistory,
    stops_after: Option<u64>,
) -> Result<Scanned, TransferError> {
    let scratch = blocks.scratch()?;
    let previous = history.listing.as_deref().and_then(Listing::open_kept);
    let lookups = Flow::new(LOOKUPS, End::Store, End::Local);
    let reads = Semaphore::new(CONCURRENT_READS);
    let scanner = Scanner { mounts, previous, copied: history.copied.clone(), lookups, reads };
    // If the changes since the last scan are known, listing only those is enough.
    if let Some(scan) = Box::pin(scanner.changes(scratch.path(), &history, &blocks)).await? {
        return Ok(Scanned::Complete(scan));
    }
    // Otherwise list all sources.
    let file = scratch.path().join("listed");
    let listing =
        match scanner.lookups.observe(Step::Source, Listing::to_scan_up_to(&file, mounts, stops_after)).await? {
            ControlFlow::Continue(listing) => listing,
            // The listing stopped at its limit. Report at least that many files, although it has fewer rows if the
            // store listed some objects twice.
            ControlFlow::Break(totals) => {
                return Ok(Scanned::Listed(Totals { files: totals.files.max(stops_after.unwrap_or(0)), ..totals }));
            }
        };
    // A sync is about to read every object, so a request for the metadata of each would be wasted.
    if stops_after.is_some() && mounts.iter().any(needs_lookups) {
        let listing = listing.clone();
        if let Some(totals) = blocking(move || totals_if_metadata_is_missing(&listing)).await? {
            return Ok(Scanned::Listed(totals));
        }
    }
    // Fetch the missing metadata, and add any files that the tables' commits may name but the listing has missed.
    let tables = Tables::present_in(&listing)?;
    let described_listing = if history.is_first && scanner.previous.is_none() {
        Box::pin(scanner.describe_by_sample(listing)).await?
    } else {
        let is_partial = false;
        scanner.describe_all(listing, is_partial, None).await?
    };
    Box::pin(scanner.complete_tables(scratch.path(), tables, &described_listing)).await?;
    let previous = scanner.previous;
    blocking(move || {
        let scan = scan_of_full_listing(&described_listing, previous.as_ref(), &history, &blocks)?;
        drop(scratch);
        Ok(Scanned::Complete(scan))
    })
    .await
}

/// Returns the totals of a listing if any object lacks its metadata, and otherwise `None`. An object that was listed
/// with its metadata has a revision as its tag.
fn totals_if_metadata_is_missing(listed: &Listing) -> Result<Option<Totals>, TransferError> {
    let mut rows = Rows::of(listed);
    while let Some(row) = rows.next()? {
        if !row.entry.is_directory() && !row.tag.is_revision() {
            return listed.sums().map(Some);
        }
    }
    Ok(None)
}

/// Builds a scan's result, stores its report, and keeps the listing for the next scan.
///
/// The listing is kept under the name of its generation and under each manifest root of its version, with and without
/// digests. The caller sets `has_rewrites`.
///
/// `current` is the root of the dataset's current version, if the sources still match it. That manifest has all
/// digests, and so becomes the result. `carried` has the digests that unchanged files keep from an earlier version.
fn finish(
    listing: &Listing,
    history: &ScanHistory,
    (manifests @ Manifests { root, listed }, totals): (Manifests, Totals),
    current: Option<Root>,
    carried: Option<Digests>,
    blocks: &BlockStore,
) -> Result<Scan, TransferError> {
    let skipped = listing.store_report(blocks)?;
    let carried = carried.filter(|carried| carried.root != root);
    if let Some(kept) = &history.listing {
        listing.forget_changes()?;
        let roots = [root, listed].into_iter().chain(current).chain(carried.map(|carried| carried.root));
        let names: Vec<_> = roots.map(|root| root.to_string()).chain([generation_name(history.generation)]).collect();
        listing.keep(kept, &names, manifests)?;
    }
    let digested = current.is_some();
    let listed_root = (listed != root).then_some(listed);
    Ok(Scan { root: current.unwrap_or(root), totals, digested, listed_root, carried, has_rewrites: false, skipped })
}

/// Completes a scan from a full listing whose entries have all their metadata. `previous` is the last scan's listing.
fn scan_of_full_listing(
    listing: &Listing,
    previous: Option<&Listing>,
    history: &ScanHistory,
    blocks: &BlockStore,
) -> Result<Scan, TransferError> {
    // Build the manifest, and note whether any file has a digest that differs from the previous scan.
    let mut previous_rows = previous.map(Rows::of);
    let mut has_digests = false;
    let mut has_rewrites = false;
    let built = listing.build(blocks, |row| {
        if row.entry.digest().is_some() {
            has_digests = true;
            let previous_row = previous_rows.as_mut().and_then(|rows| rows.seek(&row.path).ok()?);
            has_rewrites |= previous_row.is_none_or(|previous_row| previous_row.entry.digest() != row.entry.digest());
        }
        Ok(row.entry)
    })?;
    // A listing has no digests, so a second manifest without them is built to compare listings with.
    let listed_root = has_digests.then(|| listing.build(blocks, |row| Ok(row.entry.without_digest())));
    let manifests = Manifests { root: built.root, listed: listed_root.transpose()?.unwrap_or(built).root };
    // If only the known digests differ, the sources still hold the current version, and no new one is made.
    let current_root = history.current.filter(|current_root| has_same_files(*current_root, built.root, blocks));
    // For a new version, carry over the digests of unchanged files. If they already describe this very listing,
    // they are reused as they are.
    let carry_digests = |known_digests: Digests| {
        let last_manifests = previous.and_then(|kept| kept.kept_as(&known_digests.root.to_string()));
        if last_manifests == Some(manifests) {
            return Ok(known_digests);
        }
        let carrier = Carrier { known: known_digests, listing, blocks };
        carrier.after_full_scan(previous, history.copied.as_ref())
    };
    let carried_digests = history.digests_of_sources(previous).filter(|_| current_root.is_none()).map(carry_digests);
    let scan = finish(listing, history, (manifests, built.totals), current_root, carried_digests.transpose()?, blocks)?;
    Ok(Scan { has_rewrites, ..scan })
}

/// Completes a scan from a kept listing that has been brought up to date. `old_manifests` are the manifests that the
/// listing was kept with.
fn patched(
    listing: &Listing,
    old_manifests: Manifests,
    history: &ScanHistory,
    blocks: &BlockStore,
) -> Result<Scan, TransferError> {
    // Turn the listing's changed paths into sorted edits. There are none (`None`) if too many paths have changed.
    let edit = |path| listing.get(&path).map(|row| (path, row.map(|row| row.entry)));
    let mut paths = listing.changed(MAX_CHANGES)?;
    paths.iter_mut().for_each(|paths| paths.sort());
    let edits: Option<Vec<Edit>> = paths.map(|paths| paths.into_iter().map(edit).collect()).transpose()?;
    // Patches the manifest `base` with the edits, or else builds it from the whole listing. `view` maps each entry.
    let build = |base, view: fn(&Entry) -> Entry| {
        let viewed = |(path, entry): &Edit| (path.clone(), entry.as_ref().map(view));
        let built = edits.as_ref().and_then(|edits| blocks.patch(base, &Vec::from_iter(edits.iter().map(viewed))));
        built.map_or_else(|| listing.build(blocks, |row| Ok(view(&row.entry))), Ok)
    };
    let built = build(old_manifests.root, Entry::clone)?;
    let listed_root = build(old_manifests.listed, Entry::without_digest)?.root;
    // Check whether the sources still hold the current version. The cheap tests come first: a manifest with digests
    // shares no block with one without, so comparing them reads both in full.
    let current_root = history.current.filter(|current_root| {
        let is_in_current = |(path, entry): &Edit| {
            let item_in_current = lookup(*current_root, path, &blocks.getter()).ok().flatten();
            item_in_current.map(|item| item.entry().without_digest()) == entry.as_ref().map(Entry::without_digest)
        };
        (built.root == old_manifests.root && listing.kept_as(&current_root.to_string()).is_some())
            || (edits.iter().flatten().take(PAGE).all(is_in_current)
                && has_same_files(*current_root, built.root, blocks))
    });
    let manifests = Manifests { root: built.root, listed: listed_root };
    // For a new version, carry over the digests of unchanged files.
    let known_digests = history.digests_of_sources(Some(listing)).filter(|_| current_root.is_none());
    let carried_digests = known_digests.map(|known_digests| {
        Carrier { known: known_digests, listing, blocks }.after_partial_scan(manifests, built.totals)
    });
    finish(listing, history, (manifests, built.totals), current_root, carried_digests.transpose()?, blocks)
}

impl Scanner<'_> {
    /// Scans only the prefixes that were reported as changed, and patches the kept listing and its manifests. Returns
    /// `None` if the sources must be listed in full.
    async fn changes(
        &self,
        scratch: &Path,
        history: &ScanHistory,
        blocks: &BlockStore,
    ) -> Result<Option<Scan>, TransferError> {
        let (Some(kept_listing), Some((root, prefixes))) = (self.previous.clone(), &history.changes) else {
            return Ok(None);
        };
        let Some(old_manifests) = kept_listing.kept_as(&root.to_string()) else { return Ok(None) };
        let Some((prefixes, fresh_listing)) = Box::pin(self.list_changes(scratch, &kept_listing, prefixes)).await?
        else {
            return Ok(None);
        };
        let tables = Tables::present_in(&fresh_listing)?;
        let is_partial = true;
        let fresh_listing = self.describe_all(fresh_listing, is_partial, None).await?;
        Box::pin(self.complete_tables(scratch, tables, &fresh_listing)).await?;
        let mounts = self.mounts.to_vec();
        let history = history.clone();
        let blocks = blocks.clone();
        blocking(move || {
            // Find out whether any file has a digest that differs from the kept listing.
            let mut rows = Rows::of(&fresh_listing);
            let mut has_rewrites = false;
            while let Some(row) = rows.next()? {
                let digest = row.entry.digest();
                has_rewrites |= digest.is_some()
                    && kept_listing.get(&row.path)?.is_none_or(|kept_row| kept_row.entry.digest() != digest);
            }
            // The listing gets a scratch directory of its own, because the scan's directory is removed if the scan is
            // stopped.
            let scratch = blocks.scratch()?;
            let listing = kept_listing.take(&scratch.path().join("patched"))?;
            if !listing.replace_prefixes(&prefixes, &fresh_listing, &mounts)? {
                // Put the listing back without names: the full scan can reuse its rows, but no scan will patch it.
                return listing.keep(kept_listing.file(), &[], old_manifests).map(|()| None);
            }
            Ok(Some(Scan { has_rewrites, ..patched(&listing, old_manifests, &history, &blocks)? }))
        })
        .await
    }

    /// Lists the prefixes that were reported as changed. Returns the listed prefixes with their listing, or `None` if a
    /// full listing is needed.
    ///
    /// Where a commit has changed, the whole table is listed, because its data files may be reported only later.
    async fn list_changes(
        &self,
        scratch: &Path,
        kept_listing: &Listing,
        reported_prefixes: &[String],
    ) -> Result<Option<(Vec<String>, Listing)>, TransferError> {
        let list = async |name: &str, prefixes: Vec<String>| match kept_listing
            .list_prefixes(&scratch.join(name), self.mounts, &prefixes)
            .await
        {
            Err(error) if error.is_transient() => Err(error),
            // Any other error falls back to a full listing, because a policy may allow listing only the source's own
            // prefix.
            listed => Ok(listed.ok().flatten().map(|fresh_listing| (prefixes, fresh_listing))),
        };
        let Some((prefixes, fresh_listing)) = list("changed", disjoint(reported_prefixes, self.mounts)).await? else {
            return Ok(None);
        };
        let tables = Tables::present_in(&fresh_listing)?.outermost_versioned();
        if tables.is_empty() {
            return Ok(Some((prefixes, fresh_listing)));
        }
        let table_prefixes =
            tables.iter().map(|table| if table.is_root() { String::new() } else { format!("{table}{EXACT}") });
        list("tables", disjoint(&prefixes.into_iter().chain(table_prefixes).collect::<Vec<_>>(), self.mounts)).await
    }

    /// Like [`Self::describe_all`] for a full listing, but looks up only a sample of a large bucket if no object in
    /// that sample has metadata, and no sync has claimed a part of it.
    async fn describe_by_sample(&self, listed: Listing) -> Result<Listing, TransferError> {
        let is_partial = false;
        let is_sampled: Vec<_> =
            self.mounts.iter().map(|mount| needs_lookups(mount) && mount.backend.as_bucket().is_some()).collect();
        let counted = listed.clone();
        if !is_sampled.contains(&true) || blocking(move || counted.sums()).await?.files < MIN_FILES {
            return Box::pin(self.describe_all(listed, is_partial, None)).await;
        }
        let mut sample = Sample::new(is_sampled);
        let sampled = Box::pin(self.describe_all(listed.clone(), is_partial, Some(&mut sample))).await?;
        let (before, after) = (listed.clone(), sampled.clone());
        if !sample.has_assumed {
            return Ok(sampled);
        }
        if !blocking(move || sample.is_refuted(&before, &after)).await? && !Box::pin(self.may_overlap_a_copy()).await? {
            return Ok(sampled);
        }
        // Continue as the next scan would, which looks up the assumed rows and keeps the others.
        let next_scanner = Scanner {
            mounts: self.mounts,
            previous: Some(sampled),
            lookups: self.lookups.clone(),
            reads: Semaphore::new(CONCURRENT_READS),
            copied: self.copied.clone(),
        };
        Box::pin(next_scanner.describe_all(listed, is_partial, None)).await
    }

    /// Whether a sync may have written among the objects of a bucket whose listing lacks the metadata.
    async fn may_overlap_a_copy(&self) -> Result<bool, TransferError> {
        for mount in self.mounts {
            if needs_lookups(mount)
                && let Some(objects) = Objects::behind(&*mount.backend)
                && objects.may_overlap_a_copy().await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns a new listing in which the entries of `listed` have their full metadata, and revisions as their tags.
    ///
    /// `is_partial` says that `listed` covers only a part of the sources, so its paths are looked up in the previous
    /// listing one by one. With a `sample`, the metadata of the new objects outside it is assumed.
    async fn describe_all(
        &self,
        listed: Listing,
        is_partial: bool,
        mut sample: Option<&mut Sample>,
    ) -> Result<Listing, TransferError> {
        self.lookups.prepare(0);
        let details: Vec<_> =
            self.mounts.iter().map(|mount| (mount.backend.source_detail(), needs_lookups(mount))).collect();
        let details: Arc<[_]> = details.into();
        let extension = if sample.is_some() { "sampled" } else { "described" };
        let described = Listing::create(&listed.file().with_extension(extension))?;
        let mut next_cursor = None;
        let mut to_look_up = Vec::new();
        loop {
            let listing = listed.clone();
            let previous = self.previous.clone();
            let details = details.clone();
            let output = described.clone();
            let cursor = next_cursor.take();
            let sync_records = self.copied.clone();
            // Write the rows of the next page that need no request, and collect the others.
            let page = blocking(move || {
                let page = listing.page(cursor.as_ref())?;
                let mut complete_rows = Vec::new();
                let mut incomplete_rows = Vec::new();
                let Some(last_path) = page.last().map(|row| row.path.clone()) else { return Ok(None) };
                let mut previous_rows = previous.as_ref().map(|previous| Rows::after(previous, cursor));
                for mut row in page {
                    // An unreadable previous listing is ignored, which only costs more requests.
                    let previous_row = match (&previous, &sync_records) {
                        (Some(previous), _) if is_partial => previous.get(&row.path).ok().flatten(),
                        (None, Some(sync_records)) if !row.entry.is_directory() => sync_records.before_change(&row)?,
                        _ => previous_rows.as_mut().and_then(|rows| rows.seek(&row.path).ok()?),
                    };
                    let (detail, needs_lookup) = details[row.mount];
                    let is_new =
                        previous_row.as_ref().is_none_or(|previous_row| previous_row.tag != row.revision(detail));
                    // A sync's record of a new or changed object can supply its metadata without a request.
                    if let Some(sync_records) = &sync_records
                        && needs_lookup
                        && is_new
                        && !is_described(&row)
                    {
                        sync_records.describe(&mut row)?;
                    }
                    match without_request(detail, needs_lookup, row, previous_row) {
                        Ok(row) => complete_rows.push(row),
                        Err(pair) => incomplete_rows.push(pair),
                    }
                }
                output.put(&complete_rows).map(|()| Some((last_path, incomplete_rows)))
            });
            let Some((last_path, incomplete_rows)) = page.await? else { break };
            next_cursor = Some(last_path);
            let mut assumed_rows = Vec::new();
            for pair in incomplete_rows {
                match sample.as_mut().filter(|_| pair.1.is_none()).and_then(|sample| sample.assume(&pair.0)) {
                    Some(row) => assumed_rows.push(row),
                    None => to_look_up.push(*pair),
                }
            }
            if !assumed_rows.is_empty() {
                let described = described.clone();
                blocking(move || described.put(&assumed_rows)).await?;
            }
            // A few lookups in each page would cost a round trip for each page, so they are gathered.
            if to_look_up.len() >= PAGE {
                Box::pin(self.describe_into(&described, &listed, std::mem::take(&mut to_look_up))).await?;
            }
        }
        Box::pin(self.describe_into(&described, &listed, to_look_up)).await?;
        blocking(move || described.add_report_of(&listed).map(|()| described)).await
    }

    /// Requests the metadata of rows concurrently, and writes them to `described`.
    async fn describe_into(&self, described: &Listing, listed: &Listing, rows: Vec<Pair>) -> Result<(), TransferError> {
        if rows.is_empty() {
            return Ok(());
        }
        let lookups: Vec<_> = rows.into_iter().map(|pair| self.describe(listed, pair)).collect();
        let found: Vec<_> = stream::iter(lookups).buffer_unordered(PAGE).try_collect().await?;
        let rows: Vec<Listed> = found.into_iter().flatten().collect();
        let described = described.clone();
        blocking(move || described.put(&rows)).await
    }

    /// Completes the metadata of one listed entry. Returns `None` if it has vanished. An entry that has changed or
    /// cannot be read is returned with an empty tag.
    async fn describe(&self, listed: &Listing, (mut row, known): Pair) -> Result<Option<Listed>, TransferError> {
        let revision = row.revision(self.mounts[row.mount].backend.source_detail());
        match Box::pin(self.look_up(&mut row, known)).await {
            Ok(()) => return Ok(Some(Listed { tag: revision, ..row })),
            Err(TransferError::NotFound { .. }) => return Ok(None),
            Err(TransferError::Changed { .. }) => {}
            Err(error) => match error.unreadable_file() {
                Some(_) if listed.reported(&row.path)?.is_some_and(FileReason::is_failure) => {}
                Some(reason) => listed.report(&ReportedFile::new(&row.path, reason, chain(&error)))?,
                None => return Err(error),
            },
        }
        // The empty tag makes the next scan look this file up again.
        Ok(Some(Listed { tag: Tag(String::new()), ..row }))
    }

    /// Fetches the metadata that a row lacks, and its digest where that is needed to detect a change.
    ///
    /// `previous_row` is the row from the last scan. If the size, time and tag are the same, its digest is kept. If
    /// only the tag differs, the file is read for a new digest.
    async fn look_up(&self, row: &mut Listed, previous_row: Option<Listed>) -> Result<(), TransferError> {
        let mount = &self.mounts[row.mount];
        let backend = &*mount.backend;
        let path = mount.below(&row.path);
        if needs_lookups(mount) && is_described(row) {
            // The metadata is already there. Reduce the revision to the plain tag for the comparison below.
            row.tag = Tag(tag_in(&row.tag).to_owned());
        } else if needs_lookups(mount) {
            if !row.entry.is_directory() {
                let found = self.lookups.request(Step::Source, backend.stat(&path)).await?;
                row.entry = found.entry;
                row.tag = found.tag;
            } else if !row.tag.0.is_empty() {
                let mode = self.lookups.request(Step::Source, backend.directory_mode(&path)).await?;
                row.entry = Entry::Directory { mode: mode.unwrap_or(DIRECTORY_MODE) };
            }
        }
        if let (Entry::File(file), Some(Listed { entry: Entry::File(previous_file), tag, .. })) =
            (&mut row.entry, previous_row)
            && (file.size, file.mtime_ns) == (previous_file.size, previous_file.mtime_ns)
        {
            if tag_in(&tag) == row.tag.0 {
                file.digest = previous_file.digest;
            } else if file.mode == previous_file.mode || previous_file.digest.is_some() {
                // A file with a new mode and no earlier digest is not read. The mode explains its new change time, so
                // `chmod -R` does not cause the dataset to be read.
                let _reading = self.reads.acquire().await;
                file.digest = Some(read_digest(backend, &path, &row.tag, file.size).await?);
            }
        }
        Ok(())
    }
}

/// Whether a scan must request the metadata of each object of a mount, because listings lack it.
fn needs_lookups(mount: &OpenMount) -> bool {
    mount.backend.source_detail() == Detail::Tags && !mount.backend.capabilities().has_listed_metadata
}

/// Whether a row is a file that already has its metadata. Such a row has a revision (a tag with a time) as its tag.
fn is_described(row: &Listed) -> bool {
    matches!(row.entry, Entry::File(_)) && row.tag.is_revision()
}

/// Completes a row without a request, if it is unchanged since the last scan (`known`), or is new and fully described
/// by the listing.
///
/// `Err` is not a failure: it returns both rows for a lookup.
fn without_request(
    detail: Detail,
    needs_lookup: bool,
    row: Listed,
    known: Option<Listed>,
) -> Result<Listed, Box<Pair>> {
    let revision = row.revision(detail);
    match known {
        Some(known)
            if known.tag == revision
                && !revision.0.is_empty()
                && (needs_lookup || known.entry.without_digest() == row.entry) =>
        {
            Ok(Listed { mount: row.mount, ..known })
        }
        None if !needs_lookup || is_described(&row) => Ok(Listed { tag: revision, ..row }),
        known => Err(Box::new((row, known))),
    }
}

/// Whether two versions differ only in which digests they know.
fn has_same_files(one: Root, other: Root, blocks: &BlockStore) -> bool {
    let compared = diff(one, other, &blocks.getter(), &mut |difference| match difference.ignoring_unknown_digests() {
        Some(_) => ControlFlow::Break(()),
        None => ControlFlow::Continue(()),
    });
    compared == Ok(ControlFlow::Continue(()))
}
