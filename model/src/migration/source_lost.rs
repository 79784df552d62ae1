//! ③ A cutover whose source is gone: a copy is read in full, and becomes the source with the version that it has.
//!
//! Invariants: the old source is never written, so it loses nothing if it returns; a later version that some copy has is tagged, so
//! no sync from the new source destroys it.

use super::context::{Next, State};
use super::{check, cutover, guards};
use crate::dataset_controller::{derive_size_texts, rescan};
use crate::file_report::Reason;
use crate::kinds::datamigrate::CheckResult;
use crate::kinds::dataset::history::Version;
use crate::kinds::dataset::scanned;
use crate::kinds::{Dataset, Home, HomeState, MigrateVerify, OperationPhase};
use crate::uri::Uri;
use crate::{claims, kept, versions};

pub(super) fn begin(state: &mut State<'_>, dataset: &Dataset) -> Next {
    let (inputs, spec) = (state.inputs, &state.inputs.operation.spec);
    if let Some(engine) = state.known.engines.iter().find(|engine| engine.source) {
        return state
            .fail("Unsupported", &format!("{} holds the dataset's files: create a dataset on a copy", engine.name));
    }
    if let Some(rollback) = &state.known.rollback {
        let message = format!("it is rolled back to version {}: release that first", rollback.version);
        return state.fail("RolledBack", &message);
    }
    let (home, version) = match chosen(state, dataset) {
        Ok(chosen) => chosen,
        Err(why) => return state.fail("NoCopy", &why),
    };
    if state.status.copies.is_empty() && state.known.source_problem().is_none() && !dataset.sources().is_empty() {
        if let Some(why) =
            rescan::scan_first(&mut state.status.operation, &mut state.known, inputs.clusters, inputs.now)
        {
            return state.wait(why);
        }
        if rescan::problem(&state.known, inputs.clusters).is_none() && state.known.files > 0 {
            let message = format!(
                "its source can be listed, and has {} files; cut over without --source-lost, which copies the latest changes first",
                state.known.files
            );
            return state.fail("SourceNotLost", &message);
        }
    }
    let Some((storage, uri)) = inputs.storages.get(&home.storage).zip(Uri::parse(&home.uri).ok()) else {
        return state.fail("StorageNotFound", &format!("there is no Storage {}", home.storage));
    };
    state.status.version = Some(version.number);
    let files = format!("{} {}", version.files, if version.files == 1 { "file" } else { "files" });
    let described = format!("{} of {:.0} ({files})", kept::label(&version), known_at(&home, &version));
    if spec.dry_run {
        let message = format!(
            "planned only: {uri} in {} would be verified, and become the source with {described}",
            home.storage
        );
        return state.finish(OperationPhase::Complete, "DryRun", &message);
    }
    if let Some(pass) = &home.keeping.pass {
        return state.wait(format!("waiting until {pass} has stopped its pass over the copy in {}", home.storage));
    }
    if let Err(next) = guards::check_claim(state, &home) {
        return next;
    }
    let checked = match check::check(state, dataset, &home, MigrateVerify::ReadBack, true) {
        Ok(checked) => checked,
        Err(next) => return next,
    };
    if checked.result != CheckResult::Intact {
        let message = format!(
            "{}; the dataset's source is unchanged, so choose another copy with --to",
            check::describe(&checked)
        );
        return state.fail(&format!("{:?}", checked.result), &message);
    }
    let foreign = state.status.excluded.clone().unwrap_or_default();
    if checked.report.is_some_and(|report| report.count(Reason::Foreign) > foreign.len() as u64) {
        return state
            .fail("ForeignFiles", "the copy has too many other files to leave out of the dataset; move them away");
    }
    state.status.root = Some(home.root.clone());
    let mut status = cutover::switched(state, dataset, storage, &uri, &foreign);
    if let Err(next) = cutover::check_mounts(state, dataset, &status) {
        return next;
    }
    let loss = keep_later_version(&mut status, &version);
    versions::switch_to(&mut status, version.number, inputs.now);
    derive_size_texts(&mut status);
    // What the scans of the old source have found no longer holds.
    status
        .conditions
        .retain(|condition| ![scanned::CONDITION, rescan::AWAITING_FILES].contains(&condition.kind.as_str()));
    (status.scanned_root, status.source_absence, status.report) = (Some(home.root.clone()), None, None);
    status.observed_generation = dataset.metadata.generation;
    status.homes.iter_mut().filter(|it| it.id() == home.id()).for_each(claims::outdate);
    state.known = status;
    let name = &dataset.metadata.name;
    let message = format!(
        "the dataset now reads from {uri}, which was verified and has {described}{loss}; later changes at the old source are not \
         in it; if that returns, `fluvial verify {name} --old-source` lists them"
    );
    (state.status.passes.result, state.status.operation.scan) = (Some(message), None);
    cutover::await_scan(state)
}

/// When the sources were last known to have a copy's version.
fn known_at(home: &Home, version: &Version) -> jiff::Timestamp {
    version.replaced_time.map_or(version.time, |replaced| replaced.min(home.verified_time).max(version.time))
}

/// The copy that the operation names, is checking, or else the best one.
fn chosen(state: &State<'_>, dataset: &Dataset) -> Result<(Home, Version), String> {
    let (operation, checked) = (state.inputs.operation, state.status.copies.first());
    let path = operation.spec.to.storage.as_ref().map_or("", |to| to.path.trim_matches('/'));
    let is_named = |home: &Home| {
        operation.target().is_none_or(|storage| storage == home.storage)
            && (path.is_empty() || home.uri.ends_with(&format!("/{path}")))
            && checked.is_none_or(|copy| (&copy.storage, &copy.uri) == (&home.storage, &home.uri))
    };
    if let Some((home, version)) = dataset.successors().into_iter().find(|(home, _)| is_named(home)) {
        return Ok((home.clone(), version.clone()));
    }
    let others = state.known.homes.iter().filter(|home| is_named(home) && home.state != HomeState::Removing);
    let why = |home: &Home| {
        let state = if dataset.has_source_in(home) {
            "the source already".to_owned()
        } else {
            home.state_name().to_lowercase()
        };
        format!("the copy in {} is {state}", home.storage)
    };
    let reasons: Vec<String> = others.map(why).collect();
    let place = operation.target().map_or("any Storage".to_owned(), |name| format!("Storage {name}"));
    Err(if reasons.is_empty() { format!("the dataset has no copy in {place}") } else { reasons.join("; ") })
}

/// Tags the dataset's version if it is later than the new source's and a copy has it. Returns what a result says of that.
fn keep_later_version(status: &mut crate::kinds::DatasetStatus, taken: &Version) -> String {
    let is_later = |version: &&Version| {
        version.number != taken.number && (version.number == status.version || version.time > taken.time)
    };
    let holders = |version: &Version| -> Vec<&str> {
        let homes = status.homes.iter().filter(|home| home.state == HomeState::Ready && version.has_root(&home.root));
        homes.map(|home| home.storage.as_str()).collect()
    };
    let held = status.versions.iter().rev().filter(is_later).find(|version| !holders(version).is_empty());
    let Some((number, storages)) = held.map(|version| (version.number, holders(version).join(", "))) else {
        let is_behind = status.version != taken.number;
        return if is_behind {
            format!("; version {} was only at the old source", status.version)
        } else {
            String::new()
        };
    };
    let tag = format!("before-cutover-{number}");
    match versions::requests::tag(status, &tag, Some(&number.to_string()), false) {
        Ok(_) => format!("; the copy in {storages} has the later version {number}, which is kept with the tag {tag}"),
        Err(why) => {
            format!("; the copy in {storages} has the later version {number}, which could not be tagged: {why}")
        }
    }
}
