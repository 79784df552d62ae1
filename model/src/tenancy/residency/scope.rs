//! ③ Decides which clusters and Storages may be used for one object.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::grants::{Grants, Need};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::parts::operation::OperationStatus;
use fluvial_kinds::meta::{ObjectMeta, TRUSTED};
use jiff::Timestamp;

/// The grants as they apply to an object.
#[derive(Debug, Clone, Copy)]
pub struct Scope<'a> {
    pub(crate) grants: &'a Grants,
    pub(crate) namespace: &'a str,
    /// Whether an administrator wrote the object. `None` if the object is from a release that did not record this.
    pub(crate) trusted: Option<bool>,
}

impl<'a> Scope<'a> {
    /// The grants as they apply to `object`, according to its namespace and its author.
    pub fn of(grants: &'a Grants, object: &'a ObjectMeta) -> Self {
        let grants = grants.binding(&object.namespace, object.annotations.get(TRUSTED).map(String::as_str));
        Self { grants, namespace: &object.namespace, trusted: object.trusted() }
    }

    /// Whether the object may name any cluster, folder or Storage, because an administrator wrote it or grants are not
    /// enforced.
    pub fn is_exempt(&self) -> bool {
        self.trusted == Some(true) || self.grants.is_open()
    }

    /// Whether nothing limits the choice of clusters and Storages: the object is exempt from grants, and its namespace
    /// has none.
    pub(crate) fn is_unbound(&self) -> bool {
        self.is_exempt() && self.grants.of(self.namespace).next().is_none()
    }

    /// Whether the hub may choose this cluster to do the object's work.
    pub fn may_choose(&self, cluster: &str) -> bool {
        self.grants.allows_cluster(self.namespace, cluster) || self.is_unbound()
    }

    /// Whether the object's work may run in this cluster. The cluster must be one that the hub may choose, unless the
    /// object is exempt from grants and names the cluster or a folder there (`is_named`).
    pub fn may_use(&self, cluster: &str, is_named: bool) -> bool {
        (is_named && self.is_exempt()) || self.may_choose(cluster)
    }

    /// Whether a relay between two clusters may pass through hubs with these labels.
    pub(crate) fn may_pass_hubs(&self, labels: &BTreeMap<String, String>, ends: [&str; 2]) -> bool {
        self.grants.allows_hubs(self.namespace, labels, ends) || self.is_unbound()
    }

    /// Whether the object may put data in a place without a grant. A team's object must name the place, so that it does
    /// not spread everywhere when the team's last grant is deleted. An administrator's own work in `default` need not.
    pub(super) fn needs_no_grant(&self, is_named: bool) -> bool {
        self.is_unbound() && (is_named || self.namespace == "default")
    }

    /// Whether a Placement may put a cache in this cluster.
    pub fn may_place(&self, cluster: &str, is_named: bool) -> bool {
        self.grants.allows_cluster(self.namespace, cluster) || self.needs_no_grant(is_named)
    }

    /// Why a CopyRule or the drain of a Storage must not put a copy in `storage`; `None` if it may.
    pub(crate) fn copy_refusal(&self, storage: &Storage, is_named: bool) -> Option<String> {
        if self.grants.is_open() || self.needs_no_grant(is_named) {
            return None;
        }
        let mut needs = vec![Need::Storage(storage.metadata.name.clone())];
        needs.extend(storage.is_local().then(|| Need::Cluster(storage.spec.cluster.clone())));
        self.lacks(&needs)
    }

    /// Whether the object may begin to use a Storage that was registered for somebody's command.
    pub(crate) fn may_use_registered(&self, storage: &str) -> bool {
        self.trusted != Some(false) || self.grants.names_storage(self.namespace, storage)
    }

    /// Returns a refusal to write to the dataset if it was cut over to a Storage that is not granted, and otherwise
    /// `None`.
    pub fn write_refusal(&self, dataset: &Dataset) -> Option<String> {
        if self.is_unbound() {
            return None;
        }
        self.lacks(&[Need::Storage(dataset.cutover()?.storage.clone())])
    }

    /// A message that names the `needs` which the namespace is not granted. `None` if all are granted.
    pub fn lacks(&self, needs: &[Need]) -> Option<String> {
        self.grants.check(self.namespace, needs).err().map(|why| format!("NotGranted: {why}"))
    }

    /// The message that `cluster` is not granted. For `None`, the message says that no suitable cluster is granted.
    pub fn refusal(&self, cluster: Option<&str>) -> String {
        let need = cluster.map(|name| Need::Cluster(name.to_owned()));
        format!("NotGranted: {}", self.grants.refusal(self.namespace, need.as_slice()))
    }
}

/// Records a missing grant as an operation's problem, so that the operation counts as stuck.
pub fn record_refusal(status: &mut OperationStatus, why: &str, now: Timestamp) {
    status.set_problem(Some((Reason::NotGranted, &why.replace("NotGranted: ", ""))), now);
}

/// The clusters that may receive the credentials of a Storage or repository (`place`) in order to maintain it.
///
/// Among the namespaces that may use `place`, each cluster counts those to which it is granted. The clusters with the
/// highest count are returned.
pub fn maintenance_clusters<T>(grants: &Grants, place: &Need, clusters: &BTreeMap<String, T>) -> BTreeSet<String> {
    let users: Vec<&String> =
        grants.namespaces.keys().filter(|namespace| !grants.is_open() && grants.allows(namespace, place)).collect();
    let count = |cluster: &String| users.iter().filter(|namespace| grants.allows_cluster(namespace, cluster)).count();
    // If any namespace may use the place, a cluster must be granted to at least one of them.
    let most = clusters.keys().map(count).max().unwrap_or_default().max(usize::from(!users.is_empty()));
    clusters.keys().filter(|cluster| count(cluster) == most).cloned().collect()
}
