//! `fluvial restore PATH`: gets an earlier version of a file or directory back, by its own path or that of its copy.
//!
//! Invariants: nothing is overwritten without `--force`; no link inside a source or a copy is followed;
//! nothing is written into a copy.

mod choose;
mod locate;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use fluvial_base::helpers::text;
use fluvial_kinds::answers::locations::{Holder, holders};
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::uri::{Uri, redacted};
use kube::Client;

use self::choose::{Choice, choose, find_displaced, list_versions};
use self::locate::{locate, obstacle};
use super::common::path;
use super::copy;
use super::file_history::FileHistory;
use crate::client::Failure;
use crate::objects;
use crate::output::{self, Form, Line, Tone};

/// What to get back, and where to put it.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    /// A local path or a URI, as the user has written it.
    pub place: &'a str,
    /// The version to restore, from `--at`: a time, a number or a tag.
    pub at: Option<&'a str>,
    pub to: Option<&'a Path>,
    pub force: bool,
    pub dry_run: bool,
}

/// Runs `fluvial restore PATH`: finds the datasets whose source or copy contains the path, and restores it from the
/// one that has the requested version.
pub(crate) async fn run(client: &Client, namespace: &str, request: Request<'_>) -> Result<()> {
    let machine = fluvial_mount::machine::id();
    let clusters = objects::list_visible::<Cluster>(client).await?;
    let on_other_machines = clusters.iter().filter(|cluster| cluster.machine().is_some_and(|other| other != machine));
    let remote_clusters: Vec<&str> = on_other_machines.map(|cluster| cluster.metadata.name.as_str()).collect();
    let datasets = objects::list::<Dataset>(client, namespace).await?;
    let typed_place = request.place.trim_end_matches('/');
    let located = locate(&datasets, typed_place, &remote_clusters)?;
    let is_local = located.iter().any(|found| found.local.is_some());
    let place = if is_local { typed_place.to_owned() } else { redacted(typed_place) };
    ensure!(
        !located.is_empty(),
        "{place} lies in no source or copy that this fleet knows; if an earlier fleet has copied it, repeat that \
         `fluvial sync` or run `fluvial storage adopt` first; for a backup repository, add --password"
    );
    // A file that a sync has displaced at this very path comes first, because it exists nowhere else. If the syncs of
    // several datasets have, the latest wins.
    let mut displaced = Vec::new();
    for Holder { dataset, path, .. } in located.iter().map(|found| &found.holder).filter(|holder| holder.is_copy) {
        let history = FileHistory { client, namespace, name: dataset, file: path, output: Form::Table };
        if let Some(version) = find_displaced(&history, request.at).await? {
            displaced.push((history, version));
        }
    }
    let request = Request { place: &place, ..request };
    if let Some((history, version)) = displaced.iter().max_by_key(|(_, version)| version.changed_time()) {
        return restore(history, &request, None, version).await;
    }
    if let Some(Choice { first, history, version }) =
        Box::pin(choose(client, namespace, &located, &place, request.at)).await?
    {
        // Only a path in a source may be restored in place. In a copy, the next sync would undo the change.
        let source_path = if first.holder.is_copy { None } else { first.local.as_deref() };
        let Err(error) = restore(&history, &request, source_path, &version).await else { return Ok(()) };
        if error.downcast_ref::<Failure>().is_some_and(Failure::is_loss)
            && let Ok(Some(cause)) = Box::pin(explain_loss(&history, version.number, &datasets, &remote_clusters)).await
        {
            bail!("{place} could not be restored: {cause}");
        }
        return Err(error);
    }
    if let Some(link) = located.iter().find_map(|found| obstacle(found.local.as_deref()?))
        && let Ok(target) = link.read_link()
    {
        bail!(
            "no version has {place}: {} is a link to {}, so name the path without the link",
            link.display(),
            target.display()
        );
    }
    bail!("no version has {place}: it may be excluded, or was never there during a sync")
}

/// Looks for a reason other than damage why no copy could serve the file in the version `number`: the sync of another
/// dataset has displaced it, or the copies' folders are absent.
async fn explain_loss(
    history: &FileHistory<'_>,
    number: u64,
    datasets: &[Dataset],
    remote_clusters: &[&str],
) -> Result<Option<String>> {
    let own_dataset = datasets.iter().find(|dataset| dataset.metadata.name == history.name);
    let Some(status) = own_dataset.and_then(|dataset| dataset.status.as_ref()) else { return Ok(None) };
    let mut absent_folders = Vec::new();
    for home in &status.homes {
        let root = Uri::parse(&home.uri)?;
        let is_here = root.is_folder() && !remote_clusters.contains(&&*home.cluster);
        if is_here && !Path::new(root.path()).read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            absent_folders.push(root.path().to_owned());
            continue;
        }
        let uri = Uri::parse(&format!("{}/{}", home.uri, history.file))?;
        for Holder { dataset, path, .. } in
            holders(datasets, &uri, remote_clusters).into_iter().filter(|one| one.is_copy)
        {
            let other = FileHistory { name: dataset, file: &path, ..*history };
            for info in list_versions(other.client, other.namespace, dataset, None).await? {
                let kept = info.version.number;
                let is_kept = info.version.is_displaced() && info.readable;
                if is_kept && history.has_same_file(number, &other, kept).await? {
                    return Ok(Some(format!(
                        "a sync of the dataset {dataset} has replaced or removed it in the copy, and keeps it; get it \
                         with `fluvial dataset cp {dataset}@{kept}:{path} DESTINATION`"
                    )));
                }
            }
        }
    }
    let are_all_absent = !absent_folders.is_empty() && absent_folders.len() == status.homes.len();
    Ok(are_all_absent.then(|| {
        format!(
            "its copy in {} is missing or empty; if the disk is not mounted, mount it and try again",
            absent_folders.join(" and in ")
        )
    }))
}

/// Downloads one version of the path: to `--to`, beside an existing file, in place, or into the current directory.
///
/// `source_path` is the local path if it lies in a source on this machine. Only such a path is restored in place.
async fn restore(
    history: &FileHistory<'_>,
    request: &Request<'_>,
    source_path: Option<&Path>,
    version: &Version,
) -> Result<()> {
    let Request { place, to, force, dry_run, .. } = *request;
    let Version { number, time, .. } = *version;

    if to.is_none()
        && let Some(obstacle) = source_path.and_then(obstacle)
    {
        bail!("{} is no longer a directory: name another place for {place} with --to", obstacle.display());
    }

    // Choose the target. Without `--force`, an existing file stays, and the restored one is put beside it.
    let actual_path = source_path.unwrap_or(Path::new(place));
    let file_name = actual_path.file_name().and_then(|name| name.to_str()).unwrap_or(history.name);
    let default_target = Path::new(if source_path.is_some() { place } else { file_name });
    let is_beside_existing = to.is_none() && !force && default_target.symlink_metadata().is_ok();
    let target = match to {
        Some(to) => to.to_owned(),
        None if is_beside_existing => versioned_name(default_target, number)?,
        // Download into the parent directory, where the file or directory gets its own name. If the target were the
        // directory that is being restored, the download would go inside it.
        None => source_path.and_then(Path::parent).unwrap_or(Path::new("")).join("."),
    };
    let is_in_place = source_path.is_some() && to.is_none() && !is_beside_existing;
    if dry_run {
        let destination_text = if is_in_place { "in place".to_owned() } else { format!("to {}", target.display()) };
        return output::say(&[
            Line::plain(format!("Would restore {place} as of {time:.0} (version {number}) {destination_text}.")),
            Line::plain("This was a dry run: nothing was changed."),
        ]);
    }

    // Download the version, and say where it is.
    let dataset = path(history.namespace, history.name)?;
    let download = copy::Version { dataset, number, file: history.file, name: file_name };
    let copied = Box::pin(copy::download(history.client, download, target, force)).await?;
    let amount = match copied.files {
        0 => String::new(),
        files => format!("; {}, {}", text::count(files, "file", "files"), display::human_bytes(copied.bytes)),
    };
    let destination_text = if is_in_place { String::new() } else { format!(" to {}", copied.target) };
    let mut lines = vec![Line::new(
        Tone::Good,
        format!("Restored {place} as of {time:.0} (version {number}{amount}){destination_text}."),
    )];
    if source_path.is_none() && to.is_none() {
        lines.push(Line::note(&format!(
            "{place} is in a copy or a bucket, which restore does not change; to keep this, put it into the source of \
             the dataset {}",
            history.name
        )));
    } else if is_beside_existing {
        let is_directory = default_target.symlink_metadata().is_ok_and(|metadata| metadata.is_dir());
        let advice = if is_directory == history.has_file(number).await? {
            "only one of the two is a directory, so move it away to restore in place"
        } else {
            "--force replaces it"
        };
        lines.push(Line::note(&format!("{place} stays as it is; {advice}")));
    }
    output::say(&lines)
}

/// The path for restoring `version` beside the existing file `present`, such as `notes.v3.txt` for `notes.txt`. Fails
/// if that path exists or its name is too long.
fn versioned_name(present: &Path, version: u64) -> Result<PathBuf> {
    let stem = present.file_stem().context("name a place for the restored directory with --to")?.to_string_lossy();
    let name = match present.extension() {
        Some(extension) if !present.is_dir() => format!("{stem}.v{version}.{}", extension.to_string_lossy()),
        _ => format!("{}.v{version}", present.file_name().unwrap_or_default().to_string_lossy()),
    };
    let beside = present.with_file_name(name);
    match beside.symlink_metadata() {
        Ok(_) => bail!("{} exists already: name another place with --to", beside.display()),
        Err(error) if error.kind() == ErrorKind::InvalidFilename => {
            bail!("{}: {error}; name another place with --to", beside.display())
        }
        Err(_) => Ok(beside),
    }
}
