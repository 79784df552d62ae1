//! Reads and writes claims, which record who owns a copy. The claim of the copy `STORAGE/PATH` is the file
//! `STORAGE/.fluvial-versions/claims/PATH/claim.json`.
//!
//! Each claim is also recorded in the agent's journal. That is the only record if the copy takes up its whole Storage,
//! or if the Storage's credentials cannot access Fluvial's directory.

use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::copies::claim::{Claim, Conflict, DIRECTORY, Predecessor, Token};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::storage::place::is_within;
use fluvial_stores::access::location::Location;
use fluvial_stores::access::protected::real_path;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::objects::live::Precondition;
use fluvial_stores::backend::{Attributes, StorageBackend, Tag};
use fluvial_stores::error::TransferError;

use super::types::Intent;
use crate::records::blocks::BlockStore;
use crate::records::description::{self, Fetch, Update};
use crate::records::journal::Journal;
use crate::records::listing::for_each_file;

pub(crate) const CLAIMS: &str = "claims";
pub(crate) const FILE: &str = "claim.json";
/// The most bytes of a claim file that are read. That is enough for a few thousand tags.
const MAX_BYTES: u64 = 1 << 20;
/// The most claims at paths above or below its own that a new copy checks for conflicts.
const MAX_NESTED: usize = 32;
/// How often writing a claim is attempted if somebody else keeps changing it in between.
const ATTEMPTS: usize = 3;
/// The error text for a folder that once held copies and now has no files.
pub(crate) const UNMOUNTED: &str =
    "it is empty or gone; mount its volume, or if that is lost, sync a dataset to it with --take-over";

/// How a copy's stored claim (its record of ownership) compares with what the hub knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Comparison {
    Agrees,
    /// The Storage has neither a claim nor any file of the copy.
    Missing,
    /// The Storage is out of date: its claim lacks a pass that the hub knows of, or the earlier entries of the copy's
    /// description are gone.
    Behind,
    Conflicts {
        message: String,
        /// Whether the copy still has the files that the hub expects.
        has_known_files: bool,
    },
}

/// Gives access to one copy's claim (its record of ownership) in the Storage and in the journal. `token` is what the
/// hub says that the claim should be.
#[derive(Clone)]
pub(crate) struct Records {
    pub(crate) storage: Location,
    pub(crate) token: Token,
    pub(super) journal: Journal,
}

/// The result of reading the copy's claim from the Storage.
enum Stored {
    Absent,
    /// A file exists. The claim is `None` if the file cannot be parsed.
    Present(Option<Box<Claim>>, Tag),
    /// The Storage cannot hold a claim for this copy, or its credentials may not read the claim.
    Unavailable,
}

impl Stored {
    fn claim(&self) -> Option<&Claim> {
        if let Self::Present(claim, _) = self { claim.as_deref() } else { None }
    }
}

/// All claims that were found for a copy's path and for the paths around it.
struct Seen {
    stored: Stored,
    /// The claim from the Storage first, followed by the claims from the journal and those of nested paths.
    claims: Vec<Claim>,
}

/// Whether an error means that the Storage permanently refuses claim files, for example because it is read-only or
/// full. The journal then has the only record of the claim.
fn is_unavailable(error: &TransferError) -> bool {
    use TransferError::{Denied, NoSpace, ReadOnly, Refused, Server};
    let is_refusal = matches!(error, Denied { .. } | Refused { .. } | ReadOnly { .. } | NoSpace { .. } | Server { .. });
    (is_refusal && !error.is_transient()) || error.refuses_file()
}

fn is_absent(error: &TransferError) -> bool {
    matches!(error, TransferError::NotFound { .. } | TransferError::NoSuchBucket { .. })
}

/// Whether one of two paths in a Storage lies inside the other. The empty path is the whole Storage.
fn are_nested(one: &str, other: &str) -> bool {
    one.is_empty() || other.is_empty() || is_within(one, other) || is_within(other, one)
}

/// The key under which the journal records the claim of a location.
pub(crate) fn journal_key(location: &Location) -> String {
    match location.place() {
        Some(place) if location.uri.starts_with("file://") => {
            format!("file {}", real_path(&std::path::Path::new("/").join(place.path)).display())
        }
        Some(place) => format!("{} {}{}", place.server, place.bucket, place.path),
        None => location.redacted(),
    }
}

/// Whether a location has at least one file. The listing stops early.
async fn has_files(location: &Location) -> Result<bool, TransferError> {
    let mut has_files = false;
    // The first call sets the flag. The second returns `false`, which ends the listing.
    for_each_file(location, |_| !std::mem::replace(&mut has_files, true)).await?;
    Ok(has_files)
}

/// Reads the claim (record of ownership) of the copy at `path` in a Storage. Returns `None` if it is missing or cannot
/// be parsed.
pub(crate) async fn read(storage: &Location, path: &str) -> Result<Option<Claim>, TransferError> {
    let Some(file) = Records::file_of(path) else { return Ok(None) };
    match storage.open_in_place()?.fetch(&file, MAX_BYTES).await {
        Err(error) if is_absent(&error) => Ok(None),
        fetched => Ok(serde_json::from_slice(&fetched?.1).ok()),
    }
}

impl Records {
    /// The URI of Fluvial's directory in the Storage; `None` if the copy takes up the whole Storage.
    pub(crate) fn directory(&self) -> Option<String> {
        (!self.token.claim.path.is_empty()).then(|| format!("{}/{DIRECTORY}", self.storage.uri.trim_end_matches('/')))
    }

    /// The path of the claim file for the copy at `path`. `None` for a copy that takes up the whole Storage.
    pub(crate) fn file_of(path: &str) -> Option<RelativePath> {
        if path.is_empty() {
            return None;
        }
        RelativePath::parse(&format!("{DIRECTORY}/{CLAIMS}/{path}/{FILE}")).ok()
    }

    fn backend(&self) -> Result<Arc<dyn StorageBackend>, TransferError> {
        self.storage.open_in_place()
    }

    /// Builds the error which says that the claim `found` prevents this work from changing `target`.
    fn refusal(&self, target: &Location, conflict: Conflict, found: &Claim) -> TransferError {
        TransferError::NotOwner { message: self.token.describe(conflict, found, &target.redacted()) }
    }

    /// Returns the first of `claims` that conflicts with the hub's token, and the kind of conflict.
    fn first_conflict<'a>(&self, claims: &'a [Claim]) -> Option<(Conflict, &'a Claim)> {
        claims.iter().find_map(|found| Some((self.token.conflict(found)?, found)))
    }

    fn is_guest(&self, claims: &[Claim]) -> bool {
        claims.iter().any(|found| self.token.is_guest_of(found))
    }

    /// Fails if the journal has a claim of this copy that conflicts with the hub's token. It makes no request to the
    /// Storage.
    pub(super) fn check_journal(&self, target: &Location) -> Result<(), TransferError> {
        let known = self.journal.claims_around(&journal_key(target))?;
        let own: Vec<Claim> =
            known.into_iter().map(|(_, claim)| claim).filter(|claim| self.token.is_own(claim)).collect();
        self.first_conflict(&own).map_or(Ok(()), |(conflict, found)| Err(self.refusal(target, conflict, found)))
    }

    /// Reads the claim file of the copy at `path` from the Storage.
    async fn read(&self, path: &str) -> Result<Stored, TransferError> {
        let Some(file) = Self::file_of(path) else { return Ok(Stored::Unavailable) };
        match self.backend()?.fetch(&file, MAX_BYTES).await {
            Ok((found, data)) => Ok(Stored::Present(serde_json::from_slice(&data).ok(), found.tag)),
            Err(error) if is_absent(&error) => Ok(Stored::Absent),
            Err(error) if is_unavailable(&error) => Ok(Stored::Unavailable),
            Err(error) => Err(error),
        }
    }

    /// Returns up to `MAX_NESTED` paths that have a claim and lie above or below this copy's path. If the Storage
    /// refuses the listing, returns those found so far.
    async fn nested_paths(&self) -> Result<Vec<String>, TransferError> {
        let own_path = &self.token.claim.path;
        let top_directory = own_path.split('/').next().unwrap_or_default();
        let uri = format!("{}/{DIRECTORY}/{CLAIMS}/{top_directory}", self.storage.uri.trim_end_matches('/'));
        let location = Location { uri: uri.trim_end_matches('/').to_owned(), ..self.storage.clone() };
        let mut paths = Vec::new();
        let listing = for_each_file(&location, |found| {
            if matches!(found.entry, Entry::File(_)) && found.path.name() == Some(FILE) {
                let path_below_top = found.path.parent().map(|parent| parent.to_string()).unwrap_or_default();
                let path = format!("{top_directory}/{path_below_top}").trim_matches('/').to_owned();
                if path != *own_path && are_nested(&path, own_path) {
                    paths.push(path);
                }
            }
            paths.len() < MAX_NESTED
        });
        match listing.await {
            Err(error) if !is_unavailable(&error) => Err(error),
            _ => Ok(paths),
        }
    }

    /// Collects the claims of ownership that may conflict with this work, from the Storage and from the journal. Claims
    /// above and below its path are included unless the work already owns the copy.
    async fn gather(&self, target: &Location) -> Result<Seen, TransferError> {
        let stored_claim = self.read(&self.token.claim.path).await?;
        let mut claims = Vec::from_iter(stored_claim.claim().cloned());
        // Ignore the journal's record of another owner's claim if that claim was kept in this Storage. The Storage
        // shows whether it still exists.
        let storage_directory = if matches!(stored_claim, Stored::Unavailable) { None } else { self.directory() };
        let mut own_journal_claims = Vec::new();
        let mut foreign_journal_claims = Vec::new();
        for (claim_directory, claim) in self.journal.claims_around(&journal_key(target))? {
            if self.token.is_own(&claim) {
                own_journal_claims.push(claim);
            } else if Some(&claim_directory) != storage_directory.as_ref() {
                foreign_journal_claims.push(claim);
            }
        }
        // Whether this work has claimed the copy before.
        let is_established = match &stored_claim {
            Stored::Unavailable => !own_journal_claims.is_empty(),
            _ => claims.iter().any(|claim| self.token.is_own(claim)),
        };
        claims.extend(own_journal_claims);
        if !is_established {
            for path in self.nested_paths().await? {
                if let Stored::Present(Some(claim), _) = self.read(&path).await? {
                    claims.push(Claim { path, ..*claim });
                }
            }
            // The claims of other owners do not count if somebody has emptied the target by hand.
            let has_other_owner =
                self.first_conflict(&foreign_journal_claims).is_some() || self.is_guest(&foreign_journal_claims);
            if has_other_owner && has_files(target).await? {
                claims.extend(foreign_journal_claims);
            }
        }
        Ok(Seen { stored: stored_claim, claims })
    }

    /// Fails if the copy belongs to other work. Otherwise returns the stored claim. Nothing is written.
    pub(crate) async fn check(&self, target: &Location) -> Result<Option<Claim>, TransferError> {
        let seen = self.gather(target).await?;
        match self.first_conflict(&seen.claims) {
            Some((conflict, found)) => Err(self.refusal(target, conflict, found)),
            None => {
                self.require_known(seen.stored.claim().and_then(|found| self.token.predecessor(found)))?;
                Ok(seen.stored.claim().cloned().filter(|found| found.path == self.token.claim.path))
            }
        }
    }

    /// Fails if the work changes kept files, and the hub has yet to inherit those of this earlier copy.
    fn require_known(&self, predecessor: Option<Predecessor>) -> Result<(), TransferError> {
        match predecessor.zip(self.token.known_predecessor.as_ref()) {
            Some((predecessor, known)) if predecessor.id != *known => {
                Err(TransferError::Predecessor(Box::new(predecessor)))
            }
            _ => Ok(()),
        }
    }

    /// Looks for an earlier copy in a Storage that the copy fills. No claim names it there, but its description does.
    pub(super) async fn check_descriptions(&self) -> Result<(), TransferError> {
        if self.directory().is_some() || self.token.known_predecessor.is_none() {
            return Ok(());
        }
        match description::predecessor(&self.storage, &self.token.claim).await {
            Err(error) if is_unavailable(&error) => Ok(()),
            predecessor => self.require_known(predecessor?),
        }
    }

    /// Removes the description of a copy that fills its Storage, where it lies among the copy's own files.
    pub(super) async fn remove_inner_description(&self) -> Result<(), TransferError> {
        if self.directory().is_some() {
            return Ok(());
        }
        let _lock = self.journal.lock(&format!("description {}", journal_key(&self.storage))).lock_owned().await;
        description::remove(&self.storage, "").await
    }

    /// Checks that this work may change the copy, and writes its claim of ownership unless it only plans or reads.
    /// Starts again if somebody changes the stored claim meanwhile.
    ///
    /// Fails if the copy belongs to other work, or its folder seems to be unmounted. For `Intent::Create`, no other
    /// claim is looked for.
    pub(super) async fn acquire(&self, target: &Location, intent: Intent) -> Result<(), TransferError> {
        if intent == Intent::Create {
            self.check_mounted().await?;
            let changes_files = true;
            return self.write(target, &Seen { stored: Stored::Unavailable, claims: Vec::new() }, changes_files).await;
        }
        let _lock = self.journal.lock(&format!("claim {}", journal_key(target))).lock_owned().await;
        let mut retries = 1..ATTEMPTS;
        loop {
            let seen_claims = self.gather(target).await?;
            if let Some((conflict, conflicting_claim)) = self.first_conflict(&seen_claims.claims) {
                return Err(self.refusal(target, conflict, conflicting_claim));
            }
            self.require_known(seen_claims.stored.claim().and_then(|found| self.token.predecessor(found)))?;
            if matches!(seen_claims.stored, Stored::Absent)
                && let Err(error) = self.check_mounted().await
            {
                // A removal goes on, but writes no claim below the mount point.
                return if intent == Intent::Remove { Ok(()) } else { Err(error) };
            }
            if intent == Intent::Plan || !self.token.writes() {
                return Ok(());
            }
            match self.write(target, &seen_claims, intent == Intent::Change).await {
                Err(TransferError::Changed { .. }) if retries.next().is_some() => {}
                result => return result,
            }
        }
    }

    /// Fails if the Storage is a folder that had the claim of any copy, and now has no files at all. Its volume is
    /// probably not mounted, and writing would fill the disk below the mount point.
    async fn check_mounted(&self) -> Result<(), TransferError> {
        let is_guarded = self.storage.uri.starts_with("file://") && !self.token.take_over;
        let Some(directory) = self.directory().filter(|_| is_guarded) else { return Ok(()) };
        let earlier_places = self.journal.places_claimed_in(&directory)?;
        if earlier_places.is_empty() || has_files(&self.storage).await? {
            return Ok(());
        }
        // The journal is read again, because a copy may have been removed during the listing.
        for place in self.journal.places_claimed_in(&directory)?.iter().filter(|place| earlier_places.contains(place)) {
            // People delete the targets of syncs between locations by hand. For those, only `disks::check` decides.
            if self.token.location.is_none() || self.journal.mirrors_at(place)?.is_empty() {
                return Err(self.storage.bad(UNMOUNTED));
            }
        }
        Ok(())
    }

    /// Compares the stored claim with the hub's token. If nothing conflicts, the copy exists and the work may write, it
    /// also stores the token's claim.
    pub(super) async fn compare(&self, target: &Location) -> Result<Comparison, TransferError> {
        let _lock = self.journal.lock(&format!("claim {}", journal_key(target))).lock_owned().await;
        let seen_claims = self.gather(target).await?;
        if let Some((conflict, claim)) = self.first_conflict(&seen_claims.claims) {
            let message = self.token.describe(conflict, claim, &target.redacted());
            return Ok(Comparison::Conflicts { message, has_known_files: self.token.has_known_files(claim) });
        }
        if !matches!(seen_claims.stored, Stored::Present(..)) && !has_files(target).await? {
            return Ok(Comparison::Missing);
        }
        if self.token.writes() {
            let changes_files = false;
            self.write(target, &seen_claims, changes_files).await?;
        }
        let is_behind = |claim: &Claim| self.token.is_own(claim) && claim.changed_at < self.token.claim.changed_at;
        Ok(match &seen_claims.stored {
            Stored::Present(Some(claim), _) if is_behind(claim) => Comparison::Behind,
            _ => Comparison::Agrees,
        })
    }

    /// Writes this work's claim to the Storage and the journal. `changes_files` says that the work will change the
    /// copy, which the claim then records.
    ///
    /// Fails with [`TransferError::Changed`] if the store detects that the stored claim has changed since it was
    /// `seen`.
    async fn write(&self, target: &Location, seen: &Seen, changes_files: bool) -> Result<(), TransferError> {
        if self.is_guest(&seen.claims) {
            return Ok(());
        }
        // Build the claim. Unless files change now, it keeps the latest change that any earlier claim records.
        let own_claims = seen.claims.iter().filter(|seen_claim| self.token.is_own(seen_claim));
        let claim = &self.token.claim;
        let last_change = own_claims.map(|seen_claim| seen_claim.changed_at).fold(claim.changed_at, u64::max);
        let shared_with =
            seen.stored.claim().map(|seen_claim| self.token.other_sources(seen_claim)).unwrap_or_default();
        let owner_of = |source: &String| Some((source.clone(), seen.stored.claim()?.owner_of(source)?));
        let owners = shared_with.iter().filter_map(owner_of).collect();
        let changed_at = if changes_files { claim.counter } else { last_change };
        let claim = Claim { changed_at, shared_with, owners, ..claim.clone() };
        let changed_time = if changes_files {
            Some(jiff::Timestamp::now().as_millisecond())
        } else {
            seen.claims.iter().filter_map(|seen_claim| seen_claim.changed_time).max()
        };
        let claim = Claim { changed_time: changed_time.filter(|_| claim.is_plain()), ..claim };
        let json =
            serde_json::to_vec_pretty(&claim).map_err(|error| TransferError::Build { why: error.to_string() })?;
        let data = Bytes::from(json);

        // Store it, and on a take-over also replace the conflicting claims above and below it.
        let is_stored = self.put(&claim.path, &seen.stored, data.clone()).await?;
        if self.token.take_over {
            // The owners of nested claims read only the claim at their own path, so each of those paths is written too.
            let foreign_claims =
                seen.claims.iter().filter(|seen_claim| seen_claim.path != claim.path && !self.token.is_own(seen_claim));
            for seen_claim in foreign_claims
                .filter(|seen_claim| are_nested(&seen_claim.path, &claim.path) && !self.token.may_nest_with(seen_claim))
            {
                self.put(&seen_claim.path, &Stored::Unavailable, data.clone()).await?;
            }
        }

        // Remove the lists of files of the sources that the claim no longer names.
        for source in seen.stored.claim().map(|seen_claim| Vec::from_iter(seen_claim.sources())).unwrap_or_default() {
            if !claim.sources().any(|remaining_source| remaining_source == source) {
                // A failure is ignored, because a source's record is read only while the claim names that source.
                let _ = self.remove_record(source).await;
            }
        }
        let claim_directory = if is_stored { self.directory().unwrap_or_default() } else { String::new() };
        self.journal.record_claim(&journal_key(target), &claim_directory, &claim)
    }

    /// Removes the published list of the files that `source` has in this copy.
    async fn remove_record(&self, source: &str) -> Result<(), TransferError> {
        description::files_of(&self.storage, &self.token.claim.path, source).open_in_place()?.remove_all().await
    }

    /// Writes the claim file for `path`. On S3, the write succeeds only if the file is still as it was `seen`. Returns
    /// `false` if the Storage cannot or will not store the file.
    async fn put(&self, path: &str, seen: &Stored, data: Bytes) -> Result<bool, TransferError> {
        let Some(name) = Self::file_of(path) else { return Ok(false) };
        let backend = self.backend()?;
        let mtime_ns = i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or_default();
        let file = File { size: data.len() as u64, mtime_ns, mode: 0o644, digest: None };
        let precondition = match seen {
            Stored::Absent => Precondition::Absent,
            Stored::Present(_, tag) => Precondition::Version(tag),
            Stored::Unavailable => Precondition::None,
        };
        let put = || async {
            if let Some(s3) = Objects::if_s3(&*backend) {
                return s3.put_if(&name, precondition, data.clone()).await;
            }
            backend.put(&name, &file, &Attributes::default(), data.clone()).await?;
            backend.sync(std::slice::from_ref(&name)).await
        };
        let write_result = match put().await {
            // Releasing another claim may have just removed a parent directory, so try once more.
            Err(TransferError::NotFound { .. }) => put().await,
            write_result => write_result,
        };
        match write_result {
            Err(error) if is_unavailable(&error) => {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(
                    error,
                    "the Storage does not take the claim of a copy, so only this agent knows whose it is"
                );
                Ok(false)
            }
            write_result => write_result.map(|()| true),
        }
    }

    /// Writes an entry of the copy's description in the Storage, and returns how the stored claim compares with the
    /// hub's.
    ///
    /// A description is a numbered series of entries. Only the first entry checks the claim, because nobody else writes
    /// to that series afterwards. That entry also removes the earlier series.
    pub(super) async fn describe(
        &self,
        target: &Location,
        update: &Update,
        blocks: &BlockStore,
        fetch: Fetch<'_>,
    ) -> Result<Comparison, TransferError> {
        let _lock = self.journal.lock(&format!("description {}", journal_key(target))).lock_owned().await;
        let claim = &self.token.claim;
        if update.number > 0 {
            // The earlier entries may be gone: the Storage may have been restored to an older state, or another source
            // or fleet may have replaced the description.
            if description::has_lost_entries(&self.storage, claim, update).await? {
                return Ok(Comparison::Behind);
            }
            return description::write(&self.storage, claim, update, blocks, fetch).await.map(|()| Comparison::Agrees);
        }
        let comparison = self.compare(target).await?;
        if matches!(comparison, Comparison::Agrees | Comparison::Behind) {
            description::write(&self.storage, claim, update, blocks, fetch).await?;
            // If several sources sync into one directory, each keeps its last description for its successor. Only the
            // claim's holder knows whose those are.
            let stored = if claim.is_plain() { self.read(&claim.path).await? } else { Stored::Unavailable };
            let has_left = |owner: &str| {
                stored.claim().is_none_or(|found| self.token.is_own(found) && found.owners.values().all(|o| o != owner))
            };
            if let Err(error) = description::remove_earlier(&self.storage, claim, update.series, has_left).await {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "cannot remove an earlier description of a copy"
                );
            }
        }
        Ok(comparison)
    }

    /// Backs up a job's journal rows in the Storage, if the Storage still has this copy's own claim.
    pub(super) async fn save_journal(&self, target: &Location, job: &str) -> Result<(), TransferError> {
        let _lock = self.journal.lock(&format!("description {}", journal_key(target))).lock_owned().await;
        // The copy may have been removed since, or be somebody else's.
        match self.read(&self.token.claim.path).await? {
            Stored::Present(Some(claim), _) if self.token.is_own(&claim) => {
                self.journal.save(job, &description::journal_of(&self.storage, &self.token.claim.path)).await
            }
            _ => Ok(()),
        }
    }

    /// Restores a job's journal rows from the Storage unless the job has started, and returns whether it did. After a
    /// failure, the partly restored rows are dropped.
    pub(super) async fn restore_journal(&self, job: &str) -> Result<bool, TransferError> {
        let _running = self.journal.lock(job).lock_owned().await;
        if self.directory().is_none() || self.journal.has_started(job)? {
            return Ok(false);
        }
        let keep_job = false;
        let restored = self.journal.restore(job, &description::journal_of(&self.storage, &self.token.claim.path)).await;
        match restored {
            Err(error) if error.is_transient() => self.journal.forget(job, keep_job).and(Err(error)),
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(
                    error,
                    "cannot restore a copy's journal from its Storage, so its files are compared again"
                );
                self.journal.forget(job, keep_job).map(|()| false)
            }
            restored => restored,
        }
    }

    /// Withdraws this source from a directory that other sources also sync into: removes its own records, and leaves
    /// the claim to the others. Returns `false`, and does nothing, if there are no others.
    async fn leave_shared_directory(&self) -> Result<bool, TransferError> {
        let own_claim = &self.token.claim;
        let stored = self.read(&own_claim.path).await?;
        let Some(stored_claim) = stored.claim() else { return Ok(false) };
        let mut shared_with = self.token.other_sources(stored_claim);
        if shared_with.is_empty() {
            return Ok(false);
        }
        self.remove_record(&own_claim.source).await?;
        description::remove_earlier(&self.storage, own_claim, u64::MAX, |_| false).await?;
        // In a plain claim, the first of the remaining sources takes this source's place.
        let source = if stored_claim.is_plain() { shared_with.remove(0) } else { String::new() };
        let remaining_claim = serde_json::json!(Claim { source, shared_with, ..stored_claim.clone() });
        self.put(&own_claim.path, &stored, Bytes::from(remaining_claim.to_string())).await.map(|_| true)
    }

    /// Removes the copy's description and claim from the Storage, and the claim from the journal. If other sources
    /// share the directory, the stored claim is left to them.
    pub(super) async fn release(&self, target: &Location) -> Result<(), TransferError> {
        let _lock = self.journal.lock(&format!("description {}", journal_key(target))).lock_owned().await;
        if self.token.claim.is_upload && self.is_guest(&Box::pin(self.gather(target)).await?.claims) {
            return Ok(());
        }
        if self.token.claim.is_plain() && self.leave_shared_directory().await? {
            return self.journal.forget_claim(&journal_key(target));
        }
        if let Err(error) = description::remove(&self.storage, &self.token.claim.path).await
            && error.is_transient()
        {
            return Err(error);
        }
        // The journal forgets the claim first. Otherwise a Storage that this leaves empty would seem unmounted.
        self.journal.forget_claim(&journal_key(target))?;
        let backend = self.backend()?;
        let file = Self::file_of(&self.token.claim.path);
        let paths = std::iter::successors(file, RelativePath::parent).take_while(|path| !path.is_root());
        // Remove the claim file, and then the directories above it until one is not empty.
        let levels = if backend.capabilities().has_directories() { usize::MAX } else { 1 };
        for (level, path) in paths.take(levels).enumerate() {
            match backend.remove(&path).await {
                Err(error) if level == 0 && error.is_transient() => return Err(error),
                Err(_) => break,
                Ok(()) => {}
            }
        }
        Ok(())
    }
}
