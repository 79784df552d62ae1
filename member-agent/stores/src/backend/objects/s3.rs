//! The requests of S3, and of Alibaba Cloud OSS, whose API is that of S3 with other names for headers.
//!
//! ETags depend only on content, so rewriting the same bytes with other metadata keeps the version.

pub(super) mod copy;
pub(super) mod listing;
pub(super) mod response;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use fluvial_base::copies::archive::{BucketSettings, RestoreTier};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_macros::dyn_async;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use tokio::sync::OnceCell;

use self::response::{TIERING, created, object};
use super::checksum::{Payload, Receipt};
use super::client::{Client, Request};
use super::dialects::{self, S3_NAMESPACE};
use super::multipart;
use super::service::Service;
use super::types::{Created, Object, Page};
use crate::backend::attributes::Attributes;
use crate::backend::download::Download;
use crate::backend::key_ranges::{self, KeyRange};
use crate::backend::types::{if_possible, if_present};
use crate::error::TransferError;
use crate::xml;

/// The size of the smallest object that S3 Intelligent-Tiering can archive.
const MIN_TIERED_BYTES: u64 = 128_000;
/// The age below which S3 Intelligent-Tiering archives no object.
const MIN_TIERED_AGE: SignedDuration = SignedDuration::from_hours(90 * 24);

pub(super) struct S3 {
    client: Arc<Client>,
    /// Whether the bucket is known to have Intelligent-Tiering's archive tiers.
    has_archive_tiers: OnceCell<bool>,
}

impl S3 {
    pub(super) fn new(client: Arc<Client>) -> Self {
        Self { client, has_archive_tiers: OnceCell::new() }
    }

    /// Sends a HEAD request, and returns the object that it describes. A refusal is repeated as a GET, to learn its
    /// reason.
    async fn head(&self, key: &str, request: Request<'_>) -> Result<Object, TransferError> {
        let request = request.encrypted();
        let reply = match request.read().await {
            // Only the response to a GET has a body with the reason: expired credentials, a skewed clock, another
            // region.
            Err(TransferError::Denied { .. } | TransferError::Server { status: 400, .. })
                if self.client.dialect.has_s3_errors =>
            {
                self.get(key, None).range(0, 1).await?;
                request.read().await?
            }
            reply => reply?,
        };
        if reply.header("content-length").is_none() && !key.ends_with('/') {
            return Err(self.client.bad_entry(self.client.below(key), "the server does not report its size"));
        }
        let has_tag_count = reply.header("x-amz-tagging-count").is_some();
        self.client.may_omit_tag_count.fetch_and(!has_tag_count, Ordering::Relaxed);
        Ok(Object { may_have_tags: !has_tag_count, ..object(&self.client, key, &reply) })
    }

    /// Counts the elements called `name` in the bucket configuration that `query` requests, except those that switch a
    /// setting off. Returns `None` if the request fails, or if the store answers with something else.
    async fn count_in(&self, query: &str, name: &str) -> Option<u64> {
        let reply = if_present(self.client.request("read settings", Method::GET, "").flag(query).send().await).ok()?;
        let Some(reply) = reply else { return Some(0) };
        let text = reply.text();
        let settings = xml::elements(&text, name).filter(|content| !matches!(content.trim(), "" | "Disabled" | "Off"));
        xml::root(&text)?.contains("Configuration").then(|| settings.count() as u64)
    }

    /// Whether Intelligent-Tiering may have archived an object: it is large and old enough, and the bucket has archive
    /// tiers.
    async fn may_be_tiered(&self, listed: &Object) -> bool {
        let age = Timestamp::now().as_nanosecond() - i128::from(listed.modified_ns);
        let ask = || async { self.count_in("intelligent-tiering", "AccessTier").await > Some(0) };
        listed.size >= MIN_TIERED_BYTES
            && age >= MIN_TIERED_AGE.as_nanos()
            && *self.has_archive_tiers.get_or_init(ask).await
    }
}

/// The body of a RestoreObject request. If the archive class does not offer the tier, the standard tier is used.
fn restore_request(archive: &str, tier: RestoreTier, days: u32) -> String {
    let tier = match tier {
        RestoreTier::Bulk if archive != "DeepColdArchive" => "Bulk",
        RestoreTier::Expedited if !archive.starts_with("DEEP_ARCHIVE") => "Expedited",
        _ => "Standard",
    };
    let glacier = format!("<GlacierJobParameters><Tier>{tier}</Tier></GlacierJobParameters>");
    let fields = match archive {
        "Archive" => format!("<Days>{}</Days>", days.min(7)),
        "ColdArchive" | "DeepColdArchive" => {
            format!("<Days>{days}</Days><JobParameters><Tier>{tier}</Tier></JobParameters>")
        }
        // Intelligent-Tiering moves the object back for good, and refuses a number of days.
        "ARCHIVE_ACCESS" | "DEEP_ARCHIVE_ACCESS" => glacier,
        _ => format!("<Days>{days}</Days>{glacier}"),
    };
    // The names that end with `Archive` are classes of OSS, whose XML has no namespace.
    let namespace = if archive.ends_with("Archive") { "" } else { S3_NAMESPACE };
    format!("<RestoreRequest{namespace}>{fields}</RestoreRequest>")
}

#[dyn_async]
impl Service for S3 {
    fn client(&self) -> &Client {
        &self.client
    }

    async fn list(&self, range: &KeyRange, most: usize) -> Result<Page, TransferError> {
        listing::page(&self.client, range, "", most).await
    }

    async fn stat(&self, key: &str) -> Result<Object, TransferError> {
        self.head(key, self.client.request("stat", Method::HEAD, key)).await
    }

    async fn stat_with_crc(&self, key: &str) -> Result<Object, TransferError> {
        let request = self.client.request("stat", Method::HEAD, key);
        self.head(key, if self.client.sends_crc() { request.header("x-amz-checksum-mode", "ENABLED") } else { request })
            .await
    }

    /// Looks the object up if its listing does not settle whether it is archived. A listing of S3 never shows the tier
    /// within Intelligent-Tiering, and only AWS is known to show restores.
    async fn archive_of(&self, listed: &Object) -> Result<Option<String>, TransferError> {
        let class = listed.archive.clone().filter(|class| class != TIERING);
        // Decide whether the listing is conclusive, so that no request is needed.
        let is_known = match class {
            _ if !self.client.dialect.s3_api().hides_restores => true,
            Some(_) => listing::shows_restores(&self.client),
            None => !self.may_be_tiered(listed).await,
        };
        if is_known {
            return Ok(class);
        }
        Ok(if_possible(self.stat(&listed.key).await)?.map_or(class, |object| object.archive))
    }

    async fn restore(&self, key: &str, archive: &str, tier: RestoreTier, days: u32) -> Result<(), TransferError> {
        let body = restore_request(archive, tier, days);
        let request = self.client.request("restore", Method::POST, key).flag("restore");
        request.header("content-type", "application/xml").document(body).send().await.map(drop)
    }

    async fn settings(&self) -> BucketSettings {
        let (lock, sign) = self.client.dialect.s3_api().lock;
        // A bucket whose status is `Suspended` still has its old versions.
        let (versioning, locks, lifecycle_rules) = futures::join!(
            self.count_in("versioning", "Status"),
            self.count_in(lock, sign),
            self.count_in("lifecycle", "Rule")
        );
        let [versioning, object_lock] = [versioning, locks].map(|count| count.map(|count| count > 0));
        BucketSettings { versioning, object_lock, lifecycle_rules, ..BucketSettings::default() }
    }

    async fn create_bucket(&self) -> Result<(), TransferError> {
        let mut request = self.client.request("create bucket", Method::PUT, "");
        // S3 needs the region in the body, and refuses its first region there. OSS takes it from the endpoint.
        let route = Arc::clone(&self.client.current.locked());
        let region = route.account.region.as_deref().filter(|region| *region != "us-east-1");
        if let Some(region) = region.filter(|_| std::ptr::eq(self.client.dialect, &raw const dialects::S3)) {
            let constraint = format!("<LocationConstraint>{}</LocationConstraint>", quick_xml::escape::escape(region));
            request = request
                .document(format!("<CreateBucketConfiguration{S3_NAMESPACE}>{constraint}</CreateBucketConfiguration>"));
        }
        request.send().await.map(drop)
    }

    async fn old_versions(&self, token: &str) -> Result<key_ranges::Page<u64>, TransferError> {
        let Page { objects, next } = listing::old_versions(&self.client, token).await?;
        Ok(key_ranges::Page { objects: objects.iter().map(|object| object.size).collect(), next })
    }

    fn get<'a>(&'a self, key: &'a str, version: Option<&str>) -> Request<'a> {
        let mut request = self.client.request("read", Method::GET, key).encrypted().if_match(version);
        if let Some((name, value)) = self.client.dialect.strict_ranges {
            request = request.header(name, value);
        }
        request
    }

    async fn fetch_range(
        &self,
        key: &str,
        offset: u64,
        length: u64,
    ) -> Result<Option<(Object, Download)>, TransferError> {
        let answer = self.get(key, None).range_and_size(offset, length).await?;
        Ok(answer.map(|(reply, size)| {
            (Object { size, ..object(&self.client, key, &reply) }, Download::of_reply(reply, length))
        }))
    }

    async fn fetch(&self, key: &str, version: Option<&str>, most: u64) -> Result<(Object, Bytes), TransferError> {
        let request = self.client.request("read", Method::GET, key).encrypted().if_match(version);
        let reply = request.expecting(most).read().await?;
        Ok((object(&self.client, key, &reply), reply.body))
    }

    async fn put(&self, key: &str, attributes: &Attributes, payload: &Payload) -> Result<Created, TransferError> {
        let reply = self.client.request("write", Method::PUT, key).payload(payload).create(attributes).await?.reply;
        Ok(created(&self.client, &reply))
    }

    async fn copy(
        &self,
        from: &Client,
        source: &Object,
        key: &str,
        attributes: &Attributes,
    ) -> Result<Option<Created>, TransferError> {
        copy::Copying { client: &self.client, from, source, key }.run(Some(attributes)).await.map(Some)
    }

    async fn complete(&self, key: &str, upload: &str, parts: &[Receipt]) -> Result<Created, TransferError> {
        Ok(created(&self.client, &multipart::complete(&self.client, key, upload, parts).await?))
    }

    async fn delete(&self, key: &str) -> Result<(), TransferError> {
        if_present(self.client.request("remove", Method::DELETE, key).send().await).map(drop)
    }
}
