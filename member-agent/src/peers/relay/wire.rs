//! ⑤ Converts listing entries, attributes, chunks and errors to and from their wire format.

use std::io;

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::reporting::causes::chain;
use fluvial_proto::v1;
use fluvial_stores::backend::owners::Ownership;
use fluvial_stores::backend::relay::{Chunk, Chunks};
use fluvial_stores::backend::{Attributes, Found, Tag, advice};
use fluvial_stores::error::TransferError;
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

/// The maximum number of file ranges in one batch request.
pub(super) const BATCH_RANGES: usize = 64;

/// Estimates the bytes that a message takes on the network. gRPC, HTTP/2 and TLS add at most about 0.2% and 128 bytes.
pub(super) const fn with_framing(bytes: u64) -> u64 {
    bytes + bytes / 512 + 128
}

pub(super) fn size_on_wire(message: &impl prost::Message) -> u64 {
    with_framing(message.encoded_len() as u64)
}

pub(super) fn path_from_wire(text: &str) -> Result<RelativePath, Status> {
    if text.is_empty() {
        return Ok(RelativePath::root());
    }
    RelativePath::parse(text).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Decodes a tag. An empty one becomes `None`, which accepts any version of the file.
pub(super) fn tag_from_wire(text: &str) -> Option<Tag> {
    (!text.is_empty()).then(|| Tag(text.to_owned()))
}

pub(super) fn range_to_wire(path: &RelativePath, tag: Option<&Tag>, offset: u64, length: u64) -> v1::RelayRange {
    let tag = tag.map(|tag| tag.0.clone()).unwrap_or_default();
    v1::RelayRange { path: path.to_string(), tag, offset, length, listed: false }
}

pub(super) fn chunks_to_wire(found: &Chunks) -> v1::RelayCuts {
    let (lengths, hashes) = found.chunks.iter().map(|chunk| (chunk.length, chunk.hash)).unzip();
    let part_digests = found.parts.iter().map(|digest| digest.as_bytes().to_vec().into()).collect();
    v1::RelayCuts { lengths, hashes, part_digests }
}

/// Decodes the chunks of a file. Returns `None` if the digest of a part has the wrong length.
pub(super) fn chunks_from_wire(cuts: v1::RelayCuts) -> Option<Chunks> {
    let chunks = cuts.lengths.into_iter().zip(cuts.hashes).map(|(length, hash)| Chunk { hash, length }).collect();
    let parts = cuts.part_digests.iter().map(|digest| digest[..].try_into().ok().map(Digest::from_bytes));
    Some(Chunks { chunks, parts: parts.collect::<Option<_>>()? })
}

pub(super) fn failure_to_wire(status: &Status) -> v1::RelayFailure {
    let message = status.message().to_owned();
    let details = status.details().to_vec().into();
    v1::RelayFailure { code: status.code().into(), message, details }
}

pub(super) fn failure_from_wire(failure: v1::RelayFailure) -> Status {
    Status::with_details(failure.code.into(), failure.message, failure.details)
}

pub(super) fn to_wire(found: Found) -> v1::RelayEntry {
    let entry = match found.entry {
        Entry::File(file) => {
            v1::relay_entry::Entry::File(v1::RelayFile { size: file.size, mtime_ns: file.mtime_ns, mode: file.mode })
        }
        Entry::Symlink { target } => v1::relay_entry::Entry::Symlink(target),
        Entry::Directory { mode } => v1::relay_entry::Entry::Directory(v1::RelayDirectory { mode }),
    };
    v1::RelayEntry { path: found.path.to_string(), tag: found.tag.0, entry: Some(entry) }
}

/// Decodes an entry, or returns `None` if it is not valid in a dataset.
pub(super) fn from_wire(entry: v1::RelayEntry) -> Option<Found> {
    let path = if entry.path.is_empty() { RelativePath::root() } else { RelativePath::parse(&entry.path).ok()? };
    let tag = Tag(entry.tag);
    let entry = match entry.entry? {
        v1::relay_entry::Entry::File(v1::RelayFile { size, mtime_ns, mode }) => {
            Entry::File(File { size, mtime_ns, mode, digest: None })
        }
        v1::relay_entry::Entry::Symlink(target) => Entry::Symlink { target },
        v1::relay_entry::Entry::Directory(v1::RelayDirectory { mode }) => Entry::Directory { mode },
    };
    Some(Found { path, entry, tag })
}

/// Encodes a file's ownership. `None` becomes a message without metadata.
pub(super) fn owner_to_wire(found: Option<Ownership>) -> v1::RelayOwner {
    let Some(Ownership { uid, gid, mode, mtime_ns, size }) = found else { return v1::RelayOwner::default() };
    v1::RelayOwner { uid, gid, metadata: Some(v1::RelayFile { size, mtime_ns, mode }) }
}

/// Decodes a file's ownership. A message without metadata becomes `None`.
pub(super) fn owner_from_wire(sent: v1::RelayOwner) -> Option<Ownership> {
    let v1::RelayFile { size, mtime_ns, mode } = sent.metadata?;
    Some(Ownership { uid: sent.uid, gid: sent.gid, mode, mtime_ns, size })
}

pub(super) fn attributes_to_wire(given: Attributes) -> v1::RelayAttributes {
    v1::RelayAttributes {
        content_type: given.content_type,
        content_encoding: given.content_encoding,
        cache_control: given.cache_control,
        content_disposition: given.content_disposition,
        content_language: given.content_language,
        metadata: given.metadata.into_iter().collect(),
        tags: given.tags.into_iter().collect(),
        unread: given.unread,
        has_mode: given.has_mode.0,
    }
}

pub(super) fn attributes_from_wire(given: v1::RelayAttributes) -> Attributes {
    Attributes {
        content_type: given.content_type,
        content_encoding: given.content_encoding,
        cache_control: given.cache_control,
        content_disposition: given.content_disposition,
        content_language: given.content_language,
        metadata: given.metadata.into_iter().collect(),
        tags: given.tags.into_iter().collect(),
        storage_class: None,
        has_mode: fluvial_stores::backend::HasMode(given.has_mode),
        unread: given.unread,
    }
}

pub(super) fn skipped_to_wire(file: &ReportedFile) -> v1::RelaySkipped {
    v1::RelaySkipped { path: file.path.clone(), reason: format!("{:?}", file.reason), message: file.message.clone() }
}

/// Decodes a skipped file. An unknown reason counts as unreadable.
pub(super) fn skipped_from_wire(file: v1::RelaySkipped) -> ReportedFile {
    let reason = serde_json::from_value(file.reason.into()).unwrap_or(FileReason::Unreadable);
    ReportedFile { path: file.path, reason, message: file.message }
}

/// An error of the source that a gRPC code cannot express. It travels as JSON in the details of the status.
#[derive(Serialize, Deserialize)]
enum SourceError {
    Denied { cause: String },
    CredentialsRefused { code: String },
    Refused { code: String, advice: String },
    BadEntry { name: String, why: String },
    Io { why: String, errno: Option<i32> },
    NoSpace,
    ReadOnly,
    Unsupported { path: String, why: String },
}

/// Maps a backend error to a gRPC status, which [`error_of`] maps back.
pub(super) fn status(error: &TransferError) -> Status {
    let message = chain(error);
    let (code, details) = match error {
        TransferError::NotFound { .. } => return Status::not_found(message),
        TransferError::Changed { .. } => return Status::aborted(message),
        error if error.is_transient() => return Status::unavailable(message),
        TransferError::Denied { cause, .. } => (Code::PermissionDenied, SourceError::Denied { cause: cause.clone() }),
        TransferError::CredentialsRefused { code, .. } => {
            (Code::PermissionDenied, SourceError::CredentialsRefused { code: code.clone() })
        }
        TransferError::Refused { code, advice, .. } => {
            (Code::FailedPrecondition, SourceError::Refused { code: code.clone(), advice: (*advice).to_owned() })
        }
        TransferError::BadEntry { name, why, .. } => {
            (Code::FailedPrecondition, SourceError::BadEntry { name: name.clone(), why: why.clone() })
        }
        TransferError::Io { source, path, .. } if source.kind() == io::ErrorKind::Unsupported => {
            (Code::FailedPrecondition, SourceError::Unsupported { path: path.clone(), why: source.to_string() })
        }
        TransferError::Io { source, .. } => {
            (Code::FailedPrecondition, SourceError::Io { why: source.to_string(), errno: source.raw_os_error() })
        }
        TransferError::NoSpace { .. } => (Code::FailedPrecondition, SourceError::NoSpace),
        TransferError::ReadOnly { .. } => (Code::FailedPrecondition, SourceError::ReadOnly),
        _ => return Status::failed_precondition(message),
    };
    Status::with_details(code, message, serde_json::to_vec(&details).unwrap_or_default().into())
}

/// Converts the status of a relayed call back into a backend error. If the relay itself refuses access, the error is
/// about credentials, so that no single file is blamed.
pub(super) fn error_of(op: &'static str, backend: String, path: String, status: &Status) -> TransferError {
    let message = status.message().to_owned();
    match serde_json::from_slice(status.details()) {
        Ok(SourceError::Denied { cause }) => TransferError::Denied { op, backend, path, cause },
        Ok(SourceError::CredentialsRefused { code }) => TransferError::CredentialsRefused { op, backend, code },
        Ok(SourceError::Refused { code, advice }) => {
            TransferError::Refused { op, backend, path, code, advice: advice::from_text(&advice) }
        }
        Ok(SourceError::BadEntry { name, why }) => TransferError::BadEntry { backend, name, why },
        Ok(SourceError::Io { why, errno }) => {
            let source = errno.map_or_else(|| io::Error::other(why), io::Error::from_raw_os_error);
            TransferError::Io { op, backend, path, source }
        }
        Ok(SourceError::Unsupported { path, why }) => {
            TransferError::Io { op, backend, path, source: io::Error::new(io::ErrorKind::Unsupported, why) }
        }
        Ok(SourceError::NoSpace) => TransferError::NoSpace { op, backend, path },
        Ok(SourceError::ReadOnly) => TransferError::ReadOnly { op, backend, path },
        // The status has no details, so its code decides.
        Err(_) => match status.code() {
            Code::NotFound => TransferError::NotFound { op, backend, path },
            Code::Aborted => TransferError::Changed { backend, path },
            Code::PermissionDenied | Code::Unauthenticated => {
                TransferError::CredentialsRefused { op, backend, code: message }
            }
            Code::FailedPrecondition | Code::InvalidArgument => {
                TransferError::Server { op, backend, path, status: 400, code: message }
            }
            Code::Unimplemented => TransferError::Server { op, backend, path, status: 501, code: message },
            _ => TransferError::Unreachable { op, backend, why: message },
        },
    }
}
