//! End-of-run consistency checks on what clients and watchers observed.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::watches::Notification;
use crate::history::{Kind, linear, revisions, watches};
use crate::shared::Records;

/// Runs all checks.
///
/// # Errors
/// With the first violation.
pub fn judge(records: &Records) -> Result<(), String> {
    if let Some(violation) = &records.violation {
        return Err(violation.clone());
    }
    refused(records)?;
    watched(records)?;
    for (register, operations) in &records.operations {
        revisions::check(operations).map_err(|fault| format!("{register}: {fault}"))?;
        linear::check(operations, 0).map_err(|impossible| {
            format!(
                "{register} is not linearizable: after {} operations, {}",
                impossible.valid_prefix, impossible.stuck
            )
        })?;
    }
    Ok(())
}

/// Checks that no write that was reported as failed was ever observed.
fn refused(records: &Records) -> Result<(), String> {
    let notifications = records.watched.iter().flat_map(|watched| &watched.notifications);
    if let Some(notifications) = notifications.clone().find(|(_, _, value)| records.refused.contains(value)) {
        return Err(format!("a write reported as failed was delivered to a watcher: {notifications:?}"));
    }
    let read = records
        .operations
        .values()
        .flatten()
        .find(|operation| matches!(operation.kind, Kind::Read { value } if records.refused.contains(&value)));
    read.map_or(Ok(()), |read| Err(format!("a write reported as failed was read: {read}")))
}

/// Checks that all watchers received the same events, in order, once and without gaps.
fn watched(records: &Records) -> Result<(), String> {
    let all: BTreeSet<&(u64, String, u64)> =
        records.watched.iter().flat_map(|watched| &watched.notifications).collect();
    let mut revisions: BTreeMap<(&str, u64), u64> = BTreeMap::new();
    for (revision, key, value) in all.iter().copied() {
        if let Some(other) = revisions.insert((key, *value), *revision).filter(|other| other != revision) {
            return Err(format!(
                "{key} was set to {value} once, but has that value at revisions {other} and {revision}"
            ));
        }
    }
    for watched in &records.watched {
        if let Some(pair) =
            watched.notifications.windows(2).find(|pair| (pair[1].0, &pair[1].1) <= (pair[0].0, &pair[0].1))
        {
            return Err(format!("{:?} was delivered after {:?}", pair[1], pair[0]));
        }
        let notifications: BTreeSet<_> = watched.notifications.iter().collect();
        let within =
            all.iter().filter(|notifications| watched.from < notifications.0 && notifications.0 <= watched.upto);
        if let Some(missing) = within.copied().find(|one| !notifications.contains(one)) {
            return Err(format!(
                "{missing:?} was delivered to other watchers, but not to the watch from {} to {}",
                watched.from, watched.upto
            ));
        }
        let mut registers: BTreeMap<&str, Vec<Notification>> = BTreeMap::new();
        for (revision, key, value) in &watched.notifications {
            let register = if key == "r/pair-a" { "r/pair" } else { key };
            registers.entry(register).or_default().push(Notification { revision: *revision, value: *value });
        }
        for (register, operations) in &records.operations {
            let notifications = registers.get(register.as_str()).map_or(&[][..], Vec::as_slice);
            watches::check(operations, watched.from, notifications).map_err(|fault| format!("{register}: {fault}"))?;
            let acknowledged = operations.iter().filter(|one| {
                let wrote = matches!(one.kind, Kind::Write { .. } | Kind::Swap { done: Some(true), .. });
                wrote && one.revision.is_some_and(|at| watched.from < at && at <= watched.upto)
            });
            let notifications: BTreeSet<u64> =
                notifications.iter().map(|notifications| notifications.revision).collect();
            if let Some(missing) =
                acknowledged.clone().find(|one| one.revision.is_some_and(|at| !notifications.contains(&at)))
            {
                return Err(format!(
                    "{register}: not delivered to the watch from {} to {}: {missing}",
                    watched.from, watched.upto
                ));
            }
        }
    }
    Ok(())
}
