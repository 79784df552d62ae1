//! Session invariants of one cluster, checked against its agent's ledger periodically and after every power failure:
//!
//! - generations never decrease, and a removed and cleaned-up assignment does not return;
//! - every assignment acknowledged to a hub is on the agent's disk;
//! - nothing is unassigned without a request, however stale a hub is;
//! - the agent has every change up to its cursor;
//! - the agent has no assignment of another cluster.
//!
//! [`crate::stored`] checks confirmed reports, and [`crate::agreement`] checks convergence at the end of a run.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_member_agent::state::ledger::Assignment;
use fluvial_model::protocol::desired::Work;

/// A revision's effect on an assignment: a version was written or removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Assigned(u64),
    Removed(u64),
}

/// The expected state of one cluster.
#[derive(Debug, Default)]
pub struct Promises {
    pub cluster: String,
    /// Revisions that wrote an assignment, or a Secret that assignments name.
    pub written: BTreeSet<u64>,
    /// The newest version of each assignment whose removal was requested.
    pub removing: BTreeMap<String, u64>,
    /// Known changes to each assignment, by revision.
    pub changes: BTreeMap<String, BTreeMap<u64, Change>>,
    /// Generations acknowledged to a hub. Acknowledged removals are included but ignored.
    pub acknowledged: BTreeMap<String, BTreeSet<u64>>,
    /// The newest generation of each assignment that the agent was told to delete.
    pub forgotten: BTreeMap<String, u64>,
    /// The latest report on each assignment that was confirmed as stored: see [`crate::stored`].
    pub stored: BTreeMap<String, (u64, u64)>,
    /// The generation of each assignment that the agent held at the last check.
    held: BTreeMap<String, u64>,
}

/// Returns the version number that the simulated clients put in this work. It increases with each update.
pub fn version(work: &Work) -> u64 {
    match work {
        Work::Cache(cache) => cache.root.parse().unwrap_or(0),
        _ => 0,
    }
}

impl Promises {
    pub fn new(cluster: &str) -> Self {
        Self { cluster: cluster.to_owned(), ..Self::default() }
    }

    /// Checks the ledger's assignments and cursor.
    ///
    /// # Errors
    /// With the violated invariant.
    pub fn check_invariants(&mut self, ledger: &[Assignment], cursor: u64) -> Result<(), String> {
        let cluster = &self.cluster;
        let upto = |known: &BTreeMap<String, u64>, id: &str| known.get(id).copied().unwrap_or(0);
        for Assignment { id, generation, work, unassigned, .. } in ledger {
            let before = upto(&self.held, id);
            let forgotten = upto(&self.forgotten, id);
            if work.dataset().namespace != *cluster {
                return Err(format!("the agent of {cluster} holds {id}, which belongs to another cluster"));
            }
            if *generation < before {
                return Err(format!("{cluster}: {id} went back from generation {before} to {generation}"));
            }
            if !unassigned && *generation <= forgotten {
                return Err(format!(
                    "{cluster}: {id} was resurrected at generation {generation} after its removal at {forgotten}"
                ));
            }
            if *unassigned && version(work) > upto(&self.removing, id) {
                return Err(format!("{cluster}: {id} at generation {generation} was unassigned without a request"));
            }
        }
        self.held = ledger.iter().map(|held| (held.id.clone(), held.generation)).collect();
        for (id, generations) in &mut self.acknowledged {
            let Some(newest) = generations.iter().rev().find(|one| self.written.contains(one)).copied() else {
                continue;
            };
            if upto(&self.held, id).max(upto(&self.forgotten, id)) < newest {
                return Err(format!(
                    "{cluster}: {id} was acknowledged at generation {newest} and is not in the ledger"
                ));
            }
            *generations = generations.split_off(&newest);
        }
        self.check_complete(ledger, cursor)
    }

    /// Checks that the agent has received each assignment's last change up to `cursor`.
    fn check_complete(&mut self, ledger: &[Assignment], cursor: u64) -> Result<(), String> {
        for (id, changes) in &mut self.changes {
            let Some((revision, change)) = changes.range(..=cursor).next_back().map(|(at, change)| (*at, *change))
            else {
                continue;
            };
            let held = ledger.iter().find(|held| held.id == *id);
            let missed = match change {
                Change::Assigned(version) => {
                    let gone = self.forgotten.get(id).copied().unwrap_or(0);
                    // A removal with an unknown outcome may have succeeded meanwhile.
                    held.map_or(0, |held| held.generation).max(gone) < revision
                        && self.removing.get(id).is_none_or(|removing| *removing < version)
                }
                Change::Removed(last) => held.is_some_and(|held| !held.unassigned && version(&held.work) <= last),
            };
            if missed {
                return Err(format!(
                    "{}: the agent's cursor is {cursor}, but it missed a change to {id} at {revision}: {change:?}",
                    self.cluster
                ));
            }
            *changes = changes.split_off(&revision);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use fluvial_member_agent::state::ledger::Secrets;

    use super::*;
    use crate::assignments::work;

    fn held(cluster: &str, generation: u64, unassigned: bool) -> Assignment {
        let work = work(cluster, 1, generation);
        Assignment { id: work.id(), generation, work, secrets: Secrets::default(), unassigned }
    }

    fn broken(change: impl FnOnce(&mut Promises, &str), then: &[Assignment]) -> String {
        let mut promises = Promises::new("a");
        let first = held("a", 5, false);
        promises.check_invariants(std::slice::from_ref(&first), 5).unwrap();
        change(&mut promises, &first.id);
        promises.check_invariants(then, 10).expect_err("a violation should be detected")
    }

    #[test]
    fn every_violation_is_detected() {
        assert!(broken(|_, _| {}, &[held("b", 6, false)]).contains("belongs to another cluster"));
        assert!(broken(|_, _| {}, &[held("a", 4, false)]).contains("went back"));
        assert!(broken(|_, _| {}, &[held("a", 5, true)]).contains("without a request"));
        let forgets = |promises: &mut Promises, id: &str| {
            promises.forgotten.insert(id.into(), 5);
        };
        assert!(broken(forgets, &[held("a", 5, false)]).contains("resurrected"));
        let acknowledges = |promises: &mut Promises, id: &str| {
            promises.written.insert(7);
            promises.acknowledged.insert(id.into(), [7, 9].into());
        };
        assert!(broken(acknowledges, &[held("a", 5, false)]).contains("acknowledged at generation 7"));
        for change in [Change::Assigned(8), Change::Removed(5)] {
            let changes = |promises: &mut Promises, id: &str| {
                promises.changes.insert(id.into(), [(8, change), (11, Change::Assigned(11))].into());
            };
            assert!(broken(changes, &[held("a", 5, false)]).contains("at 8"));
        }
    }

    #[test]
    fn requested_changes_are_not_violations() {
        let mut promises = Promises::new("a");
        let first = held("a", 5, false);
        promises.removing.insert(first.id.clone(), 5);
        for (ledger, forgets) in [(held("a", 5, false), 0), (held("a", 6, true), 6), (held("a", 8, false), 0)] {
            promises.written.insert(ledger.generation);
            promises.acknowledged.entry(first.id.clone()).or_default().insert(ledger.generation);
            promises.removing.insert(first.id.clone(), ledger.generation);
            let change = if ledger.unassigned { Change::Removed(5) } else { Change::Assigned(ledger.generation) };
            promises.changes.entry(first.id.clone()).or_default().insert(ledger.generation, change);
            promises.check_invariants(&[ledger], 9).unwrap();
            if forgets > 0 {
                promises.forgotten.insert(first.id.clone(), forgets);
                promises.check_invariants(&[], 9).unwrap();
            }
        }
    }
}
