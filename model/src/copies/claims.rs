//! ③ The hub's side of a copy's claim, which is the record in the Storage of who owns the copy. This module builds the
//! tokens that assignments carry, and records an agent's refusal.
//!
//! Invariants: the hub raises its counter in the same transaction that assigns the work which may write the claim, so a
//! stored claim can be ahead only of a hub that has lost history; the counter of a restored hub does not rise while the
//! claim is unconfirmed or in conflict, so such a hub cannot catch up just by counting.

use fluvial_kinds::locations::is_registered;
use jiff::Timestamp;

use crate::claim::{Claim, TaggedVersion, Token, advise_verification};
use crate::copies::home_state;
use crate::copies::overlaps::Registry;
use crate::endpoint::{Endpoint, mount_endpoints};
use crate::kinds::{Dataset, DatasetStatus, Home, Storage};
use crate::manifest::short_hash;
use crate::uri::Uri;

/// A value of `recorded` that matches no hash, and so forces the claim to be written again.
const OUTDATED: &str = "outdated";

/// The claim that a copy should have in its Storage, without the counter.
pub(crate) fn wanted(dataset: &Dataset, status: &DatasetStatus, home: &Home, registry: &Registry) -> Claim {
    let held = status.versions.iter().filter(|version| version.root == home.root || home.kept.contains(&version.root));
    let tags = held.flat_map(|version| {
        version.tags.iter().map(|tag| TaggedVersion { tag: tag.clone(), root: version.root.clone() })
    });
    let tags: Vec<_> = tags.collect();
    let has_rule = !home.rule.is_empty() || status.protection.is_some();
    let is_plain =
        is_registered(&dataset.metadata) && home.mirror && tags.is_empty() && !has_rule && status.cutover.is_none();
    Claim {
        fleet: registry.fleet.clone(),
        predecessor: registry.deleted_namespaces.get(&dataset.metadata.namespace).cloned().unwrap_or_default(),
        namespace: dataset.metadata.namespace.clone(),
        dataset: dataset.metadata.name.clone(),
        // A copy that is not a mirror is identified by its path, which is unique, because another operation may
        // continue it.
        copy: if home.mirror { home.operation.clone() } else { short_hash(&home.uri, 16) },
        is_source: dataset.has_source_in(home),
        tags,
        source: if is_plain { source_hash(dataset) } else { String::new() },
        changed_at: home.claim.changed_at,
        ..Claim::default()
    }
}

/// Identifies the places of a dataset's sources in every fleet, whatever their machine, filters and keys.
fn source_hash(dataset: &Dataset) -> String {
    let name = |source: &Endpoint| {
        let place = match source.place("") {
            Some(place) => format!("{} {}{}", place.server, place.bucket, place.path),
            None => source.uri.to_string(),
        };
        // A single file that is synced under a new name counts as another source. Otherwise its sync would take over
        // the copy with the earlier name, and remove that file.
        match source.options.get(crate::backends::FILE_NAME_OPTION) {
            Some(file_name) => format!("{place}\0{file_name}"),
            None => place,
        }
    };
    short_hash(&mount_endpoints(dataset).iter().map(name).collect::<Vec<_>>().join("\n"), 32)
}

/// A hash of the claim's role, tags and source. When the hash changes, the claim must be written even if no pass runs.
pub(crate) fn hash(claim: &Claim) -> String {
    if !claim.is_source && claim.tags.is_empty() {
        return claim.source.clone();
    }
    short_hash(&serde_json::json!([claim.is_source, claim.tags]).to_string(), 16)
}

/// Whether the claim in the Storage still lacks the copy's current role or tags.
pub(crate) fn is_behind(dataset: &Dataset, status: &DatasetStatus, home: &Home) -> bool {
    home.claim.recorded != hash(&wanted(dataset, status, home, &Registry::default()))
}

/// The Storage's URI and the claim token for an assignment. `writer` identifies the work that was given the present
/// counter and may write the claim. Without a `writer`, the work only checks the claim.
pub(crate) fn token(home: &Home, storage: &Storage, claim: Claim, writer: Option<&str>) -> Option<(Uri, Token)> {
    let base = Uri::parse(&storage.spec.uri).ok()?;
    let path = Uri::parse(&home.uri).ok()?.path().strip_prefix(base.path())?.trim_matches('/').to_owned();
    let counter = home.claim.counter;
    let token = Token {
        claim: Claim { path, counter, writer: writer.unwrap_or_default().to_owned(), ..claim },
        known: counter.saturating_sub(writer.is_some().into()),
        take_over: home.claim.taken_over && writer.is_some(),
        always: false,
        location: None,
    };
    Some((base, token))
}

/// Raises the counter for a pass that may write `claim`.
pub(crate) fn count_pass(home: &mut Home, claim: &Claim) {
    // The pass may not store the claim: it writes none if it changes no file. So the claim is marked as outdated if its
    // role or tags have changed, or if the copy is from a release without claims.
    if home.claim.recorded != hash(claim) || (home.claim.counter == 0 && !home.root.is_empty()) {
        outdate(home);
    }
    home.claim.counter += 1;
    home.claim.writing = None;
}

/// Marks the stored claim as outdated, so that it is written again.
pub(crate) fn outdate(home: &mut Home) {
    OUTDATED.clone_into(&mut home.claim.recorded);
}

/// Makes the dataset the owner of a copy, at a user's request. The counter jumps to the current time in milliseconds,
/// which is past any value that a lost or foreign hub has reached.
pub(crate) fn take_over(home: &mut Home, now: Timestamp) {
    if home.claim.unconfirmed && home.files > 0 {
        home_state::distrusted(home);
    }
    let claim = &mut home.claim;
    claim.counter = claim.counter.max(now.as_millisecond().unsigned_abs());
    claim.taken_over = true;
    claim.unconfirmed = false;
    claim.conflict = None;
    claim.writing = None;
    claim.caught_up = false;
    outdate(home);
}

/// Records that an agent has found the copy to belong to someone else, or its claim to be ahead of the hub.
pub(crate) fn lose(home: &mut Home, message: &str, has_known_files: bool) {
    let message = if home.mirror { message.to_owned() } else { advise_verification(message) };
    home.claim.conflict = Some(message);
    home.claim.unconfirmed = false;
    home.claim.writing = None;
    if !has_known_files {
        home_state::distrusted(home);
    }
}

/// Why nothing may be written to a copy or removed from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Hold {
    /// A restored hub has not compared the claim yet. This hold may end without a user.
    Unconfirmed(String),
    Conflict(String),
}

impl Hold {
    pub(crate) fn of(home: &Home) -> Option<Self> {
        if let Some(conflict) = &home.claim.conflict {
            Some(Self::Conflict(conflict.clone()))
        } else if home.claim.unconfirmed {
            Some(Self::Unconfirmed(format!("the restored hub has not compared the claim of {} yet", home.uri)))
        } else {
            None
        }
    }

    pub(crate) fn into_message(self) -> String {
        let (Self::Unconfirmed(message) | Self::Conflict(message)) = self;
        message
    }
}
