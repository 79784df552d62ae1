//! The access table that maps every method to its allowed callers.
//!
//! Invariants: a gRPC method missing from the table is denied, and fails the build if it is in our protocol; all other
//! requests are REST, which is for users only, except for probes, webhooks and the web page's files. Rules rely on the
//! authenticated identity, never on what a request claims.

use axum::http::{HeaderMap, header};
use fluvial_base::compatibility;
use fluvial_base::helpers::text::printable;
use fluvial_certs::identity::Identity;
use fluvial_proto::METHODS;
use fluvial_proto::v1::hub_service_server::SERVICE_NAME as HUB;
use fluvial_proto::v1::peer_service_server::SERVICE_NAME as PEER;
use fluvial_raft::PEER_METADATA_FROM;
use thiserror::Error;

use crate::hooks::is_hook;
use crate::web::is_page;

/// Who may call a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// Anyone: the request carries its own credential.
    Anyone,
    /// The agents of member clusters, each for its own cluster.
    Clusters,
    /// Cluster nodes other than the member agent.
    Nodes,
    /// The hubs.
    Hubs,
    /// Hubs, each only with its own id as the sender.
    HubsAsThemselves,
    /// No caller: hubs do not serve the method.
    Nobody,
}

/// The rule for every method.
///
/// Hub membership is not checked here: a hub that was offline may not know who joined, and would reject the very leader
/// that could tell it. Removed hubs are rejected by the deny list.
const RULES: &[(&str, Rule)] = &[
    ("/fluvial.v1.JoinService/Join", Rule::Anyone),
    ("/fluvial.v1.AgentService/Session", Rule::Clusters),
    ("/fluvial.v1.AgentService/Renew", Rule::Clusters),
    ("/fluvial.v1.AgentService/PutBlocks", Rule::Clusters),
    ("/fluvial.v1.AgentService/GetBlock", Rule::Clusters),
    ("/fluvial.v1.AgentService/MissingBlocks", Rule::Clusters),
    ("/fluvial.v1.AgentService/Offer", Rule::Clusters),
    ("/fluvial.v1.AgentService/OfferOperation", Rule::Clusters),
    ("/fluvial.v1.AgentService/KeepOffers", Rule::Clusters),
    ("/fluvial.v1.AgentService/AdmitNode", Rule::Clusters),
    ("/fluvial.v1.AgentService/FindRangeHashes", Rule::Clusters),
    ("/fluvial.v1.AgentService/FindUndescribed", Rule::Clusters),
    ("/fluvial.v1.AgentService/ReportUsage", Rule::Clusters),
    ("/fluvial.v1.ReadService/Authorize", Rule::Clusters),
    ("/fluvial.v1.ReadService/ListReadable", Rule::Clusters),
    ("/fluvial.v1.NodeService/RenewNode", Rule::Nodes),
    ("/fluvial.v1.NodeService/FindMember", Rule::Nodes),
    ("/fluvial.v1.HubService/GetBlock", Rule::Hubs),
    ("/fluvial.v1.HubService/AskAgent", Rule::Hubs),
    ("/fluvial.v1.HubService/Beats", Rule::Hubs),
    ("/fluvial.v1.HubService/Renew", Rule::Hubs),
    ("/fluvial.v1.HubService/GetSharedKey", Rule::Hubs),
    ("/fluvial.v1.HubService/Describe", Rule::Hubs),
    ("/fluvial.v1.PeerService/AppendStream", Rule::HubsAsThemselves),
    ("/fluvial.v1.PeerService/Append", Rule::HubsAsThemselves),
    ("/fluvial.v1.PeerService/Vote", Rule::HubsAsThemselves),
    ("/fluvial.v1.PeerService/PreVote", Rule::HubsAsThemselves),
    ("/fluvial.v1.PeerService/InstallSnapshot", Rule::HubsAsThemselves),
    ("/fluvial.v1.PeerService/TransferLeader", Rule::HubsAsThemselves),
    ("/fluvial.v1.PeerService/Propose", Rule::HubsAsThemselves),
    ("/fluvial.v1.PeerService/ReadIndex", Rule::HubsAsThemselves),
    ("/fluvial.v1.PeerService/ChangeMembers", Rule::HubsAsThemselves),
    // Agents and nodes serve these to each other; a hub does not.
    ("/fluvial.v1.AgentService/FindMountedPaths", Rule::Nobody),
    ("/fluvial.v1.RelayService/List", Rule::Nobody),
    ("/fluvial.v1.RelayService/Stat", Rule::Nobody),
    ("/fluvial.v1.RelayService/GetAttributes", Rule::Nobody),
    ("/fluvial.v1.RelayService/Digest", Rule::Nobody),
    ("/fluvial.v1.RelayService/Read", Rule::Nobody),
    ("/fluvial.v1.RelayService/ReadBatch", Rule::Nobody),
    ("/fluvial.v1.RelayService/Cut", Rule::Nobody),
    ("/fluvial.v1.RelayService/GetOwners", Rule::Nobody),
    ("/fluvial.v1.RelayService/Write", Rule::Nobody),
    ("/fluvial.v1.ShareService/ReadShared", Rule::Nobody),
    ("/fluvial.v1.ShareService/DescribeShare", Rule::Nobody),
    ("/fluvial.v1.CopyService/TakePart", Rule::Nobody),
];

/// Fails the build if a protocol method has no rule, or a rule has no method.
const _: () = {
    let mut at = 0;
    while at < METHODS.len() {
        assert!(has_access_rule(METHODS[at]), "a protocol method has no access rule: add who may call it to RULES");
        at += 1;
    }
    assert!(RULES.len() == METHODS.len(), "an access rule matches no protocol method");
};

const fn has_access_rule(method: &str) -> bool {
    let mut at = 0;
    while at < RULES.len() {
        if is_same(RULES[at].0.as_bytes(), method.as_bytes()) {
            return true;
        }
        at += 1;
    }
    false
}

/// Compares two byte strings, because `==` is not available in a `const fn`.
const fn is_same(one: &[u8], other: &[u8]) -> bool {
    if one.len() != other.len() {
        return false;
    }
    let mut at = 0;
    while at < one.len() {
        if one[at] != other[at] {
            return false;
        }
        at += 1;
    }
    true
}

/// Paths that a load balancer may call unauthenticated; they only show that the hub is up.
pub(super) const PROBES: &[&str] = &["/healthz", "/livez", "/readyz", "/version", "/version/"];

/// The protocol that a request is routed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    Grpc,
    Rest,
}

/// Why a request was denied.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Denial {
    #[error("a client certificate or a user's token is needed to call {target}")]
    NoCertificate { family: Family, target: String },
    #[error("{identity} may not call {target}")]
    Forbidden { family: Family, identity: String, target: String },
}

/// Authorizes a request and selects its router.
///
/// # Errors
/// If the request is denied.
pub fn decide(path: &str, headers: &HeaderMap, identity: Option<&Identity>) -> Result<Family, Denial> {
    let (family, is_allowed) = if is_grpc(path, headers) {
        let rule = RULES.iter().find(|(method, _)| *method == path).map(|(_, rule)| *rule);
        (Family::Grpc, rule.is_some_and(|rule| rule.allows(identity, headers)))
    } else {
        // Probes and the web page's files are public, and a webhook checks its own token.
        let is_public = PROBES.contains(&path) || is_hook(path) || is_page(path);
        (Family::Rest, is_public || matches!(identity, Some(Identity::User { .. })))
    };
    if is_allowed {
        return Ok(family);
    }
    match identity {
        None => Err(Denial::NoCertificate { family, target: printable(path) }),
        Some(identity) => Err(Denial::Forbidden { family, identity: identity.path(), target: printable(path) }),
    }
}

/// If the request is a call from a hub with another protocol number, says which hub to upgrade. Raft checks its own
/// calls.
pub(super) fn hub_mismatch(path: &str, headers: &HeaderMap) -> Option<String> {
    if first_segment(path) != HUB {
        return None;
    }
    let number = compatibility::from_header(headers.get(compatibility::HEADER).and_then(|value| value.to_str().ok()));
    compatibility::mismatch("the called hub", "the calling hub", number)
}

/// Whether user tokens apply to a request. They are ignored where another credential, or none, is expected.
pub(super) fn takes_token(path: &str, headers: &HeaderMap) -> bool {
    !is_grpc(path, headers) && !PROBES.contains(&path) && !is_hook(path) && !is_page(path)
}

/// Whether a request is served even before the list of revoked certificates is loaded. Raft traffic is needed to load
/// that list, and health probes reveal nothing.
pub(super) fn precedes_deny_list(path: &str) -> bool {
    PROBES.contains(&path) || first_segment(path) == PEER
}

/// Whether a request is gRPC. Either the content type or the path suffices, so omitting one cannot switch to the REST
/// rules.
pub(super) fn is_grpc(path: &str, headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE).map_or(&b""[..], |value| value.as_bytes());
    content_type.starts_with(b"application/grpc") || first_segment(path).starts_with("fluvial.v1.")
}

fn first_segment(path: &str) -> &str {
    path.strip_prefix('/').and_then(|rest| rest.split('/').next()).unwrap_or_default()
}

impl Rule {
    /// Whether a caller with `identity` satisfies this rule. For `HubsAsThemselves`, the sender id in `headers` must be
    /// that of the hub's certificate.
    fn allows(self, identity: Option<&Identity>, headers: &HeaderMap) -> bool {
        match (self, identity) {
            (Self::Anyone, _)
            | (Self::Clusters, Some(Identity::Cluster { .. }))
            | (Self::Nodes, Some(Identity::Node { .. }))
            | (Self::Hubs, Some(Identity::Hub { .. })) => true,
            (Self::HubsAsThemselves, Some(Identity::Hub { id })) => {
                let from = headers.get(PEER_METADATA_FROM).and_then(|value| value.to_str().ok());
                from.and_then(|text| text.parse().ok()) == Some(*id)
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn grpc(from: Option<&str>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        if let Some(from) = from {
            headers.insert(PEER_METADATA_FROM, from.parse().unwrap());
        }
        headers
    }

    #[test]
    fn every_method_admits_only_its_own_caller_type() {
        let cluster = Identity::Cluster { name: "a".into() };
        let hub = Identity::Hub { id: 1 };
        let user = Identity::User { name: "ann".into(), groups: vec![] };
        let node = Identity::Node { cluster: "a".into(), name: "n".into() };
        let callers = [None, Some(&cluster), Some(&hub), Some(&user), Some(&node)];
        for (path, expected) in [
            ("/fluvial.v1.JoinService/Join", [true, true, true, true, true]),
            ("/fluvial.v1.AgentService/Session", [false, true, false, false, false]),
            ("/fluvial.v1.HubService/Beats", [false, false, true, false, false]),
            ("/fluvial.v1.PeerService/Vote", [false, false, true, false, false]),
            ("/fluvial.v1.UnknownService/Call", [false, false, false, false, false]),
            ("/grpc.health.v1.Health/Check", [false, false, false, false, false]),
            ("/", [false, false, false, false, false]),
            ("/fluvial.v1.NodeService/RenewNode", [false, false, false, false, true]),
            ("/fluvial.v1.RelayService/Read", [false, false, false, false, false]),
            ("/fluvial.v1.AgentService/Other", [false, false, false, false, false]),
            ("/fluvial.v1.AgentService/Session/", [false, false, false, false, false]),
            ("/fluvial.v1.AgentService", [false, false, false, false, false]),
        ] {
            let found = callers.map(|caller| decide(path, &grpc(Some("1")), caller) == Ok(Family::Grpc));
            assert_eq!(found, expected, "{path}");
        }
    }

    #[test]
    fn rest_is_for_users_and_probes_are_for_all() {
        let cluster = Identity::Cluster { name: "a".into() };
        let user = Identity::User { name: "ann".into(), groups: vec![] };
        let plain = HeaderMap::new();
        assert_eq!(decide("/apis", &plain, Some(&user)), Ok(Family::Rest));
        assert_eq!(decide("/livez", &plain, None), Ok(Family::Rest));
        assert!(matches!(decide("/apis", &plain, None), Err(Denial::NoCertificate { .. })));
        assert!(matches!(decide("/apis", &plain, Some(&cluster)), Err(Denial::Forbidden { .. })));
        let hooks = "/apis/fluvial.io/v1alpha1/namespaces/default/sourcehooks";
        assert_eq!(decide(&format!("{hooks}/h/notifications"), &plain, None), Ok(Family::Rest));
        for path in [
            hooks.to_owned(),
            format!("{hooks}/h"),
            format!("{hooks}//notifications"),
            format!("{hooks}/h/notifications/x"),
        ] {
            assert!(matches!(decide(&path, &plain, None), Err(Denial::NoCertificate { .. })), "{path}");
        }
    }

    #[test]
    fn a_service_is_not_reached_by_leaving_out_the_content_type() {
        let user = Identity::User { name: "ann".into(), groups: vec![] };
        let denied = decide("/fluvial.v1.PeerService/Vote", &HeaderMap::new(), Some(&user));
        assert!(matches!(denied, Err(Denial::Forbidden { family: Family::Grpc, .. })));
    }

    #[test]
    fn hub_cannot_claim_another_hubs_id() {
        let hub = Identity::Hub { id: 2 };
        let call = |from| decide("/fluvial.v1.PeerService/Vote", &grpc(from), Some(&hub)).is_ok();
        assert_eq!([call(Some("2")), call(Some("1")), call(None)], [true, false, false]);
    }
}
