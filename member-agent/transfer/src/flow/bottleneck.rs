//! Names what limits a copy, from where its transfers have spent their time. Pure.

use std::time::Duration;

use fluvial_base::copies::transfer::Bottleneck;

/// If the agent uses more than this share of its processors, they are the bottleneck.
const BUSY: f64 = 0.8;
/// A store that answers within this time counts as nearby, so slow small transfers are blamed on it, not on the
/// network.
const NEAR: Duration = Duration::from_millis(15);
/// From this many bytes on, a transfer's time is spent on its data rather than on the overhead of its request.
const LARGE: u64 = 1 << 20;

/// What a transfer is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Source,
    Target,
    Hash,
    /// Syncing a local target, and then committing to the journal.
    Record,
}

/// The statistics of one [`Step`] over recent transfers.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Account {
    pub(super) is_local: bool,
    pub(super) quickest_answer: Option<Duration>,
    pub(super) time: Duration,
    /// The number of throttled or failed requests. It is fractional because it decays over time.
    pub(super) throttled: f64,
}

/// Sums over recent transfers.
#[derive(Debug, Default)]
pub(super) struct Accounts {
    steps: [Account; 4],
    /// The part of the source's time that was spent waiting for a Link's bandwidth limit.
    pub(super) limited: Duration,
    /// Whether a read has waited for a limit in this period. `limited` has that time only once the wait is over.
    pub(super) is_held: bool,
    pub(super) transfers: f64,
    pub(super) bytes: f64,
}

impl Accounts {
    pub(super) fn of(&mut self, step: Step) -> &mut Account {
        &mut self.steps[step as usize]
    }

    /// The sum of the round trips to the source and to the target, as far as they are known.
    pub(super) fn round_trip(&self) -> Duration {
        self.steps.iter().filter_map(|step| step.quickest_answer).sum()
    }

    /// Halves all sums, so that recent transfers weigh more than earlier ones.
    pub(super) fn age(&mut self) {
        for account in &mut self.steps {
            account.time /= 2;
            account.throttled /= 2.0;
        }
        self.limited /= 2;
        self.transfers /= 2.0;
        self.bytes /= 2.0;
    }

    /// Returns what limits the copy: a store that throttles, else busy processors, else the resource on which transfers
    /// have spent most time. `processor_load` is the share of its processors that the agent uses.
    pub(super) fn bottleneck(&self, processor_load: f64) -> Option<Bottleneck> {
        let [source, target, hash, record] = self.steps;
        let ends = [(source, Bottleneck::Source), (target, Bottleneck::Target)];
        // A store counts as throttling if it has throttled or failed more than one request for each 200 transfers.
        if let Some((_, store)) = ends.iter().find(|(end, _)| end.throttled > self.transfers / 200.0) {
            return Some(*store);
        }
        if processor_load > BUSY {
            return Some(Bottleneck::Processor);
        }
        // Blame the time at each end on its disk if it is local, on the store if it is nearby and the transfers are
        // small, and otherwise on the network.
        let are_transfers_small = self.bytes < self.transfers * LARGE as f64;
        let [source_resource, target_resource] = ends.map(|(end, store)| match end.quickest_answer {
            _ if end.is_local => Bottleneck::Disk,
            Some(answer) if answer < NEAR && are_transfers_small => store,
            _ if self.is_held => Bottleneck::Limit,
            _ => Bottleneck::Line,
        });
        let times = [
            (source_resource, source.time.saturating_sub(self.limited)),
            (target_resource, target.time),
            (Bottleneck::Limit, self.limited),
            (Bottleneck::Processor, hash.time),
            (Bottleneck::Disk, record.time),
        ];
        let total_time = |resource: &Bottleneck| {
            times.iter().filter(|(other, _)| other == resource).map(|(_, time)| *time).sum::<Duration>()
        };
        times.iter().filter(|(_, time)| !time.is_zero()).map(|(resource, _)| *resource).max_by_key(total_time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// 100 small files between two near stores, with most time in one step.
    fn mostly(slow: Step) -> Accounts {
        let account = Account { quickest_answer: Some(MS), time: 100 * MS, ..Account::default() };
        let mut accounts = Accounts { steps: [account; 4], transfers: 100.0, bytes: 1e6, ..Accounts::default() };
        accounts.of(slow).time *= 10;
        accounts
    }

    #[test]
    fn the_slowest_step_is_named_unless_the_processors_are_busy() {
        assert_eq!(Accounts::default().bottleneck(0.0), None);
        for (step, name) in [
            (Step::Source, Bottleneck::Source),
            (Step::Target, Bottleneck::Target),
            (Step::Hash, Bottleneck::Processor),
            (Step::Record, Bottleneck::Disk),
        ] {
            assert_eq!(mostly(step).bottleneck(0.3), Some(name));
            assert_eq!(mostly(step).bottleneck(0.9), Some(Bottleneck::Processor));
        }
    }

    #[test]
    fn slow_reads_may_be_the_line_the_disk_or_a_limit() {
        assert_eq!(Accounts { bytes: 8e8, ..mostly(Step::Source) }.bottleneck(0.0), Some(Bottleneck::Line));
        let held = Accounts { bytes: 8e8, is_held: true, ..mostly(Step::Source) };
        assert_eq!(held.bottleneck(0.0), Some(Bottleneck::Limit));
        let mut accounts = mostly(Step::Source);
        accounts.of(Step::Source).quickest_answer = Some(100 * MS);
        assert_eq!(accounts.bottleneck(0.0), Some(Bottleneck::Line));
        accounts.of(Step::Source).is_local = true;
        assert_eq!(accounts.bottleneck(0.0), Some(Bottleneck::Disk));
        accounts.limited = 900 * MS;
        assert_eq!(accounts.bottleneck(0.0), Some(Bottleneck::Limit));
    }

    #[test]
    fn a_store_is_named_while_it_throttles() {
        let mut accounts = mostly(Step::Source);
        accounts.of(Step::Target).throttled = 5.0;
        assert_eq!(accounts.bottleneck(0.0), Some(Bottleneck::Target));
        for _ in 0..5 {
            accounts.age();
            accounts.transfers += 100.0;
        }
        assert_eq!(accounts.bottleneck(0.0), Some(Bottleneck::Source));
    }
}
