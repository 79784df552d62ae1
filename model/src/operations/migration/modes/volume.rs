//! ③ Syncs into a PersistentVolumeClaim. The claim is updated in place like a mirror, but the hub does not record it as
//! a copy, because it belongs to an application that goes on to change it.

use fluvial_base::copies::transfer::UNLIMITED;
use fluvial_base::reporting::problem::UNEXPECTEDLY_EMPTY;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::operations::datamigrate::MigrateMode;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::registration;

use super::mirror;
use crate::datasets::dataset_controller::rescan;
use crate::operations::migration::context::{Next, State};
use crate::operations::migration::start::{self, Request, Task};
use crate::operations::migration::{accounts, external, location, rules, synced_claims, undo};
use crate::protocol::desired::MigrateWork;
use crate::protocol::report::{MigratePhase, MigrateReport};

/// Begins a pass into a PersistentVolumeClaim, after checking that its cluster is known and that it does not overlap
/// the dataset's source.
pub(crate) fn begin(state: &mut State<'_>, dataset: &Dataset) -> Next {
    let operation = state.inputs.operation;
    let Ok(Some(target)) = external::place(operation, dataset) else {
        return state.fail(Reason::Invalid, "the operation names no claim");
    };
    let uri = match location::target_uri(operation, dataset, &target) {
        Ok(uri) => uri,
        Err(why) => return state.fail(Reason::Invalid, &why),
    };
    let cluster = target.spec.cluster.as_str();
    if cluster.is_empty() {
        let message = format!("name the cluster that has {uri}, with --cluster (to.externalStorage.cluster)");
        return state.fail(Reason::Invalid, &message);
    }
    let mut own_sources = dataset.spec.readable_mounts().into_iter().map(|(_, source)| source);
    if registration::cluster_of(dataset) == Some(cluster)
        && let Some(source) = own_sources.find(|source| source.contains(&uri) || uri.contains(source))
    {
        let message = format!(
            "{uri} in cluster {cluster} overlaps the dataset's source {source}; choose another claim or --cluster"
        );
        return state.fail(Reason::Overlap, &message);
    }
    let mut sources = match mirror::sources(state, dataset, &target, &uri) {
        Ok(sources) => sources,
        Err(next) => return next,
    };
    // Until a scan has succeeded, the status does not say which cluster has the sources. Use the cluster that has
    // registered the dataset in that case.
    for source in sources.iter_mut().filter(|source| source.cluster.is_none() && state.dataset_status.root.is_none()) {
        source.cluster = registration::cluster_of(dataset).map(str::to_owned);
    }

    // Set the default limit on deletions: a copy deletes nothing.
    let can_keep = false;
    let mut rules = rules::of(state, can_keep);
    if operation.spec.mode == MigrateMode::Copy {
        rules.max_delete.get_or_insert(0);
    } else if rules.delete_foreign {
        // The default limit, half of the files, is too strict here. A new claim may hold only a few files that its
        // application has made, and closing a database can remove two of its three files. An empty source still stops
        // the pass.
        rules.max_delete.get_or_insert(UNLIMITED);
    }
    let task = Task::Mirror { previous_root: synced_claims::previous_root(state, cluster, &uri), rules };
    start::copy(state, &Request { dataset, target: &target, uri, verify: operation.spec.verify }, &task, &sources)
}

/// Whether a sync into a PersistentVolumeClaim may begin although the dataset's scan has failed. Unlike a scan, its
/// pass accepts links that point outside the source, and reports other faults itself.
pub(crate) fn lists_for_itself(state: &State<'_>, dataset: &Dataset) -> bool {
    let has_folder = dataset.spec.readable_mounts().into_iter().any(|(_, source)| source.is_local());
    let is_located = state.dataset_status.source_cluster.is_some() || registration::cluster_of(dataset).is_some();
    state.inputs.operation.target_claim().is_some()
        && rescan::failure(&state.dataset_status).is_some()
        && has_folder
        && is_located
}

/// Ends a sync into a PersistentVolumeClaim with the result of its pass. The files that a failed pass has copied stay
/// in the volume.
pub(crate) fn ended(state: &mut State<'_>, cluster: &str, work: &MigrateWork, report: &MigrateReport) -> Next {
    accounts::record(state, work, report);
    let result = report.result.as_deref().cloned().unwrap_or_default();
    rules::remarks(&result.changes, result.stopped_by).into_iter().for_each(|remark| state.note(remark));
    undo::note_unkept(state, work, report);
    let leftover_check = synced_claims::end(state, cluster, work, report);
    let Some(version) = report.version.as_ref().filter(|_| report.phase == MigratePhase::Done) else {
        let (reason, message) = mirror::why_incomplete(work, report);
        return state.fail(reason, &message);
    };
    let expects_files = state.inputs.dataset.is_some_and(rescan::expects_files) && state.status.version.is_none();
    let accepts_empty_source = state.action.mirror().allow_empty || state.action.sync().no_delete;
    if version.totals.files == 0 && expects_files && !accepts_empty_source {
        return state.fail(Reason::SourceEmpty, &format!("{UNEXPECTEDLY_EMPTY}, or sync with --allow-empty"));
    }
    accounts::advise_exact_mirror(state);
    if let Err(why) = leftover_check {
        return state.fail(Reason::ForeignFiles, &why);
    }
    state.status.root = Some(version.root.clone());
    let (reason, outcome) = if mirror::is_stale(state, work) {
        (Reason::SyncedFromCopy, "is synced from a copy, and may be behind the source")
    } else {
        (Reason::Synced, "is synced")
    };
    let outcome = accounts::verdict(state, outcome);
    let mut message = format!("{} in cluster {cluster} {outcome}", work.target.uri);
    message.extend(source_use(state, work, report).map(|remark| format!("; {remark}")));
    if let Some(pod) = &result.target_user {
        message += &format!("; pod {pod} started on the target before the sync had ended, and may have read old files");
    }
    state.finish(OperationPhase::Complete, reason, &message)
}

/// Returns a remark on whether pods used the source during a pass. Returns `None` unless the pass read a
/// PersistentVolumeClaim.
pub(crate) fn source_use(state: &State<'_>, work: &MigrateWork, report: &MigrateReport) -> Option<String> {
    work.sources.iter().find(|source| source.uri.is_claim())?;
    let of_relay = state.inputs.served.and_then(|served| served.source_users.as_ref());
    let of_pass = report.result.as_ref().and_then(|result| result.source_users.as_ref());
    let Some(pods) = of_pass.or(of_relay) else { return Some("whether a pod used the source is unknown".to_owned()) };
    Some(match &Vec::from_iter(pods.iter().map(String::as_str))[..] {
        [] => "no pod used the source".to_owned(),
        [only] => format!("pod {only} still used the source: stop it, and sync again"),
        several => format!("pods still used the source ({}): stop them, and sync again", several.join(", ")),
    })
}
