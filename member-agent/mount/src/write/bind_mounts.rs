//! Finds the inodes of a mount that bind mounts hold, such as pods' `subPath`s. The kernel never looks these inodes up
//! again, so a process that takes over the mount must learn their paths in advance.

use std::io;
use std::path::Path;

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::mount_table::{self, MountLine};

use crate::write::backend::Kind;
use crate::{device, raw};

/// What the mount table appends to the root of a bind mount once the kernel has dropped its name.
const DROPPED: &str = "//deleted";

/// An inode that is the root of a bind mount.
#[derive(Debug, Clone)]
pub struct BoundInode {
    pub number: u64,
    pub path: RelativePath,
    pub kind: Kind,
}

/// Finds the bind mounts whose root is an entry of the mount at `directory`, without sending a request to that mount.
pub fn find(directory: &Path) -> io::Result<Vec<BoundInode>> {
    let Some(own) = device::mounted_at(directory)? else { return Ok(Vec::new()) };
    let bound = |line: MountLine| {
        let root = line.root.strip_suffix(DROPPED).unwrap_or(&line.root);
        let path = RelativePath::parse(root.trim_matches('/')).ok().filter(|path| !path.is_root())?;
        // The bind mount may be gone, if its pod has ended since the mount table was read.
        let cached = raw::cached_inode(&line.directory).ok().filter(|cached| cached.device == own.device)?;
        Some(BoundInode {
            number: cached.number,
            path,
            kind: if cached.is_directory { Kind::Directory } else { Kind::File },
        })
    };
    let all = mount_table::mounted_below(Path::new("/"))?;
    Ok(all.into_iter().filter(|line| line.device == own.device).filter_map(bound).collect())
}
