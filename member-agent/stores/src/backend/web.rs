//! A read-only web server backend: a single file or, if the URL ends in `/`, the tree linked from its index pages.
//!
//! [`index`] finds the entries of a directory. Size, mtime and version come from response headers. A file with neither
//! a strong ETag nor a modification time is rejected, since its versions could not be distinguished. Every response
//! must match the requested version and range, whether or not the server honors `If-Match`.
//!
//! OpenDAL is not used because it cannot list over HTTP, and accepts a whole file in response to a range request.

mod index;

use bytes::{Bytes, BytesMut};
use fluvial_base::copies::file_report::ReportedFile;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_macros::dyn_async;
use futures::{StreamExt, stream};
use reqwest::header::{self, HeaderMap};
use reqwest::{Method, Response, StatusCode};
use tokio::sync::{OnceCell, mpsc};
use url::Url;

use self::index::{Child, decoded};
use super::readonly::Source;
use super::selector::Selector;
use super::skipped::SkipLog;
use super::transport::http::{REQUEST_LIMIT, client_of, innermost, retried, timed_out};
use super::types::{Detail, Found, Tag, if_present};
use crate::access::location::Location;
use crate::error::TransferError;

/// Maximum redirects to follow; mirror sites use them.
const MAX_REDIRECTS: usize = 5;
/// The longest index page: some 100,000 entries.
const MAX_INDEX: u64 = 16 << 20;
/// Concurrent HEAD requests when listing.
const CONCURRENT_HEADS: usize = 16;
/// The mode of every file, since servers report none.
const MODE: u32 = 0o644;

/// A file or a tree of a web server.
pub(crate) struct Web {
    http: reqwest::Client,
    /// The URL of the file, or of the tree if it ends in `/`.
    url: Url,
    /// The last segment of a URL that does not end in `/`.
    single: Option<RelativePath>,
    /// Whether the server redirects the URL to the same URL with a final `/`, which shows that it is a tree after all.
    is_directory: OnceCell<bool>,
    authorization: Option<header::HeaderValue>,
    name: String,
    selector: Selector,
    skipped: SkipLog,
}

/// File metadata from response headers.
struct Version {
    size: u64,
    mtime_ns: i64,
    etag: Option<String>,
}

impl Version {
    /// Builds the version tag: the ETag, or the modification time if there is none, followed by the size.
    fn tag(&self) -> Tag {
        match &self.etag {
            Some(etag) => Tag(format!("{etag} {}", self.size)),
            None => Tag(format!("{} {}", self.mtime_ns, self.size)),
        }
    }
}

/// Extracts the quoted ETag from a version tag. Returns `None` if the tag was built from a modification time.
fn etag_of(tag: &Tag) -> Option<&str> {
    tag.0.rsplit_once(' ').map(|(etag, _)| etag).filter(|etag| etag.starts_with('"'))
}

impl Web {
    /// Opens a URL without contacting it. The options are OpenDAL's: `username` and, among the secrets, `password` or
    /// `token`.
    pub(crate) fn new(location: &Location) -> Result<Self, TransferError> {
        let bad_location = |why: String| TransferError::BadLocation { uri: location.redacted(), why };
        let mut url = Url::parse(&location.uri).map_err(|error| bad_location(error.to_string()))?;
        if !url.username().is_empty() || url.password().is_some() || url.query().is_some() || url.fragment().is_some() {
            return Err(bad_location("it must not contain a user, password, query or fragment".to_owned()));
        }
        let single_file = if url.path().ends_with('/') {
            None
        } else {
            let file_name = decoded(url.path().rsplit('/').next().unwrap_or_default());
            Some(RelativePath::parse(&file_name).map_err(|error| bad_location(error.to_string()))?)
        };
        // Decode and re-encode the segments, to normalize names as users write them.
        let path: Vec<_> = url.path().split('/').skip(1).map(decoded).collect();
        url.path_segments_mut()
            .map_err(|()| bad_location("it must be `https://HOST/…`".to_owned()))?
            .clear()
            .extend(path);
        let secret_header = |text: String| {
            let mut value = header::HeaderValue::from_str(&text)
                .map_err(|_| bad_location("a secret is not a valid header value".to_owned()))?;
            value.set_sensitive(true);
            Ok(value)
        };
        let authorization = match (location.option("token"), location.option("username")) {
            (Some(token), _) => Some(secret_header(format!("Bearer {token}"))?),
            (None, Some(user)) => {
                use base64::Engine as _;
                let credentials = format!("{user}:{}", location.option("password").unwrap_or_default());
                Some(secret_header(format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(credentials)))?)
            }
            (None, None) => None,
        };
        let http = client_of(location, crate::access::metadata_services::redirects(MAX_REDIRECTS))?;
        Ok(Self {
            http,
            url,
            single: single_file,
            is_directory: OnceCell::new(),
            authorization,
            name: location.redacted(),
            selector: Selector::of(location)?,
            skipped: SkipLog::default(),
        })
    }

    /// Returns the file's name if the location is a single file. A URL without a final `/` is still a directory if the
    /// server redirects it to one; the first call checks that.
    async fn single_file(&self) -> Result<Option<&RelativePath>, TransferError> {
        let Some(name) = &self.single else { return Ok(None) };
        let ask = || async {
            let answer = retried(|| self.head(name.as_str(), &self.url)).await?;
            Ok::<_, TransferError>(decoded(answer.url().path()).ends_with(&format!("/{name}/")))
        };
        Ok((!*self.is_directory.get_or_try_init(ask).await?).then_some(name))
    }

    /// Fetches the headers of a URL. If the server does not allow HEAD, it sends a GET and leaves the body unread.
    async fn head(&self, path: &str, url: &Url) -> Result<Response, TransferError> {
        match self.send("stat", path, Method::HEAD, url, &HeaderMap::new()).await {
            Err(TransferError::Denied { .. } | TransferError::Server { status: 405 | 501, .. }) => {
                self.send("stat", path, Method::GET, url, &HeaderMap::new()).await
            }
            answer => answer,
        }
    }

    /// Turns "not found" into `None` for an entry that has vanished. If the entry's index page still links to it, the
    /// error stays.
    async fn unless_vanished<T>(
        &self,
        path: &RelativePath,
        result: Result<T, TransferError>,
    ) -> Result<Option<T>, TransferError> {
        if matches!(result, Err(TransferError::NotFound { .. }))
            && let Some(parent) = path.parent()
        {
            let (directories, files) = if_present(self.index(&parent, &SkipLog::default()).await)?.unwrap_or_default();
            if !directories.contains(path) && !files.contains(path) {
                return Ok(None);
            }
        }
        result.map(Some)
    }

    /// Waits, with a timeout, for the next step of a request: its response headers, or a chunk of the body.
    async fn step<T>(
        &self,
        op: &'static str,
        step: impl Future<Output = reqwest::Result<T>>,
    ) -> Result<T, TransferError> {
        let done = tokio::time::timeout(REQUEST_LIMIT, step).await;
        done.map_err(|_| timed_out(op, &self.name, REQUEST_LIMIT))?.map_err(|error| self.broken(op, error))
    }

    /// The URL of the file at `path`. If the location is a single file, no other path is found.
    async fn url_of(&self, path: &RelativePath) -> Result<Url, TransferError> {
        let single = self.single_file().await?;
        if single == Some(path) {
            return Ok(self.url.clone());
        }
        let missing = || TransferError::NotFound { op: "read", backend: self.name.clone(), path: path.to_string() };
        let mut url = self.url.clone();
        if single.is_some() {
            return Err(missing());
        }
        url.path_segments_mut().map_err(|()| missing())?.pop_if_empty().extend(path.as_str().split('/'));
        Ok(url)
    }

    fn bad_entry(&self, name: &str, why: impl Into<String>) -> TransferError {
        TransferError::BadEntry { backend: self.name.clone(), name: name.escape_debug().to_string(), why: why.into() }
    }

    fn changed(&self, path: &str) -> TransferError {
        TransferError::Changed { backend: self.name.clone(), path: path.to_owned() }
    }

    fn malformed(&self, op: &'static str, path: &str, what: &str) -> TransferError {
        let backend = self.name.clone();
        let path = path.to_owned();
        let code = format!("with {what}");
        TransferError::Server { op, backend, path, status: 200, code }
    }

    /// Converts a network failure to a retryable error, without the request's URL.
    fn broken(&self, op: &'static str, error: reqwest::Error) -> TransferError {
        TransferError::Unreachable { op, backend: self.name.clone(), why: innermost(&error.without_url()) }
    }

    /// Sends one request, mapping error statuses.
    async fn send(
        &self,
        op: &'static str,
        path: &str,
        method: Method,
        url: &Url,
        headers: &HeaderMap,
    ) -> Result<Response, TransferError> {
        let mut request = self.http.request(method, url.clone()).headers(headers.clone());
        // Compression would change the content length.
        request = request.header(header::ACCEPT_ENCODING, "identity");
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization.clone());
        }
        let response = self.step(op, request.send()).await?;
        let status = response.status();
        let backend = self.name.clone();
        let path = path.to_owned();
        match status {
            status if status.is_success() => Ok(response),
            StatusCode::RANGE_NOT_SATISFIABLE => Ok(response),
            StatusCode::NOT_FOUND | StatusCode::GONE => Err(TransferError::NotFound { op, backend, path }),
            StatusCode::UNAUTHORIZED => {
                Err(TransferError::CredentialsRefused { op, backend, code: status.as_str().to_owned() })
            }
            StatusCode::FORBIDDEN => Err(TransferError::Denied { op, backend, path, cause: String::new() }),
            StatusCode::PRECONDITION_FAILED => Err(self.changed(&path)),
            status => Err(TransferError::Server { op, backend, path, status: status.as_u16(), code: String::new() }),
        }
    }

    /// Derives the version of a file of `size` bytes from headers.
    fn version(&self, path: &str, headers: &HeaderMap, size: u64) -> Result<Version, TransferError> {
        let text = |name: header::HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
        // Ignore weak ETags, which do not guarantee identical bytes.
        let etag = text(header::ETAG).filter(|etag| etag.starts_with('"')).map(str::to_owned);
        let time = text(header::LAST_MODIFIED).and_then(|text| jiff::fmt::rfc2822::parse(text).ok());
        let time = time.and_then(|time| time.timestamp().as_second().checked_mul(1_000_000_000));
        if etag.is_none() && time.is_none() {
            return Err(self.bad_entry(path, "the server reports neither an ETag nor a modification time"));
        }
        Ok(Version { size, mtime_ns: time.unwrap_or(0), etag })
    }

    /// Describes a file from the headers of its URL.
    async fn stat_entry(&self, path: &RelativePath) -> Result<Found, TransferError> {
        let url = self.url_of(path).await?;
        retried(|| async {
            let answer = self.head(path.as_str(), &url).await?;
            let size = length_of(answer.headers());
            let size = size.ok_or_else(|| self.bad_entry(path.as_str(), "the server does not report its size"))?;
            let version = self.version(path.as_str(), answer.headers(), size)?;
            let file = File { size, mtime_ns: version.mtime_ns, mode: MODE, digest: None };
            Ok(Found { path: path.clone(), entry: Entry::File(file), tag: version.tag() })
        })
        .await
    }

    /// Reads the body of a response, and fails if it is longer than `max` bytes.
    async fn body(&self, op: &'static str, path: &str, mut answer: Response, max: u64) -> Result<Bytes, TransferError> {
        let expected = answer.content_length().unwrap_or(0).min(max);
        let mut body = BytesMut::with_capacity(usize::try_from(expected).unwrap_or(0));
        while let Some(frame) = self.step(op, answer.chunk()).await? {
            if body.len() as u64 + frame.len() as u64 > max {
                return Err(self.malformed(op, path, "too many bytes"));
            }
            body.extend_from_slice(&frame);
        }
        Ok(body.freeze())
    }

    /// Returns the directories and files linked from an index page. Links that cannot be followed go to `skipped`.
    async fn index(
        &self,
        directory: &RelativePath,
        skipped: &SkipLog,
    ) -> Result<(Vec<RelativePath>, Vec<RelativePath>), TransferError> {
        let mut url = self.url.clone();
        url.path_segments_mut()
            .map_err(|()| self.bad_entry(directory.as_str(), "it has no URL"))?
            .pop_if_empty()
            .extend(directory.components())
            .push("");
        let op = "list";
        let path = directory.as_str();
        let (final_url, page) = retried(|| async {
            let answer = self.send(op, path, Method::GET, &url, &HeaderMap::new()).await?;
            let content_type = answer.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
            if !content_type.is_some_and(|kind| kind.starts_with("text/html")) {
                return Err(self.malformed(op, path, "no index page, which a location that ends in `/` needs"));
            }
            let final_url = answer.url().clone();
            self.body(op, path, answer, MAX_INDEX).await.map(|page| (final_url, page))
        })
        .await?;
        let mut directories = Vec::new();
        let mut files = Vec::new();
        for Child { name, is_directory, obstacle } in index::children(&url, &final_url, &page) {
            let full_path = if directory.is_root() { name } else { format!("{directory}/{name}") };
            let path =
                RelativePath::parse(&full_path).map_err(|error| self.bad_entry(&full_path, error.to_string()))?;
            match obstacle {
                Some(_) if self.selector.skips(&full_path, is_directory) => {}
                Some(_) if !is_directory && !self.selector.selects_key(&full_path) => {}
                Some(why) => skipped.record(path, why),
                None if is_directory => directories.push(path),
                None => files.push(path),
            }
        }
        Ok((directories, files))
    }
}

fn length_of(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Parses the start offset and total size from `Content-Range`.
fn range_of(headers: &HeaderMap) -> Option<(u64, u64)> {
    let text = headers.get(header::CONTENT_RANGE)?.to_str().ok()?.strip_prefix("bytes ")?;
    let (range, size) = text.split_once('/')?;
    Some((range.split_once('-')?.0.parse().ok()?, size.parse().ok()?))
}

#[dyn_async]
impl Source for Web {
    fn name(&self) -> &str {
        &self.name
    }

    async fn probe(&self) -> Result<(), TransferError> {
        match self.single_file().await? {
            Some(file) => self.stat_entry(file).await.map(drop),
            None => self.index(&RelativePath::root(), &SkipLog::default()).await.map(drop),
        }
    }

    /// Lists the single file, or follows the index pages and requests the headers of each file that they link to.
    async fn list(&self, _: Detail, output: mpsc::Sender<Found>) -> Result<(), TransferError> {
        let list = |output: mpsc::Sender<Found>| async move {
            if let Some(file) = self.single_file().await? {
                let file = self.stat_entry(file).await?;
                // A dropped receiver is not an error.
                let _ = output.send(file).await;
                return Ok(());
            }
            let mut queued_directories = vec![RelativePath::root()];
            while let Some(directory) = queued_directories.pop() {
                let index = self.index(&directory, &self.skipped).await;
                let (mut directories, mut files) = self.unless_vanished(&directory, index).await?.unwrap_or_default();
                directories.retain(|path| !self.selector.skips(path.as_str(), true));
                files.retain(|path| !self.selector.skips(path.as_str(), false));
                for path in &directories {
                    let directory_entry =
                        Found { path: path.clone(), entry: Entry::DIRECTORY, tag: Tag(String::new()) };
                    if output.send(directory_entry).await.is_err() {
                        return Ok(());
                    }
                }
                queued_directories.extend(directories);
                let heads = files
                    .into_iter()
                    .map(|path| async move { self.unless_vanished(&path, self.stat_entry(&path).await).await });
                let mut heads = stream::iter(heads).buffer_unordered(CONCURRENT_HEADS);
                while let Some(file) = heads.next().await {
                    if let Some(file) = file?
                        && output.send(file).await.is_err()
                    {
                        return Ok(());
                    }
                }
            }
            Ok(())
        };
        self.selector.select(output, list).await
    }

    fn take_skipped(&self) -> Vec<ReportedFile> {
        self.skipped.take()
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.stat_entry(path).await
    }

    /// Reads a range, with retries. It checks the response's range, version and length, because servers may ignore
    /// `Range` and `If-Match`.
    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        if length == 0 {
            return Ok(Bytes::new());
        }
        let url = self.url_of(path).await?;
        let mut headers = HeaderMap::new();
        let range = format!("bytes={offset}-{}", offset.saturating_add(length) - 1);
        let values = [(header::RANGE, Some(range.as_str())), (header::IF_MATCH, tag.and_then(etag_of))];
        for (name, value) in values.into_iter().filter_map(|(name, value)| Some((name, value?))) {
            let value = header::HeaderValue::from_str(value).map_err(|_| self.changed(path.as_str()))?;
            headers.insert(name, value);
        }
        let op = "read";
        let path_text = path.as_str();
        retried(|| async {
            let answer = self.send(op, path_text, Method::GET, &url, &headers).await?;
            // Find the size of the whole file, and check that the response begins at `offset`.
            let file_size = match answer.status() {
                // A range past the end reads as empty, unless the file has shrunk, which changes its version token.
                StatusCode::RANGE_NOT_SATISFIABLE => {
                    let current_entry = self.stat_entry(path).await?;
                    let is_unchanged = tag.is_none_or(|tag| *tag == current_entry.tag);
                    return if is_unchanged { Ok(Bytes::new()) } else { Err(self.changed(path_text)) };
                }
                StatusCode::PARTIAL_CONTENT => match range_of(answer.headers()) {
                    Some((first, file_size)) if first == offset => file_size,
                    _ => return Err(self.malformed(op, path_text, "a different range than requested")),
                },
                _ if offset > 0 => return Err(self.malformed(op, path_text, "the whole file instead of a range")),
                _ => length_of(answer.headers()).ok_or_else(|| self.malformed(op, path_text, "no length"))?,
            };
            let version = self.version(path_text, answer.headers(), file_size)?;
            if tag.is_some_and(|tag| *tag != version.tag()) {
                return Err(self.changed(path_text));
            }
            if answer.status() != StatusCode::PARTIAL_CONTENT && file_size > length {
                return Err(self.malformed(op, path_text, "the whole file instead of a range"));
            }
            let body = self.body(op, path_text, answer, length).await?;
            if body.len() as u64 == length.min(file_size.saturating_sub(offset)) {
                return Ok(body);
            }
            Err(TransferError::Unreachable {
                op,
                backend: self.name.clone(),
                why: "the response was truncated".to_owned(),
            })
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_range_header_is_parsed() {
        let headers = |text: &str| HeaderMap::from_iter([(header::CONTENT_RANGE, text.parse().unwrap())]);
        assert_eq!(range_of(&headers("bytes 5-9/100")), Some((5, 100)));
        assert_eq!(range_of(&headers("bytes */100")), None);
        assert_eq!(range_of(&headers("bytes 5-9/*")), None);
    }
}
