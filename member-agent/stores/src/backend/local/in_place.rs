//! A directory that is updated while others read and write it.
//!
//! A file or link is written under a temporary name in its final directory, and then renamed. The temporary name is
//! also the id of a multipart upload. Nothing is replaced or removed except at the path that a call names, and never at
//! a protected path.

use std::any::Any;
use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::File as FsFile;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use fluvial_base::copies::file_report::ReportedFile;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::storage::backends::Capabilities;
use fluvial_base::storage::folder_access::FolderAccess;
use fluvial_macros::dyn_async;
use nix::fcntl::OFlag;
use tokio::sync::mpsc;

use super::directory::{Directory, OpenDirectory, if_inside};
use super::files::{Inner, is_temporary, tag_of, temporary_name};
use super::threads::{has_own_thread, with_directory_of_series};
use super::writers::Writers;
use super::{LocalBackend, write};
use crate::access::context::TransferContext;
use crate::access::location::Access;
use crate::backend::attributes::Attributes;
use crate::backend::bucket::Bucket;
use crate::backend::calls::Calls;
use crate::backend::owners::Owners;
use crate::backend::relay::Relay;
use crate::backend::temporaries::Temporaries;
use crate::backend::types::{Detail, Found, PartLimits, Tag, TargetState, Written};
use crate::backend::{Download, Reader, StorageBackend, advice, skipped};
use crate::error::TransferError;

/// A target directory that is written directly, so that others see each file as soon as it is complete.
pub(crate) struct InPlace {
    tree: LocalBackend,
    temporaries: Temporaries,
    writers: Writers,
}

impl InPlace {
    pub(crate) fn new(root: PathBuf, access: FolderAccess, context: &TransferContext) -> Self {
        let mut tree = LocalBackend::new(root).skipping(true);
        let settings = tree.settings();
        settings.view.folder_access = access;
        settings.view.keeps_links = true;
        settings.calls = Calls::of(&settings.name, context);
        Self { tree: tree.protecting(), temporaries: Temporaries::default(), writers: Writers::default() }
    }

    /// Runs `call` with the root and `path` on a blocking thread, unless the path is protected.
    async fn run<T: Send + 'static>(
        &self,
        op: &'static str,
        path: &RelativePath,
        call: impl FnOnce(&Path, &RelativePath) -> io::Result<T> + Send + 'static,
    ) -> Result<T, TransferError> {
        self.tree.inner.check_open(path)?;
        let below = path.clone();
        self.tree
            .run(op, path, move |inner, _| call(&inner.root, &below))
            .await
            .map_err(|error| self.refusal(op, path, error))
    }

    /// Turns the error for an entry that is in the way into a refusal of only this path.
    fn refusal(&self, op: &'static str, path: &RelativePath, error: TransferError) -> TransferError {
        let TransferError::Io { source, .. } = &error else { return error };
        let advice = match source.kind() {
            ErrorKind::NotADirectory => advice::FILE_IN_THE_WAY,
            ErrorKind::DirectoryNotEmpty => advice::DIRECTORY_IN_THE_WAY,
            _ => return error,
        };
        let backend = self.name().to_owned();
        let code = format!("{:?}", source.kind());
        TransferError::Refused { op, backend, path: path.to_string(), code, advice }
    }

    /// Removes the temporary files that listings have found in `directory`, or anywhere if it is `None`. Files that
    /// somebody is still writing stay.
    async fn remove_temporaries(&self, directory: Option<&RelativePath>) -> Result<(), TransferError> {
        for (path, tag) in self.temporaries.take_abandoned(directory) {
            self.run("remove", &path, move |root, path| {
                let Some((directory, name)) = if_inside(Directory::holding(root, path, false))? else { return Ok(()) };
                let is_idle = directory.metadata(name)?.is_some_and(|found| tag_of(&found) == tag);
                if is_idle { directory.remove(name) } else { Ok(()) }
            })
            .await?;
        }
        Ok(())
    }
}

/// Calls `fill` with the parent directory of `path`, a new temporary name, and the final name. If `fill` fails, the
/// temporary file is removed.
fn with_temporary<T>(
    root: &Path,
    path: &RelativePath,
    fill: impl FnOnce(&Directory, &str, &str) -> io::Result<T>,
) -> io::Result<T> {
    let (directory, name) = Directory::holding(root, path, true)?;
    with_temporary_in(&directory, |temporary| fill(&directory, temporary, name))
}

/// Calls `fill` with a new temporary name for a file in `directory`. If `fill` fails, that file is removed.
fn with_temporary_in<T>(directory: &Directory, fill: impl FnOnce(&str) -> io::Result<T>) -> io::Result<T> {
    let temporary = temporary_name();
    // If the removal fails too, the next pass removes the leftover file.
    fill(&temporary).inspect_err(|_| drop(directory.remove(&temporary)))
}

/// Writes a file under a temporary name, compares it with `data`, and renames it to `path`.
fn write_whole(
    open: &mut OpenDirectory,
    inner: &Inner,
    path: &RelativePath,
    file: &File,
    data: &[u8],
) -> io::Result<Tag> {
    let (directory, name) = open.holding(&inner.root, path)?;
    with_temporary_in(directory, |temporary| {
        let out = directory.create(temporary, write::initial_size(file.size, data))?;
        write::write_and_compare(&out, 0, data)?;
        publish(directory, temporary, name, &out, &inner.groups.give_file(path, &out, file)?)
    })
}

/// Sets the mode and time of the written file `out`, renames it from `temporary` to `name`, and returns its tag.
fn publish(directory: &Directory, temporary: &str, name: &str, out: &FsFile, file: &File) -> io::Result<Tag> {
    write::finish(out, file, true)?;
    directory.move_in(directory, temporary, name, Some(out))?;
    // Read the tag only now, because the rename has changed the file's ctime.
    Ok(tag_of(&out.metadata()?))
}

/// Opens the temporary file of a multipart upload, whose name is the id `upload`. Fails with `NotFound` unless it is a
/// regular file without other hard links.
fn open_upload(directory: &Directory, upload: &str) -> io::Result<FsFile> {
    if !is_temporary(upload) {
        return Err(ErrorKind::NotFound.into());
    }
    let out = directory.entry(upload, OFlag::O_RDWR)?;
    let found = out.metadata()?;
    if found.is_file() && found.nlink() == 1 { Ok(out) } else { Err(ErrorKind::NotFound.into()) }
}

#[dyn_async]
impl Reader for InPlace {
    fn name(&self) -> &str {
        self.tree.name()
    }

    async fn probe(&self, access: Access) -> Result<(), TransferError> {
        if access == Access::Read {
            return self.tree.probe(access).await;
        }
        self.run("probe", &RelativePath::root(), |root, top| match Directory::open(root, top, false) {
            Err(error) if error.kind() == ErrorKind::NotFound => write::probe(root),
            directory => {
                let directory = directory?;
                let name = temporary_name();
                let write_result =
                    directory.create(&name, 0).and_then(|probe_file| write::write_sparse(&probe_file, 0, b"1"));
                directory.remove(&name).and(write_result)
            }
        })
        .await
    }

    async fn list(&self, _: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        for Found { path, tag, .. } in self.tree.list_visible(found).await? {
            self.temporaries.saw(path, tag);
        }
        Ok(())
    }

    fn take_skipped(&self) -> Vec<ReportedFile> {
        self.tree.take_skipped()
    }

    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>, TransferError> {
        self.tree.directory_mode(path).await
    }

    fn as_any(&self) -> Option<&dyn Any> {
        self.tree.as_any()
    }

    async fn open_local(&self, path: &RelativePath) -> Result<Option<(FsFile, File)>, TransferError> {
        self.tree.open_local(path).await
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        if path.is_root()
            && let Some(mode) = self.directory_mode(path).await?
        {
            return Ok(Found { path: path.clone(), entry: Entry::Directory { mode }, tag: Tag(String::new()) });
        }
        self.tree.stat(path).await
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        self.tree.read(path, tag, offset, length).await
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

    fn capabilities(&self) -> Capabilities {
        self.tree.capabilities()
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

    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        self.tree.fetch(path, size).await
    }

    async fn read_listed(
        &self,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError> {
        self.tree.read_listed(path, tag, size).await
    }

    async fn remote_digest(&self, _: &RelativePath, _: &Tag, _: u64) -> Result<Option<Digest>, TransferError> {
        Ok(None)
    }

    fn as_owners(&self) -> Option<&dyn Owners> {
        self.tree.as_owners()
    }

    fn as_relay(&self) -> Option<&dyn Relay> {
        None
    }

    fn as_bucket(&self) -> Option<&dyn Bucket> {
        None
    }
}

#[dyn_async]
impl StorageBackend for InPlace {
    async fn set_directory_mode(&self, path: &RelativePath, mode: u32) -> Result<(), TransferError> {
        let groups = self.tree.inner.groups.clone();
        self.run("set mode", path, move |root, path| Directory::open(root, path, false)?.set_mode(&groups, path, mode))
            .await
    }

    fn part_limits(&self) -> PartLimits {
        self.tree.part_limits()
    }

    fn refuses_name(&self, path: &RelativePath) -> Option<String> {
        self.tree.refuses_name(path)
    }

    async fn put(
        &self,
        path: &RelativePath,
        file: &File,
        _: &Attributes,
        data: Bytes,
    ) -> Result<Written, TransferError> {
        self.tree.inner.check_replaceable(path)?;
        let file = *file;
        let tree = self.tree.inner.clone();
        // A caller with its own blocking thread writes there. Other callers hand the file to the writer threads.
        if has_own_thread() {
            let write = move |_: &Path, path: &RelativePath| {
                with_directory_of_series(|open_directory| write_whole(open_directory, &tree, path, &file, &data))
            };
            return self.run("write", path, write).await.map(Written::checked);
        }
        let inner = &self.tree.inner;
        inner.check_open(path)?;
        let relative_path = path.clone();
        let pending_call = inner.calls.begin();
        let written = self.writers.run(move |open_directory| {
            let _pending_call = pending_call;
            // The cached directory may have been removed since the last file. If so, open it again and retry once.
            write_whole(open_directory, &tree, &relative_path, &file, &data).or_else(|error| {
                *open_directory = OpenDirectory::default();
                if error.kind() == ErrorKind::NotFound {
                    write_whole(open_directory, &tree, &relative_path, &file, &data)
                } else {
                    Err(error)
                }
            })
        });
        let written = written.await.ok_or(TransferError::Cancelled { op: "write" })?;
        written
            .map(Written::checked)
            .map_err(|error| self.refusal("write", path, inner.failed("write", path.as_str(), error)))
    }

    /// Copies the file if `from` has it on this machine. Returns `None` if it does not, or if the source differs from
    /// the version `tag` before or after the copy.
    async fn copy_server_side(
        &self,
        path: &RelativePath,
        file: &File,
        from: &dyn Reader,
        source_path: &RelativePath,
        tag: &Tag,
    ) -> Result<Option<Written>, TransferError> {
        self.tree.inner.check_replaceable(path)?;
        let Some((source, _)) = from.open_local(source_path).await? else { return Ok(None) };
        let file = *file;
        let tag = tag.clone();
        let groups = self.tree.inner.groups.clone();
        self.run("copy", path, move |root, path| {
            let is_source_unchanged =
                || source.metadata().map(|metadata| tag_of(&metadata) == tag && metadata.len() == file.size);
            if !is_source_unchanged()? {
                return Ok(None);
            }
            with_temporary(root, path, |directory, temporary, name| {
                let target_file = directory.create(temporary, file.size)?;
                write::copy_contents(&source, &target_file)?;
                if !is_source_unchanged()? {
                    return directory.remove(temporary).map(|()| None);
                }
                let file = groups.give_file(path, &target_file, &file)?;
                Ok(Some(Written { tag: publish(directory, temporary, name, &target_file, &file)?, checked: false }))
            })
        })
        .await
    }

    async fn hard_link(&self, path: &RelativePath, from: &dyn Reader, file: &Found) -> Result<bool, TransferError> {
        self.tree.inner.check_replaceable(path)?;
        self.tree.hard_link(path, from, file).await
    }

    async fn rename(
        &self,
        from: &RelativePath,
        tag: &Tag,
        to: &RelativePath,
        file: &File,
        attributes: &Attributes,
    ) -> Result<Option<Written>, TransferError> {
        self.tree.inner.check_replaceable(from)?;
        self.tree.inner.check_replaceable(to)?;
        self.tree.rename(from, tag, to, file, attributes).await
    }

    async fn set_mode_and_time(&self, path: &RelativePath, tag: &Tag, file: &File) -> Result<Tag, TransferError> {
        self.tree.inner.check_open(path)?;
        self.tree.set_mode_and_time(path, tag, file).await
    }

    async fn begin(&self, path: &RelativePath, file: &File, _: &Attributes) -> Result<String, TransferError> {
        self.tree.inner.check_replaceable(path)?;
        let size = file.size;
        let begun = self.run("write", path, move |root, path| {
            with_temporary(root, path, |directory, temporary, _| {
                directory.create(temporary, size).map(|_| temporary.to_owned())
            })
        });
        let upload = begun.await?;
        self.temporaries.began(&upload);
        Ok(upload)
    }

    async fn can_continue(&self, path: &RelativePath, upload: &str) -> Result<bool, TransferError> {
        let name = upload.to_owned();
        let is_open = self.run("write", path, move |root, path| {
            Ok(Directory::holding(root, path, false).and_then(|(directory, _)| open_upload(&directory, &name)).is_ok())
        });
        let is_open = is_open.await?;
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
        self.run("write", path, move |root, path| {
            let out = open_upload(&Directory::holding(root, path, false)?.0, &upload)?;
            write::write_and_compare(&out, offset, &data).map(|()| write::COMPARED.to_owned())
        })
        .await
    }

    async fn complete(
        &self,
        path: &RelativePath,
        upload: &str,
        file: &File,
        receipts: &[String],
    ) -> Result<Written, TransferError> {
        self.temporaries.ended(upload);
        let upload = upload.to_owned();
        let file = *file;
        let groups = self.tree.inner.groups.clone();
        self.run("write", path, move |root, path| {
            let (directory, name) = Directory::holding(root, path, false)?;
            let out = open_upload(&directory, &upload)?;
            publish(&directory, &upload, name, &out, &groups.give_file(path, &out, &file)?)
        })
        .await
        .map(|tag| Written { tag, checked: receipts.iter().all(|receipt| receipt == write::COMPARED) })
    }

    async fn abort(&self, path: &RelativePath, upload: &str) -> Result<(), TransferError> {
        self.temporaries.ended(upload);
        let upload = upload.to_owned();
        self.run("abort", path, move |root, path| match if_inside(Directory::holding(root, path, false))? {
            Some((directory, _)) if is_temporary(&upload) => directory.remove(&upload),
            _ => Ok(()),
        })
        .await
    }

    async fn make_directory(&self, path: &RelativePath, _empty: bool) -> Result<(), TransferError> {
        self.run("make directory", path, |root, path| Directory::open(root, path, true).map(drop)).await
    }

    async fn make_symlink(&self, path: &RelativePath, target: &str) -> Result<Written, TransferError> {
        self.tree.inner.check_replaceable(path)?;
        let target = target.to_owned();
        self.run("make link", path, move |root, path| {
            with_temporary(root, path, |directory, temporary, name| {
                directory.symlink(temporary, &target)?;
                let link = directory.entry(temporary, OFlag::O_PATH)?;
                directory.move_in(directory, temporary, name, None)?;
                Ok(tag_of(&link.metadata()?))
            })
        })
        .await
        .map(Written::checked)
    }

    async fn sync(&self, paths: &[RelativePath]) -> Result<(), TransferError> {
        // A rename is durable only once its directory has been synced.
        let parents: HashSet<_> = paths.iter().filter_map(RelativePath::parent).collect();
        self.tree.sync(&paths.iter().cloned().chain(parents).collect::<Vec<_>>()).await
    }

    async fn remove(&self, path: &RelativePath) -> Result<(), TransferError> {
        // The parents of a protected path are not removed, just as a directory with other people's files is not.
        if path.is_root() || self.tree.inner.check_replaceable(path).is_err() {
            return Ok(());
        }
        self.remove_temporaries(Some(path)).await?;
        self.run("remove", path, |root, path| {
            let Some((directory, name)) = if_inside(Directory::holding(root, path, false))? else { return Ok(()) };
            match directory.remove(name) {
                Err(error) if matches!(error.kind(), ErrorKind::DirectoryNotEmpty | ErrorKind::AlreadyExists) => Ok(()),
                removed => removed,
            }
        })
        .await
    }

    async fn remove_unlisted(&self, entry: &ReportedFile) -> Result<(), TransferError> {
        let (directory, name) = skipped::directory_and_name(entry);
        let directory = if directory.is_empty() { Ok(RelativePath::root()) } else { RelativePath::parse(directory) };
        let directory = directory.map_err(|error| TransferError::BadJob { what: error.to_string() })?;
        self.run("remove", &directory, move |root, directory| {
            let opened = if_inside(Directory::open(root, directory, false))?;
            opened.map_or(Ok(()), |opened| opened.unlink(OsStr::from_bytes(&name)))
        })
        .await
    }

    async fn remove_leftovers(&self) -> Result<(), TransferError> {
        self.remove_temporaries(None).await
    }

    async fn remove_all(&self) -> Result<(), TransferError> {
        self.tree.remove_all().await
    }

    async fn target_state(&self) -> Result<TargetState, TransferError> {
        self.tree.inner.calls.ended(self.name()).await?;
        self.run("stat", &RelativePath::root(), |root, _| match std::fs::read_dir(root) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(TargetState::Absent),
            entries => Ok(if entries?.next().is_some() { TargetState::Partial } else { TargetState::Absent }),
        })
        .await
    }

    async fn commit(&self) -> Result<(), TransferError> {
        self.make_directory(&RelativePath::root(), true).await?;
        self.tree.commit().await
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

    async fn wait_for_pending_calls(&self) -> Result<(), TransferError> {
        self.target_state().await.map(drop)
    }
}
