//! The calls that are implemented only for S3: the listings, markers and copies of writable mounts, and conditional
//! writes.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use http::Method;

use super::checksum::Payload;
use super::client::Request;
pub use super::dialects::MAX_SERVER_SIDE_COPY_BYTES;
use super::s3::copy::Copying;
use super::s3::listing;
use super::service::CONCURRENCY;
use super::types::{self, Object, Wanted};
use super::{LINK_LIMIT, Objects};
use crate::backend::Reader;
use crate::backend::attributes::Attributes;
use crate::backend::key_ranges::KeyRange;
use crate::backend::types::{Detail, Found, Tag, if_present};
use crate::error::TransferError;

/// The state that a conditional write requires of the object at its key: any, absent, or one version.
#[derive(Debug, Clone, Copy)]
pub enum Precondition<'a> {
    None,
    Absent,
    Version(&'a Tag),
}

/// A directory's state in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Level {
    /// Whether it has a marker object, and so persists when empty.
    pub marked: bool,
    /// Whether the directory has no entries.
    pub empty: bool,
}

/// An object at any depth below a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Descendant {
    /// The object's path below the backend's root.
    pub path: RelativePath,
    /// Whether the object marks a directory.
    pub is_marker: bool,
    /// The object's size in bytes.
    pub size: u64,
    /// The object's version.
    pub tag: Tag,
}

impl Objects {
    /// Downcasts a backend to an object store that supports the calls of this module, which only S3 does.
    pub fn if_s3(backend: &dyn Reader) -> Option<&Self> {
        backend.downcast_ref::<Self>().filter(|objects| objects.dialect.has_live_calls)
    }

    /// Lists keys and common prefixes until at least `count` are found or the listing ends. Even a small count may take
    /// several pages, because a store may fill pages with delete markers.
    async fn first_keys(&self, prefix: &str, delimiter: &str, count: usize) -> Result<Vec<Object>, TransferError> {
        let mut range = KeyRange::all(prefix);
        let mut objects = Vec::new();
        loop {
            let page = listing::page(&self.client, &range, delimiter, count.min(self.dialect.page)).await?;
            objects.extend(page.objects);
            if page.next.is_empty() || objects.len() >= count {
                return Ok(objects);
            }
            range.token = page.next;
        }
    }

    /// Lists the direct entries of a directory, with their types, sizes and tags. Only objects small enough to be
    /// symlinks are looked up; larger ones get the default mode and time 0.
    ///
    /// # Errors
    /// [`TransferError::NotFound`] if the directory does not exist.
    pub async fn children(&self, directory: &RelativePath) -> Result<Vec<Found>, TransferError> {
        let prefix = self.marker(directory);
        let mut entries = Vec::new();
        let mut possible_links = Vec::new();
        let objects = self.first_keys(&prefix, "/", usize::MAX).await?;
        if objects.is_empty() && !directory.is_root() {
            return Err(self.client.not_found("list", directory.as_str()));
        }
        for object in objects {
            let name = object.key.strip_prefix(&prefix).unwrap_or(&object.key).trim_end_matches('/');
            // A key that is not a valid file name is not shown; a scan reports it.
            let path = match directory.join(name) {
                Ok(path) if !name.is_empty() => path,
                _ => continue,
            };
            if object.is_directory {
                entries.push(Found { path, entry: Entry::DIRECTORY, tag: Tag(String::new()) });
            } else if object.size <= LINK_LIMIT {
                possible_links.push(path);
            } else {
                entries.push(Found {
                    path,
                    entry: Entry::File(File { mtime_ns: 0, ..object.file() }),
                    tag: object.tag(),
                });
            }
        }
        // Only an object's metadata shows whether it is a link, so look up the small objects concurrently.
        let stat = |path: RelativePath| async move {
            match self.stat(&path).await {
                Ok(entry) => Ok(Some(entry)),
                // The object was removed after it was listed, or is a link that a dataset cannot hold.
                Err(TransferError::NotFound { .. } | TransferError::BadEntry { .. }) => Ok(None),
                Err(error) => Err(error),
            }
        };
        let small_entries: Vec<Option<Found>> =
            stream::iter(possible_links).map(stat).buffer_unordered(CONCURRENCY).try_collect().await?;
        entries.extend(small_entries.into_iter().flatten());
        Ok(entries)
    }

    /// All objects below a directory. `None` if there are more than `max_objects`, or if one of their keys is not a
    /// valid path.
    pub async fn descendants(
        &self,
        directory: &RelativePath,
        max_objects: usize,
    ) -> Result<Option<Vec<Descendant>>, TransferError> {
        let prefix = self.marker(directory);
        // Ask for two more: one for the directory's own marker, and one to notice that there are too many.
        let mut objects = self.first_keys(&prefix, "", max_objects + 2).await?;
        objects.retain(|object| object.key != prefix);
        let descendant = |object: &Object| {
            let relative_key = object.key.strip_prefix(&prefix)?;
            let marked_directory = relative_key.strip_suffix('/').filter(|_| object.size == 0);
            let path =
                directory.join_path(&RelativePath::parse(marked_directory.unwrap_or(relative_key)).ok()?).ok()?;
            Some(Descendant { path, is_marker: marked_directory.is_some(), size: object.size, tag: object.tag() })
        };
        Ok(if objects.len() > max_objects { None } else { objects.iter().map(descendant).collect() })
    }

    /// Lists one page of the entries directly below the root, with [`Detail::Tags`], and returns the token of the next
    /// page. Pass an empty token to start; an empty result token means the end.
    pub async fn top_entries(&self, token: String) -> Result<(Vec<Found>, String), TransferError> {
        let range = KeyRange { token, ..KeyRange::all(&self.client.prefix) };
        let page = listing::page(&self.client, &range, "/", self.dialect.page).await?;
        if !range.token.is_empty() && page.next == range.token {
            return Err(self.client.server_error("list", "", 200, "with the same page again"));
        }
        let mut found = Vec::new();
        for object in page.objects {
            found.extend(self.listed(object, Wanted::Only(Detail::Tags)).await?);
        }
        Ok((found, page.next))
    }

    /// Looks up a name that may well be missing. Under a policy with an `s3:prefix` condition, Ceph denies access to
    /// missing keys, so after a denial the listing decides.
    pub async fn find(&self, path: &RelativePath) -> Result<Found, TransferError> {
        let found = self.stat(path).await;
        if matches!(found, Err(TransferError::Denied { .. })) {
            let key = self.key(path);
            if self.first_keys(&key, "", 1).await.is_ok_and(|first| first.iter().all(|object| object.key != key)) {
                return Err(self.client.not_found("stat", path.as_str()));
            }
        }
        found
    }

    /// Returns whether a directory has a marker object and whether it is empty, or `None` if it does not exist.
    pub async fn directory(&self, directory: &RelativePath) -> Result<Option<Level>, TransferError> {
        let prefix = self.marker(directory);
        let keys = self.first_keys(&prefix, "/", 2).await?;
        let marked = keys.iter().any(|object| object.key == prefix);
        let entries = keys.len() - usize::from(marked);
        let exists = directory.is_root() || marked || entries > 0;
        Ok(exists.then_some(Level { marked, empty: entries == 0 }))
    }

    /// Copies the version `tag` of a file server-side, overwriting `to`, and returns the copy's tag. If given, `file`
    /// replaces the metadata. A file of more than [`MAX_SERVER_SIDE_COPY_BYTES`] is copied in parts.
    ///
    /// # Errors
    /// [`TransferError::Changed`] if `from` is another version by now, or if the store rejects the copy.
    pub async fn copy(
        &self,
        from: &RelativePath,
        tag: &Tag,
        to: &RelativePath,
        file: Option<&File>,
    ) -> Result<Tag, TransferError> {
        let client = &self.client;
        let key = &self.key(to);
        let (version, size) = self.version_in(from, tag)?;
        let stored = file.map(|file| client.stored(file, &Attributes::default()));
        let copy = if size > MAX_SERVER_SIDE_COPY_BYTES {
            // The store does not copy the metadata with the parts.
            let source = &self.service.stat_with_crc(&self.key(from)).await?;
            if source.tag() != *tag {
                return Err(self.changed(from));
            }
            let copying = Copying { client, from: client, source, key };
            copying.reported(stored.as_ref()).boxed().await?
        } else {
            let source = &Object { key: self.key(from), version: version.to_owned(), size, ..Object::default() };
            let copying = Copying { client, from: client, source, key };
            let outcome = copying.at_once(stored.as_ref()).boxed().await;
            // Some stores refuse the condition although it holds.
            let may_refuse_condition =
                matches!(outcome, Err(TransferError::Changed { .. } | TransferError::Server { status: 400 | 501, .. }));
            if may_refuse_condition && self.object(from).await?.tag() == *tag {
                let source = &Object { key: self.key(from), size, ..Object::default() };
                let copying = Copying { client, from: client, source, key };
                copying.at_once(stored.as_ref()).boxed().await?
            } else {
                outcome?
            }
        };
        // A lookup may find another writer's object, so it is only for a response without an ETag, as Ceph's may be.
        if copy.version.is_empty() { Ok(self.object(to).await?.tag()) } else { Ok(types::tag(&copy.version, size)) }
    }

    /// Deletes a file if it is still the version `tag`. Succeeds if there is no such file.
    ///
    /// # Errors
    /// [`TransferError::Changed`] if it is another version, which stays.
    pub async fn remove_unchanged(&self, path: &RelativePath, tag: &Tag) -> Result<(), TransferError> {
        let key = self.key(path);
        // MinIO and others ignore the condition of a delete, so compare first.
        match if_present(self.service.stat(&key).await)? {
            None => return Ok(()),
            Some(object) if object.tag() != *tag => return Err(self.changed(path)),
            Some(_) => {}
        }
        let plain = self.client.request("remove", Method::DELETE, &key);
        let removed = match Box::pin(self.send_if_unchanged(&plain, path, tag)).await {
            // AWS answers 409 if a write overtakes the delete.
            Err(TransferError::Server { status: 409, .. }) => Err(self.changed(path)),
            Err(TransferError::Server { status: 400 | 501, .. }) => plain.send().await.map(drop),
            removed => removed,
        };
        if_present(removed).map(drop)
    }

    /// Writes the marker object of a directory, with its mode.
    pub async fn put_directory(&self, path: &RelativePath, mode: u32) -> Result<(), TransferError> {
        let key = self.marker(path);
        if key.is_empty() {
            return Ok(());
        }
        let request = self.client.request("write", Method::PUT, &key).creating(false).document(String::new());
        request.header("x-amz-meta-fluvial-mode", format!("{mode:o}")).send().await.map(drop)
    }

    /// Writes a small object of Fluvial's own. Fails with [`TransferError::Changed`] if the precondition does not hold.
    /// If the store does not support preconditions, the object is written anyway.
    pub async fn put_if(
        &self,
        path: &RelativePath,
        precondition: Precondition<'_>,
        data: Bytes,
    ) -> Result<(), TransferError> {
        let key = self.key(path);
        let payload = Payload::of(data, self.dialect.crc);
        let plain = self.client.request("write", Method::PUT, &key).creating(false).payload(&payload);
        let written = match precondition {
            Precondition::None => return plain.send().await.map(drop),
            Precondition::Absent => plain.clone().header("if-none-match", "*").send().await.map(drop),
            Precondition::Version(tag) => Box::pin(self.send_if_unchanged(&plain, path, tag)).await,
        };
        match written {
            // AWS answers 409 to the loser of two writes at once, and 404 if the object was deleted.
            Err(TransferError::Server { status: 409, .. } | TransferError::NotFound { .. }) => Err(self.changed(path)),
            // The store does not support conditional writes.
            Err(TransferError::Server { status: 400 | 501, .. }) => plain.send().await.map(drop),
            written => written,
        }
    }

    /// Sends a write or delete on the condition that the object still has `tag`. If the store refuses the condition
    /// although the object is unchanged, tries an unquoted ETag, and then no condition.
    ///
    /// Ceph and similar stores refuse a quoted ETag in the condition, and some stores refuse any ETag.
    async fn send_if_unchanged(
        &self,
        write: &Request<'_>,
        path: &RelativePath,
        tag: &Tag,
    ) -> Result<(), TransferError> {
        let etag = self.version_in(path, tag)?.0;
        let refuses_quotes = &self.client.refuses_quoted_etags;
        let spellings = [format!("\"{etag}\""), etag.to_owned()];
        // Skip the quoted spelling if the store has refused it before.
        for spelling in &spellings[usize::from(refuses_quotes.load(Ordering::Relaxed))..] {
            match write.clone().header("if-match", spelling).send().await {
                Err(TransferError::Changed { .. }) if self.object(path).await?.tag() == *tag => {}
                written => {
                    refuses_quotes.store(spelling == etag, Ordering::Relaxed);
                    return written.map(drop);
                }
            }
        }
        write.send().await.map(drop)
    }
}
