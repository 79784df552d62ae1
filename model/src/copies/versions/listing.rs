//! ⑧ What a listing of a dataset's copies shows about them, before a tag promises that they keep a version.

use std::collections::BTreeMap;

use fluvial_base::copies::storage_check::CheckedCopy;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy};
use fluvial_kinds::kinds::parts::outage::Outage;
use jiff::Timestamp;

/// The listings of copies, by the copy's id.
pub type Listings = BTreeMap<String, Listing>;

/// An agent's listing of a copy.
#[derive(Debug, Clone)]
pub struct Listing {
    /// The copy as it was recorded when the listing began.
    pub copy: DatasetCopy,
    /// What the agent has found, or why it has not listed the copy.
    pub found: Result<CheckedCopy, String>,
}

impl Listing {
    /// The outage that the listing shows; `None` if the copy has as many files and bytes as it should.
    fn outage(&self, now: Timestamp) -> Option<Outage> {
        let missing = |message| Some(Outage { reason: Reason::Missing, message, since: now });
        let DatasetCopy { files, bytes, .. } = self.copy;
        // An unfinished pass has changed the copy by an unknown amount.
        let is_settled = self.copy.state == CopyState::Ready && self.copy.keeping.pass.is_none();
        match &self.found {
            Err(why) => Some(Outage::unreachable(why, now)),
            Ok(CheckedCopy { file: None, .. }) if is_settled && files > 0 => missing("its files are gone".to_owned()),
            Ok(CheckedCopy { totals: Some(found), .. })
                if is_settled && (found.files < files || found.bytes < bytes) =>
            {
                missing(format!("it has {} of {files} files, and {} of {bytes} bytes", found.files, found.bytes))
            }
            Ok(_) => None,
        }
    }
}

/// The dataset as the listings show it: each listed copy has the outage that was found, or none. A listing is ignored
/// if a pass has changed its copy meanwhile.
pub fn applied(dataset: &Dataset, listings: &Listings, now: Timestamp) -> Dataset {
    let mut dataset = dataset.clone();
    for copy in dataset.status.iter_mut().flat_map(|status| &mut status.homes) {
        let is_unchanged =
            |listing: &&Listing| listing.copy.root == copy.root && listing.copy.keeping.pass == copy.keeping.pass;
        if let Some(listing) = listings.get(&copy.id()).filter(is_unchanged) {
            copy.outage = listing.outage(now).map(Box::new);
        }
    }
    dataset
}
