//! Remembers where the cache keeps small files, so that they are opened without asking the agent.
//!
//! The contents at a location never change, so nothing needs to be invalidated: opening an evicted file fails, and the
//! mount then asks the agent. Only the newest version's locations are kept.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use fluvial_base::manifest::hash::Digest;
use fluvial_engine::CachedFile;

/// How many files have their locations stored in one group. A group covers consecutive positions in the manifest's
/// pre-order.
const GROUP: u64 = 64;
/// The limit on stored groups: a million entries, in 36 MiB. Further files are opened through the agent.
const MAX_GROUPS: usize = 16 << 10;
/// How long to wait before asking the agent again about a file that was not cached.
const RETRY_SECONDS: u32 = 10;

#[derive(Clone, Copy)]
enum Slot {
    /// The location is unknown. The agent may be asked again at the time `due`, in seconds.
    Unknown {
        due: u32,
    },
    Cached {
        tier: u8,
        object: Digest,
    },
}

/// The locations of cached files, by version and pre-order index. Callers pass times as durations since any fixed
/// moment.
#[derive(Default)]
pub(crate) struct Locations {
    version: u32,
    tiers: Vec<PathBuf>,
    groups: HashMap<u64, Box<[Slot; GROUP as usize]>>,
}

impl Locations {
    /// The slot for the file at position `preorder` of a version's manifest. A newer version clears the table first.
    /// Returns `None` if the version is outdated or the table is full.
    fn slot(&mut self, version: u32, preorder: u64) -> Option<&mut Slot> {
        if version > self.version {
            *self = Self { version, ..Self::default() };
        }
        let group = preorder / GROUP;
        if version < self.version || (self.groups.len() >= MAX_GROUPS && !self.groups.contains_key(&group)) {
            return None;
        }
        let slots = self.groups.entry(group).or_insert_with(|| Box::new([Slot::Unknown { due: 0 }; GROUP as usize]));
        Some(&mut slots[(preorder % GROUP) as usize])
    }

    /// Where the cache keeps the file at position `preorder` of a version's manifest, if that is known.
    pub(crate) fn get(&mut self, version: u32, preorder: u64) -> Option<CachedFile> {
        let Slot::Cached { tier, object } = *self.slot(version, preorder)? else { return None };
        Some(CachedFile { tier: self.tiers[usize::from(tier)].clone(), object })
    }

    /// Whether the agent should be asked where a file is: its location is unknown, and the delay since the last
    /// question has passed.
    pub(crate) fn is_due(&mut self, version: u32, preorder: u64, now: Duration) -> bool {
        matches!(self.slot(version, preorder), Some(Slot::Unknown { due }) if u64::from(*due) <= now.as_secs())
    }

    /// Records a file's location in the cache. If `file` is `None`, records that the agent is not to be asked again for
    /// `RETRY_SECONDS`.
    pub(crate) fn set(&mut self, version: u32, preorder: u64, file: Option<CachedFile>, now: Duration) {
        // Check the slot first: switching to a newer version clears the list of tiers, which is extended below.
        if self.slot(version, preorder).is_none() {
            return;
        }
        let cached = file.and_then(|file| Some(Slot::Cached { tier: self.tier(file.tier)?, object: file.object }));
        let due = u32::try_from(now.as_secs()).unwrap_or(u32::MAX).saturating_add(RETRY_SECONDS);
        if let Some(slot) = self.slot(version, preorder) {
            *slot = cached.unwrap_or(Slot::Unknown { due });
        }
    }

    /// The index of a tier's directory, which is added to the list if it is new. `None` if the index does not fit in a
    /// byte.
    fn tier(&mut self, directory: PathBuf) -> Option<u8> {
        let index = self.tiers.iter().position(|known| *known == directory).unwrap_or_else(|| {
            self.tiers.push(directory);
            self.tiers.len() - 1
        });
        u8::try_from(index).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;

    fn file(tier: &str) -> CachedFile {
        CachedFile { tier: tier.into(), object: Digest::of(tier.as_bytes()) }
    }

    #[test]
    fn a_late_answer_about_an_older_version_is_ignored() {
        let mut locations = Locations::default();
        locations.set(1, 7, Some(file("/old")), START);
        locations.set(2, 8, Some(file("/new")), START);
        locations.set(1, 8, Some(file("/old")), START);
        assert_eq!([(1, 7), (2, 7), (1, 8)].map(|(version, at)| locations.get(version, at)), [None, None, None]);
        assert_eq!(locations.get(2, 8), Some(file("/new")));
    }

    #[test]
    fn missing_files_are_asked_about_again_later_while_there_is_room() {
        let mut locations = Locations::default();
        let later = Duration::from_secs(RETRY_SECONDS.into());
        for group in 0..=MAX_GROUPS as u64 {
            locations.set(1, group * GROUP, None, START);
        }
        assert!(!locations.is_due(1, 0, START) && locations.is_due(1, 0, later));
        assert!(!locations.is_due(1, MAX_GROUPS as u64 * GROUP, later));
    }
}
