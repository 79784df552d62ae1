//! Builds a job's view of the file system from mounts. The calling thread must have a mount namespace of its own.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use fluvial_stores::access::mount_table::listed_below;
use fluvial_stores::access::protected::{outermost, real_path};
use nix::errno::Errno;
use nix::mount::{MsFlags, mount};

/// The host's directories that programs need, besides `/dev` and the directories in `PATH`.
const SYSTEM: &str = "/bin /etc /lib /lib32 /lib64 /nix /opt /sbin /sys /usr";
/// The source name, in mount tables, of the empty file systems that hide a path.
pub(super) const COVER: &str = "fluvial-hidden";
const NONE: Option<&str> = None;

fn failed(what: &str, path: &Path, error: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("{what} {}: {error}", path.display()))
}

/// The paths that a job sees read-only if it is limited to granted folders.
pub(super) fn system_paths() -> Vec<PathBuf> {
    let search_path = std::env::var_os("PATH").unwrap_or_default();
    let programs = std::env::split_paths(&search_path).filter(|path| path.is_absolute() && path.parent().is_some());
    // `/etc/resolv.conf` is often a link into `/run`, so add its real path.
    SYSTEM.split(' ').map(PathBuf::from).chain(programs).chain([real_path(Path::new("/etc/resolv.conf"))]).collect()
}

/// Bind-mounts a file or directory at `to`, which is created if it is missing.
pub(super) fn bind(from: &Path, to: &Path, flags: MsFlags) -> io::Result<()> {
    let attempt = || -> io::Result<()> {
        if fs::metadata(from)?.is_dir() {
            fs::create_dir_all(to)?;
        } else if !to.exists() {
            to.parent().map_or(Ok(()), fs::create_dir_all)?;
            File::create_new(to)?;
        }
        Ok(mount(Some(from), to, NONE, MsFlags::MS_BIND | flags, NONE)?)
    };
    attempt().map_err(|error| failed("mount at", to, error))
}

/// Mounts an empty, writable tmpfs with this mode on a directory, which is created if it is missing.
pub(super) fn scratch(directory: &Path, mode: u32) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let options = format!("mode={mode:o}");
    mount(Some("tmpfs"), directory, Some("tmpfs"), flags, Some(options.as_str()))
        .map_err(|error| failed("mount at", directory, error))
}

/// Makes a file or directory appear empty, if it exists, by mounting `/dev/null` or an empty tmpfs over it. It does not
/// `stat` the path, because a file system mounted there might hang.
pub(super) fn cover(path: &Path) -> io::Result<()> {
    let covered = match mount(Some(COVER), path, Some("tmpfs"), MsFlags::MS_RDONLY, Some("mode=555")) {
        Err(Errno::ENOTDIR) => mount(Some("/dev/null"), path, NONE, MsFlags::MS_BIND, NONE),
        covered => covered,
    };
    match covered {
        // A path that cannot be reached from here needs no cover, because the job cannot reach it either.
        Ok(()) | Err(Errno::ENOENT | Errno::ENOTDIR | Errno::EACCES | Errno::ELOOP | Errno::ENOTCONN) => Ok(()),
        Err(error) => Err(failed("hide", path, error)),
    }
}

/// Makes a mount read-only in this namespace.
pub(super) fn make_read_only(path: &Path) -> io::Result<()> {
    let flags = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    // In a container, a remount that drops `noexec` may be refused, so retry with that flag.
    mount(NONE, path, NONE, flags, NONE)
        .or_else(|_| mount(NONE, path, NONE, flags | MsFlags::MS_NOEXEC, NONE))
        .map_err(|error| failed("write-protect", path, error))
}

/// Builds a tree at `root` with only the system's paths and the granted folders, and makes it this thread's root.
pub(super) fn change_root(root: &Path, granted: &[String]) -> io::Result<()> {
    // Create an empty root with the directories that programs expect.
    scratch(root, 0o755)?;
    let root = &root.canonicalize()?;
    mount(NONE, root, NONE, MsFlags::MS_UNBINDABLE, NONE)?;
    let in_new_root = |path: &Path| root.join(path.strip_prefix("/").unwrap_or(path));
    for (name, mode) in [("proc", 0o555), ("tmp", 0o1777), ("var/tmp", 0o1777)] {
        fs::create_dir_all(root.join(name))?;
        fs::set_permissions(root.join(name), fs::Permissions::from_mode(mode))?;
    }

    // Bind-mount the system's paths read-only, and the granted folders and `/dev` writable, each at its real path.
    let writable_paths = outermost(granted).chain([Path::new("/dev")]).map(|path| (path.to_owned(), true));
    let visible_paths: Vec<_> = system_paths().into_iter().map(|path| (path, false)).chain(writable_paths).collect();
    let writable_by_real_path: BTreeMap<_, _> =
        visible_paths.iter().filter_map(|(path, writable)| Some((path.canonicalize().ok()?, *writable))).collect();
    for (path, is_writable) in &writable_by_real_path {
        // Skip a path that the mount of a parent already shows with at least the same access.
        if path.ancestors().skip(1).any(|ancestor| writable_by_real_path.get(ancestor) >= Some(is_writable)) {
            continue;
        }
        let mount_point = in_new_root(path);
        bind(path, &mount_point, MsFlags::MS_REC)?;
        if !is_writable {
            make_read_only(&mount_point)?;
            for submount in listed_below(&fs::read_to_string("/proc/thread-self/mountinfo")?, &mount_point) {
                // Ignore a failure: the mount may be gone, or be covered by another mount.
                let _ = make_read_only(&submount.directory);
            }
        }
    }

    // Enter the new root, and recreate the paths that were symbolic links on the host, such as `/bin`.
    let links: Vec<_> = visible_paths.iter().filter_map(|(path, _)| Some((path, path.canonicalize().ok()?))).collect();
    nix::unistd::chroot(root).map_err(|error| failed("change the root directory to", root, error))?;
    for (link, target) in links.into_iter().filter(|(link, _)| link.symlink_metadata().is_err()) {
        // Ignore a failure: without the link, the directory is still available at its real path.
        let _ = link.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| symlink(target, link));
    }

    // Hide the block devices, through which the job could read any file.
    let devices = fs::read_dir("/dev")?.flatten();
    devices
        .filter(|device| device.file_type().is_ok_and(|kind| kind.is_block_device()))
        .try_for_each(|disk| cover(&disk.path()))
}
