//! Runs the health checks of `deploy/argocd` in Lua 5.1, the language of Argo CD's interpreter.

use std::fs;
use std::process::Command;

use fluvial_tests::bed::repo_root;
use fluvial_tests::federation::stdout_of;
use serde_json::Value;

use super::fixture::piped;

/// The health of an object, and its message.
pub fn health(object: &Value) -> (String, String) {
    let patch = fs::read_to_string(repo_root().join("deploy/argocd/health.yaml")).unwrap();
    let patch: Value = serde_yaml_ng::from_str(&patch).unwrap();
    let checks: Value = serde_yaml_ng::from_str(patch["data"]["resource.customizations"].as_str().unwrap()).unwrap();
    let (group, _) = object["apiVersion"].as_str().unwrap().split_once('/').unwrap();
    let script = checks[format!("{group}/*")]["health.lua"].as_str().unwrap();
    // Unless it is told otherwise, Argo CD withholds most of the standard library.
    let program = format!(
        "local check = setfenv(function()\n{script}\nend, {{ obj = {}, ipairs = ipairs }})\n\
         local found = check()\nio.write(found.status, ' ', found.message or '')",
        literal(object)
    );
    let found = stdout_of(piped(Command::new("lua5.1").arg("-"), program.as_bytes())).unwrap();
    let (health, message) = found.split_once(' ').unwrap_or((&found, ""));
    (health.to_owned(), message.to_owned())
}

fn literal(value: &Value) -> String {
    let table = |fields: Vec<String>| format!("{{{}}}", fields.join(", "));
    match value {
        Value::Null => "nil".to_owned(),
        Value::String(text) => format!("[====[{text}]====]"),
        Value::Array(items) => table(items.iter().map(literal).collect()),
        Value::Object(fields) => {
            table(fields.iter().map(|(key, field)| format!("[ [====[{key}]====] ] = {}", literal(field))).collect())
        }
        other => other.to_string(),
    }
}
