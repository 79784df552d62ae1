//! Reads manifests as kubectl does: YAML with merge keys, streams of JSON objects, lists, and directories of files.

mod duplicates;
mod scalars;

use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use fluvial_base::footprint::Footprint;
use fluvial_base::helpers::yaml::merged;
use fluvial_base::limits::{MAX_BODY, MAX_OBJECT_DEPTH, MAX_OPEN, bracket_beyond};
use serde::Deserialize as _;
use serde_json::{Value, json};

/// The input size limit: far above the hub's limit per object, to allow files with many objects.
const MAX_INPUT: u64 = 64 * 1024 * 1024;
/// The bytes of memory that a file may take once its YAML aliases are expanded. [`MEMORY_PER_BYTE`] more are allowed
/// for each byte of the file.
const ALIAS_MEMORY: usize = 128 * 1024 * 1024;
const MEMORY_PER_BYTE: usize = 32;

/// An object from a manifest, with its position in the input.
#[derive(Debug, Clone)]
pub struct Loaded {
    /// The position for error messages, such as `app.yaml, document 2`.
    pub at: String,
    pub body: Value,
}

/// A YAML document that cannot be parsed.
struct InvalidYaml {
    /// The position of the document in its file, counted from 0.
    index: usize,
    error: serde_yaml_ng::Error,
}

/// The objects in a file, in stdin (`-`) or in the manifests of a directory, each with its position for errors.
pub fn load(path: &Path) -> Result<Vec<Loaded>> {
    if !path.is_dir() {
        return documents(&path.display().to_string(), &read(path)?);
    }
    let entries = std::fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut files: Vec<std::path::PathBuf> = entries.with_context(|| format!("reading {}", path.display()))?;
    files.retain(|file| {
        file.is_file() && matches!(file.extension().and_then(|e| e.to_str()), Some("yaml" | "yml" | "json"))
    });
    files.sort();
    Ok(files.iter().map(|file| load(file)).collect::<Result<Vec<_>>>()?.concat())
}

/// Reads a manifest file, or stdin for `-`, as text. Fails if it exceeds `MAX_INPUT`.
fn read(file: &Path) -> Result<String> {
    let reading_context = || format!("reading {}", file.display());
    let mut bytes = Vec::new();
    let size = if file.as_os_str() == "-" {
        std::io::stdin().lock().take(MAX_INPUT + 1).read_to_end(&mut bytes).context("reading stdin")?
    } else {
        std::fs::File::open(file)
            .with_context(reading_context)?
            .take(MAX_INPUT + 1)
            .read_to_end(&mut bytes)
            .with_context(reading_context)?
    };
    if size as u64 > MAX_INPUT {
        bail!("{} has more than {MAX_INPUT} bytes", file.display());
    }
    decode(bytes).with_context(reading_context)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell writes.
fn decode(bytes: Vec<u8>) -> Result<String> {
    let from_utf16 = |unit: fn([u8; 2]) -> u16| {
        let (units, rest) = bytes.as_chunks::<2>();
        if !rest.is_empty() {
            return None;
        }
        String::from_utf16(&units.iter().copied().map(unit).collect::<Vec<_>>()).ok()
    };
    let text = match bytes[..] {
        [0xff, 0xfe, ..] => from_utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => from_utf16(u16::from_be_bytes),
        _ => String::from_utf8(bytes).ok(),
    };
    let text = text.context("it is neither UTF-8 nor UTF-16 with a byte order mark: save it as UTF-8")?;
    // Strip byte order marks from every line, since concatenated files may have one at the start of each part.
    Ok(text.split_inclusive('\n').map(|line| line.trim_start_matches('\u{feff}')).collect())
}

/// Warns of repeated keys. Fails if a repeated key shows that two objects lack a `---` between them, since one would be
/// lost.
fn check_duplicates(file: &str, text: &str) -> Result<()> {
    for duplicates::Duplicate { key, line, begins_object } in duplicates::find(text) {
        let found = format!("{file}: duplicate key \"{}\", line {line}", fluvial_base::helpers::text::plain(&key));
        if begins_object {
            bail!("{found}: put a line with --- between two objects");
        }
        eprintln!("warning: {found}: only its last value counts");
    }
    Ok(())
}

/// Parses the objects in a JSON or YAML text. Lists are split into their items, and empty documents are skipped. `file`
/// names the text in errors.
fn documents(file: &str, text: &str) -> Result<Vec<Loaded>> {
    let describe_position = |position: usize| format!("{file}, document {}", position + 1);
    // JSON first: a YAML parser refuses surrogate pairs and concatenated objects.
    let as_json: Result<Vec<Value>, _> = serde_json::Deserializer::from_str(text).into_iter().collect();
    let values = match as_json.or_else(|_| yaml_documents(text)) {
        Ok(values) => values,
        Err(InvalidYaml { index, error }) if is_too_deep(&error) => {
            bail!("{}: it is nested deeper than the maximum of {MAX_OBJECT_DEPTH} levels", describe_position(index))
        }
        Err(InvalidYaml { index, error }) => return Err(error).context(describe_position(index)),
    };
    check_duplicates(file, text)?;
    let mut objects = Vec::new();
    for (position, value) in values.into_iter().enumerate().filter(|(_, value)| !value.is_null()) {
        let Some(item_kind) = value["kind"].as_str().and_then(|kind| kind.strip_suffix("List")) else {
            objects.push(Loaded { at: describe_position(position), body: value });
            continue;
        };
        let Some(items) = value["items"].as_array() else {
            bail!("{}: a List without items", describe_position(position))
        };
        for (item_index, mut item) in items.iter().cloned().enumerate() {
            // The items of a typed list, such as a `DatasetList`, may omit their kind and API version, so add them.
            if !item_kind.is_empty()
                && let Some(fields) = item.as_object_mut()
            {
                fields.entry("apiVersion").or_insert_with(|| value["apiVersion"].clone());
                fields.entry("kind").or_insert_with(|| json!(item_kind));
            }
            objects
                .push(Loaded { at: format!("{}, item {}", describe_position(position), item_index + 1), body: item });
        }
    }
    objects.iter_mut().for_each(|object| scalars::convert(&mut object.body));
    Ok(objects)
}

/// The documents of a YAML text, or the first error with the index of its document.
fn yaml_documents(text: &str) -> Result<Vec<Value>, InvalidYaml> {
    let parse = |text: &str| -> Result<Vec<Value>, InvalidYaml> {
        check_aliases(text)?;
        let documents = serde_yaml_ng::Deserializer::from_str(text).enumerate();
        documents
            .map(|(index, document)| {
                Value::deserialize(document).map(merged).map_err(|error| InvalidYaml { index, error })
            })
            .collect()
    };
    // The parser takes minutes on very many unclosed brackets. Counting them is not enough, since those inside strings
    // are harmless. So first parse growing prefixes of the text, which fail quickly if it is nested too deeply.
    let mut bracket_limit = MAX_OPEN;
    while let Some(end) = bracket_beyond(text.as_bytes(), bracket_limit) {
        match parse(&text[..end]) {
            Err(invalid) if is_too_deep(&invalid.error) => return Err(invalid),
            _ => bracket_limit *= 2,
        }
    }
    parse(text)
}

/// Fails if expanding the YAML aliases (`*name`) would exceed the limits on a file's size or memory. Also fails on a
/// syntax error that it meets.
fn check_aliases(text: &str) -> Result<(), InvalidYaml> {
    if !text.contains('*') {
        return Ok(());
    }
    let limit = Footprint { text: MAX_INPUT as usize, memory: ALIAS_MEMORY + MEMORY_PER_BYTE * text.len() };
    let mut sum = Footprint::default();
    for (index, document) in serde_yaml_ng::Deserializer::from_str(text).enumerate() {
        let Err(mut error) = sum.measure(document, limit) else { continue };
        if sum.exceeds(limit) {
            error = serde::de::Error::custom(format!(
                "its aliases expand to more than {MAX_INPUT} bytes of text or {} bytes of memory; one object may have \
                 {MAX_BODY} bytes",
                limit.memory
            ));
        }
        return Err(InvalidYaml { index, error });
    }
    Ok(())
}

fn is_too_deep(error: &serde_yaml_ng::Error) -> bool {
    error.to_string().contains("recursion limit exceeded")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_split_numbered_and_lists_taken_apart() {
        let text = "---\na: 1\n---\n# nothing\n---\nkind: List\nitems: [{b: 2}, {c: 3}]\n";
        let found = documents("f", text).unwrap();
        let shown: Vec<(&str, Value)> =
            found.iter().map(|document| (document.at.as_str(), document.body.clone())).collect();
        assert_eq!(
            shown,
            [
                ("f, document 1", json!({ "a": 1 })),
                ("f, document 3, item 1", json!({ "b": 2 })),
                ("f, document 3, item 2", json!({ "c": 3 })),
            ]
        );
        assert_eq!(documents("f", "{\"a\": [1, null]}").unwrap()[0].body, json!({ "a": [1, null] }));
        assert!(format!("{:#}", documents("f", "a: 1\n---\n: : [").unwrap_err()).starts_with("f, document 2: "));
    }

    #[test]
    fn deep_nesting_is_refused_but_brackets_in_a_string_are_not() {
        // Parsing the first two to their ends would take hours.
        for deep in ["[".repeat(1_000_000), "{a: ".repeat(1_000_000), "- ".repeat(200)] {
            let error = documents("f", &format!("a: 1\n---\n{deep}")).unwrap_err();
            assert_eq!(error.to_string(), "f, document 2: it is nested deeper than the maximum of 120 levels");
        }
        let brackets = "[".repeat(2000);
        assert_eq!(documents("f", &format!("a: '{brackets}'")).unwrap()[0].body, json!({ "a": brackets }));
    }

    #[test]
    fn what_kubectl_reads_is_read() {
        for (text, expected) in [
            (r#"{"a": "\ud83d\ude00"} {"b": 2}"#, json!([{ "a": "\u{1f600}" }, { "b": 2 }])),
            ("{a: 1}", json!([{ "a": 1 }])),
            (
                "a: &a {x: 1, z: 1}\nb: &b {<<: *a, x: 2}\nc: {<<: [*b, *a]}",
                json!([{ "a": { "x": 1, "z": 1 }, "b": { "x": 2, "z": 1 }, "c": { "x": 2, "z": 1 } }]),
            ),
            ("{apiVersion: v1, kind: SecretList, items: [{}]}", json!([{ "apiVersion": "v1", "kind": "Secret" }])),
        ] {
            let found: Value = documents("f", text).unwrap().into_iter().map(|document| document.body).collect();
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn a_directory_gives_its_manifests_in_the_order_of_their_names() {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [("b.json", "{\"b\": 1}"), ("a.yaml", "a: 1"), ("README.md", ": [")] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let found: Value = load(folder.path()).unwrap().into_iter().map(|document| document.body).collect();
        assert_eq!(found, json!([{ "a": 1 }, { "b": 1 }]));
    }
}
