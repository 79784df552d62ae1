//! ① How a request to protect datasets changes their CopyRule. Settings that the request omits stay as they are.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::kinds::data::copyrule::{CopyRuleSpec, StorageChoice};
use crate::kinds::data::placement::DatasetChoice;
use crate::selector::LabelSelector;

/// The fields of a [`CopyRuleSpec`] that a user has given. An empty text or choice restores the field's default.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct RuleChange {
    pub datasets: DatasetChoice,
    /// The number of copies. If it is absent and the request names other Storages than before, each named Storage gets
    /// one copy.
    pub copies: Option<u32>,
    pub storages: Option<StorageChoice>,
    pub spread_by: Option<String>,
    pub replace_after: Option<String>,
    pub verify_every: Option<String>,
    pub interval: Option<String>,
    pub keep: Option<String>,
    pub server_side: Option<bool>,
    pub through: Option<String>,
}

impl RuleChange {
    /// The default name of the rule. It depends only on the datasets, so repeating a command changes the same rule.
    pub fn default_name(&self) -> String {
        let datasets = &self.datasets;
        if let Some(dataset_name) = datasets.only() {
            return dataset_name.to_owned();
        }
        // Without a single dataset, join the first name and the selector's labels, cut them to 50 characters, and add a
        // hash of the whole choice.
        let labels =
            datasets.selector.iter().flat_map(|selector| &selector.match_labels).flat_map(|(key, value)| [key, value]);
        let words = datasets.names.iter().take(1).chain(labels);
        let words = words.map(|word| word.replace(|c: char| !c.is_ascii_alphanumeric(), ""));
        let readable_prefix: String =
            words.filter(|word| !word.is_empty()).map(|word| word.to_lowercase() + "-").collect();
        let hash = fluvial_base::manifest::hash::short_hash(&serde_json::json!(datasets).to_string(), 5);
        format!("{readable_prefix:.50}{hash}")
    }

    /// The spec of the rule after this change. `old` is its present spec, if the rule exists.
    ///
    /// # Errors
    /// If nothing says how many copies a new rule keeps.
    pub fn apply_to(&self, old: Option<&CopyRuleSpec>) -> Result<CopyRuleSpec, &'static str> {
        let is_new = old.is_none();
        let old = old.cloned().unwrap_or_default();
        let storages = self.storages_after(&old);
        let names: BTreeSet<&String> = storages.names.iter().collect();
        let old_names: BTreeSet<&String> = old.storages.names.iter().collect();
        let copies = match self.copies {
            Some(copies) => copies,
            // The request names other Storages than before, so each of them gets one copy.
            None if !names.is_empty() && names != old_names => u32::try_from(names.len()).unwrap_or(u32::MAX),
            None if is_new => return Err("a new rule needs a number of copies (--copies) or their places (--to)"),
            None => old.copies,
        };
        // An empty text clears the field, which restores its default.
        let given_or_old =
            |given: &Option<String>, old: Option<String>| given.clone().or(old).filter(|value| !value.is_empty());
        Ok(CopyRuleSpec {
            datasets: self.datasets.clone(),
            copies,
            storages,
            spread_by: self.spread_by.clone().unwrap_or(old.spread_by),
            replace_after: given_or_old(&self.replace_after, old.replace_after),
            verify_every: given_or_old(&self.verify_every, old.verify_every),
            interval: given_or_old(&self.interval, old.interval),
            keep: given_or_old(&self.keep, old.keep),
            server_side: self.server_side.unwrap_or(old.server_side),
            through: self.through.clone().unwrap_or(old.through),
        })
    }

    /// The rule's Storages after this change. A Storage keeps its old path for as long as the rule names that Storage
    /// and the same dataset.
    fn storages_after(&self, old: &CopyRuleSpec) -> StorageChoice {
        let mut storages = match &self.storages {
            Some(given) => given.clone(),
            None => StorageChoice { paths: Default::default(), ..old.storages.clone() },
        };
        // An empty selector restores the default choice.
        if storages.names.is_empty() {
            storages.selector.take_if(|selector| *selector == LabelSelector::default());
        }
        for (name, path) in &old.storages.paths {
            if self.datasets == old.datasets && storages.names.contains(name) {
                storages.paths.entry(name.clone()).or_insert_with(|| path.clone());
            }
        }
        storages
    }
}

/// What a change does to a rule, in the words of `kubectl apply`.
pub fn outcome(old: Option<&CopyRuleSpec>, new: &CopyRuleSpec) -> &'static str {
    match old {
        None => "created",
        Some(old) if old == new => "unchanged",
        Some(_) => "configured",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_the_given_settings_change() {
        let old = json!({
            "datasets": { "names": ["d"] }, "copies": 1, "keep": "90d", "interval": "1m", "serverSide": true,
            "storages": { "names": ["a", "b"], "paths": { "a": "x", "b": "y" } },
        });
        let old_spec: CopyRuleSpec = serde_json::from_value(old.clone()).unwrap();
        for (mut given, differences) in [
            (json!({}), json!({})),
            (json!({ "copies": 2 }), json!({ "copies": 2 })),
            (json!({ "storages": { "names": ["a", "b"] } }), json!({})),
            (json!({ "interval": "", "serverSide": false }), json!({ "interval": null, "serverSide": null })),
            (json!({ "storages": { "selector": {} } }), json!({ "storages": null })),
            (
                json!({ "storages": { "names": ["a", "c"] } }),
                json!({ "copies": 2, "storages": { "names": ["a", "c"], "paths": { "a": "x" } } }),
            ),
            (
                json!({ "datasets": { "names": ["e"] } }),
                json!({ "datasets": { "names": ["e"] }, "storages": { "names": ["a", "b"] } }),
            ),
        ] {
            given.as_object_mut().unwrap().entry("datasets").or_insert(old["datasets"].clone());
            let mut expected = old.as_object().unwrap().clone();
            expected.extend(differences.as_object().unwrap().clone());
            expected.retain(|_, value| !value.is_null());
            let change: RuleChange = serde_json::from_value(given.clone()).unwrap();
            assert_eq!(json!(change.apply_to(Some(&old_spec)).unwrap()), Value::Object(expected), "{given}");
        }
        assert!(RuleChange::default().apply_to(None).is_err());
    }
}
