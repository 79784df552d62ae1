//! The options of an `s3://` location that shape its requests: the style of the address, encryption and storage class.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use url::Url;

use super::checksum::{Header, md5};
use crate::connect::is_loopback;
use crate::location::Location;

/// Options that are sent with every new object, and their headers.
const OBJECT_HEADERS: [(&str, &str); 3] = [
    ("server_side_encryption", "x-amz-server-side-encryption"),
    ("server_side_encryption_aws_kms_key_id", "x-amz-server-side-encryption-aws-kms-key-id"),
    ("storage_class", "x-amz-storage-class"),
];

/// The headers of every request that creates an object.
pub(super) fn object_headers(location: &Location) -> Result<Vec<Header>, String> {
    let mut headers = Vec::new();
    for (option, header) in OBJECT_HEADERS {
        let Some(value) = location.option(option) else { continue };
        if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!("option `{option}` must be printable ASCII without spaces"));
        }
        headers.push((header, value.to_owned()));
    }
    Ok(headers)
}

/// Whether the bucket goes into the host name, if an option says.
pub(super) fn virtual_host(location: &Location) -> Option<bool> {
    let spellings = [("enable_virtual_host_style", "true"), ("force_path_style", "false")];
    spellings.into_iter().find_map(|(option, yes)| Some(location.option(option)? == yes))
}

/// The headers of server-side encryption with the customer's key (SSE-C); none without `sse_customer_key`.
#[derive(Default)]
pub(super) struct CustomerKey {
    /// For the object that a request addresses.
    pub(super) own: Vec<Header>,
    /// For the source of a copy.
    pub(super) source: Vec<Header>,
}

impl CustomerKey {
    pub(super) fn of(location: &Location, endpoint: &str) -> Result<Self, &'static str> {
        let Some(text) = location.option("sse_customer_key").map(str::trim) else { return Ok(Self::default()) };
        let key = BASE64_STANDARD.decode(text).ok().filter(|key| key.len() == 32);
        let key = key.ok_or("`sse_customer_key` must be 32 bytes in base64, as from `openssl rand -base64 32`")?;
        if location.option_keys().any(|option| option.starts_with("server_side_encryption")) {
            return Err("`sse_customer_key` and `server_side_encryption` are both set: set only one");
        }
        if !Url::parse(endpoint).is_ok_and(|url| url.scheme() == "https" || is_loopback(&url)) {
            return Err("`sse_customer_key` needs an https:// endpoint, because requests carry the key");
        }
        let named = |names: [_; 3]| names.into_iter().zip(["AES256".to_owned(), text.to_owned(), md5(&key)]).collect();
        Ok(Self {
            own: named([
                "x-amz-server-side-encryption-customer-algorithm",
                "x-amz-server-side-encryption-customer-key",
                "x-amz-server-side-encryption-customer-key-md5",
            ]),
            source: named([
                "x-amz-copy-source-server-side-encryption-customer-algorithm",
                "x-amz-copy-source-server-side-encryption-customer-key",
                "x-amz-copy-source-server-side-encryption-customer-key-md5",
            ]),
        })
    }
}
