//! Alibaba Cloud OSS: `oss://BUCKET/PREFIX`.
//!
//! Requests are signed below OpenDAL, for two reasons. OpenDAL omits metadata when initiating a multipart upload,
//! which is where OSS expects it, so files would lose their mode and mtime. It also supports only Signature V1, which
//! OSS no longer offers for new buckets; given a region, this module uses V4 (see "Guide to upgrading from Signature V1
//! to Signature V4" in the OSS developer reference).
//!
//! ETags depend only on content, so rewriting the same bytes with other metadata keeps the version.

use opendal::{HttpTransporter, Operator, services};
use reqsign_aliyun_oss::{Credential, RequestSigner, SigningVersion, StaticCredentialProvider};
use reqsign_core::{Context, Signer};
use reqwest::redirect::Policy;

use super::Objects;
use super::capabilities::{StoreCapabilities, Version};
use super::open::{Opened, endpoint_of, known_options, refuses, split};
use super::transport::{Provider, Transport};
use crate::TransferError;
use crate::backend::attributes::{HeaderNames, Limits};
use crate::backend::dal::transport;
use crate::backend::types::PartLimits;
use crate::location::Location;

/// The options that are known.
const OPTIONS: [&str; 6] =
    ["endpoint", "region", "addressing_style", "access_key_id", "access_key_secret", "security_token"];
/// Metadata of OSS have letters, digits and `-` in their names.
const CAPABILITIES: StoreCapabilities = StoreCapabilities {
    version: Version::ETag,
    md5_etags: true,
    mode: "fluvial-mode",
    kind: "fluvial-kind",
    directory: None,
    parts: PartLimits { smallest: 1 << 20, most: 10_000, in_order: true },
    page: 1000,
    refuses,
};
const LIMITS: Limits = Limits {
    headers: HeaderNames { content: "", metadata: "x-oss-meta-", tags: "x-oss-tagging" },
    name_punctuation: "-",
    names_begin_with_digits: true,
    metadata_bytes: 8192,
    tag_punctuation: Some(" +-=._:/"),
    unicode: false,
};

impl Objects {
    /// A prefix of a bucket of OSS: `oss://BUCKET/PREFIX`. Options are OpenDAL's: `endpoint` (else the public one of the
    /// region), `addressing_style` (`virtual` or `path`) and, among the secrets, `access_key_id`, `access_key_secret` and
    /// `security_token`; without keys, requests are not signed. With `region` (`cn-hangzhou`) they are signed by version 4.
    ///
    /// # Errors
    /// When the URI or an option cannot be used.
    pub(crate) fn oss(location: &Location, rest: &str) -> Result<Self, TransferError> {
        let transport = transport(Policy::none(), &location.redacted());
        let transport = transport.map_err(|why| TransferError::BadLocation { uri: location.redacted(), why })?;
        Self::oss_with_transport(location, rest, transport)
    }

    fn oss_with_transport(location: &Location, rest: &str, inner: HttpTransporter) -> Result<Self, TransferError> {
        let bad = |why: String| TransferError::BadLocation { uri: location.redacted(), why };
        let Opened { bucket, prefix } = split(location, rest, "oss://bucket/prefix")?;
        known_options(location, &OPTIONS)?;
        let region = location.option("region");
        let public = region.map(|region| format!("https://oss-{region}.aliyuncs.com"));
        let endpoint =
            endpoint_of(location, public)?.ok_or_else(|| bad("option `region` or `endpoint` is needed".to_owned()))?;
        let style = location.option("addressing_style").unwrap_or("virtual");
        if !["virtual", "path"].contains(&style) {
            return Err(bad("option `addressing_style` must be `virtual` or `path`".to_owned()));
        }
        let signer = signer(location, bucket, region).map_err(|why| bad(why.to_owned()))?;
        // Disable OpenDAL's signing, which would also look for credentials in the agent's environment.
        let builder = services::Oss::default().root("/").bucket(bucket).endpoint(&endpoint);
        let builder = builder.addressing_style(style).skip_signature();
        let operator = Operator::new(builder).map_err(|error| bad(error.message().to_owned()))?;
        let transport = Transport::new(inner, Provider::Oss { signer }, &LIMITS);
        Ok(Self::new(operator, transport, location.redacted(), format!("{endpoint}/{bucket}"), prefix, CAPABILITIES))
    }
}

/// Builds a signer from the location's credentials, or `None` if it has none.
fn signer(location: &Location, bucket: &str, region: Option<&str>) -> Result<Option<Signer<Credential>>, &'static str> {
    let token = location.option("security_token");
    let keys = match (location.option("access_key_id"), location.option("access_key_secret")) {
        (Some(id), Some(secret)) => StaticCredentialProvider::new(id, secret),
        (None, None) if token.is_some() => return Err("`security_token` is given without keys"),
        (None, None) => return Ok(None),
        _ => return Err("`access_key_id` and `access_key_secret` must be given together"),
    };
    let keys = match token {
        Some(token) => keys.with_security_token(token),
        None => keys,
    };
    let by = RequestSigner::new(bucket);
    let by = match region {
        Some(region) => by.with_signing_version(SigningVersion::V4).with_region(region),
        None => by,
    };
    Ok(Some(Signer::new(Context::new(), keys, by)))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use fluvial_base::manifest::RelativePath;
    use http::request::Parts;
    use http::{Request, Response};
    use opendal::{Buffer, Error, ErrorKind, HttpBody, HttpTransport};

    use super::*;
    use crate::backend::StorageBackend as _;

    /// Records request headers and fails every request.
    #[derive(Clone, Default)]
    struct CapturedRequests(Arc<Mutex<Vec<Parts>>>);

    impl HttpTransport for CapturedRequests {
        async fn fetch(&self, request: Request<Buffer>) -> opendal::Result<Response<HttpBody>> {
            self.0.lock().unwrap().push(request.into_parts().0);
            Err(Error::new(ErrorKind::Unexpected, "no answer"))
        }
    }

    /// The URI, signature and token sent to stat the file `a` with these options.
    async fn sent(options: &[(&str, &str)]) -> (String, String, String) {
        let mut location = Location::new("oss://bucket/x");
        for (key, value) in options {
            location.options.insert((*key).into(), (*value).into());
        }
        let captured = CapturedRequests::default();
        let backend =
            Objects::oss_with_transport(&location, "bucket/x", HttpTransporter::new(captured.clone())).unwrap();
        backend.stat(&RelativePath::parse("a").unwrap()).await.unwrap_err();
        let heads = captured.0.lock().unwrap();
        let header = |name: &str| heads[0].headers.get(name).map_or("", |value| value.to_str().unwrap()).to_owned();
        (heads[0].uri.to_string(), header("authorization"), header("x-oss-security-token"))
    }

    #[tokio::test]
    async fn bucket_is_in_the_host_and_region_in_the_signature() {
        let keys = [("access_key_id", "id"), ("access_key_secret", "secret")];
        let (uri, signature, _) = sent(&[keys[0], keys[1], ("region", "cn-hangzhou")]).await;
        assert_eq!(uri, "https://bucket.oss-cn-hangzhou.aliyuncs.com/x/a");
        assert!(signature.starts_with("OSS4-HMAC-SHA256 Credential=id/"), "{signature}");
        assert!(signature.contains("/cn-hangzhou/oss/aliyun_v4_request,"), "{signature}");
        let endpoint = ("endpoint", "oss.example.org:8080/");
        let (uri, signature, token) = sent(&[keys[0], keys[1], endpoint, ("security_token", "t")]).await;
        assert_eq!((uri.as_str(), token.as_str()), ("https://bucket.oss.example.org:8080/x/a", "t"));
        assert!(signature.starts_with("OSS id:"), "{signature}");
        let (uri, signature, _) = sent(&[endpoint, ("addressing_style", "path")]).await;
        assert_eq!((uri.as_str(), signature.as_str()), ("https://oss.example.org:8080/bucket/x/a", ""));
    }
}
