//! Writing into a directory, sparse and never outside it.

use std::fs::{self, File as FsFile, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fluvial_base::manifest::File;
use jiff::Timestamp;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use super::files::{is_sparse, mtime_of, read_range, tag_of};
use crate::backend::types::{PROBE, Tag, written_mode};

/// The receipt of a part that [`write_and_compare`] has written.
pub(super) const COMPARED: &str = "compared";
/// The size in bytes of the all-zero blocks that are left as holes instead of being written. It is the block size of
/// common file systems.
const ZERO_RUN: usize = 4096;
/// The most bytes in one write call. Larger writes make the page cache use huge pages, which a virtual machine may
/// first have to reclaim from its host.
const LONGEST_WRITE: usize = 256 << 10;
/// Above this many files, one `syncfs` is cheaper than syncing each.
const SYNC_EACH_LIMIT: usize = 4;

/// Fails if a directory between `root` and `full` is a symlink. One may have been replaced with a link since the
/// listing.
fn check_ancestors(root: &Path, full: &Path) -> io::Result<()> {
    let Ok(below) = full.strip_prefix(root) else { return Err(io::ErrorKind::InvalidInput.into()) };
    let mut at = root.to_owned();
    for component in below.parent().into_iter().flat_map(Path::components) {
        at.push(component);
        if fs::symlink_metadata(&at)?.is_symlink() {
            // What lies behind a link is not in the tree, so the link counts as a file in the way.
            return Err(io::Error::from_raw_os_error(nix::libc::ENOTDIR));
        }
    }
    Ok(())
}

/// Opens a regular file for reading, without following symlinks.
pub(super) fn open_inside(root: &Path, full: &Path) -> io::Result<FsFile> {
    check_ancestors(root, full)?;
    let flags = nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK;
    OpenOptions::new().read(true).custom_flags(flags).open(full)
}

/// Stats an entry without following symlinks.
pub(super) fn stat_inside(root: &Path, full: &Path) -> io::Result<fs::Metadata> {
    check_ancestors(root, full)?;
    fs::symlink_metadata(full)
}

/// Opens a file that [`create`] made.
pub(super) fn open_for_writing(root: &Path, full: &Path) -> io::Result<FsFile> {
    check_ancestors(root, full)?;
    OpenOptions::new().read(true).write(true).custom_flags(nix::libc::O_NOFOLLOW).open(full)
}

/// Creates the parent directory of `full`.
pub(super) fn make_parents(root: &Path, full: &Path) -> io::Result<()> {
    match full.parent() {
        Some(parent) if parent.starts_with(root) => make_directories(root, parent),
        _ => fs::create_dir_all(root),
    }
}

/// Creates a directory and its parents, replacing a file that an earlier version of the tree had there.
pub(super) fn make_directories(root: &Path, full_path: &Path) -> io::Result<()> {
    if stat_inside(root, full_path).is_ok_and(|metadata| metadata.is_dir()) {
        return Ok(());
    }
    fs::create_dir_all(root)?;
    let Ok(relative_path) = full_path.strip_prefix(root) else { return Err(io::ErrorKind::InvalidInput.into()) };
    let mut current_path = root.to_owned();
    for component in relative_path.components() {
        current_path.push(component);
        match fs::symlink_metadata(&current_path) {
            Ok(metadata) if metadata.is_dir() => {}
            Ok(_) => {
                fs::remove_file(&current_path)?;
                create_directory(&current_path)?;
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => create_directory(&current_path)?,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Lets the owner write to every directory below `directory`, because only root can empty a read-only directory.
pub(super) fn make_removable(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::set_permissions(entry.path(), Permissions::from_mode(0o700))?;
            make_removable(&entry.path())?;
        }
    }
    Ok(())
}

/// Copies into a file that [`create`] made. A dense file is copied by the kernel, which shares extents where it can.
pub(super) fn copy_contents(mut source: &FsFile, mut out: &FsFile) -> io::Result<()> {
    const STEP: usize = 256 << 10;
    let metadata = source.metadata()?;
    if !is_sparse(&metadata) {
        return io::copy(&mut source, &mut out).map(drop);
    }
    (0..metadata.len()).step_by(STEP).try_for_each(|at| write_sparse(out, at, &read_range(source, at, STEP as u64)?))
}

/// Creates a directory. It is no error if it exists, because another stream may create it at the same time.
fn create_directory(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        result => result,
    }
}

/// Removes a file, a link or an empty directory below `root`. Does nothing if it is missing, or if its path leads
/// through a symlink.
pub(super) fn remove_inside(root: &Path, full: &Path) -> io::Result<()> {
    match check_ancestors(root, full) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(()),
        checked => checked.and_then(|()| clear(full)),
    }
}

/// Removes a file, a link or an empty directory.
pub(super) fn clear(full: &Path) -> io::Result<()> {
    let removed = match fs::symlink_metadata(full) {
        Ok(found) if found.is_dir() => fs::remove_dir(full),
        Ok(_) => fs::remove_file(full),
        Err(error) => Err(error),
    };
    match removed {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(()),
        result => result,
    }
}

/// Creates a sparse file of `size` bytes.
pub(super) fn create(root: &Path, full: &Path, size: u64) -> io::Result<FsFile> {
    make_parents(root, full)?;
    // Only the owner may open the file until it gets its final mode.
    let open = || OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(full);
    let file = match open() {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => clear(full).and_then(|()| open())?,
        file => file?,
    };
    if size > 0 {
        file.set_len(size)?;
    }
    Ok(file)
}

/// The length with which to create a file of `size` bytes. It is 0 if writing `data` will extend the file to its full
/// size anyway.
pub(super) fn initial_size(size: u64, data: &[u8]) -> u64 {
    let reaches_end = data.len() as u64 == size && data.last().is_some_and(|last| *last != 0);
    if reaches_end { 0 } else { size }
}

/// Writes like [`write_sparse`], then reads the range back and fails if it differs. The read checks the page cache, not
/// the disk.
pub(super) fn write_and_compare(file: &FsFile, offset: u64, data: &[u8]) -> io::Result<()> {
    write_sparse(file, offset, data)?;
    let mut buffer = vec![0; data.len().min(LONGEST_WRITE)];
    for (at, written) in (offset..).step_by(LONGEST_WRITE).zip(data.chunks(LONGEST_WRITE)) {
        let found = &mut buffer[..written.len()];
        file.read_exact_at(found, at)?;
        if found != written {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the file does not have the bytes that were written",
            ));
        }
    }
    Ok(())
}

/// Writes a file to the disk and drops it from the page cache, so that the next read comes from the disk.
pub(super) fn evict(file: &FsFile) -> io::Result<()> {
    file.sync_data()?;
    Ok(posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?)
}

/// Writes data at `offset`, skipping whole runs of zeros, since the file starts out zero-filled.
pub(super) fn write_sparse(file: &FsFile, offset: u64, data: &[u8]) -> io::Result<()> {
    // The index in `data` at which the unwritten bytes begin; `None` while a hole is being skipped.
    let mut pending_start = None;
    for (number, run) in data.chunks(ZERO_RUN).enumerate() {
        let run_start = number * ZERO_RUN;
        match (pending_start, is_zero(run)) {
            (None, false) => pending_start = Some(run_start),
            // Write the pending bytes when a hole begins, or when they have reached the size of one write.
            (Some(write_start), is_hole) if is_hole || run_start - write_start >= LONGEST_WRITE => {
                file.write_all_at(&data[write_start..run_start], offset + write_start as u64)?;
                pending_start = (!is_hole).then_some(run_start);
            }
            _ => {}
        }
    }
    match pending_start {
        Some(write_start) => file.write_all_at(&data[write_start..], offset + write_start as u64),
        None => Ok(()),
    }
}

/// Whether all bytes are zero: the first one is, and the data equals itself shifted by one byte. This compiles to one
/// fast memory comparison.
fn is_zero(run: &[u8]) -> bool {
    run.first().is_none_or(|first| *first == 0) && run[..run.len().saturating_sub(1)] == run[run.len().min(1)..]
}

/// Sets the mode and time of a written file, and returns its tag. With `is_copy`, it fails unless the file system keeps
/// both exactly, so that an unsuitable one fails at the first file.
pub(super) fn finish(out: &FsFile, file: &File, is_copy: bool) -> io::Result<Tag> {
    let file = File { mode: written_mode(file.mode), ..*file };
    out.set_permissions(Permissions::from_mode(file.mode))?;
    let distance_from_epoch = Duration::from_nanos(file.mtime_ns.unsigned_abs());
    let time: SystemTime =
        if file.mtime_ns < 0 { UNIX_EPOCH - distance_from_epoch } else { UNIX_EPOCH + distance_from_epoch };
    out.set_modified(time)?;
    let stored_metadata = out.metadata()?;
    let mode = stored_metadata.mode() & 0o7777;
    let mtime_ns = mtime_of(&stored_metadata);
    let unsupported = |what: String| {
        let why = format!("the file system stores {what}; a copy needs one that keeps modes and times exactly");
        Err(io::Error::new(io::ErrorKind::Unsupported, why))
    };
    if is_copy && mode != file.mode {
        return unsupported(format!("mode {mode:o} instead of {:o}", file.mode));
    }
    if is_copy && mtime_ns != file.mtime_ns {
        let as_timestamp = |nanoseconds: i64| Timestamp::from_nanosecond(nanoseconds.into()).unwrap_or_default();
        return unsupported(format!("the time {} instead of {}", as_timestamp(mtime_ns), as_timestamp(file.mtime_ns)));
    }
    Ok(tag_of(&stored_metadata))
}

/// Makes `files` durable. If the list is empty or long, syncs the whole file system of `root` instead.
pub(super) fn sync(root: &Path, files: &[PathBuf]) -> io::Result<()> {
    if (1..=SYNC_EACH_LIMIT).contains(&files.len()) {
        for file in files {
            match OpenOptions::new().read(true).custom_flags(nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK).open(file) {
                Ok(file) => file.sync_all()?,
                // A symlink or an unreadable file cannot be synced by itself, so sync the whole file system.
                Err(_) => return Ok(nix::unistd::syncfs(FsFile::open(root)?)?),
            }
        }
        return Ok(());
    }
    Ok(nix::unistd::syncfs(FsFile::open(root)?)?)
}

/// Takes from `mode` the permissions that the directory `visible`, if there is one, withholds from its group and
/// others.
pub(super) fn no_wider_than(mode: u32, visible: &Path) -> u32 {
    let existing = fs::symlink_metadata(visible).ok().filter(fs::Metadata::is_dir);
    existing.map_or(mode, |existing| mode & (existing.mode() | !0o077))
}

/// Syncs the tree, renames it into place, and syncs the parent directory. If the tree replaces an empty directory, it
/// gets that directory's owner where that is allowed, and is open to nobody whom that directory kept out.
pub(super) fn commit(root: &Path, visible: &Path) -> io::Result<()> {
    fs::create_dir_all(root)?;
    if let Some(replaced) = fs::symlink_metadata(visible).ok().filter(fs::Metadata::is_dir) {
        let top = open_inside(root, root)?;
        // Failure is expected of an agent that is not root. The group is checked below.
        _ = std::os::unix::fs::fchown(&top, Some(replaced.uid()), Some(replaced.gid()));
        let found = top.metadata()?;
        let mode = no_wider_than(found.mode() & 0o7777, visible);
        // Another group than the replaced directory's gets no more than everybody else.
        let withheld = if found.gid() == replaced.gid() { 0 } else { 0o070 & !(mode << 3) };
        top.set_permissions(Permissions::from_mode(mode & !withheld))?;
    }
    nix::unistd::syncfs(FsFile::open(root)?)?;
    fs::rename(root, visible)?;
    match visible.parent() {
        Some(parent) => FsFile::open(parent)?.sync_all(),
        None => Ok(()),
    }
}

pub(super) fn is_empty_directory(path: &Path) -> io::Result<bool> {
    if !fs::symlink_metadata(path)?.is_dir() {
        return Ok(false);
    }
    Ok(fs::read_dir(path)?.next().is_none())
}

/// Tests write access by creating and removing a file in `root`, or in its nearest existing ancestor.
pub(super) fn probe(root: &Path) -> io::Result<()> {
    let mut directory = root;
    while !directory.try_exists()? {
        directory = directory.parent().ok_or(io::ErrorKind::NotFound)?;
    }
    let probe_path = directory.join(format!("{PROBE}{}-{:08x}", std::process::id(), rand::random::<u32>()));
    let probe_file = OpenOptions::new().write(true).create_new(true).open(&probe_path)?;
    let write_result = probe_file.write_all_at(b"1", 0);
    fs::remove_file(probe_path)?;
    write_result
}
