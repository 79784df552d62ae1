//! ⑥ Validates the fields of CSI requests.

use fluvial_proto::csi::VolumeCapability;
use fluvial_proto::csi::volume_capability::AccessType;
use tonic::Status;

/// Rejects an empty required field.
pub(super) fn required<'a>(field: &str, value: &'a str) -> Result<&'a str, Status> {
    if value.is_empty() { Err(Status::invalid_argument(format!("{field} is missing"))) } else { Ok(value) }
}

/// A volume's dataset; `None` if the id is not ours. A suffix after `#` distinguishes volumes of one dataset.
pub(crate) fn dataset(volume: &str) -> Option<(&str, &str)> {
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
