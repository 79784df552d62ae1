//! ③ The inputs, the working state and the result that all parts of a dataset's protection share.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::helpers::quoting::shell_word;
use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::data::copyrule::{CopyRule, CopyRuleSpec};
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::{CopyState, CopyTask, Dataset, DatasetCopy, DatasetStatus, Protection};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::uri::Uri;
use jiff::Timestamp;

use crate::tenancy::residency::Scope;

/// The inputs for protecting one dataset.
#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    pub dataset: &'a Dataset,
    /// The rules that select the dataset.
    pub rules: &'a [&'a CopyRule],
    pub storages: &'a BTreeMap<String, Storage>,
    pub clusters: &'a BTreeMap<String, Cluster>,
    pub grants: &'a Grants,
    /// The dataset's unfinished DataMigrates, and the finished ones that its copy tasks refer to.
    pub operations: &'a [&'a DataMigrate],
    /// Returns the bytes used in a Storage, including those that rules are about to copy there for other datasets.
    pub used_bytes: &'a dyn Fn(&str) -> u64,
    /// How many datasets all rules select.
    pub protected: usize,
    /// Since when this hub has been the leader and has reached most Storages. Outages are counted from this time at the
    /// earliest.
    pub steady_since: Option<Timestamp>,
    pub now: Timestamp,
    /// The time that decides what is old enough to be deleted. It is earlier than `now` for a while after a clock jump.
    pub deletion_time: Timestamp,
}

/// The order in which operations start when a Storage has too few slots for all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// The dataset has no copy that can be read.
    Unprotected,
    Copy,
    Verification,
}

/// An operation that is due.
#[derive(Debug, Clone, PartialEq)]
pub struct Start {
    pub storage: String,
    pub urgency: Urgency,
    /// The DataMigrate to create. It has no uid yet.
    pub operation: DataMigrate,
}

/// The operations that the planner is to start and to cancel.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Actions {
    /// The planner calls [`super::started`] for each of these operations that it creates.
    pub start: Vec<Start>,
    /// The names of the DataMigrates to cancel.
    pub cancel: Vec<String>,
    /// For each chosen Storage with an incomplete copy, the bytes that are still to be copied there.
    pub promised: Vec<(String, u64)>,
}

/// The operation that a copy needs next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// A sync of whatever the sources have now.
    Source,
    /// A sync that makes this version the mirror's own files.
    Version(u64),
    /// An import of this version: the files in which it differs from the mirror are written to the mirror's directory
    /// of set-aside files.
    Import(u64),
    Verification,
}

/// Why a rule is not met, or why a surplus copy cannot be removed yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Unmet {
    pub(super) message: String,
    /// Whether a user must act, because the problem will not resolve itself.
    pub(super) needs_user: bool,
}

impl Unmet {
    /// A problem that is expected to pass without a user.
    pub(super) fn for_now(message: impl Into<String>) -> Self {
        Self { message: message.into(), needs_user: false }
    }

    /// A problem that lasts until a user acts.
    pub(super) fn stalled(message: impl Into<String>) -> Self {
        Self { message: message.into(), needs_user: true }
    }
}

/// A CopyRule, or a drain that is treated as a rule.
pub(super) struct Request {
    /// The name of the CopyRule; empty for a drain.
    pub(super) name: String,
    pub(super) observed: String,
    pub(super) spec: CopyRuleSpec,
    /// Whether an administrator wrote the rule or, for a drain, the dataset.
    trusted: Option<bool>,
    pub(super) created: Option<Timestamp>,
}

impl Request {
    pub(super) fn of(rule: &CopyRule) -> Self {
        Self {
            name: rule.metadata.name.clone(),
            observed: rule.observed(),
            spec: rule.spec.clone(),
            trusted: rule.metadata.trusted(),
            created: rule.metadata.creation_timestamp,
        }
    }

    /// One request for each rule of the dataset. A dataset without rules gets one request that replaces its Storages
    /// that are being drained, if there are any.
    pub(super) fn all(state: &State<'_>) -> Vec<Self> {
        if state.dataset.metadata.deletion_timestamp.is_some() {
            return Vec::new();
        }
        if !state.inputs.rules.is_empty() {
            return state.inputs.rules.iter().map(|rule| Self::of(rule)).collect();
        }
        let drained: BTreeSet<&String> = state.drained().map(|copy| &copy.storage).collect();
        if drained.is_empty() {
            return Vec::new();
        }
        let spec = CopyRuleSpec { copies: u32::try_from(drained.len()).unwrap_or(u32::MAX), ..CopyRuleSpec::default() };
        let trusted = state.dataset.metadata.trusted();
        vec![Self { name: String::new(), observed: String::new(), spec, trusted, created: None }]
    }

    /// The grants that apply to the request: those of the dataset's namespace, with the trust of the rule's author.
    pub(super) fn scope<'a>(&self, inputs: &Inputs<'a>) -> Scope<'a> {
        Scope { trusted: self.trusted, ..Scope::of(inputs.grants, &inputs.dataset.metadata) }
    }

    /// Whether the request keeps its copies up to date with the sources. A rule does, while a drain only moves the
    /// existing data.
    pub(super) const fn follows(&self) -> bool {
        !self.name.is_empty()
    }
}

/// The directory that a rule names for the copy in one Storage.
pub(super) struct NamedPath<'a> {
    pub(super) rule: &'a str,
    pub(super) path: &'a str,
    pub(super) uri: String,
}

/// The dataset and its protection status, with the edits that this reconcile has made so far.
pub(super) struct State<'a> {
    pub(super) inputs: Inputs<'a>,
    /// The dataset, which always has a status here. That status's `protection` is moved out to `Self::protection`.
    pub(super) dataset: Dataset,
    pub(super) protection: Protection,
    pub(super) actions: Actions,
    /// Whether a sync from the sources that a rule started has just completed.
    pub(super) has_read_source: bool,
}

impl<'a> State<'a> {
    /// Begins a reconcile: moves the protection status out of the dataset, and resets the fields that each reconcile
    /// computes anew.
    pub(super) fn new(inputs: &Inputs<'a>, mut dataset: Dataset) -> Self {
        let protection = dataset.status.get_or_insert_default().protection.take().unwrap_or_default();
        let protection = Protection { next_time: None, drain_problem: None, drain_stalled: false, ..*protection };
        Self { inputs: *inputs, dataset, protection, actions: Actions::default(), has_read_source: false }
    }

    /// The dataset's status. `new` ensures that there is one, so the default is never used.
    pub(super) fn status(&self) -> &DatasetStatus {
        static NONE: std::sync::LazyLock<DatasetStatus> = std::sync::LazyLock::new(DatasetStatus::default);
        self.dataset.status.as_ref().unwrap_or(&NONE)
    }

    pub(super) fn status_mut(&mut self) -> &mut DatasetStatus {
        self.dataset.status.get_or_insert_default()
    }

    /// The directory that the dataset's CopyRules specify for its copy in a Storage, if any. All rules share one copy
    /// there, so the oldest rule that specifies a path decides.
    pub(super) fn named_path(&self, storage: &str) -> Option<NamedPath<'a>> {
        let naming = self.inputs.rules.iter().copied().filter(|rule| rule.spec.storages.paths.contains_key(storage));
        let rule = naming.min_by_key(|rule| rule.metadata.creation_timestamp.unwrap_or(Timestamp::MAX))?;
        let path = rule.spec.storages.paths.get(storage)?.trim_matches('/');
        let uri = Uri::parse(&self.inputs.storages.get(storage)?.spec.uri).ok()?.join(path).ok()?;
        Some(NamedPath { rule: &rule.metadata.name, path, uri: uri.to_string() })
    }

    /// All mirrors of the dataset in a Storage.
    pub(super) fn mirrors(&self, storage: &str) -> impl Iterator<Item = &DatasetCopy> {
        let homes = self.status().homes.iter();
        homes.filter(move |copy| copy.mirror && copy.storage == storage && copy.state != CopyState::Removing)
    }

    /// The mirror that the rules maintain in a Storage: the one at the path that they name. If they name no path, a
    /// mirror that a rule created is preferred, and then the one that came under a rule's protection most recently.
    pub(super) fn mirror(&self, storage: &str) -> Option<&DatasetCopy> {
        if let Some(named) = self.named_path(storage) {
            return self.mirrors(storage).find(|copy| copy.uri == named.uri);
        }
        let mirrors = self.mirrors(storage).filter(|copy| !copy.keeping.restored);
        mirrors.min_by_key(|copy| (copy.rule.is_empty(), std::cmp::Reverse(copy.keeping.protected_time)))
    }

    /// The directory of a copy in its Storage.
    pub(super) fn path_of(&self, copy: &DatasetCopy) -> Option<String> {
        let base = Uri::parse(&self.inputs.storages.get(&copy.storage)?.spec.uri).ok()?;
        let uri = Uri::parse(&copy.uri).ok()?;
        Some(uri.path().strip_prefix(base.path())?.trim_matches('/').to_owned())
    }

    /// The directory of the rules' copy in a Storage. `None` for a new copy at the default path.
    pub(super) fn path(&self, storage: &str) -> Option<String> {
        self.named_path(storage).map(|named| named.path.to_owned()).or_else(|| self.path_of(self.mirror(storage)?))
    }

    /// The command-line options that select the rules' copy in a Storage. `--path` is left out if that copy is the only
    /// mirror there.
    pub(super) fn target_options(&self, storage: &str) -> String {
        let is_the_only_one = self.mirror(storage).is_some() && self.mirrors(storage).count() == 1;
        let path = if is_the_only_one { None } else { self.path(storage) };
        self.options_for(storage, path)
    }

    /// The options with which a user's command names the dataset's namespace, a Storage and a directory in it.
    pub(super) fn options_for(&self, storage: &str, path: Option<String>) -> String {
        let namespace = &self.dataset.metadata.namespace;
        let namespace = if namespace == "default" { String::new() } else { format!("-n {namespace} ") };
        let path = path.map(|path| format!(" --path {}", shell_word(&path))).unwrap_or_default();
        format!("{namespace}--to {storage}{path}")
    }

    /// The dataset's copies in Storages that are being drained, except a copy that is the dataset's source.
    pub(super) fn drained(&self) -> impl Iterator<Item = &DatasetCopy> {
        let homes = self.status().homes.iter().filter(|copy| copy.state != CopyState::Removing);
        homes.filter(|copy| self.is_draining(copy) && !self.dataset.has_source_in(copy))
    }

    pub(super) fn is_draining(&self, copy: &DatasetCopy) -> bool {
        self.inputs.storages.get(&copy.storage).is_some_and(|storage| storage.spec.draining)
    }

    /// Whether a copy is in a Storage that the dataset's namespace is not allowed to use.
    pub(super) fn is_outside(&self, copy: &DatasetCopy) -> bool {
        let scope = Scope::of(self.inputs.grants, &self.dataset.metadata);
        self.inputs.storages.get(&copy.storage).is_some_and(|storage| scope.copy_refusal(storage, false).is_some())
    }

    /// The space that a copy needs for restore points and tagged versions, as far as the existing copies show.
    pub(super) fn kept_bytes(&self) -> u64 {
        self.status().homes.iter().map(|copy| copy.kept_bytes).max().unwrap_or_default()
    }

    /// Whether a Storage is unreachable or does not exist.
    pub(super) fn is_away(&self, storage: &str) -> bool {
        self.inputs.storages.get(storage).is_none_or(|storage| storage.outage().is_some())
    }

    /// Whether copies may be synced from the sources: the dataset has some, no problem with them is known, and it is
    /// not rolled back.
    pub(super) fn can_read_sources(&self) -> bool {
        let status = self.status();
        !self.dataset.sources().is_empty() && status.source_problem().is_none() && status.rollback.is_none()
    }

    /// Whether some copy can supply all of a version now.
    pub(super) fn is_readable(&self, version: &Version) -> bool {
        self.status().homes.iter().any(|copy| copy.supplies(version))
    }

    /// The dataset's unfinished DataMigrates, except dry runs.
    pub(super) fn active_operations(&self) -> impl Iterator<Item = &'a DataMigrate> {
        let all = self.inputs.operations.iter().copied();
        all.filter(|operation| !operation.phase().is_final() && !operation.spec.common.dry_run)
    }

    /// Whether a user's follower (a sync that keeps running) writes to the copy that the rules maintain in a Storage.
    pub(super) fn is_followed(&self, storage: &str) -> bool {
        let followers = self.active_operations().filter(|operation| operation.spec.follow.is_some());
        let mut targets =
            followers.flat_map(|follower| follower.spec.to.storage.iter().chain(&follower.spec.to.storages));
        // Whether a follower's target path is another directory than the rules' copy. An empty path means the default
        // one.
        let is_elsewhere = |path: &str| match path {
            "" => self.named_path(storage).is_some() && self.mirror(storage).is_none(),
            path => self.path(storage).is_some_and(|own| own != path.trim_matches('/')),
        };
        targets.any(|target| target.name == storage && !is_elsewhere(&target.path))
    }

    /// Whether a user's follower (a sync that keeps running) writes to any mirror of the dataset in a Storage.
    pub(super) fn has_follower(&self, storage: &str) -> bool {
        self.active_operations()
            .any(|operation| operation.spec.follow.is_some() && operation.targets().any(|target| target == storage))
    }

    /// The record of the operations that rules have started on the dataset's copy in a Storage.
    pub(super) fn task(&self, storage: &str) -> Option<&CopyTask> {
        self.protection.tasks.iter().find(|task| task.storage == storage)
    }

    /// Whether `deadline` has passed. If it has not, this schedules another reconcile of the dataset for that time.
    pub(super) fn has_passed(&mut self, deadline: Timestamp) -> bool {
        let has_passed = deadline <= self.inputs.now;
        if !has_passed {
            self.protection.next_time = Some(self.protection.next_time.map_or(deadline, |time| time.min(deadline)));
        }
        has_passed
    }
}
