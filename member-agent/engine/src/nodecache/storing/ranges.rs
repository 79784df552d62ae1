//! Represents a set of files and directories as ranges of paths, so that the cost of an index query does not grow with
//! the size of the set.

use std::ops::Range;
use std::sync::Arc;

use fluvial_base::manifest::path::RelativePath;

/// Sorted, disjoint ranges of paths. Clones share the ranges.
#[derive(Clone)]
pub(in crate::nodecache) struct PathRanges(Arc<[Range<String>]>);

impl PathRanges {
    /// Builds the ranges that cover `paths` and everything below them, or the whole tree if `paths` is empty.
    pub(in crate::nodecache) fn new(paths: &[RelativePath]) -> Self {
        if paths.is_empty() || paths.iter().any(RelativePath::is_root) {
            // One range covers the whole tree: its upper bound sorts after every possible name.
            return Self(std::iter::once(String::new()..char::MAX.to_string().repeat(64)).collect());
        }
        // `0` is the character after `/`, so the range from `PATH/` to `PATH0` holds exactly the paths below `PATH`.
        let ranges_of =
            |path: &RelativePath| [path.to_string()..successor(path.as_str()), format!("{path}/")..format!("{path}0")];
        let mut ranges: Vec<_> = paths.iter().flat_map(ranges_of).collect();
        ranges.sort_by(|a, b| a.start.cmp(&b.start));
        // Drop each range that lies within an earlier one.
        ranges.dedup_by(|inner, outer| inner.end <= outer.end);
        Self(ranges.into())
    }

    /// The start and end of each range that has paths after `path`. A range that contains `path` is cut to start after
    /// it.
    pub(in crate::nodecache) fn after(&self, path: &str) -> impl Iterator<Item = (String, &str)> {
        let first = successor(path);
        let rest = &self.0[self.0.partition_point(|range| range.end <= first)..];
        rest.iter().map(move |range| (range.start.as_str().max(first.as_str()).to_owned(), range.end.as_str()))
    }

    pub(in crate::nodecache) fn contains(&self, path: &str) -> bool {
        self.0.get(self.0.partition_point(|range| *range.end <= *path)).is_some_and(|range| *range.start <= *path)
    }
}

/// The lowest possible path after `path` in byte order, given that no path contains NUL.
fn successor(path: &str) -> String {
    format!("{path}\u{1}")
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::Selection;

    use super::*;

    #[test]
    fn every_selected_path_is_in_exactly_one_range() {
        let all = ["a", "a.b", "a/b", "a/b/c", "a0", "ab", "é"].map(|path| RelativePath::parse(path).unwrap());
        for subset in 0..1 << all.len() {
            let chosen: Vec<_> =
                (0..all.len()).filter(|at| subset & (1 << at) != 0).map(|at| all[at].clone()).collect();
            let ranges = PathRanges::new(&chosen);
            for path in &all {
                let expected = Selection::new(&chosen).contains(path);
                let path = path.as_str();
                let count =
                    |after| ranges.after(after).filter(|(start, end)| (start.as_str()..*end).contains(&path)).count();
                assert_eq!((ranges.contains(path), count(""), count(path)), (expected, usize::from(expected), 0));
            }
        }
    }
}
