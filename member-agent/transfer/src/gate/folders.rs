//! Detects overlaps between folders. A folder is identified by its path within its file system, after links and bind
//! mounts are resolved.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::storage::place::{Place, SourceFolder, StoreKind};
use fluvial_stores::access::context::TransferContext;
use fluvial_stores::access::mount_table::{MountLine, mounted_below};
use fluvial_stores::access::protected::real_path;

use super::types::{NearbyPlace, Reach};

/// Network file systems. Their mount source identifies the same files on every machine.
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
/// How long the file system of a nearby folder may take to resolve a path.
const RESOLVE_LIMIT: Duration = Duration::from_secs(5);
/// The most links that are followed in one path, as in the kernel.
const MAX_LINKS: usize = 40;

/// The mount points whose file systems have not answered an earlier call yet. They are not asked again, because each
/// call would block another thread.
#[derive(Default)]
struct StalledMounts(Mutex<BTreeSet<PathBuf>>);

impl StalledMounts {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<PathBuf>> {
        self.0.locked()
    }
}

/// The mount table of this process. Without `/proc` it is empty, so paths are compared with only their links resolved.
struct Mounts {
    lines: Vec<MountLine>,
    /// The kernel's boot id, which distinguishes this machine's devices from those of others.
    boot: String,
}

impl Mounts {
    /// Reads the mount table and the boot id. Either is empty if it cannot be read.
    fn read() -> Self {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned();
        Self { lines: mounted_below(Path::new("/")).unwrap_or_default(), boot }
    }

    /// The innermost mount that contains a path.
    fn holding(&self, real: &Path) -> Option<&MountLine> {
        let above = self.lines.iter().filter(|line| real.starts_with(&line.directory));
        above.max_by_key(|line| line.directory.as_os_str().len())
    }

    /// Returns an identity for the resolved `real_path` that does not depend on where it is mounted.
    ///
    /// It consists of the file system (its server, or else the boot id and device) and the path within that file
    /// system.
    fn place(&self, real_path: &Path) -> Place {
        let (server, path) = match self.holding(real_path) {
            Some(mount) => {
                let (server, export) = if is_network(mount) {
                    match mount.source.split_once(":/") {
                        Some((server, export)) => (server.to_owned(), export),
                        None => (mount.source.clone(), ""),
                    }
                } else {
                    (format!("{} {}", self.boot, mount.device), "")
                };
                let path_in_mount = real_path.strip_prefix(&mount.directory).unwrap_or(real_path);
                (server, format!("{export}/{}/{}", mount.root, path_in_mount.display()))
            }
            None => (self.boot.clone() + " ", real_path.display().to_string()),
        };
        let path = path.split('/').filter(|name| !name.is_empty()).flat_map(|name| ["/", name]).collect();
        Place { kind: StoreKind::Folder, server, bucket: String::new(), path }
    }

    /// Returns the identities of everything that a walk of the folder `real` reaches: the folder itself, and every file
    /// system mounted inside it.
    fn places(&self, real: &Path) -> Vec<Place> {
        let inside = self.lines.iter().map(|line| &*line.directory).filter(|at| at.starts_with(real));
        std::iter::once(real).chain(inside).map(|path| self.place(path)).collect()
    }
}

fn is_network(line: &MountLine) -> bool {
    NETWORK.contains(&line.fs_type.as_str())
}

/// Resolves all links in a path, including links whose targets do not exist yet.
fn resolve(path: &Path) -> PathBuf {
    let mut real = real_path(path);
    for _ in 0..MAX_LINKS {
        // Replace the innermost remaining link with its target, and keep the rest of the path.
        let followed = real.ancestors().find_map(|link| {
            let target = link.parent()?.join(std::fs::read_link(link).ok()?);
            Some(target.components().chain(real.strip_prefix(link).ok()?.components()).collect::<PathBuf>())
        });
        let Some(followed) = followed else { break };
        real = real_path(&followed);
    }
    real
}

/// Resolves the links in a path on a blocking thread. Returns the path unchanged if its file system does not answer in
/// time.
async fn resolve_in_time(mounts: &Mounts, path: PathBuf, context: &TransferContext) -> PathBuf {
    let stalled = context.state::<StalledMounts>();
    let mount_point = mounts.holding(&path).map(|line| line.directory.clone()).unwrap_or_default();
    if stalled.lock().contains(&mount_point) {
        return path;
    }
    let unresolved = path.clone();
    let mut call = fluvial_runtime::spawn_blocking(move || resolve(&unresolved));
    if let Ok(resolved) = tokio::time::timeout(RESOLVE_LIMIT, &mut call).await {
        return resolved.unwrap_or(path);
    }
    tracing::warn!(path = %path.display(), "the file system does not answer, so links in this path are not followed");
    // Mark the mount as stalled until the call returns. The root file system is never marked, because the call more
    // likely hangs in another file system that a link leads to.
    if mount_point.parent().is_some() && stalled.lock().insert(mount_point.clone()) {
        fluvial_runtime::spawn(async move {
            let _ = call.await;
            stalled.lock().remove(&mount_point);
        });
    }
    path
}

/// Returns the first of `nearby_places` (other sources, repositories or copies) that shares files with the folder
/// `target`, after links and mounts are resolved.
pub(super) async fn overlapping<'a>(
    target: &Place,
    nearby_places: &'a [NearbyPlace],
    context: &TransferContext,
) -> Option<&'a NearbyPlace> {
    if nearby_places.is_empty() {
        return None;
    }
    let path = Path::new("/").join(&target.path);
    // The path is resolved before the mounts are read, because resolving it may trigger an automatic mount.
    let resolving = fluvial_runtime::spawn_blocking(move || (resolve(&path), Mounts::read()));
    // If the task panics or is cancelled, no overlap is reported.
    let (real_path, mounts) = resolving.await.ok()?;
    let target_places = mounts.places(&real_path);
    for nearby in nearby_places {
        let other_places = match &nearby.reach {
            Reach::Open(location) => match location.place().filter(|place| place.kind == StoreKind::Folder) {
                Some(place) => mounts.places(&resolve_in_time(&mounts, Path::new("/").join(place.path), context).await),
                None => continue,
            },
            Reach::Named(place) => vec![place.clone()],
        };
        if target_places.iter().any(|one| other_places.iter().any(|other| one.contains(other) || other.contains(one))) {
            return Some(nearby);
        }
    }
    None
}

/// Returns the file system that a folder is on now, and the folder's path without links. The caller must fill in the
/// URI, the cluster and the machine. This function blocks.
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
