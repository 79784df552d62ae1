//! Keeps symbolic links inside the dataset. One that leads out of it would fail every later scan of the sources.

use std::io;
use std::path::{Component, Path};

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::check_link;
use nix::libc;

use crate::write::backend::{Kind, WritableBackend, errno};
use crate::write::nodes::bad_path;

/// The maximum number of entries searched for links before a directory is moved. The search is limited because the
/// kernel keeps the parent directories locked meanwhile.
const MAX_SEARCHED: usize = 100_000;

/// The target to store for a new link. An absolute path below `mount_point` becomes a relative one.
///
/// # Errors
/// `EPERM` if the link would lead out of the dataset.
pub(super) fn stored_target(link: &RelativePath, target: &Path, mount_point: &Path) -> io::Result<String> {
    let target = match target.strip_prefix(mount_point) {
        Ok(inside) => {
            // Go up from the link's directory to the ancestor that it shares with the target, and then down to the
            // target.
            let above: Vec<&str> = link.components().take(link.depth() - 1).collect();
            let is_same = |(own, other): &(&&str, Component<'_>)| other.as_os_str() == **own;
            let shared = above.iter().zip(inside.components()).take_while(is_same).count();
            let up = std::iter::repeat_n(Component::ParentDir, above.len() - shared);
            let relative: std::path::PathBuf = up.chain(inside.components().skip(shared)).collect();
            if relative.as_os_str().is_empty() { ".".into() } else { relative }
        }
        Err(_) => target.to_owned(),
    };
    let target = target.into_os_string().into_string().map_err(|_| errno(libc::EILSEQ))?;
    check_link(link, &target).map_err(|_| errno(libc::EPERM))?;
    Ok(target)
}

/// Checks that no relative symbolic link would point outside the dataset after `from` is renamed to `to`.
///
/// Only a move to a shallower path can cause that. The search ends after about `MAX_SEARCHED` entries.
///
/// # Errors
/// `EPERM` if one would, or the backend's error.
pub(super) fn check_move(backend: &dyn WritableBackend, from: &RelativePath, to: &RelativePath) -> io::Result<()> {
    if to.depth() >= from.depth() {
        return Ok(());
    }
    let mut unchecked_entries = vec![(from.clone(), to.clone(), backend.stat(from)?.kind)];
    let mut searched_count = 0;
    while let Some((from, to, kind)) = unchecked_entries.pop() {
        if kind == Kind::Link {
            let target = backend.read_link(&from)?;
            // Refuse only a link that stays inside the dataset now, and would leave it after the move.
            if let (Ok(()), Err(why)) = (check_link(&from, &target), check_link(&to, &target)) {
                tracing::warn!("a rename is refused: at {:?}, {why}", to.as_str());
                return Err(errno(libc::EPERM));
            }
        } else if kind == Kind::Directory && searched_count < MAX_SEARCHED {
            let entries = backend.list(&from)?;
            searched_count += entries.len();
            for entry in entries.into_iter().filter(|entry| entry.kind != Kind::File) {
                let path_below =
                    |directory: &RelativePath| directory.join(&entry.name).map_err(|error| bad_path(&error));
                unchecked_entries.push((path_below(&from)?, path_below(&to)?, entry.kind));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write::directory::Directory;

    // An absolute target inside the mount is stored as a relative one.
    #[test]
    fn absolute_targets_inside_the_mount_become_relative() {
        for (link, target, stored) in [
            ("latest", "/mnt/set/step-3", Some("step-3")),
            ("run/latest", "/mnt/set/run/step-3/", Some("step-3")),
            ("run/a/latest", "/mnt/set/run/b/step-3", Some("../b/step-3")),
            ("run/here", "/mnt/set/run", Some(".")),
            ("run/top", "/mnt/set", Some("..")),
            ("run/latest", "../x", Some("../x")),
            ("latest", "/mnt/set/../other", None),
            ("latest", "/mnt/setting", None),
            ("latest", "../x", None),
        ] {
            let found = stored_target(&RelativePath::parse(link).unwrap(), Path::new(target), Path::new("/mnt/set"));
            assert_eq!(found.ok().as_deref(), stored, "{link} -> {target}");
        }
    }

    // A symlink that points out of the dataset is refused, and so is a rename that would make one point out.
    #[test]
    fn a_rename_is_refused_if_a_link_would_then_point_out() {
        let source = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(source.path().join("runs/a/step")).unwrap();
        std::os::unix::fs::symlink("../../../data", source.path().join("runs/a/step/link")).unwrap();
        let backend = Directory::open(source.path()).unwrap();
        let path = |text: &str| RelativePath::parse(text).unwrap();
        for (from, to, expected) in [
            ("runs/a/step/link", "runs/link", Some(libc::EPERM)),
            ("runs/a", "a", Some(libc::EPERM)),
            ("runs/a", "runs/b", None),
            ("runs/a", "runs/old/a", None),
        ] {
            let refusal = check_move(&backend, &path(from), &path(to)).err();
            assert_eq!(refusal.and_then(|error| error.raw_os_error()), expected, "{from} to {to}");
        }
    }
}
