//! ③ Mode `sync`: passes over a mirror. A pass lists the sources itself, so it needs no scan, and counts as one.

use fluvial_base::problem::UNEXPECTEDLY_EMPTY;

use super::context::{Next, State, failure, set_version};
use super::running::interrupt_mirror;
use super::start::{self, Request, TOO_MANY_DELETIONS};
use super::{cheapest, follow, location, protection};
use crate::dataset_controller::rescan;
use crate::desired::{Endpoint, MigrateWork, Task};
use crate::kinds::operation::RequestedScan;
use crate::kinds::{Dataset, HomeState, MigrateMode, MigrateVerify, OperationPhase, Storage};
use crate::report::{MigratePhase, MigrateReport, Problem};
use crate::route::{self, Source};
use crate::transfer::Limit;
use crate::uri::Uri;

pub(super) fn begin(state: &mut State<'_>, dataset: &Dataset) -> Next {
    let (inputs, spec) = (state.inputs, &state.inputs.operation.spec);
    let Some(target) = state.storage() else { return state.fail("StorageNotFound", "the operation names no Storage") };
    let uri = match location::target_uri(inputs.operation, dataset, target) {
        Ok(uri) => uri,
        Err(why) => return state.fail("Invalid", &why),
    };
    if let Some(cutover) =
        dataset.cutover().filter(|it| it.storage == target.metadata.name && it.source.mount_point == uri.to_string())
    {
        let message =
            format!("{uri} has been the dataset's source since {:.0}, so nothing is copied to it", cutover.time);
        let has_arrived = spec.mode == MigrateMode::Cutover || (spec.follow.is_some() && state.status.passes.ended > 0);
        return state.finish(
            if has_arrived { OperationPhase::Complete } else { OperationPhase::Failed },
            "CutOver",
            &message,
        );
    }
    if !follow::is_due(state) {
        return Next::Idle;
    }
    if let Some(why) = location::overlap(state, dataset, target, &uri) {
        return state.fail("Overlap", &why);
    }
    let home = state.known.homes.iter().find(|home| home.is_in(target) && home.uri == uri.to_string()).cloned();
    let verify = match home.as_ref().map(|home| home.state) {
        Some(HomeState::Removing) => {
            return state.wait(format!("waiting until the previous mirror at {uri} is removed"));
        }
        Some(HomeState::Damaged) => MigrateVerify::ReadBack,
        _ => spec.verify,
    };
    if let Some(task) = home.as_ref().and_then(|home| home.keeping.maintenance.as_ref()) {
        return state
            .wait(format!("waiting until {} has removed the files that no version needs any more", task.cluster));
    }
    let sources = match sources(state, dataset, target, &uri) {
        Ok(sources) => sources,
        Err(why) => return state.wait(why),
    };
    let previous_root = home.as_ref().map(|home| home.root.clone()).filter(|root| !root.is_empty());
    let task = Task::Mirror { previous_root, max_delete: spec.max_delete };
    let mut next = start::copy(state, &Request { dataset, target, uri, task, verify }, &sources);
    if let Next::Assign(_, work) = &mut next
        && !work.is_dry_run()
    {
        if home.is_none() {
            // From now on the catalog knows whose the files at this path are.
            state.known.homes.push(state.new_home(target, work));
        }
        protection::begin(state, work);
    }
    next
}

/// The dataset's own sources, and its other current copies.
fn candidates(state: &State<'_>, dataset: &Dataset, uri: &Uri) -> (Vec<Source>, Vec<Source>) {
    let is_target = |source: &Source| source.is_mirror && source.endpoints.iter().any(|endpoint| endpoint.uri == *uri);
    let all = route::sources(dataset, state.inputs.storages).into_iter();
    all.filter(|source| !is_target(source)).partition(|source| source.root.is_none())
}

/// A follower's lag and a cutover's proof are about the sources themselves.
fn may_read_copies(state: &State<'_>) -> bool {
    let spec = &state.inputs.operation.spec;
    spec.mode == MigrateMode::Sync && spec.follow.is_none()
}

/// What the pass reads: the sources, or a copy if they are gone, out of reach or more expensive. The error says why it waits.
fn sources(state: &mut State<'_>, dataset: &Dataset, target: &Storage, uri: &Uri) -> Result<Vec<Source>, String> {
    if let Some(chosen) = &state.chosen {
        // A mirror that should have the version already cannot supply what it lacks of it.
        let is_itself = |it: &Endpoint| it.uri == *uri && it.version.as_ref().is_none_or(|version| version.is_present);
        let mut sources = chosen.sources.clone();
        sources.sort_by_key(|source| source.endpoints.iter().any(is_itself));
        return Ok(sources);
    }
    let (inputs, (own, copies)) = (state.inputs, candidates(state, dataset, uri));
    if let Some(why) = state.status.passes.source_problem.as_deref() {
        let remark = Some(rescan::version_remark(&state.known, Some(why)));
        state.status.operation.scan = Some(RequestedScan { remark, ..RequestedScan::default() });
        return Ok(copies);
    }
    let (prices, all) = (cheapest::prices(state, dataset, inputs.operation.spec.verify), [&own[..], &copies].concat());
    let rate = |sources| cheapest::route(state, &prices, sources, target).ok().map(|route| prices.rate(&route, target));
    let is_best = |own| state.known.has_unreadable_files() || !rate(&all).is_some_and(|best| prices.saves(own, best));
    let direct = rate(&own);
    if copies.is_empty() || !may_read_copies(state) || direct.is_some_and(is_best) {
        return rescan::running_scan(dataset, inputs.clusters, inputs.now).map_or(Ok(own), Err);
    }
    rescan::scan_first(&mut state.status.operation, &mut state.known, inputs.clusters, inputs.now)
        .map_or(Ok(if direct.is_some() { all } else { copies }), Err)
}

/// Whether a pass could not list the sources, and another is to read a copy instead.
pub(super) fn falls_back(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> bool {
    let (reason, message) = failure(report);
    let has_copy = state.dataset().is_some_and(|dataset| !candidates(state, &dataset, &work.target.uri).1.is_empty());
    let falls_back = reason == Problem::SOURCE_UNREADABLE && work.root.is_none() && has_copy && may_read_copies(state);
    if falls_back {
        state.status.passes.source_problem = Some(message.to_owned());
    }
    falls_back
}

/// Records a pass in the mirror's home. Returns its message, and with the reason if the mirror lacks anything.
pub(super) fn ended(
    state: &mut State<'_>,
    work: &MigrateWork,
    report: &MigrateReport,
) -> Result<String, (String, String)> {
    let (now, spec) = (state.inputs.now, &state.inputs.operation.spec);
    let (is_complete, remarks) = (report.phase == MigratePhase::Done, state.record_result(work, report));
    let result = report.result.as_deref().cloned().unwrap_or_default();
    let done = start::describe(&result.changes);
    let expects_files = spec.max_delete.is_none()
        && state.status.version.is_none()
        && state.inputs.dataset.is_some_and(rescan::expects_files);
    protection::ended(state, work, report);
    let Some(home) = state.home_of(work) else {
        return Err(("StorageNotFound".to_owned(), "the dataset or the Storage was deleted meanwhile".to_owned()));
    };
    match &report.version {
        // The limit on deletions cannot catch an unmounted volume in a first pass.
        Some(version) if is_complete && version.totals.files == 0 && expects_files => {
            return Err((Problem::SOURCE_EMPTY.to_owned(), UNEXPECTEDLY_EMPTY.to_owned()));
        }
        Some(version) if is_complete => {
            set_version(home, version, HomeState::Ready, now);
            state.status.root = Some(version.root.clone());
            if state.is_superseded(work, report) {
                state.record_version(report, version);
                let since = if state.status.version.is_none() { "; the source has changed again since" } else { "" };
                return Ok(format!("{} is synced: {done}{remarks}{since}", work.target.uri));
            }
            state.make_current(work, report, version);
            return Ok(format!("{} is up to date: {done}{remarks}", work.target.uri));
        }
        // A pass that changed nothing leaves whole the version that the mirror had, and damage must still be looked for.
        Some(version) if version.root == home.root || home.state == HomeState::Damaged => {
            set_version(home, version, home.state, home.verified_time);
        }
        Some(version) => set_version(home, version, HomeState::Incomplete, now),
        None => interrupt_mirror(state, work, report.kept),
    }
    let too_many = || start::too_many_deletions(&result.changes, spec.max_delete);
    let (reason, message) = match (result.stopped_by, failure(report)) {
        (Some(Limit::Deletions), _) => (TOO_MANY_DELETIONS, format!("nothing was changed: {}", too_many())),
        (Some(Limit::DeletionsAfterCopying), _) => (TOO_MANY_DELETIONS, format!("nothing was removed: {}", too_many())),

        (None, (Problem::INCOMPLETE, message)) => (Problem::INCOMPLETE, format!("{message}: {done}")),
        (_, (reason, message)) => (reason, message.to_owned()),
    };
    Err((reason.to_owned(), message + &remarks + &state.blame_source(work, reason)))
}
