//! ClusterProfiles, published in the namespace `fleet` and imported from there and from `others`.

use fluvial_tests::federation::{Api, DEADLINE};
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use super::common::{Bed, create, object, until};

const VERSION: &str = "multicluster.x-k8s.io/v1alpha1";

pub fn published(name: &str) -> String {
    format!("/apis/{VERSION}/namespaces/fleet/clusterprofiles/{name}")
}

fn on_hub(name: &str) -> String {
    format!("/apis/fluvial.io/v1alpha1/clusters/{name}")
}

/// Finds the entry of `list` whose field `key` equals `name`, and returns its field `value`.
fn entry(list: &Value, (key, name): (&str, &str), value: &str) -> Value {
    list.as_array()
        .into_iter()
        .flatten()
        .find(|entry| entry[key] == name)
        .map_or(Value::Null, |entry| entry[value].clone())
}

pub fn is(profile: &Value, condition: &str) -> Value {
    entry(&profile["status"]["conditions"], ("type", condition), "status")
}

fn foreign(namespace: &str, name: &str, labels: &Value) -> Value {
    let metadata = json!({ "namespace": namespace, "name": name, "labels": labels });
    json!({ "apiVersion": VERSION, "kind": "ClusterProfile", "metadata": metadata, "spec": { "clusterManager": { "name": "ocm" } } })
}

// A published profile has the conditions `ControlPlaneHealthy`, `Joined` and `AgentConnected`, and the API server's
// version. The first follows the API server's `/readyz`, and is `Unknown` for plain machines and disconnected agents.
// The properties are `platform`, `agent-version`, `engines`, `cache-nodes`, `cache-capacity-bytes` and
// `cache-used-bytes`, each with the suffix `.fluvial.io`.
//
// An existing Cluster is linked only if you give it the annotation `fluvial.io/cluster-profile: NAMESPACE/NAME`. Use
// different namespaces in different management clusters. Names with a dot, a leading digit or over 63 characters are
// not imported. When the profile goes, its Cluster is deleted only if no agent ever joined and its `spec` is empty.
// While the profile stays, a removed Cluster is created again.
pub fn run(bed: &mut Bed) {
    let cluster = &Api::clone(&bed.cluster);
    let hub = &bed.federation.api.clone();
    let until_logged = |bed: &Bed, text: &str| {
        wait_for(DEADLINE, text, || {
            if bed.federation.log("multicluster").contains(text) { Ok(()) } else { Err("not logged") }
        });
    };
    let profile = until(cluster, &published("k"), |profile| is(profile, "ControlPlaneHealthy") == "True");
    assert_eq!(profile["status"]["version"]["kubernetes"], object(cluster, "/version")["gitVersion"]);
    assert_eq!(entry(&profile["status"]["properties"], ("name", "platform.fluvial.io"), "value"), "kubernetes");
    assert_eq!(profile["metadata"]["labels"]["x-k8s.io/cluster-manager"], "fluvial");
    let host = until(cluster, &published("cold"), |profile| profile["metadata"]["labels"]["gpu"] == "yes");
    assert_eq!(is(&host, "ControlPlaneHealthy"), "Unknown");

    // From here on, the CRD has only the version of its earlier releases.
    let older = r#"--patch=[{"op":"replace","path":"/spec/versions/1/served","value":false}]"#;
    cluster.kubectl(&["patch", "crd", "clusterprofiles.multicluster.x-k8s.io", "--type=json", older]).unwrap();
    let label = |namespace: &str, name: &str, labels: &[&str]| {
        let command = ["label", "clusterprofiles.v1alpha1.multicluster.x-k8s.io", name, "--namespace", namespace];
        cluster.kubectl(&[&command[..], labels].concat()).unwrap();
    };
    label("fleet", "cold", &["team=a"]);
    hub.kubectl(&["label", "cluster", "cold", "gpu-"]).unwrap();
    let labels = json!({ "team": "a", "x-k8s.io/cluster-manager": "fluvial" });
    until(cluster, &published("cold"), |profile| profile["metadata"]["labels"] == labels);

    let prod = json!({ "env": "prod" });
    let dev = json!({ "env": "dev" });
    let profiles = [
        foreign("fleet", "taken", &dev),
        foreign("others", "warm", &prod),
        foreign("others", "not.valid", &prod),
        foreign("others", "idle", &prod),
        foreign("others", "edge", &prod),
    ];
    create(cluster, &profiles);
    let taken = object(cluster, &published("taken"));
    assert_eq!(until(hub, &on_hub("edge"), Value::is_object)["metadata"]["labels"], prod);
    until(hub, &on_hub("idle"), Value::is_object);
    assert_eq!(
        (hub.get("cluster", "taken"), &object(hub, &on_hub("warm"))["metadata"]["labels"]["env"]),
        (None, &Value::Null)
    );
    until_logged(bed, "others/not.valid is not imported");
    hub.apply("{apiVersion: fluvial.io/v1alpha1, kind: Cluster, metadata: {name: taken}}").unwrap();
    until_logged(bed, "fleet/taken belongs to ocm");
    hub.kubectl(&["delete", "cluster", "taken", "--wait=false"]).unwrap();

    bed.federation.member_arguments.clear();
    bed.federation.add_member("edge");
    label("others", "edge", &["env-", "tier=1"]);
    until(hub, &on_hub("edge"), |edge| edge["metadata"]["labels"] == json!({ "tier": "1" }));
    until(cluster, &published("edge"), |profile| is(profile, "AgentConnected") == "True");
    cluster
        .kubectl(&["delete", "clusterprofiles.v1alpha1.multicluster.x-k8s.io", "--all", "--namespace=others"])
        .unwrap();
    until(hub, &on_hub("idle"), Value::is_null);
    until_logged(bed, "others/edge is gone");
    assert_eq!(hub.get("cluster", "edge").unwrap()["metadata"]["deletionTimestamp"], Value::Null);

    hub.fluvial(&["cluster", "remove", "edge"]).unwrap();
    wait_for(DEADLINE, "the profile to be deleted", || match cluster.read(&published("edge")) {
        Err(error) if error.starts_with("404") => Ok(()),
        other => Err(other),
    });
    assert!(taken.is_object() && object(cluster, &published("taken")) == taken);
}
