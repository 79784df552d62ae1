//! Event counters of a run.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use fluvial_base::helpers::poison::Locked as _;

/// Counters of simulation events, by name. Clones share the same counters.
#[derive(Debug, Clone, Default)]
pub struct Figures(Arc<Mutex<BTreeMap<String, u64>>>);

impl Figures {
    pub fn count(&self, what: &str) {
        self.add(what, 1);
    }

    pub fn add(&self, what: &str, number: u64) {
        *self.0.locked().entry(what.to_owned()).or_default() += number;
    }

    pub fn number(&self, what: &str) -> u64 {
        self.0.locked().get(what).copied().unwrap_or(0)
    }

    pub fn all(&self) -> BTreeMap<String, u64> {
        self.0.locked().clone()
    }
}
