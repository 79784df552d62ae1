//! Finds where the path of `fluvial restore PATH` lies in the sources and copies of datasets.

use std::fs::Metadata;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result};
use fluvial_kinds::answers::locations::{Holder, holders};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::uri::Uri;

use crate::location;

/// The maximum number of symbolic links that are followed in one path, as in Linux.
const MAX_LINKS: usize = 40;

/// A dataset that contains the requested path or URI.
pub(super) struct Located<'a> {
    pub(super) holder: Holder<'a>,
    /// The path, if it is on this machine. Only the links above the source or the copy are resolved.
    pub(super) local: Option<PathBuf>,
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
pub(super) fn locate<'a>(datasets: &'a [Dataset], place: &str, remote_clusters: &[&str]) -> Result<Vec<Located<'a>>> {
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
pub(super) fn obstacle(local_path: &Path) -> Option<&Path> {
    let is_obstacle = |folder: &&Path| folder.symlink_metadata().is_ok_and(|metadata| !metadata.is_dir());
    local_path.ancestors().skip(1).filter(is_obstacle).last()
}

/// The metadata of a [`Located::local`] path, if it exists and does not lead through a link.
pub(super) fn existing_metadata(local_path: &Path) -> Option<Metadata> {
    local_path.symlink_metadata().ok().filter(|_| obstacle(local_path).is_none())
}
