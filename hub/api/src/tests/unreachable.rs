//! What clients see of clusters that cannot be reached, and of Storages that refuse.

use fluvial_base::store::{Op, Txn};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource;
use serde_json::{Value, json};

use super::harness::*;
use super::roles::QUERY;
use super::watching::Stream;

const DEFAULT: &str = "/apis/fluvial.io/v1alpha1/namespaces/default";
const FILLED: &str = "2026-01-01T07:00:00Z";
const SEEN: &str = "2026-01-01T08:00:00Z";

/// Stores an object as a controller would.
async fn store<R: Resource>(hub: &Hub, namespace: &str, name: &str, spec: Value, status: Value) {
    let metadata = json!({ "namespace": namespace, "name": name, "generation": 1 });
    let object = R::from_value(&json!({ "metadata": metadata, "spec": spec, "status": status })).unwrap();
    let put = Op::Put { key: object.key(), value: hub.state.objects.encode(&object).unwrap() };
    hub.state.objects.txn(Txn { ops: vec![put], ..Txn::default() }).await.unwrap();
}

async fn set_state(hub: &Hub, cluster: &str, state: &str) {
    store::<Cluster>(hub, "", cluster, json!({}), json!({ "state": state, "lastSeen": SEEN })).await;
}

async fn rows(hub: &Hub, sql: &str) -> String {
    let reply = hub.post(QUERY, &json!({ "sql": sql, "format": "csv" })).await;
    assert_eq!(reply.code, 200, "{sql}: {}", reply.text);
    reply.text.lines().skip(1).collect::<Vec<_>>().join(" ")
}

/// The cells of the first row of a resource's table.
async fn cells(hub: &Hub, resource: &str) -> Vec<Value> {
    let table = hub.send(accepting(&format!("{DEFAULT}/{resource}"), TABLE)).await.ok(200);
    table["rows"][0]["cells"].as_array().unwrap().clone()
}

#[tokio::test]
async fn reports_are_unreachable_while_their_cluster_is() {
    let hub = Hub::start().await;
    for cluster in ["a", "b"] {
        set_state(&hub, cluster, "Ready").await;
        let name = format!("d.{cluster}");
        let spec = json!({ "dataset": "d", "cluster": cluster });
        let status = json!({ "phase": "Ready", "reportedTime": FILLED, "phaseSince": FILLED });
        store::<CacheLocation>(&hub, "default", &name, spec.clone(), status).await;
        store::<DatasetMount>(&hub, "default", &name, spec, json!({ "phase": "Mounted" })).await;
    }
    let engines = ["a", "b"].map(|cluster| json!({ "cluster": cluster, "ready": true }));
    store::<Dataset>(&hub, "default", "d", dataset("d")["spec"].take(), json!({ "engines": engines })).await;
    let cache = format!("{DEFAULT}/cachelocations/d.a");
    let before = hub.get(&cache).await.ok(200);
    assert_eq!(before["status"]["conditions"][0]["lastTransitionTime"], FILLED);

    set_state(&hub, "a", "Unreachable").await;
    let status = hub.get(&cache).await.ok(200)["status"].take();
    assert_eq!([&status["phase"], &status["reportedTime"]], ["Unreachable", SEEN]);
    let ready = &status["conditions"][0];
    assert_eq!([&ready["type"], &ready["status"], &ready["lastTransitionTime"]], ["Ready", "False", SEEN]);
    assert_eq!(hub.get(&format!("{DATASETS}/d")).await.ok(200)["status"]["engines"][0]["ready"], false);
    for resource in ["cachelocations", "datasetmounts"] {
        assert!(cells(&hub, resource).await.contains(&json!("Unreachable")), "{resource}");
    }
    let watched = hub.get(&format!("{DEFAULT}/cachelocations?watch=true&timeoutSeconds=1")).await.text;
    let phase = |line: &str| serde_json::from_str::<Value>(line).unwrap()["object"]["status"]["phase"].take();
    assert_eq!(watched.lines().map(phase).collect::<Vec<_>>(), ["Unreachable", "Ready"]);
    for (resource, phase, expected) in [
        ("cachelocations", "Ready", "d.b"),
        ("cachelocations", "Unreachable", "d.a"),
        ("datasetmounts", "Mounted", "d.b"),
        ("datasetmounts", "Unreachable", "d.a"),
    ] {
        let list = hub.get(&format!("{DEFAULT}/{resource}?fieldSelector=status.phase%3D{phase}")).await.ok(200);
        let names: Vec<_> = list["items"].as_array().unwrap().iter().map(|item| &item["metadata"]["name"]).collect();
        assert_eq!(names, [expected], "{resource} {phase}");
    }
    for (table, state) in [("cache_locations", "phase"), ("mounts", "phase"), ("engines", "state")] {
        let sql = format!("SELECT cluster, reported_at FROM {table} WHERE {state} = 'Unreachable'");
        assert_eq!(rows(&hub, &sql).await, format!("a,{SEEN}"), "{table}");
    }

    set_state(&hub, "a", "Ready").await;
    assert_eq!(hub.get(&cache).await.ok(200), before);
    assert_eq!(rows(&hub, "SELECT phase FROM cache_locations").await, "Ready Ready");
}

#[tokio::test]
async fn a_watch_sees_a_cluster_fall_silent_and_return() {
    let hub = Hub::start().await;
    for (cluster, state) in [("a", "Ready"), ("b", "Unreachable")] {
        set_state(&hub, cluster, state).await;
        let spec = json!({ "dataset": "d", "cluster": cluster });
        let status = json!({ "phase": "Ready", "reportedTime": FILLED });
        store::<CacheLocation>(&hub, "default", &format!("d.{cluster}"), spec, status).await;
    }
    let path = format!("{DEFAULT}/cachelocations");
    let listed = hub.get(&path).await.ok(200);
    let version = listed["metadata"]["resourceVersion"].as_str().unwrap();

    // The first change falls between the list and the watch.
    set_state(&hub, "b", "Ready").await;
    let mut stream = Stream::open(&hub, &format!("{path}?watch=true&resourceVersion={version}"), "*/*").await;
    for (cluster, state) in [("b", "Ready"), ("b", "Unreachable"), ("b", "Ready"), ("a", "Unreachable")] {
        set_state(&hub, cluster, state).await;
        let event = stream.next().await.unwrap();
        assert_eq!([&event["type"], &event["object"]["status"]["phase"]], ["MODIFIED", state]);
        assert_eq!(event["object"], hub.get(&format!("{path}/d.{cluster}")).await.ok(200));
    }

    let mut ready = Stream::open(&hub, &format!("{path}?watch=true&fieldSelector=status.phase%3DReady"), "*/*").await;
    assert_eq!(ready.next().await.unwrap()["object"]["metadata"]["name"], "d.b");
    for (state, expected) in [("Ready", "ADDED"), ("Unreachable", "DELETED")] {
        set_state(&hub, "a", state).await;
        let event = ready.next().await.unwrap();
        assert_eq!([&event["type"], &event["object"]["metadata"]["name"]], [expected, "d.a"]);
    }
}

#[tokio::test]
async fn the_state_of_a_storage_follows_a_refusal() {
    let hub = Hub::start().await;
    let spec = json!({ "uri": "s3://bucket", "cluster": "a" });
    let conditions = json!([{ "type": "Stalled", "status": "True", "reason": "NotWritable", "message": "wrong key" }]);
    store::<Storage>(&hub, "", "refusing", spec.clone(), json!({ "conditions": conditions })).await;
    store::<Storage>(&hub, "", "sound", spec, json!({})).await;
    assert_eq!(rows(&hub, "SELECT state, problem FROM storages ORDER BY name").await, "NotReady,wrong key Ready,");
}

#[tokio::test]
async fn the_table_of_placements_shows_why_one_is_not_ready() {
    let hub = Hub::start().await;
    let conditions = json!([
        { "type": "Expired", "status": "False", "reason": "InUse" },
        { "type": "Ready", "status": "False", "reason": "ClusterUnreachable" },
    ]);
    store::<Placement>(&hub, "default", "p", json!({}), json!({ "conditions": conditions })).await;
    assert!(cells(&hub, "placements").await.contains(&json!("ClusterUnreachable")));
}
