//! Azure Blob Storage: `azblob://CONTAINER/PREFIX`. Azure discards uncommitted blocks after a week.

use opendal::{Operator, services};
use reqsign_azure_storage::{RequestSigner, StaticCredentialProvider};
use reqsign_core::{Context, Signer};
use reqwest::redirect::Policy;

use super::Objects;
use super::capabilities::{StoreCapabilities, Version};
use super::open::{Opened, endpoint_of, known_options, split};
use super::transport::{Provider, Transport};
use crate::TransferError;
use crate::backend::attributes::{HeaderNames, Limits};
use crate::backend::dal::transport;
use crate::backend::types::PartLimits;
use crate::location::Location;

/// The options that are known.
const OPTIONS: [&str; 4] = ["endpoint", "account_name", "account_key", "sas_token"];
/// Azure's ETag changes on every write, including metadata updates. Metadata names cannot contain `-`.
const CAPABILITIES: StoreCapabilities = StoreCapabilities {
    version: Version::ETag,
    md5_etags: false,
    mode: "fluvial_mode",
    kind: "fluvial_kind",
    directory: Some("hdi_isfolder"),
    parts: PartLimits { smallest: 1 << 20, most: 50_000, in_order: true },
    page: 5000,
    refuses,
};
const LIMITS: Limits = Limits {
    headers: HeaderNames { content: "x-ms-blob-", metadata: "x-ms-meta-", tags: "x-ms-tags" },
    name_punctuation: "_",
    names_begin_with_digits: false,
    metadata_bytes: 8192,
    tag_punctuation: Some(" +-=._:/"),
    unicode: false,
};

/// Azure treats `\` as `/` and strips trailing dots from names.
fn refuses(key: &str) -> Option<&'static str> {
    if key.encode_utf16().count() > 1024 {
        return Some("with its prefix it is longer than the 1,024 characters that Azure allows for a name");
    }
    let other = key.split('/').any(|part| part.contains('\\') || part.ends_with('.'));
    other.then_some("Azure does not allow a name that contains a backslash or ends with a dot")
}

impl Objects {
    /// A prefix of a container of Azure: `azblob://CONTAINER/PREFIX`. Options are OpenDAL's: `account_name`, `endpoint` (else
    /// that of the account in the public cloud) and, among the secrets, `account_key` or `sas_token`; without either,
    /// requests are not signed.
    ///
    /// # Errors
    /// When the URI or an option cannot be used.
    pub(crate) fn azblob(location: &Location, rest: &str) -> Result<Self, TransferError> {
        let bad = |why: String| TransferError::BadLocation { uri: location.redacted(), why };
        let Opened { bucket, prefix } = split(location, rest, "azblob://container/prefix")?;
        known_options(location, &OPTIONS)?;
        let (account, key, token) =
            (location.option("account_name"), location.option("account_key"), location.option("sas_token"));
        let public = account.map(|account| format!("https://{account}.blob.core.windows.net"));
        let endpoint = endpoint_of(location, public)?
            .ok_or_else(|| bad("option `account_name` or `endpoint` is needed".to_owned()))?;
        let builder = services::Azblob::default().root("/").container(bucket).endpoint(&endpoint);
        let token = token.map(|token| token.trim_start_matches('?'));
        let (builder, keys) = match (key, token) {
            (Some(_), Some(_)) => {
                return Err(bad("`account_key` and `sas_token` are both set: set only one".to_owned()));
            }
            (Some(key), None) => {
                let account = account.ok_or_else(|| bad("`account_key` is given without `account_name`".to_owned()))?;
                // OpenDAL checks the form of the key.
                (builder.account_key(key), Some(StaticCredentialProvider::new_shared_key(account, key)))
            }
            (None, Some(token)) => (builder, Some(StaticCredentialProvider::new_sas_token(token))),
            (None, None) => (builder, None),
        };
        // The transport signs. OpenDAL would also look for credentials in the agent's environment.
        let operator = Operator::new(builder.skip_signature()).map_err(|error| bad(error.message().to_owned()))?;
        let inner = transport(Policy::none(), &location.redacted()).map_err(bad)?;
        let signer = keys.map(|keys| Signer::new(Context::new(), keys, RequestSigner::new()));
        let transport = Transport::new(inner, Provider::Azure { signer, sas_token: token.map(Into::into) }, &LIMITS);
        Ok(Self::new(operator, transport, location.redacted(), format!("{endpoint}/{bucket}"), prefix, CAPABILITIES))
    }
}
