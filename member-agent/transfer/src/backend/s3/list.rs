//! Listing a prefix, or the one object that a source names.
//!
//! Keys may come in any order. A bucket is shared with other writers: a key that is not a valid path is skipped and
//! reported, an object that vanishes is left out, and one that is replaced is listed as it is now.

use std::sync::atomic::{AtomicBool, Ordering};

use fluvial_base::manifest::{DIRECTORY_MODE, Entry, File, RelativePath};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;
use rusty_s3::actions::list_objects_v2::ListObjectsContent;
use tokio::sync::mpsc;

use super::{S3Backend, tag};
use crate::TransferError;
use crate::backend::Reader as _;
use crate::backend::key_ranges::{self, Keyed, Page, QUEUED_PAGES, forward};
use crate::backend::types::{DEFAULT_MODE, Detail, Found, Tag, if_present, is_probe, listed_file};

/// Prefixes that are listed together. Most are the keys of single objects.
const CONCURRENT_PREFIXES: usize = 16;

impl Keyed for ListObjectsContent {
    fn key(&self) -> &str {
        &self.key
    }
}

impl S3Backend {
    /// As a source: if nothing is below the prefix and an object has its name, the tree is that one file.
    pub(crate) fn or_single_object(self) -> Self {
        Self { single: Some(AtomicBool::new(false)), ..self }
    }

    /// The name of the only file, if the location is an object.
    pub(super) async fn single_object(&self) -> Result<Option<RelativePath>, TransferError> {
        let key = self.prefix.trim_end_matches('/');
        let name = key.rsplit('/').next().and_then(|name| RelativePath::parse(name).ok());
        let (Some(single), Some(name)) = (&self.single, name) else { return Ok(None) };
        if !single.load(Ordering::Relaxed) {
            if !self.client.is_empty(&self.prefix).await? {
                return Ok(None);
            }
            match self.client.head(key, name.as_str()).await {
                Ok(_) => single.store(true, Ordering::Relaxed),
                // A policy for the prefix does not cover the key beside it.
                Err(TransferError::NotFound { .. } | TransferError::Denied { .. }) => return Ok(None),
                Err(error) => return Err(error),
            }
        }
        Ok(Some(name))
    }

    pub(super) async fn key_to_read(&self, path: &RelativePath) -> Result<String, TransferError> {
        let own = self.prefix.trim_end_matches('/');
        let is_own_name = own.rsplit('/').next() == Some(path.as_str());
        Ok(if is_own_name && self.single_object().await?.is_some() { own.to_owned() } else { self.key(path) })
    }

    /// Lists the keys that begin with one of `prefixes`. Returns whether there are any.
    async fn list_keys(
        &self,
        prefixes: &[&str],
        detail: Detail,
        found: &mpsc::Sender<Found>,
    ) -> Result<bool, TransferError> {
        let page = |range| async move {
            let page = self.client.list_page(&range, None).await?;
            Ok(Page { objects: page.contents, next: page.next_continuation_token.unwrap_or_default() })
        };
        let prefixes: Vec<_> = prefixes.iter().map(|below| format!("{}{below}", self.prefix)).collect();
        let (pages, receiver) = mpsc::channel(QUEUED_PAGES);
        let list = async move {
            let listings: Vec<_> = prefixes.iter().map(|prefix| key_ranges::list(prefix, page, &pages)).collect();
            stream::iter(listings).buffer_unordered(CONCURRENT_PREFIXES).try_collect::<()>().await
        };
        let forward = forward(receiver, |object| self.entry_of(object, detail), found);
        Ok(futures::try_join!(list, forward)?.1)
    }

    pub(super) async fn list_some(&self, prefixes: &[&str], found: mpsc::Sender<Found>) -> Result<bool, TransferError> {
        if self.selector.has_include() {
            return Ok(false);
        }
        let list = |found| async move { self.list_keys(prefixes, Detail::Tags, &found).await.map(drop) };
        self.selector.select(found, list).await.map(|()| true)
    }

    pub(super) async fn list_tree(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        let any = self.list_keys(&[""], detail, &found).await?;
        if !any && !self.prefix.is_empty() {
            let missing = || TransferError::NotFound { op: "list", backend: self.name.clone(), path: String::new() };
            let name = self.single_object().await?.ok_or_else(missing)?;
            // A receiver that is gone wants nothing more.
            let _ = found.send(self.stat(&name).await?).await;
        }
        Ok(())
    }

    async fn entry_of(&self, object: ListObjectsContent, detail: Detail) -> Result<Option<Found>, TransferError> {
        let Some(below) = object.key.strip_prefix(&self.prefix) else {
            return Err(self.bad_entry(&object.key, "the server listed a key outside the prefix"));
        };
        if below.is_empty() || is_probe(below) || self.selector.skips_key(below) {
            return Ok(None);
        }
        let (directory, size) = (below.strip_suffix('/'), object.size.unwrap_or(0));
        let path = match RelativePath::parse(directory.unwrap_or(below)) {
            Ok(path) => path,
            Err(error) => {
                self.skipped.record(below, error);
                return Ok(None);
            }
        };
        let modified = object.last_modified.and_then(|time| time.parse::<Timestamp>().ok());
        let mtime_ns = modified.and_then(|time| i64::try_from(time.as_nanosecond()).ok()).unwrap_or(0);
        let etag = object.etag.unwrap_or_default();
        if directory.is_some() {
            if size > 0 {
                self.skipped.record(below, "its key ends in `/` but it holds data");
            }
            let mode = if detail == Detail::Full { self.directory_mode(&path).await? } else { None };
            let entry = Entry::Directory { mode: mode.unwrap_or(DIRECTORY_MODE) };
            // All markers have the ETag of no bytes.
            return Ok(Some(Found { path, entry, tag: Tag(format!("{}@{mtime_ns}", etag.trim_matches('"'))) }));
        }
        let is_cold = matches!(object.storage_class.as_deref(), Some("GLACIER" | "DEEP_ARCHIVE"));
        let is_archived = is_cold && !Box::pin(self.is_restored(&path)).await?;
        if is_archived {
            self.skipped.record_archived(&path);
        }
        // Some servers list no ETags: their objects are inspected one by one.
        if (detail == Detail::Full && !self.has_listed_metadata) || etag.is_empty() {
            match self.stat(&path).await {
                // The target of an archived link cannot be read.
                Err(TransferError::Refused { .. }) if is_archived => {}
                found => return if_present(found),
            }
        }
        let file = File { size, mtime_ns, mode: DEFAULT_MODE, digest: None };
        let entry = if self.has_listed_metadata { listed_file(size, mtime_ns) } else { Entry::File(file) };
        Ok(Some(Found { path, entry, tag: tag(&etag, size) }))
    }

    /// Whether an object of an archive class has a readable copy for now.
    async fn is_restored(&self, path: &RelativePath) -> Result<bool, TransferError> {
        match self.client.head(&self.key(path), path.as_str()).await {
            Ok(head) => {
                Ok(head.header("x-amz-restore").is_some_and(|state| state.contains("ongoing-request=\"false\"")))
            }
            Err(TransferError::NotFound { .. } | TransferError::Denied { .. } | TransferError::Refused { .. }) => {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}
