//! ③ The states of a copy. Every change of `DatasetCopy.state` is one of the transitions here.
//!
//! | From | Transition | To |
//! |---|---|---|
//! | | `DatasetCopy::new` | Incomplete |
//! | any but Removing | [`completed`] | Ready |
//! | Ready, Incomplete | [`left_unfinished`], [`may_have_changed`] | Incomplete |
//! | any but Removing | [`found_intact`] | Ready |
//! | any but Removing | [`distrusted`], [`refilling`] | Damaged |
//! | any | [`retired`] | Removing |
//!
//! Invariants: a copy becomes Ready, or stops being Damaged and is read again, only through a verified pass or a check
//! that read every file; a copy never leaves the state Removing.

use fluvial_kinds::kinds::data::dataset::{CopyState, DatasetCopy};
use jiff::Timestamp;

use crate::protocol::report::Version;

fn set_version(copy: &mut DatasetCopy, version: &Version) {
    copy.root.clone_from(&version.root);
    copy.bytes = version.totals.bytes;
    copy.files = version.totals.files;
}

/// Records that a pass has copied and verified all files of a version.
pub(crate) fn completed(copy: &mut DatasetCopy, version: &Version, now: Timestamp) {
    if copy.state != CopyState::Removing {
        set_version(copy, version);
        found_intact(copy, now);
    }
}

/// Records that a pass has ended without copying some files. `version` is what the copy contains now.
pub(crate) fn left_unfinished(copy: &mut DatasetCopy, version: &Version, now: Timestamp) {
    // The state is kept if the pass changed nothing, because the previous version is then still complete. A Damaged
    // copy stays Damaged.
    if version.root != copy.root && matches!(copy.state, CopyState::Ready | CopyState::Incomplete) {
        copy.state = CopyState::Incomplete;
        copy.verified_time = now;
    }
    set_version(copy, version);
}

/// Records that the copy may have been written to, by a pass that was stopped or by users while it was the source.
pub(crate) fn may_have_changed(copy: &mut DatasetCopy) {
    if copy.state == CopyState::Ready {
        copy.state = CopyState::Incomplete;
    }
}

/// Records that a check has read all files of the copy and found them intact.
pub(crate) fn found_intact(copy: &mut DatasetCopy, now: Timestamp) {
    if copy.state != CopyState::Removing {
        copy.state = CopyState::Ready;
        copy.verified_time = now;
        // The files are there, so an earlier finding that they were missing is cleared.
        copy.outage.take_if(|outage| outage.is_missing());
    }
}

/// Records that files of the copy are missing or different, or that someone else has written to it.
pub(crate) fn distrusted(copy: &mut DatasetCopy) {
    if copy.state != CopyState::Removing {
        copy.state = CopyState::Damaged;
    }
}

/// Records that a pass begins to refill a copy whose files were found missing: the outage is cleared and the copy
/// becomes Damaged. Any other copy is left unchanged.
///
/// The list of kept versions stays. Their set-aside files are stored elsewhere and may be all that remains of a tagged
/// version, so the pass finds out what is left of each.
pub(crate) fn refilling(copy: &mut DatasetCopy) {
    if copy.outage.take_if(|outage| outage.is_missing()).is_some() {
        distrusted(copy);
    }
}

/// Marks the copy for removal by an agent. It is no longer read.
pub(crate) fn retired(copy: &mut DatasetCopy) {
    copy.state = CopyState::Removing;
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::storage::{Storage, StorageSpec};
    use fluvial_kinds::uri::Uri;

    use super::*;

    #[test]
    fn transitions_follow_the_table() {
        use CopyState::{Damaged, Incomplete, Ready, Removing};
        const NOW: Timestamp = Timestamp::UNIX_EPOCH;
        fn version(root: &str) -> Version {
            Version { root: root.into(), totals: Default::default(), digested: true }
        }
        type Row = (&'static str, fn(&mut DatasetCopy), [CopyState; 4]);
        let table: [Row; 7] = [
            ("completed", |copy| completed(copy, &version("new"), NOW), [Ready, Ready, Ready, Removing]),
            (
                "changed",
                |copy| left_unfinished(copy, &version("new"), NOW),
                [Incomplete, Incomplete, Damaged, Removing],
            ),
            ("unchanged", |copy| left_unfinished(copy, &version("old"), NOW), [Ready, Incomplete, Damaged, Removing]),
            ("may have changed", may_have_changed, [Incomplete, Incomplete, Damaged, Removing]),
            ("intact", |copy| found_intact(copy, NOW), [Ready, Ready, Ready, Removing]),
            ("distrusted", distrusted, [Damaged, Damaged, Damaged, Removing]),
            ("retired", retired, [Removing; 4]),
        ];
        let storage = Storage::new("", "st", StorageSpec::default());
        let copy = DatasetCopy::new(&storage, &Uri::parse("file:///st/d").unwrap(), "op", true, NOW);
        for (name, transition, expected) in table {
            let found = [Ready, Incomplete, Damaged, Removing].map(|state| {
                let mut copy = DatasetCopy { state, root: "old".into(), ..copy.clone() };
                transition(&mut copy);
                copy.state
            });
            assert_eq!(found, expected, "{name}");
        }
    }
}
