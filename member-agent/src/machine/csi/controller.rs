//! The CSI Controller service, for dynamic provisioning. The StorageClass parameter `dataset` names a dataset of this
//! cluster.

use fluvial_proto::csi::controller_server;
use fluvial_proto::csi::controller_service_capability::{Rpc, rpc};
use fluvial_proto::csi::{
    ControllerGetCapabilitiesRequest, ControllerGetCapabilitiesResponse, ControllerServiceCapability,
    CreateVolumeRequest, CreateVolumeResponse, DeleteVolumeRequest, DeleteVolumeResponse,
    ValidateVolumeCapabilitiesRequest, ValidateVolumeCapabilitiesResponse, Volume,
    validate_volume_capabilities_response,
};
use tonic::{Request, Response, Status};

use super::request::{check, dataset, required};
use crate::machine::volumes::Volumes;

/// The name of the StorageClass parameter that selects a dataset. Its value is `NAMESPACE/NAME`.
const DATASET: &str = "dataset";

pub(super) struct Controller {
    pub(super) volumes: Volumes,
}

impl Controller {
    /// Fails unless the volume is a dataset of this cluster.
    async fn check_known(&self, volume: &str) -> Result<(), Status> {
        let unknown = || {
            Status::not_found(format!("volume {volume} matches no dataset in this cluster: create a Placement for it"))
        };
        let dataset = dataset(volume).ok_or_else(unknown)?;
        let here = self.volumes.has(dataset);
        if here { Ok(()) } else { Err(unknown()) }
    }
}

#[tonic::async_trait]
impl controller_server::Controller for Controller {
    async fn create_volume(
        &self,
        request: Request<CreateVolumeRequest>,
    ) -> Result<Response<CreateVolumeResponse>, Status> {
        let request = request.into_inner();
        required("name", &request.name)?;
        check(&request.volume_capabilities)?;
        let Some(named) = request.parameters.get(DATASET).filter(|named| dataset(named).is_some()) else {
            let message = format!("the StorageClass needs the parameter {DATASET}: NAMESPACE/NAME of a dataset");
            return Err(Status::invalid_argument(message));
        };
        self.check_known(named).await?;
        // The requested capacity is ignored: a dataset's contents determine its size.
        let volume = Volume { volume_id: named.clone(), capacity_bytes: 0, volume_context: Default::default() };
        Ok(Response::new(CreateVolumeResponse { volume: Some(volume) }))
    }

    /// A no-op: deleting a volume does not delete its dataset.
    async fn delete_volume(
        &self,
        request: Request<DeleteVolumeRequest>,
    ) -> Result<Response<DeleteVolumeResponse>, Status> {
        required("volume_id", &request.get_ref().volume_id)?;
        Ok(Response::new(DeleteVolumeResponse {}))
    }

    async fn validate_volume_capabilities(
        &self,
        request: Request<ValidateVolumeCapabilitiesRequest>,
    ) -> Result<Response<ValidateVolumeCapabilitiesResponse>, Status> {
        let ValidateVolumeCapabilitiesRequest { volume_id, volume_context, volume_capabilities, parameters } =
            request.into_inner();
        required("volume_id", &volume_id)?;
        if volume_capabilities.is_empty() {
            return Err(Status::invalid_argument("volume_capabilities is missing"));
        }
        self.check_known(&volume_id).await?;
        let (confirmed, message) = match check(&volume_capabilities) {
            Ok(()) => {
                let confirmed = validate_volume_capabilities_response::Confirmed {
                    volume_context,
                    volume_capabilities,
                    parameters,
                };
                (Some(confirmed), String::new())
            }
            Err(refused) => (None, refused.message().to_owned()),
        };
        Ok(Response::new(ValidateVolumeCapabilitiesResponse { confirmed, message }))
    }

    async fn controller_get_capabilities(
        &self,
        _: Request<ControllerGetCapabilitiesRequest>,
    ) -> Result<Response<ControllerGetCapabilitiesResponse>, Status> {
        let rpc = Rpc { r#type: rpc::Type::CreateDeleteVolume.into() };
        let capabilities = vec![ControllerServiceCapability { rpc: Some(rpc) }];
        Ok(Response::new(ControllerGetCapabilitiesResponse { capabilities }))
    }
}
