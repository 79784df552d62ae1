//! `fluvial apply`: creates or updates objects from manifests.
//!
//! The applied configuration is stored in the annotation that `kubectl apply` uses, so the two can be mixed, and a
//! field removed from a document is removed from the object. Secrets get no such annotation; their data is replaced as
//! a whole.
//!
//! Invariant: all documents pass a dry run before the first is written, so a mistake in the last one leaves nothing
//! half done.

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::meta::LAST_APPLIED;
use fluvial_kinds::resource::Scope;
use kube::Client;
use serde_json::{Map, Value, json};

use crate::args::Namespace;
use crate::client::{self, Failure, JSON};
use crate::documents::{self, Loaded};
use crate::kinds::{Kind, Kinds};
use crate::output;
use crate::status::Status;

/// How many times an object is tried while another client keeps creating or deleting it.
const ROUNDS: usize = 4;

#[derive(Debug, Args)]
pub struct Arguments {
    /// A YAML or JSON file with one or more objects, a directory of such files, or - for stdin.
    #[arg(short, long = "filename", value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// The namespace for objects that specify none.
    #[command(flatten)]
    namespace: Namespace,
    /// Validate without changing anything.
    #[arg(long)]
    dry_run: bool,
}

/// The result of applying a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Done {
    Created,
    Configured,
    Unchanged,
}

impl Done {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Configured => "configured",
            Self::Unchanged => "unchanged",
        }
    }
}

/// A manifest document whose kind the hub serves, with the namespace and name of its object.
pub(crate) struct Document<'a> {
    /// The file and the document's number in it, for error messages.
    pub(crate) at: String,
    pub(crate) kind: &'a Kind,
    pub(crate) namespace: String,
    pub(crate) name: String,
    body: Value,
}

pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let found = load(&arguments.files, "apply")?;
    let client = client::connect(kubeconfig).await?;
    apply(&client, &arguments.namespace, found, arguments.dry_run, output::print).await
}

/// Loads the documents of all files, and fails if there are none. `verb` names the command in that error.
pub(crate) fn load(files: &[PathBuf], verb: &str) -> Result<Vec<Loaded>> {
    let found = files.iter().map(|file| documents::load(file)).collect::<Result<Vec<_>>>()?.concat();
    if found.is_empty() {
        bail!("the input contains no document: nothing to {verb}");
    }
    Ok(found)
}

/// Warns of each document whose `metadata.namespace` overrides `namespace`, the one on the command line.
fn warn_of_other_namespaces(documents: &[Loaded], namespace: &str) {
    for Loaded { at: position, body } in documents {
        let is_namespaced =
            KINDS.iter().any(|kind| body["kind"] == kind.info.kind && kind.info.scope == Scope::Namespaced);
        let document_namespace = body["metadata"]["namespace"].as_str().unwrap_or_default();
        if is_namespaced && !document_namespace.is_empty() && document_namespace != namespace {
            let document_namespace = text::plain(document_namespace);
            eprintln!(
                "warning: {position}: its namespace \"{document_namespace}\" does not match --namespace {namespace}, \
                 and it goes to \"{document_namespace}\": remove metadata.namespace to choose with the option"
            );
        }
    }
}

/// Creates or updates the object of each document, and passes one line of outcome for each to `report`.
///
/// All documents pass a dry run before the first is written. With `dry_run`, nothing is written.
pub(crate) async fn apply(
    client: &Client,
    namespace: &Namespace,
    manifests: Vec<Loaded>,
    dry_run: bool,
    report: fn(&str) -> Result<()>,
) -> Result<()> {
    if let Some(explicit_namespace) = &namespace.namespace {
        warn_of_other_namespaces(&manifests, explicit_namespace);
    }
    let namespace = namespace.of(client);
    let kinds = Kinds::discover(client).await?;
    let documents =
        manifests.into_iter().map(|loaded| parse_document(&kinds, namespace, loaded)).collect::<Result<Vec<_>>>()?;
    let mut dry_run_outcomes = Vec::new();
    for (position, document) in documents.iter().enumerate() {
        dry_run_outcomes.push(dry_run_document(client, document, &documents[..position], &documents).await?);
    }
    for (document, dry_run_outcome) in documents.iter().zip(dry_run_outcomes) {
        let object_name = document.kind.object(&document.name);
        if dry_run {
            report(&format!("{object_name} {} (dry run)", dry_run_outcome.as_str()))?;
        } else {
            let outcome = create_or_patch(client, document, &[])
                .await
                .with_context(|| format!("{}: {object_name}", document.at))?;
            report(&format!("{object_name} {}", outcome.as_str()))?;
        }
    }
    Ok(())
}

/// Prepares a manifest for the hub: finds its kind, sets its namespace, drops the fields that the server manages, and
/// records the last applied configuration.
pub(crate) fn parse_document<'a>(kinds: &'a Kinds, namespace: &str, loaded: Loaded) -> Result<Document<'a>> {
    let Loaded { at: position, mut body } = loaded;
    let text_at = |pointer: &str| body.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
    let api_version = text_at("/apiVersion");
    let kind_name = text_at("/kind");
    let name = text_at("/metadata/name");
    for (field, value) in [("apiVersion", &api_version), ("kind", &kind_name), ("metadata.name", &name)] {
        if value.is_empty() {
            bail!("{position}: {field}: required value: must be text");
        }
    }
    let kind = kinds.of(&api_version, &kind_name).with_context(|| {
        format!(
            "{position}: apiVersion \"{}\", kind \"{}\": the hub serves no such kind",
            text::plain(&api_version),
            text::plain(&kind_name)
        )
    })?;

    // The document's own namespace takes precedence over `namespace`.
    let document_namespace = text_at("/metadata/namespace");
    let namespace = if document_namespace.is_empty() { namespace.to_owned() } else { document_namespace };
    let metadata = body.pointer_mut("/metadata").and_then(Value::as_object_mut);
    let metadata = metadata.with_context(|| format!("{position}: metadata: must be an object"))?;
    if kind.namespaced {
        metadata.insert("namespace".to_owned(), json!(namespace));
    } else {
        // Tools such as Kustomize add a namespace to every object, even to kinds that have none.
        metadata.remove("namespace");
    }
    // Drop server-managed fields.
    for field in ["resourceVersion", "uid", "creationTimestamp", "generation", "managedFields"] {
        metadata.remove(field);
    }
    if let Some(fields) = body.as_object_mut() {
        fields.remove("status");
    }

    // A Secret is not recorded, since the annotation would reveal its values.
    if !kind.is_secret() {
        record_last_applied(&mut body)?;
    }
    Ok(Document { at: position, kind, namespace, name, body })
}

/// Records the document `body` in an annotation of its own, from which the next apply sees which fields were removed.
fn record_last_applied(body: &mut Value) -> Result<()> {
    let mut last_applied = body.clone();
    if let Some(annotations) = last_applied.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        annotations.remove(LAST_APPLIED);
    }
    let metadata = body.pointer_mut("/metadata").and_then(Value::as_object_mut).context("metadata")?;
    let annotations = metadata.entry("annotations").or_insert_with(|| json!({}));
    if annotations.is_null() {
        *annotations = json!({});
    }
    if let Some(annotations) = annotations.as_object_mut() {
        annotations.insert(LAST_APPLIED.to_owned(), json!(format!("{last_applied}\n")));
    }
    Ok(())
}

/// Validates a document with a dry run. A reference to a missing object is accepted if one of `earlier_documents`
/// creates that object. Operations and Storages may also refer to objects of later documents.
async fn dry_run_document(
    client: &Client,
    document: &Document<'_>,
    earlier_documents: &[Document<'_>],
    all_documents: &[Document<'_>],
) -> Result<Done> {
    const DRY_RUN: (&str, &str) = ("dryRun", "All");
    match create_or_patch(client, document, &[DRY_RUN, client::REQUIRE_REFERENCES]).await {
        Ok(outcome) => Ok(outcome),
        Err(error) => {
            let refusal = error.downcast_ref::<Failure>().and_then(|failure| match failure {
                Failure::Refused(refusal) => Some(refusal.as_ref()),
                _ => None,
            });
            if refusal.is_some_and(|refusal| lacks_only_objects_of(refusal, document, earlier_documents)) {
                return Ok(Done::Created);
            }
            // A later document creates the missing object, so ask whether the hub accepts this one without it.
            if refusal.is_some_and(|refusal| lacks_only_objects_of(refusal, document, all_documents))
                && let Ok(outcome) = create_or_patch(client, document, &[DRY_RUN]).await
            {
                return Ok(outcome);
            }
            let object_name = document.kind.object(&document.name);
            Err(error.context(format!("{}: {object_name}", document.at)).context("nothing was changed"))
        }
    }
}

/// Whether the hub refused `document` only because it refers to missing objects that the documents `others` create.
fn lacks_only_objects_of(status: &Status, document: &Document<'_>, others: &[Document<'_>]) -> bool {
    let created = |kind: &str, name: &str| {
        others.iter().any(|other| other.kind.kind.eq_ignore_ascii_case(kind) && other.name == name)
    };
    let details = &status.details;
    if status.code == 404 {
        return details.kind == "namespaces" && created("Namespace", &document.namespace);
    }
    let mut missing = details.causes.iter().map(|cause| cause.missing_object());
    !details.causes.is_empty() && missing.all(|object| object.is_some_and(|(kind, name)| created(kind, name)))
}

/// Creates the document's object, or patches it if it exists. `query` holds the URL parameters of the write.
async fn create_or_patch(client: &Client, document: &Document<'_>, query: &[(&str, &str)]) -> Result<Done> {
    let object_path = document.kind.one(&document.namespace, &document.name)?;
    for _ in 0..ROUNDS {
        let live = match client::get(client, &object_path, JSON).await {
            Ok(live) => live,
            Err(failure) if failure.is_not_found() => {
                let path =
                    client::with_query(&document.kind.collection(Some(&document.namespace))?, query.iter().copied());
                match client::create(client, &path, &document.body).await {
                    Ok(_) => return Ok(Done::Created),
                    // Another writer created it first; retry as an update.
                    Err(failure) if failure.is_already_exists() => continue,
                    Err(failure) => return Err(failure.into()),
                }
            }
            Err(failure) => return Err(failure.into()),
        };
        let patch = patch(document.kind, &live, &document.body);
        if patch.as_object().is_some_and(Map::is_empty) {
            return Ok(Done::Unchanged);
        }
        let path = client::with_query(&object_path, query.iter().copied());
        match client::patch(client, &path, &patch).await {
            Ok(_) => return Ok(Done::Configured),
            // Another writer deleted the object; the next round creates it.
            Err(failure) if failure.is_not_found() => {}
            Err(failure) => return Err(failure.into()),
        }
    }
    bail!("the object is being repeatedly created and deleted by another client: try again")
}

/// The three-way merge patch from `live` to `desired`. It sets changed fields and removes previously applied ones that
/// are now absent.
fn patch(kind: &Kind, live: &Value, desired: &Value) -> Value {
    let mut desired = desired.clone();
    let last_applied = if kind.is_secret() {
        encode_string_data(&mut desired);
        json!({ "data": live.get("data") })
    } else {
        let annotation = live
            .pointer("/metadata/annotations")
            .and_then(|annotations| annotations.get(LAST_APPLIED))
            .and_then(Value::as_str);
        annotation.and_then(|text| serde_json::from_str(text).ok()).unwrap_or(Value::Null)
    };
    let mut patch = Map::new();
    differences(&last_applied, live, &desired, &mut patch);
    Value::Object(patch)
}

/// Moves a Secret's `stringData` into base64 `data`, so that it can be compared with the stored object.
fn encode_string_data(secret: &mut Value) {
    use base64::Engine as _;
    let Some(fields) = secret.as_object_mut() else { return };
    let Some(Value::Object(plain)) = fields.remove("stringData") else { return };
    let data = fields.entry("data").or_insert_with(|| json!({}));
    for (key, value) in plain {
        if let (Some(text), Some(data)) = (value.as_str(), data.as_object_mut()) {
            data.insert(key, json!(base64::engine::general_purpose::STANDARD.encode(text)));
        }
    }
}

/// Adds to the merge patch `patch` the fields in which `desired` differs from `live`. Fields that `last_applied` had
/// and `desired` lacks are set to null, which removes them.
pub(crate) fn differences(last_applied: &Value, live: &Value, desired: &Value, patch: &mut Map<String, Value>) {
    let Some(desired) = desired.as_object() else { return };
    for (key, value) in desired {
        let live_value = live.get(key);
        let last_applied_value = last_applied.get(key).unwrap_or(&Value::Null);
        match (live_value, value) {
            (None, Value::Null) => {}
            (Some(live_value @ Value::Object(_)), Value::Object(_)) => {
                let mut nested_patch = Map::new();
                differences(last_applied_value, live_value, value, &mut nested_patch);
                if !nested_patch.is_empty() {
                    patch.insert(key.clone(), Value::Object(nested_patch));
                }
            }
            // The hub omits empty maps and lists, so an empty one does not differ from a missing one.
            (None, Value::Object(map)) if map.is_empty() => {}
            (None, Value::Array(items)) if items.is_empty() => {}
            (Some(live_value), value) if live_value == value => {}
            _ => {
                patch.insert(key.clone(), value.clone());
            }
        }
    }
    for key in last_applied.as_object().into_iter().flat_map(Map::keys) {
        if !desired.contains_key(key) && live.get(key).is_some() {
            patch.insert(key.clone(), Value::Null);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(name: &str) -> Kind {
        Kind {
            group: String::new(),
            version: "v1".into(),
            kind: name.into(),
            plural: format!("{}s", name.to_lowercase()),
            singular: name.to_lowercase(),
            short_names: vec![],
            namespaced: true,
        }
    }

    #[test]
    fn a_patch_sets_what_differs_and_removes_what_was_applied_before() {
        let last_applied = json!({ "spec": { "old": 1, "same": 2, "kept": { "x": 1 } } }).to_string();
        let live = json!({
            "metadata": { "annotations": { LAST_APPLIED: last_applied } },
            "spec": { "old": 1, "same": 2, "of the hub": 3, "kept": { "x": 1, "y": 2 } },
        });
        let desired = json!({ "spec": { "same": 2, "new": [1], "kept": {}, "empty": {}, "none": [] } });
        assert_eq!(
            patch(&kind("Thing"), &live, &desired),
            json!({ "spec": { "new": [1], "kept": { "x": null }, "old": null } })
        );
        assert_eq!(patch(&kind("Thing"), &json!({ "spec": { "a": 1 } }), &json!({ "spec": { "a": 1 } })), json!({}));
    }

    #[test]
    fn a_secrets_data_is_replaced_as_a_whole() {
        let live = json!({ "data": { "a": "YQ==", "b": "Yg==" } });
        let desired = json!({ "stringData": { "a": "a", "c": "c" } });
        assert_eq!(patch(&kind("Secret"), &live, &desired), json!({ "data": { "c": "Yw==", "b": null } }));
        assert_eq!(patch(&kind("Secret"), &live, &json!({ "stringData": { "a": "a", "b": "b" } })), json!({}));
    }
}
