//! What several commands share: flags for locations, and the display of operations and copies.

pub(crate) mod attention;
pub(crate) mod filters;
pub(crate) mod fleet_keys;
pub(crate) mod front_page;
pub(crate) mod logs;
pub(crate) mod migration;
pub(crate) mod operation;
pub mod options;
pub(crate) mod outcome;
pub mod places;
pub(crate) mod progress;
pub(crate) mod report;
pub(crate) mod times;
