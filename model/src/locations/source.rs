//! Chooses, changes or registers the dataset for a source location.

use fluvial_base::copies::claim::DIRECTORY;
use fluvial_base::storage::source_filter::SourceFilter;
use fluvial_kinds::answers::locations::{LocationRequest, REGISTERED, system_secret_name};
use fluvial_kinds::kinds::core::SYSTEM_NAMESPACE;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetSpec, annotations};
use fluvial_kinds::kinds::parts::source::{EncryptOption, Mount};
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::sources::filter_flags::{ONLY_FILES, is_anchored};

use super::access::is_identity_option;
use super::context::{Inputs, Location, Plan, PlannedSecret, Refusal, is_changeable};
use super::stored::{Difference, Stored, mirror_at, references, source_at};
use super::{other_work, paths};
use crate::copies::kept::own_files;

/// The filter that a command asks for.
pub fn asked_filter(request: &LocationRequest) -> SourceFilter {
    // The AWS CLI needs `--exclude '*'` before an `--include`. Here an include leaves out all else by itself.
    let is_needless = |pattern: &str| pattern == own_files() || (pattern == "*" && !request.include.is_empty());
    let exclude = request.exclude.iter().filter(|pattern| !is_needless(pattern)).cloned().collect();
    SourceFilter { include: request.include.clone(), exclude, follow_links: request.follow_links }
}

/// The filter that a user has given a source, without the pattern that Fluvial adds.
fn given_filter(source: &Mount) -> SourceFilter {
    let mut filter = source.filter();
    filter.exclude.retain(|pattern| *pattern != own_files());
    filter
}

fn has_patterns(filter: &SourceFilter) -> bool {
    !filter.include.is_empty() || !filter.exclude.is_empty()
}

/// Whether a user has given a source any patterns.
pub(crate) fn has_given_patterns(source: &Mount) -> bool {
    has_patterns(&given_filter(source))
}

/// The filter that a user has given a dataset.
fn filter_of(dataset: &Dataset) -> SourceFilter {
    dataset.sources().first().map(given_filter).unwrap_or_default()
}

/// Whether a dataset's stored filter stays unchanged because the command edits one of the dataset's rules and gives no
/// filter of its own.
fn keeps_filter(inputs: &Inputs<'_>, dataset: &Dataset) -> bool {
    let Some(given) = &inputs.request.rule else { return false };
    let mut rules = inputs.known.rules.iter().filter(|rule| rule.metadata.namespace == dataset.metadata.namespace);
    let is_meant = |name: &str| given["metadata"]["name"].as_str().is_none_or(|given| given == name);
    asked_filter(inputs.request) == SourceFilter::default()
        && rules.any(|rule| is_meant(&rule.metadata.name) && rule.spec.datasets.names.contains(&dataset.metadata.name))
}

/// Writes the exclusion `/a/b` as `a/b`, which selects the same files.
fn in_one_spelling(mut filter: SourceFilter) -> SourceFilter {
    for pattern in &mut filter.exclude {
        if pattern.strip_prefix('/').is_some_and(|rest| is_anchored(rest) && !rest.starts_with(['!', '/'])) {
            pattern.remove(0);
        }
    }
    filter
}

/// Whether a dataset already has the filter that the command asks for, or keeps its own.
pub(super) fn has_wanted_filter(inputs: &Inputs<'_>, dataset: &Dataset) -> bool {
    let stored_filter = in_one_spelling(filter_of(dataset));
    let mut requested_filter = in_one_spelling(asked_filter(inputs.request));
    // A stored dataset may have the same flags without the pattern `ONLY_FILES`. Ignore it while other work reads the
    // dataset, so that repeating the command of an existing follower or rule still matches its dataset.
    if stored_filter != requested_filter && other_work::reads(inputs, dataset) {
        requested_filter.include.pop_if(|pattern| pattern == ONLY_FILES);
    }
    stored_filter == requested_filter || keeps_filter(inputs, dataset)
}

/// The dataset that would be registered for a location.
pub fn new_dataset(request: &LocationRequest, caller: &ObjectMeta, name: &str, location: &Location) -> Dataset {
    let end = &location.end;
    let mount = Mount {
        mount_point: end.uri.to_string(),
        path: "/".to_owned(),
        options: end.options.clone(),
        include: request.include.clone(),
        exclude: asked_filter(request).exclude,
        follow_links: request.follow_links,
        ..Mount::default()
    };
    let mut dataset = Dataset::new(&caller.namespace, name, DatasetSpec { mounts: vec![mount], ..Default::default() });
    let meta = &mut dataset.metadata;
    meta.inherit_creator(caller);
    meta.labels.insert(REGISTERED.to_owned(), "true".to_owned());
    if end.uri.is_folder() {
        meta.annotations.insert(annotations::SOURCE_CLUSTERS.to_owned(), location.cluster.clone());
    }
    dataset.spec.mounts[0].encrypt_options = key_references(caller, &dataset, location);
    dataset
}

/// Lists the options and filter flags in which the command differs from a dataset with the same source.
///
/// Temporary keys count as a difference in behaviour if they would replace lasting keys that other work relies on.
pub(super) fn difference(
    inputs: &Inputs<'_>,
    dataset: &Dataset,
    source: &Stored<'_>,
    location: &Location,
) -> Difference {
    let mut difference = source.difference(&location.end);
    if !has_wanted_filter(inputs, dataset) {
        difference.behaviour.push("--include, --exclude or --follow-links".to_owned());
    }
    if !difference.access.is_empty() && source.outlasts(&location.end) && other_work::reads(inputs, dataset) {
        difference.behaviour.push("keys that do not expire".to_owned());
    }
    difference
}

/// How many of a dataset's mirrors are at the command's targets, whether these are locations or named Storages.
fn copies_at_targets(inputs: &Inputs<'_>, dataset: &Dataset) -> usize {
    let located = inputs.target_locations().filter(|target| mirror_at(inputs, dataset, target).is_some());
    let homes = dataset.status.iter().flat_map(|status| &status.homes);
    located.count() + homes.filter(|copy| copy.mirror && inputs.request.targets.contains(&copy.storage)).count()
}

/// Whether the command may change a dataset freely: commands may edit it, no other work reads it, and all its copies
/// are at the command's targets.
pub(super) fn is_exclusive(inputs: &Inputs<'_>, dataset: &Dataset) -> bool {
    let copies = dataset.status.as_ref().map_or(0, |status| status.homes.len());
    is_changeable(dataset) && !other_work::reads(inputs, dataset) && copies_at_targets(inputs, dataset) >= copies
}

/// The datasets whose only source is `location`, best match first.
///
/// Datasets with copies at the command's targets are preferred, then those whose rule the command edits, then those
/// with equal options.
pub(super) fn candidates<'a>(inputs: &Inputs<'a>, location: &Location) -> Vec<(&'a Dataset, Stored<'a>)> {
    let is_current = |dataset: &&Dataset| {
        dataset.metadata.deletion_timestamp.is_none()
            && dataset.status.as_ref().is_none_or(|status| status.rollback.is_none())
    };
    let current_datasets = inputs.known.datasets.values().filter(is_current);
    let mut candidates: Vec<_> =
        current_datasets.filter_map(|dataset| Some((dataset, source_at(inputs, dataset, location)?))).collect();
    candidates.sort_by_key(|(dataset, source)| {
        (
            copies_at_targets(inputs, dataset) == 0,
            !keeps_filter(inputs, dataset),
            !difference(inputs, dataset, source, location).is_empty(),
        )
    });
    candidates
}

/// Whether the command can read a location through this dataset as it is, with the dataset's filter and stored keys.
fn serves(inputs: &Inputs<'_>, dataset: &Dataset, source: &Stored<'_>, location: &Location) -> bool {
    has_wanted_filter(inputs, dataset) && source.serves(inputs, location, is_changeable(dataset))
}

/// Whether an existing dataset can read the location with its stored keys, so that the command's keys are not needed.
pub(super) fn is_served(inputs: &Inputs<'_>, location: &Location) -> bool {
    candidates(inputs, location).first().is_some_and(|(dataset, source)| serves(inputs, dataset, source, location))
}

/// Returns the dataset for a source location: an existing one that fits as it is, an existing one that is changed to
/// match the command, or a new one.
pub(super) fn resolve(inputs: &Inputs<'_>, location: &Location, plan: &mut Plan) -> Result<Dataset, Refusal> {
    let candidates = candidates(inputs, location);

    // Warn if a dataset has this source with a filter, but the command gives none.
    if let Some((filtered_dataset, _)) = candidates.iter().find(|(dataset, _)| bypasses_filter(inputs, dataset)) {
        let SourceFilter { include, exclude, .. } = filter_of(filtered_dataset);
        let flag = |name: &'static str| move |pattern: &String| format!("--{name} '{pattern}'");
        let flags: Vec<_> = include.iter().map(flag("include")).chain(exclude.iter().map(flag("exclude"))).collect();
        let effect = if keeps_filter(inputs, filtered_dataset) {
            "and its rule keeps that filter"
        } else {
            "but this command has no filter and copies every file"
        };
        plan.warnings.push(format!(
            "dataset {} has this source with {}, {effect}",
            filtered_dataset.metadata.name,
            flags.join(" ")
        ));
    }

    // Return the first dataset that fits as it is, or choose the first that may be changed to fit.
    let mut dataset_to_change = None;
    for (dataset, source) in &candidates {
        if serves(inputs, dataset, source, location) {
            let identity = format!("the keys of dataset {}", dataset.metadata.name);
            plan.note_server(&source.uri, source.options(), &identity);
            return Ok((*dataset).clone());
        }
        let difference = difference(inputs, dataset, source, location);
        // New keys do not change the source's files, so a dataset may get them even if it has other copies that are
        // idle.
        let is_repeated = copies_at_targets(inputs, dataset) > 0 || inputs.targets.is_empty();
        let may_get_keys = !difference.access.iter().any(|name| is_identity_option(name))
            || (is_repeated && !other_work::is_being_copied_once(inputs, dataset))
            || (!other_work::reads(inputs, dataset) && source.is_on_server_of(inputs, location));
        let fits = is_changeable(dataset) && difference.behaviour.is_empty() && may_get_keys;
        if fits || is_exclusive(inputs, dataset) {
            dataset_to_change = Some(*dataset);
            break;
        }
    }
    plan.use_identity(inputs, location)?;
    // With --take-over, the dataset that owns the target's copy may get the new source. After a folder was renamed, it
    // thus keeps its name, versions and tags.
    let is_renamed = |dataset: &&Dataset| {
        inputs.takes_over()
            && !inputs.is_upload()
            && inputs.target_locations().any(|target| mirror_at(inputs, dataset, target).is_some())
            && is_exclusive(inputs, dataset)
    };
    Ok(match dataset_to_change.or_else(|| inputs.known.datasets.values().find(is_renamed)) {
        Some(dataset) => change(inputs, dataset, location, plan),
        None => register(inputs, location, plan),
    })
}

/// Whether a dataset's filter certainly selects every file that the command's does.
pub(super) fn selects_all(inputs: &Inputs<'_>, dataset: &Dataset) -> bool {
    let filter = filter_of(dataset);
    filter.is_empty() || filter == asked_filter(inputs.request)
}

/// Whether a dataset has filter patterns while the command gives none.
fn bypasses_filter(inputs: &Inputs<'_>, dataset: &Dataset) -> bool {
    has_patterns(&filter_of(dataset)) && !has_patterns(&asked_filter(inputs.request))
}

/// Whether a source contains, or is about to contain, the directory of a Storage with Fluvial's own files.
fn contains_storage(inputs: &Inputs<'_>, location: &Location) -> bool {
    let uri = &location.end.uri;
    let mut storages = inputs.known.storages.values().filter_map(|storage| Stored::storage(inputs, storage));
    location.probed.has_versions_directory
        || inputs.request.exclude.contains(&own_files())
        || inputs.target_locations().any(|target| uri.contains(&target.end.uri))
        || storages.any(|storage| uri.contains(&storage.uri) && storage.is_on_server_of(inputs, location))
}

/// Excludes Fluvial's directory of claims and kept versions from a source, unless it is excluded already.
fn leave_out_own_files(mount: &mut Mount) {
    if !mount.exclude.contains(&own_files()) {
        mount.exclude.push(own_files());
    }
}

/// The Secret that stores a location's secret options for its dataset. An administrator's keys are kept from the users
/// of the dataset's namespace.
pub(super) fn secret(caller: &ObjectMeta, dataset: &Dataset, location: &Location) -> PlannedSecret {
    let ObjectMeta { namespace, name, .. } = &dataset.metadata;
    let owner = format!("dataset.{name}");
    let (namespace, name) = if caller.trusted() == Some(true) && dataset.metadata.trusted() == Some(true) {
        (SYSTEM_NAMESPACE.to_owned(), system_secret_name(namespace, name))
    } else {
        (namespace.clone(), format!("{name}-options"))
    };
    PlannedSecret { namespace, name, owner, values: location.end.secrets.clone() }
}

/// A dataset's references to the keys in its [`secret`].
pub(super) fn key_references(caller: &ObjectMeta, dataset: &Dataset, location: &Location) -> Vec<EncryptOption> {
    let PlannedSecret { namespace, name, .. } = secret(caller, dataset, location);
    references(&location.end, if namespace == SYSTEM_NAMESPACE { SYSTEM_NAMESPACE } else { "" }, &name)
}

/// Plans a new dataset for a source location under a free name, with its Secret and the notes for the user.
fn register(inputs: &Inputs<'_>, location: &Location, plan: &mut Plan) -> Dataset {
    let is_taken = |name: &str| {
        inputs.known.datasets.contains_key(name)
            || plan.resolved.datasets.iter().any(|other| other.metadata.name == name)
    };
    let name = paths::free_name(&location.end.uri, is_taken);
    let mut dataset = new_dataset(inputs.request, inputs.caller, &name, location);
    dataset.metadata.uid = format!("planned-dataset-{name}");
    dataset.metadata.generation = 1;
    if contains_storage(inputs, location) {
        leave_out_own_files(&mut dataset.spec.mounts[0]);
    }
    plan.resolved
        .secrets
        .extend(Some(secret(inputs.caller, &dataset, location)).filter(|secret| !secret.values.0.is_empty()));
    if location.probed.has_versions_directory {
        let uri = &location.end.uri;
        plan.warnings
            .push(format!("{uri} has Fluvial's own {DIRECTORY}, which is not copied, with the earlier versions in it"));
    }
    plan.note_registered(inputs, &format!("dataset {name} for {}", location.end.uri));
    dataset
}

/// Returns an existing dataset with the command's source, filter and keys. Adds a note on what changes, and the new
/// Secret, to the plan.
fn change(inputs: &Inputs<'_>, old_dataset: &Dataset, location: &Location, plan: &mut Plan) -> Dataset {
    let name = &old_dataset.metadata.name;

    // Take the location, options and filter from the command, and the other settings from the old source.
    let mut requested_dataset = new_dataset(inputs.request, inputs.caller, name, location);
    let Mount { mount_point, options, include, exclude, follow_links, .. } = requested_dataset.spec.mounts.remove(0);
    let encrypt_options = key_references(inputs.caller, old_dataset, location);
    let old_mount = &old_dataset.spec.mounts[0];
    let mut mount =
        Mount { mount_point, options, encrypt_options, include, exclude, follow_links, ..old_mount.clone() };
    if keeps_filter(inputs, old_dataset) {
        mount.include.clone_from(&old_mount.include);
        mount.exclude.clone_from(&old_mount.exclude);
        mount.follow_links = old_mount.follow_links;
    }
    if old_mount.exclude.contains(&own_files())
        || (contains_storage(inputs, location) && !other_work::reads(inputs, old_dataset))
    {
        leave_out_own_files(&mut mount);
    }
    let mut dataset = old_dataset.clone();
    dataset.metadata.generation += i64::from(mount != *old_mount);
    dataset.spec.mounts = vec![mount];

    // Tell the user what changes. `difference` is `None` if the source is another location altogether.
    let dataset_label = format!("dataset {name}");
    let difference =
        source_at(inputs, old_dataset, location).map(|source| difference(inputs, old_dataset, &source, location));
    match &difference {
        None => {
            let clusters = requested_dataset.metadata.annotations.remove_entry(annotations::SOURCE_CLUSTERS);
            dataset.metadata.annotations.remove(annotations::SOURCE_CLUSTERS);
            dataset.metadata.annotations.extend(clusters);
            plan.note_changed(inputs, &dataset_label, &format!("source {}", location.end.uri));
        }
        Some(difference) if !difference.behaviour.is_empty() => {
            plan.note_changed(inputs, &dataset_label, "filter and options")
        }
        Some(difference) if difference.access.iter().any(|name| is_identity_option(name)) => {
            plan.note_changed(inputs, &dataset_label, "keys");
        }
        Some(_) => {}
    }
    let has_other_secret = dataset.spec.mounts[0].encrypt_options != old_mount.encrypt_options;
    if has_other_secret || difference.is_none_or(|difference| !difference.is_empty()) {
        plan.resolved.secrets.push(secret(inputs.caller, &dataset, location));
    }
    dataset
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slash_at_the_start_matters_only_in_a_pattern_without_another() {
        let filter =
            |pattern: &str| in_one_spelling(SourceFilter { exclude: vec![pattern.into()], ..Default::default() });
        assert_eq!(filter("/a/b"), filter("a/b"));
        for (anchored, other) in [("/a", "a"), ("/a/", "a/"), ("/!a/b", "!a/b")] {
            assert_ne!(filter(anchored), filter(other));
        }
    }
}
