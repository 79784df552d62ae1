//! The operations and rules that depend on a dataset, a Storage or a copy. A command must not change what they do.

use fluvial_kinds::kinds::data::copyrule::FOR_RULE;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, DataMigrateSpec, StorageRef, TARGET_OF};
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::uri::Uri;

use super::context::{Inputs, Refusal};

/// An operation, or a CopyRule by its name, that already uses a dataset, Storage or copy of the command.
#[derive(Debug, Clone, Copy)]
pub(super) enum OtherWork<'a> {
    Operation(&'a DataMigrate),
    Rule(&'a str),
}

impl OtherWork<'_> {
    /// Whether the work continues until somebody stops it: a rule, a follower or a schedule.
    pub(super) fn is_standing(self) -> bool {
        match self {
            Self::Operation(operation) => {
                let is_stopping = operation.is_cancelled() || operation.metadata.deletion_timestamp.is_some();
                (operation.follows() || operation.repetition().is_some()) && !is_stopping
            }
            Self::Rule(_) => true,
        }
    }

    /// The refusal of a command that conflicts with this work. `does` describes the conflicting activity. For an
    /// operation, the advice is to cancel or await it. For a rule the advice is `instead`, because stopping a rule
    /// would affect its restore points.
    pub(super) fn refuse(self, inputs: &Inputs<'_>, does: &str, instead: &str) -> Refusal {
        let message = match self {
            Self::Rule(name) => format!("rule {name} {does}; {instead}"),
            Self::Operation(operation) => {
                let name = &operation.metadata.name;
                let advice = if self.is_standing() || operation.is_pause_requested() {
                    format!("stop it first with {}", inputs.command(&format!("op cancel {name}")))
                } else {
                    format!("let it end first, with {}", inputs.command(&format!("op wait {name}")))
                };
                format!("operation {name} {does}; {advice}")
            }
        };
        Refusal { message, is_temporary: !self.is_standing() }
    }
}

/// Whether two syncs have the same flags. `takeOver` does not count, since it is consent for the first pass only.
pub(super) fn have_same_flags(one: &DataMigrateSpec, other: &DataMigrateSpec) -> bool {
    let DataMigrateSpec { from, to, take_over, .. } = other.clone();
    DataMigrateSpec { from, to, take_over, ..one.clone() } == *other
}

/// A dataset's unfinished DataMigrates. Those that users have started come first.
pub(super) fn operations_of<'a>(inputs: &Inputs<'a>, dataset: &Dataset) -> Vec<&'a DataMigrate> {
    let dataset_key = Some((dataset.metadata.namespace.as_str(), dataset.metadata.name.as_str()));
    let mut operations: Vec<_> =
        inputs.known.operations.iter().filter(|operation| operation.dataset() == dataset_key).collect();
    operations.sort_by_key(|operation| (is_derived(operation), !OtherWork::Operation(operation).is_standing()));
    operations
}

/// The Storages that an operation writes to, each with the copy's URI if the operation names a path.
pub(super) fn targets_of<'a>(inputs: &Inputs<'a>, operation: &DataMigrate) -> Vec<(&'a Storage, Option<Uri>)> {
    let target = |named: &StorageRef| {
        let storage = inputs.known.storages.get(&named.name)?;
        let root = Uri::parse(&storage.spec.uri).ok()?;
        Some((storage, root.join(named.path.trim_matches('/')).ok().filter(|_| !named.path.is_empty())))
    };
    operation.storage_fields().filter_map(|(named, _)| target(named)).collect()
}

/// Finds a rule, or else an unfinished operation, that updates or checks the given copy of a dataset.
pub(super) fn on_copy<'a>(inputs: &Inputs<'a>, dataset: &'a Dataset, copy: &DatasetCopy) -> Option<OtherWork<'a>> {
    let mut rules =
        dataset.status.iter().flat_map(|status| &status.protection).flat_map(|protection| &protection.rules);
    let rule_exists = |name: &str| inputs.known.rules.iter().any(|rule| rule.metadata.name == name);
    if let Some(rule) = rules.find(|rule| rule.storages.contains(&copy.storage) && rule_exists(&rule.rule)) {
        return Some(OtherWork::Rule(&rule.rule));
    }
    let is_this_copy = |(storage, uri): &(&Storage, Option<Uri>)| {
        copy.is_in(storage) && uri.as_ref().is_none_or(|uri| uri.to_string() == copy.uri)
    };
    let operations = operations_of(inputs, dataset);
    operations
        .into_iter()
        .find(|operation| targets_of(inputs, operation).iter().any(is_this_copy))
        .map(OtherWork::Operation)
}

/// The name of a rule that selects a dataset.
pub(super) fn rule_of<'a>(inputs: &Inputs<'a>, dataset: &Dataset) -> Option<&'a str> {
    let meta = &dataset.metadata;
    let mut rules = inputs.known.rules.iter().filter(|rule| rule.metadata.namespace == meta.namespace);
    rules.find(|rule| rule.spec.datasets.includes(meta)).map(|rule| rule.metadata.name.as_str())
}

/// Whether any operation, rule, Placement or mount reads a dataset.
pub(super) fn reads(inputs: &Inputs<'_>, dataset: &Dataset) -> bool {
    let mut operation_kinds = dataset.status.iter().flat_map(|status| status.operation_ref.keys());
    !operations_of(inputs, dataset).is_empty()
        || inputs.known.in_use.contains(&dataset.metadata.name)
        || rule_of(inputs, dataset).is_some()
        || operation_kinds.any(|kind| kind != "DataMigrate")
}

/// Whether other copies, an operation or a rule depend on a Storage. `own_copies` is the number of copies there that
/// belong to the command and so do not count.
pub(super) fn uses(inputs: &Inputs<'_>, storage: &Storage, own_copies: u64) -> bool {
    let name = &storage.metadata.name;
    let known = inputs.known;
    known.copies.get(name).is_some_and(|copies| *copies > own_copies)
        || known.operations.iter().any(|operation| operation.targets().any(|target| target == name))
        || known.rules.iter().any(|rule| rule.spec.storages.names.contains(name))
}

/// Whether a one-time sync is reading a dataset. Such a sync would not be retried if a change of the dataset's keys
/// interrupted it.
pub(super) fn is_being_copied_once(inputs: &Inputs<'_>, dataset: &Dataset) -> bool {
    let runs_once = |operation: &DataMigrate| !OtherWork::Operation(operation).is_standing() && !is_derived(operation);
    operations_of(inputs, dataset).into_iter().any(runs_once)
}

/// Whether an operation was started by a rule or by another operation, rather than by a user.
fn is_derived(operation: &DataMigrate) -> bool {
    operation.metadata.labels.contains_key(TARGET_OF) || operation.metadata.annotations.contains_key(FOR_RULE)
}
