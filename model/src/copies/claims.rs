//! ③ The hub's side of a copy's claim, which is the record in the Storage of who owns the copy. This module builds the
//! tokens that assignments carry, and records an agent's refusal.
//!
//! Invariants: the hub raises its counter in the same transaction that assigns the work which may write the claim, so a
//! stored claim can be ahead only of a hub that has lost history; the counter of a restored hub does not rise while the
//! claim is unconfirmed or in conflict, so such a hub cannot catch up just by counting.

use fluvial_base::copies::claim::{Claim, TaggedVersion, Token, advise_verification};
use fluvial_base::manifest::hash::short_hash;
use fluvial_kinds::answers::locations::is_registered;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy, DatasetStatus};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::uri::Uri;
use jiff::Timestamp;

use crate::copies::copy_state;
use crate::copies::overlaps::Registry;
use crate::endpoint::{Endpoint, mount_endpoints};

/// A placeholder for `claim.recorded`, the hash of the claim last written to the Storage. It matches no real hash, and
/// so forces the claim to be written again.
const OUTDATED: &str = "outdated";

/// Builds the claim (the ownership record) that a copy should have in its Storage. The counter is left unset.
pub(crate) fn wanted(dataset: &Dataset, status: &DatasetStatus, copy: &DatasetCopy, registry: &Registry) -> Claim {
    let versions_in_copy =
        status.versions.iter().filter(|version| version.root == copy.root || copy.kept.contains(&version.root));
    let tags = versions_in_copy.flat_map(|version| {
        version.tags.iter().map(|tag| TaggedVersion { tag: tag.clone(), root: version.root.clone() })
    });
    let tags: Vec<_> = tags.collect();
    let has_rule = !copy.rule.is_empty() || status.protection.is_some();
    // The claim names the source only for a plain mirror. That is a mirror without tags, rule or cutover, of a dataset
    // that a command has registered.
    let is_plain =
        is_registered(&dataset.metadata) && copy.mirror && tags.is_empty() && !has_rule && status.cutover.is_none();
    Claim {
        fleet: registry.fleet.clone(),
        predecessor: registry.deleted_namespaces.get(&dataset.metadata.namespace).cloned().unwrap_or_default(),
        namespace: dataset.metadata.namespace.clone(),
        dataset: dataset.metadata.name.clone(),
        // A copy that is not a mirror is identified by its unique path and not by its operation, because another
        // operation may continue the copy.
        copy: if copy.mirror { copy.operation.clone() } else { short_hash(&copy.uri, 16) },
        is_source: dataset.has_source_in(copy),
        is_upload: copy.claim.is_upload,
        tags,
        source: if is_plain { source_hash(dataset) } else { String::new() },
        changed_at: copy.claim.changed_at,
        ..Claim::default()
    }
}

/// A hash of the locations of a dataset's sources. It is the same in every fleet, because it ignores the machine, the
/// filters and the credentials.
fn source_hash(dataset: &Dataset) -> String {
    let name = |source: &Endpoint| {
        let place = match source.place("") {
            Some(place) => format!("{} {}{}", place.server, place.bucket, place.path),
            None => source.uri.to_string(),
        };
        // A single file that is synced under a new name counts as another source. Otherwise its sync would take over
        // the copy with the earlier name, and remove that file.
        match source.options.get(fluvial_base::storage::backends::FILE_NAME_OPTION) {
            Some(file_name) => format!("{place}\0{file_name}"),
            None => place,
        }
    };
    short_hash(&mount_endpoints(dataset).iter().map(name).collect::<Vec<_>>().join("\n"), 32)
}

/// A hash of the claim's role, tags and source. When the hash changes, the claim must be written even if no pass runs.
pub(crate) fn hash(claim: &Claim) -> String {
    // Without a role or tags only the source matters, and `claim.source` is already a hash or empty.
    if !claim.is_source && claim.tags.is_empty() {
        return claim.source.clone();
    }
    short_hash(&serde_json::json!([claim.is_source, claim.tags]).to_string(), 16)
}

/// Whether the claim in the Storage still lacks the copy's current role or tags.
pub(crate) fn is_behind(dataset: &Dataset, status: &DatasetStatus, copy: &DatasetCopy) -> bool {
    copy.claim.recorded != hash(&wanted(dataset, status, copy, &Registry::default()))
}

/// The path of a copy in its Storage; empty if the copy is the whole Storage.
pub(crate) fn path(copy: &DatasetCopy, storage: &Storage) -> Option<String> {
    let base = Uri::parse(&storage.spec.uri).ok()?;
    Some(Uri::parse(&copy.uri).ok()?.path().strip_prefix(base.path())?.trim_matches('/').to_owned())
}

/// The Storage's URI and the claim token for an assignment. `writer` identifies the work that was given the present
/// counter and may write the claim. Without a `writer`, the work only checks the claim.
pub(crate) fn token(copy: &DatasetCopy, storage: &Storage, claim: Claim, writer: Option<&str>) -> Option<(Uri, Token)> {
    let base = Uri::parse(&storage.spec.uri).ok()?;
    let path = path(copy, storage)?;
    let counter = copy.claim.counter;
    let token = Token {
        claim: Claim { path, counter, writer: writer.unwrap_or_default().to_owned(), ..claim },
        // For a writer the counter has just been raised, so the value known before is one less.
        known: counter.saturating_sub(writer.is_some().into()),
        take_over: copy.claim.taken_over && writer.is_some(),
        always: false,
        location: None,
        known_predecessor: None,
    };
    Some((base, token))
}

/// Raises the counter of a copy's claim (its ownership record), before a pass that may write `claim` to the Storage.
pub(crate) fn count_pass(copy: &mut DatasetCopy, claim: &Claim) {
    // The pass may not store the claim: it writes none if it changes no file. So the claim is marked as outdated if its
    // role or tags have changed, or if the copy is from a release without claims.
    if copy.claim.recorded != hash(claim) || (copy.claim.counter == 0 && !copy.root.is_empty()) {
        outdate(copy);
    }
    copy.claim.counter += 1;
    copy.claim.writing = None;
}

/// Marks the stored claim as outdated, so that it is written again.
pub(crate) fn outdate(copy: &mut DatasetCopy) {
    OUTDATED.clone_into(&mut copy.claim.recorded);
}

/// Makes the dataset the owner of a copy, at a user's request. The counter jumps to the current time in milliseconds,
/// which is past any value that a lost or foreign hub has reached.
pub(crate) fn take_over(copy: &mut DatasetCopy, now: Timestamp) {
    if copy.claim.unconfirmed && copy.files > 0 {
        copy_state::distrusted(copy);
    }
    let claim = &mut copy.claim;
    claim.counter = claim.counter.max(now.as_millisecond().unsigned_abs());
    claim.taken_over = true;
    claim.unconfirmed = false;
    claim.conflict = None;
    claim.writing = None;
    claim.caught_up = false;
    outdate(copy);
}

/// Records a conflict over a copy's claim: an agent has found that someone else owns the copy, or that the stored claim
/// is ahead of the hub.
///
/// Unless `has_known_files` is set, the copy also becomes Damaged.
pub(crate) fn lose(copy: &mut DatasetCopy, message: &str, has_known_files: bool) {
    let message = if copy.mirror { message.to_owned() } else { advise_verification(message) };
    copy.claim.conflict = Some(message);
    copy.claim.unconfirmed = false;
    copy.claim.writing = None;
    if !has_known_files {
        copy_state::distrusted(copy);
    }
}

/// Why nothing may be written to a copy or removed from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Hold {
    /// A restored hub has not yet compared the claim with its own record. Unlike a conflict, this can end without a
    /// user's action.
    Unconfirmed(String),
    Conflict(String),
}

impl Hold {
    /// What keeps a copy from being changed: a conflict over its claim, or a claim that a restored hub has yet to
    /// confirm. `None` if there is neither.
    pub(crate) fn of(copy: &DatasetCopy) -> Option<Self> {
        if let Some(conflict) = &copy.claim.conflict {
            Some(Self::Conflict(conflict.clone()))
        } else if copy.claim.unconfirmed {
            Some(Self::Unconfirmed(format!("the restored hub has not compared the claim of {} yet", copy.uri)))
        } else {
            None
        }
    }

    pub(crate) fn into_message(self) -> String {
        let (Self::Unconfirmed(message) | Self::Conflict(message)) = self;
        message
    }
}
