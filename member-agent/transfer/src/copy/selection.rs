//! Limits a pass to the entries that its caller has chosen, in a target that programs are writing to.

use crate::records::listing::Listing;

/// The listings that a pass uses in place of its own. It leaves all other paths of the target alone, and skips a file
/// whose path at the target no longer holds what `target` says.
#[derive(Clone)]
pub struct Selection {
    /// The entries to write, with the directories above them. The pass adds its report to this listing.
    pub(crate) source: Listing,
    /// What the target had at those paths.
    pub(crate) target: Listing,
    /// The whole source, which shows the tables that the entries belong to.
    pub(crate) whole_source: Listing,
}
