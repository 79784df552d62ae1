//! Carries out the hub's [calls](fluvial_model::datasets::writes::Call) on a dataset's source or on a Storage, without
//! a mount.
//!
//! Invariants: a file appears whole or not at all; no symbolic link is followed; the hub has checked the caller's
//! rights.
//!
//! Deliberately absent: uploads that survive a restart of the agent. Their writers must start again.

mod folder;
mod store;
mod target;
mod uploads;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_model::datasets::writes::{CHUNK_BYTES, Call, Listed, Listing, Request};
use fluvial_proto::v1::SourceCall;
use quick_cache::sync::Cache;
use serde_json::json;
use tokio::sync::Semaphore;

use self::folder::Folder;
use self::store::{BUFFERED_MIB, Store};
use self::target::{Target, check_links};
use self::uploads::Uploads;
use crate::reconciler::report::{into_problem, problem};
use crate::reconciler::work::Requests;
use crate::state::ledger::Secrets;
use crate::state::locate;

/// How many stores stay open, with their connections.
const OPEN_STORES: usize = 64;
/// How many directory listings are kept while clients fetch them page by page.
const OPEN_LISTINGS: usize = 8;
/// The timeout of one call. It is shorter than the hub's timeout, so that a slow store is reported as the cause.
const CALL_TIMEOUT: Duration = Duration::from_secs(28);

pub(crate) struct Writes {
    requests: Arc<Requests>,
    /// The open stores, by the hash of endpoint and secrets.
    stores: Cache<blake3::Hash, Arc<Store>>,
    buffers: Arc<Semaphore>,
    listings: Cache<String, Arc<Vec<Listed>>>,
    uploads: Uploads,
}

impl Writes {
    pub(crate) fn new(requests: Arc<Requests>) -> Self {
        Self {
            requests,
            stores: Cache::new(OPEN_STORES),
            buffers: Arc::new(Semaphore::new(BUFFERED_MIB)),
            listings: Cache::new(OPEN_LISTINGS),
            uploads: Uploads::default(),
        }
    }

    /// Performs one call of the hub on a source or Storage, within `CALL_TIMEOUT`.
    pub(crate) async fn answer(&self, call: SourceCall) -> Result<Bytes, Problem> {
        let late = |_| Err(problem(Reason::Timeout, format!("the storage did not answer within {CALL_TIMEOUT:?}")));
        tokio::time::timeout(CALL_TIMEOUT, Box::pin(self.carry_out(call))).await.unwrap_or_else(late)
    }

    /// Performs one call of the hub on a source or Storage. Returns the data of a read, and otherwise a listing as
    /// JSON, which is empty for a call that changes something.
    async fn carry_out(&self, SourceCall { request, secrets, data }: SourceCall) -> Result<Bytes, Problem> {
        let request: Request = serde_json::from_slice(&request)
            .map_err(|error| problem(Reason::Unsupported, format!("the call cannot be read: {error}")))?;
        let path = locate::path(&request.path).map_err(into_problem)?;
        // The target is opened only by the calls that await it. The later chunks of an upload do not need it.
        let target = Box::pin(self.open(&request, Secrets(secrets.into_iter().collect())));
        // An upload's key includes its dataset, endpoint and path, so its id alone gives no access to an upload
        // elsewhere.
        let key = |upload: &str| json!([request.dataset, request.endpoint, request.path, upload]).to_string();
        let mut listing = Listing::default();
        match &request.call {
            Call::Stat => {
                let name = path.name().unwrap_or_default().to_owned();
                listing.items.push(Listed { name, kind: target.await?.stat(path).await? });
            }
            Call::List { after } => listing = self.page(target.await?, key(""), path, after).await?,
            Call::Read { tag, offset, length } => {
                return target.await?.read(path, tag.clone(), *offset, (*length).min(CHUNK_BYTES as u32)).await;
            }
            Call::Write { upload, offset, begin, commit } => {
                if let Some(new_file) = begin {
                    self.uploads.begin(key(upload), target.await?, path, *new_file).await?;
                }
                self.uploads.write(&key(upload), *offset, data, *commit).await?;
            }
            Call::Abort { upload } => self.uploads.abort(&key(upload)),
            Call::MakeDirectory => target.await?.make_directory(path).await?,
            Call::Remove => target.await?.remove(path).await?,
            Call::Rename { to } => {
                let target = target.await?;
                let to = locate::path(to).map_err(into_problem)?;
                check_links(target.as_ref(), &path, &to).await?;
                target.rename(path, to).await?;
            }
        }
        Ok(json!(listing).to_string().into())
    }

    /// Checks that the request may use its endpoint, and opens that as a folder or an object store.
    async fn open(&self, request: &Request, mut secrets: Secrets) -> Result<Arc<dyn Target>, Problem> {
        let Request { dataset, endpoint, .. } = request;
        self.requests
            .admit_target(dataset.clone().unwrap_or_default(), endpoint, &mut secrets)
            .await
            .map_err(into_problem)?;
        if endpoint.uri.is_folder() {
            // Create a missing folder only for a Storage. A dataset's source that is missing may be a volume that is
            // not mounted.
            return Ok(Arc::new(
                Folder::open(Path::new(endpoint.uri.path()), dataset.is_none(), endpoint.folder_access.clone()).await?,
            ));
        }
        let location = locate::location_for(request.call.access(), endpoint, &secrets, self.requests.transfer())
            .map_err(into_problem)?;
        let key = blake3::hash(json!([endpoint, secrets]).to_string().as_bytes());
        let store = self.stores.get_or_insert_with(&key, || {
            Store::open(&endpoint.uri, &location, self.buffers.clone()).map(Arc::new).map_err(into_problem)
        })?;
        Ok(store)
    }

    /// Returns one page of a directory's listing: as many entries after the name `after` as fit into a reply.
    ///
    /// The first page lists the directory. The listing is then kept under `key` until its last page has been returned.
    async fn page(
        &self,
        target: Arc<dyn Target>,
        key: String,
        path: RelativePath,
        after: &str,
    ) -> Result<Listing, Problem> {
        let entries = match self.listings.remove(&key) {
            Some((_, entries)) if !after.is_empty() => entries,
            _ => {
                let mut entries = target.list(path).await?;
                entries.sort_unstable_by(|a, b| a.name.cmp(&b.name));
                Arc::new(entries)
            }
        };
        let remaining_entries = &entries[entries.partition_point(|entry| entry.name.as_str() <= after)..];
        let mut reply_bytes = 0;
        let fits = |entry: &&Listed| {
            reply_bytes += json!(entry).to_string().len();
            reply_bytes < CHUNK_BYTES
        };
        let items: Vec<_> = remaining_entries.iter().take_while(fits).cloned().collect();
        let next_after =
            if items.len() < remaining_entries.len() { items.last().map(|last| last.name.clone()) } else { None };
        if next_after.is_some() {
            self.listings.insert(key, entries);
        }
        Ok(Listing { items, next: next_after })
    }
}
