//! ⑥ The CSI driver: serves datasets to the kubelet as [`crate::volumes`].
//!
//! A volume id is the dataset's `NAMESPACE/NAME`. All readers on a node share one mount and page cache; writers share a
//! second mount. The kubelet *stages* a volume once and *publishes* it to each pod as a bind mount.
//!
//! Invariants: every call is idempotent; not-found errors say how to fix the problem. Deliberately absent: attaching,
//! snapshots, expansion (a dataset's contents determine its size), and tracking of created volumes (any dataset of the
//! cluster is a valid volume).

mod controller;
mod node;
mod registration;

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use fluvial_proto::csi::controller_server::ControllerServer;
use fluvial_proto::csi::identity_server::{Identity, IdentityServer};
use fluvial_proto::csi::node_server::NodeServer;
use fluvial_proto::csi::plugin_capability::{Service, service};
use fluvial_proto::csi::volume_capability::AccessType;
use fluvial_proto::csi::{self, VolumeCapability};
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tonic::transport::server::Router;
use tonic::{Request, Response, Status};

use self::registration::Registration;
use crate::volumes::Volumes;

/// The name that PersistentVolumes, StorageClasses and the CSIDriver object know the driver by.
pub const DRIVER: &str = "csi.fluvial.io";
/// Directory for writable mounts, next to the driver socket. The kubelet leaves it alone, and mounts in it are visible
/// to pods.
const WRITABLE: &str = "writable";
/// Maximum length of a Unix socket path.
const MOST_SOCKET_BYTES: usize = 107;

/// The driver's socket paths.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sockets {
    /// The CSI endpoint.
    endpoint: PathBuf,
    /// The kubelet plugin registration socket.
    registration: Option<PathBuf>,
}

impl Sockets {
    /// Derives the socket paths. `endpoint` defaults to the standard plugin path under the `kubelet` directory. Returns
    /// `None` if neither is given.
    #[must_use]
    pub fn new(endpoint: Option<PathBuf>, kubelet: Option<PathBuf>) -> Option<Self> {
        let usual = kubelet.as_ref().map(|folder| folder.join("plugins").join(DRIVER).join("csi.sock"));
        let registration = kubelet.map(|folder| folder.join("plugins_registry").join(format!("{DRIVER}-reg.sock")));
        Some(Self { endpoint: endpoint.or(usual)?, registration })
    }
}

/// A driver socket could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("listen at {socket}")]
pub struct Error {
    socket: String,
    #[source]
    source: io::Error,
}

/// The driver, with its sockets.
pub struct Driver {
    listener: UnixListener,
    services: Router,
    registration: Option<Registration>,
}

impl Driver {
    /// Binds the sockets. `node` is the Kubernetes node name.
    ///
    /// # Errors
    /// If a socket cannot be bound.
    pub fn open(sockets: &Sockets, node: &str, volumes: Volumes) -> Result<Self, Error> {
        let writable = sockets.endpoint.with_file_name(WRITABLE);
        let services = Server::builder()
            .add_service(IdentityServer::new(IdentityService))
            .add_service(ControllerServer::new(controller::Controller { volumes: volumes.clone() }))
            .add_service(NodeServer::new(node::Node { name: node.to_owned(), volumes, writable }));
        let listener = listen(&sockets.endpoint)?;
        // Register last: the kubelet calls the driver as soon as it discovers it.
        let registration = sockets.registration.as_ref().map(|socket| Registration::open(socket, &sockets.endpoint));
        Ok(Self { listener, services, registration: registration.transpose()? })
    }

    /// Serves until cancelled.
    pub async fn run(self, cancel: CancellationToken) {
        let registration = async {
            if let Some(registration) = self.registration {
                registration.run(cancel.clone()).await;
            }
        };
        let calls = UnixListenerStream::new(self.listener);
        let served = self.services.serve_with_incoming_shutdown(calls, cancel.clone().cancelled_owned());
        let (served, ()) = tokio::join!(served, registration);
        if let Err(error) = served {
            tracing::error!(error = &error as &dyn std::error::Error, "volumes are not served any more");
        }
    }
}

/// Binds a socket, replacing any stale one from a previous agent.
fn listen(socket: &Path) -> Result<UnixListener, Error> {
    let make = || {
        if socket.as_os_str().len() > MOST_SOCKET_BYTES {
            let message = format!("the path is too long for a socket: at most {MOST_SOCKET_BYTES} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        if let Some(folder) = socket.parent() {
            std::fs::create_dir_all(folder)?;
        }
        match std::fs::remove_file(socket) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = UnixListener::bind(socket)?;
        // Write access to the socket grants the right to mount.
        std::fs::set_permissions(socket, std::fs::Permissions::from_mode(0o600))?;
        Ok(listener)
    };
    make().map_err(|source| Error { socket: socket.display().to_string(), source })
}

/// The CSI Identity service.
struct IdentityService;

#[tonic::async_trait]
impl Identity for IdentityService {
    async fn get_plugin_info(
        &self,
        _: Request<csi::GetPluginInfoRequest>,
    ) -> Result<Response<csi::GetPluginInfoResponse>, Status> {
        let (name, vendor_version) = (DRIVER.to_owned(), env!("CARGO_PKG_VERSION").to_owned());
        Ok(Response::new(csi::GetPluginInfoResponse { name, vendor_version }))
    }

    async fn get_plugin_capabilities(
        &self,
        _: Request<csi::GetPluginCapabilitiesRequest>,
    ) -> Result<Response<csi::GetPluginCapabilitiesResponse>, Status> {
        let service = Service { r#type: service::Type::ControllerService.into() };
        let capabilities = vec![csi::PluginCapability { service: Some(service) }];
        Ok(Response::new(csi::GetPluginCapabilitiesResponse { capabilities }))
    }

    async fn probe(&self, _: Request<csi::ProbeRequest>) -> Result<Response<csi::ProbeResponse>, Status> {
        Ok(Response::new(csi::ProbeResponse {}))
    }
}

/// Rejects an empty required field.
fn required<'a>(field: &str, value: &'a str) -> Result<&'a str, Status> {
    if value.is_empty() { Err(Status::invalid_argument(format!("{field} is missing"))) } else { Ok(value) }
}

/// The dataset that a volume is; nothing if its id is none of ours. What follows a `#` tells volumes of one dataset apart.
pub(crate) fn dataset(volume: &str) -> Option<(&str, &str)> {
    let volume = volume.split_once('#').map_or(volume, |(dataset, _)| dataset);
    volume.split_once('/').filter(|(namespace, name)| !namespace.is_empty() && !name.is_empty() && !name.contains('/'))
}

/// Rejects unsupported volume capabilities.
fn check(capabilities: &[VolumeCapability]) -> Result<(), Status> {
    if capabilities.is_empty() {
        return Err(Status::invalid_argument("volume_capability is missing"));
    }
    for capability in capabilities {
        match &capability.access_type {
            Some(AccessType::Mount(_)) => {}
            Some(AccessType::Block(_)) => {
                return Err(Status::invalid_argument("a dataset is a tree of files: set volumeMode to Filesystem"));
            }
            None => return Err(Status::invalid_argument("volume_capability.access_type is missing")),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_named_after_its_dataset() {
        assert_eq!(dataset("vision/imagenet"), Some(("vision", "imagenet")));
        assert_eq!(dataset("vision/imagenet#team/view"), Some(("vision", "imagenet")));
        for other in ["", "/", "imagenet", "vision/", "/imagenet", "a/b/c"] {
            assert_eq!(dataset(other), None, "{other}");
        }
    }
}
