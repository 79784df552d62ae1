//! ⑤ Recognises the sidecars and downloads that the webhook has added to a pod. Pure.

use serde_json::Value;

/// The prefix of the names of the added containers.
pub(crate) const PREFIX: &str = "fluvial-";
/// Where an added container mounts the volume that it fills.
pub(crate) const VOLUME: &str = "/volume";
/// The dataset's subdirectory in a sidecar's volume. A killed container leaves its mount behind, and at the volume's
/// root that would keep the next container from mounting the volume. The name also marks redirected mounts.
pub(crate) const DATA: &str = "fluvial-data";

/// An init container that fills a pod's volume with a dataset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reader<'a> {
    pub volume: &'a str,
    pub claim: &'a str,
    /// Whether it mounts the dataset. Otherwise it downloads it.
    pub is_sidecar: bool,
}

/// The elements of a JSON array. Any other value has none.
pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// What a container reads, if the webhook has added it.
pub(crate) fn reader(container: &Value) -> Option<Reader<'_>> {
    if !container["name"].as_str()?.starts_with(PREFIX) {
        return None;
    }
    let arguments: Vec<&str> = items(&container["args"]).filter_map(Value::as_str).collect();
    let (claim, is_sidecar) = match arguments[..] {
        ["node", "sidecar", "--claim", claim, "--show", shown, ..] if shown.ends_with(DATA) => (claim, true),
        ["node", "download", "--claim", claim, ..] => (claim, false),
        _ => return None,
    };
    let mount = items(&container["volumeMounts"]).find(|mount| mount["mountPath"] == VOLUME)?;
    Some(Reader { volume: mount["name"].as_str()?, claim, is_sidecar })
}

/// The sidecars and downloads in a pod's spec.
pub(crate) fn readers(spec: &Value) -> impl Iterator<Item = Reader<'_>> {
    items(&spec["initContainers"]).filter_map(reader)
}

/// The path in the dataset of a `subPath` of a sidecar's volume. `None` if the mount is not redirected yet.
pub(crate) fn below_data(sub_path: &str) -> Option<&str> {
    let rest = sub_path.strip_prefix(DATA)?;
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}
