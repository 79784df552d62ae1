//! Volumes on this machine: staged once, published for each pod.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fluvial_base::reporting::causes::chain;
use fluvial_mount::device::{self, FS_TYPE};
use fluvial_proto::csi::node_service_capability::Rpc;
use fluvial_proto::csi::node_service_capability::rpc::Type;
use fluvial_proto::csi::volume_capability::access_mode::Mode;
use fluvial_proto::csi::volume_usage::Unit;
use fluvial_proto::csi::{
    NodeGetCapabilitiesRequest, NodeGetCapabilitiesResponse, NodeGetInfoRequest, NodeGetInfoResponse,
    NodeGetVolumeStatsRequest, NodeGetVolumeStatsResponse, NodePublishVolumeRequest, NodePublishVolumeResponse,
    NodeServiceCapability, NodeStageVolumeRequest, NodeStageVolumeResponse, NodeUnpublishVolumeRequest,
    NodeUnpublishVolumeResponse, NodeUnstageVolumeRequest, NodeUnstageVolumeResponse, VolumeCondition, VolumeUsage,
    node_server,
};
use fluvial_stores::access::mount_table::MountLine;
use nix::sys::statvfs::{Statvfs, statvfs};
use tonic::{Request, Response, Status};

use super::pods::{self, Pods};
use super::request::{check, check_kubelet_directory, dataset, fs_group, pins_version, required};
use crate::machine::volumes::{Error, Lease, Volumes};

pub(super) struct Node {
    pub(super) name: String,
    pub(super) volumes: Volumes,
    pub(super) pods: Option<Arc<dyn Pods>>,
    /// Directory for the mounts that the kubelet does not stage, such as writable ones.
    pub(super) writable: PathBuf,
    /// Set for an agent in a pod: the kubelet's directory. The node sees the agent's mounts only below this directory.
    pub(super) shared: Option<PathBuf>,
}

/// Whether the request asks for write access.
fn wants_write_access(request: &NodePublishVolumeRequest) -> bool {
    let mode = request.volume_capability.as_ref().and_then(|capability| capability.access_mode.as_ref());
    let read_only_modes = [Mode::SingleNodeReaderOnly, Mode::MultiNodeReaderOnly, Mode::Unknown];
    !request.readonly && mode.is_some_and(|mode| !read_only_modes.contains(&mode.mode()))
}

/// Maps a volume error to a gRPC status.
pub(super) fn refused(error: &Error) -> Status {
    let message = chain(error);
    match error {
        Error::NotAssigned { .. } => Status::not_found(message),
        Error::Taken { .. } => Status::already_exists(message),
        Error::NoVersions { .. } => Status::failed_precondition(message),
        Error::NotMounted { .. } => Status::deadline_exceeded(message),
        Error::Ending | Error::Loading { .. } | Error::PathMissing { .. } => Status::unavailable(message),
        _ => Status::internal(message),
    }
}

/// Runs a mount query or change on a blocking thread, because it can hang on a mount that no process serves.
async fn blocking<T: Send + 'static>(call: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, Status> {
    let done =
        fluvial_runtime::spawn_blocking(call).await.map_err(|_| Status::unavailable("the agent is shutting down"))?;
    done.map_err(|error| Status::internal(error.to_string()))
}

/// Returns the mount at a directory, if any.
fn mounted(directory: &Path) -> io::Result<Option<MountLine>> {
    match device::mount_point(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        named => device::mounted_at(&named?),
    }
}

/// Returns the mount at `directory` if Fluvial made it: either a Fluvial file system, or a bind mount of the directory
/// with an engine's socket.
fn own_mount(directory: &Path) -> io::Result<Option<MountLine>> {
    let is_socket = |root: &str| root.contains("/engines/") && root.ends_with("/mount");
    Ok(mounted(directory)?.filter(|line| line.fs_type == FS_TYPE || is_socket(&line.root)))
}

/// Bind-mounts a staged volume at a pod's target path. Succeeds if it is mounted there already, and fails if something
/// else is.
fn publish(staged: &Path, target: &Path) -> Result<(), Status> {
    let failed = |error: io::Error| Status::internal(format!("publish at {}: {error}", target.display()));
    let Some(volume) = own_mount(staged).map_err(failed)? else {
        return Err(Status::failed_precondition(format!("nothing is staged at {}", staged.display())));
    };
    match mounted(target).map_err(failed)? {
        Some(existing) if (&existing.device, &existing.root) == (&volume.device, &volume.root) => return Ok(()),
        Some(existing) => {
            let message = format!("{} is a mount of {} ({})", target.display(), existing.source, existing.fs_type);
            return Err(Status::already_exists(message));
        }
        None => {}
    }
    std::fs::create_dir_all(target).and_then(|()| device::bind(staged, target)).map_err(failed)
}

/// Unmounts a pod's target path and removes the directory.
fn unpublish(target: &Path) -> io::Result<()> {
    while mounted(target)?.is_some() {
        device::unmount(target)?;
    }
    match std::fs::remove_dir(target) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Converts file system statistics to the CSI's usage figures, in bytes and in inodes.
fn usage(stats: &Statvfs) -> Vec<VolumeUsage> {
    let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    let figures = |total: u64, available: u64, unit: Unit| VolumeUsage {
        available: number(available),
        total: number(total),
        used: number(total.saturating_sub(available)),
        unit: unit.into(),
    };
    let size = stats.fragment_size();
    vec![
        figures(stats.blocks() * size, stats.blocks_available() * size, Unit::Bytes),
        figures(stats.files(), stats.files_available(), Unit::Inodes),
    ]
}

impl Node {
    /// Delays a new pod until it can have its paths: a version that it `pins` or that is loaded for it must have them,
    /// and the load must have ended. A pod that `writes` can create its paths.
    async fn until_ready(&self, volume: &str, target: &Path, pins: bool, writes: bool) -> Result<(), Status> {
        let Some(dataset) = dataset(volume).filter(|dataset| pins || self.volumes.loads_first(*dataset)) else {
            return Ok(());
        };
        let Some(paths) = pods::paths_at(self.pods.as_deref(), &self.name, target).await else { return Ok(()) };
        self.volumes.prepare_paths(dataset, &paths, writes).await.map_err(|error| refused(&error))
    }
}

#[tonic::async_trait]
impl node_server::Node for Node {
    async fn node_stage_volume(
        &self,
        request: Request<NodeStageVolumeRequest>,
    ) -> Result<Response<NodeStageVolumeResponse>, Status> {
        let NodeStageVolumeRequest { volume_id, staging_target_path, volume_capability } = request.into_inner();
        let volume = required("volume_id", &volume_id)?;
        let directory = required("staging_target_path", &staging_target_path)?;
        check(volume_capability.as_slice())?;
        self.shared.as_deref().map_or(Ok(()), |shared| check_kubelet_directory(shared, directory))?;
        let Some(dataset) = dataset(volume) else {
            return Err(Status::not_found(format!("volume {volume} names no dataset: its id must be NAMESPACE/NAME")));
        };
        self.volumes.stage(dataset, Path::new(directory)).await.map_err(|error| refused(&error))?;
        Ok(Response::new(NodeStageVolumeResponse {}))
    }

    async fn node_unstage_volume(
        &self,
        request: Request<NodeUnstageVolumeRequest>,
    ) -> Result<Response<NodeUnstageVolumeResponse>, Status> {
        let request = request.get_ref();
        required("volume_id", &request.volume_id)?;
        let directory = required("staging_target_path", &request.staging_target_path)?;
        self.volumes.unstage(Path::new(directory)).await.map_err(|error| refused(&error))?;
        Ok(Response::new(NodeUnstageVolumeResponse {}))
    }

    /// Bind-mounts a volume into a pod. The source is the staged mount, unless the pod writes or otherwise needs a
    /// mount with different settings.
    async fn node_publish_volume(
        &self,
        request: Request<NodePublishVolumeRequest>,
    ) -> Result<Response<NodePublishVolumeResponse>, Status> {
        let request = request.into_inner();
        let volume = required("volume_id", &request.volume_id)?;
        let target = PathBuf::from(required("target_path", &request.target_path)?);
        check(request.volume_capability.as_slice())?;
        let mut source_dir = PathBuf::from(required("staging_target_path", &request.staging_target_path)?);

        // A pod that writes gets the dataset's writable mount, if there is one.
        let mut writes = false;
        if let Some(dataset) = dataset(volume)
            && wants_write_access(&request)
        {
            let writable_dir = self.volumes.stage_writable(dataset, &self.writable).await;
            let writable_dir = writable_dir.map_err(|error| refused(&error))?;
            writes = writable_dir.is_some();
            source_dir = writable_dir.unwrap_or(source_dir);
        }

        let pins = pins_version(request.volume_capability.as_ref());
        let target_dir = target.clone();
        let published = blocking(move || own_mount(&target_dir)).await?;
        if published.is_none() {
            self.until_ready(volume, &target, pins, writes).await?;
        }

        // A pod that cannot use the staged mount, for example because of its `fsGroup`, gets an extra one.
        let volumes = self.volumes.clone();
        let directory = source_dir.clone();
        let group = fs_group(request.volume_capability.as_ref())?;
        let extra_mount = blocking(move || Ok(volumes.extra_mount(&directory, group, pins))).await?;
        // A running pod keeps the mount that it started with.
        if published.is_some_and(|mount| extra_mount.is_some() || self.volumes.is_pod_pin(&mount)) {
            return Ok(Response::new(NodePublishVolumeResponse {}));
        }
        let (source_dir, lease) = match extra_mount {
            Some(extra) => self.volumes.stage_extra(extra, &self.writable).await.map_err(|error| refused(&error))?,
            None => (source_dir, Lease::default()),
        };
        let bind = move || {
            let _lease = lease;
            Ok(publish(&source_dir, &target))
        };
        blocking(bind).await??;
        if pins {
            // An earlier attempt for this pod may have left the mount of a version that has been replaced since.
            self.volumes.release_pod_pins().await;
        }
        Ok(Response::new(NodePublishVolumeResponse {}))
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<NodeUnpublishVolumeRequest>,
    ) -> Result<Response<NodeUnpublishVolumeResponse>, Status> {
        required("volume_id", &request.get_ref().volume_id)?;
        let target = PathBuf::from(required("target_path", &request.get_ref().target_path)?);
        blocking(move || unpublish(&target)).await?;
        self.volumes.release_pod_pins().await;
        Ok(Response::new(NodeUnpublishVolumeResponse {}))
    }

    async fn node_get_volume_stats(
        &self,
        request: Request<NodeGetVolumeStatsRequest>,
    ) -> Result<Response<NodeGetVolumeStatsResponse>, Status> {
        let NodeGetVolumeStatsRequest { volume_id, volume_path } = request.into_inner();
        required("volume_id", &volume_id)?;
        let path = PathBuf::from(required("volume_path", &volume_path)?);
        let mount_point = path.clone();
        let mount_entry = blocking(move || own_mount(&mount_point)).await?;
        let state = dataset(&volume_id)
            .zip(mount_entry)
            .and_then(|(dataset, mount_entry)| self.volumes.volume_status(dataset, &mount_entry));
        let not_found = || Status::not_found(format!("volume {volume_id} is not at {volume_path}"));
        let state = state.ok_or_else(not_found)?;
        // Ask for the usage only while a process serves the mount, because `statvfs` would block otherwise.
        let usage = if state.mounted {
            usage(&blocking(move || Ok(statvfs(&path)?)).await?)
        } else {
            // Send empty usage figures, because the kubelet drops an answer without usage, including its volume
            // condition.
            [Unit::Bytes, Unit::Inodes].map(|unit| VolumeUsage { unit: unit.into(), ..VolumeUsage::default() }).into()
        };
        let condition = VolumeCondition { abnormal: !state.mounted, message: state.problem };
        Ok(Response::new(NodeGetVolumeStatsResponse { usage, volume_condition: Some(condition) }))
    }

    async fn node_get_capabilities(
        &self,
        _: Request<NodeGetCapabilitiesRequest>,
    ) -> Result<Response<NodeGetCapabilitiesResponse>, Status> {
        let all = [Type::StageUnstageVolume, Type::GetVolumeStats, Type::VolumeCondition, Type::VolumeMountGroup];
        let capabilities = all.map(|can| NodeServiceCapability { rpc: Some(Rpc { r#type: can.into() }) });
        Ok(Response::new(NodeGetCapabilitiesResponse { capabilities: capabilities.into() }))
    }

    async fn node_get_info(&self, _: Request<NodeGetInfoRequest>) -> Result<Response<NodeGetInfoResponse>, Status> {
        Ok(Response::new(NodeGetInfoResponse { node_id: self.name.clone() }))
    }
}
