//! Clusters register themselves with a reusable token or a service account token, and are approved by hand or by rule.

use std::fs;
use std::path::PathBuf;

use fluvial_base::reporting::causes::chain;
use fluvial_member_agent::network::join::{JoinConfig, Registration, register};
use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::servers::issuer::{Issuer, unix_now};
use fluvial_tests::wait::wait_for;
use serde_json::json;

/// Runs `member join` with the data directory of `machine`, asks for the cluster name `name`, and waits up to `timeout`
/// for approval.
fn join(fleet: &Federation, machine: &str, token: &str, name: &str, timeout: &str) -> Result<String, String> {
    let data_dir = fleet.member_dir(machine);
    let mut words = vec!["member", "join", "--hub", &fleet.urls[0], "--token", token, "--timeout", timeout];
    words.extend(["--data-dir", data_dir.to_str().unwrap()]);
    if !name.is_empty() {
        words.extend(["--cluster", name]);
    }
    fleet.api.fluvial(&words)
}

#[track_caller]
fn assert_refused(outcome: Result<String, String>, reason: &str) {
    let error = outcome.unwrap_err();
    assert!(error.contains(reason), "{error}");
}

// Each cluster is approved by hand or by the token's rule.
// A reusable token admits only its number of clusters, with the names that it allows, and each needs approval. It
// admits at most 2,000 clusters, and lasts at most a year.
//
// Storages and grants refer to clusters by name. No rule therefore approves the name of a removed cluster, and no
// token's rule approves a Cluster that you created without `spec.approval`.
// Promise: security/agent-isolation
#[test]
fn a_reusable_token_admits_clusters_within_its_limits() {
    let mut fleet = Federation::start(1, &["edge-old"]);
    let api = fleet.api.clone();
    let limits = "--reusable --names edge-*,gpus --label tier=edge --max-clusters 4 --approve edge-*";
    let token = fleet.token(&limits.split(' ').collect::<Vec<_>>());

    // The token's rule approves this cluster automatically, and the hub generates its name.
    join(&fleet, "first", &token, "", "1m").unwrap();
    fleet.run_member("first");
    let generated = wait_for(DEADLINE, "the cluster to be ready", || {
        let ready = api.query("select name from clusters where state = 'Ready' and name != 'edge-old'")?;
        ready[0]["name"].as_str().map(str::to_owned).ok_or(ready.to_string())
    });
    assert_eq!(api.get("cluster", &generated).unwrap()["metadata"]["labels"], json!({ "tier": "edge" }));
    for taken in ["edge-old", &generated] {
        assert_refused(join(&fleet, "other", &token, taken, "1s"), "belongs to another agent");
    }
    assert_refused(join(&fleet, "other", &token, "core", "1s"), "must match edge-* or gpus");
    let node = fleet.node_dir("n");
    let as_node = ["node", "join", "--hub", &fleet.urls[0], "--token", &token, "--data-dir", node.to_str().unwrap()];
    assert_refused(api.fluvial(&[&as_node[..], &["--node-name=n"]].concat()), "admits only the agent of a cluster");

    // This cluster needs manual approval. Replacing its spec, as GitOps tools do, does not approve it.
    assert_refused(join(&fleet, "gpus", &token, "gpus", "1s"), "fluvial cluster approve gpus");
    api.kubectl(&["patch", "cluster", "gpus", "--type=merge", r#"--patch={"spec":{"approval":null}}"#]).unwrap();
    assert_refused(join(&fleet, "gpus", &token, "gpus", "1s"), "is not approved yet");
    assert!(!fleet.member_dir("gpus").join("cert.pem").exists());
    assert_refused(join(&fleet, "other", &token, "gpus", "1s"), "belongs to another agent");
    let status = api.fluvial(&["status"]).unwrap();
    assert!(status.contains("cluster approve") && status.contains("from 127.0.0.1, key "), "{status}");
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| join(&fleet, "gpus", &token, "gpus", "1m"));
        api.fluvial(&["cluster", "approve", "gpus"]).unwrap();
        waiting.join().unwrap().unwrap();
    });

    // The rule covers neither a declared Cluster nor one that was removed; removing a request denies it.
    api.apply("{apiVersion: fluvial.io/v1alpha1, kind: Cluster, metadata: {name: edge-declared}}").unwrap();
    assert_refused(join(&fleet, "declared", &token, "edge-declared", "1s"), "is not approved yet");
    api.fluvial(&["cluster", "remove", "edge-declared"]).unwrap();
    assert_refused(join(&fleet, "declared", &token, "edge-declared", "1s"), "was denied or removed");
    assert_refused(join(&fleet, "other", &token, "edge-declared", "1s"), "is not approved yet");

    // The token allows one more registration, so exactly one of two concurrent joins is refused.
    let outcomes = std::thread::scope(|scope| {
        let fleet = &fleet;
        let token = &token;
        ["edge-a", "edge-b"]
            .map(|name| scope.spawn(move || join(fleet, name, token, name, "1s")))
            .map(|t| t.join().unwrap())
    });
    let refusals: Vec<_> = outcomes.into_iter().filter_map(Result::err).collect();
    assert!(refusals.len() == 1 && refusals[0].contains("4 clusters have registered"), "{refusals:?}");

    let brief = fleet.token(&["--reusable", "--approve=*", "--ttl=1s"]);
    let mut number = 0;
    wait_for(DEADLINE, "the token to expire", || {
        number += 1;
        let name = format!("late-{number}");
        join(&fleet, &name, &brief, &name, "1s").err().filter(|error| error.contains("has expired")).ok_or(name)
    });
    api.fluvial(&["token", "revoke", token.split('.').nth(1).unwrap()]).unwrap();
    assert_refused(join(&fleet, "revoked", &token, "edge-c", "1s"), "not known to this hub");
    assert_refused(api.fluvial(&["token", "create", "--reusable", "--names", "Edge_*"]), "policy.names");
}

// - A cluster can register with an unexpired token of the agent's Kubernetes service account. A ClusterIssuer must have
//   signed it for the audience `fluvial-hub`.
// - An agent cannot register under a cluster name that another agent holds or has requested, unless it has the same
//   issuer.
// Promise: security/agent-isolation
#[test]
fn a_service_account_token_proves_its_cluster() {
    let fleet = Federation::start(1, &[]);
    let issuer = Issuer::start(&fleet.folder().join("issuer"));
    issuer.make_key("unpublished");
    let pin = fleet.api.fluvial(&["hub", "pin"]).unwrap().trim().parse().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let ask = |machine: &str, key: &str, (claim, value): (&str, serde_json::Value), name: Option<&str>| {
        let subject = "system:serviceaccount:fluvial-system:fluvial-member";
        let mut claims = json!({ "iss": issuer.url, "aud": ["fluvial-hub"], "sub": subject, "exp": unix_now() + 600 });
        claims[claim] = value;
        let file: PathBuf = fleet.folder().join("token");
        fs::write(&file, issuer.token(key, &claims)).unwrap();
        let hub = fleet.urls[0].clone();
        let data_dir = fleet.member_dir(machine);
        let cluster = name.map(str::to_owned);
        let config = JoinConfig { hub, token: "".into(), data_dir, cluster, node: None };
        let registration =
            Registration { service_account: Some((file, pin)), timeout: Some(DEADLINE), ..Registration::default() };
        runtime.block_on(register(config, registration, |_| ())).map(|joined| joined.cluster).map_err(|e| chain(&e))
    };
    let usual = || ("iat", json!(unix_now()));
    assert_refused(ask("a", "one", usual(), None), "no ClusterIssuer trusts this cluster");
    let spec = json!({ "issuer": issuer.url, "caBundle": issuer.ca, "policy": { "approve": ["*"] } });
    let trusted = json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "ClusterIssuer", "metadata": { "name": "lab" }, "spec": spec });
    fleet.api.apply(&trusted.to_string()).unwrap();
    assert_refused(ask("a", "unpublished", usual(), None), "no ClusterIssuer trusts this cluster");
    assert_refused(ask("a", "one", ("sub", json!("system:serviceaccount:team:default")), None), "is not of system:");
    assert_refused(ask("a", "one", ("aud", json!(["https://kubernetes.default.svc"])), None), "another audience");
    assert_refused(ask("a", "one", ("exp", json!(unix_now() - 600)), None), "has expired");
    assert_refused(ask("a", "one", usual(), Some("core")), "must match lab");
    assert_eq!(ask("a", "one", usual(), None).unwrap(), "lab");
    assert_eq!(ask("reinstalled", "one", usual(), None).unwrap(), "lab");
}
