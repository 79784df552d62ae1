//! The references of commands and of kinds are generated: `FLUVIAL_UPDATE_DOCS=1 ./test references::` writes them.

use std::fmt::Write as _;
use std::process::Command;

use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::resource::Scope;
use fluvial_tests::bed::{fluvial_bin, repo_root};
use fluvial_tests::federation::stdout_of;
use serde_json::Value;

/// How many levels of a spec's fields the reference describes. Deeper fields are mostly embedded Kubernetes types.
const MAX_DEPTH: usize = 3;

#[track_caller]
fn assert_current(page: &str, expected: &str) {
    let path = repo_root().join("docs/reference").join(page);
    if std::env::var_os("FLUVIAL_UPDATE_DOCS").is_some() {
        std::fs::write(&path, expected).unwrap();
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|text| text == expected);
    assert!(is_current, "docs/reference/{page} is out of date: run this test with FLUVIAL_UPDATE_DOCS=1");
}

/// Adds the help of a command and of all below it. The verbs that many nouns share are described once.
fn describe_command(words: &[&str], page: &mut String) {
    let help = help(words);
    let (summary, usage) = help.split_once("\n\n").unwrap();
    if usage.contains("Short for `fluvial ") {
        return;
    }
    // Put each entry of the help text on one line, and leave out the options that every command has.
    let mut entries: Vec<String> = Vec::new();
    for line in usage.lines().map(str::trim_end) {
        match entries.last_mut() {
            Some(entry) if line.starts_with("          ") => write!(entry, " {}", line.trim_start()).unwrap(),
            _ => entries.push(line.to_owned()),
        }
    }
    let is_common =
        |entry: &str| ["FLUVIAL_KUBECONFIG", "-h, --help", "  help  "].iter().any(|common| entry.contains(common));
    entries.retain(|entry| words.is_empty() || !is_common(entry));
    let usage = entries.join("\n").replace("Options:\n\n", "");
    let level = "#".repeat(words.len().clamp(1, 2) + 1);
    let name = [&["fluvial"], words].concat().join(" ");
    writeln!(page, "\n{level} {name}\n\n{}.\n```text\n{usage}\n```", summary.replace('\n', " ").trim_end_matches('.'))
        .unwrap();
    let lists_commands = |heading: &String| {
        heading == "Commands:" || (words.is_empty() && !["Options:", "Examples:"].contains(&heading.as_str()))
    };
    let sections = entries.split(String::is_empty).filter_map(<[String]>::split_first);
    let below = sections.filter(|(heading, _)| lists_commands(heading)).flat_map(|(_, entries)| entries);
    for command in below.filter_map(|entry| entry.split_whitespace().next()).filter(|command| *command != "help") {
        describe_command(&[words, &[command]].concat(), page);
    }
}

fn help(words: &[&str]) -> String {
    stdout_of(Command::new(fluvial_bin()).env_clear().env("LINES", "1000").args(words).arg("-h").output().unwrap())
        .unwrap()
}

#[test]
fn the_reference_of_commands_is_current() {
    let mut page = "# Commands\n\n<!-- Generated from `fluvial -h`; do not edit. -->\n\
                    Every command takes `--kubeconfig`, and `--help` may say more. See also [the guide](../guides/cli.md).\n"
        .to_owned();
    describe_command(&[], &mut page);
    assert!(page.contains("### fluvial hub snapshot save"));
    assert_current("commands.md", &page);
}

fn type_of(schema: &Value) -> String {
    if let Some(choices) = schema["enum"].as_array() {
        let choices = choices.iter().filter_map(Value::as_str).filter(|choice| !choice.is_empty());
        return choices.map(|choice| format!("`{choice}`")).collect::<Vec<_>>().join(", ");
    }
    match schema["type"].as_str() {
        Some("array") => format!("list of {}", type_of(&schema["items"])),
        Some("object") if schema["additionalProperties"].is_object() => {
            format!("map of {}", type_of(&schema["additionalProperties"]))
        }
        Some("string") if schema["format"] == "date-time" => "time".to_owned(),
        name => name.unwrap_or("any").to_owned(),
    }
}

fn description(schema: &Value) -> String {
    let text = schema["description"].as_str().unwrap_or_default();
    text.replace('\n', " ").replace('|', "\\|").replace("[`", "`").replace("`]", "`")
}

fn describe_fields(schema: &Value, path: &str, depth: usize, page: &mut String) {
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        writeln!(page, "| `{path}{name}` | {} | {} |", type_of(field), description(field)).unwrap();
        let (inner, mark) = if field["type"] == "array" { (&field["items"], "[]") } else { (field, "") };
        if depth > 1 {
            describe_fields(inner, &format!("{path}{name}{mark}."), depth - 1, page);
        }
    }
}

#[test]
fn the_reference_of_kinds_is_current() {
    let mut page = "# Kinds\n\n<!-- Generated from the kinds' schemas; do not edit. -->\n\
                    `fluvial kubectl explain KIND.FIELD` shows deeper fields, and all of those that come from Fluid or Kubernetes.\n"
        .to_owned();
    for kind in KINDS {
        let info = &kind.info;
        let mut schema = (kind.schema)().to_value();
        fluvial_kinds::decoding::schema::openapi(&mut schema);
        let scope = if info.scope == Scope::Namespaced { "in a namespace" } else { "fleet-wide" };
        writeln!(page, "\n## {}\n\n`{}`, {scope}. {}", info.kind, info.api_version(), description(&schema)).unwrap();
        let is_foreign =
            !info.group.contains("flu") || (info.group == "data.fluid.io" && info.kind.contains("Runtime"));
        if !is_foreign {
            page.push_str("\n| Field | Type | Meaning |\n|---|---|---|\n");
            describe_fields(&schema["properties"]["spec"], "spec.", MAX_DEPTH, &mut page);
            describe_fields(&schema["properties"]["status"], "status.", 1, &mut page);
        }
    }
    assert!(page.contains("| `spec.mounts[].mountPoint` | string |"), "{page}");
    assert_current("kinds.md", &page);
}
