//! ① What the folders and URIs of a command mean: which datasets and Storages it uses, registers or changes.
//!
//! [`access`] gives each location the command's options and identity, and an agent tries them ([`probed`]). [`plan`]
//! then compares the command with what is [`stored`]. A registered dataset stands for a source with its filter, options
//! and keys ([`source`]), and a registered Storage for a directory with its options and keys ([`target`]). If the
//! command differs, the object is changed when no [`other_work`] depends on it. Otherwise another object is registered,
//! and the record of the command's copy is handed over to it, so that no file is transferred again. [`conflicts`] has
//! the cases in which neither is possible. A cutover continues a [`synced_pair`], and [`moves`] has the commands that
//! follow it; the ends of both are [`remembered`]. A backup or a restore ([`backups`]) has one of the [`repositories`]
//! at one end.
//!
//! Invariants: an object that a user has created is never changed; no option is stored that an agent has not just
//! used, so only a [`repeat`] is not tried; the plan does not depend on whether the command is a dry run.

pub mod access;
pub mod backups;
mod conflicts;
mod context;
mod filter;
mod moves;
mod notes;
mod other_work;
mod paths;
mod planning;
pub mod probed;
mod remembered;
mod repeat;
pub mod repositories;
pub mod rule;
mod source;
mod stored;
mod synced_pair;
mod target;

pub use fluvial_kinds::answers::locations::*;

pub use self::context::{Argument, Handover, Inputs, Known, Location, Plan, PlannedSecret, Refusal, Resolved};
pub use self::filter::settle_filter;
pub use self::moves::needs_known_pair;
pub use self::notes::require_usable;
pub(crate) use self::paths::argument;
pub use self::paths::first_name;
pub use self::planning::{
    complete_end, hand_over, needs_probe, operation, plan, rename_file, running_twin, storage_references,
};
pub use self::repeat::{is_repeat, may_be_repeat};
pub(crate) use self::source::has_given_patterns;
pub use self::source::{asked_filter, new_dataset};
pub use self::target::new_storage;

#[cfg(test)]
mod tests;
