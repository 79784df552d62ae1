//! Accepts connections and takes them through TLS and login.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fluvial_certs::listen::unauthenticated::{UnauthenticatedConnections, UnauthenticatedSlot};
use fluvial_certs::reload::Reloadable;
use futures::future::BoxFuture;
use pgwire::messages::startup::{
    Authentication, BackendKeyData, GssEncRequest, NegotiateProtocolVersion, SecretKey, SslRequest,
};
use pgwire::messages::{PgWireFrontendMessage as Frontend, ProtocolVersion};
use rustls::ServerConfig;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::protocol;
use super::server::Server;
use super::session::Session;
use super::wire::{Wire, violation};
use crate::error::{Result, SqlError, state};

/// The time limit from accepting a connection to the end of its login, which may involve an identity provider.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);
/// The size limit of a client's startup message, as in PostgreSQL.
const MAX_STARTUP_BYTES: usize = 10_000;
/// The size limit of a password. It is large because an identity provider's token may list hundreds of groups.
const MAX_PASSWORD_BYTES: usize = 64 << 10;
/// Pause after the system refused a connection, for example because there are no more file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The first byte of a TLS handshake. It identifies a client that starts TLS directly, without an `SSLRequest`.
const TLS_HANDSHAKE: u8 = 0x16;

/// Serves clients until the future is dropped, which closes their connections.
pub fn serve(listener: TcpListener, credentials: Arc<Reloadable>, server: Server) -> BoxFuture<'static, ()> {
    let server = Arc::new(server);
    let unauthenticated = Arc::new(UnauthenticatedConnections::default());
    Box::pin(async move {
        let mut connections = JoinSet::new();
        loop {
            let (socket, address) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a PostgreSQL connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            // Reap the tasks of the connections that have ended.
            while connections.try_join_next().is_some() {}
            // Drop the connection if its address already has too many connections that have yet to log in.
            let Some(slot) = unauthenticated.enter(address.ip()) else { continue };
            let connection = Box::pin(connection(socket, address, slot, credentials.clone(), server.clone()));
            connections.spawn(async move {
                if let Err(error) = connection.await {
                    tracing::debug!(%address, %error, "a PostgreSQL connection failed");
                }
            });
        }
    })
}

/// Serves one client from TLS and login to the end of its session. `slot` counts it as unauthenticated until it has
/// logged in.
async fn connection(
    socket: TcpStream,
    address: SocketAddr,
    slot: UnauthenticatedSlot,
    credentials: Arc<Reloadable>,
    server: Arc<Server>,
) -> Result<()> {
    // Yields the session, or `None` once the connection is closed after a cancel request or a failed login.
    let start = Box::pin(async {
        let Negotiated { mut wire, is_encrypted } = negotiate(socket, &credentials, &slot).await?;
        match log_in(&mut wire, is_encrypted, address, &server).await {
            Ok(Some(session)) => Ok(Some((wire, session))),
            ended => wire.close(ended.err()).await.map(|()| None),
        }
    });
    // Give up if the login takes too long, or if a newer connection needs the slot.
    let started = tokio::select! {
        started = tokio::time::timeout(LOGIN_TIMEOUT, start) => started.map_err(io::Error::from)??,
        () = slot.displaced() => None,
    };
    drop(slot);
    let Some((mut wire, session)) = started else { return Ok(()) };
    let ended = protocol::run(&mut wire, session).await;
    wire.close(ended.err()).await
}

/// A connection that is ready for the startup message.
struct Negotiated {
    wire: Wire,
    is_encrypted: bool,
}

/// Starts TLS if the client asks for it with an `SSLRequest`, or begins a handshake directly. Otherwise returns the
/// connection unencrypted. The handshake first waits for a permit from `slot`.
async fn negotiate(mut socket: TcpStream, credentials: &Reloadable, slot: &UnauthenticatedSlot) -> Result<Negotiated> {
    socket.set_nodelay(true)?;
    // Read no more than each request, so that no buffered plain text can be mistaken for part of the encrypted session.
    let mut request = [0; 8];
    socket.peek(&mut request).await?;
    if request[0] != TLS_HANDSHAKE {
        socket.read_exact(&mut request).await?;
        // Decline GSSAPI encryption (`N`). The client then sends its next request.
        if GssEncRequest::is_gss_enc_request_packet(&request) {
            socket.write_all(b"N").await?;
            socket.read_exact(&mut request).await?;
        }
        if !SslRequest::is_ssl_request_packet(&request) {
            return Ok(Negotiated { wire: Wire::new(socket, &request), is_encrypted: false });
        }
        // Accept TLS (`S`).
        socket.write_all(b"S").await?;
        // Wait for the TLS handshake to begin before taking a permit, so that a silent client holds none.
        socket.peek(&mut request).await?;
    }
    let _permit = slot.permit().await;
    let config = tls_config(&credentials.server_config()).map_err(io::Error::other)?;
    let wire = Wire::new(TlsAcceptor::from(Arc::new(config)).accept(socket).await?, &[]);
    Ok(Negotiated { wire, is_encrypted: true })
}

/// A TLS configuration with the hub's current certificate. Unlike the hub's own, it does not ask for a client
/// certificate.
fn tls_config(hub: &ServerConfig) -> Result<ServerConfig, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(hub.crypto_provider().clone())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(hub.cert_resolver.clone());
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Logs the client in and opens a session. Returns `None` if the client only connected to cancel a statement, which
/// most clients do without TLS.
async fn log_in(
    wire: &mut Wire,
    is_encrypted: bool,
    address: SocketAddr,
    server: &Arc<Server>,
) -> Result<Option<Session>> {
    let startup = match wire.receive(MAX_STARTUP_BYTES).await? {
        Frontend::Startup(startup) if is_encrypted => startup,
        Frontend::CancelRequest(request) => {
            if let Some(secret) = request.secret_key.as_i32() {
                server.cancel((request.pid, secret));
            }
            return Ok(None);
        }
        _ => {
            let message = "the hub requires TLS: connect with sslmode=verify-full";
            return Err(SqlError::fatal(state::INVALID_AUTHORIZATION_SPECIFICATION, message));
        }
    };

    // If the client asks for a newer protocol version or for extensions, reply that only plain 3.0 is supported.
    let extensions: Vec<String> = startup.parameters.keys().filter(|name| name.starts_with("_pq_.")).cloned().collect();
    if startup.protocol_number_minor > 0 || !extensions.is_empty() {
        wire.put(NegotiateProtocolVersion::new(ProtocolVersion::PROTOCOL3_0.into(), extensions))?;
    }
    // Ask for the password in clear text, inside TLS. SCRAM would need a verifier, which neither a token's stored hash
    // nor an identity provider offers.
    wire.put(Authentication::CleartextPassword)?;
    wire.flush().await?;
    let Frontend::PasswordMessageFamily(password) = wire.receive(MAX_PASSWORD_BYTES).await? else {
        return Err(violation("expected a password: a token of the hub"));
    };
    let user = server.authenticator.log_in(address, password.into_password()?.password.trim().into()).await?;
    user.authorize()?;

    // Open the session, and send the key with which the client can cancel its statements.
    let registration = server.register(user.name())?;
    let (process, secret) = registration.key;
    let session = Session::new(registration, user, &startup.parameters)?;
    wire.put(Authentication::Ok)?;
    wire.put(BackendKeyData::new(process, SecretKey::I32(secret)))?;
    Ok(Some(session))
}
