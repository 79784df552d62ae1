//! `fluvial restore PATH`: gets an earlier version of a file or directory back, by its own path or that of its copy.
//!
//! Invariants: nothing is overwritten without `--force`; no link inside a source or a copy is followed;
//! nothing is written into a copy.

use std::fs::Metadata;
use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use fluvial_kinds::kinds::dataset::history::{Version, VersionInfo};
use fluvial_kinds::kinds::{Cluster, Dataset};
use fluvial_kinds::locations::{Holder, holders};
use fluvial_kinds::uri::{Uri, redacted};
use kube::Client;

use super::common::path;
use super::copy;
use super::file_history::FileHistory;
use crate::client::{self, Failure, JSON};
use crate::output::{self, Form, Line, Tone};
use crate::{location, objects};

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

/// The maximum number of symbolic links that are followed in one path, as in Linux.
const MAX_LINKS: usize = 40;

/// A dataset that contains the requested path or URI.
struct Located<'a> {
    holder: Holder<'a>,
    /// The path, if it is on this machine. Only the links above the source or the copy are resolved.
    local: Option<PathBuf>,
}

/// Resolves the symbolic links of the absolute `path` one at a time. Returns a real folder and the rest of the path for
/// each link, where the rest begins with that link, and finally the real path with an empty rest.
fn resolution_steps(path: &Path) -> Result<Vec<(PathBuf, PathBuf)>> {
    let mut steps = Vec::new();
    let mut real = PathBuf::new();
    let mut pending = path.to_owned();
    let mut followed = 0;
    while let Some(part) = pending.components().next() {
        let mut rest: PathBuf = pending.components().skip(1).collect();
        if part == Component::ParentDir {
            real.pop();
        } else if followed < MAX_LINKS && real.join(part).is_symlink() {
            followed += 1;
            // A path that goes up again names nothing below the link.
            if !rest.components().any(|later| later == Component::ParentDir) {
                steps.push((real.clone(), pending.clone()));
            }
            let link = real.join(part);
            let target = link.read_link().with_context(|| format!("reading the link {}", link.display()))?;
            rest = target.components().chain(rest.components()).collect();
        } else if part != Component::CurDir {
            real.push(part);
        }
        pending = rest;
    }
    steps.push((real, PathBuf::new()));
    Ok(steps)
}

/// Finds the datasets whose source or copy contains `place`, which is a local path or a URI.
///
/// `remote_clusters` names the clusters on other machines. Their folders do not count, even if they have the same path.
fn locate<'a>(datasets: &'a [Dataset], place: &str, remote_clusters: &[&str]) -> Result<Vec<Located<'a>>> {
    let parsed_place = location::parse(place);
    let path = match (place.split_once("://"), &parsed_place) {
        (None, _) => place,
        (Some((_, path)), Ok(uri)) if uri.is_folder() => path,
        _ => {
            let holders = holders(datasets, &parsed_place?, remote_clusters);
            return Ok(holders.into_iter().map(|holder| Located { holder, local: None }).collect());
        }
    };
    let absolute_path = std::path::absolute(path).with_context(|| format!("finding the path {path:?}"))?;
    let mut located: Vec<Located<'a>> = Vec::new();
    for (real, rest) in resolution_steps(&absolute_path)? {
        let local: PathBuf = real.components().chain(rest.components()).collect();
        // A URI cannot have every name. For such a name, look up the nearest folder above it, and append the rest.
        let split_at_folder = |folder: &Path| {
            Some((Uri::parse(&format!("file://{}", folder.to_str()?)).ok()?, local.strip_prefix(folder).ok()?))
        };
        let Some((folder, relative_path)) = real.ancestors().find_map(split_at_folder) else { continue };
        let mut found = holders(datasets, &folder, remote_clusters);
        // A source or copy that contains an earlier link has the path under the link's name, not under its target's.
        found.retain(|new| {
            !located.iter().any(|old| old.holder.dataset == new.dataset && old.holder.is_copy == new.is_copy)
        });
        for mut holder in found {
            if !relative_path.as_os_str().is_empty() {
                holder.path = Path::new(&holder.path).join(relative_path).display().to_string();
            }
            located.push(Located { holder, local: Some(local.clone()) });
        }
    }
    if located.is_empty() {
        parsed_place?;
    }
    Ok(located)
}

/// The outermost parent of a [`Located::local`] path that is a file or a link instead of a directory.
fn obstacle(local_path: &Path) -> Option<&Path> {
    let is_obstacle = |folder: &&Path| folder.symlink_metadata().is_ok_and(|metadata| !metadata.is_dir());
    local_path.ancestors().skip(1).filter(is_obstacle).last()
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
         `fluvial sync` or run `fluvial storage adopt` first"
    );
    // A file that a sync has displaced at this very path comes first, because it exists nowhere else.
    for Holder { dataset, path, .. } in located.iter().map(|found| &found.holder).filter(|holder| holder.is_copy) {
        let history = FileHistory { client, namespace, name: dataset, file: path, output: Form::Table };
        if let Some(version) = find_displaced(&history, request.at).await? {
            return restore(&history, &Request { place: &place, ..request }, None, &version).await;
        }
    }
    let request = Request { place: &place, ..request };
    if let Some(Choice { first, history, version }) = Box::pin(choose(client, namespace, &located, &request)).await? {
        // Only a path in a source may be restored in place. In a copy, the next sync would undo the change.
        let source_path = if first.holder.is_copy { None } else { first.local.as_deref() };
        let Err(error) = restore(&history, &request, source_path, &version).await else { return Ok(()) };
        if error.downcast_ref::<Failure>().is_some_and(|failure| failure.code() == Some(409))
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
        for Holder { dataset, path, is_copy } in holders(datasets, &uri, remote_clusters) {
            let other = FileHistory { name: dataset, file: &path, ..*history };
            for info in list_versions(other.client, other.namespace, dataset, None).await? {
                let kept = info.version.number;
                let is_kept = is_copy && info.version.is_displaced() && info.readable;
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

/// Finds the newest kept version of displaced files that has the path as a file, among all or as the number `at`.
async fn find_displaced(history: &FileHistory<'_>, at: Option<&str>) -> Result<Option<Version>> {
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
struct Choice<'a> {
    /// The first dataset that has the path in any version. It decides whether the path counts as a source's or a copy's.
    first: &'a Located<'a>,
    history: FileHistory<'a>,
    version: Version,
}

/// Chooses the version to restore: the one that `--at` names, or else the last one that a copy has. Returns `None` if no
/// version has the path.
///
/// One path may be in several datasets, such as those of syncs with different filters. The latest of their versions
/// wins. Each dataset counts its own versions, so a number refers to the first dataset alone.
async fn choose<'a>(
    client: &'a Client,
    namespace: &'a str,
    located: &'a [Located<'a>],
    request: &Request<'_>,
) -> Result<Option<Choice<'a>>> {
    let is_number = request.at.is_some_and(|at| at.parse::<u64>().is_ok());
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
        if first.is_none() && request.at.is_none() {
            require_no_choice(&history, request.place, found, &versions).await?;
        }
        first = first.or(Some(found));

        // The catalog may not know yet that the source has lost the path, so only a copy is sure to have it.
        let is_gone = found.local.as_deref().is_some_and(|local| existing_metadata(local).is_none());
        // Displaced files were never the source's, so they come last.
        let preference = |info: &VersionInfo| {
            let is_kept = !info.kept_in.is_empty() || info.incomplete;
            request.at.is_none().then_some((has_files(info), !info.version.is_displaced(), is_kept || !is_gone))
        };
        let info = if let Some(at) = request.at {
            match version_at(&history, request.place, at).await {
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
    Ok(Some(Choice { first, history, version: require_readable(info, request.place)? }))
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

/// The metadata of a [`Located::local`] path, if it exists and does not lead through a link.
fn existing_metadata(local_path: &Path) -> Option<Metadata> {
    local_path.symlink_metadata().ok().filter(|_| obstacle(local_path).is_none())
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
        files => format!("; {}, {}", output::count(files, "file", "files"), output::bytes(copied.bytes)),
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

/// Lists a dataset's versions, or only the one that `reference` selects.
async fn list_versions(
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
