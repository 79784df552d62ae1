//! Lists and removes everything below a prefix.

use std::sync::atomic::{AtomicBool, Ordering};

use fluvial_base::manifest::{Entry, File, RelativePath};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;

use super::Objects;
use super::names::padded;
use super::service::{CONCURRENCY, Object, Page, deepest_first};
use crate::TransferError;
use crate::backend::Reader as _;
use crate::backend::key_ranges::{self, KeyRange, QUEUED_PAGES, forward};
use crate::backend::types::{DEFAULT_MODE, Detail, Found, Tag, if_present, is_probe, listed_file};

/// The page size for finding out whether there is any object.
const SHORT_PAGE: usize = 16;

impl Objects {
    pub(super) async fn page(&self, range: KeyRange, most: usize) -> Result<Page, TransferError> {
        let page = self.service.list(&range, most).await?;
        if let Some(outside) = page.objects.iter().find(|object| !object.key.starts_with(&range.prefix)) {
            return Err(self.client.bad_entry(&outside.key, "the server listed a key outside the prefix"));
        }
        if !range.token.is_empty() && page.next == range.token {
            return Err(self.client.server_error("list", "", 200, "with the same page again"));
        }
        Ok(page)
    }

    /// The page at `cursor`, which is moved on. It begins as an empty token, and is `None` after the last page.
    async fn next_page(&self, cursor: &mut Option<String>, most: usize) -> Result<Option<Vec<Object>>, TransferError> {
        let Some(token) = cursor.take() else { return Ok(None) };
        let page = self.page(KeyRange { token, ..KeyRange::all(&self.client.prefix) }, most).await?;
        *cursor = Some(page.next).filter(|next| !next.is_empty());
        Ok(Some(page.objects))
    }

    /// Whether nothing is there but probes.
    pub(super) async fn is_empty(&self) -> Result<bool, TransferError> {
        let mut cursor = Some(String::new());
        while let Some(page) = self.next_page(&mut cursor, SHORT_PAGE).await? {
            if page.iter().any(|object| !is_probe(&object.key)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Succeeds if the tree exists although it has no objects.
    pub(super) async fn require_top(&self, op: &'static str) -> Result<(), TransferError> {
        if self.client.prefix.is_empty() || self.service.has_top_directory().await? {
            return Ok(());
        }
        Err(TransferError::NotFound { op, backend: self.client.name.clone(), path: String::new() })
    }

    pub(super) async fn list_tree(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        let (pages, receiver) = mpsc::channel(QUEUED_PAGES);
        let list = async move {
            if self.dialect.lists_from_key {
                key_ranges::list(&self.client.prefix, |range| self.page(range, self.dialect.page), &pages).await
            } else {
                self.list_by_directories(&pages).await
            }
        };
        let any = AtomicBool::new(false);
        let entry_of = |object: Object| {
            any.fetch_or(!is_probe(&object.key), Ordering::Relaxed);
            self.listed(object, detail)
        };
        futures::try_join!(list, forward(receiver, entry_of, &found))?;
        if any.into_inner() { Ok(()) } else { self.require_top("list").await }
    }

    /// The entry for a listed object; `None` for the root, and for an object that is skipped or has vanished.
    async fn listed(&self, object: Object, detail: Detail) -> Result<Option<Found>, TransferError> {
        let below = self.client.below(&object.key);
        let name = below.trim_end_matches('/');
        if name.is_empty() || is_probe(below) || self.selector.skips_key(below) {
            return Ok(None);
        }
        let path = RelativePath::parse(name).map_err(|error| error.to_string());
        let path = match padded(&object.key).map_or(path, |why| Err(why.to_owned())) {
            Ok(path) => path,
            Err(why) => {
                self.skipped.record(below, why);
                return Ok(None);
            }
        };
        if object.is_directory || below.ends_with('/') {
            // On OSS, all markers have the ETag of no bytes.
            let tag = Tag(format!("{}@{}", object.version, object.modified_ns));
            return Ok(Some(Found { path, entry: Entry::DIRECTORY, tag }));
        }
        if object.is_archived {
            self.skipped.record_archived(&path);
        }
        if self.has_listed_metadata {
            return Ok(Some(Found { path, entry: listed_file(object.size, object.modified_ns), tag: object.tag() }));
        }
        if detail == Detail::Full {
            match self.stat(&path).await {
                // The target of an archived link cannot be read.
                Err(TransferError::Refused { .. }) if object.is_archived => {}
                found => return if_present(found),
            }
        }
        let file = File { size: object.size, mtime_ns: object.modified_ns, mode: DEFAULT_MODE, digest: None };
        Ok(Some(Found { path, entry: Entry::File(file), tag: object.tag() }))
    }

    pub(super) async fn remove_tree(&self) -> Result<(), TransferError> {
        let (mut cursor, mut directories) = (Some(String::new()), Vec::new());
        let delete = |key: String| async move { self.service.delete(&key).await };
        while let Some(page) = self.next_page(&mut cursor, self.dialect.page).await? {
            let mut files = Vec::new();
            for Object { key, is_directory, .. } in page {
                if is_directory || key.ends_with('/') { directories.push(key) } else { files.push(key) }
            }
            stream::iter(files).map(delete).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
        }
        deepest_first(directories, delete).await?;
        self.service.remove_unlisted_directories().await
    }
}
