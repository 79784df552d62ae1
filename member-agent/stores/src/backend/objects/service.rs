//! The requests that each kind of store makes in its own way.

use std::collections::BTreeMap;

use bytes::Bytes;
use fluvial_base::copies::archive::{BucketSettings, RestoreTier};
use fluvial_macros::dyn_async;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::checksum::{Payload, Receipt};
use super::client::{Client, Request};
use super::multipart;
use super::types::{Created, Object, Page};
use crate::backend::attributes::Attributes;
use crate::backend::download::Download;
use crate::backend::key_ranges::{self, KeyRange};
use crate::error::TransferError;

/// How many requests for single objects, such as deletes, run concurrently.
pub(super) const CONCURRENCY: usize = 32;

/// The requests of one kind of store. Keys include the prefix, and attributes include Fluvial's own metadata. The
/// default methods suit a flat namespace with the [`multipart`] uploads of S3. They would hide a wrapped
/// service's own methods, so do not wrap it.
#[dyn_async]
pub(super) trait Service: Send + Sync {
    fn client(&self) -> &Client;

    /// Lists one page of at most `most` objects. `range.after` may be set only if the store can start a listing at a
    /// key.
    async fn list(&self, range: &KeyRange, most: usize) -> Result<Page, TransferError>;

    /// Lists the objects directly in a directory, and the prefixes of its subdirectories. Returns `None` if they exceed
    /// one page, or if the store does not implement this.
    async fn list_level(&self, _prefix: &str) -> Result<Option<(Vec<Object>, Vec<String>)>, TransferError> {
        Ok(None)
    }

    async fn stat(&self, key: &str) -> Result<Object, TransferError>;

    /// Like [`Service::stat`], but includes the CRC even if reading it needs further permissions.
    async fn stat_with_crc(&self, key: &str) -> Result<Object, TransferError> {
        self.stat(key).await
    }

    /// Determines [`Object::archive`] for a listed object, in stores whose listings are not conclusive about it.
    async fn archive_of(&self, listed: &Object) -> Result<Option<String>, TransferError> {
        Ok(listed.archive.clone())
    }

    /// Starts to restore an object from its `archive`.
    async fn restore(&self, key: &str, archive: &str, tier: RestoreTier, days: u32) -> Result<(), TransferError>;

    async fn create_bucket(&self) -> Result<(), TransferError>;

    /// The bucket's settings as the store reports them, without counting old versions.
    async fn settings(&self) -> BucketSettings;

    /// The sizes of the old versions on one page of all versions.
    async fn old_versions(&self, token: &str) -> Result<key_ranges::Page<u64>, TransferError>;

    /// The request for an object's contents, to which the caller adds a range.
    fn get<'a>(&'a self, key: &'a str, version: Option<&str>) -> Request<'a>;

    /// Begins to read a range that is not empty, with the metadata of the whole object. `None` if one response does not
    /// tell both.
    async fn fetch_range(
        &self,
        key: &str,
        offset: u64,
        length: u64,
    ) -> Result<Option<(Object, Download)>, TransferError>;

    /// Whether [`Service::fetch_range`] can tell an object's metadata.
    fn describes_reads(&self) -> bool {
        true
    }

    /// Reads a whole object of at most `most` bytes, with its metadata.
    async fn fetch(&self, key: &str, version: Option<&str>, most: u64) -> Result<(Object, Bytes), TransferError>;

    async fn put(&self, key: &str, attributes: &Attributes, payload: &Payload) -> Result<Created, TransferError>;

    /// Copies exactly the version `source`, of any size, server-side from the bucket of `from`. Returns `None` if the
    /// store cannot make this copy.
    async fn copy(
        &self,
        from: &Client,
        source: &Object,
        key: &str,
        attributes: &Attributes,
    ) -> Result<Option<Created>, TransferError>;

    /// Starts an upload. Its id is all that another process needs to continue it.
    async fn begin(&self, key: &str, attributes: &Attributes) -> Result<String, TransferError> {
        multipart::begin(self.client(), key, attributes, true).await
    }

    async fn has_upload(&self, key: &str, upload: &str) -> Result<bool, TransferError> {
        multipart::exists(self.client(), key, upload).await
    }

    /// Uploads a part, numbered from 0. The `version` in the result is the name by which [`Service::complete`] refers
    /// to the part.
    async fn put_part(
        &self,
        key: &str,
        upload: &str,
        number: u32,
        payload: &Payload,
    ) -> Result<Created, TransferError> {
        multipart::put_part(self.client(), key, upload, number, payload).await
    }

    async fn complete(&self, key: &str, upload: &str, parts: &[Receipt]) -> Result<Created, TransferError>;

    /// Aborts an upload. Succeeds if there is no such upload.
    async fn abort(&self, key: &str, upload: &str) -> Result<(), TransferError> {
        multipart::abort(self.client(), key, upload).await
    }

    /// Deletes an object. Succeeds if there is no such object.
    async fn delete(&self, key: &str) -> Result<(), TransferError>;

    /// Makes an empty directory. `name` has no final slash.
    async fn make_directory(&self, name: &str) -> Result<(), TransferError> {
        self.put(&format!("{name}/"), &Attributes::default(), &Payload::of(Bytes::new(), None)).await.map(drop)
    }

    /// Whether the prefix is a directory of a hierarchical namespace, which exists even when it is empty.
    async fn has_top_directory(&self) -> Result<bool, TransferError> {
        Ok(false)
    }

    /// Removes the empty directories that a hierarchical namespace keeps below the prefix after all listed objects are
    /// deleted.
    async fn remove_unlisted_directories(&self) -> Result<(), TransferError> {
        Ok(())
    }
}

/// Removes directories level by level, since a hierarchical namespace deletes only empty ones.
pub(super) async fn deepest_first<F: Future<Output = Result<(), TransferError>>>(
    directories: Vec<String>,
    remove: impl Fn(String) -> F,
) -> Result<(), TransferError> {
    let mut levels = BTreeMap::<_, Vec<_>>::new();
    for name in directories {
        levels.entry(name.trim_end_matches('/').matches('/').count()).or_default().push(name);
    }
    while let Some((_, level)) = levels.pop_last() {
        stream::iter(level).map(&remove).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
    }
    Ok(())
}
