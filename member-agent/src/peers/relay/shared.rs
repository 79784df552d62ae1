//! The connections that all caches of two clusters share. A cache's relay lasts as long as its Placement, and a
//! Placement may select thousands of datasets, so a relay cannot have connections of its own.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};

use fluvial_base::helpers::poison::Locked as _;

/// A map of values that relays share, keyed by the other cluster and the name of their shared connections. A value is
/// dropped when the last relay stops using it.
pub(crate) struct Shared<T>(Mutex<HashMap<(String, String), Weak<T>>>);

impl<T> Default for Shared<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Shared<T> {
    /// Returns the shared value for `cluster` and `name`. If no relay uses one now, stores and returns the result of
    /// `create`.
    pub(crate) fn get<E>(
        &self,
        cluster: &str,
        name: &str,
        create: impl FnOnce() -> Result<Arc<T>, E>,
    ) -> Result<Arc<T>, E> {
        let mut values = self.0.locked();
        let key = (cluster.to_owned(), name.to_owned());
        if let Some(value) = values.get(&key).and_then(Weak::upgrade) {
            return Ok(value);
        }
        values.retain(|_, value| value.strong_count() > 0);
        let value = create()?;
        values.insert(key, Arc::downgrade(&value));
        Ok(value)
    }
}
