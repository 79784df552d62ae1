//! ③ Checks the sources that a dataset read before its cutover. An undo does this before it switches back, and so does
//! `verify` with `oldSource`.
//!
//! The pass is a dry run that opens only those sources, so it also works when the mirror or its Storage is gone.

use fluvial_base::copies::account::Account;
use fluvial_base::copies::transfer::Changes;
use fluvial_base::helpers::text::{count, number};
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{Cutover, Dataset, DatasetStatus, LeftOutEntries, OldSources};
use fluvial_kinds::kinds::data::storage::{Storage, StorageSpec};
use fluvial_kinds::kinds::operations::datamigrate::MigrateVerify;
use fluvial_kinds::kinds::operations::datamigrate::action::MigrateAction;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::uri::{Uri, redacted};

use crate::copies::{cutover, kept};
use crate::datasets::dataset_controller::rescan;
use crate::locations::has_given_patterns;
use crate::operations::migration::context::{Next, State, failure};
use crate::operations::migration::start::{self, Request};
use crate::operations::migration::wording::Wording;
use crate::protocol::desired::{Comparison, Endpoint, Pass};
use crate::protocol::report::{MigrateReport, PassResult};
use crate::routing::route::{self, Route, Source};

/// Returns what a cutover has recorded about the dataset's old sources. If it has no such record, the root and file
/// count come from the copy that became the source.
pub(super) fn recorded(dataset_status: &DatasetStatus, cutover: &Cutover) -> OldSources {
    let mirror = dataset_status.homes.iter().find(|copy| cutover::is_mirror(cutover, copy));
    let (root, files) = mirror.map_or((String::new(), dataset_status.files), |copy| (copy.root.clone(), copy.files));
    cutover.old_sources.clone().unwrap_or(OldSources { root, files, ..OldSources::default() })
}

/// The URIs of the sources in a dataset's spec, redacted and joined for a message.
fn names(dataset: &Dataset) -> String {
    dataset.spec.mounts.iter().map(|mount| redacted(&mount.mount_point).to_string()).collect::<Vec<_>>().join(", ")
}

/// Says why late writes cannot be copied after a sync back, and what to do instead.
pub(super) fn synced_back(new_source: &str) -> String {
    format!(
        "{new_source} has been synced back to the old source, and those files cannot be told from late writes; compare \
         both locations with `fluvial verify OLD NEW` and copy what is missing, or go back with `cutover --undo`"
    )
}

/// The dataset as it was before its cutover, with the patterns that it had then.
fn before_cutover(dataset: &Dataset, old_sources: &OldSources) -> Dataset {
    let mut dataset_before_cutover = dataset.clone();
    dataset_before_cutover.status.iter_mut().for_each(cutover::end);
    for (mount, patterns) in dataset_before_cutover.spec.mounts.iter_mut().zip(&old_sources.patterns) {
        // A sync back may have added this pattern since, and keeps old files behind it.
        let own_files =
            Some(kept::own_files()).filter(|own| mount.exclude.contains(own) && !patterns.exclude.contains(own));
        mount.include.clone_from(&patterns.include);
        mount.exclude.clone_from(&patterns.exclude);
        mount.exclude.extend(own_files);
    }
    dataset_before_cutover
}

/// The sources of a dataset as they were before its cutover.
pub(super) fn source(state: &State<'_>, dataset: &Dataset, old_sources: &OldSources) -> Option<Source> {
    route::own_sources(&before_cutover(dataset, old_sources), state.inputs.storages).pop()
}

/// The end of a verdict, which says what the check cannot see.
fn unseen(state: &State<'_>, dataset: &Dataset, cutover: &Cutover) -> String {
    let mounts = before_cutover(dataset, &recorded(&state.dataset_status, cutover)).spec.mounts;
    let mut remark = String::new();
    if mounts.iter().any(|mount| Uri::parse(&mount.mount_point).is_ok_and(|uri| uri.is_object_store())) {
        remark += "; a change of only an object's headers, metadata or tags is not checked";
    }
    if mounts.iter().any(has_given_patterns) {
        remark += "; files that the filter leaves out are neither copied nor checked";
    }
    if let Some(unchecked) =
        Wording::new(state.inputs.operation, dataset, &cutover.source.mount_point).unchecked(cutover)
    {
        remark += "; ";
        remark += &unchecked;
    }
    remark
}

/// Assigns a pass that lists the sources which the dataset read before its cutover, for an undo or a verification. It
/// also counts the changes between two `versions`, if they are given.
pub(crate) fn begin(state: &mut State<'_>, dataset: &Dataset, versions: Option<[String; 2]>) -> Next {
    let inputs = state.inputs;
    let Some((cutover, mirror)) = dataset.cutover().zip(route::mount_endpoints(dataset).pop()) else {
        return state
            .fail(Reason::NotCutOver, "the dataset reads from the sources in its spec, so it has no old source");
    };

    // Find an agent that can read the old sources.
    let old_sources = recorded(&state.dataset_status, cutover);
    let Some(source) = source(state, dataset, &old_sources) else {
        return fail_unlistable(state, dataset, "no agent can read such a source");
    };
    let can_read = |name: &&String| {
        inputs.clusters.get(*name).is_some_and(route::is_available)
            && source.is_granted_to(name, inputs.clusters, inputs.scope())
    };
    // Prefer the agent that made the last pass: its journal saves it from reading the files again.
    let candidate_clusters =
        std::iter::once(&old_sources.executor).chain(&source.cluster).chain(inputs.clusters.keys());
    let Some(executor) = candidate_clusters.into_iter().find(can_read).cloned() else {
        let source_cluster = source.cluster.as_deref().unwrap_or_default();
        let scope = inputs.scope();
        let why = if scope.may_use(source_cluster, true) {
            route::absence(source_cluster, inputs.clusters)
        } else {
            scope.refusal(source.cluster.as_deref())
        };
        return fail_unlistable(state, dataset, &why);
    };
    let is_verification = matches!(state.action, MigrateAction::VerifyOldSource(_));
    if is_verification && old_sources.root.is_empty() {
        return state.fail(Reason::NotChecked, "the record of what was cut over was deleted with its Storage");
    }

    // Build the pass. It writes no target, so the Storage is a placeholder.
    let target = &Storage::new("", "", StorageSpec::default());
    let uri = mirror.uri.clone();
    let request = Request { dataset, target, uri, verify: MigrateVerify::Checksum };
    let route = Route { name: "check", executor, source, relay: None, reasons: Vec::new() };
    let root = is_verification.then_some(old_sources.root);
    let pass = Pass::Compare(Comparison { root, versions, reads_source: start::reads_source(state) });
    let mut work = start::work(state, &request, &route, pass);
    if !is_verification && old_sources.is_synced_back {
        // The sync back has passed over these paths, so what the old source has there is no difference.
        for source in work.sources.iter_mut().filter(|source| source.path.is_empty()) {
            source.filter.exclude.extend(cutover.source.exclude.iter().cloned());
        }
    }
    // An undo also names what the filter leaves out of the new source, if this agent has just been able to scan that.
    let names_left_out = !is_verification
        && state.dataset_status.source_cluster.as_ref() == Some(&route.executor)
        && rescan::problem(&state.dataset_status, inputs.clusters).is_none()
        && inputs.storages.contains_key(&cutover.storage);
    work.target = if names_left_out { mirror } else { Endpoint { filter: Default::default(), ..mirror } };
    state.wait(format!("waiting until {} has listed {}", route.executor, names(dataset)));
    Next::Assign(route.executor, Box::new(work))
}

/// Fails the undo or the verification, because the old source cannot be listed.
fn fail_unlistable(state: &mut State<'_>, dataset: &Dataset, why: &str) -> Next {
    let problem = format!("the old source {} cannot be listed ({why})", names(dataset));
    if matches!(state.action, MigrateAction::UndoCutover(_)) {
        return refuse_undo(state, dataset, Reason::SourceUnreadable, &problem, "make it readable and try again");
    }
    state.fail(Reason::NotChecked, &problem)
}

/// Fails an undo with a message that says that the cutover is still in force, why, and what to do.
fn refuse_undo(state: &mut State<'_>, dataset: &Dataset, reason: Reason, problem: &str, remedy: &str) -> Next {
    let mirror = dataset.cutover().map_or("", |cutover| &cutover.source.mount_point);
    state.fail(reason, &format!("nothing was changed, and {mirror} is still the source: {problem}; {remedy}"))
}

/// Handles the pass that listed a dataset's sources from before its cutover. A verification ends here. An undo
/// continues, unless those sources are empty or have lost too many files.
pub(crate) fn ended(state: &mut State<'_>, report: &MigrateReport) -> Next {
    let Some((dataset, cutover)) = state.inputs.dataset.and_then(|dataset| Some((dataset, dataset.cutover()?))) else {
        return Next::Continue;
    };
    let Some(result) = &report.result else { return fail_unlistable(state, dataset, failure(report).1) };
    if !matches!(state.action, MigrateAction::UndoCutover(_)) {
        return verified(state, dataset, cutover, result);
    }
    let files_now = result.changes.at_source();
    let files_at_cutover = recorded(&state.dataset_status, cutover).files;
    let losses = Changes {
        removed: files_at_cutover.saturating_sub(files_now),
        previous_files: files_at_cutover,
        ..Changes::default()
    };
    if files_now == 0 && files_at_cutover > 0 {
        let problem =
            format!("the old source {} is empty, and had {files_at_cutover} files at the cutover", names(dataset));
        refuse_undo(state, dataset, Reason::SourceEmpty, &problem, "mount or restore it and try again")
    } else if losses.removes_too_many(state.inputs.operation.spec.max_delete) {
        let problem = format!(
            "the old source {} has {files_now} of the {files_at_cutover} files that were cut over",
            names(dataset)
        );
        let remedy = format!("to go back all the same, use --max-delete {}", losses.removed);
        refuse_undo(state, dataset, Reason::TooManyDeletions, &problem, &remedy)
    } else {
        Next::Continue
    }
}

/// Ends a verification of the old source. It fails if that source has changed since the cutover, could not be checked
/// in full, or has entries that the dataset lacks without the user's consent.
fn verified(state: &mut State<'_>, dataset: &Dataset, cutover: &Cutover, result: &PassResult) -> Next {
    let Changes { added, changed, removed, compared, unchanged, .. } = result.changes;
    // What a repair has copied stays in the status if this pass finds nothing wrong.
    let repair = std::mem::take(&mut state.status.passes.remark);
    let repaired = (state.status.changes.replace(result.changes), state.status.operation.report.take());
    state.status.operation.report = result.files.clone().non_empty();
    let source = names(dataset);
    let cutover_time = cutover.time;
    let new_source = &cutover.source.mount_point;
    let remark = result.files.remark();
    let account = Account::of_report(compared + unchanged, &result.files);
    let OldSources { left_out: left_out_at_cutover, removed: accepted_removals, is_repaired, is_synced_back, .. } =
        recorded(&state.dataset_status, cutover);
    let left_out_now = LeftOutEntries::of(&result.files);
    let allows_any_left_out = matches!(state.action, MigrateAction::VerifyOldSource(options) if options.allow_left_out);
    if added + changed > 0 || removed > accepted_removals {
        let command = Wording::new(state.inputs.operation, dataset, new_source).verify(" --repair");
        let remedy = if is_synced_back {
            synced_back(new_source)
        } else {
            format!("stop its writers, and copy their files to {new_source} with {command}")
        };
        let message = format!(
            "{repair}the old source {source} has been written to since the cutover at {cutover_time:.0}: {added} added, \
             {changed} changed, {removed} removed; {remedy}"
        );
        state.fail(Reason::SourceChanged, &message)
    } else if account.lacking() > left_out_now.count {
        state.fail(Reason::NotChecked, &format!("not all of the old source {source} could be checked{remark}"))
    } else if !allows_any_left_out && !left_out_at_cutover.covers(&left_out_now) {
        let recorded_text = match left_out_at_cutover.count {
            0 => "the cutover has recorded none".to_owned(),
            count => format!("they are not the {count} that the cutover left out"),
        };
        let message = format!(
            "the old source {source} has entries that {new_source} lacks, and {recorded_text}{remark}; save them \
             before you delete the old source, or accept their loss with --allow-left-out"
        );
        state.fail(Reason::LeftOut, &message)
    } else {
        let files = count(account.equal, "file", "files");
        let verdict = account.qualify(&if is_repaired {
            format!("has no write that was not copied to {new_source}")
        } else {
            format!("is as it was cut over at {cutover_time:.0}")
        });
        let (read, unseen) = (number(compared), unseen(state, dataset, cutover));
        let message = format!("{repair}the old source {source} {verdict} ({files}, {read} of them read){unseen}");
        if !repair.is_empty() {
            (state.status.changes, state.status.operation.report) = repaired;
        }
        state.finish(OperationPhase::Complete, Reason::Verified, &message)
    }
}
