//! ① Storage URIs, such as `file:///dir` or `s3://bucket/prefix`, checked against the table of [`backends`].
//!
//! Invariants: a parsed URI has a known scheme, no password, query or fragment, and a path without `..`, NUL or empty
//! segments. Its string form is canonical: it uses no alias of a scheme, and has no trailing slash except for HTTP,
//! where that marks a directory.

use std::fmt;

use fluvial_base::helpers::text::printable;
use fluvial_base::storage::backends::hf::RepositoryPath;
use fluvial_base::storage::backends::{self, Authority, Backend, BucketRule, Writes};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::decoding::names::NameRule;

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
    #[error("scheme \"{0}\" is not supported: use one of {all}", all = backends::schemes(|_| true))]
    Scheme(String),
    #[error("\"{0}\" contains a user or password: pass credentials as options")]
    Credentials(String),
    #[error("\"{0}\" has a query or fragment, which a location must not have")]
    Query(String),
    #[error("\"{0}\" must name an absolute directory without a host: file:///dir")]
    FilePath(String),
    #[error("\"{0}\" needs a {1}")]
    Needs(String, String),
    #[error("\"{0}\" needs the name of a PersistentVolumeClaim: pvc://CLAIM/DIR")]
    Claim(String),
    #[error("\"{0}\" has a path with \"..\", \".\", an empty part, a backslash or a control character")]
    Path(String),
    #[error("is {0} bytes long; at most 1024 are allowed")]
    TooLong(usize),
}

/// The text of [`Uri::engine`].
pub const ENGINE_URI: &str = "engine://mount";
/// How the text of a [`Uri::cache`] begins.
pub const CACHE_PREFIX: &str = "cache://";
const MAX_URI: usize = 1024;

/// Whether a mount point with this scheme must be a valid [`Uri`]. Other schemes may be meant for an external engine.
pub fn is_reserved_scheme(scheme: &str) -> bool {
    // Earlier releases did not know the alias `az`, so stored mounts may use it in an engine's syntax, or as a host
    // name.
    scheme != "az" && backends::find(scheme).is_some_and(|backend| !backend.is_shared_with_engines)
}

/// Removes the user, password, query and fragment from a location of any scheme, so that a message can quote it.
pub fn redacted(text: &str) -> String {
    let (scheme, rest) = text.split_at(text.find("://").map_or(0, |offset| offset + "://".len()));
    let backend = backends::of_uri(text);
    // A local path needs no redaction: `@`, `?` and `#` are ordinary characters in the name of a directory.
    let is_local_scheme =
        scheme.is_empty() || backend.is_some_and(|backend| matches!(backend.authority, Authority::None));
    if is_local_scheme && rest.starts_with('/') {
        return text.to_owned();
    }
    // People paste passwords with an unescaped `/`, `?` or `@`. So text after a colon may be the start of a password,
    // even if it looks like a port.
    let may_have_login = rest.split('/').next().is_some_and(|authority| authority.contains([':', '@']));
    // Hadoop's older schemes for Azure put the container before the `@`, as `abfss` does.
    let syntax = if matches!(scheme, "wasb://" | "wasbs://") { Some(&backends::ABFS) } else { backend };
    let is_login =
        |(login, _): &(&str, &str)| may_have_login && !syntax.is_some_and(|backend| backend.is_name_before_at(login));
    let (login_mask, address) = match rest.rsplit_once('@').filter(is_login) {
        Some((_, after_login)) => ("…@", after_login),
        None => ("", rest),
    };
    match backends::query_start(backend, address) {
        Some(offset) => format!("{scheme}{login_mask}{}…", &address[..=offset]),
        None => format!("{scheme}{login_mask}{address}"),
    }
}

impl Uri {
    /// The internal URI for the files that the dataset's external engine has mounted. Only assignments contain it;
    /// [`Self::parse`] refuses it.
    pub fn engine() -> Self {
        Self { scheme: "engine".to_owned(), authority: "mount".to_owned(), path: String::new() }
    }

    /// Whether this is [`Self::engine`].
    pub fn is_engine(&self) -> bool {
        self.scheme == "engine"
    }

    /// The internal URI for a cluster's cache of the version with this root. Only assignments contain it;
    /// [`Self::parse`] refuses it.
    pub fn cache(root: &str) -> Self {
        Self { scheme: "cache".to_owned(), authority: root.to_owned(), path: String::new() }
    }

    /// Whether this is a [`Self::cache`].
    pub fn is_cache(&self) -> bool {
        self.scheme == "cache"
    }

    /// Parses and checks a location.
    ///
    /// # Errors
    /// Names the invalid part and what is expected.
    pub fn parse(text: &str) -> Result<Self, UriError> {
        if text.len() > MAX_URI {
            return Err(UriError::TooLong(text.len()));
        }
        let redacted_text = || printable(&redacted(text));
        let (scheme, rest) = text.split_once("://").ok_or_else(|| UriError::NotAUri(redacted_text()))?;
        let backend = backends::find(scheme).ok_or_else(|| UriError::Scheme(printable(scheme)))?;
        let scheme = backend.scheme;
        let (authority, path) = match rest.find('/') {
            Some(slash) => rest.split_at(slash),
            None => (rest, ""),
        };

        // Check the part before the path. Only a local path may contain `?` and `#`.
        if has_credentials(backend, authority, path) {
            return Err(UriError::Credentials(format!("{scheme}://…")));
        }
        if backends::query_start(Some(backend), rest).is_some() && !matches!(backend.authority, Authority::None) {
            return Err(UriError::Query(redacted_text()));
        }
        check_authority(backend, authority, rest, redacted_text)?;

        // Normalize and check the path. Only the URI of a web server keeps a final slash, which marks a directory.
        let is_web = matches!(backend.authority, Authority::WebHost);
        let (path, is_web_directory) = match path.strip_suffix('/') {
            Some(path) => (path, is_web),
            None => (path, is_web && path.is_empty()),
        };
        let is_valid_component = |part: &str| {
            !part.is_empty() && part != "." && part != ".." && !part.chars().any(|c| c.is_control() || c == '\\')
        };
        if !path.is_empty() && !path[1..].split('/').all(is_valid_component) {
            return Err(UriError::Path(redacted_text()));
        }
        let path = if is_web_directory { format!("{path}/") } else { path.to_owned() };
        Ok(Self { scheme: scheme.to_owned(), authority: authority.to_owned(), path })
    }

    pub fn scheme(&self) -> &str {
        &self.scheme
    }

    /// The URI's row in the table of backends; `None` for [`Self::engine`] and [`Self::cache`].
    pub fn backend(&self) -> Option<&'static Backend> {
        backends::find(&self.scheme)
    }

    /// Whether the location is in an object store.
    pub fn is_object_store(&self) -> bool {
        self.backend().is_some_and(|backend| !backend.capabilities.has_directories())
    }

    /// What precedes the path, such as a bucket, host or claim; empty for a local path.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// The path: empty for a bucket's (or the file system's) root, else with a leading and without a trailing slash.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Whether only the machines of one cluster can reach the location.
    pub fn is_local(&self) -> bool {
        self.is_folder() || self.is_claim() || self.is_engine() || self.is_cache()
    }

    /// Whether this is a local directory (`file://`).
    pub fn is_folder(&self) -> bool {
        self.scheme == "file"
    }

    /// Whether the location is a PersistentVolumeClaim of a Kubernetes cluster, in the dataset's namespace.
    pub fn is_claim(&self) -> bool {
        self.scheme == "pvc"
    }

    /// Whether the location is read-only.
    pub fn is_read_only(&self) -> bool {
        !self.backend().is_some_and(Backend::is_writable)
    }

    /// Whether writable mounts support this scheme. They write byte ranges, in place or as upload parts.
    pub fn takes_mount_writes(&self) -> bool {
        self.backend().is_some_and(|backend| backend.writes == Writes::Ranges)
    }

    /// Appends a path segment.
    ///
    /// # Errors
    /// If `part` is not valid in a path, or the URI becomes too long.
    pub fn join(&self, part: &str) -> Result<Self, UriError> {
        Self::parse(&format!("{}/{part}", self.to_string().trim_end_matches('/')))
    }

    /// Whether `other` is this location or is below it.
    pub fn contains(&self, other: &Self) -> bool {
        self.scheme == other.scheme
            && self.authority == other.authority
            && (other.path == self.path
                || other.path.strip_prefix(&self.path).is_some_and(|rest| rest.starts_with('/')))
    }
}

/// Whether `authority` is a host name or address, with or without a port.
fn is_host(authority: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '[' | ']');
    !authority.is_empty() && !authority.starts_with(':') && authority.chars().all(plain)
}

/// Whether `authority` has the form `[USER@]HOST[:PORT]`.
fn is_user_at_host(authority: &str) -> bool {
    let (user, server) = authority.rsplit_once('@').map_or((None, authority), |(user, server)| (Some(user), server));
    // Look for the port after any `]`, because an IPv6 address has colons of its own.
    let port = server.rsplit(']').next().and_then(|end| end.split_once(':'));
    user.is_none_or(|user| !user.is_empty() && !user.contains(|c: char| c.is_control() || c.is_whitespace()))
        && is_host(server)
        && port.is_none_or(|(_, port)| port.parse::<u16>().is_ok_and(|port| port > 0))
}

/// Whether a URI with this authority and path seems to contain a password or a token.
fn has_credentials(backend: &Backend, authority: &str, path: &str) -> bool {
    if let Some((login, _)) = authority.rsplit_once('@') {
        return !backend.is_name_before_at(login);
    }
    // A password may contain `/`, which moves its `@` into the path. So a colon that cannot introduce a port is taken
    // as the start of a password.
    let may_have_port = match backend.authority {
        Authority::Bucket(_) | Authority::BucketAtHost(_) | Authority::Repository => false,
        Authority::UserAtHost => is_user_at_host(authority),
        _ => true,
    };
    !may_have_port && authority.contains(':') && path.contains('@')
}

/// Checks that a URI names a valid bucket, host or claim for its backend. `rest` is everything after `://`, `authority`
/// is its part before the path, and `shown` returns the URI for messages.
fn check_authority(backend: &Backend, authority: &str, rest: &str, shown: impl Fn() -> String) -> Result<(), UriError> {
    let needs = |what: &str| UriError::Needs(shown(), format!("{what}: {}", backend.form));
    let needs_bucket =
        |rule: BucketRule| UriError::Needs(shown(), format!("{}: {} ({})", rule.term, backend.form, rule.describe()));
    match backend.authority {
        Authority::None if !rest.starts_with('/') => Err(UriError::FilePath(shown())),
        Authority::Claim if NameRule::Dns1123Subdomain.problem(authority).is_some() => Err(UriError::Claim(shown())),
        Authority::Bucket(rule) if !rule.allows(authority) => Err(needs_bucket(rule)),
        Authority::BucketAtHost(rule) => match authority.split_once('@') {
            Some((_, server)) if !is_host(server) => Err(needs("host")),
            split if !rule.allows(split.map_or(authority, |(bucket, _)| bucket)) => Err(needs_bucket(rule)),
            _ => Ok(()),
        },
        Authority::Host | Authority::WebHost if !is_host(authority) => Err(needs("host")),
        Authority::UserAtHost if !is_user_at_host(authority) => Err(needs("host, and a number for a port")),
        Authority::Repository if RepositoryPath::parse(rest).is_none() => Err(needs("repository")),
        _ => Ok(()),
    }
}

impl fmt::Display for Uri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.scheme, self.authority, self.path)?;
        if self.scheme == "file" && self.path.is_empty() { f.write_str("/") } else { Ok(()) }
    }
}

impl TryFrom<String> for Uri {
    type Error = UriError;
    /// Parses a stored URI. Unlike `Uri::parse`, it also accepts the internal URIs of caches and engines.
    fn try_from(text: String) -> Result<Self, UriError> {
        match text.strip_prefix(CACHE_PREFIX) {
            Some(root) => Ok(Self::cache(root)),
            None if text == ENGINE_URI => Ok(Self::engine()),
            None => Self::parse(&text),
        }
    }
}

impl From<Uri> for String {
    fn from(uri: Uri) -> Self {
        uri.to_string()
    }
}

/// Whether both URIs are valid, and `inner` is or lies below `outer`.
pub fn contains(outer: &str, inner: &str) -> bool {
    matches!((Uri::parse(outer), Uri::parse(inner)), (Ok(outer), Ok(inner)) if outer.contains(&inner))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_is_not_masked_as_a_login() {
        assert_eq!(redacted("wasbs://one@acct.blob.core.windows.net/a"), "wasbs://one@acct.blob.core.windows.net/a");
        assert_eq!(redacted("wasbs://one:secret@acct/a?sig=secret"), "wasbs://…@acct/a?…");
    }

    #[test]
    fn good_locations_are_canonical() {
        for (text, canonical) in [
            ("file:///data/set/", "file:///data/set"),
            ("s3://bucket", "s3://bucket"),
            ("s3://bucket/a b/ü/", "s3://bucket/a b/ü"),
            ("s3://bucket/c#/#1", "s3://bucket/c#/#1"),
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
            ("abfs://box@acct.dfs.core.windows.net/a/", "abfss://box@acct.dfs.core.windows.net/a"),
            ("abfss://box/a", "abfss://box/a"),
            ("cos://bucket-125/a/", "cos://bucket-125/a"),
            ("sftp://ann@corp@[::1]:2222/~/a/", "sftp://ann@corp@[::1]:2222/~/a"),
            ("sftp://host", "sftp://host"),
            ("hf://datasets/Org/set@refs/pr/1/a/", "hf://datasets/Org/set@refs/pr/1/a"),
            ("hf://gpt2@main", "hf://gpt2@main"),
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
            "s3://bucket#x",
            "https://host/x#y",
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
            "abfss://box@/x",
            "abfss://B@host/x",
            "obs://",
            "sftp:///x",
            "sftp://ann@/x",
            "sftp://@host/x",
            "sftp://ho st/x",
            "sftp://host:data/x",
            "sftp://host:70000/x",
            "hf://datasets",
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
            ("sftp://ann:hunter2@host/x", "\"sftp://…\" contains a user or password"),
            ("sftp://ann:hunter2/7@host/x", "\"sftp://…\" contains a user or password"),
            ("hf://hf_hunter2@org/model", "\"hf://…\" contains a user or password"),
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
        for text in ["s3://bucket/a:b@2x#1", "file:///a:b@c?d", "/a:b@c?d", "sftp://ann@host:22/a", "abfs://box@host/a"]
        {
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
