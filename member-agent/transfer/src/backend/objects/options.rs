//! The headers that the options of a location add to requests.

use std::borrow::Cow;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use md5::Md5;
use sha2::Sha256;
use url::Url;

use super::dialects::Dialect;
use crate::TransferError;
use crate::connect::is_loopback;
use crate::credentials::Cloud;
use crate::location::Location;

const AZURE_API_VERSION: &str = "2022-11-02";
/// S3's options for new objects. Each is named like its header.
const ENCRYPTION: [&str; 2] = ["server_side_encryption", "server_side_encryption_aws_kms_key_id"];

pub(super) type Header = (Cow<'static, str>, String);

#[derive(Default)]
pub(super) struct Options {
    /// For every request.
    pub(super) always: Vec<Header>,
    /// For requests that create an object.
    pub(super) creating: Vec<Header>,
    /// The key with which the store encrypts objects, and which it does not keep.
    pub(super) customer_key: Vec<Header>,
    /// The same, for the source of a copy.
    pub(super) source_key: Vec<Header>,
    pub(super) storage_class: Option<String>,
    /// The project of Google Cloud that pays for the requests.
    pub(super) user_project: Option<String>,
}

impl Options {
    pub(super) fn of(location: &Location, dialect: &Dialect, endpoint: &str) -> Result<Self, TransferError> {
        let word = |option: &str| match location.option(option) {
            Some(value) if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic()) => {
                Err(location.bad(format!("option `{option}` must be printable ASCII without spaces")))
            }
            value => Ok(value.map(str::to_owned)),
        };
        let user_project = location.option("user_project").map(str::to_owned);
        let always = [
            ("x-ms-version", (dialect.cloud == Cloud::Azure).then(|| AZURE_API_VERSION.to_owned())),
            ("x-amz-request-payer", location.flag("enable_request_payer")?.then(|| "requester".to_owned())),
            ("x-goog-user-project", user_project.clone()),
        ];
        let always = always.into_iter().filter_map(|(name, value)| Some((name.into(), value?))).collect();
        let mut options = Self { always, user_project, storage_class: word("storage_class")?, ..Self::default() };
        for option in ENCRYPTION {
            let name = format!("x-amz-{}", option.replace('_', "-"));
            options.creating.extend(word(option)?.map(|value| (name.into(), value)));
        }
        if let Some(key) = location.option("sse_customer_key") {
            options.add_key(key.trim(), dialect, endpoint).map_err(|why| location.bad(why))?;
        }
        Ok(options)
    }

    fn add_key(&mut self, text: &str, dialect: &Dialect, endpoint: &str) -> Result<(), &'static str> {
        let key = BASE64_STANDARD.decode(text).ok().filter(|key| key.len() == 32);
        let key =
            key.ok_or("option `sse_customer_key` must be 32 bytes in base64, as from `openssl rand -base64 32`")?;
        let (stem, hash_name, hash) = if dialect.cloud != Cloud::Aws {
            ("encryption", "key-sha256", BASE64_STANDARD.encode(<Sha256 as sha2::Digest>::digest(key)))
        } else if !self.creating.is_empty() {
            return Err("`sse_customer_key` and `server_side_encryption` are both set: set only one");
        } else if Url::parse(endpoint).is_ok_and(|url| url.scheme() == "https" || is_loopback(&url)) {
            ("server-side-encryption-customer", "key-md5", BASE64_STANDARD.encode(<Md5 as md5::Digest>::digest(key)))
        } else {
            return Err("`sse_customer_key` needs an https:// endpoint, because requests carry the key");
        };
        for (name, value) in [("algorithm", "AES256"), ("key", text), (hash_name, hash.as_str())] {
            self.customer_key.push((format!("{}{stem}-{name}", dialect.vendor).into(), value.to_owned()));
            self.source_key.push((format!("{}copy-source-{stem}-{name}", dialect.vendor).into(), value.to_owned()));
        }
        Ok(())
    }
}
