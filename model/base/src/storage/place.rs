//! Places. A place is a path in a store, in a form that does not depend on how its URI is spelt. Sources, copies,
//! repositories and exports are all compared with [`Place::overlap`].
//!
//! Names alone cannot always decide an overlap: a folder may be a link, and two addresses may lead to one server. The
//! answer is then [`Overlap::Possible`], and an agent checks the store itself.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::storage::backends::{self, AWS_SERVER, AZURE_DOMAIN, Authority, DefaultServer, GOOGLE_SERVER};

/// The kinds of stores that Fluvial writes to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub enum StoreKind {
    #[default]
    Folder,
    Bucket,
    Sftp,
}

/// A path in a store.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub struct Place {
    #[serde(default)]
    pub kind: StoreKind,
    /// The server or, for a folder, its machine or file system. Empty if unknown.
    pub server: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub bucket: String,
    /// The path, with a leading and without a trailing slash. Empty for the top of the store.
    pub path: String,
}

/// Whether two places have files in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Overlap {
    No,
    /// The names do not decide the question, so an agent has to check the store.
    Possible,
    Yes,
}

impl Place {
    /// Normalises a URI to a `Place`. Returns `None` if Fluvial never writes to stores of this scheme.
    ///
    /// `server` is the [`server`] that the URI's options select or, for a folder, its machine. A host in the URI itself
    /// takes precedence.
    pub fn new(uri: &str, server: &str) -> Option<Self> {
        let backend = backends::of_uri(uri).filter(|backend| backend.is_writable())?;
        let rest = uri.split_once("://")?.1;
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (kind, server, bucket) = match (backend.authority, authority.rsplit_once('@')) {
            (Authority::None, _) => (StoreKind::Folder, server.to_owned(), ""),
            (Authority::UserAtHost, login) => {
                let host = login.map_or(authority, |(_, host)| host).to_ascii_lowercase();
                (StoreKind::Sftp, host.strip_suffix(":22").unwrap_or(&host).to_owned(), "")
            }
            (_, Some((bucket, host))) => (StoreKind::Bucket, canonical_server(host), bucket),
            (_, None) => (StoreKind::Bucket, server.to_owned(), authority),
        };
        Some(Self { kind, server, bucket: bucket.to_owned(), path: path.trim_end_matches('/').to_owned() })
    }

    /// Whether the path of `other` equals this path or is below it. The servers are not compared.
    pub fn contains_path(&self, other: &Self) -> bool {
        (self.kind, &self.bucket) == (other.kind, &other.bucket) && is_within(&other.path, &self.path)
    }

    /// Whether `other` is known to be this place or to lie inside it.
    pub fn contains(&self, other: &Self) -> bool {
        self.contains_path(other) && self.overlap(other) == Overlap::Yes
    }

    /// Whether either path equals or contains the other. The servers are not compared.
    pub fn is_nested_with(&self, other: &Self) -> bool {
        self.contains_path(other) || other.contains_path(self)
    }

    /// Whether two places have files in common, as far as their names can tell.
    pub fn overlap(&self, other: &Self) -> Overlap {
        let are_servers_known = !self.server.is_empty() && !other.server.is_empty();
        let is_same_server = are_servers_known && self.server == other.server;
        if self.kind != other.kind {
            return Overlap::No;
        }
        if is_same_server && self.is_nested_with(other) {
            return Overlap::Yes;
        }
        match self.kind {
            StoreKind::Folder if are_servers_known && !is_same_server => Overlap::No,
            // Different paths may still overlap, because any path may be a symbolic link.
            StoreKind::Folder | StoreKind::Sftp => Overlap::Possible,
            StoreKind::Bucket if !self.is_nested_with(other) => Overlap::No,
            // The servers differ here. Two public clouds never share a bucket, but other addresses may be aliases.
            StoreKind::Bucket if is_cloud(&self.server) && is_cloud(&other.server) => Overlap::No,
            StoreKind::Bucket => Overlap::Possible,
        }
    }
}

/// Whether `path` is `above` or lies below it. Neither ends with a slash.
pub fn is_within(path: &str, above: &str) -> bool {
    path.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether a normalised server name is that of AWS, Google Cloud or an Azure storage account.
fn is_cloud(server: &str) -> bool {
    [AWS_SERVER, GOOGLE_SERVER].contains(&server) || server.ends_with(AZURE_DOMAIN)
}

/// The server that a bucket's options select. Empty if the location is not a bucket, or if the server is set in a
/// Secret, whose value only agents know.
pub fn server(uri: &str, options: &BTreeMap<String, String>, is_secret: impl Fn(&str) -> bool) -> String {
    let bucket = backends::of_uri(uri).filter(|backend| matches!(backend.authority, Authority::Bucket(_)));
    let Some((scheme, store)) = bucket.and_then(|backend| Some((backend.scheme, backend.store?))) else {
        return String::new();
    };
    let option = |key: &str| options.get(key).filter(|value| !value.is_empty());
    if is_secret("endpoint") || is_secret("connection_string") {
        return String::new();
    }
    match (option("endpoint"), store.default_server) {
        (Some(endpoint), _) => canonical_server(endpoint),
        (None, DefaultServer::Host(host)) => host.to_owned(),
        (None, DefaultServer::OfAccount(domain)) => {
            option("account_name").map(|account| format!("{account}{domain}")).unwrap_or_default()
        }
        (None, DefaultServer::Regional) => scheme.to_owned(),
    }
}

/// Normalises a server's address by removing the differences that do not matter: scheme, login, letter case, default
/// port and AWS region.
fn canonical_server(address: &str) -> String {
    let address = address.trim().to_ascii_lowercase();
    let rest = address.split_once("://").map_or(&*address, |(_, rest)| rest);
    let rest = rest.split(['?', '#']).next().unwrap_or_default();
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = host.rsplit_once('@').map_or(host, |(_, host)| host);
    let host = host.strip_suffix(":443").or(host.strip_suffix(":80")).unwrap_or(host).trim_end_matches('.');
    if host.ends_with(".amazonaws.com") && (host.starts_with("s3.") || host.starts_with("s3-")) {
        return AWS_SERVER.to_owned();
    }
    host.replace(".dfs.core.windows.net", AZURE_DOMAIN) + path.trim_end_matches('/')
}

/// Where a dataset's source folder was found. The dataset stays bound to that machine and file system.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SourceFolder {
    pub uri: String,
    pub cluster: String,
    /// Identifies the machine by its boot ID and mount namespace. This field and the following ones are empty until an
    /// agent reports them.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub machine: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mount_point: String,
    /// The type of the file system, such as `ext4`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub file_system: String,
    /// The folder's path within that file system.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub place: Option<Place>,
    /// The folder is on a network file system, so other machines may see the same folder.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_network: bool,
    /// The URI of the dataset's copy in which the folder lies, once links are followed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub in_copy: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(text: &str) -> Place {
        let mut words = text.split(' ');
        let uri = words.next().unwrap();
        let options: BTreeMap<String, String> =
            words.map(|word| word.split_once('=').unwrap()).map(|(key, value)| (key.into(), value.into())).collect();
        let is_secret = |key: &str| options.get("secret").is_some_and(|secret| secret == key);
        let server = options.get("machine").cloned().unwrap_or_else(|| server(uri, &options, is_secret));
        Place::new(uri, &server).unwrap()
    }

    #[test]
    fn places_are_compared_by_what_they_are() {
        use Overlap::{No, Possible, Yes};
        for (one, other, expected) in [
            ("s3://b/data", "s3://b/data/raw endpoint=https://s3.eu-west-1.amazonaws.com/", Yes),
            ("s3://b endpoint=HTTPS://Store.Example:443/", "minio://b/x endpoint=store.example", Yes),
            ("s3://b/data", "s3://b/data2", No),
            ("s3://b/data", "s3://c/data", No),
            ("s3://b/data", "gs://b/data", No),
            ("s3://b/data endpoint=https://storage.googleapis.com", "gs://b/data", Yes),
            ("s3://b/d endpoint=http://localhost:9000", "s3://b/d endpoint=http://127.0.0.1:9000", Possible),
            ("s3://b/d endpoint=http://localhost:9000", "s3://b/e endpoint=http://127.0.0.1:9000", No),
            ("s3://b/d secret=endpoint", "s3://b/d secret=endpoint", Possible),
            ("azblob://c/d account_name=one", "abfss://c@one.dfs.core.windows.net/d/e", Yes),
            ("azblob://c/d account_name=one", "azblob://c/d account_name=two", No),
            ("sftp://me@Host:22/srv/d", "sftp://host/srv", Yes),
            ("sftp://me@host/~/d", "sftp://me@host/home/me/d", Possible),
            ("file:///data machine=a", "file:///data/set machine=a", Yes),
            ("file:/// machine=a", "file:///data machine=a", Yes),
            ("file:///data machine=a", "file:///link machine=a", Possible),
            ("file:///data machine=a", "file:///data machine=b", No),
            ("file:///data machine=a", "file:///data", Possible),
            ("file:///b machine=a", "s3://b", No),
        ] {
            assert_eq!(place(one).overlap(&place(other)), expected, "{one} and {other}");
            assert_eq!(place(other).overlap(&place(one)), expected, "{other} and {one}");
        }
        assert_eq!(Place::new("https://host/data", ""), None);
    }

    #[test]
    fn server_has_no_login_or_query() {
        assert_eq!(place("s3://b endpoint=https://me:secret@host:9000/x/?sig=secret").server, "host:9000/x");
    }
}
