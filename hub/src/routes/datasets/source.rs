//! Direct access to the live sources of a writable dataset: changing files, and reading files that no version has yet.
//!
//! Invariants: a change is acknowledged only after it is counted in the dataset's status, so that a scan follows. At
//! that moment the dataset must still have the same source, and no write hold (a cutover's request that writers pause).
//! Any later hold therefore begins after the change, and its cutover copies the change.

// These requests are below `/apis/data.fluid.io/v1alpha1/namespaces/NS/datasets/NAME/source`. The hub answers each
// change with `{"change": N}`, or with the status 429 during a cutover.
//
// - `PUT file?path=&mode=&exclusive=&size=`: Stores the body as a file, with its parents. Over 78 GiB, a bucket needs
//   `size` or `Content-Length`.
// - `PUT file?…&upload=ID&offset=&more=`: Stores a file in pieces, sent in order and at most two minutes apart. Every
//   piece but the last has `more=true`.
// - `DELETE upload?path=&upload=`: Discards an unfinished upload.
// - `DELETE file?path=`: Removes a file, a link or an empty directory.
// - `PUT tree?path=`: Creates a directory and its parents.
// - `POST rename?path=&to=`: Renames an entry within one source. In a bucket, it must be a link or a file of up to
//   1 GiB.
// - `GET tree?path=&after=&stat=`: Lists the source as it is now. Each file has a `tag` that identifies its state.
// - `GET file?path=&tag=&offset=&length=`: Reads up to 8 MiB of a file, if it still has that `tag`.
// - `POST scan?change=`: Starts a scan, and answers within 5 s whether it is `done`.

use std::time::Duration;

use axum::Json;
use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::{Path, Query, State};
use axum::http::{Extensions, StatusCode};
use fluvial_base::cache::DatasetKey;
use fluvial_base::helpers::text::printable;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::objects::{Stored, select};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus};
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::datasets::dataset_controller::caching::writes::{WriteAccess, access};
use fluvial_model::datasets::dataset_controller::rescan;
use fluvial_model::datasets::writes::{
    self, CHUNK_BYTES, CHUNKS_IN_FLIGHT, Call, Kind, Listed, Listing, NewFile, Sources,
};
use fluvial_model::protocol::desired::Endpoint;
use fluvial_model::routing::route;
use fluvial_raft::store::Consistency;
use futures::{StreamExt as _, TryStreamExt as _};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::reads::Permit;
use crate::routes::lookup::{dataset, path};
use crate::routes::state::RoutesState;
use crate::routes::upload::{Remote, Upload, refused};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a change waits for its confirmation while a cutover has paused the dataset's writers. This is longer than a
/// cutover's default deadline.
const HOLD_TIMEOUT: Duration = Duration::from_secs(45);
/// How long one request waits for a scan.
const SCAN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the hub keeps reading and discarding the body of a refused request.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ATTEMPTS: usize = 16;
const MAX_READ_BYTES: u64 = 8 << 20;

type Names = Path<(String, String)>;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TreeQuery {
    path: String,
    stat: bool,
    after: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReadQuery {
    path: String,
    tag: String,
    offset: u64,
    length: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct PutQuery {
    path: String,
    size: Option<u64>,
    /// The file's permission bits, in octal.
    mode: Option<String>,
    exclusive: bool,
    /// For a file that is sent in several requests: an id of the writer's choice. `more` says whether another request
    /// follows.
    upload: Option<String>,
    offset: u64,
    more: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PathQuery {
    path: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AbortQuery {
    path: String,
    upload: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RenameQuery {
    path: String,
    to: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScanQuery {
    change: Option<u64>,
}

/// A dataset that can be written.
struct Writable {
    state: RoutesState,
    dataset: Dataset,
    sources: Sources,
    permit: Permit,
}

fn read_only(name: &str, why: &str) -> ApiError {
    refused(StatusCode::CONFLICT, "ReadOnly", format!("dataset \"{}\" cannot be written: {why}", printable(name)))
}

/// Whether a cutover has asked the dataset's writers to pause.
fn is_held(dataset: &Dataset) -> bool {
    dataset.status.as_ref().is_some_and(|status| status.write_hold.is_some())
}

/// Whether `source` is still one of the sources of the dataset.
fn has_source(dataset: &Dataset, source: &Endpoint) -> bool {
    route::mount_endpoints(dataset)
        .iter()
        .any(|current| current.uri == source.uri && current.server() == source.server())
}

/// The error for a change whose source was replaced, as by a cutover, before the change was confirmed.
fn switched() -> ApiError {
    let message = "the dataset got another source meanwhile, which may lack this change; repeat it".to_owned();
    refused(StatusCode::CONFLICT, "SourceSwitched", message)
}

/// Applies `change` to a dataset's status and returns the dataset. The result is stored only if `change` returns true.
async fn update(
    state: &RoutesState,
    (namespace, name): (&str, &str),
    change: fn(&mut DatasetStatus) -> bool,
) -> Result<Box<Dataset>, ApiError> {
    for _ in 0..MAX_ATTEMPTS {
        let Stored { object: dataset, revision } =
            state.objects.require::<Dataset>(namespace, name, Consistency::Linearizable).await?;
        let mut dataset = Box::new(dataset);
        let has_changed = dataset.status.as_mut().is_some_and(change);
        if !has_changed {
            return Ok(dataset);
        }
        let txn = Txn::replace(dataset.key(), revision, state.objects.encode(&*dataset)?);
        if let TxnOutcome::Committed { .. } = state.objects.txn(txn).await? {
            return Ok(dataset);
        }
    }
    Err(ApiError::try_again(format!("dataset \"{name}\" keeps changing")))
}

impl Writable {
    /// Reads a dataset for direct access to its sources. Fails if the name includes a version, or if the dataset or the
    /// grants do not allow writing.
    async fn open(state: &RoutesState, (namespace, name): &(String, String)) -> Result<Box<Self>, ApiError> {
        if name.contains('@') {
            return Err(read_only(name, "a version never changes; leave out the @ and what follows"));
        }
        let dataset = dataset(&state.objects, namespace, name).await?;
        let sources = Sources::of(&dataset).map_err(|why| read_only(name, &why))?;
        let permit = Permit::of(&state.objects, &dataset).await?;
        if let Some(why) = permit.write_refusal() {
            return Err(read_only(name, &why));
        }
        Ok(Box::new(Self { state: state.clone(), dataset, sources, permit }))
    }

    fn read_only(&self, why: &str) -> ApiError {
        read_only(&self.dataset.metadata.name, why)
    }

    /// Returns a handle to `path` in the source `endpoint`, through an agent that may write there. The cluster that
    /// scans the sources is preferred.
    async fn remote(&self, (endpoint, path): (&Endpoint, RelativePath)) -> Result<Box<Remote>, ApiError> {
        let objects = &self.state.objects;
        let meta = &self.dataset.metadata;
        if let Some(why) = fluvial_model::tenancy::detached::refusal(&self.dataset) {
            return Err(self.read_only(&why));
        }
        let cluster = self.dataset.status.as_ref().and_then(|status| status.source_cluster.clone());
        let mut cluster = cluster.ok_or_else(|| {
            ApiError::try_again(format!("no cluster has listed the sources of dataset \"{}\" yet", meta.name))
        })?;
        let scanning_cluster = objects.get::<Cluster>("", &cluster, Consistency::Stale).await?;
        // The cluster that scans the sources may be unable to write to them, for example because its cloud identity is
        // lent only for reading. Another cluster then stands in.
        let needs_identity = endpoint.identity.is_some();
        let confine = |cluster: &str| self.permit.confine(cluster, std::slice::from_ref(endpoint));
        let may_need_stand_in = needs_identity
            || confine(&cluster).is_err()
            || !scanning_cluster.is_some_and(|stored| writes::can_write(&stored.object));
        if may_need_stand_in {
            let mut candidates = crate::reads::clusters(objects, needs_identity).await?;
            // Consider only the clusters that the grants allow, with the scanning cluster first.
            candidates.retain(|candidate| confine(&candidate.metadata.name).is_ok());
            candidates.sort_by_key(|candidate| candidate.metadata.name != cluster);
            cluster = writes::stand_in(&self.dataset, &candidates)
                .map_or(cluster, |candidate| candidate.metadata.name.clone());
        }
        let key = DatasetKey { namespace: meta.namespace.clone(), name: meta.name.clone(), uid: meta.uid.clone() };
        let confined_endpoints = confine(&cluster)?;
        Remote::new(&self.state, &cluster, Some(key), &confined_endpoints[0], path).await
    }

    /// A handle for reading `path` in the source that has it.
    async fn readable(&self, path: &RelativePath) -> Result<Box<Remote>, ApiError> {
        let missing = || refused(StatusCode::NOT_FOUND, "NotFound", format!("no source has \"{path}\""));
        self.remote(self.sources.locate(path).ok_or_else(missing)?).await
    }

    /// A handle for writing or removing the path `text` in its source.
    async fn replaceable(&self, text: &str) -> Result<Box<Remote>, ApiError> {
        self.remote(self.sources.replaceable(&path(Some(text))?).map_err(|why| self.read_only(&why))?).await
    }

    /// Fails if the dataset is `ReadWriteOnce` and a mount already writes to it.
    async fn check_single_writer(&self) -> Result<(), ApiError> {
        if access(&self.dataset.spec.access_modes) != WriteAccess::Once {
            return Ok(());
        }
        let objects = &self.state.objects;
        let prefix = DatasetMount::INFO.namespace_prefix(&self.dataset.metadata.namespace);
        let writers = select(objects, &prefix, |mount: &DatasetMount| writes::is_writer(mount, &self.dataset)).await?;
        let Some(mount) = writers.first() else { return Ok(()) };
        let name = &mount.metadata.name;
        let cluster = &mount.spec.cluster;
        Err(self.read_only(&format!("it is ReadWriteOnce, and mount \"{name}\" on cluster \"{cluster}\" writes to it")))
    }

    /// The audit action for a change to the dataset's source: `delete` for a removal, and otherwise `update`.
    fn audited(&self, call: &Call) -> AuditAction {
        let verb = if *call == Call::Remove { "delete" } else { "update" };
        let meta = &self.dataset.metadata;
        let action = AuditAction::of_fleet(verb, "datasets/source", &meta.name);
        AuditAction { api_group: Dataset::INFO.group.to_owned(), namespace: meta.namespace.clone(), ..action }
    }

    /// Makes a change to the source. The response has the change's number, which the client can pass to [`scan`].
    async fn change(
        self: Box<Self>,
        origin: Origin,
        remote: Box<Remote>,
        call: Call,
        data: Bytes,
    ) -> Result<Json<Value>, ApiError> {
        if is_held(&self.dataset) {
            let message =
                format!("a cutover holds the writes to dataset \"{}\"; try again", self.dataset.metadata.name);
            return Err(ApiError::TooManyRequests { message });
        }
        self.check_single_writer().await?;
        // Run in a separate task, so that the change is counted and audited even if the caller disconnects.
        let task = fluvial_runtime::spawn(Box::pin(async move {
            let action = self.audited(&call);
            let (code, outcome) = match remote.call(call, data).await {
                Ok(_) => (200, Ok(())),
                // After a timeout the change may have been made, so it is audited and counted too.
                Err(unknown @ ApiError::Timeout { .. }) => (504, Err(unknown)),
                Err(error) => return Err(error),
            };
            // The audit buffer merges similar records, so that a large upload does not push all other records out of
            // the log.
            self.state.audit.put(origin.entry(&action, code, self.state.issuer.clock.now()));
            let change = self.count(&remote.endpoint).await?;
            outcome.map(|()| change)
        }));
        let stopped = |_| ApiError::Timeout { message: "the hub stopped; the change may have been made".to_owned() };
        Ok(Json(json!({ "change": task.await.map_err(stopped)?? })))
    }

    /// Counts a change in the dataset's status, so that a scan follows, and returns the change's number. Waits while a
    /// cutover has paused the writers, and fails if the dataset no longer has `source`.
    async fn count(&self, source: &Endpoint) -> Result<u64, ApiError> {
        let meta = &self.dataset.metadata;
        let deadline = Instant::now() + HOLD_TIMEOUT;
        let unconfirmed_error =
            |why: String| ApiError::Timeout { message: format!("the change was made, but is not confirmed: {why}") };
        while Instant::now() < deadline {
            let record = |status: &mut DatasetStatus| status.write_hold.is_none() && rescan::record_change(status);
            let outcome = update(&self.state, (&meta.namespace, &meta.name), record).await;
            let current_dataset = outcome.map_err(|error| unconfirmed_error(error.to_string()))?;
            if !has_source(&current_dataset, source) {
                return Err(switched());
            } else if !is_held(&current_dataset) {
                return Ok(current_dataset.status.map_or(0, |status| status.scan.source_changes));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(unconfirmed_error("a cutover has begun; repeat it afterwards".to_owned()))
    }
}

/// `GET source/tree`: a page of a directory, or one entry.
pub(crate) async fn list(
    State(state): State<RoutesState>,
    Path(names): Names,
    Query(query): Query<TreeQuery>,
) -> Result<Json<Listing>, ApiError> {
    let writable = Writable::open(&state, &names).await?;
    let path = path(Some(&query.path))?;
    // A directory above the mount points of the sources is in no source, so the hub lists it itself.
    let below = writable.sources.names_below(&path);
    if !below.is_empty() {
        let names = if query.stat { [path.name().unwrap_or_default().to_owned()].into() } else { below };
        let items = names.into_iter().map(|name| Listed { name, kind: Kind::Directory }).collect();
        return Ok(Json(Listing { items, next: None }));
    }
    let call = if query.stat { Call::Stat } else { Call::List { after: query.after } };
    let mut listing = writable.readable(&path).await?.call(call, Bytes::new()).await?;
    // Leave out the entries that belong to other people who share the same folder or bucket.
    listing.items.retain(|item| query.stat || path.join(&item.name).is_ok_and(|path| !writable.sources.hides(&path)));
    Ok(Json(listing))
}

/// `GET source/file`: a range of the file that was listed with `tag`. The response is shorter if the file ends within
/// the range.
pub(crate) async fn read(
    State(state): State<RoutesState>,
    Path(names): Names,
    Query(ReadQuery { path: text, tag, offset, length }): Query<ReadQuery>,
) -> Result<Vec<u8>, ApiError> {
    if length > MAX_READ_BYTES {
        return Err(ApiError::BadRequest(format!("length is {length}; it must be at most {MAX_READ_BYTES}")));
    }
    let remote = Writable::open(&state, &names).await?.readable(&path(Some(&text))?).await?;
    let end = offset.saturating_add(length);
    let chunks = (offset..end).step_by(CHUNK_BYTES).map(|offset| {
        let length = (end - offset).min(CHUNK_BYTES as u64) as u32;
        remote.ask(Call::Read { tag: tag.clone(), offset, length }, Bytes::new())
    });
    let chunks: Vec<Bytes> = futures::stream::iter(chunks).buffered(CHUNKS_IN_FLIGHT).try_collect().await?;
    Ok(chunks.concat())
}

/// `PUT source/file`: writes the body to a file in the source. A large file can be sent in several requests with one
/// `upload` id; only the last of them, without `more`, completes the change.
pub(crate) async fn put(
    State(state): State<RoutesState>,
    Path(names): Names,
    Query(PutQuery { path, size, mode, exclusive, upload, offset, more }): Query<PutQuery>,
    extensions: Extensions,
    body: Body,
) -> Result<Json<Value>, ApiError> {
    let is_whole_file = offset == 0 && !more;
    if !is_whole_file && upload.is_none() {
        return Err(ApiError::BadRequest("offset and more need upload=ID, with any unique text".to_owned()));
    }
    let parse_mode = |text: String| {
        let invalid =
            || ApiError::BadRequest(format!("mode is \"{}\"; it must be 0 to 777 in octal", printable(&text)));
        u32::from_str_radix(&text, 8).ok().filter(|mode| *mode <= 0o777).ok_or_else(invalid)
    };
    let size = if is_whole_file { size.or(body.size_hint().exact()) } else { size };
    let mode = mode.map(parse_mode).transpose()?;
    let mut upload = Upload::at(upload, offset, NewFile { size, mode, exclusive });
    let mut frames = body.into_data_stream();

    // Forward the body to an agent. The last chunk is held back, because sending it commits the file.
    let mut opened_remote = None;
    let outcome = Box::pin(async {
        let remote = opened_remote.insert(Writable::open(&state, &names).await?.replaceable(&path).await?);
        let last_chunk = remote.send_all_but_last(&mut upload, &mut frames).await?;
        let call = upload.next(&last_chunk, !more);
        if more {
            return remote.call(call, last_chunk).await.map(|_| Json(json!({})));
        }
        // Check the dataset again, because receiving the body may have taken hours.
        let writable = Writable::open(&state, &names).await?;
        let remote = writable.replaceable(&path).await?;
        writable.change(Origin::of(&extensions), remote, call, last_chunk).await
    })
    .await;
    if outcome.is_err() {
        // If this request began the upload, discard what it has sent.
        if let Some(remote) = opened_remote
            && offset == 0
        {
            remote.abort(upload).await;
        }
        // Drain the body. Otherwise a client that is still sending would see a broken connection instead of the error.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, async { while let Some(Ok(_)) = frames.next().await {} }).await;
    }
    outcome
}

/// `DELETE source/upload`: discards the pieces that were sent.
pub(crate) async fn abort(
    State(state): State<RoutesState>,
    Path(names): Names,
    Query(AbortQuery { path, upload }): Query<AbortQuery>,
) -> Result<Json<Value>, ApiError> {
    let remote = Writable::open(&state, &names).await?.replaceable(&path).await?;
    remote.call(Call::Abort { upload }, Bytes::new()).await.map(|_| Json(json!({})))
}

/// `DELETE source/file`: removes a file, a link or an empty directory.
pub(crate) async fn remove(
    State(state): State<RoutesState>,
    Path(names): Names,
    Query(query): Query<PathQuery>,
    extensions: Extensions,
) -> Result<Json<Value>, ApiError> {
    let writable = Writable::open(&state, &names).await?;
    let remote = writable.replaceable(&query.path).await?;
    writable.change(Origin::of(&extensions), remote, Call::Remove, Bytes::new()).await
}

/// `PUT source/tree`: creates a directory and its parents.
pub(crate) async fn make_directory(
    State(state): State<RoutesState>,
    Path(names): Names,
    Query(query): Query<PathQuery>,
    extensions: Extensions,
) -> Result<Json<Value>, ApiError> {
    let writable = Writable::open(&state, &names).await?;
    let path = path(Some(&query.path))?;
    // A directory above the mount point of a source always exists, so nothing changes.
    if !writable.sources.names_below(&path).is_empty() {
        return Ok(Json(json!({ "change": 0 })));
    }
    let remote = writable.remote(writable.sources.writable(&path).map_err(|why| writable.read_only(&why))?).await?;
    writable.change(Origin::of(&extensions), remote, Call::MakeDirectory, Bytes::new()).await
}

/// `POST source/rename`: moves a file to `to`, replacing any file there and creating missing directories.
pub(crate) async fn rename(
    State(state): State<RoutesState>,
    Path(names): Names,
    Query(query): Query<RenameQuery>,
    extensions: Extensions,
) -> Result<Json<Value>, ApiError> {
    let writable = Writable::open(&state, &names).await?;
    let remote = writable.replaceable(&query.path).await?;
    let (source, to) = writable.sources.replaceable(&path(Some(&query.to))?).map_err(|why| writable.read_only(&why))?;
    if !source.is_same(&remote.endpoint) {
        let message = format!("{:?} and {:?} are in different sources; copy and delete it", query.path, query.to);
        return Err(refused(StatusCode::CONFLICT, "CrossDevice", message));
    }
    writable.change(Origin::of(&extensions), remote, Call::Rename { to: to.as_str().to_owned() }, Bytes::new()).await
}

/// `POST source/scan`: requests an immediate scan, and waits up to [`SCAN_TIMEOUT`] for a version that includes the
/// change with the number `change`. The default is the latest change.
pub(crate) async fn scan(
    State(state): State<RoutesState>,
    Path((namespace, name)): Names,
    Query(ScanQuery { mut change }): Query<ScanQuery>,
) -> Result<Json<Value>, ApiError> {
    let deadline = Instant::now() + SCAN_TIMEOUT;
    loop {
        let status = dataset(&state.objects, &namespace, &name).await?.status.map(Box::new).unwrap_or_default();
        // Fix the default in the first round, so that later changes do not prolong the wait. A number that was never
        // issued stands for the latest change.
        let latest_change = status.scan.source_changes;
        let requested_change = *change.get_or_insert(latest_change);
        let awaited_change = requested_change.min(latest_change);
        let is_scanned = status.scan.listed_changes >= awaited_change;
        if is_scanned || Instant::now() >= deadline {
            if !is_scanned && let Some(why) = rescan::failure(&status) {
                let message = format!("the files are written, but dataset \"{name}\" cannot be scanned: {why}");
                return Err(ApiError::NotNow { message });
            }
            return Ok(Json(json!({ "done": is_scanned, "change": awaited_change, "version": status.version })));
        }
        if !status.scan.is_running() {
            update(&state, (&namespace, &name), rescan::expedite).await?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
