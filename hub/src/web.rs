//! Serves the web page: the bundle in `ui/dist`, and the identity providers that it may sign in with.
//!
//! Invariants: these routes need no credential and reveal only the providers that an administrator has marked. The page
//! gets everything else from the API, with a bearer token; the hub sets and accepts no cookie.

use std::io::Read as _;
use std::sync::LazyLock;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::any;
use fluvial_base::helpers::text::printable;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::status::{ApiError, json_response};
use fluvial_kinds::kinds::identity::identityprovider::IdentityProvider;
use fluvial_raft::store::Consistency;
use serde_json::{Value, json};

/// The annotation that makes the web page offer an IdentityProvider. Its value is the page's id as a public OAuth
/// client.
const CLIENT_ID: &str = "fluvial.io/web-client-id";
/// The annotation with the OAuth scopes that the page asks for.
const SCOPES: &str = "fluvial.io/web-scopes";
const DEFAULT_SCOPES: &str = "openid profile email";
/// The annotation with the origin of the provider's token endpoint, if that differs from the issuer's origin.
const TOKEN_ORIGIN: &str = "fluvial.io/web-token-origin";

/// The content security policy. The origins of identity providers are appended.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; font-src 'self'; img-src 'self' data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
                      trusted-types 'none'; connect-src 'self'";

const INDEX: &str = "index.html";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The name, media type and contents of each file.
static FILES: [(&str, &str, &[u8]); 7] = [
    (INDEX, "text/html; charset=utf-8", include_bytes!("../../ui/dist/index.html")),
    ("app.js", SCRIPT, include_bytes!("../../ui/dist/app.js")),
    ("markdown.js", SCRIPT, include_bytes!("../../ui/dist/markdown.js")),
    ("app.css", "text/css; charset=utf-8", include_bytes!("../../ui/dist/app.css")),
    ("icon.svg", "image/svg+xml", include_bytes!("../../ui/dist/icon.svg")),
    ("inter.woff2", "font/woff2", include_bytes!("../../ui/dist/inter.woff2")),
    ("licenses.txt", "text/plain; charset=utf-8", include_bytes!("../../ui/dist/licenses.txt")),
];

/// The HTTP `ETag` that all files of the bundle share: a hash of their contents.
static ETAG: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = blake3::Hasher::new();
    for (_, _, contents) in &FILES {
        hasher.update(contents);
    }
    format!("W/\"{}\"", hasher.finalize())
});

/// The contents of [`FILES`] in gzip's format, in the same order.
static COMPRESSED: LazyLock<Vec<Option<Vec<u8>>>> = LazyLock::new(|| {
    let compress = |contents: &[u8]| {
        let mut compressed = Vec::new();
        flate2::read::GzEncoder::new(contents, flate2::Compression::default()).read_to_end(&mut compressed).ok()?;
        (compressed.len() < contents.len()).then_some(compressed)
    };
    FILES.iter().map(|(_, _, contents)| compress(contents)).collect()
});

pub(crate) const ROUTES: [&str; 3] = ["/ui", "/ui/", "/ui/{file}"];

/// Whether one of [`ROUTES`] matches a path.
pub(crate) fn is_page(path: &str) -> bool {
    path == "/ui" || path.strip_prefix("/ui/").is_some_and(|file| !file.contains('/'))
}

/// The page's router, with `rest` as its fallback.
pub(crate) fn router(objects: Objects, rest: Router) -> Router {
    let routed = ROUTES.into_iter().fold(Router::new(), |router, path| router.route(path, any(serve)));
    routed.with_state(objects).fallback_service(rest)
}

/// Serves a file of the web page with its security headers, or the page's sign-in settings at `/ui/config`.
async fn serve(State(objects): State<Objects>, request: Request) -> Response {
    let (request, _) = request.into_parts();
    let path = request.uri.path();
    if !matches!(request.method, Method::GET | Method::HEAD) {
        let message = format!("the server does not allow {} on {}", request.method, printable(path));
        return ApiError::MethodNotAllowed { message }.into_response();
    }
    let name = match path.strip_prefix("/ui/") {
        // The redirect is relative, because a reverse proxy may serve the hub below a path.
        None => return Redirect::temporary("ui/").into_response(),
        Some("config") => return json_response(StatusCode::OK, &config(&providers(&objects).await)),
        Some("") => INDEX,
        Some(name) => name,
    };
    let Some(at) = FILES.iter().position(|(file_name, ..)| *file_name == name) else {
        return ApiError::NoSuchPath { path: printable(path) }.into_response();
    };
    let (_, media_type, contents) = FILES[at];
    let policy = if name == INDEX { policy(&providers(&objects).await) } else { POLICY.to_owned() };
    let headers = [
        ("content-type", media_type),
        ("content-security-policy", policy.as_str()),
        ("cross-origin-opener-policy", "same-origin"),
        ("referrer-policy", "same-origin"),
        ("x-content-type-options", "nosniff"),
        ("cache-control", "no-cache"),
        ("vary", "accept-encoding"),
        ("etag", ETAG.as_str()),
    ];
    // The index is always sent in full, because its content security policy changes with the identity providers.
    if name != INDEX && request.headers.get(header::IF_NONE_MATCH).is_some_and(|tag| tag == ETAG.as_str()) {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    let encodings = request.headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    let accepts_gzip = encodings.is_some_and(|list| list.split(',').any(|encoding| encoding.trim() == "gzip"));
    match accepts_gzip.then(|| COMPRESSED[at].as_deref()).flatten() {
        Some(compressed) => (headers, [(header::CONTENT_ENCODING, "gzip")], compressed).into_response(),
        None => (headers, contents).into_response(),
    }
}

/// The identity providers that the page offers. If the store is unavailable the list is empty, so that the page still
/// loads and can say what is wrong.
async fn providers(objects: &Objects) -> Vec<IdentityProvider> {
    let mut providers = objects.all::<IdentityProvider>(Consistency::Stale).await.unwrap_or_default();
    providers.retain(|provider| provider.metadata.annotations.contains_key(CLIENT_ID));
    providers
}

/// The sign-in settings that the page loads from `/ui/config`: the OAuth parameters of each identity provider.
fn config(providers: &[IdentityProvider]) -> Value {
    let describe = |provider: &IdentityProvider| {
        let annotations = &provider.metadata.annotations;
        json!({
            "name": provider.metadata.name,
            "issuer": provider.spec.issuer,
            "clientId": annotations.get(CLIENT_ID),
            "scopes": annotations.get(SCOPES).map_or(DEFAULT_SCOPES, String::as_str),
        })
    };
    json!({ "providers": providers.iter().map(describe).collect::<Vec<_>>() })
}

/// The content security policy of the page, extended so that it may connect to the identity providers.
fn policy(providers: &[IdentityProvider]) -> String {
    let mut policy = POLICY.to_owned();
    for provider in providers {
        let urls = [Some(&provider.spec.issuer), provider.metadata.annotations.get(TOKEN_ORIGIN)];
        policy.extend(urls.into_iter().flatten().filter_map(|url| origin(url)).map(|origin| format!(" {origin}")));
    }
    policy
}

/// The origin of an HTTPS URL. Returns `None` if the origin has characters that are special in a content security
/// policy.
fn origin(url: &str) -> Option<String> {
    let url: Uri = url.parse().ok()?;
    let authority = url.authority()?.as_str();
    let is_plain = authority.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | ':'));
    (url.scheme_str() == Some("https") && is_plain).then(|| format!("https://{authority}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_cannot_add_to_the_policy() {
        assert_eq!(origin("https://id.example.org:8443/realms/a").as_deref(), Some("https://id.example.org:8443"));
        for url in ["http://id.example.org", "https://*", "https://a;script-src", "https://a b", "*", ""] {
            assert_eq!(origin(url), None, "{url}");
        }
    }
}
