//! ⑤ Relays: an agent reads sources it cannot reach through another agent.
//!
//! The hub assigns the source agent to serve one migration's sources to one cluster ([`serve`]). The target agent reads
//! them as a storage backend ([`backend`]), so copy, resume and verification work as usual. If only the target agent
//! listens, the source agent dials it and serves over that connection ([`reverse`]).
//!
//! A Kubernetes cluster uses the same protocol for storage its agent cannot see ([`exported`]): PVCs through an exporter
//! pod, and host directories through a node.
//!
//! Invariants: only the assigned cluster can read, only the assigned sources, and only while the assignment lasts; data
//! exported without an assignment is served only within the cluster; a read returns exactly the file version that was
//! listed.

pub mod backend;
pub mod exported;
pub mod reverse;
pub mod serve;

use fluvial_model::manifest::{Entry, File, RelativePath};
use fluvial_proto::v1;
use fluvial_transfer::backend::{Found, Tag};

pub use backend::RelayBackend;
pub use exported::ExportedBackend;
pub use reverse::ReverseConnections;
pub use serve::{Claims, Given, Relays};

fn to_wire(found: Found) -> v1::RelayEntry {
    let entry = match found.entry {
        Entry::File(file) => {
            v1::relay_entry::Entry::File(v1::RelayFile { size: file.size, mtime_ns: file.mtime_ns, mode: file.mode })
        }
        Entry::Symlink { target } => v1::relay_entry::Entry::Symlink(target),
        Entry::Directory { mode } => v1::relay_entry::Entry::Directory(v1::RelayDirectory { mode: Some(mode) }),
    };
    v1::RelayEntry { path: found.path.to_string(), tag: found.tag.0, entry: Some(entry) }
}

/// Decodes an entry, or returns `None` if it is not valid in a dataset.
fn from_wire(entry: v1::RelayEntry) -> Option<Found> {
    let path = if entry.path.is_empty() { RelativePath::root() } else { RelativePath::parse(&entry.path).ok()? };
    let tag = Tag(entry.tag);
    let entry = match entry.entry? {
        v1::relay_entry::Entry::File(v1::RelayFile { size, mtime_ns, mode }) => {
            Entry::File(File { size, mtime_ns, mode, digest: None })
        }
        v1::relay_entry::Entry::Symlink(target) => Entry::Symlink { target },
        v1::relay_entry::Entry::Directory(v1::RelayDirectory { mode }) => {
            mode.map_or(Entry::DIRECTORY, |mode| Entry::Directory { mode })
        }
    };
    Some(Found { path, entry, tag })
}
