//! The dataset controller's assignments and reports, indexed by dataset and by cluster.
//!
//! Every cached dataset has at least one assignment. The planner only compares an assignment with the desired work, so
//! a fingerprint of it suffices. Reports are inputs to decisions and are kept whole.
//!
//! Deliberately absent: the work of operations, which are few ([`super::InformerCache::assignments`]).

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use fluvial_base::cache::CacheReport;
use fluvial_base::store::Revision;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_model::protocol::desired::Work;
use fluvial_model::protocol::report::{Report, StoredReport};

/// Id prefixes of the work owned by the dataset controller.
const OWN_WORK: [&str; 11] =
    ["scan", "contents", "digests", "cache", "engine", "remove", "keep", "claim", "mount", "watch", "relay"];

/// The dataset, as `NAMESPACE/NAME`, that owns the work with this id. `None` unless the work is the dataset
/// controller's, whose ids have the form `KIND/NAMESPACE/NAME/…`.
pub(super) fn owner(id: &str) -> Option<&str> {
    let (kind, rest) = id.split_once('/')?;
    let (namespace, others) = rest.split_once('/')?;
    let (name, _) = others.split_once('/')?;
    OWN_WORK.contains(&kind).then(|| &rest[..namespace.len() + 1 + name.len()])
}

/// A summary of a stored assignment.
#[derive(Debug)]
pub(crate) struct Assigned {
    pub(crate) revision: Revision,
    /// Hash of the work; the chance of a collision is one in 2^64.
    fingerprint: u64,
    /// The root of the current version, if the work is a cache that should hold that version.
    pub(crate) root: Option<Box<str>>,
    /// The roots of the pinned versions that the cache should hold.
    pinned: Box<[String]>,
}

/// The assignment and report for one id in one cluster.
#[derive(Debug, Default)]
pub(crate) struct WorkEntry {
    pub(crate) assigned: Option<Assigned>,
    pub(crate) report: Option<Box<StoredReport>>,
}

impl WorkEntry {
    fn cache_report(&self) -> Option<&CacheReport> {
        if let Report::Cache(report) = &self.report.as_ref()?.report { Some(report) } else { None }
    }
}

/// A cache that is assigned to a cluster.
pub(crate) struct AssignedCache<'a> {
    pub cluster: &'a str,
    /// The root of the current version, unless the cache holds only pinned versions.
    pub root: Option<&'a str>,
    pinned: &'a [String],
    pub report: Option<&'a CacheReport>,
}

impl AssignedCache<'_> {
    /// Whether the cache should hold the version with this root, as its current version or a pinned one.
    pub(crate) fn holds(&self, root: &str) -> bool {
        self.root == Some(root) || self.pinned.iter().any(|pinned| pinned == root)
    }
}

/// The id of an assignment and its cluster. The id comes first, so that a dataset's entries sort together.
type WorkKey = (Arc<str>, Arc<str>);

/// All work of the dataset controller.
#[derive(Debug, Default)]
pub(crate) struct DatasetWorkIndex {
    pieces: BTreeMap<WorkKey, WorkEntry>,
    /// The keys of `pieces` with their parts swapped: cluster, then id.
    by_cluster: BTreeSet<WorkKey>,
    fingerprints: RandomState,
}

impl DatasetWorkIndex {
    /// Records a summary of an assignment: its fingerprint and, for a cache, its versions.
    pub(super) fn assign(&mut self, cluster: &str, id: &str, work: &Work, revision: Revision) {
        // `root` is set only for a cache that is meant to hold the dataset's current version.
        let cache = if let Work::Cache(work) = work { Some(work) } else { None };
        let assigned = Assigned {
            revision,
            fingerprint: self.fingerprints.hash_one(work),
            root: cache
                .filter(|cache| !cache.only_pinned && cache.outdated.is_empty())
                .map(|cache| cache.root.as_str().into()),
            pinned: cache.iter().flat_map(|cache| &cache.versions).map(|version| version.root.clone()).collect(),
        };
        self.piece(cluster, id).assigned = Some(assigned);
    }

    /// Records the latest report on an assignment.
    pub(super) fn report(&mut self, cluster: &str, id: &str, report: StoredReport) {
        let report = Some(Box::new(report));
        // Look the entry up directly first, which is cheaper than the interning in `piece`.
        match self.pieces.get_mut(&(id.into(), cluster.into())) {
            Some(piece) => piece.report = report,
            None => self.piece(cluster, id).report = report,
        }
    }

    pub(super) fn unassign(&mut self, cluster: &str, id: &str) {
        self.change(cluster, id, |piece| piece.assigned = None);
    }

    pub(super) fn forget_report(&mut self, cluster: &str, id: &str) {
        self.change(cluster, id, |piece| piece.report = None);
    }

    /// Whether the stored assignment that `assigned` summarizes equals `work`, judged by their hashes.
    pub(crate) fn is(&self, assigned: &Assigned, work: &Work) -> bool {
        assigned.fingerprint == self.fingerprints.hash_one(work)
    }

    pub(crate) fn get(&self, cluster: &str, id: &str) -> Option<&WorkEntry> {
        self.pieces.get(&(id.into(), cluster.into()))
    }

    /// All work of the dataset `NAMESPACE/NAME`, each with its cluster and id.
    pub(crate) fn of(&self, dataset: &str) -> impl Iterator<Item = (&str, &str, &WorkEntry)> {
        OWN_WORK.into_iter().flat_map(move |kind| {
            let start: Arc<str> = format!("{kind}/{dataset}/").into();
            let first_key = (start.clone(), Arc::from(""));
            let of_dataset = self.pieces.range(first_key..).take_while(move |((id, _), _)| id.starts_with(&*start));
            of_dataset.map(|((id, cluster), piece)| (&**cluster, &**id, piece))
        })
    }

    /// The caches of a dataset.
    pub(crate) fn caches(&self, dataset: &ObjectMeta) -> impl Iterator<Item = AssignedCache<'_>> {
        let id: Arc<str> = format!("cache/{}/{}/{}", dataset.namespace, dataset.name, dataset.uid).into();
        let pieces =
            self.pieces.range((id.clone(), Arc::from(""))..).take_while(move |((entry_id, _), _)| *entry_id == id);
        pieces.filter_map(|((_, cluster), piece)| {
            let assigned = piece.assigned.as_ref()?;
            let report = piece.cache_report();
            Some(AssignedCache { cluster, root: assigned.root.as_deref(), pinned: &assigned.pinned, report })
        })
    }

    /// The dataset, cluster and report of each cache of a namespace.
    pub(crate) fn caches_in(&self, namespace: &str) -> impl Iterator<Item = (&str, &str, Option<&CacheReport>)> {
        let start: Arc<str> = format!("cache/{namespace}/").into();
        let from = self.pieces.range((start.clone(), Arc::from(""))..);
        let pieces = from.take_while(move |((id, _), _)| id.starts_with(&*start));
        pieces.filter_map(|((id, cluster), piece)| Some((owner(id)?, &**cluster, piece.cache_report())))
    }

    /// The work ids in a cluster.
    pub(crate) fn in_cluster(&self, cluster: &str) -> impl Iterator<Item = &str> {
        let cluster: Arc<str> = cluster.into();
        let first_key: WorkKey = (cluster.clone(), "".into());
        let keys = self.by_cluster.range(first_key..).take_while(move |(key_cluster, _)| *key_cluster == cluster);
        keys.map(|(_, id)| &**id)
    }

    /// The datasets that have work, as `NAMESPACE/NAME`; may contain duplicates.
    pub(super) fn owners(&self) -> impl Iterator<Item = &str> {
        self.pieces.keys().filter_map(|(id, _)| owner(id))
    }

    /// The entry for `id` in `cluster`, which is created if it is missing.
    fn piece(&mut self, cluster: &str, id: &str) -> &mut WorkEntry {
        // Save memory by sharing the strings of an existing entry with the same cluster or id.
        let cluster: Arc<str> = cluster.into();
        let nearest_cluster = self.by_cluster.range((cluster.clone(), "".into())..).next().map(|(name, _)| name);
        let cluster = nearest_cluster.filter(|name| **name == cluster).cloned().unwrap_or(cluster);
        let id: Arc<str> = id.into();
        let nearest_id = self.pieces.range((id.clone(), "".into())..).next().map(|((entry_id, _), _)| entry_id);
        let id = nearest_id.filter(|entry_id| **entry_id == id).cloned().unwrap_or(id);
        self.by_cluster.insert((cluster.clone(), id.clone()));
        self.pieces.entry((id, cluster)).or_default()
    }

    /// Applies `change` to an entry, if it exists, and removes the entry once it has neither assignment nor report.
    fn change(&mut self, cluster: &str, id: &str, change: impl FnOnce(&mut WorkEntry)) {
        let key: WorkKey = (id.into(), cluster.into());
        let Some(piece) = self.pieces.get_mut(&key) else { return };
        change(piece);
        if piece.assigned.is_none() && piece.report.is_none() {
            self.pieces.remove(&key);
            let (id, cluster) = key;
            self.by_cluster.remove(&(cluster, id));
        }
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::cache::{CacheReport, DatasetKey};
    use fluvial_model::protocol::desired::CacheWork;
    use fluvial_model::protocol::report::Report;

    use super::*;

    fn cache(root: &str) -> Work {
        let dataset = DatasetKey { namespace: "ns".into(), name: "d".into(), uid: "uid".into() };
        Work::Cache(CacheWork { dataset, root: root.into(), ..CacheWork::default() })
    }

    #[test]
    fn work_is_found_by_its_dataset_and_its_cluster_until_it_is_gone() {
        let mut work = DatasetWorkIndex::default();
        let report = || StoredReport { generation: 1, sequence: 0, report: Report::Cache(CacheReport::default()) };
        for (cluster, id) in [("a", "cache/ns/d/uid"), ("b", "cache/ns/d/uid"), ("a", "cache/ns/d2/uid")] {
            work.assign(cluster, id, &cache("r"), Revision(1));
        }
        work.report("c", "scan/ns/d/uid", report());
        let of = |work: &DatasetWorkIndex| {
            work.of("ns/d").map(|(cluster, id, _)| format!("{cluster} {id}")).collect::<Vec<_>>()
        };
        assert_eq!(of(&work), ["c scan/ns/d/uid", "a cache/ns/d/uid", "b cache/ns/d/uid"]);
        assert_eq!(work.in_cluster("a").collect::<Vec<_>>(), ["cache/ns/d/uid", "cache/ns/d2/uid"]);
        work.report("a", "cache/ns/d/uid", report());
        work.unassign("a", "cache/ns/d/uid");
        assert!(work.get("a", "cache/ns/d/uid").is_some_and(|piece| piece.assigned.is_none()), "its report is left");
        work.forget_report("a", "cache/ns/d/uid");
        work.unassign("b", "cache/ns/d/uid");
        work.forget_report("c", "scan/ns/d/uid");
        assert!(of(&work).is_empty());
        assert_eq!((work.pieces.len(), work.by_cluster.len()), (1, 1), "nothing is left of it");
    }

    #[test]
    fn fingerprint_matches_only_the_same_work() {
        let mut work = DatasetWorkIndex::default();
        work.assign("a", "cache/ns/d/uid", &cache("r1"), Revision(1));
        let assigned = work.get("a", "cache/ns/d/uid").and_then(|piece| piece.assigned.as_ref()).unwrap();
        assert!(work.is(assigned, &cache("r1")) && !work.is(assigned, &cache("r2")));
        assert_eq!(assigned.root.as_deref(), Some("r1"));
    }

    #[test]
    fn only_dataset_work_has_a_dataset_owner() {
        assert_eq!(owner("cache/ns/d/uid"), Some("ns/d"));
        assert_eq!(owner("remove/ns/d/place"), Some("ns/d"));
        for other in ["migrate/ns/d/uid", "repository/-/r/uid", "cache/ns/d", "cache", ""] {
            assert_eq!(owner(other), None, "{other}");
        }
    }
}
