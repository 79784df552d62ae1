//! A read-only WebHDFS directory, via OpenDAL.
//!
//! Files have a size and mtime; all have mode 644, since OpenDAL reports none. The version token is the ETag or,
//! without one, mtime and size, and is rechecked after every read. Writing is unsupported: the store keeps neither
//! modes nor mtimes, so a copy could never match its source's manifest root (`docs/decisions/0004`).

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_macros::dyn_async;
use futures::TryStreamExt;
use opendal::{Metadata, Operator, services};
use tokio::sync::mpsc;

use super::readonly::Source;
use super::selector::Selector;
use super::transport::dal::{Dal, mtime_of};
use super::transport::http::{REQUEST_LIMIT, body_limit, retried};
use super::types::{Detail, Found, Tag};
use crate::access::location::Location;
use crate::error::TransferError;

/// Permission bits of every file.
const MODE: u32 = 0o644;
/// The most redirects that one request follows.
const MAX_REDIRECTS: usize = 3;

/// A directory in HDFS, which is read through the REST API of its name nodes.
pub(crate) struct WebHdfs {
    dal: Dal,
    /// One operator for each name node. `active` is the index of the one that is used.
    nodes: Vec<Operator>,
    active: AtomicUsize,
    /// The path prefix. It is empty or ends with `/`.
    prefix: String,
    selector: Selector,
}

impl WebHdfs {
    /// Opens the HDFS directory `webhdfs://HOST:PORT/DIR`. `rest` is the part of that URI after the scheme.
    ///
    /// The options are OpenDAL's: `endpoint` (for TLS: `https://HOST:PORT`; several name nodes separated by commas),
    /// `user_name` and, among the secrets, `delegation`.
    pub(crate) fn new(location: &Location, rest: &str) -> Result<Self, TransferError> {
        let bad_location = |why: String| TransferError::BadLocation { uri: location.redacted(), why };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        if authority.is_empty() || authority.contains(['@', '?', '#']) {
            return Err(bad_location(
                "it must be `webhdfs://HOST:PORT/DIR`, with the name node's HTTP port".to_owned(),
            ));
        }
        let path = path.trim_end_matches('/');
        if !path.is_empty() {
            RelativePath::parse(path).map_err(|error| bad_location(error.to_string()))?;
        }
        // OpenDAL's root stays `/` instead of the directory, because OpenDAL creates a missing root, and a source must
        // never be written to.
        let open_name_node = |endpoint: &str| {
            let mut builder = services::Webhdfs::default().root("/").endpoint(endpoint.trim());
            if let Some(user) = location.option("user_name") {
                builder = builder.user_name(user);
            }
            if let Some(token) = location.option("delegation") {
                builder = builder.delegation(token);
            }
            let operator = Operator::new(builder).map_err(|error| bad_location(error.message().to_owned()))?;
            // The name node redirects reads to a data node.
            Dal::new(operator, crate::access::metadata_services::redirects(MAX_REDIRECTS), location)
        };
        let endpoints = location.option("endpoint").map_or_else(|| format!("http://{authority}"), str::to_owned);
        let mut endpoints = endpoints.split(',');
        let dal = open_name_node(endpoints.next().unwrap_or_default())?;
        let mut nodes = vec![dal.operator.clone()];
        for endpoint in endpoints.filter(|endpoint| !endpoint.trim().is_empty()) {
            nodes.push(open_name_node(endpoint)?.operator);
        }
        let prefix = if path.is_empty() { String::new() } else { format!("{path}/") };
        Ok(Self { dal, nodes, active: AtomicUsize::new(0), prefix, selector: Selector::of(location)? })
    }

    fn key(&self, path: &RelativePath) -> Result<String, TransferError> {
        self.dal.key(&self.prefix, path)
    }

    /// Runs `call` on the active name node, with retries and a timeout of `limit` for each attempt. If that node is
    /// down or on standby, the next attempt uses the next node.
    async fn request<'a, T, F>(
        &'a self,
        op: &'static str,
        path: &str,
        limit: Duration,
        call: impl Fn(&'a Operator) -> F,
    ) -> Result<T, TransferError>
    where
        F: Future<Output = opendal::Result<T>>,
    {
        retried(|| async {
            let node = self.active.load(Ordering::Relaxed);
            let answer = self.dal.with_timeout(op, limit, call(&self.nodes[node])).await;
            let answer = answer.and_then(|answer| answer.map_err(|error| self.dal.failed(op, path, &error)));
            if matches!(answer, Err(TransferError::Unreachable { .. })) {
                self.active.store((node + 1) % self.nodes.len(), Ordering::Relaxed);
            }
            answer
        })
        .await
    }

    async fn stat_entry(&self, op: &'static str, key: &str, path: &str) -> Result<Metadata, TransferError> {
        self.request(op, path, REQUEST_LIMIT, |node| node.stat(key)).await
    }

    /// Sends one directory's entries and returns its subdirectories, or `None` if the receiver is gone.
    async fn list_one(
        &self,
        directory: &str,
        output: &mpsc::Sender<Found>,
    ) -> Result<Option<Vec<String>>, TransferError> {
        let relative_directory = directory.strip_prefix(&self.prefix).unwrap_or(directory);
        let key = if directory.is_empty() { "/" } else { directory };
        let mut entries = self.request("list", relative_directory, REQUEST_LIMIT, |node| node.lister(key)).await?;
        let mut subdirectories = Vec::new();
        loop {
            let next = self.dal.with_timeout("list", REQUEST_LIMIT, entries.try_next()).await?;
            let Some(entry) = next.map_err(|error| self.dal.failed("list", relative_directory, &error))? else {
                return Ok(Some(subdirectories));
            };
            let name = entry.path().strip_prefix(directory).unwrap_or(entry.path()).trim_matches('/');
            if name.is_empty() {
                continue;
            }
            let full_path = format!("{directory}{name}");
            let relative_path = full_path.strip_prefix(&self.prefix).unwrap_or(&full_path);
            if self.selector.skips(relative_path, entry.metadata().is_dir()) {
                continue;
            }
            let path = self.dal.path(&full_path, relative_path)?;
            if entry.metadata().is_dir() {
                subdirectories.push(format!("{full_path}/"));
            }
            if output.send(to_found(path, entry.metadata())).await.is_err() {
                return Ok(None);
            }
        }
    }
}

/// Returns a file's version token: its ETag, or else its mtime, followed by its size.
fn tag_of(metadata: &Metadata) -> Tag {
    let size = metadata.content_length();
    match metadata.etag() {
        Some(etag) => Tag(format!("{etag} {size}")),
        None => Tag(format!("{} {size}", mtime_of(metadata))),
    }
}

/// The size encoded in a version token.
fn size_of(tag: &Tag) -> Option<u64> {
    tag.0.rsplit_once(' ')?.1.parse().ok()
}

/// Converts OpenDAL's metadata of a file or directory into an entry of a listing.
fn to_found(path: RelativePath, metadata: &Metadata) -> Found {
    if metadata.is_dir() {
        return Found { path, entry: Entry::DIRECTORY, tag: Tag(String::new()) };
    }
    let size = metadata.content_length();
    let mtime_ns = mtime_of(metadata);
    Found { path, entry: Entry::File(File { size, mtime_ns, mode: MODE, digest: None }), tag: tag_of(metadata) }
}

#[dyn_async]
impl Source for WebHdfs {
    fn name(&self) -> &str {
        &self.dal.name
    }

    async fn probe(&self) -> Result<(), TransferError> {
        let key = if self.prefix.is_empty() { "/" } else { &self.prefix };
        self.stat_entry("probe", key, "").await.map(drop)
    }

    async fn list(&self, _: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        let list = |found: mpsc::Sender<Found>| async move {
            // Probe first: a missing directory would list as empty.
            self.probe().await?;
            let mut open = vec![self.prefix.clone()];
            while let Some(directory) = open.pop() {
                match self.list_one(&directory, &found).await? {
                    Some(below) => open.extend(below),
                    None => return Ok(()),
                }
            }
            Ok(())
        };
        self.selector.select(found, list).await
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        Ok(to_found(path.clone(), &self.stat_entry("stat", &self.key(path)?, path.as_str()).await?))
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let key = self.key(path)?;
        let tag = match tag {
            Some(tag) => tag.clone(),
            None => self.stat(path).await?.tag,
        };
        // Clamp the range: stores handle reads past the end differently.
        let size = size_of(&tag).ok_or_else(|| self.dal.changed(path))?;
        let end = size.min(offset.saturating_add(length));
        let data = if offset < end {
            let data = self
                .request("read", path.as_str(), body_limit(end - offset), |node| {
                    node.read_with(&key).range(offset..end).into_future()
                })
                .await;
            match data {
                // A read past the end of a file that has shrunk is refused. Report that as a change of the file.
                Err(TransferError::Denied { .. } | TransferError::Server { status: 400, .. })
                    if self.stat(path).await?.tag != tag =>
                {
                    return Err(self.dal.changed(path));
                }
                data => data?.to_bytes(),
            }
        } else {
            Bytes::new()
        };
        if self.stat(path).await?.tag != tag {
            return Err(self.dal.changed(path));
        }
        if data.len() as u64 != end.saturating_sub(offset) {
            let why = format!("received {} of {} bytes", data.len(), end.saturating_sub(offset));
            return Err(TransferError::Unreachable { op: "read", backend: self.dal.name.clone(), why });
        }
        Ok(data)
    }
}
