//! Sends each request to a hub that answers, and that uses this program's protocol.
//!
//! Invariant: a request is repeated at a second hub only if it is a read, or if the first hub cannot have carried it
//! out.

use std::collections::{HashMap, HashSet, VecDeque};
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::body::Bytes;
use fluvial_base::compatibility::{self, PROTOCOL};
use fluvial_base::helpers::poison::Locked as _;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Either, select, select_all};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use hyper_util::client::legacy::connect::capture_connection;
use kube::client::{Body, ClientBuilder};
use kube::{Client, Config};
use thiserror::Error;
use tokio::time::Instant;
use tower::BoxError;

use super::known_hubs::KnownHubs;
use super::protocol::{self, Mismatch, VERSION_PATH};

/// The header with which a request asks for the addresses of the fleet's hubs, and in which the response lists them.
const HUBS_HEADER: &str = "fluvial-hubs";
/// The initial timeout for connecting to a hub. It is short because the address may be a load balancer that has picked
/// a dead hub, and another attempt may reach a live one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A read does not wait that long. It begins a further connection after each such delay, until one is open.
const NEXT_CONNECTION_AFTER: Duration = Duration::from_millis(400);
const MOST_CONNECTIONS: u32 = 5;
/// If no hub has answered for this long, the network may just be slow, so further attempts to connect get
/// [`SLOW_CONNECT_TIMEOUT`].
const SLOW_AFTER: Duration = Duration::from_secs(20);
const SLOW_CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long after the start of a request a new attempt may still begin. The last attempt then ends before the caller's
/// timeout.
const LAST_ATTEMPT: Duration = Duration::from_secs(40);
/// The minimum time between two attempts to connect to an address that does not answer.
const PAUSE: Duration = Duration::from_millis(250);

/// No hub answered.
#[derive(Debug, Error)]
enum Unreachable {
    #[error("the hub at {} cannot be reached", urls.join(" or "))]
    All { urls: Vec<String>, source: BoxError },
    #[error("the connection to the hub at {url} broke, so it is not known whether the change was made")]
    Broken { url: String, source: BoxError },
}

/// Chooses among the hubs of one fleet. Clones share their state.
#[derive(Clone)]
pub(crate) struct Failover {
    config: Arc<Config>,
    state: Arc<Mutex<State>>,
}

struct State {
    hubs: KnownHubs,
    /// The URL of the hub that the next request tries first.
    current: String,
    /// The unreachable hubs that the user has been warned about, so that each is reported only once.
    reported: HashSet<String>,
    /// Whether the last response came only after the switch to [`SLOW_CONNECT_TIMEOUT`]. The next request then starts
    /// with that timeout.
    is_slow: bool,
    /// The URL whose hub has last stated this program's protocol number.
    matching: Option<String>,
    clients: HashMap<ClientKey, Client>,
}

/// Identifies a cached client.
#[derive(PartialEq, Eq, Hash)]
struct ClientKey {
    url: String,
    /// Whether the client has [`SLOW_CONNECT_TIMEOUT`] instead of [`CONNECT_TIMEOUT`].
    uses_long_timeout: bool,
}

impl Failover {
    pub(crate) fn new(config: Config, hubs: KnownHubs) -> Result<Self, BoxError> {
        let current = hubs.server.clone();
        let state = State {
            hubs,
            current: current.clone(),
            reported: HashSet::new(),
            is_slow: false,
            matching: None,
            clients: HashMap::new(),
        };
        let failover = Self { config: Arc::new(config), state: Arc::new(Mutex::new(state)) };
        // Build the first client now, so that an unusable configuration fails here and not at the first request.
        let uses_long_timeout = false;
        failover.client_for(&current, uses_long_timeout)?;
        Ok(failover)
    }

    /// An API client whose requests fail over between the hubs.
    pub(crate) fn client(&self) -> Client {
        let hubs = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| hubs.clone().send(request));
        Client::new(service, self.config.default_namespace.clone())
    }

    /// The URL of the hub that the next request tries first: normally the hub that answered last.
    pub(crate) fn current(&self) -> String {
        self.state().current.clone()
    }

    pub(crate) fn known(&self) -> KnownHubs {
        self.state().hubs.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    /// The cached client for the hub at `url`, built on first use. `uses_long_timeout` selects the longer connect
    /// timeout.
    fn client_for(&self, url: &str, uses_long_timeout: bool) -> Result<Client, BoxError> {
        let key = ClientKey { url: url.to_owned(), uses_long_timeout };
        if let Some(client) = self.state().clients.get(&key) {
            return Ok(client.clone());
        }
        let mut config = (*self.config).clone();
        config.cluster_url = url.parse()?;
        // Turn off the library's own retries, which could repeat a write that the hub has already applied.
        config.default_retry = false;
        config.connect_timeout = Some(if uses_long_timeout { SLOW_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT });
        fluvial_kube::choose_proxy(&mut config)?;
        let client = ClientBuilder::try_from(config)?.build();
        self.state().clients.insert(key, client.clone());
        Ok(client)
    }

    /// Tries the known hubs in turn, starting with the current one, and returns the first response.
    ///
    /// An address that does not answer at all is tried again until `LAST_ATTEMPT`. A write is not repeated once it may
    /// have reached a hub.
    async fn send(self, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let (mut head, body) = request.into_parts();
        head.headers.insert(HUBS_HEADER, HeaderValue::from_static("?"));
        head.headers.insert(compatibility::HEADER, HeaderValue::from(PROTOCOL));
        let body = body.collect_bytes().await?;
        // An SQL query is sent with POST, but changes nothing.
        let is_read = head.method == Method::GET || head.uri.path() == "/apis/fluvial.io/v1alpha1/query";

        // Order the hubs so that the current one comes first. `index` is the hub to try now.
        let mut urls = self.known().all();
        let current_url = self.current();
        let current_index = urls.iter().position(|url| *url == current_url).unwrap_or(0);
        urls.rotate_left(current_index);
        let started_at = Instant::now();
        let mut index = 0;
        // `retry_queue` holds the hubs to try next. The first address is queued again, since it may be a load balancer
        // that picks another hub next time.
        let mut retry_queue: VecDeque<usize> = (1..urls.len()).chain([0]).collect();
        let mut uses_long_timeout = self.state().is_slow;
        let mut probed_index = None;
        let mut last_mismatch: Option<Mismatch> = None;
        loop {
            let url = &urls[index];
            let client = self.client_for(url, uses_long_timeout)?;
            let pause = tokio::time::sleep(PAUSE);
            // A hub of protocol 1 would carry out a write, so first ask an untried hub for its version.
            let is_probe = !is_read && probed_index != Some(index) && self.state().matching.as_ref() != Some(url);
            let mut request = Request::from_parts(head.clone(), body.clone());
            if is_probe {
                request = Request::default();
                *request.uri_mut() = Uri::from_static(VERSION_PATH);
            }
            let path = request.uri().path().to_owned();
            let only_reads = is_read || is_probe;
            let connections = if only_reads { MOST_CONNECTIONS } else { 1 };
            let source: BoxError = match send_on_first_connection(client, request, connections).await {
                Ok(response) => match protocol::check(url, &path, only_reads, response).await? {
                    Ok(_) if is_probe => {
                        probed_index = Some(index);
                        continue;
                    }
                    Ok(response) => {
                        if *url != urls[0] && self.state().reported.insert(urls[0].clone()) {
                            match &last_mismatch {
                                Some(mismatch) => eprintln!("warning: {mismatch}; using {url}"),
                                None => eprintln!("warning: the hub at {} does not answer; using {url}", urls[0]),
                            }
                        }
                        self.state().is_slow = uses_long_timeout;
                        self.record_response(url, &urls[(index + 1) % urls.len()], &response);
                        return Ok(response);
                    }
                    Err(mismatch) => {
                        self.forget(url);
                        let Some(next) = retry_queue.pop_front() else { return Err(mismatch.into()) };
                        last_mismatch = Some(mismatch);
                        index = next;
                        continue;
                    }
                },
                Err(kube::Error::Service(error)) => error,
                Err(error) => error.into(),
            };

            // The attempt failed. A write that failed after connecting may have been applied, so it is not repeated.
            let http_error = source.downcast_ref::<hyper_util::client::legacy::Error>();
            if !only_reads && http_error.is_some_and(|error| !error.is_connect()) {
                return Err(Unreachable::Broken { url: url.clone(), source }.into());
            }
            // An error from outside HTTP, such as a credential plugin's, would be the same at every hub, so give up.
            let Some(is_silent) = http_error.map(|error| error.is_connect() && is_silence(error)) else {
                urls.truncate(index + 1);
                return Err(Unreachable::All { urls, source }.into());
            };

            // Queue an address that did not answer at all for another attempt. Then move on, if there is time left.
            if is_silent && !retry_queue.contains(&index) {
                retry_queue.push_back(index);
                pause.await;
            }
            match retry_queue.pop_front() {
                Some(next) if started_at.elapsed() < LAST_ATTEMPT => index = next,
                _ => {
                    return Err(match last_mismatch {
                        Some(mismatch) => mismatch.into(),
                        None => Unreachable::All { urls, source }.into(),
                    });
                }
            }
            uses_long_timeout = started_at.elapsed() > SLOW_AFTER;
            if uses_long_timeout && self.state().reported.insert(urls[index].clone()) {
                eprintln!("warning: the hub at {} does not answer; still trying", urls[index]);
            }
        }
    }

    /// Drops the connections to a hub of another protocol, because a new one may reach another hub behind `url`.
    fn forget(&self, url: &str) {
        let mut state = self.state();
        state.matching = None;
        state.clients.retain(|key, _| key.url != url);
    }

    /// Records a hub's response, and learns the addresses in it. Later requests stay with this hub, unless it answered
    /// 503 or 504: it may then be cut off from the other hubs, so the caller's retry goes to `next`.
    fn record_response(&self, url: &str, next: &str, response: &Response<Body>) {
        let mut state = self.state();
        let may_be_cut_off = matches!(response.status(), StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT);
        state.current = String::from(if may_be_cut_off { next } else { url });
        if may_be_cut_off {
            // Drop the connections to this address, because a new connection may reach another hub behind it.
            state.clients.retain(|key, _| key.url != url);
        }
        if response.headers().contains_key(compatibility::HEADER) {
            state.matching = Some(url.to_owned());
        }
        if let Some(addresses) = response.headers().get(HUBS_HEADER).and_then(|value| value.to_str().ok()) {
            state.hubs.learn(addresses);
        }
    }
}

type Outcome = Result<Response<Body>, kube::Error>;

/// Begins up to `connections` connections, one after the other, and returns the response from the first that opens. If
/// two open at the same moment, both may carry the request.
async fn send_on_first_connection(client: Client, request: Request<Bytes>, connections: u32) -> Outcome {
    let mut attempts = Vec::new();
    for number in 0..connections {
        attempts.push(connect(client.clone(), request.clone(), NEXT_CONNECTION_AFTER * number).boxed());
    }
    let (first, _, others) = select_all(attempts).await;
    drop(others);
    match first {
        Either::Left(outcome) => outcome,
        Either::Right(response) => response.await,
    }
}

/// Begins a request after `delay`. Returns its outcome or, as soon as it has a connection, the future of that outcome.
async fn connect(
    client: Client,
    request: Request<Bytes>,
    delay: Duration,
) -> Either<Outcome, BoxFuture<'static, Outcome>> {
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    let mut request = request.map(Body::from);
    let mut connection = capture_connection(&mut request);
    let response = async move { client.send(request).await }.boxed();
    let connected = async move {
        connection.wait_for_connection_metadata().await;
    };
    match select(response, connected.boxed()).await {
        Either::Left((outcome, _)) => Either::Left(outcome),
        Either::Right(((), response)) => Either::Right(response),
    }
}

/// Whether a connection attempt got no answer at all, as when a machine is dead. A refusal counts as an answer.
fn is_silence(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source())
        .filter_map(|error| error.downcast_ref::<std::io::Error>())
        .any(|error| matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::HostUnreachable))
}
