//! ③ The states of a copy. Every change of `Home.state` is one of the transitions here.
//!
//! | From | Transition | To |
//! |---|---|---|
//! | | `Home::new` | Incomplete |
//! | any but Removing | [`completed`] | Ready |
//! | Ready, Incomplete | [`left_unfinished`], [`may_have_changed`] | Incomplete |
//! | any but Removing | [`found_intact`] | Ready |
//! | any but Removing | [`distrusted`], [`refilling`] | Damaged |
//! | any | [`retired`] | Removing |
//!
//! Invariants: a copy becomes Ready, or stops being Damaged and is read again, only through a verified pass or a check
//! that read every file; a copy never leaves the state Removing.

use jiff::Timestamp;

use crate::kinds::{Home, HomeState};
use crate::protocol::report::Version;

fn set_version(home: &mut Home, version: &Version) {
    home.root.clone_from(&version.root);
    home.bytes = version.totals.bytes;
    home.files = version.totals.files;
}

/// Records that a pass has copied and verified all files of a version.
pub(crate) fn completed(home: &mut Home, version: &Version, now: Timestamp) {
    if home.state != HomeState::Removing {
        set_version(home, version);
        home.state = HomeState::Ready;
        home.verified_time = now;
        home.outage.take_if(|outage| outage.is_missing());
    }
}

/// Records that a pass has ended without copying some files. `version` is what the copy contains now.
pub(crate) fn left_unfinished(home: &mut Home, version: &Version, now: Timestamp) {
    // The state is kept if the pass changed nothing, because the previous version is then still complete. A Damaged
    // copy stays Damaged.
    if version.root != home.root && matches!(home.state, HomeState::Ready | HomeState::Incomplete) {
        home.state = HomeState::Incomplete;
        home.verified_time = now;
    }
    set_version(home, version);
}

/// Records that the copy may have been written to, by a pass that was stopped or by users while it was the source.
pub(crate) fn may_have_changed(home: &mut Home) {
    if home.state == HomeState::Ready {
        home.state = HomeState::Incomplete;
    }
}

/// Records that a check has read all files of the copy and found them intact.
pub(crate) fn found_intact(home: &mut Home, now: Timestamp) {
    if home.state != HomeState::Removing {
        home.state = HomeState::Ready;
        home.verified_time = now;
        home.outage.take_if(|outage| outage.is_missing());
    }
}

/// Records that files of the copy are missing or different, or that someone else has written to it.
pub(crate) fn distrusted(home: &mut Home) {
    if home.state != HomeState::Removing {
        home.state = HomeState::Damaged;
    }
}

/// Records that a pass begins to refill a copy whose files were found missing. The files that were set aside are stored
/// elsewhere, and may be all that remains of a tagged version, so the pass finds out what is left of each kept version.
pub(crate) fn refilling(home: &mut Home) {
    if home.outage.take_if(|outage| outage.is_missing()).is_some() {
        distrusted(home);
    }
}

/// Marks the copy for removal by an agent. It is no longer read.
pub(crate) fn retired(home: &mut Home) {
    home.state = HomeState::Removing;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::{Storage, StorageSpec};
    use crate::uri::Uri;

    #[test]
    fn transitions_follow_the_table() {
        use HomeState::{Damaged, Incomplete, Ready, Removing};
        const NOW: Timestamp = Timestamp::UNIX_EPOCH;
        fn version(root: &str) -> Version {
            Version { root: root.into(), totals: Default::default(), digested: true }
        }
        type Row = (&'static str, fn(&mut Home), [HomeState; 4]);
        let table: [Row; 7] = [
            ("completed", |home| completed(home, &version("new"), NOW), [Ready, Ready, Ready, Removing]),
            (
                "changed",
                |home| left_unfinished(home, &version("new"), NOW),
                [Incomplete, Incomplete, Damaged, Removing],
            ),
            ("unchanged", |home| left_unfinished(home, &version("old"), NOW), [Ready, Incomplete, Damaged, Removing]),
            ("may have changed", may_have_changed, [Incomplete, Incomplete, Damaged, Removing]),
            ("intact", |home| found_intact(home, NOW), [Ready, Ready, Ready, Removing]),
            ("distrusted", distrusted, [Damaged, Damaged, Damaged, Removing]),
            ("retired", retired, [Removing; 4]),
        ];
        let storage = Storage::new("", "st", StorageSpec::default());
        let home = Home::new(&storage, &Uri::parse("file:///st/d").unwrap(), "op", true, NOW);
        for (name, transition, expected) in table {
            let found = [Ready, Incomplete, Damaged, Removing].map(|state| {
                let mut home = Home { state, root: "old".into(), ..home.clone() };
                transition(&mut home);
                home.state
            });
            assert_eq!(found, expected, "{name}");
        }
    }
}
