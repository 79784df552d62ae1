//! The pass's side of transfers on other [`nodes`](crate::copy::nodes): offers them files and parts, and journals their
//! answers.
//!
//! A task that a node declines or fails is done on this machine, so that errors and changing files are handled in one
//! place.
//!
//! Invariant: nodes write only files that the target lacks, and all writes of a pass to such a path have the same
//! contents. A late write by a node that has stopped answering therefore destroys nothing.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::transfer::Payload;
use fluvial_base::manifest::Entry;
use fluvial_stores::backend::{Detail, Tag, raw_keys};
use fluvial_stores::error::TransferError;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::reuse::Candidates;
use super::writer::Writer;
use crate::copy::job::Verify;
use crate::copy::nodes::{
    Cluster, CopiedFile, FileTask, Lease, Outcome, PartTask, Pool, Sessions, Settings, SourceFile, Task, machines_for,
};
use crate::copy::state::pass::FileError;
use crate::flow::{Load, Step};
use crate::records::journal::{Done, DonePart};
use crate::records::listing::Listed;

/// How often the pass looks for new nodes, and how long it reserves work for the nodes that it invited at the start.
const INVITE_INTERVAL: Duration = Duration::from_secs(1);
/// The most files in progress. It bounds this machine's memory for files that other nodes are copying.
const MAX_OPEN_FILES: usize = 8192;
/// The pause before a task that a node did not finish is tried again, which lets that node's last requests arrive
/// first.
///
/// In a store where each write gets a new tag, a late write would otherwise fail the verification.
const SETTLE: Duration = Duration::from_secs(2);

/// Where a transfer takes place.
pub(crate) enum Offered<T> {
    /// A node has done the transfer.
    Done(T),
    /// This machine must do the transfer. If there is a lease, it must be held until the transfer ends.
    Here(Option<Lease>),
}

/// Describes a listed file for a task that is sent to a node.
fn source_file(row: &Listed) -> SourceFile {
    SourceFile { mount: row.mount, path: row.path.clone(), tag: row.tag.0.clone() }
}

impl Writer {
    /// Runs `write` with the help of the cluster's other nodes, if there are any. Once `work` yields the amount to
    /// copy, invites as many nodes as that amount can keep busy.
    pub(crate) async fn with_nodes<T>(&self, work: impl Future<Output = Payload>, write: impl Future<Output = T>) -> T {
        let Some(cluster) = self.cluster.clone() else { return write.await };
        let keep_nodes = async {
            let work = work.await;
            if machines_for(work) > 1 { self.keep_nodes(cluster, work).await } else { std::future::pending().await }
        };
        let written = tokio::select! {
            // `keep_nodes` is polled first. If the amount of work is known already, the pool then exists before the
            // first transfer.
            biased;
            never = Box::pin(keep_nodes) => match never {},
            written = write => written,
        };
        self.pass.meter.nodes(None);
        written
    }

    /// Creates the pool of machines, and keeps inviting the cluster's nodes to it, adding streams as machines join.
    /// Never returns; it stops inviting when the run shuts down.
    async fn keep_nodes(&self, cluster: Arc<dyn Cluster>, work: Payload) -> Infallible {
        let limits = self.pass.job.limits();
        let wanted_machines = machines_for(work);
        let pool = self.pool.get_or_init(|| Pool::new(cluster, work, limits));
        let settings = Settings {
            streams: limits.streams,
            most_streams: limits.most_streams,
            part_size: limits.part_size,
            reads_back: self.pass.job.verify == Verify::ReadBack,
            mean_bytes: work.bytes / work.requests.max(1),
        };
        let mut sessions = Sessions::new(
            pool.clone(),
            settings,
            self.pass.target.name(),
            self.pass.job.target.context.clone(),
            wanted_machines - 1,
        );
        pool.expect(wanted_machines.min(sessions.invite() + 1));
        let keep_inviting = async move {
            let mut counted_shares = 1;
            loop {
                // If the number of streams is fixed, it applies to all machines together and does not grow with their
                // number.
                let new_shares = if self.pass.flow.adapts { pool.shares().saturating_sub(counted_shares) } else { 0 };
                self.pass.streams.add_permits(new_shares * self.pass.flow.most_parts);
                counted_shares += new_shares;
                tokio::time::sleep(INVITE_INTERVAL).await;
                // Stop reserving work for invited nodes that have not joined by now.
                pool.expect(0);
                sessions.invite();
                self.pass.meter.nodes(u32::try_from(pool.machines()).ok().filter(|machines| *machines > 1));
            }
        };
        tokio::select! {
            never = keep_inviting => never,
            () = self.pass.buffered.ending() => std::future::pending().await,
        }
    }

    /// How many files may be in progress on all machines together.
    pub(crate) fn open_files(&self) -> usize {
        let shares = match self.pool.get() {
            Some(pool) if self.pass.flow.adapts => pool.shares(),
            _ => 1,
        };
        (self.pass.flow.open_files() * shares).min(MAX_OPEN_FILES)
    }

    /// Offers a task to the machines of the pool until a node has done it, or this machine must do it. A task that a
    /// node declines or fails is done here.
    ///
    /// A node's outcome comes with a token. Pausing the copy waits until that token is dropped, so that the outcome can
    /// be recorded first.
    async fn offer(
        &self,
        pool: &Arc<Pool>,
        load: Load,
        bytes: u64,
        task: Task,
    ) -> Offered<(Outcome, TaskTrackerToken)> {
        loop {
            let lease = self.pass.buffered.read(pool.lease(&self.pass.flow, load, bytes)).await;
            let Some(node) = &lease.node else { return Offered::Here(Some(lease)) };
            self.pass.buffered.read(pool.cluster.charge(bytes)).await;
            let pause_token = self.pass.buffered.hold();
            let outcome = node.ask(task.clone()).await;
            // After a failure or a lost connection, the node may still write the file.
            if let (Task::File(file), None | Some(Outcome::Failed(_))) = (&task, &outcome) {
                pool.doubt(&file.source.path);
            }
            match outcome {
                Some(success @ (Outcome::File(_) | Outcome::Part(..))) => return Offered::Done((success, pause_token)),
                Some(Outcome::Declined | Outcome::Failed(_)) => return Offered::Here(None),
                Some(Outcome::Returned) | None => {
                    drop((pause_token, lease));
                    tokio::time::sleep(SETTLE).await;
                }
            }
        }
    }

    /// Returns the pool of nodes, if other machines may copy this row. A table's commits are written only after the
    /// nodes have left, so that no late write can put one out of order.
    fn pool_for(&self, row: &Listed) -> Option<&Arc<Pool>> {
        let pool = self.pool.get()?;
        // Keys that are not valid paths stay on this machine too, because the backends of other nodes would take their
        // escaped paths literally.
        if self.pass.tables.commit(row).is_some() || raw_keys::is_raw(&row.path) {
            return None;
        }
        Some(pool)
    }

    /// Offers a single-part file to the other nodes, and records it as done if one copies it. A file stays on this
    /// machine if the target may already have its contents, or if they are in the spool.
    pub(crate) async fn offer_file(&self, row: &Listed, candidates: &Candidates) -> Result<Offered<()>, TransferError> {
        let needs_transfer = candidates.target_row.is_none()
            && candidates.old_name.is_none()
            && self.spool.leftover(row, 0, row.size()).is_none();
        let (Some(pool), Entry::File(listed_file)) = (self.pool_for(row), &row.entry) else {
            return Ok(Offered::Here(None));
        };
        if !needs_transfer {
            return Ok(Offered::Here(None));
        }
        let is_described = self.pass.detail(row) == Detail::Full;
        let task = Task::File(FileTask { source: source_file(row), listed: *listed_file, is_described });
        match Box::pin(self.offer(pool, Load::File, listed_file.size, task)).await {
            Offered::Done((Outcome::File(CopiedFile { file, target_tag, dropped }), _pause_token)) => {
                self.pass.meter.copied(listed_file.size);
                dropped.map_or(Ok(()), |what| self.pass.report(&row.path, FileReason::MetadataDropped, &what))?;
                self.done(row, Entry::File(file), Tag(target_tag)).await?;
                Ok(Offered::Done(()))
            }
            Offered::Done(_) => Ok(Offered::Here(None)),
            Offered::Here(lease) => Ok(Offered::Here(lease)),
        }
    }

    /// Offers one part of a file to the other nodes, and records it in the journal if one copies it. `Offered::Here`
    /// means that this machine must copy it.
    pub(crate) async fn offer_part(
        &self,
        row: &Listed,
        upload: &str,
        number: usize,
        offset: u64,
        length: u64,
    ) -> Result<Offered<DonePart>, TransferError> {
        let (Some(pool), Ok(number)) = (self.pool_for(row), u32::try_from(number)) else {
            return Ok(Offered::Here(None));
        };
        // Copy the part here if an earlier run saved it on this machine's disk, or if the target needs the parts in
        // order, which ties the upload to one connection.
        if self.spool.leftover(row, offset, length).is_some() || self.pass.target.part_limits().in_order {
            return Ok(Offered::Here(None));
        }
        let task = Task::Part(PartTask { source: source_file(row), upload: upload.to_owned(), number, offset, length });
        match Box::pin(self.offer(pool, Load::Part, length, task)).await {
            Offered::Done((Outcome::Part(value, receipt), _held)) => {
                self.pass.meter.copied(length);
                let part = DonePart { path: row.path.clone(), number, value, receipt };
                self.pass.flow.time(Step::Record, self.recorder.record(Done::Part(part.clone()))).await?;
                Ok(Offered::Done(part))
            }
            Offered::Done(_) => Ok(Offered::Here(None)),
            Offered::Here(lease) => Ok(Offered::Here(lease)),
        }
    }

    /// Turns a `Changed` error into a skip if a node may still write the file's listed version, after a failed or
    /// unanswered task. Other errors are returned unchanged.
    ///
    /// Otherwise the new version would be copied, and the node's late write could overwrite it.
    pub(crate) fn unless_in_doubt(&self, row: &Listed, error: FileError) -> FileError {
        let is_in_doubt = || self.pool.get().is_some_and(|pool| pool.is_in_doubt(&row.path));
        if matches!(error, FileError::Changed) && self.pass.job.source_root.is_none() && is_in_doubt() {
            let why = "it changed while a node that was lost may still have been writing it";
            return FileError::Skipped(FileReason::Changing, why.to_owned());
        }
        error
    }
}
