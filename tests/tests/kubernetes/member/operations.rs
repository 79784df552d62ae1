//! Operations that are created in a cluster run on the hub, and are deleted there with the cluster's objects.

use fluvial_tests::federation::DEADLINE;
use fluvial_tests::kubernetes::Cluster;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use super::{fluids, source};

// A load or migration that is created in a cluster runs on the hub.
//
// While the fleet has the grant `open`, a Storage of the same cluster needs no grant, and an administrator can share
// another with all namespaces of the cluster: `fluvial kubectl annotate storage west fluvial.io/shared-with=gpus`.
#[test]
fn hub_runs_migrations_and_backups_created_in_a_cluster() {
    let cluster = Cluster::start();
    cluster.define_kinds();
    let federation = cluster.start_hub_and_agent("k", &[]);
    let (folder, _) = source(federation.folder().join("source"));
    cluster.apply(&fluids("set", &folder)).unwrap();
    let away = federation.folder().join("away");
    let away = format!("file://{}", away.display());
    federation.api.fluvial(&["storage", "create", "away", "--cluster=k", "--uri", &away]).unwrap();
    let object = |kind: &str, name: &str, spec: Value| json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": kind, "metadata": { "name": name }, "spec": spec });
    let from = json!({ "dataset": { "name": "set", "namespace": "default" } });
    let migrate = |name: &str, to: Value| object("DataMigrate", name, json!({ "from": from, "to": to })).to_string();
    let ended = |kind: &str, name: &str, phase: &str| {
        let there = cluster.wait_until(kind, name, "/status/phase", |now| {
            ["Complete", "Failed"].contains(&now.as_str().unwrap_or_default())
        });
        assert_eq!(there["status"]["phase"], phase, "{there}\n{}", federation.log("member-k"));
        there["status"]["message"].as_str().unwrap_or_default().to_owned()
    };
    cluster.apply(&migrate("copy", json!({ "storage": { "name": "away" } }))).unwrap();
    ended("datamigrate", "copy", "Complete");
    for condition in ["--for=condition=Complete", "--for=condition=Ready"] {
        cluster.kubectl(&["wait", condition, "datamigrate/copy"]).unwrap();
    }
    let homes = federation.api.query("select storage, bytes, state from homes").unwrap();
    assert_eq!(homes, json!([{ "storage": "away", "bytes": 16 << 20, "state": "Ready" }]));

    // Migrate the dataset to an external bucket, with credentials that are kept in the cluster.
    let minio = Minio::start();
    minio.create_bucket("theirs");
    let keys = json!({ "access_key_id": minio.access_key, "secret_access_key": minio.secret_key });
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "keys" }, "stringData": keys });
    cluster.apply(&secret.to_string()).unwrap();
    let option = |key: &str| json!({ "name": key, "valueFrom": { "secretKeyRef": { "name": "keys", "key": key } } });
    let outside = |uri: &str| {
        let options = json!({ "endpoint": minio.endpoint, "region": Minio::REGION });
        let secrets = ["access_key_id", "secret_access_key"].map(option);
        json!({ "externalStorage": { "uri": uri, "options": options, "encryptOptions": secrets } })
    };
    cluster.apply(&migrate("outside", outside("s3://theirs/set"))).unwrap();
    ended("datamigrate", "outside", "Complete");
    assert!(minio.keys("theirs").contains(&"set/large".to_owned()), "{:?}", minio.keys("theirs"));
    assert_eq!(federation.api.query("select storage from homes").unwrap(), json!([{ "storage": "away" }]));

    // Impossible requests fail with a hint, and nothing is overwritten.
    cluster.apply(&migrate("again", outside("s3://theirs/set"))).unwrap();
    let why = ended("datamigrate", "again", "Failed");
    assert!(why.contains("s3://theirs/set"), "{why}");
    cluster.apply(&migrate("folder", outside("file:///somewhere"))).unwrap();
    assert!(ended("datamigrate", "folder", "Failed").contains("create a Storage for it"));
    let backup = object("DataBackup", "backup", json!({ "dataset": "set", "backupPath": "local:///backups" }));
    cluster.apply(&backup.to_string()).unwrap();
    assert!(ended("databackup", "backup", "Failed").contains("BackupRepository"));

    // The hub's operation is deleted with the cluster's object, and the others stay.
    let on_hub = || federation.api.kubectl(&["get", "datamigrates", "--output=name"]);
    assert!(on_hub().unwrap().contains("copy"));
    cluster.kubectl(&["delete", "datamigrate", "copy"]).unwrap();
    wait_for(DEADLINE, "the hub's operation to be deleted", || {
        let names = on_hub()?;
        (!names.contains("copy") && names.contains("outside")).then_some(()).ok_or(names)
    });
}
