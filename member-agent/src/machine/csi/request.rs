//! ⑥ Validates the fields of CSI requests.

use std::path::Path;

use fluvial_operator::dataset::PIN_OPTION;
use fluvial_proto::csi::VolumeCapability;
use fluvial_proto::csi::volume_capability::AccessType;
use tonic::Status;

use crate::machine::volumes::DatasetName;

/// Rejects an empty required field.
pub(super) fn required<'a>(field: &str, value: &'a str) -> Result<&'a str, Status> {
    if value.is_empty() { Err(Status::invalid_argument(format!("{field} is missing"))) } else { Ok(value) }
}

/// Parses a volume id of the form `NAMESPACE/NAME` or `NAMESPACE/NAME#SUFFIX` into the dataset's namespace and name.
/// The suffix distinguishes volumes of one dataset. `None` for any other form.
pub(crate) fn dataset(volume: &str) -> Option<DatasetName<'_>> {
    let volume = volume.split_once('#').map_or(volume, |(dataset, _)| dataset);
    volume.split_once('/').filter(|(namespace, name)| !namespace.is_empty() && !name.is_empty() && !name.contains('/'))
}

/// Rejects unsupported volume capabilities.
pub(super) fn check(capabilities: &[VolumeCapability]) -> Result<(), Status> {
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

/// The pod's `fsGroup`, if it has one.
pub(super) fn fs_group(capability: Option<&VolumeCapability>) -> Result<Option<u32>, Status> {
    let Some(AccessType::Mount(mount)) = capability.and_then(|capability| capability.access_type.as_ref()) else {
        return Ok(None);
    };
    let group = &mount.volume_mount_group;
    if group.is_empty() {
        return Ok(None);
    }
    group
        .parse()
        .map(Some)
        .map_err(|_| Status::invalid_argument(format!("volume_mount_group \"{group}\" is no group id")))
}

/// Whether the volume's mount options say that each pod keeps the version with which it starts.
pub(super) fn pins_version(capability: Option<&VolumeCapability>) -> bool {
    let access_type = capability.and_then(|capability| capability.access_type.as_ref());
    matches!(access_type, Some(AccessType::Mount(mount)) if mount.mount_flags.iter().any(|flag| flag == PIN_OPTION))
}

/// Rejects a staging path outside the kubelet directory that the agent's pod was given. A mount made there would not be
/// visible on the node.
pub(super) fn check_kubelet_directory(given: &Path, staging: &str) -> Result<(), Status> {
    if Path::new(staging).starts_with(given) {
        return Ok(());
    }
    let actual = staging.split_once("/plugins/").map_or(staging, |(kubelet, _)| kubelet);
    Err(Status::failed_precondition(format!(
        "this node's kubelet uses {actual}, but Fluvial was installed for {}: upgrade its chart with --set kubelet={actual}, or \
         give `fluvial member manifest` the option --kubelet {actual}",
        given.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_kubelet_directory_is_refused_with_the_right_value() {
        let check =
            |kubelet: &str| check_kubelet_directory(Path::new("/var/lib/kubelet"), &format!("{kubelet}/plugins/a/b"));
        check("/var/lib/kubelet").unwrap();
        let refusal = check("/var/snap/microk8s/common/var/lib/kubelet").unwrap_err();
        assert!(refusal.message().contains("--set kubelet=/var/snap/microk8s/common/var/lib/kubelet,"), "{refusal}");
    }
}
