//! The CopyRules, and a running tally of how many of their datasets are protected. A rule's status can thus be computed
//! without visiting its datasets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fluvial_kinds::kinds::data::copyrule::CopyRule;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::meta::ObjectMeta;

use super::entry::{NamespacedName, Revisioned};
use super::names::DatasetName;

/// Counts the datasets that have been reconciled for one generation of a rule.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) met: u64,
    /// Why the rule is not met, for each dataset where it is not. The datasets that need a user to act sort first.
    pub(crate) unmet: BTreeMap<(Unmet, DatasetName), Box<str>>,
}

/// The outlook for a dataset whose rule is not met.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unmet {
    /// The rule is stalled until a user acts.
    NeedsUser,
    /// The rule may yet be met without a user.
    Pending,
}

/// How one dataset is counted in one tally.
#[derive(Debug)]
struct Share {
    /// Identifies the tally, which belongs to one generation of one rule.
    observed: Arc<str>,
    /// `None` if the rule is met.
    unmet: Option<Unmet>,
}

#[derive(Debug, Default)]
pub(crate) struct Rules {
    all: BTreeMap<NamespacedName, Revisioned<CopyRule>>,
    /// The rules that have a selector.
    selecting: BTreeSet<NamespacedName>,
    /// The rules that name a dataset, as pairs of the dataset and the name of the rule.
    naming: BTreeSet<(DatasetName, String)>,
    tallies: BTreeMap<Arc<str>, Tally>,
    shares: BTreeMap<DatasetName, Box<[Share]>>,
}

impl Rules {
    pub(crate) fn get(&self, key: &NamespacedName) -> Option<&Revisioned<CopyRule>> {
        self.all.get(key)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &NamespacedName> {
        self.all.keys()
    }

    /// Records a rule. Returns the rule that it replaces, if any.
    pub(super) fn put(&mut self, key: NamespacedName, rule: Revisioned<CopyRule>) -> Option<CopyRule> {
        let old = self.remove(&key);
        let choice = &rule.value.spec.datasets;
        if choice.selector.is_some() {
            self.selecting.insert(key.clone());
        }
        self.naming.extend(choice.names.iter().map(|name| (DatasetName::new(&key.0, name), key.1.clone())));
        self.all.insert(key, rule);
        old
    }

    pub(super) fn remove(&mut self, key: &NamespacedName) -> Option<CopyRule> {
        let old = self.all.remove(key)?.value;
        self.selecting.remove(key);
        for name in &old.spec.datasets.names {
            self.naming.remove(&(DatasetName::new(&key.0, name), key.1.clone()));
        }
        Some(old)
    }

    /// Returns the keys of the CopyRules that may apply to a dataset: those that name it, and all in its namespace that
    /// have a label selector.
    pub(super) fn concerned(&self, dataset: &DatasetName) -> BTreeSet<NamespacedName> {
        let namespace = dataset.namespace();
        let selecting =
            self.selecting.range((namespace.to_owned(), String::new())..).take_while(|key| key.0 == namespace);
        let naming = self.naming.range((dataset.clone(), String::new())..).take_while(|(named, _)| named == dataset);
        selecting.cloned().chain(naming.map(|(_, rule)| (namespace.to_owned(), rule.clone()))).collect()
    }

    /// The rules that select a dataset.
    pub(crate) fn of(&self, name: &DatasetName, dataset: &ObjectMeta) -> Vec<&CopyRule> {
        if self.all.is_empty() {
            return Vec::new();
        }
        let concerned = self.concerned(name).into_iter().filter_map(|key| Some(&self.all.get(&key)?.value));
        concerned
            .filter(|rule| rule.metadata.deletion_timestamp.is_none() && rule.spec.datasets.includes(dataset))
            .collect()
    }

    /// The tally of the datasets that have been reconciled under the rule's current generation.
    pub(crate) fn tally(&self, rule: &CopyRule) -> Option<&Tally> {
        self.tallies.get(rule.observed().as_str())
    }

    /// How many datasets are under rules or being drained.
    pub(crate) fn protected(&self) -> usize {
        self.shares.len()
    }

    /// Lists the datasets that do not yet satisfy a CopyRule, or must still leave a draining Storage.
    pub(super) fn unmet(&self) -> Vec<DatasetName> {
        self.tallies.values().flat_map(|tally| tally.unmet.keys()).map(|(_, name)| name.clone()).collect()
    }

    /// Recounts a dataset in the per-rule tallies of met and unmet datasets. `dataset` is `None` if it was deleted.
    /// Returns whether a rule applies to it now or did before.
    pub(super) fn count(&mut self, name: &DatasetName, dataset: Option<&Dataset>) -> bool {
        let old_shares = self.shares.remove(name).unwrap_or_default();
        let protection = dataset.and_then(|dataset| dataset.status.as_ref()?.protection.as_ref());
        // Take the dataset out of the tallies that counted it, and drop those that become empty.
        for Share { observed, unmet } in &old_shares {
            let Some(tally) = self.tallies.get_mut(observed) else { continue };
            match unmet {
                None => tally.met = tally.met.saturating_sub(1),
                Some(unmet) => _ = tally.unmet.remove(&(*unmet, name.clone())),
            }
            if tally.met == 0 && tally.unmet.is_empty() {
                self.tallies.remove(observed);
            }
        }

        // Count it again under each rule in its new status.
        let Some(protection) = protection else { return !old_shares.is_empty() };
        let shares = protection.rules.iter().map(|state| {
            let interned = self.tallies.get_key_value(state.observed.as_str()).map(|(interned, _)| interned.clone());
            let observed = interned.unwrap_or_else(|| state.observed.as_str().into());
            let tally = self.tallies.entry(observed.clone()).or_default();
            let unmet = if state.stalled { Unmet::NeedsUser } else { Unmet::Pending };
            match &state.problem {
                None => tally.met += 1,
                Some(why) => _ = tally.unmet.insert((unmet, name.clone()), why.as_str().into()),
            }
            Share { observed, unmet: state.problem.is_some().then_some(unmet) }
        });
        let shares = shares.collect();
        self.shares.insert(name.clone(), shares);
        true
    }
}
