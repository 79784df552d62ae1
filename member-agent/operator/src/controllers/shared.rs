//! ⑤ Dataset references: `dataset://NAMESPACE/NAME` as the only mount shows that Dataset's contents, from the
//! same cache. With `@REF` it shows a version that is placed in the cluster.
//!
//! Invariants: another namespace sees a Dataset only if it is shared with it ([`SHARED_WITH`]); unsharing takes effect
//! for new pods immediately. Such Datasets are not registered with the hub.

use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::reference::{reference_problem, split_reference};
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetPhase, DatasetStatus};
use fluvial_kinds::meta::set_condition;
use fluvial_kinds::registration::{SHARED_WITH, is_shared_with};
use fluvial_model::datasets::dataset_controller::{cache_states, cache_status, derive_size_texts};
use fluvial_model::protocol::desired::{Notice, PinnedVersion};
use jiff::Timestamp;
use kube::api::DynamicObject;
use kube::runtime::controller::Action;

use crate::agent::NamespacedName;
use crate::context::{Context, DatasetReference, RETRY, SETTLING, check_again, now, read};
use crate::controllers::version_claims::VERSION_CLAIM;
use crate::dataset::{
    self, Binding, ENGINE_NOT_READY, EXPORTER_NOT_READY, HUB_AWAY, HUB_BUSY, LISTING, READS_FAILING, Readiness, SERVED,
    SOURCE_CLAIM_MISSING, SOURCE_UNREADABLE, SUB_PATH_MISSING,
};
use crate::error::Error;
use crate::informer::reference;
use crate::node_shares;

const SCHEME: &str = "dataset://";
const SOURCE_NOT_BOUND: &str = "SourceNotBound";
const VERSION_NOT_PLACED: &str = "VersionNotPlaced";

/// Interval for rechecking the source Dataset.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);

/// Why a reference is not served: a condition reason and a message.
pub type Refused = (&'static str, String);

/// A Dataset that references another one.
pub(crate) struct Referrer {
    pub name: NamespacedName,
    pub is_served: bool,
}

/// Parses a Dataset's `dataset://NAMESPACE/NAME` mount. Returns `None` if it has none, the referenced Dataset if the
/// mount is valid, and otherwise the reason why it is invalid.
pub fn refers_to(dataset: &Dataset) -> Option<Result<NamespacedName, Refused>> {
    let mounts = &dataset.spec.mounts;
    let point = mounts.iter().find_map(|mount| mount.mount_point.strip_prefix(SCHEME))?;
    let wrong = |why: &str| Some(Err(("InvalidReference", format!("spec.mounts: \"{SCHEME}{point}\" {why}"))));
    if mounts.len() > 1 {
        return wrong("must be the only mount");
    }
    let (named, version) = split_reference(point.trim_end_matches('/'));
    if let Some(problem) = version.and_then(reference_problem) {
        return wrong(&format!("names no version: a number, tag or root {problem}"));
    }
    match named.split_once('/') {
        Some((_, name)) if name.contains('/') => {
            wrong("must name a whole Dataset: pods can read part of it with `subPath` in their volumeMounts")
        }
        Some((namespace, name)) if !namespace.is_empty() && !name.is_empty() => {
            Some(Ok((namespace.to_owned(), name.to_owned())))
        }
        _ => wrong("must be dataset://NAMESPACE/NAME"),
    }
}

/// The version that a reference Dataset names after `@`, if any.
pub(crate) fn version_of(dataset: &Dataset) -> Option<&str> {
    split_reference(dataset.spec.mounts.first()?.mount_point.trim_end_matches('/')).1
}

/// Whether a Dataset in `namespace` may reference `source`.
fn is_shared(source: &Dataset, namespace: &str) -> bool {
    source.metadata.namespace == namespace || is_shared_with(&source.metadata, namespace)
}

/// Returns the status of the referenced Dataset `source`, whose name is `of`, if a reference from `namespace` may use
/// it.
///
/// It must be shared with that namespace, have a cache, and not be a reference itself.
fn source_status<'a>(
    source: Option<&'a Dataset>,
    of: &NamespacedName,
    namespace: &str,
) -> Result<&'a DatasetStatus, Refused> {
    let (owner, name) = of;
    // Do not reveal whether an unshared Dataset exists.
    let Some(source) = source.filter(|source| is_shared(source, namespace)) else {
        let message = if owner == namespace {
            format!("there is no Dataset \"{name}\" in this namespace")
        } else {
            format!(
                "there is no Dataset \"{name}\" in namespace \"{owner}\" that is shared with \"{namespace}\": sharing \
                 is set by the annotation {SHARED_WITH}"
            )
        };
        return Err(("NotShared", message));
    };
    if refers_to(source).is_some() {
        return Err(("InvalidReference", format!("\"{owner}/{name}\" is itself a reference: name its source")));
    }
    let status = source.status.as_ref().filter(|status| dataset::has_cache(status));
    status.ok_or_else(|| not_bound(of))
}

/// Whether a reference Dataset's status is up to date with its spec, and says that a cache serves it.
fn is_served(dataset: &Dataset) -> bool {
    let current = dataset.status.as_ref().filter(|status| status.observed_generation == dataset.metadata.generation);
    current.is_some_and(dataset::has_cache)
}

/// Whether a referenced Dataset is only waiting for the hub to register it or to assign its cache again, as happens
/// after a restart of the agent.
fn awaits_hub(source: &Dataset, is_registered: bool) -> bool {
    let Some(status) = &source.status else { return false };
    if refers_to(source).is_some() {
        return false;
    }
    let is_listed_again = dataset::reason(status) == LISTING && status.root.is_some();
    [HUB_AWAY, HUB_BUSY].contains(&dataset::reason(status))
        || is_listed_again
        || (!is_registered && dataset::has_cache(status))
}

fn not_bound((namespace, name): &NamespacedName) -> Refused {
    (SOURCE_NOT_BOUND, format!("\"{namespace}/{name}\" is not Bound"))
}

/// Computes the status of a reference Dataset.
///
/// `source_status` is the status of the dataset or version that it refers to, which is copied, or the reason why the
/// reference is not served. `notice` is a warning about the referenced version.
fn status(
    dataset: &Dataset,
    source_status: Result<&DatasetStatus, Refused>,
    binding: &Binding,
    notice: Option<Notice>,
    now: Timestamp,
) -> DatasetStatus {
    let previous_status = dataset.status.clone().unwrap_or_default();
    let generation = dataset.metadata.generation;
    let (mut status, condition) = match source_status {
        Ok(source) => {
            let claim = &dataset.metadata.name;
            let readiness = binding.claim_blocker(claim).unwrap_or_else(|| match dataset::reason(source) {
                SOURCE_UNREADABLE | SOURCE_CLAIM_MISSING | EXPORTER_NOT_READY => {
                    let message = "the sources of the referenced Dataset cannot be listed".to_owned();
                    Readiness::new(source.phase, SOURCE_UNREADABLE, message)
                }
                ENGINE_NOT_READY => {
                    let message = "the referenced Dataset's engine is not ready".to_owned();
                    Readiness::new(source.phase, ENGINE_NOT_READY, message)
                }
                READS_FAILING => {
                    let message = "reads of the referenced Dataset fail or wait: its status says why".to_owned();
                    Readiness::new(source.phase, READS_FAILING, message)
                }
                _ if let Some(notice) = &notice => {
                    Readiness::new(DatasetPhase::Bound, notice.reason.as_str(), notice.message.clone())
                }
                _ => Readiness::new(DatasetPhase::Bound, SERVED, format!("pods read it through the claim \"{claim}\"")),
            });
            (DatasetStatus { phase: readiness.phase, ..source.clone() }, readiness.into_condition(generation, now))
        }
        Err((reason, message)) => {
            let phase = if reason == "InvalidReference" { DatasetPhase::Failed } else { DatasetPhase::NotBound };
            let status = DatasetStatus { phase, ..DatasetStatus::default() };
            let message = match notice {
                Some(notice) if reason == VERSION_NOT_PLACED => notice.message,
                _ => message,
            };
            (status, Readiness::new(phase, reason, message).into_condition(generation, now))
        }
    };
    status.conditions = previous_status.conditions;
    set_condition(&mut status.conditions, condition);
    status.mounts.clone_from(&dataset.spec.mounts);
    status.observed_generation = generation;
    status.dataset_ref = Vec::new();
    status
}

impl Context {
    /// Reconciles a Dataset that refers to the Dataset `source_key`: binds its claim to the source's cache or removes
    /// the claim, and writes its status.
    pub(crate) async fn show(
        &self,
        object: &DynamicObject,
        dataset: &Dataset,
        source_key: Result<NamespacedName, Refused>,
    ) -> Result<Action, Error> {
        let meta = &dataset.metadata;
        let source = match &source_key {
            Ok((namespace, name)) => self.datasets.get(&reference(&self.kind, namespace, name)),
            Err(_) => None,
        };
        let source = source.map(|source| read(&source)).transpose()?;
        if let (Ok(source_key), Some(source)) = (&source_key, &source)
            && is_served(dataset)
            && is_shared(source, &meta.namespace)
            && (awaits_hub(source, self.hub_name_of(&source_key.0, &source_key.1).is_some())
                || self.awaits_versions(dataset, source_key))
        {
            // The source is only waiting for the hub, so keep the claim, which pods may be using. The source's next
            // reconcile triggers this reference again.
            let reference = DatasetReference { of: source_key.clone(), is_served: true };
            self.record_reference((meta.namespace.clone(), meta.name.clone()), reference).await;
            return Ok(Action::requeue(RETRY));
        }
        // Find the status to copy and the volume handle. An outer error means that the reference gets no claim. An
        // inner error means that the version is not in the cluster, and the claim is kept.
        let status_and_handle = source_key.as_ref().map_err(Clone::clone).and_then(|source_key| {
            let (source_namespace, source_name) = source_key;
            let status = source_status(source.as_ref(), source_key, &meta.namespace)?;
            let hub_name = self.hub_name_of(source_namespace, source_name).ok_or_else(|| not_bound(source_key))?;
            let (status, hub_name) = match version_of(dataset) {
                Some(version) => (
                    self.version_status(status, &(source_namespace.clone(), hub_name.clone()), version),
                    format!("{hub_name}@{version}"),
                ),
                None => (Ok(status.clone()), hub_name),
            };
            // Make the handle unique to this reference. The kubelet treats two volumes with the same handle as one, so
            // a pod with both would never start.
            Ok((status, format!("{source_namespace}/{hub_name}#{}/{}", meta.namespace, meta.name)))
        });
        // Bind, keep or remove the claim, and then write the status.
        let is_served = status_and_handle.is_ok();
        let binding = match (&status_and_handle, &source) {
            (Ok((_, handle)), _) => self.serve(dataset, handle).await?,
            (Err((SOURCE_NOT_BOUND, _)), Some(source)) if self.keeps_claim(dataset, source).await? => Binding::Pending,
            (Err((_, why)), _) => self.unbind(dataset, why).await.map(|()| Binding::Terminating)?,
        };
        let shown_status = status_and_handle.and_then(|(status, _)| status);
        let notice = source_key.as_ref().ok().and_then(|source_key| self.notice_for(dataset, source_key));
        let missing_path = self.missing_paths.locked().get(&(meta.namespace.clone(), meta.name.clone())).cloned();
        let notice = notice.or(missing_path.map(|message| Notice { reason: SUB_PATH_MISSING.into(), message }));
        let mut status = status(dataset, shown_status.as_ref().map_err(Clone::clone), &binding, notice, now());
        if source_key.as_ref().is_ok_and(|(namespace, _)| *namespace != meta.namespace) {
            node_shares::hide_messages(&mut status);
        }
        let refresh_delay = node_shares::throttle(&mut status, dataset.status.as_ref(), now());
        if dataset.status.as_ref() != Some(&status) {
            self.write_status(&self.kind, object, &status).await?;
        } else {
            self.add_readiness(&self.kind, object).await?;
        }
        if let Ok(source_key) = source_key {
            self.record_reference(
                (meta.namespace.clone(), meta.name.clone()),
                DatasetReference { of: source_key, is_served },
            )
            .await;
        }
        Ok(Action::requeue(check_again(&binding).min(refresh_delay.unwrap_or(RESYNC_INTERVAL))))
    }

    /// The notice for a Dataset that refers to one version of the Dataset `namespace/name`, if there is one: for
    /// example, that reads are failing, or that the version is no longer placed in the cluster.
    fn notice_for(&self, dataset: &Dataset, (namespace, name): &NamespacedName) -> Option<Notice> {
        let version = version_of(dataset)?;
        let states = self.dataset_states();
        let state = states.get(&(namespace.clone(), self.hub_name_of(namespace, name)?))?;
        let cache = state.cache.as_ref()?;
        if let Some(failed_read) = state.cache_report.as_ref().and_then(|report| report.failed_read.as_deref())
            && cache
                .version(version)
                .is_some_and(|shown| shown.root == failed_read.root || shown.aliases.contains(&failed_read.root))
        {
            return Some(Notice { reason: Reason::ReadsFailing, message: dataset::describe_failed_read(failed_read) });
        }
        // The Dataset that Fluvial creates for a tag is named `NAME.TAG`, but its mount names the version by number. So
        // take the tag from the name.
        let tag_in_name = dataset.metadata.name.strip_prefix(name.as_str()).and_then(|rest| rest.strip_prefix('.'));
        let reference = tag_in_name.filter(|_| dataset.metadata.labels.contains_key(VERSION_CLAIM)).unwrap_or(version);
        if let Some(notice) = cache.notices.get(reference) {
            return Some(notice.clone());
        }
        let shown_number = cache.version(version)?.number;
        cache.version(reference).is_none_or(|placed| placed.released).then(|| Notice {
            reason: Reason::NotPlaced,
            message: format!(
                "no Placement asks for {name}@{reference} any more: the claim shows version {shown_number} until the \
                 pods that use it have ended"
            ),
        })
    }

    /// Whether a reference Dataset names a version while the restarted agent does not know yet which versions of the
    /// referenced Dataset are placed here.
    ///
    /// The nodes still know them, so the claim keeps working.
    fn awaits_versions(&self, dataset: &Dataset, (namespace, name): &NamespacedName) -> bool {
        if version_of(dataset).is_none() {
            return false;
        }
        let Some(states) = self.dataset_states.borrow().clone() else { return true };
        let state = self.hub_name_of(namespace, name).and_then(|on_hub| states.get(&(namespace.clone(), on_hub)));
        self.started.elapsed() < SETTLING && state.is_none_or(|state| state.cache.is_none())
    }

    /// Whether a reference keeps its claim while its source is not bound, as when the source's runtime is replaced. A
    /// claim that is deleted while pods use it would keep every new pod from starting.
    async fn keeps_claim(&self, dataset: &Dataset, source: &Dataset) -> Result<bool, Error> {
        let meta = &source.metadata;
        let known_as = self.hub_name_of(&meta.namespace, &meta.name);
        let shows_source = self.shown_by_volume(dataset).is_some_and(|(namespace, name)| {
            namespace == meta.namespace && known_as.is_none_or(|known_as| known_as == name)
        });
        Ok(shows_source && (self.has_live_claim(source) || self.is_claim_in_use(dataset).await?))
    }

    /// The status of one version of the dataset that has this name on the hub. If the version is not in the cluster,
    /// the reference keeps its claim, but new pods cannot mount it.
    fn version_status(
        &self,
        source: &DatasetStatus,
        on_hub: &NamespacedName,
        reference: &str,
    ) -> Result<DatasetStatus, Refused> {
        let version = self.placed_version(on_hub, reference)?;
        let states = self.dataset_states();
        let report = states.get(on_hub).and_then(|state| state.cache_report.as_ref()?.of_root(&version.root));
        let mut status = DatasetStatus {
            nodes: states.get(on_hub).and_then(|state| node_shares::of_version(state, Some(&version))),
            root: Some(version.root),
            files: report.map_or(0, |report| report.total_files),
            total_bytes: report.map_or(0, |report| report.total_bytes),
            cache_states: cache_states(report.map(|report| cache_status(report, now())).iter()),
            // A fixed version does not depend on scans of the source, so the source's conditions do not apply.
            conditions: Vec::new(),
            ..source.clone()
        };
        // All versions share one cache, and the report on a pinned one does not list its nodes.
        if let Some((key, capacity)) = source.cache_states.get_key_value("cacheCapacity") {
            status.cache_states.insert(key.clone(), capacity.clone());
        }
        derive_size_texts(&mut status);
        Ok(status)
    }

    /// Resolves a reference to a version that pods may mount. `on_hub` is the dataset's namespace and name on the hub.
    pub(crate) fn placed_version(&self, on_hub: &NamespacedName, reference: &str) -> Result<PinnedVersion, Refused> {
        let version =
            self.dataset_states().get(on_hub).and_then(|state| state.cache.as_ref()?.version(reference).cloned());
        let message =
            || format!("{}@{reference} is not in this cluster: create a Placement for it on the hub", on_hub.1);
        version.ok_or_else(|| (VERSION_NOT_PLACED, message()))
    }

    /// Records a reference and, if it changed, enqueues the source, whose status lists its references.
    async fn record_reference(&self, by: NamespacedName, showing: DatasetReference) {
        let of = showing.of.clone();
        let before = self.references().insert(by, showing.clone());
        if before.as_ref() != Some(&showing) {
            self.wake(&of).await;
        }
    }

    /// Whether a Dataset still exists and references `of`.
    fn still_references(&self, (namespace, name): &NamespacedName, of: &NamespacedName) -> bool {
        let object = self.datasets.get(&reference(&self.kind, namespace, name));
        let dataset = object.and_then(|object| read(&object).ok());
        dataset.and_then(|dataset| refers_to(&dataset)).is_some_and(|shown| shown.as_ref() == Ok(of))
    }

    /// If the Dataset of this name is a reference that is being served, returns the Dataset that it refers to.
    pub(crate) fn source_of(&self, namespace: &str, name: &str) -> Option<NamespacedName> {
        let by = (namespace.to_owned(), name.to_owned());
        let showing = self.references().get(&by).filter(|showing| showing.is_served).cloned()?;
        self.still_references(&by, &showing.of).then_some(showing.of)
    }

    /// What the claim of the Dataset `name` shows: a dataset, by its name on the hub, and the reference to its version
    /// if that is fixed.
    pub(crate) fn shown_by_claim(&self, namespace: &str, name: &str) -> Option<(NamespacedName, Option<String>)> {
        let Some((source_namespace, source)) = self.source_of(namespace, name) else {
            return Some(((namespace.to_owned(), self.hub_name_of(namespace, name)?), None));
        };
        let hub_name = self.hub_name_of(&source_namespace, &source)?;
        let object = self.datasets.get(&reference(&self.kind, namespace, name))?;
        let dataset = read(&object).ok()?;
        Some(((source_namespace, hub_name), version_of(&dataset).map(str::to_owned)))
    }

    /// The Datasets that reference this one, and whether each is served.
    pub(crate) fn referenced_by(&self, namespace: &str, name: &str) -> Vec<Referrer> {
        let mut references = self.references();
        let refers_to_it = |showing: &DatasetReference| (&*showing.of.0, &*showing.of.1) == (namespace, name);
        // Drop the records of Datasets that have been deleted, or that now refer to something else.
        references.retain(|by, showing| !refers_to_it(showing) || self.still_references(by, &showing.of));
        let referrers = references.iter().filter(|(_, showing)| refers_to_it(showing));
        referrers.map(|(by, showing)| Referrer { name: by.clone(), is_served: showing.is_served }).collect()
    }

    /// Enqueues a Dataset for reconciliation.
    pub(crate) async fn wake(&self, (namespace, name): &NamespacedName) {
        // Sending fails only during shutdown, when the receiver is gone.
        let _ = self.reconcile_trigger.send(reference(&self.kind, namespace, name)).await;
    }
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::dataset::DatasetSpec;
    use fluvial_kinds::kinds::parts::source::Mount;

    use super::*;

    fn dataset(namespace: &str, name: &str, mounts: &[&str]) -> Dataset {
        let mounts = mounts.iter().map(|point| Mount { mount_point: (*point).to_owned(), ..Mount::default() });
        Dataset::new(namespace, name, DatasetSpec { mounts: mounts.collect(), ..DatasetSpec::default() })
    }

    #[test]
    fn reference_must_be_the_only_mount_and_well_formed() {
        let of = |mounts: &[&str]| refers_to(&dataset("a", "view", mounts));
        assert_eq!(of(&["s3://bucket/"]), None);
        assert_eq!(of(&[]), None);
        for good in ["dataset://b/set", "dataset://b/set/"] {
            assert_eq!(of(&[good]), Some(Ok(("b".to_owned(), "set".to_owned()))));
        }
        for (bad, why) in [
            (&["dataset://b/set/part"][..], "subPath"),
            (&["dataset://b"], "dataset://NAMESPACE/NAME"),
            (&["dataset:///set"], "dataset://NAMESPACE/NAME"),
            (&["s3://bucket/", "dataset://b/set"], "only mount"),
        ] {
            let (reason, message) = of(bad).unwrap().unwrap_err();
            assert!(reason == "InvalidReference" && message.contains(why), "{bad:?}: {message}");
        }
    }

    // A Dataset with the source `dataset://NAMESPACE/NAME` is an alias of the named Dataset. In another namespace, it
    // is `Bound` only while that Dataset is shared with it.
    #[test]
    fn cross_namespace_reference_needs_sharing_and_hides_existence() {
        let mut source = dataset("b", "set", &["s3://bucket/"]);
        source.status = Some(DatasetStatus { phase: DatasetPhase::Bound, ..DatasetStatus::default() });
        let of = ("b".to_owned(), "set".to_owned());
        let see = |source: Option<&Dataset>, namespace| source_status(source, &of, namespace).map(drop);
        assert_eq!(see(Some(&source), "b"), Ok(()));
        assert_eq!(see(Some(&source), "a"), see(None, "a"));
        assert_eq!(see(None, "a").unwrap_err().0, "NotShared");
        for (with, sees) in [("a", true), ("c, a", true), ("*", true), ("aa", false), ("", false)] {
            source.metadata.annotations.insert(SHARED_WITH.to_owned(), with.to_owned());
            assert_eq!(see(Some(&source), "a").is_ok(), sees, "{with}");
        }
        let chain = dataset("b", "set", &["dataset://c/set"]);
        assert_eq!(see(Some(&chain), "b").unwrap_err().0, "InvalidReference");
    }

    #[test]
    fn reference_copies_the_source_status_with_its_own_mounts() {
        let view = dataset("a", "view", &["dataset://b/set"]);
        let source = DatasetStatus {
            phase: DatasetPhase::Bound,
            ufs_total: "1.00GiB".to_owned(),
            dataset_ref: vec!["a/view".to_owned()],
            ..DatasetStatus::default()
        };
        let reported = status(&view, Ok(&source), &Binding::Bound, None, Timestamp::UNIX_EPOCH);
        assert_eq!((reported.phase, &*reported.ufs_total), (DatasetPhase::Bound, "1.00GiB"));
        assert_eq!((reported.mounts, reported.dataset_ref), (view.spec.mounts.clone(), Vec::new()));
        let waits =
            status(&view, Err(("SourceNotBound", "no".to_owned())), &Binding::Bound, None, Timestamp::UNIX_EPOCH);
        assert_eq!((waits.phase, &*waits.conditions[0].reason), (DatasetPhase::NotBound, "SourceNotBound"));
    }
}
