//! The parameters, context and result of a copy.

use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::copies::account::Account;
use fluvial_base::copies::archive::Restores;
use fluvial_base::copies::copy_options::CopyOptions;
use fluvial_base::copies::file_report::Summary;
use fluvial_base::copies::transfer::{Changes, Limit, MirrorRules, PassTimes, SetAside, Traffic};
use fluvial_base::manifest::Totals;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::headers;
use fluvial_base::storage::source_filter::SourceFilter;
use fluvial_stores::access::location::{Location, SourceMount};
use fluvial_stores::backend::StorageBackend;
use fluvial_stores::error::{Shortfall, TransferError};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::nodes::Cluster;
use super::progress::{Clock, Progress};
use super::restored::Restored;
use super::selection::Selection;
use crate::flow::Limits;
use crate::gate::Gate;
use crate::kept::{Inventory, Keep};
use crate::records::blocks::BlockStore;
use crate::records::journal::Journal;

/// The default of [`CopyJob::streams`].
pub const DEFAULT_STREAMS: usize = fluvial_base::copies::transfer::DEFAULT_STREAMS as usize;
/// The default of [`CopyJob::part_size`].
pub const DEFAULT_PART_SIZE: u64 = fluvial_base::copies::transfer::DEFAULT_PART_SIZE;
/// Maximum streams per job, which bounds one agent's connections to a server.
const MAX_STREAMS: usize = 256;
/// The largest allowed part size in bytes. It is bounded because several parts must fit in memory together.
const MAX_PART_SIZE: u64 = 1 << 30;

/// How the bytes at the target are compared with those that were read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Verify {
    /// By checksum where the target confirms that it verified one; otherwise by reading back.
    #[default]
    Checksum,
    /// By reading every byte back. A mirror also reads back the files that have not changed.
    ReadBack,
}

/// What a job does to its target.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// Makes a new copy, which appears when it is whole.
    #[default]
    Create,
    /// Continues a new copy that another job has left incomplete, even if this journal has no record of that job.
    Continue,
    /// Updates a mirror in place. Without sources, removes Fluvial's files from it.
    Mirror {
        /// The manifest of the mirror's last pass. It shows which files Fluvial wrote if the journal has no record of
        /// them.
        previous: Option<Root>,
        /// What the pass may remove and replace.
        rules: MirrorRules,
    },
    /// Compares a copy with [`CopyJob::source_root`], and repairs it from the sources if there are any. With
    /// [`Verify::Checksum`] it reads only the files whose tags are known to have changed.
    Check,
}

impl Mode {
    /// Whether the target is in use while it is written.
    pub const fn is_in_place(self) -> bool {
        matches!(self, Self::Mirror { .. } | Self::Check)
    }

    /// Whether the job is a mirror that keeps the files that have left the source (`--no-delete`).
    pub(crate) const fn removes_nothing(self) -> bool {
        matches!(self, Self::Mirror { rules: MirrorRules { no_delete: true, .. }, .. })
    }

    /// Whether the job is an exact mirror, which also removes files that Fluvial did not write, anywhere in the target.
    pub(crate) const fn is_exact(self) -> bool {
        matches!(self, Self::Mirror { rules: MirrorRules { delete_foreign: true, .. }, .. })
    }

    /// Whether the job is a mirror that reports a file and carries on when the file's contents in the chosen version
    /// cannot be read.
    pub(crate) const fn reports_lost(self) -> bool {
        matches!(self, Self::Mirror { rules: MirrorRules { reports_lost: true, .. }, .. })
    }

    /// Returns a mirror's rules on what it may remove and replace, or `None` in any other mode.
    pub(crate) const fn rules(self) -> Option<MirrorRules> {
        if let Self::Mirror { rules, .. } = self { Some(rules) } else { None }
    }
}

/// How a pass keeps what it replaces or removes, so that it can be undone.
#[derive(Debug, Clone, Default)]
pub struct Undo {
    /// Those roots in [`CopyJob::keep`] that are kept only for undoing passes. Unlike the others, they may lose a file
    /// that cannot be saved.
    pub roots: Vec<Root>,
    /// The last run whose [displaced](SetAside::displaced) files the hub has recorded.
    pub recorded_run: u32,
    /// The size of the files that earlier passes have set aside.
    pub kept_bytes: u64,
    /// How many bytes may be set aside, if a capacity or a quota limits them.
    pub room: Option<u64>,
    /// Whether the user allows replacing other people's files even if they cannot be saved.
    pub may_lose_foreign: bool,
}

/// What to copy.
#[derive(Debug, Clone)]
pub struct CopyJob {
    /// The job's journal key. Reusing an id resumes the job.
    pub id: String,
    /// The locations to copy from, and where each appears in the dataset.
    pub sources: Vec<SourceMount>,
    /// The manifest that the sources must have, if a certain version is copied. Its blocks are in the block store.
    pub source_root: Option<Root>,
    /// Whether the source is a copy that keeps `source_root` as an earlier version, and now holds a later one.
    pub reads_earlier_version: bool,
    /// Whether the source is the dataset's own source, rather than a copy of `source_root`. If so, all of its raw keys
    /// (keys that are not valid paths, such as `a//b`) are copied too.
    pub takes_all_keys: bool,
    /// The directory or prefix of the new copy.
    pub target: Location,
    /// Whether others may write into the target. Their files fail the copy, but are never removed.
    pub shares_target: bool,
    /// Maximum in-flight parts, subject to the memory limit.
    pub streams: usize,
    /// Whether `streams` is only the starting value, which the copy adapts to what the network and the stores can
    /// handle.
    pub adapts: bool,
    /// The memory limit, raised to at least one part. Defaults to one part per stream.
    pub memory: Option<u64>,
    /// Bytes of a part: a power of two. Files with too many parts for the target get larger ones.
    pub part_size: u64,
    /// How the copy is verified.
    pub verify: Verify,
    /// Whether a mirror reads every file at both ends, regardless of the journal and the stores' checksums.
    pub rereads_source: bool,
    /// The user's options. With `restore_archived`, one run asks the store to restore archived objects, and a later run
    /// copies them.
    pub options: CopyOptions,
    /// Whether the report of a mirror's pass also names each file that the pass writes, renames or removes.
    pub names_changes: bool,
    /// Whether the target is a Kubernetes volume.
    pub is_volume: bool,
    /// The permission bits to clear on a mirror's new entries when their source states no mode.
    pub umask: u32,
    /// The filter of each source, with the path at which that source is mounted. A mirror leaves the target's entries
    /// alone if their filter excludes them.
    pub filters: Vec<(RelativePath, SourceFilter)>,
    /// Names successive copies of one dataset in one store. Files that have not changed since the last complete copy of
    /// the series are copied from it inside the store, not read from the sources.
    pub series: Option<String>,
    /// The operation that runs the job. If its pass is interrupted, the report of its next run includes the work that
    /// was done. Empty if each run reports only its own work.
    pub operation: String,
    /// What the job does to the target.
    pub mode: Mode,
    /// Files that cannot be copied go into [`CopyReport::files`] instead of failing the job. A new copy then stays
    /// uncommitted.
    pub reports_failures: bool,
    /// Only plan: nothing is written.
    pub dry_run: bool,
    /// Returns how many bytes a relay would send for the given data. If set, a dry run applies it to a sample of the
    /// files to write.
    pub sampler: Option<fn(Bytes) -> u64>,
    /// The job stops before the first byte if its plan would read more than this from the sources.
    pub max_bytes: Option<u64>,
    /// The earlier versions that a mirror must keep readable. A check verifies them too.
    pub keep: Option<Keep>,
    /// Set if a mirror's pass keeps everything that it replaces or removes, in the area of `keep`.
    pub undo: Option<Undo>,
    /// Keeps the listings even of a small mirror, so that the next pass can use `changed_prefixes`.
    pub keeps_listings: bool,
    /// If not empty, the sources have changed since the mirror's last pass only at paths that begin with one of these
    /// prefixes. No prefix ends with a slash. `PATH/.` stands for that entry and everything below it.
    pub changed_prefixes: Vec<String>,
}

impl CopyJob {
    /// A job with the default streams and part size.
    pub fn new(id: impl Into<String>, sources: Vec<SourceMount>, target: Location) -> Self {
        Self {
            id: id.into(),
            sources,
            source_root: None,
            reads_earlier_version: false,
            takes_all_keys: false,
            target,
            shares_target: false,
            streams: DEFAULT_STREAMS,
            adapts: false,
            memory: None,
            part_size: DEFAULT_PART_SIZE,
            verify: Verify::default(),
            rereads_source: false,
            options: CopyOptions::default(),
            names_changes: false,
            is_volume: false,
            umask: fluvial_base::copies::modes::USUAL_UMASK,
            filters: Vec::new(),
            series: None,
            operation: String::new(),
            mode: Mode::Create,
            reports_failures: false,
            dry_run: false,
            sampler: None,
            max_bytes: None,
            keep: None,
            undo: None,
            keeps_listings: false,
            changed_prefixes: Vec::new(),
        }
    }

    /// Opens the target: in place for a mirror or a check, and otherwise as a new copy that appears when it is
    /// committed.
    pub fn open_target(&self) -> Result<Arc<dyn StorageBackend>, TransferError> {
        if self.mode.is_in_place() { self.target.open_in_place() } else { self.target.open_target() }
    }

    /// Returns the job's limits on concurrency and memory, for flow control.
    pub(crate) fn limits(&self) -> Limits {
        let Self { streams, part_size, .. } = *self;
        let memory = self.memory.unwrap_or(streams as u64 * part_size);
        Limits { streams, most_streams: self.adapts.then_some(MAX_STREAMS), memory, part_size }
    }

    /// Whether the job writes nothing: it is a dry run, or a check that has no source to repair from.
    pub(crate) fn is_read_only(&self) -> bool {
        self.dry_run || (self.mode == Mode::Check && self.sources.is_empty())
    }

    /// Whether files that an earlier pass has verified are read again.
    pub(crate) fn rereads(&self) -> bool {
        matches!(self.mode, Mode::Mirror { .. }) && (self.verify == Verify::ReadBack || self.rereads_source)
    }

    /// The headers that the target's files get, as the text of its option.
    pub(crate) fn headers(&self) -> Option<&str> {
        self.target.option(headers::OPTION)
    }

    /// Whether a mirror must look at the headers of its unchanged files too, because no pass has set them on all yet.
    pub(crate) fn has_new_headers(&self, journal: &Journal) -> Result<bool, TransferError> {
        match (self.headers(), self.mode) {
            (Some(wanted), Mode::Mirror { .. }) => Ok(!journal.has_headers(&self.id, wanted)?),
            _ => Ok(false),
        }
    }

    /// Returns the endpoint of the target's server from the option `endpoint`, or an empty string if that is not set.
    pub(crate) fn server(&self) -> String {
        self.target.options.get("endpoint").cloned().unwrap_or_default()
    }

    /// Refuses a job whose parameters are missing, out of range or contradictory.
    pub(crate) fn check(&self) -> Result<(), TransferError> {
        let bad = |what: String| Err(TransferError::BadJob { what });
        if self.id.is_empty() {
            return bad("a job needs an id".to_owned());
        }
        if self.sources.is_empty() && !self.mode.is_in_place() {
            return bad("a job needs a source".to_owned());
        }
        if self.options.keep_owners && (self.mode.rules().is_none() || self.sources.is_empty()) {
            return bad("only a mirror that has sources can keep owners".to_owned());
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
    /// Stores the blocks of the copy's manifest.
    pub blocks: BlockStore,
    /// Receives progress updates.
    pub progress: watch::Sender<Progress>,
    /// Stops the copy, resumably.
    pub cancel: CancellationToken,
    /// Supplies the current time, from which transfer rates are computed.
    pub clock: Clock,
    /// The cluster's other nodes, which help with the copy. Set only if they can reach the sources and the target is an
    /// object store.
    pub cluster: Option<Arc<dyn Cluster>>,
    /// Checks that the job may change the target. It is set if the target has a claim (a record of its owner), or other
    /// locations nearby that it could overlap.
    pub gate: Option<Gate>,
    /// The job fails before the first byte if the sources hold more bytes than this.
    pub max_size: Option<u64>,
    /// The archived objects whose restore has been requested. All rounds of one pass share this record.
    pub restored: Restored,
    /// Set if the pass copies only certain entries, and does not list the ends itself.
    pub selection: Option<Selection>,
}

impl CopyContext {
    /// A context with the system's clock.
    pub fn new(
        journal: Journal,
        blocks: BlockStore,
        progress: watch::Sender<Progress>,
        cancel: CancellationToken,
    ) -> Self {
        Self {
            journal,
            blocks,
            progress,
            cancel,
            clock: Arc::new(jiff::Timestamp::now),
            cluster: None,
            gate: None,
            max_size: None,
            restored: Restored::default(),
            selection: None,
        }
    }
}

/// The result of a finished copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyReport {
    /// The manifest of the copy, with digests. It is the empty manifest if the job was not meant to write, or a limit
    /// stopped it first.
    pub root: Root,
    /// Whether some files in the manifest have no digest, because the store copied them server-side.
    #[serde(default)]
    pub lacks_digests: bool,
    /// The manifest's totals.
    pub totals: Totals,
    /// Bytes that the last run brought to the target.
    pub bytes_copied: u64,
    /// The portion of `bytes_copied` that was copied server-side.
    #[serde(default)]
    pub bytes_server_side: u64,
    /// Bytes that the last run took from the previous copy of its series, or from the old versions of changed files.
    #[serde(default)]
    pub bytes_unchanged: u64,
    /// Bytes that earlier runs had copied.
    pub bytes_reused: u64,
    /// Parts of unfinished files reused from earlier runs.
    pub parts_reused: u64,
    /// The target's option `endpoint`; `None` in the journals of earlier releases.
    pub server: Option<String>,
    /// The manifest root that a scan of the same files would compute. Unlike `root`, it uses only what a listing shows.
    pub listed_root: Option<Root>,
    /// Whether a file of a mirror got new contents while its size and time stayed the same.
    #[serde(default)]
    pub has_rewrites: bool,
    /// The number of symbolic links that lead out of the copy.
    #[serde(default)]
    pub outer_links: u64,
    /// The changes that the job made or, if it made none, the changes that it planned.
    #[serde(default)]
    pub changes: Changes,
    /// Counts the entries of both ends by class (equal, failed, extra, ...). It is `None` if the job only planned or
    /// checked.
    pub account: Option<Account>,
    /// For a dry run: the traffic that a real run would cause.
    pub traffic: Option<Traffic>,
    /// For a dry run: set if the files would not fit the target's disk.
    #[serde(skip)]
    pub shortfall: Option<Shortfall>,
    /// How long it took to compare both ends. It is set only after a full listing of large sources.
    pub times: Option<PassTimes>,
    /// The limit that stopped the job.
    pub stopped_by: Option<Limit>,
    /// A summary of the reported files. Their rows are in the block store.
    #[serde(default)]
    pub files: Summary,
    /// The first few paths of other people's files and directories at the target.
    #[serde(default)]
    pub foreign: Vec<String>,
    /// The first few paths whose contents are wrong (found by a check) or lost (found by a pass).
    #[serde(default)]
    pub different: Vec<String>,
    /// The first few directories of Iceberg tables, whose metadata name files by absolute paths. `.` is the top.
    #[serde(default)]
    pub iceberg_tables: Vec<String>,
    /// Whether the source has files that may name others by absolute paths, such as the log of a table.
    #[serde(default)]
    pub has_metadata: bool,
    /// The paths in `foreign` that are inside a table or a marked directory.
    #[serde(default)]
    pub foreign_in_tables: Vec<String>,
    /// The state of the restores that [`CopyOptions::restore_archived`] asked for.
    #[serde(default)]
    pub restores: Restores,
    /// Which versions of [`CopyJob::keep`] can still be read. Set after a check, and after a pass that has changed
    /// anything.
    pub inventory: Option<Inventory>,
    /// What [`CopyJob::undo`] has kept beside the versions, and what it could not keep.
    #[serde(default)]
    pub set_aside: SetAside,
}

impl CopyReport {
    /// Whether the target has every file.
    pub const fn is_complete(&self) -> bool {
        self.files.failed == 0 && self.stopped_by.is_none()
    }
}
