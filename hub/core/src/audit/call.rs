//! Decides from a response whether and how its request is audited.

use axum::body::Body;
use axum::http::{Method, Response, Uri};
use fluvial_base::helpers::text::printable;
use fluvial_kinds::kinds::core::Secret;
use fluvial_kinds::resource::Resource as _;
use jiff::Timestamp;
use tonic::Code;

use super::{AuditAction, Entry, Origin};
use crate::path::{is_true, segments};

/// Methods that issue a certificate, with their audit verbs. All their failures are audited. Joins are audited
/// separately, where the token's name is known.
const ISSUING: &[(&str, &str)] = &[
    ("/fluvial.v1.AgentService/Renew", "renew"),
    ("/fluvial.v1.NodeService/RenewNode", "renew"),
    ("/fluvial.v1.HubService/Renew", "renew"),
];

/// The header with the status of a trailers-only gRPC response.
const GRPC_STATUS: &str = "grpc-status";

/// In the extensions of an error response: the request was a dry run, which its URI may not show.
#[derive(Debug, Clone, Copy)]
pub struct FailedDryRun;

/// A completed request.
#[derive(Debug, Clone)]
pub struct Call {
    pub origin: Origin,
    pub act: AuditAction,
    is_grpc: bool,
    /// Whether the request is a mutation.
    changes: bool,
    is_dry_run: bool,
}

impl Call {
    /// Classifies a request by its method and path. Of the gRPC calls, only those that issue a certificate count as
    /// mutations.
    pub fn new(origin: Origin, is_grpc: bool, method: &Method, uri: &Uri) -> Self {
        if is_grpc {
            let issues = ISSUING.iter().find(|(path, _)| *path == uri.path()).map(|(_, verb)| *verb);
            let act = match issues {
                Some(verb) => AuditAction::of_fleet(verb, "certificates", &origin.user),
                None => AuditAction { verb: "call".to_owned(), name: printable(uri.path()), ..AuditAction::default() },
            };
            return Self { origin, act, is_grpc, changes: issues.is_some(), is_dry_run: false };
        }
        let act = audit_action(method, uri);
        let reads = matches!(act.verb.as_str(), "get" | "list" | "watch" | "query");
        let is_dry_run = uri.query().is_some_and(|query| query.split('&').any(|pair| pair == "dryRun=All"));
        Self { origin, act, is_grpc, changes: !reads, is_dry_run }
    }

    /// Whether a response may need an audit entry. This cheap test rules out most responses before `audit_entry`
    /// decides.
    ///
    /// Errors pass it, as do snapshot downloads and the paths under `/api/`, where Secrets are read.
    pub fn may_need_audit(is_grpc: bool, uri: &Uri, response: &Response<Body>) -> bool {
        if is_grpc {
            return response.headers().contains_key(GRPC_STATUS);
        }
        response.status().as_u16() >= 400 || uri.path().starts_with("/api/") || uri.path().ends_with("/hubs/snapshot")
    }

    /// Returns an audit entry if the request was denied, was a failed write, read a Secret or downloaded a hub
    /// snapshot.
    pub fn audit_entry(&self, response: &Response<Body>, now: Timestamp) -> Option<Entry> {
        let code = if self.is_grpc { grpc_code(response)? } else { u32::from(response.status().as_u16()) };
        let is_denied = matches!(code, 401 | 403);
        let is_failed_write = self.changes && code >= 400;
        let is_secret_read =
            code < 400 && !self.changes && self.act.api_group.is_empty() && self.act.resource == Secret::INFO.plural;
        let is_snapshot_download = self.act.resource == "hubs" && self.act.name == "snapshot";
        (is_denied || is_failed_write || is_secret_read || is_snapshot_download).then(|| {
            let mut entry = self.origin.entry(&self.act, code, now);
            let is_dry_run = self.is_dry_run || response.extensions().get::<FailedDryRun>().is_some();
            // Anonymous requests share one entry, which may stand for real ones too.
            if is_failed_write && is_dry_run && !entry.user.is_empty() {
                entry.add(Entry::DRY_RUN);
            }
            entry
        })
    }
}

/// The HTTP equivalent of the gRPC status in a response's headers. Returns `None` if the headers have none, as when the
/// status follows the body in trailers.
fn grpc_code(response: &Response<Body>) -> Option<u32> {
    let code = response.headers().get(GRPC_STATUS)?.to_str().ok()?.parse::<i32>().ok()?;
    Some(http_code(Code::from_i32(code)))
}

/// The closest HTTP status to a gRPC code.
pub fn http_code(code: Code) -> u32 {
    match code {
        Code::Ok => 200,
        Code::InvalidArgument | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted | Code::FailedPrecondition => 409,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded | Code::Cancelled => 504,
        Code::Internal | Code::Unknown | Code::DataLoss => 500,
    }
}

/// Derives verb and target from the method and path alone, since the request may have been rejected before routing.
fn audit_action(method: &Method, uri: &Uri) -> AuditAction {
    let path = uri.path();
    // Decode the path as the API does, or percent-encoding could evade the audit.
    let parts = segments(path).unwrap_or_else(|_| path.trim_matches('/').split('/').map(str::to_owned).collect());
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    let (api_group, rest) = match parts.as_slice() {
        ["api", _, rest @ ..] if !rest.is_empty() => ("", rest),
        ["apis", group, _, rest @ ..] if !rest.is_empty() => (*group, rest),
        _ => {
            let verb = method.as_str().to_ascii_lowercase();
            let verb = if verb == "head" { "get".to_owned() } else { verb };
            return AuditAction { verb: printable(&verb), name: printable(path), ..AuditAction::default() };
        }
    };

    // Split the rest of the path into namespace, resource, name and subresource. `namespaces/NAME/status` addresses the
    // namespace object itself.
    let (namespace, rest) = match rest {
        ["namespaces", namespace, rest @ ..] if !rest.is_empty() && *rest != ["status"] => (*namespace, rest),
        rest => ("", rest),
    };
    let (resource, name, subresource) = match rest {
        [resource] => (*resource, "", ""),
        [resource, name] => (*resource, *name, ""),
        [resource, name, subresource, ..] => (*resource, *name, *subresource),
        [] => ("", "", ""),
    };
    let is_watch_parameter = |pair: &str| pair == "watch" || pair.strip_prefix("watch=").is_some_and(is_true);
    let asks_to_watch = uri.query().is_some_and(|query| query.split('&').any(is_watch_parameter));
    let verb = match (method.as_str(), name.is_empty()) {
        ("POST", _) if resource == "query" => "query",
        ("GET" | "HEAD", true) if asks_to_watch => "watch",
        ("GET" | "HEAD", true) => "list",
        ("GET" | "HEAD", false) => "get",
        ("POST", _) => "create",
        ("PUT", _) => "update",
        ("PATCH", _) => "patch",
        ("DELETE", true) => "deletecollection",
        ("DELETE", false) => "delete",
        _ => "other",
    };
    AuditAction {
        verb: verb.to_owned(),
        api_group: printable(api_group),
        resource: printable(&if subresource.is_empty() {
            resource.to_owned()
        } else {
            format!("{resource}/{subresource}")
        }),
        namespace: printable(namespace),
        name: printable(name),
    }
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;

    use super::*;

    fn call(method: &str, uri: &str) -> Call {
        Call::new(Origin::default(), false, &method.parse().unwrap(), &uri.parse().unwrap())
    }

    #[test]
    fn audit_action_is_derived_from_method_and_path() {
        for (method, uri, expected) in [
            ("GET", "/api/v1/namespaces/a/secrets?watch=true", "watch .secrets a/"),
            ("GET", "/api/v1/namespaces/a/secrets?limit=1&watch=True", "watch .secrets a/"),
            ("GET", "/api/v1/namespaces/a/secrets?watch=false", "list .secrets a/"),
            ("GET", "/api/v1/namespaces/a", "get .namespaces /a"),
            ("PUT", "/api/v1/namespaces/a/status", "update .namespaces/status /a"),
            ("POST", "/apis/data.fluid.io/v1alpha1/namespaces/a/datasets", "create data.fluid.io.datasets a/"),
            ("PATCH", "/apis/fluvial.io/v1alpha1/clusters/c/status", "patch fluvial.io.clusters/status /c"),
            ("DELETE", "/apis/fluvial.io/v1alpha1/clusters", "deletecollection fluvial.io.clusters /"),
            ("DELETE", "/apis/fluvial.io/v1alpha1/hubs/2", "delete fluvial.io.hubs /2"),
            ("POST", "/apis/fluvial.io/v1alpha1/query", "query fluvial.io.query /"),
            ("HEAD", "/metrics", "get . //metrics"),
            ("POST", "/apis", "post . //apis"),
        ] {
            let AuditAction { verb, api_group, resource, namespace, name } = call(method, uri).act;
            assert_eq!(format!("{verb} {api_group}.{resource} {namespace}/{name}"), expected, "{method} {uri}");
        }
    }

    #[test]
    fn denials_failed_writes_and_secret_reads_are_audited() {
        let datasets = "/apis/data.fluid.io/v1alpha1/namespaces/a/datasets";
        for (method, uri, code, expected) in [
            ("GET", datasets, 200, false),
            ("GET", datasets, 404, false),
            ("GET", datasets, 403, true),
            ("GET", "/apis", 401, true),
            ("POST", "/apis/fluvial.io/v1alpha1/hubs/snapshot", 200, true),
            ("POST", datasets, 201, false),
            ("POST", datasets, 422, true),
            ("POST", "/apis/fluvial.io/v1alpha1/query", 400, false),
            ("GET", "/api/v1/namespaces/a/secrets/s", 200, true),
            ("GET", "/api/v1/secrets", 200, true),
            ("GET", "/api/v1/namespaces/a/%73ecrets/s", 200, true),
            ("GET", "/api/v1/namespaces/a/secrets/s", 404, false),
            ("POST", "/api/v1/namespaces/a/secrets", 201, false),
        ] {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::from_u16(code).unwrap();
            let audited = call(method, uri).audit_entry(&response, Timestamp::UNIX_EPOCH);
            assert_eq!(audited.is_some(), expected, "{method} {uri} {code}");
            assert!(!expected || Call::may_need_audit(false, &uri.parse().unwrap(), &response), "{uri}");
            assert!(audited.is_none_or(|entry| entry.code == u32::from(code)));
        }
    }

    #[test]
    fn a_failed_dry_run_is_marked() {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::CONFLICT;
        for (query, expected) in [("storage=s&dryRun=All", "dry run"), ("storage=s", "")] {
            let mut call =
                call("DELETE", &format!("/apis/data.fluid.io/v1alpha1/namespaces/a/datasets/d/copies?{query}"));
            call.origin.user = "user/ann".to_owned();
            assert_eq!(call.audit_entry(&response, Timestamp::UNIX_EPOCH).unwrap().message, expected);
        }
    }

    #[test]
    fn denied_grpc_calls_and_failed_renewals_are_audited() {
        let audited = |path: &str, code: Code| {
            let response = tonic::Status::new(code, "no").into_http::<Body>();
            let call = Call::new(Origin::default(), true, &Method::POST, &path.parse().unwrap());
            call.audit_entry(&response, Timestamp::UNIX_EPOCH).map(|entry| (entry.verb, entry.code))
        };
        assert_eq!(audited("/fluvial.v1.PeerService/Vote", Code::PermissionDenied), Some(("call".to_owned(), 403)));
        assert_eq!(audited("/fluvial.v1.AgentService/Session", Code::InvalidArgument), None);
        assert_eq!(audited("/fluvial.v1.AgentService/Renew", Code::InvalidArgument), Some(("renew".to_owned(), 400)));
    }
}
