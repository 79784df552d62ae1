//! Tests how a migration's route is priced, and which copy it reads from.

// A plan prices each leg of the route: from the source to the agent, through a relay if there is one, and on to the
// target. It also counts what is read back from the target. A leg within one cluster is free. So is one within a
// region, unless a priced Link covers its two clusters.
//
// A sync can have several targets. Each target gets its own DataMigrate, and fails alone. If a store that is down
// delays the others, cancel its DataMigrate.
//
// The cost of archived objects is unknown until you set `pricePerGbRestored` or `pricePerThousandRestores`, and classes
// with a retrieval fee, such as `STANDARD_IA`, need the former.

use fluvial_kinds::kinds::data::dataset::scanned;
use fluvial_kinds::kinds::fleet::cluster::CLOUD_LABEL;
use fluvial_kinds::kinds::operations::datamigrate::{MigratePlan, MigrateVerify};
use serde_json::{Value, json};

use super::*;

/// Returns a test world with a 1 GB dataset in a bucket in `source_cloud`, scanned by cluster `a`. Cluster `a` is in
/// AWS; cluster `b` and the Storage `st` are in GCP.
pub(super) fn clouds(source_cloud: &str) -> World {
    let mut world = world();
    for (cluster, cloud, price) in [("a", "aws", 0.09), ("b", "gcp", 0.12)] {
        world.clusters.get_mut(cluster).unwrap().metadata.labels.insert(CLOUD_LABEL.into(), cloud.into());
        world.link(cloud, json!({ "from": format!("cloud:{cloud}"), "to": "*", "egressPricePerGB": price }));
    }
    let source = &mut world.dataset.spec.mounts[0];
    source.mount_point = "s3://source/d".into();
    source.cloud = source_cloud.into();
    source.options.insert("endpoint".into(), "http://store".into());
    let known = world.dataset.status.as_mut().unwrap();
    known.total_bytes = 1_000_000_000;
    known.conditions = serde_json::from_value(json!([{ "type": scanned::CONDITION, "status": "True" }])).unwrap();
    world.storage("st", json!({ "uri": "gs://bucket/x", "cluster": "b" }));
    world
}

impl World {
    fn link(&mut self, name: &str, spec: Value) {
        self.links.insert(name.into(), Link::new("", name, serde_json::from_value(spec).unwrap()));
    }

    pub(super) fn storage(&mut self, name: &str, spec: Value) {
        self.storages.insert(name.into(), Storage::new("", name, serde_json::from_value(spec).unwrap()));
    }

    fn plan(&self) -> MigratePlan {
        step(&self.inputs(None, None)).status.plan.unwrap()
    }

    fn legs(&self) -> Vec<String> {
        self.plan()
            .legs
            .iter()
            .map(|leg| format!("{} {} {} {:?}", leg.kind.as_str(), leg.from, leg.to, leg.cost))
            .collect()
    }
}

// A Link's `from` and `to` each name a cluster, `cloud:NAME`, `cloud:NAME/REGION` or `*`, and several Links can match
// one leg of a route. A cluster's name also covers the stores at its site.
#[test]
fn a_bucket_is_priced_by_where_it_is_and_not_by_who_lists_it() {
    assert_eq!(clouds("aws").legs(), ["read cloud:aws b Some(0.09)", "write b b Some(0.0)"]);
    assert_eq!(clouds("gcp").plan().cost, Some(0.0));
    let mut world = clouds("gcp");
    world.storage("st", json!({ "uri": "s3://bucket/x", "cluster": "a" }));
    assert_eq!((world.plan().route.as_str(), world.plan().cost), ("pull", Some(0.12)));
    // A Link that names a cluster also applies to buckets in that cluster's cloud and region.
    world.link("night", json!({ "from": "b", "to": "a", "windows": [{ "start": "02:00", "end": "03:00" }] }));
    assert!(world.decided().status.operation.message.contains("link night carries nothing"));
}

// Promise: limits/budget
#[test]
fn an_unknown_cost_passes_no_limit() {
    let mut world = clouds("");
    world.link("rest", json!({ "from": "*", "to": "*", "egressPricePerGB": 0 }));
    assert!(matches!(world.decided().charge, Some(Err(_))));
    world.operation.spec.max_cost = Some(1e6);
    let refusal = |world: &World| world.decided().status.operation.message;
    assert!(refusal(&world).contains("nothing says where s3://source/d is"), "{}", refusal(&world));
    world.storage("around", json!({ "uri": "s3://source", "cluster": "a", "options": { "endpoint": "http://other" } }));
    assert_eq!(world.plan().cost, None);
    world.storage("around", json!({ "uri": "s3://source", "cluster": "a", "options": { "endpoint": "http://store" } }));
    assert_eq!(world.decided().charge, Some(Ok(0.09)));
    world.links.clear();
    assert!(refusal(&world).contains("no Link from a to b has a price"), "{}", refusal(&world));
}

#[test]
fn a_laptop_between_two_clouds_pays_for_every_leg() {
    let mut world = clouds("aws");
    world.clusters.remove("b");
    world.clusters.get_mut("a").unwrap().metadata.labels.clear();
    world.storage("st", json!({ "uri": "gs://bucket/x", "cluster": "a" }));
    world.link("up", json!({ "from": "a", "to": "*", "egressPricePerGB": 0 }));
    world.link("line", json!({ "from": "*", "to": "*", "bandwidthBytesPerSecond": 1_000_000 }));
    world.operation.spec.verify = MigrateVerify::ReadBack;
    assert_eq!(
        world.legs(),
        ["read cloud:aws a Some(0.09)", "write a cloud:gcp Some(0.0)", "read-back cloud:gcp a Some(0.12)"]
    );
    assert_eq!(world.plan().seconds, Some(3000.0));
    world.operation.spec.verify = MigrateVerify::Checksum;
    assert_eq!(world.plan().cost, Some(0.09));
    world.storage("st", json!({ "uri": "sftp://host/x", "cluster": "a", "cloud": "gcp" }));
    assert_eq!(world.plan().cost, Some(0.21), "it has no checksums");
}

// A Link's `from` and `to` each name a cluster, `cloud:NAME`, `cloud:NAME/REGION` or `*`, and several Links can match
// one leg of a route.
// Promise: limits/estimate
#[test]
fn an_agent_inside_the_cloud_copies_between_its_regions_at_their_price() {
    let mut world = clouds("gcp");
    world.storage("st", json!({ "uri": "gs://bucket/x", "cluster": "a", "region": "asia-east1" }));
    world.link("inside", json!({ "from": "cloud:gcp", "to": "cloud:gcp/asia-east1", "egressPricePerGB": 0.02 }));
    assert_eq!(world.legs(), ["read cloud:gcp b Some(0.0)", "write b cloud:gcp/asia-east1 Some(0.02)"]);
}

#[test]
fn the_copy_in_the_own_cluster_is_read_and_otherwise_the_cheapest() {
    let mut world = clouds("aws");
    world.clusters.insert("c".into(), world.clusters["a"].clone());
    world.clusters.get_mut("c").unwrap().metadata.labels.insert(CLOUD_LABEL.into(), "azure".into());
    world.storage("st", json!({ "uri": "azblob://second", "cluster": "c" }));
    world.operation.status = serde_json::from_value(json!({ "scan": { "answeredTime": NOW } })).unwrap();
    for (name, uri, cluster, expected) in [
        ("gcs", "gs://bucket", "b", "s3://source/d"),
        ("disk", "file:///loses-attributes", "c", "s3://source/d"),
        ("first", "azblob://first", "c", "azblob://first/d"),
    ] {
        world.storage(name, json!({ "uri": uri, "cluster": cluster }));
        let copy = DatasetCopy { uri: format!("{uri}/d"), cluster: cluster.into(), ..stored_copy(name, "listed") };
        world.dataset.status.as_mut().unwrap().homes.push(copy);
        assert_eq!(world.plan().from_uri, expected);
    }
}

#[test]
fn a_second_operation_waits_only_for_a_copy_that_will_be_cheaper() {
    let mut world = clouds("aws");
    let mut peer = world.operation.clone();
    peer.metadata.uid = "peer".into();
    peer.spec.to.storage.as_mut().unwrap().name = "other".into();
    let own = order::Peer { migration: &world.operation, is_running: false };
    assert_eq!(order::earlier(&world.operation, &[order::Peer { migration: &peer, is_running: true }, own]), None);
    for (uri, cluster, has_work, starts) in
        [("gs://other", "b", true, false), ("gs://other", "b", false, true), ("s3://other", "a", true, true)]
    {
        world.storage("other", json!({ "uri": uri, "cluster": cluster }));
        let peers = [order::Peer { migration: &peer, is_running: has_work }];
        assert_eq!(step(&Inputs { peers: &peers, ..world.inputs(None, None) }).assignment.is_some(), starts);
    }
}

#[test]
fn a_dry_run_takes_a_sample_only_if_the_way_has_a_price() {
    for (price, expected) in [(0.09, true), (0.0, false)] {
        let mut world = clouds("aws");
        world.link("aws", json!({ "from": "cloud:aws", "to": "*", "egressPricePerGB": price }));
        for cluster in world.clusters.values_mut() {
            let status = cluster.status.as_mut().unwrap();
            status.address = "agent:7462".into();
        }
        world.operation.spec.mode = MigrateMode::Sync;
        world.operation.spec.common.dry_run = true;
        assert_eq!(matches!(world.started().1.pass, Pass::Estimate { samples: true, .. }), expected, "{price}");
    }
}

// If the route has a price, a dry run reads a small sample, and suggests `--through` if it compresses.
// Promise: routes/through
#[test]
fn a_named_relay_reads_the_source_or_the_sync_says_why_it_cannot() {
    let through = |name: &str, owner: &str| {
        let mut world = clouds("aws");
        world.clusters.values_mut().for_each(|cluster| cluster.status.as_mut().unwrap().address = "agent:7462".into());
        world.storage("st", json!({ "uri": "gs://bucket/x", "cluster": owner, "cloud": "gcp" }));
        world.operation.spec.mode = MigrateMode::Sync;
        world.operation.spec.through = name.into();
        world
    };
    let status = |world: &World| step(&world.inputs(None, None)).status.operation;
    for owner in ["a", "b"] {
        let plan = through("a", owner).plan();
        assert_eq!((&*plan.route, &*plan.through, &*plan.executor, plan.cost), ("relay", "a", "b", Some(0.09)));
    }
    assert!(status(&through("c", "b")).message.ends_with("there is no cluster c"));

    let mut alone = through("a", "a");
    alone.clusters.remove("b");
    assert!(status(&alone).message.contains("a relay needs two clusters"));

    let mut away = through("a", "b");
    away.clusters.get_mut("a").unwrap().status.as_mut().unwrap().state = ClusterState::Unreachable;
    assert_eq!(status(&away).phase, OperationPhase::Pending);

    let mut folder = through("b", "a");
    folder.dataset.spec.mounts[0].mount_point = "file:///data".into();
    assert!(status(&folder).message.ends_with("b does not reach file:///data"));
}

// A source whose site is unknown gets the caps and windows of the cluster that lists it. Its price is known only if a
// Link from `*` is the most expensive of those that could apply.
#[test]
fn a_source_at_an_unknown_site_gets_the_links_of_the_cluster_that_lists_it() {
    let mut world = clouds("");
    world.link("thin", json!({ "from": "a", "to": "b", "bandwidthBytesPerSecond": 1_000_000 }));
    let plan = world.plan();
    assert!(!plan.legs[0].from.is_known(), "{:?}", world.legs());
    assert_eq!((plan.executor.as_str(), plan.seconds, plan.cost), ("b", Some(1000.0), None));
    world.link("dearest", json!({ "from": "*", "to": "*", "egressPricePerGB": 0.5 }));
    assert_eq!(world.plan().cost, Some(0.5));
    world.link("night", json!({ "from": "a", "to": "b", "windows": [{ "start": "02:00", "end": "03:00" }] }));
    assert!(world.decided().status.operation.message.contains("link night carries nothing"));
}
