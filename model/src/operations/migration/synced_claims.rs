//! ③ Remembers which files the syncs into a claim have written, so that they are still removed after the agent was replaced.
//!
//! A write-ahead log that stays beside a newer database destroys it. So a sync that cannot tell its own leftovers from other
//! people's files fails, and leaves the decision to the user.

use super::context::State;
use crate::kinds::MigrateMode;
use crate::kinds::dataset::SyncedClaim;
use crate::protocol::desired::MigrateWork;
use crate::protocol::report::MigrateReport;
use crate::text::count;
use crate::uri::Uri;

/// How many claims a dataset remembers.
const MAX_CLAIMS: usize = 100;

/// The manifest of the last finished pass into a claim.
pub(super) fn previous_root(state: &State<'_>, cluster: &str, uri: &Uri) -> Option<String> {
    state.known.synced_claims.iter().find(|claim| is_at(claim, cluster, uri))?.root.clone()
}

fn is_at(claim: &SyncedClaim, cluster: &str, uri: &Uri) -> bool {
    claim.cluster == cluster && claim.uri == uri.to_string()
}

/// Records that the agent of `cluster` has an assignment that writes to the claim, and returns the claim's record.
pub(super) fn begin<'a>(state: &'a mut State<'_>, cluster: &str, work: &MigrateWork) -> &'a mut SyncedClaim {
    let status = state.inputs.clusters.get(cluster).and_then(|known| known.status.as_ref());
    let process = status.map(|status| status.process.clone()).unwrap_or_default();
    let claims = &mut state.known.synced_claims;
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

/// Records the end of a pass, whose account must be in the status.
///
/// # Errors
/// Why the pass must not count as complete, although it has copied every file.
pub(super) fn end(
    state: &mut State<'_>,
    cluster: &str,
    work: &MigrateWork,
    report: &MigrateReport,
) -> Result<(), String> {
    let foreign = state.status.account.map_or(0, |account| account.foreign);
    let keeps_all = state.action.sync().no_delete;
    let is_sync = state.inputs.operation.spec.mode == MigrateMode::Sync;
    let claim = begin(state, cluster, work);
    if report.version.is_some() || !report.kept {
        claim.writer = None;
    }
    let Some(version) = &report.version else { return Ok(()) };
    claim.root = Some(version.root.clone());
    claim.may_have_leftovers &= foreign > 0 && !keeps_all;
    if !claim.may_have_leftovers {
        return Ok(());
    }
    let doubt = format!(
        "{} has {} that the source lacks, and that a sync may have written before the agent of {cluster} was restarted",
        work.target.uri,
        count(foreign, "file", "files")
    );
    if is_sync {
        return Err(format!(
            "{doubt}: sync with --delete-foreign to remove such files, or with --no-delete to keep them"
        ));
    }
    state.note(doubt);
    Ok(())
}
