//! The key and the value of an entry in the informer cache.

use fluvial_model::store::Revision;

/// Namespace and name.
pub(in crate::planner) type NamespacedName = (String, String);

/// A value and the revision it was read at.
#[derive(Debug, Clone)]
pub(in crate::planner) struct Revisioned<T> {
    pub(in crate::planner) value: T,
    pub(in crate::planner) revision: Revision,
}
