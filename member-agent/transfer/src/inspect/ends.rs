//! Finds out with a few requests what a location is, and whether it can be the source or the target of a copy.
//!
//! Invariant: nothing is written. A folder may be the mount point of a disk that is not mounted.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use fluvial_base::copies::claim::DIRECTORY;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::access::mount_table::{MountLine, mounted_below};
use fluvial_stores::access::protected::real_path;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::{Reader, if_present};
use fluvial_stores::error::TransferError;
use nix::errno::Errno;
use nix::unistd::{AccessFlags, User, access, geteuid};

use crate::gate::claims;

/// A source that can be read.
#[derive(Debug, Clone, Copy)]
pub struct Source {
    /// Whether the source is a single file or object.
    pub is_file: bool,
    /// Whether the source contains Fluvial's own directory, in which a Storage keeps claims and earlier versions.
    pub has_versions_directory: bool,
}

/// A target that can be listed, or does not exist yet.
#[derive(Debug, Clone, Copy)]
pub struct Target {
    /// Whether the target is an existing file on this machine.
    pub is_file: bool,
    /// Whether the target is no directory and has nothing below it, so that it could be written as a single file.
    pub may_be_file: bool,
    /// Whether Fluvial can keep its claims and earlier versions in the target's parent directory.
    pub may_use_parent: bool,
}

/// Checks that a source can be read, and finds out whether it is a single file and whether it contains Fluvial's own
/// directory. `backend` is the opened `location`.
pub async fn source(location: &Location, backend: &dyn Reader) -> Result<Source, TransferError> {
    let ((), is_file, versions) =
        tokio::try_join!(backend.probe(Access::Read), Box::pin(is_file(location, backend)), async {
            // A failure of this lookup is not fatal, and counts as "no".
            Ok(has_versions_directory(location, &location.uri).await)
        })?;
    Ok(Source { is_file, has_versions_directory: versions.unwrap_or(false) })
}

/// Whether a source is one file or object.
pub async fn is_file(location: &Location, backend: &dyn Reader) -> Result<bool, TransferError> {
    if let Some(bucket) = Objects::behind(backend) {
        return Ok(bucket.single_object().await?.is_some());
    }
    // A backend presents a single file as a tree with one entry, named like the file, and a root that has no directory
    // mode. Test for both.
    let Ok(name) = RelativePath::parse(location.uri.rsplit('/').next().unwrap_or_default()) else { return Ok(false) };
    let name = location.file_name()?.unwrap_or(name);
    let has_itself = backend.stat(&name).await.is_ok_and(|found| !found.entry.is_directory());
    Ok(has_itself && backend.directory_mode(&RelativePath::root()).await?.is_none())
}

/// Whether the directory `top` contains Fluvial's own directory. It is read with the options and keys of `location`.
async fn has_versions_directory(location: &Location, top: &str) -> Result<bool, TransferError> {
    let uri = format!("{}/{DIRECTORY}", top.strip_suffix('/').unwrap_or(top));
    let backend = Location { uri, ..location.clone() }.open()?;
    Ok(if_present(backend.probe(Access::Read).await)?.is_some())
}

/// Checks, without writing, that a location can be the target of a copy. Finds out whether it is or could be a single
/// file, and whether Fluvial can keep its records in the parent directory.
///
/// # Errors
/// If its options are invalid, its bucket is missing or cannot be listed, or its folder cannot be written.
pub async fn target(location: &Location) -> Result<Target, TransferError> {
    let backend = location.open()?;
    let (scheme, rest) = location.split()?;
    if scheme == "file" {
        let path = location.directory(rest)?;
        return blocking(move || Ok(folder(&real_path(&path)))).await?.map_err(|why| location.bad(why));
    }
    // Yields whether the parent has Fluvial's directory already, or `None` if there is no readable parent.
    let in_parent = async {
        let (parent, _) = rest.trim_end_matches('/').rsplit_once('/')?;
        has_versions_directory(location, &format!("{scheme}://{parent}")).await.ok()
    };
    let (listed, in_parent) = tokio::join!(backend.probe(Access::Read), in_parent);
    let exists = if_present(listed)?.is_some();
    // On a file server, a parent that can be listed is often read-only, like /home. It is assumed writable only if the
    // target does not exist yet, because the target must then be created in it anyway.
    let is_likely_writable = backend.as_bucket().is_some() || !exists;
    let may_use_parent = in_parent.is_some_and(|is_used| is_used || is_likely_writable);
    Ok(Target { is_file: false, may_be_file: !exists, may_use_parent })
}

fn writable(directory: &Path) -> Result<(), Errno> {
    access(directory, AccessFlags::W_OK | AccessFlags::X_OK)
}

/// Whether `path` is the user's home directory, according to `$HOME` or to the user database.
fn is_home(path: &Path) -> bool {
    let of_account = User::from_uid(geteuid()).ok().flatten().map(|user| user.dir);
    std::env::var_os("HOME").map(PathBuf::from).into_iter().chain(of_account).any(|home| real_path(&home) == path)
}

/// Whether a folder is a mount point, and so must hold its own records. A bind mount may have its parent's device, so
/// only the table of `mounts` shows it. A copy whose claim is in the parent already keeps its records there.
fn holds_own_records(path: &Path, mounts: &[MountLine]) -> bool {
    let claim = path.file_name().and_then(|name| claims::Records::file_of(name.to_str()?));
    let has_claim_in_parent =
        path.parent().zip(claim).is_some_and(|(parent, claim)| parent.join(claim.as_str()).exists());
    mounts.iter().any(|mount| mount.directory == path) && !has_claim_in_parent
}

/// Examines a target folder on this machine. Fails unless the folder, or its nearest existing ancestor, is a writable
/// directory.
fn folder(path: &Path) -> Result<Target, String> {
    let is_missing = |path: &Path| path.metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
    let is_file = path.is_file();
    let nearest_existing = path.ancestors().skip(usize::from(is_file)).find(|path| !is_missing(path)).unwrap_or(path);
    let nearest_metadata =
        nearest_existing.metadata().map_err(|error| format!("{}: {error}", nearest_existing.display()))?;
    if !nearest_metadata.is_dir() {
        return Err(format!("{} is not a directory", nearest_existing.display()));
    }
    match writable(nearest_existing) {
        Ok(()) => {}
        // The copy of a read-only directory is read-only too. A pass makes it writable while it works.
        Err(Errno::EACCES) if nearest_existing == path && nearest_metadata.uid() == geteuid().as_raw() => {}
        Err(error) => return Err(format!("{} is not writable: {}", nearest_existing.display(), error.desc())),
    }
    // Fluvial's records may go into the parent if the target is still to be created, or if the parent is writable and
    // on the same disk. They never go into `/`, or beside a home directory or a mount point.
    let is_writable_on_same_disk = |parent: &Path| {
        writable(parent).is_ok()
            && parent.metadata().is_ok_and(|parent_metadata| parent_metadata.dev() == nearest_metadata.dev())
    };
    let stands_alone = is_home(path) || (!is_file && holds_own_records(path, &mounted_below(path).unwrap_or_default()));
    let parent = path.parent().filter(|parent| parent.parent().is_some() && !stands_alone);
    let may_use_parent = parent.is_some_and(|parent| nearest_existing != path || is_writable_on_same_disk(parent));
    Ok(Target { is_file, may_be_file: nearest_existing != path, may_use_parent })
}

#[cfg(test)]
mod tests {
    use fluvial_stores::access::mount_table::listed_below;

    use super::*;

    #[test]
    fn bind_mount_holds_its_own_records_unless_its_parent_has_its_claim() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bound");
        let mounts = listed_below(&format!("36 35 8:1 /data {} rw - ext4 /dev/sda1 rw", path.display()), &path);
        assert!(holds_own_records(&path, &mounts));
        assert!(!holds_own_records(directory.path(), &mounts));
        let claim_directory = directory.path().join(DIRECTORY).join(claims::CLAIMS).join("bound");
        std::fs::create_dir_all(&claim_directory).unwrap();
        std::fs::write(claim_directory.join(claims::FILE), "{}").unwrap();
        assert!(!holds_own_records(&path, &mounts));
    }

    #[tokio::test]
    async fn folders_are_examined_without_creating_anything() {
        let directory = tempfile::tempdir().unwrap();
        let at = |path: &str| Location::new(format!("file://{}/{path}", directory.path().display()));
        std::fs::create_dir_all(directory.path().join("x").join(DIRECTORY)).unwrap();
        std::fs::write(directory.path().join("x/x"), "1").unwrap();
        for (path, expected) in [("x", Some((false, true))), ("x/x", Some((true, false))), ("absent", None)] {
            let found = source(&at(path), &*at(path).open_reader().unwrap()).await;
            assert_eq!(found.ok().map(|end| (end.is_file, end.has_versions_directory)), expected, "{path}");
        }
        assert!(target(&at("new/copy")).await.unwrap().may_use_parent);
        assert!(target(&at("x/x")).await.unwrap().is_file);
        target(&at("x/x/below")).await.unwrap_err();
        assert!(!directory.path().join("new").exists());
    }
}
