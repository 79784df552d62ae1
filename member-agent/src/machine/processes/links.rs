//! Finds symbolic links that do not work in a `subPath` mount, because the job sees nothing of the dataset above that
//! path.

use std::collections::VecDeque;
use std::fs;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, Instant};

/// The maximum number of entries that the breadth-first search for links looks at. It is low because the search delays
/// the job's start.
const MAX_ENTRIES: usize = 20_000;
/// On a slow source, the search ends after this time even if it has covered fewer entries.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a warning about the first symbolic link that leads out of `sub_path_dir`, the `subPath` directory that the
/// job sees at `mount_path`.
///
/// The search is best effort: it also returns `None` if it runs out of time or entries, or cannot read an entry's type.
pub(super) fn warning(sub_path_dir: &Path, mount_path: &Path) -> Option<String> {
    let deadline = Instant::now() + TIMEOUT;
    let mut entries_left = MAX_ENTRIES;
    let mut directories = VecDeque::from([(PathBuf::from(sub_path_dir), 0)]);
    while let Some((directory, depth)) = directories.pop_front()
        && Instant::now() < deadline
    {
        for entry in fs::read_dir(directory).into_iter().flatten().map_while(Result::ok) {
            entries_left = entries_left.checked_sub(1)?;
            let path = entry.path();
            let kind = entry.file_type().ok()?;
            if kind.is_dir() {
                directories.push_back((path, depth + 1));
            } else if kind.is_symlink()
                && let Some(target) = fs::read_link(&path).ok().filter(|target| leads_out(target, depth))
            {
                let path = mount_path.join(path.strip_prefix(sub_path_dir).ok()?);
                return Some(format!(
                    "links that leave the subPath do not work, such as {path:?} to {target:?}: mount the dataset \
                     without subPath"
                ));
            }
        }
    }
    None
}

/// Whether a link's target leaves the mounted tree. The link is `depth` directories below the tree's top.
fn leads_out(target: &Path, depth: usize) -> bool {
    let step = |depth: usize, component| match component {
        Component::ParentDir => depth.checked_sub(1),
        Component::Normal(_) => Some(depth + 1),
        _ => Some(depth),
    };
    target.components().try_fold(depth, step).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_leads_out_if_it_ever_climbs_above_the_top() {
        for (target, depth, expected) in
            [("../../blobs/a", 1, true), ("../../blobs/a", 2, false), ("./a/../b", 0, false), ("a/../../b/c", 0, true)]
        {
            assert_eq!(leads_out(Path::new(target), depth), expected, "{target} at {depth}");
        }
    }
}
