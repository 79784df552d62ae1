//! What a folder is: its path in its file system, after links and bind mounts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fluvial_base::place::{Place, SourceFolder, StoreKind};

use super::types::{Neighbour, Reach};
use crate::mount_table::{MountLine, mounted_below};
use crate::protected::real_path;

/// File systems whose source names the same files on every machine.
const NETWORK: [&str; 12] = [
    "beegfs",
    "ceph",
    "cifs",
    "fuse.glusterfs",
    "fuse.juicefs",
    "fuse.sshfs",
    "gpfs",
    "lustre",
    "nfs",
    "nfs4",
    "smb3",
    "wekafs",
];
/// How long a neighbour's file system may take to resolve a path.
const RESOLVE_LIMIT: Duration = Duration::from_secs(5);
/// The kernel's limit.
const MAX_LINKS: usize = 40;

/// The mount points whose file systems have not answered yet. Another call would only leave another thread behind.
static STALLED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

fn stalled() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    STALLED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The mounts of this process. Without `/proc`, paths are compared after links alone.
struct Mounts {
    lines: Vec<MountLine>,
    boot: String,
}

impl Mounts {
    fn read() -> Self {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned();
        Self { lines: mounted_below(Path::new("/")).unwrap_or_default(), boot }
    }

    /// The mount that shows a path.
    fn holding(&self, real: &Path) -> Option<&MountLine> {
        let above = self.lines.iter().filter(|line| real.starts_with(&line.directory));
        above.max_by_key(|line| line.directory.as_os_str().len())
    }

    fn place(&self, real: &Path) -> Place {
        let (server, path) = match self.holding(real) {
            Some(line) => {
                let (server, export) = match line.source.split_once(":/") {
                    _ if !is_network(line) => (format!("{} {}", self.boot, line.device), ""),
                    Some((server, export)) => (server.to_owned(), export),
                    None => (line.source.clone(), ""),
                };
                let below = real.strip_prefix(&line.directory).unwrap_or(real);
                (server, format!("{export}/{}/{}", line.root, below.display()))
            }
            None => (self.boot.clone() + " ", real.display().to_string()),
        };
        let path = path.split('/').filter(|name| !name.is_empty()).flat_map(|name| ["/", name]).collect();
        Place { kind: StoreKind::Folder, server, bucket: String::new(), path }
    }

    /// The places that a walk of a folder comes to: its own, and what is mounted inside it.
    fn places(&self, real: &Path) -> Vec<Place> {
        let inside = self.lines.iter().map(|line| &*line.directory).filter(|at| at.starts_with(real));
        std::iter::once(real).chain(inside).map(|path| self.place(path)).collect()
    }
}

fn is_network(line: &MountLine) -> bool {
    NETWORK.contains(&line.fs_type.as_str())
}

/// A path without links, also those that lead to nothing yet.
fn resolve(path: &Path) -> PathBuf {
    let mut real = real_path(path);
    for _ in 0..MAX_LINKS {
        let followed = real.ancestors().find_map(|link| {
            let target = link.parent()?.join(std::fs::read_link(link).ok()?);
            Some(target.components().chain(real.strip_prefix(link).ok()?.components()).collect::<PathBuf>())
        });
        let Some(followed) = followed else { break };
        real = real_path(&followed);
    }
    real
}

/// [`resolve`], or the path as it is spelt if its file system does not answer.
async fn resolve_in_time(mounts: &Mounts, path: PathBuf) -> PathBuf {
    let mount_point = mounts.holding(&path).map(|line| line.directory.clone()).unwrap_or_default();
    if stalled().contains(&mount_point) {
        return path;
    }
    let spelt = path.clone();
    let mut call = fluvial_runtime::spawn_blocking(move || resolve(&spelt));
    if let Ok(resolved) = tokio::time::timeout(RESOLVE_LIMIT, &mut call).await {
        return resolved.unwrap_or(path);
    }
    tracing::warn!(path = %path.display(), "the file system does not answer, so links in this path are not followed");
    // A link may have led to the one that hangs, and the root file system is not given up for that.
    if mount_point.parent().is_some() && stalled().insert(mount_point.clone()) {
        fluvial_runtime::spawn(async move {
            let _ = call.await;
            stalled().remove(&mount_point);
        });
    }
    path
}

/// The first neighbour that has files in common with the folder `target`.
pub(super) async fn overlapping<'a>(target: &Place, neighbours: &'a [Neighbour]) -> Option<&'a Neighbour> {
    if neighbours.is_empty() {
        return None;
    }
    let path = Path::new("/").join(&target.path);
    // Resolving comes first, since it triggers automatic mounts.
    let own = fluvial_runtime::spawn_blocking(move || (resolve(&path), Mounts::read()));
    let (real, mounts) = own.await.ok()?;
    let own = mounts.places(&real);
    for neighbour in neighbours {
        let theirs = match &neighbour.reach {
            Reach::Open(location) => match location.place().filter(|place| place.kind == StoreKind::Folder) {
                Some(place) => mounts.places(&resolve_in_time(&mounts, Path::new("/").join(place.path)).await),
                None => continue,
            },
            Reach::Named(place) => vec![place.clone()],
        };
        if own.iter().any(|own| theirs.iter().any(|theirs| own.contains(theirs) || theirs.contains(own))) {
            return Some(neighbour);
        }
    }
    None
}

/// Where a folder is now, and its path without links. The record lacks what only the caller knows: URI, cluster and machine.
/// It blocks.
#[must_use]
pub fn identify(path: &Path) -> (SourceFolder, PathBuf) {
    let real = resolve(path);
    let mounts = Mounts::read();
    let folder = mounts.holding(&real).map(|line| SourceFolder {
        mount_point: line.directory.display().to_string(),
        file_system: line.fs_type.clone(),
        place: Some(mounts.place(&real)),
        is_network: is_network(line),
        ..SourceFolder::default()
    });
    (folder.unwrap_or_default(), real)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mounts(lines: &[(&str, &str, &str, &str, &str)]) -> Mounts {
        let line = |&(device, root, directory, fs_type, source): &(&str, &str, &str, &str, &str)| MountLine {
            device: device.into(),
            root: root.into(),
            directory: directory.into(),
            fs_type: fs_type.into(),
            source: source.into(),
        };
        Mounts { lines: lines.iter().map(line).collect(), boot: "boot".into() }
    }

    #[test]
    fn a_folder_is_its_path_in_its_file_system() {
        let mounts = mounts(&[
            ("8:1", "/", "/", "ext4", "/dev/sda1"),
            ("8:1", "/disk/mirror", "/old", "ext4", "/dev/sda1"),
            ("0:50", "/", "/home", "nfs4", "filer:/export/home"),
            ("0:51", "/", "/me", "nfs4", "filer:/export/home/me"),
            ("8:2", "/", "/data", "ext4", "/dev/sda2"),
            ("0:52", "/", "/data", "tmpfs", "tmpfs"),
        ]);
        let place = |path: &str| mounts.place(Path::new(path));
        assert_eq!(place("/old/raw"), place("/disk/mirror/raw"));
        assert_eq!(place("/me/set"), place("/home/me/set"));
        assert_eq!((place("/me").server.as_str(), place("/me").path.as_str()), ("filer", "/export/home/me"));
        assert_eq!(place("/data/set").server, "boot 0:52", "the topmost mount counts");
        assert!(mounts.places(Path::new("/")).contains(&place("/data")));
    }

    #[test]
    fn a_link_is_followed_before_its_target_exists() {
        let top = tempfile::tempdir().unwrap();
        let top = top.path().canonicalize().unwrap();
        std::os::unix::fs::symlink("disk/mirror", top.join("old")).unwrap();
        assert_eq!(resolve(&top.join("old/raw")), top.join("disk/mirror/raw"));
    }
}
