//! S3 operations for writable mounts: single-directory listings, and copies within the prefix.

use fluvial_base::manifest::{Entry, File, RelativePath};
use futures::{StreamExt, TryStreamExt, stream};

use super::copy::replaced_metadata;
use super::{DEFAULT_MODE, LINK_LIMIT, S3Backend, tag};
use crate::TransferError;
use crate::backend::Reader;
use crate::backend::key_ranges::KeyRange;
use crate::backend::types::{Found, Tag};

pub use super::copy::MAX_SERVER_SIDE_COPY_BYTES;

impl S3Backend {
    /// Lists one directory with types, sizes and version tokens. Mode and mtime are omitted for objects too large to be
    /// symlinks.
    ///
    /// # Errors
    /// [`TransferError::NotFound`] if the directory does not exist.
    pub async fn children(&self, directory: &RelativePath) -> Result<Vec<Found>, TransferError> {
        let prefix = self.below(directory);
        let (mut found, mut looks) = (Vec::new(), Vec::new());
        let (mut range, mut any) = (KeyRange::all(&prefix), directory.is_root());
        loop {
            let page = self.client.list_page(&range, Some("/")).await?;
            let path = |key: &str| {
                let name = key.strip_prefix(&prefix).unwrap_or(key).trim_end_matches('/');
                // A key that is no file name is not shown; a scan reports it.
                directory.join(name).ok()
            };
            for below in &page.common_prefixes {
                any = true;
                let Some(path) = path(&below.prefix) else { continue };
                found.push(Found { path, entry: Entry::DIRECTORY, tag: Tag(String::new()) });
            }
            for object in &page.contents {
                any = true;
                if object.key == prefix {
                    continue;
                }
                let Some(path) = path(&object.key) else { continue };
                let size = object.size.unwrap_or(0);
                if size <= LINK_LIMIT {
                    looks.push(path);
                    continue;
                }
                let file = File { size, mtime_ns: 0, mode: DEFAULT_MODE, digest: None };
                let tag = tag(object.etag.as_deref().unwrap_or_default(), size);
                found.push(Found { path, entry: Entry::File(file), tag });
            }
            match page.next_continuation_token {
                Some(next) => range.token = next,
                None => break,
            }
        }
        if !any {
            return Err(TransferError::NotFound {
                op: "list",
                backend: self.name.clone(),
                path: directory.to_string(),
            });
        }
        let look = |path: RelativePath| async move {
            match self.stat(&path).await {
                Ok(found) => Ok(Some(found)),
                // Removed since it was listed, or a link that a dataset cannot hold.
                Err(TransferError::NotFound { .. } | TransferError::BadEntry { .. }) => Ok(None),
                Err(error) => Err(error),
            }
        };
        let looked: Vec<Option<Found>> =
            stream::iter(looks).map(look).buffer_unordered(CONCURRENT_HEADS).try_collect().await?;
        found.extend(looked.into_iter().flatten());
        Ok(found)
    }

    /// Looks up a name that may well be missing. Under a policy with an `s3:prefix` condition, Ceph denies access to missing
    /// keys, so after a denial the listing decides.
    ///
    /// # Errors
    /// As [`Reader::stat`].
    pub async fn find(&self, path: &RelativePath) -> Result<Found, TransferError> {
        let found = self.stat(path).await;
        if matches!(found, Err(TransferError::Denied { .. })) {
            let key = self.key(path);
            if self.client.list_first(&key, None, 1).await.is_ok_and(|first| !first.contains(&key)) {
                return Err(TransferError::NotFound { op: "stat", backend: self.name.clone(), path: path.to_string() });
            }
        }
        found
    }

    /// Returns whether a directory exists and whether it is empty.
    ///
    /// # Errors
    /// If the list request fails.
    pub async fn directory(&self, directory: &RelativePath) -> Result<Option<Level>, TransferError> {
        let prefix = self.below(directory);
        let keys = self.client.list_first(&prefix, Some("/"), 2).await?;
        let marked = keys.contains(&prefix);
        let entries = keys.len() - usize::from(marked);
        let there = directory.is_root() || marked || entries > 0;
        Ok(there.then_some(Level { marked, empty: entries == 0 }))
    }

    /// Copies a file of `size` bytes server-side, overwriting `to`. If given, `file` replaces the metadata.
    ///
    /// # Errors
    /// As [`Reader::stat`], or if the store rejects the copy.
    pub async fn copy(
        &self,
        from: &RelativePath,
        to: &RelativePath,
        size: u64,
        file: Option<&File>,
    ) -> Result<Found, TransferError> {
        let mut headers = self.client.copy_source(&self.key(from), None);
        headers.extend(file.into_iter().flat_map(replaced_metadata));
        self.client.copy(&self.key(to), to.as_str(), size, &headers).await?;
        self.stat(to).await
    }
}

/// Concurrent HEAD requests when listing: 1,600 per second at a 20 ms round trip.
const CONCURRENT_HEADS: usize = 32;

/// A directory's state in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Level {
    /// Whether it has a marker object, and so persists when empty.
    pub marked: bool,
    /// Nothing is in it.
    pub empty: bool,
}
