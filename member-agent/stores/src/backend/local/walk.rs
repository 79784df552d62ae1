//! Walks a directory, visiting every selected entry once. Unsupported entries are refused or skipped; unreadable ones
//! are recorded.
//!
//! An entry that vanishes during the walk is left out.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, FileType, Metadata, ReadDir};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::reporting::problem::SKIPPING_ADVICE;
use nix::fcntl::{AT_FDCWD, AtFlags};
use nix::libc::ELOOP;
use nix::unistd::{AccessFlags, faccessat, geteuid};
use tokio::sync::mpsc;

use super::files::{Inner, OUTSIDE, is_temporary, mtime_of, tag_of};
use super::losses::Losses;
use super::{acl, write};
use crate::access::{data_dirs, protected};
use crate::backend::selector::Pass;
use crate::backend::skipped;
use crate::backend::types::{Found, Tag, check_link, check_link_target};
use crate::error::TransferError;

/// Appended to a listing prefix to select exactly one entry and everything below it. That entry is looked up directly,
/// whereas any other prefix needs a scan of its directory.
pub const EXACT: &str = "/.";
/// How many entries are sent as one batch, because waking the receiver costs more than listing a file.
const BURST: usize = 512;

/// Sends every entry except temporary files to `found`, and returns those temporary files. Stops early if the receiver
/// is dropped.
pub(super) fn walk(inner: &Inner, found: &mpsc::Sender<Found>) -> Result<Vec<Found>, TransferError> {
    let mut walk = Walk::new(inner, found);
    let metadata = root_metadata(inner)?;
    match inner.single_file() {
        Some(name) if inner.view.selector.skips(name.as_str(), false) => {}
        Some(name) => {
            walk.accept(stat_entry("list", inner, &name, &inner.root, &metadata)?, &inner.root, &metadata)?;
        }
        None => {
            let entries = enter(&inner.root).map_err(|error| inner.failed("list", "", error))?;
            walk.read(&RelativePath::root(), entries, &[""])?;
        }
    }
    walk.finish()
}

/// Sends the entries whose paths begin with one of `prefixes`, and the directories above them. Returns `false` if only
/// a whole walk can tell what is there.
pub(super) fn walk_prefixes(
    inner: &Inner,
    prefixes: &[String],
    entry_sender: &mpsc::Sender<Found>,
) -> Result<bool, TransferError> {
    // An empty root may be the mount point of an unmounted file system, which only a full walk handles.
    let has_entries =
        inner.resolved(&inner.root, |_, root| enter(root)).is_ok_and(|mut entries| entries.next().is_some());
    if !has_entries || inner.view.selector.has_include() || inner.view.follows_links_within.is_some() {
        return Ok(false);
    }
    // Group the prefixes by directory, into the exact names and the beginnings of names that are wanted there.
    let mut wanted_by_directory = BTreeMap::<&str, (Vec<&str>, Vec<&str>)>::new();
    for prefix in prefixes {
        let exact_path = prefix.strip_suffix(EXACT);
        let path = exact_path.unwrap_or(prefix);
        let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
        let (exact_names, name_prefixes) = wanted_by_directory.entry(directory).or_default();
        if exact_path.is_some() {
            exact_names.push(name);
        } else {
            name_prefixes.push(name);
        }
    }
    let mut walk = Walk::new(inner, entry_sender);
    'directories: for (path, (exact_names, name_prefixes)) in wanted_by_directory {
        // Descend to the directory, and list each directory on the way.
        let mut directory = RelativePath::root();
        for name in path.split_terminator('/') {
            let Ok(subdirectory) = directory.join(name) else { return Ok(false) };
            // `look_up` queues a directory for reading. It is dequeued below, so that it is listed without its
            // contents.
            let queued_before = walk.open.len();
            let is_directory = true;
            if inner.view.selector.skips(subdirectory.as_str(), is_directory)
                || !walk.look_up(&directory, &subdirectory)?
            {
                continue 'directories;
            }
            let is_open = walk.open.len() > queued_before
                && inner.resolved(&inner.full(&subdirectory), |_, directory| enter(directory)).is_ok();
            if !is_open {
                return Ok(false);
            }
            let Some(entry) = walk.open.pop() else { return Ok(false) };
            walk.list(entry)?;
            directory = subdirectory;
        }

        // Look up the exact names, and scan the directory only if beginnings of names are wanted.
        for name in exact_names {
            let Ok(path) = directory.join(name) else { return Ok(false) };
            walk.look_up(&directory, &path)?;
        }
        if !name_prefixes.is_empty() {
            let Ok(entries) = inner.resolved(&inner.full(&directory), |_, full| enter(full)) else { return Ok(false) };
            walk.read(&directory, entries, &name_prefixes)?;
        }
    }
    walk.finish().map(|_| true)
}

fn root_metadata(inner: &Inner) -> Result<Metadata, TransferError> {
    inner.resolved(&inner.root, |_, root| fs::metadata(root)).map_err(|error| inner.failed("list", "", error))
}

/// Opens a directory for listing. It goes through the entry `.`, so that it also fails without search permission, which
/// inspecting the entries needs.
fn enter(directory: &Path) -> io::Result<ReadDir> {
    fs::read_dir(directory.join("."))
}

fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

struct Walk<'a> {
    inner: &'a Inner,
    found: &'a mpsc::Sender<Found>,
    pass: Pass,
    /// Directories that are still to be read and listed: bounded by the directories of the tree, not by its files.
    open: Vec<Found>,
    unsent: Vec<Found>,
    temporary: Vec<Found>,
    user: u32,
    losses: Losses,
}

impl<'a> Walk<'a> {
    fn new(inner: &'a Inner, found: &'a mpsc::Sender<Found>) -> Self {
        let pass = inner.view.selector.pass();
        let user = geteuid().as_raw();
        Self {
            inner,
            found,
            pass,
            open: Vec::new(),
            unsent: Vec::new(),
            temporary: Vec::new(),
            user,
            losses: Losses::default(),
        }
    }

    /// Walks the queued directories and all that are below them, and returns the temporary files that were seen.
    fn finish(mut self) -> Result<Vec<Found>, TransferError> {
        let inner = self.inner;
        while let Some(directory) = self.open.pop()
            && !self.found.is_closed()
        {
            let path = directory.path.clone();
            match inner.resolved(&inner.full(&path), |_, full| enter(full)) {
                Ok(entries) => {
                    // With `include` patterns, it is not known yet whether the directory will be listed.
                    if inner.view.reports_losses && !inner.view.selector.has_include() {
                        inner.skipped.extend(Losses::of_directory(&path, &inner.full(&path)));
                    }
                    self.list(directory)?;
                    self.read(&path, entries, &[""])?;
                }
                Err(error) if is_gone(&error) => {}
                Err(error) if error.kind() == ErrorKind::PermissionDenied => self.unreadable(directory)?,
                Err(error) => return Err(inner.failed("list", path.as_str(), error)),
            }
        }
        self.flush();
        // Check the root again, so that a tree that was moved away during the walk is reported as missing instead of as
        // smaller.
        root_metadata(inner).map(|_| self.temporary)
    }

    /// Visits one entry of a directory. Returns whether it exists.
    fn look_up(&mut self, directory: &RelativePath, path: &RelativePath) -> Result<bool, TransferError> {
        let full = self.inner.full(path);
        let name = OsStr::new(path.name().unwrap_or_default());
        match fs::symlink_metadata(&full) {
            Ok(metadata) => {
                self.visit(directory, name, &full, Some(metadata.file_type()), || Ok(metadata)).map(|()| true)
            }
            Err(error) if is_gone(&error) => Ok(false),
            Err(error) => Err(self.inner.failed("list", path.as_str(), error)),
        }
    }

    /// Visits those `entries` of `directory` whose names begin with one of `name_prefixes`.
    fn read(
        &mut self,
        directory: &RelativePath,
        entries: ReadDir,
        name_prefixes: &[&str],
    ) -> Result<(), TransferError> {
        let inner = self.inner;
        let entry_sender = self.found;
        for entry in entries {
            if entry_sender.is_closed() {
                break;
            }
            match entry {
                Ok(entry) => {
                    let name = entry.file_name();
                    if name_prefixes.iter().any(|prefix| name.as_bytes().starts_with(prefix.as_bytes())) {
                        self.visit(directory, &name, &entry.path(), entry.file_type().ok(), || entry.metadata())?;
                    }
                }
                Err(error) if is_gone(&error) => {}
                Err(error) => return Err(inner.failed("list", directory.as_str(), error)),
            }
        }
        Ok(())
    }

    /// Lists the entry `name` of `directory`, or records why it is left out. `full_path` is its local path.
    fn visit(
        &mut self,
        directory: &RelativePath,
        name: &OsStr,
        full_path: &Path,
        kind: Option<FileType>,
        metadata: impl FnOnce() -> io::Result<Metadata>,
    ) -> Result<(), TransferError> {
        let inner = self.inner;
        let path_text_of =
            |name: &str| if directory.is_root() { name.to_owned() } else { format!("{directory}/{name}") };
        let is_followed = inner.view.follows_links_within.is_some() && kind.is_some_and(|kind| kind.is_symlink());
        let is_directory = if is_followed { full_path.is_dir() } else { kind.is_none_or(|kind| kind.is_dir()) };
        let path_text = path_text_of(&name.to_string_lossy());
        // The filter comes first, so that an excluded entry is neither inspected nor reported for its name.
        if inner.view.selector.skips(&path_text, is_directory) {
            return Ok(());
        }
        // A user with limited access to folders must not get protected files, such as the keys of a hub or an agent.
        if !inner.view.folder_access.is_unrestricted()
            && (inner.view.protected.covers(full_path) || (is_directory && data_dirs::is_data_dir(full_path)))
        {
            inner.skipped.record(path_text, protected::REASON);
            return Ok(());
        }

        // Check that the name is one that a dataset can hold.
        let path = match name.to_str().map(|name| directory.join(name)) {
            Some(Ok(path)) => path,
            Some(Err(error)) => return self.unsupported(&path_text, path_text.escape_debug(), error),
            None => {
                let escaped = name.as_bytes().escape_ascii().to_string();
                let shown_name = format!("{}{escaped}", path_text_of("").escape_debug());
                return self.unsupported(&path_text_of(&escaped), shown_name, skipped::not_utf8(is_directory));
            }
        };

        // Inspect the entry, or the target of a followed link.
        let metadata = if is_followed { self.follow(directory, full_path) } else { metadata() };
        let inspection = match metadata {
            Ok(metadata) => stat_entry("list", inner, &path, full_path, &metadata).map(|found| (found, metadata)),
            // A dangling or looping link leads to no file, so nothing is lost by leaving it out.
            Err(error) if is_followed && (is_gone(&error) || error.raw_os_error() == Some(ELOOP)) => {
                let why =
                    if is_gone(&error) { "the target of the link does not exist" } else { "the link forms a loop" };
                inner.skipped.record(path_text, why);
                return Ok(());
            }
            Err(error) if error.kind() == OUTSIDE => {
                return self.unsupported(&path_text, path_text.escape_debug(), error);
            }
            Err(error) => Err(inner.failed("list", &path_text, error)),
        };
        match inspection {
            Ok((found, metadata)) => self.accept(found, full_path, &metadata),
            // The entry was removed after its directory was read.
            Err(TransferError::NotFound { .. }) => Ok(()),
            Err(TransferError::BadEntry { name, why, .. }) => self.unsupported(&path_text, name, why),
            // Only the name is known. The entry is listed anyway, so that it is not mistaken for deleted.
            Err(TransferError::Denied { .. }) => {
                let file = File { size: 0, mtime_ns: 0, mode: 0, digest: None };
                let entry = if is_directory { Entry::Directory { mode: 0o700 } } else { Entry::File(file) };
                self.unreadable(Found { path, entry, tag: Tag(String::new()) })
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the metadata of the target of a link in `directory`. A link to one of its own parent directories is
    /// reported as a loop.
    fn follow(&self, directory: &RelativePath, link: &Path) -> io::Result<Metadata> {
        self.inner.resolved(link, |boundary, target| {
            let metadata = write::stat_inside(boundary, target)?;
            if metadata.is_dir() {
                for above in std::iter::successors(Some(directory.clone()), RelativePath::parent) {
                    if self.inner.full(&above).canonicalize()?.starts_with(target) {
                        return Err(io::Error::from_raw_os_error(ELOOP));
                    }
                }
            }
            Ok(metadata)
        })
    }

    /// Whether the mode alone shows that the agent may read a file. A file server may treat root as an anonymous user,
    /// so root needs the file to be readable by all.
    fn reads_as_owner(&self, metadata: &Metadata) -> bool {
        let needed = if self.user == 0 { 0o444 } else { 0o400 };
        metadata.uid() == self.user && metadata.mode() & needed == needed
    }

    /// Lists a file or link unless it cannot be read. A directory is queued, and is listed when it has been opened.
    fn accept(&mut self, found: Found, full: &Path, metadata: &Metadata) -> Result<(), TransferError> {
        let is_own = self.reads_as_owner(metadata);
        match found.entry {
            Entry::Directory { .. } => {
                self.open.push(found);
                Ok(())
            }
            Entry::File(_) if self.inner.view.protected.covers(full) => self.unreadable(found),
            Entry::File(_) if self.inner.view.reports_unreadable && !is_own && self.is_denied(full) => {
                self.unreadable(found)
            }
            Entry::File(_) if self.inner.view.reports_losses && !found.path.name().is_some_and(is_temporary) => {
                self.inner.skipped.extend(self.losses.of_file(&found.path, full, metadata));
                self.list(found)
            }
            _ => self.list(found),
        }
    }

    /// Whether the agent may not read a file. Opening every file would be slow on network file systems, so a file is
    /// opened only to confirm that `faccessat` was right to refuse.
    fn is_denied(&self, file: &Path) -> bool {
        faccessat(AT_FDCWD, file, AccessFlags::R_OK, AtFlags::AT_EACCESS).is_err()
            && self
                .inner
                .resolved(file, write::open_inside)
                .is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    }

    /// Passes an entry through the location's filter, and queues what the filter selects for the receiver.
    fn list(&mut self, found: Found) -> Result<(), TransferError> {
        self.pass.offer(found).map(|entries| self.send(entries))
    }

    /// Queues entries for the receiver, and sends them once a batch is full. Temporary files are set aside instead.
    fn send(&mut self, entries: Vec<Found>) {
        for found in entries {
            let is_hidden = !found.entry.is_directory() && found.path.name().is_some_and(is_temporary);
            if is_hidden {
                self.temporary.push(found);
            } else {
                self.unsent.push(found);
            }
        }
        if self.unsent.len() >= BURST {
            self.flush();
        }
    }

    fn flush(&mut self) {
        for entry in self.unsent.drain(..) {
            // A failed send is ignored, because the walk stops by itself when it sees that the receiver is gone.
            let _ = self.found.blocking_send(entry);
        }
    }

    /// Whether a path is protected, either as it is written or after resolving its links.
    fn is_protected(&self, path: &RelativePath) -> bool {
        let full = self.inner.full(path);
        self.inner.view.protected.covers(&full) || self.inner.view.protected.covers(&protected::real_path(&full))
    }

    /// Skips or reports an entry that the agent may not read, or fails, as the backend's settings say.
    fn unreadable(&mut self, found: Found) -> Result<(), TransferError> {
        let inner = self.inner;
        let is_directory = found.entry.is_directory();
        let why = if is_directory { "the agent may not list it" } else { "the agent may not read it" };
        // `lost+found` is the directory that `fsck` keeps at the top of a volume.
        if is_directory && found.path.name() == Some("lost+found") {
            inner.skipped.record(found.path.as_str(), "only root can read it");
        } else if inner.skips_unsupported && self.is_protected(&found.path) {
            inner.skipped.record(found.path.as_str(), protected::REASON);
        } else if inner.skips_unsupported && !inner.view.needs_readable {
            inner.skipped.record(found.path.as_str(), why);
        } else if inner.view.reports_unreadable {
            inner.skipped.extend([ReportedFile::new(found.path.as_str(), FileReason::Unreadable, why)]);
            self.pass.keep(found).map(|entries| self.send(entries))?;
        } else {
            return Err(inner.failed("list", found.path.as_str(), ErrorKind::PermissionDenied.into()));
        }
        Ok(())
    }

    /// Records an unsupported entry at `path` as skipped. If skipping is off, fails with the printable name `shown`.
    fn unsupported(&self, path: &str, shown: impl ToString, why: impl std::fmt::Display) -> Result<(), TransferError> {
        if self.inner.skips_unsupported {
            self.inner.skipped.record(path, why);
            return Ok(());
        }
        let why = format!("{why}; {SKIPPING_ADVICE}");
        Err(TransferError::BadEntry { backend: self.inner.name.clone(), name: shown.to_string(), why })
    }
}

/// The permission bits of a file or directory.
pub(super) fn mode_of(inner: &Inner, full: &Path, metadata: &Metadata) -> io::Result<u32> {
    let mode = metadata.mode() & 0o7777;
    if inner.view.reads_acls { acl::narrowed(full, mode) } else { Ok(mode) }
}

/// Converts one entry's metadata, rejecting anything that a dataset cannot hold.
pub(super) fn stat_entry(
    op: &'static str,
    inner: &Inner,
    path: &RelativePath,
    full_path: &Path,
    metadata: &Metadata,
) -> Result<Found, TransferError> {
    let bad_entry = |why: &str| TransferError::BadEntry {
        backend: inner.name.clone(),
        name: path.as_str().escape_debug().to_string(),
        why: why.to_owned(),
    };
    let io_error = |error| inner.failed(op, path.as_str(), error);
    let mode = || mode_of(inner, full_path, metadata).map_err(io_error);
    let kind = metadata.file_type();
    let entry = if kind.is_dir() {
        Entry::Directory { mode: mode()? }
    } else if kind.is_file() {
        let size = metadata.len();
        let mode = mode()?;
        Entry::File(File { size, mtime_ns: mtime_of(metadata), mode, digest: None })
    } else if kind.is_symlink() {
        let target = fs::read_link(full_path).map_err(io_error)?;
        let target = target.to_str().ok_or_else(|| bad_entry(skipped::LINK_NOT_UTF8))?;
        if inner.view.keeps_links {
            check_link_target(target).map_err(|why| bad_entry(&why))?;
        } else {
            let hint = "--follow-links (followLinks) takes its target instead";
            check_link(path, target).map_err(|why| bad_entry(&format!("{why}; {hint}")))?;
        }
        Entry::Symlink { target: target.to_owned() }
    } else if kind.is_fifo() {
        return Err(bad_entry(skipped::FIFO));
    } else if kind.is_socket() {
        return Err(bad_entry(skipped::SOCKET));
    } else {
        return Err(bad_entry(skipped::DEVICE));
    };
    Ok(Found { path: path.clone(), entry, tag: tag_of(metadata) })
}
