//! Answers the kernel before the dataset's first version, and for the files that were found in that time.
//!
//! The kernel may cache no name and no directory's attributes, so the first version has nothing to invalidate.

use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{DIRECTORY_MODE, Entry};
use fuser::{Errno, FileAttr, Generation, INodeNo, ReplyAttr, ReplyEntry, ReplyOpen, Request};

use super::{DatasetFs, ROOT, errno, follows};
use crate::directories;
use crate::early::{Early, EarlyInode};
use crate::files::{Contents, EarlyEntry, Opened};
use crate::interrupt::{Pending, Reply};

/// Waits for the first version, and returns the reply. `None` if the request has failed or was interrupted.
async fn once_listed<R: Reply>(early: &Early, reply: Pending<R>) -> Option<R> {
    match early.files.until_listed().await {
        Ok(()) => reply.take(),
        Err(error) => {
            reply.fail(errno(&error));
            None
        }
    }
}

impl DatasetFs {
    /// What the mount knows instead of a version, for as long as it has none.
    pub(super) fn before_version(&self) -> Option<Arc<Early>> {
        self.early.as_ref().filter(|_| self.shared.versions.current().is_none()).cloned()
    }

    /// Finds a file or link that was looked up before the first version.
    pub(super) fn early_file(&self, ino: INodeNo) -> Option<(&Early, Arc<EarlyInode>)> {
        let early = self.early.as_deref().filter(|_| !follows(ino))?;
        Some((early, early.get(ino.0)?))
    }

    pub(super) fn early_attributes(&self, early: &Early, inode: &EarlyInode) -> FileAttr {
        let entry = match &inode.entry {
            EarlyEntry::File { file, .. } => Entry::File(*file),
            EarlyEntry::Directory { mode } => Entry::Directory { mode: *mode },
            EarlyEntry::Symlink { target } => Entry::Symlink { target: target.clone() },
        };
        self.entry_attributes(inode.number, early.top.owner, &entry)
    }

    /// Looks a name up at the sources, or waits for the version if they cannot tell.
    pub(super) fn lookup_early(&self, early: Arc<Early>, parent: INodeNo, name: &OsStr, reply: Pending<ReplyEntry>) {
        let directory = match parent.0 {
            ROOT => Some(RelativePath::root()),
            number => early.get(number).map(|inode| inode.path.clone()),
        };
        let fs = self.clone();
        let name = name.to_owned();
        self.runtime.spawn(async move {
            let found = match directory.map(|directory| directory.join(name.to_str()?).ok()) {
                Some(Some(path)) => early.find(path).await,
                // No version can have this name.
                Some(None) => return reply.fail(Errno::ENOENT),
                // A previous process has looked the directory up.
                None => Ok(None),
            };
            match found {
                Ok(Some(inode)) => {
                    let Some(reply) = reply.take() else { return };
                    if directories::follows(inode.number) {
                        fs.shared.directories.enter(inode.number, inode.path.clone());
                    }
                    reply.entry(&Duration::ZERO, &fs.early_attributes(&early, &inode), Generation(0));
                }
                Ok(None) => {
                    let Some(reply) = once_listed(&early, reply).await else { return };
                    fs.answer_lookup(parent, &name, reply);
                }
                Err(error) => reply.fail(errno(&error)),
            }
        });
    }

    /// Answers with the attributes of a directory. Waits for the version if a previous process has looked it up.
    pub(super) fn getattr_early(&self, early: Arc<Early>, request: &Request, ino: INodeNo, reply: ReplyAttr) {
        if ino.0 == ROOT {
            let top = Entry::Directory { mode: early.top.mode.unwrap_or(DIRECTORY_MODE) };
            return reply.attr(&Duration::ZERO, &self.entry_attributes(ROOT, early.top.owner, &top));
        }
        match early.get(ino.0) {
            Some(inode) => reply.attr(&Duration::ZERO, &self.early_attributes(&early, &inode)),
            None => self.defer(early, request, reply, move |fs, reply| fs.answer_getattr(ino, reply)),
        }
    }

    /// Opens a file whose reads go to the object that its lookup has found.
    pub(super) fn open_early(&self, early: &Early, request: u64, inode: &EarlyInode, reply: ReplyOpen) {
        let EarlyEntry::File { file, tag } = &inode.entry else { return reply.error(Errno::EISDIR) };
        let contents = Contents::Partial(early.files.open(inode.path.clone(), file.size, tag.clone()));
        self.shared.opened(request, inode.number, file.size, Opened { contents, lease: None }, reply);
    }

    /// Calls `answer` once the first version is there.
    pub(super) fn defer<R: Reply>(
        &self,
        early: Arc<Early>,
        request: &Request,
        reply: R,
        answer: impl FnOnce(&Self, R) + Send + 'static,
    ) {
        let reply = self.requests.track(request, &[], reply);
        let fs = self.clone();
        self.runtime.spawn(async move {
            if let Some(reply) = once_listed(&early, reply).await {
                answer(&fs, reply);
            }
        });
    }
}
