//! Checks that a watcher received every event, once and in order.

use super::Operation;

/// An event that a watcher received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Notification {
    pub revision: u64,
    pub value: u64,
}

/// Compares one register's events, from revision `from` to the last one received, with the acknowledged writes.
///
/// # Errors
/// Names the event that was duplicated, reordered, missing or wrong.
pub fn check(operations: &[Operation], from: u64, notifications: &[Notification]) -> Result<(), String> {
    for pair in notifications.windows(2) {
        if pair[1].revision <= pair[0].revision {
            return Err(format!("{:?} was delivered after {:?}", pair[1], pair[0]));
        }
    }
    if let Some(early) = notifications.first().filter(|first| first.revision <= from) {
        return Err(format!("{early:?} was delivered to a watch that started at revision {from}"));
    }
    let last = notifications.last().map_or(from, |notifications| notifications.revision);
    for operation in operations {
        let (Some(value), Some(revision)) = (operation.wrote(), operation.revision) else { continue };
        if revision <= from || revision > last {
            continue;
        }
        match notifications.binary_search_by_key(&revision, |notifications| notifications.revision) {
            Err(_) => return Err(format!("not delivered: {operation}")),
            Ok(at) if notifications[at].value != value => {
                return Err(format!("told {:?} of {operation}", notifications[at]));
            }
            Ok(_) => {}
        }
    }
    Ok(())
}
