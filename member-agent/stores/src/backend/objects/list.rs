//! Lists and removes everything below a prefix.
//!
//! Keys may come in any order. A bucket is shared with other writers: a key that is not a valid path is reported or
//! listed as a [raw key](super::raw), an object that vanishes is left out, and one that is replaced is listed as it is
//! now.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{DIRECTORY_MODE, Entry, File};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;

use super::Objects;
use super::names::padded;
use super::s3::listing;
use super::service::{CONCURRENCY, deepest_first};
use super::types::{Object, Page, Wanted};
use crate::backend::Reader as _;
use crate::backend::key_ranges::{self, KeyRange, QUEUED_PAGES, forward};
use crate::backend::transport::http::{DOT_SEGMENT, has_dot_segment};
use crate::backend::types::{
    DEFAULT_MODE, Detail, Found, Tag, if_present, is_hidden, is_inner_owners_table, listed_file,
};
use crate::error::TransferError;

/// The page size for finding out whether there is any object.
const SHORT_PAGE: usize = 16;
/// How many prefixes are listed at once. Most are the keys of single objects.
const CONCURRENT_PREFIXES: usize = 16;

impl Objects {
    /// Whether a listed object had another storage class than the standard one.
    pub fn has_listed_classes(&self) -> bool {
        !self.listed_classes.counts().is_empty()
    }

    /// The storage classes other than the standard one that listings have shown, each with its number of objects.
    pub fn listed_classes(&self) -> BTreeMap<String, u64> {
        self.listed_classes.counts().clone()
    }

    pub fn keeps_classes(&self) -> bool {
        self.client.options.keeps_classes
    }

    /// Lists like [`Detail::Tags`], but uses any file metadata that the store's listing includes. Such a file gets its
    /// full entry, and a tag that includes its modification time.
    pub async fn list_described(&self, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        let may_list_metadata = self.dialect.s3_api.as_ref().is_some_and(|api| api.may_list_metadata);
        let may_be_minio = may_list_metadata && !listing::shows_restores(&self.client);
        self.client.lists_metadata.store(may_be_minio, Ordering::Relaxed);
        self.selector.select(found, |found| self.list_tree(Wanted::WhateverIsListed, found)).await
    }

    /// Lists one page of a range. Fails if the store returns a key outside the range's prefix, or repeats the page.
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

    /// Returns the page at `cursor` and advances the cursor. The cursor starts as an empty token, and is `None` after
    /// the last page.
    async fn next_page(&self, cursor: &mut Option<String>, most: usize) -> Result<Option<Vec<Object>>, TransferError> {
        let Some(token) = cursor.take() else { return Ok(None) };
        let page = self.page(KeyRange { token, ..KeyRange::all(&self.client.prefix) }, most).await?;
        *cursor = Some(page.next).filter(|next| !next.is_empty());
        Ok(Some(page.objects))
    }

    /// Whether the prefix has no objects other than Fluvial's hidden ones, such as those that test write access.
    pub(super) async fn is_empty(&self) -> Result<bool, TransferError> {
        let mut cursor = Some(String::new());
        while let Some(page) = self.next_page(&mut cursor, SHORT_PAGE).await? {
            if page.iter().any(|object| !is_hidden(&object.key)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// For a prefix without objects: fails with `NotFound` unless it is a whole bucket, an existing directory or a
    /// single object.
    pub(super) async fn require_top(&self, op: &'static str) -> Result<(), TransferError> {
        if self.client.prefix.is_empty()
            || self.service.has_top_directory().await?
            || self.single_object().await?.is_some()
        {
            return Ok(());
        }
        Err(self.client.not_found(op, ""))
    }

    /// If the location names a single object instead of a prefix, returns the name under which it is listed. A positive
    /// result is cached.
    pub async fn single_object(&self) -> Result<Option<RelativePath>, TransferError> {
        let key = self.client.prefix.trim_end_matches('/');
        let name = key.rsplit('/').next().and_then(|name| RelativePath::parse(name).ok());
        let name = self.file_name.clone().or(name);
        let (Some(single), Some(name)) = (&self.single, name) else { return Ok(None) };
        if !single.load(Ordering::Relaxed) {
            if key.is_empty() || !self.is_empty().await? {
                return Ok(None);
            }
            match self.service.stat(key).await {
                // Azure shows an empty directory as a blob.
                Ok(object) if object.is_directory => return Ok(None),
                Ok(_) => single.store(true, Ordering::Relaxed),
                // A policy for the prefix `a/` may not cover the key `a`, so a denial counts as absent.
                Err(TransferError::NotFound { .. } | TransferError::Denied { .. }) => return Ok(None),
                Err(error) => return Err(error),
            }
        }
        Ok(Some(name))
    }

    /// The key from which a path is read. If the location names a single object, that object's key is the location
    /// itself.
    pub(super) async fn key_to_read(&self, path: &RelativePath) -> Result<String, TransferError> {
        let location_key = self.client.prefix.trim_end_matches('/');
        let name = self.file_name.as_ref().map(RelativePath::as_str).or(location_key.rsplit('/').next());
        let is_own_name = name == Some(path.as_str());
        Ok(if is_own_name && self.single_object().await?.is_some() { location_key.to_owned() } else { self.key(path) })
    }

    /// Sends the entries whose paths begin with one of `prefixes` to `found`. Returns whether the store listed any
    /// object that is not hidden.
    pub(super) async fn list_keys(
        &self,
        prefixes: &[&str],
        wanted: Wanted,
        found: &mpsc::Sender<Found>,
    ) -> Result<bool, TransferError> {
        let prefixes: Vec<_> =
            prefixes.iter().map(|relative_prefix| format!("{}{relative_prefix}", self.client.prefix)).collect();
        let (pages, receiver) = mpsc::channel(QUEUED_PAGES);
        let list_all = async move {
            let pages = &pages;
            let list_prefix = |prefix: String| async move {
                if self.dialect.lists_from_key {
                    key_ranges::list(&prefix, |range| self.page(range, self.dialect.page), pages).await
                } else {
                    self.list_by_directories(prefix, pages).await
                }
            };
            stream::iter(prefixes).map(list_prefix).buffer_unordered(CONCURRENT_PREFIXES).try_collect::<()>().await
        };
        let saw_object = AtomicBool::new(false);
        let entry_of = |object: Object| {
            if !saw_object.load(Ordering::Relaxed) {
                saw_object.store(!is_hidden(&object.key), Ordering::Relaxed);
            }
            self.entries_of(object, wanted)
        };
        futures::try_join!(list_all, forward(receiver, entry_of, found))?;
        Ok(saw_object.into_inner())
    }

    /// Lists the whole tree, or the one object that the location names. Fails with `NotFound` if there is neither.
    pub(super) async fn list_tree(&self, wanted: Wanted, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        if self.list_keys(&[""], wanted, &found).await? {
            return Ok(());
        }
        self.require_top("list").await?;
        if let Some(name) = self.single_object().await? {
            let object = self.object(&name).await?;
            if let Some(class) = &object.archive {
                self.skipped.record_archived(&name, class);
            }
            // The error is ignored, because it only means that the receiver is gone.
            let _ = found.send(self.shown(&name, &object, None).await?).await;
        }
        Ok(())
    }

    /// The entry for a listed object; `None` for the root, and for an object that is skipped or has vanished.
    pub(super) async fn listed(&self, object: Object, wanted: Wanted) -> Result<Option<Found>, TransferError> {
        let relative_key = self.client.below(&object.key);
        let has_directory_modes = self.dialect.has_directory_modes;
        let name = if has_directory_modes {
            relative_key.strip_suffix('/').unwrap_or(relative_key)
        } else {
            relative_key.trim_end_matches('/')
        };
        let is_root = if has_directory_modes { relative_key.is_empty() } else { name.is_empty() };
        if is_root || self.selector.skips_key(relative_key) {
            return Ok(None);
        }
        if is_inner_owners_table(relative_key) {
            self.skipped.record(relative_key, "it holds the owners of a copy: sync that prefix with --keep-owners");
        }
        if is_hidden(relative_key) {
            return Ok(None);
        }

        // A key that is not a valid path, or that has forbidden white space at an end, is reported and skipped.
        let path = RelativePath::parse(name).map_err(|error| error.to_string());
        let refusal = if self.dialect.has_padded_keys { None } else { padded(&object.key) };
        let path = match refusal.map_or(path, |why| Err(why.to_owned())) {
            Ok(path) => path,
            // An invalid key that the filter does not select is not reported. A directory marker can get this far,
            // because directories pass the earlier filter even if `include` selects nothing in them.
            Err(_) if !self.selector.selects_key(relative_key) => return Ok(None),
            Err(why) => {
                self.skipped.record(relative_key, why);
                return Ok(None);
            }
        };

        // A directory marker becomes a directory entry.
        if object.is_directory || relative_key.ends_with('/') {
            if relative_key.ends_with('/')
                && object.size > 0
                && !self.has_raw_keys()
                && self.selector.selects_key(relative_key)
            {
                self.skipped.record(relative_key, "its key ends in `/` but it holds data");
            }
            let mode = if wanted == Wanted::Only(Detail::Full) { self.directory_mode(&path).await? } else { None };
            // On S3 and OSS, all markers are empty and so have the same ETag. The time tells their versions apart.
            let tag = Tag(format!("{}@{}", object.version, object.modified_ns));
            return Ok(Some(Found { path, entry: Entry::Directory { mode: mode.unwrap_or(DIRECTORY_MODE) }, tag }));
        }
        self.listed_file(path, object, wanted).await
    }

    /// The entry for a listed object that is not a directory; `None` if it has vanished.
    pub(super) async fn listed_file(
        &self,
        path: RelativePath,
        object: Object,
        wanted: Wanted,
    ) -> Result<Option<Found>, TransferError> {
        // Record the object's storage class, its retrieval fee and whether it is archived.
        if let Some(class) = &object.listed_class {
            self.listed_classes.count(class);
        }
        if object.has_retrieval_fee {
            self.charged_bytes.fetch_add(object.size, Ordering::Relaxed);
        }
        let archive_class = if object.archive.is_some() { self.service.archive_of(&object).await? } else { None };
        if let Some(class) = &archive_class {
            self.skipped.record_archived(&path, class);
        }

        // Request the metadata of the object if full detail is wanted, or if the server lists no ETags.
        if (wanted == Wanted::Only(Detail::Full) && !self.has_listed_metadata) || object.version.is_empty() {
            match self.stat(&path).await {
                // The target of an archived link cannot be read, so fall back to what the listing shows.
                Err(TransferError::Refused { .. }) if archive_class.is_some() => {}
                stat_result => return if_present(stat_result),
            }
        }

        // Otherwise build the entry from the listing: from its user metadata if it has them, or else with defaults.
        if wanted == Wanted::WhateverIsListed && object.is_described && object.is_file() && archive_class.is_none() {
            let tag = object.tag().revision(object.modified_ns);
            return Ok(Some(Found { path, entry: Entry::File(object.file()), tag }));
        }
        let file = File { size: object.size, mtime_ns: object.modified_ns, mode: DEFAULT_MODE, digest: None };
        let entry = if self.has_listed_metadata { listed_file(file.size, file.mtime_ns) } else { Entry::File(file) };
        Ok(Some(Found { path, entry, tag: object.tag() }))
    }

    /// Whether this key can be deleted safely. A store may resolve `.` or `..` in a key, and then delete another
    /// object.
    pub(super) async fn can_delete(&self, key: &str) -> Result<bool, TransferError> {
        Ok(!has_dot_segment(key) || self.dialect.deletes_dot_segments || self.keeps_dot_segments().await?)
    }

    /// Removes all objects below the prefix. A key that no request can name safely fails the call, but only after the
    /// other objects are removed.
    pub(super) async fn remove_tree(&self) -> Result<(), TransferError> {
        let mut cursor = Some(String::new());
        let mut directories = Vec::new();
        let mut undeletable_key = None;
        let delete = |key: String| async move { self.service.delete(&key).await };
        while let Some(page) = self.next_page(&mut cursor, self.dialect.page).await? {
            let mut files = Vec::new();
            for Object { key, is_directory, .. } in page {
                if !self.can_delete(&key).await? {
                    undeletable_key.get_or_insert(key);
                } else if is_directory || key.ends_with('/') {
                    directories.push(key)
                } else {
                    files.push(key)
                }
            }
            stream::iter(files).map(delete).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
        }
        deepest_first(directories, delete).await?;
        self.service.remove_unlisted_directories().await?;
        undeletable_key.map_or(Ok(()), |key| Err(self.client.bad_entry(&key, DOT_SEGMENT)))
    }
}
