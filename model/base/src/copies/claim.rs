//! Claims. A claim is a record that says which dataset and fleet own a copy. It is kept in the Storage, outside the
//! copy, and acts as a fencing token.
//!
//! The hub increases a counter for each pass, and for each change of a copy's role or tags. An agent writes the counter
//! into the claim before it changes the copy. The agent changes nothing if the stored claim is ahead of the hub or has
//! another owner.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::manifest::hash::short_hash;

/// The directory of a Storage that has Fluvial's own files: the claims, the descriptions, and the files of kept
/// versions.
pub const DIRECTORY: &str = ".fluvial-versions";

/// The start of the advice at the end of a conflict's message. That advice applies only to mirrors, so
/// `advise_verification` replaces it for other copies.
const OVERWRITE_ADVICE: &str = "; to overwrite it";
/// How many sources of one directory a claim remembers.
pub const MAX_SOURCES: usize = 256;

/// Rewrites a message of [`Token::describe`] for a copy that is not a mirror, and so cannot be synced to.
pub fn advise_verification(message: &str) -> String {
    match message.rsplit_once(OVERWRITE_ADVICE) {
        Some((fact, _)) => format!("{fact}; to make it this hub's, run `fluvial verify --take-over`"),
        None => message.to_owned(),
    }
}

/// Identifies a fleet, and distinguishes its hubs before and after a restore from a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Fleet {
    pub id: String,
    /// Increases each time the fleet's hubs are restored from a snapshot.
    pub epoch: u64,
}

/// A tagged version that a copy keeps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct TaggedVersion {
    pub tag: String,
    pub root: String,
}

/// The record in a Storage that says who owns a copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Claim {
    pub fleet: Fleet,
    pub namespace: String,
    /// The uid of the deleted namespace that had this name before; empty if there was none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub predecessor: String,
    pub dataset: String,
    /// Distinguishes this copy from earlier or later copies at the same path. It does not change when the dataset is
    /// renamed.
    pub copy: String,
    /// The copy's path in the Storage; empty if the copy is the whole Storage.
    pub path: String,
    /// Whether the dataset reads this copy as its source.
    pub is_source: bool,
    /// Whether the copy is a single file. It never takes over the other files in its directory.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_upload: bool,
    pub tags: Vec<TaggedVersion>,
    pub counter: u64,
    /// Identifies the assignment to which the hub gave the value of `counter`, so that a repeated assignment recognises
    /// its own claim.
    pub writer: String,
    /// The counter of the last pass that changed files.
    pub changed_at: u64,
    /// A hash of the source's location. It is set only for a *plain* copy: a mirror of a registered dataset that has no
    /// tags, rule or cutover.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source: String,
    /// The hashes of the other sources that are synced into the same directory, the most recent first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shared_with: Vec<String>,
    /// For each of those sources, the [owner](Self::owner) that synced it last.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub owners: BTreeMap<String, String>,
    /// When a pass last began to change the files of a plain copy, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed_time: Option<i64>,
}

impl Claim {
    /// Whether the copy is plain: nothing depends on it except later syncs from its source. See [`Self::source`].
    pub const fn is_plain(&self) -> bool {
        !self.source.is_empty()
    }

    /// The hashes of all sources that have files in the directory, the most recent first.
    pub fn sources(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.source).chain(&self.shared_with).filter(|source| !source.is_empty()).take(MAX_SOURCES)
    }

    /// A hash of the fleet and the copy, under which the copy's descriptions are stored.
    pub fn owner(&self) -> String {
        short_hash(&format!("{} {}", self.fleet.id, self.copy), 16)
    }

    /// The [owner](Self::owner) that last synced `source` into the directory, if that is known.
    pub fn owner_of(&self, source: &str) -> Option<String> {
        self.owners.get(source).cloned().or_else(|| (source == self.source).then(|| self.owner()))
    }
}

/// The copy that a deleted dataset or another fleet has made at the target of a sync. The sync inherits its kept files
/// and its restore points before it writes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Predecessor {
    /// Changes whenever that copy does, so that a sync inherits from each state once.
    pub id: String,
    /// The [owner](Claim::owner) of that copy.
    pub owner: String,
    /// The JSON of its description, once an agent has read a valid one and sent its manifests to the hub.
    pub description: Option<String>,
}

/// The facts that let a sync between folders or URIs write where another source or fleet has already synced to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct LocationRights {
    /// When the sync's source was itself filled by a sync from the target, in milliseconds since 1970.
    pub fetched_time: Option<i64>,
    /// The sync removes nothing, so it may share the directory with other sources.
    pub shares: bool,
}

impl LocationRights {
    /// Whether this sync's source was fetched from the claimed copy after that copy last changed.
    ///
    /// The source then has all the copy's files, so the sync may write to the copy although another source made it.
    fn continues(self, found: &Claim) -> bool {
        self.fetched_time.is_some() && self.fetched_time >= found.changed_time
    }
}

/// The fencing token of an assignment: the claim that the agent must write, and what it may expect to find.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Token {
    /// The claim to write. If the work writes no claim, its counter equals `known`.
    pub claim: Claim,
    /// The highest counter that the hub has given to earlier work.
    pub known: u64,
    /// The user has asked to take over the location, whoever has claimed it.
    pub take_over: bool,
    /// Write the claim even if no file changes.
    pub always: bool,
    /// Set for the passes of a sync between locations.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<LocationRights>,
    /// Set for work that changes kept files: the id of the last [`Predecessor`] that the hub knows, or empty. The work
    /// stops if it finds another.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub known_predecessor: Option<String>,
}

/// Why a token conflicts with the claim that is stored in the Storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conflict {
    /// The copy has a history that the hub does not know.
    Ahead,
    /// The location belongs to another dataset or fleet.
    Foreign,
}

impl Token {
    /// Whether the work writes a new claim.
    pub const fn writes(&self) -> bool {
        self.claim.counter > self.known
    }

    /// Whether the stored claim `found` is for the same copy and the same fleet as this token's claim.
    pub fn is_own(&self, found: &Claim) -> bool {
        (&found.fleet.id, &found.copy) == (&self.claim.fleet.id, &self.claim.copy)
    }

    /// Whether the stored claim was left by a deleted namespace of the same name.
    fn is_inherited(&self, found: &Claim) -> bool {
        let own = &self.claim;
        (&found.fleet.id, &found.namespace) == (&own.fleet.id, &own.namespace) && found.predecessor != own.predecessor
    }

    /// Whether a stored claim shows that this work's source has been synced to the directory before.
    pub fn has_source_in(&self, found: &Claim) -> bool {
        found.sources().any(|source| *source == self.claim.source)
    }

    /// Whether this work takes over the files of all sources in the stored claim `found`, instead of sharing the
    /// directory.
    ///
    /// It does if the user asked to take over, or if it is new to the directory and its source was fetched from there
    /// after the last change.
    pub fn replaces(&self, found: &Claim) -> bool {
        let is_newcomer = !self.is_own(found) && !self.has_source_in(found);
        let continues = is_newcomer && self.location.is_some_and(|rights| rights.continues(found));
        !self.claim.is_upload && (self.take_over || continues)
    }

    /// Whether this work uploads a single file into what `found` claims as a source. Like any program that writes
    /// there, it needs no claim of its own, and leaves that one in place.
    pub fn is_guest_of(&self, found: &Claim) -> bool {
        let is_neighbour = !self.is_own(found) && found.namespace == self.claim.namespace && !self.is_inherited(found);
        self.claim.is_upload && found.is_source && is_neighbour
    }

    /// Returns the hashes of the other sources that still share the directory after this work overwrites the claim
    /// `found`. The result becomes [`Claim::shared_with`].
    pub fn other_sources(&self, found: &Claim) -> Vec<String> {
        let is_own = |source: &String| *source == self.claim.source || (self.is_own(found) && *source == found.source);
        if self.replaces(found) {
            Vec::new()
        } else {
            found.sources().filter(|source| !is_own(source)).cloned().collect()
        }
    }

    /// The copy that this work continues according to the stored claim `found`, unless that is its own.
    ///
    /// In a shared directory, each source continues only its own copy. Nothing passes from one namespace to another.
    pub fn predecessor(&self, found: &Claim) -> Option<Predecessor> {
        let own = &self.claim;
        if found.copy == own.copy || (&found.path, &found.namespace) != (&own.path, &own.namespace) {
            return None;
        }
        let owner = if self.has_source_in(found) {
            found.owner_of(&own.source)?
        } else if self.location.is_some_and(|rights| rights.shares) && !self.replaces(found) {
            return None;
        } else {
            found.owner()
        };
        let id = short_hash(&format!("{owner} {} {}", found.counter, found.writer), 16);
        (owner != own.owner() && !self.is_inherited(found)).then_some(Predecessor { id, owner, description: None })
    }

    /// Whether this work's copy may lie inside the copy of the stored claim, or contain it.
    ///
    /// Both must be plain (nothing but later syncs depends on them) and at different paths. Each then removes only its
    /// own files.
    pub fn may_nest_with(&self, found: &Claim) -> bool {
        self.claim.is_plain() && found.is_plain() && found.path != self.claim.path
    }

    /// Whether this work may write although another fleet has written the claim `found`.
    ///
    /// That copy must be plain (nothing but later syncs depends on it). The work must then be nested with it, have
    /// fetched its latest files, remove nothing, or have synced there before.
    fn may_join(&self, found: &Claim) -> bool {
        let is_entitled = |rights: LocationRights| {
            rights.continues(found) || (rights.shares && self.claim.is_plain()) || self.has_source_in(found)
        };
        self.may_nest_with(found) || (found.is_plain() && self.location.is_some_and(is_entitled))
    }

    /// Why the work must not change the copy, given a stored claim at, above or below the copy's path. `None` if it
    /// may.
    pub fn conflict(&self, stored_claim: &Claim) -> Option<Conflict> {
        let own_claim = &self.claim;
        if self.take_over || self.is_guest_of(stored_claim) {
            None
        } else if self.is_own(stored_claim) {
            // A repeated assignment finds the claim that it wrote itself, which is not a conflict.
            let is_repeated = (stored_claim.counter, &stored_claim.writer) == (own_claim.counter, &own_claim.writer);
            let is_ahead =
                stored_claim.fleet.epoch > own_claim.fleet.epoch || (stored_claim.counter > self.known && !is_repeated);
            is_ahead.then_some(Conflict::Ahead)
        } else {
            // The claim is for another copy. If this hub wrote the claim and still used that copy, the hub would have
            // reported an overlap, so the copy was given up and may be overwritten. A former source is an exception,
            // because programs may still use it after its dataset is deleted.
            let is_of_other_fleet = stored_claim.fleet != own_claim.fleet && !self.may_join(stored_claim);
            (is_of_other_fleet || stored_claim.is_source || self.is_inherited(stored_claim))
                .then_some(Conflict::Foreign)
        }
    }

    /// Whether, despite a conflict, the copy is still as the hub knows it: it is this token's own copy, no unknown pass
    /// has changed it, it is no source, and it keeps all tagged versions.
    pub fn has_known_files(&self, found: &Claim) -> bool {
        let keeps = |known: &TaggedVersion| found.tags.iter().any(|tagged| tagged.root == known.root);
        self.is_own(found) && found.changed_at <= self.known && !found.is_source && self.claim.tags.iter().all(keeps)
    }

    /// Builds the error message for a conflict at the location `place`: who owns it according to `stored_claim`,
    /// and what the user can do.
    pub fn describe(&self, conflict: Conflict, stored_claim: &Claim, place: &str) -> String {
        let is_location = self.location.is_some() || self.claim.is_plain();
        let alternative = if is_location { "choose another target" } else { "use another --path" };
        if conflict == Conflict::Foreign && self.is_inherited(stored_claim) {
            return format!(
                "{place} has a copy that a deleted namespace has left{OVERWRITE_ADVICE}, an administrator must sync to it with \
                 --take-over; otherwise {alternative}"
            );
        }
        let own_claim = &self.claim;
        let is_same_fleet = stored_claim.fleet.id == own_claim.fleet.id;
        let dataset = if stored_claim.namespace == own_claim.namespace {
            format!("dataset {}", stored_claim.dataset.escape_debug())
        } else {
            "a dataset in another namespace".to_owned()
        };
        let was_fetched = self.location.is_some_and(|rights| rights.fetched_time.is_some());
        let role = if stored_claim.is_source { "the source" } else { "a copy" };
        // Say who owns the location.
        let ownership = match conflict {
            Conflict::Ahead if stored_claim.is_source && !own_claim.is_source => {
                format!("has become the source of {dataset}, by a cutover that this hub does not know of")
            }
            Conflict::Ahead => format!(
                "is {role} of {dataset} that has been written or tagged since this hub last knew of it, as after a restore \
                 of the hub"
            ),
            Conflict::Foreign if !is_same_fleet && stored_claim.is_plain() && was_fetched => {
                "has been changed by another fleet since you fetched it; to get those changes, run the sync the other way \
                 first"
                    .to_owned()
            }
            Conflict::Foreign if !is_same_fleet => format!("is claimed by another fleet, as {role} of {dataset}"),
            Conflict::Foreign if stored_claim.fleet == own_claim.fleet => {
                format!("is or was the source of {dataset}, and may still be in use")
            }
            Conflict::Foreign => format!("is claimed as {role} of {dataset}, which this restored hub does not know"),
        };
        // Name up to five tags that overwriting would lose. The tags of another namespace are not revealed.
        let lost_tags = stored_claim
            .tags
            .iter()
            .filter(|tagged| stored_claim.namespace == own_claim.namespace && !own_claim.tags.contains(tagged));
        let tags: Vec<String> = lost_tags.take(5).map(|tagged| tagged.tag.escape_debug().to_string()).collect();
        let loss = if tags.is_empty() { String::new() } else { format!(" and give up the tags {}", tags.join(", ")) };
        let adoption = match conflict {
            Conflict::Ahead if is_same_fleet => {
                "; to go on from what it has, run `fluvial storage adopt` for its Storage"
            }
            _ => "",
        };
        format!(
            "{place} {ownership}{adoption}{OVERWRITE_ADVICE}{loss}, sync to it with --take-over; \
             otherwise {alternative}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(fleet: &str, epoch: u64, copy: &str, counter: u64, writer: &str) -> Claim {
        let fleet = Fleet { id: fleet.into(), epoch };
        Claim { fleet, copy: copy.into(), counter, writer: writer.into(), dataset: "d".into(), ..Claim::default() }
    }

    // Promise: ownership/claims
    #[test]
    fn only_a_current_owner_may_write() {
        use Conflict::{Ahead, Foreign};
        let token = Token { claim: claim("f", 2, "c", 6, "now"), known: 5, ..Token::default() };
        for (what, found, expected) in [
            ("the last pass", claim("f", 2, "c", 5, "before"), None),
            ("passes since have changed nothing", claim("f", 2, "c", 1, "before"), None),
            ("unchanged since the hub's snapshot", claim("f", 1, "c", 5, "before"), None),
            ("this pass before a kill", claim("f", 2, "c", 6, "now"), None),
            ("one pass that the hub has forgotten", claim("f", 2, "c", 6, "lost"), Some(Ahead)),
            ("written since the hub's snapshot", claim("f", 1, "c", 9, "lost"), Some(Ahead)),
            ("a hub that was restored later", claim("f", 3, "c", 2, "other"), Some(Ahead)),
            ("a deleted dataset's copy", claim("f", 2, "old", 9, "before"), None),
            ("a deleted dataset's source", Claim { is_source: true, ..claim("f", 2, "old", 1, "w") }, Some(Foreign)),
            ("a dataset made since the hub's snapshot", claim("f", 1, "new", 1, "lost"), Some(Foreign)),
            (
                "a deleted namespace's copy",
                Claim { predecessor: "u".into(), ..claim("f", 2, "old", 1, "w") },
                Some(Foreign),
            ),
            ("another fleet", claim("g", 2, "c", 1, "other"), Some(Foreign)),
        ] {
            assert_eq!(token.conflict(&found), expected, "{what}");
            assert_eq!(Token { take_over: true, ..token.clone() }.conflict(&found), None, "{what}");
        }
    }

    #[test]
    fn a_sync_succeeds_the_last_copy_of_its_own_source_and_namespace() {
        let of = |source: &str, fleet: &str| Claim { source: source.into(), ..claim(fleet, 1, fleet, 1, "w") };
        let sharing = |owner: &Claim| Claim {
            shared_with: vec!["a".into()],
            owners: [("a".to_owned(), owner.owner())].into(),
            ..of("b", "third")
        };
        let (own, earlier, other) = (of("a", "own"), of("a", "earlier"), of("b", "third"));
        for (what, found, shares, expected) in [
            ("its own copy", own.clone(), false, None),
            ("its own copy before an adoption", Claim { copy: "own".into(), ..earlier.clone() }, false, None),
            ("the same source from another fleet", earlier.clone(), false, Some(&earlier)),
            ("another source that it replaces", other.clone(), false, Some(&other)),
            ("another source that it joins", other.clone(), true, None),
            ("a directory that it shares already", sharing(&own), true, None),
            ("a directory that another fleet shared for it", sharing(&earlier), true, Some(&earlier)),
            ("a copy around its own", Claim { path: "outer".into(), ..earlier.clone() }, false, None),
            ("another namespace", Claim { namespace: "team".into(), ..earlier.clone() }, false, None),
        ] {
            let location = Some(LocationRights { fetched_time: None, shares });
            let token = Token { claim: own.clone(), location, ..Token::default() };
            assert_eq!(token.predecessor(&found).map(|found| found.owner), expected.map(Claim::owner), "{what}");
        }
    }

    #[test]
    fn refusal_names_lost_tags_but_nothing_of_another_namespace() {
        let token = Token { claim: claim("f", 2, "c", 6, "now"), known: 5, ..Token::default() };
        let tags = vec![TaggedVersion { tag: "paper".into(), root: "r".into() }];
        let found = Claim { tags, ..claim("g", 1, "c", 1, "w") };
        let expected = "s3://b/d is claimed by another fleet, as a copy of dataset d; to overwrite it and give up the tags \
                        paper, sync to it with --take-over; otherwise use another --path";
        assert_eq!(token.describe(Conflict::Foreign, &found, "s3://b/d"), expected);
        let hidden = token.describe(Conflict::Foreign, &Claim { namespace: "team".into(), ..found }, "s3://b/d");
        assert!(hidden.contains("a dataset in another namespace") && !hidden.contains("paper"), "{hidden}");
    }
}
