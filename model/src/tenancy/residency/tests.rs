//! The namespace `default` is granted the region `eu`: the clusters `eu` and `eu2`, but neither `us` nor the unlabelled
//! `any`.

use std::collections::BTreeMap;

use fluvial_base::storage::folder_access::FolderAccess;
use fluvial_kinds::grants::{Grants, Need};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::meta::{ObjectMeta, TRUSTED};
use fluvial_kinds::resource::Resource as _;
use serde_json::{Value, from_value, json};

use super::*;
use crate::protocol::desired::{Endpoint, Work};
use crate::routing::route::{self, Source};

pub(crate) fn grants() -> Grants {
    let spec = json!({
        "namespaces": ["default"],
        "clusterSelector": { "matchLabels": { "region": "eu" } },
        "storages": ["two", "three"],
        "folders": [{ "cluster": "eu", "path": "/data" }],
    });
    let clusters = json!({ "any": {}, "eu": { "region": "eu" }, "eu2": { "region": "eu" }, "us": { "region": "us" } });
    Grants {
        is_seeded: true,
        specs: from_value(json!({ "europe": spec })).unwrap(),
        namespaces: from_value(json!({ "default": {}, "other": {} })).unwrap(),
        clusters: from_value(clusters).unwrap(),
        ..Grants::default()
    }
}

fn clusters() -> BTreeMap<String, Cluster> {
    let cluster = |name: String| {
        let object = json!({ "metadata": { "name": name }, "status": { "state": "Ready", "address": "host:1" } });
        (name, Cluster::from_value(&object).unwrap())
    };
    grants().clusters.into_keys().map(cluster).collect()
}

fn object(is_trusted: bool) -> ObjectMeta {
    from_value(json!({ "namespace": "default", "annotations": { TRUSTED: is_trusted.to_string() } })).unwrap()
}

fn dataset(cluster: &str, uri: &str) -> Dataset {
    let spec = json!({ "mounts": [{ "mountPoint": uri, "path": "/" }] });
    Dataset::from_value(&json!({ "metadata": object(false), "spec": spec, "status": { "sourceCluster": cluster } }))
        .unwrap()
}

fn sources(cluster: &str, uri: &str) -> Vec<Source> {
    let found = route::sources(&dataset(cluster, uri), &BTreeMap::new());
    found.into_iter().map(|source| Source { maybe_shared: false, ..source }).collect()
}

fn storage(cluster: &str, uri: &str) -> Storage {
    Storage::from_value(&json!({ "spec": { "cluster": cluster, "uri": uri } })).unwrap()
}

fn bucket(namespace: &str) -> Value {
    json!({ "uri": "s3://lake/x", "secrets": { "secret_access_key": { "namespace": namespace, "name": "s", "key": "k" } } })
}

fn pass(source: &Value, target: &Value) -> Work {
    let nearby_places = ["default", "other"].map(|namespace| json!({ "owner": "", "endpoint": bucket(namespace) }));
    let work = json!({
        "work": "migrate", "dataset": { "namespace": "default", "name": "d", "uid": "u" }, "operation": "o", "streams": 0,
        "sources": [source], "target": target, "guard": { "neighbours": nearby_places },
        "pass": { "copy": {} }, "pass_number": 1, "assigned": "1970-01-01T00:00:00Z",
    });
    from_value(work).unwrap()
}

// A trusted object may name any place, but the places that the hub chooses for it stay within the namespace's grants.
// Promise: grants/choices
#[test]
fn a_route_leaves_the_grant_only_for_a_folder_that_an_administrator_names() {
    let grants = grants();
    let clusters = clusters();
    let bucket = "s3://lake/x";
    let folder = "file:///data/x";
    for (from, to, agents) in [
        (("us", bucket), ("any", bucket), ["eu", "eu"]),
        (("eu2", bucket), ("us", bucket), ["eu2", "eu2"]),
        (("eu", folder), ("eu2", folder), ["eu2 eu", "eu2 eu"]),
        (("eu", bucket), ("us", folder), ["", "us"]),
        (("us", folder), ("eu", bucket), ["", "us"]),
        (("us", folder), ("eu", folder), ["", "eu us"]),
    ] {
        let found = [object(false), object(true)].map(|object| {
            match route::choose(&sources(from.0, from.1), &storage(to.0, to.1), &clusters, Scope::of(&grants, &object))
            {
                Ok(route) => route.relay.iter().fold(route.executor, |all, relay| format!("{all} {}", relay.cluster)),
                Err(none) => {
                    assert!(none.reasons.concat().contains("cluster us (its AccessGrants: europe)"), "{none:?}");
                    String::new()
                }
            }
        });
        assert_eq!(found, agents, "{from:?} to {to:?}");
    }
    let object = object(true);
    let target = |cluster: &str| storage(cluster, bucket);
    let nearest = route::via_nearest_agent(&sources("us", bucket), target, &clusters, Scope::of(&grants, &object));
    assert_eq!(nearest.unwrap().executor, "eu");
}

// Promise: grants/narrowed
#[test]
fn work_outside_is_never_begun_and_is_paused_or_cancelled_without_the_sources_keys() {
    let grants = grants();
    let clusters = clusters();
    let object = object(false);
    let boundary = Boundary::of(&grants, &clusters, &object);
    let work = pass(&bucket("default"), &bucket("system"));
    assert_eq!(boundary.admit("any", &work, false), None);
    assert!(matches!(&*boundary.admit("us", &work, true).unwrap(), Work::Paused(paused) if paused.without_secrets));
    let work = cancelled(work).unwrap();
    let admitted = boundary.admit("us", &work, true).unwrap();
    let secrets = admitted.endpoints().flat_map(Endpoint::hub_secrets).map(|secret| &*secret.namespace);
    assert_eq!(
        (secrets.collect::<Vec<_>>(), admitted.preconditions().unwrap().endpoints().count()),
        (vec!["system"], 0)
    );
}

// Promise: grants/choices
#[test]
fn keys_of_a_nearby_place_go_only_to_its_own_clusters() {
    let clusters = clusters();
    let object = object(true);
    let work = pass(&bucket("system"), &bucket("system"));
    for (grants, expected) in [(grants(), &["default"][..]), (Grants::default(), &["default", "other"])] {
        let admitted = Boundary::of(&grants, &clusters, &object).admit("eu", &work, false).unwrap();
        let secrets = admitted.preconditions().unwrap().endpoints().flat_map(Endpoint::hub_secrets);
        assert_eq!(secrets.map(|secret| &*secret.namespace).collect::<Vec<_>>(), expected);
    }
}

// Promise: grants/choices
// Promise: grants/granted
#[test]
fn only_the_folders_that_users_name_are_confined() {
    let grants = grants();
    let clusters = clusters();
    let object = object(false);
    let dataset = dataset("eu", "file:///data/x");
    let boundary = Boundary::of(&grants, &clusters, &object);
    for (to, is_refused) in [
        (json!({ "storage": { "name": "two" } }), false),
        (json!({ "externalStorage": { "uri": "file:///srv" } }), true),
    ] {
        let operation = DataMigrate::from_value(&json!({ "spec": { "to": to } })).unwrap();
        let Work::Migrate(mut work) = pass(&json!({ "uri": "file:///data/x" }), &json!({ "uri": "file:///srv" }))
        else {
            panic!()
        };
        boundary.confine_pass(&operation, Some(&dataset), "eu", &mut work);
        assert_eq!(work.sources[0].folder_access, FolderAccess::Granted(vec!["/data".to_owned()]));
        assert_eq!(boundary.refusal("eu", &Work::Migrate(work)).is_some(), is_refused);
    }
    let read = |cluster| boundary.for_request(&dataset, cluster, &route::mount_endpoints(&dataset)).is_ok();
    assert_eq!(["eu", "eu2", "us"].map(read), [true, false, false]);
    let access = |object: &ObjectMeta| Boundary::of(&Grants::default(), &clusters, object).folder_access("eu");
    assert_eq!([access(&object), access(&ObjectMeta::default())], [FolderAccess::Open, FolderAccess::Unrestricted]);
}

#[test]
fn an_administrators_placement_spreads_without_a_grant_only_in_default() {
    let grants = grants();
    assert!(!Scope::of(&grants, &object(true)).may_place("us", true));
    let grants = grants.without("europe");
    for (namespace, expected) in [("default", [true, true]), ("other", [true, false])] {
        let object = ObjectMeta { namespace: namespace.to_owned(), ..object(true) };
        assert_eq!([true, false].map(|is_named| Scope::of(&grants, &object).may_place("us", is_named)), expected);
    }
}

#[test]
fn a_store_is_looked_after_from_the_clusters_of_its_namespaces() {
    let of = |name: &str| Vec::from_iter(maintenance_clusters(&grants(), &Need::Storage(name.to_owned()), &clusters()));
    assert_eq!(of("two"), ["eu", "eu2"]);
    assert_eq!(of("unused").len(), 4);
}

// An administrator's path in a granted folder must stay in one after links are resolved, because users can put links
// there.
// A trusted object may name any place, but the places that the hub chooses for it stay within the namespace's grants.
#[test]
fn an_administrators_source_is_confined_where_users_can_put_links() {
    let grants = grants();
    let clusters = clusters();
    for (uri, is_confined) in [("file:///data/x", true), ("file:///srv/x", false)] {
        let dataset = Dataset { metadata: object(true), ..dataset("eu", uri) };
        let sent = Boundary::of(&grants, &clusters, &dataset.metadata).for_request(
            &dataset,
            "eu",
            &route::mount_endpoints(&dataset),
        );
        assert_eq!(sent.unwrap()[0].folder_access.granted().is_some(), is_confined);
    }
}

// Promise: grants/nested
#[test]
fn a_storage_in_a_folder_needs_a_grant_for_its_cluster() {
    let grants = grants();
    let object = object(false);
    for (cluster, uri, is_refused) in
        [("eu", "file:///srv", false), ("us", "file:///srv", true), ("us", "s3://lake/x", false)]
    {
        let mut granted = storage(cluster, uri);
        granted.metadata.name = "two".into();
        let refusal = Scope::of(&grants, &object).copy_refusal(&granted, true);
        assert_eq!(refusal.is_some(), is_refused, "{uri} in {cluster}: {refusal:?}");
    }
}
