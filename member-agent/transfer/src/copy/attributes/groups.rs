//! Lets a copy between folders of this machine keep the groups that its modes refer to, and reports those that it
//! loses.

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::owners::Owners;
use fluvial_stores::backend::{Reader, StorageBackend};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;

use crate::copy::state::pass::Pass;
use crate::kept::KeptVersion;

fn owners_of(backend: &dyn Reader) -> Option<&dyn Owners> {
    KeptVersion::behind(backend).map_or(backend, KeptVersion::copy).as_owners()
}

/// Tells a target that is a folder where its entries come from.
pub(crate) fn follow(sources: &[OpenMount], target: &dyn StorageBackend) {
    if let Some(groups) = owners_of(target).and_then(Owners::groups) {
        let of_source =
            |mount: &OpenMount| (mount.path.clone(), owners_of(&*mount.backend).and_then(Owners::group_lookup));
        groups.take_from(sources.iter().map(of_source).collect());
    }
}

impl Pass {
    /// Reports an entry that has just been written, if it could not get its source's group.
    pub(crate) fn report_lost_group(&self, path: &RelativePath) -> Result<(), TransferError> {
        let Some(group) = owners_of(&*self.target).and_then(|owners| owners.groups()?.take_lost(path)) else {
            return Ok(());
        };
        let message =
            format!("the agent may not give it the group {group}, so its group has no more rights than others");
        let name = if path.is_root() { "." } else { path.as_str() };
        self.listing.report(&ReportedFile::new(name, FileReason::MetadataDropped, message))
    }
}
