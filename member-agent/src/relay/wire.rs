//! ⑤ Converts listing entries to and from their wire format.

use fluvial_model::manifest::{Entry, File, RelativePath};
use fluvial_proto::v1;
use fluvial_transfer::backend::{Found, Tag};

pub(super) fn to_wire(found: Found) -> v1::RelayEntry {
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
pub(super) fn from_wire(entry: v1::RelayEntry) -> Option<Found> {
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
