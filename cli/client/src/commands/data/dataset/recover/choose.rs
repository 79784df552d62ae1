//! Chooses the version that `fluvial restore PATH` restores.

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use fluvial_kinds::answers::locations::Holder;
use fluvial_kinds::kinds::data::dataset::history::{Version, VersionInfo};
use kube::Client;

use super::locate::{Located, existing_metadata};
use crate::client::{self, Failure, JSON};
use crate::commands::data::dataset::common::path;
use crate::commands::data::dataset::file_history::FileHistory;
use crate::objects;
use crate::output::Form;

/// Finds the newest kept version of displaced files that has the path as a file, among all or as the number `at`.
pub(super) async fn find_displaced(history: &FileHistory<'_>, at: Option<&str>) -> Result<Option<Version>> {
    let versions = list_versions(history.client, history.namespace, history.name, None).await?;
    for VersionInfo { version, readable, .. } in versions.into_iter().rev() {
        let is_asked_for = at.is_none_or(|at| at == version.number.to_string());
        if version.is_displaced() && readable && is_asked_for && history.has_file(version.number).await? {
            return Ok(Some(version));
        }
    }
    Ok(None)
}

/// Whether files of a version can be read, although it may have lost some.
const fn has_files(info: &VersionInfo) -> bool {
    info.readable || info.incomplete
}

/// The version to restore, and the dataset that has it.
pub(super) struct Choice<'a> {
    /// The first dataset that has the path in any version. It decides whether the path counts as a source's or a
    /// copy's.
    pub(super) first: &'a Located<'a>,
    pub(super) history: FileHistory<'a>,
    pub(super) version: Version,
}

/// Chooses the version to restore: the one that `--at` names, or else the last one that a copy has. Returns `None` if
/// no version has the path.
///
/// One path may be in several datasets, such as those of syncs with different filters. The latest of their versions
/// wins. Each dataset counts its own versions, so a number refers to the first dataset alone.
pub(super) async fn choose<'a>(
    client: &'a Client,
    namespace: &'a str,
    located: &'a [Located<'a>],
    place: &str,
    at: Option<&str>,
) -> Result<Option<Choice<'a>>> {
    let is_number = at.is_some_and(|at| at.parse::<u64>().is_ok());
    let mut first: Option<&Located<'_>> = None;
    let mut candidates = Vec::new();
    let mut refusal = None;
    for found in located {
        let Holder { dataset, path, .. } = &found.holder;
        // A source that is a single file is also located as its dataset's root, which is a directory.
        let is_other_path =
            |first: &Located<'_>| first.local != found.local || first.holder.path.is_empty() != path.is_empty();
        if first.is_some_and(|first| is_number || is_other_path(first)) {
            continue;
        }
        let history = FileHistory { client, namespace, name: dataset, file: path, output: Form::Table };
        let mut versions = list_versions(client, namespace, dataset, None).await?;
        // A number need not show a version's age: the dataset may have returned to it, or have inherited it.
        versions.sort_by_key(|info| (info.current, info.version.changed_time()));
        let Some(newest) = history.newest(&versions).await? else { continue };
        if first.is_none() && at.is_none() {
            require_no_choice(&history, place, found, &versions).await?;
        }
        first = first.or(Some(found));

        // The catalog may not know yet that the source has lost the path, so only a copy is sure to have it.
        let is_gone = found.local.as_deref().is_some_and(|local| existing_metadata(local).is_none());
        // Displaced files were never the source's, so they come last.
        let preference = |info: &VersionInfo| {
            let is_kept = !info.kept_in.is_empty() || info.incomplete;
            at.is_none().then_some((has_files(info), !info.version.is_displaced(), is_kept || !is_gone))
        };
        let info = if let Some(at) = at {
            match version_at(&history, place, at).await {
                Ok(info) => info,
                Err(error) if error.downcast_ref::<Failure>().is_some_and(Failure::is_transient) => return Err(error),
                Err(error) => {
                    refusal = refusal.or(Some(error));
                    continue;
                }
            }
        } else {
            // The newest version that can still be read may be an older one that only an outdated copy has.
            versions.retain(has_files);
            versions.sort_by_key(preference);
            history.newest(&versions).await?.unwrap_or(newest)
        };
        let rank = (preference(&info), info.version.changed_time());
        candidates.push((rank, history, info));
    }
    let best = candidates.into_iter().rev().max_by_key(|(rank, ..)| *rank);
    let (Some(first), Some((_, history, info))) = (first, best) else { return refusal.map_or(Ok(None), Err) };
    Ok(Some(Choice { first, history, version: require_readable(info, place)? }))
}

/// The version that `--at` names. Fails if it lacks the path.
async fn version_at(history: &FileHistory<'_>, place: &str, at: &str) -> Result<VersionInfo> {
    let FileHistory { client, namespace, name, file, .. } = *history;
    let info = list_versions(client, namespace, name, Some(at)).await?.pop().context("the hub names no version")?;
    let Version { number, time, .. } = info.version;
    ensure!(
        history.has(number).await?,
        "{place} is not in version {number} of {time:.0}; `fluvial dataset versions {name}:{file}` shows its history"
    );
    Ok(info)
}

/// Prints the path's history and fails if the user has to choose a version with `--at`.
///
/// That is so for a path that exists in a source on this machine. In a copy or a bucket, it is so if the path has had
/// other contents.
async fn require_no_choice(
    history: &FileHistory<'_>,
    place: &str,
    located: &Located<'_>,
    versions: &[VersionInfo],
) -> Result<()> {
    let FileHistory { name, file, .. } = *history;
    let metadata = located.local.as_deref().and_then(existing_metadata);
    let is_in_source = !located.holder.is_copy && metadata.is_some();
    let may_exist = metadata.is_some() || located.local.is_none();
    if is_in_source || (may_exist && history.was_replaced(versions).await?) {
        Box::pin(history.print(versions.to_vec())).await?;
        let folder = Path::new(place).parent().unwrap_or(Path::new(place)).display();
        let refill_advice =
            format!("; `fluvial dataset cp {name}@1:{file} {folder} --skip-existing` adds only what it lacks");
        let is_source_folder = is_in_source && metadata.is_some_and(|metadata| metadata.is_dir());
        let advice = if is_source_folder { refill_advice.as_str() } else { "" };
        bail!("{place} exists: choose one of its versions with --at, as in `--at yesterday` or `--at 1`{advice}");
    }
    Ok(())
}

/// Returns the version if its files can still be read, and otherwise an error that says so.
fn require_readable(info: VersionInfo, place: &str) -> Result<Version> {
    let is_readable = has_files(&info);
    let version = info.version;
    ensure!(
        is_readable,
        "{place} is in version {}, which no copy keeps any more, so only a backup can have it",
        version.number
    );
    Ok(version)
}

/// Lists a dataset's versions, or only the one that `reference` selects.
pub(super) async fn list_versions(
    client: &Client,
    namespace: &str,
    name: &str,
    reference: Option<&str>,
) -> Result<Vec<VersionInfo>> {
    let url = client::with_query(
        &format!("{}/versions", path(namespace, name)?),
        reference.map(|version| ("version", version)),
    );
    objects::decode_answer(&client::get(client, &url, JSON).await?["items"])
}
