//! `fluvial watch`: prints a line for each change.
//!
//! Invariant: no state change is missed or shown twice. After a disconnect the watch resumes from the last resource
//! version; if that was compacted, it relists and compares.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::helpers::text;
use http_body_util::BodyExt as _;
use kube::Client;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::get::{self, ObjectFilter};
use crate::args::{Namespace, duration};
use crate::client::{self, Call, Failure, JSON};
use crate::kinds::{Kind, Kinds};
use crate::output;

/// The delay before the first attempt to reconnect.
const FIRST_BACKOFF: Duration = Duration::from_millis(250);
/// The longest delay between attempts to reconnect.
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// An idle watch receives a bookmark every 10 s, so this much silence means that the connection is dead.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum Form {
    /// What happened, which object, its generation and phase.
    #[default]
    Table,
    /// One JSON object a line: {"type", "object"}.
    Json,
}

#[derive(Debug, Args)]
pub struct Arguments {
    /// A kind: plural, singular or short name.
    kind: String,
    /// Only the object with this name.
    name: Option<String>,
    #[command(flatten)]
    namespace: Namespace,
    /// In all namespaces.
    #[arg(short = 'A', long, conflicts_with_all = ["namespace", "name"])]
    all_namespaces: bool,
    /// Only objects with these labels.
    #[arg(short = 'l', long)]
    selector: Option<String>,
    #[arg(short, long, value_enum, default_value_t)]
    output: Form,
    /// Stop after this time. Default: run until interrupted.
    #[arg(long, value_parser = duration)]
    timeout: Option<Duration>,
}

pub(crate) async fn run(client: &Client, arguments: Arguments) -> Result<()> {
    let kinds = Kinds::discover(client).await?;
    let kind = kinds.named(&arguments.kind)?;
    let checked_name = arguments.name.as_deref().map(|name| crate::kinds::in_path(&kind.singular, name)).transpose()?;
    let field_selector = checked_name.map(|name| format!("metadata.name={name}"));
    let which = ObjectFilter {
        namespace: (!arguments.all_namespaces).then(|| arguments.namespace.of(client)),
        name: None,
        labels: arguments.selector.as_deref(),
        fields: field_selector.as_deref(),
    };
    let mut watch =
        Watch { client, kind, which, form: arguments.output, seen: BTreeMap::new(), version: String::new() };
    match arguments.timeout {
        // Reaching the requested timeout is not an error.
        Some(limit) => tokio::time::timeout(limit, watch.follow()).await.unwrap_or(Ok(())),
        None => watch.follow().await,
    }
}

struct Watch<'a> {
    client: &'a Client,
    kind: &'a Kind,
    which: ObjectFilter<'a>,
    form: Form,
    /// Each object as it was last shown, by namespace and name.
    seen: BTreeMap<(String, String), Value>,
    /// The resource version from which the next watch request resumes. Empty if the objects must be listed first.
    version: String,
}

/// A text field of the metadata of an object or list; empty if it is missing.
fn meta<'a>(object: &'a Value, field: &str) -> &'a str {
    object.get("metadata").and_then(|meta| meta.get(field)).and_then(Value::as_str).unwrap_or_default()
}

fn key(object: &Value) -> (String, String) {
    (meta(object, "namespace").to_owned(), meta(object, "name").to_owned())
}

impl Watch<'_> {
    /// Prints the current objects and then every change, and reconnects after transient failures. Returns only on a
    /// lasting error.
    async fn follow(&mut self) -> Result<()> {
        self.list().await?;
        let mut backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
        loop {
            let started = Instant::now();
            // Without a resource version, a watch would miss the objects that were deleted meanwhile. So repeat the
            // listing, which yields a version, until it succeeds.
            let ended = if self.version.is_empty() { self.list().await } else { self.stream().await };
            if started.elapsed() > MAX_BACKOFF {
                backoff.reset();
            }
            match ended {
                // The hub ends each watch after half an hour. The next watch resumes from the last version.
                Ok(()) => {}
                Err(error) => match error.downcast_ref::<Failure>() {
                    // 410 means that the version was compacted, so the next round relists.
                    Some(failure) if failure.code() == Some(410) => self.version.clear(),
                    Some(failure) if failure.is_transient() => {}
                    // The response broke off or could not be parsed, so reconnect.
                    Some(Failure::Answer { .. }) => {}
                    _ => return Err(error),
                },
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Lists the objects and prints the changes since they were last shown.
    async fn list(&mut self) -> Result<()> {
        let mut list = get::fetch(self.client, self.kind, self.which, JSON).await?;
        meta(&list, "resourceVersion").clone_into(&mut self.version);
        let items = list.get_mut("items").map(Value::take);
        let Some(Value::Array(items)) = items else { return Ok(()) };
        // The objects that remain in this map after the loop have been deleted.
        let mut unlisted_objects = std::mem::take(&mut self.seen);
        for mut object in items {
            // The items of a list omit their `apiVersion` and `kind`, so add them.
            if let Some(fields) = object.as_object_mut() {
                fields.entry("apiVersion").or_insert_with(|| json!(self.kind.api_version()));
                fields.entry("kind").or_insert_with(|| json!(self.kind.kind));
            }
            let previous_object = unlisted_objects.remove(&key(&object));
            match previous_object {
                // The status also changes without a write, when a cluster falls silent or returns.
                Some(previous_object)
                    if meta(&previous_object, "resourceVersion") == meta(&object, "resourceVersion")
                        && previous_object["status"] == object["status"] =>
                {
                    self.seen.insert(key(&object), previous_object);
                }
                Some(_) => self.show("MODIFIED", object)?,
                None => self.show("ADDED", object)?,
            }
        }
        for object in unlisted_objects.into_values() {
            self.show("DELETED", object)?;
        }
        Ok(())
    }

    /// Runs one watch request from the last resource version, and handles its events until the hub ends it.
    async fn stream(&mut self) -> Result<()> {
        let path = self.kind.collection(self.which.namespace)?;
        let mut query =
            vec![("watch", "true"), ("allowWatchBookmarks", "true"), ("resourceVersion", self.version.as_str())];
        query.extend(self.which.labels.map(|labels| ("labelSelector", labels)));
        query.extend(self.which.fields.map(|fields| ("fieldSelector", fields)));
        let path = client::with_query(&path, query);
        let call = Call::get(&path, JSON);
        let mut body = client::open(self.client, call).await?.into_body();
        let answer_failure = |source| Failure::Answer { path: path.clone(), source };
        let mut buffer: Vec<u8> = Vec::new();
        loop {
            let frame = tokio::time::timeout(IDLE_TIMEOUT, body.frame()).await.map_err(|_| Failure::Silent)?;
            let Some(frame) = frame else { return Ok(()) };
            let frame = frame.map_err(|error| answer_failure(error.into()))?;
            let Ok(data) = frame.into_data() else { continue };
            buffer.extend_from_slice(&data);
            while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = buffer.drain(..=end).collect();
                let event = serde_json::from_slice(&line).map_err(|error| answer_failure(error.into()))?;
                self.event(event)?;
            }
        }
    }

    /// Handles one watch event: records its resource version, and prints it unless it is a bookmark.
    fn event(&mut self, mut event: Value) -> Result<()> {
        let object = event.get_mut("object").map(Value::take).unwrap_or_default();
        let kind = event.get("type").and_then(Value::as_str).unwrap_or_default().to_owned();
        if kind == "ERROR" {
            let status = serde_json::from_value(object).context("reading why the watch ended")?;
            return Err(Failure::Refused(Box::new(status)).into());
        }
        meta(&object, "resourceVersion").clone_into(&mut self.version);
        if kind == "BOOKMARK" { Ok(()) } else { self.show(&kind, object) }
    }

    /// Prints an event of the type `event_type`, and remembers the object for comparison after a relist.
    fn show(&mut self, event_type: &str, mut object: Value) -> Result<()> {
        if self.kind.is_secret() {
            output::hide_secrets(&mut object);
        }
        match self.form {
            Form::Json => output::print(&json!({ "type": event_type, "object": object }).to_string())?,
            Form::Table => output::print(&event_line(event_type, self.kind, self.which.namespace.is_none(), &object))?,
        }
        if event_type == "DELETED" {
            self.seen.remove(&key(&object));
        } else {
            // Keep only what is needed for comparison and for printing a deletion.
            let mut abridged_object = json!({ "metadata": object.get("metadata") });
            if self.form == Form::Table
                && let Some(fields) = object.get_mut("status")
            {
                abridged_object["status"] = fields.take();
            }
            let remembered_object = if self.form == Form::Json { object } else { abridged_object };
            self.seen.insert(key(&remembered_object), remembered_object);
        }
        Ok(())
    }
}

/// Formats one event, such as `MODIFIED   dataset.data.fluid.io/d   generation=2 phase=Bound`.
fn event_line(event_type: &str, kind: &Kind, all_namespaces: bool, object: &Value) -> String {
    let name = kind.object(&text::plain(meta(object, "name")));
    let namespace_prefix = if all_namespaces && kind.namespaced {
        format!("{}/", text::plain(meta(object, "namespace")))
    } else {
        String::new()
    };
    let pointers = [
        ("generation", "/metadata/generation"),
        ("state", "/status/state"),
        ("phase", "/status/phase"),
        ("reason", "/status/reason"),
        ("message", "/message"),
    ];
    let fields = pointers.iter().filter_map(|(label, pointer)| {
        let value = object.pointer(pointer).map(output::cell).filter(|text| !text.is_empty())?;
        Some(format!("{label}={value}"))
    });
    let deletion_mark = (!meta(object, "deletionTimestamp").is_empty()).then(|| "deleting".to_owned());
    let fields: Vec<String> = fields.chain(deletion_mark).collect();
    format!("{event_type:<8}   {namespace_prefix}{name}   {}", fields.join(" ")).trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_one_line() {
        let kind = Kind {
            group: "fluvial.io".into(),
            version: "v1alpha1".into(),
            kind: "Cluster".into(),
            plural: "clusters".into(),
            singular: "cluster".into(),
            short_names: vec![],
            namespaced: false,
        };
        let object = json!({
            "metadata": { "name": "a", "generation": 2, "deletionTimestamp": "T" }, "status": { "state": "Leaving" },
        });
        assert_eq!(
            event_line("MODIFIED", &kind, true, &object),
            "MODIFIED   cluster.fluvial.io/a   generation=2 state=Leaving deleting"
        );
        assert_eq!(
            event_line("ADDED", &kind, false, &json!({ "metadata": { "name": "b" } })),
            "ADDED      cluster.fluvial.io/b"
        );
    }
}
