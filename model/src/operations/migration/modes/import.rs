//! ③ Adds a version to the earlier versions that a mirror keeps. Its files go straight into the mirror's directory for
//! set-aside files, so the mirror's readers notice nothing.

use fluvial_base::copies::transfer::Payload;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy};
use fluvial_kinds::kinds::operations::datamigrate::MigrateVerify;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;

use crate::copies::kept;
use crate::operations::hold_up;
use crate::operations::migration::context::{Next, State, failure};
use crate::operations::migration::routes::cheapest;
use crate::operations::migration::start::{self, Request};
use crate::operations::migration::{location, preconditions};
use crate::protocol::desired::{Keep, MigrateWork, Pass};
use crate::protocol::report::MigrateReport;
use crate::routing::reads;
use crate::routing::route::{self, NoRoute, Source};
use crate::tenancy::budget;

/// Assigns a pass that reads the chosen version from another copy, and stores it among the earlier versions that the
/// target's synced copy (mirror) keeps.
pub(crate) fn begin(state: &mut State<'_>, dataset: &Dataset) -> Next {
    let inputs = state.inputs;
    let Some((target, version)) = state.storage().zip(state.chosen.as_ref().map(|chosen| chosen.version.clone()))
    else {
        return state.fail(Reason::Invalid, "only a version that is named can be added to those that a mirror keeps");
    };
    let uri = match location::target_uri(inputs.operation, dataset, target) {
        Ok(uri) => uri,
        Err(why) => return state.fail(Reason::Invalid, &why),
    };

    // The target must be a Ready mirror that has a directory for earlier versions, is ours, and is not being
    // maintained.
    let mut ready_copies = state.dataset_status.homes.iter().filter(|copy| copy.state == CopyState::Ready);
    let copy = ready_copies.find(|copy| copy.is_in(target) && copy.uri == uri.to_string()).cloned();
    let Some((kept_area, copy)) = copy.and_then(|copy| Some((kept::area(&copy, target)?, copy))) else {
        return state
            .fail(Reason::NoCopy, &format!("{uri} is not a complete mirror with a place for earlier versions"));
    };
    if let Err(next) = preconditions::check_claim(state, &copy) {
        return next;
    }
    if let Some(task) = &copy.keeping.maintenance {
        return state.wait(format!("waiting until {} has maintained the kept files", task.cluster));
    }

    // Find the other copies that have the version.
    let suppliers =
        state.dataset_status.homes.iter().filter(|other| other.id() != copy.id() && other.supplies(&version));
    let mut sources: Vec<_> =
        suppliers.clone().filter_map(|supplier| kept_source(state, supplier, &version.root)).collect();
    cheapest::prefer_attributes(state, &mut sources, target);
    // This is an upper bound, because the files in which the version differs from the mirror are not known here.
    let fewest_bytes =
        suppliers.map(|supplier| if supplier.root == version.root { version.bytes } else { supplier.kept_bytes }).min();
    let bytes = match fewest_bytes {
        Some(bytes) if !sources.is_empty() => bytes,
        _ => return state.fail(Reason::VersionGone, &reads::version_gone(dataset, &version)),
    };

    // Route and price the pass, then assign it.
    let prices = cheapest::prices(state, dataset, MigrateVerify::Checksum);
    let route = match cheapest::route(state, &prices, &sources, target) {
        Ok(route) => route,
        Err(no_route @ NoRoute { may_change: true, .. }) => {
            hold_up::wait_for_agent(&mut state.status.operation, &no_route, inputs.now);
            return Next::Idle;
        }
        Err(no_route) => return state.fail(Reason::NoRoute, &no_route.reasons.join("; ")),
    };
    let request = Request { dataset, target, uri, verify: MigrateVerify::Checksum };
    let mut plan = start::plan(&request, &route);
    let payload = Payload::of_totals(bytes.min(version.bytes), 1);
    prices.fill(&mut plan, &route, target, &prices.through_agent(&route, payload, payload), 1);
    let charge = budget::cost_of(state.status.plan.insert(plan));
    let pass = Pass::Import(Keep { area: kept_area, roots: vec![version.root.clone()] });
    let work = MigrateWork { root: Some(copy.root.clone()), ..start::work(state, &request, &route, pass) };
    if let Some(copy) = state.home_of(&work) {
        kept::add(&mut copy.keeping.written_for, &version.root);
    }
    let next = start::assign(state, &route, work);
    state.charge = matches!(next, Next::Assign(..)).then_some(charge);
    next
}

/// Builds a source that reads the version `root` from a copy. If the copy sets replaced files aside, the source
/// includes those, so that it stays valid while syncs update the copy.
fn kept_source(state: &State<'_>, copy: &DatasetCopy, root: &str) -> Option<Source> {
    let storages = state.inputs.storages;
    route::version_source(copy, storages, root).or_else(|| route::copy_source(copy, storages))
}

/// Ends the import of an earlier version into a mirror, and records which versions the mirror keeps now.
///
/// If a file was missing, the operation fails. The file is recorded as lost in the copy that was read, so the next
/// import reads another copy.
pub(crate) fn ended(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> Next {
    let Some(inventory) = report.result.as_ref().and_then(|result| result.inventory.as_ref()) else {
        let (reason, message) = failure(report);
        return state.fail(reason, message);
    };
    let Some(copy) = state.home_of(work) else {
        return state.fail(Reason::StorageNotFound, "the dataset or the Storage was deleted meanwhile");
    };
    for (root, _) in &inventory.versions {
        kept::clear_damage(copy, root);
    }
    kept::record(copy, inventory);
    let roots: Vec<String> = inventory.versions.iter().map(|(root, _)| root.clone()).collect();
    let versions_text = kept::describe(&state.dataset_status, &roots);
    let Some((root, path)) = inventory.versions.iter().find_map(|(root, path)| Some((root, path.as_ref()?))) else {
        return state.finish(
            OperationPhase::Complete,
            Reason::Kept,
            &format!("{} now keeps {versions_text}", work.target.uri),
        );
    };
    kept::note_lost_file_at(&mut state.dataset_status, &work.sources, root, path);
    state.fail(
        Reason::Damaged,
        &format!("the copy that was read has lost {path:?} of {versions_text}; its other files are kept"),
    )
}
