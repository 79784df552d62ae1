//! The operations on one path over one connection. Each can be repeated safely after it was interrupted at any point.
//!
//! Invariant: a file or link is written under a temporary name beside its own, and then renamed.

use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::storage::backends::SFTP;

use super::error::{Error, Result, if_possible, if_present};
use super::parents::Parents;
use super::session::{Handle, Open, Session};
use super::wire::Stat;
use crate::backend::skipped;
use crate::backend::types::{Found, Tag, check_link_target, written_mode};

const SECOND: i64 = 1_000_000_000;
/// The most seconds by which a file's time is advanced, to distinguish it from the versions that it replaces.
const MAX_ADVANCE: u32 = 2;
/// How many bytes of two files are compared at a time.
const COMPARED: u64 = 1 << 20;

/// One path of a tree on an SFTP server, with the connection over which to operate on it.
pub(super) struct Place {
    pub(super) session: Arc<Session>,
    pub(super) path: RelativePath,
    /// The path at the server.
    pub(super) full: String,
    pub(super) parents: Arc<Parents>,
}

pub(super) fn join(directory: &str, below: &str) -> String {
    if below.is_empty() { directory.to_owned() } else { format!("{}/{below}", directory.trim_end_matches('/')) }
}

/// The parent of a path on the server. Returns `None` for `/` and for the home directory, `.`.
pub(super) fn parent(path: &str) -> Option<&str> {
    if path == "/" {
        return None;
    }
    path.rsplit_once('/').map(|(parent, _)| if parent.is_empty() { "/" } else { parent })
}

/// The version tag of a file: its size, time and mode, which is all that SFTP shows.
pub(super) fn tag_of(stat: Stat) -> Tag {
    Tag(format!("{}-{}-{:o}", stat.size.unwrap_or(0), stat.mtime.unwrap_or(0), stat.mode))
}

/// Returns a file's modification time as SFTP stores it: in whole seconds since the epoch.
fn seconds_of(file: &File) -> u32 {
    (SFTP.capabilities.stored_time(file.mtime_ns) / SECOND) as u32
}

/// The mode to write. The owner always gets the right to read, because the file could not be verified otherwise.
fn mode_of(file: &File) -> u32 {
    written_mode(file.mode) | 0o400
}

/// Converts the attributes of a file or directory to an entry. Fails for links and special files, and if the size or
/// time is missing.
pub(super) fn describe(path: RelativePath, stat: Stat) -> Result<Found> {
    let mode = stat.permissions();
    if stat.is_directory() {
        return Ok(Found { path, entry: Entry::Directory { mode }, tag: Tag("directory".to_owned()) });
    }
    if !stat.is_file() {
        return Err(Error::BadEntry(skipped::SPECIAL.to_owned()));
    }
    let unknown = || Error::BadEntry("the server does not report its size and time".to_owned());
    let (size, mtime) = stat.size.zip(stat.mtime).ok_or_else(unknown)?;
    let file = File { size, mtime_ns: i64::from(mtime) * SECOND, mode, digest: None };
    Ok(Found { path, entry: Entry::File(file), tag: tag_of(stat) })
}

impl Place {
    pub(super) fn directory(&self) -> &str {
        parent(&self.full).unwrap_or(&self.full)
    }

    pub(super) fn sibling(&self, name: &str) -> String {
        join(self.directory(), name)
    }

    /// Describes the entry. A link is followed only if it is the root of the tree.
    pub(super) async fn stat(&self) -> Result<Stat> {
        if self.path.is_root() { self.session.stat(&self.full).await } else { self.session.lstat(&self.full).await }
    }

    /// Describes the entry at this path, including its target if it is a link.
    pub(super) async fn describe(&self) -> Result<Found> {
        let stat = self.stat().await?;
        let path = self.path.clone();
        if !stat.is_link() {
            return describe(path, stat);
        }
        let target = String::from_utf8(self.session.read_link(&self.full).await?);
        let target = target.map_err(|_| Error::BadEntry(skipped::LINK_NOT_UTF8.to_owned()))?;
        check_link_target(&target).map_err(Error::BadEntry)?;
        let tag = Tag(format!("link-{}", blake3::hash(target.as_bytes())));
        Ok(Found { path, entry: Entry::Symlink { target }, tag })
    }

    /// Returns the attributes of the file, or fails with `Changed` unless it is the version `tag`.
    async fn require(&self, tag: &Tag) -> Result<Stat> {
        Some(self.stat().await?).filter(|stat| stat.is_file() && tag_of(*stat) == *tag).ok_or(Error::Changed)
    }

    /// Reads a range of the file. With a `tag`, it checks before and after reading that the file is still that version.
    pub(super) async fn read(&self, tag: Option<&Tag>, offset: u64, length: u64) -> Result<Bytes> {
        // Stat the file first, because opening it would follow a link, and would block the server if it is a FIFO.
        let stat = match tag {
            Some(tag) => self.require(tag).await?,
            None => Some(self.stat().await?).filter(|stat| stat.is_file()).ok_or(Error::NotFound)?,
        };
        let length = length.min(stat.size.unwrap_or(0).saturating_sub(offset));
        let data = self.session.open(&self.full, Open::Read).await?.read(offset, length).await?;
        if let Some(tag) = tag {
            self.require(tag).await?;
        }
        Ok(data)
    }

    /// Creates a directory and its missing parents. `depth` is its number of levels below the root; only at depth 0 may
    /// it be a link to a directory.
    async fn make_directories(&self, directory: &str, depth: usize) -> Result<()> {
        let mut made = self.session.make_directory(directory).await;
        if let (Err(Error::NotFound), Some(parent)) = (&made, parent(directory)) {
            Box::pin(self.make_directories(parent, depth.saturating_sub(1))).await?;
            made = self.session.make_directory(directory).await;
        }
        let Err(failure) = made else { return Ok(()) };
        // Creating it failed, which is fine if a directory exists there already.
        let there = if depth == 0 { self.session.stat(directory).await } else { self.session.lstat(directory).await };
        if if_present(there)?.ok_or(failure)?.is_directory() { Ok(()) } else { Err(Error::NotADirectory) }
    }

    pub(super) async fn make_directory(&self) -> Result<()> {
        self.make_directories(&self.full, self.path.depth()).await?;
        self.parents.remember(&self.full);
        Ok(())
    }

    pub(super) async fn set_directory_mode(&self, mode: u32) -> Result<()> {
        // Refuse a link, because the server would change the mode of the link's target.
        if !self.path.is_root() && self.parents.is_link(&self.session, &self.full).await? {
            return Err(Error::NotADirectory);
        }
        self.session.set_stat(&self.full, mode, None).await
    }

    /// Fails if a directory between the root and this path is a link, which the server would follow.
    pub(super) async fn check_parents(&self) -> Result<()> {
        let above = std::iter::successors(parent(&self.full), |directory| parent(directory));
        let above: Vec<_> = above.take(self.path.depth().saturating_sub(1)).collect();
        for directory in above.into_iter().rev() {
            if self.parents.is_link(&self.session, directory).await? {
                return Err(Error::BehindLink);
            }
        }
        Ok(())
    }

    /// Makes a request. If the file's directory is missing, creates it and repeats the request.
    async fn in_directory<T, F: Future<Output = Result<T>>>(&self, request: impl Fn() -> F) -> Result<T> {
        if let Some(done) = if_present(request().await)? {
            return Ok(done);
        }
        self.make_directories(self.directory(), self.path.depth().saturating_sub(1)).await?;
        request().await
    }

    /// Returns `result`, after removing the temporary file if it is an error. If the removal fails too, the next pass
    /// removes the leftover file.
    async fn remove_on_error<T>(&self, temporary: &str, result: Result<T>) -> Result<T> {
        if result.is_err() {
            let _ = self.session.remove_file(self.sibling(temporary).as_bytes()).await;
        }
        result
    }

    /// Creates and opens the file `temporary` beside this path, making its directory if necessary.
    pub(super) async fn open_new(&self, temporary: &str) -> Result<Handle> {
        let at = self.sibling(temporary);
        self.in_directory(|| self.session.open(&at, Open::Create)).await
    }

    /// Writes `data` to a new file named `temporary` beside this path. A failed write removes the file.
    pub(super) async fn create(&self, temporary: &str, data: &[u8]) -> Result<()> {
        self.remove_on_error(temporary, self.open_new(temporary).await?.write_and_close(0, data).await).await
    }

    /// Writes a whole file under the name `temporary`, renames it to this path, and returns its tag.
    pub(super) async fn put(&self, temporary: &str, file: &File, data: &[u8]) -> Result<Tag> {
        self.create(temporary, data).await?;
        self.remove_on_error(temporary, self.publish(&self.sibling(temporary), file).await).await
    }

    /// Writes `data` at `offset` into the temporary file of an upload.
    pub(super) async fn put_part(&self, upload: &str, offset: u64, data: &[u8]) -> Result<()> {
        let out = if_present(self.session.open(&self.sibling(upload), Open::Write).await)?;
        out.ok_or(Error::NoSuchUpload)?.write_and_close(offset, data).await
    }

    /// Publishes the temporary file of an upload under its final name.
    pub(super) async fn complete(&self, upload: &str, file: &File) -> Result<Tag> {
        if let Some(tag) = if_present(self.publish(&self.sibling(upload), file).await)? {
            return Ok(tag);
        }
        // An earlier attempt may have renamed the file and lost the answer. So accept a file at this path that
        // resembles the wanted one; the caller verifies it by reading it back.
        if_present(self.stat().await)?.filter(|there| resembles(*there, file)).map(tag_of).ok_or(Error::NoSuchUpload)
    }

    /// Sets the mode and time of the file at `from`, renames it to this path, and returns its tag.
    ///
    /// If it replaces different contents of the same size and time, its time is advanced by a second, because readers
    /// could not tell the two apart otherwise.
    async fn publish(&self, from: &str, file: &File) -> Result<Tag> {
        let (old, set) =
            futures::join!(self.stat(), self.session.set_stat(from, mode_of(file), Some(seconds_of(file))));
        set?;
        if let Some(old) = if_present(old)?.filter(|old| resembles(*old, file)) {
            let differs = if_possible(self.equals(from, file.size).await)? != Some(true);
            let mtime = old.mtime.map(|mtime| mtime.saturating_add(differs.into()));
            self.session.set_stat(from, mode_of(file), mtime).await?;
        }
        self.session.rename(from, &self.full).await?;
        self.stat().await.map(tag_of)
    }

    /// Whether this file and the file at `other` have the same first `size` bytes.
    async fn equals(&self, other: &str, size: u64) -> Result<bool> {
        let ours = self.session.open(&self.full, Open::Read).await?;
        let theirs = self.session.open(other, Open::Read).await?;
        for offset in (0..size).step_by(COMPARED as usize) {
            let length = COMPARED.min(size - offset);
            let (ours, theirs) = futures::try_join!(ours.read(offset, length), theirs.read(offset, length))?;
            if ours != theirs {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Moves the version `tag` of the file at `from` here.
    pub(super) async fn move_from(&self, from: &str, tag: &Tag, file: &File) -> Result<Tag> {
        if tag_of(self.session.lstat(from).await?) != *tag {
            return Err(Error::Changed);
        }
        self.in_directory(|| self.publish(from, file)).await
    }

    /// Makes this path a hard link to the version `tag` of the file at `from`, by way of the name `temporary`.
    pub(super) async fn link_from(&self, from: &str, tag: &Tag, temporary: &str) -> Result<()> {
        let at = self.sibling(temporary);
        let link = async {
            self.in_directory(|| self.session.hard_link(from, &at)).await?;
            if tag_of(self.session.lstat(&at).await?) != *tag {
                return Err(Error::Changed);
            }
            self.session.rename(&at, &self.full).await
        };
        let linked = link.await;
        // Remove the temporary name, because a rename between two hard links of one file leaves both in place.
        self.session.remove_file(at.as_bytes()).await.and(linked)
    }

    /// Gives the version `tag` of this file the mode and time of `file`, and returns its new tag.
    pub(super) async fn set_mode_and_time(&self, tag: &Tag, file: &File) -> Result<Tag> {
        let there = self.require(tag).await?;
        if (there.permissions(), there.mtime) == (mode_of(file), Some(seconds_of(file))) {
            return Ok(tag.clone());
        }
        self.session.set_stat(&self.full, mode_of(file), Some(seconds_of(file))).await?;
        self.stat().await.map(tag_of)
    }

    /// Creates a link under a temporary name, renames it to this path, and checks the target that the server stored.
    pub(super) async fn make_symlink(&self, temporary: &str, target: &str) -> Result<Tag> {
        let at = self.sibling(temporary);
        self.session.remove_file(at.as_bytes()).await?;
        self.in_directory(|| self.session.symlink(&at, target)).await?;
        let renamed = self.session.rename(&at, &self.full).await;
        self.parents.forget(&self.full);
        self.remove_on_error(temporary, renamed).await?;
        match self.describe().await? {
            Found { entry: Entry::Symlink { target: stored }, tag, .. } if stored == target => Ok(tag),
            _ => Err(Error::BadEntry("the server does not store the link as it is".to_owned())),
        }
    }

    /// Removes a file, a link or an empty directory. A directory with contents stays.
    pub(super) async fn remove(&self) -> Result<()> {
        self.parents.forget(&self.full);
        match if_present(self.stat().await)? {
            None => Ok(()),
            Some(there) if !there.is_directory() => self.session.remove_file(self.full.as_bytes()).await,
            Some(_) => match self.session.remove_directory(&self.full).await {
                Err(Error::DirectoryNotEmpty) => Ok(()),
                removed => removed,
            },
        }
    }

    /// Writes and removes a file here, or in the nearest directory above that exists.
    pub(super) async fn probe_write(&self, temporary: &str) -> Result<()> {
        let mut directory = self.full.as_str();
        loop {
            match if_present(self.session.stat(directory).await)? {
                Some(stat) if stat.is_directory() => break,
                Some(_) => return Err(Error::NotADirectory),
                None => directory = parent(directory).ok_or(Error::NotFound)?,
            }
        }
        let probe_path = join(directory, temporary);
        let write_result = self.session.open(&probe_path, Open::Create).await?.write_and_close(0, b"1").await;
        self.session.remove_file(probe_path.as_bytes()).await.and(write_result)
    }
}

/// Whether `there` has the size and time that `file` has after it is written. The time may be a second later, since a
/// write can advance it.
fn resembles(there: Stat, file: &File) -> bool {
    let advance = there.mtime.and_then(|mtime| mtime.checked_sub(seconds_of(file)));
    there.is_file() && there.size == Some(file.size) && advance.is_some_and(|advance| advance < MAX_ADVANCE)
}
