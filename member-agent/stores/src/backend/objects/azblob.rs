//! The requests of Azure Blob Storage, with or without a hierarchical namespace.
//!
//! Azure has no multipart uploads, only the uncommitted blocks of a blob, which it drops after a week or when the blob
//! is written. An upload here therefore begins with a marker block of one byte that is never committed: as long as the
//! marker exists, so do the other blocks. A block's id consists of its number and its MD5, so a block list can commit
//! only the intended bytes.
//!
//! All requests go to the Blob endpoint, which also serves hierarchical namespaces. Server-side copies use Copy Blob,
//! which accepts any size and every kind of credential. Put Block From URL would need a token for the source.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use fluvial_base::copies::archive::{BucketSettings, RestoreTier};
use fluvial_base::helpers::backoff::Backoff;
use fluvial_macros::dyn_async;
use http::Method;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::checksum::{Payload, Receipt};
use super::client::{Client, Request, encoded_path};
use super::dialects::AZURE;
use super::service::Service;
use super::types::{Created, Object, Page, has_retrieval_fee, is_archive, nanoseconds, unquoted};
use crate::backend::attributes::Attributes;
use crate::backend::download::Download;
use crate::backend::key_ranges::{self, KeyRange};
use crate::backend::transport::exchange::Reply;
use crate::backend::transport::http::{COMPLETE_LIMIT, FIRST_PAUSE, MAX_PAUSE};
use crate::backend::types::{if_possible, if_present};
use crate::error::TransferError;
use crate::xml;

/// The metadata key that is `true` on an empty blob that stands for a directory.
const IS_FOLDER: &str = "hdi_isfolder";
/// The value of the kind metadata on a temporary empty blob. Writing that blob discards the blocks of an aborted
/// upload.
const ABORTED: &str = "aborted";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Listing {
    blobs: Blobs,
    next_marker: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Blobs {
    blob: Vec<Blob>,
    blob_prefix: Vec<Blob>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Blob {
    name: String,
    snapshot: String,
    version_id: String,
    is_current_version: String,
    properties: Properties,
    metadata: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Properties {
    etag: String,
    #[serde(rename = "Content-Length")]
    size: u64,
    #[serde(rename = "Last-Modified")]
    modified: String,
    access_tier: String,
    resource_type: String,
}

impl From<Blob> for Object {
    fn from(Blob { name, properties, metadata, .. }: Blob) -> Self {
        // An empty blob with the folder mark is a directory. A name that ends with a slash is an ordinary directory
        // marker instead.
        let has_folder_mark =
            metadata.iter().any(|(name, value)| name.eq_ignore_ascii_case(IS_FOLDER) && value == "true");
        let is_marked = has_folder_mark && !name.ends_with('/');
        let mut object = Self {
            key: name,
            version: unquoted(&properties.etag),
            size: properties.size,
            modified_ns: nanoseconds(&properties.modified),
            is_directory: (is_marked && properties.size == 0) || properties.resource_type == "directory",
            has_retrieval_fee: has_retrieval_fee(&properties.access_tier),
            archive: Some(properties.access_tier).filter(|tier| is_archive(tier)),
            ..Self::default()
        };
        object.describe(&AZURE, |wanted| {
            metadata.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.clone())
        });
        object
    }
}

/// The state of a multipart upload. Its JSON serves as the upload id.
#[derive(Serialize, Deserialize)]
struct Upload {
    /// The id of a block that is never committed. While it exists, so do the other blocks of the upload.
    marker: String,
    /// The blob's attributes. They are kept here because Azure accepts them only with the final block list.
    attributes: Attributes,
}

/// The object that a response's headers describe, including what only Azure reports: real directories, restores and the
/// tag count.
fn object(key: &str, reply: &Reply) -> Object {
    let object = Object::from_headers(key, reply, &AZURE);
    let is_marked = reply.header("x-ms-meta-hdi_isfolder") == Some("true") && object.size == 0 && !key.ends_with('/');
    Object {
        is_directory: is_marked || reply.header("x-ms-resource-type") == Some("directory"),
        is_restoring: reply.header("x-ms-archive-status").is_some(),
        has_tags: reply.header("x-ms-tag-count").is_some_and(|count| count != "0"),
        ..object
    }
}

fn created(reply: &Reply) -> Created {
    Created { version: unquoted(&reply.etag()), crc: None }
}

fn has_code<T>(result: &Result<T, TransferError>, wanted: &str) -> bool {
    matches!(result, Err(TransferError::Server { code, .. }) if code == wanted)
}

pub(super) struct Azure {
    client: Arc<Client>,
    /// Set once the account has shown that it has a hierarchical namespace, where no name ends with a slash.
    is_hierarchical: AtomicBool,
}

impl Azure {
    /// A GET request to the container itself.
    fn container(&self, op: &'static str) -> Request<'_> {
        self.request(op, Method::GET, "").at(self.client.route.url.clone()).flag("restype=container")
    }

    /// Lists one page of at most `most` blobs. Also notes if the page shows that the account has a hierarchical
    /// namespace.
    async fn listing(&self, range: &KeyRange, delimiter: &str, most: usize) -> Result<Listing, TransferError> {
        let request = self
            .container("list")
            .flag("comp=list&include=metadata")
            .query("prefix", &range.prefix)
            .query("delimiter", delimiter)
            .query("maxresults", &most.to_string())
            .query("marker", &range.token);
        let listing: Listing = request.xml("EnumerationResults").await?;
        if listing.blobs.blob.iter().any(|blob| blob.properties.resource_type == "directory") {
            self.is_hierarchical.store(true, Ordering::Relaxed);
        }
        Ok(listing)
    }

    pub(super) fn new(client: Arc<Client>) -> Self {
        Self { client, is_hierarchical: AtomicBool::new(false) }
    }

    fn request<'a>(&'a self, op: &'static str, method: Method, key: &'a str) -> Request<'a> {
        self.client.request(op, method, key)
    }

    /// Builds a request that carries the customer's encryption key, if one is configured.
    fn encrypted<'a>(&'a self, op: &'static str, method: Method, key: &'a str) -> Request<'a> {
        self.request(op, method, key).encrypted()
    }

    /// Sends a request for a name that ends with a slash. Returns `false` if the account has a hierarchical namespace,
    /// which forbids such names.
    async fn send_if_flat(&self, request: Request<'_>) -> Result<bool, TransferError> {
        if self.is_hierarchical.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let sent = request.send().await;
        if has_code(&sent, "InvalidUri") {
            self.is_hierarchical.store(true, Ordering::Relaxed);
            return Ok(false);
        }
        sent.map(|_| true)
    }

    /// The request that writes an empty blob which is marked as a directory.
    fn directory<'a>(&'a self, key: &'a str) -> Request<'a> {
        let request = self.request("make directory", Method::PUT, key).header("x-ms-blob-type", "BlockBlob");
        request.header(format!("x-ms-meta-{IS_FOLDER}"), "true").document(String::new())
    }

    async fn put_block(&self, key: &str, id: &str, payload: &Payload) -> Result<(), TransferError> {
        let request = self.encrypted("write", Method::PUT, key).flag("comp=block").query("blockid", id);
        request.payload(payload).send().await.map(drop)
    }

    /// The request that commits these blocks as the blob. It names them as `Latest`, which also finds committed blocks,
    /// so the request can be repeated.
    fn block_list<'a>(&'a self, op: &'static str, key: &'a str, parts: &[Receipt]) -> Request<'a> {
        let blocks: String = parts.iter().flat_map(|part| ["<Latest>", &part.name, "</Latest>"]).collect();
        let list = format!("<?xml version=\"1.0\" encoding=\"utf-8\"?><BlockList>{blocks}</BlockList>");
        let request = self.request(op, Method::PUT, key).flag("comp=blocklist");
        request.document(list).waiting(COMPLETE_LIMIT)
    }

    /// Whether a blob has the uncommitted block `id`, or any such block if `id` is `None`. Assumes that it does if the
    /// list is denied or not implemented.
    async fn has_uncommitted(&self, key: &str, id: Option<&str>) -> Result<bool, TransferError> {
        let request = self.request("list parts", Method::GET, key).flag("comp=blocklist&blocklisttype=uncommitted");
        match if_present(request.send().await) {
            Err(TransferError::Denied { .. } | TransferError::Server { status: 501, .. }) => Ok(true),
            listed => Ok(listed?
                .is_some_and(|reply| xml::elements(&reply.text(), "Name").any(|name| id.is_none_or(|id| id == name)))),
        }
    }

    /// Polls the server-side copy `id`, and returns the new blob once it succeeds. Returns `None` if the copy fails, is
    /// superseded, or stalls; a stalled copy is aborted.
    async fn wait_for_copy(&self, key: &str, id: &str) -> Result<Option<Object>, TransferError> {
        let mut backoff = Backoff::new(FIRST_PAUSE, MAX_PAUSE);
        let mut progress = None;
        let mut last_advanced_at = Instant::now();
        while last_advanced_at.elapsed() < COMPLETE_LIMIT {
            let reply = self.request("copy", Method::HEAD, key).send().await?;
            let is_superseded = reply.header("x-ms-copy-id").is_some_and(|current_id| current_id != id);
            if is_superseded {
                return Ok(None);
            }
            match reply.header("x-ms-copy-status") {
                Some("success") => return Ok(Some(object(key, &reply))),
                Some("pending") => {}
                _ => return Ok(None),
            }
            let latest_progress = reply.header("x-ms-copy-progress").map(str::to_owned);
            if latest_progress != progress {
                progress = latest_progress;
                last_advanced_at = Instant::now();
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
        let abort = self.request("copy", Method::PUT, key).flag("comp=copy").query("copyid", id);
        abort.header("x-ms-copy-action", "abort").send().await.map(|_| None)
    }
}

#[dyn_async]
impl Service for Azure {
    fn client(&self) -> &Client {
        &self.client
    }

    /// Moves the blob to the cool tier, because Azure has no temporary restores. The blob keeps its ETag.
    async fn restore(&self, key: &str, _: &str, tier: RestoreTier, _: u32) -> Result<(), TransferError> {
        let priority = if tier == RestoreTier::Expedited { "High" } else { "Standard" };
        let request = self.request("restore", Method::PUT, key).flag("comp=tier").header(AZURE.class, "Cool");
        request.header("x-ms-rehydrate-priority", priority).send().await.map(drop)
    }

    /// Reads only whether the container locks objects. Versioning and lifecycle rules belong to the account, and the
    /// Blob service does not show them.
    async fn settings(&self) -> BucketSettings {
        let locks =
            ["x-ms-has-immutability-policy", "x-ms-has-legal-hold", "x-ms-immutable-storage-with-versioning-enabled"];
        let reply = self.container("read settings").send().await.ok();
        let object_lock = reply.map(|reply| locks.iter().any(|lock| reply.header(lock) == Some("true")));
        BucketSettings { object_lock, ..BucketSettings::default() }
    }

    async fn create_bucket(&self) -> Result<(), TransferError> {
        let request = self.client.request("create container", Method::PUT, "").at(self.client.route.url.clone());
        request.flag("restype=container").send().await.map(drop)
    }

    async fn old_versions(&self, token: &str) -> Result<key_ranges::Page<u64>, TransferError> {
        let request = self.container("list versions").flag("comp=list").query("include", "snapshots,versions");
        let request = request.query("prefix", &self.client.prefix);
        let Listing { blobs, next_marker } = request.query("marker", token).xml("EnumerationResults").await?;
        let is_old = |blob: &&Blob| {
            !blob.snapshot.is_empty() || (!blob.version_id.is_empty() && blob.is_current_version != "true")
        };
        let objects = blobs.blob.iter().filter(is_old).map(|blob| blob.properties.size).collect();
        Ok(key_ranges::Page { objects, next: next_marker })
    }

    async fn list(&self, range: &KeyRange, most: usize) -> Result<Page, TransferError> {
        let Listing { blobs, next_marker } = self.listing(range, "", most).await?;
        Ok(Page { objects: blobs.blob.into_iter().map(Object::from).collect(), next: next_marker })
    }

    /// Lists the blobs and the subdirectory prefixes directly below `prefix`. Returns `None` if they do not fit on one
    /// page.
    async fn list_level(&self, prefix: &str) -> Result<Option<(Vec<Object>, Vec<String>)>, TransferError> {
        let Listing { blobs, next_marker } = self.listing(&KeyRange::all(prefix), "/", AZURE.page).await?;
        let prefixes = blobs.blob_prefix.iter().map(|directory| directory.name.clone()).collect();
        // In a hierarchical namespace, a listing of one level gives a directory's properties with its prefix, whereas a
        // recursive listing shows it as a blob. Convert the prefixes, so that both look the same.
        let directories =
            blobs.blob_prefix.into_iter().filter(|prefix| !prefix.properties.etag.is_empty()).map(|mut prefix| {
                prefix.name.pop();
                Object { is_directory: true, ..prefix.into() }
            });
        let objects = blobs.blob.into_iter().map(Object::from).chain(directories).collect();
        Ok(next_marker.is_empty().then_some((objects, prefixes)))
    }

    async fn stat(&self, key: &str) -> Result<Object, TransferError> {
        Ok(object(key, &self.encrypted("stat", Method::HEAD, key).send().await?))
    }

    fn get<'a>(&'a self, key: &'a str, version: Option<&str>) -> Request<'a> {
        self.encrypted("read", Method::GET, key).if_match(version)
    }

    async fn fetch_range(
        &self,
        key: &str,
        offset: u64,
        length: u64,
    ) -> Result<Option<(Object, Download)>, TransferError> {
        let answer = self.get(key, None).range_and_size(offset, length).await?;
        Ok(answer.map(|(reply, size)| (Object { size, ..object(key, &reply) }, Download::of_reply(reply, length))))
    }

    async fn fetch(&self, key: &str, version: Option<&str>, most: u64) -> Result<(Object, Bytes), TransferError> {
        let reply = self.get(key, version).expecting(most).send().await?;
        Ok((object(key, &reply), reply.body))
    }

    async fn put(&self, key: &str, attributes: &Attributes, payload: &Payload) -> Result<Created, TransferError> {
        let request = self.request("write", Method::PUT, key).header("x-ms-blob-type", "BlockBlob");
        Ok(created(&request.payload(payload).create(attributes).await?.reply))
    }

    /// Copies a blob with Copy Blob, and waits for it. Returns `None` if the copy fails, or if either side uses a
    /// customer's key, which Copy Blob does not accept.
    async fn copy(
        &self,
        from: &Client,
        source: &Object,
        key: &str,
        attributes: &Attributes,
    ) -> Result<Option<Created>, TransferError> {
        if !from.options.customer_key.is_empty() || !self.client.options.customer_key.is_empty() {
            return Ok(None);
        }
        let token = from.route.account.signer.sas_token().map(|token| format!("?{token}")).unwrap_or_default();
        let request = (self.request("copy", Method::PUT, key).waiting(COMPLETE_LIMIT))
            .header("x-ms-copy-source", format!("{}/{}{token}", from.route.url, encoded_path(&source.key)))
            .header("x-ms-source-if-match", format!("\"{}\"", source.version));
        let accepted = request.create(attributes).await?.reply;
        let copy = self.wait_for_copy(key, accepted.header("x-ms-copy-id").unwrap_or_default()).await?;
        let Some(copy) = copy.filter(|copy| copy.size == source.size) else { return Ok(None) };
        if copy.attributes.content_headers() == attributes.content_headers() {
            return Ok(Some(Created { version: copy.version, crc: None }));
        }
        // Copy Blob has kept the source's content headers, so set the wanted ones.
        let mut request = self.request("copy", Method::PUT, key).flag("comp=properties").if_match(Some(&copy.version));
        for (name, value) in attributes.content_headers() {
            request = request.header(format!("x-ms-blob-{name}"), value);
        }
        Ok(Some(created(&request.send().await?)))
    }

    /// Starts an upload by staging a marker block of one byte. Returns an upload id that holds the marker and the
    /// attributes.
    async fn begin(&self, key: &str, attributes: &Attributes) -> Result<String, TransferError> {
        let marker = BASE64_STANDARD.encode(rand::random::<[u8; 16]>());
        let byte = Payload::of("0".into(), None);
        let mut staged = self.put_block(key, &marker, &byte).await;
        if has_code(&staged, "InvalidBlobOrBlock") {
            // Azure needs all block ids of a blob to have one length. Another tool's blocks differ, so discard them.
            self.abort(key, "").await?;
            staged = self.put_block(key, &marker, &byte).await;
        }
        staged.map(|()| serde_json::json!(Upload { marker, attributes: attributes.clone() }).to_string())
    }

    async fn has_upload(&self, key: &str, upload: &str) -> Result<bool, TransferError> {
        let Ok(Upload { marker, .. }) = serde_json::from_str(upload) else { return Ok(false) };
        self.has_uncommitted(key, Some(&marker)).await
    }

    /// Stages a block. Its id is its number and a prefix of its MD5, so a block list can commit only the intended
    /// bytes.
    async fn put_part(&self, key: &str, _: &str, number: u32, payload: &Payload) -> Result<Created, TransferError> {
        let id = BASE64_STANDARD.encode([&number.to_be_bytes(), &payload.md5()[..12]].concat());
        self.put_block(key, &id, payload).await.map(|()| Created { version: id, crc: None })
    }

    async fn complete(&self, key: &str, upload: &str, parts: &[Receipt]) -> Result<Created, TransferError> {
        let Upload { attributes, .. } = serde_json::from_str(upload).map_err(|_| self.client.lost_upload(key))?;
        let committed = self.block_list("complete", key, parts).create(&attributes).await;
        if has_code(&committed, "InvalidBlockList") {
            return Err(self.client.lost_upload(key));
        }
        Ok(created(&committed?.reply))
    }

    /// Azure drops uncommitted blocks only when the blob is written, so this writes an empty blob and deletes it. If a
    /// real blob exists, the blocks are left to expire. The conditions on the requests protect a blob that somebody
    /// writes meanwhile.
    async fn abort(&self, key: &str, _: &str) -> Result<(), TransferError> {
        if self.has_uncommitted(key, None).await? && if_possible(self.stat(key).await)?.is_none() {
            let empty = self.block_list("give up", key, &[]).header(format!("x-ms-meta-{}", AZURE.kind), ABORTED);
            match empty.encrypted().header("if-none-match", "*").send().await {
                Ok(_) | Err(TransferError::Changed { .. } | TransferError::Server { status: 409, .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let empty = if_possible(self.stat(key).await)?.filter(|blob| blob.kind.as_deref() == Some(ABORTED));
        let Some(empty) = empty else { return Ok(()) };
        match self.request("give up", Method::DELETE, key).if_match(Some(&empty.version)).send().await {
            Err(TransferError::NotFound { .. } | TransferError::Changed { .. }) => Ok(()),
            done => done.map(drop),
        }
    }

    /// Deletes a blob or an empty directory. A directory that has entries stays without an error, as in a flat
    /// namespace.
    async fn delete(&self, key: &str) -> Result<(), TransferError> {
        let request = self.request("remove", Method::DELETE, key);
        if key.ends_with('/') {
            return if_present(self.send_if_flat(request).await).map(drop);
        }
        let deleted = if_present(request.send().await);
        if has_code(&deleted, "DirectoryIsNotEmpty") { Ok(()) } else { deleted.map(drop) }
    }

    /// Writes the marker `name/`, or a real directory if the account has a hierarchical namespace. An existing
    /// directory is no error.
    async fn make_directory(&self, name: &str) -> Result<(), TransferError> {
        let made = match self.send_if_flat(self.directory(&format!("{name}/"))).await {
            Ok(false) => self.directory(name).header("if-none-match", "*").send().await.map(drop),
            made => made.map(drop),
        };
        let exists = matches!(made, Err(TransferError::Changed { .. } | TransferError::Server { status: 409, .. }));
        if exists && object(name, &self.request("stat", Method::HEAD, name).send().await?).is_directory {
            return Ok(());
        }
        made
    }

    async fn has_top_directory(&self) -> Result<bool, TransferError> {
        let name = self.client.prefix.trim_end_matches('/');
        match self.request("stat", Method::HEAD, name).send().await {
            Err(error) if error.is_transient() => Err(error),
            // An error counts as "no", because a permission for the prefix may not cover the directory's own name.
            found => Ok(found.is_ok_and(|reply| object(name, &reply).is_directory)),
        }
    }

    async fn remove_unlisted_directories(&self) -> Result<(), TransferError> {
        if self.has_top_directory().await? {
            if_possible(self.delete(self.client.prefix.trim_end_matches('/')).await)?;
        }
        Ok(())
    }
}
