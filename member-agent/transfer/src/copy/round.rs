//! The rounds of a copy: list, clean up, copy, list again; then verify and commit.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use fluvial_base::manifest::{Entry, RelativePath, Root};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::directories;
use super::file::{MEMORY_UNIT, Previous, Shared, copy_entry, settle};
use super::job::{CopyContext, CopyJob, CopyReport};
use super::progress::{Meter, Phase};
use super::record::{Recorder, recorder};
use super::verify::{self, NAMED_PATHS};
use crate::backend::local::{LocalBackend, blocking};
use crate::backend::s3::S3Backend;
use crate::backend::{Detail, StorageBackend};
use crate::journal::{DoneFile, Journal, Stage};
use crate::listing::{Listed, Listing, OpenMount, Rows};
use crate::{Location, TransferError};

/// Maximum rounds before a copy fails because its source keeps changing.
const ROUNDS: usize = 3;
/// Small files under way for each stream: they wait for round trips and syncs, not for bandwidth. Memory permits bound
/// their bytes.
const FILES_PER_STREAM: usize = 4;

/// Where the listings of a job are, beside the journal.
pub(super) fn listing_file(journal: &Journal, job: &str, which: &str) -> PathBuf {
    let mut name = journal.file().as_os_str().to_owned();
    let hash = blake3::hash(job.as_bytes()).to_hex();
    name.push(format!(".{}-{which}", &hash[..16]));
    name.into()
}

/// Removes the listings of a job; they are recreated when needed.
pub(super) fn remove_listings(journal: &Journal, job: &str) {
    for which in ["source", "again", "target"] {
        // Best effort: missing or leftover files are harmless.
        let _ = std::fs::remove_file(listing_file(journal, job, which));
    }
}

pub(super) async fn run(
    job: CopyJob,
    ctx: CopyContext,
    sources: Vec<OpenMount>,
    target: Arc<dyn StorageBackend>,
    mut nothing_there: bool,
) -> Result<CopyReport, TransferError> {
    let meter = Arc::new(Meter::new(ctx.progress.clone(), ctx.clock.clone()));
    let round = Round { job, ctx, sources, target, meter };
    let mut changed = Vec::new();
    for _ in 0..ROUNDS {
        let listing = round.list_source().await?;
        changed = round.copy(&listing, std::mem::take(&mut nothing_there)).await?;
        if changed.is_empty() {
            let detail = round.target.verify_detail();
            let (since, at_target) = tokio::try_join!(round.changed_since(&listing), round.list_target(detail))?;
            changed = since;
            if changed.is_empty() {
                return round.finish(&listing, &at_target).await;
            }
        }
        tracing::info!(job = %round.job.id, paths = changed.len(), "source changed during the copy");
    }
    Err(TransferError::SourceChanged { paths: changed })
}

/// A copy's job, context and opened backends.
pub(super) struct Round {
    pub(super) job: CopyJob,
    pub(super) ctx: CopyContext,
    pub(super) sources: Vec<OpenMount>,
    pub(super) target: Arc<dyn StorageBackend>,
    pub(super) meter: Arc<Meter>,
}

impl Round {
    fn file(&self, which: &str) -> PathBuf {
        listing_file(&self.ctx.journal, &self.job.id, which)
    }

    async fn list_source(&self) -> Result<Listing, TransferError> {
        self.meter.phase(Phase::Listing);
        let full = self.sources.iter().all(|mount| mount.backend.source_detail() == Detail::Full);
        let detail = if full { Detail::Full } else { Detail::Tags };
        let listing = Listing::of(&self.file("source"), &self.sources, detail).await?;
        if let Some(root) = self.job.source_root {
            let (listing, blocks) = (listing.clone(), self.ctx.blocks.clone());
            blocking(move || {
                listing.apply_directory_modes(root, &blocks)?;
                verify::source_has_manifest(&listing, detail, root, &blocks)
            })
            .await?;
        } else if !full {
            directories::read_modes(&listing, &self.sources).await?;
        }
        Ok(listing)
    }

    /// Lists the target, treating a missing one as empty.
    pub(super) async fn list_target(&self, detail: Detail) -> Result<Listing, TransferError> {
        let file = self.file("target");
        let mount = OpenMount { path: RelativePath::root(), backend: self.target.clone() };
        match Listing::of(&file, &[mount], detail).await {
            Err(TransferError::NotFound { .. }) => blocking(move || Listing::create(&file)).await,
            result => result,
        }
    }

    async fn changed_since(&self, listing: &Listing) -> Result<Vec<RelativePath>, TransferError> {
        let again = Listing::of(&self.file("again"), &self.sources, Detail::Tags).await?;
        let listing = listing.clone();
        blocking(move || listing.changed(&again, NAMED_PATHS)).await
    }

    /// Copies all pending entries, and returns the files that changed since listing.
    async fn copy(&self, listing: &Listing, nothing_there: bool) -> Result<Vec<RelativePath>, TransferError> {
        self.meter.start(listing.sums()?);
        let at_target = if nothing_there {
            let file = self.file("target");
            blocking(move || Listing::create(&file)).await?
        } else {
            self.list_target(Detail::Tags).await?
        };
        self.clean(listing, &at_target).await?;
        directories::create_top(&self.sources, &self.target).await?;
        let (recorder, record) = recorder(self.job.id.clone(), self.ctx.journal.clone(), self.target.clone());
        let copy = self.copy_all(listing, at_target, recorder);
        let mut record = std::pin::pin!(record);
        let mut copy = std::pin::pin!(copy);
        // The recorder ends after the copy, which holds it, or earlier with the error that matters.
        tokio::select! {
            biased;
            recorded = &mut record => match recorded {
                Ok(()) => copy.await,
                Err(error) => Err(error),
            },
            copied = &mut copy => {
                copied
            }
        }
    }

    /// Removes target entries that the source lacks, and aborts uploads of outdated versions.
    async fn clean(&self, listing: &Listing, at_target: &Listing) -> Result<(), TransferError> {
        for upload in self.ctx.journal.uploads(&self.job.id)? {
            let row = listing.get(&upload.path)?;
            if row.is_none_or(|row| row.tag != upload.source_tag) {
                self.target.abort(&upload.path, &upload.upload).await?;
                self.ctx.journal.forget_file(&self.job.id, &upload.path)?;
            }
        }
        let (listing, at_target) = (listing.clone(), at_target.clone());
        let (journal, job, is_shared) = (self.ctx.journal.clone(), self.job.id.clone(), self.job.shares_target);
        let mut extra = blocking(move || {
            let mut rows = Rows::of(&at_target);
            let mut extra = Vec::new();
            while let Some(row) = rows.next()? {
                let is_directory = row.entry.is_directory();
                let stays = match listing.get(&row.path)? {
                    Some(wanted) => wanted.entry.is_directory() == is_directory,
                    None if is_directory => listing.has_children(&row.path)?,
                    // Verification reports another writer's file.
                    None => is_shared && journal.done_file(&job, &row.path)?.is_none(),
                };
                if !stays {
                    extra.push(row.path);
                }
            }
            Ok(extra)
        })
        .await?;
        // Reverse order removes children before their directory.
        while let Some(path) = extra.pop() {
            self.target.remove(&path).await?;
            self.ctx.journal.forget_file(&self.job.id, &path)?;
        }
        Ok(())
    }

    /// The last complete copy of the job's series, where the target can copy from it.
    fn previous(&self) -> Result<Option<Previous>, TransferError> {
        let copies_inside = self.target.is::<S3Backend>() || self.target.is::<LocalBackend>();
        let Some(series) = self.job.series.as_ref().filter(|_| copies_inside) else { return Ok(None) };
        let Some((job, uri)) = self.ctx.journal.last_of(series)? else { return Ok(None) };
        Ok(Some(Previous { job, backend: Location { uri, ..self.job.target.clone() }.open()? }))
    }

    async fn copy_all(
        &self,
        listing: &Listing,
        at_target: Listing,
        recorder: Recorder,
    ) -> Result<Vec<RelativePath>, TransferError> {
        let memory = (self.job.streams as u64).saturating_mul(self.job.part_size);
        let memory = self.job.memory.map_or(memory, |max| memory.min(max.max(self.job.part_size)));
        let units = memory.div_ceil(MEMORY_UNIT);
        let units = u32::try_from(units).unwrap_or(u32::MAX).min(Semaphore::MAX_PERMITS.min(u32::MAX as usize) as u32);
        let shared = Arc::new(Shared {
            job: self.job.id.clone(),
            sources: self.sources.clone(),
            target: self.target.clone(),
            journal: self.ctx.journal.clone(),
            recorder,
            meter: self.meter.clone(),
            part_size: self.job.part_size,
            verify: self.job.verify,
            known: self.job.source_root.map(|root| (root, self.ctx.blocks.clone())),
            streams: Arc::new(Semaphore::new(self.job.streams)),
            memory: Arc::new(Semaphore::new(units as usize)),
            memory_units: units,
            previous: self.previous()?,
            at_target: Some(at_target),
            changed: Mutex::default(),
        });
        let mut set = JoinSet::new();
        let mut after = None;
        let mut empty = true;
        loop {
            let (page, next) = self.plan(listing, &shared, after).await?;
            empty &= page.is_empty() && next.is_none();
            for work in page {
                while set.len() >= self.job.streams * FILES_PER_STREAM {
                    if let Some(joined) = set.join_next().await {
                        settle(joined)?;
                    }
                }
                match work {
                    Work::Directory { path, mode, empty } => {
                        let create = directories::create(self.target.clone(), path, mode, empty);
                        // A marker object protects nothing, so files need not wait for it.
                        if self.target.is::<S3Backend>() {
                            set.spawn(create);
                        } else {
                            create.await?;
                        }
                    }
                    Work::Reuse { files, bytes } => self.meter.reused(files, bytes),
                    Work::Copy(row, earlier) => {
                        set.spawn(copy_entry(shared.clone(), *row, earlier));
                    }
                }
            }
            match next {
                Some(next) => after = Some(next),
                None => break,
            }
        }
        while let Some(joined) = set.join_next().await {
            settle(joined)?;
        }
        if empty {
            // So that a tree without entries exists too.
            self.target.make_directory(&RelativePath::root(), true).await?;
        }
        let mut changed = std::mem::take(&mut *shared.changed.lock().unwrap_or_else(PoisonError::into_inner));
        changed.sort();
        changed.truncate(NAMED_PATHS);
        Ok(changed)
    }

    /// Plans the work for one listing page, and returns the next page's cursor.
    async fn plan(
        &self,
        listing: &Listing,
        shared: &Arc<Shared>,
        after: Option<RelativePath>,
    ) -> Result<(Vec<Work>, Option<RelativePath>), TransferError> {
        let (listing, shared) = (listing.clone(), shared.clone());
        blocking(move || {
            let page = listing.page(after.as_ref())?;
            let next = page.last().map(|row| row.path.clone());
            let mut work = Vec::with_capacity(page.len());
            for row in page {
                if let Entry::Directory { mode } = row.entry {
                    let empty = !listing.has_children(&row.path)?;
                    work.push(Work::Directory { path: row.path, mode, empty });
                } else {
                    let earlier = shared.earlier(&row)?;
                    let full = shared.sources[row.mount].backend.source_detail() == Detail::Full;
                    match earlier.filter(|done| !full || verify::without_digest(&done.entry) == row.entry) {
                        Some(_) if full => {
                            let totals = row.entry.totals();
                            work.push(Work::Reuse { files: totals.files, bytes: totals.bytes });
                        }
                        earlier => work.push(Work::Copy(Box::new(row), earlier.map(Box::new))),
                    }
                }
            }
            Ok((work, next))
        })
        .await
    }

    /// Verifies the whole target and makes it visible.
    async fn finish(&self, listing: &Listing, at_target: &Listing) -> Result<CopyReport, TransferError> {
        self.meter.phase(Phase::Verifying);
        let (root, totals) = self.verify(listing, at_target).await?;
        self.meter.phase(Phase::Finishing);
        directories::restrict(listing, &*self.target).await?;
        let report = CopyReport {
            root,
            totals,
            bytes_copied: self.meter.copied.load(Ordering::Relaxed),
            bytes_server_side: self.meter.server_side.load(Ordering::Relaxed),
            bytes_unchanged: self.meter.unchanged.load(Ordering::Relaxed),
            bytes_reused: self.meter.reused.load(Ordering::Relaxed),
            parts_reused: self.meter.parts_reused.load(Ordering::Relaxed),
            server: Some(self.job.server()),
        };
        let json = serde_json::to_string(&report).map_err(|error| TransferError::Build { why: error.to_string() })?;
        self.ctx.journal.set_stage(&self.job.id, &Stage::Committing(json.clone()))?;
        self.target.commit().await?;
        self.ctx.journal.set_stage(&self.job.id, &Stage::Done(json))?;
        let (journal, job, series) = (self.ctx.journal.clone(), self.job.id.clone(), self.job.series.clone());
        blocking(move || {
            remove_listings(&journal, &job);
            journal.finish(&job, series.as_deref())
        })
        .await?;
        Ok(report)
    }

    async fn verify(
        &self,
        listing: &Listing,
        at_target: &Listing,
    ) -> Result<(Root, fluvial_base::manifest::Totals), TransferError> {
        let check = verify::Check {
            job: self.job.id.clone(),
            journal: self.ctx.journal.clone(),
            blocks: self.ctx.blocks.clone(),
            backend: self.target.name().to_owned(),
            detail: self.target.verify_detail(),
        };
        let (listing, at_target, root) = (listing.clone(), at_target.clone(), self.job.source_root);
        blocking(move || check.run(&listing, &at_target, root)).await
    }
}

enum Work {
    Directory {
        path: RelativePath,
        mode: u32,
        empty: bool,
    },
    Reuse {
        files: u64,
        bytes: u64,
    },
    /// Includes an earlier run's record if a source stat is needed to validate it.
    Copy(Box<Listed>, Option<Box<DoneFile>>),
}

impl Shared {
    /// What an earlier run recorded of this very version, if it is still at the target.
    fn earlier(&self, row: &Listed) -> Result<Option<DoneFile>, TransferError> {
        let Some(done) = self.journal.done_file(&self.job, &row.path)? else { return Ok(None) };
        let there = self.at_target.as_ref().map(|listing| listing.get(&row.path)).transpose()?.flatten();
        let still_there = there.is_some_and(|there| there.tag == done.target_tag);
        Ok((done.source_tag == row.tag && still_there).then_some(done))
    }
}
