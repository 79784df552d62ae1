//! ③ The hub's side of a copy's claim: the tokens that assignments carry, and what becomes of a refusal.
//!
//! Invariants: the counter rises in the transaction that assigns the work which may write it, so a record is ahead only of a hub
//! that has lost history; it stands still while the claim is unconfirmed or in conflict, so no hub catches up by counting.

use jiff::Timestamp;

use crate::claim::{Claim, TaggedVersion, Token};
use crate::home_state;
use crate::kinds::{Dataset, DatasetStatus, Home, Storage};
use crate::manifest::short_hash;
use crate::neighbours::Registry;
use crate::uri::Uri;

/// The value of `recorded` when the record has to be written, whatever it is to say.
const OUTDATED: &str = "outdated";

/// The record that a copy should have, without its counter.
pub(crate) fn wanted(dataset: &Dataset, status: &DatasetStatus, home: &Home, registry: &Registry) -> Claim {
    let held = status.versions.iter().filter(|it| it.root == home.root || home.kept.contains(&it.root));
    let tags = held.flat_map(|it| it.tags.iter().map(|tag| TaggedVersion { tag: tag.clone(), root: it.root.clone() }));
    Claim {
        fleet: registry.fleet.clone(),
        predecessor: registry.deleted_namespaces.get(&dataset.metadata.namespace).cloned().unwrap_or_default(),
        namespace: dataset.metadata.namespace.clone(),
        dataset: dataset.metadata.name.clone(),
        // Another operation may continue a new copy, but no other has its path.
        copy: if home.mirror { home.operation.clone() } else { short_hash(&home.uri, 16) },
        is_source: dataset.has_source_in(home),
        tags: tags.collect(),
        changed_at: home.claim.changed_at,
        ..Claim::default()
    }
}

/// Changes when a record has to be written without a pass.
pub(crate) fn hash(claim: &Claim) -> String {
    if !claim.is_source && claim.tags.is_empty() {
        return String::new();
    }
    short_hash(&serde_json::json!([claim.is_source, claim.tags]).to_string(), 16)
}

/// Whether a copy's record is yet to get its role or tags.
pub(crate) fn is_behind(dataset: &Dataset, status: &DatasetStatus, home: &Home) -> bool {
    home.claim.recorded != hash(&wanted(dataset, status, home, &Registry::default()))
}

/// The token for work that writes no record, or with a `writer` for the one that was given the present counter.
pub(crate) fn token(home: &Home, storage: &Storage, claim: Claim, writer: Option<&str>) -> Option<(Uri, Token)> {
    let base = Uri::parse(&storage.spec.uri).ok()?;
    let path = Uri::parse(&home.uri).ok()?.path().strip_prefix(base.path())?.trim_matches('/').to_owned();
    let counter = home.claim.counter;
    let token = Token {
        claim: Claim { path, counter, writer: writer.unwrap_or_default().to_owned(), ..claim },
        known: counter.saturating_sub(writer.is_some().into()),
        take_over: home.claim.taken_over && writer.is_some(),
        always: false,
    };
    Some((base, token))
}

/// Counts a pass that may write `claim`.
pub(crate) fn count_pass(home: &mut Home, claim: &Claim) {
    // A pass that changes nothing writes no record. A copy from before claims has none.
    if home.claim.recorded != hash(claim) || (home.claim.counter == 0 && !home.root.is_empty()) {
        outdate(home);
    }
    home.claim.counter += 1;
    home.claim.writing = None;
}

/// Has the record written again.
pub(crate) fn outdate(home: &mut Home) {
    OUTDATED.clone_into(&mut home.claim.recorded);
}

/// Makes a copy the dataset's on a user's word. The counter jumps past any that a lost or other hub has reached.
pub(crate) fn take_over(home: &mut Home, now: Timestamp) {
    if home.claim.unconfirmed && home.files > 0 {
        home_state::distrusted(home);
    }
    let claim = &mut home.claim;
    claim.counter = claim.counter.max(now.as_millisecond().unsigned_abs());
    (claim.taken_over, claim.unconfirmed, claim.conflict, claim.writing) = (true, false, None, None);
    claim.caught_up = false;
    outdate(home);
}

/// Records that an agent has found the copy to be somebody else's, or ahead of the hub.
pub(crate) fn lose(home: &mut Home, message: &str, has_known_files: bool) {
    // The advice of an agent is for a mirror.
    let message = match message.rsplit_once("; to overwrite it").filter(|_| !home.mirror) {
        Some((fact, _)) => format!("{fact}; to make it this hub's, run `fluvial verify --take-over`"),
        None => message.to_owned(),
    };
    (home.claim.conflict, home.claim.unconfirmed, home.claim.writing) = (Some(message), false, None);
    if !has_known_files {
        home_state::distrusted(home);
    }
}

/// Why nothing may be written to a copy or removed from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Hold {
    /// It may end by itself.
    Unconfirmed(String),
    Conflict(String),
}

impl Hold {
    pub(crate) fn of(home: &Home) -> Option<Self> {
        let unconfirmed = || format!("the restored hub has not compared the claim of {} yet", home.uri);
        home.claim
            .conflict
            .clone()
            .map(Self::Conflict)
            .or_else(|| home.claim.unconfirmed.then(|| Self::Unconfirmed(unconfirmed())))
    }

    pub(crate) fn into_message(self) -> String {
        let (Self::Unconfirmed(message) | Self::Conflict(message)) = self;
        message
    }
}
