//! What the tests of deployment tools share.

use std::fs;
use std::io::Write as _;
use std::process::{Command, Output, Stdio};

use fluvial_tests::federation::Up;
use fluvial_tests::tree;
use serde_json::Value;

/// Invalid objects that fail until a user fixes them. Each entry has the kind, the manifest of an object named `bad`,
/// and a part of the expected error message.
const BROKEN: [(&str, &str, &str); 4] = [
    (
        "dataset",
        "data.fluid.io/v1alpha1, kind: Dataset, spec: {mounts: [{mountPoint: 'file://FOLDER/absent'}]}",
        "absent",
    ),
    ("storage", "fluvial.io/v1alpha1, kind: Storage, spec: {cluster: a, uri: 'file://FOLDER/file/below'}", "directory"),
    (
        "placement",
        "fluvial.io/v1alpha1, kind: Placement, spec: {datasets: {names: [x]}, clusters: {names: [zz]}}",
        "no cluster zz; no dataset x",
    ),
    (
        "dataprocess",
        "data.fluid.io/v1alpha1, kind: DataProcess, spec: {dataset: {name: set, mountPath: 'FOLDER/job'}, \
         processor: {script: {command: [sh], source: 'exit 3'}}}",
        "3",
    ),
];

/// A fleet with the cluster `a`, and the sources of the manifests.
pub fn start() -> Up {
    let up = Up::start(1, &["a"]);
    tree::make(&up.folder().join("source"), 47, 6, 100);
    fs::write(up.folder().join("file"), "").unwrap();
    up
}

pub fn in_folder(up: &Up, manifest: &str) -> String {
    manifest.replace("FOLDER", up.folder().to_str().unwrap())
}

pub fn healthy(up: &Up) -> String {
    in_folder(up, include_str!("healthy.yaml"))
}

/// Returns the invalid objects of [`BROKEN`], each as its kind, its complete manifest and a part of the expected error
/// message.
pub fn broken(up: &Up) -> [(&'static str, String, &'static str); 4] {
    BROKEN.map(|(kind, fields, message)| {
        let namespace = if kind == "storage" { "" } else { ", namespace: default" };
        (kind, in_folder(up, &format!("metadata: {{name: bad{namespace}}}\n{}", block(fields))), message)
    })
}

/// Converts a YAML mapping from flow style to block style. `fields` is the text between its braces, without the leading
/// `apiVersion: `.
fn block(fields: &str) -> String {
    let fields: Value = serde_yaml_ng::from_str(&format!("{{apiVersion: {fields}}}")).unwrap();
    serde_yaml_ng::to_string(&fields).unwrap()
}

/// The condition of this type, or null.
pub fn condition(object: &Value, kind: &str) -> Value {
    let mut all = object["status"]["conditions"].as_array().into_iter().flatten();
    all.find(|condition| condition["type"] == kind).cloned().unwrap_or_default()
}

/// Runs a command with this standard input.
pub fn piped(command: &mut Command, input: &[u8]) -> Output {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    child.wait_with_output().unwrap()
}
