//! The format of `table.yaml`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use fluvial_tests::bed::repo_root;
use serde::Deserialize;
use serde_json::Value;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Table {
    /// The administrator's script that makes the teams and their data.
    pub setup: String,
    /// The script that the administrator runs after the last test case, to check that no team's data has leaked or been
    /// changed by the other.
    pub audit: String,
    /// Words that must not leak: a response may contain one only if its request did.
    pub hidden: Vec<String>,
    pub rows: Vec<Row>,
    /// Maps each reason for needing no test case to the patterns of the fields that it exempts.
    exempt: BTreeMap<String, String>,
}

/// One test case, which is attempted with several values. An attempt succeeds if the last object that it creates
/// becomes `Ready` and the script `then` succeeds.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Row {
    pub name: String,
    /// The script that the administrator runs before each attempt.
    pub given: String,
    /// The objects that the editor creates, with `$X` for the value.
    create: Vec<Value>,
    /// The script that the editor runs after creating the objects.
    pub then: String,
    /// A value for `$X` that names the team's own data, and so must work.
    pub own: Value,
    /// Other values, each with text that its refusal must contain. A value without such text must be accepted, but have
    /// no effect on the other team.
    pub others: Vec<(Value, Option<String>)>,
    /// Whether allowed values are checked only for admission, by a dry run of the last object.
    pub admit_only: bool,
    /// Whether the row needs the Kubernetes member. Objects with `in: kubernetes` are created there.
    pub kubernetes: bool,
}

impl Table {
    /// Reads the table, or the one that `$FLUVIAL_DATA_PATHS` names.
    pub fn read() -> Self {
        let usual = || repo_root().join("tests/tests/api/data_paths/table.yaml");
        let file = std::env::var_os("FLUVIAL_DATA_PATHS").map_or_else(usual, PathBuf::from);
        serde_yaml_ng::from_str(&std::fs::read_to_string(file).unwrap()).unwrap()
    }

    pub fn exemptions(&self) -> impl Iterator<Item = &str> {
        self.exempt.values().flat_map(|patterns| patterns.split_whitespace())
    }
}

impl Row {
    /// Returns the objects that this test case creates, with `value` in place of `$X`.
    pub fn objects(&self, value: &Value) -> Vec<Value> {
        let text = serde_json::to_string(&self.create).unwrap().replace("\"$X\"", &value.to_string());
        serde_json::from_str(&text.replace("$X", value.as_str().unwrap_or_default())).unwrap()
    }
}
