//! The requests of Google Cloud Storage: the JSON API, and the XML API for multipart uploads, because only that API
//! accepts parts in parallel.
//!
//! The version is the object's generation, because the two APIs' ETags differ. Content writes change the generation;
//! later metadata updates do not.

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use fluvial_base::copies::archive::{BucketSettings, RestoreTier};
use fluvial_macros::dyn_async;
use http::Method;
use serde::Deserialize;

use super::checksum::{Payload, Receipt};
use super::client::{Client, Request, encoded};
use super::dialects::GCS;
use super::multipart;
use super::resource::{Resource, ResourceCache, describing};
use super::service::{Service, deepest_first};
use super::types::{Created, MTIME, Object, Page, has_retrieval_fee, nanoseconds};
use crate::backend::attributes::Attributes;
use crate::backend::download::Download;
use crate::backend::key_ranges::{self, KeyRange};
use crate::backend::local::blocking;
use crate::backend::transport::http::COMPLETE_LIMIT;
use crate::backend::types::if_present;
use crate::error::TransferError;

/// A page of objects or of folders.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Listing {
    items: Vec<Resource>,
    next_page_token: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rewrite {
    done: bool,
    rewrite_token: String,
    resource: Resource,
}

/// Decodes a CRC-32C as GCS writes it: four big-endian bytes in base64.
fn crc_of(base64: &str) -> Option<u64> {
    Some(u32::from_be_bytes(BASE64_STANDARD.decode(base64).ok()?.try_into().ok()?).into())
}

fn created(resource: Resource) -> Created {
    Created { crc: resource.crc32c.as_deref().and_then(crc_of), version: resource.generation }
}

/// Returns the JSON API's URL for the resource path `below` in the client's bucket.
fn json_url(client: &Client, below: &str) -> String {
    format!("{}/storage/v1/b/{}/{below}", client.route.account.endpoint, client.bucket)
}

pub(super) struct Gcs {
    client: Arc<Client>,
    listed: ResourceCache,
}

impl Gcs {
    pub(super) fn new(client: Arc<Client>) -> Self {
        Self { client, listed: ResourceCache::default() }
    }

    fn request<'a>(&'a self, op: &'static str, method: Method, key: &'a str) -> Request<'a> {
        self.client.request(op, method, key).at(json_url(&self.client, &format!("o/{}", encoded(key))))
    }

    /// Builds the request for one page of a listing. `collection` is `o` for objects, or `folders`.
    fn listing(&self, collection: &str, prefix: &str, token: &str) -> Request<'_> {
        let request = self.client.request("list", Method::GET, "").at(json_url(&self.client, collection));
        request.query("prefix", prefix).query("pageToken", token)
    }

    /// Converts a resource of the JSON API to an object. Fails if the resource has no valid size.
    fn object(&self, resource: &Resource) -> Result<Object, TransferError> {
        let metadata = |key: &str| {
            let found = resource.metadata.iter().flatten().find(|(name, _)| name.eq_ignore_ascii_case(key));
            found.map(|(_, value)| value.clone())
        };
        let no_size = |_| self.client.server_error("stat", &resource.name, 200, "with no size");
        let object = Object {
            key: resource.name.clone(),
            has_retrieval_fee: has_retrieval_fee(&resource.storage_class),
            version: resource.generation.clone(),
            size: resource.size.parse().map_err(no_size)?,
            modified_ns: nanoseconds(&resource.updated),
            crc: resource.crc32c.as_deref().and_then(crc_of),
            is_described: true,
            mtime: metadata(MTIME),
            mode: metadata(GCS.mode),
            foreign_mode: metadata(crate::backend::foreign_modes::NAME),
            kind: metadata(GCS.kind),
            attributes: resource.attributes(),
            ..Object::default()
        };
        Ok(object.noting_foreign_mtime())
    }
}

#[dyn_async]
impl Service for Gcs {
    fn client(&self) -> &Client {
        &self.client
    }

    /// Does nothing, because GCS can read objects of every storage class without a restore.
    async fn restore(&self, _: &str, _: &str, _: RestoreTier, _: u32) -> Result<(), TransferError> {
        Ok(())
    }

    async fn settings(&self) -> BucketSettings {
        let url = json_url(&self.client, "").trim_end_matches('/').to_owned();
        let request = self.client.request("read settings", Method::GET, "").at(url);
        let Ok(bucket) = request.json::<serde_json::Value>().await else { return BucketSettings::default() };
        let retains = bucket["retentionPolicy"].is_object() || bucket["objectRetention"]["mode"] == "Enabled";
        BucketSettings {
            // An absent setting means that versioning was never on. If it is explicitly off, old versions may still
            // exist, so the result is unknown.
            versioning: bucket["versioning"]["enabled"].as_bool().map_or(Some(false), |is_on| is_on.then_some(true)),
            object_lock: Some(retains || bucket["defaultEventBasedHold"].as_bool() == Some(true)),
            lifecycle_rules: Some(bucket["lifecycle"]["rule"].as_array().map_or(0, Vec::len) as u64),
            ..BucketSettings::default()
        }
    }

    /// A new bucket needs a project and a location, and the options have neither.
    async fn create_bucket(&self) -> Result<(), TransferError> {
        let why = format!(
            "a new bucket needs a project and a location: run `gcloud storage buckets create gs://{} --location LOCATION`",
            self.client.bucket
        );
        Err(TransferError::BadLocation { uri: self.client.name.clone(), why })
    }

    async fn old_versions(&self, token: &str) -> Result<key_ranges::Page<u64>, TransferError> {
        let Listing { items, next_page_token } =
            self.listing("o", &self.client.prefix, token).flag("versions=true").json().await?;
        let sizes = items.iter().filter(|item| item.time_deleted.is_some()).filter_map(|item| item.size.parse().ok());
        Ok(key_ranges::Page { objects: sizes.collect(), next: next_page_token.unwrap_or_default() })
    }

    async fn list(&self, range: &KeyRange, max_results: usize) -> Result<Page, TransferError> {
        let request = self.listing("o", &range.prefix, &range.token).query("startOffset", &range.after);
        let request = request.query("maxResults", &max_results.to_string());
        let Listing { items, next_page_token } = request.json().await?;
        let objects = items.iter().map(|item| self.object(item)).collect::<Result<_, _>>()?;
        let metadata_cache = self.listed.clone();
        if let Err(error) = blocking(move || Ok(metadata_cache.keep(&items))).await? {
            tracing::debug!(%error, "cannot keep the metadata of a listing");
        }
        Ok(Page { objects, next: next_page_token.unwrap_or_default() })
    }

    async fn stat(&self, key: &str) -> Result<Object, TransferError> {
        self.object(&self.request("stat", Method::GET, key).encrypted().json().await?)
    }

    fn get<'a>(&'a self, key: &'a str, generation: Option<&str>) -> Request<'a> {
        let request = self.request("read", Method::GET, key).flag("alt=media").encrypted();
        // GCS would otherwise decompress objects with `Content-Encoding: gzip`, ignoring the range and the listed size.
        request.query("ifGenerationMatch", generation.unwrap_or_default()).header("accept-encoding", "gzip")
    }

    /// The response to a read lacks the object's metadata.
    async fn fetch_range(&self, _: &str, _: u64, _: u64) -> Result<Option<(Object, Download)>, TransferError> {
        Ok(None)
    }

    /// A download has its time only in whole seconds, and a listing in milliseconds.
    fn describes_reads(&self) -> bool {
        false
    }

    /// Reads an object and its metadata, reusing the metadata from a listing if it has this version. An object of more
    /// than `most` bytes is reported as changed.
    async fn fetch(&self, key: &str, version: Option<&str>, most: u64) -> Result<(Object, Bytes), TransferError> {
        let object = match version.and_then(|version| self.listed.get(key, version)) {
            Some(resource) => self.object(&resource)?,
            None => self.stat(key).await?,
        };
        if object.size > most {
            let path = self.client.below(key).to_owned();
            return Err(TransferError::Changed { backend: self.client.name.clone(), path });
        }
        let reply = self.get(key, version.or(Some(&object.version))).expecting(most).read().await?;
        Ok((object, reply.body))
    }

    /// Uploads an object in one `multipart/related` request: its JSON metadata, followed by its data.
    async fn put(&self, key: &str, attributes: &Attributes, payload: &Payload) -> Result<Created, TransferError> {
        let client = &*self.client;
        let mut resource = describing(attributes, self.client.options.storage_class.as_deref());
        resource["md5Hash"] = payload.content_md5().into();
        let boundary = format!("{:032x}", rand::random::<u128>());
        let content_type = resource["contentType"].as_str().unwrap_or_default();
        let body_head = format!(
            "--{boundary}\r\nContent-Type: application/json; charset=UTF-8\r\n\r\n{resource}\r\n\
             --{boundary}\r\nContent-Type: {content_type}\r\n\r\n"
        );
        let request = client
            .request("write", Method::POST, key)
            .at(format!(
                "{}/upload/storage/v1/b/{}/o?uploadType=multipart",
                client.route.account.endpoint, client.bucket
            ))
            .query("name", key)
            .encrypted()
            .header("content-type", format!("multipart/related; boundary={boundary}"))
            .body([body_head.as_bytes(), &payload.data, format!("\r\n--{boundary}--\r\n").as_bytes()].concat());
        request.probing(payload.is_probe).json().await.map(created)
    }

    /// Copies with GCS's rewrite call, and repeats the call until the copy is done. Returns `None` if it makes no
    /// progress.
    async fn copy(
        &self,
        from: &Client,
        source: &Object,
        key: &str,
        attributes: &Attributes,
    ) -> Result<Option<Created>, TransferError> {
        let path = format!("o/{}/rewriteTo/b/{}/o/{}", encoded(&source.key), self.client.bucket, encoded(key));
        let request = (self.client.request("copy", Method::POST, key).at(json_url(from, &path)))
            .query("ifSourceGenerationMatch", &source.version)
            .encrypted()
            .headers(&from.options.source_key)
            .header("content-type", "application/json")
            .body(describing(attributes, self.client.options.storage_class.as_deref()).to_string())
            .waiting(COMPLETE_LIMIT);
        let mut token = String::new();
        // Each call copies at least 1 MiB, so allow one call per MiB and 16 spare ones.
        for _ in 0..(source.size >> 20) + 16 {
            let rewrite: Rewrite = request.clone().query("rewriteToken", &token).json().await?;
            if rewrite.done {
                return Ok(Some(created(rewrite.resource)));
            }
            token = rewrite.rewrite_token;
        }
        Ok(None)
    }

    async fn complete(&self, key: &str, upload: &str, parts: &[Receipt]) -> Result<Created, TransferError> {
        let reply = multipart::complete(&self.client, key, upload, parts).await?;
        let hashes = reply.headers.get_all("x-goog-hash").iter().filter_map(|value| value.to_str().ok());
        let crc =
            hashes.flat_map(|value| value.split(',')).find_map(|hash| crc_of(hash.trim().strip_prefix("crc32c=")?));
        Ok(Created { version: reply.header("x-goog-generation").unwrap_or_default().to_owned(), crc })
    }

    async fn delete(&self, key: &str) -> Result<(), TransferError> {
        if_present(self.request("remove", Method::DELETE, key).send().await).map(drop)
    }

    /// Deletes the folders below the prefix, deepest first. In a bucket with a hierarchical namespace, they remain
    /// after their objects are deleted.
    async fn remove_unlisted_directories(&self) -> Result<(), TransferError> {
        // A failure of the first request counts as no folders: flat buckets and emulators refuse it in various ways,
        // and empty folders hold no data.
        let with_crc = false;
        let first_reply = self.listing("folders", &self.client.prefix, "").send_once(with_crc).await.ok();
        let mut page: Listing =
            first_reply.and_then(|reply| serde_json::from_slice(&reply.body).ok()).unwrap_or_default();
        let mut folders = Vec::new();
        loop {
            folders.extend(page.items.into_iter().map(|folder| folder.name));
            let Some(token) = page.next_page_token.filter(|token| !token.is_empty()) else { break };
            page = self.listing("folders", &self.client.prefix, &token).json().await?;
        }
        folders.retain(|name| name.starts_with(&self.client.prefix));
        deepest_first(folders, |name| async move {
            let url = json_url(&self.client, &format!("folders/{}", encoded(&name)));
            match self.client.request("remove", Method::DELETE, &name).at(url).send().await {
                Err(TransferError::NotFound { .. } | TransferError::Denied { .. }) => Ok(()),
                result => result.map(drop),
            }
        })
        .await
    }
}
