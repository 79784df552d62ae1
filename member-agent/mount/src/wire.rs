//! The protocol between a mount process and its agent: one JSON message per packet, some with a file descriptor
//! attached.
//!
//! The `SOCK_SEQPACKET` socket is in the agent's data directory, which is private to the agent's user. For reads, the
//! agent opens the files and passes descriptors. A writable mount's process gets credentials and writes to the write
//! targets directly.
//!
//! A mount process outlives an upgrade of its agent, which then [replaces](crate::serve::serve) it. **The hand-over is
//! the one part of this protocol that must be the same under every protocol number:**
//!
//! - `Hello`, `OpenFiles` and `Serving`, which a process sends unasked, and the `protocol` of `Welcome`;
//! - what the successor inherits: the format of the open-file table, and the meaning of inode numbers;
//! - `Unmount` and `Ended`;
//! - for a writable mount, which is replaced only once it is idle: `WriteTargets`, `WriteTarget`, `Held` and `Written`.
//!
//! These may gain optional fields. Each side skips messages that it cannot read, and a process asks for file contents
//! only after a `Welcome`, which an agent sends only to a process with its own number.

use std::io;
use std::io::{IoSlice, IoSliceMut};
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;

use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::owner::Owner;
use fluvial_base::usage::Consumer;
use fluvial_engine::CachedFile;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_seqpacket::UnixSeqpacket;
use tokio_seqpacket::ancillary::{AncillaryMessageReader, AncillaryMessageWriter, OwnedAncillaryMessage};

pub use crate::directories::PodVolume;
use crate::files::{EarlyEntry, EarlyTop};
use crate::fs::Mode;
use crate::tree::ShownVersion;
use crate::write::spec::{StagingSpec, WriteTargetSpec};

/// Maximum message size: a 4 KiB path with sixfold JSON escaping, plus a margin.
const MAX_BYTES: usize = 32 << 10;
/// The maximum number of versions in a `Hello` or `Welcome` message. Each takes up to 145 bytes.
const MAX_VERSIONS: usize = 200;
/// Ancillary buffer size, enough for one descriptor.
const ANCILLARY_BYTES: usize = 64;

/// A version, and the number that identifies it in inode numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberedVersion {
    /// The version's number within the mount. Each new version gets a higher number.
    pub number: u32,
    /// The version.
    #[serde(flatten)]
    pub shown: ShownVersion,
}

/// The newest of a mount's versions, as many as fit into a message. A mount may see thousands.
pub(crate) fn newest(versions: &[NumberedVersion]) -> Vec<NumberedVersion> {
    versions[versions.len().saturating_sub(MAX_VERSIONS)..].to_vec()
}

/// Messages from the mount process.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum FromMount {
    /// The first message of every connection.
    Hello {
        /// The id of the mount that this process serves.
        mount: String,
        /// The id of the mount process.
        pid: u32,
        /// Whether the process is already serving the mount, and is only reconnecting.
        serving: bool,
        /// The newest versions that the process knows.
        versions: Vec<NumberedVersion>,
        /// The process's protocol number.
        #[serde(default)]
        protocol: u32,
    },
    /// Carries the open-file table as the attached descriptor, for a process that later takes over the mount. A
    /// read-only mount sends it before `Serving`.
    OpenFiles,
    /// Reports that the mount is being served. The FUSE device is attached, so that another process can take over.
    Serving {
        /// The INIT request, which the kernel sends only once.
        init: Vec<u8>,
    },
    /// Reports whether fully cached files are read by the kernel directly or through the mount process.
    Mode(Mode),
    /// Data was written, so the dataset has a new version.
    Written,
    /// Confirms that the pause of writes with this id is in effect: no file is open for writing, and new writes wait.
    Held(String),
    /// Opens a file.
    Open {
        /// The request id.
        request: u64,
        /// The root hash of the version.
        root: Root,
        /// The file's path in the version.
        path: RelativePath,
    },
    /// Asks to read a bucket's object from the cache.
    ///
    /// If the cached version has no file at `path` with this size and tag, the reply is `Lost`.
    OpenObject {
        /// The request id.
        request: u64,
        /// The file's path in the dataset.
        path: RelativePath,
        /// The object's size in bytes.
        size: u64,
        /// The object's version at the source.
        tag: String,
    },
    /// Pins an already open file against eviction, if it is complete.
    Keep {
        /// The request id.
        request: u64,
        /// The root hash of the version.
        root: Root,
        /// The file's path in the version.
        path: RelativePath,
    },
    /// Asks where files are in the cache.
    Locate {
        /// The request id.
        request: u64,
        /// The root hash of the version.
        root: Root,
        /// The paths of the files in the version.
        paths: Vec<RelativePath>,
        /// Whether the mount has just opened these files directly from the cache.
        opened: bool,
    },
    /// Fills a range of the handle's cache file. The agent decides what to fetch ahead, so the mount may rely on only
    /// these bytes.
    Fill {
        /// The request id.
        request: u64,
        /// The handle of the open file.
        handle: u64,
        /// The start offset.
        offset: u64,
        /// The length in bytes.
        length: u64,
    },
    /// An uncached read, for a file that does not fit in the cache.
    Read {
        /// The request id.
        request: u64,
        /// The handle of the open file.
        handle: u64,
        /// The start offset.
        offset: u64,
        /// The length in bytes.
        length: u32,
    },
    /// Looks a path up at the sources, before the first version. The reply is `Lost` if only that version can tell.
    LookUp {
        /// The request id.
        request: u64,
        /// The path in the dataset.
        path: RelativePath,
    },
    /// An uncached read of a file that `LookUp` has found. The reply is `Lost` if the agent has no sources for it.
    ReadEarly {
        /// The request id.
        request: u64,
        /// The file's path in the dataset.
        path: RelativePath,
        /// The object's version at the source.
        tag: String,
        /// The start offset.
        offset: u64,
        /// The length in bytes.
        length: u32,
    },
    /// Waits for the first version. The reply is `Lost` once there is one.
    AwaitVersion {
        /// The request id.
        request: u64,
    },
    /// Closes a file.
    Close {
        /// The handle of the open file.
        handle: u64,
    },
    /// The mount was unmounted or failed.
    Ended {
        /// The error message, or empty after a clean unmount.
        problem: String,
    },
}

/// How an opened file is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpenedAs {
    /// The attached file is complete.
    Complete,
    /// The attached file holds the ranges requested with `Fill`.
    Filling,
    /// Uncached: no file is attached, and every range needs a `Read`.
    Uncached,
}

/// An error in wire format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The errno for the reading program.
    pub errno: i32,
    /// The message for the log.
    pub message: String,
}

/// Messages from the agent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum FromAgent {
    /// The reply to `Hello`. On takeover, `init` is non-empty and the FUSE device is attached; for a read-only mount,
    /// `OpenFiles` follows.
    Welcome {
        /// The agent's protocol number.
        protocol: u32,
        /// The mount point.
        directory: PathBuf,
        /// The source that the mount table shows for this mount.
        source: String,
        /// The directory of the manifest blocks.
        blocks: PathBuf,
        /// The newest versions that inode numbers may refer to. The last one is current.
        versions: Vec<NumberedVersion>,
        /// The device's recorded INIT request.
        init: Vec<u8>,
        /// For a writable mount: the staging settings, and the number of `WriteTarget` messages that follow.
        targets: Option<(StagingSpec, usize)>,
        /// For a writable mount: whether to skip permission checks.
        for_all: bool,
        /// Whether to put a [placeholder](crate::placeholder) beneath the mount.
        has_placeholder: bool,
        /// The consumer to whom [usage](crate::usage) is attributed.
        consumer: Box<Consumer>,
        /// Set if pods use the mount.
        volume: Option<PodVolume>,
        /// The only user whom the kernel lets in, if it does not let in all.
        only_for: Option<Owner>,
        /// Set if a read-only mount has no version yet.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        early: Option<EarlyTop>,
    },
    /// The write targets or their credentials changed. This many `WriteTarget` messages follow.
    #[serde(rename = "Homes")]
    WriteTargets(usize),
    /// One write target.
    #[serde(rename = "Home")]
    WriteTarget(WriteTargetSpec),
    /// Carries the previous process's open-file table as the attached descriptor.
    OpenFiles,
    /// A newer version is current.
    Version(NumberedVersion),
    /// The reply to a request that opened a file.
    Opened {
        /// The id of the request being answered.
        request: u64,
        /// The handle of the open file.
        handle: u64,
        /// How the mount process must read the file.
        opened: OpenedAs,
    },
    /// The reply to `Locate`.
    Located {
        /// The id of the request being answered.
        request: u64,
        /// One location for each requested path. The list is empty if the cache cannot answer.
        files: Vec<Option<CachedFile>>,
    },
    /// The reply to `LookUp`.
    Found {
        /// The id of the request being answered.
        request: u64,
        /// What is at the path, if anything.
        entry: Option<EarlyEntry>,
    },
    /// The requested range is cached.
    Filled {
        /// The id of the request being answered.
        request: u64,
        /// Whether the whole file is now cached.
        complete: bool,
    },
    /// The handle is closed or its file cannot be filled, so the file must be reopened. In reply to `Keep`: the file is
    /// not complete.
    Lost {
        /// The id of the request being answered.
        request: u64,
    },
    /// The requested data, in the attached file.
    Contents {
        /// The id of the request being answered.
        request: u64,
        /// The number of bytes in the attached file.
        length: u32,
    },
    /// A request failed.
    Failed {
        /// The id of the request being answered.
        request: u64,
        /// The error.
        failure: Failure,
    },
    /// Requests an unmount.
    Unmount,
}

/// A message, and the file that came with it.
pub struct Received<T> {
    /// The message.
    pub message: T,
    /// The attached file descriptor, if any.
    pub file: Option<OwnedFd>,
}

/// Sends one message.
///
/// # Errors
/// When the other side is gone, or the message is too long.
pub async fn send<T: Serialize>(
    socket: &UnixSeqpacket,
    message: &T,
    file: Option<&(impl AsFd + Sync)>,
) -> io::Result<()> {
    let bytes = serde_json::to_vec(message)?;
    if bytes.len() > MAX_BYTES {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the message is too long"));
    }
    let mut buffer = [0; ANCILLARY_BYTES];
    let mut ancillary = AncillaryMessageWriter::new(&mut buffer);
    if let Some(file) = file {
        ancillary.add_fds([file.as_fd()]).map_err(|_| io::Error::other("there is no room for the file"))?;
    }
    socket.send_vectored_with_ancillary(&[IoSlice::new(&bytes)], &mut ancillary).await.map(drop)
}

/// Like [`receive`], but skips the messages that it cannot read, which a peer with another protocol number may send.
pub(crate) async fn receive_known<T: DeserializeOwned>(socket: &UnixSeqpacket) -> io::Result<Option<Received<T>>> {
    loop {
        match receive(socket).await {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => tracing::warn!(%error, "skipped a message"),
            received => return received,
        }
    }
}

/// Receives one message, or `None` if the peer has disconnected.
///
/// # Errors
/// If the socket fails or the message is malformed.
pub async fn receive<T: DeserializeOwned>(socket: &UnixSeqpacket) -> io::Result<Option<Received<T>>> {
    let mut bytes = vec![0; MAX_BYTES];
    let mut ancillary_buffer = [0; ANCILLARY_BYTES];
    let (info, ancillary): (_, AncillaryMessageReader<'_>) =
        socket.recv_vectored_with_ancillary(&mut [IoSliceMut::new(&mut bytes)], &mut ancillary_buffer).await?;
    let length = info.bytes_read();
    let mut file = None;
    for message in ancillary.into_messages() {
        if let OwnedAncillaryMessage::FileDescriptors(files) = message {
            file = files.into_iter().next();
        }
    }
    if length == 0 {
        return Ok(None);
    }
    let message = serde_json::from_slice(&bytes[..length])?;
    Ok(Some(Received { message, file }))
}
