//! The client for the hub's API, configured from the kubeconfig: requests, retries and error messages.
//!
//! Invariants: a write is retried only if the hub reports that nothing was changed; every request has a timeout; errors
//! never include the request body.

mod expiry;
mod failover;
mod known_hubs;
mod protocol;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::helpers::text;
use fluvial_base::limits::MAX_BODY;
use http::header::{ACCEPT, CONTENT_TYPE, WARNING};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use kube::Client;
use kube::client::Body;
use secrecy::SecretString;
use serde_json::Value;
use thiserror::Error;
use tokio::time::Instant;
use tower::BoxError;

pub(crate) use self::expiry::Expiry;
use self::failover::Failover;
pub(crate) use self::known_hubs::KnownHubs;
pub use self::protocol::Mismatch;
use crate::status::Status;

/// The response timeout: the hub's longest allowed query plus network time.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a call is retried while the hub is busy or has no leader. It is long enough for a few leader elections.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// The pauses between attempts, unless the hub asks for a longer one.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), MAX_PAUSE);
/// The longest pause between two attempts.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// The default kubeconfig, relative to the home directory. kubectl's own file and `$KUBECONFIG` are never used.
pub const DEFAULT_KUBECONFIG: &str = ".config/fluvial/kubeconfig";

pub const JSON: &str = "application/json";
pub const MERGE_PATCH: &str = "application/merge-patch+json";
pub(crate) const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

/// Why an API call failed.
#[derive(Debug, Error)]
pub enum Failure {
    /// The hub returned an error status.
    #[error("{0}")]
    Refused(Box<Status>),
    #[error("{what}: {why}; {}", unreachable_advice())]
    Unreachable { what: String, why: String },
    #[error(transparent)]
    Mismatch(Mismatch),
    #[error("the hub did not answer within {RESPONSE_TIMEOUT:?}")]
    Silent,
    #[error("the hub's response to {path} cannot be read")]
    Answer { path: String, source: BoxError },
}

impl Failure {
    /// The HTTP status code, if the hub refused the request.
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Refused(status) => Some(status.code),
            Self::Unreachable { .. } | Self::Mismatch(_) | Self::Silent | Self::Answer { .. } => None,
        }
    }

    pub(crate) fn is_not_found(&self) -> bool {
        self.code() == Some(404)
    }

    pub(crate) fn is_already_exists(&self) -> bool {
        matches!(self, Self::Refused(status) if status.reason == "AlreadyExists")
    }

    /// Whether a download was refused because of the file's contents, and not because its agent needs an upgrade.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self, Self::Refused(status) if status.code == 409 && status.reason != "NeedsUpgrade")
    }

    /// Whether the same call may succeed later: the hub is busy, has no leader, timed out or cannot be reached.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Refused(status) => matches!(status.code, 429 | 503 | 504),
            Self::Unreachable { .. } | Self::Silent => true,
            Self::Mismatch(_) | Self::Answer { .. } => false,
        }
    }
}

/// Whether a call failed because the user lacks a permission.
pub(crate) fn is_forbidden(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Failure>().and_then(Failure::code) == Some(403)
}

/// The hub's protocol, if a call failed because it differs from this program's.
pub fn mismatch_in(error: &anyhow::Error) -> Option<&Mismatch> {
    match error.downcast_ref::<Failure>() {
        Some(Failure::Mismatch(mismatch)) => Some(mismatch),
        _ => None,
    }
}

/// Adds `advice` to the error of a call that failed because the object exists already.
pub(crate) fn advise_if_exists(error: anyhow::Error, advice: &str) -> anyhow::Error {
    if error.downcast_ref().is_some_and(Failure::is_already_exists) { anyhow!("{error:#}: {advice}") } else { error }
}

/// The path of the kubeconfig to use: `named` if given, otherwise the default one in the `home` directory. Fails with
/// advice if that file does not exist.
fn existing_kubeconfig(named: Option<PathBuf>, home: Option<PathBuf>) -> Result<PathBuf> {
    match named.or_else(|| home.map(|home| home.join(DEFAULT_KUBECONFIG))) {
        Some(path) if path.exists() => Ok(path),
        Some(path) => bail!(
            "there is no kubeconfig at {}: pass --kubeconfig, or start a local fleet with `fluvial up --detach`",
            path.display()
        ),
        None => bail!("the home directory is unknown: pass --kubeconfig"),
    }
}

/// Replaces the usual advice for a hub that cannot be reached.
static UNREACHABLE_ADVICE: OnceLock<&str> = OnceLock::new();

/// Sets the advice for a hub that cannot be reached, in a fleet that has no other hub to turn to.
pub fn advise_if_unreachable(advice: &'static str) {
    UNREACHABLE_ADVICE.get_or_init(|| advice);
}

fn unreachable_advice() -> &'static str {
    let usual = "is it running? To use another hub: fluvial kubeconfig --set-server URL";
    UNREACHABLE_ADVICE.get().copied().unwrap_or(usual)
}

/// The error message for all attempts to connect. It is set when the program knows before the command runs that the
/// fleet cannot answer.
static ABSENCE: OnceLock<&str> = OnceLock::new();

/// Records why the fleet is unavailable. Every later attempt to connect fails with this message.
pub fn explain_absence(why: &'static str) {
    ABSENCE.get_or_init(|| why);
}

/// The path of the kubeconfig that [`connect`] would use.
pub fn kubeconfig(named: Option<PathBuf>) -> Result<PathBuf> {
    if let Some(why) = ABSENCE.get() {
        bail!(*why);
    }
    existing_kubeconfig(named, std::env::var_os("HOME").map(PathBuf::from))
}

/// Connects to the hub in the kubeconfig or, if that hub does not answer, to another hub of its fleet. `named` is the
/// path from `--kubeconfig`, if any.
pub async fn connect(named: Option<PathBuf>) -> Result<Client> {
    connect_to(named, None).await
}

/// Like [`connect`]. If `server` is given, connects only to that hub and does not fail over.
///
/// # Errors
/// If no hub can be reached, or the server is not a Fluvial hub. A Kubernetes API server is refused because it would
/// accept most of Fluvial's calls, deletions included.
pub async fn connect_to(named: Option<PathBuf>, server: Option<&str>) -> Result<Client> {
    Ok(connect_with_hubs(named, server).await?.client)
}

/// An API client, and the failover state that chooses the hub for each of its requests.
pub(crate) struct Connection {
    pub client: Client,
    pub hubs: Failover,
}

/// Reads the kubeconfig, connects, and checks that the server is a Fluvial hub. Returns the client together with the
/// failover state, which lists the known hubs.
///
/// If `server` is given, only that hub is used. Warns if the user's certificate expires soon.
pub(crate) async fn connect_with_hubs(explicit_path: Option<PathBuf>, server: Option<&str>) -> Result<Connection> {
    let path = kubeconfig(explicit_path)?;
    let reading_context = || format!("reading {}", path.display());
    let file = fluvial_kube::read_kubeconfig(&path).with_context(reading_context)?;
    let expiry = Expiry::of(&file, &path, jiff::Timestamp::now());
    let known_hubs = server.map_or_else(|| KnownHubs::of(&file), KnownHubs::only);
    let config = fluvial_kube::current_context(&file).with_context(reading_context)?;
    let server = known_hubs.server.clone();
    server.parse::<http::Uri>().with_context(|| format!("\"{server}\" is not a URL"))?;
    let hubs =
        Failover::new(config, known_hubs).map_err(|error| anyhow!(error)).context("setting up the connection")?;
    let client = hubs.client();

    // Send the request even if the certificate has expired by this machine's clock, because only the hub's clock
    // counts. If the request then fails, report the expiry as the cause.
    let version = match (get(&client, protocol::VERSION_PATH, JSON).await, expiry) {
        (Err(_), Some(Expiry { is_past: true, problem, advice })) => bail!("{problem}: {advice}"),
        (Ok(version), Some(Expiry { problem, advice, .. })) => {
            warn_once(&format!("{problem}: {advice}"));
            version
        }
        (version, _) => version?,
    };
    if !version["gitVersion"].as_str().is_some_and(|version| version.contains(protocol::VERSION_MARK)) {
        bail!(
            "{} points at {server}, which is not a Fluvial hub (version {}): use the kubeconfig that `fluvial up`, \
             `fluvial hub init` or `fluvial user create` wrote",
            path.display(),
            version["gitVersion"]
        );
    }
    Ok(Connection { client, hubs })
}

/// The root cause of an error.
fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// Classifies an error of the `kube` client: a transport error means that the hub is unreachable.
fn classify_error(path: &str, error: kube::Error) -> Failure {
    match error {
        kube::Error::Service(error) => match error.downcast::<Mismatch>() {
            Ok(mismatch) => Failure::Mismatch(*mismatch),
            Err(error) => Failure::Unreachable { what: error.to_string(), why: root_cause(error.as_ref()) },
        },
        error => Failure::Answer { path: path.to_owned(), source: error.into() },
    }
}

/// Sends one request without retries. The response body is not read yet.
async fn send(client: &Client, request: Request<Vec<u8>>) -> Result<Response<Body>, Failure> {
    let path = request.uri().path().to_owned();
    let answer = tokio::time::timeout(RESPONSE_TIMEOUT, client.send(request.map(Body::from))).await;
    let answer = answer.map_err(|_| Failure::Silent)?.map_err(|error| classify_error(&path, error))?;
    if answer.status().is_success() {
        return Ok(answer);
    }
    let code = answer.status();
    let text = collect(&path, answer).await?;
    Err(Failure::Refused(Box::new(read_status(code, &text))))
}

/// Parses an error response, which may not be a `Status` if it comes from a proxy.
fn read_status(code: StatusCode, text: &[u8]) -> Status {
    match serde_json::from_slice::<Status>(text) {
        Ok(status) if !status.message.is_empty() => Status { code: code.as_u16(), ..status },
        _ => Status { code: code.as_u16(), message: format!("the hub answered {code}"), ..Status::default() },
    }
}

/// Reads a whole response body, within the response timeout. `path` is only used in errors.
pub(crate) async fn collect(path: &str, answer: Response<Body>) -> Result<Vec<u8>, Failure> {
    let body = tokio::time::timeout(RESPONSE_TIMEOUT, answer.into_body().collect_bytes()).await;
    let body = body.map_err(|_| Failure::Silent)?;
    body.map(Into::into).map_err(|error| Failure::Answer { path: path.to_owned(), source: error.into() })
}

/// One request to the API. `content` is the body with its media type, and `accept` is the media type of the response.
#[derive(Debug, Clone)]
pub struct Call<'a> {
    pub method: Method,
    pub path: &'a str,
    pub content: Option<(&'static str, Vec<u8>)>,
    pub accept: &'static str,
}

impl<'a> Call<'a> {
    pub(crate) const fn get(path: &'a str, accept: &'static str) -> Self {
        Self { method: Method::GET, path, content: None, accept }
    }

    /// Builds the HTTP request. Fails with status 413 if a JSON body exceeds the hub's limit.
    fn request(&self) -> Result<Request<Vec<u8>>, Failure> {
        let mut request = Request::builder().method(self.method.clone()).uri(self.path).header(ACCEPT, self.accept);
        let mut body = Vec::new();
        if let Some((media, bytes)) = &self.content {
            // The hub stops reading an oversized body, so its refusal would often look like a broken connection. Refuse
            // the request here instead.
            if media.ends_with("json") && bytes.len() > MAX_BODY {
                let message =
                    format!("the request has {} bytes, more than the limit of {MAX_BODY} bytes (1.5 MiB)", bytes.len());
                return Err(Failure::Refused(Box::new(Status {
                    code: 413,
                    reason: "RequestEntityTooLarge".to_owned(),
                    message,
                    ..Status::default()
                })));
            }
            request = request.header(CONTENT_TYPE, *media);
            body.clone_from(bytes);
        }
        request.body(body).map_err(|error| Failure::Answer { path: self.path.to_owned(), source: error.into() })
    }

    /// How long to wait before the call is repeated after `failure`, or `None` if it must not be repeated.
    ///
    /// Status 429 and 503 mean that nothing was changed, so any call is repeated. After a timeout (504), only a read
    /// is.
    fn retry_delay(&self, failure: &Failure, attempt: u32) -> Option<Duration> {
        let Failure::Refused(status) = failure else { return None };
        let is_retryable = matches!(status.code, 429 | 503) || (self.method == Method::GET && status.code == 504);
        let retry_after = status.details.retry_after_seconds;
        let pause = BACKOFF.delay_after(attempt).max(Duration::from_secs(retry_after));
        is_retryable.then(|| pause.min(MAX_PAUSE))
    }
}

/// Makes a call with retries, and returns the response with its body unread.
pub async fn open(client: &Client, call: Call<'_>) -> Result<Response<Body>, Failure> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let mut attempt = 0;
    loop {
        let failure = match send(client, call.request()?).await {
            Ok(answer) => return Ok(answer),
            Err(failure) => failure,
        };
        match call.retry_delay(&failure, attempt) {
            Some(pause) if Instant::now() + pause < deadline => tokio::time::sleep(pause).await,
            _ => return Err(failure),
        }
        attempt += 1;
    }
}

/// Makes a call with retries, and returns the whole response body.
pub(crate) async fn bytes(client: &Client, call: Call<'_>) -> Result<Vec<u8>, Failure> {
    let path = call.path;
    let answer = open(client, call).await?;
    collect(path, answer).await
}

/// Sends a GET request with retries, and parses the JSON response. `accept` is the media type to ask for: [`JSON`] or
/// [`TABLE`].
pub async fn get(client: &Client, path: &str, accept: &'static str) -> Result<Value, Failure> {
    let text = bytes(client, Call::get(path, accept)).await?;
    serde_json::from_slice(&text).map_err(|error| Failure::Answer { path: path.to_owned(), source: error.into() })
}

/// Sends a request with an optional JSON body, given with its media type. Prints the hub's warnings, and returns the
/// JSON response.
pub async fn write(
    client: &Client,
    method: Method,
    path: &str,
    content: Option<(&'static str, &Value)>,
) -> Result<Value, Failure> {
    let content = content.map(|(media, body)| (media, body.to_string().into_bytes()));
    let answer = open(client, Call { method, path, content, accept: JSON }).await?;
    print_warnings(answer.headers());
    let text = collect(path, answer).await?;
    serde_json::from_slice(&text).map_err(|error| Failure::Answer { path: path.to_owned(), source: error.into() })
}

/// Creates `object` in the collection at `path`, and returns it as stored.
pub async fn create(client: &Client, path: &str, object: &Value) -> Result<Value, Failure> {
    write(client, Method::POST, path, Some((JSON, object))).await
}

/// Applies a merge patch, and returns the changed object.
pub async fn patch(client: &Client, path: &str, patch: &Value) -> Result<Value, Failure> {
    write(client, Method::PATCH, path, Some((MERGE_PATCH, patch))).await
}

pub async fn delete(client: &Client, path: &str) -> Result<Value, Failure> {
    write(client, Method::DELETE, path, None).await
}

/// Prints the `Warning` headers of a response to stderr, each text only once.
pub(crate) fn print_warnings(headers: &HeaderMap) {
    for header in headers.get_all(WARNING) {
        let header = String::from_utf8_lossy(header.as_bytes());
        // The text is quoted and escaped like a JSON string.
        let text = header.strip_prefix("299 - ").and_then(|quoted| serde_json::from_str::<String>(quoted).ok());
        warn_once(text.as_deref().unwrap_or(&header));
    }
}

/// Prints a warning to stderr, unless this process has already printed the same text. Repeats arise when a command
/// connects twice, or makes a dry run before a write.
fn warn_once(text: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if PRINTED.locked().insert(text.to_owned()) {
        eprintln!("warning: {}", text::plain(text));
    }
}

/// Posts a JSON body and returns the response text.
pub async fn post(client: &Client, path: &str, body: &Value) -> Result<String> {
    let content = Some((JSON, serde_json::to_vec(body).context("writing the request")?));
    let text = bytes(client, Call { method: Method::POST, path, content, accept: "*/*" }).await?;
    String::from_utf8(text).context("reading the hub's response")
}

/// The query parameter that makes the hub refuse an operation whose dataset, Storage or repository does not exist.
pub(crate) const REQUIRE_REFERENCES: (&str, &str) = ("requireReferences", "true");

/// The query parameter that limits a read to what the user may see: the clusters, Storages and repositories granted to
/// the user's team, and the objects in that team's namespaces.
pub(crate) const VISIBLE: (&str, &str) = ("visible", "true");

/// Appends `pairs` to `path` as a URL-encoded query string. Without pairs, the path is unchanged.
pub(crate) fn with_query<'a>(path: &str, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(pairs);
    match query.finish() {
        query if query.is_empty() => path.to_owned(),
        query => format!("{path}?{query}"),
    }
}

/// Writes a file that only its owner may read, because it contains a key.
pub fn write_private(path: &Path, text: &str) -> Result<()> {
    if let Some(folder) = path.parent().filter(|p| !p.as_os_str().is_empty()) {
        std::fs::create_dir_all(folder).with_context(|| format!("making {}", folder.display()))?;
    }
    fluvial_certs::files::write_secret(path, &SecretString::from(text))
        .with_context(|| format!("writing {}", path.display()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn explicit_kubeconfig_overrides_the_default() {
        let folder = std::env::temp_dir().join(format!("fluvial-settings-{}", std::process::id()));
        let own = folder.join(".config/fluvial/kubeconfig");
        std::fs::create_dir_all(own.parent().unwrap()).unwrap();
        let named = folder.join("named");
        std::fs::write(&own, "").unwrap();
        std::fs::write(&named, "").unwrap();
        assert_eq!(existing_kubeconfig(Some(named.clone()), Some(folder.clone())).unwrap(), named);
        assert_eq!(existing_kubeconfig(None, Some(folder.clone())).unwrap(), own);
        assert!(existing_kubeconfig(Some(folder.join("absent")), Some(folder.clone())).is_err());
        assert!(existing_kubeconfig(None, None).is_err());
        std::fs::remove_dir_all(folder).unwrap();
    }

    fn refused(status: Value) -> Failure {
        Failure::Refused(serde_json::from_value(status).unwrap())
    }

    #[test]
    fn multiple_field_errors_get_a_line_each() {
        let cause = |field: &str, message: &str| json!({ "field": field, "message": message });
        let status = |causes: Value| {
            let details = json!({ "kind": "Storage", "group": "fluvial.io", "name": "s", "causes": causes });
            json!({ "code": 422, "message": "Storage.fluvial.io \"s\" is invalid: all of it", "details": details })
        };
        let one = refused(status(json!([cause("spec.uri", "no")])));
        assert_eq!(one.to_string(), "Storage.fluvial.io \"s\" is invalid: all of it");
        let two = refused(status(json!([cause("spec.uri", "no"), cause("spec.cluster", "none")])));
        assert_eq!(two.to_string(), "Storage.fluvial.io \"s\" is invalid:\n  spec.uri: no\n  spec.cluster: none");
    }

    // A command never repeats a write whose outcome is unknown.
    #[test]
    fn a_write_of_unknown_outcome_is_not_sent_again() {
        let call = |method| Call { method, path: "/", content: None, accept: JSON };
        let failure = |code: u16| refused(json!({ "code": code, "message": "m" }));
        assert_eq!(call(Method::POST).retry_delay(&failure(504), 0), None);
        assert_eq!(call(Method::POST).retry_delay(&failure(503), 0), Some(Duration::from_millis(100)));
        assert_eq!(call(Method::GET).retry_delay(&failure(504), 0), Some(Duration::from_millis(100)));
        assert_eq!(call(Method::GET).retry_delay(&failure(404), 0), None);
        assert_eq!(call(Method::GET).retry_delay(&failure(429), 30), Some(MAX_PAUSE));
    }

    #[test]
    fn non_status_response_is_reported_by_its_http_code() {
        let status = read_status(StatusCode::BAD_GATEWAY, b"<html>");
        assert_eq!((status.code, status.message.as_str()), (502, "the hub answered 502 Bad Gateway"));
    }

    #[test]
    fn query_values_are_escaped() {
        assert_eq!(with_query("/a", [("path", "x y/ü&"), ("n", "1")]), "/a?path=x+y%2F%C3%BC%26&n=1");
        assert_eq!(with_query("/a", []), "/a");
    }
}
