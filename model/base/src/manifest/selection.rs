//! Selects part of a tree by a list of paths. Users may list thousands of files, so a lookup uses a sorted set instead
//! of scanning the list.

use std::collections::BTreeSet;

use super::path::RelativePath;

/// Paths, and everything below them. Without any path it selects the whole tree.
#[derive(Debug, Clone, Default)]
pub struct Selection(BTreeSet<String>);

impl Selection {
    /// Selects these paths and everything below them. The root, like an empty list, selects the whole tree.
    pub fn new(paths: &[RelativePath]) -> Self {
        if paths.iter().any(RelativePath::is_root) {
            return Self::default();
        }
        Self(paths.iter().map(ToString::to_string).collect())
    }

    /// Whether a path is selected itself, or is below a selected directory.
    pub fn contains(&self, path: &RelativePath) -> bool {
        let path = path.as_str();
        let mut ancestors = path.match_indices('/').map(|(end, _)| &path[..end]);
        self.0.is_empty() || self.0.contains(path) || ancestors.any(|ancestor| self.0.contains(ancestor))
    }

    /// Whether a directory or something below it is selected.
    pub fn intersects(&self, directory: &RelativePath) -> bool {
        // In ASCII, `0` directly follows `/`. So this range contains exactly the paths that begin with the directory
        // and a slash.
        let mut below = self.0.range(format!("{directory}/")..format!("{directory}0"));
        directory.is_root() || self.contains(directory) || below.next().is_some()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn paths() -> impl Strategy<Value = RelativePath> {
        let components = prop::collection::vec("a|b|ab|a0|a\\.", 0..4);
        components.prop_map(|components| RelativePath::try_from(components.join("/")).unwrap())
    }

    proptest! {
        #[test]
        fn lookups_agree_with_a_scan_of_the_list(listed in prop::collection::vec(paths(), 0..5), path in paths()) {
            let selection = Selection::new(&listed);
            let contained = listed.is_empty() || listed.iter().any(|chosen| path.strip_prefix(chosen).is_some());
            let is_ancestor = listed.iter().any(|chosen| chosen.strip_prefix(&path).is_some());
            prop_assert_eq!(selection.contains(&path), contained);
            prop_assert_eq!(selection.intersects(&path), contained || is_ancestor);
        }
    }
}
