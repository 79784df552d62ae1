//! Tests of which caches are told that their route has a price.

use fluvial_kinds::kinds::fleet::link::LinkSpec;

use super::*;

fn placed_in_two_clusters() -> World {
    let mut world = World::new("s3://bucket/data", &["a", "b"]);
    world.scanned();
    world.place_in(&["a", "b"]);
    world
}

fn priced_clusters(world: &World) -> Vec<String> {
    let assignments = world.plan().assignments.into_iter();
    let priced = assignments.filter(|(_, work)| matches!(&work.0, Work::Cache(cache) if cache.is_priced));
    priced.map(|(cluster, _)| cluster).collect()
}

#[test]
fn only_the_cache_behind_a_link_with_a_price_is_priced() {
    let mut world = placed_in_two_clusters();
    assert!(priced_clusters(&world).is_empty());
    for (to, price) in [("a", 0.0), ("b", 0.09)] {
        let spec =
            LinkSpec { from: "*".into(), to: to.into(), egress_price_per_gb: Some(price), ..LinkSpec::default() };
        world.links.insert(to.into(), Link::new("", to, spec));
    }
    assert_eq!(priced_clusters(&world), ["b"]);
}

#[test]
fn a_price_for_reads_makes_every_cache_of_the_store_priced() {
    let mut world = placed_in_two_clusters();
    let spec =
        StorageSpec { uri: "s3://other".into(), price_per_thousand_reads: Some(0.0004), ..StorageSpec::default() };
    world.storages.insert("other".into(), Storage::new("", "other", spec));
    assert_eq!(priced_clusters(&world), ["a", "b"]);
}
