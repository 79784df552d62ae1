//! ① Mounts and their options: how a Dataset or Storage specifies its location and credentials.
//!
//! Invariant: a spec never contains a secret; secret options refer to keys of a Secret.

use std::collections::BTreeMap;

use fluvial_base::storage::backends::{self, Secrecy};
use fluvial_base::storage::source_filter::SourceFilter;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::MAX_SUBDOMAIN;
use crate::sources::dialect;
use crate::uri::{Uri, UriError, redacted};

/// Whether an option is secret, so that its value must not appear in a spec.
pub fn is_secret_option(key: &str) -> bool {
    backends::secrecy(key) != Secrecy::None || dialect::is_secret(key)
}

/// A key of a Secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct SecretKeySelector {
    pub name: String,
    #[serde(default)]
    pub key: String,
    /// The Secret's namespace; `default` if empty. It applies only if the referring object has no namespace of its own,
    /// and to the Secret `NAMESPACE.NAME-options` in `fluvial-system` of an administrator's dataset.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The cluster whose API server stores the Secret; only its agent reads it. If empty, the hub stores it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster: String,
}

/// An option whose value is kept in a Secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EncryptOption {
    pub name: String,
    #[serde(default)]
    pub value_from: EncryptOptionSource,
}

/// Where the value of a secret option is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EncryptOptionSource {
    #[serde(default)]
    pub secret_key_ref: SecretKeySelector,
}

/// One source of a dataset, mounted at a path of its tree.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Mount {
    /// The source's location, such as `s3://BUCKET/PREFIX`, `pvc://CLAIM` or `local:///DIRECTORY`.
    #[schemars(length(min = 5))]
    pub mount_point: String,
    /// The name of the source's directory in the dataset, unless `path` is set.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Where the source appears in the dataset; empty means `/<name>`, and `/` is the dataset's root.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Settings of the storage backend or the engine, such as `endpoint` and `region`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
    /// Options whose values are in Secrets, such as access keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub encrypt_options: Vec<EncryptOption>,
    /// Nothing is written to this source, whatever the dataset's access modes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// Only files that match one of these patterns, as in `.gitignore`, belong to the dataset. All if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub include: Vec<String>,
    /// Files and directories to leave out, as in `.gitignore`. Takes precedence over `include`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    /// In a folder or claim, treat a symbolic link as the file or directory that it points to.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follow_links: bool,
    /// The cloud that the source is in, for Links and their prices. By default it is taken from a Storage that contains
    /// the source, or from the address.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cloud: String,
    /// The source's region in that cloud.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub region: String,
}

/// The server that a location's options select. The options may use Fluvial's names or those of another engine.
pub(crate) fn server(uri: &str, options: &BTreeMap<String, String>, secret: &[EncryptOption]) -> String {
    let scheme = backends::of_uri(uri).map_or("", |backend| backend.scheme);
    let secret = dialect::translate(scheme, secret.iter().map(|option| (option.name.clone(), ())));
    fluvial_base::storage::place::server(uri, &dialect::options(scheme, options), |key| secret.contains_key(key))
}

impl Mount {
    /// Which of the source's files belong to the dataset.
    pub fn filter(&self) -> SourceFilter {
        SourceFilter { include: self.include.clone(), exclude: self.exclude.clone(), follow_links: self.follow_links }
    }

    /// The path inside the dataset, without slashes at either end; empty for the root.
    pub fn tree_path(&self) -> &str {
        let path = if self.path.is_empty() { &self.name } else { &self.path };
        path.trim_matches('/')
    }
}

/// Checks a location that bytes are read from or written to.
pub fn validate_uri(text: &str, path: &Path, errors: &mut FieldErrors) {
    match Uri::parse(text) {
        Ok(_) => {}
        // This error quotes nothing of the value, since it is unclear where the password ends.
        Err(error @ UriError::Credentials(_)) => errors.push(path, error.to_string()),
        Err(error) => errors.invalid(path, &redacted(text), error),
    }
}

/// Checks the options of one location.
pub fn validate_options(
    options: &BTreeMap<String, String>,
    encrypt_options: &[EncryptOption],
    path: &Path,
    errors: &mut FieldErrors,
) {
    for key in options.keys().filter(|key| is_secret_option(key)) {
        errors.push(
            &path.key("options").key(key),
            "is a secret and must not appear in a spec: put it in a Secret and reference it with encryptOptions",
        );
    }
    validate_encrypt_options(encrypt_options, &path.key("encryptOptions"), errors);
}

/// Returns the options that [`validate_options`] should check for secrets.
///
/// An external engine may have a harmless option with the same name as one backend's secret. Such an option is left out
/// if no mount uses that backend, if its value is a file path, or if the stored object has it already (`is_stored`).
pub(crate) fn without_engine_options(
    options: &BTreeMap<String, String>,
    mounts: &[Mount],
    is_stored: impl Fn(&String, &String) -> bool,
) -> BTreeMap<String, String> {
    let mut options = options.clone();
    options.retain(|key, value| {
        if backends::secrecy(key) != Secrecy::InBackend {
            return true;
        }
        let mut used_backends = mounts.iter().filter_map(|mount| backends::of_uri(&mount.mount_point));
        let is_backend_option = used_backends.any(|backend| backend.option(key).is_some());
        // A base64 key may also begin with a slash, so a value that ends with `=` does not count as a path.
        let is_path = value.starts_with('/') && !value.ends_with('=');
        is_backend_option && !is_path && !is_stored(key, value)
    });
    options
}

/// Checks that each secret option says where its value is.
pub fn validate_encrypt_options(encrypt_options: &[EncryptOption], path: &Path, errors: &mut FieldErrors) {
    for (i, option) in encrypt_options.iter().enumerate() {
        let at = path.index(i);
        let reference = &option.value_from.secret_key_ref;
        for (field, value) in [("name", &reference.name), ("key", &reference.key)] {
            if value.is_empty() {
                errors.required(&at.key("valueFrom").key("secretKeyRef").key(field), "the Secret and its key");
            }
        }
        for (field, value) in [("name", &reference.name), ("namespace", &reference.namespace), ("key", &reference.key)]
        {
            // The message does not quote the value, because the user may have put the secret itself there.
            if value.len() > MAX_SUBDOMAIN {
                let message =
                    format!("must have at most {MAX_SUBDOMAIN} bytes: it refers to a Secret, which holds the value");
                errors.push(&at.key("valueFrom").key("secretKeyRef").key(field), message);
            }
        }
        if option.name.is_empty() {
            errors.required(&at.key("name"), "the name of the option that the Secret's key sets");
        }
    }
}
