//! Registers the driver with the kubelet, which probes every socket in its plugin registry directory.
//!
//! The kubelet sends the socket path as `:authority`. That is invalid HTTP, so our HTTP/2 library rejects the request
//! before any handler runs. [`rewrite_authority`] rewrites the header to a valid authority (docs/decisions/0028).

use std::io;
use std::path::{Path, PathBuf};

use fluvial_proto::registration::registration_server;
use fluvial_proto::registration::{InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse};
use fluvial_proto::services::GrpcServices;
use fluvial_proto::transport;
use futures::TryStreamExt as _;
use loona_hpack::{Decoder, Encoder};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use tokio::net::{UnixListener, UnixStream};
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::socket::{DRIVER, Error, listen};

/// The kubelet's plugin type for storage drivers.
const KIND: &str = "CSIPlugin";
/// The supported CSI version.
const VERSION: &str = "1.0.0";
/// Size of the proxy buffer.
const BUFFER: usize = 16 * 1024;

/// The kubelet plugin registration server.
pub(super) struct Registration {
    listener: UnixListener,
    socket: PathBuf,
    endpoint: PathBuf,
}

impl Registration {
    /// Binds the registration socket for the driver at `endpoint`.
    pub(super) fn open(socket: &Path, endpoint: &Path) -> Result<Self, Error> {
        Ok(Self { listener: listen(socket)?, socket: socket.to_owned(), endpoint: endpoint.to_owned() })
    }

    /// Serves until cancelled, then deregisters the driver.
    pub(super) async fn run(self, cancel: CancellationToken) {
        let calls = UnixListenerStream::new(self.listener).map_ok(|call| Box::new(with_valid_authority(call)) as _);
        let plugin = GrpcServices::default().registration(Box::new(Plugin { endpoint: self.endpoint }));
        let served = transport::serve(plugin, Box::pin(calls), Box::pin(cancel.cancelled_owned()));
        if let Err(error) = served.await {
            tracing::error!(error = &error as &dyn std::error::Error, "the driver's kubelet registration has stopped");
        }
        // Remove the socket, because the kubelet would keep retrying a stale one.
        let _ = tokio::fs::remove_file(self.socket).await;
    }
}

struct Plugin {
    endpoint: PathBuf,
}

#[tonic::async_trait]
impl registration_server::Registration for Plugin {
    async fn get_info(&self, _: Request<InfoRequest>) -> Result<Response<PluginInfo>, Status> {
        Ok(Response::new(PluginInfo {
            r#type: KIND.to_owned(),
            name: DRIVER.to_owned(),
            endpoint: self.endpoint.display().to_string(),
            supported_versions: vec![VERSION.to_owned()],
        }))
    }

    async fn notify_registration_status(
        &self,
        request: Request<RegistrationStatus>,
    ) -> Result<Response<RegistrationStatusResponse>, Status> {
        let RegistrationStatus { plugin_registered, error } = request.into_inner();
        if plugin_registered {
            tracing::info!("the kubelet registered driver {DRIVER}");
        } else {
            tracing::error!(error, "the kubelet rejected driver {DRIVER}");
        }
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}

/// Returns a stream that relays the kubelet's connection `call`, with the `:authority` header of each request made
/// valid. A background task relays until either side closes.
fn with_valid_authority(call: UnixStream) -> DuplexStream {
    let (ours, theirs) = tokio::io::duplex(BUFFER);
    fluvial_runtime::spawn(async move {
        let (from, mut to) = call.into_split();
        let (mut answers, server) = tokio::io::split(theirs);
        let ended = tokio::select! {
            ended = rewrite_authority(from, server) => ended,
            ended = tokio::io::copy(&mut answers, &mut to) => ended.map(drop),
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a call from the kubelet ended with an error");
        }
    });
    ours
}

/// The length in bytes of the HTTP/2 client preface (RFC 9113).
const PREFACE: usize = 24;
/// The length in bytes of an HTTP/2 frame header.
const HEAD: usize = 9;
/// The type of an HTTP/2 HEADERS frame. The next two constants are flags of such a frame.
const HEADERS: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED_OR_WITH_PRIORITY: u8 = 0x28;

/// Forwards client frames, replacing every `:authority` with `localhost`.
async fn rewrite_authority(mut client: impl AsyncRead + Unpin, mut server: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut preface = [0; PREFACE];
    client.read_exact(&mut preface).await?;
    server.write_all(&preface).await?;
    let mut decoder = Decoder::new();
    let mut encoder = Encoder::new();
    loop {
        let mut head = [0; HEAD];
        match client.read_exact(&mut head).await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return server.shutdown().await,
            read => read?,
        };
        // A frame header begins with a 24-bit length, a type byte and a flags byte.
        let length = usize::from(head[0]) << 16 | usize::from(head[1]) << 8 | usize::from(head[2]);
        if length > BUFFER {
            return Err(io::Error::other(format!("frame of {length} bytes is too large")));
        }
        let mut payload = vec![0; length];
        client.read_exact(&mut payload).await?;
        let (frame_type, flags) = (head[3], head[4]);
        if frame_type == HEADERS {
            // gRPC clients send headers in a single frame, without padding or priority.
            if flags & END_HEADERS == 0 || flags & PADDED_OR_WITH_PRIORITY != 0 {
                return Err(io::Error::other(
                    "unsupported header frame: split into parts, or carrying more than headers",
                ));
            }
            let headers = decoder.decode(&payload).map_err(|error| io::Error::other(format!("headers: {error:?}")))?;
            payload = encoder.encode(headers.iter().map(|(name, value)| match name.as_slice() {
                b":authority" => (name.as_slice(), &b"localhost"[..]),
                _ => (name.as_slice(), value.as_slice()),
            }));
            let length = u32::try_from(payload.len()).map_err(io::Error::other)?.to_be_bytes();
            head[..3].copy_from_slice(&length[1..]);
        }
        server.write_all(&head).await?;
        server.write_all(&payload).await?;
        server.flush().await?;
    }
}
