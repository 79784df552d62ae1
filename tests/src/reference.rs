//! A minimal in-memory file system, the reference model for mount tests.
//!
//! Files are named `a`, `b` and `c`, and symlinks `l` and `m`, so no path traverses a symlink. Results and errors
//! follow POSIX and Linux.

use std::collections::BTreeMap;

/// How many files a test can hold open at a time. Each open file occupies one numbered slot.
pub const SLOTS: usize = 3;

const ENOENT: i32 = 2;
const EEXIST: i32 = 17;
const ENOTDIR: i32 = 20;
const EISDIR: i32 = 21;
const EINVAL: i32 = 22;
const ENOTEMPTY: i32 = 39;
const EBADF: i32 = 9;

/// A path: names, none of them empty.
pub type Path = Vec<String>;

/// A file system operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Makes a file, which must not be there, and closes it.
    Create(Path),
    /// Opens a file, writes a run of one byte value (offset, length, value), and closes it.
    Write(Path, u64, usize, u8),
    /// Appends a run of one byte value (length, value) to a file.
    Append(Path, usize, u8),
    /// Replaces a file's contents by a run of one byte value (length, value), and creates the file if it is missing.
    Replace(Path, usize, u8),
    /// Sets the size of a file, in bytes.
    Truncate(Path, u64),
    /// Sets the permission bits of a file.
    Chmod(Path, u32),
    Unlink(Path),
    MakeDirectory(Path),
    RemoveDirectory(Path),
    Rename(Path, Path),
    /// Creates a symlink to a sibling name.
    Link(Path),
    /// Opens a file into a slot, replacing the slot's previous file.
    Open(usize, Path),
    /// Writes a run of one byte value to the file that is open in a slot (slot, offset, length, value).
    WriteOpen(usize, u64, usize, u8),
    /// Sets the size of a slot's open file.
    TruncateOpen(usize, u64),
    /// Reads a slot's open file in full.
    ReadOpen(usize),
    Close(usize),
}

/// An operation's result: the bytes read, if any, or an errno.
pub type Outcome = Result<Vec<u8>, i32>;

/// An entry's observable state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryState {
    File { contents: Vec<u8>, mode: u32 },
    Directory,
    Link(String),
}

#[derive(Debug, Clone)]
enum Entry {
    File(usize),
    Directory,
    Link(String),
}

#[derive(Debug, Clone)]
struct File {
    contents: Vec<u8>,
    mode: u32,
}

/// An in-memory file system, with which tests compare the behaviour of a real mount.
#[derive(Debug, Clone, Default)]
pub struct Reference {
    entries: BTreeMap<Path, Entry>,
    files: Vec<File>,
    slots: [Option<usize>; SLOTS],
}

impl Reference {
    /// Returns the observable state of every entry, by its path.
    pub fn shown(&self) -> BTreeMap<Path, EntryState> {
        let shown = |entry: &Entry| match entry {
            Entry::File(file) => {
                let File { contents, mode } = self.files[*file].clone();
                EntryState::File { contents, mode }
            }
            Entry::Directory => EntryState::Directory,
            Entry::Link(target) => EntryState::Link(target.clone()),
        };
        self.entries.iter().map(|(path, entry)| (path.clone(), shown(entry))).collect()
    }

    /// Applies an operation.
    pub fn apply(&mut self, op: &Op) -> Outcome {
        match op {
            Op::Create(path) => {
                self.parent(path)?;
                if self.entries.contains_key(path) {
                    return Err(EEXIST);
                }
                self.make(path);
            }
            Op::Write(path, offset, length, byte) => {
                let file = self.file(path)?;
                self.write(file, *offset, *length, *byte);
            }
            Op::Append(path, length, byte) => {
                let file = self.file(path)?;
                let end = self.files[file].contents.len() as u64;
                self.write(file, end, *length, *byte);
            }
            Op::Replace(path, length, byte) => {
                self.parent(path)?;
                let file = match self.entries.get(path) {
                    None => self.make(path),
                    Some(_) => self.file(path)?,
                };
                self.files[file].contents = vec![*byte; *length];
            }
            Op::Truncate(path, size) => {
                let file = self.file(path)?;
                self.resize(file, *size);
            }
            Op::Chmod(path, mode) => {
                let file = self.file(path)?;
                self.files[file].mode = *mode;
            }
            Op::Unlink(path) => {
                self.parent(path)?;
                match self.entries.get(path) {
                    None => return Err(ENOENT),
                    Some(Entry::Directory) => return Err(EISDIR),
                    Some(_) => drop(self.entries.remove(path)),
                }
            }
            Op::MakeDirectory(path) => {
                self.parent(path)?;
                if self.entries.contains_key(path) {
                    return Err(EEXIST);
                }
                self.entries.insert(path.clone(), Entry::Directory);
            }
            Op::RemoveDirectory(path) => {
                self.parent(path)?;
                match self.entries.get(path) {
                    None => return Err(ENOENT),
                    Some(Entry::Directory) if self.is_empty(path) => drop(self.entries.remove(path)),
                    Some(Entry::Directory) => return Err(ENOTEMPTY),
                    Some(_) => return Err(ENOTDIR),
                }
            }
            Op::Rename(from, to) => self.rename(from, to)?,
            Op::Link(path) => {
                self.parent(path)?;
                if self.entries.contains_key(path) {
                    return Err(EEXIST);
                }
                self.entries.insert(path.clone(), Entry::Link("a".to_owned()));
            }
            Op::Open(slot, path) => {
                self.slots[*slot] = None;
                self.slots[*slot] = Some(self.file(path)?);
            }
            Op::WriteOpen(slot, offset, length, byte) => {
                let file = self.slots[*slot].ok_or(EBADF)?;
                self.write(file, *offset, *length, *byte);
            }
            Op::TruncateOpen(slot, size) => {
                let file = self.slots[*slot].ok_or(EBADF)?;
                self.resize(file, *size);
            }
            Op::ReadOpen(slot) => return Ok(self.files[self.slots[*slot].ok_or(EBADF)?].contents.clone()),
            Op::Close(slot) => drop(self.slots[*slot].take().ok_or(EBADF)?),
        }
        Ok(Vec::new())
    }

    /// Checks that all ancestors of a path are directories.
    fn parent(&self, path: &[String]) -> Result<(), i32> {
        for length in 1..path.len() {
            match self.entries.get(&path[..length]) {
                None => return Err(ENOENT),
                Some(Entry::Directory) => {}
                Some(_) => return Err(ENOTDIR),
            }
        }
        Ok(())
    }

    fn file(&self, path: &Path) -> Result<usize, i32> {
        self.parent(path)?;
        match self.entries.get(path) {
            None => Err(ENOENT),
            Some(Entry::Directory) => Err(EISDIR),
            Some(Entry::File(file)) => Ok(*file),
            Some(Entry::Link(_)) => Err(EINVAL),
        }
    }

    fn make(&mut self, path: &Path) -> usize {
        self.files.push(File { contents: Vec::new(), mode: 0o644 });
        let file = self.files.len() - 1;
        self.entries.insert(path.clone(), Entry::File(file));
        file
    }

    fn write(&mut self, file: usize, offset: u64, length: usize, byte: u8) {
        let offset = usize::try_from(offset).expect("small");
        let contents = &mut self.files[file].contents;
        if length > 0 && contents.len() < offset + length {
            contents.resize(offset + length, 0);
        }
        if length > 0 {
            contents[offset..offset + length].fill(byte);
        }
    }

    fn resize(&mut self, file: usize, size: u64) {
        self.files[file].contents.resize(usize::try_from(size).expect("small"), 0);
    }

    fn is_empty(&self, directory: &Path) -> bool {
        !self.entries.keys().any(|path| path.len() > directory.len() && path.starts_with(directory))
    }

    fn rename(&mut self, from: &Path, to: &Path) -> Result<(), i32> {
        self.parent(from)?;
        self.parent(to)?;
        let directory = |entry: Option<&Entry>| matches!(entry, Some(Entry::Directory));
        let source = self.entries.get(from);
        if source.is_none() {
            return Err(ENOENT);
        }
        if directory(source) && to.len() > from.len() && to.starts_with(from) {
            return Err(EINVAL);
        }
        // Renaming onto an ancestor fails, since it cannot be empty.
        if from.len() > to.len() && from.starts_with(to) {
            return Err(ENOTEMPTY);
        }
        if from == to {
            return Ok(());
        }
        match (directory(source), self.entries.get(to)) {
            (true, Some(Entry::Directory)) | (_, None) => {}
            (true, Some(_)) => return Err(ENOTDIR),
            (false, Some(Entry::Directory)) => return Err(EISDIR),
            (false, Some(_)) => {}
        }
        if directory(self.entries.get(to)) && !self.is_empty(to) {
            return Err(ENOTEMPTY);
        }
        let moved: Vec<Path> = self.entries.keys().filter(|path| path.starts_with(from)).cloned().collect();
        for path in moved {
            if let Some(entry) = self.entries.remove(&path) {
                let target = [&to[..], &path[from.len()..]].concat();
                self.entries.insert(target, entry);
            }
        }
        Ok(())
    }
}
