//! ⑦⑧ The machine-readable reason of a problem, an outage or an operation's status. Programs branch on it.
//!
//! Invariant: a reason is stored and sent as its name, and a name that this release does not know is kept as it is.

use std::borrow::Cow;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize, Serializer};

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Why work has failed or waits, what it is doing, or how it has ended.
        #[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Deserialize)]
        #[serde(from = "String")]
        pub enum Reason {
            /// No reason is given. It is stored as an empty string.
            #[default]
            Unset,
            $($(#[$doc])* $name,)*
            /// A reason from Kubernetes or from Fluid. Create it with `From`, which recognises the known names.
            Other(Box<str>),
        }

        impl Reason {
            pub fn as_str(&self) -> &str {
                match self {
                    Self::Unset => "",
                    $(Self::$name => stringify!($name),)*
                    Self::Other(name) => name,
                }
            }
        }

        impl From<&str> for Reason {
            fn from(name: &str) -> Self {
                match name {
                    "" => Self::Unset,
                    $(stringify!($name) => Self::$name,)*
                    _ => Self::Other(name.into()),
                }
            }
        }
    };
}

reasons! {
    // Faults of a store or a file system.
    AccessDenied,
    AlreadyExists,
    /// A rename would cross two sources or file systems.
    CrossDevice,
    /// Bytes differ from their digest or checksum.
    Corrupt,
    IsADirectory,
    /// Another process holds a lock of the backup repository.
    Locked,
    NoSpace,
    NotADirectory,
    NotEmpty,
    NotFound,
    ReadOnly,
    Timeout,
    /// A server does not answer.
    Unreachable,
    WrongPassword,

    // Faults of a source.
    /// The source no longer has the version that was asked for.
    SourceChanged,
    /// The source did not stop changing before a cutover's deadline.
    SourceChanging,
    /// The sources had files before, and are now empty.
    SourceEmpty,
    /// A source that was declared lost still answers.
    SourceNotLost,
    /// The dataset's source was replaced during a write.
    SourceSwitched,
    /// The sources cannot be listed.
    SourceUnreadable,
    /// The queue of a source's change notifications cannot be read.
    QueueUnreadable,
    /// A folder cannot be watched for changes.
    NotWatched,

    // Faults of a copy or its Storage.
    /// A pass has stopped reading from one copy, because that copy is unreadable and another can be read instead.
    CopyUnreadable,
    /// An agent cannot connect to a source in another cluster, so the pass takes another route.
    SourceNotReached,
    /// An agent cannot connect to a target in another cluster, so the pass takes another route.
    TargetNotReached,
    Damaged,
    /// The Storage is being drained.
    Draining,
    /// The target has files that Fluvial did not write.
    ForeignFiles,
    /// Some files could not be copied.
    Incomplete,
    /// A copy was not removed, because its location belongs to another dataset or fleet.
    InUse,
    /// The Storage is reachable, but has none of the copy's files.
    Missing,
    NoCopy,
    NotChecked,
    /// An agent has given up removing the output of a cancelled copy, or of a check.
    NotCleanedUp,
    /// The copy's ownership record (its claim) names another dataset or fleet, or is newer than what the hub knows.
    NotOwner,
    NotWritable,
    /// The target has files in common with a source, a repository or another copy.
    Overlap,
    /// A pass would remove more files than `maxDelete` allows.
    TooManyDeletions,
    /// A pass would replace or remove more files than `maxReplace` allows.
    TooManyReplacements,

    // Objects and versions that are missing.
    ClusterNotFound,
    ClusterRemoved,
    DatasetDeleted,
    DatasetNotFound,
    NoSuchVersion,
    RepositoryNotFound,
    StorageDeleted,
    StorageNotFound,
    /// A load names a path that the dataset does not have.
    TargetNotFound,
    /// The version is in the history, but its files are no longer stored anywhere.
    VersionGone,

    // Faults of agents, caches and mounts.
    /// No agent that could do the work answers.
    AgentUnreachable,
    /// Two programs use different protocols.
    NeedsUpgrade,
    /// The request could not be served now and has changed nothing, so it can be retried.
    Busy,
    CacheFailed,
    CannotMount,
    EngineNotReady,
    /// The agent has forgotten a request that was to be continued.
    Expired,
    /// A load that was passed to Fluid has failed there.
    FluidFailed,
    Internal,
    /// A mount process has a problem.
    Mount,
    /// No agent that reaches the Storage is connected. The hub itself may be cut off.
    NoAgent,
    NoCluster,
    NodeAway,
    /// No agent reaches both the source and the target.
    NoRoute,
    /// No cluster caches the dataset.
    NotHeld,
    NotMounted,
    NotReady,
    NoWorkers,
    /// An upload must be sent again from its start.
    UploadLost,

    // Requests that are refused.
    /// A cutover would break a mount of the dataset.
    BreaksMount,
    /// Reads through a PersistentVolumeClaim fail or wait.
    ReadsFailing,
    /// A PersistentVolumeClaim cannot switch to another version while pods use it.
    ClaimInUse,
    /// No Placement asks for the version that a PersistentVolumeClaim shows. The claim stays only for the pods that use
    /// it.
    NotPlaced,
    /// The PersistentVolumeClaim for a tag still shows a version from which the tag has been moved.
    TagMoved,
    /// A dataset's PersistentVolumeClaim is not bound yet.
    ClaimPending,
    /// The API server refuses a dataset's Dataset, volume or PersistentVolumeClaim.
    ClaimRefused,
    DatasetExists,
    HeldByRule,
    /// The namespace is not allowed to use the agent's own cloud identity.
    IdentityNotLent,
    Invalid,
    /// A cutover would lose files that the copy has left out.
    LeftOut,
    /// A dataset is placed in a Kubernetes cluster that lacks its namespace.
    NamespaceMissing,
    NameTaken,
    NotAdmitted,
    NotCutOver,
    /// The namespace lacks an AccessGrant for a cluster, folder or Storage that it would use.
    NotGranted,
    /// A cutover has tables that cannot be relocated.
    NotRelocated,
    /// The operation would cost too much.
    OverBudget,
    OverQuota,
    PartOfVersion,
    PathNotSupported,
    Refused,
    /// A schedule could not create its run.
    RunRefused,
    TooLarge,
    Unsupported,
    WritersActive,

    // Failures of jobs, flows and schedules.
    /// The dataset changed while a job read it.
    DatasetChanged,
    DeadlineExceeded,
    ExitCode,
    Failed,
    Interrupted,
    /// The last run of a schedule has failed, and none has completed since.
    LastRunFailed,
    NoProgress,
    NotStarted,
    PredecessorCancelled,
    PredecessorDeleted,
    PredecessorFailed,
    ResultsNotListed,
    RunsAfterItself,
    StepFailed,

    // Operations that were created in a Kubernetes member.
    /// The operator cannot reach a hub.
    HubAway,
    JobDeleted,
    /// The cluster has no bound Dataset of that name.
    NoDataset,
    /// The operation asks for something that a member cluster does not run.
    NotRun,
    Waiting,

    // What a running operation is doing.
    BackingUp,
    Cancelling,
    Copying,
    CuttingOver,
    /// A continuous sync has completed its last pass, and waits for changes.
    Following,
    ListingResults,
    Loading,
    Mounting,
    Planning,
    /// The operation waits for a free slot.
    Queued,
    /// A restore is running, or a copy waits for archived objects that it has asked for.
    Restoring,
    Running,
    /// A copy has left files out, and goes on.
    Skipping,
    Starting,
    Verifying,

    // How an operation has ended without a fault.
    AlreadyThere,
    BackedUp,
    Cancelled,
    CutOver,
    Deleted,
    DryRun,
    Kept,
    Loaded,
    Processed,
    Restored,
    RolledBack,
    Succeeded,
    Synced,
    /// A sync has read a copy, because it could not list the sources.
    SyncedFromCopy,
    Undone,
    Verified,
}

impl Reason {
    pub const fn is_unset(&self) -> bool {
        matches!(self, Self::Unset)
    }
}

impl From<String> for Reason {
    fn from(name: String) -> Self {
        name.as_str().into()
    }
}

/// Compares with the name in a Kubernetes condition or in JSON.
impl PartialEq<&str> for Reason {
    fn eq(&self, name: &&str) -> bool {
        self.as_str() == *name
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl Serialize for Reason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// The schema is that of any string, so that a CRD accepts the reasons of Kubernetes and Fluid.
impl JsonSchema for Reason {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        String::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        String::json_schema(generator)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_unknown_and_empty_names_are_read_and_written_unchanged() {
        for (json, reason) in [
            (r#""AccessDenied""#, Reason::AccessDenied),
            (r#""accessDenied""#, Reason::Other("accessDenied".into())),
            (r#""Unset""#, Reason::Other("Unset".into())),
            (r#""""#, Reason::Unset),
        ] {
            assert_eq!(serde_json::from_str::<Reason>(json).unwrap(), reason);
            assert_eq!(serde_json::to_string(&reason).unwrap(), json);
        }
    }
}
