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
pub struct MountedSource {
    /// The home's path. No other home is at or below it.
    pub path: RelativePath,
    /// The home.
    pub home: Arc<dyn WritableBackend>,
    /// Whether writes are rejected.
    pub read_only: bool,
}

/// The combined tree, which itself implements `WritableBackend`.
pub struct WriteTargets {
    sources: Vec<MountedSource>,
    since: SystemTime,
}

/// Where a path leads.
enum Found<'h> {
    WritableBackend(usize, &'h MountedSource, RelativePath),
    /// A synthetic directory above one or more homes.
    SyntheticDirectory,
}

impl WriteTargets {
    /// Combines homes, which must not be nested.
    #[must_use]
    pub fn new(sources: Vec<MountedSource>) -> Self {
        Self { sources, since: SystemTime::now() }
    }

    fn find(&self, path: &RelativePath) -> io::Result<Found<'_>> {
        for (index, sources) in self.sources.iter().enumerate() {
            if let Some(inside) = path.strip_prefix(&sources.path) {
                return Ok(Found::WritableBackend(index, sources, inside));
            }
        }
        let is_ancestor = self.sources.iter().any(|sources| sources.path.strip_prefix(path).is_some());
        if is_ancestor { Ok(Found::SyntheticDirectory) } else { Err(errno(libc::ENOENT)) }
    }

    /// Resolves a path for writing.
    fn writable(&self, path: &RelativePath) -> io::Result<(&MountedSource, RelativePath)> {
        match self.find(path) {
            Ok(Found::WritableBackend(_, sources, inside)) if !sources.read_only => Ok((sources, inside)),
            // Paths outside every home have no backing storage.
            _ => Err(errno(libc::EROFS)),
        }
    }

    /// Resolves a path for create, remove or rename, none of which applies to a home's root.
    fn named(&self, path: &RelativePath) -> io::Result<(&MountedSource, RelativePath)> {
        let (sources, inside) = self.writable(path)?;
        if inside.is_root() { Err(errno(libc::EBUSY)) } else { Ok((sources, inside)) }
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

impl WritableBackend for WriteTargets {
    fn stat(&self, path: &RelativePath) -> io::Result<Attr> {
        match self.find(path)? {
            Found::WritableBackend(index, sources, inside) => {
                let attr = sources.home.stat(&inside)?;
                Ok(Attr { number: tagged(index, attr.number), ..attr })
            }
            Found::SyntheticDirectory => Ok(self.synthetic_parent(path)),
        }
    }

    fn list(&self, path: &RelativePath) -> io::Result<Vec<Listed>> {
        match self.find(path)? {
            Found::WritableBackend(index, sources, inside) => {
                let listed = sources.home.list(&inside)?.into_iter();
                Ok(listed.map(|listed| Listed { number: tagged(index, listed.number), ..listed }).collect())
            }
            Found::SyntheticDirectory => {
                let mut names = BTreeMap::new();
                for sources in &self.sources {
                    let next = sources.path.strip_prefix(path);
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
            let (sources, inside) = self.writable(path)?;
            return sources.home.open(&inside, how);
        }
        match self.find(path)? {
            Found::WritableBackend(_, sources, inside) => sources.home.open(&inside, how),
            Found::SyntheticDirectory => Err(errno(libc::EISDIR)),
        }
    }

    fn create(&self, path: &RelativePath, attrs: CreateAttrs, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        let (sources, inside) = self.named(path)?;
        sources.home.create(&inside, attrs, how)
    }

    fn make_directory(&self, path: &RelativePath, attrs: CreateAttrs) -> io::Result<()> {
        let (sources, inside) = self.named(path)?;
        sources.home.make_directory(&inside, attrs)
    }

    fn make_link(&self, path: &RelativePath, target: &str, attrs: CreateAttrs) -> io::Result<()> {
        let (sources, inside) = self.named(path)?;
        sources.home.make_link(&inside, target, attrs)
    }

    fn read_link(&self, path: &RelativePath) -> io::Result<String> {
        match self.find(path)? {
            Found::WritableBackend(_, sources, inside) => sources.home.read_link(&inside),
            Found::SyntheticDirectory => Err(errno(libc::EINVAL)),
        }
    }

    fn unlink(&self, path: &RelativePath) -> io::Result<()> {
        let (sources, inside) = self.named(path)?;
        sources.home.unlink(&inside)
    }

    fn remove_directory(&self, path: &RelativePath) -> io::Result<()> {
        let (sources, inside) = self.named(path)?;
        sources.home.remove_directory(&inside)
    }

    fn rename(&self, from: &RelativePath, to: &RelativePath, replace: bool) -> io::Result<()> {
        let (sources, from) = self.named(from)?;
        let (other, to) = self.named(to)?;
        if !Arc::ptr_eq(&sources.home, &other.home) {
            return Err(errno(libc::EXDEV));
        }
        sources.home.rename(&from, &to, replace)
    }

    fn change(&self, path: &RelativePath, changes: &Changes) -> io::Result<()> {
        let (sources, inside) = self.writable(path)?;
        sources.home.change(&inside, changes)
    }

    fn sync_directory(&self, path: &RelativePath) -> io::Result<()> {
        match self.find(path)? {
            Found::WritableBackend(_, sources, inside) => sources.home.sync_directory(&inside),
            Found::SyntheticDirectory => Ok(()),
        }
    }

    /// Reports the first home's capacity, since a sum would be meaningless.
    fn space(&self) -> io::Result<Space> {
        self.sources.first().map_or_else(|| Ok(Space::default()), |sources| sources.home.space())
    }
}
