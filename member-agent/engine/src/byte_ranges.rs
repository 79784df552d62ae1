//! A set of byte ranges of a file.

use std::collections::BTreeMap;
use std::ops::Range;

/// Disjoint ranges, of which no two touch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ByteRanges {
    /// The end of each range, by its start.
    ends: BTreeMap<u64, u64>,
    bytes: u64,
}

impl ByteRanges {
    /// The number of ranges.
    pub fn count(&self) -> usize {
        self.ends.len()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Range<u64>> {
        self.ends.iter().map(|(start, end)| *start..*end)
    }

    /// Whether the set has every byte of `range`.
    pub fn contains(&self, range: &Range<u64>) -> bool {
        range.is_empty() || self.ends.range(..=range.start).next_back().is_some_and(|(_, end)| *end >= range.end)
    }

    /// Adds the bytes of `range`.
    pub fn insert(&mut self, mut range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        while let Some((&start, &end)) = self.ends.range(..=range.end).next_back()
            && end >= range.start
        {
            self.ends.remove(&start);
            self.bytes -= end - start;
            range = start.min(range.start)..end.max(range.end);
        }
        self.ends.insert(range.start, range.end);
        self.bytes += range.end - range.start;
    }

    pub(crate) fn remove(&mut self, range: &Range<u64>) {
        while let Some((&start, &end)) = self.ends.range(..range.end).next_back()
            && end > range.start
            && !range.is_empty()
        {
            self.ends.remove(&start);
            self.bytes -= end - start;
            self.insert(start..range.start);
            self.insert(range.end..end);
        }
    }

    /// The stretches of `range` that the set lacks, in order.
    pub(crate) fn gaps(&self, range: &Range<u64>) -> Vec<Range<u64>> {
        let mut gaps = Vec::new();
        let mut rest = range.clone();
        for (start, end) in self.ends.range(..range.end).rev().take_while(|(_, end)| **end > range.start) {
            gaps.push(*end..rest.end);
            rest.end = *start;
        }
        gaps.push(rest);
        gaps.into_iter().rev().filter(|gap| !gap.is_empty()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_ranges_behave_like_a_set_of_bytes(steps in prop::collection::vec((any::<bool>(), 0..40_u64, 0..12_u64), 0..30)) {
            let (mut ranges, mut model) = (ByteRanges::default(), BTreeSet::new());
            for (inserts, start, length) in steps {
                let range = start..start + length;
                let lacking: Vec<_> = range.clone().filter(|byte| !model.contains(byte)).collect();
                prop_assert_eq!(ranges.contains(&range), lacking.is_empty());
                prop_assert_eq!(ranges.gaps(&range).into_iter().flatten().collect::<Vec<_>>(), lacking);
                if inserts {
                    model.extend(range.clone());
                    ranges.insert(range);
                } else {
                    model.retain(|byte| !range.contains(byte));
                    ranges.remove(&range);
                }
                prop_assert!(ranges.iter().flatten().eq(model.iter().copied()));
                prop_assert_eq!(ranges.bytes(), model.len() as u64);
            }
        }
    }
}
