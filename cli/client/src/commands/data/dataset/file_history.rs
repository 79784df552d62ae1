//! `fluvial dataset versions NAME:PATH`: the history of one file or directory.

use anyhow::{Result, ensure};
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::dataset::history::VersionInfo;
use futures::{StreamExt as _, TryStreamExt as _};
use kube::Client;
use serde_json::{Value, json};

use super::common::{copies_of, path};
use super::tree::text;
use crate::client::{self, JSON};
use crate::output::{self, Form};

/// How many versions are asked concurrently whether they have the path.
const PARALLEL_LOOKUPS: usize = 8;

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
                size.map_or_else(|| "-".to_owned(), display::human_bytes),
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
            &["VERSION", "TIME", "CHANGE", "SIZE", "MODIFIED", "COPIES"],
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
}
