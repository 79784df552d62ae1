//! Copies a file or a directory of a dataset to this machine.
//!
//! Invariants: everything comes from one version; no link below the destination is followed; a link of the dataset that
//! points out of the copy is replaced by what it points to.

use std::fs::{self, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use kube::Client;
use serde_json::Value;

use crate::client::{self, JSON};
use crate::commands::dataset::tree::{PAGE, joined, open, text};
use crate::lines::chunk;

/// Files fetched at once. An agent serves only a few reads from the hub at a time.
const PARALLEL_FILES: usize = 4;
/// As in Linux.
const MAX_LINKS: usize = 40;

pub(super) struct Download<'a> {
    client: &'a Client,
    /// The dataset's API path.
    dataset: String,
    root: String,
    force: bool,
}

/// An entry of the dataset, and where it goes.
struct Item {
    source: String,
    entry: Value,
    target: PathBuf,
    /// Its depth below the top of the copy, or below the last of the links that were `followed` to reach it.
    depth: usize,
    followed: Vec<String>,
}

fn inside(directory: &Path, name: &str) -> Result<PathBuf> {
    ensure!(!matches!(name, "" | "." | "..") && !name.contains('/'), "the hub listed an invalid name: {name:?}");
    Ok(directory.join(name))
}

/// Writes into a new file, and leaves holes where its blocks would hold only zeros.
fn write_sparse(file: &fs::File, offset: u64, data: &[u8]) -> std::io::Result<()> {
    const ZEROS: [u8; 4096] = [0; 4096];
    let to_boundary = usize::try_from(offset.next_multiple_of(ZEROS.len() as u64) - offset).unwrap_or_default();
    let (head, rest) = data.split_at(to_boundary.min(data.len()));
    let (mut start, mut end) = (0, 0);
    for block in std::iter::once(head).chain(rest.chunks(ZEROS.len())) {
        if ZEROS.starts_with(block) {
            file.write_all_at(&data[start..end], offset + start as u64)?;
            start = end + block.len();
        }
        end += block.len();
    }
    file.write_all_at(&data[start..], offset + start as u64)
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// Whether a link that is `depth` directories below the top of a copy points to something in that copy.
fn stays_inside(target: &str, depth: usize) -> bool {
    let step = |depth: usize, name| match name {
        "" | "." => Some(depth),
        ".." => depth.checked_sub(1),
        _ => Some(depth + 1),
    };
    depth.checked_sub(1).and_then(|parent| target.split('/').try_fold(parent, step)).is_some()
}

impl<'a> Download<'a> {
    /// `version` is empty for the current one.
    pub(super) async fn open(client: &'a Client, dataset: String, version: &str, force: bool) -> Result<Self> {
        let url = client::with_query(&format!("{dataset}/tree"), [("root", version), ("stat", "true")]);
        let root = text(&client::get(client, &url, JSON).await?, "root").to_owned();
        Ok(Self { client, dataset, root, force })
    }

    /// Returns the number of files and bytes, and the path of the copy.
    pub(super) async fn copy(&self, name: &str, path: &str, mut target: PathBuf) -> Result<(u64, u64, PathBuf)> {
        let found = match self.stat(path).await? {
            Some(entry) => Some((path.to_owned(), entry)),
            None => self.resolve("", path).await?,
        };
        let (source, entry) =
            found.with_context(|| format!("the dataset has no \"{path}\": see `fluvial dataset ls`"))?;
        // A repeated copy of a whole dataset belongs where the first one went.
        let is_repeat =
            path.is_empty() && self.force && !target.join(name).is_dir() && self.has_copy_in(&target).await?;
        if target.is_dir() && !is_repeat {
            target = inside(&target, path.rsplit('/').next().filter(|last| !last.is_empty()).unwrap_or(name))?;
        }
        let top = Item { source, entry, target: target.clone(), depth: 0, followed: Vec::new() };
        self.tree(top).await.map(|(files, bytes)| (files, bytes, target))
    }

    /// Whether a directory has any of the dataset's first entries.
    async fn has_copy_in(&self, directory: &Path) -> Result<bool> {
        let (entries, _) = self.page("", "").await?;
        Ok(entries.iter().any(|entry| inside(directory, text(entry, "name")).is_ok_and(|path| path.exists())))
    }

    /// The entries of a directory after a name, and where the next page begins.
    async fn page(&self, directory: &str, after: &str) -> Result<(Vec<Value>, Option<String>)> {
        let query = [("path", directory), ("root", self.root.as_str()), ("limit", PAGE), ("after", after)];
        let mut page =
            client::get(self.client, &client::with_query(&format!("{}/tree", self.dataset), query), JSON).await?;
        let Some(Value::Array(items)) = page.get_mut("items").map(Value::take) else {
            bail!("the hub's response has no items")
        };
        Ok((items, page["next"].as_str().map(str::to_owned)))
    }

    async fn stat(&self, path: &str) -> Result<Option<Value>> {
        let query = [("path", path), ("root", self.root.as_str()), ("stat", "true")];
        match client::get(self.client, &client::with_query(&format!("{}/tree", self.dataset), query), JSON).await {
            Err(failure) if failure.is_not_found() => Ok(None),
            found => Ok(Some(found?["items"][0].clone())),
        }
    }

    /// The file or directory that `path` leads to from a directory, through any links.
    async fn resolve(&self, directory: &str, path: &str) -> Result<Option<(String, Value)>> {
        let names = |path: &str| path.rsplit('/').map(str::to_owned).collect::<Vec<_>>();
        let (mut at, mut pending, mut links) = (directory.to_owned(), names(path), 0);
        while let Some(name) = pending.pop() {
            let next = match name.as_str() {
                "" | "." => at.clone(),
                ".." if at.is_empty() => break,
                ".." => parent(&at).to_owned(),
                name => joined(&at, name),
            };
            // The directories above are known to be no links.
            if next.len() <= at.len() && !pending.is_empty() {
                at = next;
                continue;
            }
            match self.stat(&next).await? {
                Some(entry) if entry["type"] != "symlink" && pending.is_empty() => return Ok(Some((next, entry))),
                Some(entry) if entry["type"] != "symlink" => at = next,
                Some(link) if links < MAX_LINKS => {
                    links += 1;
                    pending.extend(names(text(&link, "target")));
                }
                _ => break,
            }
        }
        Ok(None)
    }

    /// Puts what a link points to in its place, if the link would not work in the copy.
    async fn follow(&self, mut item: Item) -> Result<Item> {
        let target = text(&item.entry, "target");
        if item.entry["type"] != "symlink" || stays_inside(target, item.depth) {
            return Ok(item);
        }
        item.followed.push(item.source.clone());
        let why = match self.resolve(parent(&item.source), target).await? {
            Some((source, _)) if item.followed.iter().any(|link| Path::new(link).starts_with(&source)) => {
                "a directory above it"
            }
            Some((source, entry)) => return Ok(Item { source, entry, depth: 0, ..item }),
            None => "nothing in the dataset",
        };
        eprintln!("warning: the link {:?} points to {why}, and will not work in the copy", item.source);
        Ok(item)
    }

    /// Copies an entry and everything below it. Returns the number of files and bytes.
    async fn tree(&self, top: Item) -> Result<(u64, u64)> {
        let (mut files, mut bytes, mut batch) = (0, 0, vec![top]);
        // Directories that are left to list, each with the name after which its next page begins.
        let mut pending = Vec::new();
        loop {
            let copies = futures::stream::iter(std::mem::take(&mut batch)).map(|item| async move {
                let item = self.follow(item).await?;
                let copied = self.entry(&item.source, &item.entry, &item.target).await;
                copied.with_context(|| format!("writing {}", item.target.display())).map(|()| item)
            });
            for item in copies.buffer_unordered(PARALLEL_FILES).try_collect::<Vec<_>>().await? {
                if item.entry["type"] == "directory" {
                    pending.push((item, String::new()));
                } else if let Some(size) = item.entry["size"].as_u64() {
                    (files, bytes) = (files + 1, bytes + size);
                }
            }
            let Some((directory, after)) = pending.pop() else { return Ok((files, bytes)) };
            let (entries, next) = self.page(&directory.source, &after).await?;
            for entry in entries {
                let name = text(&entry, "name");
                let (source, target) = (joined(&directory.source, name), inside(&directory.target, name)?);
                batch.push(Item {
                    source,
                    entry,
                    target,
                    depth: directory.depth + 1,
                    followed: directory.followed.clone(),
                });
            }
            pending.extend(next.map(|after| (directory, after)));
        }
    }

    async fn entry(&self, source: &str, entry: &Value, target: &Path) -> Result<()> {
        let existing = target.symlink_metadata().ok();
        let mode = u32::from_str_radix(text(entry, "mode"), 8).ok().map(|mode| mode & 0o777);
        if entry["type"] == "directory" {
            if !existing.is_some_and(|existing| existing.is_dir()) {
                fs::DirBuilder::new().mode(mode.unwrap_or(0o755) | 0o700).create(target)?;
            }
            return Ok(());
        }
        ensure!(existing.is_none() || self.force, "it exists: overwrite it with --force");
        if entry["type"] == "symlink" {
            if existing.is_some() {
                fs::remove_file(target)?;
            }
            return Ok(std::os::unix::fs::symlink(text(entry, "target"), target)?);
        }
        let file = tempfile::Builder::new().prefix(".fluvial-cp-").tempfile_in(target.parent().unwrap_or(target))?;
        let url =
            client::with_query(&format!("{}/file", self.dataset), [("path", source), ("root", self.root.as_str())]);
        let mut body = open(self.client, &url).await?;
        let mut length = 0;
        while let Some(data) = chunk(&mut body, &url).await? {
            write_sparse(file.as_file(), length, &data)?;
            length += data.len() as u64;
        }
        ensure!(entry["size"] == length, "the hub's response ended early");
        file.as_file().set_len(length)?;
        file.as_file().set_permissions(Permissions::from_mode(mode.unwrap_or(0o644)))?;
        if let Ok(time) = text(entry, "mtime").parse::<jiff::Timestamp>()
            && let Ok(nanos) = u64::try_from(time.as_nanosecond())
        {
            file.as_file().set_modified(UNIX_EPOCH + Duration::from_nanos(nanos))?;
        }
        file.persist(target)?;
        Ok(())
    }
}
