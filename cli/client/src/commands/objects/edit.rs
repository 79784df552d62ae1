//! `fluvial edit` and `fluvial label`: change one object in place.
//!
//! Invariants: only the edited fields are sent; they never overwrite somebody else's change to the same section, such
//! as `spec`; an edit that the hub refuses is kept in a file.

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use fluvial_kinds::meta::LAST_APPLIED;
use kube::Client;
use serde_json::{Map, Value, json};

use super::apply::differences;
use crate::args::{Namespace, pair};
use crate::client::{self, JSON};
use crate::documents::{self, Loaded};
use crate::kinds::Kinds;
use crate::output;

/// How many times a save is tried. A save conflicts whenever the hub writes the object's status at the same time.
const ATTEMPTS: usize = 8;

#[derive(Debug, Args)]
pub struct Arguments {
    /// A kind: plural, singular or short name.
    kind: String,
    name: String,
    #[command(flatten)]
    namespace: Namespace,
}

#[derive(Debug, Args)]
pub struct Label {
    #[command(flatten)]
    object: Arguments,
    /// KEY=VALUE sets a label, KEY- removes it.
    #[arg(required = true, value_name = "KEY=VALUE", value_parser = label_change)]
    labels: Vec<(String, Value)>,
}

/// Parses `KEY=VALUE`, or `KEY-`, whose null value removes the label in a merge patch.
fn label_change(text: &str) -> Result<(String, Value), String> {
    match (pair(text), text.strip_suffix('-')) {
        (Ok((key, value)), _) => Ok((key, json!(value))),
        (_, Some(key)) => Ok((key.to_owned(), Value::Null)),
        _ => Err("expected KEY=VALUE or KEY-".to_owned()),
    }
}

pub(crate) async fn label(client: &Client, Label { object, labels }: Label) -> Result<()> {
    let kinds = Kinds::discover(client).await?;
    let kind = kinds.named(&object.kind)?;
    let path = kind.one(object.namespace.of(client), &object.name)?;
    let patch = json!({ "metadata": { "labels": Map::from_iter(labels) } });
    client::patch(client, &path, &patch).await?;
    output::print(&format!("{} labeled", kind.object(&object.name)))
}

pub(crate) async fn run(client: &Client, arguments: Arguments) -> Result<()> {
    edit(client, &arguments.kind, arguments.namespace.of(client), &arguments.name).await
}

/// Opens an object in the user's editor and saves what changed.
pub(crate) async fn edit(client: &Client, kind: &str, namespace: &str, name: &str) -> Result<()> {
    let kinds = Kinds::discover(client).await?;
    let kind = kinds.named(kind)?;
    ensure!(!kind.is_secret(), "the values of a Secret are never shown: replace them with `fluvial apply -f`");
    let path = kind.one(namespace, name)?;
    let original = editable(client::get(client, &path, JSON).await?);
    let file = tempfile::Builder::new().prefix("fluvial-edit-").suffix(".yaml").tempfile();
    let file = file.context("creating a temporary file")?.into_temp_path();
    std::fs::write(&file, output::yaml(&original)?).context("writing a temporary file")?;
    let editor = ["VISUAL", "EDITOR"].iter().find_map(|name| std::env::var(name).ok().filter(|text| !text.is_empty()));
    let editor = editor.unwrap_or_else(|| "vi".to_owned());
    // Run the editor through a shell, since `$VISUAL` or `$EDITOR` may hold arguments, as in `code --wait`.
    let exit_status =
        tokio::process::Command::new("sh").args(["-c", &format!("{editor} \"$1\""), "sh"]).arg(&file).status().await;
    let exit_status = exit_status.context("starting the editor")?;
    ensure!(
        exit_status.success(),
        "the editor `{editor}` failed ({exit_status}) and nothing was changed; $EDITOR chooses another"
    );
    match save(client, &path, &original, &file).await {
        Ok(outcome) => output::print(&format!("{} {outcome}", kind.object(name))),
        Err(error) => Err(error.context(format!("saving failed, your edit is in {}", file.keep()?.display()))),
    }
}

/// An object without the fields that the hub maintains.
fn editable(mut object: Value) -> Value {
    for (parent, hidden) in [
        ("", &["status"][..]),
        ("/metadata", &["resourceVersion", "generation", "creationTimestamp"]),
        ("/metadata/annotations", &[LAST_APPLIED]),
    ] {
        if let Some(fields) = object.pointer_mut(parent).and_then(Value::as_object_mut) {
            fields.retain(|key, _| !hidden.contains(&key.as_str()));
        }
    }
    object
}

/// Sends the differences between `original` and the edited `file`, and returns `edited` or `unchanged`. Fails if
/// somebody else has changed an edited section meanwhile.
async fn save(client: &Client, path: &str, original: &Value, file: &Path) -> Result<&'static str> {
    let mut changes = Map::new();
    match documents::load(file)?.as_slice() {
        [] => {}
        [Loaded { body: edited, .. }] if edited["metadata"].is_object() => {
            differences(original, original, edited, &mut changes)
        }
        _ => bail!("the file must hold one object with its metadata"),
    }
    if changes.is_empty() {
        return Ok("unchanged");
    }
    for _ in 0..ATTEMPTS {
        let live = client::get(client, path, JSON).await?;
        let mut patch = Value::Object(changes.clone());
        patch["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
        let live = editable(live);
        if let Some(section) = changes.keys().find(|key| live[key] != original[key]) {
            bail!("its {section} was changed concurrently");
        }
        match client::patch(client, path, &patch).await {
            Ok(_) => return Ok("edited"),
            Err(failure) if failure.code() == Some(409) => {}
            Err(failure) => return Err(failure.into()),
        }
    }
    bail!("the object changed during each of {ATTEMPTS} attempts")
}
