//! Client histories of one register, and their checkers.
//!
//! Two checkers are independent: [`linear`] searches for a linearization without trusting revisions, and [`revisions`]
//! checks the hub's revision order against real time. [`watches`] compares watch events with acknowledged writes.
//!
//! Each value is written only once per run, so it identifies its write.

pub mod linear;
pub mod revisions;
pub mod watches;

use std::fmt;
use std::time::Duration;

/// A request and its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// An unconditional write.
    Write { value: u64 },
    /// A compare-and-swap, which writes `value` if the register holds `expected`. `done` says whether the swap
    /// happened, if that is known.
    Swap { expected: u64, value: u64, done: Option<bool> },
    /// A read that returned this value.
    Read { value: u64 },
}

/// One operation, from invocation to response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation {
    pub client: usize,
    pub kind: Kind,
    /// When the operation was invoked, measured from the start of the run.
    pub called: Duration,
    /// `None` if the outcome is unknown; the operation may then take effect at any time after its call. Unanswered
    /// reads are not recorded.
    pub answered: Option<Duration>,
    /// The value's revision according to the response, if it had one.
    pub revision: Option<u64>,
}

impl Operation {
    /// The value that the operation is known to have written.
    pub fn wrote(&self) -> Option<u64> {
        match (self.kind, self.answered) {
            (Kind::Write { value } | Kind::Swap { value, done: Some(true), .. }, Some(_)) => Some(value),
            _ => None,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, kind, called, answered, revision } = self;
        write!(out, "client {client}, {called:?} to ")?;
        match answered {
            Some(answered) => write!(out, "{answered:?}")?,
            None => write!(out, "?")?,
        }
        match kind {
            Kind::Write { value } => write!(out, ": write {value}")?,
            Kind::Swap { expected, value, done } => write!(out, ": swap {expected} for {value}, done: {done:?}")?,
            Kind::Read { value } => write!(out, ": read {value}")?,
        }
        revision.map_or(Ok(()), |revision| write!(out, " at revision {revision}"))
    }
}

#[cfg(test)]
mod tests;
