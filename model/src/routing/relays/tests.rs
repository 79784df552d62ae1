//! Tests of the paths between two agents.

use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::fleet::cluster::{ClusterSpec, HubRelay};
use fluvial_kinds::meta::ObjectMeta;
use serde_json::json;

use super::*;

const SERVICE: &str = "fluvial-member.fluvial-system.svc:7462";

/// Returns the clusters `a` and `b`, whose agents have the given `addresses`.
fn fleet(addresses: [&str; 2], hub_relay: Option<&HubRelay>) -> BTreeMap<String, Cluster> {
    let cluster = |(name, address): (&str, &str)| {
        let mut cluster = Cluster::new("", name, ClusterSpec::default());
        cluster.status = Some(ClusterStatus {
            address: address.to_owned(),
            hub_relay: hub_relay.cloned(),
            ..ClusterStatus::default()
        });
        (name.to_owned(), cluster)
    };
    ["a", "b"].into_iter().zip(addresses).map(cluster).collect()
}

fn status<'a>(clusters: &'a mut BTreeMap<String, Cluster>, name: &str) -> &'a mut ClusterStatus {
    clusters.get_mut(name).unwrap().status.as_mut().unwrap()
}

fn path(clusters: &BTreeMap<String, Cluster>) -> Result<Path, String> {
    between("a", "b", clusters, Scope::of(&Grants::default(), &ObjectMeta::default()))
}

#[test]
fn a_hub_connects_agents_that_have_no_address_for_each_other() {
    let hub = HubRelay { bytes_per_second: Some(100 << 20), ..HubRelay::default() };
    for (addresses, hub, expected) in [
        (["", ""], Some(&hub), "through a hub, at up to 100"),
        ([SERVICE, SERVICE], Some(&hub), "through a hub, at up to 100"),
        ([SERVICE, ""], Some(&hub), "through a hub, at up to 100"),
        (["a.example:1", SERVICE], Some(&hub), "directly, at a.example:1"),
        ([SERVICE, "b.example:1"], Some(&hub), "directly, at b.example:1"),
        ([SERVICE, ""], None, "directly, at fluvial-member"),
        ([SERVICE, SERVICE], None, "neither listens for other clusters, and the hubs relay nothing"),
    ] {
        let text = path(&fleet(addresses, hub)).map_or_else(|why| why, |path| path.describe());
        assert!(text.starts_with(expected), "{addresses:?}: {text}");
    }
    let mut clusters = fleet([SERVICE, SERVICE], Some(&hub));
    status(&mut clusters, "a").public_address = "a.example:1".to_owned();
    assert_eq!(path(&clusters).unwrap().describe(), "directly, at a.example:1");
}

#[test]
fn a_failed_direct_connection_changes_the_description_but_restarts_no_work() {
    let mut clusters = fleet(["a.example:1", ""], Some(&HubRelay::default()));
    let before = path(&clusters).unwrap();
    status(&mut clusters, "b").unreachable_peers.insert("a".to_owned(), "timed out".to_owned());
    let after = path(&clusters).unwrap();
    assert!(after.describe().starts_with("through a hub, since no direct connection succeeded (timed out)"));
    assert_eq!(after.relay(), before.relay());
}

// Promise: routes/residency
#[test]
fn files_pass_only_through_hubs_in_a_granted_place() {
    let region = |name: &str| BTreeMap::from_iter((!name.is_empty()).then(|| ("region".to_owned(), name.to_owned())));
    let by_name = json!({ "clusters": ["a", "b"] });
    let in_europe = json!({ "clusterSelector": { "matchLabels": { "region": "eu" } } });
    let expression = json!({ "key": "region", "operator": "NotIn", "values": ["us"] });
    let outside_us = json!({ "clusterSelector": { "matchExpressions": [expression] } });
    // For each grant: whether files may pass through the hubs when the hubs' region is unknown, `eu` and `us`.
    for (mut grant, expected) in [
        (json!({ "clusters": ["*"] }), [true, true, true]),
        (by_name, [true, true, false]),
        (in_europe, [false, true, false]),
        (outside_us, [false, true, false]),
    ] {
        grant["namespaces"] = json!(["team"]);
        let grants = Grants {
            is_seeded: true,
            specs: [("team".to_owned(), serde_json::from_value(grant.clone()).unwrap())].into(),
            clusters: [("a", "eu"), ("b", "eu"), ("c", "us")].map(|(name, at)| (name.to_owned(), region(at))).into(),
            ..Grants::default()
        };
        let object = ObjectMeta { namespace: "team".to_owned(), ..ObjectMeta::default() };
        let allowed = ["", "eu", "us"].map(|at| {
            let clusters = fleet(["a.example:1", ""], Some(&HubRelay { labels: region(at), ..HubRelay::default() }));
            between("a", "b", &clusters, Scope::of(&grants, &object)).unwrap().through_hub
        });
        assert_eq!(allowed, expected, "{grant}");
    }
}

// A store whose endpoint is the name of a Kubernetes Service (`*.svc`) is always left to its own cluster.
#[test]
fn names_of_services_are_recognised() {
    for name in [SERVICE, "http://minio.data.svc", "https://Minio.data.SVC.cluster.local.:9000/path"] {
        assert!(is_service_name(name), "{name}");
    }
    for name in ["", "svc:1", "https://s3.svc.example.com", "[fd00::1]:7462", "http://host/a.svc"] {
        assert!(!is_service_name(name), "{name}");
    }
}
