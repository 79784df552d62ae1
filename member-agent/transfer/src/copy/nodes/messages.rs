//! The messages between a pass and a node. They travel as JSON.

use std::time::Duration;

use blake3::hazmat::ChainingValue;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use serde::{Deserialize, Serialize};

/// A node may begin writes for this long after it sent a [`Reply::Ping`] that the pass has echoed.
pub const LEASE: Duration = Duration::from_secs(10);
/// How many messages may be queued in each direction. It is twice the most transfers that a node may hold. A connection
/// with more queued messages is closed.
pub const MESSAGE_QUEUE: usize = 4096;

/// How a node is to run a copy's transfers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub(crate) streams: usize,
    /// The limit to which `streams` may grow; `None` if the number is fixed.
    pub(crate) most_streams: Option<usize>,
    pub(crate) part_size: u64,
    /// Whether files are read back even if the target has checked them.
    pub(crate) reads_back: bool,
    /// The mean size of a transfer in bytes.
    pub(crate) mean_bytes: u64,
}

/// A message from a pass to a node that helps with it.
#[derive(Debug, Serialize, Deserialize)]
pub enum Order {
    /// Asks for a transfer. The node's answer carries the same number.
    Task(u64, Box<Task>),
    /// Echoes a [`Reply::Ping`], which renews the node's lease.
    Pong(u64),
    /// Tells the node to write what it has read, return its other tasks, and hang up once no write is under way.
    Stop,
}

/// A message from a helping node to the pass.
#[derive(Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The first message of a node that can reach the sources and the target. It gives the node's memory for this copy
    /// in bytes.
    Ready(u64),
    /// The only message of a node that cannot take part, with the reason.
    Unable(String),
    /// Asks to renew the lease. It carries the time on the node's own clock in milliseconds.
    Ping(u64),
    /// The outcome of the task with this number.
    Answer(u64, Outcome),
}

/// One transfer that a node is asked to perform: a whole file, or one part of a large file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Task {
    File(FileTask),
    Part(PartTask),
}

/// One version of a file at a source.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SourceFile {
    /// The index of the source.
    pub mount: usize,
    /// The path in the dataset, and so at the target.
    pub path: RelativePath,
    pub tag: String,
}

/// A task to copy a file that fits into one part and does not exist at the target yet.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FileTask {
    pub source: SourceFile,
    pub listed: File,
    /// Whether `listed` is complete. If not, the metadata comes with the contents.
    pub is_described: bool,
}

/// A task to copy one part of a multipart upload. The pass itself begins and completes the upload.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PartTask {
    pub source: SourceFile,
    pub upload: String,
    pub number: u32,
    pub offset: u64,
    pub length: u64,
}

/// The result of copying a file to the target and verifying it.
#[derive(Debug, Serialize, Deserialize)]
pub struct CopiedFile {
    /// The file's metadata, including its digest.
    pub file: File,
    pub target_tag: String,
    /// A message about the attributes that the target did not accept, if there were any.
    pub dropped: Option<String>,
}

/// How a task has ended.
#[derive(Debug, Serialize, Deserialize)]
pub enum Outcome {
    File(CopiedFile),
    /// The part was written. The values are its hash, and the target's receipt for completing the upload.
    Part(ChainingValue, String),
    /// Nothing was written, and any machine may try.
    Returned,
    /// Nothing was written, and the pass must handle the file itself: the file has changed or is a link, or its upload
    /// is gone.
    Declined,
    /// The task failed with this error. Its write may still have taken effect.
    Failed(String),
}
