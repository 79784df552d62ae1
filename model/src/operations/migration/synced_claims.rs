//! ③ Remembers which files the syncs into a PersistentVolumeClaim have written, so that later syncs can remove them
//! even after the agent was replaced.
//!
//! Leftovers are dangerous: an old write-ahead log beside a newer database destroys that database. So a sync that
//! cannot tell its own leftovers from other people's files fails, and leaves the decision to the user.

use fluvial_base::helpers::text::count;
use fluvial_kinds::kinds::data::dataset::SyncedClaim;
use fluvial_kinds::kinds::operations::datamigrate::MigrateMode;
use fluvial_kinds::uri::Uri;

use super::context::State;
use crate::protocol::desired::MigrateWork;
use crate::protocol::report::MigrateReport;

/// How many synced PersistentVolumeClaims a dataset's status remembers.
const MAX_CLAIMS: usize = 100;

/// The root hash of the manifest that the last finished sync wrote into the PersistentVolumeClaim at `uri` in
/// `cluster`.
pub(super) fn previous_root(state: &State<'_>, cluster: &str, uri: &Uri) -> Option<String> {
    state.dataset_status.synced_claims.iter().find(|claim| is_at(claim, cluster, uri))?.root.clone()
}

fn is_at(claim: &SyncedClaim, cluster: &str, uri: &Uri) -> bool {
    claim.cluster == cluster && claim.uri == uri.to_string()
}

/// Records that the agent of `cluster` is syncing into a PersistentVolumeClaim, and returns that volume's record.
///
/// If another agent process had left a sync unfinished there, the volume is marked as possibly holding leftover files.
pub(super) fn begin<'a>(state: &'a mut State<'_>, cluster: &str, work: &MigrateWork) -> &'a mut SyncedClaim {
    let status = state.inputs.clusters.get(cluster).and_then(|known| known.status.as_ref());
    let process = status.map(|status| status.process.clone()).unwrap_or_default();
    let claims = &mut state.dataset_status.synced_claims;
    let index = claims.iter().position(|claim| is_at(claim, cluster, &work.target.uri)).unwrap_or_else(|| {
        let uri = work.target.uri.to_string();
        claims.insert(0, SyncedClaim { cluster: cluster.to_owned(), uri, ..SyncedClaim::default() });
        claims.truncate(MAX_CLAIMS);
        0
    });
    let claim = &mut claims[index];
    claim.may_have_leftovers |= claim.writer.as_ref().is_some_and(|writer| *writer != process);
    claim.writer = Some(process);
    claim
}

/// Records the end of a sync into a PersistentVolumeClaim. The pass's entry counts must already be in `status.account`.
///
/// # Errors
/// If the volume has extra files that an interrupted sync may have left, so that this sync must not count as complete.
pub(super) fn end(
    state: &mut State<'_>,
    cluster: &str,
    work: &MigrateWork,
    report: &MigrateReport,
) -> Result<(), String> {
    let foreign_files = state.status.account.map_or(0, |account| account.foreign);
    let deletes_nothing = state.action.sync().no_delete;
    let is_sync = state.inputs.operation.spec.mode == MigrateMode::Sync;
    let claim = begin(state, cluster, work);
    if report.version.is_some() || !report.kept {
        claim.writer = None;
    }
    let Some(version) = &report.version else { return Ok(()) };
    claim.root = Some(version.root.clone());
    claim.may_have_leftovers &= foreign_files > 0 && !deletes_nothing;
    if !claim.may_have_leftovers {
        return Ok(());
    }
    let leftover_warning = format!(
        "{} has {} that the source lacks, and that a sync may have written before the agent of {cluster} was restarted",
        work.target.uri,
        count(foreign_files, "file", "files")
    );
    if is_sync {
        return Err(format!(
            "{leftover_warning}: sync with --delete-foreign to remove such files, or with --no-delete to keep them"
        ));
    }
    state.note(leftover_warning);
    Ok(())
}
