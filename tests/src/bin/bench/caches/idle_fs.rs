//! A FUSE server that does no work, to measure what the kernel's side of an open costs.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    BackgroundSession, Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    LockOwner, MountOption, OpenFlags, ReplyAttr, ReplyData, ReplyEntry, ReplyOpen, Request,
};

const TTL: Duration = Duration::from_secs(3600);
const DIRECTORY: u64 = 2;

pub(crate) enum Opens {
    Answered,
    /// The server answers the first open with `ENOSYS`, after which the kernel handles opens by itself.
    LeftToKernel,
}

/// A file system in which every numeric name is a file with `contents`, and every other name is the same directory.
pub(crate) struct IdleFs {
    pub(crate) opens: Opens,
    pub(crate) contents: Vec<u8>,
}

impl IdleFs {
    pub(crate) fn mount(self, directory: &Path) -> io::Result<BackgroundSession> {
        let mut config = Config::default();
        config.mount_options = vec![MountOption::RO, MountOption::NoAtime];
        fuser::Session::new(self, directory, &config)?.spawn()
    }

    fn attributes(&self, ino: INodeNo) -> FileAttr {
        FileAttr {
            ino,
            size: self.contents.len() as u64,
            blocks: 0,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: if ino.0 <= DIRECTORY { FileType::Directory } else { FileType::RegularFile },
            perm: 0o555,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 0,
            flags: 0,
        }
    }
}

impl Filesystem for IdleFs {
    fn lookup(&self, _: &Request, _: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let ino = name.to_string_lossy().parse::<u64>().map_or(DIRECTORY, |number| DIRECTORY + 1 + number);
        reply.entry(&TTL, &self.attributes(INodeNo(ino)), Generation(0));
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&TTL, &self.attributes(ino));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        match self.opens {
            Opens::Answered => reply.opened(FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE),
            Opens::LeftToKernel => reply.error(Errno::ENOSYS),
        }
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        reply.data(&self.contents[..self.contents.len().min(size as usize)]);
    }
}
