//! The SQL tables about datasets, and who sees their rows.

use fluvial_kinds::access::UserInfo;
use fluvial_kinds::catalog::TABLES;
use fluvial_kinds::meta::CREATOR;
use serde_json::{Value, json};

use super::harness::*;
use super::roles::{QUERY, RBAC, binding, by, give};

/// The rows of a query as CSV, separated by spaces. An empty `user` means the administrator.
async fn rows(hub: &Hub, user: &str, sql: &str) -> String {
    let body = json!({ "sql": sql, "format": "csv" });
    let reply =
        if user.is_empty() { hub.post(QUERY, &body).await } else { hub.send(by(user, "POST", QUERY, &body)).await };
    assert_eq!(reply.code, 200, "{sql}: {}", reply.text);
    reply.text.lines().skip(1).collect::<Vec<_>>().join(" ")
}

/// Grants `user` the verb `get` on `resources`, for the dataset named `dataset` only.
async fn share(hub: &Hub, user: &str, dataset: &str, resources: &[&str]) {
    let rule = json!({ "apiGroups": ["*"], "verbs": ["get"], "resources": resources, "resourceNames": [dataset] });
    hub.post(&format!("{RBAC}/clusterroles"), &json!({ "metadata": { "name": user }, "rules": [rule] })).await.ok(201);
    hub.post(&format!("{RBAC}/namespaces/default/rolebindings"), &binding(user, user, user)).await.ok(201);
    let who = UserInfo { user, groups: &[] };
    hub.settled(|rights| rights.policy().reach(who, "get", "", "datasets", "").contains("default", dataset)).await;
}

/// Starts a hub with the datasets `d` and `private`. Each has two versions, and a mirror that keeps the first version.
async fn with_history() -> Hub {
    let hub = Hub::with_roles().await;
    hub.populate().await;
    hub.post(DATASETS, &dataset("private")).await.ok(201);
    hub.merge(&format!("{STORAGES}/disk"), &json!({ "spec": { "pricePerGbMonth": 0.5 } })).await.ok(200);
    let inputs = json!([{ "dataset": "a", "version": 3 }, { "dataset": "b", "version": 4 }]);
    let status = json!({ "status": {
        "version": 2, "root": "r2", "scannedRoot": "listed",
        "versions": [
            { "number": 1, "root": "r1", "time": "2026-01-01T07:30:00Z", "tags": ["old"] },
            { "number": 2, "root": "r2", "aliases": ["listed"], "madeBy": [{ "name": "train", "inputs": inputs }] },
        ],
        "homes": [{
            "storage": "disk", "cluster": "onprem", "uri": "file:///srv/data/d", "root": "r2", "state": "Ready",
            "bytes": 2_000_000_000, "files": 1, "verifiedTime": "2026-01-01T08:00:00Z", "operation": "",
            "mirror": true, "kept": ["r1"], "keptBytes": 1_000_000_000,
        }],
    } });
    for name in ["d", "private"] {
        hub.merge(&format!("{DATASETS}/{name}/status"), &status).await.ok(200);
    }
    hub
}

#[tokio::test]
async fn history_copies_and_lineage_follow_the_status() {
    let hub = with_history().await;
    hub.merge(&format!("{DATASETS}/private/status"), &json!({ "status": null })).await.ok(200);
    for (sql, expected) in [
        (
            "SELECT kind, version, current, cost_per_month FROM copies ORDER BY 1",
            "kept,1,0,0.0 mirror,2,1,1.5 source,2,1,",
        ),
        ("SELECT job, input_dataset, input_version, output_version FROM lineage ORDER BY 2", "train,a,3,2 train,b,4,2"),
        ("SELECT version FROM versions, json_each(tags) WHERE value = 'old'", "1"),
        ("SELECT dataset FROM versions GROUP BY 1 HAVING max(created_at) < '2026-01-01 23:00:00'", "d"),
    ] {
        assert_eq!(rows(&hub, "", sql).await, expected, "{sql}");
    }
}

#[tokio::test]
async fn a_share_shows_the_rows_of_one_dataset() {
    let hub = with_history().await;
    share(&hub, "ann", "d", &["datasets"]).await;
    give(&hub, "default", "view", "cid").await;
    for name in TABLES.iter().map(|table| table.name) {
        let all = format!("SELECT * FROM {name}");
        let count = format!("SELECT count(*) FROM {name}");
        assert_eq!([rows(&hub, "bob", &all).await, rows(&hub, "bob", &count).await], ["", "0"], "{name}");
        let shared = rows(&hub, "ann", &all).await;
        let is_shown = ["datasets", "sources", "versions", "lineage", "addresses", "copies", "homes"].contains(&name);
        assert!(!shared.contains("private") && shared.is_empty() != is_shown, "{name}: {shared}");
        assert!(!is_shown || rows(&hub, "cid", &all).await.contains("private"), "{name}");
    }
    assert_eq!(rows(&hub, "ann", "SELECT count(*), count(cost_per_month) FROM copies").await, "3,0");
    assert_eq!(rows(&hub, "cid", "SELECT sum(cost_per_month) FROM copies WHERE dataset = 'd'").await, "1.5");
    // On the hidden dataset `private`, this WHERE clause would raise an error that quotes the name. So the row must be
    // filtered out before the clause is evaluated.
    let sql = "SELECT phase FROM datasets WHERE name > 'p' AND json_extract('{}', name)";
    assert_eq!([rows(&hub, "ann", sql).await, rows(&hub, "bob", sql).await], ["", ""]);
}

#[tokio::test]
async fn a_source_has_its_stated_price_or_that_of_its_storage() {
    const COST: &str = "SELECT coalesce(cost_per_month, -1.5) FROM copies WHERE dataset = 'd' AND kind = 'source'";
    let hub = with_history().await;
    share(&hub, "ann", "d", &["datasets"]).await;
    give(&hub, "default", "view", "cid").await;
    let dataset = format!("{DATASETS}/d");
    let versions = json!([{ "number": 2, "root": "r2", "aliases": ["listed"], "bytes": 3_000_000_000_u64 }]);
    let status = json!({ "status": { "sourceStorage": "disk", "versions": versions } });
    hub.merge(&format!("{dataset}/status"), &status).await.ok(200);
    let priced =
        |price: Option<&str>| json!({ "metadata": { "annotations": { "fluvial.io/price-per-gb-month": price } } });
    for (price, of_team, of_guest) in [(Some("0.25"), "0.75", "0.75"), (Some("0"), "0.0", "0.0"), (None, "1.5", "-1.5")]
    {
        hub.merge(&dataset, &priced(price)).await.ok(200);
        assert_eq!([rows(&hub, "cid", COST).await, rows(&hub, "ann", COST).await], [of_team, of_guest]);
    }
    for price in ["-1", "NaN", "inf", "$2"] {
        assert_eq!(hub.merge(&dataset, &priced(Some(price))).await.code, 422, "{price}");
    }
}

#[tokio::test]
async fn clients_cannot_set_change_or_remove_the_creator() {
    let hub = Hub::with_roles().await;
    give(&hub, "default", "edit", "ann").await;
    let mut object = dataset("d");
    object["metadata"]["annotations"] = json!({ CREATOR: "bob" });
    hub.send(by("ann", "POST", DATASETS, &object)).await.ok(201);
    for annotations in [json!({ CREATOR: "bob" }), Value::Null] {
        hub.merge(&format!("{DATASETS}/d"), &json!({ "metadata": { "annotations": annotations } })).await.ok(200);
        assert_eq!(rows(&hub, "", "SELECT creator FROM datasets").await, "ann");
    }
}
