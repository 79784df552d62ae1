//! Entries that a listing left out because a dataset cannot hold them: all are counted, the first few are named.

use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};

/// Entries that are named. With [`MAX_EXAMPLE`] a summary stays below 2 KiB, since it goes into a status.
const EXAMPLES: usize = 5;
/// Bytes of a name with its reason.
const MAX_EXAMPLE: usize = 360;

/// What was left out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Skipped {
    /// How many entries.
    pub count: u64,
    /// The first few, each with its reason.
    pub examples: Vec<String>,
}

impl Skipped {
    /// One line for a status; empty if nothing was left out.
    #[must_use]
    pub fn summary(&self) -> String {
        let more = if self.count > self.examples.len() as u64 { ", …" } else { "" };
        if self.count == 0 {
            String::new()
        } else {
            format!("{} left out: {}{more}", self.count, self.examples.join(", "))
        }
    }
}

/// Collects what is left out. Clones share one collection.
#[derive(Clone, Default)]
pub(crate) struct SkipLog(Arc<Mutex<Skipped>>);

impl SkipLog {
    /// Records one entry by its escaped name.
    pub(crate) fn record(&self, name: impl Display, why: impl Display) {
        let mut example = format!("\"{name}\" ({why})");
        example.truncate(example.floor_char_boundary(MAX_EXAMPLE));
        self.extend(Skipped { count: 1, examples: vec![example] });
    }

    pub(crate) fn extend(&self, more: Skipped) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.count += more.count;
        all.examples.extend(more.examples);
        all.examples.truncate(EXAMPLES);
    }

    pub(crate) fn take(&self) -> Skipped {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
