//! The storage classes of a source's objects, and whether a target has them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Objects;

/// The most classes that are counted. No store has as many.
const MAX_CLASSES: usize = 64;

/// How many listed objects had each storage class other than the standard one.
#[derive(Default)]
pub(super) struct ListedClasses(Mutex<BTreeMap<String, u64>>);

impl ListedClasses {
    fn counts(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn count(&self, class: &str) {
        let mut counts = self.counts();
        if let Some(count) = counts.get_mut(class) {
            *count += 1;
        } else if counts.len() < MAX_CLASSES {
            counts.insert(class.to_owned(), 1);
        }
    }
}

impl Objects {
    /// Whether a listed object had another storage class than the standard one.
    pub(crate) fn has_listed_classes(&self) -> bool {
        !self.listed_classes.counts().is_empty()
    }

    /// Those other classes, each with its number of objects.
    pub(crate) fn listed_classes(&self) -> BTreeMap<String, u64> {
        self.listed_classes.counts().clone()
    }

    pub(crate) fn keeps_classes(&self) -> bool {
        self.client.options.keeps_classes
    }
}
