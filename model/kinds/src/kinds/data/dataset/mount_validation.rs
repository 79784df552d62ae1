//! ① Validates one source of a dataset: its location, its path in the dataset and its patterns.

use crate::decoding::field::{FieldErrors, Path};
use crate::kinds::fleet::site;
use crate::kinds::parts::source::{Mount, validate_uri};
use crate::uri::is_reserved_scheme;

/// Checks one mount of a Dataset: its mount point, path, cloud and region, and patterns.
pub(super) fn validate_mount(mount: &Mount, mount_field: &Path, errors: &mut FieldErrors) {
    let mount_point_field = mount_field.key("mountPoint");
    match mount.mount_point.split_once("://") {
        // Schemes of Fluid and other engines are left to them to validate.
        Some((scheme, _)) if !is_reserved_scheme(scheme) && !scheme.is_empty() && mount.mount_point.len() >= 5 => {}
        // The addresses of network file systems have no scheme, and are also left to the engines to validate.
        None if is_host_and_path(&mount.mount_point) => {}
        None if is_server_address(&mount.mount_point) || is_export(&mount.mount_point) => {}
        _ => validate_uri(&mount.mount_point, &mount_point_field, errors),
    }

    // Check the path at which the mount appears in the dataset. File systems limit a name to 255 bytes.
    let tree_path = mount.tree_path();
    let is_valid_file_name = |part: &str| {
        !part.is_empty() && part != "." && part != ".." && part.len() <= 255 && !part.chars().any(char::is_control)
    };
    if !tree_path.is_empty() && !tree_path.split('/').all(is_valid_file_name) {
        errors.invalid(
            &mount_field.key("path"),
            tree_path,
            "must be a path without '..', empty parts or control characters",
        );
    }
    site::validate(&mount.cloud, &mount.region, mount_field, errors);
    if let Err(error) = mount.filter().compile() {
        errors.push(&mount_field.key(error.field), error.why);
    }
}

/// Whether a mount point is `HOST:/PATH`, as NFS and CephFS write it.
fn is_host_and_path(point: &str) -> bool {
    point.split_once(":/").is_some_and(|(host, _)| !host.is_empty() && !is_reserved_scheme(host))
}

/// Whether a mount point is `HOST:PORT` or `HOST:VOLUME`, as CubeFS and GlusterFS write it.
fn is_server_address(point: &str) -> bool {
    let is_host = |host: &str| !host.is_empty() && !host.contains('/') && !is_reserved_scheme(host);
    point.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:,/".contains(c))
        && point.split_once(':').is_some_and(|(host, rest)| is_host(host) && !rest.is_empty())
}

/// Whether a mount point is `HOST/PATH`, as in Fluid's NFS add-on. A host of only letters is taken for a relative path.
fn is_export(point: &str) -> bool {
    let host = point.split_once('/').map_or("", |(host, _)| host);
    let is_host_name = host.starts_with(|c: char| c.is_ascii_alphanumeric())
        && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-".contains(c));
    let has_only_letters = host.chars().all(|c| c.is_ascii_alphabetic());
    is_host_name && !has_only_letters && !point.contains(['@', '?', ':'])
}
