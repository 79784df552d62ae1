//! ③⑧ Has an agent write a copy's description to its Storage whenever a pass, a tag or an edit has changed the
//! description.
//!
//! Invariants: a write does not raise the claim's counter, and blocks no other work; an assigned write is not changed
//! until it ends, so frequent changes cannot keep a long write from finishing; after a write whose outcome is unknown,
//! a new series of entries begins.

// Add a condition:
//
// Follow `CopiesDescribed` in this file, and add a row to `docs/reference/conditions.md`.
//
// - Name it for the good state, and keep it only while it is false. A healthy dataset then stores nothing, and
//   `fluvial describe` shows the problem without further code.
// - Set or remove it in every reconciliation. Never rename it, because nothing would remove the old one.
// - Keep its message stable and bounded, because each change is a write to the store. Leave out the current time, and
//   list a few problems in a fixed order.
// - If it changes at a certain time, add that time to `due` in `hub/planner/src/informer/datasets.rs`.
// - Helm and Flux see it only through `model/kinds/src/status/readiness/rules.rs`. A member cluster computes its own
//   conditions, in `member-agent/operator/src/dataset.rs`.

use std::collections::BTreeMap;

use fluvial_base::manifest::hash::short_hash;
use fluvial_kinds::answers::locations::is_registered;
use fluvial_kinds::kinds::data::dataset::{
    CopyState, Dataset, DatasetCopy, DatasetStatus, DescriptionEntry, DescriptionFailure, DescriptionStatus,
    DescriptionWrite,
};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::uri::Uri;
use jiff::{SignedDuration, Timestamp};

use super::areas::AREAS_MAINTAINED;
use super::ownership;
use crate::copies::claims::{self, Hold};
use crate::copies::description::Description;
use crate::copies::kept;
use crate::datasets::dataset_controller::context::{Inputs, Plan, WorkById, show_problems};
use crate::protocol::desired::{ClaimWork, DescribeWork, Work};
use crate::protocol::preconditions::Preconditions;
use crate::protocol::report::Report;
use crate::routing::route;

/// The name of this module's condition, which appears in the dataset's status only while it is false.
const CONDITION: &str = "CopiesDescribed";
/// A description is stored as a series of entries, one for each write. This limits the length of a series, because an
/// adoption has to read all of its entries. The first entry of each series has the whole manifest.
const SERIES_LENGTH: u32 = 64;
const WRITE_TIMEOUT: SignedDuration = SignedDuration::from_hours(6);
/// The pause after a failed write of a description. It doubles with each further failure.
const FIRST_RETRY: SignedDuration = SignedDuration::from_secs(15);
const MAX_RETRY: SignedDuration = SignedDuration::from_hours(6);

/// The description status of each copy that has one.
fn all(status: &DatasetStatus) -> impl Iterator<Item = &DescriptionStatus> {
    status.homes.iter().filter_map(|copy| copy.claim.description.as_deref())
}

/// The cluster and assignment id of each description that is being written. These assignments must be kept, although
/// later plans do not list them.
pub fn being_written(status: &DatasetStatus) -> impl Iterator<Item = (&str, String)> {
    all(status)
        .filter_map(|description| description.writing.as_ref())
        .map(|write| (write.cluster.as_str(), write.assignment.clone()))
}

/// When the dataset must next be reconciled because a write times out or is to be retried.
pub fn due(status: &DatasetStatus) -> Option<Timestamp> {
    all(status).filter_map(DescriptionStatus::due).min()
}

/// Keeps each copy's description in its Storage up to date: records the result of the running write, assigns the next
/// write if needed, and reports failed writes in a condition.
pub(crate) fn plan(inputs: &Inputs<'_>, next: &mut Plan) {
    let mut problems = Vec::new();
    for index in 0..next.status.homes.len() {
        let copy = &next.status.homes[index];
        let mut state = copy.claim.description.as_deref().cloned().unwrap_or_default();
        let storage = inputs.storages.get(&copy.storage).filter(|storage| may_describe(copy, storage));
        if let Some(storage) = storage {
            record_write_result(inputs, copy, storage, &mut state);
            next.assignments.extend(begin_write(inputs, &next.status, copy, storage, &mut state));
        } else {
            state.written = None;
            state.writing = None;
            state.failure = None;
        }
        if let Some(failure) = &state.failure {
            problems.push(format!("{} cannot be adopted as it is now: {}", copy.uri, failure.message));
        }
        next.status.homes[index].claim.description = (state != DescriptionStatus::default()).then(|| Box::new(state));
    }
    show_problems(inputs, &mut next.status, CONDITION, "NotWritten", &problems);
}

/// Whether a description may be written for a copy. The copy must hold a version, must not be leaving, and its
/// ownership must be settled.
///
/// A mirror that takes up its whole Storage would have the description among its own files, so it gets one only while
/// it has kept files there anyway.
fn may_describe(copy: &DatasetCopy, storage: &Storage) -> bool {
    !copy.root.is_empty()
        && copy.state != CopyState::Removing
        && Hold::of(copy).is_none()
        && !copy.claim.taken_over
        && (!kept::fills_storage(&copy.uri, storage) || copy.kept_bytes > 0)
}

/// The fingerprint of the description that a copy should have.
pub(crate) fn wanted_hash(dataset: &Dataset, status: &DatasetStatus, copy: &DatasetCopy, storage: &Storage) -> String {
    let path = claims::path(copy, storage).unwrap_or_default();
    Description::of(dataset, status, copy, &path, Timestamp::UNIX_EPOCH).fingerprint(copy.claim.changed_at)
}

/// Whether a copy's stored description is out of date, and nothing is known to keep an agent from writing it.
pub(crate) fn is_pending(
    dataset: &Dataset,
    status: &DatasetStatus,
    copy: &DatasetCopy,
    storage: &Storage,
    clusters: &BTreeMap<String, Cluster>,
) -> bool {
    let state = copy.claim.description.as_deref().cloned().unwrap_or_default();
    let is_maintenance_blocked =
        copy.keeping.maintenance.is_some() && status.conditions.iter().any(|other| other.kind == AREAS_MAINTAINED);
    may_describe(copy, storage)
        && copy.outage.is_none()
        && state.failure.is_none()
        && !is_maintenance_blocked
        && clusters.get(&copy.cluster).is_some_and(route::is_available)
        && state.written.is_none_or(|entry| entry.hash != wanted_hash(dataset, status, copy, storage))
}

/// A hash of what must stay the same within one series of description entries: the fleet, the dataset, the copy's last
/// verification and whether it may be public.
///
/// A verification thus begins a new series, which replaces a description that was lost or damaged in the Storage.
fn basis(inputs: &Inputs<'_>, copy: &DatasetCopy) -> String {
    let fleet = &inputs.registry.fleet;
    let uid = &inputs.dataset.metadata.uid;
    let privacy = if may_be_public(inputs, copy) { " public" } else { "" };
    short_hash(&format!("{} {} {uid} {:?}{privacy}", fleet.id, fleet.epoch, copy.keeping.verified_time), 16)
}

/// Whether the copy's Storage may be readable by the public.
///
/// That is assumed if the dataset or the Storage is *registered*, which means that the hub created it for a folder or
/// URI in a command. Nobody has then chosen the Storage for private records.
fn may_be_public(inputs: &Inputs<'_>, copy: &DatasetCopy) -> bool {
    is_registered(&inputs.dataset.metadata)
        || inputs.storages.get(&copy.storage).is_some_and(|storage| is_registered(&storage.metadata))
}

/// A hash of the circumstances in which a description is written, including the Storage's spec. When it changes, a
/// failed write is retried without waiting.
fn attempt(inputs: &Inputs<'_>, copy: &DatasetCopy, storage: &Storage) -> String {
    short_hash(&format!("{} {}", basis(inputs, copy), storage.metadata.generation), 16)
}

/// Records the result of the running write of a copy's description, and ends the pause after a failure when a retry is
/// due.
///
/// Clearing `state.written` makes the next write begin a new series of entries.
fn record_write_result(inputs: &Inputs<'_>, copy: &DatasetCopy, storage: &Storage, state: &mut DescriptionStatus) {
    if let Some(failure) = &mut state.failure {
        let have_circumstances_changed = failure.attempt != attempt(inputs, copy, storage);
        failure.retry_time.take_if(|time| have_circumstances_changed || *time <= inputs.now);
    }
    let Some(write) = state.writing.take() else { return };
    let report = inputs.reports.get(&(write.cluster.clone(), write.assignment.clone())).map(|stored| &stored.report);
    // Each arm either yields the message of a failure, or returns because the write has succeeded, is still running, or
    // must start again.
    let message = match report {
        Some(Report::Claim(report)) => match &report.problem {
            Some(problem) => format!("{}: {}", problem.reason, problem.message),
            // Entries of the series are gone from the Storage, so a new one begins.
            None if report.is_behind && write.entry.number > 0 => {
                state.written = None;
                return;
            }
            None if report.is_missing => "its claim and its files are gone".to_owned(),
            None => {
                state.written = Some(write.entry);
                state.failure = None;
                return;
            }
        },
        _ if write.deadline <= inputs.now => {
            format!("cluster {} has not written it in {WRITE_TIMEOUT:#}", write.cluster)
        }
        _ if write.entry.basis == basis(inputs, copy)
            && inputs.clusters.get(&write.cluster).is_some_and(route::is_available) =>
        {
            state.writing = Some(write);
            return;
        }
        _ => {
            state.written = None;
            return;
        }
    };

    // Record the failure. The pause before the retry doubles with each one, up to `MAX_RETRY`.
    let earlier_failures = state.failure.as_ref().map_or(0, |failure| failure.count);
    let pause = (FIRST_RETRY * (1 << earlier_failures.min(16))).min(MAX_RETRY);
    let attempt = attempt(inputs, copy, storage);
    let retry_time = inputs.now.checked_add(pause).ok();
    let message = format!("its description was not written: {message}");
    state.failure =
        Some(DescriptionFailure { message, count: earlier_failures.saturating_add(1), attempt, retry_time });
    state.written = None;
}

/// Starts writing a copy's description: records the write in `state`, and returns the assignment with its cluster.
/// `None` if the stored description is up to date or cannot be written now.
fn begin_write(
    inputs: &Inputs<'_>,
    status: &DatasetStatus,
    copy: &DatasetCopy,
    storage: &Storage,
    state: &mut DescriptionStatus,
) -> Option<(String, WorkById)> {
    // Wait while a write or its retry pause is running, and while the copy is changing or unreachable.
    let is_changing = copy.keeping.pass.is_some() || copy.keeping.maintenance.is_some();
    if state.due().is_some() || is_changing || copy.outage.is_some() {
        return None;
    }

    // Build the description, and stop if the last entry already has the same contents.
    let claim = claims::wanted(inputs.dataset, status, copy, inputs.registry);
    let (base, mut token) = claims::token(copy, storage, claim, None)?;
    let mut description = Description::of(inputs.dataset, status, copy, &token.claim.path, inputs.now);
    let hash = description.fingerprint(copy.claim.changed_at);
    let basis = basis(inputs, copy);
    let last_entry = state.written.as_ref().filter(|entry| entry.basis == basis);
    if last_entry.is_some_and(|entry| entry.hash == hash) {
        return None;
    }
    let cluster = ownership::executor(inputs, copy);
    if !inputs.clusters.get(&cluster).is_some_and(route::is_available) {
        return None;
    }

    // Append to the current series of entries, or begin a new one if there is none or it is full.
    let last_entry = last_entry.filter(|entry| entry.number + 1 < SERIES_LENGTH);
    if last_entry.is_none() {
        // A series is numbered by the time, so that it sorts after the earlier series even if the copy has left the
        // catalog and was adopted again.
        state.series = (state.series + 1).max(inputs.now.as_millisecond().unsigned_abs());
    }
    description.versions.clone_from(&status.versions);
    if may_be_public(inputs, copy) {
        description.withhold_private_names();
    }
    let describe_work = DescribeWork {
        text: serde_json::to_string(&description).ok()?,
        series: state.series,
        number: last_entry.map_or(0, |entry| entry.number + 1),
        roots: description.roots(),
        written_roots: last_entry.map(|entry| entry.roots.clone()).unwrap_or_default(),
    };
    let entry = DescriptionEntry {
        hash,
        basis,
        number: describe_work.number,
        roots: describe_work.roots.clone(),
        time: inputs.now,
    };
    let request = format!("{} {} describe {} {}", inputs.dataset.metadata.uid, copy.id(), state.series, entry.number);
    // Passes and tags may raise the claim's counter during the write. Any counter is therefore accepted, and only a
    // claim with another owner stops the write.
    token.known = u64::MAX;
    let work = Work::Claim(ClaimWork {
        dataset: inputs.dataset.work_key(),
        request: short_hash(&request, 16),
        target: route::storage_endpoint(storage, Uri::parse(&copy.uri).ok()?),
        preconditions: Preconditions { claim: Some((base, token)), ..Preconditions::default() },
        checks_removal: false,
        describe: Some(Box::new(describe_work)),
    });
    let deadline = inputs.now.checked_add(WRITE_TIMEOUT).ok()?;
    state.writing = Some(DescriptionWrite { entry, cluster: cluster.clone(), assignment: work.id(), deadline });
    Some((cluster, WorkById(work)))
}
