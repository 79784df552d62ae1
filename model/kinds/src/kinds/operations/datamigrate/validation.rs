//! ① Validates the ends of a DataMigrate, and which options go with its mode and with each other.

use fluvial_base::copies::copy_options::CopyOptions;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::headers;

use super::action::MigrateAction;
use super::external::ONLY_FOR_CLAIMS;
use super::{DataEnd, DataMigrate, DatasetRef, ExternalStorage, MAX_TARGETS, MigrateMode, StorageRef};
use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::kinds::data::dataset::reference::validate_reference;
use crate::kinds::parts::operation::Operation as _;
use crate::uri::Uri;

/// The error for an option of copying in an operation that copies no dataset.
const COPIES_NOTHING: &str = "must not be set for a verification, or with undo or sourceLost";

impl DataMigrate {
    /// Validates `spec.to.storages`, the list of a migration with several targets.
    fn check_targets(&self, at: &Path, errors: &mut FieldErrors) {
        let DataEnd { storage, storages, external_storage, .. } = &self.spec.to;
        if storage.is_some() || external_storage.is_some() {
            errors.push(at, "must not be set when there is also a storage or externalStorage");
        }
        if matches!(self.spec.mode, MigrateMode::Verify | MigrateMode::Cutover) {
            errors.push(at, "needs mode copy, move or sync");
        }
        errors.check_length(at, storages.len(), MAX_TARGETS);
        for (number, StorageRef { name, .. }) in storages.iter().enumerate().take(MAX_TARGETS) {
            if name.is_empty() {
                errors.required(&at.index(number).key("name"), "the Storage to migrate to");
            } else if storages[..number].iter().any(|earlier| earlier.name == *name) {
                errors.invalid(&at.index(number).key("name"), name, "is named twice");
            }
        }
    }

    /// Validates `spec.to` when the source is a dataset. The target is a Storage, several Storages or an external
    /// location.
    pub(super) fn check_target(&self, target_path: &Path, errors: &mut FieldErrors) {
        if self.fans_out() {
            return self.check_targets(&target_path.key("storages"), errors);
        }
        let Some(external) = &self.spec.to.external_storage else {
            // Only an action that copies needs a target, but a target that is given must have a name.
            let lacks_name = match self.target() {
                Some(name) => name.is_empty(),
                None => self.spec.action().copies_dataset(),
            };
            if lacks_name {
                errors.required(&target_path.key("storage").key("name"), "the Storage to migrate to");
            }
            return;
        };
        let external_path = target_path.key("externalStorage");
        if self.target().is_some() {
            errors.push(&external_path, "must not be set when there is also a Storage");
        }
        external.check(&external_path, errors);
        if external.is_claim() {
            return self.check_claim(external, &external_path, errors);
        }
        if Uri::parse(&external.uri).is_ok_and(|uri| uri.is_read_only()) {
            errors.invalid(&external_path.key("uri"), &external.uri, "cannot be written to");
        }
        if self.spec.mode != MigrateMode::Copy {
            errors.push(&Path::root("spec").key("mode"), "must be copy: a dataset can only be moved into a Storage");
        }
    }

    /// Validates a target that is a PersistentVolumeClaim, and rejects the options that need a Storage.
    fn check_claim(&self, claim: &ExternalStorage, at: &Path, errors: &mut FieldErrors) {
        let spec = Path::root("spec");
        if !matches!(self.spec.mode, MigrateMode::Copy | MigrateMode::Sync) {
            errors.push(&spec.key("mode"), "must be copy or sync if the target is a claim");
        }
        errors.check_optional_name(&at.key("cluster"), &claim.cluster, NameRule::Dns1123Subdomain);
        if !claim.options.is_empty() || !claim.encrypt_options.is_empty() {
            errors.push(at, "a claim takes no options");
        }
        for (field, is_set) in [
            ("follow", self.spec.follow.is_some()),
            ("maxReplace", self.spec.max_replace.is_some()),
            ("takeOver", self.spec.take_over),
        ] {
            if is_set {
                errors
                    .push(&spec.key(field), "needs a Storage as the target: a claim is synced once, or on a schedule");
            }
        }
    }

    /// Validates an import from an external location into a dataset.
    pub(super) fn check_import(&self, external: &ExternalStorage, spec_field: &Path, errors: &mut FieldErrors) {
        external.check(&spec_field.key("from").key("externalStorage"), errors);
        if external.is_claim() && !external.cluster.is_empty() {
            errors.push(&spec_field.key("from").key("externalStorage").key("cluster"), ONLY_FOR_CLAIMS);
        }
        let target_field = spec_field.key("to");
        if self.targets().next().is_some() || self.spec.to.external_storage.is_some() {
            errors.push(&target_field, "must be a dataset: data from an external location belongs to no dataset");
        }
        match &self.spec.to.dataset {
            Some(dataset) if !dataset.name.is_empty() => {
                self.check_namespace(dataset, &target_field, errors);
                let path = dataset.path.trim_matches('/');
                if !path.is_empty()
                    && let Err(problem) = RelativePath::parse(path)
                {
                    errors.invalid(&target_field.key("dataset").key("path"), &dataset.path, problem);
                }
            }
            _ => errors.required(&target_field.key("dataset").key("name"), "the dataset to copy into"),
        }
        if self.spec.mode != MigrateMode::Copy {
            errors.push(&spec_field.key("mode"), "must be copy: data at an external location is never removed");
        }
    }

    /// Rejects the options that do not belong to the spec's mode, and checks the storage class and the headers.
    pub(super) fn check_mode(&self, at: &Path, errors: &mut FieldErrors) {
        let spec = &self.spec;
        for (field, modes) in spec.misplaced_options() {
            errors.push(&at.key(field), format!("needs mode {modes}"));
        }
        if !spec.storage_class.is_empty() && !spec.action().copies_dataset() {
            errors.push(&at.key("storageClass"), COPIES_NOTHING);
        }
        if let Err(why) = headers::parse(spec.headers.iter().map(String::as_str)) {
            errors.push(&at.key("headers"), why);
        }
        if !spec.headers.is_empty() && !spec.action().copies_dataset() {
            errors.push(&at.key("headers"), COPIES_NOTHING);
        }
        if !spec.headers.is_empty() && spec.copy.server_side {
            errors.push(&at.key("headers"), "must not be set with serverSide, which copies objects as they are");
        }
        if spec.storage_class.len() > 64
            || !spec.storage_class.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c))
        {
            errors.invalid(
                &at.key("storageClass"),
                &spec.storage_class,
                "must be the name of a class, such as STANDARD_IA",
            );
        }
    }

    /// Rejects each of the [`CopyOptions`] that is set in a mode which does not support it, or that an update changes.
    pub(super) fn check_copy_options(&self, old: Option<&Self>, spec_path: &Path, errors: &mut FieldErrors) {
        let spec = &self.spec;
        // The pattern has no `..` on purpose: a new option then fails to compile until it is added to both lists below.
        let CopyOptions { server_side, keep_locks, keep_owners, restore_archived } = spec.copy;
        let writes_mirror = matches!(spec.mode, MigrateMode::Sync | MigrateMode::Cutover);
        let may_keep_owners = spec.mode == MigrateMode::Sync || self.target_claim().is_some();
        for (field, is_misplaced, why) in [
            ("keepOwners", keep_owners && !may_keep_owners, "needs mode sync"),
            ("serverSide", server_side && !writes_mirror, "needs mode sync or cutover"),
            ("keepLocks", keep_locks && !writes_mirror, "needs mode sync or cutover"),
            ("restoreArchived", restore_archived.is_some() && !spec.action().copies_dataset(), COPIES_NOTHING),
        ] {
            if is_misplaced {
                errors.push(&spec_path.key(field), why);
            }
        }

        let Some(old) = old else { return };
        for (field, has_changed) in [
            ("restoreArchived", restore_archived != old.spec.copy.restore_archived),
            ("serverSide", server_side != old.spec.copy.server_side),
            ("keepLocks", keep_locks != old.spec.copy.keep_locks),
            ("keepOwners", keep_owners != old.spec.copy.keep_owners),
        ] {
            if has_changed {
                errors.immutable(&spec_path.key(field));
            }
        }
    }

    /// Validates the options that exclude or need each other.
    pub(super) fn check_combinations(&self, spec_path: &Path, errors: &mut FieldErrors) {
        let spec = &self.spec;
        // Check the options for writing a mirror.
        crate::kinds::parts::duration::validate_keep(spec.keep.as_ref(), &spec_path.key("keep"), errors);
        if spec.delete_foreign && spec.keep_foreign {
            errors.push(&spec_path.key("deleteForeign"), "contradicts keepForeign");
        }
        let reads_copies = spec.allow_stale || spec.undo || spec.source_lost || !spec.version.is_empty();
        let is_relayed = !spec.through.is_empty();
        if spec.copy.keep_locks && (reads_copies || spec.follow.is_some() || is_relayed || self.fans_out()) {
            let why =
                "must not be set with follow, through, allowStale, undo, sourceLost, a version or several targets";
            errors.push(&spec_path.key("keepLocks"), why);
        }

        // Check the options of cutovers, and those that choose what is read.
        if spec.abandon_changes && !spec.undo {
            errors.push(&spec_path.key("abandonChanges"), "must not be set without undo");
        }
        if spec.relocate_tables && spec.undo {
            errors.push(&spec_path.key("relocateTables"), "must not be set with undo");
        }
        if spec.source_lost && (spec.undo || spec.read_source || self.repetition().is_some()) {
            errors.push(&spec_path.key("sourceLost"), "must not be set with undo, readSource or a schedule");
        }
        if spec.allow_stale && spec.follow.is_some() {
            errors.push(&spec_path.key("allowStale"), "must not be set with follow: a follower waits for its source");
        }
        if spec.read_source
            && !matches!(
                spec.action(),
                MigrateAction::VerifyOldSource(_) | MigrateAction::Cutover(_) | MigrateAction::ReplaceLostSource(_)
            )
        {
            errors.push(&spec_path.key("readSource"), "needs oldSource, or mode cutover without undo");
        }
        if spec.old_source && self.target().is_some() {
            errors.push(&spec_path.key("oldSource"), "checks no copy, so it must not be set with a Storage");
        }

        // Only an operation that copies a dataset once, or replaces its lost source, can name a version.
        validate_reference(&spec.version, &spec_path.key("version"), errors);
        let copies_once = spec.mode.makes_new_copy() || (spec.mode == MigrateMode::Sync && spec.follow.is_none());
        let may_name_version = (copies_once || spec.source_lost) && spec.from.dataset.is_some();
        if !spec.version.is_empty() && !may_name_version {
            errors.invalid(
                &spec_path.key("version"),
                &spec.version,
                "only a migration or a single sync of a dataset can name a version, or a cutover with sourceLost (--source-lost)",
            );
        }

        // Check the Storages that the two ends name.
        self.check_storage_paths(errors);
        if !spec.from.storages.is_empty() {
            errors.push(&spec_path.key("from").key("storages"), "must not be set: the cheapest copy is read");
        }

        // Check the options that depend on when and how often the operation runs.
        if spec.follow.is_some() && self.repetition().is_some() {
            errors.push(&spec_path.key("follow"), "never ends, so it cannot have a schedule");
        }
        if spec.follow.is_some_and(|follow| follow.interval_seconds == Some(0)) {
            errors.push(&spec_path.key("follow").key("intervalSeconds"), "must be at least 1");
        }
        let is_sync_or_verify = matches!(spec.mode, MigrateMode::Sync | MigrateMode::Verify);
        if spec.take_over && (!is_sync_or_verify || self.repetition().is_some()) {
            errors.push(
                &spec_path.key("takeOver"),
                "needs mode sync or verify, and no schedule: it is consent for one time",
            );
        }
        if spec.common.dry_run && spec.mode == MigrateMode::Verify {
            errors.push(&spec_path.key("dryRun"), "must not be set for a verification");
        }
    }

    /// Validates `noDelete` and `bytesPerSecond`.
    pub(super) fn check_limits(&self, at: &Path, errors: &mut FieldErrors) {
        let spec = &self.spec;
        if spec.no_delete && (spec.delete_before || spec.delete_foreign || spec.max_replace.is_some()) {
            errors.push(&at.key("noDelete"), "must not be set with deleteBefore, deleteForeign or maxReplace");
        }
        if spec.bytes_per_second == Some(0) {
            errors.push(&at.key("bytesPerSecond"), "must be at least 1; omit it to copy without a limit");
        }
        if spec.bytes_per_second.is_some() && !spec.action().copies_dataset() {
            errors.push(&at.key("bytesPerSecond"), COPIES_NOTHING);
        }
    }

    /// Validates `spec.through`: it must be a cluster's name, and some options exclude it.
    pub(super) fn check_through(&self, at: &Path, errors: &mut FieldErrors) {
        let spec = &self.spec;
        if spec.through.is_empty() {
            return;
        }
        errors.check_name(&at.key("through"), &spec.through, NameRule::Dns1123Subdomain);
        if spec.copy.server_side || spec.undo || spec.source_lost {
            errors.push(&at.key("through"), "must not be set with serverSide, undo or sourceLost");
        }
    }

    /// Checks the `path` of each target Storage. It must be a valid relative path, and the modes `copy` and `move`
    /// allow none.
    fn check_storage_paths(&self, errors: &mut FieldErrors) {
        for (StorageRef { path, .. }, at) in self.storage_fields() {
            let inner = path.trim_matches('/');
            if !path.is_empty() && self.spec.mode.makes_new_copy() {
                errors.invalid(&at.key("path"), path, "needs mode sync: a migration chooses the path of its copy");
            } else if !inner.is_empty()
                && let Err(problem) = RelativePath::parse(inner)
            {
                errors.invalid(&at.key("path"), path, problem);
            }
        }
    }

    /// Rejects a dataset of another namespace than the operation's. `end` is the field path `spec.from` or `spec.to`.
    pub(super) fn check_namespace(&self, dataset: &DatasetRef, end: &Path, errors: &mut FieldErrors) {
        if !dataset.namespace.is_empty() && dataset.namespace != self.metadata.namespace {
            let at = end.key("dataset").key("namespace");
            errors.invalid(&at, &dataset.namespace, "must be the operation's own namespace");
        }
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::copies::archive::RestoreTier;
    use serde_json::{Value, json};

    use super::*;
    use crate::resource::{DecodeError, Kind, Resource as _};

    fn migration(spec: Value) -> DataMigrate {
        DataMigrate::from_value(&json!({ "spec": spec })).unwrap()
    }

    fn accepts_options(new: &DataMigrate, old: Option<&DataMigrate>) -> bool {
        let mut errors = FieldErrors::default();
        new.check_copy_options(old, &Path::root("spec"), &mut errors);
        errors.is_empty()
    }

    #[test]
    fn a_copy_option_needs_one_of_its_modes_and_is_immutable() {
        for (field, value, modes) in [
            ("serverSide", json!(true), "sync cutover"),
            ("keepLocks", json!(true), "sync cutover"),
            ("keepOwners", json!(true), "sync"),
            ("restoreArchived", json!("bulk"), "copy move sync cutover"),
        ] {
            for mode in ["copy", "move", "sync", "verify", "cutover"] {
                let plain = migration(json!({ "mode": mode }));
                let given = migration(json!({ "mode": mode, field: value }));
                assert_eq!(accepts_options(&given, None), modes.contains(mode), "{field} in mode {mode}");
                assert!(!accepts_options(&plain, Some(&given)), "{field} was removed in mode {mode}");
            }
        }
        let to_claim = migration(json!({ "to": { "externalStorage": { "uri": "pvc://disk" } }, "keepOwners": true }));
        assert!(accepts_options(&to_claim, Some(&to_claim)));
    }

    #[test]
    fn copy_options_are_fields_of_the_spec_itself() {
        let plain = json!({ "from": {}, "to": {}, "mode": "sync" });
        assert_eq!(json!(migration(plain.clone()).spec), plain);

        let spec = json!({
            "from": {}, "to": {}, "mode": "sync",
            "serverSide": true, "keepLocks": true, "keepOwners": true, "restoreArchived": "bulk",
        });
        let read = migration(spec.clone()).spec;
        assert!(read.copy.server_side && read.copy.keep_locks && read.copy.keep_owners);
        assert_eq!(read.copy.restore_archived, Some(RestoreTier::Bulk));
        assert_eq!(json!(read), spec);
    }

    #[test]
    fn a_mistake_in_a_copy_option_is_reported_with_its_path() {
        let decode = Kind::of::<DataMigrate>().decode;
        let misspelt = decode(&json!({ "spec": { "keepLocks": true, "keepOwner": true } })).unwrap();
        assert_eq!(misspelt.unknown, ["spec.keepOwner"]);
        let DecodeError::Type { path, .. } = decode(&json!({ "spec": { "keepLocks": "yes" } })).unwrap_err();
        assert_eq!(path, "spec.keepLocks");
    }
}
