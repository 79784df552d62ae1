//! Orders the requests of a writable mount that concern the same path.
//!
//! A request changes the write target first and the inode table afterwards, and no other request for that path may come
//! in between. A request waits only for earlier ones, so none starves and there is no deadlock. Requests for unrelated
//! paths never wait for each other, however slow the write target is.

use std::collections::BTreeMap;
use std::sync::{Condvar, Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::path::RelativePath;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lock {
    /// Keeps the paths and the directories above them from being moved or removed.
    Shared,
    /// Blocks all other requests for the paths and for everything below them.
    Exclusive,
}

struct Claim {
    paths: Vec<RelativePath>,
    lock: Lock,
}

impl Claim {
    /// Whether this lock request blocks `other`: it is exclusive, and one of `other`'s paths is at or below one of its
    /// own.
    fn excludes(&self, other: &Self) -> bool {
        let covers = |path: &RelativePath| self.paths.iter().any(|own| path.strip_prefix(own).is_some());
        self.lock == Lock::Exclusive && other.paths.iter().any(covers)
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        self.excludes(other) || other.excludes(self)
    }
}

/// The path locks that are held or waited for, in the order in which they were requested.
#[derive(Default)]
pub(super) struct PathLocks {
    claims: Mutex<BTreeMap<u64, Claim>>,
    released: Condvar,
}

pub(super) struct Guard<'a> {
    locks: &'a PathLocks,
    number: u64,
}

impl PathLocks {
    fn claims(&self) -> MutexGuard<'_, BTreeMap<u64, Claim>> {
        self.claims.locked()
    }

    /// Blocks until all earlier requests that conflict with this one have ended.
    pub(super) fn lock(&self, paths: &[RelativePath], lock: Lock) -> Guard<'_> {
        let mut claims = self.claims();
        let number = claims.last_key_value().map_or(0, |(last, _)| last + 1);
        claims.insert(number, Claim { paths: paths.to_vec(), lock });
        let must_wait = |claims: &mut BTreeMap<u64, Claim>| {
            claims.range(..number).any(|(_, earlier)| earlier.conflicts_with(&claims[&number]))
        };
        drop(self.released.wait_while(claims, must_wait));
        Guard { locks: self, number }
    }
}

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        let mut claims = self.locks.claims();
        claims.remove(&self.number);
        // Only later requests can be waiting for this lock, so wake waiters only if there is one.
        if claims.range(self.number..).next().is_some() {
            self.locks.released.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Lock::{Exclusive, Shared};
    use super::*;

    #[test]
    fn only_an_exclusive_lock_on_a_path_or_above_it_conflicts() {
        let claim = |(path, lock)| Claim { paths: vec![RelativePath::parse(path).unwrap()], lock };
        for (one, other, conflicts) in [
            (("a", Shared), ("a", Shared), false),
            (("a", Shared), ("a", Exclusive), true),
            (("a/b", Shared), ("a", Exclusive), true),
            (("a", Shared), ("a/b", Exclusive), false),
            (("a/b", Exclusive), ("a/c", Exclusive), false),
            (("a", Exclusive), ("ab", Exclusive), false),
        ] {
            assert_eq!(claim(one).conflicts_with(&claim(other)), conflicts, "{one:?} {other:?}");
            assert_eq!(claim(other).conflicts_with(&claim(one)), conflicts, "{other:?} {one:?}");
        }
    }
}
