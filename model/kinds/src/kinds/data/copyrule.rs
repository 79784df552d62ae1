//! ① CopyRule: how many copies of which datasets are kept in which Storages.

use std::collections::BTreeMap;

use fluvial_base::manifest::path::RelativePath;
use jiff::SignedDuration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::kinds::data::placement::DatasetChoice;
use crate::kinds::parts::duration::{duration, keep_seconds, text_or_number, validate_duration, validate_keep};
use crate::meta::{Condition, ObjectMeta};
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, common_methods, object};
use crate::selector::LabelSelector;

/// The most copies that a rule keeps of a dataset.
pub const MAX_COPIES: u32 = 16;
/// The annotation on operations that the hub has started for a CopyRule, or to drain a Storage. Its value is the rule's
/// name, or empty for a drain.
pub const FOR_RULE: &str = "fluvial.io/copy-rule";
/// The annotation on a sync that must leave the mirror's current files unchanged, and only store its version beside
/// them. CopyRules and the drains of Storages start such syncs.
pub const KEEP_ONLY: &str = "fluvial.io/keep-only";
/// A client sets this annotation to retry a stalled CopyRule or the drain of a Storage. A new value increases the
/// object's generation, so `observedGeneration` shows when the status describes the new attempt.
pub const RETRY_REQUESTED: &str = "fluvial.io/retry-requested";

const DEFAULT_REPLACE_AFTER: SignedDuration = SignedDuration::from_hours(1);
const DEFAULT_VERIFY_EVERY: SignedDuration = SignedDuration::from_hours(7 * 24);

object!(
    /// A request to keep verified, current copies of datasets, with their tagged versions and restore points.
    CopyRule,
    CopyRuleSpec,
    CopyRuleStatus
);

/// Which datasets to keep copies of, how many copies, and in which Storages.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("required" = ["datasets", "copies"]))]
pub struct CopyRuleSpec {
    pub datasets: DatasetChoice,
    /// How many copies of each dataset to keep in addition to its source. Each copy is in a different Storage.
    pub copies: u32,
    /// The Storages to choose from; by default all but those that were registered for a folder or a URI.
    #[serde(skip_serializing_if = "StorageChoice::is_any")]
    pub storages: StorageChoice,
    /// `cloud`, `region`, `zone`, `cluster` or the key of a label. No two copies of a dataset are placed in Storages
    /// with the same value for it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub spread_by: String,
    /// How long a copy may be unreachable before another replaces it. Defaults to `1h`.
    pub replace_after: Option<String>,
    /// How often each copy is read, compared with its manifest and repaired. Defaults to `7d`.
    pub verify_every: Option<String>,
    /// The pause between two listings of a source. By default it grows from 10 s to 10 min while nothing changes.
    pub interval: Option<String>,
    /// How long the copies keep earlier versions, thinned to about ten restore points. Defaults to `7d`; `0` keeps
    /// none.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "text_or_number")]
    pub keep: Option<String>,
    /// Where source and copy are in the same store, let the store copy the objects that its own checksums can verify.
    /// Such objects get no digests.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub server_side: bool,
    /// The cluster whose agent reads the sources and relays them, compressed, to the Storages of other clusters.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub through: String,
}

/// Selects Storages by name or label. Selects all if empty.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StorageChoice {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<LabelSelector>,
    /// The directory of the copy in each of these Storages, for a rule with one dataset. The Storages must be in
    /// `names`. The rule never removes such a copy.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub paths: BTreeMap<String, String>,
}

impl StorageChoice {
    /// Whether the choice is empty, which selects all Storages.
    fn is_any(&self) -> bool {
        self.names.is_empty() && self.selector.is_none() && self.paths.is_empty()
    }

    /// Whether a Storage is selected explicitly: by its name, or by a label that it has. A selector that also matches
    /// Storages without labels does not count.
    pub fn asks_for(&self, storage: &ObjectMeta) -> bool {
        let needs_its_label =
            |selector: &LabelSelector| selector.matches(&storage.labels) && !selector.matches(&BTreeMap::new());
        self.names.contains(&storage.name) || self.selector.as_ref().is_some_and(needs_its_label)
    }

    /// Whether the rule may choose this Storage. An empty choice includes all.
    pub fn includes(&self, storage: &ObjectMeta) -> bool {
        self.is_any()
            || self.names.contains(&storage.name)
            || self.selector.as_ref().is_some_and(|selector| selector.matches(&storage.labels))
    }
}

/// How far the rule is met. Each dataset's `status.protection` has the details.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CopyRuleStatus {
    pub observed_generation: i64,
    /// How many datasets the rule selects.
    pub datasets: u64,
    /// How many of the selected datasets have all their copies.
    pub protected: u64,
    pub conditions: Vec<Condition>,
}

/// The response of the API route `plan`, which shows what a rule would do now. A cost is absent if a price is unknown.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RulePlan {
    /// How many datasets the rule selects.
    pub datasets: u64,
    /// The number of datasets in `items` for which the rule cannot be met.
    pub unmet: u64,
    /// The bytes to transfer, summed over `items`. `cost` and `costPerMonth` are sums too.
    pub bytes: u64,
    pub cost: Option<f64>,
    pub cost_per_month: Option<f64>,
    /// For how long restore points are kept.
    pub keep_seconds: u32,
    /// The plans for the first few datasets.
    pub items: Vec<DatasetPlan>,
    /// The spec that was planned.
    pub spec: CopyRuleSpec,
    /// The warnings that the hub would return if the rule were stored.
    pub warnings: Vec<String>,
}

/// Where a rule would keep one dataset.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatasetPlan {
    pub dataset: String,
    /// Why the dataset would have too few copies.
    pub problem: Option<String>,
    pub copies: Vec<PlannedCopy>,
    /// The Storages from which the rule would remove the copies that it has made.
    pub removes: Vec<String>,
    /// How many earlier versions are restore points now. `expiringRestorePoints` counts those that the rule would give
    /// up immediately.
    pub restore_points: u64,
    pub expiring_restore_points: u64,
    /// Why each other Storage is not chosen.
    pub reasons: BTreeMap<String, String>,
}

/// A copy that a rule would keep.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PlannedCopy {
    pub storage: String,
    pub cloud: String,
    /// The URI of the existing copy, or of the directory that the rule names for it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uri: String,
    /// The Storage has a mirror of the dataset already.
    pub exists: bool,
    /// The most bytes that would be transferred. `cost` is the cost of that transfer.
    pub bytes: u64,
    pub cost: Option<f64>,
    /// The space for restore points and tagged versions, in addition to the current version.
    pub kept_bytes: u64,
    pub cost_per_month: Option<f64>,
}

impl CopyRuleSpec {
    pub fn replace_after(&self) -> SignedDuration {
        duration(self.replace_after.as_ref()).unwrap_or(DEFAULT_REPLACE_AFTER)
    }

    pub fn verify_every(&self) -> SignedDuration {
        duration(self.verify_every.as_ref()).unwrap_or(DEFAULT_VERIFY_EVERY)
    }

    /// For how many seconds restore points are kept; 0 if the rule keeps none.
    pub fn keep_seconds(&self) -> u32 {
        keep_seconds(self.keep.as_ref())
    }

    /// Checks `spec.storages.paths`: the rule has one dataset, and each path is a directory in a Storage that the rule
    /// names.
    fn validate_paths(&self, at: &Path, errors: &mut FieldErrors) {
        if !self.storages.paths.is_empty() && self.datasets.only().is_none() {
            errors.push(at, "needs a rule that names exactly one dataset, because two copies cannot share a directory");
        }
        for (storage, path) in &self.storages.paths {
            let inner = path.trim_matches('/');
            if !self.storages.names.contains(storage) {
                errors.invalid(at, storage, "must be one of spec.storages.names");
            } else if inner.is_empty() {
                errors.invalid(at, path, "must be a directory in the Storage, since restore points are kept beside it");
            } else if let Err(problem) = RelativePath::parse(inner) {
                errors.invalid(at, path, problem);
            }
        }
    }

    pub fn interval(&self) -> Option<SignedDuration> {
        duration(self.interval.as_ref())
    }
}

impl CopyRule {
    /// Returns `UID/GENERATION`. A dataset's status records this to show which spec of the rule it reflects.
    pub fn observed(&self) -> String {
        format!("{}/{}", self.metadata.uid, self.metadata.generation)
    }
}

impl Resource for CopyRule {
    const INFO: KindInfo = KindInfo {
        kind: "CopyRule",
        plural: "copyrules",
        singular: "copyrule",
        short_names: &["rule", "rules"],
        columns: &[
            PrinterColumn { name: "Copies", kind: "integer", pointer: "/spec/copies", priority: 0 },
            PrinterColumn { name: "Spread By", kind: "string", pointer: "/spec/spreadBy", priority: 0 },
            PrinterColumn { name: "Datasets", kind: "integer", pointer: "/status/datasets", priority: 0 },
            PrinterColumn { name: "Protected", kind: "integer", pointer: "/status/protected", priority: 0 },
            PrinterColumn { name: "Reason", kind: "string", pointer: "/status/conditions/0/reason", priority: 0 },
            AGE,
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();

    /// Checks the rule's choice of datasets and Storages, its number of copies, and its durations.
    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        let spec = &self.spec;
        let spec_path = Path::root("spec");
        if spec.datasets.names.is_empty() && spec.datasets.selector.is_none() {
            errors.required(&spec_path.key("datasets"), "names or a selector");
        }
        for (index, name) in spec.datasets.names.iter().enumerate().filter(|(_, name)| name.contains('@')) {
            let why = "must be a name alone: a rule keeps the current version and all tagged ones";
            errors.invalid(&spec_path.key("datasets").key("names").index(index), name, why);
        }
        for (field, selector) in [("datasets", &spec.datasets.selector), ("storages", &spec.storages.selector)] {
            selector.iter().for_each(|selector| selector.validate(&spec_path.key(field).key("selector"), errors));
        }
        spec.validate_paths(&spec_path.key("storages").key("paths"), errors);

        // Check the number of copies, and the key by which they are spread.
        if !(1..=MAX_COPIES).contains(&spec.copies) {
            errors
                .push(&spec_path.key("copies"), format!("is {}, and must be between 1 and {MAX_COPIES}", spec.copies));
        }
        // The longest label key has a prefix of 253 characters, a slash and a name of 63.
        let is_label_key =
            |text: &str| text.len() <= 317 && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c));
        if !is_label_key(&spec.spread_by) {
            errors.invalid(
                &spec_path.key("spreadBy"),
                &spec.spread_by,
                "must be cloud, region, zone, cluster or a label's key",
            );
        }
        for (field, text) in
            [("replaceAfter", &spec.replace_after), ("verifyEvery", &spec.verify_every), ("interval", &spec.interval)]
        {
            validate_duration(text.as_ref(), &spec_path.key(field), errors);
        }
        errors.check_optional_name(&spec_path.key("through"), &spec.through, NameRule::Dns1123Subdomain);
        validate_keep(spec.keep.as_ref(), &spec_path.key("keep"), errors);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_invalid_field_is_named() {
        let problems = |spec| {
            let mut errors = FieldErrors::default();
            CopyRule::from_value(&json!({ "spec": spec })).unwrap().validate(None, &mut errors);
            errors.0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
        };
        assert_eq!(
            problems(json!({ "datasets": { "names": ["d"] }, "copies": 2, "verifyEvery": "30d", "keep": 0 })),
            ""
        );
        for (datasets, paths, is_valid) in [
            (json!(["d"]), json!({ "s": "a/b" }), true),
            (json!(["d", "e"]), json!({ "s": "a" }), false),
            (json!(["d"]), json!({ "other": "a" }), false),
            (json!(["d"]), json!({ "s": "/" }), false),
            (json!(["d"]), json!({ "s": "../a" }), false),
        ] {
            let storages = json!({ "names": ["s"], "paths": paths });
            let found = problems(json!({ "datasets": { "names": datasets }, "copies": 1, "storages": storages }));
            assert_eq!(found.is_empty(), is_valid, "{paths}: {found}");
        }
        let found = problems(json!({ "spreadBy": "a b", "replaceAfter": "soon", "interval": "0s", "keep": 7 }));
        for field in ["datasets", "copies", "spreadBy", "replaceAfter", "interval", "keep"] {
            assert!(found.contains(&format!("spec.{field}")), "{field}: {found}");
        }
    }
}
