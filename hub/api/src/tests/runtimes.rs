//! Admission of a Dataset with its runtime, and the manual's table of sources and engines.

use fluvial_model::engines::ENGINES;
use fluvial_model::engines::definition::Definition;
use serde_json::{Value, json};

use super::harness::*;

fn runtimes(kind: &str) -> String {
    DATASETS.replace("datasets", &format!("{}s", kind.to_lowercase()))
}

fn with_source(name: &str, scheme: &str) -> Value {
    let key = |name: &str| json!({ "name": name, "valueFrom": { "secretKeyRef": { "name": "keys", "key": name } } });
    let mounts = match scheme {
        "" => return json!({ "metadata": { "name": name }, "spec": {} }),
        "file" => json!([{ "mountPoint": "file:///data" }]),
        "juicefs" => json!([{ "mountPoint": "juicefs:///", "encryptOptions": [key("metaurl")] }]),
        "s3" => {
            json!([{ "mountPoint": "s3://data", "encryptOptions": [key("access_key_id"), key("secret_access_key")] }])
        }
        _ => json!([{ "mountPoint": format!("{scheme}://data/set") }]),
    };
    json!({ "metadata": { "name": name }, "spec": { "mounts": mounts } })
}

#[tokio::test]
async fn password_in_an_engine_option_is_accepted_with_a_warning() {
    let hub = Hub::start().await;
    let mount = json!({ "mountPoint": "juicefs:///", "options": { "metaurl": "redis://:hunter2@redis/1" } });

    let reply = hub.post(DATASETS, &json!({ "metadata": { "name": "volume" }, "spec": { "mounts": [mount] } })).await;

    assert_eq!(reply.code, 201);
    let warning = reply.headers["warning"].to_str().unwrap();
    assert!(
        warning.contains("spec.mounts[0].options.metaurl shows a secret") && !warning.contains("hunter2"),
        "{warning}"
    );
}

/// Computes one cell of the manual's table of sources and engines. Creates a Dataset and its runtime in both orders,
/// and returns the hub's answer as the table words it, with the hub's reason.
async fn cell(hub: &Hub, scheme: &str, engine: &Definition) -> (&'static str, Option<String>) {
    let mut answers = Vec::new();
    for first in 0..2 {
        let name = format!("{}-{scheme}{first}", engine.name);
        let spec = engine.template_field.map_or_else(|| json!({}), |field| json!({ field: "any" }));
        let runtime = json!({ "metadata": { "name": name }, "spec": spec });
        let mut pair = [(DATASETS.to_owned(), with_source(&name, scheme)), (runtimes(engine.kind), runtime)];
        pair.rotate_left(first);
        hub.post(&pair[0].0, &pair[0].1).await.ok(201);
        let reply = hub.post(&pair[1].0, &pair[1].1).await;
        let between = |text: &str, from: &str, to: char| Some(text.split_once(from)?.1.split_once(to)?.0.to_owned());
        answers.push(match (reply.code, reply.headers.get("warning").map(|header| header.to_str().unwrap())) {
            (201, None) => (if engine.template_field.is_some() { "its program" } else { "yes" }, None),
            (201, Some(text)) if text.contains("native cache is used") => ("native", between(text, "because ", '"')),
            (201, Some(text)) => ("waits", between(text, "because ", '"')),
            (422, None) => ("refused", between(reply.message(), &format!("{} {name}: ", engine.kind), ';')),
            _ => panic!("{reply:?}"),
        });
    }
    assert_eq!(answers[0], answers[1], "{scheme} with {}", engine.kind);
    answers.remove(0)
}

#[tokio::test]
async fn manual_has_the_hubs_answer_for_every_source_and_engine() {
    let hub = Hub::start().await;
    let mut reasons: Vec<String> = Vec::new();
    let mut table = format!("| Source | {} |\n", ENGINES.map(|engine| engine.kind).join(" | "));
    table += &format!("{}|\n", "|---".repeat(ENGINES.len() + 1));
    for scheme in ["file", "pvc", "s3", "oss", "gs", "azblob", "webhdfs", "https", "juicefs", "nfs", ""] {
        table += &if scheme.is_empty() { "| no mounts |".to_owned() } else { format!("| `{scheme}://` |") };
        for engine in ENGINES {
            table += &match cell(&hub, scheme, engine).await {
                (word, None) => format!(" {word} |"),
                (word, Some(reason)) => {
                    let known = reasons.iter().position(|known| *known == reason);
                    reasons.extend(known.is_none().then_some(reason));
                    format!(" {word} ({}) |", known.map_or(reasons.len(), |index| index + 1))
                }
            };
        }
        table += "\n";
    }
    table.extend((1..).zip(reasons).map(|(number, reason)| format!("\n{number}. {reason}")));
    assert!(
        include_str!("../../../../docs/guides/engines.md").contains(&table),
        "docs/guides/engines.md must contain:\n{table}"
    );
}

#[tokio::test]
async fn only_the_write_that_makes_a_pair_unservable_is_refused() {
    let hub = Hub::start().await;
    let alluxio = runtimes("AlluxioRuntime");
    let juicefs = runtimes("JuiceFSRuntime");
    let set = format!("{DATASETS}/set");
    let runtime = json!({ "metadata": { "name": "set" }, "spec": {} });
    hub.post(DATASETS, &with_source("set", "file")).await.ok(201);
    hub.post(&alluxio, &runtime).await.ok(201);
    assert_eq!(hub.merge(&set, &with_source("set", "juicefs")).await.code, 422);
    hub.post(&juicefs, &runtime).await.ok(201);
    hub.merge(&set, &with_source("set", "juicefs")).await.ok(200);

    hub.delete(&format!("{juicefs}/set")).await.ok(200);
    hub.merge(&set, &json!({ "spec": { "accessModes": ["ReadOnlyMany"] } })).await.ok(200);
    hub.merge(&format!("{alluxio}/set"), &json!({ "spec": { "replicas": 2 } })).await.ok(200);
    hub.delete(&format!("{alluxio}/set")).await.ok(200);

    let for_a_copy = json!({ "metadata": { "name": "set", "labels": { "fluvial.io/cluster": "b" } }, "spec": {} });
    hub.post(&alluxio, &for_a_copy).await.ok(201);
}

#[tokio::test]
async fn mount_points_of_mount_programs_need_no_scheme() {
    let hub = Hub::start().await;
    let path = format!("{DATASETS}?dryRun=All");
    for (point, code) in [("nfs:/export", 201), ("10.0.0.1:17010", 201), ("gluster:volume", 201), ("s3:bucket", 422)] {
        let set = json!({ "metadata": { "name": "set" }, "spec": { "mounts": [{ "mountPoint": point }] } });
        assert_eq!(hub.post(&path, &set).await.code, code, "{point}");
    }
}
