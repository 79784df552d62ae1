//! One row of a file report, and the reasons that it can have.

use serde::{Deserialize, Serialize};

/// Why a file is in a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FileReason {
    /// The file could not be read, for example for lack of permission. For a directory, its contents are unknown.
    Unreadable,
    /// The object is archived, and the store must restore it before it can be read.
    Archived,
    /// The target does not accept the file's name, or refused to write or remove the file.
    Refused,
    /// The file changed during every attempt to read it.
    Changing,
    /// The file is missing from a copy.
    Missing,
    /// The file has different contents in a copy.
    Different,
    /// The file was to be read from another copy, which no longer has its contents for the wanted version.
    Lost,
    /// A dataset cannot hold this kind of entry, or the source's options leave it out as unsupported.
    Unsupported,
    /// The file was removed from the source after it was listed and before it was read.
    Vanished,
    /// The file changed during every attempt to read it. A copy made by a CopyRule keeps its previous contents at that
    /// path.
    Busy,
    /// The file was copied without some of its metadata.
    MetadataDropped,
    /// The file is at the target, but Fluvial did not write it. It stays there.
    Foreign,
    /// The file is at the target, and a filter excludes it. It stays there.
    Excluded,
    /// The file has left the source, and was not removed from the target.
    Retained,
    Added,
    Changed,
    Renamed,
    Removed,
    /// The target may already have the file. Only comparing the contents can tell.
    Compared,
    Repaired,
}

impl FileReason {
    /// The reason with this name, if there is one.
    pub fn named(name: &str) -> Option<Self> {
        serde_json::from_value(name.into()).ok()
    }

    /// Whether a file with this reason prevents an operation from ending as Complete.
    pub const fn is_failure(self) -> bool {
        matches!(
            self,
            Self::Unreadable
                | Self::Archived
                | Self::Refused
                | Self::Changing
                | Self::Missing
                | Self::Different
                | Self::Lost
        )
    }

    /// Whether a row with this reason names a difference between source and target, as opposed to work that was or
    /// would be done.
    pub const fn is_difference(self) -> bool {
        self.outcome().is_some()
    }

    /// The words for the difference between source and target that this reason stands for, such as "left out". `None`
    /// for a reason that names work, such as `Added`.
    pub(super) const fn outcome(self) -> Option<&'static str> {
        Some(match self {
            Self::Missing => "missing",
            Self::Different => "different",
            _ if self.is_failure() => "failed",
            _ if self.is_left_out() => "left out",
            Self::MetadataDropped => "without some metadata",
            Self::Foreign | Self::Excluded | Self::Retained => "only at the target",
            _ => return None,
        })
    }

    /// Whether a file with this reason is, or was, at the source and is deliberately missing from the result.
    pub const fn is_left_out(self) -> bool {
        matches!(self, Self::Unsupported | Self::Vanished | Self::Busy)
    }
}

/// The messages of the `Unsupported` rows whose entries hold no data, so that a copy without them lacks nothing.
pub mod without_data {
    pub const FIFO: &str = "it is a fifo";
    pub const SOCKET: &str = "it is a socket";
    pub const DEVICE: &str = "it is a device";
    /// A special file of an unknown kind, since an SFTP server need not say which kind it is.
    pub const SPECIAL: &str = "it is not a file, a directory or a link";
    pub const EMPTY_SHADOWED: &str = "a directory has the same name as this empty object";
    pub const MARKER_LEFT_OUT: &str = "this directory marker is not copied through a relay, with a version, with \
                                       owners, or beside sources that are not buckets";

    pub(crate) const ALL: [&str; 6] = [FIFO, SOCKET, DEVICE, SPECIAL, EMPTY_SHADOWED, MARKER_LEFT_OUT];
}

/// One row of a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedFile {
    /// The file's path, which need not be valid in a dataset. Bytes that are not UTF-8 are escaped.
    pub path: String,
    pub reason: FileReason,
    pub message: String,
}

impl ReportedFile {
    pub fn new(path: impl ToString, reason: FileReason, message: impl ToString) -> Self {
        Self { path: path.to_string(), reason, message: message.to_string() }
    }

    /// Whether the row is that of an entry which is left out and holds no data, such as a socket.
    pub fn is_without_data(&self) -> bool {
        self.reason == FileReason::Unsupported && without_data::ALL.contains(&self.message.as_str())
    }
}
