//! Command output: sentences, tables, JSON and YAML.
//!
//! Invariants: a closed pipe (`| head`) changes no exit status; control characters in untrusted text are
//! escaped; the values of a Secret are never printed.

mod lines;
pub mod places;
mod table;
pub mod verbosity;

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use fluvial_base::helpers::text::{is_control, plain, plain_lines};
use fluvial_kinds::meta::LAST_APPLIED;
use fluvial_kinds::resource::{KindInfo, Resource};
use serde_json::{Value, json};

pub(crate) use self::lines::{Line, Tone, clauses, end_with_reader, remarks_printed, say, write};
pub use self::lines::{aside, ask, error, styled};
pub use self::table::table;
pub(crate) use self::table::{full_table, narrow_table, sentence};
pub(crate) use self::verbosity::{is_quiet, is_verbose};

/// The output format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Form {
    // `-o wide` is accepted as an alias, since the tables of these commands have no further columns.
    #[default]
    #[value(alias = "wide")]
    Table,
    Json,
    Yaml,
}

/// The output formats for long listings that are not API objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Listing {
    #[default]
    Table,
    Json,
}

/// Prints text with its control characters escaped, and ends its last line.
pub fn print(text: &str) -> Result<()> {
    let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    write((plain_lines(text) + end).as_bytes())
}

/// The output option of commands that create an object.
#[derive(Debug, Clone, Copy, Args)]
pub struct CreateOutput {
    /// Print the object instead of a message.
    #[arg(short = 'o', long = "output", value_name = "FORM")]
    form: Option<ObjectForm>,
}

/// The output formats for one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ObjectForm {
    Json,
    Yaml,
    /// KIND/NAME.
    Name,
}

impl CreateOutput {
    /// Whether to print the object instead of status messages.
    pub(crate) const fn is_object(self) -> bool {
        self.form.is_some()
    }

    /// Prints `line`, or the object if requested.
    pub(crate) fn print<R: Resource>(self, line: &str, object: &R) -> Result<()> {
        self.print_value(line, &format!("{}/{}", kind_name(&R::INFO), object.meta().name), || {
            object.to_value().context("writing the object")
        })
    }

    /// Prints `line` by default, `name` for `-o name`, and the result of `object` for `-o json` or `-o yaml`.
    pub(crate) fn print_value(self, line: &str, name: &str, object: impl FnOnce() -> Result<Value>) -> Result<()> {
        match self.form {
            None => print(line),
            Some(ObjectForm::Name) => print(name),
            Some(ObjectForm::Json) => value(&object()?, Form::Json),
            Some(ObjectForm::Yaml) => value(&object()?, Form::Yaml),
        }
    }
}

/// A kind's name as `kubectl` writes it, such as `dataset.data.fluid.io`.
fn kind_name(info: &KindInfo) -> String {
    if info.group.is_empty() { info.singular.to_owned() } else { format!("{}.{}", info.singular, info.group) }
}

/// Prints a value as JSON or YAML.
pub fn value(value: &Value, form: Form) -> Result<()> {
    match form {
        Form::Yaml => print(&yaml(value)?),
        Form::Json | Form::Table => {
            print(&serde_json::to_string_pretty(value).context("writing the response as JSON")?)
        }
    }
}

/// Formats a value as YAML.
pub(crate) fn yaml(value: &Value) -> Result<String> {
    // The library writes YAML 1.2 and cannot be made to quote a string, while kubectl reads YAML 1.1, where `yes` is a
    // boolean. Such strings are written between two markers, which then become quotes.
    let marker = format!("q{:032x}q", rand::random::<u128>());
    let text = serde_yaml_ng::to_string(&mark_ambiguous(value, &marker)).context("writing the response as YAML")?;
    Ok(plain_lines(&text.replace(&format!("\\0{marker}"), "").replace(&marker, "\"")))
}

/// Copies `value`, and puts `marker` around each string or key that YAML 1.1 would misread. The caller replaces the
/// markers with quotes after serializing.
fn mark_ambiguous(value: &Value, marker: &str) -> Value {
    let mark = |text: &str| {
        if is_ambiguous(text) {
            format!("{marker}{text}{marker}")
        } else if text.contains(|c: char| !c.is_ascii() && is_control(c)) {
            // YAML escapes work only in double quotes. Append a NUL, which makes the library use them, and is removed
            // later.
            format!("{text}\0{marker}")
        } else {
            text.to_owned()
        }
    };
    match value {
        Value::String(text) => Value::String(mark(text)),
        Value::Array(items) => items.iter().map(|item| mark_ambiguous(item, marker)).collect(),
        Value::Object(fields) => fields.iter().map(|(key, item)| (mark(key), mark_ambiguous(item, marker))).collect(),
        other => other.clone(),
    }
}

/// Whether YAML 1.1, unlike YAML 1.2, may read the unquoted text as something other than a string.
fn is_ambiguous(text: &str) -> bool {
    let is_keyword = ["y", "n", "yes", "no", "on", "off", "<<", "="].iter().any(|word| text.eq_ignore_ascii_case(word));
    // YAML 1.1 allows underscores in numbers, and colons for base 60, as in `1_000` and `1:30`.
    let may_be_number = text.trim_start_matches(['+', '-', '.']).starts_with(|c: char| c.is_ascii_digit())
        && text.contains(['_', ':'])
        && text.chars().all(|c| c.is_ascii_hexdigit() || "xo_:.+-".contains(c));
    is_keyword || may_be_number
}

/// Formats a JSON value for a table cell: null is empty, and a string has no quotes and its control characters escaped.
pub fn cell(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => plain(text),
        other => other.to_string(),
    }
}

/// Redacts a Secret's values, and the copies that other clients leave in annotations. The placeholder is not base64, so
/// the hub rejects it if it is written back.
pub(crate) fn hide_secrets(object: &mut Value) {
    let Some(fields) = object.as_object_mut() else { return };
    for data in ["data", "stringData"] {
        for value in fields.get_mut(data).and_then(Value::as_object_mut).into_iter().flat_map(|map| map.values_mut()) {
            *value = json!("<hidden>");
        }
    }
    if let Some(Value::Object(annotations)) = fields.get_mut("metadata").and_then(|meta| meta.get_mut("annotations")) {
        annotations.remove(LAST_APPLIED);
    }
}

/// A percentage, rounded down; `-` if `whole` is zero.
pub(crate) fn percent(part: u64, whole: u64) -> String {
    (u128::from(part) * 100).checked_div(whole.into()).map_or_else(|| "-".to_owned(), |share| format!("{share}%"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_aligned_and_end_without_spaces() {
        let headings = ["NAME".to_owned(), "N".to_owned(), "LAST".to_owned()];
        let rows = vec![vec!["a".into(), "1".into(), "x".into()], vec!["long name".into(), "22".into(), String::new()]];
        assert_eq!(
            table(&headings, rows, &[1]),
            "NAME         N    LAST\na            1    x\nlong name   22\n"
                .replace("N    LAST", "N   LAST")
                .replace("1    x", "1   x")
        );
    }

    #[test]
    fn yaml_quotes_strings_that_kubectl_would_read_as_other_types() {
        let value = json!({ "on": ["yes", "Off", "N", "1_000", "12:30", "yes please", true] });
        let text = yaml(&value).unwrap();
        assert_eq!(text, "\"on\":\n- \"yes\"\n- \"Off\"\n- \"N\"\n- \"1_000\"\n- \"12:30\"\n- yes please\n- true\n");
        assert_eq!(serde_yaml_ng::from_str::<Value>(&text).unwrap(), value);
    }

    // Promise: security/terminals
    #[test]
    fn control_characters_do_not_reach_the_terminal() {
        assert_eq!(plain("a\nb\u{1b}[2Jü"), "a\\nb\\u{1b}[2Jü");
        assert_eq!(cell(&json!({ "a": 1 })), "{\"a\":1}");
    }

    // Promise: security/terminals
    #[test]
    fn escaped_json_and_yaml_keep_their_values() {
        let value = json!({ "k\u{202e}": ["a\u{202e}b", "two\nlines\u{2066}\n", "\u{1b}\u{9b}\u{7f}\r\u{2028}"] });
        let json = plain_lines(&value.to_string());
        let yaml = yaml(&value).unwrap();
        assert!(json.is_ascii() && yaml.is_ascii(), "{json} {yaml}");
        assert_eq!(serde_json::from_str::<Value>(&json).unwrap(), value);
        assert_eq!(serde_yaml_ng::from_str::<Value>(&yaml).unwrap(), value);
    }

    #[test]
    fn a_secrets_values_and_their_copies_are_hidden() {
        let mut secret = json!({
            "metadata": { "annotations": { "kubectl.kubernetes.io/last-applied-configuration": "hunter2", "a": "b" } },
            "data": { "key": "aHVudGVyMg==" },
        });
        hide_secrets(&mut secret);
        assert_eq!(secret, json!({ "metadata": { "annotations": { "a": "b" } }, "data": { "key": "<hidden>" } }));
    }
}
