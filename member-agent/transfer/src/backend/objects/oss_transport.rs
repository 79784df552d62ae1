//! The HTTP transport below OpenDAL for Alibaba Cloud OSS. [`super::oss`] explains why it is needed.

use http::header::{HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request, Response};
use opendal::{Buffer, Error, ErrorKind, HttpBody, HttpTransport, HttpTransporter, Operator};
use reqsign_aliyun_oss::Credential;
use reqsign_core::Signer;

/// The header prefix for user metadata.
const METADATA: &str = "x-oss-meta-";

/// Signs requests, and adds metadata to the one that initiates a multipart upload.
#[derive(Clone)]
pub(super) struct Transport {
    pub(super) inner: HttpTransporter,
    pub(super) signer: Option<Signer<Credential>>,
    pub(super) metadata: HeaderMap,
}

impl Transport {
    /// Returns an operator that initiates a multipart upload with this metadata.
    pub(super) fn beginning_with(&self, operator: &Operator, metadata: &[(String, String)]) -> Operator {
        let headers = metadata.iter().filter_map(|(name, value)| {
            let name = HeaderName::from_bytes(format!("{METADATA}{name}").as_bytes()).ok()?;
            Some((name, HeaderValue::from_str(value).ok()?))
        });
        let transport = HttpTransporter::new(Self { metadata: headers.collect(), ..self.clone() });
        let context = operator.base_context().clone().with_http_transport(transport);
        operator.clone().with_context(context)
    }
}

impl HttpTransport for Transport {
    async fn fetch(&self, request: Request<Buffer>) -> opendal::Result<Response<HttpBody>> {
        let (mut parts, body) = request.into_parts();
        if parts.method == Method::POST && parts.uri.query() == Some("uploads") {
            parts.headers.extend(self.metadata.clone());
        }
        if let Some(signer) = &self.signer {
            let signed = signer.sign(&mut parts, None).await;
            signed.map_err(|_| Error::new(ErrorKind::ConfigInvalid, "requests cannot be signed with these keys"))?;
        }
        self.inner.fetch(Request::from_parts(parts, body)).await
    }
}
