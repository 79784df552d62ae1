//! A model, dataset or Space of the Hugging Face Hub, or a directory or file in one. It is only read.
//!
//! Invariant: a version never mixes commits. A listing is of one commit, and its files are read from that commit even
//! if the branch moves on. Other readers compare a file's size and time with the manifest, so the time is derived from
//! the hash of the contents. New weights of the same size then get a different time, and a file that a commit does not
//! change keeps its time.

mod client;
mod repository;

use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::storage::backends::hf::RepositoryPath;
use fluvial_base::storage::backends::{Capabilities, HF};
use fluvial_macros::dyn_async;
use percent_encoding::percent_decode_str;
use tokio::sync::mpsc;

use self::repository::{Blob, Commit, Repository};
use super::attributes::Attributes;
use super::readonly::Source;
use super::selector::Selector;
use super::types::{Detail, Found, Tag, if_present};
use crate::access::location::Location;
use crate::error::TransferError;

const MODE: u32 = 0o644;
/// The earliest time of a file: 2000-01-01, in Unix seconds. A hash of the contents picks a whole second in the
/// following 17 years, which every file system and archive can hold.
const FIRST_SECOND: i64 = 946_684_800;
const SECONDS: u32 = 1 << 29;

/// A read-only source: a directory or a single file in a Hugging Face repository.
pub(crate) struct HuggingFace {
    repository: Repository,
    revision: String,
    /// The path of the tree within the repository.
    top: RelativePath,
    selector: Selector,
    /// The commit of the last listing.
    listed: Mutex<Option<String>>,
}

/// The entry of a file in the repository. Its time is derived from the blob's id, and its tag is `ID:SIZE`.
fn describe(path: RelativePath, blob: &Blob) -> Found {
    let [a, b, c, d, ..] = *blake3::hash(blob.id.as_bytes()).as_bytes();
    let second = FIRST_SECOND + i64::from(u32::from_be_bytes([a, b, c, d]) % SECONDS);
    let file = File { size: blob.size, mtime_ns: second * 1_000_000_000, mode: MODE, digest: None };
    Found { path, entry: Entry::File(file), tag: Tag(format!("{}:{}", blob.id, blob.size)) }
}

impl HuggingFace {
    /// Opens the repository that `rest` names, which is the part of the URI after `hf://`.
    pub(crate) fn new(location: &Location, rest: &str) -> Result<Self, TransferError> {
        let repository_path =
            RepositoryPath::parse(rest).ok_or_else(|| location.bad(format!("it must be `{}`", HF.form)))?;
        let mut names = repository_path.path.split('/').filter(|name| !name.is_empty());
        let top = names.try_fold(RelativePath::root(), |path, name| path.join(name));
        Ok(Self {
            repository: Repository::new(location, &repository_path)?,
            revision: percent_decode_str(&repository_path.revision).decode_utf8_lossy().into_owned(),
            top: top.map_err(|error| location.bad(error.to_string()))?,
            selector: Selector::of(location)?,
            listed: Mutex::default(),
        })
    }

    /// Locks the hash of the commit that was listed last, which is `None` before the first listing.
    fn listed(&self) -> MutexGuard<'_, Option<String>> {
        self.listed.locked()
    }

    fn changed(&self, path: &RelativePath) -> TransferError {
        TransferError::Changed { backend: self.name().to_owned(), path: path.to_string() }
    }

    /// The blob that a tag of the form `ID:SIZE` names. Any other tag is reported as a changed file.
    fn blob_in(&self, path: &RelativePath, tag: &Tag) -> Result<Blob, TransferError> {
        let blob =
            tag.0.rsplit_once(':').and_then(|(id, size)| Some(Blob { id: id.to_owned(), size: size.parse().ok()? }));
        blob.ok_or_else(|| self.changed(path))
    }

    /// Reads a range of the file at `path` at a revision, and returns it with the id and size of the file.
    async fn read_at(
        &self,
        revision: &str,
        path: &RelativePath,
        offset: u64,
        length: u64,
    ) -> Result<(Blob, Bytes), TransferError> {
        // The source may be a single file, which is listed under its own name. Try that first.
        if self.top.name() == Some(path.as_str())
            && let Some(read) = if_present(self.repository.read(revision, self.top.as_str(), offset, length).await)?
        {
            return Ok(read);
        }
        self.repository.read(revision, &self.in_repository(path), offset, length).await
    }

    /// Converts a path relative to the source's directory to a path from the root of the repository.
    fn in_repository(&self, path: &RelativePath) -> String {
        if self.top.is_root() { path.to_string() } else { format!("{}/{path}", self.top) }
    }

    /// Converts a path from the root of the repository to a path relative to the source's directory. A source that is a
    /// single file yields that file's name.
    fn below_top(&self, full: &str) -> Result<RelativePath, TransferError> {
        let bad = |why: String| TransferError::BadEntry {
            backend: self.name().to_owned(),
            name: full.escape_debug().to_string(),
            why,
        };
        let parse = |text| RelativePath::parse(text).map_err(|error| bad(error.to_string()));
        match parse(full)?.strip_prefix(&self.top) {
            Some(path) if !path.is_root() => Ok(path),
            Some(_) => parse(self.top.name().ok_or_else(|| bad("it has no name".to_owned()))?),
            None => Err(bad("it is outside the directory that was listed".to_owned())),
        }
    }

    /// Sends the source's files at a commit to `found`; a source that is a single file sends only that file. Fails if
    /// the repository is gated and may not be read.
    async fn walk(&self, commit: &Commit, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        let repository = &self.repository;
        let top = self.top.as_str();
        let recursive = true;
        let mut pages = repository.list(&commit.sha, top, recursive);
        let mut page = match pages.next().await {
            Err(TransferError::NotFound { .. }) if !top.is_empty() => {
                Some(vec![(top.to_owned(), repository.stat(&commit.sha, top).await?)])
            }
            page => page?,
        };
        let mut must_test_access = commit.is_gated();
        while let Some(files) = page {
            // Anybody can list a gated repository and read its card, so access is tested on its largest file.
            if must_test_access && let Some((largest, _)) = files.iter().max_by_key(|(_, blob)| blob.size) {
                repository.stat(&commit.sha, largest).await?;
                must_test_access = false;
            }
            for (path, blob) in files {
                if found.send(describe(self.below_top(&path)?, &blob)).await.is_err() {
                    return Ok(());
                }
            }
            page = pages.next().await?;
        }
        Ok(())
    }
}

#[dyn_async]
impl Source for HuggingFace {
    fn name(&self) -> &str {
        self.repository.name()
    }

    fn capabilities(&self) -> Capabilities {
        HF.capabilities
    }

    fn listed_commit(&self) -> Option<String> {
        self.listed().clone()
    }

    async fn probe(&self) -> Result<(), TransferError> {
        // Without a receiver, the walk ends at the first file.
        let (found, _) = mpsc::channel(1);
        self.walk(&self.repository.commit(&self.revision).await?, found).await
    }

    async fn list(&self, _: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        let commit = self.repository.commit(&self.revision).await?;
        tracing::info!(source = self.name(), commit = commit.sha, "listing a repository");
        *self.listed() = Some(commit.sha.clone());
        self.selector.select(found, |found| self.walk(&commit, found)).await
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        if path.is_root() {
            self.probe().await?;
            return Ok(Found { path: path.clone(), entry: Entry::DIRECTORY, tag: Tag(String::new()) });
        }
        Ok(self.fetch(path, 0).await?.0)
    }

    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        let (blob, data) = self.read_at(&self.revision, path, 0, size).await?;
        Ok((describe(path.clone(), &blob), data))
    }

    async fn read_listed(
        &self,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError> {
        let entry = describe(path.clone(), &self.blob_in(path, tag)?).entry;
        Ok((entry, Attributes::default(), self.read(path, Some(tag), 0, size).await?))
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let Some(tag) = tag else { return Ok(self.read_at(&self.revision, path, offset, length).await?.1) };
        let wanted_blob = self.blob_in(path, tag)?;
        let length = length.min(wanted_blob.size.saturating_sub(offset));
        let listed_commit = self.listed().clone();
        let revision = listed_commit.as_deref().unwrap_or(&self.revision);
        let full_path =
            if self.top.name() == Some(path.as_str()) { self.top.to_string() } else { self.in_repository(path) };
        // A part of a large file is read through a cached signed link, if that works.
        if let Some(data) = self.repository.read_part(revision, &full_path, &wanted_blob, offset, length).await {
            return Ok(data);
        }
        // Otherwise read from the commit of the last listing, if the file has the wanted version there.
        if let Some(commit) = listed_commit
            && let Some((blob, data)) = if_present(self.read_at(&commit, path, offset, length).await)?
            && blob == wanted_blob
        {
            return Ok(data);
        }
        // The last listing's commit does not have the wanted version. Read at the current revision, and check that
        // instead.
        let (blob, data) = self.read_at(&self.revision, path, offset, length).await?;
        if blob == wanted_blob { Ok(data) } else { Err(self.changed(path)) }
    }
}
