//! ⑤ Delivers datasets to a pod without any mount, if the pod asks for that: an unprivileged init container downloads
//! each dataset into an `emptyDir`. Pure.
//!
//! Invariant: the pod keeps no volume of a dataset, since serverless nodes refuse pods with volumes that they cannot
//! mount.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::sidecar::{self, ClaimVolume, INJECTED_VOLUMES, WORK};
use crate::agent::Sidecar;
use crate::chart_settings::{NOBODY, restricted_context};
use crate::pods::readers::{VOLUME, reader, readers};

/// The annotation with which a pod asks for downloads.
pub(super) const ANNOTATION: &str = "fluvial.io/download";
/// The argument that limits a download to a path.
const PATH_ARGUMENT: &str = "--path=";

pub(super) fn is_requested(pod: &Value) -> bool {
    pod["metadata"]["annotations"][ANNOTATION].as_str().is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Makes a pod download its datasets instead of mounting them. Each dataset volume in `volumes` becomes an `emptyDir`,
/// and an init container is added that fills it.
pub(super) fn add(pod: &mut Value, volumes: &[ClaimVolume], sidecar: &Sidecar) {
    let user = user_of(pod);
    let mut containers = Vec::new();
    for ((volume, claim), name) in volumes.iter().zip(sidecar::unused_names(pod, volumes.len())) {
        sidecar::replace_by_empty_dir(pod, volume);
        let mut security_context = restricted_context(Some(user));
        security_context["readOnlyRootFilesystem"] = true.into();
        containers.push(json!({
            "name": name, "image": sidecar.image,
            "args": [
                "node", "download", "--claim", claim, format!("--into={VOLUME}"), "--pod-identity=/given",
                format!("--data-dir=/work/{name}"),
            ],
            "securityContext": security_context,
            // This lets `kubectl describe` show why a download failed.
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "volumeMounts": [
                { "name": volume, "mountPath": VOLUME },
                { "name": INJECTED_VOLUMES, "mountPath": "/given", "readOnly": true },
                { "name": WORK, "mountPath": "/work" },
            ],
        }));
    }
    sidecar::inject(pod, containers, sidecar, "a download before it starts: requested by its annotation");
    select_paths(pod);
}

/// Limits each download to the `subPath`s that the pod mounts, if every mount of its volume has one, and makes those
/// mounts read-only.
pub(super) fn select_paths(pod: &mut Value) {
    let downloads = readers(&pod["spec"]).filter(|reader| !reader.is_sidecar);
    let volumes: Vec<String> = downloads.map(|reader| reader.volume.to_owned()).collect();
    for volume in volumes {
        // `None` means the whole dataset.
        let mut paths = Some(BTreeSet::new());
        for mount in sidecar::volume_mounts(pod).filter(|mount| mount["name"] == volume.as_str()) {
            // Writes to the download would never reach the dataset's source.
            mount["readOnly"] = true.into();
            match (&mut paths, mount["subPath"].as_str().filter(|path| !path.is_empty())) {
                (Some(paths), Some(path)) => drop(paths.insert(path.to_owned())),
                _ => paths = None,
            }
        }
        let mut containers = pod["spec"]["initContainers"].as_array_mut().into_iter().flatten();
        let download = containers.find(|container| reader(container).is_some_and(|reader| reader.volume == volume));
        if let Some(arguments) = download.and_then(|container| container["args"].as_array_mut()) {
            arguments.retain(|argument| !argument.as_str().is_some_and(|text| text.starts_with(PATH_ARGUMENT)));
            arguments.extend(paths.into_iter().flatten().map(|path| Value::from(format!("{PATH_ARGUMENT}{path}"))));
        }
    }
}

/// The user for the download containers: the pod's own user, unless that is root or unset. A platform such as OpenShift
/// allows no other user.
fn user_of(pod: &Value) -> i64 {
    let named = ["/spec/securityContext/runAsUser", "/spec/containers/0/securityContext/runAsUser"];
    named.into_iter().filter_map(|path| pod.pointer(path)?.as_i64()).find(|user| *user != 0).unwrap_or(NOBODY)
}

#[cfg(test)]
mod tests {
    use super::*;

    // A pod's download never succeeds with a file whose digest is wrong.
    #[test]
    fn only_the_mounted_sub_paths_are_downloaded_unless_a_container_needs_more() {
        let sidecar = Sidecar { image: "fluvial:1".into(), ..Sidecar::default() };
        let part = |path: &str| json!({ "name": "data", "mountPath": format!("/{path}"), "subPath": path });
        let by_variable = json!({ "name": "data", "mountPath": "/e", "subPathExpr": "$(POD)" });
        for (mounts, expected) in
            [(json!([part("b"), part("a")]), vec!["--path=a", "--path=b"]), (json!([part("a"), by_variable]), vec![])]
        {
            let mut pod = json!({ "spec": {
                "securityContext": { "runAsUser": 1000 },
                "containers": [{ "name": "main", "volumeMounts": mounts }],
                "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": "set" } }],
            } });
            add(&mut pod, &[("data".to_owned(), "set".to_owned())], &sidecar);
            let spec = &pod["spec"];
            let first = &pod["spec"]["initContainers"][0];
            let arguments = first["args"].as_array().unwrap().iter().filter_map(Value::as_str);
            assert_eq!(arguments.filter(|argument| argument.starts_with("--path")).collect::<Vec<_>>(), expected);
            assert_eq!(spec["volumes"][0], json!({ "name": "data", "emptyDir": {} }));
            assert_eq!(spec["containers"][0]["volumeMounts"][0]["readOnly"], true);
            assert_eq!(first["securityContext"]["runAsUser"], 1000);
        }
    }
}
