//! The request handler in front of all services: authentication, deny list and access rules.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Request, Response, StatusCode, header};
use axum::response::IntoResponse as _;
use fluvial_base::compatibility::{self, PROTOCOL};
use fluvial_certs::identity::Identity;
use fluvial_certs::listen::{self, Answer, Authenticator, Limits, Peer, Splice};
use fluvial_hub_api::guards::impersonation::acts_as;
use fluvial_hub_api::sending::within_budget;
use fluvial_hub_api::{QUERY_PATH, Starting};
use fluvial_hub_core::access::{Bearer, Caller};
use fluvial_hub_core::audit::call::Call;
use fluvial_hub_core::audit::{AuditBuffer, Origin};
use fluvial_hub_core::clock::SharedClock;
use fluvial_hub_core::oidc::Providers;
use fluvial_hub_core::rights::AuthorizationCache;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use jiff::Timestamp;
use tower::ServiceExt as _;

use super::access::{Denial, Family, PROBES, decide, hub_mismatch, is_grpc, precedes_deny_list, takes_token};
use super::services::Services;
use super::{expired, tokens};

/// HTTP/2 flow control windows: 256 KiB per stream (a quarter of the largest block), 1 MiB per connection.
const STREAM_WINDOW: u32 = 256 * 1024;
const CONNECTION_WINDOW: u32 = 1024 * 1024;
/// Larger windows for the few hubs, whose log entries and snapshots must not wait for window updates.
const HUB_STREAM_WINDOW: u32 = 4 * 1024 * 1024;
const HUB_CONNECTION_WINDOW: u32 = 8 * 1024 * 1024;
/// The HTTP/2 streams per connection of an agent, which needs one for its session and a few for blocks.
const AGENT_STREAMS: u32 = 16;
/// The HTTP/2 streams per connection of a hub or a user, who may watch many things at a time.
const STREAMS: u32 = 256;

/// If a user's request has this header, the response has it too, with the comma-separated addresses of the hubs.
const HUBS_HEADER: &str = "fluvial-hubs";

/// The hub's access rules and services, which all clones of the handler share.
#[derive(Clone)]
pub(super) struct RequestHandler {
    pub(super) authenticator: Authenticator,
    pub(super) services: Arc<Services>,
    pub(super) rights: AuthorizationCache,
    pub(super) providers: Arc<Providers>,
    pub(super) audit: AuditBuffer,
    pub(super) clock: SharedClock,
    pub(super) grace_period: Duration,
}

impl listen::RequestHandler for RequestHandler {
    fn limits(&self, peer: &Peer) -> Limits {
        let (streams, stream_window, connection_window) = match peer.verified.as_ref().map(|v| &v.identity) {
            Some(Identity::Hub { .. }) => (STREAMS, HUB_STREAM_WINDOW, HUB_CONNECTION_WINDOW),
            Some(Identity::Cluster { .. } | Identity::Node { .. }) => (AGENT_STREAMS, STREAM_WINDOW, CONNECTION_WINDOW),
            _ => (STREAMS, STREAM_WINDOW, CONNECTION_WINDOW),
        };
        Limits { streams, stream_window, connection_window }
    }

    /// Admits a request, passes it to its router, and then records it in the metrics and, if needed, the audit log.
    fn answer(&self, peer: &Peer, request: Request<Incoming>) -> Answer {
        let handler = self.clone();
        let peer = peer.clone();
        Box::pin(async move {
            let started_at = tokio::time::Instant::now();
            let is_grpc = is_grpc(request.uri().path(), request.headers());
            let method = request.method().clone();
            let uri = request.uri().clone();
            let mut origin = Origin::new(&peer);
            let mut response = match handler.admit(&peer, &mut origin, request).await {
                Ok((router, request)) => {
                    // The router consumes the request, so first take from it what the response's headers and budget
                    // need.
                    let hubs_header = handler.hubs_asked_for(&request);
                    let warning = request.extensions().get::<Bearer>().and_then(|bearer| bearer.warning);
                    let user = request.extensions().get::<Caller>().and_then(Caller::user_info);
                    let memory_account = user.map(|user_info| handler.services.memory.account(user_info.user));
                    let Ok(mut response) = router.oneshot(request.map(Body::new)).await;
                    // Count the response towards the user's memory budget.
                    if let Some(memory_account) = memory_account {
                        let only_reads = method.is_safe() || uri.path() == QUERY_PATH;
                        response = within_budget(response, &memory_account, only_reads);
                    }
                    if let Some(Ok(warning)) = warning.map(|text| format!("299 - \"{text}\"").parse()) {
                        response.headers_mut().append(header::WARNING, warning);
                    }
                    if let Some(hubs_header) = hubs_header {
                        response.headers_mut().insert(HUBS_HEADER, hubs_header);
                    }
                    response
                }
                Err(refusal) => *refusal,
            };
            if !is_grpc {
                response.headers_mut().insert(compatibility::HEADER, header::HeaderValue::from(PROTOCOL));
            }
            handler.services.requests.record(is_grpc, &response, started_at.elapsed());
            if Call::may_need_audit(is_grpc, &uri, &response)
                && let Some(entry) =
                    Call::new(origin, is_grpc, &method, &uri).audit_entry(&response, handler.clock.now())
            {
                handler.audit.put(entry);
            }
            response
        })
    }

    /// Accepts an agent's request to relay a connection to another agent. Refused until revoked certificates are known.
    fn splice(&self, caller: Identity, message: Vec<u8>) -> BoxFuture<'static, Result<Splice, String>> {
        // The counter is 0 until the deny list has been loaded.
        if *self.authenticator.denied_changed.borrow() == 0 {
            return Box::pin(std::future::ready(Err(Starting::MESSAGE.to_owned())));
        }
        self.services.splices.clone().accept(caller, message)
    }
}

impl RequestHandler {
    /// The value of the response header with the hubs' addresses, if an authenticated caller has requested it.
    fn hubs_asked_for(&self, request: &Request<Incoming>) -> Option<header::HeaderValue> {
        let is_authenticated = matches!(request.extensions().get::<Caller>(), Some(Caller(Some(_))));
        if !is_authenticated || !request.headers().contains_key(HUBS_HEADER) {
            return None;
        }
        self.services.peers.addresses_for_clients().join(",").parse().ok()
    }

    /// Authenticates and authorizes a request. Returns its router or an error response, and records the caller in
    /// `origin`.
    async fn admit(
        &self,
        peer: &Peer,
        origin: &mut Origin,
        mut request: Request<Incoming>,
    ) -> Result<(axum::Router, Request<Incoming>), Box<Response<Body>>> {
        if !is_grpc(request.uri().path(), request.headers())
            && !PROBES.contains(&request.uri().path())
            && let Some(message) = protocol_mismatch(request.headers())
        {
            return Err(refusal(Family::Rest, StatusCode::UPGRADE_REQUIRED, &message).into());
        }
        // Identify the caller by certificate or else by token, and apply the access rules and the deny list.
        let peer = &self.check_expiry(peer, origin, &request)?;
        let verified_certificate = peer.verified.as_deref();
        let bearer = if verified_certificate.is_none() { self.bearer(&request).await? } else { None };
        let identity = verified_certificate
            .map(|certificate| &certificate.identity)
            .or(bearer.as_ref().map(|(_, identity)| identity));
        origin.is(identity);
        let family = decide(request.uri().path(), request.headers(), identity).map_err(|denial| denied(&denial))?;
        if let Some(Err(error)) = verified_certificate.map(|certificate| self.authenticator.denied.check(certificate)) {
            return Err(refusal(family, StatusCode::FORBIDDEN, &error.to_string()).into());
        }
        if let Some(why) = hub_mismatch(request.uri().path(), request.headers()) {
            return Err(refusal(family, StatusCode::SERVICE_UNAVAILABLE, &why).into());
        }
        // Until the store is migrated, and the deny list and the rights have been loaded once, only probes and Raft
        // traffic are served.
        let has_synced = self.services.store_format.is_current()
            && *self.authenticator.denied_changed.borrow() > 0
            && (family == Family::Grpc || self.rights.are_known());
        if !has_synced {
            if !precedes_deny_list(request.uri().path()) {
                return Err(starting(family));
            }
            request.extensions_mut().insert(Starting);
        }

        // Choose the router, and attach what its handlers need to know about the caller.
        request.extensions_mut().insert(peer.clone());
        let router = match family {
            Family::Grpc => &self.services.grpc,
            Family::Rest => {
                let caller = acts_as(request.headers(), &self.rights, Caller(identity.cloned()));
                let caller = caller.map_err(|error| Box::new(error.into_response()))?;
                origin.acts_as(&caller);
                request.extensions_mut().insert(caller);
                request.extensions_mut().insert(self.rights.clone());
                if let Some((bearer, _)) = bearer {
                    peer.known.store(true, Ordering::Relaxed);
                    request.extensions_mut().insert(bearer);
                }
                &self.services.rest
            }
        };
        request.extensions_mut().insert(origin.clone());
        Ok((router.clone(), request))
    }

    /// Refuses a request whose certificate has expired, unless it is a renewal within the grace period. Returns the
    /// peer for the request, in which such a renewal's certificate counts as verified.
    fn check_expiry(
        &self,
        peer: &Peer,
        origin: &mut Origin,
        request: &Request<Incoming>,
    ) -> Result<Peer, Box<Response<Body>>> {
        // Use the system clock, as the TLS handshake does. It may have jumped since the connection was opened.
        let now = Timestamp::now();
        // A certificate may have expired before the handshake (`peer.expired`), or while the connection was open.
        let lapsed = peer.verified.as_ref().filter(|leaf| leaf.identity.has_grace_period() && leaf.not_after < now);
        let Some(leaf) = peer.expired.as_ref().or(lapsed) else { return Ok(peer.clone()) };
        origin.is(Some(&leaf.identity));
        let path = request.uri().path();
        expired::check(leaf, path, now, self.grace_period).map_err(|error| {
            let family = if is_grpc(path, request.headers()) { Family::Grpc } else { Family::Rest };
            Box::new(refusal(family, error.code(), &error.to_string()))
        })?;
        Ok(Peer { verified: Some(leaf.clone()), ..peer.clone() })
    }

    /// Authenticates the request's bearer token, if any.
    async fn bearer(&self, request: &Request<Incoming>) -> Result<Option<(Bearer, Identity)>, Box<Response<Body>>> {
        let text = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let token = text.and_then(|text| text.strip_prefix("Bearer ")).map(str::trim);
        let Some(token) = token else { return Ok(None) };
        if !takes_token(request.uri().path(), request.headers()) {
            return Ok(None);
        }
        if !self.rights.are_known() {
            return Err(starting(Family::Rest));
        }
        let authenticated = tokens::authenticate(&self.rights, &self.providers, token.into(), self.clock.now()).await;
        authenticated.map(Some).map_err(|error| Box::new(error.into_response()))
    }
}

/// Says which side to upgrade, if the request is from a Fluvial client with another protocol number. Other clients,
/// such as kubectl, state no number and are served.
fn protocol_mismatch(headers: &HeaderMap) -> Option<String> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    // The command line and the SDK of protocol 1 state no number either. The command line has no `User-Agent`, but it
    // asks for the hubs' addresses in every request.
    let is_fluvial = headers.contains_key(compatibility::HEADER)
        || text("user-agent").map_or(headers.contains_key(HUBS_HEADER), |agent| agent.starts_with("fluvial-python/"));
    let number = compatibility::from_header(text(compatibility::HEADER));
    compatibility::mismatch("the hub", "this client", number).filter(|_| is_fluvial)
}

fn denied(denial: &Denial) -> Box<Response<Body>> {
    let (family, code) = match denial {
        Denial::NoCertificate { family, .. } => (*family, StatusCode::UNAUTHORIZED),
        Denial::Forbidden { family, .. } => (*family, StatusCode::FORBIDDEN),
    };
    refusal(family, code, &denial.to_string()).into()
}

/// The response while the access rules are not loaded yet.
fn starting(family: Family) -> Box<Response<Body>> {
    refusal(family, StatusCode::SERVICE_UNAVAILABLE, Starting::MESSAGE).into()
}

/// An error response for the protocol: a gRPC status or a Kubernetes Status.
fn refusal(family: Family, code: StatusCode, message: &str) -> Response<Body> {
    let (grpc, reason) = match code {
        StatusCode::UNAUTHORIZED => (tonic::Code::Unauthenticated, "Unauthorized"),
        StatusCode::FORBIDDEN => (tonic::Code::PermissionDenied, "Forbidden"),
        StatusCode::UPGRADE_REQUIRED => (tonic::Code::FailedPrecondition, "ProtocolMismatch"),
        _ => (tonic::Code::Unavailable, "ServiceUnavailable"),
    };
    match family {
        Family::Grpc => tonic::Status::new(grpc, message).into_http(),
        Family::Rest => {
            let status = serde_json::json!({
                "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": message,
                "reason": reason, "code": code.as_u16(),
            });
            let mut response = Response::new(Body::from(status.to_string()));
            *response.status_mut() = code;
            response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
            if code == StatusCode::SERVICE_UNAVAILABLE {
                response.headers_mut().insert(header::RETRY_AFTER, header::HeaderValue::from_static("1"));
            }
            response
        }
    }
}
