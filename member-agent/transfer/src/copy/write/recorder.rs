//! Group commit: the streams' writes are made durable in batches, first at the target and then in the journal.
//!
//! A stream waits until its part, file or batch of local files is recorded, so a kill loses at most one of these per
//! stream.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::StorageBackend;
use fluvial_stores::backend::local::{blocking, file_of_upload};
use fluvial_stores::error::TransferError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::flow::Flow;
use crate::records::journal::{Done, Journal};

/// The capacity of the queue of records. It suffices for 256 streams with 8 open files each, since each file waits for
/// at most one record.
const QUEUE: usize = 2048;
/// How long a file's record waits for other records to share its commit. A commit costs as much processor time as
/// copying several small files.
const LINGER: Duration = Duration::from_millis(20);

/// Records that await their commit, and the sender that signals when they are durable.
type Waiting = (Vec<Done>, oneshot::Sender<()>);

/// Sends records to the loop that commits them to the journal.
#[derive(Clone)]
pub(crate) struct Recorder {
    sender: mpsc::Sender<Waiting>,
}

impl Recorder {
    /// Queues one record for the journal, and returns once it is durable. If the commit loop has failed, this call
    /// never succeeds, and the loop's error ends the copy.
    pub(crate) async fn record(&self, done: Done) -> Result<(), TransferError> {
        self.record_all(vec![done]).await
    }

    /// Queues records for the next commit, and returns once they are durable.
    pub(crate) async fn record_all(&self, done: Vec<Done>) -> Result<(), TransferError> {
        let (sender, receiver) = oneshot::channel();
        let ended = TransferError::Cancelled { op: "record progress" };
        if self.sender.send((done, sender)).await.is_err() {
            return Err(ended);
        }
        receiver.await.map_err(|_| ended)
    }
}

/// Returns a recorder and its commit loop, which must be polled alongside the recorder's users. The loop ends when all
/// recorders are dropped. `target` is `None` for a job that writes nothing.
pub(crate) fn recorder(
    job: String,
    operation: String,
    journal: Journal,
    target: Option<Arc<dyn StorageBackend>>,
    flow: Arc<Flow>,
) -> (Recorder, impl Future<Output = Result<(), TransferError>>) {
    let (sender, mut receiver) = mpsc::channel::<Waiting>(QUEUE);
    let commit_loop = async move {
        let mut batch = Vec::new();
        while receiver.recv_many(&mut batch, QUEUE).await > 0 {
            // Wait up to `LINGER` for more records, so that they share one commit.
            let deadline = Instant::now() + LINGER;
            // Parts are committed immediately, because a part blocks its stream while it waits.
            let is_part = |(records, _): &Waiting| matches!(records[..], [Done::Part(_)]);
            // Batches of local files finish so quickly that few are ever in flight, so `files_per_commit` is too low
            // for them. Wait for a minimum number of batches, so that they still share a commit.
            let min_batches =
                if batch.iter().any(|(records, _)| records.len() > 1) { flow.open_files() / 2 } else { 0 };
            while batch.len() < flow.files_per_commit().max(min_batches) && !batch.iter().any(is_part) {
                let Ok(1..) = timeout_at(deadline, receiver.recv_many(&mut batch, QUEUE)).await else { break };
            }

            // Sync the files at the target, then commit the records, and then wake their senders.
            let (records, waiters): (Vec<_>, Vec<_>) = std::mem::take(&mut batch).into_iter().unzip();
            let records: Vec<_> = records.into_iter().flatten().collect();
            if let Some(target) = &target {
                let files = written_files(&records, &**target, (&journal, &job))?;
                if !files.is_empty() {
                    target.sync(&files).await?;
                }
            }
            let journal = journal.clone();
            let job = job.clone();
            let operation = operation.clone();
            blocking(move || journal.record_for(&job, &operation, &records)).await?;
            for waiter in waiters {
                // The receiver is gone if its stream was aborted.
                let _ = waiter.send(());
            }
        }
        Ok(())
    };
    (Recorder { sender }, commit_loop)
}

/// Returns the target's files that must be synced before `done` is recorded, including the temporary files of
/// unfinished local uploads. Parts that went to a server are durable already.
fn written_files(
    done: &[Done],
    target: &dyn StorageBackend,
    (journal, job): (&Journal, &str),
) -> Result<Vec<RelativePath>, TransferError> {
    let mut files = Vec::new();
    let mut unfinished = BTreeSet::new();
    for done in done {
        match done {
            Done::File(file) | Done::Handled(file, _) => files.push(file.path.clone()),
            Done::Part(part) if target.capabilities().is_local => drop(unfinished.insert(&part.path)),
            Done::Part(_) => {}
        }
    }
    for path in unfinished {
        files.extend(journal.upload(job, path)?.map(|upload| file_of_upload(path, &upload.upload)));
    }
    Ok(files)
}
