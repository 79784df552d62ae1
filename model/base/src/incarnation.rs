//! Distinguishes a namespace from earlier and later namespaces of the same name.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// A store key prefix. With a namespace's name appended, the key holds the uid of the last deleted namespace of that
/// name.
pub const DELETED_NAMESPACES: &str = "/deleted-namespaces/";

/// One namespace, from its creation to its deletion.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation {
    pub created: Timestamp,
    pub uid: String,
}

impl Incarnation {
    /// Whether an object with this namespace's name belongs to this incarnation, and not to an earlier or later one.
    ///
    /// `maker` is the incarnation that created the object. If it was not recorded, the object's creation time `made`
    /// decides.
    pub fn owns(&self, maker: Option<&Self>, made: Timestamp) -> bool {
        maker.map_or(made >= self.created, |maker| maker.uid == self.uid)
    }
}
