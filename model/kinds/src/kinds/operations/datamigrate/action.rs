//! ① What a DataMigrate does, as a type.
//!
//! The spec is flat, as Fluid's is: it has a `mode`, and beside it the options of all modes. Three of those options
//! select another kind of work altogether. [`DataMigrateSpec::action`] turns these fields into one variant that has
//! only the options of its mode, and `misplaced_options` finds those that it would drop, so that validation refuses
//! them. The options in `spec.copy` are not part of an action: `check_copy_options` says which modes have them.

use super::{DataMigrateSpec, Follow, MigrateMode};
use crate::kinds::parts::duration::keep_seconds;

/// The work that a spec asks for, with the options that apply to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrateAction<'a> {
    /// Add a copy, export the dataset, or import into it.
    Copy,
    /// Add a copy, and remove all other copies except mirrors.
    Move,
    /// Make or update a mirror.
    Sync(SyncOptions<'a>),
    /// Compare copies with their manifests.
    Verify(VerifyOptions),
    /// Compare the sources from before a cutover with the files that were cut over.
    VerifyOldSource(VerifyOptions),
    /// Sync until source and mirror are equal, then make the mirror the source.
    Cutover(CutoverOptions<'a>),
    /// Read from the sources in the dataset's spec again.
    UndoCutover(CutoverOptions<'a>),
    /// Verify a copy, and make it the source without syncing.
    ReplaceLostSource(CutoverOptions<'a>),
}

/// How a sync or a cutover writes its mirror. [`DataMigrateSpec`] describes each option.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MirrorOptions<'a> {
    pub allow_empty: bool,
    pub keep_seconds: u32,
    pub keep_foreign: bool,
    pub delete_before: bool,
    pub delete_foreign: bool,
    pub through: &'a str,
}

/// The options of mode `sync`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SyncOptions<'a> {
    pub mirror: MirrorOptions<'a>,
    pub follow: Option<Follow>,
    pub allow_stale: bool,
    pub no_delete: bool,
    pub max_replace: Option<u64>,
    pub take_over: bool,
}

/// The options of mode `verify`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VerifyOptions {
    pub repair: bool,
    pub read_source: bool,
    pub take_over: bool,
    pub allow_left_out: bool,
}

/// The options of mode `cutover`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CutoverOptions<'a> {
    pub mirror: MirrorOptions<'a>,
    pub deadline_seconds: Option<u32>,
    pub allow_left_out: bool,
    pub relocate_tables: bool,
    pub abandon_changes: bool,
    pub read_source: bool,
}

/// Accessors for the code that several modes share. Asking for the options of another mode returns the defaults.
impl<'a> MigrateAction<'a> {
    /// The options of a sync; the defaults for any other action.
    pub fn sync(self) -> SyncOptions<'a> {
        if let Self::Sync(options) = self { options } else { SyncOptions::default() }
    }

    /// The options of a cutover, of its undo or of the replacement of a lost source; the defaults for any other action.
    pub fn cutover(self) -> CutoverOptions<'a> {
        match self {
            Self::Cutover(options) | Self::UndoCutover(options) | Self::ReplaceLostSource(options) => options,
            _ => CutoverOptions::default(),
        }
    }

    /// The options for writing the mirror of a sync or a cutover; the defaults for any other action.
    pub fn mirror(self) -> MirrorOptions<'a> {
        if let Self::Sync(options) = self { options.mirror } else { self.cutover().mirror }
    }

    /// Whether `takeOver` is set, which allows a sync or a verification to make this dataset the owner of a copy that
    /// another owner claims.
    pub fn takes_over(self) -> bool {
        match self {
            Self::Verify(options) | Self::VerifyOldSource(options) => options.take_over,
            _ => self.sync().take_over,
        }
    }

    /// Whether every file of the source is read, even if it looks unchanged.
    pub fn reads_every_file(self) -> bool {
        if let Self::VerifyOldSource(options) = self { options.read_source } else { self.cutover().read_source }
    }

    /// Whether the action reads the sources that the dataset had before its cutover.
    pub const fn reads_old_sources(self) -> bool {
        matches!(self, Self::VerifyOldSource(_) | Self::UndoCutover(_))
    }

    pub const fn replaces_lost_source(self) -> bool {
        matches!(self, Self::ReplaceLostSource(_))
    }

    /// Whether the action copies a dataset's files to a target. The others only check or switch what exists.
    pub const fn copies_dataset(self) -> bool {
        matches!(self, Self::Copy | Self::Move | Self::Sync(_) | Self::Cutover(_))
    }
}

impl DataMigrateSpec {
    /// The work that this spec asks for.
    pub fn action(&self) -> MigrateAction<'_> {
        let mirror = MirrorOptions {
            allow_empty: self.allow_empty,
            keep_seconds: keep_seconds(self.keep.as_ref()),
            keep_foreign: self.keep_foreign,
            delete_before: self.delete_before,
            delete_foreign: self.delete_foreign,
            through: &self.through,
        };
        let verify = VerifyOptions {
            repair: self.repair,
            read_source: self.read_source,
            take_over: self.take_over,
            allow_left_out: self.allow_left_out && self.old_source,
        };
        let cutover = CutoverOptions {
            mirror,
            deadline_seconds: self.deadline_seconds,
            allow_left_out: self.allow_left_out,
            relocate_tables: self.relocate_tables,
            abandon_changes: self.abandon_changes,
            read_source: self.read_source,
        };
        match self.mode {
            MigrateMode::Copy => MigrateAction::Copy,
            MigrateMode::Move => MigrateAction::Move,
            MigrateMode::Sync => MigrateAction::Sync(SyncOptions {
                mirror,
                follow: self.follow,
                allow_stale: self.allow_stale,
                no_delete: self.no_delete,
                max_replace: self.max_replace,
                take_over: self.take_over,
            }),
            MigrateMode::Verify if self.old_source => MigrateAction::VerifyOldSource(verify),
            MigrateMode::Verify => MigrateAction::Verify(verify),
            MigrateMode::Cutover if self.undo => MigrateAction::UndoCutover(cutover),
            MigrateMode::Cutover if self.source_lost => MigrateAction::ReplaceLostSource(cutover),
            MigrateMode::Cutover => MigrateAction::Cutover(cutover),
        }
    }

    /// Finds the options that are set but do not belong to the spec's mode. Yields each field's name, and the modes
    /// that accept it as text for a message.
    pub(super) fn misplaced_options(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        use MigrateMode::{Cutover, Sync, Verify};
        // Each pair says whether the spec has one of the modes that an option needs, and names those modes.
        let sync = (self.mode == Sync, "sync");
        let verify = (self.mode == Verify, "verify");
        let cutover = (self.mode == Cutover, "cutover");
        let mirror = (matches!(self.mode, Sync | Cutover), "sync or cutover");
        [
            ("follow", self.follow.is_some(), sync),
            ("allowStale", self.allow_stale, sync),
            ("noDelete", self.no_delete, sync),
            ("maxReplace", self.max_replace.is_some(), sync),
            ("repair", self.repair, verify),
            ("oldSource", self.old_source, verify),
            ("undo", self.undo, cutover),
            ("abandonChanges", self.abandon_changes, cutover),
            ("sourceLost", self.source_lost, cutover),
            ("allowLeftOut", self.allow_left_out && !self.old_source, cutover),
            ("relocateTables", self.relocate_tables, cutover),
            ("deadlineSeconds", self.deadline_seconds.is_some(), cutover),
            ("allowEmpty", self.allow_empty, mirror),
            ("keep", self.keep.is_some(), mirror),
            ("keepForeign", self.keep_foreign, mirror),
            ("deleteBefore", self.delete_before, mirror),
            ("deleteForeign", self.delete_foreign, mirror),
            ("through", !self.through.is_empty(), mirror),
        ]
        .into_iter()
        .filter_map(|(field, is_set, (fits, modes))| (is_set && !fits).then_some((field, modes)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(fields: Value) -> DataMigrateSpec {
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn three_options_select_another_action() {
        let verify = VerifyOptions::default();
        let mirror = MirrorOptions { keep_seconds: 7 * 24 * 3600, ..MirrorOptions::default() };
        let cutover = CutoverOptions { mirror, ..CutoverOptions::default() };
        for (fields, action) in [
            (json!({}), MigrateAction::Copy),
            (json!({ "mode": "verify" }), MigrateAction::Verify(verify)),
            (json!({ "mode": "verify", "oldSource": true }), MigrateAction::VerifyOldSource(verify)),
            (json!({ "mode": "cutover" }), MigrateAction::Cutover(cutover)),
            (json!({ "mode": "cutover", "undo": true }), MigrateAction::UndoCutover(cutover)),
            (json!({ "mode": "cutover", "sourceLost": true }), MigrateAction::ReplaceLostSource(cutover)),
        ] {
            assert_eq!(spec(fields).action(), action);
        }
    }

    #[test]
    fn an_option_either_changes_the_action_or_is_refused() {
        let options = json!({
            "follow": {}, "allowStale": true, "noDelete": true, "maxReplace": 1, "repair": true, "oldSource": true,
            "undo": true, "sourceLost": true, "allowLeftOut": true, "relocateTables": true, "deadlineSeconds": 1,
            "allowEmpty": true, "keepForeign": true, "deleteBefore": true, "deleteForeign": true,
            "through": "a", "abandonChanges": true, "keep": "0",
        });
        for mode in ["copy", "move", "sync", "verify", "cutover"] {
            let plain = spec(json!({ "mode": mode }));
            for (field, value) in options.as_object().unwrap() {
                let given = spec(json!({ "mode": mode, field: value }));
                let is_refused = given.misplaced_options().any(|(name, _)| name == field);
                assert_eq!(given.action() == plain.action(), is_refused, "{field} in mode {mode}");
            }
        }
    }
}
