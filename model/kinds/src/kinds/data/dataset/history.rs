//! ⑧ A dataset's versions, with their restore points and their lineage.

use std::ops::RangeInclusive;

use fluvial_base::contents::{Edition, Gaps};
use fluvial_base::helpers::defaults::is_default;
use jiff::{SignedDuration, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// One version of a dataset's contents.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Version {
    /// The version's number, counted from 1. A number is never reused for different contents.
    pub number: u64,
    /// When the version was first seen.
    #[schemars(with = "crate::decoding::schema::Time")]
    pub time: Timestamp,
    /// When the version last stopped being current.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub replaced_time: Option<Timestamp>,
    /// The times in which other versions were current before the dataset returned to this one, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
    /// The time from the end of a reported run until the scan that found this version. The sources already had it then.
    pub unscanned: Option<Gap>,
    /// The root of the version's manifest. The first copy of the version replaces it by the root of a manifest with
    /// digests.
    pub root: String,
    /// The roots of the version's other manifests, which differ only in the digests that they include.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// A short hash of the paths, sizes, times and modes of the version's files.
    pub listing: String,
    /// Whether `root` has every file's digest.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub digested: bool,
    /// The digests that the version's last scan took over from the version before it.
    pub known_digests: Option<KnownDigests>,
    /// The commit of the Hugging Face repository at which a scan found the version.
    pub commit: Option<String>,
    /// The root of the blocks that describe the version's tables and README.
    pub contents_root: Option<String>,
    /// What that description leaves out. Absent if it was made before this was counted.
    pub contents_gaps: Option<Gaps>,
    /// The edition of that description. If a release has a later one, it describes the version at the sources again.
    pub contents_edition: Option<u32>,
    /// The version was adopted from a Storage that does not keep it, so its list of files is unknown.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_manifest: bool,
    pub files: u64,
    pub directories: u64,
    pub bytes: u64,
    pub cause: Cause,
    /// The value of `status.rewrites` for this version. It is part of the files' ETags.
    pub rewrites: Option<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// A mount, Placement or job has pinned the version.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub in_use: bool,
    /// Up to three clusters whose caches have received all of the version, and are to keep it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cached_in: Vec<String>,
    /// Only caches have the version: no source and no copy does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_cached: bool,
    /// Only caches had the version, and each of them lacks files of it now. Stopped nodes may bring those back.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lost: bool,
    /// The number of the scan request that must be answered before the version's last cache is removed. That scan shows
    /// whether the sources still have the version.
    pub awaited_scan: Option<u64>,
    /// Set while copies keep the version's files, for a CopyRule or so that a sync can be undone.
    pub restore_point: Option<RestorePoint>,
    /// The jobs that wrote the version.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub made_by: Vec<Producer>,
    /// The earlier versions whose jobs wrote files that this one still has. Absent until the files have been compared.
    pub inherits: Option<Inheritance>,
    /// For a tagged version: the last version at the sources with which its files were compared.
    pub compared_with: Option<Comparison>,
}

/// The earlier versions whose jobs count in a version's lineage, because it still has files that they wrote.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Inheritance {
    /// The numbers of those versions, in ascending order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<u64>,
    /// Older versions have been dropped from the list, because there were too many.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
}

/// The result of comparing a version with the one numbered `version`: whether the latter has all of its files
/// unchanged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Comparison {
    pub version: u64,
    pub has_all_files: bool,
}

/// A time in which a version was not current.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Gap {
    #[schemars(with = "crate::decoding::schema::Time")]
    pub from: Timestamp,
    #[schemars(with = "crate::decoding::schema::Time")]
    pub until: Timestamp,
}

/// A manifest of a version's files with all digests that are known. Only the catalog reads it. Its root does not
/// identify the version, because which digests are known depends on the dataset's past.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KnownDigests {
    pub root: String,
    /// At most this many files have no digest.
    pub missing: u64,
}

impl KnownDigests {
    /// Chooses the manifest with the most digests: the version's own if it has all of them, and otherwise the one into
    /// which a scan has `carried` earlier digests, if there is one.
    pub(super) fn choose(root: &str, is_digested: bool, files: u64, carried: Option<&Self>) -> Self {
        match carried {
            Some(carried) if !is_digested => carried.clone(),
            _ => Self { root: root.to_owned(), missing: if is_digested { 0 } else { files } },
        }
    }
}

/// When copies had a version, and for how long they keep it afterwards.
#[skip_serializing_none]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RestorePoint {
    /// When the first copy had the version.
    #[schemars(with = "crate::decoding::schema::Time")]
    pub protected_time: Timestamp,
    /// When the copies were updated to another version.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub superseded_time: Option<Timestamp>,
    /// If set, `keepSeconds` counts from this time instead of `supersededTime`. It is the time of an adoption, or of
    /// the next restore point once those in between are gone.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub extended_time: Option<Timestamp>,
    /// The `keep` of the rule or the sync in seconds, counted from `supersededTime`.
    pub keep_seconds: u32,
    #[serde(skip_serializing_if = "KeptFor::is_rule")]
    pub kept_for: KeptFor,
}

/// What has made a restore point. All copies of a CopyRule keep its points. Those of a sync or a follower are only in
/// the copy that it has changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum KeptFor {
    #[default]
    Rule,
    Sync,
    Follower,
}

impl KeptFor {
    pub const fn is_rule(&self) -> bool {
        matches!(self, Self::Rule)
    }
}

impl RestorePoint {
    /// When the restore point expires. `None` while the copies still have this version as their current one.
    pub fn expiry(&self) -> Option<Timestamp> {
        let keep = SignedDuration::from_secs(self.keep_seconds.into());
        let start = self.superseded_time?.max(self.extended_time.unwrap_or(Timestamp::MIN));
        Some(start.checked_add(keep).unwrap_or(Timestamp::MAX))
    }

    /// Postpones the expiry, so that the retention period starts no earlier than `time`. Does nothing while the copies
    /// still have this version as their current one.
    pub fn extend(&mut self, time: Timestamp) {
        if self.superseded_time.is_some_and(|superseded| superseded < time) {
            self.extended_time = self.extended_time.max(Some(time));
        }
    }
}

/// Shortens the root of a manifest without digests to the 16 characters that [`Version::listing`] stores.
pub fn listing_hash(root: &str) -> String {
    root.chars().take(16).collect()
}

impl Version {
    /// Whether the version's files may have a column that the catalog does not know.
    pub fn lacks_columns(&self) -> bool {
        self.contents_root.is_none() || self.trusted_gaps().is_none_or(|gaps| gaps.hide_columns())
    }

    /// What its description leaves out. `None` if that is of an earlier edition, which may lack more than it counted.
    pub fn trusted_gaps(&self) -> Option<Gaps> {
        self.contents_gaps.filter(|_| self.contents_edition >= Some(Edition::CURRENT.0))
    }

    /// The maximum number of gaps that a version records. Beyond it, the two oldest gaps are merged.
    const MAX_GAPS: usize = 16;

    /// Records a time in which other versions were current, before the dataset returned to this one.
    pub fn add_gap(&mut self, gap: Gap) {
        self.gaps.push(gap);
        if self.gaps.len() > Self::MAX_GAPS {
            // Merge the two oldest gaps, which forgets that the version was current between them.
            self.gaps[0].until = self.gaps.remove(1).until;
        }
    }

    /// The periods in which the version was current, oldest first. The last one of the current version never ends.
    pub fn periods(&self, is_current: bool) -> impl Iterator<Item = RangeInclusive<Timestamp>> {
        // A version may never have been current, because a pass can copy a state of the sources that is outdated before
        // the pass ends. Such a version has no `replaced_time`, and its period ends when it starts.
        let last_start = self.changed_time();
        let last_end = self.replaced_time.unwrap_or(if is_current { Timestamp::MAX } else { last_start });
        let starts = std::iter::once(self.time).chain(self.gaps.iter().map(|gap| gap.until));
        starts.zip(self.gaps.iter().map(|gap| gap.from).chain([last_end])).map(|(start, end)| start..=end)
    }

    /// Whether the version is a restore point of a CopyRule.
    pub fn is_protected(&self) -> bool {
        self.restore_point.is_some_and(|point| point.kept_for.is_rule())
    }

    /// Whether the version has only files that a sync displaced at its target, and so was never a state of the dataset.
    pub fn is_displaced(&self) -> bool {
        self.cause == Cause::Displaced
    }

    /// When the version last became current.
    pub fn changed_time(&self) -> Timestamp {
        self.gaps.last().map_or(self.time, |gap| gap.until)
    }

    /// The manifest of this version that has the most digests.
    pub fn digests(&self) -> KnownDigests {
        KnownDigests::choose(&self.root, self.digested, self.files, self.known_digests.as_ref())
    }

    /// The numbers of the earlier versions whose files this version still has, and whose jobs therefore count in its
    /// lineage.
    pub fn inherited(&self) -> &[u64] {
        self.inherits.as_ref().map_or(&[], |inheritance| &inheritance.versions)
    }

    /// The version's root, followed by its aliases.
    pub fn roots(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.root).chain(&self.aliases).map(String::as_str)
    }

    pub fn has_root(&self, root: &str) -> bool {
        self.roots().any(|own| own == root)
    }
}

/// The files that a backup read before any scan had seen them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UnscannedBackup {
    /// The `listing` of the version that these files will become when a scan finds them.
    pub listing: String,
    /// The snapshot's root, which becomes an alias of that version.
    pub alias: String,
}

/// The kind of event that first revealed a version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Cause {
    #[default]
    Scan,
    Notification,
    Write,
    Job,
    Sync,
    Migration,
    Backup,
    Restore,
    /// The version was never the dataset's. It has the files that a sync replaced or removed at its target, and that no
    /// other version had.
    Displaced,
}

impl Cause {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Scan => "scan",
            Self::Notification => "notification",
            Self::Write => "write",
            Self::Job => "job",
            Self::Sync => "sync",
            Self::Migration => "migration",
            Self::Backup => "backup",
            Self::Restore => "restore",
            Self::Displaced => "displaced",
        }
    }
}

/// A DataProcess or a reported run that wrote a version. This record stays after the DataProcess is deleted.
/// Reported runs of one job share a record, which has the uid of the first, the time of the last and the inputs of all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Producer {
    pub name: String,
    pub uid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub creator: String,
    /// When the process ended.
    #[schemars(with = "crate::decoding::schema::Time")]
    pub time: Timestamp,
    pub inputs: Vec<VersionId>,
    /// The input locations of a reported run that belong to no dataset.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_inputs: Vec<String>,
    /// The version that the output had when the job began. The job has written what has changed since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_version: Option<u64>,
    /// The job has failed or was cancelled.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub failed: bool,
    /// The run took place outside Fluvial, and is known only because a client has reported it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reported: bool,
    /// The number of runs that share the record, if there are several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runs: Option<u64>,
    /// About how many inputs a limit has cut from the record.
    #[serde(skip_serializing_if = "is_default")]
    pub omitted_inputs: u64,
    /// In a version's first record: how many runs of other jobs have written the version too, and have no record.
    #[serde(skip_serializing_if = "is_default")]
    pub omitted_runs: u64,
}

impl Producer {
    pub fn run_count(&self) -> u64 {
        self.runs.unwrap_or(1)
    }
}

/// A reported run whose output has not been scanned yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ReportedRun {
    pub run: Producer,
    /// The value that `listedChanges` has once a scan covers the run's output.
    pub awaited_scan: u64,
    /// When the first run ended, if several share the record.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub first_end_time: Option<Timestamp>,
}

impl ReportedRun {
    pub fn first_end(&self) -> Timestamp {
        self.first_end_time.unwrap_or(self.run.time)
    }
}

/// A version of a dataset.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VersionId {
    /// The dataset's namespace, unless it is that of the object which holds this record.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    pub dataset: String,
    /// The dataset's uid, which distinguishes it from a later dataset of the same name.
    pub uid: String,
    /// The version's number. It is absent while `awaitedWrite` is set.
    #[serde(skip_serializing_if = "is_default")]
    pub version: u64,
    pub root: String,
    /// For an input of a reported run whose version is not known yet: when the write ended that a scan has yet to find.
    #[serde(rename = "awaitedWrite", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub awaited_write: Option<Timestamp>,
    /// The dataset has been deleted, even if another dataset has its name now. Only the API route `lineage` sets this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(skip)]
    pub deleted: bool,
}

impl std::fmt::Display for VersionId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if !self.namespace.is_empty() {
            write!(f, "{}/", self.namespace)?;
        }
        match self.awaited_write {
            Some(_) => write!(f, "{}@?", self.dataset),
            None => write!(f, "{}@{}", self.dataset, self.version),
        }
    }
}

/// A version, as the API route `versions` returns it.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct VersionInfo {
    #[serde(flatten)]
    pub version: Version,
    pub current: bool,
    /// The version is current because of a rollback.
    pub held: bool,
    /// The Storages that have the version's files.
    pub kept_in: Vec<String>,
    /// For a restore point: when it expires.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub kept_until: Option<Timestamp>,
    /// According to the catalog, a copy or the sources have the version's files.
    pub readable: bool,
    /// Copies have the version, but each of them is known to have lost some of its files.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub incomplete: bool,
    /// A warning if the version's files are not kept despite its tags, are not yet known to be kept, or may have been
    /// corrupted.
    pub warning: Option<String>,
    /// A running operation will resolve the warning.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
    /// The Storages whose ownership records (claims) do not list the version's tags yet. A hub that is restored from an
    /// earlier snapshot would not protect the version's files there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unclaimed_in: Vec<String>,
}

/// The response to a request that erases a path from the history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Erasure {
    pub versions: Vec<ErasedVersion>,
    /// The Storages whose copies have kept any of these versions.
    pub storages: Vec<String>,
}

/// A version from which a path is erased.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ErasedVersion {
    pub number: u64,
    pub tags: Vec<String>,
    /// The version that replaces this one, because the two have the same files after the erasure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub merged_into: Option<u64>,
}

/// A job with the versions that it read and wrote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    #[serde(flatten)]
    pub job: Producer,
    pub outputs: Vec<VersionId>,
    /// The later versions that still have files which the job wrote.
    #[serde(default, rename = "inheritedBy", skip_serializing_if = "Vec::is_empty")]
    pub inherited_by: Vec<VersionId>,
}

/// The response of the API route `lineage`. The jobs closest to the version come first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The requested version. If it is absent, the response covers all versions.
    pub version: Option<u64>,
    pub upstream: Vec<Run>,
    pub downstream: Vec<Run>,
    /// The version has files of more jobs than it records, so the oldest are missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
    /// Why the lineage is incomplete, if it is.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A rollback, which keeps a version current regardless of what the sources contain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rollback {
    pub version: u64,
    #[schemars(with = "crate::decoding::schema::Time")]
    pub time: Timestamp,
}
