//! Sends each request to a hub that answers.
//!
//! Invariant: a request is repeated at a second hub only if it is a read, or if it never reached the first hub.

use std::collections::{HashMap, HashSet, VecDeque};
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fluvial_base::poison::Locked as _;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use kube::client::{Body, ClientBuilder};
use kube::{Client, Config};
use thiserror::Error;
use tokio::time::Instant;
use tower::BoxError;

use super::known_hubs::KnownHubs;

/// The header with which a request asks for the addresses of the fleet's hubs, and in which the response lists them.
const HUBS_HEADER: &str = "fluvial-hubs";
/// How long to wait for a connection at first. One address can be a load balancer for many hubs, some of them dead.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// If no hub has answered for this long, the network may just be slow, so further attempts to connect get
/// [`SLOW_CONNECT_TIMEOUT`].
const SLOW_AFTER: Duration = Duration::from_secs(20);
const SLOW_CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// No attempt begins after this time, so that the last one ends before the caller's timeout.
const LAST_ATTEMPT: Duration = Duration::from_secs(40);
/// The least time between two attempts at a silent address.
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
    /// Whether the last answer needed [`SLOW_CONNECT_TIMEOUT`].
    is_slow: bool,
    clients: HashMap<ClientKey, Client>,
}

/// Identifies a cached client.
#[derive(PartialEq, Eq, Hash)]
struct ClientKey {
    url: String,
    /// Whether the client has [`SLOW_CONNECT_TIMEOUT`] instead of [`CONNECT_TIMEOUT`].
    is_patient: bool,
}

impl Failover {
    pub(crate) fn new(config: Config, hubs: KnownHubs) -> Result<Self, BoxError> {
        let current = hubs.server.clone();
        let state =
            State { hubs, current: current.clone(), reported: HashSet::new(), is_slow: false, clients: HashMap::new() };
        let failover = Self { config: Arc::new(config), state: Arc::new(Mutex::new(state)) };
        failover.client_for(&current, false)?;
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

    /// The cached client for the hub at `url`, built on first use. `is_patient` selects the longer connect timeout.
    fn client_for(&self, url: &str, is_patient: bool) -> Result<Client, BoxError> {
        let key = ClientKey { url: url.to_owned(), is_patient };
        if let Some(client) = self.state().clients.get(&key) {
            return Ok(client.clone());
        }
        let mut config = (*self.config).clone();
        config.cluster_url = url.parse()?;
        // The built-in retry would repeat calls with unknown outcomes.
        config.default_retry = false;
        config.connect_timeout = Some(if is_patient { SLOW_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT });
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
        let body = body.collect_bytes().await?;
        let is_read = head.method == Method::GET || head.uri.path() == "/apis/fluvial.io/v1alpha1/query";
        let mut urls = self.known().all();
        let first = self.current();
        let start = urls.iter().position(|url| *url == first).unwrap_or(0);
        urls.rotate_left(start);
        let began = Instant::now();
        let mut index = 0;
        // The first address is tried at least twice, since it may be a load balancer.
        let mut remaining: VecDeque<usize> = (1..urls.len()).chain([0]).collect();
        let mut is_patient = self.state().is_slow;
        loop {
            let url = &urls[index];
            let client = self.client_for(url, is_patient)?;
            let pause = tokio::time::sleep(PAUSE);
            let source: BoxError = match client.send(Request::from_parts(head.clone(), body.clone().into())).await {
                Ok(response) => {
                    if *url != urls[0] && self.state().reported.insert(urls[0].clone()) {
                        eprintln!("warning: the hub at {} does not answer; using {url}", urls[0]);
                    }
                    self.state().is_slow = is_patient;
                    self.answered(url, &urls[(index + 1) % urls.len()], &response);
                    return Ok(response);
                }
                Err(kube::Error::Service(error)) => error,
                Err(error) => error.into(),
            };
            let http_error = source.downcast_ref::<hyper_util::client::legacy::Error>();
            if !is_read && http_error.is_some_and(|error| !error.is_connect()) {
                return Err(Unreachable::Broken { url: url.clone(), source }.into());
            }
            // Other errors, such as a credential plugin's, would be the same at every hub.
            let Some(is_silent) = http_error.map(|error| error.is_connect() && is_silence(error)) else {
                urls.truncate(index + 1);
                return Err(Unreachable::All { urls, source }.into());
            };
            if is_silent && !remaining.contains(&index) {
                remaining.push_back(index);
                pause.await;
            }
            match remaining.pop_front() {
                Some(next) if began.elapsed() < LAST_ATTEMPT => index = next,
                _ => return Err(Unreachable::All { urls, source }.into()),
            }
            is_patient = began.elapsed() > SLOW_AFTER;
            if is_patient && self.state().reported.insert(urls[index].clone()) {
                eprintln!("warning: the hub at {} does not answer; still trying", urls[index]);
            }
        }
    }

    /// Records a hub's response, and learns the addresses in it. Later requests stay with this hub, unless it answered
    /// 503 or 504: it may then be cut off from the other hubs, so the caller's retry goes to `next`.
    fn answered(&self, url: &str, next: &str, response: &Response<Body>) {
        let mut state = self.state();
        let is_unwell = matches!(response.status(), StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT);
        state.current = String::from(if is_unwell { next } else { url });
        if is_unwell {
            // A new connection may reach another hub behind the same address.
            state.clients.retain(|key, _| key.url != url);
        }
        if let Some(addresses) = response.headers().get(HUBS_HEADER).and_then(|value| value.to_str().ok()) {
            state.hubs.learn(addresses);
        }
    }
}

/// Whether a connection attempt got no answer at all, as when a machine is dead. A refusal counts as an answer.
fn is_silence(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source())
        .filter_map(|error| error.downcast_ref::<std::io::Error>())
        .any(|error| matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::HostUnreachable))
}
