//! The access order: which files and ranges were first read from a cold cache, and in which order. A later reader is
//! likely to repeat it, even in the next version.
//!
//! Pure logic, bounded to [`MAX_FILES`] files with [`MAX_RANGES`] ranges each (about 2 MiB per dataset). Further
//! files are ignored, and a file with more ranges is recorded as a whole.

use std::collections::HashMap;

use crate::nodecache::config::PART_BYTES;

/// The maximum number of files per order.
const MAX_FILES: usize = 8192;
/// The maximum number of ranges per file.
const MAX_RANGES: usize = 16;

/// A file and the parts of it that were read, as half-open ranges of part numbers in the order of their first read. An
/// empty list of ranges means the whole file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::nodecache) struct Access {
    pub path: String,
    pub ranges: Vec<(u32, u32)>,
}

/// The order in which one dataset's files were first read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::nodecache) struct AccessOrder {
    accesses: Vec<Access>,
    by_path: HashMap<String, usize>,
    /// The position in `accesses` up to which files have been handed out for prefetching or passed by the reader.
    reached: usize,
    changed: bool,
}

impl AccessOrder {
    /// Parses a stored order. Returns an empty order if the text is invalid.
    pub(in crate::nodecache) fn read(text: &str) -> Self {
        let entries: Vec<(String, Vec<(u32, u32)>)> = serde_json::from_str(text).unwrap_or_default();
        let mut order = Self::default();
        for (path, ranges) in entries.into_iter().take(MAX_FILES) {
            order.by_path.insert(path.clone(), order.accesses.len());
            order.accesses.push(Access { path, ranges });
        }
        order
    }

    /// Serializes the order, if it has changed since the previous call.
    pub(in crate::nodecache) fn write(&mut self) -> Option<String> {
        if !std::mem::take(&mut self.changed) {
            return None;
        }
        let to_entry = |access: &Access| (access.path.clone(), access.ranges.clone());
        serde_json::to_string(&self.accesses.iter().map(to_entry).collect::<Vec<_>>()).ok()
    }

    /// Adapts the order to a new version: drops the files for whose path `stayed` returns false.
    pub(in crate::nodecache) fn keep(&mut self, stayed: impl Fn(&str) -> bool) {
        let before = self.accesses.len();
        self.accesses.retain(|access| stayed(&access.path));
        if self.accesses.len() < before {
            self.changed = true;
            self.reached = 0;
            self.by_path = self.accesses.iter().enumerate().map(|(at, access)| (access.path.clone(), at)).collect();
        }
    }

    /// Adds a missed byte range to the order, rounded to whole parts. `size` is the size of the file.
    pub(in crate::nodecache) fn record_miss(&mut self, path: &str, offset: u64, length: u64, size: u64) {
        let to_part_number = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        let first_part = to_part_number(offset / PART_BYTES);
        let end_part = to_part_number((offset + length).min(size).div_ceil(PART_BYTES));
        let part_count = to_part_number(size.div_ceil(PART_BYTES));
        if first_part >= end_part {
            return;
        }
        // The first miss of a file appends it to the order. An empty list of ranges means the whole file.
        let Some(position) = self.by_path.get(path).copied() else {
            if self.accesses.len() < MAX_FILES {
                let ranges =
                    if (first_part, end_part) == (0, part_count) { Vec::new() } else { vec![(first_part, end_part)] };
                self.by_path.insert(path.to_owned(), self.accesses.len());
                self.accesses.push(Access { path: path.to_owned(), ranges });
                self.changed = true;
            }
            return;
        };
        let ranges = &mut self.accesses[position].ranges;
        // Nothing changes if the whole file, or a range around this one, is already recorded.
        if ranges.is_empty() || ranges.iter().any(|(start, end)| *start <= first_part && end_part <= *end) {
            return;
        }
        self.changed = true;
        // A sequential read extends an existing range.
        match ranges.iter_mut().find(|(start, end)| *start <= first_part && first_part <= *end) {
            Some(range) => range.1 = end_part,
            None => ranges.push((first_part, end_part)),
        }
        // Record the whole file instead if there are too many ranges, or if one covers it.
        if ranges.len() > MAX_RANGES || ranges.contains(&(0, part_count)) {
            ranges.clear();
        }
    }

    /// Returns the files to prefetch after `path` was opened: those among the next `window` that were not returned
    /// before.
    ///
    /// `missing` says that the open was a cache miss. If the reader had already come past that file, the cache must
    /// have been emptied since, so prefetching starts again from there.
    pub(in crate::nodecache) fn opened(&mut self, path: &str, missing: bool, window: usize) -> Vec<Access> {
        let Some(at) = self.by_path.get(path).copied() else { return Vec::new() };
        if missing && at < self.reached {
            self.reached = at + 1;
        }
        self.up_to(at + 1, (at + 1).saturating_add(window))
    }

    /// Returns all files that have not been returned for prefetching yet, for a load of the whole dataset.
    pub(in crate::nodecache) fn everything(&mut self) -> Vec<Access> {
        self.up_to(0, usize::MAX)
    }

    /// Returns the files at positions `from..to` that have not been returned for prefetching yet, and marks them as
    /// returned.
    fn up_to(&mut self, from: usize, to: usize) -> Vec<Access> {
        let from = self.reached.max(from);
        let to = to.min(self.accesses.len());
        if from >= to {
            return Vec::new();
        }
        self.reached = to;
        self.accesses[from..to].to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn paths(accesses: &[Access]) -> Vec<&str> {
        accesses.iter().map(|access| access.path.as_str()).collect()
    }

    #[test]
    fn files_and_ranges_are_recorded_in_first_read_order() {
        let mut order = AccessOrder::default();
        order.record_miss("b", 0, 10, 10);
        order.record_miss("large", 5 * MIB, MIB, 50 * MIB);
        order.record_miss("a", 0, 10, 10);
        order.record_miss("large", 6 * MIB, 2 * MIB, 50 * MIB);
        order.record_miss("large", MIB, 10, 50 * MIB);
        order.record_miss("b", 0, 10, 10);
        let text = order.write().unwrap();
        assert_eq!(text, r#"[["b",[]],["large",[[5,8],[1,2]]],["a",[]]]"#);
        assert_eq!(order.write(), None, "nothing has changed since");
        let mut again = AccessOrder::read(&text);
        assert_eq!(paths(&again.everything()), ["b", "large", "a"]);
        order.record_miss("c", 0, 1, 1);
        order.keep(|path| path != "large");
        assert_eq!(order.write().unwrap(), r#"[["b",[]],["a",[]],["c",[]]]"#);
        assert_eq!(paths(&order.opened("b", true, 9)), ["a", "c"]);
        assert_eq!(AccessOrder::read("no JSON"), AccessOrder::default());
    }

    #[test]
    fn the_order_is_bounded() {
        let mut order = AccessOrder::default();
        for number in 0..MAX_RANGES as u64 + 1 {
            order.record_miss("scattered", number * 10 * MIB, MIB, 1000 * MIB);
        }
        for number in 0..2 * MAX_FILES {
            order.record_miss(&number.to_string(), 0, 1, 1);
        }
        let all = order.everything();
        assert_eq!(all.len(), MAX_FILES);
        assert_eq!(all[0], Access { path: "scattered".to_owned(), ranges: Vec::new() });
    }

    #[test]
    fn each_file_is_prefetched_once_unless_the_cache_was_emptied() {
        let mut order = AccessOrder::default();
        for path in ["a", "b", "c", "d", "e"] {
            order.record_miss(path, 0, 1, 1);
        }
        assert_eq!(paths(&order.opened("a", true, 2)), ["b", "c"]);
        assert_eq!(paths(&order.opened("b", false, 2)), ["d"]);
        assert_eq!(paths(&order.opened("a", false, 2)), [""; 0]);
        assert_eq!(paths(&order.opened("a", true, 2)), ["b", "c"], "it is gone again");
        assert_eq!(paths(&order.opened("x", true, 2)), [""; 0]);
    }
}
