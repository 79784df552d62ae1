//! Tries every call that copies need against a store, through the same backend that copies use.
//!
//! Invariants: the check writes and removes files only in a new directory with a random name; a refused call stops only
//! the calls that depend on it; anything that the check may have written and has not removed is named in the report.

mod calls;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::copies::storage_check::{CheckReport, CheckedCall, Outcome};
use fluvial_base::manifest::File;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::causes::chain;
use fluvial_base::storage::backends;
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::uploads::UNRECORDED_UPLOAD;
use fluvial_stores::backend::{Attributes, StorageBackend, Tag};
use fluvial_stores::error::TransferError;
use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout_at};

use self::calls::{CALLS, Call};

/// The timeout for all calls together. With `CLEANUP_TIMEOUT` added, it is shorter than the 30 s that a hub waits for
/// an agent.
const CALLS_TIMEOUT: Duration = Duration::from_secs(20);
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(7);
const DATA: Bytes = Bytes::from_static(b"Written by `fluvial storage check`. It can be deleted.\n");

type Attempt<'a, T> = BoxFuture<'a, Result<T, TransferError>>;

/// Tries every call that copies need at `location`, in a scratch directory that is removed afterwards. Reports which
/// calls work, and what could not be removed.
pub fn check(location: &Location) -> BoxFuture<'_, Result<CheckReport, TransferError>> {
    Box::pin(async move {
        let backend = location.open_in_place()?;
        let scheme = location.split()?.0;
        let mut check = Check {
            backend: &*backend,
            directory: format!(".fluvial-check-{:016x}", rand::random::<u64>()),
            file: File { size: DATA.len() as u64, mtime_ns: 0, mode: 0o644, digest: Some(Digest::of(&DATA)) },
            deadline: Instant::now() + CALLS_TIMEOUT,
            is_unusable: false,
            results: Vec::new(),
            written: BTreeSet::new(),
            uploads: Vec::new(),
        };
        check.run().await;
        if backends::store(scheme).is_some_and(|store| store.finds_uploads) {
            check.find_upload().await;
        } else {
            check.supports(Call::FindUploads, false);
        }
        let base = location.redacted();
        let left_behind =
            check.clean_up().await.iter().map(|path| format!("{}/{path}", base.trim_end_matches('/'))).collect();
        Ok(CheckReport { calls: check.calls(scheme), left_behind })
    })
}

/// Counts `NotFound` as success, for a call that proves its permission even if the file does not exist.
fn or_missing<'a, T: 'a>(attempt: Attempt<'a, T>) -> Attempt<'a, ()> {
    Box::pin(async move {
        match attempt.await {
            Ok(_) | Err(TransferError::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    })
}

struct Check<'a> {
    backend: &'a dyn StorageBackend,
    directory: String,
    file: File,
    deadline: Instant,
    /// Set once the store has failed in a way that would fail every further call too.
    is_unusable: bool,
    /// The results so far. A call may have several, and its first failure counts.
    results: Vec<(Call, Outcome, String)>,
    /// The files that the check may have written, and must remove.
    written: BTreeSet<RelativePath>,
    uploads: Vec<(RelativePath, String)>,
}

impl Check<'_> {
    /// Returns the path of the file `name` in the check's scratch directory, or of that directory if `name` is empty.
    fn path(&self, name: &str) -> RelativePath {
        RelativePath::parse(format!("{}/{name}", self.directory).trim_end_matches('/')).expect("the names are plain")
    }

    /// Records a failed call. The store counts as unusable if its bucket is missing, or if it is unreachable or refuses
    /// the credentials before any call has worked.
    fn record(&mut self, call: Call, error: &TransferError) {
        let is_denied = matches!(error, TransferError::Denied { .. });
        let has_answered = self.results.iter().any(|(_, outcome, _)| *outcome == Outcome::Ok);
        self.is_unusable |= match error {
            TransferError::NoSuchBucket { .. } => true,
            TransferError::Unreachable { .. } | TransferError::CredentialsRefused { .. } => !has_answered,
            _ => false,
        };
        self.results.push((call, if is_denied { Outcome::Denied } else { Outcome::Failed }, chain(error)));
    }

    /// Records that a call works, or that the store does not support it.
    fn supports(&mut self, call: Call, is_supported: bool) {
        self.results.push((call, if is_supported { Outcome::Ok } else { Outcome::Unsupported }, String::new()));
    }

    fn timeout_error(&self) -> TransferError {
        let backend = self.backend.name().to_owned();
        let why = "the check ran out of time".to_owned();
        TransferError::Unreachable { op: "check", backend, why }
    }

    /// Awaits `attempt`, and records its outcome under `call`. Returns `None` if it fails, or is skipped because the
    /// store is unusable.
    ///
    /// `creates` names the file that it writes. That file is noted for the cleanup, unless the store has refused the
    /// call.
    async fn attempt<T>(&mut self, call: Call, creates: Option<&RelativePath>, attempt: Attempt<'_, T>) -> Option<T> {
        if self.is_unusable {
            return None;
        }
        let result = timeout_at(self.deadline, attempt).await;
        self.is_unusable = result.is_err();
        let result = result.unwrap_or_else(|_| Err(self.timeout_error()));
        if !matches!(
            result,
            Err(TransferError::Denied { .. } | TransferError::Refused { .. } | TransferError::ReadOnly { .. })
        ) {
            self.written.extend(creates.cloned());
        }
        match &result {
            Ok(_) => self.supports(call, true),
            Err(error) => self.record(call, error),
        }
        result.ok()
    }

    /// Tries listing, writing, replacing, reading, copying, attributes and multipart uploads, in that order.
    async fn run(&mut self) {
        let backend = self.backend;
        let file = self.file;
        let path = self.path("file");
        let no_attributes = Attributes::default();
        self.attempt(Call::List, None, or_missing(backend.probe(Access::Read))).await;
        for directory in [RelativePath::root(), self.path("")] {
            self.attempt(Call::Write, None, backend.make_directory(&directory, false)).await;
        }
        let put = || backend.put(&path, &file, &no_attributes, DATA);
        if let Some(written) = self.attempt(Call::Write, Some(&path), put()).await {
            self.supports(Call::Checksums, written.checked);
            if let Some(bucket) = backend.as_bucket() {
                self.attempt(Call::Write, None, bucket.check_storage_class(false)).await;
            }
            let tag = self.attempt(Call::Replace, None, put()).await.unwrap_or(written).tag;
            if self.read(&path, &tag).await {
                let copy = self.path("copy");
                let attempt = backend.rename(&path, &tag, &copy, &file, &no_attributes);
                // The call succeeded but returned `None`: the store cannot copy server-side, and wrote nothing.
                if let Some(None) = self.attempt(Call::CopyInStore, Some(&copy), attempt).await {
                    self.written.remove(&copy);
                    self.supports(Call::CopyInStore, false);
                }
            }
            self.check_attributes().await;
        } else {
            // S3 reports that an object is missing only to callers who may list the bucket.
            if self.outcome(Call::List).0 == Outcome::Ok {
                self.attempt(Call::Read, None, or_missing(backend.stat(&path))).await;
            }
            self.attempt(Call::Delete, None, backend.remove(&path)).await;
        }
        // Complete one multipart upload, and if that works, abort a second one.
        if self.upload("parts", false).await.is_some() {
            self.upload("aborted", true).await;
        }
    }

    /// Checks that the written file can be looked up, and that a range of it reads back correctly.
    async fn read(&mut self, path: &RelativePath, tag: &Tag) -> bool {
        let backend = self.backend;
        let read = Box::pin(async {
            backend.stat(path).await?;
            if backend.read(path, Some(tag), 3, 10).await? == DATA.slice(3..13) {
                return Ok(());
            }
            Err(TransferError::DigestMismatch { backend: backend.name().to_owned(), path: path.to_string() })
        });
        self.attempt(Call::Read, None, read).await.is_some()
    }

    /// Writes an object with a content type, metadata and tags, and records which of them the store keeps. Returns
    /// `None` if it has to stop early.
    ///
    /// If a store refuses tags, the backend writes the object without them, and `dropped_attributes` reports that
    /// afterwards.
    async fn check_attributes(&mut self) -> Option<()> {
        let backend = self.backend;
        let file = self.file;
        let path = self.path("tagged");
        let pairs = || [("check".to_owned(), "1".to_owned())].into();
        let sent_attributes = Attributes {
            content_type: Some("text/plain".to_owned()),
            metadata: pairs(),
            tags: pairs(),
            ..Attributes::default()
        };
        let claims_to_keep_tags = backend.dropped_attributes(&sent_attributes).is_none();
        self.attempt(Call::WriteTags, Some(&path), backend.put(&path, &file, &sent_attributes, DATA)).await?;
        let drop_reason = backend.dropped_attributes(&sent_attributes);
        if !claims_to_keep_tags {
            self.supports(Call::WriteTags, false);
            self.supports(Call::ReadTags, false);
        } else if let Some(why) = &drop_reason {
            self.results.push((Call::WriteTags, Outcome::Denied, why.clone()));
        }
        let stored_attributes = self.attempt(Call::Metadata, None, backend.attributes(&path)).await?;
        self.supports(
            Call::Metadata,
            (&stored_attributes.content_type, &stored_attributes.metadata)
                == (&sent_attributes.content_type, &sent_attributes.metadata),
        );
        if drop_reason.is_none() {
            if stored_attributes.tags == sent_attributes.tags {
                self.supports(Call::ReadTags, true);
            // S3 hides even the number of tags from callers who may not read them. So request the tags explicitly, to
            // tell a denied read from a store that keeps none.
            } else if !self.attempt(Call::ReadTags, None, backend.as_bucket()?.has_tags(&path)).await? {
                self.supports(Call::WriteTags, false);
                self.supports(Call::ReadTags, false);
            }
        }
        Some(())
    }

    /// Tries a multipart upload of one part to the file `name`, and aborts it if `aborts`, or else completes it.
    /// Returns `None` if a call fails.
    ///
    /// An upload that cannot be aborted is completed too, because the resulting file may be deletable.
    async fn upload(&mut self, name: &str, aborts: bool) -> Option<()> {
        let backend = self.backend;
        let file = self.file;
        let path = self.path(name);
        let id = self.attempt(Call::UploadParts, None, backend.begin(&path, &file, &Attributes::default())).await?;
        self.uploads.push((path.clone(), id.clone()));
        let receipt = self.attempt(Call::UploadParts, None, backend.put_part(&path, &id, 0, 0, DATA)).await?;
        if self.attempt(Call::ResumeUpload, None, backend.can_continue(&path, &id)).await == Some(false) {
            self.results.push((Call::ResumeUpload, Outcome::Unsupported, "an interrupted file starts over".to_owned()));
        }
        if !aborts || self.attempt(Call::AbortUpload, None, backend.abort(&path, &id)).await.is_none() {
            self.attempt(Call::UploadParts, Some(&path), backend.complete(&path, &id, &file, &[receipt])).await?;
        }
        self.uploads.pop().map(drop)
    }

    /// Checks that an upload can be aborted without its id, which needs the right to list uploads. Returns `None` if
    /// the check is skipped or a call fails.
    ///
    /// If the store denies that right, the backend only logs it and returns success. So this tests whether the upload
    /// is really gone.
    async fn find_upload(&mut self) -> Option<()> {
        if [Call::ResumeUpload, Call::AbortUpload].map(|call| self.outcome(call).0) != [Outcome::Ok; 2] {
            return None;
        }
        let backend = self.backend;
        let file = self.file;
        let path = self.path("lost");
        let id = self.attempt(Call::FindUploads, None, backend.begin(&path, &file, &Attributes::default())).await?;
        self.uploads.push((path.clone(), id.clone()));
        self.attempt(Call::FindUploads, None, backend.abort(&path, UNRECORDED_UPLOAD)).await?;
        if self.attempt(Call::FindUploads, None, backend.can_continue(&path, &id)).await? {
            self.results.push((Call::FindUploads, Outcome::Denied, String::new()));
        }
        Some(())
    }

    /// Removes the files, uploads and directory that the check has created, and records the outcomes of those calls.
    /// Returns the names of whatever could not be removed.
    async fn clean_up(&mut self) -> Vec<String> {
        let backend = self.backend;
        let deadline = Instant::now() + CLEANUP_TIMEOUT;
        let mut left_behind = Vec::new();
        let files = self.written.clone();
        let uploads = self.uploads.clone();
        let directory = self.path("");
        let mut attempts: Vec<(Call, String, Attempt<'_, ()>)> = Vec::new();
        for path in &files {
            attempts.push((Call::Delete, path.to_string(), backend.remove(path)));
        }
        for (path, id) in &uploads {
            attempts.push((Call::AbortUpload, format!("{path} (upload {id})"), backend.abort(path, id)));
        }
        let mut timed_attempts = Vec::new();
        for (call, name, attempt) in attempts {
            timed_attempts.push(async move { (call, name, timeout_at(deadline, attempt).await) });
        }
        for (call, name, result) in join_all(timed_attempts).await {
            match result.unwrap_or_else(|_| Err(self.timeout_error())) {
                Ok(()) => self.supports(call, true),
                Err(error) => {
                    self.record(call, &error);
                    left_behind.push(name);
                }
            }
        }
        let is_emptied = left_behind.is_empty() && !files.is_empty();
        if is_emptied && !matches!(timeout_at(deadline, backend.remove(&directory)).await, Ok(Ok(()))) {
            left_behind.push(format!("{directory}/"));
        }
        left_behind
    }

    /// Returns the outcome and message of `call`: its first result that is not `Ok`, or else `Ok`. A call without any
    /// result counts as skipped.
    fn outcome(&self, call: Call) -> (Outcome, &str) {
        let results = self.results.iter().filter(|(other, ..)| *other == call);
        let worst = results.min_by_key(|(_, outcome, _)| *outcome == Outcome::Ok);
        worst.map_or((Outcome::Skipped, "an earlier call did not work"), |(_, outcome, message)| (*outcome, message))
    }

    /// Builds the report's line for each call, with the permission that a denied call needs in this cloud.
    fn calls(&self, scheme: &str) -> Vec<CheckedCall> {
        let line = |&(call, name, permissions): &(Call, &str, [&str; 4])| {
            let (outcome, message) = self.outcome(call);
            let fallback = if outcome != Outcome::Ok && message.is_empty() { call.fallback() } else { None };
            CheckedCall {
                name: name.to_owned(),
                required: call.fallback().is_none() && outcome != Outcome::Unsupported,
                outcome,
                permission: if outcome == Outcome::Denied { calls::permission(scheme, permissions) } else { None },
                message: fallback.unwrap_or(message).to_owned(),
            }
        };
        CALLS.iter().map(line).collect()
    }
}
