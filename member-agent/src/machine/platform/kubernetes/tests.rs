//! Which of the hub's refusals end an operation of the cluster, and which pods may join as nodes.

use std::convert::Infallible;

use fluvial_operator::webhook::sidecar::AUDIENCE;
use fluvial_proto::v1::JoinRequest;
use fluvial_proto::v1::join_service_server::JoinService as _;
use serde_json::json;
use tokio::sync::watch;
use tonic::{Code, Request, Status};

use super::gate::Gate;
use super::{HubLink, Ledger, Refusal, blocks, refusal};

#[test]
fn a_missing_storage_or_grant_is_no_final_refusal_and_keeps_its_cause() {
    let of = |status: Status| refusal(&blocks::Error::Hub { op: "register", source: Box::new(status) });
    assert_eq!(of(Status::aborted("no Storage")), Refusal::Busy("no Storage".into()));
    assert_eq!(of(Status::invalid_argument("wrong mode")), Refusal::Final("wrong mode".into()));
}

/// Returns a client of a fake API server, which reports every token as belonging to a pod of `account` on the node
/// `one`.
fn api_server(account: &str) -> kube::Client {
    let user = json!({
        "username": format!("system:serviceaccount:{account}"),
        "extra": { "authentication.kubernetes.io/node-name": ["one"] },
    });
    let review = json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "metadata": {}, "spec": { "token": "t" },
        "status": { "authenticated": true, "audiences": [AUDIENCE], "user": user },
    });
    let answer = tower::service_fn(move |_: http::Request<kube::client::Body>| {
        let body = kube::client::Body::from(review.to_string().into_bytes());
        std::future::ready(Ok::<_, Infallible>(http::Response::new(body)))
    });
    kube::Client::new(answer, "agents")
}

// Only pods of the DaemonSet's service account can join as nodes, each as the node on which it runs.
#[tokio::test]
async fn only_a_pod_of_the_daemon_set_joins_and_only_as_its_own_node() {
    for (account, node, code, message) in [
        // This pod passes the authorization check, and fails only because no hub is connected to issue its certificate.
        ("agents:fluvial-node", "one", Code::Unavailable, "no connection to any hub"),
        ("agents:fluvial-node", "two", Code::PermissionDenied, "the pod runs on node"),
        ("agents:default", "one", Code::PermissionDenied, "is not system:serviceaccount:agents:fluvial-node"),
        ("team:fluvial-node", "one", Code::PermissionDenied, "is not system:serviceaccount:agents:fluvial-node"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let link = HubLink::new(watch::Sender::new(None).subscribe(), || false);
        let gate = Gate::new(api_server(account), link, Ledger::open(folder.path()).unwrap());
        let request = JoinRequest { token: "t".to_owned(), node: node.to_owned(), ..JoinRequest::default() };
        let status = gate.join(Request::new(request)).await.map(drop).unwrap_err();
        assert!(status.code() == code && status.message().contains(message), "{account} as {node}: {status}");
    }
}
