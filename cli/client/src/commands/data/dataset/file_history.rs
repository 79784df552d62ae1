//! `fluvial dataset versions NAME:PATH`: the history of one file or directory, and its erasure.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use fluvial_kinds::kinds::dataset::history::{ErasedVersion, Erasure, VersionInfo};
use fluvial_kinds::kinds::{Dataset, DatasetCopy};
use futures::{StreamExt as _, TryStreamExt as _};
use http::Method;
use kube::Client;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::common::{copies_of, path, try_scan};
use super::tree::text;
use crate::args::duration;
use crate::client::{self, JSON};
use crate::objects;
use crate::output::{self, Form};
use crate::wait::{self, Check};

/// How many versions are asked concurrently whether they have the path.
const PARALLEL_LOOKUPS: usize = 8;

#[derive(Debug, Args)]
pub struct EraseArgs {
    /// Erase PATH from all versions, tags and restore points, and delete its bytes in the copies. Delete it at the source
    /// first. This cannot be undone.
    #[arg(long)]
    pub erase: bool,
    /// With --erase: only name the versions that would change.
    #[arg(long, requires = "erase")]
    dry_run: bool,
    /// With --erase: how long to wait for the copies.
    #[arg(long, default_value = "10m", value_parser = duration)]
    timeout: Duration,
}

/// One file or directory of a dataset, whose history across versions is to be shown, searched or erased.
pub(super) struct FileHistory<'a> {
    pub client: &'a Client,
    pub namespace: &'a str,
    pub name: &'a str,
    pub file: &'a str,
    pub output: Form,
}

/// Whether two listing entries describe the same file, directory or link. Digests are compared only if both entries
/// have one, since not every version records them.
fn is_same(one: &Value, other: &Value) -> bool {
    let has_other_digest = one["digest"].is_string() && other["digest"].is_string() && one["digest"] != other["digest"];
    !has_other_digest
        && ["type", "size", "mtime", "mode", "target", "bytes", "files"].iter().all(|key| one[key] == other[key])
}

impl FileHistory<'_> {
    /// Prints the path's history: for each of `versions`, whether the path was added, changed, removed or stayed the
    /// same, and which copies have it.
    pub(super) async fn print(&self, mut versions: Vec<VersionInfo>) -> Result<()> {
        // Look the path up in each version that still has its manifest. The entry is null where the version lacks the
        // path.
        versions.retain(|info| !info.version.lacks_manifest);
        let lookups = futures::stream::iter(&versions).map(|info| self.entry(info.version.number));
        let entries: Vec<Value> = lookups.buffered(PARALLEL_LOOKUPS).try_collect().await?;
        ensure!(entries.iter().any(Value::is_object), "no version of dataset \"{}\" has {:?}", self.name, self.file);

        // A version can become current again if the source returns to the same contents. The timeline has an entry for
        // each period in which a version was current.
        let mut timeline = Vec::new();
        for (info, entry) in versions.iter().zip(&entries) {
            timeline.extend(info.version.periods(info.current).map(|period| (*period.start(), info, entry)));
        }
        timeline.sort_by_key(|(time, ..)| *time);

        // Compare each entry with the one before it. `rows` are for the table, and `items` for JSON or YAML.
        let mut rows = Vec::new();
        let mut items = Vec::new();
        let mut latest_entry = &Value::Null;
        for (time, info, entry) in timeline {
            // Displaced files were never the dataset's, so they stand outside the comparison.
            let is_displaced = info.version.is_displaced();
            let previous_entry = if is_displaced { &Value::Null } else { std::mem::replace(&mut latest_entry, entry) };
            let change = match (previous_entry, entry) {
                (Value::Null, Value::Null) => continue,
                _ if is_displaced => "displaced",
                (Value::Null, _) => "added",
                (_, Value::Null) => "removed",
                _ if is_same(previous_entry, entry) => "same",
                _ => "changed",
            };
            let VersionInfo { version, kept_in, .. } = info;
            let size = entry["size"].as_u64().or(entry["bytes"].as_u64());
            let copies = if entry.is_null() { "-".to_owned() } else { copies_of(info) };
            let modified = text(entry, "mtime").parse::<jiff::Timestamp>().map(|time| format!("{time:.0}"));
            rows.push(vec![
                version.number.to_string(),
                format!("{time:.0}"),
                change.to_owned(),
                size.map_or_else(|| "-".to_owned(), output::bytes),
                modified.unwrap_or_else(|_| "-".to_owned()),
                copies,
            ]);
            items.push(
                json!({ "version": version.number, "time": time, "change": change, "entry": entry, "keptIn": kept_in }),
            );
        }
        if self.output != Form::Table {
            return output::value(&items.into(), self.output);
        }
        let right_aligned = [3];
        output::print(&output::table(
            &["VERSION", "TIME", "CHANGE", "SIZE", "MODIFIED", "COPIES"].map(str::to_owned),
            rows,
            &right_aligned,
        ))
    }

    /// The last of these versions that has the path.
    pub(super) async fn newest(&self, versions: &[VersionInfo]) -> Result<Option<VersionInfo>> {
        for info in versions.iter().rev().filter(|info| !info.version.lacks_manifest) {
            if self.has(info.version.number).await? {
                return Ok(Some(info.clone()));
            }
        }
        Ok(None)
    }

    /// Whether the current version has the path, and another version that can be read has something else there.
    pub(super) async fn was_replaced(&self, versions: &[VersionInfo]) -> Result<bool> {
        let Some(current) = versions.iter().find(|info| info.current) else { return Ok(false) };
        let current_entry = self.entry(current.version.number).await?;
        for info in versions.iter().filter(|info| info.readable && !info.current && current_entry.is_object()) {
            let entry = self.entry(info.version.number).await?;
            if entry.is_object() && !is_same(&entry, &current_entry) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the version with this number has the path as a file or a link.
    pub(super) async fn has_file(&self, version: u64) -> Result<bool> {
        Ok(self.entry(version).await?["type"].as_str().is_some_and(|kind| kind != "directory"))
    }

    /// Whether the version with this number has the path.
    pub(super) async fn has(&self, version: u64) -> Result<bool> {
        Ok(self.entry(version).await?.is_object())
    }

    /// Whether the file in `version` is the one that `other` has in `other_version`: by their digests if both have one,
    /// and otherwise by their sizes and times.
    pub(super) async fn has_same_file(
        &self,
        version: u64,
        other: &FileHistory<'_>,
        other_version: u64,
    ) -> Result<bool> {
        let (own, theirs) = (self.entry(version).await?, other.entry(other_version).await?);
        let has_digests = own["digest"].is_string() && theirs["digest"].is_string();
        let key = if has_digests { "digest" } else { "mtime" };
        Ok(own["size"].is_u64() && own["size"] == theirs["size"] && own[key] == theirs[key])
    }

    /// The listing entry of the path in the version `number`, or JSON null if that version lacks the path.
    async fn entry(&self, number: u64) -> Result<Value> {
        let url = format!("{}/tree", path(self.namespace, self.name)?);
        let number = number.to_string();
        let url = client::with_query(&url, [("root", number.as_str()), ("path", self.file), ("stat", "true")]);
        match client::get(self.client, &url, JSON).await {
            // Status 400 means that one of the path's parent directories is a file in this version, so the path is
            // absent too.
            Err(failure) if matches!(failure.code(), Some(400 | 404)) => Ok(Value::Null),
            found => Ok(found?["items"][0].take()),
        }
    }

    /// Erases the path from the dataset's history, waits until the copies have deleted its bytes, and prints the
    /// affected versions.
    pub(super) async fn erase(&self, arguments: &EraseArgs) -> Result<()> {
        let Self { client, namespace, name, file, .. } = *self;
        // Scan first, so that the hub knows that the path has been deleted at the source. Then request the erasure.
        if let Some(why) = Box::pin(try_scan(client, namespace, name)).await? {
            eprintln!("warning: the sources were not scanned, and may have the path again: {why}");
        }
        let query = [("path", file)].into_iter().chain(arguments.dry_run.then_some(("dryRun", "All")));
        let url = client::with_query(&format!("{}/versions", path(namespace, name)?), query);
        let deadline = Instant::now() + arguments.timeout;
        let until_accepted =
            wait::until(arguments.timeout, async |_| match client::write(client, Method::DELETE, &url, None).await {
                Ok(answer) => Ok(Check::Done(answer)),
                Err(failure) if failure.code() == Some(503) => Ok(Check::Waiting(failure.to_string())),
                // Do not retry other failures. The hub may have accepted the erasure without answering, and a second
                // request would then find nothing to erase.
                Err(failure) => bail!("{failure}"),
            });
        let answer =
            until_accepted.await?.map_err(|why| anyhow!("the hub has not confirmed the erasure of {file:?}{why}"))?;
        let erasure: Erasure = serde_json::from_value(answer.clone()).context("reading the hub's response")?;
        if !arguments.dry_run {
            self.wait_for_copies(deadline).await?;
        }
        Box::pin(self.check_other_datasets(arguments.dry_run)).await?;

        // Report which versions and copies are affected.
        if erasure.versions.is_empty() {
            let cleanup_note =
                if arguments.dry_run { "" } else { "; the copies have deleted all bytes that no version needs" };
            eprintln!("warning: no version of dataset \"{name}\" has {file:?}{cleanup_note}");
        }
        if self.output != Form::Table {
            return output::value(&answer, self.output);
        } else if erasure.versions.is_empty() {
            return Ok(());
        }
        let verb = if arguments.dry_run { "would be" } else { "is" };
        let storages = erasure.storages.join(", ");
        let copies_clause =
            if storages.is_empty() { String::new() } else { format!(", and from the copies in {storages}") };
        let lines: String = erasure.versions.iter().map(erased_version_line).collect();
        output::print(&format!("{file:?} {verb} erased from these versions{copies_clause}:{lines}"))?;
        eprintln!(
            "note: this does not reach backups, caches, the same contents at other paths, earlier sources, or the old object \
             versions of a bucket"
        );
        Ok(())
    }

    /// Warns of other datasets that share a source or a copy with this one, and have the path in their copies. Fails if
    /// one of them has displaced the file from a shared copy, which then still has its bytes.
    async fn check_other_datasets(&self, is_dry_run: bool) -> Result<()> {
        let Self { client, namespace, name, file, .. } = *self;
        let datasets = match objects::list::<Dataset>(client, namespace).await {
            Err(error) if client::is_forbidden(&error) => {
                eprintln!("warning: other datasets were not searched for {file:?}, because you may not list them");
                return Ok(());
            }
            listed => listed?,
        };
        let Some(own) = datasets.iter().find(|dataset| dataset.metadata.name == name) else { return Ok(()) };
        let own_copies = own.status.iter().flat_map(|status| &status.homes);
        let own_places: Vec<_> = own_copies.filter_map(DatasetCopy::place).collect();
        let own_sources: Vec<&String> = own.spec.mounts.iter().map(|mount| &mount.mount_point).collect();
        for other in datasets.iter().filter(|dataset| dataset.metadata.name != name) {
            let Some(status) = &other.status else { continue };
            let other_name = other.metadata.name.as_str();
            let history = FileHistory { client, namespace, name: other_name, file, output: Form::Table };
            let shares_source = other.spec.mounts.iter().any(|mount| own_sources.contains(&&mount.mount_point));
            for copy in &status.homes {
                let is_shared = copy.place().is_some_and(|place| own_places.contains(&place));
                if !is_shared && !shares_source {
                    continue;
                }
                let mut has_path = false;
                for version in &status.versions {
                    if version.lacks_manifest || !copy.has_files_of(version) || !history.has(version.number).await? {
                        continue;
                    }
                    has_path = true;
                    ensure!(
                        is_dry_run || !is_shared || !version.is_displaced(),
                        "{file:?} has left the history of dataset \"{name}\", but {} still keeps it as {other_name}@{}: \
                         erase {other_name}:{file} too, or sync that dataset there with --keep 0",
                        copy.uri,
                        version.number
                    );
                }
                if has_path {
                    eprintln!(
                        "warning: dataset \"{other_name}\" also has {file:?}, in {}: erase {other_name}:{file} too",
                        copy.uri
                    );
                }
            }
        }
        Ok(())
    }

    /// Waits until no copy holds the erased file any more.
    async fn wait_for_copies(&self, deadline: Instant) -> Result<()> {
        let deleted = wait::until(deadline.saturating_duration_since(Instant::now()), async |_| {
            let dataset = objects::require::<Dataset>(self.client, self.namespace, self.name).await?;
            Ok(match dataset.status.unwrap_or_default().homes.iter().find(|copy| has_erased_data(copy)) {
                Some(copy) => Check::Waiting(format!("the copy in {} has yet to delete it", copy.storage)),
                None => Check::Done(()),
            })
        });
        deleted
            .await?
            .map_err(|why| anyhow!("{:?} has left the history{why}; it does so when it can be reached", self.file))
    }
}

/// Whether a copy still holds the erased file's contents, or a stored description that names the file.
fn has_erased_data(copy: &DatasetCopy) -> bool {
    // A copy that fills its Storage has a description only while it has kept files. The clean-up removes both.
    let has_description = !copy.keeping.fills_storage || copy.kept_bytes > 0;
    let description = copy.claim.description.as_ref().filter(|_| has_description);
    copy.keeping.needs_cleanup
        || description.is_some_and(|description| description.series > 0 && description.written.is_none())
}

/// Describes a version that an erasure changes: its number, its tags, and the version that it then equals, if any. The
/// text starts with a newline and is indented.
fn erased_version_line(ErasedVersion { number, tags, merged_into, .. }: &ErasedVersion) -> String {
    let tags = if tags.is_empty() { String::new() } else { format!(" ({})", tags.join(", ")) };
    let merged = merged_into.map(|other| format!(", which is then the same as version {other} and gives way to it"));
    format!("\n  version {number}{tags}{}", merged.unwrap_or_default())
}
