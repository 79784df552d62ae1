//! The parameters, context and result of a copy.

use std::sync::Arc;

use fluvial_base::manifest::{Root, Totals};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::progress::{Clock, Progress};
use crate::location::{Location, SourceMount};
use crate::{BlockStore, Journal, TransferError};

/// The default of [`CopyJob::streams`].
pub const DEFAULT_STREAMS: usize = fluvial_base::transfer::DEFAULT_STREAMS as usize;
/// The default of [`CopyJob::part_size`].
pub const DEFAULT_PART_SIZE: u64 = 8 << 20;
/// Maximum streams per job, which bounds one agent's connections to a server.
const MAX_STREAMS: usize = 256;
/// Largest part: a multiple of it must fit in memory.
const MAX_PART_SIZE: u64 = 1 << 30;

/// How the bytes at the target are compared with those that were read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Verify {
    /// By checksum where the target confirms that it verified one; otherwise by reading back.
    #[default]
    Checksum,
    /// By reading every byte back.
    ReadBack,
}

/// What to copy.
#[derive(Debug, Clone)]
pub struct CopyJob {
    /// The job's journal key. Reusing an id resumes the job.
    pub id: String,
    /// Where the data are.
    pub sources: Vec<SourceMount>,
    /// The manifest that the sources must have, when they are a home. Its blocks are in the block store.
    pub source_root: Option<Root>,
    /// The directory or prefix of the new copy.
    pub target: Location,
    /// Whether others may write into the target. Their files fail the copy, but are never removed.
    pub shares_target: bool,
    /// Maximum in-flight parts, subject to the memory limit.
    pub streams: usize,
    /// The memory limit, raised to at least one part. Defaults to one part per stream.
    pub memory: Option<u64>,
    /// Bytes of a part: a power of two. Files with too many parts for the target get larger ones.
    pub part_size: u64,
    /// How the copy is verified.
    pub verify: Verify,
    /// Names successive copies of one dataset in one store. Files that have not changed since the last complete copy of the
    /// series are copied from it inside the store, not read from the sources.
    pub series: Option<String>,
}

impl CopyJob {
    /// A job with the default streams and part size.
    #[must_use]
    pub fn new(id: impl Into<String>, sources: Vec<SourceMount>, target: Location) -> Self {
        Self {
            id: id.into(),
            sources,
            source_root: None,
            target,
            shares_target: false,
            streams: DEFAULT_STREAMS,
            memory: None,
            part_size: DEFAULT_PART_SIZE,
            verify: Verify::default(),
            series: None,
        }
    }

    pub(super) fn server(&self) -> String {
        self.target.options.get("endpoint").cloned().unwrap_or_default()
    }

    pub(super) fn check(&self) -> Result<(), TransferError> {
        let bad = |what: String| Err(TransferError::BadJob { what });
        if self.id.is_empty() {
            return bad("a job needs an id".to_owned());
        }
        if self.sources.is_empty() {
            return bad("a job needs a source".to_owned());
        }
        if !(1..=MAX_STREAMS).contains(&self.streams) {
            return bad(format!("streams is {}; it must be 1 to {MAX_STREAMS}", self.streams));
        }
        if !self.part_size.is_power_of_two() || !(64 << 10..=MAX_PART_SIZE).contains(&self.part_size) {
            return bad(format!("part size is {}; it must be a power of two from 64 KiB to 1 GiB", self.part_size));
        }
        Ok(())
    }
}

/// A copy's dependencies.
#[derive(Clone)]
pub struct CopyContext {
    /// Persists progress across runs.
    pub journal: Journal,
    /// Gets the blocks of the copy's manifest.
    pub blocks: BlockStore,
    /// Receives progress updates.
    pub progress: watch::Sender<Progress>,
    /// Stops the copy, resumably.
    pub cancel: CancellationToken,
    /// The time, for rates.
    pub clock: Clock,
}

impl CopyContext {
    /// A context with the system's clock.
    #[must_use]
    pub fn new(
        journal: Journal,
        blocks: BlockStore,
        progress: watch::Sender<Progress>,
        cancel: CancellationToken,
    ) -> Self {
        Self { journal, blocks, progress, cancel, clock: Arc::new(jiff::Timestamp::now) }
    }
}

/// The result of a finished copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyReport {
    /// The manifest of source and copy, with digests.
    pub root: Root,
    /// The manifest's totals.
    pub totals: Totals,
    /// Bytes that the last run brought to the target.
    pub bytes_copied: u64,
    /// The portion of `bytes_copied` that was copied server-side.
    #[serde(default)]
    pub bytes_server_side: u64,
    /// Bytes that the last run took from the previous copy of its series.
    #[serde(default)]
    pub bytes_unchanged: u64,
    /// Bytes that earlier runs had copied.
    pub bytes_reused: u64,
    /// Parts of unfinished files reused from earlier runs.
    pub parts_reused: u64,
    /// The target's option `endpoint`; `None` in the journals of earlier releases.
    #[serde(default)]
    pub server: Option<String>,
}
