//! A directory of an SSH server: `sftp://USER@HOST:PORT/DIR`, or `/~/DIR` below the user's home.
//!
//! As on a local disk, a new copy is written as `<dir>.partial` and renamed at the end, and every file appears whole.
//! The temporary name of a large file is the id of its upload. The protocol has no checksums, so callers read files
//! back.

mod channel;
mod clock;
mod error;
mod host_keys;
mod login;
mod parents;
mod place;
mod pool;
mod sequential;
mod session;
mod tree;
mod walk;
mod wire;

use std::any::Any;
use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::copies::file_report::ReportedFile;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::storage::backends::{Capabilities, SFTP};
use fluvial_macros::dyn_async;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use nix::libc::PATH_MAX;
use tokio::sync::{OnceCell, mpsc};

use self::clock::{Settling, is_fresh};
use self::error::{if_inside, if_possible, if_present};
use self::parents::Parents;
use self::place::{parent, tag_of};
use self::pool::Pool;
use self::sequential::OpenUploads;
use self::session::Open;
use self::tree::{CONCURRENT_DIRECTORIES, Tree};
use self::walk::View;
use super::attributes::Attributes;
use super::bucket::Bucket;
use super::calls::Calls;
use super::local::{is_temporary, temporary_name};
use super::owners::Owners;
use super::relay::Relay;
use super::selector::Selector;
use super::temporaries::Temporaries;
use super::types::{Detail, Found, PartLimits, RESERVED_NAME, Tag, TargetState, Written};
use super::{Download, Reader, StorageBackend, read_if_listed};
use crate::access::location::{Access, Location};
use crate::error::TransferError;

static ROOT: RelativePath = RelativePath::root();
/// A file of up to this many bytes is read in one call.
const SMALL_FILE: u64 = 1 << 20;

/// A directory of an SSH server, as a source or as a target.
pub struct Sftp {
    tree: Tree,
    view: View,
    /// For a new copy: its path after the commit.
    visible: Option<String>,
    /// For a source whose root may be a file: the name that its only entry then has.
    own_name: Option<RelativePath>,
    temporaries: Temporaries,
    /// The open uploads of a server that writes only sequentially, or `None` if the server writes at any offset. The
    /// first upload determines which.
    sequential: OnceCell<Option<OpenUploads>>,
}

impl Sftp {
    /// Opens a directory that is read, removed or written file by file. `rest` is the URI after `sftp://`; its path is
    /// not percent-decoded.
    pub fn open(location: &Location, rest: &str) -> Result<Self, TransferError> {
        location.check_options().map_err(|why| location.bad(why))?;
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        if path.contains('\0') || path.split('/').any(|part| matches!(part, "." | "..")) {
            return Err(location.bad("the path must not contain `.`, `..` or NUL"));
        }
        let path = path.trim_matches('/');
        let in_home = path.strip_prefix('~').filter(|below| below.is_empty() || below.starts_with('/'));
        let tree = Tree {
            name: location.redacted(),
            root: in_home.map_or_else(|| format!("/{path}"), |below| format!(".{below}")),
            pool: Pool::of(location, authority).map_err(|why| location.bad(why))?,
            calls: Calls::default(),
            parents: Arc::new(Parents::default()),
        };
        let skips_unsupported = location.flag("skip_unsupported")?;
        let keeps_links = location.keeps_links()?;
        let view = View { selector: Selector::of(location)?, skips_unsupported, keeps_links, ..View::default() };
        Ok(Self {
            tree,
            view,
            visible: None,
            own_name: None,
            temporaries: Temporaries::default(),
            sequential: OnceCell::new(),
        })
    }

    /// Opens a directory or a file for reading, as a dataset's source or as one of its copies.
    pub(crate) fn source(location: &Location, rest: &str) -> Result<Self, TransferError> {
        let mut backend = Self::open(location, rest)?;
        let own_name = backend.tree.root.rsplit('/').next().and_then(|name| ROOT.join(name).ok());
        backend.own_name = location.file_name()?.or(own_name);
        backend.view.reports_unreadable = true;
        backend.view.needs_readable = location.selection.needs_readable;
        backend.view.skips_unsupported |= location.selection.is_folder_copy;
        backend.view.settles = !location.selection.is_folder_copy;
        Ok(backend)
    }

    /// Opens a directory as a target that other programs may use during the copy.
    pub(crate) fn in_place(location: &Location, rest: &str) -> Result<Self, TransferError> {
        let mut backend = Self::open(location, rest)?;
        backend.view = View { skips_unsupported: true, keeps_links: true, ..View::default() };
        backend.tree.calls = Calls::of(&backend.tree.name, &location.context);
        Ok(backend)
    }

    /// Opens the target of a new copy. It is written as `<dir>.partial`, which the commit renames.
    pub(crate) fn target(location: &Location, rest: &str) -> Result<Self, TransferError> {
        let view = View { keeps_links: true, ..View::default() };
        let mut backend = Self { view, ..Self::in_place(location, rest)? };
        backend.require_own_directory()?;
        backend.visible = Some(backend.tree.root.clone());
        backend.tree.root += ".partial";
        Ok(backend)
    }

    /// The directory's absolute path without links. Components that the server cannot resolve are taken literally.
    pub async fn real_path(&self) -> Result<String, TransferError> {
        let resolved = self.tree.run("resolve", &ROOT, |at| async move {
            let mut above = Some(at.full.as_str());
            while let Some(known) = above {
                if let Some(real) = if_possible(at.session.real_path(known).await)? {
                    let missing = at.full[known.len()..].trim_start_matches('/');
                    return Ok(format!("{}/{missing}", String::from_utf8_lossy(&real).trim_end_matches('/')));
                }
                above = parent(known);
            }
            Ok(at.full.clone())
        });
        Ok(resolved.await?.trim_end_matches('/').to_owned())
    }

    /// Fails if the root is `/` or the home directory, which a copy must not take over.
    fn require_own_directory(&self) -> Result<(), TransferError> {
        let uri = self.tree.name.clone();
        let why = "a copy needs a directory of its own".to_owned();
        parent(&self.tree.root).map(drop).ok_or(TransferError::BadLocation { uri, why })
    }

    /// If the root of this source is not a directory, returns it as the only entry.
    async fn single_file(&self, op: &'static str) -> Result<Option<Found>, TransferError> {
        let Some(name) = &self.own_name else { return Ok(None) };
        let root = self.tree.run(op, &ROOT, |at| async move { at.describe().await }).await?;
        Ok((!root.entry.is_directory()).then(|| Found { path: name.clone(), ..root }))
    }

    /// Maps a listed path to its path below the root. They differ only if the source is a single file, whose name maps
    /// to the root itself.
    async fn locate<'a>(&self, op: &'static str, path: &'a RelativePath) -> Result<&'a RelativePath, TransferError> {
        let is_root = self.own_name.as_ref() == Some(path) && self.single_file(op).await?.is_some();
        Ok(if is_root { &ROOT } else { path })
    }

    /// Describes the entry at a path of the dataset, also if the root is itself the only file.
    async fn look_up(&self, path: &RelativePath) -> Result<Found, TransferError> {
        let found = self.tree.run("stat", self.locate("stat", path).await?, |at| async move { at.describe().await });
        Ok(Found { path: path.clone(), ..found.await? })
    }

    /// Whether uploads must be [`sequential`]. The first call tests that with a temporary file next to `path`.
    async fn is_sequential(&self, path: &RelativePath) -> Result<bool, TransferError> {
        let name = temporary_name();
        let probe = || {
            self.tree.run("write", path, |at| async move {
                Ok(sequential::is_needed(&at, &name).await?.then(OpenUploads::default))
            })
        };
        Ok(self.sequential.get_or_try_init(probe).await?.is_some())
    }

    /// The open uploads, if the server is known to need sequential uploads.
    fn open_uploads(&self) -> Option<OpenUploads> {
        self.sequential.get()?.clone()
    }

    /// Removes the listed temporary files in `directory`, or all, unless somebody still writes them.
    async fn remove_temporaries(&self, directory: Option<&RelativePath>) -> Result<(), TransferError> {
        for (path, tag) in self.temporaries.take_abandoned(directory) {
            let removal = self.tree.run("remove", &path, |at| async move {
                let is_idle = if_present(at.stat().await)?.map(tag_of) == Some(tag);
                if is_idle { at.session.remove_file(at.full.as_bytes()).await } else { Ok(()) }
            });
            if_inside(removal.await)?;
        }
        Ok(())
    }
}

#[dyn_async]
impl Reader for Sftp {
    fn name(&self) -> &str {
        &self.tree.name
    }

    fn capabilities(&self) -> Capabilities {
        SFTP.capabilities
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }

    async fn probe(&self, access: Access) -> Result<(), TransferError> {
        let temporary = temporary_name();
        let probe = self.tree.run("probe", &ROOT, move |at| async move {
            match access {
                Access::Write => at.probe_write(&temporary).await,
                Access::Read if at.stat().await?.is_file() => at.session.open(&at.full, Open::Read).await.map(drop),
                Access::Read => at.session.open_directory(&at.full).await.map(drop),
            }
        });
        probe.await
    }

    async fn list(&self, _: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        for (path, tag) in self.view.walk(&self.tree, self.single_file("list").await?, &found).await? {
            self.temporaries.saw(path, tag);
        }
        Ok(())
    }

    fn take_skipped(&self) -> Vec<ReportedFile> {
        self.view.skipped.take()
    }

    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>, TransferError> {
        let stat = self.tree.run("stat", path, |at| async move { if_present(at.stat().await) }).await?;
        Ok(stat.filter(|stat| stat.is_directory()).map(|stat| stat.permissions()))
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        let found = self.look_up(path).await?;
        let mut settling = Settling::default();
        // SFTP times have whole seconds, so a file that was just written can change without a new tag. A large file is
        // read in several parts, so wait until its tag is reliable.
        if self.view.settles && is_fresh(&found.entry) && found.entry.totals().bytes > SMALL_FILE {
            settling.saw(&found.entry);
        }
        settling.wait().await;
        Ok(found)
    }

    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        let found = self.look_up(path).await?;
        if !matches!(found.entry, Entry::File(_)) {
            return Ok((found, Bytes::new()));
        }
        let may_change_unseen = self.view.settles && is_fresh(&found.entry);
        let data = self.read(path, Some(&found.tag), 0, size).await?;
        // A file that was written just now can change without a change of its tag, so read it twice and compare.
        if may_change_unseen && self.read(path, Some(&found.tag), 0, size).await? != data {
            return Err(TransferError::Changed { backend: self.tree.name.clone(), path: path.to_string() });
        }
        Ok((found, data))
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let path = self.locate("read", path).await?;
        let tag = tag.cloned();
        self.tree.run("read", path, move |at| async move { at.read(tag.as_ref(), offset, length).await }).await
    }

    async fn download(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Download, TransferError> {
        self.read(path, tag, offset, length).await.map(Download::from)
    }

    async fn list_prefixes(&self, _: &[&str], _: mpsc::Sender<Found>) -> Result<bool, TransferError> {
        Ok(false)
    }

    async fn describe(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.stat(path).await
    }

    async fn attributes(&self, _: &RelativePath) -> Result<Attributes, TransferError> {
        Ok(Attributes::default())
    }

    async fn read_listed(
        &self,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError> {
        read_if_listed(self, path, tag, size).await
    }

    async fn remote_digest(&self, _: &RelativePath, _: &Tag, _: u64) -> Result<Option<Digest>, TransferError> {
        Ok(None)
    }

    async fn open_local(&self, _: &RelativePath) -> Result<Option<(std::fs::File, File)>, TransferError> {
        Ok(None)
    }

    fn as_owners(&self) -> Option<&dyn Owners> {
        None
    }

    fn as_relay(&self) -> Option<&dyn Relay> {
        None
    }

    fn as_bucket(&self) -> Option<&dyn Bucket> {
        None
    }
}

#[dyn_async]
impl StorageBackend for Sftp {
    fn part_limits(&self) -> PartLimits {
        PartLimits { smallest: 1024, most: u64::MAX, in_order: self.open_uploads().is_some() }
    }

    async fn set_directory_mode(&self, path: &RelativePath, mode: u32) -> Result<(), TransferError> {
        self.tree.run("set mode", path, move |at| async move { at.set_directory_mode(mode).await }).await
    }

    fn refuses_name(&self, path: &RelativePath) -> Option<String> {
        let length = self.tree.full(path).len();
        let most = PATH_MAX as usize - 1 - temporary_name().len();
        if length > most {
            return Some(format!("with the target directory its path has {length} bytes; at most {most} are allowed"));
        }
        path.name().is_some_and(is_temporary).then(|| RESERVED_NAME.to_owned())
    }

    async fn put(
        &self,
        path: &RelativePath,
        file: &File,
        _: &Attributes,
        data: Bytes,
    ) -> Result<Written, TransferError> {
        let temporary = temporary_name();
        let file = *file;
        self.tree
            .run("write", path, move |at| async move { at.put(&temporary, &file, &data).await })
            .await
            .map(Written::unchecked)
    }

    /// Makes `path` a hard link to a file of `from`, if that uses the same server and login. Returns whether it worked.
    async fn hard_link(&self, path: &RelativePath, from: &dyn Reader, file: &Found) -> Result<bool, TransferError> {
        let from = from.downcast_ref::<Self>().filter(|from| Arc::ptr_eq(&from.tree.pool, &self.tree.pool));
        let Some(from) = from.map(|from| from.tree.full(&file.path)) else { return Ok(false) };
        let tag = file.tag.clone();
        let temporary = temporary_name();
        let link =
            self.tree.run("link", path, |at| async move { if_possible(at.link_from(&from, &tag, &temporary).await) });
        Ok(link.await?.is_some())
    }

    async fn rename(
        &self,
        from: &RelativePath,
        tag: &Tag,
        to: &RelativePath,
        file: &File,
        _: &Attributes,
    ) -> Result<Option<Written>, TransferError> {
        // Refuse a rename to the same path. A server without an atomic rename needs the destination removed first,
        // which would remove the file itself.
        if from == to {
            return Ok(None);
        }
        let from = self.tree.full(from);
        let tag = tag.clone();
        let file = *file;
        let moved =
            self.tree.run("rename", to, move |at| async move { if_possible(at.move_from(&from, &tag, &file).await) });
        Ok(moved.await?.map(|tag| Written { tag, checked: false }))
    }

    async fn set_mode_and_time(&self, path: &RelativePath, tag: &Tag, file: &File) -> Result<Tag, TransferError> {
        let tag = tag.clone();
        let file = *file;
        self.tree.run("set mode", path, move |at| async move { at.set_mode_and_time(&tag, &file).await }).await
    }

    /// Starts an upload, whose id is the name of its temporary file. On a server that writes only sequentially, the
    /// first part creates that file.
    async fn begin(&self, path: &RelativePath, _: &File, _: &Attributes) -> Result<String, TransferError> {
        let upload = temporary_name();
        self.temporaries.began(&upload);
        if self.is_sequential(path).await? {
            return Ok(upload);
        }
        self.tree.run("write", path, |at| async move { at.create(&upload, &[]).await.map(|()| upload) }).await
    }

    /// Whether the upload's temporary file still exists and the server can write at any offset. If so, the upload
    /// counts as in progress again.
    async fn can_continue(&self, path: &RelativePath, upload: &str) -> Result<bool, TransferError> {
        let name = upload.to_owned();
        let there =
            self.tree.run("write", path, |at| async move { if_present(at.session.lstat(&at.sibling(&name)).await) });
        let is_open = is_temporary(upload)
            && if_inside(there.await)?.flatten().is_some_and(|there| there.is_file())
            && !self.is_sequential(path).await?;
        if is_open {
            self.temporaries.began(upload);
        }
        Ok(is_open)
    }

    async fn put_part(
        &self,
        path: &RelativePath,
        upload: &str,
        _number: u32,
        offset: u64,
        data: Bytes,
    ) -> Result<String, TransferError> {
        let upload = upload.to_owned();
        let open = self.open_uploads();
        let write = self.tree.run("write", path, move |at| async move {
            match open {
                Some(open) => open.append(&at, &upload, offset, &data).await,
                None => at.put_part(&upload, offset, &data).await,
            }
        });
        write.await.map(|()| String::new())
    }

    /// Closes the upload's temporary file if it is still open, and renames it to `path` with its mode and time.
    async fn complete(
        &self,
        path: &RelativePath,
        upload: &str,
        file: &File,
        _: &[String],
    ) -> Result<Written, TransferError> {
        self.temporaries.ended(upload);
        let upload = upload.to_owned();
        let file = *file;
        if let Some(open) = self.open_uploads() {
            let upload = upload.clone();
            self.tree
                .run("write", path, move |_| async move { open.take(&upload, Some(file.size))?.close().await })
                .await?;
        }
        self.tree
            .run("write", path, move |at| async move { at.complete(&upload, &file).await })
            .await
            .map(Written::unchecked)
    }

    async fn abort(&self, path: &RelativePath, upload: &str) -> Result<(), TransferError> {
        if !is_temporary(upload) {
            return Ok(());
        }
        self.temporaries.ended(upload);
        if let Some(out) = self.open_uploads().and_then(|open| open.take(upload, None).ok()) {
            // Close the file first, because some servers show it only then. An error is ignored: the connection may be
            // gone.
            let _ = out.close().await;
        }
        let upload = upload.to_owned();
        let removal = self
            .tree
            .run("abort", path, |at| async move { at.session.remove_file(at.sibling(&upload).as_bytes()).await });
        if_inside(removal.await).map(drop)
    }

    async fn make_directory(&self, path: &RelativePath, _empty: bool) -> Result<(), TransferError> {
        self.tree.run("make directory", path, |at| async move { at.make_directory().await }).await
    }

    async fn make_symlink(&self, path: &RelativePath, target: &str) -> Result<Written, TransferError> {
        let temporary = temporary_name();
        let target = target.to_owned();
        self.tree
            .run("make link", path, |at| async move { at.make_symlink(&temporary, &target).await })
            .await
            .map(Written::checked)
    }

    /// Syncs only the directories, because the contents of files were made durable when they were written.
    async fn sync(&self, paths: &[RelativePath]) -> Result<(), TransferError> {
        let directories: HashSet<_> = paths.iter().filter_map(RelativePath::parent).collect();
        let calls = stream::iter(directories).map(|path| async move {
            self.tree.run("sync", &path, |at| async move { at.session.sync_directory(&at.full).await }).await
        });
        calls.buffer_unordered(CONCURRENT_DIRECTORIES).try_collect().await
    }

    async fn remove(&self, path: &RelativePath) -> Result<(), TransferError> {
        self.remove_temporaries(Some(path)).await?;
        if_inside(self.tree.run("remove", path, |at| async move { at.remove().await }).await).map(drop)
    }

    async fn remove_leftovers(&self) -> Result<(), TransferError> {
        self.remove_temporaries(None).await
    }

    async fn remove_all(&self) -> Result<(), TransferError> {
        self.require_own_directory()?;
        self.tree.remove_all().await
    }

    async fn target_state(&self) -> Result<TargetState, TransferError> {
        self.tree.calls.ended(&self.tree.name).await?;
        let visible = self.visible.clone();
        let state = self.tree.run("stat", &ROOT, |at| async move {
            // The commit renames the partial tree. So as long as the partial tree exists, a directory under the final
            // name is not this copy.
            Ok(match visible {
                Some(_) if if_present(at.stat().await)?.is_some() => TargetState::Partial,
                Some(visible) if at.session.is_occupied(&visible).await? => TargetState::Visible,
                None if at.session.is_occupied(&at.full).await? => TargetState::Partial,
                _ => TargetState::Absent,
            })
        });
        state.await
    }

    async fn commit(&self) -> Result<(), TransferError> {
        self.make_directory(&ROOT, true).await?;
        let Some(visible) = self.visible.clone() else { return Ok(()) };
        // All temporary files can be removed, because nobody else writes to a new copy.
        for path in self.temporaries.take_listed() {
            self.remove(&path).await?;
        }
        let commit = self.tree.run("commit", &ROOT, |at| async move {
            // If the partial tree is gone, an earlier rename may have succeeded and its answer been lost.
            if if_present(at.session.rename(&at.full, &visible).await)?.is_none() {
                at.session.stat(&visible).await?;
            }
            at.session.sync_directory(at.directory()).await
        });
        commit.await
    }

    async fn written_as(&self, _: &RelativePath) -> Result<Option<File>, TransferError> {
        Ok(None)
    }

    fn dropped_attributes(&self, attributes: &Attributes) -> Option<String> {
        attributes.dropped_by_folders()
    }

    fn copies_from(&self, _: &dyn Reader) -> bool {
        false
    }

    async fn copy_server_side(
        &self,
        _: &RelativePath,
        _: &File,
        _: &dyn Reader,
        _: &RelativePath,
        _: &Tag,
    ) -> Result<Option<Written>, TransferError> {
        Ok(None)
    }

    async fn wait_for_pending_calls(&self) -> Result<(), TransferError> {
        self.target_state().await.map(drop)
    }
}
