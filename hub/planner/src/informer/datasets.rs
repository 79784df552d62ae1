//! A compact index of datasets, for queries across all of them. Full objects are read from the catalog when reconciled,
//! so that a million datasets fit in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::placement::DatasetChoice;
use fluvial_kinds::selector::Labels;
use fluvial_model::copies::versions::retention;
use fluvial_model::datasets::dataset_controller::copies::descriptions;
use fluvial_model::datasets::dataset_controller::rescan;
use fluvial_model::datasets::protection;
use jiff::{SignedDuration, Timestamp};

use super::names::DatasetName;
use super::places::{Entries, Places};

/// The delay before a dataset that is still due is queued again, for every thousand datasets in the fleet. It grows
/// with the fleet because many datasets may be waiting.
const REQUEUE_DELAY: SignedDuration = SignedDuration::from_secs(1);
/// The requeue delay while a dataset's sources are unavailable, and the upper bound of the usual delay. An outage may
/// affect all datasets of a cloud for days.
const OUTAGE_REQUEUE_DELAY: SignedDuration = SignedDuration::from_secs(60);

/// The size of one of a dataset's copies, and its Storage.
#[derive(Debug, Clone, PartialEq, Eq)]
struct KnownCopy {
    storage: Arc<str>,
    bytes: u64,
}

#[derive(Debug)]
struct DatasetEntry {
    labels: Arc<Labels>,
    /// When the dataset must next be reconciled, for example because a scan is due or a version expires. This is its
    /// key in [`Datasets::due`].
    due: Option<Timestamp>,
    has_source_problem: bool,
    /// The cluster that scans the dataset's sources.
    cluster: Option<Arc<str>>,
    homes: Box<[KnownCopy]>,
    places: Entries,
}

/// One namespace's datasets grouped by label set; a selector matches a whole group or none of it.
type LabelGroups = BTreeMap<Arc<Labels>, BTreeSet<DatasetName>>;

/// The number of copies in a Storage, and their total size.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StorageUsage {
    pub(crate) homes: u64,
    pub(crate) bytes: u64,
}

/// The index of all datasets.
#[derive(Debug, Default)]
pub(crate) struct Datasets {
    known: BTreeMap<DatasetName, DatasetEntry>,
    /// The label groups of each namespace.
    alike: BTreeMap<String, LabelGroups>,
    /// The datasets that must be reconciled at a certain time, ordered by that time.
    due: BTreeSet<(Timestamp, DatasetName)>,
    /// The copies and bytes in each Storage.
    usage: BTreeMap<Arc<str>, StorageUsage>,
    /// The bytes in Storages, by namespace.
    stored: BTreeMap<String, u64>,
    places: Places,
    /// The interned names of the clusters that scan sources.
    clusters: BTreeSet<Arc<str>>,
}

/// The datasets that a Placement selects.
pub(crate) struct Chosen<'a> {
    by_labels: Vec<&'a BTreeSet<DatasetName>>,
    by_name: Vec<&'a DatasetName>,
}

impl Chosen<'_> {
    pub(crate) fn len(&self) -> usize {
        self.by_name.len() + self.by_labels.iter().map(|alike| alike.len()).sum::<usize>()
    }

    pub(crate) fn names(&self) -> Vec<DatasetName> {
        self.by_labels.iter().copied().flatten().chain(self.by_name.iter().copied()).cloned().collect()
    }
}

/// How a dataset update affects other objects.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct DatasetChanges {
    /// The dataset's labels changed, so different Placements may select it.
    pub(super) labels: bool,
    /// The Storages whose usage changed.
    pub(super) storages: Vec<Arc<str>>,
}

impl Datasets {
    pub(super) fn names(&self) -> impl Iterator<Item = &DatasetName> {
        self.known.keys()
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.known.contains_key(name)
    }

    /// The copies and bytes in a Storage.
    pub(crate) fn usage(&self, storage: &str) -> StorageUsage {
        self.usage.get(storage).copied().unwrap_or_default()
    }

    /// Returns the total size in bytes of a namespace's copies in all Storages.
    pub(crate) fn stored_by(&self, namespace: &str) -> u64 {
        self.stored.get(namespace).copied().unwrap_or(0)
    }

    /// The datasets whose sources are scanned by one of these clusters.
    pub(super) fn listed_by(&self, clusters: &BTreeSet<String>) -> Vec<DatasetName> {
        if !clusters.iter().any(|name| self.clusters.contains(name.as_str())) {
            return Vec::new();
        }
        let is_scanned_there =
            |entry: &DatasetEntry| entry.cluster.as_ref().is_some_and(|cluster| clusters.contains(&**cluster));
        self.known.iter().filter(|(_, entry)| is_scanned_there(entry)).map(|(name, _)| name.clone()).collect()
    }

    /// The datasets that have a copy in a Storage.
    pub(super) fn with_copy_in(&self, storage: &str) -> Vec<DatasetName> {
        let with_copy = self.known.iter().filter(|(_, entry)| entry.homes.iter().any(|copy| *copy.storage == *storage));
        with_copy.map(|(name, _)| name.clone()).collect()
    }

    pub(crate) const fn places(&self) -> &Places {
        &self.places
    }

    /// The namespace's datasets that a Placement selects, consistent with `DatasetChoice::includes`.
    pub(crate) fn chosen(&self, namespace: &str, choice: &DatasetChoice) -> Chosen<'_> {
        let matches_selector =
            |labels: &Labels| choice.selector.as_ref().is_some_and(|selector| selector.matches(labels));
        let groups = self.alike.get(namespace).into_iter().flatten();
        let by_labels = groups.filter(|(labels, _)| matches_selector(labels)).map(|(_, members)| members).collect();
        let unique_names: BTreeSet<&String> = choice.names.iter().collect();
        let named_datasets =
            unique_names.into_iter().filter_map(|name| self.known.get_key_value(&*format!("{namespace}/{name}")));
        // Leave out the named datasets that the selector matches too, so that none is counted twice.
        let by_name =
            named_datasets.filter(|(_, entry)| !matches_selector(&entry.labels)).map(|(name, _)| name).collect();
        Chosen { by_labels, by_name }
    }

    /// Adds or replaces the summary of a dataset, and updates all indexes. Returns what other objects must react to.
    pub(super) fn put(&mut self, name: DatasetName, dataset: &Dataset) -> DatasetChanges {
        let mut changes = DatasetChanges { labels: true, ..DatasetChanges::default() };
        let copies = dataset.status.iter().flat_map(|status| &status.homes);
        let copies: Box<[KnownCopy]> = copies
            .map(|copy| KnownCopy { storage: self.intern_storage(&copy.storage), bytes: copy.bytes + copy.kept_bytes })
            .collect();

        // The dataset is next due at the earliest of its deadlines: for a scan, version expiry, descriptions or
        // CopyRules.
        let expiry_due = dataset.status.as_ref().and_then(|status| retention::due(&dataset.metadata, status));
        let description_due = dataset.status.as_ref().and_then(descriptions::due);
        let due_at = rescan::due(dataset)
            .into_iter()
            .chain(expiry_due)
            .chain(description_due)
            .chain(dataset.status.as_ref().and_then(protection::due))
            .min();
        let has_source_problem = dataset.status.as_ref().is_some_and(|status| {
            // A source problem slows down the requeueing, so it counts only if all CopyRules are met. An unmet rule has
            // deadlines that must not be missed.
            let are_rules_met = status
                .protection
                .as_ref()
                .is_some_and(|protection| protection.rules.iter().all(|rule| rule.problem.is_none()));
            are_rules_met && status.source_problem().is_some()
        });
        let cluster = dataset.status.as_ref().and_then(|status| status.source_cluster.as_deref()).map(|cluster| {
            let interned = self.clusters.get(cluster).cloned().unwrap_or_else(|| cluster.into());
            self.clusters.insert(interned.clone());
            interned
        });

        // Replace the old entry in each index: by location, Storage usage, labels and due time.
        let old_entry = self.known.remove_entry(&name);
        let places = match &old_entry {
            Some((name, old_entry)) => self.places.put(name, &old_entry.places, dataset),
            None => self.places.put(&name, &Entries::default(), dataset),
        };
        let (name, labels) = match old_entry {
            Some((name, old_entry)) => {
                changes.labels = *old_entry.labels != dataset.metadata.labels;
                if old_entry.homes != copies {
                    changes.storages = self.update_usage(&name, &old_entry.homes, &copies);
                }
                if changes.labels {
                    self.leave_label_group(&name, &old_entry.labels);
                }
                if let Some(due_at) = old_entry.due {
                    self.due.remove(&(due_at, name.clone()));
                }
                let labels = if changes.labels {
                    self.join_label_group(&name, &dataset.metadata.labels)
                } else {
                    old_entry.labels
                };
                (name, labels)
            }
            None => {
                changes.storages = self.update_usage(&name, &[], &copies);
                let labels = self.join_label_group(&name, &dataset.metadata.labels);
                (name, labels)
            }
        };
        self.due.extend(due_at.map(|due_at| (due_at, name.clone())));
        self.known
            .insert(name, DatasetEntry { labels, due: due_at, has_source_problem, cluster, homes: copies, places });
        changes
    }

    /// Removes a dataset and returns the Storages it used.
    pub(super) fn remove(&mut self, name: &DatasetName) -> Vec<Arc<str>> {
        let Some(old) = self.known.remove(name) else { return Vec::new() };
        self.leave_label_group(name, &old.labels);
        if let Some(due) = old.due {
            self.due.remove(&(due, name.clone()));
        }
        self.places.remove(name, &old.places);
        self.update_usage(name, &old.homes, &[])
    }

    /// Returns up to `max` datasets that are due to be reconciled, the most overdue first. Each becomes due again after
    /// a delay, in case its reconcile does not settle it.
    pub(super) fn take_due(&mut self, now: Timestamp, max: usize) -> Vec<DatasetName> {
        let due = self.due.iter().take_while(|(due, _)| *due <= now).take(max);
        let due: Vec<(Timestamp, DatasetName)> = due.cloned().collect();
        let thousands = i32::try_from(self.known.len() / 1000).unwrap_or(i32::MAX);
        let usual_delay = REQUEUE_DELAY.saturating_mul(thousands).clamp(REQUEUE_DELAY, OUTAGE_REQUEUE_DELAY);
        for due_key in &due {
            self.due.remove(due_key);
            let (_, name) = due_key;
            if let Some(entry) = self.known.get_mut(name) {
                let delay = if entry.has_source_problem { OUTAGE_REQUEUE_DELAY } else { usual_delay };
                let next_due = now.checked_add(delay).unwrap_or(now);
                self.due.insert((next_due, name.clone()));
                entry.due = Some(next_due);
            }
        }
        due.into_iter().map(|(_, name)| name).collect()
    }

    /// Interns a Storage name.
    fn intern_storage(&mut self, name: &str) -> Arc<str> {
        match self.usage.get_key_value(name) {
            Some((known, _)) => known.clone(),
            None => {
                let new: Arc<str> = name.into();
                self.usage.insert(new.clone(), StorageUsage::default());
                new
            }
        }
    }

    /// Replaces a dataset's `old` copies with its `new` copies in the usage totals. Returns the affected Storages.
    fn update_usage(&mut self, name: &DatasetName, old: &[KnownCopy], new: &[KnownCopy]) -> Vec<Arc<str>> {
        let [old_bytes, new_bytes] =
            [old, new].map(|copies| copies.iter().map(|copy| copy.bytes).fold(0, u64::saturating_add));
        if old_bytes != new_bytes {
            let old_total = self.stored.remove_entry(name.namespace());
            let (namespace, namespace_bytes) = old_total.unwrap_or_else(|| (name.namespace().to_owned(), 0));
            let namespace_bytes = namespace_bytes.saturating_sub(old_bytes).saturating_add(new_bytes);
            if namespace_bytes > 0 {
                self.stored.insert(namespace, namespace_bytes);
            }
        }
        for copy in old {
            let StorageUsage { homes: copy_count, bytes } = self.usage.entry(copy.storage.clone()).or_default();
            *copy_count = copy_count.saturating_sub(1);
            *bytes = bytes.saturating_sub(copy.bytes);
        }
        for copy in new {
            let StorageUsage { homes: copy_count, bytes } = self.usage.entry(copy.storage.clone()).or_default();
            *copy_count += 1;
            *bytes = bytes.saturating_add(copy.bytes);
        }
        old.iter().chain(new).map(|copy| copy.storage.clone()).collect()
    }

    /// Adds a dataset to the group of datasets with these labels, and returns the copy of the labels that they share.
    fn join_label_group(&mut self, name: &DatasetName, labels: &Labels) -> Arc<Labels> {
        let alike = match self.alike.get_mut(name.namespace()) {
            Some(alike) => alike,
            None => self.alike.entry(name.namespace().to_owned()).or_default(),
        };
        let labels = alike.get_key_value(labels).map_or_else(|| Arc::new(labels.clone()), |(known, _)| known.clone());
        alike.entry(labels.clone()).or_default().insert(name.clone());
        labels
    }

    /// Removes a dataset from the group of datasets with these labels, and drops the groups that become empty.
    fn leave_label_group(&mut self, name: &DatasetName, labels: &Labels) {
        let Some(alike) = self.alike.get_mut(name.namespace()) else { return };
        if let Some(names) = alike.get_mut(labels) {
            names.remove(name);
            if names.is_empty() {
                alike.remove(labels);
            }
        }
        if alike.is_empty() {
            self.alike.remove(name.namespace());
        }
    }
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::dataset::{CopyState, DatasetCopy, DatasetSpec, DatasetStatus};
    use fluvial_kinds::selector::LabelSelector;

    use super::*;

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    fn dataset(name: &str, label: &str, homes: &[(&str, u64)]) -> (DatasetName, Dataset) {
        let mut dataset = Dataset::new("ns", name, DatasetSpec::default());
        dataset.metadata.labels.insert("of".into(), label.into());
        let copy = |(storage, bytes): &(&str, u64)| DatasetCopy {
            storage: (*storage).into(),
            storage_uid: String::new(),
            cluster: String::new(),
            uri: String::new(),
            root: String::new(),
            bytes: *bytes,
            files: 1,
            state: CopyState::Ready,
            verified_time: NOW,
            seen_time: None,
            outage: None,
            rule: String::new(),
            operation: String::new(),
            mirror: false,
            kept: Vec::new(),
            kept_bytes: 0,
            keeping: Default::default(),
            server: String::new(),
            claim: Default::default(),
            account: None,
        };
        let homes = homes.iter().map(copy).collect();
        dataset.status = Some(DatasetStatus { root: Some("r".into()), homes, ..DatasetStatus::default() });
        (DatasetName::new("ns", name), dataset)
    }

    fn put(datasets: &mut Datasets, (name, dataset): (DatasetName, Dataset)) -> DatasetChanges {
        datasets.put(name, &dataset)
    }

    fn usage(datasets: &Datasets, storage: &str) -> (u64, u64) {
        let StorageUsage { homes, bytes } = datasets.usage(storage);
        (homes, bytes)
    }

    #[test]
    fn selection_returns_each_dataset_once_by_current_labels() {
        let mut datasets = Datasets::default();
        for (name, label) in [("a", "x"), ("b", "x"), ("c", "y"), ("d", "z")] {
            assert!(put(&mut datasets, dataset(name, label, &[])).labels);
        }
        let selector = LabelSelector::parse("of in (x,y)").ok();
        let choice = DatasetChoice { names: vec!["a".into(), "d".into(), "d".into(), "none".into()], selector };
        let chosen = |datasets: &Datasets, namespace: &str| {
            let chosen = datasets.chosen(namespace, &choice);
            let mut names: Vec<String> = chosen.names().iter().map(ToString::to_string).collect();
            names.sort();
            assert_eq!(chosen.len(), names.len());
            names
        };
        assert_eq!(chosen(&datasets, "ns"), ["ns/a", "ns/b", "ns/c", "ns/d"]);
        assert!(chosen(&datasets, "n").is_empty());
        assert!(put(&mut datasets, dataset("b", "z", &[])).labels);
        assert!(!put(&mut datasets, dataset("b", "z", &[])).labels);
        datasets.remove(&DatasetName::new("ns", "c"));
        assert_eq!(chosen(&datasets, "ns"), ["ns/a", "ns/d"]);
        assert_eq!(datasets.alike["ns"].len(), 2, "unreferenced entries are removed");
    }

    #[test]
    fn storage_usage_is_the_sum_of_its_homes() {
        let mut datasets = Datasets::default();
        put(&mut datasets, dataset("a", "x", &[("one", 10), ("two", 10)]));
        let changes = put(&mut datasets, dataset("b", "x", &[("one", 5)]));
        assert_eq!(changes.storages, ["one".into()]);
        assert_eq!(
            (usage(&datasets, "one"), usage(&datasets, "two"), usage(&datasets, "three")),
            ((2, 15), (1, 10), (0, 0))
        );
        let changes = put(&mut datasets, dataset("a", "x", &[("two", 12)]));
        assert_eq!(changes.storages.len(), 3, "{changes:?}");
        assert!(put(&mut datasets, dataset("a", "x", &[("two", 12)])).storages.is_empty());
        assert_eq!((usage(&datasets, "one"), usage(&datasets, "two")), ((1, 5), (1, 12)));
        datasets.remove(&DatasetName::new("ns", "b"));
        assert_eq!(usage(&datasets, "one"), (0, 0));
        assert_eq!((datasets.stored_by("ns"), datasets.stored_by("other")), (12, 0));
    }

    #[test]
    fn due_datasets_are_taken_round_robin() {
        let mut datasets = Datasets::default();
        for name in ["a", "b", "c"] {
            let (name, mut dataset) = dataset(name, "x", &[]);
            dataset.status = None;
            datasets.put(name, &dataset);
        }
        put(&mut datasets, dataset("listed", "x", &[]));
        let mut due = |seconds: i64, max: usize| {
            let now = NOW + SignedDuration::from_secs(seconds);
            datasets.take_due(now, max).iter().map(|name| name.name().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(due(0, 2), ["a", "b"]);
        assert_eq!(due(0, 2), ["c"], "the others were just processed");
        assert_eq!(due(1, 4), ["a", "b", "c"]);
        let (a, listed) = dataset("a", "x", &[]);
        datasets.put(a, &listed);
        assert_eq!(datasets.take_due(NOW + SignedDuration::from_secs(9), 9).len(), 2);
        assert_eq!(datasets.due.len(), 2);
    }
}
