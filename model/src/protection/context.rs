//! ③ The inputs, the working state and the result that all parts of a dataset's protection share.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use crate::grants::Grants;
use crate::kinds::dataset::history::Version;
use crate::kinds::dataset::{CopyTask, Protection};
use crate::kinds::{
    Cluster, CopyRule, CopyRuleSpec, DataMigrate, Dataset, DatasetStatus, Home, HomeState, Operation as _, Storage,
};
use crate::residency::Scope;

/// The inputs for protecting one dataset.
#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    pub dataset: &'a Dataset,
    /// The rules that select it.
    pub rules: &'a [&'a CopyRule],
    pub storages: &'a BTreeMap<String, Storage>,
    pub clusters: &'a BTreeMap<String, Cluster>,
    pub grants: &'a Grants,
    /// Its unfinished DataMigrates, and the finished ones that its tasks name.
    pub operations: &'a [&'a DataMigrate],
    /// The bytes in a Storage, with those that rules are about to put there for other datasets.
    pub used_bytes: &'a dyn Fn(&str) -> u64,
    /// How many datasets all rules select.
    pub protected: usize,
    /// Since when this hub has led and seen most Storages. No delay is counted from before.
    pub steady_since: Option<Timestamp>,
    pub now: Timestamp,
}

/// What goes first when a Storage has no slot for all.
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
    /// Without a uid.
    pub operation: DataMigrate,
}

/// What the planner is to do.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Actions {
    /// For each that it creates it calls [`super::started`].
    pub start: Vec<Start>,
    /// The names of DataMigrates.
    pub cancel: Vec<String>,
    /// The bytes that the chosen Storages are yet to get.
    pub promised: Vec<(String, u64)>,
}

/// The operation that a copy needs next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// A sync of whatever the sources have now.
    Source,
    /// A sync that makes this version the mirror's own files.
    Version(u64),
    /// The files in which this version differs, in the mirror's area.
    Import(u64),
    Verification,
}

/// Why a rule is not met, or a copy cannot leave yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Unmet {
    pub(super) message: String,
    /// It will not change by itself.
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

/// A CopyRule, or the drain that stands in for one.
pub(super) struct Request {
    /// Empty for a drain.
    pub(super) name: String,
    pub(super) observed: String,
    pub(super) spec: CopyRuleSpec,
    /// Whether it is an administrator's.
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

    /// The dataset's rules. Without any, each of its Storages that is being drained is replaced by another.
    pub(super) fn all(state: &State<'_>) -> Vec<Self> {
        if state.dataset.metadata.deletion_timestamp.is_some() {
            return Vec::new();
        }
        if !state.inputs.rules.is_empty() {
            return state.inputs.rules.iter().map(|rule| Self::of(rule)).collect();
        }
        let drained: BTreeSet<&String> = state.drained().map(|home| &home.storage).collect();
        let spec = CopyRuleSpec { copies: u32::try_from(drained.len()).unwrap_or(u32::MAX), ..CopyRuleSpec::default() };
        Vec::from_iter((!drained.is_empty()).then(|| Self {
            name: String::new(),
            observed: String::new(),
            spec,
            trusted: None,
        }))
    }

    pub(super) fn scope<'a>(&self, inputs: &Inputs<'a>) -> Scope<'a> {
        Scope { trusted: self.trusted, ..Scope::of(inputs.grants, &inputs.dataset.metadata) }
    }

    /// Whether it keeps its copies current. A drain only moves what is there.
    pub(super) const fn follows(&self) -> bool {
        !self.name.is_empty()
    }
}

/// The dataset and its protection, with the edits so far.
pub(super) struct State<'a> {
    pub(super) inputs: Inputs<'a>,
    /// It has a status, without `protection`.
    pub(super) dataset: Dataset,
    pub(super) protection: Protection,
    pub(super) actions: Actions,
    /// One of its own syncs from the sources has just ended.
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

    /// The dataset's mirror in a Storage; of several, the one that a rule has made.
    pub(super) fn mirror(&self, storage: &str) -> Option<&Home> {
        let is_it = |home: &&Home| home.mirror && home.storage == storage && home.state != HomeState::Removing;
        self.status().homes.iter().filter(is_it).min_by_key(|home| home.rule.is_empty())
    }

    /// Its copies in Storages that are being drained, except for one that is its source.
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
        all.filter(|operation| !operation.phase().is_final() && !operation.spec.dry_run)
    }

    /// Whether a user's follower writes to the dataset's mirror in a Storage.
    pub(super) fn has_follower(&self, storage: &str) -> bool {
        self.active_operations().any(|it| it.spec.follow.is_some() && it.targets().any(|target| target == storage))
    }

    pub(super) fn task(&self, storage: &str) -> Option<&CopyTask> {
        self.protection.tasks.iter().find(|task| task.storage == storage)
    }

    /// Whether `deadline` has passed. If not, the dataset is reconciled again then.
    pub(super) fn has_passed(&mut self, deadline: Timestamp) -> bool {
        let has_passed = deadline <= self.inputs.now;
        if !has_passed {
            self.protection.next_time = Some(self.protection.next_time.map_or(deadline, |time| time.min(deadline)));
        }
        has_passed
    }
}
