//! Finds the earlier sync that a cutover means by its two locations.
//!
//! A bucket for which the cutover gives no options is on the server of that sync, and never on the default server,
//! which may have another bucket of the same name. The cutover gets only a dataset and a Storage that its caller could
//! have given by name.

use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::MigrateMode;
use fluvial_kinds::uri::Uri;

use super::context::{Argument, Inputs, Location, Plan, Refusal};
use super::notes::{address, require_usable};
use super::paths::argument;
use super::remembered::{self, before_cutover, has_options, has_own_access, may_mean};
use super::stored::Stored;
use super::{conflicts, moves, other_work, source, target};

/// A source, and the Storage to which it is synced or was cut over.
struct Pair<'a> {
    dataset: &'a Dataset,
    storage: &'a Storage,
    /// The dataset as it was while it read the source, if it has been cut over since.
    before: Option<Dataset>,
}

impl Pair<'_> {
    fn ends<'b>(&'b self, inputs: &Inputs<'b>) -> Option<[Stored<'b>; 2]> {
        let source = Stored::source(inputs, self.before.as_ref().unwrap_or(self.dataset))?;
        Some([source, Stored::storage(inputs, self.storage)?])
    }

    /// Whether the command may mean the servers of this pair.
    fn is_meant(&self, inputs: &Inputs<'_>, old: &Location, new: &Location) -> bool {
        self.ends(inputs).is_some_and(|[from, to]| may_mean(inputs, &from, old) && may_mean(inputs, &to, new))
    }

    fn describe(&self, inputs: &Inputs<'_>) -> Option<String> {
        let [from, to] = self.ends(inputs)?.map(|end| match address(&end.uri, end.options()) {
            server if server.is_empty() || end.uri.is_folder() => end.uri.to_string(),
            server => server,
        });
        Some(format!("dataset {} from {from} to {to}", self.dataset.metadata.name))
    }
}

/// The pairs with these URIs on any server. A Storage that the caller may not use is in none.
fn pairs<'a>(inputs: &Inputs<'a>, old: &Uri, new: &Uri) -> Vec<Pair<'a>> {
    let reads_old = |dataset: &Dataset| Stored::source(inputs, dataset).is_some_and(|source| source.uri == *old);
    let new_text = new.to_string();
    let mut found = Vec::new();
    for dataset in inputs.known.datasets.values().filter(|dataset| dataset.metadata.deletion_timestamp.is_none()) {
        if let Some(cutover) = dataset.cutover().filter(|cutover| cutover.source.mount_point == new_text)
            && let Some(storage) = inputs.known.storages.get(&cutover.storage)
            && let Some(before) = before_cutover(dataset).filter(reads_old)
        {
            found.push(Pair { dataset, storage, before: Some(before) });
        } else if reads_old(dataset) {
            let copies = dataset.status.iter().flat_map(|status| &status.homes);
            let mut storages: Vec<&Storage> = copies
                .filter(|copy| copy.mirror && copy.state != CopyState::Removing && copy.uri == new_text)
                .filter_map(|copy| inputs.known.storages.get(&copy.storage))
                .collect();
            // A sync records its copy only when its first pass begins.
            for operation in other_work::operations_of(inputs, dataset) {
                let targets = other_work::targets_of(inputs, operation).into_iter();
                let here =
                    targets.filter(|(_, uri)| operation.spec.mode == MigrateMode::Sync && uri.as_ref() == Some(new));
                storages.extend(here.map(|(storage, _)| storage));
            }
            storages.sort_by(|one, other| one.metadata.name.cmp(&other.metadata.name));
            storages.dedup_by(|one, other| one.metadata.name == other.metadata.name);
            found.extend(storages.into_iter().map(|storage| Pair { dataset, storage, before: None }));
        }
    }
    found
}

/// The two URIs of an ordinary cutover. `None` for any other command.
fn uris(inputs: &Inputs<'_>) -> Option<[Uri; 2]> {
    inputs.sync.filter(|spec| spec.mode == MigrateMode::Cutover && !moves::needs_known_pair(spec))?;
    let ([old], [new]) = (&inputs.request.sources[..], &inputs.request.targets[..]) else { return None };
    let parse = |text: &str| Uri::parse(text).ok().filter(|_| text.contains("://"));
    Some([parse(old)?, parse(new)?])
}

/// Whether `location` is opened only as an earlier sync opened it, so that the default server must not be tried.
pub(super) fn is_remembered(inputs: &Inputs<'_>, location: &Location) -> bool {
    !location.end.uri.is_folder()
        && !has_own_access(inputs, location)
        && uris(inputs).is_some_and(|[old, new]| !pairs(inputs, &old, &new).is_empty())
}

/// Plans a cutover that takes a server or a filter from the earlier sync of its two locations. `None` for any other
/// command.
pub(super) fn plan(inputs: &Inputs<'_>) -> Result<Option<Plan>, Refusal> {
    let (Some([old_uri, new_uri]), [Argument::Location(old)], [Argument::Location(new)]) =
        (uris(inputs), inputs.sources, inputs.targets)
    else {
        return Ok(None);
    };
    let (old, new) = (&**old, &**new);
    let is_reversed = |pair: &Pair<'_>| pair.before.is_some() && pair.is_meant(inputs, new, old);
    if old_uri != new_uri && pairs(inputs, &new_uri, &old_uri).iter().any(is_reversed) {
        return Err(moves::way_back(inputs, &argument(&old_uri), &argument(&new_uri)));
    }
    let all = pairs(inputs, &old_uri, &new_uri);
    let meant: Vec<&Pair<'_>> = all.iter().filter(|pair| pair.is_meant(inputs, old, new)).collect();
    let is_given = |location: &Location| has_options(inputs.request, location.end.side);
    let has_filter = !source::asked_filter(inputs.request).is_empty();
    let needs_server = [old, new].into_iter().any(|location| !location.end.uri.is_folder() && !is_given(location));
    let needs_filter = |pair: &Pair<'_>| {
        !has_filter && !is_given(old) && !is_given(new) && !source::has_wanted_filter(inputs, pair.dataset)
    };
    let pair = match meant[..] {
        [only] if needs_server || needs_filter(only) => only,
        _ if all.is_empty() || !needs_server => return Ok(None),
        _ => {
            let known: Vec<String> = all.iter().filter_map(|pair| pair.describe(inputs)).collect();
            return Err(Refusal::from(format!(
                "the servers of {old_uri} and {new_uri} are not clear from their earlier syncs ({}): name both with \
                 --option source.profile=NAME --option target.profile=NAME, or with source.endpoint, target.endpoint \
                 and their keys",
                known.join("; ")
            )));
        }
    };
    if has_filter && !source::has_wanted_filter(inputs, pair.before.as_ref().unwrap_or(pair.dataset)) {
        let why = "the filter of the earlier sync applies: leave out this one, or first sync with it";
        return Err(why.to_owned().into());
    }
    // Only a probe tells one object from a directory with one, and nothing beside the copy of one object may be removed.
    if inputs.sync.is_some_and(|spec| spec.delete_foreign)
        && !old_uri.is_folder()
        && !is_given(old)
        && pair.dataset.status.as_ref().is_none_or(|status| status.files <= 1)
    {
        let why =
            format!("{old_uri} may be one object: leave out --delete-foreign, or add --option source.profile=NAME");
        return Err(why.into());
    }
    for location in [old, new].into_iter().filter(|location| location.end.uri.is_folder() || is_given(location)) {
        require_usable(inputs.request, location)?;
    }
    if pair.before.is_none() {
        conflicts::check_other_work(inputs, pair.dataset, new, false)?;
    }
    resolve(inputs, pair, old, new).map(Some)
}

/// Plans with the pair's dataset and Storage. An end gets the command's keys only if an agent has tried them.
fn resolve(inputs: &Inputs<'_>, pair: &Pair<'_>, old: &Location, new: &Location) -> Result<Plan, Refusal> {
    let mut plan = Plan::default();
    let is_tried = inputs.is_own_fleet || !source::is_served(inputs, old);
    let dataset = if is_tried && pair.dataset.cutover().is_none() {
        remembered::with_source_keys(inputs, pair.dataset, old, &mut plan)?
    } else {
        pair.dataset.clone()
    };
    plan.resolved.datasets.push(dataset);
    let is_tried = inputs.is_own_fleet || !target::is_served(inputs, new);
    remembered::use_storage(inputs, pair.storage, new, is_tried, &mut plan)?;
    for (stored, location) in pair.ends(inputs).into_iter().flatten().zip([old, new]) {
        let uri = &location.end.uri;
        if uri.is_folder() && !stored.explicit_difference(inputs, &location.end).is_empty() {
            return Err(format!("{uri} keeps the options of the earlier sync: leave out the others").into());
        }
        if !has_own_access(inputs, location) {
            plan.note_server(uri, stored.options(), "the keys of the earlier sync");
        }
    }
    Ok(plan)
}
