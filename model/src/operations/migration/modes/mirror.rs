//! ③ Mode `sync`: passes that update a mirror. A pass lists the sources itself, so it needs no scan, and counts as a
//! scan.

use fluvial_base::copies::transfer::{Limit, MirrorRules, Refusal};
use fluvial_base::helpers::text::count;
use fluvial_base::reporting::problem::UNEXPECTEDLY_EMPTY;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::copyrule::FOR_RULE;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::datamigrate::{MigrateMode, MigrateVerify};
use fluvial_kinds::kinds::parts::operation::RequestedScan;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::uri::Uri;

use super::late_writes;
use crate::copies::{archive, copy_state};
use crate::datasets::dataset_controller::rescan;
use crate::operations::hold_up;
use crate::operations::migration::context::{Next, State, failure};
use crate::operations::migration::routes::cheapest;
use crate::operations::migration::running::interrupt_mirror;
use crate::operations::migration::start::{self, Request, Task};
use crate::operations::migration::{
    accounts, buckets, follow, location, location_sync, preconditions, protection, rules, selection, space, undo,
};
use crate::protocol::desired::{Endpoint, MigrateWork};
use crate::protocol::report::{MigratePhase, MigrateReport};
use crate::routing::route::{self, Source};

/// Begins a pass that updates the dataset's synced copy (mirror) in the target Storage, unless the operation must wait
/// or may not write there.
pub(crate) fn begin(state: &mut State<'_>, dataset: &Dataset) -> Next {
    let inputs = state.inputs;
    let spec = &state.inputs.operation.spec;
    let Some(target) = state.storage() else {
        return state.fail(Reason::StorageNotFound, "the operation names no Storage");
    };
    let uri = match location::target_uri(inputs.operation, dataset, target) {
        Ok(uri) => uri,
        Err(why) => return state.fail(Reason::Invalid, &why),
    };
    if let Some(cutover) = dataset
        .cutover()
        .filter(|cutover| cutover.storage == target.metadata.name && cutover.source.mount_point == uri.to_string())
    {
        let message =
            format!("{uri} has been the dataset's source since {:.0}, so nothing is copied to it", cutover.time);
        if spec.mode == MigrateMode::Cutover
            && let Some(why) = buckets::too_late_for_locks(inputs.operation, dataset)
        {
            return state.fail(Reason::CutOver, &format!("{message}; {why}"));
        }
        // The target is already the dataset's source. A cutover is then complete, and so is a follower that has ended a
        // pass before. Any other sync fails, because it would overwrite the source.
        let has_reached_goal =
            spec.mode == MigrateMode::Cutover || (spec.follow.is_some() && state.status.passes.ended > 0);
        return state.finish(
            if has_reached_goal { OperationPhase::Complete } else { OperationPhase::Failed },
            Reason::CutOver,
            &message,
        );
    }
    if spec.copy.keep_owners && uri.is_folder() && inputs.operation.metadata.trusted() != Some(true) {
        let message = format!("only an administrator may sync to the folder {uri} with --keep-owners (keepOwners)");
        return state.fail(Reason::AccessDenied, &message);
    }

    // Wait until a pass is due, and until no other operation is replacing the dataset's source.
    if !follow::may_begin_pass(state) {
        return Next::Idle;
    }
    let mut peers = inputs.peers.iter().map(|peer| peer.migration);
    if let Some(peer) = peers.find(|peer| peer.spec.action().replaces_lost_source() && !peer.spec.common.dry_run) {
        return state.wait(format!("waits for {}, which replaces the dataset's source", peer.metadata.name));
    }

    // Check that the target may be written, and wait for any removal or maintenance of the copy there.
    let dataset_copy = state.copy_at(target, &uri).cloned();
    if let Err(next) = preconditions::check_place(state, dataset, target, &uri).and_then(|()| {
        dataset_copy.as_ref().map_or(Ok(()), |dataset_copy| preconditions::check_claim(state, dataset_copy))
    }) {
        return next;
    }
    let verify = match dataset_copy.as_ref().map(|dataset_copy| dataset_copy.state) {
        Some(CopyState::Removing) => {
            return state.wait(format!("waiting until the previous copy at {uri} is removed"));
        }
        // Damaged files may have the right size and time, so only reading them back finds them.
        Some(CopyState::Damaged) => MigrateVerify::ReadBack,
        _ => spec.verify,
    };
    if let Some(dataset_copy) = &dataset_copy {
        if inputs.operation.metadata.annotations.contains_key(FOR_RULE)
            && let Some(why) = archive::refusal(dataset, dataset_copy)
        {
            return state.fail(Reason::TooManyDeletions, &why);
        }
        let running_task = dataset_copy.keeping.maintenance.as_ref().map(|task| task.cluster.clone());
        if let Some(cluster) = running_task.or_else(|| space::give_up_undoing(state, dataset_copy)) {
            return state.wait(format!("waiting until {cluster} has removed the files that no version needs any more"));
        }
    }

    // Choose what to read, and assign the pass.
    let sources = match sources(state, dataset, target, &uri) {
        Ok(sources) => sources,
        Err(next) => return next,
    };
    let previous_root =
        dataset_copy.as_ref().map(|dataset_copy| dataset_copy.root.clone()).filter(|root| !root.is_empty());
    let task = Task::Mirror { previous_root, rules: rules::of(state, undo::has_place(state, &uri.to_string())) };
    let mut next = start::copy(state, &Request { dataset, target, uri, verify }, &task, &sources);
    if let Next::Assign(_, work) = &mut next
        && !work.is_dry_run()
    {
        if dataset_copy.is_none() {
            // Record the mirror before any file is written, so that the catalog knows which dataset owns this path.
            state.dataset_status.homes.push(state.new_copy_record(target, work));
        }
        state.home_of(work).into_iter().for_each(copy_state::refilling);
        protection::begin(state, work);
    }
    if let Next::Assign(_, work) = &mut next {
        late_writes::note_sync_back(state, dataset, work, &target.spec.cluster);
    }
    next
}

/// The sources and copies that a sync could read.
struct Candidates {
    /// The dataset's own sources.
    own: Vec<Source>,
    /// The copies of the current version, other than the mirror itself.
    copies: Vec<Source>,
}

/// Whether `source` is unusable because the sync keeps file owners and `source` is a copy in a folder. The owners there
/// may be those of the agent that wrote the copy, rather than the original ones.
fn lacks_owners(state: &State<'_>, source: &Source) -> bool {
    state.inputs.operation.spec.copy.keep_owners && source.endpoints.iter().any(|endpoint| endpoint.is_folder_copy)
}

/// Lists what a sync to `uri` could read, split into the dataset's own sources and its other copies.
fn candidates(state: &State<'_>, dataset: &Dataset, uri: &Uri) -> Candidates {
    let is_target = |source: &Source| source.is_mirror && source.endpoints.iter().any(|endpoint| endpoint.uri == *uri);
    let all = route::sources(dataset, state.inputs.storages).into_iter();
    let (own, copies) = all
        .filter(|source| !is_target(source) && !lacks_owners(state, source))
        .partition(|source| source.root.is_none());
    Candidates { own, copies }
}

/// Whether a pass may read a copy instead of the sources. Followers and cutovers may not, because a follower's lag and
/// a cutover's proof must refer to the sources themselves.
fn may_read_copies(state: &State<'_>) -> bool {
    let spec = &state.inputs.operation.spec;
    spec.mode == MigrateMode::Sync && spec.follow.is_none()
}

/// Orders the sources of a chosen version for a sync to the mirror at `uri`.
///
/// That mirror itself goes last if it is damaged or should already have the version, because it cannot supply files
/// that it lacks.
pub(crate) fn others_first(sources: &[Source], uri: &Uri) -> Vec<Source> {
    let is_itself = |endpoint: &Endpoint| {
        endpoint.uri == *uri && endpoint.version.as_ref().is_none_or(|version| version.is_present || version.is_damaged)
    };
    let mut sources = sources.to_vec();
    sources.sort_by_key(|source| source.endpoints.iter().any(is_itself));
    sources
}

/// Chooses what the pass reads: the dataset's sources, or a copy if the sources are unreachable or more expensive. A
/// copy may replace the sources only if a scan has just confirmed that it is current, or with `allowStale`.
///
/// `Err` carries the next action if the operation must wait or has failed.
pub(crate) fn sources(
    state: &mut State<'_>,
    dataset: &Dataset,
    target: &Storage,
    uri: &Uri,
) -> Result<Vec<Source>, Next> {
    if let Some(chosen) = &state.chosen {
        let mut sources = chosen.sources.clone();
        cheapest::prefer_attributes(state, &mut sources, target);
        let mut sources = others_first(&sources, uri);
        sources.retain(|source| !lacks_owners(state, source));
        if sources.is_empty() && !chosen.sources.is_empty() {
            let message =
                "only copies in folders have this version, and owners are read from the source or from a bucket";
            return Err(state.fail(Reason::Invalid, message));
        }
        return Ok(sources);
    }
    let inputs = state.inputs;
    let Candidates { own: own_sources, copies } = candidates(state, dataset, uri);
    let may_fall_back = state.action.sync().allow_stale && !copies.is_empty();
    if may_fall_back
        && may_read_copies(state)
        && let Some(outage) = &state.dataset_status.source_outage
    {
        state.status.passes.source_problem.get_or_insert_with(|| outage.message.clone());
    }
    // The sources are known to be unreadable, so only a copy can be read, and only with `allowStale`.
    if let Some(why) = state.status.passes.source_problem.as_deref() {
        if !may_fall_back {
            let advice = match inputs.operation.spec.mode {
                MigrateMode::Cutover => "; if they are gone for good, cut over with --source-lost".to_owned(),
                _ if copies.is_empty() => String::new(),
                _ => allow_stale_advice(state),
            };
            let message = format!("the sources could not be listed: {why}{advice}");
            return Err(state.fail(Reason::SourceUnreadable, &message));
        }
        let remark = Some(rescan::version_remark(&state.dataset_status, Some(why)));
        state.status.operation.scan = Some(RequestedScan { remark, ..RequestedScan::default() });
        return Ok(copies);
    }
    let prices = cheapest::prices(state, dataset, inputs.operation.spec.verify);
    let all_sources = [&own_sources[..], &copies].concat();
    let rate_of =
        |sources| cheapest::route(state, &prices, sources, target).ok().map(|route| prices.rate(&route, target));
    // In these cases a copy cannot stand in for the sources, even if it is cheaper. Owners are not part of a version,
    // so a scan cannot confirm that those in a copy are current. A copy does not show which entries the sources leave
    // out, which `deleteForeign` and a sync between locations must not remove. And a PersistentVolumeClaim gets the
    // links that versions leave out.
    let has_left_out = state.dataset_status.report.as_ref().is_some_and(|report| report.left_out > 0);
    let needs_sources = inputs.operation.spec.copy.keeps_more_than_version()
        || state.action.mirror().delete_foreign
        || (has_left_out && inputs.operation.target_claim().is_some())
        || location_sync::applies(inputs.operation)
        || state.dataset_status.has_unreadable_files();
    let prefers_own_sources =
        |own_rate| needs_sources || !rate_of(&all_sources).is_some_and(|best_rate| prices.saves(own_rate, best_rate));
    let own_sources_rate = rate_of(&own_sources);
    if copies.is_empty() || !may_read_copies(state) || own_sources_rate.is_some_and(prefers_own_sources) {
        return rescan::running_scan(dataset, inputs.clusters, inputs.now)
            .map_or(Ok(own_sources), |why| Err(state.wait(why)));
    }
    // A copy is cheaper, or the only place in reach. A scan must first confirm that it still matches the sources.
    let scanner = state.dataset_status.source_cluster.as_ref().and_then(|name| inputs.clusters.get(name));
    if own_sources_rate.is_none()
        && !state.action.sync().allow_stale
        && let Some(advice) = scanner.and_then(Cluster::upgrade_advice)
    {
        // The sources may change during the wait, so only a scan after the upgrade confirms the copy.
        state.status.operation.scan = None;
        hold_up::wait_for_upgrade(&mut state.status.operation, &advice, inputs.now);
        return Err(Next::Idle);
    }
    if let Some(why) =
        rescan::scan_first(&mut state.status.operation, &mut state.dataset_status, inputs.clusters, inputs.now)
    {
        return Err(state.wait(why));
    }
    match rescan::problem(&state.dataset_status, inputs.clusters) {
        None => Ok(if own_sources_rate.is_some() { all_sources } else { copies }),
        Some(why) if state.action.sync().allow_stale => {
            // With the problem recorded, the second call takes the branch for unreadable sources above.
            state.status.passes.source_problem = Some(why);
            sources(state, dataset, target, uri)
        }
        // The last scan failed, but the pass lists the sources itself and so finds out whether they are readable again.
        Some(_) if own_sources_rate.is_some() => Ok(own_sources),
        Some(why) => {
            let message = format!("the sources could not be listed: {why}{}", allow_stale_advice(state));
            Err(state.fail(Reason::SourceUnreadable, &message))
        }
    }
}

/// The clause that suggests `--allow-stale` when the sources cannot be listed.
fn allow_stale_advice(state: &State<'_>) -> String {
    format!(
        "; to sync from a copy of what they had at {}, use --allow-stale",
        rescan::version_time(&state.dataset_status)
    )
}

/// Whether a pass could not list the sources, and a copy could be read instead.
fn could_fall_back(state: &State<'_>, work: &MigrateWork, report: &MigrateReport) -> bool {
    failure(report).0 == Reason::SourceUnreadable
        && work.root.is_none()
        && may_read_copies(state)
        && state.dataset().is_some_and(|dataset| !candidates(state, &dataset, &work.target.uri).copies.is_empty())
}

/// Returns the report of a pass. If the pass failed and `allowStale` would help, the failure message suggests that
/// option.
pub(crate) fn with_advice(state: &State<'_>, work: &MigrateWork, mut report: MigrateReport) -> MigrateReport {
    if !state.action.sync().allow_stale && could_fall_back(state, work, &report) {
        report.problem.iter_mut().for_each(|problem| problem.message += &allow_stale_advice(state));
    }
    report
}

/// Whether a pass could not list the sources, and the next pass should read a copy instead. If so, records the reason.
pub(crate) fn falls_back(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> bool {
    let falls_back = state.action.sync().allow_stale && could_fall_back(state, work, report);
    if falls_back {
        state.status.passes.source_problem = Some(failure(report).1.to_owned());
    }
    falls_back
}

/// Whether a pass reads a copy in place of sources that could not be listed.
pub(crate) const fn is_stale(state: &State<'_>, work: &MigrateWork) -> bool {
    work.root.is_some() && state.status.passes.source_problem.is_some()
}

/// Updates the flag that says whether a mirror's objects lack their content types, metadata and tags.
///
/// A pass that wrote them from a copy in a folder sets the flag and adds a note. A complete pass from the original
/// sources clears it.
fn note_attributes(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) {
    let has_written = report.result.as_ref().is_some_and(|result| result.changes.added + result.changes.changed > 0);
    let is_from_folder = state.storage().is_some_and(|target| cheapest::loses_attributes(state, &work.sources, target));
    let Some(copy) = state.home_of(work) else { return };
    if is_from_folder && has_written {
        copy.keeping.lacks_attributes = true;
        return state
            .note("the objects were written from a copy in a folder, without content types, metadata and tags");
    }
    copy.keeping.lacks_attributes &= work.root.is_some() || report.phase != MigratePhase::Done;
}

/// Records the result of a pass in the mirror's catalog entry. Returns the result message, or a failure reason and
/// message if the mirror is not complete.
pub(crate) fn ended(
    state: &mut State<'_>,
    work: &MigrateWork,
    report: &MigrateReport,
) -> Result<String, (Reason, String)> {
    let result = record_result(state, work, report);
    // The displaced files get their version last, so that the dataset's first version is its own.
    undo::record_displaced(state, work, report);
    undo::note_unkept(state, work, report);
    accounts::note_left_behind(state, work, report);
    result
}

fn record_result(
    state: &mut State<'_>,
    work: &MigrateWork,
    report: &MigrateReport,
) -> Result<String, (Reason, String)> {
    let now = state.inputs.now;
    let spec = &state.inputs.operation.spec;
    let is_complete = report.phase == MigratePhase::Done;
    accounts::record(state, work, report);
    let result = report.result.as_deref().cloned().unwrap_or_default();
    rules::remarks(&result.changes, result.stopped_by).into_iter().for_each(|remark| state.note(remark));
    if result.has_rewrites && work.root.is_none() {
        state.note("files had other bytes than in the copy, but the same size and time");
    }
    // Do not advise `--delete-foreign` for a sync of a single file, or one with `noDelete`. Its target may be shared
    // with the copies of other sources, whose files that option would remove.
    let may_share_target = spec.no_delete || result.account().source <= 1;
    let advises_delete_foreign =
        location_sync::applies(state.inputs.operation) && !spec.delete_foreign && !may_share_target;
    if advises_delete_foreign {
        accounts::advise_exact_mirror(state);
    }
    // With `maxDelete`, an agent treats a missing prefix as empty, so the hub must check for an empty source itself.
    let had_files = state.inputs.dataset.is_some_and(rescan::expects_files)
        || (spec.max_delete.is_some() && state.dataset_status.files > 0);
    let sync_options = state.action.sync();
    // Keys such as `a//b` are in no version, but show that the source is still there.
    let has_keys = result.account.is_some_and(|account| account.equal + account.copied > 0);
    let expects_files = had_files && !has_keys && !state.action.mirror().allow_empty && state.status.version.is_none();
    // With `allowStale`, a chosen version may be one that another target of the same operation has read from a stale
    // copy.
    let may_be_behind = is_stale(state, work) || (sync_options.allow_stale && !spec.version.is_empty());
    let selection_refusal = selection::refusal(state, work, report).filter(|_| is_complete);

    // Update the mirror's record: its object attributes, the versions that it keeps, and then its own version.
    note_attributes(state, work, report);
    protection::ended(state, work, report);
    let version = report.version.as_ref().map(|version| match state.home_of(work) {
        Some(_) if is_complete => state.share_root(work, report, version),
        _ => version.clone(),
    });
    let Some(copy) = state.home_of(work) else {
        return Err((Reason::StorageNotFound, "the dataset or the Storage was deleted meanwhile".to_owned()));
    };
    if let Some(refusal) = selection_refusal {
        return Err(refusal);
    }
    match &version {
        // The source is unexpectedly empty, so its volume may be unmounted. The limit on deletions does not catch this
        // in a first pass, where the mirror has nothing to delete.
        Some(version) if is_complete && version.totals.files == 0 && expects_files && !sync_options.no_delete => {
            return Err((Reason::SourceEmpty, format!("{UNEXPECTEDLY_EMPTY}, or sync with --allow-empty")));
        }
        Some(version) if is_complete => {
            copy_state::completed(copy, version, now);
            state.status.root = Some(version.root.clone());
            if version.totals.files == 0 && expects_files {
                // The source's volume may be unmounted, so the empty version does not become the current one.
                state.record_version(report, version);
                return Ok(format!("the source has no files, so nothing was copied to {}", work.target.uri));
            }
            // The mirror's version is added to the history, but must not replace a newer current version.
            if state.is_superseded(work, report) {
                state.record_version(report, version);
                if state.status.version.is_none() {
                    state.note("the source has changed again since");
                }
                return Ok(format!("{} {}", work.target.uri, accounts::verdict(state, "is synced")));
            }
            state.make_current(work, report, version);
            let outcome = match (may_be_behind, result.saw_source_change()) {
                (true, _) => "is synced from a copy, and may be behind the source",
                (false, true) => "is synced",
                (false, false) => "is up to date",
            };
            let outcome = accounts::verdict(state, outcome);
            if version.totals.files == 0 && result.account().source == 0 {
                state.note("the source has no files, or its filter selects none");
            }
            return Ok(format!("{} {outcome}", work.target.uri));
        }
        Some(version) => copy_state::left_unfinished(copy, version, now),
        None => interrupt_mirror(state, work, report.kept),
    }

    // The pass has not completed the mirror.
    let (reason, message) = why_incomplete(work, report);
    let message = message + &state.blame_source(work, &reason);
    Err((reason, message))
}

/// Returns the failure reason and message for a sync pass that has not brought its target up to date.
pub(crate) fn why_incomplete(work: &MigrateWork, report: &MigrateReport) -> (Reason, String) {
    let result = report.result.as_deref().cloned().unwrap_or_default();
    let pass_rules = work.mirror().map_or_else(MirrorRules::default, |mirror| mirror.rules);
    let stopped = |effect: &str| {
        let refusal = pass_rules.refusal(&result.changes).unwrap_or(Refusal::TooManyDeletions);
        let (reason, why) = rules::explain(refusal, &pass_rules, &result.changes);
        (reason, format!("{effect}: {why}"))
    };
    match (result.stopped_by, failure(report)) {
        (Some(Limit::Deletions), _) => stopped("nothing was changed"),
        (Some(Limit::DeletionsAfterCopying), _) if pass_rules.delete_before => {
            stopped("the remaining removals were stopped")
        }
        (Some(Limit::DeletionsAfterCopying), _) => stopped("nothing was removed"),
        (None, (Reason::Incomplete, _)) if result.files.failed > 0 => {
            let entries = count(result.files.failed, "entry", "entries");
            (Reason::Incomplete, format!("{entries} could not be copied to {}", work.target.uri))
        }
        (_, (reason, message)) => (reason, message.to_owned()),
    }
}
