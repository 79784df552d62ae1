//! For each gRPC method: who may call it, and the status that an empty request gets.

use axum::http::StatusCode;
use fluvial_proto::METHODS;
use tonic::Code;

use super::callers::{Callers, Outcome, TestIdentity};

/// The identities allowed to make a call; all others are denied.
const ANYONE: &[TestIdentity] = &[
    TestIdentity::Nobody,
    TestIdentity::UserWithoutRights,
    TestIdentity::Administrator,
    TestIdentity::Agent,
    TestIdentity::OtherAgent,
    TestIdentity::Node,
    TestIdentity::Hub,
];
const AGENTS: &[TestIdentity] = &[TestIdentity::Agent, TestIdentity::OtherAgent];
const NODES: &[TestIdentity] = &[TestIdentity::Node];
const HUBS: &[TestIdentity] = &[TestIdentity::Hub];
const NONE: &[TestIdentity] = &[];

/// One row for each gRPC method: its name, the identities that may call it, and the status that an empty request gets.
const LINES: &[(&str, &[TestIdentity], Code)] = &[
    ("JoinService/Join", ANYONE, Code::InvalidArgument),
    ("AgentService/Session", AGENTS, Code::InvalidArgument),
    ("AgentService/Renew", AGENTS, Code::InvalidArgument),
    ("AgentService/PutBlocks", AGENTS, Code::InvalidArgument),
    ("AgentService/GetBlock", AGENTS, Code::InvalidArgument),
    ("AgentService/MissingBlocks", AGENTS, Code::Ok),
    ("AgentService/FindRangeHashes", AGENTS, Code::InvalidArgument),
    ("AgentService/FindUndescribed", AGENTS, Code::Ok),
    ("AgentService/Offer", AGENTS, Code::InvalidArgument),
    ("AgentService/OfferOperation", AGENTS, Code::InvalidArgument),
    ("AgentService/KeepOffers", AGENTS, Code::Ok),
    ("AgentService/AdmitNode", AGENTS, Code::InvalidArgument),
    ("AgentService/ReportUsage", AGENTS, Code::InvalidArgument),
    ("ReadService/Authorize", AGENTS, Code::InvalidArgument),
    ("ReadService/ListReadable", AGENTS, Code::InvalidArgument),
    ("NodeService/RenewNode", NODES, Code::InvalidArgument),
    ("NodeService/FindMember", NODES, Code::Ok),
    ("HubService/GetBlock", HUBS, Code::InvalidArgument),
    ("HubService/AskAgent", HUBS, Code::NotFound),
    ("HubService/Beats", HUBS, Code::Ok),
    ("HubService/Renew", HUBS, Code::InvalidArgument),
    ("HubService/GetSharedKey", HUBS, Code::InvalidArgument),
    ("HubService/Describe", HUBS, Code::Ok),
    ("PeerService/AppendStream", HUBS, Code::Ok),
    ("PeerService/Append", HUBS, Code::InvalidArgument),
    ("PeerService/Vote", HUBS, Code::InvalidArgument),
    ("PeerService/PreVote", HUBS, Code::InvalidArgument),
    ("PeerService/InstallSnapshot", HUBS, Code::InvalidArgument),
    ("PeerService/TransferLeader", HUBS, Code::InvalidArgument),
    ("PeerService/Propose", HUBS, Code::Ok),
    ("PeerService/ReadIndex", HUBS, Code::Ok),
    ("PeerService/ChangeMembers", HUBS, Code::InvalidArgument),
    ("AgentService/FindMountedPaths", NONE, Code::Unimplemented),
    ("RelayService/List", NONE, Code::Unimplemented),
    ("RelayService/Stat", NONE, Code::Unimplemented),
    ("RelayService/GetAttributes", NONE, Code::Unimplemented),
    ("RelayService/Digest", NONE, Code::Unimplemented),
    ("RelayService/Read", NONE, Code::Unimplemented),
    ("RelayService/ReadBatch", NONE, Code::Unimplemented),
    ("RelayService/Cut", NONE, Code::Unimplemented),
    ("RelayService/GetOwners", NONE, Code::Unimplemented),
    ("RelayService/Write", NONE, Code::Unimplemented),
    ("ShareService/ReadShared", NONE, Code::Unimplemented),
    ("ShareService/DescribeShare", NONE, Code::Unimplemented),
    ("CopyService/TakePart", NONE, Code::Unimplemented),
    // Nonexistent methods.
    ("AgentService/Unknown", NONE, Code::Unimplemented),
    ("UnknownService/Call", NONE, Code::Unimplemented),
];

fn path(method: &str) -> String {
    format!("/fluvial.v1.{method}")
}

#[test]
fn matrix_covers_every_grpc_method() {
    let lines: Vec<String> = LINES.iter().map(|(method, ..)| path(method)).collect();
    let missing: Vec<_> = METHODS.iter().filter(|method| !lines.iter().any(|line| line == *method)).collect();
    assert!(missing.is_empty(), "add a row to the matrix for {missing:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_grpc_method_admits_only_its_allowed_callers() {
    let callers = Callers::new().await;
    let cluster_id = callers.hub.hub.record().cluster_id.clone();
    let protocol = fluvial_base::compatibility::PROTOCOL.to_string();
    let mut wrong = Vec::new();
    for who in TestIdentity::ALL {
        let mut connection = None;
        for (method, open_to, answer) in LINES {
            let expected = if who.fails_handshake() {
                Outcome::ConnectionRefused
            } else {
                let code = match who {
                    _ if open_to.contains(&who) => *answer,
                    TestIdentity::Nobody => Code::Unauthenticated,
                    _ => Code::PermissionDenied,
                };
                Outcome::Answer { status: StatusCode::OK, grpc: Some((code as i32).to_string()) }
            };
            let from = if who == TestIdentity::RemovedHub { "9" } else { "1" };
            let headers = [
                ("content-type", "application/grpc"),
                ("te", "trailers"),
                ("fluvial-cluster", cluster_id.as_str()),
                ("fluvial-from", from),
                ("fluvial-to", "1"),
                ("fluvial-protocol", protocol.as_str()),
            ];
            let received = callers.call(&mut connection, who, ("POST", &path(method)), &headers, &[0; 5]).await;
            if received != expected {
                wrong.push(format!("{method} as {who:?}: {received:?} instead of {expected:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    callers.hub.hub.shutdown().await;
}
