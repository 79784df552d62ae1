//! Copies local files into a writable dataset. Symbolic links are followed.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use futures::TryStreamExt as _;
use futures::stream::FuturesUnordered;
use http::Method;
use kube::Client;
use serde_json::Value;
use tokio::time::Instant;

use super::copied::Copied;
use super::download::names_directory;
use super::outage::{Outage, patiently};
use crate::client::{self, Call, Failure, JSON};
use crate::commands::data::dataset::tree::joined;
use crate::wait::WaitReason;

const PARALLEL_FILES: usize = 4;
/// The maximum size of one upload request, and so the most that a retry sends again.
const PIECE_BYTES: u64 = 8 << 20;
/// The maximum number of times that a file is sent. It is sent again if the agent restarts, or if a cutover switches
/// the dataset's source during the upload.
const ATTEMPTS: usize = 3;
const SCAN_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Upload<'a> {
    pub client: &'a Client,
    /// The API path of the dataset's sources.
    pub source: String,
    pub force: bool,
}

/// A local directory that is being listed: one level of the walk through the tree.
struct Level {
    identity: (u64, u64),
    entries: fs::ReadDir,
    target: String,
}

/// The reason in the hub's error status, such as `NotFound`; empty for other errors.
fn refusal_reason(error: &anyhow::Error) -> &str {
    if let Some(Failure::Refused(status)) = error.downcast_ref() { &status.reason } else { "" }
}

/// The path that `local` gets inside `directory` of the dataset. `DIR/.` stands for the contents of `DIR`.
fn path_inside(directory: &str, local: &Path) -> Result<String> {
    let means_contents = local.as_os_str().as_encoded_bytes().ends_with(b"/.");
    let name = if means_contents { OsStr::new("") } else { local.file_name().unwrap_or_default() };
    Ok(joined(directory, name.to_str().with_context(|| format!("the name of {local:?} is not UTF-8"))?))
}

impl Upload<'_> {
    /// Sends a request to the route `part` of the dataset's sources, and retries during an outage where that is safe.
    async fn call(&self, method: Method, part: &str, query: &[(&str, &str)], data: Vec<u8>) -> Result<Value> {
        let path = client::with_query(&format!("{}/{part}", self.source), query.iter().copied());
        let call = Call { method, path: &path, content: Some(("application/octet-stream", data)), accept: JSON };
        // The codes 429 and 503 mean that nothing was changed, so any request may be repeated. After another transient
        // failure the outcome is unknown, and only requests that carry no piece of a file are safe to repeat.
        let is_repeatable =
            |failure: &Failure| matches!(failure.code(), Some(429 | 503)) || (failure.is_transient() && part != "file");
        let answer = patiently(is_repeatable, || client::bytes(self.client, call.clone())).await?;
        serde_json::from_slice(&answer).context("reading the hub's response")
    }

    /// Uploads the file or directory `local` to the path `destination` in the dataset.
    pub(super) async fn copy(&self, local: &Path, destination: &str) -> Result<Copied> {
        let path = destination.split('/').filter(|name| !matches!(*name, "" | ".")).collect::<Vec<_>>().join("/");
        // As with `cp`, the copy goes inside the destination if that is a directory. For a single file, a missing
        // destination counts as one if it ends with `/`.
        let is_directory = match self.call(Method::GET, "tree", &[("path", &path), ("stat", "true")], Vec::new()).await
        {
            Err(error) if refusal_reason(&error) == "NotFound" => {
                names_directory(Path::new(destination)) && !local.is_dir()
            }
            stat => stat?["items"][0]["type"] == "directory",
        };
        let root_target = if is_directory { path_inside(&path, local)? } else { path };

        // Walk the local tree depth first.
        let mut files = 0;
        let mut bytes = 0;
        let mut running_uploads = FuturesUnordered::new();
        let mut next_entry = Some((local.to_owned(), root_target.clone()));
        let mut open_directories = Vec::<Level>::new();
        while let Some((local, target)) = next_entry.take() {
            let reading_context = || format!("reading {}", local.display());
            let stat = fs::metadata(&local).with_context(reading_context)?;
            if stat.is_dir() {
                let identity = (stat.dev(), stat.ino());
                ensure!(
                    open_directories.iter().all(|level| level.identity != identity),
                    "{local:?} is a link to a directory above it"
                );
                let entries = fs::read_dir(&local).with_context(reading_context)?;
                open_directories.push(Level { identity, entries, target: target.clone() });
            } else {
                ensure!(stat.is_file(), "{local:?} is neither a file nor a directory");
                files += 1;
                bytes += stat.len();
            }
            running_uploads.push(self.upload_entry(local, stat, target));
            if running_uploads.len() == PARALLEL_FILES {
                running_uploads.try_next().await?;
            }
            // Take the next entry of the deepest open directory, and close the directories that are finished.
            while next_entry.is_none()
                && let Some(level) = open_directories.last_mut()
            {
                match level.entries.next().transpose().with_context(|| format!("listing for {:?}", level.target))? {
                    Some(entry) => next_entry = Some((entry.path(), path_inside(&level.target, &entry.path())?)),
                    None => drop(open_directories.pop()),
                }
            }
        }
        running_uploads.try_collect::<()>().await?;
        Ok(Copied { files, bytes, target: root_target })
    }

    /// Creates one directory or uploads one file. Starts again after an outage, after the agent has lost the partial
    /// upload, or after a cutover has switched the source.
    async fn upload_entry(&self, local: PathBuf, metadata: Metadata, target: String) -> Result<()> {
        let mut attempt = 1;
        let mut exclusive = !self.force;
        let mut outage = Outage::new();
        let mut may_be_stored = false;
        loop {
            let outcome = if metadata.is_dir() {
                self.call(Method::PUT, "tree", &[("path", &target)], Vec::new()).await.map(drop)
            } else {
                self.upload_file(&local, &target, exclusive).await
            };
            let Err(error) = outcome else { return Ok(()) };
            // After a timeout or a broken connection, it is unknown what the agent has stored, so the file is sent
            // again from its beginning. The codes 429 and 503 have been retried by `call` already.
            if let Some(failure) = error.downcast_ref::<Failure>()
                && metadata.is_file()
                && failure.is_transient()
                && !matches!(failure.code(), Some(429 | 503))
                && outage.wait(failure).await
            {
                may_be_stored = true;
                continue;
            }
            match refusal_reason(&error) {
                "AlreadyExists" if may_be_stored => bail!(
                    "{target:?} exists, and it is not known whether an attempt during the outage has written it: \
                     overwrite it with --force"
                ),
                "UploadLost" if attempt < ATTEMPTS => {}
                // The cutover may have copied this file to the new source already, so allow overwriting it.
                "SourceSwitched" if attempt < ATTEMPTS => exclusive = false,
                "AlreadyExists" if metadata.is_file() => bail!("{target:?} exists: overwrite it with --force"),
                _ => return Err(error.context(format!("copying {}", local.display()))),
            }
            attempt += 1;
        }
    }

    /// Uploads a file piece by piece. With `exclusive`, `target` must not exist yet. Fails if the file changes
    /// meanwhile.
    async fn upload_file(&self, local: &Path, target: &str, exclusive: bool) -> Result<()> {
        let file = File::open(local)?;
        let id = format!("{:032x}", rand::random::<u128>());
        let initial_metadata = file.metadata()?;
        let upload_query = [("path", target), ("upload", id.as_str())];
        let size = initial_metadata.len();
        let mode = format!("{:o}", initial_metadata.mode() & 0o777);
        // An empty file is sent as one empty piece.
        for offset in (0..size.max(1)).step_by(PIECE_BYTES as usize) {
            let mut data = vec![0; (size - offset).min(PIECE_BYTES) as usize];
            let read_result = file.read_exact_at(&mut data, offset);
            let current_metadata = file.metadata()?;
            // Send the piece only if the size and the modification time are still those from the start.
            let send_result =
                if (current_metadata.len(), current_metadata.modified()?) == (size, initial_metadata.modified()?) {
                    read_result?;
                    let has_more_pieces = offset + PIECE_BYTES < current_metadata.len();
                    let [size_text, offset_text] = [size, offset].map(|number| number.to_string());
                    let [more_text, exclusive_text] = [has_more_pieces, exclusive].map(|flag| flag.to_string());
                    let piece_query = [
                        ("size", &*size_text),
                        ("mode", &mode),
                        ("exclusive", &exclusive_text),
                        ("offset", &offset_text),
                        ("more", &more_text),
                    ];
                    self.call(Method::PUT, "file", &[&upload_query[..], &piece_query].concat(), data).await
                } else {
                    Err(anyhow!("it changed while it was read"))
                };
            if send_result.is_err() && offset > 0 {
                // Discard the pieces that were sent already. If this request fails too, the agent discards them after
                // the upload has been idle for a while.
                let path = client::with_query(&format!("{}/upload", self.source), upload_query);
                let _ = client::delete(self.client, &path).await;
            }
            send_result?;
        }
        Ok(())
    }

    /// Waits until a scan has produced a version with everything that was uploaded so far, and returns the number of
    /// that version.
    pub(super) async fn scanned(&self) -> Result<Value> {
        let deadline = Instant::now() + SCAN_TIMEOUT;
        // The first request waits for all writes so far. The answer names the latest of them, and later requests wait
        // for that one.
        let mut change = u64::MAX.to_string();
        let mut waiting = WaitReason::new();
        while Instant::now() < deadline {
            let mut answer = self.call(Method::POST, "scan", &[("change", &change)], Vec::new()).await?;
            if answer["done"] == true {
                return Ok(answer["version"].take());
            }
            change = answer["change"].to_string();
            waiting.update("the files are written, and the dataset is being scanned");
        }
        bail!("the files are written, but the dataset was not scanned within {SCAN_TIMEOUT:?}; the scan continues")
    }
}
