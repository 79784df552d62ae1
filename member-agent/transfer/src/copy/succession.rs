//! Lets a sync between locations continue the copy that another dataset or fleet has made at its target.
//!
//! The files of the earlier copy are entered into the job's journal. They come from another job of this agent, from the
//! record that each pass publishes beside the claim, or else from the manifest in the copy's description.
//!
//! Invariants: nothing is inherited unless the claim lets the pass write; an inherited file is removed only while it
//! has the recorded tag or digest; an earlier job loses its files only to a pass that has passed the gate and its
//! limits.

use fluvial_base::copies::claim::Claim;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::read::walk;
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::Tag;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::error::TransferError;

use super::job::CopyJob;
use crate::gate::Gate;
use crate::gate::claims::{Records, journal_key};
use crate::inspect::inventory::check_manifests;
use crate::records::blocks::BlockStore;
use crate::records::description;
use crate::records::journal::earlier_syncs::Mirror;
use crate::records::journal::{Done, DoneFile, Journal, Stage};
use crate::records::listing::PAGE;

/// What one pass inherits from the earlier copies at its target, and publishes for later ones.
pub(super) struct Succession {
    records: Records,
    journal: Journal,
    target: Location,
    own: Mirror,
    /// The jobs of this agent whose files the pass inherits.
    earlier_jobs: Vec<Mirror>,
    /// The sources whose published lists of files the pass inherits, the most recent last.
    earlier_sources: Vec<String>,
    /// The claim of an earlier copy. If that copy has published no list of files, they are read from the manifest in
    /// its description.
    described: Option<Claim>,
}

impl Succession {
    /// Checks that the target's claim (its record of ownership) allows this sync. Then finds the earlier copies whose
    /// files the sync inherits.
    ///
    /// Returns `None` unless the job is a sync between locations, which are folders or URIs.
    pub(super) async fn find(job: &CopyJob, gate: &Gate, journal: &Journal) -> Result<Option<Self>, TransferError> {
        let Some(records) = gate.of_location() else { return Ok(None) };
        let token = &records.token;
        let claim_at_target = records.check(&job.target).await?;
        let is_new_job = !journal.has_started(&job.id)?;
        let mut earlier_jobs = journal.mirrors_at(&journal_key(&job.target))?;
        let mut own_mirror = Mirror {
            job: job.id.clone(),
            copy: token.claim.copy.clone(),
            source: token.claim.source.clone(),
            is_published: true,
        };
        // The Storage's record of the job's files is current only if the journal says so and the claim still names the
        // source.
        own_mirror.is_published = earlier_jobs.contains(&own_mirror)
            && claim_at_target.as_ref().is_some_and(|claim_at_target| token.has_source_in(claim_at_target));

        // Choose the jobs of this agent to inherit from.
        let is_same_copy = |mirror: &Mirror| {
            mirror.copy == own_mirror.copy || (token.claim.is_plain() && mirror.source == own_mirror.source)
        };
        // Whether the pass inherits the files of every source that has written here, rather than only those of its own.
        // Without a claim, that needs a take-over, or a source that was itself fetched from this target.
        let inherits_all_sources = match &claim_at_target {
            Some(stored_claim) => token.replaces(stored_claim),
            None if token.claim.is_upload => false,
            None => {
                token.take_over
                    || (token.location.is_some_and(|location| location.fetched_time.is_some())
                        && !earlier_jobs.iter().any(is_same_copy))
            }
        };
        // After a take-over, the job's rows in the journal still describe the source that it had before.
        let former_source =
            earlier_jobs.iter().find(|earlier| earlier.job == job.id).map(|earlier| earlier.source.clone());
        earlier_jobs.retain(|earlier| earlier.job != job.id && (inherits_all_sources || is_same_copy(earlier)));

        // Choose the sources named in the claim whose files must be read from the Storage.
        let mut earlier_sources = Vec::new();
        let mut described_claim = None;
        if let Some(stored_claim) = claim_at_target {
            // The journal's records of a source are current unless another fleet has written here since, so the
            // Storage's record of such a source need not be read.
            let is_in_journal = |source: &String| {
                let is_own = *source == own_mirror.source || former_source.as_ref() == Some(source);
                stored_claim.fleet == token.claim.fleet
                    && ((is_own && !is_new_job) || earlier_jobs.iter().any(|earlier| earlier.source == *source))
            };
            let is_inherited = |source: &String| {
                (inherits_all_sources || (token.claim.is_plain() && *source == own_mirror.source))
                    && !is_in_journal(source)
            };
            earlier_sources.extend(stored_claim.sources().filter(|source| is_inherited(source)).cloned());
            // The claim lists the most recent source first, but its files must be entered last to take priority.
            earlier_sources.reverse();
            described_claim =
                (!token.is_own(&stored_claim) && is_inherited(&stored_claim.source)).then_some(stored_claim);
        }
        Ok(Some(Self {
            records: records.clone(),
            journal: journal.clone(),
            target: job.target.clone(),
            own: own_mirror,
            earlier_jobs,
            earlier_sources,
            described: described_claim,
        }))
    }

    /// Runs a call on the journal on a blocking thread, because it may take long in a large journal.
    async fn in_journal(
        &self,
        job: &str,
        call: impl FnOnce(&Journal, &str) -> Result<(), TransferError> + Send + 'static,
    ) -> Result<(), TransferError> {
        let journal = self.journal.clone();
        let job = job.to_owned();
        blocking(move || call(&journal, &job)).await
    }

    /// Deletes all records of `job` from the journal.
    async fn forget(&self, job: &str) -> Result<(), TransferError> {
        self.in_journal(job, |journal, job| journal.forget(job, false)).await
    }

    /// Copies the journal's records of files from the job `from` to the job `to`. `source` is the source that those
    /// files were copied from.
    async fn copy_files(&self, from: &str, to: &str, source: &str) -> Result<(), TransferError> {
        let from = from.to_owned();
        let is_same_source = !source.is_empty() && source == self.own.source;
        self.in_journal(to, move |journal, to| journal.copy_files(&from, to, is_same_source)).await
    }

    /// Whether the pass has any earlier copy whose files it takes over.
    pub(super) fn inherits(&self) -> bool {
        !self.earlier_jobs.is_empty() || !self.earlier_sources.is_empty() || self.described.is_some()
    }

    /// Enters the files of the earlier copies into the job's journal. A dry run uses a temporary job for that, by
    /// changing `job.id`, so that the real job's records stay untouched.
    pub(super) async fn inherit(&self, job: &mut CopyJob, blocks: &BlockStore) -> Result<(), TransferError> {
        if !self.journal.has_started(&job.id)? {
            // An earlier pass may have inherited files, and then stopped before it wrote anything.
            self.forget(&job.id).await?;
        }
        if !self.inherits() {
            return Ok(());
        }
        if job.dry_run {
            job.id = self.job_of_plan();
            self.forget(&job.id).await?;
            self.copy_files(&self.own.job, &job.id, &self.own.source).await?;
        }
        // The inherited files make the listings kept from the last pass out of date. The stage `Updating` prevents
        // their reuse.
        self.journal.set_stage(&job.id, &Stage::Updating)?;
        for earlier_job in &self.earlier_jobs {
            self.copy_files(&earlier_job.job, &job.id, &earlier_job.source).await?;
        }
        // Prefer the published lists of files. The description is read only if its source has no such list.
        let mut described_claim = self.described.as_ref();
        for source in &self.earlier_sources {
            if unless_damaged(self.inherit_published(&job.id, source).await)? {
                described_claim.take_if(|claim| claim.source == *source);
            }
        }
        match described_claim {
            Some(claim) => unless_damaged(self.inherit_described(&job.id, claim, blocks).await),
            None => Ok(()),
        }
    }

    /// Returns the id of the temporary job into which a dry run inherits files.
    fn job_of_plan(&self) -> String {
        format!("plan {}", self.own.job)
    }

    /// The location in the Storage at which the list of the files that came from `source` is published.
    fn record_of(&self, source: &str) -> Location {
        description::files_of(&self.records.storage, &self.records.token.claim.path, source)
    }

    /// Enters the files that are published for `source` into the job's journal, and returns whether there is such a
    /// record. They are read into a scratch job first, so a damaged record adds nothing.
    async fn inherit_published(&self, job: &str, source: &str) -> Result<bool, TransferError> {
        let scratch = format!("inherited {job}");
        self.forget(&scratch).await?;
        let read_result = self.journal.read_published(&scratch, &self.record_of(source)).await;
        if read_result.is_ok() {
            self.copy_files(&scratch, job, source).await?;
        }
        self.forget(&scratch).await.and(read_result)
    }

    /// Enters into the journal the files of the manifest in an earlier copy's newest description, which is stored in
    /// the Storage.
    ///
    /// The records get no tags, so each file is read before it is trusted or removed.
    async fn inherit_described(&self, job: &str, claim: &Claim, blocks: &BlockStore) -> Result<(), TransferError> {
        let storage = &self.records.storage;
        let Some(series) = description::newest(storage, claim, &claim.owner()).await? else { return Ok(()) };
        let scratch = blocks.scratch()?;
        let store = BlockStore::open(scratch.path())?;
        let text = description::read(storage, &description::key(&claim.path), &series, &store).await?.text;
        let description_json: serde_json::Value = serde_json::from_str(&text.unwrap_or_default()).unwrap_or_default();
        let root = description_json["copy"]["root"].as_str().and_then(|root| root.parse::<Root>().ok());
        let root = root.ok_or_else(|| TransferError::Build { why: "the description is damaged".to_owned() })?;
        self.in_journal(job, move |journal, job| {
            check_manifests(&[root], &store).map_err(|why| TransferError::Build { why })?;
            let mut page = Vec::new();
            for entry in walk(root, store.getter()) {
                let (path, entry) =
                    entry.map_err(|source| TransferError::Manifest { op: "read a description", source })?;
                if journal.done_file(job, &path)?.is_none_or(|done| done.entry != entry) {
                    page.push(Done::File(DoneFile {
                        path,
                        entry,
                        source_tag: Tag(String::new()),
                        target_tag: Tag(String::new()),
                    }));
                }
                if page.len() == PAGE {
                    journal.record(job, &std::mem::take(&mut page))?;
                }
            }
            journal.record(job, &page)
        })
        .await
    }

    /// Makes this job the only owner of the inherited files by forgetting the earlier jobs. Call it before the pass
    /// writes.
    ///
    /// If the pass `changes_files`, the published list of files is marked as out of date.
    pub(super) async fn confirm(&mut self, changes_files: bool) -> Result<(), TransferError> {
        if !self.journal.has_started(&self.own.job)? {
            self.journal.start(&self.own.job, &self.target.redacted(), None)?;
        }
        for earlier in &self.earlier_jobs {
            self.forget(&earlier.job).await?;
        }
        self.own.is_published &= !changes_files && self.earlier_jobs.is_empty();
        if self.own.is_published { Ok(()) } else { self.journal.record_mirror(&journal_key(&self.target), &self.own) }
    }

    /// Stores the list of the job's files in the Storage, unless it is current. A permanent error is only logged.
    ///
    /// This is part of the pass, because a CI job may discard its fleet as soon as the pass has ended.
    pub(super) async fn publish(&mut self) -> Result<(), TransferError> {
        if self.own.is_published || self.own.source.is_empty() || self.records.directory().is_none() {
            return Ok(());
        }
        match self.journal.publish(&self.own.job, &self.record_of(&self.own.source)).await {
            Ok(()) => self.own.is_published = true,
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => tracing::warn!(
                error = &error as &dyn std::error::Error,
                "the Storage does not take the record of a copy's files"
            ),
        }
        self.journal.record_mirror(&journal_key(&self.target), &self.own)
    }

    /// Drops what a dry run has inherited.
    pub(super) async fn end_plan(&self) -> Result<(), TransferError> {
        self.forget(&self.job_of_plan()).await
    }
}

/// Logs a permanent error from reading an earlier copy's list of files, and returns the default value instead. Those
/// files then count as other people's, and stay.
fn unless_damaged<T: Default>(read: Result<T, TransferError>) -> Result<T, TransferError> {
    match read {
        Err(error) if !error.is_transient() => {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot read which files the earlier copy had");
            Ok(T::default())
        }
        read => read,
    }
}
