//! ③ What sets a sync between locations apart from a sync of named objects.

use fluvial_base::copies::claim::LocationRights;
use fluvial_base::copies::modes;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::answers::locations::{CONTINUES, REGISTERED, UMASK, UNTRIED, UPLOAD, is_registered};
use fluvial_kinds::kinds::data::copyrule::FOR_RULE;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::operations::datamigrate::action::MigrateAction;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, MigrateMode, NAMES_CHANGES};
use fluvial_kinds::kinds::parts::operation::RequestedScan;
use fluvial_kinds::meta::ObjectMeta;

use super::context::{Next, State};
use crate::datasets::dataset_controller::rescan;
use crate::datasets::unlisted;
use crate::protocol::desired::LocationPass;
use crate::routing::route;

/// Whether the operation is a sync or a cutover that a command on folders or URIs has created.
pub(super) fn applies(operation: &DataMigrate) -> bool {
    matches!(operation.spec.action(), MigrateAction::Sync(_) | MigrateAction::Cutover(_))
        && is_registered(&operation.metadata)
}

/// Whether the operation is such a sync of a single file.
pub(super) fn is_upload(operation: &DataMigrate) -> bool {
    applies(operation) && operation.spec.no_delete && operation.metadata.annotations.contains_key(UPLOAD)
}

/// Copies the label and annotations that mark a sync of folders or URIs from an operation with several targets
/// (`whole`) to its child operation for one target (`part`).
pub(super) fn mark_part(whole: &ObjectMeta, part: &mut ObjectMeta) {
    part.labels.extend(whole.labels.get(REGISTERED).map(|value| (REGISTERED.to_owned(), value.clone())));
    for key in [CONTINUES, UMASK, UNTRIED, UPLOAD, NAMES_CHANGES] {
        part.annotations.extend(whole.annotations.get(key).map(|value| (key.to_owned(), value.clone())));
    }
}

/// The extra pass settings for a sync that a command on folders or URIs has created, or for a rule's sync of a dataset
/// that such a command has registered. `None` for any other operation.
pub(super) fn pass(operation: &DataMigrate, dataset: &Dataset) -> Option<LocationPass> {
    // A CopyRule's sync of a dataset that was registered for a location gets these settings too, so that unreadable
    // files fail its pass instead of being skipped.
    let is_for_rule = operation.spec.mode == MigrateMode::Sync
        && operation.metadata.annotations.contains_key(FOR_RULE)
        && is_registered(&dataset.metadata)
        && dataset.spec.mounts.iter().any(|mount| mount.options.contains_key("skip_unsupported"));
    (applies(operation) || is_for_rule).then(|| LocationPass {
        filters: route::mount_endpoints(dataset).into_iter().map(|source| (source.path, source.filter)).collect(),
        gives_up: !operation.follows() && !is_for_rule,
        is_untried: operation.metadata.annotations.contains_key(UNTRIED),
        // Unreadable files must fail the pass of a registered dataset, because the hub has set its `skip_unsupported`
        // and no user has agreed to skip them.
        needs_readable: is_registered(&dataset.metadata),
        goes_back: false,
        umask: operation.metadata.annotations.get(UMASK).and_then(|text| modes::parse_umask(text)),
    })
}

/// What a sync between locations may do with another source's copy at its target: continue it, or share its directory.
/// `None` for any other operation.
pub(super) fn rights(operation: &DataMigrate) -> Option<LocationRights> {
    let fetched = operation.metadata.annotations.get(CONTINUES).and_then(|time| time.parse().ok());
    let fetched_time = fetched.map(jiff::Timestamp::as_millisecond);
    applies(operation).then_some(LocationRights { fetched_time, shares: operation.spec.no_delete })
}

/// Makes an operation wait for the scan of its sources. A one-time sync between locations fails if the scan does.
pub(super) fn await_listing(state: &mut State<'_>) -> Next {
    let operation = state.inputs.operation;
    if applies(operation)
        && !operation.follows()
        && let Some(why) = rescan::failure(&state.dataset_status)
    {
        let message = format!("the sources could not be listed: {why}");
        // The recorded failure may be older than this sync. So request a new scan, and fail only once that has ended.
        let ask = || RequestedScan { number: state.dataset_status.scan.request(), ..RequestedScan::default() };
        let number = state.status.operation.scan.get_or_insert_with(ask).number;
        if state.dataset_status.scan.has_answered(number) {
            return state.fail(Reason::SourceUnreadable, &message);
        }
    }
    let message = unlisted::waiting_message(&state.dataset_status);
    state.wait(message)
}
