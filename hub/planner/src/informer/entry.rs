//! The key and the value of an entry in the informer cache.

use fluvial_base::store::Revision;

/// Namespace and name.
pub(crate) type NamespacedName = (String, String);

/// A value and the revision it was read at.
#[derive(Debug, Clone)]
pub(crate) struct Revisioned<T> {
    pub(crate) value: T,
    pub(crate) revision: Revision,
}
