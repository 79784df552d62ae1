//! The state that outlives one backend or one pass: connections, credentials, unfinished writes and the results of
//! probes.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex};

use fluvial_base::helpers::poison::Locked as _;

/// The state that all transfers of an agent share. Clones share it too, and the default is a new, empty context.
///
/// An agent puts its context into every location that it opens. Locations with different contexts share no connections
/// or tokens, and do not wait for each other's unfinished writes.
///
/// As in `http::Extensions`, values are stored by their type, so each module keeps the type of its state private.
#[derive(Clone, Default)]
pub struct TransferContext(Arc<Mutex<HashMap<TypeId, Arc<dyn Any + Send + Sync>>>>);

impl TransferContext {
    /// Returns the context's only value of type `T`, which the first call creates.
    pub fn state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut states = self.0.locked();
        let state = states.entry(TypeId::of::<T>()).or_insert_with(|| Arc::new(T::default()));
        Arc::clone(state).downcast().expect("each value is stored under the id of its own type")
    }
}

impl fmt::Debug for TransferContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransferContext").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clones_share_their_state() {
        let context = TransferContext::default();
        let other = TransferContext::default();
        let clone = context.clone();
        assert!(Arc::ptr_eq(&context.state::<String>(), &clone.state::<String>()));
        assert!(!Arc::ptr_eq(&context.state::<String>(), &other.state::<String>()));
    }
}
