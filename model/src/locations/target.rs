//! Chooses, changes or registers the Storage for a target location.
//!
//! A new Storage is placed at the parent directory of the target, if that can be used. If the copy filled the whole
//! Storage, there would be no room beside it for its claim, and its earlier versions would lie inside it. A registered
//! Storage further up is not used, because another fleet would look for the claim in the parent directory.

use fluvial_kinds::answers::locations::{REGISTERED, is_registered};
use fluvial_kinds::kinds::core::SYSTEM_NAMESPACE;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy};
use fluvial_kinds::kinds::data::storage::{Storage, StorageSpec};
use fluvial_kinds::uri::Uri;

use super::access::is_identity_option;
use super::context::{Inputs, Location, Plan, PlannedSecret, Refusal};
use super::notes::require_usable;
use super::stored::{Stored, references};
use super::{other_work, paths};

/// The Storage that would be registered at `root` for a location.
pub fn new_storage(name: &str, root: &Uri, location: &Location) -> Storage {
    let spec = StorageSpec {
        uri: root.to_string(),
        cluster: location.cluster.clone(),
        options: location.end.options.clone(),
        encrypt_options: references(&location.end, SYSTEM_NAMESPACE, &secret(name, location).name),
        ..StorageSpec::default()
    };
    let mut storage = Storage::new("", name, spec);
    storage.metadata.labels.insert(REGISTERED.to_owned(), "true".to_owned());
    storage
}

/// The Secret that stores a location's secret options for the Storage of this name.
fn secret(storage: &str, location: &Location) -> PlannedSecret {
    PlannedSecret {
        namespace: SYSTEM_NAMESPACE.to_owned(),
        name: format!("{storage}-storage-options"),
        owner: format!("storage.{storage}"),
        values: location.end.secrets.clone(),
    }
}

/// Whether the command may edit a Storage: it was registered for a location, and the caller may register Storages.
pub(super) fn is_changeable(inputs: &Inputs<'_>, storage: &Storage) -> bool {
    is_registered(&storage.metadata) && inputs.may_register_storages
}

/// Whether the plan does not use this Storage yet. An operation makes only one copy in each Storage.
fn is_free(plan: &Plan, name: &str) -> bool {
    plan.resolved.storages.iter().all(|(taken, _)| taken.metadata.name != name)
}

/// The Storages that contain a location, the innermost first. A Storage at exactly that location comes last, because
/// the copy would take up all of it.
fn storages_containing<'a>(inputs: &Inputs<'a>, location: &Location, plan: &Plan) -> Vec<(&'a Storage, Stored<'a>)> {
    let uri = &location.end.uri;
    let all_storages = inputs.known.storages.values();
    let free_storages = all_storages
        .filter(|storage| storage.metadata.deletion_timestamp.is_none() && is_free(plan, &storage.metadata.name));
    let mut candidates: Vec<_> = free_storages
        .filter_map(|storage| Some((storage, Stored::storage(inputs, storage)?)))
        .filter(|(_, stored)| if inputs.is_single() { stored.uri.contains(uri) } else { stored.uri == *uri })
        .filter(|(_, stored)| stored.is_on_server_of(inputs, location))
        .collect();
    candidates.sort_by_key(|(_, stored)| (stored.uri == *uri, std::cmp::Reverse(stored.uri.path().len())));
    candidates
}

/// Whether the target is written with the stored keys of a Storage, so that the command's keys are not needed. This is
/// always so if the caller may not register Storages.
pub(super) fn is_served(inputs: &Inputs<'_>, location: &Location) -> bool {
    let found = storages_containing(inputs, location, &Plan::default());
    let serves =
        |(storage, stored): &(&Storage, Stored<'_>)| stored.serves(inputs, location, is_changeable(inputs, storage));
    !inputs.may_register_storages || (!found.is_empty() && found.iter().all(serves))
}

/// Chooses the Storage for a target at which the dataset has no copy yet: an existing one that fits as it is, or else
/// one that is registered for the target.
///
/// A caller who may not register Storages gets the innermost one that contains the target, or a refusal.
pub(super) fn for_new_copy(inputs: &Inputs<'_>, location: &Location, plan: &mut Plan) -> Result<Storage, Refusal> {
    let uri = &location.end.uri;
    let root = paths::parent(uri).filter(|_| inputs.is_single() && location.probed.may_use_parent);
    let root = root.unwrap_or_else(|| uri.clone());
    let candidates = storages_containing(inputs, location, plan);
    for (storage, stored_storage) in &candidates {
        if stored_storage.serves(inputs, location, is_changeable(inputs, storage)) {
            return use_as_it_is(inputs, storage, stored_storage, location, plan);
        }
    }
    if inputs.may_register_storages {
        return at_root(inputs, &root, location, plan);
    }
    if let Some((storage, stored_storage)) = candidates.first() {
        return use_as_it_is(inputs, storage, stored_storage, location, plan);
    }
    let storages = inputs.known.storages.iter().map(|(name, storage)| format!("{name} ({})", storage.spec.uri));
    let choices = storages.collect::<Vec<_>>().join(", ");
    let choices = if choices.is_empty() { "you have none".to_owned() } else { format!("choose one of {choices}") };
    Err(Refusal::from(format!(
        "{uri} lies in no Storage that you may use: {choices}. An administrator adds one with `fluvial storage \
         create NAME --uri {uri}` and `fluvial namespace allow {} --storage NAME`",
        inputs.caller.namespace
    )))
}

/// Chooses the Storage for a target that already holds a copy of dataset `owner`, and prefers the copy's present
/// Storage.
///
/// If that cannot be used, another one with the same root URI is chosen, so that the copy's ownership claim and kept
/// versions stay where they are.
pub(super) fn for_copy<'a>(
    inputs: &Inputs<'a>,
    owner: &'a Dataset,
    copy: &DatasetCopy,
    location: &Location,
    plan: &mut Plan,
) -> Result<Storage, Refusal> {
    let storage = inputs.known.storages.get(&copy.storage);
    let Some((storage, stored_storage)) =
        storage.and_then(|storage| Some((storage, Stored::storage(inputs, storage)?)))
    else {
        return for_new_copy(inputs, location, plan);
    };
    if !is_changeable(inputs, storage) || stored_storage.serves(inputs, location, true) {
        return use_as_it_is(inputs, storage, &stored_storage, location, plan);
    }
    let end = &location.end;
    let difference = stored_storage.difference(end);
    let work = other_work::on_copy(inputs, owner, copy);
    let is_exclusive = !other_work::uses(inputs, storage, 1);
    // A user gives a follower or a rule new keys by repeating the command. The Storage's other copies get these keys
    // too, so the keys must reach those copies and must not expire sooner.
    let keys_reach_all_copies =
        location.probed.may_use_parent || inputs.known.copies.get(&copy.storage).is_none_or(|count| *count <= 1);
    let may_take_keys = work.is_some_and(other_work::OtherWork::is_standing)
        || (stored_storage.has_agents_profile(inputs, end) && stored_storage.is_on_server_of(inputs, location))
        || !difference.access.iter().any(|name| is_identity_option(name));
    let may_renew_keys =
        may_take_keys && difference.behaviour.is_empty() && !stored_storage.outlasts(end) && keys_reach_all_copies;
    if !difference.behaviour.is_empty() {
        plan.warnings.push(format!(
            "the last sync to {} differed in {}; files that are up to date are not written again",
            end.uri,
            difference.behaviour.join(", ")
        ));
    }

    // Give the present Storage the command's options and keys, if that harms no other copy.
    if is_free(plan, &copy.storage) && (difference.is_empty() || is_exclusive || may_renew_keys) {
        plan.use_identity(inputs, location)?;
        return Ok(change(inputs, storage, &stored_storage, location, plan));
    }

    // Otherwise the copy must move to another Storage, which is refused while other work uses the copy.
    if let Some(work) = work {
        // Check the keys first, because keys that do not work are a likelier mistake than a conflict with other work.
        require_usable(inputs.request, location)?;
        let what_differs = if difference.behaviour.is_empty() {
            "keys than this command".to_owned()
        } else {
            format!("settings than this command ({})", difference.behaviour.join(", "))
        };
        let activity = format!("writes to {} with other {what_differs}", end.uri);
        let sync_by_name = inputs.command(&format!("sync {} --to {} --wait", owner.metadata.name, copy.storage));
        return Err(work.refuse(inputs, &activity, &format!("to sync with its settings, run {sync_by_name}")));
    }
    at_root(inputs, &stored_storage.uri, location, plan)
}

/// Plans to write through a Storage with its stored options and keys. Refuses if the user gave an option that changes
/// what is written, and warns if the user's keys go unused.
fn use_as_it_is(
    inputs: &Inputs<'_>,
    storage: &Storage,
    stored: &Stored<'_>,
    location: &Location,
    plan: &mut Plan,
) -> Result<Storage, Refusal> {
    let name = &storage.metadata.name;
    let end = &location.end;
    let difference = stored.explicit_difference(inputs, end);
    if !difference.behaviour.is_empty() {
        let flag = |option: &String| match end.options.get(option) {
            Some(value) => format!("--option {option}={value}"),
            None => format!("--secret-option {option}=VALUE"),
        };
        let flags = difference.behaviour.iter().map(flag).collect::<Vec<_>>().join(" ");
        return Err(Refusal::from(format!(
            "{} lies in Storage {name}, which has its own options: leave out {flags}, or have an administrator run \
             `fluvial storage set {name} {flags}`, which applies to all copies there",
            end.uri
        )));
    }
    if !difference.access.is_empty() {
        let unused = difference.access.join(", ");
        plan.warnings.push(format!("{} is written with the keys of Storage {name}, and not with {unused}", end.uri));
    }
    plan.note_server(&end.uri, stored.options(), &format!("the keys of Storage {name}"));
    Ok(storage.clone())
}

/// Returns a Storage at exactly `root` with the command's options. It reuses one with equal options, or else changes
/// one that is unused, or else registers a new one.
fn at_root(inputs: &Inputs<'_>, root: &Uri, location: &Location, plan: &mut Plan) -> Result<Storage, Refusal> {
    plan.use_identity(inputs, location)?;
    let mut candidates = storages_containing(inputs, location, plan);
    candidates
        .retain(|(storage, stored)| stored.uri == *root && is_changeable(inputs, storage) && !storage.spec.draining);
    let equal_storage = candidates.iter().find(|(_, stored)| stored.difference(&location.end).is_empty());
    // A rule for several datasets names the Storage itself as its target. Repeating its command with new keys must
    // update that Storage, even though it is in use.
    let gets_new_keys = |stored: &Stored<'_>| {
        !inputs.is_single() && stored.difference(&location.end).behaviour.is_empty() && !stored.outlasts(&location.end)
    };
    let find_changeable_storage =
        || candidates.iter().find(|(storage, stored)| !other_work::uses(inputs, storage, 0) || gets_new_keys(stored));
    if let Some((storage, stored)) = equal_storage.or_else(find_changeable_storage) {
        return Ok(change(inputs, storage, stored, location, plan));
    }
    let name = paths::free_name(root, |name| inputs.known.storages.contains_key(name) || !is_free(plan, name));
    let mut storage = new_storage(&name, root, location);
    storage.metadata.uid = format!("planned-storage-{name}");
    storage.metadata.generation = 1;
    plan.resolved.secrets.extend(Some(secret(&name, location)).filter(|secret| !secret.values.0.is_empty()));
    plan.note_registered(inputs, &format!("Storage {name} at {root}"));
    Ok(storage)
}

/// Returns an existing Storage with the command's options and keys. If these differ from the stored ones, adds the new
/// Secret to the plan, and also a note if the keys or an option that affects behaviour have changed.
pub(super) fn change(
    inputs: &Inputs<'_>,
    old_storage: &Storage,
    stored_storage: &Stored<'_>,
    location: &Location,
    plan: &mut Plan,
) -> Storage {
    let name = &old_storage.metadata.name;
    let mut storage = old_storage.clone();
    let difference = stored_storage.difference(&location.end);
    if difference.is_empty() {
        return storage;
    }
    let requested_spec = new_storage(name, &stored_storage.uri, location).spec;
    storage.spec.options = requested_spec.options;
    storage.spec.encrypt_options = requested_spec.encrypt_options;
    storage.metadata.generation += i64::from(storage.spec != old_storage.spec);
    plan.resolved.secrets.push(secret(name, location));
    if !difference.behaviour.is_empty() {
        plan.note_changed(inputs, &format!("Storage {name}"), "options");
    } else if difference.access.iter().any(|name| is_identity_option(name)) {
        plan.note_changed(inputs, &format!("Storage {name}"), "keys");
    }
    storage
}
