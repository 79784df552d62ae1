//! Manifests and agent options for the external engines of the test bed.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::bed::{bed_bin, repo_root};
use crate::servers::minio::Minio;

/// The directory that a program of the test bed is installed in.
pub fn home(program: &str) -> PathBuf {
    let link = bed_bin(program);
    let installed = link.with_file_name(fs::read_link(&link).expect("test bed programs are symlinks"));
    installed.with_file_name("").canonicalize().expect("the program should be installed")
}

/// Returns the agent options that enable every external cache engine and the profiles in `deploy/engines`.
pub fn agent_arguments() -> Vec<String> {
    let programs =
        [("juicefs=", bed_bin("juicefs")), ("vineyard=", bed_bin("vineyardd")), ("alluxio=", home("alluxio"))];
    let all = programs.into_iter().chain([("", repo_root().join("deploy/engines"))]);
    all.map(|(name, path)| format!("--engine={name}{}", path.display())).collect()
}

/// Returns `$PATH` with the test bed's programs in front, because engines start `rclone` and `etcd` by name.
pub fn search_path() -> String {
    let [bed, _] = ["rclone", "etcd"].map(bed_bin);
    format!("{}:{}", bed.with_file_name("").display(), std::env::var("PATH").unwrap_or_default())
}

/// Builds a manifest in Fluid's API group, `data.fluid.io`.
pub fn object(kind: &str, name: &str, spec: &Value) -> Value {
    json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": kind, "metadata": { "name": name }, "spec": spec })
}

/// Builds the Secret `keys`, which holds MinIO's access key and secret key, and the entries of `others`.
pub fn secret(minio: &Minio, others: &[(&str, &str)]) -> Value {
    let keys = [("id", minio.access_key.as_str()), ("key", &minio.secret_key)];
    let values: Value = keys.iter().chain(others).copied().collect();
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "keys" }, "stringData": values })
}

/// Builds a Dataset's `mounts` entry at the dataset's root. Each pair in `secrets` names an option, and the key in
/// [`secret`] that holds its value.
pub fn mount(mount_point: &str, options: &Value, secrets: &[(&str, &str)]) -> Value {
    let option = |(name, key): &(&str, &str)| json!({ "name": name, "valueFrom": { "secretKeyRef": { "name": "keys", "key": key } } });
    let secrets: Vec<_> = secrets.iter().map(option).collect();
    json!({ "mountPoint": mount_point, "path": "/", "options": options, "encryptOptions": secrets })
}

/// Builds a Dataset's `mounts` entry for a location in MinIO, given as `BUCKET/PREFIX`.
pub fn s3_mount(minio: &Minio, location: &str) -> Value {
    let secrets = [("access_key_id", "id"), ("secret_access_key", "key")];
    mount(&format!("s3://{location}"), &json!({ "endpoint": minio.endpoint }), &secrets)
}

/// A runtime's `tieredstore` with one level.
pub fn tier(medium: &str, quota: &str) -> Value {
    json!({ "levels": [{ "mediumtype": medium, "quota": quota }] })
}

/// The processes whose working directory is in or below `directory`. Engines run in their agent's data directory.
pub fn processes(directory: &Path) -> Vec<u32> {
    let all = fs::read_dir("/proc").expect("failed to list processes").flatten();
    let inside =
        all.filter(|entry| fs::read_link(entry.path().join("cwd")).is_ok_and(|cwd| cwd.starts_with(directory)));
    inside.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Returns the mount point of a cache engine's own file system. Only one engine may be running below `directory`.
pub fn own_mount(directory: &Path) -> Option<PathBuf> {
    let table = fs::read_to_string("/proc/self/mountinfo").expect("failed to read mountinfo");
    let mut points = table.lines().filter_map(|line| line.split(' ').nth(4)).map(PathBuf::from);
    points.find(|point| point.strip_prefix(directory).is_ok_and(|inside| inside.iter().any(|name| name == "engines")))
}
