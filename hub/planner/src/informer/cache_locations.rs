//! The stored CacheLocations, each reduced to a fingerprint and a phase. The planner mostly needs to know only whether
//! a location is up to date and filled.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Bound;

use fluvial_base::cache::CachePhase;
use fluvial_base::store::Revision;
use fluvial_kinds::kinds::fleet::cachelocation::{CacheLocation, CacheLocationStatus};

use super::names::DatasetName;

/// A stored location.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Located {
    pub(crate) revision: Revision,
    /// The cache's phase. `None` if it covers only some paths of the dataset, or if a problem keeps pods from mounting
    /// it.
    pub(crate) whole_phase: Option<CachePhase>,
    fingerprint: u64,
}

/// All locations, keyed by `NAMESPACE/DATASET.CLUSTER`. Dataset names contain no dots.
#[derive(Debug, Default)]
pub(crate) struct Locations {
    known: BTreeMap<Box<str>, Located>,
    /// The keys of the locations in which any version has failed.
    failed: BTreeSet<Box<str>>,
    fingerprints: RandomState,
}

impl Locations {
    /// Records a location's fingerprint and phase, and whether any of its versions has failed.
    pub(crate) fn put(&mut self, location: &CacheLocation, revision: Revision) {
        let key = format!("{}/{}", location.metadata.namespace, location.metadata.name);
        let fingerprint = self.fingerprint(location.status.as_ref());
        let whole_dataset_status =
            location.status.as_ref().filter(|status| status.covers(&[]) && status.claim_problems.is_empty());
        let whole_phase = whole_dataset_status.and_then(|status| CachePhase::parse(&status.phase));
        let mut phases = location
            .status
            .iter()
            .flat_map(|status| status.versions.iter().map(|version| &version.phase).chain([&status.phase]));
        if phases.any(|phase| phase == CachePhase::Failed.as_str()) {
            self.failed.insert(key.as_str().into());
        } else {
            self.failed.remove(key.as_str());
        }
        self.known.insert(key.into(), Located { revision, whole_phase, fingerprint });
    }

    /// Removes a location and returns its dataset.
    pub(super) fn remove(&mut self, key: &str) -> Option<DatasetName> {
        self.known.remove(key)?;
        self.failed.remove(key);
        Some(dataset(key).into())
    }

    pub(crate) fn get(&self, dataset: &DatasetName, cluster: &str) -> Option<&Located> {
        self.known.get(&*[dataset.as_str(), ".", cluster].concat())
    }

    /// Iterates over a dataset's CacheLocations, each with its object name `DATASET.CLUSTER`.
    pub(crate) fn of(&self, dataset: &DatasetName) -> impl Iterator<Item = (&str, &Located)> {
        let start = format!("{dataset}.");
        let name_offset = dataset.namespace().len() + 1;
        let entries = self.known.range::<str, _>((Bound::Included(&*start), Bound::Unbounded));
        entries
            .take_while(move |(key, _)| key.starts_with(&start))
            .map(move |(key, located)| (&key[name_offset..], located))
    }

    /// The datasets that have locations; may contain duplicates.
    pub(super) fn datasets(&self) -> impl Iterator<Item = &str> {
        self.known.keys().map(|key| dataset(key))
    }

    /// The datasets that have a failed location.
    pub(super) fn failed_datasets(&self) -> BTreeSet<DatasetName> {
        self.failed.iter().map(|key| dataset(key).into()).collect()
    }

    /// Whether the stored status equals `status`, ignoring the report time.
    pub(crate) fn has_status(&self, located: &Located, status: Option<&CacheLocationStatus>) -> bool {
        located.fingerprint == self.fingerprint(status)
    }

    /// Whether two CacheLocations have the same status, ignoring the report time.
    pub(crate) fn have_same_status(&self, one: &CacheLocation, other: &CacheLocation) -> bool {
        self.fingerprint(one.status.as_ref()) == self.fingerprint(other.status.as_ref())
    }

    /// A hash of the status without its report time, by which a change is detected.
    fn fingerprint(&self, status: Option<&CacheLocationStatus>) -> u64 {
        // The cached fraction is left out, because it follows from the bytes and the phase.
        let reported = status.map(|s| {
            let counts = (s.cached_bytes, s.total_bytes, s.cached_files, s.total_files, s.opens);
            let texts = (&s.route, &s.relay, &s.message);
            let results = (&s.claim_problems, &s.verification);
            (&s.engine, &s.phase, &s.paths, counts, &s.nodes, &s.root, &s.versions, results, texts)
        });
        self.fingerprints.hash_one(reported)
    }
}

/// The `NAMESPACE/DATASET` part of a location's key.
fn dataset(key: &str) -> &str {
    key.split_once('.').map_or(key, |(dataset, _)| dataset)
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::fleet::cachelocation::CacheLocationSpec;
    use jiff::Timestamp;

    use super::*;

    fn location(name: &str, cached_bytes: u64) -> CacheLocation {
        let mut location = CacheLocation::new("ns", name, CacheLocationSpec::default());
        let reported_time = Some(Timestamp::UNIX_EPOCH);
        location.status = Some(CacheLocationStatus { cached_bytes, reported_time, ..CacheLocationStatus::default() });
        location
    }

    #[test]
    fn locations_are_indexed_by_dataset_and_ignore_report_time() {
        let mut locations = Locations::default();
        for name in ["d.a", "d.b", "d-2.a", "c.d"] {
            locations.put(&location(name, 1), Revision(7));
        }
        let names = |locations: &Locations, dataset: &str| {
            locations.of(&DatasetName::new("ns", dataset)).map(|(name, _)| name.to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(names(&locations, "d"), ["d.a", "d.b"]);
        let known = *locations.get(&DatasetName::new("ns", "d"), "a").unwrap();
        let status = |bytes, second| {
            let reported_time = Timestamp::from_second(second).ok();
            CacheLocationStatus { cached_bytes: bytes, reported_time, ..CacheLocationStatus::default() }
        };
        assert!(locations.has_status(&known, Some(&status(1, 60))));
        assert!(!locations.has_status(&known, Some(&status(2, 0))) && !locations.has_status(&known, None));
        assert_eq!(locations.remove("ns/d.a"), Some(DatasetName::new("ns", "d")));
        assert_eq!(names(&locations, "d"), ["d.b"]);
    }
}
