//! ① Storage URIs: `file:///dir`, `s3://bucket/prefix`, `oss://bucket/prefix`, `gs://bucket/prefix`,
//! `azblob://container/prefix`, `webhdfs://host:port/dir`, `https://host/dir/`, and, in a Kubernetes cluster,
//! `pvc://claim/dir`.
//!
//! Invariants: a parsed URI has a known scheme, no user, password, query or fragment, and a path without `..`, NUL or
//! empty segments. Its string form is canonical: it uses none of the [`ALIASES`], and has no trailing slash except for
//! HTTP, where that marks a directory.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::names::{NameRule, printable};

/// The schemes that this release can read.
const SCHEMES: &[&str] = &["file", "s3", "oss", "gs", "azblob", "webhdfs", "http", "https", "pvc"];
/// Scheme aliases used by Fluid's engines.
const ALIASES: [(&str, &str); 3] = [("local", "file"), ("minio", "s3"), ("s3a", "s3")];
/// The schemes that this release can write.
const WRITABLE: &[&str] = &["file", "s3", "oss", "gs", "azblob"];

/// A checked location.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Uri {
    scheme: String,
    authority: String,
    path: String,
}

/// Why a string is not a valid storage URI.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum UriError {
    #[error("\"{0}\" is not a URI: write SCHEME://…, for example file:///data/set or s3://bucket/prefix")]
    NotAUri(String),
    #[error("scheme \"{0}\" is not supported: use one of file, s3, oss, gs, azblob, webhdfs, http, https, pvc")]
    Scheme(String),
    #[error("\"{0}\" contains a user or password: pass credentials as options")]
    Credentials(String),
    #[error("\"{0}\" has a query or fragment, which a location must not have")]
    Query(String),
    #[error("\"{0}\" must name an absolute directory without a host: file:///dir")]
    FilePath(String),
    #[error("\"{0}\" needs a {1}")]
    Bucket(String, String),
    #[error("\"{0}\" needs a host: {1}://HOST:PORT/…")]
    Host(String, &'static str),
    #[error("\"{0}\" needs the name of a PersistentVolumeClaim: pvc://CLAIM/DIR")]
    Claim(String),
    #[error("\"{0}\" has a path with \"..\", \".\", an empty part, a backslash or a control character")]
    Path(String),
    #[error("is {0} bytes long; at most 1024 are allowed")]
    TooLong(usize),
}

/// The text of [`Uri::engine`].
pub const ENGINE_URI: &str = "engine://mount";
const MAX_URI: usize = 1024;

/// A store's naming rule for buckets or containers.
struct BucketRule {
    scheme: &'static str,
    /// The store's term: bucket or container.
    of: &'static str,
    holds: fn(&str) -> bool,
    /// The allowed characters besides lower-case letters.
    letters: &'static str,
}

const BUCKET_RULES: [BucketRule; 4] = [
    BucketRule { scheme: "s3", of: "bucket", holds: bucket_name, letters: "digits, '.' or '-'" },
    BucketRule { scheme: "oss", of: "bucket", holds: oss_bucket_name, letters: "digits or '-'" },
    BucketRule { scheme: "gs", of: "bucket", holds: gcs_bucket_name, letters: "digits, '.', '_' or '-'" },
    BucketRule { scheme: "azblob", of: "container", holds: container_name, letters: "digits or '-'" },
];

impl BucketRule {
    fn expectation(&self) -> String {
        let Self { scheme, of, letters, .. } = self;
        format!("{of}: {scheme}://{}/PREFIX (3 to 63 lower-case letters, {letters})", of.to_uppercase())
    }
}

/// The canonical name of a supported scheme; `None` for another engine's scheme.
#[must_use]
pub fn own_scheme(scheme: &str) -> Option<&'static str> {
    let alias = ALIASES.iter().find(|(alias, _)| *alias == scheme).map(|(_, own)| *own);
    alias.or_else(|| SCHEMES.iter().copied().find(|known| *known == scheme))
}

/// A location of any scheme as a message may quote it: without a user, password, query or fragment.
#[must_use]
pub fn redacted(text: &str) -> String {
    let (scheme, rest) = text.split_at(text.find("://").map_or(0, |at| at + "://".len()));
    // These characters are ordinary in the name of a directory.
    if rest.starts_with('/') && scheme.strip_suffix("://").is_none_or(|scheme| own_scheme(scheme) == Some("file")) {
        return text.to_owned();
    }
    // People paste passwords with `/`, `?` or `@` unescaped, so what looks like a port may begin one.
    let may_have_login = rest.split('/').next().is_some_and(|authority| authority.contains([':', '@']));
    let (login, rest) = rest.rsplit_once('@').filter(|_| may_have_login).map_or(("", rest), |(_, rest)| ("…@", rest));
    match rest.find(['?', '#']) {
        Some(at) => format!("{scheme}{login}{}…", &rest[..=at]),
        None => format!("{scheme}{login}{rest}"),
    }
}

impl Uri {
    /// The mount of the dataset's own external engine. Only assignments contain it; [`Self::parse`] refuses it.
    #[must_use]
    pub fn engine() -> Self {
        Self { scheme: "engine".to_owned(), authority: "mount".to_owned(), path: String::new() }
    }

    /// Whether this is [`Self::engine`].
    #[must_use]
    pub fn is_engine(&self) -> bool {
        self.scheme == "engine"
    }

    /// Parses and checks a location.
    ///
    /// # Errors
    /// Names the invalid part and what is expected.
    pub fn parse(text: &str) -> Result<Self, UriError> {
        if text.len() > MAX_URI {
            return Err(UriError::TooLong(text.len()));
        }
        let shown = || printable(&redacted(text));
        let (scheme, rest) = text.split_once("://").ok_or_else(|| UriError::NotAUri(shown()))?;
        let scheme = own_scheme(scheme).ok_or_else(|| UriError::Scheme(printable(scheme)))?;
        let (authority, path) = match rest.find('/') {
            Some(at) => rest.split_at(at),
            None => (rest, ""),
        };
        // A secret key may contain `/`, and no bucket has a colon.
        let is_bucket = BUCKET_RULES.iter().any(|rule| rule.scheme == scheme);
        if authority.contains('@') || (is_bucket && authority.contains(':') && path.contains('@')) {
            return Err(UriError::Credentials(format!("{scheme}://…")));
        }
        if rest.contains(['?', '#']) && scheme != "file" {
            return Err(UriError::Query(shown()));
        }
        if scheme == "file" && (!authority.is_empty() || !path.starts_with('/')) {
            return Err(UriError::FilePath(shown()));
        }
        let broken = BUCKET_RULES.iter().find(|rule| rule.scheme == scheme && !(rule.holds)(authority));
        if let Some(rule) = broken {
            return Err(UriError::Bucket(shown(), rule.expectation()));
        }
        if scheme == "pvc" && NameRule::Dns1123Subdomain.problem(authority).is_some() {
            return Err(UriError::Claim(shown()));
        }
        if !WRITABLE.contains(&scheme) && !host(authority) {
            return Err(UriError::Host(shown(), scheme));
        }
        let (path, tree) = match path.strip_suffix('/') {
            Some(path) => (path, scheme.starts_with("http")),
            None => (path, scheme.starts_with("http") && path.is_empty()),
        };
        let part_ok = |part: &str| {
            !part.is_empty() && part != "." && part != ".." && !part.chars().any(|c| c.is_control() || c == '\\')
        };
        if !path.is_empty() && !path[1..].split('/').all(part_ok) {
            return Err(UriError::Path(shown()));
        }
        let path = if tree { format!("{path}/") } else { path.to_owned() };
        Ok(Self { scheme: scheme.to_owned(), authority: authority.to_owned(), path })
    }

    #[must_use]
    pub fn scheme(&self) -> &str {
        &self.scheme
    }

    /// The bucket of an object store, or the claim; empty for a local path.
    #[must_use]
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// The path: empty for a bucket's (or the file system's) root, else with a leading and without a trailing slash.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Whether only the machines of one cluster can reach it.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.is_folder() || self.is_claim() || self.is_engine()
    }

    /// Whether this is a local directory (`file://`).
    #[must_use]
    pub fn is_folder(&self) -> bool {
        self.scheme == "file"
    }

    /// Whether it is a PersistentVolumeClaim of a Kubernetes cluster, in the dataset's namespace.
    #[must_use]
    pub fn is_claim(&self) -> bool {
        self.scheme == "pvc"
    }

    /// Whether the location is read-only.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        !WRITABLE.contains(&self.scheme.as_str())
    }

    /// Whether writable mounts support this scheme. They write byte ranges, in place or as upload parts.
    #[must_use]
    pub fn takes_mount_writes(&self) -> bool {
        matches!(self.scheme.as_str(), "file" | "s3")
    }

    /// Appends a path segment.
    ///
    /// # Errors
    /// If `part` is not valid in a path, or the URI becomes too long.
    pub fn join(&self, part: &str) -> Result<Self, UriError> {
        Self::parse(&format!("{}/{part}", self.to_string().trim_end_matches('/')))
    }

    /// Whether `other` is this location or is below it.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        self.scheme == other.scheme
            && self.authority == other.authority
            && (other.path == self.path
                || other.path.strip_prefix(&self.path).is_some_and(|rest| rest.starts_with('/')))
    }
}

/// A host name or address, with or without a port.
fn host(authority: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '[' | ']');
    !authority.is_empty() && !authority.starts_with(':') && authority.chars().all(plain)
}

fn bucket_name(name: &str) -> bool {
    let edge = |b: Option<&u8>| b.is_some_and(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    let bytes = name.as_bytes();
    (3..=63).contains(&bytes.len())
        && edge(bytes.first())
        && edge(bytes.last())
        && bytes.iter().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'.' | b'-'))
}

/// OSS bucket names follow the S3 rules, without dots.
fn oss_bucket_name(name: &str) -> bool {
    bucket_name(name) && !name.contains('.')
}

/// GCS bucket names follow the S3 rules, and may have `_` inside.
fn gcs_bucket_name(name: &str) -> bool {
    bucket_name(&name.replace('_', "-")) && !name.starts_with('_') && !name.ends_with('_')
}

/// Azure container names follow the S3 rules, without dots or consecutive hyphens.
fn container_name(name: &str) -> bool {
    bucket_name(name) && !name.contains('.') && !name.contains("--")
}

impl fmt::Display for Uri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.scheme, self.authority, self.path)?;
        if self.scheme == "file" && self.path.is_empty() { f.write_str("/") } else { Ok(()) }
    }
}

impl TryFrom<String> for Uri {
    type Error = UriError;
    fn try_from(text: String) -> Result<Self, UriError> {
        if text == ENGINE_URI { Ok(Self::engine()) } else { Self::parse(&text) }
    }
}

impl From<Uri> for String {
    fn from(uri: Uri) -> Self {
        uri.to_string()
    }
}

/// Whether both URIs are valid, and `inner` is or lies below `outer`.
#[must_use]
pub fn contains(outer: &str, inner: &str) -> bool {
    matches!((Uri::parse(outer), Uri::parse(inner)), (Ok(outer), Ok(inner)) if outer.contains(&inner))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn good_locations_are_canonical() {
        for (text, canonical) in [
            ("file:///data/set/", "file:///data/set"),
            ("s3://bucket", "s3://bucket"),
            ("s3://bucket/a b/ü/", "s3://bucket/a b/ü"),
            ("file:///", "file:///"),
            ("minio://bucket/a/", "s3://bucket/a"),
            ("local:///data", "file:///data"),
            ("oss://bucket-1/a b/", "oss://bucket-1/a b"),
            ("gs://a_bucket.example.org/x", "gs://a_bucket.example.org/x"),
            ("azblob://container/a b/", "azblob://container/a b"),
            ("webhdfs://namenode:9870/data/", "webhdfs://namenode:9870/data"),
            ("https://mirror.example.org/set/", "https://mirror.example.org/set/"),
            ("https://mirror.example.org/set/one.bin", "https://mirror.example.org/set/one.bin"),
            ("http://[::1]:8080", "http://[::1]:8080/"),
            ("pvc://my-claim/models/", "pvc://my-claim/models"),
        ] {
            assert_eq!(Uri::parse(text).map(|u| u.to_string()), Ok(canonical.to_owned()), "{text}");
        }
    }

    #[test]
    fn bad_locations_are_refused() {
        for text in [
            "",
            "data",
            "/data",
            "ftp://host/x",
            "s3://",
            "s3://B/x",
            "s3://ab/x",
            "s3://bucket/a/../b",
            "file:///a/./b",
            "file://host/a",
            "file:///a\0b",
            "file:///a//b",
            "s3://key:secret@bucket/x",
            "s3://bucket/x?y=1",
            "file:///a\\b",
            "webhdfs:///data",
            "oss://",
            "oss://dotted.name/x",
            "oss://under_score/x",
            "gs://",
            "gs://_edge/x",
            "gs://key:secret@bucket/x",
            "azblob://",
            "azblob://dotted.name/x",
            "azblob://two--hyphens/x",
            "https://user:pass@host/x",
            "https://host/x?token=y",
            "http://ho st/x",
            "pvc:///x",
            "pvc://My_Claim/x",
        ] {
            assert!(Uri::parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn errors_never_echo_credentials() {
        for (text, expected) in [
            ("s3://key:hunter2@bucket/x", "\"s3://…\" contains a user or password"),
            ("s3://key:hunter2@bucket/x?region=eu", "\"s3://…\" contains a user or password"),
            ("s3://key:hunter2/K7@bucket/x", "\"s3://…\" contains a user or password"),
            ("s3://key:123/hunter2]@bucket/x", "\"s3://…\" contains a user or password"),
            ("https://ann:hunter2/#@host/x", "\"https://…@host/x\" has a query"),
            ("https://host/f.bin?sig=hunter2", "\"https://host/f.bin?…\" has a query"),
            ("ann:hunter2@host:/data", "\"…@host:/data\" is not a URI"),
        ] {
            let error = Uri::parse(text).unwrap_err().to_string();
            assert!(error.starts_with(expected) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn at_sign_in_a_path_is_no_credential() {
        for text in ["s3://bucket/a:b@2x", "https://host:8443/a@2x", "webhdfs://nn:/user/a@REALM", "file:///a:b@c?d"] {
            assert_eq!(Uri::parse(text).unwrap().to_string(), text);
        }
        for text in ["s3://bucket/a:b@2x", "file:///a:b@c?d", "/a:b@c?d"] {
            assert_eq!(redacted(text), text);
        }
    }

    #[test]
    fn locations_of_other_engines_are_redacted_too() {
        assert_eq!(redacted("ftp://ann:hunter@2@host/data"), "ftp://…@host/data");
        assert_eq!(redacted("juicefs:///data?token=hunter2"), "juicefs:///data?…");
    }

    #[test]
    fn containment_compares_whole_segments() {
        let parent = Uri::parse("s3://bucket/a").unwrap();
        assert!(parent.contains(&Uri::parse("s3://bucket/a/b").unwrap()));
        assert!(parent.contains(&parent));
        assert!(!parent.contains(&Uri::parse("s3://bucket/ab").unwrap()));
    }
}
