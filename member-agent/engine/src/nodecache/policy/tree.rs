//! Which files to fetch ahead of the readers of one version, from the files that they have read whole.
//!
//! Only two things earn credit: a miss, and the first use of a prefetched file. So a reader that goes over the same
//! files again earns none, and one that ignores what was prefetched earns it slowly.

use std::collections::HashMap;

use fluvial_base::storage::place::is_within;

use super::limits::{MAX_AHEAD, multiple};
use super::watched::{MAX_WATCHED, hash};
use crate::nodecache::config::REQUEST_BYTES;

/// How many misses in the order of their paths make a walk.
const WALK_MISSES: u32 = 4;
/// The same after misses out of order, since a shuffle has short ordered stretches too.
const WALK_MISSES_IN_DISORDER: u32 = 8;
/// How many misses out of order make a shuffle. About half of a shuffle's misses are.
const SHUFFLE_MISSES: u32 = 16;
/// The most files to fetch ahead of a walk.
const MAX_FILES_AHEAD: usize = 384;

/// A stretch of files to prefetch: those below a directory whose paths follow `after`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::nodecache) struct Stretch {
    /// Empty for the whole version.
    pub directory: String,
    pub after: String,
    /// Whether a reader is about to open these files. Otherwise they are fetched only into free space.
    pub is_walked: bool,
}

/// How far the prefetching of a directory has got.
#[derive(Debug, Default)]
struct Cursor {
    /// The deepest directory that has all the missed files. `None` before the first.
    directory: Option<String>,
    after: String,
    has_ended: bool,
}

impl Cursor {
    /// Widens the directory until it has `path`. Returns whether it changed.
    fn include(&mut self, path: &str) -> bool {
        let parent = |path: &str| path.rsplit_once('/').map_or("", |(parent, _)| parent).to_owned();
        let mut directory = self.directory.clone().unwrap_or_else(|| parent(path));
        while !directory.is_empty() && !is_within(path, &directory) {
            directory = parent(&directory);
        }
        let has_changed = self.directory.as_ref() != Some(&directory);
        self.has_ended &= !has_changed;
        self.directory = Some(directory);
        has_changed
    }
}

/// A run of misses in the order of their paths.
#[derive(Debug, Default)]
struct Walk {
    cursor: Cursor,
    misses: u32,
    /// The last file that the reader is known to have reached.
    position: String,
    /// The files and bytes that were prefetched for it and have not been used.
    unused_files: usize,
    unused_bytes: u64,
}

/// What the readers of a version have read.
#[derive(Debug, Default)]
pub(in crate::nodecache) struct TreeReads {
    /// Whether the last miss was read at a price.
    is_priced: bool,
    /// The bytes that may still be prefetched.
    credit: u64,
    /// The size of the file for which the credit has not been enough.
    next_bytes: u64,
    largest_miss: u64,
    misses_out_of_order: u32,
    walk: Walk,
    shuffle: Cursor,
    /// The sizes of the prefetched files that have not been used, by the hashes of their paths.
    unused: HashMap<u64, u64>,
}

impl TreeReads {
    /// Records that a file was opened. Returns whether this is the first use of a prefetched file.
    pub(in crate::nodecache) fn opened(&mut self, path: &str) -> bool {
        let Some(bytes) = self.unused.remove(&hash(path)) else { return false };
        self.walk.unused_files = self.walk.unused_files.saturating_sub(1);
        self.walk.unused_bytes = self.walk.unused_bytes.saturating_sub(bytes);
        if path > self.walk.position.as_str() {
            path.clone_into(&mut self.walk.position);
        }
        // The use must earn more than the file has cost, or the lead of a walk would never grow.
        self.earn(bytes.saturating_mul(multiple(self.is_priced).max(2)));
        true
    }

    /// Records that a reader has read most of a file that was not cached.
    pub(in crate::nodecache) fn read_whole(&mut self, path: &str, bytes: u64, is_priced: bool) {
        self.is_priced = is_priced;
        if self.opened(path) || path == self.walk.position {
            return;
        }
        self.largest_miss = self.largest_miss.max(bytes);
        self.earn(bytes.saturating_mul(multiple(is_priced)));
        if path < self.walk.position.as_str() {
            self.misses_out_of_order = self.misses_out_of_order.saturating_add(1);
            self.walk = Walk::default();
        }
        self.walk.misses = self.walk.misses.saturating_add(1);
        path.clone_into(&mut self.walk.position);
        self.walk.cursor.include(path);
        if path > self.walk.cursor.after.as_str() {
            path.clone_into(&mut self.walk.cursor.after);
        }
        if self.shuffle.include(path) {
            self.shuffle.after.clear();
        }
    }

    /// Credit does not pile up, so that one job's reading does not pay for guesses about the next job.
    fn earn(&mut self, bytes: u64) {
        self.credit = self.credit.saturating_add(bytes).min(self.most_ahead());
    }

    fn most_ahead(&self) -> u64 {
        MAX_AHEAD.max(self.largest_miss.saturating_mul(2))
    }

    /// Whether a walk may have a further file of `bytes` that it has not used. This stops the prefetching for a reader
    /// that passes most files by.
    fn may_lead_walk_by(&self, bytes: u64) -> bool {
        self.walk.unused_files < MAX_FILES_AHEAD && self.walk.unused_bytes + bytes <= self.most_ahead()
    }

    /// Where to prefetch next, if anywhere.
    pub(in crate::nodecache) fn stretch(&self) -> Option<Stretch> {
        let least = if self.misses_out_of_order == 0 { WALK_MISSES } else { WALK_MISSES_IN_DISORDER };
        let is_walked = self.walk.misses >= least;
        let (cursor, is_due) = if is_walked {
            (&self.walk.cursor, self.may_lead_walk_by(self.next_bytes))
        } else {
            (&self.shuffle, self.misses_out_of_order >= SHUFFLE_MISSES)
        };
        let directory =
            cursor.directory.clone().filter(|_| is_due && !cursor.has_ended && self.credit >= self.next_bytes)?;
        Some(Stretch { directory, after: cursor.after.clone(), is_walked })
    }

    fn cursor(&mut self, stretch: &Stretch) -> &mut Cursor {
        if stretch.is_walked { &mut self.walk.cursor } else { &mut self.shuffle }
    }

    /// Chooses among the first files of a stretch, each given by its path and the bytes that the cache lacks. Returns
    /// the positions of those to fetch, and none if the stretch is outdated.
    pub(in crate::nodecache) fn choose(&mut self, stretch: &Stretch, files: &[(&str, u64)]) -> Vec<usize> {
        let mut chosen = Vec::new();
        if self.stretch().as_ref() != Some(stretch) {
            return chosen;
        }
        self.cursor(stretch).has_ended = files.is_empty();
        for (position, &(path, bytes)) in files.iter().enumerate() {
            // A much larger file is of another kind than those that were read.
            if bytes > 0
                && bytes <= self.largest_miss.max(REQUEST_BYTES).saturating_mul(2)
                && !self.unused.contains_key(&hash(path))
            {
                self.next_bytes = bytes;
                if bytes > self.credit || (stretch.is_walked && !self.may_lead_walk_by(bytes)) {
                    break;
                }
                self.credit -= bytes;
                if stretch.is_walked {
                    self.walk.unused_files += 1;
                    self.walk.unused_bytes += bytes;
                }
                if self.unused.len() < MAX_WATCHED {
                    self.unused.insert(hash(path), bytes);
                }
                chosen.push(position);
            }
            path.clone_into(&mut self.cursor(stretch).after);
        }
        chosen
    }

    /// The path before which a walk needs no file again until its next pass.
    pub(in crate::nodecache) fn walk_position(&self) -> &str {
        &self.walk.position
    }

    /// Ends the prefetching of a stretch, because the cache is full or the source fails. A walk may earn it again.
    pub(in crate::nodecache) fn give_up(&mut self, stretch: &Stretch) {
        if stretch.is_walked {
            self.walk.misses = 0;
        } else {
            self.shuffle.has_ended = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Reads files of 1,000 bytes, of `count` in folders of 100. Returns the misses and the files that were fetched.
    fn simulate(count: usize, order: impl IntoIterator<Item = usize>) -> (usize, usize) {
        simulate_route(count, order, false)
    }

    fn simulate_route(count: usize, order: impl IntoIterator<Item = usize>, is_priced: bool) -> (usize, usize) {
        let paths: Vec<_> = (0..count).map(|number| format!("{:03}/{number:05}", number / 100)).collect();
        let (mut reads, mut cached, mut misses) = (TreeReads::default(), BTreeSet::new(), 0);
        for path in order.into_iter().map(|number| paths[number].as_str()) {
            if cached.insert(path) {
                misses += 1;
                reads.read_whole(path, 1000, is_priced);
            } else {
                reads.opened(path);
            }
            while let Some(stretch) = reads.stretch() {
                let rest = &paths[paths.partition_point(|path| *path <= stretch.after || *path < stretch.directory)..];
                let below = rest.iter().take(64).filter(|path| path.starts_with(&stretch.directory));
                let files: Vec<_> =
                    below.map(|path| (path.as_str(), if cached.contains(path.as_str()) { 0 } else { 1000 })).collect();
                cached.extend(reads.choose(&stretch, &files).into_iter().map(|position| files[position].0));
            }
        }
        (misses, cached.len())
    }

    fn scattered(count: usize) -> impl Iterator<Item = usize> + Clone {
        (0..count).map(move |number| number * 7717 % count)
    }

    #[test]
    fn a_walk_misses_only_its_first_files_and_keeps_to_its_directory() {
        assert_eq!(simulate(3000, 0..3000), (5, 3000));
        assert_eq!(simulate(3000, 200..300), (4, 100));
    }

    #[test]
    fn a_shuffle_has_its_tree_filled_behind_it() {
        let (misses, fetched) = simulate(3000, scattered(3000));
        assert!(misses <= 3000 / 7 && fetched == 3000, "{misses} misses");
        assert_eq!(simulate(3000, scattered(100).map(|number| 500 + number)).1, 100);
    }

    #[test]
    fn a_hundredth_of_a_tree_costs_at_most_eight_times_its_bytes_however_often_it_is_read() {
        assert!(simulate(20_000, scattered(20_000).take(200).cycle().take(2000)).1 <= 8 * 200);
    }

    #[test]
    fn at_a_price_a_hundredth_of_a_tree_costs_at_most_twice_its_bytes_and_a_walk_is_still_led() {
        assert!(simulate_route(20_000, scattered(20_000).take(200).cycle().take(2000), true).1 <= 2 * 200);
        let (misses, fetched) = simulate_route(3000, 0..3000, true);
        assert!(misses <= 10 && fetched == 3000, "{misses} misses");
    }

    #[test]
    fn a_walk_that_passes_most_files_by_is_no_longer_led() {
        assert!(simulate(50_000, (0..50_000).step_by(50)).1 <= 1000 + MAX_FILES_AHEAD);
    }
}
