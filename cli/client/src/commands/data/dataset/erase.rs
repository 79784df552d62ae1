//! `fluvial dataset versions NAME:PATH --erase`: erases a file or directory from a dataset's history.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use fluvial_kinds::kinds::data::dataset::history::{ErasedVersion, Erasure};
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy};
use tokio::time::Instant;

use super::common::{path, try_scan};
use super::file_history::FileHistory;
use crate::args::duration;
use crate::output::{self, Form};
use crate::wait::{self, Check};
use crate::{client, objects};

#[derive(Debug, Args)]
pub struct EraseArgs {
    /// Erase PATH from all versions, tags and restore points, and delete its bytes in the copies. Delete it at the
    /// source first. This cannot be undone.
    #[arg(long)]
    pub erase: bool,
    /// With --erase: only name the versions that would change.
    #[arg(long, requires = "erase")]
    dry_run: bool,
    /// With --erase: how long to wait for the copies.
    #[arg(long, default_value = "10m", value_parser = duration)]
    timeout: Duration,
}

impl FileHistory<'_> {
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
        let until_accepted = wait::until(arguments.timeout, async |_| match client::delete(client, &url).await {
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
