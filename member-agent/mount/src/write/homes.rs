//! Combines several homes into one tree. Each owns the subtree at its path; the directories above are synthetic.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use fluvial_model::manifest::RelativePath;
use nix::libc;

use crate::write::home::{Attr, Changes, CreateAttrs, Kind, Listed, OpenFile, OpenMode, Space, WritableBackend, errno};

/// The home's index is mixed into inode numbers above this many bits.
const NUMBER_BITS: u32 = 56;
/// Permission bits of a synthetic parent directory.
const SYNTHETIC_PARENT_MODE: u32 = 0o555;

/// A home and its position in the tree.
pub struct Placed {
    /// The home's path. No other home is at or below it.
    pub path: RelativePath,
    /// The home.
    pub home: Arc<dyn WritableBackend>,
    /// Whether writes are rejected.
    pub read_only: bool,
}

/// The combined tree, which itself implements `WritableBackend`.
pub struct Homes {
    placed: Vec<Placed>,
    since: SystemTime,
}

/// Where a path leads.
enum Found<'h> {
    WritableBackend(usize, &'h Placed, RelativePath),
    /// A synthetic directory above one or more homes.
    Way,
}

impl Homes {
    /// Combines homes, which must not be nested.
    #[must_use]
    pub fn new(placed: Vec<Placed>) -> Self {
        Self { placed, since: SystemTime::now() }
    }

    fn find(&self, path: &RelativePath) -> io::Result<Found<'_>> {
        for (index, placed) in self.placed.iter().enumerate() {
            if let Some(inside) = path.strip_prefix(&placed.path) {
                return Ok(Found::WritableBackend(index, placed, inside));
            }
        }
        let way = self.placed.iter().any(|placed| placed.path.strip_prefix(path).is_some());
        if way { Ok(Found::Way) } else { Err(errno(libc::ENOENT)) }
    }

    /// Resolves a path for writing.
    fn writable(&self, path: &RelativePath) -> io::Result<(&Placed, RelativePath)> {
        match self.find(path) {
            Ok(Found::WritableBackend(_, placed, inside)) if !placed.read_only => Ok((placed, inside)),
            // Paths outside every home have no backing storage.
            _ => Err(errno(libc::EROFS)),
        }
    }

    /// Resolves a path for create, remove or rename, none of which applies to a home's root.
    fn named(&self, path: &RelativePath) -> io::Result<(&Placed, RelativePath)> {
        let (placed, inside) = self.writable(path)?;
        if inside.is_root() { Err(errno(libc::EBUSY)) } else { Ok((placed, inside)) }
    }

    fn synthetic_parent(&self, path: &RelativePath) -> Attr {
        let hash = fluvial_model::manifest::Digest::of(path.as_str().as_bytes());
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

fn tagged(index: usize, number: u64) -> u64 {
    number ^ (u64::try_from(index).unwrap_or(0) << NUMBER_BITS)
}

impl WritableBackend for Homes {
    fn stat(&self, path: &RelativePath) -> io::Result<Attr> {
        match self.find(path)? {
            Found::WritableBackend(index, placed, inside) => {
                let attr = placed.home.stat(&inside)?;
                Ok(Attr { number: tagged(index, attr.number), ..attr })
            }
            Found::Way => Ok(self.synthetic_parent(path)),
        }
    }

    fn list(&self, path: &RelativePath) -> io::Result<Vec<Listed>> {
        match self.find(path)? {
            Found::WritableBackend(index, placed, inside) => {
                let listed = placed.home.list(&inside)?.into_iter();
                Ok(listed.map(|listed| Listed { number: tagged(index, listed.number), ..listed }).collect())
            }
            Found::Way => {
                let mut names = BTreeMap::new();
                for placed in &self.placed {
                    let next = placed.path.strip_prefix(path);
                    if let Some(name) = next.as_ref().and_then(|next| next.components().next()) {
                        let child = path.join(name).map_err(|_| errno(libc::ENAMETOOLONG))?;
                        names.insert(name.to_owned(), self.synthetic_parent(&child).number);
                    }
                }
                let entry = |(name, number)| Listed { name, kind: Kind::Directory, number };
                Ok(names.into_iter().map(entry).collect())
            }
        }
    }

    fn open(&self, path: &RelativePath, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        if how.write || how.truncate {
            let (placed, inside) = self.writable(path)?;
            return placed.home.open(&inside, how);
        }
        match self.find(path)? {
            Found::WritableBackend(_, placed, inside) => placed.home.open(&inside, how),
            Found::Way => Err(errno(libc::EISDIR)),
        }
    }

    fn create(&self, path: &RelativePath, attrs: CreateAttrs, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        let (placed, inside) = self.named(path)?;
        placed.home.create(&inside, attrs, how)
    }

    fn make_directory(&self, path: &RelativePath, attrs: CreateAttrs) -> io::Result<()> {
        let (placed, inside) = self.named(path)?;
        placed.home.make_directory(&inside, attrs)
    }

    fn make_link(&self, path: &RelativePath, target: &str, attrs: CreateAttrs) -> io::Result<()> {
        let (placed, inside) = self.named(path)?;
        placed.home.make_link(&inside, target, attrs)
    }

    fn read_link(&self, path: &RelativePath) -> io::Result<String> {
        match self.find(path)? {
            Found::WritableBackend(_, placed, inside) => placed.home.read_link(&inside),
            Found::Way => Err(errno(libc::EINVAL)),
        }
    }

    fn unlink(&self, path: &RelativePath) -> io::Result<()> {
        let (placed, inside) = self.named(path)?;
        placed.home.unlink(&inside)
    }

    fn remove_directory(&self, path: &RelativePath) -> io::Result<()> {
        let (placed, inside) = self.named(path)?;
        placed.home.remove_directory(&inside)
    }

    fn rename(&self, from: &RelativePath, to: &RelativePath, replace: bool) -> io::Result<()> {
        let (placed, from) = self.named(from)?;
        let (other, to) = self.named(to)?;
        if !Arc::ptr_eq(&placed.home, &other.home) {
            return Err(errno(libc::EXDEV));
        }
        placed.home.rename(&from, &to, replace)
    }

    fn change(&self, path: &RelativePath, changes: &Changes) -> io::Result<()> {
        let (placed, inside) = self.writable(path)?;
        placed.home.change(&inside, changes)
    }

    fn sync_directory(&self, path: &RelativePath) -> io::Result<()> {
        match self.find(path)? {
            Found::WritableBackend(_, placed, inside) => placed.home.sync_directory(&inside),
            Found::Way => Ok(()),
        }
    }

    /// Reports the first home's capacity, since a sum would be meaningless.
    fn space(&self) -> io::Result<Space> {
        self.placed.first().map_or_else(|| Ok(Space::default()), |placed| placed.home.space())
    }
}
