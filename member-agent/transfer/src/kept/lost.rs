//! Removes lost files from a version's manifest. A file is lost when no copy has it any more.

use fluvial_base::copies::file_report::{self, FileReason, ReportedFile};
use fluvial_base::manifest::Edit;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::error::TransferError;

use crate::records::blocks::BlockStore;

/// The manifest `version` without the files that the file report `report` lists as lost. Blocks the thread.
pub fn without_lost(version: Root, report: Root, blocks: &BlockStore) -> Result<Root, TransferError> {
    let mut edits: Vec<Edit> = Vec::new();
    for row in file_report::read(report, blocks.getter()) {
        let row = row.map_err(|source| TransferError::Manifest { op: "read the list of lost files", source })?;
        let lost = serde_json::from_str::<ReportedFile>(&row).ok().filter(|file| file.reason == FileReason::Lost);
        // An edit without an entry removes its path.
        edits.extend(lost.and_then(|file| RelativePath::parse(&file.path).ok()).map(|path| (path, None)));
    }
    edits.sort_by(|(one, _), (other, _)| one.cmp(other));
    let failed = || TransferError::Build { why: "the lost files cannot be taken out of the version".to_owned() };
    blocks.patch(version, &edits).map(|built| built.root).ok_or_else(failed)
}
