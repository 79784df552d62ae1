//! ⑧ A dataset's copies in Storages, and the requests that concern them.

use std::collections::BTreeMap;

use fluvial_base::place::Place;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::description::DescriptionStatus;
use super::history::Version;
use crate::kinds::absence::Absence;
use crate::kinds::storage::Storage;
use crate::uri::Uri;

/// The condition of a Dataset that lists the copies whose files stayed when they left the catalog.
pub const UNTRACKED: &str = "UntrackedCopies";
/// Its reason if the last of them was not removed because the place is somebody else's.
pub const IN_USE: &str = "InUse";
/// The condition of a Dataset whose source lies in another dataset's mirror.
pub const SOURCE_IS_MIRROR: &str = "SourceIsMirror";

/// Whether a home may be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum HomeState {
    /// Complete and verified.
    Ready,
    /// Some files were not copied. The next migration or sync to its Storage continues it.
    Incomplete,
    /// A check found files missing or different.
    Damaged,
    /// Being removed: no longer read from.
    Removing,
}

impl HomeState {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "Ready",
            Self::Incomplete => "Incomplete",
            Self::Damaged => "Damaged",
            Self::Removing => "Removing",
        }
    }
}

/// A copy of record in a Storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Home {
    pub storage: String,
    /// The uid of the Storage that it was made in.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub storage_uid: String,
    pub cluster: String,
    pub uri: String,
    /// The server of its bucket, as its Storage names it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub server: String,
    /// The manifest root that was verified there; empty until one is.
    pub root: String,
    pub bytes: u64,
    pub files: u64,
    pub state: HomeState,
    #[schemars(with = "crate::schema::Time")]
    pub verified_time: Timestamp,
    /// When an agent last found that it is there, if that was after `verifiedTime`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::schema::Time>")]
    pub seen_time: Option<Timestamp>,
    /// Why it cannot be read at present. It does not count then, whatever its state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub absence: Option<Box<Absence>>,
    /// The CopyRule that made it, and may remove it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub rule: String,
    /// The uid of the operation that made it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub operation: String,
    /// Whether it is updated in place, and may share its directory with other files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mirror: bool,
    /// The roots of the versions that it keeps, which are read from it together with the files that were set aside.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<String>,
    /// The size of those files.
    #[serde(default)]
    pub kept_bytes: u64,
    #[serde(default, skip_serializing_if = "KeepStatus::is_default")]
    pub keeping: KeepStatus,
    #[serde(default, skip_serializing_if = "ClaimStatus::is_default")]
    pub claim: ClaimStatus,
}

impl Home {
    /// A copy at `uri` that the operation with this uid begins.
    #[must_use]
    pub fn new(storage: &Storage, uri: &Uri, operation: &str, mirror: bool, now: Timestamp) -> Self {
        Self {
            storage: storage.metadata.name.clone(),
            storage_uid: storage.metadata.uid.clone(),
            cluster: storage.spec.cluster.clone(),
            uri: uri.to_string(),
            server: storage.server(),
            root: String::new(),
            bytes: 0,
            files: 0,
            state: HomeState::Incomplete,
            verified_time: now,
            seen_time: None,
            absence: None,
            rule: String::new(),
            operation: operation.to_owned(),
            mirror,
            kept: Vec::new(),
            kept_bytes: 0,
            keeping: KeepStatus::default(),
            claim: ClaimStatus::default(),
        }
    }

    /// Where it is. The server of a folder is its cluster.
    #[must_use]
    pub fn place(&self) -> Option<Place> {
        Place::new(&self.uri, if self.uri.starts_with("file://") { &self.cluster } else { &self.server })
    }

    /// Its state as people are shown it: the reason of its absence comes first.
    #[must_use]
    pub fn state_name(&self) -> &str {
        let absence = self.absence.as_ref().filter(|_| self.state != HomeState::Removing);
        absence.map_or(self.state.as_str(), |absence| &absence.reason)
    }

    /// Whether the version with this root can be read from it.
    #[must_use]
    pub fn holds(&self, root: &str) -> bool {
        // An unfinished pass has set aside whatever it has replaced.
        let is_sound = matches!(self.state, HomeState::Ready | HomeState::Incomplete);
        self.is_ready_with(root) || (is_sound && self.kept.iter().any(|kept| kept == root))
    }

    /// [`Self::holds`], and no file of it is known to be lost.
    #[must_use]
    pub fn holds_whole(&self, root: &str) -> bool {
        self.holds(root) && !self.keeping.damaged.contains_key(root)
    }

    /// Whether it has or keeps a version, in whatever state. Some of its files may be lost or cannot be reached.
    #[must_use]
    pub fn has_files_of(&self, version: &Version) -> bool {
        let has = |root: &str| self.root == root || self.kept.iter().any(|kept| kept == root);
        self.state != HomeState::Removing && version.roots().any(has)
    }

    /// Whether all of a version can be read from it now.
    #[must_use]
    pub fn supplies(&self, version: &Version) -> bool {
        self.absence.is_none() && version.roots().any(|root| self.holds_whole(root))
    }

    /// Whether its own files are this version.
    #[must_use]
    pub fn is_ready_with(&self, root: &str) -> bool {
        self.state == HomeState::Ready && self.root == root
    }

    /// `STORAGE=URI`, which tells a dataset's homes apart.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{}={}", self.storage, self.uri)
    }

    /// Whether this copy was made in `storage`. Earlier versions recorded no uid: their copies are matched by location.
    /// Only the cluster of a folder says where it is.
    #[must_use]
    pub fn is_in(&self, storage: &Storage) -> bool {
        self.storage == storage.metadata.name
            && (self.storage_uid.is_empty() || self.storage_uid == storage.metadata.uid)
            && (self.cluster == storage.spec.cluster || (!self.storage_uid.is_empty() && !storage.is_local()))
            && crate::uri::contains(&storage.spec.uri, &self.uri)
    }
}

/// The work on the versions that a home keeps.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KeepStatus {
    /// For an adopted copy: the name of the directory that has the files which are set aside.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub area: String,
    /// The roots for which files may have been set aside.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub written_for: Vec<String>,
    /// The kept roots that lack files, each with the path of one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub damaged: BTreeMap<String, String>,
    /// The tagged versions of which it was found to lack files, each with the roots that it had then.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lacking: BTreeMap<String, Vec<String>>,
    /// The mirror is the whole Storage, so nothing can be set aside.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub fills_storage: bool,
    /// The DataMigrate whose pass is updating the mirror.
    pub pass: Option<String>,
    /// The home, as `STORAGE=URI`, that is to take over its kept versions. It is removed afterwards.
    pub replaced_by: Option<String>,
    pub maintenance: Option<Maintenance>,
    pub failure: Option<MaintenanceFailure>,
    /// Set for a mirror that has been the source: the paths that were not the dataset's then. The files that Fluvial did not
    /// write at other paths are the dataset's again after the next cutover.
    pub excluded_as_source: Option<Vec<String>>,
    /// When it first had all that a CopyRule asks for. Its first verification is counted from then.
    #[schemars(with = "Option<crate::schema::Time>")]
    pub protected_time: Option<Timestamp>,
    /// Since when a rule or a drain wants to remove it. Only a later verification of its replacement allows that.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::schema::Time>")]
    pub surplus_time: Option<Timestamp>,
    /// When its files and those of its kept versions were last read.
    #[schemars(with = "Option<crate::schema::Time>")]
    pub verified_time: Option<Timestamp>,
}

/// What the hub knows of the record in the Storage that says whose a copy is.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimStatus {
    /// Rises with each pass, and each change of the copy's role or tags. The record's is never higher.
    pub counter: u64,
    /// A hash of the role and tags in the record; empty for a copy without tags.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub recorded: String,
    /// The hash that an agent is recording, and the id of that request.
    pub writing: Option<ClaimWrite>,
    /// The hub was restored, and has not compared the record yet. Nothing is written to the copy until then.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unconfirmed: bool,
    /// Why the copy is no longer this dataset's. Nothing is written to it until it is taken over.
    pub conflict: Option<String>,
    /// The conflict is that the copy was ahead of a restored hub, which has taken its newer description since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub caught_up: bool,
    /// Its Storage has been away, and may have come back with older contents. The record is yet to be compared.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_returned: bool,
    /// A user has taken it over, which the record does not say yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub taken_over: bool,
    /// The counter of the last pass that is known to have had files to write or to compare.
    pub changed_at: u64,
    pub description: Option<Box<DescriptionStatus>>,
}

impl ClaimStatus {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A record that is being written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClaimWrite {
    pub hash: String,
    /// Never used again, so that an old report counts for nothing.
    pub id: String,
}

impl KeepStatus {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// An agent is removing or adding files that are set aside. Passes wait for it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Maintenance {
    /// Never used again, so that an old report counts for nothing.
    pub id: String,
    pub cluster: String,
    /// The versions whose files stay.
    pub roots: Vec<String>,
    /// The home, as `STORAGE=URI`, from which the versions in `imports` are taken over.
    pub from: String,
    pub imports: Vec<String>,
    /// In place of all that: the versions to compare with the home's manifest, to see whether it has their files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<String>,
}

/// Why the last maintenance failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MaintenanceFailure {
    /// A hash of its circumstances. It is not repeated while they last.
    pub attempt: String,
    pub message: String,
}

/// A cutover's request that Fluvial's writers stand still, and their answer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct WriteHold {
    /// The uid of the DataMigrate.
    pub operation: String,
    /// Never used again, so that an old confirmation counts for nothing.
    pub id: String,
    pub has_writers: bool,
    /// The first few writers that have not confirmed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waiting_for: Vec<String>,
    /// Since when all have.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::schema::Time>")]
    pub confirmed_time: Option<Timestamp>,
}

/// A request to remove copies, which is being checked or was refused.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Removal {
    /// Each copy as `STORAGE=URI`.
    pub copies: Vec<String>,
    /// The value of `scansAnswered` that it waits for.
    pub scan: u64,
    #[schemars(with = "crate::schema::Time")]
    pub requested_time: Timestamp,
    /// Why the copies were kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// With a refusal: the Storages whose copies must be verified before the request is repeated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verify: Vec<String>,
    /// The dataset gives up its files, so nothing has to stay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_all: bool,
    /// The copies that stay and were verified for this request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verified: Vec<String>,
    /// Nothing is removed until the request is repeated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub check_only: bool,
    /// With `checkOnly`: when all checks had passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::schema::Time>")]
    pub approved_time: Option<Timestamp>,
}
