//! Tests of mounts and Placements that name a version.

use fluvial_kinds::kinds::data::dataset::history::Cause;
use fluvial_kinds::kinds::data::datasetmount::DatasetMountStatus;

use super::*;
use crate::copies::versions::Found;
use crate::protocol::desired::CacheWork;

impl World {
    /// Returns a test world with the cluster `a` and a dataset whose first version has the tag `best`.
    fn tagged() -> Self {
        let mut world = Self::new("s3://bucket/data", &["a"]);
        world.dataset.status = Some(DatasetStatus { observed_generation: 1, ..DatasetStatus::default() });
        world.move_on("1");
        world
    }

    /// Adds a version whose root hash is `digit` repeated, as if the source had changed, and moves the tag `best` to
    /// it.
    pub(super) fn move_on(&mut self, digit: &str) {
        let manifest =
            Version { root: digit.repeat(64), totals: Totals { files: 1, directories: 0, bytes: 1 }, digested: false };
        let status = self.dataset.status.as_mut().unwrap();
        versions::make_current(
            status,
            &Found { manifest: &manifest, listed_as: None, cause: Cause::Scan, time: self.now },
        );
        status.scanned_root = Some(manifest.root);
        for version in &mut status.versions {
            version.tags = (version.number == status.version).then(|| "best".to_owned()).into_iter().collect();
        }
    }

    fn pin(&mut self, reference: &str) -> DatasetMountStatus {
        self.mount(reference, "a", &format!("/{reference}"));
        reference.clone_into(&mut self.mounts.last_mut().unwrap().spec.version);
        self.plan().mounts[reference].clone()
    }

    /// Reconciles once, stores the new statuses of the dataset and its mounts, and returns the cache assignment, if
    /// any.
    fn settle_cache(&mut self) -> Option<CacheWork> {
        let mut next = self.plan();
        self.dataset.status = Some(next.status);
        for mount in &mut self.mounts {
            mount.status = next.mounts.remove(&mount.metadata.name);
        }
        next.assignments
            .into_iter()
            .find_map(|(_, work)| if let Work::Cache(work) = work.0 { Some(work) } else { None })
    }

    fn in_use(&self) -> Vec<bool> {
        self.plan().status.versions.iter().map(|version| version.in_use).collect()
    }
}

// Promise: mounts/pinned
#[test]
fn a_pin_leaves_the_cache_alone_until_the_dataset_moves_on() {
    let mut world = World::tagged();
    world.place_in(&["a"]);
    let before = world.settle_cache();
    assert_eq!(world.pin("best").version, Some(1));
    assert_eq!(world.settle_cache(), before);

    world.move_on("2");
    let work = world.settle_cache().unwrap();
    let [pinned] = &work.versions[..] else { panic!("{work:?}") };
    assert!(pinned.number == 1 && pinned.on_demand && pinned.sources_may_change && pinned.sources == work.sources);
    assert_eq!(world.in_use(), [true, false]);
    world.mounts.clear();
    assert_eq!(world.in_use(), [false, false]);
}

// Promise: clusters/placed-version
#[test]
fn a_placement_keeps_its_version_when_the_tag_moves() {
    let mut world = World::tagged();
    world.place_in(&["a"]);
    world.placements[0].0.spec.version = "best".into();
    world.settle_cache();
    world.move_on("2");
    let work = world.settle_cache().unwrap();
    assert!(work.only_pinned && !work.on_demand && work.root == "1".repeat(64), "{work:?}");
    assert_eq!(work.version("best").unwrap().number, 1);
}

// A version that is unknown or gone shows as `Failed` in the CacheLocation's `status.versions`.
// Promise: clusters/placed-version
#[test]
fn a_cache_gives_the_reason_why_a_placement_has_no_version() {
    for (version, reason) in [("3", "NoSuchVersion"), ("1", "VersionGone")] {
        let mut world = World::tagged();
        world.move_on("2");
        world.place_in(&["a"]);
        world.placements[0].0.spec.version = version.into();
        let cache = world.plan().cache_locations.remove(0).status.unwrap();
        let [refused] = &cache.versions[..] else { panic!("{cache:?}") };
        assert_eq!((refused.phase.as_str(), refused.reason.as_str()), ("Failed", reason));
    }
}

#[test]
fn caches_and_pins_of_a_copy_fall_back_on_the_source() {
    let mut world = World::tagged();
    let spec = StorageSpec { uri: "s3://copies".into(), cluster: "a".into(), ..StorageSpec::default() };
    let storage = Storage::new("", "st", spec);
    let copy =
        DatasetCopy::new(&storage, &fluvial_kinds::uri::Uri::parse("s3://copies/d").unwrap(), "op", false, world.now);
    world.dataset.status.as_mut().unwrap().homes.push(DatasetCopy {
        root: "1".repeat(64),
        state: CopyState::Ready,
        ..copy
    });
    world.storages.insert("st".into(), storage);
    world.place_in(&["a"]);
    world.pin("best");
    let current = world.settle_cache().unwrap();
    let [source] = &current.fallbacks[..] else { panic!("{current:?}") };
    assert_eq!(current.sources[0].uri.to_string(), "s3://copies/d");
    assert!(source.may_change && source.sources[0].uri.to_string() == "s3://bucket/data");

    world.move_on("2");
    let work = world.settle_cache().unwrap();
    assert!(work.fallbacks.is_empty(), "the copy has the earlier version");
    assert_eq!((&work.versions[0].sources, &work.versions[0].fallbacks), (&current.sources, &current.fallbacks));
}

#[test]
fn a_refused_mount_stays_refused() {
    let mut world = World::tagged();
    assert!(world.pin("2").message.starts_with("NoSuchVersion"));
    assert_eq!(world.settle_cache(), None);
    world.move_on("2");
    assert!(world.pin("1").message.starts_with("VersionGone"));
    assert_eq!(world.settle_cache(), None);
    assert_eq!(world.in_use(), [false, false]);
}
