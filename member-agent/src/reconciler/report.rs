//! ⑦ Converts work results to the model's report types.
//!
//! [`WorkError`] is the only place where errors are mapped to reasons and classified for retry: transient errors are
//! retried, and those that need user action end the work.

use std::error::Error as StdError;

use fluvial_backup::BackupError;
use fluvial_base::manifest::read::ReadError;
use fluvial_base::reporting::causes::chain;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_engine::engine::EngineError;
use fluvial_kinds::kinds::parts::operation;
use fluvial_model::protocol::desired::{Endpoint, MigrateWork};
use fluvial_model::protocol::report::{
    Inventory, MigratePhase, MigrateReport, MountReport, PassResult, Report, Totals, Version,
};
use fluvial_mount::fs::Mode;
use fluvial_stores::error::TransferError;
use fluvial_transfer::copy::{CopyReport, Phase, Progress};

use crate::machine::mounts::{self, MountState};
use crate::state::{blocks, ledger, locate};

/// Why an attempt did not complete.
#[derive(Debug)]
pub enum WorkError {
    /// The work was cancelled.
    Cancelled,
    /// The work failed.
    Problem(Problem),
}

impl WorkError {
    pub(super) fn new(reason: Reason, error: &dyn StdError, retrying: bool) -> Self {
        Self::Problem(Problem { reason, message: chain(error), retrying })
    }

    /// A failure that is not retried.
    pub(super) fn permanent(reason: Reason, message: impl Into<String>) -> Self {
        Self::Problem(problem(reason, message))
    }
}

/// Builds a permanent problem, which is not retried.
pub(crate) fn problem(reason: Reason, message: impl Into<String>) -> Problem {
    Problem { reason, message: message.into(), retrying: false }
}

/// Converts an error to the problem that the hub receives. A cancellation is reported as a shutdown of the agent.
pub(crate) fn into_problem(error: impl Into<WorkError>) -> Problem {
    match error.into() {
        WorkError::Problem(problem) => problem,
        WorkError::Cancelled => problem(Reason::Unreachable, "the agent is shutting down"),
    }
}

/// Runs blocking work on a thread. If the thread yields no result, the work counts as cancelled.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, WorkError> {
    fluvial_runtime::spawn_blocking(work).await.map_err(|_| WorkError::Cancelled)
}

/// Classifies a transfer error as the `Reason` that reports carry.
fn reason(error: &TransferError) -> Reason {
    match error {
        TransferError::NotFound { .. } | TransferError::NoSuchBucket { .. } => Reason::NotFound,
        TransferError::CredentialsRefused { .. } | TransferError::Denied { .. } | TransferError::Refused { .. } => {
            Reason::AccessDenied
        }
        TransferError::SourceUnlisted(_) => Reason::SourceUnreadable,
        TransferError::Incomplete { .. } => Reason::Incomplete,
        TransferError::Overlap { .. } => Reason::Overlap,
        TransferError::NotOwner { .. } | TransferError::Predecessor(_) => Reason::NotOwner,
        TransferError::ReadOnly { .. } => Reason::ReadOnly,
        TransferError::NoSpace { .. } | TransferError::NoRoom(_) => Reason::NoSpace,
        TransferError::TooLarge { .. } => Reason::OverQuota,
        TransferError::Unreachable { .. } | TransferError::Damaged { .. } | TransferError::Server { .. } => {
            Reason::Unreachable
        }
        TransferError::Changed { .. }
        | TransferError::SourceChanged { .. }
        | TransferError::SourceDiffers { .. }
        | TransferError::NotKept { .. } => Reason::SourceChanged,
        TransferError::NotSetAside { .. } => Reason::ForeignFiles,
        TransferError::DigestMismatch { .. }
        | TransferError::Unreadable { .. }
        | TransferError::TargetMismatch { .. }
        | TransferError::RootMismatch { .. } => Reason::Corrupt,
        TransferError::UnsupportedScheme { .. } => Reason::Unsupported,
        TransferError::Io { source, .. } if source.kind() == std::io::ErrorKind::Unsupported => Reason::Unsupported,
        TransferError::BadLocation { .. }
        | TransferError::BadEntry { .. }
        | TransferError::MountConflict { .. }
        | TransferError::TargetExists { .. }
        | TransferError::JobDiffers { .. }
        | TransferError::BadJob { .. } => Reason::Invalid,
        TransferError::Io { .. }
        | TransferError::Cancelled { .. }
        | TransferError::Journal { .. }
        | TransferError::Blocks { .. }
        | TransferError::Manifest { .. }
        | TransferError::Build { .. } => Reason::Internal,
    }
}

impl From<TransferError> for WorkError {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::Cancelled { .. } => Self::Cancelled,
            error => Self::new(reason(&error), &error, error.is_transient()),
        }
    }
}

impl From<BackupError> for WorkError {
    fn from(error: BackupError) -> Self {
        let failure_reason = match error {
            BackupError::Transfer(error) => return error.into(),
            BackupError::WrongPassword { .. } => Reason::WrongPassword,
            BackupError::NoRepository { .. } | BackupError::NoSnapshot { .. } | BackupError::NoPath { .. } => {
                Reason::NotFound
            }
            BackupError::SourceEmpty => Reason::SourceEmpty,
            BackupError::SourceVanished { .. } => Reason::SourceChanged,
            BackupError::Version { .. } => Reason::Unsupported,
            BackupError::Locked { .. } | BackupError::LockLost { .. } => Reason::Locked,
            BackupError::Damaged { .. } => Reason::Corrupt,
            BackupError::Ambiguous { .. } | BackupError::EmptyPassword { .. } | BackupError::NotEmpty { .. } => {
                Reason::Invalid
            }
            BackupError::Repository { .. } | BackupError::File { .. } => Reason::Internal,
        };
        Self::new(failure_reason, &error, error.is_transient())
    }
}

impl From<EngineError> for WorkError {
    fn from(error: EngineError) -> Self {
        let failure_reason = match &error {
            EngineError::Stopped { .. } => return Self::Cancelled,
            EngineError::Source { source, .. } => match source.as_ref() {
                TransferError::Cancelled { .. } => return Self::Cancelled,
                source => reason(source),
            },
            EngineError::DigestMismatch { .. } => Reason::Corrupt,
            EngineError::SourceDiffers { .. } => Reason::SourceChanged,
            EngineError::NoSource { .. } => Reason::Invalid,
            EngineError::NotFound { .. } => Reason::NotFound,
            EngineError::Io { source, .. }
                if matches!(source.kind(), std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded) =>
            {
                Reason::NoSpace
            }
            EngineError::Manifest { .. }
            | EngineError::NotPrepared { .. }
            | EngineError::Superseded { .. }
            | EngineError::Io { .. }
            | EngineError::Index { .. } => Reason::Internal,
            EngineError::TierFailed { .. } => Reason::CacheFailed,
        };
        Self::new(failure_reason, &error, error.is_transient())
    }
}

impl From<mounts::Error> for WorkError {
    fn from(error: mounts::Error) -> Self {
        Self::new(Reason::Internal, &error, true)
    }
}

impl From<blocks::Error> for WorkError {
    fn from(error: blocks::Error) -> Self {
        match &error {
            blocks::Error::Ending { .. } => Self::Cancelled,
            // Retry on any hub error: the work cannot finish without the block transfer.
            blocks::Error::Hub { .. } | blocks::Error::OtherBytes { .. } => {
                Self::new(Reason::Unreachable, &error, true)
            }
            blocks::Error::NoRoom(_) => Self::new(Reason::NoSpace, &error, true),
            blocks::Error::Missing { .. } | blocks::Error::Decode { .. } | blocks::Error::Store(_) => {
                Self::new(Reason::Internal, &error, false)
            }
        }
    }
}

impl From<locate::Error> for WorkError {
    fn from(error: locate::Error) -> Self {
        match error {
            // The work was assigned while the hub allowed it to use the agent's cloud identity, and that permission has
            // since been revoked. Retry, so that the copied data is kept in case the permission returns.
            locate::Error::NotLent(_) => Self::new(Reason::IdentityNotLent, &error, true),
            locate::Error::Refused { .. } => Self::new(Reason::AccessDenied, &error, false),
            _ => Self::new(Reason::Invalid, &error, false),
        }
    }
}

impl From<ledger::Error> for WorkError {
    fn from(error: ledger::Error) -> Self {
        match &error {
            ledger::Error::Ending { .. } => Self::Cancelled,
            // The work is retried, because disk space may be freed and nothing has been lost.
            _ => Self::new(Reason::Internal, &error, true),
        }
    }
}

impl From<fluvial_base::manifest::hash::HashError> for WorkError {
    fn from(error: fluvial_base::manifest::hash::HashError) -> Self {
        Self::new(Reason::Invalid, &error, false)
    }
}

impl From<fluvial_base::manifest::path::PathError> for WorkError {
    fn from(error: fluvial_base::manifest::path::PathError) -> Self {
        Self::new(Reason::Invalid, &error, false)
    }
}

/// Whether the engine failed only because manifest blocks are missing locally. They can be pulled from the hub.
pub fn lacks_blocks(error: &EngineError) -> bool {
    matches!(error, EngineError::Manifest { source, .. } if matches!(**source, ReadError::Missing { .. }))
}

/// Converts manifest totals for a report.
pub fn totals(totals: fluvial_base::manifest::Totals) -> Totals {
    Totals { files: totals.files, directories: totals.dirs, bytes: totals.bytes }
}

/// Converts a copy phase for a report.
pub fn phase(phase: Phase) -> MigratePhase {
    match phase {
        Phase::Listing => MigratePhase::Planning,
        Phase::Copying => MigratePhase::Copying,
        Phase::Verifying | Phase::Finishing => MigratePhase::Verifying,
    }
}

/// Builds the report of a completed copy. Fields that the copy engine does not know, such as the pass number, are left
/// empty for the caller to fill in.
pub fn copied(copied: &CopyReport, target: &Endpoint) -> MigrateReport {
    let totals = totals(copied.totals);
    let progress = operation::Progress {
        files_done: totals.files,
        files_total: totals.files,
        bytes_done: totals.bytes,
        bytes_total: totals.bytes,
        ..operation::Progress::default()
    };
    let version = Some(Version { root: copied.root.to_string(), totals, digested: !copied.lacks_digests });
    MigrateReport {
        phase: MigratePhase::Done,
        progress,
        version,
        problem: None,
        unchanged_bytes: copied.bytes_unchanged,
        endpoint: Some(target.server().to_owned()),
        pass: 0,
        kept: false,
        result: Some(Box::new(PassResult {
            changes: copied.changes,
            account: copied.account,
            traffic: copied.traffic.clone(),
            files: copied.files.clone(),
            stopped_by: copied.stopped_by,
            times: copied.times,
            listed_as: copied.listed_root.map(|root| root.to_string()),
            has_rewrites: copied.has_rewrites,
            outer_links: std::num::NonZeroU64::new(copied.outer_links),
            foreign: copied.foreign.clone(),
            different: copied.different.clone(),
            iceberg_tables: copied.iceberg_tables.clone(),
            has_metadata: copied.has_metadata,
            foreign_in_tables: copied.foreign_in_tables.clone(),
            restores: copied.restores,
            inventory: copied.inventory.as_ref().map(inventory),
            set_aside: copied.set_aside.clone(),
            ..PassResult::default()
        })),
    }
}

/// The final report of a pass that has a result, but no version and no progress.
pub(super) fn of_pass(work: &MigrateWork, phase: MigratePhase, result: PassResult) -> Report {
    let report = MigrateReport::unfinished(phase, operation::Progress::default(), None);
    Report::Migrate(MigrateReport { pass: work.pass_number, result: Some(Box::new(result)), ..report })
}

/// Converts the inventory of the earlier versions that a copy keeps: their size, and what is missing from each version.
pub fn inventory(found: &fluvial_transfer::kept::Inventory) -> Inventory {
    let versions = found.versions.iter().map(|(root, missing)| (root.to_string(), missing.clone()));
    Inventory { bytes: found.bytes, versions: versions.collect() }
}

/// Converts copy progress for a report.
pub fn progress(progress: &Progress) -> operation::Progress {
    operation::Progress {
        files_done: progress.files_done,
        files_total: progress.files_total,
        bytes_done: progress.bytes_done,
        bytes_total: progress.bytes_total,
        bytes_per_second: progress.bytes_per_second,
        eta_seconds: progress.eta_seconds,
        bottleneck: progress.bottleneck,
        nodes: progress.nodes,
    }
}

/// Builds a mount's status report.
pub(super) fn mount(root: &str, state: &MountState) -> MountReport {
    let problem = state.problem.clone().map(|message| Problem { reason: Reason::Mount, message, retrying: true });
    // Whether the kernel reads cached files directly (FUSE passthrough), and if a read-only mount does not, why.
    let (passthrough, remark) = match &state.slot.mode {
        Some(Mode::Passthrough) => (true, String::new()),
        Some(Mode::Daemon(why)) => (false, why.clone()),
        Some(Mode::ReadWrite) => (false, state.slot.awaits_replacement.clone()),
        None => (false, String::new()),
    };
    MountReport {
        mounted: state.slot.serving,
        root: root.to_owned(),
        process: state.slot.process,
        passthrough,
        remark,
        writable: state.slot.mode == Some(Mode::ReadWrite),
        written: state.slot.written.clone(),
        unreadable: state.slot.unreadable.clone(),
        held: state.slot.held.clone(),
        problem,
    }
}
