//! ③ Adds a version to those that a mirror keeps. Its files go straight into the area, so the mirror's readers notice nothing.

use super::context::{Next, State, failure};
use super::start::{self, Request};
use super::{cheapest, guards, location};
use crate::desired::{Keep, MigrateWork, Task};
use crate::kinds::{Dataset, Home, HomeState, MigrateVerify, OperationPhase};
use crate::report::MigrateReport;
use crate::route::{self, NoRoute};
use crate::transfer::Payload;
use crate::{budget, hold_up, kept, reads};

pub(super) fn begin(state: &mut State<'_>, dataset: &Dataset) -> Next {
    let inputs = state.inputs;
    let Some((target, version)) = state.storage().zip(state.chosen.as_ref().map(|it| it.version.clone())) else {
        return state.fail("Invalid", "only a version that is named can be added to those that a mirror keeps");
    };
    let uri = match location::target_uri(inputs.operation, dataset, target) {
        Ok(uri) => uri,
        Err(why) => return state.fail("Invalid", &why),
    };
    let mut homes = state.known.homes.iter().filter(|home| home.state == HomeState::Ready);
    let home = homes.find(|home| home.is_in(target) && home.uri == uri.to_string()).cloned();
    let Some((area, home)) = home.and_then(|home| Some((kept::area(&home, target)?, home))) else {
        return state.fail("NoCopy", &format!("{uri} is not a complete mirror with a place for earlier versions"));
    };
    if let Err(next) = guards::check_claim(state, &home) {
        return next;
    }
    if let Some(task) = &home.keeping.maintenance {
        return state.wait(format!("waiting until {} has maintained the kept files", task.cluster));
    }
    let suppliers = state.known.homes.iter().filter(|other| other.id() != home.id() && other.supplies(&version));
    let sources: Vec<_> = suppliers.clone().filter_map(|it| kept_source(state, it, &version.root)).collect();
    // At most: the files in which the version differs from the mirror are not known here.
    let bytes = suppliers.map(|it| if it.root == version.root { version.bytes } else { it.kept_bytes }).min();
    let Some(bytes) = bytes.filter(|_| !sources.is_empty()) else {
        return state.fail(reads::VERSION_GONE, &reads::version_gone(dataset, &version));
    };
    let prices = cheapest::prices(state, dataset, MigrateVerify::Checksum);
    let route = match cheapest::route(state, &prices, &sources, target) {
        Ok(route) => route,
        Err(NoRoute { reasons, may_change: true }) => {
            hold_up::wait_for_agent(&mut state.status.operation, &reasons, inputs.now);
            return Next::Idle;
        }
        Err(none) => return state.fail("NoRoute", &none.reasons.join("; ")),
    };
    let request = Request { dataset, target, uri, task: Task::Check, verify: MigrateVerify::Checksum };
    let (mut plan, payload) = (start::plan(&request, &route), Payload::of_totals(bytes.min(version.bytes), 1));
    prices.fill(&mut plan, &route, target, &prices.through_agent(&route, payload, payload), 1);
    let charge = budget::cost_of(state.status.plan.insert(plan));
    let mut work = MigrateWork { root: Some(home.root.clone()), ..start::work(state, &request, &route) };
    if let Some(pass) = &mut work.pass {
        (pass.keep, pass.imports_kept) = (Some(Keep { area, roots: vec![version.root.clone()] }), true);
    }
    if let Some(home) = state.home_of(&work) {
        kept::add(&mut home.keeping.written_for, &version.root);
    }
    let next = start::assign(state, &route, work);
    state.charge = matches!(next, Next::Assign(..)).then_some(charge);
    next
}

/// A copy as the source of a version, in a way that outlasts its passes if it has an area.
fn kept_source(state: &State<'_>, home: &Home, root: &str) -> Option<route::Source> {
    let storages = state.inputs.storages;
    route::version_source(home, storages, root).or_else(|| route::home_source(home, storages))
}

/// Records what the area has now. A file that its origin has lost counts as lost there too, so the next import reads another.
pub(super) fn ended(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> Next {
    let Some(inventory) = report.result.as_ref().and_then(|result| result.inventory.as_ref()) else {
        let (reason, message) = failure(report);
        return state.fail(reason, message);
    };
    let Some(home) = state.home_of(work) else {
        return state.fail("StorageNotFound", "the dataset or the Storage was deleted meanwhile");
    };
    inventory.versions.iter().for_each(|(root, _)| _ = home.keeping.damaged.remove(root));
    kept::record(home, inventory);
    let roots: Vec<String> = inventory.versions.iter().map(|(root, _)| root.clone()).collect();
    let version = kept::describe(&state.known, &roots);
    let Some((root, path)) = inventory.versions.iter().find_map(|(root, path)| Some((root, path.as_ref()?))) else {
        return state.finish(OperationPhase::Complete, "Kept", &format!("{} now keeps {version}", work.target.uri));
    };
    for origin in &mut state.known.homes {
        if work.sources.iter().any(|source| source.place(&origin.cluster) == origin.place()) {
            kept::note_lost_file(origin, root, path);
        }
    }
    state.fail("Damaged", &format!("the copy that was read has lost {path:?} of {version}; its other files are kept"))
}
