//! `fluvial describe`: a summary of one object, and its events. Kinds without a summary show their spec and status.

mod dataset;
mod operation;
mod subject;

use anyhow::{Result, bail};
use clap::Args;
use fluvial_base::cache::CacheOpens;
use fluvial_base::helpers::text;
use fluvial_base::usage::CacheCounts;
use fluvial_kinds::answers::attention::{Attention, Item};
use fluvial_kinds::display;
use fluvial_kinds::kinds::OPERATIONS;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::meta::LAST_APPLIED;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::status::unreachable::UNREACHABLE;
use jiff::Timestamp;
use kube::Client;
use serde_json::{Map, Value};

use super::get::{self, ObjectFilter};
use super::query;
use crate::args::{Namespace, namespace_flag};
use crate::client::{self, JSON};
use crate::commands::common::times::when;
use crate::commands::common::{attention, front_page};
use crate::kinds::{Kind, Kinds};
use crate::objects;
use crate::output::{self, Line, Tone};

/// The maximum number of caches to show, since each one costs a request.
const MAX_CACHES: usize = 20;
/// The most problems of each kind, and about the most copies, to ask for.
const MAX_PROBLEMS: &str = "100";

#[derive(Debug, Args)]
pub struct Arguments {
    /// A kind: plural, singular or short name. Or, alone, an object's name, or a folder or URI that has been synced.
    #[arg(value_name = "KIND|NAME|LOCATION")]
    kind: String,
    name: Option<String>,
    #[command(flatten)]
    namespace: Namespace,
    /// Print the whole object instead.
    #[arg(short, long, value_enum, default_value_t)]
    output: output::Form,
}

pub(crate) async fn run(client: &Client, arguments: Arguments) -> Result<()> {
    let namespace = arguments.namespace.of(client);
    let (kind, name) = match arguments.name {
        Some(name) => (arguments.kind, name),
        None => subject::find(client, namespace, &arguments.kind).await?,
    };
    show(client, &kind, namespace, &name, arguments.output).await
}

/// Prints an object and its events.
///
/// As a table, that is a summary of the object, then its caches and events. As JSON or YAML, it is only the object.
pub(crate) async fn show(client: &Client, kind: &str, namespace: &str, name: &str, form: output::Form) -> Result<()> {
    let kinds = Kinds::discover(client).await?;
    let kind = kinds.named(kind)?;
    let flag = namespace_flag(namespace, client.default_namespace());
    let mut object =
        match client::get(client, &client::with_query(&kind.one(namespace, name)?, [client::VISIBLE]), JSON).await {
            Err(failure) if failure.is_not_found() => {
                bail!("{failure}; `fluvial get {}{flag}` lists them", kind.plural)
            }
            object => object?,
        };
    if kind.is_secret() {
        output::hide_secrets(&mut object);
    }
    if form != output::Form::Table {
        return output::value(&object, form);
    }
    let selection = [
        ("namespace", namespace),
        ("kind", kind.kind.as_str()),
        ("name", name),
        ("copies", "true"),
        ("limit", MAX_PROBLEMS),
    ];
    // The object is shown even if the hub cannot make its checks.
    let (found, unchecked) = match Box::pin(attention::get(client, &selection)).await {
        Ok(found) => (found, None),
        Err(error) => (Attention::default(), Some(Line::note(&format!("its problems were not checked: {error:#}")))),
    };
    let problems: Vec<String> = found.items.iter().map(|item| problem(item, &kind.kind)).collect();
    let summary = match kind.kind.as_str() {
        "Dataset" => {
            // The rest of the summary is shown even if the front page cannot be read.
            let about = Box::pin(front_page::get(client, namespace, name, &[front_page::WAIT])).await.ok();
            let copies = found.copies.as_deref().unwrap_or_default();
            Some(dataset::summary(&objects::decode(&object)?, about.as_deref(), copies, &problems, &flag))
        }
        "Cluster" | "Storage" => Some(summary_from_columns(client, kind, &object).await?),
        kind_name if OPERATIONS.iter().any(|info| info.kind == kind_name) => {
            Some(operation::summary(&object, client.default_namespace())?)
        }
        _ => None,
    };
    let is_shown = |item: &Item| summary.iter().flatten().any(|line| line.text.contains(&text::plain(&item.message)));
    let unshown = found.items.iter().zip(&problems).filter(|(item, _)| kind.kind != "Dataset" && !is_shown(item));
    let mut problem_lines: Vec<Line> =
        unshown.map(|(_, problem)| Line { tone: Tone::Bad, ..Line::fact("Problem", problem) }).collect();
    problem_lines.extend(unchecked);
    if let Some(summary) = summary {
        output::say(&[summary, problem_lines, label_and_deletion_lines(&object)].concat())?;
    } else {
        output::print(&full_description(&object)?)?;
        if !problem_lines.is_empty() {
            output::say(&problem_lines)?;
        }
    }
    let events = match event_lines(client, &kinds, &object).await {
        Err(error) if client::is_forbidden(&error) => vec![Line::plain("Events: you may not list them")],
        events => events?,
    };
    let caches = match Box::pin(cache_lines(client, namespace, &object)).await {
        Ok(caches) => caches,
        Err(error) if client::is_forbidden(&error) => vec![Line::plain("Caches: you may not list them")],
        Err(error) => vec![Line::note(&format!("its caches could not be listed: {error:#}"))],
    };
    let reads = Box::pin(read_lines(client, namespace, &object)).await.unwrap_or_default();
    output::say(&[caches, reads, events].concat())
}

/// An item of the hub's list as a line about an object of the kind `described`.
fn problem(item: &Item, described: &str) -> String {
    let subject = if item.kind == described { String::new() } else { format!("{}: ", attention::subject(item)) };
    format!("{subject}{}: {}", item.state, item.message)
}

/// The sums of a Dataset's rows in `cache_usage`, once readers have used a cache. Other kinds have no lines.
async fn read_lines(client: &Client, namespace: &str, object: &Value) -> Result<Vec<Line>> {
    let Some(name) = object["metadata"]["name"].as_str().filter(|_| object["kind"] == "Dataset") else {
        return Ok(Vec::new());
    };
    let sql = format!(
        "select sum(hits) as hits, sum(misses) as misses, sum(source_bytes) as sourceBytes, \
         sum(unused_bytes) as unusedBytes, cast(sum(waited_seconds) * 1e6 as integer) as waitedMicros \
         from cache_usage where namespace = '{namespace}' and dataset = '{name}' group by dataset"
    );
    let sums: Vec<CacheCounts> = query::rows(client, &sql, "linearizable").await?;
    let Some(&counts) = sums.first() else { return Ok(Vec::new()) };
    let opens = CacheOpens { hits: counts.hits, misses: counts.misses };
    let Some(percent) = opens.hit_percent() else { return Ok(Vec::new()) };
    let all = counts.hits.saturating_add(counts.misses);
    let waited = counts.waited().as_secs_f64();
    let [fetched, unused] = [counts.source_bytes, counts.unused_bytes].map(display::human_bytes);
    Ok(vec![
        Line::fact("Hits", &format!("{} of {all} opens ({percent}%); readers waited {waited:.1} s", counts.hits)),
        Line::fact("Fetched", &format!("{fetched} from stores or other clusters; {unused} prefetched in vain")),
    ])
}

/// Summarises an object by the columns that `fluvial get` shows for it, followed by its unmet conditions.
async fn summary_from_columns(client: &Client, kind: &Kind, object: &Value) -> Result<Vec<Line>> {
    let which = ObjectFilter { name: object["metadata"]["name"].as_str(), ..ObjectFilter::default() };
    let cells = get::cells(client, kind, which).await?;
    let fact =
        |(heading, cell): &(String, String)| Line::fact(if heading == "Name" { &kind.kind } else { heading }, cell);
    let mut lines: Vec<Line> = cells.iter().filter(|(_, cell)| !cell.is_empty()).map(fact).collect();
    for condition in object["status"]["conditions"].as_array().into_iter().flatten() {
        let message = output::cell(&condition["message"]);
        // `Stalled` signals a problem when it is true, and the other conditions when they are false.
        let is_unmet = condition["status"] == if condition["type"] == "Stalled" { "True" } else { "False" };
        if is_unmet && condition["type"] != "Reconciling" && !lines.iter().any(|line| line.text.contains(&message)) {
            lines.push(Line { tone: Tone::Bad, ..Line::fact("Problem", &message) });
        }
    }
    Ok(lines)
}

/// Summary lines with an object's labels, except Fluvial's own, and with the time at which its deletion began.
fn label_and_deletion_lines(object: &Value) -> Vec<Line> {
    let metadata = &object["metadata"];
    let labels =
        metadata["labels"].as_object().into_iter().flatten().filter(|(key, _)| !key.starts_with("fluvial.io/"));
    let labels: Vec<String> = labels.map(|(key, value)| format!("{key}={}", output::cell(value))).collect();
    let mut lines = Vec::from_iter((!labels.is_empty()).then(|| Line::fact("Labels", &labels.join(", "))));
    lines.extend(metadata["deletionTimestamp"].as_str().map(|time| Line::fact("Deleting", &format!("since {time}"))));
    lines
}

/// One line for each cache of a Dataset, or of the datasets that a Placement names, up to `MAX_CACHES`. Other kinds
/// have no lines.
async fn cache_lines(client: &Client, namespace: &str, object: &Value) -> Result<Vec<Line>> {
    let datasets = match object["kind"].as_str() {
        Some("Dataset") => std::slice::from_ref(&object["metadata"]["name"]),
        Some("Placement") => object["spec"]["datasets"]["names"].as_array().map_or(&[][..], Vec::as_slice),
        _ => return Ok(Vec::new()),
    };
    // Valid names contain no quotes, so they can go into the SQL unescaped.
    let names = datasets.iter().filter_map(Value::as_str).collect::<Vec<_>>().join("', '");
    let sql = format!(
        "select dataset || '.' || cluster as name from cache_locations \
         where namespace = '{namespace}' and dataset in ('{names}') order by 1 limit {MAX_CACHES}"
    );
    let caches: Vec<Value> = query::rows(client, &sql, "linearizable").await?;
    if caches.is_empty() {
        // SQL leaves out the rows that the user may not list, whereas a list is refused.
        let path = objects::path(&CacheLocation::INFO, namespace, None);
        client::get(client, &client::with_query(&path, [("fieldSelector", "metadata.name=none")]), JSON).await?;
    }
    let mut lines = Vec::new();
    for name in caches.iter().filter_map(|cache| cache["name"].as_str()) {
        let Some(CacheLocation { spec, status, .. }) = objects::get(client, namespace, name).await? else { continue };
        let status = status.unwrap_or_default();
        let route = if status.route.is_empty() { String::new() } else { format!(", {}", status.route) };
        let size = display::human_bytes(status.cached_bytes);
        let details = match status.reported_time.filter(|_| status.phase == UNREACHABLE) {
            Some(time) => {
                format!("and had {size} at its last report, {}", when(time))
            }
            None => format!("with {size}{route}"),
        };
        let text = format!("{} in {} is {}, {details}", spec.dataset, spec.cluster, status.phase);
        lines.push(Line::fact("Cache", &text));
    }
    lines.extend((caches.len() == MAX_CACHES).then(|| Line::note("`fluvial get cachelocations` lists all caches")));
    Ok(lines)
}

/// An object's events, the oldest first.
async fn event_lines(client: &Client, kinds: &Kinds, object: &Value) -> Result<Vec<Line>> {
    let Ok(kind) = kinds.named("events") else { return Ok(Vec::new()) };
    let meta = |field: &str| {
        object.get("metadata").and_then(|meta| meta.get(field)).and_then(Value::as_str).unwrap_or_default().to_owned()
    };
    let name = meta("name");
    let uid = meta("uid");
    let namespace = meta("namespace");
    let fields = format!("involvedObject.name={name},involvedObject.uid={uid}");
    // The events of a cluster-scoped object may be in any namespace.
    let namespace = Some(namespace.as_str()).filter(|namespace| !namespace.is_empty());
    let filter = ObjectFilter { namespace, fields: Some(&fields), ..ObjectFilter::default() };
    let list = get::fetch(client, kind, filter, JSON).await?;
    let mut events: Vec<&Value> = list["items"].as_array().into_iter().flatten().collect();
    let time_of = |event: &Value| event["lastTimestamp"].as_str().and_then(|time| time.parse::<Timestamp>().ok());
    let revision_of = |event: &Value| output::cell(&event["metadata"]["resourceVersion"]).parse::<u64>().ok();
    events.sort_by_key(|event| (time_of(event), revision_of(event)));
    let event_line = |event: &&Value| {
        let [reason, message] = ["reason", "message"].map(|field| output::cell(&event[field]));
        let time = time_of(event).map_or_else(|| "once".to_owned(), when);
        if event["type"] == "Warning" {
            Line::new(Tone::Warning, format!("  {time}, Warning: {reason}: {message}"))
        } else {
            Line::plain(format!("  {time}, {reason}: {message}"))
        }
    };
    let heading = (!events.is_empty()).then(|| Line::plain("Events:"));
    Ok(heading.into_iter().chain(events.iter().map(event_line)).collect())
}

/// Formats an object's metadata, spec, status and conditions.
fn full_description(object: &Value) -> Result<String> {
    let empty = Map::new();
    let fields = object.as_object().unwrap_or(&empty);
    let metadata = fields.get("metadata").and_then(Value::as_object).unwrap_or(&empty);
    let mut text = String::new();
    let mut append_line = |label: &str, value: Option<&Value>| {
        if let Some(value) = value.filter(|value| !value.is_null()) {
            text.push_str(&format!("{:<14}{}\n", format!("{label}:"), output::cell(value)));
        }
    };
    append_line("Name", metadata.get("name"));
    append_line("Namespace", metadata.get("namespace"));
    append_line("Kind", fields.get("kind"));
    append_line("API version", fields.get("apiVersion"));
    append_line("UID", metadata.get("uid"));
    append_line("Created", metadata.get("creationTimestamp"));
    append_line("Deleting", metadata.get("deletionTimestamp"));
    append_line("Generation", metadata.get("generation"));
    for (label, field) in [("Labels", "labels"), ("Annotations", "annotations"), ("Finalizers", "finalizers")] {
        let mut value = metadata.get(field).cloned().unwrap_or(Value::Null);
        if let Some(map) = value.as_object_mut() {
            // Hide the last applied configuration, which only repeats the spec.
            map.remove(LAST_APPLIED);
        }
        append_section(&mut text, label, &value)?;
    }

    // Every other top-level field becomes a section. The conditions are taken out of the status for a table.
    let mut conditions = Value::Null;
    for (field, value) in fields {
        if ["apiVersion", "kind", "metadata"].contains(&field.as_str()) {
            continue;
        }
        let mut value = value.clone();
        if field == "status"
            && let Some(status) = value.as_object_mut()
        {
            conditions = status.remove("conditions").unwrap_or(Value::Null);
        }
        append_section(&mut text, &capitalised(field), &value)?;
    }
    if let Some(conditions_list) = conditions.as_array().filter(|conditions_list| !conditions_list.is_empty()) {
        let headings = ["TYPE", "STATUS", "REASON", "SINCE", "MESSAGE"];
        let keys = ["type", "status", "reason", "lastTransitionTime", "message"];
        let row = |condition: &Value| {
            keys.iter().map(|key| condition.get(key).map(output::cell).unwrap_or_default()).collect()
        };
        text.push_str("Conditions:\n");
        text.push_str(&output::table(&headings, conditions_list.iter().map(row).collect(), &[]));
    }
    Ok(text)
}

/// Appends `value` as indented YAML below a heading, unless it is empty.
fn append_section(out: &mut String, label: &str, value: &Value) -> Result<()> {
    let empty = match value {
        Value::Null => true,
        Value::Object(map) => map.is_empty(),
        Value::Array(items) => items.is_empty(),
        _ => false,
    };
    if !empty {
        out.push_str(&format!("{label}:\n{}", indented(&output::yaml(value)?)));
    }
    Ok(())
}

fn indented(text: &str) -> String {
    text.lines().map(|line| if line.is_empty() { "\n".to_owned() } else { format!("  {line}\n") }).collect()
}

fn capitalised(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_object_is_shown_from_its_name_to_its_conditions() {
        let object = json!({
            "apiVersion": "fluvial.io/v1alpha1", "kind": "Storage",
            "metadata": { "name": "s", "uid": "u", "generation": 2, "labels": { "a": "b" }, "annotations": {} },
            "spec": { "uri": "s3://bucket", "options": {} },
            "status": { "homes": 0, "conditions": [
                { "type": "Ready", "status": "False", "reason": "Away", "lastTransitionTime": "T", "message": "gone" },
            ] },
        });
        assert_eq!(
            full_description(&object).unwrap(),
            "Name:         s\nKind:         Storage\nAPI version:  fluvial.io/v1alpha1\nUID:          u\nGeneration:   2\n\
             Labels:\n  a: b\nSpec:\n  uri: s3://bucket\n  options: {}\nStatus:\n  homes: 0\n\
             Conditions:\nTYPE    STATUS   REASON   SINCE   MESSAGE\nReady   False    Away     T       gone\n"
        );
    }
}
