//! Lists the directories of a dataset's versions, and compares two versions.

use std::cell::Cell;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Path, Query, State};
use axum::http::Extensions;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use fluvial_base::manifest::block::{Item, PageEntry};
use fluvial_base::manifest::build::empty_tree;
use fluvial_base::manifest::hash::{BlockHash, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::{ReadError, list as list_tree, lookup, walk};
use fluvial_base::manifest::{Aspect, Change, Difference, Entry, Renames, diff as diff_trees};
use fluvial_base::memory::{Reservation, STALL_TIMEOUT};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_runtime::{Turn, Turns};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio::time::Instant;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

use crate::reads::resolve;
use crate::routes::lookup::{comparable_version, dataset, for_listing, path};
use crate::routes::state::{MAX_TREES, RoutesState, TREE_PERMIT_TIMEOUT};

/// Default and maximum entries per response.
const DEFAULT_LIMIT: usize = 1000;
const MAX_LIMIT: usize = 10_000;
/// Diff lines buffered ahead of the client.
const BUFFERED_LINES: usize = 256;
/// How long a stream waits for a client that pauses, as a pager does, while the hub has turns to spare.
const LONGEST_PAUSE: Duration = Duration::from_secs(3600);
/// The memory for the decoded blocks on the way down a manifest, and for buffered lines.
const READING_BYTES: usize = 1 << 20;
/// The memory of an entry in a listing or among the candidates for renames, apart from its texts.
const ENTRY_BYTES: usize = 300;

#[derive(Deserialize)]
pub(crate) struct TreeQuery {
    path: Option<String>,
    #[serde(alias = "version", alias = "versionId", alias = "ref", alias = "tag")]
    root: Option<String>,
    limit: Option<usize>,
    after: Option<String>,
    /// Describe the path itself, whatever its type.
    #[serde(default)]
    stat: bool,
    /// Set if the client only lists and reads no file. A point in time may then select a version whose files are no
    /// longer stored.
    #[serde(default)]
    listing: bool,
}

#[derive(Deserialize)]
pub(crate) struct DiffQuery {
    from: String,
    to: Option<String>,
    /// Show a removed file and an added file that have the same digest as one renamed file.
    #[serde(default)]
    renames: bool,
}

/// Waits for the user's turn at reading manifests, and reserves the memory for that. Fails with 429 if the turn does
/// not come in time.
async fn permit(state: &RoutesState) -> Result<(Turn, Reservation), ApiError> {
    let memory = &state.allowance.memory;
    let waiting = tokio::time::timeout(TREE_PERMIT_TIMEOUT, state.permits.take(memory.user())).await;
    let busy = |_| ApiError::TooManyRequests { message: "too many trees are being read: try again".to_owned() };
    Ok((waiting.map_err(busy)?, memory.reserve_estimate(READING_BYTES, "manifests being read")?))
}

pub(crate) fn read_error(error: ReadError) -> ApiError {
    match error {
        ReadError::NotADirectory { path } => {
            ApiError::BadRequest(format!("{path:?} is not a directory of this version"))
        }
        ReadError::Path(_) => ApiError::BadRequest(error.to_string()),
        // The block may arrive with the next push, or be on a hub that is offline.
        ReadError::Missing { block } => ApiError::Unavailable {
            message: format!(
                "block {block} of this version is not on any hub that can be reached; if no hub is down, the block is \
                 damaged, and `fluvial dataset rescan` restores it for the current version"
            ),
            retry_after_seconds: 5,
        },
        ReadError::Decode { .. } | ReadError::Misplaced { .. } => {
            ApiError::Internal { message: fluvial_base::reporting::causes::chain(&error) }
        }
    }
}

/// Runs `work`, which reads manifest blocks, on a blocking thread. It first waits for one of the permits that limit
/// such reads.
pub(crate) async fn reading<T: Send + 'static>(
    state: &RoutesState,
    work: impl FnOnce() -> Result<T, ReadError> + Send + 'static,
) -> Result<T, ApiError> {
    let permit = permit(state).await?;
    let done = fluvial_runtime::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    let stopped = |_| ApiError::Internal { message: "reading the tree was cancelled".to_owned() };
    let outcome = done.await.map_err(stopped)?;
    // Work that ran out of time has found no more blocks, so its outcome means nothing.
    state.allowance.check_time()?;
    outcome.map_err(read_error)
}

/// Looks up the entry at `path` in the version `root`.
pub(crate) async fn look_up(state: &RoutesState, root: Root, path: &RelativePath) -> Result<Item, ApiError> {
    let get = state.block_getter();
    let owned = path.clone();
    let found = reading(state, move || lookup(root, &owned, &get)).await?;
    found.ok_or_else(|| ApiError::NoSuchFile { path: path.as_str().to_owned() })
}

/// `GET tree`: one page of a directory's entries. `next` in the response is the `after` of the next page.
pub(crate) async fn list(
    State(state): State<RoutesState>,
    Path((namespace, name)): Path<(String, String)>,
    Query(query): Query<TreeQuery>,
) -> Result<Response, ApiError> {
    let dataset = dataset(&state.objects, &namespace, &name).await?;
    let reference = if query.listing { for_listing(&dataset, query.root.as_deref())? } else { query.root };
    let root = resolve(&state.objects, &dataset, reference.as_deref()).await?;
    let directory = path(query.path.as_deref())?;
    if query.stat {
        let mut item = look_up(&state, root, &directory).await?;
        // The mode of the top directory comes from the dataset's status, if that has one.
        let top_mode = dataset.status.as_ref().and_then(|status| status.top_mode);
        if directory.is_root()
            && let (Item::Directory { mode, .. }, Some(top_mode)) = (&mut item, top_mode)
        {
            *mode = top_mode;
        }
        let items = [named(directory.name().unwrap_or_default(), &item)];
        let answer = json!({ "root": root, "path": directory.as_str(), "items": items, "next": null });
        return Ok(axum::Json(answer).into_response());
    }
    let limit = query.limit.unwrap_or(DEFAULT_LIMIT).clamp(1, MAX_LIMIT);
    let get_block = state.block_getter();
    let listed_path = directory.clone();
    let after = query.after.filter(|name| !name.is_empty());
    // One extra entry shows whether there is another page.
    let mut entries =
        reading(&state, move || list_tree(root, &listed_path, after.as_deref(), limit + 1, &get_block)).await?;
    let has_more = entries.len() > limit;
    entries.truncate(limit);
    let next_after = if has_more { entries.last().map(|last| last.name.clone()) } else { None };
    state.allowance.keep(entries.iter().map(listed_bytes).sum())?;
    Ok(axum::Json(Page { root, path: directory.as_str(), items: entries, next: next_after }).into_response())
}

#[derive(Serialize)]
struct Page<'a> {
    root: Root,
    path: &'a str,
    #[serde(serialize_with = "one_at_a_time")]
    items: Vec<PageEntry>,
    next: Option<String>,
}

/// Writes each entry's JSON before building the next, because all together would take ten times the response's size.
fn one_at_a_time<S: Serializer>(entries: &[PageEntry], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(entries.iter().map(|entry| named(&entry.name, &entry.item)))
}

/// The memory of an entry and its JSON.
fn listed_bytes(entry: &PageEntry) -> usize {
    let target_bytes = if let Item::Symlink { target } = &entry.item { target.len() } else { 0 };
    ENTRY_BYTES + 2 * (entry.name.len() + target_bytes)
}

/// The JSON of an entry in a listing. A directory also has the totals of its subtree.
fn named(name: &str, item: &Item) -> Value {
    let mut shown = entry(&item.entry());
    shown["name"] = json!(name);
    if let Item::Directory { .. } = item {
        let totals = item.totals();
        shown["bytes"] = json!(totals.bytes);
        shown["files"] = json!(totals.files);
    }
    shown
}

/// The JSON that describes a file, directory or link, without its name.
fn entry(entry: &Entry) -> Value {
    match entry {
        Entry::File(file) => json!({
            "type": "file",
            "size": file.size,
            "mtime": jiff::Timestamp::from_nanosecond(file.mtime_ns.into()).ok(),
            "mode": format!("{:04o}", file.mode),
            "digest": file.digest,
        }),
        Entry::Directory { mode } => json!({ "type": "directory", "mode": format!("{mode:04o}") }),
        Entry::Symlink { target } => json!({ "type": "symlink", "target": target }),
    }
}

/// `GET diff`: one JSON object a line, in path order; the last line is `{"error": …}` if the diff was interrupted.
/// The header `Fluvial-Compared` is `contents`, or `metadata` if a version has no digests.
pub(crate) async fn diff(
    State(state): State<RoutesState>,
    Path((namespace, name)): Path<(String, String)>,
    Query(query): Query<DiffQuery>,
    extensions: Extensions,
) -> Result<Response, ApiError> {
    let dataset = dataset(&state.objects, &namespace, &name).await?;
    // If the dataset did not exist yet at `from`, compare with an empty tree, whose block no hub stores.
    let (empty_root, empty_block) = empty_tree();
    let did_not_exist =
        dataset.status.as_ref().is_some_and(|status| status.is_newer_than(&query.from, jiff::Timestamp::now()));
    let old_root = if did_not_exist {
        empty_root
    } else {
        comparable_version(&state.objects, &dataset, Some(&query.from), &extensions).await?
    };
    let new_root = comparable_version(&state.objects, &dataset, query.to.as_deref(), &extensions).await?;
    let [old_root, new_root] = [old_root, new_root].map(|root| with_digests(&dataset, root).unwrap_or(root));
    let get_stored_block = state.blocks.getter();
    let get_block = move |hash: &BlockHash| {
        if *hash == empty_root.block() { Some(empty_block.clone()) } else { get_stored_block(hash) }
    };

    // The blocking thread reports whether both versions have digests before its first line, in time for the header.
    let (digests_sender, has_all_digests) = tokio::sync::oneshot::channel();
    let mut rename_memory = state.allowance.memory.empty("renamed files");
    let lines = stream_lines(&state, move |send| {
        let has_room = |path: &RelativePath| rename_memory.grow(ENTRY_BYTES + 2 * path.as_str().len()).is_ok();
        let _ = digests_sender.send(has_digests(old_root, &get_block) && has_digests(new_root, &get_block));
        let renames =
            if query.renames { Renames::between(old_root, new_root, &get_block, has_room) } else { Renames::default() };
        compare(old_root, new_root, &renames, &get_block, send);
    });
    let lines = lines.await?;
    let comparison_basis = if has_all_digests.await == Ok(true) { "contents" } else { "metadata" };
    Ok(([("fluvial-compared", comparison_basis)], lines).into_response())
}

/// Returns the root of an equivalent manifest in which every file has a digest, or `None` if the version has no such
/// manifest.
fn with_digests(dataset: &Dataset, root: Root) -> Option<Root> {
    let digests = dataset.status.as_ref()?.version_of(&root.to_string())?.digests();
    if digests.missing == 0 { digests.root.parse().ok() } else { None }
}

/// Streams the JSON lines that `work` sends from a blocking thread. Sending returns false once the client has
/// disconnected, or has paused for too long ([`send_patiently`]). The last line is then `{"error": …}`.
pub(crate) async fn stream_lines(
    state: &RoutesState,
    work: impl FnOnce(&dyn Fn(Value) -> bool) + Send + 'static,
) -> Result<Response, ApiError> {
    let permit = permit(state).await?;
    let (lines, reader) = mpsc::channel::<Value>(BUFFERED_LINES);
    let last_line = lines.clone().try_reserve_owned().ok();
    let runtime = Handle::current();
    let permits = state.permits.clone();
    fluvial_runtime::spawn_blocking(move || {
        let _permit = permit;
        let is_stalled = Cell::new(false);
        work(&|line| {
            let sent = runtime.block_on(send_patiently(&lines, line, &permits));
            is_stalled.set(is_stalled.get() || matches!(sent, Err(SendTimeoutError::Timeout(_))));
            sent.is_ok()
        });
        if let Some(last_line) = last_line.filter(|_| is_stalled.get()) {
            let error = "the list is incomplete, because it was not read for too long: write it to a file first";
            last_line.send(json!({ "error": error }));
        }
    });
    let lines = ReceiverStream::new(reader).map(|line| {
        let mut text = line.to_string();
        text.push('\n');
        Ok::<_, Infallible>(Bytes::from(text))
    });
    Ok(([(CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response())
}

/// Sends a line, and waits for room for up to [`LONGEST_PAUSE`]. It waits only for [`STALL_TIMEOUT`] while half of the
/// turns at reading manifests are taken, which is all that one user gets.
async fn send_patiently(
    lines: &mpsc::Sender<Value>,
    mut line: Value,
    permits: &Turns,
) -> Result<(), SendTimeoutError<Value>> {
    let deadline = Instant::now() + LONGEST_PAUSE;
    let may_wait = || permits.free() > MAX_TREES / 2 && Instant::now() < deadline;
    loop {
        match lines.send_timeout(line, STALL_TIMEOUT).await {
            Err(SendTimeoutError::Timeout(unsent)) if may_wait() => line = unsent,
            outcome => return outcome,
        }
    }
}

/// Whether a version records the digests of its files. A version has digests either for all files or only for a few
/// rewritten files, so checking the first 1,000 is enough.
fn has_digests(root: Root, get: &impl Fn(&BlockHash) -> Option<Bytes>) -> bool {
    let files = walk(root, get).map_while(Result::ok).filter(|(_, entry)| matches!(entry, Entry::File(_)));
    files.take(1000).all(|(_, entry)| entry.digest().is_some())
}

/// Sends one JSON line for each difference between two versions, until `send` returns false. A renamed file gets one
/// line, at its new path.
fn compare(
    old_root: Root,
    new_root: Root,
    renames: &Renames,
    get_block: &impl Fn(&BlockHash) -> Option<Bytes>,
    mut send: impl FnMut(Value) -> bool,
) {
    let mut visit = |difference: Difference| {
        // Skip a difference that is only a missing digest, and the removal at a renamed file's old path.
        let shown_difference =
            difference.ignoring_unknown_digests().filter(|difference| !renames.is_old_path(&difference.path));
        let keep_going =
            shown_difference.is_none_or(|difference| send(line(&difference, renames.old_path(&difference.path))));
        if keep_going { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    if let Err(error) = diff_trees(old_root, new_root, get_block, &mut visit) {
        send(json!({ "error": error.to_string() }));
    }
}

/// The JSON line for a difference. `old_path` is set if an added file was renamed from that path.
fn line(difference: &Difference, old_path: Option<&RelativePath>) -> Value {
    let path = difference.path.as_str();
    match &difference.change {
        Change::Added(after) if let Some(old) = old_path => {
            json!({ "path": path, "change": "renamed", "from": old.as_str(), "after": entry(after) })
        }
        Change::Added(after) => json!({ "path": path, "change": "added", "after": entry(after) }),
        Change::Removed(before) => json!({ "path": path, "change": "removed", "before": entry(before) }),
        Change::Changed { before, after, what } => json!({
            "path": path,
            "change": "changed",
            "what": what.iter().copied().map(Aspect::name).collect::<Vec<_>>(),
            "before": entry(before),
            "after": entry(after),
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::HashMap;

    use fluvial_base::manifest::File;
    use fluvial_base::manifest::build::TreeBuilder;
    use fluvial_base::manifest::hash::Digest;
    use fluvial_base::manifest::path::RelativePath;

    use super::*;

    fn tree(blocks: &RefCell<HashMap<BlockHash, Bytes>>, files: &[(&str, u64)]) -> Root {
        let mut builder = TreeBuilder::new(|hash: BlockHash, bytes: Vec<u8>| {
            blocks.borrow_mut().insert(hash, bytes.into());
            Ok::<_, Infallible>(())
        });
        for (path, size) in files {
            let digest = Some(Digest::of(path.as_bytes()));
            let file = File { size: *size, mtime_ns: 0, mode: 0o644, digest };
            builder.push(&RelativePath::parse(path).unwrap(), Entry::File(file)).unwrap();
        }
        builder.finish().unwrap().root
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_may_pause_for_long_only_while_turns_are_to_spare() {
        let permits = Turns::with_headroom(MAX_TREES);
        let (lines, _reader) = mpsc::channel(1);
        lines.try_send(Value::Null).unwrap();
        let mut turns = Vec::new();
        for (taken, pause) in [(1, LONGEST_PAUSE), (MAX_TREES / 2, STALL_TIMEOUT)] {
            while turns.len() < taken {
                turns.push(permits.take("ann").await);
            }
            let started = Instant::now();
            send_patiently(&lines, Value::Null, &permits).await.unwrap_err();
            assert!((pause..pause + STALL_TIMEOUT).contains(&started.elapsed()), "{:?}", started.elapsed());
        }
    }

    #[test]
    fn a_difference_is_one_line_per_path() {
        let blocks = RefCell::new(HashMap::new());
        let before = tree(&blocks, &[("a", 1), ("b", 2)]);
        let after = tree(&blocks, &[("b", 3), ("c", 4)]);
        let mut lines = Vec::new();
        let get = |hash: &BlockHash| blocks.borrow().get(hash).cloned();
        compare(before, after, &Renames::default(), &get, |line| {
            lines.push((line["path"].clone(), line["change"].clone(), line["what"].clone()));
            true
        });
        assert_eq!(
            lines,
            [
                (json!("a"), json!("removed"), Value::Null),
                (json!("b"), json!("changed"), json!(["size"])),
                (json!("c"), json!("added"), Value::Null),
            ]
        );
    }
}
