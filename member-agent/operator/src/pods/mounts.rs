//! ⑤ Lists what a pod's containers mount of its claims. Pure.

use fluvial_model::fleet::kueue::workload::tidy_path;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::readers::{below_data, items, reader, readers};

/// A container's mount of a claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimMount {
    pub claim: String,
    /// The `subPath`. It is empty for the whole volume, and for a `subPathExpr`, which only the kubelet can expand.
    pub path: String,
    /// Whether the pod gets the volume read-only, whatever the claim allows.
    pub is_read_only: bool,
}

/// The mounts of claims in a pod's spec, also of those that a sidecar or a download delivers.
pub fn of_claims(spec: &Value) -> Vec<ClaimMount> {
    let of_claim = |mount: &Value| {
        let path = mount["subPath"].as_str().unwrap_or_default();
        if let Some(delivered) = readers(spec).find(|delivered| mount["name"] == delivered.volume) {
            let path = if delivered.is_sidecar { below_data(path).unwrap_or_default() } else { path };
            return Some(ClaimMount { claim: delivered.claim.to_owned(), path: tidy_path(path), is_read_only: true });
        }
        let source = &items(&spec["volumes"]).find(|volume| volume["name"] == mount["name"])?["persistentVolumeClaim"];
        let claim = source["claimName"].as_str()?.to_owned();
        Some(ClaimMount { claim, path: tidy_path(path), is_read_only: source["readOnly"] == true })
    };
    let containers = items(&spec["initContainers"]).chain(items(&spec["containers"]));
    let own_containers = containers.filter(|container| reader(container).is_none());
    own_containers.flat_map(|container| items(&container["volumeMounts"])).filter_map(of_claim).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn paths_are_those_in_the_dataset_however_it_is_delivered() {
        let added = |volume: &str, command: &str| {
            json!({
                "name": format!("fluvial-{volume}"), "volumeMounts": [{ "name": volume, "mountPath": "/volume" }],
                "args": ["node", command, "--claim", format!("{command}s"), "--show", "/volume/fluvial-data"],
            })
        };
        let spec = json!({
            "initContainers": [added("s", "sidecar"), added("d", "download")],
            "containers": [{ "name": "main", "volumeMounts": [
                { "name": "c", "subPath": "./v1/" }, { "name": "c", "subPathExpr": "$(POD)" },
                { "name": "s", "subPath": "fluvial-data/v2" }, { "name": "d", "subPath": "v3" }, { "name": "tmp" },
            ] }],
            "volumes": [{ "name": "c", "persistentVolumeClaim": { "claimName": "plain" } }, { "name": "tmp", "emptyDir": {} }],
        });
        let mounts = of_claims(&spec);
        let mounts = Vec::from_iter(mounts.iter().map(|mount| (&*mount.claim, &*mount.path, mount.is_read_only)));
        let expected =
            [("plain", "v1", false), ("plain", "", false), ("sidecars", "v2", true), ("downloads", "v3", true)];
        assert_eq!(mounts, expected);
    }
}
