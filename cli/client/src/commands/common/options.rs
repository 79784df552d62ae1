//! Storage options: plain ones go into the spec, secret ones into a Secret.
//!
//! Invariants: secret values never appear in a spec, an error or output; the Secret is owned by the object that uses it
//! and is deleted with it.

use std::collections::BTreeMap;
use std::io::Read as _;

use anyhow::{Context as _, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use clap::error::ErrorKind;
use fluvial_kinds::answers::locations::OPTIONS_OF;
use fluvial_kinds::kinds::core::Secret;
use fluvial_kinds::kinds::parts::source::{EncryptOption, EncryptOptionSource, SecretKeySelector, is_secret_option};
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::{Value, json};

use crate::args::pair;
use crate::client::{self, Failure, JSON};
use crate::objects;

/// The maximum size in bytes of a secret that is read from a file.
const MAX_VALUE: u64 = 64 * 1024;

#[derive(Debug, Default, Args)]
pub(crate) struct Options {
    /// A backend option, such as `endpoint=https://s3.example.com`. Known credential options are stored in a Secret.
    #[arg(long = "option", value_name = "KEY=VALUE")]
    options: Vec<String>,
    /// An option that goes into a Secret. VALUE may be env:NAME, file:PATH or @PATH.
    #[arg(long = "secret-option", value_name = "KEY=VALUE")]
    secret_options: Vec<String>,
}

/// Options split into plain and secret ones.
#[derive(Debug, Clone, Default)]
pub(crate) struct SplitOptions {
    pub plain: BTreeMap<String, String>,
    pub secret: BTreeMap<String, SecretString>,
}

impl Options {
    pub(crate) const fn is_empty(&self) -> bool {
        self.options.is_empty() && self.secret_options.is_empty()
    }

    /// Splits the command line's options into plain and secret ones.
    ///
    /// If an option is malformed, the process exits with a usage error. That error does not quote the option, which may
    /// be a secret.
    pub(crate) fn sorted(&self) -> Result<SplitOptions> {
        let exit_with_usage = |option: &str| {
            let message = format!("{option}: expected KEY=VALUE, each key once\n");
            clap::Error::raw(ErrorKind::ValueValidation, message).exit()
        };
        let Some(plain) = parse_pairs(&self.options) else { exit_with_usage("--option") };
        let Some(secret) = parse_pairs(&self.secret_options) else { exit_with_usage("--secret-option") };
        sort(plain, secret)
    }
}

/// Parses `KEY=VALUE` arguments; `None` if one is malformed or a key is repeated.
fn parse_pairs(texts: &[String]) -> Option<BTreeMap<String, String>> {
    let mut found = BTreeMap::new();
    for text in texts {
        let (key, value) = pair(text).ok()?;
        if found.insert(key, value).is_some() {
            return None;
        }
    }
    Some(found)
}

/// Splits parsed options into plain and secret ones.
///
/// `options` comes from `--option`; those of its keys that are known to be credentials become secret. `secret_options`
/// comes from `--secret-option`, whose values may name a file or an environment variable.
pub(crate) fn sort(
    options: BTreeMap<String, String>,
    secret_options: BTreeMap<String, String>,
) -> Result<SplitOptions> {
    let mut split_options = SplitOptions::default();
    for (key, value) in options {
        if is_secret_option(&key) {
            split_options.secret.insert(key, value.into());
        } else {
            split_options.plain.insert(key, value);
        }
    }
    for (key, value) in secret_options {
        if split_options.plain.contains_key(&key) || split_options.secret.contains_key(&key) {
            bail!("--secret-option {key}: also set with --option");
        }
        let SecretValue { value, untrimmed } =
            secret_value(&value).with_context(|| format!("--secret-option {key}"))?;
        if value.expose_secret().is_empty() {
            eprintln!("warning: --secret-option {key} is empty");
        } else if untrimmed.is_some() {
            eprintln!(
                "warning: --secret-option {key}: ignoring white space or a byte order mark around the value; \
                 env:NAME keeps them"
            );
        }
        split_options.secret.insert(key, value);
    }
    Ok(split_options)
}

/// A secret from the command line.
#[derive(Debug)]
pub struct SecretValue {
    pub value: SecretString,
    /// The file's text with its byte order mark and surrounding white space, except final line ends. It is set only if
    /// that differs from `value`.
    ///
    /// Callers may need it because existing data may have been encrypted with this form of the password.
    pub untrimmed: Option<SecretString>,
}

/// Reads a secret argument: the text itself, or the contents of `env:NAME`, `file:PATH` or `@PATH`. A file is trimmed
/// and decoded as restic does with a password file.
pub fn secret_value(text: &str) -> Result<SecretValue> {
    let verbatim = |value: &str| Ok(SecretValue { value: value.into(), untrimmed: None });
    if let Some(variable) = text.strip_prefix("env:") {
        return verbatim(&std::env::var(variable).ok().with_context(|| format!("the variable {variable} is not set"))?);
    }
    let Some(path) = text.strip_prefix("file:").or_else(|| text.strip_prefix('@')) else { return verbatim(text) };
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).with_context(|| format!("reading {path}"))?;
    let size = file.take(MAX_VALUE + 1).read_to_end(&mut bytes).with_context(|| format!("reading {path}"))?;
    if size as u64 > MAX_VALUE {
        bail!("{path} has more than {MAX_VALUE} bytes: use a shorter secret");
    }
    let text =
        decode_text(&bytes).with_context(|| format!("{path} is neither UTF-8 nor UTF-16 with a byte order mark"))?;
    let value = text.trim();
    // Also keep the text with only its final line ends removed, if that differs from the trimmed value.
    let untrimmed = str::from_utf8(&bytes).ok().map(|text| text.trim_end_matches(['\n', '\r']));
    Ok(SecretValue { value: value.into(), untrimmed: untrimmed.filter(|text| *text != value).map(Into::into) })
}

/// Decodes a file as UTF-16 if it starts with a UTF-16 byte order mark, and otherwise as UTF-8. The mark is dropped.
/// Returns `None` for invalid UTF-8.
fn decode_text(bytes: &[u8]) -> Option<String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        const REPLACEMENT: u16 = 0xfffd;
        let units: Vec<u16> = rest.chunks(2).map(|pair| pair.try_into().map_or(REPLACEMENT, unit)).collect();
        Some(String::from_utf16_lossy(&units))
    };
    match bytes {
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    }
}

/// A Secret for the options of one object.
#[derive(Debug)]
pub(crate) struct OptionsSecret {
    namespace: String,
    name: String,
    owner: String,
    values: BTreeMap<String, SecretString>,
}

impl OptionsSecret {
    /// Describes a Secret with these `values`, without storing it yet. `owner` is the label value that names the object
    /// whose options they are, such as `dataset.NAME`.
    pub(crate) fn new(namespace: &str, name: String, owner: String, values: BTreeMap<String, SecretString>) -> Self {
        Self { namespace: namespace.to_owned(), name, owner, values }
    }

    /// The `encryptOptions` entries with which a spec refers to this Secret's values. With `with_namespace`, each also
    /// names the Secret's namespace, as a cluster-scoped object must.
    pub(crate) fn references(&self, with_namespace: bool) -> Vec<EncryptOption> {
        let reference = |key: &String| EncryptOption {
            name: key.clone(),
            value_from: EncryptOptionSource {
                secret_key_ref: SecretKeySelector {
                    name: self.name.clone(),
                    key: key.clone(),
                    namespace: if with_namespace { self.namespace.clone() } else { String::new() },
                    ..SecretKeySelector::default()
                },
            },
        };
        self.values.keys().map(reference).collect()
    }

    fn path(&self) -> String {
        objects::path(&Secret::INFO, &self.namespace, Some(&self.name))
    }

    /// Reads the Secret's current values from the hub. The map is empty if the Secret does not exist or belongs to
    /// another object.
    pub(crate) async fn stored(&self, client: &Client) -> Result<BTreeMap<String, SecretString>> {
        let secret = match client::get(client, &self.path(), JSON).await {
            Err(failure) if failure.is_not_found() => Value::Null,
            secret => secret?,
        };
        if secret["metadata"]["labels"][OPTIONS_OF] != self.owner {
            return Ok(BTreeMap::new());
        }
        let decode = |(key, value): (&String, &Value)| -> Result<(String, SecretString)> {
            let text = value.as_str().and_then(|text| String::from_utf8(STANDARD.decode(text).ok()?).ok());
            Ok((
                key.clone(),
                text.with_context(|| format!("key {key} of secret \"{}\" is not text", self.name))?.into(),
            ))
        };
        secret["data"].as_object().into_iter().flatten().map(decode).collect()
    }

    /// The name of the Secret.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Creates the Secret, replacing one left by an earlier attempt for the same owner.
    ///
    /// # Errors
    /// If an API call fails, or another owner's Secret has the name.
    pub(crate) async fn store(&self, client: &Client) -> Result<()> {
        if self.values.is_empty() {
            return Ok(());
        }
        let data: BTreeMap<&String, String> =
            self.values.iter().map(|(key, value)| (key, STANDARD.encode(value.expose_secret()))).collect();
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "type": "Opaque",
            "metadata": { "name": self.name, "namespace": self.namespace, "labels": { OPTIONS_OF: self.owner } },
            "data": data,
        });
        let collection = objects::path(&Secret::INFO, &self.namespace, None);
        let create = || client::create(client, &collection, &secret);
        match create().await {
            Err(failure) if failure.is_already_exists() => {}
            created => return Ok(created.map(|_| ())?),
        }
        // A Secret of this name exists, so replace it. If its owner was just deleted, the garbage collector may remove
        // it first, so "not found" is no error.
        match self.remove_leftover(client).await {
            Err(error) if error.downcast_ref().is_some_and(Failure::is_not_found) => {}
            removed => removed?,
        }
        create().await?;
        Ok(())
    }

    /// Adds the values to those that the Secret has already, and makes `owner` its owner.
    pub(crate) async fn add_to_stored(mut self, client: &Client, owner: &Value) -> Result<()> {
        for (key, value) in self.stored(client).await? {
            self.values.entry(key).or_insert(value);
        }
        self.store(client).await?;
        self.set_owner(client, owner).await
    }

    /// Deletes the existing Secret of this name. Fails if its label names another owner.
    async fn remove_leftover(&self, client: &Client) -> Result<()> {
        let existing = client::get(client, &self.path(), JSON).await?;
        let owner =
            existing.pointer("/metadata/labels").and_then(|labels| labels.get(OPTIONS_OF)).and_then(Value::as_str);
        if owner != Some(self.owner.as_str()) {
            bail!(
                "secret \"{}\" in namespace \"{}\" conflicts with these options: delete or rename it",
                self.name,
                self.namespace
            );
        }
        client::delete(client, &self.path()).await?;
        Ok(())
    }

    /// Sets the Secret's owner reference, so that it is deleted with its owner.
    pub(crate) async fn set_owner(&self, client: &Client, owner: &Value) -> Result<()> {
        if self.values.is_empty() {
            return Ok(());
        }
        let reference = json!({
            "apiVersion": owner.get("apiVersion"), "kind": owner.get("kind"),
            "name": owner.pointer("/metadata/name"), "uid": owner.pointer("/metadata/uid"),
        });
        let patch = json!({ "metadata": { "ownerReferences": [reference] } });
        client::patch(client, &self.path(), &patch).await?;
        Ok(())
    }
}

/// Creates an object and the Secret that it refers to. A dry run comes first, so that a mistake leaves neither behind.
pub(crate) async fn create_with(client: &Client, path: &str, object: &Value, secret: &OptionsSecret) -> Result<Value> {
    let trial = client::with_query(path, [("dryRun", "All"), client::REQUIRE_REFERENCES]);
    client::create(client, &trial, object).await?;
    secret.store(client).await?;
    let created = match client::create(client, path, object).await {
        Ok(created) => created,
        Err(failure) => {
            // Delete the Secret only if the hub has refused the object. After a timeout (504) or without a response,
            // the object may have been created and would need the Secret.
            if failure.code().is_some_and(|code| code != 504) && !secret.values.is_empty() {
                let _ = client::delete(client, &secret.path()).await;
            }
            return Err(failure.into());
        }
    };
    secret.set_owner(client, &created).await?;
    Ok(created)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    fn exposed_secrets(secrets: &BTreeMap<String, SecretString>) -> BTreeMap<String, String> {
        secrets.iter().map(|(k, v)| (k.clone(), v.expose_secret().to_owned())).collect()
    }

    #[test]
    fn known_credential_options_go_into_the_secret() {
        let sorted = sort(map(&[("endpoint", "http://e"), ("secret_access_key", "k")]), map(&[("x", "y=z")])).unwrap();
        assert_eq!(sorted.plain, map(&[("endpoint", "http://e")]));
        assert_eq!(exposed_secrets(&sorted.secret), map(&[("secret_access_key", "k"), ("x", "y=z")]));
        assert!(!format!("{sorted:?}").contains("y=z"));
    }

    #[test]
    fn secret_values_come_from_files_and_variables() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("key");
        std::fs::write(&file, "hunter2\n").unwrap();
        let value = |text: &str| secret_value(text).map(|secret| secret.value.expose_secret().to_owned());
        assert_eq!(value(&format!("@{}", file.display())).unwrap(), "hunter2");
        assert_eq!(value(&format!("file:{}", file.display())).unwrap(), "hunter2");
        assert_eq!(value("env:CARGO_PKG_NAME").unwrap(), env!("CARGO_PKG_NAME"));
        assert_eq!(value("plain").unwrap(), "plain");
        assert_eq!(
            value("env:FLUVIAL_NO_SUCH_VARIABLE").unwrap_err().to_string(),
            "the variable FLUVIAL_NO_SUCH_VARIABLE is not set"
        );
        assert!(value("@/nonexistent").is_err());
        std::fs::write(&file, "x".repeat(70_000)).unwrap();
        assert!(value(&format!("@{}", file.display())).is_err());
    }

    #[test]
    fn an_option_given_twice_is_refused_without_its_value() {
        let error = sort(map(&[("a", "hunter2")]), map(&[("a", "hunter3")])).unwrap_err();
        assert_eq!(error.to_string(), "--secret-option a: also set with --option");
        assert_eq!(parse_pairs(&["a=1".to_owned(), "a=2".to_owned()]), None);
        assert_eq!(parse_pairs(&["hunter2".to_owned()]), None);
    }

    #[test]
    fn the_spec_refers_to_each_value_and_holds_none() {
        let sorted = sort(BTreeMap::new(), map(&[("token", "hunter2")])).unwrap();
        let secret = OptionsSecret::new("default", "s-options".to_owned(), "storage.s".to_owned(), sorted.secret);
        assert_eq!(
            serde_json::to_value(secret.references(true)).unwrap(),
            json!([{ "name": "token", "valueFrom": { "secretKeyRef": { "name": "s-options", "key": "token", "namespace": "default" } } }])
        );
    }
}
