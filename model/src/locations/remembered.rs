//! Decides how a command opens the ends of an earlier sync or cutover.
//!
//! An end for which the command gives no options is opened as it was then. An end with options must be on the server
//! that they select, and gets their keys.

use fluvial_kinds::answers::locations::{LocationRequest, is_registered};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;

use super::access::Side;
use super::context::{Inputs, Location, Plan, Refusal};
use super::paths::path_in;
use super::stored::Stored;
use super::{source, target};
use crate::copies::cutover::end;

/// Whether the command gives any option for one side.
pub(super) fn has_options(request: &LocationRequest, side: Side) -> bool {
    let other_side = if side == Side::Source { "target." } else { "source." };
    request.options.keys().chain(request.secret_options.0.keys()).any(|key| !key.starts_with(other_side))
}

/// Whether the command has its own keys for a location. Temporary keys from the environment count, because the stored
/// ones may have expired.
pub(super) fn has_own_access(inputs: &Inputs<'_>, location: &Location) -> bool {
    let end = &location.end;
    !end.uri.is_folder() && (has_options(inputs.request, end.side) || end.has_expiring_keys())
}

/// Whether the command may mean the server, or the machine, of a stored source or Storage.
pub(super) fn may_mean(inputs: &Inputs<'_>, stored: &Stored<'_>, location: &Location) -> bool {
    let end = &location.end;
    (!end.uri.is_folder() && !has_options(inputs.request, end.side)) || stored.is_on_server_of(inputs, location)
}

/// The dataset as it was before its cutover, if it has one.
pub(super) fn before_cutover(dataset: &Dataset) -> Option<Dataset> {
    dataset.cutover()?;
    let mut before = dataset.clone();
    before.status.iter_mut().for_each(end);
    Some(before)
}

/// Returns the location with which a stored source or Storage gets the command's keys, or `None` if it keeps its own.
/// `may_change` says that commands may edit it.
fn with_new_keys(
    inputs: &Inputs<'_>,
    stored: &Stored<'_>,
    location: &Location,
    may_change: bool,
    plan: &mut Plan,
) -> Result<Option<Location>, Refusal> {
    let end = &location.end;
    if !has_own_access(inputs, location)
        || location.probed.problem.is_some()
        || !stored.is_on_server_of(inputs, location)
    {
        return Ok(None);
    }
    let given = stored.explicit_difference(inputs, end);
    if !given.behaviour.is_empty() {
        let names = given.behaviour.join(", ");
        return Err(format!("{} keeps the options of the earlier command: leave out {names}", end.uri).into());
    }
    let is_dry_run = inputs.request.dry_run || inputs.sync.is_some_and(|spec| spec.common.dry_run);
    // On a shared fleet, a command without an endpoint matches any server, but its keys were tried on the default one.
    let lacks_endpoint = stored.options().contains_key("endpoint") && !end.options.contains_key("endpoint");
    if !may_change || is_dry_run || lacks_endpoint || stored.outlasts(end) {
        if !given.access.is_empty() {
            plan.warnings.push(format!(
                "{} is opened with its stored keys, not with {}",
                end.uri,
                given.access.join(", ")
            ));
        }
        return Ok(None);
    }
    let mut location = location.clone();
    stored.keep_behaviour(&mut location.end);
    Ok((!stored.difference(&location.end).is_empty()).then_some(location))
}

/// Returns a dataset with the command's keys, if it has any, for its source before any cutover.
pub(super) fn with_source_keys(
    inputs: &Inputs<'_>,
    dataset: &Dataset,
    location: &Location,
    plan: &mut Plan,
) -> Result<Dataset, Refusal> {
    let mut renewed = dataset.clone();
    let before = before_cutover(dataset).unwrap_or_else(|| dataset.clone());
    let Some(stored) = Stored::source(inputs, &before) else { return Ok(renewed) };
    if let Some(location) = with_new_keys(inputs, &stored, location, is_registered(&dataset.metadata), plan)? {
        let mount = &mut renewed.spec.mounts[0];
        mount.options.clone_from(&location.end.options);
        mount.encrypt_options = source::key_references(inputs.caller, dataset, &location);
        renewed.metadata.generation += i64::from(renewed.spec.mounts != dataset.spec.mounts);
        plan.resolved.secrets.push(source::secret(inputs.caller, dataset, &location));
    }
    Ok(renewed)
}

/// Adds a Storage to the plan for the copy at `location`. It may get the command's keys only if they `are_tried`.
pub(super) fn use_storage(
    inputs: &Inputs<'_>,
    storage: &Storage,
    location: &Location,
    are_tried: bool,
    plan: &mut Plan,
) -> Result<(), Refusal> {
    let keys_reach_all_copies = location.probed.may_use_parent
        || inputs.known.copies.get(&storage.metadata.name).is_none_or(|count| *count <= 1);
    let may_change = are_tried && target::is_changeable(inputs, storage) && keys_reach_all_copies;
    let mut renewed = storage.clone();
    if let Some(stored) = Stored::storage(inputs, storage)
        && let Some(location) = with_new_keys(inputs, &stored, location, may_change, plan)?
    {
        renewed = target::change(inputs, storage, &stored, &location, plan);
    }
    let path = path_in(storage, &location.end.uri);
    plan.resolved.storages.push((renewed, if path.is_empty() { "/".to_owned() } else { path }));
    Ok(())
}
