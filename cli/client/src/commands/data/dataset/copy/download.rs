//! Copies a file or a directory of a dataset to this machine.
//!
//! Invariants: all files come from one version; no symbolic link below the destination is followed; a link in the
//! dataset that points outside the copied tree is replaced by its target, unless links are to be kept.

use std::fs::{self, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail, ensure};
use fluvial_base::copies::modes::FILE_MODE;
use futures::{StreamExt as _, TryStreamExt as _};
use kube::Client;
use serde_json::Value;

use super::copied::Copied;
use super::outage::patiently;
use crate::client::{self, Failure, JSON};
use crate::commands::data::dataset::tree::{PAGE, joined, open, text};
use crate::lines::chunk;

/// How many files are fetched concurrently. An agent serves only a few reads from the hub at a time.
const PARALLEL_FILES: usize = 4;
/// How many times a file is requested at most, if its download keeps being interrupted.
const MAX_ATTEMPTS: u32 = 4;
/// The maximum number of symbolic links that are followed in one path, as in Linux.
const MAX_LINKS: usize = 40;
/// The extended attribute of a directory that was created as the copy of a whole dataset. Its value is the dataset's
/// API path.
const COPY_OF: &str = "user.fluvial.copy-of";

pub(super) struct Download<'a> {
    client: &'a Client,
    /// The dataset's API path.
    dataset: String,
    root: String,
    existing: Existing,
    is_restore: bool,
}

/// What happens to a local file that is in the way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    Refuse,
    Overwrite,
    Skip,
}

/// The result of downloading one file, directory or link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Copied,
    Skipped,
    /// No source or copy has the file's contents.
    Lost,
}

/// An entry of the dataset that is to be copied, with its local destination.
struct Item {
    source: String,
    entry: Value,
    target: PathBuf,
    /// How many path components the entry lies below the top of the copy. The count starts again at 0 where a link was
    /// replaced by its target.
    depth: usize,
    /// The paths of the links that were replaced on the way to this entry, for detecting cycles.
    followed: Vec<String>,
}

/// One page of a directory listing.
struct Page {
    entries: Vec<Value>,
    /// The name after which the next page begins; `None` on the last page.
    next: Option<String>,
}

/// An entry of the dataset, with its path there.
struct Found {
    source: String,
    entry: Value,
}

/// Joins a file name from the hub's listing to a local directory. Refuses a name that could lead outside the directory.
fn checked_join(directory: &Path, name: &str) -> Result<PathBuf> {
    ensure!(!matches!(name, "" | "." | "..") && !name.contains('/'), "the hub listed an invalid name: {name:?}");
    Ok(directory.join(name))
}

/// Whether a destination ends with `/` or `/.`, and so cannot be a file's own name.
pub(super) fn names_directory(destination: &Path) -> bool {
    let text = destination.as_os_str().as_encoded_bytes();
    text.ends_with(b"/") || text.ends_with(b"/.")
}

/// Writes `data` into a new file at `offset`. Blocks of zeros are skipped, so that they become holes.
fn write_sparse(file: &fs::File, offset: u64, data: &[u8]) -> std::io::Result<()> {
    const ZEROS: [u8; 4096] = [0; 4096];
    // Split the data at the file's 4 KiB block boundaries. `head` is the part before the first boundary.
    let to_boundary = usize::try_from(offset.next_multiple_of(ZEROS.len() as u64) - offset).unwrap_or_default();
    let (head, rest) = data.split_at(to_boundary.min(data.len()));
    // `data[start..end]` is the run of non-zero blocks that has not been written yet. A block of zeros ends the run.
    let mut start = 0;
    let mut end = 0;
    for block in std::iter::once(head).chain(rest.chunks(ZEROS.len())) {
        if ZEROS.starts_with(block) {
            file.write_all_at(&data[start..end], offset + start as u64)?;
            start = end + block.len();
        }
        end += block.len();
    }
    file.write_all_at(&data[start..], offset + start as u64)
}

/// Whether the hub has refused a download (409) because neither the source nor any copy still has the file's contents.
fn is_lost(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Failure>().is_some_and(Failure::is_loss)
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// Whether a relative link `target` stays inside the copied tree. `depth` is the number of components in the link's own
/// path below the top of that tree.
fn stays_inside(target: &str, depth: usize) -> bool {
    let step = |depth: usize, name| match name {
        "" | "." => Some(depth),
        ".." => depth.checked_sub(1),
        _ => Some(depth + 1),
    };
    // Walk the target from the link's directory. A depth below zero means that it has left the tree.
    depth.checked_sub(1).and_then(|parent| target.split('/').try_fold(parent, step)).is_some()
}

impl<'a> Download<'a> {
    /// Prepares a download from the dataset at the API path `dataset`. Resolves `version` (empty for the current one)
    /// to its root hash, so that all files come from the same version.
    pub(super) async fn open(client: &'a Client, dataset: String, version: &str, existing: Existing) -> Result<Self> {
        let url = client::with_query(&format!("{dataset}/tree"), [("root", version), ("stat", "true")]);
        let root = text(&client::get(client, &url, JSON).await?, "root").to_owned();
        Ok(Self { client, dataset, root, existing, is_restore: false })
    }

    /// Makes this the download of `fluvial restore`. It copies every symbolic link as a link, even one that points
    /// outside the copied tree, because the links work again at their original location.
    pub(super) fn restoring(self) -> Self {
        Self { is_restore: true, ..self }
    }

    /// Downloads the file or directory at `path` in the dataset to `target`, or into `target` as `name` if that is a
    /// directory. An empty `path` means the whole dataset.
    pub(super) async fn copy(&self, name: &str, path: &str, mut target: PathBuf) -> Result<Copied> {
        // Look the path up directly. If that fails, it may lead through symbolic links.
        let lookup = match self.stat(path).await? {
            Some(entry) => Some(Found { source: path.to_owned(), entry }),
            None => self.resolve("", path).await?,
        };
        let Found { source, entry } =
            lookup.with_context(|| format!("the dataset has no \"{path}\": see `fluvial dataset ls`"))?;
        // As with `cp`, the copy goes inside an existing directory. The exception is a repeated download of a whole
        // dataset with --force or --skip-existing, which updates its earlier copy.
        let is_repeat = path.is_empty() && self.existing != Existing::Refuse && self.has_copy_in(&target);
        if entry["type"] != "directory" && names_directory(&target) {
            fs::create_dir_all(target.components().as_path())
                .with_context(|| format!("creating the directory {}", target.display()))?;
        }
        if target.is_dir() && !is_repeat {
            target = checked_join(&target, name)?;
        }
        let root_item = Item { source, entry, target: target.clone(), depth: 0, followed: Vec::new() };
        let is_new_target = !target.exists();
        let copy_result = self.copy_tree(root_item).await;
        if path.is_empty() && is_new_target {
            // Mark the new directory as this dataset's copy. A failure is harmless: on a file system without extended
            // attributes, a repeated copy goes inside this one and overwrites nothing.
            let _ = xattr::set(&target, COPY_OF, self.dataset.as_bytes());
        }
        copy_result
    }

    /// Whether `directory` was created by an earlier download of this whole dataset, as its extended attribute
    /// `COPY_OF` records.
    fn has_copy_in(&self, directory: &Path) -> bool {
        xattr::get_deref(directory, COPY_OF).is_ok_and(|mark| mark.as_deref() == Some(self.dataset.as_bytes()))
    }

    /// Queries the dataset's `tree` route, and retries during an outage.
    async fn tree_entries(&self, query: &[(&str, &str)]) -> Result<Value, Failure> {
        let url = client::with_query(&format!("{}/tree", self.dataset), query.iter().copied());
        patiently(Failure::is_transient, || client::get(self.client, &url, JSON)).await
    }

    /// Lists one page of a directory, beginning after the name `after`.
    async fn page(&self, directory: &str, after: &str) -> Result<Page> {
        let query = [("path", directory), ("root", self.root.as_str()), ("limit", PAGE), ("after", after)];
        let mut page = self.tree_entries(&query).await?;
        let Some(Value::Array(items)) = page.get_mut("items").map(Value::take) else {
            bail!("the hub's response has no items")
        };
        Ok(Page { entries: items, next: page["next"].as_str().map(str::to_owned) })
    }

    /// The entry at `path`, or `None` if the version has none.
    async fn stat(&self, path: &str) -> Result<Option<Value>> {
        let query = [("path", path), ("root", self.root.as_str()), ("stat", "true")];
        match self.tree_entries(&query).await {
            Err(failure) if failure.is_not_found() => Ok(None),
            found => Ok(Some(found?["items"][0].clone())),
        }
    }

    /// Resolves `path` relative to `directory`, following symbolic links. `None` if it leads to nothing in the dataset.
    async fn resolve(&self, directory: &str, path: &str) -> Result<Option<Found>> {
        let reversed_components = |path: &str| path.rsplit('/').map(str::to_owned).collect::<Vec<_>>();
        let mut resolved_path = directory.to_owned();
        // A stack of the path components that are still to be resolved, with the next one on top.
        let mut pending_components = reversed_components(path);
        let mut links_followed = 0;
        while let Some(name) = pending_components.pop() {
            let next_path = match name.as_str() {
                "" | "." => resolved_path.clone(),
                ".." if resolved_path.is_empty() => break,
                ".." => parent(&resolved_path).to_owned(),
                name => joined(&resolved_path, name),
            };
            // `.` and `..` lead to a directory that is already resolved, so no request is needed.
            if next_path.len() <= resolved_path.len() && !pending_components.is_empty() {
                resolved_path = next_path;
                continue;
            }
            match self.stat(&next_path).await? {
                Some(entry) if entry["type"] != "symlink" && pending_components.is_empty() => {
                    return Ok(Some(Found { source: next_path, entry }));
                }
                Some(entry) if entry["type"] != "symlink" => resolved_path = next_path,
                // Replace a relative link by its target's components. An absolute link leads out of the dataset.
                Some(link) if links_followed < MAX_LINKS && !text(&link, "target").starts_with('/') => {
                    links_followed += 1;
                    pending_components.extend(reversed_components(text(&link, "target")));
                }
                _ => break,
            }
        }
        Ok(None)
    }

    /// If `item` is a relative link that points outside the copied tree, returns its target in the dataset instead,
    /// because the link would be broken in the copy.
    ///
    /// Any other item is returned unchanged. So is, with a warning, a link that leads to nothing or would form a cycle.
    async fn replace_outside_link(&self, mut item: Item) -> Result<Item> {
        let target = text(&item.entry, "target");
        // An absolute link means the same wherever the copy is.
        let works_in_copy = target.starts_with('/') || stays_inside(target, item.depth);
        if item.entry["type"] != "symlink" || works_in_copy || self.is_restore {
            return Ok(item);
        }
        item.followed.push(item.source.clone());
        let why = match self.resolve(parent(&item.source), target).await? {
            Some(Found { source, .. }) if item.followed.iter().any(|link| Path::new(link).starts_with(&source)) => {
                "a directory above it"
            }
            Some(Found { source, entry }) => return Ok(Item { source, entry, depth: 0, ..item }),
            None => "nothing in the dataset",
        };
        eprintln!("warning: the link {:?} points to {why}, and will not work in the copy", item.source);
        Ok(item)
    }

    /// Downloads the entry `top` and everything below it. Files whose contents are lost are reported, and cause an
    /// error at the end.
    async fn copy_tree(&self, top: Item) -> Result<Copied> {
        let top_target = top.target.display().to_string();
        let is_tree = top.entry["type"] == "directory";
        let mut files = 0;
        let mut bytes = 0;
        let mut skipped_files = 0;
        let mut lost_files = 0;
        let mut batch = vec![top];
        // Directories that are left to list, each with the name after which its next page begins.
        let mut pending_directories = Vec::new();
        loop {
            // Write the entries of the current batch concurrently. In a directory tree, a lost file does not stop the
            // others.
            let writes = futures::stream::iter(std::mem::take(&mut batch)).map(|item| async move {
                let item = self.replace_outside_link(item).await?;
                match self.write_entry(&item.source, &item.entry, &item.target).await {
                    Err(error) if is_tree && is_lost(&error) => {
                        eprintln!("lost: {}", fluvial_base::helpers::text::plain(&format!("{error:#}")));
                        Ok((item, Outcome::Lost))
                    }
                    write_result => write_result
                        .with_context(|| format!("writing {}", item.target.display()))
                        .map(|outcome| (item, outcome)),
                }
            });
            for (item, outcome) in writes.buffer_unordered(PARALLEL_FILES).try_collect::<Vec<_>>().await? {
                match (outcome, item.entry["size"].as_u64()) {
                    (Outcome::Skipped, _) => skipped_files += 1,
                    (Outcome::Lost, _) => lost_files += 1,
                    _ if item.entry["type"] == "directory" => pending_directories.push((item, String::new())),
                    (_, Some(size)) => {
                        files += 1;
                        bytes += size;
                    }
                    (_, None) => {}
                }
            }

            // Finish if no directory is left. Otherwise the next page of a directory becomes the next batch.
            let Some((directory, after)) = pending_directories.pop() else {
                let files_text = |files| fluvial_base::helpers::text::count(files, "file", "files");
                if skipped_files > 0 {
                    eprintln!(
                        "left {} as they are",
                        fluvial_base::helpers::text::count(skipped_files, "existing file", "existing files")
                    );
                }
                ensure!(
                    lost_files == 0,
                    "{} could not be read; the other {} are in {top_target}",
                    files_text(lost_files),
                    files_text(files)
                );
                return Ok(Copied { files, bytes, target: top_target });
            };
            let Page { entries, next } = self.page(&directory.source, &after).await?;
            for entry in entries {
                let name = text(&entry, "name");
                let source = joined(&directory.source, name);
                let target = checked_join(&directory.target, name)?;
                batch.push(Item {
                    source,
                    entry,
                    target,
                    depth: directory.depth + 1,
                    followed: directory.followed.clone(),
                });
            }
            pending_directories.extend(next.map(|after| (directory, after)));
        }
    }

    /// Downloads `url` into `file`, and returns the number of bytes. After an interrupted response, starts again from
    /// the beginning.
    ///
    /// The hub interrupts a response whose digest turns out to be wrong. It serves the next attempt from another copy,
    /// or refuses it with the cause.
    async fn fetch(&self, url: &str, file: &fs::File) -> Result<u64> {
        let mut attempts = 1;
        loop {
            let mut body = patiently(Failure::is_transient, || open(self.client, url)).await?;
            let mut length = 0;
            let error = loop {
                match chunk(&mut body, url).await {
                    Ok(Some(data)) => {
                        write_sparse(file, length, &data)?;
                        length += data.len() as u64;
                    }
                    Ok(None) => return Ok(length),
                    Err(error) => break error,
                }
            };
            if attempts == MAX_ATTEMPTS {
                return Err(error).context("the response was interrupted");
            }
            attempts += 1;
            file.set_len(0)?;
        }
    }

    /// Creates one directory, link or file at `target`. A file is written under a temporary name, and renamed when it
    /// is complete.
    async fn write_entry(&self, source: &str, entry: &Value, target: &Path) -> Result<Outcome> {
        let existing_metadata = target.symlink_metadata().ok();
        let merges_directories =
            entry["type"] == "directory" && existing_metadata.as_ref().is_some_and(fs::Metadata::is_dir);
        if existing_metadata.is_some() && !merges_directories && self.existing == Existing::Skip {
            return Ok(Outcome::Skipped);
        }
        let mode = u32::from_str_radix(text(entry, "mode"), 8).ok().map(|mode| mode & 0o777);
        let alternative =
            if self.is_restore { "name another place with --to" } else { "leave it with --skip-existing" };
        if entry["type"] == "directory" {
            if !merges_directories {
                ensure!(
                    existing_metadata.is_none(),
                    "it exists and is not a directory: move it away, or {alternative}"
                );
                fs::DirBuilder::new().mode(mode.unwrap_or(0o755) | 0o700).create(target)?;
            }
            return Ok(Outcome::Copied);
        }
        ensure!(
            !existing_metadata.as_ref().is_some_and(fs::Metadata::is_dir),
            "it exists and is a directory: move it away, or {alternative}"
        );
        ensure!(
            existing_metadata.is_none() || self.existing == Existing::Overwrite,
            "it exists: overwrite it with --force, or {alternative}"
        );
        if entry["type"] == "symlink" {
            if existing_metadata.is_some() {
                fs::remove_file(target)?;
            }
            std::os::unix::fs::symlink(text(entry, "target"), target)?;
            return Ok(Outcome::Copied);
        }

        // Choose the file's mode. `FILE_MODE` is only a placeholder for sources without modes. In that case a replaced
        // file keeps its own mode, and a new file gets `FILE_MODE` less the umask.
        let existing_mode = existing_metadata.filter(fs::Metadata::is_file).map(|old| old.permissions().mode() & 0o777);
        let exact_mode = mode.filter(|mode| *mode != FILE_MODE).or(existing_mode);

        // Download into a temporary file, set its mode and time, and rename it.
        let file = tempfile::Builder::new()
            .prefix(".fluvial-cp-")
            .permissions(Permissions::from_mode(if exact_mode.is_some() { 0o600 } else { FILE_MODE }))
            .tempfile_in(target.parent().unwrap_or(target))?;
        let url =
            client::with_query(&format!("{}/file", self.dataset), [("path", source), ("root", self.root.as_str())]);
        let length = self.fetch(&url, file.as_file()).await?;
        ensure!(entry["size"] == length, "the hub's response ended early");
        // Extend the file in case it ends with zeros, which were skipped.
        file.as_file().set_len(length)?;
        if let Some(mode) = exact_mode {
            file.as_file().set_permissions(Permissions::from_mode(mode))?;
        }
        if let Ok(time) = text(entry, "mtime").parse::<jiff::Timestamp>()
            && let Ok(nanos) = u64::try_from(time.as_nanosecond())
        {
            file.as_file().set_modified(UNIX_EPOCH + Duration::from_nanos(nanos))?;
        }
        file.persist(target)?;
        Ok(Outcome::Copied)
    }
}
