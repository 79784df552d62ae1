//! ⑤ Optionally restricts the host directories that datasets may use to those under one root.
//!
//! Anyone who can create a Dataset in a Kubernetes cluster can name a directory, and node agents see the whole host.
//! Paths that resolve outside the allowed root, including through symlinks, are therefore rejected. With or without
//! such a root, the [protected] paths are refused, and users may use only what their [`FolderAccess`] allows.

use std::cell::LazyCell;
use std::path::Path;

use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::storage::folder_access::FolderAccess;
use fluvial_kinds::uri::Uri;
use fluvial_model::protocol::desired::{JOB_MOUNTS, Work};
use fluvial_mount::device;
use fluvial_stores::access::protected::{self, Protected, real_path};

use super::report::problem;
use crate::state::locate::{check_folder, is_below};

/// The problem for a directory that is refused because it overlaps the path `protected`.
fn protected_path_problem(directory: &Path, protected: &Path) -> Problem {
    let inside =
        if directory.starts_with(protected) { String::new() } else { format!(" because of {}", protected.display()) };
    let message = format!("{} is refused{inside}: {}; use another directory", directory.display(), protected::REASON);
    problem(Reason::AccessDenied, message)
}

/// Returns a problem if a directory of the work is a protected path or lies inside one.
///
/// A directory that merely contains protected paths is allowed, because the backends refuse to read those. An external
/// engine would show them, so for an engine such a directory is refused too.
fn exposes_protected(work: &Work) -> Option<Problem> {
    let all = LazyCell::new(Protected::all);
    work.endpoints().filter(|endpoint| endpoint.uri.is_folder()).find_map(|endpoint| {
        let real = real_path(&Path::new("/").join(endpoint.uri.path()));
        let path = all.overlap(&real)?;
        if matches!(work, Work::Engine(_)) || all.covers(&real) {
            Some(protected_path_problem(&real, path))
        } else {
            None
        }
    })
}

/// Refuses a mount point that overlaps a protected path, where the dataset's files would replace protected ones.
/// Symbolic links are not followed.
pub(super) fn check_mount_point(directory: &Path) -> Result<(), Problem> {
    Protected::all().overlap(directory).map_or(Ok(()), |path| Err(protected_path_problem(directory, path)))
}

/// Refuses a user's mount point if it is not granted to the user, or overlaps a path that is closed to users. The check
/// creates nothing, and does not access an existing mount at that point, which may hang.
pub(super) fn check_users_mount_point(access: &FolderAccess, directory: &Path) -> Result<(), Problem> {
    if access.is_unrestricted() {
        return Ok(());
    }
    let real = device::mount_point(directory).unwrap_or_else(|_| real_path(directory));
    let parent = real.parent().unwrap_or(&real);
    let jobs = real_path(Path::new(JOB_MOUNTS));
    // The mount points of jobs need no grant.
    if parent == jobs && directory.starts_with(JOB_MOUNTS) {
        return Ok(());
    }
    let is_mounted = matches!(device::mounted_at(&real), Ok(Some(_)));
    // If something is mounted there, check the parent instead, since accessing the mount may hang.
    let checked = protected::check_resolved(access, &real, if is_mounted { parent } else { &real });
    let Some(why) = checked.err().or_else(|| Protected::against(access).overlap(&real).map(|_| protected::REASON))
    else {
        return Ok(());
    };
    let message = format!("{} is refused: {why}", directory.display());
    Err(problem(Reason::AccessDenied, message))
}

/// Returns why the work's host directories cannot be used here, or `None`.
pub(super) fn refused(work: &Work, allowed_root: Option<&Path>, is_caching_node: bool) -> Option<Problem> {
    let is_outside_allowed =
        |uri: &&Uri| allowed_root.is_some_and(|allowed_root| !is_below(Path::new(uri.path()), allowed_root));
    // Every directory must be below the allowed root, including the areas that store earlier versions of files.
    let kept_versions = work.endpoints().flat_map(|endpoint| &endpoint.version).filter(|version| !version.is_present);
    let areas = kept_versions.map(|version| &version.area).chain(work.target_area());
    let mut folders = work.endpoints().map(|endpoint| &endpoint.uri).chain(areas).filter(|uri| uri.is_folder());
    if let Some(uri) = folders.find(is_outside_allowed) {
        let allowed_root = allowed_root.unwrap_or(Path::new("/")).display();
        let message = format!("{uri} is not below {allowed_root}, the only host directory that this cluster allows");
        return Some(problem(Reason::AccessDenied, message));
    }
    // Paused work is exempt: it opens nothing, and must be able to stop even if its folder is now refused.
    if !matches!(work, Work::Paused(_))
        && let Err(error) = work.endpoints().try_for_each(check_folder)
    {
        return Some(problem(Reason::AccessDenied, error.to_string()));
    }
    if let Some(problem) = exposes_protected(work) {
        return Some(problem);
    }
    if is_caching_node || matches!(work, Work::Cache(_) | Work::Engine(_)) {
        return None;
    }
    // This agent has no access to the nodes' directories. Nodes can read sources for it, but cannot write targets for
    // it.
    let mut written_uris = work.endpoints().skip(work.sources().len()).map(|endpoint| &endpoint.uri);
    let uri = written_uris.find(|uri| uri.is_folder())?;
    let message = format!(
        "{uri} is a host directory, which this cluster's agent cannot access: use a location in an object store"
    );
    Some(problem(Reason::Unreachable, message))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use fluvial_base::cache::DatasetKey;
    use fluvial_model::engines::{EngineMount, EngineWork};
    use fluvial_model::protocol::desired::{Endpoint, RemoveWork, ScanWork, ServeWork};

    use super::*;

    #[test]
    fn paths_outside_the_allowed_folder_are_rejected() {
        let bed = tempfile::tempdir().unwrap();
        let allowed = bed.path().join("allowed");
        let other = bed.path().join("other");
        fs::create_dir_all(allowed.join("set")).unwrap();
        fs::create_dir(&other).unwrap();
        std::os::unix::fs::symlink(&other, allowed.join("link")).unwrap();
        let dataset = || DatasetKey { namespace: "n".into(), name: "set".into(), uid: "u".into() };
        let sources = |uri: &str| {
            let uri = Uri::parse(uri).unwrap();
            vec![Endpoint::new(uri)]
        };
        let scan = |uri: &str| {
            Work::Scan(ScanWork {
                allow_empty: false,
                dataset: dataset(),
                generation: 1,
                request: String::new(),
                sources: sources(uri),
                current_root: None,
                changes: None,
                stops_after: None,
                is_first: false,
                known_digests: None,
                folders: Default::default(),
            })
        };
        let reason = |work: &Work, caches| refused(work, Some(&allowed), caches).map(|problem| problem.reason);
        let below = format!("file://{}", allowed.join("set").display());
        for right in [&below, &format!("file://{}", allowed.join("missing").display()), "s3://bucket/other"] {
            assert_eq!(reason(&scan(right), false), None, "{right}");
        }
        let wrong =
            [other.clone(), allowed.join("link"), allowed.join("link/deeper"), "/".into(), bed.path().join("allowed2")];
        for wrong in wrong.map(|path| format!("file://{}", path.display())) {
            assert_eq!(reason(&scan(&wrong), true), Some(Reason::AccessDenied), "{wrong}");
            assert_eq!(refused(&scan(&wrong), None, true), None, "{wrong}");
        }
        let serve = Work::Serve(ServeWork {
            cache: None,
            dataset: dataset(),
            operation: "o".into(),
            peer: "b".into(),
            peer_address: String::new(),
            through_hub: false,
            sources: sources(&below),
            for_mirror: false,
            folders: Default::default(),
        });
        assert_eq!(reason(&serve, false), None, "its machines read");
        let remove = Work::Remove(RemoveWork {
            dataset: dataset(),
            target: sources(&below).remove(0),
            mirror_root: None,
            area: None,
            preconditions: None,
        });
        assert_eq!(reason(&remove, false), Some(Reason::Unreachable));
        assert_eq!(reason(&remove, true), None);
    }

    // Promise: grants/closed
    #[test]
    fn users_cannot_mount_in_or_over_a_closed_path() {
        let bed = tempfile::tempdir().unwrap();
        let top = real_path(bed.path());
        fs::create_dir_all(top.join("home/keys")).unwrap();
        protected::close(&top.join("home/keys"));
        for (directory, is_refused) in [("home", true), ("home/keys/mount", true), ("home/mount", false)] {
            let checked = check_users_mount_point(&FolderAccess::Open, &top.join(directory));
            assert_eq!(checked.is_err(), is_refused, "{directory}: {checked:?}");
        }
    }

    // Promise: security/identity-files
    #[test]
    fn a_directory_with_a_protected_path_is_neither_mounted_over_nor_given_to_an_engine() {
        let bed = tempfile::tempdir().unwrap();
        let top = real_path(bed.path());
        fs::create_dir_all(top.join("home/keys")).unwrap();
        protected::add(&top.join("home/keys"));
        for (name, is_refused) in [("home", true), ("home/data", false)] {
            let directory = top.join(name);
            assert_eq!(check_mount_point(&directory).is_err(), is_refused, "{name}");
            let mount_point = format!("file://{}", directory.display());
            let endpoint = Endpoint::new(Uri::parse(&mount_point).unwrap());
            let mounts = vec![EngineMount { mount_point, name: "m".into(), read_only: true, endpoint }];
            let engine = Work::Engine(EngineWork { mounts, ..EngineWork::default() });
            assert_eq!(refused(&engine, None, true).is_some(), is_refused, "{name}");
        }
    }
}
