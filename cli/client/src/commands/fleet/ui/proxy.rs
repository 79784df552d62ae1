//! The loopback server of `fluvial ui`.
//!
//! Invariants: every request needs the session token, except those that load the page and sign in; a browser never
//! sends that token by itself; a request for another host name (DNS rebinding) or from another origin is refused; only
//! listed headers are forwarded.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::response::{Html, IntoResponse as _, Json, Redirect, Response};
use http::header::{self, HeaderName};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use kube::Client;
use serde_json::json;
use subtle::ConstantTimeEq as _;
use tokio::sync::watch;

use crate::client::RESPONSE_TIMEOUT;

/// The limit for a request body. It is above the hub's own limits for objects and queries.
const MAX_BODY: usize = 4 << 20;
const FORWARDED: [HeaderName; 5] =
    [header::ACCEPT, header::ACCEPT_ENCODING, header::CONTENT_TYPE, header::IF_NONE_MATCH, header::RANGE];

/// What a browser gets in place of the page, whose files are the hub's. It reloads itself, and keeps its address.
const WAITING_PAGE: &str = "<!doctype html><html lang=en><meta name=color-scheme content='light dark'>\
    <title>Fluvial</title><h1>The hub does not answer</h1>\
    <p>This page opens by itself when the hub is back. <code>fluvial status</code> says what is wrong.\
    <script>setTimeout(() => location.reload(), 3000)</script>";
const REFUSED_PAGE: &str = "<!doctype html><html lang=en><meta name=color-scheme content='light dark'>\
    <title>Fluvial</title><h1>The hub refused your credential</h1>\
    <p>It has expired or was revoked. Get a new kubeconfig, and run <code>fluvial ui</code> again.";

struct Proxy {
    client: Client,
    /// The code that signs the next browser in.
    code: watch::Sender<String>,
    token: String,
}

pub(super) fn random_secret() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Builds the local server, with a new session token. `code` holds the current sign-in code, and receives the next one
/// after each sign-in.
pub(super) fn router(client: Client, code: watch::Sender<String>) -> Router {
    Router::new().fallback(answer).with_state(Arc::new(Proxy { client, code, token: random_secret() }))
}

/// Handles every request of the browser. Signing in and loading the page's own files need no session token. Any other
/// request is forwarded to the hub only if it has the token.
async fn answer(State(proxy): State<Arc<Proxy>>, request: Request) -> Response {
    let (request, body) = request.into_parts();
    if !is_from_the_page(&request.headers) {
        return failure(StatusCode::FORBIDDEN, "only the page at the link that `fluvial ui` printed may use this port");
    }
    let Ok(Ok(body)) = tokio::time::timeout(RESPONSE_TIMEOUT, to_bytes(body, MAX_BODY)).await else {
        return failure(StatusCode::PAYLOAD_TOO_LARGE, "the request is incomplete or larger than 4 MiB");
    };
    match (&request.method, request.uri.path()) {
        (&Method::GET, "/" | "/ui") => Redirect::temporary("/ui/").into_response(),
        (&Method::GET, "/ui/config") => Json(json!({ "local": true, "providers": [] })).into_response(),
        (&Method::POST, "/ui/session") => proxy.sign_in(&body),
        (&Method::GET, path) if is_page_file(path) => match proxy.forward(&request, Vec::new()).await {
            answer if path == "/ui/" && answer.status().is_client_error() => {
                (answer.status(), Html(REFUSED_PAGE)).into_response()
            }
            answer if path == "/ui/" && answer.status().is_server_error() => {
                (answer.status(), Html(WAITING_PAGE)).into_response()
            }
            answer => answer,
        },
        _ if proxy.is_signed_in(&request.headers) => proxy.forward(&request, body.into()).await,
        _ => failure(StatusCode::UNAUTHORIZED, "open the link that `fluvial ui` printed"),
    }
}

impl Proxy {
    /// Exchanges the current sign-in code for the session token, and replaces the code so that it works only once.
    fn sign_in(&self, offered: &[u8]) -> Response {
        let is_valid = self.code.send_if_modified(|code| {
            let is_valid = bool::from(code.as_bytes().ct_eq(offered));
            if is_valid {
                *code = random_secret();
            }
            is_valid
        });
        if is_valid {
            Json(json!({ "token": self.token })).into_response()
        } else {
            failure(StatusCode::UNAUTHORIZED, "this link has been used: open the last one that `fluvial ui` printed")
        }
    }

    fn is_signed_in(&self, headers: &HeaderMap) -> bool {
        let offered = headers.get(header::AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        offered.is_some_and(|offered| offered.ct_eq(self.token.as_bytes()).into())
    }

    /// Sends a browser's request to the hub with the user's credentials, and streams the response back.
    async fn forward(&self, parts: &Parts, body: Vec<u8>) -> Response {
        let mut request = http::Request::new(kube::client::Body::from(body));
        *request.method_mut() = parts.method.clone();
        *request.uri_mut() = parts.uri.path_and_query().cloned().map(Into::into).unwrap_or_default();
        for name in FORWARDED {
            if let Some(value) = parts.headers.get(&name) {
                request.headers_mut().insert(name, value.clone());
            }
        }
        match tokio::time::timeout(RESPONSE_TIMEOUT, self.client.send(request)).await {
            Ok(Ok(response)) => {
                let (mut parts, body) = response.into_parts();
                parts.version = http::Version::HTTP_11;
                // Keep the files of datasets out of the browser's cache.
                parts.headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
                Response::from_parts(parts, Body::new(body))
            }
            Ok(Err(kube::Error::Service(error))) => failure(StatusCode::BAD_GATEWAY, &error.to_string()),
            Ok(Err(error)) => failure(StatusCode::BAD_GATEWAY, &error.to_string()),
            Err(_) => failure(StatusCode::GATEWAY_TIMEOUT, "the hub did not answer in time"),
        }
    }
}

/// Whether a request is for a loopback host and from the same origin. Any port is accepted, so that the page also works
/// through an SSH tunnel.
fn is_from_the_page(headers: &HeaderMap) -> bool {
    let host = headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    host.is_some_and(|host| {
        matches!(host.host(), "127.0.0.1" | "localhost" | "[::1]")
            && headers.get(header::ORIGIN).is_none_or(|origin| *origin == format!("http://{host}"))
    })
}

/// Whether a path names one of the page's own files, which need no session token.
///
/// Only letters, digits and dots are accepted. A reverse proxy in front of the hub might otherwise decode the path into
/// one of the API.
fn is_page_file(path: &str) -> bool {
    let is_plain = |name: &str| !name.starts_with('.') && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '.');
    path.strip_prefix("/ui/").is_some_and(is_plain)
}

/// An error response in the form of a Kubernetes `Status`.
fn failure(code: StatusCode, message: &str) -> Response {
    let status = json!({ "kind": "Status", "status": "Failure", "code": code.as_u16(), "message": message });
    (code, Json(status)).into_response()
}
