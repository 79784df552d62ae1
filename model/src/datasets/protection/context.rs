//! ③ The inputs, the working state and the result that all parts of a dataset's protection share.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use crate::grants::Grants;
use crate::kinds::dataset::history::Version;
use crate::kinds::dataset::{CopyTask, Protection};
use crate::kinds::{
    Cluster, CopyRule, CopyRuleSpec, DataMigrate, Dataset, DatasetStatus, Home, HomeState, Operation as _, Storage,
};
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
    /// An import of this version: the files in which it differs from the mirror are written to the mirror's area.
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
    pub(super) fn for_now(message: impl Into<String>) -> Self {
        Self { message: message.into(), needs_user: false }
    }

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
    /// Whether an administrator wrote the rule.
    trusted: Option<bool>,
}

impl Request {
    pub(super) fn of(rule: &CopyRule) -> Self {
        Self {
            name: rule.metadata.name.clone(),
            observed: rule.observed(),
            spec: rule.spec.clone(),
            trusted: rule.metadata.trusted(),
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
        let drained: BTreeSet<&String> = state.drained().map(|home| &home.storage).collect();
        if drained.is_empty() {
            return Vec::new();
        }
        let spec = CopyRuleSpec { copies: u32::try_from(drained.len()).unwrap_or(u32::MAX), ..CopyRuleSpec::default() };
        vec![Self { name: String::new(), observed: String::new(), spec, trusted: None }]
    }

    pub(super) fn scope<'a>(&self, inputs: &Inputs<'a>) -> Scope<'a> {
        Scope { trusted: self.trusted, ..Scope::of(inputs.grants, &inputs.dataset.metadata) }
    }

    /// Whether the request keeps its copies up to date with the sources. A rule does, while a drain only moves the
    /// existing data.
    pub(super) const fn follows(&self) -> bool {
        !self.name.is_empty()
    }
}

/// The dataset and its protection status, with the edits that this reconcile has made so far.
pub(super) struct State<'a> {
    pub(super) inputs: Inputs<'a>,
    /// The dataset always has a status here. Its `protection` field is moved to the field below.
    pub(super) dataset: Dataset,
    pub(super) protection: Protection,
    pub(super) actions: Actions,
    /// Whether a sync from the sources that a rule started has just completed.
    pub(super) has_read_source: bool,
}

impl<'a> State<'a> {
    pub(super) fn new(inputs: &Inputs<'a>, mut dataset: Dataset) -> Self {
        let protection = dataset.status.get_or_insert_default().protection.take().unwrap_or_default();
        let protection = Protection { next_time: None, drain_problem: None, drain_stalled: false, ..*protection };
        Self { inputs: *inputs, dataset, protection, actions: Actions::default(), has_read_source: false }
    }

    pub(super) fn status(&self) -> &DatasetStatus {
        static NONE: std::sync::LazyLock<DatasetStatus> = std::sync::LazyLock::new(DatasetStatus::default);
        self.dataset.status.as_ref().unwrap_or(&NONE)
    }

    pub(super) fn status_mut(&mut self) -> &mut DatasetStatus {
        self.dataset.status.get_or_insert_default()
    }

    /// The dataset's mirror in a Storage. If there are several, a mirror that a rule has made is preferred.
    pub(super) fn mirror(&self, storage: &str) -> Option<&Home> {
        let is_it = |home: &&Home| home.mirror && home.storage == storage && home.state != HomeState::Removing;
        self.status().homes.iter().filter(is_it).min_by_key(|home| home.rule.is_empty())
    }

    /// The dataset's copies in Storages that are being drained, except a copy that is the dataset's source.
    pub(super) fn drained(&self) -> impl Iterator<Item = &Home> {
        let homes = self.status().homes.iter().filter(|home| home.state != HomeState::Removing);
        homes.filter(|home| self.is_draining(home) && !self.dataset.has_source_in(home))
    }

    pub(super) fn is_draining(&self, home: &Home) -> bool {
        self.inputs.storages.get(&home.storage).is_some_and(|storage| storage.spec.draining)
    }

    /// Whether a copy is outside the namespace's grants.
    pub(super) fn is_outside(&self, home: &Home) -> bool {
        let scope = Scope::of(self.inputs.grants, &self.dataset.metadata);
        self.inputs.storages.get(&home.storage).is_some_and(|storage| scope.copy_refusal(storage, false).is_some())
    }

    /// The space that a copy needs for restore points and tagged versions, as far as the existing copies show.
    pub(super) fn kept_bytes(&self) -> u64 {
        self.status().homes.iter().map(|home| home.kept_bytes).max().unwrap_or_default()
    }

    pub(super) fn is_away(&self, storage: &str) -> bool {
        self.inputs.storages.get(storage).is_none_or(|storage| storage.outage().is_some())
    }

    pub(super) fn can_read_sources(&self) -> bool {
        let status = self.status();
        !self.dataset.sources().is_empty() && status.source_problem().is_none() && status.rollback.is_none()
    }

    /// Whether some copy can supply all of a version now.
    pub(super) fn is_readable(&self, version: &Version) -> bool {
        self.status().homes.iter().any(|home| home.supplies(version))
    }

    pub(super) fn active_operations(&self) -> impl Iterator<Item = &'a DataMigrate> {
        let all = self.inputs.operations.iter().copied();
        all.filter(|operation| !operation.phase().is_final() && !operation.spec.common.dry_run)
    }

    /// Whether a user's follower writes to the dataset's mirror in a Storage.
    pub(super) fn has_follower(&self, storage: &str) -> bool {
        self.active_operations().any(|it| it.spec.follow.is_some() && it.targets().any(|target| target == storage))
    }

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
