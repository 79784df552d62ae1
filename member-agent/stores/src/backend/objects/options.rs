//! The headers that the options of a location add to requests.

use std::borrow::Cow;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use fluvial_base::copies::archive::CLASS_OF_SOURCE;
use fluvial_base::storage::headers;
use md5::Md5;
use sha2::Sha256;
use url::Url;

use super::dialects::{CustomerKey, Dialect, S3};
use crate::access::connect::is_loopback;
use crate::access::location::Location;
use crate::backend::attributes::{AttributeSupport, Attributes};
use crate::error::TransferError;

/// S3's options for new objects. Each is named like its header.
const ENCRYPTION: [&str; 2] = ["server_side_encryption", "server_side_encryption_aws_kms_key_id"];

pub(super) type Header = (Cow<'static, str>, String);

#[derive(Default)]
pub(super) struct Options {
    /// The headers for every request.
    pub(super) always: Vec<Header>,
    /// The headers for requests that create an object.
    pub(super) creating: Vec<Header>,
    /// The headers with the customer's key, which the store uses for encryption but does not keep.
    pub(super) customer_key: Vec<Header>,
    /// The headers with the customer's key for the source of a server-side copy.
    pub(super) source_key: Vec<Header>,
    pub(super) storage_class: Option<String>,
    /// Whether each object keeps the storage class of its source. `storage_class` is then `None`.
    pub(super) keeps_classes: bool,
    /// What the option `headers` sets on the files that a copy writes. The copy applies it, because Fluvial's own
    /// records must not get it.
    pub(super) file_headers: Option<Attributes>,
    /// The project of Google Cloud that pays for the requests.
    pub(super) user_project: Option<String>,
}

impl Options {
    /// Reads a location's options for billing, storage class, encryption and ACL, and converts them to headers.
    pub(super) fn of(location: &Location, dialect: &'static Dialect, endpoint: &str) -> Result<Self, TransferError> {
        let header_value = |option: &str| match location.option(option) {
            Some(value) if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic()) => {
                Err(location.bad(format!("option `{option}` must be printable ASCII without spaces")))
            }
            value => Ok(value.map(str::to_owned)),
        };

        // Collect the headers for every request: the API version, and who pays.
        let user_project = location.option("user_project").map(str::to_owned);
        let payer_headers = [
            ("x-amz-request-payer", location.flag("enable_request_payer")?.then(|| "requester".to_owned())),
            ("x-goog-user-project", user_project.clone()),
        ];
        let version_header = dialect.api_version.map(|(name, value)| (name, Some(value.to_owned())));
        let common_headers = version_header
            .into_iter()
            .chain(payer_headers)
            .filter_map(|(name, value)| Some((name.into(), value?)))
            .collect();

        // Read the storage class. On S3, one special value means that objects keep the class of their source.
        let mut options = Self {
            always: common_headers,
            user_project,
            storage_class: header_value("storage_class")?,
            ..Self::default()
        };
        options.keeps_classes =
            options.storage_class.take_if(|class| class == CLASS_OF_SOURCE && std::ptr::eq(dialect, &S3)).is_some();

        // Collect the headers for encryption and for the ACL of new objects.
        for option in ENCRYPTION {
            let name = format!("x-amz-{}", option.replace('_', "-"));
            options.creating.extend(header_value(option)?.map(|value| (name.into(), value)));
        }
        if let Some(key) = location.option("sse_customer_key") {
            options.add_key(key.trim(), dialect, endpoint).map_err(|why| location.bad(why))?;
        }
        options.creating.extend(header_value("acl")?.map(|value| ("x-amz-acl".into(), value)));

        if let Some(text) = location.option(headers::OPTION) {
            let chosen = Attributes::from_option(text).map_err(|why| location.bad(why))?;
            if let Some(why) = AttributeSupport::new(&dialect.limits).dropped(&chosen) {
                return Err(location.bad(format!("the store cannot keep these headers as they are: {why}")));
            }
            options.file_headers = Some(chosen);
        }
        Ok(options)
    }

    /// Checks the base64 key of the option `sse_customer_key`, and adds the headers that carry it in this dialect.
    fn add_key(&mut self, base64_key: &str, dialect: &Dialect, endpoint: &str) -> Result<(), &'static str> {
        let key = BASE64_STANDARD.decode(base64_key).ok().filter(|key| key.len() == 32);
        let key =
            key.ok_or("option `sse_customer_key` must be 32 bytes in base64, as from `openssl rand -base64 32`")?;
        let (header_stem, hash_name, hash) = match dialect.customer_key {
            CustomerKey::WithSha256 => {
                ("encryption", "key-sha256", BASE64_STANDARD.encode(<Sha256 as sha2::Digest>::digest(key)))
            }
            CustomerKey::WithMd5 => {
                if !self.creating.is_empty() {
                    return Err("`sse_customer_key` and `server_side_encryption` are both set: set only one");
                }
                if !Url::parse(endpoint).is_ok_and(|url| url.scheme() == "https" || is_loopback(&url)) {
                    return Err("`sse_customer_key` needs an https:// endpoint, because requests carry the key");
                }
                let hash = BASE64_STANDARD.encode(<Md5 as md5::Digest>::digest(key));
                ("server-side-encryption-customer", "key-md5", hash)
            }
        };
        for (name, value) in [("algorithm", "AES256"), ("key", base64_key), (hash_name, hash.as_str())] {
            self.customer_key.push((format!("{}{header_stem}-{name}", dialect.vendor).into(), value.to_owned()));
            self.source_key
                .push((format!("{}copy-source-{header_stem}-{name}", dialect.vendor).into(), value.to_owned()));
        }
        Ok(())
    }
}
