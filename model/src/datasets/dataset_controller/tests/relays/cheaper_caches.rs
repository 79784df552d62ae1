//! Tests of caches that ask another cluster's cache before a store that costs more.

use fluvial_kinds::kinds::fleet::cluster::HubRelay;
use fluvial_kinds::kinds::fleet::link::LinkSpec;

use super::*;

impl World {
    /// A bucket in a cloud, which is placed in all `clusters`. The first has cached it.
    fn in_cloud(clusters: &[&str]) -> Self {
        let mut world = Self::apart("s3://bucket/d", clusters);
        world.dataset.spec.mounts[0].cloud = "aws".into();
        world.place_in(clusters);
        world.report_complete(clusters[0]);
        world
    }

    /// Like [`Self::in_cloud`], where the second cluster pays less for the first one's cache than for the bucket.
    fn with_cheap_neighbour(clusters: &[&str]) -> Self {
        let mut world = Self::in_cloud(clusters);
        world.set_price("cloud:aws", "*", 0.09);
        world.set_price(clusters[0], clusters[1], 0.02);
        world
    }

    fn set_price(&mut self, from: &str, to: &str, price: f64) {
        let spec =
            LinkSpec { from: from.into(), to: to.into(), egress_price_per_gb: Some(price), ..LinkSpec::default() };
        let name = format!("{from}-{to}");
        self.links.insert(name.clone(), Link::new("", &name, spec));
    }

    /// The cluster whose cache `reader` asks before the store.
    fn cheaper_cache_of(&self, reader: &str) -> Option<String> {
        self.cache_in(reader).unwrap().cheaper_cache.map(|relayed| relayed.relay.cluster)
    }
}

// A cache can read from another cluster's cache. The store is still asked for the metadata of large files that have no
// digest. Clusters that fetch a new version at the same time each read the store, and so do writable datasets.
// Promise: routes/cheaper-cache
#[test]
fn a_cache_is_asked_only_if_both_prices_are_known_and_its_own_is_lower() {
    for (store, cache, is_asked) in [
        (None, None, false),
        (Some(0.09), None, false),
        (None, Some(0.0), false),
        (Some(0.02), Some(0.02), false),
        (Some(0.02), Some(0.09), false),
        (Some(0.09), Some(0.02), true),
    ] {
        let mut world = World::in_cloud(&["a", "b"]);
        for (from, price) in [("cloud:aws", store), ("a", cache)] {
            if let Some(price) = price {
                world.set_price(from, "b", price);
            }
        }
        let ends = [world.cheaper_cache_of("b").is_some(), !world.served_by("a").is_empty()];
        assert_eq!(ends, [is_asked; 2], "{store:?} from the store, {cache:?} from the cache");
    }
}

#[test]
fn the_reader_keeps_the_store_and_its_assignment_whether_or_not_the_cache_answers() {
    let mut world = World::with_cheap_neighbour(&["a", "b"]);
    let cache = world.cache_in("b").unwrap();
    let [served] = &world.served_by("a")[..] else { panic!() };
    assert_eq!(served.operation, cache.cheaper_cache.as_ref().unwrap().operation);
    assert!(served.cache.as_ref().unwrap().only_cached && served.sources.is_empty(), "{served:?}");
    assert!(cache.relayed.is_none() && !cache.sources.is_empty(), "{cache:?}");
    let status = world.status_in("b");
    assert!(status.relay == "a" && status.route.starts_with("relay from the cache in cluster a"), "{status:?}");

    world.report_reach(&served.operation, Reach::Failed("refused".into()));
    let status = world.status_in("b");
    assert!(status.phase == "OnDemand" && status.route.ends_with("cluster a answers (refused)"), "{status:?}");
    assert_eq!(world.cache_in("b"), Some(cache));
}

#[test]
fn a_pinned_version_has_a_cheaper_cache_too() {
    let mut world = World::with_cheap_neighbour(&["a", "b"]);
    world.placements.clear();
    world.tag(1);
    world.place_tag("first");
    let cache = world.cache_in("b").unwrap();
    assert!(cache.versions[0].cheaper_cache.is_some(), "{cache:?}");
    assert_eq!(world.served_by("a").len(), 1);
}

#[test]
fn complete_caches_read_from_nobody_even_after_a_restart() {
    let mut world = World::with_cheap_neighbour(&["a", "b"]);
    world.set_price("b", "a", 0.02);
    assert_eq!(world.cheaper_cache_of("a"), None);
    world.report_complete("b");
    world.dataset.status = Some(world.plan().status);
    let complete = world.cache_in("b");
    assert_eq!([world.served_by("a"), world.served_by("b")], [[], []]);

    world.add_report("b", "cache", Report::Cache(CacheReport::default()));
    assert_eq!(world.cache_in("b"), complete);
}

#[test]
fn the_cheapest_cache_that_is_there_serves_and_an_equal_one_does_not_replace_it() {
    let mut world = World::with_cheap_neighbour(&["c", "b", "a"]);
    world.set_price("a", "b", 0.02);
    world.dataset.status = Some(world.plan().status);
    world.report_complete("a");
    assert_eq!(world.cheaper_cache_of("b").unwrap(), "c");
    world.set_price("a", "b", 0.01);
    assert_eq!(world.cheaper_cache_of("b").unwrap(), "a");
    world.agent("a").state = ClusterState::Unreachable;
    assert_eq!(world.cheaper_cache_of("b").unwrap(), "c");
    world.add_report("c", "cache", Report::Cache(CacheReport::default()));
    assert_eq!(world.cheaper_cache_of("b"), None);
}

#[test]
fn a_writable_dataset_is_read_from_its_store() {
    let mut world = World::with_cheap_neighbour(&["a", "b"]);
    world.dataset.spec.access_modes = vec!["ReadWriteMany".into()];
    let cache = world.cache_in("b").unwrap();
    assert!(cache.cheaper_cache.is_none() && !cache.write_targets.is_empty(), "{cache:?}");
}

#[test]
fn a_cheaper_cache_is_never_read_through_a_hub() {
    let mut world = World::with_cheap_neighbour(&["a", "b"]);
    for name in ["a", "b"] {
        world.agent(name).hub_relay = Some(HubRelay::default());
    }
    assert!(!world.cache_in("b").unwrap().cheaper_cache.unwrap().relay.through_hub);
    assert!(!world.served_by("a")[0].through_hub);
    for name in ["a", "b"] {
        world.agent(name).address.clear();
    }
    assert_eq!(world.cheaper_cache_of("b"), None);
}

#[test]
fn a_cache_outside_the_grants_is_not_asked() {
    for (owner, is_asked) in [("eu2", true), ("us", false)] {
        let mut world = World::with_cheap_neighbour(&[owner, "eu"]);
        world.registry.grants = grants().into();
        assert_eq!(world.cheaper_cache_of("eu").is_some(), is_asked, "{owner}");
    }
}
