//! Where the requests to a bucket go. S3 may ask for another region or style of address.

use url::{Position, Url};

use super::dialects::Addressing;
use super::errors::{INVALID_REGION, PATH_STYLE};
use crate::access::credentials::{Account, s3_endpoints};
use crate::backend::transport::exchange::Reply;
use crate::xml::element;

pub(super) struct Route {
    pub(super) account: Account,
    /// The bucket's URL, without a final slash.
    pub(super) url: String,
    /// Whether the bucket is in the host name.
    is_virtual: bool,
}

impl Route {
    /// Builds the route to a bucket, which goes into the host name if `is_virtual` is set and that is possible. `None`
    /// if the endpoint is not a URL.
    pub(super) fn new(account: Account, addressing: Addressing, bucket: &str, is_virtual: bool) -> Option<Self> {
        let url = Url::parse(&account.endpoint).ok()?;
        // An IP address has no subdomains. With a custom domain, though, the bucket is in the host name only for
        // signing.
        let is_virtual = is_virtual && (url.domain().is_some() || matches!(addressing, Addressing::ByStyleOption));
        let scheme = url.scheme();
        let server = url[Position::BeforeHost..Position::AfterPath].trim_end_matches('/');
        let url = if is_virtual {
            format!("{scheme}://{}.{server}", bucket.to_ascii_lowercase())
        } else {
            format!("{scheme}://{server}/{bucket}")
        };
        Some(Self { account, url, is_virtual })
    }

    /// Returns the route with the region or addressing style that S3's error reply asks for, or `None` if it asks for
    /// no change.
    ///
    /// A `Location` header is never followed: the new host is the endpoint, the bucket's subdomain of it, or AWS's own
    /// host for a region.
    pub(super) fn corrected(&self, bucket: &str, reply: &Reply) -> Option<Self> {
        let text = reply.text();
        let [code, region] = ["Code", "Region"].map(|name| element(&text, name));
        let current_region = self.account.region.as_deref()?;
        let mut account = self.account.clone();
        if !self.is_virtual && code.as_deref().is_some_and(|code| PATH_STYLE.contains(&code)) {
            let is_virtual = true;
            return Self::new(account, Addressing::ByS3Options, bucket, is_virtual).filter(|route| route.is_virtual);
        }
        // Cloudflare R2 rejects a region without naming the right one. Behind a proxy or another host name, only this
        // error code shows that the store is R2.
        let r2_region = || (code.as_deref() == Some(INVALID_REGION)).then_some(s3_endpoints::R2_REGION);
        let requested_region = reply.header("x-amz-bucket-region").or(region.as_deref()).or_else(r2_region)?;
        // The region may become part of a host name, so it is checked.
        let is_dns_label = (1..64).contains(&requested_region.len())
            && requested_region.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        if !is_dns_label || requested_region == current_region || !matches!(reply.status.as_u16(), 301 | 307 | 400) {
            return None;
        }
        if let Some(variant) = s3_endpoints::Variant::of_s3(&account.endpoint, current_region) {
            account.endpoint = s3_endpoints::of_aws("s3", requested_region, variant);
        }
        account.signer = account.signer.in_s3_region(requested_region);
        account.region = Some(requested_region.to_owned());
        Self::new(account, Addressing::ByS3Options, bucket, self.is_virtual)
    }
}
