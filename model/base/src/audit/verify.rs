//! Integrity verification of the audit log.

use super::record::{CHECKPOINT, GENESIS, Head, Record};

/// An integrity violation in the audit log, with its position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("record {found} follows record {last}: {} missing, or the order was changed", missing(*last, *found))]
    Gap { last: u64, found: u64 },
    #[error("record {sequence} was changed: its hash does not match its contents")]
    Changed { sequence: u64 },
    #[error("record {sequence} does not follow the record before it: one of the two was changed, removed or inserted")]
    Broken { sequence: u64 },
    #[error("the audit log starts at record {first}, but no checkpoint shows that the records before it were pruned")]
    NoCheckpoint { first: u64 },
    #[error("the audit log ends at record {last}, but record {head} was there: the end was cut off")]
    Cut { last: u64, head: u64 },
    #[error("record {head} differs from the saved head: the audit log was rewritten")]
    OtherHead { head: u64 },
    #[error("record {head} was pruned, and only records from {first} onward are kept: save a newer head")]
    HeadTooOld { head: u64, first: u64 },
}

/// Words for the records that are missing between `last` and `found`, such as "4 to 7 are".
fn missing(last: u64, found: u64) -> String {
    if found > last + 1 { format!("{} to {} are", last + 1, found - 1) } else { "some are".to_owned() }
}

/// Verifies an audit log record by record, oldest first.
#[derive(Debug, Default)]
pub struct Verifier {
    /// Previously saved heads that the log must contain.
    noted: Vec<Head>,
    /// If the log does not start at record 1: the last pruned record. Cleared once a checkpoint confirms the pruning.
    before: Option<Head>,
    first: Option<u64>,
    last: Option<Head>,
}

impl Verifier {
    /// Creates a verifier that also checks a previously saved head, if given.
    pub fn new(noted: Option<Head>) -> Self {
        Self { noted: noted.into_iter().collect(), ..Self::default() }
    }

    /// The last record seen.
    pub fn last(&self) -> Head {
        self.last.unwrap_or(Head::START)
    }

    /// Verifies the next record.
    ///
    /// # Errors
    /// The first violation found.
    pub fn next(&mut self, record: &Record) -> Result<(), Fault> {
        let sequence = record.sequence;
        // Check that the record continues the chain. The first record need not be number 1, if the log was pruned.
        match self.last {
            Some(last_head) if sequence != last_head.sequence + 1 => {
                return Err(Fault::Gap { last: last_head.sequence, found: sequence });
            }
            Some(last_head) if record.previous != last_head.hash => return Err(Fault::Broken { sequence }),
            Some(_) => {}
            None if sequence <= 1 && record.previous != GENESIS => return Err(Fault::Broken { sequence }),
            None if sequence == 0 => return Err(Fault::Gap { last: 0, found: 0 }),
            None => {
                self.first = Some(sequence);
                self.before = (sequence > 1).then(|| Head { sequence: sequence - 1, hash: record.previous });
            }
        }
        if record.computed() != record.hash {
            return Err(Fault::Changed { sequence });
        }
        // A log that starts after record 1 is valid only if a checkpoint names the record just before its start.
        if record.entry.verb == CHECKPOINT
            && self.before.is_some_and(|before| Record::checkpoint(&before, record.entry.time) == record.to_entry())
        {
            self.before = None;
        }
        let head = record.head();
        // A saved head must have the hash that the log has for its number. Of the last pruned record, the log still has
        // the hash, in the record that follows it.
        let previous = Head { sequence: sequence - 1, hash: record.previous };
        for log_head in [previous, head] {
            if self
                .noted
                .iter()
                .any(|saved_head| saved_head.sequence == log_head.sequence && saved_head.hash != log_head.hash)
            {
                return Err(Fault::OtherHead { head: log_head.sequence });
            }
        }
        self.last = Some(head);
        Ok(())
    }

    /// Finishes verification after the last record.
    ///
    /// # Errors
    /// If a checkpoint is missing, or a saved head is outside the log.
    pub fn end(&self) -> Result<Head, Fault> {
        let last_head = self.last();
        let first = self.first.unwrap_or(1);
        if self.before.is_some() {
            return Err(Fault::NoCheckpoint { first });
        }
        for saved_head in &self.noted {
            if saved_head.sequence > last_head.sequence {
                return Err(Fault::Cut { last: last_head.sequence, head: saved_head.sequence });
            }
            if saved_head.sequence + 1 < first {
                return Err(Fault::HeadTooOld { head: saved_head.sequence, first });
            }
        }
        Ok(last_head)
    }
}

impl Record {
    /// The record's entry with `count` reset to 0, so that it can be compared with a new checkpoint entry.
    fn to_entry(&self) -> super::record::Entry {
        super::record::Entry { count: 0, ..self.entry.clone() }
    }
}
