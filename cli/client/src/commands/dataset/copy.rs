//! `fluvial dataset cp`: copies a file or a directory of a dataset to this machine, through the hub.
//!
//! Invariants: everything comes from one version; a file appears only when it is complete; nothing is overwritten without
//! `--force`; no link below the destination is followed.

use std::fs::{self, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _};
use kube::Client;
use serde_json::{Value, json};

use super::tree::{PAGE, joined, open, split_dataset_path, text};
use crate::args::Namespace;
use crate::client::{self, JSON};
use crate::lines::chunk;
use crate::output;

/// Files fetched at once. An agent serves only a few reads from the hub at a time.
const PARALLEL_FILES: usize = 4;

#[derive(Debug, Args)]
pub struct Arguments {
    /// A dataset, and a file or directory in it.
    #[arg(value_name = "NAME[:PATH]")]
    place: String,
    /// The new file or directory. As with cp, the copy goes inside a directory that exists.
    destination: PathBuf,
    /// Overwrite existing files.
    #[arg(short, long)]
    force: bool,
    /// The version to copy instead of the current one.
    #[arg(long)]
    root: Option<String>,
    #[command(flatten)]
    namespace: Namespace,
}

struct Download<'a> {
    client: &'a Client,
    /// The dataset's API path.
    dataset: String,
    root: String,
    force: bool,
}

pub(super) async fn run(client: &Client, arguments: Arguments) -> Result<()> {
    let ((name, source), namespace) = (split_dataset_path(&arguments.place), arguments.namespace.of(client));
    let source = source.trim_matches('/');
    let root = match arguments.root {
        Some(root) => root,
        None => super::common::root(client, namespace, name).await?,
    };
    let download = Download { client, dataset: super::common::path(namespace, name)?, root, force: arguments.force };
    let entry = if source.is_empty() { download.top(name).await? } else { download.find(source).await? };
    let mut target = arguments.destination;
    if target.is_dir() {
        target = inside(&target, &entry)?;
    }
    let (files, bytes) = tokio::select! {
        totals = Box::pin(download.tree(source, &entry, &target)) => totals?,
        _ = tokio::signal::ctrl_c() => bail!("interrupted: {} is incomplete", target.display()),
    };
    output::print(&format!(
        "copied {}, {} to {}",
        output::count(files, "file", "files"),
        output::bytes(bytes),
        target.display()
    ))
}

fn inside(directory: &Path, entry: &Value) -> Result<PathBuf> {
    let name = text(entry, "name");
    ensure!(!matches!(name, "" | "." | "..") && !name.contains('/'), "the hub listed an invalid name: {name:?}");
    Ok(directory.join(name))
}

impl Download<'_> {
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

    /// The top directory, as an entry called `name`.
    async fn top(&self, name: &str) -> Result<Value> {
        let query = [("root", self.root.as_str()), ("stat", "true")];
        let found =
            client::get(self.client, &client::with_query(&format!("{}/tree", self.dataset), query), JSON).await?;
        Ok(json!({ "name": name, "type": "directory", "mode": found["items"][0]["mode"] }))
    }

    async fn find(&self, path: &str) -> Result<Value> {
        let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
        let mut after = String::new();
        loop {
            let (entries, next) = self.page(directory, &after).await?;
            if let Some(entry) = entries.into_iter().find(|entry| entry["name"] == name) {
                return Ok(entry);
            }
            after = next.with_context(|| format!("the dataset has no \"{path}\": see `fluvial dataset ls`"))?;
        }
    }

    /// Copies an entry and everything below it. Returns the number of files and bytes.
    async fn tree(&self, source: &str, entry: &Value, target: &Path) -> Result<(u64, u64)> {
        let (mut files, mut bytes) = (0, 0);
        let mut batch = vec![(source.to_owned(), entry.clone(), target.to_owned())];
        // Directories that are left to list, each with the name after which its next page begins.
        let mut pending = Vec::new();
        loop {
            let copies = futures::stream::iter(&batch).map(|(source, entry, target)| async move {
                self.entry(source, entry, target).await.with_context(|| format!("writing {}", target.display()))
            });
            copies.buffer_unordered(PARALLEL_FILES).try_collect::<()>().await?;
            for (source, entry, target) in batch.drain(..) {
                if entry["type"] == "directory" {
                    pending.push((source, target, String::new()));
                } else if let Some(size) = entry["size"].as_u64() {
                    (files, bytes) = (files + 1, bytes + size);
                }
            }
            let Some((source, target, after)) = pending.pop() else { return Ok((files, bytes)) };
            let (entries, next) = self.page(&source, &after).await?;
            for entry in entries {
                let target = inside(&target, &entry)?;
                batch.push((joined(&source, text(&entry, "name")), entry, target));
            }
            pending.extend(next.map(|after| (source, target, after)));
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
        let mut file =
            tempfile::Builder::new().prefix(".fluvial-cp-").tempfile_in(target.parent().unwrap_or(target))?;
        let url =
            client::with_query(&format!("{}/file", self.dataset), [("path", source), ("root", self.root.as_str())]);
        let mut body = open(self.client, &url).await?;
        while let Some(data) = chunk(&mut body, &url).await? {
            file.write_all(&data)?;
        }
        ensure!(entry["size"] == file.as_file().metadata()?.len(), "the hub's response ended early");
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
