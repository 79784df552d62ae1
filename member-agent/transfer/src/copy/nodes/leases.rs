//! Decides which machine gets the next transfer of a copy. Pure.
//!
//! Each machine has an *allowance*: the bytes of unfinished transfers that it may hold. A transfer goes to the least
//! loaded machine that is within its allowance. A machine first reads and then writes each transfer, so a large backlog
//! would leave its other connection idle at the start of a copy, and the other machines at the end. An allowance is
//! therefore a small fraction of the machine's share of the copy, and grows only while its transfers are quick.

use std::collections::BTreeMap;
use std::time::Duration;

use fluvial_base::copies::transfer::Payload;

use crate::flow::Load;

/// The number of the machine that runs the pass.
pub(super) const HERE: u64 = 0;
/// The most transfers that one machine may hold; at most half of them are whole files. It matches the largest
/// concurrency limit that a machine can have.
pub const MAX_LEASES: usize = 2048;
/// When work is measured in bytes, each request adds this many for its overhead.
const REQUEST_COST: u64 = 16 << 10;
/// A copy of fewer bytes than this runs on one machine, because it would finish before other machines could help.
const SHARED_FROM: u64 = 64 << 20;
/// A copy uses at most one machine for this many bytes of work.
const WORK_PER_MACHINE: u64 = 16 << 20;
/// A machine may initially hold its share of the copy's work divided by this number.
const ROUNDS: u64 = 16;
/// The smallest allowance, in bytes of unfinished transfers that a machine may hold.
const MIN_ALLOWANCE: u64 = 4 << 20;
/// A machine may always hold two transfers, so that it can read one while it writes the other.
const MIN_LEASES: usize = 2;
/// A transfer that finishes within this time raises its machine's allowance by its size. A slower transfer lowers the
/// allowance again.
const QUICK: Duration = Duration::from_millis(750);

/// The amount of work in bytes, with a fixed surcharge for each request.
fn cost(work: Payload) -> u64 {
    work.bytes.saturating_add(work.requests.saturating_mul(REQUEST_COST))
}

/// Returns how many machines this work can keep busy: one for a small copy, and otherwise one per `WORK_PER_MACHINE`
/// bytes.
pub fn machines_for(work: Payload) -> usize {
    if cost(work) < SHARED_FROM { 1 } else { u16::try_from(cost(work) / WORK_PER_MACHINE).unwrap_or(u16::MAX).into() }
}

/// The unfinished transfers of one kind (whole files or parts) that a machine holds.
#[derive(Debug, Clone, Copy, Default)]
struct Held {
    count: usize,
    cost: u64,
    /// The bytes by which quick transfers have raised the machine's allowance.
    earned: u64,
}

#[derive(Debug)]
struct Machine {
    memory: u64,
    /// The machine's leases, indexed by [`Load`].
    held: [Held; 2],
}

impl Machine {
    /// The total cost, in bytes, of the machine's unfinished transfers.
    fn cost(&self) -> u64 {
        self.held.iter().map(|held| held.cost).sum()
    }
}

/// Tracks the unfinished transfers of each machine, in order to choose a machine for the next one.
#[derive(Debug, Default)]
pub(super) struct Leases {
    work: u64,
    /// How many parts a single machine would copy concurrently at the start.
    streams: usize,
    /// How many machines are expected to take part. Work is reserved for those that have not joined yet.
    pub(super) expected: usize,
    machines: BTreeMap<u64, Machine>,
}

impl Leases {
    /// Starts with only the local machine, which has `memory` bytes for the copy. `work` is the size of the whole copy.
    pub(super) fn new(work: Payload, streams: usize, memory: u64) -> Self {
        let mut leases = Self { work: cost(work), streams, ..Self::default() };
        leases.add(HERE, memory);
        leases
    }

    /// Adds an idle machine that has `memory` bytes for the copy.
    pub(super) fn add(&mut self, machine: u64, memory: u64) {
        self.machines.insert(machine, Machine { memory, held: Default::default() });
    }

    pub(super) fn remove(&mut self, machine: u64) {
        self.machines.remove(&machine);
    }

    /// The number of machines among which the work is divided.
    pub(super) fn shares(&self) -> usize {
        self.machines.len().max(self.expected).max(1)
    }

    /// Whether a machine may take one more transfer of `cost` bytes. A machine that works alone may hold
    /// `max_solo_transfers` transfers. Otherwise its allowance and its memory set the limit.
    fn has_room(&self, machine: &Machine, load: Load, cost: u64, max_solo_transfers: usize) -> bool {
        let leases = machine.held[load as usize];
        let share_count = self.shares();
        if share_count == 1 {
            return leases.count < max_solo_transfers;
        }
        if leases.count < MIN_LEASES {
            return true;
        }
        // The allowance is a fraction of this machine's share of the work, plus what quick transfers have earned.
        let allowance = MIN_ALLOWANCE.max(self.work / share_count as u64 / ROUNDS) + leases.earned;
        // Parts may exceed the allowance until the machine has its share of the streams.
        let is_allowed = leases.cost + cost <= allowance
            || (load == Load::Part && leases.count < self.streams.div_ceil(share_count));
        is_allowed && leases.count < MAX_LEASES / 2 && machine.cost() + cost <= machine.memory
    }

    /// Leases a transfer to a machine and returns that machine, or `None` if all are busy. A machine that is still
    /// alone takes up to `most_alone` transfers, as it would without a cluster, and the remaining transfers wait for
    /// nodes that join late.
    pub(super) fn begin(&mut self, load: Load, bytes: u64, most_alone: usize) -> Option<u64> {
        let cost = cost(Payload { bytes, requests: 1 });
        let free = self.machines.iter().filter(|(_, machine)| self.has_room(machine, load, cost, most_alone));
        let (&chosen, _) = free.min_by_key(|(_, machine)| machine.cost())?;
        let held = &mut self.machines.get_mut(&chosen)?.held[load as usize];
        held.count += 1;
        held.cost += cost;
        Some(chosen)
    }

    /// Ends the lease of a transfer. The machine's allowance grows if the transfer was quick, and shrinks otherwise.
    pub(super) fn end(&mut self, machine: u64, load: Load, bytes: u64, took: Duration) {
        let Some(Machine { memory, held }) = self.machines.get_mut(&machine) else { return };
        let held = &mut held[load as usize];
        let cost = cost(Payload { bytes, requests: 1 });
        held.count -= 1;
        held.cost -= cost;
        held.earned = if took < QUICK { (held.earned + cost).min(*memory) } else { held.earned.saturating_sub(cost) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn four_machines(files: u64) -> Leases {
        let mut leases = Leases::new(Payload { bytes: files * MIB, requests: files }, 16, 119 * MIB);
        (1..4).for_each(|machine| leases.add(machine, 119 * MIB));
        leases
    }

    /// Leases transfers until all machines are busy, and counts those of each.
    fn fill(leases: &mut Leases, load: Load, bytes: u64) -> [usize; 4] {
        let mut counts = [0; 4];
        while let Some(machine) = leases.begin(load, bytes, 128) {
            counts[machine as usize] += 1;
        }
        counts
    }

    // A copy of at least 64 MiB from a server to an object store is shared among the cluster's nodes.
    #[test]
    fn small_copies_stay_on_one_machine() {
        for (bytes, requests, machines) in [(0, 0, 1), (60 * MIB, 60, 1), (64 * MIB, 10, 4), (MIB, 10_000, 9)] {
            assert_eq!(machines_for(Payload { bytes, requests }), machines, "{bytes} {requests}");
        }
    }

    #[test]
    fn a_machine_holds_a_sixteenth_of_its_share_within_its_memory() {
        assert_eq!(fill(&mut four_machines(320), Load::File, MIB), [5; 4]);
        assert_eq!(fill(&mut four_machines(320), Load::Part, 8 * MIB), [4; 4], "as many as one machine would begin");
        let mut large = four_machines(1 << 20);
        large.add(3, 42 * MIB);
        assert_eq!(fill(&mut large, Load::Part, 8 * MIB), [14, 14, 14, 5]);
        assert_eq!(fill(&mut four_machines(1 << 20), Load::File, 0), [MAX_LEASES / 2; 4]);
    }

    #[test]
    fn only_quick_transfers_raise_an_allowance() {
        let mut leases = four_machines(320);
        fill(&mut leases, Load::File, MIB);
        leases.end(1, Load::File, MIB, QUICK / 2);
        leases.end(2, Load::File, MIB, QUICK);
        assert_eq!(fill(&mut leases, Load::File, MIB), [0, 2, 1, 0]);
        leases.end(1, Load::File, MIB, QUICK);
        assert_eq!(leases.begin(Load::File, MIB, 128), None);
    }

    #[test]
    fn work_is_left_for_expected_machines_and_one_alone_has_no_allowance() {
        let mut leases = Leases::new(Payload { bytes: 320 * MIB, requests: 320 }, 16, 119 * MIB);
        leases.expected = 4;
        assert_eq!(fill(&mut leases, Load::File, MIB), [5, 0, 0, 0]);
        leases.add(2, 119 * MIB);
        assert_eq!(fill(&mut leases, Load::File, MIB), [0, 0, 5, 0]);
        leases.remove(2);
        leases.end(2, Load::File, MIB, QUICK);
        leases.expected = 0;
        assert_eq!(fill(&mut leases, Load::File, MIB), [128 - 5, 0, 0, 0]);
    }
}
