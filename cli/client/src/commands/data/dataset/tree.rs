//! `fluvial dataset ls|cat|diff`: what is in a version of a dataset. `ls` also lists folders and URIs.

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_base::manifest::hash::Root;
use fluvial_kinds::answers::locations::{ListRequest, Show};
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::dataset::reference::split_path;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};

use super::common::{name_and_version, path, root, scan_now};
use super::located;
use crate::args::Namespace;
use crate::client::{self, Call, Failure, JSON};
use crate::commands::common::places::{self, AccessArgs};
use crate::commands::common::times::{LISTING, explain_listed_time, explain_time};
use crate::commands::common::{front_page, outcome};
use crate::kinds::in_path;
use crate::lines::{self, chunk};
use crate::location::is_location;
use crate::output::{self, Listing};
use crate::uri_patterns::{self, Pattern};

/// Entries per page: the hub's maximum.
pub(super) const PAGE: &str = "10000";

#[derive(Debug, Args)]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct Ls {
    /// A folder such as ./photos, a URI or a pattern; `s3://` lists your buckets. Or a dataset, a version's number,
    /// tag, root or time, and a directory.
    #[arg(value_name = "LOCATION|NAME[@REF][:PATH]")]
    place: String,
    /// Show mode, size and modification time; for one object also its headers, metadata and tags.
    #[arg(short, long)]
    long: bool,
    /// With --long, show sizes with units. It may be written -lh.
    #[arg(long)]
    human_readable: bool,
    /// Include subdirectories.
    #[arg(short = 'R', short_alias = 'r', long)]
    recursive: bool,
    /// Only count the files, with those in subdirectories, and add up their sizes.
    #[arg(long, conflicts_with = "long")]
    total: bool,
    /// The same as NAME@ROOT.
    #[arg(long)]
    root: Option<String>,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    namespace: Namespace,
    #[arg(short, long, value_enum, default_value_t)]
    output: Listing,
}

#[derive(Debug, Args)]
pub struct Cat {
    /// A file such as ./notes.txt, or a URI. Or a dataset, a version's number, tag, root or time, and a file.
    #[arg(value_name = "LOCATION|NAME[@REF][:PATH]")]
    name: String,
    /// A file in it.
    path: Option<String>,
    /// The same as NAME@ROOT.
    #[arg(long)]
    root: Option<String>,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    namespace: Namespace,
}

#[derive(Debug, Args)]
pub struct Diff {
    /// A dataset. With @REF, that version is the older one.
    #[arg(value_name = "NAME[@REF]")]
    name: String,
    /// A version of it by number, tag or root, or another dataset to compare with.
    #[arg(value_name = "REF|DATASET[@REF]")]
    first: Option<String>,
    /// The newer version. Default: the sources as they are now.
    #[arg(value_name = "REF")]
    second: Option<String>,
    /// Show a renamed file as removed and added.
    #[arg(long)]
    no_renames: bool,
    /// Exit with 1 if there are differences, and with 2 on errors.
    #[arg(long)]
    exit_code: bool,
    #[command(flatten)]
    namespace: Namespace,
    #[arg(short, long, value_enum, default_value_t)]
    output: Listing,
}

impl Ls {
    /// Whether the argument is a folder or a URI, and not a path in a dataset.
    pub(crate) fn has_location(&self) -> bool {
        names_location(&self.place)
    }
}

impl Cat {
    /// Whether the argument is a local file or a URI, and not a path in a dataset.
    pub(crate) fn has_location(&self) -> bool {
        names_location(&self.name)
    }
}

fn names_location(place: &str) -> bool {
    fluvial_base::storage::backends::of_uri(place).is_some() || is_location(split_path(place).0)
}

/// The number and total size of the files and links below a directory.
#[derive(Default)]
struct Total {
    files: u64,
    bytes: u64,
}

impl Total {
    /// Adds an entry of a listing. In a dataset, a directory has the totals of everything below it.
    fn add(&mut self, entry: &Value) {
        self.files += if entry["type"] == "directory" { entry["files"].as_u64().unwrap_or(0) } else { 1 };
        self.bytes += entry["size"].as_u64().or(entry["bytes"].as_u64()).unwrap_or(0);
    }

    fn print(&self, arguments: &Ls) -> Result<()> {
        let files = text::count(self.files, "file", "files");
        let size = display::human_bytes(self.bytes);
        match arguments.output {
            Listing::Table => {
                output::print(&format!("{}: {files}, {size}", fluvial_kinds::uri::redacted(&arguments.place)))
            }
            Listing::Json => output::value(&json!({ "files": self.files, "bytes": self.bytes }), output::Form::Json),
        }
    }
}

/// Lists an account's buckets, or a folder or URI. If nothing has that very name, it may be a pattern.
async fn ls_location(client: &Client, arguments: &Ls) -> Result<()> {
    ensure!(arguments.root.is_none(), "--root is for a dataset: a folder or URI is listed as it is now");
    let namespace = in_path("namespace", arguments.namespace.of(client))?;
    if let Some(scheme) = located::bare_scheme(&arguments.place) {
        ensure!(!(arguments.recursive || arguments.total), "--recursive and --total need a bucket: {scheme}://BUCKET");
        let buckets = Box::pin(located::buckets(client, namespace, scheme, &arguments.access)).await?;
        return match arguments.output {
            Listing::Table => {
                output::print(&buckets.iter().map(|item| entry_line(item, false, false)).collect::<String>())
            }
            Listing::Json => output::value(&json!(buckets), output::Form::Json),
        };
    }
    let Err(error) = Box::pin(list_entries(client, namespace, arguments, None)).await else { return Ok(()) };
    match uri_patterns::behind(&arguments.place, &format!("{error:#}")) {
        Some(pattern) => Box::pin(list_entries(client, namespace, arguments, Some(&pattern))).await,
        None => Err(error),
    }
}

/// Lists a folder or URI page by page through the hub, and warns of the entries that a sync could not copy. With a
/// `pattern`, lists the files that match it.
async fn list_entries(client: &Client, namespace: &str, arguments: &Ls, pattern: Option<&Pattern>) -> Result<()> {
    let place = pattern.map_or(&arguments.place, |pattern| &pattern.directory);
    let mut request = places::request(client, std::slice::from_ref(place), &[], &arguments.access).await?;
    request.dry_run = true;
    request.include.extend(pattern.map(|pattern| pattern.include.clone()));
    let recursive = arguments.recursive || arguments.total || pattern.is_some();
    let show = if arguments.long || arguments.output == Listing::Json { Show::Details } else { Show::Entries };
    let mut cursor = None;
    let mut json_items = Vec::new();
    let mut total = Total::default();
    let mut is_empty = true;
    let skipped_report = loop {
        request.list = Some(ListRequest { recursive, after: cursor, show: show.clone() });
        let mut page =
            places::send(client, namespace, &request).await?.list.context("the hub's response has no items")?;
        page.items.retain(|item| pattern.is_none() || item["type"] != "directory");
        is_empty &= page.items.is_empty();
        if arguments.total {
            page.items.iter().filter(|item| item["type"] != "directory").for_each(|item| total.add(item));
        } else if arguments.output == Listing::Table {
            output::print(
                &page
                    .items
                    .iter()
                    .map(|item| entry_line(item, arguments.long, arguments.human_readable))
                    .collect::<String>(),
            )?;
        } else {
            json_items.extend(page.items);
        }
        cursor = page.next;
        if cursor.is_none() {
            break page.skipped;
        }
    };
    if is_empty && let Some(Pattern { directory, include }) = pattern {
        bail!("no file in {} matches {}", fluvial_kinds::uri::redacted(directory), text::plain(include));
    }
    if arguments.total {
        total.print(arguments)?;
    } else if arguments.output == Listing::Json {
        output::value(&json!(json_items), output::Form::Json)?;
    }
    if skipped_report.failed + skipped_report.left_out > 0 {
        eprintln!("warning: not everything here can be copied:");
        let (causes, _) = outcome::causes(&[&skipped_report], usize::MAX);
        for cause in causes {
            eprintln!("{}", text::plain(&cause.text));
        }
    }
    Ok(())
}

/// Runs `fluvial ls`: lists or sums up a directory of a dataset's version, or a folder or URI.
pub(super) async fn ls(client: &Client, arguments: Ls) -> Result<()> {
    if arguments.has_location() {
        return Box::pin(ls_location(client, &arguments)).await;
    }
    ensure!(arguments.access.is_empty(), "options are for folders and URIs: a dataset has its own");
    let names = std::slice::from_ref(&arguments.place);
    Box::pin(places::refuse_bare_folders(client, arguments.namespace.of(client), names, &[])).await?;
    let (name, directory) = split_path(&arguments.place);
    let (name, reference) = name_and_version(name, arguments.root.as_deref())?;
    explain_listed_time(client, arguments.namespace.of(client), (name, reference)).await;
    let url = format!("{}/tree", path(arguments.namespace.of(client), name)?);
    if arguments.total {
        let query =
            [("path", directory.trim_matches('/')), ("root", reference.unwrap_or_default()), ("stat", "true"), LISTING];
        let mut total = Total::default();
        total.add(&client::get(client, &client::with_query(&url, query), JSON).await?["items"][0]);
        return total.print(&arguments);
    }
    list_directory(client, &arguments, &url, directory, reference).await
}

/// Prints the entries of a dataset's `directory` page by page and, with `--recursive`, those of its subdirectories.
///
/// `url` is the API path of the dataset's tree, and `reference` selects the version.
async fn list_directory(
    client: &Client,
    arguments: &Ls,
    url: &str,
    directory: &str,
    reference: Option<&str>,
) -> Result<()> {
    let mut version = reference.map(str::to_owned);
    // A stack of the directories that are still to be listed, relative to `directory`.
    let mut pending_directories = vec![String::new()];
    let mut json_items = Vec::new();
    while let Some(subdirectory) = pending_directories.pop() {
        let full_path = joined(directory.trim_matches('/'), &subdirectory);
        let mut child_directories = Vec::new();
        let mut cursor = None::<String>;
        loop {
            let mut query = vec![("path", full_path.as_str()), ("limit", PAGE), LISTING];
            query.extend(version.as_deref().map(|root| ("root", root)));
            query.extend(cursor.as_deref().map(|name| ("after", name)));
            let mut page = client::get(client, &client::with_query(url, query), JSON).await?;
            // Pin the version, in case the dataset changes between pages.
            version = page.get("root").and_then(Value::as_str).map(str::to_owned).or(version);
            let Some(Value::Array(items)) = page.get_mut("items").map(Value::take) else {
                bail!("the hub's response has no items");
            };
            let mut lines = String::new();
            for mut item in items {
                let relative_path = joined(&subdirectory, text(&item, "name"));
                if arguments.recursive && text(&item, "type") == "directory" {
                    child_directories.push(relative_path.clone());
                }
                item["path"] = json!(relative_path);
                // A table is printed page by page, but JSON must be one document.
                match arguments.output {
                    Listing::Table => lines.push_str(&entry_line(&item, arguments.long, arguments.human_readable)),
                    Listing::Json => json_items.push(item),
                }
            }
            output::print(&lines)?;
            cursor = page.get("next").and_then(Value::as_str).map(str::to_owned);
            if cursor.is_none() {
                break;
            }
        }
        // `pending_directories` is a stack, so this makes the first subdirectory the next one to be listed.
        child_directories.reverse();
        pending_directories.extend(child_directories);
    }
    if arguments.output == Listing::Json { output::value(&json!(json_items), output::Form::Json) } else { Ok(()) }
}

/// Joins two parts of a path with a slash; either may be empty.
pub(super) fn joined(directory: &str, name: &str) -> String {
    if directory.is_empty() || name.is_empty() { format!("{directory}{name}") } else { format!("{directory}/{name}") }
}

/// A string field of a JSON object; empty if it is missing.
pub(super) fn text<'a>(item: &'a Value, field: &str) -> &'a str {
    item.get(field).and_then(Value::as_str).unwrap_or_default()
}

/// Formats one entry of a listing. Control characters in names are escaped; `-o json` has the exact names.
fn entry_line(item: &Value, long: bool, with_units: bool) -> String {
    let mark = match text(item, "type") {
        "directory" => "/".to_owned(),
        "symlink" if long => format!(" -> {}", text::plain(text(item, "target"))),
        _ => String::new(),
    };
    let name = text::plain(text(item, "path"));
    if !long {
        return format!("{name}{mark}\n");
    }
    let size = item.get("size").or_else(|| item.get("bytes")).and_then(Value::as_u64);
    let size =
        size.map(|size| if with_units { display::human_bytes(size) } else { size.to_string() }).unwrap_or_default();
    let letter = match text(item, "type") {
        "directory" => 'd',
        "symlink" => 'l',
        _ => '-',
    };
    // Show the time to the second (19 characters). A source without timestamps reports 1970, or nothing.
    let time: String = text(item, "mtime").chars().take(19).collect();
    let details = located::detail_lines(item);
    format!("{letter} {:<4} {size:>14} {time:<19} {name}{mark}\n{details}", text(item, "mode"))
}

/// Streams one file of a dataset, a folder or a URI to stdout.
pub(super) async fn cat(client: &Client, arguments: Cat) -> Result<()> {
    if arguments.has_location() {
        ensure!(arguments.root.is_none(), "--root is for a dataset: a folder or URI is read as it is now");
        ensure!(arguments.path.is_none(), "a folder or URI must name the file itself, without a second argument");
        let namespace = in_path("namespace", arguments.namespace.of(client))?;
        return Box::pin(located::cat(client, namespace, &arguments.name, &arguments.access)).await;
    }
    ensure!(arguments.access.is_empty(), "options are for folders and URIs: a dataset has its own");
    let (name, file) = match &arguments.path {
        Some(path) => (arguments.name.as_str(), path.as_str()),
        None => split_path(&arguments.name),
    };
    if file.is_empty() {
        bail!("a file is required: fluvial dataset cat {name} PATH");
    }
    let (name, reference) = name_and_version(name, arguments.root.as_deref())?;
    explain_time(client, arguments.namespace.of(client), (name, reference)).await;
    let mut query = vec![("path", file)];
    query.extend(reference.map(|root| ("root", root)));
    let url = client::with_query(&format!("{}/file", path(arguments.namespace.of(client), name)?), query);
    let mut body = open(client, &url).await?;
    loop {
        match chunk(&mut body, &url).await {
            Ok(Some(chunk)) => output::write(&chunk)?,
            Ok(None) => return Ok(()),
            Err(error) => {
                let interrupted = format!("{file}: the response was interrupted, and what was printed may be wrong");
                // The hub cannot report an error once its response has begun. Repeat the request to learn the cause.
                open(client, &url).await.context(interrupted.clone())?;
                return Err(error).context(format!("{interrupted}; run the command again, which tries another copy"));
            }
        }
    }
}

/// Sends a GET request, and returns the response body unread.
pub(super) async fn open(client: &Client, url: &str) -> Result<Body, Failure> {
    let call = Call::get(url, "*/*");
    Ok(client::open(client, call).await?.into_body())
}

/// Prints the differences. With `--exit-code`, exits like diff(1): with 1 if there are any, and with 2 on errors.
pub(super) async fn diff(client: &Client, arguments: Diff) -> Result<()> {
    match print_diff(client, &arguments).await {
        Ok(true) if arguments.exit_code => std::process::exit(1),
        Err(error) if arguments.exit_code => {
            eprintln!("error: {error:#}");
            std::process::exit(2)
        }
        outcome => outcome.map(drop),
    }
}

/// Whether an argument of `diff` names a dataset and not a version. If a dataset and a tag have the same name, the
/// dataset is meant; `@TAG` names the tag.
async fn is_dataset(client: &Client, namespace: &str, text: &str) -> Result<bool> {
    if text.contains('@') {
        // `NAME@REF` names a dataset, but a bare `@REF` does not.
        return Ok(!text.starts_with('@'));
    }
    // Neither a root hash nor an invalid name can be a dataset.
    if text.parse::<Root>().is_ok() {
        return Ok(false);
    }
    let Ok(url) = path(namespace, text) else { return Ok(false) };
    match client::get(client, &url, JSON).await {
        Ok(_) => Ok(true),
        Err(failure) if matches!(failure.code(), Some(400 | 403 | 404 | 422)) => Ok(false),
        Err(failure) => Err(failure.into()),
    }
}

/// Prints the differences between two versions, and returns whether there are any.
async fn print_diff(client: &Client, arguments: &Diff) -> Result<bool> {
    let namespace = arguments.namespace.of(client);
    let (name, version_in_name) = name_and_version(&arguments.name, None)?;
    let without_at = |text: &str| text.strip_prefix('@').unwrap_or(text).to_owned();
    // Work out the older and the newer version. Another dataset is compared by its root hash, after a fresh scan of
    // each dataset that has no `@REF`. If `new_version` is `None`, the newer side is the sources as they are now.
    let (old_version, new_version) = match (version_in_name, arguments.first.as_deref(), arguments.second.as_deref()) {
        (None, Some(old_version), Some(new_version)) => (without_at(old_version), Some(without_at(new_version))),
        (_, Some(other_dataset), None) if is_dataset(client, namespace, other_dataset).await? => {
            for dataset in [arguments.name.as_str(), other_dataset].into_iter().filter(|text| !text.contains('@')) {
                Box::pin(scan_now(client, namespace, dataset)).await?;
            }
            (root(client, namespace, &arguments.name).await?, Some(root(client, namespace, other_dataset).await?))
        }
        (Some(old_version), new_version, None) | (None, Some(old_version), new_version @ None) => {
            (without_at(old_version), new_version.map(without_at))
        }
        _ => bail!("name one or two versions, as in `fluvial dataset diff {name}@1 {name}@2`"),
    };
    for reference in [Some(&old_version), new_version.as_ref()] {
        explain_listed_time(client, namespace, (name, reference.map(String::as_str))).await;
    }
    if new_version.is_none() {
        Box::pin(scan_now(client, namespace, name)).await?;
    }

    // Stream the differences from the hub, and print them.
    let mut query = vec![("from", old_version.as_str())];
    if !arguments.no_renames {
        query.push(("renames", "true"));
    }
    query.extend(new_version.as_deref().map(|new_version| ("to", new_version)));
    let url = client::with_query(&format!("{}/diff", path(namespace, name)?), query);
    let response = client::open(client, Call::get(&url, "*/*")).await?;
    if response.headers().get("fluvial-compared").is_some_and(|compared| compared == "metadata") {
        eprintln!(
            "note: contents were not compared, only names, sizes, times and modes: a version has digests once it is copied, \
             or after `fluvial dataset rescan {name} --digests`"
        );
    }
    let mut differs = false;
    let format_change = |change: &Value| {
        differs = true;
        Ok(match arguments.output {
            Listing::Json => format!("{change}\n"),
            Listing::Table => format!("{}\n", change_line(change)),
        })
    };
    lines::print(response.into_body(), &url, "diff", format_change).await?;
    if differs && arguments.output == Listing::Table {
        Box::pin(print_column_changes(client, namespace, name, &old_version, new_version.as_deref())).await?;
    }
    Ok(differs)
}

/// Prints the table columns that differ between two versions of a dataset.
///
/// Prints nothing if the hub refuses the request, as it does when the versions belong to different datasets.
async fn print_column_changes(
    client: &Client,
    namespace: &str,
    name: &str,
    old_version: &str,
    new_version: Option<&str>,
) -> Result<()> {
    let query = Vec::from_iter(
        [("since", old_version), front_page::WAIT]
            .into_iter()
            .chain(new_version.map(|new_version| ("version", new_version))),
    );
    let Ok(about) = front_page::get(client, namespace, name, &query).await else { return Ok(()) };
    let has_tables = about.contents.as_ref().is_some_and(|contents| !contents.tables.is_empty());
    if (has_tables || about.column_changes.is_some()) && !about.column_changes_note.is_empty() {
        let prefix = if about.column_changes.is_some() { "" } else { "the columns were not compared: " };
        eprintln!("note: {prefix}{}", text::plain(&about.column_changes_note));
    }
    let changes = about.column_changes.filter(|changes| !changes.is_empty());
    changes.map_or(Ok(()), |changes| output::print(&front_page::column_changes(&changes)))
}

/// Formats one change as `+ path`, `- path`, `R old -> path` or `~ path (size, digest)`.
fn change_line(change: &Value) -> String {
    let path = text::plain(text(change, "path"));
    match text(change, "change") {
        "added" => format!("+ {path}"),
        "renamed" => format!("R {} -> {path}", text::plain(text(change, "from"))),
        "removed" => format!("- {path}"),
        _ => {
            let what = change.get("what").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
            format!("~ {path} ({})", what.collect::<Vec<_>>().join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_one_line_each_whatever_their_names() {
        let file =
            json!({ "path": "a\nb", "type": "file", "size": 12, "mode": "0644", "mtime": "2024-05-06T07:08:09.5Z" });
        assert_eq!(entry_line(&file, false, false), "a\\nb\n");
        assert_eq!(entry_line(&file, true, false), "- 0644             12 2024-05-06T07:08:09 a\\nb\n");
        let directory = json!({ "path": "x/d", "type": "directory", "bytes": 7, "files": 1 });
        assert_eq!(entry_line(&directory, false, false), "x/d/\n");
        assert_eq!(entry_line(&directory, true, false), format!("d {:<4} {:>14} {:<19} x/d/\n", "", 7, ""));
        let link = json!({ "path": "l", "type": "symlink", "target": "t" });
        assert_eq!(entry_line(&link, false, false), "l\n");
        assert!(entry_line(&link, true, false).ends_with("l -> t\n"));
    }

    #[test]
    fn differences_begin_with_a_sign() {
        assert_eq!(change_line(&json!({ "path": "a", "change": "added" })), "+ a");
        assert_eq!(change_line(&json!({ "path": "a", "change": "removed" })), "- a");
        assert_eq!(
            change_line(&json!({ "path": "a", "change": "changed", "what": ["size", "digest"] })),
            "~ a (size, digest)"
        );
    }

    #[test]
    fn argument_splits_into_dataset_and_path() {
        assert_eq!(split_path("d"), ("d", ""));
        assert_eq!(split_path("d:a:b/c"), ("d", "a:b/c"));
        assert_eq!(joined("", "a"), "a");
        assert_eq!(joined("a", "b"), "a/b");
        assert_eq!(joined("a", ""), "a");
    }
}
