//! ③ Keeps migrations and restores within the `storageBytes` of their namespace.

use std::collections::BTreeMap;

use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::parts::operation::OperationStatus;
use fluvial_model::datasets::quota::copies::{self, Request, Usage};
use fluvial_model::protocol::desired::{MigrateWork, Pass, RestoreWork, Work};
use fluvial_model::protocol::report::{Report, RestoreReport};

use crate::informer::InformerCache;

/// The copy that a migration or a restore performs; `None` for any other work.
fn copy_of(work: &Work) -> Option<&MigrateWork> {
    match work.underlying() {
        Work::Migrate(copy) | Work::Restore(RestoreWork { copy, .. }) => Some(copy),
        _ => None,
    }
}

/// Returns the bytes that a copy has reserved under its namespace's quota. `None` for other work, a dry run, or a copy
/// without a limit.
fn reserved(work: &Work) -> Option<u64> {
    let copy = copy_of(work).filter(|copy| !copy.is_dry_run())?;
    copy.allowance.as_ref().map(|allowance| allowance.reserved)
}

/// Records the bytes that an operation's plan reserves, before the plan is committed.
pub(super) fn note(informer: &mut InformerCache, uid: &str, work: &[(String, Work)]) {
    match work.iter().find_map(|(_, work)| reserved(work)) {
        Some(bytes) => informer.quotas.planned.insert(uid.to_owned(), bytes),
        None => informer.quotas.planned.remove(uid),
    };
}

/// The bytes that the other operations in the namespace of `own` may still add to Storages. An assignment is removed in
/// the transaction that records its copy, so its bytes always count as either reserved or stored.
fn reserved_by_others(informer: &InformerCache, own: &MigrateWork) -> u64 {
    let planned = informer.quotas.planned.iter().map(|(uid, bytes)| (uid.as_str(), *bytes));
    let assigned = informer
        .assignments
        .values()
        .filter_map(|at| Some((copy_of(&at.value)?.operation.as_str(), reserved(&at.value)?)));
    // An operation may appear both as planned and as assigned. Count it once, with its larger reservation.
    let mut by_operation = BTreeMap::new();
    for (uid, bytes) in planned.chain(assigned).filter(|(uid, _)| *uid != own.operation) {
        if informer.operations.key_of(uid).is_some_and(|(_, (namespace, _))| *namespace == own.dataset.namespace) {
            let largest = by_operation.entry(uid).or_insert(0);
            *largest = bytes.max(*largest);
        }
    }
    by_operation.into_values().fold(0, u64::saturating_add)
}

/// Sets `work.allowance`: how many bytes the namespace's quota lets a copy into `storage` have. It is set when the copy
/// begins, and again when its agent has listed more bytes than were allowed.
pub(super) fn update(
    informer: &InformerCache,
    work: &mut MigrateWork,
    storage: &str,
    dataset_status: Option<&DatasetStatus>,
    status: &mut OperationStatus,
) {
    let limit = informer.quotas.limit(&work.dataset.namespace, |spec| spec.storage_bytes);
    // A sync's dry run is limited too. Otherwise a sync that follows its source would be charged for every pass that
    // the quota then refuses.
    let is_limited = work.mirror().is_some() || matches!(work.pass, Pass::Copy(_) | Pass::Restore);
    if (limit.is_none() && work.allowance.is_none()) || !is_limited || work.cancel {
        return;
    }

    // Find out how many bytes the agent has listed, if it already runs this pass of the copy.
    let is_same_pass = |other: &Work| copy_of(other).is_some_and(|copy| copy.pass_number == work.pass_number);
    let running_pass = informer.work_of(&work.operation).find(|assigned| is_same_pass(assigned.work));
    let listed_bytes = match running_pass.as_ref().and_then(|assigned| assigned.report) {
        Some(Report::Migrate(copy) | Report::Restore(RestoreReport { copy, .. })) if copy.pass == work.pass_number => {
            Some(copy.progress.bytes_total)
        }
        _ => None,
    };
    let is_due = match &work.allowance {
        Some(allowance) => allowance.refusal.is_none() && listed_bytes > Some(allowance.bytes),
        None => running_pass.is_none(),
    };
    if !is_due {
        return;
    }

    // Request the growth from the existing copy's size to the listed size, or to the dataset's size if nothing is
    // listed yet.
    let uri = work.target.uri.to_string();
    let mut copies = dataset_status.into_iter().flat_map(|dataset_status| &dataset_status.homes);
    let dataset_copy = copies.find(|dataset_copy| dataset_copy.uri == uri && dataset_copy.storage == storage);
    let request = Request {
        before: dataset_copy.map_or(0, |dataset_copy| dataset_copy.bytes),
        after: listed_bytes.or(dataset_status.map(|dataset_status| dataset_status.total_bytes)).unwrap_or(0),
        is_listed: listed_bytes.is_some(),
        keeps_versions: work.keep().is_some(),
    };
    let stored_bytes = informer.datasets.stored_by(&work.dataset.namespace);
    let reserved_bytes = reserved_by_others(informer, work);
    work.allowance = limit.map(|limit| {
        Box::new(copies::allow(&Usage { limit, stored: stored_bytes, reserved: reserved_bytes }, request))
    });
    // The files that a sync keeps so that it can be undone get only the space that the copy itself leaves.
    if let Pass::Mirror(mirror) = &mut work.pass
        && let Some((undo, limit)) = mirror.undo.as_mut().zip(limit)
    {
        let room =
            (limit.bytes.saturating_add(request.before)).saturating_sub(stored_bytes + reserved_bytes + request.after);
        undo.room = Some(undo.room.map_or(room, |other| other.min(room)));
    }
    let must_wait = work
        .allowance
        .as_ref()
        .is_some_and(|allowance| allowance.refusal.is_none() && listed_bytes > Some(allowance.bytes));
    if must_wait {
        "waiting for other copies, which have reserved the rest of the quota's storageBytes"
            .clone_into(&mut status.message);
    }
}
