//! Lists and removes everything below a prefix.

use fluvial_base::manifest::{Entry, File, RelativePath};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;

use super::names::padded;
use super::service::{CONCURRENCY, Object, deepest_first};
use super::{DEFAULT_MODE, Objects};
use crate::TransferError;
use crate::backend::StorageBackend as _;
use crate::backend::types::{Detail, Found, Tag, if_present, is_probe};

/// The page size for finding out whether there is any object.
const SHORT_PAGE: usize = 16;

impl Objects {
    /// The page at `cursor`, which is moved on. It begins as an empty token, and is `None` after the last page.
    async fn page(&self, cursor: &mut Option<String>, most: usize) -> Result<Option<Vec<Object>>, TransferError> {
        let Some(token) = cursor.take() else { return Ok(None) };
        let page = self.service.list(&token, most).await?;
        if let Some(outside) = page.objects.iter().find(|object| !object.key.starts_with(&self.client.prefix)) {
            return Err(self.client.bad_entry(&outside.key, "the server listed a key outside the prefix"));
        }
        if !token.is_empty() && page.next == token {
            return Err(self.client.server_error("list", "", 200, "with the same page again"));
        }
        *cursor = Some(page.next).filter(|next| !next.is_empty());
        Ok(Some(page.objects))
    }

    /// Whether nothing is there but probes.
    pub(super) async fn is_empty(&self) -> Result<bool, TransferError> {
        let mut cursor = Some(String::new());
        while let Some(page) = self.page(&mut cursor, SHORT_PAGE).await? {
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
        let (mut cursor, mut any) = (Some(String::new()), false);
        while let Some(page) = self.page(&mut cursor, self.dialect.page).await? {
            any |= page.iter().any(|object| !is_probe(&object.key));
            let mut entries =
                stream::iter(page).map(|object| self.listed(object, detail)).buffer_unordered(CONCURRENCY);
            while let Some(entry) = entries.try_next().await? {
                if let Some(entry) = entry
                    && found.send(entry).await.is_err()
                {
                    return Ok(());
                }
            }
        }
        if any { Ok(()) } else { self.require_top("list").await }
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
        while let Some(page) = self.page(&mut cursor, self.dialect.page).await? {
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
