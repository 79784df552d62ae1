//! What the hub says before a deletion: what is lost, and what goes with the object.

use fluvial_base::store::Txn;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::Consistency;
use serde_json::{Value, json};

use super::harness::*;

const PLACEMENTS: &str = "/apis/fluvial.io/v1alpha1/namespaces/default/placements";
const RULES: &str = "/apis/fluvial.io/v1alpha1/namespaces/default/copyrules";
const PREVIEW: &str = "dryRun=All&preview=true";
const TIME: &str = "2026-01-01T00:00:00Z";

fn warnings(reply: &Reply) -> String {
    let texts: Vec<&str> = reply.headers.get_all("warning").iter().map(|value| value.to_str().unwrap()).collect();
    texts.join("\n")
}

/// Gives the dataset `d` the status that a planner would write: version 2 is current and has a copy in `disk`, and
/// version 1 is a tagged restore point that is also cached.
async fn give_history(hub: &Hub) {
    let objects = &hub.state.objects;
    let mut stored = objects.get::<Dataset>("default", "d", Consistency::Linearizable).await.unwrap().unwrap();
    let point = json!({ "protectedTime": TIME, "supersededTime": TIME, "keepSeconds": 60 });
    let status = json!({
        "version": 2, "root": "two",
        "versions": [
            { "number": 1, "root": "one", "files": 3, "bytes": 30, "tags": ["paper"], "restorePoint": point, "cachedIn": ["onprem"] },
            { "number": 2, "root": "two", "files": 1, "bytes": 10 },
        ],
        "homes": [{
            "storage": "disk", "cluster": "onprem", "uri": "file:///srv/data/d", "root": "two", "bytes": 10, "files": 1,
            "state": "Ready", "verifiedTime": TIME, "rule": "safe",
        }],
    });
    stored.object.status = Some(serde_json::from_value(status).unwrap());
    let key = stored.object.key();
    objects.store.txn(Txn::replace(key, stored.revision, objects.encode(&stored.object).unwrap())).await.unwrap();
}

fn choosing(name: &str, datasets: &[&str]) -> Value {
    json!({ "metadata": { "name": name }, "spec": { "datasets": { "names": datasets } } })
}

async fn populated() -> Hub {
    let hub = Hub::start().await;
    hub.populate().await;
    hub.post(PLACEMENTS, &choosing("own", &["d"])).await.ok(201);
    hub.post(PLACEMENTS, &choosing("both", &["d", "other"])).await.ok(201);
    let mut rule = choosing("safe", &["d"]);
    rule["spec"]["copies"] = json!(1);
    hub.post(RULES, &rule).await.ok(201);
    let spec = json!({
        "from": { "dataset": { "name": "d" } }, "to": { "storage": { "name": "disk" } }, "mode": "sync", "follow": {},
    });
    hub.post(MIGRATES, &json!({ "metadata": { "name": "live" }, "spec": spec })).await.ok(201);
    give_history(&hub).await;
    hub
}

#[tokio::test]
async fn a_preview_names_what_a_dataset_loses_and_takes_along_and_changes_nothing() {
    let hub = populated().await;
    let path = format!("{DATASETS}/d");
    let spec = json!({ "dataset": "d", "cluster": "onprem", "directory": "/mnt/preview", "readOnly": true });
    let mount = json!({ "metadata": { "name": "preview" }, "spec": spec });
    hub.post("/apis/fluvial.io/v1alpha1/namespaces/default/datasetmounts", &mount).await.ok(201);
    let reply = hub.delete(&format!("{path}?{PREVIEW}")).await;
    let said = warnings(&reply);
    for expected in [
        "with the dataset go: follower live, rule safe, placement own",
        "these go on without the dataset: placement both",
        "its tags are deleted: paper",
        "1 restore point can no longer be read",
        "its caches are freed in: onprem",
        "its mounts stop working: ",
        "onprem:/mnt/preview",
    ] {
        assert!(said.contains(expected), "{expected} is not in {said}");
    }
    let preview = reply.ok(200);
    assert_eq!(preview["lost"], "the last copy of d@paper (3 files, 30 B, in the cache of onprem)");
    assert!(preview["staying"][0].as_str().unwrap().contains("stays at file:///srv/data/d"), "{preview}");

    hub.get(&format!("{PLACEMENTS}/own")).await.ok(200);
    let both = hub.get(&format!("{PLACEMENTS}/both")).await.ok(200);
    assert_eq!(both["spec"]["datasets"]["names"], json!(["d", "other"]));
    hub.get(&path).await.ok(200);
}

#[tokio::test]
async fn a_preview_is_no_consent() {
    let hub = populated().await;
    let path = format!("{DATASETS}/d");
    assert_eq!(hub.delete(&format!("{path}?preview=true")).await.code, 400);
    assert_eq!(hub.delete(&format!("{DATASETS}?preview=true")).await.code, 400);
    assert_eq!(hub.delete(&format!("{path}?dryRun=All")).await.body["reason"], "LastCopy");
    hub.get(&path).await.ok(200);
}

#[tokio::test]
async fn a_dry_run_names_the_datasets_rules_and_followers_of_a_storage() {
    let hub = populated().await;
    let said = warnings(&hub.delete(&format!("{STORAGES}/disk?{PREVIEW}")).await);
    for expected in ["a copy in it: default/d", "for their copies: default/safe", "write to it: default/live"] {
        assert!(said.contains(expected), "{expected} is not in {said}");
    }

    let spec = json!({ "uri": "file:///srv/unused", "cluster": "onprem" });
    hub.post(STORAGES, &json!({ "metadata": { "name": "unused" }, "spec": spec })).await.ok(201);
    let reply = hub.delete(&format!("{STORAGES}/unused?{PREVIEW}")).await;
    assert_eq!(warnings(&reply), "");
    assert_eq!(reply.ok(200), json!({ "lost": null, "staying": [] }));
}
