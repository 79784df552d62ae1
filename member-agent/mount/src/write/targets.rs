//! Combines several write targets into one tree. Each owns the subtree at its path; the directories above are
//! synthetic.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use fluvial_base::manifest::path::RelativePath;
use nix::libc;

use crate::write::backend::{
    Attr, Changes, CreateAttrs, Kind, Listed, OpenFile, OpenMode, Space, WritableBackend, errno,
};

/// The number of low bits of an inode number that stay unchanged. The write target's index is mixed into the bits
/// above.
const NUMBER_BITS: u32 = 56;
/// Permission bits of a synthetic parent directory.
const SYNTHETIC_PARENT_MODE: u32 = 0o555;

/// A write target and its position in the tree.
pub struct MountedSource {
    /// The write target's path. No other write target is at or below it.
    pub path: RelativePath,
    /// The write target.
    pub backend: Arc<dyn WritableBackend>,
    /// Whether writes are rejected.
    pub read_only: bool,
}

/// The combined tree, which itself implements `WritableBackend`.
pub struct WriteTargets {
    sources: Vec<MountedSource>,
    hidden: Vec<RelativePath>,
    since: SystemTime,
}

/// What a path of the combined tree resolves to.
enum Found<'h> {
    WritableBackend(usize, &'h MountedSource, RelativePath),
    /// A synthetic directory above one or more write targets.
    SyntheticDirectory,
}

impl WriteTargets {
    /// Combines write targets, which must not be nested.
    pub fn new(sources: Vec<MountedSource>) -> Self {
        Self { sources, hidden: Vec::new(), since: SystemTime::now() }
    }

    /// Leaves out these paths and everything below them. They cannot be written either.
    #[must_use]
    pub fn hiding(self, hidden: Vec<RelativePath>) -> Self {
        Self { hidden, ..self }
    }

    /// Finds the write target that holds a path, and the path within it. Hidden paths do not exist.
    fn find(&self, path: &RelativePath) -> io::Result<Found<'_>> {
        if self.hidden.iter().any(|hidden| path.strip_prefix(hidden).is_some()) {
            return Err(errno(libc::ENOENT));
        }
        for (index, source) in self.sources.iter().enumerate() {
            if let Some(inside) = path.strip_prefix(&source.path) {
                return Ok(Found::WritableBackend(index, source, inside));
            }
        }
        let is_ancestor = self.sources.iter().any(|source| source.path.strip_prefix(path).is_some());
        if is_ancestor { Ok(Found::SyntheticDirectory) } else { Err(errno(libc::ENOENT)) }
    }

    /// Returns the write target that holds a path, and the path within it. Fails with `EROFS` if the path is not in a
    /// writable target.
    fn writable(&self, path: &RelativePath) -> io::Result<(&MountedSource, RelativePath)> {
        match self.find(path) {
            Ok(Found::WritableBackend(_, source, inside)) if !source.read_only => Ok((source, inside)),
            // Paths outside every write target have no backing storage.
            _ => Err(errno(libc::EROFS)),
        }
    }

    /// Resolves a path that is to be created, removed or renamed to its write target and the path within it. Fails with
    /// `EBUSY` for a write target's root.
    fn writable_below_root(&self, path: &RelativePath) -> io::Result<(&MountedSource, RelativePath)> {
        let (source, inside) = self.writable(path)?;
        if inside.is_root() { Err(errno(libc::EBUSY)) } else { Ok((source, inside)) }
    }

    /// The attributes of a read-only directory that exists only because a write target is below it.
    fn synthetic_parent(&self, path: &RelativePath) -> Attr {
        let hash = fluvial_base::manifest::hash::Digest::of(path.as_str().as_bytes());
        // The inode number is 14 hex digits (`NUMBER_BITS` bits) of the path's hash, tagged with 255 in place of a
        // write target's index.
        let number = hash.to_string().get(..14).and_then(|digits| u64::from_str_radix(digits, 16).ok()).unwrap_or(1);
        Attr {
            number: tagged(usize::from(u8::MAX), number),
            identity: 0,
            kind: Kind::Directory,
            size: 0,
            blocks: 0,
            mode: SYNTHETIC_PARENT_MODE,
            links: 2,
            owner: (0, 0),
            accessed: self.since,
            modified: self.since,
            changed: self.since,
        }
    }
}

/// Mixes a write target's index into one of its inode numbers, so that the numbers of different targets differ.
fn tagged(index: usize, number: u64) -> u64 {
    number ^ (u64::try_from(index).unwrap_or(0) << NUMBER_BITS)
}

impl WritableBackend for WriteTargets {
    fn stat(&self, path: &RelativePath) -> io::Result<Attr> {
        match self.find(path)? {
            Found::WritableBackend(index, source, inside) => {
                let attr = source.backend.stat(&inside)?;
                Ok(Attr { number: tagged(index, attr.number), ..attr })
            }
            Found::SyntheticDirectory => Ok(self.synthetic_parent(path)),
        }
    }

    fn list(&self, path: &RelativePath) -> io::Result<Vec<Listed>> {
        match self.find(path)? {
            Found::WritableBackend(index, source, inner_path) => {
                let entries = source.backend.list(&inner_path)?.into_iter();
                let hidden_names: Vec<_> = self.hidden.iter().filter_map(|hidden| hidden.strip_prefix(path)).collect();
                let entries = entries.filter(|entry| !hidden_names.iter().any(|name| name.as_str() == entry.name));
                Ok(entries.map(|entry| Listed { number: tagged(index, entry.number), ..entry }).collect())
            }
            Found::SyntheticDirectory => {
                // List the next component of the path of each write target below this directory.
                let mut numbers_by_name = BTreeMap::new();
                for source in &self.sources {
                    let remainder = source.path.strip_prefix(path);
                    if let Some(name) = remainder.as_ref().and_then(|remainder| remainder.components().next()) {
                        let child = path.join(name).map_err(|_| errno(libc::ENAMETOOLONG))?;
                        numbers_by_name.insert(name.to_owned(), self.synthetic_parent(&child).number);
                    }
                }
                let entry = |(name, number)| Listed { name, kind: Kind::Directory, number };
                Ok(numbers_by_name.into_iter().map(entry).collect())
            }
        }
    }

    fn open(&self, path: &RelativePath, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        if how.write || how.truncate {
            let (source, inside) = self.writable(path)?;
            return source.backend.open(&inside, how);
        }
        match self.find(path)? {
            Found::WritableBackend(_, source, inside) => source.backend.open(&inside, how),
            Found::SyntheticDirectory => Err(errno(libc::EISDIR)),
        }
    }

    fn create(&self, path: &RelativePath, attrs: CreateAttrs, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        let (source, inside) = self.writable_below_root(path)?;
        source.backend.create(&inside, attrs, how)
    }

    fn make_directory(&self, path: &RelativePath, attrs: CreateAttrs) -> io::Result<()> {
        let (source, inside) = self.writable_below_root(path)?;
        source.backend.make_directory(&inside, attrs)
    }

    fn make_link(&self, path: &RelativePath, target: &str, attrs: CreateAttrs) -> io::Result<()> {
        let (source, inside) = self.writable_below_root(path)?;
        source.backend.make_link(&inside, target, attrs)
    }

    fn read_link(&self, path: &RelativePath) -> io::Result<String> {
        match self.find(path)? {
            Found::WritableBackend(_, source, inside) => source.backend.read_link(&inside),
            Found::SyntheticDirectory => Err(errno(libc::EINVAL)),
        }
    }

    fn unlink(&self, path: &RelativePath) -> io::Result<()> {
        let (source, inside) = self.writable_below_root(path)?;
        source.backend.unlink(&inside)
    }

    fn remove_directory(&self, path: &RelativePath) -> io::Result<()> {
        let (source, inside) = self.writable_below_root(path)?;
        source.backend.remove_directory(&inside)
    }

    fn rename(&self, from: &RelativePath, to: &RelativePath, replace: bool) -> io::Result<()> {
        // Refuse to move or replace a hidden path, or a directory that contains one.
        if self.hidden.iter().any(|hidden| [from, to].iter().any(|path| hidden.strip_prefix(path).is_some())) {
            return Err(errno(libc::EROFS));
        }
        let (source, from) = self.writable_below_root(from)?;
        let (other, to) = self.writable_below_root(to)?;
        if !Arc::ptr_eq(&source.backend, &other.backend) {
            return Err(errno(libc::EXDEV));
        }
        source.backend.rename(&from, &to, replace)
    }

    fn change(&self, path: &RelativePath, changes: &Changes) -> io::Result<()> {
        let (source, inside) = self.writable(path)?;
        source.backend.change(&inside, changes)
    }

    fn sync_directory(&self, path: &RelativePath) -> io::Result<()> {
        match self.find(path)? {
            Found::WritableBackend(_, source, inside) => source.backend.sync_directory(&inside),
            Found::SyntheticDirectory => Ok(()),
        }
    }

    fn is_engine(&self) -> bool {
        self.sources.iter().any(|source| source.backend.is_engine())
    }

    /// Reports the first write target's capacity, since a sum would be meaningless.
    fn space(&self) -> io::Result<Space> {
        self.sources.first().map_or_else(|| Ok(Space::default()), |source| source.backend.space())
    }
}
