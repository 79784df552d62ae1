//! ① BackupRepository: where backups are kept, as a repository that `restic` reads.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::kinds::parts::source::{EncryptOption, SecretKeySelector, validate_options, validate_uri};
use crate::meta::Condition;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, Scope, common_methods, object};
use crate::uri::Uri;

/// Changing this annotation triggers a check. A value that starts with `data` also reads all contents.
pub const CHECK_REQUESTED: &str = "fluvial.io/check-requested";
/// Changing this annotation applies retention and prunes the repository.
pub const PRUNE_REQUESTED: &str = "fluvial.io/prune-requested";
/// Changing this annotation lists the snapshots again.
pub const LIST_REQUESTED: &str = "fluvial.io/list-requested";

object!(
    /// A repository of backups.
    BackupRepository,
    BackupRepositorySpec,
    BackupRepositoryStatus
);

/// The repository's location and credentials.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupRepositorySpec {
    /// The directory or prefix that is the repository: `file:///dir` or `s3://bucket/prefix`.
    #[schemars(extend("x-kubernetes-validations" = crate::decoding::schema::immutable()))]
    pub uri: String,
    /// The cluster whose agent accesses the repository. Required for `file://`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub encrypt_options: Vec<EncryptOption>,
    /// The Secret's key that holds the repository's password.
    pub password_secret_ref: SecretKeySelector,
    /// Create the repository if it does not exist.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub create: bool,
    /// The snapshots to keep per dataset, applied after each backup and when pruning. All are kept if unset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
}

/// How many snapshots to keep, with the semantics of restic's `forget`.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Retention {
    pub keep_last: Option<u32>,
    pub keep_hourly: Option<u32>,
    pub keep_daily: Option<u32>,
    pub keep_weekly: Option<u32>,
    pub keep_monthly: Option<u32>,
    pub keep_yearly: Option<u32>,
    /// Keep all snapshots within this duration of the newest, such as `30d`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub keep_within: String,
}

impl Retention {
    /// Parses `keepWithin`; `None` unless it is a positive duration.
    pub fn within(&self) -> Option<SignedDuration> {
        crate::display::parse_duration(&self.keep_within)
    }
}

/// A snapshot in the repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SnapshotInfo {
    pub id: String,
    #[schemars(with = "crate::decoding::schema::Time")]
    pub time: Timestamp,
    /// The snapshot's dataset as `NAMESPACE/NAME`; empty if another program wrote the snapshot.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub dataset: String,
    /// The manifest root of the dataset's version.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub root: String,
    pub files: u64,
    pub bytes: u64,
    /// The bytes that the snapshot added to the repository.
    pub added_bytes: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
}

/// What the last check found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CheckResult {
    /// The annotation value that requested the check.
    pub request: String,
    /// Whether all contents were read.
    pub read_data: bool,
    #[schemars(with = "crate::decoding::schema::Time")]
    pub time: Timestamp,
    /// The problems found, if any.
    pub problems: Vec<String>,
}

/// The observed state of the repository.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupRepositoryStatus {
    pub observed_generation: i64,
    /// The newest snapshots, the newest first; at most 200.
    pub snapshots: Vec<SnapshotInfo>,
    /// The total number of snapshots.
    pub snapshot_count: u64,
    /// The namespaces that have snapshots in `snapshots` but are not granted the repository, each with the refusal
    /// message.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub outside: BTreeMap<String, String>,
    pub last_check: Option<CheckResult>,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub last_prune_time: Option<Timestamp>,
    /// The value of the annotation `fluvial.io/list-requested` that was last acted on. `pruneHandled` and
    /// `checkHandled` are the same for their annotations.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub list_handled: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub prune_handled: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub check_handled: String,
    /// The repository's generation when the hub was restored from a snapshot. The restored retention may be outdated,
    /// so backups do not apply it until the repository is edited or pruned on request.
    pub restored_generation: Option<i64>,
    /// The condition `Ready` says whether the repository can be used, and if not, why.
    pub conditions: Vec<Condition>,
}

impl BackupRepository {
    /// Whether backups must skip the retention, because the hub was restored and no user has confirmed the retention
    /// since.
    pub fn is_retention_paused(&self) -> bool {
        let restored = self.status.as_ref().and_then(|status| status.restored_generation);
        self.spec.retention.is_some() && restored == Some(self.metadata.generation)
    }

    /// The value of an annotation; empty if it is absent.
    pub fn annotation(&self, annotation: &str) -> &str {
        self.metadata.annotations.get(annotation).map_or("", String::as_str)
    }
}

impl Resource for BackupRepository {
    const INFO: KindInfo = KindInfo {
        kind: "BackupRepository",
        plural: "backuprepositories",
        singular: "backuprepository",
        short_names: &["repository"],
        scope: Scope::Cluster,
        columns: &[
            PrinterColumn { name: "Uri", kind: "string", pointer: "/spec/uri", priority: 0 },
            PrinterColumn { name: "Cluster", kind: "string", pointer: "/spec/cluster", priority: 0 },
            PrinterColumn { name: "Snapshots", kind: "integer", pointer: "/status/snapshotCount", priority: 0 },
            PrinterColumn { name: "Ready", kind: "string", pointer: "/status/conditions/0/status", priority: 0 },
            PrinterColumn { name: "Checked", kind: "date", pointer: "/status/lastCheck/time", priority: 0 },
            AGE,
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();

    /// Checks the repository's location, password reference and retention rules, and that its URI is unchanged.
    fn validate(&self, old: Option<&Self>, errors: &mut FieldErrors) {
        let spec_path = Path::root("spec");
        validate_uri(&self.spec.uri, &spec_path.key("uri"), errors);
        validate_options(&self.spec.options, &self.spec.encrypt_options, &spec_path, errors);
        let is_local = Uri::parse(&self.spec.uri).is_ok_and(|uri| uri.is_local());
        if is_local && self.spec.cluster.is_empty() {
            errors.required(&spec_path.key("cluster"), "the cluster whose machine has the directory");
        }
        errors.check_optional_name(&spec_path.key("cluster"), &self.spec.cluster, NameRule::Dns1123Subdomain);
        let password_path = spec_path.key("passwordSecretRef");
        for (field, value) in
            [("name", &self.spec.password_secret_ref.name), ("key", &self.spec.password_secret_ref.key)]
        {
            if value.is_empty() {
                errors.required(&password_path.key(field), "the Secret and its key that hold the password");
            }
        }

        // A retention must keep at least some snapshots.
        if let Some(retention) = &self.spec.retention {
            let retention_path = spec_path.key("retention");
            if !retention.keep_within.is_empty() && retention.within().is_none() {
                let problem = "must be a duration such as 30d or 12h";
                errors.invalid(&retention_path.key("keepWithin"), &retention.keep_within, problem);
            }
            let keep_counts = [
                retention.keep_last,
                retention.keep_hourly,
                retention.keep_daily,
                retention.keep_weekly,
                retention.keep_monthly,
                retention.keep_yearly,
            ];
            if retention.keep_within.is_empty() && keep_counts.iter().all(|count| count.unwrap_or(0) == 0) {
                errors.push(
                    &retention_path,
                    "would keep nothing: specify at least one rule, or omit it to keep everything",
                );
            }
        }
        if let Some(old) = old
            && old.spec.uri != self.spec.uri
        {
            errors.immutable(&spec_path.key("uri"));
        }
    }
}
