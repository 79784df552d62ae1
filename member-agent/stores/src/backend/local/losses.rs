//! Finds what a copy of a folder's entries loses: hard links, ACLs and extended attributes. That takes one system call
//! for each entry.

use std::collections::HashMap;
use std::fs::Metadata;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::manifest::path::RelativePath;

/// How many files with several hard links a walk remembers. Further ones are reported even if their other links are
/// outside the tree.
const MAX_REMEMBERED: usize = 100_000;
const HARD_LINK: &str = "it is a hard link, and each of its names becomes a separate file";
const ACL: &str = "its ACL is left out";
const ATTRIBUTES: &str = "its extended attributes are left out";

/// The hard-linked files that one directory walk has seen, for reporting the metadata that a copy loses.
#[derive(Default)]
pub(super) struct Losses {
    /// The files with several hard links, by device and inode. The value is the report's row for the first name, which
    /// is held back until a second name inside the tree is found.
    linked: HashMap<(u64, u64), Option<ReportedFile>>,
}

impl Losses {
    /// Returns the report's row for the ACL and extended attributes that a copy of this directory loses, if it has any.
    pub(super) fn of_directory(path: &RelativePath, full: &Path) -> Option<ReportedFile> {
        row(path, &lost_attributes(full))
    }

    /// Returns the report's rows for the metadata that a copy of this file loses. A later row for a path replaces an
    /// earlier one.
    ///
    /// A hard link is reported only when a second name of the file is found. The result then includes the row for the
    /// first name.
    pub(super) fn of_file(&mut self, path: &RelativePath, full: &Path, metadata: &Metadata) -> Vec<ReportedFile> {
        let lost = lost_attributes(full);
        if metadata.nlink() < 2 {
            return row(path, &lost).into_iter().collect();
        }
        let as_link = row(path, &[&[HARD_LINK], &lost[..]].concat());
        let inode = (metadata.dev(), metadata.ino());
        if let Some(first) = self.linked.get_mut(&inode) {
            return first.take().into_iter().chain(as_link).collect();
        }
        if self.linked.len() == MAX_REMEMBERED {
            return as_link.into_iter().collect();
        }
        self.linked.insert(inode, as_link);
        row(path, &lost).into_iter().collect()
    }
}

/// Builds the report's row that lists the `lost` metadata of a path, or returns `None` if nothing is lost.
fn row(path: &RelativePath, lost: &[&str]) -> Option<ReportedFile> {
    (!lost.is_empty()).then(|| ReportedFile::new(path, FileReason::MetadataDropped, lost.join("; ")))
}

/// Returns a message for each kind of extended attribute that a copy of this file loses. Only those that users set
/// count, because the labels that a system gives to every file do not belong in a copy.
fn lost_attributes(full: &Path) -> Vec<&'static str> {
    // A file system without extended attributes fails the call, and has none to lose.
    let names: Vec<_> = xattr::list_deref(full).into_iter().flatten().collect();
    let has = |prefix: &str| names.iter().any(|name| name.as_bytes().starts_with(prefix.as_bytes()));
    let kinds = [(has("system.posix_acl_"), ACL), (has("user.") || has("security.capability"), ATTRIBUTES)];
    kinds.into_iter().filter_map(|(is_lost, message)| is_lost.then_some(message)).collect()
}
