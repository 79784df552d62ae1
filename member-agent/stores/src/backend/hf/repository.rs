//! The calls of the Hub's API on one repository. Paths are relative to the top of the repository.

use bytes::Bytes;
use fluvial_base::storage::backends::hf::RepositoryPath;
use http::StatusCode;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quick_cache::sync::Cache;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use url::Url;

use super::client::{Answer, Client, Want};
use crate::access::location::Location;
use crate::backend::transport::exchange::Reply;
use crate::backend::transport::http::retried;
use crate::backend::types::is_hex;
use crate::error::TransferError;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// How many signed download links are cached.
const LINKS: usize = 256;

/// Identifies the contents of a file by their hash and size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Blob {
    /// The SHA-256 of a large file, or the id of a Git blob.
    pub(super) id: String,
    pub(super) size: u64,
}

#[derive(Deserialize)]
pub(super) struct Commit {
    pub(super) sha: String,
    /// Whether users must accept terms to read the repository: `false`, or `"auto"` or `"manual"` if they must.
    #[serde(default)]
    gated: serde_json::Value,
}

impl Commit {
    /// Whether users must accept the repository's terms before they can read its files.
    pub(super) fn is_gated(&self) -> bool {
        self.gated.is_string() || self.gated == true
    }
}

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum TreeEntry {
    File {
        path: String,
        oid: String,
        size: u64,
        lfs: Option<Large>,
    },
    #[serde(other)]
    Directory,
}

#[derive(Deserialize)]
struct Large {
    oid: String,
    size: u64,
}

/// The pages of a listing.
pub(super) struct Pages<'a> {
    repository: &'a Repository,
    next: Option<Url>,
}

impl Pages<'_> {
    /// Fetches the next page and returns its files, or `None` after the last page. Directories are left out: Git has no
    /// empty ones, so the files imply them all.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<(String, Blob)>>, TransferError> {
        let (Some(url), client) = (self.next.take(), &self.repository.client) else { return Ok(None) };
        let (entries, answer) = self.repository.json::<Vec<TreeEntry>>(&url).await?;
        self.next = next_link(&answer.reply).map(|link| client.follow("list", "", &answer.url, link)).transpose()?;
        if self.next == Some(url) {
            return Err(client.connection.malformed("list", "", "a page that follows itself"));
        }
        let file = |entry| match entry {
            TreeEntry::File { path, lfs: Some(Large { oid, size }), .. }
            | TreeEntry::File { path, oid, size, lfs: None } => Some((path, Blob { id: oid, size })),
            TreeEntry::Directory => None,
        };
        Ok(Some(entries.into_iter().filter_map(file).collect()))
    }
}

pub(super) struct Repository {
    client: Client,
    /// The URL paths of the repository's API and of its files, below the endpoint.
    api: String,
    files: String,
    /// Signed links by [`link_key`]. They are cached so that all parts of a large file cost only one request to the
    /// Hub. `None` if the server gives no working link.
    links: Cache<String, Option<Url>>,
}

impl Repository {
    pub(super) fn new(location: &Location, named: &RepositoryPath) -> Result<Self, TransferError> {
        let RepositoryPath { kind, id, revision, .. } = named;
        Ok(Self {
            client: Client::new(location, format!("{id}@{revision}"))?,
            api: format!("api/{kind}/{id}"),
            files: if *kind == "models" { id.clone() } else { format!("{kind}/{id}") },
            links: Cache::new(LINKS),
        })
    }

    pub(super) fn name(&self) -> &str {
        &self.client.name
    }

    /// Builds the URL `ENDPOINT/BASE/CALL/REVISION/PATH`, with the revision and each segment of the path
    /// percent-encoded.
    fn url(&self, base: &str, call: &str, revision: &str, path: &str) -> Url {
        let mut url = self.client.endpoint.clone();
        let segments = [revision].into_iter().chain(path.split('/').filter(|segment| !segment.is_empty()));
        let segments: Vec<_> = segments.map(|segment| utf8_percent_encode(segment, ESCAPED).to_string()).collect();
        url.set_path(&format!("{}/{base}/{call}/{}", url.path().trim_end_matches('/'), segments.join("/")));
        url
    }

    /// Fetches and parses a JSON response of the API, with retries. Also returns the raw response, for its headers.
    async fn json<T: DeserializeOwned>(&self, url: &Url) -> Result<(T, Answer), TransferError> {
        let answer = retried(|| self.client.ask("list", "", url, Want::Json)).await?;
        let unexpected =
            |_| self.client.connection.malformed("list", "", "something other than the API of a Hugging Face Hub");
        Ok((serde_json::from_slice(&answer.reply.body).map_err(unexpected)?, answer))
    }

    /// The commit that a revision names now.
    pub(super) async fn commit(&self, revision: &str) -> Result<Commit, TransferError> {
        let mut url = self.url(&self.api, "revision", revision, "");
        // Without `expand`, the answer would list every file. Spaces cannot be gated, so that field is not requested
        // for them.
        url.set_query(Some(if self.api.starts_with("api/spaces/") { "expand=sha" } else { "expand=sha&expand=gated" }));
        Ok(self.json(&url).await?.0)
    }

    pub(super) fn list(&self, revision: &str, directory: &str, recursive: bool) -> Pages<'_> {
        let mut url = self.url(&self.api, "tree", revision, directory);
        url.set_query(recursive.then_some("recursive=true"));
        Pages { repository: self, next: Some(url) }
    }

    pub(super) async fn stat(&self, revision: &str, path: &str) -> Result<Blob, TransferError> {
        let url = self.url(&self.files, "resolve", revision, path);
        let answer = retried(|| self.client.ask("stat", path, &url, Want::Headers)).await?;
        self.blob_of(revision, path, &answer).await
    }

    /// Identifies the file that an answer describes. A mirror may not pass on the Hub's headers, in which case the file
    /// is looked up in a listing.
    async fn blob_of(&self, revision: &str, path: &str, answer: &Answer) -> Result<Blob, TransferError> {
        let id = answer.etag.as_deref().map(|etag| etag.trim_start_matches("W/").trim_matches('"'));
        let size = answer.linked_size.or_else(|| size_of_file(&answer.reply));
        if let Some((id, size)) = id.filter(|id| is_hex(id, 40) || is_hex(id, 64)).zip(size) {
            return Ok(Blob { id: id.to_owned(), size });
        }
        let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
        let recursive = false;
        let mut pages = self.list(revision, directory, recursive);
        while let Some(files) = pages.next().await? {
            if let Some((_, blob)) = files.into_iter().find(|(listed_path, _)| listed_path == path) {
                return Ok(blob);
            }
        }
        Err(TransferError::NotFound { op: "stat", backend: self.name().to_owned(), path: path.to_owned() })
    }

    /// Reads a range of the file at `path` at a revision, and returns it with the id and size of the file.
    pub(super) async fn read(
        &self,
        revision: &str,
        path: &str,
        offset: u64,
        length: u64,
    ) -> Result<(Blob, Bytes), TransferError> {
        if length == 0 {
            return Ok((self.stat(revision, path).await?, Bytes::new()));
        }
        let url = self.url(&self.files, "resolve", revision, path);
        let answer = retried(|| self.client.ask("read", path, &url, Want::Range(offset, length))).await?;
        let blob = self.blob_of(revision, path, &answer).await?;
        let data = range_of(&answer.reply, &blob, offset, length);
        let data = data
            .ok_or_else(|| self.client.connection.malformed("read", path, "another range or size than the file's"))?;
        Ok((blob, data))
    }

    /// Reads a part of a large file through its cached signed link. Returns `None` if that is not possible or fails;
    /// then call [`Self::read`], which returns the bytes or the error.
    pub(super) async fn read_part(
        &self,
        revision: &str,
        path: &str,
        blob: &Blob,
        offset: u64,
        length: u64,
    ) -> Option<Bytes> {
        // Only Git LFS files, whose id is a SHA-256, have links. A link pays off only if the file is read in parts.
        if !is_hex(&blob.id, 64) || !(1..blob.size).contains(&length) {
            return None;
        }
        let key = link_key(path, blob);
        // Try twice, because a cached link may have expired.
        for _ in 0..2 {
            let link = self.links.get_or_insert_async(&key, Box::pin(self.link(revision, path, blob))).await.ok()??;
            match self.client.ask("read", path, &link, Want::Range(offset, length)).await {
                Ok(answer) => return range_of(&answer.reply, blob, offset, length),
                Err(_) => drop(self.links.remove(&key)),
            }
        }
        // Remember that this file has no working link.
        self.links.insert(key, None);
        None
    }

    /// Gets a signed link for a file. The request has no range, because the link would then be valid only for that
    /// range.
    async fn link(&self, revision: &str, path: &str, blob: &Blob) -> Result<Option<Url>, TransferError> {
        let url = self.url(&self.files, "resolve", revision, path);
        let answer = self.client.ask("read", path, &url, Want::Headers).await?;
        if self.blob_of(revision, path, &answer).await? != *blob {
            return Err(TransferError::Changed { backend: self.name().to_owned(), path: path.to_owned() });
        }
        let link =
            self.client.follow("read", path, &answer.url, answer.reply.header("location").unwrap_or_default())?;
        // A link without a signature is not used, because it may name a branch at another Hub, whose contents can
        // change.
        Ok(Some(link).filter(|link| !self.client.is_hub(link) && link.query().is_some()))
    }
}

/// The cache key of a signed link, which is valid for one version of a file under one name.
fn link_key(path: &str, blob: &Blob) -> String {
    format!("{}/{}", blob.id, path.rsplit('/').next().unwrap_or(path))
}

/// The URL of the next page, from the reply's `Link` header.
fn next_link(reply: &Reply) -> Option<&str> {
    let links = reply.headers.get_all("link").iter().filter_map(|value| value.to_str().ok());
    let mut links = links.flat_map(|value| value.split('<')).filter_map(|link| link.split_once('>'));
    links.find(|(_, parameters)| parameters.replace(['"', ' '], "").contains("rel=next")).map(|(url, _)| url)
}

/// The size of the whole file: the `Content-Length` of a full reply, or the total in the `Content-Range` of a partial
/// one.
fn size_of_file(reply: &Reply) -> Option<u64> {
    match reply.status {
        StatusCode::OK => reply.header("content-length")?.parse().ok(),
        _ => reply.header("content-range")?.rsplit_once('/')?.1.parse().ok(),
    }
}

/// The bytes of a range, if the reply has exactly them or the whole file.
fn range_of(reply: &Reply, blob: &Blob, offset: u64, length: u64) -> Option<Bytes> {
    let end = blob.size.min(offset.saturating_add(length));
    let received = reply.body.len() as u64;
    match reply.status {
        _ if offset >= end => Some(Bytes::new()),
        StatusCode::OK if received == blob.size => Some(reply.body.slice(offset as usize..end as usize)),
        StatusCode::PARTIAL_CONTENT if received == end - offset => {
            let content_range = reply.header("content-range")?;
            (content_range == format!("bytes {offset}-{}/{}", end - 1, blob.size)).then(|| reply.body.clone())
        }
        _ => None,
    }
}
