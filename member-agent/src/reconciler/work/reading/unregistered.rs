//! Probes, lists and compares locations that belong to no dataset or Storage.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::cache::DatasetKey;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::answers::locations::{Comparison, ListPage, ListRequest};
use fluvial_kinds::sources::loans;
use fluvial_model::locations::probed::{Checks, Probed};
use fluvial_model::protocol::desired::Endpoint;
use fluvial_stores::access::location::{Access, Location, SourceMount};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::inspect::entries::Entries;
use fluvial_transfer::inspect::{contents, ends};
use fluvial_transfer::records::listing::Listed;
use quick_cache::sync::Cache;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::reconciler::report::{WorkError, into_problem};
use crate::reconciler::work::tasks::Requests;
use crate::state::ledger::Secrets;
use crate::state::{blocks, locate};

/// The timeout of a probe. It outlasts a backend's retries of a refused connection, so that the user sees the backend's
/// error instead of a timeout.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);
/// A page ends once its entries have this many bytes.
const PAGE_BYTES: usize = 768 << 10;
/// How many listings are cached until their next page is requested, and for how long. If a listing is gone by then, the
/// location is listed again.
const KEPT_LISTINGS: usize = 16;
const LISTING_LIFETIME: Duration = Duration::from_mins(5);
/// Maximum concurrent comparisons; each holds up to 64 MiB.
const COMPARISONS: usize = 2;

pub(crate) struct Locations {
    requests: Arc<Requests>,
    /// The unfinished listings, keyed by the hash of the whole request for their next page. The hash includes the
    /// secrets, so a page's token gives no access by itself.
    listings: Arc<Cache<blake3::Hash, Arc<Entries>>>,
    comparisons: Semaphore,
}

impl Locations {
    pub(crate) fn new(requests: Arc<Requests>) -> Self {
        Self { requests, listings: Arc::new(Cache::new(KEPT_LISTINGS)), comparisons: Semaphore::new(COMPARISONS) }
    }

    /// Probes an endpoint within a timeout: as a target if `checks` are given, and otherwise as a source. A failure is
    /// returned in the result's `problem`.
    pub(crate) async fn probe(&self, end: Endpoint, checks: Option<Checks>, secrets: Secrets) -> Probed {
        let mut probed = Probed::default();
        let ended =
            tokio::time::timeout(PROBE_TIMEOUT, Box::pin(self.examine(&end, checks, secrets, &mut probed))).await;
        let problem = match ended {
            Ok(result) => result.err().map(|error| into_problem(error).message),
            Err(_) => Some(format!("it did not answer within {PROBE_TIMEOUT:?}")),
        };
        Probed { problem, ..probed }
    }

    /// Returns only the options that the cloud's configuration adds to a source or target, without probing it.
    pub(crate) async fn settings(&self, end: Endpoint, is_target: bool, secrets: Secrets) -> Probed {
        let settings = async { Ok::<_, WorkError>(self.admitted(&end, is_target, secrets).await?.settings().await?) };
        match settings.await {
            Ok(settings) => Probed { settings, ..Probed::default() },
            Err(error) => Probed { problem: Some(into_problem(error).message), ..Probed::default() },
        }
    }

    /// Checks that this agent may use an endpoint as a source or as a target, and resolves it to a location.
    async fn admitted(&self, end: &Endpoint, is_target: bool, mut secrets: Secrets) -> Result<Location, WorkError> {
        if !is_target {
            return self.readable(end, secrets).await;
        }
        self.requests.admit_target(DatasetKey::default(), end, &mut secrets).await?;
        Ok(locate::location(end, &secrets, self.requests.transfer())?)
    }

    /// Probes a source, or a target if there are `checks`. It fills in `probed` step by step, so that the findings
    /// survive a later failure or timeout.
    async fn examine(
        &self,
        endpoint: &Endpoint,
        checks: Option<Checks>,
        secrets: Secrets,
        probed: &mut Probed,
    ) -> Result<(), WorkError> {
        let mut location = self.admitted(endpoint, checks.is_some(), secrets).await?;
        probed.settings = location.settings().await?;
        location.options.extend(probed.settings.clone());
        let Some(checks) = checks else {
            let findings = ends::source(&location, &*self.open(location.clone())?.backend).await?;
            probed.is_file = findings.is_file;
            probed.has_versions_directory = findings.has_versions_directory;
            return Ok(());
        };
        if checks.creates && endpoint.uri.is_object_store() {
            Box::pin(fluvial_stores::open::create_bucket(&location)).await?;
        }
        let findings = ends::target(&location).await;
        probed.lacks_bucket = matches!(findings, Err(TransferError::NoSuchBucket { .. }));
        let findings = findings?;
        probed.is_file = findings.is_file;
        probed.may_be_file = findings.may_be_file;
        probed.may_use_parent = findings.may_use_parent;
        if !checks.writes || endpoint.uri.is_folder() {
            return Ok(());
        }
        // Write and delete a test file. A refused deletion is an error only if the caller needs to delete.
        let write_result = fluvial_stores::open::probe(&location, Access::Write).await;
        probed.cannot_delete = matches!(
            write_result,
            Err(TransferError::Denied { op: "remove", .. }
                | TransferError::Refused { op: "remove", .. }
                | TransferError::Server { op: "remove", status: 400..=499, .. })
        );
        if probed.cannot_delete && !checks.deletes { Ok(()) } else { Ok(write_result?) }
    }

    /// Checks that this agent may read an endpoint, and resolves it to a location.
    pub(super) async fn readable(&self, source: &Endpoint, mut secrets: Secrets) -> Result<Location, WorkError> {
        self.requests.admit_sources(&DatasetKey::default(), std::slice::from_ref(source), &mut secrets).await?;
        Ok(locate::location_for(loans::Access::Read, source, &secrets, self.requests.transfer())?)
    }

    /// Opens a location for a listing or a comparison. Its listings include symbolic links that lead out of the tree.
    pub(super) fn open(&self, mut location: Location) -> Result<OpenMount, WorkError> {
        location.selection.needs_readable = true;
        location.selection.keeps_links = true;
        self.requests.core.open_files(&DatasetKey::default(), &SourceMount { path: RelativePath::root(), location })
    }

    /// Returns one page of a listing. The token for the next page consists of a random part, so that no two callers
    /// share a listing, and the last path of this page.
    pub(crate) async fn list(
        &self,
        mut source: Endpoint,
        ListRequest { recursive, after: token, .. }: ListRequest,
        secrets: Secrets,
    ) -> Result<ListPage, WorkError> {
        // Keep the listing of a directory tree from descending below its first level.
        if !recursive && (source.uri.is_folder() || source.uri.scheme() == "sftp") {
            source.filter.exclude.push("/*/*".to_owned());
        }
        let cache_key =
            |token: &Option<String>| blake3::hash(json!([source, secrets, recursive, token]).to_string().as_bytes());
        let invalid_token = || WorkError::permanent(Reason::Invalid, "list.after must be the `next` of a page");
        let last_path = |token: &String| RelativePath::parse(token.split_once('/')?.1).ok();
        let mut previous_path = token.as_ref().map(|token| last_path(token).ok_or_else(invalid_token)).transpose()?;
        // Continue the cached listing for this token, or else list the location again.
        let entries = match self.listings.remove(&cache_key(&token)) {
            Some((_, entries)) => entries,
            None => {
                let mount = self.open(self.readable(&source, secrets.clone()).await?)?;
                Arc::new(Entries::of(&mount, recursive, &self.requests.core.blocks).await?)
            }
        };
        // Fill the page. The last page has no token, and names the skipped files.
        let mut page = ListPage::default();
        let mut page_bytes = 0;
        while page_bytes < PAGE_BYTES {
            let rows = entries.page(previous_path.clone()).await?;
            if rows.is_empty() {
                return Ok(ListPage { skipped: entries.skipped.clone(), ..page });
            }
            for row in rows {
                let item = item(&row, entries.has_modes);
                page_bytes += item.to_string().len();
                page.items.push(item);
                previous_path = Some(row.path);
                if page_bytes >= PAGE_BYTES {
                    break;
                }
            }
        }
        page.next = previous_path.map(|path| format!("{:016x}/{path}", rand::random::<u64>()));
        self.keep(cache_key(&page.next), entries);
        Ok(page)
    }

    /// Caches an unfinished listing for the request of its next page, and removes it after its lifetime.
    fn keep(&self, key: blake3::Hash, entries: Arc<Entries>) {
        self.listings.insert(key, entries);
        let listings = self.listings.clone();
        fluvial_runtime::spawn(async move {
            tokio::time::sleep(LISTING_LIFETIME).await;
            listings.remove(&key);
        });
    }

    /// Compares the contents of two locations, and uploads the report of their differences to the hub.
    pub(crate) async fn compare(
        &self,
        source: Endpoint,
        target: Endpoint,
        secrets: Secrets,
    ) -> Result<Comparison, WorkError> {
        let core = &self.requests.core;
        let source_location = self.readable(&source, secrets.clone()).await?;
        let target_location = self.readable(&target, secrets).await?;
        let source = self.open(source_location.clone())?;
        let target = self.open(target_location.clone())?;
        let are_files = ends::is_file(&source_location, &*source.backend).await?
            && ends::is_file(&target_location, &*target.backend).await?;
        let _permit = self.comparisons.acquire().await.map_err(|_| WorkError::Cancelled)?;
        let (equal, report) = Box::pin(contents::compare(&source, &target, are_files, &core.blocks)).await?;
        blocks::push_report(&core.link, &core.blocks, &report).await?;
        Ok(Comparison { equal, report, report_path: None })
    }
}

/// Formats a listing entry as the API's JSON. Its mode is null unless the source records modes (`has_modes`).
fn item(Listed { path, entry, .. }: &Listed, has_modes: bool) -> Value {
    let mode = |mode: u32| has_modes.then(|| format!("{mode:04o}"));
    let mut item = match entry {
        Entry::File(file) => {
            let mtime = jiff::Timestamp::from_nanosecond(file.mtime_ns.into()).ok();
            json!({ "type": "file", "size": file.size, "mtime": mtime, "mode": mode(file.mode) })
        }
        Entry::Directory { mode: bits } => json!({ "type": "directory", "mode": mode(*bits) }),
        Entry::Symlink { target } => json!({ "type": "symlink", "target": target }),
    };
    item["name"] = json!(path.name());
    item["path"] = json!(path.as_str());
    item
}
