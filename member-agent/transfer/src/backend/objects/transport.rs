//! The HTTP transport below OpenDAL, which adds what OpenDAL cannot express: all content headers, tags, archive tiers, and
//! copies of one version with new metadata. Azure and OSS sign headers, so their requests are signed here, afterwards.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use opendal::{Buffer, Error, ErrorKind, HttpBody, HttpTransport, HttpTransporter, Operator, Result};
use reqsign_core::Signer;
use secrecy::{ExposeSecret as _, SecretString};

use super::wire::{self, add_query, has_query, set_header};
use crate::backend::attributes::{AttributeSupport, Attributes, Limits};

/// How often Azure is asked whether a copy has finished.
const COPY_POLL: Duration = Duration::from_millis(500);

/// A kind of store, with what signs its requests.
#[derive(Clone)]
pub(super) enum Provider {
    Azure { signer: Option<Signer<reqsign_azure_storage::Credential>>, sas_token: Option<SecretString> },
    Oss { signer: Option<Signer<reqsign_aliyun_oss::Credential>> },
    Gcs,
}

/// The keys of the archived objects that a listing has shown.
pub(super) type ArchivedKeys = Arc<Mutex<HashSet<String>>>;

/// What the transport adds to one OpenDAL call.
pub(super) enum Extra {
    None,
    /// A write gives the object these attributes.
    Write(Attributes),
    /// A copy takes exactly this version, and gives the new object these attributes.
    Copy(String, Attributes),
    /// A stat leaves the object's attributes here.
    Stat(Arc<Mutex<Attributes>>),
    List(ArchivedKeys),
}

#[derive(Clone)]
pub(super) struct Transport {
    inner: HttpTransporter,
    provider: Provider,
    pub(super) support: Arc<AttributeSupport>,
    extra: Arc<Extra>,
}

impl Transport {
    pub(super) fn new(inner: HttpTransporter, provider: Provider, limits: &'static Limits) -> Self {
        Self { inner, provider, support: Arc::new(AttributeSupport::new(limits)), extra: Arc::new(Extra::None) }
    }

    /// Returns `operator` with `extra` added to its calls.
    pub(super) fn adding(&self, operator: &Operator, extra: Extra) -> Operator {
        let transport = HttpTransporter::new(Self { extra: Arc::new(extra), ..self.clone() });
        let context = operator.base_context().clone().with_http_transport(transport);
        operator.clone().with_context(context)
    }

    async fn send(&self, mut request: Parts, body: Buffer) -> Result<Response<HttpBody>> {
        let signed = match &self.provider {
            Provider::Azure { signer: Some(signer), .. } => signer.sign(&mut request, None).await,
            Provider::Oss { signer: Some(signer) } => signer.sign(&mut request, None).await,
            _ => Ok(()),
        };
        signed.map_err(|_| Error::new(ErrorKind::ConfigInvalid, "requests cannot be signed with these keys"))?;
        self.inner.fetch(Request::from_parts(request, body)).await
    }

    /// Sends a request with the headers of `attributes`, and again without tags if the store may have refused those.
    async fn create(&self, mut request: Parts, body: Buffer, attributes: &Attributes) -> Result<Response<HttpBody>> {
        let names = &self.support.limits.headers;
        for (name, value) in attributes.to_headers(names) {
            set_header(&mut request, &name, &value)?;
        }
        let mut first = self.send(request.clone(), body.clone()).await?;
        if attributes.tags.is_empty() || !is_refusal(first.status()) {
            return Ok(first);
        }
        let error = wire::peek(&mut first).await?;
        request.headers.remove(names.tags);
        let second = self.send(request, body).await?;
        if second.status().is_success() {
            self.support.tags_refused(attributes, &String::from_utf8_lossy(&error));
        }
        Ok(second)
    }

    async fn write(&self, mut request: Parts, mut body: Buffer, attributes: &Attributes) -> Result<Response<HttpBody>> {
        let is_whole = request.method == Method::PUT && request.uri.query().is_none();
        if is_whole || has_query(&request, "uploads") || has_query(&request, "comp=blocklist") {
            return self.create(request, body, attributes).await;
        }
        if has_query(&request, "uploadType=media") {
            body = wire::gcs_upload(&mut request, body, attributes)?;
        }
        self.send(request, body).await
    }

    async fn copy(
        &self,
        mut request: Parts,
        body: Buffer,
        version: &str,
        attributes: &Attributes,
    ) -> Result<Response<HttpBody>> {
        let etag = format!("\"{version}\"");
        match &self.provider {
            Provider::Gcs if request.uri.path().contains("/rewriteTo/") => {
                add_query(&mut request, &format!("ifSourceGenerationMatch={version}"))?;
                let body = wire::gcs_resource(attributes);
                set_header(&mut request, "content-type", "application/json")?;
                request.headers.insert(CONTENT_LENGTH, body.len().into());
                self.send(request, body.into()).await
            }
            Provider::Oss { .. } if request.method == Method::PUT => {
                set_header(&mut request, "x-oss-copy-source-if-match", &etag)?;
                set_header(&mut request, "x-oss-metadata-directive", "REPLACE")?;
                set_header(&mut request, "x-oss-tagging-directive", "Replace")?;
                request.headers.insert(CONTENT_LENGTH, 0.into());
                self.create(request, body, attributes).await
            }
            Provider::Azure { sas_token, .. } if let Some(source) = request.headers.remove("x-ms-copy-source") => {
                let target = request.clone();
                let token = sas_token.as_ref().map(|token| format!("?{}", token.expose_secret())).unwrap_or_default();
                set_header(&mut request, "x-ms-copy-source", &format!("{}{token}", source.to_str().unwrap_or("")))?;
                set_header(&mut request, "x-ms-source-if-match", &etag)?;
                let accepted = self.create(request, body, attributes).await?;
                if accepted.status().is_success() {
                    self.finish_azure_copy(target, attributes).await?;
                }
                Ok(accepted)
            }
            _ => self.send(request, body).await,
        }
    }

    /// Copy Blob may finish after its response, and keeps the source's content headers. The caller has the deadline.
    async fn finish_azure_copy(&self, mut target: Parts, attributes: &Attributes) -> Result<()> {
        let names = &self.support.limits.headers;
        let mut head = target.clone();
        head.method = Method::HEAD;
        let copied = loop {
            let response = self.send(head.clone(), Buffer::new()).await?;
            match response.headers().get("x-ms-copy-status").and_then(|status| status.to_str().ok()) {
                Some("pending") => tokio::time::sleep(COPY_POLL).await,
                Some("success") => break Attributes::from_headers(response.headers(), names.metadata),
                _ => return Err(not_copied()),
            }
        };
        if copied.content_headers() == attributes.content_headers() {
            return Ok(());
        }
        add_query(&mut target, "comp=properties")?;
        for (name, value) in attributes.content_headers() {
            set_header(&mut target, &format!("{}{name}", names.content), &value)?;
        }
        self.send(target, Buffer::new()).await?.status().is_success().then_some(()).ok_or_else(not_copied)
    }

    async fn stat(&self, mut request: Parts, found: &Mutex<Attributes>) -> Result<Response<HttpBody>> {
        let mut response = self.send(request.clone(), Buffer::new()).await?;
        if !response.status().is_success() {
            return Ok(response);
        }
        let keep = |attributes| *found.lock().unwrap_or_else(PoisonError::into_inner) = attributes;
        let (count, query) = match self.provider {
            Provider::Azure { .. } => ("x-ms-tag-count", "comp=tags"),
            Provider::Oss { .. } => ("x-oss-tagging-count", "tagging"),
            Provider::Gcs => {
                keep(wire::gcs_attributes(&wire::peek(&mut response).await?));
                return Ok(response);
            }
        };
        let mut attributes = Attributes::from_headers(response.headers(), self.support.limits.headers.metadata);
        if response.headers().get(count).is_some_and(|count| count != "0") {
            request.method = Method::GET;
            add_query(&mut request, query)?;
            let mut tags = self.send(request, Buffer::new()).await?;
            match tags.status() {
                StatusCode::OK => attributes.read_tags(Ok(&wire::peek(&mut tags).await?)),
                status if is_refusal(status) => attributes.read_tags(Err(&format!("the store returned {status}"))),
                _ => return Ok(tags),
            }
        }
        keep(attributes);
        Ok(response)
    }
}

/// The store did not make a copy: the source is another version, too large or archived. OpenDAL reports unexpected
/// errors of a copy like outages, hence this kind.
fn not_copied() -> Error {
    Error::new(ErrorKind::ConditionNotMatch, "the store did not copy this version")
}

/// Whether a store may mean that it has no tags, or none for these credentials.
fn is_refusal(status: StatusCode) -> bool {
    matches!(status.as_u16(), 400 | 401 | 403 | 501)
}

impl HttpTransport for Transport {
    async fn fetch(&self, request: Request<Buffer>) -> Result<Response<HttpBody>> {
        let (mut request, body) = request.into_parts();
        // GCS would otherwise decompress objects with `Content-Encoding: gzip`, ignoring the range and the listed size.
        if has_query(&request, "alt=media") {
            set_header(&mut request, ACCEPT_ENCODING.as_str(), "gzip")?;
        }
        match &*self.extra {
            Extra::Write(attributes) => self.write(request, body, attributes).await,
            Extra::Copy(version, attributes) => {
                let response = self.copy(request, body, version, attributes).await?;
                if matches!(response.status().as_u16(), 400 | 405 | 409 | 412 | 501) {
                    return Err(not_copied());
                }
                Ok(response)
            }
            // A POST is the exchange of a service account's key for a token.
            Extra::Stat(found) if request.method != Method::POST => self.stat(request, found).await,
            // GCS reads objects of every storage class without a restore.
            Extra::List(archived) if !matches!(self.provider, Provider::Gcs) => {
                let mut response = self.send(request, body).await?;
                let keys = wire::archived_keys(&wire::peek(&mut response).await?);
                archived.lock().unwrap_or_else(PoisonError::into_inner).extend(keys);
                Ok(response)
            }
            _ => self.send(request, body).await,
        }
    }
}
