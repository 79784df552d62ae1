//! A node's side of a copy: reads, hashes, writes and verifies the files and parts that the pass leases to it.
//!
//! It keeps nothing on disk, and has a flow control and a memory limit of its own.
//!
//! Invariant: a node begins no write after its lease has ended. The lease runs from when the node *sent* the last ping
//! that was echoed, so a node that was frozen cannot mistake old messages for a renewal.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::reporting::causes::chain;
use fluvial_stores::access::location::Access;
use fluvial_stores::backend::{Attributes, Detail, StorageBackend, Tag, Written};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tokio_util::sync::CancellationToken;

use super::nodes::{
    CopiedFile, FileTask, LEASE, MAX_LEASES, Order, Outcome, PartTask, Reply, Settings, SourceFile, Task,
};
use crate::copy::state::buffered::STOP_LIMIT;
use crate::copy::state::pass::{hash, version};
use crate::flow::{End, Flow, Limits, Load, Step};
use crate::hashing::digest::part_value;

const PING_INTERVAL: Duration = Duration::from_secs(1);

/// What a helping node needs in order to work on one copy.
pub struct NodeJob {
    /// The copy's sources, in the order that the pass has them.
    pub sources: Vec<OpenMount>,
    /// The copy's target, which is an object store.
    pub target: Arc<dyn StorageBackend>,
    /// The settings that the pass has sent.
    pub settings: Settings,
    /// The node's memory for this copy, in bytes.
    pub memory: u64,
}

/// Runs a helping node's side of a copy: carries out `orders` and sends `replies`, until the stream ends, an order says
/// stop, or the lease expires. Returns once no write is under way.
pub fn work(job: NodeJob, orders: BoxStream<'static, Order>, replies: mpsc::Sender<Reply>) -> BoxFuture<'static, ()> {
    async move {
        let Settings { streams, most_streams, part_size, mean_bytes, .. } = job.settings;
        let memory = job.memory;
        let source = job.sources.iter().map(|mount| End::of(&*mount.backend)).max().unwrap_or(End::Local);
        let flow = Flow::new(Limits { streams, most_streams, memory, part_size }, source, End::of(&*job.target));
        // Check that both ends can be reached, and tell the pass whether this node is ready.
        let reachability = tokio::select! {
            reachability = reach(&job, &flow) => reachability,
            () = replies.closed() => return,
        };
        if let Err(error) = reachability {
            let _ = replies.try_send(Reply::Unable(chain(&error)));
            return;
        }
        flow.prepare(mean_bytes);
        let began = Instant::now();
        let renewed = AtomicU64::new(0);
        let stopping = CancellationToken::new();
        let worker = Arc::new(Worker { job, flow, began, renewed, stopping });
        let _ = replies.try_send(Reply::Ready(memory));

        // Serve orders, and meanwhile ping the pass to renew the lease.
        let serve = async {
            let why = worker.serve(orders, &replies).await;
            tracing::info!(to = worker.job.target.name(), why, "this node stops its part in a copy");
            if let Err(error) = worker.job.target.wait_for_pending_calls().await {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "writes of a stopped copy are still under way"
                );
            }
        };
        let ping = async {
            let mut ticks = interval(PING_INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                let _ = replies.try_send(Reply::Ping(worker.now()));
            }
        };
        tokio::select! {
            () = serve => {}
            () = ping => {}
        }
    }
    .boxed()
}

/// Checks that this machine can list the sources and the target. Only the first tasks show whether it may write too.
async fn reach(job: &NodeJob, flow: &Arc<Flow>) -> Result<(), TransferError> {
    let sources = futures::future::try_join_all(job.sources.iter().map(|mount| mount.backend.probe(Access::Read)));
    tokio::try_join!(flow.observe(Step::Source, sources), flow.observe(Step::Target, job.target.target_state()))
        .map(drop)
}

struct Worker {
    job: NodeJob,
    flow: Arc<Flow>,
    began: Instant,
    /// When the lease was last renewed, on the clock of [`Worker::now`].
    renewed: AtomicU64,
    /// Cancelled on an order to stop, which aborts all reads.
    stopping: CancellationToken,
}

/// Converts an error from reading the source into a task's outcome. A file that has changed or vanished is declined, so
/// that the pass handles it.
fn failed_read(error: TransferError) -> Outcome {
    match error {
        TransferError::Changed { .. } | TransferError::NotFound { .. } => Outcome::Declined,
        error => failed(error),
    }
}

/// The outcome of a failed task. If its upload or part is lost, the task is declined, so that the pass handles it.
fn failed(error: TransferError) -> Outcome {
    if error.lost_part() { Outcome::Declined } else { Outcome::Failed(chain(&error)) }
}

impl Worker {
    /// Milliseconds since the node was ready.
    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the time after which this node must not begin a write, unless the pass renews its lease.
    fn lease_ends(&self) -> Instant {
        self.began + Duration::from_millis(self.renewed.load(Ordering::Relaxed)) + LEASE
    }

    /// Starts a task for each order and sends the answers, until the node must stop. Then aborts the remaining tasks,
    /// and returns the reason for the log.
    async fn serve(
        self: &Arc<Self>,
        mut orders: BoxStream<'static, Order>,
        replies: &mpsc::Sender<Reply>,
    ) -> &'static str {
        let mut tasks = JoinSet::new();
        // After an order to stop, this is the deadline for the tasks that are still writing.
        let mut stop_deadline = None::<Instant>;
        let why = loop {
            if stop_deadline.is_some_and(|deadline| tasks.is_empty() || deadline <= Instant::now()) {
                break "the cluster's agent has told it to";
            }
            if self.lease_ends() <= Instant::now() {
                break "the cluster's agent has not renewed its lease";
            }
            // Wait for a deadline, a finished task or an order. Only an answer to send leaves the `select!` with a
            // value.
            let (task_number, outcome) = tokio::select! {
                () = sleep_until(self.lease_ends().min(stop_deadline.unwrap_or_else(|| self.lease_ends()))) => continue,
                Some(joined) = tasks.join_next() => match joined {
                    Ok(answer) => answer,
                    Err(_) => break "a transfer has panicked",
                },
                order = orders.next() => match order {
                    Some(Order::Task(task_number, _)) if tasks.len() >= MAX_LEASES => (task_number, Outcome::Returned),
                    Some(Order::Task(task_number, task)) => {
                        tasks.spawn(self.clone().carry_out(*task).map(move |outcome| (task_number, outcome)).boxed());
                        continue;
                    }
                    Some(Order::Pong(ping_time)) => {
                        self.renewed.fetch_max(ping_time.min(self.now()), Ordering::Relaxed);
                        continue;
                    }
                    Some(Order::Stop) => {
                        tracing::info!(to = self.job.target.name(), "this node writes what it has read, and reads no more");
                        self.stopping.cancel();
                        stop_deadline.get_or_insert(Instant::now() + STOP_LIMIT);
                        continue;
                    }
                    None => break "the connection to the cluster's agent has ended",
                },
            };
            if replies.try_send(Reply::Answer(task_number, outcome)).is_err() {
                break "the cluster's agent takes no more answers";
            }
        };
        tasks.shutdown().await;
        why
    }

    /// Performs one transfer and returns its outcome. The `Err` of a transfer that has ended early is an outcome too.
    async fn carry_out(self: Arc<Self>, task: Task) -> Outcome {
        let done = match task {
            Task::File(task) => self.copy_file(task).await,
            Task::Part(task) => self.copy_part(task).await,
        };
        done.unwrap_or_else(|outcome| outcome)
    }

    /// Runs the `steps` that precede a write, and checks that the write may still begin. Fails with `Outcome::Returned`
    /// if the node is stopped meanwhile or its lease has ended.
    async fn before_writing<T>(&self, steps: impl Future<Output = Result<T, Outcome>>) -> Result<T, Outcome> {
        let done = self.stopping.run_until_cancelled(steps).await.ok_or(Outcome::Returned)??;
        if Instant::now() < self.lease_ends() { Ok(done) } else { Err(Outcome::Returned) }
    }

    /// Returns the source that has this file. The task is declined if its index is out of range.
    fn mount(&self, source: &SourceFile) -> Result<&OpenMount, Outcome> {
        self.job.sources.get(source.mount).ok_or(Outcome::Declined)
    }

    /// Reads a range of a source's file. The task is declined if the file has changed, vanished or is too short.
    async fn read(&self, source: &SourceFile, offset: u64, length: u64) -> Result<Bytes, Outcome> {
        let mount = self.mount(source)?;
        let tag = Tag(source.tag.clone());
        let data =
            mount.backend.read(&mount.below(&source.path), version(&tag), offset, length).await.map_err(failed_read)?;
        if data.len() as u64 == length { Ok(data) } else { Err(Outcome::Declined) }
    }

    /// Reads a single-part file from its source, with its metadata and attributes. Declines an object that turns out to
    /// be a link.
    async fn read_whole(&self, task: &FileTask) -> Result<(File, Attributes, Bytes), Outcome> {
        let FileTask { ref source, listed, is_described } = *task;
        let mount = self.mount(source)?;
        if mount.backend.source_detail() == Detail::Full {
            let attributes = mount.backend.attributes_to_write(&source.path, &Attributes::default());
            return Ok((listed, attributes, self.read(source, 0, listed.size).await?));
        }
        let path = mount.below(&source.path);
        let tag = Tag(source.tag.clone());
        match mount.backend.read_listed(&path, &tag, listed.size).await.map_err(failed_read)? {
            (_, attributes, data) if is_described => Ok((listed, attributes, data)),
            (Entry::File(file), attributes, data) => Ok((file, attributes, data)),
            _ => Err(Outcome::Declined),
        }
    }

    /// Reads, hashes, writes and verifies a single-part file. `Err` holds the outcome of a task that has ended early.
    async fn copy_file(&self, task: FileTask) -> Result<Outcome, Outcome> {
        let target = &self.job.target;
        let path = &task.source.path;
        let read = async {
            let slot = self.flow.admit(Load::File, task.listed.size).await.map_err(failed)?;
            let (file, attributes, data) = slot.run(Step::Source, self.read_whole(&task)).await?;
            let digest = hash(data.clone(), Digest::of).await.map_err(failed)?;
            if data.len() as u64 != file.size || file.digest.is_some_and(|expected| expected != digest) {
                return Err(Outcome::Declined);
            }
            Ok((slot, File { digest: Some(digest), ..file }, attributes, data))
        };
        let (slot, file, attributes, data) = self.before_writing(read).await?;
        let attributes = target.with_headers(attributes);
        let write = async {
            let Written { tag, checked } = target.put(path, &file, &attributes, data).await?;
            if !checked || self.job.settings.reads_back {
                // Ask for one byte more than the size, which shows whether the file has trailing data.
                let read_back = target.read(path, Some(&tag), 0, file.size + 1).await?;
                if Some(hash(read_back, Digest::of).await?) != file.digest {
                    let backend = target.name().to_owned();
                    let path = path.to_string();
                    return Err(TransferError::DigestMismatch { backend, path });
                }
            }
            Ok(tag.0)
        };
        let target_tag = slot.run(Step::Target, write).await.map_err(|error| Outcome::Failed(chain(&error)))?;
        Ok(Outcome::File(CopiedFile { file, target_tag, dropped: target.dropped_attributes(&attributes) }))
    }

    /// Reads, hashes and uploads one part. `Err` holds the outcome of a task that has ended early.
    async fn copy_part(&self, task: PartTask) -> Result<Outcome, Outcome> {
        let PartTask { source, upload, number, offset, length } = task;
        let read = async {
            let slot = self.flow.admit(Load::Part, length).await.map_err(failed)?;
            let data = slot.read_part(|at, length| self.read(&source, offset + at, length)).await?;
            let value = hash(data.clone(), move |data| part_value(offset, data)).await.map_err(failed)?;
            Ok((slot, data, value))
        };
        let (slot, data, value) = self.before_writing(read).await?;
        let put = self.job.target.put_part(&source.path, &upload, number, offset, data);
        Ok(Outcome::Part(value, slot.run(Step::Target, put).await.map_err(failed)?))
    }
}
