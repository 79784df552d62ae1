//! Errors from listing, reading, writing and verifying data. Variants name the backend and the path.

use std::io;

use fluvial_base::copies::claim::Predecessor;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::ReadError;

/// Maximum paths listed in an error.
pub const NAMED_PATHS: usize = 100;

/// An error of a store, or of a transfer between stores.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// A location's URI has an unknown scheme.
    #[error("open location: scheme {scheme:?} is not supported; supported are {supported}")]
    UnsupportedScheme {
        /// The scheme.
        scheme: String,
        /// The supported schemes.
        supported: String,
    },
    /// A location that cannot be understood.
    #[error("open location {uri}: {why}")]
    BadLocation {
        /// The URI without secrets.
        uri: String,
        /// What is wrong with the location.
        why: String,
    },
    /// The directory, prefix or object does not exist.
    #[error("{op} {backend}: {} does not exist", subject(path))]
    NotFound {
        /// The operation that failed.
        op: &'static str,
        /// The storage backend.
        backend: String,
        /// The relative path; empty for the backend's root.
        path: String,
    },
    /// The bucket does not exist.
    #[error("{op}: bucket {bucket:?} does not exist at {endpoint}")]
    NoSuchBucket {
        /// The operation that failed.
        op: &'static str,
        /// The bucket.
        bucket: String,
        /// The server.
        endpoint: String,
    },
    /// The backend rejected the credentials.
    #[error("{op} {backend}: the credentials were refused ({code})")]
    CredentialsRefused {
        /// The operation that failed.
        op: &'static str,
        /// The storage backend.
        backend: String,
        /// The server's error code.
        code: String,
    },
    /// The caller is authenticated but not authorized.
    #[error("{op} {backend}: access to {path:?} is denied{}", in_brackets(cause))]
    Denied {
        /// The operation that failed.
        op: &'static str,
        /// The storage backend.
        backend: String,
        /// The path relative to the backend's root.
        path: String,
        /// The store's error code and what it means; empty if the backend gives no cause.
        cause: String,
    },
    /// The store refuses for a known reason other than its access policy.
    #[error("{op} {backend}: the store refused {path:?} ({code}): {advice}")]
    Refused {
        /// The operation that failed.
        op: &'static str,
        /// The storage backend.
        backend: String,
        /// The path relative to the backend's root.
        path: String,
        /// The store's error code.
        code: String,
        /// What the user can do about the refusal.
        advice: &'static str,
    },
    /// The backend is read-only.
    #[error("{op} {backend}: it is read-only (at {path:?})")]
    ReadOnly {
        /// The operation that failed.
        op: &'static str,
        /// The storage backend.
        backend: String,
        /// The path relative to the backend's root.
        path: String,
    },
    /// The backend is full.
    #[error("{op} {backend}: no space left (at {path:?})")]
    NoSpace {
        /// The operation that failed.
        op: &'static str,
        /// The storage backend.
        backend: String,
        /// The path relative to the backend's root.
        path: String,
    },
    /// The files that are still to be copied cannot fit the target's disk.
    #[error("copy: the target has {} {} free, and needs {}", .0.free, unit(.0.counts_inodes), .0.needed)]
    NoRoom(Shortfall),
    /// The server cannot be reached, or kept failing until the retries ended.
    #[error("{op} {backend}: the server cannot be reached or does not answer ({why})")]
    Unreachable {
        /// The operation that failed.
        op: &'static str,
        /// The storage backend.
        backend: String,
        /// The last failure.
        why: String,
    },
    /// The store keeps failing to read one object, although it answers other requests.
    #[error(
        "read {backend}: the store keeps failing to read {path:?} and answers otherwise, so it is damaged there ({why})"
    )]
    Unreadable {
        /// The storage backend.
        backend: String,
        /// The path relative to the backend's root.
        path: String,
        /// The last failure.
        why: String,
    },
    /// The server's checksum showed that the data was corrupted in transit.
    #[error("{op} {backend}: {path:?} arrived damaged ({code})")]
    Damaged {
        /// The operation that failed.
        op: &'static str,
        /// The storage backend.
        backend: String,
        /// The path relative to the backend's root.
        path: String,
        /// The server's error code.
        code: String,
    },
    /// Any other error response.
    #[error("{op} {backend}: the server returned {status} {code} for {path:?}")]
    Server {
        /// The operation that failed.
        op: &'static str,
        /// The storage backend.
        backend: String,
        /// The path relative to the backend's root.
        path: String,
        /// HTTP status.
        status: u16,
        /// The server's code, empty when it gave none.
        code: String,
    },
    /// Any other file system error.
    #[error("{op} {backend}: {path:?}")]
    Io {
        /// The operation that failed.
        op: &'static str,
        /// The storage backend.
        backend: String,
        /// The path relative to the backend's root.
        path: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// An entry that a dataset cannot hold.
    #[error("list {backend}: {name:?} cannot be part of a dataset: {why}")]
    BadEntry {
        /// The storage backend.
        backend: String,
        /// The entry's name, escaped.
        name: String,
        /// What is wrong with the entry.
        why: String,
    },
    /// Two mounts of a dataset provide the same path.
    #[error("list mounts: {path:?} comes from two mounts")]
    MountConflict {
        /// The path that both have.
        path: String,
    },
    /// The object was replaced between listing and reading.
    #[error("read {backend}: {path:?} changed since it was listed")]
    Changed {
        /// The storage backend.
        backend: String,
        /// The path relative to the backend's root.
        path: String,
    },
    /// Most of the source vanished while it was copied, as when a volume is unmounted.
    #[error("copy: most files left the source while it was read, such as {}", first_paths(paths))]
    SourceChanged {
        /// Some of the paths.
        paths: Vec<RelativePath>,
    },
    /// The source of a mirror cannot be listed, so nothing was written.
    #[error(transparent)]
    SourceUnlisted(Box<Self>),
    /// Some files could not be copied, and the job requires all of them.
    #[error("copy: {what}")]
    Incomplete {
        /// The number of these files, and the first few of them.
        what: String,
    },
    /// The source does not match its manifest.
    #[error("copy: the source differs from its manifest at {}", first_paths(paths))]
    SourceDiffers {
        /// Some of the paths that differ.
        paths: Vec<RelativePath>,
    },
    /// Neither a copy nor its area has a file of a kept version.
    #[error(
        "read {backend}: {path:?} is damaged in this copy, or was changed or removed before it could be set aside; only another \
         copy or a backup has it, and `fluvial verify --repair` looks for one"
    )]
    /// A file of a kept version is neither in the copy nor among the files that were saved for its earlier versions.
    NotKept {
        /// The version and its copy.
        backend: String,
        /// The file.
        path: String,
    },
    /// Somebody else's file at the target is not replaced, because it cannot be set aside first.
    #[error("Fluvial did not write {path:?} and cannot keep it ({why}); {advice}")]
    NotSetAside {
        /// The file.
        path: String,
        /// Why it cannot be set aside.
        why: String,
        /// How to replace it all the same.
        advice: &'static str,
    },
    /// The data read back from the target differs from the source's.
    #[error("verify {backend}: the contents of {path:?} differ from the copied data")]
    DigestMismatch {
        /// The target.
        backend: String,
        /// The file.
        path: String,
    },
    /// The target's contents differ from what was copied.
    #[error("verify {backend}: {}", mismatch(missing, extra, different))]
    TargetMismatch {
        /// The target.
        backend: String,
        /// Some of the missing paths.
        missing: Vec<RelativePath>,
        /// Some of the paths that should not be there.
        extra: Vec<RelativePath>,
        /// Some of the paths that have another size, time, mode or kind.
        different: Vec<RelativePath>,
    },
    /// The target's manifest root differs from the expected one, although no single path was found to differ.
    #[error("verify {backend}: manifest root {found}, expected {expected}")]
    RootMismatch {
        /// The target.
        backend: String,
        /// The source's root.
        expected: Root,
        /// The target's root.
        found: Root,
    },
    /// The target already exists.
    #[error("copy to {backend}: the target already exists and was not created by this job; name a new or empty one")]
    TargetExists {
        /// The target.
        backend: String,
    },
    /// A job with this id was started with different parameters.
    #[error("copy: job {job:?} was started with another {what}; discard it first")]
    JobDiffers {
        /// The job.
        job: String,
        /// The parameter that differs.
        what: &'static str,
    },
    /// A parameter of the job is invalid, or does not suit its source or target.
    #[error("copy: {what}")]
    BadJob {
        /// The problem and the expected value.
        what: String,
    },
    /// The sources have more bytes than the copy may have.
    #[error("copy: the sources have {bytes} bytes, more than is allowed")]
    TooLarge {
        /// The size of the sources.
        bytes: u64,
    },
    /// The work was cancelled; it can be continued or discarded.
    #[error("{op}: cancelled")]
    Cancelled {
        /// The operation that failed.
        op: &'static str,
    },
    /// The journal or a listing could not be used.
    #[error("{op}: journal {file}")]
    Journal {
        /// The operation that failed.
        op: &'static str,
        /// The file.
        file: String,
        /// The cause.
        #[source]
        source: rusqlite::Error,
    },
    /// A block could not be stored or is damaged.
    #[error("{op}: block store {file}")]
    Blocks {
        /// The operation that failed.
        op: &'static str,
        /// The file.
        file: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The manifest could not be read.
    #[error("{op}: read manifest")]
    Manifest {
        /// The operation that failed.
        op: &'static str,
        /// The cause.
        #[source]
        source: ReadError,
    },
    /// The target has files in common with a source, a repository or another copy.
    #[error("{message}")]
    Overlap {
        /// Names the location and its owner, and says what the user can do.
        message: String,
    },
    /// The target's claim (its record of ownership) belongs to somebody else, or is newer than the hub's.
    #[error("{message}")]
    NotOwner {
        /// Names the location and its owner, and says what the user can do.
        message: String,
    },
    /// Another dataset or fleet has synced to the target, and the hub does not know the versions that it keeps there.
    #[error("another dataset or fleet has synced to this copy; the next sync takes over its restore points")]
    Predecessor(Box<Predecessor>),
    /// The manifest could not be built.
    #[error("build manifest: {why}")]
    Build {
        /// The cause.
        why: String,
    },
}

/// Quotes a path for a message. The empty path, which is the location itself, becomes "it".
fn subject(path: &str) -> String {
    if path.is_empty() { "it".to_owned() } else { format!("{path:?}") }
}

/// By how much the files that are still to be copied exceed the target's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shortfall {
    /// The room that the files need.
    pub needed: u64,
    /// The room that the disk has.
    pub free: u64,
    /// Whether the two figures are inodes rather than bytes.
    pub counts_inodes: bool,
    /// Whether the pass would remove files after its writes.
    pub removes_later: bool,
}

const fn unit(counts_inodes: bool) -> &'static str {
    if counts_inodes { "inodes" } else { "bytes" }
}

/// Formats `text` as a suffix in parentheses, or as nothing if it is empty.
fn in_brackets(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!(" ({text})") }
}

/// Quotes the first five paths for a message, and says how many more there are.
fn first_paths(paths: &[RelativePath]) -> String {
    let first: Vec<_> = paths.iter().take(5).map(|path| format!("{:?}", path.as_str())).collect();
    let more = paths.len().saturating_sub(first.len());
    if more == 0 { first.join(", ") } else { format!("{} and {more} more", first.join(", ")) }
}

/// Names the first few missing, unexpected and different paths in one line, leaving out empty groups.
fn mismatch(missing: &[RelativePath], extra: &[RelativePath], different: &[RelativePath]) -> String {
    [("missing", missing), ("not expected", extra), ("different", different)]
        .into_iter()
        .filter(|(_, paths)| !paths.is_empty())
        .map(|(word, paths)| format!("{word}: {}", first_paths(paths)))
        .collect::<Vec<_>>()
        .join("; ")
}

/// Whether an I/O error is a temporary fault of a network file system, or a temporary shortage on this machine.
fn is_transient_io(error: &io::Error) -> bool {
    use nix::libc::{EAGAIN, EHOSTDOWN, EHOSTUNREACH, EINTR, EMFILE, ENETUNREACH, ENFILE, ESTALE, ETIMEDOUT};
    let transient = [EAGAIN, EHOSTDOWN, EHOSTUNREACH, EINTR, EMFILE, ENETUNREACH, ENFILE, ESTALE, ETIMEDOUT];
    error.raw_os_error().is_some_and(|number| transient.contains(&number))
}

impl TransferError {
    /// Whether the same call may succeed later without anybody changing anything.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Damaged { .. } | Self::Changed { .. })
            || matches!(self, Self::SourceChanged { .. })
            || matches!(self, Self::Server { status, .. } if (*status >= 500 && *status != 501) || matches!(status, 408 | 429))
            || matches!(self, Self::Io { source, .. } if is_transient_io(source))
            || self.lost_part()
    }

    /// Whether the store asks for fewer requests.
    pub fn is_throttled(&self) -> bool {
        matches!(self, Self::Server { status, code, .. } if *status == 429 || code == "SlowDown")
    }

    /// Whether the server no longer has a multipart upload, or rejects a part that it had acknowledged. The latter can
    /// happen if a request of an abandoned run overwrites the part.
    pub fn lost_part(&self) -> bool {
        matches!(self, Self::Server { code, .. } if code == "InvalidPart" || code == "NoSuchUpload")
    }

    /// Maps an I/O error to the matching variant.
    pub fn io(op: &'static str, backend: &str, path: &str, source: io::Error) -> Self {
        let backend = backend.to_owned();
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::NotFound => Self::NotFound { op, backend, path },
            io::ErrorKind::PermissionDenied => Self::Denied { op, backend, path, cause: String::new() },
            io::ErrorKind::ReadOnlyFilesystem => Self::ReadOnly { op, backend, path },
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::NoSpace { op, backend, path },
            _ => Self::Io { op, backend, path, source },
        }
    }
}
