//! Tests of the choice of sources and routes.

use std::collections::BTreeSet;

use fluvial_kinds::kinds::data::storage::StorageSpec;
use fluvial_kinds::kinds::fleet::cluster::{ClusterSpec, ClusterStatus};
use fluvial_kinds::kinds::parts::source::SecretKeySelector;

use super::*;
use crate::protocol::desired::Endpoint;

fn clusters(states: &[(&str, ClusterState)]) -> BTreeMap<String, Cluster> {
    states
        .iter()
        .map(|(name, state)| {
            let mut cluster = Cluster::new("", name, ClusterSpec::default());
            cluster.status = Some(ClusterStatus { state: *state, ..ClusterStatus::default() });
            ((*name).to_owned(), cluster)
        })
        .collect()
}

fn storage(cluster: &str, uri: &str) -> Storage {
    Storage::new("", "st", StorageSpec { uri: uri.to_owned(), cluster: cluster.to_owned(), ..StorageSpec::default() })
}

fn choose(sources: &[Source], target: &Storage, clusters: &BTreeMap<String, Cluster>) -> Result<Route, NoRoute> {
    super::choose(sources, target, clusters, Scope::of(&Default::default(), &Default::default()))
}

fn source(cluster: &str, uri: &str) -> Source {
    let endpoint = Endpoint {
        path: String::new(),
        uri: Uri::parse(uri).unwrap(),
        options: BTreeMap::new(),
        secrets: BTreeMap::new(),
        filter: Default::default(),
        identity: None,
        is_folder_copy: false,
        keeps_links: false,
        folder_access: Default::default(),
        version: None,
    };
    Source {
        endpoints: vec![endpoint],
        cluster: Some(cluster.to_owned()),
        root: None,
        maybe_shared: false,
        is_mirror: false,
        has_outage: false,
        what: "mounts".to_owned(),
    }
}

#[test]
fn the_agent_that_reaches_both_ends_moves_the_bytes() {
    let ready = clusters(&[("a", ClusterState::Ready), ("b", ClusterState::Ready)]);
    for (from, to, expected) in [
        ("file:///src", "s3://bucket/x", ("push", "a")),
        ("s3://source/x", "file:///dst", ("pull", "b")),
        ("s3://source/x", "s3://bucket/x", ("pull", "b")),
    ] {
        let route = choose(&[source("a", from)], &storage("b", to), &ready).unwrap();
        assert_eq!((route.name, route.executor.as_str()), expected, "{from} -> {to}");
    }
    let local = choose(&[source("b", "file:///src")], &storage("b", "file:///dst"), &ready).unwrap();
    assert_eq!((local.name, local.executor.as_str()), ("local", "b"));
}

#[test]
fn server_side_copy_needs_the_same_store_and_credentials() {
    let copy = Source { root: Some("r".to_owned()), ..source("a", "s3://one/x") };
    let endpoint = |uri: &str| source("b", uri).endpoints.remove(0);
    let target = endpoint("s3://two/y");
    assert_eq!(server_side(&copy, &target), Some(true), "buckets may differ");
    assert_eq!(server_side(&copy, &endpoint("file:///y")), None);
    for key in ["endpoint", "region"] {
        let mut other = target.clone();
        other.options.insert(key.to_owned(), "elsewhere".to_owned());
        assert_eq!(server_side(&copy, &other), None, "{key}");
    }
    let mut other = target;
    let key = SecretKeySelector { namespace: "n".into(), name: "other".into(), key: "k".into(), ..Default::default() };
    other.secrets.insert("access_key_id".to_owned(), key);
    assert_eq!(server_side(&copy, &other), Some(false));
}

#[test]
fn two_machines_that_share_nothing_have_no_route_and_the_reasons_say_so() {
    let ready = clusters(&[("a", ClusterState::Ready), ("b", ClusterState::Ready)]);
    let refused = choose(&[source("a", "file:///src")], &storage("b", "file:///dst"), &ready).unwrap_err();
    assert!(!refused.may_change);
    assert_eq!(refused.reasons.len(), 3);
    assert!(refused.reasons[2].contains("relay from mounts by b through a: neither listens"));
}

#[test]
fn unreachable_source_is_relayed_if_either_agent_listens() {
    let mut ready = clusters(&[("a", ClusterState::Ready), ("b", ClusterState::Ready)]);
    let listens = |cluster: &str, address: &str, clusters: &mut BTreeMap<String, Cluster>| {
        address.clone_into(&mut clusters.get_mut(cluster).unwrap().status.as_mut().unwrap().address);
    };
    listens("a", "10.0.0.1:7500", &mut ready);
    ready.get_mut("a").unwrap().status.as_mut().unwrap().machine = "m1".to_owned();
    let local = source("a", "file:///src");
    let route = choose(std::slice::from_ref(&local), &storage("b", "file:///dst"), &ready).unwrap();
    assert_eq!((route.name, route.executor.as_str(), route.reasons.len()), ("relay", "b", 3));
    assert_eq!(
        route.relay,
        Some(Relay { cluster: "a".to_owned(), address: "10.0.0.1:7500".to_owned(), ..Relay::default() })
    );
    assert_eq!(route.reasons[0], "chosen: relay from mounts by b through a");
    let mut behind = clusters(&[("a", ClusterState::Ready), ("b", ClusterState::Ready)]);
    listens("b", "10.0.0.2:7500", &mut behind);
    let route = choose(std::slice::from_ref(&local), &storage("b", "file:///dst"), &behind).unwrap();
    assert_eq!((route.name, route.executor.as_str()), ("relay", "b"), "the reader is the same, whichever side dials");
    assert_eq!(route.relay, Some(Relay { cluster: "a".to_owned(), ..Relay::default() }));
    assert_eq!(route.reasons[0], "chosen: relay from mounts by b through a, which dials it");
    let direct = choose(&[source("a", "file:///src")], &storage("b", "s3://bucket/x"), &ready).unwrap();
    assert_eq!((direct.name, direct.relay), ("push", None), "an agent that reaches both ends needs no relay");

    // For possibly shared files, a relay is preferred unless both agents are known to see the same mounts.
    let shared = Source { maybe_shared: true, ..local };
    let choose = |ready: &_| choose(std::slice::from_ref(&shared), &storage("b", "file:///dst"), ready).unwrap().name;
    assert_eq!(choose(&ready), "relay");
    ready.get_mut("b").unwrap().status.as_mut().unwrap().machine = "m1".to_owned();
    assert_eq!(choose(&ready), "pull");
}

#[test]
fn files_outside_any_storage_may_be_shared_with_the_target() {
    let states = [("a", ClusterState::Ready), ("b", ClusterState::Ready)];
    let shared = Source { maybe_shared: true, ..source("a", "file:///nfs/x") };
    let route = choose(std::slice::from_ref(&shared), &storage("b", "file:///dst"), &clusters(&states)).unwrap();
    assert_eq!((route.name, route.executor.as_str(), route.reasons.len()), ("pull", "b", 4));
    assert_eq!(nearest(std::slice::from_ref(&shared), "b"), Some(&shared));
    let object = choose(std::slice::from_ref(&shared), &storage("b", "s3://bucket/x"), &clusters(&states)).unwrap();
    assert_eq!((object.name, object.executor.as_str()), ("push", "a"), "routes known to work come first");

    let away = clusters(&[("a", ClusterState::Ready), ("b", ClusterState::Unreachable)]);
    assert!(choose(&[shared], &storage("b", "file:///dst"), &away).is_err());
}

#[test]
fn a_storage_claims_the_files_below_it_for_its_cluster() {
    let endpoints = source("a", "file:///data/set").endpoints;
    let storages = |uri: &str| BTreeMap::from([("st".to_owned(), storage("a", uri))]);
    assert_eq!(owners(&endpoints, &storages("file:///data")), BTreeSet::from(["a".to_owned()]));
    assert_eq!(owners(&endpoints, &storages("file:///dat")), BTreeSet::new());
}

#[test]
fn offline_agent_is_awaited_unless_another_can_do_the_transfer() {
    let target = storage("b", "s3://bucket/x");
    let away = clusters(&[("a", ClusterState::Ready), ("b", ClusterState::Unreachable)]);
    assert_eq!(choose(&[source("a", "s3://source/x")], &target, &away).unwrap().executor, "a");
    let both = clusters(&[("a", ClusterState::Unreachable), ("b", ClusterState::Unreachable)]);
    assert!(choose(&[source("a", "s3://source/x")], &target, &both).unwrap_err().may_change);
}

#[test]
fn a_transfer_that_waits_for_an_agent_of_another_protocol_says_what_to_upgrade() {
    let mut away = clusters(&[("a", ClusterState::Unreachable), ("b", ClusterState::Unreachable)]);
    let refusal = |clusters: &_| choose(&[source("a", "s3://source/x")], &storage("b", "s3://bucket/x"), clusters);
    assert_eq!(refusal(&away).unwrap_err().upgrade_advice, None);
    let status = away.get_mut("b").unwrap().status.as_mut().unwrap();
    (status.state, status.protocol) = (ClusterState::NeedsUpgrade, Some(1));
    let advice = refusal(&away).unwrap_err().upgrade_advice.unwrap();
    assert!(advice.contains("upgrade the agent of cluster \"b\""), "{advice}");
}

// If an agent gets no answer from a store of another cluster, the store is left to the agent of its own cluster. A pull
// thus becomes a push, and a push becomes a relay. The plan shows each error, and the next operation tries again.
// A store whose endpoint is the name of a Kubernetes Service (`*.svc`) is always left to its own cluster.
#[test]
fn a_private_store_is_left_to_the_agent_of_its_cluster() {
    let mut ready = clusters(&[("a", ClusterState::Ready), ("b", ClusterState::Ready)]);
    ready.get_mut("a").unwrap().status.as_mut().unwrap().address = "a.example:1".to_owned();
    for (source_is_private, target_is_private, expected) in
        [(false, false, "pull"), (false, true, "pull"), (true, false, "push"), (true, true, "relay")]
    {
        let mut from = [source("a", "s3://raw/x")];
        let mut to = storage("b", "s3://archive");
        let private = Ends { source: source_is_private, target: target_is_private };
        let probed = choose_around(private, &from, &to, &ready, Scope::of(&Default::default(), &Default::default()));
        assert_eq!(probed.unwrap().name, expected, "{private:?}");

        // An endpoint at a Kubernetes Service name counts as private without a probe. A probe from another cluster
        // could wrongly succeed against that cluster's own Service of the same name.
        let service = || ("endpoint".to_owned(), "http://minio.store.svc:9000".to_owned());
        from[0].endpoints[0].options.extend(private.source.then(service));
        to.spec.options.extend(private.target.then(service));
        assert_eq!(choose(&from, &to, &ready).unwrap().name, expected, "{private:?}");
    }
}
