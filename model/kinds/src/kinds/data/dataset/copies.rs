//! ⑧ The status of a dataset's copies in Storages, and of requests to maintain or remove them or to pause writers.

use std::collections::BTreeMap;

use fluvial_base::copies::account::Account;
use fluvial_base::helpers::defaults::is_default;
use fluvial_base::storage::place::Place;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::description::DescriptionStatus;
use super::history::Version;
use crate::kinds::data::storage::Storage;
use crate::kinds::parts::outage::Outage;
use crate::uri::Uri;

/// The condition of a Dataset whose source lies in another dataset's mirror.
pub const SOURCE_IS_MIRROR: &str = "SourceIsMirror";

/// Whether a copy may be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CopyState {
    /// Complete and verified.
    Ready,
    /// Some files were not copied. The next migration or sync to the same Storage continues the copy.
    Incomplete,
    /// A check found files missing or different.
    Damaged,
    /// The copy is being removed, and is no longer read.
    Removing,
}

impl CopyState {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "Ready",
            Self::Incomplete => "Incomplete",
            Self::Damaged => "Damaged",
            Self::Removing => "Removing",
        }
    }
}

/// A copy of the dataset in a Storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DatasetCopy {
    pub storage: String,
    /// The uid of the Storage that the copy was made in.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub storage_uid: String,
    pub cluster: String,
    pub uri: String,
    /// The server of the copy's bucket, as its Storage names it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub server: String,
    /// The manifest root that was verified in the copy; empty until the first verification.
    pub root: String,
    pub bytes: u64,
    pub files: u64,
    pub state: CopyState,
    #[schemars(with = "crate::decoding::schema::Time")]
    pub verified_time: Timestamp,
    /// When an agent last confirmed that the copy exists, if that was after `verifiedTime`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub seen_time: Option<Timestamp>,
    /// Why the copy cannot be read at present. While this is set, the copy does not count, whatever its state.
    #[serde(rename = "absence", default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<Box<Outage>>,
    /// The CopyRule that made the copy. That rule may also remove it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub rule: String,
    /// The uid of the operation that made the copy.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub operation: String,
    /// Whether the copy is a mirror, which is updated in place and may share its directory with other files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mirror: bool,
    /// The manifest roots of the earlier versions that the copy keeps. They are read from the copy's current files,
    /// together with the old files that syncs have set aside instead of deleting them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<String>,
    /// The size of the files that were set aside for the kept versions.
    #[serde(default)]
    pub kept_bytes: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub keeping: KeepStatus,
    #[serde(default, skip_serializing_if = "is_default")]
    pub claim: ClaimStatus,
    /// How the copy differed from its source after its last pass. Absent until a pass has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<Box<CopyAccount>>,
}

/// The counts of the entries at both ends of a copy after a pass, and the reports that list the entries which differ.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CopyAccount {
    pub counts: Account,
    /// When the pass ended.
    #[schemars(with = "crate::decoding::schema::Time")]
    pub time: Timestamp,
    /// The root of the pass's report.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rows_root: String,
    /// The root of the report that lists the source's entries which are missing from this copy and from the copy that
    /// it was made from. Empty if the pass read the source itself.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source_rows_root: String,
    /// Counts the file attributes that were already lost in the copy from which this one was made. Each key is the root
    /// of the report that lists them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub inherited_losses: BTreeMap<String, u64>,
    /// Whether these counts are out of date, because the source changed during the pass, or a later pass found changes
    /// and stopped before it copied them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_outdated: bool,
    /// Whether a CopyRule or a drain has started the pass.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_by_rule: bool,
}

impl DatasetCopy {
    /// A new, incomplete copy at `uri`. `operation` is the uid of the operation that starts it.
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
            state: CopyState::Incomplete,
            verified_time: now,
            seen_time: None,
            outage: None,
            rule: String::new(),
            operation: operation.to_owned(),
            mirror,
            kept: Vec::new(),
            kept_bytes: 0,
            keeping: KeepStatus::default(),
            claim: ClaimStatus::default(),
            account: None,
        }
    }

    /// The copy's address, for checking whether it overlaps other copies or sources. It combines the URI with the
    /// bucket's server, or with the cluster for a folder.
    pub fn place(&self) -> Option<Place> {
        Place::new(&self.uri, if self.uri.starts_with("file://") { &self.cluster } else { &self.server })
    }

    /// The state that users see. If the copy has an outage and is not being removed, this is the reason of the outage.
    pub fn state_name(&self) -> &str {
        match &self.outage {
            Some(outage) if self.state != CopyState::Removing => outage.reason.as_str(),
            _ => self.state.as_str(),
        }
    }

    /// Whether the version with this root can be read from the copy.
    pub fn holds(&self, root: &str) -> bool {
        // An incomplete copy still has its kept versions, because an unfinished pass has set aside every file that it
        // replaced.
        let is_sound = matches!(self.state, CopyState::Ready | CopyState::Incomplete);
        self.is_ready_with(root) || (is_sound && self.kept.iter().any(|kept| kept == root))
    }

    /// Like [`Self::holds`], but also requires that no file of the version is known to be lost.
    pub fn holds_whole(&self, root: &str) -> bool {
        self.holds(root) && !self.keeping.damaged.contains_key(root)
    }

    /// Whether the copy stores this version, as its current files or as a kept earlier version. Lost or unreachable
    /// files are ignored, but a copy that is being removed does not count.
    pub fn has_files_of(&self, version: &Version) -> bool {
        let has = |root: &str| self.root == root || self.kept.iter().any(|kept| kept == root);
        self.state != CopyState::Removing && version.roots().any(has)
    }

    /// Whether all files of a version can be read from the copy now.
    pub fn supplies(&self, version: &Version) -> bool {
        self.outage.is_none() && version.roots().any(|root| self.holds_whole(root))
    }

    /// How many files have left the source and stay in the copy because a user's sync did not remove them, as with
    /// `noDelete`. No version needs them, so the copy may have their last bytes.
    pub fn archived_files(&self) -> u64 {
        let account = self.account.as_ref().filter(|account| !account.is_by_rule && self.rule.is_empty());
        account.map_or(0, |account| account.counts.retained)
    }

    /// Whether the copy is Ready, and its own files are the version with this root.
    pub fn is_ready_with(&self, root: &str) -> bool {
        self.state == CopyState::Ready && self.root == root
    }

    /// Identifies the copy among the dataset's copies, as `STORAGE=URI`.
    pub fn id(&self) -> String {
        format!("{}={}", self.storage, self.uri)
    }

    /// Whether this copy was made in `storage`. Copies from earlier releases have no Storage uid, and are matched by
    /// cluster and URI. For a folder the cluster must always match, because the URI does not identify the machine.
    pub fn is_in(&self, storage: &Storage) -> bool {
        let has_uid = !self.storage_uid.is_empty();
        let may_change_cluster = || has_uid && !storage.is_local();
        self.storage == storage.metadata.name
            && (!has_uid || self.storage_uid == storage.metadata.uid)
            && (self.cluster == storage.spec.cluster || may_change_cluster())
            && crate::uri::contains(&storage.spec.uri, &self.uri)
    }
}

/// The state of the earlier versions that a copy keeps, and of the work on them. To keep a version, a pass sets aside
/// the files that it replaces or removes.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KeepStatus {
    /// For an adopted or inherited copy: the name of the directory that holds its set-aside files.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub area: String,
    /// The roots of the versions for which files may have been set aside.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub written_for: Vec<String>,
    /// Requests a clean-up of the set-aside files even if `writtenFor` shows no need for one, for example after a path
    /// was erased from the history.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_cleanup: bool,
    /// The roots of the kept versions that have lost files, each with the path of one lost file.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub damaged: BTreeMap<String, String>,
    /// The roots in `damaged` whose loss a verification or a read has found. The others were already incomplete after
    /// a sync, which may have been unable to keep their files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub found_damaged: Vec<String>,
    /// Records comparisons that need not be repeated. Each key is the root of a tagged version, and its value lists the
    /// roots of this copy that were found to lack that version's files.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lacking: BTreeMap<String, Vec<String>>,
    /// Whether the mirror occupies the whole Storage. The Storage then has no claim for it, and its set-aside files lie
    /// inside it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub fills_storage: bool,
    /// Whether the last sync asked for a specific version. CopyRules and drains then leave the mirror at that version,
    /// unless a rule names its path.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub restored: bool,
    /// The mirror was the dataset's source until a cutover gave it up as lost or damaged. It may have changes that no
    /// version has, so rules leave it alone until a user syncs it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_former_source: bool,
    /// The mirror was the dataset's source until an undo, and has not been synced since. It is `Incomplete` if it was
    /// written to, which needs no attention.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_left_by_undo: bool,
    /// Objects were written from a copy in a folder, which has no content types, metadata or tags. The next sync from
    /// the source adds them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_attributes: bool,
    /// How many runs of passes have set aside files that no version had. Their agent remembers any later ones.
    pub displacing_runs: Option<u32>,
    /// The DataMigrate whose pass is updating the mirror.
    pub pass: Option<String>,
    /// The copy, as `STORAGE=URI`, that will take over this copy's kept versions. This copy is removed afterwards.
    pub replaced_by: Option<String>,
    pub maintenance: Option<Maintenance>,
    pub failure: Option<MaintenanceFailure>,
    /// The paths that were excluded from the dataset while this mirror was its source; absent if it never was. The next
    /// cutover includes all other files, even those that Fluvial did not write.
    pub excluded_as_source: Option<Vec<String>>,
    /// When the copy first had everything that a CopyRule requires. The time until its first verification counts from
    /// then.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub protected_time: Option<Timestamp>,
    /// Since when a rule or a drain has wanted to remove the copy. It is removed only after its replacement has been
    /// verified later than this time.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub surplus_time: Option<Timestamp>,
    /// When the copy's files and those of its kept versions were last read and verified.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub verified_time: Option<Timestamp>,
}

/// What the hub knows about a copy's claim, which is the record in the Storage that says who owns the copy.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimStatus {
    /// A counter that increases with each pass, and with each change of the copy's role or tags. The ownership record
    /// in the Storage (the claim) holds the same or an earlier value.
    pub counter: u64,
    /// A hash of the copy's role and tags as the ownership record in the Storage (the claim) has them. Empty for a copy
    /// without tags.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub recorded: String,
    /// The update of the claim that an agent is currently writing.
    pub writing: Option<ClaimWrite>,
    /// Whether the hub was restored from a snapshot and has yet to check the copy's ownership record in the Storage.
    /// Nothing is written to the copy until then.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unconfirmed: bool,
    /// Why the dataset no longer owns the copy. Nothing is written to the copy until it is taken over.
    pub conflict: Option<String>,
    /// Whether a restored hub has read the copy's newer description from the Storage, after it found the copy ahead of
    /// its own records and reported that as `conflict`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub caught_up: bool,
    /// Whether the copy's ownership record must be checked, because its Storage had an outage and may have come back
    /// with older contents.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_returned: bool,
    /// Whether a user has taken over the copy, and its ownership record in the Storage has yet to be updated.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub taken_over: bool,
    /// Whether the copy is a single file in a directory that may belong to others.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_upload: bool,
    /// The value of `counter` at the last pass that may have changed the copy, because it had files to write or to
    /// compare.
    pub changed_at: u64,
    /// Identifies the last copy of another dataset or fleet that a sync has found at this path, and inherited from.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub predecessor: String,
    pub description: Option<Box<DescriptionStatus>>,
}

/// A pending update of a copy's claim, the record in the Storage that says who owns the copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClaimWrite {
    pub hash: String,
    /// The id of this request. It is never reused, so reports on earlier requests are ignored.
    pub id: String,
}

/// A task in which an agent removes or adds a copy's set-aside files. Passes over the copy wait for it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Maintenance {
    /// The id of this task. It is never reused, so reports on earlier tasks are ignored.
    pub id: String,
    pub cluster: String,
    /// The roots of the versions whose files stay.
    pub roots: Vec<String>,
    /// The copy, as `STORAGE=URI`, from which the versions in `imports` are taken over.
    pub from: String,
    pub imports: Vec<String>,
    /// If set, the task changes no files. It only compares these versions with the copy's manifest, to see whether the
    /// copy has their files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<String>,
}

/// Why the last maintenance failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MaintenanceFailure {
    /// A hash of the circumstances of the failure. The maintenance is not retried until they change.
    pub attempt: String,
    pub message: String,
}

/// A cutover's request that Fluvial's writers pause, and their confirmations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct WriteHold {
    /// The uid of the DataMigrate.
    pub operation: String,
    /// The id of this request. It is never reused, so confirmations of earlier requests are ignored.
    pub id: String,
    pub has_writers: bool,
    /// The first few writers that have not confirmed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waiting_for: Vec<String>,
    /// The time since which all writers have confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub confirmed_time: Option<Timestamp>,
}

/// A request to remove copies, which is being checked or was refused.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Removal {
    /// Each copy as `STORAGE=URI`.
    pub copies: Vec<String>,
    /// The number of the scan that the removal waits for. It waits until the dataset's `scansAnswered` reaches this
    /// value.
    pub scan: u64,
    #[schemars(with = "crate::decoding::schema::Time")]
    pub requested_time: Timestamp,
    /// Why the copies were kept.
    pub refusal: Option<String>,
    /// If the request was refused, the Storages whose copies must be verified before it is repeated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verify: Vec<String>,
    /// The request removes all of the dataset's files on purpose, so no other copy has to remain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_all: bool,
    /// The copies that stay and were verified for this request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verified: Vec<String>,
    /// Whether the last copy of a version may be removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_loss: bool,
    /// What is lost with the copies, once the request has been checked.
    pub loss: Option<String>,
    /// Only check the request. Nothing is removed until the request is repeated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub check_only: bool,
    /// When all checks had passed. Set only for a request with `checkOnly`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub approved_time: Option<Timestamp>,
}
