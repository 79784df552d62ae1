//! Counts the storage classes of a source's objects.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;

/// The most classes that are counted. No store has as many.
const MAX_CLASSES: usize = 64;

/// How many listed objects had each storage class other than the standard one.
#[derive(Default)]
pub(super) struct ListedClasses(Mutex<BTreeMap<String, u64>>);

impl ListedClasses {
    pub(super) fn counts(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.0.locked()
    }

    /// Counts one object of a class. New classes are ignored once there are `MAX_CLASSES`.
    pub(super) fn count(&self, class: &str) {
        let mut counts = self.counts();
        if let Some(count) = counts.get_mut(class) {
            *count += 1;
        } else if counts.len() < MAX_CLASSES {
            counts.insert(class.to_owned(), 1);
        }
    }
}
