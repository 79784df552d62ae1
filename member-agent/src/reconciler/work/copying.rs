//! Work that makes, checks and removes copies.

pub(crate) mod archived;
pub(crate) mod backup;
pub(crate) mod claim_target;
pub(crate) mod comparison;
pub(crate) mod descriptions;
pub(crate) mod gates;
pub(crate) mod inventory;
pub(crate) mod kept;
pub(crate) mod late_writes;
pub(crate) mod migrate;
pub(crate) mod old_place;
pub(crate) mod private_stores;
pub(crate) mod replacements;
pub(crate) mod source_users;
pub(crate) mod stall;
pub(crate) mod tables;
