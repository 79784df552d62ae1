//! ② The etcd connection: one member at a time, with failover and error classification.
//!
//! Reads, writes and the watch use the same member, to keep watch lag low. If etcd requires authentication, a token is
//! fetched for each connection and again when it is rejected.
//!
//! Invariants: every call has a deadline; a write is resent only if it was certainly not applied; a connection carries
//! calls only after the member has answered on it, and is not too old. The kernel also accepts connections for a member
//! that is hung or dying, and a write sent on such a connection would have an unknown outcome.

use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use etcd_client::{Client, ConnectOptions, Error, KvClient, LeaseClient, WatchClient};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::store::Revision;
use fluvial_raft::never_sent;
use fluvial_raft::store::StoreError;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use secrecy::ExposeSecret as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::settings::{Settings, SettingsError, Target};

/// The connect timeout, including the TLS handshake.
const CONNECT: Duration = Duration::from_secs(2);
/// The read timeout before trying the next member: somewhat longer than an etcd election.
const READ: Duration = Duration::from_secs(3);
/// The delay before retrying a call that certainly had no effect.
const PAUSE: Duration = Duration::from_millis(50);
/// The interval of HTTP/2 keep-alive pings. etcd disconnects clients that ping more often than every 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum response size. Resync pages shrink until they fit. Watch responses are fragmented at etcd's request
/// limit, which is 1.5 MiB by default and rarely above 10.
const MAX_ANSWER: usize = 16 << 20;
/// etcd's default request limits (`--max-request-bytes`, `--max-txn-ops`).
const REQUEST_BYTES: usize = 1536 << 10;
const REQUEST_OPS: usize = 128;
/// The retry delay after a refusal that needs an administrator's action.
const REFUSED_RETRY: Duration = Duration::from_secs(5);
/// The oldest supported etcd. Earlier versions either never report a watch's progress, or report it before they send
/// the events, which the hub would then miss.
const MIN_VERSION: [u64; 3] = [3, 5, 13];

/// A connection to one member.
pub(crate) struct Current {
    number: u64,
    channel: Channel,
    pub kv: KvClient,
    pub leases: LeaseClient,
}

struct State {
    /// The index of the current member.
    at: usize,
    /// The number of the latest connection. With it, a late failure of an old connection cannot close a newer one.
    number: u64,
    current: Option<Arc<Current>>,
}

/// The connection to etcd, which fails over between its members.
pub(crate) struct Link {
    settings: Settings,
    targets: Vec<Target>,
    state: Mutex<State>,
    /// Held while connecting, so that concurrent calls share one attempt.
    connecting: tokio::sync::Mutex<()>,
}

/// What is known about the outcome of a failed call.
#[derive(Debug)]
enum Fault {
    /// The call was not applied, and can be retried on another member.
    NotDone(String),
    /// The call may have been applied.
    Unknown(String),
    /// The call was not applied, because the auth token is no longer valid.
    Token(String),
    /// The call was not applied, and retrying will not help.
    Refused(StoreError),
}

/// The kind of request, which determines how it can be retried.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RequestKind {
    /// Safe to retry on any member.
    Read,
    /// A write, with its number of operations and its size.
    Write { ops: usize, bytes: usize },
}

impl Link {
    /// Creates a client. The hub's id selects the first member, to spread the load.
    pub fn new(settings: Settings, hub: u64) -> Result<Self, SettingsError> {
        let targets = settings.targets()?;
        settings.tls()?;
        let at = usize::try_from(hub).unwrap_or(0) % targets.len();
        let state = Mutex::new(State { at, number: 0, current: None });
        Ok(Self { settings, targets, state, connecting: tokio::sync::Mutex::new(()) })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    /// Returns the current connection, and connects if there is none. If connecting fails, the next attempt goes to the
    /// next member.
    async fn current(&self, deadline: Instant) -> Result<Arc<Current>, Fault> {
        let late = |_| Fault::NotDone("another call has not reached etcd yet".to_owned());
        let _connecting = timeout_at(deadline, self.connecting.lock()).await.map_err(late)?;
        if let Some(current) = &self.state().current {
            return Ok(current.clone());
        }
        let target = &self.targets[self.state().at];
        let connected = self.connect(target, deadline).await;
        let mut state = self.state();
        let (channel, client) = connected.inspect_err(|_| state.at = (state.at + 1) % self.targets.len())?;
        state.number += 1;
        let kv = client.kv_client().max_decoding_message_size(MAX_ANSWER);
        let current = Arc::new(Current { number: state.number, channel, kv, leases: client.lease_client() });
        state.current = Some(current.clone());
        Ok(current)
    }

    /// Connects to a member and checks its version.
    async fn connect(&self, target: &Target, deadline: Instant) -> Result<(Channel, Client), Fault> {
        let unusable = |error: SettingsError| Fault::Refused(StoreError::unavailable(error.to_string()));
        let channel = channel(target, self.settings.tls().map_err(unusable)?)
            .map_err(|error| Fault::NotDone(error.to_string()))?;
        let mut client = self.client(&channel, ConnectOptions::new(), deadline).await?;
        let member = target.authority();
        let late = |_| Fault::NotDone(format!("member {member} did not answer in time"));
        let answer = timeout_at(deadline.min(Instant::now() + READ), Box::pin(client.status())).await.map_err(late)?;
        match answer.map_err(status) {
            // This error is retried, because during an upgrade the next member may be new enough.
            Ok(answer) if is_too_old(answer.version()) => {
                let version = answer.version();
                let [major, minor, patch] = MIN_VERSION;
                Err(Fault::NotDone(format!(
                    "member {member} runs etcd {version}, whose watches are unreliable: upgrade it to \
                     {major}.{minor}.{patch} or newer"
                )))
            }
            // etcd 3.6 may show its status only to root. The versions that are too old show it to every user.
            Err(status) if status.code() != Code::PermissionDenied => Err(connect_fault(&status)),
            _ => Ok((channel, client)),
        }
    }

    /// A client on this channel, authenticated if there is a user.
    async fn client(&self, channel: &Channel, options: ConnectOptions, deadline: Instant) -> Result<Client, Fault> {
        let connect =
            |options| Box::pin(Client::from_channel(etcd_client::Channel::Tonic(channel.clone()), Some(options)));
        let as_user = match &self.settings.user {
            Some((name, password)) => options.clone().with_user(name, password.expose_secret()),
            None => options.clone(),
        };
        let late = |_| Fault::NotDone("etcd did not authenticate the user in time".to_owned());
        let client = match timeout_at(deadline.min(Instant::now() + READ), connect(as_user)).await.map_err(late)? {
            // An etcd without authentication issues no tokens.
            Err(Error::GRpcStatus(status)) if status.message().contains("authentication is not enabled") => {
                connect(options).await
            }
            client => client,
        };
        client.map_err(|error| connect_fault(&status(error)))
    }

    /// A client whose watches end, instead of going silent, when the member has no leader.
    pub async fn watch_client(&self, current: &Current, deadline: Instant) -> Result<WatchClient, StoreError> {
        match self.client(&current.channel, ConnectOptions::new().with_require_leader(true), deadline).await {
            Ok(client) => Ok(client.watch_client().max_decoding_message_size(MAX_ANSWER)),
            Err(Fault::Refused(error)) => Err(error),
            Err(Fault::Unknown(why) | Fault::Token(why) | Fault::NotDone(why)) => Err(StoreError::unavailable(why)),
        }
    }

    /// Drops the connection with this `number`, unless it was already replaced. With `tries_next_member`, the next
    /// connection goes to another member.
    fn leave(&self, number: u64, tries_next_member: bool) {
        let mut state = self.state();
        if state.current.as_ref().is_some_and(|current| current.number == number) {
            state.current = None;
            if tries_next_member {
                state.at = (state.at + 1) % self.targets.len();
            }
        }
    }

    /// Drops a connection that has failed, for example because its watch went silent, and moves on to the next member.
    pub fn failed(&self, current: &Current) {
        self.leave(current.number, true);
    }

    /// A connection for a long-lived stream.
    pub async fn connection(&self, deadline: Instant) -> Result<Arc<Current>, StoreError> {
        self.call(deadline, RequestKind::Read, |current| async move { Ok(current) }).await
    }

    /// Retries `call` until it succeeds, a retry would be unsafe, or the deadline passes.
    pub async fn call<T, F, Fut>(&self, deadline: Instant, kind: RequestKind, call: F) -> Result<T, StoreError>
    where
        F: Fn(Arc<Current>) -> Fut,
        Fut: Future<Output = Result<T, Error>>,
    {
        let mut previous_reason = None;
        loop {
            // Make one attempt, and classify its failure.
            let fault = match Box::pin(self.current(deadline)).await {
                Err(fault) => fault,
                Ok(connection) => {
                    let connection_number = connection.number;
                    let attempt_deadline = match kind {
                        RequestKind::Read => deadline.min(Instant::now() + READ),
                        RequestKind::Write { .. } => deadline,
                    };
                    let fault = match timeout_at(attempt_deadline, Box::pin(call(connection))).await {
                        Ok(Ok(response)) => return Ok(response),
                        Ok(Err(error)) => fault(&status(error), kind),
                        Err(_) => Fault::Unknown("etcd did not answer in time".to_owned()),
                    };
                    // After a rejected token, reconnect to the same member. After other faults, try the next one.
                    match &fault {
                        Fault::NotDone(_) | Fault::Unknown(_) => self.leave(connection_number, true),
                        Fault::Token(_) => self.leave(connection_number, false),
                        Fault::Refused(_) => {}
                    }
                    fault
                }
            };

            // Give up if etcd has refused, if a write may have been applied, or if the time is up.
            let reason = match (fault, kind) {
                (Fault::Refused(error), _) => return Err(error),
                (Fault::Unknown(reason), RequestKind::Write { .. }) => {
                    return Err(StoreError::UnknownOutcome { reason });
                }
                (Fault::NotDone(reason) | Fault::Unknown(reason) | Fault::Token(reason), _) => reason,
            };
            if Instant::now() + PAUSE > deadline {
                // If the deadline cut the last attempt short, the error of the previous attempt is more informative.
                let reason = match previous_reason {
                    Some(previous_reason) if Instant::now() >= deadline => previous_reason,
                    _ => reason,
                };
                return Err(StoreError::unavailable(format!("etcd: {reason}")));
            }
            previous_reason = Some(reason);
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Whether a version such as `3.6.0-rc.1` is older than [`MIN_VERSION`]. A version that cannot be parsed is accepted.
fn is_too_old(version: &str) -> bool {
    let numbers: Vec<u64> = version.split(['.', '-', '+']).take(3).map_while(|part| part.parse().ok()).collect();
    <[u64; 3]>::try_from(numbers).is_ok_and(|version| version < MIN_VERSION)
}

/// A channel that connects lazily, and only once: reconnecting would bypass [`Link::connect`].
fn channel(target: &Target, tls: Option<Arc<ClientConfig>>) -> Result<Channel, tonic::transport::Error> {
    let scheme = if target.tls { "https" } else { "http" };
    let authority = target.authority();
    // The connector below does TLS itself, but requests must still say `https`: only then does etcd take the user from
    // the client certificate.
    let mut endpoint = Endpoint::from_shared(format!("http://{authority}"))?
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true);
    if let Ok(origin) = format!("{scheme}://{authority}").parse() {
        endpoint = endpoint.origin(origin);
    }
    let host = target.host.clone();
    let port = target.port;
    // The connector can take the host only once, so any attempt to reconnect fails.
    let mut unused_host = Some(host);
    let mut take_host = move || unused_host.take().ok_or_else(|| std::io::Error::other("the connection was closed"));

    // Connect over plain TCP, or else with a TLS handshake on top.
    let tls = if target.tls { tls } else { None };
    let Some(tls) = tls else {
        return Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
            let host = take_host();
            async move { with_connect_timeout(connect(&host?, port)).await.map(TokioIo::new) }
        })));
    };
    Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
        let host = take_host();
        let tls = Arc::clone(&tls);
        async move {
            let host = host?;
            let tls_connection = async {
                let name = ServerName::try_from(host.clone()).map_err(std::io::Error::other)?;
                TlsConnector::from(tls).connect(name, connect(&host, port).await?).await
            };
            with_connect_timeout(tls_connection).await.map(TokioIo::new)
        }
    })))
}

/// Opens a TCP connection with Nagle's algorithm turned off.
async fn connect(host: &str, port: u16) -> std::io::Result<TcpStream> {
    let socket = TcpStream::connect((host, port)).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

async fn with_connect_timeout<T>(connecting: impl Future<Output = std::io::Result<T>>) -> std::io::Result<T> {
    tokio::time::timeout(CONNECT, connecting).await.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
}

/// The gRPC status of a failed call; `Unknown` if the error is the client library's own.
pub(crate) fn status(error: Error) -> Status {
    match error {
        Error::GRpcStatus(status) => status,
        other => Status::unknown(other.to_string()),
    }
}

/// Classifies an error while connecting, when the caller's request has not been sent.
fn connect_fault(status: &Status) -> Fault {
    match fault(status, RequestKind::Read) {
        Fault::Refused(error) => Fault::Refused(error),
        Fault::Unknown(why) | Fault::Token(why) | Fault::NotDone(why) => Fault::NotDone(why),
    }
}

/// Classifies an etcd error by its message, as etcd's own client does.
fn fault(status: &Status, kind: RequestKind) -> Fault {
    let message = status.message();
    let mentions = |text: &str| message.contains(text);
    if never_sent(status) {
        return Fault::NotDone(fluvial_base::reporting::causes::chain(status).to_string());
    }

    // Errors that a new auth token resolves.
    if status.code() == Code::Unauthenticated
        || mentions("user name is empty")
        || mentions("revision of auth store is old")
    {
        return Fault::Token(message.to_owned());
    }

    // Errors that a retry cannot resolve, and that the store has its own error for.
    if mentions("required revision has been compacted") {
        return Fault::Refused(StoreError::Compacted { oldest: Revision(0) });
    }
    if mentions("decoded message length too large") {
        return Fault::Refused(StoreError::TooLarge { what: "etcd's answer", size: MAX_ANSWER + 1, limit: MAX_ANSWER });
    }
    if let RequestKind::Write { ops, bytes } = kind {
        if mentions("request is too large") || mentions("message larger than max") {
            let what = "the transaction";
            return Fault::Refused(StoreError::TooLarge { what, size: bytes, limit: REQUEST_BYTES });
        }
        if mentions("too many operations") {
            let what = "the number of compares or writes";
            return Fault::Refused(StoreError::TooLarge { what, size: ops, limit: REQUEST_OPS });
        }
    }

    // An overloaded member has applied nothing. Other errors are classified by their gRPC code.
    if mentions("too many requests") {
        return Fault::NotDone(message.to_owned());
    }
    match status.code() {
        Code::InvalidArgument | Code::FailedPrecondition | Code::PermissionDenied | Code::Unimplemented => {
            let reason = format!("etcd refuses: {message}");
            Fault::Refused(StoreError::Unavailable { reason, retry_after: REFUSED_RETRY })
        }
        // This includes "database space exceeded", which etcd can return for a write it has applied.
        _ => Fault::Unknown(message.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITE: RequestKind = RequestKind::Write { ops: 200, bytes: 2_000_000 };

    #[test]
    fn versions_are_compared_as_numbers() {
        for version in ["3.4.37", "3.5.0-rc.1", "3.5.9", "3.5.12", "3.5.12+vendor"] {
            assert!(is_too_old(version), "{version}");
        }
        for version in ["3.5.13", "3.5.100", "3.6.0-rc.1", "3.10.0", "4.0.0", ""] {
            assert!(!is_too_old(version), "{version}");
        }
    }

    #[test]
    fn only_definite_failures_are_classified_as_not_applied() {
        let fault = |code, message: &str| fault(&Status::new(code, message), WRITE);
        for (code, message) in [
            (Code::Unavailable, "etcdserver: request timed out, possibly due to previous leader failure"),
            (Code::Unavailable, "etcdserver: leader changed"),
            (Code::Unknown, "transport error"),
            (Code::Cancelled, "operation was canceled"),
            (Code::DeadlineExceeded, "context deadline exceeded"),
            (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
        ] {
            assert!(matches!(fault(code, message), Fault::Unknown(_)), "{message}");
        }
        let token = fault(Code::Unauthenticated, "etcdserver: invalid auth token");
        assert!(matches!(token, Fault::Token(_)));
        let denied = fault(Code::PermissionDenied, "etcdserver: permission denied");
        assert!(matches!(denied, Fault::Refused(StoreError::Unavailable { .. })));
        let large = fault(Code::InvalidArgument, "etcdserver: request is too large");
        assert!(matches!(large, Fault::Refused(StoreError::TooLarge { size: 2_000_000, .. })));
        let many = fault(Code::InvalidArgument, "etcdserver: too many operations in txn request");
        assert!(matches!(many, Fault::Refused(StoreError::TooLarge { size: 200, .. })));
    }
}
