//! ⑥ The CSI driver: serves datasets to the kubelet as [`crate::machine::volumes`].
//!
//! A volume id is the dataset's `NAMESPACE/NAME`. All readers on a node share one mount and page cache; writers share a
//! second mount. The kubelet *stages* a volume once and *publishes* it to each pod as a bind mount.
//!
//! Invariants: every call is idempotent; not-found errors say how to fix the problem. Deliberately absent: attaching,
//! snapshots, expansion (a dataset's contents determine its size), and tracking of created volumes (any dataset of the
//! cluster is a valid volume).

mod controller;
mod node;
mod pods;
mod registration;
mod request;
mod socket;

use std::path::PathBuf;
use std::sync::Arc;

use fluvial_proto::csi::identity_server::Identity;
use fluvial_proto::csi::plugin_capability::{Service, service};
use fluvial_proto::services::GrpcServices;
use fluvial_proto::{csi, transport};
use futures::TryStreamExt as _;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

pub use self::pods::Pods;
use self::registration::Registration;
pub(crate) use self::request::dataset;
use self::socket::listen;
pub use self::socket::{DRIVER, Error};
use crate::machine::volumes::Volumes;

/// Directory for writable mounts, next to the driver socket. The kubelet leaves it alone, and mounts in it are visible
/// to pods.
const WRITABLE: &str = "writable";

/// The driver's socket paths.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sockets {
    /// The CSI endpoint.
    endpoint: PathBuf,
    /// The kubelet plugin registration socket.
    registration: Option<PathBuf>,
    /// The kubelet's directory.
    kubelet: Option<PathBuf>,
}

impl Sockets {
    /// Derives the socket paths. `endpoint` defaults to the standard plugin path under the `kubelet` directory. Returns
    /// `None` if neither is given.
    pub fn new(endpoint: Option<PathBuf>, kubelet: Option<PathBuf>) -> Option<Self> {
        let usual = kubelet.as_ref().map(|folder| folder.join("plugins").join(DRIVER).join("csi.sock"));
        let registration =
            kubelet.as_ref().map(|folder| folder.join("plugins_registry").join(format!("{DRIVER}-reg.sock")));
        Some(Self { endpoint: endpoint.or(usual)?, registration, kubelet })
    }
}

/// The driver, with its sockets.
pub struct Driver {
    listener: UnixListener,
    services: GrpcServices,
    registration: Option<Registration>,
}

impl Driver {
    /// Binds the sockets. `node` is the Kubernetes node name, and `in_pod` whether the agent runs in a pod. Without
    /// `pods`, every pod counts as mounting its whole volume.
    pub fn open(
        sockets: &Sockets,
        node: &str,
        volumes: Volumes,
        pods: Option<Arc<dyn Pods>>,
        in_pod: bool,
    ) -> Result<Self, Error> {
        // An agent in a pod shares only the kubelet's directory with the node, so its mounts must lie below that.
        let shared = if in_pod { sockets.kubelet.clone() } else { None };
        let writable = sockets.endpoint.with_file_name(WRITABLE);
        let services = GrpcServices::default()
            .identity(Box::new(IdentityService))
            .controller(Box::new(controller::Controller { volumes: volumes.clone() }))
            .node(Box::new(node::Node { name: node.to_owned(), volumes, pods, writable, shared }));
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
        let calls = UnixListenerStream::new(self.listener).map_ok(|call| Box::new(call) as _);
        let served = transport::serve(self.services, Box::pin(calls), Box::pin(cancel.clone().cancelled_owned()));
        let (served, ()) = tokio::join!(served, registration);
        if let Err(error) = served {
            tracing::error!(error = &error as &dyn std::error::Error, "the CSI driver stopped serving volumes");
        }
    }
}

/// The CSI Identity service.
struct IdentityService;

#[tonic::async_trait]
impl Identity for IdentityService {
    async fn get_plugin_info(
        &self,
        _: Request<csi::GetPluginInfoRequest>,
    ) -> Result<Response<csi::GetPluginInfoResponse>, Status> {
        let name = DRIVER.to_owned();
        let vendor_version = env!("CARGO_PKG_VERSION").to_owned();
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
