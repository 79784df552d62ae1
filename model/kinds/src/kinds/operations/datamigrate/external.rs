//! ① An end of a DataMigrate that is neither a dataset nor a Storage.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::decoding::field::{FieldErrors, Path};
use crate::kinds::fleet::site;
use crate::kinds::parts::source::{EncryptOption, validate_options, validate_uri};
use crate::sources::dialect;
use crate::uri::Uri;

pub(super) const ONLY_FOR_CLAIMS: &str = "must not be set, except for a target pvc://CLAIM";

/// An external location that is not a Storage, and is never recorded as a copy of the dataset. As a target it must not
/// exist yet, unless it is a PersistentVolumeClaim.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("required" = ["uri"]))]
pub struct ExternalStorage {
    pub uri: String,
    /// For a target `pvc://CLAIM/DIR`: the cluster that has the claim, in the operation's namespace. By default it is
    /// the cluster in which the DataMigrate was created, or else that of the Dataset.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// The same options as for a Storage. Fluid puts them in the URI.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
    /// Options from Secrets of the operation's namespace.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub encrypt_options: Vec<EncryptOption>,
    /// The cloud that the location is in, for Links and their prices. By default it is taken from a Storage that
    /// contains the location, or from the address.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cloud: String,
    /// The location's region in that cloud.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub region: String,
}

impl ExternalStorage {
    /// Whether the location is a PersistentVolumeClaim.
    pub fn is_claim(&self) -> bool {
        Uri::parse(&self.uri).is_ok_and(|uri| uri.is_claim())
    }

    /// Converts a URI in JuiceFS's form `minio://HOST[:PORT]/BUCKET/PREFIX` to `s3://BUCKET/PREFIX`, and moves the host
    /// into the options.
    ///
    /// If the options already name an endpoint and the URI has no port, the URI stays as it is. It then means
    /// `minio://BUCKET/PREFIX`, as in a Dataset.
    pub fn normalized(&self) -> Self {
        let mut storage = self.clone();
        let option_names = self.options.keys().chain(self.encrypt_options.iter().map(|option| &option.name));
        // The option may have another engine's name for `endpoint`, so translate the names first.
        let has_endpoint =
            dialect::translate("s3", option_names.map(|name| (name.clone(), ()))).contains_key("endpoint");
        let is_host =
            |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || ".-:[]".contains(c));
        if let Some((host, rest)) = self.uri.strip_prefix("minio://").and_then(|rest| rest.split_once('/'))
            && is_host(host)
            && (host.contains(':') || !has_endpoint)
        {
            storage.uri = format!("s3://{rest}");
            if !has_endpoint {
                storage.options.insert("minio-url".to_owned(), host.to_owned());
            }
        }
        storage
    }

    /// Checks the location's URI, options and site. A host directory is refused, because it needs a Storage.
    pub(super) fn check(&self, at: &Path, errors: &mut FieldErrors) {
        validate_uri(&self.normalized().uri, &at.key("uri"), errors);
        validate_options(&self.options, &self.encrypt_options, at, errors);
        if !self.is_claim() && !self.cluster.is_empty() {
            errors.push(&at.key("cluster"), ONLY_FOR_CLAIMS);
        }
        site::validate(&self.cloud, &self.region, at, errors);
        if Uri::parse(&self.uri).is_ok_and(|uri| uri.is_folder()) {
            errors.invalid(&at.key("uri"), &self.uri, "is a host directory: create a Storage for it");
        }
    }
}
