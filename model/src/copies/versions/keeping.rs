//! ③ Decides whether the files of a tagged version survive changes of the dataset's sources.

use std::collections::BTreeSet;

use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy, DatasetStatus};

use super::record::is_held;

/// How many times a copy is searched for the files of a tagged version. One search is not enough, because the first
/// pass after the tag may have listed the sources too early.
const COMPARISONS: usize = 2;

/// Whether the files of a tagged version are safe in a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Keeping {
    /// The files are kept, in the Storages with these names.
    Kept(Vec<String>),
    /// It is not known yet. The message says what the answer waits for.
    Pending(String),
    /// The files are not kept. The message says why, and what to do.
    NotKept(String),
}

/// Whether some copy would preserve a tagged version's files when the sources change. If none would, the result says
/// what is awaited or what the user can do. `version` need not be tagged yet.
pub fn keeping(dataset: &Dataset, version: &Version) -> Keeping {
    const NO_COPY: &str = "no Storage has a copy of it";
    let Some(status) = &dataset.status else { return Keeping::NotKept(NO_COPY.to_owned()) };
    let mut storages = BTreeSet::new();
    let mut pending_answer = None;
    let mut negative_answer = None;
    for answer in status.homes.iter().filter_map(|copy| keeping_in(dataset, copy, version)) {
        match answer {
            Keeping::Kept(names) => storages.extend(names),
            Keeping::Pending(_) => pending_answer = Some(answer),
            Keeping::NotKept(_) => negative_answer = Some(answer),
        }
    }
    if !storages.is_empty() {
        return Keeping::Kept(storages.into_iter().collect());
    }
    // No copy keeps the files yet. The rest decides whether one still may, and otherwise what the user can do.
    let is_at_sources = status.version_at_sources().is_some_and(|other| other.number == version.number);
    let mut ready_copies =
        status.homes.iter().filter(|copy| copy.state == CopyState::Ready && !dataset.has_source_in(copy));
    if !version.tags.is_empty()
        && let Some(copy) = ready_copies.find(|copy| may_have_files_of(status, copy, version))
    {
        return Keeping::Pending(format!("the copy in {} is being searched for its files", copy.storage));
    }

    // An answer about an existing copy takes precedence. Without one, the advice depends on whether an operation or a
    // rule is copying the dataset, and on where the files still exist.
    let rules = status.protection.iter().flat_map(|protection| &protection.rules);
    let working_rule =
        rules.filter(|state| !state.rule.is_empty() && !state.stalled).map(|state| format!("rule {}", state.rule));
    let mut copiers = status.operation_ref.values().cloned().chain(working_rule);
    pending_answer.or(negative_answer).unwrap_or_else(|| match copiers.next() {
        Some(names) if is_at_sources => {
            Keeping::Pending(format!("{NO_COPY} yet; it is kept if {names} copies it before the source changes"))
        }
        None if is_at_sources => Keeping::NotKept(format!(
            "{NO_COPY}: run `fluvial sync {} --to STORAGE` before the source changes",
            argument(dataset, version)
        )),
        _ if version.only_cached => Keeping::NotKept(format!(
            "{NO_COPY}, and only the cache of cluster {} has it: run `fluvial sync {} --to STORAGE`",
            version.cached_in.join(", "),
            argument(dataset, version)
        )),
        _ if status.has_all_files_at_sources(version) => Keeping::NotKept(format!(
            "{NO_COPY}: run `fluvial sync {} --to STORAGE` while its files are unchanged at the source",
            dataset.metadata.name
        )),
        _ => Keeping::NotKept(format!("{NO_COPY}, and the source has changed since: only a backup can bring it back")),
    })
}

/// Whether a copy should be searched for the files of `version`. That is so if the copy has a later version that may
/// only have added files, and has not been compared with `version` yet.
pub(crate) fn may_have_files_of(status: &DatasetStatus, copy: &DatasetCopy, version: &Version) -> bool {
    let has_grown = |copied_version: &Version| {
        copied_version.number > version.number
            && copied_version.files >= version.files
            && copied_version.bytes >= version.bytes
    };
    // The roots that the copy had when earlier searches found files of `version` lacking.
    let searched_roots = copy.keeping.lacking.get(&version.root).map_or(&[][..], Vec::as_slice);
    let has_search_left = searched_roots.len() < COMPARISONS && !searched_roots.contains(&copy.root);
    let can_copy_keep_files = copy.outage.is_none() && copy.claim.conflict.is_none();
    let is_version_searchable = || !version.lacks_manifest && (version.digested || !is_held(status, version));
    status.version_of(&copy.root).is_some_and(has_grown)
        && !copy.has_files_of(version)
        && is_version_searchable()
        && can_copy_keep_files
        && has_search_left
}

/// Whether one copy would preserve the files of `version` when the sources change, and if not, why. `None` if the copy
/// has nothing of the version or is being removed.
pub(crate) fn keeping_in(dataset: &Dataset, copy: &DatasetCopy, version: &Version) -> Option<Keeping> {
    let root = &version.root;
    let storage = &copy.storage;
    if copy.state == CopyState::Removing || !(copy.root == *root || copy.kept.contains(root)) {
        return None;
    }
    let migration_advice =
        || format!("run `fluvial migrate {} --to STORAGE` before it changes", argument(dataset, version));
    // Each branch yields a reason for `NotKept`, except the two that return another answer.
    Some(Keeping::NotKept(if let Some(path) = copy.keeping.damaged.get(root) {
        format!(
            "the copy in {storage} lacks files of it, such as {path:?}: only another copy or a backup can bring them back"
        )
    } else if let Some(outage) = &copy.outage {
        let advice = if outage.is_missing() { "sync the dataset there again" } else { "try again when it is back" };
        format!("the copy in {storage} cannot be read ({}): {advice}", outage.message)
    } else if copy.state == CopyState::Damaged && copy.claim.conflict.is_some() {
        format!("the copy in {storage} has changed without this hub: see what it has with `fluvial verify --take-over`")
    } else if copy.state == CopyState::Damaged {
        format!("the copy in {storage} is damaged: repair it with `fluvial verify --repair`")
    } else if dataset.has_source_in(copy) {
        format!(
            "the copy in {storage} is the dataset's source, whose writers set nothing aside: {}",
            migration_advice()
        )
    } else if copy.kept.contains(root) || (copy.state == CopyState::Ready && copy.keeping.pass.is_none()) {
        return Some(Keeping::Kept(vec![storage.clone()]));
    } else if let Some(operation) = &copy.keeping.pass {
        return Some(Keeping::Pending(format!(
            "{operation} is updating the copy in {storage}; the end of its pass shows whether it had replaced any file yet"
        )));
    } else {
        format!("an unfinished sync has changed the copy in {storage}: the next sync keeps what is left of it")
    }))
}

/// The version as a command-line argument, such as `NAME@3 -n NAMESPACE`.
fn argument(dataset: &Dataset, version: &Version) -> String {
    let namespace = &dataset.metadata.namespace;
    let name = &dataset.metadata.name;
    let namespace = if namespace == "default" { String::new() } else { format!(" -n {namespace}") };
    format!("{name}@{}{namespace}", version.number)
}
