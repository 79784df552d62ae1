//! What the streams of the write stage share, and how they record a finished file.

use std::sync::{Arc, OnceLock};

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::transfer::Changes;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::backend::{Tag, written_mode};
use fluvial_stores::error::TransferError;
use tokio::sync::{OnceCell, Semaphore};
use tokio_util::sync::CancellationToken;

use super::recorder::{Recorder, recorder};
use super::spool::Spool;
use crate::copy::job::Mode;
use crate::copy::nodes::{Cluster, Pool};
use crate::copy::state::pass::Pass;
use crate::copy::state::run::Run;
use crate::flow::Step;
use crate::records::journal::{Done, DoneFile, Outcome};
use crate::records::listing::Listed;

/// How many files of a pass may have a [`Delta`](super::delta::Delta) at the same time.
const DELTAS: usize = 16;

/// The state that the concurrent transfers of a pass share.
pub(crate) struct Writer {
    pub(crate) pass: Arc<Pass>,
    /// Set while files are written during the listing, before the plan exists. Cancelling it leaves all further files
    /// to the plan.
    pub(super) ahead: Option<CancellationToken>,
    /// Whether the target was empty when the pass began. If so, lookups in its listing and in the plan are skipped.
    pub(super) has_empty_target: bool,
    pub(super) recorder: Recorder,
    pub(super) spool: Spool,
    /// One permit for each file that is compared with its old version, or assembled from it.
    pub(super) deltas: Arc<Semaphore>,
    /// Whether the target has kept the tags of the first object that was written with tags.
    pub(super) shows_tags: OnceCell<bool>,
    pub(super) cluster: Option<Arc<dyn Cluster>>,
    /// The machines that share the transfers. It is set once the work turns out to be enough for several.
    pub(super) pool: OnceLock<Arc<Pool>>,
}

impl Writer {
    /// Runs `work` with a new writer. Meanwhile it commits the writer's records to the journal, and publishes the
    /// current bottleneck.
    ///
    /// `ahead` is set if the files are written during the listing.
    pub(crate) async fn run<T, F: Future<Output = Result<T, TransferError>>>(
        run: &Run,
        pass: &Arc<Pass>,
        ahead: Option<CancellationToken>,
        work: impl FnOnce(Arc<Self>) -> F,
    ) -> Result<T, TransferError> {
        let Pass { job, journal, target, flow, meter, .. } = &**pass;
        let synced = (!job.is_read_only()).then(|| target.clone());
        let (recorder, commits) =
            recorder(job.id.clone(), job.operation.clone(), journal.clone(), synced, flow.clone());
        let writer = Self {
            pass: pass.clone(),
            ahead,
            has_empty_target: !pass.at_target.has_more_than(0)?,
            recorder,
            spool: Spool::open(journal, &job.id, !run.has_only_local_sources()),
            deltas: Arc::new(Semaphore::new(DELTAS)),
            shows_tags: OnceCell::new(),
            cluster: run.ctx.cluster.clone(),
            pool: OnceLock::new(),
        };
        // An error of the recorder's loop is the cause of any other, so it takes priority.
        tokio::select! {
            biased;
            Err(error) = commits => Err(error),
            result = Box::pin(work(Arc::new(writer))) => result,
            never = flow.watch(|bottleneck| meter.limited_by(bottleneck)) => match never {},
        }
    }

    /// Runs a call that uses the listings or the journal on a blocking thread.
    pub(super) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        call: impl FnOnce(&Self) -> Result<T, TransferError> + Send + 'static,
    ) -> Result<T, TransferError> {
        let writer = self.clone();
        self.pass.blocking(move |_| call(&writer)).await
    }

    /// Returns the file or link that the target had at the row's path when the pass began, which the row will replace.
    pub(super) fn replaced_by(&self, row: &Listed) -> Result<Option<Listed>, TransferError> {
        if self.has_empty_target {
            return Ok(None);
        }
        Ok(self.pass.at_target.get(&row.path)?.filter(|target_row| !target_row.entry.is_directory()))
    }

    /// Records that `entry` was transferred to the target for a row. The caller must first report any attributes that
    /// the file has lost, so that the journal stores the loss with the file and later passes still report it.
    pub(super) async fn done(&self, row: &Listed, entry: Entry, target_tag: Tag) -> Result<(), TransferError> {
        let work = self.work_of_writing(row)?;
        self.done_by(work, row, entry, target_tag).await
    }

    /// Returns the counts for writing a row in full: its bytes, and one file that is added or changed.
    pub(super) fn work_of_writing(&self, row: &Listed) -> Result<Changes, TransferError> {
        let replaces = self.replaced_by(row)?.is_some() || self.pass.in_previous(&row.path)?.is_some();
        let bytes = row.entry.totals().bytes;
        Ok(Changes { added: u64::from(!replaces), changed: u64::from(replaces), bytes, ..Changes::default() })
    }

    /// Records an entry as done in the journal, and returns once that is durable. `work` counts how it got to the
    /// target, such as by a rename.
    pub(super) async fn done_by(
        &self,
        work: Changes,
        row: &Listed,
        entry: Entry,
        target_tag: Tag,
    ) -> Result<(), TransferError> {
        let file =
            DoneFile { path: row.path.clone(), entry, source_tag: row.revision(self.pass.detail(row)), target_tag };
        self.pass.flow.time(Step::Record, self.recorder.record(self.handled(file, work)?)).await?;
        self.pass.meter.file_done();
        Ok(())
    }

    /// Builds the journal's record of a finished file, with its `work` and any attributes that it has lost. Also
    /// reports a lost group and lost setuid and setgid bits, and names the change in the report.
    pub(super) fn handled(&self, file: DoneFile, work: Changes) -> Result<Done, TransferError> {
        let has_special_bits = matches!(file.entry, Entry::File(File { mode, .. }) if written_mode(mode) != mode);
        let drops_special_bits =
            self.pass.target.capabilities().has_directories() && !self.pass.job.options.keep_owners;
        // A file that the target had with this very mode and time is left as it is.
        let is_untouched = has_special_bits
            && work.compared > 0
            && self.pass.at_target.get(&file.path)?.is_some_and(|old| old.entry == file.entry.without_digest());
        if has_special_bits && drops_special_bits && !is_untouched && self.pass.job.mode != Mode::Check {
            self.pass.report(
                &file.path,
                FileReason::MetadataDropped,
                "its setuid or setgid bit is kept only with --keep-owners",
            )?;
        }
        self.pass.report_lost_group(&file.path)?;
        let change_counts =
            [(work.added, FileReason::Added), (work.changed, FileReason::Changed), (work.renamed, FileReason::Renamed)];
        if let Some((_, reason)) = change_counts.into_iter().find(|(files, _)| *files > 0 && !file.entry.is_directory())
        {
            self.pass.name_change(&file.path, reason, "")?;
        }
        let report_row = self.pass.listing.row_of(file.path.as_str())?;
        let loss = report_row.filter(|row| row.reason == FileReason::MetadataDropped).map(|row| row.message);
        // Lost attributes of an object are detected only when it is written, so an object that was merely compared
        // keeps its recorded loss. For a folder, every listing detects them anew.
        let keeps_loss = work.compared > 0 && self.pass.sources.iter().any(|mount| mount.backend.keeps_attributes());
        Ok(Done::Handled(file, Box::new(Outcome { work, loss, keeps_loss })))
    }
}
